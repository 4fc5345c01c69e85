//! The thread on each node that checks whether the bucket can be used, and whether the disk is
//! nearly full. It tells the shards both. It also returns the memory of finished packs.
//!
//! A bucket can be used if it has a claim with the cluster's *owner*, the random number that
//! identifies the cluster. A node that was given another bucket than its peers finds no such claim,
//! and so keeps its records on its disk.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::backup::cluster::own::OwnShard;
use crate::bucket::claims;
use crate::bucket::error_log::ErrorLog;
use crate::bucket::link::{NodeBucket, PROBE_TIMEOUT};
use crate::bucket::requests::tell;
use crate::metrics::NodeFacts;
use crate::os::host;
use hutong_bucket::Failure;
use hutong_core::packs::claim_names::{ClaimName, silent_owners};
use hutong_core::shard::boundary::bucket::{BucketEvent, BucketState};
use hutong_core::shard::report::bucket::BucketFacts;

/// How often the bucket's background threads ask the first shard for the state of the cluster.
pub(super) const TICK: Duration = Duration::from_millis(200);

/// The pause between two checks of a bucket that can be used.
const CHECK_PAUSE: Duration = Duration::from_secs(60);

/// The pause between two checks of the disk's free space, or of a bucket that can't be used.
const SHORT_PAUSE: Duration = Duration::from_secs(2);

/// How long a thread may keep the freed memory from which it has built a pack.
const MEMORY_PAUSE: Duration = Duration::from_secs(10);

/// The state of the thread that checks the bucket and the disk's free space.
pub(super) struct BucketWatch {
    pub node: NodeFacts,
    pub link: NodeBucket,
    /// The owner number that this node proposes if it leads a cluster which has none yet.
    pub candidate: u64,
}

/// The result of a check that has found the bucket unusable.
struct FailedCheck {
    /// The state of the bucket that the shards are told.
    state: BucketState,
    why: String,
}

/// Sleeps for `TICK` or longer, until the first shard answers. Returns what that shard knows about
/// the cluster and its bucket.
pub(super) fn next_facts(node: &NodeFacts) -> BucketFacts {
    loop {
        std::thread::sleep(TICK);
        if let Ok(facts) = OwnShard::of(node, 0).facts() {
            return facts;
        }
    }
}

/// Whether a disk is more than 80 % full. As in `df`, the space reserved for root is left out.
fn is_nearly_full(dir: &Path) -> bool {
    nix::sys::statvfs::statvfs(dir).is_ok_and(|disk| {
        let used = disk.blocks().saturating_sub(disk.blocks_free());
        used / 4 > disk.blocks_available()
    })
}

impl BucketWatch {
    /// Checks the bucket and the disk for as long as the process runs.
    pub fn run(&self) {
        let bucket = &self.link.bucket;
        let mut errors = ErrorLog::default();
        if let Err(why) = bucket.probe(PROBE_TIMEOUT) {
            let line = why.to_string();
            errors.log(&line);
            self.link.health().failed_check = Some(line);
        }
        let mut state = BucketState::Unproven;
        let mut next_bucket_check = Instant::now();
        let mut next_disk_check = Instant::now();
        let mut next_memory_return = Instant::now();
        let mut reported = None;
        loop {
            let facts = next_facts(&self.node);
            let report = self.link.report();
            if reported.as_ref() != Some(&report) {
                reported = Some(report.clone());
                tell(&self.node.shards[0], BucketEvent::Health(report));
            }
            if Instant::now() >= next_disk_check {
                next_disk_check = Instant::now() + SHORT_PAUSE;
                if is_nearly_full(&self.node.data_dir) {
                    self.tell_all(|| BucketEvent::DiskIsShort);
                }
            }
            if Instant::now() >= next_memory_return {
                next_memory_return = Instant::now() + MEMORY_PAUSE;
                host::return_freed_memory();
            }
            let Some(owner) = facts.owner else { continue };
            if Instant::now() < next_bucket_check {
                continue;
            }
            let found = match self.check(owner, &facts, state) {
                Ok(()) => BucketState::Ready { owner },
                Err(failed) => {
                    self.note_failure(&failed, &mut errors);
                    failed.state
                }
            };
            let is_ready = found == BucketState::Ready { owner };
            let pause = if is_ready { CHECK_PAUSE } else { SHORT_PAUSE };
            let backup_interval = Duration::from_millis(facts.config.backup_ms as u64);
            next_bucket_check = Instant::now() + pause.min(backup_interval);
            if found != state {
                state = found;
                self.tell_all(|| BucketEvent::State(found));
                if is_ready {
                    tracing::info!("the bucket {bucket} is ready for the owner {owner:016x}");
                }
            }
        }
    }

    fn tell_all(&self, event: impl Fn() -> BucketEvent) {
        self.node.shards.iter().for_each(|shard| tell(shard, event()));
    }

    /// Checks that the bucket has a claim of this cluster. If so, updates the health that
    /// `hutong cluster status` shows. `before` is the result of the previous check.
    fn check(
        &self,
        owner: u64,
        facts: &BucketFacts,
        before: BucketState,
    ) -> Result<(), FailedCheck> {
        let bucket = &self.link.bucket;
        let all = claims::list(bucket).map_err(|why| {
            // A bucket refuses requests if it was deleted, or if the node's keys were revoked.
            let is_refused = matches!(why.downcast_ref(), Some(Failure::Refused(_)));
            let is_unproven = is_refused || before == BucketState::Unproven;
            let state = if is_unproven { BucketState::Unproven } else { BucketState::Away };
            FailedCheck { state, why: format!("{why:#}") }
        })?;
        let silent_owners = silent_owners(&all, owner);
        let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|name| name.owner == owner);
        if !own.iter().any(ClaimName::is_home) {
            let why = format!(
                "{bucket} has no claim of this cluster. Correct --bucket; if the bucket is lost, \
                 'hutong bucket adopt {bucket} {owner:016x} --by {owner:016x}' begins a new one"
            );
            return Err(FailedCheck { state: BucketState::Unproven, why });
        }
        // This node may have written a claim for the owner that it proposed, and another leader's
        // proposal has won. That claim would protect the packs of a restored cluster for ever. If
        // the deletion fails, the next check tries again.
        let mut needless = others.iter().filter(|name| name.owner == self.candidate);
        let _ = needless.try_for_each(|name| bucket.delete(&name.object()));
        let newest_backup_ms =
            own.iter().rfind(|name| name.is_backup()).map_or(0, ClaimName::time_ms);
        let mut health = self.link.health();
        health.is_ready = true;
        health.failed_check = None;
        health.silent_owners = silent_owners;
        health.backed_up_at_ms = facts.config.backs_up.then_some(newest_backup_ms);
        Ok(())
    }

    /// Logs why the bucket can't be used, and keeps the reason for `hutong cluster status`.
    fn note_failure(&self, failed: &FailedCheck, errors: &mut ErrorLog) {
        let line = format!("records stay on this disk: {}", failed.why);
        errors.log(&line);
        let mut health = self.link.health();
        health.is_ready = false;
        health.failed_check = Some(line);
        if failed.state == BucketState::Unproven {
            health.backed_up_at_ms = None;
        }
    }
}
