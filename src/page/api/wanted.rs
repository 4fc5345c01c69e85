//! What a search looks for in records.

use regex::bytes::{Regex, RegexBuilder};

use super::{Form, Problem, Result};
use crate::page::limits::PAGE_PATTERN_BYTES_MAX;
use hutong_client::records::Record;

/// A record must have all of these.
pub struct Wanted {
    key: Option<Regex>,
    /// The key is this number: in 2, 4 or 8 bytes as Java writes them, or as text.
    number: Option<i64>,
    value: Option<Regex>,
    /// It is in the text `NAME=VALUE` of some header.
    header: Option<Regex>,
}

impl Wanted {
    /// The fields `key`, `value` and `header` spell their bytes in hex.
    pub fn new(form: &Form) -> Result<Wanted> {
        let [key, value, header] = ["key", "value", "header"].map(|it| pattern(form.text(it)));
        Ok(Wanted { key: key?, number: form.optional("number")?, value: value?, header: header? })
    }

    /// Whether a record has all. A text may also be in what its key and its value are decoded to.
    pub fn is_in(&self, record: &Record<'_>, [key, value]: [Option<&[u8]>; 2]) -> bool {
        let has = |pattern: &Option<Regex>, fields: [Option<&[u8]>; 2]| {
            pattern
                .as_ref()
                .is_none_or(|it| fields.iter().flatten().any(|field| it.is_match(field)))
        };
        let has_header = |pattern: &Regex| {
            let mut headers = record.headers;
            headers.any(|(name, it)| pattern.is_match(&[name, b"=", it.unwrap_or(b"")].concat()))
        };
        has(&self.key, [record.key, key])
            && self.number.is_none_or(|number| record.key.is_some_and(|key| is_number(key, number)))
            && has(&self.value, [record.value, value])
            && self.header.as_ref().is_none_or(has_header)
    }
}

fn is_number(key: &[u8], number: i64) -> bool {
    let binary = match *key {
        [a, b] => Some(i16::from_be_bytes([a, b]).into()),
        [a, b, c, d] => Some(i32::from_be_bytes([a, b, c, d]).into()),
        _ => key.try_into().ok().map(i64::from_be_bytes),
    };
    binary == Some(number) || str::from_utf8(key).is_ok_and(|text| text.parse() == Ok(number))
}

/// Finds the bytes that `hex` spells. A regex does that in linear time, whatever the records are.
fn pattern(hex: &str) -> Result<Option<Regex>> {
    let bad =
        || Problem::Bad(format!("a text to look for has up to {PAGE_PATTERN_BYTES_MAX} bytes"));
    if hex.len() > 2 * PAGE_PATTERN_BYTES_MAX || !hex.bytes().all(|it| it.is_ascii_hexdigit()) {
        return Err(bad());
    }
    let bytes = hex.as_bytes().chunks(2).flat_map(|pair| b"\\x".iter().chain(pair));
    let pattern: String = bytes.copied().map(char::from).collect();
    let build = || RegexBuilder::new(&pattern).unicode(false).build().map_err(|_| bad());
    (!hex.is_empty()).then(build).transpose()
}
