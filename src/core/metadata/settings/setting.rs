//! The type of a setting, with its name, default, rule and documentation, and the code that changes
//! settings.
//!
//! The settings of topics and of brokers are tables with rows of the type `Setting`. Each error
//! names the setting, the value and the allowed values.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use hutong_protocol::model::WITHOUT_EFFECT;

/// The maximum number of settings of a topic, of a broker, or in one command.
pub(crate) const SETTINGS_MAX: usize = 256;
/// The maximum length of a setting's name.
pub(crate) const SETTING_NAME_BYTES_MAX: usize = 128;
/// The maximum length of a setting's value.
pub(crate) const SETTING_VALUE_BYTES_MAX: usize = 1024;
/// The maximum length of a value with [`Rule::Long`]. It fits into a string of Kafka's
/// protocol.
pub(crate) const LONG_VALUE_BYTES_MAX: usize = 32_000;

/// A change of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets this value.
    Set(String),
    /// Returns to the default.
    Delete,
    /// Adds these items to a list, unless it has them already. They are separated by commas.
    Append(String),
    /// Removes these items from a list. They are separated by commas.
    Subtract(String),
}

/// The type of a setting, for DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    /// `true` or `false`.
    Boolean,
    /// Any text.
    String,
    /// A whole number of 32 bits.
    Int,
    /// A whole number of 64 bits.
    Long,
    /// A number that may have a fraction.
    Double,
    /// Texts that are separated by commas.
    List,
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// The built-in default.
    Default,
    /// The value with which the broker was started.
    Static,
    /// A command has set the value.
    Dynamic,
    /// A command has set the value for all topics at once.
    ForAllTopics,
    /// A command has set the value for one consumer group.
    OfGroup,
}

/// A setting with its current value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConfig {
    /// The setting's name.
    pub name: &'static str,
    /// The setting's value, or its default if none was set.
    pub value: String,
    /// Whether the value is the default.
    pub default: bool,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// The setting's type.
    pub kind: ConfigKind,
    /// A sentence or two on what the setting does.
    pub documentation: &'static str,
    /// Whether no command can change the setting.
    pub read_only: bool,
    /// Whether the value is a secret. No setting has such a value.
    pub sensitive: bool,
    /// The fallback values with their sources, in the order in which they would apply if the
    /// present value were removed.
    pub below: Vec<(ConfigSource, String)>,
}

impl DescribedConfig {
    /// Adds a value that applies in place of the default, unless a command has set another one.
    pub(crate) fn put_above_default(&mut self, source: ConfigSource, value: String) {
        if !self.default {
            return self.below.insert(0, (source, value));
        }
        let default = std::mem::replace(&mut self.value, value);
        self.default = false;
        self.source = source;
        // A read-only setting describes one broker, and has no default to fall back to.
        if !self.read_only {
            self.below.push((ConfigSource::Default, default));
        }
    }
}

/// Why settings were refused. The text names the setting, the value and the allowed values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// The values that a setting allows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Rule {
    /// `true` or `false`, in any case.
    Boolean,
    /// A whole number from `min` to `max`.
    Number { min: i64, max: i64 },
    /// A whole number from `min` to `max`, or `or`, which stands for the default.
    NumberOr { or: i64, min: i64, max: i64 },
    /// A fraction from 0 to 1.
    Ratio,
    /// Any text.
    Any,
    /// Any text of up to [`LONG_VALUE_BYTES_MAX`] bytes.
    Long,
    /// The value must be one of these texts.
    OneOf(&'static [&'static str]),
    /// Only this value. `why` explains that to users who try another one.
    Only { value: &'static str, why: &'static str },
    /// The value must be a list of any of these texts. The list may be empty.
    ListOf(&'static [&'static str]),
    /// A Kafka version, such as `3.0-IV1`.
    KafkaVersion,
    /// No command can change the setting, for this reason.
    ReadOnly { why: &'static str },
}

/// A parsed value that the setting allows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    Boolean(bool),
    Number(i64),
    Text(&'a str),
}

/// A default, either as text or as a number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DefaultValue {
    Text(&'static str),
    Number(i64),
}

/// One row of a table of settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(crate) kind: ConfigKind,
    pub(crate) default: DefaultValue,
    pub(crate) rule: Rule,
    pub(crate) documentation: &'static str,
}

/// Makes a setting whose default is a text. [`Setting::about`] must add its documentation.
pub(crate) const fn text(name: &'static str, default: &'static str, rule: Rule) -> Setting {
    let default = DefaultValue::Text(default);
    Setting { name, kind: ConfigKind::String, default, rule, documentation: "" }
}

