//! Checks that all is true which the producers of real client libraries conclude from answers:
//!
//! - No batch is taken while an earlier one of its producer isn't stored and will be sent again.
//! - A batch isn't stored by attempts that were all answered "not written".
//! - A success names an offset that has the batch's own records. Only a stored batch that can't be
//!   read any more may be mistaken for another one with the same numbers.
//! - A repeated batch isn't stored again, and its answer has the append time of the first one.
//! - A producer that leaves no gap and reuses no numbers never gets OUT_OF_ORDER_SEQUENCE_NUMBER.
//! - The acknowledged batches of a producer are stored in their order.
//!
//! A partition forgets a producer after `producer.id.expiration.ms`. So a batch that has been open
//! for that long may be stored again, or late, and may find that its numbers no longer fit.
//!
//! Java's producer repeats a batch in doubt even after a later one has succeeded, and never repeats
//! that later one. A partition that doesn't know the producer stores the repeated batch anew, and
//! then sees a gap. Java's producer has left that gap itself, and goes on in a new epoch.
//!
//! The producers know topics by name, so a batch counts as stored in any topic that has had the
//! name. The answers are collected, and compared with the `ledger` at the end of a run.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{PartitionId, SECOND};
use crate::checkers::Checker;
use crate::kafka::deliveries::{Meaning, Outcome};
use crate::kafka::{Record, Role};

/// The batches of all applications, and their answers.
#[derive(Debug, Default)]
pub struct Deliveries {
    batches: Vec<Batch>,
    /// The applications' numbers in the identities of records.
    producers: BTreeSet<u32>,
}

#[derive(Debug)]
struct Batch {
    /// The library and the partition, as text for people.
    sender: String,
    identity: Identity,
    made_at: u64,
    /// When the attempts were sent that weren't answered "not written".
    effective_attempts: Vec<u64>,
    successes: Vec<Outcome>,
    /// When a later batch succeeded while this one was still open.
    passed_at: Option<u64>,
    /// When it got OUT_OF_ORDER_SEQUENCE_NUMBER although its producer had done nothing wrong.
    refused_at: Option<u64>,
    /// The batch that its producer had delivered last before that refusal, if a later one had been
    /// delivered before it.
    straggler: Option<usize>,
}

/// What tells a batch from all others: its numbers, and the checksum of its first value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    producer_id: i64,
    epoch: i16,
    sequence: i32,
    value: Option<u32>,
}

impl Identity {
    fn of(first: &Record) -> Identity {
        let Record { producer, value, .. } = *first;
        let sequence = producer.base_sequence;
        Identity { producer_id: producer.id, epoch: producer.epoch, sequence, value }
    }
}

/// A place at which a batch is committed.
#[derive(Clone, Copy, Debug)]
struct Stored {
    partition: PartitionId,
    offset: i64,
    /// The append time, or -1 if the topic keeps the producers' timestamps.
    append_time: i64,
    written_at: u64,
}

impl Deliveries {
    /// An application makes a batch with this first record. Returns the batch's number.
    pub fn add(&mut self, sender: String, producer: u32, first: &Record, now: u64) -> usize {
        self.producers.insert(producer);
        self.batches.push(Batch {
            sender,
            identity: Identity::of(first),
            made_at: now,
            effective_attempts: Vec::new(),
            successes: Vec::new(),
            passed_at: None,
            refused_at: None,
            straggler: None,
        });
        self.batches.len() - 1
    }

    /// Whether this check covers the order and the repetitions of a producer's records.
    pub fn covers(&self, producer: u32) -> bool {
        self.producers.contains(&producer)
    }

    /// A batch is sent, or sent again.
    pub fn sent(&mut self, batch: usize, now: u64) {
        self.batches[batch].effective_attempts.push(now);
    }

    /// The attempt from the time `sent_at` is answered.
    pub fn answered(&mut self, outcome: &Outcome, meaning: Meaning, sent_at: u64) {
        let batch = &mut self.batches[outcome.attempt.batch];
        match meaning {
            Meaning::Written => batch.successes.push(*outcome),
            Meaning::InDoubt => {}
            Meaning::NotWritten | Meaning::OutOfOrder | Meaning::Rejected => {
                batch.effective_attempts.retain(|at| *at != sent_at);
            }
        }
    }

    /// Whether any attempt may have stored a batch, by what its producer was told.
    pub fn may_be_stored(&self, batch: usize) -> bool {
        !self.batches[batch].effective_attempts.is_empty()
    }

    /// A later batch has succeeded, so this one must be stored already.
    pub fn passed(&mut self, batch: usize, now: u64) {
        self.batches[batch].passed_at.get_or_insert(now);
    }

    /// A batch has got OUT_OF_ORDER_SEQUENCE_NUMBER, and its producer has given no cause that it
    /// knows of. `straggler` is its last delivered batch, if that was delivered after a later one.
    pub fn refused_without_cause(&mut self, batch: usize, straggler: Option<usize>, now: u64) {
        let batch = &mut self.batches[batch];
        if batch.refused_at.is_none() {
            batch.refused_at = Some(now);
            batch.straggler = straggler;
        }
    }
}

