//! Gives the shards memory for the older entries of their journal caches, and takes it back when
//! the machine or the container needs it.
//!
//! One thread watches the memory and the shards, and decides. Another one, of low priority, gets
//! new memory ready, since the first use of a page would hold up a shard. A shard only writes a few
//! atomics for this, and is told its limit by mail.
//!
//! - `bounds`: the most memory that the cache may take
//! - `free_memory`: how much memory the host, the cgroups and the limits of the process leave
//! - `grant`: the mail that tells a shard its limit
//! - `shares`: decides which shard gets memory, and which gives some back
//! - `pages_ahead`: has pages faulted in while a shard's recent entries still grow
//! - `shard_side`: what a shard reports, and how it gives memory back

mod bounds;
mod free_memory;
pub mod grant;
mod pages_ahead;
mod shard_side;
mod shares;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use bounds::CacheBounds;
pub(crate) use free_memory::total_bytes as machine_bytes;
pub use shard_side::ShardCache;

use crate::mail::{Mailbox, ShardMail};
use crate::os::disk_memory::{ARENA_BYTES, FreshPages, ReadyArena};
use crate::os::{channel, host};
use free_memory::{FreeBytes, FreeMemory};
use grant::Grant;
use hutong_core::shard::boundary::cache::CacheLimit;
use pages_ahead::PagesAhead;
use shard_side::CacheDemand;
use shares::{CacheShares, Supply};

/// How often the memory and the shards are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Between two checks the free memory is read often enough for a program that takes this many bytes
/// a second, but not more often than `GLANCE_PAUSE_MIN` allows.
const BURST_BYTES_PER_SECOND: f64 = (16_u64 << 30) as f64;
const GLANCE_PAUSE_MIN: Duration = Duration::from_millis(5);
/// The log tells of a shortage of memory at most this often.
const NOTE_PAUSE: Duration = Duration::from_secs(600);

/// A job for the thread that gets new memory ready.
#[derive(Debug)]
enum MemoryOrder {
    /// An arena for older entries. It goes to the thread that decides.
    Arena,
    /// Pages for the recent entries of the shard with this mailbox.
    Pages(FreshPages, Mailbox),
}

/// Starts the threads, unless the cache has no memory for older entries. Returns the side of each
/// shard.
///
/// # Errors
/// If the system refuses a thread.
pub(crate) fn start(bounds: CacheBounds, mailboxes: &[Mailbox]) -> io::Result<Vec<ShardCache>> {
    if bounds.node_arenas() == 0 {
        return Ok(mailboxes.iter().map(|_| ShardCache::default()).collect());
    }
    let demands: Vec<Arc<CacheDemand>> = mailboxes.iter().map(|_| Arc::default()).collect();
    let (order, mut orders) = channel::blocking()?;
    let sides = demands.iter().zip(mailboxes).map(|(demand, mailbox)| {
        ShardCache::new(demand.clone(), PagesAhead::new(order.clone(), mailbox.clone()))
    });
    let sides = sides.collect();
    let (deliver, deliveries) = flume::bounded(1);
    std::thread::Builder::new().name("cache-memory".to_string()).spawn(move || {
        host::lower_thread_priority();
        // A receiver that is gone needs no memory.
        while let Ok(order) = orders.wait(None) {
            match order {
                MemoryOrder::Arena => _ = deliver.send(ReadyArena::new()),
                MemoryOrder::Pages(mut pages, shard) => {
                    pages.touch();
                    let _ = shard.unbounded_send(ShardMail::Touched(pages));
                }
            }
        }
    })?;
    let watch = CacheWatch {
        bounds,
        shares: CacheShares::new(bounds, mailboxes.len()),
        free_memory: FreeMemory::of_process(),
        demands,
        mailboxes: mailboxes.to_vec(),
        order,
        ordered_for: None,
        noted: None,
    };
    // A shard learns the age from this, and with it that it must watch its readers.
    (0..mailboxes.len()).for_each(|shard| watch.grant(shard, None));
    let thread = std::thread::Builder::new().name("cache-watch".to_string());
    thread.spawn(move || watch.run(&deliveries))?;
    Ok(sides)
}

