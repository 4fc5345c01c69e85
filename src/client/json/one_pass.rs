//! Reads a record from the front of a JSON text in one pass, without first finding the object's
//! end.
//!
//! It gives up on all that is wrong, cut off or odd. `parse` then reads the object, and explains
//! its mistakes. So `parse` defines the format, and a test checks that both agree.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::strings::Strings;
use super::{Entry, parse};
use hutong_protocol::kafka::record_batch::NewHeader;
use hutong_schema::json::without_spaces;

/// A number of so many digits fits into an `i64`.
const DIGITS_MAX: usize = 18;

/// A record, with the size of the object that describes it.
pub struct ParsedRecord {
    pub entry: Entry,
    pub bytes: usize,
    pub line_feeds: u64,
}

/// The record that the object at the front of `text` describes.
pub fn read(text: &[u8], strings: &mut Strings) -> Option<ParsedRecord> {
    let mut reader = ObjectReader { rest: text, strings, line_feeds: 0 };
    let (entry, given) = reader.object(ANY)?;
    let bytes = text.len() - reader.rest.len();
    // For other scripts than Latin, this check is many times faster than that of `std`.
    let is_utf8 = encoding_rs::Encoding::utf8_valid_up_to(&text[..bytes]) == bytes;
    (is_utf8 && given & VALUE != 0).then_some(ParsedRecord {
        entry,
        bytes,
        line_feeds: reader.line_feeds,
    })
}

/// A set of an object's fields. Names that exclude each other share a bit.
type FieldSet = u16;
const KEY: FieldSet = 1;
const VALUE: FieldSet = 1 << 1;
const HEADERS: FieldSet = 1 << 2;
const TIMESTAMP: FieldSet = 1 << 3;
const PARTITION: FieldSet = 1 << 4;
/// kcat's name for the value, which a header can't have.
const PAYLOAD: FieldSet = 1 << 5;
/// Marks the name of a key or a value in Base64.
const BASE64: FieldSet = 1 << 6;
const ANY: FieldSet = FieldSet::MAX;

struct ObjectReader<'a> {
    rest: &'a [u8],
    strings: &'a mut Strings,
    line_feeds: u64,
}

impl<'a> ObjectReader<'a> {
    /// Reads an object that may have the `allowed` fields, and says which of them it has.
    fn object(&mut self, allowed: FieldSet) -> Option<(Entry, FieldSet)> {
        let mut entry = Entry::default();
        let mut given = 0;
        self.each_item(*b"{}", |reader| {
            let field = reader.name()?;
            let is_base64 = field & BASE64 != 0;
            let field = field & !BASE64;
            if field & (given | !allowed) != 0 {
                return None;
            }
            given |= field;
            reader.expect(b':')?;
            match field & !PAYLOAD {
                KEY => entry.key = reader.bytes(is_base64)?,
                VALUE => entry.value = reader.bytes(is_base64)?,
                HEADERS => entry.headers = reader.headers()?,
                TIMESTAMP => entry.timestamp = reader.timestamp()?,
                PARTITION => entry.partition = Some(reader.number()?.try_into().ok()?),
                _ if reader.rest.starts_with(b"\"") => _ = reader.string()?,
                _ if reader.number().is_some() => {}
                _ => _ = reader.raw()?,
            }
            Some(())
        })?;
        Some((entry, given))
    }

    fn name(&mut self) -> Option<FieldSet> {
        Some(match () {
            () if self.skips(b"\"topic\"") => 1 << 7,
            () if self.skips(b"\"partition\"") => PARTITION,
            () if self.skips(b"\"offset\"") => 1 << 8,
            () if self.skips(b"\"timestamp\"") => TIMESTAMP,
            () if self.skips(b"\"key\"") => KEY,
            () if self.skips(b"\"value\"") => VALUE,
            () if self.skips(b"\"headers\"") => HEADERS,
            () if self.skips(b"\"key_base64\"") => KEY | BASE64,
            () if self.skips(b"\"value_base64\"") => VALUE | BASE64,
            () if self.skips(b"\"payload\"") => VALUE | PAYLOAD,
            () if self.skips(b"\"ts\"") => TIMESTAMP,
            () if self.skips(b"\"tstype\"") => 1 << 9,
            () if self.skips(b"\"broker\"") => 1 << 10,
            () => return None,
        })
    }

