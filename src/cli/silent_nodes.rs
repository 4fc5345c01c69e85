//! Names the nodes that may still serve clients by rights that a command has taken away.
//!
//! Such a command succeeds while a node is silent, since the node usually just restarts. But a node
//! that is cut off goes on serving the partitions of which it has the only copy.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::complain;
use hutong_client::cluster::{Cluster, metadata_request};
use hutong_protocol::kafka::silent_nodes::SilentNodes;

/// How long the nodes get to confirm a change. Each does so twice a second.
const PATIENCE: Duration = Duration::from_secs(2);
/// The pause before the controller is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs a command that may take rights away, and then names each silent node that has a partition's
/// only copy. It also does if the command fails, as a repeated one may.
pub fn revoking(
    cluster: &mut Cluster,
    command: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let outcome = command(cluster);
    name_silent_nodes(cluster);
    outcome
}

/// Names each silent node that has a partition's only copy.
pub fn name_silent_nodes(cluster: &mut Cluster) {
    let until = Instant::now() + PATIENCE;
    // The change is made, so a broker that doesn't answer must not fail the command.
    let Some(mut silent) = ask(cluster, u64::MAX) else { return };
    while !silent.nodes.is_empty() && Instant::now() < until {
        std::thread::sleep(PAUSE);
        let Some(later) = ask(cluster, silent.version) else { break };
        silent = later;
    }
    for node in silent.nodes {
        complain(&format!(
            "node {node} is silent, and has the only copy of a partition: if it is cut off, it \
             serves that by the users and ACLs that it knew last, until you reconnect or stop it"
        ));
    }
}

fn ask(cluster: &mut Cluster, version: u64) -> Option<SilentNodes> {
    let request = SilentNodes::ask(metadata_request(Some(&[]), false), version);
    SilentNodes::of(&cluster.controller().ok()?.send(&request).ok()?)
}
