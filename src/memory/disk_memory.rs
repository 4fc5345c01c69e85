//! The memory for disk reads and writes. It is aligned and recycled, and lies in huge pages if the
//! system has them.
//!
//! Each thread has its own. Blocks have sizes of 4 KiB times a power of two. A block is split off a
//! larger one, and merged with its neighbour when both are free (a buddy allocator). A buffer only
//! keeps the part of its block that it needs. When all memory is in use, another region is added.
//! One small buffer can keep a region, so its idle pages go back to the system one by one.
//!
//! Huge pages matter, because the kernel finds and holds each page of a buffer for each write. They
//! gain more than buffers that are registered with io_uring, and don't count as locked memory
//! (`kernel-notes/004-locked-memory.md`).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use crate::aligned::{AlignedMemory, HUGE_PAGE_BYTES};
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

/// The size of the smallest block.
const UNIT_BYTES: usize = ENTRY_ALIGN_BYTES;
/// How often the smallest size can be doubled: up to 32 MiB. A larger buffer gets a region of its
/// own.
const ORDER_MAX: usize = 13;
const BLOCK_UNITS_MAX: usize = 1 << ORDER_MAX;
const BLOCK_BYTES_MAX: usize = UNIT_BYTES * BLOCK_UNITS_MAX;
/// The size of a huge page as an order of the buddy allocator: 4 KiB times two to this power.
/// `PAGES` is the number of huge pages in one of the allocator's regions.
const PAGE_ORDER: usize = (HUGE_PAGE_BYTES / UNIT_BYTES).ilog2() as usize;
const PAGES: usize = BLOCK_BYTES_MAX / HUGE_PAGE_BYTES;
/// After how many calls of [`release_idle_memory`] an unused page goes back to the system.
const IDLE_LOOKS: u8 = 10;
/// How many idle huge pages one call of `release_idle_memory` gives back to the system, at most.
/// The shard does nothing else during that call.
const RELEASED_PAGES_MAX: usize = 8;

thread_local! {
    /// The regions of this thread.
    static REGIONS: RefCell<Vec<Rc<Region>>> = const { RefCell::new(Vec::new()) };
}

/// The free blocks of a region by size. Each block is listed by its first unit.
struct Blocks {
    free: [BTreeSet<u32>; ORDER_MAX + 1],
    /// How many units belong to buffers.
    in_use: u32,
    /// For each huge page, how many more calls of `release_idle_memory` must find it unused before
    /// it goes back to the system. At 0 the page takes no memory.
    looks_left: [u8; PAGES],
}

impl Blocks {
    fn new(units: usize) -> Blocks {
        let mut blocks = Blocks { free: Default::default(), in_use: 0, looks_left: [0; PAGES] };
        let mut at = 0;
        for order in (0..=ORDER_MAX).rev() {
            while at + (1 << order) <= units {
                blocks.free[order].insert(at as u32);
                at += 1 << order;
            }
        }
        blocks
    }

    /// Takes this many units in a row.
    fn take(&mut self, units: u32) -> Option<u32> {
        let order = units.next_power_of_two().trailing_zeros() as usize;
        let from = (order..=ORDER_MAX).find(|order| !self.free[*order].is_empty())?;
        let at = self.free[from].pop_first()?;
        // Each time a block is split, its second half becomes free.
        for half in order..from {
            self.free[half].insert(at + (1 << half));
        }
        self.in_use += 1 << order;
        self.give_back(at + units, (1 << order) - units);
        Some(at)
    }

    fn give_back(&mut self, mut at: u32, mut units: u32) {
        self.in_use -= units;
        while units > 0 {
            // The largest block that begins here.
            let order = at.trailing_zeros().min(units.ilog2());
            self.add_free(at, order as usize);
            at += 1 << order;
            units -= 1 << order;
        }
    }

    /// Notes that `units` times 4 KiB, from the unit `at` on, are in use. Their huge pages then
    /// begin a new wait before they may go back to the system.
    fn touch(&mut self, at: u32, units: u32) {
        let (first, last) = (at >> PAGE_ORDER, (at + units - 1) >> PAGE_ORDER);
        self.looks_left[first as usize..=last as usize].fill(IDLE_LOOKS);
    }

