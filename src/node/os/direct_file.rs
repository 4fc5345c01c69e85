//! A file that tasks read and write through their executor, bypassing the page cache.
//!
//! A read or write continues after EINTR and EAGAIN, and after the kernel has moved only a part of
//! its bytes. Any other error is final.

#[cfg(test)]
pub(super) mod faults;

use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use nix::sys::stat::fstat;

use super::disk_memory::DiskBuffer;
#[cfg(not(test))]
use super::executor::DiskFile;
use super::executor::sleep;
use super::retry::{Pauses, is_transient};
#[cfg(test)]
use faults::FaultyFile as DiskFile;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

/// A write is given up when the disk has taken less than a block this many times in a row.
pub(super) const STALLS_MAX: usize = 12;

/// The shortest time between two checks whether another program has deleted a file that is being
/// written. Each check costs a system call. The price of a longer interval is that the last writes
/// before a pause stay unchecked.
const NAME_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A file that is open for direct I/O.
pub struct DirectFile {
    file: DiskFile,
    /// Until this time, [`DirectFile::has_lost_its_name`] makes no system call.
    next_name_check: Cell<Option<Instant>>,
}

impl DirectFile {
    /// Opens an existing file, with additional `flags` such as `O_DSYNC`. On a file system without
    /// direct I/O (tmpfs before Linux 6.6), the file is opened without O_DIRECT.
    ///
    /// # Errors
    /// The system's error.
    pub async fn open(path: &Path, flags: i32) -> io::Result<Rc<DirectFile>> {
        let file = repeat(|| DiskFile::open(path, flags)).await?;
        Ok(Rc::new(DirectFile { file, next_name_check: Cell::new(None) }))
    }

    /// Writes a buffer. Its length and `at` must be multiples of the block size. Returns how many
    /// bytes were written. The count is only short if the disk keeps refusing the rest without an
    /// error.
    ///
    /// # Errors
    /// The system's error. After an error, any part of the buffer may have been written.
    pub async fn write_at(self: &Rc<Self>, buffer: Rc<DiskBuffer>, at: u64) -> io::Result<usize> {
        let mut done = 0;
        let mut stalls = 0;
        let mut pauses = Pauses::default();
        while stalls < STALLS_MAX {
            let rest = done..buffer.bytes().len();
            match repeat(|| self.file.write(&buffer, rest.clone(), at + done as u64)).await? {
                written if written == rest.len() => return Ok(done + written),
                ..ENTRY_ALIGN_BYTES => {
                    stalls += 1;
                    sleep(pauses.longer()).await;
                }
                // A direct write can't begin within a block, so a partly written block is repeated.
                written => {
                    done += written - written % ENTRY_ALIGN_BYTES;
                    stalls = 0;
                }
            }
        }
        Ok(done)
    }

    /// Reads `bytes` bytes from the position `at`, or fewer at the end of the file.
    ///
    /// # Errors
    /// The system's error.
    pub async fn read_at(self: &Rc<Self>, at: u64, bytes: usize) -> io::Result<DiskBuffer> {
        let (mut buffer, end) = self.read_into(DiskBuffer::take(bytes), 0..bytes, at).await?;
        buffer.truncate(end);
        Ok(buffer)
    }

    /// Reads into a part of a buffer. Returns the buffer, and the index behind the last byte read.
    pub(crate) async fn read_into(
        self: &Rc<Self>,
        mut buffer: DiskBuffer,
        mut part: Range<usize>,
        mut at: u64,
    ) -> io::Result<(DiskBuffer, usize)> {
        let mut pauses = Pauses::default();
        loop {
            let (result, returned) = self.file.read(buffer, part.clone(), at).await;
            buffer = returned;
            if result.as_ref().is_err_and(is_transient) {
                sleep(pauses.longer()).await;
                continue;
            }
            let read = result?;
            part.start += read;
            at += read as u64;
            // Only the end of the file makes a read stop within a block.
            let is_at_end = read == 0 || !read.is_multiple_of(ENTRY_ALIGN_BYTES);
            if part.is_empty() || is_at_end {
                return Ok((buffer, part.start));
            }
        }
    }

    /// Returns once everything that was written to the file is on disk.
    ///
    /// # Errors
    /// The system's error. Data that wasn't on disk before may then be lost for good.
    pub async fn fdatasync(self: &Rc<Self>) -> io::Result<()> {
        repeat(|| self.file.fdatasync()).await
    }

    /// Whether the file was deleted or replaced, so that its bytes will vanish with this process.
    /// Within `NAME_CHECK_INTERVAL` of the last check, the answer is false without a new check.
    pub(crate) fn has_lost_its_name(&self, path: impl FnOnce() -> PathBuf) -> bool {
        let now = Instant::now();
        if self.next_name_check.get().is_some_and(|next| now < next) {
            return false;
        }
        let file = self.file.descriptor();
        let own = if has_links(file) { None } else { fstat(file).ok() };
        let Some(own) = own.filter(|own| own.st_nlink == 0) else {
            self.next_name_check.set(Some(now + NAME_CHECK_INTERVAL));
            return false;
        };
        // Some file systems count no links, so the path must confirm that the file is gone.
        match std::fs::metadata(path()) {
            Ok(named) => named.ino() != own.st_ino,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        }
    }
}

/// Whether a file is known to have a name.
///
/// `fstat` would also ask for the file's times. Linux then gives the next write an exact timestamp,
/// for which XFS needs a transaction and io_uring a worker thread (`kernel-notes/015-*`).
#[cfg(target_env = "gnu")]
fn has_links(file: BorrowedFd<'_>) -> bool {
    use nix::libc::{AT_EMPTY_PATH, STATX_NLINK, statx};
    use std::os::fd::AsRawFd;

    // SAFETY: `statx` consists of numbers, and the call gets an open file, a string with its zero,
    // and room for the result.
    unsafe {
        let mut found: statx = std::mem::zeroed();
        statx(file.as_raw_fd(), c"".as_ptr(), AT_EMPTY_PATH, STATX_NLINK, &raw mut found) == 0
            && found.stx_mask & STATX_NLINK != 0
            && found.stx_nlink > 0
    }
}

#[cfg(not(target_env = "gnu"))]
fn has_links(_: BorrowedFd<'_>) -> bool {
    false
}

/// Makes a disk request, and repeats it after a pause as long as it gets EINTR or EAGAIN.
async fn repeat<T, F>(mut request: impl FnMut() -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut pauses = Pauses::default();
    loop {
        match request().await {
            Err(error) if is_transient(&error) => sleep(pauses.longer()).await,
            result => return result,
        }
    }
}
