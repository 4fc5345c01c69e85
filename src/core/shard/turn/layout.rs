//! Passes a new layout, and the removal of a Raft group, to each owner that must follow it.

use crate::shard::Shard;
use crate::shard::cluster::layout::FollowedLayout;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Now;

impl Shard {
    /// Makes the groups that a new layout gives to this shard, and connects to its nodes.
    pub(crate) fn follow_layout(&mut self, now: Now) {
        let Some(layout) = self.cluster.control.layout() else { return };
        let level = self.cluster.control.catalog.level();
        let followed = Some(FollowedLayout {
            epoch: layout.epoch,
            has_catalog: self.cluster.control.has_catalog(),
            level,
        });
        if self.cluster.hosted_groups.followed == followed {
            return self.holding().try_again(now.time);
        }
        self.cluster.hosted_groups.followed = followed;
        let layout = layout.clone();
        self.storage.read_barrier.set_alone(
            self.cluster.control.has_catalog() && layout.nodes.keys().eq([&self.config.node]),
        );
        self.upgrade().follow_level(level);
        self.holding().follow(&layout, now.time);
        if self.storage.read_barrier.is_alone() {
            // A node that is alone trusts its own clock, and the clock of a removed node must not
            // correct it.
            self.storage.clocks.forget_all();
            // No other node will send gossip again, so reset what the last gossip said about stale
            // catalogs and failed links.
            self.follow_overview(Default::default(), now.time);
            self.peers.plan_relay_routes(&self.cluster.view.overview, now.time);
        }
    }

    /// Makes the members of the groups led here match the layout, and asks about groups that this
    /// node may no longer belong to. Called with every tick of Raft's clock.
    pub(crate) fn poll_members(&mut self, now: Now) {
        self.holding().note_members();
        self.holding().change_members();
        self.holding().check_for_leavers();
        if self.cluster.hosted_groups.is_ask_due(now.time) {
            if let Some(mut control) = self.controlling() {
                control.note_nodes();
                control.poll_growth(now.time);
                control.poll_balancer(now);
            }
            self.peers.compare_layouts(now.time);
            self.holding().leave_given_up();
            self.holding().ask_for_members();
        }
    }

    /// Deletes the groups that this node no longer belongs to. Called between two turns.
    pub(crate) fn let_go(&mut self) {
        let quiet = |group: &RaftGroupId| {
            self.groups.get(*group).is_none_or(|group| group.log.is_quiet())
                && self.storage.is_quiet(*group)
        };
        let done: Vec<RaftGroupId> =
            self.cluster.hosted_groups.leaving.iter().copied().filter(quiet).collect();
        for group in done {
            self.cluster.hosted_groups.leaving.remove(&group);
            let Some(removed) = self.groups.remove(group) else { continue };
            self.replicating().answer_for(removed);
            self.holding().divide_cache();
            self.apis.fetches.on_truncated(group, Position(0));
            self.apis.consumer_groups.waitlist.on_leader_gone(group);
            self.apis.transactions.waitlist.on_leader_gone(group);
            self.storage.forget(group);
            self.holding().delete(group);
        }
    }
}
