//! The settings of a shard.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::journal::sizes::JournalSizes;
use crate::metadata::layout::growth::JournalRoom;
use crate::metadata::placement::REPLICAS_DEFAULT;
use crate::shard::boundary::access::AccessConfig;
use crate::shard::boundary::ages::AgeNotes;
use crate::shard::boundary::bucket::BucketState;
use crate::shard::boundary::endpoints::Endpoints;
use hutong_protocol::limits::MemorySizes;
use hutong_protocol::model::ids::{NodeId, ShardId};
use hutong_protocol::model::release::{FeatureLevel, Release};

/// A node of the cluster, and the address of its shard 0. Shard s listens at `port + s`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
    /// The random id of the node's data directory, or 0 if that isn't known.
    pub directory: u128,
}

/// The settings that a shard must know from the start.
#[derive(Clone, Debug)]
pub struct ShardConfig {
    pub node: NodeId,
    pub shard: ShardId,
    /// The number of this node's shards.
    pub shards: u16,
    /// The number of groups that the cluster was formed with.
    pub groups: u32,
    /// How many journals this node's disk and memory allow, as measured at the start.
    pub room: JournalRoom,
    /// The cluster's id, as clients see it.
    pub cluster_id: String,
    /// Whether the node's options name that id. Otherwise it would get another one with an empty
    /// data directory.
    pub is_cluster_named: bool,
    /// The nodes that formed the cluster, in ascending order. A single node is a cluster, too.
    pub formed: Vec<NodeId>,
    /// The nodes with known addresses, in ascending order, including this one.
    pub nodes: Vec<NodeAddress>,
    /// Alternative addresses, for nodes that may have moved. Dials try both addresses in turn.
    pub elsewhere: Vec<NodeAddress>,
    /// The random id of this node's data directory. It distinguishes the directory from others that
    /// belonged to a node with the same node id.
    pub directory: u128,
    /// Where clients should connect to.
    pub endpoints: Endpoints,
    /// The zone or rack that this node is in. Empty if it has none.
    pub rack: String,
    /// The random id of the backup that this node was restored from, or 0.
    pub origin: u64,
    /// The state that `Output::RememberAges` has stored last, or that a restore has written.
    pub ages: AgeNotes,
    /// The path of the data directory, for clients that ask for it.
    pub data_directory: String,
    pub segment_bytes: u64,
    /// The memory for the recent entries of the journal cache. The shard's groups share it evenly.
    /// `Input::CacheLimit` brings the memory for older entries.
    pub journal_cache_bytes: usize,
    /// The sizes of the shard's other caches, and of its queues and jobs.
    pub memory: MemorySizes,
    /// How many bytes the shard's journals keep together before their records are settled.
    pub journal_bytes: u64,
    /// The shard's share of the disk space that the data directory had or could get at the start.
    pub disk_bytes: u64,
    /// How many record keys fit into the key map of one round of compaction.
    pub compaction_keys: usize,
    /// How many items, such as partitions, one time slice of maintenance handles. This is
    /// `SLICE_ITEMS`, except in tests.
    pub slice_items: usize,
    /// The state of the node's bucket. Unlike the other fields, it changes while the shard runs.
    pub bucket: BucketState,
    /// How many journal bytes are read per second to look for damage. 0 turns that off.
    pub scrub_bytes_per_second: u64,
    /// The number of journal bytes between two checkpoints of a group.
    pub checkpoint_bytes: u64,
    /// How often retention is applied, and work on dense files is planned.
    pub retention_interval: Duration,
    /// Whether the node only serves a backup for reading. It then deletes and compacts nothing, and
    /// writes no dead letters.
    pub is_frozen: bool,
    /// Whether a topic is created when a client asks for one that doesn't exist.
    pub auto_create_topics: bool,
    /// The number of partitions of a topic whose creation doesn't specify a number.
    pub default_partitions: i32,
    /// How long an empty consumer group waits for more members before its first rebalance, unless a
    /// setting of the cluster overrides this.
    pub initial_rebalance_delay_ms: u32,
    /// The connection of a client that sends no request for this long is closed. `None` means
    /// never.
    pub connections_max_idle: Option<Duration>,
    /// About how many clients the runtime lets connect to this shard. The shard only warns of it.
    pub connections_max: usize,
    /// The cluster-wide settings that the node was started with, from `--set`, an environment
    /// variable or the configuration file.
    pub first_settings: BTreeMap<String, String>,
    /// The epoch after which a transactional producer gets a new producer id.
    pub producer_epoch_max: i16,
    /// The seed of all random numbers of this shard.
    pub seed: u64,
    /// The release that this node runs.
    pub release: Release,
    /// The level that the cluster was formed at.
    pub formed_level: FeatureLevel,
    /// The level that the data directory is marked for. Releases that don't support it refuse to
    /// open the directory.
    pub marked_level: FeatureLevel,
    /// How clients and other nodes prove who they are.
    pub access: AccessConfig,
}

