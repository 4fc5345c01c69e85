//! An LRU cache of *chunks*: ranges of the journal that are read from disk for consumers that lag
//! behind.
//!
//! A chunk begins at an entry and holds complete entries. Each entry is checked once. The chunk
//! ends before a stale entry, which Raft has truncated but the disk still returns. So a reader
//! never sees truncated records. Readers that follow one another through the journal ask for chunks
//! at the same positions, so one read serves them all. When a reader moves on from one chunk to the
//! next, the next few chunks are read ahead. There are only a few, because chunks that are read too
//! early would push out others that are still needed.
//!
//! A bad sector fails the read of a whole chunk. Each entry of that chunk is then read by itself.
//! An entry that fails again is treated as damaged, while a bad sector after a segment's last entry
//! harms nothing.

use std::collections::VecDeque;
use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::journal::Journal;
use crate::journal::buffer::Buffer;
use crate::journal::format::{Entry, EntryHead};
use crate::journal::reader::{Behind, scan};
use crate::shard::boundary::disk_user::DiskUser;
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::Output;
use crate::shard::read::ids::JobId;
use crate::shard::replication::checksum_chain::Judge;
use hutong_protocol::limits::{
    ENTRY_ALIGN_BYTES, READ_AHEAD_CHUNKS, READ_CHUNK_BYTES, READ_CHUNKS_KEPT,
};
use hutong_protocol::model::ids::{RaftGroupId, ReadFor, ReadId};
use hutong_protocol::model::position::Position;

/// Journal entries in memory, from `start` on.
#[derive(Clone, Debug)]
pub struct Chunk {
    pub group: RaftGroupId,
    pub start: Position,
    pub buffer: Buffer,
    /// Where the last complete entry ends.
    pub end: Position,
    pub then: AfterChunk,
    /// How far this chunk was read ahead of one that is in use, counted in chunks. It is 0 once the
    /// chunk itself is in use.
    ahead: u32,
    /// Whether the chunk is an empty placeholder for a journal entry that the disk can't read.
    is_unreadable: bool,
}

/// The part of the journal that follows the last complete entry of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterChunk {
    /// Another chunk, which must have at least this many bytes.
    More { bytes: usize },
    /// Nothing more in this segment.
    NextSegment,
    /// An entry with a wrong checksum. If it doesn't name the checksum of the entry before it, it
    /// may also be leftover bytes of an older, truncated entry.
    Damaged(Damaged),
}

/// The fields of a damaged entry, which may be wrong: its own checksum, the previous entry's, and
/// its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damaged {
    pub previous_crc: u32,
    pub crc: u32,
    pub end: Position,
}

impl Damaged {
    fn of(head: &EntryHead) -> Damaged {
        Damaged { previous_crc: head.header.previous_crc, crc: head.crc, end: head.end() }
    }
}

/// The chunks in a shard's memory, and the reads in progress.
#[derive(Debug)]
pub struct Chunks {
    /// The least recently used chunk comes first.
    kept: VecDeque<Chunk>,
    kept_max: usize,
    reads: FxHashMap<(RaftGroupId, ReadId), ChunkRead>,
    next_read: u64,
    /// Chunks that should be read ahead.
    wanted: Vec<Ahead>,
    /// The journal ranges of the latest reads that have met a bad sector. Each entry in them is
    /// read by itself.
    careful: VecDeque<(RaftGroupId, Range<Position>)>,
}

/// A chunk of the journal to read ahead, which no reader needs yet.
#[derive(Clone, Copy, Debug)]
pub struct Ahead {
    pub group: RaftGroupId,
    pub position: Position,
    /// How many chunks this one is ahead of the chunk that a reader is using. The very next chunk
    /// has 1.
    ahead: u32,
}

/// The purpose of a read of the journal: a fetch that waits for it, or a read-ahead.
#[derive(Clone, Copy, Debug)]
pub enum For {
    Job(JobId),
    Later(Ahead),
}

#[derive(Debug)]
struct ChunkRead {
    start: Position,
    end: Position,
    /// Whether the read covers a single entry or only its head, to get around a bad sector.
    is_careful: bool,
    /// No entry that begins in the chunk ends after this position.
    until: Position,
    readers: Vec<JobId>,
    ahead: u32,
    /// Whether the journal was truncated during the read, so that the bytes may be outdated.
    stale: bool,
}

impl Default for Chunks {
    fn default() -> Self {
        Chunks {
            kept: VecDeque::new(),
            kept_max: READ_CHUNKS_KEPT,
            reads: FxHashMap::default(),
            next_read: 1,
            wanted: Vec::new(),
            careful: VecDeque::new(),
        }
    }
}

