//! Chooses between io_uring and epoll.

use std::sync::Once;

use anyhow::{Context, Result, anyhow};
use nix::sched::CpuSet;

use super::backend::Backend;
use super::disk_threads::DiskThreads;
use super::poller::Poller;
use super::ring::Ring;
use crate::config::Io;
use crate::os::io_choice::{ON_EPOLL, UringRefusal, remember};

/// Chooses io_uring or epoll for all executors of this process. Without it, `HUTONG_IO` decides.
///
/// # Errors
/// A message that says what to allow, if io_uring is demanded and refused.
pub fn choose_io(io: Io) -> Result<()> {
    match remember(io) {
        Io::Auto => {}
        Io::IoUring => try_io_uring().map_err(unmet_demand)?,
        Io::Epoll => tracing::info!("runs on epoll and disk threads, as asked"),
    }
    Ok(())
}

/// Makes the backend for the calling thread. Each executor tries for a ring by itself, since locked
/// memory may suffice for some rings and not for all.
pub(super) fn make_backend(io: Io, disk_cpus: Option<CpuSet>) -> Result<Backend> {
    static WARNING: Once = Once::new();
    if io != Io::Epoll {
        match Ring::new().map_err(|error| UringRefusal::explain(&error)) {
            Ok(ring) => return Ok(Backend::Ring(Box::new(ring))),
            Err(refusal) if io == Io::IoUring => return Err(unmet_demand(refusal)),
            Err(UringRefusal { cause, cure, .. }) => WARNING.call_once(|| {
                tracing::warn!("{cause}, so the node {ON_EPOLL}; for io_uring, {cure}");
            }),
        }
    }
    let poller = DiskThreads::start(disk_cpus)
        .and_then(Poller::new)
        .context("epoll needs higher limits of threads (ulimit -u) or of open files (ulimit -n)")?;
    Ok(Backend::Poller(Box::new(poller)))
}

/// Tests whether io_uring works here.
///
/// # Errors
/// The reason for which io_uring is refused, and the cure.
pub fn try_io_uring() -> Result<(), UringRefusal> {
    Ring::probe().map_err(|error| UringRefusal::explain(&error))
}

fn unmet_demand(refusal: UringRefusal) -> anyhow::Error {
    anyhow!("{}: {}; --io auto (HUTONG_IO) runs without it", refusal.cause, refusal.cure)
}
