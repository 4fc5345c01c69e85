//! Whether a shard is ready, for `/ready`.

use crate::journal::page::Page;
use crate::shard::replication::RaftGroup;
pub use crate::shard::replication::counting::Uncounted;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{RaftGroupId, shard_of_group};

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
    /// Whether this shard serves, and whether its replicas count.
    pub fn readiness(&self) -> Readiness {
        let config = &self.config;
        let mut uncounted = Vec::new();
        // A shard without a layout doesn't serve.
        if let Some(layout) = self.control.layout() {
            for id in (0..layout.groups.len() as u32).map(RaftGroupId) {
                if shard_of_group(id, config.shards) == config.shard
                    && layout.holders(id).contains(&config.node)
                {
                    let why =
                        self.groups.get(id).map_or(Some(Uncounted::Missing), RaftGroup::uncounted);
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
