//! The `hutong schema register` command.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use serde::Deserialize;
use serde_json::json;
use ureq::http::Method;

use super::file::FileArgs;
use super::names;
use crate::input_file;
use crate::output::print_as;
use crate::registry::Remote;
use hutong_client::registry::in_path;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Add a file's schema to a subject",
    long_about = "Add a file's schema to a subject, as its next version. The registry refuses a \
                  schema that isn't compatible. If the subject has the schema already, nothing \
                  changes.\n\n\
                  Examples:\n\n  \
                  hutong schema register orders-value order.avsc\n  \
                  hutong schema register money money.proto\n  \
                  hutong schema register payments-value payment.proto --reference money.proto=money"
)]
pub struct RegisterArgs {
    /// The subject, such as TOPIC-value or TOPIC-key
    #[arg(value_parser = names::subject)]
    subject: String,
    /// The file with the schema; - is standard input
    file: PathBuf,
    #[command(flatten)]
    described: FileArgs,
    /// Have the registry put the schema into its normal form first
    #[arg(long)]
    normalize: bool,
    /// In the mode IMPORT: the id that the schema shall have
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(1..))]
    id: Option<i32>,
    /// In the mode IMPORT: the version that the schema shall have
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(1..))]
    #[arg(requires = "id")]
    version: Option<i32>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The answer to a registration or a look-up. Most registries only name the version in the latter.
#[derive(Deserialize)]
struct Registration {
    id: u32,
    version: Option<i32>,
}

/// Registers the file, and prints its id and its version.
pub fn run(remote: &Remote, args: &RegisterArgs) -> Result<()> {
    let subject = &args.subject;
    let mut body = args.described.read(remote.registry(), subject, &args.file)?.to_json();
    let path = format!("/subjects/{}", in_path(subject));
    let query = if args.normalize { "?normalize=true" } else { "" };
    let look_up =
        |body| remote.send::<Registration>(Method::POST, &format!("{path}{query}"), Some(body));
    // The look-ups only improve the report, so they may fail.
    let without_numbers = body.clone();
    let before = look_up(&without_numbers).ok();
    for (name, number) in [("id", args.id), ("version", args.version)] {
        if let Some(number) = number {
            body[name] = number.into();
        }
    }
    let made = remote.send(Method::POST, &format!("{path}/versions{query}"), Some(&body));
    let Registration { id, version } = made.with_context(|| {
        format!("can't register {} in subject {subject}", input_file::name(&args.file))
    })?;
    let version = version.or_else(|| look_up(&without_numbers).ok()?.version);
    let is_new = before.is_none_or(|before| (before.id, before.version) != (id, version));
    print_as(
        args.json,
        || json!({ "subject": subject, "version": version, "id": id, "new": is_new }),
        || {
            let place = version.map(|number| format!("version {number} with ")).unwrap_or_default();
            let verb = if is_new { "has got" } else { "already has this schema as" };
            format!("subject {} {verb} {place}id {id}\n", printable(subject))
        },
    )
}
