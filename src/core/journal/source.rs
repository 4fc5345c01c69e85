//! How recovery and the offline tools read journal files.

use std::collections::BTreeMap;

use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};

/// The journal files of a data directory, as they were before anything was started.
pub trait SegmentSource {
    /// Fills `into` from byte `at` of the segment's file. Bytes past the file's end read as zeros.
    ///
    /// # Errors
    /// The system's error message.
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String>;

    /// Reads one disk block of a segment after a larger read has failed. Returns false if it has a
    /// bad sector.
    ///
    /// # Errors
    /// Any other failure, which says nothing about the bytes on the disk.
    fn read_block(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<bool, String> {
        self.read(group, segment, at, into).map(|()| true)
    }

    /// Fills `into` from byte `at` of a dense file. Both are multiples of 4096.
    ///
    /// # Errors
    /// The system's error message.
    fn read_dense(
        &mut self,
        _group: RaftGroupId,
        _file: DenseId,
        _at: u64,
        _into: &mut [u8],
    ) -> Result<(), String> {
        Err("only the journal can be read here".into())
    }

    /// How many bytes to read at a time when there is much to read. It must be whole blocks. By
    /// default it is enough for a disk to read at full speed, with several parts at a time.
    fn window_bytes(&self) -> u64 {
        8 << 20
    }
}

/// The files of one group, as found on disk.
#[derive(Clone, Debug)]
pub struct GroupFiles {
    pub group: RaftGroupId,
    /// The segment files, in ascending order. There may be gaps, which recovery judges.
    pub segments: Vec<SegmentId>,
    /// The allocated size of each segment that is only partly allocated.
    pub parts: BTreeMap<SegmentId, u64>,
    /// The dense files with their lengths, in ascending order.
    pub dense: Vec<(DenseId, u64)>,
    /// The content of the vote file. Empty for a new group.
    pub vote: Vec<u8>,
    /// The copy of the vote that lies outside the group's folder. Empty if there is none.
    pub vote_copy: Vec<u8>,
    /// The content of the checkpoint file, if there is one.
    pub checkpoint: Option<Vec<u8>>,
    /// Set if the journal is damaged, and the other nodes have already deleted the entries that
    /// could repair it. Then the whole journal is ignored, and the group waits for a snapshot. This
    /// isn't found on disk, but decided before the shard is opened.
    pub wants_snapshot: bool,
}

impl GroupFiles {
    /// The files of a group that doesn't exist yet.
    pub fn new(group: RaftGroupId) -> GroupFiles {
        GroupFiles {
            group,
            segments: Vec::new(),
            parts: BTreeMap::new(),
            dense: Vec::new(),
            vote: Vec::new(),
            vote_copy: Vec::new(),
            checkpoint: None,
            wants_snapshot: false,
        }
    }
}

/// The journal files of a group that was just made: there is nothing to read.
pub(crate) struct NothingWritten;

impl SegmentSource for NothingWritten {
    fn read(
        &mut self,
        group: RaftGroupId,
        _: SegmentId,
        _: u64,
        _: &mut [u8],
    ) -> Result<(), String> {
        Err(format!("group {group} was just made"))
    }
}
