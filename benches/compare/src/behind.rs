//! The rows in which a consumer or a node falls behind. Each ends as soon as the system is back.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use crate::broker::Broker;
use crate::child::{Process, go_on};
use crate::client::{self, GRACE};
use crate::load::{Absence, Load, Times};
use crate::measure::{CLIENT_BUSY, HELD, bytes_of_one};
use crate::results::{BEFORE_PAUSE, Figure, Row};
use crate::run::Workbench;

/// A consumer is on time in a second whose p99 is below these nanoseconds.
const ON_TIME: f64 = 0.5e9;
/// A system is back with the first of so many good seconds or looks in a row.
const IN_A_ROW: usize = 3;
/// Between two looks at the client's output.
const LOOK: Duration = Duration::from_millis(100);
/// The client goes on for so many seconds beyond a row's limit, since a node takes time to stop.
const SPARE_SECONDS: usize = 150;

/// One second of the client. Latencies are in nanoseconds.
#[derive(Clone, Copy, Debug)]
struct Second {
    acknowledged: f64,
    p99: f64,
    received: f64,
    consumer_p99: f64,
}

/// The Java client, which tells of each second while it runs.
struct Live {
    client: Process,
    command: String,
    /// When the client must have told of all its seconds.
    deadline: Instant,
    seconds: Vec<Second>,
}

impl Live {
    fn start(
        place: &Workbench,
        broker: &Broker,
        (topic, load): (&str, &Load),
        seconds: usize,
        more: &str,
    ) -> anyhow::Result<Live> {
        let times = Times { interval_ms: 1000, lead: seconds, rounds: SPARE_SECONDS, scale: 1.0 };
        let more = format!("load.live=1 {more}");
        let (client, command) = client::start(place, broker, topic, (load, times), &more)?;
        let deadline = Instant::now() + Duration::from_secs(times.intervals() as u64) + GRACE;
        Ok(Live { client, command, deadline, seconds: Vec::new() })
    }

    fn until(
        &mut self,
        broker: &mut Broker,
        is_so: impl Fn(&[Second]) -> bool,
    ) -> anyhow::Result<()> {
        loop {
            self.seconds = self.client.said().split_inclusive('\n').filter_map(parse).collect();
            if is_so(&self.seconds) {
                return Ok(());
            }
            go_on()?;
            broker.check()?;
            if let Some(why) = self.client.ended() {
                bail!(why);
            }
            ensure!(Instant::now() < self.deadline, "the client is silent");
            sleep(LOOK);
        }
    }

    /// Notes how the producers fared from this second on, and ends the client.
    fn finish(self, load: &Load, from: usize, row: &mut Row) {
        let seconds = &self.seconds[from..];
        let rate =
            seconds.iter().map(|second| second.acknowledged).sum::<f64>() / seconds.len() as f64;
        row.set(Figure::Megabytes, rate * bytes_of_one(load) / 1e6);
        row.set(Figure::WorstP99, worst_p99(seconds));
        row.missed_rate = rate < f64::from(load.rate) * HELD;
        row.remarks.extend(row.missed_rate.then(|| "the producers' rate wasn't held".to_owned()));
        row.command = self.command;
    }
}

/// Reads a whole line of the client.
fn parse(line: &str) -> Option<Second> {
    let numbers = line.strip_prefix("live ")?.strip_suffix('\n')?.split(' ');
    let numbers: Option<Vec<f64>> = numbers.map(|number| number.parse().ok()).collect();
    let [acknowledged, p99, received, consumer_p99] = numbers?.try_into().ok()?;
    Some(Second { acknowledged, p99, received, consumer_p99 })
}

/// The whole seconds of the lead, the absence and the limit.
fn plan(load: &Load, times: Times, absence: Absence) -> [usize; 3] {
    [load.lead, absence.seconds, absence.limit]
        .map(|seconds| (seconds * times.scale).ceil() as usize)
}

fn note_back(row: &mut Row, seconds: Option<f64>, limit: usize) {
    match seconds.filter(|seconds| *seconds <= limit as f64) {
        Some(seconds) => row.set(Figure::Back, seconds),
        None => row.set(Figure::NotBackAfter, limit as f64),
    }
}

/// Lets the consumer pause, and counts the seconds from its next poll until it is on time.
///
/// # Errors
/// A sentence: the broker or the client failed.
pub fn pause(
    place: &Workbench,
    broker: &mut Broker,
    topic: &str,
    (load, times): (&Load, Times),
    absence: Absence,
    row: &mut Row,
) -> anyhow::Result<()> {
    let [lead, pause, limit] = plan(load, times, absence);
    let resumed = lead + pause;
    let end = lead + pause + limit + IN_A_ROW;
    let more = format!("load.pause.from={lead} load.pause.until={resumed}");
    let mut live = Live::start(place, broker, (topic, load), end, &more)?;
    live.until(broker, |seconds| seconds.len() >= resumed)?;
    let began = Instant::now();
    let cpu_before = live.client.cpu_seconds();
    live.until(broker, |seconds| seconds.len() >= end || back_after(seconds, resumed).is_some())?;
    let client_cpus = (live.client.cpu_seconds() - cpu_before) / began.elapsed().as_secs_f64();
    row.set(Figure::ClientCpus, client_cpus);
    if client_cpus > CLIENT_BUSY {
        row.remarks.push("the client used all of its CPU".into());
    }
    note_back(row, back_after(&live.seconds, resumed).map(|seconds| seconds as f64), limit);
    let p99 = |second: &Second| (second.received > 0.0).then_some(second.consumer_p99);
    row.seconds = vec![None; BEFORE_PAUSE.saturating_sub(lead)];
    row.seconds.extend(live.seconds[lead.saturating_sub(BEFORE_PAUSE)..].iter().map(p99));
    live.finish(load, lead, row);
    Ok(())
}

