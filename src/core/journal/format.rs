//! The journal's format on disk: segment headers, entries, and the runs in them.
//!
//! All numbers are little-endian, except in the record batches, which are Kafka's own bytes.
//! `docs/dev/formats.md` has the drawing.
//!
//! The entries form a hash chain: each states its own `position` and the checksum of the entry
//! before it (`previous_crc`). So stale blocks in a recycled segment, or after a truncation, are
//! never taken for current entries. Either their position belongs to the former segment, or their
//! chain is broken.

use bytes::Bytes;

use crate::journal::buffer::align_up;
use crate::journal::cluster_tag::ClusterTag;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, ENTRY_BYTES_MAX};
use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{Chain, LogIndex, Offset, Position, Term};
use hutong_protocol::model::time::Wallclock;

/// The version of the format that `docs/dev/formats.md` draws.
pub(crate) const FORMAT_VERSION: u16 = 1;

/// A segment's header takes one alignment unit. Entries begin after it.
pub const SEGMENT_HEADER_BYTES: u64 = ENTRY_ALIGN_BYTES as u64;

/// The fixed part at the front of an entry.
pub const ENTRY_HEADER_BYTES: usize = 80;

/// The size of a run's line in the directory, which follows the entry's header.
pub const RUN_BYTES: usize = 40;

const SEGMENT_MAGIC: [u8; 4] = *b"HTJS";
const ENTRY_MAGIC: [u8; 4] = *b"HTJE";

/// The first block of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    pub group: RaftGroupId,
    pub segment: SegmentId,
    pub segment_bytes: u64,
    pub node: NodeId,
}

impl SegmentHeader {
    /// The encoded header, padded with zeros to a whole block.
    pub fn encode(&self) -> Bytes {
        self.encode_tagged(ClusterTag::NONE)
    }

    /// Like [`encode`](SegmentHeader::encode), for a segment that names its cluster.
    pub fn encode_tagged(&self, cluster: ClusterTag) -> Bytes {
        let mut block = vec![0; SEGMENT_HEADER_BYTES as usize];
        block[0..4].copy_from_slice(&SEGMENT_MAGIC);
        block[8..10].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        block[12..16].copy_from_slice(&self.group.0.to_le_bytes());
        block[16..24].copy_from_slice(&self.segment.0.to_le_bytes());
        block[24..32].copy_from_slice(&self.segment_bytes.to_le_bytes());
        block[32..36].copy_from_slice(&self.node.0.to_le_bytes());
        block[36..40].copy_from_slice(&cluster.0.to_le_bytes());
        let crc = checksum(&block[8..]);
        block[4..8].copy_from_slice(&crc.to_le_bytes());
        block.into()
    }

    /// The cluster that an intact header names.
    pub fn cluster_tag(block: &[u8]) -> ClusterTag {
        ClusterTag(u32_at(block, 36))
    }

    /// Decodes a segment's header from `block`, the first bytes of its file.
    ///
    /// # Errors
    /// A clause that says what is wrong with the header, for use in a longer message.
    pub fn decode(block: &[u8]) -> Result<SegmentHeader, String> {
        if block.len() < SEGMENT_HEADER_BYTES as usize || block[0..4] != SEGMENT_MAGIC {
            return Err("its first block is not a segment header".into());
        }
        if u32_at(block, 4) != checksum(&block[8..SEGMENT_HEADER_BYTES as usize]) {
            return Err("the checksum of its header is wrong".into());
        }
        let version = u16::from_le_bytes([block[8], block[9]]);
        if version != FORMAT_VERSION {
            return Err(format!(
                "it has format version {version}, and this program reads version {FORMAT_VERSION}"
            ));
        }
        Ok(SegmentHeader {
            group: RaftGroupId(u32_at(block, 12)),
            segment: SegmentId(u64_at(block, 16)),
            segment_bytes: u64_at(block, 24),
            node: NodeId(u32_at(block, 32)),
        })
    }
}

/// The fixed part of an entry, without its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHeader {
    pub position: Position,
    pub index: LogIndex,
    pub term: Term,
    /// The node that made the entry.
    pub leader: NodeId,
    /// The checksum of the entry before this one.
    pub previous_crc: u32,
    /// The position up to which the leader had its journal on disk when it made the entry. If this
    /// node was that leader, `recovery` knows that everything before the position was on this disk.
    pub flushed: Position,
    pub appended_at: Wallclock,
    pub run_count: u32,
    /// The size of directory and data, without header and padding. `write_entry` fills it in.
    pub body_bytes: u32,
}

