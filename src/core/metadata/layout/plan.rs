//! Computes the new layout when nodes are added or changed. It only computes: the caller proposes
//! the result.

use super::loads::Loads;
use super::{GroupPlace, Layout, LayoutNode, NodeState, no_such};
use hutong_protocol::limits::{HOST_BYTES_MAX, NODE_ID_MAX, NODES_FORGOTTEN_MAX, NODES_MAX};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

impl Layout {
    /// The layout with another node. The node gets its share of the groups and leads its share of
    /// them. It also gets a replica of each group that has too few. If the node exists already,
    /// only its address changes.
    ///
    /// # Errors
    /// Why that isn't possible.
    pub(crate) fn with_node(
        &self,
        id: NodeId,
        host: &str,
        port: u16,
        loads: &Loads,
    ) -> Result<Layout, String> {
        check_numbers(id, host, port)?;
        let address = Some((host.to_owned(), port));
        let mut next = self.next();
        if let Some(node) = next.nodes.get_mut(&id) {
            if node.state == NodeState::Leaving {
                return Err(format!(
                    "node {id} is being removed: let that finish, and give the new node an id that \
                     was never used"
                ));
            }
            if node.address == address {
                return Err(format!("node {id} is in the cluster already"));
            }
            node.address = address;
            return Ok(next);
        }
        self.check_unused(id)?;
        if next.nodes.len() == NODES_MAX {
            return Err(format!("a cluster has up to {NODES_MAX} nodes"));
        }
        next.nodes.insert(id, LayoutNode { address, ..LayoutNode::default() });
        next.add_lacking_replicas(id);
        // In a cluster with racks, the new node gets its share of the groups once it has reported
        // its rack.
        if !self.has_racks() {
            next.plan(self, loads, &|_, _, to| to == id);
        }
        Ok(next)
    }

    /// Gives a node a replica of each group that has too few.
    pub(super) fn add_lacking_replicas(&mut self, id: NodeId) {
        for place in self.groups.iter_mut().filter(|place| !place.nodes.contains(&id)) {
            // A group that was abandoned has no replica to copy.
            if place.copies == 0 || (1..usize::from(place.copies)).contains(&place.nodes.len()) {
                place.nodes.push(id);
            }
        }
    }

    fn check_unused(&self, id: NodeId) -> Result<(), String> {
        // Clusters of earlier releases kept no list of forgotten nodes. There, a removed node can
        // still be found among the members that the groups were created with.
        let mut made = self.groups.iter().flat_map(|place| &place.born);
        if !self.forgotten.contains(&id) && !made.any(|node| *node == id) {
            return Ok(());
        }
        Err(format!(
            "node {id} was removed from this cluster, and members that were away then may still \
             count on its votes: give the new node an id that was never used"
        ))
    }

    /// The layout without a removed node that holds nothing any more. Only its id is remembered.
    ///
    /// # Errors
    /// If the node doesn't exist or wasn't removed before.
    pub fn forgetting(&self, id: NodeId) -> Result<Layout, String> {
        let mut next = self.next();
        match next.nodes.remove(&id) {
            None => Err(no_such(id)),
            Some(node) if node.state != NodeState::Leaving => Err(format!(
                "node {id} isn't being removed, or its removal was cancelled: 'hutong cluster \
                     remove {id}' begins one"
            )),
            Some(_) if next.forgotten.len() == NODES_FORGOTTEN_MAX => {
                Err(format!("a cluster can't remember more than {NODES_FORGOTTEN_MAX} nodes"))
            }
            Some(_) => {
                next.forgotten.insert(id);
                Ok(next)
            }
        }
    }

