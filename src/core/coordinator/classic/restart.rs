//! Decides whether a static member that has restarted needs a rebalance.
//!
//! Such a member normally gets its old assignment again (KIP-345). In two cases, that would leave
//! partitions without an owner for good:
//!
//! - The member has subscribed to other topics.
//! - It has restarted between the two rounds of a cooperative rebalance (KIP-429). In the first
//!   round, the leader assigns a partition that changes its owner to nobody. The old owner must
//!   then join again to start the second round, but has forgotten that.

use std::collections::BTreeSet;

use super::group::{ClassicGroup, LiveMember};
use super::words::Join;
use crate::coordinator::modern::embedded::{CONSUMER, Said, assignment, subscription};

/// Whether a stable group must rebalance when `join` replaces its member `old_id`.
pub(super) fn needs_rebalance(group: &ClassicGroup, old_id: &str, join: &Join) -> bool {
    let Some(old) = group.member(old_id).filter(|_| group.protocol_type == CONSUMER) else {
        return false;
    };
    let metadata = old.metadata(group.protocol.as_deref());
    let Some(before) = subscription(&metadata) else { return false };
    has_other_topics(group, &before, join) || owes_second_round(group, old, &before)
}

fn has_other_topics(group: &ClassicGroup, before: &Said<'_>, join: &Join) -> bool {
    let said = join.protocols.iter().find(|(name, _)| Some(name) == group.protocol.as_ref());
    said.and_then(|(_, metadata)| subscription(metadata))
        .is_some_and(|now| BTreeSet::from_iter(&now.topics) != BTreeSet::from_iter(&before.topics))
}

/// Whether a member has joined with a partition that no member was then assigned.
fn owes_second_round(group: &ClassicGroup, old: &LiveMember, before: &Said<'_>) -> bool {
    let mut unassigned = BTreeSet::from_iter(each(&before.owned));
    // Most partitions stay with the member, so the others' assignments are seldom read.
    for member in [old].into_iter().chain(group.members().values()) {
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
