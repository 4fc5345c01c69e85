//! The decisions of a coordinator: new epochs, who takes part in a transaction, and its end.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::admissions::Admissions;
use super::id_state::{IdState, Novelty, Phase, Rise};
use super::leader::{Context, TransactionLeader};
use super::message::{Asker, Enrolment, Message};
use super::outbox::{TransactionFollowUp, TransactionOutbox, TransactionStep, Waiter};
use super::record::TransactionRecord;
use super::timers::{Clock, REPEAT_MS};
use super::words::{Answer, Caller, Fault, Outcome, Part, Producer, Protocol};
use hutong_protocol::limits::{
    TRANSACTION_OUTCOMES_OWED_MAX, TRANSACTION_PARTS_MAX, TRANSACTION_WAIT_MS,
};
use hutong_protocol::model::ids::{ConnectionId, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// The highest epoch that a client gets, even if no new producer id is available. The epochs above
/// it are reserved for aborts that the coordinator forces.
const EPOCH_LAST: i16 = i16::MAX - 8;

/// A transactional id, with the decisions that aren't applied yet.
#[derive(Debug)]
pub(super) struct LiveId {
    pub id: Rc<str>,
    pub state: IdState,
    pub parts: BTreeSet<Part>,
    pub admissions: Admissions,
    pub clock: Clock,
    pub waiters: Vec<Waiter>,
    /// The number of the outbox batch that has this id's last record.
    pub recorded: u64,
    /// Whether the state has changed since the last record, for example by a confirmed outcome.
    pub has_new_confirmation: bool,
    /// The InitProducerId request of a new producer instance, while it waits for the present epoch.
    heir: Option<Caller>,
    /// The newest connection over which a request of transaction version 1 came.
    connection: Option<ConnectionId>,
}

/// An EndTxn request.
#[derive(Clone, Copy, Debug)]
pub struct EndRequest<'a> {
    pub id: &'a str,
    pub producer: Producer,
    pub connection: ConnectionId,
    pub commit: bool,
    pub protocol: Protocol,
    /// Set by an operator: only end the transaction that began at this time.
    pub began: Option<Wallclock>,
}

/// How a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EndDecision {
    Asked {
        commit: bool,
        protocol: Protocol,
    },
    /// InitProducerId aborts it. `is_same` is false if a new producer instance has sent the
    /// request.
    Init {
        is_same: bool,
    },
    Forced {
        timed_out: bool,
    },
}

impl LiveId {
    pub(super) fn new(id: Rc<str>, state: IdState, now: Now) -> LiveId {
        LiveId {
            id,
            state,
            parts: BTreeSet::new(),
            admissions: Admissions::default(),
            clock: Clock::new(now.time),
            waiters: Vec::new(),
            recorded: 0,
            has_new_confirmation: false,
            heir: None,
            connection: None,
        }
    }

    fn take_record(&mut self) -> TransactionRecord {
        self.has_new_confirmation = false;
        TransactionRecord::Id { id: self.id.clone(), state: self.state.clone() }
    }

    pub(super) fn record(&mut self, outbox: &mut TransactionOutbox) {
        self.recorded = outbox.record(&self.take_record());
    }

    pub(super) fn release_waiters(&mut self, outbox: &mut TransactionOutbox) {
        let is_free = |waiter: &mut Waiter| {
            let mut owed = self.state.unconfirmed.iter();
            !owed.any(|(to, outcome)| outcome.number <= waiter.number && waiter.groups.contains(to))
        };
        for waiter in self.waiters.extract_if(.., is_free) {
            self.heir.take_if(|heir| *heir == waiter.caller);
            outbox.answer(waiter.caller, Answer::Done(waiter.producer));
        }
    }

    /// Drops the outcomes that need not be sent any more, and answers the requests that waited for
    /// them.
    pub(super) fn drop_outcomes(
        &mut self,
        outbox: &mut TransactionOutbox,
        is_done: impl Fn(RaftGroupId, &Outcome) -> bool,
    ) {
        let done = self.state.unconfirmed.extract_if(.., |(to, outcome)| is_done(*to, outcome));
        for (to, outcome) in done {
            self.admissions.forget(to, outcome.number);
            self.has_new_confirmation = true;
        }
        self.release_waiters(outbox);
    }

