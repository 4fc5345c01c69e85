//! Fetch requests, which read batches for consumers from the cache or from disk.
//!
//! A fetch is a *job* with one reader for each partition. Readers that find all their records in
//! the journal cache run one after another. The others go through chunks of the journal together
//! (`behind`), or read dense files (`settled`). A job that found too few records waits
//! (`long_poll`). A ListOffsets request by timestamp is a job, too, because it must read batches.
//! Readers of committed records stop at the stable offset, and get no aborted batches (`sieve`).
//! The fetches of a session only name what has changed (`incremental`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kafka_protocol::messages::FetchRequest;
use rustc_hash::FxHashMap;
use slab::Slab;

use crate::journal::page::Page;
use crate::metadata::access::quota::QuotaKey;
use crate::metadata::{Catalog, PartitionPlacement, Topic};
use crate::partition::Partition;
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::RequestId;
use crate::shard::clients::access::Sessions;
use crate::shard::clients::access::quotas::Quotas;
use crate::shard::clients::connections::Connections;
use crate::shard::clients::fetch::blocks::Blocks;
use crate::shard::clients::fetch::chunks::{Chunks, For};
use crate::shard::clients::fetch::incremental::Route;
use crate::shard::clients::fetch::job::{FetchPartition, Job, Purpose};
use crate::shard::clients::fetch::list_offsets::ListOffsets;
use crate::shard::clients::fetch::long_poll::Waiter;
use crate::shard::clients::fetch::reader::{Cursor, Goal, PartitionReader, Step};
use crate::shard::clients::fetch::response::{answer_empty, fetch_response};
use crate::shard::clients::fetch::session_cache::SessionCache;
use crate::shard::cluster::Cluster;
use crate::shard::counters::FetchMetrics;
use crate::shard::repair::{FoundBy, Repairs};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::api::FETCH_INDEX;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::NO_SESSION;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::limits::{DENSE_BLOCK_BYTES, FETCH_CHUNKS_MAX, MemorySizes};
use hutong_protocol::model::ids::{ConnectionId, PartitionKey, RaftGroupId, ReadId};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

mod behind;
pub mod blocks;
mod chunks;
mod incremental;
mod job;
pub mod list_offsets;
mod long_poll;
mod reader;
mod response;
mod session;
mod session_cache;
mod settled;
mod sieve;
mod sweeps;

/// All jobs of a shard.
#[derive(Debug)]
pub(crate) struct Fetches<P> {
    jobs: Slab<Job<P>>,
    chunks: Chunks<P>,
    blocks: Blocks<P>,
    /// For each partition, the jobs that wait for it, in the order of their numbers. A request may
    /// name a partition many times, but its job is listed once.
    parked_on: FxHashMap<PartitionKey, Vec<Waiter>>,
    deadlines: BTreeSet<(Time, usize)>,
    /// The long poll of each client that has one.
    parked_of: FxHashMap<ConnectionId, usize>,
    /// How many partitions all waiting jobs have together.
    parked_parts: usize,
    parked_parts_max: usize,
    /// Waiting jobs that may have enough records now.
    ready: Vec<usize>,
    /// Waiting parts whose stable offset or log start may have moved.
    stirred: Vec<Waiter>,
    /// Where readers that lag behind continue, so that the next fetch needn't search the journal.
    cursors: Cursors,
    /// The parts of jobs that wait until a damaged entry is repaired, by the entry's place.
    lacking: BTreeMap<(RaftGroupId, Position), Vec<(usize, usize)>>,
    session_cache: SessionCache,
    metrics: FetchMetrics,
}

/// Cursors by partition and the offset that is read next.
type Cursors = FxHashMap<(PartitionKey, Offset), Cursor>;

/// How many cursors are kept. They only save a search, so when there are too many, all are dropped.
const CURSORS_MAX: usize = 4096;

/// The parts of the shard that jobs need.
pub(crate) struct FetchContext<'a, P> {
    pub memory: &'a MemorySizes,
    pub catalog: &'a Catalog,
    pub cluster: &'a Cluster,
    pub groups: &'a RaftGroups<P>,
    pub connections: &'a mut Connections<P>,
    pub sessions: &'a Sessions,
    pub quotas: &'a mut Quotas,
    pub repairs: &'a mut Repairs,
    pub outputs: &'a mut VecDeque<Output<P>>,
}

