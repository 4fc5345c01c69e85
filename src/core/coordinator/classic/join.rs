//! Members that join a classic group, for the first time or again.

use std::rc::Rc;
use std::time::Duration;

use super::group::{ClassicGroup, ClassicGroupState, LiveMember, said_bytes};
use super::restart::needs_rebalance;
use super::words::{Answer, Fault, Join, Joined, JoinedMember};
use super::{Classic, Context, GroupFollowUp};
use crate::coordinator::room::has_room;
use hutong_protocol::limits::{CONSUMER_GROUP_BYTES_MAX, GIVEN_MEMBER_IDS_MAX};

/// The longest that a new member waits in a rebalance. It doesn't know its id yet and sends no
/// heartbeats, so it may be dead, or may have joined again as another member.
const NEWCOMER_TIMEOUT: Duration = Duration::from_secs(300);

impl Classic<'_> {
    /// Handles JoinGroup. The answer comes when the rebalance is complete, or at once if the
    /// request is refused or needs no rebalance.
    pub fn join(&mut self, context: Context<'_>, join: Join) {
        let caller = join.caller;
        let member_id = join.member_id.clone();
        if let Err(fault) = self.try_join(context, join) {
            let refused = Joined::refused(fault, member_id);
            self.answer(Some(caller), || Answer::Join(refused));
        }
        self.forget_oldest_given(context);
    }

    /// Forgets the oldest member ids that were given to clients but never used, so that they don't
    /// fill the memory or take the places of real members.
    fn forget_oldest_given(&mut self, context: Context<'_>) {
        while self.given.len() > GIVEN_MEMBER_IDS_MAX
            && let Some((id, member_id)) = self.given.pop_front()
        {
            let group = self.groups.classic(&id);
            if group.is_some_and(|group| group.pending().contains_key(&member_id)) {
                self.drop_member(context, &id, &member_id);
                self.groups.finish_event(&id);
            }
        }
    }

    fn try_join(&mut self, context: Context<'_>, join: Join) -> Result<(), Fault> {
        let settings = context.settings;
        let bounds = settings.session_timeout_min..=settings.session_timeout_max;
        if !bounds.contains(&join.session_timeout) {
            return Err(Fault::InvalidSessionTimeout);
        }
        if !join.member_id.is_empty() && self.find(&join.group).is_err() {
            return Err(Fault::UnknownMember);
        }
        let id = self.find_or_make(context, &join.group)?;
        let result = self.join_group(context, &id, join);
        // If the group was made for a member that was refused, it isn't needed.
        self.groups.finish_event(&id);
        result
    }

    fn join_group(&mut self, context: Context<'_>, id: &Rc<str>, join: Join) -> Result<(), Fault> {
        let group = self.at(id);
        let full = || has_no_room(group, &join, context.settings.members_max);
        if full() {
            if !join.member_id.is_empty() {
                self.drop_member(context, id, &join.member_id);
            }
            return Err(Fault::GroupFull);
        }
        if !group.accepts(&join.protocol_type, &join.protocols) {
            return Err(Fault::InconsistentProtocol);
        }
        let before = group.said_bytes_of(join.replaces(group));
        let says = join.said_bytes();
        let is_new = group.member(join.replaces(group)).is_none();
        let is_held = !is_new && says <= before;
        if group.said_bytes() - before + says > CONSUMER_GROUP_BYTES_MAX
            || !(is_held || has_room(context, is_new))
        {
            return Err(Fault::GroupFull);
        }
        if join.member_id.is_empty() {
            self.join_first(context, id, join);
            return Ok(());
        }
        self.join_again(context, id, join)
    }

    fn join_first(&mut self, context: Context<'_>, id: &Rc<str>, join: Join) {
        let new_id = join.new_member_id.clone();
        let instance = join.instance_id.as_deref();
        let group = self.at(id);
        if let Some(instance) = instance {
            match group.instance(instance).map(str::to_owned) {
                Some(old_id) => self.replace_static(context, id, &old_id, join),
                None => self.add_member(context, id, new_id, join),
            }
        } else if join.takes_id_first {
            let forget_at = context.now.time + join.session_timeout;
            group.expect(new_id.clone(), forget_at);
            self.given.push_back((Rc::clone(id), new_id.clone()));
            self.groups.wake_at(id, forget_at);
            let refused = Joined::refused(Fault::MemberIdRequired, new_id);
            self.answer(Some(join.caller), || Answer::Join(refused));
        } else {
            self.add_member(context, id, new_id, join);
        }
    }

    fn join_again(&mut self, context: Context<'_>, id: &Rc<str>, join: Join) -> Result<(), Fault> {
        let group = self.at(id);
        if join.instance_id.is_none() && group.pending().contains_key(&join.member_id) {
            let member_id = join.member_id.clone();
            self.add_member(context, id, member_id, join);
            return Ok(());
        }
        check_member(group, &join.member_id, join.instance_id.as_deref())?;
        let member = group.member(&join.member_id).expect("it was just checked");
        let leads = group.leader.as_deref() == Some(&join.member_id);
        let same = member.protocols == join.protocols;
        match group.state {
            ClassicGroupState::Empty => return Err(Fault::UnknownMember),
            // A member that repeats its join while the rebalance completes may have missed the
            // answer. In a stable group, only the leader starts a rebalance by joining with
            // unchanged metadata.
            ClassicGroupState::CompletingRebalance if same => self.tell_again(id, &join),
            ClassicGroupState::Stable if same && !leads => self.tell_again(id, &join),
            _ => self.update_member(context, id, join),
        }
        Ok(())
    }

    /// Answers a member that joins again with the current generation.
    fn tell_again(&mut self, id: &Rc<str>, join: &Join) {
        let joined = self.at(id).joined(&join.member_id);
        self.answer(Some(join.caller), || Answer::Join(joined));
    }

    fn add_member(&mut self, context: Context<'_>, id: &Rc<str>, member_id: String, join: Join) {
        let deadline = context.now.time + NEWCOMER_TIMEOUT;
        let group = self.at(id);
        if group.members().is_empty() {
            group.protocol_type = join.protocol_type;
        }
        if group.state == ClassicGroupState::PreparingRebalance {
            group.newcomers = true;
        }
        let member = LiveMember {
            instance_id: join.instance_id,
            client_id: join.client_id,
            client_host: join.client_host,
            session_timeout: join.session_timeout,
            rebalance_timeout: join.rebalance_timeout,
            protocols: join.protocols,
            joining: Some(join.caller),
            is_new: true,
            deadline: Some(deadline),
            ..LiveMember::default()
        };
        group.insert(member_id, member);
        self.groups.wake_at(id, deadline);
        self.prepare_rebalance(context, id);
    }

    fn update_member(&mut self, context: Context<'_>, id: &Rc<str>, join: Join) {
        self.renew(id, &join.member_id.clone(), join);
        self.prepare_rebalance(context, id);
    }

    /// Updates a member with its new request, which waits for the rebalance.
    fn renew(&mut self, id: &Rc<str>, member_id: &str, join: Join) {
        let group = self.at(id);
        group.set_protocols(member_id, join.protocols);
        let before = group.set_joining(member_id, Some(join.caller));
        let member = group.member_mut(member_id).expect("it was just looked up");
        member.session_timeout = join.session_timeout;
        member.rebalance_timeout = join.rebalance_timeout;
        member.deadline = None;
        // If a member has two requests waiting, its client no longer waits for the older one.
        let refused = Joined::refused(Fault::UnknownMember, member_id.to_owned());
        self.answer(before, || Answer::Join(refused));
    }

    /// A static member returns with a new id. Requests with its old id are fenced.
    fn replace_static(&mut self, context: Context<'_>, id: &Rc<str>, old_id: &str, join: Join) {
        let new_id = join.new_member_id.clone();
        let group = self.at(id);
        let old_leader = group.leader.clone().unwrap_or_default();
        let must_rebalance =
            group.state != ClassicGroupState::Stable || needs_rebalance(group, old_id, &join);
        let joining = group.set_joining(old_id, None);
        let syncing = group.member_mut(old_id).and_then(|member| member.syncing.take());
        group.rename(old_id, new_id.clone());
        let fenced = Joined::refused(Fault::FencedInstance, old_id.to_owned());
        self.answer(joining, || Answer::Join(fenced));
        self.answer(syncing, || Answer::Sync(Err(Fault::FencedInstance)));
        let caller = join.caller;
        let skips = join.skips_assignment;
        let until = context.now.time + join.session_timeout;
        self.renew(id, &new_id, join);
        let group = self.at(id);
        if must_rebalance || group.elect_protocol() != group.protocol {
            return self.prepare_rebalance(context, id);
        }
        // The member's assignment is still valid, so the other members needn't rebalance.
        group.set_joining(&new_id, None);
        group.member_mut(&new_id).expect("it was just renewed").deadline = Some(until);
        let mut joined = group.joined(&new_id);
        if skips {
            joined.skip_assignment = joined.leader == new_id;
        } else {
            // An older client can't be told to skip the assignment. It must believe that another
            // member leads.
            joined.leader = old_leader;
            joined.members.clear();
        }
        let state = group.to_stored();
        self.groups.wake_at(id, until);
        self.record(id, state, GroupFollowUp::Answer(caller, Answer::Join(joined)));
    }
}

