//! Finds out what an adoption would delete, and whether that may be the last copy of records.
//!
//! In an *adoption*, a running cluster (the *heir*) takes over the objects of a cluster that is
//! *gone*. The heir's garbage collector then deletes all of them that the heir doesn't need. That
//! is only safe if the heir has had the other cluster's records, which `ancestry` tries to prove.
//! Without such a proof there is an *objection*, and only an operator can overrule it.

use std::collections::{BTreeMap, BTreeSet};

use crate::packs::Name;
use crate::packs::ancestry::{Ancestry, offsets_behind};
pub use crate::packs::ancestry::{Backups, KeptRecords};
use crate::packs::backups::{Ranker, Ranking};
use crate::packs::claim_names::{ALIVE_MS, ClaimKind, ClaimName, family, is_split, since_adoption};
use crate::packs::claims::{ClaimReading, Claims, Halt, Held, Needs, Objects};
use crate::packs::collector::owner_of;

/// A forecast of what is deleted if one cluster takes over the objects of another one.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    /// The number of automatic backups that would expire after the adoption.
    pub backups: usize,
    /// The number of objects that would be deleted, since no remaining claim holds them.
    pub objects: usize,
    /// The total size of the objects that would be deleted.
    pub bytes: u64,
    pub objection: Option<Objection>,
}

/// Why an adoption may delete the last copy of records.
#[derive(Debug, PartialEq, Eq)]
pub enum Objection {
    /// The newest backup of the adopted cluster has records that the adopting cluster can't be
    /// shown to have had. `offsets` has their number for each topic.
    Lacks { offsets: BTreeMap<String, u64>, heir_has_backup: bool },
    /// The adopted cluster has this many packs that are newer than the last backup from which both
    /// clusters descend, and that the adopting cluster doesn't hold.
    LaterPacks(usize),
    /// No pack and no backup shows that the two clusters have a common past.
    Stranger,
    /// The two clusters can't be compared, for example because the newest backup can't be read. The
    /// text says why.
    Doubt(String),
}

/// Finds out what would be deleted if the owner `heir` adopted the owner `gone`, and changes
/// nothing. `objects` is a listing of the bucket that was just made.
///
/// # Errors
/// If either owner is unknown, `gone` may still be running, or the bucket is unreachable.
pub fn examine(
    bucket: &mut dyn Backups,
    objects: &Objects,
    gone: u64,
    heir: u64,
) -> Result<Adoption, Halt> {
    let all = bucket.claims().list()?;
    check_silent(bucket.claims(), &all, gone, heir)?;
    let evidence = Evidence::read(bucket.claims(), &all, gone, heir)?;
    let expiring =
        all.iter().filter(|name| name.is_backup() && !is_lasting(name, &evidence.adopted));
    let mut found = Adoption { backups: expiring.count(), ..Adoption::default() };
    let collected = &evidence.adopted | &family(&all, heir);
    for (object, bytes) in objects {
        let is_collected =
            owner_of(object).is_some_and(|owner| owner != heir && collected.contains(&owner));
        if is_collected && !evidence.lasting_needs.has(object) {
            found.objects += 1;
            found.bytes += bytes;
        }
    }
    found.objection = match evidence.objection(bucket, objects, found.objects) {
        Ok(objection) => objection,
        Err(Halt(why)) => Some(Objection::Doubt(why)),
    };
    Ok(found)
}

/// Whether a claim stays when the owners in `adopted` are taken over by another cluster.
fn is_lasting(name: &ClaimName, adopted: &BTreeSet<u64>) -> bool {
    !adopted.contains(&name.owner) || matches!(name.kind, ClaimKind::Backup | ClaimKind::Unknown)
}

/// The facts that one reading of all claims in a bucket gives about a planned adoption.
struct Evidence<'a> {
    gone: u64,
    /// The owners that would be taken over: `gone`, and the owners that it has adopted itself.
    adopted: BTreeSet<u64>,
    /// The backups of the owners that would be taken over, the newest first.
    ranking: Ranking<'a>,
    ancestry: Ancestry<'a>,
    /// The objects that are held by the claims which would stay after the adoption.
    lasting_needs: Needs,
    /// The objects that are held by the claims of the adopting cluster.
    heir_needs: Needs,
    /// Whether the adopting cluster holds a pack that the owner `gone` has uploaded.
    has_inherited: bool,
}