impl<P> Fetches<P> {
    /// Starts without jobs. The ids of fetch sessions follow from `seed`.
    pub fn new(memory: &MemorySizes, seed: u64) -> Self {
        Fetches {
            jobs: Slab::new(),
            chunks: Chunks::default(),
            blocks: Blocks::new(memory.dense_cache),
            parked_on: FxHashMap::default(),
            parked_parts: 0,
            parked_parts_max: memory.long_poll_partitions,
            deadlines: BTreeSet::new(),
            parked_of: FxHashMap::default(),
            ready: Vec::new(),
            stirred: Vec::new(),
            cursors: FxHashMap::default(),
            lacking: BTreeMap::new(),
            session_cache: SessionCache::new(memory.fetch_session_partitions, seed),
            metrics: FetchMetrics::default(),
        }
    }
}

impl<P: Page> Fetches<P> {
    /// Handles a Fetch request.
    pub(crate) fn on_fetch(
        &mut self,
        now: Time,
        request_id: RequestId,
        header: RequestHeader,
        request: &FetchRequest,
        context: &mut FetchContext<'_, P>,
    ) {
        context.connections.hold(request_id);
        let is_throttled = context.quotas.must_wait_to_fetch(request_id.connection, now);
        if is_throttled {
            let key = QuotaKey::FetchedBytes;
            context.quotas.throttle(request_id.connection, key, now, context.connections);
        }
        let route = self.route(now, (request_id, &header), request, is_throttled, context);
        self.end_detached(now);
        let session_id = match route {
            Route::Alone => NO_SESSION,
            Route::Session(id) => id,
            Route::Empty(code) => {
                return answer_empty(request_id, &header, code, NO_SESSION, context);
            }
        };
        if is_throttled {
            return answer_empty(request_id, &header, ErrorCode::NONE, session_id, context);
        }
        let id = self.jobs.insert(Job::of_fetch(now, request_id, header, request, context));
        match session_id {
            NO_SESSION => self.jobs[id].add_request(request, context),
            _ => self.attach(id, session_id, request, context),
        }
        self.run(id, now, context);
    }

    /// Begins a ListOffsets request that must read batches.
    pub(crate) fn on_list_offsets(
        &mut self,
        now: Time,
        request_id: RequestId,
        header: RequestHeader,
        request: ListOffsets,
        lookups: Vec<(PartitionPlacement, Goal, Offset)>,
        context: &mut FetchContext<'_, P>,
    ) {
        context.connections.hold(request_id);
        let of_lookup =
            |(placement, goal, offset)| FetchPartition::of_lookup(placement, goal, offset);
        let job_parts = lookups.into_iter().map(of_lookup).collect();
        let purpose = Purpose::ListOffsets(request);
        let job = Job::new(request_id, header, purpose, job_parts);
        let id = self.jobs.insert(job);
        self.run(id, now, context);
    }

    /// Whether memory is short, and the jobs that wait for the disk could fill it. A job holds its
    /// pages while it waits for the next. So each is then answered after one block or chunk.
    fn is_crowded(&self, memory: &MemorySizes) -> bool {
        let reading = self.jobs.len().saturating_sub(self.parked_of.len());
        memory.consumer_reads.is_some() && reading * memory.fetch_response > memory.unsent
    }

    /// Continues a job until it is answered, or waits for more records or for the disk.
    fn run(&mut self, id: usize, now: Time, context: &mut FetchContext<'_, P>) {
        if self.is_crowded(context.memory)
            && let Job { at: 0, purpose: Purpose::Fetch(fetch), .. } = &mut self.jobs[id]
        {
            fetch.bytes_max = fetch.bytes_max.min(DENSE_BLOCK_BYTES);
            fetch.bytes_min = fetch.bytes_min.min(DENSE_BLOCK_BYTES / 2);
        }
        while self.jobs[id].at < self.jobs[id].parts.len() {
            let at = self.jobs[id].at;
            self.jobs[id].at += 1;
            self.step_part(id, at, false, context);
        }
        if self.catch_up(id, context) {
            self.finish(id, now, context);
        }
        self.read_ahead(context);
    }

