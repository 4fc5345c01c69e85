//! Runs shards in a single thread. Messages and disk writes take a millisecond each, and the test
//! controls the time.
//!
//! A "node" of the rig is one shard with its disks. Usually that is a whole node of the cluster.
//! After [`Cluster::boot_shards`], they are the shards of a lone node.

pub mod clients;
#[path = "../../common/disk.rs"]
pub mod disk;
mod disks;
mod journals;
pub mod mending;
mod network;
mod nodes;
#[path = "../../common/request_frame.rs"]
mod request_frame;
mod upkeep;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use disk::Disk;
use hutong::journal::page::MemoryPage;
use hutong::model::ids::{ConnectionId, NodeId, RaftGroupId};
use hutong::model::time::{Now, Time, Wallclock};
use hutong::shard::input::Input;
use hutong::shard::output::Output;
use hutong::shard::report::numbers::ShardNumbers;
use hutong::shard::{Shard, ShardConfig};
use network::Sent;

const BLOCK: usize = 4096;
const MILLISECOND: u64 = 1_000_000;

struct Node {
    shard: Option<Shard<MemoryPage>>,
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
    /// How long a journal read takes. `reads` has the reads in progress, with the times at which
    /// they are done.
    read_ms: u64,
    reads: VecDeque<(u64, Input<MemoryPage>)>,
    /// The checkpoints that are left of removed groups.
    left: BTreeMap<RaftGroupId, Bytes>,
    /// Whether there is no room for another group or segment.
    disk_is_full: bool,
    /// How many segments the disk has room for.
    segments_max: usize,
    /// How many bytes the files of all groups may take, if that is limited.
    disk_bytes: Option<u64>,
    /// The writes in progress, the oldest first.
    writes: VecDeque<Output<MemoryPage>>,
    inputs: VecDeque<Input<MemoryPage>>,
    /// Which outputs aren't carried out for now. They wait in `hanging`.
    hangs: fn(&Output<MemoryPage>) -> bool,
    hanging: Vec<Output<MemoryPage>>,
    cut_off: bool,
    /// Whether it takes no turns. Its inputs wait.
    paused: bool,
    /// How far its time of day is ahead of the other nodes'.
    ahead_ms: i64,
    log: Vec<String>,
    connections: u64,
}

pub struct Cluster {
    nodes: Vec<Node>,
    /// The two ends of each connection between nodes.
    links: Vec<[(usize, ConnectionId); 2]>,
    now: u64,
    /// The data that was sent, by sender and receiver.
    sent: BTreeMap<(usize, usize), Sent>,
    /// The answers to clients, with the node and the connection that they came from.
    answers: Vec<(usize, ConnectionId, Bytes)>,
    late: Vec<(usize, ConnectionId)>,
    /// Connections of clients that a node has closed.
    hung_up: Vec<(usize, ConnectionId)>,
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
            connections: 0,
        }
    }
}

impl Cluster {
    pub fn run_ms(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds {
            self.now += MILLISECOND;
            let now = self.clocks();
            for node in 0..self.nodes.len() {
                self.complete_writes(node);
                self.complete_reads(node);
                let this = &mut self.nodes[node];
                let (Some(shard), false) = (&mut this.shard, this.paused) else { continue };
                let now = Now { wallclock: Wallclock(now.wallclock.0 + this.ahead_ms), ..now };
                let has_room = !this.disk_is_full && this.segments_max == usize::MAX;
                this.disk.job_time = has_room.then_some(now.wallclock);
                this.more.values_mut().for_each(|disk| disk.job_time = this.disk.job_time);
                for input in this.inputs.drain(..) {
                    shard.handle(now, input);
                }
                shard.advance(now);
                let outputs: Vec<_> = std::iter::from_fn(|| shard.poll_output()).collect();
                outputs.into_iter().for_each(|output| self.perform(node, output));
            }
        }
    }

    /// Carries out an output of a node.
    pub fn perform(&mut self, node: usize, output: Output<MemoryPage>) {
        let this = &mut self.nodes[node];
        match output {
            output if (this.hangs)(&output) => this.hanging.push(output),
            Output::Dial { connection, host, .. } => {
                self.dial(node, connection, host.parse().expect("a node's host is its number"));
            }
            Output::Respond { connection, parts } => self.respond(node, connection, &parts),
            Output::CloseConnection { connection } => self.close(node, connection),
            Output::Log { line, .. } => this.log.push(line),
            Output::RememberNodes { nodes } => this.config.nodes = nodes,
            Output::SendShard { to, message } => {
                let input = Input::FromShard { from: this.config.shard, message };
                self.nodes[usize::from(to.0)].inputs.push_back(input);
            }
            // The only fatal error that is neither the rig's nor the shard's mistake.
            Output::Fatal { reason } if reason.contains("another data directory") => {
                this.log.push(reason);
                self.kill(node);
            }
            Output::Fatal { reason } => panic!("node {node}: {reason}"),
            output => self.perform_on_disk(node, output),
        }
    }

    /// Lets these outputs of a node hang, and all others continue.
    pub fn hang(&mut self, node: usize, hangs: fn(&Output<MemoryPage>) -> bool) {
        self.nodes[node].hangs = hangs;
        for output in std::mem::take(&mut self.nodes[node].hanging) {
            self.perform(node, output);
        }
    }

    /// Takes the outputs that hang, so that a test can lose them, or carry them out when it likes.
    pub fn take_hanging(&mut self, node: usize) -> Vec<Output<MemoryPage>> {
        std::mem::take(&mut self.nodes[node].hanging)
    }

    /// Gives a node an input for its next turn.
    pub fn tell(&mut self, node: usize, input: Input<MemoryPage>) {
        self.nodes[node].inputs.push_back(input);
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
        let wallclock = Wallclock(1_718_000_000_000 + (self.now / MILLISECOND) as i64);
        Now { time: Time(self.now), wallclock }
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
    pub fn shard(&self, node: usize) -> Option<&Shard<MemoryPage>> {
        self.nodes[node].shard.as_ref().filter(|_| !self.nodes[node].paused)
    }

    /// The voters and learners of group 0, according to its leader.
    pub fn members(&self) -> (Vec<u32>, Vec<u32>) {
        let leader = (0..self.nodes.len()).find(|node| self.leads(*node)).expect("one leads");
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
        let leads = |shard: &Shard<MemoryPage>| {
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
