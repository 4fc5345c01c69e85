//! Finds the entries in a journal on disk.
//!
//! An entry lies right after the one before it or, if it didn't fit there or the segment was
//! closed, at the start of the next segment. A shard must not wait for the disk, so it requests a
//! read, and has the resulting buffer [scanned](scan). Code that may block moves a `Window` over
//! the files.

use crate::journal::format::{Entry, EntryHead, SEGMENT_HEADER_BYTES};
use crate::journal::source::SegmentSource;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

/// The reason why a scan of a journal's bytes has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behind {
    /// The bytes end. At least this many are needed for the next entry.
    More(usize),
    /// No entry begins where the scan has stopped.
    Nothing,
    /// An entry with a wrong checksum. Its head may be wrong, too.
    Damaged(EntryHead),
    /// An intact entry for which `accepts` returned false.
    Refused(EntryHead),
}

/// Offers the intact entries at the front of `bytes`, which lie at `position`, to `accepts`. No
/// entry ends after `until`. Returns the end of the last accepted entry, and what follows it.
pub fn scan(
    bytes: &[u8],
    position: Position,
    until: Position,
    mut accepts: impl FnMut(&EntryHead) -> bool,
) -> (Position, Behind) {
    let mut end = position;
    let behind = loop {
        let rest = &bytes[(end.0 - position.0) as usize..];
        match EntryHead::read(rest, end).filter(|head| head.end() <= until) {
            None if rest.is_empty() => break Behind::More(ENTRY_ALIGN_BYTES),
            None => break Behind::Nothing,
            Some(head) if head.entry_bytes() > rest.len() => {
                break Behind::More(head.entry_bytes());
            }
            Some(head) if Entry::read(rest, end).is_none() => break Behind::Damaged(head),
            Some(head) if !accepts(&head) => break Behind::Refused(head),
            Some(head) => end = head.end(),
        }
    };
    (end, behind)
}

/// A read has failed.
#[derive(Clone, Debug)]
pub(crate) struct Unreadable {
    pub group: RaftGroupId,
    pub segment: SegmentId,
    pub problem: String,
}

/// A sliding read buffer over a journal's segment files.
#[derive(Debug)]
pub(crate) struct Window {
    group: RaftGroupId,
    segment_bytes: u64,
    /// The journal position at which the reader stops.
    pub end: Position,
    from: u64,
    bytes: Vec<u8>,
}

impl Window {
    /// A window that hasn't read anything.
    pub fn new(group: RaftGroupId, segment_bytes: u64, end: Position) -> Window {
        Window { group, segment_bytes, end, from: 0, bytes: Vec::new() }
    }

    /// Finds the intact entry that follows the one which ends at position `end`, in the same
    /// segment or the next. `accepts` must return true for its header.
    ///
    /// # Errors
    /// If the disk fails.
    pub(crate) fn entry_behind(
        &mut self,
        source: &mut dyn SegmentSource,
        end: Position,
        accepts: impl Fn(&EntryHead) -> bool,
    ) -> Result<Option<Entry<'_>>, Unreadable> {
        let first = end.0 - end.0 % self.segment_bytes + SEGMENT_HEADER_BYTES;
        for position in [end.0.max(first), first + self.segment_bytes].map(Position) {
            if self.head(source, position)?.is_some_and(|head| accepts(&head))
                && self.is_intact(source, position)?
            {
                let bytes = &self.bytes[(position.0 - self.from) as usize..];
                return Ok(Some(Entry::of_buffer(bytes, position)));
            }
        }
        Ok(None)
    }

    /// The head of what looks like an entry at this position.
    pub fn head(
        &mut self,
        source: &mut dyn SegmentSource,
        position: Position,
    ) -> Result<Option<EntryHead>, Unreadable> {
        Ok(EntryHead::read(self.load(source, position, ENTRY_ALIGN_BYTES)?, position))
    }

    /// Whether an entry with the right checksum lies at this position.
    pub fn is_intact(
        &mut self,
        source: &mut dyn SegmentSource,
        position: Position,
    ) -> Result<bool, Unreadable> {
        let Some(head) = self.head(source, position)? else { return Ok(false) };
        Ok(Entry::read(self.load(source, position, head.entry_bytes())?, position).is_some())
    }

    /// Loads and returns the journal's bytes from a position on: at least `bytes` of them, unless
    /// the segment ends before.
    fn load(
        &mut self,
        source: &mut dyn SegmentSource,
        Position(at): Position,
        bytes: usize,
    ) -> Result<&[u8], Unreadable> {
        let group = self.group;
        let size = self.segment_bytes;
        let left = (at + 1).next_multiple_of(size).min(self.end.0).saturating_sub(at) as usize;
        let length = self.bytes.len();
        let held = at.checked_sub(self.from).map_or(0, |skip| length.saturating_sub(skip as usize));
        if held >= bytes.min(left) {
            return Ok(&self.bytes[length - held..]);
        }
        self.bytes.copy_within(length - held.., 0);
        self.bytes.resize(bytes.max(held + source.window_bytes() as usize).min(left), 0);
        self.from = at;
        let segment = SegmentId(at / size);
        match source.read(group, segment, at % size + held as u64, &mut self.bytes[held..]) {
            Ok(()) => Ok(&self.bytes),
            Err(problem) => {
                self.bytes.clear();
                Err(Unreadable { group, segment, problem })
            }
        }
    }
}
