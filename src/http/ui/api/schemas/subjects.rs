//! The subjects of the registry, their versions, and the text of a schema.

use std::time::Instant;

use serde_json::{Value, json};
use uuid::Uuid;

use super::readable::{self, NamedSchema, topic_of};
use crate::ui::api::{Visitor, cut};
use crate::ui::form::Form;
use crate::ui::limits::{WEB_UI_ROWS_MAX, WEB_UI_SUBJECT_DETAILS_MAX, WEB_UI_WORK_TIME};
use crate::ui::problem::{Problem, Result};
use hutong_client::registry::{Document, Failure, Registry, Which};
use hutong_schema::Schema;
use hutong_schema::registry::subject::{DEFAULT_CONTEXT, split};
use hutong_schema::wire::Name;

/// The subjects that fit the filter. The details of each take a request, so only the first have
/// them.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let Some(registry) = visitor.schemas.registry() else { return Ok(json!({ "rows": [] })) };
    let mut names = registry.subjects(false)?;
    let fits = form.filter();
    names.retain(|name| fits(name));
    let mut names = readable::only_readable(visitor, names, |name| name)?;
    let omitted = cut(&mut names, WEB_UI_ROWS_MAX);
    let until = Instant::now() + WEB_UI_WORK_TIME;
    let rows = names.iter().enumerate().map(|(at, name)| {
        let is_detailed = at < WEB_UI_SUBJECT_DETAILS_MAX && Instant::now() < until;
        match is_detailed.then(|| registry.version(name, Which::Latest)) {
            Some(Ok(latest)) => json!({
                "name": name,
                "format": latest.document.format.words(),
                "version": latest.version,
                "id": latest.id,
            }),
            _ => json!({ "name": name }),
        }
    });
    let mut answer = json!({ "omitted": omitted, "registry": visitor.schemas.url() });
    answer["rows"] = rows.collect();
    Ok(answer)
}

/// The versions of a `subject`, its compatibility level, and the topic of its name if there is one.
pub fn one(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let subject = form.text("subject");
    let registry = readable::registry_for(visitor, subject)?;
    let versions = registry.versions(subject, false)?;
    // The login at an external registry may lack the right to read its settings.
    let level = registry.compatibility(Some(subject)).ok().map(|rule| rule.level);
    let topic = topic_of(subject);
    let found = visitor.topics(Some(&[topic.to_owned()])).unwrap_or_default();
    let topic = found.iter().any(|found| found.error_code == 0).then_some(topic);
    Ok(json!({ "versions": versions, "level": level, "topic": topic }))
}

/// The schema of an `id`, which may be a GUID, or else that of a `subject` and a `version`.
pub fn schema(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let NamedSchema { document, id, users } = match form.text("subject") {
        "" => readable::named(visitor, name(form.text("id"))?)?,
        subject => {
            let found =
                readable::version(visitor, subject, Which::Number(form.number("version")?))?;
            // An id would be looked up in the default context, where it names another schema.
            let has_context = split(subject).0 != DEFAULT_CONTEXT;
            let mut users =
                if has_context { Vec::new() } else { readable::users(visitor, found.id)? };
            users.retain(|(other, _)| other != subject);
            NamedSchema { document: found.document, id: Some(found.id), users }
        }
    };
    let (text, schema) = for_people(readable::registry(visitor)?, &document)?;
    let users = users.iter().map(|(name, version)| json!({ "subject": name, "version": version }));
    Ok(json!({
        "id": id,
        "format": document.format.words(),
        "text": text,
        "problem": schema.err().map(|why| format!("this schema can't decode records: {why}")),
        "references": rows(document.references.iter().map(|reference| json!(reference))),
        "subjects": rows(users),
    }))
}

fn name(text: &str) -> Result<Name> {
    let guid = || Uuid::try_parse(text).ok().map(|guid| Name::Guid(guid.into_bytes()));
    let name = text.parse().ok().map(Name::Id).or_else(guid);
    name.ok_or_else(|| Problem::Bad("the id of a schema must be a whole number or a GUID".into()))
}

/// A schema's text with indents, and the parsed schema. If it can't be parsed, the text is the
/// registry's own.
pub(super) fn for_people(
    registry: Registry<'_>,
    document: &Document,
) -> Result<(String, std::result::Result<Schema, Failure>)> {
    match registry.parse(document) {
        Ok(schema) => Ok((schema.readable_text(), Ok(schema))),
        Err(failure) if failure.may_pass() => Err(failure.into()),
        Err(failure) => Ok((document.text.clone(), Err(failure))),
    }
}

/// A list of at most [`WEB_UI_ROWS_MAX`] rows, with the number of those that it omits.
pub(super) fn rows(mut all: impl Iterator<Item = Value>) -> Value {
    let rows = Value::from_iter(all.by_ref().take(WEB_UI_ROWS_MAX));
    let mut list = json!({ "omitted": all.count() });
    list["rows"] = rows;
    list
}