impl Checker<'_> {
    /// Compares all answers with the committed records.
    ///
    /// # Errors
    /// The first batch that breaks each rule.
    pub fn check_deliveries(&self) -> Result<(), String> {
        let all_stored = self.stored_batches();
        let places_of =
            |batch: &Batch| all_stored.get(&batch.identity).map_or(&[][..], Vec::as_slice);
        let mut broken = BTreeMap::new();
        let mut last_acknowledged = BTreeMap::new();
        for batch in &self.checks.deliveries.batches {
            let stored = places_of(batch);
            // A straggler that was only recognised as a duplicate leaves no gap.
            let follows_gap = batch.straggler.is_some_and(|straggler| {
                places_of(&self.checks.deliveries.batches[straggler]).len() > 1
            });
            let mut rules = self.rules_broken_by(batch, stored, follows_gap);
            for place in stored.iter().filter(|place| batch.is_acknowledged_at(place)) {
                let key = (batch.identity.producer_id, place.partition);
                if let Some((earlier, its_place)) = last_acknowledged.insert(key, (batch, place))
                    && place.offset < its_place.offset
                    && !self.may_be_forgotten(earlier, its_place.written_at)
                {
                    rules.push("a batch is stored in front of an earlier one");
                }
            }
            for rule in rules {
                broken.entry(rule).or_insert_with(|| batch.describe(rule, stored));
            }
        }
        match broken.is_empty() {
            true => Ok(()),
            false => Err(Vec::from_iter(broken.into_values()).join("\n")),
        }
    }

    fn rules_broken_by(
        &self,
        batch: &Batch,
        stored: &[Stored],
        follows_gap: bool,
    ) -> Vec<&'static str> {
        let first_written_at = stored.iter().map(|place| place.written_at).min();
        let is_passed_over =
            batch.passed_at.is_some_and(|at| first_written_at.is_none_or(|written| written > at));
        let is_denied = first_written_at
            .is_some_and(|written| batch.effective_attempts.iter().all(|sent| *sent > written));
        let readable = || batch.successes.iter().filter(|success| !success.may_be_unreadable);
        let at = |offset: i64| stored.iter().filter(move |place| place.offset == offset);
        let is_mistaken = batch.successes.iter().any(|success| {
            let has_excuse = success.may_be_unreadable && self.shares_numbers(batch);
            at(success.offset).next().is_none() && !has_excuse
        });
        let is_misdated = readable().any(|success| {
            at(success.offset).next().is_some()
                && at(success.offset).all(|place| place.append_time != success.append_time)
        });
        let is_repeated = stored.iter().any(|later| {
            let is_before = |earlier: &Stored| {
                earlier.partition == later.partition && earlier.offset < later.offset
            };
            stored.iter().any(is_before) && !self.may_be_forgotten(batch, later.written_at)
        });
        let is_refused =
            !follows_gap && batch.refused_at.is_some_and(|at| !self.may_be_forgotten(batch, at));
        let rules = [
            (is_passed_over, "a refused batch is passed over"),
            (is_denied, "a batch is stored although it was answered 'not written'"),
            (is_mistaken, "a batch is acknowledged at an offset with other records"),
            (is_misdated, "an answer lacks the stored append time"),
            (is_repeated, "a batch is stored twice"),
            (is_refused, "a healthy producer is told that it is out of order"),
        ];
        rules.into_iter().filter_map(|(is_broken, rule)| is_broken.then_some(rule)).collect()
    }

    /// Whether a partition may have forgotten a batch by this time. Clocks drift by less than a
    /// hundredth.
    fn may_be_forgotten(&self, batch: &Batch, at: u64) -> bool {
        self.plan.applications.expiry.is_some_and(|expiry| at >= batch.made_at + expiry * 99 / 100)
    }

    /// Whether another batch has had the same numbers.
    fn shares_numbers(&self, batch: &Batch) -> bool {
        let own = batch.identity;
        let mut all = self.checks.deliveries.batches.iter().map(|other| other.identity);
        all.any(|other| other != own && Identity { value: own.value, ..other } == own)
    }

    /// Where the batches of idempotent producers are committed.
    fn stored_batches(&self) -> BTreeMap<Identity, Vec<Stored>> {
        let consensus = &self.checks.consensus;
        let mut all = BTreeMap::<Identity, Vec<Stored>>::new();
        // Keys rise, so the source of a move comes before its copy.
        for (key, partition) in &consensus.placement.ids {
            let Some(history) = consensus.ledger.history(*key) else { continue };
            let firsts = history.records.iter().filter(|record| {
                record.role == Role::Plain
                    && record.producer.id >= 0
                    && record.offset == record.batch_offset
            });
            for record in firsts {
                let places = all.entry(Identity::of(record)).or_default();
                let offset = record.offset;
                if !places
                    .iter()
                    .any(|place| (place.partition, place.offset) == (*partition, offset))
                {
                    let append_time = if record.has_append_time { record.timestamp } else { -1 };
                    let written_at = history.written_at(record);
                    places.push(Stored { partition: *partition, offset, append_time, written_at });
                }
            }
        }
        all
    }
}

impl Batch {
    fn is_acknowledged_at(&self, place: &Stored) -> bool {
        self.successes.first().is_some_and(|success| success.offset == place.offset)
    }

    fn describe(&self, rule: &str, stored: &[Stored]) -> String {
        let made_at = self.made_at as f64 / SECOND as f64;
        format!(
            "deliveries: {rule}: {} makes it at {made_at:.6} s. It is stored at {stored:?}; \
             {self:?}",
            self.sender
        )
    }
}
