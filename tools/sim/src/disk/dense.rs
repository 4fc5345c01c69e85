//! The dense files on a disk, and the disk as a job sees it.
//!
//! A crash loses the files that aren't finished. A removal is only certain once the group's
//! directory is synced, which happens when the next file is finished.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::base::{Lie, Random};
use crate::disk::Disk;
use crate::disk::faults::SECTOR_BYTES;
use crate::disk::segment::{BadSectors, RUINED};
use hutong_core::dense::dead_extents::HEADER;
use hutong_core::dense::gather::read_blocks;
use hutong_core::dense::{Block, Directory, Storage};
use hutong_core::journal::source::SegmentSource;
use hutong_core::shard::input::IoFailure;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId, SegmentId};

/// Identifies a file on its disk.
pub type Name = (RaftGroupId, DenseId);

/// The dense files of all groups.
#[derive(Debug, Default)]
pub struct DenseFiles {
    pub files: BTreeMap<Name, Vec<u8>>,
    bad: BTreeMap<Name, BadSectors>,
    /// Files that are being written, and whether they may use the reserve.
    unfinished: BTreeMap<Name, (Vec<u8>, bool)>,
    /// Removed files that a crash may bring back.
    removed: BTreeMap<Name, Vec<u8>>,
    /// What is left of the reserve while the disk is full. Removed files add to it.
    pub reserve: u64,
    /// The groups whose files were damaged, and aren't known to be repaired.
    pub damaged: BTreeSet<RaftGroupId>,
}

impl DenseFiles {
    /// A group's files with their lengths.
    pub fn list(&self, group: RaftGroupId) -> Vec<(DenseId, u64)> {
        let files = self.files.range((group, DenseId(0))..=(group, DenseId(u32::MAX)));
        files.map(|((_, file), bytes)| (*file, bytes.len() as u64)).collect()
    }

    /// Reads from a file. Bytes past its end are zeros.
    ///
    /// # Errors
    /// If the file doesn't exist, or a sector is unreadable.
    pub fn read(&self, name: Name, at: u64, into: &mut [u8]) -> Result<(), String> {
        assert_aligned(at, into);
        let file = self.files.get(&name).ok_or("no such file")?;
        self.bad.get(&name).map_or(Ok(()), |bad| bad.check(at, into.len()))?;
        let rest = file.get(at as usize..).unwrap_or_default();
        let (there, beyond) = into.split_at_mut(rest.len().min(into.len()));
        there.copy_from_slice(&rest[..there.len()]);
        beyond.fill(0);
        Ok(())
    }

    /// Makes the sector with this byte of a file unreadable.
    pub fn ruin(&mut self, name: Name, byte: u64) {
        let start = self.bad.entry(name).or_default().add(byte) as usize;
        let file = self.files.get_mut(&name).expect("it was listed");
        file[start..][..RUINED.len()].copy_from_slice(&RUINED);
    }

    /// Whether a file is a kept segment.
    pub fn is_kept(&self, name: Name) -> bool {
        self.directory(name).is_some_and(|directory| directory.class.is_kept())
    }

    /// The directory of a file, if all its copies are intact.
    pub fn directory(&self, name: Name) -> Option<Directory> {
        let bytes = self.files.get(&name)?.len() as u64;
        let found = Directory::read(name.0, name.1, bytes, &mut |at, to| self.read(name, at, to));
        found.ok().filter(|directory| !directory.is_frail)
    }