    /// The layout with a node that should lead no groups, so that others take these over. Or, if
    /// `drains` is false, with a node that may lead again.
    ///
    /// # Errors
    /// Why that isn't possible.
    pub fn draining(&self, id: NodeId, drains: bool, loads: &Loads) -> Result<Layout, String> {
        let mut next = self.next();
        let node = next.nodes.get_mut(&id).ok_or_else(|| no_such(id))?;
        let wanted = if drains { NodeState::Draining } else { NodeState::Member };
        if node.state == NodeState::Leaving {
            return Err(format!("node {id} is being removed"));
        }
        if node.state == wanted {
            let is = if drains { "drained already" } else { "not drained" };
            return Err(format!("node {id} is {is}"));
        }
        node.state = wanted;
        // A group without other replicas may stay led by the drained node.
        let could_leave = |place: &GroupPlace| place.copies == 0 || place.nodes.len() > 1;
        let is_stuck = |place: &GroupPlace| {
            place.nodes.contains(&id)
                && could_leave(place)
                && !place.nodes.iter().any(|node| next.is_member(*node))
        };
        if let Some(group) = next.groups.iter().position(is_stuck) {
            return Err(format!(
                "no other node may lead Raft group {group}: all that hold it are drained. Let one \
                 of them lead again first, with 'hutong cluster drain NODE --undo'"
            ));
        }
        next.plan_leaders(self, loads);
        Ok(next)
    }

    /// The layout with `to` as the preferred leader of a group. It must hold that group.
    ///
    /// # Errors
    /// Why that isn't possible.
    pub(crate) fn preferring(&self, group: RaftGroupId, to: NodeId) -> Result<Layout, String> {
        let mut next = self.next();
        let place = next.groups.get_mut(group.0 as usize);
        let place = place.ok_or_else(|| format!("there is no Raft group {group}"))?;
        let Some(at) = place.nodes.iter().position(|node| *node == to) else {
            return Err(format!("node {to} doesn't hold Raft group {group}"));
        };
        place.nodes[..=at].rotate_right(1);
        if next.first(group) != Some(to) {
            return Err(format!("node {to} is drained: it leads nothing as long as others can"));
        }
        Ok(next)
    }

    /// The layout with the random number of a node's data directory. `None` if a number is already
    /// known.
    pub(crate) fn with_directory(&self, id: NodeId, directory: u128) -> Option<Layout> {
        let mut next = self.next();
        let node = next.nodes.get_mut(&id).filter(|node| node.directory == 0)?;
        node.directory = directory;
        Some(next)
    }

    pub(super) fn next(&self) -> Layout {
        Layout { epoch: self.epoch + 1, ..self.clone() }
    }

    /// Makes a holder the leader of a group. A drained node keeps its place before the new leader,
    /// so that it leads the group again when it is no longer drained.
    pub(super) fn put_first(&mut self, group: usize, to: NodeId) {
        let first = self.first(RaftGroupId(group as u32));
        let nodes = &mut self.groups[group].nodes;
        let place = |node: Option<NodeId>| nodes.iter().position(|holder| Some(*holder) == node);
        if let (Some(at), Some(from)) = (place(first), place(Some(to))) {
            nodes[at..=from].rotate_right(1);
        }
    }
}

