//! Ends the processes of nodes, and starts them.

use crate::base::{Event, Fault, MS, RACKS, SECOND, ShardAddress};
use crate::machine::{Life, Node};
use crate::run::Run;
use crate::world::{Phase, World};
use hutong_protocol::model::release::FeatureLevel;

/// The mean time between two faults of a whole rack.
pub const RACK_FAULT_EVERY: u64 = 10 * SECOND;

impl Run {
    /// Kills a node or stops it cleanly.
    pub fn crash_or_stop(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.after(world.plan.crash_every, Event::Fault(Fault::Crash));
        if world.is_cluster() && world.random.chance(world.plan.power_percent) {
            return self.crash_all();
        }
        let node = world.random_node();
        let clean =
            world.hosts[node].node.is_some() && world.random.chance(world.plan.clean_percent);
        if clean && world.hosts[node].stopping_since.is_none() {
            world.stop(node);
            return Ok(());
        }
        let was_up = world.hosts[node].is_up();
        self.crash(node)?;
        if was_up {
            self.world.rot_tail(node);
        }
        Ok(())
    }

    /// Kills the nodes of a rack, or cuts them off from the others. Clients still reach them then.
    pub fn lose_rack(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.after(RACK_FAULT_EVERY, Event::Fault(Fault::Rack));
        world.report.racks.lost += 1;
        let rack = world.random.pick(&RACKS);
        let nodes = world.nodes_in(rack);
        if world.random.chance(50) {
            return nodes.into_iter().try_for_each(|node| self.crash(node));
        }
        let until = world.now + world.random.around(3 * SECOND);
        self.network.cut_off(world, &nodes, until);
        Ok(())
    }

    /// Kills all processes.
    pub fn crash_all(&mut self) -> Result<(), String> {
        (0..self.world.hosts.len()).try_for_each(|node| self.crash(node))
    }

    /// All shards of a node have stopped, so its process ends. No data may be lost.
    pub fn stopped(&mut self, node: usize) -> Result<(), String> {
        let world = &mut self.world;
        world.trace.event(world.now, &[51, node as u64], || format!("node {node} has stopped"));
        world.report.counts.clean_stops += 1;
        world.checks.stopped(node);
        self.end_life(node, true)
    }

    /// Kills a process, if it runs.
    pub fn crash(&mut self, node: usize) -> Result<(), String> {
        let world = &mut self.world;
        if world.hosts[node].node.is_none() {
            return Ok(());
        }
        world.trace.event(world.now, &[52, node as u64], || format!("node {node} crashes"));
        world.report.counts.crashes += 1;
        let alone = !world.is_cluster();
        world.checks.crashed(node, alone, world.now);
        self.end_life(node, false)
    }

    /// A shard ends its process because its disk has failed. It is started again later.
    ///
    /// # Errors
    /// If the disk hasn't failed.
    pub fn gives_up(&mut self, place: ShardAddress, reason: &str) -> Result<(), String> {
        let world = &mut self.world;
        if world.hosts[place.node].failed_at.is_none() {
            return Err(format!("fatal: {place:?}: {reason}"));
        }
        world.report.counts.disk_failures += 1;
        world.trace.event(world.now, &[59], || format!("{place:?} gives up: {reason}"));
        self.crash(place.node)
    }

    fn end_life(&mut self, node: usize, clean: bool) -> Result<(), String> {
        let world = &mut self.world;
        world.upset(world.now);
        let host = &mut world.hosts[node];
        host.node = None;
        host.life += 1;
        host.stopping_since = None;
        host.starting_since = None;
        // After a clean stop, only reads and the creation of future segments can still be in
        // progress.
        host.disk.crash(&mut world.random);
        host.recall_damage();
        host.repairing.clear();
        world.end_work(node)?;
        self.network.hang_up(world, node);
        world.checks.transactions.restarted(node, world.now);
        let of_node = world.connections.iter().filter(|(_, c)| c.place.node == node);
        let connections: Vec<u64> = of_node.map(|(id, _)| *id).collect();
        for id in connections {
            self.world.answer_early(id)?;
            // Responses that were already sent may still arrive.
            while self.world.random.chance(50)
                && self
                    .world
                    .connections
                    .get(&id)
                    .is_some_and(|connection| !connection.to_client.is_empty())
            {
                self.clients.hand_over(&mut self.world, id);
            }
            if let Some(connection) = self.world.connections.remove(&id) {
                self.clients.disconnected(connection.client, id);
            }
        }
        self.world.plan_restart(node, clean);
        Ok(())
    }

