//! Turns settings as they were written into what they mean, and validates them once.
//!
//! [`RawConfig`] is what a person has written, as options or in a TOML file with the same names. An
//! option overrides the file, and the file overrides the default. [`Config`] is the meaning.
//! Nothing behind this module looks at arguments, asks whether an option was set, or checks a range
//! again.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;
use serde::Deserialize;

use crate::config::listeners::{Listener, ListenerOptions, listeners};
use crate::config::peers::{Peer, PeerList};
use crate::config::security::{PASSWORD_VARIABLE, Security, SecurityOptions};
use crate::config::settling::Settling;
use crate::limits::{
    ENTRY_ALIGN_BYTES, GROUPS_MAX, JOURNAL_CACHE_BYTES_DEFAULT, NODE_ID_MAX,
    SCRUB_BYTES_PER_SECOND_DEFAULT, SEGMENT_BYTES_DEFAULT, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN,
    SHARDS_MAX, TOPIC_PARTITIONS_MAX,
};
use crate::model::ids::NodeId;
use crate::model::release::Level;
use crate::security::secret::Secret;

mod file;
pub mod listeners;
pub mod peers;
mod reach;
pub mod security;
pub mod settling;
pub mod text_file;

/// The default for the most clients of a shard.
const CONNECTIONS_MAX_DEFAULT: u32 = 20_000;
/// The default for how long a client may be silent, as with Kafka.
const CONNECTIONS_MAX_IDLE_MS_DEFAULT: i64 = 600_000;
/// The smallest journal cache. It must have room for the entries that are being written.
const JOURNAL_CACHE_BYTES_MIN: u64 = 8 << 20;

/// The arguments of `hutong serve`.
#[derive(Args, Debug, Default)]
#[command(about = "Run a node until a signal stops it", long_about = None)]
pub struct ServeArgs {
    /// Read settings from this TOML file. It takes the names of the options below (`data-dir =
    /// "/var/lib/hutong"`); an option given on the command line beats the file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    #[command(flatten)]
    pub settings: RawConfig,
}