    fn enter(&mut self, phase: Phase, now: Now) {
        (self.state.phase, self.state.since) = (phase, now.wallclock);
        self.state.is_extended = false;
        self.clock.restart(now.time);
        self.heir = None;
    }

    /// Gives the producer the next epoch, or a new producer id if its epochs are used up.
    fn raise(&mut self, rise: Option<Rise>, context: &mut Context<'_>) {
        let former = self.state.producer;
        let fresh = if former.epoch >= context.epoch_max { (context.producer_id)() } else { None };
        self.state.producer = match fresh {
            Some(id) => Producer { id, epoch: 0 },
            None => Producer { epoch: former.epoch + 1, ..former },
        };
        self.state.former = rise.map(|rise| (former, rise));
    }
}

impl TransactionLeader {
    /// Whether InitProducerId or EndTxn for this id can't do without a new producer id.
    pub(crate) fn needs_producer_id(&self, id: &str, is_init: bool) -> bool {
        self.ids.get(id).map_or(is_init, |live| live.state.producer.epoch >= EPOCH_LAST)
    }

    /// Whether this producer has a transaction that an EndTxn would end.
    pub fn is_open(&self, id: &str, producer: Producer) -> bool {
        let state = self.ids.get(id).map(|live| &live.state);
        state.is_some_and(|state| state.phase == Phase::Ongoing && state.producer == producer)
    }

    /// Handles InitProducerId. The answer waits until all participants know all outcomes, since
    /// Kafka Streams and Connect read their state right after it.
    pub fn init(
        &mut self,
        caller: Caller,
        id: &str,
        named: Option<Producer>,
        timeout_ms: u32,
        context: &mut Context<'_>,
    ) {
        let done = match self.ids.contains_key(id) {
            true => self.renew(caller, id, named, timeout_ms, context),
            false => self.create(id, timeout_ms, context),
        };
        let owed = self.ids.get(id).into_iter().flat_map(|live| &live.state.unconfirmed);
        let groups = owed.map(|(group, _)| *group).collect();
        self.answer_when_confirmed(caller, id, done.map(|()| groups), context.now);
    }

    fn create(&mut self, id: &str, timeout_ms: u32, context: &mut Context) -> Result<(), Fault> {
        if self.ids.len() >= self.bounds.ids {
            return Err(Fault::TooMany);
        }
        let producer_id = (context.producer_id)().ok_or(Fault::Busy)?;
        let now = context.now;
        let state = IdState::new(producer_id, timeout_ms, now.wallclock);
        let mut live = LiveId::new(id.into(), state, now);
        live.record(&mut self.outbox);
        self.timers.arm(&mut live, now.time.after_ms(REPEAT_MS));
        self.ids.insert(live.id.clone(), live);
        Ok(())
    }

    fn renew(
        &mut self,
        caller: Caller,
        id: &str,
        named: Option<Producer>,
        timeout_ms: u32,
        context: &mut Context<'_>,
    ) -> Result<(), Fault> {
        let live = self.ids.get_mut(id).ok_or(Fault::UnknownProducer)?;
        if live.state.judge_init(named)? == Novelty::Repeated {
            return Ok(());
        }
        live.state.timeout_ms = timeout_ms;
        live.connection = None;
        match live.heir.filter(|_| named.is_none()) {
            // An earlier InitProducerId still waits, so no client knows the present epoch. Give
            // that epoch to this request instead, so that retries don't use up epochs.
            Some(earlier) => {
                self.outbox.answer(earlier, Answer::Refused(Fault::Busy));
                live.record(&mut self.outbox);
            }
            None => self.decide(id, EndDecision::Init { is_same: named.is_some() }, context),
        }
        let live = self.ids.get_mut(id).ok_or(Fault::UnknownProducer)?;
        live.heir = named.is_none().then_some(caller);
        Ok(())
    }

    /// Whether a request of transaction version 1 comes over an older connection than the one that
    /// its client last used. Such a request may be meant for an earlier transaction, and has no
    /// field that would show it (KAFKA-17754).
    pub fn is_late(&self, id: &str, producer: Producer, connection: ConnectionId) -> bool {
        let live = self.ids.get(id).filter(|live| live.state.producer == producer);
        live.is_some_and(|live| live.connection > Some(connection))
    }

