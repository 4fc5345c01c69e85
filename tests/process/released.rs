//! Tests that this release opens the data directories of earlier ones, with all that is in them.
//!
//! `tests/released/write` made these directories. Each release with a new format adds its own.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use flate2::read::GzDecoder;
use futures_lite::future::block_on;
use rdkafka::Message;
use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::message::{BorrowedMessage, Headers};
use serde::Deserialize;

use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::records::{committed, config, consumer, watermarks_of};
use crate::waiting::PATIENCE;

/// What a data directory holds, as the release that wrote it reported it.
#[derive(Deserialize)]
struct Expected {
    partitions: Vec<Partition>,
    /// The committed offset of each partition of `orders`, by group.
    groups: BTreeMap<String, Vec<i64>>,
    topics: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct Partition {
    topic: String,
    partition: i32,
    start: i64,
    end: i64,
    records: Vec<Record>,
}

/// Offset, key, value, timestamp and headers. Each character stands for the byte of the same
/// number.
type Record = (i64, Option<String>, Option<String>, i64, Vec<(String, String)>);

fn released(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name)
}

/// Unpacks a data directory to the place where a node will look for it.
pub fn unpack(archive: &str, data_dir: &Path) {
    let mut tar = Command::new("tar")
        .args(["--extract", "--directory"])
        .arg(data_dir.parent().unwrap())
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let packed = File::open(released(archive)).unwrap();
    zstd::stream::copy_decode(packed, tar.stdin.take().unwrap()).unwrap();
    assert!(tar.wait().unwrap().success());
}

/// Starts a lone node on its data directory of ff60e78.
pub fn lone_node_of_ff60e78(shards: u16, flags: &[&str]) -> Broker {
    let dir = Scratch::new();
    unpack("ff60e78/lone.tar.zst", &dir.path.join("data"));
    Broker::start_in(dir, shards, &[&["--no-pin"], flags].concat())
}

/// The same for three nodes.
pub fn three_nodes_of_ff60e78(flags: &[&str]) -> Nodes {
    Nodes::start_on(3, flags, |at, dir| unpack(&format!("ff60e78/node-{}.tar.zst", at + 1), dir))
}

fn text(bytes: Option<&[u8]>) -> Option<String> {
    bytes.map(|bytes| bytes.iter().map(|byte| char::from(*byte)).collect())
}

fn record(message: &BorrowedMessage<'_>) -> Record {
    let headers = message.headers().into_iter().flat_map(|headers| headers.iter());
    let headers = headers.map(|it| (it.key.to_string(), text(it.value).unwrap_or_default()));
    let timestamp = message.timestamp().to_millis().unwrap();
    (message.offset(), text(message.key()), text(message.payload()), timestamp, headers.collect())
}

fn check_records(bootstrap: &str, expected: &Partition) {
    let Partition { topic, partition, start, end, records } = expected;
    let consumer = consumer(bootstrap, topic, *partition);
    let found = watermarks_of(&consumer, topic, *partition);
    assert_eq!(found, (*start, *end), "{topic}/{partition}");
    let by = Instant::now() + PATIENCE;
    for wanted in records {
        let message = loop {
            assert!(Instant::now() < by, "{topic}/{partition} ends before offset {}", wanted.0);
            if let Some(message) = consumer.poll(Duration::from_millis(500)) {
                break message.unwrap();
            }
        };
        assert_eq!(record(&message), *wanted, "{topic}/{partition}");
    }
}

fn check_group(bootstrap: &str, group: &str, expected: &[i64]) {
    let wanted = Vec::from_iter(expected.iter().map(|offset| (*offset).max(-1)));
    assert_eq!(committed(bootstrap, group, "orders", wanted.len() as i32), wanted, "{group}");
}

fn check_settings(bootstrap: &str, topic: &str, expected: &BTreeMap<String, String>) {
    let admin: AdminClient<DefaultClientContext> = config(bootstrap).create().unwrap();
    let options = AdminOptions::new().request_timeout(Some(PATIENCE));
    let named = [ResourceSpecifier::Topic(topic)];
    let described = admin.describe_configs(&named, &options);
    let described = block_on(described).unwrap().remove(0).unwrap();
    let settings = described.entry_map();
    for (name, value) in expected {
        assert_eq!(settings[name.as_str()].value.as_ref(), Some(value), "{name} of {topic}");
    }
}

/// Checks that a broker has all that the release had written.
pub fn check(bootstrap: &str, expected: &str) {
    let file = GzDecoder::new(File::open(released(expected)).unwrap());
    let expected: Expected = serde_json::from_reader(file).unwrap();
    assert!(!expected.partitions.is_empty() && !expected.groups.is_empty());
    expected.partitions.iter().for_each(|partition| check_records(bootstrap, partition));
    expected.groups.iter().for_each(|(group, offsets)| check_group(bootstrap, group, offsets));
    expected.topics.iter().for_each(|(topic, settings)| check_settings(bootstrap, topic, settings));
}

#[test]
fn a_lone_nodes_directory_of_ff60e78_opens_whole() {
    let mut broker = lone_node_of_ff60e78(2, &[]);
    check(&broker.address(), "ff60e78/lone.json.gz");
    // This release must also open what it has itself written there.
    broker.kill_and_restart();
    check(&broker.address(), "ff60e78/lone.json.gz");
}

#[test]
fn three_nodes_directories_of_ff60e78_open_whole() {
    let nodes = three_nodes_of_ff60e78(&[]);
    check(&nodes.all[0].address(), "ff60e78/three.json.gz");
}
