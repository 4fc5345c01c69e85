//! The values that the methods of a schema take and return, whatever its format is.

use std::fmt;
use std::str::FromStr;

/// The language that a schema is written in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    Avro,
    Protobuf,
    Json,
}

impl Format {
    pub const ALL: [Format; 3] = [Format::Avro, Format::Protobuf, Format::Json];

    /// The format's name in the registry's API, where it is called `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Format::Avro => "AVRO",
            Format::Protobuf => "PROTOBUF",
            Format::Json => "JSON",
        }
    }

    /// The format's name for people. `Display` prints it, too.
    pub fn words(self) -> &'static str {
        match self {
            Format::Avro => "Avro",
            Format::Protobuf => "Protobuf",
            Format::Json => "JSON Schema",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(self.words())
    }
}

impl FromStr for Format {
    type Err = Invalid;

    /// Reads what `name` returns, in any case.
    fn from_str(name: &str) -> Result<Format, Invalid> {
        let found = Format::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            Invalid(format!("\"{name:.40}\" is no format of schemas: use AVRO, PROTOBUF or JSON"))
        })
    }
}

/// A schema that another one refers to.
#[derive(Clone, Copy, Debug)]
pub struct Referenced<'a> {
    /// What the referring schema calls it: a type's full name, a file's name or a URL.
    pub name: &'a str,
    pub text: &'a str,
}

/// Why a schema is refused: one sentence with the cause and the cure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

/// A reason why one schema can't read what another one wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The place in the reader's schema.
    pub path: String,
    /// The rule's name for programs, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub rule: &'static str,
    /// The cause and the cure, for a developer.
    pub words: String,
}

/// Why a record's content, or JSON that is to become one, doesn't fit a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The field, such as `items[2].price`. It is empty if the whole value is meant.
    pub path: String,
    pub why: String,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => out.write_str(&self.why),
            path => write!(out, "field {path}: {}", self.why),
        }
    }
}

impl std::error::Error for Mismatch {}

/// The settings of a subject that change what counts as compatible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Whether `compatibilityPolicy` is `LENIENT`, which only matters for JSON Schema.
    pub is_lenient: bool,
}
