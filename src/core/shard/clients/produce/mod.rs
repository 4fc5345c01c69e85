//! Produce requests: they are checked, queued, and answered when their level is reached.
//!
//! The steps of a request are `#[inline(always)]`. Otherwise their large results would be passed
//! through memory.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use slab::Slab;

use crate::metadata::{Catalog, PartitionPlacement, Topic, TopicConfig};
use crate::partition::Partition;
use crate::shard::boundary::request_ids::RequestId;
use crate::shard::clients::access::Sessions;
use crate::shard::clients::connections::Connections;
use crate::shard::clients::produce::answers::{
    LastTemplate, Leaders, encode_appended, encode_multi, encode_outcome, encode_refusal, error_of,
};
use crate::shard::clients::produce::deleted_topics::DeletedTopics;
use crate::shard::clients::transactions::Refusals;
use crate::shard::cluster::Cluster;
use crate::shard::log::outcome::{Appended, ProduceOutcome};
use crate::shard::log::partitions::PartitionSlot;
use crate::shard::log::refused_batches::RefusedBatches;
use crate::shard::log::request_queue::{Backlog, ProduceAnswer, QueuedBatch, SingleProduce};
use crate::shard::replication::groups::{GroupIndex, RaftGroups};
use crate::transactions::Pass;
use hutong_protocol::kafka::api::PRODUCE_INDEX;
use hutong_protocol::kafka::decode_error::DecodeError;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::mirror::MIRROR_ACKS;
use hutong_protocol::kafka::produce::{
    PRODUCE_TOPIC_IDS_FROM, PRODUCE_VERSION_MIN, ProducePartition, ProduceRequest,
    set_throttle_time,
};
use hutong_protocol::kafka::queue_headers;
use hutong_protocol::kafka::record_batch::{self, BatchError, BatchHeader, CODEC_NONE, Timestamps};
use hutong_protocol::limits::PRODUCE_DECOMPRESSED_BYTES_MAX;
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::{Now, Time, Wallclock};

pub mod answers;
pub mod deleted_topics;
mod mirror;
mod transactional;

/// The parts of the shard that a Produce request needs.
pub struct Produce<'a> {
    pub catalog: &'a Catalog,
    pub cluster: &'a Cluster,
    pub groups: &'a mut RaftGroups,
    pub connections: &'a mut Connections,
    pub sessions: &'a mut Sessions,
    pub state: &'a mut ProduceState,
    /// The groups that refused to enrol the request while it was parked.
    pub refusals: &'a Refusals,
}

/// A shard's state between Produce requests.
#[derive(Default)]
pub struct ProduceState {
    requests: Slab<MultiProduce>,
    template: LastTemplate,
    /// The index in the catalog of the last batch's topic.
    last_topic: u32,
    pub(crate) deleted_topics: DeletedTopics,
    pub(crate) refused: RefusedBatches,
    /// How many bytes were decompressed in this turn to count records.
    pub(crate) decompressed_bytes: u64,
    /// How much waits in the queues of all groups. It is only used while requests are accepted.
    pub(crate) backlog: Backlog,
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
    missing: usize,
    silent: bool,
}

/// The settings of a request, which apply to all its batches.
#[derive(Clone, Copy)]
struct Wanted {
    acks: i16,
    wait_ms: u32,
}

/// A valid batch, and where it belongs.
struct Checked {
    group: GroupIndex,
    partition: PartitionSlot,
    key: PartitionKey,
    epoch_base: i32,
    ack_level: AckLevel,
    append_time: bool,
    /// The largest timestamp of the batch's records, if its header has a different one.
    max_timestamp: Option<i64>,
    goes_on: bool,
    pass: Option<Pass>,
    is_mirrored: bool,
}

impl Checked {
    /// A plain batch for this partition that waits until it is durable.
    #[inline(always)]
    fn at(group: GroupIndex, partition: PartitionSlot, placement: &PartitionPlacement) -> Self {
        Checked {
            group,
            partition,
            key: placement.key,
            epoch_base: placement.epoch_base,
            ack_level: AckLevel::Durable,
            append_time: false,
            max_timestamp: None,
            goes_on: false,
            pass: None,
            is_mirrored: false,
        }
    }
}

/// The first version of Produce whose clients know zstd (KIP-110).
const ZSTD_FROM: i16 = 7;

