//! Closes sockets in batches, so that the cancellation of their waits can't hit a disk write.
//!
//! glommio cancels a socket's waits by their numbers, and submits one ring full of cancellations in
//! a round. Further cancellations stay queued. Meanwhile their waits may end, and a disk write may
//! get one of the free numbers. The late cancellation would then make that write fail.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use glommio_ng::net::TcpStream;

use super::tasks::{let_io_in, spawn_uncancelled};

/// How many sockets are closed between two checks of the kernel. Each has up to two waits.
pub(super) const CLOSES_IN_A_ROUND: usize = 64;

thread_local! {
    /// The sockets of this thread that wait to be closed.
    static WAITING: RefCell<VecDeque<TcpStream>> = const { RefCell::new(VecDeque::new()) };
    /// Whether a task of this thread is closing the waiting sockets.
    static IS_CLOSING: Cell<bool> = const { Cell::new(false) };
}

/// Closes a socket at once, or after a check of the kernel if another one was just closed.
pub(super) fn close(stream: TcpStream) {
    WAITING.with_borrow_mut(|waiting| waiting.push_back(stream));
    if !IS_CLOSING.replace(true) {
        drop(spawn_uncancelled(close_waiting()));
    }
}

async fn close_waiting() {
    while !WAITING.with_borrow(VecDeque::is_empty) {
        for _ in 0..CLOSES_IN_A_ROUND {
            drop(WAITING.with_borrow_mut(VecDeque::pop_front));
        }
        let_io_in().await;
    }
    IS_CLOSING.set(false);
}
