//! Uploads the checkpoints, journals and dense files of a cluster for a backup in a bucket.
//!
//! The shards first *pin* their journals and files, which keeps them from being deleted. So the
//! *cut*, the set of entries at which the backup's journals end, can be chosen at once, and the
//! copy may be slower than the producers. The journals are copied to a scratch folder, where they
//! are checked like those of any backup, and are uploaded last.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::group::GroupCopy;
use super::last::LastBackup;
use super::order::{BucketOrder, Maker};
use super::pins::Pins;
use super::shards::{AskedShard, Survey};
use super::{Backup, Contents, Finished, PAUSE};
use crate::backup::live_source::Pace;
use crate::backup::parts::{Needed, Uploader};
use crate::backup::source::path_of;
use crate::backup::target::{Final, Target};
use crate::bucket::claims::{Claim, FilePart, now_ms};
use crate::data_dir::group_files;
use crate::disk::budget::DiskBudget;
use hutong_core::packs::claim_names::ClaimName;
use hutong_core::packs::claims::Objects;
use hutong_core::shard::boundary::files::GroupFile;
use hutong_core::shard::log::checkpoint;
use hutong_core::shard::restore::progress::KeptProgress;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};

/// How many times a backup tries to upload its files, for example while leaders change.
const ATTEMPTS_MAX: u32 = 3;

/// Uploads the files of a backup. Returns the claim that lists them, and the backup's description.
///
/// `unfinished` is the claim that protects the uploads. The files of the `last` backup are reused
/// if all their parts are among the `intact` objects.
pub(super) fn upload_files(
    order: &BucketOrder<'_>,
    unfinished: &ClaimName,
    last: Option<LastBackup>,
    intact: &Objects,
    progress: &mut dyn FnMut(u64),
) -> Result<(Claim, Contents)> {
    let mut uploader = new_uploader(order, unfinished, last.as_ref(), intact);
    let found = (order.survey)()?;
    let made_at_ms = now_ms();
    let leaders = found.leaders(&found.groups()?)?;
    let packs = found.packs()?;
    let mut earlier = None;
    if let Some(last) = last {
        let is_intact = last.claim.parts().all(|part| has_part(intact, part));
        // An idle cluster uploads nothing: its new backup is the last one with a new date.
        if is_intact && !last.must_erase && last.is_up_to_date(&leaders, &packs) {
            return Ok((last.claim, Contents { made_at_ms, ..last.contents }));
        }
        earlier = Some(last.contents);
    }
    // The shards keep their files for the backup (its *pins*) even after a failed attempt. The
    // uploaded objects stay as well, so the next attempt has less to do.
    let pins = Pins::new(unfinished.random);
    let mut attempts = 1;
    loop {
        match attempt(order, earlier.as_ref(), &pins, &mut uploader, progress) {
            Err(error) if attempts < ATTEMPTS_MAX && !error.is::<Final>() => attempts += 1,
            done => return done,
        }
        std::thread::sleep(PAUSE);
    }
}

/// Creates an uploader that knows which files of the last backup it needn't upload again.
fn new_uploader<'a>(
    order: &BucketOrder<'a>,
    unfinished: &ClaimName,
    last: Option<&LastBackup>,
    intact: &Objects,
) -> Uploader<'a> {
    let budget = match order.maker {
        Maker::Node(node, _) => node.disk.clone(),
        Maker::Command { .. } => DiskBudget::new(Default::default()),
    };
    let mut uploader = Uploader::new(order.place, unfinished.folder(), order.part_bytes, budget);
    if let Some(last) = last {
        uploader.erases = last.must_erase;
        for file in last.claim.files.values() {
            if file.parts.iter().all(|part| has_part(intact, part)) {
                uploader.share(file);
            }
        }
    }
    uploader
}

/// Whether a listing of the bucket has this part of a file, with the right size.
fn has_part(objects: &Objects, part: &FilePart) -> bool {
    objects.get(&part.name) == Some(&part.bytes)
}

/// Tries once to upload all files of a backup. `earlier` describes the last backup.
fn attempt(
    order: &BucketOrder<'_>,
    earlier: Option<&Contents>,
    pins: &Pins,
    uploader: &mut Uploader<'_>,
    progress: &mut dyn FnMut(u64),
) -> Result<(Claim, Contents)> {
    // As long as the backup keeps reading, it renews its *pins*: the requests that keep the shards
    // from deleting their files.
    let mut on_read = |bytes| {
        pins.renew_if_due();
        progress(bytes);
    };
    let mut target = Target::at(order.scratch)?;
    let mut pace = Pace::new(order.limits.per_second, &mut on_read);
    let found = (order.survey)()?;
    match order.maker {
        Maker::Node(node, _) => {
            target.spare(&node.data_dir, found.leader(CATALOG_GROUP)?.shard.hello().segment_bytes);
        }
        Maker::Command { warn, .. } => pace.warn = warn,
    }
    let mut backup = Backup { target, earlier: None, copies: BTreeMap::new(), pace };
    backup.begin_uploads(&found, earlier, uploader)?;
    // The shards keep their files until the backup has read them, so producers can't outrun it. So
    // there is no default time limit, and only a limit from the operator applies.
    if let Some(limit) = order.limits.catch_up {
        backup.pace.begin_catching_up(Some(limit));
    }
    let (mut contents, has_all_progress) =
        match backup.upload_pinned(&found.again()?, pins, uploader) {
            Ok(uploaded) => uploaded,
            Err(error) => {
                // If the upload has failed because the backup's time limit ran out, the operator is
                // told of the limit, and not of the error that followed from it.
                backup.pace.check_time()?;
                return Err(error);
            }
        };
    let mut claim = backup.upload_journals(&contents, uploader)?;
    claim.has_all_progress = has_all_progress;
    contents.bytes = claim.parts().map(|part| part.bytes).sum();
    Ok((claim, contents))
}

