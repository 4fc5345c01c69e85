//! The thread of a node that runs the jobs on dense files, and frees removed files.
//!
//! The thread runs one job of each [`JobSlot`] at a time, and the job slots take turns step by
//! step. Each step draws on the disk's `budget`. Jobs that aren't urgent are slowed further while
//! journals are written.
//!
//! The node doesn't join this thread. The thread ends with the process, and only then is the data
//! directory unlocked. The next start deletes any file that was left incomplete.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use super::budget::spare_time::{BackgroundPace, SpareTime};
use super::budget::{DiskShare, DiskUser};
use super::dense_files::DenseFiles;
use crate::mail::{Mailbox, ShardMail};
use crate::os::clock::Clock;
use crate::os::{channel, host};
use hutong_core::dense::jobs::{Done, Task};
use hutong_core::dense::{DenseJob, JobSlot};
use hutong_protocol::limits::PACKS_IN_FLIGHT_MAX;
use hutong_protocol::model::ids::{DenseId, RaftGroupId};

/// The thread frees its memory for sorting after this long without a job that settles records.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// How many steps urgent settling does for each step of another job slot. Otherwise the job slots
/// get equal turns, so that compaction keeps up with what is settled.
const SETTLE_WEIGHT: u64 = 4;

/// How often the thread checks whether an upload to the bucket has made room for the next pack.
const UPLOAD_PAUSE: Duration = Duration::from_millis(20);

/// A job, and the mailbox for its report.
struct QueuedJob {
    job: Box<DenseJob>,
    report_to: Mailbox,
}

enum WorkerOrder {
    Run(QueuedJob),
    Remove(RaftGroupId, DenseId),
    RecycledRemoved,
    Hurry(RaftGroupId, JobSlot),
}

/// The handle of the thread for dense files. When its last clone is dropped, unfinished jobs are
/// given up.
#[derive(Clone)]
pub struct DenseWorker {
    orders: channel::Sender<WorkerOrder>,
    /// Whether an urgent job waits for the thread.
    is_awaited: Arc<AtomicBool>,
}

impl DenseWorker {
    /// Starts the thread for dense files. It may use the same CPUs as the calling thread.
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

    /// Runs a job after the earlier ones of its job slot.
    pub fn run(&self, job: Box<DenseJob>, report_to: Mailbox) {
        let is_urgent = job.is_urgent;
        // Sending can't fail, since the thread only ends when all senders are gone.
        let _ = self.orders.unbounded_send(WorkerOrder::Run(QueuedJob { job, report_to }));
        self.is_awaited.fetch_or(is_urgent, Ordering::Relaxed);
    }

    /// Removes a dense file before any later job begins, since that job may reuse the file's
    /// number.
    pub fn remove(&self, group: RaftGroupId, file: DenseId) {
        let _ = self.orders.unbounded_send(WorkerOrder::Remove(group, file));
    }

    /// Tells the thread that a recycled segment may have been removed, so that it frees the space.
    pub(crate) fn note_removed_recycled(&self) {
        let _ = self.orders.unbounded_send(WorkerOrder::RecycledRemoved);
    }

    /// Makes a Raft group's job in this job slot urgent, unless the job has ended.
    pub(crate) fn hurry(&self, group: RaftGroupId, job_slot: JobSlot) {
        let _ = self.orders.unbounded_send(WorkerOrder::Hurry(group, job_slot));
        self.is_awaited.store(true, Ordering::Relaxed);
    }
}

