//! The *trash*: deleted topics that can still be restored.
//!
//! To clients such a topic is deleted, and to storage it is an idle topic. So it leaves the
//! catalog's slots and its lookups by name and id, but its partitions keep their keys and count
//! towards their groups. `Catalog::was_deleted` stays false for them, and all code that cleans up
//! waits until the topic is *purged*.
//!
//! These topics have a table of their own, because a flag would cost each request a comparison.
//!
//! - `change`: the commands and their bytes
//! - `words`: describes them for the audit log
//! - `apply`: checks the commands, and carries them out
//! - `settings`: `hutong.trash.ms` and `delete.topic.enable`
//! - `refusals`: what those settings forbid
//! - `section`: the trash in the encoded catalog

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::catalog::{Catalog, Topic};
use super::placement::PartitionPlacement;
use hutong_protocol::model::ids::{NodeId, PartitionKey, TopicId};
use hutong_protocol::model::time::Wallclock;

mod apply;
pub(super) mod change;
pub(super) mod refusals;
mod section;
pub(super) mod settings;
mod words;

pub(crate) use change::EXPIRIES_PER_COMMAND_MAX;
pub use change::{Expiry, Restoration, TrashChange};

/// A topic in the trash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trashed {
    /// The topic, with the name that it had.
    pub topic: Topic,
    /// The catalog's version after the deletion. It identifies this deletion, even if the same
    /// topic is restored and deleted again.
    pub since: u64,
    /// The time of the deletion.
    pub at: Wallclock,
    /// The lowest leader epoch of new partitions, as it was right after the deletion.
    floor: i32,
    /// Whether another topic has had the name since.
    has_successor: bool,
}

impl Trashed {
    /// The time from which on the topic is purged, in milliseconds since 1970.
    pub fn expires_at(&self) -> i64 {
        self.at.0.saturating_add(self.topic.config.trash_ms)
    }
}

/// The catalog's record of a topic's last restore, or of its promotion. It is needed for clients
/// that were running from before that until after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Comeback {
    /// The leader epochs of the topics that had the name meanwhile. Lower ones are the topic's own.
    /// The range is empty if clients have known no other topic under that name.
    pub foreign: Range<i32>,
    /// The leader epoch that all partitions had at the restore, or `NO_EPOCH` after a promotion.
    pub epoch: i32,
}

/// Why a topic was purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PurgeCause {
    Asked,
    Expired,
    /// This node's disk is almost full.
    Disk(NodeId),
    /// The trash or the cluster would have too many partitions.
    Limit,
}

/// A topic that a command has purged.
#[derive(Clone, Debug)]
pub(crate) struct Purged {
    pub name: Rc<str>,
    pub keys: Vec<PartitionKey>,
    pub cause: PurgeCause,
}

/// The topics in the trash, and the restores of topics.
#[derive(Clone, Debug, Default)]
pub struct Trash {
    /// The topics by [`Trashed::since`], so the oldest is first.
    topics: BTreeMap<u64, Trashed>,
    by_id: FxHashMap<TopicId, u64>,
    by_name: BTreeSet<(Rc<str>, u64)>,
    by_key: FxHashMap<PartitionKey, (u64, i32)>,
    comebacks: BTreeMap<TopicId, Comeback>,
    /// The topics that the last command has purged. Many commands purge as a side effect, and their
    /// results don't list these topics. This field isn't part of the catalog's replicated state.
    pub(super) purged: Vec<Purged>,
}

impl Trash {
    /// Notes that a topic's leader epochs have begun anew.
    pub(in crate::metadata) fn note_comeback(&mut self, id: TopicId, comeback: Comeback) {
        self.comebacks.insert(id, comeback);
    }

