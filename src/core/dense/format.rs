//! The end of a dense file: its directory and its footer. `docs/dev/formats.md` has the
//! drawing.
//!
//! The directory and the footer are both written twice, because one flipped bit in them would
//! otherwise cost the whole file.

use crate::dense::block::{Block, SEAL_BYTES};
use crate::dense::cleaned::Cleaned;
use crate::dense::dead_extents::DeadExtents;
use crate::journal::buffer::align_up;
use crate::journal::cluster_tag::ClusterTag;
use crate::journal::format::checksum;
use hutong_protocol::limits::{ENTRY_ALIGN_BYTES, ENTRY_BYTES_MAX};
use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;

const MAGIC: [u8; 4] = *b"HTDF";
const VERSION: u8 = 1;

/// The size of one footer.
pub const FOOTER_BYTES: usize = ENTRY_ALIGN_BYTES;

/// The kind of a dense file, by how long its records are likely to stay: `Passing` for a short
/// retention, and `Lasting` for a long one. Each class has its own files, so that most files are
/// deleted as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    Passing = 1,
    Lasting = 2,
    Compacted = 3,
    /// A journal segment that was kept as a dense file. It may mix topics of any retention.
    Segment = 4,
    /// A kept segment with values that compaction removes. It is rewritten at low priority, to get
    /// those values off the disk.
    SegmentWithCompacted = 5,
}

impl Class {
    const ALL: [Class; 5] = [
        Class::Passing,
        Class::Lasting,
        Class::Compacted,
        Class::Segment,
        Class::SegmentWithCompacted,
    ];

    /// Whether the file is a kept segment, whose blocks are scattered.
    pub fn is_kept(self) -> bool {
        self >= Class::Segment
    }
}

/// The table of contents of a dense file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    pub file: DenseId,
    pub class: Class,
    pub cluster_tag: ClusterTag,
    /// The file's length.
    pub file_bytes: u64,
    /// The file's blocks, in the order in which they lie in it.
    pub blocks: Vec<(PartitionKey, Block)>,
    pub cleaned: Vec<(PartitionKey, Cleaned)>,
    /// The parts of the file that must be erased. Only a kept segment has any.
    pub dead_extents: Option<DeadExtents>,
    /// Whether one copy of the directory or of the footer is damaged.
    pub is_frail: bool,
}

/// A function that fills a buffer from a given byte of a file on. The byte and the buffer's length
/// are multiples of 4096.
pub(crate) type ReadAt<'a> = &'a mut dyn FnMut(u64, &mut [u8]) -> Result<(), String>;

#[derive(Clone, Copy)]
struct Footer {
    class: Class,
    has_dead_extents: bool,
    directory_crc: u32,
    directory_bytes: u64,
    cluster_tag: ClusterTag,
}

impl Directory {
    /// The directory of a file that has no length yet.
    pub fn new(file: DenseId, class: Class, blocks: Vec<(PartitionKey, Block)>) -> Directory {
        Directory {
            file,
            class,
            cluster_tag: ClusterTag::NONE,
            file_bytes: 0,
            blocks,
            cleaned: Vec::new(),
            dead_extents: None,
            is_frail: false,
        }
    }

    /// Splits off the first partitions, with about `blocks` blocks in all. Returns `None` if the
    /// directory has no more blocks than that, or if its partitions aren't in order.
    pub(crate) fn take_part(&mut self, blocks: usize) -> Option<Directory> {
        let is_ordered = self.blocks.is_sorted_by_key(|(key, _)| *key)
            && self.cleaned.is_sorted_by_key(|(key, _)| *key);
        if !is_ordered || self.blocks.len() <= blocks {
            return None;
        }
        let (last_key, _) = self.blocks[blocks - 1];
        let block_count = self.blocks.partition_point(|(key, _)| *key <= last_key);
        let cleaned_count = self.cleaned.partition_point(|(key, _)| *key <= last_key);
        Some(Directory {
            blocks: self.blocks.drain(..block_count).collect(),
            cleaned: self.cleaned.drain(..cleaned_count).collect(),
            dead_extents: self.dead_extents.clone(),
            ..*self
        })
    }

    /// Encodes the end of the file: two copies of the directory, and two of the footer. They are
    /// written at an aligned place after the blocks.
    pub fn encode(&self, group: RaftGroupId) -> Vec<u8> {
        let mut lines = Vec::new();
        let is_kept = self.class.is_kept();
        if is_kept {
            lines.extend(
                self.blocks.first().map_or(0, |(_, block)| block.first_byte()).to_le_bytes(),
            );
        }
        lines.extend((self.blocks.len() as u32).to_le_bytes());
        for (key, block) in &self.blocks {
            lines.extend(key.0.to_le_bytes());
            lines.extend(block.bytes.to_le_bytes());
            lines.extend(block.first.0.to_le_bytes());
            lines.extend(block.next.0.to_le_bytes());
            lines.extend(block.max_timestamp.to_le_bytes());
            if is_kept {
                lines.extend(block.runs().to_le_bytes());
            }
        }
        lines.extend((self.cleaned.len() as u32).to_le_bytes());
        for (key, cleaned) in &self.cleaned {
            lines.extend(key.0.to_le_bytes());
            cleaned.encode(&mut lines);
        }
        if let Some(dead_extents) = &self.dead_extents {
            dead_extents.encode(&mut lines);
        }
        let has_dead_extents = self.dead_extents.is_some().into();
        lines.resize(align_up(lines.len()), 0);
        let mut footer = [MAGIC, [0; 4], [VERSION, self.class as u8, has_dead_extents, 0]].concat();
        footer.extend(group.0.to_le_bytes());
        footer.extend(self.file.0.to_le_bytes());
        footer.extend(checksum(&lines).to_le_bytes());
        footer.extend((lines.len() as u64).to_le_bytes());
        footer.extend(self.cluster_tag.0.to_le_bytes());
        footer.resize(FOOTER_BYTES, 0);
        let crc = checksum(&footer[8..]);
        footer[4..8].copy_from_slice(&crc.to_le_bytes());
        [&lines[..], &lines, &footer, &footer].concat()
    }

