//! The thread of a node that runs the jobs on dense files, and frees removed files.
//!
//! It runs one job of each lane at a time, and the lanes take turns by steps. While journals are
//! written, jobs that aren't urgent rest after each short stretch of work ([`Pace`]).
//!
//! Nobody waits for the thread. It ends with the process, and only then is the data directory
//! unlocked. A file that it leaves incomplete is deleted by the next start.

mod extra;

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use flume::RecvTimeoutError;

use crate::dense::{Job, Lane};
use crate::limits::SETTLE_THREADS_MAX;
use crate::model::ids::{DenseId, GroupId, SegmentId};
use crate::runtime::clock::Clock;
use crate::runtime::dense_files::{DenseFiles, Pace};
use crate::runtime::host;
use crate::runtime::mesh::ShardMail;
use extra::ExtraThreads;

/// When no journal was written for this long, there is nobody to rest for.
const QUIET_AFTER: Duration = Duration::from_millis(250);
/// A thread that has settled nothing for this long frees its memory.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// How many steps urgent settling does for each step of another lane. Otherwise the lanes get equal
/// turns, so that compaction keeps up with what is settled.
const SETTLE_WEIGHT: u64 = 4;

/// A job, and the mailbox for its report.
type Waiting = (Box<Job>, flume::Sender<ShardMail>);

enum Order {
    Run(Box<Job>, flume::Sender<ShardMail>),
    Remove(GroupId, DenseId),
    SpareRemoved,
    Grown(GroupId, SegmentId),
}

/// Gives work to the thread. When the last copy of this is dropped, unfinished jobs are given up.
#[derive(Clone)]
pub struct DenseWorker {
    orders: flume::Sender<Order>,
    /// The size of the largest journal write since the thread has last looked.
    journal_written: Arc<AtomicUsize>,
    /// Whether an urgent job waits for the thread.
    is_awaited: Arc<AtomicBool>,
}

impl DenseWorker {
    /// Starts the thread. It may use the same CPUs as the calling one.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(files: DenseFiles) -> io::Result<DenseWorker> {
        let (orders, received) = flume::unbounded();
        let journal_written = Arc::new(AtomicUsize::new(0));
        let is_awaited = Arc::new(AtomicBool::new(false));
        let (written, awaited) = (journal_written.clone(), is_awaited.clone());
        std::thread::Builder::new().name("dense-files".to_string()).spawn(move || {
            host::lower_thread_priority();
            work(files, &received, &written, &awaited);
        })?;
        Ok(DenseWorker { orders, journal_written, is_awaited })
    }

    /// Runs a job after the earlier ones of its lane.
    pub fn run(&self, job: Box<Job>, report_to: flume::Sender<ShardMail>) {
        let is_urgent = job.is_urgent;
        // This can't fail, since the thread only ends when all senders are gone.
        let _ = self.orders.send(Order::Run(job, report_to));
        self.is_awaited.fetch_or(is_urgent, Ordering::Relaxed);
    }

    /// Removes a file. That happens before any later job begins, which may use its number again.
    pub fn remove(&self, group: GroupId, file: DenseId) {
        let _ = self.orders.send(Order::Remove(group, file));
    }

    /// Notes that a spare may have been removed, whose space is to be freed.
    pub fn note_removed_spare(&self) {
        let _ = self.orders.send(Order::SpareRemoved);
    }

    /// Notes that a journal asks for this segment.
    pub fn note_segment(&self, group: GroupId, segment: SegmentId) {
        let _ = self.orders.send(Order::Grown(group, segment));
    }

    /// Notes a journal write of this size.
    pub fn note_write(&self, bytes: usize) {
        // Shards that only read the number don't take its cache line from each other.
        if self.journal_written.load(Ordering::Relaxed) < bytes {
            self.journal_written.store(bytes, Ordering::Relaxed);
        }
    }
}

