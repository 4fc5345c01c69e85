//! An open file, with one disk request for each call. `DirectFile` repeats and continues them.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;

use nix::libc;

use super::{DiskRequest, begin};
use crate::os::disk_memory::DiskBuffer;

/// A file that stays open until its last request is complete.
pub(crate) struct DiskFile {
    file: Rc<File>,
}

impl DiskFile {
    /// Opens a file for reads and writes, with O_DIRECT if its file system has that.
    pub async fn open(path: &Path, flags: i32) -> io::Result<DiskFile> {
        let name = CString::new(path.as_os_str().as_bytes())?;
        let flags = libc::O_RDWR | libc::O_CLOEXEC | flags;
        let file = match open(name.clone(), flags | libc::O_DIRECT).await {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => open(name, flags).await?,
            opened => opened?,
        };
        Ok(DiskFile { file: Rc::new(file) })
    }

    /// Writes a part of a buffer, and returns how many bytes the kernel took.
    pub async fn write(
        &self,
        buffer: &Rc<DiskBuffer>,
        part: Range<usize>,
        at: u64,
    ) -> io::Result<usize> {
        let bytes = part.len() as u32;
        let from = buffer.bytes()[part].as_ptr();
        let request = DiskRequest::Write { fd: self.file.as_raw_fd(), from, bytes, at };
        // SAFETY: the operation holds the buffer, whose memory never moves, and the open file.
        let (written, _) = unsafe { begin(request, (buffer.clone(), self.file.clone())) }.await;
        written.map(|written| written as usize)
    }

    /// Reads into a part of a buffer. Returns how many bytes were read, and the buffer.
    pub async fn read(
        &self,
        mut buffer: DiskBuffer,
        part: Range<usize>,
        at: u64,
    ) -> (io::Result<usize>, DiskBuffer) {
        let bytes = part.len() as u32;
        let into = buffer.bytes_mut()[part].as_mut_ptr();
        let request = DiskRequest::Read { fd: self.file.as_raw_fd(), into, bytes, at };
        // SAFETY: the operation owns the buffer, whose memory never moves, and holds the file.
        let (read, (buffer, _)) = unsafe { begin(request, (buffer, self.file.clone())) }.await;
        (read.map(|read| read as usize), buffer)
    }

    pub async fn fdatasync(&self) -> io::Result<()> {
        let request = DiskRequest::Fdatasync { fd: self.file.as_raw_fd() };
        // SAFETY: the request points to no memory, and the operation holds the open file.
        let (synced, _) = unsafe { begin(request, self.file.clone()) }.await;
        synced.map(|_| ())
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

async fn open(name: CString, flags: i32) -> io::Result<File> {
    let request = DiskRequest::Open { path: name.as_ptr(), flags };
    // SAFETY: the operation holds the name, whose memory never moves.
    let (opened, _) = unsafe { begin(request, name) }.await;
    // SAFETY: the kernel has just given us this descriptor.
    opened.map(|fd| unsafe { File::from_raw_fd(fd as i32) })
}
