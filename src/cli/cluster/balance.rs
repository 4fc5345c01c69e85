//! `hutong cluster balance`: shows which leaders and replicas should move so that all shards have
//! their share, and moves them. `spread` does the same for partitions.

use anyhow::{Context, anyhow};
use clap::Args;

use super::change::{Cluster, PASSING, PAUSE, WaitArgs, repeated};
use super::found::ClusterState;
use super::{handovers, loads, spread};
use crate::output::{human_bytes, plural, print, table};
use hutong_client::cluster::Cluster as Client;
use hutong_core::metadata::layout::loads::Loads;
use hutong_core::metadata::layout::{Layout, NodeState};
use hutong_core::shard::peers::wire::admin_call::{AdminCall, Change};
use hutong_core::shard::peers::wire::{self, Request};
use hutong_node::net::node_connection::NodeConnection;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};

#[derive(Debug, Args)]
#[command(
    about = "Spread leaders, replicas and partitions evenly over all racks and shards",
    long_about = "Spread leaders, replicas and partitions evenly over all racks and shards.\n\n\
                  It first shows what moves. Raft groups with partitions are weighed by their \
                  bytes and their traffic, and small differences move nothing. No disk is filled \
                  beyond 80 %, and one that is over 85 % full gives replicas away. The replicas of \
                  a group with a pinned partition stay. Run this when some nodes are fuller or \
                  busier than others, and after a node was started with another rack or number of \
                  shards. All nodes must run. Clients lose no more than a retry. A replica that \
                  moves is copied to its new node before the old one is deleted. A leader that was \
                  chosen with 'hutong cluster transfer' may move, too. The command waits until \
                  each group has its planned leader.\n\n\
                  It first copies partitions to other groups, until each topic is led evenly by \
                  all shards, and none lies in group 0. A dry run plans the leaders for the \
                  present partitions.\n\n\
                  Examples:\n\n  hutong cluster balance --dry-run\n  hutong cluster balance"
)]
pub struct BalanceArgs {
    /// Change nothing, only show what would move
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

/// A cluster's present placement of leaders and replicas, and the balanced placement to move to.
struct BalancePlan {
    now: Layout,
    next: Layout,
    loads: Loads,
}

impl Cluster<'_> {
    /// Runs the command `hutong cluster balance`.
    ///
    /// Partitions move first. Otherwise leaders would make room for a crowded group that is about
    /// to be emptied, and some shards would lead nothing.
    pub fn balance(&self, args: &BalanceArgs) -> anyhow::Result<()> {
        // Nothing moves in a cluster that can't be balanced now.
        let (first, ..) = repeated(PAUSE, PASSING, || self.plan_balance())?;
        let staying = spread::staying(&mut self.client()?)?;
        // Copies of partitions need room, so a crowded disk comes before all else.
        let is_crowded = !args.dry_run && first.next.relieves_a_disk(&first.now, &first.loads);
        let mut has_moves = is_crowded && self.spread_groups(args)?;
        let mut spread = self.spread_partitions(args)?;
        has_moves |= spread.has_moves;
        if self.spread_groups(args)? {
            has_moves = true;
            if !args.dry_run {
                // Shards that led nothing before may take partitions now.
                spread = self.spread_partitions(args)?;
            }
        }
        // The plan takes the layout for granted, but a node may not lead all its groups yet.
        let found = self.query_state()?;
        if let Some(handovers) = handovers::sentence(&handovers::due(&found)) {
            has_moves = true;
            print(&format!("{handovers}\n"))?;
            if !args.dry_run {
                self.wait_for_handovers(&args.wait)?;
            }
        }
        print(&(staying + &spread.without_room))?;
        if !has_moves {
            print("nothing to move: the Raft groups are spread as evenly as they can be\n")?;
        }
        Ok(())
    }

    fn spread_partitions(&self, args: &BalanceArgs) -> anyhow::Result<spread::SpreadOutcome> {
        let (BalancePlan { now, loads, .. }, ..) =
            repeated(PAUSE, PASSING, || self.plan_balance())?;
        spread::run(&mut self.client()?, &now, &loads, args.dry_run, args.wait.wait)
    }

