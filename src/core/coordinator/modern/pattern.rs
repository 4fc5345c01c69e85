//! Regular expressions over topic names, in RE2's syntax. Matching takes time linear in the name's
//! length, and memory is limited.
//!
//! Kafka uses RE2/J. This is the `regex` crate, which belongs to the same family: without back
//! references, look-around and backtracking. `\Q...\E` is rewritten. Topic names are ASCII, so
//! classes such as `\w` are ASCII, and `\p{...}` isn't supported.

use std::collections::BTreeSet;

use regex::bytes::{Regex, RegexBuilder};

use super::topics::Topics;
use hutong_protocol::limits::{TOPIC_REGEX_BYTES_MAX, TOPIC_REGEX_COMPILED_BYTES_MAX};

/// A regular expression that must match whole topic names.
#[derive(Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles an expression. An error is the end of a sentence.
    pub(crate) fn compile(text: &str) -> Result<Pattern, String> {
        if text.len() > TOPIC_REGEX_BYTES_MAX {
            let bytes = text.len();
            return Err(format!("it has {bytes} bytes and may have {TOPIC_REGEX_BYTES_MAX}"));
        }
        let text = unquoted(text);
        // Compile it alone first. "a)|(b" is invalid, but would become valid inside the parentheses
        // below.
        build(&text)?;
        build(&format!(r"\A(?:{text})\z")).map(Pattern)
    }

    /// Whether the expression matches a name.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }

    /// The names of all topics that match.
    pub(super) fn matching(&self, topics: &dyn Topics) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        topics.each_name(&mut |name| {
            if self.matches(name) {
                found.insert(name.to_owned());
            }
        });
        found
    }
}

fn build(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(text)
        .unicode(false)
        .size_limit(TOPIC_REGEX_COMPILED_BYTES_MAX)
        .dfa_size_limit(TOPIC_REGEX_COMPILED_BYTES_MAX)
        .nest_limit(100)
        .build()
        .map_err(|error| match error {
            regex::Error::CompiledTooBig(max) => {
                format!("compiled, it takes more than the {max} bytes it may")
            }
            // The error message shows the expression and the place. Only its last line says what is
            // wrong.
            other => {
                let text = other.to_string();
                text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
            }
        })
}

/// Escapes the text between `\Q` and `\E`.
fn unquoted(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some(at) = rest.find('\\') {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        if let Some(quoted) = from.strip_prefix("\\Q") {
            let (inside, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            out.push_str(&regex::escape(inside));
            rest = after;
        } else {
            // Copy the backslash with the character that it escapes, so that `\\Q` is a backslash
            // and a Q.
            let end = from.chars().take(2).map(char::len_utf8).sum();
            out.push_str(&from[..end]);
            rest = &from[end..];
        }
    }
    out + rest
}
