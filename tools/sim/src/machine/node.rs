//! A process under test: its shards with their pending inputs, and the messages between them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::base::Plan;
use crate::disk::Disk;
use crate::machine::access;
use hutong_core::journal::source::GroupFiles;
use hutong_core::metadata::layout::growth::JournalRoom;
use hutong_core::metadata::placement::replicas;
use hutong_core::shard::boundary::access::AccessConfig;
use hutong_core::shard::input::Input;
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::ResponseSlice;
use hutong_core::shard::{Endpoints, NodeAddress, Shard, ShardConfig};
use hutong_protocol::limits::{MemorySizes, PRODUCER_EPOCH_MAX, QueueBounds};
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId, ShardId, shard_of_group};
use hutong_protocol::model::release::{FeatureLevel, Release};
use hutong_protocol::model::time::Now;

/// A journal's share of a small disk.
const SMALL_SHARE_BYTES: u64 = 4 << 20;

/// The bounds of a third of all starts.
const TINY_QUEUES: QueueBounds = QueueBounds {
    queues: hutong_protocol::limits::QUEUES_MAX,
    unfinished: 60,
    delayed_ranges: 4,
    delayed_range_bytes: 500,
    places: 100,
};

/// Every third node has memory for only so many journals, so that it limits the cluster's growth.
const JOURNALS_IN_MEMORY: u16 = 6;

/// With these settings, the balancer acts on any traffic, and between two faults.
const EAGER_BALANCER: [(&str, &str); 2] =
    [("hutong.balance.busy.bytes.per.second", "1"), ("hutong.balance.delay.ms", "1000")];

/// A process, from its start to a crash or stop.
pub struct Node {
    pub shards: Vec<Running>,
    pub mesh: BTreeMap<(u16, u16), MessageQueue>,
    /// Whether it was told to stop.
    pub stopping: bool,
    /// The version of the newest catalog of which other nodes have told it.
    pub heard_catalog: Option<u64>,
}

/// The things that a process starts with, apart from the disk.
pub struct Life {
    pub now: Now,
    pub seed: u64,
    /// The release that it runs.
    pub release: Release,
    /// The level that the cluster was formed at.
    pub formed_level: FeatureLevel,
}

/// The messages from one shard to another, in order.
#[derive(Debug, Default)]
pub struct MessageQueue {
    pub messages: VecDeque<ShardMessage>,
    pub last_at: u64,
}

/// A shard with the driver's state for it.
pub struct Running {
    pub shard: Shard,
    pub inbox: VecDeque<Input>,
    pub turn_scheduled: bool,
    pub wake_at: u64,
    pub ready: bool,
    pub ready_at: u64,
    pub stopped: bool,
    /// Whether the shard heard from a leader of one of its groups when its last turn began.
    /// Otherwise, it sends away clients that look for a leader.
    pub heard_leader: bool,
    /// The time since which the shard's catalog lacks committed changes, or `None` if it is
    /// current.
    pub behind_since: Option<u64>,
    /// The number of disk reads in progress. `last_read_at` is when the last one ended. Fetch
    /// requests may wait for these reads.
    pub reads: usize,
    pub last_read_at: u64,
}

/// The port of each node's shard 0.
pub const BASE_PORT: u16 = 9092;

/// Whether a node has a group from the start. A node that joins later starts with group 0 only.
pub fn holds(plan: &Plan, node: usize, group: RaftGroupId) -> bool {
    match node < plan.nodes {
        true => replicas(group, &node_ids(plan)).contains(&NodeId(node as u32)),
        false => group == CATALOG_GROUP,
    }
}

/// The nodes that form the cluster.
pub fn node_ids(plan: &Plan) -> Vec<NodeId> {
    (0..plan.nodes as u32).map(NodeId).collect()
}