    /// The batches that count of a block, if it is intact.
    pub fn batches(
        &self,
        group: RaftGroupId,
        key: PartitionKey,
        block: &Block,
    ) -> Option<Cow<'_, [u8]>> {
        let name = (group, block.file);
        if block.is_scattered() {
            let mut read = |at, to: &mut [u8]| self.read(name, at, to);
            let mut whole = None;
            read_blocks(&[(key, *block)], &mut read, |_, _, found| whole = found.ok());
            return whole.map(|whole| whole[block.batches(&whole)].to_vec().into());
        }
        let extent = self.files.get(&name)?.get(block.extent().0 as usize..)?;
        block.is_intact(key, extent).then(|| extent[block.batches(extent)].into())
    }

    fn intact_blocks(&self, name: Name) -> usize {
        let blocks = self.directory(name).into_iter().flat_map(|directory| directory.blocks);
        blocks.filter(|(key, block)| self.batches(name.0, *key, block).is_some()).count()
    }

    /// Removes a file, if it exists.
    pub fn remove(&mut self, name: Name) {
        if let Some(bytes) = self.files.remove(&name) {
            self.reserve += bytes.len() as u64;
            self.removed.insert(name, bytes);
        }
    }

    /// Removes a group's files for good.
    pub fn remove_group(&mut self, group: RaftGroupId) {
        self.files.retain(|(of, _), _| *of != group);
        self.removed.retain(|(of, _), _| *of != group);
        self.damaged.remove(&group);
        self.bad.retain(|(of, _), _| *of != group);
    }

    /// Whether a file was begun, and was neither finished nor discarded.
    pub fn has_unfinished(&self) -> bool {
        !self.unfinished.is_empty()
    }

    /// The node is killed. Returns how many removed files are back.
    pub fn crash(&mut self, random: &mut Random) -> u64 {
        self.unfinished.clear();
        self.removed.retain(|_, _| random.chance(50));
        let back = self.removed.len() as u64;
        self.files.append(&mut self.removed);
        back
    }
}

fn assert_aligned(at: u64, bytes: &[u8]) {
    let is_aligned = (at as usize | bytes.len()).is_multiple_of(ENTRY_ALIGN_BYTES);
    assert!(is_aligned, "contract: {} bytes at {at} aren't aligned", bytes.len());
}

/// The disk during one step of a job.
pub struct JobDisk<'a> {
    pub disk: &'a mut Disk,
    pub is_full: bool,
    /// How many more calls succeed. All later ones fail.
    pub calls: u64,
    pub has_failed: bool,
    /// The files that have got their names.
    pub finished: Vec<Name>,
    /// The segment that has become one of them.
    pub kept: Option<SegmentId>,
    /// A file to remove after the step. It is checked first, because a crash may bring it back.
    pub discarded: Option<Name>,
    pub erased: Option<Erased>,
}

/// The effect of a job's step that has erased bytes of a dense file.
pub struct Erased {
    pub file: DenseId,
    pub is_torn: bool,
    pub has_hit_block: bool,
}

impl JobDisk<'_> {
    fn call(&mut self) -> Result<(), IoFailure> {
        if self.calls == 0 {
            self.has_failed = true;
            // A disk that fails for a moment has the same error as a bad sector.
            return Err(IoFailure::BadSector("input/output error".into()));
        }
        self.calls -= 1;
        Ok(())
    }
}

fn read_failure(why: String) -> IoFailure {
    if why == super::segment::BAD_SECTOR {
        IoFailure::BadSector(why)
    } else {
        IoFailure::Failed(why)
    }
}

