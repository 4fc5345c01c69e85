//! Simulates, on a copy of the bucket's claims, what would follow if the cluster died now, or if
//! somebody started a copy of its data directories.
//!
//! A restore must take the newest backup, whatever the clocks said, and whichever claim is damaged.
//! Other clusters come up, and their operator runs `bucket adopt`: an empty one, and restores of
//! each backup. The command must object unless no record is lost. The operator follows its advice,
//! and the collector must then leave all that the restore of the newest backup needs.

use std::collections::BTreeMap;

use crate::base::{Lie, MS};
use crate::world::World;
use crate::world::shelf::{BackupFiles, Shelf};
use hutong_core::packs::adoption::{self, Objection};
use hutong_core::packs::backups;
use hutong_core::packs::claim_names::{ALIVE_MS, ClaimKind, ClaimName};
use hutong_core::packs::claims::{Claims, Halt, LastEntries, LiveObjects};
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::position::{Chain, LogIndex};

/// The owner id in the bucket of the cluster that replaces the dead one.
const HEIR: u64 = 1;

/// A backup of the simulated cluster.
#[derive(Clone, Debug)]
pub struct MadeBackup {
    name: ClaimName,
    /// The claim of a cluster that was just restored from it.
    restored: LiveObjects,
    files: BackupFiles,
}

/// A cluster that replaces the dead one, and tries to adopt its objects in the bucket.
#[derive(Default)]
struct Heir {
    claim: LiveObjects,
    /// The contents of the new cluster's own backup. `last_entries` has the journal entries at
    /// which that backup ends.
    files: BackupFiles,
    last_entries: LastEntries,
}

impl Heir {
    /// A cluster that was restored from `backup`, and has then written entries of its own up to the
    /// terms and indexes of `newest`.
    fn of(backup: &MadeBackup, newest: &MadeBackup) -> Heir {
        let own = newest.restored.last_entries.iter().map(|(group, entry)| {
            let is_taken = backup.restored.last_entries.get(group) == Some(entry);
            let index = LogIndex(entry.index.0 + u64::from(is_taken));
            (*group, Chain { index, crc: !entry.crc, ..*entry })
        });
        let claim = backup.restored.clone();
        let files = backup.files.clone();
        Heir { claim, files, last_entries: own.collect() }
    }

    /// Returns this cluster as it is after it has deleted all its topics.
    fn emptied(mut self) -> Heir {
        self.claim.spans.clear();
        self.files.records.clear();
        self
    }
}

impl World {
    /// Records a finished backup with these Raft groups, and checks the restores and adoptions that
    /// could follow it.
    pub(super) fn try_succession(
        &mut self,
        groups: &BTreeMap<RaftGroupId, Checkpoint>,
    ) -> Result<(), String> {
        let Some(newest) = self.note_backup(groups) else { return Ok(()) };
        let owner = newest.name.owner;
        let mut shelf = Shelf::default();
        let own = self.bucket.shelf.claims.iter().filter(|(name, _)| name.owner == owner);
        shelf.claims.extend(own.cloned());
        for MadeBackup { name, restored, files } in self.bucket.backups.iter().cloned() {
            shelf.files.insert(name.text.clone(), files);
            shelf.claims.push((name, LiveObjects { next: None, ..restored }));
        }
        shelf.claims.sort_by_key(|(name, _)| name.made_at_ms);
        if self.lie == Lie::DatesBackupsByClock {
            shelf.claims.iter_mut().for_each(|(_, held)| held.last_entries.clear());
        }
        self.try_restores(shelf.clone(), &newest)?;
        self.try_copy(shelf.clone(), &newest)?;
        if self.lie == Lie::DatesBackupsByClock {
            return Ok(());
        }
        let claim = LiveObjects { next: Some(BTreeMap::new()), ..LiveObjects::default() };
        self.adopt(shelf.clone(), &Heir { claim, ..Heir::default() }, None, &newest)?;
        for backup in self.bucket.backups.clone() {
            for heir in [Heir::of(&backup, &newest), Heir::of(&backup, &newest).emptied()] {
                self.adopt(shelf.clone(), &heir, Some(&backup), &newest)?;
            }
        }
        Ok(())
    }

