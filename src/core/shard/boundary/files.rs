//! A backup's questions about the files of a group. The core only passes them on.

use std::collections::BTreeMap;

use hutong_protocol::model::ids::{DenseId, SegmentId};

/// A file of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupFile {
    Checkpoint,
    Segment(SegmentId),
    Dense(DenseId),
}

/// The inode, size and modification time of a file. They show if a file was changed or replaced.
pub type FileIdentity = [u64; 3];

/// The files of a group.
pub type Listing = BTreeMap<GroupFile, FileIdentity>;

/// A question about the files of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileQuestion {
    /// Asks for a [`Listing`].
    List,
    /// Asks for bytes of a file. The answer has the file's identity and then the bytes, as far as
    /// the file has them. It is empty if the file doesn't exist.
    Read { file: GroupFile, at: u64, bytes: u32 },
}
