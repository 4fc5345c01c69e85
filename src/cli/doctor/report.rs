//! The doctor's report: one line for each check, for people and for scripts.

use std::fmt::Display;
use std::path::Path;

use serde::Serialize;
use serde_json::{Value, json};

use crate::output::table;

/// How good a result is. The levels are ordered, so the worst level of several results is the
/// greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// The check has found nothing to improve.
    Ok,
    /// The broker runs, but this host could make it faster or give it more room.
    Warn,
    /// The broker won't run here, or couldn't keep its promises.
    Bad,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Level::Ok => "ok",
            Level::Warn => "warn",
            Level::Bad => "bad",
        }
    }
}

/// The result of one check.
#[derive(Debug, Serialize)]
pub struct Check {
    /// The check's name, as `area.thing`. Names don't change, because scripts may look for them.
    pub name: String,
    /// Whether the check's result is fine, deserves a warning, or is bad.
    pub level: Level,
    /// The check's result as text for people.
    pub value: String,
    /// Advice on how to improve the result, if it isn't fine.
    pub advice: Option<String>,
    /// The numbers behind `value`, for scripts.
    pub data: Value,
}

impl Check {
    /// The result of a check that has found nothing to improve.
    pub fn ok(name: &str, value: impl Into<String>) -> Check {
        let name = name.to_owned();
        let value = value.into();
        Check { name, level: Level::Ok, value, advice: None, data: Value::Null }
    }

    /// A result that could be better, with advice.
    pub fn warn(name: &str, value: impl Into<String>, advice: impl Into<String>) -> Check {
        Check { level: Level::Warn, advice: Some(advice.into()), ..Check::ok(name, value) }
    }

    /// A result that must become better, with advice.
    pub fn bad(name: &str, value: impl Into<String>, advice: impl Into<String>) -> Check {
        Check { level: Level::Bad, ..Check::warn(name, value, advice) }
    }

    /// A result that couldn't be determined. That alone is no reason to worry.
    pub fn unknown(name: &str, why: impl Display) -> Check {
        Check::ok(name, format!("unknown: {why}"))
    }

    /// Turns a check's result into a warning with this advice, if `is_poor` is true.
    pub fn warn_if(self, is_poor: bool, advice: impl Into<String>) -> Check {
        if is_poor { Check::warn(&self.name, self.value, advice) } else { self }
    }

    /// Adds numbers for scripts.
    pub fn with(self, data: Value) -> Check {
        Check { data, ..self }
    }
}

/// The worst level of these checks.
pub fn worst(checks: &[Check]) -> Level {
    checks.iter().map(|check| check.level).max().unwrap_or(Level::Ok)
}

/// The checks as a table. The advice comes below the table, so that the columns stay aligned.
pub fn to_text(directory: &Path, checks: &[Check]) -> String {
    let row =
        |check: &Check| [check.level.name().to_owned(), check.name.clone(), check.value.clone()];
    let table = table(0, &["", "CHECK", "FOUND"], checks.iter().map(row));
    let mut text = format!("data directory: {}\n\n{table}", directory.display());
    for check in checks {
        if let Some(advice) = &check.advice {
            text.push_str(&format!("\n{} {}: {advice}\n", check.level.name(), check.name));
        }
    }
    let count = |level| checks.iter().filter(|check| check.level == level).count();
    let bad = count(Level::Bad);
    let warn = count(Level::Warn);
    text.push_str(&format!("\n{} ok, {warn} warn, {bad} bad\n", checks.len() - bad - warn));
    text
}

/// The checks as one JSON object.
pub fn to_json(directory: &Path, checks: &[Check]) -> Value {
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "directory": directory.display().to_string(),
        "level": worst(checks),
        "checks": checks,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_level_counts() {
        let mut checks = vec![Check::ok("a", "1"), Check::warn("b", "2", "do this")];
        assert_eq!(worst(&checks), Level::Warn);
        checks.push(Check::bad("c", "3", "do that"));
        assert_eq!(worst(&checks), Level::Bad);
        assert_eq!(worst(&[]), Level::Ok);
    }

    #[test]
    fn advice_stands_below_the_table() {
        let checks = [Check::ok("a", "1"), Check::warn("bb", "2", "do this")];
        assert_eq!(
            to_text(Path::new("/d"), &checks),
            "data directory: /d\n\n      CHECK  FOUND\nok    a      1\nwarn  bb     2\n\n\
             warn bb: do this\n\n1 ok, 1 warn, 0 bad\n"
        );
    }
}
