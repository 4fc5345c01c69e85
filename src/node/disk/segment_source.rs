//! Reads segments and dense files for recovery and the offline tools.
//!
//! After a crash, the start has to wait for these reads. None of the data is in the page cache,
//! since journals bypass it. With the kernel's read-ahead alone, a disk delivers only a fraction of
//! what it can. So a large read is divided into pieces. Several threads, which only live as long as
//! the read, read them directly and at the same time.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::libc;

use super::disk_room;
use super::failure::is_bad_sector;
use crate::data_dir::files::{dense_path, segment_path};
use crate::os::aligned::AlignedMemory;
use crate::os::retry::patiently;
use hutong_core::journal::source::SegmentSource;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};

/// How many bytes one thread reads at a time.
const PIECE_BYTES: usize = 1 << 20;
/// How many pieces are read at the same time. This is as much as recovery requests at once.
const PIECES_MAX: usize = 8;
/// The pause before a failed read is retried, the first time that a block can't be read. The volume
/// may only be reconnecting, and have no bad sector.
const SECOND_CHANCE: Duration = Duration::from_secs(1);

/// Reads the files of one data directory.
#[derive(Default)]
pub struct DirSource {
    data_dir: PathBuf,
    open: Option<OpenFile>,
    /// The buffers for the pieces, since direct reads need aligned memory.
    buffers: Vec<AlignedMemory>,
    /// Whether the last read was of a journal's first segment, whose space is only partly
    /// allocated.
    is_small: bool,
    has_bad_sectors: bool,
}

/// The file that was last read.
struct OpenFile {
    path: PathBuf,
    file: File,
    /// A second handle of the file with O_DIRECT, if the file system supports that.
    direct: Option<File>,
}

impl DirSource {
    /// Reads the files of this data directory.
    pub fn new(data_dir: &Path) -> DirSource {
        DirSource { data_dir: data_dir.to_path_buf(), ..DirSource::default() }
    }

    fn is_open(&self, path: &Path) -> bool {
        self.open.as_ref().is_some_and(|open| open.path == path)
    }

    fn open(&mut self, path: &Path) -> io::Result<()> {
        if !self.is_open(path) {
            let direct = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(path).ok();
            self.open =
                Some(OpenFile { path: path.to_path_buf(), file: File::open(path)?, direct });
        }
        Ok(())
    }

    fn read_file(&mut self, path: &Path, at: u64, into: &mut [u8]) -> Result<(), String> {
        self.open(path)
            .and_then(|()| self.read_open(at, into))
            .map_err(|error| unread(path, &error))
    }

    fn read_open(&mut self, at: u64, into: &mut [u8]) -> io::Result<()> {
        let open = self.open.as_ref().expect("it was just opened");
        let whole_blocks = at.is_multiple_of(ENTRY_ALIGN_BYTES as u64)
            && into.len().is_multiple_of(ENTRY_ALIGN_BYTES);
        match &open.direct {
            Some(direct) if whole_blocks && into.len() >= PIECE_BYTES => {
                read_in_pieces(direct, at, into, &mut self.buffers)
            }
            // A failed read is repeated with O_DIRECT. The page cache reads in larger units, so in
            // it a bad sector also fails the reads of its neighbours.
            Some(direct) if whole_blocks => read_all(&open.file, at, into)
                .or_else(|_| read_in_pieces(direct, at, into, &mut self.buffers)),
            _ => read_all(&open.file, at, into),
        }
    }
}

fn unread(path: &Path, error: &io::Error) -> String {
    format!("can't read {}: {error}", path.display())
}

