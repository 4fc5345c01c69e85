//! The mailbox of a shard, through which other threads reach it: other shards, helper threads, and
//! the node.
//!
//! A sender never waits, so two shards with full mailboxes can't block each other. Instead, each
//! shard counts its own unread bytes in each mailbox ([`Post`]). All other mail needs no count: it
//! completes work that the shard has begun itself, follows the memory that the shard has asked for,
//! or comes from the metrics, which don't ask a shard that has much mail.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::cache::grant::Grant;
use crate::counters::Counters;
use crate::os::channel;
use crate::os::disk_memory::FreshPages;
use crate::registry::SchemaMail;
use hutong_core::dense::Report;
use hutong_core::journal::source::GroupFiles;
use hutong_core::metadata::Catalog;
use hutong_core::shard::boundary::bucket::BucketEvent;
use hutong_core::shard::boundary::ends::EndsPart;
use hutong_core::shard::boundary::limit_use::LimitUse;
use hutong_core::shard::boundary::schemas::RecordChecks;
use hutong_core::shard::input::{DiskSpace, IoFailure};
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::peers::wire::admin_call::AdminCall;
use hutong_core::shard::peers::wire::stats::ShardStats;
use hutong_core::shard::report::bucket::BucketFacts;
use hutong_core::shard::report::lag::{OffsetsFrom, OffsetsPart};
use hutong_core::shard::report::numbers::{ShardNumbers, TransactionNumbers};
use hutong_core::shard::report::queues::{QueuesFrom, QueuesPart};
use hutong_core::shard::report::readiness::Readiness;
use hutong_core::shard::report::stats::Surroundings;
use hutong_core::shard::report::topics::{TopicsFrom, TopicsPart};
use hutong_protocol::limits::{SHARD_MAIL_BYTES_FULL, SHARD_MAIL_BYTES_MAX};
use hutong_protocol::model::ids::{ConnectionId, RaftGroupId, SegmentId, ShardId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Wallclock;
use hutong_protocol::security::check::LoginResult;

/// The sender through which another thread reaches a shard.
pub(crate) type Mailbox = channel::Sender<ShardMail>;

/// A message to a shard from another thread.
#[derive(Debug)]
pub enum ShardMail {
    FromShard {
        from: ShardId,
        message: ShardMessage,
        postage: Postage,
    },
    SegmentCreated {
        group: RaftGroupId,
        segment: SegmentId,
        result: Result<(), IoFailure>,
    },
    SegmentShrunk {
        group: RaftGroupId,
        segment: SegmentId,
        result: Result<(), IoFailure>,
    },
    CheckpointWritten {
        group: RaftGroupId,
        position: Position,
        result: Result<(), IoFailure>,
    },
    GroupCreated {
        group: RaftGroupId,
        result: Result<GroupFiles, IoFailure>,
    },
    DirectoryMarked {
        level: FeatureLevel,
        result: Result<(), IoFailure>,
    },
    DiskMeasured {
        space: Option<DiskSpace>,
    },
    LoginChecked {
        connection: ConnectionId,
        verdict: LoginResult,
    },
    JobDone(Box<Report>),
    Bucket(Box<BucketEvent>),
    Schemas(Box<SchemaMail>),
    /// The shard gets more or less memory for its journal cache.
    Cache(Box<Grant>),
    /// For shard 0: how near the schema registry is to its limits.
    LimitUses(Vec<LimitUse>),
    /// Pages of this shard, which another thread has faulted in.
    Touched(FreshPages),
    /// Answer a question between two turns.
    Ask(ShardQuestion),
    /// Stop: accept no more clients, and finish what is under way.
    Shutdown,
}

/// A shard's counters and CPU time, for the metrics.
#[derive(Debug)]
pub struct ShardReport {
    pub core: ShardNumbers,
    pub transactions: Vec<(RaftGroupId, TransactionNumbers)>,
    pub counters: Counters,
    /// The CPU time that the thread has used.
    pub cpu: Duration,
}

/// A question to a shard.
#[derive(Debug)]
pub enum ShardQuestion {
    /// Ask for the shard's counters.
    Report(flume::Sender<Box<ShardReport>>),
    /// See [`Shard::committed_offsets`](hutong_core::shard::Shard::committed_offsets).
    Offsets(OffsetsFrom, flume::Sender<OffsetsPart>),
    /// See [`Shard::ends`](hutong_core::shard::Shard::ends).
    Ends(RaftGroupId, u32, flume::Sender<EndsAnswer>),
    /// See [`Shard::topic_sizes`](hutong_core::shard::Shard::topic_sizes).
    Topics(TopicsFrom, flume::Sender<TopicsPart>),
    /// See [`Shard::queues`](hutong_core::shard::Shard::queues).
    Queues(QueuesFrom, Wallclock, flume::Sender<QueuesPart>),
    /// See [`Shard::readiness`](hutong_core::shard::Shard::readiness).
    Readiness(flume::Sender<Readiness>),
    /// See [`Shard::stats`](hutong_core::shard::Shard::stats).
    Stats(flume::Sender<ShardStats>),
    /// See [`Shard::bucket_facts`](hutong_core::shard::Shard::bucket_facts).
    Bucket(flume::Sender<Option<BucketFacts>>),
    /// See [`Shard::tell_backup`](hutong_core::shard::Shard::tell_backup).
    Backup(AdminCall, flume::Sender<Vec<u8>>),
    /// See [`Shard::surroundings`](hutong_core::shard::Shard::surroundings).
    Surroundings(flume::Sender<Option<Surroundings>>),
    /// Ask which records the topic with this name takes.
    WriteRules(String, flume::Sender<Option<WriteRules>>),
}

/// The settings of a topic by which its leaders refuse records.
#[derive(Clone, Debug)]
pub struct WriteRules {
    pub batch_bytes_max: usize,
    pub needs_keys: bool,
    /// How many milliseconds a timestamp may lie behind the clock, and ahead of it. `None` if the
    /// topic replaces timestamps.
    pub timestamp_limits_ms: Option<(i64, i64)>,
    /// The longest delay in milliseconds, and whether there are priorities. `None` if the topic
    /// ignores the headers for queues.
    pub queue_headers: Option<(i64, bool)>,
    /// `None` if the topic checks no schemas.
    pub schemas: Option<RecordChecks>,
    /// By how many milliseconds this node's clock is ahead, if it is far from those of most nodes.
    clock_ahead_ms: i64,
}

impl WriteRules {
    /// The time by which the leaders judge timestamps, in milliseconds since 1970.
    pub fn now_ms(&self) -> i64 {
        let own = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        own.as_millis() as i64 - self.clock_ahead_ms
    }

    pub(crate) fn of(catalog: &Catalog, topic: &str, clock_ahead_ms: i64) -> Option<WriteRules> {
        let config = &catalog.topic(topic.as_bytes())?.config;
        let limits_ms = (config.timestamp_before_max_ms, config.timestamp_after_max_ms);
        let for_queues = (config.delay_max_ms, config.priorities > 1);
        Some(WriteRules {
            batch_bytes_max: config.max_message_bytes,
            needs_keys: config.compaction.is_some(),
            timestamp_limits_ms: (!config.append_time).then_some(limits_ms),
            queue_headers: config.has_queue_headers.then_some(for_queues),
            schemas: Some(config.schemas.checks(topic))
                .filter(|all| *all != RecordChecks::default()),
            clock_ahead_ms,
        })
    }
}

/// The start and end offsets of a Raft group's partitions. If this shard doesn't lead the group,
/// the error has the leader's host and port, if there is a leader.
type EndsAnswer = std::result::Result<EndsPart, Option<(String, u16)>>;

/// The size of a message between shards. Its bytes count against the receiver's limit of unread
/// mail until this is dropped.
#[derive(Debug)]
pub struct Postage {
    pub bytes: usize,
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

/// Sends one shard's messages to the mailboxes of all shards of the node, including its own.
pub struct Post {
    from: ShardId,
    recipients: Vec<Recipient>,
}

/// A shard to which another shard sends messages.
struct Recipient {
    mailbox: Mailbox,
    /// The bytes of the sending shard that wait in this mailbox.
    unread: Arc<AtomicUsize>,
}

impl Post {
    /// Makes the sender of the shard `from`. `mailboxes` are those of all shards, in their order.
    pub fn new(from: ShardId, mailboxes: Vec<Mailbox>) -> Post {
        let recipient = |mailbox| Recipient { mailbox, unread: Arc::default() };
        Post { from, recipients: mailboxes.into_iter().map(recipient).collect() }
    }

    /// The mailbox of this shard.
    pub fn own(&self) -> Mailbox {
        self.recipients[usize::from(self.from.0)].mailbox.clone()
    }

    /// Sends a message, and never waits.
    ///
    /// # Errors
    /// If the receiver has left too much unread.
    pub fn send(&self, to: ShardId, message: ShardMessage) -> Result<(), Unsent> {
        let Some(Recipient { mailbox, unread }) = self.recipients.get(usize::from(to.0)) else {
            return Ok(());
        };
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const MEBIBYTE: usize = 1 << 20;

    fn transactions() -> ShardMessage {
        ShardMessage::Transactions {
            group: RaftGroupId(1),
            messages: Bytes::from(vec![0; MEBIBYTE]),
        }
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
        // Zeroed memory that is never touched takes no physical memory, so these large messages are
        // cheap.
        let catalog = || ShardMessage::Catalog { snapshot: vec![0; SHARD_MAIL_BYTES_MAX / 4] };
        (0..4).for_each(|_| assert_eq!(post.send(ShardId(0), catalog()), Ok(())));
        assert_eq!(post.send(ShardId(0), ShardMessage::HasTransactions), Err(Unsent::Overflow));
    }
}