    /// Moves leaders and replicas, and waits for that. Returns whether any move.
    fn spread_groups(&self, args: &BalanceArgs) -> anyhow::Result<bool> {
        let plan = repeated(PAUSE, PASSING, || self.begin_balance(args.dry_run))?;
        if let Some(plan) = plan.as_ref().filter(|_| !args.dry_run) {
            self.wait(&args.wait, "all shards have their share", |found| plan.is_done(found))?;
        }
        Ok(plan.is_some())
    }

    /// A Kafka client for the cluster.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        Client::connect_as(self.bootstrap, self.timeout, self.login)
    }

    /// Prints which leaders and replicas will move, and asks a node to move them unless it is a
    /// dry run. Returns the plan if anything moves.
    fn begin_balance(&self, dry_run: bool) -> anyhow::Result<Option<BalancePlan>> {
        let (plan, change, mut node) = self.plan_balance()?;
        if plan.moved().next().is_none() {
            return Ok(None);
        }
        print(&plan.text(dry_run))?;
        if !dry_run {
            node.admin_call(AdminCall::Change(change))??;
        }
        Ok(Some(plan))
    }

    /// The plan for leaders and replicas, the change that asks for it, and the node to ask.
    fn plan_balance(&self) -> anyhow::Result<(BalancePlan, Change, NodeConnection)> {
        let found = self.query_state()?;
        let up = found.nodes.iter().filter(|node| node.problem.is_none());
        // The controller, which is the leader of Raft group 0, is asked for the layout if it is up.
        // Any other node may have an outdated layout.
        let controller = found.leaders().find(|(group, _)| *group == 0).map(|(_, led)| led.node);
        let asked = up
            .filter(|node| node.state != NodeState::Leaving)
            .min_by_key(|node| Some(node.id) != controller)
            .context("no node answers")?;
        let mut node = self.open(&asked.address)?;
        let level = found.level.unwrap_or(node.hello.levels.current);
        level.check_floor().map_err(|why| anyhow!(why))?;
        let now = wire::layout(&node.ask(&Request::Layout)?).ok().flatten();
        let now = now.with_context(|| format!("node {} was just started: try again", asked.id))?;
        let is_up = |id: NodeId| {
            found.nodes.iter().any(|node| node.id == id.0 as i32 && node.problem.is_none())
        };
        let loads = loads::ask(&mut node)?.loads;
        let change = Change::BalanceLoads { epoch: now.epoch, loads: loads.clone() };
        let plan = BalancePlan { next: now.balanced(is_up, &loads)?, now, loads };
        Ok((plan, change, node))
    }
}

impl BalancePlan {
    /// The groups that get another leader or other replicas.
    fn moved(&self) -> impl Iterator<Item = RaftGroupId> {
        self.now.group_ids().filter(|group| self.changes_leader(*group) || self.copies(*group) > 0)
    }

    fn changes_leader(&self, group: RaftGroupId) -> bool {
        self.now.first(group) != self.next.first(group)
    }

    /// The number of a group's replicas that are copied to another node.
    fn copies(&self, group: RaftGroupId) -> usize {
        let now = self.now.holders(group);
        self.next.holders(group).iter().filter(|node| !now.contains(node)).count()
    }

    fn text(&self, dry_run: bool) -> String {
        let rows = self.moved().map(|group| {
            let leader = self.cell(|layout| layout.first(group).into_iter().collect());
            [group.to_string(), leader, self.cell(|layout| holders(layout, group))]
        });
        let leaders = self.moved().filter(|group| self.changes_leader(*group)).count();
        let replicas = self.moved().map(|group| self.copies(group)).sum();
        format!(
            "{}\n{}{} and {} {}\n",
            table(0, &["RAFT GROUP", "LEADING NODE", "NODES WITH A REPLICA"], rows),
            self.loads_of_nodes(),
            plural(leaders, "leader"),
            plural(replicas, "replica"),
            if dry_run { "would move; nothing was changed" } else { "will move" }
        )
    }

