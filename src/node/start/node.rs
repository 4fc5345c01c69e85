//! The process of a node. It starts the shards, reports when they serve, and stops them.
//!
//! The main thread starts everything and then waits for events. Signals are blocked in every thread
//! except one, which does nothing but wait for them. Shard threads are never joined. Once
//! everything is on disk the process ends, which is the only clean-up that can't hang.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::socket::{Backlog, listen};

use super::repair_at_start::{AtStart, repair_at_start};
use super::{founding, join, journals_in_use};
use crate::access::{self, NodeSecurity, exposure};
use crate::backup::first_start::check_first_start;
use crate::bucket::link::NodeBucket;
use crate::bucket::maintenance;
use crate::cache::{self, CacheBounds, ShardCache};
use crate::config::listeners::Listener;
use crate::config::peers::Peer;
use crate::config::settling::Settling;
use crate::config::{ByteSize, Config, CpuPlacement, RestConfig, Timings};
use crate::data_dir::unused::Unused;
use crate::data_dir::{DataDir, known_nodes, random, read_facts, second_cluster, vote_copies};
use crate::disk::journal_files::{Durability, JournalFiles};
use crate::disk::ring::Ring;
use crate::disk::segment_files::FileHelper;
use crate::disk::segment_source::DirSource;
use crate::disk::{disk_room, sync_probe};
use crate::driver::mesh::receive_mail;
use crate::driver::shard_io::ShardIo;
use crate::driver::{Milestone, drive};
use crate::http::{StopNotice, StopOrder};
use crate::mail::{Mailbox, ShardMail};
use crate::metrics::{self, NodeFacts};
use crate::net::listener::{BoundSockets, accept_clients, bind_all};
use crate::net::shared_port::SharedPort;
use crate::net::wildcard;
use crate::os::clock::Clock;
use crate::os::executor::{RUNTIME, choose_io, spawn_local, start_executor};
use crate::os::systemd::tell_started;
use crate::os::{channel, host, logging, program};
use crate::registry::{Schemas, ShardSchemas};
use hutong_core::journal::source::GroupFiles;
use hutong_core::metadata::placement::REPLICAS_DEFAULT;
use hutong_core::shard::boundary::access::AccessConfig;
use hutong_core::shard::boundary::bucket::BucketState;
use hutong_core::shard::{Endpoint, Endpoints, NodeAddress, Shard, ShardConfig};
use hutong_protocol::limits::{CHECKPOINT_JOURNAL_BYTES, PRODUCER_EPOCH_MAX};
use hutong_protocol::model::ids::{ListenerId, NodeId, ShardId, shard_of_group};
use hutong_protocol::security::names::Protocol;

/// How long the HTTP ports may take after a signal, and how often the main thread looks at them.
const PORTS_TIMEOUT: Duration = Duration::from_secs(3);
const PORTS_PAUSE: Duration = Duration::from_millis(1);
/// How long the shards may take after that until everything is on disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// How many segments a busy journal has on top of its part of `--journal-bytes`: the one being
/// written, those made ahead, and recycled segments.
const RING_SEGMENTS: u64 = 5;

/// A second signal within this time counts as the same one.
const SIGNAL_PAUSE: Duration = Duration::from_secs(1);

/// The events for which the main thread waits.
enum MainEvent {
    Shard(ShardId, Milestone),
    Signal(Signal),
}

/// Everything that a shard's thread needs to start.
struct ShardStart {
    config: ShardConfig,
    groups: Vec<GroupFiles>,
    data_dir: std::path::PathBuf,
    durability: Durability,
    connections_max: usize,
    timings: Timings,
    clock: Clock,
    /// The sockets of each listener.
    sockets: Vec<Vec<OwnedFd>>,
    /// For each listener whose shards share one port, this shard's handle of that port.
    ports: Vec<Option<SharedPort>>,
    mail: channel::Receiver<ShardMail>,
    mailboxes: Vec<Mailbox>,
    helper: FileHelper,
    cache: ShardCache,
    bucket: Option<NodeBucket>,
    schemas: Schemas,
    security: NodeSecurity,
    events: flume::Sender<MainEvent>,
    /// This channel is disconnected when the node must stop. It ends the repairs of a shard that
    /// isn't open yet.
    running: flume::Receiver<Infallible>,
}