/// The kind of data in a run, which is one part of an entry. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u32)]
pub enum RunKind {
    /// Record batches of one partition.
    Records = 1,
    /// One command that changes the catalog. Only in group 0.
    Command = 2,
    /// The log start of a partition moves to the run's base offset. It has no data.
    LogStart = 3,
    /// Records about consumer groups.
    Coordinator = 4,
    /// The members of the group from this entry on.
    Members = 5,
    /// Records about transactions.
    Transactions = 6,
    /// Records about queues.
    Queues = 7,
    /// Zeros that fill up an entry, so that its next run begins at the boundary of a disk block.
    Padding = 8,
    /// Records about the packs in a bucket.
    Packs = 9,
    /// Records about partitions that move to or from this group.
    Moves = 10,
    /// The arrival times of records whose own timestamps were already old when they arrived.
    ArrivalTimes = 11,
}

/// A line in an entry's directory. It describes what the entry has for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub kind: RunKind,
    /// The partition of the run. It is 0 for runs that belong to no partition, such as commands.
    pub partition: PartitionKey,
    /// The size of the run's data.
    pub bytes: u32,
    /// How many record batches the run holds, and the bit [`Run::HAS_GAPS`].
    pub batches: u32,
    /// The base offset of the run's first batch, or where the gap in front of that batch begins.
    pub base_offset: Offset,
    /// The offset of the run's last record.
    pub last_offset: Offset,
    /// The largest timestamp of the run's records, in milliseconds since 1970. It is -1 if none has
    /// one.
    pub max_timestamp: i64,
}

impl Run {
    /// The bit in `batches` that says that some offsets of the run belong to no batch. Such runs
    /// are only written when a partition is mirrored from another cluster, or moved from another
    /// group.
    pub const HAS_GAPS: u32 = 1 << 31;

    /// Whether some offsets of the run belong to no batch.
    pub fn has_gaps(&self) -> bool {
        self.batches & Run::HAS_GAPS != 0
    }

    /// How many record batches the run holds.
    pub fn batch_count(&self) -> u32 {
        self.batches & !Run::HAS_GAPS
    }

    fn write(&self, into: &mut [u8]) {
        into[0..4].copy_from_slice(&(self.kind as u32).to_le_bytes());
        into[4..8].copy_from_slice(&self.partition.0.to_le_bytes());
        into[8..12].copy_from_slice(&self.bytes.to_le_bytes());
        into[12..16].copy_from_slice(&self.batches.to_le_bytes());
        into[16..24].copy_from_slice(&self.base_offset.0.to_le_bytes());
        into[24..32].copy_from_slice(&self.last_offset.0.to_le_bytes());
        into[32..40].copy_from_slice(&self.max_timestamp.to_le_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Run> {
        Some(Run {
            kind: RunKind::from_repr(u32_at(bytes, 0))?,
            partition: PartitionKey(u32_at(bytes, 4)),
            bytes: u32_at(bytes, 8),
            batches: u32_at(bytes, 12),
            base_offset: Offset(u64_at(bytes, 16) as i64),
            last_offset: Offset(u64_at(bytes, 24) as i64),
            max_timestamp: u64_at(bytes, 32) as i64,
        })
    }
}

/// The size of an entry that holds these runs, padding included.
pub fn entry_bytes(runs: &[Run]) -> usize {
    let data: usize = runs.iter().map(|run| run.bytes as usize).sum();
    align_up(ENTRY_HEADER_BYTES + runs.len() * RUN_BYTES + data)
}

/// The size that the entry at the front of `bytes` claims to have, padding included.
pub fn entry_bytes_at(bytes: &[u8]) -> Option<usize> {
    let position = Position(u64_at(bytes.get(..ENTRY_HEADER_BYTES)?, 16));
    EntryHead::read(bytes, position).map(|head| head.entry_bytes())
}

/// Writes a whole entry to `into`, whose size must be what `entry_bytes` returned. `fill` writes
/// the data of all runs. Returns the checksum.
pub fn write_entry(
    into: &mut [u8],
    header: &EntryHeader,
    runs: &[Run],
    fill: impl FnOnce(&mut [u8]),
) -> u32 {
    let data_at = ENTRY_HEADER_BYTES + runs.len() * RUN_BYTES;
    let data: usize = runs.iter().map(|run| run.bytes as usize).sum();
    let end = data_at + data;
    into[0..4].copy_from_slice(&ENTRY_MAGIC);
    into[8..12].copy_from_slice(&((end - ENTRY_HEADER_BYTES) as u32).to_le_bytes());
    into[12..16].copy_from_slice(&header.run_count.to_le_bytes());
    into[16..24].copy_from_slice(&header.position.0.to_le_bytes());
    into[24..32].copy_from_slice(&header.index.0.to_le_bytes());
    into[32..40].copy_from_slice(&header.term.0.to_le_bytes());
    into[40..48].copy_from_slice(&header.flushed.0.to_le_bytes());
    into[48..56].copy_from_slice(&header.appended_at.0.to_le_bytes());
    into[56..60].copy_from_slice(&header.previous_crc.to_le_bytes());
    into[60..64].copy_from_slice(&header.leader.0.to_le_bytes());
    into[64..ENTRY_HEADER_BYTES].fill(0);
    for (run, line) in runs.iter().zip(into[ENTRY_HEADER_BYTES..].chunks_exact_mut(RUN_BYTES)) {
        run.write(line);
    }
    fill(&mut into[data_at..end]);
    into[end..].fill(0);
    let crc = checksum(&into[8..end]);
    into[4..8].copy_from_slice(&crc.to_le_bytes());
    crc
}

/// An intact entry from a buffer or from disk.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    pub header: EntryHeader,
    pub crc: u32,
    bytes: &'a [u8],
}

/// The fixed part of an entry, with its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHead {
    pub header: EntryHeader,
    pub crc: u32,
}