fn work(
    mut files: DenseFiles,
    mut orders: channel::Blocking<WorkerOrder>,
    spare: &Arc<SpareTime>,
    is_awaited: &Arc<AtomicBool>,
) {
    let clock = Clock::start();
    let mut job_slots = JobSlots::default();
    let mut rest_until = Instant::now();
    let mut settled_at = Instant::now();
    loop {
        if !job_slots.queues[JobSlot::Settle as usize].jobs.is_empty() {
            settled_at = Instant::now();
        } else if settled_at.elapsed() >= IDLE_AFTER {
            files.free_memory();
        }
        let is_urgent = job_slots.queues.iter().any(SlotQueue::is_urgent);
        is_awaited.store(is_urgent, Ordering::Relaxed);
        let until =
            if job_slots.queues.iter().all(|queue| queue.jobs.is_empty()) && !files.has_removed() {
                Instant::now() + IDLE_AFTER
            } else if !job_slots.queues.iter().any(SlotQueue::has_work) && !files.has_removed() {
                Instant::now() + UPLOAD_PAUSE
            } else if is_urgent {
                Instant::now()
            } else {
                rest_until
            };
        match orders.wait(Some(until)) {
            Ok(WorkerOrder::Run(queued)) => job_slots.add(queued),
            Ok(WorkerOrder::Remove(group, file)) => files.remove(group, file),
            Ok(WorkerOrder::RecycledRemoved) => files.note_removed(),
            Ok(WorkerOrder::Hurry(group, job_slot)) => job_slots.hurry(group, job_slot),
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                let queue = job_slots.take_turn(Instant::now() < rest_until);
                let is_urgent = queue.as_deref().is_some_and(SlotQueue::is_urgent);
                let pace = (!is_urgent).then(|| BackgroundPace::begin(spare, is_awaited.clone()));
                let user = queue.as_deref().map_or(DiskUser::Copies, SlotQueue::user);
                let share = DiskShare::new(&spare.budget, user);
                let rest = files.at_pace(share, pace.filter(BackgroundPace::is_needed), |files| {
                    files.free_removed();
                    if let Some(queue) = queue {
                        queue.step(files, clock);
                    }
                });
                rest_until = rest_until.max(Instant::now() + rest);
            }
        }
    }
}

/// The jobs of one job slot. The first one is under way.
#[derive(Default)]
struct SlotQueue {
    jobs: VecDeque<QueuedJob>,
    /// How many steps the thread has done since this job slot last had a turn.
    waited: u64,
    /// Counts the packs that wait for their upload: each holds one clone of this `Arc`, and a large
    /// pack holds two.
    packs: Arc<()>,
}

/// The bytes of a pack for the bucket. The pack counts as in flight until they are dropped after
/// the upload.
struct CountedPack {
    bytes: bytes::Bytes,
    _handles: Vec<Arc<()>>,
}

impl AsRef<[u8]> for CountedPack {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl SlotQueue {
    /// Whether this job slot can do a step. The thread never blocks on the network, so the job slot
    /// pauses while too many packs wait for their upload.
    fn has_work(&self) -> bool {
        !self.jobs.is_empty() && Arc::strong_count(&self.packs) <= PACKS_IN_FLIGHT_MAX
    }

    /// Whether this job slot runs without the rests of background work. An urgent job also hurries
    /// the jobs ahead of it. Packs for the bucket always hurry, or they would fall behind
    /// producers.
    fn is_urgent(&self) -> bool {
        self.has_work()
            && self
                .jobs
                .iter()
                .any(|QueuedJob { job, .. }| job.is_urgent || job.job_slot() == JobSlot::Pack)
    }

    /// The user of the disk to which this job slot's next step is charged.
    fn user(&self) -> DiskUser {
        match self.jobs.front().map(|queued| &queued.job.task) {
            _ if self.jobs.iter().any(|queued| queued.job.outranks_producers) => DiskUser::Repairs,
            Some(Task::Give(_) | Task::Store(_)) => DiskUser::Replicas,
            _ if self.jobs.iter().any(|queued| queued.job.is_urgent) => DiskUser::Urgent,
            Some(Task::Pack(_)) => DiskUser::Bucket,
            Some(Task::Check(_)) => DiskUser::Scrub,
            _ => DiskUser::Copies,
        }
    }

