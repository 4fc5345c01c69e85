//! Decides when records leave the journal, and lets the partitions go of it afterwards.
//!
//! Records are settled as late as possible, because what expires in the journal is never copied.
//! Single partitions go earlier if compaction or another member needs them.

use std::collections::BTreeMap;
use std::ops::Range;

use rustc_hash::FxHashMap;

use crate::dense::jobs::Task;
use crate::dense::jobs::settle::{self, Pass, Stretch};
use crate::dense::jobs::settler::Settler;
use crate::dense::{Lane, Manifest};
use crate::metadata::topic_config::Compaction;
use crate::partition::Partition;
use crate::partition::index::{Landmark, Retention};
use crate::shard::boundary::output::LogLevel;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::erasures::ERASING_FROM;
use crate::shard::repair::FoundBy;
use crate::shard::settle::ages::{Ages, prune};
use crate::shard::settle::losses::Holes;
use crate::shard::settle::notes::Unsettled;
use crate::shard::settle::{COMPLAINT_PAUSE, PAUSE, Settle, class_of, settings};
use hutong_protocol::limits::JOURNAL_TIMES_MAX;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::{LogIndex, Offset, Position};
use hutong_protocol::model::time::{Now, Time};

/// A pass is urgent once its journal has this many times its size. A shorter burst has the disk
/// almost to itself.
const URGENT_TIMES: u64 = 4;

/// The state of a group's settling.
#[derive(Debug, Default)]
pub(crate) struct Passes {
    pub not_before: Time,
    /// The end of a segment with a lost entry. No member can be brought up while it is there.
    pub doomed: Position,
    /// The end of the segments that may have values which compaction has removed.
    pub erased: Position,
    pub(super) holes: Holes,
    /// Other members need these partitions settled up to these offsets.
    urged: BTreeMap<PartitionKey, Offset>,
    /// For compacted partitions, an offset that was committed at this time and wasn't settled.
    waiting: FxHashMap<PartitionKey, (Offset, Time)>,
    newest_wait: Option<Time>,
    /// When `waiting` was first filled. The records that it had then are from before the start.
    first_look: Option<Time>,
    /// The first record of each partition that isn't settled.
    unsettled: Ages,
    /// The last entry that was asked for only so that the one before it can be settled.
    filler: LogIndex,
    /// The position and the end of the journal's last entry, if a pass has ended there.
    last_entry: Option<(Position, Position)>,
    /// The stretch of the last pass, and when it was given out if it is a copy.
    pub stretch: Option<Stretch>,
    began: Option<Time>,
    /// Whether the pass whose report is being taken in has released a partition.
    has_moved: bool,
    /// The bytes a second of the last copy, if it has got anywhere.
    speed: Option<u64>,
    next_warning: Time,
}

impl Passes {
    /// Where the last pass was to end.
    pub fn until(&self) -> Position {
        self.stretch.map_or(Position(0), |stretch| stretch.until)
    }

    /// The end of the segments that are settled and removed, however short the journal is.
    fn must_go(&self) -> Position {
        self.doomed.max(self.erased)
    }

    /// Whether the records that a compacted partition has in the journal have waited long enough.
    fn rolls(
        &mut self,
        partition: &Partition,
        rules: &Compaction,
        manifest: &Manifest,
        now: Now,
    ) -> bool {
        let (from, end) = (partition.journal_from(), partition.high_watermark());
        let waiting = self.waiting.entry(partition.key).or_insert((end, now.time));
        if waiting.0 <= from {
            *waiting = (end, now.time);
        }
        let since = waiting.1;
        self.newest_wait = self.newest_wait.max(Some(since));
        let waited = now.time.since(since);
        let begins_older = |ms: i64| {
            let timestamp = Some(now.wallclock.0.saturating_sub(ms));
            partition.index.retained_from(&Retention { timestamp, bytes: None }, end) > Some(from)
        };
        // The newest record of a block must be as old as the shortest lag when the oldest is due.
        let lag_ms = rules.max_lag_ms - rules.min_lag_ms;
        let is_late = rules.max_lag_ms < i64::MAX
            && (self.unsettled.of(partition, from, manifest, now.wallclock) >= Some(lag_ms)
                || begins_older(lag_ms));
        // Timestamps only stand in for the time before a start, because they may all be old.
        let is_from_before = self.first_look.is_none_or(|first| since <= first);
        // The pause keeps tiny settings from making a file of each entry.
        waited >= PAUSE
            && (is_late
                || waited.as_millis() as i64 >= rules.segment_ms
                || (is_from_before && begins_older(rules.segment_ms))
                || partition.journal_bytes_from(Offset(0)) >= rules.segment_bytes)
    }
}

