//! The conditions that a record must meet in a search of the web UI.

use std::borrow::Cow;
use std::cmp::Reverse;

use memchr::memchr;
use memchr::memmem::Finder;

use super::as_shown::{as_json, as_text, unchanged_words};
use super::seen::LazyRecord;
use super::{Form, Problem, Result};
use crate::ui::limits::WEB_UI_PATTERN_BYTES_MAX;
use hutong_schema::wire::Part;

/// How many layers of JSON escapes a search removes. JSON is often a string within other JSON,
/// which escapes its escapes.
const ESCAPED_TIMES_MAX: usize = 3;

/// How many words of a copied text a field must have before it is formatted, which is slow.
const WORDS_MAX: usize = 4;

/// Finds some bytes in linear time, whatever the records are.
struct Pattern {
    bytes: Finder<'static>,
    /// `None` if formatting a field can't make it match.
    copied: Option<CopiedText>,
}

/// A text that may have been copied from a record as the web UI shows it.
struct CopiedText {
    text: String,
    /// The longest of its words.
    words: Vec<Finder<'static>>,
}

impl Pattern {
    fn new(bytes: &[u8], is_text: bool) -> Pattern {
        let text = as_text(bytes);
        let mut words = Vec::from_iter(unchanged_words(&text));
        let may_differ = is_text && words != [text.as_str()];
        words.sort_by_key(|word| Reverse(word.len()));
        let words = words.into_iter().take(WORDS_MAX).map(|word| Finder::new(word).into_owned());
        let words = words.collect();
        let copied = may_differ.then_some(CopiedText { text, words });
        Pattern { bytes: Finder::new(bytes).into_owned(), copied }
    }

    fn is_in(&self, field: &[u8]) -> bool {
        has_text(field, &self.bytes)
            || self.fits_as_shown(field, |shown, text| shown.contains(text))
    }

    fn is_all_of(&self, field: &[u8]) -> bool {
        let is_same_json = |shown: &str, text: &str| shown == text && text.starts_with(['{', '[']);
        field == self.bytes.needle() || self.fits_as_shown(field, is_same_json)
    }

    /// Whether the field `fits` the text in one of the forms in which the web UI shows it.
    fn fits_as_shown(&self, field: &[u8], fits: impl Fn(&str, &str) -> bool) -> bool {
        let Some(CopiedText { text, words }) = &self.copied else { return false };
        words.iter().all(|word| word.find(field).is_some()) && {
            let shown = as_text(field);
            fits(&shown, text) || as_json(&shown).is_some_and(|json| fits(&json, text))
        }
    }
}

/// The conditions of a search. A record matches if it meets all that are given.
pub struct SearchFilter {
    /// The record's timestamp must be at least this, in milliseconds since 1970.
    time: Option<i64>,
    /// The record's timestamp must be less than this, in milliseconds since 1970.
    until: Option<i64>,
    key: Option<Pattern>,
    /// Whether `key` must be the whole key.
    is_key_exact: bool,
    /// The key is this number: in 2, 4 or 8 bytes as Java writes them, or as text.
    number: Option<i64>,
    value: Option<Pattern>,
    /// This pattern must occur in the text `NAME=VALUE` of one of the record's headers.
    header: Option<Pattern>,
}

impl SearchFilter {
    /// The fields `key`, `value` and `header` spell their bytes in hex. With `binary`, the key is
    /// no text. With `exact`, it is the whole key.
    pub fn new(form: &Form) -> Result<SearchFilter> {
        let is_set = |field| !form.text(field).is_empty();
        let key = pattern(form.text("key"), !is_set("binary"))?;
        let [value, header] = ["value", "header"].map(|field| pattern(form.text(field), true));
        let time = form.optional("time")?;
        let until = form.optional("until")?;
        let number = form.optional("number")?;
        let is_key_exact = is_set("exact");
        Ok(SearchFilter { time, until, key, is_key_exact, number, value: value?, header: header? })
    }

