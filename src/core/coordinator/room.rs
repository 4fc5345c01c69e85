//! Limits how much memory the members of all consumer groups of one Raft group may take.
//!
//! The leader counts it as groups change ([`Coordinator::held_bytes`]). A new leader counts what it
//! finds in the store. When there is too much, new members are refused. Existing members continue,
//! and may take somewhat more for a while, since a rebalance can give them larger assignments.

use super::classic::{Context, Join};
use super::live::Coordinator;
use super::modern::{ErrorKind, GroupError, Heartbeat};

/// Whether a member may join, or take more memory than before. New members are refused at half of
/// the limit, which leaves the other half for existing members.
pub(super) fn has_room(context: Context<'_>, is_new: bool) -> bool {
    context.held_bytes < context.settings.held_bytes_max / if is_new { 2 } else { 1 }
}

impl Coordinator {
    /// How many bytes the metadata and assignments of all members here take.
    pub(crate) fn held_bytes(&self) -> usize {
        self.groups.held_bytes()
    }

    /// Checks that there is room for the subscription in a heartbeat of the new protocol.
    pub(super) fn check_heartbeat(
        &self,
        context: Context<'_>,
        group: &str,
        request: &Heartbeat<'_>,
    ) -> Result<(), GroupError> {
        if has_room(context, true) {
            return Ok(());
        }
        let Some(said) = request.subscription() else { return Ok(()) };
        let state = self.groups.modern(group).map(|group| group.state());
        let member = state.filter(|state| state.knows(request.member_id, request.instance_id));
        // Equal subscriptions in a group are stored once.
        let is_kept = member.is_some_and(|state| state.subscription(&said).is_some());
        if is_kept || (member.is_some() && has_room(context, false)) {
            return Ok(());
        }
        let message = format!(
            "The consumer groups of this coordinator take more than {} bytes already, and no \
             members are added to them.",
            context.settings.held_bytes_max / 2
        );
        Err(GroupError::new(ErrorKind::GroupMaxSizeReached, message))
    }

    /// Whether there is room for the metadata of a classic member that joins a group of the new
    /// protocol.
    pub(super) fn has_room_for(&self, context: Context<'_>, join: &Join) -> bool {
        let state = self.groups.modern(&join.group).map(|group| group.state());
        let instance = join.instance_id.as_deref();
        let is_member = state.is_some_and(|state| state.knows(&join.member_id, instance));
        let member = state.and_then(|state| state.members().get(join.member_id.as_str()));
        let said = member.and_then(|member| member.profile.classic.as_ref());
        let says_the_same = said.is_some_and(|said| {
            let said = said.protocols.iter().map(|(name, metadata)| (name, &metadata[..]));
            said.eq(join.protocols.iter().map(|(name, metadata)| (name, &metadata[..])))
        });
        says_the_same || has_room(context, !is_member)
    }
}
