//! Asks other nodes for the members of Raft groups, and answers their questions.
//!
//! A node can't tell by itself that it no longer belongs to a group. The members that removed it no
//! longer talk to it. If it was down at that time, its catalog doesn't show the removal either. So
//! it uses the newest layout that any node has. It asks the leader about each group that it should
//! not hold, or whose leader it doesn't hear. It deletes a group only after the leader has
//! confirmed that the node is no member.
//!
//! That confirmation only counts if the node's own layout doesn't assign the group to it, and the
//! leader's layout isn't newer. The leader must also be current: its term isn't below that of the
//! node's last entry, and its members aren't older than those that the node has applied. In the
//! term of that entry, they must not be older than any in the node's journal.

use std::collections::BTreeSet;

use crate::metadata::Layout;
use crate::shard::boundary::gossip::MembersTold;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::cluster::layout::{Holding, groups_of_shard};
use crate::shard::peers::wire;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId};
use hutong_protocol::model::position::Term;

impl Holding<'_> {
    /// Notes the members of the groups that are led here.
    pub(crate) fn note_members(&mut self) {
        for index in self.groups.indexes() {
            let log = &self.groups.at(index).log;
            let group = log.id;
            let members = log.replica.group_members();
            if self.cluster.current_members(group) != Some(members)
                && let Some(told) = self.members_to_tell(group)
            {
                self.spread_members(group, &told);
            }
        }
    }

    fn spread_members(&mut self, group: RaftGroupId, told: &MembersTold) {
        if self.cluster.learn_members(group, told) {
            self.cluster.tell_shards_of_members(group, self.outputs);
        }
    }

    /// Asks the leaders for the members of each group that isn't known to match the layout, or that
    /// this node may no longer belong to.
    pub(crate) fn ask_for_members(&mut self) {
        let node = self.config.node;
        let layout = self.control.layout();
        let shall_hold = |group| layout.is_some_and(|layout| layout.holders(group).contains(&node));
        let held =
            self.groups.iter().filter(|held| !self.hosted_groups.leaving.contains(&held.log.id));
        let doubted = held.filter(|held| !shall_hold(held.log.id) || !held.hears_leader());
        let mut groups = BTreeSet::from_iter(doubted.map(|held| held.log.id));
        if let Some(layout) = layout {
            // Group 0 may add a node again that is being removed, without a new layout.
            let may_return = |group| {
                group == CATALOG_GROUP && layout.nodes.contains_key(&node) && !shall_hold(group)
            };
            let own = groups_of_shard(layout, self.cluster.shard(), self.config.shards);
            let own = own.into_iter().filter(|group| !layout.is_given_up(*group));
            groups.extend(own.filter(|id| !self.cluster.is_in_place(*id) || may_return(*id)));
        }
        for group in groups {
            if let Some(leader) = self.cluster.leading(group).filter(|leader| leader.node != node) {
                self.peers.ask_members(leader.node, group);
            }
            if self.cluster.lacks_members(group) {
                self.collect_remembered_members(group);
            }
        }
    }

    /// Finds out what this node and all others remember of the members of a group without a leader.
    fn collect_remembered_members(&mut self, group: RaftGroupId) {
        if let Some(told) = self.remembered_members(group) {
            self.spread_members(group, &told);
        }
        for node in self.peers.nodes_up().collect::<Vec<_>>() {
            self.peers.ask_members(node, group);
        }
    }

    /// The latest members of a group that this shard has applied, or was told.
    fn remembered_members(&self, group: RaftGroupId) -> Option<MembersTold> {
        let applied = self.groups.get(group).map(|held| held.log.replica.group_members());
        let known = applied.into_iter().chain(self.cluster.last_known_members(group));
        let known = known.filter(|members| !members.voters.is_empty());
        known.max_by_key(|members| members.version).map(MembersTold::remembered)
    }

    /// A node asks for the members of a group.
    pub(crate) fn tell_members(&mut self, group: RaftGroupId, reply: ReplyTo) {
        let told = self.members_to_tell(group).or_else(|| self.remembered_members(group));
        self.peers.answer(reply, |out| wire::put_members(told.as_ref(), out));
    }

    /// The members of a group, if it is led here.
    fn members_to_tell(&self, group: RaftGroupId) -> Option<MembersTold> {
        let led = self.groups.get(group).filter(|group| group.log.is_serving())?;
        Some(MembersTold {
            epoch: self.control.layout()?.epoch,
            term: led.log.replica.term(),
            members: led.log.replica.group_members().clone(),
        })
    }

    /// Another node says who the members of a group are.
    pub(crate) fn on_members(&mut self, group: RaftGroupId, told: &MembersTold) {
        let node = self.config.node;
        self.spread_members(group, told);
        if !told.is_from_leader() {
            return;
        }
        if group == CATALOG_GROUP
            && self.groups.get(group).is_none()
            && self.hosted_groups.retry_at.is_none()
            && let Some(layout) = self.control.layout().cloned()
        {
            self.create_if_missing(&layout, group);
        }
        let Some(layout) = self.control.layout() else { return };
        let Some(held) = self.groups.get_mut(group) else { return };
        let term = held.reach().last.term;
        // A change that isn't applied here may have added this node again, and the leader relies on
        // the acknowledgement of that entry. Only a leader of a later term may have dropped it.
        let version = match told.term == term {
            true => held.log.newest_members().version,
            false => held.log.replica.group_members().version,
        };
        if is_out(node, group, told, version, term, layout)
            && self.hosted_groups.leaving.insert(group)
        {
            held.following.close();
        }
    }
}

