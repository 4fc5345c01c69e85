//! Decides who may commit and fetch offsets: members in their current epoch.

use super::partitions::TopicPartition;
use super::request::{ErrorKind, GroupError};
use super::state::ModernState;

/// The first version of OffsetCommit that knows member epochs.
const OFFSET_COMMIT_WITH_EPOCHS: i16 = 9;

impl ModernState {
    /// Whether an OffsetCommit is allowed. `epoch` is its `generation_id_or_member_epoch`.
    /// `version` is its version, or `None` for commits of a transaction.
    pub(crate) fn check_commit(
        &self,
        member: &str,
        epoch: i32,
        version: Option<i16>,
    ) -> Result<(), GroupError> {
        // Tools and consumers that don't join groups may commit only while the group has no
        // members.
        if epoch < 0 && self.members().is_empty() {
            return Ok(());
        }
        let is_old = version.is_some_and(|version| version < OFFSET_COMMIT_WITH_EPOCHS);
        if let Some(found) = self.members().get(member)
            && is_old
            && !found.is_classic()
        {
            let message = "OffsetCommit version 9 or above must be used by members using the \
                           consumer group protocol.";
            return Err(GroupError::new(ErrorKind::UnsupportedVersion, message));
        }
        self.check_member_epoch(member, epoch)
    }

    /// Whether `epoch` is the member's previous one, and the member holds all these partitions.
    ///
    /// A member's epoch rises in the background, and a producer whose offsets are refused must
    /// abort its transaction. Here it is safe to accept the old epoch: the partitions had no other
    /// owner meanwhile, since a partition takes two epochs to go to another member and come back.
    pub(crate) fn has_kept(
        &self,
        member: &str,
        epoch: i32,
        mut partitions: impl Iterator<Item = TopicPartition>,
    ) -> bool {
        let Some(member) = self.members().get(member) else { return false };
        let current = &member.current;
        epoch == current.previous_epoch
            && (1..current.epoch).contains(&epoch)
            && partitions.all(|partition| {
                current.assigned.contains(&partition) || current.pending.contains(&partition)
            })
    }

    /// Whether an OffsetFetch is allowed. It always is if it names no member.
    pub(crate) fn check_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), GroupError> {
        match member {
            None if epoch < 0 => Ok(()),
            None => Err(GroupError::unknown("")),
            Some(member) => self.check_member_epoch(member, epoch),
        }
    }

    fn check_member_epoch(&self, id: &str, found: i32) -> Result<(), GroupError> {
        let member = self.members().get(id).ok_or_else(|| GroupError::unknown(id))?;
        let expected = member.current.epoch;
        if found == expected {
            return Ok(());
        }
        Err(if member.is_classic() {
            let message = format!(
                "The received generation id {found} does not match the expected member epoch \
                 {expected}."
            );
            GroupError::new(ErrorKind::IllegalGeneration, message)
        } else {
            let message = format!(
                "The received member epoch {found} does not match the expected member epoch \
                 {expected}."
            );
            GroupError::new(ErrorKind::StaleMemberEpoch, message)
        })
    }
}
