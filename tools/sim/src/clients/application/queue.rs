//! The batches that a producer holds for one partition. This file decides which one is sent next,
//! and tells the checks what the library concludes from each answer.

use std::collections::VecDeque;

use crate::base::{MS, ShardAddress};
use crate::clients::application::library::{Library, Surrender};
use crate::kafka::deliveries::{Attempt, Meaning, Outcome};
use crate::kafka::{Batch, RecordId, SentBatch, wire};
use crate::world::World;
use hutong_protocol::kafka::record_batch::Producer;
use hutong_protocol::limits::PRODUCER_BATCHES_REMEMBERED;

/// The mean pause between an error and the next attempt.
const BACKOFF: u64 = 50 * MS;

/// The queue of one partition.
#[derive(Debug)]
pub struct Queue {
    library: Library,
    partition: i32,
    /// The leader and its epoch, as far as Metadata responses have told them.
    pub leader: Option<ShardAddress>,
    leader_epoch: i32,
    /// The numbers of the next new batch.
    next: Producer,
    /// The batches that are neither delivered nor given up, the oldest first.
    held: VecDeque<Held>,
    /// After an error, nothing is sent before this time, nor while a batch is in flight.
    retry_at: Option<u64>,
    is_recovering: bool,
    /// A batch has failed for good. The others are given up once none is in flight.
    has_failed: bool,
    /// Whether the library has reused, in this epoch, the numbers of a batch that may be stored.
    has_reused_numbers: bool,
}

#[derive(Debug)]
struct Held {
    attempt: Attempt,
    first: RecordId,
    count: u32,
    timestamp: i64,
    made_at: u64,
    /// The connection of its last attempt.
    connection: Option<u64>,
    is_in_flight: bool,
    /// How many batches were made after it.
    later: usize,
    /// Whether its last attempt left while an earlier batch was in flight to another shard.
    overtakes: bool,
}

impl Queue {
    /// The empty queue of a producer that has just got its id.
    pub fn new(library: Library, partition: i32, producer_id: i64) -> Queue {
        Queue {
            library,
            partition,
            leader: None,
            leader_epoch: -1,
            next: Producer { id: producer_id, epoch: 0, base_sequence: 0 },
            held: VecDeque::new(),
            retry_at: None,
            is_recovering: true,
            has_failed: false,
            has_reused_numbers: false,
        }
    }

    /// A Metadata response names this leader.
    pub fn follow(&mut self, leader: ShardAddress, epoch: i32) {
        if epoch >= self.leader_epoch || !self.library.knows_leader_epochs() {
            self.leader = Some(leader);
            self.leader_epoch = epoch;
        }
    }

