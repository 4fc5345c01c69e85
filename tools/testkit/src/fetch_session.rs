//! The requests of fetch sessions for the topic `t`, and their responses as text.

use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};

use crate::requests::fetch_from;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::batches;

/// A request that doesn't wait. It names these partitions, each with an offset.
pub fn in_session(id: i32, epoch: i32, partitions: &[(i32, i64)]) -> FetchRequest {
    let mut request = fetch_from("t", partitions).with_max_bytes(i32::MAX);
    request.topics.retain(|topic| !topic.partitions.is_empty());
    request.with_session_id(id).with_session_epoch(epoch)
}

/// The error of a response, or its partitions. `1: 2..5 +3` is partition 1 with the log start 2,
/// the high watermark 5 and three batches. A stable offset below the high watermark is named, too.
pub fn changes(response: &FetchResponse) -> String {
    if response.error_code != 0 {
        assert_eq!((response.session_id, response.responses.len()), (0, 0));
        return ErrorCode(response.error_code).name().into();
    }
    let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
    parts.map(partition).collect::<Vec<_>>().join(", ")
}

fn partition(part: &PartitionData) -> String {
    let number = part.partition_index;
    let end = part.high_watermark;
    if part.error_code != 0 {
        return format!("{number}: {}", ErrorCode(part.error_code).name());
    }
    let mut text = format!("{number}: {}..{end}", part.log_start_offset);
    if part.last_stable_offset != end {
        text += &format!(" stable {}", part.last_stable_offset);
    }
    match batches(part.records.as_deref().unwrap_or_default()).count() {
        0 => text,
        count => format!("{text} +{count}"),
    }
}
