//! Connections between nodes. Bytes arrive late and in order, or not at all.
//!
//! As with TCP, each connection has two ends and a data flow in each direction. Data never arrives
//! out of order. It only arrives twice if it is sent again on another connection.
//!
//! A connection can break after any byte. Each end notices that at its own time, and one may do so
//! much later than the other. A connection can also transfer nothing for a while and then continue.
//! The same can happen to all connections in one direction between two nodes, while the other
//! direction works. Then nothing arrives, and no node gets an error.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::base::{Event, Fault, MS, SECOND, ShardAddress, lie, peer_frames};
use crate::machine::BASE_PORT;
use crate::machine::access::FIRST_LISTENER;
use crate::world::World;
use hutong_core::shard::input::Input;
use hutong_protocol::kafka::frame::whole_frames;
use hutong_protocol::limits::FRAME_BYTES_MAX;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_protocol::security::names::TlsPeer;

/// How long a dial waits for an answer.
const DIAL_TIMEOUT: u64 = 2 * SECOND;

/// All connections between nodes.
#[derive(Debug, Default)]
pub struct Network {
    links: BTreeMap<u64, Link>,
    ends: BTreeMap<(ShardAddress, u64), (u64, usize)>,
    next: u64,
    /// The time until which nothing arrives, by sender and receiver.
    silent: BTreeMap<(usize, usize), u64>,
}

#[derive(Debug)]
struct Link {
    /// The side that has dialed comes first.
    ends: [End; 2],
    /// The data on its way to each end.
    flows: [Flow; 2],
    /// The time until which nothing is transferred.
    stalled_until: u64,
}

#[derive(Debug)]
struct End {
    place: ShardAddress,
    connection: u64,
    state: State,
    paused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The process doesn't know about the connection yet.
    Dialing,
    Open,
    /// The process has asked to close it.
    Closing,
    Gone,
}

#[derive(Debug, Default)]
struct Flow {
    packets: VecDeque<Packet>,
    last_at: u64,
}

#[derive(Debug)]
enum Packet {
    Opened,
    Bytes(Bytes),
    Closed,
}

impl Network {
    /// The time until which nothing arrives from one node at another one. `None` if it has passed.
    pub fn silent_until(&self, from: usize, to: usize, now: u64) -> Option<u64> {
        self.silent.get(&(from, to)).copied().filter(|until| *until > now)
    }

    /// Whether one of two nodes can't reach the other one, or couldn't at some time after `now`.
    pub fn are_apart(&self, one: usize, other: usize, now: u64) -> bool {
        let silent = |from, to| self.silent_until(from, to, now).is_some();
        silent(one, other) || silent(other, one)
    }

    /// The ids of all connections.
    fn open(&self) -> Vec<u64> {
        self.links.keys().copied().collect()
    }

    fn forget(&mut self, id: u64) {
        for end in self.links.remove(&id).into_iter().flat_map(|link| link.ends) {
            self.ends.remove(&(end.place, end.connection));
        }
    }

    /// A shard dials another node.
    pub fn dial(
        &mut self,
        world: &mut World,
        from: ShardAddress,
        connection: ConnectionId,
        host: &str,
        port: u16,
    ) -> Result<(), String> {
        let node = host.strip_prefix("node-").and_then(|number| number.parse().ok());
        let shard = port.checked_sub(BASE_PORT);
        let (Some(node), Some(shard)) = (node, shard) else {
            return Err(format!("contract: {from:?} dials {host}:{port}, which is no node"));
        };
        let end =
            |place, connection| End { place, connection, state: State::Dialing, paused: false };
        let link = Link {
            ends: [end(from, connection.0), end(ShardAddress { node, shard }, 0)],
            flows: [Flow::default(), Flow::default()],
            stalled_until: 0,
        };
        self.next += 1;
        let id = self.next;
        self.ends.insert((from, connection.0), (id, 0));
        self.links.insert(id, link);
        let at = world.now + delay(world);
        world.events.push(at, Event::Dial { link: id, since: world.now });
        Ok(())
    }

