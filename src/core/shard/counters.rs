//! The metrics of a shard. They are plain integers and histograms, which `report` copies.
//!
//! The core only knows when a turn began, so it only times the stages that wait for something. The
//! driver times the turn itself, and the connection times the socket.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use hutong_protocol::kafka::api::APIS;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::response_errors::ErrorCodes;

/// Counters and histograms of one Raft group.
#[derive(Debug, Default)]
pub struct GroupMetrics {
    /// How many journal entries were appended.
    pub entries: u64,
    /// The size of the appended entries in bytes, including padding.
    pub entry_bytes: u64,
    /// How many batches from producers were appended.
    pub batches: u64,
    /// How many records were appended.
    pub records: u64,
    /// The size of the appended batches in bytes.
    pub record_bytes: u64,
    /// How many requests weren't done before their deadline.
    pub expired: u64,
    /// How many turns of the shard have processed this group. A turn skips idle groups.
    pub turns: u64,
    /// How long batches spent in each stage, in nanoseconds.
    pub stages: Stages,
    /// How many consecutive batches of the current entry have the same waiting time in the request
    /// queue, and aren't in the histogram yet. They are recorded with one call, which is cheaper.
    alike_batches: u64,
    /// How many nanoseconds each batch that `alike_batches` counts has waited in the request queue.
    alike_nanos: u64,
}

/// How long produce requests spent in each stage, with one histogram in nanoseconds per stage.
#[derive(Clone, Debug)]
pub struct Stages {
    /// From the request queue to the journal cache.
    pub queue: Histogram<u64>,
    /// From the journal cache to this node's disk.
    pub flush: Histogram<u64>,
    /// From this node's disk until the entry is on the disks of a majority and applied.
    pub commit: Histogram<u64>,
    /// From the request queue to the response.
    pub total: Histogram<u64>,
}

/// A histogram of durations from 100 ns to a minute, in nanoseconds, exact to 1 %. Longer durations
/// count as a minute. It takes 24 KiB, so it is small enough to be copied for each scrape of the
/// metrics.
pub fn durations() -> Histogram<u64> {
    histogram(100, 60_000_000_000)
}

/// A histogram of sizes up to 1 GiB in bytes, exact to 1 %.
pub fn sizes() -> Histogram<u64> {
    histogram(1, 1 << 30)
}

fn histogram(low: u64, high: u64) -> Histogram<u64> {
    let mut histogram = Histogram::new_with_bounds(low, high, 2).expect("the bounds are sound");
    histogram.auto(false);
    histogram
}

impl Default for Stages {
    fn default() -> Self {
        let queue = durations();
        let flush = durations();
        Stages { queue, flush, commit: durations(), total: durations() }
    }
}

impl Stages {
    /// Adds the histograms of another group.
    pub fn add(&mut self, other: &Stages) {
        let pairs = [
            (&mut self.queue, &other.queue),
            (&mut self.flush, &other.flush),
            (&mut self.commit, &other.commit),
            (&mut self.total, &other.total),
        ];
        for (all, one) in pairs {
            all.add(one).expect("they have the same bounds");
        }
    }
}

impl GroupMetrics {
    /// Counts an appended entry.
    pub fn entry(&mut self, batches: u32, bytes: u32) {
        self.entries += 1;
        self.entry_bytes += u64::from(bytes);
        self.batches += u64::from(batches);
    }

    /// Counts a batch that has waited `nanos` in the request queue. Batches that were read from the
    /// socket together have waited equally long, so they enter the histogram with one call.
    #[inline]
    pub(crate) fn queue_stage(&mut self, nanos: u64) {
        if self.alike_batches > 0 && self.alike_nanos != nanos {
            self.end_of_entry();
        }
        self.alike_batches += 1;
        self.alike_nanos = nanos;
    }

    /// Adds the batches that `queue_stage` has counted, but not yet recorded, to the histogram.
    pub(crate) fn end_of_entry(&mut self) {
        let count = std::mem::take(&mut self.alike_batches);
        let nanos = std::mem::take(&mut self.alike_nanos);
        if count > 0 {
            self.stages.queue.saturating_record_n(nanos, count);
        }
    }

    /// Records that an entry with this many requests is on this disk.
    pub(crate) fn flush_stage(&mut self, took: Duration, requests: u32) {
        record(&mut self.stages.flush, took, u64::from(requests));
    }

