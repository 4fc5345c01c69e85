//! The `hutong schema list` command.

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;

use super::names::{self, SubjectArg};
use crate::complain;
use crate::output::{print, print_json_array, table};
use hutong_client::registry::{Registry, Version, Which};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "List the subjects, or the versions of one",
    long_about = "List the subjects with their latest versions, or all versions of one \
                  subject.\n\n\
                  Examples:\n\n  \
                  hutong schema list\n  \
                  hutong schema list orders-value --deleted"
)]
pub struct SchemaListArgs {
    /// The subject whose versions to list
    #[arg(value_parser = names::subject)]
    subject: Option<String>,
    /// Also list what is deleted, but not purged
    #[arg(long)]
    deleted: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

struct VersionRow {
    version: Version,
    is_deleted: bool,
}

/// Prints a row for each subject, or for each version of one.
pub fn run(registry: Registry<'_>, args: &SchemaListArgs) -> Result<()> {
    let rows = match &args.subject {
        Some(subject) => versions(registry, subject, args.deleted)?,
        None => subjects(registry, args.deleted).context("can't list the subjects")?,
    };
    if args.json {
        return print_json_array(rows.iter().map(|VersionRow { version, is_deleted }| {
            json!({
                "subject": version.subject,
                "version": version.version,
                "id": version.id,
                "format": version.document.format.name(),
                "deleted": is_deleted,
            })
        }));
    }
    if rows.is_empty() {
        complain("there is no subject to list: 'hutong schema register' makes one");
        return Ok(());
    }
    let cells = rows.iter().map(|VersionRow { version, is_deleted }| {
        let Version { subject, version, id, document } = version;
        let format = document.format.to_string();
        let cells = [printable(subject), version.to_string(), id.to_string(), format];
        cells.into_iter().chain(is_deleted.then(|| "deleted".to_owned()))
    });
    print(&table(0, &["SUBJECT", "VERSION", "ID", "FORMAT"], cells))
}

fn subjects(registry: Registry<'_>, with_deleted: bool) -> Result<Vec<VersionRow>> {
    let live = registry.latest_versions()?.into_iter();
    let mut rows = Vec::from_iter(live.map(|version| VersionRow { version, is_deleted: false }));
    let mut deleted = if with_deleted { registry.subjects(true)? } else { Vec::new() };
    deleted.retain(|name| rows.binary_search_by(|row| row.version.subject.cmp(name)).is_err());
    for subject in &deleted {
        if let Some(&last) = registry.versions(subject, true)?.last() {
            let version = registry.version_even_if_deleted(subject, last)?;
            rows.push(VersionRow { version, is_deleted: true });
        }
    }
    rows.sort_by(|left, right| left.version.subject.cmp(&right.version.subject));
    Ok(rows)
}

fn versions(registry: Registry<'_>, subject: &str, with_deleted: bool) -> Result<Vec<VersionRow>> {
    let named = SubjectArg { subject: subject.to_owned(), which: None };
    let numbers = named.numbers(registry, with_deleted)?;
    let live = if with_deleted { live_numbers(registry, subject)? } else { numbers.clone() };
    let row = |&number: &i32| {
        let version = registry.version_even_if_deleted(subject, number).with_context(|| {
            format!(
                "can't read {}",
                SubjectArg { which: Some(Which::Number(number)), ..named.clone() }
            )
        })?;
        Ok(VersionRow { version, is_deleted: live.binary_search(&number).is_err() })
    };
    numbers.iter().map(row).collect()
}

/// The numbers of a subject's versions that aren't deleted. A missing subject has none.
pub fn live_numbers(registry: Registry<'_>, subject: &str) -> Result<Vec<i32>> {
    match registry.versions(subject, false) {
        Err(failure) if names::is_no_subject(&failure) => Ok(Vec::new()),
        numbers => numbers.with_context(|| format!("can't read subject {subject}")),
    }
}
