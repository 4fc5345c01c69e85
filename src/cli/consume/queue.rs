//! `hutong consume --queue`: a consumer of a share group.
//!
//! It is one thread that asks the brokers in turn. So it never has a record locked that it isn't
//! working on, which another consumer could have had meanwhile.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result};

use super::printer::{Printer, check_reader};
use super::topics::Topics;
use super::{ConsumeArgs, exec};
use crate::cli::complain;
use crate::cli::limits::{CONSOLE_DECOMPRESSED_BYTES_MAX, CONSOLE_FETCH_BYTES};
use crate::cli::output::StdoutClosed;
use hutong_client::cluster::{Cluster, topic};
use hutong_client::connection::{ClientError, code_of};
use hutong_client::group::settings::settings;
use hutong_client::queue::describe::{alter_starts, queues, sum};
use hutong_client::queue::member::Member;
use hutong_client::queue::session::{Acquired, Session};
use hutong_client::records::Record;
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::{Interrupted, Patience, TICK, is_final};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::Verdict;

/// How long all brokers together wait for records in one round, and each of them at least.
const ROUND_WAIT: Duration = Duration::from_millis(300);
const BROKER_WAIT_MIN: Duration = Duration::from_millis(20);

/// How many records are printed for one acknowledgement at most.
const RECORDS_PER_FETCH: u64 = 500;

/// After this many rounds in which only dead letters are missing, the user is told.
const DYING_ROUNDS: u32 = 10;

struct Worker<'a> {
    args: &'a ConsumeArgs,
    cluster: Cluster,
    patience: Patience,
    member: Member<'a>,
    printer: Printer,
    /// `None` if they must be looked for again.
    leaders: Option<Leaders>,
    sessions: BTreeMap<i32, Session>,
    /// Whether the last round has found records.
    is_busy: bool,
    dying_rounds: u32,
}

/// Consumes until the options or a signal end it. Records that it still has are released then.
pub fn run(
    args: &ConsumeArgs,
    group: &str,
    mut cluster: Cluster,
    patience: Patience,
) -> Result<()> {
    let (mut topics, _) = Topics::wait_for(args, &mut cluster, &patience)?;
    let (_, leaders) = topics.found.pop_first().expect("it has waited for one");
    let begun = patience.retry(|| begin(args, group, &mut cluster, &leaders));
    begun.map_err(|error| match error.downcast_ref() {
        Some(ClientError::Unsupported { .. }) => error.context(
            "queues need level 3 of a Hutong cluster ('hutong cluster upgrade'), or Kafka 4.2",
        ),
        _ => error,
    })?;
    let (member, printer) = (Member::new(group, &args.topics[0])?, Printer::new(args)?);
    let (leaders, sessions) = (Some(leaders), BTreeMap::new());
    let mut worker = Worker {
        args,
        cluster,
        patience,
        member,
        printer,
        leaders,
        sessions,
        is_busy: true,
        dying_rounds: 0,
    };
    let outcome = worker.work();
    worker.sessions.into_values().for_each(Session::close);
    worker.member.leave(&mut worker.cluster);
    match outcome {
        Err(error) if error.is::<Interrupted>() || error.is::<StdoutClosed>() => Ok(()),
        outcome => outcome,
    }
}

/// Lets a group that is new to the topic begin at `--from`, unless its settings say where.
fn begin(args: &ConsumeArgs, group: &str, cluster: &mut Cluster, leaders: &Leaders) -> Result<()> {
    if queues(cluster, group)?.keys().any(|(name, _)| name.as_str() == args.topics[0]) {
        return Ok(());
    }
    let own = settings(cluster, group)?.unwrap_or_default();
    if own.iter().any(|setting| setting.name.as_str() == "share.auto.offset.reset") {
        return Ok(());
    }
    let partitions = Vec::from_iter(0..leaders.count());
    let starts = args.from.find(cluster, &args.topics[0], &partitions, false)?;
    let starts =
        starts.into_iter().map(|(number, start)| ((topic(&args.topics[0]), number), start));
    let Err(error) = alter_starts(cluster, group, &starts.collect()) else { return Ok(()) };
    if code_of(&error) != Some(ErrorCode::NON_EMPTY_GROUP) {
        return Err(error);
    }
    // Unless another consumer of this topic was faster, the members read other topics.
    if queues(cluster, group)?.keys().all(|(name, _)| name.as_str() != args.topics[0]) {
        complain("the group has members, so it begins where its share.auto.offset.reset says");
    }
    Ok(())
}

