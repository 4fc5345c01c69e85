//! The connections between the nodes, and those of Kafka clients and admin clients.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{Cluster, Node};
use hutong_core::shard::input::Input;
use hutong_core::shard::output::ResponseSlice;
use hutong_core::shard::peers::hello::{Hello, hello_answer};
use hutong_core::shard::peers::kinds::RequestKind;
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::admin_call::{self, AdminCall, Change};
use hutong_protocol::duplex::{FrameKind, Frames, Serial, put};
use hutong_protocol::kafka::frame::next_frame;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_protocol::model::refusal::{AdminRefusal, RefusalCode};

/// The data that one node has sent to another one.
#[derive(Clone, Copy, Default)]
pub struct Sent {
    pub bytes: u64,
    /// The number of writes. Each of them wakes up the other node.
    pub writes: u64,
}

/// The connection of a Kafka client or an admin client.
#[derive(Default)]
pub struct Socket {
    pub(super) node: usize,
    /// Frames that the client has sent, and the node hasn't read yet.
    unread: Vec<u8>,
    /// Frames for the client, without their lengths.
    pub answers: VecDeque<Bytes>,
    pub paused: bool,
    pub closed: bool,
    pub admitted: bool,
}

/// Turns each request with a node's time into a probe, which is answered alike and means nothing.
/// Leaving it out would leave a gap in the serials.
fn without_clocks(bytes: &[u8]) -> Bytes {
    let mut frames = Frames::new(bytes, bytes.len());
    let mut out = Vec::new();
    while let Some(frame) = frames.cut().expect("a node sends valid frames") {
        let is_clock =
            frame.kind == FrameKind::Request && frame.payload[0] == RequestKind::Clock as u8;
        let mut payload = frame.payload.to_vec();
        if is_clock {
            payload[0] = RequestKind::Probe as u8;
        }
        put(&mut out, frame.kind, frame.serial, &payload);
    }
    assert_eq!(out.len(), bytes.len(), "frames are whole");
    out.into()
}

impl Cluster {
    /// Asks a node for a change of the cluster.
    pub fn change(&mut self, node: usize, change: Change) -> Result<(), String> {
        self.admin_call(node, &AdminCall::Change(change))
    }

    /// Sends an admin call to a node, as tools do.
    pub fn admin_call(&mut self, node: usize, call: &AdminCall) -> Result<(), String> {
        let connection = self.new_connection(node);
        self.admin_call_on(connection, call)
    }

    /// The same on a connection that the test has opened.
    pub fn admin_call_on(
        &mut self,
        connection: ConnectionId,
        call: &AdminCall,
    ) -> Result<(), String> {
        self.coded_admin_call_on(connection, call).map_err(|refusal| refusal.why)
    }

    /// The code with which a node refuses an admin call.
    pub fn refusal_code(&mut self, node: usize, call: &AdminCall) -> RefusalCode {
        let connection = self.new_connection(node);
        self.coded_admin_call_on(connection, call).expect_err("it is refused").code
    }

    fn coded_admin_call_on(
        &mut self,
        connection: ConnectionId,
        call: &AdminCall,
    ) -> Result<(), AdminRefusal> {
        let no_answer = || "no answer".to_string();
        let mut own = Vec::new();
        Request::Hello(Hello::of_admin_client("")).encode(&mut own);
        let greeting = self.ask_in_duplex(connection, Serial::default(), &own, 2000);
        let greeting = hello_answer(&greeting.ok_or_else(no_answer)?).expect("an answer");
        greeting.map_err(|refusal| refusal.why)?;
        let answer = self.ask_in_duplex(connection, Serial::new(1), &call.encode(), 2000);
        admin_call::answer(&answer.ok_or_else(no_answer)?).expect("an answer").map(drop)
    }

    /// Sends a request of the peer protocol. Returns the answer if it comes within this time.
    pub(super) fn ask_in_duplex(
        &mut self,
        connection: ConnectionId,
        serial: Serial,
        request: &[u8],
        milliseconds: u64,
    ) -> Option<Bytes> {
        let mut frames = Vec::new();
        put(&mut frames, FrameKind::Request, serial, request);
        self.write(connection, &frames);
        (0..milliseconds).find_map(|_| {
            self.run_ms(1);
            // The serial is left out.
            Some(self.take_answer(connection)?.slice(4..))
        })
    }

    pub(super) fn cut_links(&mut self, node: usize) {
        self.close_links(|nodes| nodes.contains(&node));
    }

    /// Cuts the link between two nodes, or mends it. Both still reach all others.
    pub fn cut_link(&mut self, one: usize, other: usize, cut: bool) {
        let both_ways = [[one, other], [other, one]];
        self.failed_links.retain(|nodes| !both_ways.contains(nodes));
        if cut {
            self.failed_links.extend(both_ways);
            self.close_links(|nodes| both_ways.contains(&nodes));
        }
    }

    fn close_links(&mut self, is_cut: impl Fn([usize; 2]) -> bool) {
        let (cut, kept): (Vec<_>, Vec<_>) =
            self.links.drain(..).partition(|ends| is_cut(ends.map(|(node, _)| node)));
        self.links = kept;
        for (end, connection) in cut.into_iter().flatten() {
            if self.nodes[end].shard.is_some() {
                self.nodes[end].inputs.push_back(Input::ConnectionClosed { connection });
            }
        }
    }

    /// Cuts off a node from all others, or connects it again. Clients can still reach it.
    pub fn cut_off(&mut self, node: usize, cut: bool) {
        self.nodes[node].cut_off = cut;
        if cut {
            self.cut_links(node);
        }
    }

