//! Repairs damaged journals with the help of other nodes, before a process starts.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use crate::base::{MS, ShardAddress};
use crate::checkers::consensus::is_clear;
use crate::machine::{Host, Running, config};
use crate::world::World;
use hutong_core::journal::buffer::Buffer;
use hutong_core::journal::format::Entry;
use hutong_core::shard::peers::wire::repair::{JournalPlace, NotHeld};
use hutong_core::shard::repair::at_start::{
    DamageAtStart, OtherNode, Repaired, RepairedFile, RunningNode, give_held, held,
};
use hutong_core::shard::repair::questions::{gives_snapshot, leads_since};
use hutong_core::shard::start::open::damage_at_start;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId, shard_of_group};
use hutong_protocol::model::position::{Position, Term};

impl World {
    /// Gets the entries from other nodes that a node needs to open its groups. The runtime does
    /// that before it opens a shard. Returns the groups that must be opened without their journals,
    /// or `None` if some groups can't be opened yet.
    ///
    /// # Errors
    /// If journals differ.
    pub fn repair_at_start(
        &mut self,
        node: usize,
        others: &[usize],
    ) -> Result<Option<BTreeSet<RaftGroupId>>, String> {
        let mut discarded = BTreeSet::new();
        if !self.is_cluster() {
            return Ok(Some(discarded));
        }
        for group in self.hosts[node].disk.groups_here().collect::<Vec<_>>() {
            let mut repaired = None;
            loop {
                let Host { disk, shards, .. } = &mut self.hosts[node];
                let shard = shard_of_group(group, *shards);
                let config = config(&self.plan, node, *shards, shard, 0);
                let files = disk.group_files(group);
                let Some(mut damage) = damage_at_start(&config, &files, disk) else { break };
                let position = damage.position();
                match self.repair_some(node, others, &mut damage)? {
                    Repaired::Entries(_) | Repaired::Truncated
                        if repaired.replace(position) != Some(position) => {}
                    Repaired::Entries(_) | Repaired::Truncated | Repaired::Nothing => {
                        return Ok(None);
                    }
                    Repaired::Trimmed => {
                        self.give_at_start(node, others)?;
                        self.report.counts.discarded += 1;
                        discarded.insert(group);
                        break;
                    }
                }
            }
        }
        Ok(Some(discarded))
    }

    /// A node that can't start yet gives the running nodes the entries that they lack, as in the
    /// runtime.
    pub fn give_at_start(&mut self, node: usize, others: &[usize]) -> Result<(), String> {
        let segment_bytes = self.plan.segment_bytes;
        let groups: Vec<RaftGroupId> = self.hosts[node].disk.groups_here().collect();
        for &other in others {
            if !self.hosts[other].is_up() {
                continue;
            }
            for group in &groups {
                let [own, host] = self.hosts.get_disjoint_mut([node, other]).expect("two nodes");
                let mut given_to = GivenTo { host, by: node, entries: 0 };
                give_held(&mut own.disk, segment_bytes, *group, &mut given_to)?;
                let given = given_to.entries;
                if given > 0 {
                    let shard = shard_of_group(*group, self.hosts[other].shards).0;
                    self.schedule_turn(ShardAddress { node: other, shard }, MS);
                    self.trace.event(self.now, &[64, node as u64, other as u64, given], || {
                        format!("node {node} gives {given} entries of group {group} to {other}")
                    });
                }
            }
        }
        Ok(())
    }

    /// Asks one node after the other, until one has the entries.
    fn repair_some(
        &mut self,
        node: usize,
        others: &[usize],
        damage: &mut DamageAtStart,
    ) -> Result<Repaired, String> {
        let group = damage.group;
        let segment_bytes = self.plan.segment_bytes;
        let mut written = Vec::new();
        let mut outcome = Repaired::Nothing;
        let mut votes = Vec::new();
        for &other in others {
            let [own, host] = self.hosts.get_disjoint_mut([node, other]).expect("two nodes");
            let mut giver = Giver { node: NodeId(other as u32), host, segment_bytes };
            let repaired = damage.repair(&mut own.disk, &mut giver, &mut |target, at, bytes| {
                match target {
                    RepairedFile::Segment(SegmentId(segment)) => {
                        written.push((Position(segment * segment_bytes + at), bytes.to_vec()));
                    }
                    RepairedFile::Vote => votes.push((at, bytes.to_vec())),
                }
                Ok(())
            });
            let repaired = repaired.map_err(|why| {
                format!("consensus: node {node} asks node {other} for what is damaged: {why}")
            })?;
            if repaired != Repaired::Nothing {
                outcome = repaired;
            }
            if matches!(repaired, Repaired::Entries(_) | Repaired::Truncated) {
                break;
            }
        }
        self.trace.event(self.now, &[62, node as u64, damage.position().0], || {
            let entries = written.len();
            let at = damage.position();
            format!("node {node}: {entries} entries of group {group} mended at start, up to {at}")
        });
        for (at, slot) in votes {
            self.hosts[node].disk.apply_vote(group, at, &slot);
        }
        for (position, bytes) in &written {
            let host = &mut self.hosts[node];
            let segment = position.0 / segment_bytes;
            let at = position.0 % segment_bytes;
            host.disk.repair(group, SegmentId(segment), at, bytes);
            host.rotten.retain(|place| *place != (group, *position));
            let buffer = Buffer::copy_of(bytes);
            self.checks.consensus.repaired_at_start(node, group, *position, &buffer)?;
            self.report.counts.repaired += u64::from(!is_clear(&buffer));
        }
        if outcome == Repaired::Nothing && damage.has_got_further() {
            return self.repair_some(node, others, damage);
        }
        Ok(outcome)
    }
}

