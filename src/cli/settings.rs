//! The settings of topics, groups and the cluster: how users type them, change them, and see them.

use std::str::FromStr;

use serde_json::{Value, json};

use crate::complain;
use crate::output::table;
use hutong_client::cluster::Cluster;
use hutong_client::settings::{
    Described, Of, describe, is_own, source, value, with_unit, without_effect,
};
use hutong_protocol::model::text::printable;
use hutong_protocol::model::units;

/// A setting as the user types it, such as `retention.ms=1d`. The value is converted to the form
/// that a broker takes, without a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub key: String,
    pub value: String,
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Setting, String> {
        match text.split_once('=') {
            Some((key, value)) if !key.is_empty() => {
                Ok(Setting { key: key.to_owned(), value: units::setting(key, value)? })
            }
            _ => Err(format!("'{text}' is not of the form KEY=VALUE")),
        }
    }
}

/// The changes for a request that sets the settings in `set`, and deletes those in `delete`.
pub fn changes<'a>(
    set: &'a [Setting],
    delete: &'a [String],
) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
    let set = set.iter().map(|setting| (setting.key.as_str(), Some(setting.value.as_str())));
    set.chain(delete.iter().map(|key| (key.as_str(), None)))
}

/// The settings of a topic or a group that are in effect, or none if they can't be read.
pub fn in_effect(cluster: &mut Cluster, of: Of<'_>) -> Vec<Described> {
    let told = describe(cluster, &[of]).ok().and_then(|mut all| all.pop());
    told.and_then(|(_, settings)| settings.ok()).unwrap_or_default()
}

/// A line for each change, with the value that it replaces. `old` are the settings that were in
/// effect.
pub fn with_old_values(of: Of<'_>, changes: &[(&str, Option<&str>)], old: &[Described]) -> String {
    let shown = |name: &str, value: &str| match units::setting_with_unit(name, value) {
        Some(with_unit) => format!("{value} ({with_unit})"),
        None if value.is_empty() => "empty".to_owned(),
        None => value.to_owned(),
    };
    let lines = changes.iter().filter_map(|&(name, new)| {
        let old = old.iter().find(|setting| setting.name.as_str() == name)?;
        let inherited = if is_own(of, old) { "" } else { " by default" };
        let new = new.map_or("the default".to_owned(), |new| shown(name, new));
        let line = format!("  {name}: from {}{inherited} to {new}", shown(name, &value(old)));
        Some(printable(&line) + "\n")
    });
    lines.collect()
}

/// Warns about each newly set setting that has no effect, because Hutong only accepts it so that
/// Kafka's tools work. `instead` returns advice on what to use in such a setting's place.
pub fn warn_of_idle(
    cluster: &mut Cluster,
    of: Of<'_>,
    set: &[Setting],
    instead: fn(&str) -> Option<&'static str>,
) {
    let names = set.iter().map(|setting| setting.key.as_str());
    // The settings are already changed, so a failure of this check must not fail the command.
    for (name, why) in without_effect(cluster, of, names).unwrap_or_default() {
        let more = instead(name).or(why.as_deref()).unwrap_or("it is accepted for Kafka's tools");
        complain(&format!("{name} has no effect; {}", printable(more)));
    }
}

/// A table of the settings, or nothing if there are none.
pub fn to_text(set: &[Described]) -> String {
    if set.is_empty() {
        return String::new();
    }
    let rows = set.iter().map(|setting| {
        let name = printable(&setting.name);
        let unit = with_unit(setting).unwrap_or_default();
        [name, printable(&value(setting)), source(setting).into(), unit]
    });
    table(2, &["SETTING", "VALUE", "SET BY", ""], rows)
}

/// A JSON object with a field for each setting, which holds its value and its source.
pub fn to_json(set: &[Described]) -> Value {
    let fields = set.iter().map(|setting| {
        (
            setting.name.to_string(),
            json!({ "value": setting.value.as_deref(), "source": source(setting) }),
        )
    });
    Value::Object(fields.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read() {
        let read = |text: &str| text.parse::<Setting>();
        let setting = read("a.b=c=d").unwrap();
        assert_eq!((setting.key.as_str(), setting.value.as_str()), ("a.b", "c=d"));
        assert_eq!(read("a=").unwrap().value, "");
        assert_eq!(read("retention.ms=1d").unwrap().value, "86400000");
        assert!(read("=a").is_err());
        assert!(read("a").is_err());
    }
}
