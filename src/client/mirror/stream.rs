//! The state that the readers and the writers share.
//!
//! A *stream* carries one partition from a reader to a writer. Any failure ends it for good, and
//! only an audit begins a new one. So neither thread has anything to repair.

use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::survey::Part;

/// How many bytes may wait for the writers, and how many all readers together fetch at a time.
const BYTES_MAX: usize = 24 << 20;
/// The least and the most that one reader fetches at a time.
const FETCH_BYTES: (usize, usize) = (16 << 10, 4 << 20);
/// The memory that an excerpt takes besides its bytes.
const LOAD_BYTES: usize = 256;

/// A partition that is being copied.
pub(super) struct Stream {
    pub part: Part,
    /// The end of the last excerpt that the target has taken.
    pub written: AtomicI64,
    /// The copy has all that the source had at this time.
    pub complete_at_ms: AtomicI64,
    /// Why it has ended.
    pub ended: OnceLock<String>,
}

impl Stream {
    pub(super) fn end(&self, why: &str) {
        self.ended.get_or_init(|| why.to_owned());
    }

    pub(super) fn goes_on(&self) -> bool {
        self.ended.get().is_none()
    }
}

/// The limits and the counts of all streams.
#[derive(Default)]
pub(super) struct Flow {
    bytes_per_second: Option<u64>,
    /// When the bytes that were fetched so far are within that rate.
    paid_at: Mutex<Option<Instant>>,
    waiting_bytes: Mutex<usize>,
    has_room: Condvar,
    pub readers: AtomicUsize,
    pub written_bytes: AtomicU64,
}

/// An excerpt on its way to a writer. It takes room until it is dropped.
pub(super) struct Load {
    pub stream: Arc<Stream>,
    pub excerpt: Bytes,
    /// The offset behind it.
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
        (all / self.readers.load(Ordering::Relaxed).max(1)).clamp(FETCH_BYTES.0, FETCH_BYTES.1)
    }

    /// Waits until the bytes of a fetch that began at this time are within the rate.
    pub(super) fn throttle(&self, bytes: usize, began: Instant) {
        let Some(rate) = self.bytes_per_second.filter(|_| bytes > 0) else { return };
        let mut paid_at = self.paid_at.lock().unwrap_or_else(PoisonError::into_inner);
        let cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
        let until = paid_at.map_or(began, |at| at.max(began)) + cost;
        *paid_at = Some(until);
        drop(paid_at);
        std::thread::sleep(until.saturating_duration_since(Instant::now()));
    }

    /// Waits until there is room for an excerpt.
    pub(super) fn load(self: &Arc<Flow>, stream: Arc<Stream>, excerpt: Bytes, end: i64) -> Load {
        let waiting = self.waiting_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = self.has_room.wait_while(waiting, |bytes| *bytes >= BYTES_MAX);
        *waiting.unwrap_or_else(PoisonError::into_inner) += excerpt.len() + LOAD_BYTES;
        Load { stream, excerpt, end, flow: self.clone() }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let mut waiting = self.flow.waiting_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        if *waiting >= BYTES_MAX {
            self.flow.has_room.notify_all();
        }
        *waiting -= self.excerpt.len() + LOAD_BYTES;
    }
}
