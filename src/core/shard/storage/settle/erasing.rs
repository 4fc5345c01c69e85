//! Erases the values that compaction has removed from the disk.
//!
//! An old value may lie in a dense file that has live blocks of other partitions, in the journal,
//! and in recycled segment files. Dense files are always rewritten in the end. The journal and the
//! recycled segments are only erased for a topic with a *deadline* (`max.compaction.lag.ms`). Then
//! the leader closes its segment, each member settles and removes all segments up to that one, and
//! no segment is recycled.
//!
//! A move leaves values behind that no compaction reaches: in its source group, or in a cancelled
//! copy. If they have a deadline, they are erased in the same way, and at once
//! (`moves::MoveRecord::Erase`).
//!
//! The dead letters of a topic with a deadline are deleted by retention, and not by compaction.
//! They are erased in the same way once the log start has passed them.
//!
//! A kept segment has *dead extents* where records of compacted topics were copied out of it. It
//! isn't rewritten if its old values are only in those. The extents are erased in the disk's idle
//! time once the segment has left the journal, and at once after a round of compaction.
//!
//! Small dead extents get zeros and not holes, which would scatter the disk's free space.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use crate::dense::jobs::Task;
use crate::dense::jobs::erase::{Erase, Erased};
use crate::dense::{Class, Cleaned};
use crate::metadata::Compaction;
use crate::moves;
use crate::partition::Partition;
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::LogLevel;
use crate::shard::log::entry::ControlItem;
use crate::shard::storage::settle::compaction::tombstones::cleaned_ago;
use crate::shard::storage::settle::context::{Allowed, Context};
use crate::shard::storage::settle::job_slots::Proposal;
use crate::shard::storage::settle::pauses::{PAUSE, WARNING_PAUSE};
use hutong_protocol::limits::SEGMENTS_AHEAD;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

/// The shortest time between two erasures of a whole journal. Each uses up a new segment.
const PAUSE_MIN_MS: i64 = 30_000;
/// How soon a node checks again whether a segment can be closed, or whether a kept segment's hard
/// link in the journal is gone.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);
/// A segment stays for this long after it was closed, so that a follower which lags needs no
/// snapshot.
const GRACE: Duration = Duration::from_secs(2);

/// Plans the erasure of old values from one group's journal and kept segments.
#[derive(Debug, Default)]
pub(super) struct Eraser {
    /// `None` unless a partition with a deadline has records.
    journal: Option<JournalErasure>,
    closed: ClosedSegments,
    /// The segments before this position are to be settled and removed now.
    pub erased_until: Position,
    /// The earliest time for the next job that erases the dead extents of kept segments.
    next_job: Time,
    warnings: LogLimiter,
}

/// The progress of removing old values from a Raft group's journal. It is only tracked if the group
/// has a compacted partition with `max.compaction.lag.ms`.
#[derive(Debug, Default)]
struct JournalErasure {
    /// The segments before this journal position may be recycled files with old values, since they
    /// were made before `max.compaction.lag.ms` was set.
    recycled_until: Position,
    /// The last dense file that was made before `max.compaction.lag.ms` was set.
    last_old_file: Option<DenseId>,
    /// The journal must be trimmed up to this position, since it may have values that compaction
    /// has removed.
    until: Position,
    /// When it was last decided that the whole journal must be trimmed to get rid of old values.
    decided_at: Option<Time>,
    /// The sum of the compacted offsets of all partitions with a deadline, when `until` was last
    /// set. It detects progress: it changes with each round of compaction, and when dead letters
    /// expire.
    compacted_sum: i128,
    /// Before this position, the journal may still have records that were settled early, and so are
    /// in blocks as well. `None` stands for the journal's end.
    early_until: Option<Position>,
}

/// The segments before the journal position `until` are closed. They may be removed from
/// `grace_ends` on, which gives lagging followers time to copy them.
#[derive(Debug, Default)]
struct ClosedSegments {
    until: Position,
    grace_ends: Time,
}

