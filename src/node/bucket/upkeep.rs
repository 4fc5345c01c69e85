//! The two threads of a node that look after its bucket.
//!
//! One tells the shards whether the bucket is their cluster's, and whether the disk is short. The
//! other only works beside the leader of group 0: it writes a claim, makes a backup, and collects.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::backup::Limits;
use crate::backup::cluster::objects::{self, Order, Who};
use crate::backup::cluster::own::OwnShard;
use crate::backup::cluster::shards::{Shard, Survey};
use crate::bucket::claims::{self, ClaimsIn};
use crate::bucket::link::{NodeBucket, PROBE_TIMEOUT};
use crate::bucket::requests::tell;
use crate::config::Config;
use crate::data_dir::random;
use crate::metrics::NodeFacts;
use crate::os::host;
use hutong_bucket::Failure;
use hutong_core::packs::claim_names::{ClaimKind, ClaimName, silent_owners};
use hutong_core::packs::{Name, collector};
use hutong_core::shard::boundary::bucket::{BucketEvent, BucketState};
use hutong_core::shard::peers::visit::Visit;
use hutong_core::shard::report::bucket::BucketFacts;
use hutong_protocol::model::release::FeatureLevel;

const TICK: Duration = Duration::from_millis(200);

/// The pause between two listings of claims, and before a failed backup is tried again.
const CHECK_PAUSE: Duration = Duration::from_secs(60);

/// The pause between two looks at the disk, or at a bucket that can't be used.
const SHORT_PAUSE: Duration = Duration::from_secs(2);

/// How long another node may take for an answer. Its disk may have little to spare.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The folder in the data directory in which a backup's journals are finished.
const SCRATCH: &str = "bucket-backup";

#[derive(Clone)]
struct Upkeep {
    node: NodeFacts,
    link: NodeBucket,
    part_bytes: usize,
    /// The owner that this node proposes, if it leads a cluster that has none.
    candidate: u64,
}

/// Starts the threads, if the node has a bucket.
pub(crate) fn start(node: &NodeFacts, config: &Config) -> Result<()> {
    // A backup may have been cut off.
    let _ = std::fs::remove_dir_all(node.data_dir.join(SCRATCH));
    let Some(link) = node.bucket.clone() else { return Ok(()) };
    let (part_bytes, candidate) = (config.memory.packs.pack / 2, u64::from_ne_bytes(random()?));
    let upkeep = Upkeep { node: node.clone(), link, part_bytes, candidate };
    for (name, work) in
        [("bucket-watch", Upkeep::watch as fn(&Upkeep)), ("bucket-backup", Upkeep::lead)]
    {
        let (upkeep, thread) = (upkeep.clone(), std::thread::Builder::new().name(name.into()));
        thread.spawn(move || work(&upkeep)).context("can't start a thread for the bucket")?;
    }
    Ok(())
}

/// Whether a disk is 80 % full as `df` counts, which leaves out the space that is kept for root.
fn is_short(dir: &std::path::Path) -> bool {
    nix::sys::statvfs::statvfs(dir)
        .is_ok_and(|it| it.blocks().saturating_sub(it.blocks_free()) / 4 > it.blocks_available())
}

/// Logs a problem, unless it is the last one again. Returns the line.
fn complain(last: &mut Option<(Instant, String)>, line: String) -> String {
    let is_news = |(at, told): &(Instant, String)| {
        at.elapsed() > if *told == line { 10 * CHECK_PAUSE } else { CHECK_PAUSE }
    };
    if last.as_ref().is_none_or(is_news) {
        tracing::error!("{line}");
        *last = Some((Instant::now(), line.clone()));
    }
    line
}

impl Upkeep {
    /// The first shard's facts after the next tick at which it knows its cluster.
    fn next_facts(&self) -> BucketFacts {
        loop {
            std::thread::sleep(TICK);
            if let Ok(facts) = OwnShard::of(&self.node, 0).facts() {
                return facts;
            }
        }
    }

