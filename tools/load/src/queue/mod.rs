//! The `hutong-load queue` command: consumers of a share group work through a backlog.
//!
//! `worker` is one such consumer, and `deliveries` the command that measures its latency.

pub mod deliveries;
pub mod worker;

use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::json;

use crate::args::{Bootstrap, at_least_one, time};
use crate::offsets::End;
use crate::process::cpu_of;
use crate::topic::{Topic, patiently};
use hutong_client::connection::code_of;
use hutong_client::login::LoginArgs;
use hutong_client::settings::{Of, alter};
use hutong_hlog::units::count;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::Verdict;
use worker::{Round, Work};

/// How long the first record may take. Kafka first creates a topic for the state of share groups.
const FIRST_RECORD_TIMEOUT: Duration = Duration::from_secs(60);

/// The setting of a group with order by key.
pub const ORDERED: (&str, &str) = ("hutong.order", "key");

#[derive(Args, Debug)]
#[command(about = "Let a new share group work through the records of a topic")]
pub struct QueueArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,

    /// The topic, which must have records
    #[arg(long, value_name = "NAME", default_value = "load")]
    topic: String,

    /// Consumers, each with a thread. A record counts when its acknowledgement is confirmed
    #[arg(long, value_name = "N", default_value = "4", value_parser = at_least_one)]
    consumers: usize,

    /// Share groups. Each works through all records, and they divide the consumers
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one)]
    groups: usize,

    /// Records of a fetch
    #[arg(long, value_name = "N", default_value = "500")]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    fetch_records: i32,

    /// Release one in so many records at its first delivery
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    retry_one_in: Option<usize>,

    /// The groups get the records of a key one after the other, which only Hutong offers
    #[arg(long)]
    ordered: bool,

    /// A consumer sleeps this long for each record
    #[arg(long, value_name = "TIME", value_parser = time)]
    job_time: Option<Duration>,

    /// How long to measure from the first record on, unless the records end before
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time)]
    duration: Duration,

    /// Also show the records for each second of this process's CPU time
    #[arg(long, value_name = "PID")]
    broker_pid: Option<u32>,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    login: LoginArgs,
}

/// Sets settings of a topic or a group.
pub fn configure(topic: &Topic, of: Of<'_>, settings: &[(&str, &str)]) -> Result<()> {
    let changes = || settings.iter().map(|(name, value)| (*name, Some(*value)));
    patiently(|| alter(&mut topic.reach()?, of, changes()))
        .with_context(|| format!("can't change the settings of {of:?}"))
}

/// Returns the id of a new share group that reads all records.
fn new_group(topic: &Topic) -> Result<String> {
    let group = format!("load-{:016x}", fastrand::u64(..));
    configure(topic, Of::Group(&group), &[("share.auto.offset.reset", "earliest")])?;
    without_backoff(topic, &group).map(|()| group)
}

/// Lets released records come again at once, as in Kafka, which has no such setting.
pub fn without_backoff(topic: &Topic, group: &str) -> Result<()> {
    let changes = || [("hutong.backoff.ms", Some("0"))];
    patiently(|| match alter(&mut topic.reach()?, Of::Group(group), changes()) {
        Err(error) if code_of(&error) == Some(ErrorCode::INVALID_CONFIG) => Ok(()),
        outcome => outcome,
    })
    .with_context(|| format!("can't change the settings of group {group}"))
}

/// A number that depends on an offset without a pattern.
pub fn scattered(offset: i64) -> u64 {
    fastrand::Rng::with_seed(offset as u64).u64(..)
}

/// Runs the command, and prints its result.
pub fn queue(args: &QueueArgs) -> Result<()> {
    let topic = &args.bootstrap.topic(&args.topic, args.login.login()?);
    let partitions = topic.prepare(None)?.partitions();
    let cluster = &mut topic.reach()?;
    let [first, end] = [End::Start, End::End].map(|end| topic.offsets(cluster, partitions, end));
    let records = (end?.iter().sum::<i64>() - first?.iter().sum::<i64>()) as u64;
    ensure!(records > 0, "topic {} has no records: run 'hutong-load produce' first", args.topic);
    ensure!(args.groups <= args.consumers, "each group needs a consumer: raise --consumers");
    let groups = (0..args.groups).map(|_| new_group(topic)).collect::<Result<Vec<_>>>()?;
    for group in groups.iter().filter(|_| args.ordered) {
        configure(topic, Of::Group(group), &[ORDERED])?;
    }
    let records = records * args.groups as u64;

    let accepted = &AtomicU64::new(0);
    let stop = &AtomicBool::new(false);
    let fails =
        |offset| args.retry_one_in.is_some_and(|n| scattered(offset).is_multiple_of(n as u64));
    let judge = &|offset, delivery| {
        args.job_time.into_iter().for_each(thread::sleep);
        if delivery == 1 && fails(offset) { Verdict::Release } else { Verdict::Accept }
    };
    let tell = &|round: Round| {
        let ended =
            round.verdicts.iter().filter(|it| round.is_confirmed && it.1 == Verdict::Accept);
        accepted.fetch_add(ended.count() as u64, Relaxed);
    };
    let fetch_records = args.fetch_records;
    let start = &Barrier::new(args.consumers);
    thread::scope(|scope| {
        let workers = groups.iter().cycle().zip(0..args.consumers).map(|(group, number)| {
            let work = Work { topic, group, fetch_records, judge, tell, stop };
            scope.spawn(move || work.run(number, || _ = start.wait()))
        });
        let workers = Vec::from_iter(workers);
        let look = |count: u64, timeout| {
            let deadline = Instant::now() + timeout;
            while accepted.load(Relaxed) < count
                && Instant::now() < deadline
                && !workers[0].is_finished()
            {
                thread::sleep(Duration::from_millis(2));
            }
            let cpu = args.broker_pid.map(cpu_of).transpose()?;
            anyhow::Ok((accepted.load(Relaxed), Instant::now(), cpu))
        };
        let begun = look(1, FIRST_RECORD_TIMEOUT);
        let ended = look(records, args.duration);
        stop.store(true, Relaxed);
        workers.into_iter().try_for_each(|worker| worker.join().expect("it doesn't panic"))?;
        let begun = begun?;
        let ended = ended?;
        let done = ended.0 - begun.0;
        let took = ended.1 - begun.1;
        ensure!(done > 0, "too few records were accepted to measure anything");
        show(args, done, took, begun.2.zip(ended.2).map(|(before, after)| after - before));
        Ok(())
    })
}

fn show(args: &QueueArgs, records: u64, took: Duration, cpu: Option<Duration>) {
    let seconds = took.as_secs_f64();
    let cpu = cpu.map(|cpu| cpu.as_secs_f64());
    if args.json {
        return println!(
            "{:#}",
            json!({ "records": records, "seconds": seconds, "broker_cpu_seconds": cpu })
        );
    }
    let rate = |seconds| count((records as f64 / seconds) as u64);
    println!("{} records accepted in {took:.1?}: {} a second", count(records), rate(seconds));
    cpu.into_iter().for_each(|cpu| println!("{} for each second of the broker's CPU", rate(cpu)));
}
