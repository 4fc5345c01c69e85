//! Deletes the objects that no claim holds.
//!
//! The objects are listed before the claims. Each object is written after a claim that holds it,
//! and a claim only goes when its successor is there. So a listing of claims that is twice the same
//! holds every listed object that still counts.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};

use crate::bucket::claims::{
    self, ATTEMPT, AUTOMATIC, BEGUN, CLUSTER, Claim, ClaimName, Needs, Objects, SPLIT,
};
use hutong_bucket::{Bucket, Failure};
use hutong_core::packs::Name;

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

/// Lists the packs, indexes and parts. Whatever else lies in the bucket is left alone.
pub fn objects(bucket: &Bucket) -> Result<Objects> {
    let all = bucket.list("")?.into_iter().filter(|it| owner_of(&it.name).is_some());
    Ok(all.map(|it| (it.name, it.bytes)).collect())
}

/// Reads the claims of all owners. Returns their names, and what each owner needs.
pub fn needs(bucket: &Bucket) -> Result<(Vec<ClaimName>, BTreeMap<u64, Needs>)> {
    let (mut read, mut needs) = (BTreeSet::new(), BTreeMap::<u64, Needs>::new());
    let mut names = claims::list(bucket)?;
    for _ in 0..LISTINGS_MAX {
        for name in &names {
            match (!read.contains(&name.text)).then(|| name.read(bucket)) {
                None => {}
                Some(Err(error)) if matches!(error.downcast_ref(), Some(Failure::Missing(_))) => {
                    continue;
                }
                Some(claim) => needs.entry(name.owner).or_default().add(name, &claim?),
            }
            read.insert(name.text.clone());
        }
        let before = std::mem::replace(&mut names, claims::list(bucket)?);
        if before == names && names.iter().all(|name| read.contains(&name.text)) {
            return Ok((names, needs));
        }
    }
    bail!("the claims in {bucket} keep changing: try again")
}

/// Fails unless the owner's other claims can be of the cluster that has just written `own`.
///
/// A copy of data directories has the same owner, and would delete the packs of its original while
/// that is down. A proof of that is noted in the bucket, since it goes when either drops the pack.
///
/// `before` was listed before the shards were asked for `own`. A claim that came later may be ahead
/// of it, since another node may have begun to lead group 0 during the backup.
pub(crate) fn check_alone(
    bucket: &Bucket,
    owner: u64,
    own: &Claim,
    before: &[ClaimName],
) -> Result<()> {
    let (all, mut is_behind) = (claims::list(bucket)?, false);
    let mut is_split = claims::since_adoption(&all, owner).any(|name| name.kind == SPLIT);
    for name in claims::since_adoption(&all, owner).filter(|name| name.kind == CLUSTER) {
        let Some(other) = (!is_split).then(|| name.read(bucket)).transpose()? else { break };
        is_behind |= other.is_ahead_of(own) && before.iter().any(|it| it.text == name.text);
        if other.contradicts(own) {
            ClaimName::new(owner, SPLIT)?.write(bucket, &Claim::default())?;
            is_split = true;
        }
    }
    ensure!(
        !is_split && !is_behind,
        "a copy of this cluster's data directories, or their original, has written to {bucket}, so \
         nothing is deleted there. Once the other one is gone for good, run 'hutong bucket adopt \
         {bucket} {owner:016x} --by {owner:016x}'"
    );
    Ok(())
}

/// Removes the claims of an owner that are older than its `newest` by the grace time. The last
/// automatic backup stays if it `keeps_last`, since later ones may have failed.
pub(crate) fn expire(
    bucket: &Bucket,
    newest: &ClaimName,
    grace_ms: i64,
    keeps_last: bool,
) -> Result<()> {
    let mut all = claims::list(bucket)?;
    let family = claims::family(&all, newest.owner);
    all.retain(|name| family.contains(&name.owner));
    let Some(newest) = all.iter().find(|name| name.text == newest.text) else { return Ok(()) };
    let automatic = all.iter().filter(|name| name.kind == AUTOMATIC && keeps_last);
    let last = automatic.max_by_key(|name| (name.owner == newest.owner, name.stored_at_ms));
    for name in all.iter().filter(|name| Some(*name) != last) {
        let kept_ms = match name.kind.as_str() {
            CLUSTER | ATTEMPT | AUTOMATIC | SPLIT => grace_ms,
            BEGUN => grace_ms.max(BEGUN_MS_MIN),
            _ => continue,
        };
        if newest.stored_at_ms - name.stored_at_ms > kept_ms {
            bucket.delete(&name.object())?;
        }
    }
    Ok(())
}

/// Deletes the garbage among objects that were just listed, in the folders of the owner of `own`
/// and of those that it has taken over. `own` is a claim that was just written.
pub(crate) fn collect(bucket: &Bucket, own: &ClaimName, objects: &Objects) -> Result<()> {
    let (names, needs) = needs(bucket)?;
    // A listing that lacks this claim may lack others.
    if names.iter().all(|name| name.text != own.text) {
        bail!("{bucket} doesn't list {}, so nothing is deleted there", own.object());
    }
    let family = claims::family(&names, own.owner);
    let ours =
        objects.keys().filter(|it| owner_of(it).is_some_and(|owner| family.contains(&owner)));
    Ok(ours
        .filter(|it| !needs.values().any(|needs| needs.has(it)))
        .try_for_each(|it| bucket.delete(it))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_bucket::{Address, Options};

    #[test]
    fn only_an_earlier_claim_with_a_higher_number_is_that_of_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let address = format!("file://{}", dir.path().display());
        let bucket = Bucket::open(&Address::parse(&address, &Options::default()).unwrap()).unwrap();
        let write = |next| {
            let mut claim = Claim::default();
            claim.next = Some([(1, next)].into());
            ClaimName::new(7, CLUSTER).unwrap().write(&bucket, &claim).unwrap();
            claim
        };
        write(4);
        let (before, own) = (claims::list(&bucket).unwrap(), write(5));
        write(6);
        check_alone(&bucket, 7, &own, &before).unwrap();

        let (before, own) = (claims::list(&bucket).unwrap(), write(5));
        let refusal = check_alone(&bucket, 7, &own, &before).unwrap_err();
        assert!(refusal.to_string().contains("a copy of this cluster"), "{refusal}");
    }
}
