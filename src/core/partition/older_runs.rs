//! The runs of a partition that lie in the older entries of the journal cache.
//!
//! This list only saves reads from the disk. The rest of the index doesn't depend on it, and no
//! checkpoint has it. So checkpoints and other maintenance don't get slower when the cache is
//! large.

use std::collections::VecDeque;

use hutong_protocol::model::position::{Offset, Position};

/// The place of a run's batches in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CachedRun {
    pub last_offset: Offset,
    /// The journal position of the run's first byte.
    pub position: Position,
    pub bytes: u32,
}

/// Consecutive runs of a partition, oldest first. The list may begin with runs that have just left
/// the cache.
#[derive(Clone, Debug, Default)]
pub(super) struct OlderRuns {
    /// The list has all of the partition's records from this offset to its last run.
    first: Offset,
    runs: VecDeque<CachedRun>,
}

impl OlderRuns {
    /// Adds the run that follows the others. It begins at `base_offset`.
    #[inline]
    pub fn push(&mut self, base_offset: Offset, run: CachedRun) {
        if self.runs.is_empty() {
            self.first = base_offset;
        }
        self.runs.push_back(run);
    }

    /// Forgets the runs before this position.
    #[inline]
    pub fn evict_before(&mut self, start: Position) {
        if self.runs.front().is_none_or(|run| run.position >= start) {
            return;
        }
        let count = self.runs.partition_point(|run| run.position < start);
        self.first = Offset(self.runs[count - 1].last_offset.0 + 1);
        self.runs.drain(..count);
        if self.runs.capacity() > 4 * self.runs.len() {
            self.runs.shrink_to(2 * self.runs.len());
        }
    }

    /// The first offset that the list has, unless it is empty.
    pub fn first(&self) -> Option<Offset> {
        (!self.runs.is_empty()).then_some(self.first)
    }

    /// The first run for which `is_before` is false. It must be true for all runs before that.
    pub fn first_behind(&self, is_before: impl Fn(&CachedRun) -> bool) -> Option<CachedRun> {
        let first = self.runs.front().filter(|run| !is_before(run));
        first.or_else(|| self.runs.get(self.runs.partition_point(is_before))).copied()
    }

    /// The runs with records from this offset on.
    pub fn from(&self, offset: Offset) -> impl Iterator<Item = CachedRun> {
        self.runs.range(self.runs.partition_point(|run| run.last_offset < offset)..).copied()
    }
}
