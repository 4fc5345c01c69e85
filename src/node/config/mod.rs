//! Turns settings as they were written into what they mean, and validates them once.
//!
//! [`RawConfig`] is what a person has written, as options or in a TOML file with the same names. An
//! option overrides the file, and the file overrides the default. [`Config`] is the meaning.
//! Nothing behind this module looks at arguments, asks whether an option was set, or checks a range
//! again.
//!
//! - `options`: the command line
//! - `short_help`: the few options that `-h` shows
//! - `presets`: the defaults of `--dev` and of the container image
//! - `file`: reads the configuration file
//! - `text_file`: reads text in the encodings in which people save it, also for the tools
//! - `first_settings`: the settings that a new cluster begins with
//! - `listeners`: the listeners of a node
//! - `reach`: where a listener listens, and which address its clients are told
//! - `peers`: the list of the cluster's nodes
//! - `page`: the options of the web UI
//! - `rest`: the options of records over HTTP, and of the schema registry
//! - `web`: what the options of these two have in common
//! - `security/`: the options about TLS, logins and the audit log, and what they leave open
//! - `disk_limits`: the limits of the disk that the operator has given
//! - `timings`: the timeouts that tests may shorten
//! - `checks`: the error of a wrong setting, and the checks that all settings share
//! - `cgroups`: reads the limits of the node's container
//! - `fit`: applies the container's limits to the settings that no option has set
//! - `memory`: divides a memory limit among caches, queues and jobs
//! - `port_memory`: the part of that limit for the ports for records and for the registry
//! - `new_cluster`: the default number of Raft groups and segment size of a new data directory

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::config::checks::{http_address, within};
use crate::config::cpus::placement;
use crate::config::listeners::{Listener, ListenerOptions, listeners};
use crate::config::memory::JOURNAL_CACHE_BYTES_MIN;
use crate::config::peers::Peer;
use crate::config::security::{PASSWORD_VARIABLE, Security};
use crate::config::settling::Settling;
use hutong_core::metadata::layout::growth::JournalRoom;
use hutong_protocol::limits::{
    ENTRY_ALIGN_BYTES, GROUPS_MAX, JOURNAL_CACHE_BYTES_DEFAULT, MemorySizes, NODE_ID_MAX,
    RACK_BYTES_MAX, SCRUB_BYTES_PER_SECOND_DEFAULT, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN,
    SHARDS_MAX, TOPIC_PARTITIONS_MAX,
};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::security::secret::Secret;

mod byte_size;
pub(crate) mod cgroups;
mod checks;
mod cpus;
mod disk_limits;
mod file;
mod first_settings;
mod fit;
pub mod listeners;
mod memory;
mod new_cluster;
mod options;
mod page;
pub mod peers;
pub mod port_memory;
mod presets;
mod reach;
mod rest;
pub mod security;
pub mod settling;
mod short_help;
pub mod text_file;
mod timings;
mod web;

pub use byte_size::ByteSize;
pub use cgroups::ContainerLimits;
pub use checks::ConfigError;
pub use cpus::{CpuPlacement, allowed_cpus, cpu_list};
pub use disk_limits::DiskLimits;
pub use fit::{Given, SHARDS_DEFAULT_MAX};
pub use options::{Io, JournalSync, LogFormat, LogLevel, RawConfig, ServeArgs};
pub use page::{PORT_DEFAULT as WEB_UI_PORT_DEFAULT, SchemaRegistry, WebUiConfig};
pub use rest::{RestApi, RestConfig};
pub use timings::Timings;

/// The unit of the systemd service sets this variable.
const SERVICE_DIR_VARIABLE: &str = "HUTONG_SERVICE_DIR";
/// The default for the most clients of a shard.
const CONNECTIONS_MAX_DEFAULT: u32 = 20_000;
/// The default for how long a client may be silent, as with Kafka.
const CONNECTIONS_MAX_IDLE_MS_DEFAULT: i64 = 600_000;
/// The default for how long an empty consumer group waits for more members, as with Kafka.
const REBALANCE_DELAY_MS_DEFAULT: u32 = 3000;