    /// Takes the parts that lag behind through the chunks in memory, always the one that is
    /// furthest behind. Then requests the next chunk. Returns false if the job must wait for it.
    fn catch_up(&mut self, id: usize, context: &mut FetchContext<'_, P>) -> bool {
        while self.jobs[id].reads.waiting == 0
            && let Some(part) = self.jobs[id].behind.furthest()
        {
            self.step_part(id, part, true, context);
        }
        let chunks_max = if self.is_crowded(context.memory) { 1 } else { FETCH_CHUNKS_MAX };
        let job = &mut self.jobs[id];
        if job.reads.waiting > 0 {
            return false;
        }
        if matches!(job.purpose, Purpose::Fetch(_))
            && job.taken > 0
            && job.behind.is_enough(chunks_max)
        {
            for part in job.behind.give_up() {
                self.keep_cursor(id, part);
            }
            return true;
        }
        let Some((group, position)) = job.behind.next_read() else {
            // A part that waits for another node's repair doesn't hold up the records of the
            // others.
            return job.lacking == 0 || (matches!(job.purpose, Purpose::Fetch(_)) && job.taken > 0);
        };
        let bytes = self.chunks.bytes_needed(group, position);
        if let Some(group) = context.groups.get(group) {
            let journal = &group.log.journal;
            let reader = For::Job(id);
            self.chunks.read(journal, group.log.id, position, bytes, reader, context.outputs);
        }
        false
    }

    /// Lets a part take the records that it can have now. They come from one chunk if chunks are
    /// `allowed`, and otherwise only from the cache.
    fn step_part(
        &mut self,
        id: usize,
        at: usize,
        allowed: bool,
        context: &mut FetchContext<'_, P>,
    ) {
        let job = &mut self.jobs[id];
        let part = &mut job.parts[at];
        if !part.error.is_none() {
            return;
        }
        let Some(group) = part.group.and_then(|group| context.groups.get(group)) else {
            // This node had the group when the request came.
            part.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            return;
        };
        let Some(partition) = group.log.partitions.by_key(part.asked.key) else {
            part.error = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            return;
        };
        let Some(end) = part.begin(partition, &mut self.cursors) else { return };
        let reader = part.reader.as_mut().expect("it has begun");
        if reader.next_offset() < partition.log_start() {
            // The records were deleted while the disk was being read, so the bytes may belong to
            // another segment. A search for a timestamp has no requested offset that could be
            // wrong, so it continues at the new start.
            if matches!(job.purpose, Purpose::Fetch(_)) {
                part.error = ErrorCode::OFFSET_OUT_OF_RANGE;
                return;
            }
            part.asked.offset = partition.log_start();
            reader.begin_again(part.asked.offset);
        }
        job.first = job.first.min(at);
        let (others, had) = (job.taken - reader.bytes, reader.bytes);
        let is_overtaken = at == job.first && others > 0;
        if let Purpose::Fetch(fetch) = &job.purpose {
            let mut room = fetch.bytes_max.saturating_sub(others);
            if !allowed && !part.needs_block && (!job.behind.is_empty() || job.reads.waiting > 0) {
                // Parts that lag behind come later. Half of the response is kept for them, because
                // they may come before this part in the request.
                room = room.saturating_sub(fetch.bytes_max / 2);
            }
            reader.bound(part.asked.bytes_max.min(room), others == 0 || is_overtaken);
        }
        reader.end = end;
        let sift_from = part.asked.committed_only.then_some(reader.next_offset());
        if self.take_settled((id, at), group, partition, context) {
            self.take_journal((id, at), allowed, group, partition, context);
        }
        let job = &mut self.jobs[id];
        if is_overtaken && job.taken > others + had {
            job.make_way_for_first();
        }
        if let Some(from) = sift_from
            && let Some(reader) = &mut self.jobs[id].parts[at].reader
        {
            reader.sift(from, partition);
        }
    }

