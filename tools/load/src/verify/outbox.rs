//! One producer's batches for one partition. It decides what is sent next and under which sequence
//! numbers, and records each batch's outcome. It does no I/O, and gets the time from its caller.
//!
//! It sends batches again in the same way as Kafka's own clients. When a batch fails, nothing more
//! is sent until all batches in flight have a response or are given up. Then all batches without an
//! outcome are sent again, in their old order and with their old numbers. That way an idempotent
//! broker recognizes the ones it already has.
//!
//! The broker may say that the oldest batch's number is out of order, or that it doesn't know the
//! producer any more. Then it has neither that batch nor any later one. It has forgotten earlier
//! batches, or one of them was refused or given up. So the producer begins a new epoch and numbers
//! from zero. Batches of the old epoch that are still on their way can no longer be accepted.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hutong_protocol::kafka::record_batch::BatchProducer;

use super::evidence::Told;
use super::runs::Run;
use hutong_protocol::kafka::error_code::ErrorCode;

/// The first pause before batches are sent again.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest such pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The answers to a batch that is in the log.
const WRITTEN: [ErrorCode; 2] = [ErrorCode::NONE, ErrorCode::DUPLICATE_SEQUENCE_NUMBER];
/// Kafka's error codes for a batch that doesn't follow the producer's last one.
const NOT_IN_SEQUENCE: [ErrorCode; 5] = [
    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode::UNKNOWN_PRODUCER_ID,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::PRODUCER_FENCED,
];
/// Error codes of a batch that isn't in the log, and would be refused again.
const REFUSALS: [ErrorCode; 13] = [
    ErrorCode::MESSAGE_TOO_LARGE,
    ErrorCode::INVALID_TOPIC_EXCEPTION,
    ErrorCode::RECORD_LIST_TOO_LARGE,
    ErrorCode::INVALID_REQUIRED_ACKS,
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::UNSUPPORTED_VERSION,
    ErrorCode::INVALID_TIMESTAMP,
    ErrorCode::POLICY_VIOLATION,
    ErrorCode::INVALID_REQUEST,
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT,
    ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
    ErrorCode::INVALID_RECORD,
];

/// How an attempt to send a batch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The broker responded with this error code, and with the offset of the first record.
    Answered { error: ErrorCode, base_offset: i64 },
    /// The connection was lost before a response came.
    Lost,
    /// No response was requested.
    Unasked,
}

/// The batches of one producer for one partition.
#[derive(Debug)]
pub struct Outbox {
    /// The producer's id, if it is idempotent.
    producer_id: Option<i64>,
    epoch: i16,
    /// The sequence number in this epoch of the next batch's first record.
    next_number: i32,
    /// The oldest batch comes first. Batches in flight come before those that aren't.
    batches: VecDeque<Batch>,
    /// A batch has failed, so nothing is sent until nothing is in flight.
    recovering: bool,
    /// Whether a batch has been acknowledged.
    is_known: bool,
    not_before: Option<Instant>,
    pause: Duration,
    told: Told,
}

#[derive(Debug)]
struct Batch {
    first: u64,
    count: u32,
    number: i32,
    created: Instant,
    state: State,
    sends: u32,
    /// An earlier attempt had no clear outcome, so the batch may be in the log.
    may_be_there: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting,
    InFlight,
    Failed { not_in_sequence: bool },
}

/// A batch to send now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ToSend {
    /// The sequence of its first record. The batch's ending is reported with it.
    pub first: u64,
    pub count: u32,
    pub producer: BatchProducer,
}

impl Outbox {
    /// An outbox that hasn't sent anything yet. An idempotent producer has an id.
    pub fn new(producer_id: Option<i64>) -> Outbox {
        Outbox {
            producer_id,
            epoch: 0,
            next_number: 0,
            batches: VecDeque::new(),
            recovering: false,
            is_known: false,
            not_before: None,
            pause: PAUSE_MIN,
            told: Told::default(),
        }
    }

