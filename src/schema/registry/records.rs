//! The records of `_schemas`. They are written as Confluent's registry writes them, and read in the
//! spellings of Confluent, Redpanda and Karapace.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::content::{Content, Described, Document, Guid, Stored};
use super::settings::{Config, Mode};
use super::subject;
use crate::terms::Format;

/// A record to append. One without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordToAppend {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// A record that doesn't count, or not in full.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record at offset {offset} {why}")]
pub struct Skipped {
    pub offset: i64,
    pub why: String,
}

/// What a record is about. The subject of global settings is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Schema(String, i32),
    Config(String),
    Mode(String),
    DeleteSubject(String),
    ClearSubject(String),
    /// Which subject a topic uses. These keys are never written, so they stay as they were read.
    Association(Vec<u8>),
    /// The record with the [`Floor`]. Other registries take it for a record without meaning.
    Floor,
    Other,
}

/// What keeps ids from being given twice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Floor {
    /// No id up to this one is given to a new schema, in any context.
    pub highest_id: u32,
    /// The history of the topic in which this was written. A restored copy has another one.
    pub lineage: String,
}

/// The meaning of a record's value.
pub(super) enum Payload {
    Tombstone,
    Schema {
        id: u32,
        guid: Guid,
        content: Content,
        is_deleted: bool,
    },
    Config(Config),
    Mode(Mode),
    /// The versions up to this one are deleted.
    DeleteUpTo(i32),
    Association(Value),
    Floor(Floor),
    Empty,
}

/// A record that was read.
pub(super) struct LogRecord {
    pub offset: i64,
    pub key: Key,
    /// The bytes of the key, if they aren't those that this registry writes.
    pub spelling: Option<Vec<u8>>,
    pub payload: Payload,
}

/// The fields of a key, in the order in which they are written.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct KeyFields {
    keytype: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    magic: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    hutong: Option<String>,
    /// The offset at which Redpanda has expected the record.
    #[serde(skip_serializing)]
    seq: Option<i64>,
}

const FLOOR_NAME: &str = "ids";

impl Key {
    /// Compaction compares these bytes, so they must never change.
    pub fn bytes(&self) -> Vec<u8> {
        let (keytype, subject, version) = match self {
            Key::Schema(subject, version) => ("SCHEMA", subject.as_str(), Some(*version)),
            Key::Config(subject) => ("CONFIG", subject.as_str(), None),
            Key::Mode(subject) => ("MODE", subject.as_str(), None),
            Key::DeleteSubject(subject) => ("DELETE_SUBJECT", subject.as_str(), None),
            Key::ClearSubject(subject) => ("CLEAR_SUBJECT", subject.as_str(), None),
            Key::Association(bytes) => return bytes.clone(),
            Key::Floor | Key::Other => ("NOOP", "", None),
        };
        to_json(&KeyFields {
            keytype: keytype.into(),
            subject: (!subject.is_empty()).then(|| subject.into()),
            version,
            magic: version.is_some().into(),
            hutong: (*self == Key::Floor).then(|| FLOOR_NAME.into()),
            seq: None,
        })
    }

    fn with(&self, value: &impl Serialize) -> RecordToAppend {
        RecordToAppend { key: self.bytes(), value: Some(to_json(value)) }
    }
}

impl RecordToAppend {
    pub(super) fn schema(
        subject: &str,
        version: i32,
        stored: &Stored,
        is_deleted: bool,
    ) -> RecordToAppend {
        let is_usual = stored.guid == stored.content.guid();
        let mut value: Described<'_> = stored.described();
        (value.subject, value.version) = (Some(subject), Some(version));
        (value.guid, value.md5) = (None, (!is_usual).then(|| STANDARD.encode(stored.guid)));
        value.schema_type.take_if(|_| stored.content.format == Ok(Format::Avro));
        value.deleted = Some(is_deleted);
        Key::Schema(subject.into(), version).with(&value)
    }

    pub(super) fn config(subject: &str, config: &Config) -> RecordToAppend {
        Key::Config(subject.into()).with(&with_subject(subject, json!(config)))
    }

    pub(super) fn mode(subject: &str, mode: Mode) -> RecordToAppend {
        Key::Mode(subject.into()).with(&with_subject(subject, json!({ "mode": mode })))
    }

    pub(super) fn delete_subject(subject: &str, up_to: i32) -> RecordToAppend {
        Key::DeleteSubject(subject.into()).with(&json!({ "subject": subject, "version": up_to }))
    }

