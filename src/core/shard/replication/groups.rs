//! The groups of a shard. The node's groups are dealt out to its shards in turn.
//!
//! A turn usually has events for one or two groups, and skips the others. Whoever borrows a group
//! for a change gives it a part in the turn, so no caller has to remember that.

use crate::coordinator::Coordinator;
use crate::shard::log::request_queue::Backlog;
use crate::shard::replication::{Activity, RaftGroup};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, ShardId, shard_of_group};

/// The place of a group among those of its shard. It changes when a group comes or goes, so it must
/// not outlast a phase of the turn. A `RaftGroupId` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupIndex(usize);

/// The groups that run on this shard.
pub struct RaftGroups {
    shard: ShardId,
    shards: u16,
    groups: Vec<RaftGroup>,
    /// The index of each group in `groups`. The group's id is the place in this list, so that a
    /// request finds its group without a division.
    places: Vec<Option<u32>>,
}

impl RaftGroups {
    /// Creates the list of a shard's groups.
    pub fn new(shard: ShardId, shards: u16, groups: Vec<RaftGroup>) -> RaftGroups {
        let mut made = RaftGroups { shard, shards, groups: Vec::new(), places: Vec::new() };
        groups.into_iter().for_each(|group| made.insert(group));
        made
    }

    /// Adds a group.
    pub fn insert(&mut self, group: RaftGroup) {
        assert_eq!(
            shard_of_group(group.log.id, self.shards),
            self.shard,
            "groups go to shards in turn"
        );
        let at = self.groups.partition_point(|other| other.log.id < group.log.id);
        self.groups.insert(at, group);
        self.find_places();
    }

    /// Removes a group.
    pub fn remove(&mut self, group: RaftGroupId) -> Option<RaftGroup> {
        let removed = self.groups.remove(self.index(group)?.0);
        self.find_places();
        Some(removed)
    }

    fn find_places(&mut self) {
        self.places.clear();
        for (at, group) in self.groups.iter().enumerate() {
            self.places.resize(group.log.id.0 as usize, None);
            self.places.push(Some(at as u32));
        }
    }

    /// The index of a group among those of this shard. `None` if it doesn't run here.
    #[inline]
    pub fn index(&self, group: RaftGroupId) -> Option<GroupIndex> {
        self.places.get(group.0 as usize)?.map(|at| GroupIndex(at as usize))
    }

    /// The indexes of all groups. They borrow nothing, so the shard may change in between.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = GroupIndex> + use<> {
        (0..self.groups.len()).map(GroupIndex)
    }

    /// The group at an index.
    pub fn at(&self, index: GroupIndex) -> &RaftGroup {
        &self.groups[index.0]
    }

    /// The group at an index, for a change.
    pub(crate) fn at_mut(&mut self, index: GroupIndex) -> &mut RaftGroup {
        changed(&mut self.groups[index.0])
    }

    /// The group at an index, for a change that needs no part in a turn and sets no timer.
    pub(crate) fn at_quietly(&mut self, index: GroupIndex) -> &mut RaftGroup {
        &mut self.groups[index.0]
    }

    /// Whether a group takes its part in this turn. If so, `end_turn` must follow.
    pub(crate) fn begin_turn(&mut self, index: GroupIndex) -> bool {
        let group = &mut self.groups[index.0];
        if group.activity == Activity::Turned {
            if group.has_work_left() {
                group.activity = Activity::Changed;
            } else if group.log.pending.is_empty() {
                group.activity = Activity::Idle;
            }
        }
        group.activity == Activity::Changed
    }

    /// Ends a group's part of a turn. If it `goes_on`, it takes part in the next turn, too.
    pub(crate) fn end_turn(&mut self, index: GroupIndex, goes_on: bool) {
        let group = &mut self.groups[index.0];
        group.log.metrics.turns += 1;
        group.activity = if goes_on { Activity::Changed } else { Activity::Turned };
    }

    /// The groups that aren't idle, for a phase that follows their changes. If that phase gives one
    /// something to append, the group takes part in the next turn.
    pub(crate) fn active(&mut self) -> impl Iterator<Item = &mut RaftGroup> {
        self.groups.iter_mut().filter(|group| !group.is_idle())
    }

    /// A group, if it runs here.
    pub fn get(&self, group: RaftGroupId) -> Option<&RaftGroup> {
        self.groups.get(self.index(group)?.0)
    }

    /// A group for a change, if it runs here.
    pub fn get_mut(&mut self, group: RaftGroupId) -> Option<&mut RaftGroup> {
        let index = self.index(group)?;
        self.groups.get_mut(index.0).map(changed)
    }

    /// How many groups there are.
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Whether there are no groups. A node may have more shards than groups.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// All groups, in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &RaftGroup> {
        self.groups.iter()
    }

    /// All groups in the order of their ids, for a change.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut RaftGroup> {
        self.groups.iter_mut().map(changed)
    }

    /// The groups whose consumer groups this shard coordinates, each with its coordinator.
    pub(crate) fn coordinators(&self) -> impl Iterator<Item = (&RaftGroup, &Coordinator)> {
        self.iter()
            .filter_map(|group| Some((group, group.log.leaders.consumer_groups.leader.as_deref()?)))
    }

    /// The requests that wait in all groups of the shard.
    pub fn backlog(&self) -> Backlog {
        Backlog { bytes: self.queued_bytes(), requests: self.waiting_requests() }
    }

    /// How many bytes of requests wait to be appended.
    pub fn queued_bytes(&self) -> usize {
        self.groups.iter().map(|group| group.log.queue.bytes()).sum()
    }

    /// How many requests wait to be appended, or for a position or a deadline.
    pub fn waiting_requests(&self) -> usize {
        self.groups.iter().map(|group| group.log.queue.len() + group.log.pending.len()).sum()
    }
}

impl RaftGroups {
    /// Whether this node leads group 0.
    pub(crate) fn leads_catalog(&self) -> bool {
        self.get(CATALOG_GROUP).is_some_and(|group| group.log.is_serving())
    }

    /// Whether group 0 has a known leader, or doesn't run here.
    pub(crate) fn hears_controller(&self) -> bool {
        self.get(CATALOG_GROUP).is_none_or(RaftGroup::hears_leader)
    }
}

#[inline(always)]
fn changed(group: &mut RaftGroup) -> &mut RaftGroup {
    group.activity = Activity::Changed;
    group
}
