//! The thread of a worker that prints its jobs. A record that goes into a pipe stays locked until
//! the pipe's reader has read it.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;

use super::board::{Board, RunnableJob};
use crate::consume::decode::Undecoded;
use crate::consume::pipe::{Pipe, Piped, READER_GRACE, pause_since};
use crate::consume::printer::RecordPrinter;
use crate::output::StdoutClosed;
use hutong_client::queue::session::Acknowledgement;
use hutong_client::records::FETCH_DECOMPRESSED_BYTES_MAX;
use hutong_protocol::kafka::share::Verdict;

/// A job whose records were written to the pipe.
struct PipedJob {
    work: RunnableJob,
    records: Vec<Piped>,
    /// The verdicts for the case that the reader gets all of `records`. `None` if printing failed.
    verdicts: Option<Vec<Acknowledgement>>,
}

pub struct Printing<'a> {
    board: &'a Board,
    topic: &'a str,
    pipe: Option<Arc<Pipe>>,
    /// The jobs that wait for the pipe's reader, oldest first.
    unread: VecDeque<PipedJob>,
    /// When this thread first saw that the worker stops.
    stopping_since: OnceCell<Instant>,
}

impl<'a> Printing<'a> {
    /// Prints jobs until the worker ends.
    pub fn run(board: &'a Board, topic: &'a str, mut printer: RecordPrinter) {
        let (unread, stopping_since) = Default::default();
        let mut printing = Printing { board, topic, pipe: printer.pipe(), unread, stopping_since };
        let mut printed_at = Instant::now();
        while !board.lock().is_over {
            let work = match printing.unread.is_empty() {
                true => board.next_job(),
                false => board.next_job_within(pause_since(printed_at)),
            };
            if let Some(work) = work {
                printing.take(work, &mut printer);
                printed_at = Instant::now();
            }
            printing.finish_read_jobs();
        }
    }

    /// Whether the worker stops, and has waited long enough for the pipe's reader.
    fn gives_up(&self) -> bool {
        let is_stopping = self.board.lock().is_stopping;
        is_stopping && self.stopping_since.get_or_init(Instant::now).elapsed() >= READER_GRACE
    }

    fn take(&mut self, work: RunnableJob, printer: &mut RecordPrinter) {
        let left = printer.records_left();
        let verdicts = self.print(&work, printer).map_err(|why| self.board.lock().fail(why)).ok();
        let count = left - printer.records_left();
        if self.pipe.is_some() {
            self.board.set_unread(work.id, count);
            self.unread.push_back(PipedJob { work, records: printer.take_piped(), verdicts });
        } else if let Some(verdicts) = verdicts {
            self.board.finish(work.id, verdicts, count);
        } else {
            self.board.finish(work.id, work.records.all(Verdict::Release), 0);
        }
    }

    fn print(
        &self,
        RunnableJob { records, lease, .. }: &RunnableJob,
        printer: &mut RecordPrinter,
    ) -> Result<Vec<Acknowledgement>> {
        let mut has_given_up = self.pipe.is_some() && self.gives_up();
        let verdicts = records.judge(&mut { FETCH_DECOMPRESSED_BYTES_MAX }, |record, _| {
            if has_given_up || printer.has_enough() || lease.is_lost() {
                return Ok(Verdict::Release);
            }
            match printer.print(self.topic, records.partition, record) {
                Ok(true) => has_given_up = !printer.wait_for_reader(|| self.gives_up())?,
                // The records before this one are printed, and so are accepted.
                Err(error) if error.is::<Undecoded>() => {
                    self.board.lock().fail(error);
                    has_given_up = true;
                    return Ok(Verdict::Release);
                }
                printed => _ = printed?,
            }
            Ok(Verdict::Accept)
        });
        // Records that were gathered before a broken batch must not go out with the next job.
        printer.flush().and(verdicts)
    }

    /// Finishes the jobs that the reader has read. If it won't read more, all jobs are finished.
    fn finish_read_jobs(&mut self) {
        let Some(pipe) = self.pipe.as_ref().filter(|_| !self.unread.is_empty()) else { return };
        let is_closed = pipe.is_closed();
        let is_last_look = is_closed || self.gives_up();
        let read = pipe.read();
        let is_read = |job: &&PipedJob| job.records.last().is_none_or(|last| last.end <= read);
        let done = self.unread.iter().take_while(is_read).count();
        if is_closed && done < self.unread.len() {
            self.board.lock().fail(StdoutClosed.into());
        }
        for job in self.unread.drain(..if is_last_look { self.unread.len() } else { done }) {
            job.finish(self.board, read);
        }
    }
}

impl PipedJob {
    /// Accepts the records within the first `read` bytes of the output, and releases the others.
    fn finish(self, board: &Board, read: u64) {
        let RunnableJob { id, records, .. } = &self.work;
        let count = self.records.partition_point(|record| record.end <= read);
        let last_read = self.records[..count].last().map(|record| record.offset);
        let verdicts = self.verdicts.filter(|_| count == self.records.len()).or_else(|| {
            let judged = records.judge(&mut { FETCH_DECOMPRESSED_BYTES_MAX }, |record, _| {
                let is_read = Some(record.offset) <= last_read;
                Ok(if is_read { Verdict::Accept } else { Verdict::Release })
            });
            judged.ok()
        });
        board.finish(*id, verdicts.unwrap_or_else(|| records.all(Verdict::Release)), count as u64);
    }
}
