//! The file system of the data directory: its type, its free space, and whether it supports
//! O_DIRECT.

use std::fs::{File, OpenOptions};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use nix::errno::Errno;
use nix::libc;
use nix::sys::statvfs::statvfs;
use serde_json::json;

use super::device::check as device_check;
use super::kernel::{KernelVersion, kernel_version};
use super::report::{Check, Level};
use super::scratch::ScratchFile;
use crate::output::human_bytes;
use hutong_node::disk::sync_probe::BLOCKS_ADVICE;
use hutong_node::os::file_system::{Mount, NO_FALLOCATE, can_reserve, mount_of, weakness};
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, JOURNAL_DISK_BYTES_MIN};

/// The smallest block that many disks accept for O_DIRECT. The broker itself always writes
/// multiples of `ENTRY_ALIGN_BYTES`.
const SECTOR_BYTES: usize = 512;

/// All checks of the directory that need no measurement.
pub fn checks(directory: &Path, shards: u16) -> Vec<Check> {
    let mount = mount_of(directory);
    let filesystem = match &mount {
        Some(mount) => judge_filesystem(mount, kernel_version()),
        None => Check::unknown("disk.filesystem", "/proc/self/mountinfo doesn't tell"),
    };
    vec![
        filesystem,
        space(directory, shards.into()),
        device_check(directory, mount.as_ref()),
        direct(directory),
        reserving(directory),
    ]
}

fn reserving(directory: &Path) -> Check {
    let name = "disk.fallocate";
    match ScratchFile::create(directory).and_then(|scratch| File::create(scratch.path())) {
        Ok(file) if can_reserve(&file) => Check::ok(name, "works"),
        Ok(_) => Check::bad(name, "this file system has none", NO_FALLOCATE),
        Err(error) => Check::unknown(name, error),
    }
}

fn judge_filesystem(mount: &Mount, kernel: Option<KernelVersion>) -> Check {
    let name = "disk.filesystem";
    let value = format!("{} on {} ({})", mount.kind, mount.point.display(), mount.options);
    let check = match filesystem_advice(&mount.kind, kernel) {
        (Level::Ok, _) => Check::ok(name, value),
        (Level::Warn, advice) => Check::warn(name, value, advice),
        (Level::Bad, advice) => Check::bad(name, value, advice),
    };
    check.with(json!({
        "type": mount.kind,
        "source": mount.source,
        "mount_point": mount.point.display().to_string(),
        "options": mount.options,
    }))
}

fn filesystem_advice(kind: &str, kernel: Option<KernelVersion>) -> (Level, &'static str) {
    if let Some(weakness) = weakness(kind) {
        let is_memory = matches!(kind, "tmpfs" | "ramfs");
        return (if is_memory { Level::Bad } else { Level::Warn }, weakness);
    }
    match kind {
        "xfs" if kernel.is_some_and(|version| version.major == 6) => (
            Level::Warn,
            "on Linux 6, XFS hands a write that changes a file's time to a worker thread, which \
             costs microseconds: ext4 doesn't, nor does Linux 7 with the mount option lazytime",
        ),
        "ext4" | "xfs" => (Level::Ok, ""),
        "overlay" => (
            Level::Warn,
            "this is a container's own layer and goes when the container goes: mount a volume",
        ),
        _ => (
            Level::Warn,
            "Hutong is made for and measured on ext4 and XFS; file systems that copy on write turn \
             overwriting in place into allocating",
        ),
    }
}

fn space(directory: &Path, shards: u64) -> Check {
    let name = "disk.space";
    let found = match statvfs(directory) {
        Ok(found) => found,
        Err(error) => return Check::unknown(name, error.desc()),
    };
    // The fields of `statvfs` have only 32 bits on some targets.
    #[allow(clippy::unnecessary_cast)]
    let unit = found.fragment_size() as u64;
    let free = found.blocks_available() as u64;
    let all = found.blocks() as u64;
    let free = free.saturating_mul(unit);
    let all = all.saturating_mul(unit);
    judge_space(free, all, shards).with(json!({ "free_bytes": free, "total_bytes": all }))
}

fn judge_space(free: u64, all: u64, shards: u64) -> Check {
    let name = "disk.space";
    let value = format!("{} free of {}", human_bytes(free), human_bytes(all));
    let needed = JOURNAL_DISK_BYTES_MIN * shards;
    if free < needed {
        let advice = format!(
            "a broker with {shards} shards needs {} for its journals: free some, or give a new \
             data directory fewer --shards",
            human_bytes(needed)
        );
        return Check::bad(name, value, advice);
    }
    let is_tight = free < needed.saturating_mul(2) || free < all / 10;
    let advice = "a node with a full disk takes no records: leave room, or set retention.bytes";
    Check::ok(name, value).warn_if(is_tight, advice)
}

