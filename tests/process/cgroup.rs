//! A control group with a memory limit. It needs root and the memory controller of cgroups.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The top folder and the names of the files, in one version of cgroups.
struct Names {
    top: &'static str,
    limit: &'static str,
    usage: &'static str,
    swap: &'static str,
}

const VERSION_1: Names = Names {
    top: "/sys/fs/cgroup/memory",
    limit: "memory.limit_in_bytes",
    usage: "memory.usage_in_bytes",
    swap: "memory.swappiness",
};
const VERSION_2: Names = Names {
    top: "/sys/fs/cgroup",
    limit: "memory.max",
    usage: "memory.current",
    swap: "memory.swap.max",
};

/// A control group with a memory limit and no swap. It is removed when this is dropped.
pub struct Cgroup {
    pub path: PathBuf,
    names: &'static Names,
}

impl Cgroup {
    pub fn with_memory(bytes: u64) -> Result<Cgroup, String> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let names = if Path::new(VERSION_1.top).is_dir() { &VERSION_1 } else { &VERSION_2 };
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let path =
            Path::new(names.top).join(format!("hutong-test-{}-{number}", std::process::id()));
        let failed = |error| format!("{}: {error}", path.display());
        fs::create_dir(&path).map_err(failed)?;
        let group = Cgroup { path: path.clone(), names };
        group.limit(bytes).map_err(failed)?;
        // A kernel without swap has no such file.
        let _ = fs::write(path.join(names.swap), "0");
        Ok(group)
    }

    /// Sets the memory limit.
    pub fn limit(&self, bytes: u64) -> io::Result<()> {
        let mut file = fs::File::options().write(true).open(self.path.join(self.names.limit))?;
        file.write_all(bytes.to_string().as_bytes())
    }

    /// The memory that the group's processes take, without the page cache.
    pub fn used_bytes(&self) -> u64 {
        let read = |name| fs::read_to_string(self.path.join(name)).unwrap();
        let stat = read("memory.stat");
        let lines = stat.lines().filter_map(|line| line.split_once(' '));
        let files = lines.filter(|(name, _)| ["active_file", "inactive_file"].contains(name));
        let cached: u64 = files.map(|(_, bytes)| bytes.parse::<u64>().unwrap()).sum();
        read(self.names.usage).trim().parse::<u64>().unwrap().saturating_sub(cached)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // The threads of a killed process leave a moment after it has ended.
        for _ in 0..100 {
            if fs::remove_dir(&self.path).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