    /// How many batches have no outcome yet.
    pub fn open(&self) -> usize {
        self.batches.len()
    }

    /// How many batches may be open. A broker accepts any sequence number from a producer that it
    /// doesn't know, so a later batch could overtake the first one while the leader moves.
    pub fn window(&self, in_flight: usize) -> usize {
        if self.producer_id.is_some() && !self.is_known { 1 } else { in_flight }
    }

    /// Whether a batch is waiting to be sent, for the first time or again.
    pub fn wants_to_send(&self) -> bool {
        self.batches.iter().any(|batch| batch.state != State::InFlight)
    }

    /// Adds a batch of the next records.
    pub fn add(&mut self, count: u32, now: Instant) {
        let number = self.take_numbers(count);
        self.batches.push_back(Batch {
            first: self.told.given_out,
            count,
            number,
            created: now,
            state: State::Waiting,
            sends: 0,
            may_be_there: false,
        });
        self.told.given_out += u64::from(count);
    }

    /// The next batch to send, if one may be sent now. From then on it counts as in flight.
    pub fn send(&mut self, now: Instant) -> Option<ToSend> {
        if self.recovering || self.not_before.is_some_and(|moment| now < moment) {
            return None;
        }
        let producer_id = self.producer_id;
        let epoch = self.epoch;
        let batch = self.batches.iter_mut().find(|batch| batch.state == State::Waiting)?;
        batch.state = State::InFlight;
        batch.sends += 1;
        if batch.sends == 2 {
            let records = batch.first..batch.first + u64::from(batch.count);
            self.told.resent.insert(records);
        }
        let producer = match producer_id {
            Some(id) => BatchProducer { id, epoch, base_sequence: batch.number },
            None => BatchProducer::NONE,
        };
        Some(ToSend { first: batch.first, count: batch.count, producer })
    }

    /// Notes how an attempt to send the batch with first record `first` ended. Returns how many
    /// records were acknowledged.
    pub fn ended(&mut self, first: u64, ending: Ending, now: Instant) -> u64 {
        let found = self.batches.iter().position(|batch| batch.first == first);
        let Some(at) = found.filter(|&at| self.batches[at].state == State::InFlight) else {
            return 0;
        };
        let mut acknowledged = 0;
        match ending {
            Ending::Unasked => self.unknown(at),
            Ending::Answered { error, base_offset } if WRITTEN.contains(&error) => {
                acknowledged = self.acknowledged(at, base_offset);
                self.is_known = true;
                (self.pause, self.not_before) = (PAUSE_MIN, None);
            }
            Ending::Answered { error, .. } if REFUSALS.contains(&error) => self.refused(at),
            Ending::Answered { error, .. } if NOT_IN_SEQUENCE.contains(&error) => {
                self.failed(at, State::Failed { not_in_sequence: at == 0 });
            }
            Ending::Answered { .. } | Ending::Lost => {
                self.batches[at].may_be_there = true;
                self.failed(at, State::Failed { not_in_sequence: false });
            }
        }
        self.recover(now);
        acknowledged
    }

    /// Gives up batches that were created before `now - timeout`, unless they are in flight.
    /// Returns how many records these are.
    pub fn expire(&mut self, now: Instant, timeout: Duration) -> u64 {
        let mut expired = 0;
        while let Some(batch) = self.batches.front() {
            if batch.state == State::InFlight || now < batch.created + timeout {
                break;
            }
            expired += u64::from(batch.count);
            self.unknown(0);
        }
        if expired > 0 {
            self.recover(now);
        }
        expired
    }

    /// Returns all outcomes. Records without one count as unknown.
    pub fn finish(mut self) -> Told {
        while !self.batches.is_empty() {
            self.unknown(0);
        }
        self.told
    }

    fn take_numbers(&mut self, count: u32) -> i32 {
        let number = self.next_number;
        // After the largest number comes zero.
        self.next_number = ((i64::from(number) + i64::from(count)) % (1 << 31)) as i32;
        number
    }

