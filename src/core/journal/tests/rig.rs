//! A journal on a disk in memory, for the tests of recovery and of repair.

use std::collections::BTreeMap;

use crate::journal::buffer::Buffer;
use crate::journal::format::{Run, RunKind};
use crate::journal::segments::Segments;
use crate::journal::source::SegmentSource;
use crate::journal::{Appended, EntryStamp, Journal, JournalOutput, JournalTail};
use hutong_protocol::model::ids::{
    NodeId, PartitionKey, RaftGroupId, SegmentId, WriteFor, WriteId,
};
use hutong_protocol::model::position::{LogIndex, Offset, Position, Term};
use hutong_protocol::model::time::Wallclock;

pub const GROUP: RaftGroupId = RaftGroupId(3);
pub const NODE: NodeId = NodeId(7);
pub const START: Position = Position(4096);

/// Segment files as sparse maps of blocks, and how many bytes were read from them.
#[derive(Default, Clone)]
pub struct Disk {
    pub files: BTreeMap<u64, BTreeMap<u64, Vec<u8>>>,
    pub bytes_read: u64,
}

impl Disk {
    pub fn write(&mut self, segment: SegmentId, at: u64, bytes: &[u8]) {
        for (block, bytes) in (at / 4096..).zip(bytes.chunks(4096)) {
            self.files.entry(segment.0).or_default().insert(block, bytes.to_vec());
        }
    }

    pub fn segments(&self) -> Vec<SegmentId> {
        self.files.keys().copied().map(SegmentId).collect()
    }
}

impl SegmentSource for Disk {
    fn read(
        &mut self,
        _: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.bytes_read += into.len() as u64;
        let blocks = self.files.get(&segment.0).ok_or("no such segment")?;
        for (block, into) in (at / 4096..).zip(into.chunks_mut(4096)) {
            match blocks.get(&block) {
                Some(bytes) => into.copy_from_slice(&bytes[..into.len()]),
                None => into.fill(0),
            }
        }
        Ok(())
    }
}

/// A journal with its disk. Writes wait in `writes` until a test completes them.
pub struct JournalRig {
    pub journal: Journal,
    pub disk: Disk,
    pub writes: Vec<(WriteId, SegmentId, u64, Buffer)>,
    pub index: u64,
    pub term: Term,
    pub entries: Vec<Appended>,
    pub removed: Vec<SegmentId>,
}

impl JournalRig {
    pub fn with_segments_of(segment_bytes: u64) -> JournalRig {
        let segments = Segments::new(segment_bytes, SegmentId(0), SegmentId(0));
        let tail = JournalTail { append: START, last_crc: 0 };
        let mut journal = Journal::new(GROUP, NODE, segments, tail, 1 << 20);
        journal.prepare_segments();
        let (disk, writes, entries, removed) = Default::default();
        let mut rig =
            JournalRig { journal, disk, writes, index: 0, term: Term(1), entries, removed };
        rig.carry();
        rig
    }

    pub fn carry(&mut self) {
        while let Some(output) = self.journal.poll_output() {
            match output {
                JournalOutput::Write { write, segment, at, buffer } => {
                    self.writes.push((write, segment, at, buffer));
                }
                JournalOutput::CreateSegment { segment, header }
                | JournalOutput::GrowSegment { segment, header, .. } => {
                    self.disk.write(segment, 0, &header);
                    self.journal.on_segment_created(segment);
                }
                JournalOutput::ShrinkSegment { .. } => unreachable!("the journal never rests"),
                JournalOutput::RemoveSegment { segment } => {
                    self.disk.files.remove(&segment.0);
                    self.removed.push(segment);
                }
            }
        }
    }

    pub fn append(&mut self, bytes: u32) -> Position {
        self.index += 1;
        let run = Run {
            kind: RunKind::Records,
            partition: PartitionKey(1),
            bytes,
            batches: 1,
            base_offset: Offset(self.index as i64),
            last_offset: Offset(self.index as i64),
            max_timestamp: -1,
        };
        let stamp = EntryStamp {
            term: self.term,
            index: LogIndex(self.index),
            leader: NODE,
            appended_at: Wallclock(0),
        };
        // A new journal preallocates little, so it may have to grow first.
        let _ = self.journal.make_room(bytes as usize + 8192);
        self.carry();
        let fill = self.index as u8;
        let appended = self.journal.append(stamp, &[run], |into| into.fill(fill));
        self.entries.push(appended);
        self.carry();
        appended.position
    }

    /// Completes the write at `at` in the queue.
    pub fn complete(&mut self, at: usize) {
        let (write, segment, offset, buffer) = self.writes.remove(at);
        self.disk.write(segment, offset, buffer.bytes());
        match write.purpose {
            WriteFor::Append => drop(self.journal.on_written(write)),
            WriteFor::Repair => self.journal.on_repaired(write),
        }
        self.carry();
    }

    pub fn append_flushed(&mut self, bytes: u32) -> Position {
        let out = self.writes.len();
        let position = self.append(bytes);
        while self.writes.len() > out {
            self.complete(out);
        }
        position
    }

    /// Flips these bits of a byte on disk.
    pub fn flip(&mut self, position: Position, bits: u8) {
        let (segment, at) = self.journal.locate(position);
        let block = self.disk.files.get_mut(&segment.0).unwrap().get_mut(&(at / 4096)).unwrap();
        block[(at % 4096) as usize] ^= bits;
    }

    /// The bytes that the disk has in one segment, from the start of a block on.
    pub fn read(&mut self, from: Position, bytes: u64) -> Buffer {
        let (segment, at) = self.journal.locate(from);
        Buffer::build(bytes as usize, |into| self.disk.read(GROUP, segment, at, into).unwrap())
    }
}
