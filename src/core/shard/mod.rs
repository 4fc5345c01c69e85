//! THE CORE: everything that belongs to one CPU, without any I/O.
//!
//! [`Shard::handle`] takes events and the time, and [`Shard::advance`] does one turn.
//! [`Shard::poll_output`] returns the actions, and [`Shard::next_deadline`] says when to come back.
//! The driver and the simulator use these four functions and nothing else.
//!
//! The rules between the core and its driver are in `docs/ARCHITECTURE.md`, under "The boundary".

use std::collections::VecDeque;

use crate::journal::source::{GroupFiles, SegmentSource};
use crate::metadata::Catalog;
use crate::shard::api::Apis;
use crate::shard::api::random::Random;
use crate::shard::boundary::input::Input;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use crate::shard::clients::Clients;
use crate::shard::cluster::Cluster;
use crate::shard::cluster::layout::groups_of_shard;
use crate::shard::cluster::level::level_on_disk;
use crate::shard::control::ControlPlane;
use crate::shard::counters::ShardMetrics;
use crate::shard::log::append::Workspace;
use crate::shard::log::entry::LogEvent;
use crate::shard::peers::Peers;
use crate::shard::replication::groups::{GroupIndex, RaftGroups};
use crate::shard::start::open;
use crate::shard::storage::Storage;
use crate::shard::turn::serving::Serving;
use hutong_protocol::model::ids::{CATALOG_SHARD, DIALED_CONNECTION, RaftGroupId};
use hutong_protocol::model::time::Now;

pub mod api;
pub mod boundary;
pub mod clients;
pub mod cluster;
mod control;
pub mod counters;
pub mod log;
pub mod peers;
mod read;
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

    // The owners of the shard's state. Each has a folder, whose first comment says what else its
    // code may change.
    peers: Peers,
    groups: RaftGroups,
    cluster: Cluster,
    storage: Storage,
    /// `Some` on shard 0 alone.
    control_plane: Option<ControlPlane>,
    clients: Clients,
    apis: Apis,

    /// Events for the next turn, with their arrival times. The events of connections aren't here:
    /// each connection queues its own.
    inputs: VecDeque<(Now, Input)>,
    outputs: VecDeque<Output>,
    /// The effects of the entries that this turn has applied.
    events: Vec<(GroupIndex, LogEvent)>,
    workspace: Workspace,
    metrics: ShardMetrics,
    serving: Serving,
    state: State,
    /// Whether this turn has left work undone. The next turn is then due at once.
    again: bool,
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
        let recent_cache_bytes = config.journal_cache_bytes;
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

        let scrub_seed = Random::new(config.seed).next_u64();
        Ok(Shard {
            peers,
            groups: RaftGroups::new(config.shard, config.shards, groups, now.time),
            cluster: Cluster::new(&config, catalog, recent_cache_bytes, now.time),
            storage: Storage::new(&config, scrub_seed, now.time),
            control_plane: ControlPlane::new(&config),
            clients: Clients::new(&config),
            apis: Apis::new(&config, now),
            inputs: VecDeque::new(),
            outputs,
            events: Vec::new(),
            workspace: Workspace::default(),
            metrics: ShardMetrics::default(),
            serving: Serving::default(),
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
                self.apis.produce.gaps.on_connected(connection);
                self.admission().accept(connection, host, listener, now);
            }
            Input::Secured { connection, peer } => {
                self.admission().on_secured(connection, &peer, now)
            }
            Input::CertificateRefused { connection, why } => {
                self.admission().on_certificate_refused(connection, &why, now);
            }
            Input::Frames { connection, frames } if self.peers.is_link(connection) => {
                self.peers.on_frames(connection, frames, None, now.time);
            }
            Input::EntryFrame { connection, frame, entry } => {
                self.peers.on_frames(connection, frame, Some(entry), now.time);
            }
            Input::Frames { connection, frames } => {
                self.clients.connections.received(connection, frames)
            }
            Input::Receiving { connection } => self.clients.connections.receiving(connection),
            Input::Sent { connection, bytes } if self.peers.is_link(connection) => {
                self.peers.on_sent(connection, bytes);
            }
            Input::Sent { connection, bytes } => self.clients.connections.sent(connection, bytes),
            Input::DialFailed { connection, reason } => {
                self.peers.on_dial_failed(connection, &reason, now.time);
            }
            Input::ConnectionClosed { connection } => {
                self.peers.on_closed(connection);
                self.apis.fetches.on_connection_closed(connection);
                self.apis.shares.on_connection_closed(connection);
                self.clients.connections.closed(connection);
                self.login(now).on_closed(connection);
                self.clients.quotas.closed(connection);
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
        &self.cluster.control.catalog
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
