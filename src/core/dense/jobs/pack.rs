//! Makes a pack: a dense file in memory, for the bucket. Its blocks are read in the order in which
//! they lie on the disk, and written in the order of their partitions.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::dense::block::{Block, bytes_of};
use crate::dense::format::{Class, FOOTER_BYTES};
use crate::dense::jobs::rewrite::Source;
use crate::dense::jobs::{Done, JobFiles, Progress, Stop};
use crate::dense::storage::Storage;
use crate::dense::writer::DenseWriter;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Offset;

/// An upper bound for a block's overhead in a pack: its checksum, and its line in both copies of
/// the directory.
const BYTES_PER_BLOCK: usize = 128;

/// The task that builds a pack in memory, for upload to the bucket.
#[derive(Debug)]
pub struct Pack {
    number: DenseId,
    sources: BTreeMap<PartitionKey, Source>,
    /// The bytes of an older pack from which the blocks are taken. `None` if they are read from the
    /// disk.
    old: Option<Bytes>,
    /// An upper bound for the size of the new pack.
    pub bytes: usize,
    /// Whether the pack exceeds the size of a full pack by so much that it is counted as two.
    pub is_large: bool,
    unread: VecDeque<(PartitionKey, Block)>,
    read: BTreeMap<(PartitionKey, Offset), (Block, Bytes)>,
    writer: Option<DenseWriter>,
}

impl Pack {
    /// A task that makes the pack with this number. `full` is the size of a full pack in bytes.
    pub fn new(number: DenseId, sources: Vec<Source>, old: Option<Bytes>, full: usize) -> Pack {
        let blocks = sources
            .iter()
            .flat_map(|source| source.blocks.iter().map(|block| (source.key, *block)));
        let mut unread = Vec::from_iter(blocks);
        unread.sort_by_key(|(_, block)| (block.file, block.first_byte()));
        let batch_bytes = bytes_of(unread.iter().map(|(_, block)| block)) as usize;
        let bytes = batch_bytes + unread.len() * BYTES_PER_BLOCK + 6 * FOOTER_BYTES;
        let sources = sources.into_iter().map(|source| (source.key, source)).collect();
        Pack {
            number,
            sources,
            old,
            bytes,
            is_large: batch_bytes > full + full / 4,
            unread: unread.into(),
            read: BTreeMap::new(),
            writer: None,
        }
    }

    /// The blocks that are read from this node's disk.
    pub(super) fn local_blocks(&self) -> impl Iterator<Item = (PartitionKey, Block)> {
        self.unread.iter().copied().take_while(|_| self.old.is_none())
    }

    pub(super) fn advance(
        &mut self,
        files: &mut JobFiles,
        storage: &mut dyn Storage,
    ) -> Result<Progress, Stop> {
        if let Some(progress) = files.prepare(storage, self.unread.iter().copied()) {
            return Ok(progress);
        }
        if let Some((key, block)) = self.unread.pop_front() {
            let batches = match &self.old {
                None => files.reader.take(storage, files.group, key, block)?.into(),
                Some(old) => {
                    let (extent_start, _) = block.extent();
                    let extent = old
                        .get(extent_start as usize..)
                        .filter(|extent| block.is_intact(key, extent));
                    let extent = extent.ok_or_else(|| IoFailure::Failed("it is damaged".into()))?;
                    old.slice_ref(&extent[block.batches(extent)])
                }
            };
            self.read.insert((key, block.first), (block, batches));
            return Ok(Progress::Bytes(if block.is_scattered() { 0 } else { block.read_bytes() }));
        }
        let begin =
            || DenseWriter::new(files.group, self.number, Class::Lasting).in_memory(self.bytes);
        let mut writer = self.writer.take().unwrap_or_else(begin);
        let Some(((key, _), (block, batches))) = self.read.pop_first() else {
            let (directory, object) = writer.into_bytes(Vec::new());
            return Ok(Progress::Done(Done::Packed(directory, object.into())));
        };
        if self.sources[&key].stays_apart(writer.open_block(), &block, &batches) {
            writer.cut(storage)?;
        }
        writer.add(storage, key, block.first..block.next, &batches, block.max_timestamp)?;
        self.writer = Some(writer);
        Ok(Progress::Bytes(batches.len()))
    }
}
