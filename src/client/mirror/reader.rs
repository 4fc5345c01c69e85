//! The thread that fetches from one broker of the source.
//!
//! It uses a fetch session, so that quiet partitions cost neither side anything.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Instant;

use anyhow::{Result, ensure};

use super::cursor::Cursor;
use super::fetch::{Expected, Wanted, request};
use super::stream::{Flow, Load, Stream};
use crate::cluster::Dialer;
use crate::connection::{Connection, check};
use crate::records::{Fetched, now_ms};
use hutong_protocol::limits::ENTRY_BYTES_TARGET;

/// How long the source may wait for records.
const WAIT_MS: i32 = 500;
/// After so many responses in a row that have bytes but nothing to copy, their streams end.
const USELESS_MAX: u32 = 3;

/// A stream as its reader has it.
pub(super) struct Lane {
    pub stream: Arc<Stream>,
    pub cursor: Cursor,
    pub writer: Sender<Load>,
}

#[derive(Default)]
struct Reader {
    connection: Option<Connection>,
    lanes: Vec<Lane>,
    expected: Expected,
    session_id: i32,
    /// With 0, the next request names all lanes, and replaces the session.
    epoch: i32,
    /// The lanes whose offsets have moved since the last request.
    moved: Vec<usize>,
    useless: u32,
}

/// Reads until it has no lane, and can't get any.
pub(super) fn run(dialer: &Dialer, new: &Receiver<Lane>, flow: &Arc<Flow>) {
    while let Ok(first) = new.recv() {
        let mut reader = Reader { lanes: vec![first], ..Reader::default() };
        flow.readers.fetch_add(1, Ordering::Relaxed);
        while reader.update(new) {
            if let Err(error) = reader.fetch(dialer, flow) {
                let why = format!("at the source, {error:#}");
                reader.lanes.iter().for_each(|lane| lane.stream.end(&why));
                break;
            }
        }
        flow.readers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Reader {
    /// Drops the lanes that have ended, and takes the new ones. Returns whether it has any.
    fn update(&mut self, new: &Receiver<Lane>) -> bool {
        // Without a session, those that were served must go last, or the others could starve.
        if let Some(last) = self.moved.last().filter(|_| self.epoch == 0) {
            self.lanes.rotate_left(last + 1);
        }
        let before = self.lanes.len();
        self.lanes.extend(new.try_iter());
        let with_new = self.lanes.len();
        self.lanes.retain(|lane| lane.stream.goes_on());
        if with_new != before || with_new != self.lanes.len() {
            self.epoch = 0;
        }
        !self.lanes.is_empty()
    }

    fn fetch(&mut self, dialer: &Dialer, flow: &Arc<Flow>) -> Result<()> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(dialer.open()?),
        };
        if self.epoch == 0 {
            self.moved = (0..self.lanes.len()).collect();
        }
        let wanted = Vec::from_iter(self.moved.drain(..).map(|at| self.lanes[at].wanted()));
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
        let (mut bytes, now_ms) = (0, now_ms());
        for (at, data) in parts {
            let lane = &mut self.lanes[at];
            let fetched = Fetched::new(data, lane.cursor.next, true);
            bytes += fetched.bytes().len();
            match lane.pass_on(&fetched, flow, now_ms, self.useless >= USELESS_MAX) {
                Ok(has_moved) => self.moved.extend(has_moved.then_some(at)),
                Err(error) => lane.stream.end(&format!("at the source, {error:#}")),
            }
        }
        self.useless = if bytes > 0 && self.moved.is_empty() { self.useless + 1 } else { 0 };
        flow.throttle(bytes, began);
        Ok(())
    }
}

impl Lane {
    fn wanted(&self) -> Wanted<'_> {
        (&self.stream.part.key, self.stream.part.source, self.cursor.next)
    }

    /// Hands what was fetched to the writer. Returns whether there was anything.
    fn pass_on(
        &mut self,
        fetched: &Fetched,
        flow: &Arc<Flow>,
        now_ms: i64,
        must_move: bool,
    ) -> Result<bool> {
        check(fetched.code.0, None)?;
        let complete_at_ms = self.stream.complete_at_ms.load(Ordering::Relaxed);
        self.cursor.safe_since_ms = self.cursor.safe_since_ms.max(complete_at_ms);
        let Some(excerpt) = self.cursor.take(fetched, now_ms)? else {
            let is_stuck = must_move && !fetched.bytes().is_empty();
            ensure!(!is_stuck, "the batches for offset {} make no sense", fetched.from);
            return Ok(false);
        };
        let load = flow.load(self.stream.clone(), excerpt, self.cursor.end);
        ensure!(self.writer.send(load).is_ok(), "its writer has ended");
        Ok(true)
    }
}
