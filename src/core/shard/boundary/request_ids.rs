//! The ids of requests that wait for an answer. Most code only passes these ids on.

use hutong_protocol::duplex::Serial;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::model::ids::{ConnectionId, ShardId};

/// A request that needs a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    pub connection: ConnectionId,
    /// The number of the request on its connection.
    pub sequence: u64,
}

/// The context of a client's request: all that is needed to answer it. Handlers pass it on, and
/// keep it while the request waits.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext {
    pub id: RequestId,
    pub header: RequestHeader,
}

impl RequestContext {
    /// The connection on which the request came.
    #[inline]
    pub fn connection(&self) -> ConnectionId {
        self.id.connection
    }

    /// The version of the request, and so of its response.
    #[inline]
    pub fn version(&self) -> i16 {
        self.header.api_version
    }
}

/// A request of another node or of a tool that needs an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTo {
    pub connection: ConnectionId,
    pub serial: Serial,
    /// Whether the node that sent the request waits for the answer, so that it must be sent at
    /// once. Otherwise the answer leaves with the next data on that connection.
    pub at_once: bool,
}

/// The shard or node that has asked for a catalog command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandId {
    /// A shard of this node, with that shard's number for the request.
    Shard { from: ShardId, request: u64 },
    /// Another node.
    Peer(ReplyTo),
}

/// The part of a DeleteRecords request that waits until a log start is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStartRequest {
    pub request: usize,
    pub part: usize,
}