fn work(
    mut files: DenseFiles,
    orders: &flume::Receiver<Order>,
    journal_written: &AtomicUsize,
    is_awaited: &Arc<AtomicBool>,
) {
    let (clock, mut lanes) = (Clock::start(), Lanes::default());
    let (mut rest_until, mut quiet_from) = (Instant::now(), Instant::now());
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let mut extra = ExtraThreads::new((cpus / 2).min(SETTLE_THREADS_MAX - 1));
    let (mut settled_at, mut write_bytes) = (Instant::now(), 0);
    loop {
        let settling = &mut lanes.0[Lane::Settle as usize];
        if !settling.jobs.is_empty() {
            extra.relieve(settling, &files);
            settled_at = Instant::now();
        } else if settled_at.elapsed() >= IDLE_AFTER {
            files.free_memory();
        }
        let is_urgent = lanes.0.iter().any(Queue::is_urgent);
        is_awaited.store(is_urgent, Ordering::Relaxed);
        let order = if lanes.0.iter().all(|queue| queue.jobs.is_empty()) && !files.has_removed() {
            orders.recv_timeout(IDLE_AFTER)
        } else if is_urgent {
            orders.recv_timeout(Duration::ZERO)
        } else {
            orders.recv_deadline(rest_until)
        };
        match order {
            Ok(Order::Run(job, to)) => lanes.0[job.lane() as usize].jobs.push_back((job, to)),
            Ok(Order::Remove(group, file)) => files.remove(group, file),
            Ok(Order::SpareRemoved) => files.note_removed(),
            Ok(Order::Grown(group, segment)) => lanes.on_growth(group, segment),
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                let began = Instant::now();
                if let bytes @ 1.. = journal_written.swap(0, Ordering::Relaxed) {
                    (write_bytes, quiet_from) = (bytes, began + QUIET_AFTER);
                }
                let haste = lanes.haste();
                let queue = lanes.take_turn(began < rest_until);
                let is_paced =
                    began < quiet_from && !queue.as_deref().is_some_and(Queue::is_urgent);
                let pace = is_paced.then(|| Pace::begin(haste, write_bytes, is_awaited.clone()));
                let rest = files.at_pace(pace, |files| {
                    files.free_removed();
                    queue.into_iter().for_each(|queue| queue.step(files, clock));
                });
                rest_until = rest_until.max(Instant::now() + rest);
            }
        }
    }
}

/// The jobs of one lane. The first one is under way.
#[derive(Default)]
struct Queue {
    jobs: VecDeque<Waiting>,
    /// How many steps were done since its last one began.
    waited: u64,
}

impl Queue {
    /// An urgent job also hurries those that it has to wait for.
    fn is_urgent(&self) -> bool {
        self.jobs.iter().any(|(job, _)| job.is_urgent)
    }

    fn step(&mut self, files: &mut DenseFiles, clock: Clock) {
        if self.jobs.front_mut().is_some_and(|job| step(job, files, clock)) {
            self.jobs.pop_front();
        }
    }
}

/// Does one step of a job. Returns whether the job is over.
fn step((job, report_to): &mut Waiting, files: &mut DenseFiles, clock: Clock) -> bool {
    let Some(report) = job.step(files, clock.now().wallclock) else { return false };
    // A shard that has stopped needs no report.
    let _ = report_to.send(ShardMail::JobDone(Box::new(report)));
    files.end_job();
    true
}

/// A queue for each [`Lane`].
#[derive(Default)]
struct Lanes([Queue; 3]);

impl Lanes {
    /// A burst may begin long before a job at a gentle pace would end.
    fn on_growth(&mut self, group: GroupId, segment: SegmentId) {
        for (job, _) in &mut self.0[Lane::Settle as usize].jobs {
            let is_due = job.haste.urgent_from.is_some_and(|from| from <= segment);
            job.is_urgent |= is_due && job.group == group;
        }
    }

    /// A job in haste also hurries those that it has to wait for, in any lane.
    fn haste(&self) -> u64 {
        self.0
            .iter()
            .flat_map(|queue| &queue.jobs)
            .map(|(job, _)| job.haste.degree)
            .max()
            .unwrap_or(0)
    }