    fn take(&mut self, at: usize) -> (Batch, std::ops::Range<u64>) {
        let batch = self.batches.remove(at).expect("the caller has looked at it");
        let records = batch.first..batch.first + u64::from(batch.count);
        (batch, records)
    }

    fn unknown(&mut self, at: usize) {
        let (_, records) = self.take(at);
        self.told.unknown.insert(records);
    }

    fn acknowledged(&mut self, at: usize, base_offset: i64) -> u64 {
        let (batch, records) = self.take(at);
        let count = u64::from(batch.count);
        if base_offset < 0 {
            self.told.acked_somewhere.insert(records);
        } else {
            let run = Run { producer: 0, sequence: batch.first, offset: base_offset, count };
            self.told.acked.push(run);
        }
        count
    }

    fn refused(&mut self, at: usize) {
        let (batch, records) = self.take(at);
        if batch.may_be_there {
            self.told.unknown.insert(records);
        } else {
            self.told.refused.insert(records);
        }
    }

    fn failed(&mut self, at: usize, state: State) {
        self.batches[at].state = state;
        self.recovering = true;
    }

    /// Lets all batches be sent again once nothing is in flight.
    fn recover(&mut self, now: Instant) {
        let in_flight = self.batches.iter().any(|batch| batch.state == State::InFlight);
        if !self.recovering || in_flight {
            return;
        }
        self.recovering = false;
        self.not_before = Some(now + self.pause);
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        let front = self.batches.front().map(|batch| batch.state);
        let begins_anew = front == Some(State::Failed { not_in_sequence: true });
        for batch in &mut self.batches {
            batch.state = State::Waiting;
        }
        if begins_anew {
            self.begin_epoch();
        }
    }

