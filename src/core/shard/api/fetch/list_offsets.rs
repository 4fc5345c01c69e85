//! The requests ListOffsets and OffsetForLeaderEpoch, which ask for offsets by time or by leader
//! epoch.
//!
//! As in Kafka, a search by time may find a marker or an aborted record. For a reader of committed
//! records, the log ends at the stable offset, and a search that ends behind it finds nothing.

use std::ops::Range;

use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};

use crate::metadata::PartitionPlacement;
use crate::partition::Partition;
use crate::shard::api::fetch::Fetches;
use crate::shard::api::fetch::context::{FetchContext, check_leader, place};
use crate::shard::api::fetch::lookups::{Lookup, Lookups, name_epoch};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::log::Log;
use crate::shard::log::moves::LeaderEpochs;
use crate::shard::read::progress::{FetchPartition, ReadProgress, readable_end};
use crate::shard::read::search::{Search, search_from};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::READ_COMMITTED;
use hutong_protocol::kafka::records_end;
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// Kafka's special timestamps, which ask for a certain offset of the log, such as its start or end.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const LARGEST_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// The result of ListOffsets for a partition, or the offsets in which to search for it.
enum OffsetLookup {
    /// An offset, and the leader epoch of the record there. If there is no record yet, it is the
    /// epoch of the next one.
    Offset(Offset, i32),
    /// The latest offset, the current leader epoch, and the offset at which the records end if
    /// trailing transaction markers are left out.
    Latest(Offset, i32, Offset),
    /// A search among `offsets`. The client may not see a record from `end` on.
    Lookup {
        search: Search,
        offsets: Range<Offset>,
        end: Offset,
    },
    Nothing,
    Error(ErrorCode),
}

/// Answers a ListOffsets request, either at once or after reading batches.
pub(crate) fn on_list_offsets(
    now: Time,
    request_context: RequestContext,
    request: &ListOffsetsRequest,
    fetches: &mut Fetches,
    context: &mut FetchContext<'_>,
) {
    let committed_only = request.isolation_level == READ_COMMITTED;
    let mut lookups = Vec::new();
    let mut searches = Vec::new();
    let mut parts = Vec::new();
    let mut topics = Vec::new();
    for (topic_at, asked) in request.topics.iter().enumerate() {
        let allowed = context.sessions.rights(context.catalog).topic(&asked.name);
        let mut partitions = Vec::new();
        for (partition_at, wanted) in asked.partitions.iter().enumerate() {
            let topic = context.catalog.topic(asked.name.as_bytes());
            let placement = topic.and_then(|topic| place(topic, wanted.partition_index));
            let found = match allowed {
                Ok(()) => find(placement, wanted, committed_only, context),
                Err(code) => OffsetLookup::Error(code),
            };
            let mut answer = ListOffsetsPartitionResponse::default()
                .with_partition_index(wanted.partition_index);
            match found {
                OffsetLookup::Offset(offset, epoch) => {
                    answer.offset = offset.0;
                    name_epoch(&mut answer, request_context.version(), epoch);
                }
                OffsetLookup::Latest(offset, epoch, end) => {
                    answer.offset = offset.0;
                    name_epoch(&mut answer, request_context.version(), epoch);
                    if request.unknown_tagged_fields.contains_key(&records_end::TAG) {
                        records_end::add_to(&mut answer, end.0);
                    }
                }
                OffsetLookup::Nothing => {}
                OffsetLookup::Error(error) => answer.error_code = error.code(),
                OffsetLookup::Lookup { search, offsets, end } => {
                    lookups.push(Lookup { topic: topic_at, partition: partition_at, end });
                    let placement = placement.expect("it was found");
                    parts.push(FetchPartition::of_search(placement, &search, offsets));
                    searches.push(search);
                }
            }
            partitions.push(answer);
        }
        topics.push(
            ListOffsetsTopicResponse::default()
                .with_name(asked.name.clone())
                .with_partitions(partitions),
        );
    }
    let response = ListOffsetsResponse::default().with_topics(topics);
    if searches.is_empty() {
        context.connections.respond(request_context, &response);
    } else {
        let lookups = Lookups { request_context, response, lookups };
        fetches.on_list_offsets(now, lookups, ReadProgress::of_searches(parts, searches), context);
    }
}

