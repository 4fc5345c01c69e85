//! The `hutong schema diff` command.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;

use super::end_with_verdict;
use super::file::FileArgs;
use super::names::{self, SubjectArg};
use super::show::{print_text, references};
use crate::input_file;
use hutong_client::registry::{Document, Registry, Version, Which, diff};
use hutong_protocol::model::text::printable;
use hutong_schema::{Difference, Policy, Schema};

#[derive(Debug, Args)]
#[command(
    about = "Show how two versions differ, or a version and a file",
    long_about = "Show how two versions of a subject differ, or a version and a file, and whether \
                  each can read the records of the other. Spaces and line breaks don't count.\n\n\
                  Examples:\n\n  \
                  hutong schema diff orders-value\n  \
                  hutong schema diff orders-value 1 3\n  \
                  hutong schema diff orders-value --file order.avsc"
)]
pub struct DiffArgs {
    /// The subject
    #[arg(value_parser = names::subject)]
    subject: String,
    /// The old version [default: the one before the latest, and the latest with --file]
    #[arg(value_parser = names::version)]
    old: Option<Which>,
    /// The new version [default: the latest]
    #[arg(value_parser = names::version, conflicts_with = "file")]
    new: Option<Which>,
    /// Take the new schema from this file; - is standard input
    #[arg(long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    described: FileArgs,
    /// End with the exit code 1 if the two differ
    #[arg(long)]
    exit_code: bool,
}

/// One of the two schemas that are compared.
struct Side {
    title: String,
    schema: Schema,
    /// The lines to compare: the references, and then the schema.
    text: String,
}

impl Side {
    fn new(registry: Registry<'_>, title: String, document: &Document) -> Result<Side> {
        let schema = registry.parse(document).with_context(|| format!("can't read {title}"))?;
        let uses = String::from_iter(references(document).map(|option| option + "\n"));
        Ok(Side { title: printable(&title), text: uses + &schema.readable_text(), schema })
    }

    fn of_version(registry: Registry<'_>, version: &Version) -> Result<Side> {
        Side::new(registry, format!("version {}", version.version), &version.document)
    }

    /// Says whether this schema can read what `writer` wrote, and why not.
    fn reads(&self, writer: &Side, policy: Policy) -> String {
        let differences = self.schema.can_read(&writer.schema, policy);
        let verb = if differences.is_empty() { "can" } else { "can't" };
        let line = |Difference { path, rule, words }: &Difference| {
            format!("  {}\n", printable(&format!("{path}: {words} ({rule})")))
        };
        let reasons = String::from_iter(differences.iter().map(line));
        format!("{} {verb} read the records of {}\n{reasons}", self.title, writer.title)
    }
}

/// Prints the lines that differ, and then both verdicts.
pub fn run(registry: Registry<'_>, args: &DiffArgs) -> Result<()> {
    let named = |which| SubjectArg { subject: args.subject.clone(), which };
    let (old, new) = match &args.file {
        Some(path) => {
            let document = args.described.read(registry, &args.subject, path)?;
            (args.old, Side::new(registry, input_file::name(path), &document)?)
        }
        None => {
            let new = named(args.new).fetch(registry)?;
            let old = args.old.map_or_else(|| version_before(registry, &new), Ok)?;
            (Some(old), Side::of_version(registry, &new)?)
        }
    };
    let old = Side::of_version(registry, &named(old).fetch(registry)?)?;
    let lines = diff::unified(&old.text, &new.text);
    if lines.is_empty() {
        return print_text(&format!("{} and {} are the same\n", old.title, new.title));
    }
    // A login may read a subject's schemas without its settings.
    let policy = registry.compatibility(Some(&args.subject)).map(|found| found.policy);
    let policy = policy.unwrap_or_default();
    let verdicts = new.reads(&old, policy) + &old.reads(&new, policy);
    let text = format!("--- {}\n+++ {}\n{lines}\n{verdicts}", old.title, new.title);
    end_with_verdict(print_text(&text), args.exit_code)
}

fn version_before(registry: Registry<'_>, version: &Version) -> Result<Which> {
    let named = SubjectArg { subject: version.subject.clone(), which: None };
    let numbers = named.numbers(registry, false)?;
    let before = numbers.into_iter().rfind(|number| *number < version.version);
    let lone = || format!("{named} has only one version: compare it with a file by --file");
    before.map(Which::Number).with_context(lone)
}
