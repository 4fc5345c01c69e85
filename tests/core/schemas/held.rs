//! Tests Produce requests that wait for the check of their records.

use kafka_protocol::messages::ProduceRequest;

use crate::moves::relocate;
use hutong_core::shard::boundary::schemas::{CheckDepth, FieldCheck, RecordChecks, SchemaVerdict};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::schemas::{KEY_CHECK, KEY_SUBJECT, REGISTRY_MARK, VALUE_CHECK};
use hutong_testkit::admin::{On, set};
use hutong_testkit::requests::{produce, produce_request, with_ids};
use hutong_testkit::transactions::{
    FAR, LAYOUTS, Layout, NEAR, Producer as Transactor, Protocol, THIRD, in_each, produced, record,
};
use hutong_testkit::{Call, Cluster, Node, Outcome, errors};

const TRY_AGAIN: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;

/// A node whose topic "t" checks its values, and whose topic "plain" doesn't.
fn cluster() -> Cluster {
    let mut cluster = Layout::OneGroup.start();
    cluster.create_topic("plain", 1);
    cluster.set(Some("t"), VALUE_CHECK, "id").unwrap();
    cluster
}

fn request(value: &str) -> ProduceRequest {
    produce_request(BatchProducer::NONE, value.as_bytes(), "t", -1)
}

fn numbered(base_sequence: i32) -> ProduceRequest {
    let value = base_sequence.to_string();
    produce_request(BatchProducer { id: 7, epoch: 0, base_sequence }, value.as_bytes(), "t", -1)
}

fn mismatch() -> SchemaVerdict {
    SchemaVerdict::Mismatch { index: 0, why: "field a is no number".into() }
}

#[track_caller]
fn judge_next(cluster: &mut Cluster, verdict: SchemaVerdict) {
    let check = cluster.next_schema_check().expect("a check");
    cluster.judge(check, verdict);
}

fn outcome(cluster: &mut Cluster, call: &Call<ProduceRequest>) -> Result<i64, ErrorCode> {
    produced(&call.answer(cluster))
}

#[test]
fn a_bad_batch_names_its_record_and_fails_no_other_topic() {
    let mut cluster = cluster();
    let ids = ["plain", "t"].map(|name| cluster.topic_id(name));
    for (version, offset) in [(8, 0), (13, 1)] {
        let call = cluster.send(0, version, &with_ids(produce(&["plain", "t"], 5), &ids));
        let check = cluster.next_schema_check().unwrap();
        let value = Some(FieldCheck { subject: "t-value".into(), depth: CheckDepth::Id });
        assert_eq!(check.batches.len(), 1);
        assert_eq!(check.batches[0].checks, RecordChecks { key: None, value });
        assert_eq!(cluster.fetch(0, "plain", 0), Outcome::At(offset + 1));
        cluster.judge(check, mismatch());
        let answer = call.answer(&mut cluster);
        let [plain, bad] = [0, 1].map(|topic| &answer.responses[topic].partition_responses[0]);
        assert_eq!(
            (plain.base_offset, ErrorCode(bad.error_code)),
            (offset, ErrorCode::INVALID_RECORD)
        );
        let blamed = &bad.record_errors[0];
        assert_eq!(blamed.batch_index, 0);
        assert_eq!(blamed.batch_index_error_message.as_deref(), Some("field a is no number"));
        assert_eq!(bad.error_message, blamed.batch_index_error_message);
    }
    assert!(cluster.written(THIRD).is_empty());
}

#[test]
fn a_connection_waits_for_its_verdict_and_others_do_not() {
    let mut cluster = cluster();
    let first = cluster.send(0, 9, &request("a"));
    let behind = produce_request(BatchProducer::NONE, b"behind", "plain", -1);
    let later = [request("b"), behind].map(|next| cluster.send_on(first.connection, 9, &next));
    let check = cluster.next_schema_check().unwrap();
    assert!(cluster.next_schema_check().is_none());
    assert_eq!(cluster.produce(0, "plain", -1), Outcome::At(0));
    cluster.judge(check, SchemaVerdict::Passed);
    judge_next(&mut cluster, SchemaVerdict::Passed);
    let outcomes = [&first, &later[0], &later[1]].map(|call| outcome(&mut cluster, call));
    assert_eq!(outcomes, [Ok(0), Ok(1), Ok(1)]);
    assert_eq!(cluster.written(THIRD), ["a", "b"]);
}

