//! The thread that fetches from one broker of the source.
//!
//! The reader uses a fetch session, so that partitions without new records cost neither side
//! anything.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Instant;

use anyhow::{Result, ensure};

use super::cursor::CopyCursor;
use super::fetch::{Expected, FetchPosition, request};
use super::guard::Probe;
use super::stream::{Flow, Load, PartitionStream};
use crate::cluster::Dialer;
use crate::connection::{Connection, check};
use crate::records::{Fetched, now_ms};
use hutong_protocol::limits::ENTRY_BYTES_TARGET;

/// How long the source may wait for records.
const WAIT_MS: i32 = 500;
/// After this many Fetch responses in a row that have bytes but nothing to copy, the affected
/// partitions fail and are checked again.
const USELESS_MAX: u32 = 3;

/// A partition that a reader thread fetches, with its cursor and the queue of its writer thread.
pub(super) struct Feed {
    pub stream: Arc<PartitionStream>,
    pub cursor: CopyCursor,
    pub writer: Sender<Load>,
    /// The records before this offset were written while the source's ACLs were off. So a copy that
    /// catches up needs no [`Probe`] after each fetch.
    pub open_until: i64,
}

#[derive(Default)]
struct SourceReader {
    connection: Option<Connection>,
    feeds: Vec<Feed>,
    expected: Expected,
    session_id: i32,
    /// The epoch of the fetch session. With 0, the next request names all partitions, and opens a
    /// new session.
    epoch: i32,
    /// The indexes in `feeds` of the partitions whose fetch offsets have advanced since the last
    /// request.
    moved: Vec<usize>,
    useless: u32,
}

/// Runs a reader thread. It ends when it has no partition left and the sender of `new` is gone.
pub(super) fn run(dialer: &Dialer, new: &Receiver<Feed>, flow: &Arc<Flow>) {
    while let Ok(first) = new.recv() {
        let mut reader = SourceReader { feeds: vec![first], ..SourceReader::default() };
        flow.readers.fetch_add(1, Ordering::Relaxed);
        while reader.update(new) {
            if let Err(error) = reader.fetch(dialer, flow) {
                let why = format!("at the source, {error:#}");
                reader.feeds.iter().for_each(|feed| feed.stream.end(&why));
                break;
            }
        }
        flow.readers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl SourceReader {
    /// Drops the partitions whose streams have ended, and adds the new ones. Returns whether any
    /// partition is left.
    fn update(&mut self, new: &Receiver<Feed>) -> bool {
        // Without a fetch session, the partitions that got records last must move to the end of the
        // request, or the others could starve.
        if self.epoch == 0
            && let Some(last) = self.moved.last()
        {
            self.feeds.rotate_left(last + 1);
        }
        let before = self.feeds.len();
        self.feeds.extend(new.try_iter());
        let with_new = self.feeds.len();
        self.feeds.retain(|feed| feed.stream.goes_on());
        if with_new != before || with_new != self.feeds.len() {
            self.epoch = 0;
        }
        !self.feeds.is_empty()
    }

    fn fetch(&mut self, dialer: &Dialer, flow: &Arc<Flow>) -> Result<()> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(dialer.open()?),
        };
        if self.epoch == 0 {
            self.moved = (0..self.feeds.len()).collect();
        }
        let wanted = Vec::from_iter(self.moved.drain(..).map(|at| self.feeds[at].wanted()));
        if self.epoch == 0 {
            self.expected = Expected::new(connection, &wanted)?;
        }
        let request = request(&wanted, ENTRY_BYTES_TARGET as i32)
            .with_max_wait_ms(WAIT_MS)
            .with_max_bytes(flow.fetch_bytes() as i32)
            .with_session_id(self.session_id)
            .with_session_epoch(self.epoch);
        let began = Instant::now();
        let (session_id, parts) = self.expected.fetch(connection, &request)?;
        self.session_id = session_id;
        self.epoch = if session_id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
        let mut bytes = 0;
        let now_ms = now_ms();
        let mut probe = Probe::new(connection);
        let must_move = self.useless >= USELESS_MAX;
        for (at, data) in parts {
            let feed = &mut self.feeds[at];
            let fetched = Fetched::new(data, feed.cursor.next, true);
            bytes += fetched.bytes().len();
            match feed.pass_on(&fetched, flow, &mut probe, now_ms, must_move) {
                Ok(true) => self.moved.push(at),
                Ok(false) => {}
                Err(error) => feed.stream.end(&format!("at the source, {error:#}")),
            }
        }
        self.useless = if bytes > 0 && self.moved.is_empty() { self.useless + 1 } else { 0 };
        flow.throttle(bytes, began);
        Ok(())
    }
}

impl Feed {
    fn wanted(&self) -> FetchPosition<'_> {
        let part = &self.stream.part;
        FetchPosition { key: &part.key, location: part.source, offset: self.cursor.next }
    }

    /// Passes the fetched batches to the partition's writer thread. Returns whether there was
    /// anything to write.
    fn pass_on(
        &mut self,
        fetched: &Fetched,
        flow: &Arc<Flow>,
        probe: &mut Probe<'_>,
        now_ms: i64,
        must_move: bool,
    ) -> Result<bool> {
        check(fetched.code.0, None)?;
        let complete_at_ms = self.stream.complete_at_ms.load(Ordering::Relaxed);
        self.cursor.safe_since_ms = self.cursor.safe_since_ms.max(complete_at_ms);
        let Some(copied_range) = self.cursor.take(fetched, now_ms)? else {
            let is_stuck = must_move && !fetched.bytes().is_empty();
            ensure!(!is_stuck, "the batches for offset {} make no sense", fetched.from);
            return Ok(false);
        };
        if self.cursor.end > self.open_until && flow.needs_open_source.load(Ordering::Relaxed) {
            probe.check()?;
            self.open_until = fetched.end;
        }
        let load = flow.load(self.stream.clone(), copied_range, self.cursor.end);
        ensure!(self.writer.send(load).is_ok(), "its writer has ended");
        Ok(true)
    }
}
