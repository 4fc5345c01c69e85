//! Checks that each term has one leader, and that all nodes have the same applied entries, forever.
//!
//! An entry's checksum covers its header and data, and the header has the checksum of the previous
//! entry. So if one entry has the same checksum in two journals, all entries before it are equal,
//! too.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::base::PartitionId;
use crate::checkers::ledger::Ledger;
use crate::checkers::placement::Placement;
use crate::machine::Host;
use hutong_core::journal::buffer::Buffer;
use hutong_core::journal::format::{Entry, EntryHead};
use hutong_core::journal::source::SegmentSource;
use hutong_core::metadata::Layout;
use hutong_core::shard::Shard;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{Position, Term};
use hutong_protocol::model::release::FeatureLevel;

/// A journal entry that a node has flushed to its disk.
#[derive(Clone, Copy, Debug)]
pub struct FlushedEntry {
    pub group: RaftGroupId,
    pub position: Position,
    pub bytes: u32,
}

/// More entries than can be in flight behind another one, or be replaced by a new leader.
const ENTRIES_BEHIND: usize = 64;

/// Parts of the log lines in which a node reports that it or its leader lacks acknowledged data.
const ALARMS: [&str; 3] = [
    "has less than it acknowledged",
    "older than what was acknowledged",
    "differs from its leader's",
];

/// Parts of the log lines in which a node reports that it has lost files.
const LOSSES: [&str; 4] =
    ["older than the rest", "segments are missing", "is missing in", "its checkpoint is missing"];

/// Handles a log line of a node. In these runs, no whole disk is ever replaced by an older copy, so
/// no node may report missing data. Only a node that `has_lost` files may report that.
///
/// # Errors
/// If the line is such a report.
pub fn alarm(node: usize, line: &str, has_lost: bool) -> Result<(), String> {
    let mut alarms = ALARMS.iter().chain(LOSSES.iter().filter(|_| !has_lost));
    match alarms.any(|alarm| line.contains(alarm)) {
        true => Err(format!("consensus: node {node}: {line}")),
        false => Ok(()),
    }
}

/// The known contents of all journals.
#[derive(Debug, Default)]
pub struct Consensus {
    /// The leader of each group and term, and when it was first seen.
    leaders: BTreeMap<(u32, u64), (usize, u64)>,
    /// The catalog, according to the entries of group 0 that any node has applied.
    pub placement: Placement,
    /// The records in the entries that any node has applied.
    pub ledger: Ledger,
    /// The entries that each node has written, by group and index.
    written: BTreeMap<(usize, u32), Vec<Option<Written>>>,
    /// The entries that any node has applied.
    committed: BTreeMap<u32, Vec<Option<Written>>>,
    /// How many entries of each node were compared with the applied ones.
    compared: BTreeMap<(usize, u32), u64>,
    /// How far each node's journal is on its disk for sure.
    flushed: BTreeMap<(usize, u32), u64>,
    /// How far the journal reached on a node that now waits for a snapshot. Its earlier
    /// acknowledgements may still arrive, and they count. That is safe, because the node has the
    /// data again before it votes.
    had: BTreeMap<(usize, u32), u64>,
}

/// An entry, according to its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Written {
    term: u64,
    position: u64,
    bytes: u32,
    crc: u32,
}

impl Written {
    fn of(head: &EntryHead) -> Written {
        Written {
            term: head.header.term.0,
            position: head.header.position.0,
            bytes: head.entry_bytes() as u32,
            crc: head.crc,
        }
    }

    fn end(&self) -> u64 {
        self.position + u64::from(self.bytes)
    }
}

impl Consensus {
    /// Starts with the empty catalog of a new cluster.
    pub fn begin(&mut self, groups: u32, nodes: &[NodeId], level: FeatureLevel) {
        self.placement.begin(groups, nodes, level);
    }

    /// The cluster's level, according to the applied entries.
    pub fn level(&self) -> FeatureLevel {
        self.placement.level()
    }

