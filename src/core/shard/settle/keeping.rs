//! Decides whether the oldest segment is kept or copied, and which blocks of kept segments are
//! copied later.
//!
//! A copy costs a read and a write, so it must pay: it saves padding, or makes reads cheaper.

use std::time::Duration;

use crate::dense::jobs::Task;
use crate::dense::jobs::keep::Keep;
use crate::dense::jobs::settle::{Settler, Stretch};
use crate::dense::manifest::File;
use crate::dense::{Block, Class};
use crate::journal::page::Page;
use crate::shard::boundary::output::LogLevel;
use crate::shard::settle::{COMPLAINT_PAUSE, Settle, settings};
use hutong_protocol::limits::{KEPT_SMALL_BLOCKS_MAX, SMALL_BLOCK_BYTES};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, SegmentId};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;

/// The cluster level from which on segments are kept.
const KEEPING_FROM: FeatureLevel = FeatureLevel(3);
/// Once copies have fallen far behind, no segment is copied for this long.
const NO_COPIES_FOR: Duration = Duration::from_secs(60);

/// The state of a group's choice.
#[derive(Debug, Default)]
pub(crate) struct Keeping {
    no_copies_until: Time,
    /// The end of the last segment that couldn't be kept.
    refused: Position,
    next_complaint: Time,
}

impl Keeping {
    /// The journal is so long that the disk's spare time isn't enough for copies.
    pub(crate) fn fell_behind(&mut self, now: Time) {
        self.no_copies_until = now + NO_COPIES_FOR;
    }
}

impl<P: Page> Settle<'_, P> {
    /// Begins to keep the segment that ends the stretch, unless it should be copied. Then the
    /// settlers are returned.
    pub(super) fn keep(
        &mut self,
        stretch: Stretch,
        settlers: Vec<Settler>,
        is_urgent: bool,
    ) -> Option<Vec<Settler>> {
        // On a full disk, a copy gives back the padding and all that was deleted.
        if self.catalog.level() < KEEPING_FROM
            || self.is_disk_full()
            || stretch.until == self.plan.keeping.refused
        {
            return Some(settlers);
        }
        let segment = SegmentId(stretch.until.0 / stretch.segment_bytes - 1);
        let outline = self.group.log.settled.outlines.take(segment);
        let is_dense = match &outline {
            Some(outline) => 2 * outline.large_bytes >= stretch.segment_bytes,
            None => self.is_mostly_records(stretch),
        };
        if !is_dense && self.now.time >= self.plan.keeping.no_copies_until {
            return Some(settlers);
        }
        let compacted = self.group.log.partitions.iter().filter_map(|partition| {
            let rules = settings(self.catalog, partition.key)?.compaction?;
            Some((partition.key, rules.max_lag_ms < i64::MAX))
        });
        let (compacted, runs) = (compacted.collect(), outline.and_then(|it| it.runs));
        let settled = &mut self.group.log.settled;
        settled.is_keeping = true;
        let (group, file) = (self.group.log.id, settled.manifest.next_file());
        let task = Keep::new(group, file, stretch, settlers, runs, compacted);
        let is_urgent = is_urgent || task.is_brief();
        self.run(Task::Keep(task), is_urgent);
        None
    }

    /// A guess for the segments from before the start, by the journal as a whole.
    fn is_mostly_records(&self, stretch: Stretch) -> bool {
        let records = self.group.log.partitions.iter().map(|it| it.journal_bytes_from(Offset(0)));
        2 * records.sum::<u64>() >= stretch.limit.0 - stretch.from.0
    }

    /// The segment that ends here must be copied after all.
    pub(super) fn on_unkept(&mut self, until: Position, failure: Option<IoFailure>) {
        let keeping = &mut self.plan.keeping;
        keeping.refused = until;
        if let Some(failure) = failure.filter(|_| self.now.time >= keeping.next_complaint) {
            keeping.next_complaint = self.now.time + COMPLAINT_PAUSE;
            let line = format!(
                "a segment can't be kept, so its records are copied: {failure}. If this line \
                 repeats, choose a file system that has hard links"
            );
            self.log(LogLevel::Warn, &line);
        }
    }

    /// The oldest kept segment with blocks that should be copied.
    pub(super) fn kept_to_thin_out(&self) -> Option<DenseId> {
        let mut files = self.group.log.settled.manifest.files().iter();
        let found = files.find(|(_, file)| {
            let is_due = file.small_run_bytes > 0
                || file.class == Class::SegmentWithCompacted
                || blocks_too_many(file) > 0;
            is_due
                && file.flaws.is_empty()
                && self.plan.merges.has_room(file.live_bytes, self.now.time)
        });
        found.map(|(id, _)| *id).filter(|_| !self.is_disk_full())
    }

    /// Whether the small blocks of kept segments take too much memory to wait for spare time.
    pub(super) fn is_crowded(&self) -> bool {
        let blocks: u64 =
            self.group.log.settled.manifest.files().values().map(blocks_too_many).sum();
        blocks > KEPT_SMALL_BLOCKS_MAX / self.group_count as u64
    }
}

/// How many more blocks a kept segment has than its bytes are worth.
fn blocks_too_many(file: &File) -> u64 {
    let too_many = file.live_blocks.saturating_sub(file.live_bytes / SMALL_BLOCK_BYTES);
    if file.class.is_kept() { too_many } else { 0 }
}

/// Whether a block should be copied out of a kept segment that may stay otherwise.
pub(super) fn is_worth_a_copy(block: &Block, file: &File) -> bool {
    block.has_small_runs()
        || file.class == Class::SegmentWithCompacted
        || (blocks_too_many(file) > 0 && u64::from(block.bytes) < SMALL_BLOCK_BYTES)
}
