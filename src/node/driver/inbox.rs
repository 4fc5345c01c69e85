//! The inbox holds everything that happens to a shard until its next turn.
//!
//! A reader that has put frames in waits for the turn that takes them. So there is never more than
//! one read of a client in the inbox. Only a leader's large entries may follow each other. All
//! reads together have no more than `INBOX_FRAME_BYTES_MAX` and one more read.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use hutong_core::shard::input::Input;

/// How many bytes of frames may wait for a turn. Beyond that, connections wait before they read.
pub(crate) const INBOX_FRAME_BYTES_MAX: usize = 1 << 20;

/// The inputs of one shard, and the tasks that wait until these are handled.
#[derive(Default)]
pub struct Inbox {
    inputs: RefCell<VecDeque<Input>>,
    frame_bytes: Cell<usize>,
    driver: RefCell<Option<Waker>>,
    /// Whether there is an input that needs a turn.
    ready: Cell<bool>,
    /// How many turns of the shard have begun.
    begun: Cell<u64>,
    /// How many turns of the shard have ended.
    done: Cell<u64>,
    turn_waiters: RefCell<Vec<Waker>>,
    /// The readers that have found no room. They go first, or busy readers could starve them.
    room_waiters: RefCell<Vec<Waker>>,
    /// Whether a connection has filled its buffer and can read more at once.
    more_to_read: Cell<bool>,
}

impl Inbox {
    /// Adds an input and wakes the driver.
    pub fn push(&self, input: Input) {
        let bytes = match &input {
            Input::Frames { frames, .. } => frames.len(),
            Input::EntryFrame { entry, .. } => entry.bytes().len(),
            _ => 0,
        };
        self.frame_bytes.set(self.frame_bytes.get() + bytes);
        self.inputs.borrow_mut().push_back(input);
        self.wake_driver();
    }

    /// Adds an input that can wait for the next turn, whenever that is.
    pub(crate) fn push_quietly(&self, input: Input) {
        self.inputs.borrow_mut().push_back(input);
    }

    /// Requests a turn, even if there is no input.
    pub(crate) fn wake_driver(&self) {
        self.ready.set(true);
        let driver = self.driver.borrow_mut().take();
        if let Some(driver) = driver {
            driver.wake();
        }
    }

    /// Begins a turn. Moves all inputs to `into`, which must be empty.
    pub(crate) fn begin_turn(&self, into: &mut VecDeque<Input>) {
        self.ready.set(false);
        self.begun.set(self.begun.get() + 1);
        self.frame_bytes.set(0);
        std::mem::swap(&mut *self.inputs.borrow_mut(), into);
    }

    /// Ends the turn, and lets the readers of its inputs continue.
    pub(crate) fn end_turn(&self) {
        self.done.set(self.begun.get());
        self.room_waiters.borrow_mut().drain(..).for_each(Waker::wake);
        self.turn_waiters.borrow_mut().drain(..).for_each(Waker::wake);
    }

    /// Whether a connection has filled its read buffer since the previous call.
    pub(crate) fn take_more_to_read(&self) -> bool {
        self.more_to_read.take()
    }

    /// Notes that a connection has filled its read buffer, so that its next read won't have to wait
    /// for the kernel.
    pub(crate) fn has_more_to_read(&self) {
        self.more_to_read.set(true);
    }

    /// Whether more frames may be added now.
    pub fn has_room(&self) -> bool {
        self.frame_bytes.get() < INBOX_FRAME_BYTES_MAX
    }

    /// Waits until everything that is in the inbox now was handled.
    pub(crate) fn turn_done(&self) -> impl Future<Output = ()> {
        self.wait_in(&self.turn_waiters)
    }

    /// Like `turn_done`, for a reader that has found no room.
    pub(crate) fn emptied(&self) -> impl Future<Output = ()> {
        self.wait_in(&self.room_waiters)
    }

    fn wait_in(&self, waiters: &RefCell<Vec<Waker>>) -> impl Future<Output = ()> {
        let target = self.begun.get() + 1;
        poll_fn(move |context| {
            if self.done.get() >= target {
                return Poll::Ready(());
            }
            waiters.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
    }

    /// Whether a turn was requested.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.get()
    }

    /// Ready when a turn was requested.
    pub(crate) fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.ready.get() {
            return Poll::Ready(());
        }
        *self.driver.borrow_mut() = Some(context.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::{Arc, Mutex};
    use std::task::Wake;

    use super::*;

    struct NamedReader(&'static str, Arc<Mutex<Vec<&'static str>>>);

    impl Wake for NamedReader {
        fn wake(self: Arc<Self>) {
            self.1.lock().unwrap().push(self.0);
        }
    }

    #[test]
    fn a_reader_without_room_goes_before_the_one_that_has_filled_the_inbox() {
        let inbox = Inbox::default();
        let woken = Arc::new(Mutex::default());
        let waker = |name| Waker::from(Arc::new(NamedReader(name, woken.clone())));
        assert!(
            pin!(inbox.turn_done()).poll(&mut Context::from_waker(&waker("busy"))).is_pending()
        );
        assert!(pin!(inbox.emptied()).poll(&mut Context::from_waker(&waker("late"))).is_pending());
        inbox.begin_turn(&mut VecDeque::new());
        inbox.end_turn();
        assert_eq!(*woken.lock().unwrap(), ["late", "busy"]);
    }
}