    /// A dial reaches the other node, or fails.
    pub fn dialed(&mut self, world: &mut World, id: u64, since: u64) {
        let Some(link) = self.links.get(&id) else { return };
        let from = link.ends[0].place;
        let to = link.ends[1].place;
        let number = link.ends[0].connection;
        let there = self.silent_until(from.node, to.node, world.now);
        let back = self.silent_until(to.node, from.node, world.now);
        if let Some(until) = there.max(back) {
            let at = until.min(since + DIAL_TIMEOUT) + world.random.between(1, MS);
            if world.now < since + DIAL_TIMEOUT {
                return world.events.push(at, Event::Dial { link: id, since });
            }
            return self.dial_failed(world, id, from, number, "timed out");
        }
        if world.running(to).is_none() {
            return self.dial_failed(world, id, from, number, "connection refused");
        }
        let accepted = world.next_connection;
        world.next_connection += 1;
        world.trace.event(world.now, &[30, id, accepted], || {
            format!("link {id}: {from:?} is connected to {to:?}, as {accepted}")
        });
        let Some(link) = self.links.get_mut(&id) else { return };
        link.ends[1].connection = accepted;
        link.ends[1].state = State::Open;
        self.ends.insert((to, accepted), (id, 1));
        world.accept(to, accepted, FIRST_LISTENER, TlsPeer::Node);
        self.ship(world, id, 0, Packet::Opened);
    }

    fn dial_failed(
        &mut self,
        world: &mut World,
        id: u64,
        from: ShardAddress,
        number: u64,
        why: &str,
    ) {
        self.forget(id);
        let reason = why.to_string();
        world.input(from, Input::DialFailed { connection: ConnectionId(number), reason });
    }

    /// A shard sends bytes to another node.
    ///
    /// # Errors
    /// If they aren't complete frames, or if the shard may not use the connection.
    pub fn send_to_node(
        &mut self,
        world: &mut World,
        place: ShardAddress,
        connection: ConnectionId,
        bytes: Vec<u8>,
    ) -> Result<(), String> {
        let Some(&(id, side)) = self.ends.get(&(place, connection.0)) else {
            return Ok(());
        };
        match whole_frames(&bytes, FRAME_BYTES_MAX) {
            Ok((whole, _)) if whole == bytes.len() => {}
            cut => return Err(format!("contract: {place:?} sends part of a frame: {cut:?}")),
        }
        let link = &self.links[&id];
        if matches!(link.ends[side].state, State::Dialing | State::Closing) {
            return Err(format!("contract: {place:?} sends on link {id}, which isn't open"));
        }
        let other = link.ends[1 - side].state;
        let to = link.ends[1 - side].place;
        world.trace.event(world.now, &[31, id, side as u64, bytes.len() as u64], || {
            format!("  link {id}: {place:?} -> {to:?} {}", peer_frames::describe(&bytes))
        });
        world.trace.bytes(&bytes);
        if other != State::Gone {
            self.ship(world, id, 1 - side, Packet::Bytes(bytes.into()));
        }
        Ok(())
    }

    fn ship(&mut self, world: &mut World, id: u64, to: usize, packet: Packet) {
        let delay = delay(world);
        let Some(link) = self.links.get_mut(&id) else { return };
        let flow = &mut link.flows[to];
        flow.last_at = flow.last_at.max(world.now + delay);
        flow.packets.push_back(packet);
        world.events.push(flow.last_at, Event::Packet { link: id, to });
    }

    /// Delivers something to one end of a connection.
    pub fn packet(&mut self, world: &mut World, id: u64, to: usize) {
        let Some(link) = self.links.get(&id) else { return };
        let sender = link.ends[1 - to].place;
        let receiver = link.ends[to].place;
        let stalled = Some(link.stalled_until).filter(|until| *until > world.now);
        let silent = self.silent_until(sender.node, receiver.node, world.now);
        if let Some(until) = stalled.max(silent) {
            let at = until + world.random.between(1, MS);
            return world.events.push(at, Event::Packet { link: id, to });
        }
        self.arrive_in_parts(world, id, to);
        let Some(link) = self.links.get_mut(&id) else { return };
        let [a, b] = &mut link.ends;
        let (end, other) = if to == 0 { (a, b) } else { (b, a) };
        if end.paused {
            // Delivery continues when the process reads again.
            return;
        }
        let Some(packet) = link.flows[to].packets.pop_front() else { return };
        let connection = ConnectionId(end.connection);
        let sender_connection = ConnectionId(other.connection);
        let sender_is_open = other.state == State::Open;
        let mut sent = None;
        let input = match (packet, end.state) {
            (Packet::Opened, State::Dialing) => {
                end.state = State::Open;
                Input::ConnectionOpened { connection, host: String::new(), listener: ListenerId(0) }
            }
            // The other side has closed the connection before this one knew that it was open.
            (Packet::Closed, State::Dialing) => {
                end.state = State::Gone;
                Input::DialFailed { connection, reason: "connection reset".into() }
            }
            (Packet::Bytes(frames), State::Open) => {
                sent = sender_is_open.then_some(frames.len());
                let frames = lie::on_the_way(world.lie, world.has_links_down(), frames);
                if let Some(process) = &mut world.hosts[receiver.node].node {
                    let told = peer_frames::newest_catalog(&frames);
                    process.heard_catalog = process.heard_catalog.max(told);
                }
                Input::Frames { connection, frames }
            }
            (Packet::Closed, State::Open | State::Closing) => {
                end.state = State::Gone;
                Input::ConnectionClosed { connection }
            }
            _ => return,
        };
        if end.state == State::Gone && other.state == State::Gone {
            self.forget(id);
        }
        world.input(receiver, input);
        if let Some(bytes) = sent {
            world.input(sender, Input::Sent { connection: sender_connection, bytes });
        }
    }

