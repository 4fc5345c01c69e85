//! Reads and writes `nodes.json`, the nodes of the cluster as this node last knew them. At its
//! start a node needs to know whom to connect to, and which data directory each node has. The
//! catalog, which has this information, comes later.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};

use super::facts::directory_text;
use super::files::{replace_file, unless_gone};
use crate::config::peers::Peer;
use hutong_core::shard::NodeAddress;
use hutong_protocol::model::ids::NodeId;

/// The file's name in the data directory.
const NAME: &str = "nodes.json";

#[derive(Serialize, Deserialize)]
struct KnownNode {
    node: u32,
    host: String,
    port: u16,
    /// The random number of the node's data directory. Zero if the cluster hasn't seen that
    /// directory yet.
    #[serde(with = "directory_text")]
    directory: u128,
}

/// Reads the known nodes. `None` if the cluster's nodes have never changed.
///
/// # Errors
/// If the file can't be read or is damaged.
pub fn read(data_dir: &Path) -> Result<Option<Vec<NodeAddress>>> {
    let file = data_dir.join(NAME);
    let bytes = unless_gone(std::fs::read(&file));
    let bytes = bytes.with_context(|| format!("can't read {}", file.display()))?;
    let Some(bytes) = bytes else { return Ok(None) };
    let nodes: Vec<KnownNode> = serde_json::from_slice(&bytes).map_err(|error| {
        anyhow!(
            "{} is damaged ({error}): remove it, and name all nodes of the cluster with --peers",
            file.display()
        )
    })?;
    let address = |known: KnownNode| NodeAddress {
        node: NodeId(known.node),
        host: known.host,
        port: known.port,
        directory: known.directory,
    };
    Ok(Some(nodes.into_iter().map(address).collect()))
}

/// Saves the known nodes.
///
/// # Errors
/// The system's error.
pub fn write(data_dir: &Path, nodes: &[NodeAddress]) -> std::io::Result<()> {
    let known = nodes.iter().map(|address| KnownNode {
        node: address.node.0,
        host: address.host.clone(),
        port: address.port,
        directory: address.directory,
    });
    let json = serde_json::to_vec_pretty(&known.collect::<Vec<_>>())?;
    replace_file(data_dir, NAME, &json)
}

/// Where to look for the nodes of the cluster. The first list has the addresses that this node last
/// knew, since `told` from the command line may be older. But `told` may also be newer, as all
/// nodes may have moved while none was running. So the second list has the addresses of `told` that
/// differ. `own` is the address of this node if `told` doesn't name it.
pub(crate) fn where_to_look(
    known: &[NodeAddress],
    told: &[Peer],
    own: Peer,
) -> (Vec<NodeAddress>, Vec<NodeAddress>) {
    let own_node = own.node;
    let mut nodes: BTreeMap<NodeId, NodeAddress> =
        known.iter().map(|address| (address.node, address.clone())).collect();
    let mut elsewhere = Vec::new();
    let own = (!told.iter().any(|peer| peer.node == own_node)).then_some(own);
    for peer in told.iter().cloned().chain(own) {
        let Peer { node, host, port } = peer;
        let directory = nodes.get(&node).map_or(0, |known| known.directory);
        let address = NodeAddress { node, host, port, directory };
        match nodes.get(&node) {
            Some(known) if node != own_node => {
                elsewhere.extend((*known != address).then_some(address));
            }
            // A node that is no longer known was removed.
            None if !known.is_empty() && node != own_node => {}
            _ => _ = nodes.insert(node, address),
        }
    }
    (nodes.into_values().collect(), elsewhere)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_testkit::TempDir;

    #[test]
    fn nodes_are_looked_for_where_they_were_and_then_where_they_are_said_to_be() {
        let peer = |node: u32, port| Peer { node: NodeId(node), host: "h".into(), port };
        let address = |node: u32, port, directory| NodeAddress {
            node: NodeId(node),
            host: "h".into(),
            port,
            directory,
        };
        let told = [peer(1, 10), peer(2, 20), peer(3, 30)];
        let first = where_to_look(&[], &told, peer(1, 99));
        assert_eq!(first, (vec![address(1, 10, 0), address(2, 20, 0), address(3, 30, 0)], vec![]));
        // Node 1 is where `told` says, node 2 has moved, node 3 was removed, and node 4 was added.
        let known = [address(1, 11, 7), address(2, 21, 8), address(4, 40, 9)];
        let (nodes, elsewhere) = where_to_look(&known, &told, peer(1, 99));
        assert_eq!(nodes, [address(1, 10, 7), address(2, 21, 8), address(4, 40, 9)]);
        assert_eq!(elsewhere, [address(2, 20, 8)]);
        let (nodes, elsewhere) = where_to_look(&known, &[], peer(1, 99));
        assert_eq!((&nodes[0], elsewhere), (&address(1, 99, 7), vec![]));
    }

    #[test]
    fn nodes_come_back_as_they_were_and_damage_is_told() {
        let dir = TempDir::default();
        assert_eq!(read(&dir).unwrap(), None);
        let address = |node: u32, directory| NodeAddress {
            node: NodeId(node),
            host: "localhost".into(),
            port: 9092 + node as u16,
            directory,
        };
        let nodes = vec![address(1, 7 << 90), address(2, 0)];
        write(&dir, &nodes).unwrap();
        assert_eq!(read(&dir).unwrap(), Some(nodes));
        std::fs::write(dir.join(NAME), b"[{").unwrap();
        assert!(read(&dir).unwrap_err().to_string().contains("--peers"));
    }
}
