//! The result of a run, for programs.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Flow, Interval, Kind};
use crate::args::PlaceArgs;
use crate::leaders::Leaders;
use crate::pace::Pace;
use hutong_hlog::summary::{PERCENTILES, Summary as Percentiles};
use hutong_hlog::units::{count, duration};

/// How large the generator's own delay may be, as a part of the latency it reports. Above this, it
/// prints a warning.
const LAG_PART_MAX: f64 = 0.1;
/// Delays up to this many nanoseconds are normal: a turn of the loop, or a tick of the kernel.
const LAG_NS_MIN: f64 = 20_000.0;
/// How many values must lie above a percentile. With fewer, a single hiccup would count as a tail.
const VALUES_ABOVE_MIN: f64 = 10.0;
/// If the threads of a closed loop are busier than this, the generator itself may be the limit.
const CPU_PART_MAX: f64 = 0.95;

/// The part of its requests that an open loop may miss.
const RATE_PART_MISSED: f64 = 0.01;

/// The settings of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Description {
    pub workload: &'static str,
    pub brokers: Vec<String>,
    pub topic: String,
    pub partitions: usize,
    pub connections: usize,
    pub threads: usize,
    pub pace: String,
    /// The requested number of requests per second of an open loop.
    pub rate: Option<f64>,
    /// The other settings of this workload.
    pub settings: serde_json::Value,
    /// The settings as text.
    #[serde(skip)]
    pub says: String,
    pub command: Vec<String>,
}

impl Description {
    /// A run with so many connections to the leaders of one topic.
    pub fn new(
        workload: &'static str,
        place: &PlaceArgs,
        leaders: &Leaders,
        connections: usize,
    ) -> Description {
        Description {
            workload,
            brokers: place.bootstrap.brokers.iter().map(ToString::to_string).collect(),
            topic: leaders.topic.name.clone(),
            partitions: leaders.partitions,
            connections,
            threads: place.threads.min(connections),
            command: std::env::args().collect(),
            ..Description::default()
        }
    }

    /// The same run at this pace. `unit` names what a rate counts.
    pub fn paced(self, pace: Pace, unit: &str) -> Description {
        let text = match pace {
            Pace::Open { rate, .. } => format!("open loop, {rate} {unit}/s"),
            Pace::Closed { in_flight } => format!("closed loop, {in_flight} in flight"),
        };
        Description { pace: text, rate: pace.rate(), ..self }
    }
}

/// Everything that was measured, and the part of it that came after the last request was sent.
pub struct Total {
    pub all: Interval,
    pub after_end: Interval,
}

/// The data that went through in one direction. The rates count only what came within the measured
/// time.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Throughput {
    /// How many requests got a response without an error.
    pub requests: u64,
    pub batches: u64,
    pub records: u64,
    /// The size of the record batches in bytes.
    pub bytes: u64,
    pub requests_per_second: f64,
    pub records_per_second: f64,
    /// In units of 1,000,000 bytes.
    pub megabytes_per_second: f64,
}

/// The transactions that have ended.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Transactions {
    pub committed: u64,
    pub aborted: u64,
    /// Both kinds together, as far as they ended within the measured time.
    pub per_second: f64,
}

/// The records that existed before consumers began.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Backlog {
    /// How many records all consumers had to read. A record counts once for each subscription.
    pub records: u64,
    /// How long it took until every consumer had caught up with the producers. `None` if that never
    /// happened.
    pub drained_seconds: Option<f64>,
}

