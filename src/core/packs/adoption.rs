//! Finds out what is deleted if one owner takes another over, and whether that may be the last copy
//! of records.
//!
//! Offsets and terms prove nothing: two restores of one backup write other records under the same
//! ones. But each entry of a journal has the checksum of the entry before it. So a cluster has had
//! all records of a backup if its journals go on from that backup's last entries, whatever it has
//! deleted since. The heir's own backups show that, for as long as one has that part of the
//! journals. Without this proof, an adoption is objected to.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::packs::Name;
use crate::packs::backups::{Progress, Ranker};
use crate::packs::claim_names::{ALIVE_MS, ClaimKind, ClaimName, family, is_split, since_adoption};
use crate::packs::claims::{Claims, Halt, Held, LastEntries, Needs, Objects, Reading};
use crate::packs::collector::owner_of;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{Chain, Offset};

/// A bucket whose backups can be looked into.
pub trait Backups {
    /// The claims in the same bucket.
    fn claims(&mut self) -> &mut dyn Claims;

    /// Whether a backup's journal goes on from this entry. `None` if it has no entry at that place.
    fn continues(
        &mut self,
        backup: &ClaimName,
        group: RaftGroupId,
        entry: Chain,
    ) -> Result<Option<bool>, Halt>;

    /// The records of each partition in a backup.
    fn records(&mut self, backup: &ClaimName) -> Result<Vec<KeptRecords>, Halt>;
}

/// The records that a backup has of one partition.
#[derive(Clone, Debug)]
pub struct KeptRecords {
    pub key: PartitionKey,
    pub topic: String,
    pub offsets: Range<Offset>,
}

/// The result of an adoption, before it is made.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    /// How many automatic backups expire then.
    pub backups: usize,
    /// The objects that no other claim holds, and their size.
    pub objects: usize,
    pub bytes: u64,
    pub objection: Option<Objection>,
}

/// Why an adoption may delete the last copy of records.
#[derive(Debug, PartialEq, Eq)]
pub enum Objection {
    /// The heir can't be shown to have had so many offsets of each topic in the newest backup.
    Lacks { offsets: BTreeMap<String, u64>, heir_has_backup: bool },
    /// So many packs came after the last backup that the heir descends from.
    LaterPacks(usize),
    /// Nothing shows that both have a common past.
    Stranger,
    /// The newest backup isn't known, or can't be read. It holds a sentence.
    Doubt(String),
}

