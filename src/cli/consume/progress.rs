//! What the threads of a consumer share: how far each partition is printed, and who reads it.
//!
//! An offset moves only after the records before it are written out, so it can be committed at any
//! time. Who needs both locks takes the printer's first.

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

/// How long a write to a full pipe may delay a rebalance or the end, and how often it is looked at.
const WRITE_GRACE: Duration = Duration::from_secs(2);
const WRITE_POLL: Duration = Duration::from_millis(2);

/// The state of a partition that this consumer reads.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// The first offset that isn't written out.
    pub next: i64,
    /// The first offset that isn't wanted.
    pub stop: i64,
    /// The broker to fetch from. `None` until the main thread has found it (again).
    pub leader: Option<i32>,
    /// The topic that the offsets belong to. It is set with the leader, unless the broker is old.
    pub topic_id: Option<TopicId>,
    /// Whether the last fetch has failed.
    pub is_failing: bool,
}

impl Place {
    /// Whether all that is wanted is printed.
    pub fn is_done(&self) -> bool {
        self.next >= self.stop
    }
}

/// The output, and the partitions that are printed to it.
pub struct Progress {
    printer: Mutex<Printer>,
    places: Mutex<BTreeMap<Key, Place>>,
    is_releasing: AtomicBool,
    has_enough: AtomicBool,
}

impl Progress {
    /// Begins without partitions.
    pub fn new(printer: Printer) -> Progress {
        let (places, is_releasing, has_enough) = Default::default();
        Progress { printer: Mutex::new(printer), places, is_releasing, has_enough }
    }

    /// The partitions. Nobody does I/O while holding them.
    pub fn places(&self) -> MutexGuard<'_, BTreeMap<Key, Place>> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether as many records are written out as `--count` asks for.
    pub fn has_enough(&self) -> bool {
        self.has_enough.load(Ordering::SeqCst)
    }

    /// How far each partition is written out.
    pub fn offsets(&self) -> Offsets {
        self.places().iter().map(|(partition, place)| (partition.clone(), place.next)).collect()
    }

    /// Stops reading all partitions, and returns how far each is written out.
    pub fn release(&self) -> Offsets {
        self.is_releasing.store(true, Ordering::SeqCst);
        let began = Instant::now();
        while self.printer.try_lock().is_err() && began.elapsed() < WRITE_GRACE {
            std::thread::sleep(WRITE_POLL);
        }
        let offsets = self.offsets();
        self.places().clear();
        self.is_releasing.store(false, Ordering::SeqCst);
        offsets
    }

    /// Prints what was fetched from the topic with this id, unless the partition was released or
    /// has moved on meanwhile.
    pub fn print(&self, fetched: &Fetched, topic_id: Option<TopicId>) -> Result<()> {
        let mut printer = self.printer.lock().unwrap_or_else(PoisonError::into_inner);
        let must_stop =
            |printer: &Printer| printer.has_enough() || self.is_releasing.load(Ordering::SeqCst);
        if must_stop(&printer) {
            return Ok(());
        }
        let (partition, mut written) = (&fetched.key(), fetched.from);
        let place =
            self.places().get(partition).copied().filter(|place| place.topic_id == topic_id);
        let Some(Place { stop, .. }) = place.filter(|it| it.next == written && !it.is_done())
        else {
            return Ok(());
        };
        let (mut bytes_left, mut printed) = (CONSOLE_DECOMPRESSED_BYTES_MAX, Ok(false));
        let next = fetched.read(&mut bytes_left, |record| {
            if record.offset >= stop {
                return ControlFlow::Break(());
            }
            printed = printer.print(&partition.0, partition.1, record);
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

    /// Moves a partition from `written` to `next`. False if it is no longer at `written`.
    fn advance(
        &self,
        partition: &Key,
        topic_id: Option<TopicId>,
        written: &mut i64,
        next: i64,
    ) -> bool {
        let mut places = self.places();
        let place = places.get_mut(partition).filter(|place| place.topic_id == topic_id);
        let Some(place) = place.filter(|place| place.next == *written) else {
            return false;
        };
        (place.next, place.is_failing, *written) = (next, false, next);
        true
    }
}
