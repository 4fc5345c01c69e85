//! Turns the reports of the shards into a page of samples.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::families::{self, Family};
use super::lag::{ConsumerGroups, PartitionLag};
use super::{NodeFacts, security};
use crate::bucket::link::NodeBucket;
use crate::disk::budget::DiskUser;
use crate::mail::ShardReport;
use crate::os::{logging, process};
use hutong_core::shard::boundary::limit_use::{FilledLimit, LimitUse};
use hutong_core::shard::counters::DiskReader;
use hutong_core::shard::report::numbers::{
    ErrorCount, GroupNumbers, ShardNumbers, TransactionNumbers,
};

/// One value of a metric.
#[derive(Clone, Debug)]
pub struct MetricSample {
    pub family: &'static Family,
    /// The label values, in the order of the family's labels.
    pub labels: Vec<String>,
    pub value: Value,
}

/// The value of a sample.
#[derive(Clone, Debug)]
pub enum Value {
    Number(Number),
    Histogram(Histogram<u64>),
}

/// A number. Counts and byte positions are whole, and seconds aren't.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Number {
    Whole(u64),
    Real(f64),
}

impl From<u64> for Number {
    fn from(number: u64) -> Number {
        Number::Whole(number)
    }
}

impl From<usize> for Number {
    fn from(number: usize) -> Number {
        Number::Whole(number as u64)
    }
}

impl From<bool> for Number {
    fn from(yes: bool) -> Number {
        Number::Whole(u64::from(yes))
    }
}

impl From<f64> for Number {
    fn from(number: f64) -> Number {
        Number::Real(number)
    }
}

impl From<Duration> for Number {
    fn from(duration: Duration) -> Number {
        Number::Real(duration.as_secs_f64())
    }
}

impl std::fmt::Display for Number {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Number::Whole(number) => number.fmt(f),
            Number::Real(number) => number.fmt(f),
        }
    }
}

/// All samples of one moment.
#[derive(Clone, Debug, Default)]
pub struct Page {
    samples: Vec<MetricSample>,
}

impl Page {
    /// Adds a number.
    pub fn number<const N: usize>(
        &mut self,
        family: &'static Family,
        labels: [&str; N],
        value: impl Into<Number>,
    ) {
        self.add(family, labels, Value::Number(value.into()));
    }

    /// Adds a histogram.
    pub fn histogram<const N: usize>(
        &mut self,
        family: &'static Family,
        labels: [&str; N],
        values: &Histogram<u64>,
    ) {
        self.add(family, labels, Value::Histogram(values.clone()));
    }

    fn add<const N: usize>(&mut self, family: &'static Family, labels: [&str; N], value: Value) {
        assert_eq!(family.labels.len(), N, "{} has other labels", family.name);
        let labels = labels.map(str::to_string).to_vec();
        self.samples.push(MetricSample { family, labels, value });
    }

    /// The samples of a family, in the order in which they were added.
    pub fn of(&self, family: &'static Family) -> impl Iterator<Item = &MetricSample> {
        self.samples.iter().filter(move |sample| sample.family.name == family.name)
    }
}

/// Collects all samples of the metrics. For a shard that didn't answer, the only sample says that
/// it isn't up.
pub fn page(
    facts: &NodeFacts,
    reports: &[Option<Box<ShardReport>>],
    consumers: &ConsumerGroups,
) -> Page {
    let mut page = Page::default();
    node(&mut page, facts);
    security::of_node(&mut page, &facts.security);
    super::schemas::of_node(&mut page, &facts.schemas);
    if let Some(link) = &facts.bucket {
        bucket(&mut page, link);
    }
    for (number, report) in reports.iter().enumerate() {
        let shard = number.to_string();
        page.number(families::SHARD_UP, [&shard], report.is_some());
        let Some(report) = report else { continue };
        thread(&mut page, &shard, report);
        core(&mut page, &shard, &report.core);
        for (rack, groups) in &report.core.racks {
            page.number(families::RACK_RISK, [rack], *groups);
        }
        for (node, is_up) in &report.core.others {
            page.number(families::PEER_UP, [&node.to_string()], *is_up);
        }
        if number == 0 {
            page.number(families::LEADER_MOVES, [], report.core.leader_moves);
            page.number(families::PARTITION_MOVES, [], report.core.partition_moves);
        }
        page.number(families::OUT_OF_DATE, [&shard], report.core.is_out_of_date);
        page.number(families::PROOF_WAIT, [&shard], report.core.proof_wait.as_secs());
        security::of_shard(&mut page, &shard, report);
        if facts.bucket.is_some() || report.core.bucket_problems > 0 {
            page.number(families::BUCKET_PROBLEMS, [&shard], report.core.bucket_problems);
        }
        for group in &report.core.groups {
            of_group(&mut page, &shard, group);
            dense_files(&mut page, &shard, group);
            if facts.bucket.is_some() {
                packs(&mut page, &shard, group);
            }
        }
        for (group, numbers) in &report.transactions {
            of_transactions(&mut page, [&shard, &group.0.to_string()], numbers);
        }
    }
    limits(&mut page, reports);
    consumer_groups(&mut page, consumers);
    page
}

