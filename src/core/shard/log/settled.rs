//! The records of a group that have left its journal for dense files. `shard/storage/settle` moves
//! them.
//!
//! Such records are *settled*. The *manifest* lists the dense files and their blocks. A *kept*
//! segment is a segment of the journal that has become a dense file as it is.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use crate::dense::block::bytes_of;
use crate::dense::manifest::Flaw;
use crate::dense::outline::Outlines;
use crate::dense::{Block, Class, Cleaned, Manifest};
use crate::journal::format::Entry;
use crate::metadata::Catalog;
use crate::packs;
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::boundary::output::Output;
use crate::shard::log::Log;
use crate::shard::log::erasures::{Erasures, Trust};
use crate::shard::log::packed::Packed;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::write_throttle::WriteThrottle;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

/// A group's dense files, and the parts of its journal that must stay until their records are
/// safely in those files.
#[derive(Debug, Default)]
pub struct Settled {
    pub manifest: Manifest,
    pub packed: Packed,
    /// Until this time, a backup needs the journal and all dense files, so none may be deleted.
    pub pinned_until: Option<Time>,
    /// When jobs on the dense files must be planned next. They are also planned at each check of
    /// retention.
    pub due: Option<Time>,
    /// Whether settled records may be missing or damaged. While this is false, no search through
    /// all blocks is needed.
    pub may_lack: bool,
    /// Whether the settled records that this replica lacks are all about to be deleted anyway, by
    /// an entry that the leader says it has in its journal.
    lacks_only_deleted: bool,
    /// The journal position from which a running job on dense files reads.
    pub reading: Option<Position>,
    /// Whether a running job turns a segment into a dense file. No snapshot may put another file in
    /// the segment's place meanwhile.
    pub is_keeping: bool,
    pub outlines: Outlines,
    pub(crate) erasures: Erasures,
    pub write_throttle: WriteThrottle,
    /// For each partition with newly settled records: where the checkpoint on disk still expects
    /// them in the journal. A partition moves to `saving` when a checkpoint is taken that knows
    /// them to be settled.
    unsaved: BTreeMap<PartitionKey, JournalStart>,
    saving: BTreeMap<PartitionKey, JournalStart>,
    /// The partitions that must be settled soon because other members need their records from dense
    /// files, each with the offset up to which they do.
    pub(crate) urged: BTreeMap<PartitionKey, Offset>,
    /// Why compacted partitions aren't compacted further.
    pub waits: BTreeMap<PartitionKey, Waits>,
    pub metrics: SettledMetrics,
}

/// The position and offset of a partition's first records in the journal.
#[derive(Debug)]
struct JournalStart {
    position: Position,
    offset: Offset,
}

/// The counters of a group's jobs on dense files, since the node was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SettledMetrics {
    /// The length of the files that were made from the journal.
    pub settled_bytes: u64,
    /// The part of `settled_bytes` that is in segments which became dense files without being
    /// copied.
    pub kept_bytes: u64,
    /// The length of the files that merges have made.
    pub merged_bytes: u64,
    /// The size of the blocks that compaction has processed.
    pub compacted_bytes: u64,
    /// The length of the files that were made from records of other nodes.
    pub pulled_bytes: u64,
    /// How many blocks and files were found damaged.
    pub damaged: u64,
    /// How many ranges of offsets are missing now.
    pub missing: u64,
    /// On the leader: the bytes in dense files that aren't in the bucket yet. `pack_delay_ms` says
    /// how long ago the first of them should have been uploaded.
    pub unpacked_bytes: u64,
    pub pack_delay_ms: u64,
}

/// The reason why a compacted partition isn't compacted further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Waits {
    /// The partition's new records are still in the journal, and compaction only works on dense
    /// files.
    Settling,
    /// The partition's new records are younger than `min.compaction.lag.ms`.
    Lag,
    /// The partition's new records are fewer than `min.cleanable.dirty.ratio` asks for.
    Ratio,
    /// An open transaction has begun before the partition's new records, or in their block.
    Transaction,
    /// The partition's tombstones and transaction markers stay until all members have compacted
    /// that far. Or no majority has confirmed the settings and the clock.
    Members,
    /// The partition's compaction is due, or under way.
    Turn,
    /// The disk has no room for the next file that compaction writes.
    Space,
    /// Some of the partition's records are missing or damaged.
    Repair,
    /// The partition's oldest records are in the bucket, from a time when its topic wasn't
    /// compacted.
    Bucket,
}

impl Waits {
    /// The reason's name in the label of a metric.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The size of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// The size of the partition's batches in the journal and in dense files.
    pub bytes: u64,
    pub settled_bytes: u64,
    /// The settled bytes that no compaction has reached.
    pub dirty_bytes: u64,
    /// On the leader: the size of the partition's batches in the bucket.
    pub packed_bytes: u64,
    pub waits: Option<Waits>,
}

