//! `hutong cluster upgrade`: raises the level of a cluster whose nodes have all been upgraded.

use anyhow::{Context, bail};
use clap::Args;

use super::change::{Cluster, PAUSE, repeated};
use super::found::ClusterState;
use crate::output::print;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_protocol::model::refusal::RefusalCode;
use hutong_protocol::model::release::FeatureLevel;

/// The Raft group that holds the catalog. Its leader decides on the cluster's feature level.
const CATALOG_GROUP: i32 = 0;
const NO_LEADER: &str =
    "Raft group 0, which decides on the level, has no leader: see 'hutong cluster status'";

#[derive(Debug, Args)]
#[command(
    about = "Let the cluster use what its new release has, once all nodes run it",
    long_about = "Let the cluster use what its new release has, once all nodes run it.\n\n\
                  Nodes are upgraded one after the other. Meanwhile, and as long as you like, \
                  nothing is written that the release before can't read, so a node can go back to \
                  it. This command ends that: it raises the level of the cluster, which never \
                  falls. It does nothing, and says which nodes hold it up, unless every node runs \
                  and can follow. 'hutong cluster status' shows the level and each node's \
                  release.\n\n\
                  Example:\n\n  hutong cluster upgrade"
)]
pub struct UpgradeArgs {}

impl Cluster<'_> {
    /// Runs the command `hutong cluster upgrade`.
    ///
    /// # Errors
    /// One sentence that names the nodes which hold the upgrade up, or says why it failed.
    pub fn upgrade(&self, _: &UpgradeArgs) -> anyhow::Result<()> {
        let found = self.query_state()?;
        if found.level.is_none()
            && let Some(node) = found.nodes.iter().find(|node| node.problem.is_none())
        {
            // A node that refuses this client doesn't report the feature level. Connecting to it
            // again yields its reason as the error, which helps more than a message that the level
            // is unknown.
            self.open(&node.address)?;
        }
        let level = found.level.context("no node tells the cluster's level")?;
        let Some(to) = next_level(&found, level) else {
            return print(&format!(
                "the cluster is at level {level}, the newest that its nodes know\n"
            ));
        };
        // A node accepts a request for a level that is already reached, so a request with an
        // unknown outcome can be repeated.
        let mut passing = vec![RefusalCode::LayoutChanged];
        let answering = found.nodes.iter().filter(|node| node.problem.is_none()).count();
        // The upgrade only waits for group 0 to elect a leader if a majority of the nodes answers.
        // Fewer nodes elect no leader, and each check may wait for the timeouts of the missing
        // nodes.
        if 2 * answering > found.nodes.len() {
            passing.push(RefusalCode::NoController);
        }
        // Nodes that have just started may answer this command before they have connected to each
        // other. So if all nodes answer, a refusal because a node can't be reached is retried.
        if answering == found.nodes.len() {
            passing.push(RefusalCode::NodeUnreachable);
        }
        let mut first = Some(found);
        repeated(PAUSE, &passing, || {
            let found = match first.take() {
                Some(found) => found,
                None => self.query_state()?,
            };
            self.raise(&found, level, to)
        })?;
        print(&format!(
            "the cluster is at level {to} now: its nodes can't go back to a release before {}\n",
            to.release()
        ))
    }

    /// Asks the leader of group 0 to raise the cluster's feature level to `to`.
    fn raise(
        &self,
        found: &ClusterState,
        level: FeatureLevel,
        to: FeatureLevel,
    ) -> anyhow::Result<()> {
        let leader = found.leaders().find(|(group, _)| *group == CATALOG_GROUP);
        let (_, leader) = leader.ok_or_else(|| RefusalCode::NoController.because(NO_LEADER))?;
        let node = found.nodes.iter().find(|node| node.id == leader.node);
        let node = node.context("nobody knows where the leader of Raft group 0 is")?;
        // A leader of group 0 that doesn't know the level can't name the release that has it, so it
        // isn't asked.
        if node.program.as_ref().is_some_and(|program| program.level < to) {
            let why = found.next_level().unwrap_or_default();
            bail!("the cluster stays at level {level}: {why}");
        }
        self.open(&node.address)?.admin_call(AdminCall::Raise { to })??;
        Ok(())
    }
}

/// The feature level to ask for: the highest that all answering nodes support, if it is above the
/// current `level`. Otherwise it is the highest that any node supports, so that the refusal names
/// the nodes that hold the upgrade up.
fn next_level(found: &ClusterState, level: FeatureLevel) -> Option<FeatureLevel> {
    let known = || found.nodes.iter().filter_map(|node| Some(node.program.as_ref()?.level));
    [known().min(), known().max()].into_iter().flatten().find(|known| *known > level)
}
