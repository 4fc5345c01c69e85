//! A consumer of a share group, with a thread and a connection of its own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::topic::{RETRY_PAUSE, Topic};
use hutong_client::cluster::Cluster;
use hutong_client::queue::member::QueueConsumer;
use hutong_client::queue::session::ShareSession;
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::is_final;
use hutong_protocol::kafka::share::Verdict;

const FETCH_BYTES: i32 = 1 << 20;
const FETCH_WAIT: Duration = Duration::from_millis(100);
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);
/// After so many fetches a worker goes on to its next partition, so that none is left waiting.
const FETCHES_PER_VISIT: usize = 1000;

/// The records of one fetch, and what became of them.
#[derive(Debug)]
pub struct Round {
    pub partition: i32,
    /// Each offset with its verdict, and the first byte of its key.
    pub verdicts: Vec<(i64, Verdict, Option<u8>)>,
    pub asked_at: Instant,
    /// When the records had come, and their verdicts weren't sent yet.
    pub held_at: Instant,
    pub is_confirmed: bool,
}

/// What all workers of a run have in common.
pub struct Work<'a> {
    pub topic: &'a Topic,
    pub group: &'a str,
    pub fetch_records: i32,
    /// The verdict on an offset, by the number of its delivery.
    pub judge: &'a (dyn Fn(i64, i16) -> Verdict + Sync),
    pub tell: &'a (dyn Fn(Round) + Sync),
    pub stop: &'a AtomicBool,
}

impl Work<'_> {
    /// Works until it is stopped, whatever happens to the brokers. It calls `joined` after its
    /// first try to join the group, so that others can wait for that.
    ///
    /// # Errors
    /// A refusal that won't pass.
    pub fn run(&self, number: usize, joined: impl FnOnce()) -> Result<()> {
        let mut member = QueueConsumer::new(self.group, &self.topic.name);
        let mut cluster = None;
        if let (Ok(member), Ok(mut reached)) = (&mut member, self.topic.reach()) {
            let until = Instant::now() + JOIN_TIMEOUT;
            while member.assigned.1.is_empty()
                && Instant::now() < until
                && member.keep_up(&mut reached).is_ok()
            {
                std::thread::sleep(RETRY_PAUSE);
            }
            cluster = Some(reached);
        }
        joined();
        let mut member = member?;
        for turn in (number..).take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            let reached = cluster.take().map_or_else(|| self.topic.reach(), Ok);
            match reached.and_then(|mut it| self.visit(&mut it, &mut member, turn).map(|()| it)) {
                Ok(it) => cluster = Some(it),
                Err(error) if is_final(&error) => return Err(error),
                Err(_) => std::thread::sleep(RETRY_PAUSE),
            }
        }
        cluster.iter_mut().zip([member]).for_each(|(cluster, member)| member.leave(cluster));
        Ok(())
    }

    /// Consumes one partition for a while.
    fn visit(
        &self,
        cluster: &mut Cluster,
        member: &mut QueueConsumer<'_>,
        turn: usize,
    ) -> Result<()> {
        member.keep_up(cluster)?;
        let (id, own) = member.assigned.clone();
        let partition = *own.get(turn % own.len().max(1)).context("no partition is assigned")?;
        let leader = Leaders::ask(cluster, &self.topic.name, false)?.of(partition)?;
        let mut session =
            ShareSession::new(cluster.dialer(leader)?.open()?, member.group, &member.id);
        let size = (self.fetch_records, FETCH_BYTES);
        // As Java's consumer does, a worker sends its verdicts with the next fetch.
        let mut held = None;
        let mut verdicts = Vec::new();
        for fetches in 0.. {
            let asked_at = Instant::now();
            let fetched =
                session.acknowledge_and_fetch(&verdicts, (id, vec![partition]), size, FETCH_WAIT);
            self.end(held.take(), fetched.is_ok());
            let acquired = match fetched {
                // A lock that has run out is no reason to give up.
                Err(_) if !verdicts.is_empty() => return Ok(()),
                fetched => fetched?,
            };
            verdicts.clear();
            for own in &acquired {
                let round = Round {
                    partition,
                    verdicts: Vec::new(),
                    asked_at,
                    held_at: Instant::now(),
                    is_confirmed: false,
                };
                let round = held.insert(round);
                verdicts = own.judge(&mut { u64::MAX }, |record, delivery| {
                    let verdict = (self.judge)(record.offset, delivery);
                    round.verdicts.push((
                        record.offset,
                        verdict,
                        record.key.and_then(|it| it.first().copied()),
                    ));
                    Ok(verdict)
                })?;
            }
            member.keep_up(cluster)?;
            let moves = acquired.is_empty() || fetches >= FETCHES_PER_VISIT;
            if self.stop.load(Ordering::Relaxed) || (moves && member.assigned.1 != [partition]) {
                break;
            }
        }
        self.end(held, verdicts.is_empty() || session.acknowledge(&verdicts).is_ok());
        session.close();
        Ok(())
    }

    fn end(&self, round: Option<Round>, is_confirmed: bool) {
        round.into_iter().for_each(|round| (self.tell)(Round { is_confirmed, ..round }));
    }
}
