//! Finds a stored schema that equals a new one, so that both get one id.
//!
//! A schema that this registry has stored is found by its text. Another registry may have spelt it
//! differently, and only its canonical form tells. Parsing all schemas would delay the start. So a
//! subject's own versions are parsed when they are asked for, and the others step by step.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};

use aws_lc_rs::digest::{SHA256, digest};

use super::Registry;
use super::content::{Content, Stored};
use super::limits::REGISTRY_INDEX_STEP_BYTES;
use crate::schema::Schema;

/// The digest of a canonical form.
pub(super) type Digest = [u8; 32];

/// What stands for the digest of a schema that can't be parsed. No form has it.
const UNPARSED: Digest = [0; 32];

/// The serial numbers of stored schemas by their digests.
#[derive(Default)]
pub(super) struct DigestIndex {
    serials: BTreeSet<(Digest, u64)>,
    /// The first serial number that hasn't been looked at.
    next: u64,
}

pub(super) fn digest_of(schema: &Schema, normalize: bool) -> Digest {
    let digest = digest(&SHA256, &schema.canonical(normalize));
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Whether two schemas are equal in all but their texts.
pub(super) fn are_alike(one: &Content, other: &Content) -> bool {
    (&one.format, &one.references, &one.metadata, &one.rules)
        == (&other.format, &other.references, &other.metadata, &other.rules)
}

impl Registry {
    /// The digest of a stored schema. This doesn't use the cache, since it is only computed once.
    pub(super) fn digest(&self, stored: &Stored, normalize: bool) -> Digest {
        if stored.digests.get().is_none() {
            // A missing reference may still come, so that failure isn't remembered.
            let Ok(sources) = self.sources(stored) else { return UNPARSED };
            let both = |schema| [false, true].map(|normalize| digest_of(&schema, normalize));
            let _ = stored.digests.set(sources.parse(&stored.content).map_or([UNPARSED; 2], both));
        }
        stored.digests.get().map_or(UNPARSED, |digests| digests[usize::from(normalize)])
    }

    /// A schema of this context with the text of `content`, or with this digest.
    pub(super) fn equal(
        &self,
        context: &str,
        content: &Content,
        of: Digest,
    ) -> Option<Arc<Stored>> {
        let guid = content.guid();
        let index = self.index.lock().unwrap_or_else(PoisonError::into_inner);
        let serials =
            Vec::from_iter(index.serials.range((of, 0)..=(of, u64::MAX)).map(|(_, at)| *at));
        drop(index);
        let state = self.state();
        let by_text = state.by_guid(guid).filter(|stored| stored.content.text == content.text);
        let by_digest = serials.iter().filter_map(|serial| Some(&state.by_serial.get(serial)?.1));
        let fits = |stored: &&Arc<Stored>| {
            state.context_of(stored) == Some(context) && are_alike(&stored.content, content)
        };
        by_text.chain(by_digest).find(fits).cloned()
    }

    /// Adds some more schemas to the index. Concurrent calls take different ones.
    pub(super) fn extend_index(&self) {
        let lock = || self.index.lock().unwrap_or_else(PoisonError::into_inner);
        let mut bytes = 0;
        while bytes < REGISTRY_INDEX_STEP_BYTES {
            let mut index = lock();
            let state = self.state();
            if index.serials.len() > 2 * state.by_serial.len() {
                index.serials.retain(|(_, serial)| state.by_serial.contains_key(serial));
            }
            let Some((_, (_, stored))) = state.by_serial.range(index.next..).next() else { return };
            let stored = stored.clone();
            index.next = stored.serial + 1;
            drop((index, state));
            bytes += stored.content.text.len();
            bytes += self.sources(&stored).map_or(0, |sources| sources.bytes());
            let digest = self.digest(&stored, false);
            lock().serials.insert((digest, stored.serial));
        }
    }
}
