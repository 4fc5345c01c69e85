//! The kernel, io_uring, and the limits of this process.

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
use nix::sys::utsname::uname;
use serde_json::json;

use super::report::Check;
use crate::output::{human_bytes, human_count};
use hutong_node::config::{ByteSize, ContainerLimits, Io};
use hutong_node::os::executor::{ON_EPOLL, RING_BYTES, UringRefusal, try_io_uring};
use hutong_node::os::host::status_field;

/// The first kernel version whose io_uring has all that the broker uses.
const KERNEL_MIN: KernelVersion = KernelVersion::new(5, 11);

/// The broker needs descriptors for client connections, segment files and rings.
const OPEN_FILES_GOOD: u64 = 65_536;
const OPEN_FILES_MIN: u64 = 1024;

/// The capability CAP_IPC_LOCK: a process that has it may lock any amount of memory.
const CAP_IPC_LOCK_BIT: u32 = 14;

/// The first two numbers of a kernel's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KernelVersion {
    pub major: u32,
    pub minor: u32,
}

impl KernelVersion {
    pub const fn new(major: u32, minor: u32) -> KernelVersion {
        KernelVersion { major, minor }
    }
}

/// The version of the kernel that runs.
pub fn kernel_version() -> Option<KernelVersion> {
    parse_version(&uname().ok()?.release().to_string_lossy())
}

