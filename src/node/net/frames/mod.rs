//! Cuts the bytes of a client into complete Kafka frames, and holds the part of a frame that is
//! incomplete.
//!
//! There are three ways, depending on the size. A small incomplete part is copied to the front of
//! the next read. Complete frames of a small read are copied, so that they don't keep the whole
//! read buffer alive. A large frame gets its own buffer, and the rest of it is read directly into
//! that. For a leader's large entry, that buffer is the one that the disk writes.
//!
//! - `budgets`: the memory for incomplete frames
//! - `entry`: a leader's large entry while it arrives

mod budgets;
mod entry;

use std::ops::Range;

use bytes::Bytes;

use super::buffers::ReadBuffer;
use entry::EntryFrame;
use hutong_core::shard::peers::wire::lone_entry::frame_before_entry;
use hutong_protocol::kafka::frame::{FrameError, LENGTH_BYTES, frame_at, whole_frames};
use hutong_protocol::limits::{FRAME_BYTES_MAX, UNAUTHENTICATED_FRAME_BYTES_MAX};

pub use budgets::{Budgets, FrameBudget, Reservation};

/// The most bytes in one read.
pub const READ_BYTES: usize = 256 << 10;
/// The most bytes in one read while frames wait for memory.
const READ_BYTES_CONTENDED: usize = 16 << 10;
/// The size of a read that should only bring the first bytes of a leader's large entry.
const READ_BYTES_BEFORE_ENTRY: usize = 2 << 10;
/// After a longer read from another node, large entries are expected.
const READ_BYTES_OF_ENTRIES: usize = 128 << 10;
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
    entry: Option<EntryFrame>,
    /// Whether the frames come from another node, which may send entries.
    pub is_of_node: bool,
    /// Whether that node has lately sent large entries, so that the next one is worth a short read.
    expects_entry: bool,
    reservation: Option<Reservation>,
    /// For how many bytes memory is reserved.
    reserved: usize,
}

/// The result of a read.
#[derive(Debug, Default)]
pub struct CutFrames {
    /// Complete frames, if there are any.
    pub frames: Option<Bytes>,
    /// A complete message with a large entry. There are no other frames then.
    pub entry: Option<EntryFrame>,
    /// The reserved memory of a large frame, to be kept until the core has handled the frame.
    pub paid: Option<Reservation>,
    /// How many bytes must be reserved for the incomplete frame before the next read.
    pub reserve: Option<usize>,
}

impl Partial {
    /// Whether a frame is incomplete.
    pub(crate) fn is_begun(&self) -> bool {
        self.large.is_some() || self.entry.is_some() || !self.carried.is_empty()
    }

    /// Whether reads end at the bounds of large entries, so that a short one is no reason to stop.
    pub(crate) fn reads_entries(&self) -> bool {
        self.expects_entry
    }

    /// The buffer for the next read from the socket: the rest of a large frame, or else `scratch`
    /// behind the bytes of the incomplete small frame.
    pub fn space<'a>(&'a mut self, scratch: &'a mut ReadBuffer, contended: bool) -> &'a mut [u8] {
        if let Some(LargeFrame { buffer, have, total }) = &mut self.large {
            return &mut buffer.memory()[*have..*total];
        }
        if let Some(entry) = &mut self.entry {
            return entry.space();
        }
        let at_most = match (self.expects_entry, contended) {
            (true, _) => READ_BYTES_BEFORE_ENTRY,
            (false, true) => READ_BYTES_CONTENDED,
            (false, false) => READ_BYTES,
        };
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
                return Ok(CutFrames::default());
            }
            let paid = self.reservation.take();
            self.reserved = 0;
            let frames = Some(buffer.into_bytes(total));
            return Ok(CutFrames { frames, paid, ..CutFrames::default() });
        }
        if self.entry.is_some() {
            let Some(entry) = self.entry.take_if(|entry| entry.take(read)) else {
                return Ok(CutFrames::default());
            };
            self.give_back();
            return Ok(CutFrames { entry: Some(entry), ..CutFrames::default() });
        }
        let filled = self.carried.len() + read;
        scratch.memory()[..self.carried.len()].copy_from_slice(&self.carried);
        let (whole, next) = whole_frames(&scratch.as_ref()[..filled], FRAME_BYTES_MAX)?;
        self.carried.clear();
        if whole > 0 {
            self.give_back();
        }
        let begun = &scratch.as_ref()[whole..filled];
        let before_entry = next
            .filter(|total| self.is_of_node && *total > CARRIED_FRAME_BYTES_MAX)
            .and_then(|_| frame_before_entry(begun));
        self.expects_entry = match (&before_entry, self.expects_entry) {
            (Some(_), _) => true,
            (None, true) => read < READ_BYTES_BEFORE_ENTRY,
            (None, false) => self.is_of_node && read > READ_BYTES_OF_ENTRIES,
        };
        let large =
            next.filter(|total| before_entry.is_some() || is_begun_large(*total, begun.len()));
        match large.and_then(|total| Some((total, try_reserve(total)?))) {
            Some((total, reservation)) => {
                match before_entry {
                    Some(frame) => self.entry = Some(EntryFrame::new(frame, begun, total)),
                    None => self.large = Some(LargeFrame::begun_in(scratch, whole..filled, total)),
                }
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
        Ok(CutFrames { frames, reserve: wanted, ..CutFrames::default() })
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
        Ok(CutFrames { frames, ..CutFrames::default() })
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
mod tests;
