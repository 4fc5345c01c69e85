//! Keeps plans within the nodes' disks.
//!
//! A replica is copied before the old one is deleted, and the groups move in any order. So the
//! replicas that leave a node make no room for those that come.

use std::cmp::Reverse;

use super::Layout;
use super::loads::Loads;
use super::spread::Duty;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

/// The move of a partition may fill at most this share of a disk, since producers need the rest.
/// The same holds for a replica that only moves to even out the load.
pub const PLANNED_PERCENT: u64 = 80;
/// A balance takes replicas off a disk that is fuller than this. The distance to
/// [`PLANNED_PERCENT`] is a hysteresis that keeps them from coming back.
const CROWDED_PERCENT: u64 = 85;
/// A change is refused if it would fill more than this share of a disk. The rest is for the new
/// replicas' journals, and for what producers write during the copy.
pub(super) const FULL_PERCENT: u64 = 90;

/// How full a node's disk is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUse {
    pub total: u64,
    /// The used bytes, and those of the replicas that are on their way. So it may exceed `total`.
    pub used: u64,
}

impl DiskUse {
    /// How many bytes a copy may add without filling more than this share of the disk. A fuller
    /// disk still takes a hundredth of its free space, since other programs may have filled it.
    pub fn room(self, percent: u64) -> u64 {
        self.left_below(percent).max(self.total.saturating_sub(self.used) / 100)
    }

    fn left_below(self, percent: u64) -> u64 {
        self.share(percent).saturating_sub(self.used)
    }

    fn share(self, percent: u64) -> u64 {
        self.total / 100 * percent
    }
}

impl Layout {
    /// The bytes of the replicas that this layout gives a node, and that `before` doesn't.
    pub(super) fn added_bytes(&self, before: &Layout, node: NodeId, loads: &Loads) -> u64 {
        let is_added = |group: &RaftGroupId| {
            self.holders(*group).contains(&node) && !before.holders(*group).contains(&node)
        };
        self.group_ids().filter(is_added).map(|group| loads.of(group).bytes).sum()
    }

    /// Checks that the replicas which this layout adds to `before` fit on their disks.
    ///
    /// # Errors
    /// A sentence that names the first node without room, and says what to do.
    pub(crate) fn check_room(&self, before: &Layout, loads: &Loads) -> Result<(), String> {
        for node in self.staying() {
            let added = self.added_bytes(before, node, loads);
            let room = loads.room_of(node, FULL_PERCENT);
            if added > room {
                return Err(format!(
                    "node {node} has no room for the {} MiB that it would get, since more than {} \
                     MiB would fill its disk beyond {FULL_PERCENT} %: add a node, enlarge that \
                     disk, or keep fewer records, and try again",
                    added.div_ceil(1 << 20),
                    room >> 20
                ));
            }
        }
        Ok(())
    }

    /// Takes replicas off crowded disks, the largest first, as far as other disks have room.
    pub(super) fn relieve_disks(&mut self, loads: &Loads) {
        let mut disks = loads.disks.clone();
        for from in Vec::from_iter(self.staying()) {
            let crowded = loads.disks.get(&from);
            let Some(disk) = crowded.filter(|disk| disk.used > disk.share(CROWDED_PERCENT)) else {
                continue;
            };
            let mut excess = disk.used - disk.share(PLANNED_PERCENT);
            // Skip groups so small that even this disk has room for them, since the next balance
            // could move them back.
            let mut groups = Vec::from_iter(self.group_ids().filter(|group| {
                self.on_duty(Duty::Holds, *group).contains(&from)
                    && !loads.pinned.contains(group)
                    && loads.of(*group).bytes > disk.room(PLANNED_PERCENT)
            }));
            groups.sort_by_key(|group| Reverse(loads.of(*group).bytes));
            for group in groups {
                let bytes = loads.of(group).bytes;
                let takers = disks.iter_mut().filter(|(to, disk)| {
                    self.staying().any(|node| node == **to)
                        && !self.holders(group).contains(to)
                        && self.crowding(group, from, **to) <= 0
                        && bytes <= disk.left_below(PLANNED_PERCENT)
                });
                let taker = takers.max_by_key(|(_, disk)| disk.left_below(PLANNED_PERCENT));
                if let Some((to, disk)) = taker.filter(|_| excess > 0) {
                    disk.used += bytes;
                    excess = excess.saturating_sub(bytes);
                    self.pass_on(Duty::Holds, group, from, *to);
                }
            }
        }
    }