impl Join {
    /// The member's id, or the one it will get.
    fn own_id(&self) -> &str {
        if self.member_id.is_empty() { &self.new_member_id } else { &self.member_id }
    }

    /// The member that this request replaces, if any. That is the member itself, or the one that
    /// had its instance id.
    fn replaces<'a>(&'a self, group: &'a ClassicGroup) -> &'a str {
        let instance = self.instance_id.as_deref().filter(|_| self.member_id.is_empty());
        instance.and_then(|instance| group.instance(instance)).unwrap_or(self.own_id())
    }

    fn said_bytes(&self) -> usize {
        let instance = self.instance_id.as_deref().unwrap_or_default();
        let names = [self.own_id(), instance, &self.client_id, &self.client_host];
        said_bytes(names, &self.protocols)
    }
}

/// Whether the group is full for this member.
fn has_no_room(group: &ClassicGroup, join: &Join, members_max: usize) -> bool {
    let member = group.member(&join.member_id);
    match group.state {
        ClassicGroupState::Empty => false,
        ClassicGroupState::PreparingRebalance => {
            let waits = member.is_some_and(|member| member.joining.is_some());
            !waits && group.joining() >= members_max
        }
        ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
            let replaces = join.instance_id.as_deref().is_some_and(|i| group.instance(i).is_some());
            member.is_none() && !replaces && group.members().len() >= members_max
        }
    }
}

/// Checks that the member id exists and belongs to the instance id.
pub(super) fn check_member(
    group: &ClassicGroup,
    member_id: &str,
    instance_id: Option<&str>,
) -> Result<(), Fault> {
    if let Some(instance_id) = instance_id {
        match group.instance(instance_id) {
            None => return Err(Fault::UnknownMember),
            Some(current) if current != member_id => return Err(Fault::FencedInstance),
            Some(_) => {}
        }
    }
    group.member(member_id).map(drop).ok_or(Fault::UnknownMember)
}

impl ClassicGroup {
    /// The answer to a member that has joined this generation.
    pub(super) fn joined(&self, member_id: &str) -> Joined {
        let leader = self.leader.clone().unwrap_or_default();
        let protocol = self.protocol.as_deref();
        let members = self.members().iter().map(|(id, member)| JoinedMember {
            id: id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol),
        });
        Joined {
            fault: None,
            member_id: member_id.to_owned(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            skip_assignment: false,
            members: if leader == member_id { members.collect() } else { Vec::new() },
            leader,
        }
    }
}
