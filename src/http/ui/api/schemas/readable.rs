//! Reads from the registry what the visitor may see.
//!
//! The built-in registry checks the visitor's rights itself. An external one only knows the node's
//! login, so the same rule is applied here: a subject needs DESCRIBE on the topic of its name.

use anyhow::Context;
use serde::Deserialize;

use crate::ui::api::Visitor;
use crate::ui::problem::{Problem, Result};
use hutong_client::registry::{Document, Registry, Version, Which, name_in_words};
use hutong_protocol::kafka::rights_fields::{self, Granted};
use hutong_protocol::limits::RIGHTS_NAMES_MAX;
use hutong_protocol::security::acl::Operation;
use hutong_schema::registry::subject::{self, DEFAULT_CONTEXT};
use hutong_schema::wire::Name;

/// A schema that was found by the name in a record.
pub struct NamedSchema {
    pub document: Document,
    /// `None` for a GUID whose id the registry doesn't tell.
    pub id: Option<u32>,
    /// The subjects and versions that have it.
    pub users: Vec<(String, i32)>,
}

/// The name of the topic whose rights count for a subject.
pub fn topic_of(subject: &str) -> &str {
    subject::topic_of(subject).unwrap_or(subject)
}

/// The registry, or the answer that there is none.
pub fn registry<'a>(visitor: &Visitor<'a>) -> Result<Registry<'a>> {
    visitor.schemas.registry().ok_or_else(|| {
        Problem::Missing(
            "the cluster has no schemas: register one, or start the node with \
             --page-schema-registry"
                .into(),
        )
    })
}

/// The visitor's rights on topics of these names. Unlike a refused request, this writes no line to
/// the audit log.
pub fn rights(visitor: &mut Visitor<'_>, names: &[&str]) -> Result<Granted> {
    let answer = visitor.cluster.any().send(&rights_fields::ask(names))?;
    Ok(Granted::of(&answer).context("the broker doesn't tell your rights: upgrade its node")?)
}

/// Whether all that the registry answers may be shown. Whoever has ALTER on the cluster could give
/// themselves any other right.
fn needs_no_check(visitor: &Visitor<'_>) -> bool {
    visitor.schemas.url().is_none() || visitor.may(Operation::Alter)
}

/// Keeps the items whose subjects the visitor may read.
pub fn only_readable<T>(
    visitor: &mut Visitor<'_>,
    mut items: Vec<T>,
    subject: impl Fn(&T) -> &str,
) -> Result<Vec<T>> {
    if needs_no_check(visitor) {
        return Ok(items);
    }
    let mut verdicts = Vec::with_capacity(items.len());
    for some in items.chunks(RIGHTS_NAMES_MAX) {
        let names = Vec::from_iter(some.iter().map(|item| topic_of(subject(item))));
        let granted = rights(visitor, &names)?;
        verdicts.extend((0..names.len()).map(|at| granted.on_name(at, Operation::Describe)));
    }
    let mut verdicts = verdicts.into_iter();
    items.retain(|_| verdicts.next() == Some(true));
    Ok(items)
}

/// The registry, if the visitor may ask it about this subject.
pub fn registry_for<'a>(visitor: &mut Visitor<'a>, subject: &str) -> Result<Registry<'a>> {
    if subject.is_empty() {
        return Err(Problem::Bad("the address names no subject: choose one under Schemas".into()));
    }
    if only_readable(visitor, vec![subject], |subject| subject)?.is_empty() {
        return Err(Problem::Forbidden(format!(
            "this subject needs the right DESCRIBE on the topic {}, which an administrator gives \
             with 'hutong acl allow'",
            topic_of(subject)
        )));
    }
    registry(visitor)
}

/// A version of a subject.
pub fn version(visitor: &mut Visitor<'_>, subject: &str, which: Which) -> Result<Version> {
    Ok(registry_for(visitor, subject)?.version(subject, which)?)
}

/// The subjects and versions that have the schema of an id. Not every registry tells them.
pub fn users(visitor: &mut Visitor<'_>, id: u32) -> Result<Vec<(String, i32)>> {
    let users = match registry(visitor)?.users(id) {
        Err(failure) if !failure.may_pass() => Vec::new(),
        users => users?,
    };
    only_readable(visitor, users, |(subject, _)| subject)
}

/// The schema that a record names.
pub fn named(visitor: &mut Visitor<'_>, name: Name) -> Result<NamedSchema> {
    let registry = registry(visitor)?;
    let document = registry.by_name(name)?;
    let id = match name {
        Name::Id(id) => Some(id),
        Name::Guid(_) => id_of_guid(registry, name),
    };
    let users = id.map(|id| users(visitor, id)).transpose()?.unwrap_or_default();
    if users.is_empty() && !needs_no_check(visitor) {
        let why = "this schema needs the right DESCRIBE on the topic of one of its subjects, which \
                   an administrator gives with 'hutong acl allow'";
        return Err(Problem::Forbidden(why.into()));
    }
    Ok(NamedSchema { document, id, users })
}

/// The id of a GUID in the registry's default context.
fn id_of_guid(registry: Registry<'_>, guid: Name) -> Option<u32> {
    #[derive(Deserialize)]
    struct SchemaAddress {
        context: String,
        id: u32,
    }

    let path = format!("/schemas/guids/{}/ids", name_in_words(guid));
    let places: Vec<SchemaAddress> = registry.get(&path).ok()?;
    places.into_iter().find(|place| place.context == DEFAULT_CONTEXT).map(|place| place.id)
}
