//! The catalog's state and its lookups. Only `apply` changes it.
//!
//! Topics are stored in slots, and maps lead to the slots. So a produce request finds its topic
//! with one hash and no allocation. Which slot a topic is in doesn't matter when catalogs are
//! compared.
//!
//! A topic is *live* if clients see it, and *stored* if it is live or in the trash. The lookups by
//! name and id only find live topics.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::access::Access;
use super::assignments::Assignments;
use super::epochs::EpochFloor;
use super::group_counts::GroupCounts;
use super::layout::Layout;
use super::mirrored::Mirrored;
use super::moves::Moves;
use super::name::collision_form;
use super::placement::{PartitionPlacement, coordinator_of};
use super::share_groups::ShareGroups;
use super::trash::Trash;
use crate::metadata::settings::broker_config::{BrokerConfig, ConsumerGroupConfig};
use crate::metadata::settings::group_config::GroupConfigs;
use crate::metadata::settings::topic_config::{ForAllTopics, TopicConfig};
use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId, TopicId};
use hutong_protocol::model::release::FeatureLevel;

/// The first partition key. 0 means that something belongs to no partition.
const FIRST_KEY: u32 = 1;

/// One topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic's unique name.
    pub name: Rc<str>,
    /// The topic's unique id, which is never zero.
    pub id: TopicId,
    /// The topic's id as reference-counted bytes. The name is shared in the same way, so a waiting
    /// response can refer to the topic by either without a copy.
    pub id_bytes: Rc<[u8]>,
    /// The key and the Raft group of each of the topic's partitions, beginning with partition 0.
    /// The list is never empty, and never shrinks.
    pub partitions: Vec<PartitionPlacement>,
    /// The topic's settings.
    pub config: TopicConfig,
    /// The number of replicas of each partition.
    pub replication_factor: i16,
}

impl Topic {
    /// The keys of the topic's partitions, from partition 0.
    pub fn keys(&self) -> Vec<PartitionKey> {
        self.partitions.iter().map(|partition| partition.key).collect()
    }
}

/// All topics and settings of the cluster after a certain command.
///
/// Every shard has its own catalog.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// The number of commands so far, including refused ones. Catalogs with equal versions are
    /// equal.
    pub version: u64,
    pub(super) level: FeatureLevel,
    pub(super) layout: Layout,
    /// The number of partitions in each group.
    pub(super) loads: Vec<u32>,
    pub(super) next_key: u32,
    pub(super) next_producer_id: i64,
    pub(super) epoch_floor: EpochFloor,
    pub(super) broker_config: BrokerConfig,
    pub(super) group_configs: GroupConfigs,
    pub(super) share_groups: ShareGroups,
    pub(super) access: Access,
    pub(super) mirrored: Mirrored,
    pub(super) moves: Moves,
    pub(super) assignments: Assignments,
    pub(super) trash: Trash,
    pub(super) restores: u32,
    slots: Vec<Option<Topic>>,
    /// For each slot, how many partitions of its topic each group has.
    group_counts: Vec<GroupCounts>,
    free_slots: Vec<u32>,
    /// Topics in the order of their names, for lists.
    by_name: BTreeMap<Rc<str>, u32>,
    /// Topics by the hash of their names, for requests.
    by_name_bytes: FxHashMap<Rc<[u8]>, u32>,
    by_id: FxHashMap<TopicId, u32>,
    by_collision_form: FxHashMap<String, u32>,
    by_key: FxHashMap<PartitionKey, (u32, i32)>,
}

impl Catalog {
    /// The empty catalog of a new cluster. `nodes` must be in ascending order.
    pub fn new(groups: u32, nodes: &[NodeId], level: FeatureLevel) -> Catalog {
        Catalog { level, ..Catalog::with_layout(Layout::formed(groups, nodes)) }
    }

