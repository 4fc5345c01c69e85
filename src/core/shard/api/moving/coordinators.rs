//! Checks that a partition's open transactions can move with it, before the partition is fenced.
//!
//! The target only adopts a copy once the coordinators of these transactions have committed the
//! target as a participant. So the source first tests each coordinator, by asking it to renew the
//! source's own *admission* to the transaction, which also needs a commit. If a coordinator can't
//! do that, the partition stays open to its clients.

use std::time::Duration;

use super::Moving;
use crate::metadata::Move;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// For this long, a coordinator's admission of a transaction shows that the coordinator works.
const ADMISSION_LIFE: Duration = Duration::from_secs(2);
/// The pause between two rounds of questions to the coordinators. An admission is renewed once it
/// is this old.
const QUESTION_PAUSE: Duration = Duration::from_secs(1);

/// The state of testing the coordinators, for one move at its source.
#[derive(Debug, Default)]
pub(super) struct Questions {
    next: Time,
    /// Since when an open transaction has lacked a fresh admission.
    unanswered_since: Option<Time>,
}

impl Questions {
    /// Whether a coordinator has left a whole round of questions unanswered.
    pub fn are_overdue(&self, now: Time) -> bool {
        self.unanswered_since.is_some_and(|since| now.since(since) >= QUESTION_PAUSE)
    }
}

impl Moving<'_> {
    /// Whether the coordinators of all transactions that are open in a moving partition have just
    /// answered its `source`. Asks those that haven't.
    pub(super) fn coordinators_answer(
        &mut self,
        source: RaftGroupId,
        moving: &Move,
        questions: &mut Questions,
    ) -> bool {
        let now = self.now;
        let log = &mut self.groups.get_mut(source).expect("it is led").log;
        let open = log.partitions.by_key(moving.from).into_iter();
        let open = open.flat_map(|partition| partition.open_transactions());
        let producer_ids = Vec::from_iter(open.map(|(producer_id, _)| producer_id));
        let is_due = questions.next <= now.time;
        let mut have_all_answered = true;
        for producer_id in producer_ids {
            let leader = log.leaders.transactions.leader.as_ref();
            let age = leader.and_then(|leader| leader.admission_age(producer_id, now.time));
            have_all_answered &= age.is_some_and(|age| age < ADMISSION_LIFE);
            if is_due && age.is_none_or(|age| age >= QUESTION_PAUSE) {
                questions.next = now.time + QUESTION_PAUSE;
                let caller = self.transactions.waitlist.take_caller();
                let leader = self.transactions.leader(log, self.cluster, self.connections, now);
                if let Some(leader) = leader {
                    leader.renew_admission(caller, producer_id, now.time);
                }
            }
        }
        questions.unanswered_since =
            (!have_all_answered).then(|| questions.unanswered_since.unwrap_or(now.time));
        have_all_answered
    }
}
