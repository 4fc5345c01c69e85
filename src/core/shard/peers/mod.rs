//! Connections to the shards of other nodes, and the messages on them.
//!
//! Each shard has its own connection to each shard of another node that runs one of the same Raft
//! groups, or would run it if that node were a member. Non-members are connected, too, because the
//! members of a group change, and a former member must be told of its removal.
//!
//! Of two nodes, the one with the lower id dials. It retries forever, with exponential backoff. The
//! other node dials only if that connection stays missing (`greetings`).
//!
//! Both sides begin with a hello. A node refuses the other one, with a reason, if that belongs to
//! another cluster, has other fixed settings, or speaks no common protocol version. After the
//! handshake, both sides send requests whenever they like (`duplex`), without waiting for earlier
//! answers.
//!
//! `Peers` owns the connections. Its code changes no other part of the shard.
//!
//! - `kinds`: the list of all requests between nodes. A new request begins with a line here
//! - `wire/`: encodes and decodes the messages between nodes, and the admin calls
//! - `backup_point`: the protocol by which a backup finds a consistent backup point in all journals
//! - `link`: one connection
//! - `dials`: decides which shards of other nodes this shard dials, and when
//! - `greetings`: dials nodes that should have dialed this one
//! - `hello`: the first message of each side, and the refusal that may answer it
//! - `handshake`: checks who the other node is, and which protocol version both nodes speak
//! - `trust`: the permission that each request needs
//! - `refusal`: why two nodes refuse to work together
//! - `legacy`: translates between the codes of refusals and the phrases of release 0.6.0
//! - `founder`: lets a node find out that it has founded a second cluster
//! - `speaking`: sends requests to other nodes
//! - `hearing`: receives the requests and answers of other nodes
//! - `relay`: routes requests around failed links, through other nodes
//! - `layouts`: asks other nodes for newer layouts, and refuses proposed ones below the floor

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::journal::buffer::Buffer;
use crate::metadata::Layout;
use crate::shard::boundary::config::{NodeAddress, ShardConfig};
use crate::shard::boundary::output::{Output, ResponseSlice};
use crate::shard::peers::dials::Dials;
use crate::shard::peers::greetings::Missed;
use crate::shard::peers::hello::Hello;
use crate::shard::peers::link::{Link, Peer, Purpose, RemoteShard, Stranger};
use crate::shard::peers::refusal::Refused;
use crate::shard::peers::relay::RelayRoutes;
use crate::shard::peers::trust::Trust;
use crate::shard::peers::wire::Request;
use hutong_protocol::model::ids::{ConnectionId, DIALED_CONNECTION, NodeId, RaftGroupId};
use hutong_protocol::model::release::{FeatureLevel, Release};
use hutong_protocol::model::time::Time;

pub mod backup_point;
mod dials;
pub mod founder;
mod greetings;
pub mod handshake;
mod hearing;
pub mod hello;
pub mod kinds;
mod layouts;
mod legacy;
pub mod link;
pub mod refusal;
mod relay;
mod speaking;
pub mod trust;
pub mod wire;

pub use hearing::PeerEvent;

/// A node that was heard from within this time counts as running. Idle links are pinged more often
/// than that (`compare_layouts`).
const ALIVE: Duration = Duration::from_millis(600);

/// How long a removed node stays connected, so that it can learn which groups it has left. It asks
/// about them several times a second.
const FAREWELL: Duration = Duration::from_secs(10);

