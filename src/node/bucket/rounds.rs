//! The thread that maintains the bucket, on the node that leads Raft group 0.
//!
//! The thread works in *rounds*, one in each backup interval. A round writes a claim that lists the
//! objects which the cluster needs, makes an automatic backup, and deletes the garbage.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::backup::Limits;
use crate::backup::cluster::objects;
use crate::backup::cluster::order::{BucketOrder, Maker};
use crate::backup::cluster::own::OwnShard;
use crate::backup::cluster::shards::{AskedShard, Survey};
use crate::bucket::claims::{self, ClaimsIn};
use crate::bucket::error_log::ErrorLog;
use crate::bucket::link::NodeBucket;
use crate::bucket::requests::tell;
use crate::bucket::watch::{TICK, next_facts};
use crate::metrics::NodeFacts;
use crate::os::host;
use hutong_bucket::Bucket;
use hutong_core::metadata::BucketConfig;
use hutong_core::packs::claim_names::ClaimKind;
use hutong_core::packs::claims::{LiveObjects, Objects};
use hutong_core::packs::{Name, collector};
use hutong_core::shard::boundary::bucket::BucketEvent;
use hutong_core::shard::peers::wire::admin_call::AdminCall;

/// How long another node may take to answer a backup's request, or to confirm the settings. Its
/// disk may be very busy.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause after a failed backup or garbage collection doubles with each failure in a row, at
/// most so many times.
const DOUBLINGS_MAX: u32 = 12;

/// This many quick failures in a row of the bucket's backups and garbage collection aren't logged,
/// since Raft groups may still be electing their leaders after a start.
const QUIET_FAILURES: u32 = 2;

/// The folder in the data directory in which an automatic backup prepares its files for upload.
pub(super) const SCRATCH: &str = "bucket-backup";

/// The state of the thread that makes automatic backups, and collects the bucket's garbage.
pub(super) struct Rounds {
    pub node: NodeFacts,
    pub link: NodeBucket,
    /// The size of the objects into which a backup cuts its files.
    pub part_bytes: usize,
    /// The owner number that this node proposes if it leads a cluster which has none yet.
    pub candidate: u64,
}

impl Rounds {
    /// Maintains the bucket whenever this node leads Raft group 0, for as long as the process runs.
    pub fn run(&self) {
        host::lower_thread_priority();
        let mut pause_began: Option<Instant> = None;
        let mut failures = 0;
        let mut errors = ErrorLog::default();
        let mut has_claimed = false;
        loop {
            let facts = next_facts(&self.node);
            if !facts.is_controller {
                self.link.health().failed_round = None;
                continue;
            }
            let interval = Duration::from_millis(facts.config.backup_ms as u64);
            let pause = if failures > 0 { interval.min(TICK * (1 << failures)) } else { interval };
            if pause_began.is_some_and(|since| since.elapsed() < pause) {
                continue;
            }
            let began = Instant::now();
            let is_ready = self.link.health().is_ready;
            let done = match facts.owner {
                None => self.propose_owner(&mut has_claimed),
                Some(owner) if is_ready => self.round(owner, facts.config),
                Some(_) => continue,
            };
            let mut failed_round = None;
            match done {
                Ok(()) => {
                    failures = 0;
                    // After the node has proposed the cluster's owner number, the first backup and
                    // garbage collection follow without a pause.
                    pause_began = facts.owner.is_some().then_some(began);
                }
                Err(why) => {
                    failures = DOUBLINGS_MAX.min(failures + 1);
                    if failures > QUIET_FAILURES || began.elapsed() > TIMEOUT {
                        let line = format!("maintenance of the bucket has failed: {why:#}");
                        errors.log(&line);
                        failed_round = Some(line);
                    }
                    pause_began = Some(Instant::now());
                }
            }
            self.link.health().failed_round = failed_round;
        }
    }

    /// Asks all shards of the cluster about their Raft groups, beginning with those of this node.
    fn survey(&self) -> Result<Survey> {
        let own = (0..self.node.shards.len())
            .map(|shard| AskedShard::own(OwnShard::of(&self.node, shard)));
        let mut shards = Vec::from_iter(own);
        let dialer = self.node.security.tls.dialer();
        for other in self.node.surroundings()?.others {
            let open = |shard| {
                AskedShard::open(&dialer, &other.host, other.port.saturating_add(shard), TIMEOUT)
            };
            let first = open(0);
            let count = first.as_ref().map_or(0, |first| first.hello().shards);
            shards.push(first);
            shards.extend((1..count).map(open));
        }
        Survey::of(shards)
    }

