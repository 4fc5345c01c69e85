//! Nodes that join, leave or lose their disk, and groups that are added. This has the operator's
//! next change, the checks of its result, and the state that must be reached after the faults have
//! stopped.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::base::{Event, Lie, SECOND};
use crate::kafka::{Reply, What};
use crate::machine::{BASE_PORT, Host, Replica, holds};
use crate::world::World;
use hutong_core::metadata::layout::loads::Loads;
use hutong_core::metadata::layout::{GroupState, NodeState};
use hutong_core::metadata::{Catalog, Layout};
use hutong_core::shard::peers::wire::admin_call::{self, Change};
use hutong_core::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId, RaftGroupId};
use hutong_protocol::model::refusal::{AdminRefusal, RefusalCode};
use hutong_protocol::model::release::FeatureLevel;

/// A smaller cluster couldn't survive the loss of a node.
const MEMBERS_MIN: usize = 3;
/// No groups are added beyond this number.
const GROUPS_MAX: usize = 8;
/// If a request to remove a node got no response, it can't take effect any more after this time.
const FORGOTTEN: u64 = 10 * SECOND;
/// The codes of refusals that depend on the current situation and not on the layout.
const PASSING_CODES: [RefusalCode; 5] = [
    RefusalCode::StillNeeded,
    RefusalCode::HasLeft,
    RefusalCode::NoMajority,
    RefusalCode::NoController,
    RefusalCode::LayoutChanged,
];
/// Parts of the reasons of such refusals that have no code of their own.
const PASSING: [&str; 8] = [
    "can't be reached, so it can't stay",
    "which has a pinned partition",
    "can't be reached, so it can't lead",
    "can't be reached, and a balance needs all nodes",
    "doesn't know its cluster yet",
    "waits for the cluster to rise",
    "that is no majority",
    "has no leader yet",
];

/// The operator's changes so far.
#[derive(Debug, Default)]
pub struct Operations {
    /// Changes that were acknowledged.
    made: Vec<Change>,
    /// When the last request to remove a node was sent.
    removed_at: Option<u64>,
}

fn id(node: usize) -> NodeId {
    NodeId(node as u32)
}

fn in_state(layout: &Layout, state: NodeState) -> Vec<NodeId> {
    let nodes = layout.nodes.iter().filter(|(_, node)| node.state == state);
    nodes.map(|(id, _)| *id).collect()
}

/// All groups except those that were discarded.
fn groups_in(layout: &Layout) -> impl Iterator<Item = RaftGroupId> {
    let groups = (0..layout.groups.len() as u32).map(RaftGroupId);
    groups.filter(|group| !layout.is_given_up(*group))
}

/// The layout after a change, if all nodes are reachable.
fn made_to(change: &Change, layout: &Layout) -> Result<Layout, AdminRefusal> {
    change.made_to(layout, |_| true, |_| GroupState::default(), Loads::NONE)
}

/// The nodes that one layout gives a replica which the other one doesn't give them.
fn takers(from: &Layout, to: &Layout) -> BTreeSet<NodeId> {
    let new =
        |group| to.holders(group).iter().filter(move |node| !from.holders(group).contains(node));
    from.group_ids().flat_map(new).copied().collect()
}

/// Whether this change led from one layout to the other.
fn is_made(change: &Change, from: &Layout, to: &Layout) -> bool {
    match change {
        // Which nodes take over the removed node's groups depends on the nodes that were reachable
        // at that time.
        Change::Remove { node } => {
            let leaves = |layout: &Layout| layout.leaving().any(|id| id == *node);
            let gives_up = from.group_ids().any(|id| to.is_given_up(id) && !from.is_given_up(id));
            leaves(to) && (!leaves(from) || gives_up)
        }
        Change::CancelRemoval { node } => {
            from.leaving().any(|id| id == *node) && to.is_member(*node)
        }
        // The same applies to the nodes that get new groups.
        Change::AddGroups { count, .. } => {
            from.nodes == to.nodes && to.groups.len() == from.groups.len() + *count as usize
        }
        // The groups that move to a new node, or get another leader, depend on their loads at that
        // time. Only an added node may get replicas.
        Change::Add { node, .. } | Change::Drain { node, .. } => {
            let copies = |layout: &Layout| {
                Vec::from_iter(layout.groups.iter().map(|place| place.nodes.len()))
            };
            let may_take = |taker: &NodeId| taker == node && !from.nodes.contains_key(node);
            takers(from, to).iter().all(may_take)
                && made_to(change, from)
                    .is_ok_and(|made| made.nodes == to.nodes && copies(&made) == copies(to))
        }
        _ => made_to(change, from).is_ok_and(|made| made == *to),
    }
}

