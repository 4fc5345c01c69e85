//! Holds a shard's reads back until they fit into the disk's *window*, the bytes that work other
//! than journal writes may have in flight. The oldest read goes first.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Instant;

use super::share::cost;
use super::{DiskBudget, DiskShare, DiskUser};
use crate::os::direct_file::DirectFile;
use crate::os::disk_memory::DiskBuffer;
use crate::os::executor::{sleep, spawn_local};

/// The waiting reads of one user of the disk, in one shard. The core bounds their number, and a
/// read only takes memory once it begins.
pub(crate) struct ReadQueue {
    budget: Arc<DiskBudget>,
    user: DiskUser,
    state: RefCell<ReadQueueState>,
}

#[derive(Default)]
struct ReadQueueState {
    share: Option<DiskShare>,
    /// The bytes that count as in flight: those of reads under way, and of finished reads whose
    /// pause afterwards isn't over.
    in_flight: usize,
    waiting: BTreeMap<u64, Waker>,
    reads: u64,
}

impl ReadQueueState {
    fn wake_first(&self) {
        if let Some(first) = self.waiting.values().next() {
            first.wake_by_ref();
        }
    }
}

impl ReadQueue {
    /// Makes an empty queue for the reads of this user of the disk.
    pub fn new(budget: &Arc<DiskBudget>, user: DiskUser) -> Rc<ReadQueue> {
        Rc::new(ReadQueue { budget: budget.clone(), user, state: RefCell::default() })
    }

    /// Reads `bytes` bytes, or fewer at the end of the file. The future must not be dropped before
    /// it is done, or its bytes count as in flight for ever.
    pub async fn read(
        self: &Rc<Self>,
        file: &Rc<DirectFile>,
        at: u64,
        bytes: usize,
    ) -> io::Result<DiskBuffer> {
        self.state.borrow_mut().reads += 1;
        let number = self.state.borrow().reads;
        let mut piece = self.admit(number, bytes).await;
        let mut buffer = DiskBuffer::take(bytes);
        let mut done = 0;
        loop {
            let began = Instant::now();
            let end = done + piece;
            let read = file.read_into(buffer, done..end, at + done as u64).await;
            self.pay(piece, began);
            (buffer, done) = read?;
            if done < end || done == bytes {
                buffer.truncate(done);
                return Ok(buffer);
            }
            piece = self.admit(number, bytes - done).await;
        }
    }

    /// Waits until the disk's budget lets a read with `left` bytes to go continue. Returns how many
    /// bytes it may read next.
    async fn admit(&self, number: u64, left: usize) -> usize {
        poll_fn(|context| {
            let state = &mut *self.state.borrow_mut();
            let share = state.share.get_or_insert_with(|| DiskShare::new(&self.budget, self.user));
            let piece = share.piece_bytes(left);
            let is_first = state.waiting.keys().next().is_none_or(|first| number <= *first);
            if is_first && (state.in_flight == 0 || share.allows(state.in_flight + cost(piece))) {
                state.in_flight += cost(piece);
                state.waiting.remove(&number);
                state.wake_first();
                return Poll::Ready(piece);
            }
            state.waiting.insert(number, context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Counts `piece` bytes that were read. The reader gets them at once, but they count as in
    /// flight until the pause that the disk's budget demands is over.
    fn pay(self: &Rc<Self>, piece: usize, began: Instant) {
        let rest =
            self.state.borrow_mut().share.as_mut().map(|share| share.pay(piece, began.elapsed()));
        let Some(rest) = rest.filter(|rest| !rest.is_zero()) else { return self.release(piece) };
        let queue = self.clone();
        spawn_local(async move {
            sleep(rest).await;
            queue.release(piece);
        })
        .detach();
    }

    fn release(&self, piece: usize) {
        let mut state = self.state.borrow_mut();
        state.in_flight -= cost(piece);
        state.wake_first();
        if state.in_flight == 0 && state.waiting.is_empty() {
            state.share = None;
        }
    }
}