/// The connections of this shard to shards of other nodes.
pub struct Peers {
    pub(crate) hello: Hello,
    /// Whether this node's data directory couldn't be marked for a level.
    mark_fails: bool,
    /// The nodes of the cluster.
    members: BTreeSet<NodeId>,
    /// The known addresses of the other nodes.
    addresses: BTreeMap<NodeId, NodeAddress>,
    /// Alternative addresses, for nodes that may have moved. Dials try both addresses in turn.
    elsewhere: BTreeMap<NodeId, NodeAddress>,
    /// The random id of each node's data directory, as far as the cluster knows it.
    directories: BTreeMap<NodeId, u128>,
    /// The number of shards and the rack of each node, from its hello.
    facts: BTreeMap<NodeId, NodeFacts>,
    /// The release of each node, from its latest hello.
    programs: BTreeMap<NodeId, Release>,
    /// The groups that run on this shard.
    groups: Vec<RaftGroupId>,
    /// The epoch of the layout that this node follows. 0 if it has none yet.
    epoch: u64,
    links: BTreeMap<ConnectionId, Link>,
    /// How many bytes may wait for the socket of each link.
    unsent_bytes_max: usize,
    /// The connection to each shard that has passed the handshake.
    up: BTreeMap<RemoteShard, ConnectionId>,
    /// The nodes that were logged as unreachable.
    absent: BTreeSet<NodeId>,
    relay_routes: RelayRoutes,
    dials: Dials,
    missed: Missed,
    dialed: u64,
    events: Vec<PeerEvent>,
    refused: Refused,
    /// `None` unless this node has founded its cluster from an empty data directory.
    founder: Option<Founder>,
    /// The frames that weren't handled yet.
    heard: VecDeque<HeardFrames>,
    /// Connections that the other side or the network has closed.
    gone: Vec<ConnectionId>,
    /// Connections with something to send.
    dirty: BTreeSet<ConnectionId>,
    /// Connections that must be closed, with the data to send first.
    closing: Vec<(ConnectionId, Vec<ResponseSlice>)>,
    pub metrics: PeerMetrics,
}

/// Complete frames from one connection.
struct HeardFrames {
    connection: ConnectionId,
    frames: Bytes,
    /// See `Input::EntryFrame`.
    entry: Option<Buffer>,
}

/// The settings that another node has told in its hello.
#[derive(Debug)]
struct NodeFacts {
    shards: u16,
    /// The node's rack. It is empty if the node has none.
    rack: String,
}

/// The state of a node that has founded its cluster from an empty data directory.
#[derive(Debug, Default)]
struct Founder {
    /// The nodes that were removed from the cluster. They are no strangers.
    removed: BTreeSet<NodeId>,
    /// The processes of strangers that have given their verdicts.
    heard: BTreeSet<Stranger>,
}

/// Bytes on all connections to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerMetrics {
    pub received_bytes: u64,
    /// Bytes that sockets have accepted.
    pub sent_bytes: u64,
}

fn by_node<'a>(addresses: impl Iterator<Item = &'a NodeAddress>) -> BTreeMap<NodeId, NodeAddress> {
    addresses.map(|address| (address.node, address.clone())).collect()
}

fn known_directories(config: &ShardConfig) -> BTreeMap<NodeId, u128> {
    let known = config.nodes.iter().filter(|address| address.directory != 0);
    known.map(|address| (address.node, address.directory)).collect()
}

impl Peers {
    /// Starts without connections. `groups` are the known groups of this shard.
    pub fn new(config: &ShardConfig, groups: Vec<RaftGroupId>, now: Time) -> Peers {
        let others = config.nodes.iter().filter(|address| address.node != config.node);
        let mut peers = Peers {
            hello: handshake::own_hello(config),
            mark_fails: false,
            unsent_bytes_max: config.memory.peer_unsent,
            members: config
                .formed
                .iter()
                .chain(config.nodes.iter().map(|address| &address.node))
                .copied()
                .collect(),
            addresses: by_node(others),
            elsewhere: by_node(config.elsewhere.iter()),
            directories: known_directories(config),
            facts: BTreeMap::new(),
            programs: BTreeMap::new(),
            groups,
            epoch: 0,
            links: BTreeMap::new(),
            up: BTreeMap::new(),
            absent: BTreeSet::new(),
            relay_routes: RelayRoutes::default(),
            dials: Dials::default(),
            missed: Missed::default(),
            dialed: 0,
            events: Vec::new(),
            refused: Refused::default(),
            founder: None,
            heard: VecDeque::new(),
            gone: Vec::new(),
            dirty: BTreeSet::new(),
            closing: Vec::new(),
            metrics: PeerMetrics::default(),
        };
        let nodes: Vec<NodeId> = peers.addresses.keys().copied().collect();
        for node in nodes {
            peers.plan(node, now);
        }
        peers
    }

    /// Follows a new layout. Nodes that it doesn't contain aren't dialed any more. A changed
    /// address is used for the next dial.
    pub fn follow(
        &mut self,
        layout: &Layout,
        addresses: &[NodeAddress],
        groups: Vec<RaftGroupId>,
        now: Time,
    ) {
        let known = layout.nodes.iter().filter(|(_, node)| node.directory != 0);
        self.directories.extend(known.map(|(id, node)| (*id, node.directory)));
        let others = addresses.iter().filter(|address| address.node != self.hello.node);
        self.addresses = by_node(others);
        self.groups = groups;
        self.epoch = layout.epoch;
        self.members = layout.nodes.keys().copied().collect();
        let nodes: Vec<NodeId> = self.members.iter().copied().collect();
        self.absent.retain(|node| nodes.contains(node));
        self.say_farewell(now);
        self.dials.forget_all_but(&nodes);
        for node in nodes {
            self.plan(node, now);
        }
    }