/// The validated meaning of all settings.
#[derive(Clone, Debug)]
pub struct Config {
    pub node_id: NodeId,
    /// The cluster's id. `None` means the id in the data directory, or a random one if the
    /// directory is new.
    pub cluster_id: Option<String>,
    /// All nodes of the cluster in ascending order. Empty if no cluster was named.
    pub peers: Vec<Peer>,
    /// Whether an empty data directory joins an existing cluster.
    pub join: bool,
    /// Whether the node makes sure that no other node has its cluster, before it founds one.
    pub waits_for_peers: bool,
    /// The original `--node-id`, if this node has lost its disk and has rejoined under a new id.
    pub started_as: Option<NodeId>,
    /// The node's rack or zone. Empty if it has none.
    pub rack: String,
    pub data_dir: PathBuf,
    /// Where the systemd service keeps its notes. `None` if the node isn't run by that service.
    pub service_dir: Option<PathBuf>,
    /// Whether the data goes into a new directory below `data_dir`, which is deleted at the end.
    pub ephemeral: bool,
    /// Whether the node only serves a backup for reading. It then deletes nothing, and writes
    /// nothing to its bucket. No option sets this.
    pub is_frozen: bool,
    /// Where the node listens, and which addresses clients are told. Other nodes use the first
    /// listener.
    pub listeners: Vec<Listener>,
    pub security: Security,
    pub shards: u16,
    /// The number of Raft groups. `None` means the number in the data directory, or the default if
    /// the directory is new.
    pub groups: Option<u32>,
    /// The node's room for more journals. Its limits are found at the start.
    pub room: JournalRoom,
    /// The feature level of a new cluster. `None` means the level in the data directory, or the
    /// newest if the directory is new.
    pub cluster_level: Option<FeatureLevel>,
    pub cpus: CpuPlacement,
    /// The size of a segment. `None` means the size in the data directory, or the default if the
    /// directory is new.
    pub segment_bytes: Option<u64>,
    pub settling: Settling,
    pub bucket: Option<hutong_bucket::Address>,
    /// The size of a shard's journal cache if an option gives one, or else of its recent entries.
    pub journal_cache_bytes: usize,
    /// What a memory limit leaves beside all that the node needs under load. `None` without a
    /// limit.
    pub spare_memory: Option<usize>,
    pub memory: MemorySizes,
    /// The limits of the node's container. `Config::with_shards` and `Config::fit_memory` apply
    /// them.
    pub limits: ContainerLimits,
    pub given: Given,
    /// How fast all shards together read stored data to find damage. 0 turns this scrub off.
    pub scrub_bytes_per_second: u64,
    pub disk_limits: DiskLimits,
    pub io: Io,
    pub journal_sync: JournalSync,
    pub auto_create_topics: bool,
    pub default_partitions: i32,
    /// How long an empty consumer group waits for more members.
    pub initial_rebalance_delay_ms: u32,
    pub connections_max: u32,
    /// Cluster settings from the options. Each only applies while the cluster has no value for it.
    pub first_settings: first_settings::FirstSettings,
    /// How long a client may be silent. `None` means for ever.
    pub connections_max_idle: Option<Duration>,
    /// The address of the metrics over HTTP. With port 0 the system chooses the port.
    pub metrics: Option<SocketAddr>,
    /// The settings of the web UI. `None` turns it off.
    pub page: Option<WebUiConfig>,
    /// The settings of records over HTTP. `None` turns them off.
    pub rest: Option<RestConfig>,
    /// The settings of the schema registry's port. `None` keeps it closed.
    pub registry: Option<RestConfig>,
    pub timings: Timings,
    pub log_format: LogFormat,
    pub log_level: LogLevel,
}

