//! The participant's side of a transaction: a Raft group asks the coordinator before it accepts
//! data, and writes the markers.
//!
//! A participant remembers nothing of a transaction that has ended. Two rules keep a delayed
//! `Admit` message from opening such a transaction again:
//!
//! - The message only counts as the answer to a `Question` that is still open. The
//!   question notes each outcome that arrives meanwhile.
//! - The message must come from a coordinator's leader that knows all earlier outcomes. See
//!   [`CoordinatorTerm`].

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use super::leader::TransactionLeader;
use super::message::{Enrolment, Message};
use super::outbox::{Ending, TransactionFollowUp, TransactionOutbox};
use super::record::{Opened, TransactionRecord};
use super::store::TransactionStore;
use super::timers::REPEAT_MS;
use super::words::{Answer, Caller, Fault, Outcome, Part, Producer, Protocol};
use hutong_protocol::limits::{TRANSACTION_PARTS_MAX, TRANSACTION_WAIT_MS};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::{Now, Time};

/// How long after its time-out the coordinator is reminded of an open transaction, and then how
/// often.
const REMIND_MS: u32 = 5000;
/// How long the target of a move repeats an `Inherit` message. After that, the move asks again.
const INHERIT_WAIT_MS: u32 = 1000;

/// Says for which transaction a queued batch was accepted. The transaction may end while the batch
/// waits, and then the batch is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pass(NonZeroU32);

impl Pass {
    fn of(number: u64) -> Pass {
        // Wrapping is safe: a batch doesn't wait for four billion transactions of its producer.
        Pass(NonZeroU32::MIN.saturating_add((number % u64::from(u32::MAX)) as u32))
    }
}

#[derive(Debug, Default)]
pub(super) struct Participant {
    open: BTreeMap<i64, OpenTransaction>,
    /// The total number of partitions in all `OpenTransaction::written`.
    pub written: usize,
    /// The unanswered messages to coordinators, by producer id and request.
    questions: BTreeMap<(i64, Caller), Question>,
    coordinators: BTreeMap<RaftGroupId, CoordinatorTerm>,
    /// When `look` must next repeat the unanswered messages.
    pub next_look: Option<Time>,
}

#[derive(Debug)]
struct OpenTransaction {
    opened: Opened,
    /// The partitions and offsets that the coordinator has confirmed as added, in transaction
    /// version 1.
    added: BTreeSet<Part>,
    /// The partitions that have records of this transaction.
    written: BTreeSet<PartitionKey>,
    remind_at: Time,
    /// When the coordinator last admitted the transaction, within this leader's term.
    admitted_at: Option<Time>,
}

/// A message for a coordinator, which is repeated until it is answered.
#[derive(Debug)]
struct Question {
    coordinator: RaftGroupId,
    id: Rc<str>,
    producer: Producer,
    message: Message,
    /// The number of the producer's last transaction that has ended since the question was asked.
    ended: u64,
    until: Time,
}

impl Question {
    fn send(&self, outbox: &mut TransactionOutbox) {
        outbox.send(self.coordinator, &self.id, self.producer, self.message.clone());
    }
}

/// The highest term seen from a coordinator. Its leaders of lower terms may lack decisions, so
/// their admissions don't count.
#[derive(Clone, Copy, Debug)]
struct CoordinatorTerm {
    term: Term,
    /// True once no earlier leader of this Raft group can have seen a higher coordinator term. To
    /// prove this, the coordinator commits an entry before it answers the first question.
    is_proven: bool,
}

impl Participant {
    pub(super) fn recover(
        store: &TransactionStore,
        written: impl Iterator<Item = (i64, PartitionKey)>,
        now: Now,
    ) -> Participant {
        let mut participant = Participant::default();
        for opened in store.all_opened() {
            participant.insert(opened.clone(), now.time, REMIND_MS);
        }
        for (producer_id, key) in written {
            if let Some(open) = participant.open.get_mut(&producer_id) {
                participant.written += usize::from(open.written.insert(key));
            }
        }
        participant
    }

    fn insert(&mut self, opened: Opened, now: Time, remind_ms: u32) {
        let added = BTreeSet::new();
        let written = BTreeSet::new();
        let remind_at = now.after_ms(remind_ms);
        let open = OpenTransaction { opened, added, written, remind_at, admitted_at: None };
        self.open.insert(open.opened.producer.id, open);
        self.next_look.get_or_insert(now.after_ms(REPEAT_MS));
    }

