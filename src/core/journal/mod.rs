//! The journal of one group, as data structures without I/O. It is a write-ahead log with group
//! commit, stored in segment files, and it is also the group's Raft log.
//!
//! Everything written to a journal is an *entry*. An entry holds the requests that waited when it
//! was made, and is one Raft entry. Entries that wait for the disk share a write.
//! `docs/dev/formats.md` draws the bytes.
//!
//! Read the files in this order:
//!
//! - `format`, `cluster_tag`, `legacy`: the bytes on disk
//! - `buffer`, `recent`, `older`: entries in memory
//! - `segments`: which segment files exist, and where the next entry goes
//! - `sizes`, `demand`: how much disk space a journal may take, and how much it preallocates now
//! - `flush`: up to where everything is certainly on disk
//! - `entry_starts`: a sparse index of entry positions, so that a reader can request several chunks
//!   at once
//! - `mod`: the writer, which combines all of these
//! - `space`: requests disk space, gives it back, and closes segments early
//! - `writes`: which entries go to disk in one write, and when
//! - `cache`, `lent`: how consumers, followers and jobs read the entries in memory
//! - `reader`: finds the entries in a buffer or in the files, for all code that reads from disk
//! - `recovery`: finds the valid end of a journal after a crash
//! - `tail`: tells damage in the last entries from an unfinished write
//! - `salvage`: reads around the blocks that a disk can't read
//! - `source`: how recovery and the offline tools read journal files

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use crate::journal::buffer::Buffer;
use crate::journal::cache::Lending;
use crate::journal::cluster_tag::ClusterTag;
use crate::journal::demand::SpaceDemand;
use crate::journal::entry_starts::EntryStarts;
use crate::journal::flush::Flush;
use crate::journal::format::{EntryHead, EntryHeader, Run, SegmentHeader, entry_bytes};
use crate::journal::older::OlderEntries;
use crate::journal::recent::{RecentEntries, RecentEntry};
use crate::journal::segments::Segments;
use hutong_protocol::limits::{JOURNAL_UNWRITTEN_BYTES_MAX, JOURNAL_WRITES_IN_FLIGHT_MAX};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId, WriteFor, WriteId};
use hutong_protocol::model::position::{LogIndex, Position, Term};
use hutong_protocol::model::time::{Time, Wallclock};

pub mod buffer;
pub mod cache;
pub mod cluster_tag;
mod demand;
pub mod entry_starts;
pub mod flush;
pub mod format;
pub(crate) mod legacy;
pub(crate) mod lent;
mod older;
pub mod reader;
pub mod recent;
pub mod recovery;
pub mod salvage;
pub mod segments;
pub mod sizes;
pub mod source;
mod space;
pub mod tail;
mod writes;

/// The journal of one group: its only writer, its cache, and the state of its files.
pub struct Journal {
    group: RaftGroupId,
    node: NodeId,
    /// The tag that the group's new files get.
    pub cluster_tag: ClusterTag,
    segments: Segments,
    demand: SpaceDemand,
    recent: RecentEntries,
    older: OlderEntries,
    /// The time at which the most recently evicted entry had entered the cache.
    cached_since: Option<Time>,
    lendings: Vec<Lending>,
    entry_starts: EntryStarts,
    flush: Flush,
    /// The position at which the next entry begins, if it fits into the current segment.
    append: Position,
    /// The end of the last segment that was closed before it was full.
    closed: Position,
    /// The end of the last requested write. Entries after it are only in the cache.
    written: Position,
    /// The limit for the bytes after `written`, which wait in memory for their write.
    unwritten_bytes_max: u64,
    last_crc: u32,
    outputs: VecDeque<JournalOutput>,
    /// Set after a truncation. Writes from this one on wait until all earlier ones are done. Two
    /// writes to the same place must never be under way together, since either could come last.
    after_cut: Option<WriteId>,
    /// Set after a truncation. Writes also wait until the vote file, which holds the group's Raft
    /// term and vote, has recorded the truncation on disk.
    writes_held: bool,
    /// Damaged entries that are being rewritten. Their segments stay until that is done, since the
    /// file of a removed segment may be used for another one.
    repairs: Vec<RepairWrite>,
    next_repair: u64,
}

