//! Produce requests: they are checked, queued, and answered when their acknowledgement level is
//! reached.
//!
//! The steps of a request are `#[inline(always)]`. Otherwise their large results would be passed
//! through memory.
//!
//! - `checks`: whether a batch may be queued, and where
//! - `transactional`, `mirror`: the requests of transactions and of mirrors
//! - `mirror_trims`: a mirror's deletions, which wait until the catalog is known to be current
//! - `held`: batches that wait while their records are checked against schemas
//! - `registry`: the batches of the schema registry
//! - `order`: whether a batch is the oldest one that its producer has
//! - `answers`: encodes the responses

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use slab::Slab;

use crate::metadata::{Catalog, Topic};
use crate::shard::api::produce::answers::{
    LastTemplate, LeaderFinder, encode_appended, encode_multi, encode_outcome, encode_refusal,
};
use crate::shard::api::produce::checks::Checked;
use crate::shard::api::produce::held::{BatchOrigin, HeldRequests};
use crate::shard::api::produce::mirror_trims::MirrorTrim;
use crate::shard::api::transactions::Refusals;
use crate::shard::boundary::request_ids::{RequestContext, RequestId};
use crate::shard::clients::access::Sessions;
use crate::shard::clients::connections::{Connections, Direction};
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::duplicates::BatchComparison;
use crate::shard::log::gaps::Gaps;
use crate::shard::log::outcome::{Appended, ProduceOutcome};
use crate::shard::log::request_queue::{
    BatchOrder, ProduceAnswer, QueuedBatch, QueuedRequests, SingleProduce,
};
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::kafka::api::PRODUCE_INDEX;
use hutong_protocol::kafka::decode_error::DecodeError;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::mirror::{FROM_BYTES, MIRROR_ACKS};
use hutong_protocol::kafka::produce::{
    PRODUCE_TOPIC_IDS_FROM, PRODUCE_VERSION_MIN, ProduceRequest, set_throttle_time,
};
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::{PENDING_RESPONSES_MAX, PRODUCE_DECOMPRESSED_BYTES_MAX};
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::ids::{ConnectionId, TopicId};
use hutong_protocol::model::time::{Now, Time};

pub mod answers;
pub(crate) mod checks;
mod held;
mod mirror;
mod mirror_trims;
mod order;
mod registry;
mod transactional;

/// The parts of the shard that a Produce request needs.
pub struct Produce<'a> {
    pub catalog: &'a Catalog,
    pub cluster: &'a ClusterView,
    pub groups: &'a mut RaftGroups,
    pub connections: &'a mut Connections,
    pub sessions: &'a mut Sessions,
    pub state: &'a mut ProduceState,
    /// The Raft groups that couldn't join the request's transaction while the request waited, each
    /// with the reason.
    pub refusals: &'a Refusals,
}

/// A shard's state between Produce requests.
#[derive(Default)]
pub struct ProduceState {
    requests: Slab<MultiProduce>,
    template: LastTemplate,
    /// The index in the catalog of the last batch's topic.
    last_topic: u32,
    pub(crate) gaps: Gaps,
    /// The repeated batches whose stored batches are committed, until their comparison begins.
    pub(crate) duplicates: VecDeque<BatchComparison>,
    /// The deletions that mirrors have asked for, which wait until the catalog is known to be
    /// current.
    mirror_trims: Vec<MirrorTrim>,
    pub(crate) held: HeldRequests,
    /// The outcomes of the schema registry's batches, by the numbers of its requests.
    pub(crate) registry_outcomes: Vec<(u64, ProduceOutcome)>,
    /// Whether there is work for `mirror_trims`, `held`, `duplicates` or the schema registry. With
    /// this flag, a turn without such work needs one check instead of four.
    pub(crate) has_waiters: bool,
    /// How many bytes were decompressed in this turn to count records.
    pub(crate) decompressed_bytes: u64,
    /// The bytes and requests in the request queues of all Raft groups. It is only used while
    /// requests are accepted.
    pub(crate) backlog: QueuedRequests,
}

/// The result of a Produce request's first step.
pub(crate) enum Taken {
    /// The request's batches are queued or refused.
    Done,
    /// Nothing was done yet, because the request's Raft groups must first be enrolled in its
    /// transaction.
    Transactional,
}

