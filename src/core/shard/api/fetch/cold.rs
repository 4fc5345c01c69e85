//! Jobs with partitions whose next records are only in the bucket. Such a partition is *cold* until
//! its block is in the cache. It doesn't delay the job's other partitions.
//!
//! A fetch without any records waits as a long poll. Other jobs wait here, up to a deadline. All of
//! them are checked again whenever a read from the bucket ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::packs::Name;
use crate::shard::api::fetch::Fetches;
use crate::shard::api::fetch::context::FetchContext;
use crate::shard::api::fetch::job::Purpose;
use crate::shard::boundary::bucket::ObjectFailure;
use crate::shard::read::bucket::pack_cache::{
    DEPTH_MAX, PackReadFailure, Prefetch, Rank, ReadAhead, Requester,
};
use crate::shard::read::dense::blocks::BlockOf;
use crate::shard::read::ids::{JobId, PartId};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::FETCH_WAIT_MS_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// How often the fetches that wait for the bucket are checked even if no read ends. They may be
/// waiting for memory, or for the list of the bucket's blocks.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// How long a search by timestamp waits for the bucket. Clients give up after 30 seconds.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// How many blocks from the bucket one fetch may ask for at a time.
const PREFETCHES_MAX: usize = 4096;

/// The fetches, searches by timestamp and reads for queues of a shard that wait for the bucket.
#[derive(Debug, Default)]
pub(crate) struct ColdJobs {
    pub(super) next_check: Option<Time>,
    /// The fetches that wait for the bucket as long polls. Some may have been answered meanwhile.
    long_polls: BTreeSet<JobId>,
    /// The searches and the reads for queues that wait for the bucket, with their deadlines.
    others: BTreeMap<JobId, Time>,
    /// The Raft groups whose lists of blocks in the bucket were just needed.
    pub groups: BTreeSet<RaftGroupId>,
}

impl Fetches {
    /// Asks the bucket for the next blocks of a fetch that has taken all that is in memory. Returns
    /// whether the fetch now waits for them.
    #[cold]
    pub(super) fn waits_for_bucket(
        &mut self,
        id: JobId,
        now: Time,
        context: &mut FetchContext<'_>,
    ) -> bool {
        let prefetches = self.prefetches(id, context);
        let job = &mut self.jobs[id];
        let cache = &mut self.source.packs;
        let is_cold = job.progress.parts.iter().any(|part| part.is_cold);
        let has_nothing = is_cold && !job.progress.may_end_early();
        let wait_ms =
            context.catalog.broker_config().bucket.fetch_wait_ms.min(FETCH_WAIT_MS_MAX.into());
        let wait = Duration::from_millis(wait_ms as u64);
        let (client, timeout) = match &job.purpose {
            Purpose::Fetch(fetch) => (fetch.request_context.connection().0, wait),
            Purpose::ListOffsets(lookups) => {
                (lookups.request_context.connection().0, SEARCH_TIMEOUT)
            }
            // The broker's own reads wait only briefly for a failing bucket, because the work for
            // other queues is held up meanwhile.
            Purpose::Broker(_) => (
                !u64::from(job.progress.parts[0].asked.key.0),
                if cache.is_failing { CHECK_PAUSE } else { wait },
            ),
        };
        let requester =
            Requester { client, has_nothing, has_blocks: job.progress.reads.has_blocks };
        cache.prefetch(requester, prefetches, context.outputs);
        if !is_cold {
            return false;
        }
        let is_first = job.cold_until.is_none();
        let until = *job.cold_until.get_or_insert(now + timeout);
        self.cold.next_check.get_or_insert(now + CHECK_PAUSE);
        let Purpose::Fetch(fetch) = &mut job.purpose else {
            if has_nothing {
                self.cold.others.insert(id, until);
            }
            return has_nothing;
        };
        // A fetch that waits for the bucket is answered as soon as it has any records.
        if let Some(budget) = &mut job.progress.budget {
            budget.bytes_min = 1;
        }
        if is_first {
            fetch.deadline = fetch.deadline.max(until);
        }
        self.cold.long_polls.insert(id);
        false
    }

    /// The blocks that a fetch needs from the bucket: those from each partition's next offset on
    /// that the disk lacks.
    fn prefetches(&mut self, id: JobId, context: &FetchContext<'_>) -> Vec<Prefetch> {
        let parts = &self.jobs[id].progress.parts;
        let mut prefetches = Vec::new();
        let ahead_max = (PREFETCHES_MAX / parts.len()).clamp(1, DEPTH_MAX + DEPTH_MAX / 2);
        for part in parts {
            let group = part.group_id.and_then(|id| context.groups.get(id));
            let (Some(group), Some(reader)) = (group, &part.reader) else { continue };
            let log = &group.log;
            let key = part.asked.key;
            let next = reader.next_offset();
            let goes_on = part.is_cold || (part.error.is_none() && !reader.is_search());
            if !goes_on
                || !log.settled.is_only_packed(key, next)
                || prefetches.len() >= PREFETCHES_MAX
            {
                continue;
            }
            self.cold.groups.insert(log.id);
            let journal_from =
                log.partitions.by_key(key).map_or(next, |partition| partition.journal_from());
            let blocks =
                log.settled.packed.list.iter().flat_map(|list| list.blocks_from(key, next));
            let blocks = blocks.take_while(|block| {
                let first = block.first.max(next);
                first < journal_from && log.settled.is_only_packed(key, first)
            });
            let mut blocks = blocks.map(|&block| BlockOf { group: log.id, key, block }).peekable();
            let Some(first) = blocks.peek().filter(|first| first.block.first <= next) else {
                continue;
            };
            let ReadAhead { depth, served_at } = if reader.is_search() {
                ReadAhead::NONE
            } else {
                self.source.packs.read_ahead(first)
            };
            for (nth, of) in blocks.take(if depth > 1 { ahead_max } else { 1 }).enumerate() {
                if of.block.bytes > 0
                    && let Some(name) = log.stores.packs.name(log.id, of.block.file.0)
                {
                    let rank = (nth < depth).then_some(Rank { blocks_before: nth, served_at });
                    let is_awaited = part.is_cold && nth == 0;
                    prefetches.push(Prefetch { name, of, rank, is_awaited });
                }
            }
        }
        prefetches
    }

    /// Lets the fetches that wait for the bucket take the blocks that have arrived, or time out.
    #[cold]
    pub(super) fn check_cold_jobs(&mut self, now: Time, context: &mut FetchContext<'_>) {
        self.cold.next_check = None;
        self.ready.extend(std::mem::take(&mut self.cold.long_polls));
        for (job, deadline) in std::mem::take(&mut self.cold.others) {
            let progress = &mut self.jobs[job].progress;
            for part in 0..progress.parts.len() {
                if std::mem::take(&mut progress.parts[part].is_cold) {
                    let part_id = PartId { job, part };
                    self.source.step_part(part_id, progress, false, &mut context.for_reading());
                }
                if now >= deadline && std::mem::take(&mut progress.parts[part].is_cold) {
                    progress.parts[part].error = ErrorCode::REQUEST_TIMED_OUT;
                }
            }
            self.run(job, now, context);
        }
    }

    /// Handles a finished read from the bucket. Returns the pack's name and the failure, if there
    /// was one. Returns `None` if the read is repeated.
    pub(crate) fn on_pack_read(
        &mut self,
        read: u64,
        result: Result<Bytes, ObjectFailure>,
        context: &mut FetchContext<'_>,
    ) -> Option<(Name, Option<PackReadFailure>)> {
        self.cold.next_check = Some(Time(0));
        self.source.packs.on_read(read, result, context.outputs)
    }
}