const UNKNOWN_ID: ProduceOutcome =
    ProduceOutcome::Refused(ErrorCode::UNKNOWN_TOPIC_ID, "no topic has this id");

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
        // The decoder has to compare the version anyway. For these versions, the compiler removes
        // that comparison, and those for ids.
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
            );
        };
        let wanted = Wanted { acks: request.acks, wait_ms: request.wait_ms() };
        let mut bytes_left = PRODUCE_DECOMPRESSED_BYTES_MAX;
        let clock = now.wallclock;
        let checked = self.check::<TRANSACTIONAL, BY_ID, false>(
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
                let (partition, records) = (only.partition, only.records.unwrap_or_default());
                let answer = self.single_answer::<BY_ID>(
                    request_id,
                    &header,
                    topic,
                    partition,
                    checked.ack_level,
                );
                let records = frame_at.start + records.start..frame_at.start + records.end;
                self.enqueue(now.time, wanted, read, records, checked, answer);
            }
            Err(outcome) if wanted.acks == 0 => {
                self.count_failure(&outcome);
                return self.refuse_silent(request_id);
            }
            Err(outcome) => {
                self.count_failure(&outcome);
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

    #[inline(never)]
    fn multi<const TRANSACTIONAL: bool, const BY_ID: bool, const MIRROR: bool>(
        &mut self,
        now: Now,
        request_id: RequestId,
        header: RequestHeader,
        request: &ProduceRequest<'_>,
        frame: &Bytes,
    ) -> Result<(), DecodeError> {
        let count = request.check()?;
        let pending = ProduceOutcome::TimedOut;
        let silent = request.acks == 0;
        let wanted = Wanted { acks: request.acks, wait_ms: request.wait_ms() };
        let slot = self.state.requests.insert(MultiProduce {
            request_id,
            header,
            frame: frame.clone(),
            outcomes: vec![pending; count],
            // `missing` counts the batches whose outcome is still unknown. It begins one too high,
            // so that the request can't finish while its batches are still being queued.
            missing: count + 1,
            silent,
        });
        let mut failed = false;
        let mut bytes_left = PRODUCE_DECOMPRESSED_BYTES_MAX;
        let mut partitions = request.partitions();
        for part in 0..count {
            let Some(Ok(partition)) = partitions.next() else { unreachable!("it was checked") };
            let clock = now.wallclock;
            match self.check::<TRANSACTIONAL, BY_ID, MIRROR>(
                clock,
                &header,
                request,
                frame,
                &partition,
                &mut bytes_left,
            ) {
                Ok((_, checked)) => {
                    let answer = if silent {
                        ProduceAnswer::None
                    } else {
                        ProduceAnswer::Multi { request: slot, part }
                    };
                    let records = partition.records.unwrap_or_default();
                    self.enqueue(now.time, wanted, frame, records, checked, answer);
                }
                Err(outcome) => {
                    failed = true;
                    self.count_failure(&outcome);
                    self.complete_part(slot, part, outcome);
                }
            }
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

    /// Refuses a batch that was sent with `acks=0`. There is no response that could have the error.
    /// So the connection is closed, as Kafka does, and the client notices.
    fn refuse_silent(&mut self, request_id: RequestId) -> Result<(), DecodeError> {
        self.connections.answer_parts(request_id, Vec::new());
        Err(DecodeError::Malformed("a batch sent with acks=0 was refused"))
    }

    #[inline(always)]
    fn check<const TRANSACTIONAL: bool, const BY_ID: bool, const MIRROR: bool>(
        &mut self,
        clock: Wallclock,
        header: &RequestHeader,
        request: &ProduceRequest<'_>,
        frame: &[u8],
        partition: &ProducePartition<'_>,
        bytes_left: &mut u64,
    ) -> Result<(&'a Topic, Checked), ProduceOutcome> {
        let catalog = self.catalog;
        let refused = |code, why| ProduceOutcome::Refused(code, why);
        let topic = find_topic(catalog, BY_ID, partition, &mut self.state.last_topic);
        if self.sessions.checks_writes {
            let allowed = self.may_write::<TRANSACTIONAL, BY_ID>(request, partition, topic);
            allowed.map_err(|code| refused(code, "no ACL allows this client to write here"))?;
        }
        let topic =
            topic.ok_or(if BY_ID { UNKNOWN_ID } else { ProduceOutcome::UnknownPartition })?;
        let number = usize::try_from(partition.partition);
        let placement = number.ok().and_then(|number| topic.partitions.get(number));
        let placement = placement.ok_or(ProduceOutcome::UnknownPartition)?;
        let Some(group) = self.groups.index(placement.group) else {
            self.note_misdirected(placement, frame, partition.records.clone());
            return Err(ProduceOutcome::Elsewhere);
        };
        let leads = self.groups.at(group).log.is_serving();
        let slot = self.groups.at(group).log.partitions.slot(placement.key);
        let Some(slot) = slot.filter(|_| leads) else {
            self.note_misdirected(placement, frame, partition.records.clone());
            return Err(ProduceOutcome::Elsewhere);
        };
        let config = &topic.config;
        if config.is_mirror != MIRROR {
            return Err(if MIRROR { mirror::IS_OPEN } else { mirror::IS_MIRROR });
        }
        if MIRROR {
            let excerpt = &frame[partition.records.clone().unwrap_or_default()];
            self.check_mirrored(topic, excerpt)?;
            let place = Checked::at(group, slot, placement);
            return Ok((topic, Checked { is_mirrored: true, ..place }));
        }
        let ack_level = AckLevel::from_acks(request.acks, config.acks_one, config.acks_all);
        let ack_level = ack_level
            .ok_or_else(|| refused(ErrorCode::INVALID_REQUIRED_ACKS, "acks must be -1 to 5"))?;
        let records = partition.records.clone().ok_or_else(|| {
            refused(ErrorCode::INVALID_RECORD, "a partition came without records")
        })?;
        let zstd_allowed = header.api_version >= ZSTD_FROM;
        let records = &frame[records];
        let batch = record_batch::check(records, config.max_message_bytes, zstd_allowed)
            .map_err(ProduceOutcome::BadBatch)?;
        record_batch::check_as_sent(&batch, records).map_err(ProduceOutcome::BadBatch)?;
        let max_timestamp = check_records(config, clock, &batch, records, bytes_left)
            .map_err(ProduceOutcome::BadBatch)?;
        let append_time = config.append_time;
        let (ack_level, pass) = match TRANSACTIONAL {
            // A transaction's records are always made durable, since its commit must never stand
            // for records that can still be lost.
            true => {
                (AckLevel::Durable, Some(self.pass_for(header, request, &batch, group, placement)?))
            }
            false if batch.is_transactional() => return Err(transactional::MISMATCH),
            false => (ack_level, None),
        };
        let goes_on = batch.base_sequence > 0
            && !self.state.deleted_topics.is_empty()
            && self.groups.at(group).log.partitions.get(slot).is_some_and(Partition::is_new)
            && self.state.deleted_topics.has(&topic.name);
        let place = Checked::at(group, slot, placement);
        Ok((topic, Checked { ack_level, append_time, max_timestamp, goes_on, pass, ..place }))
    }

    /// Remembers a batch for a partition that this shard doesn't lead. An election or a move may
    /// bring the partition here before the producer's next batch.
    #[cold]
    #[inline(never)]
    fn note_misdirected(
        &mut self,
        placement: &PartitionPlacement,
        frame: &[u8],
        records: Option<Range<usize>>,
    ) {
        if let Some(batch) = records.and_then(|at| BatchHeader::read(&frame[at])) {
            self.state.refused.note(placement.first_key, &batch, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
    }

    #[inline(always)]
    fn may_write<const TRANSACTIONAL: bool, const BY_ID: bool>(
        &mut self,
        request: &ProduceRequest<'_>,
        partition: &ProducePartition<'_>,
        topic: Option<&Topic>,
    ) -> Result<(), ErrorCode> {
        let slot = topic.map(|_| self.state.last_topic);
        if !TRANSACTIONAL && slot.is_some_and(|slot| self.sessions.is_writable(slot)) {
            return Ok(());
        }
        let name = match BY_ID {
            true => topic.map(|topic| topic.name.as_bytes()),
            false => Some(partition.topic),
        };
        self.sessions.may_write(self.catalog, request.transactional_id, name, slot)
    }

    #[inline(always)]
    fn enqueue(
        &mut self,
        now: Time,
        wanted: Wanted,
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
            goes_on: checked.goes_on,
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
        if !matches!(outcome, ProduceOutcome::Appended(_)) {
            self.count_failure(&outcome);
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
            ProduceAnswer::Multi { request, part } => self.complete_part(request, part, outcome),
        }
    }

    fn leaders(&self) -> Leaders<'a> {
        Leaders { catalog: self.catalog, cluster: self.cluster }
    }

    fn count_failure(&mut self, outcome: &ProduceOutcome) {
        self.connections.traffic.error(PRODUCE_INDEX, error_of(outcome));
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

/// The topic of a request's partition. `last` is as for [`Catalog::topic_again`].
#[inline(always)]
pub(crate) fn find_topic<'c>(
    catalog: &'c Catalog,
    by_id: bool,
    partition: &ProducePartition<'_>,
    last: &mut u32,
) -> Option<&'c Topic> {
    match by_id {
        true => catalog.topic_by_id_again(partition.topic, last),
        false => catalog.topic_again(partition.topic, last),
    }
}

/// Counts a batch's records, and checks whether the topic accepts their headers, keys and
/// timestamps.
/// Returns the largest timestamp if the header has a different one. The header must then be
/// corrected, because everything else reads the timestamp from there.
#[inline(always)]
fn check_records(
    config: &TopicConfig,
    clock: Wallclock,
    batch: &BatchHeader,
    records: &[u8],
    bytes_left: &mut u64,
) -> Result<Option<i64>, BatchError> {
    if config.has_queue_headers {
        let has_priorities = config.priorities > 1;
        queue_headers::check(records, clock.0, config.delay_max_ms, has_priorities, bytes_left)?;
    }
    let timestamps = if config.compaction.is_some() {
        record_batch::check_keyed_records(*batch, records, bytes_left)?
    } else if config.check_compressed || batch.codec() == CODEC_NONE {
        record_batch::check_records(batch, records, bytes_left)?
    } else {
        Timestamps::of_header(batch)
    };
    if config.append_time {
        return Ok(None);
    }
    timestamps.check(clock.0, config.timestamp_before_max_ms, config.timestamp_after_max_ms)?;
    let is_right = batch.max_timestamp == timestamps.largest && !batch.append_time();
    Ok((!is_right).then_some(timestamps.largest))
}
