//! Reads the journal for a job, entry by entry, and skips stale entries.
//!
//! An entry is *stale* if Raft has truncated it, but the disk still returns it
//! (`shard/replication/checksum_chain`). A job knows the terms of the records that it settles, so
//! it never copies a record of a stale entry. But a stale entry may also hide the valid records
//! that replaced it. So a job only ends at an entry that is *verified* not to be stale. Through the
//! checksum chain, that entry also verifies all entries before it.

use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::dense::Storage;
use crate::dense::jobs::settler::Settler;
use crate::dense::storage::read_around_bad_sectors;
use crate::journal::format::{Entry, EntryHead, RunKind};
use crate::journal::reader::{Unreadable, Window};
use crate::journal::source::SegmentSource;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, READ_CHUNK_BYTES};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{Position, Term};

/// A job's reader of the journal, with its current position.
#[derive(Debug)]
pub(super) struct JournalWalk {
    window: Window,
    /// The term of the last committed entry. No earlier entry of that term can be stale.
    term: Term,
    by_key: FxHashMap<PartitionKey, usize>,
    /// Where the next entry is expected.
    pub cursor: EntryCursor,
    /// The position of the stale entry that the last step has found at the cursor.
    stale: Option<Position>,
    /// Whether the disk has failed to read a sector.
    pub met_bad_sector: bool,
}

/// A position in the journal at which an entry is expected.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryCursor {
    pub position: Position,
    /// The checksum of the entry before. It is unknown at the start, and after damage.
    pub previous_crc: Option<u32>,
}

impl EntryCursor {
    /// The cursor's journal position, and the checksum of the entry before it. The repair of the
    /// journal takes this pair to locate a damaged entry.
    pub fn into_pair(self) -> (Position, Option<u32>) {
        (self.position, self.previous_crc)
    }
}

/// The result of one step through the journal.
pub(super) enum Met<'a> {
    Entry(Visited<'a>),
    /// An entry that is left over from a truncation. The valid one may be in the next segment, so
    /// the caller must call `step` again.
    Stale,
    Nothing,
}

/// An intact entry that follows the one before it.
pub(super) struct Visited<'a> {
    pub entry: Entry<'a>,
    /// Whether the entry has records that aren't settled yet.
    pub has_records: bool,
    /// Whether the entry is verified not to be left over from a truncation.
    pub is_proven: bool,
    /// The index of each partition in the job's list of settlers.
    pub by_key: &'a FxHashMap<PartitionKey, usize>,
}

impl JournalWalk {
    /// Prepares to read the journal entries within `positions`. The caller must not reorder
    /// `settlers` afterwards, since partitions are looked up by their index in it.
    pub fn new(
        group: RaftGroupId,
        segment_bytes: u64,
        positions: Range<Position>,
        term: Term,
        settlers: &[Settler],
    ) -> JournalWalk {
        JournalWalk {
            window: Window::new(group, segment_bytes, positions.end),
            term,
            by_key: settlers.iter().enumerate().map(|(at, settler)| (settler.key, at)).collect(),
            cursor: EntryCursor { position: positions.start, previous_crc: None },
            stale: None,
            met_bad_sector: false,
        }
    }

    /// Reads the next journal entry, if there is one, and moves the cursor past it.
    pub fn step(
        &mut self,
        storage: &mut dyn Storage,
        settlers: &[Settler],
    ) -> Result<Met<'_>, IoFailure> {
        let EntryCursor { position: at, previous_crc: crc } = self.cursor;
        let stale = self.stale.take();
        let mut source = Segments { storage, met_bad_sector: &mut self.met_bad_sector };
        let failed = |failed: Unreadable| IoFailure::Failed(failed.problem);
        // After damage, the job tries one disk block after the other. `entry_behind` would also
        // read the next segment each time, so check this position alone first.
        if crc.is_none()
            && (stale.is_some() || !self.window.is_intact(&mut source, at).map_err(failed)?)
        {
            return Ok(Met::Nothing);
        }
        let follows = |EntryHead { header, .. }: &EntryHead| {
            crc.map_or(header.position == at, |crc| header.previous_crc == crc)
                && Some(header.position) > stale
        };
        let found = self.window.entry_behind(&mut source, at, follows).map_err(failed)?;
        let Some(entry) = found else { return Ok(Met::Nothing) };
        let mut records = entry.runs().filter(|(run, _)| run.kind == RunKind::Records);
        let is_verified = records.find_map(|(run, _)| {
            settlers[*self.by_key.get(&run.partition)?].knows(run.last_offset, entry.header.term)
        });
        if is_verified == Some(false) {
            self.stale = Some(entry.header.position);
            return Ok(Met::Stale);
        }
        self.cursor = EntryCursor { position: entry.end(), previous_crc: Some(entry.crc) };
        let has_records = is_verified.is_some();
        let is_proven = has_records || entry.header.term == self.term;
        Ok(Met::Entry(Visited { entry, has_records, is_proven, by_key: &self.by_key }))
    }

    /// Stops following the chain of checksums, and moves to the next position at which an entry may
    /// begin.
    pub fn skip(&mut self) {
        if self.cursor.previous_crc.take().is_none() {
            self.cursor.position.0 += ENTRY_ALIGN_BYTES as u64;
        }
    }
}

/// The journal files of a [`Storage`], with zeros in the place of bad sectors.
struct Segments<'a> {
    storage: &'a mut dyn Storage,
    met_bad_sector: &'a mut bool,
}

impl SegmentSource for Segments<'_> {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        let read = |at, into: &mut [u8]| self.storage.read_journal(group, segment, at, into);
        let bad = read_around_bad_sectors(at, into, read, IoFailure::is_bad_sector)
            .map_err(|failure| failure.to_string())?;
        *self.met_bad_sector |= bad > 0;
        Ok(())
    }

    fn window_bytes(&self) -> u64 {
        READ_CHUNK_BYTES as u64
    }
}
