//! One row: a broker is brought into its steady state, and gets a load while counters are read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Instant, SystemTime};

use anyhow::ensure;

use crate::broker::Broker;
use crate::client::{self, Report};
use crate::disk::evict;
use crate::host::{busy_cpu_seconds, loopback_bytes};
use crate::load::{Course, FILL, Load, Reader, Table, Times};
use crate::results::{Figure, Measured, Row};
use crate::run::Workbench;
use crate::system::System;
use crate::{behind, disk_alone, newest};

/// Hutong settles once its journals have 1 GiB and a segment or two more.
const JOURNAL_BYTES: f64 = 1.6e9;
/// A cloud volume needs longer to read this than the load with a backlog lasts.
const BACKLOG_BYTES: f64 = 2e9;
/// The names of Hutong's settled files begin so.
const SETTLED: &str = "dense-";
/// A system that acknowledges less of a rate hasn't held it.
pub const HELD: f64 = 0.97;
/// A client that uses more of its CPU may be the limit.
pub const CLIENT_BUSY: f64 = 0.9;
/// The bytes that Hutong's scrub has read.
const SCRUB: &str = "hutong_disk_bytes_total{user=\"scrub\"}";

/// The counters at one moment.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    /// Seconds since 1970.
    at: f64,
    broker_cpu: f64,
    client_cpu: f64,
    machine_cpu: f64,
    network: f64,
    disk_read: f64,
    uploaded: f64,
}

/// Runs a load, and fills in the row.
///
/// # Errors
/// A sentence: the broker or the client failed.
pub fn measure(
    place: &Workbench,
    broker: &mut Broker,
    load: &Load,
    row: &mut Row,
) -> anyhow::Result<()> {
    let times = load.times(place.args.seconds, place.args.rounds as usize);
    let topic = client::topic(load, row.system);
    if load.course == Course::Newest {
        return newest::measure(place, broker, &topic, (load, times), row);
    }
    prepare(place, broker, (load, times), row.system, &topic)?;
    match load.course {
        Course::Pause(pause) => behind::pause(place, broker, &topic, (load, times), pause, row),
        Course::Restart(stop) => behind::restart(place, broker, &topic, (load, times), stop, row),
        _ => in_rounds(place, broker, &topic, (load, times), row),
    }?;
    broker.limit(false)?;
    // Only a Kafka serves further rows, and none follows a restart.
    let is_kept = row.system.is_kafka() && !matches!(load.course, Course::Restart(_));
    if is_kept { broker.delete(place, &topic) } else { Ok(()) }
}

