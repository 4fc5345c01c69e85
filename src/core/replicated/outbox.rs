//! A leader's decisions: records to append, and the answers and steps that wait for them.

use std::collections::VecDeque;

use super::Caller;
use hutong_protocol::limits::ENTRY_BYTES_TARGET;

/// Records that go into one entry.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The leader's number for it, counted from 1. It is 0 in an entry that was read back.
    pub number: u64,
    pub records: Vec<u8>,
    /// The most bytes that the leader adds to partitions in the same entry, such as markers.
    pub partition_bytes: usize,
}

impl Batch {
    /// The most bytes that it takes in an entry.
    pub(crate) fn bytes(&self) -> usize {
        self.records.len() + self.partition_bytes
    }
}

/// The work that follows once a batch is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Then<Answer, Step> {
    Nothing,
    Answer(Caller, Answer),
    /// The leader goes on with this.
    Step(Step),
}

/// The decisions of one leader. `Own` holds those that only its kind of state has.
#[derive(Debug)]
pub struct Outbox<Answer, Step, Own = ()> {
    pub own: Own,
    answers: Vec<(Caller, Answer)>,
    /// The batches that weren't taken yet. Records go into the last one.
    open: VecDeque<Batch>,
    /// The sizes of the batches that were taken but aren't applied yet, and their sum.
    taken: VecDeque<usize>,
    taken_bytes: usize,
    /// The numbers of the newest batch, and of the last one that was applied.
    newest: u64,
    applied: u64,
    waiting: VecDeque<(u64, Then<Answer, Step>)>,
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

    /// The batch that has room for more records.
    pub(crate) fn batch(&mut self) -> &mut Batch {
        if self.open.back().is_none_or(|last| last.bytes() >= ENTRY_BYTES_TARGET) {
            self.newest += 1;
            self.open.push_back(Batch { number: self.newest, ..Batch::default() });
        }
        self.open.back_mut().expect("it was just ensured")
    }

    /// Lets something wait for all records so far, and for a batch that isn't appended yet, even an
    /// empty one. A deposed leader can't commit that, so its outdated state misleads nobody.
    pub(crate) fn then(&mut self, then: Then<Answer, Step>) {
        if self.open.is_empty() {
            self.batch();
        }
        if !matches!(then, Then::Nothing) {
            self.waiting.push_back((self.newest, then));
        }
    }

    /// Gives an answer once all records so far are applied. It needs no batch of its own.
    pub(crate) fn answer_after_last(&mut self, caller: Caller, answer: Answer) {
        match self.is_drained() {
            true => self.answer(caller, answer),
            false => self.waiting.push_back((self.newest, Then::Answer(caller, answer))),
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

    /// This batch and all earlier ones are applied. Gives the answers that have waited for them, up
    /// to the next step, which it returns.
    pub(crate) fn next_step(&mut self, batch: u64) -> Option<Step> {
        while self.applied < batch {
            self.applied += 1;
            self.taken_bytes -= self.taken.pop_front().expect("only a taken batch is applied");
        }
        while self.waiting.front().is_some_and(|(needs, _)| *needs <= batch) {
            match self.waiting.pop_front()?.1 {
                Then::Nothing => {}
                Then::Answer(caller, answer) => self.answer(caller, answer),
                Then::Step(step) => return Some(step),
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
        outbox.then(Then::Answer(Caller(1), "first"));
        outbox.then(Then::Step("between"));
        outbox.answer_after_last(Caller(2), "second");
        outbox.batch().records.push(0);
        outbox.then(Then::Answer(Caller(3), "third"));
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
