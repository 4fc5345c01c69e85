//! Sets of partitions, stored as sorted lists that are cheap to intersect.

use hutong_protocol::model::ids::TopicId;

/// One partition of one topic, as the group protocol names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition's number, from 0.
    pub partition: i32,
}

/// A set of partitions, sorted by topic id and then by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionSet(Vec<TopicPartition>);

impl PartitionSet {
    /// The empty set.
    pub const EMPTY: PartitionSet = PartitionSet(Vec::new());

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All partitions, in order.
    pub fn iter(&self) -> impl Iterator<Item = &TopicPartition> {
        self.0.iter()
    }

    /// The partitions of each topic, in order.
    pub fn by_topic(&self) -> impl Iterator<Item = (TopicId, &[TopicPartition])> {
        self.0
            .chunk_by(|partition, next| partition.topic == next.topic)
            .map(|run| (run[0].topic, run))
    }

    /// Whether the partition is one of them.
    pub fn contains(&self, partition: &TopicPartition) -> bool {
        self.0.binary_search(partition).is_ok()
    }

    /// Whether all of them are also in `other`.
    pub(crate) fn is_subset(&self, other: &PartitionSet) -> bool {
        self.len() <= other.len() && self.iter().all(|partition| other.contains(partition))
    }

    /// Whether at least one of them is also in `other`.
    pub fn meets(&self, other: &PartitionSet) -> bool {
        let (few, many) = if self.len() < other.len() { (self, other) } else { (other, self) };
        few.iter().any(|partition| many.contains(partition))
    }

    /// The partitions that are also in `other`.
    pub fn and(&self, other: &PartitionSet) -> PartitionSet {
        self.only(|partition| other.contains(partition))
    }

    /// The partitions that aren't in `other`.
    pub fn minus(&self, other: &PartitionSet) -> PartitionSet {
        self.only(|partition| !other.contains(partition))
    }

    /// The partitions of both sets.
    pub(crate) fn plus(&self, other: &PartitionSet) -> PartitionSet {
        self.iter().chain(other.iter()).copied().collect()
    }

    /// The partitions for which `fits` is true.
    pub fn only(&self, fits: impl Fn(&TopicPartition) -> bool) -> PartitionSet {
        PartitionSet(self.iter().filter(|partition| fits(partition)).copied().collect())
    }
}

/// Sorts the partitions and removes duplicates.
impl FromIterator<TopicPartition> for PartitionSet {
    fn from_iter<I: IntoIterator<Item = TopicPartition>>(partitions: I) -> Self {
        let mut all: Vec<_> = partitions.into_iter().collect();
        if !all.is_sorted() {
            all.sort_unstable();
        }
        all.dedup();
        PartitionSet(all)
    }
}
