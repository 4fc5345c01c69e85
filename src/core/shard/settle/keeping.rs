//! Decides whether the oldest segment is kept or copied, and which blocks of kept segments are
//! copied later.
//!
//! A copy costs a read and a write, so it must pay: it saves padding, or makes reads cheaper.

use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::dense::jobs::Task;
use crate::dense::jobs::keep::{Compacted, Keep};
use crate::dense::jobs::settle::Stretch;
use crate::dense::jobs::settler::Settler;
use crate::dense::manifest::File;
use crate::dense::outline::{Outline, Run};
use crate::dense::remains::Erasure;
use crate::dense::{Block, Class};
use crate::shard::boundary::output::LogLevel;
use crate::shard::log::erasures::ERASING_FROM;
use crate::shard::settle::bucket::leaves_soon;
use crate::shard::settle::{COMPLAINT_PAUSE, Settle, settings};
use hutong_protocol::limits::{
    DENSE_BLOCK_BYTES, KEPT_SMALL_BLOCKS_MAX, SMALL_BLOCK_BYTES, SMALL_RUN_BYTES,
};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, SegmentId};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;

/// The cluster level from which on segments are kept.
const KEEPING_FROM: FeatureLevel = FeatureLevel(3);
/// Once copies have fallen far behind, no segment is copied for this long.
const NO_COPIES_FOR: Duration = Duration::from_secs(60);
/// A copy that a deadline had to hurry is followed by a pause of this many times its duration.
const HURRIED_PAUSE_TIMES: u32 = 20;
/// Copies out of kept segments give way to deadlines for at most this long.
const GIVING_WAY_MAX: Duration = Duration::from_secs(600);

/// The state of a group's choice.
#[derive(Debug, Default)]
pub(crate) struct Keeping {
    no_copies_until: Time,
    /// The end of the last segment that couldn't be kept.
    refused: Position,
    next_complaint: Time,
    /// When the running copy out of a kept segment began, and when the next one may.
    pub thinning_since: Option<Time>,
    next_thinning: Time,
}

impl Keeping {
    /// The journal is so long that the disk's spare time isn't enough for copies.
    pub(crate) fn fell_behind(&mut self, now: Time) {
        self.no_copies_until = now + NO_COPIES_FOR;
    }

    /// A deadline hurries the job in its way. That must not get all copies done at full speed.
    pub(crate) fn on_deadline(&mut self, now: Time) {
        if let Some(since) = self.thinning_since.take() {
            self.next_thinning = now + GIVING_WAY_MAX.min(HURRIED_PAUSE_TIMES * now.since(since));
        }
    }
}

