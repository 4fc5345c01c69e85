//! Opens files for direct I/O (O_DIRECT) and flushes directories, on threads without an executor.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::libc;

pub use hutong_memory::aligned::AlignedMemory;

/// Opens a file for direct reads and writes, with additional `flags`. On a file system without
/// direct I/O (tmpfs before Linux 6.6), the file is opened without O_DIRECT.
pub fn open_direct(path: &Path, create: bool, flags: i32) -> io::Result<File> {
    let open = |flags| {
        OpenOptions::new()
            .read(true)
            .write(true)
            .create(create)
            .truncate(false)
            .custom_flags(flags)
            .open(path)
    };
    match open(flags | libc::O_DIRECT) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => open(flags),
        opened => opened,
    }
}

/// Makes a rename or a new name in this directory survive a crash.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
