//! Everything that the tasks of one shard share: the inbox, connections, files and counters.
//!
//! A borrow of anything here must end before the next await, and before a task is spawned, since
//! that runs the new task at once.

use std::cell::{Cell, RefCell};
use std::os::fd::RawFd;
use std::rc::Rc;
use std::task::Waker;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::flush_task::SyncQueue;
use super::inbox::Inbox;
use super::read_task::ReadGate;
use crate::access::AccessHelpers;
use crate::cache::ShardCache;
use crate::config::Timings;
use crate::counters::Counters;
use crate::disk::budget::{Control, DiskUser, ReadQueue};
use crate::disk::journal_files::JournalFiles;
use crate::disk::segment_files::FileHelper;
use crate::mail::{Mailbox, Post, ShardQuestion, ShardReport, WriteRules};
use crate::net::buffers::{self, ReadBuffer};
use crate::net::connection::Connection;
use crate::net::frames::{Budgets, FrameBudget, READ_BYTES};
use crate::net::unauthenticated::Unauthenticated;
use crate::os::clock::Clock;
use crate::os::disk_memory::release_idle_memory;
use crate::os::executor::sleep;
use crate::os::host;
use crate::os::logging::WarningLimiter;
use crate::registry::ShardSchemas;
use hutong_core::shard::Shard;
use hutong_protocol::limits::{HANDSHAKE_STEPS_MAX, MemorySizes};
use hutong_protocol::model::ids::{ConnectionId, ShardId};
use hutong_protocol::model::time::Time;
use hutong_tls::NodeTls;
use hutong_tls::server::ShardTls;

/// How often a shard has a turn even if nothing happens.
const TICK_PERIOD: Duration = Duration::from_millis(100);
/// How often connections are checked for timeouts.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);
/// The position of the shard's number in a connection's id, so that no id is used twice in a
/// process.
const CONNECTION_SHARD_SHIFT: u32 = 48;

/// The limit that leaves no room for another client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    /// The shard has as many clients as allowed.
    Connections,
    /// The process has too many open files for another client.
    Descriptors,
}

/// Everything around the core of one shard.
pub struct ShardIo {
    pub shard: ShardId,
    pub clock: Clock,
    pub timings: Cell<Timings>,
    pub inbox: Inbox,
    pub counters: Counters,
    pub warnings: WarningLimiter,
    /// The memory for incomplete frames.
    pub budgets: Budgets,
    /// Holds back reads for consumers. Only a node that is short of memory has this gate.
    pub read_gate: Option<ReadGate>,
    /// The reads that wait for the disk's budget, by user.
    pub(crate) reads: [Rc<ReadQueue>; DiskUser::ALL.len()],
    /// The buffer into which all connections read, one at a time.
    pub scratch: RefCell<ReadBuffer>,
    pub connections: RefCell<FxHashMap<ConnectionId, Rc<Connection>>>,
    /// The connections that have got responses in this turn, and had none before.
    pub responding: RefCell<Vec<Rc<Connection>>>,
    /// How many of the shard's connections lead to other nodes.
    pub to_nodes: Cell<usize>,
    /// The most connections of clients. Connections to other nodes aren't limited.
    pub connections_max: usize,
    /// The first file descriptor that clients may not use.
    descriptors_max: RawFd,
    pub unauthenticated: RefCell<Unauthenticated>,
    pub tls: RefCell<ShardTls>,
    /// Bounds the steps of TLS handshakes that this shard has handed to other threads.
    pub handshakes: Rc<FrameBudget>,
    pub access: RefCell<AccessHelpers>,
    pub cache: RefCell<ShardCache>,
    pub files: JournalFiles,
    pub syncs: SyncQueue,
    pub helper: FileHelper,
    pub post: Post,
    pub bucket: RefCell<Option<crate::bucket::link::NodeBucket>>,
    /// Only the shard of a node has it.
    pub(crate) schemas: RefCell<Option<ShardSchemas>>,
    /// When the last turn had finished all its outputs.
    turn_end: Cell<Time>,
    /// Questions of the metrics that wait for an answer.
    questions: RefCell<Vec<ShardQuestion>>,
    connections_made: Cell<u64>,
    pub stopping: Cell<bool>,
    listeners: RefCell<Vec<Waker>>,
    next_sweep: Cell<Time>,
}

