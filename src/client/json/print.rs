//! Writes a record as a line of JSON, from which `hutong produce --json` makes the same record.

use std::io::{self, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;

use crate::records::Record;
use crate::registry::name_in_words;
use hutong_schema::wire::{Name, Part};

/// A key or a value that was decoded with a schema.
pub struct DecodedField {
    pub name: Name,
    /// JSON in one line.
    pub json: Vec<u8>,
}

/// Appends one record to `out` as a line of JSON. For a terminal, all control characters are
/// escaped.
pub fn put(
    out: &mut Vec<u8>,
    is_terminal: bool,
    place: (&str, i32),
    record: &Record<'_>,
) -> io::Result<()> {
    put_decoded(out, is_terminal, place, record, &[None, None])
}

/// Like [`put`], with the JSON that the key and the value were decoded into, if they were.
pub fn put_decoded(
    out: &mut Vec<u8>,
    is_terminal: bool,
    (topic, partition): (&str, i32),
    record: &Record<'_>,
    decoded: &[Option<DecodedField>; 2],
) -> io::Result<()> {
    let Record { offset, timestamp, key, value, headers } = *record;
    out.push(b'{');
    put_field(out, is_terminal, "topic", Some(topic.as_bytes()))?;
    write!(out, r#","partition":{partition},"offset":{offset},"timestamp":{timestamp},"#)?;
    for ((part, field), decoded) in Part::BOTH.into_iter().zip([key, value]).zip(decoded) {
        match decoded {
            Some(decoded) => put_decoded_field(out, is_terminal, part.word(), decoded)?,
            None => put_field(out, is_terminal, part.word(), field)?,
        }
        out.push(b',');
    }
    out.extend_from_slice(br#""headers":["#);
    for (at, (name, value)) in headers.enumerate() {
        out.extend_from_slice(if at == 0 { b"{" } else { b",{" });
        put_pair(out, is_terminal, Some(name), value)?;
        out.push(b'}');
    }
    out.write_all(b"]}\n")
}

fn put_pair(
    out: &mut Vec<u8>,
    is_terminal: bool,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> io::Result<()> {
    put_field(out, is_terminal, "key", key)?;
    out.push(b',');
    put_field(out, is_terminal, "value", value)
}

fn put_decoded_field(
    out: &mut Vec<u8>,
    is_terminal: bool,
    word: &str,
    DecodedField { name, json }: &DecodedField,
) -> io::Result<()> {
    match name {
        Name::Id(id) => write!(out, r#""{word}_schema":{id},"{word}":"#)?,
        Name::Guid(_) => write!(out, r#""{word}_schema":"{}","{word}":"#, name_in_words(*name))?,
    }
    if is_terminal {
        put_harmless(out, &String::from_utf8_lossy(json))
    } else {
        out.write_all(json)
    }
}

fn put_field(
    out: &mut Vec<u8>,
    is_terminal: bool,
    name: &str,
    field: Option<&[u8]>,
) -> io::Result<()> {
    let Some(bytes) = field else { return write!(out, r#""{name}":null"#) };
    // A field with a zero byte is written in Base64 even if it is valid UTF-8, since it is most
    // likely a binary number.
    let Some(text) = str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')) else {
        return write!(out, r#""{name}_base64":"{}""#, Base64Display::new(bytes, &STANDARD));
    };
    write!(out, r#""{name}":"#)?;
    if !is_terminal {
        return Ok(serde_json::to_writer(out, text)?);
    }
    put_harmless(out, &serde_json::to_string(text)?)
}

/// JSON allows the control characters from 0x7f on in its strings, and some terminals obey them.
fn put_harmless(out: &mut Vec<u8>, json: &str) -> io::Result<()> {
    json.chars().try_for_each(|letter| {
        if letter.is_control() {
            write!(out, "\\u{:04x}", u32::from(letter))
        } else {
            write!(out, "{letter}")
        }
    })
}
