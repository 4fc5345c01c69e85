//! Reads JSON into a tree.
//!
//! `serde_json::Value` can't serve here. A schema's stored text keeps the order of attributes, a
//! decimal needs all digits of a number, records are nested deeper than it reads, and Java's Avro
//! allows comments in a schema.

use std::borrow::Cow;

use hutong_protocol::model::text::printable;
use indexmap::IndexMap;

use crate::limits::{CONTENT_DEPTH_MAX, SCHEMA_DEPTH_MAX};

pub type ObjectMembers<'a> = Vec<(Cow<'a, str>, Json<'a>)>;

#[derive(Clone, Debug, PartialEq)]
pub enum Json<'a> {
    Null,
    Bool(bool),
    /// A number as it was written.
    Number(Cow<'a, str>),
    String(Cow<'a, str>),
    Array(Vec<Json<'a>>),
    Object(ObjectMembers<'a>),
}

impl<'a> Json<'a> {
    /// The value of an object's member.
    pub fn get(&self, name: &str) -> Option<&Json<'a>> {
        let Json::Object(members) = self else { return None };
        members.iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Json::String(text) = self { Some(text) } else { None }
    }

    pub fn as_array(&self) -> Option<&[Json<'a>]> {
        if let Json::Array(items) = self { Some(items) } else { None }
    }

    /// A number that has neither a fraction nor an exponent, and fits into 64 bits.
    pub fn as_i64(&self) -> Option<i64> {
        if let Json::Number(text) = self { text.parse().ok() } else { None }
    }

    pub fn as_i32(&self) -> Option<i32> {
        self.as_i64()?.try_into().ok()
    }

    /// A copy that doesn't borrow the text that it was read from.
    pub fn to_static(&self) -> Json<'static> {
        let owned = |text: &str| Cow::Owned(text.to_owned());
        match self {
            Json::Null => Json::Null,
            Json::Bool(value) => Json::Bool(*value),
            Json::Number(text) => Json::Number(owned(text)),
            Json::String(text) => Json::String(owned(text)),
            Json::Array(items) => Json::Array(items.iter().map(Json::to_static).collect()),
            Json::Object(members) => Json::Object(
                members.iter().map(|(key, value)| (owned(key), value.to_static())).collect(),
            ),
        }
    }

    /// The number of values in the tree.
    pub fn count(&self) -> usize {
        1 + match self {
            Json::Array(items) => items.iter().map(Json::count).sum(),
            Json::Object(members) => count_members(members),
            _ => 0,
        }
    }

    /// The value in a few words, for a message.
    pub fn describe(&self) -> String {
        match self {
            Json::Null => "null".into(),
            Json::Bool(value) => value.to_string(),
            Json::Number(text) => shorten(text),
            Json::String(text) => quote(text),
            Json::Array(_) => "an array".into(),
            Json::Object(_) => "an object".into(),
        }
    }
}

/// The number of names and values in an object.
pub fn count_members(members: &ObjectMembers<'_>) -> usize {
    members.iter().map(|(_, value)| 1 + value.count()).sum()
}

/// Whether a number was written with neither a fraction nor an exponent.
pub fn is_integer(number: &str) -> bool {
    !number.contains(['.', 'e', 'E'])
}

/// The start of a user's text without control characters, for a message.
pub fn shorten(text: &str) -> String {
    printable(&start_of(text))
}

fn start_of(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(80) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// The start of a user's text in quotes, with control characters escaped.
pub fn quote(text: &str) -> String {
    format!("{:?}", start_of(text))
}

/// Why a text wasn't read.
pub enum Unreadable {
    /// What is wrong, and where.
    Syntax(String),
    TooDeep,
    TooManyParts,
}

/// Reads a schema, and takes the number of its objects and arrays from `parts_left`. As in Java,
/// comments are skipped, and of members with one name the first has the place and the last the
/// value.
pub fn read_schema<'a>(text: &'a str, parts_left: &mut usize) -> Result<Json<'a>, Unreadable> {
    let mut reader = SyntaxReader { text, at: 0, is_schema: true, parts_left: *parts_left };
    let json = reader.document(SCHEMA_DEPTH_MAX)?;
    *parts_left = reader.parts_left;
    Ok(json)
}

/// Reads what is to become a record's content.
pub fn read_value(text: &str) -> Result<Json<'_>, Unreadable> {
    // A duration is no level of Avro, but an object in JSON.
    SyntaxReader { text, at: 0, is_schema: false, parts_left: usize::MAX }
        .document(CONTENT_DEPTH_MAX + 1)
}

struct SyntaxReader<'a> {
    text: &'a str,
    /// The offset of the next byte. It is always at the start of a character.
    at: usize,
    is_schema: bool,
    parts_left: usize,
}

