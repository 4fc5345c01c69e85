//! The dense files of one group, and which of their blocks are live.
//!
//! Where two files cover an offset, the block in the file with the higher number is *live*. So a
//! job replaces blocks just by writing its file, and a restart finds the same state again from the
//! files' directories alone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use indexmap::IndexMap;
use rustc_hash::FxBuildHasher;

use crate::dense::block::{bytes_of, uncovered};
use crate::dense::dead_extents::DeadExtents;
use crate::dense::{Block, Class, Cleaned, Directory};
use crate::journal::source::{GroupFiles, SegmentSource};
use hutong_protocol::model::ids::{DenseId, PartitionKey, SegmentId};
use hutong_protocol::model::position::Offset;

/// The blocks of all partitions of a group.
#[derive(Clone, Debug, Default)]
pub struct Manifest {
    /// The partitions, sorted by key. Planning a job looks up each partition several times, which a
    /// tree would make too slow.
    rows: IndexMap<PartitionKey, DenseRow, FxBuildHasher>,
    files: BTreeMap<DenseId, File>,
    /// Files whose directory can't be read, with the reason.
    pub unreadable: BTreeMap<DenseId, String>,
    last_file: u32,
}

/// The blocks of one partition, by offset. They don't overlap.
#[derive(Clone, Debug, Default)]
struct DenseRow {
    blocks: Vec<Block>,
    bytes: u64,
    cleaned: Option<Cleaned>,
    /// The files that still hold blocks which compaction has replaced. Each has the first offset at
    /// which a tombstone may have deleted one of that file's values.
    outdated: BTreeMap<DenseId, Offset>,
    /// The blocks of which a newer file has replaced only a part, each as its file and its address
    /// in that file.
    split: BTreeSet<(DenseId, u64)>,
}

/// A dense file, and how much of it is still live.
#[derive(Clone, Debug)]
pub struct File {
    pub class: Class,
    /// The file's length.
    pub bytes: u64,
    /// The size of all batches that were written to the file.
    pub batch_bytes: u64,
    pub live_bytes: u64,
    pub live_blocks: u64,
    /// The part of `live_bytes` that is scattered in small runs.
    pub small_run_bytes: u64,
    /// The part of `small_run_bytes` that is in tiny runs.
    pub tiny_run_bytes: u64,
    /// Whether a part of the file is damaged, such as a copy of its directory, so that the file
    /// should be written anew.
    pub is_frail: bool,
    /// The journal segment that this file was made from, as long as the file has old values to
    /// erase.
    pub unerased: Option<SegmentId>,
    /// The partition keys of deleted compacted partitions whose values the file still has.
    pub deleted: BTreeSet<PartitionKey>,
    /// The compacted partitions of which the file still has blocks from before the log start.
    pub expired: BTreeSet<PartitionKey>,
    /// The blocks that must be replaced by another node's copy, by their [`Block::at`].
    pub flaws: BTreeMap<u64, Flaw>,
    /// For each partition, the offset up to which this file's blocks are compacted.
    compacted: BTreeMap<PartitionKey, Offset>,
}

impl File {
    /// The end offset of the round of compaction that has written a partition's blocks to this
    /// file, or 0 if they aren't compacted.
    pub(crate) fn compacted_until(&self, key: PartitionKey) -> Offset {
        self.compacted.get(&key).copied().unwrap_or_default()
    }
}

/// The reason why a block must be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flaw {
    /// The block couldn't be read, or its checksum was wrong.
    Rotten,
    /// The block may have deleted or aborted records whose tombstones or abort markers compaction
    /// has already removed, so that the records would look valid.
    Stale,
}

impl Manifest {
    /// Reads the directories of a group's dense files.
    pub fn open(files: &GroupFiles, source: &mut dyn SegmentSource) -> Manifest {
        Manifest::open_with(files, source, |_| ())
    }

