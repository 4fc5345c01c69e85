//! One budget for a node's disk.
//!
//! A disk is one queue, and whatever waits in it delays each acknowledgement. So all other work
//! waits in the broker. It may have a *window* of bytes in flight, which `control` fits to the time
//! that journal writes take. A disk that gets slower slows that work at once, since a piece only
//! begins when an earlier one has ended.
//!
//! - `control`: sets the window, ten times a second
//! - `claim`: one thread's share of the window, as pieces and rests
//! - `read_queue`: the reads that wait in a shard
//! - `spare_time`: further rests for jobs that nobody waits for
//!
//! Threads only share atomics here, so shards take no lock.

mod claim;
mod control;
mod read_queue;
pub mod spare_time;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

pub use claim::Claim;
pub(crate) use control::Control;
pub use hutong_core::shard::boundary::disk_user::DiskUser;
pub(crate) use read_queue::ReadQueue;

use crate::config::DiskLimits;

/// An operation takes at least this much of the window. A plain rented disk reaches both of its
/// limits at this size, as with 125 MB/s and 3,000 operations a second.
const OPERATION_BYTES: usize = 40 << 10;
/// Such a disk counts a larger read or write as several operations.
const OPERATION_BYTES_MAX: usize = 256 << 10;
/// The largest window. No disk gets faster with more.
const WINDOW_MAX: usize = 32 << 20;

/// The use of a disk, and the room that its journals leave.
#[derive(Debug, Default)]
pub struct DiskBudget {
    limits: DiskLimits,
    accounts: [Account; DiskUser::ALL.len()],
    window: AtomicUsize,
    /// The least share of urgent jobs.
    urgent_window: AtomicUsize,
    /// Whether work has wanted more than its share since the window was set.
    was_short: AtomicBool,
    /// How long the disk was at its limit of bytes, and at that of operations.
    limited_micros: [AtomicU64; 2],
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct Account {
    bytes: AtomicU64,
    operations: AtomicU64,
    done: AtomicU64,
    micros: AtomicU64,
    /// How many threads have work of this user.
    claims: AtomicUsize,
}

/// The reads and writes of a user so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub bytes: u64,
    /// As a rented disk counts them.
    pub operations: u64,
    /// How many reads and writes have ended, and the sum of their times.
    pub(crate) done: u64,
    micros: u64,
}

impl DiskBudget {
    /// For a disk on which nothing was written yet.
    pub fn new(limits: DiskLimits) -> Arc<DiskBudget> {
        Arc::new(DiskBudget { limits, window: WINDOW_MAX.into(), ..DiskBudget::default() })
    }

    /// Counts a read or a write of this size.
    pub(crate) fn count(&self, user: DiskUser, bytes: usize) {
        let account = &self.accounts[user as usize];
        account.bytes.fetch_add(bytes as u64, Relaxed);
        account.operations.fetch_add(bytes.div_ceil(OPERATION_BYTES_MAX) as u64, Relaxed);
    }

    /// A read or a write has taken this long.
    pub(crate) fn note_done(&self, user: DiskUser, took: Duration) {
        let account = &self.accounts[user as usize];
        account.micros.fetch_add(took.as_micros() as u64, Relaxed);
        account.done.fetch_add(1, Relaxed);
    }

    /// The traffic of a user since the start.
    pub fn traffic(&self, user: DiskUser) -> Traffic {
        let it = &self.accounts[user as usize];
        let [bytes, operations, done, micros] =
            [&it.bytes, &it.operations, &it.done, &it.micros].map(|it| it.load(Relaxed));
        Traffic { bytes, operations, done, micros }
    }

    /// The names of the disk's two limits, and how long it was at each.
    pub fn limited(&self) -> [(&'static str, Duration); 2] {
        let time = |nth: usize| Duration::from_micros(self.limited_micros[nth].load(Relaxed));
        [("bytes", time(0)), ("operations", time(1))]
    }
}

#[cfg(test)]
mod tests;