    /// Handles AddPartitionsToTxn and AddOffsetsToTxn. The answer waits until `groups` have
    /// confirmed the outcome of the previous transaction. Until then they would count new records
    /// as part of that transaction. It also waits for Raft groups that held the partitions before a
    /// move. `unmoved_at` is a time by which none of the partitions had ever moved.
    pub fn add(
        &mut self,
        caller: Caller,
        connection: ConnectionId,
        enrolment: &Enrolment<'_>,
        mut groups: Vec<RaftGroupId>,
        unmoved_at: Option<Time>,
        now: Now,
    ) {
        let joined = self.join(enrolment, &groups, now).map(|live| {
            live.connection = Some(connection);
            groups.extend(live.admissions.groups_of(enrolment.parts, unmoved_at));
            groups
        });
        self.answer_when_confirmed(caller, enrolment.id, joined, now);
    }

    fn answer_when_confirmed(
        &mut self,
        caller: Caller,
        id: &str,
        groups: Result<Vec<RaftGroupId>, Fault>,
        now: Now,
    ) {
        let then = groups.map(|groups| {
            let LiveId { id, state, .. } = &self.ids[id];
            let number = state.number - u64::from(state.phase == Phase::Ongoing);
            let until = now.time.after_ms(TRANSACTION_WAIT_MS);
            TransactionFollowUp::Step(TransactionStep::Await(
                id.clone(),
                Waiter { caller, producer: state.producer, groups, number, until },
            ))
        });
        self.outbox.then(
            then.unwrap_or_else(|fault| {
                TransactionFollowUp::Answer(caller, Answer::Refused(fault))
            }),
        );
    }

    /// Adds participants and parts to the transaction, and opens it if necessary.
    fn join(
        &mut self,
        enrolment: &Enrolment<'_>,
        groups: &[RaftGroupId],
        now: Now,
    ) -> Result<&mut LiveId, Fault> {
        let live = self.ids.get_mut(enrolment.id).ok_or(Fault::UnknownProducer)?;
        live.state.check(enrolment.producer)?;
        let owed = groups.iter().map(|group| live.state.owed_to(*group).count()).max();
        if owed >= Some(TRANSACTION_OUTCOMES_OWED_MAX) || live.state.producer.epoch == i16::MAX {
            return Err(Fault::Busy);
        }
        let named = if enrolment.protocol == Protocol::V1 { enrolment.parts } else { &[] };
        let parts: Vec<_> =
            named.iter().copied().filter(|part| !live.parts.contains(part)).collect();
        if live.parts.len() + parts.len() > TRANSACTION_PARTS_MAX
            || self.parts + parts.len() > self.bounds.parts
        {
            return Err(Fault::TooMany);
        }
        let begins = live.state.phase != Phase::Ongoing;
        let known = live.state.groups.len();
        if begins {
            live.enter(Phase::Ongoing, now);
            live.state.number += 1;
            live.state.former = None;
            self.timers.arm(live, now.time.after_ms(live.state.timeout_ms));
        }
        for group in groups {
            if !live.state.groups.contains(group) {
                live.state.groups.push(*group);
            }
        }
        if begins || live.state.groups.len() > known {
            live.record(&mut self.outbox);
        }
        if !parts.is_empty() {
            self.parts += parts.iter().filter(|part| live.parts.insert(**part)).count();
            live.recorded =
                self.outbox.record(&TransactionRecord::Added { id: live.id.clone(), parts });
        }
        Ok(live)
    }

