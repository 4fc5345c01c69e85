//! The partitions that a job reads (its *parts*), and how far each has been read. `source` does the
//! reading.

use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::metadata::PartitionPlacement;
use crate::partition::Partition;
use crate::shard::log::Log;
use crate::shard::read::journal::behind::Behind;
use crate::shard::read::partition::{DiskCursor, PartitionReader, ReadGoal};
use crate::shard::read::search::{FoundRecord, Search, Searches};
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{Offset, Position};

/// The journal positions at which earlier fetches have stopped, by partition and next offset.
pub(crate) type Cursors = FxHashMap<(PartitionKey, Offset), DiskCursor>;

/// The partitions that a job reads, with the records that they have so far.
#[derive(Debug)]
pub struct ReadProgress {
    /// The limits on the job's bytes. With limits, reading may end early once there are some
    /// records. Without, it goes on until each partition has been read as far as was asked.
    pub budget: Option<ByteBudget>,
    pub parts: Vec<FetchPartition>,
    /// The index of the first partition that the job hasn't begun to read.
    pub at: usize,
    /// How many bytes were read of all partitions together. It is a running total, because a fetch
    /// may name 10,000 partitions.
    pub taken: usize,
    /// The index of the first partition that has something to read. As in Kafka, it gets a batch of
    /// any size.
    pub first: usize,
    /// The partitions whose records must be read from the journal's files, with their positions.
    pub behind: Behind,
    /// The fetch's reads of blocks from dense files and from the bucket.
    pub reads: Reads,
    /// How many partitions wait for a damaged journal entry to be repaired.
    pub lacking: usize,
    /// The indexes of the partitions that have failed at a damaged entry of the journal, with that
    /// entry's position.
    damaged: Vec<(usize, Position)>,
    /// The search in each partition, if the job looks for records by their timestamps.
    searches: Option<Box<Searches>>,
}

/// The most and the fewest bytes that a job should read of all its partitions together.
#[derive(Clone, Copy, Debug)]
pub struct ByteBudget {
    pub bytes_max: usize,
    pub bytes_min: usize,
}

/// The state of one fetch's reads of blocks.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// How many partitions of the fetch wait for a block from the disk.
    pub waiting: usize,
    /// Whether a partition of the fetch has come to records that are only in the bucket.
    pub has_packed: bool,
    /// Whether a partition of the fetch has taken records from the bucket.
    pub has_blocks: bool,
    /// The size of all blocks that the fetch has used or waits for.
    pub bytes: usize,
}

impl ReadProgress {
    /// The progress of a fetch that hasn't read anything yet.
    pub fn new(parts: Vec<FetchPartition>, budget: Option<ByteBudget>) -> ReadProgress {
        ReadProgress {
            budget,
            parts,
            at: 0,
            taken: 0,
            first: usize::MAX,
            behind: Behind::default(),
            reads: Reads::default(),
            lacking: 0,
            damaged: Vec::new(),
            searches: None,
        }
    }

    /// The progress of a job with one search for each part.
    pub(crate) fn of_searches(parts: Vec<FetchPartition>, searches: Vec<Search>) -> ReadProgress {
        ReadProgress { searches: Some(Searches::new(searches)), ..ReadProgress::new(parts, None) }
    }

    /// Resets the progress, so that reading begins again at the first partition. The caller must
    /// have dropped the partitions' readers.
    pub fn rewind(&mut self) {
        self.at = 0;
        self.taken = 0;
        self.lacking = 0;
        self.damaged.clear();
        self.first = usize::MAX;
        self.behind = Behind::default();
        self.reads = Reads::default();
    }

    /// How many bytes the job still lacks to reach its minimum size.
    pub fn bytes_short(&self) -> usize {
        self.budget.map_or(0, |budget| budget.bytes_min.saturating_sub(self.taken))
    }

    /// Whether the fetch may be answered with the records that it already has.
    pub fn may_end_early(&self) -> bool {
        self.budget.is_some() && self.taken > 0
    }

    /// Drops the records of the other partitions if the first one has used up the response's
    /// budget. They may have come from the cache while the disk was read for the first.
    pub(crate) fn make_way_for_first(&mut self) {
        if self.budget.is_none_or(|budget| self.taken <= budget.bytes_max) {
            return;
        }
        for part in &mut self.parts[self.first + 1..] {
            if let Some(reader) = &mut part.reader {
                self.taken -= reader.bytes;
                reader.begin_again(part.asked.offset);
            }
        }
    }

