//! The language of `--format`.

use std::io::{self, Write};
use std::str::{Chars, FromStr};
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::escapes::{put_harmless, put_unescaped};
use hutong_client::records::Record;
use hutong_schema::wire;

/// The last millisecond of the year 9999, after which RFC 3339 has no dates.
const DATE_MS_MAX: u64 = 253_402_300_799_999;

/// A parsed `--format`: the parts of each record to print, and the text between them.
#[derive(Clone, Debug)]
pub struct Format(Vec<FormatPart>);

#[derive(Clone, Debug)]
enum FormatPart {
    Text(Vec<u8>),
    Key(Encoding),
    Value(Encoding),
    KeySize,
    ValueSize,
    Headers,
    Header(String),
    Topic,
    Partition,
    Offset,
    Milliseconds,
    Time,
}

#[derive(Clone, Copy, Debug)]
enum Encoding {
    Plain,
    Hex,
    Base64,
}

/// The options of the output that apply to all records.
pub struct Style {
    /// The text that is printed for a null key or value.
    pub null: String,
    /// Whether the output is a terminal. Control characters in records are then made harmless.
    pub is_terminal: bool,
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Format, String> {
        if text == "json" {
            return Err("JSON is printed with --json".into());
        }
        let mut rest = text.chars();
        let mut parts = Vec::new();
        while let Some(first) = rest.next() {
            if first == '%' {
                parts.push(field(&mut rest)?);
            } else {
                let mut bytes = Vec::new();
                put_unescaped(&mut bytes, first, &mut rest)?;
                parts.push(FormatPart::Text(bytes));
            }
        }
        Ok(Format(parts))
    }
}

fn field(rest: &mut Chars<'_>) -> Result<FormatPart, &'static str> {
    Ok(match rest.next() {
        // kcat calls the value %s, and its size %S.
        Some('v' | 's') => FormatPart::Value(encoding(rest)?),
        Some('V' | 'S') => FormatPart::ValueSize,
        Some('k') => FormatPart::Key(encoding(rest)?),
        Some('K') => FormatPart::KeySize,
        Some('h') => {
            braced(rest)?.map_or(FormatPart::Headers, |name| FormatPart::Header(name.into()))
        }
        Some('t') => FormatPart::Topic,
        Some('p') => FormatPart::Partition,
        Some('o') => FormatPart::Offset,
        Some('T') => FormatPart::Milliseconds,
        Some('d') => FormatPart::Time,
        Some('%') => FormatPart::Text(b"%".into()),
        _ => return Err("the fields are %v, %k, %V, %K, %h, %t, %p, %o, %d, %T and %%"),
    })
}

fn encoding(rest: &mut Chars<'_>) -> Result<Encoding, &'static str> {
    match braced(rest)? {
        None => Ok(Encoding::Plain),
        Some("hex") => Ok(Encoding::Hex),
        Some("base64") => Ok(Encoding::Base64),
        Some(_) => Err(r"the encodings are {hex} and {base64}; \x7b prints a brace"),
    }
}

fn braced<'a>(rest: &mut Chars<'a>) -> Result<Option<&'a str>, &'static str> {
    let Some(opened) = rest.as_str().strip_prefix('{') else { return Ok(None) };
    let (inside, behind) = opened.split_once('}').ok_or("a closing brace is missing")?;
    *rest = behind.chars();
    Ok(Some(inside))
}

impl Format {
    /// Whether the format prints anything of the key, or of the value.
    pub fn shows(&self, wanted: wire::Part) -> bool {
        self.0.iter().any(|part| match wanted {
            wire::Part::Key => matches!(part, FormatPart::Key(_) | FormatPart::KeySize),
            wire::Part::Value => matches!(part, FormatPart::Value(_) | FormatPart::ValueSize),
        })
    }

    /// Appends one record to `out` in this format.
    pub fn put(
        &self,
        out: &mut Vec<u8>,
        style: &Style,
        (topic, partition): (&str, i32),
        record: &Record<'_>,
    ) -> io::Result<()> {
        let size = |field: Option<&[u8]>| field.map_or(-1, |bytes| bytes.len() as i64);
        self.0.iter().try_for_each(|part| match part {
            FormatPart::Text(text) => out.write_all(text),
            FormatPart::Key(encoding) => style.put(out, record.key, *encoding),
            FormatPart::Value(encoding) => style.put(out, record.value, *encoding),
            FormatPart::KeySize => write!(out, "{}", size(record.key)),
            FormatPart::ValueSize => write!(out, "{}", size(record.value)),
            FormatPart::Headers => {
                record.headers.enumerate().try_for_each(|(at, (name, value))| {
                    if at > 0 {
                        out.push(b',');
                    }
                    style.put(out, Some(name), Encoding::Plain)?;
                    out.push(b'=');
                    style.put(out, value, Encoding::Plain)
                })
            }
            FormatPart::Header(wanted) => {
                let last = record.headers.filter(|(name, _)| *name == wanted.as_bytes()).last();
                style.put(out, last.and_then(|(_, value)| value), Encoding::Plain)
            }
            FormatPart::Topic => style.put(out, Some(topic.as_bytes()), Encoding::Plain),
            FormatPart::Partition => write!(out, "{partition}"),
            FormatPart::Offset => write!(out, "{}", record.offset),
            FormatPart::Milliseconds => write!(out, "{}", record.timestamp),
            FormatPart::Time => put_time(out, record.timestamp),
        })
    }
}

impl Style {
    fn put(&self, out: &mut Vec<u8>, field: Option<&[u8]>, encoding: Encoding) -> io::Result<()> {
        let Some(bytes) = field else { return out.write_all(self.null.as_bytes()) };
        match encoding {
            Encoding::Plain if self.is_terminal => put_harmless(out, bytes),
            Encoding::Plain => out.extend_from_slice(bytes),
            Encoding::Hex => out.extend(bytes.iter().flat_map(|byte| {
                [byte >> 4, byte & 0xf].map(|digit| b"0123456789abcdef"[usize::from(digit)])
            })),
            Encoding::Base64 => out.extend_from_slice(STANDARD.encode(bytes).as_bytes()),
        }
        Ok(())
    }
}

/// Appends a time as in RFC 3339. A timestamp that is no date stays a number.
fn put_time(out: &mut Vec<u8>, ms: i64) -> io::Result<()> {
    let Ok(since_1970 @ ..=DATE_MS_MAX) = u64::try_from(ms) else { return write!(out, "{ms}") };
    let at = UNIX_EPOCH + Duration::from_millis(since_1970);
    write!(out, "{}", humantime::format_rfc3339_millis(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timestamp_from_1970_to_9999_is_printed_as_a_date() {
        for (ms, wanted) in [
            (-1, "-1"),
            (0, "1970-01-01T00:00:00.000Z"),
            (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
            (253_402_300_800_000, "253402300800000"),
        ] {
            let mut out = Vec::new();
            put_time(&mut out, ms).unwrap();
            assert_eq!(out, wanted.as_bytes());
        }
    }
}