/// Checks that the cluster has added no group beyond its shards in these steps from one layout
/// to the next.
fn groups_are_bounded(steps: &[&[Layout]]) -> Result<(), String> {
    for step in steps.iter().filter(|step| step[1].groups.len() > step[0].groups.len()) {
        let known = step[0].groups.len();
        let next = &step[1];
        // An operator adds one group at a time, and a topic adds one for each node.
        let is_asked = next.groups.len() == known + 1
            || step[0].groups_of(next.groups[known].nodes.len(), &[], true).is_empty();
        let staying = next.nodes.values().filter(|node| node.state != NodeState::Leaving);
        let shards: usize = staying.map(|node| usize::from(node.shards)).sum();
        let open = next.groups_of(next.groups[known].nodes.len(), &[], true).len();
        if !is_asked && open > shards {
            let epoch = next.epoch;
            return Err(format!(
                "membership: layout {epoch} has {open} groups for {shards} shards"
            ));
        }
    }
    Ok(())
}

impl World {
    /// The current layout, according to the entries that any node has applied.
    pub fn layout(&self) -> &Layout {
        self.checks.consensus.layouts().last().expect("a cluster begins with one")
    }

    /// Whether a node is in the cluster and isn't being removed.
    pub fn belongs(&self, node: usize) -> bool {
        let known = self.layout().nodes.get(&id(node));
        known.is_some_and(|node| node.state != NodeState::Leaving)
    }

    fn has_belonged(&self, node: usize) -> bool {
        let layouts = self.checks.consensus.layouts();
        layouts.iter().any(|layout| layout.nodes.contains_key(&id(node)))
    }

    /// A replica that leads a group and serves clients.
    fn serving(&self, group: RaftGroupId) -> Option<&Replica> {
        self.hosts.iter().filter_map(|host| host.held(group)).find(|group| group.log.is_serving())
    }

    /// A node of the cluster that has lost its disk.
    fn lost_node(&self) -> Option<NodeId> {
        let lost =
            (0..self.hosts.len()).find(|node| self.hosts[*node].is_used_up && self.belongs(*node));
        lost.map(id)
    }

    /// The operator's next change. After the faults have stopped, only necessary changes are made.
    pub fn next_change(&mut self) -> Option<Change> {
        let layout = self.layout().clone();
        let spare = (0..self.hosts.len()).find(|node| !self.has_belonged(*node)).map(id);
        let add =
            |node: NodeId| Change::Add { node, host: format!("node-{node}"), port: BASE_PORT };
        if let Some(node) = self.lost_node() {
            return match spare.filter(|_| layout.count_members() <= self.plan.nodes) {
                Some(spare) if self.random.chance(80) => Some(add(spare)),
                _ => Some(self.remove(node)),
            };
        }
        let leaving = self.leaving_nodes();
        let gone = leaving.iter().copied().find(|node| self.may_be_forgotten(*node));
        if let Some(node) = gone.filter(|_| !self.is_loaded() || self.random.chance(5)) {
            return Some(Change::Forget { node });
        }
        if !self.is_loaded() {
            // A cluster that gets racks by an upgrade, or loses a node while others are down, says
            // that it needs a balance.
            let warning = layout.rack_warning(|| self.pinned_groups());
            let is_told = warning.is_some_and(|warning| warning.contains("cluster balance"));
            let is_old = self.releases.formed < FeatureLevel::FLOOR;
            let is_due = is_told || is_old && self.replicas_apart().is_err();
            let loads = Loads { pinned: self.pinned_groups(), ..Loads::default() };
            return self.balance(loads).filter(|_| is_due);
        }
        // This bug needs a long calm, and nodes that come or go would end it.
        if !leaving.is_empty() && self.lie == Lie::TakesCatalogFromLeaver {
            return None;
        }
        if !leaving.is_empty() && self.random.chance(40) {
            let node = self.random.pick(&leaving);
            return Some(self.impatient_change(node));
        }
        let members = in_state(&layout, NodeState::Member);
        let draining = in_state(&layout, NodeState::Draining);
        let mut pick = |of: &[NodeId]| (!of.is_empty()).then(|| self.random.pick(of));
        let member = pick(&members);
        let drained = pick(&draining);
        let is_shrinking = self.plan.lasting.removals && self.random.chance(60);
        match self.random.below(if is_shrinking { 5 } else { 12 }) {
            0..3 => spare.map(add),
            3..5 if layout.count_members() > MEMBERS_MIN => {
                member.filter(|node| !self.strands(*node)).map(|node| self.remove(node))
            }
            5..7 if draining.is_empty() => Some(Change::Drain { node: member?, drains: true }),
            5..7 => Some(Change::Drain { node: drained?, drains: false }),
            7..9 => {
                let group = RaftGroupId(self.random.below(layout.groups.len() as u64) as u32);
                Some(Change::Transfer { group, to: member? })
            }
            9 if layout.groups.len() < GROUPS_MAX => {
                Some(Change::AddGroups { count: 1, copies: 0 })
            }
            10 => self.balance(Loads::default()),
            11 => self.balance_by_loads(),
            _ => None,
        }
    }

