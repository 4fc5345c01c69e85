//! An executor that runs the tasks of one thread, over io_uring or, where that is refused, epoll.
//!
//! It works in rounds. First all ready tasks run once, and then it checks what the kernel has
//! completed. If nothing is ready, it sleeps until an operation completes, another thread wakes a
//! task, or a timer expires. A task that becomes ready again at once doesn't hold up the others.
//! Everything that arrives during a round is handled together in the next one.

mod backend;
mod choice;
mod disk_file;
mod disk_threads;
mod operations;
mod poller;
mod remote;
mod ring;
mod timers;

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::task::{Poll, Waker};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use async_task::{Runnable, Task};
use nix::sched::sched_getaffinity;
use nix::unistd::Pid;
use slab::Slab;

use super::host::pin_thread_if_permitted;
use super::threads::start_thread;
use crate::config::Io;
use operations::Operations;
use remote::Remote;
use timers::Timers;

pub use super::io_choice::{ON_EPOLL, UringRefusal, chosen_io};
pub(crate) use super::threads::spawn_blocking;
pub use backend::DiskRequest;
pub use choice::{choose_io, try_io_uring};
pub(super) use disk_file::DiskFile;
pub use operations::{Op, begin, ready};
pub use ring::RING_BYTES;
pub use timers::{Timer, sleep};

/// The name of this runtime, for the log and `hutong doctor`.
pub const RUNTIME: &str = "the default runtime";
/// The choices of I/O on which the tests of a runtime run.
#[cfg(test)]
pub(super) const BACKENDS: &[Io] = &[Io::IoUring, Io::Epoll];

/// How long tasks may keep waking each other before the kernel is checked.
const CHECK_PERIOD: Duration = Duration::from_micros(20);
/// The longest sleep.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Executor>>> = const { RefCell::new(None) };
}

/// The executor of one thread.
struct Executor {
    ready: RefCell<VecDeque<Runnable>>,
    /// A waker for each unfinished task.
    tasks: RefCell<Slab<Waker>>,
    /// Tasks that wait until the kernel was checked.
    awaiting_check: RefCell<Vec<Waker>>,
    /// How often the kernel was checked for completed operations.
    checks: Cell<u64>,
    operations: Operations,
    timers: Timers,
    remote: Arc<Remote>,
    arrivals: mpsc::Receiver<Runnable>,
}

fn with_executor<T>(act: impl FnOnce(&Executor) -> T) -> T {
    CURRENT.with_borrow(|current| {
        act(current.as_ref().expect("this is called in a task of an executor"))
    })
}

/// Runs the future that `main` makes on an executor with its own thread. If `cpu` is given, the
/// thread stays on that CPU. Returns once the executor has begun. When the future ends, all tasks
/// that it has spawned are dropped.
///
/// # Errors
/// A message, if the thread, the CPU or a ring that was demanded isn't available.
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

/// Like [`start_executor`], but on the backend that `io` names.
pub(super) fn start_on<M, F>(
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
    start_thread(name, move || begin_on_this_thread(io, cpu), move |running| running.run(main()))
}

fn begin_on_this_thread(io: Io, cpu: Option<usize>) -> Result<Running> {
    let cpus_before_pinning = cpu.and_then(|_| sched_getaffinity(Pid::from_raw(0)).ok());
    if let Some(cpu) = cpu {
        pin_thread_if_permitted(cpu).with_context(|| format!("can't run on CPU {cpu}"))?;
    }
    let operations = Operations::new(choice::make_backend(io, cpus_before_pinning)?);
    let (remote, arrivals) = Remote::new().context("there is no descriptor to wake it by")?;
    let executor = Rc::new(Executor {
        ready: RefCell::default(),
        tasks: RefCell::default(),
        awaiting_check: RefCell::default(),
        checks: Cell::new(0),
        operations,
        timers: Timers::default(),
        remote: Arc::new(remote),
        arrivals,
    });
    CURRENT.set(Some(executor.clone()));
    Ok(Running(executor))
}

/// An executor while it runs. When it is dropped, all its tasks are dropped.
struct Running(Rc<Executor>);

