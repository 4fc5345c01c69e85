//! The clusters that the tests run on. They differ in how far a member is from the coordinator.

use hutong_core::shard::ShardConfig;
use hutong_protocol::model::ids::RaftGroupId;

use super::producer::{Producer, Protocol};
use crate::cluster::Cluster;

/// A topic's name and a partition's number.
pub type Partition = (&'static str, i32);

/// The partition in the coordinator of [`Producer::start`]. Of three groups, that is group 1.
pub const NEAR: Partition = ("t", 1);
/// A partition in another group, if there are several.
pub const FAR: Partition = ("t", 2);
/// A partition in a third group, which also has the catalog.
pub const THIRD: Partition = ("t", 0);
/// All partitions of the topic that each cluster starts with.
pub const ALL: [Partition; 3] = [THIRD, NEAR, FAR];

/// The nodes, shards and groups of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// A lone node with one group.
    OneGroup,
    /// A lone node with three groups on one shard.
    OneShard,
    /// A lone node with three shards, each with a group.
    Shards,
    /// Three nodes with one group.
    Replicated,
    /// Three nodes with three groups. Each node leads one of them. The topic is older than the
    /// cluster's level, so it has a partition in group 0.
    Nodes,
}

/// Each distance between coordinator and member.
pub const LAYOUTS: [Layout; 4] =
    [Layout::OneGroup, Layout::OneShard, Layout::Shards, Layout::Nodes];

impl Layout {
    /// Starts a cluster with the topic "t" of three partitions.
    pub fn start(self) -> Cluster {
        self.start_with(|_| {})
    }

    /// The same with another configuration.
    pub fn start_with(self, change: impl Fn(&mut ShardConfig)) -> Cluster {
        let nodes = |count, groups| {
            Cluster::boot(count, |_, config| {
                config.groups = groups;
                change(config);
            })
        };
        let mut cluster = match self {
            Layout::OneGroup => nodes(1, 1),
            Layout::OneShard => nodes(1, 3),
            Layout::Shards => Cluster::boot_shards(3, &change),
            Layout::Replicated => nodes(3, 1),
            Layout::Nodes => Cluster::with_old_topics(3, &[("t", 3)], |config| {
                config.groups = 3;
                change(config);
            }),
        };
        cluster.wait_for_preferred_leaders();
        if self != Layout::Nodes {
            cluster.create_topic_at(0, "t", 3);
        }
        cluster.run_ms(10);
        cluster
    }
}

/// Runs a test with a new cluster and producer, for each of these layouts and both protocols.
pub fn in_each(layouts: &[Layout], test: impl Fn(&mut Cluster, Producer)) {
    for layout in layouts {
        for protocol in Protocol::BOTH {
            eprintln!("{layout:?}, {protocol:?}");
            let mut cluster = layout.start();
            let producer = Producer::start(&mut cluster, protocol);
            test(&mut cluster, producer);
        }
    }
}

impl Cluster {
    /// The group that has a partition.
    pub fn group_of(&self, (topic, number): Partition) -> RaftGroupId {
        self.catalog().topic(topic.as_bytes()).expect("a topic").partitions[number as usize].group
    }

    /// A transactional id or a consumer group's id whose coordinator is the group of this
    /// partition.
    pub fn id_beside(&self, partition: Partition, prefix: &str) -> String {
        let mut ids = (0..).map(|number| format!("{prefix}-{number}"));
        let group = self.group_of(partition);
        ids.find(|id| self.catalog().coordinator_of(id) == group).expect("one fits")
    }

    /// The node that serves a group. This waits until exactly one does.
    pub fn leader_of_group(&mut self, group: RaftGroupId) -> usize {
        for _ in 0..20_000 {
            let serving = self.shards().filter_map(|(node, shard)| {
                shard.groups().get(group)?.log.is_serving().then_some(node)
            });
            if let [node] = serving.collect::<Vec<_>>()[..] {
                return node;
            }
            self.run_ms(1);
        }
        panic!("group {group} gets no leader");
    }

    /// The node that serves a partition.
    pub fn leader_of(&mut self, partition: Partition) -> usize {
        self.leader_of_group(self.group_of(partition))
    }

    /// The node that serves a transactional id or a consumer group.
    pub fn coordinator_of(&mut self, id: &str) -> usize {
        self.leader_of_group(self.catalog().coordinator_of(id))
    }

    /// Kills all nodes, starts them again, and waits until their leaders stay.
    pub fn restart_all(&mut self) {
        (0..self.node_count()).for_each(|node| self.kill(node));
        (0..self.node_count()).for_each(|node| self.restart(node));
        self.wait_for_preferred_leaders();
    }

    /// Waits until the nodes lead the groups in turn, as a new cluster prefers, or for 5 seconds.
    fn wait_for_preferred_leaders(&mut self) {
        let until = self.now_ms() + 5000;
        let count = self.node_count();
        for group in 0..self.config_of(0).groups {
            while self.leader_of_group(RaftGroupId(group)) != group as usize % count
                && self.now_ms() < until
            {
                self.run_ms(10);
            }
        }
        self.run_ms(100);
    }
}
