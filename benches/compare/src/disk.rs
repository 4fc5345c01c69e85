//! The disk below a broker: the machine's own, or a loop device with a cloud's limit.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::stat::{major, minor};

use crate::child::{Scratch, output_of};
use crate::volume::Volume;

/// Bytes that a cloud volume reads and writes in a second.
pub const LIMIT: u64 = 125_000_000;
/// Three nodes on two CPUs can keep up with disks that read and write so many bytes a second.
const SLOW_LIMIT: u64 = 15_000_000;
/// Without a bound for dirty pages, a large page cache would hide the limit for a whole run.
const DIRTY_BYTES_MAX: u64 = 256 << 20;

/// The kinds of disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Own,
    /// On a [`Volume`]. Each node has one of its own.
    RentedExt4,
    RentedXfs,
    /// On a slow [`Volume`].
    SlowXfs,
}

/// A folder on a disk. All that was made for it goes when this is dropped.
pub struct Disk {
    path: PathBuf,
    /// The device's major and minor number, as in `7:0`.
    number: String,
    loop_device: Option<String>,
    is_mounted: bool,
    volume: Option<Volume>,
    _folder: Scratch,
}

impl Disk {
    /// Makes it below `folder`. A cloud volume runs on `cpu`, with `bytes` and no limit yet.
    ///
    /// # Errors
    /// A sentence on what is missing.
    pub fn new(kind: Kind, folder: PathBuf, bytes: u64, cpu: usize) -> anyhow::Result<Disk> {
        let path = folder.join("disk");
        let image = folder.join("image");
        let mut disk = Disk {
            path,
            number: String::new(),
            loop_device: None,
            is_mounted: false,
            volume: None,
            _folder: Scratch::new(folder)?,
        };
        fs::create_dir(&disk.path).context("can't make a folder for the broker")?;
        let mkfs: &[&str] = match kind {
            Kind::Own => &[],
            // A lazy initialization would write while the load runs.
            Kind::RentedExt4 => &["mkfs.ext4", "-qE", "lazy_itable_init=0,nodiscard"],
            Kind::RentedXfs | Kind::SlowXfs => &["mkfs.xfs", "-qK"],
        };
        if kind != Kind::Own {
            let per_second = if kind == Kind::SlowXfs { SLOW_LIMIT } else { LIMIT };
            disk.volume = Some(Volume::start(&image, bytes, per_second, cpu)?);
            disk.mount(&image, mkfs).context("a cloud volume needs root and a loop device")?;
        }
        disk.number = device_of(&disk.path)?;
        if kind != Kind::Own {
            disk.bound_caches().context("a cloud volume needs Linux 6.2")?;
        }
        Ok(disk)
    }

    fn mount(&mut self, image: &Path, mkfs: &[&str]) -> anyhow::Result<()> {
        let mut attach = Command::new("losetup");
        let device = output_of(attach.args(["--find", "--show", "--direct-io=on"]).arg(image))?;
        let device = self.loop_device.insert(device);
        output_of(Command::new(mkfs[0]).args(&mkfs[1..]).arg(&device))?;
        output_of(Command::new("mount").arg(&device).arg(&self.path))?;
        self.is_mounted = true;
        Ok(())
    }

    fn bound_caches(&self) -> anyhow::Result<()> {
        // A cloud's volume has no cache to flush.
        put(&self.write_cache(), "write through")?;
        put(&self.bdi("max_bytes"), &DIRTY_BYTES_MAX.to_string())?;
        put(&self.bdi("strict_limit"), "1")
    }

    /// Sets or lifts the limit. The machine's own disk has none.
    ///
    /// # Errors
    /// The cloud volume has ended.
    pub fn limit(&self, is_on: bool) -> anyhow::Result<()> {
        self.volume.as_ref().map_or(Ok(()), |volume| volume.limit(is_on))
    }

    fn write_cache(&self) -> PathBuf {
        format!("/sys/dev/block/{}/queue/write_cache", self.number).into()
    }

    fn bdi(&self, name: &str) -> PathBuf {
        Path::new("/sys/class/bdi").join(&self.number).join(name)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The bytes that the device has read and written. `None` if the folder isn't on one device.
    pub fn bytes(&self) -> Option<[f64; 2]> {
        bytes_of(&self.number)
    }

    /// Writes all dirty pages.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn sync(&self) -> anyhow::Result<()> {
        let folder = File::open(&self.path).context("can't open the broker's folder")?;
        nix::unistd::syncfs(folder).context("can't flush the disk")
    }

    /// Drops the broker's files from the page cache.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn evict(&self) -> anyhow::Result<()> {
        self.sync()?;
        evict(&self.path)
    }

    /// Whether the name of a file or folder begins so.
    pub fn has(&self, prefix: &str) -> bool {
        let names =
            files(&self.path).into_iter().filter_map(|path| Some(path.file_name()?.to_owned()));
        names.into_iter().any(|name| name.to_string_lossy().starts_with(prefix))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let Some(device) = &self.loop_device else { return };
        // The next user of this loop device must not inherit its limits.
        let _ = self.limit(false);
        let _ = put(&self.bdi("strict_limit"), "0");
        let _ = put(&self.bdi("max_ratio"), "100");
        let _ = put(&self.write_cache(), "write back");
        self.is_mounted = self.is_mounted && !unmount(&self.path);
        let is_detached = works(Command::new("losetup").args(["--detach", device]));
        if self.is_mounted || !is_detached {
            eprintln!("hutong-compare: can't remove {device} with its mount");
        }
    }
}

/// The major and minor number of the device that has this file, as in `7:0`.
pub fn device_of(path: &Path) -> anyhow::Result<String> {
    let device = fs::metadata(path).context("can't look at the disk")?.dev();
    Ok(format!("{}:{}", major(device), minor(device)))
}

/// The bytes that the device with this number has read and written.
pub fn bytes_of(device: &str) -> Option<[f64; 2]> {
    let stat = fs::read_to_string(format!("/sys/dev/block/{device}/stat")).ok()?;
    let sectors = |at| stat.split_whitespace().nth(at)?.parse::<f64>().ok();
    Some([sectors(2)? * 512.0, sectors(6)? * 512.0])
}

/// Returns whether it worked. The I/O of a killed process may take a moment to end.
pub fn unmount(path: &Path) -> bool {
    (0..100).any(|attempt| {
        std::thread::sleep(Duration::from_millis(attempt.min(1) * 100));
        works(Command::new("umount").arg(path))
    })
}

fn works(command: &mut Command) -> bool {
    command.output().is_ok_and(|it| it.status.success())
}

/// Drops the files of a folder from the page cache.
pub fn evict(folder: &Path) -> anyhow::Result<()> {
    // A file may have gone since it was listed.
    for file in files(folder).iter().filter_map(|path| File::open(path).ok()) {
        posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)
            .context("can't drop a file from the page cache")?;
    }
    Ok(())
}

/// All files and folders.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = vec![folder.to_owned()];
    let mut next = 0;
    while let Some(path) = found.get(next) {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        found.extend(entries.map(|entry| entry.path()));
        next += 1;
    }
    found
}

pub fn put(file: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(file, text).with_context(|| format!("can't write {}", file.display()))
}