/// The result of a run. Latencies are in nanoseconds.
#[derive(Debug, Serialize)]
pub struct Summary {
    #[serde(flatten)]
    pub description: Description,
    /// When the first request was due, in nanoseconds of the run's clock.
    #[serde(skip)]
    begin: u64,
    /// Whether a fatal error has ended the run.
    #[serde(skip)]
    was_cut_short: bool,
    /// How long the measurement took, without the warm-up.
    pub seconds: f64,
    pub produced: Option<Throughput>,
    pub consumed: Option<Throughput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<Transactions>,
    pub backlog: Option<Backlog>,
    /// The latencies by [`Kind::tag`].
    pub latency: BTreeMap<&'static str, Percentiles>,
    /// How late the generator was: from when requests were due until it could send them.
    pub generator_lag: Percentiles,
    /// How much of a CPU each of the generator's threads used.
    pub generator_cpu: f64,
    /// How often each error occurred, by its name.
    pub errors: BTreeMap<String, u64>,
    /// Reasons why the broker may be better than these numbers.
    pub warnings: Vec<String>,
    /// Reasons why the run ended early, or didn't do what was asked for.
    pub failures: Vec<String>,
}

impl Summary {
    /// Adds up what `workers` workers measured in `nanos` nanoseconds.
    pub fn new(
        description: Description,
        total: Total,
        begin: u64,
        nanos: u64,
        workers: usize,
        failures: Vec<String>,
    ) -> Summary {
        let Total { all, after_end } = total;
        let seconds = (nanos as f64 / 1e9).max(1e-9);
        let cpu_nanos = (all.cpu_nanos - after_end.cpu_nanos) as f64;
        let percentiles = |kind| Some((Kind::tag(kind), Percentiles::of(all.latency(kind)?)));
        let mut summary = Summary {
            begin,
            was_cut_short: !failures.is_empty(),
            seconds,
            produced: throughput(all.produced, after_end.produced, seconds),
            consumed: throughput(all.consumed, after_end.consumed, seconds),
            transactions: transactions(&all, &after_end, seconds),
            backlog: None,
            latency: Kind::ALL.into_iter().filter_map(percentiles).collect(),
            generator_lag: Percentiles::of(&all.lag),
            generator_cpu: cpu_nanos / (seconds * 1e9 * workers as f64),
            errors: all.troubles.iter().map(|(what, n)| (what.to_string(), *n)).collect(),
            warnings: Vec::new(),
            failures,
            description,
        };
        summary.warnings = summary.find_warnings();
        let failure = summary.find_failures(nanos);
        summary.failures.extend(failure);
        summary
    }

    /// Whether there was no fatal error, and at least one request succeeded.
    pub fn succeeded(&self) -> bool {
        let some = |flow: &Option<Throughput>| flow.is_some_and(|flow| flow.requests > 0);
        self.failures.is_empty() && (some(&self.produced) || some(&self.consumed))
    }

    /// Notes that this many records were sent but never received.
    pub fn missing(&mut self, records: u64) {
        if records > 0 {
            self.errors.insert("never received".into(), records);
            self.fail_if_complete(format!("{} records were never received", count(records)));
        }
    }

    /// Notes that consumers had a backlog to read.
    pub fn drained(&mut self, backlog: Backlog) {
        self.backlog = Some(backlog);
        if backlog.drained_seconds.is_none() {
            self.fail_if_complete("the backlog was not drained before the end: run longer".into());
        }
    }

    /// Notes a failure, unless a fatal error has ended the run and so explains it.
    fn fail_if_complete(&mut self, failure: String) {
        if !self.was_cut_short {
            self.failures.push(failure);
        }
    }

    /// How many seconds after the first request a moment of the run's clock was.
    pub fn seconds_since_begin(&self, moment: u64) -> f64 {
        moment.saturating_sub(self.begin) as f64 / 1e9
    }

    /// A reason why the run didn't do what was asked for.
    fn find_failures(&self, measured_nanos: u64) -> Option<String> {
        if !self.failures.is_empty() {
            return None;
        }
        if measured_nanos == 0 {
            return Some("it ended before the warm-up was over: nothing was measured".into());
        }
        let wanted = self.description.rate?;
        let flow = self.produced?;
        // A Poisson process is uneven by itself, so some deviation is allowed.
        let requests = wanted * self.seconds;
        let missed = requests - flow.requests_per_second * self.seconds;
        (missed > requests * RATE_PART_MISSED + 5.0 * requests.sqrt()).then(|| {
            format!(
                "the rate was not held: {} of {} requests/s were answered in time",
                count(flow.requests_per_second as u64),
                count(wanted as u64)
            )
        })
    }

