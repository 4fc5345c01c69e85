//! The connections between the nodes, and those of clients and visitors.

use hutong::duplex::{Kind, Serial, put};
use hutong::journal::page::{MemoryPage, Page};
use hutong::model::ids::{ConnectionId, ListenerId};
use hutong::shard::input::Input;
use hutong::shard::output::ResponseSlice;
use hutong::shard::peers::visit::{self, Change, Visit};

use super::{Cluster, Node};

/// The data that one node has sent to another one.
#[derive(Clone, Copy, Default)]
pub struct Sent {
    pub bytes: u64,
    /// The number of writes. Each of them wakes up the other node.
    pub writes: u64,
}

impl Cluster {
    /// Asks a node for a change of the cluster.
    pub fn change(&mut self, node: usize, change: Change) -> Result<(), String> {
        self.visit(node, &Visit::Change(change))
    }

    /// Sends a visitor's request to a node, as tools do.
    pub fn visit(&mut self, node: usize, visit: &Visit) -> Result<(), String> {
        let connection = self.new_connection(node);
        let mut frames = Vec::new();
        put(&mut frames, Kind::Request, Serial::default(), &visit.encode());
        self.nodes[node].inputs.push_back(Input::Frames { connection, frames: frames.into() });
        for _ in 0..2000 {
            self.run_ms(1);
            if let Some(answer) = self.take_answer(node, connection) {
                // The serial is left out.
                return visit::answer(&answer[4..]).expect("an answer").map(drop);
            }
        }
        Err("no answer".into())
    }

    pub(super) fn cut_links(&mut self, node: usize) {
        let (cut, kept): (Vec<_>, Vec<_>) =
            self.links.drain(..).partition(|ends| ends.iter().any(|(end, _)| *end == node));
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

    pub(super) fn dial(&mut self, from: usize, connection: ConnectionId, to: usize) {
        let reaches = |node: &Node| node.shard.is_some() && !node.cut_off;
        if !reaches(&self.nodes[from]) || !self.nodes.get(to).is_some_and(reaches) {
            let reason = "nobody is there".to_string();
            self.nodes[from].inputs.push_back(Input::DialFailed { connection, reason });
            return;
        }
        let there = self.new_connection(to);
        self.nodes[from].inputs.push_back(Input::ConnectionOpened {
            connection,
            host: String::new(),
            listener: ListenerId(0),
        });
        self.links.push([(from, connection), (to, there)]);
    }

    /// Opens a connection to a node.
    pub fn new_connection(&mut self, node: usize) -> ConnectionId {
        let this = &mut self.nodes[node];
        this.connections += 1;
        let connection = ConnectionId(this.connections);
        this.inputs.push_back(Input::ConnectionOpened {
            connection,
            host: String::new(),
            listener: ListenerId(0),
        });
        connection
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
        parts: &[ResponseSlice<MemoryPage>],
    ) {
        let mut bytes = Vec::new();
        for part in parts {
            match part {
                ResponseSlice::Bytes(part) => bytes.extend_from_slice(part),
                ResponseSlice::Page { page, start, end } => {
                    bytes.extend(&page.bytes()[*start..*end])
                }
            }
        }
        let sent = Input::Sent { connection, bytes: bytes.len() };
        self.nodes[node].inputs.push_back(sent);
        match self.other_end(node, connection) {
            Some((to, there)) => {
                let sent = self.sent.entry((node, to)).or_default();
                *sent = Sent { bytes: sent.bytes + bytes.len() as u64, writes: sent.writes + 1 };
                let frames = Input::Frames { connection: there, frames: bytes.into() };
                self.nodes[to].inputs.push_back(frames);
            }
            None => self.answers.push((node, connection, bytes.into())),
        }
    }

    pub(super) fn close(&mut self, node: usize, connection: ConnectionId) {
        self.nodes[node].inputs.push_back(Input::ConnectionClosed { connection });
        match self.other_end(node, connection) {
            Some((to, there)) => {
                self.nodes[to].inputs.push_back(Input::ConnectionClosed { connection: there });
            }
            None => self.hung_up.push((node, connection)),
        }
        self.links.retain(|ends| !ends.contains(&(node, connection)));
    }
}