impl Settled {
    /// The state for the dense files that were found at the node's start.
    pub fn new(manifest: Manifest) -> Settled {
        let damaged = manifest.unreadable.len() as u64;
        let metrics = SettledMetrics { damaged, ..SettledMetrics::default() };
        Settled { manifest, metrics, ..Settled::default() }
    }

    /// Adapts the state of the dense files to the checkpoint from which the group continues. That
    /// is the group's own checkpoint, or the one in a snapshot.
    pub(crate) fn adopt(&mut self, partitions: &Partitions, packs: &packs::PackStore) {
        self.packed = Packed::new(packs);
        self.lacks_only_deleted = false;
        self.trim(partitions);
        self.unsaved.clear();
        self.saving.clear();
        self.outlines = Outlines::default();
        for partition in partitions.iter() {
            self.distrust(partition.key, partition.log_start()..partition.forgotten());
        }
        self.may_lack = partitions.iter().any(|partition| !self.missing(partition).is_empty());
        if self.may_lack || !self.manifest.unreadable.is_empty() {
            self.plan_now();
        }
    }

    /// Notes how many ranges of missing records a search through the dense files has found, and
    /// whether the leader is deleting all of them.
    pub(crate) fn on_search(&mut self, missing_ranges: usize, are_being_deleted: bool) {
        self.may_lack = missing_ranges > 0;
        self.metrics.missing = missing_ranges as u64;
        self.lacks_only_deleted = are_being_deleted;
    }

    /// Whether the installation of a snapshot can't finish yet, because settled records are
    /// missing.
    pub(crate) fn holds_up_snapshot(&self) -> bool {
        self.may_lack && !self.lacks_only_deleted
    }

    /// Forgets the blocks that none of these partitions needs.
    pub fn trim(&mut self, partitions: &Partitions) {
        self.trim_rows(0..self.manifest.row_count(), partitions);
        self.manifest.drop_empty_rows();
    }

    /// Forgets the blocks that none of these partitions needs, in a range of the manifest's rows.
    pub(crate) fn trim_rows(&mut self, places: Range<usize>, partitions: &Partitions) {
        // A partition that never had a record needs no blocks, since an outdated catalog may have
        // created a deleted partition again.
        let live = |key| partitions.by_key(key).filter(|partition| !partition.is_new());
        self.manifest.trim_rows(places, |key| live(key).map(Partition::log_start));
    }

    /// Makes the partitions forget the aborted transactions whose markers compaction has dropped.
    ///
    /// Each member does so for itself. If a journal entry told all members to forget them, it would
    /// also reach a new member that has just received the aborted records with the journal, and
    /// hasn't compacted them.
    pub(crate) fn forget_aborted(&mut self, partitions: &mut Partitions, slots: Range<usize>) {
        let with_aborted =
            partitions.within(slots).filter(|partition| partition.aborted_count() > 0);
        let due = with_aborted.filter_map(|partition| {
            Some((partition.key, self.manifest.cleaned(partition.key)?.dropped))
        });
        for (key, dropped) in due.collect::<Vec<_>>() {
            let Some(partition) = partitions.by_key_mut(key) else { continue };
            let known_from = partition.forgotten().max(partition.log_start());
            // A partition only forgets an aborted transaction once the checkpoint on disk knows
            // that its records are settled. Until then a restart would find those records in the
            // journal again, even if blocks fetched from other nodes already cover them.
            partition.forget_aborted(dropped.min(self.saved_until(partition)));
            self.distrust(key, known_from..partition.forgotten());
        }
    }

    /// Marks blocks as stale if they may hold records of aborted transactions that the partition no
    /// longer lists. Such blocks are left from before a snapshot, or have become live again because
    /// a newer file is lost.
    pub(crate) fn distrust(&mut self, key: PartitionKey, forgotten: Range<Offset>) {
        let stale: Vec<Block> = self.manifest.never_compacted(key, forgotten).collect();
        for block in &stale {
            self.may_lack |= self.manifest.set_flaw(key, block, Flaw::Stale);
        }
    }

    /// The offsets of a partition that are in no journal, no intact block and no pack.
    pub fn missing(&self, partition: &Partition) -> Vec<Range<Offset>> {
        let key = partition.key;
        let start = partition.log_start().max(self.packed.end(key));
        // Readers prefer blocks to the journal, so all of them must be intact.
        let covered = self.manifest.end(key).max(start);
        self.manifest.missing(key, start..covered.max(partition.journal_from()))
    }

    /// Whether an offset is in the bucket, and in no intact block on this disk.
    #[inline]
    pub(crate) fn is_only_packed(&self, key: PartitionKey, offset: Offset) -> bool {
        offset < self.packed.end(key)
            && self
                .manifest
                .find(key, offset)
                .is_none_or(|block| self.manifest.flaw(block).is_some())
    }

