//! A backup of the cluster into a bucket. It leaves out the records that packs have.
//!
//! The shards *pin* their journals and files first. So the cut can come at once, and the copy may
//! be slower than the producers. Journals are finished in a scratch folder, as in any backup. A
//! claim holds all that the backup may need while it is made, and another one is the backup.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::group::GroupCopy;
use super::shards::{Shard, Survey};
use super::shared::{PacksIn, PartsIn, SharedFiles};
use super::{Backup, Contents, Made, PAUSE};
use crate::backup::in_bucket::read_pack;
use crate::backup::live_source::{Limits, Pace};
use crate::backup::parts::{Needed, Uploader};
use crate::backup::scratch::Scratch;
use crate::backup::source::path_of;
use crate::backup::target::{Final, Target};
use crate::bucket::claims::{self, Claim, ClaimsIn, now_ms};
use crate::data_dir::{group_files, random};
use crate::disk::budget::DiskBudget;
use crate::metrics::NodeFacts;
use hutong_bucket::Bucket;
use hutong_core::metadata::BucketConfig;
use hutong_core::packs::backups::{self, Unreadable};
use hutong_core::packs::claim_names::{ClaimKind, ClaimName, family};
use hutong_core::packs::claims::Objects;
use hutong_core::packs::collector;
use hutong_core::shard::boundary::files::GroupFile;
use hutong_core::shard::log::checkpoint;
use hutong_core::shard::peers::visit::Visit;
use hutong_core::shard::start::progress::Progress;
use hutong_protocol::limits::{MemorySizes, PIN_MS_MAX};
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;

/// How often a backup begins, and how often it renews its pins.
const ROUNDS_MAX: u32 = 3;
const PIN_PAUSE: Duration = Duration::from_secs(10);

/// How to make a backup.
pub(crate) struct Order<'a> {
    pub place: &'a Bucket,
    pub who: Who<'a>,
    pub scratch: &'a Path,
    pub limits: Limits,
    pub part_bytes: usize,
}

/// Who makes it.
pub(crate) enum Who<'a> {
    Node(&'a NodeFacts, BucketConfig),
    /// For another place than the cluster's bucket, a command needs that, to copy the packs.
    Command(Option<&'a Bucket>),
}

impl Who<'_> {
    /// The number of an automatic backup's interval.
    fn round(&self) -> Option<usize> {
        let Who::Node(_, config) = self else { return None };
        Some((now_ms() / config.backup_ms.max(1)) as usize)
    }

    /// Whether this backup shares no file with deleted records. Two automatic ones do so within
    /// `erase_ms`, since the first may find a checkpoint from before a deletion.
    fn erases(&self, all: &[ClaimName], owner: u64) -> bool {
        let Who::Node(_, config) = self else { return false };
        let period = |time_ms: i64| time_ms / (config.erase_ms / 2).max(1);
        let last = all.iter().rfind(|it| it.owner == owner && it.kind == ClaimKind::Automatic);
        // The last one may have begun an interval before the time in its name.
        last.is_some_and(|last| {
            period(last.made_at_ms.saturating_sub(config.backup_ms)) != period(now_ms())
        })
    }
}

/// The newest backup of the cluster in the place.
struct Last {
    name: ClaimName,
    claim: Claim,
    contents: Contents,
    /// Whether its deleted records must stay out of the next backup.
    is_erased: bool,
}

/// The shards that keep their files for a backup, until this is dropped.
struct Pins {
    backup: u64,
    shards: Vec<Shard>,
    renewed: Instant,
}

impl Pins {
    fn set(&mut self, ms: u32) -> Result<()> {
        self.renewed = Instant::now();
        let answers =
            self.shards.iter().map(|it| it.visit(&Visit::Pin { backup: self.backup, ms }));
        answers.filter_map(Result::err).reduce(|first, _| first).map_or(Ok(()), Err)
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        let _ = self.set(0);
    }
}

