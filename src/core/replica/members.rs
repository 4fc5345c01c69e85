//! The members of a group, and how they change: one at a time, as in Raft's single-server changes.
//!
//! A change is an entry in the group's journal with the new list of members. It takes effect on
//! each member once it is committed. The new list differs from the old one in one member, so that
//! any two majorities of them share a member (raft thesis, 4.1). The leader makes the next change
//! only after it has applied this one.
//!
//! After a restart, a member no longer knows which of the changes after its checkpoint were
//! committed. All but the last one were, since each was made after the one before had been applied.
//! So the member begins with the last but one ([`Members::at_start`]). With an older list, two
//! majorities might have no member in common.

use std::collections::BTreeSet;

use raft::StateRole;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};

use crate::replica::{Replica, raft_id};
use hutong_protocol::limits::NODES_MAX;
use hutong_protocol::model::fields::{BadEnd, Fields};
use hutong_protocol::model::ids::NodeId;

/// The members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// How many changes came before this list.
    pub version: u64,
    /// The nodes that count for a majority, in ascending order.
    pub voters: Vec<NodeId>,
    /// The nodes that receive all entries but don't vote, in ascending order.
    pub learners: Vec<NodeId>,
}

/// The bytes don't encode a list of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("members of a group that can't be read")]
pub struct BadMembers;

impl From<BadEnd> for BadMembers {
    fn from(_: BadEnd) -> BadMembers {
        BadMembers
    }
}

/// One change of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// A new node receives all entries, without a vote.
    AddLearner(NodeId),
    /// A learner that has all entries gets a vote.
    Promote(NodeId),
    /// A node leaves the group.
    Remove(NodeId),
}

impl Members {
    /// The members of a group that was just made.
    pub fn formed(mut voters: Vec<NodeId>) -> Members {
        voters.sort_unstable();
        Members { version: 0, voters, learners: Vec::new() }
    }

    /// Whether a node belongs to the group.
    pub fn has(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }

    /// Whether the group has exactly these nodes as voters, and no learners. `voters` must have no
    /// repetitions.
    pub fn are(&self, voters: &[NodeId]) -> bool {
        self.learners.is_empty()
            && self.voters.len() == voters.len()
            && voters.iter().all(|node| self.voters.contains(node))
    }

    /// The members after one change.
    pub fn after(&self, step: MemberChange) -> Members {
        let mut voters: BTreeSet<NodeId> = self.voters.iter().copied().collect();
        let mut learners: BTreeSet<NodeId> = self.learners.iter().copied().collect();
        match step {
            MemberChange::AddLearner(node) => {
                learners.insert(node);
            }
            MemberChange::Promote(node) => {
                learners.remove(&node);
                voters.insert(node);
            }
            MemberChange::Remove(node) => {
                learners.remove(&node);
                voters.remove(&node);
            }
        }
        Members {
            version: self.version + 1,
            voters: voters.into_iter().collect(),
            learners: learners.into_iter().collect(),
        }
    }

    /// The next change towards the `wanted` voters, for a group led by `own`. New members are added
    /// before others leave, and a learner is promoted once `has_all` says that it has caught up.
    /// The leader never removes itself, since it transfers its leadership first.
    pub(crate) fn step_towards(
        &self,
        wanted: &[NodeId],
        own: NodeId,
        has_all: impl Fn(NodeId) -> bool,
    ) -> Option<MemberChange> {
        let missing = wanted.iter().copied().find(|node| !self.has(*node));
        if let Some(node) = missing {
            return Some(MemberChange::AddLearner(node));
        }
        let mut learners = self.learners.iter().copied();
        let step = learners.find_map(|node| match wanted.contains(&node) {
            true => has_all(node).then_some(MemberChange::Promote(node)),
            false => Some(MemberChange::Remove(node)),
        });
        if step.is_some() || wanted.iter().any(|node| !self.voters.contains(node)) {
            return step;
        }
        let goes = |node: &NodeId| !wanted.contains(node) && *node != own;
        self.voters.iter().copied().find(goes).map(MemberChange::Remove)
    }

    /// The voters and learners with which a Raft group starts on `own` after a restart. `self` is
    /// the list in its checkpoint, and `found` has the later lists in its journal. The last of them
    /// is left out, since it may not be committed.
    ///
    /// A list that makes `own` the only voter counts at once. Each majority of the list before it
    /// includes `own`, and the other voter may already have deleted the group.
    pub fn at_start(self, mut found: Vec<Members>, own: NodeId) -> Members {
        found.pop_if(|last| !last.is_only_voter(own));
        found.pop().filter(|members| members.version > self.version).unwrap_or(self)
    }