impl ShardIo {
    /// Makes the shared state of a shard. It must be called on the shard's own thread.
    pub fn new(
        shard: ShardId,
        clock: Clock,
        connections_max: usize,
        memory: &MemorySizes,
        files: JournalFiles,
        helper: FileHelper,
        mailboxes: Vec<Mailbox>,
    ) -> Rc<ShardIo> {
        buffers::keep_at_most(memory.spare_buffers);
        Rc::new(ShardIo {
            shard,
            clock,
            timings: Cell::new(Timings::DEFAULT),
            inbox: Inbox::default(),
            counters: Counters::default(),
            warnings: WarningLimiter::new(clock),
            budgets: Budgets::new(memory),
            read_gate: ReadGate::of(memory),
            reads: DiskUser::ALL.map(|(user, _)| ReadQueue::new(&helper.budget, user)),
            scratch: RefCell::new(ReadBuffer::take(READ_BYTES)),
            connections: RefCell::default(),
            responding: RefCell::default(),
            to_nodes: Cell::new(0),
            connections_max,
            descriptors_max: host::descriptors_for_clients(mailboxes.len()),
            unauthenticated: RefCell::default(),
            tls: RefCell::default(),
            handshakes: FrameBudget::new(HANDSHAKE_STEPS_MAX),
            access: RefCell::default(),
            cache: RefCell::default(),
            files,
            syncs: SyncQueue::default(),
            helper,
            post: Post::new(shard, mailboxes),
            bucket: RefCell::default(),
            schemas: RefCell::default(),
            turn_end: Cell::new(Time(0)),
            questions: RefCell::default(),
            connections_made: Cell::new(0),
            stopping: Cell::new(false),
            listeners: RefCell::default(),
            next_sweep: Cell::new(Time(0)),
        })
    }

    /// Sets the node's certificates, and its threads for logins and the audit log. Until then all
    /// listeners count as plain text, so this comes before any client is accepted.
    pub fn secure(&self, tls: NodeTls, access: AccessHelpers) {
        *self.tls.borrow_mut() = ShardTls::new(tls);
        *self.access.borrow_mut() = access;
    }

    /// An id for a new connection.
    pub fn next_connection(&self) -> ConnectionId {
        let made = self.connections_made.get() + 1;
        self.connections_made.set(made);
        ConnectionId(u64::from(self.shard.0) << CONNECTION_SHARD_SHIFT | made)
    }

    /// The connection with this id, if it still exists.
    pub fn connection(&self, id: ConnectionId) -> Option<Rc<Connection>> {
        self.connections.borrow().get(&id).cloned()
    }

    /// How many clients are connected. A connection is a client's until it has proved to come from
    /// another node.
    pub fn clients(&self) -> usize {
        self.connections.borrow().len() - self.to_nodes.get()
    }

    /// The limit that leaves no room for a client with this file descriptor, if `clients` is the
    /// number of clients. Each limit may be exceeded by `beyond`.
    pub fn lacks(&self, descriptor: RawFd, clients: usize, beyond: u16) -> Option<Lack> {
        if clients > self.connections_max + usize::from(beyond) {
            return Some(Lack::Connections);
        }
        let last = self.descriptors_max.saturating_add(beyond.into());
        (descriptor >= last).then_some(Lack::Descriptors)
    }

    /// Counts a client that was refused.
    pub(crate) fn turned_away(&self, lack: Lack) {
        self.counters.connections_refused.up();
        self.warnings.say(|| match lack {
            Lack::Connections => format!(
                "turned a client away: shard {} has {} connections; allow more with \
                 --connections-max",
                self.shard, self.connections_max
            ),
            Lack::Descriptors => format!(
                "turned a client away: {} files and connections are open, and the rest of what \
                 this process may open is for its journals; allow more with ulimit -n, or \
                 LimitNOFILE= in a systemd unit",
                self.descriptors_max
            ),
        });
    }

    /// The mailbox of this shard, for answers from other threads.
    pub(crate) fn mailbox(&self) -> Mailbox {
        self.post.own()
    }

    /// Gives the core a turn ten times a second, for ever. Once a second, also checks for timeouts.
    /// The first shard controls the disk's budget.
    pub(crate) async fn tick(self: Rc<Self>) {
        let mut control = (self.shard.0 == 0).then(|| Control::new(self.helper.budget.clone()));
        loop {
            let began = Instant::now();
            sleep(TICK_PERIOD).await;
            if let Some(control) = &mut control {
                control.sample(began.elapsed());
            }
            self.tick_once();
        }
    }