    fn step(&mut self, files: &mut DenseFiles, clock: Clock) {
        let Some(QueuedJob { job, report_to }) = self.jobs.front_mut() else { return };
        let Some(mut report) = job.step(files, clock.now().wallclock) else { return };
        if let Ok(Done::Packed(_, bytes)) = &mut report.outcome {
            let is_large = matches!(&job.task, Task::Pack(pack) if pack.is_large);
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

/// A queue for each [`JobSlot`].
#[derive(Default)]
struct JobSlots {
    queues: [SlotQueue; 4],
}

impl JobSlots {
    fn add(&mut self, queued: QueuedJob) {
        // A brief job that keeps a segment as a dense file goes to `JobSlot::Answer`. In the job
        // slot that settles records, its urgency would also hurry the long copies of other Raft
        // groups.
        let is_brief = matches!(&queued.job.task, Task::Keep(task) if task.is_brief());
        let job_slot = if is_brief { JobSlot::Answer } else { queued.job.job_slot() };
        self.queues[job_slot as usize].jobs.push_back(queued);
    }

    fn hurry(&mut self, group: RaftGroupId, job_slot: JobSlot) {
        for queued in &mut self.queues[job_slot as usize].jobs {
            queued.job.is_urgent |= queued.job.group == group;
        }
    }

    /// The job slot that does the next step: the one that has waited longest, by its weight.
    fn take_turn(&mut self, only_urgent: bool) -> Option<&mut SlotQueue> {
        self.queues.iter_mut().for_each(|queue| queue.waited += 1);
        let is_urgent = self.queues[JobSlot::Settle as usize].is_urgent();
        let weight = |job_slot| {
            if is_urgent && job_slot == JobSlot::Settle as usize { SETTLE_WEIGHT } else { 1 }
        };
        let job_slots = self.queues.iter_mut().enumerate();
        let (_, queue) = job_slots
            .filter(|(_, queue)| queue.has_work() && (!only_urgent || queue.is_urgent()))
            .min_by_key(|(job_slot, queue)| Reverse(queue.waited * weight(*job_slot)))?;
        queue.waited = 0;
        Some(queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_core::dense::jobs::settle::{Settle, Stretch};
    use hutong_protocol::model::position::Position;

    fn job(group: RaftGroupId, is_urgent: bool) -> QueuedJob {
        let at = Position(4096);
        let stretch = Stretch {
            from: at,
            until: at,
            limit: at,
            term: Default::default(),
            segment_bytes: 1 << 20,
            memory_bytes: 0,
            may_use_reserve: true,
        };
        let task = Task::Settle(Settle::new(stretch, Vec::new(), [DenseId(0); 3]));
        let job = Box::new(DenseJob::new(group, task, is_urgent, 0));
        QueuedJob { job, report_to: channel::unbounded().0 }
    }

    #[test]
    fn only_the_job_of_that_group_and_job_slot_is_hurried() {
        let mut job_slots = JobSlots::default();
        job_slots.add(job(RaftGroupId(1), false));
        for (group, job_slot, is_urgent) in
            [(1, JobSlot::Rewrite, false), (2, JobSlot::Settle, false), (1, JobSlot::Settle, true)]
        {
            job_slots.hurry(RaftGroupId(group), job_slot);
            assert_eq!(job_slots.queues[0].is_urgent(), is_urgent);
        }
    }

    /// Gives each job slot jobs that are urgent or not. Returns how many of 100 turns each one
    /// gets, if `rests` says in which turns only urgent jobs may run.
    fn turns(jobs: [&[bool]; 3], rests: fn(usize) -> bool) -> [usize; 3] {
        let mut job_slots = JobSlots::default();
        for ((job_slot, queue), jobs) in (0..).zip(&mut job_slots.queues).zip(jobs) {
            for is_urgent in jobs {
                queue.jobs.push_back(job(RaftGroupId(job_slot), *is_urgent));
            }
        }
        let mut turns = [0; 3];
        for turn in 0..100 {
            if let Some(queue) = job_slots.take_turn(rests(turn)) {
                turns[queue.jobs[0].job.group.0 as usize] += 1;
            }
        }
        turns
    }

    #[test]
    fn urgent_settling_comes_first_and_no_job_slot_starves() {
        assert_eq!(turns([&[true], &[false], &[]], |_| false), [80, 20, 0]);
        assert_eq!(turns([&[false], &[false], &[]], |_| false), [50, 50, 0]);
        let [settle, rewrite, answer] = turns([&[false], &[false], &[true]], |turn| turn % 4 > 0);
        assert!(answer > settle && settle >= rewrite && rewrite > 0, "{settle} {rewrite} {answer}");
    }

    #[test]
    fn only_job_slots_with_an_urgent_job_go_on_during_a_rest() {
        assert_eq!(turns([&[false], &[false], &[false]], |_| true), [0, 0, 0]);
        assert_eq!(turns([&[false], &[false, true], &[]], |_| true), [0, 100, 0]);
    }
}
