//! An empty bucket takes the place of the cluster's. The nodes find no claim there, and advise an
//! adoption, which the operator makes. No node may then free records that no pack has.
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

/// The loss of a run's bucket.
#[derive(Debug, Default)]
pub struct LostBucket {
    objects: BTreeSet<Name>,
    /// When the operator follows the advice.
    pub adopted_at: u64,
    /// The nodes that have noticed the loss.
    warned: BTreeSet<usize>,
    /// The records of lost packs that each process had at the last look.
    held: BTreeSet<(usize, u64, PartitionKey, Offset)>,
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
        let (orphans, before) =
            (self.checks.packs.only_in(&lost.objects), std::mem::take(&mut lost.held));
        for (node, replica) in replicas(&self.hosts) {
            let (host, log) = (&self.hosts[node], &replica.log);
            if host.running().all(|it| it.shard.config().bucket == BucketState::Unproven) {
                lost.warned.insert(node);
            }
            let was_hurt = self.checks.compaction.repaired.contains(&(node, log.id));
            if !lost.warned.contains(&node) || was_hurt || replica.is_filling() {
                continue;
            }
            for &(_, key, offset) in orphans.iter().filter(|(group, ..)| *group == log.id) {
                let is_kept = log.partitions.by_key(key).is_some_and(|it| it.log_start() <= offset);
                if log.settled.manifest.find(key, offset).is_some() {
                    lost.held.insert((node, host.life, key, offset));
                } else if is_kept && before.contains(&(node, host.life, key, offset)) {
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