    /// Reads the directories of a group's dense files, and shows each of them to `visit`.
    pub fn open_with(
        files: &GroupFiles,
        source: &mut dyn SegmentSource,
        mut visit: impl FnMut(&Directory),
    ) -> Manifest {
        let mut manifest = Manifest::default();
        for &(file, bytes) in &files.dense {
            manifest.last_file = manifest.last_file.max(file.0);
            let mut read = |at, into: &mut [u8]| source.read_dense(files.group, file, at, into);
            match Directory::read(files.group, file, bytes, &mut read).inspect(&mut visit) {
                Ok(mut directory) => {
                    if directory.dead_extents.is_some() && DeadExtents::are_erased(&mut read) {
                        directory.dead_extents = None;
                    }
                    manifest.add(directory);
                }
                Err(why) => drop(manifest.unreadable.insert(file, why)),
            }
        }
        manifest
    }

    /// The number for a new file.
    pub(crate) fn next_file(&mut self) -> DenseId {
        self.skip_files(1)
    }

    /// Sets this many numbers aside for new files. Returns the last one.
    pub(crate) fn skip_files(&mut self, count: u32) -> DenseId {
        self.last_file += count;
        DenseId(self.last_file)
    }

    /// Adds a file. Its blocks replace the same offsets in files with lower numbers. Jobs in
    /// different job slots end in any order, so files with higher numbers may already be listed.
    ///
    /// A large file may be added in several calls, each with all its blocks of some partitions.
    pub fn add(&mut self, directory: Directory) {
        let Directory {
            file,
            class,
            file_bytes: bytes,
            blocks,
            cleaned,
            dead_extents,
            is_frail,
            ..
        } = directory;
        let known_rows = self.rows.len();
        let empty = File {
            class,
            bytes,
            batch_bytes: 0,
            live_bytes: 0,
            live_blocks: 0,
            small_run_bytes: 0,
            tiny_run_bytes: 0,
            is_frail,
            unerased: dead_extents.map(|dead_extents| dead_extents.segment),
            deleted: BTreeSet::new(),
            expired: BTreeSet::new(),
            flaws: BTreeMap::new(),
            compacted: BTreeMap::new(),
        };
        let listed = self.files.entry(file).or_insert(empty);
        listed.batch_bytes += bytes_of(blocks.iter().map(|(_, block)| block));
        listed.compacted.extend(cleaned.iter().map(|(key, cleaned)| (*key, cleaned.reached())));
        let mut doubted: BTreeSet<PartitionKey> = cleaned.iter().map(|(key, _)| *key).collect();
        let are_adjacent = |(key, block): &(PartitionKey, Block),
                            (next_key, next): &(PartitionKey, Block)| {
            key == next_key && block.next == next.first
        };
        for stretch in blocks.chunk_by(are_adjacent) {
            let (key, Block { first, .. }) = stretch[0];
            let (_, Block { next, .. }) = stretch[stretch.len() - 1];
            if self.files[&file].compacted.contains_key(&key) {
                self.note_outdated(key, first..next, file);
            }
            for free in
                uncovered(self.blocks_from(key, first), first..next, |block| block.file > file)
            {
                let parts = stretch.iter().map(|(_, block)| block.within(free.clone()));
                self.rows.entry(key).or_default().replace(free.clone(), parts, &mut self.files);
            }
            if self.cleaned(key).is_some_and(|cleaned| first < cleaned.until()) {
                doubted.insert(key);
            }
        }
        // The new file's state of compaction can simply overwrite the old one. Only the jobs of one
        // job slot write such states, so they arrive in order.
        for (key, cleaned) in cleaned {
            self.rows.entry(key).or_default().cleaned = Some(cleaned);
        }
        for key in doubted {
            self.correct_cleaned(key);
        }
        if !self.rows[known_rows.saturating_sub(1)..].keys().is_sorted() {
            self.rows.sort_keys();
        }
    }

    /// Notes which older files hold these offsets of a compacted partition, before the file `by`
    /// replaces their blocks. Those files may still have values that compaction has removed.
    fn note_outdated(&mut self, key: PartitionKey, offsets: Range<Offset>, by: DenseId) {
        let Some(DenseRow { blocks, outdated, .. }) = self.rows.get_mut(&key) else { return };
        let near = &blocks[blocks.partition_point(|block| block.next <= offsets.start)..];
        let near = near.iter().take_while(|block| block.first < offsets.end);
        for block in near.filter(|block| block.file < by && block.bytes > 0) {
            let file = self.files.get_mut(&block.file).expect("a file stays while it has blocks");
            let from = file.compacted_until(key).max(block.first);
            outdated
                .entry(block.file)
                .and_modify(|known| *known = from.min(*known))
                .or_insert(from);
            // A topic may have become a compacted one after its segments were kept.
            if block.is_scattered() {
                file.class = Class::SegmentWithCompacted;
            }
        }
    }

