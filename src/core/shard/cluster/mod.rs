//! `Cluster` owns what this shard knows of the cluster: its nodes and leaders, the catalog, the
//! layout and the feature level. Its code may also change the Raft groups and the peers.
//!
//! - `view/`: the nodes, and the leader and the members of each group
//! - `catalog_partitions`: creates and removes the partitions of groups as the catalog says
//! - `catalog_control`: holds this shard's copy of the catalog, and changes the catalog
//! - `changes`: remembers who asked for each change, for the audit log
//! - `repeats`: finds out whether a change whose leader was lost was committed, and retries it
//! - `partition_traffic`: finds the busiest partitions of this shard
//! - `proposals`: sends proposed changes of the catalog to the node that leads group 0
//! - `proposal_queue`: the changes that wait for that node
//! - `first_settings`: puts the settings that the node was started with into the catalog
//! - `gossip`: passes on what this shard learns of leaders, replicas and nodes
//! - `layout`: creates the Raft groups that this node should hold, and deletes the others
//! - `members`: asks other nodes for the members of groups, and answers the same question
//! - `layout_changes`: checks an operator's change of the layout, and computes the new layout
//! - `joining`: answers a node that wants to join
//! - `leaders`: transfers the leadership of groups to the nodes that should lead them
//! - `level`: raises the cluster's feature level
//! - `floor`: raises old data to the lowest supported feature level, before any client is served
//! - `work`: what the code here borrows of the shard

use crate::metadata::Catalog;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::cluster::catalog_control::CatalogControl;
use crate::shard::cluster::first_settings::OptionsOffer;
use crate::shard::cluster::floor::FloorRise;
use crate::shard::cluster::layout::HostedGroups;
use crate::shard::cluster::leaders::Leadership;
use crate::shard::cluster::level::LevelChanges;
use crate::shard::cluster::partition_traffic::PartitionTraffic;
use crate::shard::cluster::view::ClusterView;
use hutong_protocol::model::time::Time;

pub mod catalog_control;
mod catalog_partitions;
pub mod changes;
pub(crate) mod first_settings;
pub(crate) mod floor;
pub(crate) mod gossip;
mod joining;
pub(crate) mod layout;
mod layout_changes;
pub(crate) mod leaders;
pub(crate) mod level;
mod members;
pub(crate) mod partition_traffic;
mod proposal_queue;
mod proposals;
mod repeats;
pub mod view;
pub(crate) mod work;

/// A shard's view of the cluster, and the state of the changes that it makes there.
pub(crate) struct Cluster {
    pub view: ClusterView,
    pub control: CatalogControl,
    pub leadership: Leadership,
    pub hosted_groups: HostedGroups,
    pub level: LevelChanges,
    pub floor: FloorRise,
    pub options: OptionsOffer,
    pub traffic: PartitionTraffic,
    /// When this shard next reports the sizes of its groups.
    pub next_report: Time,
    /// When this node next sends gossip to the other nodes.
    pub next_gossip: Time,
}

impl Cluster {
    /// `catalog` is that of the checkpoint. `recent_cache_bytes` is the memory for the recent
    /// entries of all journals of this shard.
    pub fn new(
        config: &ShardConfig,
        catalog: Catalog,
        recent_cache_bytes: usize,
        now: Time,
    ) -> Cluster {
        Cluster {
            view: ClusterView::new(config),
            floor: FloorRise::new(&catalog, config.node, now),
            control: CatalogControl::new(catalog),
            leadership: Leadership::new(now),
            hosted_groups: HostedGroups::new(recent_cache_bytes),
            level: LevelChanges::default(),
            options: OptionsOffer::default(),
            traffic: PartitionTraffic::default(),
            next_report: now,
            next_gossip: now,
        }
    }
}
