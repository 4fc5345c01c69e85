//! The Raft log as raft-rs reads it. The descriptors are in memory and the bytes are in the
//! journal.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use crate::replica::TermAndIndex;
use hutong_protocol::limits::RAFT_ENTRIES_PER_MESSAGE_MAX;
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};

/// The place of an entry in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptor {
    pub position: Position,
    /// The size on disk, padding included.
    pub bytes: u32,
    pub crc: u32,
}

impl Descriptor {
    /// The first position after the entry.
    pub fn end(&self) -> Position {
        Position(self.position.0 + u64::from(self.bytes))
    }

    /// The descriptor as the context of a Raft entry.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(16);
        bytes.extend(self.position.0.to_le_bytes());
        bytes.extend(self.bytes.to_le_bytes());
        bytes.extend(self.crc.to_le_bytes());
        bytes
    }

    /// Reads the descriptor from an entry's context. `None` for entries that Raft makes itself.
    pub fn decode(context: &[u8]) -> Option<Descriptor> {
        let data: &[u8; 16] = context.try_into().ok()?;
        Some(Descriptor {
            position: Position(u64::from_le_bytes(data[0..8].try_into().ok()?)),
            bytes: u32::from_le_bytes(data[8..12].try_into().ok()?),
            crc: u32::from_le_bytes(data[12..16].try_into().ok()?),
        })
    }
}

/// One entry of the log. An entry that Raft has made itself has no descriptor until the journal has
/// stored it.
struct StoredEntry {
    entry: Entry,
    descriptor: Option<Descriptor>,
}

/// Raft's log in memory: the descriptors of the entries after `base_index`.
pub(crate) struct LogStore {
    hard_state: HardState,
    conf_state: ConfState,
    base_index: u64,
    base_term: u64,
    base_end: Position,
    /// The first index of each term among the entries that were dropped from the Raft log in
    /// memory. The first item is the oldest known entry, whose term may have begun earlier.
    terms: VecDeque<TermAndIndex>,
    entries: VecDeque<StoredEntry>,
}

/// How many terms of compacted entries are remembered.
const TERMS_MAX: usize = 1024;

impl LogStore {
    /// A log that begins after the entry `base`.
    pub fn new(
        hard_state: HardState,
        conf_state: ConfState,
        base: Chain,
        entries: Vec<(Term, Descriptor)>,
    ) -> LogStore {
        let Chain { index: base_index, term: base_term, end: base_end, .. } = base;
        let entries = (base_index.0 + 1..)
            .zip(entries)
            .map(|(index, (term, descriptor))| StoredEntry {
                entry: raft_entry(index, term, &descriptor),
                descriptor: Some(descriptor),
            })
            .collect();
        LogStore {
            hard_state,
            conf_state,
            base_index: base_index.0,
            base_term: base_term.0,
            base_end,
            terms: VecDeque::from([TermAndIndex { term: base_term.0, index: base_index.0 }]),
            entries,
        }
    }

    /// Whether term or vote differ from those last set.
    pub(crate) fn vote_differs(&self, hard_state: &HardState) -> bool {
        hard_state.term != self.hard_state.term || hard_state.vote != self.hard_state.vote
    }

    /// Replaces term, vote and commit.
    pub(crate) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Adds an entry from Raft. It replaces the entry at its index and all after it.
    pub fn append(&mut self, entry: Entry) {
        assert!(entry.index > self.base_index, "what is compacted is committed");
        assert!(entry.index <= self.last() + 1, "the log has no gap");
        self.entries.truncate((entry.index - self.base_index - 1) as usize);
        let descriptor = Descriptor::decode(&entry.context);
        self.entries.push_back(StoredEntry { entry, descriptor });
    }

    /// Sets the descriptor of an entry that Raft has made itself.
    pub fn place(&mut self, index: LogIndex, descriptor: Descriptor) {
        let at = (index.0 - self.base_index - 1) as usize;
        self.entries[at].descriptor = Some(descriptor);
    }

