//! Copies one dense file, and checks its blocks on the way.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result};

use super::live_source::{PIECE_BYTES, Pace, read_paced};
use super::source::{NodeFiles, OpenFile};
use super::target::CopyRoom;
use crate::data_dir::dense_path;
use crate::disk::failure::is_bad_sector;
use crate::os::aligned::{AlignedMemory, open_direct};
use hutong_core::dense::gather::read_blocks;
use hutong_core::dense::storage::read_around_bad_sectors;
use hutong_core::dense::{Block, Directory};
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};

/// An open dense file of a node, from which a backup copies.
pub(crate) struct Original<'a> {
    pub group: RaftGroupId,
    pub id: DenseId,
    pub from: &'a dyn NodeFiles,
    pub file: &'a dyn OpenFile,
    pub bytes: u64,
}

impl Original<'_> {
    fn unreadable(&self) -> String {
        format!("can't read dense file {} of Raft group {} of {}", self.id, self.group, self.from)
    }

    /// Reads from the file, with zeros in place of bad sectors. So a bad sector only spoils the
    /// block that it lies in.
    fn read(
        &self,
        at: u64,
        into: &mut [u8],
        piece: &mut AlignedMemory,
        pace: &mut Pace<'_>,
    ) -> Result<()> {
        let read = |at, into: &mut [u8]| read_paced(self.file, at, into, piece, pace);
        read_around_bad_sectors(at, into, read, is_bad_sector)
            .map(drop)
            .with_context(|| self.unreadable())
    }

    /// Reads the file's directory, the list of its blocks. Returns `None` if that is damaged. Such
    /// a file is left out, and the final check of the backup tells whether its records are missing.
    pub fn directory(&self, pace: &mut Pace<'_>) -> Result<Option<Directory>> {
        let mut piece = AlignedMemory::zeroed(PIECE_BYTES);
        let mut cut_off = None;
        let mut read = |at, into: &mut [u8]| {
            read_paced(self.file, at, into, &mut piece, pace).map_err(|error| {
                let why = error.to_string();
                // A lost connection or a timeout doesn't mean that the file is damaged.
                if error.raw_os_error().is_none() {
                    cut_off = Some(error);
                }
                why
            })
        };
        match Directory::read(self.group, self.id, self.bytes, &mut read) {
            Ok(directory) => Ok(Some(directory)),
            Err(_) => cut_off.map_or(Ok(None), Err).with_context(|| self.unreadable()),
        }
    }
}

/// Copies a dense file into a backup, and returns the file's damaged blocks.
///
/// # Errors
/// If the file can't be read or written.
pub(crate) fn copy_file(
    original: &Original<'_>,
    room: &CopyRoom,
    pace: &mut Pace<'_>,
) -> Result<Vec<(PartitionKey, Block)>> {
    let Original { group, id, bytes, .. } = *original;
    let mut piece = AlignedMemory::zeroed(PIECE_BYTES);
    let Some(directory) = original.directory(pace)? else { return Ok(Vec::new()) };
    let failed = |error: io::Error| room.failed(&error);
    room.check(bytes).map_err(failed)?;
    let copy = open_direct(&dense_path(room.path(), group, id), true, 0).map_err(failed)?;
    // A dense file ends with two copies of its list of blocks. They are encoded anew, so both are
    // intact in the backup even if one is damaged on the node.
    let end = directory.encode(group);
    let blocks_end = bytes - end.len() as u64;
    let (scattered, blocks): (Vec<_>, Vec<_>) =
        directory.blocks.into_iter().partition(|(_, block)| block.is_scattered());
    let mut blocks = blocks.into_iter().peekable();
    let mut rotten = Vec::new();
    // `window` buffers the dense file's bytes from the byte `window_at` on, until the blocks of
    // records in them have been verified.
    let mut window = Vec::new();
    let mut window_at = 0;
    for at in (0..blocks_end).step_by(PIECE_BYTES) {
        let kept = window.len();
        let until = blocks_end.min(at + PIECE_BYTES as u64);
        window.resize((until - window_at) as usize, 0);
        original.read(at, &mut window[kept..], &mut piece, pace)?;
        // Deleted records are zeroed in the copy. The node may not have erased them yet, and later
        // backups reuse this copy.
        if let Some(dead_extents) = &directory.dead_extents {
            dead_extents.erase_in(at, &mut window[kept..]);
        }
        write(&copy, at, &window[kept..], &mut piece).map_err(failed)?;
        let is_read = |(at, bytes): (u64, usize)| at + bytes as u64 <= until;
        while let Some((key, block)) = blocks.next_if(|(_, block)| is_read(block.extent())) {
            if !block.is_intact(key, &window[(block.extent().0 - window_at) as usize..]) {
                rotten.push((key, block));
            }
        }
        let needed = blocks.peek().map_or(until, |(_, block)| block.extent().0);
        window.drain(..(needed - window_at) as usize);
        window_at = needed;
    }
    write(&copy, blocks_end, &end, &mut piece).and_then(|()| copy.sync_all()).map_err(failed)?;
    // A block whose batches are scattered over the file can only be verified once the whole file is
    // copied. The copy is read for that, to spare the node's disk.
    let mut no_progress = |_| ();
    let mut unpaced = Pace::new(None, &mut no_progress);
    let mut read = |at, into: &mut [u8]| {
        read_paced(&copy, at, into, &mut piece, &mut unpaced).map_err(|error| error.to_string())
    };
    read_blocks(&scattered, &mut read, |key, block, found| {
        if found.is_err() {
            rotten.push((key, block));
        }
    });
    Ok(rotten)
}

/// Reads the list of blocks of a dense file that was a journal segment, and has ranges that the
/// node must erase. The list is the same before and after the erasure. Returns `None` for any other
/// file.
pub(super) fn directory_with_dead_extents(
    group: RaftGroupId,
    id: DenseId,
    file: &dyn OpenFile,
) -> Option<Directory> {
    let mut piece = AlignedMemory::zeroed(PIECE_BYTES);
    let mut no_progress = |_| ();
    let mut unpaced = Pace::new(None, &mut no_progress);
    let [_, bytes, _] = file.identity().ok()?;
    let directory = Directory::read(group, id, bytes, &mut |at, into| {
        read_paced(file, at, into, &mut piece, &mut unpaced).map_err(|error| error.to_string())
    });
    directory.ok().filter(|directory| directory.dead_extents.is_some())
}

/// Writes bytes to a file with direct I/O, by copying them through the aligned buffer `piece`.
fn write(file: &File, at: u64, bytes: &[u8], piece: &mut AlignedMemory) -> io::Result<()> {
    for (at, part) in (at..).step_by(PIECE_BYTES).zip(bytes.chunks(PIECE_BYTES)) {
        let piece = &mut piece.bytes_mut()[..part.len()];
        piece.copy_from_slice(part);
        file.write_all_at(piece, at)?;
    }
    Ok(())
}
