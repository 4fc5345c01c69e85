//! A disk returns bytes that were once right, or are right elsewhere: it has lost a write, put one
//! in the wrong place, or has an older copy of one segment. Such bytes may have a valid checksum.
//!
//! The fault shows a while after the write, as when a disk's cache gives it up. It hits one node at
//! a time, and only committed entries, within the limits of `rot`.

use crate::base::{Event, Fault, SECOND};
use crate::world::World;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// The mean time between two of these faults.
const EVERY: u64 = 2 * SECOND;

/// Bytes, and their place in a journal.
type Stretch = (RaftGroupId, Position, Vec<u8>);

/// The state of these faults.
#[derive(Debug, Default)]
pub struct Writes {
    /// The copy of a segment that is put back next, and its node.
    copy: Option<(usize, Stretch)>,
}

impl Writes {
    /// Causes one of these faults, if that is possible now.
    pub fn strike(&mut self, world: &mut World) {
        world.after(EVERY, Event::Fault(Fault::Write));
        // An entry that a new leader has replaced is the hardest to tell from the right one.
        for node in 0..world.hosts.len() {
            let count = world.random.pick(&[1, 2, usize::MAX]);
            for stretch in world.hosts[node].disk.replaced_entries(count) {
                if world.random.chance(40) && world.spoil(node, &stretch, "replaced entries") {
                    return world.report.lasting.revived += 1;
                }
            }
        }
        let (node, chances) = (world.random_node(), [world.random.next(), world.random.next()]);
        let entries = chances.map(|chance| world.checks.consensus.safe_entry(node, chance));
        let [Some((group, position, bytes)), Some((other, elsewhere, _))] = entries else { return };
        let zeros = (group, position, vec![0; bytes as usize]);
        match world.random.below(5) {
            0 => world.report.lasting.lost += u64::from(world.spoil(node, &zeros, "a lost write")),
            1 => {
                let Some(entry) = world.hosts[node].disk.entry(group, position) else { return };
                // In another group's journal, the entry even has the right position.
                let to = if other == group { elsewhere } else { position };
                if world.spoil(node, &(other, to, entry), "a misdirected write") {
                    world.spoil(node, &zeros, "a lost write");
                    world.report.lasting.misdirected += 1;
                }
            }
            _ => self.copy_or_put_back(world, node, group),
        }
    }

    fn copy_or_put_back(&mut self, world: &mut World, node: usize, group: RaftGroupId) {
        let Some((node, stretch)) = &self.copy else {
            let host = &world.hosts[node];
            let copy = host.reach(group).and_then(|reach| host.disk.segment_at(group, reach.end));
            self.copy = copy.map(|(start, bytes)| (node, (group, start, bytes)));
            return;
        };
        let is_back = world.spoil(*node, stretch, "an old segment");
        world.report.lasting.old_segments += u64::from(is_back);
        if is_back || world.random.chance(20) {
            self.copy = None;
        }
    }
}

impl World {
    /// Puts bytes over those entries in their place that may be damaged. Returns whether any was.
    fn spoil(&mut self, node: usize, (group, start, bytes): &Stretch, what: &str) -> bool {
        if self.hosts.iter().enumerate().any(|(other, host)| other != node && host.is_damaged()) {
            return false;
        }
        let mut hit = Vec::new();
        for (of, position, size) in self.checks.consensus.safe_entries(node) {
            let from = position.0.max(start.0);
            let to = (position.0 + u64::from(size)).min(start.0 + bytes.len() as u64);
            if of != *group || from >= to || !self.checks.consensus.is_committed(of, position) {
                continue;
            }
            let part = &bytes[(from - start.0) as usize..(to - start.0) as usize];
            if self.may_rot(node, of, position)
                && self.hosts[node].disk.overwrite(of, Position(from), part)
            {
                self.note_rotten(node, of, position);
                hit.push(position);
            }
        }
        let Some(first) = hit.first() else { return false };
        self.trace.event(self.now, &[66, node as u64, first.0], || {
            format!("node {node} has {what} in {} entries of group {group} from {first}", hit.len())
        });
        if self.is_cluster() && self.random.chance(20) {
            self.crash_at(self.now, node);
        }
        true
    }
}