    fn tell_all(&self, event: impl Fn() -> BucketEvent) {
        self.node.shards.iter().for_each(|shard| tell(shard, event()));
    }

    fn watch(&self) {
        let (bucket, level) = (&self.link.bucket, FeatureLevel::BUCKETS);
        if self.next_facts().level < level {
            tracing::warn!(
                "--bucket waits for cluster level {level}: run 'hutong cluster upgrade'"
            );
            while self.next_facts().level < level {}
        }
        let (mut state, mut told) = (BucketState::Unproven, None);
        if let Err(why) = bucket.probe(PROBE_TIMEOUT) {
            self.link.health().failed_check = Some(complain(&mut told, why.to_string()));
        }
        let (mut next_check, mut next_measure) = (Instant::now(), Instant::now());
        let mut reported = None;
        loop {
            let (facts, report) = (self.next_facts(), self.link.report());
            if reported.as_ref() != Some(&report) {
                tell(&self.node.shards[0], BucketEvent::Health(reported.insert(report).clone()));
            }
            if Instant::now() >= next_measure {
                next_measure = Instant::now() + SHORT_PAUSE;
                if is_short(&self.node.data_dir) {
                    self.tell_all(|| BucketEvent::DiskIsShort);
                }
            }
            let Some(owner) = facts.owner.filter(|_| Instant::now() >= next_check) else {
                continue;
            };
            let found = self.check(owner, &facts, state).unwrap_or_else(|(found, why)| {
                let line = complain(&mut told, format!("records stay on this disk: {why}"));
                let mut health = self.link.health();
                (health.is_ready, health.failed_check) = (false, Some(line));
                health.backed_up_at_ms.take_if(|_| found == BucketState::Unproven);
                found
            });
            let is_ready = found == BucketState::Ready { owner };
            let pause = if is_ready { CHECK_PAUSE } else { SHORT_PAUSE };
            next_check =
                Instant::now() + pause.min(Duration::from_millis(facts.config.backup_ms as u64));
            if std::mem::replace(&mut state, found) != found {
                self.tell_all(|| BucketEvent::State(found));
                if is_ready {
                    tracing::info!("the bucket {bucket} is ready for the owner {owner:016x}");
                }
            }
        }
    }

