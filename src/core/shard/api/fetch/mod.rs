//! Fetch requests: decides which records are read, and when and how they are sent. `shard/read`
//! does the reading.
//!
//! Each fetch is tracked as a *job*, which has one *part* for each requested partition. A
//! ListOffsets request by timestamp is a job, too, because it must read batches. This file keeps
//! the jobs, continues them and answers them.
//!
//! - `context`: the shard's state that jobs borrow, and the checks of a partition
//! - `job`: a request, with its partitions and its limits on bytes
//! - `long_poll`: a fetch that found too few records waits for more
//! - `cold`: a job waits for records that are only in the bucket
//! - `catalog_changes`: checks a fetch again whose topic may have changed while it waited
//! - `beyond_end`: a fetch from beyond the log's end waits for a read index check
//! - `guessed_starts`: offset 0 may stand for the log start of an added partition
//! - `incremental`, `session`, `session_cache`: fetch sessions, whose requests only name changes
//! - `racks`: consumers read from a follower in their own rack
//! - `response`: the response to a fetch
//! - `list_offsets`, `lookups`: ListOffsets and OffsetForLeaderEpoch
//! - `for_broker`: the broker's own reads, such as those for share groups and for moves
//! - `counting`: counts what each client reads of each topic
//! - `disk_readers`: counts which clients get records from the disk
//! - `known_readers`: tracks each reader's offset, so that the cache keeps the records it needs

use std::collections::BTreeSet;

use kafka_protocol::messages::FetchRequest;
use rustc_hash::FxHashMap;
use slab::Slab;

use crate::journal::buffer::Buffer;
use crate::metadata::access::quota::QuotaKey;
use crate::shard::api::fetch::disk_readers::{BROKER, DiskReaders};
use crate::shard::api::fetch::incremental::FetchRoute;
use crate::shard::api::fetch::job::{Job, Purpose};
use crate::shard::api::fetch::lookups::Lookups;
use crate::shard::api::fetch::response::{answer_empty, fetch_response};
use crate::shard::api::fetch::session_cache::SessionCache;
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::counters::{DiskReader, FetchMetrics};
use crate::shard::read::dense::blocks::BlockOf;
use crate::shard::read::ids::{JobId, PartId};
use crate::shard::read::progress::{FetchPartition, ReadProgress};
use crate::shard::read::source::RecordSource;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::api::FETCH_INDEX;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::NO_SESSION;
use hutong_protocol::limits::MemorySizes;
use hutong_protocol::model::ids::{ConnectionId, PartitionKey, RaftGroupId, ReadId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time};

mod beyond_end;
mod catalog_changes;
mod cold;
mod context;
mod counting;
mod disk_readers;
mod for_broker;
mod guessed_starts;
mod incremental;
mod job;
mod known_readers;
pub mod list_offsets;
mod long_poll;
mod lookups;
mod racks;
mod response;
mod session;
mod session_cache;

pub(crate) use context::{FetchContext, place};
pub(crate) use for_broker::{Read, ReadFor, ReadResult, Worker};
pub(crate) use known_readers::KnownReaders;
pub(crate) use response::Response;

/// All reads in progress on a shard. Each is a *job*: a fetch, a search by timestamp, or a read
/// that the broker makes for itself.
#[derive(Debug)]
pub(crate) struct Fetches {
    jobs: Slab<Job>,
    source: RecordSource,
    /// For each partition, the long polls that wait for its records, sorted by job id. A request
    /// may name a partition many times, but its job is listed once.
    parked_on: FxHashMap<PartitionKey, Vec<PartId>>,
    deadlines: BTreeSet<(Time, JobId)>,
    /// The long poll of each client that has one.
    parked_of: FxHashMap<ConnectionId, JobId>,
    /// How many partitions all waiting jobs have together.
    parked_parts: usize,
    parked_parts_max: usize,
    /// Waiting jobs that may have enough records now.
    ready: Vec<JobId>,
    /// Partitions of long polls whose stable offset or log start may have moved.
    maybe_moved: Vec<PartId>,
    /// The results of the broker's own reads, until the queue, move or registry collects them.
    found: Vec<(ReadFor, Result<ReadResult, ErrorCode>)>,
    /// The Raft groups whose consumers were just redirected to a follower in their rack.
    sent_away: Vec<RaftGroupId>,
    pending_checks: Vec<beyond_end::PendingCheck>,
    pub cold: cold::ColdJobs,
    session_cache: SessionCache,
    metrics: FetchMetrics,
    disk_readers: DiskReaders,
    pub known_readers: KnownReaders,
    /// How many reads of journals and dense files are done.
    reads_done: u64,
}

