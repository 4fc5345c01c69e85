//! The limits of records over HTTP.

use std::time::Duration;

/// The largest body.
pub const REST_BODY_BYTES_MAX: usize = 16 << 20;
/// The most records of one request or response.
pub const REST_RECORDS_MAX: usize = 10_000;

/// How long a write is tried. That is enough for several elections.
pub const REST_WRITE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a read, or the search for a topic, is tried while the cluster fails it.
pub const REST_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The most bytes of batches in one Produce request, unless its only batch is larger.
pub const REST_PRODUCE_BYTES_MAX: usize = 4 << 20;

/// The most reads at the same time, and no more than half of the port's connections. So long polls
/// leave connections for writers.
pub const REST_READS_MAX: usize = 512;
/// The longest wait of a long poll.
pub const REST_WAIT_MAX: Duration = Duration::from_secs(30);
/// The size at which the response to a read ends, unless the caller names another.
pub const REST_READ_BYTES_DEFAULT: usize = 1 << 20;
/// The largest size that a caller can name.
pub const REST_READ_BYTES_MAX: usize = 8 << 20;
/// The most partitions of a cursor, which must fit into the head of a request.
pub const REST_CURSOR_PARTITIONS_MAX: usize = 1000;
