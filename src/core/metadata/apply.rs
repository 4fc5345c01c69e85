//! Checks commands and carries them out.
//!
//! Each command has one function that checks it, and returns the values that are needed to carry it
//! out. Both `check` and `apply` call it, so they always agree. A checked command can't fail.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::catalog::{Catalog, Topic};
use super::command::{Command, Down, OWN_PRODUCER_IDS, PRODUCER_IDS_PER_BLOCK_MAX};
use super::layout::Layout;
use super::move_target::MoveTarget;
use super::placement::{PartitionPlacement, place};
use super::schemas::check_registry_shape;
use super::trash::refusals::check_unlocked;
use super::{Applied, CatalogError, legacy, name};
use crate::metadata::settings::broker_config::BrokerConfig;
use crate::metadata::settings::setting::ConfigChange;
use crate::metadata::settings::topic_config::TopicConfig;
use hutong_protocol::limits::{MOVES_MAX, PARTITIONS_MAX, TOPIC_PARTITIONS_MAX};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, TopicId};
use hutong_protocol::model::release::FeatureLevel;

/// The checked values of a topic that will be created.
struct NewTopic {
    count: usize,
    copies: usize,
    /// The layout with new groups, if no group has the right number of replicas yet.
    layout: Option<Layout>,
    /// The groups that may get the new topic's partitions.
    candidates: Vec<RaftGroupId>,
    config: TopicConfig,
}

/// The checked part of a command that assigns new partitions to groups.
enum Creation<'a> {
    Topic(&'a str, TopicId, Box<NewTopic>),
    /// More partitions for a topic, from this number on.
    Partitions(TopicId, i32),
}

impl Catalog {
    /// Whether [`Catalog::apply`] would carry out the command now.
    pub fn check(&self, command: &Command) -> Result<(), CatalogError> {
        legacy::commands::check(command, self.level)?;
        match command {
            Command::CreateTopic { name, id, partitions, replication_factor, config, down } => self
                .checked_creation(name, id, *partitions, *replication_factor, config, down)
                .map(drop),
            Command::DeleteTopic { id, .. } => self.checked_deletion(id).map(drop),
            Command::Trash(change) => self.check_trash(change),
            Command::CreatePartitions { id, total, .. } => {
                self.checked_growth(id, *total).map(drop)
            }
            Command::AlterTopicConfig { id, changes, replace_all } => {
                self.checked_config(id, changes, *replace_all).map(drop)
            }
            Command::AlterBrokerConfig { changes, replace_all } => {
                self.checked_broker_config(changes, *replace_all).map(drop)
            }
            Command::NoteOptions { node, options } => self.check_options(*node, options),
            Command::AlterGroupConfig { id, changes, replace_all } => {
                self.checked_group_config(id, changes, *replace_all).map(drop)
            }
            Command::ChangeShareGroup { id, change } => self.checked_share_change(id, change),
            Command::AddPartitionIn { id, group } => {
                self.checked_partition_in(id, *group).map(drop)
            }
            Command::CreateLetterTopic(new) => self.checked_letter_topic(new).map(drop),
            Command::AllocateProducerIds { count }
            | Command::AllocateOwnProducerIds { count, .. } => self.checked_producer_ids(*count),
            Command::ChangeFingerprints(change) => self.mirrored.check(change),
            Command::SetLayout { layout } => self.checked_layout(layout),
            Command::RaiseLevel { to, epoch } => self.checked_level(*to, *epoch),
            Command::Access(change) => self.access.check(change),
            Command::SetTransactionVersion(to) => self.checked_transaction_version(*to),
            Command::Move(change) => self.check_move(change),
            Command::Assigned { creation, targets } => {
                self.checked_assignment(creation, targets).map(drop)
            }
        }
    }

