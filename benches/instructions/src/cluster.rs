//! One node or three, with clients that read each response. Disks and the network take one turn,
//! and only the turns of one node are counted.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};

use crate::measured_rounds;
use crate::support::rig::{TURN_NANOS, at, done_by_disk, open};
use hutong_core::shard::Shard;
use hutong_core::shard::input::Input;
use hutong_core::shard::output::{Output, ResponseSlice};
use hutong_protocol::model::ids::{ConnectionId, ListenerId};

/// So small that entries leave it after a hundred batches.
const JOURNAL_CACHE_BYTES: usize = 2 << 20;
/// Ten seconds, which is enough for a rebalance.
const PATIENCE_TURNS: usize = 100_000;

/// A node, and one of its connections.
type End = (usize, ConnectionId);

struct Node {
    shard: Shard,
    inputs: Vec<Input>,
    connections: u64,
}

/// The nodes, with one shard and one group each.
pub struct Cluster {
    nodes: Vec<Node>,
    /// The other end of each connection between nodes.
    links: BTreeMap<End, End>,
    /// The bytes that clients haven't read yet.
    unread: BTreeMap<End, VecDeque<u8>>,
    /// The outputs of a turn. It is kept, so that its growth isn't counted.
    outputs: Vec<Output>,
    time: u64,
    /// The node that all clients talk to.
    pub leader: usize,
    /// The node whose turns are counted.
    pub counted: Option<usize>,
}

impl Cluster {
    /// Starts so many nodes, and waits until they have their leader.
    pub fn start(count: u32) -> Cluster {
        let node = |node| {
            let shard = open(node, count, JOURNAL_CACHE_BYTES);
            Node { shard, inputs: Vec::new(), connections: 0 }
        };
        let mut cluster = Cluster {
            nodes: (0..count).map(node).collect(),
            links: BTreeMap::new(),
            unread: BTreeMap::new(),
            outputs: Vec::new(),
            time: TURN_NANOS,
            leader: 0,
            counted: None,
        };
        cluster.rest();
        let leads = |node: &Node| node.shard.groups().iter().any(|group| group.log.is_serving());
        cluster.leader = cluster.nodes.iter().position(leads).expect("a node leads");
        cluster
    }

    /// Connects a client.
    pub fn connect(&mut self) -> ConnectionId {
        self.accept(self.leader)
    }

    /// Sends a request. The leader gets it in its next turn.
    pub fn send<R: Request>(&mut self, connection: ConnectionId, version: i16, request: &R) {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_client_id(Some("bench-client-1".into()));
        let mut frame = vec![0; 4];
        header.encode(&mut frame, R::header_version(version)).expect("the header fits");
        request.encode(&mut frame, version).expect("the request fits its version");
        let length = (frame.len() - 4) as u32;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        let frames = frame.into();
        self.nodes[self.leader].inputs.push(Input::Frames { connection, frames });
    }

    /// Waits for the next response of a connection.
    ///
    /// # Panics
    /// If none comes, or it can't be decoded.
    pub fn receive<R: Request>(&mut self, connection: ConnectionId, version: i16) -> R::Response {
        for _ in 0..PATIENCE_TURNS {
            let unread = self.unread.entry((self.leader, connection)).or_default();
            if unread.is_empty() {
                self.turn();
                continue;
            }
            let length = unread.get_u32() as usize;
            let mut frame = unread.copy_to_bytes(length);
            let header_version = R::Response::header_version(version);
            ResponseHeader::decode(&mut frame, header_version).expect("a header");
            return R::Response::decode(&mut frame, version).expect("a response");
        }
        panic!("a request of API {} got no response", R::KEY);
    }

    /// Sends a request, and waits for its response.
    pub fn ask<R: Request>(&mut self, on: ConnectionId, version: i16, request: &R) -> R::Response {
        self.send(on, version, request);
        self.receive::<R>(on, version)
    }

    /// Checks that every node has applied so many records.
    ///
    /// # Panics
    /// If one hasn't.
    pub fn finish(mut self, records: i64) {
        self.counted = None;
        self.rest();
        for node in &self.nodes {
            let partitions =
                node.shard.groups().iter().flat_map(|group| group.log.partitions.iter());
            let applied: i64 = partitions.map(|partition| partition.high_watermark().0).sum();
            assert_eq!(applied, records, "every node has every record");
        }
    }

    /// Gives a turn to each node that the runtime would wake.
    pub fn turn(&mut self) {
        self.time += TURN_NANOS;
        let now = at(self.time);
        let mut outputs = std::mem::take(&mut self.outputs);
        for node in 0..self.nodes.len() {
            let Node { shard, inputs, .. } = &mut self.nodes[node];
            let is_woken = inputs.iter().any(|input| !matches!(input, Input::Sent { .. }));
            if !is_woken && shard.next_deadline().is_none_or(|due| due > now.time) {
                continue;
            }
            let mut turn = || {
                inputs.drain(..).for_each(|input| shard.handle(now, input));
                shard.advance(now);
                outputs.extend(std::iter::from_fn(|| shard.poll_output()));
                std::hint::black_box(shard.next_deadline());
            };
            match self.counted == Some(node) {
                true => measured_rounds(&mut turn),
                false => turn(),
            }
            outputs.drain(..).for_each(|output| self.carry_out(node, output));
        }
        self.outputs = outputs;
    }

    /// Lets ten seconds pass in long turns. Each follower then knows its leader and its commits.
    fn rest(&mut self) {
        for _ in 0..PATIENCE_TURNS / 50 {
            self.time += 49 * TURN_NANOS;
            self.turn();
        }
    }

    fn accept(&mut self, node: usize) -> ConnectionId {
        let node = &mut self.nodes[node];
        node.connections += 1;
        node.inputs.push(opened(ConnectionId(node.connections)));
        ConnectionId(node.connections)
    }

    fn carry_out(&mut self, node: usize, output: Output) {
        match output {
            Output::Dial { connection, host, .. } => {
                let to = host.parse().expect("a node's host is its number");
                let here = (node, connection);
                let there = (to, self.accept(to));
                self.nodes[node].inputs.push(opened(connection));
                self.links.extend([(here, there), (there, here)]);
            }
            Output::Respond { connection, parts } => {
                let bytes = bytes_of(&parts);
                self.nodes[node].inputs.push(Input::Sent { connection, bytes: bytes.len() });
                match self.links.get(&(node, connection)) {
                    Some(&(to, connection)) => {
                        let frames = Bytes::from(bytes);
                        self.nodes[to].inputs.push(Input::Frames { connection, frames });
                    }
                    None => self.unread.entry((node, connection)).or_default().extend(bytes),
                }
            }
            output => self.nodes[node].inputs.extend(done_by_disk(output)),
        }
    }
}

fn opened(connection: ConnectionId) -> Input {
    Input::ConnectionOpened { connection, host: String::new(), listener: ListenerId(0) }
}

/// The bytes of a response.
pub fn bytes_of(parts: &[ResponseSlice]) -> Vec<u8> {
    let slices = parts.iter().map(|part| match part {
        ResponseSlice::Bytes(bytes) => &bytes[..],
        ResponseSlice::Buffer { buffer, start, end } => &buffer.bytes()[*start..*end],
    });
    slices.collect::<Vec<_>>().concat()
}
