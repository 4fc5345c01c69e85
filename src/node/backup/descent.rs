//! Reads the journals and checkpoints of the backups in a real bucket. With them, `core/packs`
//! tells whether one cluster has had the records of another one, before it takes over the other's
//! objects.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use super::stored::Backup;
use super::verify::name_of;
use crate::bucket::claims::{Claim, ClaimsIn, StoredFile, halt};
use hutong_bucket::{Bucket, Failure};
use hutong_core::journal::format::{ENTRY_HEADER_BYTES, EntryHead, SEGMENT_HEADER_BYTES};
use hutong_core::packs::adoption::{Backups, KeptRecords};
use hutong_core::packs::claim_names::ClaimName;
use hutong_core::packs::claims::{Claims, Halt};
use hutong_core::shard::boundary::files::GroupFile;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{Chain, Position};

/// Gives `hutong bucket adopt` access to the backups in a real bucket.
pub struct BackupsIn<'a> {
    claims: ClaimsIn<'a>,
    /// The lists of journal segments that were read so far, by the names of their backups.
    journals: BTreeMap<String, Journals>,
}

/// The journal segments of one backup in a bucket.
struct Journals {
    segment_bytes: u64,
    /// The segment files, by their paths within the backup.
    segments: BTreeMap<String, StoredFile>,
}

impl Journals {
    fn of(bucket: &Bucket, backup: &ClaimName) -> Result<Journals> {
        let claim = Claim::read(bucket, backup)?;
        let mut segments = claim.files;
        segments.retain(|path, _| path.contains("/segment-"));
        let segment_bytes = claim.contents.and_then(|contents| contents["segment_bytes"].as_u64());
        let segment_bytes = segment_bytes
            .filter(|bytes| *bytes > 0)
            .with_context(|| format!("{} doesn't describe a backup", backup.object()))?;
        Ok(Journals { segment_bytes, segments })
    }

    /// Whether the backup's journal continues `entry`: the next entry must carry the checksum of
    /// `entry`. Returns `None` if the backup lacks that part of the journal.
    fn continues(&self, bucket: &Bucket, group: RaftGroupId, entry: Chain) -> Result<Option<bool>> {
        // The next entry either follows directly, or begins the next segment if it didn't fit.
        let next_segment = entry.end.0.checked_next_multiple_of(self.segment_bytes);
        let places = [Some(entry.end.0), next_segment.map(|start| start + SEGMENT_HEADER_BYTES)];
        for at in places.into_iter().flatten() {
            let Some(EntryHead { header, .. }) = self.head_at(bucket, group, at)? else { continue };
            if header.index.0.checked_sub(1) == Some(entry.index.0) {
                return Ok(Some(header.previous_crc == entry.crc));
            }
            // The backup's entry doesn't have the Raft index that follows that of `entry`. If it
            // lies directly behind `entry`, that proves a different history. At the start of the
            // next segment it proves nothing, since the backup's journal may only begin there.
            return Ok((at == entry.end.0).then_some(false));
        }
        Ok(None)
    }

    /// Downloads the header of the entry at this position of a group's journal. Returns `None` if
    /// the backup has no entry there.
    fn head_at(&self, bucket: &Bucket, group: RaftGroupId, at: u64) -> Result<Option<EntryHead>> {
        let segment = SegmentId(at / self.segment_bytes);
        let within = at % self.segment_bytes;
        let file = self.segments.get(&name_of(group, GroupFile::Segment(segment)));
        let mut parts = file.into_iter().flat_map(|file| &file.parts);
        let Some(part) = parts.find(|part| within >= part.at && within - part.at < part.bytes)
        else {
            return Ok(None);
        };
        let first = within - part.at;
        match bucket.get(&part.name, Some(first..first + ENTRY_HEADER_BYTES as u64)) {
            Err(Failure::Missing(_)) => Ok(None),
            read => Ok(EntryHead::read(&read?, Position(at))),
        }
    }
}

impl BackupsIn<'_> {
    pub fn new(bucket: &Bucket) -> BackupsIn<'_> {
        BackupsIn { claims: ClaimsIn(bucket), journals: BTreeMap::new() }
    }

    fn kept_records(&self, backup: &ClaimName) -> Result<Vec<KeptRecords>> {
        let stored = Backup::open_in(self.claims.0.clone(), backup.clone(), &std::env::temp_dir())?;
        let catalog = stored.checkpoint(CATALOG_GROUP)?.catalog.context("it has no catalog")?;
        let mut all = Vec::new();
        for group in stored.groups()? {
            all.extend(stored.checkpoint(group)?.kept_records(&catalog));
        }
        Ok(all)
    }
}

impl Backups for BackupsIn<'_> {
    fn claims(&mut self) -> &mut dyn Claims {
        &mut self.claims
    }

    fn continues(
        &mut self,
        backup: &ClaimName,
        group: RaftGroupId,
        entry: Chain,
    ) -> Result<Option<bool>, Halt> {
        let bucket = self.claims.0;
        if !self.journals.contains_key(&backup.text) {
            self.journals.insert(backup.text.clone(), Journals::of(bucket, backup).map_err(halt)?);
        }
        self.journals[&backup.text].continues(bucket, group, entry).map_err(halt)
    }

    fn records(&mut self, backup: &ClaimName) -> Result<Vec<KeptRecords>, Halt> {
        self.kept_records(backup).map_err(halt)
    }
}
