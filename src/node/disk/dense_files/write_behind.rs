//! Writes a file behind a job in another thread, so that disk and CPU work at the same time.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::thread::JoinHandle;

use crate::os::aligned::AlignedMemory;

/// A file only grows by one write at a time. The kernel splits a write of this size into several
/// for the disk.
const PIECE_BYTES: usize = 4 << 20;
/// The most bytes that wait: one piece is written while the other one is filled.
pub(crate) const BEHIND_BYTES: u64 = 2 * PIECE_BYTES as u64;

/// A buffer for one write to the file.
struct WriteBuffer {
    memory: AlignedMemory,
    /// How many bytes of `memory` are filled.
    length: usize,
}

/// A thread that appends to a file. It ends at the first failure, or when this is dropped.
pub(crate) struct WriteBehind {
    filled: flume::Sender<WriteBuffer>,
    empty: flume::Receiver<AlignedMemory>,
    /// The buffer that is being filled for the next write.
    open: Option<WriteBuffer>,
    thread: JoinHandle<io::Result<()>>,
}

impl WriteBehind {
    /// Writes from byte `at` on.
    pub fn start(file: &File, mut at: u64) -> io::Result<WriteBehind> {
        let file = file.try_clone()?;
        let (filled, pieces) = flume::bounded::<WriteBuffer>(2);
        let (written, empty) = flume::bounded(2);
        let thread =
            std::thread::Builder::new().name("dense-write".to_string()).spawn(move || {
                // Returning a buffer fails if the file was given up, which is harmless.
                let _ = written.send(AlignedMemory::huge(PIECE_BYTES));
                for WriteBuffer { memory, length } in pieces {
                    file.write_all_at(&memory.bytes()[..length], at)?;
                    at += length as u64;
                    let _ = written.send(memory);
                }
                Ok(())
            })?;
        let open = Some(WriteBuffer { memory: AlignedMemory::huge(PIECE_BYTES), length: 0 });
        Ok(WriteBehind { filled, empty, open, thread })
    }

    /// Appends bytes to the file. An error may stem from the write of earlier bytes.
    pub fn append(mut self, mut bytes: &[u8]) -> io::Result<WriteBehind> {
        while !bytes.is_empty() {
            let open = self
                .open
                .take()
                .or_else(|| Some(WriteBuffer { memory: self.empty.recv().ok()?, length: 0 }));
            let Some(WriteBuffer { mut memory, mut length }) = open else {
                return self.finish().and(Err(io::ErrorKind::BrokenPipe.into()));
            };
            length += bytes.read(&mut memory.bytes_mut()[length..])?;
            self.open = Some(WriteBuffer { memory, length });
            if length == PIECE_BYTES {
                self.hand_over();
            }
        }
        Ok(self)
    }

    fn hand_over(&mut self) {
        // If the thread has failed, `finish` says why.
        let _ = self.open.take().map(|piece| self.filled.send(piece));
    }

    /// Waits until all bytes are written.
    pub fn finish(mut self) -> io::Result<()> {
        self.hand_over();
        drop(self.filled);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_is_reported_with_its_cause_however_much_follows_it() {
        let full = File::options().write(true).open("/dev/full").unwrap();
        for bytes in [4096, PIECE_BYTES, 5 * PIECE_BYTES] {
            let behind = WriteBehind::start(&full, 0).unwrap().append(&vec![0; bytes]);
            let error = behind.and_then(WriteBehind::finish).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{bytes}");
        }
    }
}