    /// A table of each node's load before and after the moves, which says why they are made. It is
    /// empty if there are no partitions.
    fn loads_of_nodes(&self) -> String {
        if self.loads.groups.iter().all(|load| load.partitions == 0) {
            return String::new();
        }
        let rows = self.now.nodes.keys().map(|node| {
            let [now, next] = [&self.now, &self.next].map(|layout| self.load_of(layout, *node));
            let cells = now.into_iter().zip(next).map(|(now, next)| change(now, &next));
            Vec::from_iter([node.to_string()].into_iter().chain(cells))
        });
        table(0, &["NODE", "PARTITIONS", "BYTES", "WRITES A SECOND", "OF THESE AS LEADER"], rows)
            + "\n"
    }

    fn load_of(&self, layout: &Layout, node: NodeId) -> [String; 4] {
        let held = || layout.group_ids().filter(|group| layout.holders(*group).contains(&node));
        let led = held().filter(|group| layout.first(*group) == Some(node));
        let traffic = |group| self.loads.of(group).bytes_per_second;
        [
            held().map(|group| u64::from(self.loads.of(group).partitions)).sum::<u64>().to_string(),
            human_bytes(held().map(|group| self.loads.of(group).bytes).sum()),
            human_bytes(held().map(traffic).sum()),
            human_bytes(led.map(traffic).sum()),
        ]
    }

    /// A table cell that shows a change of nodes, as in `1, 2 -> 1, 3`, or only `1, 2` if the nodes
    /// stay the same.
    fn cell(&self, nodes: impl Fn(&Layout) -> Vec<NodeId>) -> String {
        let [now, next] = [&self.now, &self.next].map(|layout| {
            nodes(layout).iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
        });
        change(now, &next)
    }

    fn is_done(&self, found: &ClusterState) -> bool {
        self.moved().all(|group| {
            let led = found.groups.get(group.0 as usize).and_then(|group| group.led.as_ref());
            led.is_some_and(|led| {
                let members =
                    led.replicas.iter().map(|replica| (NodeId(replica.node as u32), replica.votes));
                self.next.first(group) == Some(NodeId(led.node as u32))
                    && members.eq(holders(&self.next, group).into_iter().map(|node| (node, true)))
            })
        })
    }
}

/// A table cell such as `1 -> 2`, or only `1` if the value stays.
fn change(now: String, next: &str) -> String {
    if now == next { now } else { format!("{now} -> {next}") }
}

/// The nodes that should hold a group, in ascending order.
fn holders(layout: &Layout, group: RaftGroupId) -> Vec<NodeId> {
    let mut nodes = layout.holders(group).to_vec();
    nodes.sort_unstable();
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_core::metadata::layout::loads::GroupLoad;

    #[test]
    fn a_plan_shows_the_groups_that_move_and_no_others() {
        let now = Layout::formed(4, &[1, 2, 3, 4].map(NodeId));
        let mut next = now.clone();
        next.groups[1].nodes = [3, 2, 4].map(NodeId).into();
        next.groups[2].nodes = [3, 4, 2].map(NodeId).into();
        next.groups[3].nodes = [4, 2, 1].map(NodeId).into();
        let shown = "RAFT GROUP  LEADING NODE  NODES WITH A REPLICA\n\
                     1           2 -> 3        2, 3, 4\n\
                     2           3             1, 3, 4 -> 2, 3, 4\n\n\
                     1 leader and 1 replica would move; nothing was changed\n";
        let mut plan = BalancePlan { now, next, loads: Loads::default() };
        assert_eq!(plan.text(true), shown);
        plan.loads = Loads::of_groups(vec![GroupLoad { partitions: 2, ..GroupLoad::default() }; 4]);
        let shown = plan.text(true);
        assert!(
            shown.contains("\n1     6 -> 4  ") && shown.contains("\n2     6 -> 8  "),
            "{shown}"
        );
    }
}
