//! Members ask for their assignments, and the leader sends them.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;

use super::group::ClassicGroupState;
use super::join::check_member;
use super::words::{Answer, Fault, Sync, Synced};
use super::{Classic, ClassicGroup, Context, GroupFollowUp};
use crate::coordinator::outbox::Assigned;
use crate::coordinator::registry::LiveGroup;
use crate::coordinator::room::has_room;
use hutong_protocol::limits::CONSUMER_GROUP_BYTES_MAX;

impl Classic<'_> {
    /// Handles SyncGroup. The answer waits until the leader's assignment is recorded.
    pub fn sync(&mut self, context: Context<'_>, sync: Sync) {
        let caller = sync.caller;
        let id = sync.member.group.clone();
        if let Err(fault) = self.try_sync(context, sync) {
            self.answer(Some(caller), || Answer::Sync(Err(fault)));
        }
        self.groups.finish_event(&id);
    }

    fn try_sync(&mut self, context: Context<'_>, sync: Sync) -> Result<(), Fault> {
        let member = &sync.member;
        let (id, group) = self.find(&member.group)?;
        check_member(group, &member.member_id, member.instance_id.as_deref())?;
        if group.state == ClassicGroupState::Empty {
            return Err(Fault::UnknownMember);
        }
        if group.generation != member.generation {
            return Err(Fault::IllegalGeneration);
        }
        let other_type =
            sync.protocol_type.as_ref().is_some_and(|theirs| *theirs != group.protocol_type);
        if other_type || (sync.protocol.is_some() && sync.protocol != group.protocol) {
            return Err(Fault::InconsistentProtocol);
        }
        match group.state {
            ClassicGroupState::Empty => Err(Fault::UnknownMember),
            ClassicGroupState::PreparingRebalance => Err(Fault::RebalanceInProgress),
            ClassicGroupState::Stable => {
                let member_id = &sync.member.member_id;
                let synced = group.synced(member_id);
                let group = self.at(&id);
                group.unsynced.remove(member_id);
                group.beat(context.now.time, member_id);
                self.answer(Some(sync.caller), || Answer::Sync(Ok(synced)));
                Ok(())
            }
            ClassicGroupState::CompletingRebalance => {
                self.wait_for_assignment(context, &id, sync);
                Ok(())
            }
        }
    }

    fn wait_for_assignment(&mut self, context: Context<'_>, id: &Rc<str>, sync: Sync) {
        let member_id = sync.member.member_id;
        let group = self.at(id);
        group.unsynced.remove(&member_id);
        let leads = group.leader.as_deref() == Some(&member_id);
        let member = group.member_mut(&member_id).expect("it was just checked");
        member.deadline = None;
        let before = member.syncing.replace(sync.caller);
        self.answer(before, || Answer::Sync(Err(Fault::RebalanceInProgress)));
        if leads && !self.at(id).storing {
            self.store_assignment(context, id, sync.assignments);
        }
    }

    fn store_assignment(
        &mut self,
        context: Context<'_>,
        id: &Rc<str>,
        assignments: Vec<(String, Bytes)>,
    ) {
        let group = self.at(id);
        let mut assignments: BTreeMap<String, Bytes> = assignments.into_iter().collect();
        let before = group.assignment_bytes();
        group.assign(|member_id| assignments.remove(member_id).unwrap_or_default());
        let bytes = group.assignment_bytes();
        if bytes > CONSUMER_GROUP_BYTES_MAX || (bytes > before && !has_room(context, false)) {
            return self.refuse_assignment(context, id);
        }
        group.storing = true;
        let mut state = group.to_stored();
        state.changed_at = context.now.wallclock.0;
        let then = GroupFollowUp::Step(Assigned(Rc::clone(id)));
        self.record(id, state, then);
    }

    /// The assignment is too large to be stored. All members are told so, and may try again.
    fn refuse_assignment(&mut self, context: Context<'_>, id: &Rc<str>) {
        let mut refused = Vec::new();
        let now = context.now.time;
        let group = self.at(id);
        group.assign(|_| Bytes::new());
        for (_, member) in group.members_mut() {
            if let Some(caller) = member.syncing.take() {
                member.deadline = Some(now + member.session_timeout);
                refused.push(caller);
            }
        }
        for caller in refused {
            self.answer(Some(caller), || Answer::Sync(Err(Fault::AssignmentTooLarge)));
        }
        self.groups.schedule(id);
        self.prepare_rebalance(context, id);
    }

    /// Called when a record with the group's assignment is applied. If the assignment is that of
    /// the present generation, answers the members that wait for it.
    pub fn assigned(&mut self, context: Context<'_>, id: &str) {
        let now = context.now.time;
        // The applied record may be of a group that was deleted and made anew since, with the same
        // generation. So only continue once the group's latest record is applied.
        let is_applied = self.groups.is_applied(id);
        let Some(LiveGroup::Classic(group)) = self.groups.get_mut(id) else { return };
        if !(group.storing && is_applied) {
            return;
        }
        group.state = ClassicGroupState::Stable;
        group.storing = false;
        group.changed_at = context.now.wallclock.0;
        if let Some(stored) = context.store.group(id).and_then(|stored| stored.classic()) {
            group.share(stored);
        }
        let waiting: Vec<String> = group
            .members()
            .iter()
            .filter(|(_, member)| member.syncing.is_some())
            .map(|(id, _)| id.clone())
            .collect();
        for member_id in waiting {
            let synced = group.synced(&member_id);
            let member = group.member_mut(&member_id).expect("it was just seen");
            member.deadline = Some(now + member.session_timeout);
            if let Some(caller) = member.syncing.take() {
                self.outbox.answer(caller, Answer::Sync(Ok(synced)));
            }
        }
        self.groups.schedule(id);
    }
}

impl ClassicGroup {
    fn synced(&self, member_id: &str) -> Synced {
        Synced {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone().unwrap_or_default(),
            assignment: self.member(member_id).map(|m| m.assignment.clone()).unwrap_or_default(),
        }
    }
}
