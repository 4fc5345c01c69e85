//! Everything that can happen to a shard.

use bytes::Bytes;

use crate::dense::Report;
use crate::journal::buffer::Buffer;
use crate::journal::source::GroupFiles;
use crate::shard::boundary::bucket::BucketEvent;
use crate::shard::boundary::cache::CacheLimit;
use crate::shard::boundary::limit_use::LimitUse;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::boundary::schemas::SchemaInput;
pub use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{
    ConnectionId, ListenerId, RaftGroupId, ReadId, SegmentId, ShardId, WriteId,
};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::security::check::LoginResult;
use hutong_protocol::security::names::TlsPeer;

/// An event that the driver gives to a shard. The *driver*, or *runtime*, is the code outside the
/// core that does all I/O.
#[derive(Debug)]
pub enum Input {
    /// A client has connected from this address, to this listener. Or this node has connected to
    /// another one, as `Output::Dial` asked for.
    ConnectionOpened { connection: ConnectionId, host: String, listener: ListenerId },
    /// The TLS handshake of an accepted connection is done. This comes before its first frames.
    Secured { connection: ConnectionId, peer: TlsPeer },
    /// The TLS handshake of an accepted connection has failed, because its certificate is missing
    /// or isn't valid. The runtime logs that, and closes the connection.
    CertificateRefused { connection: ConnectionId, why: String },
    /// `Output::CheckLogin` is done. The connection may be closed by now.
    LoginChecked { connection: ConnectionId, verdict: LoginResult },
    /// One or more complete Kafka frames from a connection, each with its length in front, in the
    /// order in which they arrived. The runtime has checked each length against `FRAME_BYTES_MAX`.
    Frames { connection: ConnectionId, frames: Bytes },
    /// A frame of another node in two parts: an entry, and what `wire::lone_entry` has returned for
    /// the bytes in front of it. It means the same as the whole frame, and saves a copy.
    EntryFrame { connection: ConnectionId, frame: Bytes, entry: Buffer },
    /// A part of a frame has arrived, but the rest hasn't. This event is repeated about once a
    /// second as long as that is so.
    Receiving { connection: ConnectionId },
    /// The socket has accepted this many more bytes of `Output::Respond`.
    Sent { connection: ConnectionId, bytes: usize },
    /// The client has disconnected, or `Output::CloseConnection` is done. It is the last event of
    /// this connection.
    ConnectionClosed { connection: ConnectionId },
    /// `Output::Dial` has failed: nobody listens there, or the host is unknown. It is the last
    /// event of this connection. If the dial succeeds, `ConnectionOpened` comes instead.
    DialFailed { connection: ConnectionId, reason: String },
    /// A message from another shard of this node. Messages from the same shard arrive in order.
    FromShard { from: ShardId, message: ShardMessage },
    /// `Output::WriteJournal` is done. The buffer is on disk, or the write has failed.
    JournalWritten { group: RaftGroupId, write: WriteId, result: Result<(), IoFailure> },
    /// `Output::ReadJournal` is done.
    JournalRead { group: RaftGroupId, read: ReadId, result: Result<Buffer, IoFailure> },
    /// `Output::ReadDense` is done.
    DenseRead { read: u64, result: Result<Buffer, IoFailure> },
    /// `Output::RunJob` is done.
    JobDone(Box<Report>),
    /// `Output::Bucket` is done, or the bucket's state has changed.
    Bucket(Box<BucketEvent>),
    /// The schema registry asks about its topic, or `Output::Schemas` is done.
    Schemas(Box<SchemaInput>),
    /// `Output::WriteVote` is done. The buffer is on disk, or the write has failed.
    VoteWritten { group: RaftGroupId, result: Result<(), IoFailure> },
    /// `Output::CreateSegment` is done. The file is on disk with its header, zeros and name, or it
    /// couldn't be created.
    SegmentCreated { group: RaftGroupId, segment: SegmentId, result: Result<(), IoFailure> },
    /// `Output::WriteCheckpoint` is done. It has replaced the previous checkpoint, or it couldn't
    /// be written.
    CheckpointWritten { group: RaftGroupId, position: Position, result: Result<(), IoFailure> },
    /// `Output::CreateGroup` is done. The result has the group's files on disk, or the reason why
    /// it failed.
    GroupCreated { group: RaftGroupId, result: Result<GroupFiles, IoFailure> },
    /// `Output::MarkDirectory` is done. The mark is on disk, or it couldn't be written.
    DirectoryMarked { level: FeatureLevel, result: Result<(), IoFailure> },
    /// `Output::MeasureDisk` is done. `space` is `None` if the system doesn't know the size.
    DiskMeasured { space: Option<DiskSpace> },
    /// `Output::ReadFiles` is done. The result has the answer's bytes, or an error message.
    FilesRead { reply: ReplyTo, result: Result<Vec<u8>, String> },
    /// The node gives the shard more or less memory for its journal cache. That may happen at any
    /// time.
    CacheLimit(CacheLimit),
    /// For shard 0: the use of all limits that the node keeps outside of its shards.
    LimitUses(Vec<LimitUse>),
    /// The node stops. The shard must finish everything in progress, and then return
    /// `Output::Stopped`.
    Shutdown,
}

/// The size of the data directory's disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    /// How many bytes of the disk this process may still use.
    pub free: u64,
}
