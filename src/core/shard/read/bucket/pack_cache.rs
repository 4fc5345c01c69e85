//! Caches the blocks that a shard reads from packs in the bucket for its consumers.
//!
//! A block's memory is counted before its request is sent. A block is *reserved* while a job is
//! expected to take it. Only blocks that aren't reserved are evicted, least recently used first. A
//! read from the bucket belongs to no job, so it goes on when the fetch that caused it has ended.
//! The read-ahead doubles with each block that a consumer reads in order.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::journal::buffer::Buffer;
use crate::packs::Name;
use crate::shard::boundary::bucket::{BucketRequest, ObjectFailure};
use crate::shard::boundary::output::Output;
use crate::shard::read::dense::blocks::{BlockKey, BlockOf};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// A cached block that no fetch has taken yet is protected from eviction for this long after it was
/// last wanted.
const RESERVED_FOR: Duration = Duration::from_secs(10);

/// While a fetch gets no memory at all, cached blocks lose their protection from eviction this soon
/// after they were last wanted.
const IDLE_AFTER: Duration = Duration::from_millis(200);

/// How long a block stays cached for the next consumer, once no fetch needs it. Without this limit,
/// the cache would stay full for ever after one replay.
const KEPT_FOR: Duration = Duration::from_secs(20);

/// How often the cache searches for blocks whose time is up.
const EXPIRY_PAUSE: Duration = Duration::from_millis(250);

/// How long to wait after a failed read from the bucket, and before a lost block is read again.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// How many blocks of a partition are read ahead, at most.
pub(crate) const DEPTH_MAX: usize = 16;

/// Blocks of a pack that are at most this far apart are read with one request.
const GAP_BYTES_MAX: u64 = 64 << 10;

/// How many requests to the bucket a shard has under way at most.
const READS_MAX: usize = 32;
/// The most entries in each of `PackCache::read_aheads` and `PackCache::readers`.
const REMEMBERED_MAX: usize = 16_384;

/// The state of a block in the cache.
#[derive(Debug)]
pub(crate) enum Cached {
    Reading,
    Intact(Buffer),
    Lost,
}

#[derive(Debug)]
struct CachedBlock {
    cached: Cached,
    bytes: usize,
    /// From this time on, the block may be evicted to make room for others.
    reserved_until: Time,
}

/// A block in the bucket that a fetch needs now or soon.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Prefetch {
    /// The pack that has the block.
    pub name: Name,
    pub of: BlockOf,
    /// How urgent the block is. With `None`, it is only read together with a neighbouring block
    /// that has a rank.
    pub rank: Option<Rank>,
    /// Whether the fetch is waiting for this very block.
    pub is_awaited: bool,
}

/// The urgency of a block. Lower ranks are read first. So all partitions of a client advance
/// together, which matches their order in the packs, however its request orders them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// How many blocks of the partition the fetch needs before this one.
    pub blocks_before: usize,
    /// When a fetch last finished a block of the partition.
    pub served_at: Time,
}

/// How far to read ahead from an offset that a consumer has reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadAhead {
    /// The number of blocks to read, including the one that has the offset.
    pub depth: usize,
    /// When the consumer finished the block before this offset.
    pub served_at: Time,
}

impl ReadAhead {
    /// No read-ahead, for a reader that isn't known to read in order.
    pub const NONE: ReadAhead = ReadAhead { depth: 1, served_at: Time(0) };
}

/// The fetch that asks for blocks from the bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    /// Identifies the connection or the queue. Clients get equal shares of the cache.
    pub client: u64,
    /// Whether the fetch can't be answered before a block arrives.
    pub has_nothing: bool,
    /// Whether the fetch has already taken records from blocks of the bucket.
    pub has_blocks: bool,
}

/// The memory of the cache that one client may use, in bytes.
struct ClientShare {
    whole: usize,
    left: usize,
    /// Whether one of the blocks that the fetch wants is being read.
    is_reading: bool,
}

/// Why a read of a pack has failed.
#[derive(Debug)]
pub(crate) enum PackReadFailure {
    Failure(ObjectFailure),
    Damage,
}

/// Which attempt a read from the bucket is. A read with damaged blocks is repeated once, since the
/// damage may have happened in transit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    First,
    Second,
}