    /// Records a backup and builds its claim. Returns `None` if it needs no objects in the bucket.
    fn note_backup(&mut self, groups: &BTreeMap<RaftGroupId, Checkpoint>) -> Option<MadeBackup> {
        let mut restored = LiveObjects::default();
        let mut files = BackupFiles::default();
        let catalog = groups.get(&CATALOG_GROUP)?.catalog.as_ref()?;
        files
            .entries
            .extend(self.bucket.backups.last().iter().flat_map(|last| &last.files.entries));
        for (&group, state @ Checkpoint { applied, stores, .. }) in groups {
            restored.spans.extend(stores.packs.spans().map(|span| (group, span)));
            restored.next.get_or_insert_default().insert(group, stores.packs.next);
            restored.last_entries.insert(group, *applied);
            files.entries.push((group, *applied));
            files.records.extend(state.kept_records(catalog));
        }
        let owner = restored.spans.first()?.1.owner;
        let clock_ms = self.random.below(ALIVE_MS as u64) as i64;
        let name = ClaimName {
            stored_at_ms: (self.now / MS) as i64,
            ..ClaimName::of(owner, clock_ms, ClaimKind::Automatic, self.now)
        };
        self.bucket.backups.push(MadeBackup { name, restored, files });
        self.bucket.backups.last().cloned()
    }

    /// Restores with all claims intact, and with each backup's claim damaged in turn.
    fn try_restores(&self, mut shelf: Shelf, newest: &MadeBackup) -> Result<(), String> {
        let all = &self.bucket.backups;
        let is_newest =
            |backup: &MadeBackup| backup.restored.last_entries == newest.restored.last_entries;
        let has_late_date = |damaged: &MadeBackup| {
            let mut rivals = all.iter().filter(|backup| is_newest(backup));
            rivals.any(|backup| backup.name.time_ms() <= damaged.name.time_ms())
        };
        for damaged in [None].into_iter().chain(all.iter().map(Some)) {
            shelf.damaged = damaged.map(|backup| backup.name.text.clone());
            let hides_newest = damaged.is_some_and(|backup| backup.name == newest.name);
            let chosen = match backups::choose(&mut shelf, "") {
                Ok(chosen) => chosen,
                // A slow clock may have given the newest backup an earlier date than another.
                Err(_) if hides_newest || damaged.is_some_and(has_late_date) => continue,
                Err(Halt(why)) => return Err(format!("packs: a restore fails: {why}")),
            };
            let takes_newest =
                all.iter().any(|backup| backup.name == chosen.name && is_newest(backup));
            let warns = chosen.passed_over.len() == usize::from(damaged.is_some());
            if !warns || !(takes_newest || hides_newest) {
                return Err(format!(
                    "packs: a restore takes {chosen:?}, which isn't the newest backup"
                ));
            }
        }
        Ok(())
    }

    /// Simulates a copy of the data directories that has uploaded other packs under the same
    /// numbers. The copy must delete nothing. Its operator then ends it and runs `bucket adopt`,
    /// after which the original collects garbage.
    fn try_copy(&self, mut shelf: Shelf, newest: &MadeBackup) -> Result<(), String> {
        let objects = self.listed_packs();
        let owner = newest.name.owner;
        let mut copy = newest.restored.clone();
        copy.spans.iter_mut().for_each(|(_, span)| span.token = !span.token);
        let claim = |kind, now: u64| ClaimName::of(owner, (now / MS) as i64, kind, owner);
        shelf.claims.push((claim(ClaimKind::Cluster, self.now + MS), newest.restored.clone()));
        if shelf.round(owner, copy, &objects, self.now + 2 * MS, 0).is_ok() {
            return Err(format!("packs: a copy goes unnoticed, and deletes {:?}", shelf.doomed));
        }
        let has_packs = newest.restored.packs().any(|name| objects.contains_key(&name.to_string()));
        if has_packs && adoption::packs_of_copy(&mut shelf, &objects, owner) == Ok(0) {
            return Err("packs: a copy may adopt itself, and delete its original's packs".into());
        }
        shelf.claims.push((claim(ClaimKind::Adoption, self.now + 3 * MS), LiveObjects::default()));
        shelf.round(owner, newest.restored.clone(), &objects, self.now + 4 * MS, 0)?;
        check_packs_left(&shelf, &newest.restored)
    }

