//! The outcomes of a batch that a producer has sent.

use crate::shard::log::request_queue::ProduceAnswer;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchError;
use hutong_protocol::model::time::Time;

/// The outcome of a batch.
#[derive(Clone, Copy, Debug)]
pub enum ProduceOutcome {
    Appended(Appended),
    /// The deadline passed before the level was reached. The batch may still become durable.
    TimedOut,
    /// The disk is full.
    NoSpace,
    /// The partition was deleted while the batch waited.
    UnknownPartition,
    OutOfOrder,
    Fenced,
    /// Another shard leads the partition.
    Elsewhere,
    BadBatch(BatchError),
    Refused(ErrorCode, &'static str),
}

/// Where a batch was appended.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    pub base_offset: i64,
    /// The append time. It is -1, unless the topic uses it as the records' timestamp.
    pub append_time: i64,
    pub log_start: i64,
}

/// A response that waits until its level is reached.
#[derive(Debug)]
pub struct PendingProduce {
    pub answer: ProduceAnswer,
    pub queued_at: Time,
    pub outcome: Appended,
}
