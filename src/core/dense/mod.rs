//! Dense files, in which records stay after they have left the journal.
//!
//! A dense file has *blocks*: batches of one partition, as they were in the journal. A block never
//! changes. *Jobs* make new files from the journal, from other files, or from blocks of another
//! node. The *manifest* of a group says which block has an offset. As in a log-structured merge
//! tree, newer files replace the blocks of older ones, and files are merged in the background.
//!
//! A busy journal's records aren't copied. Their segment is *kept*: lists of its blocks and a
//! directory are appended to it, and it is a dense file from then on. Its blocks are *scattered*,
//! since their runs stay where the journal has written them.
//!
//! Each block covers a range of offsets, and has all records of it that still exist. So a gap
//! within a block comes from compaction, and a gap between blocks is a loss.
//!
//! - `block`, `format`: the bytes on disk
//! - `cleaned`: how far a partition is compacted, and since when
//! - `manifest`: the files of a group, and which block has an offset
//! - `storage`: the trait by which jobs reach files
//! - `reader`, `writer`: read and write blocks for jobs
//! - `cached`: the entries and blocks that a job takes from the journal cache
//! - `outline`: the runs of each segment, noted while its entries are applied
//! - `gather`: reads and checks scattered blocks
//! - `repair`: puts a damaged block together from the intact batches of two nodes
//! - `jobs/walk`, `jobs/settler`: read the journal for a job, and track each partition's progress
//! - `jobs/keep`: makes a dense file of a segment, without a copy
//! - `dead_extents`, `jobs/erase`: erase the records of compacted topics in a kept segment
//! - `jobs/settle`: copies a range of the journal into files, sorted by partition
//! - `jobs/rewrite`, `jobs/key_map`, `jobs/outcomes`: merge and compact files. Compaction also
//!   drops the records of aborted transactions
//! - `jobs/pack`: makes a file in memory, for a bucket
//! - `jobs/copy`, `jobs/check`: copy blocks between nodes, and search a file for damage

pub mod block;
pub(crate) mod cached;
pub mod cleaned;
pub mod dead_extents;
pub mod format;
pub mod gather;
pub mod jobs;
pub mod manifest;
pub mod outline;
mod reader;
mod repair;
pub mod storage;
pub mod writer;

pub use block::Block;
pub use cleaned::Cleaned;
pub use format::{Class, Directory};
pub use jobs::{DenseJob, JobSlot, Report};
pub use manifest::Manifest;
pub use storage::Storage;

#[cfg(test)]
mod tests;
