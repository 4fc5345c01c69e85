//! What transactional producers ask, and what they are answered.

use crate::base::{PartitionId, ShardAddress};
use crate::kafka::groups::Identity;
use crate::kafka::wire::Batch;

/// A producer id and its epoch.
pub type Epoch = (i64, i16);

/// A producer's right to use a transactional id.
#[derive(Clone, Copy, Debug, Default)]
pub struct Grant {
    pub epoch: Epoch,
    /// The correlation id of the last request that has confirmed the right, and its times.
    pub correlation: i32,
    pub asked_at: u64,
    pub answered_at: u64,
}

/// The producer that sends a request.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    pub id: String,
    /// Whether it speaks `transaction.version` 2.
    pub is_modern: bool,
    /// The time-out of its transactions.
    pub timeout: u64,
    pub grant: Option<Grant>,
    /// The number that the checks have for its transaction.
    pub transaction: Option<usize>,
}

/// A partition that a producer consumes, as this member of a consumer group.
#[derive(Clone, Debug)]
pub struct Source {
    pub who: Identity,
    pub partition: PartitionId,
}

/// What a request asks for.
#[derive(Clone, Debug)]
pub enum Step {
    /// FindCoordinator, for the sender's id or for a consumer group.
    Find(String),
    /// InitProducerId. It names the sender's epoch, if that has one.
    Init,
    /// OffsetFetch with `require_stable`.
    Read(Source),
    AddPartitions(Vec<PartitionId>),
    /// Batches for different partitions of one topic.
    Produce(Vec<Batch>),
    AddOffsets(String),
    /// TxnOffsetCommit. The offset is the number of the transaction.
    Stage(Source),
    /// WriteTxnMarkers, with which an operator aborts the transaction.
    Kill(PartitionId),
    End {
        commit: bool,
    },
}

/// A request, with all that its answer is checked against.
#[derive(Clone, Debug)]
pub struct Question {
    pub step: Step,
    pub by: Sender,
    /// Whether it is held up on its way. Its sender doesn't wait for the answer.
    pub is_late: bool,
}

impl Sender {
    /// Its producer id and epoch, as requests name them.
    pub fn epoch(&self) -> Epoch {
        self.grant.map_or((-1, -1), |grant| grant.epoch)
    }
}

/// What an error code means for a producer, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reaction {
    Done,
    /// The producer asks again.
    Retry,
    /// The consumer group has moved on, so the transaction must be aborted.
    Abort,
    /// The transaction or the epoch is over.
    Refused,
    /// No node may send this code.
    Wrong,
}

/// What a good answer contains.
#[derive(Clone, Debug)]
pub enum Gain {
    Nothing,
    Coordinator(ShardAddress),
    Grant(Grant),
    Offset(i64),
    /// The partitions that have taken their batches.
    Stored(Vec<PartitionId>),
}

/// An answer on its way to a producer.
#[derive(Clone, Debug)]
pub struct Answer {
    pub correlation: i32,
    pub verdict: Reaction,
    pub gain: Gain,
}