    /// The descriptor of an entry, if it is in memory and has one.
    pub(crate) fn place_of(&self, index: u64) -> Option<Descriptor> {
        self.stored(index)?.descriptor
    }

    /// Forgets the entries up to and including `index`.
    pub fn compact(&mut self, index: u64) {
        while self.base_index < index {
            let Some(first) = self.entries.pop_front() else { return };
            if first.entry.term != self.base_term {
                self.terms
                    .push_back(TermAndIndex { term: first.entry.term, index: first.entry.index });
            }
            if self.terms.len() > TERMS_MAX {
                self.terms.pop_front();
            }
            self.base_index = first.entry.index;
            self.base_term = first.entry.term;
            self.base_end = first.descriptor.expect("what is applied has a place").end();
        }
    }

    /// The first position after an entry. For a compacted entry it is the beginning of the log.
    pub fn end_of(&self, index: LogIndex) -> Position {
        match self.stored(index.0) {
            Some(stored) => stored.descriptor.map_or(self.base_end, |place| place.end()),
            None => self.base_end,
        }
    }

    /// The term of an entry that is in memory.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index.0 == self.base_index {
            return Some(Term(self.base_term));
        }
        self.stored(index.0).map(|stored| Term(stored.entry.term))
    }

    /// Whether the log is known to have had an entry of this term at this index, in memory or not.
    ///
    /// Index and term identify an entry, since a term has only one leader. An entry from before the
    /// oldest remembered one is only known if it has the same term as that one. The leader of that
    /// term then made both entries, so a log with the later one has also had the earlier one.
    pub(crate) fn has_had(&self, index: LogIndex, term: Term) -> bool {
        if index.0 > self.base_index {
            return self.term_at(index) == Some(term);
        }
        let later = self.terms.partition_point(|first| first.index <= index.0);
        let known = self.terms.get(later.saturating_sub(1));
        known.is_some_and(|known| known.term == term.0)
    }

    /// The term of the entry that the log has, or has had, at this index, if that is certain.
    pub(crate) fn term_had(&self, index: LogIndex) -> Option<Term> {
        if index.0 > self.base_index {
            return self.term_at(index);
        }
        let later = self.terms.partition_point(|first| first.index <= index.0);
        self.terms.get(later.checked_sub(1)?).map(|first| Term(first.term))
    }

    /// Whether the log certainly has, or has had, an entry of another term at this index.
    pub(crate) fn contradicts(&self, index: LogIndex, term: Term) -> bool {
        match self.term_had(index) {
            Some(known) => known != term,
            // Terms never decrease, so an entry older than all known ones has no later term.
            None => {
                let is_compacted = index.0 <= self.base_index;
                is_compacted && self.terms.front().is_some_and(|oldest| term.0 > oldest.term)
            }
        }
    }

    fn stored(&self, index: u64) -> Option<&StoredEntry> {
        let at = index.checked_sub(self.base_index + 1)?;
        self.entries.get(at as usize)
    }

    /// The last entry's index.
    pub fn last(&self) -> u64 {
        self.base_index + self.entries.len() as u64
    }
}