    /// Appends the encoded list: `version u64 | voters u16, u32 each | learners u16, u32 each`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.version.to_le_bytes());
        for nodes in [&self.voters, &self.learners] {
            out.extend((nodes.len() as u16).to_le_bytes());
            nodes.iter().for_each(|node| out.extend(node.0.to_le_bytes()));
        }
    }

    /// Reads the members at the front of `bytes`, and advances `bytes` past them.
    ///
    /// # Errors
    /// If there are none, or more than [`NODES_MAX`].
    pub fn decode(bytes: &mut &[u8]) -> Result<Members, BadMembers> {
        let mut fields = Fields::<BadMembers>::new(bytes);
        let version = fields.u64()?;
        let mut lists = [Vec::new(), Vec::new()];
        for list in &mut lists {
            let count = usize::from(fields.u16()?);
            if count > NODES_MAX {
                return Err(BadMembers);
            }
            for _ in 0..count {
                list.push(NodeId(fields.u32()?));
            }
        }
        *bytes = fields.rest;
        let [voters, learners] = lists;
        Ok(Members { version, voters, learners })
    }

    pub(super) fn conf_state(&self) -> ConfState {
        let ids = |nodes: &[NodeId]| nodes.iter().copied().map(raft_id).collect();
        ConfState {
            voters: ids(&self.voters),
            learners: ids(&self.learners),
            ..ConfState::default()
        }
    }

    /// Whether this node is the only voter.
    pub(super) fn is_only_voter(&self, node: NodeId) -> bool {
        self.voters == [node]
    }

    fn differences(&self, new: &Members) -> Vec<ConfChangeSingle> {
        let nodes: BTreeSet<NodeId> = [&self.voters, &self.learners, &new.voters, &new.learners]
            .into_iter()
            .flatten()
            .copied()
            .collect();
        let role = |members: &Members, node| match () {
            () if members.voters.contains(&node) => Some(ConfChangeType::AddNode),
            () if members.learners.contains(&node) => Some(ConfChangeType::AddLearnerNode),
            () => None,
        };
        let changed = nodes.into_iter().filter(|node| role(self, *node) != role(new, *node));
        changed
            .map(|node| ConfChangeSingle {
                change_type: role(new, node).unwrap_or(ConfChangeType::RemoveNode),
                node_id: raft_id(node),
                ..ConfChangeSingle::default()
            })
            .collect()
    }
}

impl Replica {
    /// The members of the group as of the last applied entry.
    pub fn group_members(&self) -> &Members {
        &self.members
    }

    /// Whether this leader may give a learner a vote. The learner must have nearly all entries,
    /// including the one that added it.
    ///
    /// A node that was removed just before has nearly all entries, too. But it may be about to
    /// delete them, and the group might then need its vote to send it a snapshot. Such a node takes
    /// no more entries, so it never has the one that added it again.
    ///
    /// A new voter must also have all that was held by all members before it came. Otherwise it
    /// would take itself for an old copy.
    pub(crate) fn may_promote(&self, learner: NodeId) -> bool {
        self.has_all(learner) && self.matched(learner) >= self.promotable_from
    }

