//! Tells the entries of a group's log from stale ones that the disk returns in their place.
//!
//! An entry that was cut off comes back if the disk loses the write that replaced it. It has the
//! right position and checksum, and follows the entry before it. But its term gives it away, since
//! the leader of a term makes only one entry for an index, and one record for an offset:
//!
//! - Raft knows the term of each index since the checkpoint from which this node has started.
//! - Each partition knows the term of each of its records, as its leader epochs.
//!
//! That leaves older entries without a record that still exists. Such an entry is genuine if the
//! chain of checksums leads from it to a genuine one. `repair/trace` finds that out.

use std::collections::BTreeMap;

use crate::journal::format::{Entry, EntryHead, EntryHeader, RunKind};
use crate::shard::log::Log;
use hutong_protocol::model::position::{LogIndex, Position, Term};

/// How many terms a lineage has at most.
const TERMS_MAX: usize = 4096;

/// Whether an intact entry belongs to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Genuine,
    Stale,
    /// Only the entries behind it can tell.
    Unproven,
}

/// The last known entry of each term in a chain. The earlier ones of a term belong to it, too.
#[derive(Debug, Default)]
pub(crate) struct Lineage(BTreeMap<Term, LogIndex>);

impl Lineage {
    /// Adds an entry. A term that finds no room must be traced again.
    pub fn note(&mut self, term: Term, index: LogIndex) {
        if self.0.len() < TERMS_MAX || self.0.contains_key(&term) {
            let last = self.0.entry(term).or_insert(index);
            *last = index.max(*last);
        }
    }

    /// Adds a chain that has turned out to be genuine.
    pub fn adopt(&mut self, proven: Lineage) {
        if self.0.len() + proven.0.len() > TERMS_MAX {
            self.0.clear();
        }
        proven.0.into_iter().for_each(|(term, index)| self.note(term, index));
    }
}

/// All that a node knows about the terms in a group's log.
pub(crate) struct Judge<'a> {
    pub log: &'a Log,
    pub traced: &'a Lineage,
}

impl Judge<'_> {
    /// Judges an intact entry among `bytes`, which lie at position `start`.
    pub fn verdict(&self, head: &EntryHead, bytes: &[u8], start: Position) -> Verdict {
        let EntryHeader { index, term, position, .. } = head.header;
        if self.log.replica.has_had_entry(index, term)
            || self.traced.0.get(&term).is_some_and(|last| index <= *last)
        {
            return Verdict::Genuine;
        }
        if self.log.replica.contradiction(index, term).is_some() {
            return Verdict::Stale;
        }
        let entry = Entry::of_page(&bytes[(position.0 - start.0) as usize..], position);
        for (run, _) in entry.runs().filter(|(run, _)| run.kind == RunKind::Records) {
            // An outdated catalog may have made a deleted partition anew.
            if let Some(partition) = self.log.partitions.by_key(run.partition)
                && !partition.is_new()
                && run.last_offset >= partition.log_start()
            {
                let is_known = run.last_offset < partition.log_end()
                    && partition.epoch_at(run.last_offset) == Some(term);
                return if is_known { Verdict::Genuine } else { Verdict::Stale };
            }
        }
        Verdict::Unproven
    }

    /// Whether such an entry is certainly none of the log.
    pub fn is_stale(&self, head: &EntryHead, bytes: &[u8], start: Position) -> bool {
        self.verdict(head, bytes, start) == Verdict::Stale
    }

    /// How many of these entries are genuine. They follow each other from the front of `bytes`.
    pub fn proven(&self, heads: &[EntryHead], bytes: &[u8]) -> usize {
        let is_genuine = |head: &EntryHead| {
            self.verdict(head, bytes, heads[0].header.position) == Verdict::Genuine
        };
        heads.iter().rposition(is_genuine).map_or(0, |last| last + 1)
    }
}
