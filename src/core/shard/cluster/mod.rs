//! Which nodes lead which groups, and their addresses. Each shard of each node is a Kafka broker.
//!
//! - `catalog_control`: holds this shard's copy of the catalog, and changes the catalog
//! - `changes`: remembers who asked for each change, for the audit log
//! - `repeats`: finds out what became of a change whose leader was lost, and repeats it if need be
//! - `confirmations`: has a majority confirm that the catalog is current
//! - `catalog_lag`: notices that the catalog stays behind that of another node
//! - `links`: which nodes run, and which of them don't reach each other
//! - `replicas`: the replicas of a group as clients are told them, and which are in sync

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::metadata::layout::{Layout, LayoutNode};
use crate::metadata::{PartitionPlacement, Terms};
use crate::shard::boundary::config::{NodeAddress, ShardConfig};
use crate::shard::boundary::endpoints::SHARD_IN_HOST;
use crate::shard::boundary::message::{Leader, Node, ShardMessage};
use crate::shard::boundary::news::{InSync, Overview};
use crate::shard::boundary::output::Output;
use hutong_protocol::kafka::leader_hint::NodeEndpoint;
use hutong_protocol::limits::GROUPS_MAX;
use hutong_protocol::model::ids::{
    BROKERS_PER_NODE, CATALOG_GROUP, ListenerId, NodeId, RaftGroupId, ShardId, broker_id,
    shard_of_group,
};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::Time;

pub mod catalog_control;
pub(crate) mod catalog_lag;
pub mod changes;
pub(crate) mod confirmations;
pub(crate) mod links;
mod repeats;
mod replicas;

/// How long producers and consumers are still told of a lost node, as in Kafka.
const LINGER_MS: u32 = 9000;

/// The cluster as this shard knows it.
#[derive(Clone, Debug)]
pub struct Cluster {
    node: NodeId,
    shard: ShardId,
    cluster_id: String,
    /// All nodes of the cluster, in ascending order.
    members: Vec<NodeId>,
    /// The nodes that should hold each group, according to the layout. The first should lead it.
    holders: Vec<Vec<NodeId>>,
    /// The known addresses of the nodes.
    addresses: Vec<NodeAddress>,
    /// All nodes that this one has heard of, itself included. A node may be here before the layout
    /// that adds it has arrived, and after it was removed.
    nodes: BTreeMap<NodeId, Node>,
    /// The racks of the nodes that have one, also of those that this node hasn't heard of.
    racks: BTreeMap<NodeId, String>,
    /// How many shards the nodes had when they were last seen, as far as the layout says.
    last_shards: BTreeMap<NodeId, u16>,
    /// The name of each shard, for the hosts of listeners with one port.
    shard_hosts: BTreeMap<String, Vec<String>>,
    /// Each group's latest known leader.
    leaders: Vec<Option<Leader>>,
    /// What the leader of each group said last about its replicas.
    in_sync: BTreeMap<RaftGroupId, InSync>,
    pub overview: Overview,
    /// Groups that this node led until recently, and whose new leader isn't known yet.
    resigned: BTreeSet<RaftGroupId>,
    /// Whether more than half of the nodes are reachable, including this one.
    reaches_majority: bool,
    /// Whether a shard of this node has had to do with transactions.
    pub has_transactions: bool,
    /// Whether this node is the last one, and a group of this shard still has work with another.
    pub has_leavers: bool,
    /// Until when each lost node lingers.
    lingering: BTreeMap<NodeId, Time>,
    /// Whether this node has coordinated offsets for a producer that may be librdkafka's.
    pub must_linger: bool,
    /// The nodes that stop in order and have no such producer, and until when that counts.
    leaving: BTreeMap<NodeId, Time>,
}

/// A broker in a Metadata response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broker<'a> {
    pub id: i32,
    pub host: &'a str,
    pub port: i32,
    pub rack: Option<&'a str>,
}

