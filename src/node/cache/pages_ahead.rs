//! Has the next pages of a shard faulted in by another thread, while its recent entries grow to
//! their limit. After that they reuse their memory, and older entries get whole arenas.

use super::MemoryOrder;
use crate::mail::Mailbox;
use crate::os::channel::Sender;
use crate::os::disk_memory::FreshPages;

/// Pages are ready for the growth of this many ticks.
const TICKS_AHEAD: usize = 3;
/// The most memory that is made ready. It may turn out to be needless.
const AHEAD_BYTES_MAX: usize = 6 << 20;

/// One shard's orders of pages.
#[derive(Debug)]
pub(super) struct PagesAhead {
    orders: Sender<MemoryOrder>,
    own: Mailbox,
    /// The size of the recent entries at the last tick.
    recent_bytes: usize,
    is_ordered: bool,
}

impl PagesAhead {
    /// The pages come back to the mailbox `own`.
    pub fn new(orders: Sender<MemoryOrder>, own: Mailbox) -> PagesAhead {
        PagesAhead { orders, own, recent_bytes: 0, is_ordered: false }
    }

    /// Is called once in each tick, with the size of the shard's recent entries.
    pub fn tick(&mut self, recent_bytes: usize) {
        let before = std::mem::replace(&mut self.recent_bytes, recent_bytes);
        let coming = AHEAD_BYTES_MAX.min(TICKS_AHEAD * recent_bytes.saturating_sub(before));
        if !self.is_ordered
            && let Some(pages) = FreshPages::take(coming)
        {
            self.is_ordered = true;
            // The thread only ends when all senders are gone.
            let _ = self.orders.unbounded_send(MemoryOrder::Pages(pages, self.own.clone()));
        }
    }

    /// Takes the ordered pages back.
    pub fn on_touched(&mut self, pages: FreshPages) {
        pages.return_to_pool();
        self.is_ordered = false;
    }
}
