//! Makes a backup of a cluster in a bucket. The backup leaves out the records that tiered storage
//! has uploaded already, and lists their packs instead.
//!
//! A backup writes two *claims*, the objects that protect other objects from the garbage collector.
//! The first claim holds everything that the backup may need while it is in progress. The second
//! claim lists the uploaded files, and writing it completes the backup.

use anyhow::{Context, Result, bail};

use super::last::LastBackup;
use super::order::{BucketOrder, Maker};
use super::shared::{PacksIn, PartsIn, SharedFiles};
use super::upload::upload_files;
use super::{BackupOrder, Made};
use crate::backup::in_bucket::read_pack;
use crate::backup::scratch::Scratch;
use crate::bucket::claims::{self, Claim, ClaimsIn};
use crate::data_dir::random;
use hutong_bucket::Bucket;
use hutong_core::packs::backups::{self, Unreadable};
use hutong_core::packs::claim_names::{ClaimKind, ClaimName, family};
use hutong_core::packs::claims::Objects;
use hutong_core::packs::collector;
use hutong_protocol::limits::MemorySizes;

/// Makes a manual backup in the bucket `place`, and deletes all but the newest `asked.keep` manual
/// backups there. Unless a cluster uses `place` for tiered storage, the garbage there is deleted,
/// too. `cluster_bucket` is the bucket that has the cluster's packs.
///
/// # Errors
/// If the backup can't be made, lacks a pack, or the older backups can't be deleted.
pub fn back_up(
    asked: &BackupOrder<'_>,
    place: &Bucket,
    cluster_bucket: Option<&Bucket>,
    progress: &mut dyn FnMut(u64),
) -> Result<Made> {
    let scratch = Scratch::new()?;
    let order = BucketOrder {
        place,
        maker: Maker::Command { cluster_bucket, warn: asked.warn },
        survey: &|| asked.survey(),
        scratch: &scratch.files(),
        limits: asked.limits,
        part_bytes: MemorySizes::DEFAULT.packs.pack / 2,
    };
    let mut read = 0;
    let (name, mut made) = make(&order, &mut |bytes| {
        read = bytes;
        progress(bytes);
    })?;
    let objects = claims::objects(place)?;
    let claim = Claim::read(place, &name)?;
    if let Some(lost) = claim.missing_packs(&objects).next() {
        bail!("the backup {} is made, but {place} lacks its pack {lost}", name.text);
    }
    let all = claims::list(place)?;
    let is_home = all.iter().any(ClaimName::is_home);
    if place.is_directory() && is_home {
        let verified = claim.packs().try_for_each(|pack| read_pack(place, pack).map(drop));
        verified.with_context(|| format!("the backup {} is made, but isn't whole", name.text))?;
    }
    let unreadable = delete_older_backups(place, &all, &name, asked.keep)?;
    made.damage.extend(unreadable.iter().map(|Unreadable { why, .. }| {
        format!("{why}. Until then no space is freed there; the new backup is whole")
    }));
    // In the bucket of its tiered storage, a cluster collects the garbage itself.
    if !is_home && unreadable.is_empty() {
        collector::collect(&mut ClaimsIn(place), &name, &objects, 0, true)?;
    }
    Ok(Made { read, ..made })
}

/// Deletes the claims of a cluster's older manual backups, so that `keep` backups are left,
/// including the `new` one. Returns the backups whose claims can't be read. These are neither
/// deleted nor counted among the kept ones.
fn delete_older_backups(
    place: &Bucket,
    all: &[ClaimName],
    new: &ClaimName,
    keep: usize,
) -> Result<Vec<Unreadable>> {
    let family = family(all, new.owner);
    let is_older = |other: &ClaimName| {
        other.kind == ClaimKind::Backup && family.contains(&other.owner) && other.text != new.text
    };
    let older = backups::rank(&mut ClaimsIn(place), all, is_older, |_, _| ())?;
    for surplus in older.readable.iter().skip(keep.saturating_sub(1)) {
        place.delete(&surplus.object())?;
    }
    Ok(older.unreadable)
}

