//! The state of the schema registry, and its decisions.
//!
//! The state is a function of the records in the topic `_schemas`. A decision changes nothing: it
//! returns a [`RegistryChange`], whose records count once they were appended and read back.
//!
//! - `records`: the keys and values of the topic, in Confluent's format
//! - `content`: a schema with its references, metadata and GUID
//! - `subject`: the names of subjects, and their contexts
//! - `settings`: compatibility levels and modes
//! - `state`: applies records, and keeps the indexes
//! - `queries`: what can be asked of the state
//! - `parsed`: parses schemas when they are needed, and keeps a bounded number
//! - `equal`: finds schemas that only differ in their spelling
//! - `register`: looks a schema up, compares it, and gives it an id
//! - `changes`: deletions, and changes of settings
//! - `refusal`, `limits`, `room`: why a request isn't carried out

mod changes;
mod content;
mod equal;
pub mod limits;
mod parsed;
mod queries;
mod records;
mod refusal;
mod register;
mod room;
mod settings;
mod state;
pub mod subject;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};

use crate::wire::Name;
pub use changes::{Deletion, Lineage, RegistryChange};
pub use content::{Content, Described, Document, Guid, Metadata, Reference, Stored};
pub use queries::{Absence, Deleted, Which};
pub use records::{RecordToAppend, Skipped};
pub use refusal::{Code, Refusal};
pub use register::Proposal;
pub use room::{RegistryMemory, RegistrySize};
pub use settings::{Config, Level, Mode};
pub use state::{State, Version};

/// The registry of a node, which all its threads share. No lock is held while a schema is parsed or
/// compared.
#[derive(Default)]
pub struct Registry {
    state: RwLock<State>,
    cache: Mutex<parsed::Cache>,
    index: Mutex<equal::DigestIndex>,
}

impl Registry {
    /// The state. No record is applied until the guard is dropped.
    pub fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies records, each with its offset, key and value, so that no reader sees a part of them.
    /// `end` is the offset up to which the topic has now been read. Returns the records that don't
    /// count.
    pub fn apply_batch<'a>(
        &self,
        records: impl IntoIterator<Item = (i64, &'a [u8], Option<&'a [u8]>)>,
        end: i64,
    ) -> Vec<Skipped> {
        let decode = |(offset, key, value)| records::decode(offset, key, value);
        let entries = Vec::from_iter(records.into_iter().map(decode));
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        state.end = end;
        let apply = |entry: Result<_, _>| entry.and_then(|entry| state.apply(entry)).err();
        entries.into_iter().filter_map(apply).collect()
    }

    /// The offset up to which the topic has been read.
    pub fn end(&self) -> i64 {
        self.state().end
    }

    /// The schema that a record names, if it is a version of the subject that isn't deleted.
    pub fn live_version(&self, subject: &str, name: Name) -> Result<Arc<Stored>, Absence> {
        self.state().live_version(subject, name)
    }

    /// The numbers of schemas and of subjects, with the deleted ones.
    pub fn counts(&self) -> (usize, usize) {
        let state = self.state();
        (state.by_serial.len(), state.subjects.len())
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}