    /// Whether a record meets all conditions. A text is searched both in the raw key or value, and
    /// in the JSON that a schema decodes it to.
    pub fn is_in(&self, seen: &LazyRecord<'_>) -> bool {
        let record = seen.record;
        let has = |pattern: &Pattern, part| {
            let is_in = |field| pattern.is_in(field);
            seen.bytes(part).is_some_and(is_in) || seen.json(part).is_some_and(is_in)
        };
        let has_key = |pattern: &Pattern| match self.is_key_exact {
            true => is_key(seen, pattern),
            false => has(pattern, Part::Key),
        };
        let has_header = |pattern: &Pattern| {
            let mut headers = record.headers;
            headers.any(|(name, value)| pattern.is_in(&[name, b"=", value.unwrap_or(b"")].concat()))
        };
        self.time.is_none_or(|time| record.timestamp >= time)
            && self.until.is_none_or(|until| record.timestamp < until)
            && self.number.is_none_or(|number| record.key.is_some_and(|key| is_number(key, number)))
            && self.header.as_ref().is_none_or(has_header)
            && self.key.as_ref().is_none_or(has_key)
            && self.value.as_ref().is_none_or(|pattern| has(pattern, Part::Value))
    }
}

/// Whether the pattern is the whole key, the JSON that a schema decodes it to, or the text of that
/// JSON's string.
fn is_key(seen: &LazyRecord<'_>, pattern: &Pattern) -> bool {
    let is_decoded = |json: &[u8]| {
        let is_text = |text: String| text.as_bytes() == pattern.bytes.needle();
        pattern.is_all_of(json) || serde_json::from_slice(json).is_ok_and(is_text)
    };
    seen.bytes(Part::Key).is_some_and(|key| pattern.is_all_of(key))
        || seen.json(Part::Key).is_some_and(is_decoded)
}

/// Whether a field has the text as it is, or with the escapes of JSON.
fn has_text(field: &[u8], pattern: &Finder<'_>) -> bool {
    let mut field = Cow::from(field);
    for _ in 0..ESCAPED_TIMES_MAX {
        if pattern.find(&field).is_some() {
            return true;
        }
        if memchr(b'\\', &field).is_none() {
            return false;
        }
        field = unescaped(&field).into();
    }
    pattern.find(&field).is_some()
}

/// Replaces each escape by its character. The field needn't be JSON as a whole.
fn unescaped(mut rest: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(rest.len());
    while let Some(at) = memchr(b'\\', rest) {
        let (letter, size) = escape(&rest[at..]).unwrap_or(('\\', 1));
        plain.extend_from_slice(&rest[..at]);
        plain.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + size..];
    }
    plain.extend_from_slice(rest);
    plain
}

/// The character of the escape with which a text begins, and the size of that escape.
fn escape(text: &[u8]) -> Option<(char, usize)> {
    if let Some(at) = br#""\/bfnrt"#.iter().position(|letter| Some(letter) == text.get(1)) {
        return Some((b"\"\\/\x08\x0c\n\r\t"[at].into(), 2));
    }
    let units = text.chunks_exact(6).map_while(|escape| {
        u16::from_str_radix(str::from_utf8(escape.strip_prefix(b"\\u")?).ok()?, 16).ok()
    });
    let letter = char::decode_utf16(units).next()?.ok()?;
    Some((letter, 6 * letter.len_utf16()))
}

fn is_number(key: &[u8], number: i64) -> bool {
    let binary = match *key {
        [_, _] => key.try_into().ok().map(|bytes| i16::from_be_bytes(bytes).into()),
        [_, _, _, _] => key.try_into().ok().map(|bytes| i32::from_be_bytes(bytes).into()),
        _ => key.try_into().ok().map(i64::from_be_bytes),
    };
    binary == Some(number) || str::from_utf8(key).is_ok_and(|text| text.parse() == Ok(number))
}

/// The pattern for the bytes that `hex` spells.
fn pattern(hex: &str, is_text: bool) -> Result<Option<Pattern>> {
    let bad =
        || Problem::Bad(format!("a text to look for has up to {WEB_UI_PATTERN_BYTES_MAX} bytes"));
    let (pairs, []) = hex.as_bytes().as_chunks() else { return Err(bad()) };
    let digit = |digit: u8| char::from(digit).to_digit(16);
    let bytes = pairs.iter().map(|&[high, low]| Some((digit(high)? << 4 | digit(low)?) as u8));
    let bytes = bytes.collect::<Option<Vec<u8>>>();
    let bytes = bytes.filter(|bytes| bytes.len() <= WEB_UI_PATTERN_BYTES_MAX).ok_or_else(bad)?;
    Ok((!bytes.is_empty()).then(|| Pattern::new(&bytes, is_text)))
}