    /// The number of elections that were won.
    pub fn elections(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// A node writes to a journal. It may write an entry, a copy of several consecutive entries, or
    /// zeros at the start of a segment's unused part.
    ///
    /// # Errors
    /// If it writes anything else, or clears flushed data.
    pub fn wrote(
        &mut self,
        node: usize,
        group: RaftGroupId,
        position: Position,
        buffer: &Buffer,
    ) -> Result<(), String> {
        if is_clear(buffer) {
            let flushed = self.flushed.get(&(node, group.0)).copied().unwrap_or(0);
            if position.0 < flushed {
                return Err(format!("consensus: node {node} clears {position}, which is flushed"));
            }
            return Ok(());
        }
        let mut rest = buffer.bytes();
        let mut position = position;
        while !rest.is_empty() {
            let head = EntryHead::read(rest, position);
            let bytes = head.map(|head| head.entry_bytes()).filter(|bytes| *bytes <= rest.len());
            let (Some(head), Some(bytes)) = (head, bytes) else {
                return Err(format!("consensus: node {node} writes what is no entry"));
            };
            let (entry, behind) = rest.split_at(bytes);
            self.wrote_entry(node, group, &head, entry);
            rest = behind;
            position = head.end();
        }
        Ok(())
    }

    fn wrote_entry(&mut self, node: usize, group: RaftGroupId, head: &EntryHead, bytes: &[u8]) {
        let written = self.written.entry((node, group.0)).or_default();
        let at = head.header.index.0 as usize - 1;
        // A rewritten entry removes all entries after it.
        written.truncate(at);
        written.resize(at, None);
        written.push(Some(Written::of(head)));
        self.ledger.wrote(group, head, bytes);
        if group.0 == 0 {
            self.placement.wrote(head, bytes);
        }
        let compared = self.compared.entry((node, group.0)).or_default();
        *compared = (*compared).min(at as u64);
    }

    /// A node writes a damaged entry again. A journal that waits for a snapshot still counts
    /// until its removal begins, because a crash before that leaves it in use.
    ///
    /// # Errors
    /// If the entry wasn't on the node's disk, or if it differs from the one that was there.
    pub fn repairs(
        &self,
        node: usize,
        group: RaftGroupId,
        position: Position,
        buffer: &Buffer,
    ) -> Result<(), String> {
        let entry = Entry::read(buffer.bytes(), position)
            .ok_or_else(|| format!("consensus: node {node} repairs with what is no entry"))?;
        let at = entry.header.index.0 as usize - 1;
        let committed = self.committed.get(&group.0).and_then(|entries| *entries.get(at)?);
        let (flushed, written) = self.on_disk(group.0, entry.header.index.0, NodeId(node as u32));
        let differs = [written, committed]
            .into_iter()
            .flatten()
            .find(|known| (known.position, known.crc) != (position.0, entry.crc));
        if differs.is_none() && entry.end().0 <= flushed {
            return Ok(());
        }
        Err(format!(
            "consensus: node {node}, which has flushed group {group} up to {flushed}, repairs \
             entry {} at {position}, checksum {:08x}, and {differs:?} was there",
            entry.header.index, entry.crc
        ))
    }

    /// A starting node has replaced a damaged entry by another node's copy, or has cleared entries
    /// that were never committed.
    ///
    /// # Errors
    /// If the data isn't a valid entry.
    pub fn repaired_at_start(
        &mut self,
        node: usize,
        group: RaftGroupId,
        position: Position,
        buffer: &Buffer,
    ) -> Result<(), String> {
        if is_clear(buffer) {
            return Ok(());
        }
        let head = EntryHead::read(buffer.bytes(), position);
        let known = head.and_then(|head| {
            let written = self.written.get(&(node, group.0))?;
            let entry = written.get(head.header.index.0 as usize - 1)?;
            entry.filter(|entry| *entry == Written::of(&head))
        });
        match known {
            Some(_) => Ok(()),
            None => self.wrote(node, group, position, buffer),
        }
    }

    /// A node removes a part of a journal. Either nobody needs it any more, or the node discards
    /// everything and installs a snapshot.
    pub fn removed(&mut self, node: usize, group: RaftGroupId, positions: Range<u64>) {
        let Some(written) = self.written.get_mut(&(node, group.0)) else { return };
        for entry in written {
            if entry.is_some_and(|entry| positions.contains(&entry.position)) {
                *entry = None;
            }
        }
    }

    /// A node drops a group with its journal.
    pub fn let_go(&mut self, node: usize, group: RaftGroupId) {
        self.lost(node, group);
        self.flushed.remove(&(node, group.0));
        self.had.remove(&(node, group.0));
    }

    /// A node loses a group's journal with its disk. Its earlier acknowledgements may still count.
    pub fn lost(&mut self, node: usize, group: RaftGroupId) {
        self.written.remove(&(node, group.0));
        self.compared.remove(&(node, group.0));
    }

    /// All layouts of the cluster, from the first to the current one.
    pub fn layouts(&self) -> &[Layout] {
        &self.placement.layouts
    }

    /// How far a node's journal is on its disk for sure, and the entry that the node wrote at this
    /// index, if that is known.
    fn on_disk(&self, group: u32, index: u64, node: NodeId) -> (u64, Option<Written>) {
        let place = (node.0 as usize, group);
        let at = (index as usize).checked_sub(1);
        let written = self.written.get(&place).zip(at).and_then(|(all, at)| *all.get(at)?);
        let flushed = self.flushed.get(&place).copied().unwrap_or(0);
        let had = self.had.get(&place).copied().filter(|_| written.is_some());
        (flushed.max(had.unwrap_or(0)), written)
    }

    /// Checks that a majority of these nodes has a leader's entry on disk. After a crash, the
    /// entries of a node may be unknown. Then only the length of its journal counts.
    ///
    /// # Errors
    /// The state of each node, if there is no majority.
    pub fn majority_has(
        &self,
        leader: usize,
        group: u32,
        index: u64,
        nodes: &[NodeId],
    ) -> Result<(), String> {
        let found: Vec<_> = nodes.iter().map(|node| self.on_disk(group, index, *node)).collect();
        let of_leader = self.on_disk(group, index, NodeId(leader as u32)).1;
        let of_others = found.iter().filter_map(|(_, written)| *written);
        let entry = of_leader.or_else(|| of_others.max_by_key(|entry| entry.term));
        let Some(entry) = entry else { return Ok(()) };
        let has_it = |(flushed, written): &&(u64, Option<Written>)| {
            *flushed >= entry.end() && written.is_none_or(|written| written == entry)
        };
        match found.iter().filter(has_it).count() > nodes.len() / 2 {
            true => Ok(()),
            false => Err(format!("{entry:?} isn't: {nodes:?} have {found:?}")),
        }
    }

    /// Checks a shard after a turn. Returns the groups that this node has begun to lead, with their
    /// terms.
    ///
    /// # Errors
    /// If a term has two leaders, or if two journals differ.
    pub fn turned(
        &mut self,
        node: usize,
        shard: &Shard,
        now: u64,
    ) -> Result<Vec<(u32, u64)>, String> {
        let mut elected = Vec::new();
        self.ledger.now = now;
        for group in shard.groups().iter() {
            let id = group.log.id.0;
            let term = group.log.replica.term().0;
            if group.log.replica.is_leader() {
                let leader = *self.leaders.entry((id, term)).or_insert_with(|| {
                    elected.push((id, term));
                    (node, now)
                });
                if leader.0 != node {
                    let other = leader.0;
                    return Err(format!(
                        "consensus: nodes {other} and {node} both lead group {id} in term {term}"
                    ));
                }
            }
            let applied = group.log.applied();
            let flush = group.log.progress().flush.0;
            // A replica that is installing a snapshot has discarded its earlier data.
            let counts = if group.is_installing() { 0 } else { flush };
            let before = self.flushed.insert((node, id), counts).unwrap_or(0);
            if !group.is_installing() {
                self.had.remove(&(node, id));
            } else if before > 0 {
                self.had.insert((node, id), before);
            }
            self.compare(node, id, applied.index.0, flush)?;
            self.ledger.committed(group.log.id, applied.index.0, applied.crc);
            if id == 0 {
                self.placement.committed(applied.index.0, applied.crc);
            }
            let committed = self.committed.entry(id).or_default();
            let at = (applied.index.0 as usize).checked_sub(1);
            if let Some(Some(entry)) = at.and_then(|at| committed.get(at)) {
                let end = entry.end();
                if (entry.term, entry.crc, end) != (applied.term.0, applied.crc, applied.end.0) {
                    return Err(format!(
                        "consensus: node {node} has applied {applied:?} of group {id}, and \
                         {entry:?} was applied before"
                    ));
                }
            }
        }
        Ok(elected)
    }

    /// Compares a node's applied entries that are on its disk with those of other nodes.
    fn compare(&mut self, node: usize, group: u32, applied: u64, flush: u64) -> Result<(), String> {
        let compared = self.compared.entry((node, group)).or_default();
        let written = self.written.entry((node, group)).or_default();
        let committed = self.committed.entry(group).or_default();
        while *compared < applied {
            let at = *compared as usize;
            let entry = written.get(at).copied().flatten();
            if entry.is_some_and(|entry| entry.end() > flush) {
                // This entry isn't written yet, and may replace another one.
                break;
            }
            *compared += 1;
            let Some(entry) = entry else { continue };
            if committed.len() <= at {
                committed.resize(at + 1, None);
            }
            let known = *committed[at].get_or_insert(entry);
            if group == 0 {
                self.placement.committed(at as u64 + 1, known.crc);
            }
            if known != entry {
                return Err(format!(
                    "consensus: entry {} of group {group} is {entry:?} on node {node}, and \
                     {known:?} was applied before",
                    at + 1
                ));
            }
        }
        Ok(())
    }

    /// The group that holds a partition, if it is known.
    pub fn group_of(&self, partition: &PartitionId) -> Option<u32> {
        self.placement.groups.get(&partition.0)?.get(partition.1 as usize).copied()
    }

    /// The group that keeps a consumer group.
    pub fn coordinator_for(&self, consumer_group: &str) -> Option<u32> {
        self.placement.coordinator_for(consumer_group)
    }

    /// Whether no later leader of a group is known.
    pub fn is_newest(&self, group: u32, term: u64) -> bool {
        self.leaders.range((group, term + 1)..=(group, u64::MAX)).next().is_none()
    }

    /// The term of a group's last leader.
    pub fn last_term(&self, RaftGroupId(group): RaftGroupId) -> Term {
        let last = self.leaders.range((group, 0)..=(group, u64::MAX)).next_back();
        Term(last.map_or(0, |((_, term), _)| *term))
    }

    /// When a group's last leader was elected.
    pub fn elected_at(&self, group: u32) -> u64 {
        self.leaders.range((group, 0)..=(group, u64::MAX)).next_back().map_or(0, |(_, (_, at))| *at)
    }

    /// Whether a node has led a group in any term.
    pub fn has_ever_led(&self, node: usize, group: Option<u32>) -> bool {
        self.leaders.iter().any(|((of, _), (leader, _))| Some(*of) == group && *leader == node)
    }

    /// Whether a node has been the only leader of a group since this time.
    pub fn led_since(&self, node: usize, group: u32, since: u64) -> bool {
        let mut terms = self.leaders.range((group, 0)..=(group, u64::MAX)).rev();
        // The last leader before that time counts, too.
        let mut is_last = true;
        terms.all(|(_, (leader, at))| {
            let counts = *at >= since || is_last;
            is_last = false;
            !counts || *leader == node
        })
    }

    /// Picks one of the entries that [`Self::safe_entries`] returns, by the random number `chance`.
    pub fn safe_entry(&self, node: usize, chance: u64) -> Option<FlushedEntry> {
        let all = self.safe_entries(node);
        (!all.is_empty()).then(|| all[chance as usize % all.len()])
    }

    /// Returns the journal entries that are certainly on a node's disk. So many entries follow each
    /// of them that no crash can excuse its loss.
    pub fn safe_entries(&self, node: usize) -> Vec<FlushedEntry> {
        self.flushed_entries(node, ENTRIES_BEHIND)
    }

    /// Returns the journal entries that a node has flushed, and that are followed by at least
    /// `behind` further entries.
    pub fn flushed_entries(&self, node: usize, behind: usize) -> Vec<FlushedEntry> {
        let mut found = Vec::new();
        for ((_, group), written) in self.written.range((node, 0)..(node + 1, 0)) {
            let flushed = self.flushed.get(&(node, *group)).copied().unwrap_or(0);
            let safe = written.len().saturating_sub(behind);
            let on_disk = written[..safe].iter().flatten();
            found.extend(on_disk.filter(|entry| entry.end() <= flushed).map(|entry| {
                FlushedEntry {
                    group: RaftGroupId(*group),
                    position: Position(entry.position),
                    bytes: entry.bytes,
                }
            }));
        }
        found
    }

    /// Whether any node has applied the entry at this position.
    pub fn is_committed(&self, group: RaftGroupId, position: Position) -> bool {
        let committed = self.committed.get(&group.0).map_or(&[][..], Vec::as_slice);
        committed.iter().rev().flatten().any(|entry| entry.position == position.0)
    }

    /// A process has ended. Its unfinished writes may be on disk or not, and the data that they
    /// replace may still be there.
    pub fn restarted(&mut self, node: usize) {
        for ((of, group), written) in &mut self.written {
            let flushed = self.flushed.get(&(*of, *group)).copied().unwrap_or(0);
            for entry in written.iter_mut().rev().filter(|_| *of == node) {
                if entry.is_none_or(|entry| entry.end() <= flushed) {
                    break;
                }
                *entry = None;
            }
        }
        for (_, compared) in self.compared.iter_mut().filter(|((of, _), _)| *of == node) {
            *compared = 0;
        }
    }

    /// Nothing is written any more. Checks that each disk has exactly the applied entries.
    ///
    /// # Errors
    /// If a disk has something else.
    pub fn at_rest(&self, hosts: &mut [Host]) -> Result<(), String> {
        for (number, host) in hosts.iter_mut().enumerate() {
            let Host { node, disk, rotten, .. } = host;
            let groups = node.iter().flat_map(|node| &node.shards);
            for group in groups.flat_map(|running| running.shard.groups().iter()) {
                let start = group.log.journal.start();
                let end = group.log.applied().end.min(group.log.journal.flush_position());
                let committed = self.committed.get(&group.log.id.0).map_or(&[][..], Vec::as_slice);
                let held = committed
                    .iter()
                    .flatten()
                    .filter(|entry| entry.position >= start.0 && entry.end() <= end.0);
                for entry in held {
                    let segment_bytes = group.log.journal.segment_bytes();
                    let segment = SegmentId(entry.position / segment_bytes);
                    let mut bytes = vec![0; entry.bytes as usize];
                    let read = disk.read(
                        group.log.id,
                        segment,
                        entry.position % segment_bytes,
                        &mut bytes,
                    );
                    let found = read.ok().and(Entry::read(&bytes, Position(entry.position)));
                    let is_rotten = rotten.contains(&(group.log.id, Position(entry.position)));
                    if found.is_none_or(|found| found.crc != entry.crc) && !is_rotten {
                        return Err(format!(
                            "consensus: the disk of node {number} doesn't hold {entry:?} of group \
                             {}",
                            group.log.id
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Whether a page consists of zeros, with which journals mark the unused part of a segment.
pub fn is_clear(buffer: &Buffer) -> bool {
    buffer.bytes().iter().all(|byte| *byte == 0)
}
