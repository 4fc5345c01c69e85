//! Dense files, in which records stay after they have left the journal.
//!
//! A dense file has *blocks*: batches of one partition, as they were in the journal. A file never
//! changes. *Jobs* make new files from the journal, from other files, or from blocks of another
//! node. The *shelf* of a group says which block has an offset.
//!
//! Each block covers a range of offsets, and has all records of it that still exist. So a gap
//! within a block comes from compaction, and a gap between blocks is a loss.

pub mod block;
pub mod cleaned;
pub mod format;
pub mod jobs;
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
