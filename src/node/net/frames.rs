//! Cuts the bytes of a client into complete Kafka frames, and holds the part of a frame that is
//! incomplete.
//!
//! There are three ways, depending on the size. A small incomplete part is copied to the front of
//! the next read. Complete frames of a small read are copied, so that they don't keep the whole
//! read buffer alive. A large frame gets its own buffer, and the rest of it is read directly into
//! that.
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
use std::ops::Range;
use std::rc::Rc;
use std::task::{Poll, Waker};

use bytes::Bytes;

use super::buffers::ReadBuffer;
use hutong_protocol::kafka::frame::{FrameError, LENGTH_BYTES, frame_at, whole_frames};
use hutong_protocol::limits::{FRAME_BYTES_MAX, MemorySizes, UNAUTHENTICATED_FRAME_BYTES_MAX};

/// The most bytes in one read.
pub const READ_BYTES: usize = 256 << 10;
/// The most bytes in one read while frames wait for memory.
const READ_BYTES_CONTENDED: usize = 16 << 10;
/// Complete frames of at least this size keep the buffer into which they were read. Smaller ones
/// are copied. A frame may live as long as a long poll, and would keep the whole buffer alive.
const HAND_OVER_BYTES_MIN: usize = 32 << 10;
/// An incomplete frame up to this size is copied to the next read. A larger one gets its own
/// buffer.
const CARRIED_FRAME_BYTES_MAX: usize = 64 << 10;
/// An incomplete frame up to this size doesn't count towards the budget.
const FREE_FRAME_BYTES_MAX: usize = 4 << 10;
/// Once this much of a large frame has arrived, memory is reserved for the whole frame.
const LARGE_FRAME_BEGUN_BYTES: usize = CARRIED_FRAME_BYTES_MAX / 2;

/// Memory for incomplete frames, shared by the connections of a shard. Requests are served in
/// order.
#[derive(Debug)]
pub struct FrameBudget {
    all: usize,
    left: Cell<usize>,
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

    /// Waits for and takes the memory that [`CutFrames::reserve`] requests.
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

