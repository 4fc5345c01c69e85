//! Finds the entry in the frame of a Raft message, before the whole frame has arrived.
//!
//! A leader sends an entry as it lies in its journal. So a follower's driver can receive it
//! straight into the buffer that the disk writes.

use bytes::Bytes;

use crate::journal::format::entry_bytes_at;
use crate::shard::peers::wire::Request;
use hutong_protocol::duplex::{FrameKind, Frames};
use hutong_protocol::kafka::frame::LENGTH_BYTES;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

/// If `begun` are the first bytes of a frame whose Raft message has exactly one entry, returns the
/// bytes in front of that entry. Their length field is shortened, so that they are a frame by
/// themselves. `None` for any other frame, or if too few bytes have arrived to tell.
pub fn frame_before_entry(begun: &[u8]) -> Option<Bytes> {
    let total = LENGTH_BYTES + u32::from_be_bytes(*begun.first_chunk()?) as usize;
    // An entry has whole blocks, and the message in front of it has less than one.
    let (before, entry) = begun.split_at_checked(total % ENTRY_ALIGN_BYTES)?;
    if entry_bytes_at(entry)? != total - before.len() {
        return None;
    }
    let body = before.get(LENGTH_BYTES..)?;
    let shortened = [&(body.len() as u32).to_be_bytes(), body].concat();
    let frame = Frames::new(&shortened, body.len()).cut().ok()??;
    let is_raft = frame.kind == FrameKind::Request
        && matches!(Request::decode(frame.payload), Ok(Request::Raft { .. }));
    is_raft.then(|| shortened.into())
}
