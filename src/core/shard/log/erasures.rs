//! Tracks which partitions of a group are compacted, so that their old values can be erased from
//! the disk.
//!
//! The runs of those partitions are *set apart*: padding gives them disk blocks of their own in an
//! entry. These blocks can be erased even if the segment is kept as a dense file. A *deadline* is a
//! topic's `max.compaction.lag.ms`. A *recycled segment* is the file of a removed segment that is
//! kept for reuse, with its old bytes.
//!
//! `commands` follows the changes of single topics.

mod commands;

use std::collections::{BTreeMap, BTreeSet};

use crate::dense::dead_extents::Erasure;
use crate::journal::Journal;
use crate::metadata::{Catalog, Topic};
use crate::moves;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, TopicId};
use hutong_protocol::model::position::Position;

/// Whether this shard's catalog is known to have the `max.compaction.lag.ms` of all topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Trust {
    /// The shard starts, so its catalog may be outdated.
    #[default]
    Starting,
    /// The shard has removed a segment that may have values which must be erased by a deadline, and
    /// hasn't read a current catalog since.
    InDoubt,
    Current,
}

/// The catalog's settings that say how the old values of a group's partitions must be erased.
#[derive(Debug, Default)]
pub(crate) struct Erasures {
    pub partitions: BTreeMap<PartitionKey, Erasure>,
    /// Whether the journal's segments are kept as dense files. Only then does padding help a
    /// compacted topic without a deadline: it saves the rewrite of those segments.
    pub is_busy: bool,
    /// How many of the `partitions` have a `max.compaction.lag.ms`.
    deadlines: usize,
    /// The dead-letter topics, whose effective settings may change with those of their source
    /// topics.
    letter_topics: BTreeSet<TopicId>,
    /// Whether segment files must not be reused, because a topic may have a deadline for erasing
    /// old values.
    pub forbids_recycling: bool,
    pub trust: Trust,
    /// Whether the journal was just discarded for a snapshot. It is then unknown which values its
    /// segment files hold, so they must not be recycled.
    pub is_given_up: bool,
    /// The partitions with a deadline that a move has deleted here, but whose values are still in
    /// this node's journal.
    left: Vec<PartitionKey>,
    /// The catalog's version when it was last read.
    seen_version: u64,
    /// The value of `trust` when the catalog was last read: whether the catalog was then known to
    /// have every topic's `max.compaction.lag.ms`.
    seen_trust: Trust,
}

impl Erasures {
    /// Reads the catalog if it has changed. Returns `Some` if the rule for reusing segment files
    /// changes, with true if reuse is now forbidden.
    #[inline(always)]
    pub fn follow(
        &mut self,
        catalog: &Catalog,
        group: RaftGroupId,
        (moves, journal): (&moves::MoveStore, &Journal),
    ) -> Option<bool> {
        let is_unchanged = self.seen_version == catalog.version && self.seen_trust == self.trust;
        if is_unchanged { None } else { self.read(catalog, group, moves, journal) }
    }

    /// Forbids recycling segments until the catalog is current, and has been read again.
    pub fn doubt(&mut self) {
        (self.trust, self.forbids_recycling, self.seen_version) = (Trust::InDoubt, true, u64::MAX);
    }

    /// Forces a new read of the catalog if the list in `left` is out of date.
    pub fn follow_moves(&mut self, catalog: &Catalog, moves: &moves::MoveStore, journal: &Journal) {
        if !left_in(catalog, moves, journal).eq(self.left.iter().copied()) {
            self.seen_version = u64::MAX;
        }
    }

    #[cold]
    fn read(
        &mut self,
        catalog: &Catalog,
        group: RaftGroupId,
        moves: &moves::MoveStore,
        journal: &Journal,
    ) -> Option<bool> {
        self.left = left_in(catalog, moves, journal).collect();
        self.seen_version = catalog.version;
        self.seen_trust = self.trust;
        self.read_topics(catalog, group);
        let is_on = self.trust == Trust::InDoubt || self.has_deadline();
        (std::mem::replace(&mut self.forbids_recycling, is_on) != is_on).then_some(is_on)
    }

    fn read_topics(&mut self, catalog: &Catalog, group: RaftGroupId) {
        let with_source = catalog.stored_topics().filter(|topic| has_letter_source(topic));
        self.letter_topics = with_source.map(|topic| topic.id).collect();
        let compacted = catalog.stored_topics().filter(|topic| erasure_of(topic) > Erasure::Never);
        let partitions = compacted
            .flat_map(|topic| keys_in(catalog, topic, group).map(|key| (key, erasure_of(topic))));
        let left = self.left.iter().map(|key| (*key, Erasure::ByDeadline));
        self.partitions = partitions.chain(left).collect();
        self.deadlines = self.partitions.values().filter(|it| **it == Erasure::ByDeadline).count();
    }

    /// Whether the group has a partition with a deadline for erasing, whose runs get disk blocks of
    /// their own.
    pub fn has_deadline(&self) -> bool {
        self.deadlines > 0
    }

    /// Whether new entries get padding that separates the runs of compacted partitions from the
    /// others.
    pub fn pads(&self) -> bool {
        !self.partitions.is_empty() && (self.is_busy || self.has_deadline())
    }

    /// The part of a new entry in which a partition's run must lie. Runs are sorted by how their
    /// old values must be erased.
    pub fn part_of(&self, key: PartitionKey) -> Erasure {
        let erasure = self.partitions.get(&key).copied();
        erasure
            .filter(|erasure| self.is_busy || *erasure == Erasure::ByDeadline)
            .unwrap_or_default()
    }
}

/// How the values that compaction removes from a topic must leave the disk.
fn erasure_of(topic: &Topic) -> Erasure {
    match topic.config.compaction {
        Some(rules) if rules.has_deadline() => Erasure::ByDeadline,
        Some(_) => Erasure::InSpareTime,
        None => Erasure::Never,
    }
}

fn has_letter_source(topic: &Topic) -> bool {
    topic.letter_sources().next().is_some()
}

/// The keys of a topic's partitions in this Raft group, including the copies of partitions that are
/// moving to it.
fn keys_in(
    catalog: &Catalog,
    topic: &Topic,
    group: RaftGroupId,
) -> impl Iterator<Item = PartitionKey> {
    let here = topic.partitions.iter().filter(move |placement| placement.group == group);
    let moving = topic.partitions.iter().filter_map(|own| catalog.move_from(own.key));
    let copies = moving.filter(move |moving| moving.target == group).map(|moving| moving.copy);
    here.map(|own| own.key).chain(copies)
}

/// The partitions with a deadline that a move has deleted, but whose values are still in the
/// journal.
fn left_in(
    catalog: &Catalog,
    moves: &moves::MoveStore,
    journal: &Journal,
) -> impl Iterator<Item = PartitionKey> {
    let is_left = |(key, until): &(&PartitionKey, &Option<Position>)| match until {
        Some(until) => journal.start() < *until,
        None => catalog.was_deleted(**key),
    };
    moves.deadlines().iter().filter(is_left).map(|(key, _)| *key)
}
