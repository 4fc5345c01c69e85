//! Copies the dense files of one group while the node makes new ones and removes old ones.
//!
//! A dense file never changes, and it can be read for as long as it is open. So most files are
//! copied early. Later, the few that have come since are opened, which fixes the set of one moment.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::dense_file::{Original, copy_file};
use super::live_source::{Pace, open};
use super::target::Room;
use crate::data_dir::{dense_of_name, dense_path, group_dir, names_in, unless_gone};
use hutong_core::dense::manifest::Flaw;
use hutong_core::dense::{Block, Manifest};
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};

/// How often a directory is listed, until it is twice the same.
const LISTINGS_MAX: u32 = 1000;

/// Tells two files of one number apart. A node that restarts may use a number again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Identity {
    inode: u64,
    bytes: u64,
    written: (i64, i64),
}

impl Identity {
    fn of(file: &Metadata) -> Identity {
        let written = (file.mtime(), file.mtime_nsec());
        Identity { inode: file.ino(), bytes: file.len(), written }
    }
}

type Listing = BTreeMap<DenseId, Identity>;

/// The dense files of a group, copied in part.
pub(crate) struct DenseCopy {
    from: PathBuf,
    group: RaftGroupId,
    room: Room,
    copied: Listing,
    /// The damaged blocks of each copied file. They do no harm if they no longer count.
    rotten: BTreeMap<DenseId, Vec<(PartitionKey, Block)>>,
    /// The node's files at the last look.
    wanted: Listing,
    /// Those of them that aren't copied yet, after [`DenseCopy::hold`].
    held: BTreeMap<DenseId, File>,
}

impl DenseCopy {
    /// Prepares to copy the dense files of a group.
    pub fn new(from: &Path, group: RaftGroupId, room: Room) -> DenseCopy {
        let (copied, rotten, wanted, held) = Default::default();
        DenseCopy { from: from.to_path_buf(), group, room, copied, rotten, wanted, held }
    }

    /// Copies the files that are new, unless the node removes them first. Returns their size.
    ///
    /// # Errors
    /// A sentence: a file can't be read or written. The same is true for the other calls.
    pub(crate) fn catch_up(&mut self, pace: &mut Pace<'_>) -> Result<u64> {
        self.wanted = self.list()?;
        self.remove_unwanted()?;
        let mut bytes = 0;
        for id in self.lacking() {
            if let Some(file) = self.open(id)? {
                bytes += self.copy(id, &file, pace)?;
            }
        }
        Ok(bytes)
    }

    /// Decides that the copy gets exactly the files that the node has now. It takes no time.
    /// Returns whether they are others than at the last look.
    pub fn hold(&mut self) -> Result<bool> {
        let listing = self.list()?;
        let before = std::mem::replace(&mut self.wanted, listing);
        for _ in 0..LISTINGS_MAX {
            self.held.clear();
            for id in self.lacking() {
                let file = self.open(id)?;
                self.held.extend(file.map(|file| (id, file)));
            }
            // One listing may miss both a merged file and those that it has replaced.
            let again = self.list()?;
            if again == self.wanted {
                return Ok(again != before);
            }
            self.wanted = again;
        }
        let (group, from) = (self.group, self.from.display());
        bail!("the dense files of group {group} of {from} keep changing: try again with less load")
    }

    /// Copies the files that are held, and removes those that they have replaced.
    pub fn finish(&mut self, pace: &mut Pace<'_>) -> Result<()> {
        self.remove_unwanted()?;
        for (id, file) in std::mem::take(&mut self.held) {
            self.copy(id, &file, pace)?;
        }
        Ok(())
    }

    /// Tells the manifest of the copy which of its blocks are damaged.
    pub(crate) fn mark_rotten(&self, manifest: &mut Manifest) {
        for (key, block) in self.rotten.values().flatten() {
            manifest.set_flaw(*key, block, Flaw::Rotten);
        }
    }

    fn lacking(&self) -> Vec<DenseId> {
        let lacking = self.wanted.iter().filter(|(id, it)| self.copied.get(id) != Some(it));
        lacking.map(|(id, _)| *id).collect()
    }

    fn list(&self) -> Result<Listing> {
        let mut listing = Listing::new();
        let names = names_in(&group_dir(&self.from, self.group))?;
        for id in names.iter().filter_map(|name| dense_of_name(name)) {
            let path = dense_path(&self.from, self.group, id);
            let found = unless_gone(fs::metadata(&path));
            let found = found.with_context(|| format!("can't open {}", path.display()))?;
            listing.extend(found.map(|file| (id, Identity::of(&file))));
        }
        Ok(listing)
    }

    fn open(&self, id: DenseId) -> Result<Option<File>> {
        let path = dense_path(&self.from, self.group, id);
        unless_gone(open(&path)).with_context(|| format!("can't open {}", path.display()))
    }

    fn copy(&mut self, id: DenseId, file: &File, pace: &mut Pace<'_>) -> Result<u64> {
        let path = dense_path(&self.from, self.group, id);
        let facts = file.metadata().with_context(|| format!("can't read {}", path.display()))?;
        let original = Original { group: self.group, id, path: &path, file, bytes: facts.len() };
        self.rotten.insert(id, copy_file(&original, &self.room, pace)?);
        self.copied.insert(id, Identity::of(&facts));
        Ok(facts.len())
    }

    fn remove_unwanted(&mut self) -> Result<()> {
        for (id, _) in self.copied.extract_if(.., |id, it| self.wanted.get(id) != Some(it)) {
            self.rotten.remove(&id);
            let removed = fs::remove_file(dense_path(self.room.path(), self.group, id));
            unless_gone(removed).map_err(|error| self.room.failed(&error))?;
        }
        Ok(())
    }
}
