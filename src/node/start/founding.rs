//! Decides whether a node with an empty data directory founds a cluster, or joins one.
//!
//! Nodes with empty directories can be a majority of their `--peers`. If their cluster exists
//! already, they would found a second one with the same id. So a node first waits until all others
//! have answered, since any of them may have the cluster. A node without `--peers` has nobody to
//! ask. It listens for a moment, since the nodes of an existing cluster would dial it. If those are
//! away, a later handshake with one of them ends the new node (`shard/peers/founder`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, bail, ensure};

use super::answer_while_empty::EmptyPort;
use super::successor::{self, JoiningId};
use crate::config::Config;
use crate::config::peers::Peer;
use crate::config::security::exposure::check_new_node;
use crate::data_dir::unused::{self, Unused};
use crate::data_dir::{read_facts, second_cluster};
use crate::net::node_connection::{Dialer, NodeConnection};
use hutong_core::metadata::layout::Layout;
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::peers::wire::{self, Request};
use hutong_protocol::model::release::FeatureLevel;
use hutong_tls::NodeTls;

/// How long to wait for one node's answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before the other nodes are asked again whether a cluster exists.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a node without `--peers` listens for an existing cluster. A node that misses another
/// one dials it at least every two seconds.
const LISTENING: Duration = Duration::from_secs(3);

/// An existing cluster with this node's cluster id, as one of its nodes describes it.
struct Existing {
    hello: Hello,
    layout: Layout,
}

/// Another node's answer to the question whether it has a cluster.
enum FoundingAnswer {
    Cluster(Box<Existing>),
    /// The node has no layout, and was started to found a cluster with the same nodes.
    Founder,
    /// The node may have a cluster. The text says why that isn't known.
    Unclear(String),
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
    tls: &NodeTls,
    mut keep_waiting: impl FnMut() -> bool,
) -> Result<Config> {
    let path = &config.data_dir.clone();
    let unused = Unused::lock(path);
    if unused.is_none() && !matches!(read_facts(path), Ok(None)) {
        second_cluster::check(path)?;
        return Ok(config);
    }
    if unused.is_none() {
        // Nothing is written before this check, so the next try is a first start, too.
        check_new_node(&config)?;
    }
    let existing = find(&config, tls, &mut keep_waiting)?;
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
    wait_for_id(config, &tls.dialer(), existing, keep_waiting)
}

/// Looks for an existing cluster. A node that might found one waits until a cluster is found, or
/// until all other nodes have answered that they have none.
fn find(
    config: &Config,
    tls: &NodeTls,
    mut keep_waiting: impl FnMut() -> bool,
) -> Result<Option<Existing>> {
    let may_found = !config.join && !unused::must_join(&config.data_dir);
    if !may_found || !config.waits_for_peers {
        return Ok(newest(ask_others(config, &tls.dialer())));
    }
    if config.peers.len() < 2 {
        return listen_for_cluster(config, tls, keep_waiting).map(|()| None);
    }
    let _port = EmptyPort::open(config, tls)?;
    let mut logged = BTreeSet::new();
    loop {
        let answers = ask_others(config, &tls.dialer());
        let unclear = others(config).zip(&answers).filter_map(|(peer, answer)| match answer {
            FoundingAnswer::Unclear(why) => Some(format!("{peer}: {why}")),
            FoundingAnswer::Cluster(_) | FoundingAnswer::Founder => None,
        });
        let unclear = BTreeSet::from_iter(unclear);
        let existing = newest(answers);
        if existing.is_some() || unclear.is_empty() {
            return Ok(existing);
        }
        for node in unclear.difference(&logged) {
            tracing::info!(
                "waits for node {node}. That node may have a cluster already, so check \
                 --cluster-id and --peers. If it has none, --wait-for-peers=false founds one \
                 without it"
            );
        }
        logged = unclear;
        ensure!(keep_waiting(), "stopped before it has joined the cluster");
        std::thread::sleep(PAUSE);
    }
}

