//! Starts nodes, kills them, and changes them for their next start.

use std::collections::BTreeMap;

use hutong_core::metadata::layout::growth::JournalRoom;
use hutong_core::shard::boundary::access::AccessConfig;
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_core::shard::{Endpoints, NodeAddress, Shard, ShardConfig};
use hutong_protocol::limits::{
    CHECKPOINT_JOURNAL_BYTES, MemorySizes, PRODUCER_EPOCH_MAX, RETENTION_INTERVAL,
};
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, ShardId};
use hutong_protocol::model::release::{FeatureLevel, Release};

use super::disks::Disks;
use super::{Cluster, MILLISECOND, Node};
use crate::disk::Disk;

const SEGMENT_BYTES: u64 = 32 << 20;

fn address(node: usize) -> NodeAddress {
    NodeAddress { node: NodeId(node as u32), host: node.to_string(), port: 9092, directory: 0 }
}

impl Cluster {
    pub fn start(count: usize) -> Cluster {
        Cluster::start_with(count, |_, _| {})
    }

    /// Starts so many nodes with the topic `t`, which has one partition.
    pub fn with_topic(count: usize) -> Cluster {
        Cluster::with_topic_and(count, |_, _| {})
    }

    /// The same with a change of each node's configuration.
    pub fn with_topic_and(count: usize, change: impl Fn(usize, &mut ShardConfig)) -> Cluster {
        let mut cluster = Cluster::start_with(count, change);
        cluster.create_topic("t", 1);
        cluster
    }

    pub fn start_with(count: usize, change: impl Fn(usize, &mut ShardConfig)) -> Cluster {
        let mut cluster = Cluster::boot(count, change);
        // After this time, each group is led by its preferred leader.
        cluster.run_ms(5000);
        cluster
    }

    /// Starts nodes with topics from level 2, each with so many partitions, and raises the cluster
    /// to the level of its configuration. Only such topics lie in group 0 beside other groups.
    pub fn with_old_topics(
        count: usize,
        topics: &[(&str, i32)],
        change: impl Fn(&mut ShardConfig),
    ) -> Cluster {
        let set_level = |config: &mut ShardConfig, level| {
            (config.formed_level, config.marked_level) = (level, level);
        };
        let mut config = Cluster::config(0, count);
        change(&mut config);
        let to = config.formed_level;
        // No node serves clients at level 2. But the command that creates a topic is the same at
        // each level, and a start places the partitions by the level that the cluster began at.
        let mut cluster = Cluster::boot(count, |_, config| {
            change(config);
            set_level(config, FeatureLevel::FLOOR);
        });
        // A checkpoint would have the places of the floor.
        let is_checkpoint = |output: &Output| matches!(output, Output::WriteCheckpoint { .. });
        (0..count).for_each(|node| cluster.hang(node, is_checkpoint));
        cluster.run_until(|cluster| cluster.ready == count);
        for (name, partitions) in topics {
            let leader = cluster.leader_of_group(CATALOG_GROUP);
            cluster.create_topic_at(leader, name, *partitions);
        }
        cluster.run_ms(10);
        for node in 0..count {
            cluster.take_hanging(node);
            cluster.hang(node, |_| false);
            cluster.kill(node);
        }
        for node in &mut cluster.nodes {
            assert!(node.disk.checkpoint.is_none());
            set_level(&mut node.config, FeatureLevel(2));
            node.more.clear();
            node.log.clear();
        }
        cluster.ready = 0;
        cluster.restart_all();
        cluster.run_until(|cluster| cluster.ready == count);
        // The layout learns the nodes' shards now, and a rise fails if the layout changes.
        cluster.run_until(|cluster| {
            let mut nodes = cluster.catalog().layout().nodes.values();
            nodes.all(|node| node.shards > 0 && node.directory > 0)
        });
        cluster.run_ms(10);
        let leader = cluster.leader_of_group(CATALOG_GROUP);
        cluster.admin_call(leader, &AdminCall::Raise { to }).expect("the level rises");
        cluster
    }

    /// The configuration of one of so many new nodes.
    pub(crate) fn config(node: usize, count: usize) -> ShardConfig {
        ShardConfig {
            node: NodeId(node as u32),
            shard: ShardId(0),
            shards: 1,
            groups: 1,
            room: JournalRoom::FIXED,
            cluster_id: "test".into(),
            formed: (0..count as u32).map(NodeId).collect(),
            nodes: (0..count).map(address).collect(),
            elsewhere: Vec::new(),
            directory: 1 + node as u128,
            endpoints: Endpoints::unnamed(node.to_string(), 9092),
            rack: String::new(),
            origin: 0,
            is_cluster_named: true,
            ages: Default::default(),
            data_directory: "/data".into(),
            segment_bytes: SEGMENT_BYTES,
            journal_cache_bytes: 16 << 20,
            memory: MemorySizes::DEFAULT,
            scrub_bytes_per_second: 0,
            disk_bytes: u64::MAX,
            checkpoint_bytes: CHECKPOINT_JOURNAL_BYTES,
            retention_interval: RETENTION_INTERVAL,
            journal_bytes: u64::MAX,
            compaction_keys: 1000,
            slice_items: hutong_protocol::limits::SLICE_ITEMS,
            bucket: Default::default(),
            first_settings: Default::default(),
            producer_epoch_max: PRODUCER_EPOCH_MAX,
            is_frozen: false,
            auto_create_topics: false,
            default_partitions: 1,
            initial_rebalance_delay_ms: 3000,
            connections_max_idle: None,
            connections_max: usize::MAX,
            seed: 7 + 1000 * node as u64,
            release: Release::this(),
            formed_level: FeatureLevel::NEWEST,
            marked_level: FeatureLevel::NEWEST,
            access: AccessConfig::default(),
        }
    }

