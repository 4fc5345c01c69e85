//! Compares a node's options with the settings that were fixed when its data directory was created.

use std::path::Path;

use anyhow::{Result, bail};

use super::facts::{DirFacts, named};
use crate::config::{ByteSize, Config};
use hutong_core::shard::NodeAddress;

/// Refuses settings that contradict the data directory, and warns about settings that it ignores.
pub(super) fn check(
    facts: &DirFacts,
    known: Option<&[NodeAddress]>,
    config: &Config,
    path: &Path,
) -> Result<()> {
    if facts.node_id != config.node_id.0 {
        bail!(
            "the data directory {} belongs to node {}, and this is node {}: give each node its \
             own with --data-dir, or start this one with --node-id {}",
            path.display(),
            facts.node_id,
            config.node_id,
            facts.node_id
        );
    }
    if let Some(id) = config.cluster_id.as_ref().filter(|id| **id != facts.cluster_id) {
        bail!(
            "the data directory {} belongs to the cluster {}, and --cluster-id says {id}: choose \
             another directory with --data-dir, or give the cluster's own id",
            path.display(),
            facts.cluster_id
        );
    }
    check_nodes(facts, known, config, path)?;
    let has_others = known.is_some_and(|known| known.iter().any(|it| it.node != config.node_id));
    if has_others && config.cluster_id.is_none() {
        bail!(
            "the data directory {} belongs to one of several nodes, and with these options \
             the node would found another cluster if it lost its disk: start it with \
             --cluster-id {}, --join and --peers",
            path.display(),
            facts.cluster_id
        );
    }
    if let Some(groups) = config.groups.filter(|groups| *groups != facts.groups) {
        tracing::warn!(
            "--groups {groups} is not followed: the data directory was made with {} Raft groups",
            facts.groups
        );
    }
    if let Some(level) = config.cluster_level.filter(|level| *level != facts.formed_level()) {
        tracing::warn!(
            "--cluster-level {level} is not followed: the cluster was formed at level {}. 'hutong \
             cluster upgrade' raises it",
            facts.formed_level()
        );
    }
    if let Some(bytes) = config.segment_bytes.filter(|bytes| *bytes != facts.segment_bytes) {
        tracing::warn!(
            "--segment-bytes {} is not followed: the data directory was made with {}",
            ByteSize(bytes),
            ByteSize(facts.segment_bytes)
        );
    }
    Ok(())
}

/// Checks the nodes in `--peers`. Their addresses may change, but not the set of nodes. If nodes
/// have joined or left since the cluster was formed, this node goes by the set that it last knew,
/// because `--peers` may name removed nodes.
fn check_nodes(
    facts: &DirFacts,
    known: Option<&[NodeAddress]>,
    config: &Config,
    path: &Path,
) -> Result<()> {
    let formed = listed(&facts.nodes);
    if config.peers.is_empty() {
        let is_alone = facts.nodes == [facts.node_id];
        if !is_alone && known.is_none() {
            bail!(
                "the data directory {} belongs to a cluster of {formed}: say with \
                 --peers where they are",
                path.display()
            );
        }
        return Ok(());
    }
    let named = named(config);
    let is_known = |id: &u32| {
        let here = known.iter().flat_map(|known| known.iter()).any(|address| address.node.0 == *id);
        here || facts.nodes.contains(id) || *id == facts.node_id
    };
    let new: Vec<u32> = named.iter().copied().filter(|id| !is_known(id)).collect();
    // When a deployment of one node is scaled up, its first node gets the longer `--peers` too, and
    // may start. Any other single node is refused, or each would stay a cluster of its own.
    let grows = facts.is_alone(None) && named.first() == Some(&facts.node_id);
    let ids = known.map(|known| Vec::from_iter(known.iter().map(|address| address.node.0)));
    match ids.or(grows.then(|| facts.nodes.clone())) {
        _ if new.is_empty() => {}
        Some(known) => {
            tracing::warn!(
                "--peers names {}, and the cluster has {} as this node last knew it: nobody else \
                 is talked to. 'hutong cluster add' gives it more nodes",
                listed(&new),
                listed(&known)
            );
        }
        None => bail!(
            "--peers names {}, and the data directory {} belongs to a cluster of {formed}: a \
             cluster that is there is given more nodes with 'hutong cluster add'",
            listed(&new),
            path.display()
        ),
    }
    let missing: Vec<u32> = facts.nodes.iter().copied().filter(|id| !named.contains(id)).collect();
    let has_joined = !facts.nodes.contains(&facts.node_id);
    if !missing.is_empty() && known.is_none() && !has_joined {
        bail!(
            "--peers lacks {} of the cluster that the data directory {} belongs to: name all of \
             {formed}",
            listed(&missing),
            path.display()
        );
    }
    Ok(())
}

fn listed(nodes: &[u32]) -> String {
    let numbers: Vec<String> = nodes.iter().map(u32::to_string).collect();
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, numbers.join(", "))
}
