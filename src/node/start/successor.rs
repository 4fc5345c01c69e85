//! Lets a node that has lost its disk come back with the options that it had, as a pod of a
//! StatefulSet must.
//!
//! Its votes are lost, so it can't have its id again. Once an operator has removed that id, and has
//! added a new one at the same address, the node takes the new one.

use std::time::Duration;

use anyhow::{Result, bail};

use crate::config::Config;
use crate::config::peers::Peer;
use crate::net::node_connection::{Dialer, NodeConnection};
use hutong_core::metadata::layout::{Layout, NodeState};
use hutong_core::shard::peers::wire::{self, Request};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;

/// How long to wait for one node's answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(500);

/// The id that a node with an empty data directory takes instead of its own, if any.
///
/// # Errors
/// If the cluster knows the node with another data directory, or if `keep_waiting` returns false.
pub(super) fn new_id(
    config: &Config,
    dialer: &Dialer,
    mut keep_waiting: impl FnMut() -> bool,
) -> Result<Option<NodeId>> {
    let id = config.node_id;
    let Some(own) = config.peers.iter().find(|peer| peer.node == id) else { return Ok(None) };
    let Some(mut layout) = newest_layout(config, dialer) else { return Ok(None) };
    let (address, mut has_told) = (Some((own.host.clone(), own.port)), false);
    loop {
        let here = layout.nodes.iter().find(|(_, node)| node.address == address);
        let known = match layout.nodes.get_key_value(&id) {
            Some((_, node)) if node.directory == 0 || config.join => return Ok(None),
            None if !layout.forgotten.contains(&id) => return Ok(None),
            known => known.or(here),
        };
        let all = layout.nodes.keys().chain(&layout.forgotten);
        let add =
            format!("hutong cluster add {}@{}", all.max().map_or(0, |it| it.0 + 1), own.address());
        match known.filter(|(_, node)| node.state != NodeState::Leaving) {
            Some((new, node)) if node.directory == 0 => return Ok(Some(*new)),
            Some((lost, _)) => bail!(
                "node {lost} comes with another data directory than the one the cluster knows, so \
                 what it held and whom it voted for is lost. Start it with its own directory. If \
                 that is gone, run 'hutong cluster remove {lost}' and '{add}', and start this node \
                 again. If node {lost} runs elsewhere, give this one a --node-id of its own"
            ),
            None if !std::mem::replace(&mut has_told, true) => {
                tracing::info!(
                    "waits to join the cluster: node {id} was removed, and '{add}' gives this \
                     one a new id"
                );
            }
            None => {}
        }
        if !keep_waiting() {
            bail!("stopped before it has joined the cluster");
        }
        std::thread::sleep(PAUSE);
        layout =
            newest_layout(config, dialer).filter(|it| it.epoch > layout.epoch).unwrap_or(layout);
    }
}

/// Asks all other nodes at the same time. Those of a new cluster have no layout yet.
fn newest_layout(config: &Config, dialer: &Dialer) -> Option<Layout> {
    let cluster_id = config.cluster_id.as_deref().unwrap_or_default();
    let ask = |peer: &Peer| {
        let mut node =
            NodeConnection::open_by(dialer, &peer.host, peer.port, cluster_id, TIMEOUT).ok()?;
        let layout = wire::layout(&node.ask(&Request::Layout).ok()?).ok()?;
        layout.filter(|_| node.hello.levels.current >= FeatureLevel::ZONES)
    };
    std::thread::scope(|scope| {
        let others = config.peers.iter().filter(|peer| peer.node != config.node_id);
        let asking =
            others.flat_map(|peer| std::thread::Builder::new().spawn_scoped(scope, || ask(peer)));
        let layouts = Vec::from_iter(asking).into_iter().filter_map(|it| it.join().ok()?);
        layouts.max_by_key(|layout| layout.epoch)
    })
}
