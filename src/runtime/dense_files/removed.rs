//! Frees the space of removed files bit by bit.
//!
//! A file system that discards freed blocks keeps the disk busy for as long as a file is large, and
//! journal writes wait meanwhile (`kernel-notes/011-*`). These files have no names any more, so the
//! kernel frees the rest if the process ends.

use std::collections::VecDeque;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

use nix::libc;

use crate::limits::DENSE_REMOVALS_MAX;

/// Chooses the signal that breaks a lease. The crate `libc` lacks it.
const F_SETSIG: libc::c_int = 10;

/// The removed files that still have space, the oldest first.
#[derive(Default)]
pub struct Removed(VecDeque<File>);

impl Removed {
    /// Takes a file whose name was just removed. If too many wait, it is freed at once.
    pub fn add(&mut self, file: File) {
        if self.0.len() < DENSE_REMOVALS_MAX {
            self.0.push_back(file);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees this much of the oldest file. A file that others can still read is left whole to them.
    pub fn free(&mut self, bytes: u64) {
        let Some(file) = self.0.pop_front() else { return };
        let nameless = file.metadata().ok().filter(|it| it.nlink() == 0);
        let left = nameless.and_then(|it| it.len().checked_sub(bytes));
        if left.is_some_and(|left| is_open_only_here(&file) && file.set_len(left).is_ok()) {
            self.0.push_front(file);
        }
    }
}

/// A backup may have the file open. The kernel only grants a lease for writing if nobody else has.
fn is_open_only_here(file: &File) -> bool {
    // SAFETY: these commands take a number, and the descriptor is open.
    let set = |command, to: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, to) == 0 };
    // The default signal would end the process. This one is ignored.
    set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
        && set(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_shrinks_piece_by_piece_unless_it_has_a_reader_or_another_name() {
        let path = std::env::temp_dir().join(format!("hutong-removed-{}", std::process::id()));
        let link = path.with_extension("link");
        for (is_read, is_linked, left) in
            [(false, false, 8192), (true, false, 12288), (false, true, 12288)]
        {
            let file = File::create(&path).unwrap();
            file.set_len(12288).unwrap();
            // For a lease, a copy of the descriptor is no other reader.
            let watched = file.try_clone().unwrap();
            let _reader = is_read.then(|| File::open(&path).unwrap());
            if is_linked {
                fs::hard_link(&path, &link).unwrap();
            }
            fs::remove_file(&path).unwrap();
            let mut removed = Removed::default();
            removed.add(file);
            removed.free(4096);
            assert_eq!(watched.metadata().unwrap().len(), left);
            removed.free(1 << 20);
            assert!(removed.is_empty());
        }
        fs::remove_file(link).unwrap();
    }
}