impl Cluster {
    /// The cluster as a node knows it after its start. No group has a known leader yet.
    pub fn new(config: &ShardConfig) -> Cluster {
        let (endpoints, rack) = (config.endpoints.clone(), config.rack.clone());
        let own = Node { endpoints, shards: config.shards, rack, is_up: true };
        let formed = Layout::formed(config.groups, &config.formed);
        let mut cluster = Cluster {
            node: config.node,
            shard: config.shard,
            cluster_id: config.cluster_id.clone(),
            members: config.nodes.iter().map(|address| address.node).collect(),
            addresses: config.nodes.clone(),
            nodes: BTreeMap::new(),
            racks: BTreeMap::new(),
            last_shards: BTreeMap::new(),
            shard_hosts: BTreeMap::new(),
            leaders: vec![None; config.groups as usize],
            holders: formed.groups.into_iter().map(|place| place.nodes).collect(),
            in_sync: BTreeMap::new(),
            overview: Overview::default(),
            has_transactions: false,
            has_leavers: false,
            lingering: BTreeMap::new(),
            must_linger: false,
            leaving: BTreeMap::new(),
            resigned: BTreeSet::new(),
            reaches_majority: false,
        };
        cluster.learn_node(config.node, own);
        cluster
    }

    fn count_reached(&mut self) {
        let up = self.members.iter().filter(|node| self.is_up(**node)).count();
        self.reaches_majority = up > self.members.len() / 2;
    }

    /// Follows a new layout.
    pub fn follow(&mut self, layout: &Layout) {
        self.members = layout.nodes.keys().copied().collect();
        for (id, node) in &layout.nodes {
            let known = self.addresses.iter_mut().find(|known| known.node == *id);
            match (known, node.address.clone()) {
                (Some(known), address) => {
                    known.directory = node.directory;
                    if let Some((host, port)) = address {
                        (known.host, known.port) = (host, port);
                    }
                }
                (None, Some((host, port))) => self.addresses.push(NodeAddress {
                    node: *id,
                    host,
                    port,
                    directory: node.directory,
                }),
                (None, None) => {}
            }
        }
        let members = &self.members;
        self.addresses.retain(|address| members.contains(&address.node));
        let groups = self.leaders.len().max(layout.groups.len());
        self.leaders.resize(groups, None);
        self.holders = layout.groups.iter().map(|place| place.nodes.clone()).collect();
        for (group, holders) in layout.group_ids().zip(&mut self.holders) {
            let first = layout.first(group);
            holders.sort_by_key(|node| Some(*node) != first);
        }
        let rack = |(id, node): (&NodeId, &LayoutNode)| {
            (*id, self.nodes.get(id).map_or(&node.rack, |heard| &heard.rack).clone())
        };
        self.racks = layout.nodes.iter().map(rack).filter(|(_, rack)| !rack.is_empty()).collect();
        let shards = layout.nodes.iter().map(|(id, node)| (*id, node.shards));
        self.last_shards = shards.filter(|(_, shards)| *shards > 0).collect();
        self.count_reached();
    }

    /// Whether any node has a rack.
    pub(crate) fn has_racks(&self) -> bool {
        !self.racks.is_empty()
    }

    /// A node's rack. It is empty if the node has none.
    pub(crate) fn rack_of(&self, node: NodeId) -> &str {
        self.racks.get(&node).map_or("", String::as_str)
    }

    /// What is known of a node, if it is a member of the cluster.
    pub(crate) fn heard_of(&self, id: NodeId) -> Option<&Node> {
        let is_member = id == self.node || self.members.contains(&id);
        self.nodes.get(&id).filter(|_| is_member)
    }

