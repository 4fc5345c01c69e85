//! Creates and deletes the Raft groups of this shard, so that they match the cluster's *layout*.
//! The layout lists the nodes, and says which of them should hold each group.
//!
//! The leader of a group changes its members, one at a time, until they match the layout.
//! `members` finds out which groups this node no longer belongs to.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::journal::source::{GroupFiles, NothingWritten};
use crate::metadata::Layout;
use crate::replica::Members;
use crate::replica::members::MemberChange;
use crate::shard::boundary::config::{NodeAddress, ShardConfig};
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::cluster::catalog_control::CatalogControl;
use crate::shard::cluster::leaders::Leadership;
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::checkpoint::Checkpoint;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::in_progress::in_progress_file;
use crate::shard::peers::{Peers, wire};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use crate::shard::start::open;
use hutong_protocol::model::ids::{
    CATALOG_GROUP, CATALOG_SHARD, NodeId, RaftGroupId, ShardId, shard_of_group,
};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;

/// How often a node asks leaders about groups that it may no longer belong to. The leader of group
/// 0 also checks this often whether the layout should change.
const ASK_INTERVAL: Duration = Duration::from_millis(300);

/// How long to wait before making a group again that couldn't be made, perhaps for lack of space.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The state of creating and deleting this shard's groups to match the layout.
#[derive(Debug, Default)]
pub(crate) struct HostedGroups {
    /// The state of the catalog when the layout was last followed.
    pub followed: Option<FollowedLayout>,
    /// Groups whose directories are being made.
    creating: BTreeSet<RaftGroupId>,
    /// Groups that couldn't be made. They are tried again at `retry_at`.
    failed: BTreeSet<RaftGroupId>,
    pub(crate) retry_at: Option<Time>,
    /// Groups that this node no longer belongs to. Each is deleted once its writes and jobs are
    /// done.
    pub(crate) leaving: BTreeSet<RaftGroupId>,
    next_ask: Time,
    /// The memory for the recent entries of all journals of this shard.
    pub recent_cache_bytes: usize,
}

impl HostedGroups {
    /// The state of a shard that hasn't followed a layout yet.
    pub(crate) fn new(recent_cache_bytes: usize) -> HostedGroups {
        HostedGroups { recent_cache_bytes, ..HostedGroups::default() }
    }

    /// Whether it is time to ask for the members of groups again. If so, the next pause begins.
    pub(crate) fn is_ask_due(&mut self, now: Time) -> bool {
        let is_due = self.next_ask <= now;
        if is_due {
            self.next_ask = now + ASK_INTERVAL;
        }
        is_due
    }

    /// When to take a turn even if nothing happens.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.retry_at
    }
}

/// The layout is followed again whenever one of these values changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FollowedLayout {
    pub epoch: u64,
    pub has_catalog: bool,
    pub level: FeatureLevel,
}

/// The groups that run on this shard, no matter which nodes hold them.
pub(crate) fn groups_of_shard(layout: &Layout, shard: ShardId, shards: u16) -> Vec<RaftGroupId> {
    let groups = (0..layout.groups.len() as u32).map(RaftGroupId);
    groups.filter(|group| shard_of_group(*group, shards) == shard).collect()
}

/// The parts of the shard that following the layout changes.
pub(crate) struct Holding<'a> {
    pub config: &'a ShardConfig,
    pub control: &'a mut CatalogControl,
    pub cluster: &'a mut ClusterView,
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    pub leadership: &'a mut Leadership,
    pub again: &'a mut bool,
    pub hosted_groups: &'a mut HostedGroups,
}

