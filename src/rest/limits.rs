//! The limits of records over HTTP.

use std::time::Duration;

/// The most HTTP connections at the same time.
pub const REST_CLIENTS_MAX: usize = 1024;
/// The time for each step of a request, and how long a connection may be idle. Load balancers drop
/// theirs after a minute, and must be the first to do so.
pub const REST_CLIENT_TIMEOUT: Duration = Duration::from_secs(75);

/// The largest body.
pub const REST_BODY_BYTES_MAX: usize = 16 << 20;
/// The most bytes of all large bodies together, and as much again for the responses to reads.
pub const REST_BODIES_BYTES_MAX: usize = 64 << 20;
/// The most records of one request or response.
pub const REST_RECORDS_MAX: usize = 10_000;

/// How long a write is tried. That is enough for several elections.
pub const REST_WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a read, or the search for a topic, is tried while the cluster fails it.
pub const REST_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a broker may take for a connection or a response.
pub const REST_BROKER_TIMEOUT: Duration = Duration::from_secs(4);
/// The most bytes of batches in one Produce request, unless its only batch is larger.
pub const REST_PRODUCE_BYTES_MAX: usize = 4 << 20;

/// The most reads at the same time. So long polls leave connections for writers.
pub const REST_READS_MAX: usize = 512;
/// The longest wait of a long poll.
pub const REST_WAIT_MAX: Duration = Duration::from_secs(30);
/// The size at which the response to a read ends, unless the caller names another.
pub const REST_READ_BYTES_DEFAULT: usize = 1 << 20;
/// The largest size that a caller can name.
pub const REST_READ_BYTES_MAX: usize = 8 << 20;
/// The most partitions of a cursor, which must fit into the head of a request.
pub const REST_CURSOR_PARTITIONS_MAX: usize = 1000;

/// How long what the cluster has said about a topic or about its ACLs is believed.
pub const REST_METADATA_AGE: Duration = Duration::from_secs(1);

/// The most logins that are remembered.
pub const REST_LOGINS_MAX: usize = 1024;
/// A new HTTP connection may use a login that a broker has accepted so long ago. So a new password
/// soon counts for new connections, and callers that connect for each request still share logins.
pub const REST_LOGIN_AGE_AT_CONNECT: Duration = Duration::from_secs(1);
/// An open HTTP connection may use a login that a broker has accepted so long ago.
pub const REST_LOGIN_AGE: Duration = Duration::from_secs(60);
/// The most new passwords or tokens from one address that are checked at the same time. Brokers
/// delay their refusals, so this limits how fast an address can guess.
pub const REST_ADDRESS_CHECKS_MAX: usize = 2;
/// The most threads for each kind of connection to brokers: those that check a new login, those to
/// this node, and those to other nodes.
pub const REST_DIALS_MAX: u64 = 16;

/// Connections to brokers are closed after this time without a request.
pub const REST_LINK_IDLE: Duration = Duration::from_secs(30);
/// A login or a producer id is forgotten after this time without a request. Each partition
/// remembers an id for a day, so a rare caller shouldn't take a new one for each record.
pub const REST_CALLER_IDLE: Duration = Duration::from_secs(3600);
