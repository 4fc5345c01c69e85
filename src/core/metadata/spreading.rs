//! Plans the moves that spread existing topics over all shards, for `hutong cluster balance`. It is
//! greedy: each move goes from a shard with many partitions to the one with the fewest.
//!
//! The plan counts partitions by the shard that leads their group, since two groups of one shard
//! share its CPU. In a cluster, a move must also make the two groups more equal. Otherwise only the
//! leaders are uneven, and moving a leader fixes that without copying any records.
//!
//! The plan is only a proposal, so its results may change from release to release.

use std::collections::BTreeMap;

use super::catalog::{Catalog, Topic};
use super::layout::overload::NodeShard;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::moves::Motive;

/// A shard may lead this many times the average number of partitions, plus one. Above that,
/// partitions move off it even if their own topics are spread well.
const TOLERANCE: f64 = 1.25;

/// The shard that leads each group, from group 0 on.
type LeaderShards = [Option<NodeShard>];

/// A move that the plan proposes.
#[derive(Clone, Copy, Debug)]
pub struct Proposed<'a> {
    pub topic: &'a Topic,
    pub partition: i32,
    pub target: RaftGroupId,
    pub motive: Motive,
}

/// The partitions of one topic that are to have the same number of replicas.
struct ReplicaClass<'a> {
    topic: &'a Topic,
    /// The numbers of the partitions that may still move, by their shard and group.
    movable: BTreeMap<(NodeShard, RaftGroupId), Vec<i32>>,
    /// How many of these partitions each shard leads. `in_groups` counts them by group.
    counts: BTreeMap<NodeShard, usize>,
    in_groups: BTreeMap<RaftGroupId, usize>,
    /// The partitions that must leave group 0, the catalog's group.
    in_catalog: Vec<i32>,
}

/// The plan for the partitions with one number of replicas.
struct Plan<'a> {
    /// The groups that take partitions, by the shard that leads them.
    groups: BTreeMap<NodeShard, Vec<RaftGroupId>>,
    /// How many partitions each group has.
    loads: Vec<usize>,
    /// How many partitions each shard leads.
    totals: BTreeMap<NodeShard, usize>,
    /// Whether the cluster has one node, so that no leader can move.
    is_alone: bool,
    moves: Vec<Proposed<'a>>,
}

impl Catalog {
    /// Up to `most` moves after which each topic is led evenly by all shards. Unfinished moves
    /// count as finished. `own_shards` is the number of this node's shards.
    pub fn spreading(&self, most: usize, own_shards: u16) -> Vec<Proposed<'_>> {
        let layout = self.layout.with_own_shards(own_shards);
        let mut moves = Vec::new();
        let leaders = Vec::from_iter(layout.group_ids().map(|group| layout.leading_shard(group)));
        for (copies, mut shares) in self.shares(&leaders) {
            let mut plan = Plan::new(self, &leaders, copies, &shares);
            let room = most - moves.len();
            if plan.groups.is_empty() {
                continue;
            }
            for share in &mut shares {
                while plan.moves.len() < room && plan.spread(share).is_some() {}
            }
            while plan.moves.len() < room && plan.relieve(&mut shares).is_some() {}
            moves.append(&mut plan.moves);
        }
        moves
    }

    /// All partitions, by their number of replicas.
    fn shares(&self, leaders: &LeaderShards) -> BTreeMap<usize, Vec<ReplicaClass<'_>>> {
        let layout = &self.layout;
        let mut all = BTreeMap::<_, Vec<_>>::new();
        let spares_catalog = self.spares_catalog();
        for topic in self.live_topics() {
            let mut of_topic = BTreeMap::new();
            for (number, placement) in (0..).zip(&topic.partitions) {
                let group = self.destination(placement);
                let may_move = self.stay_of(topic, placement).is_none();
                let must_leave = may_move && group.0 == 0 && spares_catalog;
                let copies =
                    if must_leave { layout.copies_usual() } else { layout.holders(group).len() };
                let share = of_topic.entry(copies).or_insert_with(|| ReplicaClass {
                    topic,
                    movable: BTreeMap::new(),
                    counts: BTreeMap::new(),
                    in_groups: BTreeMap::new(),
                    in_catalog: Vec::new(),
                });
                if must_leave {
                    share.in_catalog.push(number);
                } else if let Some(shard) = leaders[group.0 as usize] {
                    *share.counts.entry(shard).or_default() += 1;
                    *share.in_groups.entry(group).or_default() += 1;
                    if may_move && group == placement.group {
                        share.movable.entry((shard, group)).or_default().push(number);
                    }
                }
            }
            of_topic
                .into_iter()
                .for_each(|(copies, share)| all.entry(copies).or_default().push(share));
        }
        all
    }
}

