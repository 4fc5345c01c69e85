//! The `hutong schema check` command. The verdict is the registry's own, so it is the one that a
//! registration would get.

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use ureq::http::Method;

use super::end_with_verdict;
use super::file::FileArgs;
use super::names::{self, SubjectArg, is_no_subject};
use crate::input_file;
use crate::output::print_as;
use crate::registry::Remote;
use hutong_client::registry::{Failure, in_path};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Check whether a subject would take a file's schema",
    long_about = "Check whether a subject would take a file's schema, by the subject's \
                  compatibility level. Nothing is registered. The exit code is 0 only if the \
                  schema is valid and compatible.\n\n\
                  Examples:\n\n  \
                  hutong schema check orders-value order.avsc\n  \
                  hutong schema check refunds-value refund.proto --allow-new"
)]
pub struct CheckArgs {
    /// The subject, such as TOPIC-value or TOPIC-key
    #[arg(value_parser = names::subject)]
    subject: String,
    /// The file with the schema; - is standard input
    file: PathBuf,
    #[command(flatten)]
    described: FileArgs,
    /// If there is no such subject yet, succeed with any valid schema
    #[arg(long)]
    allow_new: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Deserialize)]
struct Verdict {
    is_compatible: bool,
    messages: Option<Vec<String>>,
}

/// Prints the verdict with its reasons, and fails unless the schema is compatible.
pub fn run(remote: &Remote, args: &CheckArgs) -> Result<()> {
    let registry = remote.registry();
    let subject = &args.subject;
    let name = input_file::name(&args.file);
    let document = args.described.read(registry, subject, &args.file)?;
    let named = SubjectArg { subject: subject.clone(), which: None };
    // A registry calls any schema compatible with a missing subject, so a misspelt one would pass.
    let numbers = match registry.versions(subject, false) {
        Err(failure) if is_no_subject(&failure) && args.allow_new => Vec::new(),
        Err(failure) if is_no_subject(&failure) => {
            return Err(anyhow!("{} (--allow-new accepts that)", named.explain(registry, failure)));
        }
        numbers => numbers.map_err(|failure| named.explain(registry, failure))?,
    };
    let (verdict, words) = if numbers.is_empty() {
        let invalid = || format!("{name} isn't valid");
        registry.parse(&document).with_context(invalid)?.validate().with_context(invalid)?;
        (Verdict { is_compatible: true, messages: None }, format!("is valid, and {named} is new"))
    } else {
        let verdict = ask(remote, subject, &numbers, &document.to_json())
            .with_context(|| format!("can't check {name} against {named}"))?;
        let verb = if verdict.is_compatible { "is" } else { "isn't" };
        (verdict, format!("{verb} compatible with {named}"))
    };
    let Verdict { is_compatible, messages } = verdict;
    let reasons = messages.unwrap_or_default();
    let printed = print_as(
        args.json,
        || json!({ "subject": subject, "compatible": is_compatible, "reasons": reasons }),
        || {
            let lines = reasons.iter().map(|reason| format!("  {}\n", printable(reason)));
            format!("{} {words}\n{}", printable(&name), String::from_iter(lines))
        },
    );
    end_with_verdict(printed, !is_compatible)
}

/// Asks the registry about all versions that the subject's level names. One that can only compare
/// with a single version is asked about each.
fn ask(remote: &Remote, subject: &str, numbers: &[i32], body: &Value) -> Result<Verdict, Failure> {
    let against = |version: &str| {
        let path = format!("/compatibility/subjects/{}/versions{version}", in_path(subject));
        remote.send::<Verdict>(Method::POST, &format!("{path}?verbose=true"), Some(body))
    };
    match against("") {
        Err(Failure::Refused { status: 404 | 405, .. }) => {}
        verdict => return verdict,
    }
    let level = remote.registry().compatibility(Some(subject))?.level;
    let count = if level.ends_with("_TRANSITIVE") { numbers.len() } else { 1 };
    for number in numbers.iter().rev().take(count) {
        let verdict = against(&format!("/{number}"))?;
        if !verdict.is_compatible {
            return Ok(verdict);
        }
    }
    Ok(Verdict { is_compatible: true, messages: None })
}
