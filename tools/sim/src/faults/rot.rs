//! Bits that flip on a disk long after they were written, and sectors that become unreadable.
//!
//! An entry that is damaged on a majority of its nodes is lost, and nothing is promised for it. So
//! no entry is ever damaged on a majority.
//!
//! There is a second limit. A starting node must read all entries after its last checkpoint. If one
//! of them is damaged and perhaps no other node has it, the start needs a leader among the other
//! nodes. That is so if the entry was never committed, or if the others have already trimmed it.
//! Until the node gets help, it takes part in no group. So a majority of a group's nodes must never
//! be in this situation, not even because of different entries or groups. A node that waits for a
//! snapshot counts as one of them.

use crate::base::{Event, Fault, Lie};
use crate::checkers::consensus::FlushedEntry;
use crate::machine::Host;
use crate::world::World;
use hutong_core::journal::format::Entry;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

impl World {
    /// Flips a bit on a disk.
    pub fn rot(&mut self) {
        self.after(self.plan.rot_every, Event::Fault(Fault::Rot));
        let node = self.random_node();
        let chance = self.random.next();
        let entry = self.checks.consensus.safe_entry(node, chance);
        if let Some(entry) = entry {
            self.rot_entry(node, entry);
        }
    }

    /// After a node of a cluster was killed, sometimes damages one of the last journal entries that
    /// it had flushed. At its next start, the node must not mistake that for an incomplete last
    /// write.
    pub fn rot_tail(&mut self, node: usize) {
        if !self.plan.lasting.sectors || !self.is_cluster() || !self.is_loaded() {
            return;
        }
        let entries = self.checks.consensus.flushed_entries(node, 0);
        let groups = entries.chunk_by(|one, next| one.group == next.group);
        let last = Vec::from_iter(groups.flat_map(|group| group.iter().rev().take(2).copied()));
        if !last.is_empty() && self.random.chance(50) {
            let entry = self.random.pick(&last);
            self.rot_entry(node, entry);
        }
    }

    fn rot_entry(&mut self, node: usize, entry: FlushedEntry) {
        let FlushedEntry { group, position, bytes } = entry;
        if !self.may_rot(node, group, position) {
            return;
        }
        if self.plan.lasting.sectors && self.random.chance(75) {
            return self.ruin_sector(node, group, position, bytes);
        }
        let host = &mut self.hosts[node];
        // Small entries are mostly padding, where damage has no effect. So the bit is usually in
        // the used part.
        let found = host.disk.entry(group, position);
        let used = found.map(|bytes| Entry::of_buffer(&bytes, position).used_bytes() as u32);
        let bytes = used.filter(|_| self.random.chance(95)).unwrap_or(bytes);
        if host.disk.rot(group, position, bytes, &mut self.random) {
            self.note_rotten(node, group, position);
            self.report.counts.rotten += 1;
            self.trace.event(self.now, &[60, node as u64, position.0], || {
                format!("a bit flips on node {node} in group {group}'s entry at {position}")
            });
        }
    }

    fn ruin_sector(&mut self, node: usize, group: RaftGroupId, position: Position, bytes: u32) {
        let at = Position(position.0 + self.random.below(bytes.into()));
        let disk = &mut self.hosts[node].disk;
        if !disk.ruin_sector(group, at) {
            return;
        }
        if self.lie == Lie::LosesNeighbour {
            disk.ruin_sector(group, Position(position.0 + u64::from(bytes)));
        }
        self.note_rotten(node, group, position);
        self.report.lasting.sectors += 1;
        self.trace.event(self.now, &[67, node as u64, at.0], || {
            format!("a sector is unreadable on node {node} in group {group}'s entry at {position}")
        });
    }

    /// Records that a node's journal entry was damaged, so that the checkers allow for it.
    pub(super) fn note_rotten(&mut self, node: usize, group: RaftGroupId, position: Position) {
        self.hosts[node].rotten.push((group, position));
        self.hosts[node].ever_rotten.insert((group, position));
    }

    /// Whether this entry may be damaged on this node. It must stay intact on a majority, and a
    /// majority of its group must still be able to start.
    pub(super) fn may_rot(&self, node: usize, group: RaftGroupId, position: Position) -> bool {
        if !self.is_cluster() {
            return true;
        }
        if !matches!(self.lie, Lie::Honest | Lie::SkipsRepair) {
            // If a disk lies, its effects must not be confused with those of old disks.
            return false;
        }
        let copies = self.copies_at_rest(group);
        let minority = copies.saturating_sub(1) / 2;
        let others = self.hosts.iter().enumerate().filter(|(other, _)| *other != node);
        let others = others.map(|(_, host)| host);
        if others.clone().any(|host| !host.disk.dense.damaged.is_empty()) {
            // This node may have the only other copy of what is lost there.
            return false;
        }
        let same = others.clone().filter(|host| host.rotten.contains(&(group, position))).count();
        let may_lack = self.plan.trims() || !self.checks.consensus.is_committed(group, position);
        let waits = may_lack && is_read_at_start(&self.hosts[node], group, position);
        let is_alone = others.filter(|host| needs_others(host)).count() < minority;
        same < minority && (!waits || is_alone)
    }
}

/// Whether a start would read this entry.
fn is_read_at_start(host: &Host, group: RaftGroupId, position: Position) -> bool {
    position >= host.disk.read_from(group)
}

/// Whether a start would find damaged entries, or a group without a journal.
fn needs_others(host: &Host) -> bool {
    let mut rotten = host.rotten.iter();
    host.replicas().any(|group| group.is_installing())
        || host.disk.groups_here().any(|group| host.disk.is_discarded(group))
        || rotten.any(|(group, position)| is_read_at_start(host, *group, *position))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Options, RARE};

    #[test]
    fn damage_in_different_groups_never_lets_a_majority_wait_at_its_start() {
        let mut world = World::new(&Options::new(1, 3));
        world.plan.spares = 0;
        world.plan.change_every = RARE;
        assert!(world.may_rot(0, RaftGroupId(0), Position(4096)));
        world.hosts[1].rotten.push((RaftGroupId(1), Position(8192)));
        assert!(!world.may_rot(0, RaftGroupId(0), Position(4096)));
    }
}
