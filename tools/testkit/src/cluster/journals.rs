//! Reads and damages the first segment of group 0 on the nodes' disks.

use hutong_core::journal::format::{Entry, RunKind};
use hutong_core::journal::source::SegmentSource;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;

use super::{BLOCK, Cluster};

impl Cluster {
    /// The entries of a node's journal, byte for byte.
    fn entries_of(&mut self, node: usize) -> Vec<Vec<u8>> {
        let mut position = Position(BLOCK as u64);
        let mut entries = Vec::new();
        let disk = &mut self.nodes[node].disk;
        loop {
            // Most entries are small, and a test looks at thousands.
            let found = [BLOCK, 16 * BLOCK, 1 << 20].into_iter().find_map(|size| {
                let mut bytes = vec![0; size];
                disk.read(RaftGroupId(0), SegmentId(0), position.0, &mut bytes).expect("it reads");
                let end = Entry::read(&bytes, position)?.end();
                bytes.truncate((end.0 - position.0) as usize);
                Some((bytes, end))
            });
            let Some((bytes, end)) = found else { return entries };
            entries.push(bytes);
            position = end;
        }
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
            holds(&Entry::of_buffer(bytes, position)).then_some(position)
        });
        found.expect("the record is on disk")
    }

    /// Damages bytes on a node's disk.
    pub fn rot(&mut self, node: usize, position: Position, bytes: u64) {
        self.nodes[node].disk.rot(SegmentId(0), position.0, bytes);
    }

    /// Makes the block at a position on a node's disk unreadable.
    pub fn lose(&mut self, node: usize, position: Position) {
        self.lose_in(node, SegmentId(0), position.0);
    }

    /// The same for a byte of any segment.
    pub fn lose_in(&mut self, node: usize, segment: SegmentId, at: u64) {
        self.nodes[node].disk.lose(segment, at);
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
