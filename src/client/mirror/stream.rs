//! The state that a mirror's reader and writer threads share.
//!
//! A *stream* carries one partition from a reader to a writer. Any failure ends it for good, and
//! only a prefix check begins a new one. So neither thread has anything to repair.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::survey::PartitionPair;

/// How many bytes may wait for the writers, and how many all readers together fetch at a time.
const BYTES_MAX: usize = 24 << 20;
/// The lower bound of the byte limit in a reader's Fetch request.
const FETCH_BYTES_MIN: usize = 16 << 10;
/// The upper bound of the byte limit in a reader's Fetch request.
const FETCH_BYTES_MAX: usize = 4 << 20;
/// The bytes of memory that are charged for each queued write, in addition to its batches.
const LOAD_BYTES: usize = 256;

/// A partition that is being copied.
pub(super) struct PartitionStream {
    pub part: PartitionPair,
    /// The end offset up to which the target has acknowledged this partition's records.
    pub written: AtomicI64,
    /// The target has all records that the source had at this time, in milliseconds since 1970.
    pub complete_at_ms: AtomicI64,
    /// The reason why the stream has ended. It is unset while the stream runs.
    pub ended: OnceLock<String>,
}

impl PartitionStream {
    pub(super) fn end(&self, why: &str) {
        self.ended.get_or_init(|| why.to_owned());
    }

    pub(super) fn goes_on(&self) -> bool {
        self.ended.get().is_none()
    }
}

/// The rate limit, the memory limit and the other state that all streams of a mirror share.
#[derive(Default)]
pub(super) struct Flow {
    bytes_per_second: Option<u64>,
    /// The time until which readers must pause, so that the bytes fetched so far stay within
    /// `bytes_per_second`.
    paid_at: Mutex<Option<Instant>>,
    waiting_bytes: Mutex<usize>,
    has_room: Condvar,
    /// Whether the target's ACLs are off, so that it only gets records while the source's are too.
    pub needs_open_source: AtomicBool,
    pub readers: AtomicUsize,
    pub written_bytes: AtomicU64,
}

/// Batches of one partition on their way to a writer thread. They count against the mirror's memory
/// limit until they are dropped.
pub(super) struct Load {
    pub stream: Arc<PartitionStream>,
    pub copied_range: Bytes,
    /// The partition's end offset at the target after these batches are written.
    pub end: i64,
    flow: Arc<Flow>,
}

impl Flow {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Flow {
        Flow { bytes_per_second, ..Flow::default() }
    }

    /// How many bytes a reader may ask for.
    pub(super) fn fetch_bytes(&self) -> usize {
        let all = self.bytes_per_second.map_or(BYTES_MAX, |rate| BYTES_MAX.min(rate as usize / 4));
        (all / self.readers.load(Ordering::Relaxed).max(1)).clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX)
    }

    /// Sleeps long enough to keep the mirror within its rate limit, after a fetch that began at
    /// `began` has returned `bytes`.
    pub(super) fn throttle(&self, bytes: usize, began: Instant) {
        let Some(rate) = self.bytes_per_second else { return };
        if bytes == 0 {
            return;
        }
        let mut paid_at = self.paid_at.lock().unwrap_or_else(PoisonError::into_inner);
        let cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
        let until = paid_at.map_or(began, |at| at.max(began)) + cost;
        *paid_at = Some(until);
        drop(paid_at);
        std::thread::sleep(until.saturating_duration_since(Instant::now()));
    }

    /// Waits until the queued writes are below the memory limit, and then charges this copied range
    /// to that limit.
    pub(super) fn load(
        self: &Arc<Flow>,
        stream: Arc<PartitionStream>,
        copied_range: Bytes,
        end: i64,
    ) -> Load {
        let waiting = self.waiting_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = self.has_room.wait_while(waiting, |bytes| *bytes >= BYTES_MAX);
        *waiting.unwrap_or_else(PoisonError::into_inner) += copied_range.len() + LOAD_BYTES;
        Load { stream, copied_range, end, flow: self.clone() }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let mut waiting = self.flow.waiting_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        if *waiting >= BYTES_MAX {
            self.flow.has_room.notify_all();
        }
        *waiting -= self.copied_range.len() + LOAD_BYTES;
    }
}