/// A write under way that replaces a damaged entry.
#[derive(Debug)]
struct RepairWrite {
    write: WriteId,
    position: Position,
}

/// The end of an existing journal, as recovery found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalTail {
    /// Where the next entry begins.
    pub append: Position,
    /// The checksum of the last entry, 0 for a new journal.
    pub last_crc: u32,
}

/// An action that a journal asks of its shard.
#[derive(Debug)]
pub enum JournalOutput {
    Write {
        write: WriteId,
        segment: SegmentId,
        at: u64,
        buffer: Buffer,
    },
    CreateSegment {
        segment: SegmentId,
        header: Bytes,
    },
    /// Give these bytes of a segment space on disk. If they begin at 0, the file is new.
    GrowSegment {
        segment: SegmentId,
        bytes: Range<u64>,
        header: Bytes,
    },
    /// Free the segment's disk space after this many bytes. With 0 bytes, the file is removed.
    ShrinkSegment {
        segment: SegmentId,
        bytes: u64,
    },
    RemoveSegment {
        segment: SegmentId,
    },
}

/// Why an entry can't be appended now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// As many writes as allowed are under way. Requests that arrive meanwhile go into the next
    /// entry.
    Disk,
    /// The next segment doesn't exist yet, or the entry's place has no disk space allocated yet.
    NoSegment,
}

/// The term, index and leader of a new entry, and when it was made.
#[derive(Clone, Copy, Debug)]
pub struct EntryStamp {
    pub term: Term,
    pub index: LogIndex,
    pub leader: NodeId,
    pub appended_at: Wallclock,
}

/// The position and checksum of an appended entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub position: Position,
    /// The journal position right after the entry's last byte.
    pub end: Position,
    pub crc: u32,
}

impl Journal {
    /// A journal that continues at `tail`, in the given segments.
    pub fn new(
        group: RaftGroupId,
        node: NodeId,
        segments: Segments,
        tail: JournalTail,
        recent_bytes_max: usize,
    ) -> Journal {
        Journal {
            group,
            node,
            cluster_tag: ClusterTag::NONE,
            demand: space::first_demand(&segments, tail.append),
            segments,
            recent: RecentEntries::new(recent_bytes_max),
            older: OlderEntries::default(),
            cached_since: None,
            lendings: Vec::new(),
            entry_starts: EntryStarts::default(),
            flush: Flush::new(tail.append),
            append: tail.append,
            closed: Position(0),
            written: tail.append,
            unwritten_bytes_max: JOURNAL_UNWRITTEN_BYTES_MAX,
            last_crc: tail.last_crc,
            outputs: VecDeque::new(),
            after_cut: None,
            writes_held: false,
            repairs: Vec::new(),
            next_repair: 1,
        }
    }

    /// Sets the limit in bytes for the entries that wait in memory for their writes.
    pub(crate) fn with_unwritten_max(self, bytes: usize) -> Journal {
        Journal { unwritten_bytes_max: bytes as u64, ..self }
    }

    /// Whether an entry of `bytes` bytes (aligned) can be appended now.
    ///
    /// # Errors
    /// The reason why the entry has to wait.
    pub fn room(&self, bytes: usize) -> Result<(), Blocked> {
        if self.append.0 - self.written.0 >= self.unwritten_bytes_max {
            return Err(Blocked::Disk);
        }
        self.due(bytes).map(|_| ()).ok_or(Blocked::NoSegment)
    }

    /// Undoes `close_segment`, so that the next entry may go into the current segment again.
    pub(crate) fn reopen_segment(&mut self) {
        self.closed = Position(0);
    }

