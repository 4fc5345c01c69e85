//! The garbage collector of a bucket: deletes expired claims, and the objects that no claim holds.
//! It is mark and sweep, with the claims as its roots.
//!
//! The objects are listed before the claims. Each object is written after a claim that holds it,
//! and a claim is only deleted when a newer one is there. So if two listings of the claims in a row
//! are equal, these claims hold every listed object that is still live.

use std::collections::BTreeMap;

use crate::packs::Name;
use crate::packs::backups::{self, JournalReach, Ranker, Ranking, Unreadable};
use crate::packs::claim_names::{ClaimKind, ClaimName, family, is_split, since_adoption};
use crate::packs::claims::{Claims, Halt, LiveObjects, Needs, Objects};

/// How many times the claims are listed again at most, to get two equal listings in a row.
const LISTINGS_MAX: usize = 10;

/// The claim of an unfinished manual backup stays for at least this many milliseconds, however
/// short the grace time is. An automatic backup needs no such minimum, since the thread that makes
/// it only collects garbage afterwards.
const BEGUN_MS_MIN: i64 = 86_400_000;

/// The owner in the name of a pack, an index or a part of a backup. Returns `None` for any other
/// object, which the garbage collector never deletes.
pub fn owner_of(object: &str) -> Option<u64> {
    let hex = |digits: &str| u64::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 16);
    match Vec::from_iter(object.split('/'))[..] {
        [owner, "files", backup, number] => {
            hex(backup).and(number.parse::<u32>().ok()).and(hex(owner))
        }
        _ => Name::parse(object).map(|name| name.owner),
    }
}

/// The claims that were read so far, and what each owner needs because of them.
#[derive(Default)]
struct ClaimTally {
    /// How far the journals of each claim's backup reach, by the claim's name.
    read: BTreeMap<String, JournalReach>,
    needs: BTreeMap<u64, Needs>,
}

impl ClaimTally {
    fn add(&mut self, name: &ClaimName, held: LiveObjects) {
        self.read.insert(name.text.clone(), JournalReach::of(&held.last_entries));
        self.needs.entry(name.owner).or_default().add(name, held);
    }

    /// Reads the claims that weren't read yet, until two listings in a row are equal. Returns the
    /// names of all claims.
    fn complete(&mut self, bucket: &mut dyn Claims) -> Result<Vec<ClaimName>, Halt> {
        let mut names = bucket.list()?;
        for _ in 0..LISTINGS_MAX {
            for name in &names {
                if !self.read.contains_key(&name.text)
                    && let Some(held) = bucket.read(name)?
                {
                    self.add(name, held);
                }
            }
            let before = std::mem::replace(&mut names, bucket.list()?);
            if before == names && names.iter().all(|name| self.read.contains_key(&name.text)) {
                return Ok(names);
            }
        }
        Err(Halt(format!("the claims in {bucket} keep changing: try again")))
    }
}

/// A summary of all claims in a bucket, for `hutong bucket status`.
pub struct Inventory {
    /// The names of the claims, oldest first.
    pub names: Vec<ClaimName>,
    /// The objects that each owner's claims hold.
    pub needs: BTreeMap<u64, Needs>,
    /// How far the journals of each claim's backup reach, by the claim's name.
    progress: BTreeMap<String, JournalReach>,
}

impl Inventory {
    /// Reads each claim of each owner once.
    ///
    /// # Errors
    /// If a claim can't be read, or the claims keep changing.
    pub fn read(bucket: &mut dyn Claims) -> Result<Inventory, Halt> {
        let mut tally = ClaimTally::default();
        let names = tally.complete(bucket)?;
        Ok(Inventory { names, needs: tally.needs, progress: tally.read })
    }

    /// The backup of this owner that a restore would take.
    pub fn newest_backup(&self, owner: u64) -> Option<&ClaimName> {
        let mut ranker = Ranker::new(&self.names);
        for name in self.names.iter().filter(|name| name.is_backup() && name.owner == owner) {
            ranker.add_readable(name, self.progress[&name.text]);
        }
        ranker.finish().readable.first().copied()
    }
}

/// Fails if the claims in the bucket show that a second cluster uses this owner. `own` is the claim
/// that this cluster has just written.
///
/// A cluster on a copy of the data directories has the same owner, and would delete the packs of
/// the original while the original is down. Two different packs under one number prove that there
/// is a copy. That proof is recorded in the bucket, since it vanishes when either pack is dropped.
///
/// `before` has the claims that were listed before the shards were asked for `own`. Only these are
/// suspect if their object numbers are ahead of `own`. A later claim may be ahead because another
/// node has begun to lead group 0 during the backup.
pub fn check_alone(
    bucket: &mut dyn Claims,
    owner: u64,
    own: &LiveObjects,
    before: &[ClaimName],
) -> Result<(), Halt> {
    let all = bucket.list()?;
    let mut is_behind = false;
    let mut has_copy = is_split(&all, owner);
    for name in since_adoption(&all, owner).filter(|name| name.kind == ClaimKind::Cluster) {
        if has_copy {
            break;
        }
        let gone = Halt(format!("another collector is at work in {bucket}"));
        let other = bucket.read(name)?.ok_or(gone)?;
        let is_earlier = before.iter().any(|earlier| earlier.text == name.text);
        is_behind |= is_earlier && other.is_ahead_of(own);
        if other.contradicts(own) {
            bucket.note_split(owner)?;
            has_copy = true;
        }
    }
    if !has_copy && !is_behind {
        return Ok(());
    }
    Err(Halt(format!(
        "a copy of this cluster's data directories, or their original, has written to {bucket}, so \
         nothing is deleted there. Once the other one is gone for good, and the records that only \
         it has may be deleted, run 'hutong bucket adopt {bucket} {owner:016x} --by {owner:016x}'"
    )))
}