    pub(super) fn floor(floor: &Floor) -> RecordToAppend {
        Key::Floor.with(floor)
    }
}

/// Reads a record.
pub(super) fn decode(
    offset: i64,
    bytes: &[u8],
    value: Option<&[u8]>,
) -> Result<LogRecord, Skipped> {
    let unread = |part: &str, why: String| Skipped {
        offset,
        why: format!("is skipped, since its {part} can't be read: {why:.200}"),
    };
    let fields: KeyFields = hutong_protocol::model::json::from_slice(bytes)
        .map_err(|error| unread("key", error.to_string()))?;
    // Karapace's tombstones are empty, and not null.
    let value = value.filter(|value| !value.is_empty());
    let is_redpandas = fields.seq.is_some();
    // Redpanda's writers race for an offset. A tombstone repeats the key of an earlier record.
    let has_lost = value.is_some() && fields.seq.is_some_and(|expected| expected != offset);
    let key = if has_lost { Ok(Key::Other) } else { key_of(fields, bytes) };
    let key = key.map_err(|why| unread("key", why))?;
    let payload = value.map_or(Ok(Payload::Tombstone), |value| payload_of(&key, value));
    let payload = match payload.map_err(|why| unread("value", why))? {
        Payload::DeleteUpTo(_) if is_redpandas => Payload::DeleteUpTo(i32::MAX),
        payload => payload,
    };
    let spelling = (key != Key::Other && key.bytes() != bytes).then(|| bytes.to_vec());
    Ok(LogRecord { offset, key, spelling, payload })
}

fn key_of(fields: KeyFields, bytes: &[u8]) -> Result<Key, String> {
    let subject = fields.subject.unwrap_or_default();
    let subject = subject::resolve(subject::DEFAULT_CONTEXT, &subject).into_owned();
    Ok(match fields.keytype.as_str() {
        "SCHEMA" => Key::Schema(subject, fields.version.ok_or("it has no version")?),
        "CONFIG" => Key::Config(subject),
        "MODE" => Key::Mode(subject),
        "DELETE_SUBJECT" => Key::DeleteSubject(subject),
        "CLEAR_SUBJECT" => Key::ClearSubject(subject),
        "ASSOC" => Key::Association(bytes.to_vec()),
        "NOOP" if fields.hutong.as_deref() == Some(FLOOR_NAME) => Key::Floor,
        // A context exists here as long as it has subjects.
        "NOOP" | "CONTEXT" => Key::Other,
        other => return Err(format!("{other:?} is no known keytype")),
    })
}

fn payload_of(key: &Key, value: &[u8]) -> Result<Payload, String> {
    Ok(match key {
        Key::Schema(..) => {
            let document: Document = from_json(value)?;
            let id = document.id.and_then(|id| u32::try_from(id).ok()).ok_or("it has no id")?;
            let given = document.md5.as_ref().and_then(|md5| STANDARD.decode(md5).ok());
            let given = given.and_then(|bytes| Guid::try_from(bytes).ok());
            let is_deleted = document.deleted == Some(true);
            let content = document.into_content().ok_or("it has no schema")?;
            let guid = given.unwrap_or_else(|| content.guid());
            Payload::Schema { id, guid, content, is_deleted }
        }
        Key::Config(_) => {
            let mut config: Config = from_json(value)?;
            let is_about_record = |name: &str| ["subject", "offset", "ts"].contains(&name);
            config.others.retain(|name, value| !value.is_null() && !is_about_record(name));
            Payload::Config(config)
        }
        Key::Mode(_) => {
            let mode = Mode::parse(&from_json::<Value>(value)?["mode"]);
            Payload::Mode(mode.map_err(|_| "its mode is unknown")?)
        }
        Key::DeleteSubject(_) => {
            let up_to = from_json::<Value>(value)?["version"].as_i64();
            Payload::DeleteUpTo(up_to.and_then(|last| last.try_into().ok()).unwrap_or(i32::MAX))
        }
        Key::Association(_) => Payload::Association(from_json(value)?),
        Key::Floor => Payload::Floor(from_json(value)?),
        Key::ClearSubject(_) | Key::Other => Payload::Empty,
    })
}

fn with_subject(subject: &str, mut value: Value) -> Value {
    if !subject.is_empty() {
        value["subject"] = subject.into();
    }
    value
}

fn from_json<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<T, String> {
    hutong_protocol::model::json::from_slice(bytes).map_err(|error| error.to_string())
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all names are text")
}
