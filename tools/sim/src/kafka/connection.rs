//! A client's connection, with the frames on their way to the node and the requests that wait for
//! responses.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::base::{PartitionId, ShardAddress};
use crate::kafka::deliveries::{Attempt, Outcome};
use crate::kafka::fetch_session::FetchSession;
use crate::kafka::groups::{OwnedPartitions, Speaker};
use crate::kafka::shares::{Delivery, ShareAsk};
use crate::kafka::transactions::{Answer, Question};
use crate::kafka::wire::{FetchedPart, LastRead, SentBatch};
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::frame::next_frame;

/// The timestamps with which ListOffsets asks for a partition's end and for its start.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;

/// The kind of a request, with the data that its response is checked against.
#[derive(Clone, Debug)]
pub enum What {
    /// The hello that precedes an operator's request of the peer protocol.
    Hello,
    Produce {
        acks: i16,
        batches: Vec<SentBatch>,
        is_idempotent: bool,
    },
    /// A Produce request of an application, for the topic with this name.
    Deliver {
        topic: String,
        attempts: Vec<Attempt>,
    },
    Fetch {
        wanted: Vec<(PartitionId, i64)>,
        wait: u64,
        /// Whether it asks for committed records only.
        committed: bool,
        rack: &'static str,
        session: Option<FetchSession>,
        /// Whether it names the current leader epochs of its partitions.
        has_epochs: bool,
    },
    /// OffsetForLeaderEpoch, for the epoch of the last batch that a consumer has read.
    Validate {
        partition: PartitionId,
        read: LastRead,
    },
    ListOffsets {
        wanted: Vec<PartitionId>,
        timestamp: i64,
        committed: bool,
    },
    /// A Produce request for a mirror topic.
    Mirror {
        partition: PartitionId,
        acks: i16,
    },
    InitProducerId,
    /// Any request of a transactional producer.
    Transaction(Box<Question>),
    Metadata,
    CreateTopic {
        name: String,
    },
    DeleteTopic {
        name: String,
    },
    Configure,
    /// Changes a topic's retention and compaction. `number` is the change's index among the topic's
    /// policies.
    ChangePolicy {
        name: String,
        number: usize,
    },
    /// Makes a mirror topic an ordinary one.
    Promote,
    /// A request of the `tenant`, the `swapper`, the `undoer`, the `grower` or an `application`.
    /// They read the responses themselves, or look at the catalog.
    Reuse,
    /// A request to move a partition, or to switch its uploads. The catalog shows what has come of
    /// it.
    Reassign,
    /// A step of a login, or a request about users, ACLs or quotas.
    Access,
    /// A step on the way to a share group's subscription.
    Subscribe,
    Share(Box<ShareAsk>),
    /// Adds or removes nodes or groups.
    Change(Change),
    /// Raises the cluster to the newest level.
    Raise,
    DeleteRecords {
        partition: PartitionId,
        offset: i64,
    },
    FindCoordinator,
    Join {
        #[expect(dead_code, reason = "traces and failures print it")]
        group: String,
    },
    Sync {
        by: Speaker,
        generation: i32,
        /// Whether a member leads the group and assigns.
        is_led: bool,
    },
    Heartbeat {
        by: Speaker,
    },
    /// A heartbeat to a coordinator that assigns.
    Beat {
        by: Speaker,
    },
    Leave,
    Commit {
        group: String,
        offsets: Vec<(PartitionId, i64)>,
    },
    /// Each partition has the offset that was acknowledged before this request.
    FetchOffsets {
        group: String,
        wanted: Vec<(PartitionId, i64)>,
    },
}

/// A request that waits for its response.
#[derive(Clone, Debug)]
pub struct Asked {
    pub place: ShardAddress,
    pub correlation: i32,
    pub version: i16,
    pub what: What,
    pub sent_at: u64,
    /// How long the node may take, according to the request itself.
    pub timeout: Option<u64>,
    /// When the node received it.
    pub arrived_at: Option<u64>,
    pub at_arrival: Circumstances,
    /// The latest time at which the node must have answered.
    pub answer_by: Option<u64>,
}

/// How things stood when a request arrived at its shard.
#[derive(Clone, Debug, Default)]
pub struct Circumstances {
    /// The groups of a fetch's partitions, according to the shard's catalog.
    pub groups: Vec<(PartitionId, u32)>,
    /// Whether the request reads records that were in the bucket.
    pub is_packed: bool,
    /// Whether a fetch asked a leader for an offset beyond its log's end.
    pub is_beyond_end: bool,
    /// Whether a fetch has an offset that a coordinator may have guessed for an added partition.
    pub may_be_guess: bool,
}

