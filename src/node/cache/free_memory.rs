//! Finds out how much memory the host and the process's cgroups have left, and how much the limits
//! of `ulimit -v` and `ulimit -d` leave.
//!
//! Each of them must keep a *reserve* free. It gives the cache the time to shrink when another
//! program, or the node itself, suddenly needs memory.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

use super::shares::Supply;
use crate::config::cgroups;

/// The reserve is this part of the memory.
const RESERVE_DIVISOR: u64 = 8;
/// The cache only grows while the reserve and this part of it are free. Otherwise it would grow and
/// shrink in turn.
const MARGIN_DIVISOR: u64 = 4;
/// The reserve of address space has at least this size. A thread or an arena of the allocator takes
/// much of it at once, and an allocation that fails ends the process.
const ADDRESS_RESERVE_MIN: u64 = 512 << 20;
/// The limits of the process, and the lines of its status that count against them.
const PROCESS_LIMITS: [(Resource, &str); 2] =
    [(Resource::RLIMIT_AS, "VmSize:"), (Resource::RLIMIT_DATA, "VmData:")];
/// How often the cgroups are searched for new limits.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

/// The memory of the host or of a cgroup, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Meter {
    total: u64,
    /// The memory that is free, or that the kernel can take from its page cache.
    available: u64,
}

impl Meter {
    fn supply(self) -> Supply {
        let reserve = self.total / RESERVE_DIVISOR;
        match self.available.checked_sub(reserve) {
            Some(spare) => {
                Supply::Enough { spare: spare.saturating_sub(reserve / MARGIN_DIVISOR) as usize }
            }
            None => Supply::Short { by: (reserve - self.available) as usize },
        }
    }
}

/// The state of the memory where it is scarcest.
pub(super) struct FreeBytes {
    pub supply: Supply,
    /// How much is left until the kernel kills a process, including the reserve.
    pub available: u64,
}

/// Reads the memory that this process may still take.
pub(super) struct FreeMemory {
    /// The folders of the cgroups that have a memory limit.
    limited: Vec<PathBuf>,
    searched: Instant,
    /// Whether the kernel refuses memory that it couldn't provide, even while that is unused.
    is_overcommit_off: bool,
}

impl FreeMemory {
    pub fn of_process() -> FreeMemory {
        FreeMemory {
            limited: cgroups::with_memory_limit(),
            searched: Instant::now(),
            is_overcommit_off: text("/proc/sys/vm/overcommit_memory").trim() == "2",
        }
    }

    /// Reads the memory of the host and the cgroups. If the host's can't be read, the cache doesn't
    /// grow.
    pub fn read(&mut self) -> FreeBytes {
        if self.searched.elapsed() >= SEARCH_INTERVAL {
            *self = FreeMemory::of_process();
        }
        let meminfo = text("/proc/meminfo");
        let of_host = host(&meminfo).unwrap_or(Meter { total: 0, available: 0 });
        let committed = commit_limit(&meminfo).filter(|_| self.is_overcommit_off);
        let of_process = process_limits().filter_map(|(limit, line)| {
            Some(address_space(limit, number(&text("/proc/self/status"), line)? << 10))
        });
        let of_cgroups = self.limited.iter().filter_map(|folder| cgroup(folder));
        let others = of_cgroups.chain(committed).chain(of_process);
        let first = FreeBytes { supply: of_host.supply(), available: of_host.available };
        others.fold(first, |least, meter| FreeBytes {
            supply: least.supply.scarcer(meter.supply()),
            available: least.available.min(meter.available),
        })
    }
}

/// The machine's memory, or the address space that the process may use if that is less. 0 if it
/// can't be read.
pub(crate) fn total_bytes() -> usize {
    let total = host(&text("/proc/meminfo")).map_or(0, |host| host.total);
    process_limits().map(|(limit, _)| limit).fold(total, u64::min) as usize
}

/// The limits that the process has, each with its line in the process's status.
fn process_limits() -> impl Iterator<Item = (u64, &'static str)> {
    let limit = |(resource, line)| Some((getrlimit(resource).ok()?.0, line));
    PROCESS_LIMITS.into_iter().filter_map(limit).filter(|(limit, _)| *limit != RLIM_INFINITY)
}

