//! Checks what transactional producers are told:
//!
//! - No two producers get the same epoch, and a fenced producer gets no new one.
//! - A repeated request gets the same answer, whichever node leads by then.
//! - A producer is only refused for a cause: another producer, an operator, or its time-out. So a
//!   late request that harms a later transaction is found.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::MS;
use crate::checkers::Checker;
use crate::checkers::transactions::Transactions;
use crate::kafka::{Answer, Epoch, Gain, Question, Reaction, Sender, Step};

/// What is known about a transactional id.
#[derive(Debug, Default)]
pub struct Id {
    /// The requests that may end another producer's transaction, by correlation id. Each has its
    /// node, and the last time at which it can take effect.
    disturbances: BTreeMap<i32, (usize, u64)>,
    /// A producer that has last heard from the coordinator before this time is fenced.
    fenced_before: u64,
    /// When that fence became known.
    fenced_at: u64,
    given: BTreeSet<Epoch>,
    /// The epoch that was given for each earlier one.
    successors: BTreeMap<Epoch, Epoch>,
}

impl Id {
    fn has_fenced(&self, by: &Sender) -> bool {
        by.grant.is_some_and(|grant| grant.answered_at < self.fenced_before)
    }
}

impl Transactions {
    /// A producer sends a request to a node.
    pub fn asks(&mut self, Question { step, by, .. }: &Question, correlation: i32, node: usize) {
        let id = self.ids.entry(by.id.clone()).or_default();
        if matches!((step, by.grant), (Step::Init, None) | (Step::Kill(_), _)) {
            id.disturbances.insert(correlation, (node, u64::MAX));
        }
        let Some(number) = by.transaction else { return };
        let transaction = &mut self.all[number];
        transaction.by.grant = by.grant;
        transaction.may_commit |= matches!(step, Step::End { commit: true }) && !id.has_fenced(by);
        transaction.may_abort |=
            matches!(step, Step::End { commit: false } | Step::Init | Step::Kill(_));
    }

    /// A process has ended, and its unanswered requests with it.
    pub fn restarted(&mut self, node: usize, now: u64) {
        let all = self.ids.values_mut().flat_map(|id| id.disturbances.values_mut());
        all.filter(|(of, _)| *of == node).for_each(|(_, until)| *until = now.min(*until));
        self.replicas.restarted(node);
    }

    /// Whether another request may have taken the id since the coordinator has last answered a
    /// producer.
    pub(super) fn is_disturbed(&self, by: &Sender) -> bool {
        let Some((id, grant)) = self.ids.get(&by.id).zip(by.grant) else { return false };
        let mut others =
            id.disturbances.iter().filter(|(correlation, _)| **correlation != grant.correlation);
        others.any(|(_, (_, until))| *until >= grant.asked_at)
    }
}

impl Checker<'_> {
    /// Whether a transaction's time-out has passed by any clock.
    pub(super) fn may_be_overdue(&self, number: usize) -> bool {
        let transaction = &self.checks.transactions.all[number];
        let age = self.now - transaction.begun_at;
        // Only a new leader has to go by the wall clock.
        let consensus = &self.checks.consensus;
        let coordinator = consensus.coordinator_for(&transaction.by.id);
        let is_inherited =
            coordinator.is_some_and(|group| consensus.elected_at(group) >= transaction.begun_at);
        let slack_ms = if is_inherited { self.clock_slack_ms() as u64 } else { 1 };
        age + age / 100 + slack_ms * MS >= transaction.by.timeout
    }

    /// A node has answered a request, or has closed its connection.
    pub fn handled(&mut self, question: &Question) {
        let has_ended = question
            .by
            .transaction
            .is_some_and(|number| self.checks.transactions.has_ended(number));
        self.report.transactions.late += u64::from(question.is_late && has_ended);
    }

    /// Checks the answer to a request from the time `asked_at`. It `is_awaited` unless the producer
    /// has moved on.
    pub fn check_answer(
        &mut self,
        asked_at: u64,
        question: &Question,
        answer: &Answer,
        is_awaited: bool,
    ) -> Result<(), String> {
        self.handled(question);
        let id = self.checks.transactions.ids.entry(question.by.id.clone()).or_default();
        // An operator's request may go on to the coordinator after its answer.
        let is_over = matches!(question.step, Step::Init) || answer.verdict == Reaction::Done;
        if let Some((_, until)) = id.disturbances.get_mut(&answer.correlation).filter(|_| is_over) {
            *until = self.now;
        }
        match (answer.verdict, &question.step, &answer.gain) {
            (Reaction::Wrong, ..) => Err("responses: no producer expects this error".into()),
            // A producer that has moved on is itself the cause of a refusal.
            (Reaction::Refused, ..) if is_awaited => self.refused(question),
            (Reaction::Done, Step::Read(source), Gain::Offset(offset)) => {
                self.check_offset(source, *offset, asked_at)
            }
            (Reaction::Done, _, Gain::Grant(grant)) => {
                self.granted(asked_at, question, grant.epoch)
            }
            _ => Ok(()),
        }
    }

    fn granted(&mut self, asked_at: u64, question: &Question, epoch: Epoch) -> Result<(), String> {
        let Question { step, by, .. } = question;
        let wrong = |why| Err(format!("transactions: {why}"));
        if let (Step::End { commit }, Some(number)) = (step, by.transaction) {
            self.ended(number, *commit, "an answer")?;
        }
        let ids = &mut self.checks.transactions.ids;
        let counts = &mut self.report.transactions;
        let id = ids.entry(by.id.clone()).or_default();
        let is_end = matches!(step, Step::End { .. });
        if !is_end && id.has_fenced(by) && id.fenced_at < asked_at {
            return wrong("a fenced producer goes on");
        }
        if !(matches!(step, Step::Init) || is_end && by.is_modern) {
            return Ok(());
        }
        if by.grant.is_none() {
            id.fenced_before = asked_at.max(id.fenced_before);
            id.fenced_at = self.now;
        } else if let Some(before) = id.successors.insert(by.epoch(), epoch) {
            counts.repeated += 1;
            return if before == epoch { Ok(()) } else { wrong("an answer has changed") };
        } else {
            counts.new_ids += u64::from(epoch.0 != by.epoch().0);
        }
        if id.given.insert(epoch) { Ok(()) } else { wrong("an epoch is given twice") }
    }

    fn refused(&mut self, question: &Question) -> Result<(), String> {
        let Question { step, by, .. } = question;
        let checks = &self.checks.transactions;
        let id = &checks.ids[&by.id];
        self.report.transactions.fenced += u64::from(id.has_fenced(by));
        if checks.is_disturbed(by) {
            return Ok(());
        }
        // These requests must also succeed after a time-out.
        let recovers =
            matches!((step, by.is_modern), (Step::Init, _) | (Step::End { commit: false }, true));
        match by.transaction.filter(|number| !recovers && self.may_be_overdue(*number)) {
            Some(number) => self.ended(number, false, "a refusal"),
            None => Err("transactions: a request is refused without a cause".into()),
        }
    }
}
