//! Faults for the tests: held messages between coordinator and member, and changes of leaders.

use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

use super::layouts::{ALL, Partition};
use crate::cluster::Cluster;

/// The shard or node that leads the coordinator at first, if there are three groups.
pub const COORDINATOR: usize = 1;
/// The one that leads the member with the partition `FAR`.
pub const MEMBER: usize = 2;

/// Messages that a shard has sent, and that arrive only when a test says so.
pub struct Caught {
    from: usize,
    outputs: Vec<Output>,
}

impl Caught {
    /// Lets the messages arrive, once more with each call.
    pub fn deliver(&self, cluster: &mut Cluster) {
        for output in &self.outputs {
            if let Output::SendShard { to, message } = output {
                cluster
                    .carry_out(self.from, Output::SendShard { to: *to, message: message.clone() });
            }
        }
        cluster.run_ms(20);
    }

    pub fn is_empty(&self) -> bool {
        self.outputs.is_empty()
    }
}

impl Cluster {
    /// Holds back what a shard tells other shards about transactions.
    pub fn mute(&mut self, shard: usize) {
        self.hang(shard, |output| {
            matches!(output, Output::SendShard { message: ShardMessage::Transactions { .. }, .. })
        });
    }

    /// Lets new messages of the shard pass, and returns those that were held back.
    pub fn unmute(&mut self, shard: usize) -> Caught {
        let outputs = self.take_hanging(shard);
        self.hang(shard, |_| false);
        Caught { from: shard, outputs }
    }

    /// Lets the journal writes of a partition's group hang on all nodes. `None` ends that.
    pub fn stall_everywhere(&mut self, partition: Option<Partition>) {
        let group = partition.map(|partition| self.group_of(partition));
        (0..self.node_count()).for_each(|node| self.stall_group(node, group));
    }

    /// Waits until each group has a leader, and the nodes have heard of it.
    pub fn elect(&mut self) {
        for partition in ALL {
            self.leader_of(partition);
        }
        self.run_ms(100);
    }

    /// Makes a node the leader of a partition's group.
    pub fn hand_over(&mut self, partition: Partition, to: usize) {
        let change = Change::Transfer { group: self.group_of(partition), to: NodeId(to as u32) };
        self.change(to, change).expect("it may lead");
        self.until(10_000, |cluster| cluster.leader_of(partition) == to);
    }

    /// Waits for a condition, which must come true within this time.
    #[track_caller]
    pub fn until(&mut self, milliseconds: u64, is_so: impl Fn(&mut Cluster) -> bool) {
        let deadline = self.now_ms() + milliseconds;
        while !is_so(self) {
            assert!(self.now_ms() < deadline, "not within {milliseconds} ms");
            self.run_ms(50);
        }
    }

    /// Whether no transaction holds up the readers of the topic.
    pub fn is_stable(&mut self) -> bool {
        ALL.map(|partition| self.ends(partition)).iter().all(|(stable, end)| stable == end)
    }

    /// How many entries the leader of a partition's group has applied.
    pub fn entries(&mut self, partition: Partition) -> u64 {
        let node = self.leader_of(partition);
        let group = self.group_of(partition);
        let groups = self.shard(node).expect("it leads").groups();
        groups.get(group).expect("it leads").log.applied().index.0
    }

    /// Checks that all replicas know the same about transactions.
    #[track_caller]
    pub fn assert_replicas_agree(&mut self) {
        self.until(3000, |cluster| {
            (0..3).map(RaftGroupId).all(|group| {
                let logs = cluster.shards().filter_map(|(_, shard)| shard.groups().get(group));
                let stores: Vec<_> = logs.map(|log| &log.log.stores.transactions).collect();
                stores.windows(2).all(|pair| pair[0] == pair[1])
            })
        });
    }
}