    /// Data that was sent together may arrive in two parts.
    fn arrive_in_parts(&mut self, world: &mut World, id: u64, to: usize) {
        if !world.is_loaded() || !world.random.chance(5) {
            return;
        }
        let Some(link) = self.links.get_mut(&id) else { return };
        let Some(Packet::Bytes(bytes)) = link.flows[to].packets.front_mut() else { return };
        let first = bytes.split_to(whole(bytes, world.random.below(bytes.len() as u64)));
        if first.is_empty() {
            return;
        }
        link.flows[to].packets.push_front(Packet::Bytes(first));
        let at = world.now + world.random.between(1, MS);
        world.events.push(at, Event::Packet { link: id, to });
    }

    /// A shard pauses or resumes reading.
    pub fn pause_link(
        &mut self,
        world: &mut World,
        place: ShardAddress,
        connection: ConnectionId,
        paused: bool,
    ) {
        let Some(&(id, side)) = self.ends.get(&(place, connection.0)) else { return };
        let Some(link) = self.links.get_mut(&id) else { return };
        link.ends[side].paused = paused;
        if !paused {
            for _ in 0..link.flows[side].packets.len() {
                world.events.push(world.now + 1, Event::Packet { link: id, to: side });
            }
        }
    }

    /// A shard closes a connection. The other end still gets everything that was sent before.
    pub fn close_link(&mut self, world: &mut World, place: ShardAddress, connection: ConnectionId) {
        let Some(&(id, side)) = self.ends.get(&(place, connection.0)) else { return };
        let Some(link) = self.links.get_mut(&id) else { return };
        if link.ends[side].state != State::Open {
            return;
        }
        link.ends[side].state = State::Closing;
        link.ends[side].paused = false;
        link.flows[side].packets.clear();
        self.ship(world, id, side, Packet::Closed);
        self.ship(world, id, 1 - side, Packet::Closed);
    }

    /// Breaks a connection. Each end gets a part of the data that is on its way. One of them may
    /// notice the end late.
    fn break_link(&mut self, world: &mut World, id: u64) {
        world.trace.event(world.now, &[32, id], || format!("link {id} breaks"));
        for side in 0..2 {
            self.lose_some(world, id, side);
            let late = if world.random.chance(20) { world.plan.cut_for } else { 0 };
            let Some(link) = self.links.get_mut(&id) else { return };
            link.ends[side].paused = false;
            link.flows[side].last_at = link.flows[side].last_at.max(world.now + late);
            self.ship(world, id, side, Packet::Closed);
        }
    }

