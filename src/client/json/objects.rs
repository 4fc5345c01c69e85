//! Finds the JSON objects in a stream: one in each line, spread over many lines, or in arrays. Only
//! one object is in memory at a time, however long the array is.

use std::io::BufRead;

use anyhow::{Result, bail, ensure};

use super::parse::{self, CURE};
use super::strings::Strings;
use super::{Entry, one_pass};
use hutong_protocol::model::units::human_bytes;

/// A reader of JSON objects, with its place in the input.
#[derive(Default)]
pub struct Objects {
    /// How many line feeds the input has had so far.
    feeds: u64,
    /// How many line feeds came before the last object.
    feeds_before: u64,
    is_in_array: bool,
    strings: Strings,
    /// Whether keys, and whether values will be encoded with a schema.
    encoded: [bool; 2],
}

/// Tells the brackets of a JSON text from those in its strings.
#[derive(Default)]
pub struct Nesting {
    depth: usize,
    pub is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// Updates the nesting depth and the string state with the next byte of the JSON text.
    pub fn step(&mut self, byte: u8) {
        match (byte, self.is_in_string) {
            _ if std::mem::take(&mut self.is_escaped) => {}
            (b'\\', true) => self.is_escaped = true,
            (b'"', _) => self.is_in_string = !self.is_in_string,
            (b'{' | b'[', false) => self.depth += 1,
            (b'}' | b']', false) => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }
}

impl Objects {
    /// A reader for records whose keys or values will be encoded with a schema, as the flags say.
    pub fn to_encode(encoded: [bool; 2]) -> Objects {
        Objects { encoded, ..Objects::default() }
    }

    /// The line in which the last object or mistake begins.
    pub fn line(&self) -> u64 {
        self.feeds_before + 1
    }

    /// Reads the record of the next JSON object. It returns at the object's last byte, without
    /// waiting for more input.
    pub fn take(&mut self, input: &mut impl BufRead, bytes_max: usize) -> Result<Option<Entry>> {
        loop {
            let Some(&byte) = input.fill_buf()?.first() else {
                ensure!(!self.is_in_array, "the array never ends: is the text cut off?");
                return Ok(None);
            };
            if !self.passes(byte)? {
                break;
            }
            input.consume(1);
        }
        if self.encoded.contains(&true) {
            let object = self.whole_object(input, bytes_max)?;
            return parse::entry_to_encode(&object, self.encoded).map(Some);
        }
        if let Some(found) = one_pass::read(input.fill_buf()?, &mut self.strings) {
            input.consume(found.bytes);
            self.feeds += found.line_feeds;
            return Ok(Some(found.entry));
        }
        // Most often the object just goes on behind the bytes that were read so far.
        let object = self.whole_object(input, bytes_max)?;
        match one_pass::read(&object, &mut self.strings) {
            Some(found) => Ok(Some(found.entry)),
            None => parse::entry(&object).map(Some),
        }
    }

    /// Reads from an opening brace to the bracket that closes it.
    fn whole_object(&mut self, input: &mut impl BufRead, bytes_max: usize) -> Result<Vec<u8>> {
        let mut object = Vec::new();
        let mut nesting = Nesting::default();
        loop {
            let bytes = input.fill_buf()?;
            ensure!(!bytes.is_empty(), "the object never ends: is the text cut off?");
            let mut count = 0;
            for &byte in bytes {
                count += 1;
                nesting.step(byte);
                if byte == b'\n' {
                    self.feeds += 1;
                    ensure!(!nesting.is_in_string, "a quote isn't closed: {CURE}");
                }
                if nesting.depth == 0 {
                    break;
                }
            }
            object.extend_from_slice(&bytes[..count]);
            input.consume(count);
            if nesting.depth == 0 {
                return Ok(object);
            }
            let most = || human_bytes(bytes_max as u64);
            ensure!(object.len() <= bytes_max, "it has more than {}: split it", most());
        }
    }

    /// Whether a byte between two objects isn't the start of the next one.
    fn passes(&mut self, byte: u8) -> Result<bool> {
        self.feeds_before = self.feeds;
        match byte {
            b'{' => return Ok(false),
            b'\n' => self.feeds += 1,
            b'[' if !self.is_in_array => self.is_in_array = true,
            b']' if self.is_in_array => self.is_in_array = false,
            // The bytes 0xef, 0xbb and 0xbf are a byte-order mark. Concatenated files have such
            // marks in their middle.
            b' ' | b'\t' | b'\r' | b',' | 0xef | 0xbb | 0xbf => {}
            _ => bail!("it is no JSON object: {CURE}"),
        }
        Ok(true)
    }
}
