//! Divides a memory limit among the caches, queues and jobs of a node.
//!
//! The limit has four parts:
//!
//! - The ports for records and for the registry get theirs first, if the node has them.
//! - Ordinary load can fill the caches, queues and jobs. So all of them shrink to the same
//!   percentage of their usual sizes, until they fit into five eighths together with the ports.
//! - The state that clients store gets a quarter. If the smallest sizes take more than their part,
//!   it gets less, but at least an eighth.
//! - The last eighth is for connections, the kernel's socket buffers, and gaps in the heap.
//!
//! If the usual sizes leave some of the limit, the journal cache takes most of that for its older
//! entries (`cache/bounds`).

use super::port_memory::PortMemory;
use hutong_protocol::limits::{
    COMPACTION_KEY_BYTES, COMPACTION_KEYS_DEFAULT, FETCHED_PARTITION_BYTES, GROUPS_MAX,
    JOURNAL_CACHE_BYTES_DEFAULT, MemorySizes, PACKS_IN_FLIGHT_MAX, PARTITIONS_FRAME_BYTES_MAX,
    PackSizes, READ_CHUNK_BYTES, READ_CHUNKS_KEPT,
};

pub(super) const MIB: usize = 1 << 20;
/// The smallest journal cache. It must have room for the entries that are being written.
pub(super) const JOURNAL_CACHE_BYTES_MIN: u64 = 8 << 20;
/// The memory of the program and its helper threads.
const NODE_BYTES: usize = 10 * MIB;
/// The memory of a shard without its caches and queues.
const SHARD_BYTES: usize = 4 * MIB;
/// The buffers with which a job reads ahead and writes behind.
const JOB_BYTES: usize = 16 * MIB;
/// The memory for a partition of a long poll, roughly.
const LONG_POLL_PARTITION_BYTES: usize = 400;
/// About how much a partition of a fetch session takes.
const FETCH_SESSION_PARTITION_BYTES: usize = 400;

/// The properties of a node that decide how much memory it takes.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryDemand {
    pub shards: usize,
    pub groups: usize,
    pub is_alone: bool,
    pub has_bucket: bool,
    /// Whether the node has the port for records, and that of the registry. Those of `--dev` don't
    /// count, since most such nodes never use them.
    pub has_records_port: bool,
    pub has_registry_port: bool,
    /// The sizes of the journal cache and of compaction's memory, if options have set them.
    pub journal_cache: Option<usize>,
    pub compaction: Option<usize>,
}

/// The sizes of a node's caches, queues and jobs under a memory limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryShares {
    pub percent: usize,
    pub journal_cache: usize,
    pub compaction: usize,
    pub sizes: MemorySizes,
}

impl MemoryDemand {
    /// The largest sizes that fit into a limit, or else the smallest ones.
    pub fn within(&self, limit: usize) -> MemoryShares {
        let for_work = self.work_bytes_max(limit);
        let fits = |percent: &usize| self.work_bytes(&self.shares(*percent)) <= for_work;
        let mut shares = self.shares((1..=100).rev().find(fits).unwrap_or(0));
        let taken = self.work_bytes(&shares) + self.port_bytes(limit);
        let sizes = &mut shares.sizes;
        sizes.state = (limit - limit / 8).saturating_sub(taken).clamp(limit / 8, limit / 4);
        // A leader keeps no more uncommitted bytes than a follower with the same memory limit can
        // queue. The follower would drop the excess, and the leader would have to send it again.
        sizes.uncommitted = (limit / 4 / self.groups).max(4 * MIB).min(sizes.peer_queue);
        // The fetch request with the most partitions must still be able to wait as a long poll.
        let widest = PARTITIONS_FRAME_BYTES_MAX / FETCHED_PARTITION_BYTES;
        sizes.long_poll_partitions = (limit / 4 / self.shards / LONG_POLL_PARTITION_BYTES)
            .clamp(widest, sizes.long_poll_partitions);
        // Fetch sessions outlive their clients, so they only get a sixteenth of the memory limit.
        sizes.fetch_session_partitions = (limit / 16 / self.shards / FETCH_SESSION_PARTITION_BYTES)
            .min(sizes.fetch_session_partitions);
        shares
    }

    /// How much of a limit is left when the node has these sizes. Nothing is left if they had to
    /// shrink. The budget for state counts as left, since the cache gives way when state grows.
    pub fn spare(&self, shares: &MemoryShares, limit: usize) -> usize {
        if shares.percent < 100 { 0 } else { limit - self.work_bytes(shares).div_ceil(3) * 4 }
    }