    /// Whether no topic is in the trash.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    /// All topics, the oldest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Trashed> {
        self.topics.values()
    }

    /// The topic with this id.
    pub fn get(&self, id: &TopicId) -> Option<&Trashed> {
        self.topics.get(self.by_id.get(id)?)
    }

    /// The topic that a partition belongs to, and the partition's number there.
    pub fn partition(&self, key: PartitionKey) -> Option<(&Trashed, i32)> {
        let (since, number) = self.by_key.get(&key)?;
        Some((self.topics.get(since)?, *number))
    }

    /// The number of partitions of all topics together.
    pub fn partition_count(&self) -> usize {
        self.by_key.len()
    }

    /// The last restore of a topic, if it ever was in the trash.
    pub(crate) fn comeback(&self, id: &TopicId) -> Option<&Comeback> {
        self.comebacks.get(id)
    }

    /// Whether any topic has come back from the trash.
    pub(crate) fn has_comebacks(&self) -> bool {
        !self.comebacks.is_empty()
    }

    /// The topics that the last command has purged.
    pub(crate) fn purged(&self) -> &[Purged] {
        &self.purged
    }

    /// The topics in the order of their names, from `first` on.
    pub(super) fn named_from(&self, first: &str) -> impl Iterator<Item = &Topic> + use<'_> {
        let later = self.by_name.range((Rc::from(first), 0)..);
        later.map(|(_, since)| &self.topics[since].topic)
    }

    /// All topics, the oldest first. Their names, ids and keys must stay as they are.
    pub(super) fn topics_mut(&mut self) -> impl Iterator<Item = &mut Topic> {
        self.topics.values_mut().map(|trashed| &mut trashed.topic)
    }

    /// The topic with this id, to be changed. Its name, id and keys must stay as they are.
    pub(super) fn topic_mut(&mut self, id: &TopicId) -> Option<&mut Topic> {
        Some(&mut self.topics.get_mut(self.by_id.get(id)?)?.topic)
    }

    /// Gives the partition that has `key` another placement in the same group.
    pub(super) fn replace(&mut self, key: PartitionKey, placement: PartitionPlacement) {
        let Some((since, number)) = self.by_key.remove(&key) else { return };
        let trashed = self.topics.get_mut(&since).expect("a key has a topic");
        trashed.topic.partitions[number as usize] = placement;
        self.by_key.insert(placement.key, (since, number));
    }

    /// Notes that a live topic has got this name. Only the newest topic in the trash with that name
    /// needs the mark, since the older ones have it already.
    pub(super) fn note_successor(&mut self, name: &Rc<str>) {
        let mut named = self.by_name.range((Rc::clone(name), 0)..=(Rc::clone(name), u64::MAX));
        if let Some(trashed) = named.next_back().and_then(|(_, since)| self.topics.get_mut(since)) {
            trashed.has_successor = true;
        }
    }

    /// Forgets the restore of a topic that is gone.
    pub(super) fn forget(&mut self, id: &TopicId) {
        self.comebacks.remove(id);
    }
}

impl PartialEq for Trash {
    fn eq(&self, other: &Trash) -> bool {
        self.topics == other.topics && self.comebacks == other.comebacks
    }
}

impl Catalog {
    /// The deleted topics that can still be restored.
    pub fn trash(&self) -> &Trash {
        &self.trash
    }

    /// A stored topic's name for lists that people read. A topic in the trash is marked, since a
    /// live one may have the same name.
    pub(crate) fn name_in_lists(&self, topic: &Topic) -> String {
        let mark = self.trash.get(&topic.id).map_or("", |_| " (in the trash)");
        format!("{}{mark}", topic.name)
    }

    /// The topics in the trash of which a node has a replica, the oldest first.
    pub(crate) fn trash_on(&self, node: NodeId) -> impl Iterator<Item = &Trashed> {
        let is_held = move |at: &PartitionPlacement| self.layout.holders(at.group).contains(&node);
        self.trash.iter().filter(move |trashed| trashed.topic.partitions.iter().any(is_held))
    }

    /// Adds a topic to the trash. Its id, its keys and its version must not be in use.
    fn insert_trashed(&mut self, trashed: Trashed) {
        let topic = &trashed.topic;
        let since = trashed.since;
        for (number, partition) in (0..).zip(&topic.partitions) {
            self.trash.by_key.insert(partition.key, (since, number));
            self.loads[partition.group.0 as usize] += 1;
        }
        self.trash.by_id.insert(topic.id, since);
        self.trash.by_name.insert((Rc::clone(&topic.name), since));
        self.trash.topics.insert(since, trashed);
    }

    /// Removes and returns the topic that has been in the trash since this catalog version.
    pub(super) fn remove_trashed(&mut self, since: u64) -> Option<Trashed> {
        let trashed = self.trash.topics.remove(&since)?;
        let topic = &trashed.topic;
        for partition in &topic.partitions {
            self.trash.by_key.remove(&partition.key);
            self.loads[partition.group.0 as usize] -= 1;
        }
        self.trash.by_id.remove(&topic.id);
        self.trash.by_name.remove(&(Rc::clone(&topic.name), since));
        Some(trashed)
    }
}
