//! Replaces the cluster's bucket by an empty one. The nodes don't find their claim there, and
//! advise `bucket adopt`, which the simulated operator runs. No node may then delete records from
//! its disk that the new bucket lacks.
//!
//! The old objects are put back when the faults stop, so that all records can be read in the end.

use std::collections::BTreeSet;

use crate::base::SECOND;
use crate::machine::replicas;
use crate::world::World;
use hutong_core::packs::Name;
use hutong_core::shard::boundary::bucket::BucketState;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// A record that only a lost pack had in the bucket, and that a node's process has on its disk.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HeldRecord {
    node: usize,
    /// The number of the node's process, which changes with each restart.
    life: u64,
    key: PartitionKey,
    offset: Offset,
}

/// The loss of a run's bucket.
#[derive(Debug, Default)]
pub struct LostBucket {
    objects: BTreeSet<Name>,
    /// The time at which the simulated operator runs `bucket adopt`.
    pub adopted_at: u64,
    /// The nodes that have noticed the loss.
    warned: BTreeSet<usize>,
    /// The records of lost packs that each node's process had on its disk at the last check.
    held: BTreeSet<HeldRecord>,
}

impl World {
    pub(super) fn replace_bucket(&mut self) {
        let objects = BTreeSet::from_iter(self.checks.packs.objects.keys().copied());
        self.bucket.removed.extend(&objects);
        self.bucket.shelf.claims.clear();
        self.report.bucket.replaced += 1;
        self.trace.event(self.now, &[84], || "bucket: it is replaced by an empty one".into());
        let adopted_at = self.now + self.random.around(2 * SECOND);
        self.bucket.lost = Some(LostBucket { objects, adopted_at, ..LostBucket::default() });
    }

    pub(super) fn check_last_copies(&mut self) -> Result<(), String> {
        let is_loaded = self.is_loaded();
        let Some(lost) = self.bucket.lost.as_mut().filter(|_| is_loaded) else { return Ok(()) };
        let orphans = self.checks.packs.only_in(&lost.objects);
        let before = std::mem::take(&mut lost.held);
        for (node, replica) in replicas(&self.hosts) {
            let host = &self.hosts[node];
            let log = &replica.log;
            if host.running().all(|running| running.shard.config().bucket == BucketState::Unproven)
            {
                lost.warned.insert(node);
            }
            let was_hurt = self.checks.compaction.repaired.contains(&(node, log.id));
            if !lost.warned.contains(&node) || was_hurt || replica.is_installing() {
                continue;
            }
            for &(_, key, offset) in orphans.iter().filter(|(group, ..)| *group == log.id) {
                let is_kept = log
                    .partitions
                    .by_key(key)
                    .is_some_and(|partition| partition.log_start() <= offset);
                let record = HeldRecord { node, life: host.life, key, offset };
                if log.settled.manifest.find(key, offset).is_some() {
                    lost.held.insert(record);
                } else if is_kept && before.contains(&record) {
                    return Err(format!(
                        "packs: node {node} frees offset {offset} of partition key {key}, whose \
                         pack is lost"
                    ));
                }
            }
        }
        Ok(())
    }
}
