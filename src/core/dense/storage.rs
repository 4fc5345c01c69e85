//! The files that jobs read and write. The runtime and the simulator provide them.

use std::ops::Range;

use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};

/// The files of a data directory. All places and lengths are multiples of 4096, but the memory
/// isn't aligned.
pub trait Storage {
    /// Fills `into` from byte `at` of a segment.
    ///
    /// # Errors
    /// Why the disk has failed. The same is true for the other calls.
    fn read_journal(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure>;

    /// Fills `into` from byte `at` of a dense file. Bytes past the file's end read as zeros.
    fn read(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), IoFailure>;

    /// Begins a file that will have roughly this many bytes, or fewer. Only a file that
    /// `frees_space` may use the disk's reserve.
    fn create(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        bytes: u64,
        frees_space: bool,
    ) -> Result<(), IoFailure>;

    /// Adds bytes to a file that was begun. A failure may only show in a later call.
    fn append(&mut self, group: RaftGroupId, file: DenseId, bytes: &[u8]) -> Result<(), IoFailure>;

    /// Puts the file on disk under its name. After a crash it exists wholly or not at all.
    fn finish(&mut self, group: RaftGroupId, file: DenseId) -> Result<(), IoFailure>;

    /// Makes a dense file of a segment, by writing `end` after it and giving it a second name (a
    /// hard link). After a crash the file exists wholly or not at all. The journal never recycles
    /// the segment.
    fn keep(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        end: &[u8],
    ) -> Result<(), IoFailure>;

    /// Overwrites these bytes of a kept segment with zeros, and syncs them. A crash may leave
    /// anything in them. Returns false and changes nothing while the file still has its name in the
    /// journal, or could get it back by a crash. Fails if the file has any other hard link.
    fn erase(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        file: DenseId,
        extents: &[Range<u64>],
    ) -> Result<bool, IoFailure>;

    /// Removes the partly written file of a job that has failed.
    fn discard(&mut self, group: RaftGroupId, file: DenseId);

    /// Yields the CPU to other threads if they are due. A job calls this often while it computes.
    fn give_way(&mut self) {}

    /// Swaps an empty buffer with the one that the last job has handed back, if any. Reusing it
    /// saves time, since fresh memory costs more than the copy into it.
    fn swap_memory(&mut self, _memory: &mut Vec<u8>) {}
}

/// Fills `into` from byte `at` of a file, with zeros for the disk blocks that can't be read. So a
/// bad sector shows as a wrong checksum of just what lies in it. Returns the number of such blocks.
///
/// # Errors
/// Any failure that is no bad sector. If the file's first block can't be read either, the disk has
/// failed as a whole.
pub fn read_around_bad_sectors<E>(
    at: u64,
    into: &mut [u8],
    mut read: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
    is_bad_sector: fn(&E) -> bool,
) -> Result<usize, E> {
    match read(at, into) {
        Err(failure) if is_bad_sector(&failure) => {}
        read => return read.map(|()| 0),
    }
    let mut bad = 0;
    for (at, block) in (at..).step_by(ENTRY_ALIGN_BYTES).zip(into.chunks_mut(ENTRY_ALIGN_BYTES)) {
        match read(at, block) {
            Err(failure) if is_bad_sector(&failure) => {
                block.fill(0);
                bad += 1;
            }
            read => read?,
        }
    }
    if bad * ENTRY_ALIGN_BYTES >= into.len() {
        read(0, &mut [0; ENTRY_ALIGN_BYTES])?;
    }
    Ok(bad)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bad_sector_reads_as_zeros() {
        let bad_blocks = |failure: IoFailure| {
            let read = |at, _: &mut [u8]| if at == 4096 { Err(failure.clone()) } else { Ok(()) };
            read_around_bad_sectors(4096, &mut [1; 8192], read, IoFailure::is_bad_sector).ok()
        };
        assert_eq!(bad_blocks(IoFailure::BadSector("input/output error".into())), Some(1));
        assert_eq!(bad_blocks(IoFailure::Failed("too many open files".into())), None);
    }
}