/// A node whose shards were started. They may not serve yet.
#[derive(Debug)]
pub struct Started {
    pub facts: NodeFacts,
    /// For each listener, the addresses to which shard 0 is bound.
    pub bound: Vec<Vec<SocketAddr>>,
    /// The port for records over HTTP, if the node has one.
    pub rest: Option<TcpListener>,
    /// The port of the schema registry, if the node has one.
    pub registry: Option<TcpListener>,
    /// Tells the HTTP ports that the node stops.
    pub stop: StopNotice,
}

/// Runs a node until it is told to stop. `beside` may start threads that run beside it.
///
/// # Errors
/// A message that says why it could not start or continue.
pub fn run(asked: &Config, beside: impl FnOnce(Started)) -> Result<()> {
    // Signals must be blocked before any thread starts, since threads inherit the signal mask.
    let signals = block_signals()?;
    logging::end_process_on_panic();
    host::keep_freed_memory(asked.limits.allocator_kept_bytes(), asked.bucket.is_some());
    host::fit_heaps_to_address_space();
    logging::start_thread().context("can't start the thread for the log")?;
    host::raise_open_files();
    choose_io(asked.io)?;
    // If `hutong.json` can't be read, `DataDir::open` reports the error later.
    let asked = match read_facts(&asked.data_dir) {
        Ok(Some(facts)) if facts.started_as == Some(asked.node_id.0) => {
            asked.as_successor(NodeId(facts.node_id))
        }
        _ => asked.clone(),
    };
    let lacks_facts = matches!(read_facts(&asked.data_dir), Ok(None));
    if lacks_facts {
        asked.check_new_level()?;
    }
    // Certificates and the bucket are checked first, so that a mistake in them leaves no new data
    // directory behind.
    let security = NodeSecurity::start(&with_stored_shards(&asked))?;
    let bucket = NodeBucket::open(&asked, lacks_facts)?;
    let (events, inbox) = flume::unbounded();
    start_signals(signals, events.clone(), security.clone())?;
    let keep_waiting = || {
        tell_started();
        inbox.is_empty()
    };
    let mut asked = founding::decide(asked, &security.tls, keep_waiting)?;
    let config = &with_stored_shards(&asked);
    let ask = |config: &Config| {
        tell_started();
        join::ask_to_join(config, &security.tls, || !inbox.is_empty())
    };
    let path = &config.data_dir;
    let is_new = matches!(read_facts(path), Ok(None)) || Unused::lock(path).is_some();
    let opened = DataDir::open(config, ask)?;
    // The data directory is never dropped. Its lock must outlive every thread that writes, and
    // those threads end with the process.
    let dir: &DataDir = Box::leak(Box::new(opened));
    tracing::info!("release {}, on {RUNTIME}", program::name());
    if dir.known_nodes().is_none() && dir.facts().is_alone(None) {
        // This node is a cluster of its own. The other nodes in `--peers` are ignored until an
        // operator adds them.
        asked.peers.retain(|peer| peer.node == config.node_id);
    }
    if is_new {
        journals_in_use::decide(&mut asked, dir);
    }
    asked.settling.fit_disk(disk_room::capacity(dir.path()));
    journals_in_use::find_room(&mut asked, dir)?;
    let config = &fit_limits(&asked, dir)?;
    check_first_start(dir, config, &security.tls)?;
    let bound_sockets = bind_listeners(config)?;
    let first = bound_sockets[0].addresses[0];
    let bound = bound_sockets.iter().map(|bound| bound.addresses.clone()).collect();
    let metrics = config.metrics.map(metrics::bind).transpose()?;
    let rest = config.rest.as_ref().map_or(Ok(None), bind_rest)?;
    let registry = config.registry.as_ref().map_or(Ok(None), bind_rest)?;
    sync_probe::check_block_size(dir.path())?;
    let (durability, how) = sync_probe::choose(config.journal_sync, dir.path());
    tracing::info!("records are flushed to the disk {how}");
    tell_of_peers(config, dir);
    exposure::report(&security.exposure, dir.path());
    let (running, until_dropped) = flume::bounded(0);
    let links = (&security, bucket);
    let facts =
        start_shards(config, dir, bound_sockets, durability, links, &events, &until_dropped)?;
    maintenance::start(&facts, config)?;
    let mailboxes = facts.shards.clone();
    if let Some((listener, address)) = metrics {
        metrics::start(listener, facts.clone())?;
        tracing::info!("metrics at http://{address}/metrics");
    }
    let (ports, stop) = StopOrder::new();
    beside(Started { facts, bound, rest, registry, stop });
    let ended = wait(config, &inbox, &mailboxes, first, running, ports);
    security.helpers.flush();
    ended
}

