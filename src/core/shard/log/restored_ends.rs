//! Lets idempotent producers go on in a topic that has come back from the trash.
//!
//! While the topic was in the trash, another topic may have had its name, and a producer may have
//! used up sequence numbers there. The restored partition then sees a gap, and some clients treat
//! that error as fatal. So the first batch of each producer after a restore may skip sequence
//! numbers. The catalog only knows of a topic's last restore, so that holds after any restore.

use rustc_hash::FxHashMap;

use crate::metadata::Catalog;
use crate::partition::Partition;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// The log end of each of this shard's partitions at the moment when it was restored from the
/// trash.
#[derive(Debug, Default)]
pub(crate) struct RestoredEnds(FxHashMap<PartitionKey, Offset>);

impl RestoredEnds {
    /// Notes the log end of a partition that was just restored, or with `None` that it is gone.
    pub fn note(&mut self, key: PartitionKey, end: Option<Offset>) {
        match end {
            Some(end) => self.0.insert(key, end),
            None => self.0.remove(&key),
        };
    }

    /// Whether a producer whose last batch is at the offset `last` may skip sequence numbers.
    pub fn allows_gap(&self, partition: &Partition, last: Offset, catalog: &Catalog) -> bool {
        let Some((topic, number)) = catalog.stored_partition(partition.key) else { return false };
        let Some(comeback) = catalog.trash().comeback(&topic.id) else { return false };
        match self.0.get(&partition.key) {
            Some(end) => last < *end,
            // The shard has restarted since the restore, so it only knows the Raft term in which
            // the restore happened.
            None => {
                partition.epoch_at(last)
                    <= topic.partitions[number as usize].term_of(comeback.epoch)
            }
        }
    }
}
