//! Verifies that entries read from disk belong to a group's log, and aren't *stale* ones that the
//! disk returns in their place.
//!
//! A stale entry was truncated, and reappears because the disk has lost the write that replaced it.
//! It has the right position and checksum, and chains to the entry before it. But its term reveals
//! it, since the leader of a term makes only one entry for an index, and one record for an offset:
//!
//! - Raft knows the term of each index since the checkpoint from which this node has started.
//! - Each partition knows the term of each of its records, as its leader epochs.
//!
//! That leaves older entries none of whose records still exist. Such an entry is verified if the
//! checksum chain leads from it to a verified one. `repair/trace` finds that out.

use std::collections::BTreeMap;

use crate::journal::format::{Entry, EntryHead, EntryHeader, RunKind};
use crate::shard::log::Log;
use hutong_protocol::model::position::{LogIndex, Position, Term};

/// The most terms that are remembered for the entries that `repair/trace` has verified.
const TERMS_MAX: usize = 4096;

/// Whether an intact entry belongs to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authenticity {
    Verified,
    Stale,
    /// The entry's term proves nothing. Only the checksum chain through later entries can tell
    /// whether it belongs to the log.
    Unproven,
}

/// A summary of a chain of journal entries: for each term, the index of its last known entry. The
/// term's earlier entries are then part of the chain, too.
#[derive(Debug, Default)]
pub(crate) struct ChecksumChain {
    last_of_term: BTreeMap<Term, LogIndex>,
}

impl ChecksumChain {
    /// Notes an entry of the chain by its term and index. If `TERMS_MAX` terms are already stored,
    /// a new term is left out, and its entries must be proven again when they are read.
    pub fn note(&mut self, term: Term, index: LogIndex) {
        if self.last_of_term.len() < TERMS_MAX || self.last_of_term.contains_key(&term) {
            let last = self.last_of_term.entry(term).or_insert(index);
            *last = index.max(*last);
        }
    }

    /// Adds the terms of a chain of entries that has been proven to belong to the group's log.
    pub fn adopt(&mut self, proven: ChecksumChain) {
        if self.last_of_term.len() + proven.last_of_term.len() > TERMS_MAX {
            self.last_of_term.clear();
        }
        proven.last_of_term.into_iter().for_each(|(term, index)| self.note(term, index));
    }
}

/// Checks whether entries belong to a group's log, using all that this node knows about the log's
/// terms.
pub(crate) struct Judge<'a> {
    pub log: &'a Log,
    pub traced: &'a ChecksumChain,
}

impl Judge<'_> {
    /// Checks whether an intact entry belongs to the log. The entry is in `bytes`, which begin at
    /// position `start`.
    pub fn verdict(&self, head: &EntryHead, bytes: &[u8], start: Position) -> Authenticity {
        let EntryHeader { index, term, position, .. } = head.header;
        if self.log.replica.has_had_entry(index, term)
            || self.traced.last_of_term.get(&term).is_some_and(|last| index <= *last)
        {
            return Authenticity::Verified;
        }
        if self.log.replica.contradiction(index, term).is_some() {
            return Authenticity::Stale;
        }
        let entry = Entry::of_buffer(&bytes[(position.0 - start.0) as usize..], position);
        for (run, _) in entry.runs().filter(|(run, _)| run.kind == RunKind::Records) {
            // A partition that never had a record can't show whether the entry belongs to the log.
            // It may be a deleted partition that an outdated catalog has created again, empty.
            if let Some(partition) = self.log.partitions.by_key(run.partition)
                && !partition.is_new()
                && run.last_offset >= partition.log_start()
            {
                let is_known = run.last_offset < partition.log_end()
                    && partition.epoch_at(run.last_offset) == Some(term);
                return if is_known { Authenticity::Verified } else { Authenticity::Stale };
            }
        }
        Authenticity::Unproven
    }

    /// Whether an intact entry among `bytes` certainly doesn't belong to the log.
    pub fn is_stale(&self, head: &EntryHead, bytes: &[u8], start: Position) -> bool {
        self.verdict(head, bytes, start) == Authenticity::Stale
    }

    /// How many of these consecutive entries, from the first on, are verified to belong to the log.
    /// They lie at the front of `bytes`. A verified entry also verifies all that chain to it.
    pub fn proven(&self, heads: &[EntryHead], bytes: &[u8]) -> usize {
        let is_verified = |head: &EntryHead| {
            self.verdict(head, bytes, heads[0].header.position) == Authenticity::Verified
        };
        heads.iter().rposition(is_verified).map_or(0, |last| last + 1)
    }
}
