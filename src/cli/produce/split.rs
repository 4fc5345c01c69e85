//! Cuts a stream into the pieces that become records, without waiting for bytes behind a piece.

use std::io::{self, BufRead, BufReader, Read};

use anyhow::{Result, ensure};

use super::input::Entry;
use super::utf16;
use crate::output::human_bytes;
use hutong_client::json;
use hutong_client::json::objects::Objects;

/// How much is read at once. A JSON object that lies in two such parts takes longer to read.
const READ_BYTES: usize = 256 << 10;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Where the input of `hutong produce` is cut into pieces, each of which becomes a record.
#[derive(Clone, Copy, PartialEq)]
pub enum InputSplit<'a> {
    /// Each record ends at the end of a line, which is LF or CR LF.
    Lines,
    /// Each record ends at this delimiter.
    At(&'a [u8]),
    /// The whole stream is one piece, even if it is empty.
    Nowhere,
}

/// A reader that cuts an input into the pieces that become records.
pub struct Pieces<'a> {
    input: BufReader<Box<dyn Read + 'a>>,
    cut: InputSplit<'a>,
    bytes_max: usize,
    /// Whether the input has ended. It isn't read again then, because a terminal would wait for
    /// more.
    has_ended: bool,
    is_first: bool,
    objects: Objects,
    /// The number of the last piece, or of the line in which an object begins.
    pub number: u64,
}

impl<'a> Pieces<'a> {
    /// Prepares to cut an input into the parts that become records. A part of more than `bytes_max`
    /// bytes will be an error.
    pub fn new(
        input: Box<dyn Read + 'a>,
        cut: InputSplit<'a>,
        bytes_max: usize,
        objects: Objects,
    ) -> io::Result<Pieces<'a>> {
        let is_text = cut == InputSplit::Lines;
        let input = if is_text { utf16::decoded_if_marked(input)? } else { input };
        let input = BufReader::with_capacity(READ_BYTES, input);
        Ok(Pieces { input, cut, bytes_max, has_ended: false, is_first: true, objects, number: 0 })
    }

    /// The next part of the input that becomes a record, without its delimiter.
    pub fn take(&mut self) -> Result<Option<Vec<u8>>> {
        if self.has_ended {
            return Ok(None);
        }
        self.number += 1;
        let piece = match self.cut {
            InputSplit::Lines => self.line()?,
            InputSplit::At(delimiter) => self.until(delimiter)?,
            InputSplit::Nowhere => return self.until(b"").map(Some),
        };
        Ok(Some(piece).filter(|piece| !(self.has_ended && piece.is_empty())))
    }

    /// The record of the next JSON object, for an input of such objects. They may stand in arrays.
    pub fn take_object(&mut self) -> Result<Option<Entry>> {
        let entry = self.objects.take(&mut self.input, self.bytes_max);
        self.number = self.objects.line();
        Ok(entry?.map(|json::Entry { key, value, headers, timestamp, partition, origin: () }| {
            Entry { key, value, headers, timestamp, partition, origin: Default::default() }
        }))
    }

    fn line(&mut self) -> Result<Vec<u8>> {
        let line = plain_line(self.until(b"\n")?)?;
        let has_no_line_feed = std::mem::take(&mut self.is_first) && self.has_ended;
        ensure!(
            !(has_no_line_feed && line.contains(&b'\r')),
            "the lines end in CR alone: save them with LF, or give --delimiter '\\r' or --whole"
        );
        Ok(line)
    }

    fn until(&mut self, delimiter: &[u8]) -> Result<Vec<u8>> {
        let mut piece = Vec::new();
        let mut input = self.input.by_ref().take(self.bytes_max as u64 + 1);
        if let Some(&last) = delimiter.last() {
            while input.read_until(last, &mut piece)? > 0 && piece.ends_with(&[last]) {
                if piece.ends_with(delimiter) {
                    piece.truncate(piece.len() - delimiter.len());
                    return Ok(piece);
                }
            }
        } else {
            input.read_to_end(&mut piece)?;
        }
        self.has_ended = true;
        ensure!(
            input.limit() > 0,
            "it has more than {}: split it",
            human_bytes(self.bytes_max as u64)
        );
        Ok(piece)
    }
}

/// Removes the carriage returns and the byte-order mark that editors add to a line. Concatenated
/// files have such marks in their middle.
fn plain_line(mut line: Vec<u8>) -> Result<Vec<u8>> {
    ensure!(
        !line.contains(&0),
        "it has a zero byte: save text as UTF-8, or send binary data with --whole or --delimiter"
    );
    while line.ends_with(b"\r") {
        line.pop();
    }
    if line.starts_with(BYTE_ORDER_MARK) {
        line.drain(..BYTE_ORDER_MARK.len());
    }
    Ok(line)
}
