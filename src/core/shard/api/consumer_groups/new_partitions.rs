//! Keeps track of the topics that groups read, so that they begin added partitions at the first
//! record.
//!
//! If OffsetFetch returns no offset, a client follows its `auto.offset.reset`, and most clients
//! then skip to the end. So OffsetFetch returns the log start of a *new* partition: one that was
//! added after the group began to read its topic. A group begins to read a topic when a member is
//! assigned one of its partitions, or with its first commit there. Only the topic's number of
//! partitions at that moment is recorded. So adding a partition needs no write for each group, and
//! there is no such write that a consumer's OffsetFetch could overtake.
//!
//! No partition is new to a group that has no offsets in the topic. A group that never commits
//! would otherwise get all the partition's records again at each rebalance.

use std::collections::{BTreeMap, BTreeSet};

use super::{Coordination, Reply, group_of};
use crate::coordinator::classic::Answer;
use crate::coordinator::modern::embedded::{self, CONSUMER};
use crate::coordinator::modern::{ModernState, TopicPartition};
use crate::coordinator::store::ReadTopic;
use crate::coordinator::{ClassicState, StoredGroup};
use crate::metadata::{Catalog, Topic};
use hutong_protocol::model::ids::{FirstKey, RaftGroupId};

/// The partitions that were added after a group began to read their topic, and in which it has no
/// committed offset.
pub(crate) fn new_partitions<'a>(
    catalog: &'a Catalog,
    stored: &'a StoredGroup,
) -> impl Iterator<Item = FirstKey> {
    let topics = stored.topics.iter();
    let topics = topics.filter_map(|(key, read)| Some((topic_of(catalog, *key)?, read)));
    let grown = topics.filter(|(topic, read)| topic.partitions.len() > read.partitions as usize);
    let new = grown.filter(|(topic, _)| has_offsets_in(stored, topic)).flat_map(|(topic, read)| {
        let added = topic.partitions.iter().enumerate().skip(read.partitions as usize);
        added.filter(|(number, _)| read.is_new(*number as i32)).map(|(_, place)| place.first_key)
    });
    new.filter(|key| !stored.offsets.contains_key(key))
}

/// Whether a group has a committed offset in a topic, or one that waits for its transaction.
pub(super) fn has_offsets_in(stored: &StoredGroup, topic: &Topic) -> bool {
    let has_offset = |key| stored.offsets.contains_key(key) || stored.staged.contains_key(key);
    let has_any = !stored.offsets.is_empty() || !stored.staged.is_empty();
    has_any && topic.partitions.iter().any(|place| has_offset(&place.first_key))
}

/// The partitions that are assigned to a group's members.
pub(crate) fn assigned_partitions<'a>(
    catalog: &'a Catalog,
    stored: &'a StoredGroup,
) -> impl Iterator<Item = FirstKey> {
    let classic = stored.classic().into_iter().flat_map(classic_assignments);
    let classic =
        classic.filter_map(|(name, numbers)| Some((catalog.topic(name.as_bytes())?, numbers)));
    let members = stored.modern().into_iter().flat_map(ModernState::members);
    let modern = members.flat_map(|(_, member)| member.current.assigned.by_topic());
    let modern = modern.filter_map(|(id, own)| {
        Some((catalog.topic_by_id(&id)?, Vec::from_iter(own.iter().map(|one| one.partition))))
    });
    classic.chain(modern).flat_map(|(topic, numbers)| {
        let places = numbers.into_iter().filter_map(|number| topic.partitions.get(number as usize));
        places.map(|place| place.first_key)
    })
}

/// The stored note that a group reads a topic, with the topic's number of partitions when it began.
/// `None` if there is none.
pub(super) fn reading<'a>(stored: &'a StoredGroup, topic: &Topic) -> Option<&'a ReadTopic> {
    stored.topics.get(&key_of_topic(topic))
}

/// Those of the partition `numbers` of a topic that are assigned to a group's members.
pub(super) fn assigned_among(
    stored: &StoredGroup,
    topic: &Topic,
    mut numbers: BTreeSet<i32>,
) -> BTreeSet<i32> {
    if let Some(state) = stored.modern() {
        let topic = topic.id;
        numbers.retain(|&partition| state.owner(&TopicPartition { topic, partition }).is_some());
        return numbers;
    }
    let all = stored.classic().into_iter().flat_map(classic_assignments);
    let own = all.filter(|(name, _)| **name == *topic.name).flat_map(|(_, numbers)| numbers);
    own.filter(|number| numbers.contains(number)).collect()
}

/// The topics and partitions that a group stops reading once it has lost its offsets in the `lost`
/// partitions. A topic in which no offset is left is returned with `None`. Otherwise the numbers of
/// its lost partitions that count as newly added are returned, since the group would begin those at
/// their first records again.
pub(super) fn ended_by(
    catalog: &Catalog,
    stored: &StoredGroup,
    lost: &BTreeSet<FirstKey>,
) -> Vec<(FirstKey, Option<i32>)> {
    let mut topics = BTreeMap::new();
    for (topic, number) in
        lost.iter().filter_map(|key| catalog.stored_partition(catalog.present_key(*key)))
    {
        let Some(read) = reading(stored, topic) else { continue };
        let (_, new) = topics.entry(key_of_topic(topic)).or_insert((topic, Vec::new()));
        new.extend(read.is_new(number).then_some(number));
    }
    let is_left = |key: &FirstKey| {
        !lost.contains(key) && (stored.offsets.contains_key(key) || stored.staged.contains_key(key))
    };
    let mut ended = Vec::new();
    for (key, (topic, new)) in topics {
        if topic.partitions.iter().any(|place| is_left(&place.first_key)) {
            ended.extend(new.into_iter().map(|number| (key, Some(number))));
        } else {
            ended.push((key, None));
        }
    }
    ended
}