pub(crate) const fn boolean(name: &'static str, default: bool) -> Setting {
    let default = if default { "true" } else { "false" };
    Setting { kind: ConfigKind::Boolean, ..text(name, default, Rule::Boolean) }
}

/// A number of 32 bits, from `min` up.
pub(crate) const fn int(name: &'static str, default: i64, min: i64) -> Setting {
    let rule = Rule::Number { min, max: i32::MAX as i64 };
    Setting { kind: ConfigKind::Int, rule, ..long(name, default, min) }
}

/// A number of 64 bits, from `min` up.
pub(crate) const fn long(name: &'static str, default: i64, min: i64) -> Setting {
    let default = DefaultValue::Number(default);
    let rule = Rule::Number { min, max: i64::MAX };
    Setting { name, kind: ConfigKind::Long, default, rule, documentation: "" }
}

impl Setting {
    /// The setting with this documentation.
    pub(crate) const fn about(self, documentation: &'static str) -> Setting {
        Setting { documentation, ..self }
    }

    /// Whether the setting has any effect.
    pub(crate) fn has_effect(&self) -> bool {
        !self.documentation.starts_with(WITHOUT_EFFECT)
    }

    /// The default, as text.
    pub(crate) fn default_text(&self) -> Cow<'static, str> {
        match self.default {
            DefaultValue::Text(text) => Cow::Borrowed(text),
            DefaultValue::Number(number) => Cow::Owned(number.to_string()),
        }
    }

    /// Parses a value. The error says why it isn't allowed.
    pub(crate) fn parse<'a>(&self, text: &'a str) -> Result<Value<'a>, ConfigError> {
        let max = match self.rule {
            Rule::Long => LONG_VALUE_BYTES_MAX,
            _ => SETTING_VALUE_BYTES_MAX,
        };
        if text.len() > max {
            return Err(ConfigError(format!(
                "The value for configuration {} is {} bytes long: at most {max} are allowed",
                self.name,
                text.len()
            )));
        }
        let text = text.trim();
        self.rule.parse(text).ok_or_else(|| {
            let name = self.name;
            let allowed = self.rule.allowed(self.kind);
            ConfigError(format!("Invalid value {text:?} for configuration {name}: {allowed}"))
        })
    }

    /// An allowed value as it is stored and described. A list of choices loses its spaces and
    /// repetitions, because clients compare it as text.
    pub(crate) fn stored(&self, text: &str) -> String {
        if !matches!(self.rule, Rule::ListOf(_)) {
            return text.trim().to_owned();
        }
        let mut seen = BTreeSet::new();
        list_items(text).filter(|item| seen.insert(*item)).collect::<Vec<_>>().join(",")
    }

    /// Returns the setting with its current value.
    pub(crate) fn describe(&self, value: Option<&String>) -> DescribedConfig {
        let source = if value.is_some() { ConfigSource::Dynamic } else { ConfigSource::Default };
        let default = self.default_text().into_owned();
        let below = value.map(|_| (ConfigSource::Default, default.clone()));
        DescribedConfig {
            name: self.name,
            value: value.cloned().unwrap_or(default),
            default: value.is_none(),
            source,
            kind: self.kind,
            documentation: self.documentation,
            read_only: matches!(self.rule, Rule::ReadOnly { .. }),
            sensitive: false,
            below: below.into_iter().collect(),
        }
    }
}

impl Rule {
    fn parse<'a>(&self, text: &'a str) -> Option<Value<'a>> {
        match *self {
            Rule::Boolean if text.eq_ignore_ascii_case("true") => Some(Value::Boolean(true)),
            Rule::Boolean if text.eq_ignore_ascii_case("false") => Some(Value::Boolean(false)),
            Rule::Boolean => None,
            Rule::Number { min, max } => {
                let number = text.parse().ok().filter(|number| (min..=max).contains(number));
                number.map(Value::Number)
            }
            Rule::NumberOr { or, min, max } => {
                let is_allowed = |number: &i64| *number == or || (min..=max).contains(number);
                text.parse().ok().filter(is_allowed).map(Value::Number)
            }
            // NaN isn't within any range, so it is refused.
            Rule::Ratio => {
                let within = text.parse::<f64>().is_ok_and(|ratio| (0.0..=1.0).contains(&ratio));
                within.then_some(Value::Text(text))
            }
            Rule::Any | Rule::Long => Some(Value::Text(text)),
            Rule::OneOf(values) => values.contains(&text).then_some(Value::Text(text)),
            Rule::Only { value, .. } => (text == value).then_some(Value::Text(text)),
            Rule::ListOf(values) => {
                let are_known = text.split(',').all(|item| values.contains(&item.trim()));
                (text.is_empty() || are_known).then_some(Value::Text(text))
            }
            Rule::KafkaVersion => is_kafka_version(text).then_some(Value::Text(text)),
            Rule::ReadOnly { .. } => None,
        }
    }

    /// The allowed values, as text for users.
    fn allowed(&self, kind: ConfigKind) -> String {
        match *self {
            Rule::Boolean => "Expected value to be either true or false".to_owned(),
            Rule::Number { min, max: i64::MAX } => {
                format!("Value must be a whole number of at least {min}")
            }
            Rule::Number { min, max } if kind == ConfigKind::Int && max == i64::from(i32::MAX) => {
                format!("Value must be a whole number of 32 bits and at least {min}")
            }
            Rule::Number { min, max } => {
                format!("Value must be a whole number from {min} to {max}")
            }
            Rule::NumberOr { or, min, max } => {
                format!("Value must be a whole number from {min} to {max}, or {or}")
            }
            Rule::Ratio => "Value must be a number from 0 to 1".to_owned(),
            Rule::Any | Rule::Long => "Any text is allowed".to_owned(),
            Rule::OneOf(values) => format!("String must be one of: {}", values.join(", ")),
            Rule::Only { value, why } => format!("Only {value} is allowed. {why}"),
            Rule::ListOf(values) => {
                format!("Each item of the list must be one of: {}", values.join(", "))
            }
            Rule::KafkaVersion => "Value must be a Kafka version, such as 3.0-IV1".to_owned(),
            Rule::ReadOnly { why } => format!("Configuration is read-only. {why}"),
        }
    }
}

