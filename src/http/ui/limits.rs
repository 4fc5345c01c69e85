//! The limits of the web UI. The limits of its HTTP server are defined with those of the broker.

use std::time::Duration;

use hutong_protocol::limits::{HTTP_REQUEST_BYTES_MAX, RECORD_BATCH_BYTES_MAX};

/// The most HTTP connections at the same time. A browser opens up to six.
pub const WEB_UI_CLIENTS_MAX: usize = 32;
/// The time for each step of an HTTP request, and how long a connection may be idle.
pub const WEB_UI_CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest form of a change. A form escapes a byte of a record into three.
pub const WEB_UI_CHANGE_BYTES_MAX: usize = 3 * RECORD_BATCH_BYTES_MAX + HTTP_REQUEST_BYTES_MAX;
/// The most forms above [`HTTP_REQUEST_BYTES_MAX`] that are received at the same time.
pub const WEB_UI_LARGE_CHANGES_MAX: usize = 2;
/// The most logins that are checked at the same time. Others wait for their turn.
pub const WEB_UI_LOGIN_CHECKS_MAX: u64 = 2;
/// How long a broker may take for one response.
pub const WEB_UI_BROKER_TIMEOUT: Duration = Duration::from_secs(5);
/// An API call that needs many Kafka requests stops after this time, and returns a partial result.
pub const WEB_UI_WORK_TIME: Duration = Duration::from_secs(1);

/// The most logins that are remembered.
pub const WEB_UI_SESSIONS_MAX: usize = 64;
/// The most logins that are remembered for one user, so that one user can't push out all others.
pub const WEB_UI_USER_SESSIONS_MAX: usize = 8;
/// A login is forgotten after this time without a request.
pub const WEB_UI_SESSION_IDLE: Duration = Duration::from_secs(30 * 60);
/// A login is forgotten after this time in any case.
pub const WEB_UI_SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// How many refused changes of visitors without a login get their own lines in the audit log,
/// within [`WEB_UI_AUDIT_PERIOD`].
pub const WEB_UI_AUDIT_REFUSALS_MAX: u64 = 100;
/// The period after which one line in the audit log counts the refused changes that got no line of
/// their own.
pub const WEB_UI_AUDIT_PERIOD: Duration = Duration::from_secs(10);

/// The most unused clients of the cluster that stay connected.
pub const WEB_UI_IDLE_CLUSTERS_MAX: usize = 8;
/// Connections to the cluster are closed after this time without a request.
pub const WEB_UI_CONNECTION_IDLE: Duration = Duration::from_secs(15);

/// The most rows of a list in the web UI. A visitor finds further rows by using the filter.
pub const WEB_UI_ROWS_MAX: usize = 10_000;
/// The most members of a group in a list.
pub const WEB_UI_MEMBERS_MAX: usize = 500;
/// The most partitions that a browser watches for stalled consumers. Those with the most lag come
/// first.
pub const WEB_UI_LAGGING_MAX: usize = 10_000;
/// The most partitions whose offsets are requested at once. It equals the most partitions that a
/// topic can have.
pub const WEB_UI_PARTITIONS_MAX: usize = 100_000;

/// The most partitions that one step of a search reads.
pub const WEB_UI_RANGES_MAX: usize = 64;
/// The most records that one step of a search returns, of all partitions together.
pub const WEB_UI_RECORDS_MAX: usize = 256;
/// How many offsets a search reads on after the first record that is newer than its time range,
/// since timestamps can be out of order.
pub const WEB_UI_LATE_OFFSETS: i64 = 1000;
/// The size of the first fetch of a partition. Each further one is twice as large.
pub const WEB_UI_FETCH_BYTES_FIRST: i32 = 32 << 10;
/// The size of the largest fetch. A larger batch still comes whole.
pub const WEB_UI_FETCH_BYTES_MAX: i32 = 1 << 20;
/// The most bytes that are decompressed from one Fetch response.
pub const WEB_UI_DECOMPRESSED_BYTES_MAX: u64 = 64 << 20;
/// How many bytes of a key or a value a list of records shows, and how many of a header the view of
/// one record shows.
pub const WEB_UI_PREVIEW_BYTES: usize = 256;
/// How many bytes of its key and of its value the view of one record shows.
pub const WEB_UI_FIELD_BYTES_MAX: usize = 64 << 10;
/// How many headers the view of one record shows.
pub const WEB_UI_HEADERS_MAX: usize = 100;
/// The largest record that can be copied or downloaded.
pub const WEB_UI_RECORD_BYTES_MAX: usize = 16 << 20;
/// The longest text to search for.
pub const WEB_UI_PATTERN_BYTES_MAX: usize = 1024;

/// How long the schema registry may take for one schema, with those that it refers to.
pub const WEB_UI_REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);
/// How many subjects of a list are shown with their formats and latest versions.
pub const WEB_UI_SUBJECT_DETAILS_MAX: usize = 100;
/// How many of a partition's newest offsets are read to find out whether its records have a schema.
pub const WEB_UI_SAMPLE_OFFSETS: i64 = 10;
