//! Spreads one *duty* evenly over the shards of a cluster, by the number of groups. A duty is
//! either holding replicas or leading. This is a local search with augmenting paths.
//!
//! A group runs on a fixed shard of each node, so a move from one node to another is a move between
//! two shards. Each step takes a group from a busy shard and gives one to a less busy shard, by a
//! chain of moves if no single one does that. So each step lowers the sums of the squared
//! [`Load`]s, in the order of their fields. That is why the search ends, and never undoes a step.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use super::{Layout, NodeState};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, shard_of_group};

/// The work that a node does for a group: holding a replica, or leading.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Duty {
    Holds,
    Leads,
}

/// Whether a group may move from the first node to the second.
pub(super) type MayMove<'a> = &'a dyn Fn(RaftGroupId, NodeId, NodeId) -> bool;

/// How busy a shard is. An earlier field outweighs the later ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    /// How many Raft groups the shard has with the replica count that is being spread. All groups
    /// of a topic have the same replica count, so each count must be spread by itself.
    of_kind: usize,
    /// How many groups the shard has in all.
    of_shard: usize,
    /// How many Raft groups the shard's node has with the replica count that is being spread.
    of_node_kind: usize,
    /// How many groups the shard's node has in all.
    of_node: usize,
}

impl Load {
    fn with_one_more(self) -> Load {
        Load {
            of_kind: self.of_kind + 1,
            of_shard: self.of_shard + 1,
            of_node_kind: self.of_node_kind + 1,
            of_node: self.of_node + 1,
        }
    }
}

struct NodeSpread {
    id: NodeId,
    shards: Range<usize>,
    load: usize,
    load_of_kind: usize,
}

impl NodeSpread {
    fn shard_of(&self, group: RaftGroupId) -> usize {
        self.shards.start + usize::from(shard_of_group(group, self.shards.len() as u16).0)
    }
}

#[derive(Clone)]
struct ShardSpread {
    node: usize,
    /// The shard's Raft groups with the replica count that is being spread. The last one is the
    /// cheapest to move.
    groups: Vec<RaftGroupId>,
    load: usize,
}

#[derive(Clone, Copy)]
struct Move {
    group: RaftGroupId,
    from: usize,
    to: usize,
}

/// A shard that the planner has reached in its search for a chain of moves, each of which passes a
/// Raft group from one shard to another.
#[derive(Clone, Copy)]
struct Reached {
    shard: usize,
    /// The move of a Raft group by which the planner's search has reached this shard. `None` for a
    /// shard at which the search begins.
    last: Option<LastMove>,
}

/// The move of a Raft group by which the planner's search has reached a shard.
#[derive(Clone, Copy)]
struct LastMove {
    /// The shard that gives the Raft group away, as an index into the shards that the search has
    /// reached.
    giver: usize,
    step: Move,
}

/// The state of the search, while the groups with one replica count are spread over the shards.
struct Spread<'a> {
    layout: &'a mut Layout,
    duty: Duty,
    may_move: MayMove<'a>,
    /// Whether moves must keep replicas in different racks.
    minds_racks: bool,
    nodes: Vec<NodeSpread>,
    shards: Vec<ShardSpread>,
}

