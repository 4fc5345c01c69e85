//! The memory for disk reads and writes. It is aligned and recycled, and lies in huge pages if the
//! system has them.
//!
//! Each thread has its own pool of *arenas*. A buffer takes units of 4 KiB from the first arena
//! that has room, so the last arenas become empty when less memory is needed. When all memory is in
//! use, another arena is added. One small buffer can keep an arena alive, so an arena's idle pages
//! go back to the system one by one. Even so, that buffer keeps a whole huge page. So when the
//! journal cache shrinks, the arenas that are used least *drain*: they get no new buffers, and the
//! cache copies its entries out.
//!
//! Huge pages matter, because the kernel looks up and pins each page of a buffer for each write.
//! They save more than buffers that are registered with io_uring, and don't count as locked memory
//! (`kernel-notes/004-locked-memory.md`).

mod fresh_pages;

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::rc::Rc;
use std::sync::Arc;

use crate::aligned::{AlignedMemory, HUGE_PAGE_BYTES};
use crate::units::Units;
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;

pub use fresh_pages::FreshPages;

/// The size of an arena. A larger buffer gets a mapping of its own.
pub const ARENA_BYTES: usize = 32 << 20;
/// A buffer takes a multiple of this many bytes.
const UNIT_BYTES: usize = ENTRY_ALIGN_BYTES;
const UNITS_PER_PAGE: usize = HUGE_PAGE_BYTES / UNIT_BYTES;
/// The number of huge pages in an arena.
const PAGES: usize = ARENA_BYTES / HUGE_PAGE_BYTES;
/// After how many calls of [`release_idle_memory`] an unused page goes back to the system.
const IDLE_LOOKS: u8 = 10;
/// How many idle huge pages one call of `release_idle_memory` gives back to the system, at most.
/// The shard does nothing else during that call.
const RELEASED_PAGES_MAX: usize = 8;
/// The same limit in bytes, while memory goes back [gradually](release_gradually).
pub const GRADUAL_BYTES_PER_SECOND: usize = 4 << 20;
/// How many huge pages one call of [`release_surplus`] gives back, at most. That takes some
/// milliseconds.
const SURPLUS_PAGES_MAX: usize = 128;
/// The gaps between buffers are assumed to take at most the buffers' memory divided by this number.
const GAPS_DIVISOR: usize = 8;

thread_local! {
    static POOL: RefCell<ArenaPool> = const {
        let arenas = Vec::new();
        RefCell::new(ArenaPool { arenas, reserved: 0, is_gradual: false, last_resort: None })
    };
}

/// The arenas of one thread.
struct ArenaPool {
    arenas: Vec<Rc<Arena>>,
    /// How many arenas the thread expects to need for its journal cache.
    reserved: usize,
    /// See [`release_gradually`].
    is_gradual: bool,
    /// While the journal cache has arenas: an unused mapping, for a buffer that the system refuses
    /// one. It lasts until the cache has noticed the shortage, and has given way.
    last_resort: Option<AlignedMemory>,
}

impl ArenaPool {
    /// How many arenas the pool keeps even if they are unused for a moment: those reserved for the
    /// journal cache, and two for other buffers.
    fn arenas_kept(&self) -> usize {
        if self.reserved == 0 { 0 } else { self.reserved + 2 }
    }

    /// How many huge pages are backed by physical memory.
    fn resident_pages(&self) -> usize {
        self.arenas.iter().map(|arena| arena.resident_pages()).sum()
    }

    /// Removes an arena that has drained. Otherwise removes the last unused arena, unless it is the
    /// only unused one or the pool expects to need it. Returns whether one was removed.
    fn remove_unused(&mut self) -> bool {
        let may_go =
            |arena: &Arena| arena.is_unused() && !(self.is_gradual && arena.resident_pages() > 0);
        let is_drained = |arena: &Rc<Arena>| arena.is_draining.get() && may_go(arena);
        if let Some(at) = self.arenas.iter().position(is_drained) {
            self.arenas.remove(at);
            return true;
        }
        if self.arenas.len() <= self.arenas_kept() {
            return false;
        }
        let mut unused = (0..self.arenas.len()).rev().filter(|at| may_go(&self.arenas[*at]));
        let (Some(last), Some(_)) = (unused.next(), unused.next()) else { return false };
        self.arenas.remove(last);
        true
    }
}

