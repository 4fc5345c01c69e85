//! A backup in a bucket: checks its objects, and downloads its files.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;

use super::live_source::Pace;
use super::parts::sha256;
use super::scratch::Scratch;
use super::target::Target;
use crate::bucket::claims::{self, Claim, FilePart};
use hutong_bucket::{Bucket, Failure};
use hutong_core::dense::Directory;
use hutong_core::packs::Name;
use hutong_core::packs::claim_names::ClaimName;
use hutong_core::packs::record::decode_index;
use hutong_protocol::model::ids::{DenseId, RaftGroupId};
use hutong_protocol::model::text::printable;

/// A backup in a bucket, with the local scratch folder into which its files are downloaded.
pub struct InBucket {
    pub bucket: Bucket,
    pub name: ClaimName,
    pub(super) claim: Claim,
    pub(super) scratch: Target,
    _folder: Scratch,
}

/// Downloads a pack or an index, and verifies all its checksums.
pub(crate) fn read_pack(bucket: &Bucket, name: Name) -> Result<Bytes> {
    let object = bucket.get(&name.to_string(), None)?;
    let mut read = |at: u64, into: &mut [u8]| {
        into.copy_from_slice(
            object.get(at as usize..at as usize + into.len()).ok_or("it is short")?,
        );
        Ok(())
    };
    let directory =
        Directory::read(name.group, DenseId(name.number), object.len() as u64, &mut read);
    let is_pack = directory.is_ok_and(|directory| {
        directory.blocks.iter().all(|(key, block)| {
            let (at, _) = block.extent();
            block.is_intact(*key, &object[at as usize..])
        })
    });
    ensure!(is_pack || decode_index(name, &object).is_some(), "{name} in {bucket} is damaged");
    Ok(object)
}

/// Downloads a part of a backup's file, and verifies its SHA-256 hash.
pub(super) fn read_part(bucket: &Bucket, part: &FilePart) -> Result<Bytes> {
    let bytes = bucket.get(&part.name, None)?;
    ensure!(sha256(&bytes) == part.sha256, "{} in {bucket} is damaged", printable(&part.name));
    Ok(bytes)
}

/// Whether an error of `read_pack` or `read_part` means that the object is damaged or missing.
/// Other errors mean that the bucket can't be used.
pub(crate) fn is_damage(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), None | Some(Failure::Missing(_)))
}

/// Splits the path `group-N/NAME` of a backup's file. Returns `None` for any other path, so that a
/// download can't write outside of a group's folder.
fn group_and_name(path: &str) -> Option<(RaftGroupId, &str)> {
    let (group, name) = path.strip_prefix("group-")?.split_once('/')?;
    if Path::new(name).file_name()? != name {
        return None;
    }
    Some((RaftGroupId(group.parse().ok()?), name))
}

impl InBucket {
    pub(super) fn open(bucket: Bucket, name: ClaimName, above: &Path) -> Result<InBucket> {
        let folder = Scratch::below(above)?;
        Ok(InBucket {
            claim: Claim::read(&bucket, &name)?,
            bucket,
            name,
            scratch: Target::at(&folder.files())?,
            _folder: folder,
        })
    }

    fn read_part(&self, part: &FilePart, pace: &mut Pace<'_>) -> Result<Bytes> {
        pace.count(part.bytes);
        read_part(&self.bucket, part).map_err(|error| match is_damage(&error) {
            true => anyhow::anyhow!("{error}: restore another backup, or make a new one"),
            false => error,
        })
    }

    /// The packs and indexes that the backup needs, and that are missing from the bucket.
    pub fn missing_packs(&self) -> Result<Vec<Name>> {
        Ok(self.claim.missing_packs(&claims::objects(&self.bucket)?).collect())
    }

    /// Downloads and verifies all parts, packs and indexes of the backup.
    pub(super) fn verify(&self, pace: &mut Pace<'_>) -> Result<()> {
        self.claim.parts().try_for_each(|part| self.read_part(part, pace).map(drop))?;
        self.claim.packs().try_for_each(|name| {
            read_pack(&self.bucket, name).map(|pack| pace.count(pack.len() as u64))
        })
    }

    /// Downloads the files that `is_wanted` chooses by their group and their name.
    pub(super) fn download(
        &self,
        to: &Target,
        is_wanted: impl Fn(RaftGroupId, &str) -> bool,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        for (path, stored) in &self.claim.files {
            let (group, name) = group_and_name(path)
                .with_context(|| format!("{} can't be a file of a backup", printable(path)))?;
            if is_wanted(group, name) {
                let failed = |error| to.failed(&error);
                let file = File::create(to.group(group)?.join(name)).map_err(failed)?;
                for part in &stored.parts {
                    file.write_all_at(&self.read_part(part, pace)?, part.at).map_err(failed)?;
                }
                file.set_len(stored.bytes).and_then(|()| file.sync_all()).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Downloads a group's journal into the scratch folder, and its dense files straight into the
    /// data directory `to`.
    pub(super) fn fetch_group(
        &self,
        group: RaftGroupId,
        to: &Target,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        // The journals of the previous groups are restored already, so their space can be freed.
        let old = self.claim.files.keys().filter(|path| path.contains("/segment-"));
        old.for_each(|path| _ = fs::remove_file(self.scratch.path().join(path)));
        self.download(
            &self.scratch,
            |of_group, name| of_group == group && name.starts_with("segment-"),
            pace,
        )?;
        self.download(
            to,
            |of_group, name| of_group == group && crate::data_dir::dense_of_name(name).is_some(),
            pace,
        )
    }
}
