//! Where partitions begin and end. Other nodes and the metrics use it.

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
    /// The slot with which the next part begins. `None` if there are no more.
    pub next: Option<u32>,
}
