//! The packed blocks that a shard keeps for consumers, or is reading from the bucket. Their memory
//! is counted before the request. Nobody waits here, so a read goes on when its fetch has ended.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::journal::page::Page;
use crate::packs::Name;
use crate::shard::boundary::bucket::{BucketRequest, ObjectFailure};
use crate::shard::boundary::output::Output;
use crate::shard::clients::fetch::blocks::{BlockOf, Place};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// A block that nobody has taken keeps its memory for this long after it was last wanted.
const RESERVED_FOR: Duration = Duration::from_secs(10);

/// The same while another job has no memory at all.
const IDLE_AFTER: Duration = Duration::from_millis(200);

/// How long a block stays after its reservation, for the next consumer. Without this limit, the
/// cache would only grow, and be full for ever after one replay.
const KEPT_FOR: Duration = Duration::from_secs(20);

/// How often the cache looks for blocks whose time is up.
const EXPIRY_PAUSE: Duration = Duration::from_millis(250);

/// The pause after a failed read, and before a lost block is read again.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// How many blocks of a partition are read ahead, at most.
pub(super) const DEPTH_MAX: usize = 16;

/// Blocks that are at most this far apart share a request.
const GAP_BYTES_MAX: u64 = 64 << 10;

/// How many requests a shard has under way, and how many depths and readers it remembers.
const READS_MAX: usize = 32;
const REMEMBERED_MAX: usize = 16_384;

/// The state of a block in the cache.
#[derive(Debug)]
pub(super) enum Cached {
    Reading,
    Intact(Page),
    Lost,
}

#[derive(Debug)]
struct Entry {
    cached: Cached,
    bytes: usize,
    /// From this time on, it may make room for others.
    reserved_until: Time,
}

/// A block that a job needs now or soon.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wish {
    pub name: Name,
    pub of: BlockOf,
    /// How many blocks of its partition come before it, and when that was last served. Lower ranks
    /// are read first. So partitions advance together, as they lie in the packs, in whatever order
    /// a client names them. A block without a rank is only read with its neighbours.
    pub rank: Option<(usize, Time)>,
    /// Whether the job would have taken it by now.
    pub is_awaited: bool,
}

/// Why a read of a pack has failed.
#[derive(Debug)]
pub(crate) enum Trouble {
    Failure(ObjectFailure),
    Damage,
}

/// The packed blocks in a shard's memory.
#[derive(Debug)]
pub(super) struct PackCache {
    now: Time,
    /// When it next looks for blocks whose time is up. An empty cache doesn't.
    next_expiry: Time,
    /// Whether the last read has failed.
    pub is_failing: bool,
    not_before: Time,
    bytes_max: usize,
    entries: BTreeMap<Place, Entry>,
    /// The blocks of each read, and whether it is the second attempt.
    reads: BTreeMap<u64, (Vec<Wish>, bool)>,
    last_read: u64,
    /// How many blocks are read ahead from an offset that a consumer has reached in order, and
    /// when it got there.
    depths: FxHashMap<(PartitionKey, Offset), (usize, Time)>,
    /// Until when each client counts as one of those that share the memory.
    readers: FxHashMap<u64, Time>,
}

impl PackCache {
    pub fn new(bytes_max: usize) -> Self {
        let (now, not_before, entries, reads, depths, readers) = Default::default();
        PackCache {
            now,
            next_expiry: Time::NEVER,
            is_failing: false,
            not_before,
            bytes_max,
            entries,
            reads,
            last_read: 0,
            depths,
            readers,
        }
    }
}