impl Running {
    fn run<F: Future + 'static>(&self, main: F) -> F::Output
    where
        F::Output: 'static,
    {
        let remote = self.0.remote.clone();
        spawn_local(async move { remote.answer_bell().await }).detach();
        let main = spawn_local(main);
        let mut checked = Instant::now();
        while !main.is_finished() {
            self.0.take_arrivals();
            let now = Instant::now();
            self.0.timers.wake_due(now);
            let sleeps = self.0.ready.borrow().is_empty();
            if sleeps || now.duration_since(checked) >= CHECK_PERIOD {
                self.0.check_kernel(sleeps, now);
                checked = Instant::now();
            }
            self.0.run_ready();
        }
        futures_lite::future::block_on(main)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Wake every task, and drop the woken ones instead of running them.
        while !self.0.tasks.borrow().is_empty() {
            let wakers: Vec<Waker> =
                self.0.tasks.borrow().iter().map(|(_, waker)| waker.clone()).collect();
            wakers.into_iter().for_each(Waker::wake);
            self.0.take_arrivals();
            let woken = self.0.ready.take();
            drop(woken);
        }
        self.0.operations.finish();
        CURRENT.take();
    }
}

impl Executor {
    /// Runs all tasks that are ready now. Tasks that become ready meanwhile run in the next round.
    fn run_ready(&self) {
        let count = self.ready.borrow().len();
        for _ in 0..count {
            let Some(task) = self.ready.borrow_mut().pop_front() else { return };
            task.run();
        }
    }

    fn take_arrivals(&self) {
        while let Ok(task) = self.arrivals.try_recv() {
            self.ready.borrow_mut().push_back(task);
        }
    }

    /// Checks the kernel. If nothing is ready, sleeps until there is something to do.
    fn check_kernel(&self, sleeps: bool, now: Instant) {
        if sleeps && self.awaiting_check.borrow().is_empty() {
            self.remote.falls_asleep();
            self.take_arrivals();
            if self.ready.borrow().is_empty() {
                let sleep = self.timers.next().map(|at| at.saturating_duration_since(now));
                self.operations.enter(Some(sleep.unwrap_or(SLEEP_MAX).min(SLEEP_MAX)));
            }
            self.remote.is_awake();
        } else {
            self.operations.enter(None);
        }
        self.operations.wake_done();
        self.checks.set(self.checks.get() + 1);
        let awaiting_check = self.awaiting_check.take();
        awaiting_check.into_iter().for_each(Waker::wake);
    }
}

/// Starts a task on the executor of this thread. It runs up to its first wait before this call
/// returns. Dropping the returned [`Task`] cancels the task, and `detach` lets it run on.
pub fn spawn_local<F>(future: F) -> Task<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    let (task, handle) = with_executor(|on| {
        let mut slots = on.tasks.borrow_mut();
        let slot = slots.vacant_entry();
        let listed = TaskEntry(slot.key());
        let remote = on.remote.clone();
        let schedule = move |task: Runnable| {
            let mut task = Some(task);
            // The thread-local no longer exists when the thread is ending.
            let _ = CURRENT.try_with(|current| {
                if let Ok(current) = current.try_borrow()
                    && let Some(on) = current.as_ref()
                    && Arc::ptr_eq(&on.remote, &remote)
                {
                    on.ready.borrow_mut().extend(task.take());
                }
            });
            if let Some(task) = task {
                remote.wake(task);
            }
        };
        let (task, handle) = async_task::spawn_local(
            async move {
                let _listed = listed;
                future.await
            },
            schedule,
        );
        slot.insert(task.waker());
        (task, handle)
    });
    task.run();
    handle
}

/// The entry of a task in the list of unfinished tasks.
struct TaskEntry(usize);

impl Drop for TaskEntry {
    fn drop(&mut self) {
        let waker = with_executor(|on| on.tasks.borrow_mut().remove(self.0));
        drop(waker);
    }
}

/// Waits until all ready tasks have run and the kernel was checked.
pub async fn let_io_in() {
    let before = with_executor(|on| on.checks.get());
    poll_fn(|context| {
        with_executor(|on| {
            if on.checks.get() > before {
                return Poll::Ready(());
            }
            on.awaiting_check.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
    })
    .await;
}