/// Makes a backup in `place` for a command, removes all but the newest `keep` of those, and deletes
/// the garbage there. `own` is the cluster's bucket.
///
/// # Errors
/// A sentence.
pub fn back_up(
    asked: &super::Order<'_>,
    place: &Bucket,
    own: Option<&Bucket>,
    progress: &mut dyn FnMut(u64),
) -> Result<Made> {
    let (folder, part_bytes, mut read) = (Scratch::new()?, MemorySizes::DEFAULT.packs.pack / 2, 0);
    let scratch = &folder.files();
    let order = Order { place, who: Who::Command(own), scratch, limits: asked.limits, part_bytes };
    let (name, mut made) = make(&order, &|| asked.survey(), &mut |bytes| {
        read = bytes;
        progress(bytes);
    })?;
    let objects = claims::objects(place)?;
    let held = Claim::read(place, &name)?;
    if let Some(lost) = held.missing_packs(&objects).next() {
        anyhow::bail!("the backup {} is made, but {place} lacks its pack {lost}", name.text);
    }
    let all = claims::list(place)?;
    let is_home = all.iter().any(ClaimName::is_home);
    if place.is_directory() && is_home {
        let read = held.packs().try_for_each(|pack| read_pack(place, pack).map(drop));
        read.with_context(|| format!("the backup {} is made, but isn't whole", name.text))?;
    }
    let (family, claims) = (family(&all, name.owner), &mut ClaimsIn(place));
    let is_older = |other: &ClaimName| {
        other.kind == ClaimKind::Backup && family.contains(&other.owner) && other.text != name.text
    };
    // An unreadable backup neither counts as one that is kept, nor is it deleted.
    let older = backups::rank(claims, &all, is_older, |_, _| ())?;
    let mut surplus = older.readable.iter().skip(asked.keep.saturating_sub(1));
    surplus.try_for_each(|backup| place.delete(&backup.object()))?;
    made.damage.extend(older.unreadable.iter().map(|Unreadable { why, .. }| {
        format!("{why}. Until then no space is freed there; the new backup is whole")
    }));
    // The cluster collects in its own bucket.
    if !is_home && older.unreadable.is_empty() {
        collector::collect(claims, &name, &objects, 0, true)?;
    }
    Ok(Made { read, ..made })
}

/// Makes a backup. If it fails, its objects are garbage.
pub(crate) fn make(
    order: &Order<'_>,
    survey: &dyn Fn() -> Result<Survey>,
    progress: &mut dyn FnMut(u64),
) -> Result<(ClaimName, Made)> {
    let (place, found, level) = (order.place, survey()?, FeatureLevel::BUCKETS);
    ensure!(
        found.leader(CATALOG_GROUP)?.0.hello().levels.marked >= level,
        "a backup into a bucket needs cluster level {level}: run 'hutong cluster upgrade'"
    );
    let ((owner, mut first), all) = (found.claim()?, claims::list(place)?);
    let last = last_backup(order, &all, owner, &found);
    let owner =
        owner.or(last.as_ref().map(|it| it.name.owner)).unwrap_or(u64::from_ne_bytes(random()?));
    let is_home = all.iter().any(|it| it.owner == owner && it.is_home());
    first.files = last.iter().flat_map(|it| it.claim.files.clone()).collect();
    let is_automatic = matches!(order.who, Who::Node(..));
    let begun =
        claims::new_name(owner, if is_automatic { ClaimKind::Attempt } else { ClaimKind::Begun })?;
    first.write(place, &begun)?;
    let is_there =
        |name: &ClaimName| claims::list(place).map(|all| all.iter().any(|it| it.text == name.text));
    let made = (|| {
        // Its parts were garbage for a moment if it has gone meanwhile.
        let last = last.filter(|it| is_there(&it.name).unwrap_or(false));
        let (mut intact, mut shared) = (claims::objects(place)?, SharedFiles::default());
        if let Some(last) = &last {
            shared.check(&PartsIn { place, claim: &last.claim }, order.who.round())?;
        }
        if !is_home {
            shared.check(&PacksIn { place, claim: &first, objects: &intact }, None)?;
        }
        intact.retain(|object, _| shared.is_intact(object));
        if !is_home {
            copy_packs(order, &first, &intact)?;
        }
        let (mut claim, contents) = copy(order, survey, &begun, last, &intact, progress)?;
        if !is_home {
            copy_packs(order, &claim, &claims::objects(place)?)?;
        }
        claim.contents = Some(serde_json::to_value(&contents)?);
        let kind = if is_automatic { ClaimKind::Automatic } else { ClaimKind::Backup };
        let name = ClaimName::of(owner, contents.made_at_ms, kind, begun.random);
        claim.write(place, &name)?;
        if !is_there(&begun)? {
            place.delete(&name.object())?;
            anyhow::bail!("the backup took longer than hutong.bucket.grace.ms: raise that");
        }
        let shown = format!("the backup {} in {place}", name.text);
        Ok((name, Made { name: shown, contents, read: 0, damage: shared.warnings() }))
    })();
    let _ = place.delete(&begun.object());
    made
}

