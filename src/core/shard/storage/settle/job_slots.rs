//! Proposals for jobs, and the jobs that are running. A group has one *job slot* for each kind of
//! job, and runs at most one job in each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::dense::jobs::Task;
use crate::dense::{DenseJob, JobSlot};
use crate::shard::boundary::output::Output;
use crate::shard::peers::wire::settled::WantedRange;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::lending::lend_cache;
use crate::shard::storage::settle::pauses::PAUSE;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::DenseId;
use hutong_protocol::model::time::Time;

/// After a rewrite has found no room on the disk, only smaller ones are begun for this long.
const NO_ROOM_WAIT: Duration = Duration::from_secs(30);

/// A request to the scheduler.
#[must_use]
pub(super) enum Proposal {
    /// Start this job. Its job slot is free.
    Start(Box<NewJob>),
    /// Make the job that runs in this job slot urgent, since other work waits for it.
    Hurry(JobSlot),
    /// Fetch these records from another member.
    Fetch(Vec<WantedRange>),
}

/// A job that hasn't started yet.
pub(super) struct NewJob {
    pub task: Task,
    /// An urgent job gets a large share of the disk, even if producers notice.
    pub is_urgent: bool,
    /// The dense files that must stay until the job is over.
    pub reads: BTreeSet<DenseId>,
    /// The free disk space that the job needs, if it is a rewrite.
    pub needs_bytes: Option<u64>,
}

impl Proposal {
    /// Proposes a job that keeps no dense file from being removed.
    pub fn start(task: Task, is_urgent: bool) -> Proposal {
        let job = NewJob { task, is_urgent, reads: BTreeSet::new(), needs_bytes: None };
        Proposal::Start(Box::new(job))
    }
}

/// The job slots of one group, with their running jobs. Only the scheduler changes them.
#[derive(Debug, Default)]
pub(super) struct JobSlots {
    running: BTreeMap<JobSlot, Running>,
    /// After a failure, no rewrite starts before this time.
    pub rewrites_not_before: Time,
    /// The free disk space that the last rewrite has needed.
    last_needed_bytes: u64,
    no_room: Option<NoRoom>,
}

#[derive(Debug)]
struct Running {
    is_urgent: bool,
    reads: BTreeSet<DenseId>,
}

/// The disk had no room for a rewrite.
#[derive(Clone, Copy, Debug)]
struct NoRoom {
    needed_bytes: u64,
    /// From this time on, a rewrite of any size may be tried again.
    until: Time,
}

impl JobSlots {
    pub fn is_running(&self, job_slot: JobSlot) -> bool {
        self.running.contains_key(&job_slot)
    }

    /// Whether no job runs.
    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether a running job reads this file.
    pub fn is_reading(&self, file: DenseId) -> bool {
        self.running.values().any(|job| job.reads.contains(&file))
    }

    /// Whether the disk may have room for a new file of this size.
    pub fn may_have_room(&self, bytes: u64, now: Time) -> bool {
        self.no_room.is_none_or(|failed| bytes < failed.needed_bytes / 2 || now >= failed.until)
    }

    /// Hands a job to the runtime.
    pub fn start(&mut self, context: &mut Context<'_>, job: NewJob) {
        let NewJob { task, is_urgent, reads, needs_bytes } = job;
        let memory_bytes = context.config.memory.settle / 4;
        let mut job = Box::new(DenseJob::new(context.group.log.id, task, is_urgent, memory_bytes));
        job.tag_files(context.group.log.journal.cluster_tag);
        job.outranks_producers =
            job.job_slot() == JobSlot::Answer && context.group.catch_up_rates.outrank_producers();
        lend_cache(&mut context.group.log, &mut job, context.config.slice_items);
        let other = self.running.insert(job.job_slot(), Running { is_urgent, reads });
        assert!(other.is_none(), "a group has one job in each lane");
        self.last_needed_bytes = needs_bytes.unwrap_or(self.last_needed_bytes);
        context.outputs.push_back(Output::RunJob(job));
    }

    /// Makes the job in a job slot urgent, if there is one.
    pub fn hurry(&mut self, context: &mut Context<'_>, job_slot: JobSlot) {
        if let Some(job) = self.running.get_mut(&job_slot).filter(|job| !job.is_urgent) {
            job.is_urgent = true;
            context.outputs.push_back(Output::HurryJob { group: context.group.log.id, job_slot });
        }
    }

    /// Notes that a round of compaction has finished one of its output files. From now on it only
    /// reads the old files in `still_reads`.
    pub fn on_output_file(&mut self, still_reads: BTreeSet<DenseId>) {
        if let Some(job) = self.running.get_mut(&JobSlot::Rewrite) {
            job.reads = still_reads;
        }
    }

    /// Frees a job slot, since its job is over.
    pub fn on_finished(&mut self, job_slot: JobSlot) {
        self.running.remove(&job_slot);
    }

    /// Delays the next rewrite, since the last one has failed.
    pub fn on_rewrite_failed(&mut self, failure: &IoFailure, now: Time) {
        self.rewrites_not_before = now + PAUSE;
        if *failure == IoFailure::NoSpace {
            let needed_bytes = self.last_needed_bytes;
            self.no_room = Some(NoRoom { needed_bytes, until: now + NO_ROOM_WAIT });
        }
    }
}
