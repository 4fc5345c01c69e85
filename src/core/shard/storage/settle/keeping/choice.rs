//! Decides whether the oldest segment is *kept*, which makes it a dense file as it is, or whether
//! its records are copied into new files.
//!
//! A copy costs a read and a write, so it must be worth that: it saves padding, or makes reads
//! cheaper.

use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::dense::Class;
use crate::dense::block::TINY_RUN_BYTES;
use crate::dense::dead_extents::Erasure;
use crate::dense::jobs::Task;
use crate::dense::jobs::keep::{Compacted, Keep};
use crate::dense::jobs::settle::Stretch;
use crate::dense::jobs::settler::Settler;
use crate::dense::outline::{Outline, Run};
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::LogLevel;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::Proposal;
use crate::shard::storage::settle::keeping::MustGo;
use crate::shard::storage::settle::pauses::WARNING_PAUSE;
use crate::shard::storage::settle::tiering::leaves_disk_soon;
use hutong_protocol::limits::{DENSE_BLOCK_BYTES, SMALL_BLOCK_BYTES, SMALL_RUN_BYTES};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::SegmentId;
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

/// Once settling has fallen far behind, segments are kept rather than copied for this long.
const NO_COPIES_FOR: Duration = Duration::from_secs(60);
/// A segment is kept as a dense file if records fill at least this many percent of it.
const DENSE_PERCENT: u64 = 50;
/// Like `DENSE_PERCENT`, for an idle journal. That has time for copies, and should waste little
/// space.
const IDLE_DENSE_PERCENT: u64 = 80;
/// Like `DENSE_PERCENT`, for a segment of small runs.
const FULL_PERCENT: u64 = 88;

/// The earlier events that affect whether a segment is kept as a dense file, or copied.
#[derive(Debug, Default)]
pub(super) struct KeepingHistory {
    no_copies_until: Time,
    /// The end of the last segment that couldn't be kept.
    refused_until: Position,
    /// Whether the file system has refused the last attempt to keep a segment.
    pub has_failed: bool,
    warnings: LogLimiter,
}

/// The decision to settle a journal segment from its list of runs, normally by keeping it as a
/// dense file.
pub(super) struct Keeping {
    pub stretch: Stretch,
    /// The runs of the segment, if they are known without reading it.
    runs: Option<Vec<Run>>,
    /// The records of compacted topics are copied out of the segment if their erasure is at least
    /// this pressing.
    copied_from: Erasure,
}

impl KeepingHistory {
    /// Stops copying for a while, since the journal is so long that the disk's idle time isn't
    /// enough for copies.
    pub fn on_far_behind(&mut self, now: Time) {
        self.no_copies_until = now + NO_COPIES_FOR;
    }

    /// Decides to keep the last segment of `stretch`, a part of the journal, as a dense file.
    /// Returns `None` if its records should be copied instead.
    pub fn keep(
        &self,
        context: &mut Context<'_>,
        stretch: Stretch,
        must_go: MustGo,
    ) -> Option<Keeping> {
        // In a kept segment, a damaged entry would spoil the whole blocks to which it belongs.
        let start = Position(stretch.until.0 - stretch.segment_bytes);
        if context.repairs.knows_damage(context.group.log.id, start..stretch.until)
            || stretch.until == self.refused_until
        {
            return None;
        }
        let segment = SegmentId(start.0 / stretch.segment_bytes);
        let is_idle = context.group.log.space.is_idle;
        let percent = if is_idle { IDLE_DENSE_PERCENT } else { DENSE_PERCENT };
        let settled = &mut context.group.log.settled;
        // If a topic has `max.compaction.lag.ms`, copying the segment would be urgent, while the
        // small runs of a kept segment can be copied in the disk's idle time. So in that case small
        // runs count in favour of keeping, too.
        let all_runs = settled.outlines.runs(segment).filter(|_| settled.erasures.has_deadline());
        let all_bytes = all_runs.map(|runs| runs.iter().map(|run| u64::from(run.bytes)).sum());
        let outline = settled.outlines.take(segment);
        let is_dense = match &outline {
            Some(Outline { runs, large_bytes, .. }) => {
                let leaving = || runs.as_deref().map_or(0, |runs| bytes_for_packs(context, runs));
                let bytes = all_bytes.unwrap_or_else(|| large_bytes + leaving());
                100 * bytes >= percent * stretch.segment_bytes
                    || runs.as_deref().is_some_and(|runs| is_full_of_passing_records(context, runs))
            }
            None => is_mostly_records(context, stretch, percent),
        };
        let has_time_to_copy = is_idle || context.now.time >= self.no_copies_until;
        // A segment that was closed early to erase old values may be mostly empty, so it doesn't
        // show that the journal is quiet.
        if is_dense || stretch.until > must_go.erased_until {
            context.group.log.settled.erasures.is_busy = is_dense && has_time_to_copy;
        }
        if !is_dense && has_time_to_copy {
            return None;
        }
        Some(Keeping {
            stretch,
            runs: outline.and_then(|outline| outline.runs),
            copied_from: if has_time_to_copy { Erasure::InSpareTime } else { Erasure::ByDeadline },
        })
    }

