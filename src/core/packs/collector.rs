//! Deletes the objects that no claim holds.
//!
//! The objects are listed before the claims. Each object is written after a claim that holds it,
//! and a claim only goes when its successor is there. So a listing of claims that is twice the same
//! holds every listed object that still counts.

use std::collections::BTreeMap;

use crate::packs::Name;
use crate::packs::backups::{self, Progress, Ranker, Ranking};
use crate::packs::claim_names::{ClaimKind, ClaimName, family, is_split, since_adoption};
use crate::packs::claims::{Claims, Halt, Holdings, Needs, Objects};

/// How often the claims are listed, until they are twice the same.
const LISTINGS_MAX: usize = 10;

/// A command's backup may take this long, however short the grace time is. The cluster's own needs
/// no such time, since its thread only collects afterwards.
const BEGUN_MS_MIN: i64 = 86_400_000;

/// The owner of an object, if it has the name of a pack, an index or a part.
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
struct Tally {
    /// How far the journals of each claim's backup reach, by the claim's name.
    read: BTreeMap<String, Progress>,
    needs: BTreeMap<u64, Needs>,
}

impl Tally {
    fn add(&mut self, name: &ClaimName, held: Holdings) {
        self.read.insert(name.text.clone(), Progress::of(&held.last_entries));
        self.needs.entry(name.owner).or_default().add(name, held);
    }

    /// Reads all other claims, and returns the names of all.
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
    progress: BTreeMap<String, Progress>,
}

impl Inventory {
    /// Reads each claim of each owner once.
    ///
    /// # Errors
    /// If a claim can't be read, or the claims keep changing.
    pub fn read(bucket: &mut dyn Claims) -> Result<Inventory, Halt> {
        let mut tally = Tally::default();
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

/// Fails unless the owner's other claims can be of the cluster that has just written `own`.
///
/// A copy of data directories has the same owner, and would delete the packs of its original while
/// that is down. A proof of that is noted in the bucket, since it goes when either drops the pack.
///
/// `before` was listed before the shards were asked for `own`. A claim that came later may be ahead
/// of it, since another node may have begun to lead group 0 during the backup.
pub fn check_alone(
    bucket: &mut dyn Claims,
    owner: u64,
    own: &Holdings,
    before: &[ClaimName],
) -> Result<(), Halt> {
    let (all, mut is_behind) = (bucket.list()?, false);
    let mut has_copy = is_split(&all, owner);
    for name in since_adoption(&all, owner).filter(|name| name.kind == ClaimKind::Cluster) {
        if has_copy {
            break;
        }
        let gone = Halt(format!("another collector is at work in {bucket}"));
        let other = bucket.read(name)?.ok_or(gone)?;
        is_behind |= other.is_ahead_of(own) && before.iter().any(|it| it.text == name.text);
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

/// Removes the claims that are older than `own` by the grace time, and then the garbage. It keeps
/// to the owner of `own` and those that it has taken over. `own` is a claim that was just written,
/// and `objects` were just listed.
///
/// Packs can't be read without a backup. So the newest whole automatic backup stays, unless
/// `backs_up` is off and the cluster has no pack.
///
/// # Errors
/// If a claim that stays can't be read. Only expired claims are deleted then.
pub fn collect(
    bucket: &mut dyn Claims,
    own: &ClaimName,
    objects: &Objects,
    grace_ms: i64,
    backs_up: bool,
) -> Result<(), Halt> {
    let mut tally = expire(bucket, own, objects, grace_ms, backs_up)?;
    let names = tally.complete(bucket)?;
    // A listing that lacks this claim may lack others.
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

/// Removes the old claims. Returns those that it has read and that stay, so that they needn't be
/// read again.
fn expire(
    bucket: &mut dyn Claims,
    newest: &ClaimName,
    objects: &Objects,
    grace_ms: i64,
    backs_up: bool,
) -> Result<Tally, Halt> {
    let (mut all, mut tally) = (bucket.list()?, Tally::default());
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
    let mut last = Vec::new();
    if backs_up || bucket.read(newest)?.is_none_or(|held| !held.spans.is_empty()) {
        let is_automatic = |name: &ClaimName| name.kind == ClaimKind::Automatic;
        let ranking = backups::rank(bucket, &all, is_automatic, |name, held| {
            if !is_old(name) {
                tally.add(name, held);
            }
        })?;
        last = last_backups(bucket, &ranking, objects)?;
    }
    let mut expired = all.iter().filter(|name| is_old(name) && !last.contains(name));
    expired.try_for_each(|name| bucket.delete(&name.object())).map(|()| tally)
}

/// The newest backup, the newest with all its parts, and the newest with its packs, too. An
/// unreadable one may be any of these, unless a whole one has a later date.
fn last_backups(
    bucket: &mut dyn Claims,
    ranking: &Ranking<'_>,
    objects: &Objects,
) -> Result<Vec<ClaimName>, Halt> {
    let (mut last, mut best, mut whole) = (Vec::new(), None, None);
    for &name in &ranking.readable {
        let Some(held) = bucket.read(name)? else { continue };
        let has_parts = held.has_parts(objects);
        let is_whole = has_parts && held.missing_packs(objects).next().is_none();
        if best < Some((has_parts, is_whole)) {
            best = Some((has_parts, is_whole));
            last.push(name.clone());
        }
        if is_whole {
            whole = Some(name);
            break;
        }
    }
    let unreadable = ranking.unreadable.iter().map(|unreadable| unreadable.name.clone());
    last.extend(
        unreadable.filter(|name| whole.is_none_or(|whole| !ranking.seems_older(name, whole))),
    );
    Ok(last)
}

#[cfg(test)]
mod tests;
