//! The repair of a node that can't be opened: its questions to other nodes, and its start after
//! that.

use bytes::Bytes;
use hutong_core::journal::source::SegmentSource;
use hutong_core::metadata::Layout;
use hutong_core::shard::Shard;
use hutong_core::shard::peers::handshake::own_hello;
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::peers::wire::Request;
use hutong_core::shard::peers::wire::repair::{self, JournalPlace, JournalQuestion, NotHeld};
use hutong_core::shard::repair::at_start::{
    BEHIND_ALL, OtherNode, Repaired, RepairedFile, RunningNode, give_held, held, rewrite_headers,
};
use hutong_core::shard::restore::last_node::{Alone, GroupAlone, LastNode};
use hutong_core::shard::start::open::damage_at_start;
use hutong_protocol::duplex::Serial;
use hutong_protocol::model::ids::{ConnectionId, NodeId, RaftGroupId, SegmentId, ShardId};
use hutong_protocol::model::position::{Position, Term};

use super::disks::Disks;
use super::{BLOCK, Cluster, Node};
use crate::disk::Disk;

/// The files of one group, as they were at some moment.
pub struct GroupCopy(RaftGroupId, Disk);

/// Another node that gets the questions. If it doesn't run, it waits to be repaired itself.
struct Asked<'a> {
    cluster: &'a mut Cluster,
    node: usize,
    from: NodeId,
}

impl Asked<'_> {
    fn ask(&mut self, question: JournalQuestion) -> Bytes {
        self.cluster.ask_as_who_waits(self.node, &Request::Journal(question))
    }
}

impl OtherNode for Asked<'_> {
    fn node(&self) -> NodeId {
        self.cluster.nodes[self.node].config.node
    }

    fn journal_start(&mut self, group: RaftGroupId) -> Result<Position, String> {
        if !self.cluster.runs(self.node) {
            let this = &self.cluster.nodes[self.node];
            let first = this.disk.segments.first().map_or(0, |first| first.0);
            return Ok(Position(first * this.config.segment_bytes));
        }
        let place = JournalPlace { group, at: BEHIND_ALL, previous_crc: None };
        let sums = repair::sums(&self.ask(JournalQuestion::Sums(place))).expect("an answer");
        Ok(sums.map_err(|why| format!("{why:?}"))?.start)
    }

    fn led(&mut self, place: JournalPlace, term: Term) -> Result<Option<Vec<u8>>, String> {
        if !self.cluster.runs(self.node) {
            return Ok(None);
        }
        let answer = self.ask(JournalQuestion::Led(place, term));
        Ok((!answer.is_empty()).then(|| answer.to_vec()))
    }

    fn held(&mut self, place: JournalPlace) -> Result<Result<Vec<u8>, NotHeld>, String> {
        if !self.cluster.runs(self.node) {
            let this = &mut self.cluster.nodes[self.node];
            let found = held(&mut this.disk, this.config.segment_bytes, place);
            return Ok(found.map(|(_, bytes)| bytes).ok_or(NotHeld::Nothing));
        }
        let answer = self.ask(JournalQuestion::Held(place));
        Ok(repair::held(&answer).expect("an answer"))
    }
}

impl RunningNode for Asked<'_> {
    fn damaged(&mut self, group: RaftGroupId) -> Result<Vec<JournalPlace>, String> {
        let answer = self.cluster.ask_as_who_waits(self.node, &Request::Damaged { group });
        Ok(repair::damaged(&answer).expect("an answer"))
    }

    fn give(&mut self, place: JournalPlace, entry: &[u8]) -> Result<(), String> {
        let request = Request::Give { node: self.from, place, entry };
        let answer = self.cluster.ask_as_who_waits(self.node, &request);
        assert_eq!(answer, "");
        Ok(())
    }
}

impl Node {
    fn locate(&self, position: Position) -> (SegmentId, u64) {
        let bytes = self.config.segment_bytes;
        (SegmentId(position.0 / bytes), position.0 % bytes)
    }
}

impl Cluster {
    /// Before a node starts, replaces damaged entries after its checkpoint by another node's
    /// copies. `None` if there is no such damage.
    pub fn repair_at_start(
        &mut self,
        node: usize,
        from: usize,
    ) -> Option<Result<Repaired, String>> {
        self.repair_from_any(node, &[from])
    }

    /// The same with several nodes, which are asked in turn until one of them helps.
    pub fn repair_from_any(
        &mut self,
        node: usize,
        others: &[usize],
    ) -> Option<Result<Repaired, String>> {
        let this = &mut self.nodes[node];
        let config = this.config.clone();
        let files = this.disk.files();
        let mut disk = this.disk.clone();
        let mut source = disk.clone();
        let mut write = |target, at, bytes: &[u8]| {
            match target {
                RepairedFile::Segment(segment) => disk.write(segment, at, bytes),
                RepairedFile::Vote => {
                    disk.vote[at as usize..][..bytes.len()].copy_from_slice(bytes)
                }
            }
            Ok(())
        };
        rewrite_headers(&config, &files, &mut Disks(this), &mut write).expect("it writes");
        let repaired = damage_at_start(&config, &files, &mut Disks(this)).map(|mut damage| {
            loop {
                let mut answers = others.iter().map(|other| {
                    let mut asked = Asked { cluster: self, node: *other, from: config.node };
                    damage.repair(&mut source, &mut asked, &mut write)
                });
                let told = answers.find(|told| *told != Ok(Repaired::Nothing));
                if told.is_some() || !damage.has_got_further() {
                    break told.unwrap_or(Ok(Repaired::Nothing));
                }
            }
        });
        self.nodes[node].disk = disk;
        repaired
    }

