//! Carries a shard's mail: its messages to other shards, and all mail for it into its inbox.

use std::rc::Rc;

use super::shard_io::ShardIo;
use crate::disk::journal_files::{FileKey, Use};
use crate::mail::{ShardMail, Unsent};
use crate::os::channel;
use crate::os::executor::spawn_local;
use hutong_core::shard::input::{Input, IoFailure};
use hutong_core::shard::message::ShardMessage;
use hutong_protocol::limits::{SHARD_MAIL_BYTES_MAX, SHARD_MAIL_BYTES_PER_TURN};
use hutong_protocol::model::ids::{RaftGroupId, SegmentId, ShardId};

/// Sends a message to another shard.
///
/// # Errors
/// The receiving shard has left so much mail unread that the node must end.
pub(crate) fn send_mail(io: &ShardIo, to: ShardId, message: ShardMessage) -> Result<(), String> {
    match io.post.send(to, message) {
        Ok(()) => {}
        Err(Unsent::Dropped) => io.warnings.say(|| {
            format!(
                "shard {to} doesn't keep up with the messages of shard {}, so transactions are \
                 delayed: look for a busy or stopped CPU",
                io.shard
            )
        }),
        Err(Unsent::Overflow) => {
            return Err(format!(
                "shard {to} hangs, with {} MiB of messages unread, so this node stops; nothing \
                 that was acknowledged is lost. Start the node again",
                SHARD_MAIL_BYTES_MAX >> 20
            ));
        }
    }
    Ok(())
}

/// Moves all messages for this shard to its inbox, for ever.
pub(crate) async fn receive_mail(io: Rc<ShardIo>, mut mail: channel::Receiver<ShardMail>) {
    let mut taken = 0;
    while let Ok(mail) = mail.recv().await {
        // Wait for a turn after this many bytes of mail. Otherwise messages could pile up in the
        // inbox, which has no bound for them.
        if taken >= SHARD_MAIL_BYTES_PER_TURN {
            taken = 0;
            io.inbox.wake_driver();
            io.inbox.turn_done().await;
        }
        let input = match mail {
            ShardMail::Touched(pages) => {
                io.cache.borrow_mut().on_touched(pages);
                continue;
            }
            ShardMail::Ask(question) => {
                io.ask(question);
                continue;
            }
            ShardMail::FromShard { from, message, postage } => {
                taken += postage.bytes;
                Input::FromShard { from, message }
            }
            ShardMail::SegmentCreated { group, segment, result } => {
                open_then_report(&io, group, segment, result);
                continue;
            }
            ShardMail::SegmentShrunk { group, segment, result } => {
                Input::SegmentCreated { group, segment, result }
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
            ShardMail::Bucket(event) => Input::Bucket(event),
            ShardMail::Schemas(mail) => {
                let input = io.schemas.borrow_mut().as_mut().and_then(|own| own.receive(*mail));
                let Some(input) = input else { continue };
                input
            }
            ShardMail::Cache(grant) => Input::CacheLimit(io.cache.borrow_mut().accept(*grant)),
            ShardMail::LimitUses(uses) => Input::LimitUses(uses),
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
    group: RaftGroupId,
    segment: SegmentId,
    made: Result<(), IoFailure>,
) {
    let io = io.clone();
    spawn_local(async move {
        let result = match made {
            Ok(()) => io.files.get(FileKey::Segment(group, segment), Use::Write).await.map(|_| ()),
            failed => failed,
        };
        io.inbox.push(Input::SegmentCreated { group, segment, result });
    })
    .detach();
}
