//! The threads that check producers' batches against their schemas, one for each shard. Users write
//! the schemas, so no shard could bound the time of a check.
//!
//! Their queue needs no limit, since each shard limits the bytes that it has handed over. A check
//! that meets an unknown schema keeps no thread: it waits in the follower's queue, and then runs
//! again.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;

use super::follower::Waiter;
use super::verdict::{Judge, Knowledge};
use super::{LateQueue, SchemaMail, Schemas};
use crate::mail::{Mailbox, ShardMail};
use crate::os::host;
use hutong_core::shard::boundary::schemas::{RecordChecks, SchemaVerdict, UncheckedBatch};

/// The queue of the threads, and what they have counted.
#[derive(Debug, Default)]
pub(super) struct Checkers {
    jobs: LateQueue<CheckJob>,
    threads: AtomicUsize,
    waiting: AtomicU64,
    bytes: AtomicU64,
    passed: AtomicU64,
    refused: AtomicU64,
    undecided: AtomicU64,
}

/// The numbers of the checks so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckCounts {
    /// How many requests wait for their verdicts.
    pub waiting: u64,
    /// The size of the batches that have got a verdict.
    pub bytes: u64,
    pub passed: u64,
    pub refused: u64,
    /// The batches with an unknown schema that came while the registry's topic couldn't be read.
    pub undecided: u64,
}

/// The check of one request.
#[derive(Debug)]
pub(super) struct CheckJob {
    batches: Vec<UncheckedBatch>,
    asker: VerdictReceiver,
    step: CheckAttempt,
}

/// Who gets the verdicts of a check.
#[derive(Debug)]
pub(super) enum VerdictReceiver {
    Shard {
        number: u64,
        mailbox: Mailbox,
    },
    /// A caller that tries its records before it sends them.
    Trial(flume::Sender<Vec<SchemaVerdict>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckAttempt {
    First,
    /// The node has read the topic to its end since the job came.
    Confirmed,
    /// The node has tried that in vain.
    Unconfirmed,
}

impl Schemas {
    /// Begins a check, and the threads if it is the first. It must be called on a shard's thread.
    pub(super) fn check(&self, batches: Vec<UncheckedBatch>, asker: VerdictReceiver) {
        let checkers = &self.0.checkers;
        let job = CheckJob { batches, asker, step: CheckAttempt::First };
        checkers.waiting.fetch_add(1, Ordering::Relaxed);
        if self.spawn_follower() && self.spawn_checkers() {
            return checkers.jobs.push(job);
        }
        let verdicts = vec![SchemaVerdict::Unknown; job.batches.len()];
        checkers.finish(job, verdicts);
    }

    /// Checks a batch as its topic's leader would. It doesn't block. The caller must limit how many
    /// bytes it has under way.
    pub async fn try_batch(&self, bytes: Bytes, checks: RecordChecks) -> SchemaVerdict {
        let (reply, verdicts) = flume::bounded(1);
        let batch = UncheckedBatch { bytes, checks };
        self.0
            .link
            .tell_first_shard(ShardMail::Schemas(Box::new(SchemaMail::Try { batch, reply })));
        let verdicts = verdicts.recv_async().await.unwrap_or_default();
        verdicts.into_iter().next().unwrap_or(SchemaVerdict::Unknown)
    }

    /// Repeats a check after the follower has read the topic to its end, or has failed to.
    pub(super) fn check_again(&self, job: CheckJob, is_confirmed: bool) {
        let step = if is_confirmed { CheckAttempt::Confirmed } else { CheckAttempt::Unconfirmed };
        self.0.checkers.jobs.push(CheckJob { step, ..job });
    }

    /// The numbers of the checks. `None` if there has been none.
    pub fn check_counts(&self) -> Option<CheckCounts> {
        let Checkers { threads, waiting, bytes, passed, refused, undecided, .. } = &self.0.checkers;
        let [waiting, bytes, passed, refused, undecided] =
            [waiting, bytes, passed, refused, undecided].map(|count| count.load(Ordering::Relaxed));
        let counts = CheckCounts { waiting, bytes, passed, refused, undecided };
        (threads.load(Ordering::Relaxed) > 0).then_some(counts)
    }

    /// Starts the threads that are missing. Returns whether any runs.
    fn spawn_checkers(&self) -> bool {
        let work: fn(Schemas) = |schemas| {
            // A shard that shares the CPU comes first, so that other topics aren't delayed.
            host::lower_thread_priority();
            schemas.0.checkers.jobs.receiver.iter().for_each(|job| schemas.run(job));
        };
        self.spawn("schema-checks", &self.0.checkers.threads, self.0.link.shard_count(), work)
    }

    fn run(&self, job: CheckJob) {
        let knowledge = if job.step == CheckAttempt::Confirmed {
            Knowledge::Current
        } else {
            Knowledge::MaybeBehind
        };
        let view = self.view();
        let mut judge = Judge::new(&view.registry, knowledge);
        let mut verdicts = Vec::with_capacity(job.batches.len());
        for batch in &job.batches {
            match judge.batch(batch) {
                SchemaVerdict::Unknown if job.step == CheckAttempt::First => {
                    return self.0.waiters.push(Waiter::Check(job));
                }
                verdict => verdicts.push(verdict),
            }
        }
        self.0.checkers.finish(job, verdicts);
    }
}

impl Checkers {
    fn finish(&self, CheckJob { batches, asker, .. }: CheckJob, verdicts: Vec<SchemaVerdict>) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        let (number, mailbox) = match asker {
            VerdictReceiver::Shard { number, mailbox } => (number, mailbox),
            VerdictReceiver::Trial(caller) => return caller.send(verdicts).unwrap_or_default(),
        };
        for (batch, verdict) in batches.into_iter().zip(&verdicts) {
            let count = match verdict {
                SchemaVerdict::Passed => &self.passed,
                SchemaVerdict::Mismatch { .. } | SchemaVerdict::Unreadable(_) => &self.refused,
                SchemaVerdict::Unknown => &self.undecided,
            };
            count.fetch_add(1, Ordering::Relaxed);
            self.bytes.fetch_add(batch.bytes.len() as u64, Ordering::Relaxed);
        }
        // A shard that no longer receives messages has stopped.
        let checked = SchemaMail::Checked { number, verdicts };
        let _ = mailbox.unbounded_send(ShardMail::Schemas(Box::new(checked)));
    }
}