/// Every setting as a person wrote it, on the command line or in the file.
#[derive(Args, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct RawConfig {
    /// Number of this node in its cluster; a data directory belongs to one node for good
    /// [default: 0]
    #[arg(long, value_name = "N")]
    pub node_id: Option<u32>,

    /// Name of the cluster, the same for all of its nodes; a data directory belongs to one cluster
    /// for good [default: a random one, if the node is alone]
    #[arg(long, value_name = "TEXT")]
    pub cluster_id: Option<String>,

    /// All nodes of the cluster with the address of shard 0 of each, the same for all of them:
    /// 1@host:port,2@host:port,3@host:port [default: this node is alone]
    #[arg(long, value_name = "LIST")]
    pub peers: Option<PeerList>,

    /// Join a cluster that is there, instead of forming one with --peers: waits until 'hutong
    /// cluster add' has made this node one of it. Only an empty data directory is asked for it
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub join: Option<bool>,

    /// Directory of the journals; made if it isn't there. Put it on a local disk: ext4 or XFS
    /// [default: ./hutong-data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Address and port of shard 0; shard s listens on port + s. Of a name, all addresses are
    /// listened on. Port 0 lets the system choose [default: what --peers says of this node, or port
    /// 9092 of 127.0.0.1 and ::1]
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,

    /// Host that clients are told to connect to, and the port of shard 0 if it is another one
    /// there, as behind a NAT; shard s is at port + s. Must lead here from where clients are
    /// [default: the host of this node in --peers, or of --listen]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub advertise: Option<String>,

    /// Several listeners with the names that Kafka's settings give them, each with the address of
    /// shard 0: INSIDE://0.0.0.0:9092,OUTSIDE://0.0.0.0:19092. Clients are told the addresses of
    /// the listener that they came by [default: PLAINTEXT, as --listen says]
    #[arg(long, value_name = "LIST")]
    pub listeners: Option<String>,

    /// Addresses that the clients of each listener are told: OUTSIDE://broker1.example.org:19092
    /// [default: those of --listeners]
    #[arg(long, value_name = "LIST")]
    pub advertised_listeners: Option<String>,

    /// Security protocol of each listener whose name isn't one: INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL.
    /// There are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL
    #[arg(long, value_name = "LIST")]
    pub listener_security_protocol_map: Option<String>,

    /// Shards, each with a CPU, a port and journals of its own [default: one for each CPU allowed]
    #[arg(long, value_name = "N")]
    pub shards: Option<u16>,

    /// Groups (journals) of the cluster; fixed when it is made, and the same for all nodes. More
    /// groups than shards let nodes grow onto more CPUs later [default: nodes times shards]
    #[arg(long, value_name = "N")]
    pub groups: Option<u32>,

    /// Level at which a new cluster begins, the same for all of its nodes. A lower one than the
    /// newest lets nodes go back to an earlier release; 'hutong cluster upgrade' raises it later
    /// [default: the newest, 2]
    #[arg(long, value_name = "N")]
    pub cluster_level: Option<u16>,

    /// CPUs to pin the shards to, one each, such as 0-3,8 [default: the CPUs allowed]
    #[arg(long, value_name = "LIST", conflicts_with = "no_pin")]
    pub cpus: Option<String>,

    /// Don't pin shards to CPUs; for machines shared with other work
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub no_pin: Option<bool>,

    /// Size of a journal segment file, such as 128MiB; fixed when the data directory is made
    /// [default: 128MiB]
    #[arg(long, value_name = "SIZE")]
    pub segment_bytes: Option<ByteSize>,

    /// How much the journals of this node keep together; older records move to dense files. Each
    /// group keeps at least one segment [default: 1GiB]
    #[arg(long, value_name = "SIZE")]
    pub journal_bytes: Option<ByteSize>,

    /// Memory of this node for the keys that it compacts, 29 bytes each; more keys take more
    /// rounds [default: 64MiB]
    #[arg(long, value_name = "SIZE")]
    pub compaction_memory: Option<ByteSize>,

    /// Memory of each shard for the newest part of its journals, from which consumers that keep
    /// up are served [default: 48MiB]
    #[arg(long, value_name = "SIZE")]
    pub journal_cache: Option<ByteSize>,

    /// How fast journals and dense files are read in the background to find what has rotted on the
    /// disk, for all shards together; 0 turns that off [default: 4MiB]
    #[arg(long, value_name = "SIZE")]
    pub scrub_per_second: Option<ByteSize>,

    /// Without effect since disk buffers take what they need
    #[arg(long, value_name = "SIZE", hide = true)]
    pub io_memory: Option<ByteSize>,

    /// How journal writes reach the disk: dsync (each write is durable by itself), fdatasync (one
    /// sync for all writes done meanwhile), or auto (measure at start, take the faster)
    /// [default: auto]
    #[arg(long, value_name = "MODE", hide_possible_values = true)]
    pub journal_sync: Option<JournalSync>,

    /// Answer unknown topics with an error instead of creating them
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub no_auto_create_topics: Option<bool>,

    /// Partitions of a topic that is created without a number [default: 1]
    #[arg(long, value_name = "N")]
    pub default_partitions: Option<i32>,

    /// How many clients each shard serves at the same time; it refuses more [default: 20000]
    #[arg(long, value_name = "N")]
    pub connections_max: Option<u32>,

    /// Close the connection of a client that has sent nothing for this many milliseconds and waits
    /// for no response; -1: never [default: 600000]
    #[arg(long, value_name = "MS", allow_negative_numbers = true)]
    pub connections_max_idle_ms: Option<i64>,

    /// Serve metrics over HTTP at this address, such as 127.0.0.1:9644, for Prometheus and 'hutong
    /// top'. Anybody who can reach the address can read them [default: no metrics]
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics: Option<String>,

    /// Log lines as text or as json, on standard error [default: text]
    #[arg(long, value_name = "FORMAT", hide_possible_values = true)]
    pub log_format: Option<LogFormat>,

    /// The least important log lines to print: error, warn, info, debug or trace [default: info]
    #[arg(long, value_name = "LEVEL", hide_possible_values = true)]
    pub log_level: Option<LogLevel>,

    #[command(flatten)]
    #[serde(skip)]
    pub security: SecurityOptions,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// For machines.
    Json,
}

