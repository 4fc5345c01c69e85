//! What a cluster remembers of mirrors, so that none undoes a deletion: the promoted topics, and a
//! *receipt* for each ACL and quota that was copied. Only mirrors know what a receipt stands for.

use std::collections::{BTreeMap, BTreeSet};

use super::access::AccessFault;
use super::error::CatalogError;
use super::setting::SETTING_VALUE_BYTES_MAX;
use hutong_protocol::limits::{
    ACLS_PER_CHANGE_MAX, MIRROR_RECEIPTS_MAX, PROMOTED_TOPICS_MAX, TOPIC_NAME_BYTES_MAX,
};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, put_text, read_list};
use hutong_protocol::model::release::FeatureLevel;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mirrored {
    /// By its name, the catalog's version at a topic's promotion, and the topic's origin.
    promoted: BTreeMap<String, (u64, String)>,
    /// Each behind the key of its list.
    receipts: BTreeSet<(u64, u64)>,
}

/// A change of one list of receipts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiptChange {
    pub list: u64,
    /// Each receipt, and whether the list has it from now on.
    pub receipts: Vec<(u64, bool)>,
}

impl Mirrored {
    pub(super) fn is_empty(&self) -> bool {
        self.promoted.is_empty() && self.receipts.is_empty()
    }

    /// The name and the origin of each promoted topic, also of deleted ones.
    pub(crate) fn promoted(&self) -> impl Iterator<Item = (&str, &str)> {
        self.promoted.iter().map(|(name, (_, origin))| (name.as_str(), origin.as_str()))
    }

    /// The receipts of a list.
    pub(crate) fn receipts(&self, list: u64) -> impl Iterator<Item = u64> {
        self.receipts.range((list, 0)..=(list, u64::MAX)).map(|(_, receipt)| *receipt)
    }

    /// Notes that a topic has lost this value of `hutong.mirror.source`.
    pub(super) fn promote(&mut self, name: &str, mark: &str, version: u64) {
        let origin = mark.rsplit_once('@').map_or(mark, |(origin, _)| origin);
        self.promoted.insert(name.to_owned(), (version, origin.to_owned()));
        if self.promoted.len() > PROMOTED_TOPICS_MAX {
            let oldest = self.promoted.values().map(|(version, _)| *version).min();
            self.promoted.retain(|_, (version, _)| Some(*version) != oldest);
        }
    }

    /// Notes that a name belongs to a new copy.
    pub(super) fn forget(&mut self, name: &str) {
        self.promoted.remove(name);
    }

    pub(super) fn check(
        &self,
        change: &ReceiptChange,
        level: FeatureLevel,
    ) -> Result<(), CatalogError> {
        if level < FeatureLevel::MOVES {
            let why = "This needs level 4 of the cluster: raise it with 'hutong cluster upgrade'.";
            return Err(CatalogError::Access(AccessFault::Level, why.into()));
        }
        let added = change.receipts.iter().filter(|(_, is_kept)| *is_kept).count();
        if self.receipts.len() + added > MIRROR_RECEIPTS_MAX {
            let why = format!("A cluster remembers {MIRROR_RECEIPTS_MAX} copied ACLs and quotas.");
            return Err(CatalogError::Access(AccessFault::Full, why));
        }
        Ok(())
    }

    pub(super) fn apply(&mut self, change: &ReceiptChange) {
        for &(receipt, is_kept) in &change.receipts {
            match is_kept {
                true => self.receipts.insert((change.list, receipt)),
                false => self.receipts.remove(&(change.list, receipt)),
            };
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, &self.promoted, |out, (name, (version, origin))| {
            put_text(out, name);
            out.extend(version.to_le_bytes());
            put_text(out, origin);
        });
        put_list(out, &self.receipts, |out, &(list, receipt)| {
            out.extend([list, receipt].map(u64::to_le_bytes).as_flattened());
        });
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Mirrored, DecodeError> {
        let promoted = read_list(reader, PROMOTED_TOPICS_MAX, |it| {
            let name = it.text(TOPIC_NAME_BYTES_MAX)?.to_owned();
            Ok((name, (it.u64()?, it.text(SETTING_VALUE_BYTES_MAX)?.to_owned())))
        })?;
        let receipts = read_list(reader, MIRROR_RECEIPTS_MAX, |it| Ok((it.u64()?, it.u64()?)))?;
        Ok(Mirrored { promoted, receipts })
    }
}

impl ReceiptChange {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.list.to_le_bytes());
        put_list(out, &self.receipts, |out, (receipt, is_kept)| {
            out.extend(receipt.to_le_bytes());
            out.push(u8::from(*is_kept));
        });
    }

    /// Reads it from a command or from a request.
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<ReceiptChange, DecodeError> {
        let list = reader.u64()?;
        let receipts = read_list(reader, ACLS_PER_CHANGE_MAX, |it| Ok((it.u64()?, it.boolean()?)))?;
        Ok(ReceiptChange { list, receipts })
    }
}
