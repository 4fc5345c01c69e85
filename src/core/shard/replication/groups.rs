//! The Raft groups of a shard. The node's groups are assigned to its shards round-robin.
//!
//! A turn usually has events for one or two groups, and skips the others. Borrowing a group mutably
//! marks it as changed, like a dirty flag, and the turn then processes it. So no caller has to
//! remember to do that.

use std::time::Duration;

use crate::coordinator::Coordinator;
use crate::shard::log::request_queue::QueuedRequests;
use crate::shard::replication::closed_loop::ClosedLoop;
use crate::shard::replication::{Activity, RaftGroup};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, ShardId, shard_of_group};
use hutong_protocol::model::time::Time;

/// How often Raft's clock ticks. A leader sends a message every tick. A follower that hears nothing
/// for 10 to 20 ticks becomes a candidate.
pub(crate) const RAFT_TICK: Duration = Duration::from_millis(30);

/// An entry holds up the requests of other groups for this long at most. So a write that hangs only
/// stops its own group.
const HOLD_MAX: Duration = Duration::from_millis(10);

/// The index of a group among those of its shard. It changes when a group is added or removed, so
/// it must not be kept beyond a phase of the turn. Keep a `RaftGroupId` instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupIndex(usize);

/// The groups that run on this shard.
pub struct RaftGroups {
    shard: ShardId,
    shards: u16,
    groups: Vec<RaftGroup>,
    /// The index of each group in `groups`. This list is indexed by the group's id, so that a
    /// request finds its group without a division.
    places: Vec<Option<u32>>,
    /// When Raft's clock ticks next.
    pub(crate) next_tick: Time,
    /// While this is set, the requests of all groups stay queued. See `pace_entries`.
    held_until: Option<Time>,
    closed_loop: ClosedLoop,
}

impl RaftGroups {
    /// Creates the list of a shard's groups.
    pub fn new(shard: ShardId, shards: u16, groups: Vec<RaftGroup>, now: Time) -> RaftGroups {
        let next_tick = now + RAFT_TICK;
        let mut made = RaftGroups {
            shard,
            shards,
            groups: Vec::new(),
            places: Vec::new(),
            next_tick,
            held_until: None,
            closed_loop: ClosedLoop::default(),
        };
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

    /// Whether this shard serves a group as its leader.
    pub(crate) fn leads(&self, id: RaftGroupId) -> bool {
        self.get(id).is_some_and(|group| group.log.is_serving())
    }

    /// Borrows the group at an index mutably, and marks it as changed.
    pub(crate) fn at_mut(&mut self, index: GroupIndex) -> &mut RaftGroup {
        changed(&mut self.groups[index.0])
    }

    /// Borrows the group at an index mutably, without marking it as changed. The change must not
    /// need the turn to process the group, and must set no timer.
    pub(crate) fn at_quietly(&mut self, index: GroupIndex) -> &mut RaftGroup {
        &mut self.groups[index.0]
    }

    /// Group commit across the shard: decides whether this turn makes entries of small requests.
    ///
    /// They wait while any group that this node leads has an entry under way, unless some group
    /// makes an entry anyway. So the groups make their entries in the same turn. These then share
    /// their messages to each node, and the system call that begins their writes. The wait ends at
    /// the latest when this node's disk has written the entries, whatever other nodes do. Only in a
    /// closed loop does it last until the entries' producers have their answers and have returned.
    pub(crate) fn pace_entries(&mut self, now: Time) {
        let mut held_until = self.closed_loop.poll(|| batches_taken(&self.groups), now);
        let is_closed_loop = self.closed_loop.is_closed();
        for group in self.groups.iter().filter(|group| !group.is_idle() && group.log.is_serving()) {
            if group.log.has_urgent_entry() {
                held_until = None;
                break;
            }
            let newest = if is_closed_loop { group.log.unanswered() } else { None };
            let newest = newest.or(group.log.under_way(1));
            let until = newest.map(|entry| entry.appended_at + HOLD_MAX);
            held_until = held_until.max(until.filter(|until| *until > now));
        }
        self.held_until = held_until;
    }

    /// Notes that a group has answered this many batches in this turn.
    pub(crate) fn on_answered(&mut self, index: GroupIndex, batches: u64, now: Time) {
        let times = self.groups[index.0].log.applied_times;
        let until = self.closed_loop.on_answered(batches, times, batches_taken(&self.groups), now);
        if self.closed_loop.is_closed() {
            // The entry for which the requests were held is done, so its deadline is too late.
            self.held_until = self.held_until.and(Some(until));
        }
    }

    /// Until when the queued requests of all groups wait at most, for an entry or for producers.
    pub(crate) fn held_until(&self) -> Option<Time> {
        self.held_until
    }

    /// Whether a group may make an entry in this turn.
    pub(crate) fn may_append(&self, index: GroupIndex) -> bool {
        self.held_until.is_none() || !self.groups[index.0].log.control.is_empty()
    }

    /// Whether this turn must process a group. If so, `end_turn` must follow.
    pub(crate) fn begin_turn(&mut self, index: GroupIndex) -> bool {
        let group = &mut self.groups[index.0];
        if group.activity == Activity::Turned {
            let has_requests = !group.log.queue.is_empty();
            if group.has_work_left() || (has_requests && self.held_until.is_none()) {
                group.activity = Activity::Changed;
            } else if !has_requests && group.log.pending.is_empty() {
                group.activity = Activity::Idle;
            }
        }
        group.activity == Activity::Changed
    }

    /// Ends the processing of a group in this turn. If it `goes_on`, the next turn processes it,
    /// too.
    pub(crate) fn end_turn(&mut self, index: GroupIndex, goes_on: bool) {
        let group = &mut self.groups[index.0];
        group.log.metrics.turns += 1;
        group.activity = if goes_on { Activity::Changed } else { Activity::Turned };
    }

    /// The groups that aren't idle, for a phase of the turn that reacts to their changes. They
    /// aren't marked as changed. But if that phase gives one something to append, the next turn
    /// processes it.
    pub(crate) fn active(&mut self) -> impl Iterator<Item = &mut RaftGroup> {
        self.groups.iter_mut().filter(|group| !group.is_idle())
    }

    /// A group, if it runs here.
    pub fn get(&self, group: RaftGroupId) -> Option<&RaftGroup> {
        self.groups.get(self.index(group)?.0)
    }

    /// Borrows a group mutably if it runs here, and marks it as changed.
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

    /// Borrows all groups mutably in the order of their ids, and marks each as changed.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut RaftGroup> {
        self.groups.iter_mut().map(changed)
    }

