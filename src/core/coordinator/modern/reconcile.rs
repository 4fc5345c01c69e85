//! The reconciliation of KIP-848.
//!
//! Finds a member's next step towards its target. It releases partitions first, and then gets those
//! that are free.
//!
//! ```text
//!            target differs, something to give up
//!   STABLE ----------------------------------------> UNREVOKED   (keeps its epoch)
//!     ^  \                                            /
//!     |   \ nothing to give up, not all is free      / the member no longer names what it gave up
//!     |    v                                        v
//!     +-- UNRELEASED <------------------------------       (in the target's epoch)
//!       all is free
//! ```

use super::member::{Current, MemberState};
use super::partitions::{PartitionSet, TopicPartition};

/// The target assignment that a member should reach, and the epoch of that target.
pub(super) struct TargetAssignment<'a> {
    pub(super) epoch: i32,
    pub(super) target: &'a PartitionSet,
}

/// The member's state after this step. `owned` are the partitions that the member claims to own, if
/// it states them. `is_free` says whether nobody holds a partition.
pub(super) fn reconcile(
    current: &Current,
    goal: &TargetAssignment<'_>,
    owned: Option<&PartitionSet>,
    is_free: impl Fn(&TopicPartition) -> bool,
) -> Current {
    match current.state {
        MemberState::Stable if current.epoch == goal.epoch => current.clone(),
        MemberState::Stable | MemberState::UnreleasedPartitions => {
            step(current, current.epoch, goal, owned, is_free)
        }
        // The member keeps the partitions that it must release as long as it names them, or doesn't
        // say what it owns.
        MemberState::UnrevokedPartitions if still_has(owned, &current.pending) => current.clone(),
        // The member has released its pending partitions. If the target gives them back to this
        // member, it can have them at once.
        MemberState::UnrevokedPartitions => {
            let is_free = |partition: &_| current.pending.contains(partition) || is_free(partition);
            step(current, current.epoch + 1, goal, owned, is_free)
        }
    }
}

fn still_has(owned: Option<&PartitionSet>, revoked: &PartitionSet) -> bool {
    owned.is_none_or(|owned| owned.meets(revoked))
}

fn step(
    current: &Current,
    epoch: i32,
    goal: &TargetAssignment<'_>,
    owned: Option<&PartitionSet>,
    is_free: impl Fn(&TopicPartition) -> bool,
) -> Current {
    let kept = current.assigned.and(goal.target);
    let revoked = current.assigned.minus(&kept);
    if !revoked.is_empty() && still_has(owned, &revoked) {
        let (epoch, previous_epoch) = current.at_epoch(epoch);
        let state = MemberState::UnrevokedPartitions;
        return Current { epoch, previous_epoch, state, assigned: kept, pending: revoked };
    }
    let wanted = goal.target.minus(&kept);
    let free = wanted.only(is_free);
    let state = if free.len() < wanted.len() {
        MemberState::UnreleasedPartitions
    } else {
        MemberState::Stable
    };
    let (epoch, previous_epoch) = current.at_epoch(goal.epoch);
    let assigned = kept.plus(&free);
    Current { epoch, previous_epoch, state, assigned, pending: PartitionSet::EMPTY }
}
