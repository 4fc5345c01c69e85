//! Checks an operator's change of the layout. `metadata/layout` computes the new layout, from what
//! this shard knows of the groups' members, their loads and the nodes' disks.

use std::collections::BTreeSet;

use crate::metadata::layout::GroupState;
use crate::metadata::layout::loads::Loads;
use crate::metadata::layout::room::DiskUse;
use crate::metadata::{Layout, Topic};
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::state::State;
use crate::shard::cluster::Cluster;
use crate::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::refusal::{AdminRefusal, RefusalCode};

impl Cluster {
    /// The layout after a change. `loads` are those of `loads_for_replicas`.
    ///
    /// # Errors
    /// Why the change is refused.
    pub(crate) fn layout_after(
        &self,
        change: &Change,
        loads: &Loads,
        state: State,
    ) -> Result<Layout, AdminRefusal> {
        let next = self.planned(change, loads, |group| self.state_of(group, state))?;
        match change {
            Change::Forget { node } => self.check_left(*node)?,
            Change::BalanceLoads { .. } => self.check_balance(&next, loads)?,
            _ => {}
        }
        Ok(next)
    }

    /// The topics that must be deleted before a dead node can be removed.
    ///
    /// # Errors
    /// Why the removal would be refused even without them.
    pub(crate) fn topics_lost_with(
        &self,
        node: NodeId,
        loads: &Loads,
        state: State,
    ) -> Result<BTreeSet<String>, AdminRefusal> {
        let emptied = |group| GroupState {
            voters: self.state_of(group, state).voters,
            ..GroupState::default()
        };
        let next = self.planned(&Change::Remove { node }, loads, emptied)?;
        let lost = next.group_ids().filter(|group| next.is_given_up(*group));
        Ok(lost.flat_map(|group| self.state_of(group, state).topics).collect())
    }

    fn planned(
        &self,
        change: &Change,
        loads: &Loads,
        state_of: impl Fn(RaftGroupId) -> GroupState,
    ) -> Result<Layout, AdminRefusal> {
        let catalog = &self.control.catalog;
        let is_up = |node| self.view.is_up(node);
        let next = change.made_to(catalog.layout(), is_up, state_of, loads)?;
        catalog.check_targets_stay(&next)?;
        Ok(self.all_led(catalog.layout(), next)?)
    }

    /// Returns `next` if each group that loses a node in it has a leader. A leader is needed to
    /// move the group to its new members.
    ///
    /// A new group has no leader until a majority of its first members runs. If some of them
    /// dropped the group before they have created it, it would never get one.
    pub(crate) fn all_led(&self, layout: &Layout, next: Layout) -> Result<Layout, String> {
        let is_led = |group| next.is_given_up(group) || self.view.leading(group).is_some();
        let leaderless = layout.taken_by(&next).find(|group| !is_led(*group));
        match leaderless {
            None => Ok(next),
            Some(group) => Err(format!(
                "Raft group {group} would move, and has no leader yet: wait until 'hutong cluster \
                 status' tells one, and try again"
            )),
        }
    }

    /// The loads of all groups, with the limits on where replicas may go: the groups with pinned
    /// partitions, and the use of each node's disk.
    pub(crate) fn loads_for_replicas(&self, loads: Loads, own_disk: Option<DiskSpace>) -> Loads {
        let catalog = &self.control.catalog;
        let mut loads = Loads { pinned: catalog.pinned_groups(), ..loads };
        let own_node = self.view.node();
        let own = own_disk.iter().map(|space| (&own_node, space));
        for (&node, &DiskSpace { total, free }) in self.view.overview.spaces.iter().chain(own) {
            let is_coming = |group: &RaftGroupId| {
                let members = self.view.members_of(*group);
                catalog.layout().holders(*group).contains(&node)
                    && members.is_some_and(|members| !members.voters.contains(&node))
            };
            let coming = catalog.layout().group_ids().filter(is_coming);
            let coming: u64 = coming.map(|group| loads.of(group).bytes).sum();
            loads.disks.insert(node, DiskUse { total, used: total.saturating_sub(free) + coming });
        }
        loads
    }

    fn state_of(&self, group: RaftGroupId, state: State) -> GroupState {
        let catalog = &self.control.catalog;
        let (deleted, topics): (Vec<_>, Vec<_>) =
            catalog.topics_in(group).partition(|topic| catalog.trash().get(&topic.id).is_some());
        let names = |all: Vec<&Topic>| all.iter().map(|topic| topic.name.to_string()).collect();
        let voters = match self.view.members_of(group) {
            Some(members) => members.voters.clone(),
            None => self.missing_voters(group, state),
        };
        GroupState { topics: names(topics), deleted: names(deleted), voters }
    }

    /// Infers the voters of a group that has had no leader since this node's start. Returns the
    /// dead nodes that are being removed, if the group must still depend on them. That is the case
    /// if the group was moving to other nodes and all of those run, since they would otherwise have
    /// elected a leader.
    fn missing_voters(&self, group: RaftGroupId, state: State) -> Vec<NodeId> {
        let layout = self.control.catalog.layout();
        let place = &layout.groups[group.0 as usize];
        let waits_for_others = state == State::Serving
            && self.view.last_term(group).is_none()
            && place.nodes.iter().any(|node| !place.born.contains(node))
            && place.nodes.iter().all(|node| self.view.is_up(*node));
        let dead = layout.leaving().filter(|id| !self.view.is_up(*id));
        dead.filter(|_| waits_for_others).collect()
    }

    /// Checks that the leader of each group has reported a list of members without `node`. A
    /// missing report proves nothing: if `node` is down and is the group's only replica, there is
    /// no leader to report that.
    fn check_left(&self, node: NodeId) -> Result<(), AdminRefusal> {
        let layout = self.control.catalog.layout();
        // Group 0 is checked last. A node leaves it after all others, so an error that names
        // another group is more useful.
        let groups = Vec::from_iter(layout.group_ids().filter(|id| !layout.is_given_up(*id)));
        for group in groups.into_iter().rev() {
            let has_node = self.view.members_of(group).map(|members| members.has(node));
            let why = match self.view.current_members(group) {
                Some(members) if !members.has(node) => continue,
                _ if has_node == Some(true) => "has it as a member",
                _ => "may have it as a member, and no leader has told otherwise",
            };
            return Err(RefusalCode::StillNeeded.because(format!(
                "node {node} is still needed: Raft group {group} {why}. Start any node that \
                 'hutong cluster status' misses, and run 'hutong cluster remove {node}' again"
            )));
        }
        Ok(())
    }

    /// Checks a balanced layout that the admin client has planned itself. The client may not know
    /// of a newly pinned partition, or be of a release that considers neither pins nor disk space.
    fn check_balance(&self, next: &Layout, own: &Loads) -> Result<(), String> {
        let layout = self.control.catalog.layout();
        if let Some(group) = layout.taken_by(next).find(|group| own.pinned.contains(group)) {
            return Err(format!(
                "that balance would move Raft group {group}, which has a pinned partition: run it \
                 again, with the command of this node's release"
            ));
        }
        next.check_room(layout, own)
    }
}
