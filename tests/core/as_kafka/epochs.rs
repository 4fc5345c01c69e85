//! Tests that a leader epoch never falls under one topic name, and that all requests agree on it.

use super::{create, described, raise, three_nodes};
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, batches};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::Cluster;
use hutong_testkit::requests::{
    describe_partitions, fetch_from, leader_epochs, list_offsets_at, produce_request,
};
use hutong_testkit::transactions::{Producer, Protocol};

fn epoch(cluster: &mut Cluster) -> i32 {
    let told = [0, 1, 2].map(|node| described(cluster, node, "t")[0].leader_epoch);
    assert_eq!(told, [told[0]; 3]);
    told[0]
}

/// Lets another node lead the partition of `t`.
fn elect(cluster: &mut Cluster) {
    let group = cluster.group_of(("t", 0));
    let from = cluster.leader_of(("t", 0));
    let to = (from + 1) % 3;
    cluster.change(0, Change::Transfer { group, to: NodeId(to as u32) }).expect("it may lead");
    cluster.run_ms(2500);
    assert_eq!(cluster.leader_of(("t", 0)), to);
}

/// Deletes `t` after some elections, and creates it in another group. Returns both epochs.
fn replace(cluster: &mut Cluster, filler: &str) -> (i32, i32) {
    (0..3).for_each(|_| elect(cluster));
    let group = cluster.group_of(("t", 0));
    let before = epoch(cluster);
    cluster.delete_topic(1, "t");
    cluster.run_ms(100);
    create(cluster, filler, 1, -1);
    create(cluster, "t", 1, -1);
    assert_ne!(cluster.group_of(("t", 0)), group);
    (before, epoch(cluster))
}

#[test]
fn a_topic_that_takes_a_deleted_name_has_higher_epochs() {
    let cluster = &mut three_nodes(FeatureLevel::FLOOR);
    create(cluster, "t", 1, -1);
    let (before, after) = replace(cluster, "first");
    assert_eq!(after, before + 100);
    raise(cluster);
    assert_eq!(epoch(cluster), after, "the rise changes no epoch");

    // The base must come back from the journal, and from a checkpoint.
    cluster.restart_all();
    let restarted = epoch(cluster);
    (0..3).for_each(|node| cluster.stop(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(5000);
    assert!(after < restarted && restarted < epoch(cluster));
}

#[test]
fn all_requests_and_all_batches_have_the_epochs_of_metadata() {
    let cluster = &mut three_nodes(FeatureLevel::NEWEST);
    create(cluster, "t", 1, -1);
    let (deleted, first) = replace(cluster, "filler");
    let mut producer = Producer::start_as(cluster, "writer", Protocol::V2);
    producer.send(cluster, ("t", 0), "a");
    producer.commit(cluster);
    cluster.run_ms(500);
    elect(cluster);
    let leader = cluster.leader_of(("t", 0));
    let second = epoch(cluster);
    let produce = produce_request(record_batch::BatchProducer::NONE, b"b", "t", -1);
    cluster.call(leader, 11, &produce);

    let mut fetch = |node, epoch| {
        let mut request = fetch_from("t", &[(0, 0)]);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        cluster.call(node, 12, &request).responses.remove(0).partitions.remove(0)
    };
    let records = fetch(leader, second).records.expect("records");
    let stored = Vec::from_iter(batches(&records).map(|(_, batch)| batch.leader_epoch));
    assert_eq!(stored, [first, first, second], "a record, its marker, and a record");
    let follower = (leader + 1) % 3;
    for (node, epoch, code, hint) in [
        (leader, first, ErrorCode::FENCED_LEADER_EPOCH, second),
        (leader, second + 1, ErrorCode::UNKNOWN_LEADER_EPOCH, -1),
        (follower, second, ErrorCode::NOT_LEADER_OR_FOLLOWER, second),
    ] {
        let told = fetch(node, epoch);
        assert_eq!((ErrorCode(told.error_code), told.current_leader.leader_epoch), (code, hint));
    }
    let refused = cluster.call(follower, 11, &produce);
    assert_eq!(refused.responses[0].partition_responses[0].current_leader.leader_epoch, second);
    let told = cluster.call(0, 0, &describe_partitions(&["t"]));
    assert_eq!(told.topics[0].partitions[0].leader_epoch, second);
    for (timestamp, epoch) in [(-2, first), (0, first), (-1, second)] {
        let told = cluster.call(leader, 7, &list_offsets_at(&["t"], timestamp));
        assert_eq!(told.topics[0].partitions[0].leader_epoch, epoch, "{timestamp}");
    }
    // A consumer of the deleted topic learns that its records end where the new ones begin.
    for (asked, end) in [(deleted, 0), (first, 2), (second, 3)] {
        let mut request = leader_epochs(&["t"]);
        request.topics[0].partitions[0].leader_epoch = asked;
        let told = cluster.call(leader, 4, &request).topics.remove(0).partitions.remove(0);
        assert_eq!((told.error_code, told.leader_epoch, told.end_offset), (0, asked, end));
    }
}

#[test]
fn a_restored_topic_has_higher_epochs_than_its_successors_in_the_original() {
    let cluster = &mut Cluster::with_topic(1);
    let epoch = |cluster: &mut Cluster| described(cluster, 0, "t")[0].leader_epoch;
    cluster.stop(0);
    let copy = cluster.copy_disk(0);
    cluster.restart(0);
    cluster.run_ms(500);
    for _ in 0..20 {
        cluster.delete_topic(0, "t");
        create(cluster, "t", 1, -1);
    }
    let seen = epoch(cluster);
    cluster.stop(0);
    cluster.put_back(0, copy);
    cluster.restore_copy(0).expect("it is whole");
    cluster.restart(0);
    cluster.run_ms(500);
    assert!(2000 < seen && seen < epoch(cluster), "{seen}");
}