/// A request with several batches. It is kept until each has its outcome.
#[derive(Debug)]
pub struct MultiProduce {
    request_id: RequestId,
    pub(crate) header: RequestHeader,
    /// The request's frame, which still has the topics' names or ids.
    pub(crate) frame: Bytes,
    pub(crate) outcomes: Vec<ProduceOutcome>,
    /// Why batches don't match their schemas, by each batch's index in the request.
    pub(crate) mismatches: Option<BTreeMap<usize, String>>,
    missing: usize,
    silent: bool,
}

/// The settings of a request, which apply to all its batches.
#[derive(Clone, Copy)]
struct ProduceOptions {
    acks: i16,
    wait_ms: u32,
}

impl<'a> Produce<'a> {
    /// Handles a request. Valid batches are queued, and errors are answered at once.
    ///
    /// # Errors
    /// The request can't be decoded. Or it has an error, but its client wants no response. In both
    /// cases the connection must be closed.
    pub(crate) fn on_request(
        &mut self,
        now: Now,
        request_id: RequestId,
        header: RequestHeader,
        read: &Bytes,
        frame_at: Range<usize>,
    ) -> Result<Taken, DecodeError> {
        // The decoder has to compare the version anyway. Within this range of versions, the
        // compiler can remove that comparison, and all code for topic ids.
        if (PRODUCE_VERSION_MIN..PRODUCE_TOPIC_IDS_FROM).contains(&header.api_version) {
            self.begin::<false>(now, request_id, header, read, frame_at)
        } else {
            self.begin_by_id(now, request_id, header, read, frame_at)
        }
    }

    /// Begins a request that names its topics by id. Versions that are too old also come here, and
    /// the decoder refuses them.
    #[inline(never)]
    fn begin_by_id(
        &mut self,
        now: Now,
        request_id: RequestId,
        header: RequestHeader,
        read: &Bytes,
        frame_at: Range<usize>,
    ) -> Result<Taken, DecodeError> {
        self.begin::<true>(now, request_id, header, read, frame_at)
    }

    #[inline(always)]
    fn begin<const BY_ID: bool>(
        &mut self,
        now: Now,
        request_id: RequestId,
        header: RequestHeader,
        read: &Bytes,
        frame_at: Range<usize>,
    ) -> Result<Taken, DecodeError> {
        let request = ProduceRequest::decode(&header, &read[frame_at.clone()])?;
        if request.transactional {
            return Ok(Taken::Transactional);
        }
        if request.acks == MIRROR_ACKS {
            return self.on_mirror(now, request_id, header, &read.slice(frame_at));
        }
        self.take::<false, BY_ID>(now, request_id, header, &request, read, frame_at)?;
        Ok(Taken::Done)
    }