impl Chunks {
    /// The cached chunk that has a complete entry at `position`. It may also be a chunk that ends
    /// there, at damage or at the end of its segment.
    pub fn find(&mut self, group: RaftGroupId, position: Position) -> Option<&Chunk> {
        let at = self.kept.iter().position(|chunk| {
            let within = chunk.start <= position && position < chunk.end;
            let ends = position == chunk.end && !matches!(chunk.then, AfterChunk::More { .. });
            chunk.group == group && (within || ends)
        })?;
        let mut chunk = self.kept.remove(at)?;
        if std::mem::take(&mut chunk.ahead) > 0 {
            self.want_ahead(&chunk);
        }
        self.kept.push_back(chunk);
        self.kept.back()
    }

    /// Reads further ahead after a reader has moved on to the next chunk.
    fn want_ahead(&mut self, used: &Chunk) {
        let group = used.group;
        let mut last = used;
        for ahead in 1..=READ_AHEAD_CHUNKS {
            if !matches!(last.then, AfterChunk::More { .. }) {
                return;
            }
            let position = last.end;
            match self.kept.iter().find(|kept| kept.group == group && kept.start == position) {
                Some(next) => last = next,
                None => return self.wanted.push(Ahead { group, position, ahead }),
            }
        }
    }

    /// Whether a read is under way.
    pub(crate) fn is_reading(&self) -> bool {
        !self.reads.is_empty()
    }

    /// Takes a chunk that should be read ahead.
    pub(crate) fn next_ahead(&mut self) -> Option<Ahead> {
        self.wanted.pop()
    }

    /// How many bytes a chunk at `position` must have to hold a complete entry, as far as that is
    /// known.
    pub(crate) fn bytes_needed(&self, group: RaftGroupId, position: Position) -> usize {
        let before = |chunk: &&Chunk| chunk.group == group && chunk.end == position;
        match self.kept.iter().rev().find(before).map(|chunk| chunk.then) {
            Some(AfterChunk::More { bytes }) => bytes,
            _ => ENTRY_ALIGN_BYTES,
        }
    }

    /// Requests the chunk at `position`. `on_read` tells the readers when it is there. If the end
    /// of the chunk is already known, the next one can be read ahead at the same time.
    pub fn read(
        &mut self,
        journal: &Journal,
        group: RaftGroupId,
        position: Position,
        bytes_min: usize,
        wanted_by: For,
        outputs: &mut VecDeque<Output>,
    ) {
        // Keep fewer chunks if the journal cache is small, since such a node is meant to use little
        // memory.
        let like_cache = journal.recent_bytes_max() / READ_CHUNK_BYTES;
        self.kept_max = like_cache.clamp(READ_CHUNKS_KEPT / 2, READ_CHUNKS_KEPT);
        let (reader, ahead) = match wanted_by {
            For::Job(reader) => (Some(reader), 0),
            For::Later(later) => (None, later.ahead),
        };
        let is_careful =
            self.careful.iter().any(|(of, failed)| *of == group && failed.contains(&position));
        let end = journal.chunk_end(position).filter(|end| {
            // The journal may know of a later entry's start, at which the chunk can end. That end
            // is ignored if it is less than `bytes_min` away, since no entry begins there any more.
            end.0 - position.0 >= bytes_min as u64 && !is_careful
        });
        if let (For::Later(later), Some(position)) = (wanted_by, end)
            && ahead < READ_AHEAD_CHUNKS
            && !self.holds(group, position)
        {
            self.wanted.push(Ahead { position, ahead: ahead + 1, ..later });
        }
        let under_way = self
            .reads
            .iter_mut()
            .find(|((of, _), reading)| *of == group && reading.start == position && !reading.stale);
        if let Some((_, reading)) = under_way {
            reading.readers.extend(reader);
            reading.ahead = reading.ahead.min(ahead);
            return;
        }
        let (segment, at) = journal.locate(position);
        let until = journal.readable_until(position);
        let left = until.0 - position.0;
        let bytes = match end {
            Some(end) => end.0 - position.0,
            None if is_careful => (bytes_min as u64).min(left),
            None => (bytes_min.max(READ_CHUNK_BYTES) as u64).min(left),
        } as usize;
        let read = ReadId { purpose: ReadFor::Fetch, number: self.next_read };
        self.next_read += 1;
        let readers = reader.into_iter().collect();
        let start = position;
        let end = Position(position.0 + bytes as u64);
        let reading = ChunkRead { start, end, is_careful, until, readers, ahead, stale: false };
        self.reads.insert((group, read), reading);
        let user = DiskUser::Readers;
        outputs.push_back(Output::ReadJournal { group, read, segment, at, bytes, user });
    }

