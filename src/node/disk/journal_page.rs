//! The page of the real journal, in aligned memory that the disk reads and writes.

use std::rc::Rc;

use crate::os::disk_memory::DiskBuffer;
use hutong_core::journal::page::Page;

/// A page that the core has built, or that was read from disk. Cloning it only copies a handle.
#[derive(Clone, Debug)]
pub struct JournalPage(pub Rc<DiskBuffer>);

impl Page for JournalPage {
    fn build(bytes: usize, fill: impl FnOnce(&mut [u8])) -> Self {
        let mut buffer = DiskBuffer::take(bytes);
        fill(buffer.bytes_mut());
        JournalPage(Rc::new(buffer))
    }

    fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        Rc::get_mut(&mut self.0).expect("nobody else has it").bytes_mut()
    }
}
