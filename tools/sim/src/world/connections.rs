//! The clients' connections: opens and closes them, and carries their requests to the shards.

use bytes::Bytes;
use kafka_protocol::protocol::Request;

use crate::base::{Event, MS, SECOND, ShardAddress, ShardEvent};
use crate::kafka::{Asked, Circumstances, Connection, What, wire};
use crate::machine::access::{FIRST_LISTENER, LOAD_USER};
use crate::world::World;
use hutong_core::shard::input::Input;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_protocol::security::names::TlsPeer;

impl World {
    /// Connects a client to a shard, if that accepts connections. In a cluster, a shard accepts
    /// them before it can answer.
    pub fn connect(&mut self, number: usize, place: ShardAddress) -> Option<u64> {
        self.connect_as(number, place, FIRST_LISTENER, TlsPeer::User(LOAD_USER.into()))
    }

    /// Like `connect`, but to this listener and with this certificate.
    pub fn connect_as(
        &mut self,
        number: usize,
        place: ShardAddress,
        listener: ListenerId,
        peer: TlsPeer,
    ) -> Option<u64> {
        let early = self.is_cluster() && self.random.chance(20);
        let accepts = self.running(place).is_some_and(|shard| shard.ready || early);
        if !accepts || !self.hosts[place.node].is_up() {
            self.topics.stale |= self.is_cluster();
            return None;
        }
        let id = self.next_connection;
        self.next_connection += 1;
        self.connections.insert(id, Connection { client: number, place, ..Connection::default() });
        self.accept(place, id, listener, peer);
        Some(id)
    }

    /// Sends a request.
    pub fn ask<R: Request>(
        &mut self,
        id: u64,
        version: i16,
        what: What,
        timeout: Option<u64>,
        body: &R,
    ) {
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        self.report.counts.requests += 1;
        self.trace.event(self.now, &[20, id, correlation as u64], || {
            format!("connection {id} asks {correlation}: {what:.150?}")
        });
        let frame = wire::request(version, correlation, body);
        self.ask_frame(id, correlation, version, what, timeout, frame);
    }

    /// Sends a request that is already encoded as a frame.
    pub fn ask_frame(
        &mut self,
        id: u64,
        correlation: i32,
        version: i16,
        what: What,
        timeout: Option<u64>,
        frame: Bytes,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if matches!(what, What::Produce { acks: 0, .. }) {
            connection.may_be_closed = true;
        } else {
            let place = connection.place;
            let sent_at = self.now;
            let arrived_at = None;
            let answer_by = None;
            let asked = Asked {
                place,
                correlation,
                version,
                what,
                sent_at,
                timeout,
                arrived_at,
                at_arrival: Circumstances::default(),
                answer_by,
            };
            connection.awaiting.push_back(asked);
        }
        self.send(id, correlation, frame);
    }

    /// Lets the next requests of a connection arrive after about this time.
    pub fn hold_up(&mut self, id: u64, mean: u64) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let until = self.now + self.random.around(mean);
        connection.last_request_at = connection.last_request_at.max(until);
    }

    /// Sends any bytes.
    pub fn send(&mut self, id: u64, correlation: i32, frame: Bytes) {
        let delay = self.random.around(MS / 10);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.to_node.push_back((correlation, frame));
        connection.last_request_at = connection.last_request_at.max(self.now + delay);
        self.events.push(connection.last_request_at, Event::Request { connection: id });
    }

    /// Delivers one or more frames to the node, unless it has paused reading.
    pub fn deliver_request(&mut self, id: u64) {
        let now = self.now;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.paused || connection.closing {
            return;
        }
        let mut frames = Vec::new();
        // After a pause, one event stands for all frames that have waited.
        let count = if connection.paused_at > 0 { usize::MAX } else { 1 };
        for _ in 0..count.min(connection.to_node.len()) {
            let Some((correlation, frame)) = connection.to_node.pop_front() else { break };
            frames.extend_from_slice(&frame);
            let asked =
                connection.awaiting.iter_mut().rev().find(|asked| asked.correlation == correlation);
            if let Some(asked) = asked {
                asked.arrived_at = Some(now);
                if let Some(timeout) = asked.timeout {
                    connection.last_answer_by = connection.last_answer_by.max(now + timeout);
                    asked.answer_by = Some(connection.last_answer_by);
                }
            }
        }
        let place = connection.place;
        if !frames.is_empty() {
            self.note_circumstances(id);
            let connection = ConnectionId(id);
            self.input(place, Input::Frames { connection, frames: frames.into() });
        }
        self.follow_with_close(id);
    }

    /// Lets the close of a connection arrive soon after its last request.
    pub fn follow_with_close(&mut self, id: u64) {
        if self
            .connections
            .get(&id)
            .is_some_and(|connection| connection.is_half_closed && connection.to_node.is_empty())
            && let Some(connection) = self.connections.remove(&id)
        {
            let at = self.now + self.random.below(300 * MS);
            self.schedule(at, connection.place, ShardEvent::HangUp { connection: id });
        }
    }

    pub fn schedule_responses(&mut self, id: u64) {
        let slow = if self.random.chance(2) { 100 } else { 1 };
        let delay = self.random.around(MS / 10) * slow;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.last_response_at = connection.last_response_at.max(self.now + delay);
        self.events.push(connection.last_response_at, Event::Response { connection: id });
    }

    /// Closes a client's connection. Frames that haven't reached the node yet are lost. The node
    /// may learn of it much later. The client isn't told.
    pub fn disconnect(&mut self, id: u64) {
        let Some(connection) = self.connections.remove(&id) else { return };
        self.trace.event(self.now, &[56, id], || format!("connection {id} ends"));
        if self.is_loaded() && self.random.chance(5) {
            let at = self.now + self.random.around(SECOND);
            self.schedule(at, connection.place, ShardEvent::HangUp { connection: id });
        } else {
            let input = Input::ConnectionClosed { connection: ConnectionId(id) };
            self.input(connection.place, input);
        }
    }
}
