//! The reads of one user that wait in a shard. The oldest read gets its pieces first.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Instant;

use super::claim::cost;
use super::{Claim, DiskBudget, DiskUser};
use crate::os::direct_file::DirectFile;
use crate::os::disk_memory::DiskBuffer;
use crate::os::executor::{sleep, spawn_local};

/// The core bounds how many reads wait. A read only takes memory once it begins.
pub(crate) struct ReadQueue {
    budget: Arc<DiskBudget>,
    user: DiskUser,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    claim: Option<Claim>,
    /// The cost of the pieces that are under way, or whose rests are.
    in_flight: usize,
    waiting: BTreeMap<u64, Waker>,
    reads: u64,
}

impl State {
    fn wake_first(&self) {
        self.waiting.values().take(1).for_each(Waker::wake_by_ref);
    }
}

impl ReadQueue {
    /// An empty queue.
    pub fn new(budget: &Arc<DiskBudget>, user: DiskUser) -> Rc<ReadQueue> {
        Rc::new(ReadQueue { budget: budget.clone(), user, state: RefCell::default() })
    }

    /// Reads this many bytes, or fewer at the end of the file. Its task must not be dropped.
    pub async fn read(
        self: &Rc<Self>,
        file: &Rc<DirectFile>,
        at: u64,
        bytes: usize,
    ) -> io::Result<DiskBuffer> {
        self.state.borrow_mut().reads += 1;
        let number = self.state.borrow().reads;
        let mut piece = self.admit(number, bytes).await;
        let (mut buffer, mut done) = (DiskBuffer::take(bytes), 0);
        loop {
            let (began, end) = (Instant::now(), done + piece);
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

    /// Waits until a read with this many bytes left may do its next piece. Returns that one's size.
    async fn admit(&self, number: u64, left: usize) -> usize {
        poll_fn(|context| {
            let state = &mut *self.state.borrow_mut();
            let claim = state.claim.get_or_insert_with(|| Claim::new(&self.budget, self.user));
            let piece = claim.piece_bytes(left);
            let is_first = state.waiting.keys().next().is_none_or(|first| number <= *first);
            if is_first && (state.in_flight == 0 || claim.allows(state.in_flight + cost(piece))) {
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

    /// A piece keeps its part of the share during its rest. Its bytes are delivered meanwhile.
    fn pay(self: &Rc<Self>, piece: usize, began: Instant) {
        let rest = self.state.borrow_mut().claim.as_mut().map(|it| it.pay(piece, began.elapsed()));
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
            state.claim = None;
        }
    }
}
