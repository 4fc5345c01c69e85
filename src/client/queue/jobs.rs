//! Lists the unfinished jobs of a share group with their records. Only Hutong's brokers tell them.
//!
//! A leader only knows ranges of offsets, and hasn't read most of a long queue. So the first of
//! those records are read here, to see which are jobs and when they are due.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Instant;

use anyhow::{Context, Result};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use super::describe::Queues;
use super::job_words::in_words;
use super::leaders::{Led, job_lists};
use crate::cluster::{Cluster, Key};
use crate::records::Record;
use hutong_protocol::kafka::job_fields::{JobFate, JobList, JobRange, JobState, Sorting};
use hutong_protocol::kafka::mirror_fields::QUEUES_PER_REQUEST;
use hutong_protocol::kafka::queue_headers::{due_of, passes, priority_of};

/// How many offsets of one range are read at most, to find the jobs among them.
const SCAN_OFFSETS_MAX: i64 = 10_000;

/// Which jobs of a share group are listed.
#[derive(Clone, Copy, Debug)]
pub struct JobChoice<'a> {
    pub group: &'a str,
    /// Lists each partition's jobs in their order, from this offset on. Without it, the jobs that
    /// were delivered come before all others.
    pub from: Option<i64>,
    pub count: usize,
    /// No further records are fetched after this time.
    pub until: Instant,
}

/// An unfinished job, or a range of offsets whose records weren't read.
#[derive(Debug)]
pub struct UnfinishedJob<T> {
    pub key: Key,
    pub job_range: JobRange,
    /// How often the group delivers a job.
    pub deliveries_max: u32,
    /// Says what has happened to the job, and what happens next.
    pub words: String,
    /// `None` if the user may not read the record, it is deleted, or there was no time to fetch it.
    pub record: Option<T>,
}

/// The first unfinished jobs of a share group, and what holds for all of them.
#[derive(Debug)]
pub struct Jobs<T> {
    pub first: Vec<UnfinishedJob<T>>,
    /// Whether jobs were left out.
    pub has_more: bool,
    pub is_paused: bool,
    /// The steps that an operator must take before dead letters can be written.
    pub obstacles: BTreeSet<String>,
    /// The topics for dead letters that the group's jobs would go to. They may not exist yet.
    pub letter_topics: BTreeSet<String>,
    /// How many partitions are left out because their leaders don't answer.
    pub silent: usize,
}

/// The place of a job in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_behind_delivered: bool,
    /// The index of its partition among those that have answered.
    partition: usize,
    offset: i64,
    /// Tells a range of unread offsets from a job that lies at its start, and from other ranges.
    range: Option<u8>,
}

/// The first jobs so far.
struct FirstJobs<T> {
    jobs: BTreeMap<Rank, (JobRange, Option<T>)>,
    max: usize,
    has_more: bool,
}

impl<T> FirstJobs<T> {
    /// Whether a job of this rank would be among the first.
    fn takes(&mut self, rank: Rank) -> bool {
        let is_full = self.jobs.len() >= self.max;
        self.has_more |= is_full;
        !is_full || self.jobs.last_key_value().is_some_and(|(last, _)| rank < *last)
    }

    fn add(&mut self, rank: Rank, job_range: JobRange, record: impl FnOnce() -> Option<T>) -> bool {
        let is_taken = self.takes(rank);
        if is_taken {
            self.jobs.insert(rank, (job_range, record()));
            if self.jobs.len() > self.max {
                self.jobs.pop_last();
            }
        }
        is_taken
    }
}

