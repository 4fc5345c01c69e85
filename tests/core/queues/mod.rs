//! Tests of share groups, through the inputs and outputs of shards.
//!
//! A test named `trap_…` shows that a mistake which brokers are known to make isn't made here.

mod admin;
mod delays;
mod delivery;
mod faults;
mod jobs;
mod letters;
mod locks;
mod order;
mod storage;
mod turns;
mod watching;

use std::collections::BTreeMap;
use std::ops::Range;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{
    self, BatchProducer, NewHeader, NewRecord, build_full_batch,
};
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::kafka::unpack::Unpacked;
use hutong_protocol::limits::QueueBounds;
use hutong_testkit::admin::{On, set};
use hutong_testkit::requests::{create_topic, fetch_from, produce_batch};
use hutong_testkit::shares::Worker;
use hutong_testkit::transactions::{Layout, Partition, produced};
use hutong_testkit::{Cluster, errors};

const G: &str = "workers";
const HERE: Partition = ("t", 0);
const DAY_MS: &str = "86400000";
const DEAD: &str = "dlq.t";
const NO_ERROR: ErrorCode = ErrorCode::NONE;

const LOCK_MS: &str = "share.record.lock.duration.ms";
const LOCKS: &str = "share.partition.max.record.locks";
const LIMIT: &str = "share.delivery.count.limit";
const BACKOFF_MS: &str = "hutong.backoff.ms";
const TO_DEAD: (&str, &str) = ("errors.deadletterqueue.topic.name", DEAD);
const WITH_COPY: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");

type Settings<'a> = &'a [(&'a str, &'a str)];

/// A lone node, whose group begins at the first record, has no backoff, and has these settings.
fn lone(settings: Settings<'_>) -> Cluster {
    with_group(Layout::OneGroup.start_with(|it| it.segment_bytes = 64 << 20), settings)
}

fn with_group(mut cluster: Cluster, settings: Settings<'_>) -> Cluster {
    configure(&mut cluster, On::Group(G), &[("share.auto.offset.reset", "earliest")]);
    configure(&mut cluster, On::Group(G), &[(BACKOFF_MS, "0")]);
    configure(&mut cluster, On::Group(G), settings);
    cluster
}

#[track_caller]
fn configure(cluster: &mut Cluster, on: On<'_>, settings: Settings<'_>) {
    for (name, value) in settings {
        let node = cluster.leader_of(HERE);
        let answer = cluster.call(node, 1, &set(on, name, value));
        assert!(errors(&answer).is_empty(), "{answer:?}");
    }
    cluster.run_ms(5);
}

fn replicated(settings: Settings<'_>) -> Cluster {
    with_group(Layout::Replicated.start(), settings)
}

fn with_due_times(settings: Settings<'_>) -> Cluster {
    let mut cluster = lone(settings);
    configure(&mut cluster, On::Topic("t"), &[("hutong.delay.max.ms", DAY_MS)]);
    cluster
}

/// A lone node whose queues meet their bounds soon.
fn cramped(settings: Settings<'_>) -> Cluster {
    let bounds = QueueBounds {
        queues: 1000,
        unfinished: 100,
        delayed_ranges: 10,
        delayed_range_bytes: 16 << 10,
        places: 1000,
    };
    let mut cluster =
        with_group(Layout::OneGroup.start_with(|it| it.memory.queues = bounds), settings);
    configure(&mut cluster, On::Topic("t"), &[("hutong.delay.max.ms", DAY_MS)]);
    cluster
}

/// Kills the leader, waits for the next one, and lets the first come back and take over.
fn fail_over(cluster: &mut Cluster) {
    let leader = cluster.leader_of(HERE);
    cluster.kill(leader);
    cluster.leader_of(HERE);
    cluster.restart(leader);
    cluster.run_ms(4000);
}

fn now(cluster: &Cluster) -> i64 {
    cluster.clocks().wallclock.0
}

/// The state of the group's queue after its leader has surveyed it.
#[track_caller]
fn surveyed(cluster: &mut Cluster) -> QueueState {
    cluster.pass_until(10_000, |_| false);
    cluster.queue(G, HERE).expect("it has begun")
}

fn worker(cluster: &mut Cluster) -> Worker {
    Worker::join(cluster, G, HERE)
}