/// A request to the bucket that is under way.
#[derive(Debug)]
struct PackRead {
    /// Neighbouring blocks of one pack, sorted by their position in it.
    blocks: Vec<Prefetch>,
    attempt: Attempt,
}

/// The blocks from the bucket in a shard's memory.
#[derive(Debug, Default)]
pub(crate) struct PackCache {
    now: Time,
    /// When the cache next searches for blocks whose time is up. Never, if it is empty.
    next_expiry: Time,
    /// Whether the bucket couldn't be reached at the last read.
    pub is_failing: bool,
    /// No read is begun before this time, because the bucket couldn't be reached.
    not_before: Time,
    bytes_max: usize,
    entries: BTreeMap<BlockKey, CachedBlock>,
    reads: BTreeMap<u64, PackRead>,
    last_read: u64,
    /// The read-ahead from each offset that a consumer has reached by reading in order.
    read_aheads: FxHashMap<(PartitionKey, Offset), ReadAhead>,
    /// The clients that share the cache's memory, each with the time at which it stops doing so.
    readers: FxHashMap<u64, Time>,
}

impl PackCache {
    pub fn new(bytes_max: usize) -> Self {
        PackCache { next_expiry: Time::NEVER, bytes_max, ..PackCache::default() }
    }

    #[inline]
    pub fn begin_turn(&mut self, now: Time) {
        self.now = now;
        if now >= self.next_expiry {
            self.expire();
        }
    }

    #[cold]
    fn expire(&mut self) {
        self.entries.retain(|_, entry| match entry.cached {
            Cached::Reading => true,
            Cached::Intact(_) => self.now < entry.reserved_until + KEPT_FOR,
            Cached::Lost => self.now < entry.reserved_until,
        });
        self.next_expiry =
            if self.entries.is_empty() { Time::NEVER } else { self.now + EXPIRY_PAUSE };
    }

    pub fn get(&self, of: &BlockOf) -> Option<&Cached> {
        self.entries.get(&of.cache_key()).map(|entry| &entry.cached)
    }

    /// How far to read ahead from this block on.
    pub fn read_ahead(&self, of: &BlockOf) -> ReadAhead {
        self.read_aheads.get(&(of.key, of.block.first)).copied().unwrap_or(ReadAhead::NONE)
    }

    /// Notes that a reader is done with a block. If the reader `goes_on` in order, twice as many
    /// blocks are read ahead for it.
    pub fn on_taken(&mut self, of: &BlockOf, goes_on: bool) {
        if let Some(entry) = self.entries.get_mut(&of.cache_key()) {
            entry.reserved_until = self.now;
        }
        if goes_on {
            let depth = DEPTH_MAX.min(2 * self.read_ahead(of).depth);
            if self.read_aheads.len() >= REMEMBERED_MAX {
                self.read_aheads.clear();
            }
            let read_ahead = ReadAhead { depth, served_at: self.now };
            self.read_aheads.insert((of.key, of.block.next), read_ahead);
        }
    }

    /// Reads as many of a fetch's `wanted` blocks as its client's share of the cache allows.
    pub fn prefetch(
        &mut self,
        requester: Requester,
        mut wanted: Vec<Prefetch>,
        outputs: &mut VecDeque<Output>,
    ) {
        let mut share = self.share_of(requester.client);
        let awaited = wanted.iter().find(|prefetch| prefetch.is_awaited).copied();
        wanted.sort_unstable_by_key(|prefetch| prefetch.of.cache_key());
        wanted.dedup_by_key(|prefetch| prefetch.of.cache_key());
        self.reserve_cached(&mut wanted, &mut share);
        let cell_bytes = (self.bytes_max / 8).min(share.whole / 2).max(1) as u64;
        let mut free = self.unreserved_bytes();
        for blocks in group_into_requests(&wanted, cell_bytes) {
            if self.reads.len() >= READS_MAX || self.now < self.not_before {
                break;
            }
            let bytes: usize = blocks.iter().map(|prefetch| prefetch.of.block.read_bytes()).sum();
            if bytes <= share.left && bytes + self.spare_bytes() <= free {
                share.left -= bytes;
                share.is_reading = true;
                free -= bytes;
                self.read(blocks.to_vec(), Attempt::First, outputs);
                continue;
            }
            // A fetch that makes progress waits until its next request to the bucket fits into the
            // cache as a whole, since a single block would cost a request of its own.
            let makes_progress = requester.has_blocks || share.is_reading;
            let waits_for_room = makes_progress && bytes <= share.whole;
            if !waits_for_room && let Some(awaited) = awaited {
                self.read_awaited(awaited, requester, free, outputs);
            }
            break;
        }
        self.evict();
    }

