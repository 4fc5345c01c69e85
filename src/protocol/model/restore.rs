//! Which topic leaves the trash, and which one gives its name up for it. Requests and the catalog's
//! commands have the same bytes for that.

use aws_lc_rs::digest::{SHA256, digest};

use super::codec::{DecodeError, Reader, put_option, put_text};
use super::ids::TopicId;

/// The wish to take a topic out of the trash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The topic in the trash. It keeps this id, unless it gets another name.
    pub id: TopicId,
    /// The topic that has the wanted name, and gives it up in the same step.
    pub replaces: Option<Replaced>,
}

/// A topic that gives its name to a restored one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replaced {
    pub id: TopicId,
    /// The name under which it goes on, with a new id.
    pub new_name: String,
}

impl TopicId {
    /// The id that this topic gets with another name. Clients that produce or fetch by id would
    /// otherwise follow it unawares. The id isn't random, so that a client whose response is lost
    /// can tell the renamed topic from a new one.
    pub fn renamed(self, name: &str) -> TopicId {
        let hash = digest(&SHA256, &[&self.0[..], name.as_bytes()].concat());
        let first = *hash.as_ref().first_chunk().expect("the hash has 32 bytes");
        TopicId(uuid::Builder::from_custom_bytes(first).into_uuid().into_bytes())
    }
}

impl Restore {
    /// Appends the bytes that a request and a command of the catalog have.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.id.0);
        put_option(out, self.replaces.as_ref(), |out, replaced| {
            out.extend(replaced.id.0);
            put_text(out, &replaced.new_name);
        });
    }

    /// Reads what [`Restore::encode`] has written.
    ///
    /// # Errors
    /// If the bytes end early, or the name is too long.
    pub fn decode(reader: &mut Reader<'_>, name_bytes_max: usize) -> Result<Restore, DecodeError> {
        let id = reader.topic_id()?;
        let replaces = reader.option(|reader| {
            Ok(Replaced { id: reader.topic_id()?, new_name: reader.text(name_bytes_max)?.into() })
        })?;
        Ok(Restore { id, replaces })
    }
}
