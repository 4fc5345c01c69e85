//! Which nodes lead which groups, and their addresses. Each shard of each node is a Kafka broker.
//!
//! - `brokers`: the brokers and their addresses, as reported to clients
//! - `budgets`: the nodes' memory for replicated state
//! - `catalogs`: which changes of the catalog the other nodes are known to have
//! - `limit_warnings`: the limits that are nearly reached
//! - `members`: the actual members of each group, which may differ from the layout
//! - `replicas`: the replicas of a group as reported to clients, and which are in sync

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::metadata::Terms;
use crate::metadata::layout::{Layout, LayoutNode};
use crate::shard::boundary::config::{NodeAddress, ShardConfig};
use crate::shard::boundary::endpoints::SHARD_IN_HOST;
use crate::shard::boundary::gossip::{InSync, MembersTold, NodeCatalog, Overview};
use crate::shard::boundary::message::{Leader, NodeInfo, ShardMessage};
use crate::shard::boundary::output::Output;
use hutong_protocol::limits::GROUPS_MAX;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::Time;
use limit_warnings::LimitWarnings;

mod brokers;
mod budgets;
mod catalogs;
mod limit_warnings;
pub(super) mod members;
pub(crate) mod replicas;

/// The cluster as this shard knows it.
#[derive(Clone, Debug)]
pub struct ClusterView {
    node: NodeId,
    shard: ShardId,
    cluster_id: String,
    /// All nodes of the cluster, in ascending order.
    members: Vec<NodeId>,
    /// The epoch of the layout that this shard follows.
    epoch: u64,
    /// The nodes that should hold each group, according to the layout. The first should lead it.
    holders: Vec<Vec<NodeId>>,
    /// The known addresses of the nodes.
    addresses: Vec<NodeAddress>,
    /// All nodes that this one has heard of, itself included. A node may be here before the layout
    /// that adds it has arrived, and after it was removed.
    nodes: BTreeMap<NodeId, NodeInfo>,
    /// The racks of the nodes that have one, also of those that this node hasn't heard of.
    racks: BTreeMap<NodeId, String>,
    /// How many shards the nodes had when they were last seen, as far as the layout says.
    last_shards: BTreeMap<NodeId, u16>,
    /// For listeners with one port for all shards: the host name of each shard, by the host
    /// pattern.
    shard_hosts: BTreeMap<String, Vec<String>>,
    /// Each group's latest known leader.
    leaders: Vec<Option<Leader>>,
    /// The replicas that are in sync, as the leader of each group has last told them.
    in_sync: BTreeMap<RaftGroupId, InSync>,
    /// For each group, the nodes that were ever reported as in sync. They count as voters until the
    /// group's leader has reported its members.
    once_in_sync: BTreeMap<RaftGroupId, BTreeSet<NodeId>>,
    /// The members of each group, as its leader has last told them.
    told_members: BTreeMap<RaftGroupId, MembersTold>,
    pub overview: Overview,
    /// This node's memory for replicated state.
    state_budget: usize,
    pub(crate) limit_warnings: LimitWarnings,
    /// What is known of the other nodes' catalogs.
    catalogs: BTreeMap<NodeId, NodeCatalog>,
    /// Groups that this node led until recently, and whose new leader isn't known yet.
    resigned: BTreeSet<RaftGroupId>,
    /// Whether more than half of the nodes are reachable, including this one.
    reaches_majority: bool,
    /// Whether a shard of this node has dealt with a transaction.
    pub has_transactions: bool,
    /// Whether all other nodes have left the cluster, but a group of this shard still has one of
    /// them as a member, or keeps data for it.
    pub has_leavers: bool,
    /// Until when each lost node is still listed as a broker for producers and consumers.
    lingering: BTreeMap<NodeId, Time>,
    /// Whether this node has coordinated a transaction's offsets for a producer that may use
    /// librdkafka. If so, it must stay in the list of brokers for a while after it stops
    /// (`linger`).
    pub must_linger: bool,
    /// The nodes that have announced a clean shutdown, and so leave the list of brokers at once.
    /// Each has the time at which its announcement expires.
    leaving: BTreeMap<NodeId, Time>,
}