    fn begin_epoch(&mut self) {
        // After 32,767 epochs, the last one is kept. Batches that are refused in it end with an
        // unknown outcome.
        self.epoch = self.epoch.saturating_add(1);
        self.told.new_epochs += 1;
        self.next_number = 0;
        for at in 0..self.batches.len() {
            self.batches[at].number = self.take_numbers(self.batches[at].count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(120);

    fn outbox(batches: usize) -> (Outbox, Instant) {
        let now = Instant::now();
        let mut outbox = Outbox::new(Some(5));
        (0..batches).for_each(|_| outbox.add(10, now));
        (outbox, now)
    }

    /// The first record, the epoch and the sequence number of each batch that can be sent now.
    fn sent(outbox: &mut Outbox, now: Instant) -> Vec<(u64, i16, i32)> {
        std::iter::from_fn(|| outbox.send(now))
            .map(|to_send| (to_send.first, to_send.producer.epoch, to_send.producer.base_sequence))
            .collect()
    }

    fn answered(error: ErrorCode, base_offset: i64) -> Ending {
        Ending::Answered { error, base_offset }
    }

    #[test]
    fn the_first_batch_of_an_idempotent_producer_goes_alone() {
        let (mut outbox, now) = outbox(1);
        outbox.send(now).unwrap();
        outbox.ended(0, answered(ErrorCode::NOT_LEADER_OR_FOLLOWER, -1), now);
        assert_eq!(outbox.window(5), 1);
        outbox.send(now + TIMEOUT).unwrap();
        outbox.ended(0, answered(ErrorCode::NONE, 7), now + TIMEOUT);
        assert_eq!(outbox.window(5), 5);
        assert_eq!(Outbox::new(None).window(5), 5);
    }

    #[test]
    fn what_is_acknowledged_is_kept_with_its_offset() {
        let (mut outbox, now) = outbox(2);
        assert_eq!(sent(&mut outbox, now), [(0, 0, 0), (10, 0, 10)]);
        assert_eq!(outbox.ended(0, answered(ErrorCode::NONE, 100), now), 10);
        assert_eq!(outbox.ended(10, answered(ErrorCode::DUPLICATE_SEQUENCE_NUMBER, -1), now), 10);
        let told = outbox.finish();
        assert_eq!(told.acked.iter().map(|run| (run.sequence, run.offset)).next(), Some((0, 100)));
        assert!(told.acked_somewhere.iter().flatten().eq(10..20));
        assert!(told.resent.is_empty() && told.unknown.is_empty());
    }

    #[test]
    fn what_a_broken_connection_took_is_sent_again_in_order_under_its_old_numbers() {
        let (mut outbox, now) = outbox(3);
        sent(&mut outbox, now);
        outbox.ended(0, Ending::Lost, now);
        assert_eq!(sent(&mut outbox, now + PAUSE_MAX), [], "two are in flight still");
        outbox.ended(10, Ending::Lost, now);
        outbox.ended(20, Ending::Lost, now);
        assert_eq!(sent(&mut outbox, now), [], "there is a pause");
        let later = now + PAUSE_MAX;
        assert_eq!(sent(&mut outbox, later), [(0, 0, 0), (10, 0, 10), (20, 0, 20)]);
        assert_eq!(outbox.finish().resent.len(), 30);
    }

    #[test]
    fn the_oldest_out_of_sequence_begins_a_new_epoch() {
        let (mut outbox, now) = outbox(3);
        sent(&mut outbox, now);
        outbox.ended(0, answered(ErrorCode::NONE, 0), now);
        outbox.ended(10, answered(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, -1), now);
        outbox.ended(20, answered(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, -1), now);
        let later = now + PAUSE_MAX;
        outbox.add(10, later);
        assert_eq!(sent(&mut outbox, later), [(10, 1, 0), (20, 1, 10), (30, 1, 20)]);
        assert_eq!(outbox.finish().new_epochs, 1);
    }

    #[test]
    fn out_of_sequence_behind_another_failure_only_waits_for_that_one() {
        let (mut outbox, now) = outbox(2);
        sent(&mut outbox, now);
        outbox.ended(0, answered(ErrorCode::NOT_LEADER_OR_FOLLOWER, -1), now);
        outbox.ended(10, answered(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, -1), now);
        assert_eq!(sent(&mut outbox, now + PAUSE_MAX), [(0, 0, 0), (10, 0, 10)]);
    }

    #[test]
    fn a_refusal_is_for_good_unless_an_earlier_try_may_have_worked() {
        let (mut outbox, now) = outbox(2);
        sent(&mut outbox, now);
        outbox.ended(0, answered(ErrorCode::MESSAGE_TOO_LARGE, -1), now);
        outbox.ended(10, Ending::Lost, now);
        let later = now + PAUSE_MAX;
        assert_eq!(sent(&mut outbox, later), [(10, 0, 10)]);
        outbox.ended(10, answered(ErrorCode::MESSAGE_TOO_LARGE, -1), later);
        let told = outbox.finish();
        assert!(told.refused.iter().flatten().eq(0..10));
        assert!(told.unknown.iter().flatten().eq(10..20));
    }

    #[test]
    fn what_is_too_old_is_given_up_and_its_outcome_unknown() {
        let (mut outbox, now) = outbox(2);
        sent(&mut outbox, now);
        assert_eq!(outbox.expire(now + TIMEOUT, TIMEOUT), 0, "both may be answered any moment");
        outbox.ended(0, Ending::Lost, now);
        outbox.ended(10, Ending::Lost, now);
        assert_eq!(outbox.expire(now + TIMEOUT / 2, TIMEOUT), 0);
        assert_eq!(outbox.expire(now + TIMEOUT, TIMEOUT), 20);
        assert_eq!(outbox.open(), 0);
        assert_eq!(outbox.finish().unknown.len(), 20);
    }

    #[test]
    fn without_answers_nothing_is_known() {
        let (mut outbox, now) = outbox(1);
        sent(&mut outbox, now);
        assert_eq!(outbox.ended(0, Ending::Unasked, now), 0);
        assert_eq!(outbox.finish().unknown.len(), 10);
    }
}