    fn headers(&mut self) -> Option<Vec<NewHeader>> {
        let mut headers = Vec::new();
        match self.rest {
            [b'{', ..] => self.each_item(*b"{}", |reader| {
                let name = reader.string()?.to_vec();
                reader.expect(b':')?;
                headers.push((name, reader.bytes(false)?));
                Some(())
            })?,
            [b'[', b'{' | b']', ..] => self.each_item(*b"[]", |reader| {
                let (header, _) = reader.object(KEY | VALUE)?;
                headers.push((header.key?, header.value));
                Some(())
            })?,
            _ => return parse::headers(self.raw()?.get()).ok(),
        }
        Some(headers)
    }

    fn timestamp(&mut self) -> Option<Option<i64>> {
        self.number().map(Some).or_else(|| parse::timestamp(self.raw()?).ok())
    }

    /// Reads a key or a value, which may be null.
    fn bytes(&mut self, is_base64: bool) -> Option<Option<Vec<u8>>> {
        Some(match self.rest.first().copied()? {
            _ if is_base64 => Some(STANDARD.decode(self.string()?).ok()?),
            b'"' => Some(self.string()?.to_vec()),
            _ if self.skips(b"null") => None,
            _ => Some(without_spaces(self.raw()?.get().as_bytes())),
        })
    }

    fn string(&mut self) -> Option<&[u8]> {
        self.strings.take(&mut self.rest)
    }

    /// Reads digits, if they come next. The caller fails at a fraction behind them.
    fn number(&mut self) -> Option<i64> {
        let mut number = 0_i64;
        let mut rest = self.rest;
        while let [digit @ b'0'..=b'9', behind @ ..] = rest {
            (number, rest) = (number.wrapping_mul(10).wrapping_add((digit - b'0').into()), behind);
        }
        let digits = &self.rest[..self.rest.len() - rest.len()];
        if digits.len() > DIGITS_MAX || matches!(digits, [] | [b'0', _, ..]) {
            return None;
        }
        self.rest = rest;
        Some(number)
    }