    /// The lane that does the next step: the one that has waited longest, by its weight.
    fn take_turn(&mut self, only_urgent: bool) -> Option<&mut Queue> {
        self.0.iter_mut().for_each(|queue| queue.waited += 1);
        let is_urgent = self.0[Lane::Settle as usize].is_urgent();
        let weight =
            |lane| if is_urgent && lane == Lane::Settle as usize { SETTLE_WEIGHT } else { 1 };
        let lanes = self.0.iter_mut().enumerate();
        let (_, queue) = lanes
            .filter(|(_, queue)| !queue.jobs.is_empty() && (!only_urgent || queue.is_urgent()))
            .min_by_key(|(lane, queue)| Reverse(queue.waited * weight(*lane)))?;
        queue.waited = 0;
        Some(queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dense::jobs::Task;
    use crate::dense::jobs::settle::{Settle, Stretch};
    use crate::model::position::Position;
    use crate::runtime::spares::Ring;

    fn job(group: GroupId, is_urgent: bool) -> Box<Job> {
        let at = Position(4096);
        let (segment_bytes, memory_bytes) = (1 << 20, 1 << 20);
        let stretch = Stretch { from: at, until: at, limit: at, segment_bytes, memory_bytes };
        let task = Task::Settle(Settle::new(stretch, Vec::new(), [DenseId(0); 3]));
        Box::new(Job::new(group, task, is_urgent))
    }

    #[test]
    fn an_extra_thread_takes_the_urgent_jobs_that_wait_unless_the_disk_is_full() {
        let (report_to, reports) = flume::unbounded();
        let jobs = (0..).zip([true, true, false, true]);
        let jobs = jobs.map(|(group, urgent)| (job(GroupId(group), urgent), report_to.clone()));
        let mut queue = Queue { jobs: jobs.collect(), waited: 0 };
        let mut extra = ExtraThreads::new(1);
        let mut next_report = |segment_bytes, tries| {
            let files =
                DenseFiles::new(&std::env::temp_dir(), Ring { segment_bytes, journal_bytes: 0 });
            (0..tries).find_map(|_| {
                extra.relieve(&mut queue, &files);
                match reports.recv_timeout(Duration::from_millis(10)) {
                    Ok(ShardMail::JobDone(report)) => Some(report.group.0),
                    _ => None,
                }
            })
        };
        assert_eq!(next_report(1 << 60, 10), None);
        let done = [6000, 6000, 10].map(|tries| next_report(1 << 20, tries));
        assert_eq!(done, [Some(1), Some(3), None]);
    }

    #[test]
    fn a_job_becomes_urgent_when_its_own_journal_has_grown_too_far() {
        let (mut lanes, mut job) = (Lanes::default(), job(GroupId(1), false));
        job.haste.urgent_from = Some(SegmentId(9));
        lanes.0[0].jobs.push_back((job, flume::unbounded().0));
        for (group, segment, is_urgent) in [(1, 8, false), (2, 9, false), (1, 9, true)] {
            lanes.on_growth(GroupId(group), SegmentId(segment));
            assert_eq!(lanes.0[0].is_urgent(), is_urgent);
        }
    }

    /// Gives each lane jobs that are urgent or not. Returns how many of 100 turns each one gets, if
    /// `rests` says in which turns only urgent jobs may run.
    fn turns(jobs: [&[bool]; 3], rests: fn(usize) -> bool) -> [usize; 3] {
        let mut lanes = Lanes::default();
        for ((lane, queue), jobs) in (0..).zip(&mut lanes.0).zip(jobs) {
            for is_urgent in jobs {
                queue.jobs.push_back((job(GroupId(lane), *is_urgent), flume::unbounded().0));
            }
        }
        let mut turns = [0; 3];
        for turn in 0..100 {
            if let Some(queue) = lanes.take_turn(rests(turn)) {
                turns[queue.jobs[0].0.group.0 as usize] += 1;
            }
        }
        turns
    }

    #[test]
    fn urgent_settling_comes_first_and_no_lane_starves() {
        assert_eq!(turns([&[true], &[false], &[]], |_| false), [80, 20, 0]);
        assert_eq!(turns([&[false], &[false], &[]], |_| false), [50, 50, 0]);
        let [settle, rewrite, answer] = turns([&[false], &[false], &[true]], |turn| turn % 4 > 0);
        assert!(answer > settle && settle >= rewrite && rewrite > 0, "{settle} {rewrite} {answer}");
    }

    #[test]
    fn only_lanes_with_an_urgent_job_go_on_during_a_rest() {
        assert_eq!(turns([&[false], &[false], &[false]], |_| true), [0, 0, 0]);
        assert_eq!(turns([&[false], &[false, true], &[]], |_| true), [0, 100, 0]);
    }
}
