//! A leader's decisions: records to append, and the answers and steps that wait for them.

use std::collections::VecDeque;

use super::Caller;
use hutong_protocol::limits::ENTRY_BYTES_TARGET;

/// Records of a state machine that go into one journal entry. This is not a Kafka record batch.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The leader numbers its batches from 1. A batch that was read from a journal has 0.
    pub number: u64,
    pub records: Vec<u8>,
    /// An upper bound on the bytes that the leader adds to partitions in the same entry, such as
    /// transaction markers.
    pub partition_bytes: usize,
}

impl Batch {
    /// An upper bound on the bytes that the batch takes in a journal entry.
    pub(crate) fn bytes(&self) -> usize {
        self.records.len() + self.partition_bytes
    }
}

/// The work that follows once a batch is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowUp<Answer, Step> {
    Nothing,
    Answer(Caller, Answer),
    /// A follow-up action, which `next_step` returns to the leader.
    Step(Step),
}

/// The records that one leader has decided to append, and the answers and steps that wait for them.
/// `Own` holds further output that only one kind of state machine has, such as messages.
#[derive(Debug)]
pub struct Outbox<Answer, Step, Own = ()> {
    pub own: Own,
    answers: Vec<(Caller, Answer)>,
    /// The batches that `take_batch` hasn't returned yet. New records go into the last one.
    open: VecDeque<Batch>,
    /// The sizes of the batches that `take_batch` has returned but that aren't applied yet.
    /// `taken_bytes` is their sum.
    taken: VecDeque<usize>,
    taken_bytes: usize,
    /// The number of the newest batch. `applied` is that of the last batch that was applied.
    newest: u64,
    applied: u64,
    waiting: VecDeque<(u64, FollowUp<Answer, Step>)>,
}

impl<Answer, Step> Default for Outbox<Answer, Step> {
    fn default() -> Self {
        Outbox::new(())
    }
}

impl<Answer, Step, Own> Outbox<Answer, Step, Own> {
    pub(crate) fn new(own: Own) -> Self {
        Outbox {
            own,
            answers: Vec::new(),
            open: VecDeque::new(),
            taken: VecDeque::new(),
            taken_bytes: 0,
            newest: 0,
            applied: 0,
            waiting: VecDeque::new(),
        }
    }

    /// Gives an answer at once.
    pub(crate) fn answer(&mut self, caller: Caller, answer: Answer) {
        self.answers.push((caller, answer));
    }

    /// The batch to add records to. Starts a new batch if there is none, or if the last is full.
    pub(crate) fn batch(&mut self) -> &mut Batch {
        if self.open.back().is_none_or(|last| last.bytes() >= ENTRY_BYTES_TARGET) {
            self.newest += 1;
            self.open.push_back(Batch { number: self.newest, ..Batch::default() });
        }
        self.open.back_mut().expect("it was just ensured")
    }

    /// Delays an answer or a step until all records so far are applied. It always waits for a batch
    /// that isn't appended yet, if necessary an empty one. A deposed leader can't commit that
    /// batch, so it never answers from outdated state.
    pub(crate) fn then(&mut self, then: FollowUp<Answer, Step>) {
        if self.open.is_empty() {
            self.batch();
        }
        if !matches!(then, FollowUp::Nothing) {
            self.waiting.push_back((self.newest, then));
        }
    }

    /// Gives an answer once all records so far are applied. Unlike `then`, this adds no empty
    /// batch.
    pub(crate) fn answer_after_last(&mut self, caller: Caller, answer: Answer) {
        match self.is_drained() {
            true => self.answer(caller, answer),
            false => self.waiting.push_back((self.newest, FollowUp::Answer(caller, answer))),
        }
    }

    /// The answers that were given since the last call.
    pub(crate) fn take_answers(&mut self) -> Vec<(Caller, Answer)> {
        std::mem::take(&mut self.answers)
    }

    /// The next batch to append. Batches must be appended in this order.
    pub(crate) fn take_batch(&mut self) -> Option<Batch> {
        let batch = self.open.pop_front()?;
        self.taken.push_back(batch.bytes());
        self.taken_bytes += batch.bytes();
        Some(batch)
    }

    /// Notes that `batch` and all earlier batches are applied. Releases the answers that waited for
    /// them, in order, until it reaches a waiting step. Returns that step.
    pub(crate) fn next_step(&mut self, batch: u64) -> Option<Step> {
        while self.applied < batch {
            self.applied += 1;
            self.taken_bytes -= self.taken.pop_front().expect("only a taken batch is applied");
        }
        while self.waiting.front().is_some_and(|(needs, _)| *needs <= batch) {
            match self.waiting.pop_front()?.1 {
                FollowUp::Nothing => {}
                FollowUp::Answer(caller, answer) => self.answer(caller, answer),
                FollowUp::Step(step) => return Some(step),
            }
        }
        None
    }

    pub(crate) fn is_applied(&self, batch: u64) -> bool {
        batch <= self.applied
    }

    /// Whether all records so far are applied.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_applied(self.newest)
    }

    /// The size of the batches that were taken but aren't applied yet.
    pub(crate) fn unapplied_bytes(&self) -> usize {
        self.taken_bytes
    }

    /// How many answers and steps wait for batches.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_and_steps_wait_for_their_batches_and_keep_their_order() {
        let mut outbox = Outbox::<&str, &str>::default();
        outbox.answer_after_last(Caller(0), "at once");
        outbox.batch().records.resize(ENTRY_BYTES_TARGET, 0);
        outbox.then(FollowUp::Answer(Caller(1), "first"));
        outbox.then(FollowUp::Step("between"));
        outbox.answer_after_last(Caller(2), "second");
        outbox.batch().records.push(0);
        outbox.then(FollowUp::Answer(Caller(3), "third"));
        let numbers: Vec<u64> = std::iter::from_fn(|| Some(outbox.take_batch()?.number)).collect();
        assert_eq!((numbers, outbox.unapplied_bytes()), (vec![1, 2], ENTRY_BYTES_TARGET + 1));
        assert_eq!(outbox.take_answers(), [(Caller(0), "at once")]);
        assert_eq!(outbox.next_step(1), Some("between"));
        assert_eq!(outbox.take_answers(), [(Caller(1), "first")]);
        assert_eq!((outbox.next_step(1), outbox.unapplied_bytes()), (None, 1));
        assert_eq!(outbox.take_answers(), [(Caller(2), "second")]);
        assert!(!outbox.is_drained());
        assert_eq!((outbox.next_step(2), outbox.is_drained()), (None, true));
        assert_eq!(outbox.take_answers(), [(Caller(3), "third")]);
    }
}
