//! Runs shards in a single thread. The test controls the time, in one of two ways.
//!
//! With [`Cluster::run_ms`], each node takes a turn in each millisecond, so messages and disk
//! writes take one. With [`Cluster::pass_until`], they take no time, and a node only gets a turn
//! for an input or at its own deadline. So a deadline that the core forgets makes a test fail.
//!
//! A "node" here is one shard with its disks. Usually that is a whole node of the cluster. After
//! [`Cluster::boot_shards`], they are the shards of a lone node.
//!
//! `nodes` starts and kills them. `network`, `disks`, `bucket`, `logins` and `schemas` carry out
//! their outputs. `clients` and `maintenance` send requests, `journals` and `mending` damage and
//! repair files.

mod bucket;
pub(crate) mod clients;
mod disks;
mod journals;
mod logins;
mod maintenance;
pub(crate) mod mending;
pub(crate) mod network;
mod nodes;
mod schemas;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use crate::disk::Disk;
use hutong_core::metadata::Catalog;
use hutong_core::shard::boundary::cache::{CacheLimit, CacheUse};
use hutong_core::shard::input::Input;
use hutong_core::shard::output::Output;
use hutong_core::shard::report::numbers::ShardNumbers;
use hutong_core::shard::{Shard, ShardConfig};
use hutong_protocol::model::ids::{ConnectionId, NodeId, RaftGroupId};
use hutong_protocol::model::time::{Now, Time, Wallclock};
use hutong_protocol::security::audit::AuditEvent;
use hutong_protocol::security::check::LoginCheck;
use network::{Sent, Socket};

/// The time of day at which the clocks begin, in milliseconds since 1970.
pub const START_MS: i64 = 1_718_000_000_000;
const BLOCK: usize = 4096;
const MILLISECOND: u64 = 1_000_000;

struct Node {
    shard: Option<Shard>,
    config: ShardConfig,
    /// The disk of group 0.
    disk: Disk,
    /// The disks of groups that were added later.
    more: BTreeMap<RaftGroupId, Disk>,
    disk_stalls: bool,
    /// How many bytes its journals can write in a millisecond, and how many they may write now.
    write_rate: Option<usize>,
    write_credit: usize,
    /// If set, only this group's journal writes hang.
    stalled: Option<RaftGroupId>,
    /// How long a journal read takes. `reads` has the reads and the bucket's requests in progress,
    /// with the times at which they are done.
    read_ms: u64,
    reads: VecDeque<(u64, Input)>,
    /// The checkpoints that are left of removed groups.
    left: BTreeMap<RaftGroupId, Bytes>,
    /// Whether there is no room for another group or segment.
    disk_is_full: bool,
    /// How many segments the disk has room for.
    segments_max: usize,
    /// How many bytes the files of all groups may take, if that is limited.
    disk_bytes: Option<u64>,
    /// The writes in progress, the oldest first.
    writes: VecDeque<Output>,
    inputs: VecDeque<Input>,
    /// Which outputs aren't carried out for now. They wait in `hanging`.
    hangs: fn(&Output) -> bool,
    hanging: Vec<Output>,
    cut_off: bool,
    /// Whether it takes no turns. Its inputs wait.
    paused: bool,
    /// How far its time of day is ahead of the other nodes'.
    ahead_ms: i64,
    log: Vec<String>,
}