fn find(
    placement: Option<PartitionPlacement>,
    wanted: &ListOffsetsPartition,
    committed_only: bool,
    context: &FetchContext<'_>,
) -> OffsetLookup {
    let Some(placement) = placement else {
        return OffsetLookup::Error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    };
    let error = check_leader(placement, wanted.current_leader_epoch, context);
    let group = context.groups.get(placement.group);
    let found = group.and_then(|group| Some((group, group.log.partitions.by_key(placement.key)?)));
    match found {
        Some((group, partition)) if error.is_none() => {
            let end = readable_end(partition, committed_only);
            let epochs = group.log.epochs_of(partition, placement);
            find_in(partition, &epochs, &group.log, wanted.timestamp, end)
        }
        _ => OffsetLookup::Error(error),
    }
}

/// Looks for an offset up to `end` in a partition.
fn find_in(
    partition: &Partition,
    epochs: &LeaderEpochs<'_>,
    log: &Log,
    timestamp: i64,
    end: Offset,
) -> OffsetLookup {
    let settled = &log.settled;
    let start_of = |timestamp| search_from(partition, settled, partition.log_start(), timestamp);
    let at = |offset| OffsetLookup::Offset(offset, epochs.at(offset));
    match timestamp {
        LATEST => OffsetLookup::Latest(end, epochs.current(), partition.records_end()),
        EARLIEST => at(partition.log_start()),
        EARLIEST_LOCAL => at(settled.local_start(partition)),
        LATEST_TIERED => match settled.packed.end(partition.key) {
            packed if packed > partition.log_start() => at(Offset(packed.0 - 1)),
            _ => OffsetLookup::Nothing,
        },
        LARGEST_TIMESTAMP if partition.log_start() == end => OffsetLookup::Nothing,
        LARGEST_TIMESTAMP => {
            let search = Search::largest(log, partition);
            let until = partition.high_watermark();
            let from = start_of(search.timestamp()).unwrap_or(until);
            OffsetLookup::Lookup { search, offsets: from..until, end }
        }
        timestamp if timestamp < 0 => OffsetLookup::Error(ErrorCode::INVALID_REQUEST),
        timestamp => start_of(timestamp).map_or(OffsetLookup::Nothing, |from| {
            OffsetLookup::Lookup { search: Search::first_from(timestamp), offsets: from..end, end }
        }),
    }
}

/// Answers an OffsetForLeaderEpoch request.
pub(crate) fn on_leader_epoch(
    request_context: RequestContext,
    request: &OffsetForLeaderEpochRequest,
    context: &mut FetchContext<'_>,
) {
    let mut topics = Vec::new();
    for asked in &request.topics {
        let allowed = context.sessions.rights(context.catalog).topic(&asked.topic);
        let topic = context.catalog.topic(asked.topic.as_bytes());
        let partitions = asked.partitions.iter().map(|wanted| {
            let answer = EpochEndOffset::default().with_partition(wanted.partition);
            if let Err(code) = allowed {
                return answer.with_error_code(code.code());
            }
            let placement = topic.and_then(|topic| place(topic, wanted.partition));
            let Some(placement) = placement else {
                return answer.with_error_code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code());
            };
            let error = check_leader(placement, wanted.current_leader_epoch, context);
            let group = context.groups.get(placement.group);
            let found =
                group.and_then(|group| Some((group, group.log.partitions.by_key(placement.key)?)));
            let (Some((group, partition)), true) = (found, error.is_none()) else {
                return answer.with_error_code(error.code());
            };
            let epoch = wanted.leader_epoch;
            let found = match topic.and_then(|topic| context.catalog.trash().comeback(&topic.id)) {
                // The consumer's epoch is from before the topic was deleted and restored, or from
                // before its promotion. The topic has all that consumers could read of it. Only a
                // consumer of a mirror's source can have come further.
                Some(back) if (0..back.foreign.start).contains(&epoch) => {
                    let end = group.log.comeback_ends.get(&placement.key);
                    Some((epoch, end.copied().unwrap_or(partition.log_end())))
                }
                // The epoch belongs to another topic that had this name while this one was in the
                // trash. The consumer's offset means nothing here and could skip records, so it is
                // sent to the log start.
                Some(back) if back.foreign.contains(&epoch) => Some((epoch, partition.log_start())),
                _ => group.log.epochs_of(partition, placement).end_of(epoch),
            };
            match found {
                Some((epoch, end)) => answer.with_leader_epoch(epoch).with_end_offset(end.0),
                None => answer,
            }
        });
        topics.push(
            OffsetForLeaderTopicResult::default()
                .with_topic(asked.topic.clone())
                .with_partitions(partitions.collect()),
        );
    }
    let response = OffsetForLeaderEpochResponse::default().with_topics(topics);
    context.connections.respond(request_context, &response);
}
