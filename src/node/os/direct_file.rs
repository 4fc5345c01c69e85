//! A file that tasks read and write through their executor, bypassing the page cache.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;

use nix::libc;

use super::disk_memory::DiskBuffer;
use super::executor::{DiskRequest, begin};

/// An open file.
pub struct DirectFile(File);

impl DirectFile {
    /// Opens an existing file, with additional `flags` such as `O_DSYNC`. On a file system without
    /// direct I/O (tmpfs before Linux 6.6), it is opened normally.
    ///
    /// # Errors
    /// The system's error.
    pub async fn open(path: &Path, flags: i32) -> io::Result<Rc<DirectFile>> {
        let name = CString::new(path.as_os_str().as_bytes())?;
        let flags = libc::O_RDWR | libc::O_CLOEXEC | flags;
        let file = match open(name.clone(), flags | libc::O_DIRECT).await {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => open(name, flags).await?,
            opened => opened?,
        };
        Ok(Rc::new(DirectFile(file)))
    }

    /// Writes a buffer. Its length and `at` must be multiples of the block size. Returns how many
    /// bytes the disk took.
    ///
    /// # Errors
    /// The system's error. It is then unknown what was written.
    pub async fn write_at(self: &Rc<Self>, buffer: Rc<DiskBuffer>, at: u64) -> io::Result<usize> {
        let (from, bytes) = (buffer.bytes().as_ptr(), buffer.bytes().len() as u32);
        let request = DiskRequest::Write { fd: self.fd(), from, bytes, at };
        // SAFETY: the buffer's memory stays where it is while the buffer is held, and so is the
        // descriptor open.
        let (written, _) = unsafe { begin(request, (buffer, self.clone())) }.await;
        written.map(|written| written as usize)
    }

    /// Reads this many bytes, or fewer at the end of the file.
    ///
    /// # Errors
    /// The system's error.
    pub async fn read_at(self: &Rc<Self>, at: u64, bytes: usize) -> io::Result<DiskBuffer> {
        let (mut buffer, end) = self.read_into(DiskBuffer::take(bytes), 0..bytes, at).await?;
        buffer.truncate(end);
        Ok(buffer)
    }

    /// Reads into a part of a buffer. Returns the buffer, and where the new bytes end in it.
    pub(crate) async fn read_into(
        self: &Rc<Self>,
        mut buffer: DiskBuffer,
        part: Range<usize>,
        at: u64,
    ) -> io::Result<(DiskBuffer, usize)> {
        let into = buffer.bytes_mut()[part.clone()].as_mut_ptr();
        let request = DiskRequest::Read { fd: self.fd(), into, bytes: part.len() as u32, at };
        // SAFETY: as in `write_at`; nobody else has this buffer.
        let (read, (buffer, _)) = unsafe { begin(request, (buffer, self.clone())) }.await;
        Ok((buffer, part.start + read? as usize))
    }

    /// Returns once everything that was written to the file is on disk.
    ///
    /// # Errors
    /// The system's error. Data that wasn't on disk before may then be lost for good.
    pub async fn fdatasync(self: &Rc<Self>) -> io::Result<()> {
        let request = DiskRequest::Fdatasync { fd: self.fd() };
        // SAFETY: it points to nothing; the descriptor stays open.
        let (synced, _) = unsafe { begin(request, self.clone()) }.await;
        synced.map(|_| ())
    }

    fn fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

async fn open(name: CString, flags: i32) -> io::Result<File> {
    let request = DiskRequest::Open { path: name.as_ptr(), flags };
    // SAFETY: the name's memory stays where it is while it is held.
    let (opened, _) = unsafe { begin(request, name) }.await;
    // SAFETY: the kernel has just given us this descriptor.
    opened.map(|fd| unsafe { File::from_raw_fd(fd as i32) })
}