    /// Keeps removed nodes connected for a while. They may not know yet which groups they have
    /// left, and nobody else would tell them. If a node has taken over the id of another one, the
    /// connection to the old one is closed at once.
    fn say_farewell(&mut self, now: Time) {
        let mut gone = Vec::new();
        for (connection, link) in &mut self.links {
            let Some(peer) = &link.peer else { continue };
            let node = peer.place.node;
            if !self.members.contains(&node) {
                link.leaves_at.get_or_insert(now + FAREWELL);
                continue;
            }
            link.leaves_at = None;
            if self.directories.get(&node).is_some_and(|known| *known != peer.directory) {
                gone.push(*connection);
            }
        }
        for connection in gone {
            self.note(format!("{} isn't of this cluster any more", self.who(connection)));
            self.close(connection, now);
        }
    }

    /// Whether this is a connection to another node or a tool.
    pub(crate) fn is_link(&self, connection: ConnectionId) -> bool {
        self.links.contains_key(&connection)
    }

    /// Whether there is any connection to another node or a tool.
    pub(crate) fn has_links(&self) -> bool {
        !self.links.is_empty()
    }

    /// A dialed connection is open. Sends the hello.
    pub(crate) fn on_opened(&mut self, connection: ConnectionId, now: Time) {
        let Some(place) = self.dials.opened(connection) else {
            // The remote shard stopped being needed while the dial was under way.
            return self.closing.push((connection, Vec::new()));
        };
        let mut link = Link::new(Some(place), self.unsent_bytes_max, now);
        let hello = Request::Hello(self.hello.clone());
        link.ask(Purpose::Hello, |out| hello.encode(out), Vec::new());
        self.links.insert(connection, link);
        self.dirty.insert(connection);
    }

    /// A dial has failed.
    pub(crate) fn on_dial_failed(&mut self, connection: ConnectionId, reason: &str, now: Time) {
        if let Some(place) = self.dials.failed(connection, now) {
            self.note_absence(place, reason);
            // The node may have fewer shards than before, but its shard 0 always exists.
            self.plan(place.node, now);
        }
    }

    /// Another node or a tool has connected. `frame` is its first frame.
    pub(crate) fn adopt(
        &mut self,
        connection: ConnectionId,
        frame: Bytes,
        trust: Trust,
        now: Time,
    ) {
        let mut link = Link::new(None, self.unsent_bytes_max, now);
        link.trust = trust;
        self.metrics.received_bytes += frame.len() as u64;
        self.links.insert(connection, link);
        self.heard.push_back(HeardFrames { connection, frames: frame, entry: None });
    }

    /// Frames have arrived on a connection.
    pub(crate) fn on_frames(
        &mut self,
        connection: ConnectionId,
        frames: Bytes,
        entry: Option<Buffer>,
        now: Time,
    ) {
        if let Some(link) = self.links.get_mut(&connection) {
            link.last_heard = now;
            let entry_bytes = entry.as_ref().map_or(0, |entry| entry.bytes().len());
            self.metrics.received_bytes += (frames.len() + entry_bytes) as u64;
            self.heard.push_back(HeardFrames { connection, frames, entry });
        }
    }

    /// The socket has accepted this many bytes.
    pub(crate) fn on_sent(&mut self, connection: ConnectionId, bytes: usize) {
        if let Some(link) = self.links.get_mut(&connection) {
            link.sent(bytes);
            self.metrics.sent_bytes += bytes as u64;
        }
    }

    /// A connection was closed. Frames that arrived before are still handled.
    pub(crate) fn on_closed(&mut self, connection: ConnectionId) {
        if self.links.contains_key(&connection) {
            self.gone.push(connection);
        }
    }

    fn forget(&mut self, connection: ConnectionId, now: Time) {
        let Some(mut link) = self.links.remove(&connection) else { return };
        self.dirty.remove(&connection);
        if let Some(place) = link.dialed {
            self.dials.lost(place, now);
        }
        if let Some(peer) = link.peer {
            for (_, asked) in link.outstanding.give_up() {
                self.on_unanswered(peer.place.node, asked);
            }
        }
        if let Some(Peer { place, .. }) = link.peer
            && self.up.get(&place) == Some(&connection)
        {
            self.up.remove(&place);
            if !self.is_up(place.node) {
                self.events.push(PeerEvent::Down { node: place.node });
            }
        }
    }

