//! A producer: the requests that wait to be sent on its connection, and those that wait for a
//! response.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use anyhow::{Context, ensure};

use super::requests::{Answer, Requests};
use crate::args::SendArgs;
use crate::e2e::{Journey, stamp};
use crate::leaders::Leaders;
use crate::login::Denied;
use crate::net::connection::Connection;
use crate::pace::{Pace, Window};
use crate::payload::{Codec, Pool, Shape};
use crate::report::{Alike, Flow, Kind, RequestFailure};
use crate::routes::Share;
use crate::worker::{Client, Moved, Slot, Turn};
use hutong_protocol::kafka::error_code::ErrorCode;

/// Kafka's error codes after which a client must ask again who leads.
pub const STALE_ROUTES: [ErrorCode; 5] = [
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
];

/// What all producers of a topic have in common.
#[derive(Debug)]
pub struct Sending {
    pub leaders: Arc<Leaders>,
    pub requests: Requests,
    pub acks: i16,
    pub batch_records: u64,
    pub pool: Pool,
    /// How many more bytes may be sent altogether, if there is a limit.
    pub quota: Option<AtomicI64>,
    /// The run whose consumers measure the records. Each record carries when it was due.
    pub journey: Option<Arc<Journey>>,
}

impl Sending {
    /// Makes the batches and the head of the requests.
    ///
    /// # Errors
    /// A message, if the batches can't be made.
    pub fn new(args: &SendArgs, leaders: &Arc<Leaders>, codec: Codec) -> anyhow::Result<Sending> {
        let &SendArgs { record_bytes, batch_records, keys, .. } = args;
        let shape =
            Shape { record_bytes, batch_records, keys, source: args.payload.clone(), codec };
        let timeout_ms = args.request_timeout.as_millis() as i32;
        Ok(Sending {
            leaders: leaders.clone(),
            requests: Requests::new(&leaders.topic.name, args.acks.0, timeout_ms),
            acks: args.acks.0,
            batch_records: batch_records as u64,
            pool: Pool::new(&shape, leaders.partitions, args.seed)?,
            quota: None,
            journey: None,
        })
    }

    /// So many producers. Each begins at a different partition and with a different batch.
    pub fn producers(self, count: usize, pace: Pace) -> Vec<Slot> {
        let sending = Arc::new(self);
        let slot = |client| {
            let producer = Producer {
                sending: sending.clone(),
                partitions: Vec::new(),
                round: client,
                in_flight: VecDeque::new(),
                next_correlation: 0,
                next_answer: 0,
            };
            Slot::new(producer, &sending.leaders, Share::All { client }, pace)
        };
        (0..count).map(slot).collect()
    }

    /// Counts one request.
    fn one(&self, bytes: u64) -> Flow {
        Flow { requests: 1, batches: 1, records: self.batch_records, bytes }
    }

    /// Notes that the records of this many requests won't arrive, so that nobody waits for them.
    fn lost(&self, requests: u64) {
        if let Some(journey) = &self.journey {
            journey.lost(requests * self.batch_records);
        }
    }
}

/// Equal requests that are in flight.
#[derive(Debug)]
struct Sent {
    due: u64,
    /// The size of each request's batch in bytes.
    bytes: u32,
    count: u32,
}

/// A producer on one connection.
struct Producer {
    sending: Arc<Sending>,
    partitions: Vec<u32>,
    /// Counts requests. It decides which partition and which batch are next.
    round: usize,
    /// When each request was due that waits for a response. Equal requests are counted together.
    in_flight: VecDeque<Sent>,
    next_correlation: i32,
    next_answer: i32,
}

