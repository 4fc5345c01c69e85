//! Spreads the replicas or the leaders of the groups that have partitions, by their weights. This
//! is a greedy local search with hysteresis.
//!
//! Each step lowers the sum of the squared loads of all shards and nodes, so the search ends. A
//! step must also close a *gap*: the share by which the giving node is busier than the receiving
//! node will be. A balance only begins at a wide gap, and then closes narrow ones, too. So noise in
//! the traffic can't start another balance.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Layout;
use super::loads::Loads;
use super::overload::Overload;
use super::room::PLANNED_PERCENT;
use super::spread::{Duty, MayMove};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, shard_of_group};

/// The smallest relative difference in load that is worth a step, once groups move anyway.
pub(super) const NARROW_GAP: f64 = 0.03;
/// The smallest relative difference in load at which a balance begins to move groups.
pub(super) const WIDE_GAP: f64 = 0.15;
/// Two sums of squared loads that differ by less than this are equal.
const ROUNDING: f64 = 1e-15;

#[derive(Clone, Copy)]
struct Move {
    group: RaftGroupId,
    from: NodeId,
    to: NodeId,
}

struct NodeWeight {
    load: f64,
    shard_loads: Vec<f64>,
    groups: BTreeSet<RaftGroupId>,
    /// How many more bytes of replicas the node may get. It is negative if it has got too many.
    room: i128,
}

impl NodeWeight {
    fn shard_of(&self, group: RaftGroupId) -> usize {
        shard_of_group(group, self.shard_loads.len() as u16).0.into()
    }

    fn load_per_shard(&self) -> f64 {
        self.load / self.shard_loads.len() as f64
    }

    fn add(&mut self, group: RaftGroupId, weight: f64) {
        let shard = self.shard_of(group);
        self.load += weight;
        self.shard_loads[shard] += weight;
    }
}

/// The state of the search: the nodes that may hold or lead groups, with their loads.
struct Weighing<'a> {
    layout: &'a mut Layout,
    /// The layout whose replicas are on the disks.
    present: &'a Layout,
    loads: &'a Loads,
    duty: Duty,
    may_move: MayMove<'a>,
    /// Whether moves must keep replicas in different racks.
    minds_racks: bool,
    weights: Vec<f64>,
    nodes: BTreeMap<NodeId, NodeWeight>,
    /// How much more a node's load counts than a shard's in the sum of squares. It is above 1 if
    /// most shards have no group, since the few busy shards would otherwise outweigh their nodes.
    node_factor: f64,
}

impl Layout {
    /// Spreads replicas or leaders by weight. Does nothing unless some step that `may_move` allows
    /// closes a gap in load of at least `first_gap`. Returns whether any group has moved.
    pub(super) fn weigh(
        &mut self,
        duty: Duty,
        present: &Layout,
        loads: &Loads,
        may_move: MayMove<'_>,
        first_gap: f64,
    ) -> bool {
        let mut weighing = Weighing::new(self, present, duty, loads, loads.weights(duty), may_move);
        if weighing.find_step(first_gap, &mut BTreeSet::new()).is_none() {
            return false;
        }
        // A node that couldn't give a group away is skipped until the others are done. This bounds
        // the planner's run time, during which it blocks the shard that calls it.
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            let mut stuck = BTreeSet::new();
            while let Some(step) = weighing.find_step(NARROW_GAP, &mut stuck) {
                step.into_iter().for_each(|next| weighing.make(next));
                has_moved = true;
            }
        }
        true
    }

    /// Moves leaders off these shards, as long as that closes a wide gap in the measured traffic.
    /// Returns each group that has moved, with the shard that its move has helped.
    pub(super) fn relieve(
        &mut self,
        overloads: &[Overload],
        loads: &Loads,
        may_move: MayMove<'_>,
    ) -> BTreeMap<RaftGroupId, Overload> {
        let present = self.clone();
        let weights = loads.traffic_shares();
        let mut weighing = Weighing::new(self, &present, Duty::Leads, loads, weights, may_move);
        let mut causes = BTreeMap::new();
        for overload in overloads {
            let id = overload.shard.0;
            let shard = usize::from(overload.shard.1.0);
            while let Some(step) = weighing.find_step_from(id, shard) {
                causes.extend(step.iter().map(|next| (next.group, *overload)));
                step.into_iter().for_each(|next| weighing.make(next));
            }
        }
        causes
    }
}