/// Which log lines are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Error,
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

/// How journal writes are made durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JournalSync {
    /// Measure both at start.
    #[default]
    Auto,
    /// `O_DIRECT|O_DSYNC`: a write that has returned is on disk.
    Dsync,
    /// `O_DIRECT`, and one fdatasync for the writes that were done meanwhile.
    Fdatasync,
}

/// A number of bytes, written as `134217728`, `128MiB`, `128M` or `128MB` (all powers of 1024).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// Which CPUs the shards run on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CpuPlacement {
    /// Each shard is pinned to the CPU at its index.
    Pinned(Vec<usize>),
    /// The system chooses the CPUs.
    Unpinned,
}

/// The validated meaning of all settings.
#[derive(Clone, Debug)]
pub struct Config {
    pub node_id: NodeId,
    /// `None` means the id in the data directory, or a random one if that is new.
    pub cluster_id: Option<String>,
    /// All nodes of the cluster in ascending order. Empty if no cluster was named.
    pub peers: Vec<Peer>,
    /// Whether an empty data directory joins an existing cluster.
    pub join: bool,
    pub data_dir: PathBuf,
    /// Where the node listens, and which addresses clients are told. Other nodes use the first
    /// listener.
    pub listeners: Vec<Listener>,
    pub security: Security,
    pub shards: u16,
    /// `None` means the number in the data directory or, if that is new, nodes times shards.
    pub groups: Option<u32>,
    /// `None`: as the data directory says, or the newest if it is new.
    pub cluster_level: Option<Level>,
    pub cpus: CpuPlacement,
    /// `None` means the size in the data directory, or the default if that is new.
    pub segment_bytes: Option<u64>,
    pub settling: Settling,
    pub journal_cache_bytes: usize,
    /// For all shards together. 0 turns the scrub off.
    pub scrub_bytes_per_second: u64,
    /// Whether `--io-memory` was given, which has no effect any more.
    pub io_memory_given: bool,
    pub journal_sync: JournalSync,
    pub auto_create_topics: bool,
    pub default_partitions: i32,
    pub connections_max: u32,
    /// How long a client may be silent. `None` means for ever.
    pub connections_max_idle: Option<Duration>,
    /// The address of the metrics over HTTP. With port 0 the system chooses the port.
    pub metrics: Option<SocketAddr>,
    pub log_format: LogFormat,
    pub log_level: LogLevel,
}

/// An invalid setting. The command line exits with code 2 for these.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

impl Config {
    /// Reads the file that `args` names, if any, and validates the settings of both.
    ///
    /// # Errors
    /// One sentence that says what is wrong and what to do.
    pub fn from_args(args: &ServeArgs) -> Result<Config, ConfigError> {
        let file = args.config.as_deref().map(RawConfig::from_file).transpose()?;
        let mut raw = args.settings.clone().over(file.unwrap_or_default());
        if let Some(password) = std::env::var_os(PASSWORD_VARIABLE) {
            raw.security.bootstrap_password = Some(Secret::new(password.into_encoded_bytes()));
        }
        Config::new(raw, &allowed_cpus()?)
    }

