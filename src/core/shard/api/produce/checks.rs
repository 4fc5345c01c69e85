//! The checks of a batch before it is queued: its topic, its leader, its client's rights, and its
//! records.

use super::{Produce, held, mirror, transactional};
use crate::metadata::{Catalog, PartitionPlacement, Topic, TopicConfig};
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::partitions::PartitionSlot;
use crate::shard::log::request_queue::BatchOrder;
use crate::shard::replication::groups::GroupIndex;
use crate::transactions::Pass;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::{ProducePartition, ProduceRequest};
use hutong_protocol::kafka::queue_headers;
use hutong_protocol::kafka::record_batch::{self, BatchError, BatchHeader, CODEC_NONE, Timestamps};
use hutong_protocol::model::ack_level::AckLevel;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::Wallclock;

/// A valid batch, and where it belongs.
pub(super) struct Checked {
    pub group: GroupIndex,
    pub partition: PartitionSlot,
    pub key: PartitionKey,
    pub epoch_base: i32,
    pub ack_level: AckLevel,
    pub append_time: bool,
    /// The largest timestamp of the batch's records, if its header has a different one.
    pub max_timestamp: Option<i64>,
    pub order: BatchOrder,
    pub pass: Option<Pass>,
    pub is_mirrored: bool,
}

impl Checked {
    /// A batch for this partition with default options: it has no transaction, and is acknowledged
    /// once it is durable.
    #[inline(always)]
    pub(super) fn at(
        group: GroupIndex,
        partition: PartitionSlot,
        placement: &PartitionPlacement,
    ) -> Self {
        Checked {
            group,
            partition,
            key: placement.key,
            epoch_base: placement.epoch_base,
            ack_level: AckLevel::Durable,
            append_time: false,
            max_timestamp: None,
            order: BatchOrder::Unknown,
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
    /// Checks one batch of a request. Decompressing it counts against `bytes_left`. With `HELD`,
    /// the batch returns from the check of its schemas, and its client's right was checked before.
    #[inline(always)]
    pub(super) fn check<
        const TRANSACTIONAL: bool,
        const BY_ID: bool,
        const MIRROR: bool,
        const HELD: bool,
    >(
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
        if !HELD && self.sessions.checks_writes {
            let allowed = self.may_write::<TRANSACTIONAL, BY_ID>(request, partition, topic);
            allowed.map_err(|code| refused(code, "no ACL allows this client to write here"))?;
        }
        let topic =
            topic.ok_or(if BY_ID { UNKNOWN_ID } else { ProduceOutcome::UnknownPartition })?;
        let number = usize::try_from(partition.partition);
        let placement = number.ok().and_then(|number| topic.partitions.get(number));
        let placement = placement.ok_or(ProduceOutcome::UnknownPartition)?;
        let group = self.groups.index(placement.group).ok_or(ProduceOutcome::Elsewhere)?;
        let leads = self.groups.at(group).log.is_serving();
        let slot = self.groups.at(group).log.partitions.slot(placement.key);
        let slot = slot.filter(|_| leads).ok_or(ProduceOutcome::Elsewhere)?;
        let config = &topic.config;
        if MIRROR && !config.is_mirror {
            return Err(mirror::IS_OPEN);
        }
        if !MIRROR && !HELD && config.is_guarded {
            return Err(held::guard_of(topic));
        }
        if MIRROR {
            let copied_range = &frame[partition.records.clone().unwrap_or_default()];
            self.check_mirrored(topic, copied_range)?;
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
            // A transaction's records are only acknowledged once they are durable. Otherwise the
            // transaction could commit while some of its records can still be lost.
            true => {
                (AckLevel::Durable, Some(self.pass_for(header, request, &batch, group, placement)?))
            }
            false if batch.is_transactional() => return Err(transactional::MISMATCH),
            false => (ack_level, None),
        };
        let place = Checked::at(group, slot, placement);
        Ok((topic, Checked { ack_level, append_time, max_timestamp, pass, ..place }))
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
}

/// The topic of a request's partition. `last` caches the index of the topic that was found last, as
/// in [`Catalog::topic_again`].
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