impl ClusterView {
    /// The cluster as a node knows it after its start. No group has a known leader yet.
    pub fn new(config: &ShardConfig) -> ClusterView {
        let endpoints = config.endpoints.clone();
        let rack = config.rack.clone();
        let own = NodeInfo { endpoints, shards: config.shards, rack, is_up: true };
        let formed = Layout::formed(config.groups, &config.formed);
        let mut cluster = ClusterView {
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
            epoch: formed.epoch,
            in_sync: BTreeMap::new(),
            once_in_sync: BTreeMap::new(),
            told_members: BTreeMap::new(),
            overview: Overview::default(),
            state_budget: config.memory.state,
            limit_warnings: LimitWarnings::default(),
            catalogs: BTreeMap::new(),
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

    /// Follows a new layout. Returns the groups whose known members were carried over to it.
    pub fn follow(&mut self, layout: &Layout) -> Vec<RaftGroupId> {
        let carried_over = self.carry_members_over(layout);
        self.epoch = layout.epoch;
        self.members = layout.nodes.keys().copied().collect();
        for (id, node) in &layout.nodes {
            let known = self.addresses.iter_mut().find(|known| known.node == *id);
            match (known, node.address.clone()) {
                (Some(known), address) => {
                    known.directory = node.directory;
                    if let Some((host, port)) = address {
                        known.host = host;
                        known.port = port;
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
        carried_over
    }

    /// Whether any node has a rack.
    pub(crate) fn has_racks(&self) -> bool {
        !self.racks.is_empty()
    }

    /// A node's rack. It is empty if the node has none.
    pub(crate) fn rack_of(&self, node: NodeId) -> &str {
        self.racks.get(&node).map_or("", String::as_str)
    }

    /// The addresses, shards and rack of a node, if it is a member of the cluster.
    pub(crate) fn heard_of(&self, id: NodeId) -> Option<&NodeInfo> {
        let is_member = id == self.node || self.members.contains(&id);
        if is_member { self.nodes.get(&id) } else { None }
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

    /// Notes that this node no longer leads a group. Returns false if that was already known.
    pub(crate) fn resign(&mut self, group: RaftGroupId) -> bool {
        let led = self.leading(group).is_some_and(|leader| leader.node == self.node);
        led && self.resigned.insert(group)
    }

    /// Records what is known of a node. Returns whether that is new.
    pub(crate) fn learn_node(&mut self, id: NodeId, node: NodeInfo) -> bool {
        self.racks.insert(id, node.rack.clone());
        self.racks.retain(|_, rack| !rack.is_empty());
        let is_new = self.nodes.insert(id, node.clone()) != Some(node);
        self.shard_hosts.clear();
        for node in self.nodes.values() {
            for at in node.endpoints.all().iter().filter(|at| at.host.contains(SHARD_IN_HOST)) {
                let hosts = self.shard_hosts.entry(at.host.clone()).or_default();
                let more = hosts.len()..node.shards.into();
                hosts.extend(more.map(|shard| at.host.replace(SHARD_IN_HOST, &shard.to_string())));
            }
        }
        self.count_reached();
        is_new
    }

    /// Notes that no shard of this node is connected to another node any more. Returns that node's
    /// description.
    pub fn lost_node(&mut self, id: NodeId) -> Option<NodeInfo> {
        let node = self.nodes.get_mut(&id)?;
        node.is_up = false;
        let node = node.clone();
        self.count_reached();
        Some(node)
    }

    /// Whether every group has had a leader, except for abandoned groups that no node should hold.
    pub(crate) fn is_complete(&self) -> bool {
        let is_given_up = |group: usize| self.holders.get(group).is_some_and(Vec::is_empty);
        let mut leaders = self.leaders.iter().enumerate();
        leaders.all(|(group, leader)| leader.is_some() || is_given_up(group))
    }

    /// The leader of a group and its term.
    pub(crate) fn leading(&self, group: RaftGroupId) -> Option<Leader> {
        let leader = *self.leaders.get(group.0 as usize)?;
        if self.resigned.contains(&group) { None } else { leader }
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

    /// Whether a node is known to run. Clients may reach it even if this node doesn't.
    fn runs(&self, node: NodeId) -> bool {
        self.heard_of(node)
            .is_some_and(|known| known.is_up || self.overview.running.contains(&node))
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

    /// Sends a message to each other shard of this node.
    pub(crate) fn tell_shards(&self, message: &ShardMessage, outputs: &mut VecDeque<Output>) {
        let tell = |to| Output::SendShard { to, message: message.clone() };
        outputs.extend(self.other_shards().map(tell));
    }

    fn own(&self) -> &NodeInfo {
        self.nodes.get(&self.node).expect("a node knows of itself")
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Whether the cluster has other nodes, or a group still has a removed node as a member or
    /// keeps data for it.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::layout::loads::Loads;
    use crate::shard::boundary::endpoints::{Endpoint, Endpoints};
    use crate::shard::cluster::view::brokers::LINGER_MS;
    use hutong_protocol::model::ids::{ListenerId, broker_id};

    const FIRST: ListenerId = ListenerId(0);

    /// A reachable node that doesn't tell the name of its listener.
    fn node(id: u32, shards: u16) -> NodeInfo {
        NodeInfo {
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

    /// The cluster as shard 1 of a node that is alone knows it.
    fn alone() -> ClusterView {
        ClusterView::new(&ShardConfig { shard: ShardId(1), shards: 2, ..config() })
    }

    /// The layout of a cluster that node 0 has formed, after the nodes from 1 to `last` were added.
    fn layout_up_to(last: u32) -> Layout {
        (1..=last).fold(Layout::formed(1, &[NodeId(0)]), |layout, id| {
            layout.with_node(NodeId(id), &id.to_string(), 9092, Loads::NONE).expect("it may come")
        })
    }

    /// Shard 0 may know a newer layout and be connected to a new node in it. It tells the other
    /// shards about the node before they get that layout.
    #[test]
    fn a_node_that_is_heard_of_before_its_layout_is_known_with_it() {
        let mut cluster = alone();
        let first = layout_up_to(1);
        let second = layout_up_to(2);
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
        let mut cluster = alone();
        let mut layout = layout_up_to(1);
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
        let ids = |cluster: &ClusterView| {
            cluster.brokers(FIRST).map(|broker| broker.id).collect::<Vec<_>>()
        };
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
        let mut cluster = ClusterView::new(&ShardConfig { endpoints, ..config() });
        cluster.follow(&layout_up_to(3));
        let known = [
            vec![at("OUTSIDE", "1.example", 444), at("INSIDE", "1", 9092)],
            vec![at("INSIDE", "2", 9092)],
        ];
        for (id, endpoints) in (1..).zip(known) {
            let endpoints = Endpoints::new(endpoints).unwrap();
            cluster.learn_node(NodeId(id), NodeInfo { endpoints, ..node(id, 1) });
        }
        let told = |listener: u8| {
            let brokers = cluster.brokers(ListenerId(listener));
            brokers
                .map(|broker| format!("{} {}:{}", broker.id, broker.host, broker.port))
                .collect::<Vec<_>>()
        };
        assert_eq!(told(0), ["0 0:9092", "1000 1:9092", "2000 2:9092"]);
        assert_eq!(told(1), ["0 0.example:443", "1000 1.example:444"]);
        assert_eq!(cluster.broker_ids().collect::<Vec<_>>(), [0, 1000, 2000]);
        assert!(cluster.hint(Some((2000, 1)), ListenerId(1)).is_none(), "it has no such listener");
        assert_eq!(cluster.own_listeners(), "INSIDE://0:9092,OUTSIDE://0.example:443");
    }

    #[test]
    fn the_shards_behind_one_port_are_told_by_name_with_their_rack() {
        let endpoints = Endpoints::unnamed("s{shard}.example", 443);
        let cluster =
            ClusterView::new(&ShardConfig { endpoints, shards: 2, rack: "a".into(), ..config() });
        let told = Vec::from_iter(
            cluster.brokers(FIRST).map(|broker| (broker.host, broker.port, broker.rack)),
        );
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
