//! Scans a journal on disk for the intact entries that follow a given *place*. A place is the end
//! position of an entry, with that entry's checksum if it is known.
//!
//! The next entry lies right after the one before it or, if it didn't fit there, at the start of
//! the next segment. Only entries that are committed and on this disk are read, since nothing but a
//! repair changes those.

use crate::journal::Journal;
use crate::journal::buffer::Buffer;
use crate::journal::format::EntryHead;
use crate::journal::reader::{Behind, scan};
use crate::shard::peers::wire::repair::JournalPlace;
use crate::shard::replication::RaftGroup;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::position::Position;

/// One search for the entries that follow a place in a journal. It may take several reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryScan {
    pub place: JournalPlace,
    /// Where the current read begins.
    reading: Position,
    bytes: usize,
    /// Whether a larger read has failed, so that each entry is now read alone.
    careful: bool,
}

/// The result of a step of a [`EntryScan`].
#[derive(Debug)]
pub(crate) enum Scanned {
    /// The search needs this read, which lies within one segment.
    Read { position: Position, bytes: usize },
    /// The intact entries that follow, from the front of the buffer to `end`. Each continues the
    /// checksum chain.
    Entries { buffer: Buffer, heads: Vec<EntryHead>, end: Position },
    /// An entry should follow, but there is no intact one.
    Bad {
        /// Where the damaged entry ends, according to its own header.
        says: Option<Position>,
    },
    /// The scan has reached the journal position up to which it may read.
    End,
}

impl EntryScan {
    /// A search for the entries that follow `place`, in reads of `bytes` bytes.
    pub fn new(place: JournalPlace, bytes: usize) -> EntryScan {
        EntryScan { place, reading: place.at, bytes, careful: false }
    }

    /// Begins the search, and returns its first read. `limit` is the journal position up to which
    /// it may read.
    pub fn begin(&mut self, journal: &Journal, limit: Position) -> Scanned {
        self.reading = journal.entry_start(self.place.at);
        self.read(journal, limit)
    }

    fn read(&self, journal: &Journal, limit: Position) -> Scanned {
        if self.reading >= limit {
            return Scanned::End;
        }
        let left = self.until(journal, limit).0 - self.reading.0;
        let bytes = (self.bytes as u64).min(left) as usize;
        Scanned::Read { position: self.reading, bytes }
    }

    /// The end of what may be read in the segment of the current read.
    fn until(&self, journal: &Journal, limit: Position) -> Position {
        journal.segment_end(self.reading).min(limit)
    }

    /// Continues a scan with the buffer that was read, like `on_read`. In addition, an intact entry
    /// counts as damaged if it is stale: it was once truncated, and isn't part of the group's log.
    pub(crate) fn on_judged_read(
        &mut self,
        own: &RaftGroup,
        limit: Position,
        buffer: Option<Buffer>,
    ) -> Scanned {
        let journal = &own.log.journal;
        let start = self.reading;
        let scanned = self.on_read(journal, limit, buffer);
        let Scanned::Entries { buffer, mut heads, .. } = scanned else { return scanned };
        let stale = heads.iter().position(|head| own.judge().is_stale(head, buffer.bytes(), start));
        let first = heads[0];
        heads.truncate(stale.unwrap_or(heads.len()));
        match heads.last().map(EntryHead::end) {
            Some(end) => Scanned::Entries { buffer, heads, end },
            None => self.not_here(journal, limit, Some(first)),
        }
    }

    /// Continues a scan with the buffer that was read, or with `None` if the read failed.
    pub(crate) fn on_read(
        &mut self,
        journal: &Journal,
        limit: Position,
        buffer: Option<Buffer>,
    ) -> Scanned {
        let Some(buffer) = buffer else {
            if self.careful {
                return self.not_here(journal, limit, None);
            }
            self.careful = true;
            self.bytes = ENTRY_ALIGN_BYTES;
            return self.read(journal, limit);
        };
        let mut heads = Vec::new();
        let mut previous_crc = self.place.previous_crc;
        let (end, behind) =
            scan(buffer.bytes(), self.reading, self.until(journal, limit), |head| {
                let before = previous_crc.replace(head.crc);
                let follows = before.is_none_or(|crc| crc == head.header.previous_crc);
                if follows {
                    heads.push(*head);
                }
                follows
            });
        match behind {
            _ if !heads.is_empty() => Scanned::Entries { buffer, heads, end },
            Behind::More(bytes) if bytes > self.bytes => {
                self.bytes = bytes;
                self.read(journal, limit)
            }
            Behind::More(_) | Behind::Nothing => self.not_here(journal, limit, None),
            Behind::Damaged(head) | Behind::Refused(head) => {
                self.not_here(journal, limit, Some(head))
            }
        }
    }

    /// Continues a scan whose last read didn't find the next entry. The entry may still be at the
    /// start of the next segment.
    fn not_here(
        &mut self,
        journal: &Journal,
        limit: Position,
        there: Option<EntryHead>,
    ) -> Scanned {
        let next = journal.next_segment_start(self.place.at);
        let at = journal.entry_start(self.place.at);
        // Without the checksum of the entry before it, an entry of the next segment can't be told
        // from any other. The first entry of a segment never lies elsewhere.
        let may_be_next = self.place.previous_crc.is_some() && self.reading == at && next < limit;
        if may_be_next && !journal.is_segment_start(at) {
            self.reading = next;
            return self.read(journal, limit);
        }
        let is_ours = |head: &EntryHead| {
            self.place.previous_crc.is_none_or(|crc| crc == head.header.previous_crc)
        };
        Scanned::Bad { says: there.filter(is_ours).map(|head| head.end()) }
    }
}

#[cfg(test)]
mod tests;
