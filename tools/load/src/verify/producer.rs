//! One producer. It sends to all partitions over one connection to each leader, whatever happens to
//! these.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::Progress;
use super::evidence::Told;
use super::outbox::{Ending, Outbox};
use super::record::{Stamp, batch};
use crate::leaders::Leaders;
use crate::login::Denied;
use crate::net::links::Links;
use crate::produce::requests::Requests;
use hutong_protocol::kafka::error_code::ErrorCode;

/// How long to wait for sockets at most.
const IDLE_WAIT: Duration = Duration::from_millis(5);
/// The same, if records are sent at a rate.
const PACED_WAIT: Duration = Duration::from_millis(1);
/// With this many unsent bytes, a connection gets no more requests until some have been sent.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// How much missed time a producer makes up for after an outage, to keep its rate.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The settings of a producer.
#[derive(Clone, Debug)]
pub struct Plan {
    pub number: u32,
    /// The producer's id, if it is idempotent.
    pub producer_id: Option<i64>,
    pub run: u64,
    pub topic: String,
    pub partitions: usize,
    pub acks: i16,
    /// Records per second.
    pub rate: Option<f64>,
    /// How many batches each partition may have in flight.
    pub in_flight: usize,
    pub record_bytes: usize,
    pub batch_records: u32,
    pub request_timeout: Duration,
    pub delivery_timeout: Duration,
    /// When the producer stops making new batches.
    pub end: Instant,
    /// Is set to stop it earlier.
    pub stop: Arc<AtomicBool>,
}

/// A producer that sends to all partitions.
pub struct Producer {
    plan: Plan,
    leaders: Arc<Leaders>,
    progress: Arc<Progress>,
    requests: Requests,
    links: Links,
    /// For each link, the requests without a response, oldest first.
    in_flight: Vec<VecDeque<Request>>,
    /// For each partition.
    outboxes: Vec<Outbox>,
    correlation_id: i32,
    /// The partition whose turn is next.
    first: usize,
    /// How many records the rate allows now.
    allowance: f64,
    allowed_at: Instant,
}

struct Request {
    correlation_id: i32,
    partition: usize,
    /// The sequence of the batch's first record.
    first: u64,
    sent: Instant,
}

impl Producer {
    /// A producer that hasn't sent anything yet.
    ///
    /// # Errors
    /// The system has no descriptor left.
    pub fn new(
        plan: Plan,
        leaders: Arc<Leaders>,
        progress: Arc<Progress>,
    ) -> anyhow::Result<Producer> {
        let timeout_ms = plan.request_timeout.as_millis() as i32;
        Ok(Producer {
            requests: Requests::new(&plan.topic, plan.acks, timeout_ms),
            links: Links::new(leaders.login.clone())?,
            in_flight: Vec::new(),
            outboxes: (0..plan.partitions).map(|_| Outbox::new(plan.producer_id)).collect(),
            correlation_id: 0,
            first: plan.number as usize,
            allowance: 0.0,
            allowed_at: Instant::now(),
            plan,
            leaders,
            progress,
        })
    }

    /// Sends until the planned end. Then it continues until each record has an outcome or is too
    /// old to get one. Returns the outcomes for each partition.
    ///
    /// # Errors
    /// The system can't wait for sockets, or the broker refuses the login or the right to write.
    pub fn run(mut self) -> anyhow::Result<Vec<Told>> {
        loop {
            let now = Instant::now();
            let sending = now < self.plan.end && !self.plan.stop.load(Ordering::Relaxed);
            if !sending && self.outboxes.iter().all(|outbox| outbox.open() == 0) {
                break;
            }
            self.fill(sending, now);
            self.turn()?;
            self.give_up(Instant::now());
        }
        Ok(self.outboxes.into_iter().map(Outbox::finish).collect())
    }

    /// Makes new batches, and sends the batches that may be sent now.
    fn fill(&mut self, sending: bool, now: Instant) {
        self.allow(now);
        let routes = self.leaders.routes();
        let (count, first) = (self.outboxes.len(), self.first);
        for partition in (0..count).map(|number| (number + first) % count) {
            let records = f64::from(self.plan.batch_records);
            let window = self.outboxes[partition].window(self.plan.in_flight);
            while sending
                && self.outboxes[partition].open() < window
                && (self.plan.rate.is_none() || self.allowance >= records)
            {
                self.outboxes[partition].add(self.plan.batch_records, now);
                self.allowance -= records;
            }
            if !self.outboxes[partition].wants_to_send() {
                continue;
            }
            match routes.leader(partition as u32) {
                Some(leader) => {
                    let link = self.links.to(leader);
                    self.send(partition, link, now);
                }
                None => self.leaders.are_stale(),
            }
        }
        self.first = (self.first + 1) % count;
    }