fn limits(page: &mut Page, reports: &[Option<Box<ShardReport>>]) {
    let uses = || reports.iter().flatten().flat_map(|report| &report.core.limit_uses);
    for limit in FilledLimit::ALL {
        let percents = uses().filter(|used| used.limit == *limit).map(LimitUse::percent);
        if let Some(percent) = percents.max() {
            page.number(families::LIMIT_USED, [limit.name()], percent as f64 / 100.0);
        }
    }
}

fn consumer_groups(page: &mut Page, consumers: &ConsumerGroups) {
    for group in &consumers.groups {
        page.number(families::CONSUMER_MEMBERS, [&group.id], group.members);
        page.number(families::CONSUMER_PARTITIONS, [&group.id], group.partitions);
        page.number(families::CONSUMER_TOTAL_LAG, [&group.id], group.lag);
        for PartitionLag { topic, partition, lag, offset } in &group.each {
            let partition = partition.to_string();
            page.number(families::CONSUMER_LAG, [&group.id, topic, &partition], *lag);
            if let Some(offset) = offset {
                page.number(families::CONSUMER_OFFSET, [&group.id, topic, &partition], *offset);
            }
        }
    }
    page.number(families::CONSUMER_OMITTED, [], consumers.omitted);
    page.number(families::CONSUMER_UNKNOWN, [], consumers.unknown);
}

fn node(page: &mut Page, facts: &NodeFacts) {
    let node = facts.node.to_string();
    page.number(families::BUILD_INFO, [env!("CARGO_PKG_VERSION"), &node], 1u64);
    page.number(families::LOG_LOST, [], logging::lines_lost());
    let usage = process::usage();
    if let Some(started) = usage.started {
        page.number(families::START_TIME, [], started);
    }
    if let Some(cpu) = usage.cpu {
        page.number(families::CPU, [], cpu);
    }
    if let Some(bytes) = usage.resident_bytes {
        page.number(families::RESIDENT, [], bytes);
    }
    if let Some(files) = usage.open_files {
        page.number(families::OPEN_FDS, [], files);
    }
    if let Some((free, size)) = process::disk(&facts.data_dir) {
        page.number(families::DISK_FREE, [], free);
        page.number(families::DISK_SIZE, [], size);
    }
    for (user, name) in DiskUser::ALL {
        let traffic = facts.disk.traffic(user);
        page.number(families::DISK_BYTES, [name], traffic.bytes);
        page.number(families::DISK_OPERATIONS, [name], traffic.operations);
    }
    for (limit, time) in facts.disk.limited() {
        page.number(families::DISK_LIMITED, [limit], time);
    }
}

/// The counters of a shard's thread outside the core.
fn thread(page: &mut Page, shard: &str, report: &ShardReport) {
    let counters = &report.counters;
    page.number(families::SHARD_CPU, [shard], report.cpu);
    for (family, counter) in [
        (families::OPENED, &counters.connections_opened),
        (families::CLOSED, &counters.connections_closed),
        (families::REFUSED, &counters.connections_refused),
        (families::TIMED_OUT, &counters.connections_timed_out),
        (families::BAD_FRAMES, &counters.frames_bad),
        (families::RECEIVED_BYTES, &counters.received_bytes),
        (families::SENT_BYTES, &counters.sent_bytes),
        (families::SOCKET_READS, &counters.reads),
        (families::SOCKET_WRITES, &counters.writes),
        (families::SYNCS, &counters.journal_syncs),
        (families::JOURNAL_READS, &counters.journal_reads),
    ] {
        page.number(family, [shard], counter.get());
    }
    page.number(families::LONGEST_TURN, [shard], counters.longest_turn.get());
    page.histogram(families::TURN, [shard], &counters.turn.get());
    page.histogram(families::WRITE_SECONDS, [shard], &counters.journal_write.get());
    page.histogram(families::WRITE_BYTES, [shard], &counters.journal_write_sizes.get());
    for (stage, values) in &report.core.stages {
        page.histogram(families::STAGE, [shard, stage], values);
    }
    page.histogram(families::STAGE, [shard, "release"], &counters.release.get());
    page.histogram(families::STAGE, [shard, "socket"], &counters.socket.get());
}

