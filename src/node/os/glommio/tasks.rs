//! Spawns glommio's tasks, and adds three promises that glommio doesn't make: busy tasks let I/O
//! in, a disk write is never cancelled, and all tasks are dropped when their executor ends.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::{pending, poll_fn};
use std::io;
use std::os::fd::AsRawFd;
use std::pin::pin;
use std::task::{Poll, Waker, ready};
use std::time::Duration;

use futures_lite::FutureExt;
use futures_lite::future::BoxedLocal;
use glommio_ng::Task;
use glommio_ng::io::PollableFd;
use glommio_ng::task::JoinHandle;
use nix::sys::eventfd::{EfdFlags, EventFd};
use slab::Slab;

use super::timer::sleep;

/// After this many polls, a task waits until the kernel was checked. Without its preemption timer,
/// glommio only checks the kernel when no task is ready.
const POLLS_IN_A_ROW_MAX: u32 = 1024;

thread_local! {
    /// A waker for each unfinished task of this thread.
    static TASKS: RefCell<Slab<Waker>> = const { RefCell::new(Slab::new()) };
    /// How many unfinished tasks of this thread must not be cancelled.
    static UNCANCELLED: Cell<usize> = const { Cell::new(0) };
    /// Whether the executor of this thread is ending, so that its tasks drop their futures.
    static IS_ENDING: Cell<bool> = const { Cell::new(false) };
    /// An eventfd that is always writable. A wait for it ends with the next check of the kernel.
    static ALWAYS_READY: OnceCell<EventFd> = const { OnceCell::new() };
}

/// Makes the descriptor that [`let_io_in`] needs on this thread.
pub(super) fn prepare_thread() -> io::Result<()> {
    let always_ready = EventFd::from_flags(EfdFlags::EFD_CLOEXEC)?;
    ALWAYS_READY.with(|cell| drop(cell.set(always_ready)));
    Ok(())
}

/// Waits until all ready tasks have run and the kernel was checked.
pub async fn let_io_in() {
    let descriptor = ALWAYS_READY.with(|cell| cell.get().map(AsRawFd::as_raw_fd));
    let descriptor = descriptor.expect("this is called in a task of an executor");
    if let Ok(always_ready) = PollableFd::new(descriptor) {
        // An error also comes from the kernel, so the kernel was checked.
        let _ = always_ready.writable().await;
    }
}

/// Starts a task on the executor of this thread. It runs up to its first wait before this call
/// returns. Dropping the returned [`Task`] cancels the task, and `detach` lets it run on.
pub fn spawn_local<F>(future: F) -> Task<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    glommio_ng::spawn_local(async move {
        let output = {
            let _listed = poll_fn(|context| Poll::Ready(TaskEntry::new(context.waker()))).await;
            let mut future = pin!(future);
            let mut polls = 0;
            let mut pause: Option<BoxedLocal<()>> = None;
            poll_fn(|context| {
                if IS_ENDING.get() {
                    return Poll::Ready(None);
                }
                polls += 1;
                if polls > POLLS_IN_A_ROW_MAX {
                    ready!(pause.get_or_insert_with(|| let_io_in().boxed_local()).poll(context));
                    pause = None;
                    polls = 0;
                }
                future.as_mut().poll(context).map(Some)
            })
            .await
        };
        match output {
            Some(output) => output,
            // glommio frees a task for which no waker is left.
            None => pending().await,
        }
    })
}

/// The entry of a task in the list of unfinished tasks.
struct TaskEntry {
    key: usize,
}

impl TaskEntry {
    fn new(waker: &Waker) -> TaskEntry {
        TaskEntry { key: TASKS.with_borrow_mut(|tasks| tasks.insert(waker.clone())) }
    }
}

impl Drop for TaskEntry {
    fn drop(&mut self) {
        let waker = TASKS.with_borrow_mut(|tasks| tasks.remove(self.key));
        drop(waker);
    }
}

/// Runs a disk request to its end, even if the waiting task is dropped. glommio cancels a request
/// whose future is dropped, so the request gets a task of its own.
pub(super) async fn uncancelled<T: 'static>(request: impl Future<Output = T> + 'static) -> T {
    spawn_uncancelled(request).await.expect("nothing cancels a detached task")
}

/// Starts a task that runs on if its handle is dropped, and for which an ending executor waits.
pub(super) fn spawn_uncancelled<T: 'static>(
    work: impl Future<Output = T> + 'static,
) -> JoinHandle<T> {
    UNCANCELLED.set(UNCANCELLED.get() + 1);
    let task = glommio_ng::spawn_local(async move {
        let result = work.await;
        UNCANCELLED.set(UNCANCELLED.get() - 1);
        result
    });
    task.detach()
}

/// Drops all tasks of this thread, but waits for those that must not be cancelled.
pub(super) async fn end_all() {
    IS_ENDING.set(true);
    let wakers: Vec<Waker> =
        TASKS.with_borrow(|tasks| tasks.iter().map(|(_, waker)| waker.clone()).collect());
    wakers.into_iter().for_each(Waker::wake);
    let_io_in().await;
    while UNCANCELLED.get() > 0 {
        sleep(Duration::from_millis(1)).await;
    }
    // glommio closes the files of the last requests with its next system call.
    let_io_in().await;
}