    /// Carries out a command. A refused command only changes [`Catalog::version`].
    ///
    /// The result depends on nothing but the catalog and the command.
    pub fn apply(&mut self, command: &Command) -> Result<Applied, CatalogError> {
        self.version += 1;
        self.trash.purged.clear();
        legacy::commands::check(command, self.level)?;
        match command {
            Command::CreateTopic { name, id, partitions, replication_factor, config, down } => {
                let partitions = *partitions;
                let factor = *replication_factor;
                let new = self.checked_creation(name, id, partitions, factor, config, down)?;
                Ok(self.create_topic(name, *id, new))
            }
            Command::DeleteTopic { id, terms } => self.delete_topic(id, terms),
            Command::Trash(change) => self.change_trash(change),
            Command::CreatePartitions { id, total, down } => {
                let (first, count) = self.checked_growth(id, *total)?;
                let added = self.place_more(id, count, down);
                Ok(self.grow(id, first, added))
            }
            Command::AlterTopicConfig { id, changes, replace_all } => {
                let config = self.checked_config(id, changes, *replace_all)?;
                let is_copy = self.topic_by_id(id).is_some_and(|topic| topic.config.is_mirror);
                let is_promoted = is_copy && !config.is_mirror;
                if is_promoted {
                    self.promote(id);
                }
                self.configure(id, config);
                Ok(Applied::ConfigAltered { id: *id, is_promoted })
            }
            Command::AlterBrokerConfig { changes, replace_all } => {
                self.set_broker_config(self.checked_broker_config(changes, *replace_all)?);
                Ok(Applied::BrokerConfigAltered)
            }
            Command::NoteOptions { node, options } => {
                self.check_options(*node, options)?;
                self.set_broker_config(self.with_options(*node, options));
                Ok(Applied::BrokerConfigAltered)
            }
            Command::AlterGroupConfig { id, changes, replace_all } => {
                let own = self.checked_group_config(id, changes, *replace_all)?;
                self.group_configs.put(id, own);
                Ok(Applied::GroupConfigAltered)
            }
            Command::ChangeShareGroup { id, change } => {
                self.checked_share_change(id, change)?;
                self.change_share_group(id, change);
                Ok(Applied::ShareGroupChanged)
            }
            Command::AddPartitionIn { id, group } => {
                let first = self.checked_partition_in(id, *group)?;
                let added = self.give_keys(vec![*group]);
                Ok(self.grow(id, first, added))
            }
            Command::CreateLetterTopic(new) => self.create_letter_topic(new),
            Command::AllocateProducerIds { count } => self.allocate(*count, None),
            Command::AllocateOwnProducerIds { count, random } => {
                self.allocate(*count, Some(*random))
            }
            Command::ChangeFingerprints(change) => {
                self.mirrored.check(change)?;
                self.mirrored.apply(change);
                Ok(Applied::AccessChanged)
            }
            Command::SetLayout { layout } => {
                self.checked_layout(layout)?;
                self.set_layout(Layout::clone(layout));
                self.follow_nodes();
                Ok(Applied::LayoutChanged)
            }
            Command::RaiseLevel { to, epoch } => {
                self.checked_level(*to, *epoch)?;
                self.level = self.level.max(*to);
                Ok(Applied::LevelRaised)
            }
            Command::Access(change) => {
                self.access.check(change)?;
                self.access.apply(change);
                Ok(Applied::AccessChanged)
            }
            Command::SetTransactionVersion(to) => {
                self.checked_transaction_version(*to)?;
                self.set_transaction_version(*to);
                Ok(Applied::BrokerConfigAltered)
            }
            Command::Move(change) => {
                self.check_move(change)?;
                let (added, deleted) = self.change_move(change)?;
                Ok(Applied::MoveChanged { added, deleted })
            }
            Command::Assigned { creation, targets } => {
                let (new, groups, layout) = self.checked_assignment(creation, targets)?;
                if let Some(layout) = layout {
                    self.set_layout(layout);
                }
                let added = self.give_keys(groups);
                for (partition, target) in added.iter().zip(targets) {
                    self.pin(partition.first_key, true);
                    if let Some(assignment) = target.assignment() {
                        self.assignments.insert(partition.key, assignment.clone());
                    }
                }
                Ok(match new {
                    Creation::Topic(name, id, new) => self.add_topic(name, id, *new, added),
                    Creation::Partitions(id, first) => self.grow(&id, first, added),
                })
            }
        }
    }