impl JournalErasure {
    fn new(context: &Context<'_>) -> JournalErasure {
        let log = &context.group.log;
        let segment_bytes = context.config.segment_bytes;
        let prepared = log.journal.append_position().0 / segment_bytes + 1 + SEGMENTS_AHEAD;
        // A journal that still has its first segment has recycled none.
        let has_recycled = log.journal.start().0 >= segment_bytes;
        JournalErasure {
            recycled_until: Position(if has_recycled { prepared * segment_bytes } else { 0 }),
            last_old_file: log.settled.manifest.files().keys().next_back().copied(),
            ..JournalErasure::default()
        }
    }

    /// Decides how much of the `journal` must be trimmed after a round of compaction, to get rid of
    /// old values. Its records are settled up to the position `settled`. Returns false if the
    /// decision has to wait.
    fn decide(
        &mut self,
        journal: Range<Position>,
        settled: Position,
        lag_ms: i64,
        now: Time,
    ) -> bool {
        let waited_ms = self.decided_at.map(|at| now.since(at).as_millis() as i64);
        if self.early_until.is_some_and(|early| early.max(self.recycled_until) <= journal.start) {
            // The journal is so busy that ordinary trimming has already removed the records that
            // compaction has gone through.
            self.until = self.until.max(settled.clamp(journal.start, journal.end));
        } else if waited_ms.is_none_or(|ms| ms >= lag_ms.max(PAUSE_MIN_MS)) {
            self.until = self.recycled_until.max(journal.end);
            self.decided_at = Some(now);
        } else {
            // The whole journal was marked for removal less than `max.compaction.lag.ms` ago, which
            // covers all earlier tombstones. Later tombstones aren't due yet, so they can wait.
            return false;
        }
        true
    }
}

impl Eraser {
    /// Arranges for journal segments to be settled and removed, if they may have values that
    /// compaction has dropped. `last_job_until` is the position at which the last settle job was
    /// to end.
    pub fn erase_journal(&mut self, context: &mut Context<'_>, last_job_until: Position) {
        if context.allowed < Allowed::Compaction {
            return;
        }
        let compacted = self.compacted_until(context, last_job_until);
        let left =
            left_by_moves(context).filter(|(until, _)| context.group.log.journal.start() < *until);
        let Some((until, filler)) =
            compacted.into_iter().chain(left).max_by_key(|(until, _)| *until)
        else {
            return;
        };
        self.let_closed_segments_go(context, until);
        let log = &mut context.group.log;
        // No follower should have to make its next segment while the leader waits.
        log.journal.prepare_to_close();
        if log.applied().end <= until && log.is_serving() {
            log.settled.plan_by(context.now.time + RECHECK_PAUSE);
            if log.journal.append_position() <= until {
                context.group.close_segment(filler, context.now.time);
            }
        }
    }

    /// The end of the segments that may have values which compaction has dropped, and a no-op
    /// control item with which a new segment can be begun. `None` unless a partition with a
    /// deadline has records.
    fn compacted_until(
        &mut self,
        context: &Context<'_>,
        last_job_until: Position,
    ) -> Option<(Position, ControlItem)> {
        let mut shortest: Option<(i64, &Partition)> = None;
        let mut compacted_sum = 0;
        for (partition, lag_ms) in partitions_with_deadline(context) {
            let cleaned = context.group.log.settled.manifest.cleaned(partition.key);
            compacted_sum += i128::from(cleaned.map_or(Offset(0), Cleaned::until).0);
            if has_letters_to_erase(context, partition.key) {
                compacted_sum += i128::from(partition.log_start().0);
            }
            if shortest.is_none_or(|(shortest_ms, _)| lag_ms < shortest_ms) {
                shortest = Some((lag_ms, partition));
            }
        }
        let Some((lag_ms, partition)) = shortest else {
            self.journal = None;
            return None;
        };
        let filler = ControlItem::filler(partition);
        let journal = &context.group.log.journal;
        let segment_bytes = context.config.segment_bytes;
        let append = journal.append_position();
        let erasure = self.journal.get_or_insert_with(|| JournalErasure::new(context));
        erasure.early_until.get_or_insert(append);
        let segment_end = |position: Position| Position(position.0.next_multiple_of(segment_bytes));
        let start = Position(journal.start().min(append).0 / segment_bytes * segment_bytes);
        let whole = start..segment_end(append);
        let settled = segment_end(last_job_until);
        if compacted_sum != erasure.compacted_sum
            && erasure.decide(whole, settled, lag_ms, context.now.time)
        {
            erasure.compacted_sum = compacted_sum;
        }
        Some((erasure.until, filler))
    }

