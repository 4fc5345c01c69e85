//! Asks the leader of group 0 for the loads of the groups, and whether the cluster lacks groups.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};

use super::change::{Cluster, PAUSE};
use super::found::ClusterState;
use crate::complain;
use crate::output::{plural, print};
use hutong_core::metadata::layout::growth::Supply;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_core::shard::peers::wire::loads::LoadsTold;
use hutong_node::net::node_connection::NodeConnection;
use hutong_protocol::model::text::printable;

/// How long a command waits for the groups that the cluster adds by itself, which takes seconds.
const GROWTH_MAX: Duration = Duration::from_secs(30);

/// The loads that a node knows.
pub(super) fn ask(node: &mut NodeConnection) -> anyhow::Result<LoadsTold> {
    let answer = node.admin_call(AdminCall::Loads)??;
    let told = LoadsTold::decode(&answer);
    told.with_context(|| format!("{} says nonsense", node.address()))
}

impl Cluster<'_> {
    /// The loads that the leader of group 0 knows.
    pub(super) fn loads(&self, found: &ClusterState) -> anyhow::Result<LoadsTold> {
        let leader = found.leaders().find(|(group, _)| *group == 0).map(|(_, led)| led.node);
        let node =
            found.nodes.iter().find(|node| Some(node.id) == leader && node.problem.is_none());
        let node = node.context("Raft group 0 has no leader that answers: try again")?;
        ask(&mut self.open(&node.address)?)
    }

    /// How many groups the cluster has for its shards, once its nodes have met.
    fn wait_for_supply(
        &self,
        is_final: impl Fn(&ClusterState, &Supply) -> bool,
    ) -> anyhow::Result<(ClusterState, Supply)> {
        let until = Instant::now() + GROWTH_MAX;
        loop {
            let told = self.query_state().and_then(|found| Ok((self.loads(&found)?, found)));
            let problem = match told {
                Ok((LoadsTold { supply: Some(supply), loads }, found))
                    if loads.groups.len() == found.groups.len() && is_final(&found, &supply) =>
                {
                    return Ok((found, supply));
                }
                Ok(_) => anyhow!("the cluster is still changing: see 'hutong cluster status'"),
                Err(error) => error,
            };
            if Instant::now() >= until {
                return Err(problem);
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Waits for the groups that the cluster adds for a new node, so that the next topic uses them.
    /// The cluster had `before` without that node.
    pub(super) fn wait_for_growth(&self, before: &ClusterState) -> anyhow::Result<()> {
        // A login that isn't told the layout isn't told the loads either.
        if before.layout.is_none() {
            return Ok(());
        }
        let known = before.groups.len();
        let is_done = |found: &ClusterState, supply: &Supply| {
            !supply.is_growing() && found.groups.iter().skip(known).all(|group| group.led.is_some())
        };
        match self.wait_for_supply(is_done) {
            Ok((found, supply)) if found.groups.len() > known => print(&format!(
                "the cluster has added {} for its {}\n",
                plural(found.groups.len() - known, "Raft group"),
                plural(supply.shards as usize, "shard")
            )),
            Ok(_) => Ok(()),
            Err(why) => {
                complain(&format!("new topics may not use all shards yet: {why:#}"));
                Ok(())
            }
        }
    }

    /// Runs the command `hutong cluster add-groups --dry-run`.
    pub(super) fn show_supply(&self) -> anyhow::Result<()> {
        self.query_state()?;
        let (_, supply) = self.wait_for_supply(|_, _| true)?;
        print(&format!("{}\n", printable(&supply.sentence())))
    }
}
