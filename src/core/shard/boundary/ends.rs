//! The first and last offsets of partitions, as they are reported to other nodes and the metrics.

use hutong_protocol::model::ids::PartitionKey;

/// Where a partition begins and ends, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionEnds {
    /// The partition's first offset that still exists.
    pub log_start: i64,
    /// The end of the partition's records, without the transaction markers at the very end. Many
    /// consumers commit the offset behind their last record, and their lag would otherwise never
    /// come to 0.
    pub high_watermark: i64,
}

/// Where some partitions of a group begin and end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndsPart {
    pub ends: Vec<(PartitionKey, PartitionEnds)>,
    /// The partition slot at which the next request continues. `None` if this is the last part.
    pub next: Option<u32>,
}
