//! Collects the batches of one partition. Each tier adds the methods that find them there.
//!
//! The result is a list of slices of shared buffers, so no bytes are copied. The slices hold
//! complete batches, from the one with the requested offset up to the size limit or the readable
//! end. That end is the high watermark, or the stable offset for a reader of committed records.

use crate::journal::buffer::Buffer;
use crate::partition::Partition;
use crate::shard::read::sieve::Sieve;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{Offset, Position};

/// The records that a reader looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadGoal {
    /// All batches up to the size limit.
    Batches,
    /// The first run or block that may have a record with this timestamp or a later one.
    Timestamp(i64),
}

/// The reader of one partition.
#[derive(Clone, Debug)]
pub struct PartitionReader {
    pub key: PartitionKey,
    pub(super) goal: ReadGoal,
    /// The offset of the next record to read.
    pub(super) next: Offset,
    /// The offset before which the reader stops. It is set each time that the reader goes on.
    pub end: Offset,
    /// The reader stops at the first batch whose timestamp is later than this, because the topic
    /// has a delay.
    pub latest: i64,
    /// The timestamp of the batch at which the topic's delay has stopped the reader, if it has.
    pub young: Option<i64>,
    /// Where in the journal to continue, if the next record isn't in the cache.
    pub(super) scan: Option<Position>,
    /// The checksum of the entry before `scan`, if that entry was read.
    pub(super) previous_crc: Option<u32>,
    /// The checksum of the entry before a damaged entry that ends at `scan`. The damaged bytes may
    /// be no real entry, but leftovers of one that recovery has truncated. In that case the entry
    /// at `scan` names this checksum as its predecessor's.
    pub(super) crc_before_damage: Option<u32>,
    /// The first position since the partition's last records at which the reader found no valid
    /// entry and skipped ahead. That may just be the end of a segment. Whether records of this
    /// partition are missing there is only known when its next records are found.
    pub(super) passed: Option<DiskCursor>,
    /// Whether the reader has used any bytes that were read from the disk or the bucket.
    pub(super) used_chunks: bool,
    /// How many of `bytes` came from the disk or the bucket.
    pub disk_bytes: usize,
    bytes_max: usize,
    /// Whether the first batch may be larger than the limit.
    first_at_any_size: bool,
    pub pieces: Vec<Piece>,
    /// The size of all batches that the reader has taken, including aborted ones that are left out
    /// of the response.
    pub bytes: usize,
    /// Filters out aborted batches. Once the reader has met an aborted transaction, this filter
    /// holds all the batches that the reader has taken.
    pub sieve: Option<Box<Sieve>>,
}

/// Where on disk a reader continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskCursor {
    pub position: Position,
    /// The checksum of the entry before `position`. Without it, entries that recovery has truncated
    /// could be taken for valid ones. They may still lie after the last entry of a segment,
    /// complete and at the right position. Only the checksum chain shows that they don't belong
    /// there.
    pub previous_crc: Option<u32>,
}

/// A slice of a buffer, which holds one or more complete batches.
#[derive(Clone, Debug)]
pub struct Piece {
    pub buffer: Buffer,
    pub start: usize,
    pub end: usize,
}

impl Piece {
    /// The batches.
    pub fn bytes(&self) -> &[u8] {
        &self.buffer.bytes()[self.start..self.end]
    }
}

/// The outcome of one step of a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    Done,
    /// The reader needs the chunk of the journal at this position. That chunk isn't in memory, or
    /// isn't the one that the reader has just used. The readers of a request go through the journal
    /// chunk by chunk, and the one that is furthest behind goes first. So each chunk is needed only
    /// once.
    Chunk {
        position: Position,
    },
    /// The entry on disk with the next records is damaged or missing. The reader can continue when
    /// it is repaired.
    Damaged(DiskCursor),
}

impl PartitionReader {
    /// A reader from `offset` on. The offset must lie between the log start and the high watermark.
    pub fn new(
        key: PartitionKey,
        goal: ReadGoal,
        offset: Offset,
        cursor: Option<DiskCursor>,
    ) -> Self {
        PartitionReader {
            key,
            goal,
            next: offset,
            end: offset,
            latest: i64::MAX,
            young: None,
            scan: cursor.map(|cursor| cursor.position),
            previous_crc: cursor.and_then(|cursor| cursor.previous_crc),
            crc_before_damage: None,
            passed: None,
            used_chunks: false,
            disk_bytes: 0,
            bytes_max: usize::MAX,
            first_at_any_size: true,
            pieces: Vec::new(),
            bytes: 0,
            sieve: None,
        }
    }

    /// Drops everything that was read, and begins again at `offset`.
    pub(crate) fn begin_again(&mut self, offset: Offset) {
        *self = PartitionReader::new(self.key, self.goal, offset, None);
    }

    /// Hands over the batches that a search by timestamp has found.
    pub(crate) fn take_pieces(&mut self) -> Vec<Piece> {
        self.bytes = 0;
        std::mem::take(&mut self.pieces)
    }

    /// Lets a search go on at `offset`, for records with this timestamp or a later one.
    pub(crate) fn search_on(&mut self, offset: Offset, timestamp: i64) {
        self.goal = ReadGoal::Timestamp(timestamp);
        if offset != self.next {
            self.next = offset;
            self.forget_place();
        }
    }

    /// Sets the size limit, and whether the first batch may be larger.
    pub fn bound(&mut self, bytes_max: usize, first_at_any_size: bool) {
        self.bytes_max = bytes_max;
        self.first_at_any_size = first_at_any_size;
    }