    pub(super) fn written(&self, producer_id: i64) -> Vec<PartitionKey> {
        self.open.get(&producer_id).into_iter().flat_map(|open| &open.written).copied().collect()
    }

    /// Ends a transaction if it is open here, and returns its markers.
    pub(super) fn close(&mut self, outcome: Outcome, coordinator_term: Term) -> Option<Ending> {
        self.open.get(&outcome.producer.id).filter(|open| open.opened.number == outcome.number)?;
        let written = self.open.remove(&outcome.producer.id)?.written;
        self.written -= written.len();
        Some(Ending { outcome, coordinator_term, partitions: written.into_iter().collect() })
    }

    /// Notes an outcome in the questions about its producer, and answers operators who wait for it.
    pub(super) fn tell_askers(&mut self, outcome: Outcome, outbox: &mut TransactionOutbox) {
        let id = outcome.producer.id;
        let awaited = Message::Remind { number: outcome.number, abort: true };
        let all = (id, Caller(0))..=(id, Caller(u64::MAX));
        let answered = self.questions.extract_if(all, |_, question| {
            question.ended = question.ended.max(outcome.number);
            // Refuse a waiting request of version 1, or it could be admitted to the producer's next
            // transaction.
            matches!(question.message, Message::Enrol { protocol: Protocol::V1, .. })
                || question.message == awaited
        });
        for ((_, caller), question) in answered {
            let answer = match outcome.commit {
                _ if question.message != awaited => Answer::Refused(Fault::Busy),
                true => Answer::Refused(Fault::WrongState),
                false => Answer::Done(outcome.producer),
            };
            outbox.then(TransactionFollowUp::Answer(caller, answer));
        }
    }

    fn hear(&mut self, coordinator: RaftGroupId, term: Term) -> &mut CoordinatorTerm {
        let unproven = CoordinatorTerm { term, is_proven: false };
        let known = self.coordinators.entry(coordinator).or_insert(unproven);
        known.term = known.term.max(term);
        known
    }

    /// The term in which a coordinator is known to have led after this leader took over, or 0.
    fn proven_term(&self, coordinator: RaftGroupId) -> Term {
        let known = self.coordinators.get(&coordinator).filter(|known| known.is_proven);
        known.map_or(Term(0), |known| known.term)
    }

    /// Whether a transaction that is open in another Raft group is open here, too.
    fn has_open(&self, other: &Opened) -> bool {
        let own = self.open.get(&other.producer.id).map(|open| &open.opened);
        own.is_some_and(|own| (own.producer, own.number) == (other.producer, other.number))
    }

    /// Repeats the open questions, and reminds coordinators of overdue transactions.
    pub(super) fn look(&mut self, now: Time, outbox: &mut TransactionOutbox) {
        self.questions.retain(|_, question| question.until > now);
        self.questions.values().for_each(|question| question.send(outbox));
        for open in self.open.values_mut().filter(|open| open.remind_at <= now) {
            open.remind_at = now.after_ms(REMIND_MS);
            let Opened { ref id, coordinator, producer, number, .. } = open.opened;
            outbox.send(coordinator, id, producer, Message::Remind { number, abort: false });
        }
        let is_idle = self.questions.is_empty() && self.open.is_empty();
        self.next_look = (!is_idle).then(|| now.after_ms(REPEAT_MS));
    }
}

impl TransactionLeader {
    /// The number of the producer's open transaction and a `Pass` for its batches, if the
    /// transaction is already admitted to these partitions or offsets.
    pub fn admitted(&self, enrolment: &Enrolment<'_>) -> Option<(u64, Pass)> {
        let open = self.participant.open.get(&enrolment.producer.id)?;
        if open.opened.producer != enrolment.producer || *open.opened.id != *enrolment.id {
            return None;
        }
        let is_added = |part| enrolment.protocol == Protocol::V2 || open.added.contains(part);
        let number = open.opened.number;
        enrolment.parts.iter().all(is_added).then(|| (number, Pass::of(number)))
    }

