//! The outcomes of a batch that a producer has sent.

use crate::shard::log::request_queue::ProduceAnswer;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchError;
use hutong_protocol::model::time::Time;

/// The outcome of a batch.
#[derive(Clone, Copy, Debug)]
pub enum ProduceOutcome {
    Appended(Appended),
    /// The deadline passed before the acknowledgement level was reached. The batch may still become
    /// durable.
    TimedOut,
    /// The leader has lost its role after it appended the batch. The batch may still become
    /// durable.
    Deposed,
    /// The disk is full.
    NoSpace,
    /// The partition was deleted while the batch waited.
    UnknownPartition,
    OutOfOrder,
    Fenced,
    /// Another shard leads the partition, and the batch wasn't appended.
    Elsewhere,
    BadBatch(BatchError),
    /// The batch must first be checked against schemas. This outcome is internal, and is never sent
    /// to a producer.
    Unchecked,
    /// The record with this index doesn't match its schema. The reason is stored with the batch's
    /// request.
    Mismatch {
        index: i32,
    },
    Refused(ErrorCode, &'static str),
}

impl ProduceOutcome {
    /// Kafka's error code for the outcome.
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            ProduceOutcome::Appended(_) => ErrorCode::NONE,
            ProduceOutcome::Mismatch { .. } => ErrorCode::INVALID_RECORD,
            ProduceOutcome::TimedOut | ProduceOutcome::Deposed | ProduceOutcome::Unchecked => {
                ErrorCode::REQUEST_TIMED_OUT
            }
            ProduceOutcome::NoSpace => ErrorCode::KAFKA_STORAGE_ERROR,
            ProduceOutcome::UnknownPartition => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ProduceOutcome::OutOfOrder => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            ProduceOutcome::Fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
            ProduceOutcome::Elsewhere => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ProduceOutcome::BadBatch(error) => error.code(),
            ProduceOutcome::Refused(code, _) => *code,
        }
    }
}

/// Where a batch was appended.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    pub base_offset: i64,
    /// The append time. It is -1, unless the topic uses it as the records' timestamp.
    pub append_time: i64,
    pub log_start: i64,
}

/// A produce response that waits until its acknowledgement level is reached.
#[derive(Debug)]
pub struct PendingProduce {
    pub answer: ProduceAnswer,
    pub queued_at: Time,
    pub outcome: Appended,
}
