//! The mailbox of a shard, through which other threads reach it: other shards, helper threads, and
//! the node.
//!
//! Each shard has one unbounded channel. It needs no limit. It carries the control plane, which is
//! a handful of messages a second, and the verdicts of the few logins that a shard has under way.

use std::rc::Rc;

use crate::dense::Report;
use crate::journal::source::GroupFiles;
use crate::model::ids::{ConnectionId, GroupId, SegmentId, ShardId};
use crate::model::position::Position;
use crate::model::release::Level;
use crate::runtime::executor::spawn_local;
use crate::runtime::journal_files::FileKey;
use crate::runtime::metrics::Question;
use crate::runtime::shard_io::ShardIo;
use crate::security::check::Verdict;
use crate::shard::input::{DiskSpace, Input, IoFailure};
use crate::shard::message::ShardMessage;

/// A message to a shard from another thread.
#[derive(Debug)]
pub enum ShardMail {
    FromShard {
        from: ShardId,
        message: ShardMessage,
    },
    SegmentCreated {
        group: GroupId,
        segment: SegmentId,
        result: Result<(), IoFailure>,
    },
    CheckpointWritten {
        group: GroupId,
        position: Position,
        result: Result<(), IoFailure>,
    },
    GroupCreated {
        group: GroupId,
        result: Result<GroupFiles, IoFailure>,
    },
    DirectoryMarked {
        level: Level,
        result: Result<(), IoFailure>,
    },
    DiskMeasured {
        space: Option<DiskSpace>,
    },
    LoginChecked {
        connection: ConnectionId,
        verdict: Verdict,
    },
    JobDone(Box<Report>),
    /// Answer a question between two turns.
    Ask(Question),
    /// Stop: accept no more clients, and finish what is under way.
    Shutdown,
}

/// Moves all messages for this shard to its inbox, for ever.
pub async fn receive_mail(io: Rc<ShardIo>, mail: flume::Receiver<ShardMail>) {
    while let Ok(mail) = mail.recv_async().await {
        let input = match mail {
            ShardMail::Ask(question) => {
                io.ask(question);
                continue;
            }
            ShardMail::FromShard { from, message } => Input::FromShard { from, message },
            ShardMail::SegmentCreated { group, segment, result } => {
                open_then_report(&io, group, segment, result);
                continue;
            }
            ShardMail::CheckpointWritten { group, position, result } => {
                Input::CheckpointWritten { group, position, result }
            }
            ShardMail::GroupCreated { group, result } => Input::GroupCreated { group, result },
            ShardMail::DirectoryMarked { level, result } => {
                Input::DirectoryMarked { level, result }
            }
            ShardMail::DiskMeasured { space } => Input::DiskMeasured { space },
            ShardMail::LoginChecked { connection, verdict } => {
                Input::LoginChecked { connection, verdict }
            }
            ShardMail::JobDone(report) => Input::JobDone(report),
            ShardMail::Shutdown => {
                io.stop_accepting();
                Input::Shutdown
            }
        };
        io.inbox.push(input);
    }
}

/// Opens a new segment's file before the core hears of it, so that no write has to wait for that.
fn open_then_report(
    io: &Rc<ShardIo>,
    group: GroupId,
    segment: SegmentId,
    made: Result<(), IoFailure>,
) {
    let io = io.clone();
    spawn_local(async move {
        let result = match made {
            Ok(()) => io.files.get(FileKey::Segment(group, segment)).await.map(|_| ()),
            failed => failed,
        };
        io.inbox.push(Input::SegmentCreated { group, segment, result });
    })
    .detach();
}