impl Layout {
    /// Spreads a duty as evenly as `may_move` allows. Among equal moves it prefers those that leave
    /// groups with the leaders that they had `before`.
    pub(super) fn spread(&mut self, duty: Duty, before: &Layout, may_move: MayMove<'_>) {
        let mut kinds: Vec<usize> = self.group_ids().map(|group| self.kind_of(group)).collect();
        kinds.sort_unstable();
        kinds.dedup();
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for kind in &kinds {
                let mut spread = Spread::new(self, duty, may_move);
                spread.count(*kind, before);
                has_moved |= spread.relieve_shards();
            }
        }
    }

    /// The nodes that hold a group, or the one that leads it, as far as the planner may change
    /// them.
    pub(super) fn on_duty(&self, duty: Duty, group: RaftGroupId) -> Vec<NodeId> {
        let place = &self.groups[group.0 as usize];
        match duty {
            // The catalog's group is on all nodes, so there is nothing to spread.
            Duty::Holds if place.copies == 0 => Vec::new(),
            Duty::Holds => place.nodes.clone(),
            Duty::Leads => self.first(group).into_iter().collect(),
        }
    }

    /// Gives one node's duty for a group to another node.
    pub(super) fn pass_on(&mut self, duty: Duty, group: RaftGroupId, from: NodeId, to: NodeId) {
        match duty {
            Duty::Leads => self.put_first(group.0 as usize, to),
            Duty::Holds => {
                let holders = self.groups[group.0 as usize].nodes.iter_mut();
                holders.filter(|node| **node == from).for_each(|node| *node = to);
            }
        }
    }

    /// A group's *kind*, which is its number of replicas. Each kind is spread by itself. The
    /// catalog's group counts as having the usual number. It is a kind of its own once the layout
    /// has shard counts, which came with the feature level that keeps new partitions out of that
    /// group.
    fn kind_of(&self, group: RaftGroupId) -> usize {
        match &self.groups[group.0 as usize] {
            place if place.copies == 0 && self.knows_shards() => usize::MAX,
            place if place.copies == 0 => self.copies_usual(),
            place => place.nodes.len(),
        }
    }
}