    /// Checks and queues the batches of a request. It is compiled for each kind of request, so that
    /// none pays for transactions or for topic ids that it doesn't have.
    #[inline(always)]
    fn take<const TRANSACTIONAL: bool, const BY_ID: bool>(
        &mut self,
        now: Now,
        request_id: RequestId,
        header: RequestHeader,
        request: &ProduceRequest<'_>,
        read: &Bytes,
        frame_at: Range<usize>,
    ) -> Result<(), DecodeError> {
        let frame = &read[frame_at.clone()];
        let mut partitions = request.partitions();
        let first = partitions.next();
        let second = if partitions.is_over() { None } else { partitions.next() };
        let (Some(Ok(only)), None) = (first, second) else {
            return self.multi::<TRANSACTIONAL, BY_ID, false>(
                now,
                request_id,
                header,
                request,
                &read.slice(frame_at),
                None,
            );
        };
        let wanted = ProduceOptions { acks: request.acks, wait_ms: request.wait_ms() };
        let mut bytes_left = PRODUCE_DECOMPRESSED_BYTES_MAX;
        let clock = now.wallclock;
        let order = self.order_of(request_id, &header, frame, &only);
        let checked = self.check::<TRANSACTIONAL, BY_ID, false, false>(
            clock,
            &header,
            request,
            frame,
            &only,
            &mut bytes_left,
        );
        self.state.decompressed_bytes += PRODUCE_DECOMPRESSED_BYTES_MAX - bytes_left;
        match checked {
            Ok((topic, checked)) => {
                let partition = only.partition;
                let records = only.records.unwrap_or_default();
                // `tally_write` only works while the connection's input is being handled. A
                // transactional request may have waited beyond that, so it is counted directly.
                let connection = request_id.connection;
                let bytes = records.len();
                if TRANSACTIONAL || !self.connections.tally_write(connection, &topic.id, bytes) {
                    self.count_write(request_id, &header, frame, &topic.id, bytes);
                }
                let answer = self.single_answer::<BY_ID>(
                    request_id,
                    &header,
                    topic,
                    partition,
                    checked.ack_level,
                );
                let records = frame_at.start + records.start..frame_at.start + records.end;
                self.enqueue(now.time, wanted, read, records, Checked { order, ..checked }, answer);
            }
            // The batch must wait for the check of its schemas. Only the code for requests with
            // several batches can wait for that, so the request goes there.
            Err(ProduceOutcome::Unchecked) => {
                let frame = &read.slice(frame_at);
                return self.multi::<TRANSACTIONAL, BY_ID, false>(
                    now,
                    request_id,
                    header,
                    request,
                    frame,
                    Some(order),
                );
            }
            Err(outcome) if wanted.acks == 0 => {
                self.note_failure(None, &outcome);
                return self.refuse_silent(request_id);
            }
            Err(outcome) => {
                self.note_failure(Some(request_id.connection), &outcome);
                let leaders = self.leaders();
                let listener = self.connections.listener(request_id.connection);
                self.connections.answer(request_id, |out| {
                    encode_refusal(out, leaders, &header, &only, outcome, listener);
                });
            }
        }
        Ok(())
    }

    /// The receiver of the outcome of a request's only batch. With `acks=0` there is none, so the
    /// request is finished here.
    #[inline(always)]
    fn single_answer<const BY_ID: bool>(
        &mut self,
        request_id: RequestId,
        header: &RequestHeader,
        topic: &Topic,
        partition: i32,
        ack_level: AckLevel,
    ) -> ProduceAnswer {
        if ack_level == AckLevel::OneWay {
            self.connections.answer_parts(request_id, Vec::new());
            return ProduceAnswer::None;
        }
        ProduceAnswer::Single(SingleProduce {
            request_id,
            correlation_id: header.correlation_id,
            version: header.api_version,
            topic: if BY_ID { topic.id_bytes.clone() } else { Rc::from(topic.name.clone()) },
            partition,
        })
    }

