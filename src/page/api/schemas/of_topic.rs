//! Finds the schemas that a topic's keys and values should have.
//!
//! That is the latest version of the subject in the topic's settings, or else of `TOPIC-key` or
//! `TOPIC-value`. Producers may also name their subjects after the types of their records. Such a
//! subject is found by the id in one of the topic's newest records.

use std::time::Instant;

use serde_json::{Value, json};

use super::readable;
use crate::page::api::Visitor;
use crate::page::api::records::{ALL, read};
use crate::page::form::Form;
use crate::page::limits::{WEB_UI_RANGES_MAX, WEB_UI_SAMPLE_OFFSETS};
use crate::page::problem::{Problem, Result};
use crate::schemas::{Subjects, Version, Which, field_of, name_in_words, named_in};
use hutong_client::topic::offsets::offsets;
use hutong_protocol::security::acl::Operation;
use hutong_schema::wire::{Name, Part};

/// What is known of the schema of a topic's keys, or of its values.
pub enum Expected {
    Nothing,
    Schema(Version),
    /// Why there may be a schema, although none was found.
    Doubt(String),
}

/// The schemas of a `topic`. With `thorough`, its newest records are read if its name leads to no
/// subject.
pub fn schemas(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    visitor.topic(form)?;
    visitor.check_majority()?;
    let (mut answer, is_thorough) = (json!({}), !form.text("thorough").is_empty());
    for part in Part::BOTH {
        answer[part.word()] = match expected(visitor, form, part, is_thorough) {
            Expected::Nothing | Expected::Doubt(_) => Value::Null,
            Expected::Schema(Version { subject, version, document, .. }) => {
                let format = document.format.words();
                json!({ "subject": subject, "version": version, "format": format })
            }
        };
    }
    Ok(answer)
}

/// The schema of one part of the records in the form's topic.
pub fn expected(visitor: &mut Visitor<'_>, form: &Form, part: Part, is_thorough: bool) -> Expected {
    find(visitor, form, part, is_thorough).unwrap_or_else(|problem| {
        let (part, why) = (part.word(), problem.told().1);
        Expected::Doubt(format!("it is unknown whether the topic's {part}s have a schema: {why}"))
    })
}

fn find(visitor: &mut Visitor<'_>, form: &Form, part: Part, is_thorough: bool) -> Result<Expected> {
    let (topic, has_registry) = (form.text("topic"), visitor.schemas.registry().is_some());
    if !has_registry && !is_thorough {
        return Ok(Expected::Nothing);
    }
    if has_registry {
        let subjects = subjects(visitor, &[topic])?;
        match readable::version(visitor, subjects[0].name(part), Which::Latest) {
            Err(Problem::Missing(_)) => {}
            latest => return latest.map(Expected::Schema),
        }
    }
    if !is_thorough || !readable::rights(visitor, &[topic])?.on_name(0, Operation::Read) {
        return Ok(Expected::Nothing);
    }
    // The records only give a hint, so a partition that can't be read is no obstacle.
    match name_in_newest(visitor, form, part) {
        Ok(Some(name)) => of_name(visitor, name, part),
        _ => Ok(Expected::Nothing),
    }
}

/// The subjects of each of these topics.
pub fn subjects(visitor: &mut Visitor<'_>, topics: &[impl AsRef<str>]) -> Result<Vec<Subjects>> {
    let of_topic = |topic: &str| {
        // A refused request would write a line to the audit log.
        Ok(match readable::rights(visitor, &[topic])?.on_name(0, Operation::DescribeConfigs) {
            true => Subjects::of(&mut visitor.cluster, topic)?,
            false => Subjects::usual(topic),
        })
    };
    topics.iter().map(AsRef::as_ref).map(of_topic).collect()
}

/// The last schema that the newest records of a partition name. It is the fullest of the first
/// partitions.
fn name_in_newest(visitor: &mut Visitor<'_>, form: &Form, part: Part) -> Result<Option<Name>> {
    let mut topic = visitor.topic(form)?;
    topic.partitions.retain(|partition| *partition.leader_id >= 0);
    topic.partitions.truncate(WEB_UI_RANGES_MAX);
    let all = offsets(&mut visitor.cluster, std::slice::from_ref(&topic)).into_iter();
    let known = all.filter_map(|((_, partition), ends)| Some((partition, ends.ok()?)));
    let Some((partition, ends)) = known.max_by_key(|(_, ends)| ends.latest - ends.earliest) else {
        return Ok(None);
    };
    let range = (ends.latest - WEB_UI_SAMPLE_OFFSETS).max(ends.earliest)..ends.latest;
    let mut found = None;
    read(&mut visitor.cluster, &topic, partition, range, ALL, Instant::now(), |record| {
        // A field of eight bytes is more likely a binary number.
        if field_of(record, part).is_some_and(|field| field.len() != size_of::<i64>()) {
            found = named_in(record, part).map(|(name, _)| name).or(found);
        }
        true
    })?;
    Ok(found)
}

/// The latest version of the first subject that has this schema.
fn of_name(visitor: &mut Visitor<'_>, name: Name, part: Part) -> Result<Expected> {
    let why = match readable::named(visitor, name).map(|named| named.users.into_iter().next()) {
        Ok(Some((subject, _))) => {
            return readable::version(visitor, &subject, Which::Latest).map(Expected::Schema);
        }
        Ok(None) => "no subject has it".to_owned(),
        Err(problem) => problem.told().1.to_owned(),
    };
    Ok(Expected::Doubt(format!(
        "the topic's newest {}s seem to have the schema {}, which can't be used: {why}",
        part.word(),
        name_in_words(name)
    )))
}