impl<'a> Spread<'a> {
    fn new(layout: &'a mut Layout, duty: Duty, may_move: MayMove<'a>) -> Spread<'a> {
        let mut nodes = Vec::new();
        let mut shards = Vec::new();
        for (id, node) in &layout.nodes {
            let takes_part = match duty {
                Duty::Holds => node.state != NodeState::Leaving,
                Duty::Leads => node.state == NodeState::Member,
            };
            if takes_part {
                let count = usize::from(layout.shards_of(*id)).min(layout.groups.len());
                let own = shards.len()..shards.len() + count;
                shards.resize(
                    own.end,
                    ShardSpread { node: nodes.len(), groups: Vec::new(), load: 0 },
                );
                nodes.push(NodeSpread { id: *id, shards: own, load: 0, load_of_kind: 0 });
            }
        }
        let minds_racks = duty == Duty::Holds && layout.has_racks();
        Spread { layout, duty, may_move, minds_racks, nodes, shards }
    }

    /// Adds all groups to the loads of their shards and nodes, and lists those of this `kind` as
    /// movable.
    fn count(&mut self, kind: usize, before: &Layout) {
        let mut duties = Vec::new();
        for group in self.layout.group_ids() {
            let is_of_kind = self.layout.kind_of(group) == kind;
            for id in self.layout.on_duty(self.duty, group) {
                if let Ok(node) = self.nodes.binary_search_by_key(&id, |node| node.id) {
                    duties.push((before.first(group) != Some(id), group, node, is_of_kind));
                }
            }
        }
        duties.sort_by_key(|(is_cheap, ..)| *is_cheap);
        for (_, group, node, is_of_kind) in duties {
            let shard = &mut self.shards[self.nodes[node].shard_of(group)];
            shard.groups.extend(is_of_kind.then_some(group));
            shard.load += 1;
            self.nodes[node].load += 1;
            self.nodes[node].load_of_kind += usize::from(is_of_kind);
        }
    }

    fn load(&self, shard: usize) -> Load {
        let ShardSpread { node, groups, load } = &self.shards[shard];
        let NodeSpread { load: of_node, load_of_kind: of_node_kind, .. } = self.nodes[*node];
        Load { of_kind: groups.len(), of_shard: *load, of_node_kind, of_node }
    }

    /// Takes groups from the shards that have too many, the busiest first. Returns whether any
    /// group has moved.
    fn relieve_shards(&mut self) -> bool {
        let givers = (0..self.shards.len()).filter(|shard| !self.shards[*shard].groups.is_empty());
        let mut busiest: BinaryHeap<_> =
            givers.map(|shard| (self.load(shard), Reverse(shard))).collect();
        // A shard that couldn't help a busier one can't help the next one either, so a failed
        // search leaves its shards marked. This bounds the planner's run time, during which it
        // blocks the shard that calls it.
        let mut is_tried = vec![false; self.shards.len()];
        let mut has_moved = false;
        while let Some((load, Reverse(shard))) = busiest.pop() {
            if is_tried[shard] {
                continue;
            }
            if load == self.load(shard) {
                let Some(chain) = self.find_chain(shard, &mut is_tried) else { continue };
                chain.into_iter().for_each(|step| self.make(step));
                has_moved = true;
            }
            busiest.push((self.load(shard), Reverse(shard)));
        }
        has_moved
    }

    /// Finds, by breadth-first search, a shortest chain of moves that takes a group from `source`.
    /// The chain ends at a shard that is less busy than `source` even with one more group.
    fn find_chain(&self, source: usize, is_tried: &mut [bool]) -> Option<Vec<Move>> {
        let mut reached: Vec<Reached> = vec![Reached { shard: source, last: None }];
        is_tried[source] = true;
        let mut giver = 0;
        while let Some(&Reached { shard: from, .. }) = reached.get(giver) {
            let known = reached.len();
            // Two moves of one group may each keep its replicas in different racks, while both
            // together don't. So with racks, a chain moves each group at most once.
            let chain = std::iter::successors(reached[giver].last, |last| reached[last.giver].last);
            let moved = chain.take_while(|_| self.minds_racks).map(|last| last.step.group);
            let moved = Vec::from_iter(moved);
            for step in self.moves_from(from).filter(|step| !moved.contains(&step.group)) {
                if !std::mem::replace(&mut is_tried[step.to], true) {
                    reached.push(Reached { shard: step.to, last: Some(LastMove { giver, step }) });
                }
            }
            let idlest = reached[known..].iter().min_by_key(|found| self.load(found.shard));
            if let Some(&Reached { shard, last }) = idlest
                && self.load(shard).with_one_more() < self.load(source)
            {
                reached.iter().for_each(|found| is_tried[found.shard] = false);
                let steps = std::iter::successors(last, |last| reached[last.giver].last);
                return Some(steps.map(|last| last.step).collect());
            }
            for at in known..reached.len() {
                let Reached { shard: taker, last } = reached[at];
                for shard in self.busier_beside(taker) {
                    if !std::mem::replace(&mut is_tried[shard], true) {
                        reached.push(Reached { shard, last });
                    }
                }
            }
            giver += 1;
        }
        None
    }

    /// The moves that a shard can make, the cheapest first.
    fn moves_from(&self, from: usize) -> impl Iterator<Item = Move> {
        let giver = self.nodes[self.shards[from].node].id;
        self.shards[from].groups.iter().rev().flat_map(move |&group| {
            let holders = self.layout.holders(group);
            let takers = self.nodes.iter().filter(move |node| {
                holders.contains(&node.id) == (self.duty == Duty::Leads)
                    && (self.may_move)(group, giver, node.id)
                    && !(self.minds_racks && self.layout.crowding(group, giver, node.id) > 0)
            });
            takers.map(move |node| Move { group, from, to: node.shard_of(group) })
        })
    }

    /// The shards of `taker`'s node that can continue a chain in its place, by giving a group away
    /// without making the node's shards less even.
    fn busier_beside(&self, taker: usize) -> impl Iterator<Item = usize> {
        let Load { of_kind, of_shard, .. } = self.load(taker).with_one_more();
        self.nodes[self.shards[taker].node].shards.clone().filter(move |shard| {
            let ShardSpread { groups, load, .. } = &self.shards[*shard];
            (groups.len(), *load) >= (of_kind, of_shard)
        })
    }

    fn make(&mut self, Move { group, from, to }: Move) {
        let giver = self.shards[from].node;
        let taker = self.shards[to].node;
        self.shards[from].groups.retain(|held| *held != group);
        self.shards[from].load -= 1;
        self.nodes[giver].load -= 1;
        self.nodes[giver].load_of_kind -= 1;
        self.shards[to].groups.push(group);
        self.shards[to].load += 1;
        self.nodes[taker].load += 1;
        self.nodes[taker].load_of_kind += 1;
        self.layout.pass_on(self.duty, group, self.nodes[giver].id, self.nodes[taker].id);
    }
}
