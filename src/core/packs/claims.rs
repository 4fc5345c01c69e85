//! The rule by which the garbage collector tells garbage from the objects that are still needed.
//!
//! A *claim* is an object that lists the live objects of a cluster or a backup. The claim *holds*
//! these objects. The claim of a running cluster also holds all objects that its Raft groups may
//! still add. So an object that no claim holds never becomes live again, and a slow collector or a
//! second one does no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::packs::claim_names::{ClaimKind, ClaimName};
use crate::packs::name::{Name, Span};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Chain;

/// The size in bytes of each pack, index and part of a backup in a bucket, by the object's name.
pub type Objects = BTreeMap<String, u64>;

/// The last journal entry that a backup has of each Raft group.
pub type LastEntries = BTreeMap<RaftGroupId, Chain>;

/// An error that has stopped the work on a bucket, as a sentence for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Halt(pub String);

/// Access to the claims in a real or simulated bucket. `Display` shows the bucket's address. The
/// calls may block, so a shard's thread never makes them.
pub trait Claims: fmt::Display {
    /// Lists the claims of all owners, oldest first.
    fn list(&mut self) -> Result<Vec<ClaimName>, Halt>;

    /// Reads a claim. A deleted or damaged claim is a result, and not an error: the call only fails
    /// if the bucket is unreachable or busy.
    fn try_read(&mut self, name: &ClaimName) -> Result<ClaimReading, Halt>;

    /// Reads a claim, and fails if it is unreadable. Returns `None` if the claim has been deleted.
    fn read(&mut self, name: &ClaimName) -> Result<Option<LiveObjects>, Halt> {
        match self.try_read(name)? {
            ClaimReading::Held(held) => Ok(Some(held)),
            ClaimReading::Gone => Ok(None),
            ClaimReading::Unreadable(why) => Err(Halt(why)),
        }
    }

    /// Records in the bucket that two clusters use this owner, by a claim of the kind `Split`.
    fn note_split(&mut self, owner: u64) -> Result<(), Halt>;

    /// Deletes a claim, or any other object.
    fn delete(&mut self, object: &str) -> Result<(), Halt>;
}

/// The result of reading a claim that a listing of the bucket has shown.
#[derive(Debug)]
pub enum ClaimReading {
    Held(LiveObjects),
    /// The claim was deleted after the bucket was listed.
    Gone,
    /// The claim is damaged, was written by a later release, or may not be read by this user. The
    /// text says which.
    Unreadable(String),
}

/// The contents of a claim that decide which objects may be deleted, and which backup is newest.
#[derive(Clone, Debug, Default)]
pub struct LiveObjects {
    /// The packs and indexes that the claim holds, by Raft group.
    pub spans: Vec<(RaftGroupId, Span)>,
    /// The number that each Raft group gives to its next object. Only the claim of a running
    /// cluster has these numbers.
    pub next: Option<BTreeMap<RaftGroupId, u32>>,
    /// The objects into which a backup's files were cut, with their sizes in bytes.
    pub parts: Objects,
    pub last_entries: LastEntries,
}

impl LiveObjects {
    /// The names of the packs and indexes that the claim holds.
    pub fn packs(&self) -> impl Iterator<Item = Name> {
        self.spans.iter().flat_map(|(group, span)| span.names(*group))
    }

    /// The packs and indexes of the claim that are absent from a listing of a bucket.
    pub fn missing_packs<'a>(&'a self, objects: &'a Objects) -> impl Iterator<Item = Name> + 'a {
        self.packs().filter(|name| !objects.contains_key(&name.to_string()))
    }

    /// Whether a listing of a bucket has every part of the backup, each with the right size.
    pub fn has_parts(&self, objects: &Objects) -> bool {
        self.parts.iter().all(|(name, bytes)| objects.get(name) == Some(bytes))
    }

