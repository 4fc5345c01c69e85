//! The size of each topic on a shard. The sizes are returned in parts, with a turn between any two,
//! since a shard may have very many partitions.

use std::collections::BTreeMap;

use crate::shard::Shard;
use crate::shard::log::partitions::PartitionSlot;
use crate::shard::log::settled::Waits;
use hutong_protocol::limits::METRICS_PART_MAX;
use hutong_protocol::model::ids::RaftGroupId;

/// A cursor: the partition with which the next part begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicsFrom {
    group: RaftGroupId,
    slot: u32,
}

impl TopicsFrom {
    /// The cursor for the first part.
    pub const START: TopicsFrom = TopicsFrom { group: RaftGroupId(0), slot: 0 };
}

/// The sums of some partitions, by topic. A topic may be in several parts.
#[derive(Clone, Debug, Default)]
pub struct TopicsPart {
    /// The names of the topics, with their sums.
    pub topics: Vec<(String, TopicSize)>,
    /// How many topics the cluster has in the trash.
    pub trash_topics: usize,
    /// The bytes of the partitions that are in the trash. `topics` doesn't have them.
    pub trash_bytes: u64,
    /// Where the next part begins. `None` if there are no more.
    pub next: Option<TopicsFrom>,
}

/// The sizes of some partitions of one topic, added up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicSize {
    /// The bytes of the partitions' batches in journals and in dense files.
    pub bytes: u64,
    /// The bytes of the partitions' batches in dense files.
    pub settled_bytes: u64,
    /// The settled bytes that no compaction has reached.
    pub dirty_bytes: u64,
    /// The bytes of the batches in the bucket, for the partitions that this node leads.
    pub packed_bytes: u64,
    /// The number of partitions by what their compaction waits for. It is empty unless the topic is
    /// compacted.
    pub waiting: BTreeMap<&'static str, u64>,
}

impl TopicSize {
    /// Adds more partitions of the topic.
    pub fn add(&mut self, other: &TopicSize) {
        self.bytes += other.bytes;
        self.settled_bytes += other.settled_bytes;
        self.dirty_bytes += other.dirty_bytes;
        self.packed_bytes += other.packed_bytes;
        for (what, partitions) in &other.waiting {
            *self.waiting.entry(what).or_default() += partitions;
        }
    }
}

impl Shard {
    /// One part of the sizes of the replicas on this shard, beginning at the cursor `from`.
    pub fn topic_sizes(&self, from: TopicsFrom) -> TopicsPart {
        let mut groups: Vec<_> =
            self.groups.iter().filter(|group| group.log.id >= from.group).collect();
        groups.sort_unstable_by_key(|group| group.log.id);
        let mut places = groups.into_iter().flat_map(|group| {
            let first = if group.log.id == from.group { from.slot } else { 0 };
            (first..group.log.partitions.slot_count() as u32).map(move |slot| (group, slot))
        });
        let mut topics: BTreeMap<&str, TopicSize> = BTreeMap::new();
        let trash = self.cluster.control.catalog.trash();
        let mut trash_bytes = 0;
        for (group, slot) in places.by_ref().take(METRICS_PART_MAX) {
            let Some(partition) = group.log.partitions.get(PartitionSlot(slot)) else { continue };
            let kept = group.log.kept(partition);
            let Some((topic, _)) = self.cluster.control.catalog.live_partition(partition.key)
            else {
                trash_bytes += trash.partition(partition.key).map_or(0, |_| kept.bytes);
                continue;
            };
            let sum = topics.entry(&topic.name).or_default();
            sum.bytes += kept.bytes;
            sum.settled_bytes += kept.settled_bytes;
            sum.dirty_bytes += kept.dirty_bytes;
            sum.packed_bytes += kept.packed_bytes;
            if topic.config.compaction.is_some() {
                *sum.waiting.entry(kept.waits.map_or("nothing", Waits::name)).or_default() += 1;
            }
        }
        TopicsPart {
            topics: topics.into_iter().map(|(name, sum)| (name.to_owned(), sum)).collect(),
            trash_topics: trash.iter().len(),
            trash_bytes,
            next: places.next().map(|(group, slot)| TopicsFrom { group: group.log.id, slot }),
        }
    }
}
