//! Asks each broker for its clients, and adds the answers up. Only Hutong's brokers list them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::cluster::Cluster;
use crate::connection::check;
use crate::quorum::node_of;
use hutong_protocol::kafka::client_fields::{
    ClientIdentity, ClientPage, DescribedClient, TopicUse, WantedClients,
};
use hutong_protocol::security::acl::Operation;

/// The first version of DescribeCluster that can list the brokers that are down.
const FENCED_FROM: i16 = 2;

/// The clients of a cluster.
#[derive(Debug, Default)]
pub struct Clients {
    /// In the order of their client ids. All connections with one identity are one client.
    pub all: Vec<DescribedClient>,
    /// For each node that hasn't listed all its clients: which are left out, and why.
    left_out: Vec<String>,
    /// Whether one of those nodes is running, so that it may serve clients.
    pub(crate) lacks_running_node: bool,
}

/// Why a cluster lists no clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unlisted {
    /// The user may not describe the cluster.
    #[error(
        "the list of clients needs the right DESCRIBE on the cluster, which an administrator gives \
         with 'hutong acl allow USER describe --cluster'"
    )]
    Denied,
    /// The brokers are Kafka's, or too old.
    #[error("this cluster doesn't list its clients: only nodes of Hutong 0.6.0 or later do")]
    NotOffered,
}

impl Clients {
    /// A sentence that names the nodes and shards whose clients are missing, if there are any.
    pub fn problem(&self) -> Option<String> {
        (!self.left_out.is_empty())
            .then(|| format!("the list lacks the clients {}", self.left_out.join("; and ")))
    }
}

/// The clients of all brokers, or only those of a topic or a user.
///
/// # Errors
/// [`Unlisted`], or the first broker has failed.
pub fn clients(cluster: &mut Cluster, topic: Option<&str>, user: Option<&str>) -> Result<Clients> {
    let topic = topic.map(str::to_owned);
    let user = user.map(str::to_owned);
    add_up(cluster, &WantedClients { topic, user, from: 0 }, Sum::default())
}

/// Like [`clients`], but only with what their open connections have done.
pub(crate) fn connected_clients(cluster: &mut Cluster, topic: Option<&str>) -> Result<Clients> {
    let wanted = WantedClients { topic: topic.map(str::to_owned), ..WantedClients::default() };
    add_up(cluster, &wanted, Sum { skips_departed: true, ..Sum::default() })
}

fn add_up(cluster: &mut Cluster, wanted: &WantedClients, mut sum: Sum) -> Result<Clients> {
    let mut brokers = describe(cluster)?.brokers;
    brokers.sort_by_key(|broker| *broker.broker_id);
    // The metadata gives the brokers' addresses. It is only requested if that is needed, because a
    // broker without a majority closes the connection after a Metadata request.
    if brokers.iter().any(|broker| !broker.is_fenced && cluster.dialer(*broker.broker_id).is_err())
    {
        cluster.metadata(Some(&[]))?;
    }
    let mut lacks_running_node = false;
    let mut left_out = Vec::new();
    let mut has_older = false;
    for shards in brokers.chunk_by(|it, next| node_of(*it.broker_id) == node_of(*next.broker_id)) {
        let node = node_of(*shards[0].broker_id);
        if shards[0].is_fenced {
            left_out.push(format!("of node {node}, which is down or can't be reached"));
            continue;
        }
        // After a failure the node's other shards aren't asked, since each may take the timeout.
        let failure = shards.iter().enumerate().find_map(|(shard, broker)| {
            sum.add_broker(cluster, *broker.broker_id, wanted).err().map(|why| (shard, why))
        });
        lacks_running_node |= failure.is_some();
        left_out.extend(failure.map(|(shard, why)| match (shard, shards.len() - 1) {
            _ if why.is::<Unlisted>() => {
                has_older = true;
                format!("of node {node}, whose release doesn't list them: upgrade it")
            }
            (0, _) => format!("of node {node}: {why:#}"),
            (shard, last) if shard == last => format!("of shard {shard} of node {node}: {why:#}"),
            (shard, last) => format!("of shards {shard} to {last} of node {node}: {why:#}"),
        }));
    }
    if has_older && sum.nodes.is_empty() {
        return Err(Unlisted::NotOffered.into());
    }
    let named = BTreeSet::from_iter(brokers.iter().map(|broker| node_of(*broker.broker_id)));
    left_out.extend(sum.nodes.difference(&named).map(|node| {
        format!("of node {node}, which is down or lacks the listener that is used here")
    }));
    let all = sum.clients.into_values().map(with_each_topic_once).collect();
    Ok(Clients { all, left_out, lacks_running_node })
}

