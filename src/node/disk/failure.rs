//! Turns an error of the file system into the failure that the core hears of.

use std::io;
use std::path::Path;

use nix::errno::Errno;

use hutong_core::shard::input::IoFailure;

/// Translates a system error for the core.
pub fn failure(did: &str, path: &Path, error: &io::Error) -> IoFailure {
    match is_full(error) {
        true => IoFailure::NoSpace,
        // No operation on a file is ever cancelled, except by io_uring when it gets no thread.
        false if error.raw_os_error() == Some(Errno::ECANCELED as i32) => {
            IoFailure::Failed(format!(
                "can't {did} {}, since the kernel may start no thread for that: raise the limit of \
             processes (ulimit -u, or pids.max)",
                path.display()
            ))
        }
        false => IoFailure::Failed(format!("can't {did} {}: {error}", path.display())),
    }
}

/// Whether an error means that the disk is full, or that a quota is used up.
pub fn is_full(error: &io::Error) -> bool {
    let error = error.raw_os_error().map(Errno::from_raw);
    matches!(error, Some(Errno::ENOSPC | Errno::EDQUOT))
}

/// Whether a read error points to a bad sector, and not to a problem of the file or the process.
pub fn is_bad_sector(error: &io::Error) -> bool {
    let error = error.raw_os_error().map(Errno::from_raw);
    matches!(error, Some(Errno::EIO | Errno::ENODATA | Errno::EILSEQ | Errno::EBADMSG))
}
