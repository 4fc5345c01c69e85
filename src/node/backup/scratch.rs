//! The temporary folder of a command that makes or reads a backup in a bucket, or restores single
//! topics. The folder may hold gigabytes, and the users' credentials. So each command removes the
//! folders that killed commands have left behind.

use std::fs::{self, DirBuilder, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::unistd::Uid;

use crate::data_dir::{names_in, random};

const PREFIX: &str = "hutong-backup-";
const FILES: &str = "files";

/// A private folder below `$TMPDIR`. It is locked while this value exists, and removed when the
/// value is dropped.
pub struct Scratch {
    dir: PathBuf,
    _lock: File,
}

impl Scratch {
    /// Makes the folder.
    ///
    /// # Errors
    /// If the file system refuses.
    pub fn new() -> Result<Scratch> {
        Scratch::below(&std::env::temp_dir())
    }

    /// Like [`Scratch::new`], in another place than `$TMPDIR`.
    pub(super) fn below(above: &Path) -> Result<Scratch> {
        let others = names_in(above).unwrap_or_default().into_iter();
        for name in others.filter(|name| name.starts_with(PREFIX)) {
            remove_if_abandoned(&above.join(name));
        }
        let dir = above.join(format!("{PREFIX}{:x}", u64::from_ne_bytes(random()?)));
        let made = DirBuilder::new().mode(0o700).create(&dir).and_then(|()| File::open(&dir));
        let lock = made.with_context(|| {
            format!("can't make a folder in {}: name another place in TMPDIR", above.display())
        })?;
        // A failure is harmless: on a file system without locks, no other command can lock this
        // folder either, and so none removes it.
        let _ = lock.lock();
        Ok(Scratch { dir, _lock: lock })
    }

    /// The path of the whole folder.
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// The path of the subfolder for the backup's files. The caller must create it.
    pub fn files(&self) -> PathBuf {
        Scratch::files_in(&self.dir)
    }

    /// The same, for the folder of another process.
    pub fn files_in(dir: &Path) -> PathBuf {
        dir.join(FILES)
    }

    /// Removes the folder of another process, if it has the name of such a folder.
    pub fn remove(dir: &Path) {
        if dir.file_name().is_some_and(|name| name.as_bytes().starts_with(PREFIX.as_bytes())) {
            let _ = fs::remove_dir_all(dir);
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Removes this user's scratch folder if its command has died. A command locks its folder before it
/// puts files there, so a folder with files and without a lock is abandoned.
fn remove_if_abandoned(dir: &Path) {
    let is_own = |found: fs::Metadata| found.is_dir() && found.uid() == Uid::effective().as_raw();
    if fs::symlink_metadata(dir).is_ok_and(is_own)
        && dir.join(FILES).exists()
        && File::open(dir).is_ok_and(|folder| folder.try_lock().is_ok())
    {
        let _ = fs::remove_dir_all(dir);
    }
}
