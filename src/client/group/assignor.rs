//! Shares out partitions among the members of a group, when this process is its leader.

use std::collections::{BTreeMap, BTreeSet};

use crate::group::member_data::{JoinSubscription, TopicPartitions};

const RANGE: &str = "range";
const COOPERATIVE: &str = "cooperative-sticky";

/// The assignors that this member offers. All members of a group need one in common.
pub(super) const ASSIGNORS: [&str; 4] = [RANGE, "roundrobin", COOPERATIVE, "sticky"];

/// The number of partitions of each topic.
pub(super) type Counts = BTreeMap<String, usize>;

/// Computes the partitions of each member. All assignors but `range` deal partitions out in turn.
/// That moves more partitions than a sticky assignor would, but two rebalances with the same
/// members get the same result.
pub(super) fn assign(
    assignor: &str,
    members: &[JoinSubscription],
    counts: &Counts,
) -> Vec<TopicPartitions> {
    let mut shares = vec![TopicPartitions::new(); members.len()];
    let mut dealt = 0;
    for (topic, &count) in counts {
        let takers: Vec<_> =
            (0..members.len()).filter(|&at| members[at].topics.contains(topic)).collect();
        if takers.is_empty() {
            continue;
        }
        let first = if assignor == RANGE { 0 } else { dealt };
        let mut owners: Vec<_> = (0..count).map(|at| takers[(first + at) % takers.len()]).collect();
        if assignor == RANGE {
            owners.sort_unstable();
        }
        dealt += count;
        let held_by = |member: usize| members[member].owned.get(topic).into_iter().flatten();
        let held: BTreeSet<_> = (0..members.len()).flat_map(held_by).collect();
        for (partition, owner) in (0..).zip(owners) {
            // A cooperative member reads on during a rebalance, so a partition that must move is
            // first assigned to nobody. Its old owner then gives it up, and starts another
            // rebalance.
            let moves =
                held.contains(&partition) && !held_by(owner).any(|owned| *owned == partition);
            if !(assignor == COOPERATIVE && moves) {
                shares[owner].entry(topic.clone()).or_default().push(partition);
            }
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(topics: &[&str], owned: &[i32]) -> JoinSubscription {
        let topics = topics.iter().map(ToString::to_string).collect();
        JoinSubscription { topics, owned: [("a".into(), owned.into())].into() }
    }

    fn shares(assignor: &str, members: &[JoinSubscription]) -> String {
        let counts = [("a".into(), 3), ("b".into(), 1), ("unwanted".into(), 1)].into();
        format!("{:?}", assign(assignor, members, &counts)).replace('"', "")
    }

    #[test]
    fn members_get_only_the_topics_that_they_want() {
        let members = [member(&["a"], &[]), member(&["a", "b"], &[])];
        assert_eq!(shares(RANGE, &members), "[{a: [0, 1]}, {a: [2], b: [0]}]");
        assert_eq!(shares("roundrobin", &members), "[{a: [0, 2]}, {a: [1], b: [0]}]");
    }

    #[test]
    fn a_cooperative_member_gives_a_partition_up_before_another_gets_it() {
        let round = |held| shares(COOPERATIVE, &[member(&["a"], held), member(&["a"], &[])]);
        assert_eq!(round(&[0, 1, 2]), "[{a: [0, 2]}, {}]");
        assert_eq!(round(&[0, 2]), "[{a: [0, 2]}, {a: [1]}]");
    }
}