    /// Whether this layout takes a replica off a disk that is crowded in `before`.
    pub fn relieves_a_disk(&self, before: &Layout, loads: &Loads) -> bool {
        loads.disks.iter().any(|(node, disk)| {
            disk.used > disk.share(CROWDED_PERCENT) && before.added_bytes(self, *node, loads) > 0
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::balance::tests::formed;
    use super::super::loads::GroupLoad;
    use super::super::plan::tests::none;
    use super::*;

    const GIB: u64 = 1 << 30;

    /// Four nodes with eight groups of 10 GiB, besides group 0. Node 4 holds none of them.
    fn three_of_four() -> (Layout, Loads) {
        let mut layout = formed(9, 4).with_shards(|_| Some(1), false).unwrap();
        layout.groups[1..].iter_mut().for_each(|place| place.nodes = [1, 2, 3].map(NodeId).into());
        let load = GroupLoad { partitions: 1, bytes: 10 * GIB, bytes_per_second: 0 };
        let mut loads = Loads::of_groups(vec![load; 9]);
        loads.groups[0] = GroupLoad::default();
        (layout, loads)
    }

    fn disk(loads: &mut Loads, node: u32, total_gib: u64, used_gib: u64) {
        loads.disks.insert(NodeId(node), DiskUse { total: total_gib * GIB, used: used_gib * GIB });
    }

    fn gib_on(layout: &Layout, node: u32, loads: &Loads) -> u64 {
        let held = layout.group_ids().filter(|id| layout.holders(*id).contains(&NodeId(node)));
        held.map(|group| loads.of(group).bytes).sum::<u64>() / GIB
    }

    #[test]
    fn a_balance_gives_a_small_disk_only_what_fits() {
        let (layout, mut loads) = three_of_four();
        assert_eq!(gib_on(&layout.balanced(|_| true, &loads).unwrap(), 4, &loads), 60);
        disk(&mut loads, 4, 40, 2);
        let balanced = layout.balanced(|_| true, &loads).unwrap();
        assert_eq!(gib_on(&balanced, 4, &loads), 20);
        disk(&mut loads, 4, 40, 22);
        assert_eq!(balanced.balanced(|_| true, &loads).unwrap().groups, balanced.groups);
    }

    #[test]
    fn a_balance_relieves_a_crowded_disk_although_the_loads_are_even() {
        let (layout, mut loads) = three_of_four();
        let even = layout.balanced(|_| true, &loads).unwrap();
        (1..=3).for_each(|node| disk(&mut loads, node, 1000, 60));
        disk(&mut loads, 4, 64, 60);
        let relieved = even.balanced(|_| true, &loads).unwrap();
        assert!(relieved.relieves_a_disk(&even, &loads));
        assert_eq!(gib_on(&relieved, 4, &loads), 50);
        disk(&mut loads, 4, 64, 50);
        assert_eq!(relieved.balanced(|_| true, &loads).unwrap().groups, relieved.groups);
        // If all nodes share one disk that others have filled, no move helps.
        (1..=4).for_each(|node| disk(&mut loads, node, 1000, 950));
        assert_eq!(even.balanced(|_| true, &loads).unwrap().groups, even.groups);
    }

    #[test]
    fn a_removal_goes_to_the_disks_with_room_or_is_refused() {
        let (layout, mut loads) = three_of_four();
        let remove =
            |layout: &Layout, loads: &Loads| layout.without_node(NodeId(1), |_| true, none, loads);
        disk(&mut loads, 4, 80, 0);
        let refused = remove(&layout, &loads).unwrap_err().why;
        assert!(refused.starts_with("node 4 has no room for the 81920 MiB"), "{refused}");
        let mut five = layout.with_node(NodeId(5), "h", 1, Loads::NONE).unwrap();
        five.groups[1..].clone_from_slice(&layout.groups[1..]);
        disk(&mut loads, 5, 24, 0);
        let next = remove(&five, &loads).unwrap();
        assert!(gib_on(&next, 4, &loads) <= 70 && gib_on(&next, 5, &loads) <= 20, "{next:?}");
    }

    #[test]
    fn a_pinned_group_only_leaves_a_node_that_is_removed() {
        let (layout, mut loads) = three_of_four();
        loads.pinned.extend((1..=7).map(RaftGroupId));
        disk(&mut loads, 1, 81, 80);
        disk(&mut loads, 4, 1000, 0);
        let moved = |next: Layout| Vec::from_iter(layout.taken_by(&next).map(|group| group.0));
        assert_eq!(moved(layout.balanced(|_| true, &loads).unwrap()), [8]);
        let added = layout.with_node(NodeId(5), "h", 1, &loads).unwrap();
        assert_eq!(moved(added), [8]);
        let mut unseen = layout.clone();
        unseen.nodes.values_mut().for_each(|node| node.shards = 0);
        let first = unseen.with_facts(|_| Some((1, "")), true, || loads.clone());
        assert_eq!(moved(first.unwrap()), [8]);
        let removed = layout.without_node(NodeId(2), |_| true, none, &loads).unwrap();
        assert!(removed.groups[1..8].iter().all(|place| place.nodes.contains(&NodeId(1))));
        assert_eq!(gib_on(&removed, 2, &loads), 0);
    }
}
