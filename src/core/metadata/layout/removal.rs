//! Computes what happens to a node's groups when it is removed. Like `plan`, it only computes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::loads::Loads;
use super::room::FULL_PERCENT;
use super::{Layout, LayoutNode, NodeState, no_such};
use hutong_protocol::limits::NODES_FORGOTTEN_MAX;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::refusal::{AdminRefusal, RefusalCode};

/// How many topics an error names.
const NAMED_MAX: usize = 3;

/// The facts about a group that a removal needs, besides the layout.
#[derive(Clone, Debug, Default)]
pub struct GroupState {
    /// The live topics with partitions in the group.
    pub topics: Vec<String>,
    /// The topics in the trash with partitions in the group.
    pub deleted: Vec<String>,
    /// The nodes that have the group's records now. If the list is empty, they aren't known, and
    /// are taken to be those of the layout.
    pub voters: Vec<NodeId>,
}

impl Layout {
    /// The layout without a node. Other nodes take over its groups and their leadership, as far as
    /// there are others.
    ///
    /// The new members copy a group's data from a majority of its present voters, so `is_up` must
    /// be true for a majority of them. The same applies to the new members. If a group has lost its
    /// majority with a dead node, it is abandoned, but only if it is empty. If the node is being
    /// removed already and has died since, abandoning such groups is the only change.
    ///
    /// # Errors
    /// Why that isn't possible.
    pub(crate) fn without_node(
        &self,
        id: NodeId,
        is_up: impl Fn(NodeId) -> bool,
        state_of: impl Fn(RaftGroupId) -> GroupState,
        loads: &Loads,
    ) -> Result<Layout, AdminRefusal> {
        let mut next = self.next();
        let node = next.nodes.get_mut(&id).ok_or_else(|| no_such(id))?;
        let was_leaving =
            std::mem::replace(&mut node.state, NodeState::Leaving) == NodeState::Leaving;
        if next.count_members() == 0 {
            let why = format!("node {id} is the last one: there is nothing to remove it from");
            return Err(why.into());
        }
        if !was_leaving || !is_up(id) {
            next.give_up_lost(id, &is_up, state_of)?;
        }
        if was_leaving {
            let has_changed = next.groups != self.groups;
            let why = format!("node {id} is being removed already");
            return has_changed.then_some(next).ok_or(RefusalCode::BeingRemoved.because(why));
        }
        next.replace_everywhere(id, &is_up, loads)?;
        next.plan(self, loads, &|group, from, to| {
            !self.holders(group).contains(&from) && is_up(to)
        });
        next.check_room(self, loads)?;
        Ok(next)
    }

    /// The layout that cancels a node's removal. The node keeps the groups whose new replica has no
    /// vote yet, and gets those that have too few replicas without it.
    ///
    /// # Errors
    /// Why that isn't possible.
    pub(crate) fn keeping(
        &self,
        id: NodeId,
        is_up: impl Fn(NodeId) -> bool,
        state_of: impl Fn(RaftGroupId) -> GroupState,
        loads: &Loads,
    ) -> Result<Layout, String> {
        let mut next = self.next();
        let node = next.nodes.get_mut(&id).ok_or_else(|| no_such(id))?;
        if std::mem::take(&mut node.state) != NodeState::Leaving {
            return Err(format!("node {id} isn't being removed, so there is nothing to cancel"));
        }
        if !is_up(id) {
            return Err(format!("node {id} can't be reached, so it can't stay: start it first"));
        }
        next.add_lacking_replicas(id);
        for (group, place) in self.group_ids().zip(&mut next.groups) {
            let voters = state_of(group).voters;
            if voters.contains(&id)
                && !place.nodes.contains(&id)
                && let Some(coming) = place.nodes.iter_mut().rfind(|node| !voters.contains(node))
            {
                *coming = id;
            }
        }
        next.plan_leaders(self, loads);
        Ok(next)
    }

    /// Abandons the groups that have lost their majority with a dead node.
    ///
    /// # Errors
    /// If such a group must be kept. Or if the node runs, but too many other voters of one of its
    /// groups are down.
    fn give_up_lost(
        &mut self,
        id: NodeId,
        is_up: impl Fn(NodeId) -> bool,
        state_of: impl Fn(RaftGroupId) -> GroupState,
    ) -> Result<(), String> {
        for group in self.group_ids() {
            let GroupState { topics, deleted, voters } = state_of(group);
            let voters = if voters.is_empty() { self.holders(group) } else { &voters };
            if self.is_given_up(group) || !voters.contains(&id) {
                continue;
            }
            let Err(lost) = check_majority(voters, &is_up) else { continue };
            let why = match is_up(id) {
                true => Some("Start the others first".to_owned()),
                false => self.why_kept(group.0 as usize, &topics, &deleted),
            };
            match why {
                Some(why) => return Err(format!("Raft group {group} lies on {lost}. {why}")),
                None => self.groups[group.0 as usize].nodes.clear(),
            }
        }
        Ok(())
    }

