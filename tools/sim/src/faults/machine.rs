//! Faults of a machine: its process is stopped or gets no CPU time, its disk hangs, is full or
//! fails, or its clock is changed.

use crate::base::{Event, Fault, MS, SECOND, ShardAddress};
use crate::world::World;
use hutong_core::shard::input::Input;

/// How long a node may take to stop. In a cluster, a clean stop may be impossible because a group
/// has no leader.
const STOP_TIMEOUT: u64 = 5 * SECOND;
/// The mean time for which a node stays off so that it needs a snapshot.
const LONG_ABSENCE: u64 = 25 * SECOND;

impl World {
    pub fn stall(&mut self) {
        let node = self.random_node();
        if self.random.chance(60) {
            self.hosts[node].stalled_until = self.now + self.random.around(2 * SECOND);
        } else {
            self.hosts[node].slow_until = self.now + self.random.around(4 * SECOND);
        }
        let until = self.hosts[node].stalled_until;
        self.trace.event(self.now, &[54, node as u64, until], || {
            format!("the disk of node {node} stands still to {until}, or is slow")
        });
        self.after(self.plan.stall_every, Event::Fault(Fault::Stall));
    }

    pub fn pause_node(&mut self) {
        if !self.is_cluster() {
            return;
        }
        let node = self.random_node();
        self.pause(node, self.plan.pause_for);
        self.after(self.plan.pause_every, Event::Fault(Fault::Pause));
    }

    pub fn fill_disk(&mut self) {
        // The nodes have equal journals, so their disks may fill up at the same time.
        let all = self.is_cluster() && self.random.chance(30);
        let node = self.random_node();
        let lasts = self.random.around(if all { 12 * SECOND } else { 5 * SECOND });
        // A node with a smaller disk stays behind until the others have deleted records.
        let is_small = self.is_cluster() && !all && self.random.chance(40);
        let until = self.now + if is_small { 5 * lasts } else { lasts };
        for node in if all { 0..self.hosts.len() } else { node..node + 1 } {
            let host = &mut self.hosts[node];
            host.full_until = until;
            host.full_last = until;
            host.disk.dense.reserve = self.plan.segment_bytes;
            host.disk.has_room_for_checkpoints = is_small;
            host.full_since_start = true;
            self.trace.event(self.now, &[55, node as u64, until], || {
                format!("the disk of node {node} is full until {until}")
            });
        }
        for host in self.hosts.iter_mut().filter(|host| host.paused_until > self.now) {
            host.reads_reports_at = Some(host.paused_until);
        }
        self.after(self.plan.full_every, Event::Fault(Fault::Full));
    }

    /// Lets some operations of a disk fail for a short while.
    pub fn fail_disk(&mut self) {
        let node = self.random_node();
        let until = self.now + self.random.around(200 * MS);
        self.hosts[node].failing_until = until;
        self.trace.event(self.now, &[58, node as u64, until], || {
            format!("the disk of node {node} fails until {:.6}", until as f64 / 1e9)
        });
        self.after(self.plan.fail_every, Event::Fault(Fault::Fail));
    }

    /// Changes a wall clock, forward or back.
    pub fn set_clock(&mut self) {
        let node = self.random_node();
        self.step_clock(node, 3000);
        self.after(self.plan.step_every, Event::Fault(Fault::Step));
    }

    fn step_clock(&mut self, node: usize, max_ms: u64) {
        let step = self.random.between(0, 2 * max_ms) as i64 - max_ms as i64;
        self.hosts[node].wallclock_ahead += step;
        self.checks.compaction.clock_steps_ms += step.abs();
    }

    /// Tells a process to stop.
    pub fn stop(&mut self, node: usize) {
        self.trace.event(self.now, &[50, node as u64], || format!("stop node {node}"));
        let cluster = self.is_cluster();
        let host = &mut self.hosts[node];
        host.stopping_since = Some(self.now);
        if cluster {
            let event = Event::StopTimeout { node, life: host.life };
            self.events.push(self.now + STOP_TIMEOUT, event);
        }
        let Some(process) = &mut host.node else { return };
        process.stopping = true;
        for shard in 0..process.shards.len() as u16 {
            self.input(ShardAddress { node, shard }, Input::Shutdown);
        }
    }

    /// A process has ended. Decides when and how it starts again.
    pub fn plan_restart(&mut self, node: usize, clean: bool) {
        if self.random.chance(self.plan.move_percent) {
            self.hosts[node].shards = self.random.between(1, 3) as u16;
        }
        self.topics.forget_leaders(node);
        if self.random.chance(20) && !clean {
            // The clock may change while a machine starts.
            self.step_clock(node, 2000);
        }
        // While one node stays away for long, the others settle and trim what it lacks.
        let is_only =
            self.hosts.iter().filter(|host| host.node.is_none() && !host.is_gone).count() == 1;
        let may_stay =
            self.plan.settling.dwells && self.is_cluster() && self.is_loaded() && is_only;
        let stays = may_stay && self.random.chance(15);
        self.after(if stays { LONG_ABSENCE } else { self.plan.restart }, Event::Start { node });
    }
}