/// The settings with the number of shards that the data directory has, or will get.
fn with_stored_shards(asked: &Config) -> Config {
    asked.with_shards(match read_facts(&asked.data_dir) {
        Ok(Some(facts)) => facts.shards,
        _ => asked.shards_of_new_dir(),
    })
}

/// Returns the settings for this data directory under the limits of the container, and logs them.
fn fit_limits(asked: &Config, dir: &DataDir) -> Result<Config> {
    let mut config = asked.with_shards(dir.facts().shards);
    let is_alone = dir.facts().is_alone(dir.known_nodes());
    // A node that has just joined has yet to get its groups, and so has one with more shards.
    let expected = match is_alone {
        true if config.room.is_fixed => 1,
        true => usize::from(config.shards),
        false => REPLICAS_DEFAULT * usize::from(config.shards),
    };
    match config.fit_memory(dir.groups_here()?.len().max(expected), is_alone) {
        Ok(Some(line)) => tracing::info!("{line}"),
        Ok(None) => {}
        Err(warning) => tracing::warn!("{warning}"),
    }
    config.fit_machine(cache::machine_bytes());
    if !config.memory.has_huge_pages {
        host::refuse_huge_pages();
    }
    tell_of_journals(ring_of(&config, dir), dir.groups_here()?.len());
    Ok(config)
}

/// The sizes that bound the node's segments, including the recycled ones.
fn ring_of(config: &Config, dir: &DataDir) -> Ring {
    let Settling { journal_bytes, disk_bytes, .. } = config.settling;
    Ring { segment_bytes: dir.facts().segment_bytes, journal_bytes, disk_bytes }
}

/// Logs how much of the disk the journals take.
fn tell_of_journals(ring: Ring, journals: usize) {
    let sizes = ring.sizes(journals);
    let segment = ring.segment_bytes;
    let mib = |bytes: u64| ByteSize(bytes >> 20 << 20);
    let least = journals as u64 * segment;
    match sizes.ahead_max {
        Some(ahead) => tracing::info!(
            "journals (write-ahead logs): {journals}. The disk has only {}, so each uses files of \
             up to {}, and reserves at most {} in advance",
            mib(ring.disk_bytes),
            mib(sizes.segment_limit),
            mib(ahead)
        ),
        None => tracing::info!(
            "journals (write-ahead logs): {journals}, in files of {}. They take at least {} of the \
             disk, and up to {} under load",
            ByteSize(segment),
            ByteSize(least),
            ByteSize(ring.journal_bytes.max(least).saturating_add(RING_SEGMENTS * least))
        ),
    }
}

