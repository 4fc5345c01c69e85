//! Asks a cluster for its state. One node names the others, and each node reports on the Raft
//! groups that it leads.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail};
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeLogDirsRequest, DescribeQuorumResponse,
};

use super::found::{ClusterState, NodeStatus};
use hutong_client::connection::{ClientError, Connection, Endpoint, explained};
use hutong_client::login::Login;
use hutong_client::quorum::{self, Quorums, node_of};
use hutong_core::metadata::layout::{Layout, NodeState};
use hutong_node::net::journal_client::JournalClient;
use hutong_protocol::kafka::bucket_fields::BucketHealth;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::node_health::NodeHealth;
use hutong_protocol::kafka::replica_fields::real_rack;
use hutong_protocol::model::ids::{BROKERS_PER_NODE, NodeId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::text::printable;

/// The first version of DescribeCluster that includes unreachable brokers.
const FENCED_FROM: i16 = 2;

/// How many times the nodes are asked for the leaders of groups, with a pause in between. An
/// election takes less than a second, so if a leader has just died, it is worth waiting for the
/// next one.
const ROUNDS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(300);

/// Asks for the state of a cluster. `bootstrap` has some of its nodes.
///
/// # Errors
/// If no node answers, or if the node that answers doesn't run Hutong.
pub fn query_state(
    bootstrap: &[Endpoint],
    timeout: Duration,
    login: &Login,
) -> anyhow::Result<ClusterState> {
    let mut seed = Connection::open_first_as(bootstrap, timeout, login)?;
    let fenced_too = seed.version::<DescribeClusterRequest>()? >= FENCED_FROM;
    let request = DescribeClusterRequest::default().with_include_fenced_brokers(fenced_too);
    let described = seed.send(&request)?;
    if described.error_code != 0 {
        bail!("the cluster can't tell its nodes: {}", explained(described.error_code));
    }
    let nodes = nodes(&described)?;
    let cluster_id = described.cluster_id.to_string();
    let mut search =
        LeaderSearch { timeout, cluster_id, login: login.clone(), ..LeaderSearch::default() };
    for broker in &described.brokers {
        let port = u16::try_from(broker.port).unwrap_or(0);
        let at = Endpoint { host: printable(&broker.host), port };
        search.addresses.insert(*broker.broker_id, at);
    }
    search.run(&nodes)?;
    if search.known.is_empty() {
        bail!("its nodes tell of no Raft groups: is it a cluster of Hutong?");
    }
    let directories = search.directories();
    let is_full = |directory: &DescribeLogDirsResult| {
        directory.error_code == ErrorCode::KAFKA_STORAGE_ERROR.0
    };
    let bucket = directories
        .iter()
        .filter_map(|(node, directory)| Some((*node, BucketHealth::of(directory)?)));
    let mut nodes: Vec<NodeStatus> = nodes.into_values().collect();
    for node in &mut nodes {
        node.problem = search.problems.get(&first_broker(node.id)).cloned();
        node.disk_full =
            directories.iter().any(|(id, directory)| *id == node.id && is_full(directory));
        for (_, directory) in directories.iter().filter(|(id, _)| *id == node.id) {
            node.health.add(NodeHealth::of(directory).unwrap_or_default());
        }
    }
    let groups = search.known.groups();
    let bucket = bucket.collect();
    let controller = groups.first().and_then(|first| Some(first.led.as_ref()?.node));
    let (level, layout) = ask_for_releases_and_layout(&mut nodes, controller, login);
    let cluster_id = printable(&described.cluster_id);
    Ok(ClusterState { cluster_id, level, nodes, groups, layout, advice: Vec::new(), bucket })
}

/// The nodes that the brokers belong to, by id.
fn nodes(described: &DescribeClusterResponse) -> anyhow::Result<BTreeMap<i32, NodeStatus>> {
    let mut nodes = BTreeMap::<i32, NodeStatus>::new();
    for broker in &described.brokers {
        let id = node_of(*broker.broker_id);
        let port = u16::try_from(broker.port)
            .with_context(|| format!("broker {} has port {}", *broker.broker_id, broker.port))?;
        let address = Endpoint { host: printable(&broker.host), port };
        let node = nodes.entry(id).or_insert_with(|| NodeStatus {
            id,
            address,
            rack: real_rack(broker.rack.as_deref()).map(printable),
            shards: None,
            problem: None,
            state: NodeState::Member,
            program: None,
            disk_full: false,
            health: NodeHealth::default(),
        });
        if !broker.is_fenced {
            *node.shards.get_or_insert(0) += 1;
        }
    }
    Ok(nodes)
}

/// Fills in each node's state and release. Kafka's protocol has no fields for them, so they are
/// asked for in the nodes' own protocol. Returns the cluster's feature level and layout, unless all
/// nodes refuse that protocol to this client.
fn ask_for_releases_and_layout(
    nodes: &mut [NodeStatus],
    controller: Option<i32>,
    login: &Login,
) -> (Option<FeatureLevel>, Option<Layout>) {
    let dialer = login.dialer();
    let mut layout = None;
    let mut level = None;
    for node in nodes.iter_mut().filter(|node| node.problem.is_none()) {
        let at = &node.address;
        let Ok(mut client) = JournalClient::connect_by(&dialer, &at.host, at.port, "") else {
            continue;
        };
        node.program = Some(client.hello().program());
        // The feature level never falls, and a node that has just started may not know it yet. So
        // the highest reported level is taken.
        level = level.max(Some(client.hello().levels.current));
        // The controller's layout is preferred, since any other node may be out of date.
        if layout.is_none() || controller == Some(node.id) {
            layout = client.layout().ok().flatten().or(layout);
        }
    }
    if let Some(layout) = &layout {
        for node in nodes {
            let known = layout.nodes.get(&NodeId(node.id as u32));
            node.state = known.map(|known| known.state).unwrap_or_default();
        }
    }
    (level, layout)
}

/// The broker id of a node's shard 0.
fn first_broker(node: i32) -> i32 {
    node * BROKERS_PER_NODE
}

/// A search for the leaders of all Raft groups, with the answers that it has so far.
#[derive(Default)]
struct LeaderSearch {
    timeout: Duration,
    login: Login,
    cluster_id: String,
    addresses: BTreeMap<i32, Endpoint>,
    connections: BTreeMap<i32, Connection>,
    /// Why a broker couldn't be asked at the last attempt.
    problems: BTreeMap<i32, String>,
    known: Quorums,
}

impl LeaderSearch {
    /// Finds the leaders of all Raft groups. It asks shard 0 of each node first, and then the
    /// leaders that these shards name. The search ends when each group's leader has answered, or
    /// after a fixed number of attempts.
    fn run(&mut self, nodes: &BTreeMap<i32, NodeStatus>) -> anyhow::Result<()> {
        for round in 0..ROUNDS {
            if round > 0 {
                std::thread::sleep(PAUSE);
            }
            for node in nodes.keys() {
                // An unreachable node is only tried once, because that may take the whole timeout.
                if !self.problems.contains_key(&first_broker(*node)) {
                    self.ask(first_broker(*node));
                }
            }
            if self.known.is_empty() && self.problems.len() == nodes.len() {
                let (broker, why) = self.problems.iter().next().expect("a cluster has a node");
                bail!(
                    "no node can be asked about its Raft groups; node {}: {why}",
                    node_of(*broker)
                );
            }
            for leader in self.known.leaders_to_ask() {
                if !self.problems.contains_key(&leader) {
                    self.ask(leader);
                }
            }
            if self.known.is_complete() {
                break;
            }
        }
        Ok(())
    }

    /// Asks a broker about all groups. A broker only has the full state of the groups that it
    /// leads.
    fn ask(&mut self, broker: i32) {
        match self.try_ask(broker) {
            Ok(answer) => self.known.learn(answer),
            Err(why) => {
                self.connections.remove(&broker);
                self.problems.insert(broker, why);
            }
        }
    }

    fn try_ask(&mut self, broker: i32) -> Result<DescribeQuorumResponse, String> {
        let connection = match self.connections.remove(&broker) {
            Some(connection) => connection,
            None => {
                let at = self.addresses.get(&broker).ok_or("nobody knows its address")?;
                Connection::open_as(at, self.timeout, &self.login).map_err(|why| reason(&why))?
            }
        };
        let connection = self.connections.entry(broker).or_insert(connection);
        let answer = connection.send(&quorum::request()).map_err(|why| reason(&why))?;
        if answer.error_code != 0 {
            return Err(format!("it can't tell its Raft groups: {}", explained(answer.error_code)));
        }
        // A machine that was reinstalled may run a cluster of its own at the same address, so the
        // broker's cluster is checked.
        let fenced_too = connection
            .version::<DescribeClusterRequest>()
            .is_ok_and(|version| version >= FENCED_FROM);
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(fenced_too);
        if let Some(own) = connection.send(&request).ok().filter(|own| own.error_code == 0) {
            let is_here = |id: &i32| node_of(*id) == node_of(broker);
            let mut groups = answer.topics.iter().flat_map(|topic| &topic.partitions);
            let is_alone = own.brokers.iter().all(|known| is_here(&known.broker_id))
                && groups.any(|group| group.partition_index == 0 && group.error_code == 0);
            if own.cluster_id.as_str() != self.cluster_id
                || (is_alone && !self.addresses.keys().all(is_here))
            {
                return Err("a node of another cluster is there".into());
            }
        }
        Ok(answer)
    }

    /// The states of the data directories, by node. It only asks brokers that are already
    /// connected: the first shard of each node, and leaders of groups.
    fn directories(&mut self) -> Vec<(i32, DescribeLogDirsResult)> {
        // The request names no partitions, so none are described. Only the state of the directory
        // matters.
        let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
        let connections = self.connections.iter_mut();
        let told = connections.filter_map(|(broker, connection)| {
            Some((node_of(*broker), connection.send(&request).ok()?.results.pop()?))
        });
        told.collect()
    }
}

/// The reason why a node can't be asked, without the node's address, which the status shows in
/// another column.
fn reason(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable { cause, .. } => cause.to_string(),
        error => error.to_string(),
    }
}
