//! The assignors, which decide which member gets which partition.
//!
//! Topics with the same subscribers form a *class*. So if all members of a group subscribe to the
//! same topics, there is only one class, however many topics that is.

mod range;
mod uniform;

use std::collections::BTreeMap;

use super::partitions::PartitionSet;
use hutong_protocol::model::ids::TopicId;

/// An assignor that a client may ask for by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Gives each member the same number of partitions, and moves as few of them as possible.
    Uniform,
    /// Gives each member neighbouring partitions of each topic, with the same numbers in all
    /// topics.
    Range,
}

impl Assignor {
    /// All assignors. The first one is the default.
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    /// The name in requests.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The assignor with that name.
    pub fn from_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// The target of each member, in the order of the plan's members. If a topic has subscribers,
    /// each of its partitions goes to exactly one of them.
    pub fn assign(self, plan: &AssignmentInput<'_>) -> Vec<PartitionSet> {
        if plan.members.is_empty() {
            return Vec::new();
        }
        match self {
            Assignor::Uniform => uniform::assign(plan),
            Assignor::Range => range::assign(plan),
        }
    }
}

/// The partitions to assign, and the members that get them.
#[derive(Clone, Debug)]
pub struct AssignmentInput<'a> {
    /// All different subscriptions, as topics with their number of partitions. A topic has the same
    /// number in all of them.
    pub subscriptions: Vec<BTreeMap<TopicId, i32>>,
    /// The members, in ascending order of their ids.
    pub members: Vec<PlanMember<'a>>,
}

/// A member as assignors see it.
#[derive(Clone, Debug)]
pub struct PlanMember<'a> {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The index of its subscription in the plan.
    pub subscription: usize,
    /// The previous target assignment of a consumer group's member. No partition is in the targets
    /// of two members.
    pub target: &'a PartitionSet,
}

/// Topics with the same subscribers.
struct Class {
    /// The topics, sorted by id, with their number of partitions.
    topics: Vec<(TopicId, i32)>,
    /// The indexes of the members that subscribe, in ascending order. There is at least one.
    subscribers: Vec<usize>,
}

fn classes(plan: &AssignmentInput<'_>) -> Vec<Class> {
    let mut members: Vec<Vec<usize>> = vec![Vec::new(); plan.subscriptions.len()];
    for (index, member) in plan.members.iter().enumerate() {
        members[member.subscription].push(index);
    }
    let mut wanted: BTreeMap<TopicId, (i32, Vec<usize>)> = BTreeMap::new();
    for (index, subscription) in plan.subscriptions.iter().enumerate() {
        for (topic, partitions) in subscription.iter().filter(|_| !members[index].is_empty()) {
            wanted.entry(*topic).or_insert((*partitions, Vec::new())).1.push(index);
        }
    }
    let mut by_subscriptions: BTreeMap<Vec<usize>, Vec<(TopicId, i32)>> = BTreeMap::new();
    for (topic, (partitions, by)) in wanted {
        by_subscriptions.entry(by).or_default().push((topic, partitions));
    }
    let class = |(by, topics): (Vec<usize>, _)| {
        let mut subscribers: Vec<usize> = by.iter().flat_map(|s| &members[*s]).copied().collect();
        subscribers.sort_unstable();
        Class { topics, subscribers }
    };
    by_subscriptions.into_iter().map(class).collect()
}
