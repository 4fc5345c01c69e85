//! Writes records to standard output, and counts them.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::Arc;

use anyhow::Result;

use super::ConsumeArgs;
use super::decode::Decoding;
use super::format::{Format, Style};
use super::pipe::{Pipe, Piped};
use crate::output::write_failure;
use hutong_client::json::print::{DecodedField, put_decoded};
use hutong_client::records::Record;
use hutong_schema::wire::Part;

/// How many bytes of formatted records are collected for one write to standard output.
const WRITE_BYTES: usize = 32 << 10;
/// A group's first records go into a pipe one by one, each when the one before is read. Most
/// programs read all that a pipe has. So `head`, or a program that fails at its first record, would
/// take many records with it.
const SINGLE_RECORDS: u32 = 100;

/// Standard output, with the records that are not yet written to it.
pub struct RecordPrinter {
    /// Standard output without a buffer, so that written bytes have left this process.
    output: File,
    gathered: Vec<u8>,
    /// The format of `--format`. `None` if records are printed as JSON.
    format: Option<Format>,
    style: Style,
    decoding: Option<Arc<Decoding>>,
    records_left: u64,
    /// Only set if a group needs to know what the reader of the output has read.
    pipe: Option<Arc<Pipe>>,
    /// The records for the pipe that `take_piped` hasn't returned yet.
    piped: Vec<Piped>,
    singles_left: u32,
}

impl RecordPrinter {
    /// A printer with the format and the limit of records that the options give.
    pub fn new(args: &ConsumeArgs, decoding: Option<Arc<Decoding>>) -> Result<RecordPrinter> {
        let output = File::from(io::stdout().as_fd().try_clone_to_owned().map_err(write_failure)?);
        let null = args.null.clone().unwrap_or_default();
        let usual = if args.runs_jobs() { "%v" } else { r"%v\n" };
        let format = args.format.clone().unwrap_or_else(|| usual.parse().expect("it is a format"));
        let counts_as_done = (args.group.is_some() || args.queue.is_some()) && !args.runs_jobs();
        let pipe = if counts_as_done { Pipe::of(&output).map_err(write_failure)? } else { None };
        Ok(RecordPrinter {
            style: Style { null, is_terminal: output.is_terminal() && !args.runs_jobs() },
            output,
            decoding,
            gathered: Vec::new(),
            format: (!args.json).then_some(format),
            records_left: args.count.unwrap_or(u64::MAX),
            singles_left: if pipe.is_some() { SINGLE_RECORDS } else { 0 },
            pipe: pipe.map(Arc::new),
            piped: Vec::new(),
        })
    }

    /// The pipe to which a member of a group prints.
    pub fn pipe(&self) -> Option<Arc<Pipe>> {
        self.pipe.clone()
    }

    /// The records that were printed to that pipe since the last call.
    pub fn take_piped(&mut self) -> Vec<Piped> {
        std::mem::take(&mut self.piped)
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
    /// written to standard output. If so, the caller goes on with `wait_for_reader`.
    pub fn print(&mut self, topic: &str, partition: i32, record: &Record<'_>) -> Result<bool> {
        self.gather(topic, partition, record)?;
        if let Some(pipe) = &self.pipe {
            let end = pipe.written() + self.gathered.len() as u64;
            self.piped.push(Piped { offset: record.offset, end });
        }
        if self.gathered.len() < WRITE_BYTES && self.singles_left == 0 {
            return Ok(false);
        }
        self.flush().map(|()| true)
    }

    /// After each of the first records, waits until the pipe's reader has read it. Returns false if
    /// `gives_up` has ended the wait.
    pub fn wait_for_reader(&mut self, gives_up: impl Fn() -> bool) -> Result<bool> {
        let Some(pipe) = self.pipe.as_ref().filter(|_| self.singles_left > 0) else {
            return Ok(true);
        };
        self.singles_left -= 1;
        Ok(pipe.wait_until_read(|| gives_up() || pipe.is_shared())? || !gives_up())
    }

    /// Returns the bytes that would be printed for a record, and counts the record for `--count`.
    pub fn shape(&mut self, topic: &str, partition: i32, record: &Record<'_>) -> Result<Vec<u8>> {
        self.gather(topic, partition, record).map(|()| std::mem::take(&mut self.gathered))
    }

    fn gather(&mut self, topic: &str, partition: i32, record: &Record<'_>) -> Result<()> {
        let place = (topic, partition);
        let decoded = self.decode(place, record)?;
        match &self.format {
            Some(format) => {
                let [key, value] = decoded.each_ref().map(|field| Some(&field.as_ref()?.json[..]));
                let key = key.or(record.key);
                let value = value.or(record.value);
                let record = &Record { key, value, ..*record };
                format.put(&mut self.gathered, &self.style, place, record)?
            }
            None => {
                put_decoded(&mut self.gathered, self.style.is_terminal, place, record, &decoded)?
            }
        }
        self.records_left -= 1;
        Ok(())
    }

    /// The key and the value as JSON. A part that isn't printed isn't decoded, so it can't fail.
    fn decode(&self, place: (&str, i32), record: &Record<'_>) -> Result<[Option<DecodedField>; 2]> {
        let Some(decoding) = &self.decoding else { return Ok([None, None]) };
        let decode = |part| match &self.format {
            Some(format) if !format.shows(part) => Ok(None),
            _ => decoding.decode(part, place, record),
        };
        Ok([decode(Part::Key)?, decode(Part::Value)?])
    }

    /// Writes out all records that were added.
    pub fn flush(&mut self) -> Result<()> {
        let written = match self.pipe.as_deref() {
            Some(mut pipe) => pipe.write_all(&self.gathered),
            None => self.output.write_all(&self.gathered),
        };
        self.gathered.clear();
        written.map_err(write_failure)
    }
}
