//! Shares a node's disk between journal writes and all other work.
//!
//! A disk is one queue, and any read or write in it delays the acknowledgements of producers. So
//! work other than journal writes waits in the broker. The *window* is the number of bytes that
//! such work may have in flight. The work is done in *pieces*, which are single reads or writes,
//! and a *rest* is a pause between two pieces. A disk that gets slower slows the work at once,
//! since a piece only begins when an earlier one has ended.
//!
//! - `control`: sizes the window by the latency of journal writes, ten times a second
//! - `share`: divides the window among the threads that use the disk
//! - `read_queue`: holds a shard's reads back until they fit into the window
//! - `spare_time`: slows background jobs further, since no client waits for them
//!
//! Shards only touch the budget's atomics, so they take no lock for it.

mod control;
mod read_queue;
mod share;
pub mod spare_time;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

pub(crate) use control::Control;
pub use hutong_core::shard::boundary::disk_user::DiskUser;
pub(crate) use read_queue::ReadQueue;
pub use share::DiskShare;

use crate::config::DiskLimits;

/// A read or a write counts as at least this many bytes in flight. At this size, a plain cloud
/// volume with 125 MB and 3,000 operations a second reaches both of its limits.
const OPERATION_BYTES: usize = 40 << 10;
/// A cloud volume counts a read or a write of more bytes than this as several operations.
const OPERATION_BYTES_MAX: usize = 256 << 10;
/// The most bytes that work other than journal writes may ever have in flight. No disk gets faster
/// with more.
const WINDOW_MAX: usize = 32 << 20;

/// The two limits of a cloud volume: bytes a second, and operations a second.
#[derive(Clone, Copy, Debug)]
enum Limit {
    Bytes,
    Operations,
}

/// The traffic counters of a node's disk, and the limit on the bytes that work other than journal
/// writes may have in flight.
#[derive(Debug, Default)]
pub struct DiskBudget {
    limits: DiskLimits,
    accounts: [Account; DiskUser::ALL.len()],
    window: AtomicUsize,
    /// The bytes that urgent jobs may have in flight, however much other disk work is slowed.
    urgent_window: AtomicUsize,
    /// Whether any disk work has wanted more bytes in flight than it was allowed, since that limit
    /// was last adjusted.
    was_short: AtomicBool,
    /// How many microseconds the disk has spent at each [`Limit`].
    limited_micros: [AtomicU64; 2],
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct Account {
    bytes: AtomicU64,
    operations: AtomicU64,
    done: AtomicU64,
    micros: AtomicU64,
    /// How many threads are reading or writing for this user of the disk.
    shares: AtomicUsize,
}

/// The reads and writes of one user of the disk since the node started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub bytes: u64,
    /// The number of operations, as a cloud volume counts them: one for each 256 KiB begun.
    pub operations: u64,
    /// How many reads and writes have ended.
    pub(crate) done: u64,
    /// The sum of the latencies of the reads and writes that have ended, in microseconds.
    micros: u64,
}

impl DiskBudget {
    /// Makes the budget of a disk without traffic so far. It begins by allowing the most bytes in
    /// flight.
    pub fn new(limits: DiskLimits) -> Arc<DiskBudget> {
        Arc::new(DiskBudget { limits, window: WINDOW_MAX.into(), ..DiskBudget::default() })
    }

    /// Counts a read or a write of this size.
    pub(crate) fn count(&self, user: DiskUser, bytes: usize) {
        let account = &self.accounts[user as usize];
        account.bytes.fetch_add(bytes as u64, Relaxed);
        account.operations.fetch_add(bytes.div_ceil(OPERATION_BYTES_MAX) as u64, Relaxed);
    }

    /// Records the latency of a read or a write that has ended.
    pub(crate) fn note_done(&self, user: DiskUser, took: Duration) {
        let account = &self.accounts[user as usize];
        account.micros.fetch_add(took.as_micros() as u64, Relaxed);
        account.done.fetch_add(1, Relaxed);
    }

    /// The traffic of one user of the disk since the node started.
    pub fn traffic(&self, user: DiskUser) -> Traffic {
        let account = &self.accounts[user as usize];
        Traffic {
            bytes: account.bytes.load(Relaxed),
            operations: account.operations.load(Relaxed),
            done: account.done.load(Relaxed),
            micros: account.micros.load(Relaxed),
        }
    }

    /// The names of the disk's two limits, and how long it was at each.
    pub fn limited(&self) -> [(&'static str, Duration); 2] {
        let time =
            |limit: Limit| Duration::from_micros(self.limited_micros[limit as usize].load(Relaxed));
        [("bytes", time(Limit::Bytes)), ("operations", time(Limit::Operations))]
    }
}

#[cfg(test)]
mod tests;
