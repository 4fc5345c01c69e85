//! Members between rebalances: heartbeats, departures, and who may commit offsets.

use super::group::ClassicGroupState;
use super::join::check_member;
use super::words::{Fault, MemberRef};
use super::{Classic, ClassicGroup, Context};
use hutong_protocol::model::time::Time;

impl ClassicGroup {
    /// A member of a classic consumer group reports that it is alive.
    ///
    /// # Errors
    /// The fault tells the member to join again, or to join as a new member.
    pub fn heartbeat(&mut self, now: Time, member: &MemberRef) -> Result<(), Fault> {
        self.check_generation(member)?;
        if self.state == ClassicGroupState::Empty {
            return Err(Fault::UnknownMember);
        }
        self.beat(now, &member.member_id);
        match self.state {
            ClassicGroupState::PreparingRebalance => Err(Fault::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Checks that a request names a member and the current generation.
    pub(crate) fn check_generation(&self, member: &MemberRef) -> Result<(), Fault> {
        check_member(self, &member.member_id, member.instance_id.as_deref())?;
        if self.generation != member.generation {
            return Err(Fault::IllegalGeneration);
        }
        Ok(())
    }

    /// Restarts a member's session timeout, unless the member is waiting for an answer. This only
    /// moves its deadline to a later time, so the group's timer can stay as it is.
    pub(super) fn beat(&mut self, now: Time, member_id: &str) {
        let Some(member) = self.member_mut(member_id) else { return };
        if member.joining.is_none() && member.syncing.is_none() {
            member.deadline = Some(now + member.session_timeout);
        }
    }

    /// Whether a request may commit offsets for this member of a consumer group, or without a
    /// member.
    ///
    /// # Errors
    /// The reason why the member may not commit offsets.
    pub fn may_commit(&mut self, now: Time, member: &MemberRef) -> Result<(), Fault> {
        if self.state == ClassicGroupState::Empty && member.generation < 0 {
            return Ok(());
        }
        if member.generation < 0 && member.member_id.is_empty() && member.instance_id.is_none() {
            return Err(Fault::UnknownMember);
        }
        self.check_generation(member)?;
        if self.state == ClassicGroupState::CompletingRebalance {
            return Err(Fault::RebalanceInProgress);
        }
        self.beat(now, &member.member_id);
        Ok(())
    }
}

impl Classic<'_> {
    /// A member leaves. A static member may be named by its instance id alone.
    ///
    /// # Errors
    /// If there is no such member.
    pub fn leave(
        &mut self,
        context: Context<'_>,
        group: &str,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), Fault> {
        let (id, group) = self.find(group)?;
        let member_id = match instance_id {
            Some(instance) if member_id.is_empty() => {
                group.instance(instance).ok_or(Fault::UnknownMember)?.to_owned()
            }
            _ => member_id.to_owned(),
        };
        if instance_id.is_some() || !group.pending().contains_key(&member_id) {
            check_member(group, &member_id, instance_id)?;
        }
        self.drop_member(context, &id, &member_id);
        self.groups.finish_event(&id);
        Ok(())
    }
}
