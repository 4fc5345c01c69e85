//! Keeps other users of the host out of Hutong's folders and files.
//!
//! The owner and the owning group keep the rights that the operator has given them. A directory
//! that the operator has made or mounted stays as it is, so each folder and file in it is closed by
//! itself.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;

use nix::sys::stat::{Mode, umask};

use super::files::{names_in, unless_gone};

/// The rights of those who are neither the owner of a file nor in its group.
const OTHERS: u32 = 0o007;

/// The files that lie directly in a data directory. Any other file there is the operator's.
const OWN_FILES: [&str; 9] = [
    "lock",
    "hutong.json",
    "nodes.json",
    "exposure.json",
    "ages.json",
    "acls-on",
    "votes",
    "copy",
    "checksums",
];

/// Adds the rights of others to the umask of this process. It must have no other thread yet.
pub fn close_new_files() {
    umask(umask(Mode::S_IRWXO) | Mode::S_IRWXO);
}

/// Makes the folder of a Raft group, unless it exists. The mode is explicit, because a default ACL
/// of the directory above it overrides the umask.
pub(crate) fn create_folder(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o777 & !OTHERS).create(path) {
        Err(_) if path.is_dir() => Ok(()),
        made => made,
    }
}

/// These permissions without any right for others.
pub(crate) fn without_others(permissions: Permissions) -> Permissions {
    Permissions::from_mode(permissions.mode() & !OTHERS)
}

/// Takes the rights of others from what an earlier release, or a tool like `cp`, has left in a data
/// directory. A failure is only a warning, since an existing node must start.
pub(super) fn close_existing(data_dir: &Path) {
    for name in names_in(data_dir).unwrap_or_default() {
        let path = data_dir.join(&name);
        let closed = match name.as_str() {
            name if name.starts_with("group-") => close_folder(data_dir, &path),
            // The next write uses a leftover temporary file again, and so keeps its mode.
            name if OWN_FILES.contains(&name.trim_end_matches(".tmp")) => close(&path),
            _ => continue,
        };
        if let Err(error) = closed {
            let shown = path.display();
            tracing::warn!(
                "can't close {shown} to other users of this host: {error}. Run 'chmod -R o= \
                 {shown}' as its owner"
            );
        }
    }
}

/// Closes the folder of a Raft group. If it is a mount point, its files are closed instead.
fn close_folder(data_dir: &Path, folder: &Path) -> io::Result<()> {
    if fs::symlink_metadata(folder)?.dev() == fs::metadata(data_dir)?.dev() {
        return close(folder);
    }
    fs::read_dir(folder)?.try_for_each(|entry| close(&entry?.path()))
}

fn close(path: &Path) -> io::Result<()> {
    match unless_gone(fs::metadata(path))? {
        Some(metadata) if metadata.mode() & OTHERS != 0 => {
            fs::set_permissions(path, without_others(metadata.permissions()))
        }
        _ => Ok(()),
    }
}
