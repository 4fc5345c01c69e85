//! The messages between the shards of a node. They are plain values, because they go from thread to
//! thread.
//!
//! They belong to the control plane. Records only pass from one shard to another while their
//! partition moves.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::describe_quorum_response::PartitionData;

use crate::metadata::{Applied, CatalogError, Command};
use crate::shard::boundary::endpoints::Endpoints;
use crate::shard::boundary::gossip::{
    CatalogMark, InSync, MembersTold, NodeCatalog, Overview, ShardReport,
};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::Now;

/// A message from one shard to another.
#[derive(Clone, Debug)]
pub enum ShardMessage {
    /// From shard 0, sent once: the current catalog.
    Catalog { snapshot: Vec<u8> },
    /// From shard 0: the next command, which it has applied to its own catalog.
    Applied { version: u64, command: Command },
    /// To shard 0: the sender's catalog has reached this version, too.
    Acknowledged { version: u64 },
    /// To shard 0: a command that should be applied.
    Propose { request: u64, command: Command },
    /// From shard 0: the command has been applied on every shard, or it was refused.
    Done { request: u64, result: Result<Applied, CatalogError> },
    /// A group has this leader.
    Leads { group: RaftGroupId, leader: Leader },
    /// This node no longer leads a group, and the sender doesn't know who does.
    Resigned { group: RaftGroupId },
    /// The sender has connected to another node or lost the connection.
    Node { id: NodeId, node: NodeInfo },
    /// A client asks about the state of these groups, which run on the receiver.
    AskQuorum { request: u64, groups: Vec<RaftGroupId> },
    /// The sending shard's part of the answer to a client's DescribeQuorum request: the state of
    /// the groups that it was asked about.
    Quorum { request: u64, told: Vec<PartitionData> },
    /// An encoded question whether an AlterConfigs request would delete records of a group that
    /// runs on the receiver.
    AskLosses { number: u64, question: Bytes },
    /// The encoded answer to the receiver's question with this number.
    Losses { number: u64, answer: Bytes },
    /// How much of each quota the sending shard's clients have used since the last such message.
    /// Use is measured as the time in which the quota's rate allows that much.
    QuotasSpent { spent: Vec<(u64, Duration)> },
    /// The sending shard has handled a transaction for the first time.
    HasTransactions,
    /// For the first time, the sending shard has coordinated a transaction's offsets for a producer
    /// that may use librdkafka. Such a producer needs this node to stay in the list of brokers for
    /// a while after the node stops.
    MustLinger,
    /// Another node shuts down in order, so it can leave the list of brokers at once.
    Leaves { id: NodeId },
    /// To shard 0: the sender wants a majority to confirm that the catalog is current, so that it
    /// may delete records.
    WantsConfirmation,
    /// From shard 0: a majority has confirmed that the catalog is current. `agreed` is the time of
    /// the confirmation, if a majority's clocks agreed with it.
    Confirmed { agreed: Option<Now> },
    /// To shard 0: another node has told the sender of a newer catalog.
    NewerCatalog(CatalogMark),
    /// A Raft group of the sender has found that the node's data directory is an old copy.
    OldCopy,
    /// From shard 0: news of another node's catalog.
    CatalogOf { node: NodeId, catalog: NodeCatalog },
    /// From shard 0: the state of the nodes has changed.
    Overview(Box<Overview>),
    /// The set of a group's in-sync replicas has changed.
    InSync(InSync),
    /// A group's leader has reported new members, or that it follows a newer layout.
    Members { group: RaftGroupId, told: MembersTold },
    /// To shard 0: the sizes of the groups that the sender leads.
    Report(ShardReport),
    /// From shard 0: the disk is almost full, so the size of the trash is needed.
    AskTrashBytes,
    /// To shard 0: the size of the sender's replicas of the topics in the trash.
    TrashBytes(u64),
    /// Encoded messages about transactions, for the leader of a group that runs on the receiver.
    Transactions { group: RaftGroupId, messages: Bytes },
    /// An encoded message about queues, for the leader of a group that runs on the receiver.
    Queues { group: RaftGroupId, message: Bytes },
    /// An encoded message about a move, for the leader of a group that runs on the receiver.
    Move { group: RaftGroupId, message: Bytes },
    /// An encoded question or answer about the log starts of new partitions, which a coordinator
    /// needs for OffsetFetch. It is for the leader of a group that runs on the receiver.
    Starts { group: RaftGroupId, message: Bytes },
}

impl ShardMessage {
    /// Whether the message may be dropped if the receiving shard's mailbox is full. Messages about
    /// transactions, queues, moves and log starts may, since they are repeated until they are
    /// answered. Notices of a newer catalog, load reports and the sizes of the trash are repeated,
    /// too. A report of used quota may be dropped because it would be outdated by the time it is
    /// read, and would throttle clients for no reason.
    pub fn may_be_dropped(&self) -> bool {
        matches!(
            self,
            ShardMessage::Transactions { .. }
                | ShardMessage::Queues { .. }
                | ShardMessage::Move { .. }
                | ShardMessage::Starts { .. }
                | ShardMessage::NewerCatalog(_)
                | ShardMessage::Report(_)
                | ShardMessage::AskTrashBytes
                | ShardMessage::TrashBytes(_)
                | ShardMessage::QuotasSpent { .. }
        )
    }

    /// About how much memory the message takes.
    pub fn bytes(&self) -> usize {
        let owned = match self {
            ShardMessage::Catalog { snapshot } => snapshot.len(),
            ShardMessage::Applied { command, .. } | ShardMessage::Propose { command, .. } => {
                let mut encoded = Vec::new();
                command.encode(&mut encoded);
                encoded.len()
            }
            ShardMessage::AskQuorum { groups, .. } => size_of_val(&groups[..]),
            ShardMessage::AskLosses { question: bytes, .. }
            | ShardMessage::Losses { answer: bytes, .. } => bytes.len(),
            ShardMessage::QuotasSpent { spent } => size_of_val(&spent[..]),
            ShardMessage::Report(report) => size_of_val(&report.groups[..]),
            ShardMessage::Transactions { messages, .. } => messages.len(),
            ShardMessage::Queues { message, .. }
            | ShardMessage::Move { message, .. }
            | ShardMessage::Starts { message, .. } => message.len(),
            // Answers to the receiving shard's own requests count as 0 bytes, since that shard's
            // limits on requests already bound them.
            ShardMessage::Done { .. } | ShardMessage::Quorum { .. } => 0,
            ShardMessage::Acknowledged { .. }
            | ShardMessage::Leads { .. }
            | ShardMessage::Resigned { .. }
            | ShardMessage::Node { .. }
            | ShardMessage::WantsConfirmation
            | ShardMessage::Confirmed { .. }
            | ShardMessage::NewerCatalog(_)
            | ShardMessage::OldCopy
            | ShardMessage::CatalogOf { .. }
            | ShardMessage::Overview(_)
            | ShardMessage::InSync(_)
            | ShardMessage::Members { .. }
            | ShardMessage::AskTrashBytes
            | ShardMessage::TrashBytes(_)
            | ShardMessage::MustLinger
            | ShardMessage::Leaves { .. }
            | ShardMessage::HasTransactions => 0,
        };
        size_of::<ShardMessage>() + owned
    }
}

/// The leader of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub node: NodeId,
    pub term: Term,
}

/// The settings that a node has told about itself, and whether it is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    pub endpoints: Endpoints,
    pub shards: u16,
    /// The node's rack. It is empty if the node has none.
    pub rack: String,
    /// Whether any shard of this node is connected to the described node.
    pub is_up: bool,
}