    /// The release of a node, if it is connected.
    pub(crate) fn program_of(&self, node: NodeId) -> Option<&Release> {
        if self.is_up(node) { self.programs.get(&node) } else { None }
    }

    /// A node's number of shards and its rack, if it is connected.
    pub(crate) fn facts_of(&self, node: NodeId) -> Option<(u16, &str)> {
        let facts = self.facts.get(&node)?;
        self.is_up(node).then_some((facts.shards, facts.rack.as_str()))
    }

    /// This node's data directory is now marked for a level.
    pub fn marked(&mut self, level: FeatureLevel) {
        self.mark_fails = false;
        let marked = &mut self.hello.levels.marked;
        *marked = level.max(*marked);
    }

    /// Notes that this node's data directory couldn't be marked for a feature level. Returns false
    /// if the previous attempt had failed, too.
    pub(crate) fn mark_failed(&mut self) -> bool {
        !std::mem::replace(&mut self.mark_fails, true)
    }

    /// Notes the cluster's feature level for future hellos. All data directories are marked for it.
    pub(crate) fn at_level(&mut self, level: FeatureLevel) {
        let levels = &mut self.hello.levels;
        levels.marked = level.max(levels.marked);
        levels.current = level;
    }

    /// Whether a node has at least one connection.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.up.keys().any(|place| place.node == node)
    }

    /// The connected nodes that have accepted this one, with the random ids of their data
    /// directories.
    pub(crate) fn seen_directories(&self) -> impl Iterator<Item = (NodeId, u128)> {
        let links = self.up.values().filter_map(|connection| self.links.get(connection));
        let peers = links.filter(|link| link.has_accepted).filter_map(|link| link.peer);
        peers.map(|peer| (peer.place.node, peer.directory))
    }

    /// Whether all other nodes of the cluster have accepted this one.
    pub(crate) fn has_heard_all(&self) -> bool {
        let heard: BTreeSet<NodeId> = self.seen_directories().map(|(node, _)| node).collect();
        self.members.iter().all(|node| *node == self.hello.node || heard.contains(node))
    }

    pub(super) fn has_accepted(&mut self, connection: ConnectionId) {
        let link = self.links.get_mut(&connection).filter(|link| !link.has_accepted);
        if let Some(link) = link
            && let Some(peer) = link.peer
        {
            link.has_accepted = true;
            self.refused.retain(|(node, _)| *node != peer.place.node);
        }
    }

    /// The number of connected shards of other nodes.
    pub(crate) fn count_up(&self) -> usize {
        self.up.len()
    }

    /// The number of requests to other nodes that wait for an answer.
    pub(crate) fn count_unanswered(&self) -> usize {
        self.links.values().map(|link| link.outstanding.len()).sum()
    }

    /// When a node last sent something on one of its current connections to this shard.
    pub(crate) fn last_heard(&self, node: NodeId) -> Option<Time> {
        let places = self.up.iter().filter(|(place, _)| place.node == node);
        let links = places.filter_map(|(_, connection)| self.links.get(connection));
        links.map(|link| link.last_heard).max()
    }

    /// Whether the link to the shard of `node` that runs this group works: data has arrived lately.
    pub(crate) fn hears(&self, node: NodeId, group: RaftGroupId, now: Time) -> bool {
        let connection = self.up.get(&self.place_of(node, group));
        let link = connection.and_then(|connection| self.links.get(connection));
        link.is_some_and(|link| link.works(now))
    }

    /// Handles all frames that have arrived, dials where that is due, and closes connections that
    /// are silent for too long.
    pub fn advance(&mut self, now: Time, outputs: &mut VecDeque<Output>) {
        while let Some(HeardFrames { connection, frames, entry }) = self.heard.pop_front() {
            let first_event = self.events.len();
            if self.links.contains_key(&connection)
                && let Err(problem) = self.take_frames(connection, &frames, now)
            {
                self.note(format!("closed the connection to {}: {problem}", self.who(connection)));
                self.close(connection, now);
            }
            if entry.is_some()
                && let [.., PeerEvent::Raft { lone_entry, .. }] = &mut self.events[first_event..]
            {
                *lone_entry = entry;
            }
        }
        for connection in std::mem::take(&mut self.gone) {
            self.forget(connection, now);
        }
        let given_up = self.links.iter_mut().filter_map(|(connection, link)| {
            let why = link.why_given_up(now)?;
            Some((*connection, why))
        });
        for (connection, why) in given_up.collect::<Vec<_>>() {
            match self.place_of_link(connection).filter(|place| self.members.contains(&place.node))
            {
                Some(place) => self.note_absence(place, &format!("it {why}")),
                None => self.note(format!("{} {why}", self.who(connection))),
            }
            self.close(connection, now);
        }
        self.greet_missed(now);
        while let Some(place) = self.dials.due(now) {
            let Some(address) = self.address_of(place) else {
                self.dials.lost(place, now);
                continue;
            };
            // The port may be too high, because a node may claim to have more shards than there are
            // ports.
            let port = address.port.saturating_add(place.shard.0);
            let host = address.host.clone();
            self.dialed += 1;
            let connection = ConnectionId(DIALED_CONNECTION | self.dialed);
            self.dials.began(place, connection);
            outputs.push_back(Output::Dial { connection, host, port });
        }
    }

    /// The address to dial. If a node has two, they are tried in turn.
    fn address_of(&self, place: RemoteShard) -> Option<&NodeAddress> {
        let is_second = self.dials.failures(place) % 2 == 1;
        let elsewhere = if is_second { self.elsewhere.get(&place.node) } else { None };
        elsewhere.or(self.addresses.get(&place.node))
    }

    /// Takes the events since the last call.
    pub(crate) fn take_events(&mut self) -> Vec<PeerEvent> {
        std::mem::take(&mut self.events)
    }

    /// Takes back the emptied list of `take_events`, so that the next turn needn't allocate one.
    pub(crate) fn reuse(&mut self, list: Vec<PeerEvent>) {
        if self.events.is_empty() {
            self.events = list;
        }
    }

    /// Adds the outputs that send all pending data, one write per connection.
    pub(crate) fn give_out(&mut self, outputs: &mut VecDeque<Output>) {
        while let Some(connection) = self.dirty.pop_first() {
            let Some(link) = self.links.get_mut(&connection) else { continue };
            let parts = link.take_parts();
            if !parts.is_empty() {
                outputs.push_back(Output::Respond { connection, parts });
            }
        }
        for (connection, parts) in std::mem::take(&mut self.closing) {
            if !parts.is_empty() {
                outputs.push_back(Output::Respond { connection, parts });
            }
            outputs.push_back(Output::CloseConnection { connection });
        }
    }

    /// When to call `advance` again if nothing arrives.
    pub fn next_deadline(&self) -> Option<Time> {
        self.dials.next()
    }

    /// The connected shards of a node.
    pub(crate) fn places_of(&self, node: NodeId) -> impl Iterator<Item = RemoteShard> {
        self.up.keys().copied().filter(move |place| place.node == node)
    }

    /// Whether so much data waits for a connection's socket that no large message should be added.
    pub(crate) fn is_choked(&self, connection: ConnectionId) -> bool {
        self.links.get(&connection).is_none_or(Link::is_choked)
    }

    /// All connected nodes.
    pub(crate) fn nodes_up(&self) -> impl Iterator<Item = NodeId> {
        let nodes: BTreeSet<NodeId> = self.up.keys().map(|place| place.node).collect();
        nodes.into_iter()
    }

    fn close(&mut self, connection: ConnectionId, now: Time) {
        // Pending data is still sent before the connection closes. Nothing more is read from it.
        if let Some(link) = self.links.get_mut(&connection) {
            self.closing.push((connection, link.take_parts()));
        }
        self.forget(connection, now);
    }

    fn place_of_link(&self, connection: ConnectionId) -> Option<RemoteShard> {
        let link = self.links.get(&connection)?;
        link.peer.map(|peer| peer.place).or(link.dialed)
    }

    /// Logs that a node is gone, once until its next handshake.
    fn note_absence(&mut self, RemoteShard { node, shard }: RemoteShard, reason: &str) {
        if self.absent.insert(node) {
            self.note(format!("can't reach node {node}, shard {shard}: {reason}"));
        }
    }

    fn who(&self, connection: ConnectionId) -> String {
        match self.place_of_link(connection) {
            Some(RemoteShard { node, shard }) => format!("node {node}, shard {shard}"),
            None => "somebody who hasn't said who it is".into(),
        }
    }

    fn note(&mut self, line: String) {
        self.events.push(PeerEvent::Note(line));
    }
}
