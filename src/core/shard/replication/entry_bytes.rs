//! The bytes of the entries that have come with a leader's message.

use std::ops::Range;

use bytes::Bytes;

use crate::journal::buffer::Buffer;

/// Entries byte for byte as they lie in the leader's journal.
#[derive(Debug)]
pub(crate) enum EntryBytes {
    /// They lie among other received frames.
    InFrame(Bytes),
    /// The driver has received them into a buffer that the journal can keep.
    InBuffer(Buffer),
}

impl EntryBytes {
    pub fn bytes(&self) -> &[u8] {
        match self {
            EntryBytes::InFrame(bytes) => bytes,
            EntryBytes::InBuffer(buffer) => buffer.bytes(),
        }
    }

    /// The bytes of one entry. A buffer holds only one, so it has no smaller part.
    pub fn part(&self, range: Range<usize>) -> Option<EntryBytes> {
        match self {
            EntryBytes::InFrame(bytes) => {
                (range.end <= bytes.len()).then(|| EntryBytes::InFrame(bytes.slice(range)))
            }
            EntryBytes::InBuffer(buffer) => {
                (range == (0..buffer.bytes().len())).then(|| EntryBytes::InBuffer(buffer.clone()))
            }
        }
    }

    /// The bytes in a buffer for the disk.
    pub fn into_buffer(self) -> Buffer {
        match self {
            EntryBytes::InFrame(bytes) => Buffer::copy_of(&bytes),
            EntryBytes::InBuffer(buffer) => buffer,
        }
    }
}
