//! The rule by which a collector tells garbage from packs and indexes that somebody needs.
//!
//! A *claim* lists the objects that count in a cluster or a backup. That of a running cluster also
//! holds all that its groups may still add. So an object that no claim holds never counts again,
//! and a late or a second collector does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::packs::claim_names::{ClaimKind, ClaimName};
use crate::packs::name::{Name, Span};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Chain;

/// The packs, indexes and parts in a bucket, with their sizes.
pub type Objects = BTreeMap<String, u64>;

/// The last entry of a backup in each group.
pub type LastEntries = BTreeMap<RaftGroupId, Chain>;

/// Why work on a bucket has stopped, as a sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Halt(pub String);

/// A bucket, as the decisions about its claims need it. It is shown as its address. Calls may
/// block, so no shard makes them.
pub trait Claims: fmt::Display {
    /// The claims of all owners, oldest first.
    fn list(&mut self) -> Result<Vec<ClaimName>, Halt>;

    /// Reads a claim. It only fails if the bucket is away.
    fn look_at(&mut self, name: &ClaimName) -> Result<Reading, Halt>;

    /// The same, but it also fails for an unreadable claim. `None` if the claim has gone.
    fn read(&mut self, name: &ClaimName) -> Result<Option<Holdings>, Halt> {
        match self.look_at(name)? {
            Reading::Held(held) => Ok(Some(held)),
            Reading::Gone => Ok(None),
            Reading::Unreadable(why) => Err(Halt(why)),
        }
    }

    /// Writes a claim of the kind `Split`.
    fn note_split(&mut self, owner: u64) -> Result<(), Halt>;

    /// Deletes a claim, or any other object.
    fn delete(&mut self, object: &str) -> Result<(), Halt>;
}

/// The state of a claim that was listed.
#[derive(Debug)]
pub enum Reading {
    Held(Holdings),
    /// It was deleted since.
    Gone,
    /// It is damaged, of a later release, or closed to this user. It holds a sentence.
    Unreadable(String),
}

/// The contents of a claim, as far as they decide anything.
#[derive(Clone, Debug, Default)]
pub struct Holdings {
    pub spans: Vec<(RaftGroupId, Span)>,
    /// For a cluster that runs, the next number of each group.
    pub next: Option<BTreeMap<RaftGroupId, u32>>,
    /// The parts of a backup's files.
    pub parts: Objects,
    pub last_entries: LastEntries,
}

impl Holdings {
    /// Its packs and indexes.
    pub fn packs(&self) -> impl Iterator<Item = Name> {
        self.spans.iter().flat_map(|(group, span)| span.names(*group))
    }

    /// Those that a bucket lacks.
    pub fn missing_packs<'a>(&'a self, objects: &'a Objects) -> impl Iterator<Item = Name> + 'a {
        self.packs().filter(|name| !objects.contains_key(&name.to_string()))
    }

    /// Whether a bucket has all its parts.
    pub fn has_parts(&self, objects: &Objects) -> bool {
        self.parts.iter().all(|(name, bytes)| objects.get(name) == Some(bytes))
    }

    /// Whether both have another object under the same number, which no single history does.
    pub(super) fn contradicts(&self, other: &Holdings) -> bool {
        let ends =
            BTreeMap::from_iter(other.spans.iter().map(|(group, it)| ((*group, it.last), it)));
        self.spans.iter().any(|&(group, own)| {
            let later = ends.range((group, own.first)..=(group, u32::MAX)).map(|(_, it)| it);
            let mut same_numbers = later.take_while(|it| it.first <= own.last);
            same_numbers.any(|it| (it.owner, it.token) != (own.owner, own.token))
        })
    }

    /// Whether its cluster has numbered more objects in some group than the other one.
    pub(super) fn is_ahead_of(&self, other: &Holdings) -> bool {
        self.next.iter().flatten().any(|(group, next)| *next > other.next_of(*group))
    }

    fn next_of(&self, group: RaftGroupId) -> u32 {
        self.next.as_ref().and_then(|next| next.get(&group)).copied().unwrap_or(0)
    }
}

/// The sum of some claims.
#[derive(Debug, Default)]
pub struct Needs {
    packs: Held,
    parts: BTreeSet<String>,
    /// The folders of the backups that are being made.
    folders: Vec<String>,
}

impl Needs {
    pub fn add(&mut self, name: &ClaimName, held: Holdings) {
        held.spans.iter().for_each(|(group, span)| self.packs.add(*group, *span));
        held.next.iter().for_each(|next| self.packs.add_future(name.owner, next));
        self.parts.extend(held.parts.into_keys());
        let is_unfinished = matches!(name.kind, ClaimKind::Begun | ClaimKind::Attempt);
        self.folders.extend(is_unfinished.then(|| name.folder()));
    }

    /// Whether an object must stay.
    pub fn has(&self, object: &str) -> bool {
        match Name::parse(object) {
            Some(name) => self.packs.has(name),
            None => {
                self.parts.contains(object) || self.folders.iter().any(|it| object.starts_with(it))
            }
        }
    }
}

/// The packs and indexes among them.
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
