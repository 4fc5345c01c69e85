//! The load *balancer*: the leader of group 0 takes traffic off shards that stay overloaded.
//!
//! `control/traffic_window` finds these shards. Moving a group's leadership is the cheapest remedy,
//! and `metadata/layout/overload` plans such moves. If that doesn't help, `metadata/relief` plans
//! moves of partitions. Both plans are ordinary catalog commands, like those of an operator.

use std::collections::{BTreeMap, VecDeque};

use crate::metadata::layout::loads::Loads;
use crate::metadata::layout::overload::{LeaderPlan, Overload, rate_in_words};
use crate::metadata::relief::{Measured, Relief};
use crate::metadata::{Applied, BalanceMode, CatalogError, Command, MoveChange, MoveTarget};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::state::State;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::control::reports::REPORT_LIFE;
use crate::shard::control::traffic_window::TrafficWindow;
use crate::shard::control::work::Controlling;
use crate::shard::peers::wire::stats::{BALANCER_MOVES_MAX, BalancerMove};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time};

/// The state of the balancer. It is only in memory, so a new leader of group 0 measures anew.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    window: TrafficWindow,
    /// Since when the balancer has been unable to measure the traffic. It is `Time::NEVER` once the
    /// reason is logged.
    paused_at: Option<Time>,
    /// Until this time, the reported traffic may include batches that a partition's move has
    /// copied, so the balancer ignores the reports.
    copies_count_until: Time,
    /// The moves of each proposed command that waits for its result, by the command's number.
    proposed: BTreeMap<usize, Vec<BalancerMove>>,
    /// The last moves that this node has decided, the oldest first.
    pub moves: VecDeque<BalancerMove>,
    /// How many leaders and partitions this node's balancer has moved since the process began.
    pub leader_count: u64,
    pub partition_count: u64,
}

impl Balancer {
    /// Notes that a partition is moving, and discards the traffic measured so far. The move may
    /// finish before the next measurement, which would then take the copied bytes for load.
    pub(crate) fn on_copy(&mut self, now: Time) {
        self.copies_count_until = now + REPORT_LIFE;
        self.window.clear();
    }
}

/// The commands of one decision, each with the moves that it makes.
type BalancerDecision = Vec<(Command, Vec<BalancerMove>)>;

