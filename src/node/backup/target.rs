//! The directory that a copy is written to. If the copy fails, everything in it is deleted again.

use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, Result, bail};
use nix::errno::Errno;
use nix::unistd::Uid;

use crate::config::ByteSize;
use crate::data_dir::{group_dir, group_files, names_in, replace_file};
use crate::disk::failure::is_full;
use crate::os::aligned::sync_dir;
use crate::os::process::disk;
use hutong_core::journal::source::GroupFiles;
use hutong_protocol::limits::SEGMENTS_AHEAD;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};

/// The mode of the directory until the copy is complete.
const PRIVATE: u32 = 0o700;

/// An error that another attempt wouldn't cure.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Final(pub String);

/// The directory of a copy.
pub struct Target {
    path: PathBuf,
    /// Whether the directory was created for the copy.
    is_new: bool,
    is_whole: bool,
    room: Room,
}

/// The free space that a copy may use.
#[derive(Clone, Debug)]
pub(crate) struct Room {
    path: PathBuf,
    /// Free space that the node needs for its next segments, if the copy is on the same disk.
    kept: u64,
}

impl Target {
    /// Creates the directory, or takes an empty one.
    ///
    /// # Errors
    /// A sentence: what is wrong with it, and what to do.
    pub fn make(from: &Path, segment_bytes: u64, to: &Path) -> Result<Target> {
        let (shown, path) = (to.display(), resolve(to)?);
        if path.starts_with(from) {
            bail!(
                "{shown} lies in the data directory itself: choose a place outside of {}, on \
                 another disk",
                from.display()
            );
        }
        let mut target = Target::at(to)?;
        if is_same_disk(from, &path, segment_bytes) {
            target.room.kept = room_of_node(from, segment_bytes);
        }
        Ok(target)
    }

    /// The same for a copy whose original isn't in use on this machine.
    ///
    /// # Errors
    /// A sentence: what is wrong with it, and what to do.
    pub fn at(to: &Path) -> Result<Target> {
        let (shown, path) = (to.display(), resolve(to)?);
        let is_new = match fs::DirBuilder::new().mode(PRIVATE).create(&path) {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
            Err(error) => bail!("can't make {shown}: {error}"),
        };
        let names = names_in(&path)?;
        // Every new ext4 file system has this directory.
        if names.iter().any(|name| name != "lost+found") {
            let has = |start| names.iter().any(|name| name.starts_with(start));
            bail!(match (has("hutong.json"), has("group-")) {
                (true, _) => format!("{shown} is a data directory already: name a new one"),
                (false, true) => format!(
                    "{shown} has a copy that was cut off: remove it first, unless another backup \
                     still writes to it"
                ),
                (false, false) => format!("{shown} isn't empty: name a new directory"),
            });
        }
        // Of two backups that found it empty, one makes this directory. It gets the users' keys.
        let catalog = group_dir(&path, CATALOG_GROUP);
        if let Err(error) = fs::DirBuilder::new().mode(PRIVATE).create(catalog) {
            match error.kind() {
                io::ErrorKind::AlreadyExists => {
                    bail!("another backup writes to {shown}: name another directory")
                }
                _ => bail!("can't write to {shown}: {error}"),
            }
        }
        let room = Room { path: path.clone(), kept: 0 };
        Ok(Target { path, is_new, is_whole: false, room })
    }

    /// Leaves a node on the same disk the room that it needs.
    pub(super) fn spare(&mut self, data_dir: &Path, segment_bytes: u64) {
        self.room.kept = room_of_node(data_dir, segment_bytes);
    }

    /// Its absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The free space that the copy may use.
    pub fn room(&self) -> Room {
        self.room.clone()
    }

    /// Creates the directory of a group, if it doesn't exist.
    ///
    /// # Errors
    /// A sentence.
    pub fn group(&self, group: RaftGroupId) -> Result<PathBuf> {
        let dir = group_dir(&self.path, group);
        fs::create_dir_all(&dir).map_err(|error| self.failed(&error))?;
        Ok(dir)
    }

    /// The files of a group. The votes of the original node mean nothing in a cluster of its own.
    ///
    /// # Errors
    /// A sentence.
    pub fn files(&self, group: RaftGroupId) -> Result<GroupFiles> {
        self.write(&self.group(group)?, "vote", &[])?;
        group_files(&self.path, group)
    }

    /// Removes what was copied of a group.
    ///
    /// # Errors
    /// A sentence.
    pub fn remove(&self, group: RaftGroupId) -> Result<()> {
        fs::remove_dir_all(group_dir(&self.path, group)).map_err(|error| self.failed(&error))
    }

    /// Writes a file and syncs it to the disk.
    ///
    /// # Errors
    /// A sentence.
    pub fn write(&self, dir: &Path, name: &str, bytes: &[u8]) -> Result<()> {
        replace_file(dir, name, bytes).map_err(|error| self.failed(&error))
    }

