//! Runs nodes with one shard each in a single thread. Messages and disk writes take a millisecond
//! each, and the test controls the time.

#[path = "clients.rs"]
pub mod clients;
#[path = "../common/disk.rs"]
mod disk;
#[path = "mending.rs"]
mod mending;
#[path = "../common/request_frame.rs"]
mod request_frame;
#[path = "upkeep.rs"]
mod upkeep;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use disk::Disk;
use hutong::duplex::{Kind, Serial, put};
use hutong::journal::format::{Entry, RunKind};
use hutong::journal::page::{MemoryPage, Page};
use hutong::journal::source::{GroupFiles, SegmentSource};
use hutong::limits::CHECKPOINT_JOURNAL_BYTES;
use hutong::model::ids::{ConnectionId, DenseId, GroupId, ListenerId, NodeId, SegmentId, ShardId};
use hutong::model::position::Position;
use hutong::model::release::{Level, Release};
use hutong::model::time::{Now, Time, Wallclock};
use hutong::shard::boundary::access::AccessConfig;
use hutong::shard::input::{Input, IoFailure};
use hutong::shard::output::{Output, Part};
use hutong::shard::peers::visit::{self, Change, Visit};
use hutong::shard::report::numbers::ShardNumbers;
use hutong::shard::{Endpoints, NodeAddress, Shard, ShardConfig};

const SEGMENT_BYTES: u64 = 32 << 20;
const BLOCK: usize = 4096;
const MILLISECOND: u64 = 1_000_000;

struct Node {
    shard: Option<Shard<MemoryPage>>,
    config: ShardConfig,
    /// The disk of group 0.
    disk: Disk,
    /// The disks of groups that were added later.
    more: BTreeMap<GroupId, Disk>,
    disk_stalls: bool,
    /// If set, only this group's journal writes hang.
    stalled: Option<GroupId>,
    /// How long a journal read takes. `reads` has the reads in progress, with the times at which
    /// they are done.
    read_ms: u64,
    reads: VecDeque<(u64, Input<MemoryPage>)>,
    /// The checkpoints that are left of removed groups.
    left: BTreeMap<GroupId, Bytes>,
    /// Whether there is no room for another group or segment.
    disk_is_full: bool,
    /// How many segments the disk has room for.
    segments_max: usize,
    /// The writes in progress, the oldest first.
    writes: VecDeque<Output<MemoryPage>>,
    inputs: VecDeque<Input<MemoryPage>>,
    /// Which outputs aren't carried out for now. They wait in `hanging`.
    hangs: fn(&Output<MemoryPage>) -> bool,
    hanging: Vec<Output<MemoryPage>>,
    cut_off: bool,
    /// How far its time of day is ahead of the other nodes'.
    ahead_ms: i64,
    log: Vec<String>,
    connections: u64,
}

/// The data that one node has sent to another one.
#[derive(Clone, Copy, Default)]
pub struct Sent {
    pub bytes: u64,
    /// The number of writes. Each of them wakes up the other node.
    pub writes: u64,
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
            stalled: None,
            read_ms: 0,
            reads: VecDeque::new(),
            left: BTreeMap::new(),
            disk_is_full: false,
            segments_max: usize::MAX,
            writes: VecDeque::new(),
            inputs: VecDeque::new(),
            hangs: |_| false,
            hanging: Vec::new(),
            cut_off: false,
            ahead_ms: 0,
            log: Vec::new(),
            connections: 0,
        }
    }

    fn disk_of(&mut self, group: GroupId) -> &mut Disk {
        match group {
            GroupId(0) => &mut self.disk,
            group => self.more.entry(group).or_default(),
        }
    }

    /// The files that a start finds. Removed groups aren't started.
    fn files(&self) -> Vec<GroupFiles> {
        let more = self.more.iter().map(|(group, disk)| (*group, disk));
        let all = [(GroupId(0), &self.disk)].into_iter().chain(more);
        let there = all.filter(|(group, _)| !self.left.contains_key(group));
        there.map(|(group, disk)| GroupFiles { group, ..disk.files() }).collect()
    }
}

/// All disks of a node, for a start.
struct Disks<'a>(&'a mut Node);

