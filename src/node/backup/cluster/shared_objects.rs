//! Checks the objects that a backup in a bucket would share with earlier ones.

use std::collections::BTreeMap;

use anyhow::Result;

use crate::backup::in_bucket::{is_damage, read_pack, read_part};
use crate::bucket::claims::{self, Claim};
use hutong_bucket::Bucket;
use hutong_core::packs::claims::Objects;

/// So many automatic backups together read all parts. That takes a day, by default.
const ROUNDS: usize = 96;

/// The objects in a place that a backup may share.
pub(super) struct SharedObjects<'a> {
    place: &'a Bucket,
    pub intact: Objects,
    /// A sentence about each damaged one.
    pub damage: Vec<String>,
}

impl SharedObjects<'_> {
    pub fn list(place: &Bucket) -> Result<SharedObjects<'_>> {
        Ok(SharedObjects { place, intact: claims::objects(place)?, damage: Vec::new() })
    }

    /// Reads all parts of a backup, or only those of an automatic backup's `round`.
    pub fn check_parts(&mut self, claim: &Claim, round: Option<usize>) -> Result<()> {
        let parts = BTreeMap::from_iter(claim.parts().map(|part| (&part.sha256, part)));
        let rounds = ROUNDS.min(parts.len()).max(1);
        let (first, step) = round.map_or((0, 1), |round| (round % rounds, rounds));
        let mut due = parts.into_values().skip(first).step_by(step);
        due.try_for_each(|part| self.note(&part.name, read_part(self.place, part)))
    }

    /// Reads the packs that earlier backups have copied to the place.
    pub fn check_packs(&mut self, claim: &Claim) -> Result<()> {
        for name in claim.packs() {
            if self.intact.contains_key(&name.to_string()) {
                self.note(&name.to_string(), read_pack(self.place, name))?;
            }
        }
        Ok(())
    }

    fn note<T>(&mut self, object: &str, read: Result<T>) -> Result<()> {
        match read {
            Err(error) if is_damage(&error) => {
                self.intact.remove(object);
                self.damage.push(error.to_string());
                Ok(())
            }
            read => read.map(drop),
        }
    }
}
