//! Finds out what is deleted if one owner takes another over, and whether it is a successor.

use crate::packs::backups;
use crate::packs::claim_names::{ALIVE_MS, ClaimKind, ClaimName, family};
use crate::packs::claims::{Claims, Halt, Holdings, Needs, Objects};
use crate::packs::collector::owner_of;

/// The result of an adoption, before it is made.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    /// How many automatic backups expire then.
    pub backups: usize,
    /// The objects that no other claim holds, and their size.
    pub objects: usize,
    pub bytes: u64,
    /// Whether the heir holds packs that it can only have from a restore of the other owner.
    pub has_inherited: bool,
    /// Whether the other owner's newest backup has packs that the heir has never had.
    pub is_behind: bool,
}

impl Adoption {
    /// Why it may delete the last copy of records, as the words between both owners' names.
    /// `shares_a_topic` compares their newest backups.
    pub fn objection(&self, shares_a_topic: impl FnOnce() -> bool) -> Option<&'static str> {
        if self.objects == 0 {
            None
        } else if !self.has_inherited && !shares_a_topic() {
            Some("has no pack and no backup that shows it to be a restore of")
        } else {
            self.is_behind.then_some("lacks records of the newest backup of")
        }
    }
}

/// Looks at the adoption of `gone` by another owner. `objects` were just listed.
///
/// # Errors
/// If one of them is unknown, or `gone` may still run.
pub fn examine(
    bucket: &mut dyn Claims,
    objects: &Objects,
    gone: u64,
    heir: u64,
) -> Result<Adoption, Halt> {
    let all = bucket.list()?;
    let last_heard = |owner: u64| {
        let last = all.iter().filter(|it| it.owner == owner).map(|it| it.stored_at_ms).max();
        last.ok_or_else(|| {
            Halt(format!("{bucket} has no owner {owner:016x}: see 'hutong bucket status'"))
        })
    };
    if last_heard(heir)? - last_heard(gone)? < ALIVE_MS {
        return Err(Halt(format!(
            "{gone:016x} may still run: try again when {heir:016x} has written a claim an hour \
             after its last one"
        )));
    }
    let (taken, mut found) = (family(&all, gone), Adoption::default());
    let (mut needs, mut own) = (Needs::default(), None::<Holdings>);
    for name in &all {
        if taken.contains(&name.owner)
            && !matches!(name.kind, ClaimKind::Backup | ClaimKind::Unknown)
        {
            found.backups += usize::from(name.is_backup());
        } else if let Some(held) = bucket.read(name)? {
            if name.owner == heir {
                found.has_inherited |= held.spans.iter().any(|(_, span)| span.owner == gone);
                own = held.next.is_some().then(|| held.clone()).or(own);
            }
            needs.add(name, held);
        }
    }
    let deleted = &taken | &family(&all, heir);
    let is_left = |object| {
        owner_of(object).is_some_and(|it| it != heir && deleted.contains(&it)) && !needs.has(object)
    };
    for (_, bytes) in objects.iter().filter(|(object, _)| is_left(object)) {
        (found.objects, found.bytes) = (found.objects + 1, found.bytes + bytes);
    }
    let newest = backups::newest_first(bucket, &all, |name: &ClaimName| name.owner == gone)?;
    if let Some((own, newest)) = own.zip(newest.first())
        && let Some(last) = bucket.read(newest)?
    {
        found.is_behind = last.contradicts(&own)
            || last.spans.iter().any(|(group, span)| span.last >= own.next_of(*group));
    }
    Ok(found)
}
