//! Tests garbage collection, the choice of a backup and adoptions, on a bucket in memory.

use std::fmt;

use super::*;
use crate::packs::Span;
use crate::packs::adoption::{Adoption, Backups, KeptRecords, Objection, examine, packs_of_copy};
use crate::packs::claim_names::ALIVE_MS;
use crate::packs::claims::ClaimReading;
use hutong_protocol::model::ids::{CATALOG_GROUP, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{Chain, LogIndex, Offset};

const OWNER: u64 = 7;
const HEIR: u64 = 8;

#[derive(Default)]
struct Memory {
    claims: Vec<(ClaimName, LiveObjects)>,
    objects: Objects,
    now_ms: i64,
    damaged: Vec<ClaimName>,
    /// The claims that listings show, and that reads don't find.
    vanished: Vec<ClaimName>,
    /// The journal entries that each backup can prove to have had, by the backup's name.
    journals: BTreeMap<String, Vec<Chain>>,
    reads: usize,
}

impl fmt::Display for Memory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("memory")
    }
}

impl Claims for Memory {
    fn list(&mut self) -> Result<Vec<ClaimName>, Halt> {
        Ok(self.claims.iter().map(|(name, _)| name.clone()).collect())
    }

    fn try_read(&mut self, wanted: &ClaimName) -> Result<ClaimReading, Halt> {
        self.reads += 1;
        Ok(match self.claims.iter().find(|(name, _)| name == wanted) {
            None => ClaimReading::Gone,
            Some(_) if self.vanished.contains(wanted) => ClaimReading::Gone,
            Some(_) if self.damaged.contains(wanted) => {
                ClaimReading::Unreadable("it is damaged".into())
            }
            Some((_, held)) => ClaimReading::Held(held.clone()),
        })
    }

    fn note_split(&mut self, owner: u64) -> Result<(), Halt> {
        self.write(owner, ClaimKind::Split, LiveObjects::default());
        Ok(())
    }

    fn delete(&mut self, object: &str) -> Result<(), Halt> {
        self.claims.retain(|(name, _)| name.object() != object);
        self.objects.remove(object);
        Ok(())
    }
}

impl Backups for Memory {
    fn claims(&mut self) -> &mut dyn Claims {
        self
    }

    fn continues(
        &mut self,
        backup: &ClaimName,
        _: RaftGroupId,
        entry: Chain,
    ) -> Result<Option<bool>, Halt> {
        let known = self.journals[&backup.text].iter().find(|known| known.index == entry.index);
        Ok(known.map(|known| *known == entry))
    }

    /// In this model, each journal entry stands for one record of the topic `events`.
    fn records(&mut self, backup: &ClaimName) -> Result<Vec<KeptRecords>, Halt> {
        let end = self.read(backup)?.unwrap().last_entries[&CATALOG_GROUP].index.0;
        let offsets = Offset(0)..Offset(end as i64);
        Ok(vec![KeptRecords { key: PartitionKey(0), topic: "events".into(), offsets }])
    }
}

/// A journal entry whose checksum shows which owner has written it. All entries have the same term.
fn entry(index: u64, writer: u64) -> Chain {
    Chain { index: LogIndex(index), crc: writer as u32, ..Chain::default() }
}

/// The claim of a running cluster that holds the first `count` packs of `OWNER`.
fn with_packs(count: u32) -> LiveObjects {
    let span = count.checked_sub(1).map(|last| Span { owner: OWNER, token: 1, first: 0, last });
    let spans = Vec::from_iter(span.map(|span| (CATALOG_GROUP, span)));
    LiveObjects { spans, next: Some([(CATALOG_GROUP, count)].into()), ..LiveObjects::default() }
}

fn part(entry: u64) -> String {
    format!("{OWNER:016x}/files/{entry:016x}/1")
}

impl Memory {
    /// Writes a claim and its objects, an hour after the last one.
    fn write(&mut self, owner: u64, kind: ClaimKind, held: LiveObjects) -> ClaimName {
        self.now_ms += ALIVE_MS;
        self.objects
            .extend(held.packs().map(|name| (name.to_string(), 100)).chain(held.parts.clone()));
        let name = ClaimName::of(owner, self.now_ms, kind, OWNER);
        self.claims.push((name.clone(), held));
        name
    }

    fn back_up(&mut self, index: u64, packs: u32) -> ClaimName {
        let parts = [(part(index), 1)].into();
        let last_entries = [(CATALOG_GROUP, entry(index, OWNER))].into();
        let held = LiveObjects { next: None, parts, last_entries, ..with_packs(packs) };
        let name = self.write(OWNER, ClaimKind::Automatic, held);
        let journal = (1..index).map(|index| entry(index, OWNER)).collect();
        self.journals.insert(name.text.clone(), journal);
        name
    }

