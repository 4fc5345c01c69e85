//! Functions that free disk space on the nodes, and others to check that nothing else is lost:
//! deleting records, clean stops, trimmed journals and committed offsets.

use kafka_protocol::messages::MetadataRequest;

use super::{BLOCK, Cluster};
use crate::errors::unless;
use crate::requests::{commit, committed, delete_before};
use hutong_core::journal::format::Entry;
use hutong_core::journal::source::SegmentSource;
use hutong_core::shard::input::Input;
use hutong_core::shard::log::in_progress::in_progress_file;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

impl Cluster {
    /// Stops a node like SIGTERM does. It writes a checkpoint if it can.
    pub fn stop(&mut self, node: usize) {
        self.nodes[node].inputs.push_back(Input::Shutdown);
        self.run_ms(4000);
        self.kill(node);
    }

    /// Deletes the records before an offset.
    pub fn delete_records(&mut self, node: usize, topic: &str, before: i64) {
        assert_eq!(self.try_delete_records(node, topic, before), Some(before));
    }

    /// Tries to delete the records before an offset. Returns the new log start if that has worked.
    pub fn try_delete_records(&mut self, node: usize, topic: &str, before: i64) -> Option<i64> {
        let answer = self.send(node, 2, &delete_before(topic, 0, before)).within(self, 100)?;
        let partition = &answer.topics[0].partitions[0];
        unless(partition.error_code, partition.low_watermark).ok()
    }

    /// Commits an offset for a consumer group.
    pub fn commit_offset(&mut self, node: usize, topic: &str, offset: i64) {
        let answer = self.call_within(node, 8, &commit("readers", &[topic], offset), 100);
        assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    }

    /// The offset that the consumer group has committed.
    pub fn committed_offset(&mut self, node: usize, topic: &str) -> i64 {
        let answer = self.call_within(node, 8, &committed(8, "readers", Some(&[topic])), 100);
        answer.groups[0].topics[0].partitions[0].committed_offset
    }

    /// The first segment on a node's disk.
    pub fn first_segment(&self, node: usize) -> u64 {
        self.nodes[node].disk.segments.iter().min().map_or(0, |segment| segment.0)
    }

    /// Damages a byte in the records of an entry.
    pub fn rot_in(&mut self, node: usize, segment: u64, entry: u64) {
        self.rot_byte(node, segment, entry, 150);
    }

    /// Damages a byte of an entry. All entries in the segment must have the smallest size.
    pub fn rot_byte(&mut self, node: usize, segment: u64, entry: u64, byte: u64) {
        let at = BLOCK as u64 * (1 + entry) + byte;
        self.nodes[node].disk.rot(SegmentId(segment), at, 1);
    }

    /// Whether a node's disk has the in-progress file of a snapshot for its group.
    pub fn is_marked(&self, node: usize) -> bool {
        self.nodes[node].disk.checkpoint.as_ref().is_some_and(|file| file.starts_with(b"HTFM"))
    }

    /// Marks the journal of a stopped node as discarded, so that it needs a snapshot.
    pub fn discard_journal(&mut self, node: usize) {
        self.nodes[node].disk.checkpoint = Some(in_progress_file(RaftGroupId(0), None));
    }

    /// Shortens an in-progress file to the form of earlier releases. They didn't store what was
    /// discarded, but only that the group is installing a snapshot.
    pub fn forget_what_was_discarded(&mut self, node: usize) {
        let in_progress_file = self.nodes[node].disk.checkpoint.as_mut().expect("it is marked");
        in_progress_file.truncate(12);
    }

    /// Whether a node runs.
    pub fn runs(&self, node: usize) -> bool {
        self.nodes[node].shard.is_some()
    }

    /// Whether a node was elected and hasn't heard of a later leader. It may not serve clients yet.
    pub fn is_elected(&self, node: usize) -> bool {
        let shard = self.nodes[node].shard.as_ref();
        shard.is_some_and(|shard| shard.groups().iter().all(|group| group.log.replica.is_leader()))
    }

    /// The leader, if there is one.
    pub fn leader_if_any(&self) -> Option<usize> {
        (0..self.nodes.len()).find(|node| self.leads(*node))
    }

    /// How many partitions have a leader, according to a node's answer to clients.
    pub fn led_partitions(&mut self, node: usize) -> usize {
        let request = MetadataRequest::default().with_topics(None);
        let answer = self.call_within(node, 12, &request, 100);
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.filter(|partition| partition.leader_id.0 >= 0).count()
    }

    /// Lets the journal writes of one group hang on a node. `None` ends that.
    pub fn stall_group(&mut self, node: usize, group: Option<RaftGroupId>) {
        self.nodes[node].stalled = group;
    }

    /// Runs until a condition is true, which must be within ten minutes.
    #[track_caller]
    pub fn run_until(&mut self, is_so: impl Fn(&Cluster) -> bool) {
        let deadline = self.now_ms() + 600_000;
        while !is_so(self) {
            assert!(self.now_ms() < deadline, "the condition doesn't come true");
            self.run_ms(1);
        }
    }

    /// Waits until the condition is true for one of these nodes, and returns it.
    pub fn first_that(&mut self, nodes: [usize; 2], is_so: fn(&Cluster, usize) -> bool) -> usize {
        let first = |cluster: &Cluster| nodes.into_iter().find(|node| is_so(cluster, *node));
        self.run_ms(1);
        self.run_until(|cluster| first(cluster).is_some());
        first(self).expect("it is true for one")
    }

    /// Checks that a line in a node's log contains this text.
    #[track_caller]
    pub fn assert_said(&self, node: usize, what: &str) {
        assert!(self.said(node, what) > 0, "{:#?}", self.log_of(node));
    }

    /// How many lines in a node's log contain this text.
    pub fn said(&self, node: usize, what: &str) -> usize {
        self.log_of(node).iter().filter(|line| line.contains(what)).count()
    }

    /// Checks that all journals on disk are equal, beginning with the first segment that all nodes
    /// have. Returns the number of entries.
    pub fn assert_tails_agree(&mut self) -> usize {
        let first = (0..self.nodes.len()).map(|node| self.first_segment(node)).max();
        let first = first.expect("there are nodes");
        let tails: Vec<Vec<u32>> =
            (0..self.nodes.len()).map(|node| self.tail_of(node, first)).collect();
        for (node, tail) in tails.iter().enumerate() {
            let differs = tail.iter().zip(&tails[0]).position(|(one, other)| one != other);
            let entries = tail.len();
            let others = tails[0].len();
            assert!(
                *tail == tails[0],
                "node {node} ({entries} entries) differs from node 0 ({others}) at {differs:?}"
            );
        }
        tails[0].len()
    }

    /// The checksums of a node's entries, beginning with a segment.
    fn tail_of(&mut self, node: usize, first: u64) -> Vec<u32> {
        let segment_bytes = self.nodes[node].config.segment_bytes;
        let disk = &mut self.nodes[node].disk;
        let mut checksums = Vec::new();
        for segment in first.. {
            let base = segment * segment_bytes;
            let mut bytes = vec![0; segment_bytes as usize];
            disk.read(RaftGroupId(0), SegmentId(segment), 0, &mut bytes).expect("it reads");
            let before = checksums.len();
            let mut at = BLOCK;
            while at < bytes.len()
                && let Some(entry) = Entry::read(&bytes[at..], Position(base + at as u64))
                && checksums.last().is_none_or(|last| *last == entry.header.previous_crc)
            {
                checksums.push(entry.crc);
                at = (entry.end().0 - base) as usize;
            }
            if checksums.len() == before {
                break;
            }
        }
        checksums
    }
}
