//! `hutong cluster remove`: gives a node's groups to others, and then lets the cluster forget it.
//!
//! The cluster itself refuses to forget a node that a group may still need.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;

use super::change::{Cluster, PAUSE, WaitArgs, is_refusal, refusal_code};
use super::found::ClusterState;
use crate::output::print;
use crate::progress::ProgressLine;
use crate::topic::delete::delete_for_good;
use hutong_client::connection::Endpoint;
use hutong_core::metadata::layout::NodeState;
use hutong_core::shard::peers::wire::admin_call::{self, AdminCall, Change};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::refusal::RefusalCode;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Remove a node, running or dead: others take its Raft groups first",
    long_about = "Remove a node, running or dead: others take its Raft groups first.\n\n\
                  Where there are too few nodes to take them, groups have fewer copies from then \
                  on. Refused if they don't fit on the other disks, if a group would be left \
                  without a majority, or if what is in it is only on nodes that are down: start \
                  these, or, if they are gone for good, use --delete-topics. To replace a node \
                  whose disk is lost, add one with a new number, then remove the old one. When it \
                  is done the node can be stopped, and its data directory deleted; if this \
                  command is stopped before, run it again.\n\n\
                  Examples:\n\n  hutong cluster remove 3\n  hutong cluster remove 3 --cancel\n  \
                  hutong cluster remove 3 --delete-topics clicks,traces"
)]
pub struct RemoveArgs {
    /// The node's number
    #[arg(value_name = "NODE")]
    node: u32,
    /// End an unfinished removal: the node stays, with the Raft groups that haven't moved yet
    #[arg(long, conflicts_with = "delete_topics")]
    cancel: bool,
    /// Give up the records of a dead node: delete the topics that can't go on without it, with all
    /// their partitions. Nothing is deleted unless the list names exactly these topics
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    delete_topics: Vec<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

impl Cluster<'_> {
    /// Runs the command `hutong cluster remove`.
    pub fn remove(&self, args: &RemoveArgs) -> anyhow::Result<()> {
        let node = NodeId(args.node);
        let deciders = deciders(&self.query_state()?, node);
        let bootstrap = if deciders.is_empty() { self.bootstrap } else { &deciders };
        let cluster = Cluster { bootstrap, ..*self };
        if args.cancel {
            return cluster.cancel_removal(node, &args.wait);
        }
        if !args.delete_topics.is_empty() {
            cluster.delete_lost_topics(node, &args.delete_topics)?;
        }
        match cluster.change(Change::Remove { node }) {
            // An earlier command has begun to remove the node, but didn't wait for the end.
            Err(error) if refusal_code(&error) == RefusalCode::BeingRemoved => {}
            removed => removed?,
        }
        print(&format!("decommissioning node {node}: other nodes take its Raft groups\n"))?;
        if args.wait.wait == 0 {
            return print(&format!(
                "when 'hutong cluster status' shows it with no Raft group, 'hutong cluster remove \
                 {node}' again ends it\n"
            ));
        }
        cluster.forget_when_empty(node, args.wait.wait)?;
        print(&format!("done: others have all it had\nnode {node} removed: stop it, if it runs\n"))
    }

    fn cancel_removal(&self, node: NodeId, wait: &WaitArgs) -> anyhow::Result<()> {
        self.change(Change::CancelRemoval { node })?;
        print(&format!(
            "node {node} stays; 'hutong cluster balance' gives it its share of the Raft groups \
             again\n"
        ))?;
        self.wait(wait, "it has the catalog", |found| {
            let catalog = found.groups.first().and_then(|group| group.led.as_ref());
            let mut replicas = catalog.iter().flat_map(|led| &led.replicas);
            replicas.any(|replica| replica.node == node.0 as i32 && replica.votes)
        })
    }

    /// Deletes the named topics, if they are just those that keep a dead node from being removed.
    fn delete_lost_topics(&self, node: NodeId, named: &[String]) -> anyhow::Result<()> {
        let lost = match self.ask_patiently(&AdminCall::LostTopics { node }) {
            // An earlier command has deleted them already, or the node is back.
            Err(error) if refusal_code(&error) == RefusalCode::BeingRemoved => BTreeSet::new(),
            answer => admin_call::names(&answer?).context("the node says nonsense")?,
        };
        if lost.is_empty() {
            return print(&format!("no topic is lost with node {node}, so none is deleted\n"));
        }
        let lost = Vec::from_iter(lost);
        ensure!(
            BTreeSet::from_iter(named).into_iter().eq(&lost),
            "nothing was deleted, since other topics than the named ones are lost with node \
             {node}: to give them up, use --delete-topics {}",
            printable(&lost.join(","))
        );
        delete_for_good(&mut self.client()?, lost)
    }

    /// Waits until no group has the node, and lets the cluster forget it.
    fn forget_when_empty(&self, node: NodeId, seconds: u64) -> anyhow::Result<()> {
        let until = Instant::now() + Duration::from_secs(seconds);
        let mut progress = ProgressLine::new();
        loop {
            let obstacle = match self.query_state() {
                Ok(found) => {
                    progress.show(|| found.catching_up());
                    match self.forget(node, &found)? {
                        Some(obstacle) => obstacle,
                        None => return Ok(()),
                    }
                }
                Err(error) if is_refusal(&error) => return Err(error),
                Err(error) => format!("{error:#}"),
            };
            if Instant::now() >= until {
                bail!(
                    "timed out after {seconds} s of waiting until others have all that node \
                     {node} had, so keep it and its data directory. The removal continues, unless \
                     you end it with --cancel; {obstacle}"
                );
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Tries to let the cluster forget a node. Returns what is still in the way.
    fn forget(&self, node: NodeId, found: &ClusterState) -> anyhow::Result<Option<String>> {
        let known = found.layout.as_ref().and_then(|layout| layout.nodes.get(&node));
        let is_cancelled = known.is_some_and(|known| known.state != NodeState::Leaving);
        let left = found.replicas_on(node.0 as i32).count();
        if left > 0 && !is_cancelled {
            return Ok(Some(format!("it is still in {left} of the Raft groups")));
        }
        let passing = [RefusalCode::StillNeeded, RefusalCode::LayoutChanged];
        match self.change(Change::Forget { node }) {
            Err(error) if passing.contains(&refusal_code(&error)) => Ok(Some(error.to_string())),
            forgotten => forgotten.map(|()| None),
        }
    }
}

/// The addresses of the nodes that can decide on a removal, the controller first. Nodes that leave
/// drop the catalog in the end.
fn deciders(found: &ClusterState, removed: NodeId) -> Vec<Endpoint> {
    let controller = found.leaders().find(|(group, _)| *group == 0).map(|(_, led)| led.node);
    let stay = found.nodes.iter().filter(|node| node.state != NodeState::Leaving);
    let mut nodes = Vec::from_iter(stay.filter(|node| node.id != removed.0 as i32));
    nodes.sort_by_key(|node| (node.problem.is_some(), Some(node.id) != controller));
    nodes.into_iter().map(|node| node.address.clone()).collect()
}