impl ReplicaClass<'_> {
    fn count(&self, shard: &NodeShard) -> usize {
        self.counts.get(shard).copied().unwrap_or(0)
    }

    fn count_in(&self, group: RaftGroupId) -> usize {
        self.in_groups.get(&group).copied().unwrap_or(0)
    }

    /// The shards and groups that still have a partition which may move.
    fn givers(&self) -> impl Iterator<Item = (NodeShard, RaftGroupId)> {
        self.movable.iter().filter(|(_, numbers)| !numbers.is_empty()).map(|(place, _)| *place)
    }
}

impl<'a> Plan<'a> {
    fn new(
        catalog: &Catalog,
        leaders: &LeaderShards,
        copies: usize,
        shares: &[ReplicaClass<'_>],
    ) -> Plan<'a> {
        let layout = &catalog.layout;
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for group in catalog.groups_of(layout, copies, &Some(Vec::new())) {
            if let Some(shard) = leaders[group.0 as usize] {
                groups.entry(shard).or_default().push(group);
            }
        }
        let mut totals = BTreeMap::from_iter(groups.keys().map(|shard| (*shard, 0)));
        for (shard, count) in shares.iter().flat_map(|share| &share.counts) {
            *totals.entry(*shard).or_default() += count;
        }
        let loads = layout.group_ids().map(|group| catalog.partitions_in(group) as usize).collect();
        Plan { groups, loads, totals, is_alone: layout.count_members() == 1, moves: Vec::new() }
    }

    /// Adds one move that spreads a topic better, if there is one.
    fn spread(&mut self, share: &mut ReplicaClass<'a>) -> Option<()> {
        let to = self.groups.keys().min_by_key(|shard| (share.count(shard), self.totals[shard]))?;
        let to = self.place_on(*to, share)?;
        if let Some(partition) = share.in_catalog.pop() {
            self.add(share, partition, to, Motive::LeavesCatalog);
            return Some(());
        }
        let helps = |(shard, group): &(NodeShard, RaftGroupId)| {
            share.count(shard) > share.count(&to.0) + 1
                && (self.is_alone || share.count_in(*group) > share.count_in(to.1) + 1)
        };
        let from = share.givers().filter(helps).max_by_key(|(shard, group)| {
            (share.count(shard), self.totals[shard], share.count_in(*group))
        })?;
        let partition = self.take(share, from)?;
        self.add(share, partition, to, Motive::SpreadsTopic);
        Some(())
    }

    /// Adds one move from the shard with the most partitions to the one with the fewest, if the
    /// first has too many. The moved partition's topic is spread no worse by it.
    fn relieve(&mut self, shares: &mut [ReplicaClass<'a>]) -> Option<()> {
        let idlest = *self.groups.keys().min_by_key(|shard| self.totals[shard])?;
        let (&busiest, &most) = self.totals.iter().max_by_key(|(_, total)| **total)?;
        let average = self.totals.values().sum::<usize>() as f64 / self.groups.len() as f64;
        if most as f64 <= TOLERANCE * average + 1.0 {
            return None;
        }
        let (share, from, to) = shares.iter_mut().find_map(|share| {
            let to = self.place_on(idlest, share)?;
            let from = share.givers().find(|(shard, group)| {
                *shard == busiest && (self.is_alone || self.load(*group) > self.load(to.1) + 1)
            })?;
            (share.count(&busiest) > share.count(&idlest)).then_some((share, from, to))
        })?;
        let partition = self.take(share, from)?;
        self.add(share, partition, to, Motive::RelievesShard);
        Some(())
    }

    fn load(&self, group: RaftGroupId) -> usize {
        self.loads[group.0 as usize]
    }

    /// Chooses which of a shard's groups gets a topic's next partition.
    fn place_on(
        &self,
        shard: NodeShard,
        share: &ReplicaClass<'a>,
    ) -> Option<(NodeShard, RaftGroupId)> {
        let groups = self.groups[&shard].iter().copied();
        Some((shard, groups.min_by_key(|group| (share.count_in(*group), self.load(*group)))?))
    }

    fn take(
        &mut self,
        share: &mut ReplicaClass<'a>,
        (shard, group): (NodeShard, RaftGroupId),
    ) -> Option<i32> {
        let partition = share.movable.get_mut(&(shard, group))?.pop()?;
        *share.counts.get_mut(&shard)? -= 1;
        *share.in_groups.get_mut(&group)? -= 1;
        *self.totals.get_mut(&shard)? -= 1;
        self.loads[group.0 as usize] -= 1;
        Some(partition)
    }

    fn add(
        &mut self,
        share: &mut ReplicaClass<'a>,
        partition: i32,
        (shard, target): (NodeShard, RaftGroupId),
        motive: Motive,
    ) {
        self.loads[target.0 as usize] += 1;
        *share.counts.entry(shard).or_default() += 1;
        *share.in_groups.entry(target).or_default() += 1;
        *self.totals.entry(shard).or_default() += 1;
        self.moves.push(Proposed { topic: share.topic, partition, target, motive });
    }
}
