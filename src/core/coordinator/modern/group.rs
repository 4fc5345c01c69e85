//! A group on the shard that leads it: its state, its timers, and the topics of its subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::assignor::{AssignmentInput, Assignor, PlanMember};
use super::member::{Current, MemberState, ModernMember, Profile, Subscription};
use super::pace::GroupPace;
use super::partitions::PartitionSet;
use super::reconcile::{TargetAssignment, reconcile};
use super::record::ModernRecord;
use super::request::{CallOutcome, Env, ErrorKind, GroupError};
use super::state::ModernState;
use super::timers::{Fenced, Timers};
use super::topics::Resolution;
use crate::coordinator::record::millis;
use hutong_protocol::limits::{
    CONSUMER_GROUP_MEMBERS_MAX, CONSUMER_GROUP_REGEXES_MAX, CONSUMER_GROUP_SUBSCRIPTION_BYTES_MAX,
};
use hutong_protocol::model::time::Time;

/// A consumer group of the new protocol, as its leader has it. The module's documentation says what
/// the caller must do with records and answers.
#[derive(Clone, Debug, Default)]
pub struct ConsumerGroup {
    pub(super) state: ModernState,
    pub(super) timers: Timers,
    pub(super) resolution: Resolution,
    pub(super) pace: GroupPace,
}

/// The records of a call. Each is applied as soon as it is made.
pub(super) type Records = Vec<ModernRecord>;

impl ConsumerGroup {
    /// A group that nobody has joined yet.
    pub fn new() -> Self {
        ConsumerGroup::default()
    }

    /// Makes a group from its applied state, when this shard becomes the leader. Each member gets a
    /// whole session timeout to send its next heartbeat.
    pub fn take_over(state: ModernState, env: &Env<'_>) -> Self {
        let mut group = ConsumerGroup { state, ..ConsumerGroup::default() };
        let members: Vec<_> = group.state.members().keys().cloned().collect();
        for id in members {
            group.restart_timers(&id, env);
        }
        group
    }

    fn restart_timers(&mut self, id: &Rc<str>, env: &Env<'_>) {
        let member = &self.state.members()[id];
        let rebalance = env.now + millis(member.profile.rebalance_timeout_ms);
        let current = &member.current;
        let session = env.now + session_timeout(member, env);
        self.timers.session(id, session);
        if member.is_classic() {
            // Without a deadline, a classic member that never joins again would keep its partitions
            // for ever. One that only waits for others' partitions isn't asked to join, so it needs
            // no deadline.
            let must_join = current.state == MemberState::UnrevokedPartitions;
            if current.epoch < self.state.epoch() || must_join {
                self.timers.join(id, rebalance);
            }
        } else if current.state == MemberState::UnrevokedPartitions {
            self.timers.rebalance(id, Some((rebalance, current.epoch)));
        }
    }

    /// The state after all records so far, including those that aren't committed yet.
    pub fn state(&self) -> &ModernState {
        &self.state
    }

    /// When to call [`ConsumerGroup::expire`] at the latest. Every call may change it.
    pub fn next_deadline(&self) -> Time {
        self.timers.next().min(self.pace.due().unwrap_or(Time::NEVER))
    }

    /// Removes members whose deadlines have passed, and computes target assignments that
    /// `GroupPace` has delayed. Returns the removed members with the reasons, for the log.
    pub fn expire(&mut self, env: &Env<'_>) -> CallOutcome<Vec<(Rc<str>, Fenced)>> {
        let state = &self.state;
        let epoch = |id: &str| state.members().get(id).map(|member| member.current.epoch);
        let answer = self.timers.due(env.now, epoch);
        let mut records = Vec::new();
        let gone: Vec<_> = answer.iter().map(|(id, _)| id.clone()).collect();
        self.remove_members(&gone, env, &mut records);
        if self.pace.due().is_some_and(|due| due <= env.now) {
            self.assign(env, &mut records);
        }
        CallOutcome { records, answer }
    }

    /// Removes members that haven't asked for it. Returns the records of that.
    pub(crate) fn fence(&mut self, members: &[Rc<str>], env: &Env<'_>) -> Vec<ModernRecord> {
        let mut records = Vec::new();
        self.remove_members(members, env, &mut records);
        records
    }