    /// Counts consecutive batches of one partition in an appended entry.
    pub fn run(&mut self, records: i64, bytes: u32) {
        self.records += records as u64;
        self.record_bytes += u64::from(bytes);
    }

    /// Records that an entry with this many requests is committed. `took` is the time since it was
    /// on this disk.
    pub(crate) fn commit_stage(&mut self, took: Duration, requests: u32) {
        record(&mut self.stages.commit, took, u64::from(requests));
    }

    /// Records that this many responses are sent. `took` is the time since their requests were
    /// queued.
    pub fn released(&mut self, took: Duration, responses: u64) {
        record(&mut self.stages.total, took, responses);
    }
}

fn record(histogram: &mut Histogram<u64>, took: Duration, count: u64) {
    if count > 0 {
        histogram.saturating_record_n(took.as_nanos() as u64, count);
    }
}

/// Counters of one shard.
#[derive(Debug, Default)]
pub(crate) struct ShardMetrics {
    /// How many connections were closed because their clients sent something invalid.
    pub bad_requests: u64,
    /// How many Produce requests were answered because their ack level was reached.
    pub released: u64,
    pub access: AccessMetrics,
}

/// Logins, denials and quotas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccessMetrics {
    /// Logins by SASL or by a certificate, including repeated ones.
    pub logins: u64,
    /// Logins on connections that had a session already.
    pub logins_repeated: u64,
    pub logins_failed: u64,
    /// How often a client was denied an operation for lack of permission.
    pub denials: u64,
    /// How many connections were closed because their address was over a limit.
    pub connections_refused: u64,
    /// How often a quota made a client wait. This field and `authorizer` are only filled in for
    /// reports.
    pub throttled: u64,
    /// Whether ACLs are enforced.
    pub authorizer: bool,
}

/// How many bytes of a topic a client has got from the disk or the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskReader {
    pub client_id: String,
    pub topic: String,
    pub bytes: u64,
}

/// The counters of fetches and fetch sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FetchMetrics {
    pub records: u64,
    pub bytes: u64,
    /// How many partitions of Fetch requests were read from the journal cache alone.
    pub cache_hits: u64,
    /// How many partitions of Fetch requests needed records from disk.
    pub cache_misses: u64,
    /// How many requests have continued a fetch session.
    pub incremental: u64,
    /// How many fetch sessions there are now.
    pub sessions: usize,
    /// How many partitions the fetch sessions have together.
    pub session_partitions: usize,
    /// How many fetch sessions were evicted from the session cache.
    pub session_evictions: u64,
}

/// Requests, responses and errors of each Kafka API. Counting a request or a response is just an
/// addition in an array. Only errors need a map lookup.
#[derive(Debug)]
pub struct Traffic {
    apis: [ApiTraffic; APIS.len()],
    errors: BTreeMap<(usize, ErrorCode), u64>,
}

impl Default for Traffic {
    fn default() -> Traffic {
        Traffic { apis: [ApiTraffic::default(); APIS.len()], errors: BTreeMap::new() }
    }
}

/// The traffic of one API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApiTraffic {
    pub requests: u64,
    /// The size of the requests, without their length prefixes.
    pub request_bytes: u64,
    /// The size of the responses, with their length prefixes.
    pub response_bytes: u64,
}

impl Traffic {
    /// Counts a request. `api` is the index of its API in [`APIS`].
    #[inline]
    pub fn request(&mut self, api: usize, bytes: usize) {
        self.apis[api].requests += 1;
        self.apis[api].request_bytes += bytes as u64;
    }

    /// Counts the size of a response.
    #[inline]
    pub fn response(&mut self, api: usize, bytes: usize) {
        self.apis[api].response_bytes += bytes as u64;
    }

    /// Counts an error in a response or in a part of one.
    pub fn error(&mut self, api: usize, error: ErrorCode) {
        if !error.is_none() {
            *self.errors.entry((api, error)).or_default() += 1;
        }
    }

    /// Counts all errors in a response.
    pub(crate) fn errors_of(&mut self, api: usize, response: &impl ErrorCodes) {
        response.error_codes(&mut |code| self.error(api, ErrorCode(code)));
    }

    /// The traffic of each API, by its name.
    pub(crate) fn by_api(&self) -> impl Iterator<Item = (&'static str, ApiTraffic)> {
        APIS.iter().map(|api| api.name).zip(self.apis)
    }

    /// How often each API answered with each error.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, ErrorCode, u64)> {
        self.errors.iter().map(|((api, error), count)| (APIS[*api].name, *error, *count))
    }
}