    /// Decides to read only the runs of some partitions from the first segment of `stretch`, to
    /// settle them ahead of the others. Returns `None` if that whole part of the journal must be
    /// read instead.
    pub fn pick_out(
        &self,
        context: &Context<'_>,
        stretch: Stretch,
        settlers: &[Settler],
    ) -> Option<Keeping> {
        let settled = &context.group.log.settled;
        let segment = SegmentId(stretch.from.0 / stretch.segment_bytes);
        let until = Position((segment.0 + 1) * stretch.segment_bytes);
        let has_deadline = |key| settled.erasures.part_of(key) == Erasure::ByDeadline;
        let may_pick = settled.erasures.has_deadline()
            && settlers.iter().all(|settler| has_deadline(settler.key))
            && until < stretch.until
            && until != self.refused_until;
        let runs = settled.outlines.runs(segment).filter(|_| may_pick)?;
        // The job is only given the runs that it copies out. With no run left to keep, it doesn't
        // turn the segment into a dense file.
        let runs = runs.iter().filter(|run| has_deadline(run.key)).cloned().collect();
        Some(Keeping {
            stretch: Stretch { until, ..stretch },
            runs: Some(runs),
            copied_from: Erasure::ByDeadline,
        })
    }

    /// The segment that ends at `until` couldn't be kept, and must be copied after all.
    pub fn on_unkept(
        &mut self,
        context: &mut Context<'_>,
        until: Position,
        failure: Option<IoFailure>,
    ) {
        self.refused_until = until;
        self.has_failed = failure.is_some();
        if let Some(failure) = failure
            && self.warnings.allows(context.now.time, WARNING_PAUSE)
        {
            let line = format!(
                "a segment can't be kept, so its records are copied: {failure}. If this line \
                 repeats, choose a file system that has hard links"
            );
            context.log(LogLevel::Warn, &line);
        }
    }
}

impl Keeping {
    /// Proposes the job that settles the segment's records for the partitions in `settlers`.
    pub fn propose(
        self,
        context: &mut Context<'_>,
        mut settlers: Vec<Settler>,
        is_urgent: bool,
    ) -> Proposal {
        settlers.retain(|settler| settler.from < self.stretch.until);
        let mut partitions = context.group.log.settled.erasures.partitions.clone();
        // The catalog may lag behind this journal. So a partition that it doesn't know yet is
        // treated as if it had `max.compaction.lag.ms`.
        let unknown =
            settlers.iter().filter(|settler| context.storage_settings(settler.key).is_none());
        partitions.extend(unknown.map(|settler| (settler.key, Erasure::ByDeadline)));
        let may_copy = !partitions.is_empty();
        let settled = &mut context.group.log.settled;
        let copied = may_copy.then(|| (self.copied_from, settled.manifest.next_file()));
        settled.is_keeping = true;
        let file = settled.manifest.next_file();
        let compacted = Compacted { partitions, copied };
        let task = Keep::new(file, self.stretch, settlers, self.runs, compacted);
        let is_urgent = is_urgent || task.is_brief();
        Proposal::start(Task::Keep(task), is_urgent)
    }
}

/// Whether a segment is kept although its runs are small, because it is nearly full and mostly has
/// records with a short retention. With so little padding, a copy would only help consumers that
/// come back later for a few of the partitions. That is worth a second write of every record only
/// if the records stay for long.
fn is_full_of_passing_records(context: &Context<'_>, runs: &[Run]) -> bool {
    let segment_bytes = context.config.segment_bytes;
    let bytes: u64 = runs.iter().map(|run| u64::from(run.bytes)).sum();
    if 100 * bytes < FULL_PERCENT * segment_bytes || bytes < (runs.len() * TINY_RUN_BYTES) as u64 {
        return false;
    }
    let mut by_partition = FxHashMap::<_, u64>::default();
    for run in runs {
        *by_partition.entry(run.key).or_default() += u64::from(run.bytes);
    }
    // Partitions with few bytes don't count, since their small blocks would be copied out later
    // anyway.
    by_partition.retain(|key, bytes| {
        *bytes >= SMALL_BLOCK_BYTES && context.class_of(*key) == Class::Passing
    });
    100 * by_partition.values().sum::<u64>() >= DENSE_PERCENT * segment_bytes
}

/// The size of the small runs that need no copy, since they soon go to the bucket. But making a
/// pack also reads the runs between those that it takes. So if the runs of many partitions
/// alternate, a copy is worth it, and the result is 0.
fn bytes_for_packs(context: &Context<'_>, runs: &[Run]) -> u64 {
    if context.bucket_owner().is_none() {
        return 0;
    }
    let mut small_bytes = FxHashMap::<_, usize>::default();
    for run in runs.iter().filter(|run| (run.bytes as usize) < SMALL_RUN_BYTES) {
        *small_bytes.entry(run.key).or_default() += run.bytes as usize;
    }
    small_bytes.retain(|key, _| leaves_disk_soon(context, *key));
    let sizes = context.config.memory.packs;
    let first_blocks =
        small_bytes.values().map(|bytes| DENSE_BLOCK_BYTES.min(*bytes).max(sizes.block));
    let fit_in_two_packs = first_blocks.sum::<usize>() <= 2 * sizes.pack_max();
    if fit_in_two_packs { small_bytes.values().sum::<usize>() as u64 } else { 0 }
}

/// Whether records fill at least `percent` of the journal. That is the estimate for a segment whose
/// runs aren't known, since it was written before the node started.
fn is_mostly_records(context: &Context<'_>, stretch: Stretch, percent: u64) -> bool {
    let partitions = context.group.log.partitions.iter();
    let record_bytes: u64 = partitions.map(|each| each.journal_bytes_from(Offset(0))).sum();
    100 * record_bytes >= percent * (stretch.limit.0 - stretch.from.0)
}
