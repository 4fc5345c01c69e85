//! The uniform assignor: a sticky assignment, balanced by a greedy local search. It aims at equal
//! shares with few moves. All members keep their partitions first. Free partitions go to the
//! members with the fewest. Then single partitions move from members with the most to those with
//! the fewest, until no move helps.
//!
//! If all members have the same subscription, their shares differ by at most one, and no assignment
//! with such shares moves fewer partitions. Otherwise the result is one where moving any partition
//! to another subscriber of its topic makes no two shares more equal. There is one exception: long
//! chains of topics, where each shares a subscriber with the next, can use up the limit of passes.

use std::collections::{BTreeMap, BTreeSet};

use super::{AssignmentInput, Class, classes};
use crate::coordinator::modern::partitions::{PartitionSet, TopicPartition};
use hutong_protocol::model::ids::TopicId;

/// How many passes over all classes may move partitions. A single class needs only one.
const PASSES_MAX: usize = 32;

pub(super) fn assign(plan: &AssignmentInput<'_>) -> Vec<PartitionSet> {
    let mut classes = classes(plan);
    // Topic classes with few subscribers leave little choice, so they are assigned first.
    classes.sort_by_key(|class| class.subscribers.len());
    let mut shares = Allotments {
        loads: vec![0; plan.members.len()],
        held: classes.iter().map(|class| vec![Vec::new(); class.subscribers.len()]).collect(),
    };
    let left = keep(plan, &classes, &mut shares);
    for (at, left) in left.into_iter().enumerate() {
        fill(&classes[at], left, at, &mut shares);
    }
    for _ in 0..PASSES_MAX {
        let moved: usize = (0..classes.len()).map(|at| level(&classes[at], at, &mut shares)).sum();
        if moved == 0 || classes.len() == 1 {
            break;
        }
    }
    shares.by_member(&classes)
}

/// The partitions that each member has so far.
struct Allotments {
    /// How many partitions each member has.
    loads: Vec<usize>,
    /// The partitions of each class, by subscriber.
    held: Vec<Vec<Vec<TopicPartition>>>,
}

impl Allotments {
    fn by_member(self, classes: &[Class]) -> Vec<PartitionSet> {
        let mut all: Vec<Vec<TopicPartition>> = vec![Vec::new(); self.loads.len()];
        for (class, held) in classes.iter().zip(self.held) {
            for (member, partitions) in class.subscribers.iter().zip(held) {
                all[*member].extend(partitions);
            }
        }
        all.into_iter().map(PartitionSet::from_iter).collect()
    }
}

/// Lets all members keep partitions that they had and still subscribe to. Returns the free
/// partitions of each class.
fn keep(
    plan: &AssignmentInput<'_>,
    classes: &[Class],
    shares: &mut Allotments,
) -> Vec<Vec<TopicPartition>> {
    let mut taken: BTreeMap<TopicId, (usize, Vec<bool>)> = BTreeMap::new();
    for (at, class) in classes.iter().enumerate() {
        for (topic, partitions) in &class.topics {
            taken.insert(*topic, (at, vec![false; *partitions as usize]));
        }
    }
    for (member, planned) in plan.members.iter().enumerate() {
        for (topic, run) in planned.target.by_topic() {
            let Some((at, taken)) = taken.get_mut(&topic) else { continue };
            let Ok(place) = classes[*at].subscribers.binary_search(&member) else { continue };
            for partition in run {
                if let Some(taken @ false) = taken.get_mut(partition.partition as usize) {
                    *taken = true;
                    shares.held[*at][place].push(*partition);
                    shares.loads[member] += 1;
                }
            }
        }
    }
    let mut left: Vec<Vec<TopicPartition>> = vec![Vec::new(); classes.len()];
    for (topic, (at, taken)) in taken {
        let free = (0..).zip(taken).filter(|(_, taken)| !taken);
        left[at].extend(free.map(|(partition, _)| TopicPartition { topic, partition }));
    }
    left
}

/// Gives each free partition to the subscriber that has the fewest.
fn fill(class: &Class, left: Vec<TopicPartition>, at: usize, shares: &mut Allotments) {
    let mut by_load: BTreeSet<(usize, usize)> = order(class, shares);
    for partition in left {
        let Some((load, place)) = by_load.pop_first() else { return };
        shares.held[at][place].push(partition);
        shares.loads[class.subscribers[place]] += 1;
        by_load.insert((load + 1, place));
    }
}

/// Moves partitions of a class from the members with the most to those with the fewest, as long as
/// that makes shares more equal. Returns how many were moved.
fn level(class: &Class, at: usize, shares: &mut Allotments) -> usize {
    let mut by_load = order(class, shares);
    // The members that have partitions of this class to give away.
    let mut givers: BTreeSet<(usize, usize)> =
        by_load.iter().filter(|(_, place)| !shares.held[at][*place].is_empty()).copied().collect();
    let mut moved = 0;
    while let (Some(least), Some(most)) = (by_load.first().copied(), givers.last().copied()) {
        if most.0 < least.0 + 2 {
            break;
        }
        let Some(partition) = shares.held[at][most.1].pop() else { break };
        shares.held[at][least.1].push(partition);
        for (old, load) in [(most, most.0 - 1), (least, least.0 + 1)] {
            by_load.remove(&old);
            givers.remove(&old);
            by_load.insert((load, old.1));
            if !shares.held[at][old.1].is_empty() {
                givers.insert((load, old.1));
            }
            shares.loads[class.subscribers[old.1]] = load;
        }
        moved += 1;
    }
    moved
}

/// The subscribers of a class, sorted by how many partitions they have.
fn order(class: &Class, shares: &Allotments) -> BTreeSet<(usize, usize)> {
    let load = |(place, member): (usize, &usize)| (shares.loads[*member], place);
    class.subscribers.iter().enumerate().map(load).collect()
}