    /// How many groups a node of a cluster can hold with these sizes. The groups for which the
    /// sizes were chosen always fit.
    pub fn groups_within(&self, shares: &MemoryShares, limit: usize) -> u16 {
        let for_work = self.work_bytes_max(limit);
        let with = |groups| MemoryDemand { groups, is_alone: false, ..*self }.work_bytes(shares);
        let more = (self.groups + 1..=GROUPS_MAX as usize).take_while(|all| with(*all) <= for_work);
        more.last().unwrap_or(self.groups) as u16
    }

    /// The smallest limit into which the node fits. The state only gets an eighth of it.
    pub(crate) fn least_limit(&self) -> usize {
        let work = self.work_bytes(&self.shares(0));
        let mut limits = (work.div_ceil(MIB)..).map(|mib| mib * MIB);
        let fits = |limit: &usize| work + self.port_bytes(*limit) <= limit / 4 * 3;
        limits.find(fits).expect("the ports take less than three quarters of a large limit")
    }

    /// The part of a limit that is for caches, queues and jobs.
    fn work_bytes_max(&self, limit: usize) -> usize {
        (limit / 8 * 5).saturating_sub(self.port_bytes(limit))
    }

    fn port_bytes(&self, limit: usize) -> usize {
        let ports = PortMemory::within(limit);
        usize::from(self.has_records_port) * ports.for_records()
            + usize::from(self.has_registry_port) * ports.for_registry()
    }

    fn shares(&self, percent: usize) -> MemoryShares {
        let part = |usual: usize, least_mib: usize| {
            (usual.div_ceil(MIB) * percent / 100).max(least_mib) * MIB
        };
        let usual = MemorySizes::DEFAULT;
        let journal_cache =
            part(JOURNAL_CACHE_BYTES_DEFAULT, JOURNAL_CACHE_BYTES_MIN as usize / MIB);
        let compaction = part(COMPACTION_KEYS_DEFAULT * COMPACTION_KEY_BYTES, 4);
        let dense_cache = part(usual.dense_cache, 6);
        MemoryShares {
            percent,
            journal_cache: self.journal_cache.unwrap_or(journal_cache),
            compaction: self.compaction.unwrap_or(compaction),
            sizes: MemorySizes {
                request_queue: part(usual.request_queue, 2),
                small_frames: part(usual.small_frames, 2),
                large_frames: part(usual.large_frames, 8),
                spare_buffers: part(usual.spare_buffers, 2),
                unsent: part(usual.unsent, 4),
                fetch_response: part(usual.fetch_response, 1),
                dense_cache,
                consumer_reads: (percent < 100).then_some(dense_cache),
                settled_gather: part(usual.settled_gather, 4),
                peer_unsent: part(usual.peer_unsent, 16),
                unwritten: part(usual.unwritten, 8),
                peer_queue: part(usual.peer_queue, 8),
                settle: part(usual.settle, 4),
                packs: PackSizes {
                    pack: part(usual.packs.pack, 4),
                    cache: part(usual.packs.cache, 8),
                    ..usual.packs
                },
                has_huge_pages: percent >= 50,
                ..usual
            },
        }
    }

    /// The memory of the program, and of its caches, queues and jobs with these sizes.
    fn work_bytes(&self, shares: &MemoryShares) -> usize {
        let sizes = &shares.sizes;
        // Besides its journal cache, a shard keeps chunks that it has read for lagging consumers,
        // up to the same size. Its cache of dense files counts twice, since as many bytes may be in
        // reads under way.
        let chunks = shares.journal_cache.min(READ_CHUNKS_KEPT * READ_CHUNK_BYTES);
        let for_consumers = shares.journal_cache + chunks + 2 * sizes.dense_cache + sizes.unsent;
        let frames = sizes.small_frames + sizes.large_frames + sizes.spare_buffers;
        let outlines = shares.journal_cache.min(JOURNAL_CACHE_BYTES_DEFAULT) / 4;
        let mut of_shard = SHARD_BYTES + outlines + for_consumers + frames + sizes.request_queue;
        let mut of_group = sizes.unwritten;
        if !self.is_alone {
            of_shard += sizes.peer_unsent + sizes.settled_gather;
            of_group += sizes.peer_queue;
        }
        // While one job copies records from a journal into dense files, two other jobs may each
        // gather blocks in a quarter as much memory.
        let mut jobs = JOB_BYTES + sizes.settle / 2 * 3 + shares.compaction;
        if self.has_bucket {
            // Tiered storage needs memory for the uploads under way, and also for the next pack,
            // its blocks, and a part of a backup.
            jobs += PACKS_IN_FLIGHT_MAX * sizes.packs.pack + 2 * sizes.packs.pack_max();
            of_shard += sizes.packs.cache + sizes.packs.pack_max();
        }
        NODE_BYTES + jobs + self.shards * of_shard + self.groups * of_group
    }
}
