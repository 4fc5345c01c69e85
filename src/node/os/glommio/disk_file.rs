//! An open file of glommio, with one disk request for each call. `DirectFile` repeats and continues
//! the requests.
//!
//! glommio passes O_DSYNC on to the kernel, adds O_DIRECT except on tmpfs, and neither delays nor
//! repeats a write. It only reads and writes its own buffers, so each request costs a copy.

use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::rc::Rc;

use glommio_ng::io::{BufferedFile, DmaFile, OpenOptions};
use nix::libc;

use super::system_error;
use super::tasks::uncancelled;
use crate::os::disk_memory::DiskBuffer;

/// The directory in which each open file of this process has a name, even after it was deleted.
pub(super) const OWN_DESCRIPTORS: &str = "/proc/self/fd";

/// A file that stays open until its last write is complete.
#[derive(Clone)]
pub(crate) enum DiskFile {
    Direct(Rc<DmaFile>),
    /// A file on a file system that has no direct I/O.
    Buffered(Rc<BufferedFile>),
}

impl DiskFile {
    /// Opens a file for reads and writes, with O_DIRECT if its file system has that.
    pub async fn open(path: &Path, flags: i32) -> io::Result<DiskFile> {
        let path = path.to_owned();
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(flags);
        // glommio would leak the descriptor of a cancelled open.
        uncancelled(async move {
            let buffered = options.buffered_open(path).await.map_err(system_error)?;
            // `dma_open` panics if the file loses its name meanwhile. The name under /proc stays.
            let lasting_name = format!("{OWN_DESCRIPTORS}/{}", buffered.as_raw_fd());
            match options.dma_open(lasting_name).await.map_err(system_error) {
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                    Ok(DiskFile::Buffered(Rc::new(buffered)))
                }
                opened => Ok(DiskFile::Direct(Rc::new(opened?))),
            }
        })
        .await
    }

    /// Writes a part of a buffer, and returns how many bytes the kernel took.
    pub async fn write(
        &self,
        buffer: &Rc<DiskBuffer>,
        part: Range<usize>,
        at: u64,
    ) -> io::Result<usize> {
        let bytes = &buffer.bytes()[part];
        // glommio can't allocate an empty buffer.
        if bytes.is_empty() {
            return Ok(0);
        }
        let written = match self.clone() {
            DiskFile::Direct(file) => {
                let mut copy = file.alloc_dma_buffer(bytes.len());
                copy.as_bytes_mut().copy_from_slice(bytes);
                uncancelled(async move { file.write_at(copy, at).await }).await
            }
            DiskFile::Buffered(file) => {
                let copy = bytes.to_vec();
                uncancelled(async move { file.write_at(copy, at).await }).await
            }
        };
        written.map_err(system_error)
    }

    /// Reads into a part of a buffer. Returns how many bytes were read, and the buffer.
    pub async fn read(
        &self,
        mut buffer: DiskBuffer,
        part: Range<usize>,
        at: u64,
    ) -> (io::Result<usize>, DiskBuffer) {
        if part.is_empty() {
            return (Ok(0), buffer);
        }
        let result = match self {
            DiskFile::Direct(file) => file.read_at_aligned(at, part.len()).await,
            DiskFile::Buffered(file) => file.read_at(at, part.len()).await,
        };
        let read = result.map_err(system_error).map(|bytes| {
            buffer.bytes_mut()[part][..bytes.len()].copy_from_slice(&bytes);
            bytes.len()
        });
        (read, buffer)
    }

    pub async fn fdatasync(&self) -> io::Result<()> {
        let file = self.clone();
        let sync = async move {
            match file {
                DiskFile::Direct(file) => file.fdatasync().await,
                DiskFile::Buffered(file) => file.fdatasync().await,
            }
        };
        uncancelled(sync).await.map_err(system_error)
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        let descriptor = match self {
            DiskFile::Direct(file) => file.as_raw_fd(),
            DiskFile::Buffered(file) => file.as_raw_fd(),
        };
        // SAFETY: `self` keeps the descriptor open.
        unsafe { BorrowedFd::borrow_raw(descriptor) }
    }
}
