//! Raises a cluster whose data is older than [`FeatureLevel::FLOOR`].
//!
//! Below that level, shard 0 doesn't publish the catalog. So no shard serves clients or proposes a
//! change, as in any start that waits for group 0. The node takes part in Raft, so that nodes of
//! the previous release keep their majority.
//!
//! Shard 0 raises the level in the steps of `level`, whichever node leads group 0. No data
//! directory is marked unless all nodes run.

use std::time::Duration;

use crate::metadata::{Applied, Catalog, CatalogError, legacy};
use crate::shard::Shard;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::clients::admin::features::obstacles;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;

/// How long nodes may take to connect before one counts as missing.
const CONNECTING: Duration = Duration::from_secs(3);
/// The pause after a rise that has failed.
const PAUSE: Duration = Duration::from_secs(1);
/// How long the result of a rise is waited for. It gets lost if the leader of group 0 does.
const RESULT_MAX: Duration = Duration::from_secs(10);

/// The state of the rise to the floor.
#[derive(Debug)]
pub(crate) struct FloorRise {
    /// From then on, the node no longer expects to rise at once.
    overdue_at: Time,
    /// The last level below the floor that this node was a member at, until the rise is logged.
    from: Option<FeatureLevel>,
    /// When the level is asked for next.
    next_try: Option<Time>,
    /// The last cause of a delay that was logged.
    logged: String,
}

impl FloorRise {
    /// `stored` is the catalog of the checkpoint. If a crash has left it below the floor, the rise
    /// is logged again, since its notes may never have reached the log.
    pub(crate) fn new(stored: &Catalog, node: NodeId, now: Time) -> FloorRise {
        let is_member = stored.layout().nodes.contains_key(&node);
        let from = Some(stored.level()).filter(|level| is_member && *level < FeatureLevel::FLOOR);
        FloorRise { overdue_at: now + CONNECTING, from, next_try: None, logged: String::new() }
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.next_try
    }
}

impl Shard {
    /// Whether the cluster is below the floor, as far as this shard knows.
    pub(crate) fn is_below_floor(&self) -> bool {
        self.control.catalog.level() < FeatureLevel::FLOOR
    }

    /// Whether releases from before the floor may still open the data directory. They can't read
    /// today's checkpoints.
    pub(super) fn is_unmarked(&self) -> bool {
        self.is_below_floor() && self.config.marked_level < FeatureLevel::FLOOR
    }

    /// Whether this shard has waited so long for the floor that other nodes should lead.
    pub(super) fn is_floor_overdue(&self, now: Time) -> bool {
        self.is_below_floor() && self.floor.overdue_at <= now
    }

    /// Raises the cluster to the floor if need be, and logs the outcome. Only a starting shard that
    /// runs group 0 does that.
    pub(super) fn rise_to_floor(&mut self, now: Time) {
        let Some(is_current) = self.groups.get(CATALOG_GROUP).map(RaftGroup::is_current) else {
            return;
        };
        self.floor.next_try.take_if(|at| *at <= now);
        if !self.is_below_floor() {
            self.floor.next_try = None;
            return self.log_rise();
        }
        // The journal of a marked directory may have the rise in an entry that isn't applied yet.
        if !is_current && !self.is_unmarked() {
            return;
        }
        self.floor.from = Some(self.control.catalog.level());
        let missing =
            obstacles(&self.config, &self.control.catalog, &self.peers, FeatureLevel::FLOOR);
        if let Some(missing) = missing {
            if self.is_floor_overdue(now) {
                self.log_delay(format!(
                    "{missing}. Start the nodes that are missing, with release {0} or a later \
                     one. To remove a node that is gone for good, first go back to release {0} \
                     on all others. If most nodes are gone, use 'hutong cluster recover'",
                    FeatureLevel::FLOOR.release()
                ));
            }
        } else if is_current && self.floor.next_try.is_none() {
            self.floor.next_try = Some(now + RESULT_MAX);
            self.upgrade().mark_all(FeatureLevel::FLOOR, CommandWaiter::Floor { at: now }, now);
        }
    }

    /// The rise that began at this time has ended.
    pub(super) fn on_floor_result(&mut self, at: Time, result: &Result<Applied, CatalogError>) {
        let Err(why) = result else { return };
        self.floor.next_try = self.is_below_floor().then_some(at + PAUSE);
        if let CatalogError::HeldUp(why) = why {
            self.log_delay(why.clone());
        }
    }

    fn log_delay(&mut self, why: String) {
        if self.floor.logged == why || !self.is_below_floor() {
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