impl SegmentSource for Disks<'_> {
    fn read(
        &mut self,
        group: GroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.0.disk_of(group).read(group, segment, at, into)
    }

    fn read_dense(
        &mut self,
        group: GroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.0.disk_of(group).read_dense(group, file, at, into)
    }
}

/// The group whose disk an output needs, or group 0 if it needs none.
fn group_of(output: &Output<MemoryPage>) -> GroupId {
    match output {
        Output::ReadJournal { group, .. }
        | Output::WriteVote { group, .. }
        | Output::CreateSegment { group, .. }
        | Output::GrowSegment { group, .. }
        | Output::WriteCheckpoint { group, .. }
        | Output::ReadDense { group, .. }
        | Output::RemoveDense { group, .. }
        | Output::RemoveSegment { group, .. } => *group,
        Output::RunJob(job) => job.group,
        _ => GroupId(0),
    }
}

impl Cluster {
    pub fn start(count: usize) -> Cluster {
        Cluster::start_with(count, |_, _| {})
    }

    pub fn start_with(count: usize, change: impl Fn(usize, &mut ShardConfig)) -> Cluster {
        let addresses: Vec<NodeAddress> = (0..count)
            .map(|node| NodeAddress {
                node: NodeId(node as u32),
                host: node.to_string(),
                port: 9092,
                directory: 0,
            })
            .collect();
        let nodes = (0..count).map(|node| {
            let mut config = ShardConfig {
                node: NodeId(node as u32),
                shard: ShardId(0),
                shards: 1,
                groups: 1,
                cluster_id: "test".into(),
                formed: addresses.iter().map(|address| address.node).collect(),
                nodes: addresses.clone(),
                elsewhere: Vec::new(),
                directory: 1 + node as u128,
                endpoints: Endpoints::unnamed(node.to_string(), 9092),
                data_directory: "/data".into(),
                segment_bytes: SEGMENT_BYTES,
                journal_cache_bytes: 16 << 20,
                scrub_bytes_per_second: 0,
                checkpoint_bytes: CHECKPOINT_JOURNAL_BYTES,
                journal_bytes: u64::MAX,
                compaction_keys: 1000,
                auto_create_topics: false,
                default_partitions: 1,
                initial_rebalance_delay_ms: 3000,
                connections_max_idle: None,
                seed: 7 + 1000 * node as u64,
                release: Release::this(),
                formed_level: Level::NEWEST,
                marked_level: Level::NEWEST,
                access: AccessConfig::default(),
            };
            change(node, &mut config);
            Node::with(config)
        });
        let mut cluster = Cluster {
            nodes: nodes.collect(),
            links: Vec::new(),
            now: 1_000 * MILLISECOND,
            sent: BTreeMap::new(),
            answers: Vec::new(),
            late: Vec::new(),
            hung_up: Vec::new(),
        };
        (0..count).for_each(|node| cluster.restart(node));
        // After this time, each group is led by its preferred leader.
        cluster.run_ms(5000);
        cluster
    }

    /// Starts another node, which has no data and joins the others.
    pub fn join(&mut self, node: usize) {
        assert_eq!(node, self.nodes.len(), "nodes are numbered one by one");
        let mut config = self.nodes[0].config.clone();
        config.node = NodeId(node as u32);
        config.endpoints = Endpoints::unnamed(node.to_string(), 9092);
        config.directory = 1 + node as u128;
        config.seed = 7 + 1000 * node as u64;
        let (host, port) = (node.to_string(), 9092);
        config.nodes.push(NodeAddress { node: config.node, host, port, directory: 0 });
        self.nodes.push(Node::with(config));
        self.restart(node);
    }

    /// Starts another process with the same node id, at another address and with an empty disk. The
    /// other nodes don't know about it. Returns its index here.
    pub fn start_second(&mut self, of: usize, change: impl Fn(&mut ShardConfig)) -> usize {
        let place = self.nodes.len();
        let mut config = self.nodes[of].config.clone();
        config.endpoints = Endpoints::unnamed(place.to_string(), 9092);
        config.seed += 500;
        change(&mut config);
        self.nodes.push(Node::with(config));
        self.restart(place);
        place
    }