/// Fails if a node of the same cluster id dials this one, which is about to found a cluster alone.
fn listen_for_cluster(
    config: &Config,
    tls: &NodeTls,
    mut keep_waiting: impl FnMut() -> bool,
) -> Result<()> {
    // No other node can have a random cluster id, or know a port that the system has yet to choose.
    let has_port = config.listeners[0].reach.listen.iter().all(|address| address.port() != 0);
    let Some(cluster) = config.cluster_id.as_ref().filter(|_| has_port && !config.ephemeral) else {
        return Ok(());
    };
    let port = EmptyPort::open(config, tls)?;
    tracing::info!("listens for {LISTENING:?} whether a cluster '{cluster}' exists already");
    let until = Instant::now() + LISTENING;
    while port.caller().is_none() && Instant::now() < until {
        ensure!(keep_waiting(), "stopped before it has founded a cluster");
        std::thread::sleep(PAUSE);
    }
    let Some(caller) = port.caller() else { return Ok(()) };
    let own = config.node_id;
    bail!(
        "node {caller} has a cluster '{cluster}' with a node at this address, so this one founds \
         no second cluster. Start it with its own data directory. If that is gone, start it with a \
         new --node-id, --join and --peers, and run 'hutong cluster remove {own}' and 'hutong \
         cluster add' at node {caller}"
    )
}

fn was_formed_by_peers(hello: &Hello, config: &Config) -> bool {
    hello.formed.iter().eq(config.peers.iter().map(|peer| &peer.node))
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
                Err(why) => JoiningId::NotYet(why),
            },
            None => JoiningId::NotYet(format!(
                "an earlier start has found it, and none of its nodes serves. If it is gone for \
                 good, empty {} to found a new one",
                config.data_dir.display()
            )),
        };
        match identity {
            JoiningId::Own => return Ok(Config { join: true, ..config }),
            JoiningId::New(id) => {
                let old = config.node_id;
                tracing::info!("node {old} was removed: this one replaces it as node {id}");
                return Ok(config.as_successor(id));
            }
            JoiningId::NotYet(why) if why != logged => {
                tracing::info!("waits to join the cluster: {why}");
                logged = why;
            }
            JoiningId::NotYet(_) => {}
        }
        ensure!(keep_waiting(), "stopped before it has joined the cluster");
        std::thread::sleep(PAUSE);
        let both = existing.into_iter().chain(newest(ask_others(&config, dialer)));
        existing = both.max_by_key(|cluster| cluster.layout.epoch);
    }
}

fn others(config: &Config) -> impl Iterator<Item = &Peer> {
    config.peers.iter().filter(|peer| peer.node != config.node_id)
}

/// Asks all other nodes at the same time, and returns their answers in the order of `--peers`.
fn ask_others(config: &Config, dialer: &Dialer) -> Vec<FoundingAnswer> {
    std::thread::scope(|scope| {
        let asking = others(config).map(|peer| {
            std::thread::Builder::new().spawn_scoped(scope, move || ask(config, dialer, peer))
        });
        let answers = Vec::from_iter(asking).into_iter().map(|thread| {
            thread?.join().map_err(|_| Error::msg("the thread that asks it has failed"))?
        });
        let answers = answers.map(|answer: Result<FoundingAnswer>| {
            answer.unwrap_or_else(|why| FoundingAnswer::Unclear(format!("{why:#}")))
        });
        answers.collect()
    })
}

/// Asks a node for its layout. The nodes of a cluster that is still forming have none.
fn ask(config: &Config, dialer: &Dialer, peer: &Peer) -> Result<FoundingAnswer> {
    let cluster_id = config.cluster_id.as_deref().unwrap_or_default();
    let mut node = NodeConnection::open_by(dialer, &peer.host, peer.port, cluster_id, TIMEOUT)?;
    let layout = wire::layout(&node.ask(&Request::Layout)?)?;
    let hello = node.hello;
    Ok(match layout {
        Some(layout) => FoundingAnswer::Cluster(Box::new(Existing { hello, layout })),
        None if hello.node != peer.node => {
            FoundingAnswer::Unclear(format!("node {} is there", hello.node))
        }
        None if was_formed_by_peers(&hello, config) => FoundingAnswer::Founder,
        None => FoundingAnswer::Unclear(
            "it was started with other --peers, and doesn't serve yet".into(),
        ),
    })
}

/// The cluster with the newest layout among these answers.
fn newest(answers: Vec<FoundingAnswer>) -> Option<Existing> {
    let clusters = answers.into_iter().filter_map(|answer| match answer {
        FoundingAnswer::Cluster(cluster) => Some(*cluster),
        FoundingAnswer::Founder | FoundingAnswer::Unclear(_) => None,
    });
    clusters.max_by_key(|cluster| cluster.layout.epoch)
}