impl Settle<'_> {
    /// How many bytes the group's journal keeps.
    pub(crate) fn journal_size(&self) -> u64 {
        let of_shard = self.config.journal_bytes;
        let share = match self.catalog.journals_in_use(self.config.node) {
            None => of_shard / self.group_count as u64,
            Some(_) if self.group.log.partitions.iter().next().is_none() => 0,
            Some(used) => of_shard.saturating_mul(self.config.shards.into()) / used.max(1) as u64,
        };
        share.max(self.config.segment_bytes)
    }

    /// Has a partition settled up to this offset soon.
    pub(super) fn urge_settling(&mut self, key: PartitionKey, until: Offset) {
        if self.group.log.partitions.by_key(key).is_some_and(|it| it.journal_from() < until)
            && self.plan.passes.urged.insert(key, until).is_none()
        {
            self.group.log.settled.plan_now();
        }
    }

    /// The first entry that the partitions in these slots need, or else the next one.
    pub(super) fn oldest(&self, slots: Range<usize>) -> Position {
        let positions = self.group.log.partitions.within(slots).filter_map(|it| self.position(it));
        positions.fold(self.group.log.applied().end, Position::min)
    }

    /// Those of them that a pass settles: all with records in the journal, or the early ones.
    pub(super) fn settlers(&mut self, slots: Range<usize>, is_whole: bool) -> Vec<Settler> {
        if is_whole {
            return self
                .group
                .log
                .partitions
                .within(slots)
                .filter_map(|it| self.settler(it))
                .collect();
        }
        let keys = self.due_early(slots).into_iter();
        keys.filter_map(|key| self.settler(self.group.log.partitions.by_key(key)?)).collect()
    }

    /// Begins a pass if one is due. Without the notes of a review, it looks at all partitions.
    pub(super) fn settle(&mut self, notes: Option<Unsettled>) {
        let (log, segment_bytes) = (&self.group.log, self.config.segment_bytes);
        let limit = log.applied().end.min(log.journal.flush_position());
        let (oldest, limit, is_awaited) = match &notes {
            Some(it) => (it.oldest, it.limit, it.merits_checkpoint),
            None => {
                (self.oldest(self.slots()), limit, self.tombstones_await_checkpoint(self.slots()))
            }
        };
        self.save_releases(oldest, is_awaited);
        let segment_end = (oldest.0 + 1).next_multiple_of(segment_bytes);
        let behind = limit.0.saturating_sub(segment_end);
        let size = if self.is_disk_full() { 0 } else { self.journal_size() };
        let is_far = behind / URGENT_TIMES > size;
        if is_far {
            self.plan.keeping.fell_behind(self.now.time);
        }
        let is_late = is_far || oldest < self.plan.passes.erased;
        if self.is_running(Lane::Settle) {
            if is_late || !self.plan.passes.urged.is_empty() {
                self.hurry(Lane::Settle);
            }
            return;
        }
        self.group.log.settled.write_throttle.set(None);
        if !self.has_come(self.plan.passes.not_before) {
            return;
        }
        let is_doomed = oldest < self.plan.passes.must_go();
        let is_whole = behind > size || is_doomed;
        let until = if is_whole { segment_end } else { limit.0 };
        let noted = notes.map(|it| if is_whole { it.all } else { it.early });
        let mut settlers = noted.unwrap_or_else(|| self.settlers(self.slots(), is_whole));
        let last = self.plan.passes.last_entry.filter(|(_, end)| *end == limit);
        let until = Position(last.map_or(until, |(position, _)| position.0.min(until))).min(limit);
        settlers.retain(|settler| settler.from < until);
        let Some(from) = settlers.iter().map(|settler| settler.from).min() else { return };
        let (term, memory_bytes) = (self.group.log.applied().term, self.config.memory.settle);
        let stretch = Stretch { from, until, limit, term, segment_bytes, memory_bytes };
        (self.group.log.settled.reading, self.plan.passes.stretch) = (Some(from), Some(stretch));
        self.plan.passes.began = None;
        let is_urgent = is_late || !self.plan.passes.urged.is_empty();
        let must_copy =
            oldest < self.plan.passes.doomed || (is_doomed && self.catalog.level() < ERASING_FROM);
        let settlers = if !is_whole {
            self.note_early_blocks();
            self.pick_out(stretch, settlers, is_urgent)
        } else if behind > 0 && until.0 == segment_end && !must_copy {
            self.keep(stretch, settlers, is_urgent)
        } else {
            Some(settlers)
        };
        let Some(settlers) = settlers else { return };
        let files = [(); 3].map(|()| self.group.log.settled.manifest.next_file());
        let mut task = settle::Settle::new(stretch, settlers, files);
        task.lasting_holes = self.lasting_holes();
        self.run(Task::Settle(task), is_urgent);
        self.plan.passes.began = Some(self.now.time);
        let speed = self.plan.passes.speed.take();
        if let Some(speed) = speed.filter(|_| behind / JOURNAL_TIMES_MAX > self.journal_size()) {
            self.slow_producers(speed);
        }
    }

    /// Keeps producers somewhat below the speed of settling, so that the journal gets shorter.
    fn slow_producers(&mut self, speed: u64) {
        self.group.log.settled.write_throttle.set(Some(speed / 4 * 3));
        if self.group.log.replica.is_leader() && self.now.time >= self.plan.passes.next_warning {
            self.plan.passes.next_warning = self.now.time + COMPLAINT_PAUSE;
            let line = format!(
                "the journal has over {JOURNAL_TIMES_MAX} times its size, so producers can't be \
                 faster than settling, {} MB/s. A larger --journal-bytes takes longer bursts",
                speed.div_ceil(1_000_000)
            );
            self.log(LogLevel::Warn, &line);
        }
    }

    /// Takes a checkpoint if only the last one keeps a segment or a tombstone.
    fn save_releases(&mut self, needed: Position, is_awaited: bool) {
        if self.group.log.checkpoint.is_writing() {
            return;
        }
        let size = self.journal_size();
        let log = &mut self.group.log;
        let segment = |position| log.journal.locate(position).0;
        let frees = log.settled.unsaved().is_some_and(|old| segment(old) < segment(needed));
        let doomed = self.plan.passes.must_go();
        let ends_doomed = log.checkpoint.position < doomed && doomed <= needed;
        // A journal of offsets, or of records that expire in it, has nothing to settle.
        let saved = log.checkpoint.position;
        let is_long = segment(saved) < segment(needed)
            && log.applied().end.0.saturating_sub(saved.0) > size
            && !log.checkpoint.has_failed();
        if frees || is_long || is_awaited || ends_doomed {
            log.checkpoint.hurry(log.applied().end);
        }
    }

    /// The first entry in which a partition may have records that aren't settled.
    pub(super) fn position(&self, partition: &Partition) -> Option<Position> {
        Some(partition.oldest_position()?.max(self.group.log.journal.start()))
    }

    fn settler(&self, partition: &Partition) -> Option<Settler> {
        let key = partition.key;
        let (from, next) = (self.position(partition)?, partition.journal_from());
        // After a crash, blocks may have records that the checkpoint looks for in the journal.
        let missing = self.group.log.settled.manifest.missing(key, next..Offset(i64::MAX));
        let entries = from..self.group.log.applied().end;
        Some(Settler::new(partition, class_of(self.catalog, key), entries, missing.first()?.start))
    }

    /// The partitions that must not wait until the journal is full. In Kafka, a compacted one would
    /// begin a new segment now.
    fn due_early(&mut self, slots: Range<usize>) -> Vec<PartitionKey> {
        let (log, passes, now) = (&self.group.log, &mut self.plan.passes, self.now);
        let lacks =
            |key, until| log.partitions.by_key(key).is_some_and(|it| it.journal_from() < until);
        if slots.start == 0 {
            passes.urged.retain(|key, until| lacks(*key, *until));
        }
        prune(&mut passes.waiting, &log.partitions);
        passes.unsettled.prune(&log.partitions);
        // A review takes many turns, and its last step ends the first look.
        if log.is_current() && slots.end >= log.partitions.slot_count() {
            passes.first_look.get_or_insert(now.time);
        }
        let (mut due, mut with_deadline) = (Vec::new(), None);
        for partition in log.partitions.within(slots) {
            let is_unsettled = partition.journal_from() < partition.high_watermark();
            let rules = is_unsettled.then(|| settings(self.catalog, partition.key)?.compaction);
            let rules = rules.flatten();
            if rules.is_some_and(|rules| rules.max_lag_ms < i64::MAX) {
                with_deadline = Some((partition.key, partition.log_start()));
            }
            if rules.is_some_and(|it| passes.rolls(partition, &it, &log.settled.manifest, now))
                || passes.urged.contains_key(&partition.key)
            {
                due.push(partition.key);
            }
        }
        if passes.newest_wait == Some(now.time) {
            self.group.log.settled.plan_by(now.time + PAUSE);
        }
        if let Some((partition, offset)) = with_deadline {
            self.append_filler(ControlItem::LogStart { partition, offset, request: None });
        }
        due
    }

    /// A journal's last entry can't be settled. So the leader of a quiet journal appends an entry
    /// with this item, which changes nothing.
    fn append_filler(&mut self, item: ControlItem) {
        let (log, filler) = (&mut self.group.log, &mut self.plan.passes.filler);
        let is_quiet = log.is_drained() && log.queue.is_empty() && log.control.is_empty();
        if log.is_serving() && is_quiet && log.applied().index > *filler && !log.refuses_records(0)
        {
            *filler = LogIndex(log.applied().index.0 + 1);
            log.control.push(item);
        }
    }

    /// Lets partitions go of the journal before `entry`. Returns false if a snapshot has replaced
    /// the journal since their pass began.
    pub(super) fn release_all(&mut self, settlers: &[Settler], entry: Position) -> bool {
        if self.group.is_filling() || entry >= self.group.log.applied().end {
            return false;
        }
        for settler in settlers {
            let next = Landmark {
                offset: settler.next,
                entry,
                bytes_before: settler.bytes_before,
                max_timestamp_before: settler.max_timestamp,
            };
            self.plan.passes.has_moved |= self.release(settler.key, next, &settler.lost);
        }
        true
    }

    /// The files of a pass are in the manifest.
    pub(super) fn on_pass(&mut self, pass: &Pass) {
        let counts = self.release_all(&pass.settlers, pass.reached);
        let passes = &mut self.plan.passes;
        let has_moved = std::mem::take(&mut passes.has_moved);
        if !counts {
            return;
        }
        if has_moved {
            let bytes = passes.stretch.map_or(0, |it| pass.reached.0.saturating_sub(it.from.0));
            let took_ms = passes.began.map_or(0, |began| self.now.time.since(began).as_millis());
            passes.speed = (bytes * 1000).checked_div(took_ms as u64);
        } else {
            passes.not_before = self.now.time + PAUSE;
        }
        match pass.damage {
            Some((at, crc)) if at >= self.group.log.journal.start() => {
                if !self.repairs.damaged(self.group, at, crc, FoundBy::Settling, self.outputs) {
                    self.on_journal_repair(self.group.log.journal.entry_start(at), false);
                }
            }
            Some(_) => {}
            None => {
                let stood = passes.stretch.filter(|stretch| stretch.from == pass.reached);
                passes.last_entry = stood.map(|stretch| (stretch.from, stretch.limit));
            }
        }
        self.note_holes(pass);
    }

    /// Drops a partition's claim on the journal before `next`, if blocks cover all its records
    /// there that aren't `lost`. Returns whether it has needed that part.
    pub(super) fn release(
        &mut self,
        key: PartitionKey,
        next: Landmark,
        lost: &[Range<Offset>],
    ) -> bool {
        let log = &mut self.group.log;
        let Some(partition) = log.partitions.by_key_mut(key) else { return false };
        let Some(old) = partition.oldest_position().filter(|old| *old < next.entry) else {
            return false;
        };
        // The first segments of a journal may be missing, and can be put back.
        let lost = if old < log.journal.start() { &[] } else { lost };
        let is_lost = |gap: &Range<Offset>| {
            lost.iter().any(|lost| lost.start <= gap.start && gap.end <= lost.end)
        };
        let gaps = log.settled.unsettled(partition, next.offset);
        if !gaps.iter().all(is_lost) {
            return false;
        }
        log.settled.released(key, old, partition.journal_from());
        partition.release(next);
        gaps.iter().for_each(|gap| self.on_given_up(key, gap));
        true
    }
}
