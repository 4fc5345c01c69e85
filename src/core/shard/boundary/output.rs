//! Everything that a shard can ask for.

use std::ops::Range;

use bytes::Bytes;

use crate::dense::{DenseJob, JobSlot};
use crate::journal::buffer::Buffer;
use crate::shard::boundary::ages::AgeNotes;
use crate::shard::boundary::bucket::BucketRequest;
use crate::shard::boundary::config::NodeAddress;
use crate::shard::boundary::disk_user::DiskUser;
use crate::shard::boundary::files::FileQuestion;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::boundary::schemas::SchemaOutput;
use hutong_protocol::model::ids::{
    ConnectionId, DenseId, RaftGroupId, ReadId, SegmentId, ShardId, WriteId,
};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::security::audit::AuditEvent;
use hutong_protocol::security::check::LoginCheck;

/// An action that a shard asks of its driver. The runtime may carry out the actions of a turn in
/// any order, and at the same time. Only actions for the same connection or the same shard must
/// stay in order.
#[derive(Debug)]
pub enum Output {
    /// Send these bytes to a client. They are already in the order of its requests.
    Respond { connection: ConnectionId, parts: Vec<ResponseSlice> },
    /// Close the connection once everything before this has been sent.
    CloseConnection { connection: ConnectionId },
    /// Stop reading from this connection until `ResumeReading`.
    PauseReading { connection: ConnectionId },
    /// Read from this connection again.
    ResumeReading { connection: ConnectionId },
    /// The client has logged in by SASL, so the limits for unauthenticated connections end.
    Admit { connection: ConnectionId },
    /// Check a password or a token, away from the shard's thread. It gets exactly one
    /// `Input::LoginChecked`. A shard has up to `LOGIN_CHECKS_MAX` of them under way.
    CheckLogin { connection: ConnectionId, check: Box<LoginCheck> },
    /// Write a line into the audit log.
    Audit(Box<AuditEvent>),
    /// Connect to a shard of another node. The shard has chosen the connection's id. It has
    /// `DIALED_CONNECTION` set, which the runtime never uses in its own ids. From then on, it is a
    /// connection like any other.
    Dial { connection: ConnectionId, host: String, port: u16 },
    /// Send a message to another shard of this node.
    SendShard { to: ShardId, message: ShardMessage },
    /// Write the whole buffer at byte `at` of the segment's file, and flush it to disk. A group has
    /// up to `JOURNAL_WRITES_IN_FLIGHT_MAX` such writes in flight, which never overlap. In
    /// addition, damaged entries are rewritten in place (`WriteFor::Repair`), up to
    /// `REPAIRS_IN_FLIGHT_MAX` at the same time.
    WriteJournal {
        group: RaftGroupId,
        write: WriteId,
        segment: SegmentId,
        /// The offset in the segment's file, in bytes.
        at: u64,
        buffer: Buffer,
    },
    /// Read `bytes` bytes at byte `at` of the segment's file. Both numbers are aligned, and the
    /// bytes lie within the file. The read may wait seconds for its `user`'s share of the disk.
    ReadJournal {
        group: RaftGroupId,
        read: ReadId,
        segment: SegmentId,
        at: u64,
        bytes: usize,
        user: DiskUser,
    },
    /// Read `bytes` bytes at byte `at` of a dense file. Both numbers are aligned. The file may be
    /// removed meanwhile, and the read may fail then.
    ReadDense { group: RaftGroupId, file: DenseId, read: u64, at: u64, bytes: usize },
    /// Delete a dense file. It does no harm if the file is back after a crash.
    RemoveDense { group: RaftGroupId, file: DenseId },
    /// Run a job on dense files, away from the shard's thread. It gets an `Input::JobDone` for each
    /// of its output files, in their order, and a final one, unless the node stops. A group runs
    /// one job at a time in each job slot.
    RunJob(Box<DenseJob>),
    /// Send a request to the bucket, away from the shard's thread.
    Bucket(Box<BucketRequest>),
    /// Check batches against their schemas, or answer the schema registry.
    Schemas(Box<SchemaOutput>),
    /// Make a job urgent, unless it is over. This must not overtake its `RunJob`.
    HurryJob { group: RaftGroupId, job_slot: JobSlot },
    /// Write the buffer at byte `at` of the group's vote file, and flush it to disk. There is one
    /// such write at a time.
    WriteVote { group: RaftGroupId, at: u64, buffer: Buffer },
    /// Create the segment's file in its full size, with `header` at its start and zeros after that.
    /// It must be on disk and have its name. A group creates one segment at a time.
    CreateSegment { group: RaftGroupId, segment: SegmentId, header: Bytes },
    /// Reserve disk space for these bytes of the segment's file. They have no entries, and may be
    /// overwritten with zeros. If they begin at 0, create the file. The result comes as
    /// `Input::SegmentCreated`.
    GrowSegment { group: RaftGroupId, segment: SegmentId, bytes: Range<u64>, header: Bytes },
    /// Free the disk space of the segment's file behind its first `bytes` bytes, which has no
    /// entries. With 0 bytes, delete the file; it is then the group's last segment. Also delete the
    /// files that the group keeps for reuse. The result comes as `Input::SegmentCreated`.
    ShrinkSegment { group: RaftGroupId, segment: SegmentId, bytes: u64 },
    /// Delete the segment's file, or keep it for reuse, because nobody needs the segment any more.
    /// Segments of a group must be deleted in the order of these actions, the oldest first, so that
    /// a crash leaves no gap.
    RemoveSegment { group: RaftGroupId, segment: SegmentId },
    /// Turn the erasing of a group's files on or off. While it is on, a file that the group removes
    /// is deleted at once, and never reused. Removed files that still wait for deletion or reuse
    /// are deleted now. `RemoveGroup` turns erasing off. This action must take effect before the
    /// group's next `RemoveSegment`.
    SetErasing { group: RaftGroupId, is_on: bool },
    /// Replace the group's checkpoint atomically. A group has one such write at a time.
    WriteCheckpoint { group: RaftGroupId, position: Position, bytes: Bytes },
    /// Create a group's directory. If it still has files from when this node last had the group,
    /// they stay. Otherwise it gets an empty vote file and this checkpoint.
    CreateGroup { group: RaftGroupId, checkpoint: Bytes },
    /// Delete all files of a group except for its vote file, and replace its checkpoint by this
    /// one. This node no longer has the group, and nothing of it is in progress.
    RemoveGroup { group: RaftGroupId, checkpoint: Bytes },
    /// Store the list of nodes with their addresses for the next start.
    RememberNodes { nodes: Vec<NodeAddress> },
    /// Store these notes for the next start. If that fails, records only stay longer.
    RememberAges(Box<AgeNotes>),
    /// Mark the data directory for a level, so that releases that don't support it refuse to open
    /// it.
    MarkDirectory { level: FeatureLevel },
    /// Find out how large the disk is, and how much of it is free.
    MeasureDisk,
    /// Answer a backup's question about the files of a group, away from the shard's thread. It gets
    /// exactly one `Input::FilesRead`. A shard has up to `FILE_PARTS_IN_FLIGHT_MAX` under way.
    ReadFiles { reply: ReplyTo, group: RaftGroupId, question: FileQuestion },
    /// Write a line into the log.
    Log { level: LogLevel, line: String },
    /// This shard has its groups and its catalog, and serves clients. It says so only once.
    Ready,
    /// Everything is on disk after `Input::Shutdown`. This is the last action.
    Stopped,
    /// The shard can't continue. Log the reason and end the process.
    Fatal { reason: String },
    /// This node has founded a second cluster. End the process as for `Fatal`, and keep the node
    /// from starting again.
    SecondCluster { reason: String },
}

/// A part of a response.
#[derive(Clone, Debug)]
pub enum ResponseSlice {
    /// Bytes that were made for this response.
    Bytes(Bytes),
    /// The bytes from `start` to `end` of a journal buffer. They are sent without a copy.
    Buffer { buffer: Buffer, start: usize, end: usize },
}

/// How important a log line is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
}

impl ResponseSlice {
    /// The size of this slice of a response in bytes.
    pub fn len(&self) -> usize {
        match self {
            ResponseSlice::Bytes(bytes) => bytes.len(),
            ResponseSlice::Buffer { start, end, .. } => end - start,
        }
    }

    /// Whether this part has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