    /// Borrows all groups mutably, under the same terms as `at_quietly`.
    pub(crate) fn iter_quietly(&mut self) -> impl Iterator<Item = &mut RaftGroup> {
        self.groups.iter_mut()
    }

    /// The groups whose consumer groups this shard coordinates, each with its coordinator.
    pub(crate) fn coordinators(&self) -> impl Iterator<Item = (&RaftGroup, &Coordinator)> {
        self.iter()
            .filter_map(|group| Some((group, group.log.leaders.consumer_groups.leader.as_deref()?)))
    }

    /// The requests that wait in all groups of the shard.
    pub fn backlog(&self) -> QueuedRequests {
        QueuedRequests { bytes: self.queued_bytes(), requests: self.waiting_requests() }
    }

    /// How many bytes of requests wait to be appended.
    pub fn queued_bytes(&self) -> usize {
        self.groups.iter().map(|group| group.log.queue.bytes()).sum()
    }

    /// How many requests wait to be appended, or for a position or a deadline.
    pub fn waiting_requests(&self) -> usize {
        self.groups.iter().map(|group| group.log.queue.len() + group.log.pending.len()).sum()
    }

    /// Whether this node leads group 0, which holds the catalog.
    pub(crate) fn leads_catalog(&self) -> bool {
        self.get(CATALOG_GROUP).is_some_and(|group| group.log.is_serving())
    }

    /// Whether group 0 has a known leader, or doesn't run here.
    pub(crate) fn hears_controller(&self) -> bool {
        self.get(CATALOG_GROUP).is_none_or(RaftGroup::hears_leader)
    }
}

/// How many batches of producers these groups have appended or queued.
fn batches_taken(groups: &[RaftGroup]) -> u64 {
    groups.iter().map(|group| group.log.metrics.batches + group.log.queue.len() as u64).sum()
}

#[inline(always)]
fn changed(group: &mut RaftGroup) -> &mut RaftGroup {
    group.activity = Activity::Changed;
    group
}
