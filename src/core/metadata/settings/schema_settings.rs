//! The topic settings that concern schemas: what is checked of each record, and the mark of the
//! registry's own topic.

use super::setting::{Rule, Setting, Value, boolean, find, text};
use hutong_protocol::model::schemas::{
    KEY_CHECK, KEY_SUBJECT, REGISTRY_MARK, VALUE_CHECK, VALUE_SUBJECT,
};

const OFF: &str = "off";
const ID: &str = "id";
const CONTENT: &str = "content";

pub(crate) const SCHEMA_SETTINGS: &[Setting] = &[
    text(VALUE_CHECK, OFF, Rule::OneOf(&[OFF, ID, CONTENT])).about(
        "What the broker checks of each record's value. With id, it must name a version of the \
         topic's subject that isn't deleted. With content, it must also fit that schema. Null \
         passes. A bad record fails its batch.",
    ),
    text(KEY_CHECK, OFF, Rule::OneOf(&[OFF, ID, CONTENT]))
        .about("What the broker checks of each record's key, as for hutong.schema.value."),
    text(VALUE_SUBJECT, "", Rule::Any)
        .about("The subject for hutong.schema.value. If it is empty, that is TOPIC-value."),
    text(KEY_SUBJECT, "", Rule::Any)
        .about("The subject for hutong.schema.key. If it is empty, that is TOPIC-key."),
    boolean(REGISTRY_MARK, false).about(
        "Whether the topic _schemas belongs to the built-in schema registry, so that clients can't \
         write to it or delete it. The registry sets it, and so does 'hutong schema adopt'. Other \
         topics ignore it.",
    ),
];

/// Whether a setting is one of `SCHEMA_SETTINGS`.
pub(crate) fn is_of_schemas(name: &str) -> bool {
    find(&[SCHEMA_SETTINGS], name).is_ok()
}

/// A topic's settings about schemas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaSettings {
    /// Whether the topic has `hutong.registry`.
    pub(crate) is_marked: bool,
    key: FieldSettings,
    value: FieldSettings,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct FieldSettings {
    depth: Option<CheckDepth>,
    /// The subject to check against. Empty for the default, `TOPIC-key` or `TOPIC-value`.
    subject: Box<str>,
}

/// How much of a key or a value is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckDepth {
    /// The key or value must name a version of the subject.
    Id,
    /// The key or value must also fit that version's schema.
    Content,
}

/// The check of the keys of a topic, or of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldCheck {
    pub subject: String,
    pub depth: CheckDepth,
}

/// The settings that decide whether a batch passes its schema check, beside the registry's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordChecks {
    pub key: Option<FieldCheck>,
    pub value: Option<FieldCheck>,
}

impl SchemaSettings {
    /// Takes the value of one of [`SCHEMA_SETTINGS`].
    pub(crate) fn set(&mut self, name: &str, value: Value<'_>) {
        let depth = |text| match text {
            ID => Some(CheckDepth::Id),
            CONTENT => Some(CheckDepth::Content),
            _ => None,
        };
        match (name, value) {
            (KEY_CHECK, Value::Text(text)) => self.key.depth = depth(text),
            (VALUE_CHECK, Value::Text(text)) => self.value.depth = depth(text),
            (KEY_SUBJECT, Value::Text(subject)) => self.key.subject = subject.into(),
            (VALUE_SUBJECT, Value::Text(subject)) => self.value.subject = subject.into(),
            (REGISTRY_MARK, Value::Boolean(is_marked)) => self.is_marked = is_marked,
            _ => {}
        }
    }

    /// Whether a producer's batch may be refused because of these settings.
    pub(crate) fn may_refuse(&self) -> bool {
        self.is_marked || self.key.depth.is_some() || self.value.depth.is_some()
    }

    /// The checks of the topic with this name.
    pub fn checks(&self, topic: &str) -> RecordChecks {
        let check = |field: &FieldSettings, suffix| {
            let depth = field.depth?;
            let subject = match &*field.subject {
                "" => format!("{topic}-{suffix}"),
                named => named.to_owned(),
            };
            Some(FieldCheck { subject, depth })
        };
        RecordChecks { key: check(&self.key, "key"), value: check(&self.value, "value") }
    }
}
