//! The records, markers and messages that a leader has decided.

use std::collections::VecDeque;
use std::rc::Rc;

use super::message::{Envelope, Message};
use super::record::TransactionRecord;
use super::words::{Answer, Caller, Outcome, Producer};
use crate::replicated;
use hutong_protocol::limits::{MARKER_RUN_BYTES, TRANSACTION_ANSWERS_WAITING_MAX};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::Time;

pub(super) type TransactionFollowUp = replicated::FollowUp<Answer, TransactionStep>;
pub(super) type TransactionOutbox = replicated::Outbox<Answer, TransactionStep, Sender>;

/// The markers of one transaction.
#[derive(Clone, Debug)]
pub struct Ending {
    pub outcome: Outcome,
    pub coordinator_term: Term,
    pub partitions: Vec<PartitionKey>,
}

/// The step that follows once a batch is applied.
#[derive(Debug)]
pub(super) enum TransactionStep {
    Send(RaftGroupId, Envelope),
    /// Make the request wait until the participants have confirmed this id's earlier transactions.
    Await(Rc<str>, Waiter),
    /// Count a transaction for the metrics.
    Count {
        commit: bool,
        timed_out: bool,
    },
}

/// A request that is answered once `groups` have confirmed the outcomes of all transactions up to
/// `number`.
#[derive(Debug)]
pub(super) struct Waiter {
    pub caller: Caller,
    pub producer: Producer,
    pub groups: Vec<RaftGroupId>,
    pub number: u64,
    pub until: Time,
}

/// The sending side of a leader: its Raft group and term, and its pending messages and markers.
#[derive(Debug)]
pub(super) struct Sender {
    pub group: RaftGroupId,
    pub term: Term,
    pub messages: Vec<(RaftGroupId, Envelope)>,
    /// The markers of the batches that weren't taken yet, each with the number of its batch.
    pub endings: VecDeque<(u64, Ending)>,
}

impl TransactionOutbox {
    /// Adds a record, and returns the number of its batch.
    pub(super) fn record(&mut self, record: &TransactionRecord) -> u64 {
        let batch = self.batch();
        record.encode(&mut batch.records);
        batch.number
    }

    /// Ends a transaction in this Raft group, and returns the number of the batch. If this group is
    /// also the coordinator, its `decision` goes into the same batch as the markers. The two must
    /// commit together, because a coordinator doesn't track outcomes that it owes to itself.
    pub(super) fn end(&mut self, decision: Option<&TransactionRecord>, ending: Ending) -> u64 {
        let batch = self.batch();
        let Outcome { producer, commit, .. } = ending.outcome;
        let ended = TransactionRecord::Ended { producer_id: producer.id, commit };
        decision.into_iter().chain([&ended]).for_each(|record| record.encode(&mut batch.records));
        batch.partition_bytes += ending.partitions.len() * MARKER_RUN_BYTES;
        let number = batch.number;
        self.own.endings.push_back((number, ending));
        number
    }

    /// Whether the number of answers and messages that wait for batches is below its limit.
    pub(super) fn has_room(&self) -> bool {
        self.waiting() < TRANSACTION_ANSWERS_WAITING_MAX
    }

    pub(super) fn envelope(&self, id: &Rc<str>, producer: Producer, message: Message) -> Envelope {
        Envelope { from: self.own.group, term: self.own.term, id: id.clone(), producer, message }
    }

    /// Sends a message at once.
    pub(super) fn send(
        &mut self,
        to: RaftGroupId,
        id: &Rc<str>,
        producer: Producer,
        message: Message,
    ) {
        let envelope = self.envelope(id, producer, message);
        self.own.messages.push((to, envelope));
    }

    /// Sends a message once the next batch is applied, which proves that this leader isn't deposed.
    pub(super) fn then_send(
        &mut self,
        to: RaftGroupId,
        id: &Rc<str>,
        of: Producer,
        message: Message,
    ) {
        self.then(TransactionFollowUp::Step(TransactionStep::Send(
            to,
            self.envelope(id, of, message),
        )));
    }
}
