//! Moves records out of the journal into dense files. A job that does so is a *settle job*.
//!
//! Records are settled as late as possible, because a record that expires in the journal is never
//! copied. So a settle job normally takes the oldest segment, once the journal exceeds its target
//! size. An *early* settle job takes single partitions that compaction or another member needs.
//!
//! - `choice`: whether the oldest segment is kept as it is, or its records are copied
//! - `early`: which partitions need an early settle job
//! - `holes`: skips entries that are damaged in a group's only replica

mod choice;
mod early;
mod holes;

use std::ops::Range;

use crate::dense::JobSlot;
use crate::dense::jobs::Task;
use crate::dense::jobs::settle::{Settle, SettleProgress, Stretch};
use crate::dense::jobs::settler::Settler;
use crate::partition::Partition;
use crate::partition::index::IndexEntry;
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::LogLevel;
use crate::shard::peers::wire::repair::JournalPlace;
use crate::shard::repair::FoundBy;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::{JobSlots, Proposal};
use crate::shard::storage::settle::journal_claims::{first_needed, release, release_behind_damage};
use crate::shard::storage::settle::pauses::{PAUSE, WARNING_PAUSE};
use hutong_protocol::limits::JOURNAL_TIMES_MAX;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

/// A settle job is urgent once its journal has this many times its target size. During a shorter
/// burst, producers have the disk almost to themselves.
const URGENT_TIMES: u64 = 4;

/// Proposes the settle jobs of one group.
#[derive(Debug, Default)]
pub(super) struct Keeper {
    /// No settle job begins before this time.
    not_before: Time,
    choice: choice::KeepingHistory,
    early: early::EarlyJobs,
    holes: holes::Holes,
    last_job: Option<LastJob>,
    /// The segments that end before this position are settled as on a full disk, because an early
    /// settle job over them has found no room.
    no_room_until: Position,
    /// The damaged entry at which a settle job has stopped, until it is repaired.
    stopped_at: Option<JournalPlace>,
    /// The journal's last entry, if a settle job has ended at it. No job can settle a journal's
    /// last entry.
    last_entry: Option<Range<Position>>,
    /// Whether the settle job that has just ended has made at least one partition need less of the
    /// journal.
    has_released: bool,
    /// The speed in bytes per second of the last settle job that copied records, if it has made a
    /// partition need less of the journal.
    copy_speed: Option<u64>,
    slow_warnings: LogLimiter,
}

/// The settle job that is running, or that ran last.
#[derive(Clone, Copy, Debug)]
struct LastJob {
    stretch: Stretch,
    is_early: bool,
    /// When the job began, if it copies records.
    copy_began: Option<Time>,
}

/// The segments that other work needs removed, however short the journal is.
#[derive(Clone, Copy, Debug)]
pub(super) struct MustGo {
    /// The end of a segment with an entry that can't be repaired. No member can catch up while that
    /// segment is in the journal.
    pub damaged_until: Position,
    /// The end of the segments that may have values which compaction has removed.
    pub erased_until: Position,
}

impl MustGo {
    fn until(self) -> Position {
        self.damaged_until.max(self.erased_until)
    }
}

/// The facts about a group's partitions from which the next settle job is planned.
#[derive(Debug, Default)]
pub(super) struct SettleNotes {
    /// The position of the oldest entry that any partition needs.
    pub oldest: Position,
    /// The position up to which the journal was applied and on disk when the search through the
    /// partitions began.
    pub limit: Position,
    /// Whether a new checkpoint would allow tombstones to be dropped.
    pub tombstones_await_checkpoint: bool,
    /// The partitions to settle, if a planning pass has listed them in time slices. Otherwise they
    /// are listed on demand.
    pub settlers: Option<Settlers>,
}

/// The partitions that the next settle job would settle: one list for a job over the oldest
/// segment, and one for a job that settles single partitions early.
#[derive(Debug, Default)]
pub(super) struct Settlers {
    of_segment: Vec<Settler>,
    early: Vec<Settler>,
}

impl Keeper {
    /// The position at which the last settle job was to end.
    pub fn last_job_until(&self) -> Position {
        self.last_job.map_or(Position(0), |job| job.stretch.until)
    }