/// A cluster without an owner knows its backups by the data directories that they were read from.
fn last_backup(
    Order { place, who, .. }: &Order<'_>,
    all: &[ClaimName],
    owner: Option<u64>,
    found: &Survey,
) -> Option<Last> {
    let mut backups =
        all.iter().rev().filter(|it| it.is_backup() && owner.is_none_or(|owner| owner == it.owner));
    backups.find_map(|name| {
        let claim = Claim::read(place, name).ok()?;
        let contents: Contents = serde_json::from_value(claim.contents.clone()?).ok()?;
        let knows = |shard: &Shard| {
            contents.groups.values().any(|it| it.directory == shard.hello().directory)
        };
        (owner.is_some() || found.shards().any(knows)).then(|| Last {
            name: name.clone(),
            claim,
            contents,
            is_erased: who.erases(all, name.owner),
        })
    })
}

/// Copies the packs that another place lacks, under their names. It can then be a cluster's bucket.
fn copy_packs(order: &Order<'_>, claim: &Claim, there: &Objects) -> Result<()> {
    for name in claim.missing_packs(there) {
        let Who::Command(Some(own)) = order.who else {
            anyhow::bail!(
                "old records of this cluster are in its own bucket: name it with --bucket"
            );
        };
        order.place.put(&name.to_string(), read_pack(own, name)?)?;
    }
    Ok(())
}

/// Uploads all files, and returns the claim that lists them.
fn copy(
    order: &Order<'_>,
    survey: &dyn Fn() -> Result<Survey>,
    begun: &ClaimName,
    last: Option<Last>,
    objects: &Objects,
    progress: &mut dyn FnMut(u64),
) -> Result<(Claim, Contents)> {
    let budget = match order.who {
        Who::Node(node, _) => node.disk.clone(),
        Who::Command(_) => DiskBudget::new(Default::default()),
    };
    let mut uploader = Uploader::new(order.place, begun.folder(), order.part_bytes, budget);
    uploader.erases = last.as_ref().is_some_and(|last| last.is_erased);
    let is_there = |part: &claims::Part| objects.get(&part.name) == Some(&part.bytes);
    let files = last.iter().flat_map(|it| it.claim.files.values());
    files.filter(|file| file.parts.iter().all(is_there)).for_each(|file| uploader.share(file));
    let (found, made_at_ms) = (survey()?, now_ms());
    let (leaders, packs) = (found.leaders(&found.groups()?)?, found.packs()?);
    let ends = leaders
        .values()
        .map(|it| (it.group.0, packs.get(&it.group).map(|it| it.appended.0), it.term.0));
    let is_current = |it: &Last| {
        let groups = it.contents.groups.iter();
        it.claim.has_all_progress
            && groups.map(|(id, it)| (*id, Some(it.last.index), it.last.term)).eq(ends.clone())
    };
    let earlier = match last {
        Some(last) if is_current(&last) && !last.is_erased && last.claim.parts().all(is_there) => {
            return Ok((last.claim, Contents { made_at_ms, ..last.contents }));
        }
        last => last.map(|last| last.contents),
    };
    let pins =
        RefCell::new(Pins { backup: begun.random, shards: Vec::new(), renewed: Instant::now() });
    let mut renew = |bytes| {
        if pins.borrow().renewed.elapsed() > PIN_PAUSE {
            let _ = pins.borrow_mut().set(PIN_MS_MAX);
        }
        progress(bytes);
    };
    let mut round = || {
        let (target, pace) =
            (Target::at(order.scratch)?, Pace::new(order.limits.per_second, &mut renew));
        let (found, mut backup) =
            (survey()?, Backup { target, earlier: None, copies: BTreeMap::new(), pace });
        if let Who::Node(node, _) = order.who {
            backup
                .target
                .spare(&node.data_dir, found.leader(CATALOG_GROUP)?.0.hello().segment_bytes);
        }
        backup.begin_uploads(&found, earlier.as_ref(), &mut uploader)?;
        // The pins bound what is left, so only the operator's own limit ends it.
        order.limits.catch_up.inspect(|limit| backup.pace.begin_catching_up(Some(*limit)));
        let (mut contents, has_all_progress) = backup
            .upload_pinned(&found.again()?, &pins, &mut uploader)
            .or_else(|error| backup.pace.check_time().and(Err(error)))?;
        let mut claim = backup.upload_journals(&contents, &mut uploader)?;
        claim.has_all_progress = has_all_progress;
        contents.bytes = claim.parts().map(|part| part.bytes).sum();
        anyhow::Ok((claim, contents))
    };
    for _ in 1..ROUNDS_MAX {
        match round() {
            Err(error) if !error.is::<Final>() => std::thread::sleep(PAUSE),
            done => return done,
        }
    }
    round()
}