    /// The quarter of the cache that is kept for fetches which have no records yet.
    fn spare_bytes(&self) -> usize {
        self.bytes_max / 4
    }

    /// Counts a client among the cache's users, and returns its share of the memory. The users
    /// divide three quarters of the cache equally.
    fn share_of(&mut self, client: u64) -> ClientShare {
        self.readers.retain(|_, until| self.now < *until);
        if self.readers.len() < REMEMBERED_MAX {
            self.readers.insert(client, self.now + RESERVED_FOR);
        }
        let whole = self.bytes_max / 4 * 3 / self.readers.len();
        ClientShare { whole, left: whole, is_reading: false }
    }

    /// Removes the blocks from `wanted` that the cache already knows, and charges them to the
    /// client's `share`. Those that fit into the share are protected from eviction again.
    fn reserve_cached(&mut self, wanted: &mut Vec<Prefetch>, share: &mut ClientShare) {
        wanted.retain(|prefetch| {
            let Some(entry) = self.entries.get_mut(&prefetch.of.cache_key()) else { return true };
            if matches!(entry.cached, Cached::Intact(_)) && entry.bytes <= share.left {
                entry.reserved_until = self.now + RESERVED_FOR;
            }
            share.is_reading |= matches!(entry.cached, Cached::Reading);
            share.left = share.left.saturating_sub(entry.bytes);
            false
        });
    }

    /// The memory that is free, or that evicting blocks would free.
    fn unreserved_bytes(&self) -> usize {
        let reserved = self.entries.values().filter(|entry| self.now < entry.reserved_until);
        self.bytes_max.saturating_sub(reserved.map(|entry| entry.bytes).sum())
    }

    /// Reads just the block that a fetch waits for, even if that exceeds its client's share of the
    /// cache. With many clients, a share may be less than one block. `free` is how many bytes of
    /// the cache aren't reserved.
    fn read_awaited(
        &mut self,
        awaited: Prefetch,
        requester: Requester,
        free: usize,
        outputs: &mut VecDeque<Output>,
    ) {
        if self.get(&awaited.of).is_some() {
            return;
        }
        let kept_free = if requester.has_nothing { 0 } else { self.spare_bytes() };
        if free > kept_free {
            self.read(vec![awaited], Attempt::First, outputs);
        } else if requester.has_nothing {
            self.release_idle();
        }
    }

    /// Allows the eviction of blocks that no fetch has wanted for a moment. Otherwise blocks that
    /// were only taken in part could starve other fetches.
    fn release_idle(&mut self) {
        let idle = self.now + (RESERVED_FOR - IDLE_AFTER);
        for entry in self.entries.values_mut().filter(|entry| entry.reserved_until < idle) {
            entry.reserved_until = entry.reserved_until.min(self.now);
        }
    }

    /// Drops blocks that no fetch needs, longest unused first, until the cache is within its size.
    fn evict(&mut self) {
        let mut bytes: usize = self.entries.values().map(|entry| entry.bytes).sum();
        if bytes <= self.bytes_max {
            return;
        }
        let unreserved = self.entries.iter().filter(|(_, entry)| entry.reserved_until <= self.now);
        let mut unreserved =
            Vec::from_iter(unreserved.map(|(key, entry)| (entry.reserved_until, *key)));
        unreserved.sort_unstable();
        for (_, key) in unreserved {
            if bytes <= self.bytes_max {
                break;
            }
            bytes -= self.entries.remove(&key).map_or(0, |entry| entry.bytes);
        }
    }