    fn allocate(&mut self, count: u32, random: Option<u64>) -> Result<Applied, CatalogError> {
        self.checked_producer_ids(count)?;
        let own = OWN_PRODUCER_IDS;
        let mut first = self.next_producer_id;
        if let Some(random) = random
            && first < own.start
        {
            first = own.start + (random % (own.end - own.start) as u64) as i64;
        } else {
            let skipped = i64::from(random.unwrap_or(0) as u32);
            first = first.saturating_add(skipped).min(i64::MAX - i64::from(count));
        }
        self.next_producer_id = first + i64::from(count);
        Ok(Applied::ProducerIds { first, count })
    }

    fn create_topic(&mut self, name: &str, id: TopicId, mut new: NewTopic) -> Applied {
        if let Some(layout) = new.layout.take() {
            self.set_layout(layout);
        }
        let groups = place(&self.loads, &new.candidates, &[], new.count);
        let partitions = self.give_keys(groups);
        self.add_topic(name, id, new, partitions)
    }

    fn add_topic(
        &mut self,
        name: &str,
        id: TopicId,
        NewTopic { copies, config, .. }: NewTopic,
        partitions: Vec<PartitionPlacement>,
    ) -> Applied {
        if config.is_mirror {
            self.mirrored.forget(name);
        }
        let keys = partitions.iter().map(|partition| partition.key).collect();
        let name = Rc::from(name);
        let replication_factor = copies as i16;
        let id_bytes = Rc::from(id.0);
        self.insert(Topic { name, id, id_bytes, partitions, config, replication_factor });
        Applied::TopicCreated { id, keys }
    }

    fn grow(&mut self, id: &TopicId, first: i32, added: Vec<PartitionPlacement>) -> Applied {
        let keys = added.iter().map(|partition| partition.key).collect();
        self.extend(id, added);
        Applied::PartitionsCreated { id: *id, first, keys }
    }

    /// Places new partitions of an existing topic on groups like those that it already uses.
    fn place_more(&mut self, id: &TopicId, count: usize, down: &Down) -> Vec<PartitionPlacement> {
        let Some(topic) = self.topic_by_id(id) else { return Vec::new() };
        let on: Vec<RaftGroupId> =
            topic.partitions.iter().map(|partition| partition.group).collect();
        let mut candidates = self.groups_of(&self.layout, topic.replication_factor as usize, down);
        if candidates.is_empty() {
            // The topic's groups have other numbers of replicas by now, because nodes were added or
            // removed.
            candidates = on.clone();
            candidates.sort_unstable();
            candidates.dedup();
            if self.spares_catalog() && candidates.len() > 1 {
                candidates.retain(|group| group.0 > 0);
            }
        }
        let groups = place(&self.loads, &candidates, &on, count);
        self.give_keys(groups)
    }

    pub(super) fn set_layout(&mut self, layout: Layout) {
        self.loads.resize(layout.groups.len(), 0);
        self.layout = layout;
    }

    pub(super) fn set_broker_config(&mut self, config: BrokerConfig) {
        let changes_topics = config.topic_defaults != self.broker_config.topic_defaults;
        self.broker_config = config;
        if changes_topics {
            self.configure_all();
        }
    }

    fn checked_layout(&self, layout: &Layout) -> Result<(), CatalogError> {
        if layout.epoch != self.layout.epoch + 1
            || layout.formed_groups != self.layout.formed_groups
            || layout.groups.len() < self.layout.groups.len()
        {
            return Err(CatalogError::LayoutChanged);
        }
        let groups = layout.groups.iter().zip(&self.layout.groups).zip(&self.loads);
        for ((next, now), partitions) in groups {
            // Refuse to abandon a group that has got a partition since the layout was planned.
            let goes = next.nodes.is_empty() && *partitions > 0;
            if goes || now.nodes.is_empty() && !next.nodes.is_empty() {
                return Err(CatalogError::LayoutChanged);
            }
        }
        layout.check().map_err(CatalogError::InvalidLayout)
    }

