//! The parsed schemas that records have named. A schema never changes, so only failures expire.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::limits::{REGISTRY_BACKOFF, SCHEMA_CACHE_BYTES_MAX, SCHEMA_CACHE_ENTRIES_MAX};
use super::source::Failure;
use hutong_schema::Schema;
use hutong_schema::wire::Name;

/// What a registry has answered when it was asked for a schema.
pub(super) type CachedAnswer = Result<Arc<Schema>, Failure>;

/// The schemas of one registry, as one login sees them. Threads can share it.
#[derive(Default)]
pub struct Cache(Mutex<Entries>);

/// An id or a GUID, and its context.
type SchemaKey = (Name, String);

#[derive(Default)]
struct Entries {
    by_name: BTreeMap<SchemaKey, CacheEntry>,
    bytes: usize,
    /// Counts the uses of all entries.
    uses: u64,
}

struct CacheEntry {
    answer: CachedAnswer,
    bytes: usize,
    asked_at: Instant,
    last_use: u64,
}

impl Cache {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, context: &str, name: Name) -> Option<CachedAnswer> {
        let entries = &mut *self.entries();
        let entry = entries.by_name.get_mut(&(name, context.into()))?;
        entries.uses += 1;
        entry.last_use = entries.uses;
        let holds = entry.answer.is_ok() || entry.asked_at.elapsed() < REGISTRY_BACKOFF;
        holds.then(|| entry.answer.clone())
    }

    /// Keeps an answer. To make room, failures go first, and then the schemas that weren't used for
    /// the longest time.
    pub(super) fn insert(&self, context: &str, name: Name, answer: CachedAnswer) {
        let key = (name, context.into());
        let bytes = answer.as_ref().map_or(0, |schema| schema.bytes());
        let entries = &mut *self.entries();
        entries.remove(&key);
        while entries.by_name.len() >= SCHEMA_CACHE_ENTRIES_MAX
            || entries.bytes + bytes > SCHEMA_CACHE_BYTES_MAX
        {
            let all = entries.by_name.iter();
            let least = all.min_by_key(|(_, entry)| (entry.answer.is_ok(), entry.last_use));
            let Some(least) = least.map(|(key, _)| key.clone()) else { break };
            entries.remove(&least);
        }
        entries.bytes += bytes;
        entries.uses += 1;
        let entry = CacheEntry { answer, bytes, asked_at: Instant::now(), last_use: entries.uses };
        entries.by_name.insert(key, entry);
    }

    /// Lets the next record ask again for a schema that the registry didn't give.
    pub fn forget(&self, context: &str, name: Name) {
        self.entries().remove(&(name, context.into()));
    }
}

impl Entries {
    fn remove(&mut self, key: &SchemaKey) {
        self.bytes -= self.by_name.remove(key).map_or(0, |entry| entry.bytes);
    }
}
