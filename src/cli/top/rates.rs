//! Computes the rates and latencies of a broker from two samples of its metrics.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Serialize, Serializer};

use crate::top::cache::CacheRates;
use crate::top::consumers::ConsumerRates;
use crate::top::disk::DiskRates;
use crate::top::snapshot::Snapshot;
use crate::top::transactions::TransactionRates;
use hutong_node::metrics::families::{self, Family};

/// The stages of a produce request, in the order in which it passes them.
const STAGES: [&str; 7] = ["queue", "flush", "commit", "order", "release", "socket", "total"];

/// The figures of one report of `hutong top`, for the time between two samples of the metrics.
pub struct Rates {
    pub version: String,
    pub node: String,
    pub took: Duration,
    pub uptime: Duration,
    pub disk_free: f64,
    pub disk_size: f64,
    pub disk: DiskRates,
    pub cache: CacheRates,
    pub resident_bytes: f64,
    /// How many CPUs all threads together used.
    pub cpu: f64,
    pub shards: Vec<ShardRates>,
    pub groups: Vec<GroupRates>,
    pub transactions: TransactionRates,
    pub consumer_groups: Vec<ConsumerRates>,
    /// The rates of responses with errors, by shard, API and error.
    pub errors: Vec<ErrorRate>,
}

/// How many responses per second of one shard and API had one error.
pub struct ErrorRate {
    pub shard: String,
    pub api: String,
    pub error: String,
    pub rate: f64,
}

/// The activity of one shard. The field names are those of `hutong top --json`, and those that end
/// in `_rate` are per second.
#[derive(Serialize)]
pub struct ShardRates {
    pub shard: String,
    pub up: bool,
    /// The share of a CPU that the shard used, from 0 to 1.
    pub cpu: f64,
    pub connections: Gauge,
    pub request_rate: f64,
    pub received_byte_rate: f64,
    pub sent_byte_rate: f64,
    pub appended_record_rate: f64,
    pub fetched_record_rate: f64,
    pub cache_hit_share: Option<f64>,
    pub journal_write_rate: f64,
    pub journal_byte_rate: f64,
    pub queued_bytes: Gauge,
    pub pending_responses: Gauge,
    pub turn_rate: f64,
    pub error_rate: f64,
    /// Named latency histograms in nanoseconds: first the stages of produce requests, then the
    /// shard's turns and its journal writes.
    #[serde(skip)]
    pub times: Vec<(String, Histogram<u64>)>,
}

/// The activity of one Raft group. The field names are those of `hutong top --json`.
#[derive(Serialize)]
pub struct GroupRates {
    pub group: String,
    pub shard: String,
    pub leads: bool,
    pub term: Gauge,
    /// How many entries each node lacks on its disk, by the node's id. Only the leader knows that.
    pub replica_lag_entries: Gauges,
    pub partitions: Gauge,
    /// Positions in the journal by name, in bytes.
    pub positions: Gauges,
    pub lag_bytes: Gauges,
    pub append_byte_rate: f64,
    pub journal_bytes: Gauge,
    pub queued_batches: Gauge,
    pub pending_responses: Gauges,
    pub expired_rate: f64,
}

/// A number of things or bytes. In JSON, a whole number has no fraction.
pub struct Gauge(pub f64);

impl Serialize for Gauge {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let is_whole = self.0.fract() == 0.0 && self.0.abs() < 1e15;
        if is_whole { to.serialize_i64(self.0 as i64) } else { to.serialize_f64(self.0) }
    }
}

/// Numbers by name, in the broker's order.
pub struct Gauges(pub Vec<(String, f64)>);

impl Serialize for Gauges {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().map(|(name, number)| (name, Gauge(*number))))
    }
}

/// Two samples of a broker's metrics to compare. `before` is `None` if the broker was restarted in
/// between, and all counters then start from zero.
struct Between<'a> {
    before: Option<&'a Snapshot>,
    now: &'a Snapshot,
    seconds: f64,
}

impl Rates {
    /// The report for the time between the samples `before` and `now`.
    pub fn between(before: &Snapshot, now: &Snapshot) -> Rates {
        let started = |snapshot: &Snapshot| snapshot.number(families::START_TIME, &[]);
        let same = started(before) == started(now);
        let took = now.taken.duration_since(before.taken);
        let between =
            Between { before: same.then_some(before), now, seconds: took.as_secs_f64().max(1e-3) };
        let label = |label| now.values(families::BUILD_INFO, label, &[]).pop().unwrap_or_default();
        let since_1970 = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
        let uptime = (since_1970 - started(now)).max(0.0);
        let shards = now.values(families::SHARD_UP, "shard", &[]);
        Rates {
            version: label("version"),
            node: label("node"),
            took,
            uptime: Duration::from_secs_f64(uptime.min(1e12)),
            disk_free: now.number(families::DISK_FREE, &[]),
            disk_size: now.number(families::DISK_SIZE, &[]),
            disk: DiskRates::new(now, |family, label| between.rate(family, &[label])),
            cache: CacheRates::between(between.before, now, between.seconds),
            resident_bytes: now.number(families::RESIDENT, &[]),
            cpu: between.rate(families::CPU, &[]),
            groups: shards.iter().flat_map(|shard| between.groups(shard)).collect(),
            transactions: TransactionRates::new(now, |family| between.rate(family, &[])),
            consumer_groups: ConsumerRates::between(between.before, now, between.seconds),
            errors: shards.iter().flat_map(|shard| between.errors(shard)).collect(),
            shards: shards.iter().map(|shard| between.shard(shard)).collect(),
        }
    }
}

