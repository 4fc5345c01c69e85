//! The operations that were requested, and the tasks that wait for them.
//!
//! An operation keeps its memory until the kernel is done with it, even if no task waits for it any
//! more. Only waits for descriptors are ever cancelled. Both rules hold for either backend.

use std::any::Any;
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use slab::Slab;

use super::backend::{Backend, Completion, DiskRequest};
use super::with_executor;

/// The state of an unfinished operation.
enum Pending {
    /// A task waits for the result.
    Awaited(Option<Waker>),
    /// The kernel has returned this result.
    Done(i32),
    /// No task waits. The memory is dropped once the kernel is done with it.
    Left(Box<dyn Any>),
}

/// The operations of one executor.
pub struct Operations {
    backend: RefCell<Backend>,
    pending: RefCell<Slab<Pending>>,
    /// An empty list for the next completions.
    spare: RefCell<Vec<Completion>>,
}

impl Operations {
    /// Starts without operations.
    pub fn new(backend: Backend) -> Operations {
        Operations {
            backend: RefCell::new(backend),
            pending: RefCell::default(),
            spare: RefCell::default(),
        }
    }

    /// See [`Backend::enter`].
    pub fn enter(&self, timeout: Option<Duration>) {
        self.backend.borrow_mut().enter(timeout);
    }

    fn new_key(&self) -> usize {
        self.pending.borrow_mut().insert(Pending::Awaited(None))
    }

    /// Wakes the tasks whose operations are complete.
    pub(crate) fn wake_done(&self) {
        let mut completed = self.spare.take();
        self.backend.borrow_mut().take_completions(&mut completed);
        for Completion { key, result } in completed.drain(..) {
            let mut pending = self.pending.borrow_mut();
            let Some(operation) = pending.get_mut(key) else { continue };
            match std::mem::replace(operation, Pending::Done(result)) {
                Pending::Awaited(waker) => {
                    drop(pending);
                    if let Some(waker) = waker {
                        waker.wake();
                    }
                }
                Pending::Left(held) => {
                    pending.remove(key);
                    drop(pending);
                    drop(held);
                }
                Pending::Done(_) => {}
            }
        }
        // Puts the vector back to reuse its memory.
        self.spare.replace(completed);
    }

    /// Waits for the operations that are still under way although no task waits for them.
    pub fn finish(&self) {
        while !self.pending.borrow().is_empty() {
            self.enter(Some(Duration::from_millis(100)));
            self.wake_done();
        }
    }

    fn poll(&self, key: usize, context: &Context<'_>) -> Poll<i32> {
        let mut pending = self.pending.borrow_mut();
        match &mut pending[key] {
            Pending::Done(result) => {
                let result = *result;
                pending.remove(key);
                Poll::Ready(result)
            }
            Pending::Awaited(waker) => {
                if !waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                    *waker = Some(context.waker().clone());
                }
                Poll::Pending
            }
            Pending::Left(_) => Poll::Pending,
        }
    }

    fn leave(&self, key: usize, held: Box<dyn Any>, watched: Option<RawFd>) {
        let left = {
            let mut pending = self.pending.borrow_mut();
            match &mut pending[key] {
                Pending::Done(_) => {
                    pending.remove(key);
                    return;
                }
                operation => std::mem::replace(operation, Pending::Left(held)),
            }
        };
        drop(left);
        if let Some(fd) = watched {
            self.backend.borrow_mut().cancel(key, fd);
        }
    }
}

/// An operation that has begun. It returns the kernel's result together with `held`. If it is
/// dropped, the operation continues, unless it can be cancelled.
pub struct Op<T: 'static> {
    key: usize,
    held: Option<T>,
    /// The descriptor, if this is a wait for one.
    watched: Option<RawFd>,
}

impl<T: Unpin> Future for Op<T> {
    type Output = (io::Result<u32>, T);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = std::task::ready!(with_executor(|on| on.operations.poll(self.key, context)));
        let said =
            u32::try_from(result).map_err(|_| io::Error::from_raw_os_error(result.wrapping_neg()));
        Poll::Ready((said, self.held.take().expect("an operation is done once")))
    }
}

impl<T> Drop for Op<T> {
    fn drop(&mut self) {
        if let Some(held) = self.held.take() {
            with_executor(|on| on.operations.leave(self.key, Box::new(held), self.watched));
        }
    }
}

/// Begins an operation that continues even if the waiting task is dropped.
///
/// # Safety
/// The memory and the descriptor of `request` must be valid as long as `held` lives, wherever that
/// is moved.
pub unsafe fn begin<T: 'static>(request: DiskRequest, held: T) -> Op<T> {
    with_executor(|on| {
        let key = on.operations.new_key();
        // SAFETY: `held` lives until the completion, in the `Op` or as `Pending::Left`.
        unsafe { on.operations.backend.borrow_mut().begin(key, request) };
        Op { key, held: Some(held), watched: None }
    })
}

/// Waits until a file descriptor is ready for one of `events` (`POLLIN`, ...). Dropping the result
/// cancels the wait. The result must be dropped when the descriptor is closed.
pub fn ready(fd: RawFd, events: i16) -> Op<()> {
    with_executor(|on| {
        let key = on.operations.new_key();
        on.operations.backend.borrow_mut().watch(key, fd, events);
        Op { key, held: Some(()), watched: Some(fd) }
    })
}
