//! Takes the values that compaction has removed off the disk.
//!
//! An old value may lie in a dense file that has live blocks of other partitions, in the journal,
//! and in files that were segments before. Dense files are always rewritten in the end. The others
//! only go for `max.compaction.lag.ms`: the leader closes its segment, each member settles and
//! removes all before it, and no file is used again.
//!
//! A kept segment isn't rewritten if it only has such values among its remains. Those are erased in
//! spare time once the journal has let go of the segment, and at once after a round.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use crate::dense::jobs::Task;
use crate::dense::jobs::erase::{Erase, Erased};
use crate::dense::{Class, Cleaned};
use crate::metadata::topic_config::Compaction;
use crate::partition::Partition;
use crate::shard::boundary::output::LogLevel;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::erasures::CLOSING_FROM;
use crate::shard::settle::{Allowed, COMPLAINT_PAUSE, PAUSE, Settle, settings};
use hutong_protocol::limits::SEGMENTS_AHEAD;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

/// The shortest time between two erasures of a journal. Each takes a new segment.
const PAUSE_MIN_MS: i64 = 30_000;
/// How soon a node looks again whether a segment can be closed, or has lost its name.
const NEXT_LOOK: Duration = Duration::from_secs(1);
/// A segment stays for this long after its end, so that a follower which lags needs no snapshot.
const GRACE: Duration = Duration::from_secs(2);

/// The state of a group that has a partition with a deadline.
#[derive(Debug)]
pub struct Erasing {
    /// Segments up to here, and kept ones up to this file, may be from before the deadline was set.
    reused_until: Position,
    last_old_file: Option<DenseId>,
    /// The journal must go up to here.
    until: Position,
    /// When that was decided, and how far all partitions with a deadline were compacted in sum.
    decided: Option<Time>,
    compacted: i128,
    /// Up to here, the journal may have records that blocks have as well. `None` means its end.
    early_until: Option<Position>,
    /// The segments up to here have ended, and may go at this time.
    ended: (Position, Time),
}

impl Erasing {
    /// Decides how much of the `journal` must go after a round. The last pass was to end at
    /// `settled`. Returns whether that has to wait.
    fn decide(
        &mut self,
        journal: Range<Position>,
        settled: Position,
        lag_ms: i64,
        now: Time,
    ) -> bool {
        let waited_ms = self.decided.map(|at| now.since(at).as_millis() as i64);
        if self.early_until.is_some_and(|early| early.max(self.reused_until) <= journal.start) {
            // The journal is so busy that the round's records have left it by themselves.
            self.until = self.until.max(settled.clamp(journal.start, journal.end));
        } else if waited_ms.is_none_or(|ms| ms >= lag_ms.max(PAUSE_MIN_MS)) {
            (self.until, self.decided) = (self.reused_until.max(journal.end), Some(now));
        } else {
            // A tombstone that came after the last decision has that long. Older values are gone.
            return true;
        }
        false
    }
}