/// The seconds from `resumed` until the consumer stays on time. It must also have as many records
/// as were acknowledged a second earlier, since a partition that it doesn't get has no latency.
fn back_after(seconds: &[Second], resumed: usize) -> Option<usize> {
    let mut acknowledged = 0.0;
    let mut received = 0.0;
    let is_on_time = |second: &Second| {
        received += second.received;
        let has_all = received >= acknowledged;
        acknowledged += second.acknowledged;
        has_all && second.received > 0.0 && second.consumer_p99 < ON_TIME
    };
    let on_time: Vec<bool> = seconds.iter().map(is_on_time).collect();
    on_time.get(resumed..)?.windows(IN_A_ROW).position(|window| !window.contains(&false))
}

/// The producers' highest p99 of a second. A wait that hasn't ended counts, too.
fn worst_p99(seconds: &[Second]) -> f64 {
    let silent = seconds.iter().rev().take_while(|second| second.acknowledged == 0.0).count();
    seconds.iter().map(|second| second.p99).fold(silent as f64 * 1e9, f64::max)
}

/// Stops the last node for a while, and counts the seconds from its start until it is in sync.
///
/// # Errors
/// A sentence: the broker or the client failed.
pub fn restart(
    place: &Workbench,
    broker: &mut Broker,
    topic: &str,
    (load, times): (&Load, Times),
    absence: Absence,
    row: &mut Row,
) -> anyhow::Result<()> {
    let [lead, away, limit] = plan(load, times, absence);
    let is_in_sync = |broker: &Broker| in_sync(place, broker, topic);
    broker.wait_until("get in sync", |broker| is_in_sync(broker).unwrap_or(false))?;
    let mut live = Live::start(place, broker, (topic, load), lead + away + limit, "")?;
    live.until(broker, |seconds| seconds.len() >= lead)?;
    broker.stop_last()?;
    // Otherwise an old list could pass for the node's return.
    broker.wait_until("miss its node", |broker| is_in_sync(broker).is_ok_and(|is_so| !is_so))?;
    live.until(broker, |seconds| seconds.len() >= lead + away)?;
    broker.start_next(place)?;
    let started = Instant::now();
    let mut good_looks = Vec::new();
    let mut answered = Instant::now();
    let may_be_back = || started.elapsed().as_secs_f64() <= limit as f64;
    while good_looks.len() < IN_A_ROW && (may_be_back() || !good_looks.is_empty()) {
        let next = Instant::now() + Duration::from_secs(1);
        let look = is_in_sync(broker);
        answered = if look.is_ok() { Instant::now() } else { answered };
        match look {
            Ok(true) => good_looks.push(started.elapsed().as_secs_f64().round()),
            // A cluster that doesn't answer must not pass for one that isn't back.
            Err(error) if answered.elapsed() > Duration::from_secs(30) => return Err(error),
            _ => good_looks.clear(),
        }
        live.until(broker, |_| Instant::now() >= next)?;
    }
    note_back(row, good_looks.first().copied(), limit);
    live.finish(load, lead, row);
    Ok(())
}

/// Whether the cluster's metadata lists all nodes as in sync, for all partitions of the topic.
fn in_sync(place: &Workbench, broker: &Broker, topic: &str) -> anyhow::Result<bool> {
    let first_node = broker.at.split(',').next().unwrap_or_default();
    let mut describe = place.tools.command("hutong");
    describe.args(["topic", "describe", topic, "--json", "--timeout", "5"]);
    // The command fails if it can't tell a size, but it prints the replicas all the same.
    let output = describe.args(["--bootstrap", first_node]).output().context("can't run hutong")?;
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let partitions = printed[0]["partitions"].as_array().filter(|all| !all.is_empty());
    let why = || format!("can't describe the topic: {}", String::from_utf8_lossy(&output.stderr));
    let has_all =
        |partition: &Value| partition["isr"].as_array().map(Vec::len) == Some(broker.setup.nodes);
    Ok(partitions.with_context(why)?.iter().all(has_all))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten records are acknowledged in each second. A second has those received, and their ms.
    fn seconds(consumer: &[(u32, u64)]) -> Vec<Second> {
        let line =
            |(received, ms): &(u32, u64)| format!("live 10 1 {received} {}\n", ms * 1_000_000);
        consumer.iter().map(|second| parse(&line(second)).unwrap()).collect()
    }

    #[test]
    fn a_consumer_is_back_when_it_has_all_records_and_stays_on_time() {
        let paused = [(10, 9), (0, 0), (0, 0)];
        let good = [(10, 9); IN_A_ROW];
        let back =
            |after: &[(u32, u64)]| back_after(&seconds(&[&paused, after, &good].concat()), 3);
        assert_eq!(back(&[(20, 2000), (20, 900)]), Some(2));
        assert_eq!(back(&[(30, 2000), (10, 9), (10, 600)]), Some(3), "it fell behind again");
        assert_eq!(back(&[(15, 2000)]), None, "a partition is still behind");
        assert_eq!(back_after(&seconds(&paused), 4), None);
        assert!(parse("live 10 1 10 9").is_none(), "the line isn't whole");
    }

    #[test]
    fn producers_that_still_wait_at_the_end_have_that_wait_as_their_p99() {
        let lines = ["live 10 7 0 1\n", "live 0 1 0 1\n", "live 0 1 0 1\n"];
        let seconds = lines.map(|line| parse(line).unwrap());
        assert_eq!([worst_p99(&seconds[..1]), worst_p99(&seconds)], [7.0, 2e9]);
    }
}