/// Nodes, their clients' connections, and the time.
#[derive(Default)]
pub struct Cluster {
    nodes: Vec<Node>,
    /// The two ends of each connection between nodes.
    links: Vec<[(usize, ConnectionId); 2]>,
    /// The pairs of nodes that can't connect.
    failed_links: Vec<[usize; 2]>,
    /// A sender and a receiver between which only small packets arrive, as with a wrong MTU.
    pub narrow_link: Option<[usize; 2]>,
    /// Whether nodes never hear the time of day that the others tell.
    pub hides_clocks: bool,
    /// Whether a node may stop for any refusal by another node.
    pub expects_refusals: bool,
    /// The sender's connections that hang behind a large one.
    stalled: Vec<ConnectionId>,
    now: u64,
    /// The data that was sent, by sender and receiver.
    sent: BTreeMap<(usize, usize), Sent>,
    /// The number of connections that nodes have accepted.
    accepted: u64,
    /// The connections of Kafka clients and admin clients.
    pub sockets: BTreeMap<ConnectionId, Socket>,
    /// The client id of requests. The ids of classic members begin with it.
    pub client_id: &'static str,
    /// Connections whose Produce request wasn't answered in time.
    late: Vec<ConnectionId>,
    /// How many shards have said that they are ready.
    pub ready: usize,
    pub journal_writes: u64,
    pub bucket: bucket::Bucket,
    pub shard_messages: u64,
    pub audit: Vec<AuditEvent>,
    /// While this is a list, checks of logins wait in it.
    pub held_checks: Option<Vec<(ConnectionId, LoginCheck)>>,
    schemas: schemas::SchemaThreads,
}

impl Node {
    fn with(config: ShardConfig) -> Node {
        Node {
            shard: None,
            config,
            disk: Disk::default(),
            more: BTreeMap::new(),
            disk_stalls: false,
            write_rate: None,
            write_credit: 0,
            stalled: None,
            read_ms: 0,
            reads: VecDeque::new(),
            left: BTreeMap::new(),
            disk_is_full: false,
            segments_max: usize::MAX,
            disk_bytes: None,
            writes: VecDeque::new(),
            inputs: VecDeque::new(),
            hangs: |_| false,
            hanging: Vec::new(),
            cut_off: false,
            paused: false,
            ahead_ms: 0,
            log: Vec::new(),
        }
    }
}

impl Cluster {
    /// Lets time pass, with a turn of each node in each millisecond.
    pub fn run_ms(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds {
            self.now += MILLISECOND;
            for node in 0..self.nodes.len() {
                self.complete_writes(node);
                self.complete_reads(node);
                if self.shard(node).is_some() {
                    self.allow_jobs(node);
                    self.turn(node);
                }
            }
        }
    }

    /// Runs turns until no node has anything to do at this time. Until the first
    /// [`Cluster::run_ms`], disks have no room for dense files, so records stay in the journals.
    pub fn run_until_idle(&mut self) {
        for _ in 0..10_000 {
            let mut is_idle = true;
            for node in 0..self.nodes.len() {
                self.complete_writes(node);
                self.complete_reads(node);
                let has_inputs = !self.nodes[node].inputs.is_empty();
                if self.shard(node).is_some() && (has_inputs || !self.rests(node)) {
                    is_idle = false;
                    self.turn(node);
                }
            }
            if is_idle {
                return;
            }
        }
        panic!("the shards don't come to rest");
    }

    /// Lets up to `ms` milliseconds pass from deadline to deadline, until `done`. Returns how many
    /// have passed.
    pub fn pass_until(&mut self, ms: u64, done: impl Fn(&Cluster) -> bool) -> u64 {
        let start = self.now;
        let end = self.now + ms * MILLISECOND;
        self.run_until_idle();
        while self.now < end && !done(self) {
            let deadlines = self.shards().filter_map(|(_, shard)| shard.next_deadline());
            self.now = deadlines.fold(Time(end), Time::min).0;
            self.run_until_idle();
        }
        (self.now - start) / MILLISECOND
    }

    /// Gives a node one turn with the inputs that wait for it.
    pub fn turn(&mut self, node: usize) {
        let now = self.clocks_of(node);
        let this = &mut self.nodes[node];
        let shard = this.shard.as_mut().expect("it runs");
        this.inputs.drain(..).for_each(|input| shard.handle(now, input));
        shard.advance(now);
        let outputs: Vec<_> = std::iter::from_fn(|| shard.poll_output()).collect();
        outputs.into_iter().for_each(|output| self.perform(node, output));
    }