impl Worker<'_> {
    fn work(&mut self) -> Result<()> {
        while !self.printer.has_enough() {
            let mut trouble = self.member.keep_up(&mut self.cluster).err();
            let brokers = self.brokers(&mut trouble);
            let wait = (ROUND_WAIT / brokers.len().max(1) as u32).max(BROKER_WAIT_MIN);
            let wait = if std::mem::take(&mut self.is_busy) { Duration::ZERO } else { wait };
            if brokers.is_empty() {
                self.patience.check_stop()?;
                std::thread::sleep(TICK);
            }
            for (broker, partitions) in brokers {
                self.patience.check_stop()?;
                if self.args.exec.is_none() {
                    check_reader()?;
                }
                trouble = self.visit(broker, partitions, wait)?.or(trouble);
            }
            if self.args.until_end && !self.is_busy && trouble.is_none() {
                match self.is_finished() {
                    Ok(true) => break,
                    finished => trouble = finished.err(),
                }
            }
            match trouble {
                Some(error) if !self.is_busy || is_final(&error) => self.patience.bear(error)?,
                _ => self.patience.reset(),
            }
        }
        Ok(())
    }

    /// The assigned partitions by their leaders. One without a leader holds up no other.
    fn brokers(&mut self, trouble: &mut Option<Error>) -> BTreeMap<i32, Vec<i32>> {
        let mut brokers = BTreeMap::<_, Vec<_>>::new();
        let leaders = match self.leaders.take().filter(|leaders| !leaders.is_old()) {
            Some(leaders) => Ok(leaders),
            None => Leaders::ask(&mut self.cluster, &self.args.topics[0], false),
        };
        let Ok(leaders) = leaders.map_err(|error| *trouble = Some(error)) else { return brokers };
        for partition in &self.member.assigned.1 {
            match leaders.of(*partition) {
                Ok(broker) => brokers.entry(broker).or_default().push(*partition),
                Err(error) => *trouble = Some(error),
            }
        }
        self.leaders = trouble.is_none().then_some(leaders);
        self.sessions.retain(|broker, _| brokers.contains_key(broker));
        brokers
    }

    /// Fetches from one broker, and works on what it gets. Returns trouble that may pass as `Some`.
    fn visit(
        &mut self,
        broker: i32,
        partitions: Vec<i32>,
        wait: Duration,
    ) -> Result<Option<Error>> {
        let most = if self.args.exec.is_some() { 1 } else { RECORDS_PER_FETCH };
        let size = (most.min(self.printer.records_left()) as i32, CONSOLE_FETCH_BYTES);
        if size.0 == 0 {
            return Ok(None);
        }
        let session = match self.sessions.remove(&broker) {
            Some(session) => Ok(session),
            None => self
                .cluster
                .dialer(broker)
                .and_then(|it| Ok(Session::new(it.open()?, &self.member))),
        };
        let partitions = (self.member.assigned.0, partitions);
        let fetched = session.and_then(|mut it| Ok((it.fetch(partitions, size, wait)?, it)));
        let (acquired, mut session) = match fetched {
            Ok(fetched) => fetched,
            Err(error) => {
                self.leaders = None;
                return Ok(Some(error));
            }
        };
        let mut verdicts = Vec::new();
        for own in &acquired {
            self.is_busy = true;
            let mut bytes_left = CONSOLE_DECOMPRESSED_BYTES_MAX;
            let each =
                |record: &Record<'_>, delivery| self.take(&mut session, own, record, delivery);
            verdicts.extend(own.judge(&mut bytes_left, each)?);
        }
        self.printer.flush()?;
        match if verdicts.is_empty() { Ok(()) } else { session.acknowledge(&verdicts) } {
            Ok(()) => drop(self.sessions.insert(broker, session)),
            Err(error) => complain(&format!("records may be delivered again: {error:#}")),
        }
        Ok(None)
    }

    /// Prints a record, or runs the command for it.
    fn take(
        &mut self,
        session: &mut Session,
        own: &Acquired,
        record: &Record<'_>,
        delivery: i16,
    ) -> Result<Verdict> {
        let (partition, offset) = (own.partition, record.offset);
        let line = match &self.args.exec {
            _ if self.printer.has_enough() => return Ok(Verdict::Release),
            Some(line) => line,
            None => {
                return self
                    .printer
                    .print(&self.args.topics[0], partition, record)
                    .map(|_| Verdict::Accept);
            }
        };
        let variables = [
            ("HUTONG_TOPIC", self.args.topics[0].clone()),
            ("HUTONG_PARTITION", partition.to_string()),
            ("HUTONG_OFFSET", offset.to_string()),
            ("HUTONG_DELIVERY", delivery.to_string()),
        ];
        let which = format!("offset {offset} of partition {partition}");
        let mut renewed = Some(Instant::now());
        let status = exec::run(
            line,
            self.printer.shape(&self.args.topics[0], partition, record)?,
            variables,
            || {
                // A heartbeat that fails is tried again, and the lock doesn't depend on it.
                let _ = self.member.keep_up(&mut self.cluster);
                if renewed.is_some_and(|at| at.elapsed() >= session.lock / 3) {
                    let renewal =
                        session.acknowledge(&[(partition, offset, offset, Verdict::Renew)]);
                    let say =
                        |error| complain(&format!("can't renew the lock on {which}: {error:#}"));
                    renewed = renewal.map(|()| Instant::now()).map_err(say).ok();
                }
            },
        )?;
        let verdict = exec::verdict_of(status)?;
        if verdict != Verdict::Accept {
            complain(&format!("delivery {delivery} of {which} has failed ({status})"));
        }
        Ok(verdict)
    }

    /// Whether the group has finished all records of the topic. Kafka doesn't tell, so there a
    /// round without records counts.
    fn is_finished(&mut self) -> Result<bool> {
        let mut own = queues(&mut self.cluster, self.member.group).context("can't read the lag")?;
        own.retain(|(name, _), _| name.as_str() == self.args.topics[0]);
        if own.is_empty() || own.values().any(|queue| queue.start.is_none()) {
            return Ok(false);
        }
        let Some(state) = sum(own.values()) else { return Ok(!self.member.assigned.1.is_empty()) };
        self.dying_rounds += u32::from(state.dying > 0);
        if state.dying > 0 && self.dying_rounds == DYING_ROUNDS {
            complain("records wait for their dead letters; the broker's log says what is missing");
        }
        Ok(state.lag == 0)
    }
}
