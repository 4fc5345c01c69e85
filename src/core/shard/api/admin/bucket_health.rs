//! The problems with the bucket that a shard knows of, for `hutong cluster status` and the alert.

use crate::metadata::Catalog;
use crate::shard::api::admin::AdminRequests;
use crate::shard::boundary::bucket::BucketState;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::bucket_fields::BucketHealth;

/// Uploads to the bucket that are more than this many milliseconds late are reported as a problem.
const PACK_DELAY_MS_MAX: u64 = 1_800_000;

impl AdminRequests {
    /// The problems with the bucket that the node's own threads and this shard's Raft groups have
    /// found.
    pub(crate) fn bucket_health(
        &self,
        state: BucketState,
        catalog: &Catalog,
        groups: &RaftGroups,
    ) -> BucketHealth {
        let mut health = self.bucket.clone();
        let logs = || groups.iter().map(|group| &group.log);
        if state == BucketState::None && logs().any(|log| log.needs_bucket(catalog)) {
            health.problems.push("the cluster has a bucket: start this node with --bucket".into());
        }
        let mut lost = logs().flat_map(|log| {
            let all = log.settled.packed.lost.iter();
            all.filter_map(|(number, lost)| {
                Some((log.stores.packs.name(log.id, *number)?, lost.loss))
            })
        });
        if let Some((name, loss)) = lost.next() {
            health.problems.push(format!(
                "the object {name} was found {} in the last half hour ({} lost in all): the log \
                 says what to do, and 'hutong cluster verify' whether it is back",
                loss.name(),
                1 + lost.count()
            ));
        }
        let delays = logs().map(|log| (log.settled.metrics.pack_delay_ms, log.id));
        if let Some((delay_ms, group)) = delays.max()
            && delay_ms > PACK_DELAY_MS_MAX
        {
            health.problems.push(format!(
                "the uploads of Raft group {group} are {} minutes late: see the log",
                delay_ms / 60_000
            ));
        }
        health
    }
}
