//! Lets a node with an empty data directory join an existing cluster. It asks the other nodes how
//! the cluster was formed and where its nodes are, until an administrator has added this node.

use std::time::Duration;

use anyhow::{Error, Result, bail, ensure};

use crate::config::Config;
use crate::net::node_connection::NodeConnection;
use hutong_core::shard::NodeAddress;
use hutong_core::shard::peers::wire::admin_call::{AdminCall, Formation, Joining};
use hutong_protocol::model::release::FeatureLevel;
use hutong_tls::NodeTls;

/// How long to wait for one node's answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(500);

/// Returns how the cluster was formed, and its current nodes. `--peers` only says whom to ask,
/// since nodes may have joined and left since it was written.
///
/// # Errors
/// If a node answers that this one can never join as it is, or if `is_stopped` returns true.
pub(crate) fn ask_to_join(
    config: &Config,
    tls: &NodeTls,
    is_stopped: impl Fn() -> bool,
) -> Result<(Formation, Vec<NodeAddress>)> {
    let cluster_id = config.cluster_id.clone().unwrap_or_default();
    let question =
        AdminCall::Join { cluster_id, node: config.node_id, level: FeatureLevel::NEWEST };
    let mut said = String::new();
    loop {
        let mut heard = Vec::new();
        for peer in config.peers.iter().filter(|peer| peer.node != config.node_id) {
            let ask = |mut node: NodeConnection| {
                node.hello.levels.current.check_floor().map_err(Error::msg)?;
                node.admin_call(question.clone())
            };
            let node = NodeConnection::open_by(&tls.dialer(), &peer.host, peer.port, "", TIMEOUT);
            match node.and_then(ask) {
                Ok(Ok(answer)) => match Joining::decode(&answer) {
                    Ok(Joining::Formed { formation, nodes }) => return Ok((formation, nodes)),
                    Ok(Joining::NotYet(why)) => heard.push(why),
                    Err(error) => heard.push(format!("{peer}: {error}")),
                },
                Ok(Err(why)) => bail!("can't join the cluster: {why}"),
                Err(error) => heard.push(format!("{error:#}")),
            }
        }
        let now = heard.first().cloned().unwrap_or_default();
        if now != said {
            tracing::info!("waits to join the cluster: {now}");
            said = now;
        }
        std::thread::sleep(PAUSE);
        ensure!(!is_stopped(), "stopped before it has joined the cluster");
    }
}
