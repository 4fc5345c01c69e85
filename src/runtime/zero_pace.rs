//! Decides how fast a new segment is filled with zeros, and when to stop.
//!
//! Segments are only new while a journal grows. Zeros make small writes faster, but take disk time
//! themselves. So they go twice as fast as the small writes of the journals, and trickle otherwise.
//! They end as soon as a journal is about to need a segment. The only drawback is that the rest of
//! the new one is slower to write, once (`kernel-notes/007-*`).

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use crate::limits::SEGMENTS_AHEAD;
use crate::model::ids::{GroupId, SegmentId};
use crate::runtime::data_dir::segment_path;

/// The size of one write of zeros.
pub const ZERO_BLOCK_BYTES: usize = 256 << 10;
/// The longest pause between two blocks.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// A journal reports its progress after this many bytes. A write of this size is large: zeros
/// would cost more than it gains from them (`kernel-notes/001-*`).
const STRIDE_BYTES: u64 = 512 << 10;

/// A message from a journal's writer that it has come one stride further.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    group: GroupId,
    segment: SegmentId,
    end: u64,
    is_small: bool,
}

impl Progress {
    /// The message for a write of `bytes` bytes at byte `at`, if it completes a stride.
    pub fn of_write(group: GroupId, segment: SegmentId, at: u64, bytes: u64) -> Option<Progress> {
        let progress = Progress { group, segment, end: at + bytes, is_small: bytes < STRIDE_BYTES };
        (at / STRIDE_BYTES < progress.end / STRIDE_BYTES).then_some(progress)
    }
}

/// The pace of the zeros for all groups of a node.
pub struct ZeroPace {
    data_dir: PathBuf,
    segment_bytes: u64,
    progress: flume::Receiver<Progress>,
    /// The groups that were heard of, each with the segment whose successor it needs soon.
    filling: FxHashMap<GroupId, Option<SegmentId>>,
    /// How many bytes of zeros may be written without a pause.
    earned: u64,
    /// Whether the journal of the new segment can fill another one first.
    has_time: bool,
}

impl ZeroPace {
    /// Receives the messages of the writers.
    pub fn new(data_dir: &Path, segment_bytes: u64, progress: flume::Receiver<Progress>) -> Self {
        let (data_dir, filling) = (data_dir.to_path_buf(), FxHashMap::default());
        ZeroPace { data_dir, segment_bytes, progress, filling, earned: 0, has_time: false }
    }

    /// This segment is now being made. This is also called if it needs no zeros, so that the
    /// messages don't pile up.
    pub fn begin(&mut self, group: GroupId, segment: SegmentId) {
        self.listen();
        self.earned = 0;
        // A new journal may fill its first segments at once. One that wasn't heard of since the
        // start may be at the very end of its last one.
        self.has_time = segment.0 > SEGMENTS_AHEAD
            && self.filling.contains_key(&group)
            && segment_path(&self.data_dir, group, SegmentId(segment.0 - 1)).exists();
        self.filling.entry(group).or_default();
    }

    /// Waits until the next block is due. The last one took `took`. Returns false if any journal
    /// needs a segment, since the request for that one may be waiting behind this one.
    pub fn next_block(&mut self, took: Duration) -> bool {
        let until = Instant::now() + if self.has_time { PAUSE_MAX } else { took.min(PAUSE_MAX) };
        self.listen();
        while !self.is_any_needed() {
            if let Some(left) = self.earned.checked_sub(ZERO_BLOCK_BYTES as u64) {
                self.earned = left;
                return true;
            }
            match self.progress.recv_deadline(until) {
                Ok(progress) => self.hear(progress),
                Err(_) => return true,
            }
        }
        false
    }

    fn listen(&mut self) {
        while let Ok(progress) = self.progress.try_recv() {
            self.hear(progress);
        }
    }

    fn hear(&mut self, Progress { group, segment, end, is_small }: Progress) {
        self.earned += if is_small { 2 * STRIDE_BYTES } else { 0 };
        // A young journal only asks for its second segment near the middle of the first.
        let eighths = if segment == SegmentId(0) { 5 } else { 2 };
        self.filling.insert(group, (end >= self.segment_bytes / 8 * eighths).then_some(segment));
    }

    /// Whether a journal is well into its last segment.
    fn is_any_needed(&mut self) -> bool {
        self.filling.iter_mut().any(|(group, filling)| {
            let exists = |number| segment_path(&self.data_dir, *group, SegmentId(number)).exists();
            *filling = filling.filter(|segment| !exists(segment.0 + 1) && exists(segment.0));
            filling.is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::runtime::data_dir::group_dir;

    const GROUP: GroupId = GroupId(3);
    const BYTES: u64 = 32 << 20;

    #[test]
    fn zeros_end_while_any_journal_is_well_into_its_last_segment() {
        let dir = std::env::temp_dir().join(format!("hutong-zero-pace-{}", std::process::id()));
        fs::create_dir_all(group_dir(&dir, GROUP)).unwrap();
        let path = |number| segment_path(&dir, GROUP, SegmentId(number));
        let (writers, progress) = flume::unbounded();
        let mut pace = ZeroPace::new(&dir, BYTES, progress);
        pace.begin(GroupId(4), SegmentId(1));
        let mut goes_on_after = |segment, at| {
            let progress = Progress::of_write(GROUP, SegmentId(segment), at, STRIDE_BYTES);
            writers.send(progress.unwrap()).unwrap();
            pace.next_block(Duration::ZERO)
        };
        fs::write(path(6), []).unwrap();
        assert!(goes_on_after(6, BYTES / 8));
        assert!(!goes_on_after(6, BYTES / 4));
        fs::write(path(7), []).unwrap();
        assert!(goes_on_after(6, BYTES / 2));
        assert!(!goes_on_after(7, BYTES / 2));
        fs::remove_dir_all(&dir).unwrap();
        assert!(pace.next_block(Duration::ZERO), "a journal that is gone needs nothing");
    }

    #[test]
    fn small_writes_earn_twice_their_bytes_and_large_ones_nothing() {
        for (bytes, earned) in [(4096, 2 * BYTES), (256 << 10, 2 * BYTES), (STRIDE_BYTES, 0)] {
            let mut pace = ZeroPace::new(Path::new(""), BYTES, flume::unbounded().1);
            (0..BYTES / bytes)
                .filter_map(|nth| Progress::of_write(GROUP, SegmentId(0), nth * bytes, bytes))
                .for_each(|progress| pace.hear(progress));
            assert_eq!(pace.earned, earned, "{bytes}");
        }
    }
}