    /// Whether any shard of this node is connected to `node`.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.heard_of(node).is_some_and(|node| node.is_up)
    }

    /// The nodes that no shard of this node is connected to.
    pub fn down(&self) -> Vec<NodeId> {
        self.members.iter().copied().filter(|node| !self.is_up(*node)).collect()
    }

    /// The known addresses of the nodes.
    pub fn addresses(&self) -> &[NodeAddress] {
        &self.addresses
    }

    /// The nodes that should hold a group.
    pub fn holders(&self, group: RaftGroupId) -> &[NodeId] {
        self.holders.get(group.0 as usize).map_or(&[], Vec::as_slice)
    }

    /// Records a group's leader, unless one of the same or a later term is known. Returns whether
    /// it is new.
    pub fn learn(&mut self, group: RaftGroupId, leader: Leader) -> bool {
        let at = group.0 as usize;
        if at >= self.leaders.len() && group.0 < GROUPS_MAX {
            // The group was added, but the layout with it hasn't arrived yet.
            self.leaders.resize(at + 1, None);
        }
        let Some(known) = self.leaders.get_mut(at) else { return false };
        if known.is_some_and(|known| known.term >= leader.term) {
            return false;
        }
        *known = Some(leader);
        self.resigned.remove(&group);
        true
    }

    /// This node no longer leads a group. Returns whether that is new.
    pub(crate) fn resign(&mut self, group: RaftGroupId) -> bool {
        let led = self.leading(group).is_some_and(|leader| leader.node == self.node);
        led && self.resigned.insert(group)
    }

    /// Records what is known of a node. Returns whether that is new.
    pub(crate) fn learn_node(&mut self, id: NodeId, node: Node) -> bool {
        self.racks.insert(id, node.rack.clone());
        self.racks.retain(|_, rack| !rack.is_empty());
        let is_news = self.nodes.insert(id, node.clone()) != Some(node);
        self.shard_hosts.clear();
        for node in self.nodes.values() {
            for at in node.endpoints.all().iter().filter(|at| at.host.contains(SHARD_IN_HOST)) {
                let hosts = self.shard_hosts.entry(at.host.clone()).or_default();
                let more = hosts.len()..node.shards.into();
                hosts.extend(more.map(|shard| at.host.replace(SHARD_IN_HOST, &shard.to_string())));
            }
        }
        self.count_reached();
        is_news
    }

    /// No shard of this node is connected to a node any more. Returns what is known of it.
    pub fn lost_node(&mut self, id: NodeId) -> Option<Node> {
        let node = self.nodes.get_mut(&id)?;
        node.is_up = false;
        let node = node.clone();
        self.count_reached();
        Some(node)
    }

    /// Whether every group has had a leader, except for groups that were given up.
    pub(crate) fn is_complete(&self) -> bool {
        let is_given_up = |group: usize| self.holders.get(group).is_some_and(Vec::is_empty);
        let mut leaders = self.leaders.iter().enumerate();
        leaders.all(|(group, leader)| leader.is_some() || is_given_up(group))
    }

    /// The leader of a group and its term.
    pub(crate) fn leading(&self, group: RaftGroupId) -> Option<Leader> {
        let leader = *self.leaders.get(group.0 as usize)?;
        leader.filter(|_| !self.resigned.contains(&group))
    }

    /// Each group whose leader is known, with that leader.
    pub(crate) fn all_leaders(&self) -> impl Iterator<Item = (RaftGroupId, Leader)> {
        let groups = (0..self.leaders.len() as u32).map(RaftGroupId);
        groups.filter_map(|group| Some((group, self.leading(group)?)))
    }

    /// Whether the node that should lead a group runs and leads it.
    pub(crate) fn is_led_as_preferred(&self, group: RaftGroupId) -> bool {
        let leader = self.leading(group).map(|leader| leader.node).filter(|node| self.is_up(*node));
        leader.is_some() && leader.as_ref() == self.holders(group).first()
    }

    /// The term of a group's latest known leader, which may be gone.
    pub(crate) fn last_term(&self, group: RaftGroupId) -> Option<Term> {
        self.leaders.get(group.0 as usize)?.map(|leader| leader.term)
    }

    /// The term of each group's latest known leader.
    pub(crate) fn terms(&self) -> Terms {
        self.leaders.iter().map(|leader| leader.map_or(0, |leader| leader.term.0 as u32)).collect()
    }

    /// The broker that leads a group, and its term, for clients. It is always one of
    /// `brokers`. Clients that get `None` ask again.
    pub fn leader(&self, group: RaftGroupId) -> Option<(i32, i32)> {
        let leader = self.leading(group)?;
        let node = self.heard_of(leader.node).filter(|_| self.is_told(leader.node))?;
        let shard = shard_of_group(group, node.shards);
        Some((broker_id(leader.node, shard), leader.term.0 as i32))
    }

    /// The leader of a group that this shard doesn't lead. The result is never this shard, which
    /// may not have heard yet that it was replaced.
    pub(crate) fn other_leader(&self, group: RaftGroupId) -> Option<(i32, i32)> {
        self.leader(group).filter(|(leader, _)| *leader != self.own_id())
    }

    /// Like `leader`, with the leader epoch of a partition.
    pub(crate) fn leader_of(&self, partition: PartitionPlacement) -> Option<(i32, i32)> {
        let (broker, term) = self.leader(partition.group)?;
        Some((broker, partition.epoch(Term(term as u64))))
    }

    /// Like `other_leader`, with the leader epoch of a partition.
    pub(crate) fn other_leader_of(&self, partition: PartitionPlacement) -> Option<(i32, i32)> {
        self.leader_of(partition).filter(|(leader, _)| *leader != self.own_id())
    }

    /// The address of the leader that a response names, for clients of a listener. `None` if the
    /// leader's node has no such listener.
    pub fn hint(
        &self,
        leader: Option<(i32, i32)>,
        listener: ListenerId,
    ) -> Option<NodeEndpoint<'_>> {
        let (id, _) = leader?;
        self.brokers(listener).find(|broker| broker.id == id).map(|broker| NodeEndpoint {
            node_id: broker.id,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
        })
    }

    /// Where other nodes reach a broker.
    pub(crate) fn address_for_nodes(&self, broker: i32) -> Option<(String, u16)> {
        let node = self.heard_of(NodeId((broker / BROKERS_PER_NODE) as u32))?;
        let at = node.endpoints.first();
        let shard = (broker % BROKERS_PER_NODE) as u16;
        Some((at.host.clone(), at.port.checked_add(shard)?))
    }

    /// The brokers for Metadata responses, which are the reachable ones, with the addresses for
    /// clients of a listener. Nodes without that listener are left out, as in Kafka.
    ///
    /// A node that doesn't reach a majority can't know whether the others are down, or itself cut
    /// off. So it returns all brokers. A client that only knows this node would never ask another
    /// one.
    pub fn brokers(&self, listener: ListenerId) -> impl Iterator<Item = Broker<'_>> {
        self.brokers_at(listener, Time::NEVER)
    }

    /// Lets a node that was just lost linger, if transactions are in use. librdkafka 2.16 never
    /// looks for a new coordinator of a transaction's offsets if the old one has left the list of
    /// brokers before that.
    pub fn linger(&mut self, id: NodeId, now: Time) {
        if self.has_transactions && self.leaving.get(&id).is_none_or(|until| *until <= now) {
            self.lingering.insert(id, now.after_ms(LINGER_MS));
        }
    }

    /// Notes that a node stops in order and needn't linger. Admin clients would wait for it.
    pub fn leaves(&mut self, id: NodeId, now: Time) {
        self.lingering.remove(&id);
        self.leaving.insert(id, now.after_ms(LINGER_MS));
    }

    /// Like `brokers`, with those that still linger at this time.
    pub(crate) fn brokers_at(
        &self,
        listener: ListenerId,
        now: Time,
    ) -> impl Iterator<Item = Broker<'_>> {
        self.all_brokers(listener).map(|(broker, _)| broker).filter(move |broker| {
            let node = NodeId((broker.id / BROKERS_PER_NODE) as u32);
            self.is_told(node) || self.lingering.get(&node).is_some_and(|until| now < *until)
        })
    }

    /// Whether a node is known to run. Clients may reach it even if this node doesn't.
    fn runs(&self, node: NodeId) -> bool {
        self.heard_of(node)
            .is_some_and(|known| known.is_up || self.overview.running.contains(&node))
    }

    /// Whether clients are told about a node.
    fn is_told(&self, node: NodeId) -> bool {
        (self.runs(node) && !self.overview.out_of_date.contains(&node)) || !self.reaches_majority
    }

    /// All brokers that have a listener, and whether each is reachable. If a node wasn't heard of
    /// since this one started, only its shard 0 is known, at the address that nodes use. Only
    /// clients of the first listener are told that address.
    pub(crate) fn all_brokers(
        &self,
        listener: ListenerId,
    ) -> impl Iterator<Item = (Broker<'_>, bool)> {
        let is_first = listener == ListenerId::default();
        let listener = self.own().endpoints.name(listener);
        let nodes = self.addresses.iter().filter_map(move |address| {
            let Some(node) = self.heard_of(address.node) else {
                let unheard = (address.node, &address.host, address.port, 1, false);
                return is_first.then_some(unheard);
            };
            let at = node.endpoints.of(listener)?;
            Some((address.node, &at.host, at.port, node.shards, self.runs(address.node)))
        });
        nodes.flat_map(|(node, host, port, shards, is_up)| {
            let rack = self.racks.get(&node).map(String::as_str);
            let names = self.shard_hosts.get(host);
            (0..shards).map(move |shard| {
                let (host, port) = address_of(names, host, port, shard);
                (Broker { id: broker_id(node, ShardId(shard)), host, port, rack }, is_up)
            })
        })
    }

    /// Whether clients of a listener can reach a broker.
    pub(crate) fn has_listener(&self, broker: i32, listener: ListenerId) -> bool {
        let name = self.own().endpoints.name(listener);
        let node = self.nodes.get(&NodeId((broker / BROKERS_PER_NODE) as u32));
        node.is_none_or(|node| node.endpoints.of(name).is_some())
    }

    /// The ids of the brokers that clients are told about, whichever listeners they have.
    pub(crate) fn broker_ids(&self) -> impl Iterator<Item = i32> {
        self.addresses.iter().flat_map(|address| {
            let shards = self.heard_of(address.node).map_or(1, |node| node.shards);
            let told = if self.is_told(address.node) { shards } else { 0 };
            (0..told).map(|shard| broker_id(address.node, ShardId(shard)))
        })
    }

    /// The broker that holds a group on a node. It is shard 0 as long as the node's number of
    /// shards is unknown.
    pub(crate) fn replica_of(&self, group: RaftGroupId, node: NodeId) -> i32 {
        broker_id(node, shard_of_group(group, self.shards_of(node)))
    }

    /// The number of brokers of all nodes, whether they run or not.
    pub(crate) fn count_brokers(&self) -> usize {
        self.members.iter().map(|node| usize::from(self.shards_of(*node))).sum()
    }

    fn shards_of(&self, id: NodeId) -> u16 {
        let heard = self.heard_of(id).map(|node| node.shards);
        heard.or_else(|| self.last_shards.get(&id).copied()).unwrap_or(1)
    }

    /// The broker id of this shard.
    pub(crate) fn own_id(&self) -> i32 {
        broker_id(self.node, self.shard)
    }

    /// The broker that changes the catalog, which is the leader of group 0. Every other shard
    /// forwards such requests, so clients may also send them to this one.
    ///
    /// If clients of this listener can't reach it, they are told this node.
    pub fn controller_id(&self, listener: ListenerId) -> i32 {
        let leader = self.leader(CATALOG_GROUP).map(|(broker, _)| broker);
        let reached = leader.filter(|broker| self.has_listener(*broker, listener));
        reached.unwrap_or(broker_id(self.node, ShardId(0)))
    }

    /// The name of a listener of this node.
    pub(crate) fn listener_name(&self, listener: ListenerId) -> &str {
        match self.own().endpoints.name(listener) {
            "" => "PLAINTEXT",
            name => name,
        }
    }

    /// The addresses of this shard, as Kafka writes them in `advertised.listeners`.
    pub(crate) fn own_listeners(&self) -> String {
        let listeners = (0..).map(ListenerId).zip(self.own().endpoints.all()).map(|(id, at)| {
            let name = self.listener_name(id);
            let names = self.shard_hosts.get(&at.host);
            let (host, port) = address_of(names, &at.host, at.port, self.shard.0);
            let brackets = if at.host.contains(':') { ("[", "]") } else { ("", "") };
            format!("{name}://{}{host}{}:{port}", brackets.0, brackets.1)
        });
        listeners.collect::<Vec<_>>().join(",")
    }

    /// The cluster's id.
    pub fn id(&self) -> &str {
        &self.cluster_id
    }

    /// The other shards of this node.
    pub(crate) fn other_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        let own = self.shard;
        (0..self.own().shards).map(ShardId).filter(move |shard| *shard != own)
    }

    /// Sends a message to each of them.
    pub(crate) fn tell_shards(&self, message: &ShardMessage, outputs: &mut VecDeque<Output>) {
        let tell = |to| Output::SendShard { to, message: message.clone() };
        outputs.extend(self.other_shards().map(tell));
    }

    fn own(&self) -> &Node {
        self.nodes.get(&self.node).expect("a node knows of itself")
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Whether there are other nodes, or groups that aren't done with removed ones.
    pub fn has_others(&self) -> bool {
        self.members.len() > 1 || self.has_leavers
    }

    /// All other nodes.
    pub fn others(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().copied().filter(|node| *node != self.node)
    }

    /// All nodes, in ascending order.
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// This shard.
    pub fn shard(&self) -> ShardId {
        self.shard
    }
}

