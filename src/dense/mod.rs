//! Dense files, in which records stay after they have left the journal.
//!
//! A dense file has *blocks*: batches of one partition, as they were in the journal. A file never
//! changes. *Jobs* make new files from the journal, from other files, or from blocks of another
//! node. The *shelf* of a group says which block has an offset.
//!
//! A busy journal's records aren't copied. Their segment is *kept*: it gets lists of its blocks and
//! a directory at its end, and is a dense file from then on.
//!
//! Each block covers a range of offsets, and has all records of it that still exist. So a gap
//! within a block comes from compaction, and a gap between blocks is a loss.

pub mod block;
pub mod cleaned;
pub mod format;
pub mod gather;
pub mod jobs;
pub mod outline;
mod reader;
pub mod shelf;
pub mod storage;
mod writer;

pub use block::Block;
pub use cleaned::Cleaned;
pub use format::{Class, Directory};
pub use jobs::{Job, Lane, Report};
pub use shelf::Shelf;
pub use storage::Storage;

#[cfg(test)]
mod tests;