    /// A change of members was applied. A change that is already known has no effect on Raft.
    pub(crate) fn change_members(&mut self, members: &Members) {
        self.promotable_from = self.committed_index();
        if members.version <= self.members.version {
            return;
        }
        let mut changes = self.members.differences(members);
        // A new node starts with the list of members that the group was formed with. The group may
        // since have been recovered with quite other members, from the last node of its cluster. So
        // a node that is no member accepts any list, and gives it to Raft one change after the
        // other. New voters come first, because Raft needs at least one.
        let at_once = if self.members.has(self.node) { changes.len().max(1) } else { 1 };
        changes.sort_by_key(|change| change.change_type != ConfChangeType::AddNode);
        self.members = members.clone();
        self.alone = members.is_only_voter(self.node);
        for changes in changes.chunks(at_once) {
            let change =
                ConfChangeV2 { changes: changes.to_vec().into(), ..ConfChangeV2::default() };
            self.raw.apply_conf_change(&change).expect("one member was added or taken away");
        }
        // A leader normally transfers its leadership before it is removed. But its removal may be
        // in an entry of the previous leader. Raft would let it continue to lead, and refuse its
        // proposals, so it steps down. A candidate steps down, too: it may learn of such a change
        // together with a vote. The others voted as members of an older list, and this node may no
        // longer belong to the group.
        let is_out = self.is_leader() && !members.voters.contains(&self.node);
        let campaigns = [StateRole::PreCandidate, StateRole::Candidate];
        if is_out || campaigns.contains(&self.raw.raft.state) {
            self.step_down(self.term());
        }
        let gone = |id: &u64| !members.voters.iter().any(|node| raft_id(*node) == *id);
        self.received.retain(|id, _| !gone(id));
        self.after_call();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// Makes all changes from one list to the other, and returns the voters and learners after
    /// each.
    fn way(from: &[u32], wanted: &[u32], own: u32) -> Vec<(Vec<NodeId>, Vec<NodeId>)> {
        let mut members = Members::formed(nodes(from));
        let mut seen = Vec::new();
        while let Some(step) = members.step_towards(&nodes(wanted), NodeId(own), |_| true) {
            let next = members.after(step);
            let changed = |one: &[NodeId], other: &[NodeId]| {
                one.iter().filter(|node| !other.contains(node)).count()
            };
            let old = &members.voters;
            let new = &next.voters;
            assert!(changed(old, new) + changed(new, old) <= 1, "one voter at a time");
            members = next;
            seen.push((members.voters.clone(), members.learners.clone()));
        }
        seen
    }

    #[test]
    fn one_comes_as_a_learner_before_another_goes() {
        let seen = way(&[1, 2, 3], &[1, 2, 4], 1);
        assert_eq!(
            seen,
            [
                (nodes(&[1, 2, 3]), nodes(&[4])),
                (nodes(&[1, 2, 3, 4]), vec![]),
                (nodes(&[1, 2, 4]), vec![]),
            ]
        );
    }

    #[test]
    fn a_leader_doesn_t_remove_itself() {
        let seen = way(&[1, 2, 3], &[2, 3], 1);
        assert_eq!(seen, []);
        assert_eq!(way(&[1, 2, 3], &[2, 3], 2).last().unwrap().0, nodes(&[2, 3]));
    }

    #[test]
    fn who_lacks_much_is_not_promoted_and_nobody_goes_meanwhile() {
        let members = Members::formed(nodes(&[1, 2, 3])).after(MemberChange::AddLearner(NodeId(4)));
        assert_eq!(members.step_towards(&nodes(&[1, 2, 4]), NodeId(1), |_| false), None);
        let not_wanted = members.step_towards(&nodes(&[1, 2, 3]), NodeId(1), |_| false);
        assert_eq!(not_wanted, Some(MemberChange::Remove(NodeId(4))));
    }

    #[test]
    fn a_start_begins_with_the_last_change_that_must_be_committed() {
        let formed = Members::formed(nodes(&[1]));
        let first = formed.after(MemberChange::AddLearner(NodeId(2)));
        let second = first.after(MemberChange::Promote(NodeId(2)));
        let own = NodeId(2);
        assert_eq!(formed.clone().at_start(vec![], own), formed);
        assert_eq!(formed.clone().at_start(vec![first.clone()], own), formed);
        assert_eq!(formed.clone().at_start(vec![first.clone(), second.clone()], own), first);
        // The checkpoint may already include the changes that are found in the journal.
        assert_eq!(second.clone().at_start(vec![first.clone(), second.clone()], own), second);

        let alone = second.after(MemberChange::Remove(NodeId(1)));
        assert_eq!(second.clone().at_start(vec![alone.clone()], own), alone);
        assert_eq!(second.clone().at_start(vec![alone], NodeId(1)), second);
    }

    #[test]
    fn members_come_back_as_they_were_and_cuts_are_errors() {
        let members = Members { version: 3, voters: nodes(&[1, 2]), learners: nodes(&[9]) };
        let mut bytes = Vec::new();
        members.encode(&mut bytes);
        for len in 0..bytes.len() {
            assert_eq!(Members::decode(&mut &bytes[..len]), Err(BadMembers));
        }
        bytes.extend(b"behind");
        let mut rest = &bytes[..];
        assert_eq!(Members::decode(&mut rest), Ok(members));
        assert_eq!(rest, b"behind");
    }
}