    /// Whether the reader searches for a timestamp, rather than reading the batches from an offset
    /// on.
    pub(crate) fn is_search(&self) -> bool {
        self.goal != ReadGoal::Batches
    }

    /// The offset of the next record to read.
    pub(crate) fn next_offset(&self) -> Offset {
        self.next
    }

    /// Leaves out the aborted batches among those that the reader has just taken, from offset
    /// `from` on. This can't wait until the response is built, because the partition may forget
    /// their transactions by then.
    pub(crate) fn sift(&mut self, from: Offset, partition: &Partition) {
        let meets_aborted = || {
            partition.aborted_count() > 0
                && partition.aborted_by_marker(from, self.next).next().is_some()
        };
        if !self.pieces.is_empty() && (self.sieve.is_some() || meets_aborted()) {
            self.sieve.get_or_insert_default().add(&self.pieces, from..self.next, partition);
            self.pieces.clear();
        }
    }

    /// The size of the records in the answer.
    pub(crate) fn answer_bytes(&self) -> usize {
        self.sieve.as_ref().map_or(self.bytes, |sieve| sieve.bytes())
    }

    /// Whether some of the records weren't in the journal cache.
    pub(crate) fn needed_disk(&self) -> bool {
        self.scan.is_some() || self.used_chunks
    }

    /// Whether the reader has stopped because of the size limit.
    pub fn is_full(&self) -> bool {
        self.bytes > 0 && self.next < self.end
    }

    /// How many more bytes the reader may take.
    pub fn room(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    /// Lets a search by timestamp skip older records. `from` maps an offset and the timestamp to
    /// the first offset that may be late enough. Returns whether the reader has moved.
    pub(crate) fn skips_older(&mut self, from: impl FnOnce(Offset, i64) -> Offset) -> bool {
        let ReadGoal::Timestamp(wanted) = self.goal else { return false };
        let before = self.next;
        let end = self.end;
        self.begin_again(from(before, wanted));
        self.end = end;
        self.next > before
    }

    /// Whether the reader has reached its size limit, or has found the timestamp that it searches
    /// for.
    pub(crate) fn is_satisfied(&self) -> bool {
        match self.goal {
            ReadGoal::Batches if self.bytes == 0 && self.first_at_any_size => false,
            ReadGoal::Batches => self.bytes >= self.bytes_max,
            ReadGoal::Timestamp(_) => self.bytes > 0,
        }
    }

    /// Forgets the reader's position in the journal. It looks that up again in the partition's
    /// index when it needs the journal's files.
    pub(crate) fn forget_place(&mut self) {
        self.scan = None;
        self.previous_crc = None;
        self.crc_before_damage = None;
        self.passed = None;
    }

    /// Like `take_run`, for a run that was read from the disk or the bucket.
    pub(super) fn take_from_disk(
        &mut self,
        buffer: &Buffer,
        place: std::ops::Range<usize>,
        last_offset: Offset,
        max_timestamp: i64,
    ) -> bool {
        let before = self.bytes;
        let is_whole = self.take_run(buffer, place, last_offset, max_timestamp);
        self.disk_bytes += self.bytes - before;
        is_whole
    }

    /// Takes the wanted batches of a run. Returns false if they didn't all fit.
    pub(super) fn take_run(
        &mut self,
        buffer: &Buffer,
        place: std::ops::Range<usize>,
        last_offset: Offset,
        max_timestamp: i64,
    ) -> bool {
        if let ReadGoal::Timestamp(wanted) = self.goal
            && max_timestamp < wanted
        {
            self.next = Offset(last_offset.0 + 1);
            return true;
        }
        let records = &buffer.bytes()[place.clone()];
        let start = self.first_wanted(records);
        let room = self.room();
        let mut end = records.len();
        let mut next = Offset(last_offset.0 + 1);
        // The stable offset may lie inside a run.
        if end - start > room || next > self.end || max_timestamp > self.latest {
            let (bytes, reached) = self.whole_batches(&records[start..], room);
            if start + bytes < end {
                end = start + bytes;
                next = reached;
            }
        }
        if end > start {
            self.bytes += end - start;
            self.pieces.push(Piece {
                buffer: buffer.clone(),
                start: place.start + start,
                end: place.start + end,
            });
        }
        self.next = next;
        end == records.len()
    }

    /// Where in a run the batch with the next offset begins.
    fn first_wanted(&self, records: &[u8]) -> usize {
        // Usually all batches of a run are wanted, so this stops at the first header.
        record_batch::batches(records)
            .find(|(_, batch)| batch.last_offset() >= self.next.0)
            .map_or(records.len(), |(range, _)| range.start)
    }

    /// How many bytes of whole batches before the end fit into `room`, and the offset after them.
    fn whole_batches(&mut self, records: &[u8], room: usize) -> (usize, Offset) {
        let mut end = 0;
        let mut next = self.next;
        for (range, batch) in record_batch::batches(records) {
            let first = self.bytes == 0 && end == 0 && self.first_at_any_size;
            if batch.base_offset >= self.end.0 {
                // Compaction may have removed the batches just before `end`, so move the offset up
                // to `end` anyway.
                return (end, next.max(self.end));
            }
            self.young = (batch.max_timestamp > self.latest).then_some(batch.max_timestamp);
            if (range.end > room && !first) || self.young.is_some() {
                break;
            }
            end = range.end;
            next = Offset(batch.last_offset() + 1);
        }
        (end, next)
    }
}
