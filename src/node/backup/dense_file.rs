//! Copies one dense file, and checks its blocks on the way.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result};

use super::live_source::{PIECE_BYTES, Pace, read_paced};
use super::source::{OpenFile, Source};
use super::target::Room;
use crate::data_dir::dense_path;
use crate::disk::failure::is_bad_sector;
use crate::os::aligned::{AlignedMemory, open_direct};
use hutong_core::dense::gather::read_blocks;
use hutong_core::dense::storage::read_around_bad_sectors;
use hutong_core::dense::{Block, Directory};
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};

/// An open dense file of the node.
pub(crate) struct Original<'a> {
    pub group: RaftGroupId,
    pub id: DenseId,
    pub from: &'a dyn Source,
    pub file: &'a dyn OpenFile,
    pub bytes: u64,
}

impl Original<'_> {
    fn unreadable(&self) -> String {
        format!("can't read dense file {} of group {} of {}", self.id, self.group, self.from)
    }

    /// Reads with zeros in the place of bad sectors, so that they only spoil their own blocks.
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

    /// Its directory. A file without a readable one is left out: the check of the whole copy tells
    /// whether anything of it is needed.
    pub fn directory(&self, pace: &mut Pace<'_>) -> Result<Option<Directory>> {
        let (mut piece, mut cut_off) = (AlignedMemory::zeroed(PIECE_BYTES), None);
        let mut read = |at, into: &mut [u8]| {
            read_paced(self.file, at, into, &mut piece, pace).map_err(|error| {
                let why = error.to_string();
                // A lost connection or the end of the time says nothing about the file.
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

/// Copies a file, and returns its damaged blocks.
///
/// # Errors
/// A sentence: the file can't be read or written.
pub(crate) fn copy_file(
    original: &Original<'_>,
    room: &Room,
    pace: &mut Pace<'_>,
) -> Result<Vec<(PartitionKey, Block)>> {
    let Original { group, id, bytes, .. } = *original;
    let mut piece = AlignedMemory::zeroed(PIECE_BYTES);
    let Some(directory) = original.directory(pace)? else { return Ok(Vec::new()) };
    let failed = |error: io::Error| room.failed(&error);
    room.check(bytes).map_err(failed)?;
    let copy = open_direct(&dense_path(room.path(), group, id), true, 0).map_err(failed)?;
    // Encoded anew, so the copy has two good directories and footers even if the node has one.
    let end = directory.encode(group);
    let blocks_end = bytes - end.len() as u64;
    let (scattered, blocks): (Vec<_>, Vec<_>) =
        directory.blocks.into_iter().partition(|(_, block)| block.is_scattered());
    let (mut blocks, mut rotten) = (blocks.into_iter().peekable(), Vec::new());
    // The bytes from `window_at` on, of which not all blocks are checked yet.
    let (mut window_at, mut window) = (0, Vec::new());
    for at in (0..blocks_end).step_by(PIECE_BYTES) {
        let (kept, until) = (window.len(), blocks_end.min(at + PIECE_BYTES as u64));
        window.resize((until - window_at) as usize, 0);
        original.read(at, &mut window[kept..], &mut piece, pace)?;
        // The node may not have erased them yet, and later backups share this copy.
        directory.remains.iter().for_each(|remains| remains.erase_in(at, &mut window[kept..]));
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
    // Scattered blocks are only whole at the file's end. The copy is read, to spare the node.
    let mut no_progress = |_| ();
    let mut unpaced = Pace::new(None, &mut no_progress);
    let mut read = |at, into: &mut [u8]| {
        read_paced(&copy, at, into, &mut piece, &mut unpaced).map_err(|error| error.to_string())
    };
    read_blocks(&scattered, &mut read, |key, block, found| {
        rotten.extend(found.is_err().then_some((key, block)));
    });
    Ok(rotten)
}

/// The directory of a kept segment that has remains, whether they are erased or not.
pub(super) fn directory_with_remains(
    group: RaftGroupId,
    id: DenseId,
    file: &dyn OpenFile,
) -> Option<Directory> {
    let (mut piece, mut no_progress) = (AlignedMemory::zeroed(PIECE_BYTES), |_| ());
    let mut unpaced = Pace::new(None, &mut no_progress);
    let [_, bytes, _] = file.identity().ok()?;
    let directory = Directory::read(group, id, bytes, &mut |at, into| {
        read_paced(file, at, into, &mut piece, &mut unpaced).map_err(|error| error.to_string())
    });
    directory.ok().filter(|directory| directory.remains.is_some())
}

/// Writes through aligned memory.
fn write(file: &File, at: u64, bytes: &[u8], piece: &mut AlignedMemory) -> io::Result<()> {
    for (at, part) in (at..).step_by(PIECE_BYTES).zip(bytes.chunks(PIECE_BYTES)) {
        let piece = &mut piece.bytes_mut()[..part.len()];
        piece.copy_from_slice(part);
        file.write_all_at(piece, at)?;
    }
    Ok(())
}
