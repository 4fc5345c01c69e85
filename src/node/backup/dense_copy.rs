//! Copies the dense files of one group while the node makes new ones and removes old ones.
//!
//! The blocks of a dense file never change, and it can be read for as long as it is open. So most
//! files are copied early. Later, the few that have come since are opened, which fixes the set of
//! one moment.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::dense_file::{Original, copy_file, directory_with_remains};
use super::live_source::Pace;
use super::source::{self, OpenFile, Source, without_time};
use super::target::Room;
use crate::data_dir::{dense_path, remove_if_there, unless_gone};
use hutong_core::dense::Block;
use hutong_core::shard::boundary::files::{GroupFile, Identity};
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};

/// For how long a directory is listed, until it is twice the same.
const LISTING_PATIENCE: Duration = Duration::from_secs(20);

/// A node that restarts may use a number again, so the files have their identities.
pub(super) type Listing = BTreeMap<DenseId, Identity>;

/// The dense files of a group, copied in part.
pub(crate) struct DenseCopy {
    from: Rc<dyn Source>,
    group: RaftGroupId,
    room: Room,
    copied: Listing,
    /// The damaged blocks of each copied file. They do no harm if they no longer count.
    rotten: BTreeMap<DenseId, Vec<(PartitionKey, Block)>>,
    /// The node's files at the last look.
    wanted: Listing,
    /// Those of them that aren't copied yet, after [`DenseCopy::hold`].
    held: BTreeMap<DenseId, Box<dyn OpenFile>>,
}

impl DenseCopy {
    /// Prepares to copy the dense files of a group.
    pub fn new(from: Rc<dyn Source>, group: RaftGroupId, room: Room) -> DenseCopy {
        let (copied, rotten, wanted, held) = Default::default();
        DenseCopy { from, group, room, copied, rotten, wanted, held }
    }

    /// Goes on from an earlier copy, whose files are in their place.
    pub(super) fn resume(&mut self, copied: Listing) {
        self.copied = copied;
    }

    /// The files that a later copy needn't read again.
    pub(super) fn intact(&self) -> Listing {
        let mut intact = self.copied.clone();
        let is_there = |id: &DenseId| dense_path(self.room.path(), self.group, *id).exists();
        intact.retain(|id, _| self.rotten.get(id).is_none_or(Vec::is_empty) && is_there(id));
        intact
    }

    /// Copies the files that are new, unless the node removes them first. Returns their size.
    ///
    /// # Errors
    /// A sentence: a file can't be read or written. The same is true for the other calls.
    pub(crate) fn catch_up(&mut self, pace: &mut Pace<'_>) -> Result<u64> {
        self.wanted = self.list()?;
        self.recognise_erased();
        self.remove_unwanted()?;
        let mut bytes = 0;
        for id in self.lacking() {
            let Some(file) = self.open(id)? else { continue };
            match self.copy(id, &*file, pace) {
                // A node on another machine keeps no file open for a copy.
                Err(_) if self.open(id)?.is_none() => {}
                copied => bytes += copied?,
            }
        }
        Ok(bytes)
    }

    /// Decides that the copy gets exactly the files that the node has now. It takes no time.
    /// Returns whether they are others than at the last look.
    pub fn hold(&mut self) -> Result<bool> {
        let listing = self.list()?;
        let before = std::mem::replace(&mut self.wanted, listing);
        let began = Instant::now();
        while began.elapsed() < LISTING_PATIENCE {
            self.held.clear();
            self.recognise_erased();
            for id in self.lacking() {
                let file = self.open(id)?;
                self.held.extend(file.map(|file| (id, file)));
            }
            // One listing may miss both a merged file and those that it has replaced.
            let again = self.list()?;
            let lasting = |(id, identity): (&DenseId, &Identity)| (*id, without_time(identity));
            if again.iter().map(lasting).eq(self.wanted.iter().map(lasting)) {
                return Ok(again != before);
            }
            self.wanted = again;
        }
        let (group, from) = (self.group, &self.from);
        bail!("the dense files of group {group} of {from} keep changing: try again with less load")
    }

