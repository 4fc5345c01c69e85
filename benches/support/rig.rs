//! A shard with a disk that is done at once, clients that read at once, and a clock that moves by
//! the same step each turn: the same load makes it do the same work, instruction by instruction.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::{acls, frames};
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::metadata::layout::growth::JournalRoom;
use hutong_core::shard::boundary::access::AccessConfig;
use hutong_core::shard::input::Input;
use hutong_core::shard::output::{Output, ResponseSlice};
use hutong_core::shard::{Endpoints, NodeAddress, Shard, ShardConfig};
use hutong_protocol::limits::{
    CHECKPOINT_JOURNAL_BYTES, MemorySizes, PRODUCER_EPOCH_MAX, RETENTION_INTERVAL,
};
use hutong_protocol::model::ids::{
    ConnectionId, ListenerId, NodeId, RaftGroupId, SegmentId, ShardId,
};
use hutong_protocol::model::release::{FeatureLevel, Release};
use hutong_protocol::model::time::{Now, Time, Wallclock};
use hutong_protocol::security::names::{TlsPeer, principal_of};

/// A request is answered one turn later, so no deadline ever comes near.
pub const TURN_NANOS: u64 = 100_000;

/// The clients of a shard and what they send: single records of 100 bytes with acks=all.
#[derive(Clone, Copy)]
pub struct Load {
    pub connections: u64,
    pub partitions: i32,
    /// Requests that one read of one connection gives.
    pub per_read: usize,
    /// How many ACLs the cluster has. With 0, they are off.
    pub acls: usize,
}

impl Load {
    /// Requests of one round: a read of each connection, and a turn.
    pub fn per_round(&self) -> usize {
        self.connections as usize * self.per_read
    }

    /// What the sockets give: frames side by side, the partitions in turn. There are as many as it
    /// takes to come to each partition.
    fn reads(&self) -> Vec<Bytes> {
        let batch = frames::batch(100);
        let distinct = (self.partitions as usize).div_ceil(self.per_read).max(8);
        let read = |read: usize| {
            let mut bytes = BytesMut::new();
            for number in read * self.per_read..(read + 1) * self.per_read {
                let number = number as i32;
                bytes.extend_from_slice(&frames::produce(number, number % self.partitions, &batch));
            }
            bytes.freeze()
        };
        (0..distinct).map(read).collect()
    }
}

/// A shard under load.
pub struct Rig {
    shard: Shard,
    time: u64,
    /// Completions, for the next turn.
    done: VecDeque<Input>,
    load: Load,
    reads: Vec<Bytes>,
    next_read: usize,
    requests: u64,
    response_bytes: u64,
}

impl Rig {
    /// A shard that has a topic with the load's partitions, and its clients connected.
    pub fn new(load: Load, journal_cache_bytes: usize) -> Rig {
        let mut rig = Rig {
            shard: open(0, 1, journal_cache_bytes),
            time: TURN_NANOS,
            done: VecDeque::new(),
            load,
            reads: load.reads(),
            next_read: 0,
            requests: 0,
            response_bytes: 0,
        };
        rig.turns(100);
        for connection in 0..=load.connections {
            let connection = ConnectionId(connection);
            rig.shard.handle(
                at(rig.time),
                Input::ConnectionOpened {
                    connection,
                    host: String::new(),
                    listener: ListenerId(0),
                },
            );
        }
        let connection = ConnectionId(0);
        let peer = TlsPeer::User(acls::ADMIN.into());
        rig.shard.handle(at(rig.time), Input::Secured { connection, peer });
        for frame in acls::requests(load.acls).chain([frames::create_topic(load.partitions)]) {
            rig.shard.handle(at(rig.time), Input::Frames { connection, frames: frame.into() });
            rig.turns(10);
        }
        assert_eq!(rig.shard.catalog().access().acls.len(), load.acls, "the ACLs are there");
        assert!(rig.response_bytes > 0, "the topic is there");
        rig.response_bytes = 0;
        rig
    }

    /// As many times: a read of each connection, and a turn.
    pub fn rounds(&mut self, count: usize) {
        for _ in 0..count {
            for connection in 1..=self.load.connections {
                let frames = self.reads[self.next_read].clone();
                self.next_read = (self.next_read + 1) % self.reads.len();
                let connection = ConnectionId(connection);
                self.shard.handle(at(self.time), Input::Frames { connection, frames });
            }
            self.requests += self.load.per_round() as u64;
            self.turn();
        }
    }

    /// Waits for all answers.
    ///
    /// # Panics
    /// If one has not got the answer of a record that is durable.
    pub fn finish(&mut self) {
        self.turns(20);
        let expected = self.requests * frames::PRODUCE_RESPONSE_BYTES as u64;
        assert_eq!(self.response_bytes, expected, "every request is answered");
        assert_eq!(self.shard.released(), self.requests, "no request is refused");
    }