    /// The data that one node has sent to another one.
    pub fn sent(&self, from: usize, to: usize) -> Sent {
        self.sent.get(&(from, to)).copied().unwrap_or_default()
    }

    pub(super) fn dial(&mut self, from: usize, connection: ConnectionId, host: &str) {
        // A node's host is its number.
        let to = host.parse().unwrap_or(usize::MAX);
        let reaches = |node: &Node| node.shard.is_some() && !node.cut_off;
        if !reaches(&self.nodes[from])
            || !self.nodes.get(to).is_some_and(reaches)
            || self.failed_links.contains(&[from, to])
        {
            let reason = "nobody is there".to_string();
            self.nodes[from].inputs.push_back(Input::DialFailed { connection, reason });
            return;
        }
        let there = self.accept(to, ListenerId(0), "");
        let host = String::new();
        let listener = ListenerId(0);
        self.tell(from, Input::ConnectionOpened { connection, host, listener });
        self.links.push([(from, connection), (to, there)]);
    }

    fn accept(&mut self, node: usize, listener: ListenerId, host: &str) -> ConnectionId {
        self.accepted += 1;
        let connection = ConnectionId(self.accepted);
        self.tell(node, Input::ConnectionOpened { connection, host: host.into(), listener });
        connection
    }

    /// Opens a client's connection to a node's first listener.
    pub fn new_connection(&mut self, node: usize) -> ConnectionId {
        self.connect_from("", node, ListenerId(0))
    }

    /// The same from this host, and to any listener.
    pub fn connect_from(&mut self, host: &str, node: usize, listener: ListenerId) -> ConnectionId {
        let connection = self.accept(node, listener, host);
        self.sockets.insert(connection, Socket { node, ..Socket::default() });
        connection
    }

    pub fn socket(&mut self, connection: ConnectionId) -> &mut Socket {
        self.sockets.get_mut(&connection).expect("a connection that was opened")
    }

    /// Sends frames. They reach the node together, once it reads from the connection.
    pub fn write(&mut self, connection: ConnectionId, frames: &[u8]) {
        let socket = self.socket(connection);
        socket.unread.extend(frames);
        if !socket.paused && !socket.closed && !socket.unread.is_empty() {
            let node = socket.node;
            let frames = std::mem::take(&mut socket.unread).into();
            self.tell(node, Input::Frames { connection, frames });
        }
    }

    /// The next frame for a client, if there is one.
    pub fn take_answer(&mut self, connection: ConnectionId) -> Option<Bytes> {
        self.socket(connection).answers.pop_front()
    }

    /// Closes a client's connection.
    pub fn hang_up(&mut self, connection: ConnectionId) {
        if !std::mem::replace(&mut self.socket(connection).closed, true) {
            self.tell(self.sockets[&connection].node, Input::ConnectionClosed { connection });
        }
    }

    /// Whether a client's connection is closed.
    pub fn hung_up(&self, connection: ConnectionId) -> bool {
        self.sockets[&connection].closed
    }

    pub(super) fn pause_reading(&mut self, connection: ConnectionId, paused: bool) {
        let Some(socket) = self.sockets.get_mut(&connection) else { return };
        let was = std::mem::replace(&mut socket.paused, paused);
        assert_ne!(was, paused, "a connection is paused or resumed twice");
        self.write(connection, &[]);
    }

    fn other_end(&self, node: usize, connection: ConnectionId) -> Option<(usize, ConnectionId)> {
        self.links.iter().find_map(|[one, other]| match (node, connection) {
            end if end == *one => Some(*other),
            end if end == *other => Some(*one),
            _ => None,
        })
    }

    pub(super) fn respond(
        &mut self,
        node: usize,
        connection: ConnectionId,
        parts: &[ResponseSlice],
    ) {
        if self.sockets.get(&connection).is_some_and(|socket| socket.closed) {
            return;
        }
        let slices = parts.iter().map(|part| match part {
            ResponseSlice::Bytes(bytes) => &bytes[..],
            ResponseSlice::Buffer { buffer, start, end } => &buffer.bytes()[*start..*end],
        });
        let mut frames = Bytes::from(slices.collect::<Vec<_>>().concat());
        self.tell(node, Input::Sent { connection, bytes: frames.len() });
        if let Some(socket) = self.sockets.get_mut(&connection) {
            socket.answers.extend(std::iter::from_fn(|| next_frame(&mut frames)));
            assert!(frames.is_empty(), "responses are whole");
        } else if let Some((to, there)) = self.other_end(node, connection) {
            if self.narrow_link == Some([node, to])
                && (frames.len() > 1400 || self.stalled.contains(&connection))
            {
                return self.stalled.push(connection);
            }
            let sent = self.sent.entry((node, to)).or_default();
            *sent = Sent { bytes: sent.bytes + frames.len() as u64, writes: sent.writes + 1 };
            let frames = if self.hides_clocks { without_clocks(&frames) } else { frames };
            self.tell(to, Input::Frames { connection: there, frames });
        }
    }

    pub(super) fn close(&mut self, node: usize, connection: ConnectionId) {
        if self.sockets.contains_key(&connection) {
            return self.hang_up(connection);
        }
        self.tell(node, Input::ConnectionClosed { connection });
        if let Some((to, there)) = self.other_end(node, connection) {
            self.tell(to, Input::ConnectionClosed { connection: there });
        }
        self.links.retain(|ends| !ends.contains(&(node, connection)));
    }
}