    /// Moves all nodes to addresses that the others don't know. At its next start, each gets the
    /// new addresses in `elsewhere`.
    pub fn move_all(&mut self) {
        for node in &mut self.nodes {
            node.config.elsewhere = node.config.nodes.clone();
            let nobody = 1_000_000.to_string();
            node.config.nodes.iter_mut().for_each(|address| address.host.clone_from(&nobody));
        }
    }

    /// Deletes all data on a stopped node's disk.
    pub fn wipe(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        assert!(this.shard.is_none(), "it was killed");
        (this.disk, this.more) = (Disk::default(), BTreeMap::new());
        this.config.directory += 1000;
        this.config.nodes.iter_mut().for_each(|address| address.directory = 0);
    }

    /// Changes the configuration for a stopped node's next start.
    pub fn reconfigure(&mut self, node: usize, change: impl Fn(&mut ShardConfig)) {
        let this = &mut self.nodes[node];
        assert!(this.shard.is_none(), "it was killed");
        change(&mut this.config);
    }

    /// The configuration of a node, with the changes that it has stored.
    pub fn config_of(&self, node: usize) -> &ShardConfig {
        &self.nodes[node].config
    }

    /// Asks a node for a change of the cluster.
    pub fn change(&mut self, node: usize, change: Change) -> Result<(), String> {
        self.visit(node, &Visit::Change(change))
    }

    /// Sends a visitor's request to a node, as tools do.
    pub fn visit(&mut self, node: usize, visit: &Visit) -> Result<(), String> {
        let connection = self.new_connection(node);
        let mut frames = Vec::new();
        put(&mut frames, Kind::Request, Serial::default(), &visit.encode());
        self.nodes[node].inputs.push_back(Input::Frames { connection, frames: frames.into() });
        for _ in 0..2000 {
            self.run_ms(1);
            if let Some(answer) = self.take_answer(node, connection) {
                // The serial is left out.
                return visit::answer(&answer[4..]).expect("an answer").map(drop);
            }
        }
        Err("no answer".into())
    }

    /// The voters and learners of group 0, according to its leader.
    pub fn members(&self) -> (Vec<u32>, Vec<u32>) {
        let leader = (0..self.nodes.len()).find(|node| self.leads(*node)).expect("one leads");
        let shard = self.nodes[leader].shard.as_ref().expect("it runs");
        let members = shard.groups().iter().next().expect("group 0").replica.group_members();
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        (ids(&members.voters), ids(&members.learners))
    }

    /// Starts a node with the data on its disk.
    pub fn restart(&mut self, node: usize) {
        self.start_from(node, false);
    }

    fn start_from(&mut self, node: usize, wants_snapshot: bool) {
        let now = self.clocks();
        let this = &mut self.nodes[node];
        assert!(this.shard.is_none(), "it was killed");
        // Removes what is left if the node has stopped by itself.
        this.writes.clear();
        this.hanging.clear();
        this.inputs.clear();
        let mut files = this.files();
        files.iter_mut().for_each(|files| files.wants_snapshot = wants_snapshot);
        this.config.seed += 1;
        let config = this.config.clone();
        let opened = Shard::open(config, files, &mut Disks(this), now);
        this.shard = Some(opened.expect("it opens"));
    }

    /// The entries of a node's journal, byte for byte.
    fn entries_of(&mut self, node: usize) -> Vec<Vec<u8>> {
        let mut position = Position(BLOCK as u64);
        let mut entries = Vec::new();
        let disk = &mut self.nodes[node].disk;
        loop {
            let mut bytes = vec![0; 1 << 20];
            disk.read(GroupId(0), SegmentId(0), position.0, &mut bytes).expect("it reads");
            let Some(entry) = Entry::read(&bytes, position) else { return entries };
            let end = entry.end();
            bytes.truncate((end.0 - position.0) as usize);
            entries.push(bytes);
            position = end;
        }
    }

    /// Kills a node. Its writes in progress are lost.
    pub fn kill(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        this.shard = None;
        this.writes.clear();
        this.reads.clear();
        this.inputs.clear();
        self.cut_links(node);
    }

    fn cut_links(&mut self, node: usize) {
        let (cut, kept): (Vec<_>, Vec<_>) =
            self.links.drain(..).partition(|ends| ends.iter().any(|(end, _)| *end == node));
        self.links = kept;
        for (end, connection) in cut.into_iter().flatten() {
            if self.nodes[end].shard.is_some() {
                self.nodes[end].inputs.push_back(Input::ConnectionClosed { connection });
            }
        }
    }

