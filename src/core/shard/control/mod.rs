//! `ControlPlane` owns what a node needs only once: its view of the other nodes' health and load,
//! and the decisions that the leader of group 0 makes for the cluster. It exists on shard 0 alone,
//! which runs group 0. Its code may also change the cluster, the Raft groups and the peers.
//!
//! - `confirmations`: a quorum read, by which a majority confirms that the catalog is current
//! - `catalog_lag`: notices that the catalog stays behind that of another node
//! - `links`: which nodes run, and which of them don't reach each other
//! - `reports`: the sizes and the traffic of all groups
//! - `traffic_window`: finds the shards that stay overloaded
//! - `gossip`: sends this node's gossip, and stores that of the others
//! - `node_facts`: records each node's data directory and number of shards in the layout
//! - `growth`: adds Raft groups when the cluster has more shards than groups
//! - `balancer`: moves leaders and partitions when a shard stays overloaded
//! - `work`: what the code here borrows of the shard

use crate::shard::boundary::config::ShardConfig;
use crate::shard::control::balancer::Balancer;
use crate::shard::control::catalog_lag::CatalogLag;
use crate::shard::control::confirmations::Confirmations;
use crate::shard::control::growth::Growth;
use crate::shard::control::links::Links;
use crate::shard::control::reports::Reports;
use hutong_protocol::model::ids::CATALOG_SHARD;

mod balancer;
pub(crate) mod catalog_lag;
pub(crate) mod confirmations;
mod gossip;
mod growth;
pub(crate) mod links;
mod node_facts;
pub(crate) mod reports;
pub(crate) mod traffic_window;
pub(crate) mod work;

/// The state that only shard 0 has.
#[derive(Default)]
pub(crate) struct ControlPlane {
    pub confirmations: Confirmations,
    pub catalog_lag: CatalogLag,
    links: Links,
    pub reports: Reports,
    pub growth: Growth,
    pub balancer: Balancer,
}

impl ControlPlane {
    /// `None` on all shards but shard 0.
    pub fn new(config: &ShardConfig) -> Option<ControlPlane> {
        (config.shard == CATALOG_SHARD).then(|| ControlPlane {
            reports: Reports::new(config.segment_bytes),
            ..ControlPlane::default()
        })
    }
}