fn core(page: &mut Page, shard: &str, core: &ShardNumbers) {
    page.number(families::SHARD_SERVING, [shard], core.serving);
    page.number(families::CONNECTIONS, [shard], core.connections);
    page.number(families::HELD, [shard], core.held_connections);
    page.number(families::UNSENT_BYTES, [shard], core.unsent_bytes);
    page.number(families::BAD_REQUESTS, [shard], core.bad_requests);
    for (api, traffic) in &core.apis {
        page.number(families::REQUESTS, [shard, api], traffic.requests);
        page.number(families::REQUEST_BYTES, [shard, api], traffic.request_bytes);
        page.number(families::RESPONSE_BYTES, [shard, api], traffic.response_bytes);
    }
    for ErrorCount { api, error, count } in &core.errors {
        page.number(families::ERRORS, [shard, api, error], *count);
    }
    page.number(families::FETCHED_RECORDS, [shard], core.fetch.records);
    page.number(families::FETCHED_BYTES, [shard], core.fetch.bytes);
    page.number(families::CACHE_HITS, [shard], core.fetch.cache_hits);
    page.number(families::CACHE_MISSES, [shard], core.fetch.cache_misses);
    page.number(families::CACHE_BYTES, [shard], core.cache.bytes);
    page.number(families::CACHE_LIMIT, [shard], core.cache.limit_bytes);
    page.number(families::CACHE_COVERS, [shard], core.cache.covers);
    for DiskReader { client_id, topic, bytes } in &core.cache.disk_readers {
        page.number(families::UNCACHED_BYTES, [shard, client_id, topic], *bytes);
    }
    page.number(families::READS_UNDER_WAY, [shard], core.reads_under_way);
    page.number(families::FETCH_SESSIONS, [shard], core.fetch.sessions);
    page.number(families::FETCH_SESSION_PARTITIONS, [shard], core.fetch.session_partitions);
    page.number(families::FETCH_SESSION_EVICTIONS, [shard], core.fetch.session_evictions);
    page.number(families::INCREMENTAL_FETCHES, [shard], core.fetch.incremental);
    page.number(families::DAMAGED, [shard], core.repairs.damaged);
    page.number(families::REPAIRED, [shard], core.repairs.repaired);
    page.number(families::SCRUB_ROUNDS, [shard], core.scrub_rounds);
    page.number(families::SCRUB_BYTES, [shard], core.scrub_bytes);
    page.number(families::PEERS, [shard], core.peers);
    page.number(families::PEER_REQUESTS, [shard], core.peer_requests);
    page.number(families::PEER_RECEIVED, [shard], core.peer_bytes.received_bytes);
    page.number(families::PEER_SENT, [shard], core.peer_bytes.sent_bytes);
}