    fn perform(&mut self, node: usize, output: Output) {
        match (self.nodes[node].hangs)(&output) {
            true => self.nodes[node].hanging.push(output),
            false => self.carry_out(node, output),
        }
    }

    /// Carries out an output of a node, even if others of its kind hang.
    pub fn carry_out(&mut self, node: usize, output: Output) {
        let this = &mut self.nodes[node];
        match output {
            Output::Dial { connection, host, .. } => self.dial(node, connection, &host),
            Output::Respond { connection, parts } => self.respond(node, connection, &parts),
            Output::CloseConnection { connection } => self.close(node, connection),
            Output::PauseReading { connection } => self.pause_reading(connection, true),
            Output::ResumeReading { connection } => self.pause_reading(connection, false),
            Output::Admit { connection } => {
                self.sockets.entry(connection).and_modify(|socket| socket.admitted = true);
            }
            Output::CheckLogin { connection, check } => self.check_login(connection, *check),
            Output::Schemas(output) => self.on_schema_output(node, *output),
            Output::Bucket(request) => self.ask_bucket(node, *request),
            Output::Audit(event) => self.audit.push(*event),
            Output::Ready => self.ready += 1,
            Output::Log { line, .. } => this.log.push(line),
            Output::RememberNodes { nodes } => this.config.nodes = nodes,
            // The shards of a lone node share one data directory.
            Output::RememberAges(notes) => {
                let directory = this.config.directory;
                let own = self.nodes.iter_mut().filter(|node| node.config.directory == directory);
                own.for_each(|node| node.config.ages = (*notes).clone());
            }
            Output::SendShard { to, message } => {
                self.shard_messages += 1;
                let input = Input::FromShard { from: this.config.shard, message };
                self.nodes[usize::from(to.0)].inputs.push_back(input);
            }
            Output::Fatal { reason } | Output::SecondCluster { reason } => {
                // A lost disk is the only fatal error that is neither the kit's nor the shard's
                // mistake, unless the test has provoked another refusal.
                let is_provoked = self.expects_refusals && reason.contains("refuses this one");
                let is_lost = reason.contains("another data directory");
                assert!(is_lost || is_provoked, "node {node}: {reason}");
                this.log.push(reason);
                self.kill(node);
            }
            output => self.perform_on_disk(node, output),
        }
    }

    /// Lets these outputs of a node hang, and all others continue.
    pub fn hang(&mut self, node: usize, hangs: fn(&Output) -> bool) {
        self.nodes[node].hangs = hangs;
        for output in std::mem::take(&mut self.nodes[node].hanging) {
            self.perform(node, output);
        }
    }

    /// Takes the outputs that hang, so that a test can lose them, or carry them out when it likes.
    pub fn take_hanging(&mut self, node: usize) -> Vec<Output> {
        std::mem::take(&mut self.nodes[node].hanging)
    }

    /// Gives a node an input for its next turn.
    pub fn tell(&mut self, node: usize, input: Input) {
        self.nodes[node].inputs.push_back(input);
    }

    /// Gives each running node this much memory for the older entries of its journal cache.
    pub fn limit_caches(&mut self, bytes: usize, age: Option<Duration>) {
        for node in self.nodes.iter_mut().filter(|node| node.shard.is_some()) {
            node.inputs.push_back(Input::CacheLimit(CacheLimit { bytes, age }));
        }
        self.run_ms(5);
    }

    /// The state of a running node's journal cache.
    pub fn cache_use(&self, node: usize) -> CacheUse {
        self.shard(node).expect("it runs").cache_use(self.clocks().time)
    }

    /// Stops a node like SIGSTOP does, or lets it continue.
    pub fn pause(&mut self, node: usize, paused: bool) {
        self.nodes[node].paused = paused;
    }