    /// Decides whether a producer may write to the requested partitions or offsets in `group`.
    pub(super) fn admit(
        &mut self,
        group: RaftGroupId,
        enrolment: &Enrolment<'_>,
        now: Now,
    ) -> Result<&LiveId, Fault> {
        if enrolment.protocol == Protocol::V2 {
            return Ok(self.join(enrolment, &[group], now)?);
        }
        let live = self.ids.get(enrolment.id).ok_or(Fault::UnknownProducer)?;
        live.state.check(enrolment.producer)?;
        let is_added = enrolment.parts.iter().all(|part| live.parts.contains(part));
        let is_known = live.state.groups.contains(&group);
        // The Raft group isn't a participant yet. That is fine if the partition has moved to it
        // since the producer added the partition.
        let has_moved = live.state.phase == Phase::Ongoing
            && matches!(enrolment.parts.first(), Some(Part::Partition(_)));
        let is_own = group == self.outbox.own.group;
        let live = match is_added {
            true if is_known => self.ids.get_mut(enrolment.id).ok_or(Fault::UnknownProducer)?,
            true if has_moved => self.join(enrolment, &[group], now)?,
            _ => return Err(Fault::NotAdded),
        };
        if !is_own {
            live.admissions.note(group, live.state.number, enrolment.parts);
        }
        Ok(live)
    }

    /// Adds a group to an open transaction, because a partition with its records is moving there.
    pub(super) fn admit_heir(
        &mut self,
        group: RaftGroupId,
        id: &str,
        producer: Producer,
        number: u64,
        now: Now,
    ) -> Result<(), Fault> {
        if !self.is_open(id, producer) || self.ids[id].state.number != number {
            return Err(Fault::WrongState);
        }
        let enrolment = Enrolment { id, producer, protocol: Protocol::V2, parts: &[] };
        self.join(&enrolment, &[group], now).map(drop)
    }

    /// Tells a Raft group whether it was admitted to an id's open transaction. The message goes out
    /// at once only if the asker has proof of this leader's term, and the id's last record is
    /// applied. Otherwise it waits for the next commit.
    pub(super) fn tell_admission(
        &mut self,
        from: RaftGroupId,
        asker: Asker,
        proven: Term,
        id: &Rc<str>,
        producer: Producer,
        admitted: Result<(), Fault>,
    ) {
        let (message, recorded) = match admitted.map(|()| &self.ids[id]) {
            Ok(LiveId { state, recorded, .. }) => {
                let number = state.number;
                let timeout_ms = state.timeout_ms;
                let owed = state.owed_to(from).collect();
                (Message::Admit { asker, number, timeout_ms, owed }, Some(*recorded))
            }
            Err(fault) => (Message::Refuse { asker, fault }, None),
        };
        match proven == self.term() && recorded.is_some_and(|batch| self.outbox.is_applied(batch)) {
            true => self.outbox.send(from, id, producer, message),
            false => self.outbox.then_send(from, id, producer, message),
        }
    }

    /// Whether an EndTxn of transaction version 1 may be stale. That is so if it would end a
    /// transaction, its connection is older than this leader, and the id's last request didn't use
    /// that connection. It may have waited in the socket while its client went on at another
    /// leader.
    pub fn doubts(&self, id: &str, producer: Producer, connection: ConnectionId) -> bool {
        Some(connection) <= self.older_connections
            && self.is_open(id, producer)
            && self.ids[id].connection != Some(connection)
    }

    /// Notes that an id's client still uses a connection.
    pub(crate) fn trust(&mut self, id: &str, connection: ConnectionId) {
        if let Some(live) = self.ids.get_mut(id) {
            live.connection = Some(connection);
        }
    }

    /// Handles EndTxn.
    pub fn end(
        &mut self,
        caller: Caller,
        EndRequest { id, producer: named, connection, commit, protocol, began }: EndRequest<'_>,
        context: &mut Context<'_>,
    ) {
        let may_be_late = protocol == Protocol::V1 && self.doubts(id, named, connection);
        let verdict = self.ids.get_mut(id).ok_or(Fault::UnknownProducer).and_then(|live| {
            let verdict = live.state.judge_end(named, commit, protocol)?;
            let open_since = (live.state.phase == Phase::Ongoing).then_some(live.state.since);
            if began.is_some() && began != open_since && verdict == Novelty::New {
                return Err(Fault::WrongState);
            }
            if protocol == Protocol::V1 {
                live.connection = Some(connection);
            } else if live.state.has_committed_in_epoch() && live.connection != Some(connection) {
                // A tool wants to abort a transaction that has committed meanwhile. The only
                // valid abort without an open transaction here is that of a producer which has
                // just changed to version 2, and that one comes over the producer's own
                // connection.
                return Err(Fault::WrongState);
            }
            // Refuse a request that may be stale. A client that still uses the connection
            // retries.
            if may_be_late { Err(Fault::Unproven) } else { Ok(verdict) }
        });
        if verdict == Ok(Novelty::New) {
            self.decide(id, EndDecision::Asked { commit, protocol }, context);
        }
        let done = |_| Answer::Done(self.ids[id].state.producer);
        self.outbox
            .then(TransactionFollowUp::Answer(caller, verdict.map_or_else(Answer::Refused, done)));
    }