#[test]
fn no_batch_overtakes_one_whose_schema_was_unknown() {
    let mut cluster = cluster();
    let plain = cluster.send(0, 9, &request("first"));
    judge_next(&mut cluster, SchemaVerdict::Passed);
    assert_eq!(outcome(&mut cluster, &plain), Ok(0));
    for (verdict, expected) in
        [(SchemaVerdict::Unknown, [Err(TRY_AGAIN); 2]), (SchemaVerdict::Passed, [Ok(1), Ok(2)])]
    {
        let calls = [0, 1].map(|number| cluster.send_on(plain.connection, 9, &numbered(number)));
        judge_next(&mut cluster, verdict);
        judge_next(&mut cluster, SchemaVerdict::Passed);
        assert_eq!(calls.map(|call| outcome(&mut cluster, &call)), expected);
    }
    let again = cluster.send(0, 9, &numbered(1));
    judge_next(&mut cluster, SchemaVerdict::Passed);
    assert_eq!(outcome(&mut cluster, &again), Ok(2));
    assert_eq!(cluster.written(THIRD), ["first", "0", "1"]);
}

#[test]
fn a_verdict_only_counts_for_the_settings_that_it_was_given() {
    let mut cluster = cluster();
    let call = cluster.send(0, 9, &request("a"));
    let check = cluster.next_schema_check().unwrap();
    cluster.set(Some("t"), KEY_CHECK, "content").unwrap();
    cluster.set(Some("t"), KEY_SUBJECT, "keys").unwrap();
    cluster.judge(check, SchemaVerdict::Passed);
    let check = cluster.next_schema_check().expect("it is checked again");
    let key = FieldCheck { subject: "keys".into(), depth: CheckDepth::Content };
    assert_eq!(check.batches[0].checks.key, Some(key));
    assert!(cluster.written(THIRD).is_empty());
    for setting in [KEY_CHECK, VALUE_CHECK] {
        cluster.set(Some("t"), setting, "off").unwrap();
    }
    cluster.judge(check, mismatch());
    assert_eq!(outcome(&mut cluster, &call), Ok(0));
}

