//! Whether a shard is ready, for `/ready`.

use crate::shard::Shard;
use crate::shard::boundary::state::State;
use crate::shard::replication::RaftGroup;
pub use crate::shard::replication::counting::Uncounted;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, shard_of_group};

/// Everything that can keep a shard from being ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Whether the shard accepts requests from clients.
    pub serving: bool,
    /// How many groups refuse records because the disk is full.
    pub groups_full: usize,
    /// The groups that this node should hold, and whose replicas here don't count for a majority,
    /// with the reason.
    pub uncounted: Vec<(RaftGroupId, Uncounted)>,
}

impl Shard {
    /// Whether this node serves no clients, because its catalog stays behind that of another node.
    pub fn is_out_of_date(&self) -> bool {
        self.cluster.view.overview.out_of_date.contains(&self.config.node)
    }

    /// Why this node's replica wouldn't help its group to keep a majority if another node stopped.
    /// `None` if it would. There is also a reason if the replica has all entries, but couldn't
    /// receive further ones after that stop.
    fn unready(&self, id: RaftGroupId) -> Option<Uncounted> {
        let Some(group) = self.groups.get(id) else { return Some(Uncounted::Missing) };
        // A missing link only counts if the other replica is in sync. A replica that is out of sync
        // makes its own node unready, and must not take all other nodes out of a load balancer.
        let mut unlinked = group.unlinked(self.clients.connections.now());
        let reasons = [
            (group.disk_hangs(), Uncounted::DiskHangs),
            (unlinked.any(|node| self.cluster.view.is_in_sync(id, node)), Uncounted::Unlinked),
            (id == CATALOG_GROUP && self.is_out_of_date(), Uncounted::OutOfDate),
        ];
        group.uncounted().or(reasons.into_iter().find_map(|(holds, why)| holds.then_some(why)))
    }

    /// Whether this shard serves, and whether its replicas count for their groups' majorities.
    pub fn readiness(&self) -> Readiness {
        let config = &self.config;
        let mut uncounted = Vec::new();
        // A shard without a layout doesn't serve, so it needs no further reason.
        if self.groups.get(CATALOG_GROUP).is_some_and(RaftGroup::is_current)
            && self.cluster.control.is_below_floor()
        {
            uncounted.push((CATALOG_GROUP, Uncounted::BelowFloor));
        } else if let Some(layout) = self.cluster.control.layout() {
            for id in (0..layout.groups.len() as u32).map(RaftGroupId) {
                if shard_of_group(id, config.shards) == config.shard
                    && layout.holders(id).contains(&config.node)
                {
                    uncounted.extend(self.unready(id).map(|why| (id, why)));
                }
            }
        }
        Readiness {
            serving: self.state == State::Serving,
            groups_full: self
                .groups
                .iter()
                .filter(|group| group.log.suffers_from_full_disk())
                .count(),
            uncounted,
        }
    }
}