    /// Advances `erased_until` over the segments before `until`. A segment is only included once an
    /// applied entry on this disk follows it, and its grace period is over.
    fn let_closed_segments_go(&mut self, context: &mut Context<'_>, until: Position) {
        let now = context.now.time;
        let segment_bytes = context.config.segment_bytes;
        let last_byte = context.applied_on_disk().0.saturating_sub(1);
        let until = until.min(Position(last_byte / segment_bytes * segment_bytes));
        if now >= self.closed.grace_ends {
            self.erased_until = match context.is_only_member() {
                true => until,
                false => until.min(self.closed.until),
            };
            let grace_ends = if self.erased_until < until { now + GRACE } else { now };
            self.closed = ClosedSegments { until, grace_ends };
        }
        if now < self.closed.grace_ends {
            context.group.log.settled.plan_by(self.closed.grace_ends);
        }
    }

    /// Notes that records were put into dense files while the journal still has them, by an early
    /// settle job or from another node. The journal's segments with these records may stay for
    /// long.
    pub fn on_early_blocks(&mut self) {
        if let Some(erasure) = &mut self.journal {
            erasure.early_until = None;
        }
    }

    /// Proposes to erase the dead extents of kept segments, oldest first.
    pub fn propose(&self, context: &mut Context<'_>) -> Option<Proposal> {
        let files = Vec::from_iter(unerased(context, Position(u64::MAX)).rev());
        let is_due = !files.is_empty() && context.has_come(self.next_job);
        is_due.then(|| Proposal::start(Task::Erase(Erase::new(files)), false))
    }

    /// Handles the result of a job that erases dead extents. A file that can't be erased is
    /// rewritten instead.
    pub fn on_erased(&mut self, context: &mut Context<'_>, erased: Erased) {
        let now = context.now.time;
        for (id, result) in erased {
            // Retention may have deleted the file meanwhile.
            let Some(file) = context.group.log.settled.manifest.file_mut(id) else { continue };
            match result {
                Ok(true) => file.unerased = None,
                Ok(false) => self.next_job = now + RECHECK_PAUSE,
                // The disk is full, so the erasure is tried again later. Rewriting the file instead
                // would need even more room.
                Err(IoFailure::NoSpace) => self.next_job = now + PAUSE,
                Err(failure) => {
                    file.is_frail = true;
                    self.next_job = now + PAUSE;
                    if self.warnings.allows(now, WARNING_PAUSE) {
                        let line = format!(
                            "old values in dense file {id} can't be erased, so the file is \
                             written anew: {failure}"
                        );
                        context.log(LogLevel::Warn, &line);
                    }
                }
            }
        }
    }

    /// The dense files that must be rewritten because of their old values. `outdated` is the result
    /// of [`outdated_files`] for all partitions.
    pub fn files_to_rewrite(
        &self,
        context: &Context<'_>,
        outdated: &BTreeSet<DenseId>,
    ) -> BTreeSet<DenseId> {
        let files = self.kept_before_deadline(context).chain(with_left_values(context));
        files.chain(with_expired_letters(context)).chain(outdated.iter().copied()).collect()
    }

    /// The kept segments that may have blocks of a compacted topic from before
    /// `max.compaction.lag.ms` was set for it.
    fn kept_before_deadline(&self, context: &Context<'_>) -> impl Iterator<Item = DenseId> {
        let files = context.group.log.settled.manifest.files();
        let last_old = self.journal.as_ref().and_then(|erasure| erasure.last_old_file);
        let old = last_old.into_iter().flat_map(|last| files.range(..=last));
        old.filter(|(_, file)| file.class == Class::SegmentWithCompacted).map(|(id, _)| *id)
    }