    /// Hands the batches that were just read of the partition `at` to its search by timestamp, if
    /// the job has one. Returns whether the search needs further batches now.
    #[inline]
    pub(crate) fn searches_on(&mut self, at: usize, log: &Log, partition: &Partition) -> bool {
        let Some(searches) = &mut self.searches else { return false };
        let FetchPartition { reader, error, .. } = &mut self.parts[at];
        let Some(reader) = reader.as_mut().filter(|_| error.is_none()) else { return false };
        self.taken -= reader.bytes;
        searches.examine(at, reader, log, partition)
    }

    /// The record that the search by timestamp has found in the partition with the index `at`.
    pub(crate) fn found(&self, at: usize) -> Option<FoundRecord> {
        self.searches.as_ref()?.found(at)
    }

    /// Notes that the repair for which the partition `at` has waited is over. Returns whether the
    /// job must be continued now, which it must unless it waits for a disk read anyway.
    pub fn on_repair(&mut self, at: usize, group_id: RaftGroupId, repaired: bool) -> bool {
        let Some(part) = self.parts.get_mut(at) else { return false };
        let Some(position) = part.lacks.take_if(|_| part.group_id == Some(group_id)) else {
            return false;
        };
        self.lacking -= 1;
        let reads = self.behind.reading().is_some();
        match repaired {
            true => self.behind.put(at, group_id, position, !reads),
            false => self.fail_at(at, position),
        }
        !reads
    }

    /// Fails the partition with the index `at`, which can't be read past the damaged entry at this
    /// position.
    pub(crate) fn fail_at(&mut self, at: usize, position: Position) {
        self.parts[at].error = ErrorCode::KAFKA_STORAGE_ERROR;
        self.damaged.push((at, position));
    }

    /// Resumes the partitions that have failed at a damaged journal entry, but no longer need that
    /// entry. Other nodes may have sent a copy of its records while the job's other partitions were
    /// being read.
    #[inline]
    pub(crate) fn resume_behind_damage(&mut self, groups: &RaftGroups) {
        self.damaged.retain(|&(at, position)| {
            let part = &mut self.parts[at];
            let Some(group) = part.group_id.and_then(|id| groups.get(id)) else { return false };
            let Some(partition) = group.log.partitions.by_key(part.asked.key) else { return false };
            let resumes = part.resume_behind(position, partition);
            if resumes {
                self.behind.put(at, group.log.id, position, self.behind.reading().is_none());
            }
            !resumes
        });
    }

    /// Notes that the bytes of the journal for which the fetch waits couldn't be read.
    pub fn on_unreadable(&mut self) {
        for at in self.behind.failed() {
            self.parts[at].error = ErrorCode::KAFKA_STORAGE_ERROR;
        }
    }
}

/// One partition of a job.
#[derive(Debug)]
pub struct FetchPartition {
    pub partition: i32,
    pub group_id: Option<RaftGroupId>,
    pub error: ErrorCode,
    /// The follower that the consumer is sent to, or -1. If it is set, `error` only serves to keep
    /// the partition from being read.
    pub preferred_replica: i32,
    /// The reader is only created when there is something to read. A long poll may name 100,000
    /// partitions, and needs none.
    pub reader: Option<Box<PartitionReader>>,
    /// The position of the damaged journal entry for whose repair the partition waits.
    pub lacks: Option<Position>,
    /// The position of the last damaged journal entry for whose repair the partition has waited.
    pub lacked: Option<Position>,
    /// The position of the last damaged journal entry after which reading was resumed. It is only
    /// resumed again for a later entry, so that the job can't loop forever.
    pub resumed_behind: Option<Position>,
    /// Whether a block is being read from the disk for this partition.
    pub needs_block: bool,
    /// Whether the partition's next block must come from the bucket.
    pub is_cold: bool,
    /// The stable offset at the partition's last read, if an open transaction held records back.
    pub held_at: Option<Offset>,
    pub asked: RecordsWanted,
}

