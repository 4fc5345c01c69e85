//! Tests requests that name the brokers for new partitions.

use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsAssignment;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;

use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::requests::{create_partitions, create_topic, metadata};
use hutong_testkit::{Cluster, Outcome};

const TOLD: &str = "topic t: the replica assignment has no effect";

fn brokers(list: &[i32]) -> Vec<BrokerId> {
    list.iter().copied().map(BrokerId).collect()
}

/// Creates the topic `t`, and returns the error code. The request has the last partition first.
fn create(cluster: &mut Cluster, lists: &[&[i32]], validate_only: bool) -> i16 {
    let mut request = create_topic("t", -1, -1, &[]).with_validate_only(validate_only);
    request.topics[0].assignments.extend(lists.iter().enumerate().rev().map(|(number, list)| {
        let assignment = CreatableReplicaAssignment::default().with_broker_ids(brokers(list));
        assignment.with_partition_index(number as i32)
    }));
    cluster.call_within(0, 7, &request, 5000).topics[0].error_code
}

fn grow(cluster: &mut Cluster, count: i32, lists: &[&[i32]]) {
    let mut request = create_partitions(&["t"], count);
    let assigned =
        |list: &&[i32]| CreatePartitionsAssignment::default().with_broker_ids(brokers(list));
    request.topics[0].assignments = Some(lists.iter().map(assigned).collect());
    assert_eq!(cluster.call_within(0, 3, &request, 5000).results[0].error_code, 0);
}

/// The brokers of each partition: its leader first, and then the others in ascending order.
fn replicas(cluster: &mut Cluster) -> Vec<Vec<i32>> {
    cluster.run_ms(5000);
    let partitions = cluster.call(0, 9, &metadata(&["t"])).topics.remove(0).partitions.into_iter();
    Vec::from_iter(partitions.map(|partition| {
        let mut all = Vec::from_iter(partition.replica_nodes.iter().map(|broker| broker.0));
        all.sort_by_key(|broker| (*broker != partition.leader_id.0, *broker));
        all
    }))
}

#[test]
fn new_partitions_get_the_brokers_that_are_named_and_are_pinned_there() {
    let cluster = &mut Cluster::start(3);
    let lists: [&[i32]; 5] = [&[2000, 1000], &[0, 2000], &[2000, 1000], &[1000, 0], &[0, 2000]];
    assert_eq!(create(cluster, &lists[..3], true), 0);
    let groups = cluster.catalog().groups();
    assert_eq!(create(cluster, &lists[..3], false), 0);
    grow(cluster, 5, &lists[3..]);
    assert_eq!(replicas(cluster), lists);
    assert_eq!(cluster.catalog().groups(), groups + 3, "equal lists share a group");
    assert_eq!(cluster.produce(2, "t", -1), Outcome::At(0));
    cluster.restart_all();
    assert_eq!((replicas(cluster), cluster.said(0, TOLD)), (lists.map(Vec::from).into(), 0));
    assert!(cluster.catalog().spreading(9, 1).is_empty());
}

#[test]
fn a_single_node_puts_new_partitions_on_the_named_shards() {
    let cluster = &mut Cluster::boot_shards(3, |_| {});
    cluster.run_ms(100);
    assert_eq!(create(cluster, &[&[2], &[2], &[1]], false), 0);
    assert_eq!(replicas(cluster), [[2], [2], [1]]);
}

#[test]
fn an_assignment_that_cannot_be_followed_is_accepted_and_logged_if_it_makes_partitions() {
    for list in [[1000, 1001], [7000, 0]] {
        let cluster = &mut Cluster::start_with(3, |_, config| {
            (config.formed_level, config.marked_level) = (FeatureLevel::FLOOR, FeatureLevel::FLOOR);
        });
        // The last request is refused, because the topic exists.
        for (validate_only, works, lines) in [(true, true, 0), (false, true, 1), (false, false, 1)]
        {
            let code = create(cluster, &[&list], validate_only);
            assert_eq!((code == 0, cluster.said(0, TOLD)), (works, lines));
        }
        grow(cluster, 2, &[]);
        grow(cluster, 4, &[&[0, 1000]]);
        assert_eq!(cluster.said(0, TOLD), 2, "a list is missing");
        assert_eq!(Vec::from_iter(replicas(cluster).iter().map(Vec::len)), [2; 4]);
    }
}
