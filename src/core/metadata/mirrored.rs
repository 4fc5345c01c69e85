//! The catalog's state for mirrors, which keeps a mirror from undoing a deletion: the promoted
//! topics, and a *fingerprint* for each ACL and quota that was copied. A fingerprint is a hash that
//! only mirrors can interpret.

use std::collections::{BTreeMap, BTreeSet};

use super::access::AccessFault;
use super::error::CatalogError;
use crate::metadata::settings::setting::SETTING_VALUE_BYTES_MAX;
use hutong_protocol::limits::{
    ACLS_PER_CHANGE_MAX, MIRROR_FINGERPRINTS_MAX, PROMOTED_TOPICS_MAX, TOPIC_NAME_BYTES_MAX,
};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_text, read_list};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mirrored {
    /// The topics that were promoted from mirrored copies, by their names.
    promoted: BTreeMap<String, Promotion>,
    /// The fingerprints of the ACLs and quotas that mirrors have copied, as pairs of a list's key
    /// and a hash. A source cluster has one list for ACLs, and one for quotas.
    fingerprints: BTreeSet<(u64, u64)>,
}

/// The moment at which a mirrored copy became a topic of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Promotion {
    /// The catalog's version at the promotion.
    version: u64,
    /// The topic that the promoted one was a copy of.
    origin: String,
}

/// A change of one list of fingerprints, which are the hashes of the ACLs or quotas that a mirror
/// has copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FingerprintChange {
    pub list: u64,
    /// The hashes of copied ACLs or quotas, each with true to add it to the list or false to remove
    /// it.
    pub fingerprints: Vec<(u64, bool)>,
}

impl Mirrored {
    pub(super) fn is_empty(&self) -> bool {
        self.promoted.is_empty() && self.fingerprints.is_empty()
    }

    /// The name and the origin of each promoted topic, also of deleted ones.
    pub(crate) fn promoted(&self) -> impl Iterator<Item = (&str, &str)> {
        self.promoted.iter().map(|(name, promotion)| (name.as_str(), promotion.origin.as_str()))
    }

    /// Whether a topic of this name was promoted, even if it is deleted by now.
    pub(crate) fn was_promoted(&self, name: &str) -> bool {
        self.promoted.contains_key(name)
    }

    /// The hashes of the copied ACLs or quotas that are stored under the key `list`.
    pub(crate) fn fingerprints(&self, list: u64) -> impl Iterator<Item = u64> {
        self.fingerprints.range((list, 0)..=(list, u64::MAX)).map(|(_, fingerprint)| *fingerprint)
    }

    /// Records that a mirrored topic was promoted. `mark` is the value that its setting
    /// `hutong.mirror.source` had until then.
    pub(super) fn promote(&mut self, name: &str, mark: &str, version: u64) {
        let origin = mark.rsplit_once('@').map_or(mark, |(origin, _)| origin);
        self.promoted.insert(name.to_owned(), Promotion { version, origin: origin.to_owned() });
        if self.promoted.len() > PROMOTED_TOPICS_MAX {
            let oldest = self.promoted.values().map(|promotion| promotion.version).min();
            self.promoted.retain(|_, promotion| Some(promotion.version) != oldest);
        }
    }

    /// Forgets the promotion of a topic, because its name belongs to a new mirrored copy.
    pub(super) fn forget(&mut self, name: &str) {
        self.promoted.remove(name);
    }

    pub(super) fn check(&self, change: &FingerprintChange) -> Result<(), CatalogError> {
        let added = change.fingerprints.iter().filter(|(_, is_kept)| *is_kept).count();
        if self.fingerprints.len() + added > MIRROR_FINGERPRINTS_MAX {
            let why =
                format!("A cluster remembers {MIRROR_FINGERPRINTS_MAX} copied ACLs and quotas.");
            return Err(CatalogError::Access(AccessFault::Full, why));
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, change: &FingerprintChange) {
        for &(fingerprint, is_kept) in &change.fingerprints {
            match is_kept {
                true => self.fingerprints.insert((change.list, fingerprint)),
                false => self.fingerprints.remove(&(change.list, fingerprint)),
            };
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, &self.promoted, |out, (name, Promotion { version, origin })| {
            put_text(out, name);
            out.extend(version.to_le_bytes());
            put_text(out, origin);
        });
        put_list(out, &self.fingerprints, |out, &(list, fingerprint)| {
            out.extend([list, fingerprint].map(u64::to_le_bytes).as_flattened());
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Mirrored, DecodeError> {
        let promoted = read_list(reader, PROMOTED_TOPICS_MAX, |reader| {
            let name = reader.text(TOPIC_NAME_BYTES_MAX)?.to_owned();
            let version = reader.u64()?;
            let origin = reader.text(SETTING_VALUE_BYTES_MAX)?.to_owned();
            Ok((name, Promotion { version, origin }))
        })?;
        let fingerprints = read_list(reader, MIRROR_FINGERPRINTS_MAX, |reader| {
            Ok((reader.u64()?, reader.u64()?))
        })?;
        Ok(Mirrored { promoted, fingerprints })
    }
}

impl FingerprintChange {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.list.to_le_bytes());
        put_list(out, &self.fingerprints, |out, (fingerprint, is_kept)| {
            out.extend(fingerprint.to_le_bytes());
            out.push(u8::from(*is_kept));
        });
    }

    /// Reads a change of fingerprints from a command or from a request.
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<FingerprintChange, DecodeError> {
        let list = reader.u64()?;
        let fingerprints = read_list(reader, ACLS_PER_CHANGE_MAX, |reader| {
            Ok((reader.u64()?, reader.boolean()?))
        })?;
        Ok(FingerprintChange { list, fingerprints })
    }
}