    /// Whether it holds no batch.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    fn in_flight(&self) -> impl Iterator<Item = &Held> {
        self.held.iter().filter(|held| held.is_in_flight)
    }

    /// Whether it takes a new batch. A partition only recognises the last five batches of a
    /// producer, so the oldest open one must stay among them.
    pub fn has_room(&self) -> bool {
        let oldest = self.held.front();
        !self.has_failed
            && self.held.len() < self.library.in_flight_max(self.is_recovering)
            && oldest.is_none_or(|oldest| oldest.later + 1 < PRODUCER_BATCHES_REMEMBERED)
    }

    /// Adds a batch of `count` records for a topic, beginning with `first`.
    pub fn push(&mut self, world: &mut World, topic: &str, first: RecordId, count: u32) {
        let numbers = self.next;
        self.next.base_sequence += count as i32;
        let timestamp = world.timestamp(self.leader.unwrap_or_default().node);
        let records = wire::batch(first, count, 0, timestamp, numbers);
        let record = wire::stored(&records).expect("it was just built")[0];
        let sender = format!("{:?} for partition {} of {topic}", self.library, self.partition);
        let batch = world.checks.deliveries.add(sender, first.producer, &record, world.now);
        self.held.iter_mut().for_each(|held| held.later += 1);
        self.held.push_back(Held {
            attempt: Attempt {
                partition: self.partition,
                batch,
                numbers,
                is_retry: false,
                is_oldest: false,
            },
            first,
            count,
            timestamp,
            made_at: world.now,
            connection: None,
            is_in_flight: false,
            later: 0,
            overtakes: false,
        });
    }

    /// Gives up all batches if the oldest is older than `timeout`, or if one has failed for good.
    pub fn give_up_if_due(&mut self, world: &mut World, timeout: u64) {
        let is_overdue = |held: &Held| held.attempt.is_retry && held.made_at + timeout < world.now;
        let is_due = self.has_failed || self.held.front().is_some_and(is_overdue);
        if !is_due || self.in_flight().next().is_some() {
            return;
        }
        let deliveries = &world.checks.deliveries;
        let is_in_doubt = self.held.iter().any(|held| deliveries.may_be_stored(held.attempt.batch));
        match self.library.surrender() {
            _ if self.has_failed => self.raise_epoch(),
            Surrender::RaisesEpoch => self.raise_epoch(),
            Surrender::ReusesUnwrittenNumbers if is_in_doubt => return,
            Surrender::ReusesUnwrittenNumbers | Surrender::ReusesNumbers => {
                self.next = self.held[0].attempt.numbers;
                self.has_reused_numbers |= is_in_doubt;
                world.report.deliveries.reused += 1;
            }
        }
        world.report.deliveries.given_up += self.held.len() as u64;
        self.held.clear();
    }

    fn raise_epoch(&mut self) {
        self.next.epoch += 1;
        self.next.base_sequence = 0;
        self.has_failed = false;
        self.has_reused_numbers = false;
    }

    /// Takes the next batch that may be sent over this connection now. `topic_id` is the id that
    /// the producer knows for its topic.
    pub fn send(
        &mut self,
        world: &mut World,
        connection: u64,
        topic_id: [u8; 16],
    ) -> Option<(Attempt, Batch)> {
        let at = self.held.iter().position(|held| !held.is_in_flight)?;
        if !self.may_send(world.now, connection, &self.held[at]) {
            return None;
        }
        self.retry_at = None;
        let overtakes = self.in_flight().any(|earlier| earlier.connection != Some(connection));
        let held = &mut self.held[at];
        held.overtakes = overtakes;
        held.attempt.is_oldest = at == 0;
        if self.library.dates_retries_anew() {
            held.timestamp = world.timestamp(self.leader.unwrap_or_default().node);
        }
        let Held { attempt, first, count, timestamp, .. } = *held;
        held.attempt.is_retry = true;
        held.connection = Some(connection);
        held.is_in_flight = true;
        world.checks.deliveries.sent(attempt.batch, world.now);
        let sent = SentBatch { partition: (topic_id, self.partition), first, count };
        let records = wire::batch(first, count, 0, timestamp, attempt.numbers);
        Some((attempt, Batch { sent, records }))
    }

    fn may_send(&self, now: u64, connection: u64, next: &Held) -> bool {
        let in_flight = self.in_flight().count();
        let is_elsewhere = self.in_flight().any(|held| held.connection != Some(connection));
        let goes_alone =
            self.retry_at.is_some() || next.attempt.is_retry && self.library.retries_one_by_one();
        !self.has_failed
            && self.retry_at.is_none_or(|at| at <= now)
            && in_flight
                < if goes_alone { 1 } else { self.library.in_flight_max(self.is_recovering) }
            && (!is_elsewhere || self.library.sends_to_two_leaders())
    }

    /// An attempt has failed, or its answer is lost. So the batch is sent again.
    pub fn retry(&mut self, world: &mut World, batch: usize) {
        for held in self.held.iter_mut().filter(|held| held.attempt.batch == batch) {
            held.is_in_flight = false;
        }
        self.is_recovering = true;
        self.retry_at = Some(world.now + world.random.around(BACKOFF));
    }

    /// The attempt from the time `sent_at` is answered. With `is_repeated`, the library sends the
    /// batch again even after a success.
    pub fn told(&mut self, world: &mut World, outcome: &Outcome, sent_at: u64, is_repeated: bool) {
        let batch = outcome.attempt.batch;
        let at = self.held.iter().position(|held| held.attempt.batch == batch);
        let meaning = Meaning::of(outcome.code).expect("the code was checked");
        world.checks.deliveries.answered(outcome, meaning, sent_at);
        let at = at.expect("a batch is held while it is in flight");
        match meaning {
            Meaning::Written if !is_repeated => return self.delivered(world, at),
            Meaning::Written | Meaning::InDoubt | Meaning::NotWritten => {}
            Meaning::OutOfOrder => self.out_of_order(world, at),
            Meaning::Rejected => self.has_failed = true,
        }
        self.retry(world, batch);
    }

    fn delivered(&mut self, world: &mut World, at: usize) {
        self.held.remove(at);
        self.is_recovering = false;
        world.report.deliveries.delivered += 1;
        // After a failure for good, the earlier batches aren't sent again.
        if self.has_failed {
            return;
        }
        for earlier in self.held.range(..at) {
            world.checks.deliveries.passed(earlier.attempt.batch, world.now);
        }
        if self.library.infers_delivery() {
            world.report.deliveries.inferred += at as u64;
            self.held.drain(..at);
        }
    }

    /// OUT_OF_ORDER_SEQUENCE_NUMBER ends librdkafka's producer or its transaction. So a producer
    /// may only get it if it has left a gap itself, or has reused numbers.
    fn out_of_order(&mut self, world: &mut World, at: usize) {
        let has_cause = self.has_failed || self.has_reused_numbers || self.held[at].overtakes;
        if !has_cause {
            world.checks.deliveries.refused_without_cause(self.held[at].attempt.batch, world.now);
        }
        world.report.deliveries.out_of_order += 1;
        self.has_failed |= at == 0;
    }
}
