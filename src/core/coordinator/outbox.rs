//! What a coordinator has decided: answers to give, and records to append.
//!
//! Records are numbered, and handed out in numbered batches. An answer that depends on a record
//! waits until that record is applied.

use std::collections::VecDeque;
use std::rc::Rc;

use super::classic::{Answer, Caller};
use super::record::Record;
use hutong_protocol::limits::ENTRY_BYTES_TARGET;

/// What to do once a record is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Then {
    Nothing,
    /// Give this answer.
    Answer(Caller, Answer),
    /// An assignment of this classic group is recorded.
    Synced {
        group: Rc<str>,
    },
}

/// Answers and records that were decided, and what waits for records to be applied.
#[derive(Debug, Default)]
pub struct Outbox {
    answers: Vec<(Caller, Answer)>,
    /// The records that weren't taken yet.
    proposals: Vec<(Record, Then)>,
    /// The number of the last record, counted from 1.
    last_record: u64,
    /// Answers to give once the last record that now waits is applied.
    riders: Vec<(Caller, Answer)>,
    /// The number of the next batch. `first_batch` is that of the oldest one that isn't applied.
    next_batch: u64,
    first_batch: u64,
    /// The batches that were taken but aren't applied yet.
    unapplied: VecDeque<Batch>,
    unapplied_bytes: usize,
}

/// Records that are appended together.
#[derive(Debug)]
pub struct Batch {
    bytes: usize,
    /// The number of its last record.
    pub last_record: u64,
    /// What to do once it is applied.
    pub then: Vec<Then>,
}

impl Outbox {
    /// Gives an answer.
    pub fn answer(&mut self, caller: Caller, answer: Answer) {
        self.answers.push((caller, answer));
    }

    /// Gives an answer once all records so far are applied.
    pub(crate) fn answer_after_last(&mut self, caller: Caller, answer: Answer) {
        if !self.proposals.is_empty() {
            self.riders.push((caller, answer));
        } else if let Some(last) = self.unapplied.back_mut() {
            last.then.push(Then::Answer(caller, answer));
        } else {
            self.answer(caller, answer);
        }
    }

    /// The answers that were given since the last call.
    pub(crate) fn take_answers(&mut self) -> Vec<(Caller, Answer)> {
        std::mem::take(&mut self.answers)
    }

    /// Adds a record to be appended, and returns its number.
    pub fn propose(&mut self, record: Record, then: Then) -> u64 {
        self.proposals.push((record, then));
        self.last_record += 1;
        self.last_record
    }

    /// Whether there are records to append.
    pub fn has_records(&self) -> bool {
        !self.proposals.is_empty()
    }

    /// The next batch of records to append, with its number.
    pub(crate) fn take_batch(&mut self) -> Option<(u64, Vec<u8>)> {
        let mut data = Vec::new();
        let mut taken = 0;
        for (record, _) in &self.proposals {
            record.encode(&mut data);
            taken += 1;
            if data.len() >= ENTRY_BYTES_TARGET {
                break;
            }
        }
        if taken == 0 {
            return None;
        }
        let mut then: Vec<Then> = self.proposals.drain(..taken).map(|(_, then)| then).collect();
        if self.proposals.is_empty() {
            let riders = std::mem::take(&mut self.riders);
            then.extend(riders.into_iter().map(|(caller, answer)| Then::Answer(caller, answer)));
        }
        let number = self.next_batch;
        self.next_batch += 1;
        self.unapplied_bytes += data.len();
        let last_record = self.last_record - self.proposals.len() as u64;
        self.unapplied.push_back(Batch { bytes: data.len(), last_record, then });
        Some((number, data))
    }

    /// Removes the oldest batch that isn't applied yet, if it isn't after this one.
    pub(crate) fn next_applied(&mut self, until: u64) -> Option<Batch> {
        let batch =
            if self.first_batch <= until { self.unapplied.pop_front()? } else { return None };
        self.first_batch += 1;
        self.unapplied_bytes -= batch.bytes;
        Some(batch)
    }

    /// The size of the records that were taken but aren't applied yet.
    pub(crate) fn unapplied_bytes(&self) -> usize {
        self.unapplied_bytes
    }

    /// Whether all records so far are applied.
    pub fn is_drained(&self) -> bool {
        self.proposals.is_empty() && self.unapplied.is_empty()
    }
}
