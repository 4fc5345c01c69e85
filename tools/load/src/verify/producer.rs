//! One producer. It sends to all partitions over one connection to each leader, whatever happens to
//! these.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::Progress;
use super::args::VerifyArgs;
use super::evidence::Told;
use super::outbox::{Ending, Outbox};
use super::record::{Stamp, batch, keyed_batch};
use crate::leaders::Leaders;
use crate::login::Denied;
use crate::net::calls::Calls;
use crate::produce::requests::Requests;
use hutong_client::records::now_ms;
use hutong_protocol::kafka::error_code::ErrorCode;

/// How long to wait for sockets at most.
const IDLE_WAIT: Duration = Duration::from_millis(5);
/// The same, if records are sent at a rate.
const PACED_WAIT: Duration = Duration::from_millis(1);
/// How much missed time a producer makes up for after an outage, to keep its rate.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The settings of a producer.
pub struct Plan {
    pub number: u32,
    pub run: u64,
    pub args: VerifyArgs,
    pub leaders: Arc<Leaders>,
    pub progress: Arc<Progress>,
    /// This producer's part of the records per second.
    pub rate: Option<f64>,
    /// When the producer stops making new batches.
    pub end: Instant,
    /// Is set to stop it earlier.
    pub stop: Arc<AtomicBool>,
}

impl Plan {
    /// Whether the producer must stop making new batches.
    pub fn is_over(&self) -> bool {
        Instant::now() >= self.end || self.stop.load(Ordering::Relaxed)
    }
}

/// A producer that sends to all partitions.
pub struct Producer {
    plan: Plan,
    requests: Requests,
    calls: Calls<Request>,
    /// For each partition.
    outboxes: Vec<Outbox>,
    /// The partition whose turn is next.
    first: usize,
    /// How many records the rate allows now.
    allowance: f64,
    allowed_at: Instant,
}

struct Request {
    partition: usize,
    /// The sequence of the batch's first record.
    first: u64,
}

impl Producer {
    /// A producer that hasn't sent anything yet. It is idempotent if it has an id.
    ///
    /// # Errors
    /// The system has no descriptor left.
    pub fn new(plan: Plan, producer_id: Option<i64>) -> anyhow::Result<Producer> {
        let Plan { args, leaders, .. } = &plan;
        let timeout_ms = args.request_timeout.as_millis() as i32;
        Ok(Producer {
            requests: Requests::new(&leaders.topic.name, args.acks.0, timeout_ms),
            calls: Calls::new(leaders.clone(), args.request_timeout)?,
            outboxes: (0..leaders.partitions).map(|_| Outbox::new(producer_id)).collect(),
            first: plan.number as usize,
            allowance: 0.0,
            allowed_at: Instant::now(),
            plan,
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
            let sending = !self.plan.is_over();
            if !sending && self.outboxes.iter().all(|outbox| outbox.open() == 0) {
                break;
            }
            self.fill(sending, now);
            self.turn()?;
        }
        Ok(self.outboxes.into_iter().map(Outbox::finish).collect())
    }

    /// Makes new batches, and sends the batches that may be sent now.
    fn fill(&mut self, sending: bool, now: Instant) {
        self.allow(now);
        let routes = self.plan.leaders.routes();
        let count = self.outboxes.len();
        let first = self.first;
        for partition in (0..count).map(|number| (number + first) % count) {
            let records = self.plan.args.batch_records as f64;
            let window = self.outboxes[partition].window(self.plan.args.in_flight);
            while sending
                && self.outboxes[partition].open() < window
                && (self.plan.rate.is_none() || self.allowance >= records)
            {
                self.outboxes[partition].add(self.plan.args.batch_records as u32, now);
                self.allowance -= records;
            }
            if !self.outboxes[partition].wants_to_send() {
                continue;
            }
            match routes.leader(partition as u32) {
                Some(leader) => {
                    let link = self.calls.links.to(leader);
                    self.send(partition, link, now);
                }
                None => self.plan.leaders.are_stale(),
            }
        }
        self.first = (self.first + 1) % count;
    }

    fn allow(&mut self, now: Instant) {
        let Some(rate) = self.plan.rate else { return };
        let passed = now.saturating_duration_since(std::mem::replace(&mut self.allowed_at, now));
        let most = (rate * CATCH_UP.as_secs_f64()).max(self.plan.args.batch_records as f64);
        self.allowance = (self.allowance + rate * passed.as_secs_f64()).min(most);
    }

    fn send(&mut self, partition: usize, link: usize, now: Instant) {
        let Some((connection, awaited)) = self.calls.line(link, now) else { return };
        let outbox = &mut self.outboxes[partition];
        while !connection.is_full() {
            let Some(to_send) = outbox.send(now) else { break };
            let stamp = Stamp {
                run: self.plan.run,
                producer: self.plan.number,
                partition: partition as u32,
                sequence: to_send.first,
            };
            let bytes = self.plan.args.record_bytes;
            let build = if self.plan.args.ordered { keyed_batch } else { batch };
            let batch = build(stamp, to_send.count, bytes, now_ms(), to_send.producer);
            let out = connection.out();
            self.requests.put_head(out, awaited.next_id(), partition as i32, batch.len());
            connection.put(&batch);
            if self.plan.args.acks.0 == 0 {
                outbox.ended(to_send.first, Ending::Unasked, now);
                self.plan.progress.count(0, u64::from(to_send.count));
                continue;
            }
            awaited.push(Request { partition, first: to_send.first }, now);
        }
    }

    /// Waits for responses, and gives up records that are too old.
    fn turn(&mut self) -> anyhow::Result<()> {
        let Plan { args, leaders, progress, rate, .. } = &self.plan;
        let wait = if rate.is_some() { PACED_WAIT } else { IDLE_WAIT };
        let mut acknowledged = 0;
        let mut is_denied = false;
        let lost = self.calls.turn(wait, |&Request { partition, first }, frame| {
            let answer = self.requests.read(frame)?;
            ensure!(answer.partition == partition as i32, "it answered for another partition");
            let ending = Ending::Answered { error: answer.error, base_offset: answer.base_offset };
            is_denied |= answer.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            if !answer.error.is_none() {
                leaders.are_stale();
            }
            acknowledged += self.outboxes[partition].ended(first, ending, Instant::now());
            Ok(())
        })?;
        progress.count(acknowledged, 0);
        // Once records are acknowledged, a denial is an outcome like others, and is checked.
        ensure!(!is_denied || progress.acknowledged() > 0, Denied::WRITE);
        let now = Instant::now();
        for request in lost.into_iter().flatten() {
            self.outboxes[request.partition].ended(request.first, Ending::Lost, now);
        }
        let expired = self.outboxes.iter_mut().map(|it| it.expire(now, args.delivery_timeout));
        progress.count(0, expired.sum());
        Ok(())
    }
}