    /// A request of an operator about an unfinished removal. It is for the cluster to refuse what
    /// isn't safe.
    fn impatient_change(&mut self, node: NodeId) -> Change {
        let is_newest = self.checks.consensus.level() == FeatureLevel::NEWEST;
        match self.random.below(10) {
            0 if is_newest && !self.hosts[node.0 as usize].is_used_up => {
                Change::CancelRemoval { node }
            }
            0..3 => self.remove(node),
            _ => Change::Forget { node },
        }
    }

    /// The nodes that are being removed.
    pub fn leaving_nodes(&self) -> Vec<NodeId> {
        self.layout().leaving().collect()
    }

    /// The groups with a pinned partition.
    pub fn pinned_groups(&self) -> BTreeSet<RaftGroupId> {
        self.checks.consensus.placement.catalog().map(Catalog::pinned_groups).unwrap_or_default()
    }

    /// Checks that the cluster has forgotten no node that is a voter. Called after each turn.
    ///
    /// # Errors
    /// The first group that still has such a node.
    pub fn check_forgotten(&mut self) -> Result<(), String> {
        if !self.plan.has_changes() {
            return Ok(());
        }
        let layout = self.checks.consensus.layouts().last().expect("a cluster begins with one");
        for group in groups_in(layout) {
            if layout.groups[group.0 as usize].copies == 1 {
                self.checks.durability.single_groups.insert(group.0);
            }
            let voters = self.checks.majority.members_of(group).map(|members| &members.voters);
            if let Some(node) =
                voters.into_iter().flatten().find(|node| layout.forgotten.contains(node))
            {
                return Err(format!(
                    "membership: node {node} is forgotten, and votes in group {group}"
                ));
            }
        }
        Ok(())
    }

    /// A balance by the loads that the leader of group 0 knows. The older release knows nothing of
    /// pins and disks.
    fn balance_by_loads(&self) -> Option<Change> {
        let leader = self.serving(CATALOG_GROUP)?.log.replica.node();
        let shard = &self.hosts[leader.0 as usize].running().next()?.shard;
        self.balance(match shard.catalog().level() == FeatureLevel::NEWEST {
            true => shard.loads_for_replicas(),
            false => shard.loads(),
        })
    }

    /// A balance by these loads. The command begins as a client, so it needs the floor.
    fn balance(&self, loads: Loads) -> Option<Change> {
        let change = Change::BalanceLoads { epoch: self.layout().epoch, loads };
        (self.checks.consensus.level() >= FeatureLevel::FLOOR).then_some(change)
    }

    fn remove(&mut self, node: NodeId) -> Change {
        self.operations.removed_at = Some(self.now);
        Change::Remove { node }
    }

