//! What the producers of `clients/application` send, and what they are answered.

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchProducer;

/// One attempt to deliver a batch.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    pub partition: i32,
    /// The number that the checks have for the batch.
    pub batch: usize,
    /// The producer id, the epoch and the first sequence number of the batch.
    pub numbers: BatchProducer,
    pub is_retry: bool,
    /// Whether the producer holds no earlier batch for the partition.
    pub is_oldest: bool,
}

/// The answer to an attempt.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    pub attempt: Attempt,
    pub code: ErrorCode,
    pub offset: i64,
    pub append_time: i64,
    /// Whether the node may have been unable to read the batch that is stored at `offset`.
    pub may_be_unreadable: bool,
}

/// What an error code of a Produce response tells an idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    Written,
    /// The batch may still appear.
    InDoubt,
    /// This attempt has written nothing, and the next one may succeed.
    NotWritten,
    /// The batch doesn't follow the last one that the partition has.
    OutOfOrder,
    /// This attempt has written nothing, and no client makes another one.
    Rejected,
}

impl Meaning {
    /// The meaning of an error code, or `None` if no valid batch may get it.
    pub fn of(code: ErrorCode) -> Option<Meaning> {
        Some(match code {
            ErrorCode::NONE => Meaning::Written,
            ErrorCode::REQUEST_TIMED_OUT => Meaning::InDoubt,
            ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::NOT_ENOUGH_REPLICAS => Meaning::NotWritten,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => Meaning::OutOfOrder,
            ErrorCode::INVALID_TIMESTAMP => Meaning::Rejected,
            _ => return None,
        })
    }
}
