//! `verify --queue`: a share group works on the records of the run, and fails at some of them.
//!
//! A record's offset decides its verdicts. So in the end each record must have been accepted, or
//! have exactly one dead letter.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use super::Report;
use super::args::VerifyArgs;
use crate::args::NewTopicArgs;
use crate::offsets::End;
use crate::queue::worker::{Round, Work};
use crate::queue::{ORDERED, configure, scattered, without_backoff};
use crate::topic::{RETRY_PAUSE, Topic, patiently};
use hutong_client::cluster::topic as topic_name;
use hutong_client::connection::check;
use hutong_client::queue::describe::{alter_starts, queues};
use hutong_client::records::leaders::Leaders;
use hutong_client::records::{FetchOptions, fetch};
use hutong_client::settings::Of;
use hutong_protocol::kafka::queue_headers::of_letter;
use hutong_protocol::kafka::share::Verdict;

const WORKERS: usize = 6;
/// If a fetch and its acknowledgement took less than this, one leader has answered both.
const ONE_LEADER: Duration = Duration::from_millis(500);

/// What the share group has done.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Queue {
    pub deliveries: u64,
    pub accepted: u64,
    pub letters: u64,
}

/// What has happened to a record.
#[derive(Clone, Copy, Debug, Default)]
struct Fate {
    /// Whether a worker has sent an accept.
    is_accepted: bool,
    /// How often a leader has confirmed its end for certain.
    ends: u8,
    letters: u8,
    /// Whether it was unfinished when a later record of its key had come.
    is_overtaken: bool,
}

/// A record in the hands of a worker.
#[derive(Clone, Copy, Debug)]
struct Held {
    offset: i64,
    at: Instant,
    /// Whether it was unfinished for certain. A deposed leader may deliver a finished record.
    is_certain: bool,
}

/// The fates of each partition's records, from its first offset in this run on.
#[derive(Debug, Default)]
struct Fates {
    starts: Vec<i64>,
    partitions: BTreeMap<i32, Vec<Fate>>,
    deliveries: u64,
    /// With `--ordered`, the highest record so far of each partition and key.
    highest: Option<BTreeMap<(i32, u8), Held>>,
}

impl Fates {
    fn of(&mut self, partition: i32, offset: i64) -> Option<&mut Fate> {
        let index = usize::try_from(offset - self.starts.get(partition as usize)?).ok()?;
        let fates = self.partitions.entry(partition).or_default();
        fates.resize(fates.len().max(index + 1), Fate::default());
        fates.get_mut(index)
    }

    fn note(&mut self, round: Round) {
        let is_certain = round.is_confirmed && round.asked_at.elapsed() < ONE_LEADER;
        self.deliveries += round.verdicts.len() as u64;
        for (offset, verdict, key) in round.verdicts {
            let held = Held { offset, at: round.held_at, is_certain };
            if let Some(fate) = key.and_then(|key| self.overtaken(round.partition, key, held)) {
                fate.is_overtaken = true;
            }
            let Some(fate) = self.of(round.partition, offset) else { continue };
            fate.is_accepted |= verdict == Verdict::Accept;
            fate.ends =
                fate.ends.saturating_add((is_certain && verdict != Verdict::Release).into());
        }
    }

    /// Compares a record with the highest of its key. Workers tell of them in any order.
    fn overtaken(&mut self, partition: i32, key: u8, held: Held) -> Option<&mut Fate> {
        let high = self.highest.as_mut()?.entry((partition, key)).or_insert(held);
        let low = if held.offset > high.offset { std::mem::replace(high, held) } else { held };
        let is_overtaken = low.is_certain && low.offset < high.offset && high.at <= low.at;
        self.of(partition, low.offset).filter(|_| is_overtaken)
    }

    /// Adds the counts to a report, and a failure for each rule that a record breaks.
    fn judge(mut self, ends: &[i64], report: &mut Report) {
        let mut queue = Queue { deliveries: self.deliveries, ..Queue::default() };
        let mut broken = BTreeMap::new();
        for (partition, (start, end)) in (0..).zip(self.starts.clone().into_iter().zip(ends)) {
            for offset in start..*end {
                let fate = *self.of(partition, offset).expect("it lies behind the start");
                queue.accepted += u64::from(fate.is_accepted);
                queue.letters += u64::from(fate.letters);
                if let Some(rule) = broken_rule(fate) {
                    broken.entry(rule).or_insert((0, partition, offset)).0 += 1;
                }
            }
        }
        report.failures.extend(broken.into_iter().map(|(rule, (count, partition, offset))| {
            format!("{count} records {rule}, such as offset {offset} of partition {partition}")
        }));
        report.queue = Some(queue);
    }
}

fn broken_rule(fate: Fate) -> Option<&'static str> {
    match fate {
        Fate { is_accepted: false, letters: 0, .. } => {
            Some("were neither accepted nor got a letter")
        }
        Fate { letters: 2.., .. } => Some("have several letters"),
        Fate { ends: 2.., .. } => Some("came again after their confirmed end"),
        Fate { is_accepted: true, ends: 1, letters: 1, .. } => {
            Some("have a letter though accepted")
        }
        Fate { is_overtaken: true, .. } => Some("were overtaken by a later record of their key"),
        _ => None,
    }
}

