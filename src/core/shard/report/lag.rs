//! The data from which the lag of consumer groups is computed: their committed offsets, and where
//! partitions begin and end.
//!
//! Both are returned in parts, with a turn between any two parts. There may be millions of offsets,
//! and a shard does nothing else while it collects a part.

use std::collections::BTreeMap;

use crate::coordinator::{Coordinator, LiveGroup, StoredGroup};
use crate::metadata::Catalog;
use crate::partition::Partition;
use crate::shard::Shard;
use crate::shard::api::consumer_groups::{assigned_partitions, new_partitions};
use crate::shard::boundary::ends::{EndsPart, PartitionEnds};
use crate::shard::log::partitions::PartitionSlot;
use hutong_protocol::limits::METRICS_PART_MAX;
use hutong_protocol::model::ids::{FirstKey, PartitionKey, RaftGroupId};

/// A cursor: where the next part of the committed offsets begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetsFrom {
    raft_group: RaftGroupId,
    consumer_group: String,
    key: FirstKey,
}

impl OffsetsFrom {
    /// The cursor for the first part.
    pub const START: OffsetsFrom =
        OffsetsFrom { raft_group: RaftGroupId(0), consumer_group: String::new(), key: FirstKey(0) };
}

/// Some of the consumer groups that this shard coordinates, with some of their offsets.
#[derive(Clone, Debug, Default)]
pub struct OffsetsPart {
    /// A consumer group with many offsets may be in several parts. Each part has some of its
    /// offsets.
    pub consumer_groups: Vec<ConsumerGroupOffsets>,
    /// The names of the offsets' topics.
    pub topics: Vec<String>,
    /// Where the next part begins. `None` if there are no more.
    pub next: Option<OffsetsFrom>,
}

/// A consumer group with the offsets that it has committed.
#[derive(Clone, Debug)]
pub struct ConsumerGroupOffsets {
    pub id: String,
    pub members: usize,
    pub offsets: Vec<CommittedAt>,
}

/// A partition that a consumer group reads, with the offset that it has committed.
#[derive(Clone, Copy, Debug)]
pub struct CommittedAt {
    pub key: PartitionKey,
    /// The group whose journal has the partition.
    pub group: RaftGroupId,
    /// The index of the partition's topic in `topics`, the list of topics in the same part of the
    /// lag report.
    pub topic: usize,
    pub partition: i32,
    /// `None` if the partition is assigned to a member, but no offset is committed for it.
    pub offset: Option<i64>,
}

impl Shard {
    /// One part of the consumer groups that this shard coordinates, with their offsets, beginning
    /// at the cursor `from`.
    pub fn committed_offsets(&self, from: &OffsetsFrom) -> OffsetsPart {
        let mut part = OffsetsPart::default();
        let mut room = METRICS_PART_MAX;
        for (group, coordinator) in self.groups.coordinators() {
            let raft_group = group.log.id;
            if raft_group < from.raft_group {
                continue;
            }
            let is_first = raft_group == from.raft_group;
            let first = if is_first { from.consumer_group.as_str() } else { "" };
            for (id, stored) in group.log.stores.consumer_groups.groups_from(first) {
                let is_first = is_first && id == from.consumer_group;
                let key = if is_first { from.key } else { FirstKey(0) };
                let members = members_of(coordinator, id, stored);
                let next =
                    part.add(&self.cluster.control.catalog, id, members, stored, key, &mut room);
                if let Some(key) = next {
                    part.next =
                        Some(OffsetsFrom { raft_group, consumer_group: id.to_owned(), key });
                    return part;
                }
            }
        }
        part
    }

    /// Where the partitions of a group begin and end, from a slot on.
    ///
    /// # Errors
    /// The group isn't here. The error has the address of its leader, if there is one.
    pub fn ends(&self, group: RaftGroupId, from: u32) -> Result<EndsPart, Option<(String, u16)>> {
        // A group that is still installing a snapshot has no partitions yet.
        let Some(group) = self.groups.get(group).filter(|group| !group.is_installing()) else {
            let leader = self.cluster.view.leader(group);
            return Err(leader.and_then(|(broker, _)| self.cluster.view.address_for_nodes(broker)));
        };
        let slots = group.log.partitions.slot_count() as u32;
        let until = slots.min(from.saturating_add(METRICS_PART_MAX as u32));
        let partitions = (from..until).filter_map(|at| group.log.partitions.get(PartitionSlot(at)));
        let ends = |partition: &Partition| PartitionEnds {
            log_start: partition.log_start().0,
            high_watermark: partition.records_end().0,
        };
        Ok(EndsPart {
            ends: partitions.map(|partition| (partition.key, ends(partition))).collect(),
            next: (until < slots).then_some(until),
        })
    }
}

impl OffsetsPart {
    /// Adds a consumer group and its offsets from a key on, as long as there is room. Returns the
    /// first key that didn't fit.
    fn add(
        &mut self,
        catalog: &Catalog,
        id: &str,
        members: usize,
        stored: &StoredGroup,
        from: FirstKey,
        room: &mut usize,
    ) -> Option<FirstKey> {
        if *room == 0 {
            return Some(from);
        }
        *room -= 1;
        let mut offsets = Vec::new();
        let mut next = None;
        let committed = stored.offsets.range(from..).take(*room + 1);
        // A new partition without a committed offset counts as read up to offset 0. That stands for
        // its first record, since the lag leaves deleted records out.
        let new = new_partitions(catalog, stored).filter(|key| *key >= from).map(|key| (key, 0));
        let known = committed.map(|(key, committed)| (*key, committed.offset)).chain(new);
        let mut all = BTreeMap::from_iter(known.map(|(key, offset)| (key, Some(offset))));
        let last = all.keys().nth(*room).copied();
        let is_in_part = |key: &FirstKey| *key >= from && last.is_none_or(|last| *key < last);
        for key in assigned_partitions(catalog, stored).filter(is_in_part) {
            all.entry(key).or_default();
        }
        for (key, offset) in all {
            if *room == 0 {
                next = Some(key);
                break;
            }
            *room -= 1;
            // Skip the offsets of deleted topics, which are only removed later.
            let key = catalog.present_key(key);
            let Some((topic, partition)) = catalog.live_partition(key) else { continue };
            if self.topics.last().is_none_or(|last| **last != *topic.name) {
                self.topics.push(topic.name.to_string());
            }
            offsets.push(CommittedAt {
                key,
                group: topic.partitions[partition as usize].group,
                topic: self.topics.len() - 1,
                partition,
                offset,
            });
        }
        self.consumer_groups.push(ConsumerGroupOffsets { id: id.to_owned(), members, offsets });
        next
    }
}

fn members_of(coordinator: &Coordinator, id: &str, stored: &StoredGroup) -> usize {
    match coordinator.group(id) {
        Some(LiveGroup::Classic(group)) => group.members().len(),
        _ => stored.modern().map_or(0, |state| state.members().len()),
    }
}
