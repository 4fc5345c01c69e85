//! A commit that was made for a replaced topic doesn't reach the restored one.

use bytes::Bytes;
use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::TopicId;
use hutong_testkit::Cluster;
use hutong_testkit::requests::{commit, committed, join, metadata, subscribe, sync, text};
use hutong_testkit::transactions::{Layout, Producer, Protocol};

use super::{create, delete, replace, restore};

const GROUP: &str = "g";

fn epoch(cluster: &mut Cluster) -> i32 {
    let leader = cluster.leader_of(("t", 0));
    cluster.call(leader, 12, &metadata(&["t"])).topics[0].partitions[0].leader_epoch
}

fn send(cluster: &mut Cluster, request: &OffsetCommitRequest) -> ErrorCode {
    let at = cluster.coordinator_of(GROUP);
    ErrorCode(cluster.call(at, 9, request).topics[0].partitions[0].error_code)
}

fn commit_in(cluster: &mut Cluster, epoch: i32, offset: i64) -> ErrorCode {
    let mut request = commit(GROUP, &["t"], offset);
    request.topics[0].partitions[0].committed_leader_epoch = epoch;
    send(cluster, &request)
}

fn offset(cluster: &mut Cluster) -> i64 {
    let at = cluster.coordinator_of(GROUP);
    let answer = cluster.call(at, 5, &committed(5, GROUP, Some(&["t"])));
    answer.topics[0].partitions[0].committed_offset
}

/// Commits offset 40 in `t`, deletes that topic, and creates another. Returns the deleted one.
fn delete_and_create(cluster: &mut Cluster) -> TopicId {
    assert_eq!(commit_in(cluster, -1, 40), ErrorCode::NONE);
    let old = delete(cluster, "t");
    create(cluster, "t", &[]);
    old
}

/// Joins the group, and takes partition 0 of the topic. Returns the member's request to commit
/// offset 60 there, without a leader epoch.
type Join = fn(&mut Cluster, &str) -> OffsetCommitRequest;

fn join_classic(cluster: &mut Cluster, topic: &str) -> OffsetCommitRequest {
    let at = cluster.coordinator_of(GROUP);
    let joined = cluster.call_within(at, 2, &join(GROUP).with_rebalance_timeout_ms(20_000), 5000);
    let name = [&(topic.len() as i16).to_be_bytes()[..], topic.as_bytes()].concat();
    let assignment = [&b"\0\0\0\0\0\x01"[..], &name, b"\0\0\0\x01\0\0\0\0\xff\xff\xff\xff"];
    let own = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(Bytes::from(assignment.concat()));
    let request = sync(GROUP, &joined.member_id, joined.generation_id).with_assignments(vec![own]);
    assert_eq!(cluster.call(at, 2, &request).error_code, 0);
    commit(GROUP, &[topic], 60)
        .with_member_id(joined.member_id)
        .with_generation_id_or_member_epoch(joined.generation_id)
}

fn join_modern(cluster: &mut Cluster, topic: &str) -> OffsetCommitRequest {
    let at = cluster.coordinator_of(GROUP);
    let joined = cluster.call(at, 1, &subscribe(GROUP, "one", &[topic]));
    assert!(joined.assignment.is_some_and(|given| !given.topic_partitions.is_empty()));
    commit(GROUP, &[topic], 60)
        .with_member_id(text("one"))
        .with_generation_id_or_member_epoch(joined.member_epoch)
}

#[test]
fn a_commit_with_an_epoch_of_the_replaced_topic_is_refused() {
    let cluster = &mut Layout::Replicated.start();
    let own = epoch(cluster);
    let old = delete_and_create(cluster);
    let foreign = epoch(cluster);
    assert_eq!(replace(cluster, old, "t", "t.replaced"), ErrorCode::NONE);
    cluster.restart_all();
    assert_eq!(commit_in(cluster, foreign, 60), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let producer = Producer::start(cluster, Protocol::V1);
    let mut staged = producer.offset_request(GROUP, ("t", 0), 60);
    staged.topics[0].partitions[0].committed_leader_epoch = foreign;
    assert_eq!(producer.try_stage(cluster, &staged), Err(ErrorCode::ILLEGAL_GENERATION));
    assert_eq!(offset(cluster), 40);

    for (epoch, wanted) in [(foreign, 40), (own, 41), (epoch(cluster), 42), (-1, 43)] {
        assert_eq!(commit_in(cluster, epoch, wanted), ErrorCode::NONE);
        assert_eq!(offset(cluster), wanted);
    }
}

#[test]
fn the_members_that_read_the_replaced_topic_must_join_again() {
    for layout in [Layout::Shards, Layout::Nodes] {
        for join in [join_classic as Join, join_modern] {
            let cluster = &mut layout.start();
            let old = delete_and_create(cluster);
            let stale = join(cluster, "t");
            assert_eq!(send(cluster, &stale), ErrorCode::NONE);
            assert_eq!(replace(cluster, old, "t", "t.replaced"), ErrorCode::NONE);
            assert_eq!(send(cluster, &stale), ErrorCode::UNKNOWN_MEMBER_ID);
            assert_eq!(offset(cluster), 40);

            let fresh = join(cluster, "t");
            assert_eq!(send(cluster, &fresh), ErrorCode::NONE);
            assert_eq!(offset(cluster), 60);
        }
    }
}

#[test]
fn other_members_go_on() {
    for join in [join_classic as Join, join_modern] {
        let cluster = &mut Layout::OneGroup.start();
        let old = delete_and_create(cluster);
        create(cluster, "other", &[]);
        let elsewhere = join(cluster, "other");
        assert_eq!(replace(cluster, old, "t", "t.replaced"), ErrorCode::NONE);
        assert_eq!(send(cluster, &elsewhere), ErrorCode::NONE);

        // No other topic has this name meanwhile.
        let other = delete(cluster, "other");
        restore(cluster, other, "other");
        assert_eq!(send(cluster, &elsewhere), ErrorCode::NONE);
    }
}
