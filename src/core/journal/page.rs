//! The aligned buffer that everything in a journal is written from and read into.

use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

/// An aligned buffer that is shared by handle and never copied.
///
/// A node uses disk buffers, and the simulator plain memory. It is the only type parameter of
/// the core.
pub trait Page: Clone + 'static {
    /// A page of `bytes` bytes, which must be a multiple of [`ENTRY_ALIGN_BYTES`]. `fill` writes
    /// the content.
    ///
    /// The slice may hold anything at first, so `fill` must write all of it.
    fn build(bytes: usize, fill: impl FnOnce(&mut [u8])) -> Self;

    /// The content of the page.
    fn bytes(&self) -> &[u8];

    /// The content of a page that is filled bit by bit.
    ///
    /// # Panics
    /// If it has another handle.
    fn bytes_mut(&mut self) -> &mut [u8];
}

/// Rounds `bytes` up to whole alignment units.
pub fn align_up(bytes: usize) -> usize {
    bytes.next_multiple_of(ENTRY_ALIGN_BYTES)
}

/// A page in plain memory, for tests and the simulator. It isn't aligned, so it never goes to a
/// disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryPage(std::rc::Rc<[u8]>);

impl Page for MemoryPage {
    fn build(bytes: usize, fill: impl FnOnce(&mut [u8])) -> Self {
        let mut memory: std::rc::Rc<[u8]> = std::iter::repeat_n(0, bytes).collect();
        fill(std::rc::Rc::get_mut(&mut memory).expect("nobody else has it"));
        MemoryPage(memory)
    }

    fn bytes(&self) -> &[u8] {
        &self.0
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        std::rc::Rc::get_mut(&mut self.0).expect("nobody else has it")
    }
}

impl From<Vec<u8>> for MemoryPage {
    fn from(bytes: Vec<u8>) -> Self {
        MemoryPage(bytes.into())
    }
}
