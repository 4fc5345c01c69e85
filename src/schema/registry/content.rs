//! A schema as the registry keeps it: its text, references and metadata, with its id and its GUID.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::settings::is_blank;
use crate::terms::Format;

/// The name of a schema that is the same in every registry.
pub type Guid = [u8; 16];

/// A version that a schema uses, under the name by which the schema knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// What users have noted about a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metadata {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    pub sensitive: BTreeSet<String>,
}

/// All that an id stands for.
#[derive(Clone, Debug, PartialEq)]
pub struct Content {
    /// The error is the name of a format that only another registry knows.
    pub format: Result<Format, Box<str>>,
    pub text: Box<str>,
    pub references: Vec<Reference>,
    pub metadata: Option<Box<Metadata>>,
    /// Rules that clients apply. They only come from other registries.
    pub rules: Option<Box<Value>>,
}

/// A schema with its id. All versions with this id share it.
#[derive(Debug)]
pub struct Stored {
    pub id: u32,
    pub guid: Guid,
    pub content: Content,
    /// A number that no other stored schema of this process has or had.
    pub(super) serial: u64,
    /// The digests of the canonical forms, without and with `normalize`, once they are known.
    pub(super) digests: OnceLock<[[u8; 32]; 2]>,
}

/// The fields of a schema in a request, or in a record of the topic.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Document {
    pub id: Option<i32>,
    pub version: Option<i32>,
    pub(super) md5: Option<String>,
    pub(super) deleted: Option<bool>,
    schema_type: Option<String>,
    schema: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Box<Metadata>>,
    #[serde(alias = "ruleset")]
    rule_set: Option<Box<Value>>,
}

/// The fields of a schema in a response, or in a record of the topic.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Described<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_uuid")]
    pub guid: Option<Guid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schema_type: Option<&'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    references: &'a [Reference],
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<&'a Value>,
    pub schema: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
}

impl Document {
    /// `None` if the document has no text of a schema.
    pub(super) fn into_content(self) -> Option<Content> {
        let format = match self.schema_type.as_deref() {
            None | Some("") => Ok(Format::Avro),
            Some(name) => name.parse().map_err(|_| name.into()),
        };
        Some(Content {
            format,
            text: self.schema?.into(),
            references: self.references.unwrap_or_default(),
            metadata: self.metadata.filter(|metadata| **metadata != Metadata::default()),
            rules: self.rule_set.filter(|rules| !is_blank(rules)),
        })
    }
}

impl Stored {
    pub(super) fn new(id: u32, guid: Guid, content: Content) -> Stored {
        static SERIALS: AtomicU64 = AtomicU64::new(0);
        let serial = SERIALS.fetch_add(1, Ordering::Relaxed);
        Stored { id, guid, content, serial, digests: OnceLock::new() }
    }

    /// The fields of a response, without those of a version.
    pub fn described(&self) -> Described<'_> {
        let content = &self.content;
        Described {
            subject: None,
            version: None,
            id: Some(self.id),
            guid: Some(self.guid),
            md5: None,
            schema_type: Some(content.format_name()),
            references: &content.references,
            metadata: content.metadata.as_deref(),
            rule_set: content.rules.as_deref(),
            schema: &content.text,
            deleted: None,
        }
    }
}

impl Content {
    /// The name of the format in the API.
    pub fn format_name(&self) -> &str {
        match &self.format {
            Ok(format) => format.name(),
            Err(name) => name,
        }
    }

    /// The value of a property of the metadata.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(name).map(String::as_str)
    }

    /// The bytes that count against the registry's limit.
    pub fn bytes(&self) -> usize {
        let mut bytes = 0;
        self.visit(&mut |part| bytes += part.len());
        bytes
    }

    /// The GUID that Confluent's registry gives this content. Records have it in their headers.
    pub(super) fn guid(&self) -> Guid {
        let mut digest = Md5::new();
        self.visit(&mut |part| digest.update(part));
        digest.finalize().into()
    }

    /// Passes on all parts but the format, in the order in which the GUID takes them.
    fn visit(&self, take: &mut dyn FnMut(&[u8])) {
        take(self.text.as_bytes());
        for Reference { name, subject, version } in &self.references {
            take(name.as_bytes());
            take(subject.as_bytes());
            take(&version.to_be_bytes());
        }
        let mut take_text = |text: &str| take(text.as_bytes());
        if let Some(Metadata { tags, properties, sensitive }) = self.metadata.as_deref() {
            let tags = tags.iter().flat_map(|(path, tags)| std::iter::once(path).chain(tags));
            let properties = properties.iter().flat_map(|(name, value)| [name, value]);
            tags.chain(properties).chain(sensitive).for_each(|text| take_text(text));
        }
        let Some(rules) = self.rules.as_deref() else { return };
        let lists = ["migrationRules", "domainRules", "encodingRules"];
        for rule in lists.into_iter().filter_map(|list| rules[list].as_array()).flatten() {
            texts_of_rule(rule).into_iter().for_each(&mut take_text);
        }
        take_text(rules["enableAt"].as_str().unwrap_or_default());
    }
}

fn texts_of_rule(rule: &Value) -> Vec<&str> {
    let text = |name: &str| rule[name].as_str();
    let kind = text("kind").or(Some("TRANSFORM"));
    let mode = text("mode").or(Some("WRITEREAD"));
    let head = [text("name"), text("doc"), kind, mode, text("type")];
    let tags =
        BTreeSet::from_iter(rule["tags"].as_array().into_iter().flatten().map(Value::as_str));
    let params = BTreeMap::from_iter(rule["params"].as_object().into_iter().flatten());
    let params = params.into_iter().flat_map(|(name, value)| [Some(name.as_str()), value.as_str()]);
    let disabled = (rule["disabled"] == true).then_some("\u{1}");
    let tail = [text("expr"), text("onSuccess"), text("onFailure"), disabled];
    head.into_iter().chain(tags).chain(params).chain(tail).flatten().collect()
}

/// Some clients write null for an empty list.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

fn as_uuid<S: serde::Serializer>(guid: &Option<Guid>, to: S) -> Result<S::Ok, S::Error> {
    let uuid = Uuid::from_bytes(guid.unwrap_or_default()).hyphenated();
    to.serialize_str(uuid.encode_lower(&mut Uuid::encode_buffer()))
}
