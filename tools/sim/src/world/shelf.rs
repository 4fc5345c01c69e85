//! The claims in the simulated bucket, on which the product's own garbage collector runs. A *claim*
//! lists the objects that a cluster or a backup still needs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::base::MS;
use hutong_core::packs::adoption::{Backups, KeptRecords};
use hutong_core::packs::claim_names::{ClaimKind, ClaimName};
use hutong_core::packs::claims::{ClaimReading, Claims, Halt, LiveObjects, Objects};
use hutong_core::packs::{Name, collector};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Chain;

/// The contents of a backup, as far as `bucket adopt` examines them.
#[derive(Clone, Debug, Default)]
pub struct BackupFiles {
    /// The journal entries in this backup at which it or any earlier backup ends.
    pub entries: Vec<(RaftGroupId, Chain)>,
    pub records: Vec<KeptRecords>,
}

/// The claims in the bucket, oldest first, and the objects that the garbage collector has decided
/// to delete.
#[derive(Clone, Debug, Default)]
pub struct Shelf {
    pub claims: Vec<(ClaimName, LiveObjects)>,
    /// Garbage that a slow collector has found, and will delete at any later time.
    pub doomed: BTreeSet<Name>,
    /// The contents of each backup, by the backup's name.
    pub files: BTreeMap<String, BackupFiles>,
    /// The name of a claim that can't be read.
    pub damaged: Option<String>,
    is_split: bool,
}

impl Shelf {
    /// Writes a cluster's claim, and runs the garbage collector once.
    pub fn round(
        &mut self,
        owner: u64,
        own: LiveObjects,
        objects: &Objects,
        now: u64,
        grace: u64,
    ) -> Result<(), String> {
        let name =
            ClaimName::of(owner, (now / MS) as i64, ClaimKind::Cluster, self.claims.len() as u64);
        let failed = |Halt(why)| format!("packs: the collector stops: {why}");
        let before = self.list().map_err(failed)?;
        self.claims.push((name.clone(), own.clone()));
        self.is_split = false;
        match collector::check_alone(self, owner, &own, &before) {
            // Without a second copy of the cluster, the check only fails if the claim lacks a Raft
            // group's leader or has a deposed leader's list. The round is then skipped.
            Err(_) if !self.is_split => return Ok(()),
            checked => checked.map_err(failed)?,
        }
        collector::collect(self, &name, objects, (grace / MS) as i64, false).map_err(failed)
    }
}

impl fmt::Display for Shelf {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the simulated bucket")
    }
}

impl Claims for Shelf {
    fn list(&mut self) -> Result<Vec<ClaimName>, Halt> {
        Ok(self.claims.iter().map(|(name, _)| name.clone()).collect())
    }

    fn try_read(&mut self, wanted: &ClaimName) -> Result<ClaimReading, Halt> {
        Ok(match self.claims.iter().find(|(name, _)| name == wanted) {
            None => ClaimReading::Gone,
            Some(_) if self.damaged.as_ref() == Some(&wanted.text) => {
                ClaimReading::Unreadable(format!("{} is damaged", wanted.text))
            }
            Some((_, held)) => ClaimReading::Held(held.clone()),
        })
    }

    fn note_split(&mut self, _: u64) -> Result<(), Halt> {
        self.is_split = true;
        Ok(())
    }

    fn delete(&mut self, object: &str) -> Result<(), Halt> {
        match Name::parse(object) {
            Some(name) => _ = self.doomed.insert(name),
            None => self.claims.retain(|(name, _)| name.object() != object),
        }
        Ok(())
    }
}

impl Backups for Shelf {
    fn claims(&mut self) -> &mut dyn Claims {
        self
    }

    fn continues(
        &mut self,
        backup: &ClaimName,
        group: RaftGroupId,
        entry: Chain,
    ) -> Result<Option<bool>, Halt> {
        Ok(Some(self.files[&backup.text].entries.contains(&(group, entry))))
    }

    fn records(&mut self, backup: &ClaimName) -> Result<Vec<KeptRecords>, Halt> {
        Ok(self.files[&backup.text].records.clone())
    }
}
