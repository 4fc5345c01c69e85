//! The `hutong schema show` command.

use std::io::IsTerminal;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;
use uuid::Uuid;

use super::names::SubjectArg;
use crate::complain;
use crate::escapes::put_harmless;
use crate::output::{print, print_json};
use hutong_client::registry::{Document, Reference, Registry, name_in_words};
use hutong_schema::wire::Name;

#[derive(Debug, Args)]
#[command(
    about = "Print a schema",
    long_about = "Print a schema. Its id, its format and its references go to standard error, so \
                  the output is a file that 'hutong schema register' takes.\n\n\
                  Examples:\n\n  \
                  hutong schema show orders-value\n  \
                  hutong schema show orders-value:1 >order.avsc\n  \
                  hutong schema show --id 7 --json"
)]
pub struct ShowArgs {
    /// The subject; the default version is the latest
    #[arg(value_name = "SUBJECT[:VERSION]", required_unless_present = "id")]
    named: Option<SubjectArg>,
    /// Print the schema with this id or GUID
    #[arg(long, conflicts_with = "named", value_parser = id_or_guid)]
    id: Option<Name>,
    /// Print JSON, with the schema's text as the registry has it
    #[arg(long)]
    json: bool,
}

fn id_or_guid(text: &str) -> Result<Name, &'static str> {
    let guid = || Uuid::try_parse(text).ok().map(|guid| Name::Guid(guid.into_bytes()));
    text.parse().ok().map(Name::Id).or_else(guid).ok_or("write a number, or a GUID")
}

/// Prints a version of a subject, or the schema of an id.
pub fn run(registry: Registry<'_>, args: &ShowArgs) -> Result<()> {
    let (document, title, mut facts) = match (&args.named, args.id) {
        (Some(named), _) => {
            let found = named.fetch(registry)?;
            let title = format!("{} has id {}, and", SubjectArg::of(&found), found.id);
            let subject = found.subject;
            let version = found.version;
            let id = found.id;
            (found.document, title, json!({ "subject": subject, "version": version, "id": id }))
        }
        (None, name) => {
            let name = name.context("name a subject, or give --id")?;
            let title = format!("schema {}", name_in_words(name));
            let document = registry.by_name(name).with_context(|| format!("can't read {title}"))?;
            let facts = match name {
                Name::Id(id) => json!({ "id": id }),
                Name::Guid(_) => json!({ "guid": name_in_words(name) }),
            };
            (document, title, facts)
        }
    };
    if args.json {
        facts["format"] = document.format.name().into();
        facts["references"] = json!(document.references);
        facts["schema"] = document.text.into();
        return print_json(&facts);
    }
    let uses = String::from_iter(references(&document).map(|option| format!(" {option}")));
    let uses = if uses.is_empty() { uses } else { format!(" with{uses}") };
    complain(&format!("{title} is in {}{uses}", document.format));
    // Another registry may hold a schema that our parser refuses.
    let text = registry.parse(&document).map_or(document.text, |schema| schema.readable_text());
    print_text(&format!("{}\n", text.trim_end()))
}

/// A schema's references, each as the option that would name it.
pub fn references(document: &Document) -> impl Iterator<Item = String> {
    let option = |Reference { name, subject, version }: &Reference| {
        format!("--reference {name}={subject}:{version}")
    };
    document.references.iter().map(option)
}

/// Prints text from a schema, which then can't control a terminal.
pub fn print_text(text: &str) -> Result<()> {
    if !std::io::stdout().is_terminal() {
        return print(text);
    }
    let mut harmless = Vec::new();
    put_harmless(&mut harmless, text.as_bytes());
    print(&String::from_utf8_lossy(&harmless))
}