/// The topics in which a group has offsets or assignments, but which aren't yet recorded as read by
/// it. Each comes with its number of partitions.
pub(super) fn unrecorded(catalog: &Catalog, stored: &StoredGroup) -> Vec<(FirstKey, i32)> {
    let keys = stored.offsets.keys().chain(stored.staged.keys());
    let classic = stored.classic().into_iter().flat_map(classic_assignments);
    let members = stored.modern().into_iter().flat_map(ModernState::members);
    let modern = members.flat_map(|(_, member)| member.current.assigned.by_topic());
    let topics = keys
        .filter_map(|key| topic_of(catalog, *key))
        .chain(classic.filter_map(|(name, _)| catalog.topic(name.as_bytes())))
        .chain(modern.filter_map(|(id, _)| catalog.topic_by_id(&id)));
    unrecorded_among(Some(stored), topics)
}

/// Those of `topics` that aren't yet recorded as read by a group, each with its number of
/// partitions.
fn unrecorded_among<'a>(
    stored: Option<&StoredGroup>,
    topics: impl Iterator<Item = &'a Topic>,
) -> Vec<(FirstKey, i32)> {
    let missing = topics.filter(|topic| stored.is_none_or(|group| reading(group, topic).is_none()));
    let sizes = missing.map(|topic| (key_of_topic(topic), topic.partitions.len() as i32));
    Vec::from_iter(BTreeMap::from_iter(sizes))
}

/// The assignments of a classic group's members, by the names of their topics.
fn classic_assignments(state: &ClassicState) -> impl Iterator<Item = (&str, Vec<i32>)> {
    let consumers = state.members.iter().filter(|_| state.protocol_type == CONSUMER);
    let given = consumers.filter_map(|member| embedded::assignment(&member.assignment));
    given.flat_map(|given| given.partitions)
}

fn topic_of(catalog: &Catalog, key: FirstKey) -> Option<&Topic> {
    catalog.stored_partition(catalog.present_key(key)).map(|(topic, _)| topic)
}

fn key_of_topic(topic: &Topic) -> FirstKey {
    topic.partitions[0].first_key
}

impl Coordination<'_> {
    /// The topics that must be recorded as read by a group if it commits offsets in the partitions
    /// with these `keys`, each with its number of partitions.
    pub(super) fn begun_by(
        &self,
        raft_group: RaftGroupId,
        id: &str,
        keys: impl Iterator<Item = FirstKey>,
    ) -> Vec<(FirstKey, i32)> {
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(id);
        unrecorded_among(stored, keys.filter_map(|key| topic_of(self.catalog, key)))
    }

    /// If `answer` gives a member an assignment, records that its group reads these topics. The
    /// member's next OffsetFetch waits until this is applied, as it does for all earlier decisions.
    pub(super) fn note_assignment(
        &mut self,
        raft_group: RaftGroupId,
        reply: &Reply,
        answer: &Answer,
    ) {
        let catalog = self.catalog;
        let (id, topics) = match (reply, answer) {
            (Reply::Sync(id), Answer::Sync(Ok(synced))) if synced.protocol_type == CONSUMER => {
                let given = embedded::assignment(&synced.assignment).unwrap_or_default();
                let names = given.partitions.into_iter().map(|(name, _)| name);
                (id, Vec::from_iter(names.filter_map(|name| catalog.topic(name.as_bytes()))))
            }
            (Reply::Heartbeat(id), Answer::Heartbeat(Ok(beaten))) => {
                let Some(assigned) = &beaten.assignment else { return };
                (id, assigned.by_topic().filter_map(|(id, _)| catalog.topic_by_id(&id)).collect())
            }
            _ => return,
        };
        let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(id);
        let begun = unrecorded_among(stored, topics.into_iter());
        self.begin_topics(raft_group, id, begun);
    }

    /// Records that a group has begun to read topics. On a full disk nothing is written, and a
    /// later check for expired offsets makes up for it.
    pub(super) fn begin_topics(
        &mut self,
        raft_group: RaftGroupId,
        id: &str,
        begun: Vec<(FirstKey, i32)>,
    ) {
        if !begun.is_empty() && !group_of(self.groups, raft_group).log.refuses_records(0) {
            self.with(raft_group, |coordinator, _| coordinator.begin_topics(id, begun));
        }
    }

    /// Records which topics are read by the consumer groups that have no topics recorded. Such a
    /// group is from before feature level 6, or its last coordinator failed before it could record
    /// any.
    #[cold]
    pub(super) fn find_topics(&mut self, raft_group: RaftGroupId) {
        let catalog = self.catalog;
        self.with(raft_group, |coordinator, context| {
            coordinator.has_found_topics = true;
            for (id, stored) in context.store.groups().filter(|(_, group)| group.topics.is_empty())
            {
                coordinator.begin_topics(id, unrecorded(catalog, stored));
            }
        });
    }
}