    /// Validates settings. `allowed` are the CPUs that this process may use.
    ///
    /// # Errors
    /// One sentence that says what is wrong and what to do.
    pub fn new(raw: RawConfig, allowed: &[usize]) -> Result<Config, ConfigError> {
        let node_id = NodeId(within("--node-id", raw.node_id, 0, 0, NODE_ID_MAX)?);
        let (shards, cpus) =
            placement(raw.shards, raw.cpus.as_deref(), raw.no_pin == Some(true), allowed)?;
        let settling = Settling::new(&raw)?;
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
        let cache = within(
            "--journal-cache",
            raw.journal_cache.map(|size| size.0),
            JOURNAL_CACHE_BYTES_DEFAULT as u64,
            JOURNAL_CACHE_BYTES_MIN,
            u64::from(u32::MAX) * 16,
        )?;
        Ok(Config {
            node_id,
            cluster_id: peers::cluster_id(raw.cluster_id, &peers)?,
            join: joins(raw.join, &peers)?,
            security: Security::new(&raw.security, &listeners, peers.len() < 2)?,
            peers,
            data_dir: raw.data_dir.unwrap_or_else(|| PathBuf::from("./hutong-data")),
            listeners,
            shards,
            groups: groups(raw.groups)?,
            cluster_level: cluster_level(raw.cluster_level)?,
            cpus,
            segment_bytes: segment_bytes(raw.segment_bytes)?,
            settling,
            journal_cache_bytes: cache as usize,
            scrub_bytes_per_second: raw
                .scrub_per_second
                .map_or(SCRUB_BYTES_PER_SECOND_DEFAULT, |size| size.0),
            io_memory_given: raw.io_memory.is_some(),
            journal_sync: raw.journal_sync.unwrap_or_default(),
            auto_create_topics: raw.no_auto_create_topics != Some(true),
            default_partitions: within(
                "--default-partitions",
                raw.default_partitions,
                1,
                1,
                TOPIC_PARTITIONS_MAX,
            )?,
            connections_max: within(
                "--connections-max",
                raw.connections_max,
                CONNECTIONS_MAX_DEFAULT,
                1,
                1_000_000,
            )?,
            connections_max_idle: max_idle(raw.connections_max_idle_ms)?,
            metrics: raw.metrics.as_deref().map(metrics_address).transpose()?,
            log_format: raw.log_format.unwrap_or_default(),
            log_level: raw.log_level.unwrap_or_default(),
        })
    }

    /// The segment size of a new data directory.
    pub fn segment_bytes_of_new_dir(&self) -> u64 {
        self.segment_bytes.unwrap_or(SEGMENT_BYTES_DEFAULT)
    }

    /// The level of a new cluster.
    pub fn level_of_new_dir(&self) -> Level {
        self.cluster_level.unwrap_or(Level::NEWEST)
    }

    /// The number of groups of a new data directory.
    pub fn groups_of_new_dir(&self) -> u32 {
        let all_shards = self.peers.len().max(1) as u32 * u32::from(self.shards);
        self.groups.unwrap_or(all_shards.min(GROUPS_MAX))
    }
}

impl RawConfig {
    /// These settings, completed by those of `below` where they are unset.
    fn over(self, below: RawConfig) -> RawConfig {
        // An option about CPUs overrides the file's settings about them, whichever of the two it
        // is.
        let placed = self.cpus.is_some() || self.no_pin.is_some();
        // The same goes for options about listeners. What clients are told depends on them.
        let listens = self.listen.is_some() || self.listeners.is_some();
        let is_other_list = self.listeners.is_some() != below.listeners.is_some();
        let advertises = self.advertise.is_some()
            || self.advertised_listeners.is_some()
            || listens && is_other_list;
        RawConfig {
            node_id: self.node_id.or(below.node_id),
            cluster_id: self.cluster_id.or(below.cluster_id),
            peers: self.peers.or(below.peers),
            join: self.join.or(below.join),
            data_dir: self.data_dir.or(below.data_dir),
            listen: if listens { self.listen } else { below.listen },
            advertise: if advertises { self.advertise } else { below.advertise },
            listeners: if listens { self.listeners } else { below.listeners },
            advertised_listeners: match advertises {
                true => self.advertised_listeners,
                false => below.advertised_listeners,
            },
            listener_security_protocol_map: self
                .listener_security_protocol_map
                .or(below.listener_security_protocol_map),
            shards: self.shards.or(below.shards),
            groups: self.groups.or(below.groups),
            cluster_level: self.cluster_level.or(below.cluster_level),
            cpus: if placed { self.cpus } else { below.cpus },
            no_pin: if placed { self.no_pin } else { below.no_pin },
            segment_bytes: self.segment_bytes.or(below.segment_bytes),
            journal_bytes: self.journal_bytes.or(below.journal_bytes),
            compaction_memory: self.compaction_memory.or(below.compaction_memory),
            journal_cache: self.journal_cache.or(below.journal_cache),
            scrub_per_second: self.scrub_per_second.or(below.scrub_per_second),
            io_memory: self.io_memory.or(below.io_memory),
            journal_sync: self.journal_sync.or(below.journal_sync),
            no_auto_create_topics: self.no_auto_create_topics.or(below.no_auto_create_topics),
            default_partitions: self.default_partitions.or(below.default_partitions),
            connections_max: self.connections_max.or(below.connections_max),
            connections_max_idle_ms: self.connections_max_idle_ms.or(below.connections_max_idle_ms),
            metrics: self.metrics.or(below.metrics),
            log_format: self.log_format.or(below.log_format),
            log_level: self.log_level.or(below.log_level),
            security: self.security.over(below.security),
        }
    }
}

