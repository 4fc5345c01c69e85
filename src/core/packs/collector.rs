//! Deletes the objects that no claim holds.
//!
//! The objects are listed before the claims. Each object is written after a claim that holds it,
//! and a claim only goes when its successor is there. So a listing of claims that is twice the same
//! holds every listed object that still counts.

use std::collections::{BTreeMap, BTreeSet};

use crate::packs::claim_names::{ClaimKind, ClaimName, family, since_adoption};
use crate::packs::claims::{Claims, Halt, Holdings, Needs, Objects};
use crate::packs::{Name, backups};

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

/// Reads the claims of all owners. Returns their names, and what each owner needs.
pub fn needs(bucket: &mut dyn Claims) -> Result<(Vec<ClaimName>, BTreeMap<u64, Needs>), Halt> {
    let (mut read, mut needs) = (BTreeSet::new(), BTreeMap::<u64, Needs>::new());
    let mut names = bucket.list()?;
    for _ in 0..LISTINGS_MAX {
        for name in &names {
            if !read.contains(&name.text)
                && let Some(held) = bucket.read(name)?
            {
                needs.entry(name.owner).or_default().add(name, held);
                read.insert(name.text.clone());
            }
        }
        let before = std::mem::replace(&mut names, bucket.list()?);
        if before == names && names.iter().all(|name| read.contains(&name.text)) {
            return Ok((names, needs));
        }
    }
    Err(Halt(format!("the claims in {bucket} keep changing: try again")))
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
    let mut is_split = since_adoption(&all, owner).any(|name| name.kind == ClaimKind::Split);
    for name in since_adoption(&all, owner).filter(|name| name.kind == ClaimKind::Cluster) {
        if is_split {
            break;
        }
        let gone = Halt(format!("another collector is at work in {bucket}"));
        let other = bucket.read(name)?.ok_or(gone)?;
        is_behind |= other.is_ahead_of(own) && before.iter().any(|it| it.text == name.text);
        if other.contradicts(own) {
            bucket.note_split(owner)?;
            is_split = true;
        }
    }
    if !is_split && !is_behind {
        return Ok(());
    }
    Err(Halt(format!(
        "a copy of this cluster's data directories, or their original, has written to {bucket}, so \
         nothing is deleted there. Once the other one is gone for good, and the records that only \
         it has may be deleted, run 'hutong bucket adopt {bucket} {owner:016x} --by {owner:016x}'"
    )))
}

/// Removes the claims of an owner that are older than its `newest` by the grace time. `objects`
/// were just listed.
///
/// Packs can't be read without a backup. So the newest whole automatic backup stays, unless
/// `backs_up` is off and the cluster has no pack.
pub fn expire(
    bucket: &mut dyn Claims,
    newest: &ClaimName,
    objects: &Objects,
    grace_ms: i64,
    backs_up: bool,
) -> Result<(), Halt> {
    let mut all = bucket.list()?;
    let family = family(&all, newest.owner);
    all.retain(|name| family.contains(&name.owner));
    let Some(newest) = all.iter().find(|name| name.text == newest.text) else { return Ok(()) };
    let keeps_last = backs_up || bucket.read(newest)?.is_none_or(|held| !held.spans.is_empty());
    let last = if keeps_last { last_backups(bucket, &all, objects)? } else { Vec::new() };
    for name in all.iter().filter(|name| !last.contains(name)) {
        let kept_ms = match name.kind {
            ClaimKind::Cluster | ClaimKind::Attempt | ClaimKind::Automatic | ClaimKind::Split => {
                grace_ms
            }
            ClaimKind::Begun => grace_ms.max(BEGUN_MS_MIN),
            ClaimKind::Backup | ClaimKind::Adoption | ClaimKind::Unknown => continue,
        };
        if newest.stored_at_ms - name.stored_at_ms > kept_ms {
            bucket.delete(&name.object())?;
        }
    }
    Ok(())
}

/// The newest automatic backup, the newest with all its parts, and the newest with its packs, too.
fn last_backups<'a>(
    bucket: &mut dyn Claims,
    all: &'a [ClaimName],
    objects: &Objects,
) -> Result<Vec<&'a ClaimName>, Halt> {
    let (mut last, mut best) = (Vec::new(), None);
    for name in backups::newest_first(bucket, all, |name| name.kind == ClaimKind::Automatic)? {
        let Some(held) = bucket.read(name)? else { continue };
        let has_parts = held.has_parts(objects);
        let is_whole = has_parts && held.missing_packs(objects).next().is_none();
        if best < Some((has_parts, is_whole)) {
            best = Some((has_parts, is_whole));
            last.push(name);
        }
        if is_whole {
            break;
        }
    }
    Ok(last)
}

/// Deletes the garbage among objects that were just listed, in the folders of the owner of `own`
/// and of those that it has taken over. `own` is a claim that was just written.
pub fn collect(bucket: &mut dyn Claims, own: &ClaimName, objects: &Objects) -> Result<(), Halt> {
    let (names, needs) = needs(bucket)?;
    // A listing that lacks this claim may lack others.
    if names.iter().all(|name| name.text != own.text) {
        return Err(Halt(format!(
            "{bucket} doesn't list {}, so nothing is deleted there",
            own.object()
        )));
    }
    let family = family(&names, own.owner);
    let ours =
        objects.keys().filter(|it| owner_of(it).is_some_and(|owner| family.contains(&owner)));
    ours.filter(|it| !needs.values().any(|needs| needs.has(it)))
        .try_for_each(|it| bucket.delete(it))
}

#[cfg(test)]
mod tests;