impl<'a> SyntaxReader<'a> {
    fn document(&mut self, depth_max: usize) -> Result<Json<'a>, Unreadable> {
        let json = self.value(depth_max)?;
        self.skip_spaces();
        if self.rest().is_empty() { Ok(json) } else { Err(self.expected("the end")) }
    }

    fn value(&mut self, depth_left: usize) -> Result<Json<'a>, Unreadable> {
        match self.peek() {
            Some(open @ (b'[' | b'{')) => {
                let depth_left = depth_left.checked_sub(1).ok_or(Unreadable::TooDeep)?;
                self.parts_left = self.parts_left.checked_sub(1).ok_or(Unreadable::TooManyParts)?;
                self.at += 1;
                if open == b'[' { self.array(depth_left) } else { self.object(depth_left) }
            }
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ if self.take("null") => Ok(Json::Null),
            _ if self.take("true") => Ok(Json::Bool(true)),
            _ if self.take("false") => Ok(Json::Bool(false)),
            _ => Err(self.expected("a value")),
        }
    }

    fn array(&mut self, depth_left: usize) -> Result<Json<'a>, Unreadable> {
        let mut items = Vec::new();
        while self.has_more(items.is_empty(), "]")? {
            items.push(self.value(depth_left)?);
        }
        Ok(Json::Array(items))
    }

    fn object(&mut self, depth_left: usize) -> Result<Json<'a>, Unreadable> {
        let mut members = Vec::new();
        while self.has_more(members.is_empty(), "}")? {
            members.push((self.key()?, self.value(depth_left)?));
        }
        Ok(Json::Object(if self.is_schema { without_repeats(members) } else { members }))
    }

    /// Takes the comma before the next element, or the closing bracket.
    fn has_more(&mut self, is_first: bool, close: &str) -> Result<bool, Unreadable> {
        self.peek();
        if self.take(close) {
            Ok(false)
        } else if is_first || self.take(",") {
            Ok(true)
        } else {
            Err(self.expected(&format!("a comma or {close}")))
        }
    }

    fn key(&mut self) -> Result<Cow<'a, str>, Unreadable> {
        if self.peek() != Some(b'"') {
            return Err(self.expected("a name in double quotes"));
        }
        let key = self.string()?;
        self.peek();
        if self.take(":") { Ok(key) } else { Err(self.expected("a colon")) }
    }

    fn string(&mut self) -> Result<Cow<'a, str>, Unreadable> {
        let rest = self.rest();
        let mut end = 1;
        let mut has_escapes = false;
        loop {
            match rest.as_bytes().get(end) {
                Some(b'"') => break,
                Some(b'\\') => (end, has_escapes) = (end + 2, true),
                Some(b' '..) => end += 1,
                _ => return Err(self.expected("a string that ends in its line, without tabs")),
            }
        }
        let text = match has_escapes {
            false => Cow::Borrowed(&rest[1..end]),
            true => Cow::Owned(
                serde_json::from_str(&rest[..=end])
                    .map_err(|_| self.expected("a string with valid escapes"))?,
            ),
        };
        self.at += end + 1;
        Ok(text)
    }

    fn number(&mut self) -> Result<Json<'a>, Unreadable> {
        let start = self.at;
        self.take("-");
        if !self.take("0") {
            self.digits()?;
        }
        if self.take(".") {
            self.digits()?;
        }
        if self.take("e") || self.take("E") {
            let _has_sign = self.take("+") || self.take("-");
            self.digits()?;
        }
        Ok(Json::Number(self.text[start..self.at].into()))
    }

    fn digits(&mut self) -> Result<(), Unreadable> {
        let count = self.rest().bytes().take_while(u8::is_ascii_digit).count();
        self.at += count;
        if count > 0 { Ok(()) } else { Err(self.expected("a digit")) }
    }

    /// Skips spaces and comments, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            self.skip_spaces();
            let rest = self.rest();
            let comment_bytes = match rest.as_bytes() {
                [b'/', b'/', ..] => rest.find(['\n', '\r']),
                [b'/', b'*', ..] => rest[2..].find("*/").map(|inner| inner + 4),
                _ => None,
            };
            match comment_bytes {
                Some(bytes) if self.is_schema => self.at += bytes,
                _ => return rest.bytes().next(),
            }
        }
    }

    fn skip_spaces(&mut self) {
        let is_space = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
        self.at += self.rest().bytes().take_while(is_space).count();
    }

    fn take(&mut self, token: &str) -> bool {
        let is_there = self.rest().starts_with(token);
        self.at += if is_there { token.len() } else { 0 };
        is_there
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn expected(&self, what: &str) -> Unreadable {
        let before = &self.text[..self.at];
        let line = 1 + before.matches('\n').count();
        let column = 1 + before.chars().rev().take_while(|letter| *letter != '\n').count();
        Unreadable::Syntax(format!("expected {what} at line {line}, column {column}"))
    }
}

fn without_repeats(members: ObjectMembers<'_>) -> ObjectMembers<'_> {
    // Most objects are so small that comparing all names is quicker than hashing them.
    let is_repeat = |at: usize| members[..at].iter().any(|(key, _)| *key == members[at].0);
    if members.len() <= 8 && !(1..members.len()).any(is_repeat) {
        return members;
    }
    members.into_iter().collect::<IndexMap<_, _>>().into_iter().collect()
}
