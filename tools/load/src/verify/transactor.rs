//! One transactional producer. It ends its transactions in all the ways that a client can, and
//! records what it was told about each.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch;

use super::evidence::{Outcome, Transaction, Write};
use super::isolation::Undecided;
use super::producer::Plan;
use super::record::{Stamp, batch};
use crate::transactional::{Application, Batch, Call, Driver, Failure, Producer};
use hutong_client::records::now_ms;

/// How long to wait for sockets at most.
const IDLE_WAIT: Duration = Duration::from_millis(50);
/// How many partitions get a batch at once, at most.
const PARTITIONS_MAX: usize = 4;
/// How long a transaction stays open without need. A consumer that is shown its records too early
/// has time to read them then.
const LINGER: Duration = Duration::from_millis(10);
/// The errors by which a broker says that it has not carried out a commit.
const NOT_COMMITTED: [ErrorCode; 5] = [
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::TRANSACTION_ABORTABLE,
];

/// A producer of transactions.
pub struct Transactor {
    plan: Plan,
    undecided: Arc<Undecided>,
    /// The next sequence for each partition.
    sequences: Vec<u64>,
    /// The batches of the open transaction.
    open: Vec<Write>,
    /// Whether a new instance has taken over, so that the open transaction must not commit.
    is_fenced: bool,
    ended: Vec<Transaction>,
    /// When the rate allows the next transaction.
    due: Instant,
}

impl Transactor {
    /// A producer that hasn't sent anything yet.
    pub fn new(plan: Plan, undecided: Arc<Undecided>) -> Transactor {
        Transactor {
            sequences: vec![0; plan.leaders.partitions],
            open: Vec::new(),
            is_fenced: false,
            ended: Vec::new(),
            due: Instant::now(),
            plan,
            undecided,
        }
    }

    /// Runs transactions until the planned end, and returns them.
    ///
    /// # Errors
    /// The system can't wait for sockets, or the broker refuses the login, the id or the topic.
    pub fn run(mut self, mut driver: Driver) -> anyhow::Result<Vec<Transaction>> {
        driver.wake();
        while driver.busy() > 0 {
            driver.turn(&mut self, IDLE_WAIT)?;
        }
        Ok(self.ended)
    }

    /// Begins a transaction, if one is due.
    fn begin(&mut self, producer: &mut Producer) -> Call {
        let now = Instant::now();
        if self.plan.is_over() {
            return Call::Rest;
        }
        if now < self.due {
            return Call::Sleep(self.due.min(now + IDLE_WAIT));
        }
        self.due = now;
        self.send(producer)
    }

    fn send(&mut self, producer: &mut Producer) -> Call {
        let Plan { run, number, .. } = self.plan;
        let count = self.plan.args.batch_records as u32;
        let record_bytes = self.plan.args.record_bytes;
        let any = |_| fastrand::u32(..self.plan.leaders.partitions as u32);
        let mut partitions: Vec<u32> = (0..fastrand::usize(1..=PARTITIONS_MAX)).map(any).collect();
        partitions.sort_unstable();
        partitions.dedup();
        let batches = partitions.into_iter().map(|partition| {
            let sequence = self.sequences[partition as usize];
            self.sequences[partition as usize] += u64::from(count);
            self.open.push(Write { partition, sequence, count, offset: None });
            if let Some(rate) = self.plan.rate {
                self.due += Duration::from_secs_f64((f64::from(count) / rate).min(1e9));
            }
            let first = Stamp { run, producer: number, partition, sequence };
            let plain =
                batch(first, count, record_bytes, now_ms(), record_batch::BatchProducer::NONE);
            producer.batch(partition, plain)
        });
        Call::Send(batches.collect())
    }

    fn note_offsets(&mut self, batches: &[Batch]) {
        for batch in batches {
            if let Some(write) = self.open.iter_mut().rfind(|it| it.partition == batch.partition) {
                write.offset = batch.offset;
            }
        }
    }

