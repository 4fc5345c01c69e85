//! The actual members of each Raft group, as its leader has last reported them.
//!
//! The layout only says which nodes should hold a group, and copying a replica may take hours. So
//! code that depends on where the records are uses these members. A shard asks the leader of each
//! of its groups until the members match the layout (`cluster/layout`), and tells the other shards.
//! Once they match, no more messages are sent.
//!
//! A node that starts while a group has no leader asks the other nodes what they remember of the
//! group. Such an answer has term 0. It may be out of date, so it is only used to inform clients.

use std::collections::VecDeque;

use crate::metadata::layout::Layout;
use crate::replica::Members;
use crate::shard::boundary::gossip::MembersTold;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::Output;
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::Log;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId};
use hutong_protocol::model::position::Term;

impl MembersTold {
    /// The members of a group according to a node that doesn't lead it.
    pub(crate) fn remembered(members: &Members) -> MembersTold {
        MembersTold { epoch: 0, term: Term(0), members: members.clone() }
    }

    pub(crate) fn is_from_leader(&self) -> bool {
        self.term > Term(0)
    }
}

/// On the leader of group 0: makes sure that a new layout is refused if it drops a node for good
/// that is still a member of group 0. The layout's planner may not know that group 0 has added that
/// node again.
///
/// The layout is given the present epoch in place of the next. So each node refuses it as outdated
/// when it is applied, and the planner gets the usual error for that.
pub(crate) fn keep_members(next: &mut Layout, present: &Layout, log: &Log) {
    let mut forgotten = present.nodes.keys().filter(|node| next.forgotten.contains(node));
    if forgotten.any(|node| log.may_have_member(*node)) {
        next.epoch = present.epoch;
    }
}

impl ClusterView {
    /// The members of a group as a leader has last told them. They are kept while the group has no
    /// leader. `None` if no leader has told them since this node's start.
    pub fn members_of(&self, group: RaftGroupId) -> Option<&Members> {
        self.told_by_leader(group).map(|told| &told.members)
    }

    /// Like `members_of`, but falls back to the latest members that any node remembers.
    pub(crate) fn last_known_members(&self, group: RaftGroupId) -> Option<&Members> {
        self.told_members.get(&group).map(|told| &told.members)
    }

    /// Whether no leader has told the members of a group, and there is none to ask.
    pub(crate) fn lacks_members(&self, group: RaftGroupId) -> bool {
        self.members_of(group).is_none()
            && self.leading(group).is_none_or(|leader| !self.runs(leader.node))
    }

    fn told_by_leader(&self, group: RaftGroupId) -> Option<&MembersTold> {
        self.told_members.get(&group).filter(|told| told.is_from_leader())
    }

    /// The members of a group, if its latest leader has told them while it followed the present
    /// layout. That leader adds no node which the layout doesn't name, except in group 0.
    pub(crate) fn current_members(&self, group: RaftGroupId) -> Option<&Members> {
        let told = self.told_by_leader(group)?;
        let is_current = told.epoch >= self.epoch && Some(told.term) >= self.last_term(group);
        is_current.then_some(&told.members)
    }

    /// Whether a group's members are known to match the layout.
    pub(crate) fn is_in_place(&self, group: RaftGroupId) -> bool {
        self.current_members(group).is_some_and(|members| members.are(self.holders(group)))
    }

    /// Notes what a leader has told of its group, unless something later is known. Returns whether
    /// it is new.
    pub(crate) fn learn_members(&mut self, group: RaftGroupId, told: &MembersTold) -> bool {
        let rank = |told: &MembersTold| (told.term, told.members.version, told.epoch);
        let is_new = self.told_members.get(&group).is_none_or(|known| rank(known) < rank(told));
        if is_new {
            self.told_members.insert(group, told.clone());
        }
        is_new
    }

    /// Tells the other shards what this one knows of a group's members.
    pub(crate) fn tell_shards_of_members(
        &self,
        group: RaftGroupId,
        outputs: &mut VecDeque<Output>,
    ) {
        if let Some(told) = self.told_members.get(&group) {
            self.tell_shards(&ShardMessage::Members { group, told: told.clone() }, outputs);
        }
    }

    /// If a group's members match the layout, and the directly following layout `next` doesn't
    /// change them, marks them as valid for `next`, too. Otherwise a group without a leader would
    /// block the removal of a node that isn't even its member. Returns the groups that it marks.
    pub(super) fn carry_members_over(&mut self, next: &Layout) -> Vec<RaftGroupId> {
        let mut carried_over = Vec::new();
        if next.epoch != self.epoch + 1 {
            return carried_over;
        }
        for group in next.group_ids() {
            if self.is_in_place(group)
                && let Some(told) = self.told_members.get_mut(&group)
                && told.members.are(next.holders(group))
                && told.epoch < next.epoch
            {
                told.epoch = next.epoch;
                carried_over.push(group);
            }
        }
        carried_over
    }

    /// The nodes that group 0 should have as voters now. A node can't serve without the catalog, so
    /// one that is being removed stays until the other groups are done with it.
    pub(crate) fn catalog_voters(&self, layout: &Layout, members: &Members) -> Vec<NodeId> {
        let stays = |node: NodeId| {
            let is_voter = members.voters.contains(&node);
            let mut others = layout
                .group_ids()
                .filter(|group| *group != CATALOG_GROUP && !layout.is_given_up(*group));
            others.any(|group| match self.runs(node) {
                true => self
                    .current_members(group)
                    .map_or(is_voter, |members| members.voters.contains(&node)),
                // A dead voter lowers the fault tolerance of group 0. So it only stays if another
                // group has no majority without it.
                false => is_voter && self.waits_for(group, node),
            })
        };
        let leaving = layout.leaving().filter(|id| stays(*id));
        layout.holders(CATALOG_GROUP).iter().copied().chain(leaving).collect()
    }

    /// Whether `node` is a voter of the group, and the group's running voters are no majority.
    fn waits_for(&self, group: RaftGroupId, node: NodeId) -> bool {
        self.members_of(group).is_some_and(|Members { voters, .. }| {
            let running = voters.iter().filter(|voter| self.runs(**voter));
            voters.contains(&node) && 2 * running.count() <= voters.len()
        })
    }
}