    /// Explains a failed write.
    pub fn failed(&self, error: &io::Error) -> anyhow::Error {
        self.room.failed(error)
    }

    /// Keeps the copy, because it is complete. Root gives it to the owner of the original.
    ///
    /// # Errors
    /// A sentence.
    pub fn finish(&mut self, from: &Path) -> Result<()> {
        let original =
            fs::metadata(from).with_context(|| format!("can't open {}", from.display()))?;
        if Uid::effective().is_root() {
            give(&self.path, original.uid(), original.gid())
                .map_err(|error| self.failed(&error))?;
        }
        if self.is_new {
            fs::set_permissions(&self.path, original.permissions())
                .map_err(|error| self.failed(&error))?;
        }
        self.keep()
    }

    /// Keeps the copy as it is.
    ///
    /// # Errors
    /// A sentence.
    pub fn keep(&mut self) -> Result<()> {
        sync_dir(&self.path).map_err(|error| self.failed(&error))?;
        self.is_whole = true;
        Ok(())
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if self.is_whole {
            return;
        }
        // This first: without it, no node starts on what is left.
        let _ = fs::remove_file(self.path.join("hutong.json"));
        for name in names_in(&self.path).unwrap_or_default() {
            let path = self.path.join(&name);
            if name.starts_with("group-") {
                let _ = fs::remove_dir_all(path);
            } else if name != "lost+found" {
                let _ = fs::remove_file(path);
            }
        }
        if self.is_new {
            let _ = fs::remove_dir(&self.path);
        }
    }
}

impl Room {
    /// The directory of the copy.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of a group in it.
    pub fn group(&self, group: RaftGroupId) -> PathBuf {
        group_dir(&self.path, group)
    }

    /// Checks that the node has enough space left if the copy grows by `bytes` bytes.
    ///
    /// # Errors
    /// As the system would say it: there is no space.
    pub fn check(&self, bytes: u64) -> io::Result<()> {
        match self.kept > 0 && space(&self.path).0 < bytes + self.kept {
            true => Err(Errno::ENOSPC.into()),
            false => Ok(()),
        }
    }

    /// Explains a failed write.
    pub fn failed(&self, error: &io::Error) -> anyhow::Error {
        let shown = self.path.display();
        let why = match (is_full(error), self.kept) {
            (false, _) => format!("can't write to {shown}: {error}"),
            (true, 0) => format!(
                "the disk of {shown} is full: free some space, or choose another one. What was \
                 copied is removed again"
            ),
            (true, kept) => format!(
                "the disk of {shown} is that of the node, which needs {} of it for itself, and the \
                 copy leaves less: choose another disk. What was copied is removed again",
                ByteSize(kept)
            ),
        };
        Final(why).into()
    }
}

/// The absolute path of a directory that may not exist yet, in one that does.
fn resolve(to: &Path) -> Result<PathBuf> {
    let shown = to.display();
    let above = to.parent().filter(|above| !above.as_os_str().is_empty());
    let above = above.unwrap_or(Path::new("."));
    match (fs::canonicalize(to), to.file_name()) {
        (Err(error), Some(name)) if error.kind() == io::ErrorKind::NotFound => {
            let above = fs::canonicalize(above).with_context(|| {
                format!(
                    "can't make {shown}: make {} first, or mount the disk that belongs there",
                    above.display()
                )
            })?;
            Ok(above.join(name))
        }
        (path, _) => path.with_context(|| format!("can't open {shown}")),
    }
}

/// The free space of a directory's disk that any user may use, and its size. The node needn't be
/// root, though this command may be.
fn space(path: &Path) -> (u64, u64) {
    disk(path).filter(|(_, size)| *size > 0).unwrap_or((u64::MAX, u64::MAX))
}

/// Whether two directories share their free space. Those of btrfs and ZFS may do so though the
/// system counts them as devices of their own. Taking two equal disks for one does little harm.
fn is_same_disk(one: &Path, other: &Path, segment_bytes: u64) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|told| told.dev()).ok();
    let ((free, size), (other_free, other_size)) = (space(one), space(other));
    device(one) == device(other) || size == other_size && free.abs_diff(other_free) < segment_bytes
}

/// The space that a node needs for the next segments of all its groups.
fn room_of_node(data_dir: &Path, segment_bytes: u64) -> u64 {
    let names = names_in(data_dir).unwrap_or_default();
    let groups = names.iter().filter(|name| name.starts_with("group-")).count() as u64;
    groups * SEGMENTS_AHEAD * segment_bytes
}

/// Changes the owner of a directory and of everything in it.
fn give(path: &Path, user: u32, group: u32) -> io::Result<()> {
    let told = fs::symlink_metadata(path)?;
    if told.is_dir() {
        for entry in fs::read_dir(path)? {
            give(&entry?.path(), user, group)?;
        }
    }
    // Not what a link leads to: the directory may have been there, with links of its owner.
    lchown(path, Some(user), Some(group))
}
