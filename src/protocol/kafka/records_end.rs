//! Where the records of a partition end, if markers of transactions follow them. ListOffsets has no
//! field for that, so it is a tagged field of the partition.

use bytes::Bytes;
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;

/// The tag of the field with the end of a partition's records. A request asks for it with an empty
/// field of the same tag.
pub const TAG: i32 = 10_000;

/// Adds the end of the records to the answer for a partition's latest offset, if it lies before
/// that offset.
pub fn add_to(answer: &mut ListOffsetsPartitionResponse, end: i64) {
    if end < answer.offset {
        answer.unknown_tagged_fields.insert(TAG, Bytes::copy_from_slice(&end.to_be_bytes()));
    }
}

/// The offset behind the last record. It is the latest offset if the broker has told no other.
pub fn of(answer: &ListOffsetsPartitionResponse) -> i64 {
    let field = answer.unknown_tagged_fields.get(&TAG).and_then(|bytes| bytes.first_chunk());
    field.map_or(answer.offset, |bytes| i64::from_be_bytes(*bytes))
}