/// Binds the sockets of all listeners, and logs what the ready line doesn't say of them.
fn bind_listeners(config: &Config) -> Result<Vec<BoundSockets>> {
    let mut all = Vec::new();
    for (number, listener) in config.listeners.iter().enumerate() {
        let bound_sockets = bind_all(&listener.reach.listen, listener.reach.ports(config.shards));
        let bound_sockets = bound_sockets.and_then(|sockets| sockets.shared_by(config.shards));
        let bound_sockets = match config.listeners.len() {
            1 => bound_sockets?,
            _ => bound_sockets.with_context(|| format!("the listener {}", listener.name))?,
        };
        let others: Vec<String> =
            bound_sockets.addresses.iter().map(SocketAddr::to_string).collect();
        if listener.protocol != Protocol::Plaintext {
            let name = &listener.name;
            let protocol = listener.protocol.name();
            tracing::info!("listener {name} at {} with {protocol}", others.join(", "));
        } else if number > 0 {
            tracing::info!("listener {} at {}", listener.name, others.join(", "));
        } else if others.len() > 1 {
            tracing::info!("listens on {}, too", others[1..].join(", "));
        }
        all.push(bound_sockets);
    }
    Ok(all)
}

/// Binds the port of a REST API. Tests run many nodes with `--dev`, so that port may fail.
fn bind_rest(rest: &RestConfig) -> Result<Option<TcpListener>> {
    let address = rest.address;
    let name = rest.api.name();
    let what = rest.api.words();
    let cure = format!("Choose another address with --{name}");
    // The standard library lets only 128 connections wait, and a burst of callers has more.
    let widen = |port: TcpListener| Ok(listen(&port, Backlog::MAXCONN).map(|()| port)?);
    match wildcard::listen(address).and_then(widen) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if rest.is_implied => {
            let what = what.trim_start_matches("the ");
            tracing::warn!("no {what} at {address}: {error}. {cure}, or give --no-{name}");
            Ok(None)
        }
        Err(error) => bail!("can't serve {what} at {address}: {error}. {cure}"),
    }
}

/// The addresses that clients are told. The system may have chosen the ports.
fn endpoints(config: &Config, bound_sockets: &[BoundSockets]) -> Endpoints {
    let told =
        config.listeners.iter().zip(bound_sockets).map(|(listener, bound_sockets)| Endpoint {
            listener: listener.name.clone(),
            host: listener.reach.advertise_host.clone(),
            port: listener.reach.advertise_port.unwrap_or(bound_sockets.addresses[0].port()),
        });
    Endpoints::new(told.collect()).expect("the settings were checked")
}

/// Logs the nodes for which this one has to wait.
fn tell_of_peers(config: &Config, dir: &DataDir) {
    let peer = |address: &NodeAddress| Peer {
        node: address.node,
        host: address.host.clone(),
        port: address.port,
    };
    // Nodes may have joined and left since the cluster was formed.
    let peers: Vec<Peer> = match dir.known_nodes() {
        Some(known) => known.iter().map(peer).collect(),
        None => config.peers.clone(),
    };
    let nodes = Vec::from_iter(peers.iter().map(Peer::to_string));
    if nodes.len() < 2 {
        return;
    }
    // `systemctl start` must not wait for other machines.
    tell_started();
    // A removed node hears from the others why it can't serve.
    if !peers.iter().any(|peer| peer.node == config.node_id) {
        return;
    }
    tracing::info!(
        "node {} of the cluster {}: {}; it serves once a majority of them runs",
        config.node_id,
        dir.facts().cluster_id,
        nodes.join(", ")
    );
    if nodes.len() == 2 {
        tracing::warn!(
            "a cluster of two nodes stops when either is gone, since one is no majority: form it \
             of three"
        );
    }
}