    pub(super) fn emit(&mut self, records: &mut Records, record: ModernRecord) {
        self.state.apply(&record);
        records.push(record);
    }

    /// Removes members, and begins an epoch without them.
    pub(super) fn remove_members(
        &mut self,
        gone: &[Rc<str>],
        env: &Env<'_>,
        records: &mut Records,
    ) {
        if gone.is_empty() {
            return;
        }
        for id in gone {
            self.timers.remove(id);
            self.emit(records, ModernRecord::MemberGone { id: id.clone() });
        }
        let topics_hash = self.refresh(env);
        let epoch = self.state.epoch() + 1;
        self.emit(records, ModernRecord::Group { epoch, topics_hash });
    }

    /// Looks the topics up again. Returns a hash of them and of the assignor, because targets must
    /// be computed again if either differs. So a new leader notices a new default assignor, too.
    fn refresh(&mut self, env: &Env<'_>) -> u64 {
        let topics = self.resolution.refresh(&self.state, env.now, env.topics);
        match self.state.assignor(env.settings.default_assignor()) {
            Assignor::Uniform => topics,
            Assignor::Range => topics.rotate_left(1),
        }
    }

    /// Checks that the group has room for the member `id`. An existing member always has room, and
    /// so does one that replaces a static member.
    pub(super) fn check_room(
        &self,
        id: &str,
        instance: Option<&str>,
        env: &Env<'_>,
    ) -> Result<(), GroupError> {
        let max = env.settings.max_size.min(CONSUMER_GROUP_MEMBERS_MAX);
        if self.state.members().len() < max || self.state.knows(id, instance) {
            return Ok(());
        }
        let message =
            format!("The consumer group has reached its maximum capacity of {max} members.");
        Err(GroupError::new(ErrorKind::GroupMaxSizeReached, message))
    }

    /// Checks that there is room for another subscription.
    pub(super) fn check_subscription(&self, wanted: &Subscription) -> Result<(), GroupError> {
        if self.state.subscription(wanted).is_some() {
            return Ok(());
        }
        let bytes: usize = self.state.subscriptions().map(|known| known.bytes()).sum();
        if bytes + wanted.bytes() > CONSUMER_GROUP_SUBSCRIPTION_BYTES_MAX {
            return Err(GroupError::new(
                ErrorKind::GroupMaxSizeReached,
                format!(
                    "The different subscriptions of the group's members would take more than \
                     {CONSUMER_GROUP_SUBSCRIPTION_BYTES_MAX} bytes. Subscribe to the same topics \
                     or use another group."
                ),
            ));
        }
        let Some(regex) = &wanted.regex else { return Ok(()) };
        let known = self.state.subscriptions().filter_map(|known| known.regex.as_ref());
        let others: BTreeSet<&String> = known.filter(|known| *known != regex).collect();
        if others.len() >= CONSUMER_GROUP_REGEXES_MAX {
            return Err(GroupError::new(
                ErrorKind::InvalidRegularExpression,
                format!(
                    "The group's members use {CONSUMER_GROUP_REGEXES_MAX} different regular \
                     expressions already, and may not use more."
                ),
            ));
        }
        Ok(())
    }

    /// Updates what a member has stated about itself. Begins a new epoch if this, or a change of
    /// the catalog, gives the group other members, other topics or another assignor. Then computes
    /// the targets of that epoch. If targets were computed a moment ago, this is left to
    /// [`ConsumerGroup::expire`].
    pub(super) fn update(
        &mut self,
        id: &Rc<str>,
        profile: Profile,
        is_new: bool,
        env: &Env<'_>,
        records: &mut Records,
    ) {
        let old = self.state.members().get(id).map(|member| &member.profile);
        let resubscribed = is_new || old.is_none_or(|old| old.subscription != profile.subscription);
        let revoted = old.is_some_and(|old| old.server_assignor != profile.server_assignor);
        if old != Some(&profile) {
            self.emit(records, ModernRecord::Member { id: id.clone(), profile });
        }
        if resubscribed || revoted || self.resolution.is_stale(env.now, env.topics) {
            let topics_hash = self.refresh(env);
            if resubscribed || topics_hash != self.state.topics_hash() {
                let epoch = self.state.epoch() + 1;
                self.emit(records, ModernRecord::Group { epoch, topics_hash });
            }
        }
        if self.state.epoch() > self.state.assignment_epoch() && self.pace.may_assign(env.now) {
            self.assign(env, records);
        }
    }

