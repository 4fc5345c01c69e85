//! A node loses its disk for good. Its process ends, and another node will replace it.

use crate::base::{Event, Fault, Lie, SECOND};
use crate::machine::{holds, replicas};
use crate::world::World;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;

impl World {
    /// Chooses the node, if the cluster can survive that now. Its process must be killed next.
    pub fn choose_wiped(&mut self) -> Option<usize> {
        let may_wipe = self.may_lose_a_disk() && !self.may_need_a_snapshot();
        let node = self.dispensable_node().filter(|_| may_wipe);
        let Some(node) = node else {
            self.after(SECOND, Event::Fault(Fault::Wipe));
            return None;
        };
        self.trace.event(self.now, &[63, node as u64], || format!("node {node} loses its disk"));
        self.report.counts.wipes += 1;
        self.hosts[node].is_gone = true;
        self.hosts[node].is_used_up = true;
        Some(node)
    }

    /// Destroys that node's disk.
    pub fn wipe(&mut self, node: usize) {
        let groups: Vec<RaftGroupId> = self.hosts[node].disk.groups_here().collect();
        self.checks.wiped(node, &groups);
        self.hosts[node].disk.wipe();
        self.hosts[node].rotten.clear();
        if self.lie == Lie::KeepsPlace {
            let groups = (0..self.plan.groups).map(RaftGroupId);
            let first = groups.filter(|group| holds(&self.plan, node, *group)).collect::<Vec<_>>();
            self.hosts[node].disk.begin_with(&first);
            self.hosts[node].is_gone = false;
            self.hosts[node].is_used_up = false;
        }
    }

    /// Whether a replica lacks entries that another one may trim. It discards its journal for a
    /// snapshot then, which counts as a failure, too.
    fn may_need_a_snapshot(&self) -> bool {
        let segment = |at: Position| at.0 / self.plan.segment_bytes;
        replicas(&self.hosts).any(|(_, behind)| {
            let mut others =
                replicas(&self.hosts).filter(|(_, other)| other.log.id == behind.log.id);
            others.any(|(_, other)| {
                segment(other.log.applied().end) > segment(behind.log.journal.flush_position())
            })
        })
    }
}