impl<'a> Weighing<'a> {
    fn new(
        layout: &'a mut Layout,
        present: &'a Layout,
        duty: Duty,
        loads: &'a Loads,
        weights: Vec<f64>,
        may_move: MayMove<'a>,
    ) -> Weighing<'a> {
        let idle = |id| {
            let shard_loads = vec![0.0; layout.shards_of(id).into()];
            let room = i128::from(loads.room_of(id, PLANNED_PERCENT))
                - i128::from(layout.added_bytes(present, id, loads));
            (id, NodeWeight { load: 0.0, shard_loads, groups: BTreeSet::new(), room })
        };
        let able = layout.staying().filter(|id| duty == Duty::Holds || layout.is_member(*id));
        let mut nodes = BTreeMap::from_iter(able.map(idle));
        for group in layout.group_ids().filter(|group| loads.weighs(*group)) {
            for id in layout.on_duty(duty, group) {
                if let Some(node) = nodes.get_mut(&id) {
                    node.groups.insert(group);
                    node.add(group, weights[group.0 as usize]);
                }
            }
        }
        let shards: usize = nodes.values().map(|node| node.shard_loads.len()).sum();
        let duties: usize = nodes.values().map(|node| node.groups.len()).sum();
        let node_factor = (shards as f64 / duties.max(1) as f64).max(1.0);
        let minds_racks = duty == Duty::Holds && layout.has_racks();
        Weighing {
            layout,
            present,
            loads,
            duty,
            may_move,
            minds_racks,
            weights,
            nodes,
            node_factor,
        }
    }

    /// Finds the next step: the best move off the busiest node that has a move which closes `gap`.
    /// Nodes without such a move are added to `stuck`. Leaders are cheap to move, so for them a
    /// chain of moves is tried last.
    fn find_step(&self, gap: f64, stuck: &mut BTreeSet<NodeId>) -> Option<Vec<Move>> {
        let mut givers = Vec::from_iter(&self.nodes);
        givers.sort_by(|(_, one), (_, other)| {
            other.load_per_shard().total_cmp(&one.load_per_shard())
        });
        for &(id, node) in &givers {
            if stuck.contains(id) {
                continue;
            }
            match self.best_move(*id, node.groups.iter().copied(), gap) {
                Some(best) => return Some(vec![best]),
                None => _ = stuck.insert(*id),
            }
        }
        let givers = givers.into_iter().filter(|_| self.duty == Duty::Leads);
        let mut shards = givers
            .flat_map(|(id, node)| (0..node.shard_loads.len()).map(move |shard| (*id, shard)));
        shards.find_map(|(id, shard)| self.find_chain(id, shard, gap))
    }

    /// The best move of a leader off this shard that closes a gap of `WIDE_GAP`. If there is none,
    /// a chain of moves that does.
    fn find_step_from(&self, id: NodeId, shard: usize) -> Option<Vec<Move>> {
        let best = self.best_move(id, self.groups_on(id, shard), WIDE_GAP);
        best.map(|best| vec![best]).or_else(|| self.find_chain(id, shard, WIDE_GAP))
    }

    /// Among the moves of a node's `groups` that close `gap`, the one that evens out the load most.
    fn best_move(
        &self,
        from: NodeId,
        groups: impl Iterator<Item = RaftGroupId>,
        gap: f64,
    ) -> Option<Move> {
        let moves = groups.flat_map(|group| self.moves_of(group, from));
        let gains = moves.filter_map(|next| Some((self.gain(&[next], gap)?, next)));
        gains.max_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, best)| best)
    }

    /// A shortest chain of moves that relieves a shard with several groups. Each shard on the way
    /// takes a group, and passes another one on.
    fn find_chain(&self, id: NodeId, shard: usize, gap: f64) -> Option<Vec<Move>> {
        self.groups_on(id, shard).nth(1)?;
        let mut reached = BTreeSet::from([(id, shard)]);
        let mut chains = VecDeque::from([(Vec::new(), id, shard)]);
        while let Some((chain, giver, shard)) = chains.pop_front() {
            for next in self.groups_on(giver, shard).flat_map(|group| self.moves_of(group, giver)) {
                let longer = [&chain[..], &[next]].concat();
                if self.gain(&longer, gap).is_some() {
                    return Some(longer);
                }
                let taker = self.nodes[&next.to].shard_of(next.group);
                if reached.insert((next.to, taker)) {
                    chains.push_back((longer, next.to, taker));
                }
            }
        }
        None
    }

    fn groups_on(&self, id: NodeId, shard: usize) -> impl Iterator<Item = RaftGroupId> {
        let node = &self.nodes[&id];
        node.groups.iter().copied().filter(move |group| node.shard_of(*group) == shard)
    }

    fn moves_of(&self, group: RaftGroupId, from: NodeId) -> impl Iterator<Item = Move> {
        let holders = self.layout.holders(group);
        let takers = self.nodes.keys().copied().filter(move |to| {
            *to != from
                && holders.contains(to) == (self.duty == Duty::Leads)
                && (self.may_move)(group, from, *to)
                && self.bytes_to_copy(group, *to) <= self.nodes[to].room.max(0)
                && !(self.minds_racks && self.layout.crowding(group, from, *to) > 0)
        });
        takers.map(move |to| Move { group, from, to })
    }

    /// How many bytes a node must copy to have the duty for a group.
    fn bytes_to_copy(&self, group: RaftGroupId, node: NodeId) -> i128 {
        let is_new = self.duty == Duty::Holds && !self.present.holders(group).contains(&node);
        if is_new { self.loads.of(group).bytes.into() } else { 0 }
    }

    /// How much a chain of moves lowers the sum of the squared loads. `None` if it doesn't close a
    /// relative difference in load of `gap`.
    fn gain(&self, chain: &[Move], gap: f64) -> Option<f64> {
        let mut of_nodes = 0.0;
        let mut of_shards = 0.0;
        for (made, next) in chain.iter().enumerate() {
            let weight = self.weights[next.group.0 as usize];
            for (id, change) in [(next.from, -weight), (next.to, weight)] {
                let (node_load, shard_load) = self.loads_after(&chain[..made], id, next.group);
                let shards = self.nodes[&id].shard_loads.len() as f64;
                of_nodes -= change * (2.0 * node_load + change) / shards;
                of_shards -= change * (2.0 * shard_load + change);
            }
        }
        // A leader's work runs on one CPU. So refuse leader moves that even out the nodes but make
        // the shards less even.
        if self.duty == Duty::Leads && of_shards < -ROUNDING {
            return None;
        }
        let Move { group, from, .. } = chain[0];
        let giver = &self.nodes[&from];
        let load =
            self.node_factor * giver.load_per_shard() + giver.shard_loads[giver.shard_of(group)];
        let gain = self.node_factor * of_nodes + of_shards;
        (gain > ROUNDING + gap * self.weights[group.0 as usize] * load).then_some(gain)
    }

    /// The loads of a node after these moves: of the whole node, and of its shard that runs
    /// `group`.
    fn loads_after(&self, moves: &[Move], id: NodeId, group: RaftGroupId) -> (f64, f64) {
        let node = &self.nodes[&id];
        let shard = node.shard_of(group);
        let mut node_load = node.load;
        let mut shard_load = node.shard_loads[shard];
        for made in moves.iter().filter(|made| made.from == id || made.to == id) {
            let weight = self.weights[made.group.0 as usize];
            let change = if made.to == id { weight } else { -weight };
            node_load += change;
            if node.shard_of(made.group) == shard {
                shard_load += change;
            }
        }
        (node_load, shard_load)
    }

    fn make(&mut self, Move { group, from, to }: Move) {
        let weight = self.weights[group.0 as usize];
        let [spared, copied] = [from, to].map(|node| self.bytes_to_copy(group, node));
        let giver = self.nodes.get_mut(&from).expect("it has the group");
        giver.room += spared;
        giver.groups.remove(&group);
        giver.add(group, -weight);
        let taker = self.nodes.get_mut(&to).expect("it shares the duty");
        taker.room -= copied;
        taker.groups.insert(group);
        taker.add(group, weight);
        self.layout.pass_on(self.duty, group, from, to);
    }
}

#[cfg(test)]
mod tests;