    /// Starts nodes, and lets no time pass.
    pub fn boot(count: usize, change: impl Fn(usize, &mut ShardConfig)) -> Cluster {
        let nodes = (0..count).map(|node| {
            let mut config = Cluster::config(node, count);
            change(node, &mut config);
            Node::with(config)
        });
        let mut cluster =
            Cluster { nodes: nodes.collect(), now: 1000 * MILLISECOND, ..Cluster::default() };
        (0..count).for_each(|node| cluster.restart(node));
        cluster
    }

    /// The same for a lone node with a group on each of its shards. They must be killed together.
    pub fn boot_shards(shards: u16, change: impl Fn(&mut ShardConfig)) -> Cluster {
        Cluster::boot(shards.into(), |shard, config| {
            (config.node, config.shard) = (NodeId(0), ShardId(shard as u16));
            (config.shards, config.groups) = (shards, shards.into());
            (config.directory, config.endpoints) = (1, Endpoints::unnamed("0", 9092));
            config.formed.truncate(1);
            config.nodes.truncate(1);
            change(config);
        })
    }

    /// Starts another node, which has no data and joins the others.
    pub fn join(&mut self, node: usize) {
        assert_eq!(node, self.nodes.len(), "nodes are numbered one by one");
        let mut config = self.nodes[0].config.clone();
        config.node = NodeId(node as u32);
        config.endpoints = Endpoints::unnamed(node.to_string(), 9092);
        config.directory = 1 + node as u128;
        config.seed = 7 + 1000 * node as u64;
        config.nodes.push(address(node));
        config.ages = Default::default();
        self.nodes.push(Node::with(config));
        self.restart(node);
    }

    /// Starts another process with the same node id, at another address and with an empty disk. The
    /// other nodes don't know about it. Returns its index here.
    pub fn start_second(&mut self, of: usize, change: impl Fn(&mut ShardConfig)) -> usize {
        let place = self.nodes.len();
        let mut config = self.nodes[of].config.clone();
        config.endpoints = Endpoints::unnamed(place.to_string(), 9092);
        config.seed += 500;
        change(&mut config);
        self.nodes.push(Node::with(config));
        self.restart(place);
        place
    }

    /// Moves all nodes to addresses that the others don't know. At its next start, each gets the
    /// new addresses in `elsewhere`.
    pub fn move_all(&mut self) {
        for node in &mut self.nodes {
            node.config.elsewhere = node.config.nodes.clone();
            let nobody = 1_000_000.to_string();
            node.config.nodes.iter_mut().for_each(|address| address.host.clone_from(&nobody));
        }
    }

    /// Deletes all data on a stopped node's disk.
    pub fn wipe(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        assert!(this.shard.is_none(), "it was killed");
        (this.disk, this.more) = (Disk::default(), BTreeMap::new());
        this.config.directory += 1000;
        this.config.ages = Default::default();
        this.config.nodes.iter_mut().for_each(|address| address.directory = 0);
    }

    /// Changes the configuration for a stopped node's next start.
    pub fn reconfigure(&mut self, node: usize, change: impl Fn(&mut ShardConfig)) {
        let this = &mut self.nodes[node];
        assert!(this.shard.is_none(), "it was killed");
        change(&mut this.config);
    }

    /// The configuration of a node, with the changes that it has stored.
    pub fn config_of(&self, node: usize) -> &ShardConfig {
        &self.nodes[node].config
    }

    /// Starts a node with the data on its disk.
    pub fn restart(&mut self, node: usize) {
        self.try_restart(node).expect("it opens");
    }

    /// The same for a node that may refuse its data.
    pub fn try_restart(&mut self, node: usize) -> Result<(), String> {
        self.start_from(node, false)
    }

    pub(super) fn start_from(&mut self, node: usize, wants_snapshot: bool) -> Result<(), String> {
        let now = self.clocks();
        let this = &mut self.nodes[node];
        assert!(this.shard.is_none(), "it was killed");
        // Removes what is left if the node has stopped by itself.
        this.writes.clear();
        this.hanging.clear();
        this.inputs.clear();
        let mut files = this.files();
        files.iter_mut().for_each(|files| files.wants_snapshot = wants_snapshot);
        this.config.seed += 1;
        let config = this.config.clone();
        this.shard = Some(Shard::open(config, files, &mut Disks(this), now)?);
        Ok(())
    }

    /// Kills a node. Its writes in progress are lost.
    pub fn kill(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        this.shard = None;
        this.writes.clear();
        this.reads.clear();
        this.inputs.clear();
        self.cut_links(node);
    }
}