    fn take_journal(
        &mut self,
        (id, at): (usize, usize),
        allowed: bool,
        group: &RaftGroup<P>,
        partition: &Partition,
        context: &mut FetchContext<'_, P>,
    ) {
        let job = &mut self.jobs[id];
        let part = &mut job.parts[at];
        let reader = part.reader.as_mut().expect("it has begun");
        let before = reader.bytes;
        let step = reader.step(group, partition, allowed.then_some(&mut self.chunks));
        job.taken += reader.bytes - before;
        match step {
            Step::Done => {
                job.behind.done(allowed && reader.is_full());
                self.keep_cursor(id, at);
            }
            Step::Chunk { position } => {
                let there = allowed && self.chunks.find(group.log.id, position).is_some();
                job.behind.put(at, group.log.id, position, there || !allowed);
            }
            Step::Damaged(Cursor { position, previous_crc }) => {
                let offset = reader.next_offset();
                let by = FoundBy::Consumer { offset, key: part.asked.key };
                let (repairs, outputs) = (&mut *context.repairs, &mut *context.outputs);
                let comes = repairs.damaged(group, position, previous_crc, by, outputs);
                // If the entry is still damaged after a repair, it isn't repaired again, because
                // that could go on forever.
                if comes && part.lacked != Some(position) {
                    (part.lacks, part.lacked) = (Some(position), Some(position));
                    job.lacking += 1;
                    let place = (group.log.id, group.log.journal.entry_start(position));
                    self.lacking.entry(place).or_default().push((id, at));
                } else {
                    part.error = ErrorCode::KAFKA_STORAGE_ERROR;
                }
            }
        }
    }

    /// Notes that a group's journal was cut off.
    pub(crate) fn on_truncated(&mut self, group: RaftGroupId, cut: Position) {
        self.chunks.truncate(group, cut);
        self.blocks.forget();
        self.cursors.clear();
    }

    /// Keeps the place where this part ended, so that the next fetch can continue there.
    fn keep_cursor(&mut self, id: usize, at: usize) {
        let part = &self.jobs[id].parts[at];
        if let Some((offset, cursor)) = part.reader.as_deref().and_then(PartitionReader::cursor) {
            if self.cursors.len() >= CURSORS_MAX {
                self.cursors.clear();
            }
            self.cursors.insert((part.asked.key, offset), cursor);
        }
    }

    /// Notes that a damaged entry has been repaired, or that no node has a good copy.
    pub(crate) fn on_repair(
        &mut self,
        now: Time,
        group: RaftGroupId,
        at: Position,
        repaired: bool,
        context: &mut FetchContext<'_, P>,
    ) {
        if repaired {
            self.chunks.truncate(group, at);
        }
        let mut woken = Vec::new();
        for (id, at_part) in self.lacking.remove(&(group, at)).unwrap_or_default() {
            // The job may have been answered without this part, and its number may belong to
            // another job now.
            let Some(job) = self.jobs.get_mut(id) else { continue };
            let Some(part) = job.parts.get_mut(at_part) else { continue };
            let Some(position) = part.lacks.take_if(|_| part.group == Some(group)) else {
                continue;
            };
            job.lacking -= 1;
            let reads = job.behind.reading().is_some();
            match repaired {
                true => job.behind.put(at_part, group, position, !reads),
                false => part.error = ErrorCode::KAFKA_STORAGE_ERROR,
            }
            if !reads && !woken.contains(&id) {
                woken.push(id);
            }
        }
        for id in woken {
            self.run(id, now, context);
        }
    }

    /// Notes that a read of the journal is done.
    pub(crate) fn on_read(
        &mut self,
        now: Time,
        group: RaftGroupId,
        read: ReadId,
        result: Result<P, IoFailure>,
        context: &mut FetchContext<'_, P>,
    ) {
        let (readers, done) = self.chunks.on_read(group, read, result);
        // If the position was deleted meanwhile, nobody needs it any more. Its readers continue
        // after it.
        if let Err((position, failure)) = done
            && context.groups.get(group).is_some_and(|own| own.log.journal.start() <= position)
        {
            let line = format!("group {group}: a journal read failed: {failure:?}");
            context.outputs.push_back(Output::Log { level: LogLevel::Error, line });
            for id in &readers {
                if let Some(job) = self.jobs.get_mut(*id) {
                    if let Some((group, position)) = job.behind.reading() {
                        context.repairs.unreadable(group, position);
                    }
                    for part in job.behind.failed() {
                        job.parts[part].error = ErrorCode::KAFKA_STORAGE_ERROR;
                    }
                }
            }
        }
        for id in readers {
            if let Some(job) = self.jobs.get_mut(id) {
                job.behind.go_on();
                self.run(id, now, context);
            }
        }
        self.read_ahead(context);
    }