impl FetchPartition {
    /// A partition whose batches are read. `error` says what is wrong with it, if anything is.
    pub(crate) fn new(
        partition: i32,
        group_id: Option<RaftGroupId>,
        error: ErrorCode,
        asked: RecordsWanted,
    ) -> FetchPartition {
        FetchPartition {
            partition,
            group_id,
            error,
            reader: None,
            preferred_replica: -1,
            lacks: None,
            lacked: None,
            resumed_behind: None,
            needs_block: false,
            is_cold: false,
            held_at: None,
            asked,
        }
    }

    /// A partition whose records with these offsets are searched.
    pub(crate) fn of_search(
        placement: PartitionPlacement,
        search: &Search,
        offsets: Range<Offset>,
    ) -> FetchPartition {
        let key = placement.key;
        let goal = ReadGoal::Timestamp(search.timestamp());
        let asked =
            RecordsWanted { until: Some(offsets.end), ..RecordsWanted::all(key, offsets.start) };
        FetchPartition {
            reader: Some(Box::new(PartitionReader::new(key, goal, offsets.start, None))),
            ..FetchPartition::new(0, Some(placement.group), ErrorCode::NONE, asked)
        }
    }

    /// The partition's state, if this shard has it.
    pub(crate) fn partition_in<'a>(&self, groups: &'a RaftGroups) -> Option<&'a Partition> {
        groups.get(self.group_id?)?.log.partitions.by_key(self.asked.key)
    }

    /// The first offset to read.
    pub fn from(&self) -> Offset {
        self.asked.offset
    }

    /// Whether the first offset to read lies in the partition, or at its end.
    pub(crate) fn is_in_range_of(&self, partition: &Partition) -> bool {
        (partition.log_start()..=partition.log_end()).contains(&self.from())
    }

    /// Creates the partition's reader if there is none and there is something to read. Returns the
    /// offset before which the reader must stop, or `None` if there is no reader.
    pub(crate) fn begin(&mut self, partition: &Partition, cursors: &mut Cursors) -> Option<Offset> {
        let RecordsWanted { key, offset, committed_only, until, .. } = self.asked;
        let end = readable_end(partition, committed_only);
        self.held_at = (end < partition.high_watermark()).then_some(end);
        let end = until.map_or(end, |until| until.min(end));
        if self.reader.is_some() {
            return Some(end);
        }
        if !self.is_in_range_of(partition) {
            self.error = ErrorCode::OFFSET_OUT_OF_RANGE;
            return None;
        }
        // A producer may know the offset of a record before it is committed. A fetch from there
        // waits for the commit.
        if offset >= end {
            return None;
        }
        let cursor = cursors.remove(&(key, offset));
        self.reader = Some(Box::new(PartitionReader::new(key, ReadGoal::Batches, offset, cursor)));
        Some(end)
    }

    /// Clears the error and makes the reader look up its next records again, if the partition no
    /// longer needs the damaged journal entry at `damage`. Returns whether reading goes on.
    pub(crate) fn resume_behind(&mut self, damage: Position, partition: &Partition) -> bool {
        let is_needed = partition.oldest_position().is_some_and(|oldest| oldest <= damage);
        let resumes = !is_needed && self.resumed_behind < Some(damage);
        let Some(reader) = self.reader.as_mut().filter(|_| resumes) else { return false };
        reader.forget_place();
        self.error = ErrorCode::NONE;
        self.resumed_behind = Some(damage);
        true
    }
}

/// The offset after the last record that a client of this isolation level may see.
pub(crate) fn readable_end(partition: &Partition, committed_only: bool) -> Offset {
    if committed_only { partition.stable_offset() } else { partition.high_watermark() }
}

/// The records that are wanted from a partition.
#[derive(Clone, Copy, Debug)]
pub struct RecordsWanted {
    pub key: PartitionKey,
    pub offset: Offset,
    pub bytes_max: usize,
    /// Whether records of open and aborted transactions are left out.
    pub committed_only: bool,
    /// Whether batches that are younger than the topic's delay are held back. It is false for a
    /// queue, which handles delays by itself, and for a search by timestamp, which must find young
    /// batches too.
    pub is_delayed: bool,
    /// For a queue or a search, the offset from which on no batch is needed.
    pub until: Option<Offset>,
}

impl RecordsWanted {
    /// All records from this offset on.
    pub(crate) fn all(key: PartitionKey, offset: Offset) -> RecordsWanted {
        RecordsWanted {
            key,
            offset,
            bytes_max: usize::MAX,
            committed_only: false,
            is_delayed: false,
            until: None,
        }
    }
}