    fn allow(&mut self, now: Instant) {
        let Some(rate) = self.plan.rate else { return };
        let passed = now.saturating_duration_since(std::mem::replace(&mut self.allowed_at, now));
        let most = (rate * CATCH_UP.as_secs_f64()).max(f64::from(self.plan.batch_records));
        self.allowance = (self.allowance + rate * passed.as_secs_f64()).min(most);
    }

    fn send(&mut self, partition: usize, link: usize, now: Instant) {
        self.in_flight.resize_with(self.links.len(), VecDeque::new);
        let Some(connection) = self.links.connection(link, now) else {
            self.leaders.are_stale();
            return;
        };
        let outbox = &mut self.outboxes[partition];
        while connection.unsent() < UNSENT_BYTES_MAX {
            let Some(to_send) = outbox.send(now) else { break };
            let stamp = Stamp {
                run: self.plan.run,
                producer: self.plan.number,
                partition: partition as u32,
                sequence: to_send.first,
            };
            let bytes = self.plan.record_bytes;
            let batch = batch(stamp, to_send.count, bytes, now_ms(), to_send.producer);
            self.correlation_id = self.correlation_id.wrapping_add(1);
            let out = connection.out();
            self.requests.put_head(out, self.correlation_id, partition as i32, batch.len());
            connection.put(&batch);
            if self.plan.acks == 0 {
                outbox.ended(to_send.first, Ending::Unasked, now);
                self.progress.count(0, u64::from(to_send.count));
                continue;
            }
            self.in_flight[link].push_back(Request {
                correlation_id: self.correlation_id,
                partition,
                first: to_send.first,
                sent: now,
            });
        }
    }

    fn turn(&mut self) -> anyhow::Result<()> {
        let wait = if self.plan.rate.is_some() { PACED_WAIT } else { IDLE_WAIT };
        let (in_flight, outboxes) = (&mut self.in_flight, &mut self.outboxes);
        let (mut acknowledged, mut stale, mut is_denied) = (0, false, false);
        let broken = self.links.turn(wait, |link, frame| {
            let answer = self.requests.read(frame)?;
            let front = in_flight[link].front();
            let answers_it = |request: &&Request| {
                (request.correlation_id, request.partition as i32)
                    == (answer.correlation_id, answer.partition)
            };
            let Some(request) = front.filter(answers_it) else {
                return Err(io::Error::other("it answered something else"));
            };
            let ending = Ending::Answered { error: answer.error, base_offset: answer.base_offset };
            is_denied |= ErrorCode(answer.error) == ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            stale |= answer.error != 0;
            let outbox = &mut outboxes[request.partition];
            acknowledged += outbox.ended(request.first, ending, Instant::now());
            in_flight[link].pop_front();
            Ok(())
        })?;
        self.progress.count(acknowledged, 0);
        // Once records are acknowledged, a denial is an outcome like others, and is checked.
        if is_denied && self.progress.acknowledged() == 0 {
            return Err(Denied::WRITE.into());
        }
        if stale || !broken.is_empty() {
            self.leaders.are_stale();
        }
        let now = Instant::now();
        broken.into_iter().for_each(|link| self.lost(link, now));
        Ok(())
    }

    /// Closes connections that don't respond, and gives up records that are too old.
    fn give_up(&mut self, now: Instant) {
        for link in 0..self.in_flight.len() {
            let oldest = self.in_flight[link].front();
            if oldest.is_some_and(|request| now > request.sent + self.plan.request_timeout) {
                self.links.cut(link, now);
                self.lost(link, now);
                self.leaders.are_stale();
            }
        }
        let timeout = self.plan.delivery_timeout;
        let expired = self.outboxes.iter_mut().map(|outbox| outbox.expire(now, timeout)).sum();
        self.progress.count(0, expired);
    }

    /// Notes that a connection is lost, and with it the responses to its requests.
    fn lost(&mut self, link: usize, now: Instant) {
        let Some(requests) = self.in_flight.get_mut(link) else { return };
        for request in std::mem::take(requests) {
            self.outboxes[request.partition].ended(request.first, Ending::Lost, now);
        }
    }
}

/// The timestamp for new records.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}