    /// Looks for a claim of the cluster. A node with another bucket than the others finds none.
    fn check(
        &self,
        owner: u64,
        facts: &BucketFacts,
        before: BucketState,
    ) -> Result<BucketState, (BucketState, String)> {
        let bucket = &self.link.bucket;
        let away = if before == BucketState::Unproven { before } else { BucketState::Away };
        let all = claims::list(bucket).map_err(|why| {
            // A bucket that was deleted refuses, and so does one whose keys are gone.
            let is_refused = matches!(why.downcast_ref(), Some(Failure::Refused(_)));
            (if is_refused { BucketState::Unproven } else { away }, format!("{why:#}"))
        })?;
        let silent_owners = silent_owners(&all, owner);
        let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.owner == owner);
        if !own.iter().any(ClaimName::is_home) {
            let why = format!(
                "{bucket} has no claim of this cluster. Correct --bucket; if the bucket is lost, \
                 'hutong bucket adopt {bucket} {owner:016x} --by {owner:016x}' begins a new one"
            );
            return Err((BucketState::Unproven, why));
        }
        // Another leader's candidate has won, and these claims would hold a restore's packs for
        // ever. After a failure, the next check tries again.
        let mut needless = others.iter().filter(|it| it.owner == self.candidate);
        let _ = needless.try_for_each(|it| bucket.delete(&it.object()));
        let newest = own.iter().rfind(|name| name.is_backup()).map_or(0, ClaimName::time_ms);
        let mut health = self.link.health();
        (health.is_ready, health.failed_check, health.silent_owners) = (true, None, silent_owners);
        health.backed_up_at_ms = facts.config.backs_up.then_some(newest);
        Ok(BucketState::Ready { owner })
    }

    fn lead(&self) {
        host::lower_thread_priority();
        let (mut last, mut failures, mut told, mut has_claimed) = (None::<Instant>, 0, None, false);
        loop {
            let facts = self.next_facts();
            let interval = Duration::from_millis(facts.config.backup_ms as u64);
            let pause = if failures > 0 { interval.min(TICK * (1 << failures)) } else { interval };
            if !facts.is_controller || facts.level < FeatureLevel::BUCKETS {
                self.link.health().failed_round = None;
                continue;
            } else if last.is_some_and(|it| it.elapsed() < pause) {
                continue;
            }
            let (began, is_ready) = (Instant::now(), self.link.health().is_ready);
            let done = match facts.owner {
                None => self.propose_owner(&mut has_claimed).map(|()| None),
                Some(owner) if is_ready => self.round(owner, &facts).map(|()| Some(began)),
                Some(_) => continue,
            };
            failures = if done.is_ok() { 0 } else { 12.min(failures + 1) };
            // After a start, the groups may still be electing their leaders.
            let failure = done.as_ref().err().filter(|_| failures > 2 || began.elapsed() > TIMEOUT);
            let line = failure.map(|why| format!("the upkeep of the bucket has failed: {why:#}"));
            self.link.health().failed_round = line.map(|line| complain(&mut told, line));
            last = done.unwrap_or(Some(Instant::now()));
        }
    }

    /// Asks the shards of this node, and then those of the others.
    fn survey(&self) -> Result<Survey> {
        let own =
            (0..self.node.shards.len()).map(|shard| Shard::own(OwnShard::of(&self.node, shard)));
        let (mut shards, dialer) = (Vec::from_iter(own), self.node.security.tls.dialer());
        for other in self.node.surroundings()?.others {
            let open = |shard| {
                Shard::open(&dialer, &other.host, other.port.saturating_add(shard), TIMEOUT)
            };
            let first = open(0);
            let count = first.as_ref().map_or(0, |first| first.hello().shards);
            shards.extend([first].into_iter().chain((1..count).map(open)));
        }
        Survey::of(shards)
    }

    /// Writes the first claim of a new or a restored cluster, and then proposes its owner.
    fn propose_owner(&self, has_claimed: &mut bool) -> Result<()> {
        if !*has_claimed {
            let (bucket, (_, claim)) = (&self.link.bucket, self.survey()?.claim()?);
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

    fn round(&self, owner: u64, facts: &BucketFacts) -> Result<()> {
        let (bucket, config) = (&self.link.bucket.patient(), facts.config);
        let before = claims::list(bucket)?;
        let is_home = before.iter().any(|it| it.owner == owner && it.is_home());
        ensure!(is_home, "{bucket} has lost the claims of this cluster");
        let found = self.survey()?;
        let (name, (_, claim)) = (claims::new_name(owner, ClaimKind::Cluster)?, found.claim()?);
        claim.write(bucket, &name)?;
        let order = Order {
            place: bucket,
            who: Who::Node(&self.node, config),
            scratch: &self.node.data_dir.join(SCRATCH),
            limits: Limits::default(),
            part_bytes: self.part_bytes,
        };
        let made = config.backs_up.then(|| objects::make(&order, &|| self.survey(), &mut |_| ()));
        for damage in made.iter().flatten().flat_map(|(_, made)| &made.damage) {
            tracing::warn!("{damage}");
        }
        let collect = || {
            let (objects, held) = (claims::objects(bucket)?, claim.into_holdings());
            // The leaders report these, and upload them again if they can.
            for Name { group, number, .. } in held.missing_packs(&objects) {
                found.leader(group)?.0.visit(&Visit::Lost { group, number })?;
            }
            let claims = &mut ClaimsIn(bucket);
            collector::check_alone(claims, owner, &held, &before)?;
            collector::collect(claims, &name, &objects, config.grace_ms, config.backs_up)?;
            anyhow::Ok(())
        };
        match (made.transpose().context("no backup was made"), collect()) {
            (Err(backup), Err(collector)) => bail!("{backup:#}. Besides, {collector:#}"),
            (made, collected) => made.and(collected),
        }
    }
}