    fn try_reserve(self: &Rc<Self>, bytes: usize) -> Option<Reservation> {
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

/// An incomplete frame that is read into a buffer of its own.
#[derive(Debug)]
struct LargeFrame {
    buffer: ReadBuffer,
    /// How many bytes of the frame have arrived.
    have: usize,
    total: usize,
}

impl LargeFrame {
    /// The frame whose first bytes lie at `begun` in `scratch`. If they are all that was read, and
    /// the frame needs a buffer of just that size, it takes `scratch` and nothing is copied.
    fn begun_in(scratch: &mut ReadBuffer, begun: Range<usize>, total: usize) -> LargeFrame {
        let mut buffer = ReadBuffer::take(total);
        let have = begun.len();
        if begun.start == 0 && buffer.as_ref().len() == scratch.as_ref().len() {
            std::mem::swap(&mut buffer, scratch);
        } else {
            buffer.memory()[..have].copy_from_slice(&scratch.as_ref()[begun]);
        }
        LargeFrame { buffer, have, total }
    }
}

/// Whether a frame of `total` bytes is large, and enough of it has arrived to give it a buffer.
fn is_begun_large(total: usize, arrived: usize) -> bool {
    total > CARRIED_FRAME_BYTES_MAX && arrived >= LARGE_FRAME_BEGUN_BYTES
}

/// The incomplete frame of one connection.
#[derive(Debug, Default)]
pub(crate) struct Partial {
    /// The first bytes of a small frame, which go to the front of the next read.
    carried: Vec<u8>,
    large: Option<LargeFrame>,
    reservation: Option<Reservation>,
    /// For how many bytes memory is reserved.
    reserved: usize,
}

/// The result of a read.
#[derive(Debug)]
pub struct CutFrames {
    /// Complete frames, if there are any.
    pub frames: Option<Bytes>,
    /// The reserved memory of a large frame, to be kept until the core has handled the frame.
    pub paid: Option<Reservation>,
    /// How many bytes must be reserved for the incomplete frame before the next read.
    pub reserve: Option<usize>,
}

impl Partial {
    /// Whether a frame is incomplete.
    pub(crate) fn is_begun(&self) -> bool {
        self.large.is_some() || !self.carried.is_empty()
    }

    /// The buffer for the next read from the socket: the rest of a large frame, or else `scratch`
    /// behind the bytes of the incomplete small frame.
    pub fn space<'a>(&'a mut self, scratch: &'a mut ReadBuffer, contended: bool) -> &'a mut [u8] {
        if let Some(LargeFrame { buffer, have, total }) = &mut self.large {
            return &mut buffer.memory()[*have..*total];
        }
        let at_most = if contended { READ_BYTES_CONTENDED } else { READ_BYTES };
        let end = (self.carried.len() + at_most).min(scratch.memory().len());
        &mut scratch.memory()[self.carried.len()..end]
    }

    /// Handles `read` bytes that were read into the place from [`Partial::space`].
    /// `try_reserve` gives the memory for a large frame, if that needs no wait.
    pub fn take(
        &mut self,
        scratch: &mut ReadBuffer,
        read: usize,
        try_reserve: impl FnOnce(usize) -> Option<Reservation>,
    ) -> Result<CutFrames, FrameError> {
        if let Some(LargeFrame { buffer, have, total }) = self.large.take() {
            let have = have + read;
            if have < total {
                self.large = Some(LargeFrame { buffer, have, total });
                return Ok(CutFrames { frames: None, paid: None, reserve: None });
            }
            let paid = self.reservation.take();
            self.reserved = 0;
            return Ok(CutFrames { frames: Some(buffer.into_bytes(total)), paid, reserve: None });
        }
        let filled = self.carried.len() + read;
        scratch.memory()[..self.carried.len()].copy_from_slice(&self.carried);
        let (whole, next) = whole_frames(&scratch.as_ref()[..filled], FRAME_BYTES_MAX)?;
        self.carried.clear();
        if whole > 0 {
            self.give_back();
        }
        let large = next.filter(|total| is_begun_large(*total, filled - whole));
        match large.and_then(|total| Some((total, try_reserve(total)?))) {
            Some((total, reservation)) => {
                self.large = Some(LargeFrame::begun_in(scratch, whole..filled, total));
                (self.reservation, self.reserved) = (Some(reservation), total);
            }
            None => self.carried.extend_from_slice(&scratch.as_ref()[whole..filled]),
        }
        let frames = match whole {
            0 => None,
            HAND_OVER_BYTES_MIN.. => {
                Some(std::mem::replace(scratch, ReadBuffer::take(READ_BYTES)).into_bytes(whole))
            }
            _ => Some(Bytes::copy_from_slice(&scratch.as_ref()[..whole])),
        };
        let paid = self.reserved.max(FREE_FRAME_BYTES_MAX);
        let wanted = next.map(|next| self.wanted(next)).filter(|wanted| *wanted > paid);
        Ok(CutFrames { frames, paid: None, reserve: wanted })
    }

    /// Like [`Partial::take`], for a client that hasn't logged in. Its frames are small, and a bare
    /// SASL token may be empty. Unauthenticated connections are limited by their number and use no
    /// budget, so they can't make other clients wait.
    pub(crate) fn take_from_unauthenticated(
        &mut self,
        scratch: &ReadBuffer,
        read: usize,
    ) -> Result<CutFrames, FrameError> {
        self.carried.extend_from_slice(&scratch.as_ref()[self.carried.len()..][..read]);
        let mut whole = 0;
        while let Some(length) = self.carried[whole..].first_chunk::<LENGTH_BYTES>() {
            if *length != [0; LENGTH_BYTES] {
                whole_frames(length, UNAUTHENTICATED_FRAME_BYTES_MAX)?;
            }
            let Some(body) = frame_at(&self.carried, whole) else { break };
            whole = body.end;
        }
        let frames = (whole > 0).then(|| self.carried.drain(..whole).collect());
        Ok(CutFrames { frames, paid: None, reserve: None })
    }

    /// How many bytes to reserve for a frame of `total` bytes, depending on how much has arrived.
    fn wanted(&self, total: usize) -> usize {
        match is_begun_large(total, self.carried.len()) {
            true => total,
            false => total.min(CARRIED_FRAME_BYTES_MAX),
        }
    }

    fn give_back(&mut self) {
        self.reservation = None;
        self.reserved = 0;
    }

    /// Accepts the memory that [`CutFrames::reserve`] has requested, for the whole frame or its
    /// beginning.
    pub fn grant(&mut self, total: usize, reservation: Reservation) {
        self.reservation = Some(reservation);
        self.reserved = total;
        if total > CARRIED_FRAME_BYTES_MAX {
            let mut buffer = ReadBuffer::take(total);
            let have = self.carried.len();
            buffer.memory()[..have].copy_from_slice(&self.carried);
            self.carried = Vec::new();
            self.large = Some(LargeFrame { buffer, have, total });
        } else {
            self.carried.reserve_exact(total.saturating_sub(self.carried.len()));
        }
    }

    /// Releases the memory of the last frame, so that an idle connection holds next to nothing.
    pub fn rest(&mut self) {
        if self.carried.is_empty() && self.carried.capacity() > 512 {
            self.carried = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::limits::LARGE_FRAMES_BYTES_MAX;
    use proptest::prelude::*;

    fn frame(len: usize, byte: u8) -> Vec<u8> {
        let mut frame = (len as u32).to_be_bytes().to_vec();
        frame.resize(4 + len, byte);
        frame
    }

    /// Feeds `bytes` in reads of the given sizes, and returns the bytes of all frames. Unless
    /// memory `is_free`, each large frame has to wait for it.
    fn feed(bytes: &[u8], mut sizes: impl Iterator<Item = usize>, is_free: bool) -> Vec<u8> {
        let budget = FrameBudget::new(LARGE_FRAMES_BYTES_MAX);
        let mut scratch = ReadBuffer::take(READ_BYTES + CARRIED_FRAME_BYTES_MAX);
        let mut partial = Partial::default();
        let mut out = Vec::new();
        let mut at = 0;
        while at < bytes.len() {
            let space = partial.space(&mut scratch, false);
            let n = sizes.next().unwrap_or(1 << 20).max(1).min(space.len()).min(bytes.len() - at);
            space[..n].copy_from_slice(&bytes[at..at + n]);
            at += n;
            let try_reserve = |total| budget.try_reserve(total).filter(|_| is_free);
            let cut = partial.take(&mut scratch, n, try_reserve).unwrap();
            if let Some(frames) = cut.frames {
                assert_eq!(whole_frames(&frames, FRAME_BYTES_MAX), Ok((frames.len(), None)));
                out.extend_from_slice(&frames);
            }
            if let Some(total) = cut.reserve {
                let reservation = futures_lite::future::block_on(budget.reserve(total));
                partial.grant(total, reservation);
            }
        }
        assert!(!partial.is_begun());
        assert_eq!(budget.left.get(), LARGE_FRAMES_BYTES_MAX, "all memory came back");
        out
    }

    proptest! {
        #[test]
        fn frames_come_out_as_they_went_in(
            lens in prop::collection::vec(
                prop_oneof![1..300usize, 3_000..9_000usize, 30_000..400_000usize], 1..8),
            sizes in prop::collection::vec(1..300_000usize, 0..40),
            is_free: bool,
        ) {
            let bytes: Vec<u8> =
                lens.iter().enumerate().flat_map(|(i, len)| frame(*len, i as u8 + 1)).collect();
            prop_assert!(feed(&bytes, sizes.into_iter(), is_free) == bytes);
        }
    }

    #[test]
    fn a_large_frame_that_was_only_announced_is_paid_for_as_a_small_one() {
        let budget = FrameBudget::new(LARGE_FRAMES_BYTES_MAX);
        let mut scratch = ReadBuffer::take(READ_BYTES + CARRIED_FRAME_BYTES_MAX);
        let mut partial = Partial::default();
        let large = frame(1 << 20, 1);
        let mut read = |partial: &mut Partial, from: usize, to: usize| {
            let space = partial.space(&mut scratch, false);
            space[..to - from].copy_from_slice(&large[from..to]);
            partial.take(&mut scratch, to - from, |_| None).unwrap().reserve
        };
        assert_eq!(read(&mut partial, 0, 4), Some(CARRIED_FRAME_BYTES_MAX));
        let reserved = futures_lite::future::block_on(budget.reserve(CARRIED_FRAME_BYTES_MAX));
        partial.grant(CARRIED_FRAME_BYTES_MAX, reserved);
        assert_eq!(read(&mut partial, 4, 10_000), None);
        assert_eq!(read(&mut partial, 10_000, LARGE_FRAME_BEGUN_BYTES), Some(large.len()));
    }

    #[test]
    fn a_large_frame_stays_in_the_buffer_of_its_first_read_if_memory_is_free() {
        let budget = FrameBudget::new(LARGE_FRAMES_BYTES_MAX);
        let large = frame(200 << 10, 1);
        let mut partial = Partial::default();
        let mut scratch = ReadBuffer::take(READ_BYTES);
        let first_buffer = scratch.as_ref().as_ptr();
        let mut read = |bytes: &[u8]| {
            partial.space(&mut scratch, false)[..bytes.len()].copy_from_slice(bytes);
            partial.take(&mut scratch, bytes.len(), |total| budget.try_reserve(total)).unwrap()
        };
        assert_eq!(read(&large[..64 << 10]).reserve, None);
        assert_eq!(budget.left.get(), LARGE_FRAMES_BYTES_MAX - large.len());
        let frames = read(&large[64 << 10..]).frames.unwrap();
        assert!(frames == large && frames.as_ptr() == first_buffer);
    }

    #[test]
    fn a_unauthenticated_may_send_empty_frames_but_no_large_ones() {
        let mut partial = Partial::default();
        let mut scratch = ReadBuffer::take(READ_BYTES);
        let mut read = |bytes: &[u8]| {
            partial.space(&mut scratch, true)[..bytes.len()].copy_from_slice(bytes);
            partial.take_from_unauthenticated(&scratch, bytes.len()).map(|cut| cut.frames)
        };
        let sent =
            [frame(0, 0), frame(1, 1), frame(UNAUTHENTICATED_FRAME_BYTES_MAX, 2), frame(0, 0)];
        let bytes = sent.concat();
        let taken: Vec<Bytes> = bytes.chunks(3).filter_map(|chunk| read(chunk).unwrap()).collect();
        assert!(taken == sent);
        let too_large = frame(UNAUTHENTICATED_FRAME_BYTES_MAX + 1, 3);
        assert!(matches!(read(&too_large[..4]), Err(FrameError::TooLong { .. })));
    }

    #[test]
    fn a_frame_larger_than_the_budget_is_read_alone_and_holds_up_no_other_node() {
        use futures_lite::future::{block_on, poll_once};

        let budgets = Budgets::new(&MemorySizes { large_frames: 4 << 20, ..MemorySizes::DEFAULT });
        let reserve = |bytes, is_node| block_on(poll_once(budgets.reserve(bytes, is_node)));
        let largest = reserve(FRAME_BYTES_MAX, false).expect("nothing else is taken");
        assert!(reserve(1 << 20, false).is_none());
        assert!(reserve(1 << 20, true).is_some());
        drop(largest);
        assert!(reserve(1 << 20, false).is_some());
    }

    #[test]
    fn the_budget_serves_in_order_and_survives_who_gives_up() {
        let budget = FrameBudget::new(FRAME_BYTES_MAX + 4);
        let all = futures_lite::future::block_on(budget.reserve(FRAME_BYTES_MAX + 4));
        let waker = std::task::Waker::noop();
        let mut context = std::task::Context::from_waker(waker);
        let mut first = Box::pin(budget.reserve(1000));
        let mut second = Box::pin(budget.reserve(10));
        assert!(first.as_mut().poll(&mut context).is_pending());
        assert!(second.as_mut().poll(&mut context).is_pending());
        assert!(budget.is_contended());
        drop(all);
        assert!(second.as_mut().poll(&mut context).is_pending(), "the first goes first");
        assert!(budget.try_reserve(1).is_none(), "nobody passes those who wait");
        drop(first);
        assert!(second.as_mut().poll(&mut context).is_ready());
        assert!(!budget.is_contended());
    }
}
