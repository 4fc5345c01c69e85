//! Decides which node should lead each group. Leaders are spread over the nodes, and move away from
//! a node before it stops.
//!
//! The first replica of each group should lead it. If another node leads the group, that node
//! transfers the leadership once the first replica is connected and has all entries. A node also
//! transfers its leaderships in these cases:
//!
//! - It is about to stop. Clients then only have to retry once.
//! - Its disk is full or hangs, so it can't append. The other members continue without it, as long
//!   as a majority has room.
//! - Its disk is much slower than those of the other members.
//! - Its catalog is out of date.
//! - It waits for the cluster's feature level to be raised (`floor`).
//!
//! While links between nodes are down, the replica that reaches the most nodes leads the group. So
//! few records must be relayed through other nodes (`peers/relay`).

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use crate::shard::boundary::gossip::Staleness;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use crate::shard::cluster::catalog_control::CatalogControl;
use crate::shard::cluster::view::ClusterView;
use crate::shard::peers::Peers;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::disk_health::{BALANCE_INTERVAL, ReadWatch};
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId};
use hutong_protocol::model::time::Time;

/// How long a node that stops waits until others have taken over its leaderships.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// How long a node that stops keeps running at least, so that its last messages leave before the
/// process ends.
const LAST_WORDS: Duration = Duration::from_millis(20);

/// When the leaders are next checked, and until when a stopping node waits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Leadership {
    next_balance: Time,
    /// When the disks are checked next. They have a timer of their own, since checks in quick
    /// succession would take a busy disk for one that hangs.
    pub(crate) next_disk_check: Time,
    reads: ReadWatch,
    hand_over_until: Option<Time>,
    /// Whether the catalog's group had no leader at the last check.
    lacked_controller: bool,
}

impl Leadership {
    pub(crate) fn new(now: Time) -> Leadership {
        let next = now + BALANCE_INTERVAL;
        Leadership { next_balance: next, next_disk_check: next, ..Leadership::default() }
    }

    /// Checks the leaders soon, because some group may need another one.
    pub(crate) fn check_soon(&mut self) {
        self.next_balance = Time(0);
    }

    /// Whether the catalog can be changed now, or at least after a short election.
    pub(crate) fn can_decide(&self, groups: &RaftGroups) -> bool {
        !self.lacked_controller || groups.hears_controller()
    }
}

/// The parts of the shard that moving leaders needs.
pub(crate) struct Balance<'a> {
    pub node: NodeId,
    pub state: State,
    /// Whether this node can't serve clients because the cluster's feature level is too low.
    pub is_held_up: bool,
    pub control: &'a CatalogControl,
    pub cluster: &'a ClusterView,
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    pub leadership: &'a mut Leadership,
    /// How many disk reads for consumers have finished, or `None` if no read is waiting. A count
    /// that stands still shows that reads hang.
    pub reads_done: Option<u64>,
}