    pub(super) fn with_layout(layout: Layout) -> Catalog {
        Catalog {
            version: 0,
            level: FeatureLevel::FLOOR,
            loads: vec![0; layout.groups.len()],
            layout,
            next_key: FIRST_KEY,
            next_producer_id: 0,
            epoch_floor: EpochFloor::default(),
            broker_config: BrokerConfig::default(),
            group_configs: GroupConfigs::default(),
            share_groups: ShareGroups::default(),
            access: Access::default(),
            mirrored: Mirrored::default(),
            moves: Moves::default(),
            assignments: Assignments::new(),
            trash: Trash::default(),
            restores: 0,
            slots: Vec::new(),
            group_counts: Vec::new(),
            free_slots: Vec::new(),
            by_name: BTreeMap::new(),
            by_name_bytes: FxHashMap::default(),
            by_id: FxHashMap::default(),
            by_collision_form: FxHashMap::default(),
            by_key: FxHashMap::default(),
        }
    }

    /// Finds a topic by its name, with one hash and no allocation.
    pub fn topic(&self, name: &[u8]) -> Option<&Topic> {
        self.slot(*self.by_name_bytes.get(name)?)
    }

    /// Finds a topic by its name. It is faster if the same topic is looked up repeatedly. `last`
    /// keeps the slot of the previous result, and may be any number at first.
    #[inline(always)]
    pub(crate) fn topic_again(&self, name: &[u8], last: &mut u32) -> Option<&Topic> {
        if let Some(topic) = self.slot(*last)
            && topic.name.as_bytes() == name
        {
            return Some(topic);
        }
        *last = *self.by_name_bytes.get(name)?;
        self.slot(*last)
    }

    /// Finds a topic by its id, with one hash and no allocation.
    pub fn topic_by_id(&self, id: &TopicId) -> Option<&Topic> {
        self.slot(*self.by_id.get(id)?)
    }

    /// Like [`Catalog::topic_again`], for the bytes of an id.
    #[inline(always)]
    pub(crate) fn topic_by_id_again(&self, id: &[u8], last: &mut u32) -> Option<&Topic> {
        let id = TopicId(id.try_into().ok()?);
        if let Some(topic) = self.slot(*last)
            && topic.id == id
        {
            return Some(topic);
        }
        *last = *self.by_id.get(&id)?;
        self.slot(*last)
    }

    /// The topics that clients see, in the order of their names.
    pub fn live_topics(&self) -> impl Iterator<Item = &Topic> {
        self.by_name.values().filter_map(|&slot| self.slot(slot))
    }

    /// The topics whose records the nodes keep: the live ones, and then those in the trash.
    pub fn stored_topics(&self) -> impl Iterator<Item = &Topic> {
        self.live_topics().chain(self.trash.iter().map(|trashed| &trashed.topic))
    }

    /// Finds a topic by its id, even if it is in the trash.
    pub fn stored_topic(&self, id: &TopicId) -> Option<&Topic> {
        self.topic_by_id(id).or_else(|| Some(&self.trash.get(id)?.topic))
    }

    /// The topics whose names begin with `prefix`, in the order of their names.
    pub(super) fn topics_with_prefix(&self, prefix: String) -> impl Iterator<Item = &Topic> {
        let later = self.by_name.range::<str, _>((Bound::Included(&*prefix), Bound::Unbounded));
        let found = later.take_while(move |(name, _)| name.starts_with(&prefix));
        found.filter_map(|(_, &slot)| self.slot(slot))
    }

    /// The number of live topics.
    pub(crate) fn topic_count(&self) -> usize {
        self.by_name.len()
    }

    /// The topic that a partition belongs to, and the partition's number there. It takes one hash
    /// and no allocation.
    pub fn live_partition(&self, key: PartitionKey) -> Option<(&Topic, i32)> {
        let &(slot, number) = self.by_key.get(&key)?;
        Some((self.slot(slot)?, number))
    }

    /// Like [`Catalog::live_partition`], even if the topic is in the trash.
    pub fn stored_partition(&self, key: PartitionKey) -> Option<(&Topic, i32)> {
        match self.by_key.get(&key) {
            Some(&(slot, number)) => Some((self.slot(slot)?, number)),
            None => self.trashed_partition(key),
        }
    }

    #[cold]
    fn trashed_partition(&self, key: PartitionKey) -> Option<(&Topic, i32)> {
        self.trash.partition(key).map(|(trashed, number)| (&trashed.topic, number))
    }