    /// The files that still hold values of a partition which compaction may have removed. Each
    /// comes with the first offset at which a tombstone may have deleted one of its values.
    pub fn outdated(&self, key: PartitionKey) -> impl Iterator<Item = (DenseId, Offset)> {
        self.rows.get(&key).into_iter().flat_map(|row| &row.outdated).map(|(id, at)| (*id, *at))
    }

    /// The partitions whose removed values still lie in some file.
    pub(crate) fn with_outdated(&self) -> impl Iterator<Item = PartitionKey> {
        self.rows.iter().filter(|(_, row)| !row.outdated.is_empty()).map(|(key, _)| *key)
    }

    /// Lowers the offset up to which a partition counts as compacted, to match its live blocks. The
    /// stored offset may be too high: compaction may have stopped before some blocks, another job
    /// may have written blocks meanwhile, or a lost file may have uncovered older ones.
    fn correct_cleaned(&mut self, key: PartitionKey) {
        let Some(DenseRow { blocks, cleaned: Some(cleaned), .. }) = self.rows.get_mut(&key) else {
            return;
        };
        for stretch in blocks.chunk_by(|block, next| block.file == next.file) {
            let Block { first, file, .. } = stretch[0];
            if first >= cleaned.until() {
                break;
            }
            cleaned.undo_from(self.files[&file].compacted_until(key).max(first));
        }
    }

    /// How far a partition would be compacted without its flawed blocks.
    pub(crate) fn cleaned_without_flaws(&self, key: PartitionKey) -> Offset {
        let intact =
            self.blocks_from(key, Offset(0)).iter().filter(|block| self.flaw(block).is_none());
        let dirty =
            intact.map(|block| self.files[&block.file].compacted_until(key).max(block.first));
        dirty.min().unwrap_or_default()
    }

    /// The parts of blocks within these offsets that no compaction has gone through.
    pub(crate) fn never_compacted(
        &self,
        key: PartitionKey,
        Range { start, end }: Range<Offset>,
    ) -> impl Iterator<Item = Block> {
        let blocks = self.blocks_from(key, start).iter().take_while(move |block| block.first < end);
        let parts = blocks.map(move |block| {
            block.within(self.files[&block.file].compacted_until(key).max(start)..end)
        });
        parts.filter(|part| part.first < part.next)
    }

    /// Forgets the blocks before each partition's log start. If `log_start` returns `None`, the
    /// partition was deleted, and all its blocks are forgotten.
    pub fn trim(&mut self, log_start: impl Fn(PartitionKey) -> Option<Offset>) {
        self.trim_rows(0..self.rows.len(), log_start);
        self.drop_empty_rows();
    }

    /// Forgets the blocks before the log start, for the partitions at these indexes of the
    /// manifest's list. Indexes after the end of the list are ignored.
    pub(crate) fn trim_rows(
        &mut self,
        places: Range<usize>,
        log_start: impl Fn(PartitionKey) -> Option<Offset>,
    ) {
        for (key, row) in self.rows.iter_mut().skip(places.start).take(places.len()) {
            let start = log_start(*key).unwrap_or_else(|| {
                row.note_deletion(*key, &mut self.files);
                Offset(i64::MAX)
            });
            if row.blocks.first().is_some_and(|block| block.first < start) {
                row.note_expiry(*key, start, &mut self.files);
                row.replace(Offset(i64::MIN)..start, std::iter::empty(), &mut self.files);
            }
            if row.blocks.is_empty() {
                *row = DenseRow::default();
            }
        }
    }

    /// Forgets a partition's blocks of these offsets.
    pub(crate) fn forget(&mut self, key: PartitionKey, offsets: Range<Offset>) {
        if let Some(row) = self.rows.get_mut(&key) {
            row.replace(offsets, std::iter::empty(), &mut self.files);
        }
    }

    /// How many partitions the manifest lists.
    pub(crate) fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Takes the partitions without blocks off the manifest's list.
    pub(crate) fn drop_empty_rows(&mut self) {
        self.rows.retain(|_, row| !row.blocks.is_empty());
        if self.rows.capacity() > 4 * self.rows.len() + 64 {
            self.rows.shrink_to_fit();
        }
    }

