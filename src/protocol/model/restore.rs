//! Which topic leaves the trash, and which one gives its name up for it. Requests and the catalog's
//! commands have the same bytes for that.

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
    /// The name under which it goes on, with a new id. Without one it goes to the trash.
    pub new_name: Option<String>,
}

impl Restore {
    /// Appends the bytes that a request and a command of the catalog have.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.id.0);
        put_option(out, self.replaces.as_ref(), |out, replaced| {
            out.extend(replaced.id.0);
            put_option(out, replaced.new_name.as_deref(), put_text);
        });
    }

    /// Reads what [`Restore::encode`] has written.
    ///
    /// # Errors
    /// If the bytes end early, or the name is too long.
    pub fn decode(reader: &mut Reader<'_>, name_bytes_max: usize) -> Result<Restore, DecodeError> {
        let id = reader.topic_id()?;
        let replaces = reader.option(|reader| {
            let id = reader.topic_id()?;
            let new_name = reader.option(|reader| reader.text(name_bytes_max))?;
            Ok(Replaced { id, new_name: new_name.map(str::to_owned) })
        })?;
        Ok(Restore { id, replaces })
    }
}
