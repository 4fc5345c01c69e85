//! Share groups as the catalog knows them: the topics that each reads, and altered start offsets.
//! Their members are in the memory of a coordinator, and their queues in the partitions' journals.
//!
//! Subscriptions and altered offsets are numbered with the catalog's version right after their
//! command. So no number is used twice, and a queue can tell that it is outdated.

use std::collections::BTreeMap;
use std::fmt;

use super::catalog::Catalog;
use super::error::CatalogError;
use hutong_protocol::limits::{
    CONSUMER_GROUP_NAME_BYTES_MAX, SHARE_GROUPS_MAX, SHARE_STARTS_MAX, SHARE_SUBSCRIPTIONS_MAX,
};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_text, read_list};
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::release::FeatureLevel;

/// A change of one share group. Topics and partitions that don't exist are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareChange {
    /// Creates the group if it doesn't exist, and subscribes it to these topics.
    Subscribe(Vec<TopicId>),
    /// Creates and subscribes the group like `Subscribe`, and begins the queues of these partitions
    /// again at these offsets.
    AlterOffsets(Vec<StartOffset>),
    /// Ends the subscriptions to these topics.
    DeleteOffsets(Vec<TopicId>),
    /// Deletes the group. Its settings stay.
    Delete,
}

/// The offset at which a share group must begin to read a partition again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartOffset {
    pub topic: TopicId,
    pub partition: i32,
    pub offset: i64,
}

/// One share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroup {
    /// The version of the catalog in which the group was created.
    pub since: u64,
    pub subscriptions: BTreeMap<TopicId, ShareSubscription>,
}

/// A share group's subscription to one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSubscription {
    /// The subscription's key. Together with a partition's key, it identifies a queue.
    pub key: u64,
    /// How many partitions the topic had when the subscription began. Later partitions are read
    /// from their start.
    pub partitions: i32,
    /// The start offsets that were altered, by partition.
    pub starts: BTreeMap<i32, AlteredStart>,
}

/// An offset at which a share group's queue in a partition was made to begin again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlteredStart {
    /// The catalog's version right after the share group's start offset was altered. A queue that
    /// began at a lower version is outdated.
    pub number: u64,
    pub offset: i64,
}

/// How many share groups there are, with their subscriptions and their altered start offsets.
pub(crate) struct ShareCounts {
    pub groups: usize,
    pub subscriptions: usize,
    pub starts: usize,
}

/// All share groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareGroups {
    groups: BTreeMap<String, ShareGroup>,
    /// The group of each subscription.
    owners: BTreeMap<(TopicId, u64), String>,
    /// How many altered start offsets there are.
    starts: usize,
}

impl ShareGroups {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The group with this id.
    pub fn get(&self, id: &str) -> Option<&ShareGroup> {
        self.groups.get(id)
    }

    /// The ids of all groups, in order.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    /// A group's subscription to a topic.
    pub(crate) fn subscription(&self, id: &str, topic: TopicId) -> Option<&ShareSubscription> {
        self.groups.get(id)?.subscriptions.get(&topic)
    }

    /// The id of the group that has the subscription with this key.
    pub(crate) fn owner(&self, topic: TopicId, key: u64) -> Option<&str> {
        self.owners.get(&(topic, key)).map(String::as_str)
    }

    /// The subscriptions to a topic, each with the id of its share group.
    pub fn readers(&self, topic: TopicId) -> impl Iterator<Item = (&str, &ShareSubscription)> {
        let owners = self.owners.range((topic, 0)..=(topic, u64::MAX));
        owners.filter_map(move |(_, id)| Some((id.as_str(), self.subscription(id, topic)?)))
    }

    /// The numbers that count against the limits.
    pub(crate) fn counts(&self) -> ShareCounts {
        let ShareGroups { groups, owners, starts } = self;
        ShareCounts { groups: groups.len(), subscriptions: owners.len(), starts: *starts }
    }

    /// Ends all subscriptions to a topic that is gone for good. From level 7 on, a group goes with
    /// its last topic. If it has members, their next heartbeat makes it anew.
    pub(super) fn forget_topic(&mut self, topic: TopicId, level: FeatureLevel) {
        let owners = self.owners.range((topic, 0)..=(topic, u64::MAX));
        for id in owners.map(|(_, id)| id.clone()).collect::<Vec<_>>() {
            self.unsubscribe(&id, topic);
            if level >= FeatureLevel::SHARE_GROUPS_END && self.groups[&id].subscriptions.is_empty()
            {
                self.groups.remove(&id);
            }
        }
    }

