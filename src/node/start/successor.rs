//! Lets a node that has lost its disk come back with the options that it had, as a pod of a
//! StatefulSet must.
//!
//! The node's Raft votes are lost with the disk, so it can't have its old id again. Once an
//! operator has removed that id, and has added a new one at the same address, the node takes the
//! new id.

use anyhow::{Result, bail};

use crate::config::Config;
use hutong_core::metadata::layout::{Layout, NodeState};
use hutong_protocol::model::ids::NodeId;

/// The id under which a node with an empty data directory joins.
pub(super) enum JoiningId {
    Own,
    New(NodeId),
    /// The node has no id to join with yet. The text says why.
    NotYet(String),
}

/// Finds the id under which a node with an empty data directory may join this cluster.
///
/// # Errors
/// If the cluster knows the node with another data directory.
pub(super) fn identity(config: &Config, layout: &Layout) -> Result<JoiningId> {
    let id = config.node_id;
    let Some(own) = config.peers.iter().find(|peer| peer.node == id) else {
        return Ok(JoiningId::Own);
    };
    let address = Some((own.host.clone(), own.port));
    let here = layout.nodes.iter().find(|(_, node)| node.address == address);
    let known = match layout.nodes.get_key_value(&id) {
        Some((_, node)) if node.directory == 0 || config.join => return Ok(JoiningId::Own),
        None if !layout.forgotten.contains(&id) => return Ok(JoiningId::Own),
        // A node that has lost its disk first looks for itself in the layout by its address, and
        // only then by its id. `--node-id` may by now belong to a replacement at another address.
        known => here.or(known),
    };
    let next =
        layout.nodes.keys().chain(&layout.forgotten).max().map_or(0, |highest| highest.0 + 1);
    let add = format!("hutong cluster add {next}@{}", own.address());
    match known.filter(|(_, node)| node.state != NodeState::Leaving) {
        Some((new, node)) if node.directory == 0 => Ok(JoiningId::New(*new)),
        Some((lost, _)) => bail!(
            "node {lost} comes with another data directory than the one the cluster knows, so what \
             it held and whom it voted for is lost. Start it with its own directory. If that is \
             gone, run 'hutong cluster remove {lost}' and '{add}', and start this node again. If \
             node {lost} runs elsewhere, give this one a --node-id of its own"
        ),
        None => Ok(JoiningId::NotYet(format!(
            "node {id} was removed, and '{add}' gives this one a new id"
        ))),
    }
}