/// An arena: a mapping of memory that is divided into units for buffers.
struct Arena {
    memory: Arc<AlignedMemory>,
    /// The first byte of `memory`. Each use of a buffer needs it.
    start: *mut u8,
    state: RefCell<ArenaState>,
    is_draining: Cell<bool>,
}

struct ArenaState {
    units: Units,
    /// For each huge page, how many more calls of `release_idle_memory` must find it unused before
    /// it goes back to the system. At 0 the page takes no memory.
    looks_left: [u8; PAGES],
}

impl ArenaState {
    /// Whether no buffer has a part of this huge page.
    fn is_free(&self, page: usize) -> bool {
        self.units.are_free(page * UNITS_PER_PAGE..(page + 1) * UNITS_PER_PAGE)
    }
}

impl Arena {
    fn new(memory: AlignedMemory, looks_left: u8) -> Rc<Arena> {
        let units = Units::new(ARENA_BYTES / UNIT_BYTES);
        let state = RefCell::new(ArenaState { units, looks_left: [looks_left; PAGES] });
        let start = memory.as_ptr();
        Rc::new(Arena { memory: Arc::new(memory), start, state, is_draining: Cell::new(false) })
    }

    fn is_unused(&self) -> bool {
        self.state.borrow().units.is_unused()
    }

    fn resident_pages(&self) -> usize {
        self.state.borrow().looks_left.iter().filter(|looks| **looks > 0).count()
    }

    #[inline]
    fn take(self: &Rc<Self>, units: usize, len: usize) -> Option<DiskBuffer> {
        let mut state = self.state.borrow_mut();
        let at = state.units.take(units)?;
        state.looks_left[at / UNITS_PER_PAGE..=(at + units - 1) / UNITS_PER_PAGE].fill(IDLE_LOOKS);
        Some(DiskBuffer { arena: self.clone(), at: at as u32, units: units as u32, len })
    }

    /// Gives a huge page back to the system, if no buffer has a part of it. Returns whether that
    /// has freed memory.
    fn release(&self, state: &mut ArenaState, page: usize) -> bool {
        let frees = state.looks_left[page] > 0 && state.is_free(page);
        if frees {
            // SAFETY: the page is free, so no buffer and no operation has a part of it.
            unsafe { self.memory.release_huge_page(page) };
            state.looks_left[page] = 0;
        }
        frees
    }
}

/// An arena whose pages are already faulted in. One thread prepares it for the pool of another,
/// since the first use of a page can take a millisecond.
pub struct ReadyArena(AlignedMemory);

impl std::fmt::Debug for ReadyArena {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("ReadyArena")
    }
}

impl ReadyArena {
    /// Takes [`ARENA_BYTES`] from the system. `None` if the system refuses them.
    pub fn new() -> Option<ReadyArena> {
        let mut memory = AlignedMemory::try_huge(ARENA_BYTES)?;
        memory.touch();
        Some(ReadyArena(memory))
    }

    /// Adds the arena to this thread's pool.
    pub fn add_to_pool(self) {
        POOL.with_borrow_mut(|pool| {
            pool.arenas.push(Arena::new(self.0, IDLE_LOOKS));
            if pool.last_resort.is_none() {
                pool.last_resort = AlignedMemory::try_huge(ARENA_BYTES);
            }
        });
    }
}

/// Says how many arenas this thread expects to need for its journal cache. They stay in the pool
/// while old entries are freed and new ones take their place.
pub fn reserve_arenas(count: usize) {
    POOL.with_borrow_mut(|pool| pool.reserved = count);
}

