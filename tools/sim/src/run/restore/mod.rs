//! A backup during a run with transactions, and its restore after the run.
//!
//! Each group of one node is copied at another moment and in any order, so that a coordinator may
//! be ahead of its participants or behind them. `copy` runs the restored node, and `checks` has its
//! rules.

mod checks;
mod copy;

use crate::base::{Lie, MS, Options, Plan, Random, SECOND};
use crate::disk::Disk;
use crate::machine::holds;
use crate::world::World;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Now;

/// A backup that is planned, under way or complete.
pub struct Backup {
    /// Its own numbers, so that a run is the same with a backup and without.
    random: Random,
    node: usize,
    /// The groups that are still to be copied, the next one last.
    left: Vec<RaftGroupId>,
    next_at: u64,
    /// The mean time between the copies of two groups.
    pause: u64,
    disk: Disk,
    /// The node's clocks when the last group was copied.
    ended: Option<Now>,
}

impl Backup {
    /// Plans a backup, unless the copied node may leave its cluster, clients must log in, or a bug
    /// is planted.
    pub fn plan(options: &Options, plan: &Plan) -> Option<Backup> {
        if plan.transactions.is_none()
            || plan.has_changes()
            || plan.secured
            || options.lie != Lie::Honest
        {
            return None;
        }
        let mut random = Random::new(options.seed ^ 0x6261_636b_7570);
        let node = random.below(plan.nodes as u64) as usize;
        let groups = (0..plan.groups).map(RaftGroupId);
        let mut left: Vec<RaftGroupId> = groups.filter(|group| holds(plan, node, *group)).collect();
        left.sort_by_cached_key(|_| random.next());
        let next_at = random.between(plan.faults_for / 4, plan.faults_for * 3 / 4);
        let pause = random.pick(&[20 * MS, 300 * MS, SECOND]);
        let disk = Disk::new(plan.segment_bytes, std::iter::empty(), Lie::Honest);
        Some(Backup { random, node, left, next_at, pause, disk, ended: None })
    }

    /// Copies the next group if its time has come. As in a real backup, only committed entries are
    /// copied, and no damaged ones.
    pub fn go_on(&mut self, world: &World) {
        let Some(&id) = self.left.last().filter(|_| self.next_at <= world.now) else { return };
        let host = &world.hosts[self.node];
        let is_committed = host.held(id).is_some_and(|group| {
            !group.is_installing()
                && group.log.last_entry().index == group.log.applied().index
                && group.log.journal.is_at_rest()
        });
        if is_committed && !host.is_damaged() && !host.disk.is_discarded(id) {
            self.disk.put_folder(id, host.disk.folder(id));
            self.left.pop();
            self.next_at = world.now + self.random.around(self.pause);
            self.ended = self.left.is_empty().then(|| host.clocks(world.now));
        }
    }
}