impl ShardConfig {
    /// Whether this node knows of no other at its start.
    pub fn is_alone(&self) -> bool {
        self.nodes.iter().all(|address| address.node == self.node)
    }

    /// The sizes of a journal until the shard knows how many groups it has.
    pub(crate) fn first_journal_sizes(&self) -> JournalSizes {
        let nodes = self.nodes.len().max(1) as u64;
        let replicas = u64::from(self.groups) * nodes.min(REPLICAS_DEFAULT as u64);
        let journals = replicas.div_ceil(nodes * u64::from(self.shards)).max(1);
        JournalSizes::of_share(self.disk_bytes / journals, self.segment_bytes)
    }

    /// Whether this node has never seen a layout of its cluster. Then it is new or has lost its
    /// disk.
    pub(crate) fn knows_no_directory(&self) -> bool {
        self.nodes.iter().all(|address| address.directory == 0)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use hutong_protocol::limits::{
        CHECKPOINT_JOURNAL_BYTES, PRODUCER_EPOCH_MAX, RETENTION_INTERVAL, SEGMENT_BYTES_MIN,
    };

    /// A single node 0 with one shard, for tests of the shard's parts.
    pub fn config() -> ShardConfig {
        ShardConfig {
            node: NodeId(0),
            shard: ShardId(0),
            shards: 1,
            groups: 1,
            room: JournalRoom::FIXED,
            cluster_id: "test".into(),
            formed: vec![NodeId(0)],
            nodes: Vec::new(),
            elsewhere: Vec::new(),
            directory: 1,
            endpoints: Endpoints::unnamed("0", 9092),
            rack: String::new(),
            origin: 0,
            is_cluster_named: true,
            ages: AgeNotes::default(),
            data_directory: "/data".into(),
            segment_bytes: SEGMENT_BYTES_MIN,
            journal_cache_bytes: 1 << 20,
            memory: MemorySizes::DEFAULT,
            journal_bytes: u64::MAX,
            compaction_keys: 1000,
            slice_items: hutong_protocol::limits::SLICE_ITEMS,
            bucket: Default::default(),
            scrub_bytes_per_second: 0,
            disk_bytes: u64::MAX,
            checkpoint_bytes: CHECKPOINT_JOURNAL_BYTES,
            retention_interval: RETENTION_INTERVAL,
            is_frozen: false,
            auto_create_topics: false,
            default_partitions: 1,
            initial_rebalance_delay_ms: 3000,
            connections_max_idle: None,
            connections_max: usize::MAX,
            first_settings: Default::default(),
            producer_epoch_max: PRODUCER_EPOCH_MAX,
            seed: 7,
            release: Release::this(),
            formed_level: FeatureLevel::NEWEST,
            marked_level: FeatureLevel::NEWEST,
            access: AccessConfig::default(),
        }
    }
}
