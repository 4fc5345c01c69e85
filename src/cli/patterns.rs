//! Patterns for the names of topics.

use regex::RegexSet;

use hutong_client::command_line::UsageError;

/// Compiles patterns for topic names. As in Kafka, a pattern must match the whole name.
pub fn whole_names(patterns: impl Iterator<Item = String>) -> Result<RegexSet, UsageError> {
    RegexSet::new(patterns.map(|pattern| format!("^(?:{pattern})$"))).map_err(|error| {
        let why = error.to_string().lines().last().unwrap_or_default().replace("error: ", "");
        UsageError(format!("the pattern can't be read ({why}): write it like 'shop[.].*'"))
    })
}
