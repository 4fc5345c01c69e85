//! Writes a dense file: gathers batches into blocks, and ends the file with its directory.

use std::ops::Range;

use crate::dense::{Block, Class, Cleaned, Directory, Storage};
use crate::journal::buffer::align_up;
use crate::journal::cluster_tag::ClusterTag;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::limits::{DENSE_BLOCK_BYTES, ENTRY_ALIGN_BYTES};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;

/// A file that is being written.
#[derive(Debug)]
pub struct DenseWriter {
    group: RaftGroupId,
    /// The directory so far. Its `file_bytes` counts the bytes that have left `buffer`.
    directory: Directory,
    /// The block that more batches may join. It is the end of `buffer`.
    open: Option<(PartitionKey, Block)>,
    buffer: Vec<u8>,
    /// Whether the whole file stays in `buffer`.
    is_in_memory: bool,
}

impl DenseWriter {
    /// Writes to a file that was just created.
    pub fn new(group: RaftGroupId, file: DenseId, class: Class) -> DenseWriter {
        let directory = Directory::new(file, class, Vec::new());
        DenseWriter { group, directory, open: None, buffer: Vec::new(), is_in_memory: false }
    }

    /// Sets the cluster tag that is written into the file's footer.
    pub fn tagged(mut self, cluster_tag: ClusterTag) -> DenseWriter {
        self.directory.cluster_tag = cluster_tag;
        self
    }

    /// Makes the writer keep the whole file in memory, with room for about this many bytes.
    pub fn in_memory(self, bytes: usize) -> DenseWriter {
        DenseWriter { buffer: Vec::with_capacity(bytes), is_in_memory: true, ..self }
    }

    pub fn file(&self) -> DenseId {
        self.directory.file
    }

    /// The size of the file so far.
    pub fn bytes(&self) -> u64 {
        self.directory.file_bytes + self.buffer.len() as u64
    }

    /// Adds `batches` to the file. They must be all that the partition still has within `offsets`.
    /// `undated` is used as the timestamp of batches that have none.
    pub fn add(
        &mut self,
        storage: &mut dyn Storage,
        key: PartitionKey,
        offsets: Range<Offset>,
        batches: &[u8],
        undated: i64,
    ) -> Result<(), IoFailure> {
        if self.open.is_some_and(|(open, block)| open != key || block.next != offsets.start) {
            self.cut(storage)?;
        }
        let mut first = offsets.start;
        for (range, batch) in record_batch::batches(batches) {
            storage.give_way();
            let block = self.block(key, first);
            if block.bytes > 0 && block.bytes as usize + range.len() > DENSE_BLOCK_BYTES {
                // The block ends at the next batch's base offset, because only that offset is a
                // border between batches on every node.
                first = Offset(batch.base_offset);
                block.next = first;
                self.cut(storage)?;
            }
            let block = self.block(key, first);
            let timestamp = if batch.max_timestamp < 0 { undated } else { batch.max_timestamp };
            block.max_timestamp = block.max_timestamp.max(timestamp);
            block.bytes += range.len() as u32;
            self.buffer.extend_from_slice(&batches[range]);
        }
        self.block(key, first).next = offsets.end;
        Ok(())
    }

    fn block(&mut self, key: PartitionKey, first: Offset) -> &mut Block {
        let file = self.file();
        let at = self.bytes();
        let empty = Block { first, next: first, max_timestamp: i64::MIN, at, bytes: 0, file };
        let (_, block) = self.open.get_or_insert((key, empty));
        block
    }

    /// The block that is being filled, if it has batches.
    pub(crate) fn open_block(&self) -> Option<Block> {
        self.open.map(|(_, block)| block).filter(|block| block.bytes > 0)
    }

    /// Ends the block that is being filled, and writes the buffer out if it is large enough.
    pub fn cut(&mut self, storage: &mut dyn Storage) -> Result<(), IoFailure> {
        self.seal();
        let is_due = self.buffer.len() >= DENSE_BLOCK_BYTES / 2 && !self.is_in_memory;
        if is_due { self.write(storage) } else { Ok(()) }
    }

    /// Adds the batches of a block to a file in memory, as a block of their own.
    pub fn add_block(&mut self, key: PartitionKey, block: Block, batches: &[u8]) {
        let file = self.file();
        let at = self.bytes();
        let bytes = batches.len() as u32;
        self.open = Some((key, Block { file, at, bytes, ..block }));
        self.buffer.extend_from_slice(batches);
        self.seal();
    }

    fn seal(&mut self) {
        let Some((key, block)) = self.open.take() else { return };
        let seal = block.seal(key, &self.buffer[self.buffer.len() - block.bytes as usize..]);
        self.buffer.extend(seal);
        self.directory.blocks.push((key, block));
    }

    fn write(&mut self, storage: &mut dyn Storage) -> Result<(), IoFailure> {
        let bytes = self.buffer.len() - self.buffer.len() % ENTRY_ALIGN_BYTES;
        storage.append(self.group, self.file(), &self.buffer[..bytes])?;
        self.buffer.drain(..bytes);
        self.directory.file_bytes += bytes as u64;
        Ok(())
    }

    fn end(&mut self, cleaned: Vec<(PartitionKey, Cleaned)>) {
        self.seal();
        self.directory.cleaned = cleaned;
        self.buffer.resize(align_up(self.buffer.len()), 0);
        self.buffer.extend(self.directory.encode(self.group));
    }

    /// Removes and returns the aligned bytes written so far to a file in memory, so that the whole
    /// file needn't stay there.
    pub fn take_front(&mut self) -> Vec<u8> {
        self.seal();
        let bytes = self.buffer.len() - self.buffer.len() % ENTRY_ALIGN_BYTES;
        self.directory.file_bytes += bytes as u64;
        self.buffer.drain(..bytes).collect()
    }

    /// Ends a file in memory.
    pub fn into_bytes(mut self, cleaned: Vec<(PartitionKey, Cleaned)>) -> (Directory, Vec<u8>) {
        self.end(cleaned);
        (Directory { file_bytes: self.bytes(), ..self.directory }, self.buffer)
    }

    /// Writes the rest of the file with its directory, and makes the file durable.
    pub fn finish(
        &mut self,
        storage: &mut dyn Storage,
        cleaned: Vec<(PartitionKey, Cleaned)>,
    ) -> Result<Directory, IoFailure> {
        self.cut(storage)?;
        self.end(cleaned);
        self.write(storage)?;
        storage.finish(self.group, self.file())?;
        Ok(self.directory.clone())
    }
}