/// Makes a manual or an automatic backup in a bucket, and returns the name of its claim. If the
/// backup fails, the objects that it has uploaded are left to the garbage collector.
pub(crate) fn make(
    order: &BucketOrder<'_>,
    progress: &mut dyn FnMut(u64),
) -> Result<(ClaimName, Made)> {
    let found = (order.survey)()?;
    let (owner, mut claim) = found.claim()?;
    let all = claims::list(order.place)?;
    let last = LastBackup::find(order, &all, owner, &found);
    // A cluster without tiered storage has no owner number, so its first backup draws one.
    let last_owner = last.as_ref().map(|last| last.name.owner);
    let owner = owner.or(last_owner).unwrap_or(u64::from_ne_bytes(random()?));
    if let Some(last) = &last {
        claim.files = last.claim.files.clone();
    }
    let unfinished = Unfinished {
        order,
        name: claims::new_name(owner, order.maker.unfinished_kind())?,
        claim,
        is_home: all.iter().any(|name| name.owner == owner && name.is_home()),
    };
    unfinished.claim.write(order.place, &unfinished.name)?;
    let made = unfinished.complete(last, progress);
    // If the claim of the unfinished backup can't be deleted now, it expires later by itself.
    let _ = order.place.delete(&unfinished.name.object());
    made
}

/// A backup in progress, with the claim that protects its objects from the garbage collector.
struct Unfinished<'a> {
    order: &'a BucketOrder<'a>,
    name: ClaimName,
    /// The claim that keeps the cluster's packs and the last backup's files from being deleted
    /// while the new backup is made.
    claim: Claim,
    /// Whether the backup goes to the bucket of the cluster's tiered storage. Any other bucket must
    /// get copies of the cluster's packs.
    is_home: bool,
}

impl Unfinished<'_> {
    /// Uploads the backup's objects, and then writes the claim that makes the backup complete.
    fn complete(
        &self,
        last: Option<LastBackup>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(ClaimName, Made)> {
        let order = self.order;
        let place = order.place;
        // If the last backup was deleted before the new claim was written, nothing protected its
        // objects in the bucket for a moment. The garbage collector may be deleting them, so they
        // aren't reused.
        let last = last.filter(|last| is_listed(place, &last.name).unwrap_or(false));
        let mut shared = SharedFiles::default();
        let intact = self.intact_objects(last.as_ref(), &mut shared)?;
        if !self.is_home {
            copy_packs(order, &self.claim, &intact)?;
        }
        let (mut claim, contents) = upload_files(order, &self.name, last, &intact, progress)?;
        // The cluster may have added packs while the files were uploaded.
        if !self.is_home {
            copy_packs(order, &claim, &claims::objects(place)?)?;
        }
        claim.contents = Some(serde_json::to_value(&contents)?);
        let kind = order.maker.complete_kind();
        let name = ClaimName::of(self.name.owner, contents.made_at_ms, kind, self.name.random);
        claim.write(place, &name)?;
        // If the claim of the unfinished backup has expired, uploaded parts may have been deleted.
        if !is_listed(place, &self.name)? {
            place.delete(&name.object())?;
            bail!("the backup took longer than hutong.bucket.grace.ms: raise that");
        }
        let shown = format!("the backup {} in {place}", name.text);
        Ok((name, Made { name: shown, contents, read: 0, damage: shared.warnings() }))
    }

    /// Lists the objects that the new backup may reuse. The parts of the last backup and earlier
    /// copies of packs are verified first, and those that are found damaged are left out.
    fn intact_objects(
        &self,
        last: Option<&LastBackup>,
        shared: &mut SharedFiles,
    ) -> Result<Objects> {
        let place = self.order.place;
        let mut objects = claims::objects(place)?;
        if let Some(last) = last {
            shared.check(&PartsIn { place, claim: &last.claim }, self.order.maker.round())?;
        }
        if !self.is_home {
            shared.check(&PacksIn { place, claim: &self.claim, objects: &objects }, None)?;
        }
        objects.retain(|object, _| shared.is_intact(object));
        Ok(objects)
    }
}

/// Whether a new listing of the bucket still shows this claim.
fn is_listed(bucket: &Bucket, claim: &ClaimName) -> Result<bool> {
    Ok(claims::list(bucket)?.iter().any(|name| name.text == claim.text))
}

/// Copies the packs of a claim from the cluster's bucket to the backup's bucket, unless they are
/// `present` there. They keep their names, so a restored cluster can use that bucket as its own.
fn copy_packs(order: &BucketOrder<'_>, claim: &Claim, present: &Objects) -> Result<()> {
    for name in claim.missing_packs(present) {
        let Maker::Command { cluster_bucket: Some(cluster_bucket), .. } = order.maker else {
            bail!("old records of this cluster are in its own bucket: name it with --bucket");
        };
        order.place.put(&name.to_string(), read_pack(cluster_bucket, name)?)?;
    }
    Ok(())
}