    /// The offsets before `until` that only the journal has.
    pub(crate) fn unsettled(&self, partition: &Partition, until: Offset) -> Vec<Range<Offset>> {
        let from = partition.journal_from().max(self.packed.end(partition.key));
        self.manifest.missing(partition.key, from..until)
    }

    /// The offset from which this disk has all records of a partition.
    pub(crate) fn local_start(&self, partition: &Partition) -> Offset {
        let key = partition.key;
        let start = partition.log_start();
        let gaps =
            self.manifest.missing(key, start..self.packed.end(key).min(partition.journal_from()));
        gaps.last().map_or(start, |gap| gap.end)
    }

    /// Whether some settled offsets after `offset` are in no block, not even a damaged one. That
    /// happens when a file is lost.
    pub(crate) fn has_gap_behind(&self, partition: &Partition, offset: Offset) -> bool {
        self.may_lack && {
            let blocks = self.manifest.blocks_from(partition.key, offset);
            let firsts =
                blocks.iter().skip(1).map(|block| block.first).chain([partition.journal_from()]);
            blocks.iter().zip(firsts).any(|(block, following)| block.next < following)
        }
    }

    /// Asks for the work on the group's dense files to be planned in the next turn.
    pub(crate) fn plan_now(&mut self) {
        self.plan_by(Time(0));
    }

    /// Asks for the work on the group's dense files to be planned at this time, or earlier.
    pub(crate) fn plan_by(&mut self, time: Time) {
        self.due = Some(self.due.map_or(time, |due| due.min(time)));
    }

    /// Notes that a partition's records from this journal position and offset on were moved to a
    /// dense file. The checkpoint on disk still expects them in the journal.
    pub fn released(&mut self, key: PartitionKey, position: Position, offset: Offset) {
        self.unsaved.entry(key).or_insert(JournalStart { position, offset });
    }

    /// The oldest journal position that only the checkpoint on disk still needs.
    pub(crate) fn unsaved(&self) -> Option<Position> {
        self.unsaved.values().chain(self.saving.values()).map(|start| start.position).min()
    }

    /// The offset from which a restart would look for a partition's records in the journal,
    /// according to the checkpoint on disk.
    pub(crate) fn saved_until(&self, partition: &Partition) -> Offset {
        let old = self.saving.get(&partition.key).or(self.unsaved.get(&partition.key));
        old.map_or(partition.journal_from(), |start| start.offset)
    }

    /// Notes that a checkpoint was taken, which knows of all records that are settled so far.
    pub(crate) fn on_checkpoint_taken(&mut self) {
        // `saving` isn't empty if the last checkpoint couldn't be written. Its older journal
        // positions then win, since the checkpoint on disk still expects the records there.
        self.unsaved.append(&mut self.saving);
        self.saving = std::mem::take(&mut self.unsaved);
    }

    /// Notes that the checkpoint that was taken last is on disk, so that more of the journal may be
    /// trimmed.
    pub(crate) fn on_checkpoint_written(&mut self) {
        if self.packed.on_checkpoint_written()
            || !self.saving.is_empty()
            || !self.unsaved.is_empty()
        {
            self.plan_now();
        }
        self.saving.clear();
    }

    /// The position from which on the journal must not be trimmed, because a job or the checkpoint
    /// on disk needs it.
    pub fn pin(&self) -> Option<Position> {
        self.unsaved().into_iter().chain(self.reading).min()
    }

    /// The offset at which a partition would begin under `retention`, judging its records in dense
    /// files and in the bucket. `None` if it has no such records.
    pub(crate) fn retained_from(
        &self,
        partition: &Partition,
        retention: &Retention,
    ) -> Option<Offset> {
        let key = partition.key;
        let packed_end = self.packed.end(partition.key);
        let blocks = self.manifest.blocks_from(key, packed_end);
        let end = self.manifest.end(key).max(packed_end);
        if end == Offset(0) {
            return None;
        }
        // Batches that were salvaged from a damaged block are listed as blocks, too, and must not
        // count twice.
        let split = self.manifest.split(key);
        let is_whole = |block: &&Block| split.is_none_or(|split| !split.contains(&block.place()));
        let settled = match packed_end == Offset(0) && split.is_none() {
            true => self.manifest.bytes(key),
            false => bytes_of(blocks.iter().filter(is_whole)),
        };
        // The journal may also have records that are already in dense files, and those must not
        // count twice.
        let mut behind = settled + partition.index.bytes_at_least(end);
        // A block whose first records are also in the bucket must not count twice.
        let across =
            bytes_of(blocks.first().filter(is_whole).filter(|block| block.first < packed_end));
        let mut next = self.packed.retained_from(partition, retention, behind - across);
        if next < packed_end {
            return Some(next);
        }
        for block in blocks.iter().take_while(|block| block.next <= partition.high_watermark()) {
            behind -= bytes_of(Some(block).filter(is_whole));
            // An empty block says nothing about the age of missing records before it.
            let is_unknown = block.bytes == 0 && block.first > next;
            if block.next <= next || is_unknown {
                continue;
            }
            if retention.drops(behind, block.max_timestamp) != Some(true) {
                break;
            }
            next = block.next;
        }
        Some(next)
    }