/// Measures a load that runs evenly.
fn in_rounds(
    place: &Workbench,
    broker: &mut Broker,
    topic: &str,
    (load, times): (&Load, Times),
    row: &mut Row,
) -> anyhow::Result<()> {
    let system = row.system;
    let counts_scrub = system.is_hutong() && load.table == Table::Rented;
    let scrubbed = |broker: &Broker| counts_scrub.then(|| broker.metric(SCRUB)).transpose();
    let before = broker.disk.bytes();
    let scrubbed_before = scrubbed(broker)?;
    let has_disk_alone = system == System::Hutong && load.has_levels();
    let writes_before = has_disk_alone.then(|| disk_alone::Writes::of(broker)).transpose()?;
    let mut samples = Vec::new();
    let mut settles_from = None;
    let began = Instant::now();
    let lead = times.lead as f64 * times.interval();
    let mut evicted = None;
    let report = client::run(place, broker, topic, (load, times), |client| {
        let at = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
        samples.push(Sample {
            at,
            broker_cpu: broker.cpu_seconds(),
            client_cpu: client.cpu_seconds(),
            machine_cpu: busy_cpu_seconds(),
            network: loopback_bytes(),
            disk_read: broker.disk.bytes().unwrap_or_default()[0],
            uploaded: broker.uploaded(),
        });
        // Kafka's old records would be in no page cache either.
        if load.reader == Reader::Replay && began.elapsed().as_secs_f64() >= lead {
            evicted.get_or_insert_with(|| evict(broker.disk.path()));
        }
        if system.is_hutong() && settles_from.is_none() && broker.disk.has(SETTLED) {
            settles_from = Some(at);
        }
    });
    broker.check()?;
    let report = report?;
    let writes = writes_before.map(|before| before.since(broker)).transpose()?;
    if evicted.transpose()?.is_some() {
        let half = lead.min(times.rounds as f64 * times.interval());
        let seconds = (lead - half) as usize..(lead + half) as usize;
        row.seconds = seconds.map(|at| report.percentile("second", at..at + 1, 0.99)).collect();
    }
    let has_rested = broker.rest(times.scale)?;
    row.figures = figures(load, times, &report, &samples);
    // A JVM's memory only shows its options, and Kafka's cache is the kernel's.
    if let Some(memory) = broker.most_memory().filter(|_| system.is_hutong()) {
        row.set(Figure::Memory, memory);
    }
    let bytes = report.count(tag(load), 0..usize::MAX) as f64 * bytes_of_one(load);
    if let (Some(before), Some(after)) = (before, broker.disk.bytes()) {
        for (figure, at) in [(Figure::Read, 0), (Figure::Written, 1)] {
            row.set(figure, (after[at] - before[at]) / bytes / broker.nodes_per_disk() as f64);
        }
        if let (Some(from), Some(to)) = (scrubbed_before, scrubbed(broker)?) {
            row.set(Figure::ReadBesideScrub, (after[0] - before[0] - (to - from)).max(0.0) / bytes);
        }
    }
    if let Some(writes) = writes {
        disk_alone::measure(place, broker, writes, times, row)?;
    }
    let first_round = report.start + lead;
    let all = |figure| row.figures.get(&figure).map_or(0.0, |it| it.all);
    row.missed_rate = all(Figure::Rate) < f64::from(load.rate) * HELD;
    let is_early =
        system.is_hutong() && times.lead > 0 && settles_from.is_none_or(|at| at > first_round);
    let remarks = [
        (is_early, "the journal still grew when the rounds began"),
        (!has_rested, "background work went on after the bytes were counted"),
        (all(Figure::ClientCpus) > CLIENT_BUSY, "the client used all of its CPU"),
    ];
    row.remarks.extend(remarks.iter().filter(|it| it.0).map(|it| it.1.to_owned()));
    (row.command, row.library, row.client_said) = (report.command, report.version, report.remarks);
    Ok(())
}

/// Makes the topic and the records that the load expects, and then limits the disk.
fn prepare(
    place: &Workbench,
    broker: &mut Broker,
    (load, times): (&Load, Times),
    system: System,
    topic: &str,
) -> anyhow::Result<()> {
    broker.create(place, topic, load, system)?;
    if load.reader == Reader::Backlog {
        let seconds = times.interval() * times.intervals() as f64;
        let longer = seconds / (load.lead + 3.0 * load.round);
        fill(place, broker, topic, BACKLOG_BYTES * longer)?;
        broker.disk.evict()?;
    } else if system.is_hutong() && !load.begins_empty {
        broker.create(place, "fill", &FILL, system)?;
        fill(place, broker, "fill", JOURNAL_BYTES * times.scale)?;
    }
    broker.rest(0.3 * times.scale)?;
    broker.limit(true)
}

fn fill(place: &Workbench, broker: &Broker, topic: &str, mut bytes: f64) -> anyhow::Result<()> {
    let burst = Times { interval_ms: 500, lead: 0, rounds: 1, scale: 1.0 };
    while bytes > 0.0 {
        let report = client::run(place, broker, topic, (&FILL, burst), |_| {})?;
        let requests = report.count(tag(&FILL), 0..usize::MAX);
        ensure!(requests > 0, "the broker acknowledged no record before the load");
        bytes -= requests as f64 * bytes_of_one(&FILL);
    }
    Ok(())
}

/// The tag of the latencies that a load counts.
fn tag(load: &Load) -> &'static str {
    if load.table == Table::Transactions { "txn" } else { "produce" }
}

/// The bytes of the values in one record, request or transaction.
pub fn bytes_of_one(load: &Load) -> f64 {
    f64::from(load.records * load.record_bytes)
}

/// Each figure over all rounds together, and in each round.
fn figures(
    load: &Load,
    times: Times,
    report: &Report,
    samples: &[Sample],
) -> BTreeMap<Figure, Measured> {
    let of = |intervals| window(load, times.interval(), report, samples, intervals);
    let from = |first: usize| {
        let rounds: Vec<_> = (first..first + times.rounds).map(|at| of(at..at + 1)).collect();
        let all = of(first..first + times.rounds).into_iter().map(|(figure, all)| {
            let rounds = rounds.iter().filter_map(|round| round.get(&figure).copied());
            (figure, Measured::new(all, rounds.collect()))
        });
        all.collect::<BTreeMap<_, _>>()
    };
    let mut figures = from(times.lead);
    if load.reader == Reader::Replay && times.lead >= times.rounds {
        let before = from(times.lead - times.rounds).remove(&Figure::ConsumerP99);
        figures.extend(before.map(|measured| (Figure::BeforeP99, measured)));
    } else if load.begins_empty && times.lead >= times.rounds {
        let mut first = from(0);
        for (figure, early) in [(Figure::Rate, Figure::FirstRate), (Figure::P99, Figure::FirstP99)]
        {
            figures.extend(first.remove(&figure).map(|measured| (early, measured)));
        }
    }
    figures
}