/// Asks for all brokers, also for those that are down. It checks the user's right, since each
/// denied request would write a line to the audit log.
fn describe(cluster: &mut Cluster) -> Result<DescribeClusterResponse> {
    let version = cluster.any().version::<DescribeClusterRequest>();
    let request = DescribeClusterRequest::default()
        .with_include_fenced_brokers(version.or(Err(Unlisted::NotOffered))? >= FENCED_FROM)
        .with_include_cluster_authorized_operations(true);
    let answer = cluster.any().send(&request)?;
    check(answer.error_code, answer.error_message.as_ref())?;
    match answer.cluster_authorized_operations & (1 << Operation::Describe.code()) {
        0 => Err(Unlisted::Denied.into()),
        _ => Ok(answer),
    }
}

/// The answers so far.
#[derive(Default)]
struct Sum {
    clients: BTreeMap<ClientIdentity, DescribedClient>,
    /// The nodes that the cluster has, according to these answers.
    nodes: BTreeSet<i32>,
    /// Whether the clients that have disconnected are left out.
    skips_departed: bool,
}

impl Sum {
    fn add_broker(&mut self, cluster: &mut Cluster, id: i32, wanted: &WantedClients) -> Result<()> {
        let broker = cluster.broker(id)?;
        let mut next = Some(0);
        while let Some(from) = next {
            let answer = broker.send(&WantedClients { from, ..wanted.clone() }.request())?;
            check(answer.error_code, answer.error_message.as_ref())?;
            let page = ClientPage::of(&answer).ok_or(Unlisted::NotOffered)?;
            let page = page.context("its list can't be read")?;
            self.nodes.extend(page.nodes.iter().map(|node| *node as i32));
            page.clients.into_iter().for_each(|client| self.add(client));
            next = page.next.filter(|next| *next > from);
        }
        Ok(())
    }

    fn add(&mut self, mut client: DescribedClient) {
        if self.skips_departed && client.connections == 0 {
            return;
        }
        let Some(known) = self.clients.get_mut(&client.identity) else {
            self.clients.insert(client.identity.clone(), client);
            return;
        };
        known.connections = known.connections.saturating_add(client.connections);
        known.writes.append(&mut client.writes);
        known.reads.append(&mut client.reads);
        known.has_more_topics |= client.has_more_topics;
    }
}

/// Sorts a client's topics by name, and adds up what its connections have done with each.
fn with_each_topic_once(mut client: DescribedClient) -> DescribedClient {
    for uses in [&mut client.writes, &mut client.reads] {
        uses.sort_by(|left, right| topic_of(left).cmp(&topic_of(right)));
        uses.dedup_by(|more, sum| {
            let is_same = topic_of(more) == topic_of(sum);
            if is_same {
                sum.bytes = sum.bytes.saturating_add(more.bytes);
                sum.bytes_per_second = sum.bytes_per_second.saturating_add(more.bytes_per_second);
                sum.idle_ms = sum.idle_ms.into_iter().chain(more.idle_ms).min();
            }
            is_same
        });
    }
    client
}

fn topic_of(used: &TopicUse) -> (&str, bool) {
    (&used.topic, used.is_deleted)
}

/// The name and the version of a client's library. It is empty if the client hasn't named one.
pub fn library(identity: &ClientIdentity) -> String {
    format!("{} {}", identity.library, identity.version).trim().to_owned()
}