fn start_shards(
    config: &Config,
    dir: &DataDir,
    bound_sockets: Vec<BoundSockets>,
    durability: Durability,
    (security, bucket): (&NodeSecurity, Option<NodeBucket>),
    events: &flume::Sender<MainEvent>,
    running: &flume::Receiver<Infallible>,
) -> Result<NodeFacts> {
    let helper = FileHelper::start(dir.path(), ring_of(config, dir), config.disk_limits)
        .context("can't start the file threads")?;
    let clock = Clock::start();
    let (mailboxes, mails): (Vec<_>, Vec<_>) =
        (0..config.shards).map(|_| channel::unbounded()).unzip();
    let schemas = Schemas::new(mailboxes.clone(), config.limits.port_memory().parsed_schemas);
    let bounds = CacheBounds::of(config);
    if let Some(line) = bounds.describe(config) {
        tracing::info!("{line}");
    }
    let caches = cache::start(bounds, &mailboxes);
    let mut caches = caches.context("can't start the threads for the journal cache")?.into_iter();
    let endpoints = endpoints(config, &bound_sockets);
    let mut sockets: Vec<_> =
        bound_sockets.into_iter().map(|bound_sockets| bound_sockets.sockets.into_iter()).collect();
    let shared =
        |listener: &Listener| SharedPort::of_shards(&listener.reach.advertise_host, config.shards);
    let mut ports: Vec<_> = config.listeners.iter().map(shared).map(Vec::into_iter).collect();
    for (shard, (mail, access)) in mails.into_iter().zip(access::of_shards(config)?).enumerate() {
        let shard = ShardId(shard as u16);
        let start = ShardStart {
            config: shard_config(config, dir, shard, endpoints.clone(), access)?,
            groups: groups_of(config, dir, shard)?,
            data_dir: dir.path().to_path_buf(),
            durability,
            connections_max: config.connections_max as usize,
            timings: config.timings,
            clock,
            sockets: sockets.iter_mut().filter_map(Iterator::next).collect(),
            ports: ports.iter_mut().map(Iterator::next).collect(),
            mail,
            mailboxes: mailboxes.clone(),
            helper: helper.clone(),
            cache: caches.next().unwrap_or_default(),
            bucket: bucket.clone(),
            schemas: schemas.clone(),
            security: security.clone(),
            events: events.clone(),
            running: running.clone(),
        };
        start_shard(&config.cpus, start)?;
    }
    Ok(NodeFacts {
        node: config.node_id.0,
        data_dir: dir.path().to_path_buf(),
        shards: mailboxes,
        security: security.clone(),
        disk: helper.budget,
        bucket,
        schemas,
    })
}

fn start_shard(cpus: &CpuPlacement, start: ShardStart) -> Result<()> {
    let shard = start.config.shard;
    let cpu = match cpus {
        CpuPlacement::Pinned(cpus) => Some(cpus[usize::from(shard.0)]),
        CpuPlacement::Unpinned => None,
    };
    let name = format!("shard-{shard}");
    start_executor(&name, cpu, move || run_shard(start))
        .with_context(|| format!("can't start shard {shard}"))?;
    Ok(())
}

/// The main task of a shard's executor. It never returns, since the shard ends with the process.
async fn run_shard(mut start: ShardStart) {
    let shard = start.config.shard;
    let (core, end) = match open_shard(&mut start) {
        Ok(core) => (core, Milestone::Stopped),
        Err(reason) => (None, Milestone::Fatal(reason)),
    };
    let Some(core) = core else {
        let _ = start.events.send(MainEvent::Shard(shard, end));
        return futures_lite::future::pending().await;
    };
    let events = start.events;
    let io = ShardIo::new(
        shard,
        start.clock,
        start.connections_max,
        &start.config.memory,
        JournalFiles::new(&start.data_dir, start.durability),
        start.helper,
        start.mailboxes,
    );
    io.timings.set(start.timings);
    io.bucket.replace(start.bucket);
    io.schemas.replace(Some(ShardSchemas::new(start.schemas)));
    io.cache.replace(start.cache);
    io.secure(start.security.tls, start.security.helpers);
    spawn_local(receive_mail(io.clone(), start.mail)).detach();
    // Connections are accepted before the shard can serve, because the shard may need other nodes
    // to get ready, and those use the same sockets. Clients have to wait.
    for ((listener, sockets), port) in (0..).map(ListenerId).zip(start.sockets).zip(start.ports) {
        match port {
            Some(port) => port.accept_clients(&io, listener, sockets),
            None => accept_clients(&io, listener, sockets),
        }
    }
    drive(io, core, move |milestone| {
        let _ = events.send(MainEvent::Shard(shard, milestone));
    })
    .await;
    futures_lite::future::pending().await
}

