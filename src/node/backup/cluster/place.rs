//! The directory that has the backups of a cluster.
//!
//! ```text
//! PLACE/lock                 flock, so that only one backup is made at a time
//! PLACE/partial/             the backup that is being made
//! PLACE/000007/backup.json   what the seventh backup holds
//! PLACE/000007/checksums     its files
//! PLACE/000007/group-N/      as in a data directory
//! ```
//!
//! A backup shares unchanged files with the previous backup, by hard links. A backup made by
//! release 0.3.0 may have entries behind those that it names, since that release appended to shared
//! segments.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use crate::backup::journal_copy::Tail;
use crate::data_dir::{create_private_dir, directory_text, names_in, unless_gone};
use crate::os::aligned::sync_dir;
use hutong_core::shard::boundary::files::FileIdentity;

/// The file that describes a backup.
pub(in crate::backup) const CONTENTS: &str = "backup.json";
const PARTIAL: &str = "partial";

/// The description of a cluster's backup, as `backup.json` stores it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Contents {
    /// The cluster's feature level. Releases that don't support this level can't read the backup.
    pub level: u16,
    pub cluster_id: String,
    /// A random number, by which restored nodes know that they have the same backup.
    pub id: u64,
    /// When the ends of the backup's journals were chosen, in milliseconds since 1970.
    pub made_at_ms: i64,
    pub segment_bytes: u64,
    pub topics: usize,
    pub partitions: usize,
    pub consumer_groups: usize,
    pub users: usize,
    /// The size in bytes of the backup's journals and dense files.
    pub bytes: u64,
    pub(in crate::backup) groups: BTreeMap<u32, GroupContents>,
}

/// The description of one Raft group in a cluster's backup.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::backup) struct GroupContents {
    /// The id of the data directory from which the group was read. Dense files differ between
    /// nodes, so the next backup can only reuse them if it reads the same directory.
    #[serde(with = "directory_text")]
    pub directory: u128,
    pub last: Tail,
    pub dense: BTreeMap<u32, FileIdentity>,
}

/// The directory with a cluster's backups, locked while a new backup is made in it.
pub(super) struct BackupsDir {
    path: PathBuf,
    _lock: Flock<File>,
}

impl BackupsDir {
    /// Creates or opens the directory, locks it, and removes the remains of an interrupted backup.
    pub fn open(path: &Path) -> Result<BackupsDir> {
        let shown = path.display();
        let above = path.parent().filter(|above| !above.as_os_str().is_empty());
        if let Some(above) = above.filter(|above| !above.exists()) {
            bail!(
                "can't make {shown}: make {} first, or mount the disk that belongs there",
                above.display()
            );
        }
        create_private_dir(path).with_context(|| format!("can't make {shown}"))?;
        let names = names_in(path)?;
        let is_ours = names.iter().any(|name| name == "lock")
            && !names.iter().any(|name| name == "hutong.json");
        ensure!(
            is_ours || names.iter().all(|name| name == "lost+found"),
            "{shown} has other files than backups: name a new directory"
        );
        let lock =
            File::create(path.join("lock")).with_context(|| format!("can't write to {shown}"))?;
        let Ok(_lock) = Flock::lock(lock, FlockArg::LockExclusiveNonblock) else {
            bail!("another backup writes to {shown}: try again when it is done");
        };
        let place = BackupsDir { path: path.to_path_buf(), _lock };
        place.remove_partial()?;
        Ok(place)
    }

    /// The directory of the backup that is being made.
    pub fn partial(&self) -> PathBuf {
        self.path.join(PARTIAL)
    }

    fn remove_partial(&self) -> Result<()> {
        let removed = unless_gone(fs::remove_dir_all(self.partial()));
        removed.map(drop).with_context(|| format!("can't remove {}", self.partial().display()))
    }

    /// Gives the new backup its number, and removes all but the newest `keep` backups. Returns the
    /// new backup's directory.
    pub fn finish(&self, keep: usize) -> Result<PathBuf> {
        let older = numbers(&self.path)?;
        let dir = self.path.join(name(older.last().map_or(1, |last| last + 1)));
        let failed = || format!("can't write to {}", self.path.display());
        fs::rename(self.partial(), &dir)
            .inspect_err(|_| drop(self.remove_partial()))
            .and_then(|()| sync_dir(&self.path))
            .with_context(failed)?;
        for number in older.iter().rev().skip(keep.saturating_sub(1)) {
            // The rename comes first, so that a crash leaves no half-deleted backup under its
            // number.
            fs::rename(self.path.join(name(*number)), self.partial()).with_context(failed)?;
            self.remove_partial()?;
        }
        Ok(dir)
    }
}

fn name(number: u64) -> String {
    format!("{number:06}")
}

/// The directories of the numbered backups below `path`, the newest last.
pub(in crate::backup) fn backups_in(path: &Path) -> Result<Vec<PathBuf>> {
    Ok(numbers(path)?.into_iter().map(|number| path.join(name(number))).collect())
}

/// The numbers of the backups below `path`, in ascending order.
fn numbers(path: &Path) -> Result<Vec<u64>> {
    let names = names_in(path)?.into_iter();
    let mut numbers = Vec::from_iter(
        names.filter_map(|text| text.parse().ok().filter(|number| name(*number) == text)),
    );
    numbers.sort_unstable();
    Ok(numbers)
}