    /// Whether a dense file must be rewritten, or its dead extents erased, to meet a topic's
    /// `max.compaction.lag.ms`.
    pub fn is_late(&self, context: &Context<'_>) -> bool {
        let compacted = self.journal.as_ref().map(|erasure| erasure.until);
        let until = compacted.max(left_by_moves(context).map(|(until, _)| until));
        let with_old_values = context.group.log.settled.manifest.with_outdated();
        let mut rules = with_old_values.filter_map(|key| context.compaction(key));
        self.kept_before_deadline(context).next().is_some()
            || until.is_some_and(|until| unerased(context, until).count() > 0)
            || with_left_values(context).next().is_some()
            || with_expired_letters(context).next().is_some()
            || (context.group.log.settled.erasures.has_deadline()
                && rules.any(|rules| rules.has_deadline()))
    }
}

/// The dense files that must be rewritten because they hold values of these partitions that
/// compaction has removed. That is due at once if the topic has a deadline, and otherwise before
/// the tombstones of those values are dropped.
pub(super) fn outdated_files(
    context: &Context<'_>,
    keys: impl Iterator<Item = PartitionKey>,
) -> BTreeSet<DenseId> {
    let mut files = BTreeSet::new();
    for key in keys {
        let mut outdated = context.group.log.settled.manifest.outdated(key).peekable();
        let until = match outdated.peek().and_then(|_| context.compaction(key)) {
            Some(rules) if rules.has_deadline() => Offset(i64::MAX),
            Some(rules) => cleaned_ago(context, key, rules.delete_retention_ms),
            None => continue,
        };
        files.extend(outdated.filter(|(_, from)| *from < until).map(|(id, _)| id));
    }
    files
}

/// The partitions that have records and a deadline, each with its `max.compaction.lag.ms`.
fn partitions_with_deadline<'a>(
    context: &'a Context<'_>,
) -> impl Iterator<Item = (&'a Partition, i64)> {
    let log = &context.group.log;
    // A journal only recycles its files if no partition has `max.compaction.lag.ms`. In that case
    // the partitions needn't be searched.
    let slots = if log.settled.erasures.forbids_recycling { context.slots() } else { 0..0 };
    log.partitions.within(slots).filter_map(|partition| {
        let lag_ms = context.compaction(partition.key).filter(Compaction::has_deadline)?.max_lag_ms;
        (partition.high_watermark().0 > 0).then_some((partition, lag_ms))
    })
}

/// The end of the segments in which moves have left values with a deadline, and a no-op control
/// item with which a new segment can be begun.
fn left_by_moves(context: &Context<'_>) -> Option<(Position, ControlItem)> {
    let (until, key) = context.group.log.stores.moves.erased().max()?;
    let filler = ControlItem::about_moves(&[moves::MoveRecord::Erase(key, until)], None);
    Some((Position(until.0.next_multiple_of(context.config.segment_bytes)), filler))
}

/// The dense files in which moves have left values with a deadline.
fn with_left_values(context: &Context<'_>) -> impl Iterator<Item = DenseId> {
    let log = &context.group.log;
    let files = context.group.log.settled.manifest.files().iter();
    let has_deadline = |key: &PartitionKey| log.stores.moves.deadlines().contains_key(key);
    files.filter(move |(_, file)| file.deleted.iter().any(has_deadline)).map(|(id, _)| *id)
}

/// Whether a partition has dead letters that must leave the disk when retention deletes them.
fn has_letters_to_erase(context: &Context<'_>, key: PartitionKey) -> bool {
    context.settings(key).is_some_and(|topic| topic.takes_letters && topic.deadline_ms().is_some())
}

/// The dense files that still hold expired dead letters which must be erased from the disk.
fn with_expired_letters(context: &Context<'_>) -> impl Iterator<Item = DenseId> {
    let files = context.group.log.settled.manifest.files().iter();
    let must_go = |key: &PartitionKey| has_letters_to_erase(context, *key);
    files.filter(move |(_, file)| file.expired.iter().any(must_go)).map(|(id, _)| *id)
}

/// The kept segments with unerased dead extents that end by `until` and have left the journal, each
/// with its length.
fn unerased(
    context: &Context<'_>,
    until: Position,
) -> impl DoubleEndedIterator<Item = (DenseId, u64)> {
    let log = &context.group.log;
    let end = until.min(log.journal.start()).0 / context.config.segment_bytes;
    let files = log.settled.manifest.files().iter();
    let due = files.filter(move |(_, file)| file.unerased.is_some_and(|segment| segment.0 < end));
    due.map(|(id, file)| (*id, file.bytes))
}
