//! Finds out whether a cooperative rebalance (KIP-429) still lacks its second round.
//!
//! In the first round, the leader assigns a partition that changes its owner to nobody. The old
//! owner then joins again, which starts the second round. A static member that restarts in between
//! has forgotten that it must, so the coordinator has to start that round.

use std::collections::BTreeSet;

use super::group::ClassicGroup;
use crate::coordinator::modern::embedded::{CONSUMER, assignment, subscription};

/// Whether a member has joined with a partition that no member was then assigned.
pub(super) fn owes_second_round(group: &ClassicGroup, member_id: &str) -> bool {
    let Some(member) = group.member(member_id).filter(|_| group.protocol_type == CONSUMER) else {
        return false;
    };
    let metadata = member.metadata(group.protocol.as_deref());
    let Some(said) = subscription(&metadata) else { return false };
    let mut unassigned = BTreeSet::from_iter(each(&said.owned));
    // Most partitions stay with the member, so the others' assignments are seldom read.
    for member in [member].into_iter().chain(group.members().values()) {
        if unassigned.is_empty() {
            break;
        }
        let Some(given) = assignment(&member.assignment) else { return false };
        each(&given.partitions).for_each(|partition| _ = unassigned.remove(&partition));
    }
    !unassigned.is_empty()
}

fn each<'a>(topics: &[(&'a str, Vec<i32>)]) -> impl Iterator<Item = (&'a str, i32)> {
    topics.iter().flat_map(|(topic, numbers)| numbers.iter().map(move |number| (*topic, *number)))
}