    fn find_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let open_loop = self.description.rate.is_some();
        for (tag, latency) in self.latency.iter().filter(|_| open_loop) {
            // A fetch is sent when the response to the one before arrives, so it is never late.
            if *tag != Kind::Fetch.tag()
                && let Some((name, lag, shown)) = distorted(&self.generator_lag, latency)
            {
                warnings.push(format!(
                    "the generator was late itself: {tag} {name} {} of the {} shown; give it a \
                     CPU of its own (--cpus, --spin), more --threads or less --rate",
                    duration(lag),
                    duration(shown)
                ));
            }
        }
        if !open_loop && self.generator_cpu > CPU_PART_MAX {
            warnings.push(format!(
                "the generator used {:.0} % of its CPU: the rate may be its own limit; compare \
                 with `hutong-load sink`, or give it more --threads",
                self.generator_cpu * 100.0
            ));
        }
        warnings
    }
}

/// The first percentile in which the generator's own delay is too large a part: the percentile's
/// name, the delay, and the latency that is shown.
fn distorted(lag: &Percentiles, latency: &Percentiles) -> Option<(&'static str, f64, f64)> {
    let all = PERCENTILES.iter().zip(lag.percentiles()).zip(latency.percentiles());
    all.filter(|(((_, quantile), _), _)| lag.count as f64 * (1.0 - quantile) >= VALUES_ABOVE_MIN)
        .map(|(((name, _), (_, lag)), (_, shown))| (*name, lag, shown))
        .find(|&(_, lag, shown)| lag > LAG_NS_MIN && lag > shown * LAG_PART_MAX)
}

/// `None` if no transaction has ended.
fn transactions(all: &Interval, after_end: &Interval, seconds: f64) -> Option<Transactions> {
    let ended = all.latency(Kind::Transaction)?.len();
    let late = after_end.latency(Kind::Transaction).map_or(0, |it| it.len());
    let per_second = (ended - late) as f64 / seconds;
    Some(Transactions { committed: ended - all.aborted, aborted: all.aborted, per_second })
}

/// `None` if nothing went through.
fn throughput(all: Flow, after_end: Flow, seconds: f64) -> Option<Throughput> {
    let per_second = |all: u64, late: u64| (all - late) as f64 / seconds;
    (all != Flow::default()).then(|| Throughput {
        requests: all.requests,
        batches: all.batches,
        records: all.records,
        bytes: all.bytes,
        requests_per_second: per_second(all.requests, after_end.requests),
        records_per_second: per_second(all.records, after_end.records),
        megabytes_per_second: per_second(all.bytes, after_end.bytes) / 1e6,
    })
}

#[cfg(test)]
mod tests {
    use super::super::histogram;
    use super::*;

    fn percentiles(values: &[(u64, u64)]) -> Percentiles {
        let mut all = histogram();
        values.iter().for_each(|&(value, count)| all.record_n(value, count).unwrap());
        Percentiles::of(&all)
    }

    #[test]
    fn lateness_is_told_where_it_is_a_part_of_what_is_shown() {
        let late = percentiles(&[(1_000, 980), (400_000, 20)]);
        let slow = percentiles(&[(50_000, 980), (900_000, 20)]);
        let (name, lag, _) = distorted(&late, &slow).unwrap();
        assert_eq!(name, "p99");
        assert!((399_000.0..401_000.0).contains(&lag), "{lag}");
    }

    #[test]
    fn small_lateness_and_single_hiccups_are_not_told() {
        let shown = percentiles(&[(50_000, 1_000)]);
        assert_eq!(distorted(&percentiles(&[(15_000, 1_000)]), &shown), None, "a turn of the loop");
        let hiccups = percentiles(&[(500, 995), (3_000_000, 5)]);
        assert_eq!(distorted(&hiccups, &shown), None, "five are no tail");
        let large = percentiles(&[(30_000_000, 1_000)]);
        assert_eq!(distorted(&percentiles(&[(1_000_000, 1_000)]), &large), None, "a small part");
    }
}
