//! Zeroed memory that is aligned for O_DIRECT.

use std::ffi::c_void;
use std::num::NonZero;
use std::ptr::NonNull;

use nix::sys::mman::{MapFlags, MmapAdvise, ProtFlags, madvise, mmap_anonymous, munmap};

use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

/// The size of a huge page.
pub(crate) const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Zeroed memory that is aligned for O_DIRECT.
pub struct AlignedMemory {
    mapping: NonNull<c_void>,
    mapped: NonZero<usize>,
    start: *mut u8,
    bytes: usize,
}

// SAFETY: the mapping belongs to this value alone, and safe code needs `&mut self` to change it.
unsafe impl Send for AlignedMemory {}
unsafe impl Sync for AlignedMemory {}

impl AlignedMemory {
    /// Maps `bytes` zero bytes of memory. The number must be a multiple of O_DIRECT's alignment.
    pub fn zeroed(bytes: usize) -> AlignedMemory {
        AlignedMemory::map(bytes, ENTRY_ALIGN_BYTES).expect("the system has no memory")
    }

    /// Maps zeroed memory in huge pages, if the system has them. It takes at least 2 MiB once it is
    /// used, but a disk may move it several times as fast (`kernel-notes/011-*`).
    pub fn huge(bytes: usize) -> AlignedMemory {
        AlignedMemory::try_huge(bytes).expect("the system has no memory")
    }

    /// Like [`AlignedMemory::huge`], but returns `None` if the system refuses the memory.
    pub(crate) fn try_huge(bytes: usize) -> Option<AlignedMemory> {
        let memory = AlignedMemory::map(bytes, HUGE_PAGE_BYTES)?;
        // SAFETY: the advice changes no content. A system without huge pages refuses it.
        let _ = unsafe { madvise(memory.mapping, memory.mapped.get(), MmapAdvise::MADV_HUGEPAGE) };
        Some(memory)
    }

    fn map(bytes: usize, page: usize) -> Option<AlignedMemory> {
        assert!(bytes.is_multiple_of(ENTRY_ALIGN_BYTES), "O_DIRECT moves whole blocks");
        let mapped = NonZero::new(bytes.next_multiple_of(page) + page).expect("a page has bytes");
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        let flags = MapFlags::MAP_PRIVATE;
        // SAFETY: a new mapping at an address of the kernel's choice touches nothing that is there.
        let mapping = unsafe { mmap_anonymous(None, mapped, access, flags) }.ok()?;
        let start = mapping.as_ptr().cast::<u8>().map_addr(|at| at.next_multiple_of(page));
        Some(AlignedMemory { mapping, mapped, start, bytes })
    }

    /// Makes the kernel provide all pages now, so that the first use of the memory doesn't wait.
    ///
    /// Each page is written. A single system call for all of them would hold the lock of the
    /// process's address space, and other threads could wait for that.
    pub(crate) fn touch(&mut self) {
        for index in 0..self.bytes / HUGE_PAGE_BYTES {
            // SAFETY: the memory is borrowed exclusively.
            unsafe { self.touch_huge_page(index) };
        }
    }

    /// Like `touch`, for the huge page with this index. Its content is lost.
    ///
    /// # Safety
    /// Nothing may use that page meanwhile.
    pub(crate) unsafe fn touch_huge_page(&self, index: usize) {
        let page = self.huge_page(index).cast::<u8>();
        for at in (0..HUGE_PAGE_BYTES).step_by(ENTRY_ALIGN_BYTES) {
            // SAFETY: the byte lies within the page, which the caller has for itself.
            unsafe { page.add(at).write_volatile(0) };
        }
    }

    fn huge_page(&self, index: usize) -> NonNull<c_void> {
        assert!((index + 1) * HUGE_PAGE_BYTES <= self.bytes, "the page is part of the memory");
        let page = NonNull::new(self.start.wrapping_add(index * HUGE_PAGE_BYTES).cast());
        page.expect("a mapping has an address")
    }

    /// A pointer to the memory's first byte, for an owner that hands out parts of the memory and
    /// never borrows all of it.
    #[inline]
    pub fn as_ptr(&self) -> *mut u8 {
        self.start
    }

    /// Gives the huge page with this index back to the system. It reads as zeros afterwards.
    ///
    /// # Safety
    /// Nothing may use that page meanwhile.
    pub(crate) unsafe fn release_huge_page(&self, index: usize) {
        let page = self.huge_page(index);
        // SAFETY: the huge page lies within the mapping, and the caller has no use for its content.
        let _ = unsafe { madvise(page, HUGE_PAGE_BYTES, MmapAdvise::MADV_DONTNEED) };
    }

    /// The bytes of the aligned memory.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: these bytes lie within the mapping, and anonymous memory begins as zeros.
        unsafe { std::slice::from_raw_parts(self.start, self.bytes) }
    }

    /// The bytes of the aligned memory, to be changed.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: these bytes lie within the mapping and are initialized, and `&mut self` makes the
        // borrow exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.start, self.bytes) }
    }
}

impl Drop for AlignedMemory {
    fn drop(&mut self) {
        // SAFETY: the memory was mapped with this length, and nothing borrows it any more.
        let _ = unsafe { munmap(self.mapping, self.mapped.get()) };
    }
}
