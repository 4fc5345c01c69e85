//! The leader epochs of partitions. An epoch is the term of the partition's group plus a *base*,
//! which the partition gets when it is created.
//!
//! Clients remember epochs by the topic's name, and ignore a leader with a lower one. A topic that
//! takes the name of a deleted one may lie in other groups, whose terms may be lower. So the
//! catalog keeps an *epoch floor*, the lowest epoch for new partitions. Each deletion of a topic
//! raises it above the epochs of the deleted partitions. One floor serves all names, so no deleted
//! name has to be remembered. A partition that moves to another group raises the floor in the same
//! way, and begins at it there. So does one that comes back from the trash.
//!
//! Clients also bring epochs from other clusters: from a mirror's source, and from the cluster that
//! a backup was taken of. A promotion and a restore skip those.

use super::placement::PartitionPlacement;
use hutong_protocol::limits::GROUPS_MAX;
use hutong_protocol::model::codec::{DecodeError, Reader, put_list};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Term;

/// A safety margin: how far a Raft group's term may be ahead of the term in the command that
/// deletes a topic. Elections can follow the command, and nodes keep telling clients the topic's
/// leader epochs until they have applied the deletion.
const TERMS_AHEAD: u32 = 100;
/// By how many terms a Raft group is assumed to be ahead of the highest known term, if the command
/// to delete a topic has no term for that group.
const UNKNOWN_TERMS_AHEAD: u32 = 1000;
/// How far another cluster's leader epochs may have risen since this one last learned of them. A
/// move or a deletion there adds `TERMS_AHEAD`.
const EPOCHS_UNSEEN: u32 = 10_000;
/// The most of the epoch floor that a restore adds to the terms. Those terms get into the floor
/// again, so it would otherwise double with each restore.
const SKIPPED_FLOOR_MAX: u32 = 1_000_000;
/// The lowest leader epoch of new partitions never rises above this, which leaves room for terms in
/// an `i32`. It takes about twenty million topics to get there, each created after the last one was
/// deleted.
const FLOOR_MAX: u32 = 2_000_000_000;

/// The leader epoch of a batch that says nothing about its leader.
pub(crate) const NO_EPOCH: i32 = -1;

/// The latest term of each group, from group 0 on, as one shard knows them. 0 stands for an unknown
/// term.
pub type Terms = Vec<u32>;

impl PartitionPlacement {
    /// The partition's leader epoch in a term of its group.
    #[inline]
    pub fn epoch(&self, term: Term) -> i32 {
        self.epoch_base.wrapping_add(term.0 as i32)
    }

    /// The Raft term of one of the partition's leader epochs. An epoch of an earlier topic with the
    /// same name gives term 0, which is before all records.
    pub(crate) fn term_of(&self, epoch: i32) -> Option<Term> {
        (epoch >= 0).then(|| Term((epoch - self.epoch_base).max(0) as u64))
    }
}

/// The lowest leader epoch of new partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EpochFloor {
    floor: u32,
    /// The term that each Raft group is known to have reached. A new partition's leader epochs are
    /// only raised above its group's terms by the gap between that term and `floor`. Otherwise each
    /// deletion of a topic would add the group's whole term to `floor`.
    terms: Terms,
}

impl EpochFloor {
    /// Whether the deletion of a topic has raised the floor of leader epochs. If not, each
    /// partition's epochs equal its group's terms.
    pub(super) fn is_raised(&self) -> bool {
        self.floor > 0
    }

    /// The lowest leader epoch of new partitions.
    pub(super) fn get(&self) -> i32 {
        self.floor as i32
    }

    /// Gives restored partitions leader epochs above all that clients have seen, and returns the
    /// first epoch that no earlier topic has had. Even the partitions' oldest terms then stand for
    /// epochs from that one on, so an epoch always shows whether it is from before the restore.
    pub(super) fn renew(&mut self, restored: &mut [PartitionPlacement], told: &[u32]) -> i32 {
        self.pass(restored, told);
        let first = self.get();
        let latest = restored.iter().map(|partition| term_in(&self.terms, partition.group)).max();
        self.floor = self.floor.saturating_add(latest.unwrap_or(0)).min(FLOOR_MAX);
        for partition in restored {
            partition.epoch_base = self.base_in(partition.group);
        }
        first
    }

