//! A leader's decisions: records to append, and the answers and messages that wait for them.
//!
//! An answer waits for a batch even if it has no record of its own. A deposed leader can't commit
//! that batch, so nobody is told anything from its outdated state.

use std::collections::VecDeque;
use std::rc::Rc;

use super::message::{Envelope, Message};
use super::record::Record;
use super::words::{Answer, Caller, Outcome, Producer};
use hutong_protocol::limits::{
    ENTRY_BYTES_TARGET, MARKER_RUN_BYTES, TRANSACTION_ANSWERS_WAITING_MAX,
};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::Time;

/// Records and markers that must go into one entry.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The leader's number for it, counted from 1.
    pub number: u64,
    pub records: Vec<u8>,
    pub endings: Vec<Ending>,
    /// The most bytes that the markers take in the entry.
    pub marker_bytes: usize,
}

/// The markers of one transaction.
#[derive(Clone, Debug)]
pub struct Ending {
    pub outcome: Outcome,
    pub coordinator_term: Term,
    pub partitions: Vec<PartitionKey>,
}

/// The step that follows once a batch is applied.
#[derive(Debug)]
pub(super) enum Then {
    Answer(Caller, Answer),
    Send(RaftGroupId, Envelope),
    /// Go on waiting, for the participants of this id's earlier transactions.
    Await(Rc<str>, Waiter),
    /// Count a transaction for the metrics.
    Count {
        commit: bool,
        timed_out: bool,
    },
}

/// A caller that is answered once `groups` have confirmed all transactions up to `number`.
#[derive(Debug)]
pub(super) struct Waiter {
    pub caller: Caller,
    pub producer: Producer,
    pub groups: Vec<RaftGroupId>,
    pub number: u64,
    pub until: Time,
}

#[derive(Debug)]
pub(super) struct Outbox {
    pub group: RaftGroupId,
    pub term: Term,
    pub answers: Vec<(Caller, Answer)>,
    pub messages: Vec<(RaftGroupId, Envelope)>,
    /// The batches that weren't taken yet. Records go into the last one.
    pub batches: Vec<Batch>,
    last_batch: u64,
    applied: u64,
    waiting: VecDeque<(u64, Then)>,
}

impl Outbox {
    pub(super) fn new(group: RaftGroupId, term: Term) -> Outbox {
        Outbox {
            group,
            term,
            answers: Vec::new(),
            messages: Vec::new(),
            batches: Vec::new(),
            last_batch: 0,
            applied: 0,
            waiting: VecDeque::new(),
        }
    }

    /// The batch that has room for more.
    fn batch(&mut self) -> &mut Batch {
        let is_full = |it: &Batch| it.records.len() + it.marker_bytes >= ENTRY_BYTES_TARGET;
        if self.batches.last().is_none_or(is_full) {
            self.last_batch += 1;
            self.batches.push(Batch { number: self.last_batch, ..Batch::default() });
        }
        self.batches.last_mut().expect("it was just ensured")
    }

    /// Adds a record, and returns the number of its batch.
    pub(super) fn record(&mut self, record: &Record) -> u64 {
        record.encode(&mut self.batch().records);
        self.last_batch
    }

    /// Ends a transaction in this group. The coordinator's `decision` goes into the same batch,
    /// because nothing else remembers that the coordinator itself still lacks the markers.
    pub(super) fn end(&mut self, decision: Option<&Record>, ending: Ending) -> u64 {
        let batch = self.batch();
        let Outcome { producer, commit, .. } = ending.outcome;
        let ended = Record::Ended { producer_id: producer.id, commit };
        decision.into_iter().chain([&ended]).for_each(|it| it.encode(&mut batch.records));
        batch.marker_bytes += ending.partitions.len() * MARKER_RUN_BYTES;
        batch.endings.push(ending);
        batch.number
    }

    /// Does something once all records so far are applied, and this leader has proven to lead.
    pub(super) fn then(&mut self, then: Then) {
        if self.batches.is_empty() {
            self.batch();
        }
        self.waiting.push_back((self.last_batch, then));
    }

    pub(super) fn envelope(&self, id: &Rc<str>, producer: Producer, message: Message) -> Envelope {
        Envelope { from: self.group, term: self.term, id: id.clone(), producer, message }
    }

    /// Sends a message at once.
    pub(super) fn send(
        &mut self,
        to: RaftGroupId,
        id: &Rc<str>,
        producer: Producer,
        message: Message,
    ) {
        self.messages.push((to, self.envelope(id, producer, message)));
    }

    /// Sends a message as [`Outbox::then`] says.
    pub(super) fn then_send(
        &mut self,
        to: RaftGroupId,
        id: &Rc<str>,
        of: Producer,
        message: Message,
    ) {
        self.then(Then::Send(to, self.envelope(id, of, message)));
    }

    pub(super) fn is_applied(&self, batch: u64) -> bool {
        batch <= self.applied
    }

    /// Takes the next thing that has waited for this batch, which is applied now.
    pub(super) fn next_after(&mut self, batch: u64) -> Option<Then> {
        self.applied = batch;
        self.waiting.front().filter(|(needs, _)| *needs <= batch)?;
        self.waiting.pop_front().map(|(_, then)| then)
    }

    /// Whether more messages may wait for batches.
    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < TRANSACTION_ANSWERS_WAITING_MAX
    }
}
