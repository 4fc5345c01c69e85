//! Disks in memory, limits for disks, and the space and speed of files.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::ptr::NonNull;

use anyhow::{Context, Result};
use nix::libc::{O_DIRECT, O_DSYNC};
use nix::sys::mman::{MmapAdvise, madvise};

use super::rig::{command, now, run};
use crate::child::output_of;
use crate::disk::{bytes_of, device_of, files, put, unmount};

const CGROUPS: &str = "/sys/fs/cgroup";

/// A limit for each second, by its names in version 1 and in version 2 of cgroups.
pub type Limit = (&'static str, &'static str);
const READ_BYTES: Limit = ("read_bps", "rbps");
pub const WRITE_BYTES: Limit = ("write_bps", "wbps");
pub const WRITES: Limit = ("write_iops", "wiops");

/// A cgroup for this process and all that it starts. Make it first, so that it is dropped last.
pub struct Disks {
    cgroup: PathBuf,
    former_cgroup: PathBuf,
    mounts: Vec<&'static str>,
}

impl Disks {
    pub fn new() -> Result<Disks> {
        let mut root = Path::new(CGROUPS).join("blkio");
        let mut controller = ":blkio:/";
        if !root.is_dir() {
            (root, controller) = (CGROUPS.into(), "0::/");
            put(&root.join("cgroup.subtree_control"), "+io")?;
        }
        let ours = fs::read_to_string("/proc/self/cgroup")?;
        let former = ours.lines().find_map(|line| Some(line.split_once(controller)?.1));
        let cgroup = root.join(format!("hutong-bench-{}", std::process::id()));
        fs::create_dir(&cgroup).context("a limited disk needs root, to make a cgroup")?;
        let disks =
            Disks { cgroup, former_cgroup: root.join(former.unwrap_or("")), mounts: vec![] };
        put(&disks.cgroup.join("cgroup.procs"), &std::process::id().to_string())?;
        Ok(disks)
    }

    /// Also gives these folders a file system each, on a loop device in memory.
    pub fn in_memory(folders: &[&'static str], gib: f64) -> Result<Disks> {
        let mut disks = Disks::new()?;
        disks.mount("-t tmpfs -o size=100% memory", "memory")?;
        for node in folders {
            // Memory that was used before is faster.
            run(&format!("dd if=/dev/zero of=memory/{node} bs=1M count={:.0}", gib * 1024.0))?;
            run(&format!("mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 memory/{node}"))?;
            disks.mount(&format!("-o loop memory/{node}"), node)?;
        }
        Ok(disks)
    }

    fn mount(&mut self, what: &str, folder: &'static str) -> Result<()> {
        fs::create_dir(folder)?;
        // Noted first, because an interruption is an error even if the mount has worked.
        self.mounts.push(folder);
        output_of(&mut command(&format!("mount {what} {folder}"))).map(drop)
    }

    /// Limits the disk of a folder. A rate of 0 lifts the limit.
    pub fn limit(&self, folder: &str, what: Limit, rate: u64) -> Result<()> {
        throttle(&self.cgroup, &device_of(Path::new(folder))?, what, rate)
    }

    /// Limits reads and writes to so many MB/s each.
    pub fn limit_speed(&self, folder: &str, mb: u64) -> Result<()> {
        [READ_BYTES, WRITE_BYTES].iter().try_for_each(|it| self.limit(folder, *it, mb * 1_000_000))
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        let device = |folder| device_of(Path::new(folder)).ok();
        let mounted = self.mounts.iter().rev().filter(|it| device(**it) != device("."));
        // A loop device goes with its mount.
        let stuck = mounted.filter(|folder| !unmount(Path::new(folder))).count();
        let _ = put(&self.former_cgroup.join("cgroup.procs"), &std::process::id().to_string());
        if fs::remove_dir(&self.cgroup).is_err() || stuck > 0 {
            eprintln!("hutong-bench: can't remove {} or its disks", self.cgroup.display());
        }
    }
}

/// Limits the processes of a cgroup on a device. A rate of 0 lifts the limit.
fn throttle(group: &Path, device: &str, (old, new): Limit, rate: u64) -> Result<()> {
    if !group.join("io.max").exists() {
        return put(
            &group.join(format!("blkio.throttle.{old}_device")),
            &format!("{device} {rate}"),
        );
    }
    let rate = if rate > 0 { rate.to_string() } else { "max".into() };
    put(&group.join("io.max"), &format!("{device} {new}={rate}"))
}

/// The bytes that the disk of a folder has written so far.
pub fn written(folder: &str) -> Result<f64> {
    let bytes = bytes_of(&device_of(Path::new(folder))?);
    Ok(bytes.context("a disk doesn't say how much it has written")?[1])
}

/// The files below a folder whose names begin and end so.
pub fn named(folder: &str, begin: &str, end: &str) -> Vec<PathBuf> {
    let fits = |name: &str| name.starts_with(begin) && name.ends_with(end);
    let all = files(Path::new(folder)).into_iter();
    all.filter(|path| path.file_name().is_some_and(|name| fits(&name.to_string_lossy()))).collect()
}

/// Bytes that the file system has given to the files below a folder whose names begin so.
pub fn space(folder: &str, begin: &str) -> f64 {
    let blocks = named(folder, begin, "").into_iter().flat_map(fs::metadata).map(|it| it.blocks());
    blocks.sum::<u64>() as f64 * 512.0
}

/// Ways to write the file `raw`.
#[derive(Clone, Copy, PartialEq)]
pub enum Raw {
    New,
    /// Over its blocks.
    Again,
    /// The same as a journal does it: four writes of 1 MiB at a time, each with `O_DSYNC`.
    Durable,
}

/// The MB/s of so many MiB of direct writes, up to their sync.
pub fn raw_writes(mib: u64, way: Raw) -> Result<f64> {
    let (flags, bytes, threads) =
        if way == Raw::Durable { (O_DSYNC, 1 << 20, 4) } else { (0, 8 << 20, 1) };
    // From huge pages, as the broker writes: dd gets half as much out of some disks. The allocator
    // maps so large a block anew, so none of its pages is touched yet.
    let mut memory = vec![0_u8; 64 << 20];
    let aligned = memory.as_ptr().align_offset(2 << 20);
    let pages = &mut memory[aligned..][..8 << 20];
    // SAFETY: the range is ours, and this advice changes none of its bytes.
    unsafe { madvise(NonNull::from(&mut *pages).cast(), pages.len(), MmapAdvise::MADV_HUGEPAGE) }?;
    fastrand::fill(pages);
    let mut options = File::options();
    options.write(true).create(true).truncate(way == Raw::New).custom_flags(O_DIRECT | flags);
    let file = options.open("raw").context("can't open a file for direct writes")?;
    file.sync_all()?;
    let write = |thread: usize| {
        let mut places = ((thread * bytes) as u64..mib << 20).step_by(threads * bytes);
        places.try_for_each(|at| file.write_all_at(&pages[..bytes], at))
    };
    let began = now();
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..threads).map(|it| scope.spawn(move || write(it))).collect();
        writers.into_iter().try_for_each(|it| it.join().expect("writing doesn't panic"))
    })?;
    file.sync_data()?;
    Ok((mib << 20) as f64 / 1e6 / (now() - began))
}