    /// The epoch that members can reach now. That is the newest one, unless its targets aren't
    /// computed yet.
    pub(super) fn reachable_epoch(&self) -> i32 {
        match self.pace.due() {
            Some(_) => self.state.assignment_epoch(),
            None => self.state.epoch(),
        }
    }

    /// Computes the targets of all members.
    fn assign(&mut self, env: &Env<'_>, records: &mut Records) {
        let assignor = self.state.assignor(env.settings.default_assignor());
        let mut numbers = BTreeMap::new();
        let mut subscriptions = Vec::new();
        for subscription in self.state.subscriptions() {
            numbers.insert(subscription, subscriptions.len());
            subscriptions.push(self.resolution.topics_of(subscription, env.topics));
        }
        let members = self.state.members().iter().map(|(id, member)| PlanMember {
            instance_id: member.profile.instance_id.as_deref(),
            subscription: numbers[&member.profile.subscription],
            target: self.state.target(id),
        });
        let members = members.collect();
        let partitions = subscriptions.iter().flat_map(BTreeMap::values);
        let partitions = partitions.map(|partitions| *partitions as usize).sum();
        self.pace.assigned(self.state.members().len(), partitions, env.now);
        let targets = assignor.assign(&AssignmentInput { subscriptions, members });
        let planned = self.state.members().keys().zip(targets);
        let changed: Vec<_> = planned
            .filter(|(id, target)| self.state.target(id) != target)
            .map(|(id, partitions)| ModernRecord::Target { id: id.clone(), partitions })
            .collect();
        for record in changed {
            self.emit(records, record);
        }
        let epoch = self.state.epoch();
        self.emit(records, ModernRecord::AssignmentEpoch { epoch });
    }

    /// Moves a member one step towards its target. Returns whether its assignment has changed.
    pub(super) fn reconcile(
        &mut self,
        id: &Rc<str>,
        owned: Option<&PartitionSet>,
        env: &Env<'_>,
        records: &mut Records,
    ) -> bool {
        let member = &self.state.members()[id];
        let goal = TargetAssignment {
            epoch: self.state.assignment_epoch(),
            target: self.state.target(id),
        };
        if member.current.is_reconciled_to(goal.epoch) {
            return false;
        }
        let is_free = |partition: &_| self.state.owner(partition).is_none();
        let next = reconcile(&member.current, &goal, owned, is_free);
        if next == member.current {
            return false;
        }
        let changed = next.assigned != member.current.assigned;
        if !member.is_classic() {
            let unrevoked = next.state == MemberState::UnrevokedPartitions;
            let at = env.now + millis(member.profile.rebalance_timeout_ms);
            self.timers.rebalance(id, unrevoked.then_some((at, next.epoch)));
        }
        self.emit(records, ModernRecord::Current { id: id.clone(), current: next });
        changed
    }

    /// The group's shared copy of a member's id.
    pub(super) fn shared_id(&self, id: &str) -> Rc<str> {
        let known = self.state.members().get_key_value(id);
        known.map_or_else(|| Rc::from(id), |(known, _)| known.clone())
    }

    /// Replaces a static member by another id, which takes over its target and its partitions.
    pub(super) fn replace(&mut self, old: &Rc<str>, new: &Rc<str>, records: &mut Records) {
        let Some(member) = self.state.members().get(old).cloned() else { return };
        let partitions = self.state.target(old).clone();
        self.timers.remove(old);
        self.emit(records, ModernRecord::MemberGone { id: old.clone() });
        self.emit(records, ModernRecord::Member { id: new.clone(), profile: member.profile });
        self.emit(records, ModernRecord::Target { id: new.clone(), partitions });
        let current = Current { epoch: 0, previous_epoch: 0, ..member.current };
        self.emit(records, ModernRecord::Current { id: new.clone(), current });
    }
}

pub(super) fn session_timeout(member: &ModernMember, env: &Env<'_>) -> Duration {
    let classic = member.profile.classic.as_ref();
    classic.map_or(env.settings.session_timeout, |classic| millis(classic.session_timeout_ms))
}
