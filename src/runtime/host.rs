//! Checks what the machine must provide before a node can start: io_uring, locked memory, open
//! files and CPUs.

use std::io;
use std::os::fd::RawFd;

use anyhow::{Result, anyhow, bail};
use nix::errno::Errno;
use nix::libc;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;

/// How many files a shard has open besides its clients: its journals, and those it reads and makes.
const DESCRIPTORS_OF_SHARD: u64 = 288;
/// How many other descriptors a node needs: connections to other nodes, and connections that still
/// have to prove that they come from one.
const DESCRIPTORS_OF_NODE: u64 = 128;
/// How much freed memory the allocator keeps, instead of returning it and paging it in again.
const KEPT_MEMORY_BYTES: i32 = 256 << 20;
/// The largest memory block that is taken from the kept memory. glibc allows no more.
const KEPT_BLOCK_BYTES: i32 = 32 << 20;

/// Raises the limit of open files as far as possible, since every client and every segment needs
/// one.
pub fn raise_open_files() {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
        && let Err(error) = setrlimit(Resource::RLIMIT_NOFILE, hard, hard)
    {
        tracing::warn!("could not raise the limit of open files from {soft} to {hard}: {error}");
    }
}

/// The first file descriptor that clients may not use, for a node with this many shards. The kernel
/// always gives the lowest free one, so its number shows how many are in use. The rest is for
/// journals and other nodes. Without those, the node couldn't continue.
pub fn descriptors_for_clients(shards: usize) -> RawFd {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    leave_descriptors(limit, shards as u64)
}

fn leave_descriptors(limit: u64, shards: u64) -> RawFd {
    let own = DESCRIPTORS_OF_NODE + shards * DESCRIPTORS_OF_SHARD;
    RawFd::try_from(limit - own.min(limit / 2)).unwrap_or(RawFd::MAX)
}

/// Makes the calling thread run only on this CPU.
///
/// # Errors
/// The system's error, if there is no such CPU or this process may not use it.
pub fn pin_thread(cpu: usize) -> io::Result<()> {
    let mut set = CpuSet::new();
    set.set(cpu)?;
    Ok(sched_setaffinity(Pid::from_raw(0), &set)?)
}

/// Leaves the calling thread about a tenth of a CPU that a shard wants too.
pub fn lower_thread_priority() {
    // SAFETY: no memory is passed. On Linux, the nice value belongs to the calling thread alone.
    unsafe { libc::nice(10) };
}

/// Tells the allocator to keep large blocks. Frames that don't fit the pools come from it. To page
/// in a new megabyte costs as much as writing it.
pub fn keep_large_blocks() {
    // SAFETY: mallopt changes two numbers of the allocator; no other thread runs yet.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, KEPT_BLOCK_BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, KEPT_MEMORY_BYTES);
    }
}

/// Tests whether io_uring works. If not, finds out why.
///
/// # Errors
/// A message that says what to do.
pub fn check_io_uring() -> Result<()> {
    let mut parameters = [0u64; 15];
    // SAFETY: `io_uring_params` is 120 bytes, zeros ask for nothing, and the kernel fills it in.
    let fd = unsafe { libc::syscall(libc::SYS_io_uring_setup, 2, parameters.as_mut_ptr()) };
    if fd >= 0 {
        // SAFETY: the descriptor was just given to us and is used nowhere else.
        unsafe { libc::close(fd as i32) };
        return Ok(());
    }
    match Errno::last() {
        Errno::ENOSYS => bail!(
            "this kernel has no io_uring, or a seccomp filter hides it: use Linux 5.11 or later, \
             and in a container allow io_uring_setup (docker run --security-opt seccomp=...)"
        ),
        Errno::EPERM | Errno::EACCES => {
            let disabled = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
            match disabled.as_deref().map(str::trim) {
                Ok("1" | "2") => bail!(
                    "io_uring is switched off on this machine: run 'sysctl \
                     kernel.io_uring_disabled=0' as root"
                ),
                _ => bail!(
                    "io_uring is not permitted here, as in containers with the usual seccomp \
                     filter: allow io_uring_setup, io_uring_enter and io_uring_register (docker \
                     run --security-opt seccomp=unconfined)"
                ),
            }
        }
        error @ Errno::ENOMEM => Err(no_ring(&error.into())),
        error => bail!("io_uring can't be used: {error}; hutong needs Linux 5.11 or later with it"),
    }
}

/// Explains why a ring can't be made.
pub fn no_ring(error: &io::Error) -> anyhow::Error {
    match error.raw_os_error() {
        Some(libc::ENOMEM) => anyhow!(
            "the kernel has no locked memory left for io_uring: raise the limit (ulimit -l, or \
             LimitMEMLOCK=infinity in a systemd unit)"
        ),
        _ => anyhow!("can't set up io_uring: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_descriptors_for_journals_however_few_there_are() {
        assert_eq!(leave_descriptors(20_000, 2), 20_000 - 704);
        assert_eq!(leave_descriptors(1024, 1), 608);
        assert_eq!(leave_descriptors(1024, 64), 512);
        assert_eq!(leave_descriptors(u64::MAX, 1), RawFd::MAX);
    }

    #[test]
    fn this_machine_has_io_uring() {
        check_io_uring().unwrap();
    }
}
