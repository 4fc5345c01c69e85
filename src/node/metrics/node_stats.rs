//! Collects the statistics of every node: a few numbers about its load and health, for the web UI.
//! This node's shards are asked through their mailboxes, and those of other nodes over the peer
//! protocol.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result};

use super::{NodeFacts, ask};
use crate::mail::ShardQuestion;
use crate::net::node_connection::NodeConnection;
use crate::os::program;
use hutong_core::shard::NodeAddress;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
pub use hutong_core::shard::peers::wire::stats::{BalancerMove, STAGES, ShardStats};
use hutong_core::shard::report::numbers::CacheNumbers;
use hutong_core::shard::report::stats::Surroundings;
use hutong_tls::dialer::Dialer;

/// How long the nodes' numbers for the web UI are reused, so that any number of browsers cost the
/// shards no more than two do.
const PERIOD: Duration = Duration::from_millis(500);
/// How long a shard of this node or of another one may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The sum of all shards of a node.
#[derive(Clone, Debug)]
pub struct NodeStats {
    pub release: String,
    pub stats: ShardStats,
    /// When the node was asked.
    pub at: Instant,
    /// A warning about the Raft groups that would stop after the loss of one rack. Only the node
    /// that collects the statistics fills it in.
    pub rack_warning: Option<String>,
    /// The journal cache of each shard. Only the node that collects the statistics fills it in.
    pub caches: Vec<CacheNumbers>,
}

/// The statistics of each node that runs, or why there are none.
pub type ByNode = BTreeMap<u32, Result<NodeStats, String>>;

/// The last result, and the connections for the next one.
#[derive(Default)]
pub struct StatsCollector {
    last: ByNode,
    /// When the last result was made.
    pub at: Option<Instant>,
    /// For each other node, a connection to each of its shards.
    connections: BTreeMap<u32, Vec<NodeConnection>>,
}

impl NodeFacts {
    /// Asks the first shard for its view of the cluster.
    ///
    /// # Errors
    /// If it knows nothing yet, or doesn't answer.
    pub fn surroundings(&self) -> Result<Surroundings> {
        ask(&self.shards[0], ShardQuestion::Surroundings)
            .and_then(|answer| answer.recv_timeout(TIMEOUT).ok()?)
            .context("this node is starting, or reaches no majority of its cluster")
    }
}

impl StatsCollector {
    /// The statistics now, or a moment ago.
    ///
    /// # Errors
    /// If this node doesn't know its cluster.
    pub fn now(&mut self, facts: &NodeFacts) -> Result<ByNode> {
        if self.at.is_none_or(|at| at.elapsed() >= PERIOD) {
            let Surroundings { others, rack_warning, .. } = facts.surroundings()?;
            self.last = self.of_others(&facts.security.tls.dialer(), &others);
            let own = of_this_node(facts).map(|own| NodeStats { rack_warning, ..own });
            self.last.insert(facts.node, own.map_err(|why| why.to_string()));
            self.at = Some(Instant::now());
        }
        Ok(self.last.clone())
    }

    /// Asks all other nodes at the same time, so that a dead one is waited for only once.
    fn of_others(&mut self, dialer: &Dialer, others: &[NodeAddress]) -> ByNode {
        let mut before = std::mem::take(&mut self.connections);
        let (tell, told) = flume::unbounded();
        std::thread::scope(|scope| {
            for other in others {
                let mut shards = before.remove(&other.node.0).unwrap_or_default();
                let tell = &tell;
                let ask = move || {
                    let _ = tell.send((other.node.0, of_node(dialer, other, &mut shards), shards));
                };
                // If there is no thread, it is as if the node didn't run.
                let _ = std::thread::Builder::new().name("pulse".into()).spawn_scoped(scope, ask);
            }
        });
        let mut node_stats = ByNode::new();
        for (node, stats, shards) in told.drain() {
            if stats.is_ok() {
                self.connections.insert(node, shards);
            }
            node_stats.insert(node, stats.map_err(|why| format!("{why:#}")));
        }
        node_stats
    }
}

fn of_this_node(facts: &NodeFacts) -> Result<NodeStats> {
    let at = Instant::now();
    let mut stats = ShardStats::ZERO;
    let asked: Vec<_> = facts.shards.iter().map(|shard| ask(shard, ShardQuestion::Stats)).collect();
    for (shard, answer) in asked.into_iter().enumerate() {
        let answer = answer.and_then(|receiver| receiver.recv_deadline(at + TIMEOUT).ok());
        stats.add(answer.with_context(|| format!("its shard {shard} doesn't answer"))?);
    }
    let asked = Vec::from_iter(facts.shards.iter().map(|shard| ask(shard, ShardQuestion::Report)));
    let reports = asked.into_iter().map(|answer| answer?.recv_deadline(at + TIMEOUT).ok());
    let caches: Option<Vec<_>> = reports.map(|report| Some(report?.core.cache)).collect();
    let caches = caches.context("one of its shards doesn't answer")?;
    Ok(NodeStats { release: program::name().to_owned(), stats, at, rack_warning: None, caches })
}

fn of_node(
    dialer: &Dialer,
    node: &NodeAddress,
    shards: &mut Vec<NodeConnection>,
) -> Result<NodeStats> {
    // A node's first shard tells how many shards the node has.
    while shards.first().is_none_or(|first| shards.len() < usize::from(first.hello.shards)) {
        let port = node.port.saturating_add(shards.len() as u16);
        let shard = NodeConnection::open_by(dialer, &node.host, port, "", TIMEOUT)?;
        shards.push(shard);
    }
    let at = Instant::now();
    let mut stats = ShardStats::ZERO;
    for shard in shards.iter_mut() {
        let answer = shard.admin_call(AdminCall::Stats).ok();
        let answer = answer.with_context(|| format!("{} doesn't answer", shard.address()))?;
        stats.add(ShardStats::decode(&answer.map_err(Error::msg)?)?);
    }
    let release = shards[0].hello.release.clone();
    Ok(NodeStats { release, stats, at, rack_warning: None, caches: Vec::new() })
}