impl Config {
    /// Reads the file that `args` names, if any, and validates the settings of both.
    ///
    /// # Errors
    /// A message that names the wrong setting and says how to correct it.
    pub fn from_args(args: &ServeArgs) -> Result<Config, ConfigError> {
        let file = args.config.as_deref().map(RawConfig::from_file).transpose()?;
        let mut raw = args.settings.clone().over(file.unwrap_or_default());
        first_settings::add(&mut raw.first_settings, std::env::vars_os(), &args.set)?;
        if let Some(password) = std::env::var_os(PASSWORD_VARIABLE) {
            raw.security.bootstrap_password = Some(Secret::new(password.into_encoded_bytes()));
        }
        if std::env::var_os(presets::CONTAINER_VARIABLE).is_some_and(|value| value == "1") {
            raw = raw.for_container();
        }
        let timings = Timings::parse(&std::env::var(timings::VARIABLE).unwrap_or_default())?;
        let limits = ContainerLimits::of_process();
        let service_dir = std::env::var_os(SERVICE_DIR_VARIABLE).filter(|dir| !dir.is_empty());
        let service_dir = service_dir.map(PathBuf::from);
        Ok(Config { limits, timings, service_dir, ..Config::new(raw, &allowed_cpus()?)? })
    }

    /// Validates settings. `allowed` are the CPUs that this process may use.
    ///
    /// # Errors
    /// A message that names the wrong setting and says how to correct it.
    pub fn new(raw: RawConfig, allowed: &[usize]) -> Result<Config, ConfigError> {
        let raw = if raw.dev == Some(true) { raw.for_dev() } else { raw };
        let ephemeral = raw.ephemeral == Some(true);
        let node_id = NodeId(within("--node-id", raw.node_id, 0, 0, NODE_ID_MAX)?);
        let (shards, cpus) =
            placement(raw.shards, raw.cpus.as_deref(), raw.no_pin == Some(true), allowed)?;
        let settling = Settling::new(&raw)?;
        let disk_limits = DiskLimits::new(&raw)?;
        let given = Given::of(&raw, allowed.len().min(usize::from(SHARDS_MAX)));
        let page = WebUiConfig::new(&raw)?;
        let mut rest = RestConfig::new(&raw, RestApi::Records)?;
        let mut registry = RestConfig::new(&raw, RestApi::Registry)?;
        let bucket = settling::bucket(&raw)?;
        let peers = peers::checked(raw.peers, node_id, shards)?;
        let own = peers.iter().find(|peer| peer.node == node_id);
        let options = ListenerOptions {
            listen: raw.listen,
            advertise: raw.advertise,
            listeners: raw.listeners,
            advertised: raw.advertised_listeners,
            protocols: raw.listener_security_protocol_map,
        };
        let listeners = listeners(options, own, shards)?;
        let mut security = Security::new(&raw.security, &listeners, peers.len() < 2)?;
        security.page =
            page.as_ref().map_or(Ok(None), |page| page.certificate.tls("--page", &security))?;
        security.rest =
            rest.as_mut().map_or(Ok(None), |rest| rest.secure(&listeners, &security))?;
        security.registry = registry
            .as_mut()
            .map_or(Ok(None), |registry| registry.secure(&listeners, &security))?;
        Ok(Config {
            node_id,
            cluster_id: peers::cluster_id(raw.cluster_id, &peers)?,
            join: joins(raw.join, &peers)?,
            waits_for_peers: raw.wait_for_peers.unwrap_or(true),
            started_as: None,
            rack: rack(raw.rack)?,
            security,
            peers,
            data_dir: raw.data_dir.unwrap_or_else(|| data_dir_default(ephemeral)),
            service_dir: None,
            ephemeral,
            is_frozen: false,
            listeners,
            shards,
            groups: groups(raw.groups)?,
            room: JournalRoom { is_fixed: raw.groups.is_some(), ..JournalRoom::default() },
            cluster_level: cluster_level(raw.cluster_level)?,
            cpus,
            segment_bytes: segment_bytes(raw.segment_bytes)?,
            bucket,
            settling,
            disk_limits,
            journal_cache_bytes: journal_cache_bytes(raw.journal_cache)?,
            spare_memory: None,
            memory: MemorySizes::DEFAULT,
            limits: ContainerLimits::default(),
            given,
            scrub_bytes_per_second: raw
                .scrub_per_second
                .map_or(SCRUB_BYTES_PER_SECOND_DEFAULT, |size| size.0),
            io: raw.io.unwrap_or_default(),
            journal_sync: raw.journal_sync.unwrap_or_default(),
            auto_create_topics: raw.no_auto_create_topics != Some(true),
            default_partitions: default_partitions(raw.default_partitions)?,
            initial_rebalance_delay_ms: rebalance_delay(raw.group_initial_rebalance_delay_ms)?,
            connections_max: connections_max(raw.connections_max)?,
            first_settings: first_settings::checked(raw.first_settings)?,
            connections_max_idle: max_idle(raw.connections_max_idle_ms)?,
            metrics: raw.metrics.map(|text| http_address("--metrics", &text, 9644)).transpose()?,
            page,
            rest,
            registry,
            timings: Timings::DEFAULT,
            log_format: raw.log_format.unwrap_or_default(),
            log_level: raw.log_level.unwrap_or_default(),
        })
    }