/// The configuration of a node's shard.
pub fn config(plan: &Plan, node: usize, shards: u16, shard: ShardId, seed: u64) -> ShardConfig {
    let address = |node: NodeId| NodeAddress {
        node,
        host: format!("node-{node}"),
        port: BASE_PORT,
        directory: 0,
    };
    let own = NodeId(node as u32);
    let mut nodes = node_ids(plan);
    nodes.extend((node >= plan.nodes).then_some(own));
    let packs = plan.bucket.map_or(MemorySizes::DEFAULT.packs, |tiers| tiers.sizes);
    let interval = plan.bucket.map_or(plan.retention_interval, |tiers| tiers.retention_interval);
    ShardConfig {
        node: own,
        shard,
        shards,
        groups: plan.groups,
        room: match plan.adds_groups {
            true => JournalRoom {
                by_memory: (node % 3 == 2).then_some(JOURNALS_IN_MEMORY),
                ..JournalRoom::default()
            },
            false => JournalRoom::FIXED,
        },
        cluster_id: "simulated".into(),
        formed: node_ids(plan),
        nodes: nodes.into_iter().map(address).collect(),
        elsewhere: Vec::new(),
        directory: 1 + node as u128,
        endpoints: Endpoints::unnamed(format!("node-{node}"), BASE_PORT),
        rack: plan.rack_of(node).into(),
        origin: 0,
        is_cluster_named: true,
        ages: Default::default(),
        data_directory: "/sim".into(),
        segment_bytes: plan.segment_bytes,
        journal_cache_bytes: plan.journal_cache_bytes,
        memory: match seed % 3 {
            0 => MemorySizes { queues: TINY_QUEUES, packs, ..MemorySizes::DEFAULT },
            _ => MemorySizes { packs, ..MemorySizes::DEFAULT },
        },
        journal_bytes: plan.settling.journal_bytes(node),
        compaction_keys: plan.settling.compaction_keys,
        slice_items: plan.slice_items,
        bucket: Default::default(),
        scrub_bytes_per_second: plan.scrub_bytes_per_second,
        // Each start measures its disk. A small one has segments in parts, and closes them early.
        disk_bytes: if seed.is_multiple_of(4) {
            SMALL_SHARE_BYTES * u64::from(plan.groups)
        } else {
            u64::MAX
        },
        checkpoint_bytes: plan.checkpoint_bytes,
        retention_interval: Duration::from_nanos(interval),
        is_frozen: false,
        auto_create_topics: false,
        default_partitions: 1,
        initial_rebalance_delay_ms: 3000,
        first_settings: Default::default(),
        producer_epoch_max: plan.transactions.map_or(PRODUCER_EPOCH_MAX, |load| load.epoch_max),
        connections_max_idle: Some(Duration::from_secs(600)),
        connections_max: usize::MAX,
        seed: seed.wrapping_add(u64::from(shard.0)),
        release: newest_release(),
        formed_level: FeatureLevel::NEWEST,
        marked_level: FeatureLevel::NEWEST,
        access: AccessConfig::default(),
    }
}

impl Node {
    /// Starts `shards` shards with the data on the disk. The groups in `discarded` start without
    /// their journals.
    ///
    /// # Errors
    /// If recovery refuses the data.
    pub fn start(
        plan: &Plan,
        node: usize,
        shards: u16,
        disk: &mut Disk,
        discarded: &BTreeSet<RaftGroupId>,
        Life { now, seed, release, formed_level }: Life,
    ) -> Result<Node, String> {
        let mut running = Vec::new();
        for shard in (0..shards).map(ShardId) {
            let files = disk
                .groups_here()
                .filter(|group| shard_of_group(*group, shards) == shard)
                .map(|group| {
                    let wants_snapshot = discarded.contains(&group);
                    GroupFiles { wants_snapshot, ..disk.group_files(group) }
                })
                .collect();
            let mut config = config(plan, node, shards, shard, seed);
            config.release = release.clone();
            config.formed_level = formed_level;
            config.marked_level = disk.marked();
            if plan.moves_leaders && formed_level >= FeatureLevel::FLOOR {
                config.first_settings =
                    EAGER_BALANCER.map(|(name, value)| (name.into(), value.into())).into();
                let all = ("hutong.balance".to_owned(), "all".to_owned());
                config.first_settings.extend(plan.moves_partitions.then_some(all));
            }
            if plan.secured {
                access::secure(&mut config);
            }
            if !disk.known_nodes().is_empty() {
                config.nodes = disk.known_nodes().to_vec();
            }
            config.ages = disk.ages.clone();
            let shard = Shard::open(config, files, disk, now)
                .map_err(|why| format!("node {node} refuses to start: {why}"))?;
            running.push(Running {
                shard,
                inbox: VecDeque::new(),
                turn_scheduled: false,
                wake_at: u64::MAX,
                ready: false,
                ready_at: 0,
                stopped: false,
                heard_leader: false,
                behind_since: None,
                reads: 0,
                last_read_at: 0,
            });
        }
        Ok(Node { shards: running, mesh: BTreeMap::new(), stopping: false, heard_catalog: None })
    }

    /// The shard that runs a group.
    pub fn shard_of(&self, group: RaftGroupId) -> u16 {
        shard_of_group(group, self.shards.len() as u16).0
    }
}

/// The newest release. Its name is fixed, so that runs don't depend on the actual name.
pub fn newest_release() -> Release {
    Release { name: "simulated".into(), ..Release::this() }
}

/// The bytes that a shard sends in these parts.
pub fn joined(parts: &[ResponseSlice]) -> Vec<u8> {
    let parts = parts.iter().map(|part| match part {
        ResponseSlice::Bytes(bytes) => &bytes[..],
        ResponseSlice::Buffer { buffer, start, end } => &buffer.bytes()[*start..*end],
    });
    parts.collect::<Vec<_>>().concat()
}
