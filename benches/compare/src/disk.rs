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

/// Bytes that a limited disk reads in a second, and bytes that it writes.
pub const LIMIT: u64 = 125_000_000;
/// Without a bound for dirty pages, a large page cache would hide the limit for a whole run.
const DIRTY_BYTES_MAX: u64 = 256 << 20;
pub const CGROUPS: &str = "/sys/fs/cgroup";

/// A limit for each second, by its names in version 1 and in version 2 of cgroups.
pub type Limit = (&'static str, &'static str);
pub const READ_BYTES: Limit = ("read_bps", "rbps");
pub const WRITE_BYTES: Limit = ("write_bps", "wbps");
pub const WRITES: Limit = ("write_iops", "wiops");

/// The kinds of disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Own,
    LimitedExt4,
    LimitedXfs,
    /// On a [`Volume`].
    RentedExt4,
    RentedXfs,
}

/// A folder on a disk. All that was made for it goes when this is dropped.
pub struct Disk {
    path: PathBuf,
    /// The device's major and minor number, as in `7:0`.
    number: String,
    loop_device: Option<String>,
    is_mounted: bool,
    /// Version 2 of cgroups has no limits in its root, so brokers must join this group.
    cgroup: Option<PathBuf>,
    volume: Option<Volume>,
    _folder: Scratch,
}

impl Disk {
    /// Makes it below `folder`. A limited disk has room for `bytes`, and no limit yet. A rented one
    /// runs on `cpu`.
    ///
    /// # Errors
    /// A sentence on what is missing.
    pub fn new(kind: Kind, folder: PathBuf, bytes: u64, cpu: usize) -> anyhow::Result<Disk> {
        let (path, image) = (folder.join("disk"), folder.join("image"));
        let mut disk = Disk {
            path,
            number: String::new(),
            loop_device: None,
            is_mounted: false,
            cgroup: None,
            volume: None,
            _folder: Scratch::new(folder)?,
        };
        fs::create_dir(&disk.path).context("can't make a folder for the broker")?;
        let mkfs: &[&str] = match kind {
            Kind::Own => &[],
            // A lazy initialization would write while the load runs.
            Kind::LimitedExt4 | Kind::RentedExt4 => {
                &["mkfs.ext4", "-qE", "lazy_itable_init=0,nodiscard"]
            }
            Kind::LimitedXfs | Kind::RentedXfs => &["mkfs.xfs", "-qK"],
        };
        if matches!(kind, Kind::RentedExt4 | Kind::RentedXfs) {
            disk.volume = Some(Volume::start(&image, bytes, cpu)?);
        }
        if kind != Kind::Own {
            disk.mount(&image, bytes, mkfs)
                .context("a limited disk needs root and a loop device")?;
        }
        disk.number = device_of(&disk.path)?;
        if kind != Kind::Own {
            disk.prepare_limit().context(
                "a limited disk needs Linux 6.2, and a cgroup controller that root may write to: \
                 blkio of version 1, or io and memory of version 2",
            )?;
        }
        Ok(disk)
    }

    fn mount(&mut self, image: &Path, bytes: u64, mkfs: &[&str]) -> anyhow::Result<()> {
        if self.volume.is_none() {
            output_of(Command::new("fallocate").args(["-l", &bytes.to_string()]).arg(image))?;
        }
        let mut attach = Command::new("losetup");
        let device = output_of(attach.args(["--find", "--show", "--direct-io=on"]).arg(image))?;
        let device = self.loop_device.insert(device);
        output_of(Command::new(mkfs[0]).args(&mkfs[1..]).arg(&device))?;
        output_of(Command::new("mount").arg(&device).arg(&self.path))?;
        self.is_mounted = true;
        Ok(())
    }

    fn prepare_limit(&mut self) -> anyhow::Result<()> {
        let root = Path::new(CGROUPS);
        if self.volume.is_some() {
            // A cloud's volume has no cache to flush.
            put(&self.write_cache(), "write through")?;
        } else if !root.join("blkio").is_dir() {
            // Writeback is only charged to a group that has the controller of memory as well.
            put(&root.join("cgroup.subtree_control"), "+io +memory")?;
            let group = root.join(format!("hutong-compare-{}", std::process::id()));
            fs::create_dir(&group).with_context(|| format!("can't make {}", group.display()))?;
            self.cgroup = Some(group);
        }
        self.limit(false)?;
        put(&self.bdi("max_bytes"), &DIRTY_BYTES_MAX.to_string())?;
        put(&self.bdi("strict_limit"), "1")
    }

    /// Sets or lifts the limit. The machine's own disk has none.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn limit(&self, is_on: bool) -> anyhow::Result<()> {
        if let Some(volume) = &self.volume {
            return volume.limit(is_on);
        }
        if self.loop_device.is_none() {
            return Ok(());
        }
        let group = self.cgroup.clone().unwrap_or_else(|| Path::new(CGROUPS).join("blkio"));
        let rate = if is_on { LIMIT } else { 0 };
        [READ_BYTES, WRITE_BYTES]
            .iter()
            .try_for_each(|it| throttle(&group, &self.number, *it, rate))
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

    /// The same command under this disk's limit.
    pub fn hold(&self, command: Command) -> Command {
        let Some(group) = &self.cgroup else { return command };
        let mut held = Command::new("sh");
        held.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(group.join("cgroup.procs"));
        held.arg(command.get_program()).args(command.get_args());
        held
    }

    /// The bytes that the device has read and written. `None` if the folder isn't on one device.
    pub fn bytes(&self) -> Option<[f64; 2]> {
        let stat = fs::read_to_string(format!("/sys/dev/block/{}/stat", self.number)).ok()?;
        let sectors = |at| stat.split_whitespace().nth(at)?.parse::<f64>().ok();
        Some([sectors(2)? * 512.0, sectors(6)? * 512.0])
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
        let cgroup_is_gone = self.cgroup.iter().all(|group| fs::remove_dir(group).is_ok());
        if self.is_mounted || !is_detached || !cgroup_is_gone {
            eprintln!("hutong-compare: can't remove {device} with its mount and its cgroup");
        }
    }
}

/// The major and minor number of the device that has this file, as in `7:0`.
pub fn device_of(path: &Path) -> anyhow::Result<String> {
    let device = fs::metadata(path).context("can't look at the disk")?.dev();
    Ok(format!("{}:{}", major(device), minor(device)))
}

/// Limits the processes of a cgroup on a device. A rate of 0 lifts the limit.
pub fn throttle(group: &Path, device: &str, (old, new): Limit, rate: u64) -> anyhow::Result<()> {
    if !group.join("io.max").exists() {
        return put(
            &group.join(format!("blkio.throttle.{old}_device")),
            &format!("{device} {rate}"),
        );
    }
    let rate = if rate > 0 { rate.to_string() } else { "max".into() };
    put(&group.join("io.max"), &format!("{device} {new}={rate}"))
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
    let (mut found, mut next) = (vec![folder.to_owned()], 0);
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
