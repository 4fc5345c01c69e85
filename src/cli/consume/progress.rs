//! The state that the threads of a consumer share: how far each partition is printed, and from
//! which broker it is fetched.
//!
//! The offsets to commit move only after the records before them are written out, and have left the
//! pipe if the output is one. So they can be committed at any time. A thread that needs both locks
//! takes the printer's lock first.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Error, Result};

use super::decode::Undecoded;
use super::pipe::{Pipe, Piped, READER_GRACE};
use super::printer::RecordPrinter;
use hutong_client::cluster::Key;
use hutong_client::group::member::Offsets;
use hutong_client::records::{FETCH_DECOMPRESSED_BYTES_MAX, Fetched};
use hutong_protocol::model::ids::TopicId;

/// How often the main thread checks whether a write to a full pipe has ended.
const WRITE_POLL: Duration = Duration::from_millis(2);

/// The state of a partition that this consumer reads.
#[derive(Debug)]
pub struct PartitionCursor {
    /// The offset of the first record that isn't yet written to standard output.
    pub next: i64,
    /// The records before `next` that may still be in the pipe.
    pub piped: VecDeque<Piped>,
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

    /// The offset of the first record that doesn't count as done.
    pub fn first_unread(&self) -> i64 {
        self.piped.front().map_or(self.next, |record| record.offset)
    }

    /// Forgets the records within the first `read` bytes of the output.
    fn forget_read(&mut self, read: u64) {
        self.piped.drain(..self.piped.partition_point(|record| record.end <= read));
    }
}

/// The output, and the partitions that are printed to it.
pub struct ConsumeProgress {
    printer: Mutex<RecordPrinter>,
    pub pipe: Option<Arc<Pipe>>,
    cursors: Mutex<BTreeMap<Key, PartitionCursor>>,
    is_releasing: AtomicBool,
    has_enough: AtomicBool,
}

impl ConsumeProgress {
    /// The progress of a consumer that reads no partition yet.
    pub fn new(printer: RecordPrinter) -> ConsumeProgress {
        ConsumeProgress {
            pipe: printer.pipe(),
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

    fn read_bytes(&self) -> u64 {
        self.pipe.as_ref().map_or(0, |pipe| pipe.read())
    }

    /// The offsets to commit.
    pub fn offsets(&self) -> Offsets {
        let read = self.read_bytes();
        let mut cursors = self.cursors();
        cursors.values_mut().for_each(|cursor| cursor.forget_read(read));
        offsets_of(&cursors)
    }

    /// Stops reading all partitions, and returns them.
    pub fn release(&self) -> BTreeMap<Key, PartitionCursor> {
        self.is_releasing.store(true, Ordering::SeqCst);
        let began = Instant::now();
        let is_late = || began.elapsed() >= READER_GRACE;
        while self.printer.try_lock().is_err() && !is_late() {
            std::thread::sleep(WRITE_POLL);
        }
        if let Some(pipe) = &self.pipe {
            // However the wait ends, the offsets only cover what is read.
            let _ = pipe.wait_until_read(is_late);
        }
        let mut released = std::mem::take(&mut *self.cursors());
        let read = self.read_bytes();
        released.values_mut().for_each(|cursor| cursor.forget_read(read));
        self.is_releasing.store(false, Ordering::SeqCst);
        released
    }

    /// Prints the records fetched from one partition. Nothing is printed if the consumer has
    /// meanwhile given the partition up, or if the partition's offset or topic id has changed.
    pub fn print(&self, fetched: &Fetched, topic_id: Option<TopicId>) -> Result<()> {
        let mut printer = self.printer.lock().unwrap_or_else(PoisonError::into_inner);
        let is_releasing = || self.is_releasing.load(Ordering::SeqCst);
        let must_stop = |printer: &RecordPrinter| printer.has_enough() || is_releasing();
        if must_stop(&printer) {
            return Ok(());
        }
        let partition = &fetched.key();
        let (topic, number) = partition;
        let mut written = fetched.from;
        let is_current = |cursor: &&PartitionCursor| {
            cursor.topic_id == topic_id && cursor.next == written && !cursor.is_done()
        };
        let stop = self.cursors().get(partition).filter(is_current).map(|cursor| cursor.stop);
        let Some(stop) = stop else { return Ok(()) };
        let mut advance = |printer: &mut RecordPrinter, next| {
            self.advance(partition, topic_id, &mut written, next, printer.take_piped())
        };
        let mut bytes_left = FETCH_DECOMPRESSED_BYTES_MAX;
        let mut goes_on = Ok(true);
        let next = fetched.read(&mut bytes_left, |record| {
            if record.offset >= stop {
                return ControlFlow::Break(());
            }
            goes_on = match printer.print(topic, *number, record) {
                Ok(true) if !advance(&mut printer, record.offset + 1) => Ok(false),
                Ok(true) => printer.wait_for_reader(is_releasing),
                printed => printed.map(|_| true),
            };
            if matches!(goes_on, Ok(true)) && !must_stop(&printer) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if let Some(undecoded) = goes_on.as_ref().err().and_then(Error::downcast_ref::<Undecoded>) {
            // The group's next consumer then begins at this record.
            printer.flush()?;
            advance(&mut printer, undecoded.offset);
        }
        if goes_on? {
            printer.flush()?;
            advance(&mut printer, next.min(stop));
        }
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
        piped: Vec<Piped>,
    ) -> bool {
        let read = if piped.is_empty() { 0 } else { self.read_bytes() };
        let mut cursors = self.cursors();
        let cursor = cursors.get_mut(partition).filter(|cursor| cursor.topic_id == topic_id);
        let Some(cursor) = cursor.filter(|cursor| cursor.next == *written) else {
            return false;
        };
        cursor.next = next;
        cursor.piped.extend(piped);
        cursor.forget_read(read);
        cursor.is_failing = false;
        *written = next;
        true
    }
}

/// The offsets to commit for these partitions.
pub fn offsets_of(cursors: &BTreeMap<Key, PartitionCursor>) -> Offsets {
    cursors.iter().map(|(partition, cursor)| (partition.clone(), cursor.first_unread())).collect()
}
