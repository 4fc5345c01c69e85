//! The aligned buffer that everything in a journal is written from and read into.

use std::rc::Rc;

use hutong_memory::disk_memory::DiskBuffer;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

/// An aligned buffer that is shared by handle. A clone copies no bytes.
#[derive(Clone, Debug)]
pub struct Buffer(Rc<DiskBuffer>);

impl Buffer {
    /// A buffer of `bytes` bytes, whose content `fill` writes. A buffer that goes to a disk must
    /// have a multiple of [`ENTRY_ALIGN_BYTES`].
    ///
    /// The memory is recycled and may hold anything at first, so `fill` must write all of it.
    pub fn build(bytes: usize, fill: impl FnOnce(&mut [u8])) -> Buffer {
        let mut buffer = DiskBuffer::take(bytes);
        fill(buffer.bytes_mut());
        Buffer::from(buffer)
    }

    /// A buffer with a copy of these bytes.
    pub fn copy_of(bytes: &[u8]) -> Buffer {
        Buffer::build(bytes.len(), |into| into.copy_from_slice(bytes))
    }

    /// The content of the buffer.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    /// The content of a buffer that is filled bit by bit.
    ///
    /// # Panics
    /// If the buffer has another handle.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        Rc::get_mut(&mut self.0).expect("the page has no other handle").bytes_mut()
    }

    /// Whether the buffer lies in an arena that the shard must give back. A copy of the buffer
    /// would lie elsewhere.
    pub(super) fn is_draining(&self) -> bool {
        self.0.is_draining()
    }

    /// The buffer's memory, for a write to the disk.
    pub fn into_buffer(self) -> Rc<DiskBuffer> {
        self.0
    }
}

impl From<DiskBuffer> for Buffer {
    fn from(buffer: DiskBuffer) -> Buffer {
        Buffer(Rc::new(buffer))
    }
}

impl PartialEq for Buffer {
    fn eq(&self, other: &Buffer) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for Buffer {}

/// Rounds `bytes` up to whole alignment units.
pub fn align_up(bytes: usize) -> usize {
    bytes.next_multiple_of(ENTRY_ALIGN_BYTES)
}