#[test]
fn a_batch_that_has_passed_must_still_follow_the_other_rules() {
    let mut cluster = cluster();
    cluster.set(Some("t"), "cleanup.policy", "compact").unwrap();
    let keyless = cluster.send(0, 9, &request("a"));
    judge_next(&mut cluster, SchemaVerdict::Passed);
    assert_eq!(outcome(&mut cluster, &keyless), Err(ErrorCode::INVALID_RECORD));
    let homeless = cluster.send(0, 9, &request("b"));
    let check = cluster.next_schema_check().unwrap();
    cluster.delete_topic(0, "t");
    cluster.judge(check, SchemaVerdict::Passed);
    assert_eq!(outcome(&mut cluster, &homeless), Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
}

#[test]
fn a_batch_follows_its_partition_to_another_group() {
    let mut cluster = Layout::OneShard.start();
    cluster.set(Some("t"), VALUE_CHECK, "id").unwrap();
    let mut moving = request("a");
    moving.topic_data[0].partition_data[0].index = FAR.1;
    let call = cluster.send(0, 9, &moving);
    let check = cluster.next_schema_check().unwrap();
    relocate(&mut cluster, FAR, RaftGroupId(1));
    cluster.judge(check, SchemaVerdict::Passed);
    assert_eq!(outcome(&mut cluster, &call), Ok(0));
    assert_eq!(cluster.written(FAR), ["a"]);
}

#[test]
fn a_batch_whose_producer_has_given_up_is_never_written() {
    let mut cluster = cluster();
    let late = cluster.send(0, 9, &request("late").with_timeout_ms(500));
    let gone = cluster.send(0, 9, &request("gone"));
    let checks = [(); 2].map(|()| cluster.next_schema_check().unwrap());
    cluster.hang_up(gone.connection);
    cluster.pass_until(500, |_| false);
    assert_eq!(produced(&late.take(&mut cluster).expect("its deadline")), Err(TRY_AGAIN));
    checks.into_iter().for_each(|check| cluster.judge(check, SchemaVerdict::Passed));
    cluster.run_ms(20);
    assert!(cluster.written(THIRD).is_empty());
}

#[test]
fn without_acks_a_good_batch_outlives_its_connection_and_a_bad_one_ends_it() {
    let mut cluster = cluster();
    let good = cluster.send(0, 9, &request("good").with_acks(0));
    let check = cluster.next_schema_check().unwrap();
    cluster.hang_up(good.connection);
    cluster.run_ms(5);
    cluster.judge(check, SchemaVerdict::Passed);
    let bad = cluster.send(0, 9, &request("bad").with_acks(0));
    cluster.send_on(bad.connection, 9, &request("behind").with_acks(0));
    judge_next(&mut cluster, mismatch());
    assert!(cluster.next_schema_check().is_none() && cluster.hung_up(bad.connection));
    assert_eq!(cluster.written(THIRD), ["good"]);
}

#[test]
fn the_batches_that_wait_are_bounded() {
    let mut cluster = Layout::OneGroup.start_with(|config| config.memory.request_queue = 1 << 20);
    cluster.set(Some("t"), VALUE_CHECK, "id").unwrap();
    let large = request(&"x".repeat(200_000));
    for round in 0..2 {
        let calls = [(); 3].map(|()| cluster.send(0, 9, &large));
        assert_eq!(outcome(&mut cluster, &calls[2]), Err(TRY_AGAIN));
        for (call, offset) in calls[..2].iter().zip(2 * round..) {
            judge_next(&mut cluster, SchemaVerdict::Passed);
            assert_eq!(outcome(&mut cluster, call), Ok(offset));
        }
    }
}

#[test]
fn a_transaction_has_its_batch_unless_it_has_ended_meanwhile() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        cluster.set(Some("t"), VALUE_CHECK, "id").unwrap();
        producer.try_add(cluster, &[NEAR, FAR]).unwrap();
        let kept = producer.begin_send(cluster, FAR, &[record("kept")]);
        cluster.run_ms(100);
        judge_next(cluster, SchemaVerdict::Passed);
        assert_eq!(outcome(cluster, &kept), Ok(0));
        assert!(cluster.committed(FAR).is_empty());
        let late = producer.begin_send(cluster, NEAR, &[record("late")]);
        cluster.run_ms(100);
        let check = cluster.next_schema_check().unwrap();
        producer.commit(cluster);
        cluster.run_ms(100);
        cluster.judge(check, SchemaVerdict::Passed);
        assert!(outcome(cluster, &late).is_err());
        assert_eq!(cluster.committed(FAR), ["kept"]);
        assert!(cluster.written(NEAR).is_empty());
    });
}

#[test]
fn a_fenced_producer_hears_that_after_its_check() {
    let cluster = &mut Layout::OneShard.start();
    cluster.set(Some("t"), VALUE_CHECK, "id").unwrap();
    let [old, _] = [(); 2].map(|()| Transactor::start(cluster, Protocol::V2));
    let call = old.begin_send(cluster, FAR, &[record("fenced")]);
    judge_next(cluster, SchemaVerdict::Passed);
    assert_eq!(outcome(cluster, &call), Err(ErrorCode::INVALID_PRODUCER_EPOCH));
}

#[test]
fn a_client_without_the_right_causes_no_check() {
    let mut node = Node::guarded();
    node.must(&set(On::Topic("orders"), VALUE_CHECK, "content"));
    let denied = errors(&node.ask_as("ann", &produce(&["orders"], 5)));
    assert_eq!(denied, [ErrorCode::TOPIC_AUTHORIZATION_FAILED.0]);
    assert!(node.cluster.next_schema_check().is_none());
}

#[test]
fn the_mark_of_the_registry_keeps_nobody_from_another_topic() {
    let mut cluster = Layout::OneGroup.start();
    cluster.set(Some("t"), REGISTRY_MARK, "true").unwrap();
    let call = cluster.send(0, 9, &request("a"));
    let check = cluster.next_schema_check().unwrap();
    assert_eq!(check.batches[0].checks, RecordChecks::default());
    cluster.judge(check, SchemaVerdict::Passed);
    assert_eq!(outcome(&mut cluster, &call), Ok(0));
    cluster.delete_topic(0, "t");
}
