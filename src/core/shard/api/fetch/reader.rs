//! Collects the batches of one partition, from the journal cache, or from chunks and blocks that
//! were read from disk.
//!
//! The result is a list of slices of shared buffers, so no bytes are copied. The slices hold
//! complete batches, from the one with the requested offset up to the size limit or the readable
//! end. That end is the high watermark, or the stable offset for a reader of committed records.

use crate::dense::Block;
use crate::journal::buffer::Buffer;
use crate::journal::cache::CacheCursor;
use crate::journal::format::{Entry, EntryHead};
use crate::partition::Partition;
use crate::partition::index::ReadStart;
use crate::partition::older_runs::CachedRun;
use crate::shard::api::fetch::chunks::{AfterChunk, Chunks};
use crate::shard::api::fetch::sieve::Sieve;
use crate::shard::log::Log;
use crate::shard::replication::RaftGroup;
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
    goal: ReadGoal,
    /// The offset of the next record to read.
    next: Offset,
    /// The offset before which the reader stops. It is set each time that the reader goes on.
    pub end: Offset,
    /// The reader stops at the first batch whose timestamp is later than this, because the topic
    /// has a delay.
    pub latest: i64,
    /// The timestamp of the batch at which the topic's delay has stopped the reader, if it has.
    pub young: Option<i64>,
    /// Where in the journal to continue, if the next record isn't in the cache.
    scan: Option<Position>,
    /// The checksum of the entry before `scan`, if that entry was read.
    previous_crc: Option<u32>,
    /// The checksum of the entry before a damaged entry that ends at `scan`. The damaged bytes may
    /// be no real entry, but leftovers of one that recovery has truncated. In that case the entry
    /// at `scan` names this checksum as its predecessor's.
    crc_before_damage: Option<u32>,
    /// The first position since the partition's last records at which the reader found no valid
    /// entry and skipped ahead. That may just be the end of a segment. Whether records of this
    /// partition are missing there is only known when its next records are found.
    passed: Option<DiskCursor>,
    /// Whether the reader has used any bytes that were read from the disk or the bucket.
    used_chunks: bool,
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
    pub(super) fn take_pieces(&mut self) -> Vec<Piece> {
        self.bytes = 0;
        std::mem::take(&mut self.pieces)
    }

    /// Lets a search go on at `offset`, for records with this timestamp or a later one.
    pub(super) fn search_on(&mut self, offset: Offset, timestamp: i64) {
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

    /// The offset and the journal position at which the next fetch of this partition can continue.
    pub fn cursor(&self) -> Option<(Offset, DiskCursor)> {
        // After a damaged entry, the next reader must search again, so that it finds out where the
        // damage is.
        let scan = self.scan.filter(|_| self.passed.is_none());
        let previous_crc = self.previous_crc;
        scan.map(|position| (self.next, DiskCursor { position, previous_crc }))
    }

    /// Whether an entry that names `previous_crc` as its predecessor's checksum follows the entry
    /// that the reader has read last.
    fn continues(&self, previous_crc: u32) -> bool {
        self.previous_crc.is_none_or(|crc| crc == previous_crc)
            || self.crc_before_damage == Some(previous_crc)
    }

    /// Handles a journal entry that breaks the checksum chain: it doesn't name the checksum of the
    /// entry before it. Returns whether the reader takes it anyway, because it is verified and the
    /// earlier entry must be the stale one. A gap in the offsets will show if records are missing.
    #[cold]
    fn crosses_break(&mut self, group: &RaftGroup, entry: &Entry<'_>) -> bool {
        if self.passed.is_some() {
            return false;
        }
        let header = entry.header;
        let previous_crc = self.previous_crc;
        self.passed = Some(DiskCursor { position: header.position, previous_crc });
        let head = EntryHead { header, crc: entry.crc };
        group.judge().proven(&[head], entry.data(0..entry.used_bytes())) == 1
    }

    /// Skips the position `scan`, where no entry can be read. If the partition's index says that
    /// its next records come later, the reader continues there. Otherwise it continues after the
    /// damaged entry, or in the next segment.
    fn pass(&mut self, group: &RaftGroup, partition: &Partition, scan: Position, then: AfterChunk) {
        let mut next = group.log.journal.next_segment_start(scan);
        self.passed.get_or_insert(DiskCursor { position: scan, previous_crc: self.previous_crc });
        if let AfterChunk::Damaged(entry) = then
            && self.continues(entry.previous_crc)
        {
            self.crc_before_damage.get_or_insert(entry.previous_crc);
            self.previous_crc = Some(entry.crc);
            next = group.log.journal.entry_start(entry.end);
        }
        let cached = group.log.journal.recent_start();
        if let Some(ReadStart::Journal(position)) = partition.index.locate(self.next, cached)
            && position > scan
        {
            next = position;
            self.previous_crc = None;
        }
        self.scan = Some(next);
    }

    /// Goes back to the damaged position in the journal that the reader has skipped, if any,
    /// because it may be repaired now.
    pub(super) fn retry_skipped(&mut self) {
        if let Some(passed) = self.passed.take() {
            self.scan = Some(passed.position);
            self.previous_crc = passed.previous_crc;
            self.crc_before_damage = None;
        }
    }

    /// Handles the case that the partition's next records aren't found in the journal. If the
    /// reader has earlier records, it ends with those, and the next fetch meets the gap again.
    /// Otherwise it reports the damage.
    fn missing(&mut self, scan: Position) -> ReadOutcome {
        let here = DiskCursor { position: scan, previous_crc: self.previous_crc };
        self.scan = None;
        self.previous_crc = None;
        if self.bytes > 0 {
            return ReadOutcome::Done;
        }
        self.crc_before_damage = None;
        ReadOutcome::Damaged(self.passed.take().unwrap_or(here))
    }

    /// Whether the reader has stopped because of the size limit.
    pub fn is_full(&self) -> bool {
        self.bytes > 0 && self.next < self.end
    }

    /// Reads records from the recent entries. If they aren't there and `chunks` are given, reads
    /// them from one chunk.
    pub fn step(
        &mut self,
        group: &RaftGroup,
        partition: &Partition,
        mut chunks: Option<&mut Chunks>,
    ) -> ReadOutcome {
        let mut within = None;
        loop {
            if self.is_satisfied() || self.next >= self.end {
                return ReadOutcome::Done;
            }
            // Committed entries may not be on this node's disk yet. All such entries are among the
            // recent entries of the cache, so they are read from there.
            let recent_start = group.log.journal.recent_start();
            let cached = recent_start.min(group.log.journal.flush_position());
            if self.scan.is_none_or(|scan| scan >= cached) {
                match partition.index.locate(self.next, recent_start) {
                    Some(ReadStart::Recent(at)) => return self.take_recent(group, partition, at),
                    Some(ReadStart::Journal(position)) if self.scan.is_none() => {
                        self.scan = Some(position);
                    }
                    _ => return self.missing(self.scan.unwrap_or_default()),
                }
            }
            let scan = self.scan.expect("it was just set");
            if self.leave_what_is_gone(group, scan) {
                continue;
            }
            let chunk = chunks.as_mut().and_then(|chunks| chunks.find(group.log.id, scan));
            let Some(chunk) =
                chunk.filter(|chunk| *within.get_or_insert(chunk.start) == chunk.start)
            else {
                return ReadOutcome::Chunk { position: scan };
            };
            self.used_chunks = true;
            if scan == chunk.end {
                let then = chunk.then;
                self.pass(group, partition, scan, then);
                continue;
            }
            let Some((entry, buffer_at)) = chunk.entry(scan, self.crc_before_damage.is_none())
            else {
                self.pass(group, partition, scan, AfterChunk::NextSegment);
                continue;
            };
            if !self.continues(entry.header.previous_crc) && !self.crosses_break(group, &entry) {
                self.scan = Some(group.log.journal.next_segment_start(scan));
                continue;
            }
            let end = entry.end();
            let crc = entry.crc;
            let previous_crc = entry.header.previous_crc;
            let buffer = chunk.buffer.clone();
            let mine = entry.runs().find(|(run, _)| {
                run.partition == self.key && run.batches > 0 && run.last_offset >= self.next
            });
            if let Some((run, data)) = mine {
                if run.base_offset > self.next {
                    return self.missing(scan);
                }
                self.passed = None;
                let place = buffer_at + data.start..buffer_at + data.end;
                if !self.take_from_disk(&buffer, place, run.last_offset, run.max_timestamp) {
                    return ReadOutcome::Done;
                }
            }
            self.go_behind(previous_crc, crc, group.log.journal.entry_start(end));
        }
    }

    /// Continues after an entry that was read. `previous_crc` is the checksum of the entry before
    /// it, and `crc` its own.
    fn go_behind(&mut self, previous_crc: u32, crc: u32, next: Position) {
        // If this entry directly follows the last one before the skipped position, nothing is
        // missing there. Otherwise the skipped position stays in `passed`.
        self.passed.take_if(|passed| passed.previous_crc == Some(previous_crc));
        self.scan = Some(next);
        self.previous_crc = Some(crc);
        self.crc_before_damage = None;
    }

    /// Moves the reader to the journal's start if the position `scan` has been deleted. That
    /// happens when an index entry or a cursor is from before the log start. The wanted records all
    /// come later. Returns whether the position had been deleted.
    fn leave_what_is_gone(&mut self, group: &RaftGroup, scan: Position) -> bool {
        let start = group.log.journal.start();
        if scan < start {
            self.scan = Some(start);
            self.previous_crc = None;
        }
        scan < start
    }

    /// How many more bytes the reader may take.
    pub fn room(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    /// Lets a search by timestamp skip older records. `from` maps an offset and the timestamp to
    /// the first offset that may be late enough. Returns whether the reader has moved.
    pub(super) fn skips_older(&mut self, from: impl FnOnce(Offset, i64) -> Offset) -> bool {
        let ReadGoal::Timestamp(wanted) = self.goal else { return false };
        let before = self.next;
        let end = self.end;
        self.begin_again(from(before, wanted));
        self.end = end;
        self.next > before
    }

    /// Skips a block that is empty, or older than the timestamp that is searched for. Returns
    /// whether the reader is now past the block.
    pub fn skips(&mut self, block: &Block) -> bool {
        let is_older =
            matches!(self.goal, ReadGoal::Timestamp(wanted) if block.max_timestamp < wanted);
        self.forget_place();
        if is_older || block.bytes == 0 {
            self.next = block.next;
        }
        self.next == block.next
    }

    /// Takes the wanted batches from a block that was read. Returns whether the reader goes on with
    /// the next block.
    pub(crate) fn take_block(&mut self, buffer: &Buffer, block: &Block) -> bool {
        self.used_chunks = true;
        // A search only takes the batches up to its end offset. Other readers look at the rest of
        // the block, so that they get the whole batch in which their end offset lies.
        let end = if self.is_search() { self.end } else { block.next };
        let block = block.within(self.next..end);
        let place = block.batches(buffer.bytes());
        let ReadGoal::Timestamp(wanted) = self.goal else {
            let last_offset = Offset(block.next.0 - 1);
            return self.take_from_disk(buffer, place, last_offset, block.max_timestamp);
        };
        let late = record_batch::batches(&buffer.bytes()[place.clone()])
            .filter(|(_, batch)| batch.max_timestamp >= wanted || batch.max_timestamp < 0);
        for (range, _) in late {
            let start = place.start + range.start;
            let end = place.start + range.end;
            self.bytes += range.len();
            self.disk_bytes += range.len();
            self.pieces.push(Piece { buffer: buffer.clone(), start, end });
        }
        self.next = block.next;
        self.bytes == 0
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

    /// Takes the next records from the older entries of the journal cache, and then from the recent
    /// ones. Returns false if the cache doesn't reach back to them, or if they are recent anyway.
    #[inline]
    pub(super) fn take_older(&mut self, log: &Log, partition: &Partition) -> bool {
        log.journal.older_start().is_some()
            && !self.is_search()
            && !partition.index.is_recent(self.next, log.journal.recent_start())
            && log.cached_runs(partition, self.next).is_some_and(|runs| {
                self.take_cached(log.journal.cache_cursor(), runs);
                true
            })
    }

    fn take_cached(&mut self, mut cache: CacheCursor<'_>, runs: impl Iterator<Item = CachedRun>) {
        self.forget_place();
        for CachedRun { last_offset, position, bytes } in runs {
            if self.next >= self.end || self.is_satisfied() {
                break;
            }
            let (buffer, at) = cache.find(position).expect("the cache has no gap");
            // The run's timestamp isn't known, so a topic's delay is checked batch by batch.
            if !self.take_run(buffer, at..at + bytes as usize, last_offset, i64::MAX) {
                break;
            }
        }
    }

    /// Forgets the reader's position in the journal. It looks that up again in the partition's
    /// index when it needs the journal's files.
    pub(super) fn forget_place(&mut self) {
        self.scan = None;
        self.previous_crc = None;
        self.crc_before_damage = None;
        self.passed = None;
    }

    fn take_recent(&mut self, group: &RaftGroup, partition: &Partition, at: usize) -> ReadOutcome {
        self.scan = None;
        self.previous_crc = None;
        for run in partition.index.recent_from(at) {
            if run.base_offset >= self.end || self.is_satisfied() {
                break;
            }
            let entry = group.log.journal.recent(run.entry).expect("recent runs are in the cache");
            let place = run.at as usize..run.at as usize + run.bytes as usize;
            if !self.take_run(&entry.buffer, place, run.last_offset, run.max_timestamp) {
                break;
            }
        }
        ReadOutcome::Done
    }

    /// Like `take_run`, for a run that was read from the disk or the bucket.
    fn take_from_disk(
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
    fn take_run(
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
