//! The *runners*: the worker's threads that run jobs. A runner tries one job, as often as the
//! circuit breaker allows, until the job's record is accepted, released or rejected.

use std::sync::Mutex;
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use anyhow::{Error, Result};

use super::board::{Board, RunnableJob};
use super::breaker::{Delivery, FAILED_JOBS_MAX, RecordId, Turn};
use super::exec::Exec;
use super::guard::Guard;
use super::lease::{LOST, Lease};
use super::post::url::Url;
use super::post::{Post, request};
use super::task::{Ending, JobOutcome, Task};
use crate::complain;
use crate::consume::ConsumeArgs;
use crate::consume::printer::RecordPrinter;
use hutong_client::records::{FETCH_DECOMPRESSED_BYTES_MAX, Record};
use hutong_protocol::kafka::share::Verdict;

/// How often a waiting job asks the circuit breaker whether it may run.
const TURN_INTERVAL: Duration = Duration::from_millis(20);
/// The shortest time between two log lines which say that jobs wait for the endpoint.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A record that is ready for a command or an endpoint.
struct DeliveredTask {
    task: Task,
    offset: i64,
    /// Which delivery of the record this is, counted from 1.
    number: u32,
}

/// Runs jobs with the command of `--exec` or the endpoint of `--post`.
pub struct Runner<'a> {
    board: &'a Board,
    args: &'a ConsumeArgs,
    topic: &'a str,
    /// Formats records. The printer's lock also lets only one batch be decompressed at a time.
    printer: Mutex<RecordPrinter>,
    exec: Option<Exec<'a>>,
    pub post: Option<Post<'a>>,
    /// When the log has last said that jobs wait.
    logged: Mutex<Option<Instant>>,
}

