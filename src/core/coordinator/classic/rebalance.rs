//! Rebalances a classic group, from asking its members to join again to the new generation.

use std::rc::Rc;
use std::time::Duration;

use super::group::ClassicGroupState;
use super::words::{Answer, Fault, Joined};
use super::{Classic, Context, GroupFollowUp};

impl Classic<'_> {
    /// Asks all members to join again, unless that is under way. If all have joined, completes the
    /// rebalance.
    pub(super) fn prepare_rebalance(&mut self, context: Context<'_>, id: &Rc<str>) {
        let group = self.at(id);
        if group.state != ClassicGroupState::PreparingRebalance {
            if group.state == ClassicGroupState::CompletingRebalance {
                self.refuse_syncs(context, id, Fault::RebalanceInProgress);
            }
            self.begin_rebalance(context, id);
        }
        self.try_complete(context, id);
    }

    /// Begins a rebalance that no member has caused.
    pub(crate) fn reassign(&mut self, context: Context<'_>, id: &str) {
        let Ok((id, _)) = self.find(id) else { return };
        self.prepare_rebalance(context, &id);
        self.groups.finish_event(&id);
    }

    fn begin_rebalance(&mut self, context: Context<'_>, id: &Rc<str>) {
        let delay = context.settings.initial_rebalance_delay;
        let group = self.at(id);
        let timeout = group.rebalance_timeout();
        group.unsynced.clear();
        group.sync_deadline = None;
        group.storing = false;
        let wait = if group.state == ClassicGroupState::Empty && !delay.is_zero() {
            // More members are likely to join soon, and one rebalance for all of them is cheaper.
            group.first_wait_left = Some(timeout.saturating_sub(delay));
            group.newcomers = false;
            delay
        } else {
            timeout
        };
        let until = context.now.time + wait;
        group.join_deadline = Some(until);
        group.state = ClassicGroupState::PreparingRebalance;
        group.changed_at = context.now.wallclock.0;
        self.groups.wake_at(id, until);
    }

    /// Refuses the SyncGroup requests that wait, since this generation gets no assignment.
    fn refuse_syncs(&mut self, context: Context<'_>, id: &Rc<str>, fault: Fault) {
        let now = context.now.time;
        let mut refused = Vec::new();
        let mut next = None::<hutong_protocol::model::time::Time>;
        let group = self.at(id);
        group.assign(|_| bytes::Bytes::new());
        for (_, member) in group.members_mut() {
            if let Some(caller) = member.syncing.take() {
                refused.push(caller);
                // A member that has joined again waits for an answer itself, and has no deadline.
                if member.joining.is_none() {
                    let until = now + member.session_timeout;
                    member.deadline = Some(until);
                    next = Some(next.map_or(until, |next| next.min(until)));
                }
            }
        }
        for caller in refused {
            self.answer(Some(caller), || Answer::Sync(Err(fault)));
        }
        if let Some(next) = next {
            self.groups.wake_at(id, next);
        }
    }

    /// Completes the rebalance if all members have joined and it isn't delayed for new ones.
    pub(super) fn try_complete(&mut self, context: Context<'_>, id: &Rc<str>) {
        let group = self.at(id);
        let waits = group.first_wait_left.is_some() && !group.members().is_empty();
        if group.state == ClassicGroupState::PreparingRebalance && group.all_joined() && !waits {
            self.complete_rebalance(context, id);
        }
    }

    /// Handles the end of the time to join. Completes the rebalance, unless it is an empty group's
    /// first one and new members are still arriving.
    pub(super) fn join_time_is_up(&mut self, context: Context<'_>, id: &Rc<str>) {
        let delay = context.settings.initial_rebalance_delay;
        let group = self.at(id);
        group.join_deadline = None;
        if group.state != ClassicGroupState::PreparingRebalance {
            return;
        }
        if let Some(left) = group.first_wait_left
            && group.newcomers
            && !left.is_zero()
        {
            let wait = delay.min(left);
            group.newcomers = false;
            group.first_wait_left = Some(left.saturating_sub(wait));
            let until = context.now.time + wait;
            group.join_deadline = Some(until);
            return self.groups.wake_at(id, until);
        }
        self.complete_rebalance(context, id);
    }

    fn complete_rebalance(&mut self, context: Context<'_>, id: &Rc<str>) {
        let group = self.at(id);
        group.first_wait_left = None;
        let late: Vec<String> = group
            .members()
            .iter()
            .filter(|(_, member)| member.joining.is_none() && member.instance_id.is_none())
            .map(|(id, _)| id.clone())
            .collect();
        for member_id in late {
            group.remove(&member_id);
        }
        if group.members().is_empty() {
            return self.become_empty(context, id);
        }
        let joined = |group: &super::ClassicGroup, id: &str| {
            group.member(id).is_some_and(|member| member.joining.is_some())
        };
        let leader = group.leader.clone().filter(|leader| joined(group, leader));
        let first = || group.members().keys().find(|id| joined(group, id)).cloned();
        let Some(leader) = leader.or_else(first) else {
            // Only static members are left, and none of them has joined. They may still return, so
            // wait longer.
            let until = context.now.time + group.rebalance_timeout().max(RETRY_MIN);
            group.join_deadline = Some(until);
            return self.groups.wake_at(id, until);
        };
        group.leader = Some(leader);
        self.begin_generation(context, id);
    }

    fn become_empty(&mut self, context: Context<'_>, id: &Rc<str>) {
        let group = self.at(id);
        group.generation = next_generation(group.generation);
        group.state = ClassicGroupState::Empty;
        group.protocol = None;
        group.leader = None;
        group.join_deadline = None;
        group.changed_at = context.now.wallclock.0;
        let state = group.to_stored();
        self.record(id, state, GroupFollowUp::Nothing);
    }

    fn begin_generation(&mut self, context: Context<'_>, id: &Rc<str>) {
        let now = context.now.time;
        let group = self.at(id);
        group.generation = next_generation(group.generation);
        group.protocol = group.elect_protocol();
        group.state = ClassicGroupState::CompletingRebalance;
        group.changed_at = context.now.wallclock.0;
        group.join_deadline = None;
        group.unsynced = group.members().keys().cloned().collect();
        let until = now + group.rebalance_timeout();
        group.sync_deadline = Some(until);
        let mut answers = Vec::new();
        for member_id in group.unsynced.clone() {
            let caller = group.set_joining(&member_id, None);
            let member = group.member_mut(&member_id).expect("it is a member");
            member.is_new = false;
            member.deadline = Some(now + member.session_timeout);
            if let Some(caller) = caller {
                answers.push((caller, Answer::Join(group.joined(&member_id))));
            }
        }
        for (caller, answer) in answers {
            self.outbox.answer(caller, answer);
        }
        self.groups.schedule(id);
    }

    /// Removes a member, and refuses the requests with which it waits.
    pub(super) fn drop_member(&mut self, context: Context<'_>, id: &Rc<str>, member_id: &str) {
        let group = self.at(id);
        let was_pending = group.pending().contains_key(member_id);
        let Some(member) = group.remove(member_id) else {
            if was_pending {
                self.try_complete(context, id);
            }
            return;
        };
        let refused = Joined::refused(Fault::UnknownMember, String::new());
        self.answer(member.joining, || Answer::Join(refused));
        self.answer(member.syncing, || Answer::Sync(Err(Fault::UnknownMember)));
        if self.at(id).state != ClassicGroupState::Empty {
            self.prepare_rebalance(context, id);
        }
    }
}

/// The shortest pause before a rebalance that nobody has joined is checked again.
const RETRY_MIN: Duration = Duration::from_secs(1);

/// Generations are never negative, since a negative number means that there is none.
fn next_generation(generation: i32) -> i32 {
    generation.checked_add(1).unwrap_or(0)
}
