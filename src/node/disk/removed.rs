//! Frees the space of removed dense files and recycled segments bit by bit.
//!
//! A file system that discards freed blocks keeps the disk busy for a time that grows with the
//! file, and journal writes wait meanwhile (`kernel-notes/011-*`). So a removed file is only
//! renamed at first. Any number of such files can wait, also through a restart. A dense file that
//! once was a segment becomes a recycled segment, if its journal needs one.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::libc;

use super::disk_room::{self, GroupFileNames};
use super::recycled::{RECYCLED_SEGMENTS_MIN, reuses_files, revive};
use crate::data_dir::{group_dir, is_removed, remove_if_there, removed_path};
use crate::os::aligned::sync_dir;

/// The `fcntl` command that chooses the signal for a broken lease. The crate `libc` lacks it.
const F_SETSIG: libc::c_int = 10;

/// Marks a file as removed by renaming it, if it exists. [`Removed`] frees its space later.
pub(crate) fn remove_later(path: &Path) -> io::Result<()> {
    // On a full disk there may be no room for another name.
    fs::rename(path, removed_path(path)).or_else(|_| remove_if_there(path))
}

/// The removed files of a data directory.
pub(crate) struct Removed {
    data_dir: PathBuf,
    segment_bytes: u64,
    /// The removed files that still take space. The last in the list is freed first.
    listed: Vec<PathBuf>,
    /// Whether the directory may have files that aren't listed.
    has_more: bool,
}

impl Removed {
    /// Makes an empty list. The first call of `free` finds the files that an earlier process has
    /// left.
    pub fn new(data_dir: &Path, segment_bytes: u64) -> Removed {
        Removed {
            data_dir: data_dir.to_path_buf(),
            segment_bytes,
            listed: Vec::new(),
            has_more: true,
        }
    }

    /// Notes that a file may have been removed.
    pub(crate) fn note_more(&mut self) {
        self.has_more = true;
    }

    /// Whether nothing is left to free.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && !self.has_more
    }

    /// Frees up to `bytes` bytes of one removed file, or the whole file if it can't be truncated.
    pub fn free(&mut self, bytes: u64) {
        if std::mem::take(&mut self.has_more) {
            self.list();
        }
        if let Some(path) = self.listed.pop_if(|path| !shrink(path, bytes))
            && let Err(error) = remove_if_there(&path)
        {
            tracing::warn!("can't remove {}: {error}", path.display());
        }
    }

    /// Frees all files at once, also those that other threads have removed.
    pub(crate) fn free_all(&mut self) {
        self.listed.clear();
        self.has_more = false;
        disk_room::remove_where(&self.data_dir, is_removed);
    }

    fn list(&mut self) {
        self.listed.clear();
        for GroupFileNames { group, mut names } in disk_room::groups(&self.data_dir) {
            let dir = group_dir(&self.data_dir, group);
            let mut recycled_segments = disk_room::count(&names, "spare-");
            let wanted = if reuses_files(&dir, &names) { RECYCLED_SEGMENTS_MIN } else { 0 };
            names.retain(|name| is_removed(name));
            let paths = names.iter().map(|name| dir.join(name));
            // After a loss of power, a file that was cut must not come back under its old name.
            if !names.is_empty() && sync_dir(&dir).is_err() {
                paths.for_each(|path| drop(fs::remove_file(path)));
                continue;
            }
            for path in paths {
                let file = if recycled_segments < wanted { open_alone(&path) } else { None };
                match file.is_some_and(|file| revive(&path, &file, self.segment_bytes)) {
                    true => recycled_segments += 1,
                    false => self.listed.push(path),
                }
            }
        }
        // The shortest file is freed first: it may be truncated already, while a whole file may
        // still become a recycled segment.
        self.listed.sort_by_cached_key(|path| {
            Reverse(fs::metadata(path).map_or(0, |metadata| metadata.len()))
        });
    }
}

/// Cuts this much off a file, unless it is shorter. A file that others can read is left whole.
fn shrink(path: &Path, bytes: u64) -> bool {
    let Some(file) = open_alone(path) else { return false };
    let left = file.metadata().ok().and_then(|metadata| metadata.len().checked_sub(bytes));
    left.is_some_and(|left| file.set_len(left).is_ok())
}

/// Opens a file that has no other name and no other reader.
fn open_alone(path: &Path) -> Option<File> {
    let file = File::options().read(true).write(true).open(path).ok()?;
    let has_one_name =
        file.metadata().is_ok_and(|metadata| metadata.nlink() == 1) && !path.is_symlink();
    (has_one_name && is_open_only_here(&file)).then_some(file)
}

/// Whether no other descriptor has this file open, such as a backup's. The kernel only grants a
/// write lease in that case.
fn is_open_only_here(file: &File) -> bool {
    // SAFETY: these commands take a number, and the descriptor is open.
    let set = |command, to: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, to) == 0 };
    // The default signal for a broken lease would end the process. SIGURG is ignored.
    set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::{dense_path, group_files, names_in, prepare_group};
    use hutong_protocol::model::ids::{DenseId, RaftGroupId};
    use hutong_testkit::TempDir;

    const GROUP: RaftGroupId = RaftGroupId(1);

    /// A data directory with this many dense files of three pages.
    fn with_files(files: u32) -> (TempDir, Vec<PathBuf>) {
        let dir = TempDir::default();
        prepare_group(&dir, GROUP).unwrap();
        let paths: Vec<_> =
            (0..files).map(|number| dense_path(&dir, GROUP, DenseId(number))).collect();
        paths.iter().for_each(|path| fs::write(path, [1; 12288]).unwrap());
        (dir, paths)
    }

    #[test]
    fn a_file_shrinks_piece_by_piece_unless_it_has_a_reader_or_another_name() {
        for other in ["nobody", "reader", "hard link", "symbolic link"] {
            let (dir, paths) = with_files(1);
            let path = &paths[0];
            let link = dir.join("link");
            let reader = (other == "reader").then(|| File::open(path).unwrap());
            if other.ends_with("link") {
                fs::hard_link(path, &link).unwrap();
            }
            if other == "symbolic link" {
                fs::remove_file(path).unwrap();
                std::os::unix::fs::symlink(&link, path).unwrap();
            }
            remove_later(path).unwrap();
            Removed::new(&dir, 1 << 20).free(4096);
            let bytes = |path| fs::metadata(path).map(|metadata| metadata.len()).ok();
            assert_eq!(bytes(removed_path(path)), (other == "nobody").then_some(8192), "{other}");
            assert!(reader.is_none_or(|file| file.metadata().unwrap().len() == 12288));
            assert!(bytes(link).is_none_or(|bytes| bytes == 12288));
        }
    }

    #[test]
    fn any_number_of_files_waits_through_a_start_and_goes_when_room_is_needed() {
        let (dir, paths) = with_files(100);
        let left = || names_in(&group_dir(&dir, GROUP)).unwrap().len() - 1;
        paths[..60].iter().for_each(|path| remove_later(path).unwrap());
        prepare_group(&dir, GROUP).unwrap();
        assert_eq!((group_files(&dir, GROUP).unwrap().dense.len(), left()), (40, 100));
        let mut removed = Removed::new(&dir, 1 << 20);
        let steps = std::iter::from_fn(|| (!removed.is_empty()).then(|| removed.free(8192)));
        assert_eq!((steps.count(), left()), (120, 40));
        paths[50..90].iter().for_each(|path| remove_later(path).unwrap());
        assert!(disk_room::remove_recycled(&dir));
        assert_eq!(left(), 10);
    }
}
