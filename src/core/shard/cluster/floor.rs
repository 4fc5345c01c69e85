//! Upgrades a cluster whose feature level is below the *floor*, [`FeatureLevel::FLOOR`]. That is
//! the lowest level at which this release serves clients.
//!
//! Below the floor, shard 0 doesn't publish the catalog. So no shard serves clients or proposes a
//! change, as in any start that waits for group 0. The node does take part in Raft, so that nodes
//! of the previous release keep their majority.
//!
//! Shard 0 raises the level by the two phases in `level`, even if another node leads group 0. No
//! data directory is marked for the new level unless all nodes run.

use std::time::Duration;

use crate::metadata::{Applied, Catalog, CatalogError, legacy};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::cluster::catalog_control::{CatalogControl, CommandWaiter};
use crate::shard::cluster::level::{Upgrade, obstacles};
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;

/// How long nodes may take to connect before one counts as missing.
const CONNECTING: Duration = Duration::from_secs(3);
/// The pause after a failed attempt to raise the level.
const PAUSE: Duration = Duration::from_secs(1);
/// How long to wait for the result of an attempt. It never comes if group 0 loses its leader.
const RESULT_MAX: Duration = Duration::from_secs(10);

/// The state of raising the cluster's feature level to the floor.
#[derive(Debug)]
pub(crate) struct FloorRise {
    /// If the level is still below the floor at this time, the node logs why, and hands its
    /// leaderships to other nodes.
    overdue_at: Time,
    /// The level below the floor from which the cluster is raised. It is cleared once that is
    /// logged.
    from: Option<FeatureLevel>,
    /// When the next attempt to raise the level may begin.
    next_try: Option<Time>,
    /// The last cause of a delay that was logged.
    logged: String,
}

impl FloorRise {
    /// `stored` is the catalog of the checkpoint. After a crash, it may be below the floor although
    /// the level was raised. The upgrade is then logged again, since its lines may have been lost.
    pub(crate) fn new(stored: &Catalog, node: NodeId, now: Time) -> FloorRise {
        let is_member = stored.layout().nodes.contains_key(&node);
        let from = Some(stored.level()).filter(|level| is_member && *level < FeatureLevel::FLOOR);
        FloorRise { overdue_at: now + CONNECTING, from, next_try: None, logged: String::new() }
    }

    /// Whether this shard has waited so long for the floor that other nodes should lead.
    pub(crate) fn is_overdue(&self, control: &CatalogControl, now: Time) -> bool {
        control.is_below_floor() && self.overdue_at <= now
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.next_try
    }
}

impl CatalogControl {
    /// Whether the cluster is below the floor, as far as this shard knows.
    pub(crate) fn is_below_floor(&self) -> bool {
        self.catalog.level() < FeatureLevel::FLOOR
    }

    /// Whether the data directory isn't marked for the floor yet, so that older releases may still
    /// open it. Those can't read the checkpoints that this release writes.
    pub(crate) fn is_unmarked(&self, config: &ShardConfig) -> bool {
        self.is_below_floor() && config.marked_level < FeatureLevel::FLOOR
    }
}

impl Upgrade<'_> {
    /// Raises the cluster to the floor if need be, and logs the outcome. Only a starting shard that
    /// runs group 0 does that.
    pub(crate) fn rise_to_floor(&mut self, now: Time) {
        let Some(is_current) = self.groups.get(CATALOG_GROUP).map(RaftGroup::is_current) else {
            return;
        };
        self.floor.next_try.take_if(|at| *at <= now);
        if !self.control.is_below_floor() {
            self.floor.next_try = None;
            return self.log_rise();
        }
        // If the directory is already marked, an entry that isn't applied yet may raise the level.
        // So wait until group 0 has caught up.
        if !is_current && !self.control.is_unmarked(self.config) {
            return;
        }
        self.floor.from = Some(self.control.catalog.level());
        let missing =
            obstacles(self.config, &self.control.catalog, self.peers, FeatureLevel::FLOOR);
        if let Some(missing) = missing {
            if self.floor.is_overdue(self.control, now) {
                self.log_delay(format!(
                    "{missing}. Start the nodes that are missing, with release {0} or a later \
                     one. To remove a node that is gone for good, first go back to release {0} \
                     on all others. If most nodes are gone, use 'hutong cluster recover'",
                    FeatureLevel::FLOOR.release()
                ));
            }
        } else if is_current && self.floor.next_try.is_none() {
            self.floor.next_try = Some(now + RESULT_MAX);
            self.mark_all(FeatureLevel::FLOOR, CommandWaiter::Floor { at: now }, now);
        }
    }

    /// Handles the result of the attempt to raise the level that began at the time `at`.
    pub(crate) fn on_floor_result(&mut self, at: Time, result: &Result<Applied, CatalogError>) {
        let Err(why) = result else { return };
        self.floor.next_try = self.control.is_below_floor().then_some(at + PAUSE);
        if let CatalogError::HeldUp(why) = why {
            self.log_delay(why.clone());
        }
    }

    fn log_delay(&mut self, why: String) {
        if self.floor.logged == why || !self.control.is_below_floor() {
            return;
        }
        let line = format!(
            "the cluster is at level {}, and must rise to level {} before this node serves \
             clients: {why}",
            self.control.catalog.level(),
            FeatureLevel::FLOOR
        );
        self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
        self.floor.logged = why;
    }

    fn log_rise(&mut self) {
        let Some(from) = self.floor.from.take() else { return };
        let floor = FeatureLevel::FLOOR;
        let line = format!(
            "the cluster has risen from level {from} to level {floor}: releases before {} can't \
             open its data any more",
            floor.release()
        );
        let lines =
            [line].into_iter().chain(legacy::rise::notes_of_rise(&self.control.catalog, from));
        self.outputs.extend(lines.map(|line| Output::Log { level: LogLevel::Info, line }));
    }
}
