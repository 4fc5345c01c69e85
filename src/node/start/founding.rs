//! Decides whether a node with an empty data directory founds a cluster, or joins one.
//!
//! Nodes with empty directories can be a majority of their `--peers`. If their cluster exists
//! already, they would found a second one with the same id. So a node asks the others first, and
//! waits for the first node in `--peers`, from which a cluster usually grows. If another node has
//! the cluster and is away, a handshake with it ends the new node, unless that has already voted
//! (`shard/peers/refusal`).

use std::time::Duration;

use anyhow::{Context, Error, Result, bail, ensure};

use super::successor::{self, Identity};
use crate::config::Config;
use crate::config::peers::Peer;
use crate::config::security::exposure::check_new_node;
use crate::data_dir::read_facts;
use crate::data_dir::unused::{self, Unused};
use crate::net::node_connection::{Dialer, NodeConnection};
use hutong_core::metadata::layout::Layout;
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::peers::wire::{self, Request};
use hutong_protocol::model::release::FeatureLevel;

/// How long to wait for one node's answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before the other nodes are asked again whether a cluster exists.
const PAUSE: Duration = Duration::from_millis(500);

/// An existing cluster with this node's cluster id, as one of its nodes describes it.
struct Existing {
    hello: Hello,
    layout: Layout,
}

impl Existing {
    /// The number of the data directory that the cluster has recorded for this node. It is 0 if the
    /// cluster hasn't seen the node yet, and `None` if the node is no member.
    fn directory(&self, config: &Config) -> Option<u128> {
        self.layout.nodes.get(&config.node_id).map(|node| node.directory)
    }

    /// Whether this node is one of the cluster's founders, and merely starts late.
    fn awaits(&self, config: &Config) -> bool {
        self.directory(config) == Some(0) && was_formed_by_peers(&self.hello, config)
    }
}

/// Decides whether the node founds or joins a cluster. Returns the settings with which it opens its
/// data directory. They may have `--join` added, or a new node id.
///
/// # Errors
/// If a new node would be open by accident, if the cluster knows the node with another data
/// directory, or if `keep_waiting` returns false.
pub(super) fn decide(
    mut config: Config,
    dialer: &Dialer,
    mut keep_waiting: impl FnMut() -> bool,
) -> Result<Config> {
    let path = &config.data_dir.clone();
    let unused = Unused::lock(path);
    if unused.is_none() && !matches!(read_facts(path), Ok(None)) {
        return Ok(config);
    }
    if unused.is_none() {
        // Nothing is written before this check, so the next try is a first start, too.
        check_new_node(&config)?;
    }
    let existing = find(&config, dialer, &mut keep_waiting)?;
    let may_found = existing.as_ref().is_none_or(|cluster| cluster.awaits(&config));
    if may_found && let Some(Existing { hello, .. }) = &existing {
        hello.levels.marked.check_floor().map_err(Error::msg).context("can't join the cluster")?;
        // A founding node that starts late takes the number of Raft groups, the segment size and
        // the feature level from the running cluster. Its own defaults depend on its CPUs and its
        // release.
        config.groups.get_or_insert(hello.groups);
        config.segment_bytes.get_or_insert(hello.segment_bytes);
        config.cluster_level.get_or_insert(hello.levels.formed.min(FeatureLevel::NEWEST));
    }
    if let Some(unused) = unused {
        // If the cluster has recorded this data directory, the node must keep it. The cluster would
        // refuse a new one.
        let known = existing.as_ref().and_then(|cluster| cluster.directory(&config));
        if known == Some(unused.directory()) || (may_found && unused.fits(&config)) {
            return Ok(config);
        }
        check_new_node(&config)?;
        tracing::info!("{} has never had an entry, and is made anew", path.display());
        unused.clear()?;
    }
    if may_found && (config.join || !unused::must_join(path)) {
        return Ok(config);
    }
    ensure!(
        config.peers.len() > 1,
        "the data directory {} waits to join a cluster: name its nodes with --peers, or empty the \
         directory to found a new one",
        path.display()
    );
    unused::set_must_join(path, &config.peers)
        .with_context(|| format!("can't write {}/nodes.json", path.display()))?;
    wait_for_id(config, dialer, existing, keep_waiting)
}