impl Between<'_> {
    /// How much a counter grew per second.
    fn rate(&self, family: &Family, labels: &[(&str, &str)]) -> f64 {
        let before = self.before.map_or(0.0, |snapshot| snapshot.number(family, labels));
        ((self.now.number(family, labels) - before) / self.seconds).max(0.0)
    }

    /// The durations that a histogram has recorded between the two samples.
    fn times(&self, family: &Family, labels: &[(&str, &str)]) -> Option<Histogram<u64>> {
        let mut times = self.now.histogram(family, labels)?;
        if let Some(before) = self.before.and_then(|snapshot| snapshot.histogram(family, labels))
            && times.subtract(&before).is_err()
        {
            return None;
        }
        Some(times)
    }

    fn shard(&self, shard: &str) -> ShardRates {
        let labels = [("shard", shard)];
        let rate = |family| self.rate(family, &labels);
        let number = |family| Gauge(self.now.number(family, &labels));
        let hits = rate(families::CACHE_HITS);
        let misses = rate(families::CACHE_MISSES);
        let turns = self.times(families::TURN, &labels);
        let writes = self.times(families::WRITE_SECONDS, &labels);
        let count = |times: &Option<Histogram<u64>>| {
            times.as_ref().map_or(0.0, |times| times.len() as f64 / self.seconds)
        };
        let turn_rate = count(&turns);
        let journal_write_rate = count(&writes);
        let stages = STAGES.iter().filter_map(|stage| {
            let labels = [("shard", shard), ("stage", *stage)];
            Some((stage.to_string(), self.times(families::STAGE, &labels)?))
        });
        let rest = [("turn", turns), ("disk write", writes)];
        let rest = rest.into_iter().filter_map(|(name, times)| Some((name.to_string(), times?)));
        ShardRates {
            shard: shard.to_string(),
            up: number(families::SHARD_UP).0 > 0.0,
            cpu: rate(families::SHARD_CPU),
            connections: number(families::CONNECTIONS),
            request_rate: rate(families::REQUESTS),
            appended_record_rate: rate(families::RECORDS),
            fetched_record_rate: rate(families::FETCHED_RECORDS),
            received_byte_rate: rate(families::RECEIVED_BYTES),
            sent_byte_rate: rate(families::SENT_BYTES),
            error_rate: rate(families::ERRORS),
            queued_bytes: number(families::QUEUED_BYTES),
            pending_responses: number(families::PENDING),
            journal_write_rate,
            journal_byte_rate: rate(families::ENTRY_BYTES),
            cache_hit_share: (hits + misses > 0.0).then(|| hits / (hits + misses)),
            turn_rate,
            times: stages.chain(rest).collect(),
        }
    }

    fn groups(&self, shard: &str) -> Vec<GroupRates> {
        let groups = self.now.values(families::LEADS, "group", &[("shard", shard)]);
        groups.into_iter().map(|group| self.group(shard, group)).collect()
    }

    fn group(&self, shard: &str, group: String) -> GroupRates {
        let labels = [("shard", shard), ("group", group.as_str())];
        let number = |family| Gauge(self.now.number(family, &labels));
        let by = |family: &'static Family, label: &str| {
            let values = self.now.values(family, label, &labels);
            let numbers = values.into_iter().map(|value| {
                let number = self.now.number(family, &[labels[0], labels[1], (label, &value)]);
                (value, number)
            });
            Gauges(numbers.collect())
        };
        GroupRates {
            leads: number(families::LEADS).0 > 0.0,
            term: number(families::TERM),
            replica_lag_entries: by(families::REPLICA_LAG, "node"),
            positions: by(families::POSITION, "position"),
            lag_bytes: by(families::LAG, "position"),
            append_byte_rate: self
                .rate(families::POSITION, &[labels[0], labels[1], ("position", "append")]),
            journal_bytes: number(families::JOURNAL_BYTES),
            queued_batches: number(families::QUEUED),
            pending_responses: by(families::PENDING, "level"),
            expired_rate: self.rate(families::EXPIRED, &labels),
            partitions: number(families::PARTITIONS),
            shard: shard.to_string(),
            group: group.clone(),
        }
    }

    fn errors(&self, shard: &str) -> Vec<ErrorRate> {
        let mut errors = Vec::new();
        for api in self.now.values(families::ERRORS, "api", &[("shard", shard)]) {
            let labels = [("shard", shard), ("api", api.as_str())];
            for error in self.now.values(families::ERRORS, "error", &labels) {
                let rate = self.rate(families::ERRORS, &[labels[0], labels[1], ("error", &error)]);
                if rate > 0.0 {
                    errors.push(ErrorRate {
                        shard: shard.to_string(),
                        api: api.clone(),
                        error,
                        rate,
                    });
                }
            }
        }
        errors
    }
}