    /// Whether no known group has this node as a member any more. After the faults have stopped,
    /// the node must also have dropped all its groups.
    fn may_be_forgotten(&self, node: NodeId) -> bool {
        let has_it = |host: &Host| {
            host.replicas()
                .any(|group| group.log.is_serving() && group.log.replica.group_members().has(node))
        };
        let host = &self.hosts[node.0 as usize];
        let holds_some = host.is_ready() && host.disk.groups_here().next().is_some();
        let all_led = groups_in(self.layout()).all(|group| self.serving(group).is_some());
        all_led && !self.hosts.iter().any(has_it) && (self.is_loaded() || !holds_some)
    }

    /// Whether removing this node would cut off another one. That happens if the other one was away
    /// while the remaining nodes joined. It would know none of them, and would trust none of them.
    fn strands(&self, removed: NodeId) -> bool {
        let stays = |node: &NodeId| {
            let number = node.0 as usize;
            *node != removed && self.belongs(number) && !self.hosts[number].is_used_up
        };
        let mut others = self.layout().nodes.keys().filter(|node| **node != removed);
        others.any(|node| {
            let host = &self.hosts[node.0 as usize];
            let known = host.known_nodes(&self.plan);
            !host.is_used_up && !known.iter().any(|known| known != node && stays(known))
        })
    }

    /// A node is about to be added. Its process starts, and waits until it belongs to the cluster.
    pub fn prepare(&mut self, node: usize) {
        if let Some(host) = self.hosts.get_mut(node)
            && host.is_gone
            && !host.is_used_up
        {
            host.is_gone = false;
            self.events.push(self.now, Event::Start { node });
        }
    }

    /// Whether a node's process can start. A new node waits until it belongs to the cluster. A node
    /// that was forgotten and has dropped all its groups stays off.
    pub fn may_start(&mut self, node: usize) -> bool {
        if !self.plan.has_changes() {
            return true;
        }
        if !self.has_belonged(node) {
            self.events.push(self.now + SECOND / 2, Event::Start { node });
            return false;
        }
        !self.is_forgotten(node) || self.hosts[node].disk.groups_here().next().is_some()
    }

    /// Whether everything else is intact. The cluster survives the loss of one disk, but not of
    /// several.
    pub fn may_lose_a_disk(&self) -> bool {
        let mut nodes = self.layout().nodes.keys().map(|node| &self.hosts[node.0 as usize]);
        let is_whole = |host: &Host| {
            host.is_ready() && host.is_up() && !host.replicas().any(RaftGroup::is_installing)
        };
        let mut asked = self.connections.values().flat_map(|connection| &connection.awaiting);
        nodes.all(is_whole)
            && !self.hosts.iter().any(Host::is_damaged)
            && self.layout_followed().is_ok()
            && self.leaving_nodes().is_empty()
            && !asked.any(|asked| matches!(asked.what, What::Change(_)))
            && self.operations.removed_at.is_none_or(|at| at + FORGOTTEN < self.now)
    }

    /// The number of nodes that hold a group. 0 if its members are changing, or if a copy was lost.
    pub fn copies_at_rest(&self, group: RaftGroupId) -> usize {
        if self.lost.is_some_and(|(_, lost)| lost == group) {
            return 0;
        }
        if !self.plan.has_changes() {
            return (0..self.hosts.len()).filter(|node| holds(&self.plan, *node, group)).count();
        }
        let holders = self.layout().holders(group);
        let agrees = |node: &NodeId| {
            let group = self.hosts[node.0 as usize].held(group);
            group.is_some_and(|group| group.log.replica.group_members().are(holders))
        };
        let is_at_rest = self.lost_node().is_none() && holders.iter().all(agrees);
        if is_at_rest { holders.len() } else { 0 }
    }

