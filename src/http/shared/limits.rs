//! The limits that the ports for records and for the schema registry have in common.

use std::time::Duration;

/// The most HTTP connections at the same time.
pub const PORT_CLIENTS_MAX: usize = 1024;
/// The time for each step of a request, and how long a connection may be idle. Load balancers drop
/// theirs after a minute, and must be the first to do so.
pub const PORT_CLIENT_TIMEOUT: Duration = Duration::from_secs(75);

/// How long a broker may take for a connection or a response.
pub const PORT_BROKER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long what the cluster has said about a topic or about its ACLs is believed.
pub const PORT_METADATA_AGE: Duration = Duration::from_secs(1);

/// The most logins that are remembered.
pub const PORT_LOGINS_MAX: usize = 1024;
/// A new HTTP connection may use a login that a broker has accepted so long ago. So a new password
/// soon counts for new connections, and callers that connect for each request still share logins.
pub const PORT_LOGIN_AGE_AT_CONNECT: Duration = Duration::from_secs(1);
/// An open HTTP connection may use a login that a broker has accepted so long ago.
pub const PORT_LOGIN_AGE: Duration = Duration::from_secs(60);
/// The most new passwords or tokens from one address that are checked at the same time. Brokers
/// delay their refusals, so this limits how fast an address can guess.
pub const PORT_ADDRESS_CHECKS_MAX: usize = 2;
/// How long a new login waits for its check.
pub const PORT_CHECK_WAIT: Duration = Duration::from_secs(5);
/// The most threads for each kind of connection to brokers: those that check a new login, those to
/// this node, and those to other nodes.
pub const PORT_DIALS_MAX: u64 = 16;

/// Connections to brokers are closed after this time without a request.
pub const PORT_LINK_IDLE: Duration = Duration::from_secs(30);
/// A login or a producer id is forgotten after this time without a request. Each partition
/// remembers an id for a day, so a rare caller shouldn't take a new one for each record.
pub const PORT_CALLER_IDLE: Duration = Duration::from_secs(3600);