/// The thread that decides.
struct CacheWatch {
    bounds: CacheBounds,
    shares: CacheShares,
    free_memory: FreeMemory,
    demands: Vec<Arc<CacheDemand>>,
    mailboxes: Vec<Mailbox>,
    /// Asks the other thread for one arena.
    order: channel::Sender<MemoryOrder>,
    /// The shard that gets the arena which is being made ready.
    ordered_for: Option<usize>,
    /// When the log last told of a shortage.
    noted: Option<Instant>,
}

impl CacheWatch {
    fn run(mut self, deliveries: &flume::Receiver<Option<ReadyArena>>) {
        let mut next_check = Instant::now();
        let mut next_glance = Instant::now();
        loop {
            match deliveries.recv_deadline(next_check.min(next_glance)) {
                Ok(arena) => self.on_arena(arena),
                Err(flume::RecvTimeoutError::Timeout) => {}
                Err(flume::RecvTimeoutError::Disconnected) => return,
            }
            if Instant::now() >= next_check {
                next_check = Instant::now() + CHECK_INTERVAL;
                next_glance = Instant::now() + self.check();
            } else if Instant::now() >= next_glance {
                next_glance = Instant::now() + self.glance();
            }
            if self.ordered_for.is_none() {
                self.ordered_for = self
                    .shares
                    .next_to_grow()
                    .filter(|_| self.order.unbounded_send(MemoryOrder::Arena).is_ok());
            }
        }
    }

    /// Follows the shards' needs and the free memory. Returns how soon the memory must be read
    /// again.
    fn check(&mut self) -> Duration {
        let needs = self.demands.iter().map(|demand| demand.read()).collect();
        // A node whose cache is empty reads no files.
        if !self.shares.is_needed(needs) {
            return CHECK_INTERVAL;
        }
        self.read_memory(CacheShares::check)
    }

    /// Follows the free memory alone, between two checks.
    fn glance(&mut self) -> Duration {
        self.read_memory(CacheShares::glance)
    }

    fn read_memory(&mut self, decide: fn(&mut CacheShares, Supply)) -> Duration {
        let FreeBytes { supply, available } = self.free_memory.read();
        let before: Vec<usize> = self.shares.arenas().collect();
        decide(&mut self.shares, supply);
        for (shard, arenas) in self.shares.arenas().enumerate() {
            if arenas < before[shard] {
                self.grant(shard, None);
            }
        }
        let before = before.iter().sum::<usize>();
        let after = self.shares.arenas().sum::<usize>();
        if matches!(supply, Supply::Short { .. })
            && after < before
            && self.noted.is_none_or(|noted| noted.elapsed() >= NOTE_PAUSE)
        {
            self.noted = Some(Instant::now());
            tracing::info!(
                "memory is short, so the journal cache gives back some of its {} MiB. It grows \
                 again when memory is free",
                (before * ARENA_BYTES) >> 20
            );
        }
        match after {
            0 => CHECK_INTERVAL,
            _ => Duration::from_secs_f64(available as f64 / BURST_BYTES_PER_SECOND)
                .clamp(GLANCE_PAUSE_MIN, CHECK_INTERVAL),
        }
    }

    fn on_arena(&mut self, arena: Option<ReadyArena>) {
        let Some(shard) = self.ordered_for.take() else { return };
        match arena {
            Some(arena) if self.shares.grow(shard) => self.grant(shard, Some(arena)),
            Some(_) => {}
            None => self.shares.on_refusal(),
        }
    }

    fn grant(&self, shard: usize, arena: Option<ReadyArena>) {
        let arenas = self.shares.arenas().nth(shard).unwrap_or(0);
        let bytes = self.bounds.shard_bytes.min(arenas * ARENA_BYTES);
        let limit = CacheLimit { bytes, age: self.bounds.age };
        let grant = Grant { limit, arena, is_pressing: self.shares.is_pressing() };
        // A shard that has stopped needs no memory.
        let _ = self.mailboxes[shard].unbounded_send(ShardMail::Cache(Box::new(grant)));
    }
}
