//! Runs a thread on one CPU, and says on which.

use std::io;

use nix::sched::sched_getcpu;

use hutong_node::os::host::pin_thread;

/// The CPU on which one of the two threads of a measurement ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadCpu {
    /// The CPU. Without pinning, it is the one that the thread was on at the end.
    pub cpu: usize,
    /// Whether the thread was pinned to that CPU.
    pub pinned: bool,
}

/// Pins this thread to `cpu`, if one is given.
pub fn pin(cpu: Option<usize>) -> io::Result<()> {
    cpu.map_or(Ok(()), pin_thread)
}

/// Where this thread runs. `pinned` is the CPU that was passed to [`pin`].
pub fn place(pinned: Option<usize>) -> io::Result<ThreadCpu> {
    Ok(ThreadCpu { cpu: sched_getcpu()?, pinned: pinned.is_some() })
}
