//! The facts that a shard reports to the node's threads that maintain the bucket.

use crate::metadata::{BucketConfig, Layout};
use crate::shard::Shard;
use crate::shard::peers::hello::Hello;
use hutong_protocol::model::ids::CATALOG_GROUP;
use hutong_protocol::model::time::Time;

/// The cluster as a shard sees it.
#[derive(Clone, Debug)]
pub struct BucketFacts {
    pub hello: Hello,
    pub layout: Layout,
    /// The settings may be out of date, so nothing may be deleted by them. See
    /// [`BucketFacts::confirmed_after`].
    pub config: BucketConfig,
    /// The cluster's owner id in the bucket. Only the shard with group 0 knows it, and knows
    /// whether this node leads that group (`is_controller`).
    pub owner: Option<u64>,
    pub is_controller: bool,
    /// When the shard's last turn began, by its monotonic clock.
    pub at: Time,
    /// The latest moment at which the shard's catalog is known to have been current, by its barrier
    /// proof.
    confirmed_at: Option<Time>,
}

impl BucketFacts {
    /// The settings, if a barrier proof shows that they were current at some moment after
    /// `earlier`, the `at` of an earlier report. `BucketEvent::WantsBarrierProof` asks for such a
    /// proof.
    pub fn confirmed_after(&self, earlier: Time) -> Option<BucketConfig> {
        self.confirmed_at.is_some_and(|at| at > earlier).then_some(self.config)
    }
}

impl Shard {
    /// The cluster's facts for the threads that maintain the bucket. `None` until the shard's
    /// catalog is complete.
    pub fn bucket_facts(&self) -> Option<BucketFacts> {
        let catalog = &self.cluster.control.catalog;
        let first = self.groups.get(CATALOG_GROUP);
        self.cluster.control.has_catalog().then(|| BucketFacts {
            hello: self.peers.hello.clone(),
            layout: catalog.layout().clone(),
            config: catalog.broker_config().bucket,
            owner: first.and_then(|group| group.log.stores.packs.owner),
            is_controller: first.is_some_and(|group| group.log.is_serving()),
            at: self.storage.clocks.own.time,
            confirmed_at: self
                .storage
                .read_barrier
                .proof(self.storage.clocks.own)
                .map(|proof| proof.at()),
        })
    }
}
