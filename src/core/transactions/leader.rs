//! The leader of one group, which is a coordinator and a participant at once.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::coordinator::LiveId;
use super::id_state::Phase;
use super::message::{Asker, Enrolment, Envelope, Message};
use super::outbox::{Ending, Sender, TransactionOutbox, TransactionStep};
use super::participant::Participant;
use super::store::TransactionStore;
use super::timers::Timers;
use super::words::{Answer, Caller, Outcome};
use crate::replicated::Batch;
use hutong_protocol::limits::{OPEN_TRANSACTION_PARTS_MAX, TRANSACTIONAL_IDS_MAX};
use hutong_protocol::model::ids::{ConnectionId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// The metrics count a transaction as hanging if it is still open in a Raft group this long after
/// its time-out.
const HANGS_AFTER_MS: i64 = 10_000;

/// How many transactional ids a Raft group may have, and how many partitions all its open
/// transactions may have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransactionBounds {
    pub ids: usize,
    pub parts: usize,
}

/// The state that only the leader has. It lives for one term.
#[derive(Debug)]
pub struct TransactionLeader {
    pub(crate) bounds: TransactionBounds,
    pub(super) ids: BTreeMap<Rc<str>, LiveId>,
    /// How many partitions and offset stores the open transactions of all ids have added.
    pub(super) parts: usize,
    pub(super) participant: Participant,
    pub(super) outbox: TransactionOutbox,
    pub(super) timers: Timers,
    /// The newest connection that was open while another node may have led. Requests over it, or
    /// over older connections, may be stale.
    pub(super) older_connections: Option<ConnectionId>,
}

/// The time, settings and resources that a leader's decisions depend on.
pub struct Context<'a> {
    pub now: Now,
    /// How long an unused id is kept.
    pub id_expiration_ms: i64,
    /// When a majority last confirmed this node's clock and its `id_expiration_ms`. Unused
    /// transactional ids expire as of then.
    pub confirmed_at: Option<Time>,
    /// A producer with this epoch gets a new producer id in place of the next epoch.
    pub epoch_max: i16,
    /// Takes an unused producer id, if one is available.
    pub producer_id: &'a mut dyn FnMut() -> Option<i64>,
    /// Whether the disk is too full to begin transactions.
    pub is_disk_full: bool,
    /// Whether a group is gone for good, so that it will confirm no outcome.
    pub is_given_up: &'a dyn Fn(RaftGroupId) -> bool,
}

/// A group's transactions, for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Numbers {
    /// The ids whose coordinator the group is.
    pub ids: u64,
    /// How many transactions of this coordinator's ids are open.
    pub open: u64,
    pub oldest_open_ms: u64,
    /// The transactions of any coordinator that are open in this group well after their time-out.
    pub hanging: u64,
    /// The outcomes that participants haven't confirmed to this coordinator.
    pub unconfirmed: u64,
    /// The aborted transactions that the group's partitions list for consumers.
    pub aborted_kept: u64,
    pub committed: u64,
    /// The aborted transactions, including those that have timed out.
    pub aborted: u64,
    pub timed_out: u64,
}

impl TransactionLeader {
    /// How many partitions the open transactions have, as their coordinator or as a participant.
    pub(crate) fn open_parts(&self) -> usize {
        self.parts.max(self.participant.written)
    }

    /// Continues with the state that the last leader recorded. `written` has the producer ids of
    /// each partition's open transactions.
    pub fn recover(
        group: RaftGroupId,
        term: Term,
        store: &TransactionStore,
        written: impl Iterator<Item = (i64, PartitionKey)>,
        older_connections: Option<ConnectionId>,
        now: Now,
    ) -> TransactionLeader {
        let mut leader = TransactionLeader {
            bounds: TransactionBounds {
                ids: TRANSACTIONAL_IDS_MAX,
                parts: OPEN_TRANSACTION_PARTS_MAX,
            },
            ids: BTreeMap::new(),
            parts: 0,
            participant: Participant::recover(store, written, now),
            outbox: TransactionOutbox::new(Sender {
                group,
                term,
                messages: Vec::new(),
                endings: VecDeque::new(),
            }),
            timers: Timers::default(),
            older_connections,
        };
        store.ids().for_each(|(id, stored)| leader.inherit(id, stored, now));
        leader
    }

    /// The Raft term for which this leader was made.
    pub fn term(&self) -> Term {
        self.outbox.own.term
    }

