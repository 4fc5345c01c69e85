//! Turns files and standard input into records, as the options say.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::split::{Cut, Pieces};
use super::{ProduceArgs, json};
use crate::cli::limits::{CONSOLE_JSON_BYTES_MAX, CONSOLE_RECORD_BYTES_MAX};
use crate::cli::output::human_bytes;

/// A record with its place in the input.
pub type Entry = hutong_client::produce::Entry<Origin>;

/// Where in the input a record is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Origin {
    /// An index into the command's files.
    file: usize,
    /// Counted from 1 in each file.
    pub line: u64,
}

impl Origin {
    /// The place as an error names it.
    pub fn describe(self, args: &ProduceArgs) -> String {
        let file = name(&args.files[self.file]);
        let unit = if args.delimiter.is_some() { "record" } else { "line" };
        if args.whole { file } else { format!("{unit} {} of {file}", self.line) }
    }
}

/// Whether this name of a file stands for standard input.
pub fn is_stdin(file: &Path) -> bool {
    file.as_os_str() == "-"
}

fn name(file: &Path) -> String {
    if is_stdin(file) { "standard input".into() } else { file.display().to_string() }
}

/// Finds a mistyped name before any record is sent.
pub fn check_files(args: &ProduceArgs) -> Result<()> {
    for file in args.files.iter().filter(|file| !is_stdin(file)) {
        let found = file.metadata().with_context(|| format!("can't read file {}", name(file)))?;
        ensure!(!found.is_dir(), "{} is a directory: name the files in it", name(file));
    }
    Ok(())
}

/// Hands out the records of all files, up to the first one that can't be read.
pub fn read(args: &ProduceArgs, mut each: impl FnMut(Entry)) -> Result<()> {
    for (file, path) in args.files.iter().enumerate() {
        let mut pieces = open(args, path).with_context(|| format!("can't read {}", name(path)))?;
        for line in 1.. {
            let origin = Origin { file, line };
            let place = || origin.describe(args);
            let Some(piece) = pieces.take().with_context(place)? else { break };
            if !is_skipped(args, &piece) {
                each(Entry { origin, ..entry(args, piece).with_context(place)? });
            }
        }
    }
    Ok(())
}

fn open<'a>(args: &'a ProduceArgs, path: &Path) -> std::io::Result<Pieces<'a>> {
    let input: Box<dyn Read> =
        if is_stdin(path) { Box::new(std::io::stdin()) } else { Box::new(File::open(path)?) };
    let cut = match &args.delimiter {
        Some(delimiter) => Cut::At(&delimiter.0),
        None if args.whole => Cut::Nowhere,
        None => Cut::Lines,
    };
    let bytes_max = if args.json { CONSOLE_JSON_BYTES_MAX } else { CONSOLE_RECORD_BYTES_MAX };
    Pieces::new(input, cut, bytes_max)
}

fn is_skipped(args: &ProduceArgs, piece: &[u8]) -> bool {
    let wants_empty = args.keep_empty || args.whole || (args.tombstones && args.key.is_some());
    let has_fields = args.json || args.key_separator.is_some();
    if has_fields { piece.trim_ascii().is_empty() } else { piece.is_empty() && !wants_empty }
}

fn entry(args: &ProduceArgs, piece: Vec<u8>) -> Result<Entry> {
    let mut entry = if args.json { json::entry(&piece)? } else { plain_entry(args, piece)? };
    entry.headers.extend_from_slice(&args.headers);
    entry.headers.extend(super::for_queues::headers(args));
    if !args.keep_partitions {
        entry.partition = args.partition;
    }
    ensure!(
        entry.bytes() <= CONSOLE_RECORD_BYTES_MAX,
        "the record has more than {}: split it",
        human_bytes(CONSOLE_RECORD_BYTES_MAX as u64)
    );
    Ok(entry)
}

fn plain_entry(args: &ProduceArgs, mut value: Vec<u8>) -> Result<Entry> {
    let mut key = args.key.clone().map(String::into_bytes);
    if let Some(separator) = args.key_separator.as_ref().map(|separator| &separator.0) {
        let at = value.windows(separator.len()).position(|window| window == separator);
        let at = at.with_context(|| {
            let separator = separator.escape_ascii();
            format!("there is no '{separator}' behind a key: add one, or change --key-separator")
        })?;
        key = Some(value[..at].to_vec());
        value.drain(..at + separator.len());
    }
    let value = Some(value).filter(|value| !(args.tombstones && value.is_empty()));
    Ok(Entry { key, value, ..Entry::default() })
}