/// Asks the other nodes for an existing cluster. A node that might found one waits until a
/// cluster is found or the first node in `--peers` answers.
fn find(
    config: &Config,
    dialer: &Dialer,
    mut keep_waiting: impl FnMut() -> bool,
) -> Result<Option<Existing>> {
    let first = config.peers.first().filter(|first| first.node != config.node_id);
    let waits = config.waits_for_first_peer && !unused::must_join(&config.data_dir);
    let mut logged = String::new();
    loop {
        let existing = ask_others(config, dialer);
        if existing.is_some() || !waits {
            return Ok(existing);
        }
        let Some(first) = first else { return Ok(None) };
        let why = match open(config, dialer, first) {
            Ok(node) if was_formed_by_peers(&node.hello, config) => return Ok(None),
            Ok(_) => "it was started with other --peers, and doesn't serve yet".to_owned(),
            Err(why) => format!("{why:#}"),
        };
        if why != logged {
            tracing::info!(
                "waits for node {first}: {why}. That node may have a cluster already. If it has \
                 none, --wait-for-first-peer=false founds one without it"
            );
            logged = why;
        }
        ensure!(keep_waiting(), "stopped before it has joined the cluster");
        std::thread::sleep(PAUSE);
    }
}

fn was_formed_by_peers(hello: &Hello, config: &Config) -> bool {
    hello.formed.iter().eq(config.peers.iter().map(|peer| &peer.node))
}

fn open(config: &Config, dialer: &Dialer, peer: &Peer) -> Result<NodeConnection> {
    let cluster_id = config.cluster_id.as_deref().unwrap_or_default();
    NodeConnection::open_by(dialer, &peer.host, peer.port, cluster_id, TIMEOUT)
}

fn wait_for_id(
    config: Config,
    dialer: &Dialer,
    mut existing: Option<Existing>,
    mut keep_waiting: impl FnMut() -> bool,
) -> Result<Config> {
    let mut logged = String::new();
    loop {
        let identity = match &existing {
            Some(cluster) => match cluster.hello.levels.current.check_floor() {
                Ok(()) => successor::identity(&config, &cluster.layout)?,
                Err(why) => Identity::NotYet(why),
            },
            None => Identity::NotYet(format!(
                "an earlier start has found it, and none of its nodes serves. If it is gone for \
                 good, empty {} to found a new one",
                config.data_dir.display()
            )),
        };
        match identity {
            Identity::Own => return Ok(Config { join: true, ..config }),
            Identity::New(id) => {
                let old = config.node_id;
                tracing::info!("node {old} was removed: this one replaces it as node {id}");
                return Ok(config.as_successor(id));
            }
            Identity::NotYet(why) if why != logged => {
                tracing::info!("waits to join the cluster: {why}");
                logged = why;
            }
            Identity::NotYet(_) => {}
        }
        if !keep_waiting() {
            bail!("stopped before it has joined the cluster");
        }
        std::thread::sleep(PAUSE);
        let both = existing.into_iter().chain(ask_others(&config, dialer));
        existing = both.max_by_key(|cluster| cluster.layout.epoch);
    }
}

/// Asks all other nodes at the same time, and returns the answer with the newest layout. The nodes
/// of a cluster that is still forming have no layout.
fn ask_others(config: &Config, dialer: &Dialer) -> Option<Existing> {
    let ask = |peer: &Peer| {
        let mut node = open(config, dialer, peer).ok()?;
        let layout = wire::layout(&node.ask(&Request::Layout).ok()?).ok()??;
        Some(Existing { hello: node.hello, layout })
    };
    std::thread::scope(|scope| {
        let others = config.peers.iter().filter(|peer| peer.node != config.node_id);
        let asking =
            others.flat_map(|peer| std::thread::Builder::new().spawn_scoped(scope, || ask(peer)));
        let answers = Vec::from_iter(asking).into_iter().filter_map(|thread| thread.join().ok()?);
        answers.max_by_key(|cluster| cluster.layout.epoch)
    })
}
