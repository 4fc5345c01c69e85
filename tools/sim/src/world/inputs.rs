//! Gets inputs to the shards, lets them take their turns, and notes what they wait for.

use crate::base::{MS, ShardAddress, ShardEvent};
use crate::machine::Running;
use crate::world::World;
use hutong_core::shard::input::Input;
use hutong_core::shard::message::ShardMessage;
use hutong_protocol::model::ids::{ConnectionId, ListenerId, ShardId};
use hutong_protocol::model::time::Time;
use hutong_protocol::security::names::TlsPeer;

/// How long after an input a turn may begin.
const TURN_SPREAD: u64 = 30_000;

impl World {
    /// Delivers an input to a shard.
    pub fn input(&mut self, place: ShardAddress, input: Input) {
        let Some(running) = self.running(place) else { return };
        running.inbox.push_back(input);
        self.schedule_turn(place, TURN_SPREAD);
    }

    pub fn schedule_turn(&mut self, place: ShardAddress, spread: u64) {
        let at = self.now + 1 + self.random.below(spread);
        if self
            .running(place)
            .is_some_and(|running| !std::mem::replace(&mut running.turn_scheduled, true))
        {
            self.schedule(at, place, ShardEvent::Turn);
        }
    }

    pub fn running(&mut self, place: ShardAddress) -> Option<&mut Running> {
        self.hosts[place.node].node.as_mut()?.shards.get_mut(usize::from(place.shard))
    }

    pub fn wake(&mut self, place: ShardAddress, at: u64) {
        let Some(running) = self.running(place) else { return };
        if running.wake_at == at {
            running.wake_at = u64::MAX;
            self.schedule_turn(place, TURN_SPREAD);
        }
    }

    pub fn plan_wake(&mut self, place: ShardAddress, deadline: u64) {
        let at = self.hosts[place.node].moment(deadline);
        if deadline <= self.clocks(place.node).time.0 {
            self.schedule_turn(place, TURN_SPREAD);
        } else if deadline < Time::NEVER.0
            && let Some(running) = self.running(place)
            && running.wake_at != at
        {
            running.wake_at = at;
            self.schedule(at, place, ShardEvent::Wake { at });
        }
    }

    pub fn ready(&mut self, place: ShardAddress) -> Result<(), String> {
        self.trace.event(self.now, &[6, u64::from(place.shard)], || format!("{place:?} is ready"));
        let now = self.now;
        let Some(running) = self.running(place) else { return Ok(()) };
        running.ready_at = now;
        if std::mem::replace(&mut running.ready, true) {
            return Err(format!("contract: {place:?} is ready twice"));
        }
        let host = &mut self.hosts[place.node];
        if host.is_ready() {
            host.starting_since = None;
        }
        Ok(())
    }

    pub fn send_message(&mut self, place: ShardAddress, to: ShardId, message: ShardMessage) {
        let delay = self.random.around(MS / 20);
        let node = place.node;
        let from = ShardId(place.shard);
        let Some(process) = &mut self.hosts[node].node else { return };
        let lane = process.mesh.entry((from.0, to.0)).or_default();
        lane.last_at = lane.last_at.max(self.now + delay);
        lane.messages.push_back(message);
        let at = lane.last_at;
        self.schedule(at, ShardAddress { node, shard: to.0 }, ShardEvent::Mesh { from });
    }

    pub fn deliver_message(&mut self, to: ShardAddress, from: ShardId) {
        let Some(process) = &mut self.hosts[to.node].node else { return };
        let lane = process.mesh.get_mut(&(from.0, to.shard));
        let Some(message) = lane.and_then(|lane| lane.messages.pop_front()) else { return };
        self.input(to, Input::FromShard { from, message });
    }

    /// Tells a shard of a connection that it has accepted. `peer` only counts with security.
    pub fn accept(&mut self, place: ShardAddress, id: u64, listener: ListenerId, peer: TlsPeer) {
        let connection = ConnectionId(id);
        let host = if self.plan.secured { format!("192.0.2.{}", id % 256) } else { String::new() };
        self.input(place, Input::ConnectionOpened { connection, host, listener });
        if self.plan.secured {
            self.input(place, Input::Secured { connection, peer });
        }
    }

    /// When a disk is done with work that takes this time on average.
    pub(super) fn disk_done_at(&mut self, node: usize, mean: u64) -> u64 {
        let slow = if self.hosts[node].slow_until > self.now { 20 } else { 1 };
        self.now + self.random.around(mean) * slow
    }

    /// A shard begins to wait for a read.
    pub(super) fn read_begins(&mut self, place: ShardAddress) {
        self.running(place).expect("it has asked").reads += 1;
    }

    /// A read is done.
    pub(super) fn read_ends(&mut self, place: ShardAddress) {
        let now = self.now;
        let running = self.running(place).expect("reads end with their process");
        running.reads -= 1;
        running.last_read_at = now;
    }
}