    /// Transfers all subscriptions to a topic from its old id to its new one.
    pub(super) fn pass_on(&mut self, old: TopicId, new: TopicId) {
        let keys = self.owners.range((old, 0)..=(old, u64::MAX)).map(|((_, key), _)| *key);
        for key in Vec::from_iter(keys) {
            let id = self.owners.remove(&(old, key)).expect("it was just seen");
            let own = &mut self.groups.get_mut(&id).expect("an owner exists").subscriptions;
            let subscription = own.remove(&old).expect("an owner has its subscription");
            own.insert(new, subscription);
            self.owners.insert((new, key), id);
        }
    }

    fn unsubscribe(&mut self, id: &str, topic: TopicId) {
        if let Some(old) =
            self.groups.get_mut(id).and_then(|group| group.subscriptions.remove(&topic))
        {
            self.owners.remove(&(topic, old.key));
            self.starts -= old.starts.len();
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, &self.groups, |out, (id, group)| {
            put_text(out, id);
            out.extend(group.since.to_le_bytes());
            put_list(out, &group.subscriptions, |out, (topic, subscription)| {
                out.extend(topic.0);
                out.extend(subscription.key.to_le_bytes());
                out.extend(subscription.partitions.to_le_bytes());
                put_list(
                    out,
                    &subscription.starts,
                    |out, (partition, AlteredStart { number, offset })| {
                        out.extend(partition.to_le_bytes());
                        out.extend(number.to_le_bytes());
                        out.extend(offset.to_le_bytes());
                    },
                );
            });
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<ShareGroups, DecodeError> {
        let start = |reader: &mut Reader<'_>| {
            Ok((reader.i32()?, AlteredStart { number: reader.u64()?, offset: reader.i64()? }))
        };
        let subscription = |reader: &mut Reader<'_>| {
            let topic = reader.topic_id()?;
            let key = reader.u64()?;
            let partitions = reader.i32()?;
            let starts = read_list(reader, SHARE_STARTS_MAX, start)?;
            Ok((topic, ShareSubscription { key, partitions, starts }))
        };
        let groups = read_list(reader, SHARE_GROUPS_MAX, |reader| {
            let id = reader.text(CONSUMER_GROUP_NAME_BYTES_MAX)?.to_owned();
            let since = reader.u64()?;
            let subscriptions = read_list(reader, SHARE_SUBSCRIPTIONS_MAX, subscription)?;
            Ok((id, ShareGroup { since, subscriptions }))
        })?;
        let mut all = ShareGroups { groups, ..ShareGroups::default() };
        for (id, group) in &all.groups {
            for (topic, subscription) in &group.subscriptions {
                all.owners.insert((*topic, subscription.key), id.clone());
                all.starts += subscription.starts.len();
            }
        }
        Ok(all)
    }
}

impl Catalog {
    /// The share groups with their subscriptions.
    #[inline]
    pub fn share_groups(&self) -> &ShareGroups {
        &self.share_groups
    }

    pub(super) fn checked_share_change(
        &self,
        id: &str,
        change: &ShareChange,
    ) -> Result<(), CatalogError> {
        let starts = match change {
            ShareChange::AlterOffsets(starts) => &starts[..],
            ShareChange::Subscribe(_) => &[],
            ShareChange::DeleteOffsets(_) | ShareChange::Delete => return Ok(()),
        };
        let all = &self.share_groups;
        let groups = all.groups.len() + usize::from(all.get(id).is_none());
        let topics =
            change.topics().into_iter().filter(|topic| all.subscription(id, *topic).is_none());
        let starts = starts.iter().filter(|StartOffset { topic, partition, .. }| {
            all.subscription(id, *topic).is_none_or(|known| !known.starts.contains_key(partition))
        });
        let counts = [
            ("share groups", groups, SHARE_GROUPS_MAX),
            ("subscriptions", all.owners.len() + topics.count(), SHARE_SUBSCRIPTIONS_MAX),
            ("altered start offsets", all.starts + starts.count(), SHARE_STARTS_MAX),
        ];
        match counts.into_iter().find(|(_, count, max)| count > max) {
            None => Ok(()),
            Some((what, _, max)) => Err(CatalogError::TooManyQueues(format!(
                "A cluster may have {max} {what}: delete share groups that aren't used."
            ))),
        }
    }