impl Controlling<'_> {
    /// Measures the traffic, and acts if a shard has been overloaded for long enough.
    pub(crate) fn poll_balancer(&mut self, now: Now) {
        let decides = self.groups.leads_catalog()
            && self.state == State::Serving
            && self.cluster.balance_mode(self.config) > BalanceMode::Off
            && self.plane.balancer.proposed.is_empty();
        if !decides {
            self.plane.balancer.paused_at = None;
            return self.plane.balancer.window.clear();
        }
        let catalog = &self.cluster.control.catalog;
        match self.journal_ends(now.time) {
            Ok(ends) => {
                self.plane.balancer.paused_at = None;
                let layout = catalog.layout().with_own_shards(self.config.shards);
                let judged = self.plane.balancer.window.sample(ends, catalog, &layout, now.time);
                if let Some((overloads, loads)) = judged.filter(|(all, _)| !all.is_empty()) {
                    let plan = self.plan_leaders(&overloads, &loads, now);
                    let plan =
                        plan.unwrap_or_else(|| self.plan_partitions(&overloads, &loads, now));
                    self.propose_plan(plan);
                }
            }
            Err(why) => {
                self.plane.balancer.window.clear();
                let paused_at = *self.plane.balancer.paused_at.get_or_insert(now.time);
                if now.time.since(paused_at) > catalog.broker_config().balance.delay {
                    self.plane.balancer.paused_at = Some(Time::NEVER);
                    let line = format!("nothing is moved by load while {why}");
                    self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
                }
            }
        }
    }

    /// A command of the balancer was committed or refused.
    pub(crate) fn on_balancer_result(
        &mut self,
        command: usize,
        result: &Result<Applied, CatalogError>,
    ) {
        let balancer = &mut self.plane.balancer;
        let (Some(moves), Ok(applied)) = (balancer.proposed.remove(&command), result) else {
            return;
        };
        match applied {
            Applied::LayoutChanged => balancer.leader_count += moves.len() as u64,
            _ => balancer.partition_count += moves.len() as u64,
        }
        for made in moves {
            let BalancerMove { what, way, why, .. } = &made;
            let line = format!("{what} moves {way}: {why}");
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
            if balancer.moves.len() == BALANCER_MOVES_MAX {
                balancer.moves.pop_front();
            }
            balancer.moves.push_back(made);
        }
    }

    /// Where the journal of each group ends.
    ///
    /// # Errors
    /// The reason why the present traffic can't be used to judge the layout. It follows the word
    /// "while" in the log.
    fn journal_ends(&self, now: Time) -> Result<Vec<Position>, String> {
        let layout = self.cluster.control.catalog.layout();
        let overview = &self.cluster.view.overview;
        if now < self.plane.balancer.copies_count_until
            || self.cluster.control.catalog.moves().len() > 0
        {
            return Err("partitions are moving: see 'hutong topic moves'".to_owned());
        }
        for id in layout.staying() {
            if !self.cluster.view.is_up(id) {
                return Err(format!("node {id} can't be reached"));
            }
            if !overview.unreached_by(id).is_empty() || overview.out_of_date.contains(&id) {
                return Err(format!("node {id} doesn't reach all nodes"));
            }
        }
        let end_of = |group| {
            let Some(planned) = layout.first(group) else { return Ok(Position(0)) };
            if self.cluster.view.leading(group).is_none_or(|leader| leader.node != planned) {
                return Err(format!("node {planned} can't take over Raft group {group}"));
            }
            let end = self.plane.reports.end_of(group, now);
            end.ok_or_else(|| format!("node {planned} doesn't report on Raft group {group}"))
        };
        layout.group_ids().map(end_of).collect()
    }

    /// Plans to move leaderships away from the overloaded shards. `None` if no such move helps.
    fn plan_leaders(
        &self,
        overloads: &[Overload],
        loads: &Loads,
        now: Now,
    ) -> Option<BalancerDecision> {
        let layout = Some(self.cluster.control.catalog.layout())
            .filter(|_| self.cluster.view.has_others())?;
        let may_move = |group, _, to| self.is_healthy(group, to);
        let LeaderPlan { next, causes } = layout.plan_for(overloads, loads, &may_move)?;
        let moves = causes.into_iter().filter_map(|(group, overload)| {
            let from = layout.first(group)?;
            let to = next.first(group)?;
            Some(BalancerMove {
                at: now.wallclock,
                what: format!("the leader of Raft group {group}"),
                is_partition: false,
                way: format!("from node {from} to node {to}"),
                why: overload.to_string(),
            })
        });
        let moves = moves.collect();
        Some(vec![(Command::SetLayout { layout: Box::new(next) }, moves)])
    }

    fn plan_partitions(&self, overloads: &[Overload], loads: &Loads, now: Now) -> BalancerDecision {
        if self.cluster.balance_mode(self.config) < BalanceMode::All {
            return BalancerDecision::new();
        }
        let catalog = &self.cluster.control.catalog;
        let layout = &catalog.layout().with_own_shards(self.config.shards);
        let others = self.cluster.view.others().filter_map(|node| self.plane.links.gossip_of(node));
        let others = others.flat_map(|gossip| gossip.partitions.iter().copied());
        let mut busiest = Vec::from_iter(self.plane.reports.own_partitions().chain(others));
        // Both the former and the present leader may have reported a partition.
        busiest.sort_by_key(|load| load.key);
        busiest.dedup_by_key(|load| load.key);
        let may_take =
            |group| layout.holders(group).iter().all(|node| self.is_healthy(group, *node));
        let measured =
            Measured { layout, overloads, loads, busiest: &busiest, may_take: &may_take };
        let command = |Relief { topic, partition, from, to, bytes_per_second, cause }| {
            let made = BalancerMove {
                at: now.wallclock,
                what: BalancerMove::of_partition(&topic.name, partition),
                is_partition: true,
                way: format!("from Raft group {from} to group {to}"),
                why: format!("it got {}, {cause}", rate_in_words(bytes_per_second)),
            };
            let id = topic.id;
            let target = MoveTarget::Group(to);
            (Command::Move(MoveChange::Begin { id, partition, target, pins: false }), vec![made])
        };
        catalog.relief(&measured).into_iter().map(command).collect()
    }

    fn propose_plan(&mut self, plan: BalancerDecision) {
        for (number, (command, moves)) in plan.into_iter().enumerate() {
            self.plane.balancer.proposed.insert(number, moves);
            let waiter = CommandWaiter::Balancer { command: number };
            self.cluster.propose(command, waiter, self.groups, self.outputs);
            *self.again = true;
        }
    }

    /// Whether a node's replica of a group may get more work: it is in sync, and has disk space.
    pub(crate) fn is_healthy(&self, group: RaftGroupId, node: NodeId) -> bool {
        self.cluster.view.is_in_sync(group, node) && self.has_space(node)
    }

    /// Whether a node is known to have space on its disk.
    fn has_space(&self, node: NodeId) -> bool {
        match node == self.config.node {
            true => !self.own_room().lacks_space,
            false => {
                self.plane.links.gossip_of(node).is_some_and(|gossip| !gossip.room.lacks_space)
            }
        }
    }
}