/// Whether O_DIRECT works, and for which block sizes.
fn direct(directory: &Path) -> Check {
    let name = "disk.direct_io";
    let scratch = match ScratchFile::create(directory) {
        Ok(scratch) => scratch,
        Err(error) => {
            let advice = "the broker must be able to make files there: check the free space, the \
                          owner and the mount options";
            return Check::bad(name, format!("can't make a file: {error}"), advice);
        }
    };
    let sector = write_direct(&scratch, SECTOR_BYTES);
    let page = write_direct(&scratch, ENTRY_ALIGN_BYTES);
    let said = File::open(scratch.path()).ok().and_then(|file| alignment(&file));
    let unit = if sector.is_ok() { SECTOR_BYTES } else { ENTRY_ALIGN_BYTES };
    let data = json!({
        "works": page.is_ok(),
        "smallest_bytes": unit,
        "memory_align_bytes": said.map(|alignment| alignment.memory),
        "offset_align_bytes": said.map(|alignment| alignment.offset),
    });
    let check = match page {
        Ok(()) => {
            let kernel = said.map_or_else(String::new, |DirectAlignment { memory, offset }| {
                format!("; the kernel says memory {memory}, offsets {offset}")
            });
            Check::ok(name, format!("works in units of {unit} bytes{kernel}"))
        }
        Err(_)
            if open_direct(&scratch)
                .is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL)) =>
        {
            let advice = "the node writes through the page cache, which costs CPU and memory: put \
                          the data on ext4 or XFS, in a container as a volume";
            Check::warn(name, "this file system has none", advice)
        }
        Err(error) => Check::bad(name, format!("does not work: {error}"), BLOCKS_ADVICE),
    };
    check.with(data)
}

fn open_direct(scratch: &ScratchFile) -> io::Result<File> {
    OpenOptions::new().write(true).custom_flags(libc::O_DIRECT | libc::O_DSYNC).open(scratch.path())
}

/// Writes one block that is aligned to its own size, in memory and in the file.
fn write_direct(scratch: &ScratchFile, block: usize) -> io::Result<()> {
    let file = open_direct(scratch)?;
    // The memory has two pages more than the block: one to align the start, and one to move it off
    // any larger alignment.
    let memory = vec![0u8; block + 2 * ENTRY_ALIGN_BYTES];
    let aligned = memory.as_ptr().align_offset(ENTRY_ALIGN_BYTES);
    let start = aligned + block % ENTRY_ALIGN_BYTES;
    let bytes = memory
        .get(start..start + block)
        .ok_or_else(|| io::Error::other("no aligned memory could be had"))?;
    file.write_all_at(bytes, block as u64)
}

/// The alignment in bytes that O_DIRECT needs for buffers in memory and for offsets in a file.
#[derive(Clone, Copy)]
struct DirectAlignment {
    memory: u32,
    offset: u32,
}

/// Asks the kernel for a file's O_DIRECT alignment. Kernels before Linux 6.1 don't report it.
fn alignment(file: &File) -> Option<DirectAlignment> {
    let mut found = MaybeUninit::<libc::statx>::zeroed();
    // SAFETY: the path is an empty C string, which with AT_EMPTY_PATH means the descriptor, and
    // the kernel writes no more than one `statx` to `found`, which outlives the call.
    let result = unsafe {
        libc::statx(
            file.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            libc::STATX_DIOALIGN,
            found.as_mut_ptr(),
        )
    };
    Errno::result(result).ok()?;
    // SAFETY: all zeros is a valid `statx`, and the kernel wrote over it.
    let found = unsafe { found.assume_init() };
    let told = found.stx_mask & libc::STATX_DIOALIGN != 0 && found.stx_dio_offset_align != 0;
    told.then_some(DirectAlignment {
        memory: found.stx_dio_mem_align,
        offset: found.stx_dio_offset_align,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filesystem(kind: &str, kernel: KernelVersion) -> Level {
        let mount = Mount {
            kind: kind.to_owned(),
            source: "/dev/sda".to_owned(),
            point: "/".into(),
            options: "rw".to_owned(),
        };
        judge_filesystem(&mount, Some(kernel)).level
    }

    #[test]
    fn file_systems_are_judged() {
        assert_eq!(filesystem("ext4", KernelVersion::new(6, 8)), Level::Ok);
        assert_eq!(filesystem("xfs", KernelVersion::new(5, 15)), Level::Ok);
        assert_eq!(filesystem("xfs", KernelVersion::new(6, 18)), Level::Warn);
        assert_eq!(filesystem("xfs", KernelVersion::new(7, 0)), Level::Ok);
        assert_eq!(filesystem("tmpfs", KernelVersion::new(6, 8)), Level::Bad);
        assert_eq!(filesystem("nfs4", KernelVersion::new(6, 8)), Level::Warn);
        assert_eq!(filesystem("btrfs", KernelVersion::new(6, 8)), Level::Warn);
    }

    #[test]
    fn space_is_judged() {
        let gib = 1u64 << 30;
        assert_eq!(judge_space(gib / 16, 100 * gib, 2).level, Level::Bad);
        assert_eq!(judge_space(gib / 5, gib, 2).level, Level::Warn);
        assert_eq!(judge_space(gib, gib, 2).level, Level::Ok);
        assert_eq!(judge_space(5 * gib, 100 * gib, 2).level, Level::Warn);
        assert_eq!(judge_space(50 * gib, 100 * gib, 2).level, Level::Ok);
    }
}