    /// Whether the last settle job was an early one.
    pub fn was_last_job_early(&self) -> bool {
        self.last_job.is_some_and(|job| job.is_early)
    }

    /// Sets the earliest time for the next settle job.
    pub fn wait_until(&mut self, time: Time) {
        self.not_before = time;
    }

    /// Adds partitions to the `lists` from which the next settle job is planned. `slots` are their
    /// indexes in the Raft group's table of partitions.
    pub fn list(&mut self, context: &mut Context<'_>, slots: Range<usize>, lists: &mut Settlers) {
        lists.of_segment.extend(all_settlers(context, slots.clone()));
        lists.early.extend(self.early_settlers(context, slots));
    }

    fn early_settlers(&mut self, context: &mut Context<'_>, slots: Range<usize>) -> Vec<Settler> {
        let keys = self.early.due(context, slots);
        let partitions = keys.iter().filter_map(|key| context.group.log.partitions.by_key(*key));
        partitions.filter_map(|partition| settler(context, partition)).collect()
    }

    /// Proposes a settle job if one is due, or hurries the running one if it has become urgent.
    pub fn propose(
        &mut self,
        context: &mut Context<'_>,
        job_slots: &JobSlots,
        must_go: MustGo,
        notes: SettleNotes,
    ) -> Option<Proposal> {
        checkpoint_if_it_frees(context, must_go, &notes);
        let SettleNotes { oldest, limit, settlers, .. } = notes;
        let segment_end = Position((oldest.0 + 1).next_multiple_of(context.config.segment_bytes));
        // The length of the journal without its oldest segment.
        let later_bytes = context.group.log.journal.bytes_between(segment_end, limit);
        let lacks_room = context.is_disk_full() || segment_end < self.no_room_until;
        let size = if lacks_room { 0 } else { intended_size(context) };
        let is_far_behind = later_bytes / URGENT_TIMES > size;
        if is_far_behind {
            self.choice.on_far_behind(context.now.time);
        }
        let is_urgent = |context: &Context<'_>| {
            let is_urged = !context.group.log.settled.urged.is_empty();
            is_far_behind || oldest < must_go.erased_until || is_urged
        };
        if job_slots.is_running(JobSlot::Settle) {
            return is_urgent(context).then_some(Proposal::Hurry(JobSlot::Settle));
        }
        context.group.log.settled.write_throttle.set(None);
        if !context.has_come(self.not_before) {
            return None;
        }

        let segment_must_go = oldest < must_go.until();
        let is_short = later_bytes <= if context.group.log.space.is_idle { 0 } else { size };
        let is_early = is_short && !segment_must_go;
        let settlers = match (settlers, is_early) {
            (Some(listed), true) => listed.early,
            (Some(listed), false) => listed.of_segment,
            (None, true) => self.early_settlers(context, context.slots()),
            (None, false) => all_settlers(context, context.slots()),
        };
        let until = if is_early { limit } else { segment_end };
        // An early settle job frees no segment, and other Raft groups need the disk's reserve to
        // free theirs. So the job may only use the reserve once this journal has released all
        // segments that it can.
        let may_use_reserve = !is_early || later_bytes == 0;
        let (stretch, settlers) = self.stretch(context, settlers, until, limit, may_use_reserve)?;
        context.group.log.settled.reading = Some(stretch.from);
        let is_urgent = is_urgent(context);

