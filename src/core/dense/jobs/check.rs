//! The scrub of a dense file: reads its blocks, and both copies of its directory and footer.

use crate::dense::jobs::{Done, JobFiles, Progress};
use crate::dense::{Block, Directory, Storage};
use hutong_protocol::model::ids::{DenseId, PartitionKey};

/// The task that searches one dense file for damage.
#[derive(Debug)]
pub struct Check {
    file: DenseId,
    file_bytes: u64,
    blocks: std::vec::IntoIter<(PartitionKey, Block)>,
    rotten: Vec<(PartitionKey, Block)>,
}

/// The damage that a check has found in a dense file.
#[derive(Debug)]
pub struct FoundDamage {
    pub file: DenseId,
    pub rotten: Vec<(PartitionKey, Block)>,
    /// Whether a directory or a footer is damaged.
    pub is_frail: bool,
    /// Whether a bad sector lies in or between the runs of a block. Either fails a consumer's read,
    /// which covers the gaps between runs too.
    pub has_bad_sector: bool,
}

impl Check {
    /// A task that checks these blocks of a file of this length.
    pub fn new(file: DenseId, file_bytes: u64, blocks: Vec<(PartitionKey, Block)>) -> Check {
        Check { file, file_bytes, blocks: blocks.into_iter(), rotten: Vec::new() }
    }

    pub(super) fn advance(&mut self, files: &mut JobFiles, storage: &mut dyn Storage) -> Progress {
        let group = files.group;
        let file = self.file;
        if let Some(progress) = files.prepare(storage, self.blocks.as_slice().iter().copied()) {
            return progress;
        }
        if let Some((key, block)) = self.blocks.next() {
            if files.reader.read(storage, group, key, block).is_err() {
                self.rotten.push((key, block));
            }
            return Progress::Bytes(block.bytes as usize);
        }
        let directory = Directory::read(group, file, self.file_bytes, &mut |at, into| {
            storage.read(group, file, at, into).map_err(|failure| failure.to_string())
        });
        let is_frail = !directory.is_ok_and(|directory| !directory.is_frail);
        let rotten = std::mem::take(&mut self.rotten);
        let has_bad_sector = files.reader.met_bad_sector;
        Progress::Done(Done::Checked(FoundDamage { file, rotten, is_frail, has_bad_sector }))
    }
}
