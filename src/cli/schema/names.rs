//! Subjects, versions and the parts of a record, as users type them.

use std::fmt;
use std::str::FromStr;

use anyhow::{Error, Result, anyhow};
use clap::ValueEnum;

use hutong_client::registry::{Failure, Registry, Version, Which};
use hutong_protocol::model::text::printable;
use hutong_protocol::model::words::nearest;
use hutong_schema::wire::Part;

/// The registry's error code for a subject that it lacks.
const NO_SUBJECT: i64 = 40401;

/// The parts of each record that are encoded or decoded.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub enum EncodedParts {
    Both,
    Key,
    Value,
}

impl EncodedParts {
    pub fn has(self, part: Part) -> bool {
        !matches!((self, part), (EncodedParts::Key, Part::Value) | (EncodedParts::Value, Part::Key))
    }

    /// Whether this part may have no schema. Most topics have plain text in their keys.
    pub fn is_optional(self, part: Part) -> bool {
        (self, part) == (EncodedParts::Both, Part::Key)
    }
}

/// `SUBJECT` or `SUBJECT:VERSION`. A subject may have colons itself, so only a number or `latest`
/// after the last one is a version.
#[derive(Clone, Debug, PartialEq)]
pub struct SubjectArg {
    pub subject: String,
    pub which: Option<Which>,
}

impl FromStr for SubjectArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<SubjectArg, &'static str> {
        let is_version = |(_, end): &(&str, &str)| {
            *end == "latest" || !end.is_empty() && end.bytes().all(|byte| byte.is_ascii_digit())
        };
        Ok(match text.rsplit_once(':').filter(is_version) {
            Some((name, end)) => SubjectArg { subject: subject(name)?, which: Some(version(end)?) },
            None => SubjectArg { subject: subject(text)?, which: None },
        })
    }
}

impl fmt::Display for SubjectArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Which::Number(number)) = self.which {
            write!(f, "version {number} of ")?;
        }
        write!(f, "subject {}", printable(&self.subject))
    }
}

impl SubjectArg {
    /// A version that is known by its number.
    pub fn of(version: &Version) -> SubjectArg {
        SubjectArg { subject: version.subject.clone(), which: Some(Which::Number(version.version)) }
    }

    /// Fetches the version, or the latest one if none is named.
    pub fn fetch(&self, registry: Registry<'_>) -> Result<Version> {
        let found = registry.version(&self.subject, self.which.unwrap_or(Which::Latest));
        found.map_err(|failure| self.explain(registry, failure))
    }

    /// The numbers of all versions of the subject.
    pub fn numbers(&self, registry: Registry<'_>, with_deleted: bool) -> Result<Vec<i32>> {
        let found = registry.versions(&self.subject, with_deleted);
        found.map_err(|failure| self.explain(registry, failure))
    }

    /// The error of a request about this version. For a missing subject, it names a similar one.
    pub fn explain(&self, registry: Registry<'_>, failure: Failure) -> Error {
        if !is_no_subject(&failure) {
            return Error::new(failure).context(format!("can't read {self}"));
        }
        let typed = &self.subject;
        let all = registry.subjects(false).unwrap_or_default();
        let of_topic =
            all.iter().map(String::as_str).find(|name| *name == format!("{typed}-value"));
        match of_topic.or_else(|| nearest(typed, all.iter().map(String::as_str))) {
            Some(meant) => anyhow!("the registry has no subject {typed}; did you mean {meant}?"),
            None => anyhow!("the registry has no subject {typed}"),
        }
    }
}

/// Whether a request has failed because the registry lacks its subject. A wrong URL gives a 404,
/// too, but not this code.
pub fn is_no_subject(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused { code: NO_SUBJECT, .. })
}

/// Parses the name of a subject. Some names would lead to another resource in a URL.
pub fn subject(text: &str) -> Result<String, &'static str> {
    match text {
        "" | "." | ".." => Err("name a subject, such as orders-value"),
        _ => Ok(text.to_owned()),
    }
}

/// Parses a version's number, or `latest`.
pub fn version(text: &str) -> Result<Which, &'static str> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Which::Number(number)),
        _ if text == "latest" => Ok(Which::Latest),
        _ => Err("a version is a number from 1 on, or latest"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_or_latest_after_the_last_colon_is_a_version() {
        for (text, subject, which) in [
            ("a", "a", None),
            ("a:3", "a", Some(Which::Number(3))),
            (":.team:a", ":.team:a", None),
            ("a:1:latest", "a:1", Some(Which::Latest)),
        ] {
            assert_eq!(text.parse(), Ok(SubjectArg { subject: subject.into(), which }));
        }
        for text in ["", "..", ":1", "a:0", "a:99999999999"] {
            assert!(text.parse::<SubjectArg>().is_err(), "{text}");
        }
    }
}
