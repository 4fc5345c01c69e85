//! Copies the dense files of one group while the node makes new ones and removes old ones.
//!
//! The blocks of a dense file never change, and a deleted file can be read for as long as it is
//! open. So most files are copied early. Later, the few new files are opened and *held*, which
//! fixes the set of files that the node had at one moment.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::dense_file::{Original, copy_file, directory_with_dead_extents};
use super::live_source::Pace;
use super::source::{self, NodeFiles, OpenFile, without_time};
use super::target::CopyRoom;
use crate::data_dir::{dense_path, remove_if_there, unless_gone};
use hutong_core::dense::Block;
use hutong_core::shard::boundary::files::{FileIdentity, GroupFile};
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};

/// For how long a group's dense files are listed again, to get two equal listings in a row.
const LISTING_TIMEOUT: Duration = Duration::from_secs(20);

/// The dense files of a group, each with its inode, size and modification time. A file's number
/// alone doesn't identify it, since a node may reuse numbers after a restart.
pub(super) type Listing = BTreeMap<DenseId, FileIdentity>;

/// The progress of copying one Raft group's dense files into a backup.
pub(crate) struct DenseCopy {
    from: Rc<dyn NodeFiles>,
    group: RaftGroupId,
    room: CopyRoom,
    copied: Listing,
    /// The damaged blocks of each copied file. They do no harm if their records are no longer live.
    rotten: BTreeMap<DenseId, Vec<(PartitionKey, Block)>>,
    /// The dense files that the node had when they were last listed.
    wanted: Listing,
    /// The files that [`DenseCopy::hold`] has opened, and that aren't copied yet.
    held: BTreeMap<DenseId, Box<dyn OpenFile>>,
}

impl DenseCopy {
    /// Prepares to copy the dense files of a group.
    pub fn new(from: Rc<dyn NodeFiles>, group: RaftGroupId, room: CopyRoom) -> DenseCopy {
        DenseCopy {
            from,
            group,
            room,
            copied: Listing::new(),
            rotten: BTreeMap::new(),
            wanted: Listing::new(),
            held: BTreeMap::new(),
        }
    }

    /// Continues an earlier backup, whose dense files are already linked into the target directory.
    pub(super) fn resume(&mut self, copied: Listing) {
        self.copied = copied;
    }

    /// The dense files that were copied without damage, and that a later backup can therefore
    /// reuse.
    pub(super) fn intact(&self) -> Listing {
        let mut intact = self.copied.clone();
        let is_there = |id: &DenseId| dense_path(self.room.path(), self.group, *id).exists();
        intact.retain(|id, _| self.rotten.get(id).is_none_or(Vec::is_empty) && is_there(id));
        intact
    }

    /// Copies the dense files that the node has made since the last call, unless it deletes them
    /// first. Returns their size in bytes.
    ///
    /// # Errors
    /// If a file can't be read or written.
    pub(crate) fn catch_up(&mut self, pace: &mut Pace<'_>) -> Result<u64> {
        self.wanted = self.list()?;
        self.recognise_erased();
        self.remove_unwanted()?;
        let mut bytes = 0;
        for id in self.lacking() {
            let Some(file) = self.open(id)? else { continue };
            match self.copy(id, &*file, pace) {
                // The file was deleted during the copy. A remote node doesn't keep it open for us.
                Err(_) if self.open(id)?.is_none() => {}
                copied => bytes += copied?,
            }
        }
        Ok(bytes)
    }

    /// Fixes the backup's set of dense files to those that the node has now. The new ones are only
    /// opened, so this is quick. Returns whether the set has changed since the last listing.
    pub fn hold(&mut self) -> Result<bool> {
        let listing = self.list()?;
        let before = std::mem::replace(&mut self.wanted, listing);
        let began = Instant::now();
        while began.elapsed() < LISTING_TIMEOUT {
            self.held.clear();
            self.recognise_erased();
            for id in self.lacking() {
                if let Some(file) = self.open(id)? {
                    self.held.insert(id, file);
                }
            }
            // A listing that runs during a merge may miss both the merged file and the files that
            // it replaces. So the files are listed until two listings in a row are equal.
            let again = self.list()?;
            let lasting = |(id, identity): (&DenseId, &FileIdentity)| (*id, without_time(identity));
            if again.iter().map(lasting).eq(self.wanted.iter().map(lasting)) {
                return Ok(again != before);
            }
            self.wanted = again;
        }
        let DenseCopy { group, from, .. } = self;
        bail!(
            "the dense files of Raft group {group} of {from} keep changing: try again with less \
             load"
        )
    }

    /// Copies the files that `hold` has opened, and removes the copies of files that the node has
    /// replaced.
    pub fn finish(&mut self, pace: &mut Pace<'_>) -> Result<()> {
        self.remove_unwanted()?;
        for (id, file) in std::mem::take(&mut self.held) {
            self.copy(id, &*file, pace)?;
        }
        Ok(())
    }

    /// Passes each file that `hold` has opened to `copy`, which uploads it and returns its damaged
    /// blocks.
    pub(super) fn finish_by(
        &mut self,
        mut copy: impl FnMut(&Original<'_>, FileIdentity) -> Result<Vec<(PartitionKey, Block)>>,
    ) -> Result<()> {
        for (id, file) in std::mem::take(&mut self.held) {
            let identity @ [_, bytes, _] = self.wanted[&id];
            match copy(
                &Original { group: self.group, id, from: &*self.from, file: &*file, bytes },
                identity,
            ) {
                // The node has deleted the file meanwhile. The final check of the backup tells
                // whether its records are missing.
                Err(_) if self.open(id)?.is_none() => self.remove(id)?,
                rotten => drop(self.rotten.insert(id, rotten?)),
            }
        }
        Ok(())
    }

    /// The damaged blocks in all copied dense files.
    pub(crate) fn rotten(&self) -> Vec<(PartitionKey, Block)> {
        self.rotten.values().flatten().copied().collect()
    }

    /// Finds the copied files that have only changed because the node has overwritten deleted
    /// records in them with zeros. Such a file has a new modification time, but the same list of
    /// blocks, and needn't be copied again.
    fn recognise_erased(&mut self) {
        for id in self.lacking() {
            let directory = |file: &dyn OpenFile| directory_with_dead_extents(self.group, id, file);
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
        let lacking =
            self.wanted.iter().filter(|(id, identity)| self.copied.get(id) != Some(identity));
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
        format!("can't read dense file {id} of Raft group {} of {}", self.group, self.from)
    }

    fn copy(&mut self, id: DenseId, file: &dyn OpenFile, pace: &mut Pace<'_>) -> Result<u64> {
        let identity @ [_, bytes, _] = file.identity().with_context(|| self.unreadable(id))?;
        // A file of this name may be a hard link into an earlier backup, and must not be
        // overwritten.
        self.remove(id)?;
        let original = Original { group: self.group, id, from: &*self.from, file, bytes };
        let rotten = copy_file(&original, &self.room, pace);
        // A file that was deleted during the copy must not be mistaken for one whose list of blocks
        // is unreadable, so the file is asked for its identity once more.
        let rotten = rotten.and_then(|rotten| {
            file.identity().with_context(|| self.unreadable(id))?;
            Ok(rotten)
        });
        match rotten {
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
        let unwanted =
            self.copied.iter().filter(|(id, identity)| self.wanted.get(id) != Some(identity));
        Vec::from_iter(unwanted.map(|(id, _)| *id)).into_iter().try_for_each(|id| self.remove(id))
    }
}
