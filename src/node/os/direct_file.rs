//! A file that tasks read and write through their executor, bypassing the page cache.
//!
//! A request goes on after EINTR, EAGAIN, or a part of its bytes. Any other error is final.

#[cfg(test)]
pub(super) mod faults;

use std::cell::Cell;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use nix::libc;

use super::disk_memory::DiskBuffer;
use super::executor::{DiskRequest, begin, sleep};
use super::retry::{Pauses, asks_again};
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

/// A write is given up when the disk has taken less than a block this many times in a row.
pub(super) const STALLS_MAX: usize = 12;

/// How often a file that is written is checked for its name. Each check costs a system call. But
/// the writes since the last check stay unchecked if no further one comes.
const NAME_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// An open file.
pub struct DirectFile {
    file: File,
    /// When [`DirectFile::has_lost_its_name`] next asks the system.
    next_name_check: Cell<Option<Instant>>,
}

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
        Ok(Rc::new(DirectFile { file, next_name_check: Cell::new(None) }))
    }

    /// Writes a buffer. Its length and `at` must be multiples of the block size. Returns how many
    /// bytes the disk took. That is all of them, unless it keeps refusing the rest without an
    /// error.
    ///
    /// # Errors
    /// The system's error. It is then unknown what was written.
    pub async fn write_at(self: &Rc<Self>, buffer: Rc<DiskBuffer>, at: u64) -> io::Result<usize> {
        let (mut done, mut stalls, mut pauses) = (0, 0, Pauses::default());
        while stalls < STALLS_MAX {
            let rest = &buffer.bytes()[done..];
            let (from, bytes) = (rest.as_ptr(), rest.len() as u32);
            let request = DiskRequest::Write { fd: self.fd(), from, bytes, at: at + done as u64 };
            // SAFETY: the buffer's memory stays where it is while the buffer is held, and so is the
            // descriptor open.
            let (written, _) = unsafe { perform(request, (buffer.clone(), self.clone())) }.await;
            match written? as usize {
                written if written == rest.len() => return Ok(done + written),
                ..ENTRY_ALIGN_BYTES => {
                    stalls += 1;
                    sleep(pauses.longer()).await;
                }
                // O_DIRECT can't go on within a block, so that block is written again.
                written => (done, stalls) = (done + written - written % ENTRY_ALIGN_BYTES, 0),
            }
        }
        Ok(done)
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
        mut part: Range<usize>,
        mut at: u64,
    ) -> io::Result<(DiskBuffer, usize)> {
        loop {
            let into = buffer.bytes_mut()[part.clone()].as_mut_ptr();
            let request = DiskRequest::Read { fd: self.fd(), into, bytes: part.len() as u32, at };
            // SAFETY: as in `write_at`; nobody else has this buffer.
            let (read, held) = unsafe { perform(request, (buffer, self.clone())) }.await;
            let read = read? as usize;
            (buffer, part.start, at) = (held.0, part.start + read, at + read as u64);
            // Only the end of the file makes a read stop within a block.
            if part.is_empty() || read == 0 || !read.is_multiple_of(ENTRY_ALIGN_BYTES) {
                return Ok((buffer, part.start));
            }
        }
    }

    /// Returns once everything that was written to the file is on disk.
    ///
    /// # Errors
    /// The system's error. Data that wasn't on disk before may then be lost for good.
    pub async fn fdatasync(self: &Rc<Self>) -> io::Result<()> {
        let request = DiskRequest::Fdatasync { fd: self.fd() };
        // SAFETY: it points to nothing; the descriptor stays open.
        let (synced, _) = unsafe { perform(request, self.clone()) }.await;
        synced.map(|_| ())
    }

    /// Whether the file was deleted or replaced, so that its bytes will vanish with this process.
    /// It says no if it has asked the system a moment ago.
    pub(crate) fn has_lost_its_name(&self, path: impl FnOnce() -> PathBuf) -> bool {
        let now = Instant::now();
        if self.next_name_check.get().is_some_and(|next| now < next) {
            return false;
        }
        let Some(own) = self.file.metadata().ok().filter(|own| own.nlink() == 0) else {
            self.next_name_check.set(Some(now + NAME_CHECK_INTERVAL));
            return false;
        };
        // Some file systems count no links, so the path must confirm it.
        match std::fs::metadata(path()) {
            Ok(named) => named.ino() != own.ino(),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }

    fn fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }
}

/// Carries out a request, as often as the kernel asks for it again.
///
/// # Safety
/// As for [`begin`].
async unsafe fn perform<T: Unpin + 'static>(
    request: DiskRequest,
    mut held: T,
) -> (io::Result<u32>, T) {
    let mut pauses = Pauses::default();
    loop {
        #[cfg(test)]
        let (request, planned) = faults::apply(request);
        // SAFETY: as the caller promises.
        let (result, returned) = unsafe { begin(request, held) }.await;
        #[cfg(test)]
        let result = planned.unwrap_or(result);
        if !result.as_ref().is_err_and(asks_again) {
            return (result, returned);
        }
        held = returned;
        sleep(pauses.longer()).await;
    }
}

async fn open(name: CString, flags: i32) -> io::Result<File> {
    let request = DiskRequest::Open { path: name.as_ptr(), flags };
    // SAFETY: the name's memory stays where it is while it is held.
    let (opened, _) = unsafe { perform(request, name) }.await;
    // SAFETY: the kernel has just given us this descriptor.
    opened.map(|fd| unsafe { File::from_raw_fd(fd as i32) })
}