impl GroupCopy {
    /// Copies the checkpoint, and holds the dense files that there are after that.
    fn hold(&mut self, group: RaftGroupId, target: &Target, needed: &mut Needed) -> Result<()> {
        self.copy_checkpoint(group, target)?.into_iter().for_each(|state| needed.add(state));
        self.dense.hold().map(drop)
    }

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
    /// Chooses a replica of each group: that of the last backup, or else the nearest. The files of
    /// a new one may take hours, so they are uploaded before anything is pinned.
    fn begin_uploads(
        &mut self,
        found: &Survey,
        earlier: Option<&Contents>,
        uploader: &mut Uploader<'_>,
    ) -> Result<()> {
        let mut needed = Needed::default();
        for (group, led) in found.leaders(&found.groups()?)? {
            let fit =
                || found.replicas(group).filter(|(_, cut)| cut.counts).map(|(shard, _)| shard);
            let directory = earlier.and_then(|it| it.groups.get(&group.0)).map(|it| it.directory);
            let known = fit().find(|shard| Some(shard.hello().directory) == directory);
            let from = known.or(fit().next()).unwrap_or(found.leader(group)?.0);
            if known.is_none() {
                let mut copy = GroupCopy::new(from, led, &self.target, None)?;
                copy.hold(group, &self.target, &mut needed)?;
                copy.upload_held(&needed, &self.target, uploader, &mut self.pace)?;
            }
            self.copies.insert(group, GroupCopy::new(from, led, &self.target, None)?);
        }
        uploader.files.clear();
        Ok(())
    }

    /// Cuts the journals, copies them up to there, and uploads the dense files of that moment.
    /// Also returns whether the cut leaves out no commit of a consumer.
    fn upload_pinned(
        &mut self,
        found: &Survey,
        pins: &RefCell<Pins>,
        uploader: &mut Uploader<'_>,
    ) -> Result<(Contents, bool)> {
        let shards = self
            .copies
            .values()
            .map(|it| ((it.from.hello().node, it.from.hello().shard), it.from.clone()));
        pins.borrow_mut().shards = BTreeMap::from_iter(shards).into_values().collect();
        pins.borrow_mut().set(PIN_MS_MAX)?;
        let mut needed = Needed::default();
        for (group, copy) in &mut self.copies {
            copy.hold(*group, &self.target, &mut needed)?;
        }
        let appended =
            || Ok(found.packs()?.into_values().map(|it| (it.group, it.appended)).collect());
        let (groups, made_at_ms) = (Vec::from_iter(self.copies.keys().copied()), now_ms());
        let cut = found.cut(&groups, &appended)?;
        ensure!(found.groups()? == groups, "groups keep being added: try again later");
        for (group, copy) in &mut self.copies {
            copy.follow(cut.ends[group], &mut self.pace)?;
            ensure!(copy.ends_at(cut.ends[group]), "group {group} keeps changing its leader");
            copy.upload_held(&needed, &self.target, uploader, &mut self.pace)?;
        }
        let _ = pins.borrow_mut().set(0);
        pins.borrow_mut().shards.clear();
        let (hello, has_all) = (found.leader(CATALOG_GROUP)?.0.hello(), cut.has_all_progress());
        let counted = Progress { until: cut.progress, has_whole_transactions: true };
        Ok((self.finish(hello, &counted, made_at_ms)?.0, has_all))
    }

    fn upload_journals(
        &mut self,
        contents: &Contents,
        uploader: &mut Uploader<'_>,
    ) -> Result<Claim> {
        let (dir, mut claim) = (self.target.path(), Claim::default());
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
                let used = contents.groups[&group.0]
                    .last
                    .end
                    .saturating_sub(segment.0 * contents.segment_bytes);
                uploader.file(dir, &name.display().to_string(), used, &mut self.pace)?;
            }
        }
        claim.files = std::mem::take(&mut uploader.files);
        Ok(claim)
    }
}
