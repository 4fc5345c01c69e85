//! Chooses the groups for new partitions and for consumer groups.
//!
//! No other code computes a partition's group. It is looked up in the catalog, so the number of
//! groups can grow without moving existing partitions. The group for a consumer group follows from
//! its id, so it isn't stored anywhere. That works because it only depends on the number of groups
//! that the cluster was formed with.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use hutong_protocol::model::ids::{FirstKey, NodeId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::LogIndex;

/// The Raft group that stores a partition, and the partition's key in that group's journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionPlacement {
    /// The key by which journals identify the partition.
    pub key: PartitionKey,
    /// The group whose journal contains the partition.
    pub group: RaftGroupId,
    /// How far the partition's leader epochs are above the terms of its group.
    pub epoch_base: i32,
    /// The key that the partition had before any move.
    pub first_key: FirstKey,
    /// The log index from which on `group` has the whole partition. It is 0 unless the partition
    /// has moved there.
    pub arrived: LogIndex,
}

impl PartitionPlacement {
    /// The placement of a new partition.
    pub(super) fn new(key: PartitionKey, group: RaftGroupId, epoch_base: i32) -> Self {
        let first_key = FirstKey(key.0);
        PartitionPlacement { key, group, epoch_base, first_key, arrived: LogIndex(0) }
    }

    /// Whether the partition has ever moved to another group.
    pub fn has_moved(&self) -> bool {
        self.key.0 != self.first_key.0
    }
}

/// The nodes that hold a group when a cluster is formed. The first one should lead it. `nodes` must
/// be in ascending order.
///
/// Group 0, which has the catalog, is on all nodes. Any other group is on up to
/// [`REPLICAS_DEFAULT`] consecutive nodes, and each group begins with the next node. So all nodes
/// hold and lead equally many groups.
pub fn replicas(group: RaftGroupId, nodes: &[NodeId]) -> Vec<NodeId> {
    let count = if group.0 == 0 { nodes.len() } else { nodes.len().min(REPLICAS_DEFAULT) };
    let first = group.0 as usize % nodes.len().max(1);
    nodes.iter().cycle().skip(first).take(count).copied().collect()
}

/// The number of replicas of a group, if there are enough nodes. Any one of them may be lost.
pub const REPLICAS_DEFAULT: usize = 3;

/// The setting that says how many journals of a node take new partitions.
pub const JOURNALS_PER_NODE: &str = "hutong.journals.per.node";
/// The setting that says whether the cluster adds Raft groups for new shards.
pub const ADDS_GROUPS: &str = "hutong.raft.groups.auto";
/// However slow its disk is, each node leads at least this many Raft groups with partitions. So if
/// the cluster grows to twice as many nodes, each node still has one group to lead.
pub const LED_MIN: usize = 2;

/// Chooses the groups for `count` more partitions of a topic. `on` has the groups of its existing
/// partitions.
///
/// This is greedy least-loaded placement. The topic is spread over as many of the `candidates` as
/// possible. Each partition goes to the group with the fewest partitions of this topic. Among equal
/// groups, the one with the fewest partitions in total is chosen.
///
/// `loads` has the number of partitions in each group. `candidates` must be in ascending order.
pub fn place(
    loads: &[u32],
    candidates: &[RaftGroupId],
    on: &[RaftGroupId],
    count: usize,
) -> Vec<RaftGroupId> {
    let own = |group| on.iter().filter(|other| **other == group).count() as u32;
    let load = |group: RaftGroupId| loads.get(group.0 as usize).copied().unwrap_or(0);
    let mut heap: BinaryHeap<_> =
        candidates.iter().map(|group| Reverse((own(*group), load(*group), *group))).collect();
    let mut placed = Vec::with_capacity(count);
    while placed.len() < count {
        let Some(Reverse((own, load, group))) = heap.pop() else { break };
        placed.push(group);
        heap.push(Reverse((own + 1, load + 1, group)));
    }
    placed
}

/// The group that keeps a consumer group: the FNV-1a hash of its id, modulo the number of groups.
/// All releases and all shards must agree on it forever, so the hash function is written out here.
pub fn coordinator_of(id: &str, groups: u32) -> RaftGroupId {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(PRIME);
    let hash = id.bytes().fold(OFFSET_BASIS, step);
    RaftGroupId((hash % u64::from(groups.max(1))) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(count: u32) -> Vec<RaftGroupId> {
        (0..count).map(RaftGroupId).collect()
    }

    #[test]
    fn topics_of_one_partition_spread_over_all_groups() {
        let mut loads = [0; 3];
        let mut placed = Vec::new();
        for _ in 0..6 {
            let group = place(&loads, &groups(3), &[], 1)[0];
            loads[group.0 as usize] += 1;
            placed.push(group);
        }
        assert_eq!(placed, [0, 1, 2, 0, 1, 2].map(RaftGroupId));
    }

    #[test]
    fn any_mix_of_sizes_stays_even() {
        for count in 1..9 {
            let mut loads = vec![0u32; count as usize];
            for size in [1, 2, 1, 7, 8, 1, 16, 3, 5, 1, 2, 2] {
                for group in place(&loads.clone(), &groups(count), &[], size) {
                    loads[group.0 as usize] += 1;
                }
                assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
            }
        }
    }

    #[test]
    fn a_topic_is_spread_before_groups_are_evened_out() {
        // Group 2 is new and empty. It gets one of three partitions, not all of them.
        assert_eq!(place(&[9, 8, 0], &groups(3), &[], 3), [2, 1, 0].map(RaftGroupId));
        assert_eq!(place(&[9, 8, 0], &groups(3), &[], 4), [2, 1, 0, 2].map(RaftGroupId));
        assert_eq!(place(&[0, 0], &[], &[], 4), []);
    }

    #[test]
    fn every_node_has_its_share_of_the_groups() {
        let nodes = [1, 2, 3, 4, 5].map(NodeId);
        assert_eq!(replicas(RaftGroupId(0), &nodes), nodes);
        assert_eq!(replicas(RaftGroupId(4), &nodes), [5, 1, 2].map(NodeId));
        assert_eq!(replicas(RaftGroupId(1), &nodes[..1]), [NodeId(1)]);
        for node in nodes {
            let groups =
                (1..6).filter(|group| replicas(RaftGroupId(*group), &nodes).contains(&node));
            assert_eq!(groups.count(), 3);
        }
    }

    #[test]
    fn consumer_groups_keep_their_coordinators() {
        // The published test vectors of FNV-1a, modulo 1000.
        for (id, hash) in [
            ("", 0xcbf2_9ce4_8422_2325_u64),
            ("a", 0xaf63_dc4c_8601_ec8c),
            ("foobar", 0x8594_4171_f739_67e8),
        ] {
            assert_eq!(coordinator_of(id, 1000), RaftGroupId((hash % 1000) as u32));
        }
        let coordinators = (0..3000).map(|number| coordinator_of(&format!("group-{number}"), 3));
        let mut load = [0; 3];
        coordinators.for_each(|coordinator| load[coordinator.0 as usize] += 1);
        assert!(load.iter().all(|count| (800..1200).contains(count)), "{load:?}");
    }

    #[test]
    fn added_partitions_go_where_their_topic_isn_t_yet() {
        let on = [0, 1].map(RaftGroupId);
        assert_eq!(place(&[1, 1, 5], &groups(3), &on, 3), [2, 0, 1].map(RaftGroupId));
    }
}
