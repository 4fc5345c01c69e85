//! The memory for the records that reads have fetched, and for the responses that wait for their
//! callers.
//!
//! Nothing that holds memory waits for more. A round that finds too little is given up, and waits
//! for all that it needs before it is repeated.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use hutong_node::http::Refusal;

/// The first bytes of each round aren't counted, so large responses never keep small ones out.
const FREE_BYTES: usize = 16 << 10;

/// The memory that all reads of a node share.
#[derive(Clone)]
pub struct ReadPool {
    free: Arc<Semaphore>,
    bytes: usize,
}

/// The memory of one round.
pub struct RoundRoom {
    pool: ReadPool,
    /// `None` once the round is over.
    held: RefCell<Option<OwnedSemaphorePermit>>,
    wanted: Cell<usize>,
    is_short: Cell<bool>,
}

/// A response's body, which keeps its memory until the last of its readers has been sent it.
struct CountedBody {
    json: Vec<u8>,
    _room: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

impl ReadPool {
    pub fn new(bytes: usize) -> ReadPool {
        ReadPool { free: Arc::new(Semaphore::new(bytes)), bytes }
    }

    /// Waits until a round can begin with this much memory, or until the `deadline`.
    pub async fn reserve(&self, bytes: usize, deadline: Instant) -> Result<RoundRoom, Refusal> {
        let taken = self.free.clone().acquire_many_owned(self.counted(bytes));
        let why = "the node holds too many large responses at once: try again";
        let taken = timeout_at(deadline, taken).await.ok().and_then(Result::ok);
        let held = RefCell::new(Some(taken.ok_or_else(|| Refusal::new(503, why))?));
        Ok(RoundRoom { pool: self.clone(), held, wanted: Cell::new(0), is_short: Cell::new(false) })
    }

    /// A round that has the whole pool may take any size, so that each batch can be read.
    fn counted(&self, bytes: usize) -> u32 {
        bytes.saturating_sub(FREE_BYTES).min(self.bytes) as u32
    }
}

impl RoundRoom {
    /// Counts more bytes for the round. Returns false if there is no room for them now.
    pub fn try_use(&self, bytes: usize) -> bool {
        let mut held = self.held.borrow_mut();
        let Some(held) = &mut *held else { return bytes <= FREE_BYTES };
        self.wanted.set(self.wanted.get() + bytes);
        let lacking =
            self.pool.counted(self.wanted.get()).saturating_sub(held.num_permits() as u32);
        let more = self.pool.free.clone().try_acquire_many_owned(lacking);
        self.is_short.set(self.is_short.get() || more.is_err());
        more.map(|more| held.merge(more)).is_ok()
    }

    /// Counts a response's bytes in place of the fetched ones, which are dropped.
    pub fn try_replace(&self, bytes: usize) {
        if !self.is_short.get() {
            self.wanted.set(0);
            self.try_use(bytes);
        }
    }

    /// How many bytes the round would have needed, if it has found too few.
    pub fn shortage(&self) -> Option<usize> {
        self.is_short.get().then(|| self.wanted.get())
    }

    /// Ends the round, and frees all its memory but that of the response's body.
    pub fn finish(&self, json: Vec<u8>) -> Bytes {
        let kept = self.pool.counted(json.len()) as usize;
        let room = self.held.take().and_then(|mut held| held.split(kept.min(held.num_permits())));
        Bytes::from_owner(CountedBody { json, _room: room })
    }
}
