//! THE CORE: everything that belongs to one CPU, without any I/O.
//!
//! [`Shard::handle`] takes events and the time, and [`Shard::advance`] does one turn.
//! [`Shard::poll_output`] returns the actions, and [`Shard::next_deadline`] says when to come back.
//! The driver and the simulator use these four functions and nothing else.
//!
//! The rules between the core and its driver are in `docs/ARCHITECTURE.md`, under "The boundary".

use std::collections::{BTreeMap, VecDeque};

use crate::journal::source::{GroupFiles, SegmentSource};
use crate::metadata::Catalog;
use crate::shard::api::admin::AdminRequests;
use crate::shard::api::consumer_groups::ConsumerGroups;
use crate::shard::api::fetch::Fetches;
use crate::shard::api::moving::Moves;
use crate::shard::api::produce::ProduceState;
use crate::shard::api::producer_ids::ProducerIds;
use crate::shard::api::random::Random;
use crate::shard::api::shares::Shares;
use crate::shard::api::transactions::Transactions;
use crate::shard::boundary::input::Input;
use crate::shard::boundary::output::Output;
use crate::shard::clients::access::Sessions;
use crate::shard::clients::access::quotas::Quotas;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::catalog_control::CatalogControl;
use crate::shard::cluster::partition_traffic::PartitionTraffic;
use crate::shard::cluster::view::ClusterView;
use crate::shard::control::catalog_lag::CatalogLag;
use crate::shard::control::confirmations::Confirmations;
use crate::shard::control::links::Links;
use crate::shard::control::reports::Reports;
use crate::shard::counters::ShardMetrics;
use crate::shard::log::append::Workspace;
use crate::shard::log::clocks::Clocks;
use crate::shard::log::entry::LogEvent;
use crate::shard::log::read_barrier::ReadBarrier;
use crate::shard::log::retention::Maintenance;
use crate::shard::peers::Peers;
use crate::shard::repair::Repairs;
use crate::shard::replication::groups::{GroupIndex, RaftGroups};
use crate::shard::start::open;
use crate::shard::turn::access::AccessMaintenance;
use crate::shard::turn::cache::CacheMaintenance;
use crate::shard::turn::layout::HostedGroups;
use crate::shard::turn::leaders::Leadership;
use crate::shard::turn::level::{LevelChanges, level_on_disk};
use crate::shard::turn::nodes::{RAFT_TICK, groups_of_shard};
use crate::shard::turn::requests::Intake;
use crate::shard::turn::serving::Serving;
use hutong_protocol::model::ids::{CATALOG_SHARD, DIALED_CONNECTION, RaftGroupId};
use hutong_protocol::model::time::{Now, Time};

pub mod api;
pub mod boundary;
pub mod clients;
pub mod cluster;
mod control;
pub mod counters;
pub mod log;
pub mod peers;
pub mod repair;
pub mod replication;
pub mod report;
pub mod restore;
pub mod start;
mod storage;
mod turn;

pub use boundary::config::{NodeAddress, ShardConfig};
pub use boundary::endpoints::{Endpoint, Endpoints};
pub use boundary::{input, message, output};

