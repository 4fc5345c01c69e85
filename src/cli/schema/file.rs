//! Reads a schema from a file, and finds its format and its references.

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use serde_json::Value;

use super::names::{SubjectArg, is_no_subject};
use crate::input_file::{self, name};
use crate::output::human_bytes;
use hutong_client::command_line::UsageError;
use hutong_client::registry::{Document, Reference, Registry, Which};
use hutong_protocol::model::text::decode;
use hutong_schema::Format;
use hutong_schema::limits::SCHEMA_BYTES_MAX;

/// UTF-16 takes twice the bytes, and CR LF twice those of a line's end.
const FILE_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;

// The options that describe a file with a schema. This is no doc comment, because clap would show
// it instead of the command's own description.
#[derive(Debug, Args)]
pub struct FileArgs {
    /// The file's format [default: by its name or its content, or else that of the subject]
    #[arg(long, value_name = "FORMAT", ignore_case = true, requires = "file")]
    format: Option<Language>,
    /// A schema that the file uses. NAME is an Avro type's full name, the path of a Protobuf
    /// import, or a $ref; the default version is the latest; may be given again for others
    #[arg(short, long = "reference", value_name = "NAME=SUBJECT[:VERSION]", requires = "file")]
    #[arg(value_parser = reference)]
    references: Vec<(String, SubjectArg)>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Language {
    Avro,
    Protobuf,
    Json,
}

fn reference(text: &str) -> Result<(String, SubjectArg), &'static str> {
    let parts = text.rsplit_once('=').filter(|(name, _)| !name.is_empty());
    let (name, named) =
        parts.ok_or("write it like shop.Address=address, or money.proto=money:2")?;
    Ok((name.to_owned(), named.parse()?))
}

impl FileArgs {
    /// The schema in a file that is meant for this subject. The file `-` is standard input.
    pub fn read(&self, registry: Registry<'_>, subject: &str, path: &Path) -> Result<Document> {
        let text = text_of(path)?;
        let format = match self.format {
            Some(Language::Avro) => Format::Avro,
            Some(Language::Protobuf) => Format::Protobuf,
            Some(Language::Json) => Format::Json,
            None => match evident_format(path, &text) {
                Some(format) => format,
                None => format_of_subject(registry, subject, path)?,
            },
        };
        let references = self.references.iter().map(|(name, named)| {
            let version = named.fetch(registry).with_context(|| format!("reference {name}"))?;
            let name = name.clone();
            Ok(Reference { name, subject: named.subject.clone(), version: version.version })
        });
        Ok(Document { format, text, references: references.collect::<Result<_>>()? })
    }
}

fn text_of(path: &Path) -> Result<String> {
    let name = name(path);
    let bytes = input_file::read(path, FILE_BYTES_MAX as u64 + 1)
        .with_context(|| format!("can't read {name}"))?;
    let most = human_bytes(SCHEMA_BYTES_MAX as u64);
    let too_large = || format!("{name} has more than {most}, which is too much for a schema");
    ensure!(bytes.len() <= FILE_BYTES_MAX, too_large());
    let text = decode(&bytes).map_err(|why| anyhow!("{name}, {why}"))?;
    ensure!(text.len() <= SCHEMA_BYTES_MAX, too_large());
    ensure!(!text.trim().is_empty(), "{name} is empty: put a schema into it");
    Ok(text)
}

/// The format, if the file's name or its text leaves no doubt. The ending `.json` is common for
/// Avro, too, and `{"type": "string"}` is a schema of both formats.
fn evident_format(path: &Path, text: &str) -> Option<Format> {
    let ending = path.extension().unwrap_or_default().to_ascii_lowercase();
    if ending == "avsc" {
        return Some(Format::Avro);
    }
    if ending == "proto" {
        return Some(Format::Protobuf);
    }
    let Ok(json) = hutong_protocol::model::json::from_slice::<Value>(text.as_bytes()) else {
        let is_protobuf = |line: &str| line.trim_start().starts_with("syntax");
        return text.lines().any(is_protobuf).then_some(Format::Protobuf);
    };
    match json["type"].as_str() {
        Some("record" | "enum" | "fixed") => Some(Format::Avro),
        Some("object") => Some(Format::Json),
        _ => json.get("$schema").map(|_| Format::Json),
    }
}

fn format_of_subject(registry: Registry<'_>, subject: &str, path: &Path) -> Result<Format> {
    match registry.version(subject, Which::Latest) {
        Err(failure) if is_no_subject(&failure) => bail!(UsageError(format!(
            "the format of {} isn't clear: give --format avro, protobuf or json",
            name(path)
        ))),
        latest => Ok(latest.context("can't read the subject's format")?.document.format),
    }
}