/// Deletes the claims that are older than `own` by more than `grace_ms`, and then the objects that
/// no claim holds. Only claims and objects of the owner of `own`, and of the owners that it has
/// adopted, are deleted. `own` is a claim that was just written, and `objects` were just listed.
///
/// The settings `grace_ms` and `backs_up` must have been current at some moment after `own` was
/// written (`BucketFacts::confirmed_after`). A claim's age is measured up to `own`. So if an
/// operator raises the grace time, every claim that was within the old one at that moment is safe.
///
/// Packs can't be restored without a backup. So the newest intact automatic backup always stays,
/// unless automatic backups are off (`backs_up` is false) and the cluster has no pack.
///
/// # Errors
/// If a claim that hasn't expired can't be read. Only expired claims are deleted in that case.
pub fn collect(
    bucket: &mut dyn Claims,
    own: &ClaimName,
    objects: &Objects,
    grace_ms: i64,
    backs_up: bool,
) -> Result<(), Halt> {
    let mut tally = expire(bucket, own, objects, grace_ms, backs_up)?;
    let names = tally.complete(bucket)?;
    // A listing that lacks the claim that was just written may lack other claims, too.
    if names.iter().all(|name| name.text != own.text) {
        return Err(Halt(format!(
            "{bucket} doesn't list {}, so nothing is deleted there",
            own.object()
        )));
    }
    let family = family(&names, own.owner);
    let is_garbage = |object: &&String| {
        owner_of(object).is_some_and(|owner| family.contains(&owner))
            && !tally.needs.values().any(|needs| needs.has(object))
    };
    objects.keys().filter(is_garbage).try_for_each(|object| bucket.delete(object))
}

/// Deletes the expired claims. Returns the claims that it has read and that haven't expired, so
/// that the caller needn't read them again.
fn expire(
    bucket: &mut dyn Claims,
    newest: &ClaimName,
    objects: &Objects,
    grace_ms: i64,
    backs_up: bool,
) -> Result<ClaimTally, Halt> {
    let mut all = bucket.list()?;
    let mut tally = ClaimTally::default();
    let family = family(&all, newest.owner);
    all.retain(|name| family.contains(&name.owner));
    let Some(newest) = all.iter().find(|name| name.text == newest.text) else { return Ok(tally) };
    let is_old = |name: &ClaimName| {
        let kept_ms = match name.kind {
            ClaimKind::Cluster | ClaimKind::Attempt | ClaimKind::Automatic | ClaimKind::Split => {
                grace_ms
            }
            ClaimKind::Begun => grace_ms.max(BEGUN_MS_MIN),
            ClaimKind::Backup | ClaimKind::Adoption | ClaimKind::Unknown => return false,
        };
        newest.stored_at_ms - name.stored_at_ms > kept_ms
    };
    let mut spared = Vec::new();
    if backs_up || bucket.read(newest)?.is_none_or(|held| !held.spans.is_empty()) {
        let is_automatic = |name: &ClaimName| name.kind == ClaimKind::Automatic;
        let ranking = backups::rank(bucket, &all, is_automatic, |name, held| {
            if !is_old(name) {
                tally.add(name, held);
            }
        })?;
        spared = backups_to_spare(bucket, &ranking, objects)?;
    }
    for name in all.iter().filter(|name| is_old(name) && !spared.contains(name)) {
        bucket.delete(&name.object())?;
    }
    Ok(tally)
}

/// How many of a backup's objects are in the bucket, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Completeness {
    LacksParts,
    LacksPacks,
    Whole,
}

impl Completeness {
    fn of(backup: &LiveObjects, objects: &Objects) -> Completeness {
        if !backup.has_parts(objects) {
            Completeness::LacksParts
        } else if backup.missing_packs(objects).next().is_some() {
            Completeness::LacksPacks
        } else {
            Completeness::Whole
        }
    }
}

/// The backups that stay however old they are: the newest one, the newest one with all its parts,
/// and the newest one with all its parts and packs. A backup whose claim is unreadable may be any
/// of these three, so it stays too, unless a backup that lacks nothing has a later date.
fn backups_to_spare(
    bucket: &mut dyn Claims,
    ranking: &Ranking<'_>,
    objects: &Objects,
) -> Result<Vec<ClaimName>, Halt> {
    let mut spared = Vec::new();
    let mut best = None;
    let mut newest_whole = None;
    for &name in &ranking.readable {
        let Some(held) = bucket.read(name)? else { continue };
        let completeness = Completeness::of(&held, objects);
        if best.is_none_or(|best| best < completeness) {
            best = Some(completeness);
            spared.push(name.clone());
        }
        if completeness == Completeness::Whole {
            newest_whole = Some(name);
            break;
        }
    }
    for Unreadable { name, .. } in &ranking.unreadable {
        if newest_whole.is_none_or(|whole| !ranking.seems_older(name, whole)) {
            spared.push(name.clone());
        }
    }
    Ok(spared)
}

#[cfg(test)]
mod tests;
