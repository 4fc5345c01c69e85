//! Tests what clients notice when a node of a cluster with transactions is stopped in order.

use hutong_core::shard::input::Input;
use hutong_testkit::Cluster;
use hutong_testkit::requests::metadata;
use hutong_testkit::transactions::{
    ABORT, COMMIT, COORDINATOR, FAR, Layout, MEMBER, NEAR, Producer, Protocol,
};

/// The version of EndTxn that kafkajs sends, and never sends again.
const KAFKAJS: i16 = 1;

#[test]
fn the_first_commit_over_an_old_connection_to_a_new_coordinator_succeeds() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V1);
    let old = [0, 1, 2].map(|node| cluster.new_connection(node));
    for _ in 0..2 {
        producer.send(cluster, FAR, "a");
        let first = cluster.leader_of(NEAR);
        // The second time, the first coordinator is back.
        let next = if first == COORDINATOR { 0 } else { COORDINATOR };
        cluster.hand_over(NEAR, next);
        let commit = cluster.send_on(old[next], KAFKAJS, &producer.end_request(true));
        assert_eq!(commit.answer(cluster).error_code, 0);
        producer.added.clear();
    }
    cluster.run_ms(20);
    assert_eq!(cluster.written(FAR), ["a", COMMIT, "a", COMMIT]);
}

#[test]
fn a_late_commit_with_a_close_behind_it_does_not_end_the_next_transaction() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V1);
    producer.send(cluster, FAR, "a");
    let connection = cluster.new_connection(COORDINATOR);
    cluster.hand_over(NEAR, 0);
    producer.commit(cluster);
    producer.send(cluster, FAR, "b");
    cluster.hand_over(NEAR, COORDINATOR);
    cluster.send_on(connection, KAFKAJS, &producer.end_request(true));
    cluster.run_ms(300);
    cluster.tell(COORDINATOR, Input::ConnectionClosed { connection });
    cluster.run_ms(1000);
    producer.abort(cluster);
    assert_eq!(cluster.written(FAR), ["a", COMMIT, "b", ABORT]);
}

/// The brokers that node 0 names together with a topic.
fn brokers(cluster: &mut Cluster) -> Vec<i32> {
    let answer = cluster.call(0, 12, &metadata(&["t"]));
    answer.brokers.iter().map(|broker| broker.node_id.0).collect()
}

#[test]
fn a_stopped_node_only_stays_in_metadata_if_a_producer_may_wait_for_it() {
    for (offsets, is_killed, stays) in [
        (None, false, false),
        (Some(Protocol::V2), false, false),
        (Some(Protocol::V1), false, true),
        (None, true, true),
    ] {
        let cluster = &mut Layout::Nodes.start();
        let mut producer = Producer::start(cluster, offsets.unwrap_or(Protocol::V1));
        producer.send(cluster, FAR, "a");
        if offsets.is_some() {
            let offset = producer.offset_request(&cluster.id_beside(FAR, "readers"), FAR, 1);
            assert_eq!(producer.try_stage(cluster, &offset), Ok(()));
        }
        producer.commit(cluster);
        if is_killed {
            cluster.kill(MEMBER)
        } else {
            cluster.stop(MEMBER)
        }
        cluster.run_ms(1000);
        let expected = &[0, 1000, 2000][..2 + usize::from(stays)];
        assert_eq!(brokers(cluster), expected, "{offsets:?}, killed: {is_killed}");
    }
}