    /// A node that doesn't run gives another one the entries that are damaged there.
    pub fn give_at_start(&mut self, node: usize, to: usize) {
        let this = &self.nodes[node];
        let from = this.config.node;
        let segment_bytes = this.config.segment_bytes;
        let mut source = this.disk.clone();
        let mut asked = Asked { cluster: self, node: to, from };
        give_held(&mut source, segment_bytes, RaftGroupId(0), &mut asked).expect("it can be asked");
    }

    /// Whether a node can start with the data on its disk.
    pub fn opens(&mut self, node: usize) -> bool {
        let now = self.clocks();
        let this = &mut self.nodes[node];
        let files = vec![this.disk.files()];
        Shard::open(this.config.clone(), files, &mut Disks(this), now).is_ok()
    }

    /// The block at a position on a node's disk.
    pub fn block(&mut self, node: usize, position: Position) -> Vec<u8> {
        let this = &mut self.nodes[node];
        let (segment, at) = this.locate(position);
        let mut block = vec![0; BLOCK];
        this.disk.read(RaftGroupId(0), segment, at, &mut block).expect("it reads");
        block
    }

    /// Writes a block at a position on a node's disk.
    pub fn put_block(&mut self, node: usize, position: Position, block: &[u8]) {
        let this = &mut self.nodes[node];
        let (segment, at) = this.locate(position);
        this.disk.write(segment, at, block);
    }

    /// A copy of a node's disk.
    pub fn copy_disk(&self, node: usize) -> Disk {
        self.nodes[node].disk.clone()
    }

    /// Replaces the disk of a stopped node by a copy.
    pub fn put_back(&mut self, node: usize, copy: Disk) {
        assert!(!self.runs(node), "it was killed");
        self.nodes[node].disk = copy;
    }

    /// A copy of one group on a node's disk.
    pub fn copy_group(&mut self, node: usize, group: RaftGroupId) -> GroupCopy {
        GroupCopy(group, self.nodes[node].disk_of(group).clone())
    }

    /// The disk of one group on a node.
    pub fn disk_of(&mut self, node: usize, group: RaftGroupId) -> &mut Disk {
        self.nodes[node].disk_of(group)
    }

    /// Replaces one group of a stopped node by a copy.
    pub fn put_group_back(&mut self, node: usize, GroupCopy(group, copy): GroupCopy) {
        assert!(!self.runs(node), "it was killed");
        *self.nodes[node].disk_of(group) = copy;
    }

    /// Turns a stopped node into a cluster of its own.
    pub fn leave_alone(&mut self, node: usize) -> Result<Alone, String> {
        self.begin_anew(node, false)
    }

    /// Does to a stopped node what a backup does to its copy.
    pub fn restore_copy(&mut self, node: usize) -> Result<Alone, String> {
        self.begin_anew(node, true)
    }

    fn begin_anew(&mut self, node: usize, is_copy: bool) -> Result<Alone, String> {
        let this = &mut self.nodes[node];
        let config = this.config.clone();
        let files = this.files();
        let last = LastNode {
            node: config.node,
            formed: &config.formed,
            groups: config.groups,
            formed_level: config.formed_level,
            segment_bytes: config.segment_bytes,
        };
        let alone = match is_copy {
            true => last.copied(&files, &mut Disks(this), config.directory)?,
            false => last.alone(&files, &mut Disks(this))?,
        };
        for GroupAlone { group, vote, checkpoint, is_new } in &alone.groups {
            let disk = this.disk_of(*group);
            if *is_new {
                *disk = Disk::default();
            }
            disk.replace(vote, checkpoint);
        }
        this.config.nodes.retain(|address| address.node == config.node);
        Ok(alone)
    }

    /// Starts a node without its journal, because the others have already trimmed its damaged
    /// entries.
    pub fn restart_without_journal(&mut self, node: usize) {
        self.start_from(node, true).expect("it opens");
    }

    /// Sends a request to a node, as a node that isn't open does.
    fn ask_as_who_waits(&mut self, node: usize, request: &Request<'_>) -> Bytes {
        let connection = self.new_connection(node);
        let hello = Request::Hello(Hello::of_admin_client("test"));
        self.ask_as_admin_client(connection, 0, &hello);
        let answer = self.ask_as_admin_client(connection, 1, request);
        self.hang_up(connection);
        answer
    }

    /// The layout that a node tells a tool.
    pub fn layout_told(&mut self, node: usize) -> Layout {
        let connection = self.new_connection(node);
        let hello = Request::Hello(Hello::of_admin_client("test"));
        self.ask_as_admin_client(connection, 0, &hello);
        let answer = self.ask_as_admin_client(connection, 1, &Request::Layout);
        Layout::from_bytes(&answer).expect("a layout")
    }

    /// Connects to a node as another one, which says on the same connection that it is first one
    /// and then another of its shards.
    pub fn greet_twice(&mut self, node: usize, other: usize) {
        let connection = self.new_connection(node);
        let hello = own_hello(&self.nodes[other].config);
        self.ask_as_admin_client(connection, 0, &Request::Hello(hello.clone()));
        let again = Hello { shard: ShardId(1), shards: 2, ..hello };
        let mut request = Vec::new();
        Request::Hello(again).encode(&mut request);
        self.ask_in_duplex(connection, Serial::new(1), &request, 0);
        self.run_ms(10);
        self.hang_up(connection);
    }

    fn ask_as_admin_client(
        &mut self,
        on: ConnectionId,
        serial: u32,
        request: &Request<'_>,
    ) -> Bytes {
        let mut payload = Vec::new();
        request.encode(&mut payload);
        self.ask_in_duplex(on, Serial::new(serial), &payload, 1000).expect("the node answers")
    }
}