    /// One read of the first client, and turns until responses come. Returns these.
    ///
    /// # Panics
    /// If none come.
    pub fn ask(&mut self, frames: Bytes) -> Vec<ResponseSlice> {
        self.shard.handle(at(self.time), Input::Frames { connection: ConnectionId(1), frames });
        let mut heard = Vec::new();
        for _ in 0..20 {
            self.turn_and_show(|output| {
                if let Output::Respond { parts, .. } = output {
                    heard.extend(parts.iter().cloned());
                }
            });
            if !heard.is_empty() {
                return heard;
            }
        }
        panic!("the requests got no response");
    }

    fn turns(&mut self, count: usize) {
        for _ in 0..count {
            self.turn();
        }
    }

    fn turn(&mut self) {
        self.turn_and_show(|_| ());
    }

    fn turn_and_show(&mut self, mut show: impl FnMut(&Output)) {
        self.time += TURN_NANOS;
        let now = at(self.time);
        while let Some(input) = self.done.pop_front() {
            self.shard.handle(now, input);
        }
        self.shard.advance(now);
        while let Some(output) = self.shard.poll_output() {
            show(&output);
            self.carry_out(output);
        }
    }

    fn carry_out(&mut self, output: Output) {
        if let Output::Respond { connection, parts } = output {
            let bytes = parts.iter().map(|part| part.len()).sum();
            self.response_bytes += bytes as u64;
            self.done.push_back(Input::Sent { connection, bytes });
        } else if let Some(done) = done_by_disk(output) {
            self.done.push_back(done);
        }
    }
}

/// The completion of an output, if it is one for the disk.
///
/// # Panics
/// If the output tells of a mistake.
#[inline(always)]
pub fn done_by_disk(output: Output) -> Option<Input> {
    let result = Ok(());
    Some(match output {
        Output::WriteJournal { group, write, .. } => Input::JournalWritten { group, write, result },
        Output::WriteVote { group, .. } => Input::VoteWritten { group, result },
        Output::CreateSegment { group, segment, .. }
        | Output::GrowSegment { group, segment, .. }
        | Output::ShrinkSegment { group, segment, .. } => {
            Input::SegmentCreated { group, segment, result }
        }
        Output::WriteCheckpoint { group, position, .. } => {
            Input::CheckpointWritten { group, position, result }
        }
        Output::CloseConnection { .. } => panic!("no client sends anything wrong"),
        Output::Fatal { reason } => panic!("{reason}"),
        _ => return None,
    })
}

/// The clocks after so many nanoseconds.
pub fn at(time: u64) -> Now {
    Now { time: Time(time), wallclock: Wallclock(1_700_000_000_000) }
}

/// The shard of one of so many new nodes. A node's host is its number.
pub fn open(node: u32, nodes: u32, journal_cache_bytes: usize) -> Shard {
    let config = config(node, nodes, journal_cache_bytes);
    let files = GroupFiles::new(RaftGroupId(0));
    Shard::open(config, vec![files], &mut NoFiles, at(TURN_NANOS)).expect("a new shard")
}

fn config(node: u32, nodes: u32, journal_cache_bytes: usize) -> ShardConfig {
    let address =
        |node| NodeAddress { node: NodeId(node), host: node.to_string(), port: 9092, directory: 0 };
    ShardConfig {
        node: NodeId(node),
        shard: ShardId(0),
        shards: 1,
        groups: 1,
        rack: String::new(),
        origin: 0,
        is_cluster_named: true,
        ages: Default::default(),
        cluster_id: "bench".into(),
        formed: (0..nodes).map(NodeId).collect(),
        directory: 1 + u128::from(node),
        nodes: (0..nodes).map(address).collect(),
        elsewhere: Vec::new(),
        endpoints: Endpoints::unnamed(node.to_string(), 9092),
        data_directory: "/data".into(),
        segment_bytes: 128 << 20,
        journal_cache_bytes,
        memory: MemorySizes::DEFAULT,
        scrub_bytes_per_second: 0,
        disk_bytes: u64::MAX,
        checkpoint_bytes: CHECKPOINT_JOURNAL_BYTES,
        retention_interval: RETENTION_INTERVAL,
        journal_bytes: u64::MAX,
        compaction_keys: 1000,
        slice_items: hutong_protocol::limits::SLICE_ITEMS,
        bucket: Default::default(),
        first_settings: Default::default(),
        producer_epoch_max: PRODUCER_EPOCH_MAX,
        is_frozen: false,
        auto_create_topics: true,
        default_partitions: 1,
        initial_rebalance_delay_ms: 3000,
        connections_max_idle: None,
        connections_max: usize::MAX,
        seed: 1 + 1000 * u64::from(node),
        release: Release::this(),
        formed_level: FeatureLevel::NEWEST,
        marked_level: FeatureLevel::NEWEST,
        room: JournalRoom::FIXED,
        access: AccessConfig { super_users: vec![principal_of(acls::ADMIN)], ..Default::default() },
    }
}

struct NoFiles;

impl SegmentSource for NoFiles {
    fn read(&mut self, _: RaftGroupId, _: SegmentId, _: u64, _: &mut [u8]) -> Result<(), String> {
        Err("there are no files".into())
    }
}