fn of_group(page: &mut Page, shard: &str, group: &GroupNumbers) {
    let id = group.group.to_string();
    let labels = [shard, id.as_str()];
    page.number(families::LEADS, labels, group.leads);
    page.number(families::TERM, labels, group.term);
    page.number(families::WON, labels, group.won);
    page.number(families::LOST, labels, group.lost);
    for lag in &group.replica_lags {
        let node = lag.node.to_string();
        let labels = [shard, id.as_str(), node.as_str()];
        page.number(families::REPLICA_LAG, labels, lag.entries);
        if let Some(bytes) = lag.bytes {
            page.number(families::REPLICA_LAG_BYTES, labels, bytes);
        }
        page.number(families::REPLICA_LOSES, labels, lag.loses_ground);
        page.number(families::REPLICA_SLOWS, labels, lag.slows_producers);
    }
    page.number(families::CATCH_UP, labels, group.catch_up_bytes);
    let snapshots = &group.snapshots;
    for (direction, count, bytes) in [
        ("received", snapshots.received, snapshots.received_bytes),
        ("sent", snapshots.sent, snapshots.sent_bytes),
    ] {
        page.number(families::SNAPSHOTS, [shard, &id, direction], count);
        page.number(families::SNAPSHOT_BYTES, [shard, &id, direction], bytes);
    }
    page.number(families::INSTALLING, labels, u64::from(group.is_installing));
    page.number(families::DISK_FULL, labels, group.disk_full);
    page.number(families::DISK_HANGS, labels, group.disk_hangs);
    page.number(families::DAMAGED_MESSAGES, labels, group.damaged_messages);
    for (position, at) in [
        ("append", group.append),
        ("flush", group.flush),
        ("received", group.received),
        ("commit", group.commit),
        ("apply", group.apply),
        ("cache", group.cache_start),
        ("scrub", group.scrub),
        ("checkpoint", group.checkpoint),
        ("start", group.start),
    ] {
        page.number(families::POSITION, [shard, &id, position], at);
        if matches!(position, "flush" | "received" | "commit" | "apply" | "checkpoint") {
            page.number(families::LAG, [shard, &id, position], group.append.saturating_sub(at));
        }
    }
    page.number(families::JOURNAL_BYTES, labels, group.kept_bytes);
    page.number(families::PARTITIONS, labels, group.partitions);
    page.number(families::QUEUED, labels, group.queued);
    page.number(families::QUEUED_BYTES, labels, group.queued_bytes);
    for (level, waiting) in group.pending {
        page.number(families::PENDING, [shard, &id, level], waiting);
    }
    page.number(families::IN_FLIGHT, labels, group.writes_in_flight);
    page.number(families::EXPIRED, labels, group.expired);
    page.number(families::ENTRIES, labels, group.entries);
    page.number(families::ENTRY_BYTES, labels, group.entry_bytes);
    page.number(families::BATCHES, labels, group.batches);
    page.number(families::RECORDS, labels, group.records);
    page.number(families::RECORD_BYTES, labels, group.record_bytes);
}

fn dense_files(page: &mut Page, shard: &str, group: &GroupNumbers) {
    let id = group.group.to_string();
    let settled = &group.settled;
    let labels = [shard, id.as_str()];
    page.number(families::DENSE_FILES, labels, group.dense_files);
    page.number(families::DENSE_BYTES, labels, group.dense_bytes);
    page.number(families::SETTLED, labels, settled.settled_bytes);
    page.number(families::KEPT, labels, settled.kept_bytes);
    page.number(families::MERGED, labels, settled.merged_bytes);
    page.number(families::COMPACTED, labels, settled.compacted_bytes);
    page.number(families::PULLED, labels, settled.pulled_bytes);
    page.number(families::DENSE_DAMAGED, labels, settled.damaged);
    page.number(families::MISSING, labels, settled.missing);
}

fn packs(page: &mut Page, shard: &str, group: &GroupNumbers) {
    let labels = [shard, &group.group.to_string()];
    page.number(families::UNPACKED, labels, group.settled.unpacked_bytes);
    page.number(families::PACK_DELAY, labels, Duration::from_millis(group.settled.pack_delay_ms));
    page.number(families::LOST_OBJECTS, labels, group.lost_objects);
}

fn bucket(page: &mut Page, link: &NodeBucket) {
    for (request, counts) in link.bucket.counts() {
        page.number(families::BUCKET_REQUESTS, [request], counts.requests);
        page.number(families::BUCKET_FAILURES, [request], counts.failures);
        page.number(families::BUCKET_BYTES, [request], counts.bytes);
    }
    let health = link.health();
    page.number(families::BUCKET_READY, [], health.is_ready);
    if let Some(ms) = health.backed_up_at_ms {
        page.number(families::BUCKET_BACKUP, [], Duration::from_millis(ms.unsigned_abs()));
    }
}

fn of_transactions(page: &mut Page, labels: [&str; 2], numbers: &TransactionNumbers) {
    let oldest = Duration::from_millis(numbers.oldest_open_ms);
    page.number(families::TRANSACTIONAL_IDS, labels, numbers.ids);
    page.number(families::TRANSACTIONS_OPEN, labels, numbers.open);
    page.number(families::OLDEST_TRANSACTION, labels, oldest);
    page.number(families::TRANSACTIONS_HANGING, labels, numbers.hanging);
    page.number(families::TRANSACTIONS_UNCONFIRMED, labels, numbers.unconfirmed);
    page.number(families::ABORTED_KEPT, labels, numbers.aborted_kept);
    page.number(families::TRANSACTIONS_COMMITTED, labels, numbers.committed);
    page.number(families::TRANSACTIONS_ABORTED, labels, numbers.aborted);
    page.number(families::TRANSACTIONS_TIMED_OUT, labels, numbers.timed_out);
}