    /// Forgets the files that have no live block, and returns their numbers.
    pub(crate) fn take_dead(&mut self) -> Vec<DenseId> {
        let dead = self.files.extract_if(.., |_, file| file.live_blocks == 0);
        let dead: Vec<DenseId> = dead.map(|(id, _)| id).collect();
        if !dead.is_empty() {
            let is_there = |id: &DenseId, _: &mut Offset| self.files.contains_key(id);
            for row in self.rows.values_mut() {
                row.outdated.retain(is_there);
                row.split.retain(|(file, _)| self.files.contains_key(file));
            }
        }
        dead
    }

    /// A partition's blocks, from the first one that ends after `offset`.
    pub fn blocks_from(&self, key: PartitionKey, offset: Offset) -> &[Block] {
        let Some(row) = self.rows.get(&key) else { return &[] };
        // Most consumers read offsets after the last block. Check that first, since a binary search
        // would miss the CPU's cache at each step.
        if row.blocks.last().is_none_or(|last| last.next <= offset) {
            return &[];
        }
        &row.blocks[row.blocks.partition_point(|block| block.next <= offset)..]
    }

    /// The block that covers an offset.
    pub fn find(&self, key: PartitionKey, offset: Offset) -> Option<&Block> {
        self.blocks_from(key, offset).first().filter(|block| block.first <= offset)
    }

    /// All partitions with their blocks.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionKey, &[Block])> {
        self.rows.iter().map(|(key, row)| (*key, &row.blocks[..]))
    }

    /// The end of a partition's last block, or 0.
    pub fn end(&self, key: PartitionKey) -> Offset {
        self.rows.get(&key).and_then(|row| row.blocks.last()).map_or(Offset(0), |block| block.next)
    }

    /// The size of a partition's blocks.
    pub fn bytes(&self, key: PartitionKey) -> u64 {
        self.rows.get(&key).map_or(0, |row| row.bytes)
    }

    /// A partition's blocks of which a newer file has replaced only a part, each as its file and
    /// its address in that file. `None` if there are none.
    pub(crate) fn split(&self, key: PartitionKey) -> Option<&BTreeSet<(DenseId, u64)>> {
        self.rows.get(&key).map(|row| &row.split).filter(|split| !split.is_empty())
    }

    /// The state of a partition's compaction, if it has one.
    pub fn cleaned(&self, key: PartitionKey) -> Option<&Cleaned> {
        self.rows.get(&key)?.cleaned.as_ref()
    }

    /// Whether compaction would find neither an uncompacted block nor a tombstone in a partition.
    pub(crate) fn is_clean(&self, key: PartitionKey) -> bool {
        let Some(DenseRow { blocks, cleaned, .. }) = self.rows.get(&key) else { return true };
        let end = blocks.last().map_or(Offset(0), |block| block.next);
        cleaned
            .as_ref()
            .is_some_and(|cleaned| cleaned.tombstone.is_none() && cleaned.until() >= end)
    }

    /// The parts of these offsets that have no block, or only a flawed one.
    pub fn missing(&self, key: PartitionKey, offsets: Range<Offset>) -> Vec<Range<Offset>> {
        uncovered(self.blocks_from(key, offsets.start), offsets, |block| self.flaw(block).is_none())
    }

    /// A block's flaw, if one is known.
    pub fn flaw(&self, block: &Block) -> Option<Flaw> {
        self.files.get(&block.file)?.flaws.get(&block.at).copied()
    }

    /// The parts of a block that are still live.
    pub fn parts_of(&self, key: PartitionKey, block: &Block) -> impl Iterator<Item = &Block> {
        let near =
            self.blocks_from(key, block.first).iter().take_while(|part| part.first < block.next);
        near.filter(|part| part.place() == block.place())
    }

    /// Notes a block's flaw. Returns whether the block is still live and the flaw wasn't known.
    pub fn set_flaw(&mut self, key: PartitionKey, block: &Block, flaw: Flaw) -> bool {
        let is_new = self.parts_of(key, block).next().is_some() && self.flaw(block) < Some(flaw);
        if is_new && let Some(file) = self.files.get_mut(&block.file) {
            file.flaws.insert(block.at, flaw);
        }
        is_new
    }

    /// The files, by their numbers.
    pub fn files(&self) -> &BTreeMap<DenseId, File> {
        &self.files
    }

    /// The entry of one file, so that a job's findings can be noted in it.
    pub(crate) fn file_mut(&mut self, file: DenseId) -> Option<&mut File> {
        self.files.get_mut(&file)
    }

    /// How many files there are.
    pub(crate) fn file_count(&self) -> usize {
        self.files.len()
    }

    /// The length of all files.
    pub fn file_bytes(&self) -> u64 {
        self.files.values().map(|file| file.bytes).sum()
    }
}