/// Recovers a shard's groups. Damaged entries are fetched from other nodes, if there are any.
/// Returns `None` if the node must stop before that is done.
fn open_shard(start: &mut ShardStart) -> Result<Option<Shard>, String> {
    let ShardStart { config, groups, data_dir, clock, sockets, running, security, .. } = start;
    loop {
        let mut source = DirSource::new(data_dir);
        let opened = Shard::open(config.clone(), groups.clone(), &mut source, clock.now());
        if opened.is_ok() {
            vote_copies::catch_up(data_dir, groups);
            return opened.map(Some);
        }
        match repair_at_start(config, &security.tls, groups, data_dir, sockets, running) {
            AtStart::AsItWas => return opened.map(Some),
            AtStart::Repaired => {}
            AtStart::Stopping => return Ok(None),
        }
    }
}

fn shard_config(
    config: &Config,
    dir: &DataDir,
    shard: ShardId,
    endpoints: Endpoints,
    access: AccessConfig,
) -> Result<ShardConfig> {
    let shards = usize::from(config.shards);
    let known = dir.known_nodes().unwrap_or_default();
    let first = endpoints.first();
    let own = Peer { node: config.node_id, host: first.host.clone(), port: first.port };
    let (nodes, elsewhere) = known_nodes::where_to_look(known, &config.peers, own);
    Ok(ShardConfig {
        node: config.node_id,
        shard,
        shards: config.shards,
        groups: dir.facts().groups,
        room: config.room,
        cluster_id: dir.facts().cluster_id.clone(),
        is_cluster_named: config.cluster_id.is_some(),
        formed: dir.facts().formed(),
        nodes,
        elsewhere,
        directory: dir.facts().directory,
        endpoints,
        rack: config.rack.clone(),
        origin: dir.facts().origin.unwrap_or(0),
        ages: crate::data_dir::ages::read(dir.path())?,
        data_directory: config.data_dir.display().to_string(),
        segment_bytes: dir.facts().segment_bytes,
        journal_cache_bytes: config.recent_cache_bytes(),
        memory: config.memory,
        journal_bytes: config.settling.journal_bytes / u64::from(config.shards),
        disk_bytes: config.settling.disk_bytes / u64::from(config.shards),
        first_settings: config.first_settings.clone(),
        producer_epoch_max: PRODUCER_EPOCH_MAX,
        compaction_keys: config.settling.compaction_keys,
        slice_items: hutong_protocol::limits::SLICE_ITEMS,
        bucket: if config.bucket.is_some() { BucketState::Unproven } else { BucketState::None },
        scrub_bytes_per_second: config.scrub_bytes_per_second.div_ceil(u64::from(config.shards)),
        checkpoint_bytes: CHECKPOINT_JOURNAL_BYTES,
        retention_interval: config.timings.retention,
        is_frozen: config.is_frozen,
        auto_create_topics: config.auto_create_topics,
        default_partitions: config.default_partitions,
        initial_rebalance_delay_ms: config.initial_rebalance_delay_ms,
        connections_max_idle: config.connections_max_idle,
        connections_max: (config.connections_max as usize)
            .min(host::descriptors_for_clients(shards) as usize / shards),
        seed: u64::from_ne_bytes(random()?),
        release: program::release(),
        formed_level: dir.facts().formed_level(),
        marked_level: dir.facts().level(),
        access,
    })
}

fn groups_of(config: &Config, dir: &DataDir, shard: ShardId) -> Result<Vec<GroupFiles>> {
    dir.groups_here()?
        .into_iter()
        .filter(|group| shard_of_group(*group, config.shards) == shard)
        .map(|group| dir.group_files(group))
        .collect()
}

