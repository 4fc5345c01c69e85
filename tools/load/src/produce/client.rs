//! A producer: the requests that wait to be sent on its connection, and those that wait for a
//! response.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use super::requests::{Answer, Requests};
use crate::e2e::{Journey, stamp};
use crate::login::Denied;
use crate::net::connection::Connection;
use crate::pace::Pace;
use crate::payload::Pool;
use crate::report::{Flow, Interval, Kind, Trouble};
use crate::worker::{Client, Leads, UNSENT_BYTES_MAX};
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
    pub requests: Requests,
    pub pace: Pace,
    pub acks: i16,
    pub batch_records: u64,
    pub pool: Pool,
    /// How many more bytes may be sent altogether, if there is a limit.
    pub quota: Option<AtomicI64>,
    /// The run whose consumers measure the records. Each record carries when it was due.
    pub journey: Option<Arc<Journey>>,
}

impl Sending {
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
pub struct Producer {
    sending: Arc<Sending>,
    partitions: Vec<u32>,
    /// Counts requests. It decides which partition and which batch are next.
    round: usize,
    /// In an open loop, when each request was due that hasn't been sent yet.
    due: VecDeque<u64>,
    /// How many requests wait for a response.
    unanswered: usize,
    /// When each of these requests was due. Equal requests are counted together.
    in_flight: VecDeque<Sent>,
    next_correlation: i32,
    next_answer: i32,
}

impl Producer {
    /// `number` is the number of this producer among all. Each begins at a different partition and
    /// with a different batch.
    pub fn new(number: usize, sending: Arc<Sending>) -> Producer {
        Producer {
            sending,
            partitions: Vec::new(),
            round: number,
            due: VecDeque::new(),
            unanswered: 0,
            in_flight: VecDeque::new(),
            next_correlation: 0,
            next_answer: 0,
        }
    }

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
    fn answered(&mut self, answer: Answer) -> io::Result<(u64, u64)> {
        let Some(sent) = self.in_flight.front_mut() else {
            return Err(invalid("it answered a request that was never sent".into()));
        };
        if answer.correlation_id != self.next_answer {
            let (got, next) = (answer.correlation_id, self.next_answer);
            return Err(invalid(format!("it answered request {got} before request {next}")));
        }
        let (due, bytes) = (sent.due, u64::from(sent.bytes));
        sent.count -= 1;
        if sent.count == 0 {
            self.in_flight.pop_front();
        }
        self.next_answer = self.next_answer.wrapping_add(1);
        self.unanswered -= 1;
        Ok((due, bytes))
    }
}

impl Client for Producer {
    fn assign(&mut self, partitions: Vec<u32>) {
        self.partitions = partitions;
    }

    fn fill(&mut self, to: &mut Connection, now: u64, ending: bool, interval: &mut Interval) {
        let sending = &*self.sending;
        if ending || self.is_done() {
            return;
        }
        let mut left = sending.pace.left(self.due.len(), self.unanswered);
        while left > 0 && to.unsent() < UNSENT_BYTES_MAX {
            let Some((partition, batch)) =
                Producer::next(&self.partitions, &mut self.round, &sending.pool)
            else {
                self.due.clear();
                return;
            };
            let due = self.due.pop_front().unwrap_or(now);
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
                interval.produced.add(sending.one(u64::from(bytes)));
                continue;
            }
            self.unanswered += 1;
            match self.in_flight.back_mut() {
                Some(sent) if sent.due == due && sent.bytes == bytes => sent.count += 1,
                _ => self.in_flight.push_back(Sent { due, bytes, count: 1 }),
            }
        }
    }

    fn take(
        &mut self,
        from: &mut Connection,
        now: u64,
        interval: &mut Interval,
    ) -> io::Result<Leads> {
        let mut leads = Leads::AsBefore;
        // Responses to requests that were due at the same moment are recorded together.
        let mut alike = (0, 0);
        let sending = self.sending.clone();
        let journey = sending.journey.as_ref();
        let draining = journey.is_some_and(|journey| journey.is_draining());
        let kind = if draining { Kind::Draining } else { Kind::Produce };
        let result = from.frames(|frame| {
            let answer = sending.requests.read(frame)?;
            let (due, bytes) = self.answered(answer)?;
            if answer.error != 0 {
                if STALE_ROUTES.contains(&ErrorCode(answer.error)) {
                    leads = Leads::Elsewhere;
                }
                interval.trouble(Trouble::Code(answer.error), 1);
                sending.lost(1);
                if ErrorCode(answer.error) == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
                    return Err(io::Error::other(Denied::WRITE));
                }
                return Ok(());
            }
            interval.produced.add(sending.one(bytes));
            if alike.0 != due {
                interval.done(kind, now, alike);
                alike = (due, 0);
            }
            alike.1 += 1;
            Ok(())
        });
        interval.done(kind, now, alike);
        result.map(|()| leads)
    }

    fn cut_off(&mut self) -> usize {
        self.in_flight.clear();
        self.next_answer = self.next_correlation;
        self.sending.lost(self.unanswered as u64);
        std::mem::take(&mut self.unanswered)
    }

    fn due(&mut self, moment: u64) -> usize {
        self.due.push_back(moment);
        self.due.len()
    }

    fn is_paced(&self) -> bool {
        matches!(self.sending.pace, Pace::Open)
    }

    fn is_done(&self) -> bool {
        let quota = self.sending.quota.as_ref();
        quota.is_some_and(|left| left.load(Ordering::Relaxed) <= 0)
    }

    fn awaited(&self) -> usize {
        self.unanswered
    }

    fn is_waiting(&self) -> bool {
        self.unanswered > 0
    }

    fn unsent(&self) -> usize {
        self.due.len()
    }
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
