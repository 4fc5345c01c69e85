//! The first start of a node on a backup. If other nodes of its former cluster still run, there
//! would be two clusters of the same name, and clients would talk to both.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::checksums::CHECKSUMS;
use crate::config::Config;
use crate::data_dir::{DataDir, NEW_COPY, ages, remove_if_there};
use crate::net::node_connection::{NodeConnection, is_tls_mistake};
use crate::os::aligned::sync_dir;
use crate::start::last_node::fence_copy;
use hutong_core::shard::boundary::ages::AgeNotes;
use hutong_core::shard::log::checkpoint;
use hutong_core::shard::peers::hello::Hello;
use hutong_protocol::model::ids::CATALOG_GROUP;
use hutong_tls::NodeTls;
use hutong_tls::dialer::Dialer;

/// How long to wait for the answer of one node.
const TIMEOUT: Duration = Duration::from_secs(2);

/// On the first start on a backup, checks that none of the other nodes in `--peers` runs, fences
/// the producers that the backup knows, and keeps retention from its records for a day.
///
/// # Errors
/// If one of the other nodes runs. The message says which, and what to do.
pub(crate) fn check_first_start(dir: &DataDir, config: &Config, tls: &NodeTls) -> Result<()> {
    let mark = dir.path().join(NEW_COPY);
    if !mark.exists() {
        return Ok(());
    }
    let node = config.node_id;
    // A fresh backup knows no other nodes. If the data directory knows some, a node was started on
    // it before, and has checked then that no other node in `--peers` runs.
    let is_new = dir.known_nodes().is_none_or(|known| known.iter().all(|other| other.node == node));
    for peer in config.peers.iter().filter(|peer| is_new && peer.node != node) {
        // Any answer means that the other node runs, even a refusal. But a node without a data
        // directory only waits for this one.
        let answers = |dialer: Dialer| {
            let hello = Hello::of_admin_client(&dir.facts().cluster_id);
            let answer = NodeConnection::greet_by(&dialer, &peer.host, peer.port, hello, TIMEOUT);
            match answer {
                Ok(Ok(other)) => other.hello.directory != 0,
                Ok(Err(_)) => true,
                Err(error) => is_tls_mistake(&error),
            }
        };
        // The former cluster may run without TLS, although this node requires it.
        if answers(tls.dialer()) || (tls.dials().is_some() && answers(Dialer::default())) {
            bail!(
                "{} is a copy of node {node}, and node {peer} runs: they would be two clusters of \
                 one name. If that cluster is to live, 'hutong cluster remove {node}' and add a \
                 node with an empty data directory; to read the copy beside it, start it without \
                 --peers, on another port. If the copy is to take its place, stop all others first",
                dir.path().display()
            );
        }
    }
    if is_new {
        fence_copy(dir)?;
        spare_records(dir)?;
    }
    remove_if_there(&dir.path().join(CHECKSUMS))
        .and_then(|()| fs::remove_file(&mark))
        .and_then(|()| sync_dir(dir.path()))
        .with_context(|| format!("can't remove {}", mark.display()))
}

/// Notes which partitions the backup has, so that retention by age spares them.
fn spare_records(dir: &DataDir) -> Result<()> {
    // If the checkpoint is missing or damaged, the start itself says so.
    let first = dir.group_files(CATALOG_GROUP)?.checkpoint;
    let Some(catalog) = first.and_then(|bytes| checkpoint::decode(&bytes).ok()?.catalog) else {
        return Ok(());
    };
    ages::write(dir.path(), &AgeNotes::of_restore(&catalog))
        .with_context(|| format!("can't write {}/{}", dir.path().display(), ages::NAME))
}
