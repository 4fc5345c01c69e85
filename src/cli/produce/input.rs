//! Turns files and standard input into records, as the options say.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::de::IgnoredAny;

use super::ProduceArgs;
use super::encode::Encoding;
use super::split::{InputSplit, Pieces};
use crate::complain;
use crate::input_file::{is_stdin, name};
use crate::limits::{CONSOLE_JSON_BYTES_MAX, CONSOLE_RECORD_BYTES_MAX};
use crate::output::human_bytes;
use crate::progress::{ProgressLine, part_of};
use hutong_client::json::objects::Objects;

/// A record with its place in the input.
pub type Entry = hutong_client::produce::OutgoingRecord<InputPlace>;

/// Where in the input a record is.
#[derive(Clone, Copy, Debug, Default)]
pub struct InputPlace {
    /// An index into the command's files.
    file: usize,
    /// The number of the line, JSON object or delimited part of the input that the record comes
    /// from, counted from 1 in each file.
    pub line: u64,
}

impl InputPlace {
    /// The words for a record's place in an error message, such as `line 3 of orders.txt`.
    pub fn describe(self, args: &ProduceArgs) -> String {
        let file = name(&args.files[self.file]);
        let unit = if args.delimiter.is_some() { "record" } else { "line" };
        if args.whole { file } else { format!("{unit} {} of {file}", self.line) }
    }
}

/// Checks that all input files exist, so that a mistyped name is found before any record is sent.
pub fn check_files(args: &ProduceArgs) -> Result<()> {
    for file in args.files.iter().filter(|file| !is_stdin(file)) {
        let found = file.metadata().with_context(|| format!("can't read file {}", name(file)))?;
        ensure!(!found.is_dir(), "{} is a directory: name the files in it", name(file));
    }
    Ok(())
}

/// Hands out the records of all files, up to the first one that can't be read.
pub fn read(args: &ProduceArgs, encoding: &Encoding, mut each: impl FnMut(Entry)) -> Result<()> {
    let sizes = args.files.iter().map(|path| {
        Some(path.metadata().ok().filter(|metadata| metadata.is_file() && !is_stdin(path))?.len())
    });
    let mut meter = Meter { all: sizes.sum(), read: 0, progress: ProgressLine::new() };
    for (file, path) in args.files.iter().enumerate() {
        let mut pieces = open(args, encoding, path, &mut meter)
            .with_context(|| format!("can't read {}", name(path)))?;
        let mut first_line = Vec::new();
        loop {
            let entry = match args.json {
                true => pieces.take_object(),
                false => take_plain(args, path, &mut pieces, &mut first_line),
            };
            let origin = InputPlace { file, line: pieces.number };
            let place = || origin.describe(args);
            let Some(mut entry) = entry.with_context(place)? else { break };
            entry.origin = origin;
            complete(args, encoding, &mut entry).with_context(place)?;
            each(entry);
        }
    }
    Ok(())
}

/// The next record of an input that isn't made of JSON objects.
fn take_plain(
    args: &ProduceArgs,
    path: &Path,
    pieces: &mut Pieces<'_>,
    first_line: &mut Vec<u8>,
) -> Result<Option<Entry>> {
    while let Some(piece) = pieces.take()? {
        match pieces.number {
            1 if cut(args) == InputSplit::Lines => first_line.clone_from(&piece),
            2 if goes_on_as_json(first_line, &piece) => complain(&format!(
                "{} looks like one JSON document, but each of its lines becomes a record: give \
                 --whole for one record, or pass it through jq -c '.[]' for one of each item",
                name(path)
            )),
            _ => {}
        }
        if !is_skipped(args, &piece) {
            return plain_entry(args, piece).map(Some);
        }
    }
    Ok(None)
}

/// Whether a line begins a JSON document, and the next one continues it.
fn goes_on_as_json(first: &[u8], second: &[u8]) -> bool {
    let is_open =
        |text: &[u8]| serde_json::from_slice::<IgnoredAny>(text).map_err(|error| error.is_eof());
    matches!(first.trim_ascii_start(), [b'{' | b'[', ..])
        && is_open(first).err() == Some(true)
        && is_open(&[first, b"\n", second].concat()).err() != Some(false)
}

/// Shows how much of the input files is read. The records that are sent lag behind that by at most
/// the bytes that `hutong produce` reads ahead.
struct Meter {
    /// The total size of the input in bytes. `None` if an input is a pipe or a terminal.
    all: Option<u64>,
    read: u64,
    progress: ProgressLine,
}

/// An input that reports the bytes read from it to the progress line.
struct Metered<'a> {
    input: Box<dyn Read>,
    meter: &'a mut Meter,
}

impl Read for Metered<'_> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let count = self.input.read(into)?;
        let meter = &mut *self.meter;
        meter.read += count as u64;
        if let Some(all) = meter.all {
            meter.progress.show(|| format!("read {}", part_of(meter.read, all)));
        }
        Ok(count)
    }
}

fn cut(args: &ProduceArgs) -> InputSplit<'_> {
    match &args.delimiter {
        Some(delimiter) => InputSplit::At(&delimiter.0),
        None if args.whole => InputSplit::Nowhere,
        None => InputSplit::Lines,
    }
}

fn open<'a>(
    args: &'a ProduceArgs,
    encoding: &Encoding,
    path: &Path,
    meter: &'a mut Meter,
) -> std::io::Result<Pieces<'a>> {
    let input: Box<dyn Read> =
        if is_stdin(path) { Box::new(std::io::stdin()) } else { Box::new(File::open(path)?) };
    let objects = Objects::to_encode(encoding.parts());
    let is_json = args.json || encoding.parts().contains(&true);
    let bytes_max = if is_json { CONSOLE_JSON_BYTES_MAX } else { CONSOLE_RECORD_BYTES_MAX };
    Pieces::new(Box::new(Metered { input, meter }), cut(args), bytes_max, objects)
}

fn is_skipped(args: &ProduceArgs, piece: &[u8]) -> bool {
    let wants_empty = args.keep_empty || args.whole || (args.tombstones && args.key.is_some());
    let has_fields = args.key_separator.is_some();
    if has_fields { piece.trim_ascii().is_empty() } else { piece.is_empty() && !wants_empty }
}

/// Gives a record what the options say of all records, encodes it, and checks its size.
fn complete(args: &ProduceArgs, encoding: &Encoding, entry: &mut Entry) -> Result<()> {
    entry.headers.extend_from_slice(&args.headers);
    encoding.encode(entry, cut(args) != InputSplit::Lines)?;
    entry.headers.extend(super::for_queues::headers(args));
    if !args.keep_partitions {
        entry.partition = args.partition;
    }
    ensure!(
        entry.bytes() <= CONSOLE_RECORD_BYTES_MAX,
        "the record has more than {}: split it",
        human_bytes(CONSOLE_RECORD_BYTES_MAX as u64)
    );
    Ok(())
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
