//! Whether a shard is ready, for `/ready`.

use crate::journal::page::Page;
pub use crate::shard::replication::counting::Uncounted;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, shard_of_group};

/// Everything that can keep a shard from being ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Whether it accepts requests from clients.
    pub serving: bool,
    /// How many groups refuse records because the disk is full.
    pub groups_full: usize,
    /// The groups that this node should hold, and whose replicas don't count.
    pub uncounted: Vec<(RaftGroupId, Uncounted)>,
}

impl<P: Page> Shard<P> {
    /// Whether this node has stepped back, because its catalog stays behind that of another.
    pub fn is_out_of_date(&self) -> bool {
        self.cluster.overview.out_of_date.contains(&self.config.node)
    }

    /// Whether this shard serves, and whether its replicas count.
    pub fn readiness(&self) -> Readiness {
        let (config, now) = (&self.config, self.connections.now());
        let mut uncounted = Vec::new();
        // A shard without a layout doesn't serve.
        if let Some(layout) = self.control.layout() {
            for id in (0..layout.groups.len() as u32).map(RaftGroupId) {
                if shard_of_group(id, config.shards) == config.shard
                    && layout.holders(id).contains(&config.node)
                {
                    let why = self
                        .groups
                        .get(id)
                        .map_or(Some(Uncounted::Missing), |group| group.unready(now));
                    let is_stale = id == CATALOG_GROUP && self.is_out_of_date();
                    let why = why.or(is_stale.then_some(Uncounted::OutOfDate));
                    uncounted.extend(why.map(|why| (id, why)));
                }
            }
        }
        Readiness {
            serving: self.state == State::Serving,
            groups_full: self.groups.iter().filter(|it| it.log.suffers_from_full_disk()).count(),
            uncounted,
        }
    }
}
