//! Keeps segments and votes writable on a full disk. For that, the file system must overwrite their
//! blocks in place.
//!
//! A copied file may have holes. On XFS and btrfs it also shares its blocks with the original, so a
//! write to either needs a new block. btrfs takes new blocks for any write, unless the file was
//! made with the attribute NOCOW.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use nix::errno::Errno;
use nix::libc;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};

use super::disk_room;
use crate::os::aligned::sync_dir;

/// Constants of the kernel, from `linux/fs.h` and `linux/fiemap.h`.
const FS_NOCOW_FL: libc::c_int = 0x0080_0000;
const FS_IOC_FIEMAP: u32 = 0xc020_660b;
const FIEMAP_EXTENT_SHARED: u32 = 0x2000;

const EXTENTS_PER_CALL: usize = 32;
const COPY_BYTES: usize = 64 << 10;

/// The kernel's `struct fiemap`: a request for the extents of a file, with room for the answer.
#[repr(C)]
#[derive(Default)]
struct ExtentMap {
    start: u64,
    length: u64,
    flags: u32,
    mapped: u32,
    capacity: u32,
    reserved: u32,
    extents: [Extent; EXTENTS_PER_CALL],
}

/// The kernel's `struct fiemap_extent`: one contiguous range of a file on the disk.
#[repr(C)]
#[derive(Default)]
struct Extent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved_64: [u64; 2],
    flags: u32,
    reserved: [u32; 3],
}

/// Lets btrfs overwrite the files that are made in this folder from now on.
pub(crate) fn prepare_folder(path: &Path) -> io::Result<()> {
    let folder = File::open(path)?;
    let Some(flags) = flags_without_nocow(&folder) else { return Ok(()) };
    let flags = flags | FS_NOCOW_FL;
    // SAFETY: the kernel reads one int, which outlives the call.
    Errno::result(unsafe { libc::ioctl(folder.as_raw_fd(), libc::FS_IOC_SETFLAGS, &flags) })?;
    Ok(())
}

/// The attributes of a file on btrfs, if NOCOW isn't among them.
fn flags_without_nocow(file: &File) -> Option<libc::c_int> {
    if fstatfs(file).ok()?.filesystem_type() != BTRFS_SUPER_MAGIC {
        return None;
    }
    let mut flags: libc::c_int = 0;
    // SAFETY: the kernel writes one int, which outlives the call.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), libc::FS_IOC_GETFLAGS, &mut flags) };
    (result == 0 && flags & FS_NOCOW_FL == 0).then_some(flags)
}

/// Whether a write to the blocks of this file would need new ones.
pub(crate) fn copies_on_write(file: &File) -> bool {
    flags_without_nocow(file).is_some() || has_shared_blocks(file)
}

fn has_shared_blocks(file: &File) -> bool {
    let mut start = 0;
    loop {
        let length = u64::MAX - start;
        let capacity = EXTENTS_PER_CALL as u32;
        let mut map = ExtentMap { start, length, capacity, ..ExtentMap::default() };
        // SAFETY: the kernel writes the head and at most `capacity` extents. If the file system
        // doesn't know the call, no extent is mapped.
        unsafe { libc::ioctl(file.as_raw_fd(), FS_IOC_FIEMAP as _, &mut map) };
        let extents = map.extents.get(..map.mapped as usize).unwrap_or_default();
        if extents.iter().any(|extent| extent.flags & FIEMAP_EXTENT_SHARED != 0) {
            return true;
        }
        match extents.last().map(|last| last.logical.saturating_add(last.length)) {
            Some(end) if end > start => start = end,
            _ => return false,
        }
    }
}

/// Gives a file blocks of its own, so that writes to it need no free space. The file must not be
/// open elsewhere. With `may_grow` its holes stay, since a journal itself requests the space for
/// the rest of a segment.
///
/// # Errors
/// The system's error. The file's content is unchanged in any case.
pub(crate) fn reserve(path: &Path, may_grow: bool) -> io::Result<()> {
    let file = File::open(path)?;
    // A segment with a second name is kept as a dense file, and takes no more entries.
    if file.metadata()?.nlink() == 1 && copies_on_write(&file) {
        let copy = path.with_extension("tmp");
        let replaced = copy_bytes(path, &file, &copy).and_then(|()| fs::rename(&copy, path));
        replaced.inspect_err(|_| _ = fs::remove_file(&copy))?;
        sync_dir(path.parent().unwrap_or(path))?;
    }
    if may_grow { Ok(()) } else { disk_room::fill_holes(path) }
}

/// Copies a file by reads and writes. `fs::copy` would share the blocks with the original again.
fn copy_bytes(path: &Path, from: &File, to: &Path) -> io::Result<()> {
    let metadata = from.metadata()?;
    let reserved = disk_room::allocated(path).unwrap_or(metadata.len());
    disk_room::check_copy(path, reserved)?;
    let copy = File::create(to)?;
    let mut buffer = vec![0; COPY_BYTES];
    copy.set_permissions(metadata.permissions())?;
    copy.set_len(metadata.len())?;
    for at in (0..metadata.len()).step_by(COPY_BYTES) {
        let bytes = &mut buffer[..COPY_BYTES.min((metadata.len() - at) as usize)];
        from.read_exact_at(bytes, at)?;
        if at < reserved || bytes.iter().any(|byte| *byte != 0) {
            copy.write_all_at(bytes, at)?;
        }
    }
    copy.sync_all()
}
