//! The scratch folder of a command that makes or reads a backup in a bucket. It may have gigabytes
//! and the users' keys, so the next command removes one that a killed command has left.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use nix::unistd::Uid;

use crate::data_dir::{names_in, random};

const PREFIX: &str = "hutong-backup-";
const FILES: &str = "files";

/// A folder below `$TMPDIR`, which is locked until it is removed.
pub(super) struct Scratch {
    dir: PathBuf,
    _lock: File,
}

impl Scratch {
    pub fn new() -> Result<Scratch> {
        let above = std::env::temp_dir();
        let others = names_in(&above).unwrap_or_default().into_iter();
        others.filter(|name| name.starts_with(PREFIX)).for_each(|it| remove_left(&above.join(it)));
        let dir = above.join(format!("{PREFIX}{:x}", u64::from_ne_bytes(random()?)));
        let made = DirBuilder::new().mode(0o700).create(&dir).and_then(|()| File::open(&dir));
        let lock = made.with_context(|| {
            format!("can't make a folder in {}: name another place in TMPDIR", above.display())
        })?;
        // Where there are no locks, no other command gets one either.
        let _ = lock.lock();
        Ok(Scratch { dir, _lock: lock })
    }

    /// The place for the files. It doesn't exist yet.
    pub fn files(&self) -> PathBuf {
        self.dir.join(FILES)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// A folder only gets files after its lock. So one that has files and no lock has lost its command.
fn remove_left(dir: &Path) {
    let is_own = |it: fs::Metadata| it.is_dir() && it.uid() == Uid::effective().as_raw();
    if fs::symlink_metadata(dir).is_ok_and(is_own)
        && dir.join(FILES).exists()
        && File::open(dir).is_ok_and(|it| it.try_lock().is_ok())
    {
        let _ = fs::remove_dir_all(dir);
    }
}
