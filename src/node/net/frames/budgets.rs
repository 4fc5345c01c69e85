//! The budgets of memory for incomplete frames.
//!
//! Memory for incomplete frames comes from budgets of the shard, and is reserved before more is
//! read. Small frames have a budget of their own. A large frame only counts as a small one until
//! part of it has arrived. So clients that announce large frames and then fall silent don't keep
//! others waiting. The memory of a large frame stays reserved until the core has handled the frame.
//! That can take a while if an earlier request waits, or the queue is full. A connection that waits
//! for the large budget may hold part of the small one, but never the other way round. So no two
//! connections can wait for each other. Other nodes have their own budget for large frames, since
//! a full queue may only get shorter once their messages are read.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use super::CARRIED_FRAME_BYTES_MAX;
use crate::net::buffers::ReadBuffer;
use hutong_protocol::limits::MemorySizes;

/// Memory for incomplete frames, shared by the connections of a shard. Requests are served in
/// order.
#[derive(Debug)]
pub struct FrameBudget {
    all: usize,
    pub(super) left: Cell<usize>,
    waiting: RefCell<VecDeque<Waiter>>,
    request_ids: Cell<u64>,
}

/// A task that waits for a part of a [`FrameBudget`].
#[derive(Debug)]
struct Waiter {
    request_id: u64,
    waker: Waker,
}

/// A shard's memory budgets for incomplete frames: small ones, large ones, and large ones of other
/// nodes.
#[derive(Debug)]
pub struct Budgets {
    carried: Rc<FrameBudget>,
    large: Rc<FrameBudget>,
    large_of_nodes: Rc<FrameBudget>,
}

impl Budgets {
    /// Makes a shard's memory budgets for frames, with nothing reserved yet.
    pub fn new(memory: &MemorySizes) -> Budgets {
        Budgets {
            carried: FrameBudget::new(memory.small_frames),
            large: FrameBudget::new(memory.large_frames),
            large_of_nodes: FrameBudget::new(memory.large_frames),
        }
    }

    /// Whether a connection waits for memory.
    pub(crate) fn is_contended(&self) -> bool {
        self.carried.is_contended()
            || self.large.is_contended()
            || self.large_of_nodes.is_contended()
    }

    /// Waits for and takes the memory that `CutFrames::reserve` requests.
    pub async fn reserve(&self, bytes: usize, is_node: bool) -> Reservation {
        self.of(bytes, is_node).reserve(ReadBuffer::cost(bytes)).await
    }

    /// Takes the memory for a frame, if that needs no wait.
    pub(crate) fn try_reserve(&self, bytes: usize, is_node: bool) -> Option<Reservation> {
        self.of(bytes, is_node).try_reserve(ReadBuffer::cost(bytes))
    }

    fn of(&self, bytes: usize, is_node: bool) -> &Rc<FrameBudget> {
        let large = if is_node { &self.large_of_nodes } else { &self.large };
        if bytes > CARRIED_FRAME_BYTES_MAX { large } else { &self.carried }
    }
}

/// A part of the budget, which is returned when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Rc<FrameBudget>,
    bytes: usize,
}

impl FrameBudget {
    /// Makes a budget of `all` units. The units are bytes, or anything else for which connections
    /// queue.
    pub fn new(all: usize) -> Rc<FrameBudget> {
        Rc::new(FrameBudget {
            all,
            left: Cell::new(all),
            waiting: RefCell::default(),
            request_ids: Cell::default(),
        })
    }

    /// Whether a connection waits for memory.
    pub(crate) fn is_contended(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    /// Takes this many bytes. Waits behind all earlier requests. A frame that is larger than the
    /// budget takes all of it.
    pub async fn reserve(self: &Rc<Self>, bytes: usize) -> Reservation {
        let bytes = bytes.min(self.all);
        let request_id = self.request_ids.get();
        self.request_ids.set(request_id + 1);
        let mut entry = QueueEntry { budget: self, request_id, queued: false };
        poll_fn(|context| {
            let mut waiting = self.waiting.borrow_mut();
            let mine = waiting.iter().position(|waiter| waiter.request_id == request_id);
            let first = mine.unwrap_or(waiting.len()) == 0;
            if first && self.left.get() >= bytes {
                return Poll::Ready(());
            }
            match mine {
                Some(mine) => waiting[mine].waker = context.waker().clone(),
                None => waiting.push_back(Waiter { request_id, waker: context.waker().clone() }),
            }
            entry.queued = true;
            Poll::Pending
        })
        .await;
        self.left.set(self.left.get() - bytes);
        drop(entry);
        Reservation { budget: self.clone(), bytes }
    }

    pub(super) fn try_reserve(self: &Rc<Self>, bytes: usize) -> Option<Reservation> {
        let bytes = bytes.min(self.all);
        let left = self.left.get().checked_sub(bytes).filter(|_| !self.is_contended())?;
        self.left.set(left);
        Some(Reservation { budget: self.clone(), bytes })
    }

    fn wake_first(&self) {
        if let Some(Waiter { waker, .. }) = self.waiting.borrow().front() {
            waker.wake_by_ref();
        }
    }
}

/// A connection's entry in the queue for memory. It is removed when the wait ends, also if the wait
/// is cancelled.
struct QueueEntry<'a> {
    budget: &'a FrameBudget,
    request_id: u64,
    queued: bool,
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        if self.queued {
            self.budget.waiting.borrow_mut().retain(|waiter| waiter.request_id != self.request_id);
            self.budget.wake_first();
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.left.set(self.budget.left.get() + self.bytes);
        self.budget.wake_first();
    }
}