    /// Asks the coordinator to admit a producer. Returns true if the producer is admitted at once,
    /// which can happen if this Raft group is the coordinator. Otherwise the caller gets an answer
    /// later, unless `until` comes first.
    pub(crate) fn enrol(
        &mut self,
        caller: Caller,
        until: Time,
        coordinator: RaftGroupId,
        enrolment: &Enrolment<'_>,
        now: Now,
    ) -> bool {
        let Enrolment { id, producer, protocol, parts } = *enrolment;
        let parts = if protocol == Protocol::V1 { parts } else { &[] };
        if coordinator != self.outbox.own.group {
            let proven = self.participant.proven_term(coordinator);
            let message = Message::Enrol { caller, proven, protocol, parts: parts.to_vec() };
            let question =
                Question { coordinator, id: id.into(), producer, message, ended: 0, until };
            self.ask(caller, question, now.time);
            return false;
        }
        // This group is the coordinator. The producer's data follows the coordinator's record in
        // the same journal, so the data needn't wait until that record is committed.
        match self.admit(coordinator, enrolment, now) {
            Ok(live) => {
                let id = live.id.clone();
                let since = now.wallclock;
                let number = live.state.number;
                let timeout_ms = live.state.timeout_ms;
                let opened = Opened { id, coordinator, producer, number, since, timeout_ms };
                self.open(opened, parts, now);
                true
            }
            Err(fault) => {
                self.outbox.then(TransactionFollowUp::Answer(caller, Answer::Refused(fault)));
                false
            }
        }
    }

    /// Asks to take part in a transaction that is open in a partition which is moving here. Once
    /// that has worked, [`TransactionLeader::inherit_all`] can succeed. Nobody waits for an answer
    /// to `caller`.
    pub(crate) fn ask_to_inherit(&mut self, caller: Caller, other: &Opened, now: Now) {
        let Opened { ref id, coordinator, producer, number, .. } = *other;
        if self.participant.has_open(other) {
            return;
        }
        if coordinator != self.outbox.own.group {
            let proven = self.participant.proven_term(coordinator);
            let message = Message::Inherit { caller, proven, number };
            let id = id.clone();
            let until = now.time.after_ms(INHERIT_WAIT_MS);
            let question = Question { coordinator, id, producer, message, ended: 0, until };
            self.ask(caller, question, now.time);
        } else if self.admit_heir(coordinator, id, producer, number, now).is_ok() {
            self.open(Opened { since: now.wallclock, ..other.clone() }, &[], now);
        }
    }

    /// How long ago a producer's open transaction was last admitted by its coordinator, if this
    /// leader has heard that. It is zero if this group is the coordinator.
    pub(crate) fn admission_age(&self, producer_id: i64, now: Time) -> Option<Duration> {
        let open = self.participant.open.get(&producer_id)?;
        match open.opened.coordinator == self.outbox.own.group {
            true => Some(Duration::ZERO),
            false => Some(now.since(open.admitted_at?)),
        }
    }

    /// Asks a coordinator to admit this group once more to a producer's open transaction. That
    /// changes nothing, but shows whether the coordinator could admit the target of a move. Nobody
    /// waits for an answer to `caller`.
    pub(crate) fn renew_admission(&mut self, caller: Caller, producer_id: i64, now: Time) {
        let Some(open) = self.participant.open.get(&producer_id) else { return };
        let Opened { id, coordinator, producer, number, .. } = open.opened.clone();
        if coordinator != self.outbox.own.group {
            // Claim no proven term, so that the coordinator must commit an entry before it answers.
            let message = Message::Inherit { caller, proven: Term(0), number };
            let until = now.after_ms(INHERIT_WAIT_MS);
            self.ask(caller, Question { coordinator, id, producer, message, ended: 0, until }, now);
        }
    }

    /// Makes this Raft group write the markers of these transactions in a partition that is moving
    /// here. Does nothing and returns false unless they are all open in this group.
    pub(crate) fn inherit_all(&mut self, all: &[Opened], key: PartitionKey) -> bool {
        let has_all = all.iter().all(|other| self.participant.has_open(other));
        for other in all.iter().filter(|_| has_all) {
            self.wrote(other.producer.id, key);
        }
        has_all
    }

    fn ask(&mut self, caller: Caller, question: Question, now: Time) {
        question.send(&mut self.outbox);
        self.participant.questions.insert((question.producer.id, caller), question);
        self.participant.next_look.get_or_insert(now.after_ms(REPEAT_MS));
    }

    fn open(&mut self, opened: Opened, parts: &[Part], now: Now) {
        let producer_id = opened.producer.id;
        let known = self.participant.open.get(&producer_id);
        let known = known.map(|open| (open.opened.producer, open.opened.number));
        if known != Some((opened.producer, opened.number)) {
            // The coordinator has sent all outcomes that it knows. So if the producer still has
            // another transaction open here, the journals were restored from different moments.
            // Abort that transaction.
            let orphan =
                known.map(|(producer, number)| Outcome { producer, number, commit: false });
            if let Some(ending) = orphan.and_then(|orphan| self.participant.close(orphan, Term(0)))
            {
                self.outbox.end(None, ending);
            }
            self.outbox.record(&TransactionRecord::Opened(opened.clone()));
            let remind_ms = opened.timeout_ms.saturating_add(REMIND_MS);
            self.participant.insert(opened, now.time, remind_ms);
        }
        if let Some(open) = self.participant.open.get_mut(&producer_id) {
            open.added.extend(parts);
            open.admitted_at = Some(now.time);
        }
    }