    /// Cuts off a node from all others, or connects it again. Clients can still reach it.
    pub fn cut_off(&mut self, node: usize, cut: bool) {
        self.nodes[node].cut_off = cut;
        if cut {
            self.cut_links(node);
        }
    }

    /// Lets a node's journal writes hang, or continue.
    pub fn stall_disk(&mut self, node: usize, stalls: bool) {
        self.nodes[node].disk_stalls = stalls;
    }

    /// Lets these outputs of a node hang, and all others continue.
    pub fn hang(&mut self, node: usize, hangs: fn(&Output<MemoryPage>) -> bool) {
        self.nodes[node].hangs = hangs;
        for output in std::mem::take(&mut self.nodes[node].hanging) {
            self.perform(node, output);
        }
    }

    /// Sets how long a node's journal reads and jobs take.
    pub fn slow_reads(&mut self, node: usize, milliseconds: u64) {
        self.nodes[node].read_ms = milliseconds;
    }

    /// Sets whether a node's disk has no room for more groups and segments.
    pub fn fill_disk(&mut self, node: usize, is_full: bool) {
        self.nodes[node].disk_is_full = is_full;
    }

    /// Sets how many segments a node's disk has room for.
    pub fn limit_disk(&mut self, node: usize, segments: usize) {
        self.nodes[node].segments_max = segments;
    }

    /// The dense files of group 0 on a node's disk.
    pub fn dense_files(&mut self, node: usize) -> &mut BTreeMap<DenseId, Vec<u8>> {
        &mut self.nodes[node].disk.dense
    }

    /// The number of segments of group 0 on a node's disk.
    pub fn segment_count(&self, node: usize) -> u64 {
        self.nodes[node].disk.segments.len() as u64
    }

    /// The number of groups on a node.
    pub fn groups_of(&self, node: usize) -> usize {
        self.nodes[node].shard.as_ref().expect("it runs").groups().len()
    }

    /// How many bytes a node has read from its journal so far.
    pub fn read_bytes(&self, node: usize) -> u64 {
        self.nodes[node].disk.read_bytes
    }

    /// The data that one node has sent to another one.
    pub fn sent(&self, from: usize, to: usize) -> Sent {
        self.sent.get(&(from, to)).copied().unwrap_or_default()
    }

    pub fn log_of(&self, node: usize) -> &[String] {
        &self.nodes[node].log
    }

    pub fn leads(&self, node: usize) -> bool {
        let shard = self.nodes[node].shard.as_ref();
        let leads = |shard: &Shard<MemoryPage>| {
            !shard.groups().is_empty() && shard.groups().iter().all(|group| group.is_serving())
        };
        shard.is_some_and(leads)
    }