impl Storage for JobDisk<'_> {
    fn read_journal(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        assert_aligned(at, into);
        self.call()?;
        self.disk.read(group, segment, at, into).map_err(read_failure)
    }

    fn read(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure> {
        self.call()?;
        self.disk.dense.read((group, file), at, into).map_err(read_failure)
    }

    fn create(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        bytes: u64,
        frees_space: bool,
    ) -> Result<(), IoFailure> {
        self.call()?;
        let dense = &mut self.disk.dense;
        let name = (group, file);
        let exists = dense.files.contains_key(&name) || dense.unfinished.contains_key(&name);
        assert!(!exists, "contract: dense file {file} of group {group} is made twice");
        dense.bad.remove(&name);
        if self.is_full && !frees_space {
            self.disk.has_refused = true;
            return Err(IoFailure::NoSpace);
        }
        dense.unfinished.insert(name, (Vec::with_capacity(bytes as usize), frees_space));
        Ok(())
    }

    fn append(&mut self, group: RaftGroupId, file: DenseId, bytes: &[u8]) -> Result<(), IoFailure> {
        assert_aligned(0, bytes);
        self.call()?;
        let dense = &mut self.disk.dense;
        let (file, frees_space) = dense.unfinished.get_mut(&(group, file)).expect("it was begun");
        if self.is_full {
            let left = dense.reserve.checked_sub(bytes.len() as u64).filter(|_| *frees_space);
            dense.reserve = left.ok_or(IoFailure::NoSpace)?;
        }
        file.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(&mut self, group: RaftGroupId, file: DenseId) -> Result<(), IoFailure> {
        self.call()?;
        let name = (group, file);
        let (bytes, _) = self.disk.dense.unfinished.remove(&name).expect("it was begun");
        self.disk.dense.files.insert(name, bytes);
        self.finished.push(name);
        // The sync of the directory may fail after the file has its name.
        self.call()?;
        self.disk.dense.removed.retain(|(of, _), _| *of != group);
        Ok(())
    }

    fn keep(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        end: &[u8],
    ) -> Result<(), IoFailure> {
        assert_aligned(0, end);
        // The file is the one that has the segment's name now.
        let mut bytes = vec![0; self.disk.segment_bytes() as usize];
        self.call()?;
        let found = self.disk.files(group).segments.get(&segment.0);
        let found = found.ok_or(IoFailure::Failed("no such file".into()))?;
        found.read(0, &mut bytes);
        let bad = found.bad.clone();
        self.create(group, file, 0, true)?;
        self.disk.dense.bad.insert((group, file), bad);
        self.disk.dense.unfinished.insert((group, file), (bytes, true));
        let named = self.append(group, file, end).and_then(|()| self.finish(group, file));
        self.kept = Some(segment);
        named.inspect_err(|_| {
            self.disk.dense.unfinished.remove(&(group, file));
            self.discarded = Some((group, file));
        })
    }

    fn erase(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        extents: &[Range<u64>],
    ) -> Result<bool, IoFailure> {
        if self.disk.files(group).segments.contains_key(&segment.0) {
            return Ok(false);
        }
        let name = (group, file);
        let lie = self.disk.lie;
        let intact = self.disk.dense.intact_blocks(name);
        // An erasure makes one disk call for each extent and one for the sync, and each may fail.
        let result = (0..=extents.len()).try_for_each(|_| self.call());
        let bytes = self.disk.dense.files.get_mut(&name);
        let bytes = bytes.ok_or(IoFailure::Failed("no such file".into()))?;
        let mut random = Random::new(segment.0 ^ u64::from(file.0) << 32);
        for extent in extents {
            let mut start = extent.start as usize;
            let mut end = extent.end as usize;
            match lie {
                _ if *extent == HEADER => {}
                Lie::ErasesNeighbour => start -= ENTRY_ALIGN_BYTES,
                Lie::ErasesTooLittle => end -= ENTRY_ALIGN_BYTES,
                Lie::ErasesHeaderFirst => bytes[..HEADER.end as usize].fill(0),
                _ => {}
            }
            assert_aligned(start as u64, &bytes[start..end]);
            self.disk.dense.bad.entry(name).or_default().repair(extent);
            // A torn write leaves each sector as it was, erased, or with other bytes.
            let fates: &[_] =
                if result.is_ok() { &[Some(0)] } else { &[None, Some(0), Some(0xEE)] };
            for sector in bytes[start..end].chunks_mut(SECTOR_BYTES) {
                if let Some(byte) = random.pick(fates) {
                    sector.fill(byte);
                }
            }
        }
        let has_hit_block = self.disk.dense.intact_blocks(name) < intact;
        self.erased = Some(Erased { file, is_torn: result.is_err(), has_hit_block });
        result.map(|()| true)
    }

    fn discard(&mut self, group: RaftGroupId, file: DenseId) {
        let begun = self.disk.dense.unfinished.remove(&(group, file));
        self.disk.dense.reserve += begun.map_or(0, |(bytes, _)| bytes.len() as u64);
        self.discarded = Some((group, file));
    }
}
