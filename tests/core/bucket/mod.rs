//! Tests of records in a bucket, through the inputs and outputs of shards.
//!
//! A test named `trap_…` shows that a mistake which brokers are known to make isn't made here.

mod freeing;
mod losses;
mod memory;
mod moving;
mod packing;
mod reading;
mod searching;

use std::ops::Range;

use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;

use hutong_core::shard::ShardConfig;
use hutong_protocol::kafka::bucket_fields::BucketHealth;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_protocol::limits::PackSizes;
use hutong_testkit::Cluster;
use hutong_testkit::requests::{create_topic, list_offsets_at, produce_batch};
use hutong_testkit::transactions::{Isolation, Partition, fetch_request, produced, values_in};

const OWNER: u64 = 0xa;
const T: Partition = ("t", 0);
const VALUE_BYTES: usize = 3500;
/// A segment has fifteen records, and a pack about as many.
const SEGMENT_BYTES: u64 = 64 << 10;
const SIZES: PackSizes = PackSizes { pack: 48 << 10, block: 1, index_lines: 4, cache: 4 << 20 };

type Settings<'a> = &'a [(&'a str, &'a str)];

const TIERED: (&str, &str) = ("remote.storage.enable", "true");
const BRIEF: (&str, &str) = ("local.retention.ms", "1");

/// Nodes with one group and a bucket. Their journals keep one segment.
fn start(nodes: usize, change: impl Fn(&mut ShardConfig)) -> Cluster {
    let mut cluster = Cluster::start_with(nodes, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (SEGMENT_BYTES, 16 << 10);
        (config.journal_bytes, config.memory.packs) = (0, SIZES);
        config.retention_interval = std::time::Duration::from_secs(1);
        change(config);
    });
    cluster.claim_bucket(OWNER);
    cluster.set(None, "hutong.bucket.pack.ms", "100").expect("it is set");
    cluster
}

/// The same with the topic `t`, whose records leave the disks as soon as they can.
fn tiered(nodes: usize, settings: Settings<'_>) -> Cluster {
    let mut cluster = start(nodes, |_| {});
    create(&mut cluster, "t", 1, &[&[TIERED, BRIEF], settings].concat());
    cluster
}

#[track_caller]
fn create(cluster: &mut Cluster, name: &str, partitions: i32, settings: Settings<'_>) {
    let answer = cluster.call(cluster.leader(), 7, &create_topic(name, partitions, -1, settings));
    assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
}

fn value_at(offset: i64) -> String {
    format!("{offset:0VALUE_BYTES$}")
}

#[track_caller]
fn put_at(cluster: &mut Cluster, to: Partition, offset: i64, timestamp: i64) {
    let batch = build_batch(&[(None, value_at(offset).as_bytes())], timestamp, BatchProducer::NONE);
    let leader = cluster.leader_of(to);
    let answer = cluster.call(leader, 11, &produce_batch(to.0, to.1, batch));
    assert_eq!(produced(&answer), Ok(offset));
}

#[track_caller]
fn fill(cluster: &mut Cluster, to: Partition, offsets: Range<i64>) {
    offsets.for_each(|offset| put_at(cluster, to, offset, cluster.clocks().wallclock.0));
}

/// Enough time for settled records to be packed, and to leave the disks.
fn rest(cluster: &mut Cluster) {
    cluster.run_coarsely_ms(15_000);
}

/// The error or the offset that ListOffsets tells for a timestamp.
fn offset_at(cluster: &mut Cluster, topic: &str, timestamp: i64) -> Result<i64, i16> {
    let call = cluster.send(cluster.leader(), 9, &list_offsets_at(&[topic], timestamp));
    let found = &call.within(cluster, 30_000).expect("an answer").topics[0].partitions[0];
    if found.error_code == 0 { Ok(found.offset) } else { Err(found.error_code) }
}

/// The first offset of `t` on the leader's disk.
fn local_start(cluster: &mut Cluster) -> i64 {
    offset_at(cluster, "t", -4).unwrap()
}

/// The first offset of `t` that isn't in the bucket.
fn packed_end(cluster: &mut Cluster) -> i64 {
    offset_at(cluster, "t", -5).unwrap() + 1
}

/// Reads these offsets, as a consumer does: it asks again after an empty answer.
#[track_caller]
fn assert_has(cluster: &mut Cluster, of: Partition, offsets: Range<i64>) {
    let mut next = offsets.start;
    let until = cluster.now_ms() + 600_000;
    let leader = cluster.leader_of(of);
    let connection = cluster.new_connection(leader);
    while next < offsets.end {
        let call =
            cluster.send_on(connection, 12, &fetch_request(of, next, Isolation::Uncommitted));
        let answer = call.answer(cluster).responses.remove(0).partitions.remove(0);
        assert!(answer.error_code == 0 && cluster.now_ms() < until, "at {next}: {answer:?}");
        let (values, after) = values_in(&answer, next, Isolation::Uncommitted);
        assert!(values.into_iter().eq((next..after).map(value_at)), "at {next}");
        next = after;
    }
}

fn dense_bytes(cluster: &mut Cluster, node: usize) -> usize {
    cluster.dense_files(node).values().map(Vec::len).sum()
}

fn directory(cluster: &mut Cluster, node: usize) -> DescribeLogDirsResult {
    cluster.call(node, 4, &DescribeLogDirsRequest::default().with_topics(None)).results.remove(0)
}

/// The problems that `hutong cluster status` hears from a node.
fn problems(cluster: &mut Cluster, node: usize) -> String {
    let problems = BucketHealth::of(&directory(cluster, node)).unwrap_or_default().problems;
    assert_eq!(cluster.snapshot(node).bucket_problems, problems.len());
    problems.join("\n")
}
