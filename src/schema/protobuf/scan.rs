//! The first pass over `.proto` text. It bounds what the libraries will do with the text, and
//! hands them ASCII without comments, with the same lines.
//!
//! Their lexers call themselves for each character outside of ASCII, unless the compiler happens to
//! make a loop of that. So a long comment or string could overflow the stack.

use std::fmt::Write;

use super::limits::{BRACKETS_MAX, PART_BYTES_MAX};
use crate::limits::SCHEMA_PARTS_MAX;
use hutong_protocol::model::text::line_at;

/// The letter that is put before each reserved name. The parser refuses names such as `"_id"`.
pub const BEFORE_RESERVED_NAME: char = 'X';
/// The bytes of options that count as one part when the parser copies them.
const COPIED_BYTES_PER_PART: usize = 64;

/// Counts the parts of a schema and its references.
#[derive(Default)]
pub struct PartCounter(usize);

impl PartCounter {
    pub fn add(&mut self, count: usize) -> Result<(), String> {
        self.0 = self.0.saturating_add(count);
        if self.0 > SCHEMA_PARTS_MAX {
            return Err(format!(
                "the schema and its references have more than {SCHEMA_PARTS_MAX} parts, such as \
                 fields and options: remove unused types"
            ));
        }
        Ok(())
    }

    pub fn count(&self) -> usize {
        self.0
    }
}

pub struct Scanned {
    pub text: String,
    pub has_comments: bool,
}

/// What is known about the statement that is being read.
#[derive(Clone, Copy, PartialEq)]
enum Statement {
    NotBegun,
    /// `reserved`, or a comma in such a statement, was the last token.
    BeforeReservedName,
    AfterReservedName,
    /// `extensions`, with the commas between its ranges, and whether the last range has `to`.
    Ranges {
        commas: usize,
        has_end: bool,
    },
    /// The options of `extensions`, which the parser copies for each further range.
    RangeOptions {
        copies: usize,
        depth: usize,
        parts_before: usize,
        bytes_before: usize,
    },
    Other,
}

struct Scanner<'a> {
    rest: &'a str,
    scanned: Scanned,
    parts: &'a mut PartCounter,
    /// The bytes of names and numbers since the last part.
    part_bytes: usize,
    /// The brackets that must still come, the innermost one last.
    awaited: Vec<char>,
    statement: Statement,
}

/// Returns the text for the parser, or the cause and the cure with their line.
pub fn scan(text: &str, parts: &mut PartCounter) -> Result<Scanned, String> {
    let mut scanner = Scanner {
        rest: text.trim_start_matches('\u{feff}'),
        scanned: Scanned { text: String::new(), has_comments: false },
        parts,
        part_bytes: 0,
        awaited: Vec::new(),
        statement: Statement::NotBegun,
    };
    while let Some(first) = scanner.rest.chars().next() {
        if let Err(why) = scanner.token(first) {
            let written = &scanner.scanned.text;
            return Err(format!("line {}: {why}", line_at(written, written.len())));
        }
    }
    Ok(scanner.scanned)
}

fn is_in_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

impl<'a> Scanner<'a> {
    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn token(&mut self, first: char) -> Result<(), String> {
        match first {
            '/' if self.rest.starts_with("//") => {
                self.comment(self.rest.find('\n').unwrap_or(self.rest.len()));
            }
            '/' if self.rest.starts_with("/*") => {
                let inside = self.rest[2..].find("*/").ok_or("a comment has no end: add */")?;
                self.comment(inside + 4);
            }
            '"' | '\'' => self.string(first)?,
            ' ' | '\t'..='\r' => {
                self.take(1);
                self.scanned.text.push(first);
            }
            _ if is_in_word(first) => {
                let end = self.rest.find(|letter| !is_in_word(letter));
                let word = self.take(end.unwrap_or(self.rest.len()));
                self.word(word)?;
            }
            '.' | '-' | '+' | '/' | '=' | '(' | ')' => {
                let sign = self.take(1);
                self.word(sign)?;
            }
            ';' | ',' | ':' | '{' | '}' | '[' | ']' | '<' | '>' => self.punctuation(first)?,
            _ => return Err(format!("{first:?} may only be in a string or a comment: remove it")),
        }
        Ok(())
    }

    fn comment(&mut self, bytes: usize) {
        let comment = self.take(bytes);
        self.scanned.text.push(' ');
        self.scanned.text.extend(comment.matches('\n'));
        self.scanned.has_comments = true;
    }