    /// The only leader.
    pub fn leader(&self) -> usize {
        let leaders: Vec<usize> = (0..self.nodes.len()).filter(|node| self.leads(*node)).collect();
        assert_eq!(leaders.len(), 1, "one leader, not {leaders:?}");
        leaders[0]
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

    pub fn run_ms(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds {
            self.now += MILLISECOND;
            let now = self.clocks();
            for node in 0..self.nodes.len() {
                self.complete_writes(node);
                self.complete_reads(node);
                let this = &mut self.nodes[node];
                let Some(shard) = &mut this.shard else { continue };
                let now = Now { wallclock: Wallclock(now.wallclock.0 + this.ahead_ms), ..now };
                let has_room = !this.disk_is_full && this.segments_max == usize::MAX;
                this.disk.job_time = has_room.then_some(now.wallclock);
                for input in this.inputs.drain(..) {
                    shard.handle(now, input);
                }
                shard.advance(now);
                let outputs: Vec<_> = std::iter::from_fn(|| shard.poll_output()).collect();
                outputs.into_iter().for_each(|output| self.perform(node, output));
            }
        }
    }

    fn complete_writes(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        if this.disk_stalls {
            return;
        }
        for write in std::mem::take(&mut this.writes) {
            match write {
                Output::WriteJournal { group, .. } if this.stalled == Some(group) => {
                    this.writes.push_back(write);
                }
                Output::WriteJournal { group, write, segment, at, page } => {
                    this.disk_of(group).write(segment, at, page.bytes());
                    this.inputs.push_back(Input::JournalWritten { group, write, result: Ok(()) });
                }
                Output::MarkDirectory { level } if this.disk_is_full => {
                    let result = Err(IoFailure::NoSpace);
                    this.inputs.push_back(Input::DirectoryMarked { level, result });
                }
                Output::MarkDirectory { level } => {
                    this.config.marked_level = level.max(this.config.marked_level);
                    this.inputs.push_back(Input::DirectoryMarked { level, result: Ok(()) });
                }
                _ => {}
            }
        }
    }

    fn complete_reads(&mut self, node: usize) {
        let this = &mut self.nodes[node];
        while this.reads.front().is_some_and(|(due, _)| *due <= self.now) {
            this.inputs.extend(this.reads.pop_front().map(|(_, input)| input));
        }
    }

    fn perform(&mut self, node: usize, output: Output<MemoryPage>) {
        let this = &mut self.nodes[node];
        match output {
            output if (this.hangs)(&output) => this.hanging.push(output),
            Output::WriteJournal { .. } | Output::MarkDirectory { .. } => {
                this.writes.push_back(output);
            }
            Output::Dial { connection, host, .. } => {
                self.dial(node, connection, host.parse().expect("a node's host is its number"));
            }
            Output::Respond { connection, parts } => self.respond(node, connection, &parts),
            Output::CloseConnection { connection } => self.close(node, connection),
            Output::Log { line, .. } => this.log.push(line),
            Output::RememberNodes { nodes } => this.config.nodes = nodes,
            Output::RemoveGroup { group, checkpoint } => {
                *this.disk_of(group) = Disk::default();
                this.left.insert(group, checkpoint);
            }
            Output::CreateSegment { group, segment, .. }
                if this.disk_is_full || this.disk.segments.len() >= this.segments_max =>
            {
                let result = Err(IoFailure::NoSpace);
                this.inputs.push_back(Input::SegmentCreated { group, segment, result });
            }
            // There is always room for a part of a segment, unless the disk is completely full.
            Output::GrowSegment { group, segment, bytes, .. }
                if this.disk_is_full
                    || bytes.end == this.config.segment_bytes
                        && this.disk.segments.len() > this.segments_max =>
            {
                let result = Err(IoFailure::NoSpace);
                this.inputs.push_back(Input::SegmentCreated { group, segment, result });
            }
            Output::CreateGroup { group, .. } if this.disk_is_full => {
                let result = Err(IoFailure::NoSpace);
                this.inputs.push_back(Input::GroupCreated { group, result });
            }
            Output::CreateGroup { group, checkpoint } => {
                let checkpoint = Some(this.left.remove(&group).unwrap_or(checkpoint).to_vec());
                this.disk_of(group).checkpoint = checkpoint.clone();
                let result = Ok(GroupFiles { checkpoint, ..GroupFiles::new(group) });
                this.inputs.push_back(Input::GroupCreated { group, result });
            }
            // The only fatal error that is neither the rig's nor the shard's mistake.
            Output::Fatal { reason } if reason.contains("another data directory") => {
                this.log.push(reason);
                self.kill(node);
            }
            Output::Fatal { reason } => panic!("node {node}: {reason}"),
            output => {
                let is_slow = matches!(output, Output::ReadJournal { .. } | Output::RunJob(_))
                    && this.read_ms > 0;
                let done = this.disk_of(group_of(&output)).perform(output);
                match is_slow {
                    true => {
                        let due = self.now + this.read_ms * MILLISECOND;
                        this.reads.extend(done.map(|input| (due, input)));
                    }
                    false => this.inputs.extend(done),
                }
            }
        }
    }

    fn dial(&mut self, from: usize, connection: ConnectionId, to: usize) {
        let reaches = |node: &Node| node.shard.is_some() && !node.cut_off;
        if !reaches(&self.nodes[from]) || !self.nodes.get(to).is_some_and(reaches) {
            let reason = "nobody is there".to_string();
            self.nodes[from].inputs.push_back(Input::DialFailed { connection, reason });
            return;
        }
        let there = self.new_connection(to);
        self.nodes[from].inputs.push_back(Input::ConnectionOpened {
            connection,
            host: String::new(),
            listener: ListenerId(0),
        });
        self.links.push([(from, connection), (to, there)]);
    }

    fn new_connection(&mut self, node: usize) -> ConnectionId {
        let this = &mut self.nodes[node];
        this.connections += 1;
        let connection = ConnectionId(this.connections);
        this.inputs.push_back(Input::ConnectionOpened {
            connection,
            host: String::new(),
            listener: ListenerId(0),
        });
        connection
    }

    fn other_end(&self, node: usize, connection: ConnectionId) -> Option<(usize, ConnectionId)> {
        self.links.iter().find_map(|[one, other]| match (node, connection) {
            end if end == *one => Some(*other),
            end if end == *other => Some(*one),
            _ => None,
        })
    }

    fn respond(&mut self, node: usize, connection: ConnectionId, parts: &[Part<MemoryPage>]) {
        let mut bytes = Vec::new();
        for part in parts {
            match part {
                Part::Bytes(part) => bytes.extend_from_slice(part),
                Part::Page { page, start, end } => bytes.extend(&page.bytes()[*start..*end]),
            }
        }
        let sent = Input::Sent { connection, bytes: bytes.len() };
        self.nodes[node].inputs.push_back(sent);
        match self.other_end(node, connection) {
            Some((to, there)) => {
                let sent = self.sent.entry((node, to)).or_default();
                *sent = Sent { bytes: sent.bytes + bytes.len() as u64, writes: sent.writes + 1 };
                let frames = Input::Frames { connection: there, frames: bytes.into() };
                self.nodes[to].inputs.push_back(frames);
            }
            None => self.answers.push((node, connection, bytes.into())),
        }
    }

    fn close(&mut self, node: usize, connection: ConnectionId) {
        self.nodes[node].inputs.push_back(Input::ConnectionClosed { connection });
        match self.other_end(node, connection) {
            Some((to, there)) => {
                self.nodes[to].inputs.push_back(Input::ConnectionClosed { connection: there });
            }
            None => self.hung_up.push((node, connection)),
        }
        self.links.retain(|ends| !ends.contains(&(node, connection)));
    }

    fn clocks(&self) -> Now {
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

    /// The position of the entry that has a partition's record at an offset.
    pub fn position_of(&mut self, node: usize, offset: i64) -> Position {
        let holds = |entry: &Entry<'_>| {
            let mut runs = entry.runs();
            runs.any(|(run, _)| {
                run.kind == RunKind::Records
                    && run.base_offset.0 <= offset
                    && offset <= run.last_offset.0
            })
        };
        let entries = self.entries_of(node);
        let found = entries.iter().find_map(|bytes| {
            let position = Position(position_in(bytes));
            holds(&Entry::of_page(bytes, position)).then_some(position)
        });
        found.expect("the record is on disk")
    }

    /// Damages bytes on a node's disk.
    pub fn rot(&mut self, node: usize, position: Position, bytes: u64) {
        self.nodes[node].disk.rot(SegmentId(0), position.0, bytes);
    }

    /// Makes the block at a position on a node's disk unreadable.
    pub fn lose(&mut self, node: usize, position: Position) {
        self.nodes[node].disk.lose(SegmentId(0), position.0);
    }

    /// The numbers that a node reports about itself.
    pub fn snapshot(&self, node: usize) -> ShardNumbers {
        self.nodes[node].shard.as_ref().expect("it runs").numbers()
    }

    /// Checks that all journals on disk have the same entries, byte for byte.
    pub fn assert_journals_agree(&mut self) {
        let journals: Vec<Vec<u32>> =
            (0..self.nodes.len()).map(|node| self.journal_of(node)).collect();
        assert!(journals[0].len() > 1);
        for (node, journal) in journals.iter().enumerate() {
            assert_eq!(*journal, journals[0], "node {node} differs from node 0");
        }
    }

    /// The checksums of a node's entries.
    fn journal_of(&mut self, node: usize) -> Vec<u32> {
        let entries = self.entries_of(node);
        let crc = |entry: &Vec<u8>| u32::from_le_bytes(entry[4..8].try_into().expect("four bytes"));
        entries.iter().map(crc).collect()
    }
}

/// The position in an entry's header.
fn position_in(entry: &[u8]) -> u64 {
    u64::from_le_bytes(entry[16..24].try_into().expect("eight bytes"))
}