    /// Whether no buffer has a part of this huge page.
    fn is_free(&self, page: usize) -> bool {
        let at = (page << PAGE_ORDER) as u32;
        (PAGE_ORDER..=ORDER_MAX).any(|order| self.free[order].contains(&(at >> order << order)))
    }

    fn add_free(&mut self, mut at: u32, mut order: usize) {
        while order < ORDER_MAX && self.free[order].remove(&(at ^ (1 << order))) {
            at &= !(1 << order);
            order += 1;
        }
        self.free[order].insert(at);
    }
}

/// A range of memory that is divided into blocks.
struct Region {
    memory: AlignedMemory,
    blocks: RefCell<Blocks>,
}

impl Region {
    fn new(bytes: usize) -> Rc<Region> {
        let units = bytes.div_ceil(UNIT_BYTES);
        let memory = AlignedMemory::huge(units * UNIT_BYTES);
        Rc::new(Region { memory, blocks: RefCell::new(Blocks::new(units)) })
    }

    fn take(self: &Rc<Self>, units: u32, len: usize) -> Option<DiskBuffer> {
        let mut blocks = self.blocks.borrow_mut();
        let at = blocks.take(units)?;
        blocks.touch(at, units);
        Some(DiskBuffer { region: self.clone(), at, units, len })
    }
}

/// Gives the pages of this thread that have long been unused back to the system. It is called once
/// a second. Without it, a shard would keep the most memory that it has ever needed.
pub fn release_idle_memory() {
    let mut released = 0;
    REGIONS.with_borrow(|regions| {
        for region in regions {
            let blocks = &mut *region.blocks.borrow_mut();
            for page in 0..PAGES {
                match blocks.looks_left[page] {
                    0 => {}
                    _ if !blocks.is_free(page) => blocks.looks_left[page] = IDLE_LOOKS,
                    1 if released == RELEASED_PAGES_MAX => {}
                    1 => {
                        // SAFETY: the page is free, so no buffer and no operation has a part of it.
                        unsafe { region.memory.release_huge_page(page) };
                        (blocks.looks_left[page], released) = (0, released + 1);
                    }
                    _ => blocks.looks_left[page] -= 1,
                }
            }
        }
    });
}

/// Aligned memory, which belongs to the thread that took it.
pub struct DiskBuffer {
    region: Rc<Region>,
    at: u32,
    units: u32,
    len: usize,
}

impl std::fmt::Debug for DiskBuffer {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "DiskBuffer of {} bytes", self.len)
    }
}

impl DiskBuffer {
    /// A buffer of this many bytes. It may still contain bytes from an earlier use.
    ///
    /// # Panics
    /// If the system has no memory.
    pub fn take(bytes: usize) -> DiskBuffer {
        if bytes > BLOCK_BYTES_MAX {
            return DiskBuffer::of_its_own(bytes);
        }
        let units = bytes.div_ceil(UNIT_BYTES).max(1) as u32;
        REGIONS.with_borrow_mut(|regions| {
            if let Some(buffer) = regions.iter().find_map(|region| region.take(units, bytes)) {
                return buffer;
            }
            let region = Region::new(BLOCK_BYTES_MAX);
            regions.push(region.clone());
            region.take(units, bytes).expect("a new region holds one block of any size")
        })
    }

    /// A buffer that is larger than any block.
    fn of_its_own(bytes: usize) -> DiskBuffer {
        let region = Region::new(bytes);
        // The region is used only for this buffer, and is dropped with it.
        DiskBuffer { region, at: 0, units: 0, len: bytes }
    }

    #[inline]
    fn start(&self) -> *mut u8 {
        // SAFETY: the block is within the region.
        unsafe { self.region.memory.as_ptr().add(self.at as usize * UNIT_BYTES) }
    }

    /// The content.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the block is this buffer's alone, and anonymous memory begins as zeros.
        unsafe { std::slice::from_raw_parts(self.start(), self.len) }
    }

    /// The content, to be changed.
    #[inline]
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `bytes`, and it is borrowed for as long.
        unsafe { std::slice::from_raw_parts_mut(self.start(), self.len) }
    }

    /// Keeps the first `len` bytes.
    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }
}

