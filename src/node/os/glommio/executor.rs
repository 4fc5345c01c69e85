//! Runs glommio's executor on a thread, and keeps it from sleeping while a task has work to do.
//!
//! glommio runs no task while a completion waits in its ring for urgent events. If that happens at
//! the start of a round, glommio concludes that no task is ready, and sleeps until the next event
//! (`kernel-notes/002-*`). Only the completion of a timer has this effect, since glommio stays
//! awake after the other urgent events. `PREEMPTION_PERIOD` and `limit_sleeps` cover its two
//! timers.

use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_lite::future::or;
use glommio_ng::{CpuSet, LocalExecutor, LocalExecutorBuilder, Placement};

use super::closing::CLOSES_IN_A_ROUND;
use super::requirements::{self, unavailable};
use super::{system_error, tasks};
use crate::config::Io;
use crate::os::host::{pin_thread, pin_thread_if_permitted};
use crate::os::threads::start_thread;

pub(in crate::os) use super::disk_file::DiskFile;
pub use super::requirements::{choose_io, chosen_io, try_io_uring};
pub use super::tasks::{let_io_in, spawn_local};
pub use super::timer::{Timer, sleep};
pub use crate::os::io_choice::{ON_EPOLL, UringRefusal};
pub(crate) use crate::os::threads::spawn_blocking;

/// The name of this runtime, for the log and `hutong doctor`.
pub const RUNTIME: &str = "glommio";
/// The choices of I/O on which the tests of a runtime run.
#[cfg(test)]
pub(in crate::os) const BACKENDS: &[Io] = &[Io::IoUring];

/// How many operations one system call can submit to each of glommio's three rings.
const RING_DEPTH: usize = 512;
const _: () = assert!(4 * CLOSES_IN_A_ROUND <= RING_DEPTH);
/// The size of glommio's pool of disk buffers for each executor. Buffers that don't fit come from
/// the allocator, whose heap is fragmented by aligned blocks. glommio pins the whole pool if the
/// limit of locked memory allows that, so its default of 10 MiB would make an idle node large.
const BUFFER_POOL_BYTES: usize = 4 << 20;
/// How much locked memory an executor needs. Each of its three rings has 100 bytes for a submission
/// and its two completions, and two more pages.
pub const RING_BYTES: u64 = 3 * (RING_DEPTH * 100 + 2 * 4096) as u64;

/// The period of glommio's preemption timer: ten years, so that it never expires while the thread
/// is held up. Busy tasks yield without that timer (`tasks`).
const PREEMPTION_PERIOD: Duration = Duration::from_secs(10 * 365 * 86_400);
/// The longest time for which glommio may sleep.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Runs the future that `main` makes on an executor with its own thread. If `cpu` is given, the
/// thread stays on that CPU. Returns once the executor has begun. When the future ends, all tasks
/// that it has spawned are dropped.
///
/// # Errors
/// A message, if the thread, the CPU or io_uring isn't available.
pub fn start_executor<M, F>(
    name: &str,
    cpu: Option<usize>,
    main: M,
) -> Result<JoinHandle<F::Output>>
where
    M: FnOnce() -> F + Send + 'static,
    F: Future + 'static,
    F::Output: Send + 'static,
{
    start_on(chosen_io()?, name, cpu, main)
}

/// Like [`start_executor`], but with `io` in place of the choice of this process.
pub(in crate::os) fn start_on<M, F>(
    io: Io,
    name: &str,
    cpu: Option<usize>,
    main: M,
) -> Result<JoinHandle<F::Output>>
where
    M: FnOnce() -> F + Send + 'static,
    F: Future + 'static,
    F::Output: Send + 'static,
{
    requirements::check(io)?;
    let run = move |executor: LocalExecutor| {
        executor.run(async move {
            spawn_local(limit_sleeps()).detach();
            let output = spawn_local(main()).await;
            tasks::end_all().await;
            output
        })
    };
    start_thread(name, move || make_executor(cpu), run)
}

fn make_executor(cpu: Option<usize>) -> Result<LocalExecutor> {
    let builder = LocalExecutorBuilder::new(placement(cpu)?)
        .ring_depth(RING_DEPTH)
        .io_memory(BUFFER_POOL_BYTES)
        .preempt_timer(PREEMPTION_PERIOD);
    tasks::prepare_thread().context("there is no descriptor to wake it by")?;
    // glommio starts a thread for blocking calls, and panics if the system refuses that.
    let trial = std::thread::Builder::new().spawn(|| ()).context("the system refuses a thread")?;
    let _ = trial.join();
    builder.make().map_err(|error| {
        let error = system_error(error);
        // Where glommio has dropped the system's error, a ring of our own shows the cause.
        let refusal = try_io_uring().err().filter(|_| error.raw_os_error().is_none());
        unavailable(&refusal.unwrap_or_else(|| UringRefusal::explain(&error)))
    })
}

/// Chooses how glommio pins the calling thread. glommio panics if it may not pin a thread, or can't
/// read the machine's CPUs from `/sys`, so both are tried first.
fn placement(cpu: Option<usize>) -> Result<Placement> {
    let Some(cpu) = cpu else { return Ok(Placement::Unbound) };
    pin_thread_if_permitted(cpu).with_context(|| format!("can't run on CPU {cpu}"))?;
    let is_listed = CpuSet::online().is_ok_and(|all| all.iter().any(|listed| listed.cpu == cpu));
    let glommio_can_pin = is_listed && pin_thread(cpu).is_ok();
    Ok(if glommio_can_pin { Placement::Fixed(cpu) } else { Placement::Unbound })
}

/// Keeps a timer set at all times, so that a wrong sleep of glommio lasts `SLEEP_MAX` at most.
///
/// The timer that ends a sleep may expire on another CPU just when glommio cancels it. Its
/// completion can then arrive at the start of a round. This task may be among those that glommio
/// fails to run at that moment, so a second, later timer is always set, too.
async fn limit_sleeps() {
    loop {
        or(sleep(SLEEP_MAX), sleep(2 * SLEEP_MAX)).await;
    }
}