impl Fetches {
    /// Starts without jobs. `seed` seeds the random ids of fetch sessions.
    pub fn new(memory: &MemorySizes, seed: u64) -> Self {
        Fetches {
            jobs: Slab::new(),
            source: RecordSource::new(memory),
            parked_on: FxHashMap::default(),
            parked_parts: 0,
            reads_done: 0,
            parked_parts_max: memory.long_poll_partitions,
            deadlines: BTreeSet::new(),
            parked_of: FxHashMap::default(),
            ready: Vec::new(),
            maybe_moved: Vec::new(),
            found: Vec::new(),
            sent_away: Vec::new(),
            pending_checks: Vec::new(),
            cold: Default::default(),
            session_cache: SessionCache::new(memory.fetch_session_partitions, seed),
            metrics: FetchMetrics::default(),
            disk_readers: DiskReaders::default(),
            known_readers: KnownReaders::default(),
        }
    }

    /// Passes the time of the new turn to the caches, which drop their expired blocks.
    #[inline]
    pub(crate) fn begin_turn(&mut self, now: Now) {
        self.source.wallclock = now.wallclock;
        self.source.blocks.begin_turn(now.time);
        self.source.packs.begin_turn(now.time);
    }

    /// Handles a Fetch request.
    pub(crate) fn on_fetch(
        &mut self,
        now: Time,
        request_context: RequestContext,
        request: &FetchRequest,
        context: &mut FetchContext<'_>,
    ) {
        context.connections.hold(request_context.id);
        let is_throttled = context.quotas.must_wait_to_fetch(request_context.connection(), now);
        if is_throttled {
            let key = QuotaKey::FetchedBytes;
            context.quotas.throttle(request_context.connection(), key, now, context.connections);
        }
        let route = self.route(now, request_context, request, is_throttled, context);
        self.end_detached(now);
        let session_id = match route {
            FetchRoute::Alone => NO_SESSION,
            FetchRoute::Session(id) => id,
            FetchRoute::Empty(code) => {
                return answer_empty(request_context, code, NO_SESSION, context);
            }
        };
        if is_throttled {
            return answer_empty(request_context, ErrorCode::NONE, session_id, context);
        }
        let id = self.jobs.insert(Job::of_fetch(now, request_context, request, context));
        match session_id {
            NO_SESSION => self.jobs[id].add_request(request, context),
            _ => self.attach(id, session_id, request, context),
        }
        if !request.rack_id.is_empty() {
            let away =
                self.jobs[id].progress.parts.iter().filter(|part| part.preferred_replica >= 0);
            self.sent_away.extend(away.filter_map(|part| part.group_id));
        }
        self.run(id, now, context);
    }

    /// Makes each Raft group whose consumers were just redirected to a follower announce every
    /// commit at once. Otherwise these consumers would see new records late.
    pub(crate) fn hurry_followers(&mut self, groups: &mut RaftGroups) {
        while let Some(group) = self.sent_away.pop() {
            if let Some(group) = groups.get_mut(group) {
                group.log.replica.hurry_term();
            }
        }
    }

    /// Begins a ListOffsets request that must read batches.
    pub(crate) fn on_list_offsets(
        &mut self,
        now: Time,
        lookups: Lookups,
        progress: ReadProgress,
        context: &mut FetchContext<'_>,
    ) {
        context.connections.hold(lookups.request_context.id);
        let id = self.jobs.insert(Job::new(Purpose::ListOffsets(Box::new(lookups)), progress));
        self.run(id, now, context);
    }

    /// Whether the node runs with reduced memory sizes, and the fetches that wait for the disk
    /// could use up their share. A fetch holds the buffers that it has read while it waits for
    /// more. So each fetch is then answered after one block, or one read of the journal.
    fn is_crowded(&self, memory: &MemorySizes) -> bool {
        let reading = self.jobs.len().saturating_sub(self.parked_of.len());
        memory.consumer_reads.is_some() && reading * memory.fetch_response > memory.unsent
    }

    /// Continues a job until it is answered, or waits for more records or for the disk.
    fn run(&mut self, id: JobId, now: Time, context: &mut FetchContext<'_>) {
        self.jobs[id].follow_catalog(context);
        let is_crowded = self.is_crowded(context.memory);
        let progress = &mut self.jobs[id].progress;
        if self.source.read(id, progress, is_crowded, &mut context.for_reading())
            && !(progress.reads.has_packed && self.waits_for_bucket(id, now, context))
        {
            self.finish(id, now, context);
        }
        self.read_ahead(context);
    }

