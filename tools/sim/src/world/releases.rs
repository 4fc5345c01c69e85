//! Nodes with two different releases, and the rises of the cluster's level. In a cluster that is
//! formed at the floor, each process runs one of the two releases, as long as its data directory
//! allows the older one. A cluster that is formed below the floor stands for old data, and rises to
//! the floor by itself. In both, the operator asks for the newest level at a random time.

use bytes::Bytes;

use crate::base::{Plan, Random, SECOND, ShardAddress};
use crate::kafka::Reply;
use crate::machine::newest_release;
use crate::world::World;
use hutong_core::shard::peers::wire::admin_call::{self, AdminCall};
use hutong_protocol::model::release::{FeatureLevel, PEER_PROTOCOL_OLDEST, Release};

/// How long a requested rise may still be in progress.
const RISE_MAX: u64 = 20 * SECOND;

/// The state of releases and levels.
#[derive(Debug)]
pub struct Releases {
    /// Separate random numbers, so that runs without an older release don't change.
    random: Random,
    /// The level that the cluster is formed at. It is that of the older release, if there is one.
    pub formed: FeatureLevel,
    /// When the operator next asks for the newest level, if it should.
    raise_at: Option<u64>,
    /// The older release isn't started before this time, because a rise may be in progress.
    stays_until: u64,
    /// The latest level at which the cluster was seen.
    seen: FeatureLevel,
}

impl Releases {
    /// The releases and levels for a seed.
    pub fn new(seed: u64, plan: &Plan) -> Releases {
        let mut random = Random::new(seed ^ 0x7265_6c65_6173_6573);
        let formed = match random.below(8) {
            0 => FeatureLevel(1 + random.below(u64::from(FeatureLevel::FLOOR.0 - 1)) as u16),
            1..3 => FeatureLevel::FLOOR,
            _ => FeatureLevel::NEWEST,
        };
        let raise_at = (formed < FeatureLevel::NEWEST).then(|| random.below(plan.faults_for));
        Releases { random, formed, raise_at, stays_until: 0, seen: formed }
    }

    /// Whether there is a later level to rise to.
    pub fn may_rise(&self) -> bool {
        self.formed < FeatureLevel::NEWEST
    }
}

/// The previous release.
fn older_release() -> Release {
    Release { name: "older".into(), protocol: PEER_PROTOCOL_OLDEST, level: FeatureLevel::FLOOR }
}

impl World {
    /// Whether any data directory is marked for a later level than the cluster was formed at.
    pub fn is_any_marked(&self) -> bool {
        self.hosts.iter().any(|host| host.disk.marked() > self.releases.formed)
    }

    /// The release of a node's next process. It is never the older one if a data directory is
    /// marked, or may soon be.
    pub fn next_release(&mut self) -> Release {
        let may_be_older = self.releases.formed == FeatureLevel::FLOOR
            && self.checks.consensus.level() == FeatureLevel::FLOOR
            && self.now >= self.releases.stays_until
            && !self.is_any_marked();
        match may_be_older && self.releases.random.chance(50) {
            true => older_release(),
            false => newest_release(),
        }
    }

    /// The operator's request to raise the level, if it is time for it.
    pub fn next_rise(&mut self) -> Option<(ShardAddress, AdminCall)> {
        let releases = &mut self.releases;
        releases.raise_at.filter(|at| *at <= self.now)?;
        releases.raise_at = Some(self.now + releases.random.around(2 * SECOND));
        releases.stays_until = self.now + RISE_MAX;
        let node = releases.random.below(self.hosts.len() as u64) as usize;
        Some((ShardAddress { node, shard: 0 }, AdminCall::Raise { to: FeatureLevel::NEWEST }))
    }

    /// Decodes the response to a request to raise the level.
    ///
    /// # Errors
    /// If it is invalid, or if the level hasn't risen.
    pub fn raised(&mut self, frame: &Bytes) -> Result<Reply, String> {
        let answer = admin_call::answer(frame.get(4..).unwrap_or_default());
        let answer = answer.map_err(|_| "responses: nonsense in answer to a rise".to_string())?;
        self.trace.event(self.now, &[23], || format!("  the level: {answer:?}"));
        if answer.is_err() {
            return Ok(Reply::RiseRefused);
        }
        self.releases.raise_at = None;
        self.report.counts.rises += 1;
        if self.checks.consensus.level() < FeatureLevel::NEWEST {
            return Err("levels: a rise was acknowledged and never made".into());
        }
        Ok(Reply::Done)
    }

    /// Checks that all nodes are marked once the level has risen, so that none can return to the
    /// older release.
    ///
    /// # Errors
    /// If a node isn't marked.
    pub fn check_level(&mut self) -> Result<(), String> {
        let level = self.checks.consensus.level();
        if level <= self.releases.seen {
            return Ok(());
        }
        self.releases.seen = level;
        for node in self.layout().nodes.keys() {
            let host = &self.hosts[node.0 as usize];
            if !host.is_used_up && host.disk.marked() < level {
                return Err(format!("levels: {level} was decided, and node {node} isn't marked"));
            }
        }
        Ok(())
    }

    /// Checks a shard that begins to serve clients.
    ///
    /// # Errors
    /// If its catalog is below the floor.
    pub fn check_floor(&mut self, place: ShardAddress) -> Result<(), String> {
        let level = self.running(place).expect("it takes a turn").shard.catalog().level();
        if level < FeatureLevel::FLOOR {
            return Err(format!("levels: {place:?} serves clients at level {level}"));
        }
        Ok(())
    }
}
