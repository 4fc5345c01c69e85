//! The batches that a producer holds for one partition. This file decides which one is sent next,
//! and tells the checks what the library concludes from each answer.

use std::collections::VecDeque;

use crate::base::{MS, ShardAddress};
use crate::clients::application::library::{Library, Surrender};
use crate::kafka::deliveries::{Attempt, Meaning, Outcome};
use crate::kafka::{Batch, RecordId, SentBatch, wire};
use crate::world::World;
use hutong_protocol::kafka::record_batch::BatchProducer;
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
    next: BatchProducer,
    /// The batches that are neither delivered nor given up, the oldest first.
    held: VecDeque<Held>,
    /// After an error, nothing is sent before this time, nor while a batch is in flight.
    retry_at: Option<u64>,
    is_recovering: bool,
    /// A batch has failed for good. The others are given up once none is in flight.
    has_failed: bool,
    /// Whether the library has reused, in this epoch, the numbers of a batch that may be stored.
    has_reused_numbers: bool,
    /// The last delivered batch of this epoch, if a later one was delivered before it.
    straggler: Option<usize>,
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
    /// Whether a later batch is delivered, and so won't be sent again.
    is_straggler: bool,
}

impl Queue {
    /// The empty queue of a producer that has just got its id.
    pub fn new(library: Library, partition: i32, producer_id: i64) -> Queue {
        Queue {
            library,
            partition,
            leader: None,
            leader_epoch: -1,
            next: BatchProducer { id: producer_id, epoch: 0, base_sequence: 0 },
            held: VecDeque::new(),
            retry_at: None,
            is_recovering: true,
            has_failed: false,
            has_reused_numbers: false,
            straggler: None,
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
            is_straggler: false,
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
        self.straggler = None;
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
            Meaning::Written if at > 0 && self.library.finishes_in_order() => self.pass(world, at),
            Meaning::Written if !is_repeated => return self.delivered(world, at),
            Meaning::Written | Meaning::InDoubt | Meaning::NotWritten => {}
            Meaning::OutOfOrder => self.out_of_order(world, at),
            Meaning::Rejected => self.has_failed = true,
        }
        self.retry(world, batch);
    }

    fn delivered(&mut self, world: &mut World, at: usize) {
        let held = self.held.remove(at).expect("it was found there");
        self.straggler = held.is_straggler.then_some(held.attempt.batch);
        self.held.range_mut(..at).for_each(|earlier| earlier.is_straggler = true);
        self.is_recovering = false;
        world.report.deliveries.delivered += 1;
        self.pass(world, at);
        if self.library.infers_delivery() && !self.has_failed {
            world.report.deliveries.inferred += at as u64;
            self.held.drain(..at);
        }
    }

    /// A later batch has succeeded, so the `count` oldest batches must be stored already.
    fn pass(&self, world: &mut World, count: usize) {
        // After a failure for good, the earlier batches aren't sent again.
        if self.has_failed {
            return;
        }
        for earlier in self.held.range(..count) {
            world.checks.deliveries.passed(earlier.attempt.batch, world.now);
        }
    }

    /// OUT_OF_ORDER_SEQUENCE_NUMBER ends librdkafka's producer or its transaction. So a producer
    /// may only get it if it has left a gap itself, or has reused numbers.
    fn out_of_order(&mut self, world: &mut World, at: usize) {
        let has_cause = self.has_failed || self.has_reused_numbers || self.held[at].overtakes;
        if !has_cause {
            let batch = self.held[at].attempt.batch;
            world.checks.deliveries.refused_without_cause(batch, self.straggler, world.now);
        }
        world.report.deliveries.out_of_order += 1;
        self.has_failed |= at == 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Options;
    use hutong_protocol::kafka::error_code::ErrorCode;

    fn answer(queue: &mut Queue, world: &mut World, at: usize, code: ErrorCode) {
        let attempt = queue.held[at].attempt;
        let outcome =
            Outcome { attempt, code, offset: 0, append_time: -1, may_be_unreadable: false };
        queue.told(world, &outcome, 0, false);
    }

    /// A queue whose first batch is in doubt, and whose second one has succeeded.
    fn with_doubt_before_success(library: Library, world: &mut World) -> Queue {
        let mut queue = Queue::new(library, 0, 7);
        for sequence in 0..2 {
            queue.push(world, "t", RecordId { producer: 1, sequence }, 1);
        }
        answer(&mut queue, world, 0, ErrorCode::REQUEST_TIMED_OUT);
        answer(&mut queue, world, 1, ErrorCode::NONE);
        queue
    }

    #[test]
    fn only_java_repeats_a_batch_without_the_later_one_that_has_succeeded() {
        let world = &mut World::new(&Options::new(1, 3));
        assert!(with_doubt_before_success(Library::Librdkafka, world).is_empty());
        for (library, open, has_straggler) in
            [(Library::FranzGo, 2, false), (Library::Java, 1, true)]
        {
            let mut queue = with_doubt_before_success(library, world);
            assert_eq!(queue.held.len(), open);
            answer(&mut queue, world, 0, ErrorCode::NONE);
            assert_eq!(queue.straggler.is_some(), has_straggler);
        }
    }
}
