//! Queries about a shard's loads, cache, ACLs and damage, for the node and the simulator.

use crate::metadata::layout::loads::Loads;
use crate::shard::Shard;
use crate::shard::boundary::cache::CacheUse;
use crate::shard::clients::admission::has_acls_and_other_nodes;
use crate::shard::control::reports::Reports;
use crate::shard::peers::wire::repair::JournalPlace;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

impl Shard {
    /// By how many milliseconds this node's clock is ahead. It is 0 unless the clock is far from
    /// those of most other nodes.
    pub fn clock_ahead_ms(&self) -> i64 {
        self.storage.clocks.astray().unwrap_or(0)
    }

    /// The loads of all groups, as far as this shard knows them. Only shard 0 knows sizes and
    /// traffic. Other shards only know the numbers of partitions.
    pub fn loads(&self) -> Loads {
        match &self.control_plane {
            Some(plane) => plane.reports.loads(self.catalog()),
            None => Reports::new(self.config.segment_bytes).loads(self.catalog()),
        }
    }

    /// The loads of all groups, with the limits on where replicas may go.
    pub fn loads_for_replicas(&self) -> Loads {
        self.cluster.loads_for_replicas(self.loads(), self.storage.disk_space)
    }

    /// How much of the journals is in memory.
    pub fn cache_use(&self, now: Time) -> CacheUse {
        self.storage.cache_use(&self.groups, self.released(), now)
    }

    /// Whether ACLs are on in a cluster of several nodes. `None` on all shards but shard 0, and
    /// until the catalog is complete.
    pub fn has_acls_and_other_nodes(&self) -> Option<bool> {
        has_acls_and_other_nodes(&self.config, &self.cluster.control)
    }

    /// The locations of a group's committed entries that are damaged here, and that no other
    /// running node has intact.
    pub fn damaged_everywhere(&self, group: RaftGroupId) -> Vec<JournalPlace> {
        self.storage.repairs.damaged_everywhere(&self.groups, group)
    }

    /// Whether the report of a job on a group's dense files isn't fully processed yet. The manifest
    /// may then lack the damage that the job has found.
    pub fn has_job_reports(&self, group: RaftGroupId) -> bool {
        self.storage.has_job_reports(group)
    }
}