/// While this is on, [`release_idle_memory`] and dropped buffers give memory back page by page. The
/// host of a virtual machine may stop the disk while it takes pages back (`kernel-notes/016-*`).
pub fn release_gradually(is_on: bool) {
    POOL.with_borrow_mut(|pool| pool.is_gradual = is_on);
}

/// Marks the arenas as draining that neither the [reserved](reserve_arenas) memory nor the buffers
/// in use need. The owner of a long-lived buffer must then replace it if it
/// [drains](DiskBuffer::is_draining).
pub fn drain_surplus_arenas() {
    POOL.with_borrow(|pool| {
        let in_use = |arena: &Rc<Arena>| arena.state.borrow().units.in_use();
        let bytes = pool.arenas.iter().map(in_use).sum::<usize>() * UNIT_BYTES;
        let kept = (bytes + bytes / GAPS_DIVISOR).div_ceil(ARENA_BYTES).max(pool.arenas_kept());
        let mut arenas = Vec::from_iter(&pool.arenas);
        arenas.sort_by_key(|arena| Reverse(in_use(arena)));
        for (rank, arena) in arenas.into_iter().enumerate() {
            arena.is_draining.set(rank >= kept.max(1));
        }
    });
}

/// Gives some of the free memory beyond the [reserved](reserve_arenas) arenas back to the system,
/// without waiting for it to be idle. Returns whether more may be left.
pub fn release_surplus() -> bool {
    POOL.with_borrow_mut(|pool| {
        let mut released = 0;
        while released < SURPLUS_PAGES_MAX && pool.remove_unused() {
            released += PAGES;
        }
        let mut pages = pool.resident_pages();
        let pages_kept = (pool.reserved + 2) * PAGES;
        let (draining, others): (Vec<_>, Vec<_>) =
            pool.arenas.iter().rev().partition(|arena| arena.is_draining.get());
        for arena in draining.into_iter().chain(others) {
            let state = &mut *arena.state.borrow_mut();
            for page in 0..PAGES {
                if pages > pages_kept && released < SURPLUS_PAGES_MAX && arena.release(state, page)
                {
                    (pages, released) = (pages - 1, released + 1);
                }
            }
        }
        released >= SURPLUS_PAGES_MAX
    })
}

/// Gives the pages of this thread that have long been unused back to the system. It is called once
/// a second. Without it, a shard would keep the most memory that it has ever needed.
pub fn release_idle_memory() {
    let mut released = 0;
    POOL.with_borrow_mut(|pool| {
        // A busy cache keeps its unused pages, so that they are ready when a reader falls behind.
        let pages_kept = if pool.reserved > 1 { pool.arenas_kept() * PAGES } else { 0 };
        let pages_max = match pool.is_gradual {
            true => GRADUAL_BYTES_PER_SECOND / HUGE_PAGE_BYTES,
            false => RELEASED_PAGES_MAX,
        };
        let released_max = pages_max.min(pool.resident_pages().saturating_sub(pages_kept));
        for arena in &pool.arenas {
            let state = &mut *arena.state.borrow_mut();
            for page in 0..PAGES {
                match state.looks_left[page] {
                    0 => {}
                    _ if !state.is_free(page) => state.looks_left[page] = IDLE_LOOKS,
                    1 if released == released_max => {}
                    1 => released += usize::from(arena.release(state, page)),
                    _ => state.looks_left[page] -= 1,
                }
            }
        }
        pool.remove_unused();
    });
}