    /// Checks a command that raises the feature level. A level that is already reached is always
    /// accepted. A higher one is refused if the layout has changed since `epoch`, when its nodes
    /// were checked for support of that level.
    fn checked_level(&self, to: FeatureLevel, epoch: u64) -> Result<(), CatalogError> {
        match to <= self.level || epoch == self.layout.epoch {
            true => Ok(()),
            false => Err(CatalogError::LayoutChanged),
        }
    }

    pub(super) fn delete_topic(
        &mut self,
        id: &TopicId,
        terms: &[u32],
    ) -> Result<Applied, CatalogError> {
        self.checked_deletion(id)?;
        let topic = self.remove(id).expect("it was checked");
        if legacy::raises_epochs(self.level) {
            self.epoch_floor.pass(&topic.partitions, terms);
        }
        let keys = self.forget_topic(&topic);
        Ok(Applied::TopicDeleted { id: *id, name: topic.name.to_string(), keys })
    }

    /// Removes a permanently deleted topic from the rest of the catalog: share groups, trash and
    /// moves. Returns the keys of its partitions, and then those of their moves' copies.
    pub(super) fn forget_topic(&mut self, topic: &Topic) -> Vec<PartitionKey> {
        self.share_groups.forget_topic(topic.id, self.level);
        self.trash.forget(&topic.id);
        self.forget_moves(&topic.partitions);
        let keys = topic.keys();
        let copies = self.drop_copies(&keys);
        [keys, copies].concat()
    }

    /// Assigns keys to new partitions in these groups. `checked_room` has made sure that there are
    /// enough keys, and that the partitions fit once topics in the trash are purged to make room.
    pub(super) fn give_keys(&mut self, groups: Vec<RaftGroupId>) -> Vec<PartitionPlacement> {
        self.make_room(groups.len());
        let mut key = self.next_key;
        let give = |group| {
            let epoch_base = self.epoch_floor.base_in(group);
            let placement = PartitionPlacement::new(PartitionKey(key), group, epoch_base);
            key += 1;
            placement
        };
        let placements = groups.into_iter().map(give).collect();
        self.next_key = key;
        placements
    }

    fn checked_topic(&self, id: &TopicId) -> Result<&Topic, CatalogError> {
        self.topic_by_id(id).ok_or(CatalogError::UnknownTopic(*id))
    }

    pub(super) fn checked_deletion(&self, id: &TopicId) -> Result<&Topic, CatalogError> {
        let topic = self.checked_topic(id)?;
        topic.check_unprotected("be deleted").map_err(CatalogError::DeletionDisabled)?;
        check_unlocked(topic).map(|()| topic)
    }

    pub(super) fn check_new_id(&self, id: &TopicId) -> Result<(), CatalogError> {
        match id.0 == [0; 16] || self.stored_topic(id).is_some() {
            true => Err(CatalogError::InvalidTopicId(*id)),
            false => Ok(()),
        }
    }

    fn checked_creation(
        &self,
        name: &str,
        id: &TopicId,
        partitions: i32,
        replication_factor: i16,
        config: &BTreeMap<String, String>,
        down: &Down,
    ) -> Result<NewTopic, CatalogError> {
        self.checked_name(name)?;
        self.check_new_id(id)?;
        if !(1..=TOPIC_PARTITIONS_MAX).contains(&partitions) {
            return Err(CatalogError::InvalidPartitions(format!(
                "A topic has 1 to {TOPIC_PARTITIONS_MAX} partitions, not {partitions}."
            )));
        }
        let copies = self.checked_replication_factor(replication_factor, down)?;
        let layout = match down {
            Some(down) => self.layout.with_groups_of(copies, down, self.spares_catalog()),
            None => self.layout.first_with_groups_of(copies),
        };
        let layout = layout.map_err(CatalogError::InvalidReplicationFactor)?;
        let candidates = self.groups_of(layout.as_ref().unwrap_or(&self.layout), copies, down);
        let config = TopicConfig::from_map(config, self.for_all_topics())?;
        let count = partitions as usize;
        check_registry_shape(name, count, &config)?;
        self.checked_room(count)?;
        Ok(NewTopic { count, copies, layout, candidates, config })
    }

