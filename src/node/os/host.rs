//! Sets up the limit of open files, the CPUs and priorities of threads, and the allocator.

use std::os::fd::RawFd;
use std::sync::Once;
use std::{fs, io};

use nix::libc;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;

use hutong_protocol::limits::ALLOCATOR_KEPT_BYTES_MAX;

/// How many files a shard has open besides its clients: its journals, and those it reads and makes.
const DESCRIPTORS_OF_SHARD: u64 = 288;
/// How many other descriptors a node needs: connections to other nodes, and connections that still
/// have to prove that they come from one.
const DESCRIPTORS_OF_NODE: u64 = 128;
/// The largest block that the allocator takes from its heap instead of mapping it. glibc allows no
/// larger value.
const KEPT_BLOCK_BYTES: usize = 32 << 20;
/// How much freed memory stays at the end of each heap on a node with tiered storage, and the
/// largest block in a heap. The objects for the bucket pass through about ten threads, and each
/// has its own heap. With a higher limit, each heap would keep its thread's peak.
const KEPT_BYTES_WITH_BUCKET: usize = 2 << 20;
/// Under `ulimit -v`, the allocator gets one heap for so much address space.
const ADDRESS_SPACE_PER_HEAP: u64 = 1 << 30;
/// The nanoseconds that are added to the time slice of a thread of low priority, so that a shard
/// with the normal slice preempts that thread. Any amount above zero has this effect.
const SLICE_BEYOND_NANOS: u64 = 100_000;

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
/// always gives the lowest free one, so its number shows how many are in use. The higher ones
/// are reserved for journals and other nodes, without which the node couldn't continue.
pub fn descriptors_for_clients(shards: usize) -> RawFd {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    leave_descriptors(limit, shards as u64)
}

fn leave_descriptors(limit: u64, shards: u64) -> RawFd {
    let own = DESCRIPTORS_OF_NODE + shards * DESCRIPTORS_OF_SHARD;
    RawFd::try_from(limit - own.min(limit / 2)).unwrap_or(RawFd::MAX)
}

/// Whether the other end of a socket has stopped sending for good, even if bytes are still unread.
pub(crate) fn has_peer_closed(socket: RawFd) -> bool {
    let mut asked = libc::pollfd { fd: socket, events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: the kernel writes only to this one `pollfd`, and changes nothing about the socket.
    unsafe { libc::poll(&raw mut asked, 1, 0) > 0 }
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

/// Lets the calling thread run on all CPUs of the process, even if a shard has started it.
pub(crate) fn unpin_thread() {
    // The main thread is never pinned. A sandbox that refuses this has pinned no shard either.
    if let Ok(all) = nix::sched::sched_getaffinity(Pid::this()) {
        let _ = sched_setaffinity(Pid::from_raw(0), &all);
    }
}

/// Like [`pin_thread`], but only warns in a sandbox that forbids all pinning.
///
/// # Errors
/// The system's error, if there is no such CPU or this process may not use it.
pub(crate) fn pin_thread_if_permitted(cpu: usize) -> io::Result<()> {
    static WARNING: Once = Once::new();
    match pin_thread(cpu) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EPERM | libc::ENOSYS)) => {
            WARNING.call_once(|| {
                tracing::warn!(
                    "shards can't be pinned to CPUs here, so latency varies more: allow \
                     sched_setaffinity, or say --no-pin"
                );
            });
            Ok(())
        }
        pinned => pinned,
    }
}

/// Leaves the calling thread about a tenth of a CPU that a shard wants too. A shard that wakes up
/// takes the CPU from it at once. Threads that it starts afterwards inherit both.
pub fn lower_thread_priority() {
    // SAFETY: no memory is passed. On Linux, the nice value belongs to the calling thread alone.
    unsafe { libc::nice(10) };
    // Whatever its nice value, a thread may finish its time slice, unless one with a shorter slice
    // wakes up (`kernel-notes/014-*`). Before Linux 6.12 the slice reads as 0 and can't be set.
    if let Some(mut scheduling) = thread_scheduling()
        && scheduling.sched_runtime > 0
    {
        scheduling.sched_runtime += SLICE_BEYOND_NANOS;
        // SAFETY: the kernel reads as many bytes as it has written there itself.
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const scheduling, 0) };
    }
}

