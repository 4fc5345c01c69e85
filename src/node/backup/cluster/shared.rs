//! Verifies the files that a new backup would reuse from the last one, in a directory or a bucket.
//! A damaged file is named in a warning, and is copied again for the new backup.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Error, Result};

use crate::backup::in_bucket::{is_damage, read_pack, read_part};
use crate::backup::live_source::Pace;
use crate::backup::stored::{Backup, Faults, check_faults};
use crate::bucket::claims::{Claim, FilePart};
use hutong_bucket::Bucket;
use hutong_core::packs::Name;
use hutong_core::packs::claims::Objects;
use hutong_protocol::model::ids::RaftGroupId;

/// Each automatic backup verifies only a share of the objects that it reuses, and this many backups
/// in a row cover them all. With the default interval, that takes a day.
const ROUNDS: usize = 96;

/// Files of earlier backups that a new one may share.
pub(super) trait Shareable {
    /// The unit that is verified at a time: the files of one Raft group, or one object.
    type Piece;

    fn pieces(&self) -> Vec<Self::Piece>;

    /// Reads one Raft group's files or one object of an earlier backup, and returns the damaged
    /// ones. Fails if the bucket can't be reached, or refuses the request.
    fn faults_of(&self, piece: &Self::Piece) -> Result<Faults>;

    /// Describes damaged files in sentences for the operator.
    fn describe(&self, faults: &Faults) -> Vec<String> {
        faults.values().cloned().collect()
    }
}

/// The damage that a new backup has found in the files of earlier backups.
#[derive(Default)]
pub(super) struct SharedFiles {
    damaged: BTreeSet<String>,
    sentences: Vec<String>,
    /// Whether only a share of the reused files was verified, and the rest is left to later
    /// backups.
    has_unread: bool,
}

impl SharedFiles {
    /// Verifies the files of an earlier backup, and returns the damaged ones. With a `round`, the
    /// serial number of an automatic backup, only that round's share is verified.
    pub fn check(&mut self, earlier: &impl Shareable, round: Option<usize>) -> Result<Faults> {
        let pieces = earlier.pieces();
        let mut faults = Faults::new();
        let rounds = round.map_or(1, |_| ROUNDS.min(pieces.len()).max(1));
        for piece in pieces.iter().skip(round.unwrap_or(0) % rounds).step_by(rounds) {
            faults.extend(earlier.faults_of(piece)?);
        }
        self.has_unread |= round.is_some();
        self.damaged.extend(faults.keys().cloned());
        self.sentences.extend(earlier.describe(&faults));
        Ok(faults)
    }

    /// Notes why an earlier backup can't be opened.
    pub fn pass_over(&mut self, error: &Error) {
        self.sentences.push(format!("{error:#}"));
    }

    /// Whether no check has found this file damaged.
    pub fn is_intact(&self, name: &str) -> bool {
        !self.damaged.contains(name)
    }

    /// The warnings about damaged earlier backups, to be shown once the new backup is complete.
    pub fn warnings(&self) -> Vec<String> {
        let outcome = match self.has_unread {
            true => {
                "the new backup doesn't use it, and 'hutong cluster verify' checks all that it uses"
            }
            false => "the new backup is whole",
        };
        self.sentences.iter().map(|sentence| format!("{sentence}; {outcome}")).collect()
    }
}

impl Shareable for Backup {
    type Piece = RaftGroupId;

    fn pieces(&self) -> Vec<RaftGroupId> {
        let groups = self.contents().into_iter().flat_map(|contents| contents.groups.keys());
        groups.copied().map(RaftGroupId).collect()
    }

    fn faults_of(&self, group: &RaftGroupId) -> Result<Faults> {
        Ok(self.damage(*group, &mut Pace::new(None, &mut |_| ())).faults)
    }

    fn describe(&self, faults: &Faults) -> Vec<String> {
        check_faults(&self.dir, faults).err().iter().map(Error::to_string).collect()
    }
}

/// The objects that have the files of an earlier backup in a bucket.
pub(super) struct PartsIn<'a> {
    pub place: &'a Bucket,
    pub claim: &'a Claim,
}

impl<'a> Shareable for PartsIn<'a> {
    type Piece = &'a FilePart;

    fn pieces(&self) -> Vec<&'a FilePart> {
        let by_name = self.claim.parts().map(|part| (&part.name, part));
        BTreeMap::from_iter(by_name).into_values().collect()
    }

    fn faults_of(&self, part: &&'a FilePart) -> Result<Faults> {
        faults_of_object(part.name.clone(), read_part(self.place, part))
    }
}

/// The copies of a cluster's packs that earlier backups have put into another bucket than the
/// cluster's own.
pub(super) struct PacksIn<'a> {
    pub place: &'a Bucket,
    pub claim: &'a Claim,
    pub objects: &'a Objects,
}

impl Shareable for PacksIn<'_> {
    type Piece = Name;

    fn pieces(&self) -> Vec<Name> {
        self.claim.packs().filter(|pack| self.objects.contains_key(&pack.to_string())).collect()
    }

    fn faults_of(&self, pack: &Name) -> Result<Faults> {
        faults_of_object(pack.to_string(), read_pack(self.place, *pack))
    }
}

fn faults_of_object<T>(object: String, read: Result<T>) -> Result<Faults> {
    match read {
        Err(error) if is_damage(&error) => Ok([(object, error.to_string())].into()),
        read => read.map(|_| Faults::new()),
    }
}