    /// Notes that a group's journal was truncated at `cut`.
    pub(crate) fn on_truncated(&mut self, group_id: RaftGroupId, cut: Position) {
        self.source.on_truncated(group_id, cut);
    }

    /// Notes that a damaged entry has been repaired, or that no node has a good copy.
    pub(crate) fn on_repair(
        &mut self,
        now: Time,
        group_id: RaftGroupId,
        at: Position,
        repaired: bool,
        context: &mut FetchContext<'_>,
    ) {
        if repaired {
            // A reader that has skipped the damaged journal entry goes back to it. Otherwise it
            // would report the repaired entry as damaged again.
            let parts = self.jobs.iter_mut().flat_map(|(_, job)| &mut job.progress.parts);
            let parts = parts.filter(|part| part.group_id == Some(group_id));
            parts.filter_map(|part| part.reader.as_mut()).for_each(|reader| reader.retry_skipped());
        }
        let mut woken = Vec::new();
        for id in self.source.on_repair(group_id, at, repaired) {
            // The job may have been answered without this partition, and its id may have been
            // reused for another job.
            if let Some(job) = self.jobs.get_mut(id.job)
                && job.progress.on_repair(id.part, group_id, repaired)
                && !woken.contains(&id.job)
            {
                woken.push(id.job);
            }
        }
        for id in woken {
            self.run(id, now, context);
        }
    }

    /// How many reads the disk has finished. `None` if no read waits for it now.
    pub(crate) fn reads_done_while_others_wait(&self) -> Option<u64> {
        let is_reading = self.source.chunks.is_reading() || self.source.blocks.is_reading();
        is_reading.then_some(self.reads_done)
    }

    /// Notes that a read of the journal is done.
    pub(crate) fn on_read(
        &mut self,
        now: Time,
        group_id: RaftGroupId,
        read: ReadId,
        result: Result<Buffer, IoFailure>,
        context: &mut FetchContext<'_>,
    ) {
        self.reads_done += 1;
        let judge = context.groups.get(group_id).map(|group| group.judge());
        let (readers, done) = self.source.chunks.on_read(group_id, read, result, judge);
        let has_failed = done.is_err();
        // A failed read is no error if that part of the journal was deleted meanwhile. The fetches
        // that waited for it continue at the journal's new start.
        if let Err((position, failure)) = done
            && context
                .groups
                .get(group_id)
                .is_some_and(|group| group.log.journal.start() <= position)
        {
            let line = format!("Raft group {group_id}: a journal read failed: {failure:?}");
            context.outputs.push_back(Output::Log { level: LogLevel::Error, line });
            // A bad sector doesn't fail the fetches that wait for this read. They go on as they do
            // around any other damaged journal entry.
            if !failure.is_bad_sector() {
                for id in &readers {
                    if let Some(job) = self.jobs.get_mut(*id) {
                        job.progress.on_unreadable();
                    }
                }
            }
        }
        for id in readers {
            if let Some(job) = self.jobs.get_mut(id) {
                job.progress.behind.go_on();
                self.run(id, now, context);
            }
        }
        if has_failed {
            self.source.chunks.forget_unreadable();
        }
        self.read_ahead(context);
    }

    /// Notes that a read of a dense file is over. Returns the blocks that were found damaged.
    pub(crate) fn on_block_read(
        &mut self,
        now: Time,
        read: u64,
        buffer: Option<Buffer>,
        context: &mut FetchContext<'_>,
    ) -> Vec<BlockOf> {
        self.reads_done += 1;
        let mut damaged = Vec::new();
        for (of, buffer) in self.source.blocks.on_read(read, buffer, context.outputs) {
            let has_failed = buffer.is_none();
            for id in self.source.blocks.arrive(now, &of, buffer) {
                let progress = &mut self.jobs[id.job].progress;
                self.source.on_block(id, progress, &of, has_failed, &mut context.for_reading());
                self.run(id.job, now, context);
            }
            if context.groups.get(of.group).is_none() {
                self.source.blocks.forget();
            }
            if has_failed {
                damaged.push(of);
            }
        }
        damaged
    }

    fn read_ahead(&mut self, context: &mut FetchContext<'_>) {
        let is_crowded = self.is_crowded(context.memory);
        self.source.read_ahead(is_crowded, context.groups, context.outputs);
    }