    /// Prepares for an entry that another node has made. If it lies in the next segment although it
    /// would fit into the current one, that node has closed the segment early, and this journal
    /// does the same.
    pub fn expect(&mut self, position: Position, bytes: usize) {
        self.reopen_segment();
        if position != self.append
            && position == self.next_segment_start(self.append)
            && self.segments.locate(self.append).1 + bytes as u64 <= self.segment_bytes()
        {
            self.close_segment();
        }
    }

    /// Whether `copy` may be called for entries that have `bytes` bytes together.
    ///
    /// # Errors
    /// The reason why the entries have to wait.
    pub(crate) fn room_for_copy(&mut self, bytes: usize) -> Result<(), Blocked> {
        if self.flush.in_flight() >= JOURNAL_WRITES_IN_FLIGHT_MAX {
            return Err(Blocked::Disk);
        }
        self.make_room(bytes)
    }

    /// Appends one entry to the cache and requests its write. `fill` writes the data of all `runs`,
    /// one after the other, into a slice of exactly their size.
    ///
    /// The caller must have called `room` in the same turn.
    pub fn append(
        &mut self,
        stamp: EntryStamp,
        runs: &[Run],
        fill: impl FnOnce(&mut [u8]),
    ) -> Appended {
        let bytes = entry_bytes(runs);
        let position = self.due(bytes).expect("room was asked in this turn");
        let header = EntryHeader {
            position,
            index: stamp.index,
            term: stamp.term,
            leader: stamp.leader,
            previous_crc: self.last_crc,
            flushed: self.flush.flushed(),
            appended_at: stamp.appended_at,
            run_count: runs.len() as u32,
            body_bytes: 0,
        };
        let mut crc = 0;
        let buffer =
            Buffer::build(bytes, |into| crc = format::write_entry(into, &header, runs, fill));
        self.push(position, stamp.index, crc, buffer)
    }

    /// Appends an entry that another node made, byte for byte, and requests its write. The caller
    /// has checked that the entry is intact, and has called `expect` and `room` in the same turn.
    ///
    /// # Errors
    /// A message, if this entry doesn't follow the last one here. Then the journals of the two
    /// nodes differ, and this node must not continue.
    pub(crate) fn adopt(&mut self, head: &EntryHead, buffer: Buffer) -> Result<Appended, String> {
        let position = head.header.position;
        let due = self.due(buffer.bytes().len());
        if due != Some(position) {
            return Err(format!(
                "entry {} of node {} lies at position {position}, and here it is due at {}",
                head.header.index,
                head.header.leader,
                due.map_or("none".to_string(), |due| due.to_string())
            ));
        }
        if head.header.previous_crc != self.last_crc {
            return Err(format!(
                "entry {} of node {} at position {position} follows an entry with checksum \
                 {:08x}, and here the one before it has {:08x}",
                head.header.index, head.header.leader, head.header.previous_crc, self.last_crc
            ));
        }
        Ok(self.push(position, head.header.index, head.crc, buffer))
    }

    /// Appends entries of another node's journal unchanged, in one write. `buffer` holds them all,
    /// and `last_crc` is the checksum of the last one. They don't enter the cache, since nobody
    /// waits for such old entries. The caller must have called `room_for_copy` in the same turn,
    /// and `due` must have returned `position` for the first entry.
    pub fn copy(&mut self, position: Position, buffer: Buffer, last_crc: u32) {
        let end = Position(position.0 + buffer.bytes().len() as u64);
        self.demand.written += end.0 - position.0;
        self.write(position, buffer, 1);
        self.entry_starts.note(position);
        self.append = end;
        self.last_crc = last_crc;
        self.prepare_segments();
    }

    /// Whether no write is under way and no segment is being made.
    pub fn is_at_rest(&self) -> bool {
        self.flush.in_flight() == 0
            && self.repairs.is_empty()
            && self.outputs.is_empty()
            && !self.is_making_segment()
    }