    /// Checks and queues the batches of any request. `known_order` is that of its only batch, if
    /// [`Produce::order_of`] has seen the batch already.
    #[inline(never)]
    fn multi<const TRANSACTIONAL: bool, const BY_ID: bool, const MIRROR: bool>(
        &mut self,
        now: Now,
        request_id: RequestId,
        header: RequestHeader,
        request: &ProduceRequest<'_>,
        frame: &Bytes,
        known_order: Option<BatchOrder>,
    ) -> Result<(), DecodeError> {
        let count = request.check()?;
        let pending = ProduceOutcome::TimedOut;
        let silent = request.acks == 0;
        let wanted = ProduceOptions { acks: request.acks, wait_ms: request.wait_ms() };
        let slot = self.state.requests.insert(MultiProduce {
            request_id,
            header,
            frame: frame.clone(),
            outcomes: vec![pending; count],
            mismatches: None,
            // `missing` counts the batches whose outcome is still unknown. It begins one too high,
            // so that the request can't finish while its batches are still being queued.
            missing: count + 1,
            silent,
        });
        let mut failed = false;
        let mut bytes_left = PRODUCE_DECOMPRESSED_BYTES_MAX;
        let mut partitions = request.partitions();
        // The partitions of a topic follow each other, so their bytes are counted together.
        let mut written: Option<(&Topic, usize)> = None;
        for part in 0..count {
            let Some(Ok(partition)) = partitions.next() else { unreachable!("it was checked") };
            let clock = now.wallclock;
            let order = match known_order {
                Some(order) => order,
                None if MIRROR => BatchOrder::Unknown,
                None => self.order_of(request_id, &header, frame, &partition),
            };
            match self.check::<TRANSACTIONAL, BY_ID, MIRROR, false>(
                clock,
                &header,
                request,
                frame,
                &partition,
                &mut bytes_left,
            ) {
                Ok((topic, checked)) => {
                    let answer = if silent {
                        ProduceAnswer::None
                    } else {
                        ProduceAnswer::Multi {
                            request: slot,
                            part,
                            connection: request_id.connection,
                        }
                    };
                    let records = partition.records.unwrap_or_default();
                    match &mut written {
                        Some((last, bytes)) if std::ptr::eq(*last, topic) => {
                            *bytes += records.len()
                        }
                        _ => {
                            if let Some((last, bytes)) = written.replace((topic, records.len())) {
                                self.count_write(request_id, &header, frame, &last.id, bytes);
                            }
                        }
                    }
                    if MIRROR && records.len() == FROM_BYTES {
                        self.hold_mirror_trim(MirrorTrim {
                            topic: topic.id,
                            partition: partition.partition as usize,
                            key: checked.key,
                            copied_range: frame.slice(records),
                            arrived: now.time,
                            deadline: now.time.after_ms(wanted.wait_ms),
                            answer,
                        });
                    } else {
                        let checked = Checked { order, ..checked };
                        self.enqueue(now.time, wanted, frame, records, checked, answer);
                    }
                }
                Err(ProduceOutcome::Unchecked) => {
                    let request_context = RequestContext { id: request_id, header };
                    let slot = (!silent).then_some(slot);
                    let deadline = slot.map_or(Time::NEVER, |_| now.time.after_ms(wanted.wait_ms));
                    let origin =
                        BatchOrigin { request_context, frame: frame.clone(), deadline, slot };
                    self.hold(&origin, request, part, &partition, order);
                }
                Err(outcome) => {
                    failed = true;
                    self.note_failure(Some(request_id.connection), &outcome);
                    self.complete_part(slot, part, outcome);
                }
            }
        }
        if let Some((last, bytes)) = written {
            self.count_write(request_id, &header, frame, &last.id, bytes);
        }
        self.state.decompressed_bytes += PRODUCE_DECOMPRESSED_BYTES_MAX - bytes_left;
        if silent {
            self.state.requests.remove(slot);
            if failed {
                return self.refuse_silent(request_id);
            }
            self.connections.answer_parts(request_id, Vec::new());
            return Ok(());
        }
        self.count_part(slot);
        Ok(())
    }

    /// Counts the bytes that a client writes to a topic, for the list of clients.
    #[inline(always)]
    fn count_write(
        &mut self,
        request_id: RequestId,
        header: &RequestHeader,
        frame: &[u8],
        topic: &TopicId,
        bytes: usize,
    ) {
        if !self.connections.count_records(request_id.connection, Direction::Write, topic, bytes) {
            let request_context = RequestContext { id: request_id, header: *header };
            self.count_first_write(request_context, frame, topic, bytes);
        }
    }

    #[cold]
    #[inline(never)]
    fn count_first_write(
        &mut self,
        request_context: RequestContext,
        frame: &[u8],
        topic: &TopicId,
        bytes: usize,
    ) {
        let connection = request_context.connection();
        if let Some(client) = self.sessions.client(connection) {
            self.connections.note_client_id(request_context, frame);
            self.connections.begin_flow(connection, client.user(), Direction::Write, *topic, bytes);
        }
    }

    /// Refuses a batch that was sent with `acks=0`. There is no response that could have the error.
    /// So the connection is closed, as Kafka does, and the client notices.
    fn refuse_silent(&mut self, request_id: RequestId) -> Result<(), DecodeError> {
        self.connections.answer_parts(request_id, Vec::new());
        Err(DecodeError::Malformed("a batch sent with acks=0 was refused"))
    }

    #[inline(always)]
    fn enqueue(
        &mut self,
        now: Time,
        wanted: ProduceOptions,
        read: &Bytes,
        records: Range<usize>,
        checked: Checked,
        answer: ProduceAnswer,
    ) {
        let deadline = match checked.ack_level {
            // No response could tell the producer of a timeout.
            AckLevel::OneWay => Time::NEVER,
            _ => now.after_ms(wanted.wait_ms),
        };
        let queue = &mut self.groups.at_mut(checked.group).log.queue;
        let place = match checked.max_timestamp {
            None => queue.place(read, records),
            Some(largest) => {
                let mut corrected = read[records].to_vec();
                record_batch::set_max_timestamp(&mut corrected, largest);
                let bytes = corrected.len();
                queue.place(&corrected.into(), 0..bytes)
            }
        };
        self.state.backlog.bytes += place.bytes as usize;
        self.state.backlog.requests += 1;
        queue.push(QueuedBatch {
            partition: checked.partition,
            key: checked.key,
            epoch_base: checked.epoch_base,
            place,
            append_time: checked.append_time,
            order: checked.order,
            pass: checked.pass,
            is_mirrored: checked.is_mirrored,
            ack_level: checked.ack_level,
            queued_at: now,
            deadline,
            answer,
        });
    }

