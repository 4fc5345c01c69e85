//! Finds the file system of a directory, and names its known risks for records.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};

/// The message for a file system on which [`can_reserve`] returns false, with the cure.
pub const NO_FALLOCATE: &str = "this file system can't reserve disk space (fallocate), which \
                                journals need: use XFS, or ext4 with extents";

/// Tests on an empty file whether its file system supports `fallocate`. A full disk passes.
pub fn can_reserve(empty: &File) -> bool {
    let reserved = fallocate(empty, FallocateFlags::empty(), 0, 1);
    let _ = empty.set_len(0);
    reserved != Err(Errno::EOPNOTSUPP)
}

/// A warning with its cure, if this type of file system is known to lose records or to end a node.
pub fn weakness(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "tmpfs" | "ramfs" => {
            "this is memory: all records are gone when the host stops; put the data directory on a \
             disk"
        }
        "btrfs" => {
            "a full disk can end the node after a snapshot, or if btrfs has no room for its \
             metadata: keep space free, or use ext4 or XFS"
        }
        "zfs" | "bcachefs" | "nilfs2" => {
            "each write needs new blocks here, so a full disk can end the node: keep space free, \
             or use ext4 or XFS"
        }
        _ if kind.starts_with("nfs") || kind.starts_with("fuse") || kind == "cifs" => {
            "what a network file system calls written may not be on a disk: use a local one, ext4 \
             or XFS"
        }
        _ => return None,
    })
}

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The type of the file system, such as `ext4` or `xfs`.
    pub kind: String,
    /// The source of the mount, which is usually the path of a device.
    pub source: String,
    /// The directory at which the file system is mounted.
    pub point: PathBuf,
    /// The mount options, such as `rw,noatime`.
    pub options: String,
}

/// The mount that a directory is on.
pub fn mount_of(directory: &Path) -> Option<Mount> {
    find_mount(&fs::read_to_string("/proc/self/mountinfo").ok()?, directory)
}

/// The mount with the longest mount point above the directory. Of several mounts at one point, the
/// last hides the others.
fn find_mount(mountinfo: &str, directory: &Path) -> Option<Mount> {
    mountinfo
        .lines()
        .filter_map(parse_mount)
        .filter(|mount| directory.starts_with(&mount.point))
        .max_by_key(|mount| mount.point.components().count())
}

/// Parses a line of `/proc/self/mountinfo`, such as
/// `27 1 254:0 / /mnt rw,relatime shared:1 - ext4 /dev/vda rw`.
fn parse_mount(line: &str) -> Option<Mount> {
    let (left, right) = line.split_once(" - ")?;
    let mut left = left.split(' ').skip(4);
    let point = PathBuf::from(unescape(left.next()?));
    let options = left.next()?.to_owned();
    let mut right = right.split(' ');
    let kind = right.next()?.to_owned();
    let source = unescape(right.next()?);
    Some(Mount { kind, source, point, options })
}

/// Decodes the octal escapes in a path of `/proc/self/mountinfo`, such as `\040` for a blank.
fn unescape(text: &str) -> String {
    text.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTINFO: &str = "\
        22 27 0:21 / /proc rw,relatime - proc proc rw\n\
        27 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard\n\
        30 27 8:1 / /data\\040disk rw,noatime - xfs /dev/sda1 rw\n";

    #[test]
    fn the_longest_mount_point_wins() {
        let found = |path| find_mount(MOUNTINFO, Path::new(path)).unwrap();
        assert_eq!(found("/home/x").kind, "ext4");
        assert_eq!(found("/data disk/y").source, "/dev/sda1");
        assert_eq!(found("/data disk/y").options, "rw,noatime");
        assert_eq!(find_mount("", Path::new("/")), None);
        assert_eq!(find_mount("nonsense\n1 2 - 3\n", Path::new("/")), None);
    }
}
