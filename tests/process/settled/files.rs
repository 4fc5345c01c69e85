//! Looks at the files of a node's first group, and damages them as a bad disk would.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use super::PATIENCE;
use crate::broker::Broker;
use crate::disk::{numbered_files, segments};
use crate::waiting::wait_until;
use hutong_core::dense::{Block, Directory};
use hutong_protocol::model::ids::{CATALOG_GROUP, DenseId};

const PAGE: u64 = 4096;

/// The numbers of the files whose names begin and end like this, in order.
pub fn numbers(node: &Broker, begin: &str, end: &str) -> Vec<u32> {
    numbered_files(&node.data_dir(), 0, begin, end)
}

/// The numbers of the dense files.
pub fn dense(node: &Broker) -> Vec<u32> {
    numbers(node, "dense-", ".records")
}

/// The number of the oldest segment.
pub fn first_segment(node: &Broker) -> u32 {
    segments(&node.data_dir(), 0).first().copied().unwrap_or(0)
}

/// Waits until this many segments are gone. Their records are only in dense files then.
pub fn wait_until_trimmed(node: &Broker, segments: u32) {
    wait_until("the journal is trimmed", PATIENCE, || first_segment(node) >= segments);
}

/// The disk space of the files whose names begin like this.
pub fn space(node: &Broker, begin: &str) -> u64 {
    let files = fs::read_dir(node.data_dir().join("group-0")).unwrap().map(Result::unwrap);
    let named = files.filter(|it| it.file_name().to_string_lossy().starts_with(begin));
    named.filter_map(|it| it.metadata().ok()).map(|it| it.blocks() * 512).sum()
}

/// What happens to a dense file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    Batch,
    /// The base offset of a batch, which the batch's own checksum doesn't cover.
    BaseOffset,
    Seal,
    Directory(u64),
    Footer(u64),
    Directories,
    Footers,
    CutShort,
    Lost,
}

impl Harm {
    /// A change in each part of a file, and the loss of one.
    pub const ALL: [Harm; 11] = [
        Harm::Batch,
        Harm::BaseOffset,
        Harm::Seal,
        Harm::Directory(0),
        Harm::Directory(1),
        Harm::Footer(0),
        Harm::Footer(1),
        Harm::Directories,
        Harm::Footers,
        Harm::CutShort,
        Harm::Lost,
    ];
}

/// A dense file as it was before it was harmed.
pub struct DenseFile {
    pub path: PathBuf,
    pub directory: Directory,
    content: Vec<u8>,
}

impl DenseFile {
    /// The file with the first records of a node that has one topic.
    pub fn oldest(node: &Broker) -> DenseFile {
        let mut files = dense(node).into_iter().rev().map(|number| DenseFile::read(node, number));
        files.find(|file| file.block(0).first.0 == 0).expect("offset 0 is settled")
    }

    fn read(node: &Broker, number: u32) -> DenseFile {
        let path = node.data_dir().join(format!("group-0/dense-{number:020}.records"));
        let content = fs::read(&path).unwrap();
        let mut read = |at, into: &mut [u8]| {
            into.copy_from_slice(&content[at as usize..][..into.len()]);
            Ok(())
        };
        let bytes = content.len() as u64;
        let directory = Directory::read(CATALOG_GROUP, DenseId(number), bytes, &mut read).unwrap();
        DenseFile { path, directory, content }
    }

    fn block(&self, number: usize) -> Block {
        self.directory.blocks[number].1
    }

    /// The bytes of a block's batches. In a kept segment, those of its first run.
    fn batches(&self, block: &Block) -> Range<u64> {
        let words = self.content[block.first_byte() as usize..].as_chunks().0;
        let [at, bytes] = match block.is_scattered() {
            true => [0, 1].map(|nth| u64::from(u32::from_le_bytes(words[nth]))),
            false => [block.at, block.bytes.into()],
        };
        at..at + bytes
    }

    /// Harms the file. Returns the offsets that it loses.
    pub fn harm(&self, harm: Harm) -> Range<i64> {
        let blocks = self.directory.blocks.len();
        let bytes = self.directory.file_bytes;
        let block = self.block(blocks / 2);
        let last = self.block(blocks - 1);
        let directories = last.extent().0 + last.extent().1 as u64;
        let footers = bytes - 2 * PAGE;
        let directory = |copy| directories + copy * (footers - directories) / 2 + 14;
        let footer = |copy| footers + copy * PAGE + 25;
        let flip = |at| self.flip(at);
        let batches = self.batches(&block);
        match harm {
            Harm::Batch => flip(batches.start.midpoint(batches.end)),
            Harm::BaseOffset => flip(batches.start + 7),
            Harm::Seal => flip(block.extent().0 + block.stored().end as u64),
            Harm::Directory(copy) => flip(directory(copy)),
            Harm::Footer(copy) => flip(footer(copy)),
            Harm::Directories => (0..2).map(directory).for_each(flip),
            Harm::Footers => (0..2).map(footer).for_each(flip),
            Harm::CutShort => self.open().set_len(batches.start).unwrap(),
            Harm::Lost => fs::remove_file(&self.path).unwrap(),
        }
        match harm {
            Harm::Batch | Harm::BaseOffset | Harm::Seal => block.first.0..block.next.0,
            Harm::Directory(_) | Harm::Footer(_) => 0..0,
            _ => self.block(0).first.0..last.next.0,
        }
    }

    /// Damages the block with this offset.
    pub fn rot_at(&self, offset: i64) {
        let (_, block) = self.directory.blocks.iter().find(|it| offset < it.1.next.0).unwrap();
        self.flip(self.batches(block).start + 1000);
    }

    fn flip(&self, at: u64) {
        self.open().write_all_at(&[self.content[at as usize] ^ 1], at).unwrap();
    }

    fn open(&self) -> File {
        File::options().write(true).open(&self.path).unwrap()
    }

    /// Removes the files in which the node has saved some of these offsets, so that all blocks of
    /// this file count again.
    pub fn remove_saved(&self, node: &Broker, offsets: &Range<i64>) {
        for number in dense(node).into_iter().filter(|number| *number > self.directory.file.0) {
            let other = DenseFile::read(node, number);
            if offsets.contains(&other.block(0).first.0) {
                fs::remove_file(other.path).unwrap();
            }
        }
    }

    /// Puts the file back as it was.
    pub fn restore(&self) {
        fs::write(&self.path, &self.content).unwrap();
    }
}
