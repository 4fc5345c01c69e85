//! Erases ranges of a journal segment that has become a dense file, without copying the file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use nix::fcntl::{FallocateFlags, fallocate};

use super::{DenseFiles, rest};
use crate::os::aligned::{open_direct, sync_dir};

/// An erased range of at least this size is punched out of its file. A smaller range is overwritten
/// with zeros, since small holes would fragment the disk's free space.
const HOLE_BYTES_MIN: u64 = 1 << 20;

impl DenseFiles {
    /// Erases extents of the dense file at `path`. Returns false and erases nothing while the file
    /// is still a part of the journal, under the name `segment`.
    pub(super) fn erase_file(
        &mut self,
        segment: &Path,
        path: &Path,
        extents: &[Range<u64>],
    ) -> io::Result<bool> {
        if segment.try_exists()? {
            return Ok(false);
        }
        // The removal of the segment's name must be durable first. Otherwise a loss of power could
        // give the journal back a segment with erased entries.
        sync_dir(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
        let file = open_direct(path, false, 0)?;
        // A copy of the data directory that was made with links may still use this file in its
        // journal.
        if file.metadata()?.nlink() > 1 || path.is_symlink() {
            return Err(io::Error::other("it has a second name"));
        }
        for extent in extents {
            if extent.end - extent.start < HOLE_BYTES_MIN || punch(&file, extent).is_err() {
                self.write_zeros(&file, extent)?;
            }
        }
        file.sync_data().map(|()| true)
    }

    fn write_zeros(&mut self, file: &File, extent: &Range<u64>) -> io::Result<()> {
        let bytes = (extent.end - extent.start) as usize;
        let piece_bytes = self.piece_bytes();
        self.share.in_pieces(bytes, piece_bytes, rest(&mut self.pace), |part| {
            let zeros = &mut self.piece.bytes_mut()[..part.len()];
            zeros.fill(0);
            file.write_all_at(zeros, extent.start + part.start as u64)
        })
    }
}

fn punch(file: &File, extent: &Range<u64>) -> nix::Result<()> {
    let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    fallocate(file, flags, extent.start as i64, (extent.end - extent.start) as i64)
}
