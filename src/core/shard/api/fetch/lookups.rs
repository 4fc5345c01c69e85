//! Puts the records that searches by timestamp have found into the response to ListOffsets.

use kafka_protocol::messages::ListOffsetsResponse;
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;

use crate::metadata::Catalog;
use crate::shard::api::fetch::context::moved_place;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::read::progress::ReadProgress;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::position::Offset;

/// The first version of ListOffsets whose response has the leader epoch.
const LEADER_EPOCH_FROM: i16 = 4;

/// A ListOffsets response that waits for searches in batches, and where in it their results belong.
#[derive(Debug)]
pub struct Lookups {
    pub(super) request_context: RequestContext,
    pub(super) response: ListOffsetsResponse,
    /// One lookup for each partition that is searched, in the order of the job's parts.
    pub(super) lookups: Vec<Lookup>,
}

/// A partition whose offset must be looked up in its batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lookup {
    pub topic: usize,
    pub partition: usize,
    /// The client may not see records from this offset on.
    pub end: Offset,
}

impl Lookups {
    /// The response, with the record or the error of each lookup. A client is sent to the new
    /// leader if its partition has moved while the disk was read.
    pub(super) fn finish(
        mut self,
        progress: &ReadProgress,
        catalog: &Catalog,
    ) -> ListOffsetsResponse {
        for (at, (lookup, part)) in self.lookups.iter().zip(&progress.parts).enumerate() {
            let answers = &mut self.response.topics[lookup.topic];
            let answer = &mut answers.partitions[lookup.partition];
            let found = progress.found(at).filter(|_| part.error.is_none());
            if let Some(record) = found.filter(|record| record.offset < lookup.end.0) {
                answer.offset = record.offset;
                answer.timestamp = record.timestamp;
                name_epoch(answer, self.request_context.version(), record.leader_epoch);
            }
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
