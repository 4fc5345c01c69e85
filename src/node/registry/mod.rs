//! The node's part in the schema registry: it keeps the registry's state current, appends changes,
//! and checks the records of topics that ask for it.
//!
//! The state is the topic `_schemas`, which each node reads into memory. The registry has no leader
//! of its own. A node decides on a change, and appends it on condition that the log still ends
//! where it did. No thread starts before schemas are used.
//!
//! - `link`: sends requests about the topic through the shards, and repeats them
//! - `follower`: the thread that reads the topic
//! - `writer`: creates the topic, and appends to it
//! - `lineage`: tells when ids may have been lost, so that some must be skipped
//! - `room`: the memory of the registry, and the warnings about its limits
//! - `checkers`: the threads that check batches
//! - `verdict`: the check of one batch
//! - `shard_side`: carries all that between a shard and these threads

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::mail::{Mailbox, ShardMail};
use crate::os::host;
pub use checkers::CheckCounts;
use checkers::Checkers;
use follower::Waiter;
pub use hutong_core::shard::boundary::schemas::SchemaVerdict;
use hutong_core::shard::boundary::schemas::{RegistryTopic, Writer};
use hutong_schema::registry::Registry;
pub use lineage::Lineage;
use link::ShardMailboxes;
pub use shard_side::SchemaMail;
pub(crate) use shard_side::ShardSchemas;

mod checkers;
mod follower;
mod lineage;
mod link;
mod room;
mod shard_side;
mod verdict;
mod writer;

/// How long a request about the topic is repeated. An election takes less time.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a caller waits for the follower, which may have just begun an attempt for others.
const SYNC_TIMEOUT: Duration = TIMEOUT.saturating_mul(2);
/// The stack of a thread that parses schemas. It only takes memory as far as it is used.
const STACK_BYTES: usize = 16 << 20;

/// A handle of the node's schemas. Calls that return a [`Failure`] block for up to some
/// seconds.
#[derive(Clone, Debug)]
pub struct Schemas(Arc<SchemasState>);

#[derive(Debug)]
struct SchemasState {
    link: ShardMailboxes,
    view: Mutex<View>,
    waiters: LateQueue<Waiter>,
    /// How many threads follow the topic: one at most.
    followers: AtomicUsize,
    /// Whether the follower's last attempt has reached the end of the topic.
    is_current: AtomicBool,
    checkers: Checkers,
    /// The memory for parsed schemas.
    parsed_bytes: usize,
}

/// Both ends of a queue, whose threads start later.
#[derive(Debug)]
struct LateQueue<T> {
    sender: flume::Sender<T>,
    receiver: flume::Receiver<T>,
}

impl<T> Default for LateQueue<T> {
    fn default() -> LateQueue<T> {
        let (sender, receiver) = flume::unbounded();
        LateQueue { sender, receiver }
    }
}

impl<T> LateQueue<T> {
    fn push(&self, item: T) {
        // Sending can't fail, since the queue has a receiver.
        let _ = self.sender.send(item);
    }
}

/// The registry's state at this node, with what is known of its topic.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// It goes on following the topic, until the node has to read the topic from its start again.
    pub registry: Arc<Registry>,
    pub topic: Ownership,
    /// `None` while there is no topic.
    pub lineage: Option<Lineage>,
}

/// Whose the topic `_schemas` is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ownership {
    /// This node hasn't read it yet.
    #[default]
    Unknown,
    Missing,
    /// The built-in registry writes to it.
    Own,
    /// It is a mirror's copy.
    Mirrored,
    /// It lacks the registry's mark, so a registry of others may write to it.
    Foreign,
}

/// The result of a conditional append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The batch is durable, and this node has applied it.
    Done,
    /// Another change came first, so this one must be decided anew.
    Overtaken,
}

/// Why the registry's topic can't be read or written. The text has the cause and the cure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// No answer has come in time. A change may have been made all the same.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    NoSpace(String),
    /// The registry may not write.
    #[error("{0}")]
    Refused(String),
}

impl View {
    fn of(registry: Arc<Registry>, topic: RegistryTopic) -> View {
        let ownership = match topic.writer {
            Writer::Registry => Ownership::Own,
            Writer::Mirror => Ownership::Mirrored,
            Writer::Clients => Ownership::Foreign,
        };
        View { registry, topic: ownership, lineage: Some(Lineage(topic)) }
    }

    fn without_topic() -> View {
        View { topic: Ownership::Missing, ..View::default() }
    }
}

impl Schemas {
    /// The handle of a node with these shards, and so much memory for parsed schemas. It starts no
    /// thread.
    pub fn new(shards: Vec<Mailbox>, parsed_bytes: usize) -> Schemas {
        Schemas(Arc::new(SchemasState {
            link: ShardMailboxes::new(shards),
            view: Mutex::default(),
            waiters: LateQueue::default(),
            followers: AtomicUsize::new(0),
            is_current: AtomicBool::new(false),
            checkers: Checkers::default(),
            parsed_bytes,
        }))
    }

    /// Starts to follow the topic, unless the node does that already.
    pub fn start(&self) {
        // A thread inherits the priority of the one that starts it, and the caller's may be low.
        if !self.is_following() {
            self.0.link.tell_first_shard(ShardMail::Schemas(Box::new(SchemaMail::Follow)));
        }
    }

    /// The state as this node has it now. It may be behind.
    pub fn view(&self) -> View {
        self.lock_view().clone()
    }

    /// The state with all that was acknowledged before this call.
    ///
    /// # Errors
    /// If no leader confirms that in time.
    pub fn sync(&self) -> Result<View, Failure> {
        let link = &self.0.link;
        if !self.is_following() && link.find(false, Instant::now() + TIMEOUT)?.is_none() {
            return Ok(View::without_topic());
        }
        self.start();
        let (tell, told) = flume::bounded(1);
        self.0.waiters.push(Waiter::Caller(tell));
        let late = |_| Err(link::unavailable("this node is still reading it"));
        told.recv_timeout(SYNC_TIMEOUT).unwrap_or_else(late)?;
        Ok(self.view())
    }

    /// Whether the thread that follows the topic has been started.
    pub fn is_following(&self) -> bool {
        self.0.followers.load(Ordering::Relaxed) > 0
    }

    /// Whether that thread's last attempt has reached the end of the topic.
    pub fn is_current(&self) -> bool {
        self.0.is_current.load(Ordering::Relaxed)
    }

    fn lock_view(&self) -> MutexGuard<'_, View> {
        self.0.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts threads until `wanted` of them are `running`, and returns whether any is. It must be
    /// called on the thread of a shard. If the system refuses one, the next call tries again.
    fn spawn(&self, name: &str, running: &AtomicUsize, wanted: usize, work: fn(Schemas)) -> bool {
        let one_more = |count| (count < wanted).then_some(count + 1);
        while running.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok() {
            let schemas = self.clone();
            let thread = std::thread::Builder::new().name(name.into()).stack_size(STACK_BYTES);
            let started = thread.spawn(move || {
                host::unpin_thread();
                work(schemas);
            });
            if let Err(why) = started {
                tracing::warn!("no thread starts for schemas: {why}");
                return running.fetch_sub(1, Ordering::Relaxed) > 1;
            }
        }
        true
    }
}
