//! Tests of where consumer groups go on, with real nodes and clients.

use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::Value;

use crate::broker::{Broker, Scratch};
use crate::console::{Tool, consume, produce, run};
use crate::program::ask;
use crate::records::config;
use crate::waiting::{LONG_PATIENCE, wait_until};

/// A node whose group `g` has read the topic `t`, which has got a second partition since. The
/// records `b` and `c` are left there.
fn with_new_partition() -> Broker {
    let broker = Broker::small(2, &["--group-initial-rebalance-delay-ms", "0"]);
    let at = &broker.address();
    run(at, "topic create t --partitions 1");
    produce(at, "t", "old\n");
    assert_eq!(consume(at, "t -g g"), "old\n");
    run(at, "topic alter t --partitions 2");
    produce(at, "t -p 1", "a\nb\nc\n");
    run(at, "topic trim t -p 1 --before 1 --execute");
    broker
}

/// The offset and the lag of group `g` in each partition.
fn positions(at: &str) -> Vec<(i64, i64)> {
    let told = serde_json::from_str::<Value>(&ask(at, "group describe g --json").out);
    let told = told.unwrap_or_default();
    let all = told[0]["partitions"].as_array().into_iter().flatten();
    all.filter_map(|it| it["committed"].as_i64().zip(it["lag"].as_i64())).collect()
}

#[test]
fn librdkafka_begins_a_new_partition_at_its_first_record() {
    for protocol in ["classic", "consumer"] {
        let broker = with_new_partition();
        let mut config = config(&broker.address());
        config.set("group.id", "g").set("group.protocol", protocol);
        let consumer: BaseConsumer = config.set("auto.offset.reset", "latest").create().unwrap();
        consumer.subscribe(&["t"]).unwrap();
        let mut got = Vec::new();
        wait_until("both records have come", LONG_PATIENCE, || {
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
                got.extend_from_slice(message.payload().unwrap());
            }
            got.len() >= 2
        });
        assert_eq!(got, b"bc", "{protocol}");
    }
}

#[test]
fn the_commands_count_and_read_the_records_of_a_new_partition() {
    let broker = with_new_partition();
    let at = &broker.address();
    assert_eq!(positions(at), [(1, 0), (1, 2)]);
    assert_eq!(run(at, "consume t -g g --from end -n 2"), "b\nc\n");
    assert_eq!(positions(at), [(1, 0), (3, 0)]);
}

#[test]
fn a_mirror_copies_where_a_group_begins_a_new_partition() {
    let source = with_new_partition();
    let target = Broker::small(1, &[]);
    let east = &source.address();
    let west = &target.address();
    let _mirror = Tool::start(west, &format!("mirror run --from {east}"));
    let has = |wanted: &[(i64, i64)]| {
        wait_until("the offsets are copied", LONG_PATIENCE, || positions(west) == wanted);
    };
    has(&[(1, 0), (1, 2)]);
    // This partition is new to the target's group, too. That must not look like a use of the group.
    run(east, "topic alter t --partitions 3");
    produce(east, "t -p 2", "d\n");
    consume(east, "t -g g");
    has(&[(1, 0), (3, 0), (1, 0)]);
}

#[test]
fn an_offsets_file_with_a_heading_has_its_columns_in_any_order() {
    let broker = with_new_partition();
    let dir = Scratch::new();
    let at = &broker.address();
    let file = dir.path.join("offsets.csv");
    std::fs::write(&file, "Offset;Note;Partition;Topic\n2;a, b;1;t\n0;;0;t\n").unwrap();
    run(at, &format!("group reset-offsets g --from-file {} --execute", file.display()));
    assert_eq!(positions(at), [(0, 1), (2, 1)]);
}
