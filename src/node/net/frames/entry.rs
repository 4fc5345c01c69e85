//! Receives the entry of a leader's message straight into the buffer that the disk writes.

use bytes::Bytes;

use crate::os::disk_memory::DiskBuffer;
use hutong_core::shard::input::Input;
use hutong_protocol::model::ids::ConnectionId;

/// The frame of a Raft message with one large entry, while it arrives.
#[derive(Debug)]
pub struct EntryFrame {
    /// The bytes in front of the entry.
    frame: Bytes,
    entry: DiskBuffer,
    /// How many bytes of the entry have arrived.
    have: usize,
}

impl EntryFrame {
    /// The message of `total` bytes that has `begun` to arrive. Its entry follows `frame`.
    pub(super) fn new(frame: Bytes, begun: &[u8], total: usize) -> EntryFrame {
        let first = &begun[frame.len()..];
        let mut entry = DiskBuffer::take(total - frame.len());
        entry.bytes_mut()[..first.len()].copy_from_slice(first);
        EntryFrame { frame, entry, have: first.len() }
    }

    /// The place for the rest of the entry.
    pub(super) fn space(&mut self) -> &mut [u8] {
        &mut self.entry.bytes_mut()[self.have..]
    }

    /// Notes that `read` bytes were read into the space. Returns whether the entry is complete.
    pub(super) fn take(&mut self, read: usize) -> bool {
        self.have += read;
        self.space().is_empty()
    }

    /// The complete message, for the core.
    pub fn into_input(self, connection: ConnectionId) -> Input {
        Input::EntryFrame { connection, frame: self.frame, entry: self.entry.into() }
    }
}