    /// Writes the first claim of a new or restored cluster, and then proposes the owner number in
    /// that claim to Raft group 0. `has_claimed` keeps a retry from writing a second claim.
    fn propose_owner(&self, has_claimed: &mut bool) -> Result<()> {
        if !*has_claimed {
            let bucket = &self.link.bucket;
            let (_, claim) = self.survey()?.claim()?;
            if claim.has_packs() {
                let objects = claims::objects(bucket)?;
                ensure!(
                    claim.missing_packs(&objects).count() < claim.packs().count(),
                    "{bucket} has none of this cluster's packs: correct --bucket"
                );
            }
            claim.write(bucket, &claims::new_name(self.candidate, ClaimKind::Cluster)?)?;
            *has_claimed = true;
        }
        tell(&self.node.shards[0], BucketEvent::NewOwner(self.candidate));
        Ok(())
    }

    /// Writes the cluster's claim, makes a backup, and collects the garbage. The garbage is
    /// collected even if the backup fails.
    fn round(&self, owner: u64, config: BucketConfig) -> Result<()> {
        let bucket = &self.link.bucket.with_retries();
        let before = claims::list(bucket)?;
        let is_home = before.iter().any(|name| name.owner == owner && name.is_home());
        ensure!(is_home, "{bucket} has lost the claims of this cluster");
        let found = self.survey()?;
        let name = claims::new_name(owner, ClaimKind::Cluster)?;
        let (_, claim) = found.claim()?;
        claim.write(bucket, &name)?;
        let backed_up = if config.backs_up { self.back_up(bucket, config) } else { Ok(()) };
        let collected = claims::objects(bucket).and_then(|objects| {
            let held = claim.into_live_objects();
            report_lost_packs(&found, &held, &objects)?;
            let claims = &mut ClaimsIn(bucket);
            collector::check_alone(claims, owner, &held, &before)?;
            // The round may have taken long, and its settings may have been changed meanwhile.
            let BucketConfig { grace_ms, backs_up, .. } = self.confirmed_settings()?;
            collector::collect(claims, &name, &objects, grace_ms, backs_up)?;
            Ok(())
        });
        match (backed_up.context("no backup was made"), collected) {
            (Err(backup), Err(collector)) => bail!("{backup:#}. Besides, {collector:#}"),
            (backed_up, collected) => backed_up.and(collected),
        }
    }

    /// Waits for a barrier proof that this node's settings have all changes that were made before
    /// this call, and returns them.
    fn confirmed_settings(&self) -> Result<BucketConfig> {
        let shard = OwnShard::of(&self.node, 0);
        let asked_at = shard.facts()?.at;
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            tell(&self.node.shards[0], BucketEvent::WantsBarrierProof);
            if let Some(config) = shard.facts()?.confirmed_after(asked_at) {
                return Ok(config);
            }
            std::thread::sleep(TICK);
        }
        bail!(
            "nothing is deleted there, because no majority of the nodes confirms this node's \
             settings: check the other nodes and the network"
        )
    }

    /// Makes an automatic backup, and logs the damage that it has found in earlier backups.
    fn back_up(&self, bucket: &Bucket, config: BucketConfig) -> Result<()> {
        let order = BucketOrder {
            place: bucket,
            maker: Maker::Node(&self.node, config),
            survey: &|| self.survey(),
            scratch: &self.node.data_dir.join(SCRATCH),
            limits: Limits::default(),
            part_bytes: self.part_bytes,
        };
        let (_, made) = objects::make(&order, &mut |_| ())?;
        for damage in made.damage {
            tracing::warn!("{damage}");
        }
        Ok(())
    }
}

/// Tells the leader of each Raft group which of its packs are missing from the bucket. The leader
/// reports them, and uploads their records again if it can.
fn report_lost_packs(found: &Survey, held: &LiveObjects, objects: &Objects) -> Result<()> {
    for Name { group, number, .. } in held.missing_packs(objects) {
        found.leader(group)?.shard.admin_call(&AdminCall::Lost { group, number })?;
    }
    Ok(())
}
