//! The parts for which a coordinator has admitted other groups, in version 1 of the protocol.
//!
//! Such a group takes the producer's records for these parts until it hears the outcome, and
//! nothing in a record tells one transaction from the next. So the next transaction may add a part
//! only after that. The coordinator's catalog can't name all these groups: a partition may have
//! moved without its knowledge, or may be about to move back.

use std::collections::{BTreeMap, BTreeSet};

use super::words::Part;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// The admissions of one transactional id, by group and by the transaction's number. Each stays
/// until its group has confirmed the outcome.
#[derive(Debug, Default)]
pub(super) struct Admissions(BTreeMap<(RaftGroupId, u64), Admission>);

#[derive(Debug, Default)]
struct Admission {
    parts: BTreeSet<Part>,
    /// When this leader took the transaction over from another one, whose admissions it lacks.
    taken_over_at: Option<Time>,
}

impl Admissions {
    /// Notes that a group may write to these parts in a transaction.
    pub fn note(&mut self, group: RaftGroupId, number: u64, parts: &[Part]) {
        self.0.entry((group, number)).or_default().parts.extend(parts);
    }

    /// Notes that an earlier leader may have admitted a group for any parts.
    pub fn take_over(&mut self, group: RaftGroupId, number: u64, now: Time) {
        self.0.entry((group, number)).or_default().taken_over_at = Some(now);
    }

    /// A group needs the outcome of a transaction no more.
    pub fn forget(&mut self, group: RaftGroupId, number: u64) {
        self.0.remove(&(group, number));
    }

    /// The groups that may be admitted for any of these parts, beside those that the catalog names.
    /// None of the parts had ever moved by the time `unmoved_at`.
    pub fn groups_of(
        &self,
        parts: &[Part],
        unmoved_at: Option<Time>,
    ) -> impl Iterator<Item = RaftGroupId> {
        let admitted = self.0.iter().filter(move |(_, admission)| {
            unmoved_at < admission.taken_over_at
                || parts.iter().any(|part| admission.parts.contains(part))
        });
        admitted.map(|((group, _), _)| *group)
    }
}