    /// Handles a message of another group's leader.
    pub fn receive(&mut self, envelope: Envelope, context: &mut Context<'_>) {
        if !self.outbox.has_room() {
            // The disk doesn't keep up. The sender repeats the message.
            return;
        }
        let Envelope { from, term, id, producer, message } = envelope;
        match message {
            Message::Admit { asker, .. }
            | Message::Refuse { asker, .. }
            | Message::Partitions { asker, .. }
                if asker.term != self.term() => {}
            Message::Enrol { .. } | Message::Inherit { .. } if context.is_disk_full => {}
            Message::Enrol { caller, proven, protocol, parts } => {
                let enrolment = Enrolment { id: &id, producer, protocol, parts: &parts };
                let admitted = self.admit(from, &enrolment, context.now).map(drop);
                self.tell_admission(from, Asker { term, caller }, proven, &id, producer, admitted);
            }
            Message::Inherit { caller, proven, number } => {
                let admitted = self.admit_heir(from, &id, producer, number, context.now);
                self.tell_admission(from, Asker { term, caller }, proven, &id, producer, admitted);
            }
            Message::Admit { asker, number, timeout_ms, owed } => {
                owed.into_iter().for_each(|outcome| self.on_outcome(from, term, &id, outcome));
                self.on_admit(term, producer.id, asker.caller, number, timeout_ms, context.now);
            }
            Message::Refuse { asker, fault } => self.on_refuse(producer.id, asker.caller, fault),
            Message::Outcome { number, commit } => {
                self.on_outcome(from, term, &id, Outcome { producer, number, commit });
            }
            Message::Confirm { number } => self.on_confirm(from, &id, producer.id, number),
            Message::Remind { number, abort } => {
                self.on_remind(from, &id, producer, number, abort, context);
            }
            Message::Describe { caller } => {
                let asker = Asker { term, caller };
                let keys = self.participant.written(producer.id);
                self.outbox.send(from, &id, producer, Message::Partitions { asker, keys });
            }
            Message::Partitions { asker, keys } => {
                self.outbox.answer(asker.caller, Answer::Partitions(producer.id, keys));
            }
        }
    }

    /// Asks the participants of an id's open transaction for their partitions. Returns how many
    /// answers the caller can expect.
    pub fn describe(&mut self, caller: Caller, id: &str) -> usize {
        let Some(live) = self.ids.get(id) else { return 0 };
        for group in &live.state.groups {
            self.outbox.send(*group, &live.id, live.state.producer, Message::Describe { caller });
        }
        live.state.groups.len()
    }

    /// The next batch to append, and the markers that must go into the same entry.
    pub(crate) fn take_batch(&mut self) -> Option<(Batch, Vec<Ending>)> {
        let batch = self.outbox.take_batch()?;
        let endings = &mut self.outbox.own.endings;
        let count = endings.partition_point(|(number, _)| *number == batch.number);
        Some((batch, endings.drain(..count).map(|(_, ending)| ending).collect()))
    }

    /// Runs the steps that waited for `batch` and all earlier batches, which are now applied. Adds
    /// the transactions that these batches have ended to `counted`.
    pub fn applied(&mut self, batch: u64, counted: &mut Numbers) {
        while let Some(step) = self.outbox.next_step(batch) {
            match step {
                TransactionStep::Send(to, envelope) => {
                    self.outbox.own.messages.push((to, envelope))
                }
                TransactionStep::Await(id, waiter) => {
                    let Some(live) = self.ids.get_mut(&id) else { continue };
                    live.waiters.push(waiter);
                    live.release_waiters(&mut self.outbox);
                }
                TransactionStep::Count { commit, timed_out } => {
                    counted.committed += u64::from(commit);
                    counted.aborted += u64::from(!commit);
                    counted.timed_out += u64::from(timed_out);
                }
            }
        }
    }

    /// The answers that are due.
    pub(crate) fn take_answers(&mut self) -> Vec<(Caller, Answer)> {
        self.outbox.take_answers()
    }

    /// The messages that are due, each with the group that it is for.
    pub(crate) fn take_messages(&mut self) -> Vec<(RaftGroupId, Envelope)> {
        std::mem::take(&mut self.outbox.own.messages)
    }

    /// Returns the counters in `counted` together with the present gauges. `aborted_kept` stays as
    /// it is, since only the partitions know it.
    pub fn numbers(&self, store: &TransactionStore, counted: Numbers, now: Wallclock) -> Numbers {
        let states = || self.ids.values().map(|live| &live.state);
        let open = || states().filter(|state| state.phase == Phase::Ongoing);
        let overdue =
            store.all_opened().map(|opened| now.0 - opened.since.0 - i64::from(opened.timeout_ms));
        Numbers {
            ids: self.ids.len() as u64,
            open: open().count() as u64,
            oldest_open_ms: open().map(|state| now.0 - state.since.0).fold(0, i64::max) as u64,
            hanging: overdue.filter(|ms| *ms > HANGS_AFTER_MS).count() as u64,
            unconfirmed: states().map(|state| state.unconfirmed.len() as u64).sum(),
            ..counted
        }
    }
}
