//! Writes records to standard output, and counts them.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

use anyhow::Result;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::format::{Format, Style};
use super::{ConsumeArgs, json};
use crate::cli::output::{StdoutClosed, write_failure};
use hutong_client::records::Record;

/// How many bytes of formatted records are collected for one write to standard output.
const WRITE_BYTES: usize = 32 << 10;

/// Standard output, with the records that are not yet written to it.
pub struct Printer {
    /// Standard output without a buffer, so that written bytes have left this process.
    output: File,
    gathered: Vec<u8>,
    /// The format of `--format`. `None` if records are printed as JSON.
    format: Option<Format>,
    style: Style,
    records_left: u64,
}

impl Printer {
    /// A printer with the format and the limit of records that the options give.
    pub fn new(args: &ConsumeArgs) -> Result<Printer> {
        let output = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(write_failure)?);
        let null = args.null.clone().unwrap_or_default();
        let format = match args.post {
            Some(_) => "%v".parse().expect("it is a format"),
            None => args.format.clone(),
        };
        Ok(Printer {
            style: Style { null, is_terminal: output.is_terminal() && !args.runs_jobs() },
            output,
            gathered: Vec::new(),
            format: (!args.json).then_some(format),
            records_left: args.count.unwrap_or(u64::MAX),
        })
    }

    /// How many more records `--count` allows.
    pub fn records_left(&self) -> u64 {
        self.records_left
    }

    /// Whether `--count` is reached.
    pub fn has_enough(&self) -> bool {
        self.records_left == 0
    }

    /// Adds a record to the output. Returns whether this record and all earlier ones are already
    /// written to standard output.
    pub fn print(&mut self, topic: &str, partition: i32, record: &Record<'_>) -> Result<bool> {
        self.gather(topic, partition, record)?;
        if self.gathered.len() < WRITE_BYTES {
            return Ok(false);
        }
        self.flush().map(|()| true)
    }

    /// Returns the bytes that would be printed for a record, and counts the record for `--count`.
    pub fn shape(&mut self, topic: &str, partition: i32, record: &Record<'_>) -> Result<Vec<u8>> {
        self.gather(topic, partition, record).map(|()| std::mem::take(&mut self.gathered))
    }

    fn gather(&mut self, topic: &str, partition: i32, record: &Record<'_>) -> Result<()> {
        match &self.format {
            Some(format) => {
                format.put(&mut self.gathered, &self.style, (topic, partition), record)?
            }
            None => json::put(&mut self.gathered, &self.style, (topic, partition), record)?,
        }
        self.records_left -= 1;
        Ok(())
    }

    /// Writes out all records that were added.
    pub fn flush(&mut self) -> Result<()> {
        let written = self.output.write_all(&self.gathered);
        self.gathered.clear();
        written.map_err(write_failure)
    }
}

/// Fails if the reader of standard output has gone. On a quiet topic, no write would find that out.
pub fn check_reader() -> Result<()> {
    let stdout = io::stdout();
    // `poll` reports errors and hang-ups even if no event is asked for.
    let events = poll(&mut [PollFd::new(stdout.as_fd(), PollFlags::empty())], PollTimeout::ZERO);
    if events == Ok(1) { Err(StdoutClosed.into()) } else { Ok(()) }
}
