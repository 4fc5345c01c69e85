//! The thread of a node that runs the jobs on dense files, and frees removed files.
//!
//! It runs one job of each lane at a time, and the lanes take turns by steps. Each step draws on
//! the disk's `budget`, and jobs that aren't urgent only get its spare time.
//!
//! Nobody waits for the thread. It ends with the process, and only then is the data directory
//! unlocked. A file that it leaves incomplete is deleted by the next start.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use super::budget::spare_time::{Pace, SpareTime};
use super::budget::{Claim, DiskUser};
use super::dense_files::DenseFiles;
use crate::mail::{Mailbox, ShardMail};
use crate::os::clock::Clock;
use crate::os::{channel, host};
use hutong_core::dense::jobs::Done;
use hutong_core::dense::jobs::Task;
use hutong_core::dense::{Job, Lane};
use hutong_protocol::limits::PACKS_IN_FLIGHT_MAX;
use hutong_protocol::model::ids::{DenseId, RaftGroupId};

/// A thread that has settled nothing for this long frees its memory.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// How many steps urgent settling does for each step of another lane. Otherwise the lanes get equal
/// turns, so that compaction keeps up with what is settled.
const SETTLE_WEIGHT: u64 = 4;

/// How often the thread looks whether an upload has made room for the next pack.
const UPLOAD_PAUSE: Duration = Duration::from_millis(20);

/// A job, and the mailbox for its report.
type Waiting = (Box<Job>, Mailbox);

enum Order {
    Run(Box<Job>, Mailbox),
    Remove(RaftGroupId, DenseId),
    SpareRemoved,
    Hurry(RaftGroupId, Lane),
}

/// Gives work to the thread. When the last copy of this is dropped, unfinished jobs are given up.
#[derive(Clone)]
pub struct DenseWorker {
    orders: channel::Sender<Order>,
    /// Whether an urgent job waits for the thread.
    is_awaited: Arc<AtomicBool>,
}

impl DenseWorker {
    /// Starts the thread. It may use the same CPUs as the calling one.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(files: DenseFiles, spare: Arc<SpareTime>) -> io::Result<DenseWorker> {
        let (orders, received) = channel::blocking()?;
        let is_awaited = Arc::new(AtomicBool::new(false));
        let awaited = is_awaited.clone();
        std::thread::Builder::new().name("dense-files".to_string()).spawn(move || {
            host::lower_thread_priority();
            work(files, received, &spare, &awaited);
        })?;
        Ok(DenseWorker { orders, is_awaited })
    }

    /// Runs a job after the earlier ones of its lane.
    pub fn run(&self, job: Box<Job>, report_to: Mailbox) {
        let is_urgent = job.is_urgent;
        // This can't fail, since the thread only ends when all senders are gone.
        let _ = self.orders.unbounded_send(Order::Run(job, report_to));
        self.is_awaited.fetch_or(is_urgent, Ordering::Relaxed);
    }

    /// Removes a file. That happens before any later job begins, which may use its number again.
    pub fn remove(&self, group: RaftGroupId, file: DenseId) {
        let _ = self.orders.unbounded_send(Order::Remove(group, file));
    }

    /// Notes that a spare may have been removed, whose space is to be freed.
    pub(crate) fn note_removed_spare(&self) {
        let _ = self.orders.unbounded_send(Order::SpareRemoved);
    }

    /// Makes a job urgent, unless it is over.
    pub(crate) fn hurry(&self, group: RaftGroupId, lane: Lane) {
        let _ = self.orders.unbounded_send(Order::Hurry(group, lane));
        self.is_awaited.store(true, Ordering::Relaxed);
    }
}