impl SegmentSource for DirSource {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        let path = segment_path(&self.data_dir, group, segment);
        if !self.is_open(&path) {
            self.is_small = segment == SegmentId(0) && disk_room::allocated(&path).is_some();
        }
        self.read_file(&path, at, into)
    }

    fn read_block(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<bool, String> {
        let path = segment_path(&self.data_dir, group, segment);
        self.open(&path).map_err(|error| unread(&path, &error))?;
        let mut read = self.read_open(at, into);
        if read.is_err() && !self.has_bad_sectors {
            std::thread::sleep(SECOND_CHANCE);
            read = self.read_open(at, into);
        }
        match read {
            Err(error) if is_bad_sector(&error) => {
                self.has_bad_sectors = true;
                Ok(false)
            }
            read => read.map(|()| true).map_err(|error| unread(&path, &error)),
        }
    }

    /// How many bytes recovery reads at a time. A journal that is still in its first segment has
    /// little to read, and large buffers would be most of its shard's memory.
    fn window_bytes(&self) -> u64 {
        (if self.is_small { PIECE_BYTES } else { PIECES_MAX * PIECE_BYTES }) as u64
    }

    fn read_dense(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.read_file(&dense_path(&self.data_dir, group, file), at, into)
    }
}

/// Fills `into` with several reads at the same time.
fn read_in_pieces(
    file: &File,
    at: u64,
    into: &mut [u8],
    buffers: &mut Vec<AlignedMemory>,
) -> io::Result<()> {
    let count = into.len().div_ceil(PIECE_BYTES).min(PIECES_MAX);
    while buffers.len() < count {
        buffers.push(AlignedMemory::huge(PIECE_BYTES));
    }
    let mut at = at;
    for round in into.chunks_mut(PIECE_BYTES * PIECES_MAX) {
        std::thread::scope(|scope| {
            let mut reads = Vec::with_capacity(count);
            for (piece, buffer) in round.chunks_mut(PIECE_BYTES).zip(buffers.iter_mut()) {
                let from = at;
                at += piece.len() as u64;
                let read = move || -> io::Result<()> {
                    let memory = &mut buffer.bytes_mut()[..piece.len()];
                    read_all(file, from, memory)?;
                    piece.copy_from_slice(memory);
                    Ok(())
                };
                reads.push(std::thread::Builder::new().spawn_scoped(scope, read)?);
            }
            reads.into_iter().try_for_each(|read| match read.join() {
                Ok(result) => result,
                Err(panic) => std::panic::resume_unwind(panic),
            })
        })?;
    }
    Ok(())
}

/// Fills `into`. Bytes behind the end of the file become zeros.
pub(super) fn read_all(file: &File, at: u64, into: &mut [u8]) -> io::Result<()> {
    let mut done = 0;
    while done < into.len() {
        match patiently(|| file.read_at(&mut into[done..], at + done as u64))? {
            0 => break,
            read => done += read,
        }
    }
    into[done..].fill(0);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_testkit::TempDir;

    #[test]
    fn small_and_large_reads_give_what_is_in_the_file_and_zeros_behind_it() {
        let dir = TempDir::default();
        let path = segment_path(&dir, RaftGroupId(3), SegmentId(7));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let block = ENTRY_ALIGN_BYTES;
        let bytes: Vec<u8> = (0..5 * PIECE_BYTES + 3 * block + 100)
            .map(|at| (at / block * 31 + at % 251) as u8)
            .collect();
        std::fs::write(&path, &bytes).unwrap();
        let mut source = DirSource::new(&dir);
        for (at, length) in [
            (0, block),
            (block, 10 * PIECE_BYTES),
            (5, 2 * PIECE_BYTES),
            (3 * block, PIECE_BYTES + block),
            (5 * PIECE_BYTES, 4 * PIECE_BYTES),
            (9 * PIECE_BYTES, 2 * PIECE_BYTES),
        ] {
            let mut read = vec![0x55; length];
            source.read(RaftGroupId(3), SegmentId(7), at as u64, &mut read).unwrap();
            let there = &bytes[at.min(bytes.len())..(at + length).min(bytes.len())];
            assert!(read.starts_with(there), "{length} at {at}");
            assert!(read[there.len()..].iter().all(|byte| *byte == 0), "{length} at {at}");
        }
        let missing = source.read(RaftGroupId(3), SegmentId(8), 0, &mut [0; 10]).unwrap_err();
        assert!(missing.contains("segment-00000000000000000008"), "{missing}");
    }
}