    pub(super) fn on_admit(
        &mut self,
        coordinator_term: Term,
        producer_id: i64,
        caller: Caller,
        number: u64,
        timeout_ms: u32,
        now: Now,
    ) {
        let key = (producer_id, caller);
        let Some(&Question { coordinator, ended, .. }) = self.participant.questions.get(&key)
        else {
            return;
        };
        let known = self.participant.hear(coordinator, coordinator_term);
        known.is_proven = true;
        if coordinator_term < known.term || number <= ended {
            return;
        }
        let Some(Question { id, producer, message, .. }) = self.participant.questions.remove(&key)
        else {
            return;
        };
        let parts = match message {
            Message::Enrol { parts, .. } => parts,
            Message::Inherit { .. } => Vec::new(),
            _ => return,
        };
        let since = now.wallclock;
        self.open(Opened { id, coordinator, producer, number, since, timeout_ms }, &parts, now);
        self.outbox.answer(caller, Answer::Done(producer));
    }

    pub(super) fn on_refuse(&mut self, producer_id: i64, caller: Caller, fault: Fault) {
        if self.participant.questions.remove(&(producer_id, caller)).is_some() {
            self.outbox.answer(caller, Answer::Refused(fault));
        }
    }

    pub(super) fn on_outcome(
        &mut self,
        coordinator: RaftGroupId,
        term: Term,
        id: &Rc<str>,
        outcome: Outcome,
    ) {
        self.participant.hear(coordinator, term);
        if let Some(ending) = self.participant.close(outcome, term) {
            self.outbox.end(None, ending);
        }
        self.participant.tell_askers(outcome, &mut self.outbox);
        let confirm = Message::Confirm { number: outcome.number };
        self.outbox.then_send(coordinator, id, outcome.producer, confirm);
    }

    /// The number of a producer's open transaction in this group, with the decisions that aren't
    /// applied yet.
    pub(crate) fn open_number(&self, producer_id: i64) -> Option<u64> {
        self.participant.open.get(&producer_id).map(|open| open.opened.number)
    }

    /// Asks the coordinator to abort a producer's open transaction, for an operator.
    ///
    /// # Errors
    /// If that producer has none in this group. Otherwise the caller gets an answer.
    pub fn abort(&mut self, caller: Caller, named: Producer, now: Time) -> Result<(), Fault> {
        let open = self.participant.open.get(&named.id).ok_or(Fault::WrongState)?;
        let Opened { id, coordinator, producer, number, .. } = open.opened.clone();
        if producer != named {
            return Err(Fault::Fenced);
        }
        if self.participant.questions.contains_key(&(named.id, caller)) {
            return Ok(());
        }
        let message = Message::Remind { number, abort: true };
        let until = now.after_ms(TRANSACTION_WAIT_MS);
        self.ask(caller, Question { coordinator, id, producer, message, ended: 0, until }, now);
        Ok(())
    }

    /// Checks a batch just before it is appended.
    ///
    /// # Errors
    /// If its transaction has ended, or has too many partitions.
    pub fn may_write(&self, producer_id: i64, pass: Pass, key: PartitionKey) -> Result<(), Fault> {
        let open = self.participant.open.get(&producer_id);
        let open = open.filter(|open| Pass::of(open.opened.number) == pass).ok_or(Fault::Fenced)?;
        let is_first = !open.written.contains(&key);
        let is_full = open.written.len() >= TRANSACTION_PARTS_MAX
            || self.participant.written >= self.bounds.parts;
        if is_first && is_full {
            return Err(Fault::TooMany);
        }
        Ok(())
    }

    /// Notes that a batch was appended. Returns whether it is its transaction's first one in the
    /// partition.
    pub fn wrote(&mut self, producer_id: i64, key: PartitionKey) -> bool {
        let open = self.participant.open.get_mut(&producer_id);
        let is_first = open.is_some_and(|open| open.written.insert(key));
        if is_first {
            self.participant.written += 1;
        }
        is_first
    }
}