fn work(
    mut files: DenseFiles,
    mut orders: channel::Blocking<Order>,
    spare: &Arc<SpareTime>,
    is_awaited: &Arc<AtomicBool>,
) {
    let (clock, mut lanes) = (Clock::start(), Lanes::default());
    let (mut rest_until, mut settled_at) = (Instant::now(), Instant::now());
    loop {
        if !lanes.0[Lane::Settle as usize].jobs.is_empty() {
            settled_at = Instant::now();
        } else if settled_at.elapsed() >= IDLE_AFTER {
            files.free_memory();
        }
        let is_urgent = lanes.0.iter().any(Queue::is_urgent);
        is_awaited.store(is_urgent, Ordering::Relaxed);
        let until = if lanes.0.iter().all(|queue| queue.jobs.is_empty()) && !files.has_removed() {
            Instant::now() + IDLE_AFTER
        } else if !lanes.0.iter().any(Queue::has_work) && !files.has_removed() {
            Instant::now() + UPLOAD_PAUSE
        } else if is_urgent {
            Instant::now()
        } else {
            rest_until
        };
        match orders.wait(Some(until)) {
            Ok(Order::Run(job, to)) => lanes.add((job, to)),
            Ok(Order::Remove(group, file)) => files.remove(group, file),
            Ok(Order::SpareRemoved) => files.note_removed(),
            Ok(Order::Hurry(group, lane)) => lanes.hurry(group, lane),
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                let queue = lanes.take_turn(Instant::now() < rest_until);
                let is_urgent = queue.as_deref().is_some_and(Queue::is_urgent);
                let pace = (!is_urgent).then(|| Pace::begin(spare, is_awaited.clone()));
                let user = queue.as_deref().map_or(DiskUser::Copies, Queue::user);
                let claim = Claim::new(&spare.budget, user);
                let rest = files.at_pace(claim, pace.filter(Pace::is_needed), |files| {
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
    /// Each pack that is still in memory has a handle of this, and a large one has two.
    packs: Arc<()>,
}

/// The bytes of a pack, which count until its upload is over.
struct CountedPack {
    bytes: bytes::Bytes,
    _handles: Vec<Arc<()>>,
}

impl AsRef<[u8]> for CountedPack {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Queue {
    /// Whether it can do a step. The thread never waits for the network, so a pack waits here.
    fn has_work(&self) -> bool {
        !self.jobs.is_empty() && Arc::strong_count(&self.packs) <= PACKS_IN_FLIGHT_MAX
    }

    /// An urgent job also hurries those that it has to wait for. In spare time alone, packs would
    /// never keep up with producers.
    fn is_urgent(&self) -> bool {
        self.has_work()
            && self.jobs.iter().any(|(job, _)| job.is_urgent || job.lane() == Lane::Pack)
    }

    /// The user that the next step counts as.
    fn user(&self) -> DiskUser {
        match self.jobs.front().map(|(job, _)| &job.task) {
            Some(Task::Give(_) | Task::Store(_)) => DiskUser::Replicas,
            _ if self.jobs.iter().any(|(job, _)| job.is_urgent) => DiskUser::Urgent,
            Some(Task::Pack(_)) => DiskUser::Bucket,
            Some(Task::Check(_)) => DiskUser::Scrub,
            _ => DiskUser::Copies,
        }
    }

    fn step(&mut self, files: &mut DenseFiles, clock: Clock) {
        let Some((job, report_to)) = self.jobs.front_mut() else { return };
        let Some(mut report) = job.step(files, clock.now().wallclock) else { return };
        if let Ok(Done::Packed(_, bytes)) = &mut report.outcome {
            let is_large = matches!(&job.task, Task::Pack(it) if it.is_large);
            *bytes = bytes::Bytes::from_owner(CountedPack {
                bytes: bytes.clone(),
                _handles: vec![self.packs.clone(); 1 + usize::from(is_large)],
            });
        }
        let is_last = report.is_last();
        // A shard that has stopped needs no report.
        let _ = report_to.unbounded_send(ShardMail::JobDone(Box::new(report)));
        if is_last {
            files.end_job();
            self.jobs.pop_front();
        }
    }
}

/// A queue for each [`Lane`].
#[derive(Default)]
struct Lanes([Queue; 4]);

impl Lanes {
    fn add(&mut self, waiting: Waiting) {
        // In its own lane, it would hurry the copies of other groups.
        let is_brief = matches!(&waiting.0.task, Task::Keep(task) if task.is_brief());
        let lane = if is_brief { Lane::Answer } else { waiting.0.lane() };
        self.0[lane as usize].jobs.push_back(waiting);
    }

    fn hurry(&mut self, group: RaftGroupId, lane: Lane) {
        self.0[lane as usize].jobs.iter_mut().for_each(|(it, _)| it.is_urgent |= it.group == group);
    }

    /// The lane that does the next step: the one that has waited longest, by its weight.
    fn take_turn(&mut self, only_urgent: bool) -> Option<&mut Queue> {
        self.0.iter_mut().for_each(|queue| queue.waited += 1);
        let is_urgent = self.0[Lane::Settle as usize].is_urgent();
        let weight =
            |lane| if is_urgent && lane == Lane::Settle as usize { SETTLE_WEIGHT } else { 1 };
        let lanes = self.0.iter_mut().enumerate();
        let (_, queue) = lanes
            .filter(|(_, queue)| queue.has_work() && (!only_urgent || queue.is_urgent()))
            .min_by_key(|(lane, queue)| Reverse(queue.waited * weight(*lane)))?;
        queue.waited = 0;
        Some(queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_core::dense::jobs::settle::{Settle, Stretch};
    use hutong_protocol::model::position::Position;

    fn job(group: RaftGroupId, is_urgent: bool) -> Box<Job> {
        let at = Position(4096);
        let stretch = Stretch {
            from: at,
            until: at,
            limit: at,
            term: Default::default(),
            segment_bytes: 1 << 20,
            memory_bytes: 0,
        };
        let task = Task::Settle(Settle::new(stretch, Vec::new(), [DenseId(0); 3]));
        Box::new(Job::new(group, task, is_urgent, 0))
    }

    #[test]
    fn only_the_job_of_that_group_and_lane_is_hurried() {
        let mut lanes = Lanes::default();
        lanes.add((job(RaftGroupId(1), false), channel::unbounded().0));
        for (group, lane, is_urgent) in
            [(1, Lane::Rewrite, false), (2, Lane::Settle, false), (1, Lane::Settle, true)]
        {
            lanes.hurry(RaftGroupId(group), lane);
            assert_eq!(lanes.0[0].is_urgent(), is_urgent);
        }
    }

    /// Gives each lane jobs that are urgent or not. Returns how many of 100 turns each one gets, if
    /// `rests` says in which turns only urgent jobs may run.
    fn turns(jobs: [&[bool]; 3], rests: fn(usize) -> bool) -> [usize; 3] {
        let mut lanes = Lanes::default();
        for ((lane, queue), jobs) in (0..).zip(&mut lanes.0).zip(jobs) {
            for is_urgent in jobs {
                queue.jobs.push_back((job(RaftGroupId(lane), *is_urgent), channel::unbounded().0));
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
