//! Finds the records that a ListOffsets request wants in the batches that were read for it.

use kafka_protocol::messages::ListOffsetsResponse;
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;

use crate::metadata::{Catalog, PartitionPlacement};
use crate::shard::clients::fetch::context::moved_place;
use crate::shard::clients::fetch::progress::FetchPartition;
use crate::shard::clients::fetch::reader::{Goal, Piece};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::LOOKUP_BYTES_MAX;
use hutong_protocol::model::position::Offset;

/// The first version of ListOffsets whose response has the leader epoch.
const LEADER_EPOCH_FROM: i16 = 4;

/// A ListOffsets response that waits for searches in batches, and where in it their results belong.
#[derive(Debug)]
pub struct Lookups {
    response: ListOffsetsResponse,
    lookups: Vec<Lookup>,
    version: i16,
    /// How many more bytes the request's searches may decompress.
    bytes_left: u64,
}

/// A partition whose offset must be looked up in its batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lookup {
    pub topic: usize,
    pub partition: usize,
    pub wanted: Wanted,
    /// The client may not see records from this offset on.
    pub end: Offset,
}

/// The read that one lookup needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Search {
    pub placement: PartitionPlacement,
    pub goal: Goal,
    pub from: Offset,
}

/// The record that a lookup has found.
#[derive(Clone, Copy)]
struct FoundRecord {
    offset: i64,
    timestamp: i64,
    leader_epoch: i32,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Wanted {
    From(i64),
    Largest,
}

impl Lookups {
    pub(super) fn new(response: ListOffsetsResponse, lookups: Vec<Lookup>, version: i16) -> Self {
        Lookups { response, lookups, version, bytes_left: LOOKUP_BYTES_MAX }
    }

    /// Fills in the result of a lookup whose batches were read, and drops the batches. A request
    /// may name thousands of partitions, whose batches wouldn't fit into memory together.
    #[cold]
    pub(super) fn conclude(&mut self, at: usize, from: Offset, pieces: Vec<Piece>) {
        let lookup = self.lookups[at];
        let found = pieces.iter().find_map(|piece| match lookup.wanted {
            Wanted::From(since) => first_from(piece.bytes(), from.0, since, &mut self.bytes_left),
            Wanted::Largest => largest(piece.bytes(), from.0, &mut self.bytes_left),
        });
        if let Some(record) = found.filter(|record| record.offset < lookup.end.0) {
            let answer = &mut self.response.topics[lookup.topic].partitions[lookup.partition];
            answer.offset = record.offset;
            answer.timestamp = record.timestamp;
            name_epoch(answer, self.version, record.leader_epoch);
        }
    }

    /// The response, with the error of each lookup. A client is sent to the new leader if its
    /// partition has moved while the disk was read.
    pub(super) fn finish(
        mut self,
        parts: &[FetchPartition],
        catalog: &Catalog,
    ) -> ListOffsetsResponse {
        for (lookup, part) in self.lookups.iter().zip(parts) {
            let answers = &mut self.response.topics[lookup.topic];
            let answer = &mut answers.partitions[lookup.partition];
            let moved = || {
                let topic = catalog.topic(answers.name.as_bytes())?;
                moved_place(topic, answer.partition_index, part.asked.key)
            };
            let has_moved = !part.error.is_none() && moved().is_some();
            let error = if has_moved { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { part.error };
            answer.error_code = error.code();
        }
        self.response
    }
}

/// Adds the leader epoch of the offset. After a change of leaders, the consumer uses it to ask
/// whether the records that it has read still exist.
pub(super) fn name_epoch(answer: &mut ListOffsetsPartitionResponse, version: i16, epoch: i32) {
    if version >= LEADER_EPOCH_FROM {
        answer.leader_epoch = epoch;
    }
}

/// The first record from offset `from` on that has this timestamp or a later one.
fn first_from(
    records: &[u8],
    from: i64,
    timestamp: i64,
    bytes_left: &mut u64,
) -> Option<FoundRecord> {
    let dated =
        record_batch::batches(records).filter(|(_, batch)| batch.max_timestamp >= timestamp);
    let found = dated.into_iter().find_map(|(range, batch)| {
        let found = record_batch::find_timestamp(&records[range], from, timestamp, bytes_left);
        found.map(|(offset, at)| FoundRecord {
            offset,
            timestamp: at,
            leader_epoch: batch.leader_epoch,
        })
    });
    // A record without a timestamp is taken to be as old as the records around it. The search by
    // time has led to these batches, so such a record in them counts as late enough.
    found.or_else(|| {
        let mut undated =
            record_batch::batches(records).filter(|(_, batch)| batch.max_timestamp < 0);
        let (_, batch) = undated.find(|(_, batch)| batch.last_offset() >= from)?;
        let offset = batch.base_offset.max(from);
        Some(FoundRecord { offset, timestamp, leader_epoch: batch.leader_epoch })
    })
}

/// The record with the largest timestamp from offset `from` on, or the first one of several. Only
/// batches that can have a larger timestamp than the one found so far are searched.
fn largest(records: &[u8], from: i64, bytes_left: &mut u64) -> Option<FoundRecord> {
    let mut best: Option<FoundRecord> = None;
    let mut batches: Vec<_> = record_batch::batches(records).collect();
    batches.sort_by_key(|(_, batch)| std::cmp::Reverse(batch.max_timestamp));
    for (range, batch) in batches {
        if batch.max_timestamp < 0 || best.is_some_and(|best| best.timestamp >= batch.max_timestamp)
        {
            break;
        }
        let found = record_batch::max_timestamp_record(&records[range], from, bytes_left);
        if let Some((offset, at)) = found
            && best.is_none_or(|best| at > best.timestamp)
        {
            best = Some(FoundRecord { offset, timestamp: at, leader_epoch: batch.leader_epoch });
        }
    }
    best
}
