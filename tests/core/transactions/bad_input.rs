//! Tests requests that no correct client sends.

use kafka_protocol::messages::ProduceRequest;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::transactions::{
    COMMIT, FAR, Layout, NEAR, Producer, Protocol, in_each, produced, record, with_attributes,
};

#[test]
fn init_producer_id_checks_its_fields() {
    let cluster = &mut Layout::OneGroup.start();
    let named = |name: &str| Producer::new(name, Protocol::V2);
    for mut bad in [
        named(""),
        named(&"x".repeat(1025)),
        Producer { id: 1, ..named("a") },
        Producer { epoch: 1, ..named("a") },
    ] {
        assert_eq!(bad.try_init(cluster), Err(ErrorCode::INVALID_REQUEST), "{bad:?}");
    }
    for timeout_ms in [i32::MIN, -1, 0, i32::MAX] {
        let result = Producer { timeout_ms, ..named("a") }.try_init(cluster);
        assert_eq!(result, Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT), "{timeout_ms}");
    }
    assert_eq!(cluster.describe("a").error_code, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND.0);
}

#[test]
fn any_text_up_to_the_limit_is_an_id_and_a_longer_one_is_refused_at_once() {
    let cluster = &mut Layout::Nodes.start();
    for name in ["x".repeat(1024), "胡同 \0\n/..".into()] {
        let mut producer = Producer::start_as(cluster, &name, Protocol::V2);
        producer.send(cluster, NEAR, "a");
        producer.send(cluster, FAR, "a");
        producer.commit(cluster);
        assert_eq!(cluster.describe(&name).transactional_id.as_str(), name);
    }
    for bytes in [0, 1025, 32_000] {
        let mut producer =
            Producer { id: 5, epoch: 0, ..Producer::new(&"x".repeat(bytes), Protocol::V2) };
        for to in [NEAR, FAR] {
            let answer = producer.begin_send(cluster, to, &[record("b")]).within(cluster, 50);
            assert!(produced(&answer.expect("an answer")).is_err());
        }
        assert!(producer.try_end(cluster, false).is_err());
    }
    cluster.assert_replicas_agree();
}

#[test]
fn wrong_producer_ids_and_epochs_leave_an_open_transaction_alone() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        let ids = [i64::MIN, -1, i64::MAX].map(|id| (id, 0));
        let epochs = [i16::MIN, -1, 1, i16::MAX].map(|epoch| (producer.id, epoch));
        for (id, epoch) in ids.into_iter().chain(epochs) {
            let mut bad = Producer { id, epoch, ..producer.clone() };
            bad.sequences.clear();
            assert!(bad.try_send(cluster, FAR, "bad").is_err(), "{bad:?}");
            assert!(bad.try_stage(cluster, &bad.offset_request("g", FAR, 1)).is_err(), "{bad:?}");
            assert!(bad.try_end(cluster, false).is_err(), "{bad:?}");
            assert!(bad.try_init(cluster).is_err(), "{bad:?}");
        }
        producer.send(cluster, FAR, "b");
        producer.commit(cluster);
        assert_eq!(cluster.written(FAR), ["a", "b", COMMIT]);
    });
}

/// Rights are checked for the transactional id, so it must be the one that owns the producer id.
#[test]
fn a_producer_id_is_no_use_with_another_transactional_id() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        let other = Producer::start_as(cluster, "other", producer.protocol);
        producer.send(cluster, FAR, "a");
        let mut mixed = Producer { name: other.name, ..producer.clone() };
        assert_eq!(
            mixed.try_send(cluster, FAR, "bad"),
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        );
        producer.send(cluster, FAR, "b");
        producer.commit(cluster);
        assert_eq!(cluster.written(FAR), ["a", "b", COMMIT]);
    });
}

#[test]
fn a_batch_in_an_open_transaction_must_be_transactional_named_and_no_marker() {
    in_each(&[Layout::OneGroup, Layout::OneShard], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        for (attributes, is_named) in
            [(0x10, false), (0x30, true), (0x20, true), (0, true), (0, false)]
        {
            let mut request = producer.produce_request(cluster, &[FAR], &[record("bad")]);
            request.transactional_id.take_if(|_| !is_named);
            let batch = request.topic_data[0].partition_data[0].records.as_mut().expect("a batch");
            *batch = with_attributes(batch.to_vec(), attributes).into();
            let answer = cluster.call(0, producer.protocol.version::<ProduceRequest>(), &request);
            assert!(produced(&answer).is_err(), "{attributes:#x}, named: {is_named}");
        }
        let unanswered = producer.produce_request(cluster, &[FAR], &[record("bad")]).with_acks(0);
        cluster.send(0, 10, &unanswered).within(cluster, 20);
        producer.commit(cluster);
        assert_eq!(cluster.written(FAR), ["a", COMMIT]);
    });
}

#[test]
fn each_batch_of_a_request_is_judged_by_its_own_producer() {
    in_each(&[Layout::OneGroup, Layout::OneShard], |cluster, mut producer| {
        producer.try_add(cluster, &[NEAR, FAR]).expect("they are added");
        for (id, epoch) in [(producer.id + 1, 0), (producer.id, 1)] {
            let stranger = Producer { id, epoch, ..producer.clone() };
            let mut request = producer.produce_request(cluster, &[NEAR], &[record("a")]);
            request
                .topic_data
                .extend(stranger.produce_request(cluster, &[FAR], &[record("bad")]).topic_data);
            let call = cluster.send(0, producer.protocol.version::<ProduceRequest>(), &request);
            call.within(cluster, 100).expect("an answer");
            assert_eq!(cluster.ends(FAR), (0, 0));
        }
    });
}

#[test]
fn a_partition_that_is_added_many_times_gets_one_marker() {
    let cluster = &mut Layout::OneShard.start();
    let mut producer = Producer::start(cluster, Protocol::V1);
    producer.try_add(cluster, &[FAR; 1000]).expect("it is added");
    producer.send(cluster, FAR, "a");
    assert_eq!(cluster.describe(&producer.name).topics[0].partitions, [FAR.1]);
    producer.commit(cluster);
    assert_eq!(cluster.written(FAR), ["a", COMMIT]);
}