/// The address of a shard: its own name if it has one, and otherwise its own port.
fn address_of<'a>(
    names: Option<&'a Vec<String>>,
    host: &'a str,
    port: u16,
    shard: u16,
) -> (&'a str, i32) {
    match names.and_then(|names| names.get(usize::from(shard))) {
        Some(name) => (name, port.into()),
        None => (host, i32::from(port) + i32::from(shard)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::boundary::endpoints::{Endpoint, Endpoints};

    const FIRST: ListenerId = ListenerId(0);

    /// A reachable node that doesn't tell the name of its listener.
    fn node(id: u32, shards: u16) -> Node {
        Node {
            endpoints: Endpoints::unnamed(id.to_string(), 9092),
            shards,
            rack: String::new(),
            is_up: true,
        }
    }

    /// The settings of node 0, which has formed a cluster alone.
    fn config() -> ShardConfig {
        let own = NodeAddress { node: NodeId(0), host: "0".into(), port: 9092, directory: 0 };
        ShardConfig { nodes: vec![own], ..crate::shard::boundary::config::tests::config() }
    }

    /// Its shard 1.
    fn alone() -> Cluster {
        Cluster::new(&ShardConfig { shard: ShardId(1), shards: 2, ..config() })
    }

    /// Its layout after the nodes from 1 to `last` were added.
    fn layout_up_to(last: u32) -> Layout {
        (1..=last).fold(Layout::formed(1, &[NodeId(0)]), |layout, id| {
            layout.with_node(NodeId(id), &id.to_string(), 9092).expect("it may come")
        })
    }

    /// Shard 0 may know a newer layout and be connected to a new node in it. It tells the other
    /// shards about the node before they get that layout.
    #[test]
    fn a_node_that_is_heard_of_before_its_layout_is_known_with_it() {
        let mut cluster = alone();
        let (first, second) = (layout_up_to(1), layout_up_to(2));
        cluster.learn_node(NodeId(2), node(2, 1));
        let leader = Leader { node: NodeId(2), term: Term(3) };
        assert!(cluster.learn(RaftGroupId(0), leader));
        cluster.follow(&first);
        assert_eq!(cluster.leader(RaftGroupId(0)), None, "it is none of the cluster yet");
        cluster.follow(&second);
        let leader = cluster.leader(RaftGroupId(0));
        assert_eq!(leader, Some((broker_id(NodeId(2), ShardId(0)), 3)));
        assert_eq!(cluster.hint(leader, FIRST).expect("it is up").host, "2");
        cluster.follow(&first);
        assert!(cluster.hint(leader, FIRST).is_none() && !cluster.is_up(NodeId(2)));
        assert!(cluster.brokers(FIRST).all(|broker| broker.id / 1000 != 2), "nor is it a broker");
    }

    #[test]
    fn a_node_that_was_down_since_the_start_keeps_the_brokers_that_the_layout_knows() {
        let (mut cluster, mut layout) = (alone(), layout_up_to(1));
        layout.nodes.get_mut(&NodeId(1)).expect("it was added").shards = 4;
        cluster.follow(&layout);
        assert_eq!(
            (cluster.replica_of(RaftGroupId(7), NodeId(1)), cluster.count_brokers()),
            (1003, 6)
        );
    }

    #[test]
    fn who_is_cut_off_still_tells_clients_of_the_others() {
        let mut cluster = alone();
        cluster.follow(&layout_up_to(2));
        let ids =
            |cluster: &Cluster| cluster.brokers(FIRST).map(|broker| broker.id).collect::<Vec<_>>();
        assert_eq!(ids(&cluster), [0, 1, 1000, 2000], "nobody was heard of yet");
        for id in [1, 2] {
            cluster.learn_node(NodeId(id), node(id, 2));
        }
        assert_eq!(ids(&cluster), [0, 1, 1000, 1001, 2000, 2001]);
        cluster.lost_node(NodeId(1));
        assert_eq!(ids(&cluster), [0, 1, 2000, 2001], "one is gone");
        for (has_transactions, ms, count) in [(false, 0, 4), (true, 0, 6), (true, LINGER_MS, 4)] {
            cluster.has_transactions = has_transactions;
            cluster.linger(NodeId(1), Time(0));
            assert_eq!(cluster.brokers_at(FIRST, Time(0).after_ms(ms)).count(), count);
        }
        cluster.lost_node(NodeId(2));
        assert_eq!(ids(&cluster), [0, 1, 1000, 1001, 2000, 2001], "or is it this one?");
    }

    #[test]
    fn clients_are_told_the_addresses_of_their_listener() {
        let at = |listener: &str, host: &str, port| Endpoint {
            listener: listener.into(),
            host: host.into(),
            port,
        };
        let own = vec![at("INSIDE", "0", 9092), at("OUTSIDE", "0.example", 443)];
        let endpoints = Endpoints::new(own).unwrap();
        let mut cluster = Cluster::new(&ShardConfig { endpoints, ..config() });
        cluster.follow(&layout_up_to(3));
        let known = [
            vec![at("OUTSIDE", "1.example", 444), at("INSIDE", "1", 9092)],
            vec![at("INSIDE", "2", 9092)],
        ];
        for (id, endpoints) in (1..).zip(known) {
            let endpoints = Endpoints::new(endpoints).unwrap();
            cluster.learn_node(NodeId(id), Node { endpoints, ..node(id, 1) });
        }
        // Node 3 has release 0.1.0, which has one listener for all clients.
        cluster.learn_node(NodeId(3), node(3, 1));
        let told = |listener: u8| {
            let brokers = cluster.brokers(ListenerId(listener));
            brokers.map(|it| format!("{} {}:{}", it.id, it.host, it.port)).collect::<Vec<_>>()
        };
        assert_eq!(told(0), ["0 0:9092", "1000 1:9092", "2000 2:9092", "3000 3:9092"]);
        assert_eq!(told(1), ["0 0.example:443", "1000 1.example:444", "3000 3:9092"]);
        assert_eq!(cluster.broker_ids().collect::<Vec<_>>(), [0, 1000, 2000, 3000]);
        assert!(cluster.hint(Some((2000, 1)), ListenerId(1)).is_none(), "it has no such listener");
        assert_eq!(cluster.own_listeners(), "INSIDE://0:9092,OUTSIDE://0.example:443");
    }

    #[test]
    fn the_shards_behind_one_port_are_told_by_name_with_their_rack() {
        let endpoints = Endpoints::unnamed("s{shard}.example", 443);
        let cluster =
            Cluster::new(&ShardConfig { endpoints, shards: 2, rack: "a".into(), ..config() });
        let told = Vec::from_iter(cluster.brokers(FIRST).map(|it| (it.host, it.port, it.rack)));
        assert_eq!(told, [("s0.example", 443, Some("a")), ("s1.example", 443, Some("a"))]);
        assert_eq!(cluster.own_listeners(), "PLAINTEXT://s0.example:443");
    }

    #[test]
    fn clients_are_told_of_no_leader_that_is_known_to_be_gone() {
        let group = RaftGroupId(0);
        let mut cluster = alone();
        cluster.follow(&Layout::formed(1, &[NodeId(0), NodeId(1), NodeId(2)]));
        for id in [1, 2] {
            cluster.learn_node(NodeId(id), node(id, 1));
        }
        cluster.learn(group, Leader { node: NodeId(1), term: Term(3) });
        assert_eq!(cluster.leader(group), Some((1000, 3)));
        cluster.lost_node(NodeId(1));
        assert_eq!(cluster.leader(group), None);
        cluster.lost_node(NodeId(2));
        assert_eq!(cluster.leader(group), Some((1000, 3)), "this node may be the one cut off");

        assert!(!cluster.resign(group), "it never led");
        cluster.learn(group, Leader { node: NodeId(0), term: Term(4) });
        assert_eq!(cluster.leader(group), Some((0, 4)));
        assert!(cluster.resign(group) && !cluster.resign(group), "news once");
        assert_eq!((cluster.leader(group), cluster.leading(group)), (None, None));
        cluster.learn(group, Leader { node: NodeId(0), term: Term(5) });
        assert_eq!(cluster.leader(group), Some((0, 5)), "it was elected again");
    }
}