/// Whether this node was removed from a group, according to the leader's report `told`. The other
/// arguments describe this node: `version` is that of the newest member list that it must go by,
/// `term` that of its last entry, and `layout` the layout that it follows.
fn is_out(
    node: NodeId,
    group: RaftGroupId,
    told: &MembersTold,
    version: u64,
    term: Term,
    layout: &Layout,
) -> bool {
    // A deposed leader may not know that its successor has added this node again. If the successor
    // has sent this node any entry, that entry has a later term than the report.
    let is_current = told.members.version >= version && told.term >= term;
    // A leader with a newer layout may be about to add this node. Then this node asks it for that
    // layout, and later asks about the members again.
    let shall_not = told.epoch <= layout.epoch && !layout.holders(group).contains(&node);
    is_current && shall_not && !told.members.has(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Members;

    const GROUP: RaftGroupId = RaftGroupId(1);

    /// A layout that puts group 1 on nodes 0 and 1 of three.
    pub(crate) fn layout(epoch: u64) -> Layout {
        let mut layout = Layout::formed(2, &[NodeId(0), NodeId(1), NodeId(2)]);
        layout.groups[1].nodes = vec![NodeId(0), NodeId(1)];
        Layout { epoch, ..layout }
    }

    fn told(epoch: u64, term: u64) -> MembersTold {
        let members = Members { version: 7, ..Members::formed(vec![NodeId(0), NodeId(1)]) };
        MembersTold { epoch, term: Term(term), members }
    }

    #[test]
    fn who_is_no_member_and_shall_be_none_is_out() {
        assert!(is_out(NodeId(2), GROUP, &told(5, 4), 7, Term(4), &layout(5)));
        assert!(is_out(NodeId(2), GROUP, &told(5, 9), 3, Term(4), &layout(6)));
        assert!(!is_out(NodeId(1), GROUP, &told(5, 4), 7, Term(4), &layout(5)), "it is a member");
    }

    #[test]
    fn nobody_is_out_who_may_have_been_taken_in_again() {
        let node = NodeId(2);
        assert!(!is_out(node, GROUP, &told(5, 4), 8, Term(4), &layout(5)), "knows of a change");
        assert!(!is_out(node, GROUP, &told(5, 4), 7, Term(5), &layout(5)), "of another leader");
        assert!(!is_out(node, GROUP, &told(6, 4), 7, Term(4), &layout(5)), "of an older layout");
        let mut again = layout(6);
        again.groups[1].nodes.push(node);
        assert!(!is_out(node, GROUP, &told(5, 4), 7, Term(4), &again), "shall hold it");
    }
}