impl Storage for LogStore {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf_state.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.base_index {
            return Err(Error::Store(StorageError::Compacted));
        }
        // The limit counts the payload, which is what a follower receives, and not the descriptors.
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        let mut bytes = 0;
        let mut entries = Vec::new();
        // Only messages have a limit. When Raft wants to look at entries itself, it asks without
        // one.
        let high = if bytes_max == u64::MAX {
            high
        } else {
            high.min(low + RAFT_ENTRIES_PER_MESSAGE_MAX as u64)
        };
        for index in low..high {
            let stored = self.stored(index).ok_or(Error::Store(StorageError::Unavailable))?;
            bytes += stored.descriptor.map_or(0, |descriptor| u64::from(descriptor.bytes));
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(stored.entry.clone());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> Result<u64> {
        match self.term_at(LogIndex(index)) {
            Some(term) => Ok(term.0),
            None if index < self.base_index => Err(Error::Store(StorageError::Compacted)),
            None => Err(Error::Store(StorageError::Unavailable)),
        }
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.base_index + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> Result<Snapshot> {
        // A leader asks for this if a follower needs entries that are no longer in memory. The
        // shard sends those entries or a snapshot itself, so Raft never gets one.
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}

/// The Raft entry that stands for an entry of the journal.
pub(super) fn raft_entry(index: u64, term: Term, descriptor: &Descriptor) -> Entry {
    let context = Bytes::from(descriptor.encode());
    Entry { index, term: term.0, context, ..Entry::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log with one entry for each of these terms after `base`. Each entry has one block.
    fn log(base: (u64, u64), terms: &[u64]) -> LogStore {
        let place = |number: usize| Descriptor {
            position: Position(4096 * (1 + number as u64)),
            bytes: 4096,
            crc: number as u32,
        };
        let entries = terms.iter().enumerate().map(|(at, term)| (Term(*term), place(at)));
        let base =
            Chain { index: LogIndex(base.0), term: Term(base.1), end: Position(4096), crc: 0 };
        LogStore::new(HardState::default(), ConfState::default(), base, entries.collect())
    }

    #[test]
    fn what_the_log_has_had_is_known_as_far_as_it_was_in_memory() {
        let terms = [3, 3, 5, 5, 5, 8];
        for compacted in [0, 1, 2, 3, 5, 6] {
            let mut log = log((10, 3), &terms);
            log.compact(10 + compacted);
            for (index, term) in (11..).zip(terms) {
                for asked in 0..10 {
                    let has_had = log.has_had(LogIndex(index), Term(asked));
                    assert_eq!(has_had, asked == term, "{index}, {asked}, {compacted}");
                }
            }
            assert!(!log.has_had(LogIndex(17), Term(8)), "nothing is there yet");
            assert!(log.has_had(LogIndex(10), Term(3)) && !log.has_had(LogIndex(10), Term(2)));
            // Index 9 lies before the log's base. An entry of term 3 there comes from the same
            // leader as the base entry, so this log must have had it.
            assert!(log.has_had(LogIndex(9), Term(3)));
            assert!(!log.has_had(LogIndex(9), Term(2)), "it may be or not");
        }
    }

    #[test]
    fn an_entry_contradicts_the_log_only_if_the_log_has_had_another_one_there() {
        let terms = [3, 3, 5, 5, 5, 8];
        for compacted in [0, 1, 3, 6] {
            let mut log = log((10, 3), &terms);
            log.compact(10 + compacted);
            for (index, term) in (11..).zip(terms) {
                for asked in 0..10 {
                    let contradicts = log.contradicts(LogIndex(index), Term(asked));
                    assert_eq!(contradicts, asked != term, "{index}, {asked}, {compacted}");
                }
            }
            assert!(!log.contradicts(LogIndex(17), Term(9)), "nothing is there yet");
            assert!(!log.contradicts(LogIndex(4), Term(2)), "it may be");
            assert!(log.contradicts(LogIndex(4), Term(4)), "terms never go back");
        }
    }

    #[test]
    fn old_terms_are_forgotten_and_never_mistaken() {
        let terms: Vec<u64> = (1..=2 * TERMS_MAX as u64).collect();
        let mut log = log((0, 0), &terms);
        log.compact(terms.len() as u64);
        assert_eq!(log.terms.len(), TERMS_MAX);
        assert!(
            log.has_had(LogIndex(2000), Term(2000)) && !log.has_had(LogIndex(2000), Term(1999))
        );
        assert!(!log.has_had(LogIndex(5), Term(5)) && !log.has_had(LogIndex(5), Term(4)));
    }
}