    /// Requests the chunks that will be needed soon.
    fn read_ahead(&mut self, context: &mut FetchContext<'_, P>) {
        while let Some(ahead) = self.chunks.next_ahead() {
            // In a crowd, the chunk would be evicted before it is used.
            let group =
                context.groups.get(ahead.group).filter(|_| !self.is_crowded(context.memory));
            let Some(group) = group else { continue };
            let journal = &group.log.journal;
            let position = journal.entry_start(ahead.position);
            // An entry that isn't flushed yet can't be read from disk. If an entry didn't fit into
            // its segment, the flushed part of the journal may end before the cache begins.
            if position < journal.cache_start() && position < journal.flush_position() {
                let bytes = self.chunks.bytes_needed(group.log.id, position);
                let later = For::Later(ahead);
                self.chunks.read(journal, group.log.id, position, bytes, later, context.outputs);
            }
        }
    }

    /// Answers a job whose parts have all been read, or lets it wait for more records.
    fn finish(&mut self, id: usize, now: Time, context: &mut FetchContext<'_, P>) {
        let job = &mut self.jobs[id];
        if let Purpose::Fetch(fetch) = &mut job.purpose {
            let bytes = job.taken;
            let failed = job.parts.iter().any(|part| !part.error.is_none());
            // If the client has disconnected during the read, nothing would ever end its long poll.
            let open = context.connections.is_open(job.request_id.connection);
            if bytes < fetch.bytes_min && !failed && open && now < fetch.deadline {
                fetch.missing = long_poll::missing(fetch.bytes_min - bytes, &job.parts, context);
                return self.park(id, now);
            }
        }
        let mut job = self.jobs.remove(id);
        if let Err(code) = self.keep_news(id, &mut job, context) {
            return answer_empty(job.request_id, &job.header, code, NO_SESSION, context);
        }
        match job.purpose {
            Purpose::Fetch(ref fetch) => {
                self.count(&job, context);
                let (connection, key) = (job.request_id.connection, QuotaKey::FetchedBytes);
                if context.quotas.spend(connection, key, job.taken, now) {
                    context.quotas.throttle(connection, key, now, context.connections);
                }
                let response = fetch_response(&job, fetch, context);
                context.connections.answer_parts(job.request_id, response);
            }
            Purpose::ListOffsets(request) => {
                request.answer(job.request_id, &job.header, &job.parts, context.connections);
            }
        }
    }

    fn count(&mut self, job: &Job<P>, context: &mut FetchContext<'_, P>) {
        for part in &job.parts {
            context.connections.traffic.error(FETCH_INDEX, part.error);
            let Some(reader) = &part.reader else { continue };
            if !part.error.is_none() || reader.bytes == 0 {
                continue;
            }
            self.metrics.bytes += reader.answer_bytes() as u64;
            self.metrics.records += (reader.next_offset().0 - part.asked.offset.0) as u64;
            if reader.needed_disk() {
                self.metrics.cache_misses += 1;
            } else {
                self.metrics.cache_hits += 1;
            }
        }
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

/// The group and key of a topic's partition.
pub fn place(topic: &Topic, partition: i32) -> Option<PartitionPlacement> {
    topic.partitions.get(usize::try_from(partition).ok()?).copied()
}

/// Checks that this shard leads a partition, and in the epoch that the client expects. -1 means
/// that the client doesn't know the epoch.
pub(crate) fn check_leader<P: Page>(
    placement: PartitionPlacement,
    epoch: i32,
    context: &FetchContext<'_, P>,
) -> ErrorCode {
    let Some(group) = context.groups.get(placement.group) else {
        return ErrorCode::NOT_LEADER_OR_FOLLOWER;
    };
    if !group.log.is_serving() {
        return ErrorCode::NOT_LEADER_OR_FOLLOWER;
    }
    let own = group.log.replica.term().0 as i32;
    match epoch {
        _ if group.log.partitions.slot(placement.key).is_none() => {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        }
        epoch if epoch >= 0 && epoch < own => ErrorCode::FENCED_LEADER_EPOCH,
        epoch if epoch > own => ErrorCode::UNKNOWN_LEADER_EPOCH,
        _ => ErrorCode::NONE,
    }
}