fn is_kafka_version(text: &str) -> bool {
    let mut parts = text.split(['.', '-']);
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    parts.next().is_some_and(is_number)
        && parts.next().is_some_and(is_number)
        && parts.all(|part| is_number(part.strip_prefix("IV").unwrap_or(part)))
}

/// Tables of settings. If several have a setting of the same name, the first one counts.
pub(crate) type Tables<'a> = &'a [&'a [Setting]];

/// Finds the setting with this name.
pub(crate) fn find<'a>(tables: Tables<'a>, name: &str) -> Result<&'a Setting, ConfigError> {
    let mut settings = tables.iter().copied().flatten();
    settings.find(|setting| setting.name == name).ok_or_else(|| {
        let name: String = name.chars().take(SETTING_NAME_BYTES_MAX).collect();
        ConfigError(format!("Unknown configuration {name:?}: Hutong has no setting of this name"))
    })
}

/// Returns the settings `current` with these changes. It doesn't check the values.
///
/// It refuses unknown and read-only settings, a setting that is named twice, and `Append` or
/// `Subtract` for a setting that isn't a list.
pub(crate) fn change_settings(
    tables: Tables<'_>,
    current: &BTreeMap<String, String>,
    changes: &[(String, ConfigChange)],
    replace_all: bool,
) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut changed = if replace_all { BTreeMap::new() } else { current.clone() };
    let mut seen = BTreeSet::new();
    for (name, change) in changes {
        let setting = find(tables, name)?;
        if let Rule::ReadOnly { why } = setting.rule {
            return Err(ConfigError(format!("Configuration {name} is read-only. {why}")));
        }
        if !seen.insert(setting.name) {
            return Err(ConfigError(format!("Configuration {name} is given more than once")));
        }
        match change_one(setting, changed.get(name), change)? {
            Some(value) => changed.insert(name.clone(), value),
            None => changed.remove(name),
        };
    }
    Ok(changed)
}

/// The new value of a setting, or `None` for its default.
fn change_one(
    setting: &Setting,
    current: Option<&String>,
    change: &ConfigChange,
) -> Result<Option<String>, ConfigError> {
    let (items, append) = match change {
        ConfigChange::Set(value) => return Ok(Some(value.clone())),
        ConfigChange::Delete => return Ok(None),
        ConfigChange::Append(items) => (items, true),
        ConfigChange::Subtract(items) => (items, false),
    };
    if setting.kind != ConfigKind::List {
        let verb = if append { "append to" } else { "subtract from" };
        return Err(ConfigError(format!(
            "Can't {verb} configuration {}: it is not a list",
            setting.name
        )));
    }
    // Refuse an overlong list before merging it, since merging takes quadratic time.
    if items.len() > SETTING_VALUE_BYTES_MAX {
        setting.parse(items)?;
    }
    let default = setting.default_text();
    let old = current.map_or(&*default, String::as_str);
    let mut list: Vec<&str> = list_items(old).collect();
    for item in list_items(items) {
        match list.iter().position(|&present| present == item) {
            None if append => list.push(item),
            Some(at) if !append => drop(list.remove(at)),
            _ => {}
        }
    }
    Ok(Some(list.join(",")))
}

/// The items of a list, without spaces around them.
pub(crate) fn list_items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests;