impl GroupCopy {
    /// Copies the group's checkpoint, and then opens the dense files that the replica has at that
    /// moment. These files have all records that the checkpoint doesn't find in the journal.
    fn hold(&mut self, group: RaftGroupId, target: &Target, needed: &mut Needed) -> Result<()> {
        if let Some(checkpoint) = self.copy_checkpoint(group, target)? {
            needed.add(checkpoint);
        }
        self.dense.hold().map(drop)
    }

    /// Uploads the needed blocks of the dense files that `hold` has opened.
    fn upload_held(
        &mut self,
        needed: &Needed,
        target: &Target,
        uploader: &mut Uploader<'_>,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        let directory = self.from.hello().directory;
        self.dense.finish_by(|original, identity| {
            let origin = format!("{directory:x} {} {} {identity:?}", original.group, original.id);
            uploader.dense(original, origin, needed, &target.room(), pace)
        })
    }
}

impl Backup<'_> {
    /// Chooses the replica from which each Raft group is read: the one that the last backup has
    /// read, or else the first in the survey that keeps up with its leader. Uploading the dense
    /// files of a newly chosen replica may take hours, so that is done here, before anything is
    /// pinned.
    fn begin_uploads(
        &mut self,
        found: &Survey,
        earlier: Option<&Contents>,
        uploader: &mut Uploader<'_>,
    ) -> Result<()> {
        let mut needed = Needed::default();
        for (group, led) in found.leaders(&found.groups()?)? {
            let earlier_group = earlier.and_then(|contents| contents.groups.get(&group.0));
            let directory = earlier_group.map(|copied| copied.directory);
            let known =
                found.in_sync(group).find(|shard| Some(shard.hello().directory) == directory);
            let from = known.or(found.in_sync(group).next()).unwrap_or(found.leader(group)?.shard);
            if known.is_none() {
                let mut copy = GroupCopy::new(from, led, &self.target, None)?;
                copy.hold(group, &self.target, &mut needed)?;
                copy.upload_held(&needed, &self.target, uploader, &mut self.pace)?;
            }
            self.copies.insert(group, GroupCopy::new(from, led, &self.target, None)?);
        }
        // Dense files that were uploaded ahead of time aren't listed in the backup. It lists the
        // files that the shards have when it tells them to keep their files, and those reuse the
        // uploaded objects.
        uploader.files.clear();
        Ok(())
    }

    /// Pins the shards' files, chooses the entry at which each journal ends, copies the journals up
    /// to there, and uploads the pinned dense files. Returns the backup's description, and whether
    /// a restore keeps every offset commit in the copied journals.
    fn upload_pinned(
        &mut self,
        found: &Survey,
        pins: &Pins,
        uploader: &mut Uploader<'_>,
    ) -> Result<(Contents, bool)> {
        pins.pin(self.source_shards())?;
        let mut needed = Needed::default();
        for (group, copy) in &mut self.copies {
            copy.hold(*group, &self.target, &mut needed)?;
        }
        let appended =
            || Ok(found.packs()?.into_values().map(|told| (told.group, told.appended)).collect());
        let groups = Vec::from_iter(self.copies.keys().copied());
        let made_at_ms = now_ms();
        let point = found.backup_point(&groups, &appended)?;
        ensure!(found.groups()? == groups, "Raft groups keep being added: try again later");
        for (group, copy) in &mut self.copies {
            copy.follow(point.ends[group], &mut self.pace)?;
            ensure!(
                copy.ends_at(point.ends[group]),
                "Raft group {group} keeps changing its leader"
            );
            copy.upload_held(&needed, &self.target, uploader, &mut self.pace)?;
        }
        pins.release();
        let hello = found.leader(CATALOG_GROUP)?.shard.hello();
        let has_all_progress = point.has_all_progress();
        let kept_progress = KeptProgress { until: point.progress, has_whole_transactions: true };
        let Finished { contents, .. } = self.finish(hello, &kept_progress, made_at_ms)?;
        Ok((contents, has_all_progress))
    }

    /// The shards from which the backup reads, each only once.
    fn source_shards(&self) -> Vec<AskedShard> {
        let mut shards = BTreeMap::new();
        for copy in self.copies.values() {
            let hello = copy.from.hello();
            shards.insert((hello.node, hello.shard), copy.from.clone());
        }
        shards.into_values().collect()
    }

    /// Uploads the checkpoints, votes and journal segments from the scratch folder. Returns a claim
    /// that lists all files of the backup, and the packs that its checkpoints need.
    fn upload_journals(
        &mut self,
        contents: &Contents,
        uploader: &mut Uploader<'_>,
    ) -> Result<Claim> {
        let dir = self.target.path();
        let mut claim = Claim::default();
        for &group in self.copies.keys() {
            let files = group_files(dir, group)?;
            let state =
                checkpoint::decode(files.checkpoint.as_deref().context("a checkpoint is gone")?);
            claim.hold(group, state.map_err(anyhow::Error::msg)?.stores.packs.spans());
            for name in ["checkpoint", "vote"] {
                uploader.file(dir, &format!("group-{group}/{name}"), u64::MAX, &mut self.pace)?;
            }
            for segment in files.segments {
                let name = path_of(Path::new(""), group, GroupFile::Segment(segment));
                let journal_end = contents.groups[&group.0].last.end;
                let used = journal_end.saturating_sub(segment.0 * contents.segment_bytes);
                uploader.file(dir, &name.display().to_string(), used, &mut self.pace)?;
            }
        }
        claim.files = std::mem::take(&mut uploader.files);
        Ok(claim)
    }
}
