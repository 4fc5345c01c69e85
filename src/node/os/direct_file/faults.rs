//! Lets a test inject errors and short results into the next disk requests of its thread.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::rc::Rc;

use crate::os::disk_memory::DiskBuffer;
use crate::os::executor::DiskFile;

#[derive(Clone, Copy)]
pub enum InjectedFault {
    /// The request isn't carried out, and gets this error number.
    Error(i32),
    /// The request reports this many bytes, and only moves the whole blocks among them.
    Short(u32),
}

thread_local! {
    static PLANNED: RefCell<VecDeque<InjectedFault>> = RefCell::default();
}

/// Plans a fault for each of the next disk requests. Panics if an earlier fault is still pending.
pub fn plan(faults: &[InjectedFault]) {
    assert!(PLANNED.replace(faults.iter().copied().collect()).is_empty());
}

/// The runtime's file, with the planned faults applied to its requests.
pub(super) struct FaultyFile {
    file: DiskFile,
}

impl FaultyFile {
    pub async fn open(path: &Path, flags: i32) -> io::Result<FaultyFile> {
        take_fault()?;
        Ok(FaultyFile { file: DiskFile::open(path, flags).await? })
    }

    pub async fn write(
        &self,
        buffer: &Rc<DiskBuffer>,
        part: Range<usize>,
        at: u64,
    ) -> io::Result<usize> {
        let short = take_fault()?;
        let written = self.file.write(buffer, shorten(part, short), at).await?;
        Ok(short.unwrap_or(written))
    }

    pub async fn read(
        &self,
        buffer: DiskBuffer,
        part: Range<usize>,
        at: u64,
    ) -> (io::Result<usize>, DiskBuffer) {
        let short = match take_fault() {
            Ok(short) => short,
            Err(error) => return (Err(error), buffer),
        };
        let (read, buffer) = self.file.read(buffer, shorten(part, short), at).await;
        (read.map(|read| short.unwrap_or(read)), buffer)
    }

    pub async fn fdatasync(&self) -> io::Result<()> {
        take_fault()?;
        self.file.fdatasync().await
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.file.descriptor()
    }
}

/// Takes the next planned fault, if there is one: an error, or the bytes of a short result.
fn take_fault() -> io::Result<Option<usize>> {
    match PLANNED.with_borrow_mut(VecDeque::pop_front) {
        None => Ok(None),
        Some(InjectedFault::Error(number)) => Err(io::Error::from_raw_os_error(number)),
        Some(InjectedFault::Short(bytes)) => Ok(Some(bytes as usize)),
    }
}

/// The part of a buffer that a request moves if its result is short.
fn shorten(part: Range<usize>, short: Option<usize>) -> Range<usize> {
    match short {
        Some(bytes) => part.start..part.start + bytes - bytes % 4096,
        None => part,
    }
}
