//! The limits of the page. Those of its HTTP server are with the broker's.

use std::time::Duration;

/// The most HTTP connections at the same time. A browser opens up to six.
pub const PAGE_CLIENTS_MAX: usize = 32;
/// How long an HTTP connection may last.
pub const PAGE_CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a broker may take for one response.
pub const PAGE_BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time, an answer that takes many requests is sent as far as it has come.
pub const PAGE_WORK_TIME: Duration = Duration::from_secs(1);

/// The most logins that are remembered.
pub const PAGE_SESSIONS_MAX: usize = 64;
/// The most of them for one user, who so can't push out all others.
pub const PAGE_USER_SESSIONS_MAX: usize = 8;
/// A login is forgotten after this time without a request.
pub const PAGE_SESSION_IDLE: Duration = Duration::from_secs(30 * 60);
/// A login is forgotten after this time in any case.
pub const PAGE_SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// The most refused changes without a login that get their own lines in the audit log, in a period.
pub const PAGE_AUDIT_REFUSALS_MAX: u64 = 100;
/// After this period, one line counts the others.
pub const PAGE_AUDIT_PERIOD: Duration = Duration::from_secs(10);

/// The most unused clients of the cluster that stay connected.
pub const PAGE_IDLE_CLUSTERS_MAX: usize = 8;
/// Connections to the cluster are closed after this time without a request.
pub const PAGE_CONNECTION_IDLE: Duration = Duration::from_secs(15);

/// The most rows of a list. A filter finds the others.
pub const PAGE_ROWS_MAX: usize = 10_000;
/// The most members of a group in a list.
pub const PAGE_MEMBERS_MAX: usize = 500;
/// The most partitions of groups that a browser watches. Those with the most lag come first.
pub const PAGE_LAGGING_MAX: usize = 10_000;
/// The most partitions whose offsets are asked for at once. It is the size of the widest topic.
pub const PAGE_PARTITIONS_MAX: usize = 100_000;

/// The most partitions that one step of a search reads.
pub const PAGE_RANGES_MAX: usize = 64;
/// The most records that one step returns, of all partitions together.
pub const PAGE_RECORDS_MAX: usize = 256;
/// So many offsets behind the first record that is too new are searched with those before it.
pub const PAGE_LATE_OFFSETS: i64 = 1000;
/// The size of the first fetch of a partition. Each further one is twice as large.
pub const PAGE_FETCH_BYTES_FIRST: i32 = 32 << 10;
/// The size of the largest fetch. A larger batch still comes whole.
pub const PAGE_FETCH_BYTES_MAX: i32 = 1 << 20;
/// How much is decompressed of one fetch.
pub const PAGE_DECOMPRESSED_BYTES_MAX: u64 = 64 << 20;
/// How much a list shows of a key or a value, and an open record of a header.
pub const PAGE_PREVIEW_BYTES: usize = 256;
/// How much an open record shows of its key and of its value.
pub const PAGE_FIELD_BYTES_MAX: usize = 64 << 10;
/// How many headers an open record shows.
pub const PAGE_HEADERS_MAX: usize = 100;
/// The largest record that can be copied or downloaded.
pub const PAGE_RECORD_BYTES_MAX: usize = 16 << 20;
/// The longest text to search for.
pub const PAGE_PATTERN_BYTES_MAX: usize = 1024;

/// How long the schema registry may take for one schema, with those that it refers to.
pub const PAGE_REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the page doesn't ask again for a schema that it didn't get.
pub const PAGE_REGISTRY_BACKOFF: Duration = Duration::from_secs(10);
/// After so many unknown ids in keys or values of one size, a step of a search asks for no more.
pub const PAGE_REGISTRY_MISSES_MAX: usize = 3;
/// The most schemas that are remembered.
pub const PAGE_SCHEMAS_MAX: usize = 1000;
/// The most text of all of them.
pub const PAGE_SCHEMAS_BYTES_MAX: usize = 8 << 20;
/// The most schemas that one refers to, also through others.
pub const PAGE_SCHEMA_REFERENCES_MAX: usize = 100;
/// The most text of a schema and of those.
pub const PAGE_SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The most objects and arrays in that text.
pub const PAGE_SCHEMA_PARTS_MAX: usize = 20_000;