/// A node that is asked for entries. It runs, or it waits to be repaired itself.
struct Giver<'a> {
    node: NodeId,
    host: &'a mut Host,
    segment_bytes: u64,
}

impl OtherNode for Giver<'_> {
    fn node(&self) -> NodeId {
        self.node
    }

    fn journal_start(&mut self, group: RaftGroupId) -> Result<Position, String> {
        if let Some(group) = self.host.held(group) {
            return Ok(group.log.journal.start());
        }
        let files = self.host.disk.has_group(group).then(|| self.host.disk.group_files(group));
        let first = files.and_then(|files| files.segments.first().copied());
        Ok(Position(first.map_or(0, |first| first.0 * self.segment_bytes)))
    }

    fn led(&mut self, place: JournalPlace, term: Term) -> Result<Option<Vec<u8>>, String> {
        Ok(entry_led(self.host, place, term))
    }

    fn held(&mut self, place: JournalPlace) -> Result<Result<Vec<u8>, NotHeld>, String> {
        let mut end = Position(u64::MAX);
        if let Some(group) = self.host.held(place.group) {
            if gives_snapshot(group, &place) {
                return Ok(Err(NotHeld::Trimmed));
            }
            end = if group.is_installing() {
                Position(0)
            } else {
                group.log.journal.flush_position()
            };
        } else if self.host.node.is_some() || !self.host.disk.has_group(place.group) {
            return Ok(Err(NotHeld::Nothing));
        }
        let found = held(&mut self.host.disk, self.segment_bytes, place);
        let found = found.filter(|(at, bytes)| at.0 + bytes.len() as u64 <= end.0);
        Ok(found.map(|(_, bytes)| bytes).ok_or(NotHeld::Nothing))
    }
}

/// A running node that gets the entries which it lacks.
struct GivenTo<'a> {
    host: &'a mut Host,
    by: usize,
    /// The number of entries that it got.
    entries: u64,
}

impl GivenTo<'_> {
    /// The shard that runs a group on that node.
    fn running(&mut self, group: RaftGroupId) -> Option<&mut Running> {
        let node = self.host.node.as_mut()?;
        let shard = usize::from(node.shard_of(group));
        node.shards.get_mut(shard)
    }
}

impl RunningNode for GivenTo<'_> {
    fn damaged(&mut self, group: RaftGroupId) -> Result<Vec<JournalPlace>, String> {
        let running = self.running(group);
        Ok(running.map_or(Vec::new(), |running| running.shard.damaged_everywhere(group)))
    }

    fn give(&mut self, place: JournalPlace, entry: &[u8]) -> Result<(), String> {
        let by = NodeId(self.by as u32);
        if let Some(running) = self.running(place.group) {
            running.shard.take_given(by, place, Bytes::copy_from_slice(entry));
            self.entries += 1;
        }
        Ok(())
    }
}

/// A running node's answer to a request for the next entry. The entry must be committed, or the
/// node must lead the group.
fn entry_led(host: &Host, place: JournalPlace, term: Term) -> Option<Vec<u8>> {
    let Range { start, mut end } = host.reach(place.group)?;
    let group = host.held(place.group)?;
    let journal = &group.log.journal;
    if leads_since(group, term) {
        end = journal.flush_position();
    }
    let at = journal.entry_start(place.at);
    [at, journal.next_segment_start(at)].into_iter().filter(|at| *at >= start).find_map(|at| {
        let bytes = host.disk.entry(place.group, at)?;
        let entry = Entry::of_buffer(&bytes, at);
        let follows = Some(entry.header.previous_crc) == place.previous_crc;
        let is_known = entry.end() <= end;
        (follows && is_known).then_some(bytes)
    })
}
