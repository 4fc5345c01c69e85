//! Parses stored schemas when they are needed, and keeps those that were used lately.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, PoisonError};

use super::content::{Content, Stored};
use super::state::State;
use super::{Registry, subject};
use crate::limits::SCHEMA_REFERENCES_MAX;
use crate::schema::Schema;
use crate::terms::{Invalid, Referenced};

/// The schemas that another one needs, each with its name there, and each before its users.
#[derive(Default)]
pub(super) struct Sources(Vec<(String, Arc<Stored>)>);

impl Sources {
    /// Follows the references of a schema in this context.
    pub fn find(state: &State, context: &str, content: &Content) -> Result<Sources, Invalid> {
        let mut sources = Sources::default();
        sources.add(state, context, content, &mut BTreeSet::new())?;
        Ok(sources)
    }

    /// `seen` ends the circles that an import can make, and bounds the depth.
    fn add<'a>(
        &mut self,
        state: &'a State,
        context: &str,
        content: &'a Content,
        seen: &mut BTreeSet<(&'a str, u64)>,
    ) -> Result<(), Invalid> {
        for reference in &content.references {
            let to = subject::resolve(context, &reference.subject);
            let number = reference.version;
            let version = state.at(&to, number).ok_or_else(|| {
                Invalid(format!(
                    "it refers to version {number} of the subject '{to:.320}', which doesn't \
                     exist: register that first"
                ))
            })?;
            if !seen.insert((reference.name.as_str(), version.stored.serial)) {
                continue;
            }
            if seen.len() > SCHEMA_REFERENCES_MAX {
                return Err(Invalid(format!(
                    "it has more than {SCHEMA_REFERENCES_MAX} references, with the indirect ones: \
                     join some of them"
                )));
            }
            self.add(state, subject::split(&to).0, &version.stored.content, seen)?;
            self.0.push((reference.name.clone(), version.stored.clone()));
        }
        Ok(())
    }

    /// Equal for equal sources.
    pub fn serials(&self) -> Vec<u64> {
        self.0.iter().map(|(_, stored)| stored.serial).collect()
    }

    /// The bytes of all texts.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|(_, stored)| stored.content.text.len()).sum()
    }

    /// Parses the schema whose sources these are.
    pub fn parse(&self, content: &Content) -> Result<Schema, Invalid> {
        let format = content.format.as_ref().map_err(|name| {
            Invalid(format!("the schemaType {name:.40} is unknown: write AVRO, PROTOBUF or JSON"))
        })?;
        let references =
            self.0.iter().map(|(name, stored)| Referenced { name, text: &stored.content.text });
        Schema::parse(*format, &content.text, &Vec::from_iter(references))
    }
}

type Parsed = Result<Arc<Schema>, Invalid>;

/// Parsed schemas, by the serial numbers of their sources and of themselves. When the newer half is
/// full, it replaces the older one. A schema that is used moves to the newer half.
#[derive(Default)]
pub(super) struct Cache {
    newer: HashMap<Vec<u64>, Parsed>,
    older: HashMap<Vec<u64>, Parsed>,
    newer_bytes: usize,
}

/// About the memory of an entry beside its schema and its key.
const ENTRY_BYTES: usize = 256;

impl Cache {
    fn get(&mut self, key: &[u64], bytes_max: usize) -> Option<Parsed> {
        if let Some(parsed) = self.newer.get(key) {
            return Some(parsed.clone());
        }
        let (key, parsed) = self.older.remove_entry(key)?;
        self.insert(key, parsed.clone(), bytes_max);
        Some(parsed)
    }

    fn insert(&mut self, key: Vec<u64>, parsed: Parsed, bytes_max: usize) {
        let own = parsed.as_ref().map_or_else(|invalid| invalid.0.len(), |schema| schema.bytes());
        let bytes = own + size_of_val(&key[..]) + ENTRY_BYTES;
        if self.newer_bytes + bytes > bytes_max / 2 {
            self.older = std::mem::take(&mut self.newer);
            // A schema that is larger than a half stays alone, so that its records can be checked.
            if self.newer_bytes + bytes > bytes_max {
                self.older.clear();
            }
            self.newer_bytes = 0;
        }
        self.newer_bytes += bytes;
        self.newer.insert(key, parsed);
    }
}

impl Registry {
    /// A stored schema, parsed with its references. Another registry may have stored one that
    /// can't be parsed here.
    pub fn parsed(&self, stored: &Stored) -> Parsed {
        let sources = self.sources(stored)?;
        let mut key = sources.serials();
        key.push(stored.serial);
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes_max = self.state().memory.parsed_bytes;
        if let Some(parsed) = cache().get(&key, bytes_max) {
            return parsed;
        }
        let parsed = sources.parse(&stored.content).map(Arc::new);
        cache().insert(key, parsed.clone(), bytes_max);
        parsed
    }

    pub(super) fn sources(&self, stored: &Stored) -> Result<Sources, Invalid> {
        let state = self.state();
        let gone = || Invalid("it has just been deleted: try again".into());
        Sources::find(&state, state.context_of(stored).ok_or_else(gone)?, &stored.content)
    }
}