/// Lists the first unfinished jobs in these `queues` of a share group. `topics` is the metadata of
/// their topics, and `show` takes what is needed of each job's record.
pub fn jobs<T>(
    cluster: &mut Cluster,
    choice: JobChoice<'_>,
    queues: &Queues,
    topics: &[MetadataResponseTopic],
    show: impl Fn(&Record<'_>) -> T,
) -> Result<Jobs<T>> {
    let (asked, has_more) = worth_asking(queues, topics);
    let count = asked.len();
    let lists = ask_leaders(cluster, choice, asked)?;
    let has_more = has_more || lists.iter().any(|(_, list)| list.has_more);
    let mut found = FirstJobs { jobs: BTreeMap::new(), max: choice.count, has_more };
    let ranked = lists.iter().enumerate().flat_map(|(partition, (_, list))| {
        list.ranges.iter().map(move |job_range| {
            (
                Rank {
                    is_behind_delivered: choice.from.is_none() && job_range.deliveries == 0,
                    partition,
                    offset: job_range.offsets.start,
                    range: None,
                },
                job_range,
            )
        })
    });
    let mut ranked = Vec::from_iter(ranked);
    ranked.sort_by_key(|(rank, _)| *rank);
    for (rank, job_range) in ranked {
        if !found.takes(rank) {
            break;
        }
        let JobState::Unlisted { priority, .. } = job_range.state else {
            for offset in job_range.offsets.clone() {
                let one = JobRange { offsets: offset..offset + 1, ..*job_range };
                if !found.add(Rank { offset, ..rank }, one, || None) {
                    break;
                }
            }
            continue;
        };
        let (at, list) = &lists[rank.partition];
        let mut next = job_range.offsets.start;
        if let Some(sorting) = list.sorting.as_ref().filter(|_| Instant::now() < choice.until) {
            let scanned = next..job_range.offsets.end.min(next + SCAN_OFFSETS_MAX);
            let read = at.read(cluster, scanned, sorting.committed_only, choice.until, |record| {
                let rank = Rank { offset: record.offset, ..rank };
                let job = job_of(record, job_range.state, sorting, list.now);
                next = record.offset + 1;
                match job.is_none_or(|job| found.add(rank, job, || Some(show(record)))) {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            });
            next = read.unwrap_or(next);
        }
        if next < job_range.offsets.end {
            let rest = JobRange { offsets: next..job_range.offsets.end, ..*job_range };
            found.add(Rank { offset: next, range: Some(priority), ..rank }, rest, || None);
        }
    }
    for (partition, (at, list)) in lists.iter().enumerate() {
        if list.sorting.is_some() {
            add_records(cluster, at, partition, &mut found, choice.until, &show);
        }
    }
    let first = found.jobs.into_iter().map(|(rank, (job_range, record))| {
        let (at, list) = &lists[rank.partition];
        let words = in_words(&job_range, list);
        let deliveries_max = list.deliveries_max;
        UnfinishedJob { key: at.key.clone(), job_range, deliveries_max, words, record }
    });
    let all = || lists.iter().map(|(_, list)| list);
    let letter_topic = |list: &JobList| match &list.fate {
        JobFate::Letter(topic) => topic.clone(),
        JobFate::Stays => None,
    };
    Ok(Jobs {
        first: first.collect(),
        has_more: found.has_more,
        is_paused: all().any(|list| list.is_paused),
        obstacles: all().filter_map(|list| list.obstacle.clone()).collect(),
        letter_topics: all().filter_map(letter_topic).collect(),
        silent: count - lists.len(),
    })
}

/// The partitions that may have jobs, and one of each topic for what holds for all jobs. Of very
/// many, those come first whose jobs fail or run. Also returns whether some were left out.
fn worth_asking(queues: &Queues, topics: &[MetadataResponseTopic]) -> (Vec<Led>, bool) {
    let mut all = Vec::new();
    for topic in topics {
        let own = Led::all_of(topic).into_iter();
        let own = own.filter_map(|at| Some((queues.get(&at.key)?.state, at))).enumerate();
        let busy =
            own.filter(|(at, (state, _))| *at == 0 || state.is_none_or(|known| known.lag > 0));
        all.extend(busy.map(|(_, (state, at))| (state.unwrap_or_default(), at)));
    }
    all.sort_by_key(|(state, _)| Reverse((state.dying, state.waiting, state.locked, state.lag)));
    let has_more = all.get(QUEUES_PER_REQUEST).is_some_and(|(state, _)| state.lag > 0);
    (all.into_iter().take(QUEUES_PER_REQUEST).map(|(_, at)| at).collect(), has_more)
}

/// The lists of the partitions whose leaders answer, in the order of the partitions.
fn ask_leaders(
    cluster: &mut Cluster,
    choice: JobChoice<'_>,
    mut asked: Vec<Led>,
) -> Result<Vec<(Led, JobList)>> {
    asked.retain(|at| at.leader >= 0);
    asked.sort_by_key(|at| at.leader);
    let mut all = Vec::new();
    for mut left in asked.chunk_by(|at, next| at.leader == next.leader) {
        while !left.is_empty()
            && let Ok(lists) = job_lists(cluster, choice.group, left, choice.from, choice.count)
        {
            let lists = lists.context("only brokers of Hutong 0.6 and later list jobs")?.0;
            let (answered, rest) = left.split_at(lists.len());
            let told = answered.iter().zip(lists);
            all.extend(told.filter_map(|(at, list)| Some((at.clone(), list.ok()?))));
            left = rest;
        }
    }
    all.sort_by(|(left, _), (right, _)| left.key.cmp(&right.key));
    Ok(all)
}

/// The job that a record in a range of `unlisted` offsets is, if it is one.
fn job_of(
    record: &Record<'_>,
    unlisted: JobState,
    sorting: &Sorting,
    now: i64,
) -> Option<JobRange> {
    let JobState::Unlisted { priority, floor } = unlisted else { return None };
    let highest = usize::from(sorting.priorities.saturating_sub(1));
    let own = if floor.is_some() || sorting.has_due_times { due_of(record) } else { 0 };
    let is_job = priority_of(record).min(highest) == usize::from(priority)
        && floor.is_none_or(|floor| own > floor)
        && sorting.filter.as_ref().is_none_or(|filter| passes(record, filter));
    let is_delayed = sorting.delay_ms > 0 && floor.is_none();
    let due =
        own.max(if is_delayed { record.timestamp.saturating_add(sorting.delay_ms) } else { 0 });
    let state = if due > now { JobState::Delayed { due } } else { JobState::Ready };
    is_job.then_some(JobRange { offsets: record.offset..record.offset + 1, deliveries: 0, state })
}

/// Fetches the records that the jobs of one partition lack.
fn add_records<T>(
    cluster: &mut Cluster,
    at: &Led,
    partition: usize,
    found: &mut FirstJobs<T>,
    until: Instant,
    show: &impl Fn(&Record<'_>) -> T,
) {
    let own = found.jobs.iter_mut().filter(|(rank, _)| rank.partition == partition);
    let lacking = own.filter(|(rank, (_, record))| rank.range.is_none() && record.is_none());
    let mut lacking = BTreeMap::from_iter(lacking.map(|(rank, (_, record))| (rank.offset, record)));
    while Instant::now() < until
        && let Some((&start, &last)) = lacking.keys().next().zip(lacking.keys().next_back())
    {
        // One fetch at a time, since the next job may lie far behind these records.
        let read = at.read(cluster, start..last + 1, false, Instant::now(), |record| {
            if let Some(slot) = lacking.get_mut(&record.offset) {
                **slot = Some(show(record));
            }
            ControlFlow::Continue(())
        });
        lacking = lacking.split_off(&read.unwrap_or(start).max(start + 1));
    }
}
