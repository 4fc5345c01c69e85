//! The options of `hutong serve` as a person writes them, and which source overrides which.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::Deserialize;

use super::byte_size::ByteSize;
use super::first_settings::FirstSettings;
use super::peers::PeerList;
use super::security::SecurityOptions;
use super::short_help;
use hutong_protocol::model::units::milliseconds;

/// The arguments of `hutong serve`.
#[derive(Args, Debug, Default)]
#[command(about = "Run a node until a signal stops it", long_about = None)]
#[command(mut_args = short_help::shorten, after_help = short_help::MORE, after_long_help = "")]
pub struct ServeArgs {
    /// Read settings from this TOML file. It takes the names of the options below (`data-dir =
    /// "/var/lib/hutong"`) and those of --set; an option given on the command line beats the file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Wait up to a minute until that file is there and not empty; for a container that is told its
    /// address after its start
    #[arg(long, requires = "config")]
    pub wait_for_config: bool,

    /// A setting of the cluster, such as transaction.max.timeout.ms=1h; may be given again for
    /// others. It counts unless a command has set another value
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,

    #[command(flatten)]
    pub settings: RawConfig,
}

/// Every setting as a person wrote it, on the command line or in the file.
#[derive(Args, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct RawConfig {
    /// Take defaults for tests and development: one shard that isn't pinned, little memory,
    /// consumer groups that begin at once, a web UI that can change things, records over HTTP at
    /// 127.0.0.1:8082, and the schema registry at 127.0.0.1:8081. Other options beat them
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub dev: Option<bool>,

    /// Start empty, and delete the data when the node stops. It is kept in a new directory inside
    /// --data-dir, or else inside $TMPDIR or /tmp; nothing else is deleted
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub ephemeral: Option<bool>,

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

    /// Found no cluster before all nodes of --peers have answered, since any of them may have one
    /// already. With false, any majority of --peers founds one [default: true]
    #[arg(long, alias = "wait-for-first-peer", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL", hide_possible_values = true)]
    pub wait_for_peers: Option<bool>,

    /// The zone or rack of this node, such as eu-west-1a. The replicas of a partition are kept in
    /// different racks, and consumers with this client.rack read here [default: none]
    #[arg(long, value_name = "NAME")]
    pub rack: Option<String>,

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

    /// Addresses that the clients of each listener are told: OUTSIDE://broker1.example.org:19092.
    /// With {shard} in its host, a listener with TLS has one port for all shards
    /// [default: those of --listeners]
    #[arg(long, value_name = "LIST")]
    pub advertised_listeners: Option<String>,

    /// Security protocol of each listener whose name isn't one: INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL.
    /// There are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL
    #[arg(long, value_name = "LIST")]
    pub listener_security_protocol_map: Option<String>,

    /// Shards, each with a CPU, a port and journals of its own [default: one for each CPU allowed,
    /// up to 16; fewer if the data directory was made under a limit of CPU time or memory]
    #[arg(long, value_name = "N")]
    pub shards: Option<u16>,

    /// Raft groups (journals) of a new cluster, the same for all nodes. More of them than shards
    /// let old topics grow onto more CPUs later. While a node runs with this option, the cluster
    /// adds none by itself [default: one for each shard of the cluster, at least two for each node,
    /// and one for the catalog; at most 512. A node that is alone has one for each shard]
    #[arg(long, value_name = "N")]
    pub groups: Option<u32>,

    /// Level at which a new cluster begins, the same for all of its nodes. Level 6 lets nodes
    /// go back to release 0.6.0; 'hutong cluster upgrade' raises it later
    /// [default: the newest]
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
    /// [default: 128MiB, or down to 32MiB if a node has so many journals that one segment of each
    /// would exceed --journal-bytes]
    #[arg(long, value_name = "SIZE")]
    pub segment_bytes: Option<ByteSize>,

    /// How much the journals of this node keep together; older records move to dense files. On
    /// a large disk, each Raft group keeps at least one segment [default: 1GiB, or an eighth of the
    /// disk if that is less]
    #[arg(long, value_name = "SIZE")]
    pub journal_bytes: Option<ByteSize>,

    /// Memory of this node for the keys that it compacts, 29 bytes each; more keys take more
    /// rounds [default: 64MiB, or less under a memory limit]
    #[arg(long, value_name = "SIZE")]
    pub compaction_memory: Option<ByteSize>,

    /// Memory of each shard for the newest part of its journals, from which consumers and
    /// followers are served [default: what is still needed of the last 5 minutes, in up to a
    /// quarter of the machine's memory for all shards together, or in what a memory limit leaves]
    #[arg(long, value_name = "SIZE")]
    pub journal_cache: Option<ByteSize>,

    /// How fast journals and dense files are read in the background to find what has rotted on the
    /// disk, for all shards together; 0 turns that off [default: 4MiB]
    #[arg(long, value_name = "SIZE")]
    pub scrub_per_second: Option<ByteSize>,

    /// Bytes a second that the disk allows, such as 125MiB. Beside producers, other work then slows
    /// down before that is reached [default: found by the time of journal writes]
    #[arg(long, value_name = "SIZE")]
    pub disk_throughput: Option<ByteSize>,

    /// The same for operations a second, such as 3000. For a new cluster it also decides how many
    /// journals take partitions [default: measured]
    #[arg(long, value_name = "N")]
    pub disk_iops: Option<u32>,

    /// The bucket for old records and backups, the same for all nodes: s3://NAME/PREFIX, gs://…,
    /// az://…, or file:///PATH of a shared directory [default: none]
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,

    /// The server of that bucket, with its scheme [default: that of its cloud]
    #[arg(long, value_name = "URL")]
    pub bucket_endpoint: Option<String>,

    /// Its region [default: $AWS_REGION, or us-east-1]
    #[arg(long, value_name = "NAME")]
    pub bucket_region: Option<String>,

    /// The CA of that server, as PEM [default: those of the system]
    #[arg(long, value_name = "FILE")]
    pub bucket_ca: Option<PathBuf>,

    /// Where its keys come from: env, file:PATH, web-identity, container or instance. Only the last
    /// two ask a metadata address [default: env]
    #[arg(long, value_name = "SOURCE")]
    pub bucket_credentials: Option<String>,

    /// How shards wait for sockets and disks: io-uring, epoll (slower; for systems that refuse
    /// io_uring), or auto (io_uring if it is allowed) [default: auto]
    #[arg(long, value_name = "MODE", env = "HUTONG_IO", hide_possible_values = true)]
    pub io: Option<Io>,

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

    /// How many milliseconds an empty consumer group waits for more members before its first
    /// assignment [default: 3000]
    #[arg(long, value_name = "MS", value_parser = milliseconds::<u32>)]
    pub group_initial_rebalance_delay_ms: Option<u32>,

    /// How many clients each shard serves at the same time; it refuses more [default: 20000]
    #[arg(long, value_name = "N")]
    pub connections_max: Option<u32>,

    /// Close the connection of a client that has sent nothing for this many milliseconds and waits
    /// for no response; -1: never [default: 600000]
    #[arg(long, value_name = "MS", allow_negative_numbers = true)]
    #[arg(value_parser = milliseconds::<i64>)]
    pub connections_max_idle_ms: Option<i64>,

    /// Serve metrics over HTTP at this address, such as 127.0.0.1:9644, for Prometheus and 'hutong
    /// top'. Anybody who can reach the address can read them [default: no metrics]
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics: Option<String>,

    /// Serve the web UI at this address [default: 127.0.0.1:9088]
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "no_page")]
    pub page: Option<String>,

    /// Don't serve the web UI
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub no_page: Option<bool>,

    /// Further host names under which browsers may ask for the web UI, without ports:
    /// broker1,hutong.example.org
    #[arg(long, value_name = "LIST")]
    pub page_hosts: Option<String>,

    /// Whether the web UI can change topics, records, offsets and transactions, with the rights of
    /// its visitor [default: only after a login, or with --dev]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub page_changes: Option<bool>,

    /// Serve the web UI with TLS, by the certificate of the first listener that has one
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub page_tls: Option<bool>,

    /// Serve the web UI with TLS, by this certificate with its chain, as PEM. It is read again when
    /// it changes
    #[arg(long, value_name = "FILE")]
    pub page_certificate: Option<PathBuf>,

    /// Private key of that certificate, as PEM
    #[arg(long, value_name = "FILE")]
    pub page_key: Option<PathBuf>,

    /// A schema registry that the web UI uses instead of the built-in one:
    /// http(s)://USER:PASSWORD@HOST:PORT, where the user and the password are optional
    #[arg(long, value_name = "URL")]
    pub page_schema_registry: Option<String>,

    /// Write and read records over HTTP at this address, such as 127.0.0.1:8082. Beyond loopback
    /// that needs TLS and a listener with a login, or --insecure [default: only with --dev]
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "no_http")]
    pub http: Option<String>,

    /// Don't serve records over HTTP, even with --dev
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub no_http: Option<bool>,

    /// Further host names under which that port answers while it needs no login, without ports:
    /// hutong,records.example.org
    #[arg(long, value_name = "LIST")]
    pub http_hosts: Option<String>,

    /// The web sites whose scripts may call that port from a browser:
    /// http(s)://HOST:PORT,... [default: none]
    #[arg(long, value_name = "LIST")]
    pub http_origins: Option<String>,

    /// Serve records over HTTP with TLS, by the certificate of the first listener that has one
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub http_tls: Option<bool>,

    /// Serve records over HTTP with TLS, by this certificate with its chain, as PEM. It is read
    /// again when it changes
    #[arg(long, value_name = "FILE")]
    pub http_certificate: Option<PathBuf>,

    /// Private key of that certificate, as PEM
    #[arg(long, value_name = "FILE")]
    pub http_key: Option<PathBuf>,

    /// Serve the schema registry at this address, such as 127.0.0.1:8081. Beyond loopback that
    /// needs TLS and a listener with a login, or --insecure [default: only with --dev]
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "no_registry")]
    pub registry: Option<String>,

    /// Don't open the schema registry's port, even with --dev
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub no_registry: Option<bool>,

    /// Further host names under which the registry answers while it needs no login, without ports:
    /// hutong,schemas.example.org
    #[arg(long, value_name = "LIST")]
    pub registry_hosts: Option<String>,

    /// The web sites whose scripts may call the registry from a browser:
    /// http(s)://HOST:PORT,... [default: none]
    #[arg(long, value_name = "LIST")]
    pub registry_origins: Option<String>,

    /// Serve the registry with TLS, by the certificate of the first listener that has one
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub registry_tls: Option<bool>,

    /// Serve the registry with TLS, by this certificate with its chain, as PEM. It is read again
    /// when it changes
    #[arg(long, value_name = "FILE")]
    pub registry_certificate: Option<PathBuf>,

    /// Private key of that certificate, as PEM
    #[arg(long, value_name = "FILE")]
    pub registry_key: Option<PathBuf>,

    /// Log lines as text or as json, on standard error [default: text]
    #[arg(long, value_name = "FORMAT", hide_possible_values = true)]
    pub log_format: Option<LogFormat>,

    /// The least important log lines to print: error, warn, info, debug or trace [default: info]
    #[arg(long, value_name = "LEVEL", hide_possible_values = true)]
    pub log_level: Option<LogLevel>,

    #[command(flatten)]
    #[serde(skip)]
    pub security: SecurityOptions,

    /// Values for a cluster that has none of its own.
    #[arg(skip)]
    #[serde(skip)]
    pub first_settings: FirstSettings,

    /// Whether the defaults of the container image have opened the node's ports on all addresses.
    #[arg(skip)]
    #[serde(skip)]
    pub opens_container: bool,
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

