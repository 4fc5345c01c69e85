//! Reads a file ahead of a job in another thread, so that disk and CPU work at the same time.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::disk::segment_source::read_all;
use crate::os::aligned::{AlignedMemory, open_direct};

const PIECE_BYTES: usize = 2 << 20;
/// The buffers of a read-ahead: two are ahead of the job, and one is in use. The previous one is
/// kept too, because the reads of neighbouring blocks overlap.
const PIECES: usize = 4;
/// A job that has read this much of a file in a row will probably go on.
const ROW_BYTES: u64 = 4 << 20;

/// Follows the reads of a job. It must be dropped with the job, since files change between jobs.
#[derive(Default)]
pub(crate) struct ReadAhead {
    /// The file of the last read, and the bytes that were read of it in a row.
    path: PathBuf,
    row: Range<u64>,
    stream: Option<SequentialReader>,
}

impl ReadAhead {
    /// Fills `into` from byte `at` of a file. If it returns false, the caller must read by itself.
    /// So a bad sector only fails the read that really needs it.
    pub fn read(&mut self, path: &Path, at: u64, into: &mut [u8]) -> bool {
        let end = at + into.len() as u64;
        let near = self.row.end.saturating_sub(PIECE_BYTES as u64)..=self.row.end;
        if self.path == path && near.contains(&at) {
            self.row.end = end;
            if self.stream.is_none() && at < self.row.start + ROW_BYTES {
                return false;
            }
            self.stream = self.stream.take().or_else(|| SequentialReader::start(path, at).ok());
            if self.stream.as_mut().and_then(|stream| stream.read(at, into)).is_some() {
                return true;
            }
        }
        *self = ReadAhead { path: path.to_path_buf(), row: at..end, stream: None };
        false
    }
}

/// A thread that reads piece after piece. It ends at the first failure, or when this is dropped.
struct SequentialReader {
    filled: flume::Receiver<AlignedMemory>,
    used: flume::Sender<AlignedMemory>,
    /// The pieces that have arrived, and the first byte of the first one.
    held: VecDeque<AlignedMemory>,
    from: u64,
}

impl SequentialReader {
    fn start(path: &Path, from: u64) -> io::Result<SequentialReader> {
        let file = open_direct(path, false, 0)?;
        let (deliver, filled) = flume::bounded(PIECES);
        let (used, empty) = flume::bounded(PIECES);
        std::thread::Builder::new().name("dense-read".to_string()).spawn(move || {
            let pieces = (0..PIECES).map(|_| AlignedMemory::huge(PIECE_BYTES)).chain(empty);
            for (at, mut piece) in (from..).step_by(PIECE_BYTES).zip(pieces) {
                if read_all(&file, at, piece.bytes_mut()).is_err() || deliver.send(piece).is_err() {
                    return;
                }
            }
        })?;
        Ok(SequentialReader { filled, used, held: VecDeque::new(), from })
    }

    fn read(&mut self, at: u64, into: &mut [u8]) -> Option<()> {
        let mut done = 0;
        while done < into.len() {
            let skip = (at + done as u64).checked_sub(self.from)? as usize;
            if let Some(piece) = self.held.get(skip / PIECE_BYTES) {
                let mut rest = &piece.bytes()[skip % PIECE_BYTES..];
                done += io::Read::read(&mut rest, &mut into[done..]).ok()?;
            } else if self.held.len() < 2 {
                self.held.push_back(self.filled.recv().ok()?);
            } else {
                self.used.send(self.held.pop_front()?).ok()?;
                self.from += PIECE_BYTES as u64;
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_reads_in_a_row_are_served_and_others_are_left_to_the_caller() {
        let dir = hutong_testkit::TempDir::default();
        let path = dir.join("file");
        let mut bytes: Vec<u8> = (0..5_u32 << 20).flat_map(u32::to_le_bytes).collect();
        std::fs::write(&path, &bytes).unwrap();
        bytes.resize(32 << 20, 0);
        let mut ahead = ReadAhead::default();
        let mut at = 0;
        for kib in [3000, 2000, 8, 1028, 9000, 128, 2048, 6000] {
            let mut read = vec![1; kib << 10];
            assert_eq!(ahead.read(&path, at, &mut read), at >= ROW_BYTES, "at {at}");
            assert!(at < ROW_BYTES || bytes[at as usize..].starts_with(&read), "at {at}");
            at += read.len() as u64 - 4096;
        }
        assert!(!ahead.read(&path.with_extension("other"), at, &mut [0; 4096]));
    }
}
