//! The *balancer*: the leader of group 0 moves leaders off shards that stay overloaded.
//!
//! `cluster/traffic_window` finds these shards, and `metadata/layout/overload` plans the moves. The
//! result is an ordinary layout, like that of a transfer by command, and `leaders` carries it out.

use std::collections::VecDeque;

use crate::metadata::layout::loads::Loads;
use crate::metadata::layout::overload::{LeaderPlan, Overload};
use crate::metadata::{Applied, CatalogError};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::cluster::traffic_window::TrafficWindow;
use crate::shard::peers::pulse::{LEADER_MOVES_MAX, LeaderMove};
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time};

/// The state of the balancer. It is only in memory, so a new leader of group 0 measures anew.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    window: TrafficWindow,
    /// Since when the balancer can't work. It is `Time::NEVER` once the reason is logged.
    paused_at: Option<Time>,
    /// The moves of a proposed layout that waits for its result.
    proposed: Vec<LeaderMove>,
    /// The last moves that this node has decided, the oldest first.
    pub moves: VecDeque<LeaderMove>,
    /// How many moves this node has decided since the process began.
    pub move_count: u64,
}

impl Shard {
    /// Measures the traffic, and moves leaders if a shard has been overloaded for long enough.
    pub(super) fn tend_balancer(&mut self, now: Now) {
        let config = self.control.catalog.broker_config().balance;
        let decides = self.groups.leads_catalog()
            && self.state == State::Serving
            && config.moves_leaders(self.config.formed_level)
            && self.balancer.proposed.is_empty();
        if !decides {
            self.balancer.paused_at = None;
            return self.balancer.window.clear();
        }
        match self.journal_ends(now.time) {
            Ok(ends) => {
                self.balancer.paused_at = None;
                let judged = self.balancer.window.sample(ends, &self.control.catalog, now.time);
                if let Some((overloads, loads)) = judged.filter(|(all, _)| !all.is_empty()) {
                    self.propose_leaders(&overloads, &loads, now);
                }
            }
            Err(why) => {
                self.balancer.window.clear();
                if now.time.since(*self.balancer.paused_at.get_or_insert(now.time)) > config.delay {
                    self.balancer.paused_at = Some(Time::NEVER);
                    let line = format!("no leaders are moved by load while {why}");
                    self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
                }
            }
        }
    }

    /// The layout with other leaders was committed or refused.
    pub(super) fn on_leader_plan(&mut self, result: &Result<Applied, CatalogError>) {
        let balancer = &mut self.balancer;
        for made in std::mem::take(&mut balancer.proposed).into_iter().filter(|_| result.is_ok()) {
            let LeaderMove { group, from, to, why, .. } = &made;
            let line =
                format!("the leader of group {group} moves from node {from} to node {to}: {why}");
            self.outputs.push_back(Output::Log { level: LogLevel::Info, line });
            if balancer.moves.len() == LEADER_MOVES_MAX {
                balancer.moves.pop_front();
            }
            balancer.moves.push_back(made);
            balancer.move_count += 1;
        }
    }

    /// Where the journal of each group ends.
    ///
    /// # Errors
    /// Why the present traffic says nothing about the layout, as the end of a sentence.
    fn journal_ends(&self, now: Time) -> Result<Vec<Position>, String> {
        let (layout, overview) = (self.control.catalog.layout(), &self.cluster.overview);
        for id in layout.staying() {
            if !self.cluster.is_up(id) {
                return Err(format!("node {id} can't be reached"));
            }
            if !overview.unreached_by(id).is_empty() || overview.out_of_date.contains(&id) {
                return Err(format!("node {id} doesn't reach all nodes"));
            }
        }
        let end_of = |group| {
            let Some(planned) = layout.first(group) else { return Ok(Position(0)) };
            if self.cluster.leading(group).is_none_or(|leader| leader.node != planned) {
                return Err(format!("node {planned} can't take over group {group}"));
            }
            let end = self.reports.end_of(group, now);
            end.ok_or_else(|| format!("node {planned} doesn't report on group {group}"))
        };
        layout.group_ids().map(end_of).collect()
    }

    fn propose_leaders(&mut self, overloads: &[Overload], loads: &Loads, now: Now) {
        let layout = self.control.catalog.layout();
        let may_move = |group, _, to| self.cluster.is_in_sync(group, to) && self.has_space(to);
        let Some(LeaderPlan { next, causes }) = layout.plan_for(overloads, loads, &may_move) else {
            return;
        };
        let moves = causes.into_iter().filter_map(|(group, overload)| {
            let (from, to) = (layout.first(group)?, next.first(group)?);
            Some(LeaderMove { at: now.wallclock, group, from, to, why: overload.to_string() })
        });
        self.balancer.proposed = moves.collect();
        self.holding().propose_layout(next, CommandWaiter::Balancer);
        self.again = true;
    }

    /// Whether a node is known to have space on its disk.
    fn has_space(&self, node: NodeId) -> bool {
        match node == self.config.node {
            true => !self.own_room().lacks_space,
            false => self.links.news_of(node).is_some_and(|news| !news.room.lacks_space),
        }
    }
}