/// Looks at the adoption of `gone` by another owner. `objects` were just listed.
///
/// # Errors
/// If one of them is unknown, `gone` may still run, or the bucket is away.
pub fn examine(
    bucket: &mut dyn Backups,
    objects: &Objects,
    gone: u64,
    heir: u64,
) -> Result<Adoption, Halt> {
    let all = bucket.claims().list()?;
    check_silent(bucket.claims(), &all, gone, heir)?;
    let (mut taken, mut found) = (family(&all, gone), Adoption::default());
    taken.remove(&heir);
    let mut past = Past { all: &all, heir, last_entries: BTreeMap::new() };
    let (mut needs, mut of_heir, mut has_inherited) = (Needs::default(), Needs::default(), false);
    let is_lasting = |name: &ClaimName| {
        !taken.contains(&name.owner) || matches!(name.kind, ClaimKind::Backup | ClaimKind::Unknown)
    };
    let mut ranker = Ranker::new(&all);
    for name in &all {
        let reading = bucket.claims().look_at(name)?;
        // A backup by command counts, too: it only stays until the heir's own ones push it out.
        if name.is_backup() && taken.contains(&name.owner) {
            ranker.add(name, &reading);
        }
        found.backups += usize::from(name.is_backup() && !is_lasting(name));
        // Without an unreadable claim, more objects seem to go, and the heir has less to show.
        let Reading::Held(held) = reading else { continue };
        if name.is_backup() && !held.last_entries.is_empty() {
            past.last_entries.insert(&name.text, held.last_entries.clone());
        }
        if name.owner == heir {
            has_inherited |= held.spans.iter().any(|(_, span)| span.owner == gone);
            of_heir.add(name, held.clone());
        }
        if is_lasting(name) {
            needs.add(name, held);
        }
    }
    let collected = &taken | &family(&all, heir);
    let is_left = |object: &str| {
        owner_of(object).is_some_and(|owner| owner != heir && collected.contains(&owner))
            && !needs.has(object)
    };
    for (_, bytes) in objects.iter().filter(|(object, _)| is_left(object)) {
        (found.objects, found.bytes) = (found.objects + 1, found.bytes + bytes);
    }
    let is_related = has_inherited || found.objects == 0;
    let ranking = ranker.finish();
    let mut objection = || {
        if let Some(unreadable) = ranking.doubt() {
            return Err(Halt(unreadable.why.clone()));
        }
        let mut common = None;
        if let Some(newest) = ranking.readable.first() {
            common = past.common_backup(bucket, newest)?;
            let offsets = offsets_behind(bucket, common, newest)?;
            if !offsets.is_empty() {
                let heir_has_backup = !past.backups_of(heir).is_empty();
                return Ok(Some(Objection::Lacks { offsets, heir_has_backup }));
            }
        }
        let (last, shared) =
            (last_needs(bucket.claims(), &all, gone)?, needs_of(bucket.claims(), common)?);
        let later = objects.keys().filter(|object| {
            Name::parse(object).is_some_and(|pack| taken.contains(&pack.owner))
                && last.has(object)
                && !shared.has(object)
                && !of_heir.has(object)
        });
        Ok(match later.count() {
            0 => (common.is_none() && !is_related).then_some(Objection::Stranger),
            count => Some(Objection::LaterPacks(count)),
        })
    };
    found.objection = objection().unwrap_or_else(|Halt(why)| Some(Objection::Doubt(why)));
    Ok(found)
}

/// Looks at an owner's adoption of itself. If a copy of its data directories has written to the
/// bucket, it returns how many packs only the cluster has that didn't write the last claim.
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
    let (mut own, mut earlier) = (Vec::from_iter(own), Held::default());
    own.sort_by_key(|name| name.stored_at_ms);
    let Some(last) = own.pop().map_or(Ok(None), |name| bucket.read(name))? else { return Ok(0) };
    for name in own {
        let Some(held) = bucket.read(name)? else { continue };
        has_copy |= held.is_ahead_of(&last) || held.contradicts(&last);
        held.spans.iter().for_each(|(group, span)| earlier.add(*group, *span));
    }
    let kept = BTreeSet::from_iter(last.packs());
    let only_earlier = earlier.names().filter(|pack| !kept.contains(pack));
    Ok(only_earlier.filter(|pack| has_copy && objects.contains_key(&pack.to_string())).count())
}

/// Fails unless the heir has written a claim long after the last one of `gone`.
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

/// The backups in a bucket, as evidence of who descends from whom.
struct Past<'a> {
    all: &'a [ClaimName],
    heir: u64,
    /// By the names of the backups that can be read.
    last_entries: BTreeMap<&'a str, LastEntries>,
}

