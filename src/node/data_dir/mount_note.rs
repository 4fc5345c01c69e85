//! Keeps the systemd service from starting while the disk of its data directory isn't mounted.
//!
//! The node would find an empty directory below the mount point, or an old one, and would serve it
//! as if all records were gone. So each start notes the mount point in a file on another disk. The
//! disk itself isn't noted, so a new disk may replace a lost one.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use super::files::{read_if_there, replace_file};

/// The name of the note in the service's directory.
const NAME: &str = "mount-point";

/// Compares the mount point of the data directory with that of the last start, and notes it.
///
/// # Errors
/// If the data directory lies below the noted mount point, and nothing is mounted there.
pub fn check_and_renew(data_dir: &Path, service_dir: &Path) -> Result<()> {
    let Some((resolved, mount_point)) = locate(data_dir) else { return Ok(()) };
    let note = service_dir.join(NAME);
    let bytes = read_if_there(&note)?.unwrap_or_default();
    let noted = Path::new(OsStr::from_bytes(&bytes));
    if noted == mount_point {
        return Ok(());
    }
    if resolved.starts_with(noted) && !mount_point.starts_with(noted) {
        bail!(
            "the data directory {} was on a disk at {}, and nothing is mounted there now: mount \
             that disk, or remove {} if the node is to go on without it",
            data_dir.display(),
            noted.display(),
            note.display()
        );
    }
    // A node must be able to start on a full disk.
    if let Err(error) = replace_file(service_dir, NAME, mount_point.as_os_str().as_bytes()) {
        tracing::warn!(
            "can't write {}, so a missing mount goes unnoticed: {error}",
            note.display()
        );
    }
    Ok(())
}

/// The path of a directory without symbolic links, and the mount point of its file system. The
/// directory needn't exist. Device numbers decide, since the unit's sandbox adds bind mounts.
fn locate(dir: &Path) -> Option<(PathBuf, PathBuf)> {
    let dir = std::path::absolute(dir).ok()?;
    let existing = dir.ancestors().find(|path| path.exists())?;
    let real = fs::canonicalize(existing).ok()?;
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    let mount_point = real.ancestors().take_while(|path| device(path) == device(&real)).last()?;
    Some((real.join(dir.strip_prefix(existing).ok()?), mount_point.to_path_buf()))
}