    /// A leader epoch above those of a copy's partitions, and above those of its source. `noted` is
    /// the highest one that a mirror has noted.
    pub(super) fn first_above(&self, copies: &[PartitionPlacement], noted: u32) -> i32 {
        let own = copies.iter().map(|partition| {
            (partition.epoch_base as u32).saturating_add(term_in(&self.terms, partition.group))
        });
        // A client can note any number, and must not use up the epochs of all topics.
        let noted = noted.min(FLOOR_MAX / 2);
        own.fold(noted, u32::max).saturating_add(EPOCHS_UNSEEN).min(FLOOR_MAX) as i32
    }

    /// How many terms a copy of the cluster must skip. The original may have moved any partition
    /// since, or created it again, and so raised its epochs to the floor.
    pub(super) fn terms_to_skip(&self) -> u64 {
        u64::from(self.floor.min(SKIPPED_FLOOR_MAX) + EPOCHS_UNSEEN)
    }

    /// Keeps new partitions from getting leader epochs below this one.
    pub(super) fn raise_to(&mut self, epoch: i32) {
        self.floor = self.floor.max(epoch as u32);
    }

    /// How far the leader epochs of a new partition in this group must be above the group's terms.
    pub(super) fn base_in(&self, group: RaftGroupId) -> i32 {
        self.floor.saturating_sub(term_in(&self.terms, group)) as i32
    }

    /// Whether `base` is a possible epoch base for a partition: from 0 up to the epoch floor.
    pub(super) fn allows(&self, base: i32) -> bool {
        u32::try_from(base).is_ok_and(|base| base <= self.floor)
    }

    /// Raises the lowest leader epoch of new partitions above all epochs of the `deleted` ones.
    /// `told` has the Raft groups' terms from the command that deletes them.
    pub(super) fn pass(&mut self, deleted: &[PartitionPlacement], told: &[u32]) {
        let latest = self.terms.iter().chain(told).copied().max().unwrap_or(0);
        for partition in deleted {
            let term = match term_in(told, partition.group) {
                0 => latest.saturating_add(UNKNOWN_TERMS_AHEAD),
                term => term.max(term_in(&self.terms, partition.group)).saturating_add(TERMS_AHEAD),
            };
            let epoch = (partition.epoch_base as u32).saturating_add(term);
            self.floor = self.floor.max(epoch.min(FLOOR_MAX));
        }
        self.terms.resize(self.terms.len().max(told.len()), 0);
        for (own, told) in self.terms.iter_mut().zip(told).filter(|(_, told)| **told > 0) {
            *own = *told;
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.floor.to_le_bytes());
        put_terms(out, &self.terms);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<EpochFloor, DecodeError> {
        match reader.u32()? {
            floor @ 1..=FLOOR_MAX => Ok(EpochFloor { floor, terms: read_terms(reader)? }),
            floor => Err(DecodeError::Inconsistent(format!("no deletion leads to epoch {floor}"))),
        }
    }
}

fn term_in(terms: &[u32], group: RaftGroupId) -> u32 {
    terms.get(group.0 as usize).copied().unwrap_or(0)
}

pub(super) fn put_terms(out: &mut Vec<u8>, terms: &Terms) {
    put_list(out, terms, |out, term| out.extend(term.to_le_bytes()));
}

pub(super) fn read_terms(reader: &mut Reader<'_>) -> Result<Terms, DecodeError> {
    (0..reader.count("terms", GROUPS_MAX as usize)?).map(|_| reader.u32()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::ids::PartitionKey;

    fn new_in(floor: &EpochFloor, group: u32) -> PartitionPlacement {
        let group = RaftGroupId(group);
        PartitionPlacement::new(PartitionKey(1), group, floor.base_in(group))
    }

    #[test]
    fn each_successor_is_one_margin_higher_however_high_the_terms_are() {
        let mut floor = EpochFloor::default();
        let terms = [5000, 2, 70];
        for turn in 0..10 {
            let partition = new_in(&floor, turn % 3);
            let epoch = partition.epoch(Term(terms[turn as usize % 3].into()));
            assert_eq!(epoch as u32, 5000 + turn * TERMS_AHEAD);
            floor.pass(&[partition], &terms);
        }
    }

    #[test]
    fn an_unknown_term_counts_as_far_ahead_and_a_new_group_begins_at_the_floor() {
        let mut floor = EpochFloor::default();
        floor.pass(&[new_in(&floor, 1)], &[30, 0]);
        assert_eq!([0, 1, 9].map(|group| new_in(&floor, group).epoch_base), [1000, 1030, 1030]);
    }

    #[test]
    fn the_floor_leaves_room_for_terms() {
        let mut floor = EpochFloor::default();
        floor.pass(&[new_in(&floor, 0)], &[u32::MAX, 1]);
        assert_eq!(new_in(&floor, 1).epoch(Term(100_000_001)), 2_100_000_000);
    }
}