/// The policy, the nice value and the time slice of the calling thread. A sandbox may refuse them.
fn thread_scheduling() -> Option<libc::sched_attr> {
    // SAFETY: `sched_attr` only has integers, for which zero is valid.
    let mut scheduling: libc::sched_attr = unsafe { std::mem::zeroed() };
    let bytes = size_of_val(&scheduling);
    // SAFETY: the kernel writes no more than `bytes`.
    let result =
        unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut scheduling, bytes, 0) };
    (result == 0).then_some(scheduling)
}

/// Tells the allocator to keep large blocks. Frames that don't fit the pools come from it. To page
/// in a new megabyte costs as much as writing it.
pub fn keep_large_blocks() {
    keep_freed_memory(ALLOCATOR_KEPT_BYTES_MAX, false);
}

/// Like [`keep_large_blocks`], with another limit for the freed memory that the allocator keeps.
pub(crate) fn keep_freed_memory(bytes: usize, has_bucket: bool) {
    let bytes = if has_bucket { KEPT_BYTES_WITH_BUCKET.min(bytes) } else { bytes };
    // SAFETY: mallopt changes two numbers of the allocator; no other thread runs yet.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, KEPT_BLOCK_BYTES.min(bytes) as i32);
        libc::mallopt(libc::M_TRIM_THRESHOLD, bytes as i32);
    }
}

/// Under `ulimit -v`, lets threads share the allocator's heaps. Otherwise each new thread would map
/// a heap of its own, which takes 64 MiB of address space however little of it is used.
pub(crate) fn fit_heaps_to_address_space() {
    if let Ok((limit, _)) = getrlimit(Resource::RLIMIT_AS)
        && limit != libc::RLIM_INFINITY
    {
        let heaps = (limit / ADDRESS_SPACE_PER_HEAP).clamp(1, i32::MAX as u64);
        // SAFETY: mallopt changes a number of the allocator; no other thread runs yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, heaps as i32) };
    }
}

/// Gives the free pages between the blocks of each heap back to the system. By itself, the
/// allocator only shrinks a heap from its end, so one small block there holds all pages below it.
/// The end of a thread's heap stays, up to the limit of [`keep_freed_memory`].
///
/// The call locks one heap after the other, so a thread of low priority must not make it.
pub(crate) fn return_freed_memory() {
    // SAFETY: no memory is passed, and the allocator only touches its free blocks.
    unsafe { libc::malloc_trim(0) };
}

/// Gives this process no more huge pages. If a sandbox forbids the call, the process only
/// takes more memory.
pub(crate) fn refuse_huge_pages() {
    let _ = nix::sys::prctl::set_thp_disable(true);
}

/// The value of a field in `/proc/self/status`, such as `Seccomp`.
pub fn status_field(name: &str) -> Option<String> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(line.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_of_low_priority_and_those_that_it_starts_have_a_longer_slice_than_others() {
        let read = || {
            let scheduling = thread_scheduling().unwrap();
            (scheduling.sched_nice, scheduling.sched_runtime)
        };
        let (nice, slice) = read();
        let lowered = std::thread::spawn(move || {
            lower_thread_priority();
            [read(), std::thread::spawn(read).join().unwrap()]
        });
        let longer = if slice == 0 { 0 } else { slice + SLICE_BEYOND_NANOS };
        assert_eq!(lowered.join().unwrap(), [((nice + 10).min(19), longer); 2]);
        assert_eq!(read(), (nice, slice));
    }

    #[test]
    fn clients_leave_descriptors_for_journals_however_few_there_are() {
        assert_eq!(leave_descriptors(20_000, 2), 20_000 - 704);
        assert_eq!(leave_descriptors(1024, 1), 608);
        assert_eq!(leave_descriptors(1024, 64), 512);
        assert_eq!(leave_descriptors(u64::MAX, 1), RawFd::MAX);
    }
}
