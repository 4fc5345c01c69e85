//! The rules by which commands of earlier releases found groups for a topic, or made them.
//!
//! The catalog is replayed from its journal, and nodes of other releases apply the same commands.
//! So the results of these functions must never change.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use super::{GroupPlace, Layout};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

/// A group, by its index in the layout, and the node that should lead it from now on.
struct Handover {
    group: usize,
    to: NodeId,
}

/// The first rule: a topic may use any groups with the right number of replicas, including group 0.
impl Layout {
    pub(in crate::metadata) fn first_copies_default(&self) -> usize {
        let usual = self.copies_usual();
        match self.groups_with(usual).is_empty() {
            true => self.holders(RaftGroupId(0)).len(),
            false => usual,
        }
    }

    pub(in crate::metadata) fn first_with_groups_of(
        &self,
        copies: usize,
    ) -> Result<Option<Layout>, String> {
        if !self.groups_with(copies).is_empty() {
            return Ok(None);
        }
        self.with_more(self.formed_groups.min(self.room()), copies, |_| true).map(Some)
    }
}

/// The second rule, for a layout without numbers of shards: new groups go to the nodes with the
/// fewest, and then the leaders of all groups are spread over the nodes.
impl Layout {
    pub(super) fn second_with_groups(
        &self,
        count: u32,
        copies: usize,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Result<Layout, String> {
        let mut next = self.with_more(count, copies, is_up)?;
        next.spread_leaders(self);
        Ok(next)
    }

    fn with_more(
        &self,
        count: u32,
        copies: usize,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Result<Layout, String> {
        self.check_more(count, copies)?;
        let mut next = self.next();
        for _ in 0..count {
            next.push_group(copies, &is_up);
        }
        Ok(next)
    }

    fn push_group(&mut self, copies: usize, is_up: impl Fn(NodeId) -> bool) {
        let loads = self.loads();
        let firsts = |node: NodeId| {
            let first = |place: &&GroupPlace| place.nodes.first() == Some(&node);
            self.groups.iter().skip(1).filter(first).count()
        };
        let mut nodes: Vec<NodeId> = loads.keys().copied().collect();
        nodes.sort_by_key(|node| (!is_up(*node), loads[node], *node));
        nodes.truncate(copies);
        nodes.sort_by_key(|node| (!is_up(*node), firsts(*node), *node));
        self.groups.push(GroupPlace { born: nodes.clone(), nodes, copies: copies as u16 });
    }

    /// The number of groups on each node that may hold some. Group 0 isn't counted, because it is
    /// on every node.
    fn loads(&self) -> BTreeMap<NodeId, usize> {
        let mut loads: BTreeMap<NodeId, usize> = self.staying().map(|id| (id, 0)).collect();
        for node in self.groups.iter().skip(1).flat_map(|place| &place.nodes) {
            if let Some(load) = loads.get_mut(node) {
                *load += 1;
            }
        }
        loads
    }

    /// Spreads the leaders of groups evenly, as far as the nodes hold these groups. As few groups
    /// as possible get another leader than they had `before`.
    fn spread_leaders(&mut self, before: &Layout) {
        while let Some(handovers) = self.find_handovers(before) {
            for Handover { group, to } in handovers {
                self.put_first(group, to);
            }
        }
    }

    /// The shortest chain of leader handovers that takes one group from a node which leads too
    /// many.
    fn find_handovers(&self, before: &Layout) -> Option<Vec<Handover>> {
        let led = self.led(before);
        let mut busiest: Vec<NodeId> = led.keys().copied().collect();
        busiest.sort_by_key(|node| Reverse(led[node].len()));
        busiest.iter().filter_map(|from| self.handovers_from(*from, &led)).min_by_key(Vec::len)
    }

    /// The groups that each node should lead, for all nodes that may lead. Groups that get a new
    /// leader anyway come first, because giving them to a third node costs no further leader
    /// change. Group 0 comes last.
    fn led(&self, before: &Layout) -> BTreeMap<NodeId, Vec<usize>> {
        let members = self.nodes.keys().copied().filter(|node| self.is_member(*node));
        let mut led: BTreeMap<NodeId, Vec<usize>> = members.map(|node| (node, vec![])).collect();
        for moves in [true, false] {
            for group in (0..self.groups.len()).rev() {
                let id = RaftGroupId(group as u32);
                let first = self.first(id);
                if (first != before.first(id)) == moves
                    && let Some(groups) = first.and_then(|first| led.get_mut(&first))
                {
                    groups.push(group);
                }
            }
        }
        led
    }

    /// Finds, by breadth-first search, the shortest chain of handovers to a node that leads at
    /// least two groups fewer. That node may hold none of the groups that `from` leads. Then a
    /// third node takes one of these, and hands over another one.
    fn handovers_from(
        &self,
        from: NodeId,
        led: &BTreeMap<NodeId, Vec<usize>>,
    ) -> Option<Vec<Handover>> {
        // The group that each node could get, and the node that would hand it over.
        let mut offers: BTreeMap<NodeId, (usize, NodeId)> = BTreeMap::new();
        let mut next = VecDeque::from([from]);
        while let Some(giver) = next.pop_front() {
            if led[&giver].len() + 2 <= led[&from].len() {
                let mut handovers = Vec::new();
                let mut to = giver;
                while let Some((group, giver)) = offers.get(&to) {
                    handovers.push(Handover { group: *group, to });
                    to = *giver;
                }
                return Some(handovers);
            }
            for group in &led[&giver] {
                for taker in &self.groups[*group].nodes {
                    let is_new = *taker != from && !offers.contains_key(taker);
                    if is_new && led.contains_key(taker) {
                        offers.insert(*taker, (*group, giver));
                        next.push_back(*taker);
                    }
                }
            }
        }
        None
    }
}
