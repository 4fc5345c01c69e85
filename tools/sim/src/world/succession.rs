//! Tries on a copy of the claims what would follow if the cluster died now.
//!
//! An empty cluster comes up, and its operator runs `bucket adopt`. That must refuse, and advises a
//! restore. The restore must take the newest backup, whatever the clocks said. The restored cluster
//! adopts the dead one, and its collector must leave all that it needs.

use std::collections::BTreeMap;

use crate::base::{Lie, MS};
use crate::world::World;
use crate::world::shelf::Shelf;
use hutong_core::packs::claim_names::{ALIVE_MS, ClaimKind, ClaimName};
use hutong_core::packs::claims::{Claims, Halt, Holdings, Objects};
use hutong_core::packs::{adoption, backups};
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_protocol::model::ids::RaftGroupId;

/// The owner of the cluster that comes after the dead one.
const HEIR: u64 = 1;

impl World {
    /// A backup with these groups is complete.
    pub(super) fn try_succession(
        &mut self,
        groups: &BTreeMap<RaftGroupId, Checkpoint>,
    ) -> Result<(), String> {
        let mut restored = Holdings::default();
        for (&group, Checkpoint { applied, stores, .. }) in groups {
            restored.spans.extend(stores.packs.spans().map(|span| (group, span)));
            restored.next.get_or_insert_default().insert(group, stores.packs.next);
            restored.last_entries.insert(group, (applied.term.0, applied.index.0));
        }
        let Some(owner) = restored.spans.first().map(|(_, span)| span.owner) else { return Ok(()) };
        let (clock_ms, now_ms) =
            (self.random.below(ALIVE_MS as u64) as i64, (self.now / MS) as i64);
        let name = ClaimName {
            stored_at_ms: now_ms,
            ..ClaimName::of(owner, clock_ms, ClaimKind::Automatic, self.now)
        };
        self.bucket.backups.push((name, Holdings { next: None, ..restored.clone() }));
        let mut shelf = Shelf::default();
        shelf.claims.extend(
            self.bucket.shelf.claims.iter().filter(|(name, _)| name.owner == owner).cloned(),
        );
        shelf.claims.extend(self.bucket.backups.iter().cloned());
        shelf.claims.sort_by_key(|(name, _)| name.made_at_ms);
        if self.lie == Lie::DatesBackupsByClock {
            shelf.claims.iter_mut().for_each(|(_, held)| held.last_entries.clear());
        }
        let chosen = backups::choose(&mut shelf, "").map_err(|Halt(why)| why)?;
        let is_newest = |(name, held): &(_, Holdings)| {
            *name == chosen && held.last_entries == restored.last_entries
        };
        if !self.bucket.backups.iter().any(is_newest) {
            return Err(format!(
                "packs: a restore takes {}, which isn't the newest backup",
                chosen.text
            ));
        }
        let empty = Holdings { next: Some(BTreeMap::new()), ..Holdings::default() };
        self.adopt(shelf.clone(), owner, &empty, &restored)?;
        match self.adopt(shelf, owner, &restored, &restored)? {
            Some(why) => Err(format!("packs: a successor is refused, since it {why} its original")),
            None => Ok(()),
        }
    }

    /// Returns the command's objection, or checks that the backup's packs outlast the adoption.
    fn adopt(
        &mut self,
        mut shelf: Shelf,
        gone: u64,
        heir: &Holdings,
        backup: &Holdings,
    ) -> Result<Option<&'static str>, String> {
        let (objects, later): (Objects, _) =
            (self.listed_packs(), self.now + 2 * ALIVE_MS as u64 * MS);
        shelf.round(HEIR, heir.clone(), &objects, later, 0)?;
        let found = adoption::examine(&mut shelf, &objects, gone, HEIR).map_err(|Halt(why)| why)?;
        let objection = found.objection(|| false).filter(|_| self.lie != Lie::AdoptsStranger);
        if objection.is_none() {
            self.report.bucket.adoptions += 1;
            let name = |kind| ClaimName::of(HEIR, (later / MS) as i64, kind, gone);
            shelf.claims.extend(
                [ClaimKind::Adoption, ClaimKind::Automatic]
                    .map(|kind| (name(kind), Holdings::default())),
            );
            shelf.round(HEIR, heir.clone(), &objects, later + MS, 0)?;
            let is_over = shelf.list().is_ok_and(|all| all.iter().all(|name| name.owner == HEIR));
            if !is_over || shelf.doomed.len() != found.objects {
                return Err(format!(
                    "packs: an adoption announces {found:?}, and leaves {shelf:?}"
                ));
            }
        }
        match backup.packs().find(|name| shelf.doomed.contains(name)) {
            Some(name) => Err(format!("packs: an adoption deletes the last copy of {name}")),
            None => Ok(objection),
        }
    }
}