    /// Sets a node's time of day this far ahead of the others'.
    pub fn set_ahead(&mut self, node: usize, days: i64) {
        self.nodes[node].ahead_ms = days * 86_400_000;
    }

    /// Lets days pass in which nothing happens.
    pub fn pass_days(&mut self, days: u64) {
        self.now += days * 86_400_000 * MILLISECOND;
        self.run_ms(1000);
    }

    /// The current time.
    pub fn now_ms(&self) -> u64 {
        self.now / MILLISECOND
    }

    /// The time as the nodes are told it.
    pub fn clocks(&self) -> Now {
        let wallclock = Wallclock(START_MS + (self.now / MILLISECOND) as i64);
        Now { time: Time(self.now), wallclock }
    }

    fn clocks_of(&self, node: usize) -> Now {
        let now = self.clocks();
        Now { wallclock: Wallclock(now.wallclock.0 + self.nodes[node].ahead_ms), ..now }
    }

    /// Whether a node needs no turn until time passes or something happens.
    pub fn rests(&self, node: usize) -> bool {
        let shard = self.nodes[node].shard.as_ref().expect("it runs");
        shard.next_deadline().is_none_or(|at| at > self.clocks().time)
    }

    /// Lets this time pass at once, as if all nodes had been paused.
    pub fn skip_ms(&mut self, milliseconds: u64) {
        self.now += milliseconds * MILLISECOND;
    }

    /// Lets this time pass in a tenth of the turns. Messages and disks are ten times slower then.
    pub fn run_coarsely_ms(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds / 10 {
            self.skip_ms(9);
            self.run_ms(1);
        }
    }

    /// The number of nodes, whether they run or not.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The shard of a node, if it takes turns.
    pub fn shard(&self, node: usize) -> Option<&Shard> {
        self.nodes[node].shard.as_ref().filter(|_| !self.nodes[node].paused)
    }

    /// The shards that run, with their numbers as nodes.
    pub fn shards(&self) -> impl Iterator<Item = (usize, &Shard)> {
        (0..self.node_count()).filter_map(|node| Some((node, self.shard(node)?)))
    }

    /// The catalog of the first node that runs.
    pub fn catalog(&self) -> &Catalog {
        self.shards().next().expect("a node runs").1.catalog()
    }

    /// The id of a topic in that catalog.
    pub fn topic_id(&self, name: &str) -> Uuid {
        Uuid::from_bytes(self.catalog().topic(name.as_bytes()).expect("the topic").id.0)
    }

    /// The voters and learners of group 0, according to its leader.
    pub fn members(&self) -> (Vec<u32>, Vec<u32>) {
        let leader = self.leader_if_any().expect("one leads");
        let shard = self.nodes[leader].shard.as_ref().expect("it runs");
        let members = shard.groups().iter().next().expect("group 0").log.replica.group_members();
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        (ids(&members.voters), ids(&members.learners))
    }

    /// The number of groups on a node.
    pub fn groups_of(&self, node: usize) -> usize {
        self.nodes[node].shard.as_ref().expect("it runs").groups().len()
    }

    pub fn log_of(&self, node: usize) -> &[String] {
        &self.nodes[node].log
    }

    pub fn leads(&self, node: usize) -> bool {
        let shard = self.nodes[node].shard.as_ref();
        let leads = |shard: &Shard| {
            !shard.groups().is_empty() && shard.groups().iter().all(|group| group.log.is_serving())
        };
        shard.is_some_and(leads)
    }

    /// The only leader.
    pub fn leader(&self) -> usize {
        let leaders: Vec<usize> = (0..self.nodes.len()).filter(|node| self.leads(*node)).collect();
        assert_eq!(leaders.len(), 1, "one leader, not {leaders:?}");
        leaders[0]
    }

    /// The numbers that a node reports about itself.
    pub fn snapshot(&self, node: usize) -> ShardNumbers {
        self.nodes[node].shard.as_ref().expect("it runs").numbers()
    }
}