    /// Answers a job whose partitions have all been read, or lets it wait for more records.
    fn finish(&mut self, id: JobId, now: Time, context: &mut FetchContext<'_>) {
        let job = &mut self.jobs[id];
        if let Purpose::Fetch(fetch) = &mut job.purpose {
            let short = job.progress.bytes_short();
            let failed = job.progress.parts.iter().any(|part| !part.error.is_none());
            // If the client has disconnected during the read, nothing would ever end its long poll.
            let open = context.connections.is_open(fetch.request_context.connection());
            if short > 0 && !failed && open && now < fetch.deadline {
                fetch.missing = long_poll::missing(short, &job.progress.parts, context);
                if let Some(due_in) = long_poll::due_in(&job.progress.parts) {
                    fetch.deadline = fetch.deadline.min(now + due_in);
                }
                return self.park(id, now);
            }
            if failed && open && self.needs_read_index_check(id, now, context.groups) {
                return self.park(id, now);
            }
            if failed && open && self.follow_guesses(id, now, context) {
                return;
            }
        }
        let mut job = self.jobs.remove(id);
        self.known_readers.note(&job, now);
        let kept = self.keep_changed(id, &mut job, context);
        match job.purpose {
            Purpose::Fetch(ref fetch) => {
                if let Err(code) = kept {
                    return answer_empty(fetch.request_context, code, NO_SESSION, context);
                }
                self.count(now, &job, fetch.request_context.connection(), context);
                context.count_fetch(fetch, &job.progress.parts);
                let connection = fetch.request_context.connection();
                let key = QuotaKey::FetchedBytes;
                if context.quotas.spend(connection, key, job.progress.taken, now) {
                    context.quotas.throttle(connection, key, now, context.connections);
                }
                let response = fetch_response(&job, fetch, context);
                context.connections.answer_parts(fetch.request_context.id, response);
            }
            Purpose::ListOffsets(lookups) => {
                let request_context = lookups.request_context;
                let response = lookups.finish(&job.progress, context.catalog);
                context.connections.respond(request_context, &response);
            }
            Purpose::Broker(reader) => {
                for part in &job.progress.parts {
                    if part.reader.as_ref().is_some_and(|reader| reader.disk_bytes > 0) {
                        self.count_disk_read(now, part, reader.connection(), context);
                    }
                }
                self.found.push((reader, ReadResult::of(job.progress)));
            }
        }
    }

    fn count(
        &mut self,
        now: Time,
        job: &Job,
        connection: ConnectionId,
        context: &mut FetchContext<'_>,
    ) {
        for part in &job.progress.parts {
            if part.preferred_replica < 0 {
                context.connections.traffic.error(FETCH_INDEX, part.error);
            }
            let Some(reader) = &part.reader else { continue };
            if !part.error.is_none() || reader.bytes == 0 {
                continue;
            }
            self.metrics.bytes += reader.answer_bytes() as u64;
            self.metrics.records += (reader.next_offset().0 - part.asked.offset.0) as u64;
            if reader.needed_disk() {
                self.metrics.cache_misses += 1;
                self.count_disk_read(now, part, Some(connection), context);
            } else {
                self.metrics.cache_hits += 1;
            }
        }
    }

    /// Counts the bytes that a job has read of one partition from the disk or the bucket, under the
    /// id of its client. Without a `connection`, they count for the broker itself.
    #[cold]
    fn count_disk_read(
        &mut self,
        now: Time,
        part: &FetchPartition,
        connection: Option<ConnectionId>,
        context: &FetchContext<'_>,
    ) {
        if let Some(reader) = part.reader.as_ref().filter(|reader| reader.disk_bytes > 0)
            && let Some((topic, _)) = context.catalog.stored_partition(reader.key)
        {
            let client_id = connection.map_or(BROKER, |id| context.connections.reader_id(id));
            self.disk_readers.add(now, client_id, &topic.name, reader.disk_bytes as u64);
        }
    }

    /// The clients that have got records from the disk or the bucket, by topic.
    pub fn disk_readers(&self) -> Vec<DiskReader> {
        self.disk_readers.list()
    }

    /// The counters, and the size of the fetch sessions.
    pub fn metrics(&self) -> FetchMetrics {
        let (sessions, session_partitions) = self.session_cache.size();
        let session_evictions = self.session_cache.evictions;
        FetchMetrics { sessions, session_partitions, session_evictions, ..self.metrics }
    }

    /// How many jobs are in progress, including long polls.
    pub fn jobs(&self) -> usize {
        self.jobs.len()
    }
}