    fn put(&mut self, of: &BlockOf, cached: Cached, reserved_until: Time) {
        self.next_expiry = self.next_expiry.min(self.now + EXPIRY_PAUSE);
        let entry = CachedBlock { cached, bytes: of.block.read_bytes(), reserved_until };
        self.entries.insert(of.cache_key(), entry);
    }

    /// Sends one request to the bucket for neighbouring blocks of a pack.
    fn read(&mut self, blocks: Vec<Prefetch>, attempt: Attempt, outputs: &mut VecDeque<Output>) {
        for prefetch in &blocks {
            self.put(&prefetch.of, Cached::Reading, Time::NEVER);
        }
        let name = blocks[0].name;
        let (start, _) = blocks[0].of.block.extent();
        let (last_start, last_bytes) = blocks[blocks.len() - 1].of.block.extent();
        let range = start..last_start + last_bytes as u64;
        self.last_read += 1;
        self.reads.insert(self.last_read, PackRead { blocks, attempt });
        let request = BucketRequest::Read { name, range, read: self.last_read };
        outputs.push_back(Output::Bucket(Box::new(request)));
    }

    /// Handles the bucket's answer to a read. Returns the pack's name and the failure, if there was
    /// one. Returns `None` if the read is repeated, because some blocks had wrong checksums.
    pub fn on_read(
        &mut self,
        read: u64,
        result: Result<Bytes, ObjectFailure>,
        outputs: &mut VecDeque<Output>,
    ) -> Option<(Name, Option<PackReadFailure>)> {
        let PackRead { mut blocks, attempt } = self.reads.remove(&read)?;
        let name = blocks[0].name;
        self.is_failing = matches!(result, Err(ObjectFailure::Away(_)));
        if let Ok(answer) = &result {
            self.keep_intact(&mut blocks, answer);
        }
        if blocks.is_empty() {
            return Some((name, None));
        }
        if self.is_failing {
            self.not_before = self.now + FAILURE_PAUSE;
            for prefetch in &blocks {
                self.entries.remove(&prefetch.of.cache_key());
            }
        } else if result.is_ok() && attempt == Attempt::First {
            self.read(blocks, Attempt::Second, outputs);
            return None;
        } else {
            for prefetch in &blocks {
                self.put(&prefetch.of, Cached::Lost, self.now + FAILURE_PAUSE);
            }
        }
        let failure = result.map_or_else(PackReadFailure::Failure, |_| PackReadFailure::Damage);
        Some((name, Some(failure)))
    }

    /// Caches the blocks that have the right checksum in the bucket's `answer`, and leaves only the
    /// others in `blocks`.
    fn keep_intact(&mut self, blocks: &mut Vec<Prefetch>, answer: &[u8]) {
        let (start, _) = blocks[0].of.block.extent();
        blocks.retain(|Prefetch { of, .. }| {
            let (at, bytes) = of.block.extent();
            let extent = answer.get((at - start) as usize..).and_then(|rest| rest.get(..bytes));
            let Some(extent) = extent.filter(|extent| of.block.is_intact(of.key, extent)) else {
                return true;
            };
            let buffer = Buffer::copy_of(extent);
            self.put(of, Cached::Intact(buffer), self.now + RESERVED_FOR);
            false
        });
    }
}

/// Divides sorted blocks into the groups that share one request, the most urgent group first.
/// Groups in which no block has a rank are left out.
///
/// No request crosses a multiple of `cell_bytes` in its pack. With these fixed borders, the
/// partitions of a fetch reach the end of a request together, so they also share the next one.
fn group_into_requests(sorted: &[Prefetch], cell_bytes: u64) -> impl Iterator<Item = &[Prefetch]> {
    let groups = sorted.chunk_by(|prefetch, next| {
        let block = prefetch.of.block;
        let next_block = next.of.block;
        let is_same_cell = block.at / cell_bytes == next_block.at / cell_bytes;
        let is_near = next_block.at <= block.at + u64::from(block.bytes) + GAP_BYTES_MAX;
        prefetch.name == next.name && is_same_cell && is_near
    });
    let rank_of = |group: &[Prefetch]| group.iter().filter_map(|prefetch| prefetch.rank).min();
    let mut ranked = Vec::from_iter(groups.filter_map(|group| Some((rank_of(group)?, group))));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, group)| group)
}