    /// The Raft group of the stored partition with this key, and the base of its leader epochs.
    pub fn placement(&self, key: PartitionKey) -> Option<PartitionPlacement> {
        self.stored_partition(key).map(|(topic, number)| topic.partitions[number as usize])
    }

    /// Whether the partition with this key was deleted for good, or has moved and so has another
    /// key. A key that isn't in a topic doesn't prove this: it may not be given out yet, or may
    /// belong to the copy of a moving partition.
    pub fn was_deleted(&self, key: PartitionKey) -> bool {
        key.0 < self.next_key
            && !self.by_key.contains_key(&key)
            && self.trashed_partition(key).is_none()
            && self.move_to(key).is_none()
    }

    /// Advances the counters, so that neither this producer id nor this partition key nor any lower
    /// one is given out again. This bypasses the commands, which is only allowed on a node that
    /// starts a new cluster from existing data.
    pub fn pass(&mut self, producer_id: Option<i64>, key: Option<PartitionKey>) {
        let next_producer_id = producer_id.map_or(0, |id| id.saturating_add(1));
        self.next_producer_id = self.next_producer_id.max(next_producer_id);
        self.next_key = self.next_key.max(key.map_or(0, |key| key.0.saturating_add(1)));
    }

    /// The number of partitions of all live topics together.
    pub fn partition_count(&self) -> usize {
        self.by_key.len()
    }

    /// The group that stores the offsets and members of a consumer group.
    pub fn coordinator_of(&self, id: &str) -> RaftGroupId {
        coordinator_of(id, self.layout.formed_groups)
    }

    /// The consumer groups that have settings of their own.
    pub(crate) fn group_configs(&self) -> &GroupConfigs {
        &self.group_configs
    }

    /// The settings that hold for a consumer group: its own, or else those of the brokers.
    pub(crate) fn consumer_group_config(&self, id: &str) -> ConsumerGroupConfig {
        self.group_configs.of(id, self.broker_config.consumer_groups)
    }

