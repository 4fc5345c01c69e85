//! The bounds of an executor that runs on epoll.

use crate::limits::JOURNAL_WRITES_IN_FLIGHT_MAX;

/// How many threads write for one shard on epoll. Two groups can have all their writes under way.
pub const DISK_WRITERS_MAX: usize = 2 * JOURNAL_WRITES_IN_FLIGHT_MAX;
/// How many threads read for one shard on epoll.
pub const DISK_READERS_MAX: usize = 8;
/// Once a process has this many disk threads, no shard gets more than its first writer and reader.
/// Containers often allow 1,024 threads, and the node needs some for other work.
pub const DISK_THREADS_MAX: usize = 512;
