//! The mailbox of a shard, through which other threads reach it: other shards, helper threads, and
//! the node.
//!
//! A sender never waits, so two shards with full mailboxes can't block each other. Instead, each
//! shard counts its own unread bytes in each mailbox ([`Post`]). All other mail needs no count: it
//! completes work that the shard has begun itself, or comes from the metrics, which don't ask a
//! shard that has much mail.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::dense::Report;
use crate::journal::source::GroupFiles;
use crate::limits::{SHARD_MAIL_BYTES_FULL, SHARD_MAIL_BYTES_MAX, SHARD_MAIL_BYTES_PER_TURN};
use crate::model::ids::{ConnectionId, GroupId, SegmentId, ShardId};
use crate::model::position::Position;
use crate::model::release::Level;
use crate::runtime::channel;
use crate::runtime::executor::spawn_local;
use crate::runtime::journal_files::FileKey;
use crate::runtime::metrics::Question;
use crate::runtime::shard_io::ShardIo;
use crate::security::check::Verdict;
use crate::shard::input::{DiskSpace, Input, IoFailure};
use crate::shard::message::ShardMessage;

/// The way to a shard from another thread.
pub type Mailbox = channel::Sender<ShardMail>;

/// A message to a shard from another thread.
#[derive(Debug)]
pub enum ShardMail {
    FromShard {
        from: ShardId,
        message: ShardMessage,
        postage: Postage,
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

/// The bytes of a message. They count as unread until this is dropped.
#[derive(Debug)]
pub struct Postage {
    bytes: usize,
    unread: Arc<AtomicUsize>,
}

impl Drop for Postage {
    fn drop(&mut self) {
        self.unread.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Why a message wasn't sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsent {
    /// The mailbox is full, and the message may be lost.
    Dropped,
    /// The message must not be lost, and even the room for such messages is used up.
    Overflow,
}

/// The way from one shard to the mailboxes of all shards of the node, including its own.
pub struct Post {
    from: ShardId,
    /// Each mailbox, with the bytes from this shard that wait in it.
    mailboxes: Vec<(Mailbox, Arc<AtomicUsize>)>,
}

impl Post {
    /// Nothing is sent yet.
    pub fn new(from: ShardId, mailboxes: Vec<Mailbox>) -> Post {
        Post { from, mailboxes: mailboxes.into_iter().map(|it| (it, Arc::default())).collect() }
    }

    /// The mailbox of this shard.
    pub fn own(&self) -> Mailbox {
        self.mailboxes[usize::from(self.from.0)].0.clone()
    }

    /// Sends a message, and never waits.
    ///
    /// # Errors
    /// If the receiver has left too much unread.
    pub fn send(&self, to: ShardId, message: ShardMessage) -> Result<(), Unsent> {
        let Some((mailbox, unread)) = self.mailboxes.get(usize::from(to.0)) else { return Ok(()) };
        match unread.load(Ordering::Relaxed) {
            SHARD_MAIL_BYTES_FULL.. if message.may_be_dropped() => return Err(Unsent::Dropped),
            SHARD_MAIL_BYTES_MAX.. => return Err(Unsent::Overflow),
            _ => {}
        }
        let bytes = message.bytes();
        unread.fetch_add(bytes, Ordering::Relaxed);
        let postage = Postage { bytes, unread: unread.clone() };
        // A shard that no longer receives messages has stopped, or the process is about to end.
        let _ = mailbox.unbounded_send(ShardMail::FromShard { from: self.from, message, postage });
        Ok(())
    }
}

/// Sends a message to another shard.
///
/// # Errors
/// Why the node must end.
pub fn send_mail(io: &ShardIo, to: ShardId, message: ShardMessage) -> Result<(), String> {
    match io.post.send(to, message) {
        Ok(()) => {}
        Err(Unsent::Dropped) => io.complaints.say(|| {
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
pub async fn receive_mail(io: Rc<ShardIo>, mut mail: channel::Receiver<ShardMail>) {
    let mut taken = 0;
    while let Ok(mail) = mail.recv().await {
        // Otherwise messages could pile up in the inbox, where nobody counts them.
        if taken >= SHARD_MAIL_BYTES_PER_TURN {
            taken = 0;
            io.inbox.wake_driver();
            io.inbox.turn_done().await;
        }
        let input = match mail {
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const MEBIBYTE: usize = 1 << 20;

    fn transactions() -> ShardMessage {
        ShardMessage::Transactions { group: GroupId(1), messages: Bytes::from(vec![0; MEBIBYTE]) }
    }

    #[test]
    fn two_full_shards_drop_only_what_is_repeated_and_go_on_when_they_read() {
        let (mailboxes, mut mails): (Vec<_>, Vec<_>) = (0..2).map(|_| channel::unbounded()).unzip();
        let posts = [0, 1].map(|shard| Post::new(ShardId(shard), mailboxes.clone()));
        let ways = [(&posts[0], ShardId(1)), (&posts[1], ShardId(0))];
        let fitting = SHARD_MAIL_BYTES_FULL / MEBIBYTE;
        for (post, to) in ways {
            (0..fitting).for_each(|_| assert_eq!(post.send(to, transactions()), Ok(())));
            for version in 0..100 {
                assert_eq!(post.send(to, transactions()), Err(Unsent::Dropped));
                assert_eq!(post.send(to, ShardMessage::Acknowledged { version }), Ok(()));
            }
        }
        for (post, to) in ways {
            let mail = std::iter::from_fn(|| mails[usize::from(to.0)].try_recv().ok());
            let versions = mail.skip(fitting).map(|mail| match mail {
                ShardMail::FromShard {
                    message: ShardMessage::Acknowledged { version }, ..
                } => version,
                _ => panic!("it was dropped"),
            });
            assert!(versions.eq(0..100));
            (0..fitting).for_each(|_| assert_eq!(post.send(to, transactions()), Ok(())));
        }
    }

    #[test]
    fn messages_that_must_not_be_lost_have_a_bound_too() {
        let (mailbox, _mail) = channel::unbounded();
        let post = Post::new(ShardId(0), vec![mailbox]);
        // Zeros that nobody touches take no memory.
        let catalog = || ShardMessage::Catalog { snapshot: vec![0; SHARD_MAIL_BYTES_MAX / 4] };
        (0..4).for_each(|_| assert_eq!(post.send(ShardId(0), catalog()), Ok(())));
        assert_eq!(post.send(ShardId(0), ShardMessage::HasTransactions), Err(Unsent::Overflow));
    }
}