    /// Copies the files that are held, and removes those that they have replaced.
    pub fn finish(&mut self, pace: &mut Pace<'_>) -> Result<()> {
        self.remove_unwanted()?;
        for (id, file) in std::mem::take(&mut self.held) {
            self.copy(id, &*file, pace)?;
        }
        Ok(())
    }

    /// Hands the files that are held to another kind of copy, which returns their damaged blocks.
    pub(super) fn finish_by(
        &mut self,
        mut copy: impl FnMut(&Original<'_>, Identity) -> Result<Vec<(PartitionKey, Block)>>,
    ) -> Result<()> {
        for (id, file) in std::mem::take(&mut self.held) {
            let identity @ [_, bytes, _] = self.wanted[&id];
            match copy(
                &Original { group: self.group, id, from: &*self.from, file: &*file, bytes },
                identity,
            ) {
                // The check of the whole copy tells whether it was needed.
                Err(_) if self.open(id)?.is_none() => self.remove(id)?,
                rotten => drop(self.rotten.insert(id, rotten?)),
            }
        }
        Ok(())
    }

    /// The damaged blocks of the copy.
    pub(crate) fn rotten(&self) -> Vec<(PartitionKey, Block)> {
        self.rotten.values().flatten().copied().collect()
    }

    /// A file gets a new time when its remains are erased. Its directory shows that it is the same.
    fn recognise_erased(&mut self) {
        for id in self.lacking() {
            let directory = |file: &dyn OpenFile| directory_with_remains(self.group, id, file);
            let is_same = || {
                let copy = source::open(&dense_path(self.room.path(), self.group, id)).ok()?;
                Some(directory(&copy)? == directory(&*self.open(id).ok()??)?)
            };
            let identity = self.wanted[&id];
            if self.copied.get(&id).map(without_time) == Some(without_time(&identity))
                && is_same() == Some(true)
            {
                self.copied.insert(id, identity);
            }
        }
    }

    fn lacking(&self) -> Vec<DenseId> {
        let lacking = self.wanted.iter().filter(|(id, it)| self.copied.get(id) != Some(it));
        lacking.map(|(id, _)| *id).collect()
    }

    fn list(&self) -> Result<Listing> {
        let files = self.from.list(self.group)?.into_iter();
        let dense = files.filter_map(|(file, identity)| match file {
            GroupFile::Dense(id) => Some((id, identity)),
            _ => None,
        });
        Ok(dense.collect())
    }

    fn open(&self, id: DenseId) -> Result<Option<Box<dyn OpenFile>>> {
        unless_gone(self.from.open(self.group, GroupFile::Dense(id)))
            .with_context(|| self.unreadable(id))
    }

    fn unreadable(&self, id: DenseId) -> String {
        format!("can't read dense file {id} of group {} of {}", self.group, self.from)
    }

    fn copy(&mut self, id: DenseId, file: &dyn OpenFile, pace: &mut Pace<'_>) -> Result<u64> {
        let identity @ [_, bytes, _] = file.identity().with_context(|| self.unreadable(id))?;
        // An earlier backup may share a file of this name.
        self.remove(id)?;
        let original = Original { group: self.group, id, from: &*self.from, file, bytes };
        let rotten = copy_file(&original, &self.room, pace);
        // A file that has gone meanwhile must not pass for one without a directory.
        match rotten.and_then(|it| file.identity().map(|_| it).with_context(|| self.unreadable(id)))
        {
            Ok(rotten) => self.rotten.insert(id, rotten),
            Err(error) => return self.remove(id).and(Err(error)),
        };
        self.copied.insert(id, identity);
        Ok(bytes)
    }

    fn remove(&mut self, id: DenseId) -> Result<()> {
        self.copied.remove(&id);
        self.rotten.remove(&id);
        let removed = remove_if_there(&dense_path(self.room.path(), self.group, id));
        removed.map_err(|error| self.room.failed(&error))
    }

    fn remove_unwanted(&mut self) -> Result<()> {
        let unwanted = self.copied.iter().filter(|(id, it)| self.wanted.get(id) != Some(it));
        Vec::from_iter(unwanted.map(|(id, _)| *id)).into_iter().try_for_each(|id| self.remove(id))
    }
}