impl Producer {
    /// The partition and the batch of the next request. `None` if no key belongs to a partition of
    /// this broker.
    fn next<'a>(partitions: &[u32], round: &mut usize, pool: &'a Pool) -> Option<(u32, &'a [u8])> {
        for _ in 0..partitions.len() {
            let partition = partitions[*round % partitions.len()];
            let batch = pool.pick(partition as usize, *round);
            *round = round.wrapping_add(1);
            if let Some(batch) = batch {
                return Some((partition, batch));
            }
        }
        None
    }

    /// When the request of this response was due, and the size of its batch in bytes.
    fn answered(&mut self, answer: Answer) -> anyhow::Result<(u64, u64)> {
        let sent =
            self.in_flight.front_mut().context("it answered a request that was never sent")?;
        let got = answer.correlation_id;
        let next = self.next_answer;
        ensure!(got == next, "it answered request {got} before request {next}");
        let due = sent.due;
        let bytes = u64::from(sent.bytes);
        sent.count -= 1;
        if sent.count == 0 {
            self.in_flight.pop_front();
        }
        self.next_answer = self.next_answer.wrapping_add(1);
        Ok((due, bytes))
    }
}

impl Client for Producer {
    fn assign(&mut self, partitions: Vec<u32>) {
        self.partitions = partitions;
    }

    fn fill(&mut self, to: &mut Connection, turn: &mut Turn<'_>) {
        let sending = &*self.sending;
        let window = &mut *turn.window;
        if turn.ending || self.is_done() {
            return;
        }
        let mut left = window.room();
        while left > 0 && !to.is_full() {
            let Some((partition, batch)) =
                Producer::next(&self.partitions, &mut self.round, &sending.pool)
            else {
                window.due.clear();
                return;
            };
            let due = window.due.pop_front().unwrap_or(turn.now);
            let correlation = self.next_correlation;
            sending.requests.put_head(to.out(), correlation, partition as i32, batch.len());
            if let Some(journey) = &sending.journey {
                let at = to.out().len();
                to.out().extend_from_slice(batch);
                stamp(&mut to.out()[at..], journey.run, due);
                journey.sent(sending.batch_records);
            } else {
                to.put(batch);
            }
            if let Some(quota) = &sending.quota
                && quota.fetch_sub(batch.len() as i64, Ordering::Relaxed) <= batch.len() as i64
            {
                left = 1;
            }
            self.next_correlation = correlation.wrapping_add(1);
            left -= 1;
            let bytes = batch.len() as u32;
            if sending.acks == 0 {
                turn.interval.produced.add(sending.one(u64::from(bytes)));
                continue;
            }
            window.unanswered += 1;
            match self.in_flight.back_mut() {
                Some(sent) if sent.due == due && sent.bytes == bytes => sent.count += 1,
                _ => self.in_flight.push_back(Sent { due, bytes, count: 1 }),
            }
        }
    }

    fn take(&mut self, from: &mut Connection, turn: &mut Turn<'_>) -> anyhow::Result<()> {
        let Turn { now, window, interval, .. } = turn;
        let sending = self.sending.clone();
        let draining = sending.journey.as_ref().is_some_and(|journey| journey.is_draining());
        let mut alike = Alike::new(if draining { Kind::Draining } else { Kind::Produce }, *now);
        let mut has_moved = false;
        let result = from.frames(|frame| {
            let answer = sending.requests.read(frame)?;
            let (due, bytes) = self.answered(answer)?;
            window.unanswered -= 1;
            if answer.error.is_none() {
                interval.produced.add(sending.one(bytes));
                alike.add(interval, due, 1);
            } else {
                has_moved |= STALE_ROUTES.contains(&answer.error);
                interval.trouble(RequestFailure::Code(answer.error), 1);
                sending.lost(1);
                ensure!(answer.error != ErrorCode::TOPIC_AUTHORIZATION_FAILED, Denied::WRITE);
            }
            Ok(())
        });
        alike.record(interval);
        result?;
        ensure!(!has_moved, Moved);
        Ok(())
    }

    fn cut_off(&mut self, window: &mut Window) -> usize {
        self.in_flight.clear();
        self.next_answer = self.next_correlation;
        self.sending.lost(window.unanswered as u64);
        std::mem::take(&mut window.unanswered)
    }

    fn is_done(&self) -> bool {
        let quota = self.sending.quota.as_ref();
        quota.is_some_and(|left| left.load(Ordering::Relaxed) <= 0)
    }
}
