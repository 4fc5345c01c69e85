//! `Storage` owns the work on this shard's disks, and the memory that caches them: retention,
//! checkpoints, settling, repairs and the journal cache. Its code may also change the Raft groups
//! and the peers. It only reads the cluster.
//!
//! - `maintenance`: retention, checkpoints and new segments
//! - `read_barrier`: drives the read barrier that each deletion of records must pass
//! - `time_slices`: splits long maintenance into time slices, over many turns
//! - `trash`: purges deleted topics when their time in the trash is over, or space is needed
//! - `journal_sizes`: fits the journals to the disk, and frees the space of idle journals
//! - `lost_segments`: notices that the first segments of a journal are missing
//! - `cache`: keeps the journal cache within its memory limit
//! - `cache_needs`: finds out which entries of the journal cache are still needed
//! - `settle/`: plans the jobs on dense files, and `settling` runs it for each group
//! - `backup_reads`: turns a backup's failed read into a repair
//! - `work`: what the code here borrows of the shard
//!
//! The repairs of journals are in `shard/repair/`, a lower layer, because a node also needs them
//! before it has a shard.

use std::collections::BTreeMap;

use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::input::DiskSpace;
use crate::shard::log::clocks::Clocks;
use crate::shard::log::read_barrier::ReadBarrier;
use crate::shard::log::retention::Maintenance;
use crate::shard::repair::Repairs;
use crate::shard::storage::cache::CacheMaintenance;
use crate::shard::storage::settle::Scheduler;
use crate::shard::storage::time_slices::TimeSlices;
use crate::shard::storage::trash::EarlyPurges;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

mod backup_reads;
mod cache;
pub(crate) mod cache_needs;
mod journal_sizes;
mod lost_segments;
mod maintenance;
mod read_barrier;
pub(crate) mod settle;
mod settling;
mod time_slices;
mod trash;
pub(crate) mod work;

/// The state of the work on a shard's disks.
pub(crate) struct Storage {
    pub repairs: Repairs,
    /// The scheduler of each Raft group's jobs on dense files.
    settling: BTreeMap<RaftGroupId, Scheduler>,
    /// The size of this node's disk, when it was last measured.
    pub disk_space: Option<DiskSpace>,
    pub maintenance: Maintenance,
    early_purges: EarlyPurges,
    pub cache: CacheMaintenance,
    pub read_barrier: ReadBarrier,
    /// On shard 0: whether the read barrier waits for a confirmation that the turn has yet to ask
    /// the control plane for. The other shards ask by a message.
    pub wants_confirmation: bool,
    pub clocks: Clocks,
    pub time_slices: TimeSlices,
}

impl Storage {
    /// The storage of a shard that has just been opened.
    pub fn new(config: &ShardConfig, scrub_seed: u64, now: Time) -> Storage {
        Storage {
            repairs: Repairs::new(config.scrub_bytes_per_second, scrub_seed, now),
            settling: BTreeMap::new(),
            disk_space: None,
            maintenance: Maintenance::new(now, config.retention_interval),
            early_purges: EarlyPurges::default(),
            cache: CacheMaintenance::new(now),
            read_barrier: ReadBarrier::new(config, now),
            wants_confirmation: false,
            clocks: Clocks::default(),
            time_slices: TimeSlices::default(),
        }
    }

    /// Whether no job on a group's dense files is running.
    pub fn is_quiet(&self, group: RaftGroupId) -> bool {
        self.settling.get(&group).is_none_or(|scheduler| scheduler.is_quiet())
    }

    /// Whether the report of a job on a group's dense files isn't fully processed yet.
    pub fn has_job_reports(&self, group: RaftGroupId) -> bool {
        self.settling.get(&group).is_some_and(Scheduler::has_reports)
    }

    /// Forgets a group that this shard no longer holds.
    pub fn forget(&mut self, group: RaftGroupId) {
        self.repairs.forget(group);
        self.settling.remove(&group);
    }
}