    /// Reads the directory of a file of this length.
    ///
    /// # Errors
    /// A clause that says what is wrong with the file, for use in a longer message.
    pub fn read(
        group: RaftGroupId,
        file: DenseId,
        file_bytes: u64,
        read: ReadAt<'_>,
    ) -> Result<Directory, String> {
        let page = FOOTER_BYTES as u64;
        let (footer, is_frail) = either_copy(file_bytes, page, read, |bytes| {
            Footer::decode(bytes, group, file).map_err(|why| format!("its footer is wrong: {why}"))
        })?;
        let end = file_bytes - 2 * page;
        let (lines, is_damaged) = either_copy(end, footer.directory_bytes, read, |bytes| {
            let is_intact = checksum(bytes) == footer.directory_crc;
            is_intact.then(|| bytes.to_vec()).ok_or("its directory is damaged".into())
        })?;
        let Footer { class, cluster_tag, .. } = footer;
        let is_frail = is_frail || is_damaged;
        let mut directory = Directory {
            file_bytes,
            is_frail,
            cluster_tag,
            ..Directory::new(file, class, Vec::new())
        };
        directory
            .decode(
                &mut Reader::new(&lines),
                end - 2 * footer.directory_bytes,
                footer.has_dead_extents,
            )
            .map_err(|why| format!("its directory is wrong: {why}"))?;
        Ok(directory)
    }

    fn decode(
        &mut self,
        reader: &mut Reader<'_>,
        blocks_end: u64,
        has_dead_extents: bool,
    ) -> Result<(), DecodeError> {
        let file = self.file;
        let is_kept = self.class.is_kept();
        let segment_bytes = if is_kept { reader.u64()?.min(blocks_end) } else { 0 };
        let mut end = segment_bytes;
        for _ in 0..reader.u32()? {
            let key = PartitionKey(reader.u32()?);
            let bytes = reader.u32()?;
            let first = Offset(reader.i64()?);
            let next = Offset(reader.i64()?);
            let max_timestamp = reader.i64()?;
            let at = Block::list_at(end, if is_kept { reader.u32()? } else { 0 });
            let block = Block { first, next, max_timestamp, at, bytes, file };
            self.blocks.push((key, block));
            end += (block.stored().len() + SEAL_BYTES) as u64;
            let is_sound = first < next && block.is_scattered() == is_kept;
            if !is_sound || end > blocks_end || bytes as usize > ENTRY_BYTES_MAX {
                return Err(DecodeError::Inconsistent("it names a block that can't be".into()));
            }
        }
        for _ in 0..reader.u32()? {
            self.cleaned.push((PartitionKey(reader.u32()?), Cleaned::decode(reader)?));
        }
        if is_kept && has_dead_extents {
            self.dead_extents = Some(DeadExtents::decode(reader, segment_bytes)?);
        }
        Ok(())
    }
}

/// Decodes either of two copies of `bytes` bytes that lie just before byte `end` of a file. Also
/// returns whether one of the copies is damaged.
fn either_copy<T>(
    end: u64,
    bytes: u64,
    read: ReadAt<'_>,
    decode: impl Fn(&[u8]) -> Result<T, String>,
) -> Result<(T, bool), String> {
    if bytes == 0 || bytes > end / 2 || !(end | bytes).is_multiple_of(ENTRY_ALIGN_BYTES as u64) {
        return Err("its length is wrong".into());
    }
    let mut buffer = vec![0; bytes as usize];
    // Two reads, because a disk that can't read one copy fails the whole read.
    let mut copy = |at| read(at, &mut buffer).and_then(|()| decode(&buffer));
    let first = copy(end - 2 * bytes);
    let second = copy(end - bytes);
    let is_frail = first.is_err() || second.is_err();
    Ok((first.or(second)?, is_frail))
}

impl Footer {
    fn decode(bytes: &[u8], group: RaftGroupId, file: DenseId) -> Result<Footer, DecodeError> {
        let mut reader = Reader::new(bytes);
        if reader.array()? != MAGIC || reader.u32()? != checksum(reader.rest) {
            return Err(DecodeError::Inconsistent("its checksum doesn't match".into()));
        }
        let [version, tag, has_dead_extents, _] = reader.array()?;
        if version != VERSION {
            return Err(DecodeError::UnknownVersion(version));
        }
        let class = Class::ALL.into_iter().find(|class| *class as u8 == tag);
        let class = class.ok_or(DecodeError::UnknownTag { what: "class", tag })?;
        if (reader.u32()?, reader.u32()?) != (group.0, file.0) {
            return Err(DecodeError::Inconsistent("it belongs to another file".into()));
        }
        Ok(Footer {
            class,
            has_dead_extents: has_dead_extents != 0,
            directory_crc: reader.u32()?,
            directory_bytes: reader.u64()?,
            cluster_tag: ClusterTag(reader.u32()?),
        })
    }
}