    /// Writes a backup of `HEIR`, which was restored from `OWNER` and has then written the entries
    /// `own`. The backup's journal begins at the entry `first`.
    fn back_up_heir(&mut self, first: u64, own: std::ops::Range<u64>) -> ClaimName {
        let last_entries = [(CATALOG_GROUP, entry(own.end - 1, HEIR))].into();
        let name = self.write(
            HEIR,
            ClaimKind::Automatic,
            LiveObjects { last_entries, ..LiveObjects::default() },
        );
        let writer = |index| if own.contains(&index) { HEIR } else { OWNER };
        let journal = (first..own.end).map(|index| entry(index, writer(index))).collect();
        self.journals.insert(name.text.clone(), journal);
        name
    }

    fn objection(&mut self, gone: u64, heir: u64) -> Option<Objection> {
        let objects = self.objects.clone();
        examine(self, &objects, gone, heir).unwrap().objection
    }

    /// Writes a cluster's claim, and collects garbage with automatic backups turned off. Returns
    /// the backups that are left.
    fn round(&mut self, owner: u64, packs: u32) -> Vec<ClaimName> {
        let name = self.write(owner, ClaimKind::Cluster, with_packs(packs));
        let objects = self.objects.clone();
        collect(self, &name, &objects, 1000, false).unwrap();
        self.list().unwrap().into_iter().filter(ClaimName::is_backup).collect()
    }
}

#[test]
fn only_an_earlier_claim_with_a_higher_number_is_that_of_a_copy() {
    let bucket = &mut Memory::default();
    bucket.write(OWNER, ClaimKind::Cluster, with_packs(4));
    let before = bucket.list().unwrap();
    bucket.write(OWNER, ClaimKind::Cluster, with_packs(6));
    check_alone(bucket, OWNER, &with_packs(5), &before).unwrap();
    let before = bucket.list().unwrap();
    let Halt(why) = check_alone(bucket, OWNER, &with_packs(5), &before).unwrap_err();
    assert!(why.contains("a copy of this cluster"), "{why}");
    let objects = bucket.objects.clone();
    assert_eq!(packs_of_copy(bucket, &objects, OWNER), Ok(0));
    bucket.write(OWNER, ClaimKind::Cluster, with_packs(4));
    assert_eq!(packs_of_copy(bucket, &objects, OWNER), Ok(2));
}

#[test]
fn the_newest_whole_backup_stays_while_there_are_packs_whatever_the_clocks_said() {
    let bucket = &mut Memory::default();
    let [newest, whole, _, _] = [40, 20, 30, 10].map(|entry| bucket.back_up(entry, 2));
    assert_eq!(backups::choose(bucket, "").unwrap().name, newest);
    bucket.objects.remove(&part(40));
    bucket.objects.insert(part(30), 0);
    assert_eq!(bucket.round(OWNER, 2), [newest, whole]);
    assert!(bucket.objects.contains_key(&part(20)) && !bucket.objects.contains_key(&part(10)));
    assert_eq!(bucket.round(OWNER, 0), []);
}

#[test]
fn a_round_reads_only_the_newest_backup_twice() {
    let bucket = &mut Memory::default();
    (1..=20).for_each(|index| _ = bucket.back_up(index, 2));
    let own = bucket.write(OWNER, ClaimKind::Cluster, with_packs(2));
    let objects = bucket.objects.clone();
    collect(bucket, &own, &objects, 100 * ALIVE_MS, true).unwrap();
    assert_eq!((bucket.reads, &bucket.objects), (bucket.claims.len() + 1, &objects));
}

#[test]
fn a_status_and_an_adoption_read_each_backup_once() {
    let bucket = &mut Memory::default();
    let [_, newest, _] = [10, 30, 20].map(|index| bucket.back_up(index, 0));
    bucket.back_up_heir(1, 31..40);
    let inventory = Inventory::read(bucket).unwrap();
    assert_eq!(inventory.newest_backup(OWNER), Some(&newest));
    assert_eq!(std::mem::take(&mut bucket.reads), bucket.claims.len());
    assert_eq!(bucket.objection(OWNER, HEIR), None);
    // Only the backup from which both owners descend is read again, for its packs.
    assert_eq!(bucket.reads, bucket.claims.len() + 1);
}

#[test]
fn a_restore_passes_over_a_damaged_claim_only_if_that_is_older() {
    let bucket = &mut Memory::default();
    let [old, middle, newest] = [10, 20, 30].map(|index| bucket.back_up(index, 2));
    bucket.damaged = vec![old.clone()];
    let chosen = backups::choose(bucket, "").unwrap();
    assert_eq!((&chosen.name, &chosen.passed_over[0].name), (&newest, &old));
    assert_eq!(backups::choose(bucket, &old.text), Err(Halt("it is damaged".into())));

    bucket.damaged = vec![newest];
    let Halt(why) = backups::choose(bucket, "").unwrap_err();
    assert!(why.ends_with(&format!("--backup {}", middle.text)), "{why}");
    assert_eq!(backups::choose(bucket, &middle.text).unwrap().passed_over, []);
}

