//! Lets another thread fault in the pages that a thread's next buffers will take.
//!
//! The first use of a huge page waits until the kernel has zeroed it. In a virtual machine the host
//! may have to provide it first, which takes many milliseconds (`kernel-notes/016-*`).

use std::sync::Arc;

use super::{ARENA_BYTES, Arena, IDLE_LOOKS, PAGES, POOL, UNITS_PER_PAGE};
use crate::aligned::{AlignedMemory, HUGE_PAGE_BYTES};

/// Huge pages of a thread's pool that take no memory yet. No buffer gets them until they return.
pub struct FreshPages(Vec<FreshPage>);

struct FreshPage {
    arena: Arc<AlignedMemory>,
    index: usize,
}

impl std::fmt::Debug for FreshPages {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} FreshPages", self.0.len())
    }
}

impl FreshPages {
    /// Looks at the free pages that this thread's next `bytes` bytes of buffers would take. Those
    /// that have memory keep it for a while. Any others are taken out of the pool.
    pub fn take(bytes: usize) -> Option<FreshPages> {
        let mut wanted = bytes.div_ceil(HUGE_PAGE_BYTES);
        let mut fresh = Vec::new();
        POOL.with_borrow_mut(|pool| {
            for arena in pool.arenas.iter().filter(|arena| !arena.is_draining.get()) {
                arena.take_fresh(&mut wanted, &mut fresh);
            }
            if wanted > 0
                && let Some(memory) = AlignedMemory::try_huge(ARENA_BYTES)
            {
                let arena = Arena::new(memory, 0);
                arena.take_fresh(&mut wanted, &mut fresh);
                pool.arenas.push(arena);
            }
        });
        (!fresh.is_empty()).then_some(FreshPages(fresh))
    }

    /// Makes the kernel provide the pages. Any thread may do that.
    pub fn touch(&mut self) {
        for FreshPage { arena, index } in &self.0 {
            // SAFETY: the page's units count as used, so no buffer has a part of it.
            unsafe { arena.touch_huge_page(*index) };
        }
    }

    /// Returns the pages to the pool. This must be called on the thread that took them.
    pub fn return_to_pool(self) {
        POOL.with_borrow(|pool| {
            for FreshPage { arena, index } in self.0 {
                let owner = pool.arenas.iter().find(|owner| Arc::ptr_eq(&owner.memory, &arena));
                let mut state = owner.expect("an arena with used units stays").state.borrow_mut();
                state.units.give_back(index * UNITS_PER_PAGE..(index + 1) * UNITS_PER_PAGE);
            }
        });
    }
}

impl Arena {
    fn take_fresh(&self, wanted: &mut usize, fresh: &mut Vec<FreshPage>) {
        let state = &mut *self.state.borrow_mut();
        for index in 0..PAGES {
            if *wanted == 0 || !state.is_free(index) {
                continue;
            }
            *wanted -= 1;
            if std::mem::replace(&mut state.looks_left[index], IDLE_LOOKS) == 0 {
                state.units.take_exactly(index * UNITS_PER_PAGE..(index + 1) * UNITS_PER_PAGE);
                fresh.push(FreshPage { arena: self.memory.clone(), index });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::resource::{UsageWho, getrusage};

    use super::*;
    use crate::disk_memory::DiskBuffer;

    fn filled(bytes: usize) -> DiskBuffer {
        let mut buffer = DiskBuffer::take(bytes);
        buffer.bytes_mut().fill(7);
        buffer
    }

    fn page_faults() -> i64 {
        getrusage(UsageWho::RUSAGE_THREAD).unwrap().minor_page_faults()
    }

    #[test]
    fn pages_that_another_thread_has_touched_cost_no_fault_and_no_buffer_changes() {
        let test = || {
            let first = filled(ARENA_BYTES - HUGE_PAGE_BYTES);
            let mut pages = FreshPages::take(3 * HUGE_PAGE_BYTES).unwrap();
            assert_eq!(pages.0.len(), 3, "two of them are in a new arena");
            let meanwhile = filled(HUGE_PAGE_BYTES);
            std::thread::scope(|scope| _ = scope.spawn(|| pages.touch()));
            pages.return_to_pool();
            assert!(FreshPages::take(3 * HUGE_PAGE_BYTES).is_none());
            let before = page_faults();
            let next = [(); 3].map(|()| filled(HUGE_PAGE_BYTES));
            assert!(page_faults() - before < 3);
            for buffer in next.iter().chain([&first, &meanwhile]) {
                assert!(buffer.bytes().iter().all(|byte| *byte == 7));
            }
        };
        std::thread::spawn(test).join().unwrap();
    }
}
