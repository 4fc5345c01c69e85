//! Tracks which other Raft groups a coordinator has admitted for which partitions and offsets
//! (*parts*), in transaction version 1.
//!
//! An admitted group accepts the producer's records for these parts until it hears the outcome, and
//! a record doesn't say which transaction it belongs to. So the next transaction may add a part
//! only after those groups have confirmed the outcome. The coordinator's catalog can't name all
//! these groups: a partition may have moved without its knowledge, or may be about to move back.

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
    /// When this leader took over the transaction from an earlier leader. Admissions aren't
    /// recorded, so it doesn't know for which parts the earlier leader has admitted the group.
    taken_over_at: Option<Time>,
}

impl Admissions {
    /// Notes that a group may write to these parts in a transaction.
    pub fn note(&mut self, group: RaftGroupId, number: u64, parts: &[Part]) {
        self.0.entry((group, number)).or_default().parts.extend(parts);
    }

    /// Notes that an earlier leader may have admitted a Raft group for any partitions or offsets.
    pub fn take_over(&mut self, group: RaftGroupId, number: u64, now: Time) {
        self.0.entry((group, number)).or_default().taken_over_at = Some(now);
    }

    /// Forgets an admission, once the Raft group no longer needs the transaction's outcome.
    pub fn forget(&mut self, group: RaftGroupId, number: u64) {
        self.0.remove(&(group, number));
    }

    /// The Raft groups that may still be admitted for any of these parts, beside those that the
    /// catalog names. `unmoved_at` is a time by which none of the parts had ever moved. An earlier
    /// leader's unknown admissions count unless this leader had taken over by that time.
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