/// How shards wait for sockets and disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Io {
    /// io_uring if the system allows it, otherwise epoll.
    #[default]
    Auto,
    /// io_uring, or no start.
    #[value(alias = "io_uring")]
    #[serde(alias = "io_uring")]
    IoUring,
    /// epoll for sockets, and threads for the disk.
    Epoll,
}

impl RawConfig {
    /// Whether these settings say where the node listens, and so override all settings of lower
    /// priority about that.
    fn decides_listeners(&self) -> bool {
        self.listen.is_some() || self.listeners.is_some()
    }

    /// Whether these settings override the advertised addresses of `below`. They also do if they
    /// switch between `--listen` and `--listeners`, since those addresses then don't fit.
    fn decides_advertised(&self, below: &RawConfig) -> bool {
        let advertises = self.advertise.is_some() || self.advertised_listeners.is_some();
        let switches_option = self.listeners.is_some() != below.listeners.is_some();
        advertises || (self.decides_listeners() && switches_option)
    }

    /// Merges two sets of settings. A value of `below` is only used where `self` has none.
    pub(super) fn over(self, below: RawConfig) -> RawConfig {
        // An option about CPUs overrides the file's settings about them, whichever of the two it
        // is.
        let placed = self.cpus.is_some() || self.no_pin.is_some();
        let listens = self.decides_listeners();
        let advertises = self.decides_advertised(&below);
        let decides_page = self.page.is_some() || self.no_page.is_some();
        let decides_http = self.http.is_some() || self.no_http.is_some();
        let decides_registry = self.registry.is_some() || self.no_registry.is_some();
        RawConfig {
            dev: self.dev.or(below.dev),
            ephemeral: self.ephemeral.or(below.ephemeral),
            node_id: self.node_id.or(below.node_id),
            cluster_id: self.cluster_id.or(below.cluster_id),
            peers: self.peers.or(below.peers),
            join: self.join.or(below.join),
            wait_for_peers: self.wait_for_peers.or(below.wait_for_peers),
            rack: self.rack.or(below.rack),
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
            disk_throughput: self.disk_throughput.or(below.disk_throughput),
            disk_iops: self.disk_iops.or(below.disk_iops),
            scrub_per_second: self.scrub_per_second.or(below.scrub_per_second),
            bucket: self.bucket.or(below.bucket),
            bucket_endpoint: self.bucket_endpoint.or(below.bucket_endpoint),
            bucket_region: self.bucket_region.or(below.bucket_region),
            bucket_ca: self.bucket_ca.or(below.bucket_ca),
            bucket_credentials: self.bucket_credentials.or(below.bucket_credentials),
            io: self.io.or(below.io),
            journal_sync: self.journal_sync.or(below.journal_sync),
            no_auto_create_topics: self.no_auto_create_topics.or(below.no_auto_create_topics),
            default_partitions: self.default_partitions.or(below.default_partitions),
            group_initial_rebalance_delay_ms: self
                .group_initial_rebalance_delay_ms
                .or(below.group_initial_rebalance_delay_ms),
            connections_max: self.connections_max.or(below.connections_max),
            connections_max_idle_ms: self.connections_max_idle_ms.or(below.connections_max_idle_ms),
            metrics: self.metrics.or(below.metrics),
            page: self.page.or(below.page),
            no_page: if decides_page { self.no_page } else { below.no_page },
            page_hosts: self.page_hosts.or(below.page_hosts),
            page_changes: self.page_changes.or(below.page_changes),
            page_tls: self.page_tls.or(below.page_tls),
            page_certificate: self.page_certificate.or(below.page_certificate),
            page_key: self.page_key.or(below.page_key),
            page_schema_registry: self.page_schema_registry.or(below.page_schema_registry),
            http: self.http.or(below.http),
            no_http: if decides_http { self.no_http } else { below.no_http },
            http_hosts: self.http_hosts.or(below.http_hosts),
            http_origins: self.http_origins.or(below.http_origins),
            http_tls: self.http_tls.or(below.http_tls),
            http_certificate: self.http_certificate.or(below.http_certificate),
            http_key: self.http_key.or(below.http_key),
            registry: self.registry.or(below.registry),
            no_registry: if decides_registry { self.no_registry } else { below.no_registry },
            registry_hosts: self.registry_hosts.or(below.registry_hosts),
            registry_origins: self.registry_origins.or(below.registry_origins),
            registry_tls: self.registry_tls.or(below.registry_tls),
            registry_certificate: self.registry_certificate.or(below.registry_certificate),
            registry_key: self.registry_key.or(below.registry_key),
            log_format: self.log_format.or(below.log_format),
            log_level: self.log_level.or(below.log_level),
            security: self.security.over(below.security),
            first_settings: below.first_settings.into_iter().chain(self.first_settings).collect(),
            opens_container: self.opens_container || below.opens_container,
        }
    }
}
