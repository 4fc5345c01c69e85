//! Tests that the batches of transactions are written once and in their order.

use kafka_protocol::messages::ProduceRequest;

use crate::producers::SEND_AGAIN;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::Cluster;
use hutong_testkit::transactions::{
    COMMIT, COORDINATOR, FAR, LAYOUTS, Layout, MEMBER, NEAR, NOTHING, Producer, Protocol, in_each,
    produced, record,
};

#[test]
fn trap_31_a_replayed_marker_is_not_taken_for_a_sequence_number() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        producer.commit(cluster);
        cluster.restart_all();
        let mut again = producer.clone();
        assert_eq!(producer.send(cluster, FAR, "b"), 2);
        cluster.restart_all();
        assert_eq!(again.send(cluster, FAR, "b"), 2);
        producer.commit(cluster);
        assert_eq!(cluster.written(FAR), ["a", COMMIT, "b", COMMIT]);
    });
}

#[test]
fn the_loss_of_a_first_batch_is_noticed() {
    for layout in [Layout::OneGroup, Layout::Shards] {
        let cluster = &mut layout.start();
        let mut producer = Producer::start(cluster, Protocol::V2);
        // At first the partition doesn't know the producer. Then it knows an older epoch.
        for refused in [SEND_AGAIN, Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)] {
            producer.sequences.insert(FAR, 1);
            assert_eq!(producer.try_send(cluster, FAR, "second"), refused);
            producer.sequences.clear();
            producer.send(cluster, FAR, "first");
            producer.abort(cluster);
        }
        assert_eq!(cluster.committed(FAR), NOTHING);
    }
}

#[test]
fn batches_keep_their_order_while_the_first_one_waits_for_the_coordinator() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        producer.try_add(cluster, &[FAR]).expect("it is added");
        let node = cluster.leader_of(FAR);
        let version = producer.protocol.version::<ProduceRequest>();
        let connection = cluster.new_connection(node);
        let calls = [0, 1, 2, 3, 4].map(|sequence| {
            producer.sequences.insert(FAR, sequence);
            let request = producer.produce_request(cluster, &[FAR], &[record("a")]);
            cluster.send_on(connection, version, &request)
        });
        assert_eq!(calls.map(|call| produced(&call.answer(cluster))), [0, 1, 2, 3, 4].map(Ok));
    });
}

/// The producer's first batch has failed, and its second one was already on its way.
fn assert_the_second_batch_waits_for_the_first(cluster: &mut Cluster, producer: &mut Producer) {
    let mut ahead = producer.clone();
    *ahead.sequences.entry(FAR).or_default() += 1;
    assert_eq!(ahead.try_send(cluster, FAR, "second"), SEND_AGAIN);
    producer.send(cluster, FAR, "first");
    producer.send(cluster, FAR, "second");
    producer.commit(cluster);
    assert_eq!(cluster.committed(FAR), ["earlier", "first", "second"]);
}

#[test]
fn no_batch_overtakes_one_that_has_waited_for_the_coordinator_in_vain() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        let mut other = Producer::start_as(cluster, "other", producer.protocol);
        other.send(cluster, FAR, "earlier");
        other.commit(cluster);
        cluster.mute(COORDINATOR);
        assert_eq!(producer.try_send(cluster, FAR, "first"), Err(ErrorCode::NOT_ENOUGH_REPLICAS));
        cluster.unmute(COORDINATOR);
        assert_the_second_batch_waits_for_the_first(cluster, &mut producer);
    });
}

#[test]
fn no_batch_overtakes_one_that_a_change_of_leader_has_truncated() {
    let cluster = &mut Layout::Replicated.start();
    let mut producer = Producer::start(cluster, Protocol::V2);
    producer.send(cluster, FAR, "earlier");
    producer.commit(cluster);
    cluster.cut_off(0, true);
    assert!(producer.try_send(cluster, FAR, "first").is_err());
    cluster.elect();
    cluster.cut_off(0, false);
    cluster.until(20_000, |cluster| cluster.leads(0));
    assert_the_second_batch_waits_for_the_first(cluster, &mut producer);
}

#[test]
fn a_batch_that_waits_for_the_coordinator_is_answered_when_its_leader_changes() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V2);
    cluster.stall_everywhere(Some(NEAR));
    let batch = producer.begin_send(cluster, FAR, &[record("a")]);
    assert_eq!(batch.node, MEMBER);
    cluster.hand_over(FAR, 0);
    let answer = batch.within(cluster, 100).expect("an answer");
    let retried = [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::NOT_ENOUGH_REPLICAS];
    assert!(retried.map(Err).contains(&produced(&answer)), "{answer:?}");
    cluster.stall_everywhere(None);
    assert_eq!(producer.send(cluster, FAR, "a"), 0);
}