    /// Whether these new log starts would delete at least half of the live bytes of some dense
    /// file.
    pub(crate) fn frees_file(&self, log_starts: &BTreeMap<PartitionKey, Offset>) -> bool {
        let mut ended = BTreeMap::new();
        for (key, start) in log_starts {
            let blocks = self.manifest.blocks_from(*key, Offset(0)).iter();
            for block in blocks.take_while(|block| block.next <= *start) {
                *ended.entry(block.file).or_insert(0) += u64::from(block.bytes);
            }
        }
        ended.iter().any(|(file, bytes)| 2 * bytes >= self.manifest.files()[file].live_bytes)
    }
}

impl Log {
    /// Asks for a partition's records before `until` to be moved to dense files soon. Returns false
    /// if they are there already.
    pub(crate) fn urge_settling(&mut self, key: PartitionKey, until: Offset) -> bool {
        let is_needed = has_in_journal(&self.partitions, key, until);
        if is_needed && self.settled.urged.insert(key, until).is_none() {
            self.settled.plan_now();
        }
        is_needed
    }

    /// Forgets the requests made by `urge_settling` whose records have been settled since.
    pub(crate) fn forget_met_urges(&mut self) {
        self.settled.urged.retain(|key, until| has_in_journal(&self.partitions, *key, *until));
    }

    /// Learns from the catalog which partitions are compacted, and tells the runtime whether it may
    /// reuse the files of removed segments.
    #[inline(always)]
    pub(crate) fn follow_erasures(&mut self, catalog: &Catalog, outputs: &mut VecDeque<Output>) {
        if let Some(is_on) =
            self.settled.erasures.follow(catalog, self.id, (&self.stores.moves, &self.journal))
        {
            outputs.push_back(Output::SetErasing { group: self.id, is_on });
        }
    }

    /// Forbids recycling the group's segment files in two cases, and is called before a segment is
    /// removed. The first is that the shard is starting and the file may hold old values of a
    /// compacted topic: the catalog may not know yet of a deadline for erasing them. The second is
    /// that the journal was discarded for a snapshot.
    #[cold]
    pub(super) fn doubt_recycling(&mut self, outputs: &mut VecDeque<Output>) {
        let erasures = &mut self.settled.erasures;
        let files = self.settled.manifest.files();
        if std::mem::take(&mut erasures.is_given_up)
            || erasures.trust == Trust::Starting
                && files.values().any(|file| file.class == Class::Compacted)
        {
            erasures.doubt();
            outputs.push_back(Output::SetErasing { group: self.id, is_on: true });
        }
    }

    /// Notes where the runs lie in the entry that is applied next and ends at position `end`. These
    /// notes add up to an *outline* of each segment. All outlines together may take half as much
    /// memory as the journal's recent entries. By default that is enough for a whole journal, even
    /// if its runs have the smallest size at which a segment is still kept as a dense file.
    pub(super) fn outline(&mut self, end: Position) {
        let cached =
            self.journal.recent_from(self.applied().end).filter(|cached| cached.end == end);
        let Some(cached) = cached else { return };
        let entry = Entry::of_buffer(cached.buffer.bytes(), cached.position);
        let memory_bytes = self.journal.recent_bytes_max() / 2;
        let (segment, at) = self.journal.locate(cached.position);
        self.settled.outlines.note(&entry, segment, at, memory_bytes);
    }

    /// The size of one of the group's partitions.
    pub fn kept(&self, partition: &Partition) -> Kept {
        let key = partition.key;
        let manifest = &self.settled.manifest;
        let settled_bytes = manifest.bytes(key);
        let dirty_bytes = manifest
            .cleaned(key)
            .map(Cleaned::until)
            .map_or(settled_bytes, |until| bytes_of(manifest.blocks_from(key, until)));
        let list = if self.is_serving() { self.settled.packed.list.as_ref() } else { None };
        Kept {
            bytes: settled_bytes + partition.journal_bytes_from(manifest.end(key)),
            settled_bytes,
            dirty_bytes,
            packed_bytes: list.map_or(0, |list| list.bytes(key)),
            waits: self.settled.waits.get(&key).copied(),
        }
    }
}

/// Whether a partition still needs the journal for records before this offset.
fn has_in_journal(partitions: &Partitions, key: PartitionKey, until: Offset) -> bool {
    partitions.by_key(key).is_some_and(|partition| partition.journal_from() < until)
}