/// Returns `value` or the default, if it is within the limits.
fn within<T: PartialOrd + fmt::Display>(
    flag: &str,
    value: Option<T>,
    default: T,
    min: T,
    max: T,
) -> Result<T, ConfigError> {
    let value = value.unwrap_or(default);
    if value < min || value > max {
        return Err(ConfigError(format!(
            "{flag} is {value}; it must be from {min} to {max}: choose a number in between."
        )));
    }
    Ok(value)
}

fn segment_bytes(size: Option<ByteSize>) -> Result<Option<u64>, ConfigError> {
    let Some(ByteSize(bytes)) = size else { return Ok(None) };
    if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&bytes)
        || bytes % ENTRY_ALIGN_BYTES as u64 != 0
    {
        return Err(ConfigError(format!(
            "--segment-bytes is {}; it must be a multiple of 4KiB from {} to {}.",
            ByteSize(bytes),
            ByteSize(SEGMENT_BYTES_MIN),
            ByteSize(SEGMENT_BYTES_MAX)
        )));
    }
    Ok(Some(bytes))
}

fn groups(groups: Option<u32>) -> Result<Option<u32>, ConfigError> {
    groups.map(|groups| within("--groups", Some(groups), 1, 1, GROUPS_MAX)).transpose()
}

fn cluster_level(level: Option<u16>) -> Result<Option<Level>, ConfigError> {
    let (first, newest) = (Level::FIRST.0, Level::NEWEST.0);
    let level = level.map(|level| within("--cluster-level", Some(level), newest, first, newest));
    Ok(level.transpose()?.map(Level))
}

/// -1 means for ever, as in Kafka.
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
        return Err(ConfigError(
            "--join needs --peers with this node and others of the cluster that it joins.".into(),
        ));
    }
    Ok(join == Some(true))
}

/// Reads the address for the metrics.
fn metrics_address(text: &str) -> Result<SocketAddr, ConfigError> {
    let wrong = |why: String| {
        ConfigError(format!(
            "--metrics {text} is not an address to listen on: {why}. Write it as 127.0.0.1:9644, \
             [::1]:9644 or name:9644."
        ))
    };
    let mut found = text.to_socket_addrs().map_err(|error| wrong(error.to_string()))?;
    found.next().ok_or_else(|| wrong("the name has no address".to_string()))
}

/// Decides how many shards there are, and on which CPUs they run.
fn placement(
    shards: Option<u16>,
    cpus: Option<&str>,
    no_pin: bool,
    allowed: &[usize],
) -> Result<(u16, CpuPlacement), ConfigError> {
    let chosen = match cpus {
        Some(list) => cpu_list(list, allowed)?,
        None => allowed.to_vec(),
    };
    let default = chosen.len().min(usize::from(SHARDS_MAX)) as u16;
    let shards = within("--shards", shards, default, 1, SHARDS_MAX)?;
    if no_pin {
        return Ok((shards, CpuPlacement::Unpinned));
    }
    if chosen.len() < usize::from(shards) {
        return Err(ConfigError(format!(
            "{shards} shards need a CPU each, and there are {}: {}. Ask for fewer with --shards, \
             or add --no-pin to let them share.",
            chosen.len(),
            list(&chosen)
        )));
    }
    Ok((shards, CpuPlacement::Pinned(chosen[..usize::from(shards)].to_vec())))
}