    /// Carries out a change that was checked. Its topics may have gone into the trash since it was
    /// proposed. The change is reported as done, so it also applies to those topics, in case they
    /// are restored.
    pub(super) fn change_share_group(&mut self, id: &str, change: &ShareChange) {
        let version = self.version;
        match change {
            ShareChange::Subscribe(topics) => self.subscribe(id, topics),
            ShareChange::AlterOffsets(starts) => {
                self.subscribe(id, &change.topics());
                for StartOffset { topic, partition, offset } in starts {
                    let count =
                        self.stored_topic(topic).map_or(0, |found| found.partitions.len() as i32);
                    let all = &mut self.share_groups;
                    let own =
                        all.groups.get_mut(id).and_then(|group| group.subscriptions.get_mut(topic));
                    if let Some(own) = own
                        && (0..count).contains(partition)
                    {
                        let old = own
                            .starts
                            .insert(*partition, AlteredStart { number: version, offset: *offset });
                        all.starts += usize::from(old.is_none());
                    }
                }
            }
            ShareChange::DeleteOffsets(topics) => {
                topics.iter().for_each(|topic| self.share_groups.unsubscribe(id, *topic));
            }
            ShareChange::Delete => {
                let all = &mut self.share_groups;
                let own =
                    all.get(id).into_iter().flat_map(|group| group.subscriptions.keys().copied());
                own.collect::<Vec<_>>().into_iter().for_each(|topic| all.unsubscribe(id, topic));
                all.groups.remove(id);
            }
        }
    }

    fn subscribe(&mut self, id: &str, topics: &[TopicId]) {
        let sizes = topics.iter().filter_map(|topic| self.stored_topic(topic));
        let sizes: Vec<_> = sizes.map(|topic| (topic.id, topic.partitions.len() as i32)).collect();
        let key = self.version;
        let all = &mut self.share_groups;
        let new = || ShareGroup { since: key, subscriptions: BTreeMap::new() };
        let group = all.groups.entry(id.to_owned()).or_insert_with(new);
        for (topic, partitions) in sizes {
            group.subscriptions.entry(topic).or_insert_with(|| {
                all.owners.insert((topic, key), id.to_owned());
                ShareSubscription { key, partitions, starts: BTreeMap::new() }
            });
        }
    }
}

impl ShareChange {
    /// The topics that the change names, each once.
    pub(crate) fn topics(&self) -> Vec<TopicId> {
        let mut topics = match self {
            ShareChange::Subscribe(topics) | ShareChange::DeleteOffsets(topics) => topics.clone(),
            ShareChange::AlterOffsets(starts) => starts.iter().map(|start| start.topic).collect(),
            ShareChange::Delete => Vec::new(),
        };
        topics.sort_unstable();
        topics.dedup();
        topics
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let put_topics = |out: &mut Vec<u8>, tag: u8, topics: &[TopicId]| {
            out.push(tag);
            put_list(out, topics, |out, topic| out.extend(topic.0));
        };
        match self {
            ShareChange::Subscribe(topics) => put_topics(out, 1, topics),
            ShareChange::AlterOffsets(starts) => {
                out.push(2);
                put_list(out, starts, |out, StartOffset { topic, partition, offset }| {
                    out.extend(topic.0);
                    out.extend(partition.to_le_bytes());
                    out.extend(offset.to_le_bytes());
                });
            }
            ShareChange::DeleteOffsets(topics) => put_topics(out, 3, topics),
            ShareChange::Delete => out.push(4),
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<ShareChange, DecodeError> {
        let topics =
            |reader: &mut Reader<'_>| read_list(reader, SHARE_SUBSCRIPTIONS_MAX, Reader::topic_id);
        let start = |reader: &mut Reader<'_>| {
            Ok(StartOffset {
                topic: reader.topic_id()?,
                partition: reader.i32()?,
                offset: reader.i64()?,
            })
        };
        Ok(match reader.u8()? {
            1 => ShareChange::Subscribe(topics(reader)?),
            2 => ShareChange::AlterOffsets(read_list(reader, SHARE_STARTS_MAX, start)?),
            3 => ShareChange::DeleteOffsets(topics(reader)?),
            4 => ShareChange::Delete,
            tag => return Err(DecodeError::UnknownTag { what: "change of a share group", tag }),
        })
    }
}

impl fmt::Display for ShareChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ShareChange::Subscribe(_) => "subscribe share group",
            ShareChange::AlterOffsets(_) => "alter the offsets of share group",
            ShareChange::DeleteOffsets(_) => "delete the offsets of share group",
            ShareChange::Delete => "delete share group",
        })
    }
}
