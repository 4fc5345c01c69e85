//! What clients are told about compacted topics: their settings, and what they refuse.

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use super::*;
use hutong_protocol::kafka::record_batch::{
    BATCH_HEADER_BYTES, BatchProducer, build_batch, set_max_timestamp,
};

const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
const POLICY: &str = "cleanup.policy";
const MIN_LAG: &str = "min.compaction.lag.ms";
const MAX_LAG: &str = "max.compaction.lag.ms";
const T: On = Topic("t");
const ALL: On = Broker("");

/// Creates the topic `t` with two partitions.
fn create_with(broker: &mut Node, settings: &[(&str, &str)]) -> CreatableTopicResult {
    broker.call(7, &create_topic("t", 2, 1, settings)).topics.remove(0)
}

/// The source and the value of a setting of `t`.
fn told(broker: &mut Node, name: &str) -> (i8, String) {
    synonyms(&describe(broker, Topic("t")), name).remove(0)
}

/// A batch of 200 records. Those with these indexes have no key, and the others an empty one.
fn batch(keyless: &[i32], is_compressed: bool) -> Vec<u8> {
    let record = |index| ((!keyless.contains(&index)).then_some(&b""[..]), &[7; 300][..]);
    let mut batch = build_batch(&(0..200).map(record).collect::<Vec<_>>(), 1, BatchProducer::NONE);
    if is_compressed {
        let records = batch.split_off(BATCH_HEADER_BYTES);
        batch.extend(zstd::bulk::compress(&records, 1).unwrap());
        let length = batch.len() as u32 - 12;
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[22] = 4;
        // This corrects the crc.
        set_max_timestamp(&mut batch, 1);
    }
    batch
}

/// Sends a batch to each of the first partitions. Returns the errors, and the records they name.
fn produce(broker: &mut Node, version: i16, batches: &[&[u8]]) -> Vec<(ErrorCode, Vec<i32>)> {
    let partitions = (0..).zip(batches).map(|(index, batch)| {
        PartitionProduceData::default().with_index(index).with_records(Some(batch.to_vec().into()))
    });
    let data =
        TopicProduceData::default().with_name(text("t")).with_partition_data(partitions.collect());
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(1000).with_topic_data(vec![data]);
    let answers = broker.call(version, &request).responses.remove(0).partition_responses;
    let outcomes = answers.iter().map(|answer| {
        if let Some(first) = answer.record_errors.first() {
            assert!(first.batch_index_error_message.as_ref().unwrap().contains("has no key"));
        }
        let named = answer.record_errors.iter().map(|error| error.batch_index);
        (ErrorCode(answer.error_code), named.collect())
    });
    outcomes.collect()
}

/// Deletes all records of the first partition. Returns the error and the new log start.
fn delete_records(broker: &mut Node) -> (ErrorCode, i64) {
    let answer = broker.call(2, &delete_before("t", 0, -1)).topics.remove(0).partitions.remove(0);
    (ErrorCode(answer.error_code), answer.low_watermark)
}

#[test]
fn records_without_a_key_are_refused_and_named() {
    let broker = &mut Node::plain();
    create_with(broker, &[(POLICY, "compact,delete"), ("hutong.check.compressed", "false")]);
    for is_compressed in [false, true] {
        let bad = batch(&[70, 72, 133, 134], is_compressed);
        let good = batch(&[], is_compressed);
        for version in 7..=11 {
            let named = if version >= 8 { vec![70, 72, 133] } else { vec![] };
            let expected = [(ErrorCode::INVALID_RECORD, named), (ErrorCode::NONE, vec![])];
            assert_eq!(produce(broker, version, &[&bad]), expected[..1]);
            assert_eq!(produce(broker, version, &[&bad, &good]), expected);
        }
    }
    assert_eq!(delete_records(broker), (ErrorCode::NONE, 0), "nothing of them was appended");
}

#[test]
fn a_topic_changes_its_policy_at_any_time() {
    let broker = &mut Node::plain();
    create_with(broker, &[]);
    let none = ErrorCode::NONE;
    let invalid = ErrorCode::INVALID_RECORD;
    for (operation, value, policy, keyless, deletion) in [
        (APPEND, "compact", "delete,compact", invalid, none),
        (SUBTRACT, "delete", "compact", invalid, ErrorCode::POLICY_VIOLATION),
        (SUBTRACT, "compact", "", none, none),
        (SET, " compact , delete,compact", "compact,delete", invalid, none),
        (DELETE, "", "delete", none, none),
    ] {
        assert_eq!(change(broker, T, operation, POLICY, value), none);
        assert_eq!(told(broker, POLICY).1, policy);
        assert_eq!(produce(broker, 9, &[&batch(&[0], false)])[0].0, keyless, "{policy}");
        assert_eq!(delete_records(broker).0, deletion, "{policy}");
    }
    for value in ["Compact", "compact,", ",", "compact delete", "compact,keep"] {
        assert_eq!(change(broker, T, SET, POLICY, value), ErrorCode::INVALID_CONFIG, "{value}");
    }
}

#[test]
fn the_shortest_lag_must_not_be_above_the_longest() {
    let broker = &mut Node::plain();
    let none = ErrorCode::NONE;
    let invalid = ErrorCode::INVALID_CONFIG;
    assert_eq!(create_with(broker, &[(MIN_LAG, "6"), (MAX_LAG, "5")]).error_code, invalid.code());
    assert_eq!(create_with(broker, &[(MIN_LAG, "5"), (MAX_LAG, "5")]).error_code, 0);
    assert_eq!(change(broker, T, SET, MIN_LAG, "6"), invalid);
    assert_eq!(change(broker, T, SET, MAX_LAG, "4"), invalid);
    // AlterConfigs takes the longest lag back to its default.
    assert_eq!(broker.call(2, &replace(T, MIN_LAG, "6")).responses[0].error_code, 0);
    assert_eq!(change(broker, ALL, SET, "log.cleaner.max.compaction.lag.ms", "7"), none);
    assert_eq!(change(broker, ALL, SET, "log.cleaner.min.compaction.lag.ms", "8"), invalid);
    assert_eq!(change(broker, T, SET, MIN_LAG, "8"), invalid);
}

#[test]
fn brokers_have_the_defaults_for_compaction() {
    let broker = &mut Node::plain();
    create_with(broker, &[]);
    for (of_all, name, value) in [
        ("log.cleanup.policy", POLICY, "compact"),
        ("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio", "0.1"),
        ("log.cleaner.delete.retention.ms", "delete.retention.ms", "2"),
        ("log.cleaner.min.compaction.lag.ms", MIN_LAG, "3"),
        ("log.cleaner.max.compaction.lag.ms", MAX_LAG, "4"),
        ("log.roll.ms", "segment.ms", "5"),
        ("log.segment.bytes", "segment.bytes", "6000000"),
    ] {
        assert_eq!(change(broker, ALL, SET, of_all, value), ErrorCode::NONE, "{of_all}");
        assert_eq!(told(broker, name), (3, value.to_owned()));
        assert_eq!(synonyms(&describe(broker, Broker("")), of_all)[0], (3, value.to_owned()));
    }
    assert_eq!(delete_records(broker).0, ErrorCode::POLICY_VIOLATION);
    // The built-in default, delete, must not come back by this.
    assert_eq!(change(broker, T, APPEND, POLICY, "compact"), ErrorCode::NONE);
    assert_eq!(told(broker, POLICY), (1, "compact".to_owned()));
}