    /// Cuts off the data that is on its way to one end after some byte. An incomplete frame is lost
    /// completely.
    fn lose_some(&mut self, world: &mut World, id: u64, side: usize) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let packets = &mut link.flows[side].packets;
        let kept = world.random.below(packets.len() as u64 + 1) as usize;
        let cut = match packets.get(kept) {
            Some(Packet::Bytes(bytes)) => {
                bytes.slice(..whole(bytes, world.random.below(bytes.len() as u64)))
            }
            _ => Bytes::new(),
        };
        packets.truncate(kept);
        if !cut.is_empty() {
            packets.push_back(Packet::Bytes(cut));
        }
    }

    /// A node's process has ended, so its ends of all connections are gone.
    pub fn hang_up(&mut self, world: &mut World, node: usize) {
        for id in self.open() {
            let Some(link) = self.links.get_mut(&id) else { continue };
            let Some(side) = link.ends.iter().position(|end| end.place.node == node) else {
                continue;
            };
            if side == 1 && link.ends[side].state == State::Dialing {
                // A dial that is on its way to the node fails by itself.
                continue;
            }
            link.ends[side].state = State::Gone;
            link.ends[1 - side].paused = false;
            link.flows[side].packets.clear();
            let other = link.ends[1 - side].state;
            let place = link.ends[side].place;
            let connection = link.ends[side].connection;
            self.ends.remove(&(place, connection));
            if matches!(other, State::Gone) || side == 0 && other == State::Dialing {
                self.forget(id);
                continue;
            }
            self.lose_some(world, id, 1 - side);
            self.ship(world, id, 1 - side, Packet::Closed);
        }
    }

    /// Causes a fault in the network between nodes.
    pub fn cut(&mut self, world: &mut World) {
        if world.hosts.len() < 2 {
            return;
        }
        world.after(world.plan.cut_every, Event::Fault(Fault::Cut));
        world.report.counts.cuts += 1;
        let nodes = world.hosts.len() as u64;
        let one = world.random.below(nodes) as usize;
        let two = (one + 1 + world.random.below(nodes - 1) as usize) % nodes as usize;
        let until = world.now + world.random.around(world.plan.cut_for);
        world.upset(until.max(world.now + world.plan.cut_for));
        match world.random.below(11) {
            // Connections break, and can be opened again.
            0..3 => {
                for id in self.open() {
                    if world.random.chance(40) {
                        self.break_link(world, id);
                    }
                }
            }
            // Connections transfer nothing for a while.
            10 => {
                for link in self.links.values_mut() {
                    if world.random.chance(40) {
                        link.stalled_until = until;
                    }
                }
            }
            // One direction between two nodes fails.
            3..5 => self.silence(world, &[(one, two)], until),
            // Both directions between two nodes fail.
            5..7 => self.silence(world, &[(one, two), (two, one)], until),
            // One node receives nothing, or nothing that it sends arrives.
            7 => {
                let hears = world.random.chance(50);
                let others = (0..world.hosts.len()).filter(|other| *other != one);
                let pairs: Vec<_> =
                    others.map(|other| if hears { (one, other) } else { (other, one) }).collect();
                self.silence(world, &pairs, until);
            }
            // One or two nodes are cut off from all others.
            _ => {
                let with = if world.random.chance(50) { one } else { two };
                self.cut_off(world, &[one, with], until);
            }
        }
    }

    /// Cuts these nodes off from all others.
    pub fn cut_off(&mut self, world: &mut World, nodes: &[usize], until: u64) {
        world.upset(until);
        let all = 0..world.hosts.len();
        let pairs = all.clone().flat_map(|from| all.clone().map(move |to| (from, to)));
        let pairs = Vec::from_iter(pairs.filter(|(a, b)| nodes.contains(a) != nodes.contains(b)));
        self.silence(world, &pairs, until);
    }

    /// Blocks all traffic from the first to the second node of each pair, until the time `until`.
    pub fn silence(&mut self, world: &mut World, pairs: &[(usize, usize)], until: u64) {
        world.trace.event(world.now, &[33, until], || {
            format!("nothing gets over {pairs:?} until {:.3}", until as f64 / 1e9)
        });
        for pair in pairs {
            let known = self.silent.entry(*pair).or_default();
            *known = until.max(*known);
        }
    }

    /// The faults stop. Data that was held up arrives.
    pub fn heal(&mut self, world: &mut World) {
        self.silent.clear();
        for link in self.links.values_mut() {
            link.stalled_until = 0;
        }
        for id in self.open() {
            for to in 0..2 {
                let flow = self.links.get(&id).map(|link| link.flows[to].packets.len());
                for _ in 0..flow.unwrap_or(0) {
                    let at = world.now + world.random.between(1, MS);
                    world.events.push(at, Event::Packet { link: id, to });
                }
            }
        }
    }
}

/// The number of bytes at the start of the first `cut` bytes that are complete frames.
fn whole(bytes: &Bytes, cut: u64) -> usize {
    whole_frames(&bytes[..cut as usize], FRAME_BYTES_MAX).map_or(0, |(whole, _)| whole)
}

/// How long data takes from one node to another.
fn delay(world: &mut World) -> u64 {
    world.random.around(if world.is_loaded() { world.plan.network } else { MS / 10 })
}