fn check_numbers(id: NodeId, host: &str, port: u16) -> Result<(), String> {
    if host.is_empty() || host.len() > HOST_BYTES_MAX {
        return Err(format!("a host has 1 to {HOST_BYTES_MAX} bytes"));
    }
    if id.0 > NODE_ID_MAX || port == 0 {
        return Err(format!("a node has a number from 0 to {NODE_ID_MAX}, and a port"));
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::GroupState;
    use super::*;

    pub fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    pub fn three() -> Layout {
        Layout::formed(3, &nodes(&[1, 2, 3]))
    }

    fn add(layout: &Layout, id: u32) -> Layout {
        let layout = layout.with_node(NodeId(id), "localhost", 9092, Loads::NONE).unwrap();
        layout.check().unwrap();
        layout
    }

    pub fn none(_: RaftGroupId) -> GroupState {
        GroupState::default()
    }

    fn sorted(layout: &Layout, group: usize) -> Vec<NodeId> {
        let mut nodes = layout.groups[group].nodes.clone();
        nodes.sort_unstable();
        nodes
    }

    #[test]
    fn a_new_node_gets_the_catalog_and_its_share() {
        let layout = add(&three(), 4);
        assert_eq!(layout.epoch, 1);
        assert_eq!(sorted(&layout, 0), nodes(&[1, 2, 3, 4]));
        let held =
            |node| layout.groups[1..].iter().filter(|place| place.nodes.contains(node)).count();
        let loads: Vec<usize> = layout.nodes.keys().map(held).collect();
        assert_eq!(loads.iter().sum::<usize>(), 6, "as many copies as before");
        assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{loads:?}");
        assert!(layout.with_node(NodeId(4), "localhost", 9092, Loads::NONE).is_err());
        let moved = layout.with_node(NodeId(4), "otherhost", 9092, Loads::NONE).unwrap();
        assert_eq!(moved.groups, layout.groups);
    }

    #[test]
    fn one_node_grows_to_three_copies() {
        let one = Layout::formed(2, &nodes(&[7]));
        let layout = add(&add(&one, 8), 9);
        assert_eq!(sorted(&layout, 0), nodes(&[7, 8, 9]));
        assert_eq!(sorted(&layout, 1), nodes(&[7, 8, 9]));
        let single = one.with_groups(1, 1, |_| true).unwrap();
        assert_eq!(add(&add(&single, 8), 9).groups[2].nodes.len(), 1, "as it was asked for");
        assert_eq!(layout.copies_default(false), 3);
        // In a cluster with one group, only a topic that asks for another number of replicas gets
        // more groups.
        let five = Layout::formed(1, &nodes(&[1, 2, 3, 4, 5]));
        assert_eq!((five.copies_default(false), five.copies_usual()), (5, 3));
    }

    #[test]
    fn a_removed_node_is_replaced_and_its_copies_come_back_with_the_next() {
        let layout = add(&three(), 4).without_node(NodeId(3), |_| true, none, Loads::NONE).unwrap();
        layout.check().unwrap();
        assert!(layout.groups.iter().all(|place| !place.nodes.contains(&NodeId(3))));
        assert_eq!(sorted(&layout, 0), nodes(&[1, 2, 4]));
        assert!(layout.groups.iter().all(|place| place.nodes.len() == 3));
        assert!(layout.without_node(NodeId(3), |_| true, none, Loads::NONE).is_err(), "twice");
        assert!(
            layout.with_node(NodeId(3), "localhost", 1, Loads::NONE).is_err(),
            "its id is used"
        );
        let four = add(&three(), 4);
        let groups = (0..3).map(RaftGroupId);
        let on_three = groups.filter(|group| four.holders(*group).contains(&NodeId(3)));
        assert!(four.taken_by(&layout).eq(on_three));
        assert_eq!(three().taken_by(&three().with_groups(1, 3, |_| true).unwrap()).count(), 0);
        let forgotten = layout.forgetting(NodeId(3)).unwrap();
        assert!(!forgotten.nodes.contains_key(&NodeId(3)));
        assert!(layout.forgetting(NodeId(1)).is_err());
        for used in [3, 5] {
            // A removed node's id can't be used again. Catalogs of earlier releases have no list of
            // such ids, and then only the ids of the first members of Raft groups are refused.
            let mut without =
                add(&three(), 5).without_node(NodeId(used), |_| true, none, Loads::NONE).unwrap();
            without = without.forgetting(NodeId(used)).unwrap();
            let refused =
                without.with_node(NodeId(used), "localhost", 9092, Loads::NONE).unwrap_err();
            assert!(refused.contains("an id that was never used"), "{refused}");
            without.forgotten.clear();
            assert_eq!(
                without.with_node(NodeId(used), "localhost", 9092, Loads::NONE).is_err(),
                used == 3
            );
        }

        let fewer = three().without_node(NodeId(3), |_| true, none, Loads::NONE).unwrap();
        assert!(fewer.groups.iter().all(|place| place.nodes.len() == 2));
        let back = add(&fewer, 5);
        assert!(back.groups.iter().all(|place| place.nodes.len() == 3));
    }

    #[test]
    fn who_drains_is_not_the_first() {
        let layout = three();
        let first = layout.first(RaftGroupId(1)).unwrap();
        let drained = layout.draining(first, true, Loads::NONE).unwrap();
        assert_ne!(drained.first(RaftGroupId(1)), Some(first));
        assert!(drained.draining(first, true, Loads::NONE).is_err());
        assert_eq!(
            drained.draining(first, false, Loads::NONE).unwrap().first(RaftGroupId(1)),
            Some(first)
        );
        assert!(drained.preferring(RaftGroupId(1), first).unwrap_err().contains("drained"));
        let to = NodeId(1);
        assert_eq!(layout.preferring(RaftGroupId(1), to).unwrap().first(RaftGroupId(1)), Some(to));
        assert!(layout.preferring(RaftGroupId(1), NodeId(9)).is_err());
    }

    #[test]
    fn the_last_that_may_lead_a_group_is_not_drained() {
        let one = Layout::formed(1, &nodes(&[1]));
        assert!(
            one.draining(NodeId(1), true, Loads::NONE)
                .unwrap_err()
                .contains("no other node may lead")
        );
        let two = three()
            .draining(NodeId(1), true, Loads::NONE)
            .unwrap()
            .draining(NodeId(2), true, Loads::NONE)
            .unwrap();
        assert!(
            two.draining(NodeId(3), true, Loads::NONE)
                .unwrap_err()
                .contains("may lead Raft group 0")
        );
        // Three of the five nodes hold group 1. A group without other replicas stays where it is.
        let five = Layout::formed(5, &nodes(&[1, 2, 3, 4, 5])).with_groups(5, 1, |_| true).unwrap();
        let two = five
            .draining(NodeId(2), true, Loads::NONE)
            .unwrap()
            .draining(NodeId(3), true, Loads::NONE)
            .unwrap();
        assert!(
            two.draining(NodeId(4), true, Loads::NONE)
                .unwrap_err()
                .contains("may lead Raft group 1")
        );
        assert!(two.draining(NodeId(5), true, Loads::NONE).is_ok());
    }

    #[test]
    fn a_node_that_could_be_no_broker_is_refused() {
        let layout = three();
        assert!(layout.with_node(NodeId(NODE_ID_MAX), "h", u16::MAX, Loads::NONE).is_ok());
        for (id, port) in [(NODE_ID_MAX + 1, 9092), (u32::MAX, 9092), (4, 0)] {
            let refused = layout.with_node(NodeId(id), "h", port, Loads::NONE).unwrap_err();
            assert!(refused.contains("from 0 to 2000000, and a port"), "{refused}");
        }
    }

    #[test]
    fn a_directory_is_noted_once() {
        let layout = three().with_directory(NodeId(2), 9).unwrap();
        assert_eq!(layout.nodes[&NodeId(2)].directory, 9);
        assert_eq!(layout.with_directory(NodeId(2), 10), None);
    }

    #[test]
    fn a_layout_comes_back_as_it_was() {
        use hutong_protocol::model::codec::Reader;
        let layout = add(&three(), 4).with_directory(NodeId(4), 77).unwrap();
        let layout = layout.without_node(NodeId(2), |_| true, none, Loads::NONE).unwrap();
        let layout = layout.forgetting(NodeId(2)).unwrap();
        let layout = layout.with_shards(|node| Some(node.0 as u16 * 100), false).unwrap();
        let layout = add(&layout, 5).draining(NodeId(3), true, Loads::NONE).unwrap();
        let mut bytes = Vec::new();
        layout.encode(&mut bytes);
        assert_eq!(Layout::decode(&mut Reader::new(&bytes)), Ok(layout));
        for cut in 0..bytes.len() {
            assert!(Layout::decode(&mut Reader::new(&bytes[..cut])).is_err());
        }
    }

    #[test]
    fn a_layout_without_forgotten_nodes_has_the_bytes_it_always_had() {
        let mut bytes = Vec::new();
        Layout::formed(1, &nodes(&[7])).encode(&mut bytes);
        let mut expected = vec![0; 8];
        expected.extend([1, 0, 0, 0, 1, 0, 0, 0, 7, 0, 0, 0, 0]);
        expected.extend([0; 16 + 4 + 2]);
        expected.extend([1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 7, 0, 0, 0, 1, 0, 0, 0, 7, 0, 0, 0]);
        assert_eq!(bytes, expected);
    }
}