    /// The layout with a single node, which holds all groups from then on. It is for the case that
    /// all other nodes are lost for good.
    ///
    /// # Errors
    /// If the node isn't in the cluster, or is already alone.
    pub(crate) fn with_only(&self, id: NodeId) -> Result<Layout, String> {
        let mut next = self.next();
        let node = next.nodes.remove(&id).ok_or_else(|| no_such(id))?;
        if next.nodes.is_empty() {
            return Err(format!("node {id} is a cluster of its own already"));
        }
        next.forgotten.extend(std::mem::take(&mut next.nodes).into_keys());
        if next.forgotten.len() > NODES_FORGOTTEN_MAX {
            return Err(format!("a cluster can't remember more than {NODES_FORGOTTEN_MAX} nodes"));
        }
        next.nodes.insert(id, LayoutNode { state: NodeState::Member, ..node });
        for place in next.groups.iter_mut().filter(|place| !place.nodes.is_empty()) {
            place.nodes = vec![id];
        }
        Ok(next)
    }

    /// Replaces a node in each of its groups by another one, if there is one. The largest groups
    /// come first, and each goes to the reachable node with the most room, in another rack if
    /// possible. The planner may then choose others.
    ///
    /// # Errors
    /// If a group would have no majority of reachable nodes.
    fn replace_everywhere(
        &mut self,
        id: NodeId,
        is_up: impl Fn(NodeId) -> bool,
        loads: &Loads,
    ) -> Result<(), String> {
        let room = |node| (node, loads.room_of(node, FULL_PERCENT));
        let mut rooms = BTreeMap::from_iter(self.staying().map(room));
        let held = self.group_ids().filter(|group| self.holders(*group).contains(&id));
        let mut groups = Vec::from_iter(held);
        groups.sort_by_key(|group| Reverse(loads.of(*group).bytes));
        for group in groups {
            let free = rooms.iter_mut().filter(|(node, _)| !self.holders(group).contains(node));
            let other = free.min_by_key(|(node, room)| {
                (!is_up(**node), self.crowding(group, id, **node), Reverse(**room))
            });
            let place = &mut self.groups[group.0 as usize];
            place.nodes.retain(|node| *node != id);
            if let Some((other, room)) = other.filter(|_| place.copies > 0) {
                // The new node comes last, because it has no data yet. So the others are preferred
                // as leaders.
                place.nodes.push(*other);
                *room = room.saturating_sub(loads.of(group).bytes);
            }
            check_majority(&place.nodes, &is_up).map_err(|lost| {
                format!(
                    "without node {id}, Raft group {group} would lie on {lost}, and nothing could \
                     be written any more. Start the others, or add a node first"
                )
            })?;
        }
        Ok(())
    }

    /// Why a group that has lost its majority can't be abandoned, if it can't.
    fn why_kept(&self, group: usize, topics: &[String], deleted: &[String]) -> Option<String> {
        if group < self.formed_groups as usize {
            return Some(
                "Start them again. It keeps consumer groups, too, and can't be given up".to_owned(),
            );
        }
        let cure = match (topics, deleted) {
            ([], []) => return None,
            ([], _) => format!(
                "these are in the trash ({}), so run 'hutong topic purge' for them",
                named(deleted)
            ),
            _ => format!("delete these ({}): name them with --delete-topics", named(topics)),
        };
        Some(format!(
            "Start them again. If they are gone for good, so are the records that topics have \
             there: {cure}"
        ))
    }
}