/// The part of the broker that runs on one CPU.
pub struct Shard {
    config: ShardConfig,
    cluster: ClusterView,
    groups: RaftGroups,
    control: CatalogControl,
    connections: Connections,
    sessions: Sessions,
    quotas: Quotas,
    access: AccessMaintenance,
    produce: ProduceState,
    fetches: Fetches,
    repairs: Repairs,
    /// The scheduler of each Raft group's jobs on dense files.
    settling: BTreeMap<RaftGroupId, storage::settle::Scheduler>,
    admin_requests: AdminRequests,
    producer_ids: ProducerIds,
    consumer_groups: ConsumerGroups,
    transactions: Transactions,
    shares: Shares,
    moves: Moves,
    schemas: turn::schemas::SchemaRequests,
    /// The size of this node's disk, when it was last measured.
    disk_space: Option<input::DiskSpace>,
    maintenance: Maintenance,
    early_purges: turn::trash::EarlyPurges,
    cache: CacheMaintenance,
    read_barrier: ReadBarrier,
    clocks: Clocks,
    /// Only shard 0 uses `confirmations`, `catalog_lag`, `links`, `reports`, `growth` and
    /// `balancer`.
    confirmations: Confirmations,
    catalog_lag: CatalogLag,
    links: Links,
    reports: Reports,
    growth: turn::growth::Growth,
    balancer: turn::balancer::Balancer,
    /// When this shard next reports the sizes of its groups.
    next_report: Time,
    traffic: PartitionTraffic,
    /// When this node next sends gossip to the other nodes.
    next_gossip: Time,
    time_slices: turn::time_slices::TimeSlices,
    random: Random,
    metrics: ShardMetrics,
    /// Events for the next turn, with their arrival times. The events of connections aren't here:
    /// each connection queues its own.
    inputs: VecDeque<(Now, Input)>,
    outputs: VecDeque<Output>,
    workspace: Workspace,
    /// The connections to shards of other nodes.
    peers: Peers,
    /// When Raft's clock ticks next.
    next_tick: Time,
    leadership: Leadership,
    hosted_groups: HostedGroups,
    backups: turn::admin_calls::Backups,
    level: LevelChanges,
    floor: turn::floor::FloorRise,
    options: turn::first_settings::OptionsOffer,
    serving: Serving,
    events: Vec<(GroupIndex, LogEvent)>,
    intake: Intake,
    state: State,
    /// Whether this turn has left work undone. The next turn is then due at once.
    again: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Starting,
    Serving,
    Stopping,
    Stopped,
}

impl Shard {
    /// Recovers this shard's groups from the disk. `files` must be in ascending order of groups.
    ///
    /// # Errors
    /// Names the group, segment and position of the data that can't be trusted.
    pub fn open(
        mut config: ShardConfig,
        files: Vec<GroupFiles>,
        source: &mut dyn SegmentSource,
        now: Now,
    ) -> Result<Shard, String> {
        let hosted_groups = HostedGroups::new(config.journal_cache_bytes);
        config.journal_cache_bytes /= files.len().max(1);
        let mut groups = Vec::with_capacity(files.len());
        let mut catalog = Catalog::new(config.groups, &config.formed, config.formed_level);
        let mut outputs = VecDeque::new();
        for files in &files {
            let opened = open::open_group(&config, files, source)?;
            groups.push(opened.group);
            catalog = opened.catalog.unwrap_or(catalog);
            let notes = opened.notes.into_iter();
            outputs.extend(notes.map(|(level, line)| Output::Log { level, line }));
        }
        let mut peers = Peers::new(&config, own_groups(&config, &catalog, &files), now.time);
        if config.shard == CATALOG_SHARD {
            peers.at_level(level_on_disk(&catalog, &groups));
        }
        let floor = turn::floor::FloorRise::new(&catalog, config.node, now.time);
        let scrub_seed = Random::new(config.seed).next_u64();
        Ok(Shard {
            cluster: ClusterView::new(&config),
            groups: RaftGroups::new(config.shard, config.shards, groups),
            control: CatalogControl::new(catalog),
            connections: Connections::new(config.connections_max_idle),
            sessions: Sessions::new(&config.access),
            quotas: Quotas::default(),
            access: AccessMaintenance::default(),
            produce: ProduceState::default(),
            fetches: Fetches::new(&config.memory, config.seed ^ now.wallclock.0 as u64),
            repairs: Repairs::new(config.scrub_bytes_per_second, scrub_seed, now.time),
            settling: BTreeMap::new(),
            admin_requests: AdminRequests::default(),
            producer_ids: ProducerIds::new(config.seed),
            consumer_groups: ConsumerGroups::default(),
            transactions: Transactions::default(),
            shares: Shares::new(),
            moves: Moves::default(),
            schemas: Default::default(),
            disk_space: None,
            maintenance: Maintenance::new(now.time, config.retention_interval),
            early_purges: turn::trash::EarlyPurges::default(),
            cache: CacheMaintenance::new(now.time),
            read_barrier: ReadBarrier::new(&config, now.time),
            clocks: Clocks::default(),
            confirmations: Confirmations::default(),
            catalog_lag: CatalogLag::default(),
            links: Links::default(),
            reports: Reports::new(config.segment_bytes),
            growth: Default::default(),
            balancer: Default::default(),
            next_report: now.time,
            traffic: PartitionTraffic::default(),
            next_gossip: now.time,
            time_slices: Default::default(),
            random: Random::new(config.seed),
            metrics: ShardMetrics::default(),
            inputs: VecDeque::new(),
            outputs,
            workspace: Workspace::default(),
            peers,
            next_tick: now.time + RAFT_TICK,
            leadership: Leadership::new(now.time),
            backups: Default::default(),
            hosted_groups,
            level: LevelChanges::default(),
            floor,
            options: Default::default(),
            serving: Serving::default(),
            events: Vec::new(),
            intake: Intake::default(),
            state: State::Starting,
            again: true,
            config,
        })
    }