    /// Discards the whole journal, and begins anew with segment `first`. The caller adds the new
    /// entries with `copy`. If there are none, `last_crc` is the checksum of the entry before that
    /// segment. `others` are segment files that this journal doesn't know, which are removed, too.
    ///
    /// # Panics
    /// If a write or a change of a segment is under way.
    pub fn restart(&mut self, first: SegmentId, last_crc: u32, others: &[SegmentId]) {
        assert!(self.is_at_rest(), "a write under way would end up in another segment");
        let removed = self.segments.restart(first);
        let removed = others.iter().copied().chain(removed);
        self.outputs.extend(removed.map(|segment| JournalOutput::RemoveSegment { segment }));
        self.append = Position(first.0 * self.segments.segment_bytes());
        let sizes = self.sizes();
        self.demand = space::first_demand(&self.segments, self.append);
        self.set_sizes(sizes);
        self.reopen_segment();
        self.written = self.append;
        self.last_crc = last_crc;
        self.clear_cache();
        self.entry_starts = EntryStarts::default();
        self.flush = Flush::new(self.append);
        self.after_cut = None;
        self.writes_held = false;
        self.prepare_segments();
    }

    /// Removes everything from position `cut` on. `last_crc` is the checksum of the entry that ends
    /// there. The next entries are written only after all current writes are done and
    /// `release_writes` was called.
    pub fn truncate(&mut self, cut: Position, last_crc: u32) {
        assert!(cut <= self.append, "a cut shortens the journal");
        self.recent.truncate(cut);
        self.entry_starts.truncate(cut);
        self.after_cut = Some(self.flush.truncate(cut));
        self.writes_held = true;
        self.append = cut;
        self.reopen_segment();
        self.written = self.written.min(cut);
        self.last_crc = last_crc;
    }

    /// Lets writes continue after a truncation. Call it once the vote file on disk records that
    /// truncation.
    pub fn release_writes(&mut self) {
        self.writes_held = false;
    }

    fn push(&mut self, position: Position, index: LogIndex, crc: u32, buffer: Buffer) -> Appended {
        let end = Position(position.0 + buffer.bytes().len() as u64);
        self.demand.written += end.0 - position.0;
        self.recent.push(RecentEntry { position, end, index, buffer, time: Time(0) });
        self.entry_starts.note(position);
        self.append = end;
        self.last_crc = crc;
        self.write_waiting();
        self.prepare_segments();
        Appended { position, end, crc }
    }

    /// Rewrites an entry whose bytes on disk are damaged.
    ///
    /// # Panics
    /// If the entry doesn't lie before the flush position. Entries that are being written must be
    /// left alone.
    pub fn repair(&mut self, position: Position, buffer: Buffer) -> WriteId {
        let end = position.0 + buffer.bytes().len() as u64;
        assert!(self.start() <= position && end <= self.flush.flushed().0, "it was on disk");
        let write = WriteId { purpose: WriteFor::Repair, number: self.next_repair };
        self.next_repair += 1;
        self.repairs.push(RepairWrite { write, position });
        let (segment, at) = self.segments.locate(position);
        self.outputs.push_back(JournalOutput::Write { write, segment, at, buffer });
        write
    }

    /// Notes that the write which replaces a damaged entry is done.
    pub(crate) fn on_repaired(&mut self, write: WriteId) {
        self.repairs.retain(|repair| repair.write != write);
    }

    /// A write is on disk. Returns the new flush position if it has moved.
    pub fn on_written(&mut self, write: WriteId) -> Option<Position> {
        let flushed = self.flush.complete(write);
        self.write_waiting();
        flushed
    }

    fn segment_header(&self, segment: SegmentId) -> Bytes {
        let segment_bytes = self.segments.segment_bytes();
        SegmentHeader { group: self.group, segment, segment_bytes, node: self.node }
            .encode_tagged(self.cluster_tag)
    }

    /// Removes the segments that end before `position`. Returns how many.
    pub fn trim(&mut self, position: Position) -> usize {
        let repairs = self.repairs.iter().map(|repair| repair.position);
        let kept = repairs.min().unwrap_or(Position(u64::MAX)).min(self.flush.flushed());
        let removed = self.segments.trim(position.min(kept));
        let count = removed.len();
        self.entry_starts.trim(self.segments.start());
        self.outputs
            .extend(removed.into_iter().map(|segment| JournalOutput::RemoveSegment { segment }));
        count
    }

