//! Reads the small files of a data directory around the sectors that the disk can't read.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::disk::failure::is_bad_sector;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

/// The byte that fills an unreadable block. Zeros would be mistaken for a file that was never
/// written.
const FILLER: u8 = 0xff;

/// Reads a file, and fills unreadable blocks with `FILLER`. The checksums in the file then show the
/// caller which parts are damaged.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if is_bad_sector(&error) => {
            tracing::error!("can't read all of {}: {error}. That part is damaged", path.display());
            let file = File::open(path)?;
            by_blocks(file.metadata()?.len() as usize, |block, at| file.read_exact_at(block, at))
        }
        read => read,
    }
}

fn by_blocks(
    length: usize,
    read: impl Fn(&mut [u8], u64) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    for (at, block) in (0..).step_by(ENTRY_ALIGN_BYTES).zip(bytes.chunks_mut(ENTRY_ALIGN_BYTES)) {
        match read(block, at) {
            Err(error) if is_bad_sector(&error) => block.fill(FILLER),
            read => read?,
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use nix::libc;

    use super::*;
    use hutong_core::replica::vote::{VOTE_FILE_BYTES, VoteFile};

    #[test]
    fn an_unreadable_slot_leaves_the_other_and_never_looks_like_a_new_file() {
        let vote_with = |bad, code| {
            let read = by_blocks(VOTE_FILE_BYTES, |block, at| {
                let slot = VoteFile::first().copy();
                if at > 0 {
                    block[..slot.len()].copy_from_slice(&slot);
                }
                if at == bad { Err(io::Error::from_raw_os_error(code)) } else { Ok(()) }
            });
            read.map(|bytes| VoteFile::decode(&bytes).ok())
        };
        assert_eq!(vote_with(0, libc::EIO).unwrap(), Some(VoteFile::first()));
        assert_eq!(vote_with(4096, libc::EIO).unwrap(), None);
        assert!(vote_with(0, libc::ENOMEM).is_err());
    }
}