impl Settle<'_> {
    /// The partitions that have records and a deadline, with their `max.compaction.lag.ms`.
    fn with_deadline(&self) -> impl Iterator<Item = (&Partition, i64)> {
        let log = &self.group.log;
        let slots =
            if log.settled.erasures.forbids_spares { log.partitions.slot_count() } else { 0 };
        log.partitions.within(0..slots).filter_map(|partition| {
            let lag_ms = self.rules(partition.key).filter(has_deadline)?.max_lag_ms;
            (partition.high_watermark().0 > 0).then_some((partition, lag_ms))
        })
    }

    /// Has the journal settled and removed, if it may have values that a round has dropped.
    pub(super) fn erase_journal(&mut self) {
        if self.allowed < Allowed::Compaction || self.catalog.level() < CLOSING_FROM {
            return;
        }
        let manifest = &self.group.log.settled.manifest;
        let (mut shortest, mut compacted) = (None, 0);
        for (partition, lag_ms) in self.with_deadline() {
            compacted +=
                manifest.cleaned(partition.key).map(Cleaned::until).map_or(0, |it| it.0.into());
            if shortest.is_none_or(|(shortest, _)| lag_ms < shortest) {
                shortest = Some((lag_ms, (partition.key, partition.log_start())));
            }
        }
        let Some((lag_ms, (partition, offset))) = shortest else {
            self.plan.erasing = None;
            return;
        };
        let (segment, journal) = (self.config.segment_bytes, &self.group.log.journal);
        let append = journal.append_position().0;
        let erasing = self.plan.erasing.get_or_insert_with(|| Erasing {
            // A journal that has never lost a segment has had no spare.
            reused_until: match journal.start().0 < segment {
                true => Position(0),
                false => Position((append / segment + 1 + SEGMENTS_AHEAD) * segment),
            },
            last_old_file: manifest.files().keys().next_back().copied(),
            until: Position(0),
            decided: None,
            compacted: 0,
            early_until: None,
            ended: Default::default(),
        });
        erasing.early_until.get_or_insert(Position(append));
        let (start, end) =
            (journal.start().0.min(append) / segment * segment, append.next_multiple_of(segment));
        let settled = Position(self.plan.passes.until().0.next_multiple_of(segment));
        if compacted != erasing.compacted
            && !erasing.decide(Position(start)..Position(end), settled, lag_ms, self.now.time)
        {
            erasing.compacted = compacted;
        }
        let (until, applied) = (erasing.until, self.group.log.applied().end.0);
        self.let_ended_segments_go();
        // No follower should have to make its next segment while the leader waits.
        self.group.log.journal.grow_for(segment);
        if applied <= until.0 && self.group.log.is_serving() {
            self.group.log.settled.plan_by(self.now.time + NEXT_LOOK);
            if append <= until.0 {
                self.close_segment(ControlItem::LogStart { partition, offset, request: None });
            }
        }
    }

    /// Has the segments settled that must go, as far as an entry on this disk follows them.
    fn let_ended_segments_go(&mut self) {
        let (now, is_alone) = (self.now.time, self.other_members().is_empty());
        let (log, segment) = (&mut self.group.log, self.config.segment_bytes);
        let Some(Erasing { until, ended, .. }) = &mut self.plan.erasing else { return };
        let limit = log.applied().end.min(log.journal.flush_position());
        let wanted = Position(until.0.min(limit.0.saturating_sub(1) / segment * segment));
        if now >= ended.1 {
            self.plan.passes.erased = if is_alone { wanted } else { ended.0.min(wanted) };
            *ended = (wanted, if self.plan.passes.erased < wanted { now + GRACE } else { now });
        }
        if now < ended.1 {
            log.settled.plan_by(ended.1);
        }
    }

    /// Blocks are made of records whose segments may stay in the journal for long.
    pub(super) fn note_early_blocks(&mut self) {
        self.plan.erasing.iter_mut().for_each(|erasing| erasing.early_until = None);
    }

    /// The kept segments with remains that end by this position and have left the journal, each
    /// with its length.
    fn unerased(&self, until: Position) -> impl DoubleEndedIterator<Item = (DenseId, u64)> {
        let end = until.min(self.group.log.journal.start()).0 / self.config.segment_bytes;
        let files = self.group.log.settled.manifest.files().iter();
        let due = files.filter(move |(_, file)| file.unerased.is_some_and(|it| it.0 < end));
        due.map(|(id, file)| (*id, file.bytes))
    }

    /// Begins to erase the remains of kept segments, oldest first. Returns whether it has.
    pub(super) fn erase_remains(&mut self) -> bool {
        let files = Vec::from_iter(self.unerased(Position(u64::MAX)).rev());
        let is_due = !files.is_empty() && self.has_come(self.plan.next_erasure);
        if is_due {
            self.run(Task::Erase(Erase::new(files)), false);
        }
        is_due
    }

    /// A file that can't be erased is rewritten. Retention may have deleted it meanwhile.
    pub(super) fn on_erased(&mut self, erased: Erased) {
        let now = self.now.time;
        for (id, result) in erased {
            let Some(file) = self.group.log.settled.manifest.file_mut(id) else { continue };
            match result {
                Ok(true) => file.unerased = None,
                Ok(false) => self.plan.next_erasure = now + NEXT_LOOK,
                // A copy would need even more room.
                Err(IoFailure::NoSpace) => self.plan.next_erasure = now + PAUSE,
                Err(failure) => {
                    (file.is_frail, self.plan.next_erasure) = (true, now + PAUSE);
                    if now >= self.plan.next_complaint {
                        self.plan.next_complaint = now + COMPLAINT_PAUSE;
                        let line = format!(
                            "old values in dense file {id} can't be erased, so the file is \
                             written anew: {failure}"
                        );
                        self.log(LogLevel::Warn, &line);
                    }
                }
            }
        }
    }

    /// Closes the segment if all members have room for the next ones. `filler` changes nothing.
    fn close_segment(&mut self, filler: ControlItem) {
        let has_room =
            self.group.log.journal.space_left() >= SEGMENTS_AHEAD * self.config.segment_bytes;
        let is_fit = |node| self.group.fitness.is_fit(node, self.now.time);
        if has_room && !self.is_disk_full() && self.other_members().into_iter().all(is_fit) {
            let log = &mut self.group.log;
            log.journal.close_segment();
            if log.control.is_empty() {
                log.control.push(filler);
            }
        }
    }

    /// The dense files that are rewritten for the sake of old values: at once for a deadline, and
    /// otherwise before their tombstones go.
    pub(super) fn files_to_erase(&self) -> BTreeSet<DenseId> {
        let (manifest, mut files) =
            (&self.group.log.settled.manifest, BTreeSet::from_iter(self.kept_before()));
        for key in manifest.with_outdated() {
            let until = match self.rules(key) {
                Some(rules) if has_deadline(&rules) => Offset(i64::MAX),
                Some(rules) => self.cleaned_ago(key, rules.delete_retention_ms),
                None => continue,
            };
            files
                .extend(manifest.outdated(key).filter(|(_, from)| *from < until).map(|(id, _)| id));
        }
        files
    }

    /// The kept segments that may have blocks of a topic from before it had its deadline.
    fn kept_before(&self) -> impl Iterator<Item = DenseId> {
        let files = self.group.log.settled.manifest.files();
        let last_old = self.plan.erasing.as_ref().and_then(|it| it.last_old_file);
        let old = last_old.into_iter().flat_map(|last| files.range(..=last));
        old.filter(|(_, file)| file.class == Class::SegmentWithCompacted).map(|(id, _)| *id)
    }

    /// Whether a deadline waits for the rewrite or the erasure of a file.
    pub(super) fn is_erasing_late(&self) -> bool {
        let manifest = &self.group.log.settled.manifest;
        self.kept_before().next().is_some()
            || self.plan.erasing.as_ref().is_some_and(|it| self.unerased(it.until).next().is_some())
            || manifest
                .with_outdated()
                .filter_map(|key| self.rules(key))
                .any(|it| has_deadline(&it))
    }

    fn rules(&self, key: PartitionKey) -> Option<Compaction> {
        settings(self.catalog, key)?.compaction
    }
}

fn has_deadline(rules: &Compaction) -> bool {
    rules.max_lag_ms < i64::MAX
}
