//! Jobs with parts whose next records are only in the bucket. Such a part is *cold* until its block
//! is in the cache, and holds no other part up.
//!
//! A fetch without any records waits as a long poll. Other jobs wait here, up to a deadline. All
//! look again whenever a read ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::packs::Name;
use crate::shard::boundary::bucket::ObjectFailure;
use crate::shard::clients::fetch::Fetches;
use crate::shard::clients::fetch::blocks::BlockOf;
use crate::shard::clients::fetch::context::FetchContext;
use crate::shard::clients::fetch::ids::{JobId, PartId};
use crate::shard::clients::fetch::job::Purpose;
use crate::shard::clients::fetch::pack_cache::{DEPTH_MAX, Trouble, Wish};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::FETCH_WAIT_MS_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// How often waiting jobs look again, besides that. They may lack memory or the list of blocks.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// How long a search by time waits. Clients give up after 30 seconds.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// How many blocks of a job are considered at a time.
const WISHES_MAX: usize = 4096;

/// The jobs of a shard that wait for the bucket.
#[derive(Debug, Default)]
pub(crate) struct ColdJobs {
    pub(super) next_look: Option<Time>,
    /// These may have been answered meanwhile.
    long_polls: BTreeSet<JobId>,
    /// The others, with their deadlines.
    others: BTreeMap<JobId, Time>,
    /// The groups whose lists of packed blocks were just needed.
    pub groups: BTreeSet<RaftGroupId>,
}

impl Fetches {
    /// Asks for the next packed blocks of a job that has taken all it can. Returns whether the job
    /// waits for them.
    #[cold]
    pub(super) fn waits_for_bucket(
        &mut self,
        id: JobId,
        now: Time,
        context: &mut FetchContext<'_>,
    ) -> bool {
        let wishes = self.wishes(id, context);
        let (job, cache) = (&mut self.jobs[id], &mut self.source.packs);
        let is_cold = job.progress.parts.iter().any(|part| part.is_cold);
        let has_nothing = is_cold && !job.progress.may_end_early();
        let wait_ms =
            context.catalog.broker_config().bucket.fetch_wait_ms.min(FETCH_WAIT_MS_MAX.into());
        let wait = Duration::from_millis(wait_ms as u64);
        let (client, timeout) = match &job.purpose {
            Purpose::Fetch(fetch) => (fetch.ticket.connection().0, wait),
            Purpose::ListOffsets(ticket) => (ticket.connection().0, SEARCH_TIMEOUT),
            // Other queues wait for their turns meanwhile.
            Purpose::Queue(_) => (
                !u64::from(job.progress.parts[0].asked.key.0),
                if cache.is_failing { LOOK_PAUSE } else { wait },
            ),
        };
        cache.wish(client, wishes, has_nothing, job.progress.reads.is_fed, context.outputs);
        if !is_cold {
            return false;
        }
        let is_first = job.cold_until.is_none();
        let until = *job.cold_until.get_or_insert(now + timeout);
        self.cold.next_look.get_or_insert(now + LOOK_PAUSE);
        let Purpose::Fetch(fetch) = &mut job.purpose else {
            self.cold.others.extend(has_nothing.then_some((id, until)));
            return has_nothing;
        };
        // It is answered as soon as it has any records, and not before.
        job.progress.budget.iter_mut().for_each(|budget| budget.bytes_min = 1);
        if is_first {
            fetch.deadline = fetch.deadline.max(until);
        }
        self.cold.long_polls.insert(id);
        false
    }

    /// The packed blocks from each part's next offset on, as far as the disk lacks them.
    fn wishes(&mut self, id: JobId, context: &FetchContext<'_>) -> Vec<Wish> {
        let parts = &self.jobs[id].progress.parts;
        let mut wishes = Vec::new();
        let ahead_max = (WISHES_MAX / parts.len()).clamp(1, DEPTH_MAX + DEPTH_MAX / 2);
        for part in parts {
            let group = part.group_id.and_then(|id| context.groups.get(id));
            let (Some(group), Some(reader)) = (group, &part.reader) else { continue };
            let (log, key, next) = (&group.log, part.asked.key, reader.next_offset());
            let goes_on = part.is_cold || (part.error.is_none() && !reader.is_search());
            if !goes_on || !log.settled.is_only_packed(key, next) || wishes.len() >= WISHES_MAX {
                continue;
            }
            self.cold.groups.insert(log.id);
            let journal_from = log.partitions.by_key(key).map_or(next, |it| it.journal_from());
            let blocks = log.settled.packed.list.iter().flat_map(|it| it.blocks_from(key, next));
            let blocks = blocks.take_while(|it| {
                let first = it.first.max(next);
                first < journal_from && log.settled.is_only_packed(key, first)
            });
            let mut blocks = blocks.map(|&block| BlockOf { group: log.id, key, block }).peekable();
            let Some(first) = blocks.peek().filter(|it| it.block.first <= next) else { continue };
            let (depth, served) =
                if reader.is_search() { (1, Time(0)) } else { self.source.packs.depth(first) };
            for (nth, of) in blocks.take(if depth > 1 { ahead_max } else { 1 }).enumerate() {
                let name =
                    log.stores.packs.name(log.id, of.block.file.0).filter(|_| of.block.bytes > 0);
                let (rank, is_awaited) =
                    ((nth < depth).then_some((nth, served)), part.is_cold && nth == 0);
                wishes.extend(name.map(|name| Wish { name, of, rank, is_awaited }));
            }
        }
        wishes
    }

    /// Lets the waiting jobs take the blocks that have come, or give up.
    #[cold]
    pub(super) fn look_at_cold(&mut self, now: Time, context: &mut FetchContext<'_>) {
        self.cold.next_look = None;
        self.ready.extend(std::mem::take(&mut self.cold.long_polls));
        for (job, deadline) in std::mem::take(&mut self.cold.others) {
            let progress = &mut self.jobs[job].progress;
            for part in 0..progress.parts.len() {
                if std::mem::take(&mut progress.parts[part].is_cold) {
                    self.source.step_part(
                        PartId { job, part },
                        progress,
                        false,
                        &mut context.for_reading(),
                    );
                }
                if now >= deadline && std::mem::take(&mut progress.parts[part].is_cold) {
                    progress.parts[part].error = ErrorCode::REQUEST_TIMED_OUT;
                }
            }
            self.run(job, now, context);
        }
    }

    /// A read from the bucket is over. Returns its pack and what is wrong with that, unless the
    /// read is repeated.
    pub(crate) fn on_pack_read(
        &mut self,
        read: u64,
        result: Result<Bytes, ObjectFailure>,
        context: &mut FetchContext<'_>,
    ) -> Option<(Name, Option<Trouble>)> {
        self.cold.next_look = Some(Time(0));
        self.source.packs.on_read(read, result, context.outputs)
    }
}