impl<'a> Runner<'a> {
    pub fn new(
        args: &'a ConsumeArgs,
        endpoint: Option<&'a Url>,
        printer: RecordPrinter,
        board: &'a Board,
    ) -> Result<Runner<'a>> {
        let timeout = args.job_timeout.unwrap_or(Duration::MAX);
        let exec = |line| Guard::start().map(|guard| Exec { line, timeout, guard });
        Ok(Runner {
            board,
            args,
            topic: &args.topics[0],
            printer: Mutex::new(printer),
            exec: args.exec.as_deref().map(exec).transpose()?,
            post: endpoint.map(|url| Post::new(board, url, args)).transpose()?,
            logged: Mutex::default(),
        })
    }

    /// Starts a thread that runs one job after the other until the worker ends. A waiting job keeps
    /// its thread, so a thread that takes a job starts another one if none is idle.
    pub fn start<'s>(&'s self, scope: &'s Scope<'s, '_>) {
        let run = move || {
            while let Some(work) = self.board.next_job() {
                if work.takes_last_runner {
                    self.start(scope);
                }
                if let Err(error) = self.run_job(&work) {
                    self.board.lock().fail(error);
                    // When an error ends the worker during a job, the job's records are released
                    // explicitly. Every broker delays their next delivery after a release, but not
                    // every broker does after the end of a share session.
                    self.board.finish(work.id, work.records.all(Verdict::Release), 0);
                }
            }
        };
        if let Err(error) = thread::Builder::new().spawn_scoped(scope, run) {
            self.board.lock().fail(Error::new(error).context("can't start a thread: lower --jobs"));
        }
    }

    /// Fails if the guard process, which kills the commands of a dead worker, is gone.
    pub fn check_guard(&self) -> Result<()> {
        self.exec.iter().try_for_each(|exec| exec.guard.check())
    }

    fn run_job(&self, RunnableJob { id, records, lease, .. }: &RunnableJob) -> Result<()> {
        let mut printer = self.printer.lock().expect("nothing panics");
        let partition = records.partition;
        let left = printer.records_left();
        let mut found = None;
        let verdicts =
            records.judge(&mut { FETCH_DECOMPRESSED_BYTES_MAX }, |record, delivery| {
                if printer.has_enough() || lease.is_lost() {
                    return Ok(Verdict::Release);
                }
                let task = self.task(&mut printer, partition, record, delivery)?;
                let number = delivery.unsigned_abs().into();
                found = Some(DeliveredTask { task, offset: record.offset, number });
                Ok(Verdict::Accept)
            })?;
        let count = left - printer.records_left();
        drop(printer);
        let Some(DeliveredTask { task, offset, number }) = found else {
            self.board.finish(*id, verdicts, count);
            return Ok(());
        };
        let record = RecordId { partition, offset };
        let limit = self.board.lock().policy.limit();
        let delivery = Delivery { record, number, limit };
        self.board.lock().breaker.add(*id, delivery, Instant::now());
        let (verdict, why) = self.run_tries(*id, &task, lease);
        self.board.finish(*id, records.all(verdict), count);
        if verdict != Verdict::Accept {
            let fate = self.board.lock().policy.fate(delivery, verdict == Verdict::Reject);
            let which = format!("offset {offset} of partition {partition}");
            complain(&format!("delivery {number} of {which} has failed ({why}){fate}"));
        }
        Ok(())
    }

    /// Tries a job until its record is to be accepted, released or rejected. Returns that verdict,
    /// and its reason for the log.
    fn run_tries(&self, id: u64, task: &Task, lease: &Lease) -> (Verdict, String) {
        let mut last: Option<JobOutcome> = None;
        loop {
            if lease.is_lost() {
                return (Verdict::Release, LOST.into());
            }
            let mut state = self.board.lock();
            // A worker that stops still runs the jobs that it has just fetched.
            let turn = match &last {
                Some(_) if state.is_stopping => Turn::Release,
                _ => state.breaker.turn(id, Instant::now()),
            };
            let is_stopping = state.is_stopping;
            drop(state);
            match (turn, &last) {
                (Turn::Run, _) => {}
                (Turn::Wait, _) if !is_stopping => {
                    thread::sleep(TURN_INTERVAL);
                    continue;
                }
                (_, Some(last)) => return (Verdict::Release, last.why.clone()),
                (_, None) => return (Verdict::Release, "the worker stops before its turn".into()),
            }
            let outcome = self.try_once(task, lease);
            self.note(id, &outcome);
            match outcome.ending {
                Ending::Accepted => return (Verdict::Accept, outcome.why),
                Ending::Rejected => return (Verdict::Reject, outcome.why),
                Ending::Abandoned => return (Verdict::Release, outcome.why),
                _ => last = Some(outcome),
            }
        }
    }

    fn try_once(&self, task: &Task, lease: &Lease) -> JobOutcome {
        let outcome = match (&self.exec, &self.post) {
            (Some(exec), _) => exec.run(task, lease),
            (_, Some(post)) => Ok(post.run(task, lease)),
            _ => unreachable!("a printed record is no task"),
        };
        outcome.unwrap_or_else(|error| {
            self.board.lock().fail(error);
            JobOutcome::new(Ending::Abandoned, "the command wasn't run to its end")
        })
    }

    /// Reports a try's outcome to the circuit breaker, and logs a line if the breaker opens or
    /// closes.
    fn note(&self, id: u64, outcome: &JobOutcome) {
        let mut was_open = false;
        let is_open = self.board.change(|state| {
            was_open = state.breaker.is_open();
            state.breaker.on_outcome(id, outcome, Instant::now());
            state.check_outage(&outcome.why);
            state.breaker.is_open()
        });
        // While the endpoint's port is down, the thread that watches the port already logs that
        // jobs wait, so no second line is logged.
        if outcome.ending.is_refusal() && !self.board.lock().breaker.is_port_down() {
            self.tell_of_waiting(&outcome.why);
        }
        match (was_open, is_open) {
            (false, true) => complain(&format!(
                "{FAILED_JOBS_MAX} different jobs have failed and none succeeds ({}); the worker \
                 stops fetching, and probes with single jobs",
                outcome.why
            )),
            (true, false) => complain("a job has succeeded, so the worker fetches again"),
            _ => {}
        }
    }

    fn tell_of_waiting(&self, why: &str) {
        let mut logged = self.logged.lock().expect("nothing panics");
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            complain(&format!("a job isn't taken ({why}); jobs wait for the endpoint"));
        }
    }

    fn task(
        &self,
        printer: &mut RecordPrinter,
        partition: i32,
        record: &Record<'_>,
        delivery: i16,
    ) -> Result<Task> {
        let mut fields = vec![
            ("Topic", self.topic.to_owned()),
            ("Partition", partition.to_string()),
            ("Offset", record.offset.to_string()),
            ("Delivery", delivery.to_string()),
        ];
        if self.post.is_some() && !self.args.json {
            fields.extend(request::fields(record));
        }
        Ok(Task { input: printer.shape(self.topic, partition, record)?, fields })
    }
}
