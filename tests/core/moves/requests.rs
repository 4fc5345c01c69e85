//! How moves are asked for, refused and listed. `replicas` has what clients are told meanwhile.

mod replicas;

use kafka_protocol::messages::{BrokerId, ListPartitionReassignmentsRequest};

use super::*;
use hutong_protocol::model::moves::Stay;
use hutong_testkit::requests::metadata;
use hutong_testkit::transactions::THIRD;

fn to_brokers(brokers: &[i32]) -> ReassignablePartition {
    let brokers = brokers.iter().copied().map(BrokerId).collect();
    ReassignablePartition::default().with_partition_index(MOVED.1).with_replicas(Some(brokers))
}

fn replicas(cluster: &mut Cluster) -> Vec<i32> {
    let topic = cluster.call(0, 9, &metadata(&["t"])).topics.remove(0);
    topic.partitions[MOVED.1 as usize].replica_nodes.iter().map(|broker| broker.0).collect()
}

#[test]
fn a_reassignment_gives_a_partition_the_brokers_that_it_names() {
    let cluster = &mut Layout::Nodes.start();
    append(cluster, MOVED, &["a"]);
    for brokers in [&[1000, 0][..], &[2000], &[0, 1000, 2000]] {
        assert_eq!(reassign(cluster, "t", to_brokers(brokers)), (ErrorCode::NONE, String::new()));
        wait_for_end(cluster);
        assert_eq!(replicas(cluster), brokers);
        assert_eq!(cluster.written(MOVED), ["a"]);
    }
}

#[test]
fn a_move_is_listed_as_kafka_lists_it_until_it_is_cancelled() {
    let cluster = &mut Layout::Nodes.start();
    let list = ListPartitionReassignmentsRequest::default().with_topics(None);
    append(cluster, MOVED, &["a"]);
    cluster.stall_everywhere(Some(MOVED));
    assert_eq!(reassign(cluster, "t", to_brokers(&[1000, 0])).0, ErrorCode::NONE);
    let moving = cluster.call(0, 0, &list).topics.remove(0).partitions.remove(0);
    assert_eq!(moving.replicas, [1000, 0, 2000].map(BrokerId));
    assert_eq!((moving.adding_replicas, moving.removing_replicas), (vec![], vec![BrokerId(2000)]));
    assert_eq!(cancel(cluster, MOVED), ErrorCode::NONE);
    assert_eq!(cancel(cluster, MOVED), ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
    assert!(cluster.call(0, 0, &list).topics.is_empty());
}

#[test]
fn a_target_that_cannot_be_is_refused_and_changes_nothing() {
    let cluster = &mut Layout::Nodes.start();
    let version = cluster.catalog().version;
    let groups = [0, 99].map(|group| MoveGoal::Group(RaftGroupId(group)).for_partition(MOVED.1));
    let brokers = [&[][..], &[-1], &[9000], &[1000, 1001]].map(to_brokers);
    for asked in groups.into_iter().chain(brokers) {
        let (code, why) = reassign(cluster, "t", asked);
        assert!(code == ErrorCode::INVALID_REPLICA_ASSIGNMENT && !why.is_empty(), "{code:?} {why}");
    }
    let too_many = reassign(cluster, "t", MoveGoal::Replicas(4).for_partition(0));
    assert_eq!(too_many.0, ErrorCode::INVALID_REPLICATION_FACTOR);
    let fixed = request("t", to_brokers(&[0])).with_allow_replication_factor_change(false);
    let code = cluster.call(0, 1, &fixed).responses[0].partitions[0].error_code;
    assert_eq!(ErrorCode(code), ErrorCode::INVALID_REPLICATION_FACTOR);
    assert_eq!(
        reassign(cluster, "none", to_brokers(&[0])).0,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    assert_eq!(cluster.catalog().version, version);
}

#[test]
fn the_plan_empties_group_0_and_is_empty_once_it_is_followed() {
    let cluster = &mut Layout::Nodes.start();
    let plan = Vec::from_iter(
        cluster.catalog().spreading(9, 1).iter().map(|planned| (planned.partition, planned.target)),
    );
    let [(0, target)] = plan[..] else { panic!("{plan:?}") };
    reassign(cluster, "t", MoveGoal::Group(RaftGroupId(0)).for_partition(0));
    let listed = cluster.call(0, 0, &Listing::Proposed.request()).topics.remove(0).partitions;
    assert_eq!(
        Vec::from_iter(listed.iter().map(ListedMove::of)),
        [Some(ListedMove::Stays(Stay::Pinned))]
    );
    reassign(cluster, "t", MoveGoal::Unpinned.for_partition(0));
    assert_eq!(cluster.catalog().spreading(9, 1).len(), 1);
    relocate(cluster, THIRD, target);
    assert!(cluster.catalog().spreading(9, 1).is_empty());
}

#[test]
fn nothing_is_copied_where_only_the_leaders_are_uneven() {
    let cluster = &mut Cluster::start_with(3, |_, config| config.groups = 4);
    cluster.run_ms(3000);
    cluster.create_topic_at(0, "t", 12);
    let node = cluster.leader_of(("t", 0));
    cluster.hand_over(("t", 1), node);
    cluster.run_ms(100);
    assert!(cluster.catalog().spreading(9, 1).is_empty());
}

#[test]
fn a_single_node_moves_partitions_to_the_named_shard_and_plans_for_all_of_its_shards() {
    let cluster = &mut Layout::Shards.start();
    assert_eq!(reassign(cluster, "t", to_brokers(&[1])).0, ErrorCode::NONE);
    wait_for_end(cluster);
    assert_eq!(replicas(cluster), [1]);
    reassign(cluster, "t", MoveGoal::Unpinned.for_partition(MOVED.1));
    let plan = cluster.call(0, 0, &Listing::Proposed.request()).topics.remove(0).partitions;
    assert_eq!(
        Vec::from_iter(plan.into_iter().flat_map(|planned| planned.adding_replicas)),
        [BrokerId(2)]
    );
}