        let is_overlong = later_bytes / JOURNAL_TIMES_MAX > intended_size(context);
        // Producers are only throttled during jobs that copy. So if the file system refuses to keep
        // segments (it has no hard links), an overlong journal doesn't try that again. Each attempt
        // would let producers go at full speed in between.
        let must_slow = is_overlong && self.choice.has_failed;
        // A full disk forces a copy, since that frees the space of the padding and of all deleted
        // records.
        let must_copy = lacks_room || must_slow || oldest < must_go.damaged_until;
        let is_whole_segment = later_bytes > 0 && stretch.until == segment_end;
        let keeping = if is_early {
            self.choice.pick_out(context, stretch, &settlers)
        } else if is_whole_segment && !must_copy {
            self.choice.keep(context, stretch, must_go)
        } else {
            None
        };
        if let Some(keeping) = keeping {
            self.choice.has_failed = false;
            self.last_job = Some(LastJob { stretch: keeping.stretch, is_early, copy_began: None });
            return Some(keeping.propose(context, settlers, is_urgent));
        }
        self.last_job = Some(LastJob { stretch, is_early, copy_began: Some(context.now.time) });
        if let Some(speed) = self.copy_speed.take().filter(|_| is_overlong) {
            self.slow_producers(context, speed);
        }
        let files = [(); 3].map(|()| context.group.log.settled.manifest.next_file());
        let mut copy = Settle::new(stretch, settlers, files);
        copy.lasting_holes = self.holes.lasting(context);
        copy.looks_behind_damage = oldest < must_go.damaged_until && !context.is_only_member();
        Some(Proposal::start(Task::Settle(copy), is_urgent))
    }

    /// The part of the journal before `until` that a settle job reads, and the partitions with
    /// records in it. `None` if there are none.
    fn stretch(
        &self,
        context: &Context<'_>,
        mut settlers: Vec<Settler>,
        until: Position,
        limit: Position,
        may_use_reserve: bool,
    ) -> Option<(Stretch, Vec<Settler>)> {
        let last_entry = self.last_entry.as_ref().filter(|entry| entry.end == limit);
        let until = last_entry.map_or(until, |entry| entry.start.min(until)).min(limit);
        settlers.retain(|settler| settler.from < until);
        let stretch = Stretch {
            from: settlers.iter().map(|settler| settler.from).min()?,
            until,
            limit,
            term: context.group.log.applied().term,
            segment_bytes: context.config.segment_bytes,
            memory_bytes: context.config.memory.settle,
            may_use_reserve,
        };
        Some((stretch, settlers))
    }

    /// Keeps producers somewhat below the speed of settling, so that the journal gets shorter.
    fn slow_producers(&mut self, context: &mut Context<'_>, speed: u64) {
        context.group.log.settled.write_throttle.set(Some(speed / 4 * 3));
        if context.group.log.replica.is_leader()
            && self.slow_warnings.allows(context.now.time, WARNING_PAUSE)
        {
            let line = format!(
                "the journal has over {JOURNAL_TIMES_MAX} times its size, so producers can't be \
                 faster than settling, {} MB/s. A larger --journal-bytes takes longer bursts",
                speed.div_ceil(1_000_000)
            );
            context.log(LogLevel::Warn, &line);
        }
    }

    /// Notes that the partitions of a finished settle job no longer need the journal before the
    /// position `entry`. Returns false if a snapshot has replaced the journal since the job began.
    pub fn release(
        &mut self,
        context: &mut Context<'_>,
        settlers: &[Settler],
        entry: Position,
    ) -> bool {
        if context.group.is_installing() || entry >= context.group.log.applied().end {
            return false;
        }
        for settler in settlers {
            let next = IndexEntry {
                offset: settler.next,
                entry,
                bytes_before: settler.bytes_before,
                max_timestamp_before: settler.max_timestamp,
            };
            self.has_released |= release(context, settler.key, next, &settler.lost);
            if let Some((offset, entry)) = settler.behind_damage {
                self.has_released |= release_behind_damage(context, settler.key, offset, entry);
            }
        }
        true
    }

    /// Handles a finished settle job, whose files are already in the manifest. Returns the position
    /// of an entry at which the job has stopped, if the entry is damaged and no repair of it can
    /// begin.
    pub fn on_settle_job(
        &mut self,
        context: &mut Context<'_>,
        progress: &SettleProgress,
    ) -> Option<Position> {
        let is_same_journal = self.release(context, &progress.settlers, progress.reached);
        let has_released = std::mem::take(&mut self.has_released);
        if !is_same_journal {
            return None;
        }
        let now = context.now.time;
        if has_released {
            self.copy_speed = self.last_job.and_then(|last| {
                let bytes = progress.reached.0.saturating_sub(last.stretch.from.0);
                (bytes * 1000).checked_div(now.since(last.copy_began?).as_millis() as u64)
            });
        } else {
            self.not_before = now + PAUSE;
        }
        if let Some(pause) = self.holes.on_settle_job(progress) {
            self.not_before = now + pause;
        }
        let Some((at, crc)) = progress.damage else {
            let stretch = self.last_job.map(|last| last.stretch);
            let unmoved = stretch.filter(|stretch| stretch.from == progress.reached);
            self.last_entry = unmoved.map(|stretch| stretch.from..stretch.limit);
            return None;
        };
        let is_lost = at >= context.group.log.journal.start()
            && !context.repairs.damaged(context.group, at, crc, FoundBy::Settling, context.outputs);
        let at = context.group.log.journal.entry_start(at);
        self.stopped_at = Some(JournalPlace { group: context.group.log.id, at, previous_crc: crc });
        is_lost.then_some(at)
    }

    /// Handles the repair of an entry. If a settle job has stopped at it, the rest of that job's
    /// range is checked and repaired in one go. With many damaged entries in a row, a job and a
    /// pause for each could take hours.
    pub fn on_repaired(&mut self, context: &mut Context<'_>, at: Position) {
        if let Some(place) = self.stopped_at.take_if(|place| place.at == at) {
            context.repairs.trace(place, self.last_job_until(), FoundBy::Settling);
        }
    }

    /// Notes that the disk had no room for the files of the last settle job. Returns whether jobs
    /// over whole segments can take its place, since these may use the disk's reserve.
    pub fn on_no_room(&mut self) -> bool {
        let early = self.last_job.filter(|job| !job.stretch.may_use_reserve);
        if let Some(job) = early {
            self.no_room_until = job.stretch.limit;
        }
        early.is_some()
    }

    /// Notes that the last settle job couldn't keep its segment as a dense file, so that the next
    /// one copies it.
    pub fn on_unkept(&mut self, context: &mut Context<'_>, failure: Option<IoFailure>) {
        self.choice.on_unkept(context, self.last_job_until(), failure);
    }
}

