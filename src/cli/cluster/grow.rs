//! `hutong cluster grow`: adds those nodes of a list that a cluster lacks. It is made for
//! deployment templates, which know the nodes' addresses but not which nodes were replaced.

use anyhow::{Context, Result, bail};
use clap::Args;

use super::change::{AddArgs, Cluster, WaitArgs, is_refusal};
use super::found::ClusterState;
use crate::complain;
use crate::output::{plural, print};
use hutong_core::metadata::layout::Layout;
use hutong_node::config::peers::{Peer, PeerList};
use hutong_protocol::model::ids::NodeId;

#[derive(Debug, Args)]
#[command(
    about = "Add the nodes of a list that the cluster doesn't have yet",
    long_about = "Add the nodes of a list that the cluster doesn't have yet, one after the \
                  other.\n\n\
                  It first waits until the cluster serves, and can be repeated. Nodes are compared \
                  by address. One whose number was used before gets a new one. Nothing is removed: \
                  the command fails if the list lacks a node of the cluster.\n\n\
                  Example:\n\n  hutong cluster grow 0@a:9092,1@b:9092,2@c:9092"
)]
pub struct GrowArgs {
    /// All nodes, as in --peers
    #[arg(value_name = "LIST")]
    peers: PeerList,
    /// Only fail if the list lacks a node. If no node answers, only warn
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

impl Cluster<'_> {
    /// Runs the command `hutong cluster grow`.
    pub fn grow(&self, args: &GrowArgs) -> Result<()> {
        let peers = &args.peers.0;
        if args.check {
            return match self.query_state() {
                Ok(found) if found.layout.is_some() => layout_within(found, peers).map(drop),
                Err(error) if is_refusal(&error) => Err(error),
                // `hutong cluster grow --check` only warns if the cluster doesn't answer: the
                // deployment that is being checked may be the one that repairs the cluster.
                found => {
                    let why = found.map_or_else(|error| format!("{error:#}"), |_| NO_LAYOUT.into());
                    complain(&format!("nothing was checked: {why}"));
                    Ok(())
                }
            };
        }
        self.wait(&args.wait, "the cluster serves", |found| !found.leaderless().contains(&0))?;
        let layout = layout_within(self.query_state()?, peers)?;
        let used = || layout.nodes.keys().chain(&layout.forgotten);
        let listed = peers.iter().map(|peer| &peer.node);
        let mut highest = used().chain(listed).max().map_or(0, |id| id.0);
        for peer in peers {
            if !layout.nodes.iter().any(|(id, known)| is_at(*id, known.address.as_ref(), peer)) {
                let mut node = peer.clone();
                if used().any(|id| *id == peer.node) {
                    highest += 1;
                    node.node = NodeId(highest);
                }
                self.add(&AddArgs { node, wait: args.wait })?;
            }
        }
        // The command waits until all nodes have their Raft groups, and not only those that it has
        // just added. An earlier run may have added a node that has never started.
        self.wait(&args.wait, "all nodes have their Raft groups", |found| {
            let mut replicas = found.leaders().flat_map(|(_, led)| &led.replicas);
            let runs = |id: NodeId| {
                found.nodes.iter().any(|node| node.id == id.0 as i32 && node.problem.is_none())
            };
            found.leaderless().is_empty()
                && replicas.all(|replica| replica.votes)
                && layout.nodes.keys().all(|id| runs(*id) && found.has_share(*id))
        })?;
        print(&format!("the cluster has {}\n", plural(peers.len(), "node")))
    }
}

const NO_LAYOUT: &str = "no node tells this user the cluster's layout";

/// Whether a node of the layout is the one that `peer` names. Nodes are compared by address, or by
/// id if the layout has no address, as for a node that has always been alone.
fn is_at(id: NodeId, address: Option<&(String, u16)>, peer: &Peer) -> bool {
    address.map_or(id == peer.node, |(host, port)| *host == peer.host && *port == peer.port)
}

/// The cluster's layout. Fails if it has a node that `peers` lacks.
fn layout_within(found: ClusterState, peers: &[Peer]) -> Result<Layout> {
    let layout = found.layout.context(NO_LAYOUT)?;
    for (id, node) in &layout.nodes {
        if !peers.iter().any(|peer| is_at(*id, node.address.as_ref(), peer)) {
            let at = node.address.as_ref().map(|(host, port)| format!(" at {host}:{port}"));
            bail!(
                "the list lacks node {id}{}: to shrink the cluster, first run 'hutong cluster \
                 remove {id}'",
                at.unwrap_or_default()
            );
        }
    }
    Ok(layout)
}