/// Aligned memory, which belongs to the thread that took it.
pub struct DiskBuffer {
    arena: Rc<Arena>,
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
        if bytes > ARENA_BYTES {
            return DiskBuffer::of_its_own(bytes);
        }
        let units = bytes.div_ceil(UNIT_BYTES).max(1);
        POOL.with_borrow_mut(|ArenaPool { arenas, last_resort, .. }| {
            let take_from = |is_draining: bool| {
                let mut chosen =
                    arenas.iter().filter(|arena| arena.is_draining.get() == is_draining);
                chosen.find_map(|arena| arena.take(units, bytes))
            };
            if let Some(buffer) = take_from(false) {
                return buffer;
            }
            // Only a draining arena has room, so it is needed after all and stops draining.
            if let Some(buffer) = take_from(true) {
                buffer.arena.is_draining.set(false);
                return buffer;
            }
            let memory = AlignedMemory::try_huge(ARENA_BYTES).or_else(|| last_resort.take());
            let arena = Arena::new(memory.expect("the system has no memory"), 0);
            arenas.push(arena.clone());
            arena.take(units, bytes).expect("a new arena holds one buffer of any size")
        })
    }

    /// A buffer that is larger than an arena, in a mapping of its own.
    fn of_its_own(bytes: usize) -> DiskBuffer {
        let arena = Arena::new(AlignedMemory::huge(bytes.next_multiple_of(UNIT_BYTES)), 0);
        // The arena is used only for this buffer, and is dropped with it.
        DiskBuffer { arena, at: 0, units: 0, len: bytes }
    }

    #[inline]
    fn start(&self) -> *mut u8 {
        // SAFETY: the buffer's units are within the arena.
        unsafe { self.arena.start.add(self.at as usize * UNIT_BYTES) }
    }

    /// The content.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the units are this buffer's alone, and anonymous memory begins as zeros.
        unsafe { std::slice::from_raw_parts(self.start(), self.len) }
    }

    /// The content, to be changed.
    #[inline]
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `bytes`, and it is borrowed for as long.
        unsafe { std::slice::from_raw_parts_mut(self.start(), self.len) }
    }

    /// Whether the buffer lies in a draining arena, and so keeps that arena from going back to the
    /// system.
    pub fn is_draining(&self) -> bool {
        self.arena.is_draining.get()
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
        let at = self.at as usize;
        self.arena.state.borrow_mut().units.give_back(at..at + self.units as usize);
        if self.arena.is_unused() {
            let _ =
                POOL.try_with(|pool| pool.try_borrow_mut().map(|mut pool| pool.remove_unused()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own_thread<T: Send + 'static>(test: impl FnOnce() -> T + Send + 'static) -> T {
        std::thread::spawn(test).join().unwrap()
    }

    fn arenas() -> usize {
        POOL.with_borrow(|pool| pool.arenas.len())
    }

    /// How many bytes of the pool are backed by physical memory.
    fn resident_bytes() -> usize {
        POOL.with_borrow(ArenaPool::resident_pages) * HUGE_PAGE_BYTES
    }

    #[test]
    fn a_cache_of_any_sizes_wastes_little_and_gives_its_memory_back_when_it_shrinks() {
        const CACHE_BYTES: usize = 1 << 30;
        for (least, spread) in [(300 << 10, 1), (33 << 10, 64 << 10), (4 << 10, 4 << 20)] {
            own_thread(move || {
                reserve_arenas(CACHE_BYTES / ARENA_BYTES);
                let mut cache = std::collections::VecDeque::new();
                let mut bytes = 0;
                let mut write = |limit: usize, total: usize| {
                    let sizes = (1_usize..).map(|nth| least + nth * 2_654_435_761 % spread);
                    for size in sizes.take(total / (least + spread / 2)) {
                        cache.push_back(DiskBuffer::take(size));
                        bytes += size.next_multiple_of(UNIT_BYTES);
                        while bytes > limit {
                            bytes -= cache.pop_front().unwrap().units as usize * UNIT_BYTES;
                        }
                    }
                };
                write(CACHE_BYTES, 4 * CACHE_BYTES);
                assert!(resident_bytes() < CACHE_BYTES / 8 * 9, "{}", resident_bytes());
                reserve_arenas(CACHE_BYTES / 4 / ARENA_BYTES);
                write(CACHE_BYTES / 4, 16 << 20);
                while release_surplus() {}
                assert!(resident_bytes() < CACHE_BYTES / 2, "{}", resident_bytes());
            });
        }
    }

    #[test]
    fn small_buffers_that_are_replaced_when_their_arenas_drain_keep_no_pages() {
        own_thread(|| {
            // Each pair fills 1 MiB exactly. Otherwise the small buffers would gather in the gaps,
            // instead of spreading over all pages.
            let pair = |_| (DiskBuffer::take(4096), DiskBuffer::take((1 << 20) - 4096));
            let pairs = (0..500).map(pair);
            let (mut small, large): (Vec<_>, Vec<_>) = pairs.unzip();
            drop(large);
            while release_surplus() {}
            assert!(resident_bytes() > 500 << 19, "{}", resident_bytes());
            drain_surplus_arenas();
            for buffer in small.iter_mut().filter(|buffer| buffer.is_draining()) {
                *buffer = DiskBuffer::take(4096);
            }
            assert_eq!(arenas(), 1);
        });
    }

    #[test]
    fn a_draining_arena_is_used_again_before_a_new_one_is_made() {
        own_thread(|| {
            let pairs = [(); 2].map(|()| [4096, ARENA_BYTES - 4096].map(DiskBuffer::take));
            let small = pairs.map(|[small, _]| small);
            drain_surplus_arenas();
            assert_eq!(small.each_ref().map(DiskBuffer::is_draining), [false, true]);
            let _large = [(); 2].map(|()| DiskBuffer::take(ARENA_BYTES - 4096));
            assert_eq!((arenas(), small[1].is_draining()), (2, false));
        });
    }

    #[test]
    fn an_arena_from_another_thread_is_used_and_stays_while_it_is_reserved() {
        let ready = [(); 3].map(|()| ReadyArena::new().unwrap());
        own_thread(|| {
            reserve_arenas(3);
            ready.into_iter().for_each(ReadyArena::add_to_pool);
            drop([(); 3].map(|()| DiskBuffer::take(ARENA_BYTES)));
            assert!(!release_surplus());
            assert_eq!((arenas(), resident_bytes()), (3, 3 * ARENA_BYTES));
            reserve_arenas(0);
            assert!(!release_surplus());
            assert_eq!(arenas(), 1);
        });
    }

    #[test]
    fn arenas_are_added_and_removed_as_they_are_needed() {
        own_thread(|| {
            let buffers: Vec<DiskBuffer> = (0..9).map(|_| DiskBuffer::take(8 << 20)).collect();
            assert_eq!(arenas(), 3);
            drop(buffers);
            assert_eq!(arenas(), 1, "one is kept");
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
            let kept = [filled(4096), filled((4 << 20) - 4096)];
            for (looks, byte) in [(IDLE_LOOKS - 1, 7), (IDLE_LOOKS, 0)] {
                drop(filled(8 << 20));
                (0..looks).for_each(|_| release_idle_memory());
                assert!(is_all(&DiskBuffer::take(8 << 20), byte), "after {looks} looks");
            }
            assert!(kept.iter().all(|buffer| is_all(buffer, 7)));
        });
    }

    #[test]
    fn a_gradual_release_frees_two_pages_a_second_until_it_is_turned_off() {
        own_thread(|| {
            release_gradually(true);
            let buffers = [(); 6].map(|()| DiskBuffer::take(ARENA_BYTES));
            drop(buffers);
            drain_surplus_arenas();
            (1..IDLE_LOOKS).for_each(|_| release_idle_memory());
            for seconds in 0..PAGES {
                assert_eq!(resident_bytes(), 6 * ARENA_BYTES - seconds * (4 << 20));
                release_idle_memory();
            }
            assert_eq!(arenas(), 5, "an arena goes once it has no pages");
            release_gradually(false);
            assert!(!release_surplus());
            assert_eq!(arenas(), 1);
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
