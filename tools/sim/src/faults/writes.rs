//! A disk returns bytes that were once right, or are right elsewhere: it has lost a write, put one
//! in the wrong place, or has an older copy of one segment. Such bytes may have a valid checksum.
//!
//! Such a fault shows a while after the write, as when a disk's cache drops the data. It hits one
//! node at a time, and only committed entries that `may_rot` allows to be damaged.

use crate::base::{Event, Fault, SECOND};
use crate::checkers::consensus::FlushedEntry;
use crate::world::World;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

/// The mean time between two lost, misdirected or stale writes, in nanoseconds.
const EVERY: u64 = 2 * SECOND;

/// Bytes to put into a group's journal, and the position at which they begin.
#[derive(Debug)]
struct Stretch {
    group: RaftGroupId,
    start: Position,
    bytes: Vec<u8>,
}

/// Injects lost writes, misdirected writes and old copies of segments into the journals.
#[derive(Debug, Default)]
pub struct Writes {
    /// A node, and an earlier copy of one of its segments that will be written over the current
    /// one.
    copy: Option<(usize, Stretch)>,
}

impl Writes {
    /// Causes one lost, misdirected or stale write, if that is possible now, and schedules the
    /// next.
    pub fn strike(&mut self, world: &mut World) {
        world.after(EVERY, Event::Fault(Fault::Write));
        // An entry that a new leader has replaced is the hardest to tell from the right one.
        for node in 0..world.hosts.len() {
            let count = world.random.pick(&[1, 2, usize::MAX]);
            for (group, start, bytes) in world.hosts[node].disk.replaced_entries(count) {
                let stretch = Stretch { group, start, bytes };
                if world.random.chance(40) && world.spoil(node, &stretch, "replaced entries") {
                    return world.report.lasting.revived += 1;
                }
            }
        }
        let node = world.random_node();
        let chances = [world.random.next(), world.random.next()];
        let entries = chances.map(|chance| world.checks.consensus.safe_entry(node, chance));
        let [Some(FlushedEntry { group, position, bytes }), Some(other)] = entries else { return };
        let zeros = Stretch { group, start: position, bytes: vec![0; bytes as usize] };
        match world.random.below(5) {
            0 => world.report.lasting.lost += u64::from(world.spoil(node, &zeros, "a lost write")),
            1 => {
                let Some(entry) = world.hosts[node].disk.entry(group, position) else { return };
                // In another group's journal, the entry even has the right position.
                let to = if other.group == group { other.position } else { position };
                if world.spoil(
                    node,
                    &Stretch { group: other.group, start: to, bytes: entry },
                    "a misdirected write",
                ) {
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
            self.copy = copy.map(|(start, bytes)| (node, Stretch { group, start, bytes }));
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
    /// Overwrites the journal entries within `stretch` on a node's disk, as far as they may be
    /// damaged. Returns whether any entry was changed.
    fn spoil(&mut self, node: usize, stretch: &Stretch, what: &str) -> bool {
        let Stretch { group, start, bytes } = stretch;
        if self.hosts.iter().enumerate().any(|(other, host)| other != node && host.is_damaged()) {
            return false;
        }
        let mut hit = Vec::new();
        for entry in self.checks.consensus.safe_entries(node) {
            let FlushedEntry { group: of, position, bytes: size } = entry;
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