/// The value of the record at an offset, if [`fill`] has written it.
fn value_at(offset: i64) -> Vec<u8> {
    format!("{offset:0100}").into_bytes()
}

/// Writes a batch whose records each have a value and headers. Returns its offset.
fn try_put(
    cluster: &mut Cluster,
    to: Partition,
    records: &[(Vec<u8>, Vec<NewHeader>)],
    codec: u8,
) -> Result<i64, ErrorCode> {
    let records = records.iter().map(|(value, headers)| {
        (NewRecord { key: Some(b"key"), value: Some(value), timestamp_delta_ms: 0 }, &headers[..])
    });
    let batch = build_full_batch(records, cluster.clocks().wallclock.0, BatchProducer::NONE, codec);
    let leader = cluster.leader_of(to);
    produced(&cluster.call(leader, 11, &produce_batch(to.0, to.1, batch.unwrap())))
}

/// Writes records with these offsets, so many in each batch, and with these headers.
#[track_caller]
fn fill_with(
    cluster: &mut Cluster,
    offsets: Range<i64>,
    per_batch: usize,
    headers: impl Fn(i64) -> Vec<NewHeader>,
) {
    for first in offsets.clone().step_by(per_batch) {
        let own = first..offsets.end.min(first + per_batch as i64);
        let records: Vec<_> = own.map(|offset| (value_at(offset), headers(offset))).collect();
        assert_eq!(try_put(cluster, HERE, &records, 0), Ok(first));
    }
}

#[track_caller]
fn fill(cluster: &mut Cluster, offsets: Range<i64>, per_batch: usize) {
    fill_with(cluster, offsets, per_batch, |_| Vec::new());
}

fn header(name: &str, value: impl ToString) -> Vec<NewHeader> {
    vec![(name.into(), Some(value.to_string().into()))]
}

/// These offsets, each in the same delivery.
fn nth(delivery: i16, offsets: impl IntoIterator<Item = i64>) -> Vec<(i64, i16)> {
    offsets.into_iter().map(|offset| (offset, delivery)).collect()
}

/// The start offset and the lag of the group's queue.
#[track_caller]
fn position(cluster: &mut Cluster) -> (i64, i64) {
    cluster.queue(G, HERE).map_or((-1, -1), |state| (state.start, state.lag))
}

fn create_letter_topic(cluster: &mut Cluster) {
    let request = create_topic(DEAD, 1, -1, &[("errors.deadletterqueue.group.enable", "true")]);
    let node = cluster.leader_of(HERE);
    assert_eq!(cluster.call(node, 7, &request).topics[0].error_code, 0);
}

/// A dead letter, with its headers by the last parts of their names.
#[derive(Debug)]
struct Letter {
    value: Option<Vec<u8>>,
    headers: BTreeMap<String, String>,
}

/// The letters in all partitions of their topic.
fn letters(cluster: &mut Cluster) -> Vec<Letter> {
    cluster.run_ms(20);
    let mut all = Vec::new();
    for number in 0..cluster.catalog().topic(DEAD.as_bytes()).unwrap().partitions.len() as i32 {
        let leader = cluster.leader_of((DEAD, number));
        let mut next = 0;
        loop {
            let answer = cluster.call(leader, 12, &fetch_from(DEAD, &[(number, next)]));
            let bytes = answer.responses[0].partitions[0].records.clone().unwrap_or_default();
            if bytes.is_empty() {
                break;
            }
            for (place, batch) in record_batch::batches(&bytes) {
                let unpacked = Unpacked::new(&bytes[place], &mut { u64::MAX }).unwrap();
                all.extend(unpacked.records().map(Result::unwrap).map(|record| {
                    let text = |bytes| String::from_utf8_lossy(bytes).replace("__dlq.errors.", "");
                    let headers =
                        record.headers.map(|(name, value)| (text(name), text(value.unwrap())));
                    Letter { value: record.value.map(Vec::from), headers: headers.collect() }
                }));
                next = batch.last_offset() + 1;
            }
        }
    }
    all
}

/// The offsets that the letters are about, in ascending order.
fn dead_offsets(cluster: &mut Cluster) -> Vec<i64> {
    let mut offsets: Vec<i64> =
        letters(cluster).iter().map(|it| it.headers["offset"].parse().unwrap()).collect();
    offsets.sort_unstable();
    offsets
}