/// Reads a list of CPUs such as `0-3,8`.
pub fn cpu_list(text: &str, allowed: &[usize]) -> Result<Vec<usize>, ConfigError> {
    let wrong = |part: &str| {
        ConfigError(format!(
            "--cpus {text} can't be read at {part:?}: write numbers and ranges, such as 0-3,8."
        ))
    };
    let mut cpus = Vec::new();
    for part in text.split(',').map(str::trim) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: usize = first.parse().map_err(|_| wrong(part))?;
        let last: usize = last.parse().map_err(|_| wrong(part))?;
        if first > last || last > 1 << 20 {
            return Err(wrong(part));
        }
        for cpu in first..=last {
            if !allowed.contains(&cpu) {
                return Err(ConfigError(format!(
                    "--cpus names CPU {cpu}, on which this process may not run; allowed are {}.",
                    list(allowed)
                )));
            }
            if cpus.contains(&cpu) {
                return Err(ConfigError(format!(
                    "--cpus names CPU {cpu} twice; each shard needs one of its own."
                )));
            }
            cpus.push(cpu);
        }
    }
    Ok(cpus)
}

fn list(cpus: &[usize]) -> String {
    cpus.iter().map(usize::to_string).collect::<Vec<_>>().join(",")
}

/// The CPUs that this process may use.
pub fn allowed_cpus() -> Result<Vec<usize>, ConfigError> {
    let set = sched_getaffinity(Pid::from_raw(0)).map_err(|error| {
        ConfigError(format!("can't ask which CPUs this process may run on: {error}."))
    })?;
    Ok((0..CpuSet::count()).filter(|cpu| set.is_set(*cpu).unwrap_or(false)).collect())
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<ByteSize, String> {
        let text = text.trim();
        let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let shift = match text[digits..].trim().to_ascii_lowercase().as_str() {
            "" | "b" => 0,
            "k" | "kb" | "kib" => 10,
            "m" | "mb" | "mib" => 20,
            "g" | "gb" | "gib" => 30,
            "t" | "tb" | "tib" => 40,
            _ => return Err(format!("{text:?} is not a size; write it as 128MiB or 1GiB")),
        };
        let number: u64 = text[..digits]
            .parse()
            .map_err(|_| format!("{text:?} is not a size; write it as 128MiB or 1GiB"))?;
        number
            .checked_mul(1 << shift)
            .map(ByteSize)
            .ok_or_else(|| format!("{text} is more than any disk holds"))
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (shift, unit) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] {
            if self.0 > 0 && self.0.trailing_zeros() >= shift {
                return write!(f, "{}{unit}", self.0 >> shift);
            }
        }
        write!(f, "{}", self.0)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<ByteSize, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a size, such as \"128MiB\"")]
        enum Written {
            Number(u64),
            Text(String),
        }
        match Written::deserialize(deserializer)? {
            Written::Number(bytes) => Ok(ByteSize(bytes)),
            Written::Text(text) => text.parse().map_err(serde::de::Error::custom),
        }
    }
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

    #[test]
    fn sizes_read_as_people_write_them() {
        for (text, bytes) in [("128MiB", 128 << 20), ("1g", 1 << 30), ("4096", 4096)] {
            assert_eq!(text.parse::<ByteSize>().unwrap().0, bytes);
        }
        assert!("12 parsecs".parse::<ByteSize>().is_err());
        assert!("99999999999T".parse::<ByteSize>().is_err());
        assert_eq!(ByteSize(128 << 20).to_string(), "128MiB");
    }
}
