//! The directory that a copy is written to. If the copy fails, everything in it is deleted again.

use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, Result, bail};
use nix::errno::Errno;
use nix::unistd::Uid;

use crate::config::ByteSize;
use crate::data_dir::{group_dir, group_files, names_in, private, replace_file};
use crate::disk::failure::is_full;
use crate::os::aligned::sync_dir;
use crate::os::process::disk;
use hutong_core::journal::source::GroupFiles;
use hutong_protocol::limits::SEGMENTS_AHEAD;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};

/// The Unix permissions of a backup's directory until the copy is complete.
const PRIVATE: u32 = 0o700;

/// An error of a backup that a retry wouldn't cure.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Final(pub String);

/// The directory into which a backup or a restore writes. Its contents are deleted when this value
/// is dropped, unless the copy was completed.
pub struct Target {
    path: PathBuf,
    /// Whether the directory was created for the copy.
    is_new: bool,
    is_whole: bool,
    room: CopyRoom,
}

/// The free space that a copy may use.
#[derive(Clone, Debug)]
pub(crate) struct CopyRoom {
    path: PathBuf,
    /// Free space that the node needs for its next segments, if the copy is on the same disk.
    kept: u64,
}

impl Target {
    /// Creates the directory `to` for a copy of the data directory `from`, or accepts an empty one.
    ///
    /// # Errors
    /// If the directory can't be made, or isn't fit for a copy.
    pub fn make(from: &Path, segment_bytes: u64, to: &Path) -> Result<Target> {
        let shown = to.display();
        let path = resolve(to)?;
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

    /// Creates the directory `to`, or accepts an empty one. Unlike `make`, this reserves no disk
    /// space for a node on the same machine.
    ///
    /// # Errors
    /// If the directory can't be made, or isn't fit for a copy.
    pub fn at(to: &Path) -> Result<Target> {
        let shown = to.display();
        let path = resolve(to)?;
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
        // If two backups have found the directory empty, only one can create the folder of group 0.
        // That folder is private, since it gets the users' credentials.
        let catalog = group_dir(&path, CATALOG_GROUP);
        if let Err(error) = fs::DirBuilder::new().mode(PRIVATE).create(catalog) {
            match error.kind() {
                io::ErrorKind::AlreadyExists => {
                    bail!("another backup writes to {shown}: name another directory")
                }
                _ => bail!("can't write to {shown}: {error}"),
            }
        }
        let room = CopyRoom { path: path.clone(), kept: 0 };
        Ok(Target { path, is_new, is_whole: false, room })
    }

    /// Reserves the disk space that the node with this data directory needs for its next segments.
    pub(super) fn spare(&mut self, data_dir: &Path, segment_bytes: u64) {
        self.room.kept = room_of_node(data_dir, segment_bytes);
    }

    /// The absolute path of the copy's directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The free space that the copy may use.
    pub fn room(&self) -> CopyRoom {
        self.room.clone()
    }

    /// Creates the directory of a group, if it doesn't exist.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn group(&self, group: RaftGroupId) -> Result<PathBuf> {
        let dir = group_dir(&self.path, group);
        private::create_folder(&dir).map_err(|error| self.failed(&error))?;
        Ok(dir)
    }

    /// Lists the copied files of a group, after writing an empty vote file for it. The votes of the
    /// original node mean nothing in a restored cluster.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn files(&self, group: RaftGroupId) -> Result<GroupFiles> {
        self.write(&self.group(group)?, "vote", &[])?;
        group_files(&self.path, group)
    }

    /// Removes what was copied of a group.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn remove(&self, group: RaftGroupId) -> Result<()> {
        fs::remove_dir_all(group_dir(&self.path, group)).map_err(|error| self.failed(&error))
    }

    /// Writes a file and syncs it to the disk.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn write(&self, dir: &Path, name: &str, bytes: &[u8]) -> Result<()> {
        replace_file(dir, name, bytes).map_err(|error| self.failed(&error))
    }

    /// Turns a failed write into an error for the operator, with its cause and a cure.
    pub fn failed(&self, error: &io::Error) -> anyhow::Error {
        self.room.failed(error)
    }

    /// Marks the copy as complete, so that it isn't deleted. If this process runs as root, the
    /// files are given to the user who owns the original.
    ///
    /// # Errors
    /// If the file system reports an error.
    pub fn finish(&mut self, from: &Path) -> Result<()> {
        let original =
            fs::metadata(from).with_context(|| format!("can't open {}", from.display()))?;
        if Uid::effective().is_root() {
            give(&self.path, original.uid(), original.gid())
                .map_err(|error| self.failed(&error))?;
        }
        if self.is_new {
            fs::set_permissions(&self.path, private::without_others(original.permissions()))
                .map_err(|error| self.failed(&error))?;
        }
        self.keep()
    }

    /// Syncs the directory and marks the copy as complete, without changing the owner of its files.
    ///
    /// # Errors
    /// If the file system reports an error.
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
        // `hutong.json` is deleted first, since no node starts on an incomplete copy without it.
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

impl CopyRoom {
    /// The directory of the copy.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The folder of a Raft group within the copy.
    pub fn group(&self, group: RaftGroupId) -> PathBuf {
        group_dir(&self.path, group)
    }

    /// Checks that the node has enough space left if the copy grows by `bytes` bytes.
    ///
    /// # Errors
    /// `ENOSPC`, if the copy would take the space that is reserved for the node.
    pub fn check(&self, bytes: u64) -> io::Result<()> {
        match self.kept > 0 && space(&self.path).free < bytes + self.kept {
            true => Err(Errno::ENOSPC.into()),
            false => Ok(()),
        }
    }

    /// Turns a failed write into an error for the operator, with its cause and a cure.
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

/// Makes a directory's path absolute. The directory needn't exist yet, but its parent must.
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

/// The free space and the size of a disk, in bytes.
struct Space {
    /// The space that any user may use. The node needn't be root, though this command may be.
    free: u64,
    size: u64,
}

/// Measures the disk that a directory lies on. A disk of unknown size is taken to be unlimited.
fn space(path: &Path) -> Space {
    match disk(path) {
        Some((free, size)) if size > 0 => Space { free, size },
        _ => Space { free: u64::MAX, size: u64::MAX },
    }
}

/// Whether two directories share their free space. On btrfs and ZFS they may do so although their
/// device numbers differ, so the disks' sizes are compared too. Mistaking two equal disks for one
/// does little harm.
fn is_same_disk(one: &Path, other: &Path, segment_bytes: u64) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|told| told.dev()).ok();
    let Space { free, size } = space(one);
    let Space { free: other_free, size: other_size } = space(other);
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
    // Symbolic links aren't followed: the directory may have existed before, with links that its
    // owner has put there.
    lchown(path, Some(user), Some(group))
}
