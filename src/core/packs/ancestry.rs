//! Proves from the backups in a bucket that one cluster has had the records of another one.
//!
//! Offsets and terms prove nothing, since two restores of one backup write different records under
//! the same offsets and terms. But a journal is a hash chain: each entry has the checksum of the
//! entry before it. A cluster *descends* from a backup if its journals continue that backup's last
//! entries. The cluster has then had all records of the backup, whatever it has deleted since. The
//! cluster's own backups show the descent, for as long as one of them has that part of the
//! journals.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::packs::backups::JournalReach;
use crate::packs::claim_names::{ClaimName, is_split, since_adoption};
use crate::packs::claims::{Claims, Halt, LastEntries};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{Chain, Offset};

/// Access to the journals and checkpoints of the backups in a real or simulated bucket.
pub trait Backups {
    /// The claims in the bucket that has these backups.
    fn claims(&mut self) -> &mut dyn Claims;

    /// Whether a backup's journal of this Raft group continues `entry`, as the checksum in the
    /// following entry shows. Returns `None` if the backup lacks that part of the journal.
    fn continues(
        &mut self,
        backup: &ClaimName,
        group: RaftGroupId,
        entry: Chain,
    ) -> Result<Option<bool>, Halt>;

    /// The range of offsets that a backup has of each partition.
    fn records(&mut self, backup: &ClaimName) -> Result<Vec<KeptRecords>, Halt>;
}

/// The range of offsets that a backup has of one partition.
#[derive(Clone, Debug)]
pub struct KeptRecords {
    pub key: PartitionKey,
    pub topic: String,
    pub offsets: Range<Offset>,
}

/// The backups in a bucket, as evidence of which cluster descends from which backup.
pub(super) struct Ancestry<'a> {
    /// The claims of all owners.
    pub all: &'a [ClaimName],
    /// The owner that is to take over the objects of another one.
    pub heir: u64,
    /// The last journal entries of each backup whose claim could be read, by the backup's name.
    pub last_entries: BTreeMap<&'a str, LastEntries>,
}

impl<'a> Ancestry<'a> {
    /// The readable backups of an owner, oldest first. Backups from before the owner last adopted
    /// itself are left out, since they may come from a copy of the cluster.
    pub fn backups_of(&self, owner: u64) -> Vec<&'a ClaimName> {
        let own = since_adoption(self.all, owner);
        own.filter(|name| self.last_entries.contains_key(name.text.as_str())).collect()
    }

    /// The latest backup, of any owner, from which both the adopting cluster and the backup
    /// `newest` descend.
    pub fn common_backup(
        &self,
        bucket: &mut dyn Backups,
        newest: &'a ClaimName,
    ) -> Result<Option<&'a ClaimName>, Halt> {
        if is_split(self.all, newest.owner) {
            return Err(Halt(format!(
                "two clusters have made backups as the owner {:016x}",
                newest.owner
            )));
        }
        let of_heir = self.backups_of(self.heir);
        let mut of_gone = self.backups_of(newest.owner);
        if !of_gone.contains(&newest) {
            of_gone = vec![newest];
        }
        let progress =
            |name: &ClaimName| self.last_entries.get(name.text.as_str()).map(JournalReach::of);
        let mut candidates =
            Vec::from_iter(self.all.iter().filter(|name| progress(name).is_some()));
        candidates.sort_by_cached_key(|name| progress(name));
        for candidate in candidates.into_iter().rev() {
            if self.descends(bucket, &of_heir, candidate)?
                && self.descends(bucket, &of_gone, candidate)?
            {
                return Ok(Some(candidate));
            }
        }
        Ok(None)
    }

    /// Whether the cluster that has made the backups `own` has had all journal entries of the
    /// backup `ancestor`.
    fn descends(
        &self,
        bucket: &mut dyn Backups,
        own: &[&ClaimName],
        ancestor: &ClaimName,
    ) -> Result<bool, Halt> {
        if own.contains(&ancestor) {
            return Ok(true);
        }
        for (&group, &entry) in &self.last_entries[ancestor.text.as_str()] {
            if !self.has_had(bucket, own, group, entry)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the cluster that has made the backups `own` has had this journal entry. The answer
    /// comes from the oldest backup that covers the entry's position in the journal.
    fn has_had(
        &self,
        bucket: &mut dyn Backups,
        own: &[&ClaimName],
        group: RaftGroupId,
        entry: Chain,
    ) -> Result<bool, Halt> {
        for backup in own {
            let entries = self.last_entries.get(backup.text.as_str());
            let Some(last) = entries.and_then(|entries| entries.get(&group)) else { continue };
            if last.index == entry.index {
                return Ok((last.term, last.crc) == (entry.term, entry.crc));
            } else if last.index > entry.index
                && let Some(continues) = bucket.continues(backup, group, entry)?
            {
                return Ok(continues);
            }
        }
        Ok(false)
    }
}

/// Counts, for each topic, the offsets in the backup `newest` that were written after its ancestor
/// `common`. Without an ancestor, all offsets are counted.
pub(super) fn offsets_behind(
    bucket: &mut dyn Backups,
    common: Option<&ClaimName>,
    newest: &ClaimName,
) -> Result<BTreeMap<String, u64>, Halt> {
    let mut counts = BTreeMap::new();
    if common == Some(newest) {
        return Ok(counts);
    }
    let had = common.map_or(Ok(Vec::new()), |common| bucket.records(common))?;
    let ends = BTreeMap::from_iter(had.into_iter().map(|kept| (kept.key, kept.offsets.end)));
    for KeptRecords { key, topic, offsets } in bucket.records(newest)? {
        let first = ends.get(&key).map_or(offsets.start, |end| offsets.start.max(*end));
        if first < offsets.end {
            *counts.entry(topic).or_default() += offsets.end.0.abs_diff(first.0);
        }
    }
    Ok(counts)
}
