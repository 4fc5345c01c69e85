//! Reads blocks for a job, and checks them.

use crate::dense::jobs::Stop;
use crate::dense::{Block, Storage};
use crate::limits::DENSE_MERGE_FILES;
use crate::model::ids::{DenseId, GroupId, PartitionKey};

/// A read of this size costs a disk hardly more than one of a small block. Jobs mostly need the
/// blocks that follow, too.
const WINDOW_BYTES: usize = 128 << 10;

/// Keeps the last read of a few files.
#[derive(Debug, Default)]
pub struct BlockReader {
    /// The file, the first byte and the bytes of each read. The newest is the last.
    windows: Vec<(DenseId, u64, Vec<u8>)>,
}

impl BlockReader {
    /// The batches of a block that count.
    pub fn read(
        &mut self,
        storage: &mut dyn Storage,
        group: GroupId,
        (key, block): (PartitionKey, Block),
    ) -> Result<&[u8], Stop> {
        if block.bytes == 0 {
            return Ok(&[]);
        }
        let (at, bytes) = block.extent();
        let known = self.windows.iter().position(|(file, ..)| *file == block.file);
        let reused = known.or((self.windows.len() >= DENSE_MERGE_FILES).then_some(0));
        let (_, mut start, mut window) =
            reused.map_or((block.file, 0, Vec::new()), |it| self.windows.remove(it));
        if known.is_none() || at < start || at + bytes as u64 > start + window.len() as u64 {
            start = at;
            window.resize(bytes.max(WINDOW_BYTES), 0);
            if storage.read(group, block.file, at, &mut window).is_err() {
                // The bad sector may lie behind this block.
                window.truncate(bytes);
                let read = storage.read(group, block.file, at, &mut window);
                read.map_err(|_| Stop::Rotten(key, block))?;
            }
        }
        self.windows.push((block.file, start, window));
        let extent = &self.windows[self.windows.len() - 1].2[(at - start) as usize..];
        match block.is_intact(key, extent) {
            true => Ok(&extent[block.batches(extent)]),
            false => Err(Stop::Rotten(key, block)),
        }
    }
}
