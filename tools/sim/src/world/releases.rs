//! Nodes with two different releases, and the rise of the cluster's level. Each process runs one of
//! the two releases, as long as its data directory allows the older one. The operator asks for the
//! newest level at a random time.

use bytes::Bytes;

use crate::base::{Plan, Random, SECOND, ShardAddress};
use crate::kafka::Reply;
use crate::machine::newest_release;
use crate::world::World;
use hutong_core::shard::peers::kinds::RequestKind;
use hutong_core::shard::peers::visit::{self, Visit};
use hutong_protocol::model::release::{FeatureLevel, Release};

/// How long a requested rise may still be in progress.
const RISE_MAX: u64 = 20 * SECOND;

/// The state of releases and levels.
#[derive(Debug)]
pub struct Releases {
    /// Separate random numbers, so that runs without an older release don't change.
    random: Random,
    /// The level that the cluster is formed at. It is that of the older release, if there is one.
    pub formed: FeatureLevel,
    /// Whether processes may still run the older release that introduced the cluster's first
    /// feature level.
    has_older: bool,
    /// When the operator next asks for the newest level, if it should.
    raise_at: Option<u64>,
    /// The older release isn't started before this time, because a rise may be in progress.
    stays_until: u64,
    /// Whether the cluster was already seen at a later level than the first one.
    has_risen: bool,
}

impl Releases {
    /// The releases and levels for a seed. The first release has no security, and doesn't settle.
    pub fn new(seed: u64, plan: &Plan) -> Releases {
        // Transactions and queues can only begin after the rise.
        let (needs_second, within) = match plan.transactions.is_some() || plan.share_groups > 0 {
            true => (plan.secured, 3 * SECOND),
            false => (plan.secured || plan.settling.dwells, 60 * SECOND),
        };
        let mut random = Random::new(seed ^ 0x7265_6c65_6173_6573);
        let lot = random.below(100);
        // Nothing is promised for failed links beside an older release.
        let is_newest = plan.lasting.cuts_links() && random.chance(70)
            || plan.moves_partitions && random.chance(70);
        let formed = match lot {
            // The release of level 5 already handles failed links, moves and buckets.
            70..88 => FeatureLevel(5),
            _ if is_newest => FeatureLevel::NEWEST,
            ..88 if plan.bucket.is_some() => FeatureLevel::NEWEST,
            0..30 if !needs_second => FeatureLevel::FIRST,
            30..45 => FeatureLevel(2),
            45..60 => FeatureLevel(3),
            88.. => FeatureLevel(4),
            _ => FeatureLevel::NEWEST,
        };
        let raise_at = (formed < FeatureLevel::NEWEST).then(|| random.below(within));
        let has_older = raise_at.is_some();
        Releases { random, formed, has_older, raise_at, stays_until: 0, has_risen: false }
    }

    /// Whether there is a later level to rise to.
    pub fn may_rise(&self) -> bool {
        self.formed < FeatureLevel::NEWEST
    }
}

/// The release that introduced a feature level.
fn release_of(level: FeatureLevel) -> Release {
    match level.0 {
        2 => Release { name: "second".into(), protocol: 8, level },
        3 => Release { name: "third".into(), protocol: 9, level },
        4 => Release { name: "fourth".into(), protocol: 10, level },
        5 => Release { name: "fifth".into(), protocol: 11, level },
        _ => Release::without_levels(),
    }
}

impl World {
    /// Whether any data directory is marked for a later level than the cluster was formed at.
    pub fn is_any_marked(&self) -> bool {
        self.hosts.iter().any(|host| host.disk.marked() > self.releases.formed)
    }

    /// The release of a node's next process. It is never the older one if a data directory is
    /// marked, or may soon be.
    pub fn next_release(&mut self) -> Release {
        let may_be_older = self.releases.has_older
            && self.checks.consensus.level() == self.releases.formed
            && self.now >= self.releases.stays_until
            && !self.is_any_marked();
        match may_be_older && self.releases.random.chance(50) {
            true => release_of(self.releases.formed),
            false => newest_release(),
        }
    }

    /// Returns the nodes whose release doesn't report its clock to the others. If there are any,
    /// the simulated operator goes on with the upgrade, and starts no older release again.
    pub fn upgrade_clockless_nodes(&mut self) -> Vec<usize> {
        let is_clockless = |node: &usize| {
            let mut shards = self.hosts[*node].running();
            shards
                .any(|running| running.shard.config().release.protocol < RequestKind::Clock.since())
        };
        let nodes = Vec::from_iter((0..self.hosts.len()).filter(is_clockless));
        self.releases.has_older &= nodes.is_empty();
        nodes
    }

    /// The operator's request to raise the level, if it is time for it.
    pub fn next_rise(&mut self) -> Option<(ShardAddress, Visit)> {
        let releases = &mut self.releases;
        releases.raise_at.filter(|at| *at <= self.now)?;
        releases.raise_at = Some(self.now + releases.random.around(2 * SECOND));
        releases.stays_until = self.now + RISE_MAX;
        let node = releases.random.below(self.hosts.len() as u64) as usize;
        Some((ShardAddress { node, shard: 0 }, Visit::Raise { to: FeatureLevel::NEWEST }))
    }

    /// Decodes the response to a request to raise the level.
    ///
    /// # Errors
    /// If it is invalid, or if the level hasn't risen.
    pub fn raised(&mut self, frame: &Bytes) -> Result<Reply, String> {
        let answer = visit::answer(frame.get(4..).unwrap_or_default());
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
        if self.releases.has_risen || level <= self.releases.formed {
            return Ok(());
        }
        self.releases.has_risen = true;
        for node in self.layout().nodes.keys() {
            let host = &self.hosts[node.0 as usize];
            if !host.is_used_up && host.disk.marked() < level {
                return Err(format!("levels: {level} was decided, and node {node} isn't marked"));
            }
        }
        Ok(())
    }
}