    /// The nodes of the cluster, and the groups that they hold.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The cluster's feature level, which decides what its nodes may write and send.
    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    /// The defaults that apply to all topics.
    pub(crate) fn for_all_topics(&self) -> ForAllTopics<'_> {
        ForAllTopics { level: self.level, defaults: &self.broker_config.topic_defaults }
    }

    /// The number of groups.
    pub fn groups(&self) -> u32 {
        self.layout.groups.len() as u32
    }

    /// The number of partitions in a group, with those in the trash and those that move there.
    pub fn partitions_in(&self, group: RaftGroupId) -> u32 {
        self.loads.get(group.0 as usize).copied().unwrap_or(0)
    }

    /// The stored topics that have partitions in a group. The copy of a moving partition doesn't
    /// count.
    pub fn topics_in(&self, group: RaftGroupId) -> impl Iterator<Item = &Topic> {
        let is_there = move |placement: &PartitionPlacement| placement.group == group;
        self.stored_topics().filter(move |topic| topic.partitions.iter().any(is_there))
    }

    /// How many of a node's journals have partitions. `None` unless `hutong.journals.per.node`
    /// limits that number.
    pub(crate) fn journals_in_use(&self, node: NodeId) -> Option<usize> {
        self.broker_config.journals_per_node()?;
        let groups = self.layout.groups.iter().zip(&self.loads);
        Some(groups.filter(|(place, load)| **load > 0 && place.nodes.contains(&node)).count())
    }

    /// The broker settings that were changed while the cluster ran.
    pub fn broker_config(&self) -> &BrokerConfig {
        &self.broker_config
    }

    /// The topics that were promoted from mirrors, and the ACLs and quotas that mirrors have
    /// copied.
    pub(crate) fn mirrored(&self) -> &Mirrored {
        &self.mirrored
    }

    /// Users, ACLs and quotas.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// The name of the last topic in the order of names.
    pub(super) fn topics_end(&self) -> Option<&str> {
        self.by_name.last_key_value().map(|(name, _)| &**name)
    }

    /// The topic whose name equals `name`, or differs from it only in '.' and '_'.
    pub(super) fn colliding(&self, name: &str) -> Option<&Topic> {
        self.slot(*self.by_collision_form.get(&collision_form(name)?)?)
    }

    /// Adds a topic. Its name, id and keys must not be in use.
    pub(super) fn insert(&mut self, topic: Topic) {
        let slot = self.free_slots.pop().unwrap_or(self.slots.len() as u32);
        self.group_counts.resize_with(self.slots.len() + 1, GroupCounts::default);
        for (number, partition) in (0..).zip(&topic.partitions) {
            self.group_counts[slot as usize].add(partition.group);
            self.by_key.insert(partition.key, (slot, number));
            self.loads[partition.group.0 as usize] += 1;
        }
        if let Some(form) = collision_form(&topic.name) {
            self.by_collision_form.insert(form, slot);
        }
        self.trash.note_successor(&topic.name);
        self.by_id.insert(topic.id, slot);
        self.by_name_bytes.insert(Rc::from(Rc::clone(&topic.name)), slot);
        self.by_name.insert(Rc::clone(&topic.name), slot);
        match self.slots.get_mut(slot as usize) {
            Some(free) => *free = Some(topic),
            None => self.slots.push(Some(topic)),
        }
    }

    /// Takes a topic out of the live ones.
    pub(super) fn remove(&mut self, id: &TopicId) -> Option<Topic> {
        let slot = self.by_id.remove(id)?;
        let topic = self.slots.get_mut(slot as usize)?.take()?;
        self.free_slots.push(slot);
        self.group_counts[slot as usize] = GroupCounts::default();
        self.by_name.remove(&topic.name);
        self.by_name_bytes.remove(topic.name.as_bytes());
        if let Some(form) = collision_form(&topic.name) {
            self.by_collision_form.remove(&form);
        }
        for partition in &topic.partitions {
            self.by_key.remove(&partition.key);
            self.loads[partition.group.0 as usize] -= 1;
        }
        Some(topic)
    }

    /// Adds partitions to an existing topic. Their keys must not be in use.
    pub(super) fn extend(&mut self, id: &TopicId, partitions: Vec<PartitionPlacement>) {
        let Some(&slot) = self.by_id.get(id) else { return };
        let Some(Some(topic)) = self.slots.get_mut(slot as usize) else { return };
        for partition in partitions {
            self.by_key.insert(partition.key, (slot, topic.partitions.len() as i32));
            self.loads[partition.group.0 as usize] += 1;
            self.group_counts[slot as usize].add(partition.group);
            topic.partitions.push(partition);
        }
    }

    /// Gives the partition that has `key` another placement, whose key must not be in use
    /// otherwise. The partition must not be moving.
    pub(super) fn replace(&mut self, key: PartitionKey, placement: PartitionPlacement) {
        let Some((slot, number)) = self.by_key.remove(&key) else {
            return self.trash.replace(key, placement);
        };
        let Some(Some(topic)) = self.slots.get_mut(slot as usize) else { return };
        let old = std::mem::replace(&mut topic.partitions[number as usize], placement);
        self.by_key.insert(placement.key, (slot, number));
        self.loads[old.group.0 as usize] -= 1;
        self.loads[placement.group.0 as usize] += 1;
        self.group_counts[slot as usize].remove(old.group);
        self.group_counts[slot as usize].add(placement.group);
    }

    /// How many partitions of a topic each group has.
    pub(super) fn group_counts(&self, id: &TopicId) -> Option<&GroupCounts> {
        Some(&self.group_counts[*self.by_id.get(id)? as usize])
    }

    /// The counts by group, to be changed, for the topic of the partition with this key.
    pub(super) fn group_counts_mut(&mut self, key: PartitionKey) -> Option<&mut GroupCounts> {
        let &(slot, _) = self.by_key.get(&key)?;
        Some(&mut self.group_counts[slot as usize])
    }

    /// Gives the topic of a moved partition the number of replicas that its groups have, once they
    /// all have the same. Its later partitions then get that many, too.
    pub(super) fn follow_replicas(&mut self, key: PartitionKey) {
        let Some(&(slot, _)) = self.by_key.get(&key) else { return };
        let Some(Some(topic)) = self.slots.get_mut(slot as usize) else { return };
        let used = self.group_counts[slot as usize].iter().filter(|count| count.present > 0);
        let mut counts = used.map(|count| self.layout.holders(count.group).len());
        if let Some(first) = counts.next().filter(|first| counts.all(|count| count == *first)) {
            topic.replication_factor = first as i16;
        }
    }

    /// Sets for each partition how far its leader epochs are above the terms of its Raft group.
    /// `bases` is in the order of the stored topics, and then of the partitions' numbers.
    pub(super) fn set_epoch_bases(&mut self, bases: Vec<i32>) {
        let mut bases = bases.into_iter();
        let mut set = |topic: &mut Topic| {
            for (partition, base) in topic.partitions.iter_mut().zip(&mut bases) {
                partition.epoch_base = base;
            }
        };
        for slot in self.by_name.values() {
            self.slots[*slot as usize].iter_mut().for_each(&mut set);
        }
        self.trash.topics_mut().for_each(set);
    }

    /// Replaces the settings of an existing topic, and updates the dead-letter topics that take
    /// their retention from it.
    pub(super) fn configure(&mut self, id: &TopicId, config: TopicConfig) {
        let followers = self.letter_followers(Some(id));
        self.put_config(id, config);
        self.let_follow(followers);
    }

    /// Updates the settings of dead-letter topics from those of their source topics. `followers`
    /// has pairs of a dead-letter topic and its source.
    fn let_follow(&mut self, followers: Vec<(TopicId, TopicId)>) {
        for (id, source) in followers {
            if let Some(config) = self.following(&id, &source) {
                self.put_config(&id, config);
            }
        }
    }

    /// How many terms a cluster must skip that begins anew from this catalog, so that clients
    /// believe its leaders.
    pub(crate) fn terms_to_skip(&self) -> u64 {
        self.epoch_floor.terms_to_skip()
    }

    /// The partitions of a live topic, to be changed.
    pub(super) fn partitions_mut(&mut self, id: &TopicId) -> Option<&mut [PartitionPlacement]> {
        let topic = self.slots.get_mut(*self.by_id.get(id)? as usize)?.as_mut()?;
        Some(&mut topic.partitions)
    }

    fn put_config(&mut self, id: &TopicId, config: TopicConfig) {
        let slot = self.by_id.get(id).and_then(|&slot| self.slots.get_mut(slot as usize));
        if let Some(Some(topic)) = slot {
            topic.config = config;
        } else if let Some(topic) = self.trash.topic_mut(id) {
            topic.config = config;
        }
    }

    /// Applies changed defaults to all topics.
    pub(super) fn configure_all(&mut self) {
        let followers = self.letter_followers(None);
        let all = ForAllTopics { level: self.level, defaults: &self.broker_config.topic_defaults };
        for topic in self.slots.iter_mut().flatten().chain(self.trash.topics_mut()) {
            // Each setting was checked when it was set, so this can't fail.
            if let Ok(config) = TopicConfig::from_map(&topic.config.raw, all) {
                topic.config = config;
            }
        }
        self.let_follow(followers);
    }

    fn slot(&self, slot: u32) -> Option<&Topic> {
        self.slots.get(slot as usize)?.as_ref()
    }
}

impl PartialEq for Catalog {
    fn eq(&self, other: &Catalog) -> bool {
        let facts = |catalog: &Catalog| {
            let Catalog { version, next_key, next_producer_id, .. } = *catalog;
            (version, catalog.level, next_key, next_producer_id)
        };
        facts(self) == facts(other)
            && self.layout == other.layout
            && self.epoch_floor == other.epoch_floor
            && self.broker_config == other.broker_config
            && self.group_configs == other.group_configs
            && self.share_groups == other.share_groups
            && self.access == other.access
            && self.mirrored == other.mirrored
            && self.moves == other.moves
            && self.assignments == other.assignments
            && self.trash == other.trash
            && self.restores == other.restores
            && self.live_topics().eq(other.live_topics())
    }
}

impl Eq for Catalog {}