    /// Runs `bucket adopt` for a new cluster that was restored `from` a backup, or is empty, and
    /// then runs its garbage collector.
    fn adopt(
        &mut self,
        mut shelf: Shelf,
        heir: &Heir,
        from: Option<&MadeBackup>,
        newest: &MadeBackup,
    ) -> Result<(), String> {
        let objects = self.listed_packs();
        let gone = newest.name.owner;
        let later = self.now + 2 * ALIVE_MS as u64 * MS;
        let name = |kind| ClaimName::of(HEIR, (later / MS) as i64, kind, gone);
        let last_entries = heir.last_entries.clone();
        let own_backup = LiveObjects { next: None, last_entries, ..heir.claim.clone() };
        shelf.files.insert(name(ClaimKind::Backup).text, heir.files.clone());
        shelf.claims.push((name(ClaimKind::Backup), own_backup));
        shelf.round(HEIR, heir.claim.clone(), &objects, later, 0)?;
        let found = adoption::examine(&mut shelf, &objects, gone, HEIR).map_err(|Halt(why)| why)?;
        let is_successor = from.is_some_and(|backup| backup.name == newest.name);
        match found.objection.as_ref().filter(|_| self.lie != Lie::AdoptsStranger) {
            None => check_records_had(from, newest)?,
            // The disks are lost, so the operator gives up the records that no backup has.
            Some(Objection::LaterPacks(_)) if is_successor => {}
            Some(objection) if is_successor => {
                return Err(format!("packs: a successor is refused: {objection:?}"));
            }
            // The command's advice is to restore the newest backup, and another call of this
            // function tests that.
            Some(_) => return Ok(()),
        }
        self.report.bucket.adoptions += 1;
        shelf.claims.push((name(ClaimKind::Adoption), LiveObjects::default()));
        shelf.claims.push((name(ClaimKind::Automatic), LiveObjects::default()));
        shelf.round(HEIR, heir.claim.clone(), &objects, later + MS, 0)?;
        let is_over = shelf.list().is_ok_and(|all| all.iter().all(|name| name.owner == HEIR));
        if !is_over || shelf.doomed.len() != found.objects {
            return Err(format!("packs: an adoption announces {found:?}, and leaves {shelf:?}"));
        }
        check_packs_left(&shelf, &heir.claim)
    }
}

/// Fails if the newest backup has a record that a restore `from` another has never had.
fn check_records_had(from: Option<&MadeBackup>, newest: &MadeBackup) -> Result<(), String> {
    for kept in newest.files.records.iter().filter(|kept| !kept.offsets.is_empty()) {
        let mut had = from.iter().flat_map(|backup| &backup.files.records);
        if !had.any(|had| had.key == kept.key && had.offsets.end >= kept.offsets.end) {
            return Err(format!("packs: an adoption deletes the last copy of {kept:?}"));
        }
    }
    Ok(())
}

fn check_packs_left(shelf: &Shelf, needed: &LiveObjects) -> Result<(), String> {
    match needed.packs().find(|name| shelf.doomed.contains(name)) {
        Some(name) => Err(format!("packs: an adoption deletes the last copy of {name}")),
        None => Ok(()),
    }
}
