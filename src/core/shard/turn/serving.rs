//! When a shard starts to serve clients, and when it has stopped.

use std::time::Duration;

use crate::shard::Shard;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::cluster::first_settings::OptionsComparison;
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{CATALOG_GROUP, ConnectionId};
use hutong_protocol::model::time::{Now, Time};

/// After a start, how long this node waits until the other groups have leaders, once it has the
/// catalog.
const OTHERS_MAX: Duration = Duration::from_secs(5);

/// How long clients wait for a shard that doesn't serve yet. A start or an election takes less
/// time. After that, clients should ask another node.
pub(crate) const EARLY_CLIENTS_MAX: Duration = Duration::from_secs(1);

/// How long a shard has been unable to serve, and the clients that wait for it.
#[derive(Debug, Default)]
pub(crate) struct Serving {
    /// Until when a starting shard waits for all groups to have leaders, and for its options to
    /// reach the catalog. After that, it serves clients without them.
    pub(super) ready_by: Option<Time>,
    /// Clients that sent requests before this shard could answer, with the times of these requests.
    early_clients: Vec<EarlyClient>,
    /// Since when none of this shard's groups has had a known leader.
    unled_since: Option<Time>,
}

/// A client that waits until the shard serves.
#[derive(Debug)]
struct EarlyClient {
    connection: ConnectionId,
    /// When the client has sent its request.
    since: Time,
}

impl Serving {
    /// Lets a client wait until the shard serves.
    pub(super) fn hold(&mut self, connection: ConnectionId, now: Time) {
        self.early_clients.push(EarlyClient { connection, since: now });
    }

    /// When the client that has waited longest is disconnected.
    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.early_clients.first().map(|client| client.since + EARLY_CLIENTS_MAX)
    }

    /// Notes whether any group of this shard has a known leader.
    #[inline]
    pub(super) fn note_leaders(&mut self, is_led: bool, now: Time) {
        self.unled_since = if is_led { None } else { self.unled_since.or(Some(now)) };
    }

    /// Whether this shard has known no leader for longer than an election takes. It may be cut off
    /// from nodes that do have a leader, so clients that look for one should ask those nodes.
    pub(super) fn is_cut_off(&self, now: Time) -> bool {
        self.unled_since.is_some_and(|since| since + EARLY_CLIENTS_MAX <= now)
    }
}

impl Shard {
    /// Begins to serve clients when everything is ready, and stops when everything is finished.
    pub(crate) fn change_state(&mut self, now: Now) {
        match self.state {
            State::Starting => self.start(now),
            State::Stopping => self.stop(),
            State::Serving => self.offer_options(now),
            State::Stopped => {}
        }
        // Clients that have waited too long are sent away only after the start was tried, so that
        // those which can be served from now on stay.
        let is_late = |client: &EarlyClient| client.since + EARLY_CLIENTS_MAX <= now.time;
        let late = self.serving.early_clients.partition_point(is_late);
        for EarlyClient { connection, .. } in self.serving.early_clients.drain(..late) {
            self.clients.connections.close(connection);
        }
    }

    fn start(&mut self, now: Now) {
        self.upgrade().rise_to_floor(now.time);
        let is_current = self.groups.get(CATALOG_GROUP).is_some_and(RaftGroup::is_current);
        if is_current
            && !self.cluster.control.has_catalog()
            && !self.cluster.control.is_below_floor()
        {
            self.cluster.control.publish(&self.cluster.view, &mut self.groups, &mut self.outputs);
            // Follow the layout now. The next turn may serve clients before its own phase does.
            self.follow_layout(now);
            self.cluster.hurry_gossip();
            // The next turn creates the user of `--bootstrap-user`, and no event may be coming to
            // cause that turn.
            self.again |= self.admission().lacks_first_user();
        }
        if !self.cluster.control.has_catalog()
            || self.config.access.must_enable_acls(&self.cluster.control.catalog)
        {
            return;
        }
        self.offer_options(now);
        if !self.cluster.view.has_others()
            && let Some(mut control) = self.controlling()
        {
            control.poll_growth(now.time);
        }
        // Group 0 is current once it has a leader, but may still lack that leader's last entries.
        // Deletions rely on a node that has stopped to catch up before it serves.
        let to_reach = self.cluster.view.version_to_reach();
        if to_reach.is_none() && self.serving.ready_by.is_none() {
            return;
        }
        let has_caught_up =
            to_reach.is_some_and(|version| self.cluster.control.catalog.version >= version);
        let until = *self.serving.ready_by.get_or_insert(now.time + OTHERS_MAX);
        // A group that is installing a snapshot isn't waited for: its other members serve it.
        let all_current =
            self.groups.iter().all(|group| group.is_current() || group.is_installing())
                && has_caught_up
                && self.cluster.view.is_complete()
                && !self.admission().lacks_first_user()
                && !self.control_plane.as_ref().is_some_and(|plane| plane.growth.is_proposed)
                && !self.cluster.options.is_pending;
        // The wait is limited, so that a group without a majority doesn't block the other groups.
        if all_current || now.time >= until {
            self.state = State::Serving;
            self.divide_budgets();
            self.storage_work().want_proof(now.time);
            for EarlyClient { connection, .. } in std::mem::take(&mut self.serving.early_clients) {
                self.clients.connections.run(connection);
            }
            self.outputs.push_back(Output::Ready);
        }
    }

    fn stop(&mut self) {
        let alone = !self.cluster.view.has_others();
        let is_unmarked = self.cluster.control.is_unmarked(&self.config);
        let done = self.groups.iter().all(|group| {
            let at_rest = if group.log.is_stuck() {
                group.log.journal.writes_in_flight() == 0
            } else if alone {
                group.is_drained()
                    && (is_unmarked
                        || group.log.checkpoint.has_failed()
                        || group.log.applied().end <= group.log.checkpoint.position)
            } else {
                // A node of a cluster doesn't wait for commits before it stops. It learns what the
                // leader has committed meanwhile when it starts again.
                group.following.is_closed() && group.log.journal.writes_in_flight() == 0
            };
            at_rest && group.log.queue.is_empty() && !group.log.checkpoint.is_writing()
        });
        if done {
            self.state = State::Stopped;
            self.outputs.push_back(Output::Stopped);
        }
    }

    /// Proposes the node's options if the catalog lacks them. The shard must have the catalog.
    #[inline]
    fn offer_options(&mut self, now: Now) {
        if self.cluster.must_compare_options(now.time) {
            let OptionsComparison { keeps_more, command } =
                self.cluster_work().compare_options(now);
            self.storage.read_barrier.lacks_options = keeps_more;
            if let Some(command) = command {
                let waiter = CommandWaiter::FirstSettings { at: now.time };
                self.propose_for_option("--set", command, waiter, now);
            }
        }
    }
}