/// The journal's target size in bytes, without its oldest segment. That is at least a segment. On a
/// small disk it is less, unless the journal's share of `--journal-bytes` is larger.
fn intended_size(context: &Context<'_>) -> u64 {
    let size = context.journal_size();
    match context.group.log.journal.sizes().ahead_max {
        Some(ahead) if size == context.config.segment_bytes => size.min(ahead),
        _ => size,
    }
}

/// The partitions that have records in the journal, among those at the indexes `slots` of the Raft
/// group's table.
fn all_settlers(context: &Context<'_>, slots: Range<usize>) -> Vec<Settler> {
    let partitions = context.group.log.partitions.within(slots);
    partitions.filter_map(|partition| settler(context, partition)).collect()
}

/// Describes a partition for a settle job, if it has unsettled records in the journal.
fn settler(context: &Context<'_>, partition: &Partition) -> Option<Settler> {
    let key = partition.key;
    let log = &context.group.log;
    let entries = first_needed(context, partition)?..log.applied().end;
    // The job begins at the first offset that no block has. After a crash, blocks may already have
    // records that the checkpoint still expects in the journal.
    let missing = log.settled.manifest.missing(key, partition.journal_from()..Offset(i64::MAX));
    Some(Settler::new(partition, context.class_of(key), entries, missing.first()?.start))
}

/// Takes a checkpoint if only the age of the last one keeps a segment from being removed, or a
/// tombstone from being dropped.
fn checkpoint_if_it_frees(context: &mut Context<'_>, must_go: MustGo, notes: &SettleNotes) {
    if context.group.log.checkpoint.is_writing() {
        return;
    }
    let size = if context.group.log.space.is_idle { 0 } else { intended_size(context) };
    let log = &mut context.group.log;
    let segment = |position| log.journal.locate(position).0;
    let is_before_oldest_segment = |position| segment(position) < segment(notes.oldest);
    let saved = log.checkpoint.position;
    let frees_settled_segment = log.settled.unsaved().is_some_and(is_before_oldest_segment);
    let frees_what_must_go = saved < must_go.until() && must_go.until() <= notes.oldest;
    // A journal may hold only committed offsets, or records that expire in it. Then nothing is
    // settled, and only a checkpoint lets it be trimmed.
    let frees_long_journal = is_before_oldest_segment(saved)
        && log.applied().end.0.saturating_sub(saved.0) > size
        && !log.checkpoint.has_failed();
    if frees_settled_segment
        || frees_what_must_go
        || frees_long_journal
        || notes.tombstones_await_checkpoint
    {
        log.checkpoint.hurry(log.applied().end);
    }
}
