//! The rule by which a collector tells garbage from packs and indexes that somebody needs.
//!
//! A *claim* lists the objects that count in a cluster or a backup. That of a running cluster also
//! holds all that its groups may still add. So an object that no claim holds never counts again,
//! and a late or a second collector does no harm.

use std::collections::BTreeMap;

use crate::packs::name::{Name, Span};
use hutong_protocol::model::ids::RaftGroupId;

/// The sum of the claims of all owners.
#[derive(Debug, Default)]
pub struct Held {
    /// The first name of each span, with its last number. They don't overlap.
    spans: BTreeMap<Name, u32>,
    /// For each running cluster, the lowest next number of each group that all its claims know.
    next: BTreeMap<u64, BTreeMap<RaftGroupId, u32>>,
}

impl Held {
    /// Holds these objects.
    pub fn add(&mut self, group: RaftGroupId, Span { owner, token, mut first, mut last }: Span) {
        let name = |number| Name { owner, group, token, number };
        while let Some((&other, &end)) = self.spans.range(name(0)..=name(last)).next_back()
            && end >= first
        {
            (first, last) = (first.min(other.number), last.max(end));
            self.spans.remove(&other);
        }
        self.spans.insert(name(first), last);
    }

    /// Holds an owner's objects from these numbers on, and all of the groups that aren't named.
    pub fn add_future(&mut self, owner: u64, next: &BTreeMap<RaftGroupId, u32>) {
        for (group, lowest) in self.next.entry(owner).or_insert_with(|| next.clone()) {
            *lowest = next.get(group).map_or(0, |next| *next.min(lowest));
        }
    }

    /// Whether an object must stay.
    pub fn has(&self, name: Name) -> bool {
        let span = self.spans.range(Name { number: 0, ..name }..=name).next_back();
        let next = self.next.get(&name.owner).map(|it| it.get(&name.group).copied().unwrap_or(0));
        span.is_some_and(|(_, last)| name.number <= *last)
            || next.is_some_and(|it| name.number >= it)
    }

    /// The objects that must exist.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        self.spans
            .iter()
            .flat_map(|(first, &last)| Span { last, ..first.span() }.names(first.group))
    }
}