impl Asked {
    /// Checks that the response has no error, or one of these.
    pub fn allow(&self, code: ErrorCode, allowed: &[&[ErrorCode]]) -> Result<(), String> {
        if code.is_none() || allowed.iter().any(|codes| codes.contains(&code)) {
            return Ok(());
        }
        Err(format!("responses: {} in answer to {:?}", code.name(), self.what))
    }
}

/// A response on its way to the client. It was already decoded and checked.
#[derive(Clone, Debug)]
pub enum Reply {
    /// The error code and base offset of each batch.
    Produce(Vec<(SentBatch, ErrorCode, i64)>),
    /// The answers to an application's request with this correlation id.
    Delivered { correlation: i32, outcomes: Vec<Outcome> },
    /// A leader has confirmed a consumer's position in this partition.
    Validated(PartitionId),
    /// The error code of each partition, and the offset at which to continue.
    Fetch(Vec<(PartitionId, ErrorCode, i64)>, Vec<FetchedPart>),
    /// The session for the next fetch, and the reply to this one.
    InSession(FetchSession, Box<Reply>),
    /// The error code and offset of each partition.
    ListOffsets(Vec<(PartitionId, ErrorCode, i64)>, i64),
    /// An error code and the producer id.
    ProducerId(ErrorCode, i64),
    /// The coordinator of a consumer group, if it is known.
    Coordinator(Option<ShardAddress>),
    /// An error code, or the member's id and generation. If the member is the leader, it must
    /// assign partitions, unless `skips` is set.
    Joined {
        code: ErrorCode,
        member: String,
        generation: i32,
        /// Whether a member leads the group and assigns. Otherwise, the coordinator does.
        is_led: bool,
        /// All members with the partitions that they report, if this one is the leader.
        members: Option<Vec<OwnedPartitions>>,
        skips: bool,
    },
    /// An error code, or the member's partitions.
    Synced { code: ErrorCode, owns: Vec<PartitionId> },
    /// An error code, or the member's id and epoch. `owns` has the partitions that it should own,
    /// if the coordinator sent them.
    Beaten { code: ErrorCode, member: String, epoch: i32, owns: Option<Vec<PartitionId>> },
    /// The error code of a heartbeat, a commit, an OffsetFetch, a LeaveGroup, a copied range, or a
    /// change of policy.
    Told { code: ErrorCode },
    /// The records that a consumer of a share group has got, unless it must connect again.
    Shared(Option<Vec<Delivery>>),
    /// Any answer to a transactional producer.
    Transaction(Answer),
    /// A response that the client decodes and checks by itself.
    Frame(Bytes),
    /// The cluster's level can't rise yet.
    RiseRefused,
    /// Any other response. The client only needs to know that it has arrived.
    Done,
}

/// A connection with both its ends.
#[derive(Debug, Default)]
pub struct Connection {
    pub client: usize,
    pub place: ShardAddress,
    /// Whether the client sends random bytes. Its connection may be closed, and it needs no
    /// responses.
    pub vandal: bool,
    /// Whether the node may close the connection. It does that if it refuses a request that has no
    /// response, or if a request has waited for a shard that doesn't serve clients.
    pub may_be_closed: bool,
    /// Whether the client has closed it behind the requests that are still on their way.
    pub is_half_closed: bool,
    pub paused: bool,
    /// When reading was last paused or resumed.
    pub paused_at: u64,
    /// The node has asked to close the connection.
    pub closing: bool,
    pub to_node: VecDeque<(i32, Bytes)>,
    pub last_request_at: u64,
    pub awaiting: VecDeque<Asked>,
    pub to_client: VecDeque<(Option<Reply>, usize)>,
    pub last_response_at: u64,
    pub last_answer_by: u64,
    /// The beginning of a response that isn't complete yet.
    pub unread: Vec<u8>,
}

impl Connection {
    /// The node has sent bytes. Returns all complete frames, without their lengths.
    pub fn cut(&mut self, bytes: Vec<u8>) -> Vec<Bytes> {
        if self.unread.is_empty() {
            self.unread = bytes;
        } else {
            self.unread.extend(bytes);
        }
        let mut rest = Bytes::from(std::mem::take(&mut self.unread));
        let mut frames = Vec::new();
        while let Some(frame) = next_frame(&mut rest) {
            frames.push(frame);
        }
        self.unread = rest.to_vec();
        frames
    }

    /// Whether the client waits for a response.
    pub fn is_waiting(&self) -> bool {
        !self.awaiting.is_empty() || self.to_client.iter().any(|(reply, _)| reply.is_some())
    }

    /// Whether the node has sent only a part of a response so far.
    pub fn in_the_middle(&self) -> bool {
        !self.unread.is_empty()
    }
}