impl Drop for DiskBuffer {
    fn drop(&mut self) {
        if self.units == 0 {
            return;
        }
        let mut blocks = self.region.blocks.borrow_mut();
        blocks.give_back(self.at, self.units);
        if blocks.in_use > 0 {
            return;
        }
        drop(blocks);
        // An unused region is removed, unless it is the only unused one.
        let _ = REGIONS.try_with(|regions| {
            let Ok(mut regions) = regions.try_borrow_mut() else { return };
            let unused = |region: &Rc<Region>| region.blocks.borrow().in_use == 0;
            if regions.iter().filter(|region| unused(region)).count() > 1 {
                regions.retain(|region| !Rc::ptr_eq(region, &self.region));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn own_thread<T: Send + 'static>(test: impl FnOnce() -> T + Send + 'static) -> T {
        std::thread::spawn(test).join().unwrap()
    }

    proptest! {
        #[test]
        fn no_block_is_given_out_twice_and_all_come_back(
            units in 1..20_000usize,
            steps in prop::collection::vec(
                (1..600u32, any::<prop::sample::Index>(), any::<bool>()), 1..200),
        ) {
            let mut blocks = Blocks::new(units);
            let whole = blocks.free.clone();
            let mut taken: Vec<(u32, u32)> = Vec::new();
            for (wanted, which, gives_back) in steps {
                if gives_back && !taken.is_empty() {
                    let (at, count) = taken.swap_remove(which.index(taken.len()));
                    blocks.give_back(at, count);
                } else if let Some(at) = blocks.take(wanted) {
                    prop_assert!((at + wanted) as usize <= units);
                    for (other, count) in &taken {
                        prop_assert!(at + wanted <= *other || other + count <= at);
                    }
                    taken.push((at, wanted));
                }
                prop_assert_eq!(blocks.in_use, taken.iter().map(|(_, count)| count).sum::<u32>());
            }
            for (at, count) in taken {
                blocks.give_back(at, count);
            }
            prop_assert_eq!(blocks.in_use, 0);
            prop_assert_eq!(blocks.free, whole);
        }
    }

    #[test]
    fn regions_are_added_and_removed_as_they_are_needed() {
        own_thread(|| {
            let buffers: Vec<DiskBuffer> = (0..9).map(|_| DiskBuffer::take(8 << 20)).collect();
            assert_eq!(REGIONS.with_borrow(Vec::len), 3);
            drop(buffers);
            assert_eq!(REGIONS.with_borrow(Vec::len), 1, "one is kept");
        });
    }

    #[test]
    fn idle_pages_go_back_to_the_system_and_those_of_buffers_stay() {
        own_thread(|| {
            let filled = |bytes| {
                let mut buffer = DiskBuffer::take(bytes);
                buffer.bytes_mut().fill(7);
                buffer
            };
            let is_all =
                |buffer: &DiskBuffer, byte| buffer.bytes().iter().all(|found| *found == byte);
            let kept = [filled(4096), filled(3 << 20)];
            for (looks, byte) in [(IDLE_LOOKS - 1, 7), (IDLE_LOOKS, 0)] {
                drop(filled(8 << 20));
                (0..looks).for_each(|_| release_idle_memory());
                assert!(is_all(&DiskBuffer::take(8 << 20), byte), "after {looks} looks");
            }
            assert!(kept.iter().all(|buffer| is_all(buffer, 7)));
        });
    }

    #[test]
    fn buffers_are_aligned_and_keep_what_is_written() {
        own_thread(|| {
            let mut buffers: Vec<DiskBuffer> =
                [1, 4096, 5000, 1 << 20, 40 << 20].into_iter().map(DiskBuffer::take).collect();
            for (nth, buffer) in buffers.iter_mut().enumerate() {
                assert!(buffer.bytes().as_ptr().addr().is_multiple_of(UNIT_BYTES));
                buffer.bytes_mut().fill(nth as u8 + 1);
            }
            for (nth, buffer) in buffers.iter().enumerate() {
                assert!(buffer.bytes().iter().all(|byte| *byte == nth as u8 + 1));
            }
            buffers[1].truncate(10);
            assert_eq!(buffers[1].bytes().len(), 10);
        });
    }
}