impl DenseRow {
    /// Marks the files that still hold compacted values of this partition, which has been deleted.
    fn note_deletion(&self, key: PartitionKey, files: &mut BTreeMap<DenseId, File>) {
        for id in self.blocks.iter().map(|block| &block.file).chain(self.outdated.keys()) {
            if let Some(file) = files.get_mut(id)
                && matches!(file.class, Class::Compacted | Class::SegmentWithCompacted)
            {
                file.deleted.insert(key);
            }
        }
    }

    fn note_expiry(&self, key: PartitionKey, start: Offset, files: &mut BTreeMap<DenseId, File>) {
        let gone = self.blocks.iter().take_while(|block| block.next <= start);
        for block in gone.filter(|block| block.bytes > 0) {
            if let Some(file) = files.get_mut(&block.file)
                && matches!(file.class, Class::Compacted | Class::SegmentWithCompacted)
            {
                file.expired.insert(key);
            }
        }
    }

    /// Replaces the partition's blocks of these offsets with `blocks`, and updates the files'
    /// counts of live data.
    fn replace(
        &mut self,
        offsets: Range<Offset>,
        blocks: impl Iterator<Item = Block>,
        files: &mut BTreeMap<DenseId, File>,
    ) {
        let from = self.blocks.partition_point(|block| block.next <= offsets.start);
        let until = self.blocks.partition_point(|block| block.first < offsets.end);
        let old = &self.blocks[from..until];
        let before = old.first().map(|block| Block { next: offsets.start, ..*block });
        let after = old.last().map(|block| Block { first: offsets.end, ..*block });
        // A block that only loses the records before the log start isn't added to `split`. That set
        // keeps blocks from being counted twice in the partition's size, for which only the blocks
        // after the first one matter.
        let rests = before.iter().chain(&after).filter(|rest| rest.first < rest.next);
        if offsets.start > Offset(i64::MIN) {
            self.split.extend(rests.map(Block::place));
        }
        let new = before.into_iter().chain(blocks).chain(after);
        let new: Vec<Block> = new.filter(|block| block.first < block.next).collect();
        for block in &new {
            let file = files.get_mut(&block.file).expect("a file stays while it has blocks");
            file.live_blocks += 1;
            file.live_bytes += u64::from(block.bytes);
            file.small_run_bytes += if block.has_small_runs() { block.bytes.into() } else { 0 };
            file.tiny_run_bytes += if block.has_tiny_runs() { block.bytes.into() } else { 0 };
            self.bytes += u64::from(block.bytes);
        }
        // Grow in small steps: a vector that doubles would waste up to half of the manifest's
        // memory.
        let length = self.blocks.len() + new.len() - old.len();
        if length > self.blocks.capacity() {
            self.blocks.reserve_exact(length - self.blocks.len() + length / 16);
        }
        let old: Vec<Block> = self.blocks.splice(from..until, new).collect();
        self.blocks.shrink_to(length + length / 8);
        for block in old {
            let file = files.get_mut(&block.file).expect("a file stays while it has blocks");
            file.live_blocks -= 1;
            file.live_bytes -= u64::from(block.bytes);
            file.small_run_bytes -= if block.has_small_runs() { block.bytes.into() } else { 0 };
            file.tiny_run_bytes -= if block.has_tiny_runs() { block.bytes.into() } else { 0 };
            self.bytes -= u64::from(block.bytes);
            if file.flaws.contains_key(&block.at)
                && self.blocks.iter().all(|live| live.place() != block.place())
            {
                file.flaws.remove(&block.at);
                // The file is written anew, since tools would report its damaged block for as long
                // as the file exists.
                file.is_frail = true;
            }
        }
    }
}