    /// Decodes the response to a change.
    ///
    /// # Errors
    /// If it is invalid, or if the change was refused without a reason.
    pub fn changed(
        &mut self,
        node: usize,
        change: &Change,
        frame: &Bytes,
    ) -> Result<Reply, String> {
        let answer = admin_call::answer(frame.get(4..).unwrap_or_default());
        let answer = answer.map_err(|_| format!("responses: nonsense in answer to {change:?}"))?;
        self.trace.event(self.now, &[22], || format!("  {change:?}: {answer:?}"));
        match answer {
            Ok(_) => {
                self.report.counts.changes += 1;
                self.operations.made.push(change.clone());
            }
            Err(refusal) => {
                let why = &refusal.why;
                let mut layouts = self.checks.consensus.layouts().iter();
                let follows =
                    |layout: &Layout| made_to(change, layout).is_err_and(|own| own == refusal);
                let is_passing = PASSING_CODES.contains(&refusal.code)
                    || PASSING.iter().any(|passing| why.contains(passing))
                    || why.contains("this node is out of date")
                        && self.now < self.hosts[node].outdated_until;
                // A node that was disconnected may still follow an old layout.
                if !is_passing && !layouts.any(follows) {
                    return Err(format!(
                        "membership: {change:?} was refused without reason: {why}"
                    ));
                }
            }
        }
        Ok(Reply::Done)
    }

    /// Faults stopped long ago. Checks that all acknowledged changes have taken effect.
    ///
    /// # Errors
    /// What hasn't taken effect yet.
    pub fn members_at_rest(&self) -> Result<(), String> {
        if !self.is_cluster() {
            return Ok(());
        }
        let layouts = self.checks.consensus.layouts();
        let mut steps: Vec<&[Layout]> = layouts.windows(2).collect();
        for change in &self.operations.made {
            let is_it = |step: &&[Layout]| is_made(change, &step[0], &step[1]);
            let Some(at) = steps.iter().position(is_it) else {
                return Err(format!("membership: {change:?} was acknowledged and never made"));
            };
            steps.remove(at);
        }
        for node in self.layout().nodes.keys().map(|node| node.0 as usize) {
            if !self.belongs(node) || self.hosts[node].is_used_up {
                let held: Vec<RaftGroupId> = self.hosts[node].disk.groups_here().collect();
                return Err(format!("membership: node {node} can't leave, it holds {held:?}"));
            }
        }
        self.layout_followed()?;
        self.replicas_apart()?;
        let assigned = &self.checks.consensus.placement.assigned_epochs;
        steps.retain(|step| !assigned.contains(&step[1].epoch));
        groups_are_bounded(&steps)?;
        for (number, host) in self.hosts.iter().enumerate() {
            for group in host.disk.groups_here().filter(|_| host.node.is_some()) {
                if !self.layout().holders(group).contains(&id(number)) {
                    return Err(format!("membership: node {number} still holds group {group}"));
                }
            }
        }
        Ok(())
    }

    /// Checks that every group has a leader, and exactly the members that the layout demands.
    ///
    /// # Errors
    /// The first group for which that isn't so.
    pub fn groups_have_moved(&self) -> Result<(), String> {
        let layout = self.layout();
        for group in groups_in(layout) {
            let holders = layout.holders(group);
            let Some(led) = self.serving(group) else {
                return Err(format!("membership: nobody leads group {group}"));
            };
            let members = led.log.replica.group_members();
            if !members.are(holders) {
                return Err(format!(
                    "membership: group {group} shall be held by {holders:?}, and is by {members:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that every group has exactly the members and the leader that the layout demands.
    ///
    /// # Errors
    /// The first group for which that isn't so.
    fn layout_followed(&self) -> Result<(), String> {
        self.groups_have_moved()?;
        let layout = self.layout();
        for group in groups_in(layout) {
            let leader = self.serving(group).map(|led| led.log.replica.node());
            let first = layout.first(group);
            if first != leader {
                return Err(format!(
                    "membership: group {group} shall be led by {first:?}, and is by {leader:?}"
                ));
            }
        }
        Ok(())
    }

    /// A node without which every group still has a majority.
    pub fn dispensable_node(&mut self) -> Option<usize> {
        let layout = self.layout();
        let mut needed = BTreeSet::<NodeId>::new();
        for place in layout.groups.iter().filter(|place| place.nodes.len() < 3) {
            needed.extend(&place.nodes);
        }
        let nodes = layout.nodes.keys().filter(|node| !needed.contains(*node));
        let nodes: Vec<usize> = nodes.map(|node| node.0 as usize).collect();
        (!nodes.is_empty()).then(|| self.random.pick(&nodes))
    }

    /// Whether the cluster has forgotten a node that it once had.
    pub fn is_forgotten(&self, node: usize) -> bool {
        self.has_belonged(node) && !self.layout().nodes.contains_key(&id(node))
    }
}
