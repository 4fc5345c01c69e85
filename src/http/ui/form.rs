//! The fields of a query, or of a posted form.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::problem::{Problem, Result};

/// Fields by their names. An empty field counts as missing.
pub struct Form(BTreeMap<String, String>);

impl Form {
    /// Reads `name=value&...`.
    pub fn new(encoded: &[u8]) -> Form {
        Form(form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// Returns the text of a form field, which is empty if the field is missing.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Parses an optional form field as a number.
    pub fn optional<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        (!self.text(name).is_empty()).then(|| self.number(name)).transpose()
    }

    /// Parses a required form field as a number.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.text(name).parse().map_err(|_| Problem::Bad(format!("{name} must be a whole number")))
    }

    /// Tells whether a name contains the field `filter`, in any case.
    pub fn filter(&self) -> impl Fn(&str) -> bool {
        let wanted = self.text("filter").to_lowercase();
        move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
    }
}