impl Settle<'_> {
    /// Begins to keep the segment that ends the stretch, unless it should be copied. Then the
    /// settlers are returned.
    pub(super) fn keep(
        &mut self,
        stretch: Stretch,
        settlers: Vec<Settler>,
        is_urgent: bool,
    ) -> Option<Vec<Settler>> {
        // On a full disk, a copy gives back the padding and all that was deleted. In a kept
        // segment, a damaged entry would spoil the whole blocks to which it belongs.
        let start = Position(stretch.until.0 - stretch.segment_bytes);
        if self.catalog.level() < KEEPING_FROM
            || self.is_disk_full()
            || self.repairs.knows_damage(self.group.log.id, start..stretch.until)
            || stretch.until == self.plan.keeping.refused
        {
            return Some(settlers);
        }
        let segment = SegmentId(stretch.until.0 / stretch.segment_bytes - 1);
        let settled = &mut self.group.log.settled;
        // A deadline would hurry the copy. The small runs of a kept segment wait for spare time.
        let runs = settled.outlines.runs(segment).filter(|_| settled.erasures.has_deadline());
        let all_bytes = runs.map(|runs| runs.iter().map(|run| u64::from(run.bytes)).sum());
        let outline = settled.outlines.take(segment);
        let is_dense = match &outline {
            Some(Outline { runs, large_bytes, .. }) => {
                let leaving = || runs.as_deref().map_or(0, |it| self.small_bytes_for_packs(it));
                2 * all_bytes.unwrap_or_else(|| large_bytes + leaving()) >= stretch.segment_bytes
            }
            None => self.is_mostly_records(stretch),
        };
        let has_time = self.now.time >= self.plan.keeping.no_copies_until;
        // A segment that was closed early says nothing about the load.
        if is_dense || stretch.until > self.plan.passes.erased {
            self.group.log.settled.erasures.is_busy = is_dense && has_time;
        }
        if !is_dense && has_time {
            return Some(settlers);
        }
        let copied = if has_time { Erasure::InSpareTime } else { Erasure::ByDeadline };
        self.begin_keeping(stretch, settlers, outline.and_then(|it| it.runs), copied, is_urgent);
        None
    }

    /// The size of the small runs that need no copy, since they soon go to the bucket. A pack reads
    /// the runs between its own, too. So a copy pays if many partitions lie between each other.
    fn small_bytes_for_packs(&self, runs: &[Run]) -> u64 {
        if self.owner().is_none() {
            return 0;
        }
        let (mut small, sizes) = (FxHashMap::<_, usize>::default(), self.config.memory.packs);
        for run in runs.iter().filter(|run| (run.bytes as usize) < SMALL_RUN_BYTES) {
            *small.entry(run.key).or_default() += run.bytes as usize;
        }
        small.retain(|key, _| leaves_soon(self.catalog, *key));
        let first_blocks = small.values().map(|it| DENSE_BLOCK_BYTES.min(*it).max(sizes.block));
        let pays = first_blocks.sum::<usize>() <= 2 * sizes.pack_max();
        if pays { small.values().sum::<usize>() as u64 } else { 0 }
    }

    /// Begins to copy partitions with a deadline out of the first segment of the stretch, without
    /// a read of their neighbours. The settlers are returned if the journal must be read instead.
    pub(super) fn pick_out(
        &mut self,
        stretch: Stretch,
        mut settlers: Vec<Settler>,
        is_urgent: bool,
    ) -> Option<Vec<Settler>> {
        let (settled, segment) = (&self.group.log.settled, stretch.from.0 / stretch.segment_bytes);
        let until = Position((segment + 1) * stretch.segment_bytes);
        let may_pick = settled.erasures.has_deadline()
            && settlers.iter().all(|it| settled.erasures.part_of(it.key) == Erasure::ByDeadline)
            && until < stretch.until
            && until != self.plan.keeping.refused;
        let Some(runs) = settled.outlines.runs(SegmentId(segment)).filter(|_| may_pick) else {
            return Some(settlers);
        };
        // No run stays, so the job leaves the segment as it is.
        let runs = runs.iter().filter(|it| settled.erasures.part_of(it.key) == Erasure::ByDeadline);
        let (runs, stretch) = (runs.cloned().collect(), Stretch { until, ..stretch });
        settlers.retain(|settler| settler.from < until);
        self.plan.passes.stretch = Some(stretch);
        self.begin_keeping(stretch, settlers, Some(runs), Erasure::ByDeadline, is_urgent);
        None
    }

    fn begin_keeping(
        &mut self,
        stretch: Stretch,
        settlers: Vec<Settler>,
        runs: Option<Vec<Run>>,
        copied: Erasure,
        is_urgent: bool,
    ) {
        let settled = &mut self.group.log.settled;
        let mut partitions = settled.erasures.partitions.clone();
        // The catalog may lag behind this journal.
        let unknown = settlers.iter().filter(|it| settings(self.catalog, it.key).is_none());
        partitions.extend(unknown.map(|settler| (settler.key, Erasure::ByDeadline)));
        let may_copy = self.catalog.level() >= ERASING_FROM && !partitions.is_empty();
        let copied = may_copy.then(|| (copied, settled.manifest.next_file()));
        settled.is_keeping = true;
        let file = settled.manifest.next_file();
        let task = Keep::new(file, stretch, settlers, runs, Compacted { partitions, copied });
        let is_urgent = is_urgent || task.is_brief();
        self.run(Task::Keep(task), is_urgent);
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

    /// Begins to copy the blocks of a kept segment that are worth it. `is_late` says that a
    /// deadline waits, which would hurry the job.
    pub(super) fn thin_out(&mut self, is_late: bool) -> bool {
        let (now, next) = (self.now.time, self.plan.keeping.next_thinning);
        let gives_way = now < if is_late { next + GIVING_WAY_MAX } else { next };
        let file = self.kept_to_thin_out().filter(|_| !gives_way || self.is_crowded());
        let (catalog, may_wait) = (self.catalog, self.owner().is_some() && !self.is_crowded());
        let is_wanted = |key, block: &Block, file: &File| {
            let leaves = may_wait && file.class == Class::Segment && leaves_soon(catalog, key);
            !leaves && is_worth_a_copy(block, file)
        };
        let has_begun = file.is_some_and(|file| self.copy_blocks(&[file], is_wanted, false));
        if has_begun {
            (self.plan.keeping.thinning_since, self.plan.keeping.next_thinning) = (Some(now), now);
        }
        has_begun
    }

    /// The oldest kept segment with blocks that should be copied.
    fn kept_to_thin_out(&self) -> Option<DenseId> {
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
fn is_worth_a_copy(block: &Block, file: &File) -> bool {
    block.has_small_runs()
        || file.class == Class::SegmentWithCompacted
        || (blocks_too_many(file) > 0 && u64::from(block.bytes) < SMALL_BLOCK_BYTES)
}