    /// Reads any JSON value as it is written.
    fn raw(&mut self) -> Option<&'a RawValue> {
        let raw = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_slice(self.rest));
        let raw = raw.ok()?;
        self.line_feeds += raw.get().matches('\n').count() as u64;
        self.rest = &self.rest[raw.get().len()..];
        Some(raw)
    }

    /// Calls `item` at the start of each item between these brackets.
    fn each_item(
        &mut self,
        [opening, closing]: [u8; 2],
        mut item: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.expect(opening)?;
        if self.skips(&[closing]) {
            return Some(());
        }
        loop {
            item(self)?;
            if self.expect(b',').is_none() {
                return self.skips(&[closing]).then_some(());
            }
        }
    }

    /// Reads a sign with the white space around it.
    fn expect(&mut self, sign: u8) -> Option<()> {
        self.skip_spaces();
        self.skips(&[sign]).then(|| self.skip_spaces())
    }

    /// Reads these bytes, if they come next.
    fn skips<const BYTES: usize>(&mut self, bytes: &[u8; BYTES]) -> bool {
        self.rest.strip_prefix(bytes).map(|rest| self.rest = rest).is_some()
    }

    fn skip_spaces(&mut self) {
        while let [space @ (b' ' | b'\t' | b'\r' | b'\n'), rest @ ..] = self.rest {
            self.line_feeds += u64::from(*space == b'\n');
            self.rest = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;

    /// Objects as `hutong consume --json`, `kcat -J`, Python and `jq` write them.
    const USUAL: [&str; 6] = [
        r#"{"topic":"t","partition":2,"offset":0,"timestamp":1795336200000,"key":null,
            "value":"{\"id\": 7, \"to\": \"C:\\\\a\"}","headers":[]}"#,
        r#"{"timestamp":-1,"key_base64":"/wA=","value":null,
            "headers":[{"key":"h","value_base64":"gA=="},{"key":"","value":null}]}"#,
        r#"{"topic":"t","partition":3,"offset":1,"tstype":"create","ts":6,"broker":-1,
            "headers":["a","1","a",null],"key":"k","payload":"胡同\n\t\/\b\f\r"}"#,
        r#"{"key": 7, "value": "\u80e1\u540C \ud83d\ude42\u0000",
            "headers": {"b": "1", "a": null, "b": [1]}}"#,
        "{\r\n \"value\": {\n  \"a\": [1.50, \"} \\\" {\"]\n },\n \"ts\": \"2026-11-22T08:30Z\"\n}",
        r#"{"value_base64":""}"#,
    ];

    /// Reads a text, and checks that `parse` makes the same record of the same bytes.
    fn compared(text: &[u8]) -> Option<usize> {
        let ParsedRecord { entry, bytes, line_feeds } = read(text, &mut Strings::default())?;
        let object = &text[..bytes];
        let shown = text.escape_ascii();
        let defined = parse::entry(object).unwrap_or_else(|why| panic!("{shown}: {why:#}"));
        assert_eq!(format!("{entry:?}"), format!("{defined:?}"), "{shown}");
        assert_eq!(line_feeds as usize, object.iter().filter(|byte| **byte == b'\n').count());
        Some(bytes)
    }

    #[test]
    fn what_programs_write_is_read_in_one_pass_once_it_is_whole() {
        for object in USUAL {
            assert_eq!(compared(object.as_bytes()), Some(object.len()), "{object}");
            assert_eq!(compared(object.repeat(2).as_bytes()), Some(object.len()), "{object}");
            assert!((0..object.len()).all(|end| compared(&object.as_bytes()[..end]).is_none()));
        }
    }

    #[test]
    fn no_wrong_byte_makes_another_record_than_the_parser_would() {
        let bytes = b"\"\\,:{}[] \n\x0c\0\x1f\x7f\xc3\xff01-+.eud";
        for object in USUAL.map(str::as_bytes) {
            for at in 0..object.len() {
                compared(&[&object[..at], &object[at + 1..]].concat());
                for byte in bytes.chunks(1) {
                    compared(&[&object[..at], byte, &object[at..]].concat());
                    compared(&[&object[..at], byte, &object[at + 1..]].concat());
                }
            }
        }
    }

    #[test]
    fn no_two_fields_make_another_record_than_the_parser_would() {
        let names = "key key_base64 value value_base64 payload headers timestamp ts partition \
                     topic offset tstype broker other";
        let values = r#"null "AA==" 5 99999999999 9999999999999999999 {}"#;
        let with_values = |name| values.split(' ').map(move |value| format!("\"{name}\":{value}"));
        let fields = Vec::from_iter(names.split(' ').flat_map(with_values));
        for first in &fields {
            for second in &fields {
                compared(format!("{{{first},{second}}}").as_bytes());
                compared(format!("{{{first},{second},\"value\":1}}").as_bytes());
                compared(format!("{{\"value\":1,\"headers\":[{{{first},{second}}}]}}").as_bytes());
            }
        }
    }

    proptest! {
        #[test]
        fn any_text_comes_back(text: String, odd in select(&['"', '\\', '\0'][..]), at: Index) {
            let mut letters = Vec::from_iter(text.chars());
            letters.insert(at.index(letters.len() + 1), odd);
            let text = String::from_iter(letters);
            let object = serde_json::json!({ "value": text }).to_string();
            let found = read(object.as_bytes(), &mut Strings::default());
            prop_assert_eq!(found.and_then(|found| found.entry.value), Some(text.into_bytes()));
        }
    }
}