impl EntryHead {
    /// The entry's size on disk, padding included.
    pub fn entry_bytes(&self) -> usize {
        align_up(ENTRY_HEADER_BYTES + self.header.body_bytes as usize)
    }

    /// The first position after the entry.
    pub fn end(&self) -> Position {
        Position(self.header.position.0 + self.entry_bytes() as u64)
    }

    /// The entry's index, term, checksum and end: all that the next entry must continue from.
    pub fn chain(&self) -> Chain {
        Chain { index: self.header.index, term: self.header.term, crc: self.crc, end: self.end() }
    }

    /// Reads the fixed part of the entry at `position`, if the bytes look like one. The checksum
    /// isn't verified yet.
    pub fn read(bytes: &[u8], position: Position) -> Option<EntryHead> {
        if bytes.len() < ENTRY_HEADER_BYTES || bytes[0..4] != ENTRY_MAGIC {
            return None;
        }
        let header = EntryHeader {
            body_bytes: u32_at(bytes, 8),
            run_count: u32_at(bytes, 12),
            position: Position(u64_at(bytes, 16)),
            index: LogIndex(u64_at(bytes, 24)),
            term: Term(u64_at(bytes, 32)),
            flushed: Position(u64_at(bytes, 40)),
            appended_at: Wallclock(u64_at(bytes, 48) as i64),
            previous_crc: u32_at(bytes, 56),
            leader: NodeId(u32_at(bytes, 60)),
        };
        let directory = u64::from(header.run_count) * RUN_BYTES as u64;
        let plausible = header.position == position
            && directory <= u64::from(header.body_bytes)
            && ENTRY_HEADER_BYTES + header.body_bytes as usize <= ENTRY_BYTES_MAX;
        plausible.then(|| EntryHead { header, crc: u32_at(bytes, 4) })
    }
}

impl<'a> Entry<'a> {
    /// The entry at the front of `bytes`, if it is complete and its checksum is right.
    pub fn read(bytes: &'a [u8], position: Position) -> Option<Entry<'a>> {
        let head = EntryHead::read(bytes, position)?;
        let end = ENTRY_HEADER_BYTES + head.header.body_bytes as usize;
        let body = bytes.get(8..end)?;
        (checksum(body) == head.crc).then(|| Entry {
            header: head.header,
            crc: head.crc,
            bytes: &bytes[..end],
        })
    }

    /// The entry in a buffer that this process has made or checked before. Its checksum isn't
    /// verified again.
    ///
    /// # Panics
    /// If no entry of that position begins there.
    pub fn of_buffer(bytes: &'a [u8], position: Position) -> Entry<'a> {
        let head = EntryHead::read(bytes, position).expect("the cache holds whole entries");
        let end = ENTRY_HEADER_BYTES + head.header.body_bytes as usize;
        Entry { header: head.header, crc: head.crc, bytes: &bytes[..end] }
    }

    /// The first position after the entry.
    pub fn end(&self) -> Position {
        Position(self.header.position.0 + align_up(self.bytes.len()) as u64)
    }

    /// How many bytes the entry has without the padding.
    pub fn used_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Each run with the range of its data, counted from the entry's first byte. Ends at the first
    /// run whose kind is unknown to this version, or whose data lies outside the entry.
    pub fn runs(&self) -> impl Iterator<Item = (Run, std::ops::Range<usize>)> + use<'a> {
        let bytes = self.bytes;
        let mut data_at = ENTRY_HEADER_BYTES + self.header.run_count as usize * RUN_BYTES;
        bytes[ENTRY_HEADER_BYTES..data_at].chunks_exact(RUN_BYTES).map_while(move |line| {
            let run = Run::read(line)?;
            let data = data_at..data_at + run.bytes as usize;
            data_at = data.end;
            (data.end <= bytes.len()).then_some((run, data))
        })
    }

    /// The data of a run.
    pub fn data(&self, range: std::ops::Range<usize>) -> &'a [u8] {
        &self.bytes[range]
    }
}

/// CRC-32C, which guards everything in the journal.
pub fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

const _: () = {
    assert!(ENTRY_HEADER_BYTES + RUN_BYTES <= ENTRY_ALIGN_BYTES);
    assert!(ENTRY_BYTES_MAX <= u32::MAX as usize);
};