fn parse_version(release: &str) -> Option<KernelVersion> {
    let mut numbers = release.split(|letter: char| !letter.is_ascii_digit());
    Some(KernelVersion::new(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Checks that the kernel is new enough for io_uring.
pub fn version() -> Check {
    let name = "kernel.version";
    let release = match uname() {
        Ok(names) => names.release().to_string_lossy().into_owned(),
        Err(error) => return Check::unknown(name, error),
    };
    let data = json!({ "release": release });
    let KernelVersion { major, minor } = KERNEL_MIN;
    let is_old = parse_version(&release).is_some_and(|version| version < KERNEL_MIN);
    let advice = format!("io_uring needs Linux {major}.{minor} or later");
    Check::ok(name, release).warn_if(is_old, advice).with(data)
}

/// Whether a ring can be set up and, if not, what forbids it.
pub fn io_uring(io: Io) -> Check {
    let name = "kernel.io_uring";
    // With `--io epoll`, io_uring isn't tried, since some seccomp filters kill a process that calls
    // it.
    if io == Io::Epoll {
        return Check::ok(name, "not tried: epoll and disk threads are asked for");
    }
    let Err(UringRefusal { errno, cause, cure }) = try_io_uring() else {
        return Check::ok(name, "works").with(json!({ "works": true }));
    };
    let check = match io {
        Io::IoUring => Check::bad(name, cause, cure),
        _ => Check::warn(name, cause, format!("the node {ON_EPOLL}; for io_uring, {cure}")),
    };
    check.with(json!({ "works": false, "errno": errno }))
}

/// How much memory the control groups of this process allow.
pub fn memory() -> Check {
    let name = "limit.memory";
    let least = ContainerLimits::least_memory();
    let limit = ContainerLimits::of_process().memory;
    let advice = format!("the kernel may kill a busy node: raise the limit to {}", ByteSize(least));
    let check = Check::ok(name, limit.map_or("none".to_owned(), human_bytes));
    check.warn_if(limit.is_some_and(|bytes| bytes < least), advice).with(json!({ "bytes": limit }))
}

fn may_lock_all() -> bool {
    status_field("CapEff")
        .and_then(|bits| u64::from_str_radix(&bits, 16).ok())
        .is_some_and(|bits| bits & (1 << CAP_IPC_LOCK_BIT) != 0)
}

/// Whether the shards can lock the memory of their rings.
pub fn memlock(shards: usize, io: Io) -> Check {
    let name = "limit.memlock";
    let soft = match getrlimit(Resource::RLIMIT_MEMLOCK) {
        Ok((soft, _)) => soft,
        Err(error) => return Check::unknown(name, error),
    };
    // Linux 5.12 to 6.13 doesn't count io_uring rings as locked memory.
    let is_free = kernel_version().is_some_and(|version| {
        (KernelVersion::new(5, 12)..KernelVersion::new(6, 14)).contains(&version)
    });
    let counted = if is_free || io == Io::Epoll { 0 } else { shards as u64 };
    judge_memlock(soft, may_lock_all(), counted, io).with(json!({
        "soft_bytes": (soft != RLIM_INFINITY).then_some(soft),
        "cap_ipc_lock": may_lock_all(),
    }))
}

fn judge_memlock(soft: u64, may_lock_all: bool, shards: u64, io: Io) -> Check {
    let name = "limit.memlock";
    let shown = if soft == RLIM_INFINITY { "unlimited".to_owned() } else { human_bytes(soft) };
    if soft >= RING_BYTES * shards {
        return Check::ok(name, shown);
    }
    if may_lock_all {
        return Check::ok(name, format!("{shown}, but CAP_IPC_LOCK lifts it"));
    }
    let advice = format!(
        "the io_uring rings of {shards} shards need {}: `ulimit -l unlimited`, or \
         LimitMEMLOCK=infinity in the systemd unit",
        human_bytes(RING_BYTES * shards),
    );
    match io {
        Io::IoUring => Check::bad(name, shown, advice),
        _ => Check::warn(name, shown, format!("{advice}; a shard without a ring runs on epoll")),
    }
}

/// Whether there are enough descriptors for the clients.
pub fn open_files() -> Check {
    let name = "limit.open_files";
    match getrlimit(Resource::RLIMIT_NOFILE) {
        Ok((soft, hard)) => {
            judge_open_files(soft, hard).with(json!({ "soft": soft, "hard": hard }))
        }
        Err(error) => Check::unknown(name, error),
    }
}

fn judge_open_files(soft: u64, hard: u64) -> Check {
    let name = "limit.open_files";
    let value = format!("{}, may be raised to {}", human_count(soft), human_count(hard));
    let unit = "LimitNOFILE=1048576 in the systemd unit";
    let advice = if hard >= OPEN_FILES_GOOD {
        format!("each client connection takes one: `ulimit -n {OPEN_FILES_GOOD}`, or {unit}")
    } else {
        format!(
            "each client connection takes one, and only root can raise the limit further: {unit}, \
             or nofile in /etc/security/limits.conf"
        )
    };
    match soft {
        soft if soft >= OPEN_FILES_GOOD => Check::ok(name, value),
        soft if soft >= OPEN_FILES_MIN => Check::warn(name, value, advice),
        _ => Check::bad(name, value, advice),
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Level;
    use super::*;

    #[test]
    fn versions_are_read() {
        assert_eq!(parse_version("6.18.44-fc-v669"), Some(KernelVersion::new(6, 18)));
        assert_eq!(parse_version("5.15.0-91-generic"), Some(KernelVersion::new(5, 15)));
        assert_eq!(parse_version("strange"), None);
    }

    #[test]
    fn locked_memory_is_judged_by_what_the_shards_need() {
        let level = |soft, lifted, shards| judge_memlock(soft, lifted, shards, Io::IoUring).level;
        assert_eq!(judge_memlock(64 << 10, false, 1, Io::Auto).level, Level::Warn);
        assert_eq!(level(64 << 10, true, 1), Level::Ok);
        assert_eq!(level(64 << 10, false, 1), Level::Bad);
        assert_eq!(level(8 << 20, false, 2), Level::Ok);
        assert_eq!(level(8 << 20, false, 64), Level::Bad, "each shard has a ring");
        assert_eq!(level(RLIM_INFINITY, false, 512), Level::Ok);
    }

    #[test]
    fn open_files_are_judged() {
        assert_eq!(judge_open_files(512, 512).level, Level::Bad);
        assert_eq!(judge_open_files(1024, 4096).level, Level::Warn);
        assert_eq!(judge_open_files(1 << 20, 1 << 20).level, Level::Ok);
    }
}
