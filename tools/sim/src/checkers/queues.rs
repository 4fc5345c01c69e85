//! Checks that each queue keeps its bound.

use hutong_core::shard::Shard;
use hutong_protocol::limits::{
    FRAME_BYTES_MAX, JOURNAL_WRITES_IN_FLIGHT_MAX, PENDING_RESPONSES_MAX, REQUEST_QUEUE_BYTES_MAX,
};

/// How many requests may exceed the bound, because entries stay in the cache until they are
/// applied.
const REQUESTS_BEYOND: usize = 1 << 16;

/// Checks a shard after a turn.
///
/// # Errors
/// The queue that is too long.
pub fn turned(shard: &Shard) -> Result<(), String> {
    let groups = shard.groups();
    let queued = groups.queued_bytes();
    // The bound is checked before a frame is accepted, so it can be exceeded by one frame.
    if queued >= REQUEST_QUEUE_BYTES_MAX + FRAME_BYTES_MAX {
        return Err(format!("queues: {queued} bytes wait for the writer"));
    }
    let waiting = groups.waiting_requests();
    if waiting > PENDING_RESPONSES_MAX + REQUESTS_BEYOND {
        return Err(format!("queues: {waiting} requests wait"));
    }
    for group in groups.iter() {
        let out = group.log.journal.writes_in_flight();
        if out > JOURNAL_WRITES_IN_FLIGHT_MAX {
            return Err(format!("queues: group {} has {out} writes in flight", group.log.id));
        }
    }
    Ok(())
}
