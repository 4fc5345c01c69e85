//! The answers to ConsumerGroupDescribe and ListGroups.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::assignor::Assignor;
use super::member::Subscription;
use super::partitions::PartitionSet;
use super::pattern::{Pattern, WORK_MAX};
use super::state::{GroupState, ModernState};

/// A group as ConsumerGroupDescribe shows it. Topics are ids. The caller looks up their names in
/// the catalog, and omits topics that no longer exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedGroup {
    /// The state of the group.
    pub state: GroupState,
    /// The group's epoch.
    pub epoch: i32,
    /// The epoch of its targets.
    pub assignment_epoch: i32,
    /// The assignor in use.
    pub assignor: &'static str,
    /// The members, sorted by id.
    pub members: Vec<DescribedMember>,
}

/// A member, as ConsumerGroupDescribe shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// The consumer's member id.
    pub member_id: Rc<str>,
    /// `group.instance.id`.
    pub instance_id: Option<Rc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Rc<str>>,
    /// The consumer's member epoch.
    pub member_epoch: i32,
    /// The client's name for itself.
    pub client_id: Rc<str>,
    /// The address it connects from.
    pub client_host: Rc<str>,
    /// The member's subscription.
    pub subscription: Rc<Subscription>,
    /// The partitions that it holds, including those that it must still release.
    pub assignment: PartitionSet,
    /// The partitions that it will have in the end.
    pub target: PartitionSet,
    /// MemberType of version 1: 0 for the classic protocol, 1 for the new one.
    pub member_type: i8,
}

impl ModernState {
    /// The answer to ConsumerGroupDescribe. It must come from the applied state, or it could show
    /// changes that are lost later.
    pub fn describe(&self, default_assignor: Assignor) -> DescribedGroup {
        let members = self.members().iter().map(|(id, member)| DescribedMember {
            member_id: id.clone(),
            instance_id: member.profile.instance_id.clone(),
            rack_id: member.profile.rack_id.clone(),
            member_epoch: member.current.epoch,
            client_id: member.profile.client_id.clone(),
            client_host: member.profile.client_host.clone(),
            subscription: member.profile.subscription.clone(),
            assignment: member.current.assigned.plus(&member.current.pending),
            target: self.target(id).clone(),
            member_type: if member.is_classic() { 0 } else { 1 },
        });
        DescribedGroup {
            state: self.group_state(),
            epoch: self.epoch(),
            assignment_epoch: self.assignment_epoch(),
            assignor: self.assignor(default_assignor).name(),
            members: members.collect(),
        }
    }

    /// The members' subscriptions, ready to be compared with many topics.
    pub fn readers(&self) -> CompiledSubscriptions<'_> {
        let regexes = self.subscriptions().filter_map(|subscription| subscription.regex.as_deref());
        let patterns = BTreeSet::from_iter(regexes).into_iter().flat_map(Pattern::compile);
        CompiledSubscriptions { state: self, patterns: patterns.collect() }
    }

    /// The assignor that most members ask for. If several have equally many votes, the default
    /// wins, or else the first by name.
    pub(super) fn assignor(&self, default: Assignor) -> Assignor {
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        for member in self.members().values() {
            let wanted = member.profile.server_assignor.as_deref();
            if let Some(assignor) = wanted.and_then(Assignor::from_name) {
                *votes.entry(assignor).or_default() += 1;
            }
        }
        let best = votes.into_iter().max_by_key(|(assignor, votes)| (*votes, *assignor == default));
        best.map_or(default, |(assignor, _)| assignor)
    }
}

/// The subscriptions of a group, with their expressions compiled.
pub struct CompiledSubscriptions<'a> {
    state: &'a ModernState,
    patterns: Vec<Pattern>,
}

impl CompiledSubscriptions<'_> {
    /// Whether a member may subscribe to this topic. Once the regular expressions have used up
    /// `WORK_MAX`, the answer is yes for every topic, so that its offsets are kept.
    pub fn may_read(&mut self, topic: &str) -> bool {
        let is_named = self.state.subscriptions().any(|subscription| {
            subscription.names.binary_search_by(|name| name.as_str().cmp(topic)).is_ok()
        });
        let mut work = self.patterns.iter().map(Pattern::work).sum::<usize>();
        is_named
            || self.patterns.iter_mut().any(|pattern| {
                let before = pattern.work();
                let matches = work >= WORK_MAX || pattern.matches(topic);
                work += pattern.work() - before;
                matches
            })
    }
}