impl Balance<'_> {
    /// Transfers groups to the nodes that should lead them. If this node is about to stop, any
    /// other node will do.
    pub(crate) fn move_leaders(&mut self, now: Time) {
        self.check_space(now);
        if self.state == State::Stopping {
            return self.hand_over(now);
        }
        let checks_disks = self.leadership.next_disk_check <= now;
        if (now < self.leadership.next_balance && !checks_disks) || self.state == State::Stopped {
            return;
        }
        self.leadership.next_balance = now + BALANCE_INTERVAL;
        if checks_disks {
            self.check_disks(now);
        }
        self.leadership.lacked_controller = !self.groups.hears_controller();
        for index in self.groups.indexes() {
            let group = self.groups.at(index);
            if self.cluster.overview.own != Staleness::Current || self.is_held_up {
                // Each shard tells the voters directly that this node is unfit to lead, so that
                // they don't hand the group back. Shard 0's gossip says so, too, but may not get
                // through.
                for node in group.log.replica.voters().iter().filter(|node| **node != self.node) {
                    self.peers.tell_bad_disk(*node, group.log.id, false);
                }
            }
            if group.log.is_serving()
                && let Some(to) = self.better_leader(group, now)
            {
                self.groups.at_mut(index).log.replica.transfer(to);
            }
        }
    }

    /// The node to which this one should hand a group over now, if any.
    fn better_leader(&self, group: &RaftGroup, now: Time) -> Option<NodeId> {
        let own = self.node;
        let id = group.log.id;
        let replica = &group.log.replica;
        let overview = &self.cluster.overview;
        let is_able = |node: &NodeId| {
            self.peers.hears(*node, id, now)
                && replica.voters().contains(node)
                && replica.has_all(*node)
                && group.disk_health.is_healthy(*node, now)
                && !overview.out_of_date.contains(node)
        };
        let unreached = |node: &NodeId| overview.unreached_by(*node).len();
        let best_linked =
            |nodes: &[NodeId]| nodes.iter().copied().filter(is_able).min_by_key(unreached);
        if overview.out_of_date.contains(&own) || self.is_held_up {
            return best_linked(replica.voters());
        }
        let layout = self.control.layout()?;
        let first = layout.first(id)?;
        let holders = layout.holders(id);
        let is_holder = holders.contains(&own);
        // A node that was removed from group 0 and then restarted will never serve. So it must
        // transfer its groups now.
        if self.state != State::Serving && is_holder {
            return None;
        }
        if let Some(node) = best_linked(holders).filter(|node| unreached(node) < unreached(&own)) {
            return Some(node);
        }
        // A full disk is no reason to hand a group over if no majority has room, since another
        // leader couldn't accept records either.
        let has_bad_disk = group.disk_health.has_trouble() && !group.log.space.lacks_majority;
        let must_go = has_bad_disk || !is_holder || !layout.is_member(own);
        // A leader that is being drained doesn't hand over to another drained node, unless its own
        // disk is full, slow or hanging.
        let others =
            holders.iter().filter(|node| must_go && (has_bad_disk || layout.is_member(**node)));
        let able = [first].into_iter().chain(others.copied()).filter(is_able);
        let mut able =
            able.filter(|node| has_bad_disk || !is_holder || unreached(node) <= unreached(&own));
        match group.disk_health.pace.is_slow() {
            // A leader with a slow disk hands over to the member with the most entries, since a
            // member that lacks entries may have a slow disk, too.
            true => able.min_by_key(|node| Reverse(replica.matched(*node))),
            false => able.next(),
        }
    }

    /// Checks the disk of a node that is alone. Such a node can't hand its groups over, so it only
    /// logs what it finds.
    #[cold]
    pub(crate) fn check_only_disk(&mut self, now: Time) {
        self.leadership.next_disk_check = now + BALANCE_INTERVAL;
        let reads_hang = self.leadership.reads.check(self.reads_done);
        let lines = self.groups.iter_mut().filter_map(|group| group.check_disk(reads_hang));
        self.outputs.extend(lines.map(|(level, line)| Output::Log { level, line }));
    }

    /// Tells the members of each group at once when this node's disk is full, because the leader
    /// may have to refuse records.
    fn check_space(&mut self, now: Time) {
        let peers = &mut *self.peers;
        for group in self.groups.iter_mut().filter(|group| !group.is_installing()) {
            if group.must_tell_of_full_disk(now) {
                let replica = &group.log.replica;
                let others = replica.voters().iter().filter(|voter| **voter != replica.node());
                others.for_each(|node| peers.tell_bad_disk(*node, group.log.id, true));
            }
            group.log.space.lacks_majority = group.lacks_majority(now, |node| peers.reaches(node));
        }
    }

    /// Checks the disk health of each group. A node that can't accept records should not lead, and
    /// reports so at each check while the problem lasts. It tells all voters, so that the next
    /// leader already knows, and doesn't hand the group straight back.
    fn check_disks(&mut self, now: Time) {
        self.leadership.next_disk_check = now + BALANCE_INTERVAL;
        let reads_hang = self.leadership.reads.check(self.reads_done);
        for group in self.groups.iter_mut() {
            let is_installing = group.is_installing();
            if !is_installing {
                let lines = [group.check_disk(reads_hang), group.check_pace(now)];
                let lines = lines.into_iter().flatten();
                self.outputs.extend(lines.map(|(level, line)| Output::Log { level, line }));
                group.log.note_flushed();
                // A test write finds a hanging disk on an idle node, too, so that the node doesn't
                // report itself ready. It goes to the catalog's group, which every node holds.
                if group.log.id == CATALOG_GROUP {
                    group.log.probe_disk();
                }
            }
            if group.disk_health.has_trouble() {
                // A member that is installing a snapshot reports a full disk only to its leader
                // (`nudge_leaders`).
                let is_full = !is_installing && group.log.is_disk_full();
                for node in group.log.replica.voters().iter().filter(|voter| **voter != self.node) {
                    self.peers.tell_bad_disk(*node, group.log.id, is_full);
                }
            }
        }
    }

    fn hand_over(&mut self, now: Time) {
        if self.leadership.hand_over_until.is_none() && !self.cluster.must_linger {
            self.peers.tell_leaves();
        }
        let until = *self.leadership.hand_over_until.get_or_insert(now + HAND_OVER_MAX);
        let mut waits = now + (HAND_OVER_MAX - LAST_WORDS) < until;
        for group in self.groups.iter_mut() {
            if now < until && group.log.replica.is_leader() && !group.log.replica.is_alone() {
                waits = true;
                let others = group.log.replica.voters().to_vec();
                let peers = &*self.peers;
                let is_up = |node: &NodeId| peers.is_up(*node);
                let able = others
                    .into_iter()
                    .filter(is_up)
                    .filter(|voter| group.log.replica.has_all(*voter));
                let overview = &self.cluster.overview;
                let best = able.min_by_key(|node| {
                    let is_healthy = group.disk_health.is_healthy(*node, now)
                        && !overview.out_of_date.contains(node);
                    (
                        !peers.hears(*node, group.log.id, now),
                        !is_healthy,
                        overview.unreached_by(*node).len(),
                    )
                });
                match best {
                    Some(node) if !group.log.replica.is_transferring() => {
                        group.log.replica.transfer(node)
                    }
                    _ => {}
                }
            }
        }
        if !waits {
            // From now on, this node accepts no more entries as a follower, so that everything in
            // progress can finish.
            self.groups.iter_mut().for_each(|group| group.following.close());
        }
    }
}