impl PackCache {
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
        self.entries.get(&of.place()).map(|entry| &entry.cached)
    }

    /// How many blocks are read from this one on, and when the block before it was taken.
    pub fn depth(&self, of: &BlockOf) -> (usize, Time) {
        self.depths.get(&(of.key, of.block.first)).copied().unwrap_or((1, Time(0)))
    }

    /// A reader is done with a block. If it `goes_on`, twice as much is read ahead for it.
    pub fn on_taken(&mut self, of: &BlockOf, goes_on: bool) {
        self.entries.entry(of.place()).and_modify(|entry| entry.reserved_until = self.now);
        if goes_on {
            let depth = DEPTH_MAX.min(2 * self.depth(of).0);
            if self.depths.len() >= REMEMBERED_MAX {
                self.depths.clear();
            }
            self.depths.insert((of.key, of.block.next), (depth, self.now));
        }
    }

    /// Reads as many of a client's wishes as its share allows. The last quarter of the cache's
    /// memory is kept for jobs that have nothing yet. A job gets at least the first block that it
    /// awaits, unless it `is_fed` with other blocks or has a read under way. Then it waits for
    /// room, since a single block costs a request.
    pub fn wish(
        &mut self,
        client: u64,
        mut wishes: Vec<Wish>,
        has_nothing: bool,
        is_fed: bool,
        outputs: &mut VecDeque<Output>,
    ) {
        let (now, until) = (self.now, self.now + RESERVED_FOR);
        self.readers.retain(|_, until| now < *until);
        self.readers.extend((self.readers.len() < REMEMBERED_MAX).then_some((client, until)));
        let awaited = wishes.iter().find(|wish| wish.is_awaited).copied();
        wishes.sort_unstable_by_key(|wish| wish.of.place());
        wishes.dedup_by_key(|wish| wish.of.place());
        let whole_share = self.bytes_max / 4 * 3 / self.readers.len();
        let mut share = whole_share;
        let cell_bytes = (self.bytes_max / 8).min(share / 2).max(1) as u64;
        let mut is_reading = false;
        wishes.retain(|wish| {
            let Some(entry) = self.entries.get_mut(&wish.of.place()) else { return true };
            if matches!(entry.cached, Cached::Intact(_)) && entry.bytes <= share {
                entry.reserved_until = until;
            }
            is_reading |= matches!(entry.cached, Cached::Reading);
            share = share.saturating_sub(entry.bytes);
            false
        });
        let reserved =
            self.entries.values().filter(|it| now < it.reserved_until).map(|it| it.bytes);
        let mut free = self.bytes_max.saturating_sub(reserved.sum());
        // A pack is cut at fixed places, so that the parts of a job go on sharing their requests.
        let runs = wishes.chunk_by(|a, b| {
            let (one, next) = (a.of.block, b.of.block);
            a.name == b.name
                && one.at / cell_bytes == next.at / cell_bytes
                && next.at <= one.at + u64::from(one.bytes) + GAP_BYTES_MAX
        });
        let rank_of = |run: &[Wish]| run.iter().filter_map(|wish| wish.rank).min();
        let mut runs = Vec::from_iter(runs.filter_map(|run| Some((rank_of(run)?, run))));
        runs.sort_by_key(|(rank, _)| *rank);
        for (_, run) in runs {
            let bytes: usize = run.iter().map(|wish| wish.of.block.read_bytes()).sum();
            if self.reads.len() >= READS_MAX || now < self.not_before {
                break;
            } else if bytes <= share && bytes + self.bytes_max / 4 <= free {
                (share, free, is_reading) = (share - bytes, free - bytes, true);
                self.read(run.to_vec(), false, outputs);
            } else if (is_fed || is_reading) && bytes <= whole_share {
                break;
            } else {
                // Among many clients, a share is less than a block.
                let kept = if has_nothing { 0 } else { self.bytes_max / 4 };
                match awaited.filter(|it| self.get(&it.of).is_none()) {
                    Some(awaited) if free > kept => self.read(vec![awaited], false, outputs),
                    Some(_) if has_nothing => self.release_idle(),
                    _ => {}
                }
                break;
            }
        }
        self.evict();
    }

    /// Blocks that were only taken in part, and not wanted of late, must not starve other jobs.
    fn release_idle(&mut self) {
        let idle = self.now + (RESERVED_FOR - IDLE_AFTER);
        for entry in self.entries.values_mut().filter(|it| it.reserved_until < idle) {
            entry.reserved_until = entry.reserved_until.min(self.now);
        }
    }

    fn evict(&mut self) {
        let mut bytes: usize = self.entries.values().map(|entry| entry.bytes).sum();
        let spare = self
            .entries
            .iter()
            .filter(|(_, it)| bytes > self.bytes_max && it.reserved_until <= self.now);
        let mut spare = Vec::from_iter(spare.map(|(place, it)| (it.reserved_until, *place)));
        spare.sort_unstable_by(|a, b| b.cmp(a));
        while let Some((_, place)) = spare.pop().filter(|_| bytes > self.bytes_max) {
            bytes -= self.entries.remove(&place).map_or(0, |entry| entry.bytes);
        }
    }

    fn put(&mut self, of: &BlockOf, cached: Cached, reserved_until: Time) {
        self.next_expiry = self.next_expiry.min(self.now + EXPIRY_PAUSE);
        self.entries
            .insert(of.place(), Entry { cached, bytes: of.block.read_bytes(), reserved_until });
    }

    fn read(&mut self, run: Vec<Wish>, is_second: bool, outputs: &mut VecDeque<Output>) {
        run.iter().for_each(|wish| self.put(&wish.of, Cached::Reading, Time::NEVER));
        let (name, (last, bytes)) = (run[0].name, run[run.len() - 1].of.block.extent());
        let range = run[0].of.block.extent().0..last + bytes as u64;
        self.last_read += 1;
        self.reads.insert(self.last_read, (run, is_second));
        outputs.push_back(Output::Bucket(Box::new(BucketRequest::Read {
            name,
            range,
            read: self.last_read,
        })));
    }

    /// A read is over. An answer is only judged by the seals of its blocks, and gets a second
    /// chance, since it may have been damaged on its way.
    pub fn on_read(
        &mut self,
        read: u64,
        result: Result<Bytes, ObjectFailure>,
        outputs: &mut VecDeque<Output>,
    ) -> Option<(Name, Option<Trouble>)> {
        let (mut run, is_second) = self.reads.remove(&read)?;
        let (name, start) = (run[0].name, run[0].of.block.extent().0);
        self.is_failing = matches!(result, Err(ObjectFailure::Away(_)));
        run.retain(|Wish { of, .. }| {
            let (at, bytes) = of.block.extent();
            let extent =
                result.as_ref().ok().and_then(|all| all.get((at - start) as usize..)?.get(..bytes));
            let Some(extent) = extent.filter(|it| of.block.is_intact(of.key, it)) else {
                return true;
            };
            let page = Page::build(bytes, |into| into.copy_from_slice(extent));
            self.put(of, Cached::Intact(page), self.now + RESERVED_FOR);
            false
        });
        if run.is_empty() {
            return Some((name, None));
        } else if self.is_failing {
            self.not_before = self.now + FAILURE_PAUSE;
            run.iter().for_each(|wish| _ = self.entries.remove(&wish.of.place()));
        } else if result.is_ok() && !is_second {
            self.read(run, true, outputs);
            return None;
        } else {
            run.iter().for_each(|wish| self.put(&wish.of, Cached::Lost, self.now + FAILURE_PAUSE));
        }
        Some((name, Some(result.map_or_else(Trouble::Failure, |_| Trouble::Damage))))
    }
}