impl<'a> Past<'a> {
    /// Oldest first. Backups from before an owner has adopted itself may be those of a copy.
    fn backups_of(&self, owner: u64) -> Vec<&'a ClaimName> {
        let own = since_adoption(self.all, owner);
        own.filter(|name| self.last_entries.contains_key(name.text.as_str())).collect()
    }

    /// The last backup of any owner from which both the heir and `newest` descend.
    fn common_backup(
        &self,
        bucket: &mut dyn Backups,
        newest: &'a ClaimName,
    ) -> Result<Option<&'a ClaimName>, Halt> {
        if is_split(self.all, newest.owner) {
            return Err(Halt(format!(
                "two clusters have made backups as the owner {:016x}",
                newest.owner
            )));
        }
        let (of_heir, mut of_gone) = (self.backups_of(self.heir), self.backups_of(newest.owner));
        if !of_gone.contains(&newest) {
            of_gone = vec![newest];
        }
        let progress =
            |name: &ClaimName| self.last_entries.get(name.text.as_str()).map(Progress::of);
        let mut candidates =
            Vec::from_iter(self.all.iter().filter(|name| progress(name).is_some()));
        candidates.sort_by_cached_key(|name| progress(name));
        for candidate in candidates.into_iter().rev() {
            if self.descends(bucket, &of_heir, candidate)?
                && self.descends(bucket, &of_gone, candidate)?
            {
                return Ok(Some(candidate));
            }
        }
        Ok(None)
    }

    /// Whether the cluster that has made the backups `own` has had all entries of `ancestor`.
    fn descends(
        &self,
        bucket: &mut dyn Backups,
        own: &[&ClaimName],
        ancestor: &ClaimName,
    ) -> Result<bool, Halt> {
        if own.contains(&ancestor) {
            return Ok(true);
        }
        for (&group, &entry) in &self.last_entries[ancestor.text.as_str()] {
            if !self.has_had(bucket, own, group, entry)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The first of the backups that knows the entry's place in the journal decides.
    fn has_had(
        &self,
        bucket: &mut dyn Backups,
        own: &[&ClaimName],
        group: RaftGroupId,
        entry: Chain,
    ) -> Result<bool, Halt> {
        for backup in own {
            let entries = self.last_entries.get(backup.text.as_str());
            let Some(last) = entries.and_then(|entries| entries.get(&group)) else { continue };
            if last.index == entry.index {
                return Ok((last.term, last.crc) == (entry.term, entry.crc));
            } else if last.index > entry.index
                && let Some(continues) = bucket.continues(backup, group, entry)?
            {
                return Ok(continues);
            }
        }
        Ok(false)
    }
}

/// How many offsets each topic has in `newest` that came after its ancestor `common`.
fn offsets_behind(
    bucket: &mut dyn Backups,
    common: Option<&ClaimName>,
    newest: &ClaimName,
) -> Result<BTreeMap<String, u64>, Halt> {
    let mut counts = BTreeMap::new();
    if common == Some(newest) {
        return Ok(counts);
    }
    let had = common.map_or(Ok(Vec::new()), |common| bucket.records(common))?;
    let ends = BTreeMap::from_iter(had.into_iter().map(|kept| (kept.key, kept.offsets.end)));
    for KeptRecords { key, topic, offsets } in bucket.records(newest)? {
        let first = ends.get(&key).map_or(offsets.start, |end| offsets.start.max(*end));
        if first < offsets.end {
            *counts.entry(topic).or_default() += offsets.end.0.abs_diff(first.0);
        }
    }
    Ok(counts)
}

/// The packs that an owner had at its last claim that can be read, and all that it added later.
fn last_needs(bucket: &mut dyn Claims, all: &[ClaimName], owner: u64) -> Result<Needs, Halt> {
    let own = all.iter().filter(|name| name.owner == owner && name.kind == ClaimKind::Cluster);
    let (mut own, mut needs) = (Vec::from_iter(own), Needs::default());
    own.sort_by_key(|name| name.stored_at_ms);
    let mut doubt = None;
    for name in own.into_iter().rev() {
        match bucket.look_at(name)? {
            Reading::Held(held) => {
                needs.add(name, held);
                return Ok(needs);
            }
            Reading::Unreadable(why) => doubt = Some(Halt(why)),
            Reading::Gone => {}
        }
    }
    doubt.map_or(Ok(needs), Err)
}

fn needs_of(bucket: &mut dyn Claims, backup: Option<&ClaimName>) -> Result<Needs, Halt> {
    let mut needs = Needs::default();
    if let Some(name) = backup
        && let Some(held) = bucket.read(name)?
    {
        needs.add(name, held);
    }
    Ok(needs)
}
