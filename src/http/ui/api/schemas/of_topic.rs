//! Finds the schemas that a topic's keys and values should have.
//!
//! That is the latest version of the subject in the topic's settings, or else of `TOPIC-key` or
//! `TOPIC-value`. Producers may also name their subjects after the types of their records. Such a
//! subject is found by the id in one of the topic's newest records.

use std::time::Instant;

use serde_json::{Value, json};

use super::readable;
use crate::ui::api::Visitor;
use crate::ui::api::records::{ALL, read};
use crate::ui::form::Form;
use crate::ui::limits::{WEB_UI_RANGES_MAX, WEB_UI_SAMPLE_OFFSETS};
use crate::ui::problem::{Problem, Result};
use hutong_client::registry::{Subjects, Version, Which, field_of, name_in_words, named_in};
use hutong_client::topic::offsets::offsets;
use hutong_client::topic::settings::settings_without_defaults;
use hutong_protocol::limits::RIGHTS_NAMES_MAX;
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
    let mut answer = json!({});
    let is_thorough = !form.text("thorough").is_empty();
    let subjects = subjects_to_look_up(visitor, form);
    for part in Part::BOTH {
        let found = match &subjects {
            Ok(subjects) => find(visitor, form, subjects.as_ref(), part, is_thorough).ok(),
            Err(_) => None,
        };
        answer[part.word()] = match found {
            None | Some(Expected::Nothing | Expected::Doubt(_)) => Value::Null,
            Some(Expected::Schema(Version { subject, version, document, .. })) => {
                let format = document.format.words();
                json!({ "subject": subject, "version": version, "format": format })
            }
        };
    }
    Ok(answer)
}

/// The schema of one part of the records in the form's topic. The search is thorough.
pub fn expected(visitor: &mut Visitor<'_>, form: &Form, part: Part) -> Expected {
    let found = subjects_to_look_up(visitor, form)
        .and_then(|subjects| find(visitor, form, subjects.as_ref(), part, true));
    found.unwrap_or_else(|problem| {
        let part = part.word();
        let why = problem.told().1;
        Expected::Doubt(format!("it is unknown whether the topic's {part}s have a schema: {why}"))
    })
}

/// The subjects of the form's topic, or `None` if there is no registry.
fn subjects_to_look_up(visitor: &mut Visitor<'_>, form: &Form) -> Result<Option<Subjects>> {
    if visitor.schemas.registry().is_none() {
        return Ok(None);
    }
    Ok(subjects(visitor, &[form.text("topic")])?.pop())
}

fn find(
    visitor: &mut Visitor<'_>,
    form: &Form,
    subjects: Option<&Subjects>,
    part: Part,
    is_thorough: bool,
) -> Result<Expected> {
    if let Some(subjects) = subjects {
        match readable::version(visitor, subjects.name(part), Which::Latest) {
            Err(Problem::Missing(_)) => {}
            latest => return latest.map(Expected::Schema),
        }
    }
    let topic = form.text("topic");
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
    let mut all = Vec::with_capacity(topics.len());
    for some in topics.chunks(RIGHTS_NAMES_MAX) {
        let names: Vec<&str> = some.iter().map(AsRef::as_ref).collect();
        // A refused request would write a line to the audit log.
        let granted = readable::rights(visitor, &names)?;
        let allowed =
            (0..names.len()).filter(|index| granted.on_name(*index, Operation::DescribeConfigs));
        let allowed = Vec::from_iter(allowed.map(|index| names[index].to_owned()));
        let settings = settings_without_defaults(&mut visitor.cluster, &allowed)?;
        all.extend(names.iter().map(|topic| Subjects::in_settings(topic, &settings)));
    }
    Ok(all)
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