/// The first `NAMED_MAX` of these topics as text, with the number of the others.
fn named(topics: &[String]) -> String {
    let named = topics[..topics.len().min(NAMED_MAX)].join(", ");
    match topics.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Checks that a majority of these nodes is reachable. If not, returns the nodes as text.
fn check_majority(nodes: &[NodeId], is_up: impl Fn(NodeId) -> bool) -> Result<(), String> {
    let up = nodes.iter().filter(|node| is_up(**node)).count();
    if up > nodes.len() / 2 {
        return Ok(());
    }
    let listed: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
    Err(format!("node {}, of which {up} can be reached: that is no majority", listed.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::{nodes, none, three};
    use super::*;

    #[test]
    fn a_majority_is_not_given_up() {
        let refused = three()
            .without_node(NodeId(3), |node| node != NodeId(2), none, Loads::NONE)
            .unwrap_err()
            .why;
        assert!(refused.contains("group 0 would lie on node 1, 2"), "{refused}");
        // The dead node can be removed.
        three().without_node(NodeId(3), |node| node != NodeId(3), none, Loads::NONE).unwrap();
        let one = Layout::formed(1, &nodes(&[1]));
        assert!(
            one.without_node(NodeId(1), |_| true, none, Loads::NONE)
                .unwrap_err()
                .why
                .contains("last")
        );
    }

    #[test]
    fn who_would_take_a_group_over_has_nothing_of_it_yet() {
        let is_up = |node| node != NodeId(3);
        for copies in [1, 2] {
            let layout = three().with_groups(3, copies, |_| true).unwrap();
            let (alone, _) = (3..6)
                .map(|group| (group, &layout.groups[group].nodes))
                .find(|(_, nodes)| nodes.contains(&NodeId(3)))
                .unwrap();
            let topics = ["a", "b", "c", "d", "e"].map(str::to_owned).to_vec();
            let topics_in = |group: RaftGroupId| match group.0 as usize == alone {
                true => GroupState { topics: topics.clone(), ..GroupState::default() },
                false => GroupState::default(),
            };
            let refused =
                layout.without_node(NodeId(3), is_up, topics_in, Loads::NONE).unwrap_err().why;
            assert!(refused.starts_with(&format!("Raft group {alone} lies on node ")), "{refused}");
            assert!(refused.contains("that is no majority"), "{refused}");
            assert!(refused.contains("delete these (a, b, c and 2 more)"), "{refused}");
            // While the node runs, others can copy its groups.
            layout.without_node(NodeId(3), |_| true, topics_in, Loads::NONE).unwrap();
        }
    }

    #[test]
    fn a_group_that_is_lost_with_a_node_goes_if_nothing_is_in_it() {
        let layout = three().with_groups(3, 1, |_| true).unwrap();
        let next =
            layout.without_node(NodeId(3), |node| node != NodeId(3), none, Loads::NONE).unwrap();
        next.check().unwrap();
        let given_up = |layout: &Layout| {
            let groups = (0..layout.groups.len() as u32).map(RaftGroupId);
            groups.filter(|group| layout.is_given_up(*group)).count()
        };
        assert_eq!((given_up(&layout), given_up(&next)), (0, 1));
        assert_eq!(next.groups_of(1, &[], false).len(), 2);
        // The group stays abandoned, because the node that had it may come back.
        let grown = next.with_node(NodeId(4), "h", 9092, Loads::NONE).unwrap();
        assert_eq!(given_up(&grown), 1);
        let mut bytes = Vec::new();
        next.encode(&mut bytes);
        assert_eq!(Layout::from_bytes(&bytes), Ok(next));
    }

    #[test]
    fn the_last_node_has_all_that_there_is_and_others_can_come() {
        let layout = three().with_groups(3, 1, |_| true).unwrap();
        let given_up =
            layout.without_node(NodeId(3), |node| node != NodeId(3), none, Loads::NONE).unwrap();
        let alone = given_up.with_only(NodeId(2)).unwrap();
        alone.check().unwrap();
        for (before, after) in given_up.groups.iter().zip(&alone.groups) {
            let holders = if before.nodes.is_empty() { vec![] } else { nodes(&[2]) };
            assert_eq!(after.nodes, holders);
        }
        assert!(alone.with_only(NodeId(2)).unwrap_err().contains("of its own already"));
        assert!(layout.with_only(NodeId(7)).is_err());
        for id in [1, 3] {
            let refused = alone.with_node(NodeId(id), "h", 9092, Loads::NONE).unwrap_err();
            assert!(refused.contains("never used"), "{refused}");
        }
        let grown = alone.with_node(NodeId(4), "h", 9092, Loads::NONE).unwrap();
        assert_eq!(grown.holders(RaftGroupId(0)), nodes(&[2, 4]));
    }

    #[test]
    fn a_group_that_keeps_consumer_groups_stays() {
        // An earlier release formed this cluster. It gave such a group no more replicas when nodes
        // were added.
        let mut one = Layout::formed(2, &nodes(&[7]));
        one.groups[1].copies = 1;
        let three = one.with_node(NodeId(8), "h", 9092, Loads::NONE).unwrap();
        let three = three.with_node(NodeId(9), "h", 9092, Loads::NONE).unwrap();
        let is_up = |node| node != NodeId(7);
        let refused = three.without_node(NodeId(7), is_up, none, Loads::NONE).unwrap_err().why;
        assert!(refused.contains("group 1 lies on node 7, of which 0"), "{refused}");
        assert!(refused.contains("can't be given up"), "{refused}");
    }

    #[test]
    fn groups_go_to_nodes_that_can_be_reached() {
        let five = Layout::formed(5, &nodes(&[1, 2, 3, 4, 5]));
        let is_up = |node: NodeId| node.0 > 1;
        let next = five.without_node(NodeId(5), is_up, none, Loads::NONE).unwrap();
        for (before, after) in five.groups.iter().zip(&next.groups) {
            let has_come = after.nodes.iter().filter(|node| !before.nodes.contains(node));
            assert!(has_come.copied().all(is_up), "{before:?} {after:?}");
        }
    }
}