impl Holding<'_> {
    /// Connects to the nodes of a new layout, and makes the groups that it gives to this shard.
    pub(crate) fn follow(&mut self, layout: &Layout, now: Time) {
        let carried_over = self.cluster.follow(layout);
        self.check_for_leavers();
        let shard = self.cluster.shard();
        let own = groups_of_shard(layout, shard, self.config.shards);
        // Another shard may have skipped a layout, or have heard of these members too late to carry
        // them over. It never asks about this shard's groups, so it must be told.
        for group in carried_over.into_iter().filter(|group| own.contains(group)) {
            self.cluster.tell_shards_of_members(group, self.outputs);
        }
        self.peers.follow(layout, self.cluster.addresses(), own.clone(), now);
        if self.control.has_catalog() {
            self.peers.follow_founding(self.config, &self.control.catalog);
        }
        for group in own {
            self.create_if_missing(layout, group);
        }
        self.leadership.check_soon();
        if shard == CATALOG_SHARD && layout.epoch > 0 {
            self.remember_layout();
        }
    }

    /// Tries again to make groups that couldn't be made, if it is time.
    pub(crate) fn try_again(&mut self, now: Time) {
        if self.hosted_groups.retry_at.is_some_and(|at| at <= now) {
            self.hosted_groups.retry_at = None;
            let Some(layout) = self.control.layout().cloned() else { return };
            for group in self.hosted_groups.failed.clone() {
                self.create_if_missing(&layout, group);
            }
        }
    }

    /// Asks for a group's directory, if this node should hold the group and doesn't.
    pub(crate) fn create_if_missing(&mut self, layout: &Layout, group: RaftGroupId) {
        let node = self.config.node;
        let is_holder = layout.holders(group).contains(&node);
        let is_wanted = match group {
            // A node that is being removed may have dropped group 0 while it was away. Group 0 may
            // add it again, since the node needs the catalog to serve its other groups.
            CATALOG_GROUP => {
                is_holder || self.cluster.current_members(group).is_some_and(|told| told.has(node))
            }
            // Other groups wait for the catalog, since only it knows which partitions they have.
            _ => is_holder && self.control.has_catalog(),
        };
        if is_wanted
            && self.groups.get(group).is_none()
            && self.hosted_groups.creating.insert(group)
        {
            let born = layout.groups[group.0 as usize].born.clone();
            let checkpoint = Checkpoint::before_all(Members::formed(born));
            let checkpoint = Bytes::from(checkpoint.encode());
            self.outputs.push_back(Output::CreateGroup { group, checkpoint });
        }
    }

    /// Deletes the files of a group that this shard has removed.
    pub(crate) fn delete(&mut self, group: RaftGroupId) {
        // The checkpoint is replaced by a snapshot's in-progress file. If the group ever
        // returns, it then opens like one that has lost its journal. That is needed because
        // members that don't know of the removal may still rely on what this node had
        // acknowledged.
        let checkpoint = Bytes::from(in_progress_file(group, None));
        self.outputs.push_back(Output::RemoveGroup { group, checkpoint });
        let line = format!("Raft group {group} is held by other nodes now, and was deleted here");
        self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
        // A newer layout may already have given the group back.
        if let Some(layout) = self.control.layout().cloned() {
            self.create_if_missing(&layout, group);
        }
    }

    /// Saves the layout. At its next start, the node must know whom to connect to, and whom not to
    /// trust, before it has a catalog.
    fn remember_layout(&mut self) {
        let nodes: Vec<NodeAddress> = self.cluster.addresses().to_vec();
        self.outputs.push_back(Output::RememberNodes { nodes });
        if let Some(group) = self.groups.get_mut(CATALOG_GROUP) {
            group.log.checkpoint.hurry(group.log.applied().end);
        }
    }

    /// A group's directory was made, or couldn't be.
    pub(crate) fn on_group_created(
        &mut self,
        group: RaftGroupId,
        result: Result<GroupFiles, IoFailure>,
        now: Time,
    ) {
        self.hosted_groups.creating.remove(&group);
        let opened = result.and_then(|files| {
            let opened = open::open_group(self.config, &files, &mut NothingWritten);
            opened.map_err(IoFailure::Failed)
        });
        match opened {
            Ok(mut opened) => {
                self.hosted_groups.failed.remove(&group);
                // The catalog gave this node the group, so the cluster already knows the node's
                // data directory. The replica can skip the phase in which a new node only listens.
                opened.group.log.replica.has_heard_all();
                for (level, line) in opened.notes {
                    self.outputs.push_back(Output::Log { level, line });
                }
                self.groups.insert(opened.group);
                self.divide_cache();
                self.control.fill_group(group, self.groups);
                // Another turn follows at once, in which the new group begins its work.
                *self.again = true;
            }
            Err(failure) => {
                self.hosted_groups.retry_at = Some(now + RETRY_AFTER);
                if !self.hosted_groups.failed.insert(group) {
                    return;
                }
                let line = format!(
                    "Raft group {group} was given to this node, and its directory can't be made: \
                     {failure}. It is tried again every {RETRY_AFTER:?}"
                );
                self.outputs.push_back(Output::Log { level: LogLevel::Error, line });
            }
        }
    }

    /// Gives each group an equal share of the memory for recent entries, after a group has come or
    /// gone. Otherwise the shard would need more memory with each group.
    pub(crate) fn divide_cache(&mut self) {
        let share = self.hosted_groups.recent_cache_bytes / self.groups.len().max(1);
        self.groups.iter_mut().for_each(|group| group.log.journal.limit_recent(share));
    }

    /// Notes whether this is the cluster's last node, and its groups still deal with removed nodes.
    /// A single node doesn't tick Raft's clock. So the last node must act as part of a cluster
    /// until its groups have removed the other members, and keep no snapshot for them.
    pub(crate) fn check_for_leavers(&mut self) {
        let is_last = self.cluster.others().next().is_none();
        self.cluster.has_leavers = is_last && self.groups.iter().any(RaftGroup::minds_others);
    }

    /// Takes each group that is led here one step towards the members in the layout.
    pub(crate) fn change_members(&mut self) {
        let node = self.config.node;
        let Some(layout) = self.control.layout() else { return };
        let peers = &self.peers;
        for group in self.groups.iter_mut().filter(|group| group.log.is_serving()) {
            let members = group.log.replica.group_members();
            let wanted = match group.log.id {
                CATALOG_GROUP => &self.cluster.catalog_voters(layout, members),
                id => layout.holders(id),
            };
            // Change one member at a time, and not while a new layout is uncommitted. That layout
            // may drop a node for good which group 0 would add again here.
            if wanted.is_empty() || group.log.changes_members() || group.log.changes_layout() {
                continue;
            }
            let has_all = |node| peers.reaches(node) && group.log.replica.may_promote(node);
            if let Some(step) = members.step_towards(wanted, node, has_all) {
                // A voter isn't removed while another voter needs a snapshot. The remaining voters
                // might be unable to elect a leader that sends it.
                let is_empty = |voter: &NodeId| {
                    step != MemberChange::Remove(*voter) && group.snapshots.needs(*voter)
                };
                let goes = |voter: &NodeId| step == MemberChange::Remove(*voter);
                if members.voters.iter().any(goes) && members.voters.iter().any(is_empty) {
                    continue;
                }
                let next = members.after(step);
                group.log.control.push(ControlItem::Members(next));
                *self.again = true;
            } else if !layout.holders(group.log.id).contains(&node) {
                // A leader never removes itself, so it hands over its lead first.
                self.leadership.check_soon();
            }
        }
    }

    /// Leaves the groups that the layout has abandoned, and assigns to no node. Such a group has no
    /// leader that could confirm this node's removal. It has no data, and is never used again.
    pub(crate) fn leave_given_up(&mut self) {
        let Some(layout) = self.control.layout() else { return };
        for group in self.groups.iter_mut().filter(|group| layout.is_given_up(group.log.id)) {
            // A leader first answers the requests it has accepted, unless it no longer leads.
            let is_quiet =
                group.is_drained() && group.log.pending.is_empty() && group.log.queue.is_empty();
            let may_go = is_quiet || !group.log.replica.is_leader();
            if may_go && self.hosted_groups.leaving.insert(group.log.id) {
                group.following.close();
            }
        }
    }

    /// Another node has an older layout than this one, and asks for it.
    pub(crate) fn tell_layout(&mut self, reply: ReplyTo) {
        let layout = self.control.layout();
        self.peers.answer(reply, |out| wire::put_layout(layout, out));
    }

    /// Another node has sent a newer layout.
    pub(crate) fn on_layout(&mut self, layout: Layout) {
        self.control.hear_of_layout(layout);
        // The next turn follows the new layout.
        *self.again = true;
    }
}