    /// The next thing that the shard must do for this journal.
    pub fn poll_output(&mut self) -> Option<JournalOutput> {
        if let Some(first) = self.after_cut
            && let Some(JournalOutput::Write { write, .. }) = self.outputs.front()
            && write.purpose == WriteFor::Append
            && *write >= first
        {
            if self.writes_held || !self.flush.all_done_before(first) {
                return None;
            }
            self.after_cut = None;
        }
        self.outputs.pop_front()
    }

    /// The recent entry that begins exactly at this position.
    pub(crate) fn recent(&self, position: Position) -> Option<&RecentEntry> {
        self.recent.get(position)
    }

    /// The first recent entry from this position on.
    pub(crate) fn recent_from(&self, position: Position) -> Option<&RecentEntry> {
        self.recent.from(position).next()
    }

    /// The oldest of the recent entries.
    pub(crate) fn first_recent(&self) -> Option<&RecentEntry> {
        self.recent.first()
    }

    /// The limit in bytes for the recent entries, which are the newest part of the cache.
    pub(crate) fn recent_bytes_max(&self) -> usize {
        self.recent.bytes_max()
    }

    /// Changes the limit for the recent entries. It holds from the next eviction on.
    pub(crate) fn limit_recent(&mut self, bytes_max: usize) {
        self.recent.limit(bytes_max);
    }

    /// Where the recent entries begin.
    pub fn recent_start(&self) -> Position {
        self.recent.start().unwrap_or(self.append)
    }

    /// The first position of the oldest segment.
    pub fn start(&self) -> Position {
        self.segments.start()
    }

    /// The position up to which the journal is in the cache or on disk.
    pub fn append_position(&self) -> Position {
        self.append
    }

    /// The position up to which the journal is on disk.
    pub fn flush_position(&self) -> Position {
        self.flush.flushed()
    }

    /// How many writes are under way.
    pub fn writes_in_flight(&self) -> usize {
        self.flush.in_flight()
    }

    /// The segment of a position, and the byte in that segment's file.
    pub fn locate(&self, position: Position) -> (SegmentId, u64) {
        self.segments.locate(position)
    }

    /// Where the next entry begins if it directly follows one that ends at `end`. That is `end`
    /// itself, unless a segment's header lies there.
    pub fn entry_start(&self, end: Position) -> Position {
        self.segments.entry_start(end)
    }

    /// Where a read that begins at `position` should end, so that the next chunk can be read at the
    /// same time. Another entry is known to begin there, in the same segment and on disk.
    pub(crate) fn chunk_end(&self, position: Position) -> Option<Position> {
        let end = self.entry_starts.chunk_end(position)?;
        let same_segment = self.locate(position).0 == self.locate(end).0;
        (same_segment && end <= self.flush.flushed()).then_some(end)
    }

    /// The first position of the segment after the one with `position`. Reading continues there at
    /// the end of a segment.
    pub fn next_segment_start(&self, position: Position) -> Position {
        self.segments.next_segment_start(position)
    }

    /// The latest possible end of an entry on disk that begins at or after `position`, in the same
    /// segment. An entry whose header claims a later end is damaged.
    pub(crate) fn readable_until(&self, position: Position) -> Position {
        self.segment_end(position).min(self.flush.flushed())
    }

    /// The journal position at which the segment that contains `position` ends.
    pub(crate) fn segment_end(&self, position: Position) -> Position {
        Position(self.segments.next_segment_start(position).0 - format::SEGMENT_HEADER_BYTES)
    }

    /// Whether `position` is the place of a segment's first entry.
    pub(crate) fn is_segment_start(&self, position: Position) -> bool {
        self.segments.locate(position).1 == format::SEGMENT_HEADER_BYTES
    }

    /// The size of each segment.
    pub fn segment_bytes(&self) -> u64 {
        self.segments.segment_bytes()
    }
}

#[cfg(test)]
pub(crate) mod tests;
