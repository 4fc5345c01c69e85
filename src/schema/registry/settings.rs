//! The settings of a subject or a context: which changes are compatible, and what may be written.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::limits::REGISTRY_SUBJECT_BYTES_MAX;
use super::refusal::{Code, Refusal};
use crate::terms::Policy;

/// With which earlier versions a new one is compared, and in which direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Level {
    /// Whether the new schema must read what an earlier one has written.
    pub(super) fn is_backward(self) -> bool {
        !matches!(self, Level::None | Level::Forward | Level::ForwardTransitive)
    }

    /// Whether an earlier schema must read what the new one writes.
    pub(super) fn is_forward(self) -> bool {
        !matches!(self, Level::None | Level::Backward | Level::BackwardTransitive)
    }

    pub(super) fn is_transitive(self) -> bool {
        matches!(self, Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive)
    }
}

/// What may be written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// Read-only, whatever the modes of the subjects below it say.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Ids and versions are taken as they are given.
    Import,
}

impl Mode {
    /// Reads the value of the field `mode`.
    pub fn parse(value: &Value) -> Result<Mode, Refusal> {
        let why = "Invalid mode: write READWRITE, READONLY, READONLY_OVERRIDE or IMPORT.";
        in_any_case(value).ok_or_else(|| Code::InvalidMode.because(why))
    }
}

/// The settings about compatibility, as they are stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Config {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility_level: Option<Level>,
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility_policy: Option<String>,
    /// A property of the metadata. Only versions with the same value of it are compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) normalize: Option<bool>,
    /// What another registry has stored beside these.
    #[serde(flatten)]
    pub(super) others: Map<String, Value>,
}

/// Settings of other registries that change what a new version contains, or where it goes.
const NOT_APPLIED: [&str; 5] =
    ["alias", "defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

impl Config {
    /// Reads the settings that a request wants to change.
    pub fn parse(fields: &Map<String, Value>) -> Result<Config, Refusal> {
        let mut config = Config::default();
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
            let wrong = |cure| Code::InvalidLevel.because(format!("Invalid {name}: write {cure}."));
            match name.as_str() {
                "compatibility" | "compatibilityLevel" => {
                    let why = "Invalid compatibility level: write NONE, BACKWARD, FORWARD or FULL, \
                               or one of the last three with _TRANSITIVE.";
                    let level = in_any_case(value).ok_or_else(|| Code::InvalidLevel.because(why));
                    config.compatibility_level = Some(level?);
                }
                "compatibilityPolicy" => {
                    let is_known = |policy: &String| policy == "STRICT" || policy == "LENIENT";
                    let policy = in_any_case(value).filter(is_known);
                    config.compatibility_policy =
                        Some(policy.ok_or_else(|| wrong("STRICT or LENIENT"))?);
                }
                "compatibilityGroup" => {
                    let group =
                        value.as_str().filter(|name| name.len() <= REGISTRY_SUBJECT_BYTES_MAX);
                    config.compatibility_group =
                        Some(group.ok_or_else(|| wrong("the name of a property"))?.to_owned());
                }
                "normalize" => {
                    config.normalize = Some(value.as_bool().ok_or_else(|| wrong("true or false"))?);
                }
                _ if is_blank(value) => {}
                _ => {
                    return Err(Code::NotPermitted.because(format!(
                        "This registry has no setting {name:.80}: it takes compatibility, \
                         compatibilityPolicy, compatibilityGroup and normalize."
                    )));
                }
            }
        }
        match config == Config::default() {
            true => Err(Code::InvalidLevel.because(
                "Invalid compatibility level: the body sets nothing, so write one such as \
                 {\"compatibility\":\"BACKWARD\"}.",
            )),
            false => Ok(config),
        }
    }

    /// These settings, and those of `below` where these have none.
    pub(super) fn over(self, below: &Config) -> Config {
        let below = below.clone();
        Config {
            compatibility_level: self.compatibility_level.or(below.compatibility_level),
            compatibility_policy: self.compatibility_policy.or(below.compatibility_policy),
            compatibility_group: self.compatibility_group.or(below.compatibility_group),
            normalize: self.normalize.or(below.normalize),
            others: below.others.into_iter().chain(self.others).collect(),
        }
    }

    pub(super) fn policy(&self) -> Policy {
        Policy { is_lenient: self.compatibility_policy.as_deref() == Some("LENIENT") }
    }

    /// The name of a migrated setting that a new version would have to follow.
    pub(super) fn not_applied(&self) -> Option<&'static str> {
        NOT_APPLIED
            .into_iter()
            .find(|name| self.others.get(*name).is_some_and(|set| !is_blank(set)))
    }
}

/// The name of a level or a mode in the API.
pub(super) fn name_of(setting: impl Serialize) -> String {
    let name = serde_json::to_value(setting).unwrap_or_default();
    name.as_str().unwrap_or_default().to_owned()
}

/// Whether a value says nothing. Clients send such values for what their users have left out.
pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_blank),
        _ => false,
    }
}

fn in_any_case<T: for<'de> Deserialize<'de>>(value: &Value) -> Option<T> {
    serde_json::from_value(value.as_str()?.to_ascii_uppercase().into()).ok()
}
