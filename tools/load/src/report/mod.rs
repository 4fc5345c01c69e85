//! The measurements, from the threads that make them to the printed result.
//!
//! Each worker fills one [`Interval`] at a time. When it ends, the worker hands it over and begins
//! the next. Nothing is shared and nothing is averaged. Histograms are added up, so the total's
//! p99.99 is that of all requests.

mod collect;
mod log;
mod span;
mod summary;
mod text;

use std::collections::BTreeMap;
use std::fmt;

use hdrhistogram::Histogram;
use hutong_client::connection::error_name;
use hutong_protocol::kafka::error_code::ErrorCode;

pub use collect::{Run, collect};
pub use log::{IntervalLog, LogFile};
pub use span::Span;
pub use summary::{Backlog, Description, Summary};

/// What went wrong with one or more requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestFailure {
    /// The broker responded with this error code.
    Code(ErrorCode),
    /// The server didn't accept a message.
    Refused,
    /// A connection broke, or couldn't be used any more.
    Disconnected,
    /// The request was sent, but no response came before the connection broke or the run ended.
    Unanswered,
    /// The CRC of a record batch doesn't match.
    Corrupt,
    /// The request was due in an open loop, but wasn't sent because the broker didn't accept it.
    Unsent,
}

impl fmt::Display for RequestFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RequestFailure::Code(code) => f.write_str(&error_name(code.0)),
            RequestFailure::Refused => f.write_str("refused"),
            RequestFailure::Disconnected => f.write_str("connection broken"),
            RequestFailure::Unanswered => f.write_str("never answered"),
            RequestFailure::Corrupt => f.write_str("corrupt batch"),
            RequestFailure::Unsent => f.write_str("never sent"),
        }
    }
}

/// The kinds of latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// From when a Produce request was due until its response.
    Produce,
    /// The same as `Produce`, while consumers still read a backlog.
    Draining,
    /// From when a Fetch request was sent until its response.
    Fetch,
    /// From when a record was due until a consumer had it.
    EndToEnd,
    /// From when the end of a transaction was asked for until its response.
    End,
    /// From the beginning of a transaction until the response to its end.
    Transaction,
}

impl Kind {
    pub const ALL: [Kind; 6] =
        [Kind::Produce, Kind::Draining, Kind::Fetch, Kind::EndToEnd, Kind::End, Kind::Transaction];

    /// The kind's name in the log and in JSON.
    pub fn tag(self) -> &'static str {
        match self {
            Kind::Produce => "produce",
            Kind::Draining => "produce-draining",
            Kind::Fetch => "fetch",
            Kind::EndToEnd => "e2e",
            Kind::End => "end",
            Kind::Transaction => "txn",
        }
    }
}

/// The data that went through in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flow {
    /// How many requests got a response without an error.
    pub requests: u64,
    /// How many record batches they had.
    pub batches: u64,
    /// How many records these batches had.
    pub records: u64,
    /// The size of these batches in bytes.
    pub bytes: u64,
}

impl Flow {
    /// Adds the data of another flow.
    pub fn add(&mut self, other: Flow) {
        self.requests += other.requests;
        self.batches += other.batches;
        self.records += other.records;
        self.bytes += other.bytes;
    }
}

/// What one worker measured between two moments.
#[derive(Debug)]
pub struct Interval {
    /// The latencies of each kind that was measured, in nanoseconds.
    latency: [Option<Histogram<u64>>; Kind::ALL.len()],
    /// How late the generator was: nanoseconds from when a request was due until it could be sent.
    pub lag: Histogram<u64>,
    pub produced: Flow,
    pub consumed: Flow,
    /// How many of the transactions were aborted.
    pub aborted: u64,
    /// How much CPU time the worker used.
    pub cpu_nanos: u64,
    pub troubles: BTreeMap<RequestFailure, u64>,
}

impl Default for Interval {
    fn default() -> Interval {
        Interval {
            latency: Default::default(),
            lag: histogram(),
            produced: Flow::default(),
            consumed: Flow::default(),
            aborted: 0,
            cpu_nanos: 0,
            troubles: BTreeMap::new(),
        }
    }
}

impl Interval {
    /// Records that `count` requests or records that were due at the same moment are done now.
    pub fn done(&mut self, kind: Kind, now: u64, due: u64, count: u64) {
        if count > 0 {
            let histogram = self.latency[kind as usize].get_or_insert_with(histogram);
            histogram.saturating_record_n(now.saturating_sub(due), count);
        }
    }

    /// The latencies of a kind, if there are any.
    pub fn latency(&self, kind: Kind) -> Option<&Histogram<u64>> {
        self.latency[kind as usize].as_ref()
    }

    /// Records that something went wrong `times` times.
    pub fn trouble(&mut self, trouble: RequestFailure, times: u64) {
        if times > 0 {
            *self.troubles.entry(trouble).or_default() += times;
        }
    }

    /// Adds another interval, from another worker or from a later time.
    pub fn add(&mut self, other: &Interval) {
        for (mine, other) in self.latency.iter_mut().zip(&other.latency) {
            if let Some(other) = other {
                mine.get_or_insert_with(histogram).add(other).expect("the bounds are alike");
            }
        }
        self.lag.add(&other.lag).expect("the bounds are alike");
        self.produced.add(other.produced);
        self.consumed.add(other.consumed);
        self.aborted += other.aborted;
        self.cpu_nanos += other.cpu_nanos;
        for (trouble, times) in &other.troubles {
            self.trouble(*trouble, *times);
        }
    }
}

/// Gathers what is done at one moment. All that was also due at one moment is recorded together.
pub struct Alike {
    kind: Kind,
    now: u64,
    due: u64,
    count: u64,
}

impl Alike {
    pub fn new(kind: Kind, now: u64) -> Alike {
        Alike { kind, now, due: 0, count: 0 }
    }

    /// Adds `count` requests or records that were due at this moment.
    pub fn add(&mut self, interval: &mut Interval, due: u64, count: u64) {
        if self.due != due {
            self.record(interval);
            self.due = due;
        }
        self.count += count;
    }

    /// Records what has been gathered. This must follow the last [`Alike::add`].
    pub fn record(&mut self, interval: &mut Interval) {
        interval.done(self.kind, self.now, self.due, std::mem::take(&mut self.count));
    }
}

/// A histogram from 1 ns to an hour with three digits. Longer times count as an hour.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 3_600_000_000_000, 3).expect("the bounds are sound")
}

/// What workers report.
#[derive(Debug)]
pub enum Report {
    /// An interval is over. Intervals that belong together have the same `end` in all workers.
    Interval { end: u64, interval: Box<Interval> },
    /// The worker has sent its last request at this moment, and has reported all that it measured.
    /// It had to stop early if the result is an error.
    Done { sent_until: u64, result: anyhow::Result<()> },
}