/// The figures of some intervals.
fn window(
    load: &Load,
    interval: f64,
    report: &Report,
    samples: &[Sample],
    intervals: Range<usize>,
) -> BTreeMap<Figure, f64> {
    let seconds = intervals.len() as f64 * interval;
    let begin = report.start + intervals.start as f64 * interval;
    let per_second = |counter: fn(&Sample) -> f64| {
        (value_at(samples, begin + seconds, counter) - value_at(samples, begin, counter)) / seconds
    };
    let rate = |tag| report.count(tag, intervals.clone()) as f64 / seconds;
    let megabytes = |tag| rate(tag) * bytes_of_one(load) / 1e6;
    let latency = |tag, part| report.percentile(tag, intervals.clone(), part);
    let broker = per_second(|it| it.broker_cpu);
    let client = per_second(|it| it.client_cpu);
    let tag = tag(load);
    let is_replay = load.reader == Reader::Replay;
    let backlog = (is_replay || load.reader == Reader::Backlog).then(|| megabytes("backlog"));
    let read = per_second(|it| it.disk_read) / 1e6;
    let figures = [
        (Figure::Rate, Some(rate(tag))),
        (Figure::Megabytes, Some(megabytes(tag))),
        (Figure::Backlog, backlog),
        (Figure::Uploaded, load.has_bucket.then(|| per_second(|it| it.uploaded) / 1e6)),
        (Figure::ReplayRead, backlog.filter(|_| is_replay).map(|backlog| read / backlog)),
        (Figure::P50, latency(tag, 0.5)),
        (Figure::P99, latency(tag, 0.99)),
        (Figure::P999, latency(tag, 0.999)),
        (Figure::ConsumerP50, latency("e2e", 0.5)),
        (Figure::ConsumerP99, latency("e2e", 0.99)),
        (Figure::Cpu, Some(broker / megabytes(tag) * 1000.0)),
        (Figure::Network, Some(per_second(|it| it.network) / 1e6)),
        (Figure::ClientCpus, Some(client)),
        (Figure::OtherCpus, Some((per_second(|it| it.machine_cpu) - broker - client).max(0.0))),
    ];
    let known =
        |(figure, value): (_, Option<f64>)| Some((figure, value.filter(|it| it.is_finite())?));
    figures.into_iter().filter_map(known).collect()
}

/// A counter at any moment, on the line between the samples around it.
fn value_at(samples: &[Sample], at: f64, counter: fn(&Sample) -> f64) -> f64 {
    let (before, after) = samples.split_at(samples.partition_point(|sample| sample.at <= at));
    match (before.last(), after.first()) {
        (Some(a), Some(b)) => counter(a) + (counter(b) - counter(a)) * (at - a.at) / (b.at - a.at),
        (one, other) => one.or(other).map_or(0.0, counter),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_leave_out_the_lead_and_the_last_answers() {
        let said = "start 100000\ncount produce 0 999 7\ncount produce 1 10 2000\n\
                    count produce 2 20 6000\ncount produce 3 999 7";
        let sample = |at, broker_cpu| Sample { at, broker_cpu, ..Sample::default() };
        let samples = [sample(99.0, 0.0), sample(101.0, 5.0), sample(109.0, 9.0)];
        let load = Load { record_bytes: 1000, records: 100, ..FILL };
        let times = Times { interval_ms: 2000, lead: 1, rounds: 2, scale: 1.0 };
        let figures = figures(&load, times, &Report::parse(said).unwrap(), &samples);
        assert_eq!(figures[&Figure::Megabytes], Measured::new(200.0, vec![100.0, 300.0]));
        assert_eq!(figures[&Figure::P99], Measured::new(20.0, vec![10.0, 20.0]));
        // Half of a CPU for 200 MB/s.
        assert_eq!(figures[&Figure::Cpu], Measured::new(2.5, vec![5.0, 1.667]));
        assert!(!figures.contains_key(&Figure::ConsumerP99));
    }
}