    /// Chooses what happens next to the open transaction.
    fn go_on(&mut self, producer: &mut Producer) -> Call {
        let call = match fastrand::u8(..100) {
            0..30 => return self.send(producer),
            30..35 => return Call::Sleep(Instant::now() + LINGER),
            _ if self.is_fenced => Call::End { commit: true },
            35..37 => return Call::Fence,
            37..39 => return self.start_anew(Outcome::Aborted),
            39..41 => Call::CommitBlindly,
            41..53 => Call::End { commit: false },
            _ => Call::End { commit: true },
        };
        self.undecided.release(self.plan.number, &self.open);
        call
    }

    /// Leaves the open transaction to a new instance of the producer.
    fn start_anew(&mut self, outcome: Outcome) -> Call {
        self.end(outcome);
        Call::Init
    }

    fn end(&mut self, outcome: Outcome) {
        self.undecided.release(self.plan.number, &self.open);
        let transaction = Transaction { outcome, writes: std::mem::take(&mut self.open) };
        match outcome {
            Outcome::Committed => self.plan.progress.count(transaction.records(), 0),
            Outcome::Unknown => self.plan.progress.count(0, transaction.records()),
            Outcome::Aborted | Outcome::CommittedWhenFenced => {}
        }
        self.ended.push(transaction);
        self.is_fenced = false;
    }
}

impl Application for Transactor {
    fn next(
        &mut self,
        _: usize,
        producer: &mut Producer,
        last: Call,
        result: Result<(), Failure>,
    ) -> anyhow::Result<Call> {
        if let Call::Send(batches) = &last {
            self.note_offsets(batches);
        }
        // Once records are committed, a refusal is an outcome like others, and is checked.
        if let Err(failure @ Failure::Refused { code, .. }) = result
            && !NOT_COMMITTED.contains(&code)
            && !self.is_fenced
            && self.plan.progress.acknowledged() == 0
        {
            return Err(failure.fatal(producer));
        }
        Ok(match (last, result) {
            (Call::Init, Err(_)) if self.plan.is_over() => Call::Rest,
            (Call::Rest, _) | (Call::Init, Err(_)) => Call::Init,
            (Call::End { commit: true }, Ok(())) if self.is_fenced => {
                self.start_anew(Outcome::CommittedWhenFenced)
            }
            (Call::End { commit }, Ok(())) => {
                self.end(if commit { Outcome::Committed } else { Outcome::Aborted });
                self.begin(producer)
            }
            (Call::End { commit: true }, Err(failure)) if !self.is_fenced => {
                self.start_anew(outcome_of_commit(failure))
            }
            (Call::CommitBlindly, _) => self.start_anew(Outcome::Unknown),
            (_, Err(_)) => self.start_anew(Outcome::Aborted),
            (_, Ok(())) if self.open.is_empty() => self.begin(producer),
            (last, Ok(())) => {
                self.is_fenced |= matches!(last, Call::Fence);
                self.go_on(producer)
            }
        })
    }
}

/// What is known about a transaction whose commit has failed.
fn outcome_of_commit(failure: Failure) -> Outcome {
    match failure {
        Failure::Refused { code, repeated: false } if NOT_COMMITTED.contains(&code) => {
            Outcome::Aborted
        }
        _ => Outcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_refusal_of_the_first_try_proves_that_a_commit_has_failed() {
        let refused = |code, repeated| outcome_of_commit(Failure::Refused { code, repeated });
        assert_eq!(refused(ErrorCode::PRODUCER_FENCED, false), Outcome::Aborted);
        assert_eq!(refused(ErrorCode::PRODUCER_FENCED, true), Outcome::Unknown);
        assert_eq!(refused(ErrorCode::UNKNOWN_SERVER_ERROR, false), Outcome::Unknown);
        assert_eq!(outcome_of_commit(Failure::GaveUp(None)), Outcome::Unknown);
    }
}