    fn string(&mut self, quote: char) -> Result<(), String> {
        let text = &mut self.scanned.text;
        text.push(quote);
        if self.statement == Statement::BeforeReservedName {
            text.push(BEFORE_RESERVED_NAME);
            self.statement = Statement::AfterReservedName;
        }
        let mut is_escaped = false;
        for (at, byte) in self.rest.bytes().enumerate().skip(1) {
            match byte {
                b'\n' => break,
                1..=0x7f => text.push(byte.into()),
                _ if is_escaped => return Err("a string has an unknown escape: write \\\\".into()),
                _ => write!(text, "\\{byte:03o}").expect("a string takes all"),
            }
            if char::from(byte) == quote && !is_escaped {
                self.take(at + 1);
                return Ok(());
            }
            is_escaped = byte == b'\\' && !is_escaped;
        }
        Err(format!("a string has no end: add {quote}"))
    }

    fn word(&mut self, word: &str) -> Result<(), String> {
        self.part_bytes += word.len();
        if self.part_bytes > PART_BYTES_MAX {
            return Err(format!(
                "a statement has more than {PART_BYTES_MAX} bytes of names: shorten them"
            ));
        }
        self.scanned.text.push_str(word);
        self.statement = match (self.statement, word) {
            (Statement::NotBegun, "reserved") => Statement::BeforeReservedName,
            (Statement::NotBegun, "extensions") => Statement::Ranges { commas: 0, has_end: false },
            (Statement::Ranges { commas, .. }, "to") => Statement::Ranges { commas, has_end: true },
            (Statement::Ranges { .. } | Statement::RangeOptions { .. }, _) => self.statement,
            _ => Statement::Other,
        };
        Ok(())
    }

    fn punctuation(&mut self, sign: char) -> Result<(), String> {
        self.take(1);
        if sign == '[' && matches!(self.statement, Statement::Ranges { has_end: false, .. }) {
            self.end_range();
        }
        self.scanned.text.push(sign);
        match sign {
            '{' => self.awaited.push('}'),
            '[' => self.awaited.push(']'),
            '<' => self.awaited.push('>'),
            '}' | ']' | '>' if self.awaited.pop() != Some(sign) => {
                return Err(format!("this {sign} has no bracket to close: pair the brackets"));
            }
            _ => {}
        }
        if self.awaited.len() > BRACKETS_MAX {
            return Err(format!("more than {BRACKETS_MAX} brackets are open: nest less deeply"));
        }
        // Each definition, range and value of an option has one of these signs.
        if matches!(sign, ';' | ',' | ':' | '{' | '<') {
            self.parts.add(1)?;
            self.part_bytes = 0;
        }
        self.statement = self.statement_after(sign)?;
        Ok(())
    }

    /// Turns `5` into `5 to 5`, since the parser takes options only after a range with an end.
    fn end_range(&mut self) {
        let text = &mut self.scanned.text;
        let last_word = text.trim_end().rsplit(|letter| !is_in_word(letter)).next();
        let number =
            last_word.filter(|word| word.starts_with(|first: char| first.is_ascii_digit()));
        let end = number.map(|number| format!(" to {number} "));
        text.extend(end);
    }

    fn statement_after(&mut self, sign: char) -> Result<Statement, String> {
        let open = self.awaited.len();
        let bytes = self.scanned.text.len();
        Ok(match (self.statement, sign) {
            (Statement::RangeOptions { depth, .. }, _) if open >= depth => self.statement,
            (Statement::RangeOptions { copies, parts_before, bytes_before, .. }, _) => {
                let for_bytes = (bytes - bytes_before).div_ceil(COPIED_BYTES_PER_PART);
                self.parts.add(copies * (self.parts.count() - parts_before + for_bytes))?;
                Statement::Other
            }
            (Statement::Ranges { commas, .. }, ',') => {
                Statement::Ranges { commas: commas + 1, has_end: false }
            }
            (Statement::Ranges { commas, .. }, '[') => Statement::RangeOptions {
                copies: commas,
                depth: open,
                parts_before: self.parts.count(),
                bytes_before: bytes,
            },
            (Statement::AfterReservedName, ',') => Statement::BeforeReservedName,
            (_, ';' | '{' | '}') => Statement::NotBegun,
            _ => Statement::Other,
        })
    }
}
