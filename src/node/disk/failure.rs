//! Turns an error of the file system into the failure that the core hears of.

use std::io;
use std::path::Path;

use nix::errno::Errno;

use hutong_core::shard::input::IoFailure;

/// Translates a system error for the core.
pub fn failure(did: &str, path: &Path, error: &io::Error) -> IoFailure {
    match is_full(error) {
        true => IoFailure::NoSpace,
        false => IoFailure::Failed(format!("can't {did} {}: {error}", path.display())),
    }
}

/// Whether that is for want of space.
pub fn is_full(error: &io::Error) -> bool {
    let error = error.raw_os_error().map(Errno::from_raw);
    matches!(error, Some(Errno::ENOSPC | Errno::EDQUOT))
}

/// Whether an error is about the place that was read, and not about the file or the process.
pub fn is_bad_sector(error: &io::Error) -> bool {
    let error = error.raw_os_error().map(Errno::from_raw);
    matches!(error, Some(Errno::EIO | Errno::ENODATA | Errno::EILSEQ | Errno::EBADMSG))
}
