//! The threads that run jobs, one for each place of `--jobs`.

use std::sync::Mutex;
use std::time::Duration;

use anyhow::Result;

use super::board::Board;
use super::exec::Exec;
use super::guard::Guard;
use super::lease::Lease;
use super::post::Post;
use super::request;
use super::task::Task;
use crate::cli::complain;
use crate::cli::consume::ConsumeArgs;
use crate::cli::consume::printer::Printer;
use crate::cli::limits::CONSOLE_DECOMPRESSED_BYTES_MAX;
use hutong_client::queue::session::Acquired;
use hutong_client::records::Record;
use hutong_protocol::kafka::share::Verdict;

/// With neither a command nor an endpoint, a runner prints.
pub struct Runner<'a> {
    board: &'a Board,
    topic: &'a str,
    /// Its lock also lets only one batch be decompressed at a time.
    printer: Mutex<Printer>,
    exec: Option<Exec<'a>>,
    pub post: Option<Post<'a>>,
}

impl<'a> Runner<'a> {
    pub fn new(args: &'a ConsumeArgs, board: &'a Board) -> Result<Runner<'a>> {
        let timeout = args.job_timeout.unwrap_or(Duration::MAX);
        let exec = |line| Guard::start().map(|guard| Exec { line, timeout, guard });
        Ok(Runner {
            board,
            topic: &args.topics[0],
            printer: Mutex::new(Printer::new(args)?),
            exec: args.exec.as_deref().map(exec).transpose()?,
            post: args.post.as_ref().map(|url| Post::new(board, url, args.json, timeout)),
        })
    }

    /// Runs one job after the other until the worker ends.
    pub fn run(&self) {
        while let Some((id, records, lease)) = self.board.next_job() {
            if let Err(error) = self.run_job(id, &records, &lease) {
                self.board.lock().fail(error);
                // Unlike the end of a session, a release has its backoff at every broker.
                self.board.finish(id, records.all(Verdict::Release), 0);
            }
        }
    }

    fn run_job(&self, id: u64, records: &Acquired, lease: &Lease) -> Result<()> {
        let mut printer = self.printer.lock().expect("nothing panics");
        let (partition, left, mut found) = (records.partition, printer.records_left(), None);
        let verdicts =
            records.judge(&mut { CONSOLE_DECOMPRESSED_BYTES_MAX }, |record, delivery| {
                if printer.has_enough() || lease.is_lost() {
                    return Ok(Verdict::Release);
                } else if self.exec.is_none() && self.post.is_none() {
                    printer.print(self.topic, partition, record)?;
                } else {
                    let task = self.task(&mut printer, partition, record, delivery)?;
                    found = Some((task, record.offset, delivery));
                }
                Ok(Verdict::Accept)
            })?;
        printer.flush()?;
        let count = left - printer.records_left();
        drop(printer);
        let ((verdict, why), offset, delivery) = match (found, &self.exec, &self.post) {
            (Some((task, offset, nth)), Some(exec), _) => (exec.run(task, lease)?, offset, nth),
            (Some((task, offset, nth)), _, Some(post)) => (post.run(&task, lease), offset, nth),
            _ => {
                self.board.finish(id, verdicts, count);
                return Ok(());
            }
        };
        self.board.finish(id, records.all(verdict), count);
        if verdict != Verdict::Accept {
            let which = format!("offset {offset} of partition {partition}");
            complain(&format!("delivery {delivery} of {which} has failed ({why})"));
        }
        Ok(())
    }

    fn task(
        &self,
        printer: &mut Printer,
        partition: i32,
        record: &Record<'_>,
        delivery: i16,
    ) -> Result<Task> {
        let mut fields = vec![
            ("Topic", self.topic.to_owned()),
            ("Partition", partition.to_string()),
            ("Offset", record.offset.to_string()),
            ("Delivery", delivery.to_string()),
        ];
        if self.post.as_ref().is_some_and(|post| !post.is_json) {
            fields.extend(request::fields(record));
        }
        Ok(Task { input: printer.shape(self.topic, partition, record)?, fields })
    }
}