#[test]
fn a_restore_passes_over_a_vanished_claim_only_if_that_is_older() {
    let bucket = &mut Memory::default();
    let [old, middle, newest] = [10, 20, 30].map(|index| bucket.back_up(index, 2));
    bucket.vanished = vec![old];
    assert_eq!(backups::choose(bucket, "").unwrap().name, newest);
    bucket.vanished = vec![newest];
    let Halt(why) = backups::choose(bucket, "").unwrap_err();
    assert!(why.ends_with(&format!("--backup {}", middle.text)), "{why}");
}

#[test]
fn a_damaged_claim_only_expires_behind_a_later_backup_that_is_whole() {
    for (damaged, is_newest_whole, stays) in [(0, true, false), (0, false, true), (1, true, true)] {
        let bucket = &mut Memory::default();
        let backups = [10, 20].map(|index| bucket.back_up(index, 2));
        bucket.damaged = vec![backups[damaged].clone()];
        bucket.objects.retain(|object, _| is_newest_whole || *object != part(20));
        let own = bucket.write(OWNER, ClaimKind::Cluster, with_packs(2));
        let before = bucket.objects.clone();
        assert_eq!(collect(bucket, &own, &before, 1000, true).is_err(), stays);
        assert_eq!(bucket.list().unwrap().contains(&backups[0]), stays);
        assert!(bucket.list().unwrap().contains(&backups[1]));
        assert_eq!(bucket.objects == before, stays);
    }
}

fn lacks(offsets: u64, heir_has_backup: bool) -> Option<Objection> {
    Some(Objection::Lacks { offsets: [("events".into(), offsets)].into(), heir_has_backup })
}

#[test]
fn an_adoption_deletes_no_more_than_it_says() {
    for packs in [0, 2, 3] {
        let bucket = &mut Memory::default();
        bucket.back_up(10, 3);
        bucket.round(HEIR, packs);
        let before = bucket.objects.clone();
        let objects = 4 - packs as usize;
        let bytes = 301 - 100 * u64::from(packs);
        let expected = Adoption { backups: 1, objects, bytes, objection: lacks(10, false) };
        assert_eq!(examine(bucket, &before, OWNER, HEIR), Ok(expected));
        assert!(examine(bucket, &before, HEIR, OWNER).is_err(), "it may still run");
        bucket.write(HEIR, ClaimKind::Adoption, LiveObjects::default());
        let own = bucket.write(HEIR, ClaimKind::Automatic, with_packs(packs));
        assert_eq!(backups::choose(bucket, "").unwrap().name, own);
        bucket.round(HEIR, packs);
        assert_eq!(bucket.objects.len(), before.len() - objects);
    }
}

#[test]
fn only_the_journals_of_an_heir_prove_that_it_has_had_the_records() {
    for (first, own, objection) in [
        (1, 1001..2000, None),
        (1, 11..12, lacks(990, true)),
        (1, 11..1001, lacks(990, true)),
        (1, 11..2000, lacks(990, true)),
        (1, 1..2000, lacks(1000, true)),
        (1500, 1001..2000, lacks(1000, true)),
    ] {
        let bucket = &mut Memory::default();
        let [old, newest] = [10, 1000].map(|index| bucket.back_up(index, 0));
        bucket.back_up_heir(first, own.clone());
        bucket.back_up_heir(5000, own.start..6000);
        assert_eq!(bucket.objection(OWNER, HEIR), objection, "{own:?}");
        bucket.damaged = vec![old];
        assert_eq!(bucket.objection(OWNER, HEIR).is_some(), objection.is_some());
        bucket.damaged = vec![newest];
        assert_eq!(bucket.objection(OWNER, HEIR), Some(Objection::Doubt("it is damaged".into())));
    }
}

#[test]
fn an_original_lacks_only_the_records_that_its_twin_has_added() {
    let bucket = &mut Memory::default();
    bucket.back_up(10, 0);
    bucket.back_up_heir(1, 11..14);
    bucket.back_up(1000, 0);
    assert_eq!(bucket.objection(HEIR, OWNER), lacks(3, true));
}

#[test]
fn packs_that_came_after_the_last_backup_are_only_given_up_on_request() {
    for has_backup in [true, false] {
        let bucket = &mut Memory::default();
        bucket.write(OWNER, ClaimKind::Cluster, with_packs(3));
        if has_backup {
            bucket.back_up(10, 2);
        }
        bucket.objects.extend(with_packs(4).packs().map(|name| (name.to_string(), 100)));
        bucket.back_up_heir(1, 11..20);
        bucket.write(HEIR, ClaimKind::Cluster, with_packs(2));
        assert_eq!(bucket.objection(OWNER, HEIR), Some(Objection::LaterPacks(2)));
        bucket.write(HEIR, ClaimKind::Cluster, with_packs(4));
        assert_eq!(bucket.objection(OWNER, HEIR), None);
    }
}