/// Mappings count against such a limit with their whole size, even if they take no memory.
fn address_space(limit: u64, mapped: u64) -> Meter {
    let more_reserve = ADDRESS_RESERVE_MIN.saturating_sub(limit / RESERVE_DIVISOR);
    Meter { total: limit, available: limit.saturating_sub(mapped + more_reserve) }
}

fn host(meminfo: &str) -> Option<Meter> {
    let bytes = |name| Some(number(meminfo, name)? << 10);
    Some(Meter { total: bytes("MemTotal:")?, available: bytes("MemAvailable:")? })
}

fn commit_limit(meminfo: &str) -> Option<Meter> {
    let bytes = |name| Some(number(meminfo, name)? << 10);
    let total = bytes("CommitLimit:")?;
    Some(Meter { total, available: total.saturating_sub(bytes("Committed_AS:")?) })
}

/// Both versions of cgroups count the page cache as used, although the kernel can free it.
fn cgroup(folder: &Path) -> Option<Meter> {
    let total = cgroups::memory(folder)?;
    let used: u64 = ["memory.current", "memory.usage_in_bytes"]
        .iter()
        .find_map(|name| text(folder.join(name)).trim().parse().ok())?;
    let stat = text(folder.join("memory.stat"));
    // In version 1, the plain names leave out the groups below this one.
    let with_children = |name| number(&stat, &format!("total_{name}")).or(number(&stat, name));
    let files: u64 = ["active_file", "inactive_file"].into_iter().filter_map(with_children).sum();
    Some(Meter { total, available: total.saturating_sub(used.saturating_sub(files)) })
}

/// The number in the line that begins with this word.
fn number(text: &str, name: &str) -> Option<u64> {
    let mut words = text.lines().map(str::split_whitespace);
    words.find_map(|mut words| (words.next() == Some(name)).then(|| words.next()?.parse().ok())?)
}

/// The text of a file, which is empty if it can't be read.
fn text(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_testkit::TempDir;

    #[test]
    fn the_host_keeps_an_eighth_free_and_the_cache_grows_only_well_above_that() {
        let supply = |available: u64| {
            let meminfo =
                format!("MemTotal:  3200 kB\nMemFree: 1 kB\nMemAvailable:  {available} kB\n");
            host(&meminfo).unwrap().supply()
        };
        assert_eq!(supply(390), Supply::Short { by: 10 << 10 });
        assert_eq!(supply(450), Supply::Enough { spare: 0 });
        assert_eq!(supply(530), Supply::Enough { spare: 30 << 10 });
        assert_eq!(host("MemTotal: 1 kB"), None);
        let strict = commit_limit("CommitLimit: 10 kB\nCommitted_AS: 11 kB");
        assert_eq!(strict, Some(Meter { total: 10 << 10, available: 0 }));
    }

    #[test]
    fn a_limit_of_the_address_space_keeps_a_large_reserve_free() {
        let supply = |limit_mib: u64, mib: u64| address_space(limit_mib << 20, mib << 20).supply();
        assert_eq!(supply(2048, 1400), Supply::Enough { spare: 72 << 20 });
        assert_eq!(supply(2048, 1600), Supply::Short { by: 64 << 20 });
        assert_eq!(supply(8192, 7200), Supply::Short { by: 32 << 20 });
    }

    #[test]
    fn the_page_cache_of_a_cgroup_counts_as_available_in_both_versions() {
        let meter = |files: [(&str, &str); 3]| {
            let folder = TempDir::default();
            files.iter().for_each(|(name, text)| fs::write(folder.join(name), text).unwrap());
            cgroup(&folder)
        };
        let expected = Some(Meter { total: 1000, available: 130 });
        let stat = ("memory.stat", "anon 870\nfile 99\ninactive_file 20\nactive_file 10\n");
        assert_eq!(meter([("memory.max", "1000\n"), ("memory.current", "900\n"), stat]), expected);
        assert_eq!(meter([("memory.max", "max\n"), ("memory.current", "900\n"), stat]), None);
        let stat = ("memory.stat", "inactive_file 1\ntotal_inactive_file 20\ntotal_active_file 10");
        let files = [("memory.limit_in_bytes", "1000"), ("memory.usage_in_bytes", "900"), stat];
        assert_eq!(meter(files), expected);
    }
}
