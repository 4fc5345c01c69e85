//! The cluster as Kafka clients see it: each shard of each node is a broker, with an id and an
//! address for each listener.
//!
//! A node that was lost *lingers* if it stays in the list of brokers for a few more seconds.

use crate::metadata::PartitionPlacement;
use crate::shard::cluster::view::ClusterView;
use hutong_protocol::kafka::leader_hint::NodeEndpoint;
use hutong_protocol::model::ids::{
    BROKERS_PER_NODE, CATALOG_GROUP, ListenerId, NodeId, RaftGroupId, ShardId, broker_id,
    shard_of_group,
};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::Time;

/// How long a lost node stays in the list of brokers for producers and consumers, as in Kafka.
pub(super) const LINGER_MS: u32 = 9000;

/// A broker in a Metadata response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broker<'a> {
    pub id: i32,
    pub host: &'a str,
    pub port: i32,
    pub rack: Option<&'a str>,
}

/// The brokers of one node, at one of its listeners.
struct NodeBrokers<'a> {
    node: NodeId,
    /// The listener's host. `port` is that of shard 0.
    host: &'a str,
    port: u16,
    shards: u16,
    is_up: bool,
}

impl ClusterView {
    /// The broker that leads a group, and its term, for clients. It is always one of
    /// `brokers`. Clients that get `None` ask again.
    pub fn leader(&self, group: RaftGroupId) -> Option<(i32, i32)> {
        let leader = self.leading(group)?;
        let node = self.heard_of(leader.node)?;
        if !self.is_told(leader.node) {
            return None;
        }
        let shard = shard_of_group(group, node.shards);
        Some((broker_id(leader.node, shard), leader.term.0 as i32))
    }

    /// The leader of a group that this shard doesn't lead. The result is never this shard, even if
    /// the table of leaders doesn't show its successor yet.
    pub(crate) fn other_leader(&self, group: RaftGroupId) -> Option<(i32, i32)> {
        self.leader(group).filter(|(leader, _)| *leader != self.own_id())
    }

    /// The broker that leads a partition, and the partition's leader epoch, for clients.
    pub(crate) fn leader_of(&self, partition: PartitionPlacement) -> Option<(i32, i32)> {
        self.leader(partition.group).map(|leader| with_epoch_of(partition, leader))
    }

    /// The broker that leads a partition which this shard doesn't lead, and the partition's leader
    /// epoch. The result is never this shard.
    pub(crate) fn other_leader_of(&self, partition: PartitionPlacement) -> Option<(i32, i32)> {
        self.other_leader(partition.group).map(|leader| with_epoch_of(partition, leader))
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
    /// A node that doesn't reach a majority can't know whether the others are down, or it is cut
    /// off itself. So it returns all brokers. Otherwise a client would only know this node, and
    /// never ask another one.
    pub fn brokers(&self, listener: ListenerId) -> impl Iterator<Item = Broker<'_>> {
        self.brokers_at(listener, Time::NEVER)
    }

    /// Keeps a node that was just lost in the list of brokers for a while, if transactions are in
    /// use. librdkafka 2.16 never looks for a new coordinator of a transaction's offsets if the old
    /// one has left the list of brokers before that.
    pub fn linger(&mut self, id: NodeId, now: Time) {
        if self.has_transactions && self.leaving.get(&id).is_none_or(|until| *until <= now) {
            self.lingering.insert(id, now.after_ms(LINGER_MS));
        }
    }

    /// Notes that a node shuts down in order, so that it leaves the list of brokers at once. Admin
    /// clients would otherwise wait for it.
    pub fn leaves(&mut self, id: NodeId, now: Time) {
        self.lingering.remove(&id);
        self.leaving.insert(id, now.after_ms(LINGER_MS));
    }

    /// The brokers for Metadata responses, including those of lost nodes that are still listed at
    /// this time.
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

    /// Whether clients are told about a node.
    fn is_told(&self, node: NodeId) -> bool {
        (self.runs(node) && !self.overview.out_of_date.contains(&node)) || !self.reaches_majority
    }

    /// All brokers that have this listener, and whether each is reachable. If a node wasn't heard
    /// of since this one started, only its shard 0 is known, at the address that nodes use. Only
    /// clients of the first listener are given that address.
    pub(crate) fn all_brokers(
        &self,
        listener: ListenerId,
    ) -> impl Iterator<Item = (Broker<'_>, bool)> {
        let is_first = listener == ListenerId::default();
        let listener = self.own().endpoints.name(listener);
        let nodes = self.addresses.iter().filter_map(move |address| {
            let Some(node) = self.heard_of(address.node) else {
                let unheard = NodeBrokers {
                    node: address.node,
                    host: &address.host,
                    port: address.port,
                    shards: 1,
                    is_up: false,
                };
                return is_first.then_some(unheard);
            };
            let at = node.endpoints.of(listener)?;
            Some(NodeBrokers {
                node: address.node,
                host: &at.host,
                port: at.port,
                shards: node.shards,
                is_up: self.runs(address.node),
            })
        });
        nodes.flat_map(|NodeBrokers { node, host, port, shards, is_up }| {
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

    pub(super) fn shards_of(&self, id: NodeId) -> u16 {
        let heard = self.heard_of(id).map(|node| node.shards);
        heard.or_else(|| self.last_shards.get(&id).copied()).unwrap_or(1)
    }

    /// Whether there are several nodes, and one of them has several brokers. Replicas on different
    /// brokers may then still share a disk.
    pub(crate) fn has_brokers_with_shared_disks(&self) -> bool {
        self.members.len() > 1 && self.count_brokers() > self.members.len()
    }

    /// The broker id of this shard.
    pub(crate) fn own_id(&self) -> i32 {
        broker_id(self.node, self.shard)
    }

    /// The broker that clients are told is the controller: the leader of group 0, which changes the
    /// catalog. If clients of `listener` can't reach that leader, they are told a broker of this
    /// node. That works because every shard forwards changes of the catalog to the leader.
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
            match at.host.contains(':') {
                true => format!("{name}://[{host}]:{port}"),
                false => format!("{name}://{host}:{port}"),
            }
        });
        listeners.collect::<Vec<_>>().join(",")
    }
}

/// Replaces the Raft term of a group's leader by the leader epoch of one of the group's partitions.
fn with_epoch_of(partition: PartitionPlacement, (broker, term): (i32, i32)) -> (i32, i32) {
    (broker, partition.epoch(Term(term as u64)))
}

/// The address of a shard: its own host name on the shared port if `names` has one, and otherwise
/// the node's host with the shard's own port.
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