    /// Starts a node's process.
    pub fn start(&mut self, node: usize) -> Result<(), String> {
        let others = self.heard_by(node);
        let world = &mut self.world;
        let seed = world.random.next();
        let now = world.clocks(node);
        if world.hosts[node].is_gone || world.hosts[node].node.is_some() || !world.may_start(node) {
            return Ok(());
        }
        let host = &world.hosts[node];
        if host.failing_until > world.now {
            // The process can't read its disk, so it fails to start, and is started again later.
            world.events.push(host.failing_until, Event::Start { node });
            return Ok(());
        }
        // This is also needed if no damage is known. If a node has dropped a group but its process
        // ended before the files were deleted, the group is back.
        let repaired = world.repair_at_start(node, &others)?;
        world.hosts[node].awaits_others = repaired.is_none();
        let Some(discarded) = repaired else {
            world.give_at_start(node, &others)?;
            world.events.push(world.now + SECOND, Event::Start { node });
            return Ok(());
        };
        let cluster = world.is_cluster();
        let release = world.next_release();
        let formed_level = world.releases.formed;
        let life = Life { now, seed, release, formed_level };
        let host = &mut world.hosts[node];
        host.failed_at = None;
        host.starting_since = Some(world.now);
        let shards = host.shards;
        let disk = &mut host.disk;
        let started = Node::start(&world.plan, node, shards, disk, &discarded, life);
        let process = match started {
            Err(why) if !cluster && !host.rotten.is_empty() => {
                // A single node can't get damaged entries from others, so refusing to start is
                // right.
                world.trace.event(world.now, &[61, node as u64], || why);
                world.phase = Phase::Done;
                return Ok(());
            }
            started => started?,
        };
        host.node = Some(process);
        world.upset(world.now);
        world.trace.event(world.now, &[53, node as u64, u64::from(shards)], || {
            format!("node {node} starts with {shards} shards")
        });
        for shard in 0..shards {
            world.schedule_turn(ShardAddress { node, shard }, MS);
        }
        Ok(())
    }

    /// The other nodes that a node can ask at the moment.
    fn heard_by(&self, node: usize) -> Vec<usize> {
        let World { hosts, now, .. } = &self.world;
        let is_heard = |other: &usize| {
            let host = &hosts[*other];
            let is_there = host.is_up() || (host.awaits_others && !host.is_gone);
            is_there && host.paused_until <= *now && !self.network.are_apart(node, *other, *now)
        };
        (0..hosts.len()).filter(|other| *other != node).filter(is_heard).collect()
    }

    /// Turns off nodes for good after the cluster has forgotten them.
    pub fn turn_off_forgotten(&mut self) -> Result<(), String> {
        for node in 0..self.world.hosts.len() {
            if self.world.is_forgotten(node) && !self.world.hosts[node].is_used_up {
                self.world.hosts[node].is_gone = true;
                self.world.hosts[node].is_used_up = true;
                self.crash(node)?;
            }
        }
        Ok(())
    }

    /// Once data directories are marked, their nodes refuse one that runs the older release. The
    /// operator then does what the log says, and starts that node with the newest one. Runs with
    /// transactions or queues may be short, so their operator doesn't wait for that.
    pub fn upgrade_refused(&mut self) -> Result<(), String> {
        let plan = &self.world.plan;
        if !self.world.is_any_marked() && plan.transactions.is_none() && plan.share_groups == 0 {
            return Ok(());
        }
        for node in 0..self.world.hosts.len() {
            let first = self.world.hosts[node].running().next();
            if first
                .is_some_and(|running| running.shard.config().release.level < FeatureLevel::NEWEST)
            {
                self.crash(node)?;
            }
        }
        Ok(())
    }
}