    /// Handles a finished read and returns the readers that waited for it. If it failed, it also
    /// returns where the read began and the system's error.
    pub(crate) fn on_read(
        &mut self,
        group: RaftGroupId,
        read: ReadId,
        result: Result<Buffer, IoFailure>,
        judge: Option<Judge<'_>>,
    ) -> (Vec<JobId>, Result<(), (Position, IoFailure)>) {
        let Some(reading) = self.reads.remove(&(group, read)) else {
            return (Vec::new(), Ok(()));
        };
        let buffer = match result {
            Ok(buffer) => buffer,
            Err(failure) => {
                if failure.is_bad_sector() && !reading.stale {
                    self.on_bad_sector(group, &reading);
                }
                return (reading.readers, Err((reading.start, failure)));
            }
        };
        if reading.stale {
            return (reading.readers, Ok(()));
        }
        let Some(judge) = judge else {
            return (reading.readers, Ok(()));
        };
        let chunk = Chunk::check(&judge, reading.start, reading.until, reading.ahead, buffer);
        let follows = self.kept.iter().any(|kept| kept.group == group && kept.end == chunk.start);
        let more = matches!(chunk.then, AfterChunk::More { .. }) && follows;
        if more && chunk.ahead < READ_AHEAD_CHUNKS && !self.holds(group, chunk.end) {
            let position = chunk.end;
            let ahead = chunk.ahead + 1;
            self.wanted.push(Ahead { group, position, ahead });
        }
        if self.kept.len() >= self.kept_max {
            self.kept.pop_front();
        }
        self.kept.push_back(chunk);
        (reading.readers, Ok(()))
    }

    /// Handles a read that has met a bad sector. The entries of a whole chunk are then read one by
    /// one, and a single entry is noted as unreadable.
    #[cold]
    fn on_bad_sector(&mut self, group: RaftGroupId, reading: &ChunkRead) {
        let ChunkRead { start, end, is_careful, .. } = *reading;
        if !is_careful {
            if self.careful.len() >= READ_CHUNKS_KEPT {
                self.careful.pop_front();
            }
            return self.careful.push_back((group, start..end));
        }
        // If the entry's head could be read earlier, it tells readers of other partitions where the
        // next entry begins.
        let mut before =
            self.kept.iter().filter(|chunk| chunk.group == group && chunk.end == start);
        let head = before.find_map(|chunk| {
            EntryHead::read(&chunk.buffer.bytes()[(start.0 - chunk.start.0) as usize..], start)
        });
        let head = head.filter(|head| head.end() == end);
        let then =
            head.map_or(AfterChunk::NextSegment, |head| AfterChunk::Damaged(Damaged::of(&head)));
        let buffer = Buffer::build(ENTRY_ALIGN_BYTES, |into| into.fill(0));
        self.kept.push_back(Chunk {
            group,
            start,
            buffer,
            end: start,
            then,
            ahead: 0,
            is_unreadable: true,
        });
    }

    /// Lets the next reader try an unreadable entry again, since a disk may recover.
    pub(crate) fn forget_unreadable(&mut self) {
        self.kept.retain(|chunk| !chunk.is_unreadable);
    }

    /// Drops the chunks that have bytes after `cut` when a group's journal is truncated there,
    /// because these entries no longer exist.
    pub fn truncate(&mut self, group: RaftGroupId, cut: Position) {
        self.kept.retain(|chunk| {
            let read_to = chunk.start.0 + chunk.buffer.bytes().len() as u64;
            chunk.group != group || read_to <= cut.0
        });
        for ((of, _), reading) in &mut self.reads {
            reading.stale |= *of == group;
        }
        self.wanted.retain(|ahead| ahead.group != group);
        self.careful.retain(|(of, failed)| *of != group || failed.end <= cut);
    }

    fn holds(&self, group: RaftGroupId, start: Position) -> bool {
        self.kept.iter().any(|chunk| chunk.group == group && chunk.start == start)
    }
}

impl Chunk {
    /// Makes a chunk of a buffer that was read from the journal at `start`, and checks its entries.
    /// None of them ends after `until`.
    fn check(
        judge: &Judge<'_>,
        start: Position,
        until: Position,
        ahead: u32,
        buffer: Buffer,
    ) -> Chunk {
        let group = judge.log.id;
        let bytes = buffer.bytes();
        let (end, behind) = scan(bytes, start, until, |head| !judge.is_stale(head, bytes, start));
        let then = match behind {
            Behind::More(bytes) => AfterChunk::More { bytes },
            Behind::Nothing | Behind::Refused(_) => AfterChunk::NextSegment,
            Behind::Damaged(head) => AfterChunk::Damaged(Damaged::of(&head)),
        };
        Chunk { group, start, buffer, end, then, ahead, is_unreadable: false }
    }

    /// The entry at a position in the chunk, and where it begins in the chunk's buffer. `sure` is
    /// false if the position comes from the length field of a damaged entry. There may be no entry
    /// then, so the checksum is checked again.
    pub fn entry(&self, position: Position, sure: bool) -> Option<(Entry<'_>, usize)> {
        let at = (position.0 - self.start.0) as usize;
        let bytes = &self.buffer.bytes()[at..];
        let entry = match sure {
            // The entry's checksum was checked when the chunk was read. Its head is still checked,
            // because a stale entry without records may lie across the position that an index
            // names.
            true => EntryHead::read(bytes, position).map(|_| Entry::of_buffer(bytes, position))?,
            false => Entry::read(bytes, position)?,
        };
        Some((entry, at))
    }
}
