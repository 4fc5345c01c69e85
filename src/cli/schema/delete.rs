//! The `hutong schema delete` command.

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::de::IgnoredAny;
use ureq::http::Method;

use super::list::live_numbers;
use super::names::SubjectArg;
use crate::confirm;
use crate::output::{plural, print};
use crate::registry::Remote;
use hutong_client::registry::{Which, in_path};

#[derive(Debug, Args)]
#[command(
    about = "Delete a subject, or one of its versions",
    long_about = "Delete a subject, or one of its versions. Consumers can still read the records \
                  of a deleted schema, unless it is purged. A topic that checks its records \
                  refuses new ones with that schema. The command needs a confirmation or \
                  --execute.\n\n\
                  Examples:\n\n  \
                  hutong schema delete orders-value:3\n  \
                  hutong schema delete orders-value --purge --execute"
)]
pub struct SchemaDeleteArgs {
    /// The subject; without a version, all its versions are deleted
    #[arg(value_name = "SUBJECT[:VERSION]")]
    named: SubjectArg,
    /// Also forget the schemas, if no other version has them: their records can't be read any more
    #[arg(long)]
    purge: bool,
    /// Don't ask for a confirmation
    #[arg(long)]
    execute: bool,
}

/// Deletes softly, and with `--purge` then for good, as the registry requires.
pub fn run(remote: &Remote, args: &SchemaDeleteArgs) -> Result<()> {
    let registry = remote.registry();
    let mut named = args.named.clone();
    // What the user confirms is what is deleted, even if a new version arrives meanwhile.
    if named.which == Some(Which::Latest) {
        named = SubjectArg::of(&named.fetch(registry)?);
    }
    let is_meant = |number: &i32| named.which.is_none_or(|which| which == Which::Number(*number));
    let chosen = || -> Result<Vec<i32>> {
        Ok(named.numbers(registry, args.purge)?.into_iter().filter(is_meant).collect())
    };
    let numbers = chosen()?;
    ensure!(!numbers.is_empty(), "there is no {named}: 'hutong schema list' shows the versions");
    let (what, path) = match named.which {
        Some(which) => (named.to_string(), format!("/versions/{which}")),
        None => (format!("{named} with {}", plural(numbers.len(), "version")), String::new()),
    };
    let verb = if args.purge { "purge" } else { "delete" };
    if !args.execute {
        confirm::ask(&format!("{verb} {what}"))?;
        ensure!(chosen()? == numbers, "nothing was changed, since the subject has just changed");
    }
    let path = format!("/subjects/{}{path}", in_path(&named.subject));
    let delete = |query| remote.send::<IgnoredAny>(Method::DELETE, &format!("{path}{query}"), None);
    if live_numbers(registry, &named.subject)?.iter().any(is_meant) {
        delete("").with_context(|| format!("can't delete {named}"))?;
    }
    if args.purge {
        let failed = || format!("{named} is deleted, but can't be purged");
        delete("?permanent=true").with_context(failed)?;
    }
    print(&format!("{what} {verb}d\n"))
}