    /// Returns the settings with which a node that has lost its disk rejoins under a new id.
    pub(crate) fn as_successor(&self, node_id: NodeId) -> Config {
        let mut peers = self.peers.clone();
        peers.retain(|peer| peer.node != node_id);
        for own in peers.iter_mut().filter(|peer| peer.node == self.node_id) {
            own.node = node_id;
        }
        peers.sort_by_key(|peer| peer.node);
        Config { node_id, started_as: Some(self.node_id), join: true, peers, ..self.clone() }
    }

    /// Refuses `--cluster-level` for a new data directory if this release serves no such level.
    pub(crate) fn check_new_level(&self) -> Result<(), ConfigError> {
        let level = self.level_of_new_dir();
        let floor = FeatureLevel::FLOOR;
        if level >= floor {
            return Ok(());
        }
        Err(ConfigError::Invalid(format!(
            "--cluster-level {level} is too low for a new data directory: give at least {floor}, \
             or remove the option"
        )))
    }

    /// The feature level at which this node forms a new cluster.
    pub(crate) fn level_of_new_dir(&self) -> FeatureLevel {
        self.cluster_level.unwrap_or(FeatureLevel::NEWEST)
    }
}

fn rack(name: Option<String>) -> Result<String, ConfigError> {
    let name = name.unwrap_or_default().trim().to_owned();
    if name.len() > RACK_BYTES_MAX || name.contains(char::is_control) {
        return Err(ConfigError::Invalid(format!(
            "--rack is too long or has control characters: give it a name of up to \
             {RACK_BYTES_MAX} bytes, such as eu-west-1a."
        )));
    }
    Ok(name)
}

fn segment_bytes(size: Option<ByteSize>) -> Result<Option<u64>, ConfigError> {
    let Some(ByteSize(bytes)) = size else { return Ok(None) };
    if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&bytes)
        || bytes % ENTRY_ALIGN_BYTES as u64 != 0
    {
        return Err(ConfigError::Invalid(format!(
            "--segment-bytes is {}; it must be a multiple of 4KiB from {} to {}.",
            ByteSize(bytes),
            ByteSize(SEGMENT_BYTES_MIN),
            ByteSize(SEGMENT_BYTES_MAX)
        )));
    }
    Ok(Some(bytes))
}

