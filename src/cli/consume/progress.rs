//! The state that the threads of a consumer share: how far each partition is printed, and from
//! which broker it is fetched.
//!
//! A partition's offset moves only after the records before it are written out, so it can be
//! committed at any time. A thread that needs both locks takes the printer's lock first.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::printer::Printer;
use crate::cli::limits::CONSOLE_DECOMPRESSED_BYTES_MAX;
use hutong_client::cluster::Key;
use hutong_client::group::member::Offsets;
use hutong_client::records::Fetched;
use hutong_protocol::model::ids::TopicId;

/// How long a write to a full pipe may delay a rebalance or the end of the command.
const WRITE_GRACE: Duration = Duration::from_secs(2);
/// How often the main thread checks whether a write to a full pipe has ended.
const WRITE_POLL: Duration = Duration::from_millis(2);

/// The state of a partition that this consumer reads.
#[derive(Clone, Copy, Debug)]
pub struct PartitionCursor {
    /// The offset of the first record that isn't yet written to standard output.
    pub next: i64,
    /// The offset before which the consumer stops. It is `i64::MAX` if the consumer waits for new
    /// records.
    pub stop: i64,
    /// The broker to fetch from. `None` until the main thread has found it (again).
    pub leader: Option<i32>,
    /// The id of the topic that the offsets belong to. It is set together with the leader, unless
    /// the broker is too old for topic ids.
    pub topic_id: Option<TopicId>,
    /// Whether the last fetch has failed.
    pub is_failing: bool,
}

impl PartitionCursor {
    /// Whether the partition is printed up to the offset at which the consumer stops.
    pub fn is_done(&self) -> bool {
        self.next >= self.stop
    }
}

/// The output, and the partitions that are printed to it.
pub struct Progress {
    printer: Mutex<Printer>,
    cursors: Mutex<BTreeMap<Key, PartitionCursor>>,
    is_releasing: AtomicBool,
    has_enough: AtomicBool,
}

impl Progress {
    /// The progress of a consumer that reads no partition yet.
    pub fn new(printer: Printer) -> Progress {
        Progress {
            printer: Mutex::new(printer),
            cursors: Mutex::default(),
            is_releasing: AtomicBool::new(false),
            has_enough: AtomicBool::new(false),
        }
    }

    /// Locks the state of all partitions that are read. No thread does I/O while it holds this
    /// lock.
    pub fn cursors(&self) -> MutexGuard<'_, BTreeMap<Key, PartitionCursor>> {
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether as many records are written out as `--count` asks for.
    pub fn has_enough(&self) -> bool {
        self.has_enough.load(Ordering::SeqCst)
    }

    /// How far each partition is written out.
    pub fn offsets(&self) -> Offsets {
        self.cursors().iter().map(|(partition, cursor)| (partition.clone(), cursor.next)).collect()
    }

    /// Stops reading all partitions, and returns how far each is written out.
    pub fn release(&self) -> Offsets {
        self.is_releasing.store(true, Ordering::SeqCst);
        let began = Instant::now();
        while self.printer.try_lock().is_err() && began.elapsed() < WRITE_GRACE {
            std::thread::sleep(WRITE_POLL);
        }
        let offsets = self.offsets();
        self.cursors().clear();
        self.is_releasing.store(false, Ordering::SeqCst);
        offsets
    }

    /// Prints the records fetched from one partition. Nothing is printed if the consumer has
    /// meanwhile given the partition up, or if the partition's offset or topic id has changed.
    pub fn print(&self, fetched: &Fetched, topic_id: Option<TopicId>) -> Result<()> {
        let mut printer = self.printer.lock().unwrap_or_else(PoisonError::into_inner);
        let must_stop =
            |printer: &Printer| printer.has_enough() || self.is_releasing.load(Ordering::SeqCst);
        if must_stop(&printer) {
            return Ok(());
        }
        let partition = &fetched.key();
        let (topic, number) = partition;
        let mut written = fetched.from;
        let is_current = |cursor: &PartitionCursor| {
            cursor.topic_id == topic_id && cursor.next == written && !cursor.is_done()
        };
        let cursor = self.cursors().get(partition).copied();
        let Some(PartitionCursor { stop, .. }) = cursor.filter(is_current) else {
            return Ok(());
        };
        let mut bytes_left = CONSOLE_DECOMPRESSED_BYTES_MAX;
        let mut printed = Ok(false);
        let next = fetched.read(&mut bytes_left, |record| {
            if record.offset >= stop {
                return ControlFlow::Break(());
            }
            printed = printer.print(topic, *number, record);
            let goes_on = match printed {
                Ok(true) => self.advance(partition, topic_id, &mut written, record.offset + 1),
                Ok(false) => true,
                Err(_) => false,
            };
            if goes_on && !must_stop(&printer) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        printed?;
        printer.flush()?;
        self.advance(partition, topic_id, &mut written, next.min(stop));
        self.has_enough.store(printer.has_enough(), Ordering::SeqCst);
        Ok(())
    }

    /// Moves the offset up to which a partition is printed from `written` to `next`. Returns false
    /// if another thread has meanwhile changed that offset, or given the partition up.
    fn advance(
        &self,
        partition: &Key,
        topic_id: Option<TopicId>,
        written: &mut i64,
        next: i64,
    ) -> bool {
        let mut cursors = self.cursors();
        let cursor = cursors.get_mut(partition).filter(|cursor| cursor.topic_id == topic_id);
        let Some(cursor) = cursor.filter(|cursor| cursor.next == *written) else {
            return false;
        };
        cursor.next = next;
        cursor.is_failing = false;
        *written = next;
        true
    }
}
