//! Tests the decisions about claims on a bucket in memory.

use std::fmt;

use super::*;
use crate::packs::Span;
use crate::packs::adoption::{Adoption, examine};
use crate::packs::claim_names::ALIVE_MS;
use hutong_protocol::model::ids::CATALOG_GROUP;

const OWNER: u64 = 7;
const HEIR: u64 = 8;

#[derive(Default)]
struct Memory {
    claims: Vec<(ClaimName, Holdings)>,
    objects: Objects,
    now_ms: i64,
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

    fn read(&mut self, wanted: &ClaimName) -> Result<Option<Holdings>, Halt> {
        Ok(self.claims.iter().find(|(name, _)| name == wanted).map(|(_, held)| held.clone()))
    }

    fn note_split(&mut self, owner: u64) -> Result<(), Halt> {
        self.write(owner, ClaimKind::Split, Holdings::default());
        Ok(())
    }

    fn delete(&mut self, object: &str) -> Result<(), Halt> {
        self.claims.retain(|(name, _)| name.object() != object);
        self.objects.remove(object);
        Ok(())
    }
}

/// The claim of a cluster with the first packs of `OWNER`.
fn with_packs(count: u32) -> Holdings {
    let span = count.checked_sub(1).map(|last| Span { owner: OWNER, token: 1, first: 0, last });
    let spans = Vec::from_iter(span.map(|span| (CATALOG_GROUP, span)));
    Holdings { spans, next: Some([(CATALOG_GROUP, count)].into()), ..Holdings::default() }
}

fn part(entry: u64) -> String {
    format!("{OWNER:016x}/files/{entry:016x}/1")
}

impl Memory {
    /// Writes a claim and its objects, an hour after the last one.
    fn write(&mut self, owner: u64, kind: ClaimKind, held: Holdings) -> ClaimName {
        self.now_ms += ALIVE_MS;
        self.objects
            .extend(held.packs().map(|name| (name.to_string(), 100)).chain(held.parts.clone()));
        let name = ClaimName::of(owner, self.now_ms, kind, OWNER);
        self.claims.push((name.clone(), held));
        name
    }

    fn back_up(&mut self, entry: u64, packs: u32) -> ClaimName {
        let (parts, last_entries) =
            ([(part(entry), 1)].into(), [(CATALOG_GROUP, (1, entry))].into());
        self.write(
            OWNER,
            ClaimKind::Automatic,
            Holdings { next: None, parts, last_entries, ..with_packs(packs) },
        )
    }

    /// Collects with backups off. Returns the backups that are left.
    fn round(&mut self, owner: u64, packs: u32) -> Vec<ClaimName> {
        let (name, objects) =
            (self.write(owner, ClaimKind::Cluster, with_packs(packs)), self.objects.clone());
        expire(self, &name, &objects, 1000, false).and(collect(self, &name, &objects)).unwrap();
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
}

#[test]
fn the_newest_whole_backup_stays_while_there_are_packs_whatever_the_clocks_said() {
    let bucket = &mut Memory::default();
    let [newest, whole, _, _] = [40, 20, 30, 10].map(|entry| bucket.back_up(entry, 2));
    assert_eq!(backups::choose(bucket, "").as_ref(), Ok(&newest));
    bucket.objects.remove(&part(40));
    bucket.objects.insert(part(30), 0);
    assert_eq!(bucket.round(OWNER, 2), [newest, whole]);
    assert!(bucket.objects.contains_key(&part(20)) && !bucket.objects.contains_key(&part(10)));
    assert_eq!(bucket.round(OWNER, 0), []);
}

#[test]
fn an_adoption_knows_a_successor_and_deletes_no_more_than_it_says() {
    for (packs, has_inherited, is_behind) in [(0, false, true), (2, true, true), (3, true, false)] {
        let bucket = &mut Memory::default();
        bucket.back_up(10, 3);
        bucket.round(HEIR, packs);
        let before = bucket.objects.clone();
        let (objects, bytes) = (4 - packs as usize, 301 - 100 * u64::from(packs));
        let expected = Adoption { backups: 1, objects, bytes, has_inherited, is_behind };
        assert_eq!(examine(bucket, &before, OWNER, HEIR), Ok(expected));
        assert!(examine(bucket, &before, HEIR, OWNER).is_err(), "it may still run");
        bucket.write(HEIR, ClaimKind::Adoption, Holdings::default());
        let own = bucket.write(HEIR, ClaimKind::Automatic, with_packs(packs));
        assert_eq!(backups::choose(bucket, ""), Ok(own));
        bucket.round(HEIR, packs);
        assert_eq!(bucket.objects.len(), before.len() - objects);
    }
}