    /// Queues one event for the next turn. An event of a connection is queued at that connection,
    /// and all other events in `inputs`.
    pub fn handle(&mut self, now: Now, input: Input) {
        match input {
            Input::ConnectionOpened { connection, .. } if connection.0 & DIALED_CONNECTION != 0 => {
                self.peers.on_opened(connection, now.time);
            }
            Input::ConnectionOpened { connection, host, listener } => {
                self.accept(connection, host, listener, now);
            }
            Input::Secured { connection, peer } => self.on_secured(connection, &peer, now),
            Input::CertificateRefused { connection, why } => {
                self.on_certificate_refused(connection, &why, now);
            }
            Input::Frames { connection, frames } if self.peers.is_link(connection) => {
                self.peers.on_frames(connection, frames, now.time);
            }
            Input::Frames { connection, frames } => self.connections.received(connection, frames),
            Input::Receiving { connection } => self.connections.receiving(connection),
            Input::Sent { connection, bytes } if self.peers.is_link(connection) => {
                self.peers.on_sent(connection, bytes);
            }
            Input::Sent { connection, bytes } => self.connections.sent(connection, bytes),
            Input::DialFailed { connection, reason } => {
                self.peers.on_dial_failed(connection, &reason, now.time);
            }
            Input::ConnectionClosed { connection } => {
                self.peers.on_closed(connection);
                self.fetches.on_connection_closed(connection);
                self.shares.on_connection_closed(connection);
                self.connections.closed(connection);
                self.login(now).on_closed(connection);
                self.quotas.closed(connection);
            }
            input => self.inputs.push_back((now, input)),
        }
    }

    /// The next action for the driver. `None` ends the turn.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// The configuration of this shard.
    pub fn config(&self) -> &ShardConfig {
        &self.config
    }

    /// This shard's copy of the catalog.
    pub fn catalog(&self) -> &Catalog {
        &self.control.catalog
    }

    /// The groups that run on this shard.
    pub fn groups(&self) -> &RaftGroups {
        &self.groups
    }

    /// The number of produce responses that were sent because their ack level was reached.
    pub fn released(&self) -> u64 {
        self.metrics.released
    }
}

/// The groups that run on a shard, as far as it knows at its start.
fn own_groups(config: &ShardConfig, catalog: &Catalog, files: &[GroupFiles]) -> Vec<RaftGroupId> {
    let mut own = groups_of_shard(catalog.layout(), config.shard, config.shards);
    // This shard's catalog may not know groups that were added after the cluster was formed.
    own.extend(files.iter().map(|files| files.group));
    own.sort_unstable();
    own.dedup();
    own
}