    /// Checks a command that creates partitions in the groups that an operator has chosen. Returns
    /// the checked creation, the group of each new partition, and the new layout if groups are
    /// added.
    fn checked_assignment<'a>(
        &self,
        creation: &'a Command,
        targets: &[MoveTarget],
    ) -> Result<(Creation<'a>, Vec<RaftGroupId>, Option<Layout>), CatalogError> {
        let refusal = |why: String| Err(CatalogError::InvalidMove(why));
        let (new, count, topic) = match creation {
            Command::CreateTopic { name, id, partitions, replication_factor, config, down } => {
                let count = *partitions;
                let factor = *replication_factor;
                let new = self.checked_creation(name, id, count, factor, config, down)?;
                (Creation::Topic(name, *id, Box::new(new)), count as usize, id)
            }
            Command::CreatePartitions { id, total, .. } => {
                let (first, count) = self.checked_growth(id, *total)?;
                (Creation::Partitions(*id, first), count, id)
            }
            _ => return refusal("Only new partitions can be assigned.".to_owned()),
        };
        if count != targets.len() || count > MOVES_MAX {
            return refusal(format!(
                "Name the brokers of each new partition, for up to {MOVES_MAX}."
            ));
        }
        let (groups, layout) = self.resolve_new(topic, targets)?;
        Ok((new, groups, layout))
    }

    pub(super) fn checked_name(&self, name: &str) -> Result<(), CatalogError> {
        name::validate(name).map_err(|error| CatalogError::InvalidName(error.to_string()))?;
        if self.topic(name.as_bytes()).is_some() {
            return Err(CatalogError::TopicExists(name.to_owned()));
        }
        match self.colliding(name) {
            None => Ok(()),
            Some(existing) => Err(CatalogError::CollidingName(format!(
                "Topic '{name}' collides with existing topics: {}",
                existing.name
            ))),
        }
    }

    /// The number of replicas that a replication factor stands for.
    pub(super) fn checked_replication_factor(
        &self,
        factor: i16,
        down: &Down,
    ) -> Result<usize, CatalogError> {
        let nodes = self.layout.count_members();
        match usize::try_from(factor) {
            Err(_) if factor == -1 && down.is_none() => {
                return Ok(self.layout.first_copies_default());
            }
            Err(_) if factor == -1 => return Ok(self.copies_default()),
            Ok(copies) if (1..=nodes).contains(&copies) => return Ok(copies),
            _ => {}
        }
        Err(CatalogError::InvalidReplicationFactor(match nodes {
            1 => format!("Replication factor is {factor}: with one node it must be 1, or -1."),
            nodes => format!(
                "Replication factor is {factor}: it must be from 1 to {nodes}, the number of \
                 nodes, or -1."
            ),
        }))
    }

    /// Checks that there is room for `count` more partitions, and that there are keys for them.
    pub(super) fn checked_room(&self, count: usize) -> Result<(), CatalogError> {
        let present = self.partition_count();
        if present + count > PARTITIONS_MAX {
            return Err(CatalogError::TooManyPartitions(format!(
                "All topics together may have {PARTITIONS_MAX} partitions: there are {present}, \
                 and {count} more don't fit. Delete topics that aren't needed."
            )));
        }
        if count > (u32::MAX - self.next_key) as usize {
            return Err(CatalogError::TooManyPartitions(
                "The cluster has made more than four billion partitions in its life and can't \
                 make more."
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns the number of the topic's first new partition, and how many are added.
    fn checked_growth(&self, id: &TopicId, total: i32) -> Result<(i32, usize), CatalogError> {
        let topic = self.checked_topic(id)?;
        topic.check_unprotected("get more partitions").map_err(CatalogError::InvalidPartitions)?;
        let present = topic.partitions.len() as i32;
        let refusal = if total > TOPIC_PARTITIONS_MAX {
            format!("A topic has 1 to {TOPIC_PARTITIONS_MAX} partitions, not {total}.")
        } else if total == present {
            format!("Topic already has {present} partition(s).")
        } else if total < present {
            format!(
                "The topic {} currently has {present} partition(s); {total} would not be an \
                 increase.",
                topic.name
            )
        } else {
            let count = (total - present) as usize;
            self.checked_room(count)?;
            return Ok((present, count));
        };
        Err(CatalogError::InvalidPartitions(refusal))
    }

    /// Checks that a topic can get one more partition, in this group. Returns the partition's
    /// number.
    fn checked_partition_in(&self, id: &TopicId, group: RaftGroupId) -> Result<i32, CatalogError> {
        let partitions = &self.checked_topic(id)?.partitions;
        let is_held =
            self.layout.groups.get(group.0 as usize).is_some_and(|place| !place.nodes.is_empty());
        if !is_held || partitions.iter().any(|partition| partition.group == group) {
            let why =
                format!("Raft group {group} is gone, or has a partition of the topic already.");
            return Err(CatalogError::InvalidPartitions(why));
        }
        Ok(self.checked_growth(id, partitions.len() as i32 + 1)?.0)
    }

    pub(super) fn checked_config(
        &self,
        id: &TopicId,
        changes: &[(String, ConfigChange)],
        replace_all: bool,
    ) -> Result<TopicConfig, CatalogError> {
        let topic = self.checked_topic(id)?;
        let next = topic.config.changed(changes, replace_all, self.for_all_topics())?;
        topic.check_registry_settings(&next)?;
        Ok(self.keep_letter_settings(topic, next, changes, replace_all)?)
    }

    pub(super) fn checked_broker_config(
        &self,
        changes: &[(String, ConfigChange)],
        replace_all: bool,
    ) -> Result<BrokerConfig, CatalogError> {
        let config = self.broker_config.changed(changes, replace_all, self.level)?;
        Ok(self.following_options(config, &BTreeSet::new()))
    }

    fn checked_group_config(
        &self,
        id: &str,
        changes: &[(String, ConfigChange)],
        replace_all: bool,
    ) -> Result<BTreeMap<String, String>, CatalogError> {
        let all = &self.broker_config.consumer_groups;
        Ok(self.group_configs.changed(id, changes, replace_all, all)?)
    }

    fn checked_producer_ids(&self, count: u32) -> Result<(), CatalogError> {
        if !(1..=PRODUCER_IDS_PER_BLOCK_MAX).contains(&count) {
            return Err(CatalogError::InvalidProducerIds(format!(
                "A block has 1 to {PRODUCER_IDS_PER_BLOCK_MAX} producer ids, not {count}."
            )));
        }
        self.next_producer_id.checked_add(i64::from(count)).map(drop).ok_or_else(|| {
            CatalogError::InvalidProducerIds("All producer ids have been given.".to_owned())
        })
    }

    pub(super) fn spares_catalog(&self) -> bool {
        legacy::may_spare_catalog(self.level) && self.layout.spares_catalog()
    }

    /// The number of replicas for a topic that is created without a replication factor.
    pub(crate) fn copies_default(&self) -> usize {
        self.layout.copies_default(self.spares_catalog())
    }

    /// The groups of a layout that may get partitions with this many replicas.
    pub(super) fn groups_of(
        &self,
        layout: &Layout,
        copies: usize,
        down: &Down,
    ) -> Vec<RaftGroupId> {
        let Some(down) = down else { return layout.groups_with(copies) };
        let groups = layout.groups_of(copies, down, self.spares_catalog());
        match self.broker_config.journals_per_node() {
            Some(journals) => layout.in_use(groups, copies, journals, &self.loads),
            None => groups,
        }
    }
}