    /// Tells the producer of a batch that the batch has reached the level that its `acks` asks for.
    #[inline(always)]
    pub fn acknowledge(&mut self, answer: ProduceAnswer, appended: Appended) {
        let ProduceAnswer::Single(single) = answer else {
            return self.answer(answer, ProduceOutcome::Appended(appended));
        };
        let throttle_ms = self.connections.throttle_ms(single.request_id.connection);
        self.connections.answer(single.request_id, |out| {
            encode_appended(out, &mut self.state.template, &single, appended);
            if throttle_ms > 0 {
                set_throttle_time(out, single.version, throttle_ms);
            }
        });
    }

    /// Reports the outcome of a batch to its producer.
    pub fn answer(&mut self, answer: ProduceAnswer, outcome: ProduceOutcome) {
        if !matches!(outcome, ProduceOutcome::Appended(_))
            && !matches!(answer, ProduceAnswer::Duplicate(_))
        {
            self.note_failure(answer.connection(), &outcome);
        }
        match answer {
            ProduceAnswer::None => {}
            ProduceAnswer::Single(single) => {
                let listener = self.connections.listener(single.request_id.connection);
                let leaders = self.leaders();
                self.connections.answer(single.request_id, |out| {
                    encode_outcome(out, leaders, &single, outcome, listener);
                });
            }
            ProduceAnswer::Multi { request, part, .. } => {
                self.complete_part(request, part, outcome)
            }
            ProduceAnswer::Registry(number) => self.state.registry_outcomes.push((number, outcome)),
            ProduceAnswer::Duplicate(duplicate) => match outcome {
                ProduceOutcome::Appended(stored)
                    if self.state.duplicates.len() < PENDING_RESPONSES_MAX =>
                {
                    self.state.duplicates.push_back(BatchComparison { duplicate, stored });
                    self.state.has_waiters = true;
                }
                ProduceOutcome::Appended(_) => {
                    self.answer(duplicate.answer, ProduceOutcome::TimedOut)
                }
                _ => self.answer(duplicate.answer, outcome),
            },
        }
    }

    fn leaders(&self) -> LeaderFinder<'a> {
        LeaderFinder { catalog: self.catalog, cluster: self.cluster }
    }

    /// Every batch that fails comes here, before its request is answered.
    fn note_failure(&mut self, connection: Option<ConnectionId>, outcome: &ProduceOutcome) {
        if let Some(connection) = connection {
            self.connections.note_failed_batch(connection);
        }
        self.connections.traffic.error(PRODUCE_INDEX, outcome.code());
    }

    fn complete_part(&mut self, request: usize, part: usize, outcome: ProduceOutcome) {
        let Some(multi) = self.state.requests.get_mut(request) else { return };
        multi.outcomes[part] = outcome;
        self.count_part(request);
    }

    fn count_part(&mut self, request: usize) {
        let multi = &mut self.state.requests[request];
        multi.missing -= 1;
        if multi.missing > 0 {
            return;
        }
        let multi = self.state.requests.remove(request);
        if multi.silent {
            return;
        }
        let leaders = self.leaders();
        let listener = self.connections.listener(multi.request_id.connection);
        let throttle_ms = self.connections.throttle_ms(multi.request_id.connection);
        let names_leader = |outcome: &ProduceOutcome| matches!(outcome, ProduceOutcome::Elsewhere);
        self.connections.answer(multi.request_id, |out| {
            encode_multi(out, leaders, &multi, listener);
            if throttle_ms > 0 && !multi.outcomes.iter().any(names_leader) {
                set_throttle_time(out, multi.header.api_version, throttle_ms);
            }
        });
    }
}