    fn tick_once(&self) {
        // Inputs that were added without waking the driver wait at most until this wake-up, which
        // comes ten times a second.
        self.inbox.wake_driver();
        self.cache.borrow_mut().tick(self.counters.journal_writes.get());
        let now = self.clock.time();
        if now < self.next_sweep.get() {
            return;
        }
        self.next_sweep.set(now + SWEEP_PERIOD);
        release_idle_memory();
        self.files.close_idle();
        for connection in self.connections.borrow().values() {
            connection.sweep(now, self);
        }
    }

    /// Notes that a turn has finished all its outputs. It began at `began`, and has released this
    /// many produce responses. Returns how long it took.
    pub(crate) fn end_outputs(&self, began: Time, released: u64) -> Duration {
        let now = self.clock.time();
        let took = now.since(began);
        self.turn_end.set(now);
        self.counters.turn.record(took, 1);
        self.counters.longest_turn.record(took, now);
        self.counters.release.record(took, released);
        took
    }

    /// Begins to write the responses of a turn. Returns whether that has made another turn due.
    pub(crate) fn send_responses(&self, has_begun_journal_write: bool) -> bool {
        let was_due = self.inbox.is_ready();
        for connection in self.responding.borrow_mut().drain(..) {
            connection.begin_write(self, has_begun_journal_write);
        }
        !was_due && self.inbox.is_ready()
    }

    /// When the last turn had finished all its outputs.
    pub(crate) fn turn_end(&self) -> Time {
        self.turn_end.get()
    }

    /// Requests an answer at the end of the next turn.
    pub fn ask(&self, question: ShardQuestion) {
        self.questions.borrow_mut().push(question);
        self.inbox.wake_driver();
    }

    /// Answers all waiting questions, unless the caller has given up.
    pub fn answer(&self, shard: &Shard) {
        for question in self.questions.take() {
            match question {
                ShardQuestion::Report(reply) if !reply.is_disconnected() => {
                    let clock = nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID;
                    let core = shard.numbers();
                    let cpu = clock.now().map(Duration::from).unwrap_or_default();
                    let counters = self.counters.clone();
                    let transactions = shard.transaction_numbers(self.clock.now().wallclock);
                    let report = ShardReport { core, transactions, counters, cpu };
                    let _ = reply.try_send(Box::new(report));
                }
                ShardQuestion::Offsets(from, reply) if !reply.is_disconnected() => {
                    let _ = reply.try_send(shard.committed_offsets(&from));
                }
                ShardQuestion::Ends(group, from, reply) if !reply.is_disconnected() => {
                    let _ = reply.try_send(shard.ends(group, from));
                }
                ShardQuestion::Bucket(reply) => _ = reply.try_send(shard.bucket_facts()),
                ShardQuestion::Backup(call, reply) => _ = reply.try_send(shard.tell_backup(&call)),
                ShardQuestion::Readiness(reply) => {
                    let _ = reply.try_send(shard.readiness());
                }
                ShardQuestion::Stats(reply) if !reply.is_disconnected() => {
                    let _ = reply.try_send(shard.stats());
                }
                ShardQuestion::Surroundings(reply) => {
                    let _ = reply.try_send(shard.surroundings());
                }
                ShardQuestion::WriteRules(topic, reply) => {
                    let rules = WriteRules::of(shard.catalog(), &topic, shard.clock_ahead_ms());
                    let _ = reply.try_send(rules);
                }
                ShardQuestion::Queues(from, wallclock, reply) if !reply.is_disconnected() => {
                    let _ = reply.try_send(shard.queues(from, wallclock));
                }
                ShardQuestion::Topics(from, reply) if !reply.is_disconnected() => {
                    let _ = reply.try_send(shard.topic_sizes(from));
                }
                _ => {}
            }
        }
    }

    /// Accepts no more clients.
    pub(crate) fn stop_accepting(&self) {
        self.stopping.set(true);
        let listeners = self.listeners.take();
        listeners.into_iter().for_each(Waker::wake);
    }

    /// Whether no more clients may be accepted. The waker is woken when that changes.
    pub(crate) fn is_stopping(&self, waker: &Waker) -> bool {
        let mut listeners = self.listeners.borrow_mut();
        if !self.stopping.get() && !listeners.iter().any(|known| known.will_wake(waker)) {
            listeners.push(waker.clone());
        }
        self.stopping.get()
    }
}