fn verdict(offset: i64, delivery: i16) -> Verdict {
    match scattered(offset) % 500 {
        0 => Verdict::Release,
        1..5 => Verdict::Reject,
        5..25 if delivery == 1 => Verdict::Release,
        _ => Verdict::Accept,
    }
}

/// Lets a new share group work while `verify` runs, and adds its findings to the report.
pub fn beside(
    args: &VerifyArgs,
    topic: &Topic,
    verify: impl FnOnce() -> Result<Report>,
) -> Result<Report> {
    let group = &format!("verify-{:016x}", fastrand::u64(..));
    let letters = &Topic { name: format!("dlq.{group}"), ..topic.clone() };
    let starts = set_up(args, topic, group, letters)?;
    let partitions = starts.len();
    let fates = Fates { starts, highest: args.ordered.then(BTreeMap::new), ..Fates::default() };
    let fates = Mutex::new(fates);
    let stop = &AtomicBool::new(false);
    let tell = &|round| fates.lock().expect("nothing panics").note(round);
    let work = &Work { topic, group, fetch_records: 50, judge: &verdict, tell, stop };
    let (report, drained) = thread::scope(|scope| {
        let workers = Vec::from_iter((0..WORKERS).map(|n| scope.spawn(move || work.run(n, || ()))));
        let report = verify();
        let drained = report.is_ok().then(|| drain(topic, group, partitions, args.settle));
        stop.store(true, Relaxed);
        workers.into_iter().try_for_each(|worker| worker.join().expect("it doesn't panic"))?;
        anyhow::Ok((report?, drained))
    })?;
    let mut report = report;
    let mut fates = fates.into_inner().expect("nothing panics");
    match drained.expect("there is a report") {
        Ok(ends) => {
            for (partition, offset) in patiently(|| read_letters(letters))? {
                fates
                    .of(partition, offset)
                    .into_iter()
                    .for_each(|it| it.letters = it.letters.saturating_add(1));
            }
            fates.judge(&ends, &mut report);
        }
        Err(error) => report.failures.push(format!("{error:#}")),
    }
    Ok(report)
}

/// Returns the offsets at which the group begins.
fn set_up(args: &VerifyArgs, topic: &Topic, group: &str, letters: &Topic) -> Result<Vec<i64>> {
    let partitions = topic.prepare(Some(args.created))?.partitions();
    letters.prepare(Some(NewTopicArgs { partitions: None, ..args.created }))?;
    configure(topic, Of::Topic(&letters.name), &[("errors.deadletterqueue.group.enable", "true")])?;
    let mut settings = vec![
        ("errors.deadletterqueue.topic.name", &*letters.name),
        ("share.record.lock.duration.ms", "15000"),
    ];
    settings.extend(args.ordered.then_some(ORDERED));
    configure(topic, Of::Group(group), &settings)?;
    without_backoff(topic, group)?;
    patiently(|| {
        let cluster = &mut topic.reach()?;
        let starts = topic.offsets(cluster, partitions, End::End)?;
        let named = (0..).zip(&starts).map(|(number, it)| ((topic_name(&topic.name), number), *it));
        alter_starts(cluster, group, &named.collect()).map(|()| starts)
    })
}

/// Waits until the group has passed the ends of all partitions, and returns these.
fn drain(topic: &Topic, group: &str, partitions: usize, patience: Duration) -> Result<Vec<i64>> {
    let ends = patiently(|| topic.offsets(&mut topic.reach()?, partitions, End::End))?;
    let mut least = i64::MAX;
    let mut since = Instant::now();
    while least > 0 {
        let all = patiently(|| queues(&mut topic.reach()?, group))?;
        let left = ends.iter().sum::<i64>() - all.values().filter_map(|it| it.start).sum::<i64>();
        if left < least {
            (least, since) = (left, Instant::now());
        }
        ensure!(since.elapsed() < patience, "the queue is stuck {left} records before its end");
        thread::sleep(RETRY_PAUSE);
    }
    Ok(ends)
}

/// The partition and the offset that each letter names.
fn read_letters(letters: &Topic) -> Result<Vec<(i32, i64)>> {
    let cluster = &mut letters.reach()?;
    let mut found = Vec::new();
    let leaders = Leaders::ask(cluster, &letters.name, false)?;
    let options = FetchOptions {
        wait: Duration::ZERO,
        bytes: 1 << 20,
        committed_only: false,
        is_delayed: false,
    };
    for partition in 0..leaders.count() {
        let mut next = 0;
        let mut end = i64::MAX;
        while next < end {
            let leader = cluster.broker(leaders.of(partition)?)?;
            let fetched = fetch(leader, &letters.name, &[(partition, next)], options)?.pop();
            let fetched = fetched.context("the answer names no partition")?;
            check(fetched.code.0, None)?;
            end = fetched.end;
            next = fetched.read(&mut { u64::MAX }, |letter| {
                found.extend(of_letter(letter, "partition").zip(of_letter(letter, "offset")));
                ControlFlow::Continue(())
            })?;
        }
    }
    Ok(found)
}