fn journal_cache_bytes(size: Option<ByteSize>) -> Result<usize, ConfigError> {
    let default = JOURNAL_CACHE_BYTES_DEFAULT as u64;
    let max = u64::from(u32::MAX) * 16;
    let bytes = size.map(|size| size.0);
    Ok(within("--journal-cache", bytes, default, JOURNAL_CACHE_BYTES_MIN, max)? as usize)
}

fn data_dir_default(ephemeral: bool) -> PathBuf {
    if ephemeral { std::env::temp_dir() } else { PathBuf::from("./hutong-data") }
}

fn rebalance_delay(ms: Option<u32>) -> Result<u32, ConfigError> {
    within("--group-initial-rebalance-delay-ms", ms, REBALANCE_DELAY_MS_DEFAULT, 0, i32::MAX as u32)
}

fn connections_max(count: Option<u32>) -> Result<u32, ConfigError> {
    within("--connections-max", count, CONNECTIONS_MAX_DEFAULT, 1, 1_000_000)
}

fn default_partitions(count: Option<i32>) -> Result<i32, ConfigError> {
    within("--default-partitions", count, 1, 1, TOPIC_PARTITIONS_MAX)
}

fn groups(groups: Option<u32>) -> Result<Option<u32>, ConfigError> {
    groups.map(|groups| within("--groups", Some(groups), 1, 1, GROUPS_MAX)).transpose()
}

fn cluster_level(level: Option<u16>) -> Result<Option<FeatureLevel>, ConfigError> {
    let newest = FeatureLevel::NEWEST.0;
    let level = level.map(|level| within("--cluster-level", Some(level), newest, 1, newest));
    Ok(level.transpose()?.map(FeatureLevel))
}

/// Parses how long a client may be silent. -1 means for ever, as in Kafka.
fn max_idle(ms: Option<i64>) -> Result<Option<Duration>, ConfigError> {
    let ms = ms.unwrap_or(CONNECTIONS_MAX_IDLE_MS_DEFAULT);
    if ms == -1 {
        return Ok(None);
    }
    let ms = within("--connections-max-idle-ms", Some(ms), 0, 1, i64::MAX)?;
    Ok(Some(Duration::from_millis(ms as u64)))
}

/// Whether an empty data directory joins a cluster.
fn joins(join: Option<bool>, peers: &[Peer]) -> Result<bool, ConfigError> {
    if join == Some(true) && peers.len() < 2 {
        return Err(ConfigError::Invalid(
            "--join needs --peers with this node and others of the cluster that it joins.".into(),
        ));
    }
    Ok(join == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sentence(raw: RawConfig, allowed: &[usize]) -> String {
        Config::new(raw, allowed).expect_err("must be refused").to_string()
    }

    #[test]
    fn defaults_are_one_shard_per_cpu_on_loopback() {
        let config = Config::new(RawConfig::default(), &[2, 5]).unwrap();
        assert_eq!(config.shards, 2);
        assert_eq!(config.cpus, CpuPlacement::Pinned(vec![2, 5]));
        assert_eq!(config.connections_max_idle, Some(Duration::from_secs(600)));
        assert_eq!(config.groups_of_new_dir(), 2);
        assert!(config.auto_create_topics);
    }

    #[test]
    fn a_cpu_that_is_not_allowed_is_named_with_those_that_are() {
        let raw = RawConfig { cpus: Some("0-3,8".into()), ..RawConfig::default() };
        let said = sentence(raw, &[0, 1, 2]);
        assert!(said.contains("CPU 3") && said.contains("0,1,2"), "{said}");
    }

    #[test]
    fn more_shards_than_cpus_need_no_pin() {
        let raw = RawConfig { shards: Some(4), ..RawConfig::default() };
        assert!(sentence(raw.clone(), &[0]).contains("--no-pin"));
        let config = Config::new(RawConfig { no_pin: Some(true), ..raw }, &[0]).unwrap();
        assert_eq!((config.shards, config.cpus), (4, CpuPlacement::Unpinned));
    }
}
