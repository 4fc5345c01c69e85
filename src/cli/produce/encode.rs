//! `--encode`: turns JSON into keys and values that name their schema.

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use serde::de::IgnoredAny;

use super::input::Entry;
use crate::registry::RegistryArgs;
use crate::schema::names::{EncodedParts, SubjectArg, is_no_subject};
use hutong_client::cluster::{Cluster, ConnectArgs};
use hutong_client::command_line::UsageError;
use hutong_client::registry::{Registry, Subjects, Version, Which};
use hutong_protocol::model::text::decode;
use hutong_schema::wire::Part;
use hutong_schema::{Format, Schema};

// This is no doc comment, because clap would show it instead of the command's own description.
#[derive(Debug, Args)]
pub struct EncodeArgs {
    /// Take JSON, and encode it with the latest schema of the subject TOPIC-value, and keys with
    /// that of TOPIC-key if there is one. =key or =value encodes only that part
    #[arg(long, value_name = "PART", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "both", hide_possible_values = true)]
    encode: Option<EncodedParts>,
    /// Encode values with this subject or version
    #[arg(long, value_name = "SUBJECT[:VERSION]", requires = "encode")]
    value_schema: Option<SubjectArg>,
    /// Encode keys with this subject or version
    #[arg(long, value_name = "SUBJECT[:VERSION]", requires = "encode")]
    key_schema: Option<SubjectArg>,
    /// The Protobuf message of the values [default: the schema's first]
    #[arg(long, value_name = "NAME", requires = "encode")]
    value_message: Option<String>,
    /// The Protobuf message of the keys [default: the schema's first]
    #[arg(long, value_name = "NAME", requires = "encode")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The schemas of keys and values, in the order of `Part::BOTH`. A part without one keeps its
/// bytes.
#[derive(Default)]
pub struct Encoding([Option<Encoder>; 2]);

struct Encoder {
    version: Version,
    schema: Schema,
    message: Option<String>,
}

impl EncodeArgs {
    /// Fetches the schemas. They stay the same until the command ends.
    pub fn prepare(
        &self,
        topic: &str,
        connect: &ConnectArgs,
        cluster: &mut Cluster,
    ) -> Result<Encoding> {
        let Some(parts) = self.encode else {
            self.registry.refuse_without("--encode")?;
            return Ok(Encoding::default());
        };
        let remote = self.registry.open(connect, Some(cluster))?;
        let subjects = Subjects::of(cluster, topic)?;
        let [key, value] = Part::BOTH.map(|part| {
            let encoder = self.encoder(remote.registry(), &subjects, parts, part);
            encoder.with_context(|| format!("can't encode the {}s", part.word()))
        });
        Ok(Encoding([key?, value?]))
    }

    fn encoder(
        &self,
        registry: Registry<'_>,
        subjects: &Subjects,
        parts: EncodedParts,
        part: Part,
    ) -> Result<Option<Encoder>> {
        let (named, message) = match part {
            Part::Key => (&self.key_schema, &self.key_message),
            Part::Value => (&self.value_schema, &self.value_message),
        };
        let word = part.word();
        let is_chosen = named.is_some() || message.is_some();
        match parts.has(part) {
            true => {}
            false if is_chosen => bail!(UsageError("--encode names only the other part".into())),
            false => return Ok(None),
        }
        let usual = SubjectArg { subject: subjects.name(part).into(), which: None };
        let named = named.as_ref().unwrap_or(&usual);
        let may_lack = parts.is_optional(part) && !is_chosen;
        let version = match registry.version(&named.subject, named.which.unwrap_or(Which::Latest)) {
            Ok(version) => version,
            Err(failure) if is_no_subject(&failure) && may_lack => return Ok(None),
            Err(failure) if is_no_subject(&failure) => bail!(
                "{} ('hutong schema register' makes one, and --{word}-schema names another)",
                named.explain(registry, failure)
            ),
            Err(failure) if failure.is_denied() && may_lack => {
                bail!("can't read {named}: {failure}; --encode=value leaves keys as they are")
            }
            Err(failure) => return Err(named.explain(registry, failure)),
        };
        let schema = registry.parse(&version.document).with_context(|| SubjectArg::of(&version))?;
        if message.is_some() && schema.format() != Format::Protobuf {
            let format = schema.format();
            bail!(UsageError(format!("{named} is in {format}: leave --{word}-message out")));
        }
        Ok(Some(Encoder { version, schema, message: message.clone() }))
    }
}

impl Encoding {
    /// Whether keys, and whether values are encoded.
    pub fn parts(&self) -> [bool; 2] {
        self.0.each_ref().map(Option::is_some)
    }

    /// Replaces the JSON in a record's key and value. Null stays null. `is_raw` says that the
    /// fields are bytes of a file, and not yet decoded as text.
    pub fn encode(&self, entry: &mut Entry, is_raw: bool) -> Result<()> {
        let fields = Part::BOTH.into_iter().zip([&mut entry.key, &mut entry.value]);
        for ((part, field), encoder) in fields.zip(&self.0) {
            let (Some(bytes), Some(encoder)) = (field, encoder) else { continue };
            if is_raw {
                *bytes = decode(bytes).map_err(|why| anyhow!(why))?.into_bytes();
            }
            *bytes = encoder.encode(part, bytes)?;
            // Consumers would take the schema from such a header, and not from the field.
            entry.headers.retain(|(name, _)| name != part.header().as_bytes());
        }
        Ok(())
    }
}

impl Encoder {
    fn encode(&self, part: Part, json: &[u8]) -> Result<Vec<u8>> {
        let encoded = self.version.encode(&self.schema, json, self.message.as_deref());
        encoded.map_err(|mismatch| {
            let word = part.word();
            match serde_json::from_slice::<IgnoredAny>(json) {
                Err(error) if error.is_eof() && !json.trim_ascii().is_empty() => anyhow!(
                    "the JSON of the {word} is cut off: write each record in one line, as 'jq -c' \
                     does, or give --whole for a file with one record"
                ),
                Err(error) if !json.trim_ascii_start().starts_with(b"{") => {
                    anyhow!("the {word} isn't JSON ({error}): a text needs double quotes")
                }
                _ => {
                    anyhow!("the {word} doesn't fit {}: {mismatch}", SubjectArg::of(&self.version))
                }
            }
        })
    }
}