/// Waits until all shards have stopped. Meanwhile prints the ready line, and tells the shards to
/// stop when a signal comes.
fn wait(
    config: &Config,
    inbox: &flume::Receiver<MainEvent>,
    mailboxes: &[Mailbox],
    first: SocketAddr,
    until_stop: flume::Sender<Infallible>,
    ports: StopOrder,
) -> Result<()> {
    let mut until_stop = Some(until_stop);
    let mut ready = 0;
    let mut running = mailboxes.len();
    let mut signalled: Option<Instant> = None;
    let mut stop_by: Option<Instant> = None;
    while running > 0 {
        // The ports need the shards to finish the writes that they have received.
        let are_ports_done = |at: Instant| ports.is_carried_out() || at.elapsed() >= PORTS_TIMEOUT;
        if stop_by.is_none() && signalled.is_some_and(are_ports_done) {
            stop_by = Some(Instant::now() + STOP_TIMEOUT);
            drop(until_stop.take());
            for mailbox in mailboxes {
                let _ = mailbox.unbounded_send(ShardMail::Shutdown);
            }
        }
        let event = match (stop_by, signalled) {
            (None, None) => inbox.recv().map_err(|_| anyhow!("all threads are gone"))?,
            (None, Some(_)) => match inbox.recv_timeout(PORTS_PAUSE) {
                Ok(event) => event,
                Err(_) => continue,
            },
            (Some(by), _) => match inbox.recv_deadline(by) {
                Ok(event) => event,
                Err(_) => bail!(
                    "{running} of {} shards were not done within {STOP_TIMEOUT:?}; what was \
                     acknowledged is on disk, unless its acks asked for less",
                    mailboxes.len()
                ),
            },
        };
        match event {
            MainEvent::Shard(_, Milestone::Ready) => {
                ready += 1;
                if ready == mailboxes.len() {
                    logging::say(&ready_line(config, first));
                    tell_started();
                }
            }
            MainEvent::Shard(_, Milestone::Stopped) => running -= 1,
            MainEvent::Shard(shard, Milestone::Fatal(reason)) => bail!("shard {shard}: {reason}"),
            MainEvent::Shard(shard, Milestone::SecondCluster(reason)) => {
                second_cluster::note(&config.data_dir, &reason);
                bail!("shard {shard}: {reason}");
            }
            MainEvent::Signal(signal) if signalled.is_some() => {
                // Some supervisors send the signal twice, to the process and to its process group.
                if signalled.is_some_and(|at| at.elapsed() > SIGNAL_PAUSE) {
                    bail!("{signal} again: stopped at once");
                }
            }
            MainEvent::Signal(signal) => {
                tracing::info!("{signal}: stopping");
                signalled = Some(Instant::now());
                ports.give();
            }
        }
    }
    tracing::info!("stopped: all is on disk");
    Ok(())
}

fn ready_line(config: &Config, first: SocketAddr) -> String {
    let shards = config.shards;
    let last = first.port() + (shards - 1);
    let ports = if shards == 1 { first.to_string() } else { format!("{first}-{last}") };
    format!(
        "hutong ready: node {}, {shards} {} at {ports}, data in {}",
        config.node_id,
        if shards == 1 { "shard" } else { "shards" },
        config.data_dir.display()
    )
}

/// Blocks SIGTERM, SIGINT and SIGHUP in this thread and those it starts. They wait until a thread
/// asks for them.
fn block_signals() -> Result<SigSet> {
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    signals.thread_block().context("can't block signals")?;
    Ok(signals)
}

fn start_signals(
    signals: SigSet,
    events: flume::Sender<MainEvent>,
    security: NodeSecurity,
) -> Result<()> {
    let had_terminal = std::io::stderr().is_terminal();
    std::thread::Builder::new()
        .name("signals".to_string())
        .spawn(move || {
            while let Ok(signal) = signals.wait() {
                // A node stops when its terminal is closed. Any other SIGHUP asks for a reload.
                let is_hung_up = had_terminal && !std::io::stderr().is_terminal();
                if signal == Signal::SIGHUP && !is_hung_up {
                    security.reload();
                    tracing::info!("SIGHUP: opening certificates, keys and the audit log again");
                } else if events.send(MainEvent::Signal(signal)).is_err() {
                    return;
                }
            }
        })
        .context("can't start the signal thread")?;
    Ok(())
}