    /// Whether two claims hold different objects under the same group and number. One cluster never
    /// does that, so the claims must come from two clusters.
    pub(super) fn contradicts(&self, other: &LiveObjects) -> bool {
        let by_last_number = BTreeMap::from_iter(
            other.spans.iter().map(|(group, span)| ((*group, span.last), span)),
        );
        self.spans.iter().any(|&(group, own)| {
            let later = by_last_number.range((group, own.first)..=(group, u32::MAX));
            let mut overlapping =
                later.map(|(_, span)| span).take_while(|span| span.first <= own.last);
            overlapping.any(|span| span.owner != own.owner || span.token != own.token)
        })
    }

    /// Whether this claim has a higher next object number than the other claim, in any Raft group.
    pub(super) fn is_ahead_of(&self, other: &LiveObjects) -> bool {
        self.next.iter().flatten().any(|(group, next)| *next > other.next_of(*group))
    }

    fn next_of(&self, group: RaftGroupId) -> u32 {
        self.next.as_ref().and_then(|next| next.get(&group)).copied().unwrap_or(0)
    }
}

/// All objects that a set of claims holds, and that the garbage collector must therefore keep.
#[derive(Debug, Default)]
pub struct Needs {
    packs: Held,
    parts: BTreeSet<String>,
    /// The folders of the backups that are in progress. All objects in these folders are kept.
    folders: Vec<String>,
}

impl Needs {
    pub fn add(&mut self, name: &ClaimName, held: LiveObjects) {
        for (group, span) in held.spans {
            self.packs.add(group, span);
        }
        if let Some(next) = &held.next {
            self.packs.add_future(name.owner, next);
        }
        self.parts.extend(held.parts.into_keys());
        if matches!(name.kind, ClaimKind::Begun | ClaimKind::Attempt) {
            self.folders.push(name.folder());
        }
    }

    /// Whether any of the claims holds the object with this name.
    pub fn has(&self, object: &str) -> bool {
        match Name::parse(object) {
            Some(name) => self.packs.has(name),
            None => {
                self.parts.contains(object)
                    || self.folders.iter().any(|folder| object.starts_with(folder))
            }
        }
    }
}

/// The packs and indexes that a set of claims holds.
#[derive(Debug, Default)]
pub struct Held {
    /// The first name of each range of objects, with the range's last number. No two ranges
    /// overlap.
    spans: BTreeMap<Name, u32>,
    /// By owner and Raft group, the number from which on all objects are held, since a running
    /// cluster may still add them. This is the lowest next number in any of the owner's claims.
    next: BTreeMap<u64, BTreeMap<RaftGroupId, u32>>,
}

impl Held {
    /// Holds a range of objects, and merges it with the ranges that it overlaps.
    pub fn add(&mut self, group: RaftGroupId, Span { owner, token, mut first, mut last }: Span) {
        let name = |number| Name { owner, group, token, number };
        while let Some((&other, &end)) = self.spans.range(name(0)..=name(last)).next_back()
            && end >= first
        {
            first = first.min(other.number);
            last = last.max(end);
            self.spans.remove(&other);
        }
        self.spans.insert(name(first), last);
    }

    /// Holds the objects that a running cluster may still add: those from the next number of each
    /// Raft group on, and all objects of the groups that `next` doesn't name.
    pub fn add_future(&mut self, owner: u64, next: &BTreeMap<RaftGroupId, u32>) {
        for (group, lowest) in self.next.entry(owner).or_insert_with(|| next.clone()) {
            *lowest = next.get(group).map_or(0, |next| *next.min(lowest));
        }
    }

    /// Whether a claim lists this pack or index, or a running cluster may still add it.
    pub fn has(&self, name: Name) -> bool {
        let span = self.spans.range(Name { number: 0, ..name }..=name).next_back();
        let is_listed = span.is_some_and(|(_, last)| name.number <= *last);
        let may_be_added = self
            .next
            .get(&name.owner)
            .is_some_and(|by_group| name.number >= by_group.get(&name.group).copied().unwrap_or(0));
        is_listed || may_be_added
    }

    /// The packs and indexes that the claims list by name, and that must therefore be in the
    /// bucket.
    pub fn names(&self) -> impl Iterator<Item = Name> {
        self.spans
            .iter()
            .flat_map(|(first, &last)| Span { last, ..first.span() }.names(first.group))
    }
}