impl<'a> Evidence<'a> {
    fn read(
        bucket: &mut dyn Claims,
        all: &'a [ClaimName],
        gone: u64,
        heir: u64,
    ) -> Result<Evidence<'a>, Halt> {
        let mut adopted = family(all, gone);
        adopted.remove(&heir);
        let mut ranker = Ranker::new(all);
        let mut ancestry = Ancestry { all, heir, last_entries: BTreeMap::new() };
        let mut lasting_needs = Needs::default();
        let mut heir_needs = Needs::default();
        let mut has_inherited = false;
        for name in all {
            let reading = bucket.try_read(name)?;
            // Manual backups are ranked too, since they only stay until the adopting cluster's own
            // manual backups replace them.
            if name.is_backup() && adopted.contains(&name.owner) {
                ranker.add(name, &reading);
            }
            // Skipping an unreadable claim errs on the safe side: more objects seem to be deleted,
            // and the adopting cluster has less proof of its descent.
            let ClaimReading::Held(held) = reading else { continue };
            if name.is_backup() && !held.last_entries.is_empty() {
                ancestry.last_entries.insert(&name.text, held.last_entries.clone());
            }
            if name.owner == heir {
                has_inherited |= held.spans.iter().any(|(_, span)| span.owner == gone);
                heir_needs.add(name, held.clone());
            }
            if is_lasting(name, &adopted) {
                lasting_needs.add(name, held);
            }
        }
        let ranking = ranker.finish();
        Ok(Evidence { gone, adopted, ranking, ancestry, lasting_needs, heir_needs, has_inherited })
    }

    /// Searches for a reason why the adoption may delete the last copy of records. Fails if the two
    /// clusters can't be compared.
    fn objection(
        &self,
        bucket: &mut dyn Backups,
        objects: &Objects,
        objects_to_delete: usize,
    ) -> Result<Option<Objection>, Halt> {
        if let Some(unreadable) = self.ranking.doubt() {
            return Err(Halt(unreadable.why.clone()));
        }
        let mut common = None;
        if let Some(newest) = self.ranking.readable.first() {
            common = self.ancestry.common_backup(bucket, newest)?;
            let offsets = offsets_behind(bucket, common, newest)?;
            if !offsets.is_empty() {
                let heir_has_backup = !self.ancestry.backups_of(self.ancestry.heir).is_empty();
                return Ok(Some(Objection::Lacks { offsets, heir_has_backup }));
            }
        }
        let gone_needs = last_needs(bucket.claims(), self.ancestry.all, self.gone)?;
        let common_needs = needs_of(bucket.claims(), common)?;
        let later_packs = objects.keys().filter(|object| {
            Name::parse(object).is_some_and(|pack| self.adopted.contains(&pack.owner))
                && gone_needs.has(object)
                && !common_needs.has(object)
                && !self.heir_needs.has(object)
        });
        let is_stranger = common.is_none() && !self.has_inherited && objects_to_delete > 0;
        Ok(match later_packs.count() {
            0 => is_stranger.then_some(Objection::Stranger),
            count => Some(Objection::LaterPacks(count)),
        })
    }
}

/// Counts the packs that are at risk if an owner adopts itself after two clusters have used it.
/// These are the packs that earlier claims hold, and the owner's last claim doesn't. Returns 0 if
/// nothing shows that there was a second cluster.
///
/// # Errors
/// If a claim of the owner can't be read.
pub fn packs_of_copy(
    bucket: &mut dyn Claims,
    objects: &Objects,
    owner: u64,
) -> Result<usize, Halt> {
    let all = bucket.list()?;
    let mut has_copy = is_split(&all, owner);
    let own = since_adoption(&all, owner).filter(|name| name.kind == ClaimKind::Cluster);
    let mut own = Vec::from_iter(own);
    own.sort_by_key(|name| name.stored_at_ms);
    let Some(last_name) = own.pop() else { return Ok(0) };
    let Some(last) = bucket.read(last_name)? else { return Ok(0) };
    let mut earlier = Held::default();
    for name in own {
        let Some(held) = bucket.read(name)? else { continue };
        has_copy |= held.is_ahead_of(&last) || held.contradicts(&last);
        held.spans.iter().for_each(|(group, span)| earlier.add(*group, *span));
    }
    if !has_copy {
        return Ok(0);
    }
    let kept = BTreeSet::from_iter(last.packs());
    let only_earlier = earlier.names().filter(|pack| !kept.contains(pack));
    Ok(only_earlier.filter(|pack| objects.contains_key(&pack.to_string())).count())
}

/// Fails if the cluster `gone` may still be running. It is taken to have stopped once `heir` has
/// written a claim at least an hour after the last claim of `gone`.
fn check_silent(bucket: &dyn Claims, all: &[ClaimName], gone: u64, heir: u64) -> Result<(), Halt> {
    let last_heard = |owner: u64| {
        let own = all.iter().filter(|name| name.owner == owner);
        own.map(|name| name.stored_at_ms).max().ok_or_else(|| {
            Halt(format!("{bucket} has no owner {owner:016x}: see 'hutong bucket status'"))
        })
    };
    if last_heard(heir)? - last_heard(gone)? < ALIVE_MS {
        return Err(Halt(format!(
            "{gone:016x} may still run: try again when {heir:016x} has written a claim an hour \
             after its last one"
        )));
    }
    Ok(())
}

/// The packs that a cluster held in its last readable claim, and all packs that it may have added
/// later. Fails if it has claims, and none of them can be read.
fn last_needs(bucket: &mut dyn Claims, all: &[ClaimName], owner: u64) -> Result<Needs, Halt> {
    let own = all.iter().filter(|name| name.owner == owner && name.kind == ClaimKind::Cluster);
    let mut own = Vec::from_iter(own);
    let mut needs = Needs::default();
    own.sort_by_key(|name| name.stored_at_ms);
    let mut doubt = None;
    for name in own.into_iter().rev() {
        match bucket.try_read(name)? {
            ClaimReading::Held(held) => {
                needs.add(name, held);
                return Ok(needs);
            }
            ClaimReading::Unreadable(why) => doubt = Some(Halt(why)),
            ClaimReading::Gone => {}
        }
    }
    doubt.map_or(Ok(needs), Err)
}

/// The objects that one backup holds. The result is empty if there is no such backup.
fn needs_of(bucket: &mut dyn Claims, backup: Option<&ClaimName>) -> Result<Needs, Halt> {
    let mut needs = Needs::default();
    if let Some(name) = backup
        && let Some(held) = bucket.read(name)?
    {
        needs.add(name, held);
    }
    Ok(needs)
}
