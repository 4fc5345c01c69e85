//! Encodes the key and the value of *Send record*.
//!
//! Plain text would break the consumers of a topic with a schema. So there it is only sent if the
//! form asks for that.

use super::of_topic::{Expected, expected};
use super::readable;
use crate::ui::api::Visitor;
use crate::ui::form::Form;
use crate::ui::problem::{Problem, Result};
use hutong_client::produce::OutgoingRecord;
use hutong_client::registry::{Version, Which};
use hutong_schema::wire::Part;

/// The choice that sends a text as it is typed.
const PLAIN: &str = "none";

/// Turns the JSON in an entry's key and value into the formats of their schemas.
///
/// The fields `keySchema` and `valueSchema` are `VERSION:SUBJECT` or `none`. Without them, the
/// topic's schemas count, and a doubt about those must be `accepted`. `keyMessage` and
/// `valueMessage` may name a message of a Protobuf schema.
pub fn entry(visitor: &mut Visitor<'_>, form: &Form, entry: &mut OutgoingRecord<()>) -> Result<()> {
    // Without a majority, the registry would take long to fail, and no record can be sent.
    visitor.check_majority()?;
    let mut doubts = Vec::new();
    for (part, field) in [(Part::Key, &mut entry.key), (Part::Value, &mut entry.value)] {
        let Some(field) = field else { continue };
        let has_header = entry.headers.iter().any(|(name, _)| name == part.header().as_bytes());
        match chosen(visitor, form, part)? {
            Expected::Nothing => {}
            Expected::Doubt(why) => doubts.push(why),
            Expected::Schema(_) if has_header => {
                return Err(Problem::Bad(format!(
                    "consumers would read the header {} instead of the schema's id: remove it",
                    part.header()
                )));
            }
            Expected::Schema(version) => *field = encoded(visitor, form, part, &version, field)?,
        }
    }
    match doubts.pop() {
        Some(why) if form.text("accepted").is_empty() => {
            Err(Problem::Unconfirmed(format!("plain text may break consumers, because {why}")))
        }
        _ => Ok(()),
    }
}

fn chosen(visitor: &mut Visitor<'_>, form: &Form, part: Part) -> Result<Expected> {
    let choice = match form.text(&format!("{}Schema", part.word())) {
        "" => return Ok(expected(visitor, form, part)),
        PLAIN => return Ok(Expected::Nothing),
        choice => choice.split_once(':'),
    };
    let (number, subject) = choice
        .and_then(|(number, subject)| Some((number.parse().ok()?, subject)))
        .ok_or_else(|| Problem::Bad("the request names no schema: reload the page".into()))?;
    readable::version(visitor, subject, Which::Number(number)).map(Expected::Schema)
}

fn encoded(
    visitor: &Visitor<'_>,
    form: &Form,
    part: Part,
    version: &Version,
    json: &[u8],
) -> Result<Vec<u8>> {
    let schema = readable::registry(visitor)?.parse(&version.document)?;
    let message = form.text(&format!("{}Message", part.word())).trim();
    version.encode(&schema, json, Some(message).filter(|name| !name.is_empty())).map_err(|why| {
        let Version { subject, version, .. } = version;
        Problem::Bad(format!(
            "the {} doesn't fit version {version} of subject {subject}: {why}",
            part.word()
        ))
    })
}