    /// Ends the open transaction, if there is one, and raises the epoch if that kind of end does.
    pub(super) fn decide(&mut self, id: &str, end: EndDecision, context: &mut Context<'_>) {
        let Some(live) = self.ids.get_mut(id) else { return };
        let mut producer = live.state.producer;
        let was_open = live.state.phase == Phase::Ongoing;
        let commit = matches!(end, EndDecision::Asked { commit: true, .. });
        let (phase, rise) = match end {
            EndDecision::Asked { .. } if commit => (Phase::Committed, Some(Rise::End)),
            EndDecision::Asked { .. } => (Phase::Aborted, Some(Rise::End)),
            EndDecision::Init { is_same } => (Phase::Empty, is_same.then_some(Rise::Init)),
            EndDecision::Forced { .. } => (Phase::Aborted, Some(Rise::Forced)),
        };
        if !matches!(end, EndDecision::Asked { protocol: Protocol::V1, .. }) {
            live.raise(rise, context);
            producer.epoch = producer.epoch.saturating_add(1);
        }
        live.enter(phase, context.now);
        self.parts -= std::mem::take(&mut live.parts).len();
        let number = live.state.number;
        let own = self.outbox.own.group;
        let outcome = Outcome { producer, number, commit };
        let mut others = std::mem::take(&mut live.state.groups);
        others.retain(|group| *group != own);
        live.state.unconfirmed.extend(others.iter().map(|group| (*group, outcome)));
        let decision = live.take_record();
        live.recorded = match self.participant.close(outcome, self.outbox.own.term) {
            Some(ending) => self.outbox.end(Some(&decision), ending),
            None => self.outbox.record(&decision),
        };
        self.participant.tell_askers(outcome, &mut self.outbox);
        for group in others {
            self.outbox.then_send(group, &live.id, producer, Message::Outcome { number, commit });
        }
        if was_open {
            let timed_out = end == EndDecision::Forced { timed_out: true };
            self.outbox
                .then(TransactionFollowUp::Step(TransactionStep::Count { commit, timed_out }));
        }
        self.timers.arm(live, context.now.time.after_ms(REPEAT_MS));
    }

    pub(super) fn on_confirm(
        &mut self,
        from: RaftGroupId,
        id: &str,
        producer_id: i64,
        number: u64,
    ) {
        let Some(live) = self.ids.get_mut(id) else { return };
        let confirmed = (from, producer_id, number);
        live.drop_outcomes(&mut self.outbox, |to, outcome| {
            (to, outcome.producer.id, outcome.number) == confirmed
        });
    }

    pub(super) fn on_remind(
        &mut self,
        from: RaftGroupId,
        id: &Rc<str>,
        producer: Producer,
        number: u64,
        abort: bool,
        context: &mut Context<'_>,
    ) {
        let state = self.ids.get(id).map(|live| &live.state);
        let is_ours = |state: &&IdState| state.check(producer) != Err(Fault::UnknownProducer);
        let last = state.filter(is_ours).filter(|state| state.number == number);
        if last.is_some_and(|state| state.groups.contains(&from)) {
            if abort {
                self.decide(id, EndDecision::Forced { timed_out: false }, context);
            }
        } else if !state
            .is_some_and(|state| state.owed_to(from).any(|outcome| outcome.number == number))
        {
            // The transaction is neither open nor owed to this participant. Either the participant
            // has ended it meanwhile, or the two journals were restored from different moments. In
            // the second case it would stay open for ever, so send an outcome.
            let commit = last.is_some_and(|state| state.phase == Phase::Committed);
            self.outbox.then_send(from, id, producer, Message::Outcome { number, commit });
        }
    }
}
