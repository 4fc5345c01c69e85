//! Reads the files of a stopped node, and shows on a terminal how much of them it has read.

use super::stopped::Stopped;
use crate::progress::{ProgressLine, part_of};
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_node::disk::segment_source::DirSource;
use hutong_protocol::model::ids::{DenseId, RaftGroupId, SegmentId};

/// A reader of a stopped node's files that counts the bytes it reads, and shows the progress.
pub struct Watched {
    source: DirSource,
    progress: ProgressLine,
    read: u64,
    all: u64,
}

impl Watched {
    /// A reader whose progress is complete when all files of these groups have been read.
    pub fn new(stopped: &Stopped, groups: &[GroupFiles]) -> Watched {
        let segments: u64 = groups.iter().map(|files| files.segments.len() as u64).sum();
        let dense: u64 = groups.iter().flat_map(|files| &files.dense).map(|(_, bytes)| bytes).sum();
        let all = segments * stopped.dir.facts().segment_bytes + dense;
        Watched { source: stopped.source(), progress: ProgressLine::new(), read: 0, all }
    }

    fn count(&mut self, bytes: usize) {
        self.read += bytes as u64;
        self.progress.show(|| format!("checked {}", part_of(self.read.min(self.all), self.all)));
    }
}

impl SegmentSource for Watched {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.count(into.len());
        self.source.read(group, segment, at, into)
    }

    fn read_block(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<bool, String> {
        self.source.read_block(group, segment, at, into)
    }

    fn read_dense(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.count(into.len());
        self.source.read_dense(group, file, at, into)
    }

    fn window_bytes(&self) -> u64 {
        self.source.window_bytes()
    }
}
