//! Takes the values that compaction has removed off the disk.
//!
//! An old value may lie in a dense file that has live blocks of other partitions, in the journal,
//! and in files that were segments before. Dense files are always rewritten in the end. The others
//! only go for `max.compaction.lag.ms`: the leader closes its segment, each member settles and
//! removes all before it, and no file is used again.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::dense::{Class, Cleaned};
use crate::journal::page::Page;
use crate::metadata::topic_config::Compaction;
use crate::partition::Partition;
use crate::shard::boundary::output::Output;
use crate::shard::log::entry::ControlItem;
use crate::shard::settle::{Allowed, Settle, settings};
use hutong_protocol::limits::SEGMENTS_AHEAD;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Time;

/// The cluster level from which on followers accept a segment that is closed early.
const CLOSING_FROM: FeatureLevel = FeatureLevel(3);
/// The shortest time between two erasures of a journal. Each takes a new segment.
const PAUSE_MIN_MS: i64 = 30_000;
/// How soon a leader looks again whether it can close another segment.
const NEXT_LOOK: Duration = Duration::from_secs(1);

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
}

impl<P: Page> Settle<'_, P> {
    /// The partitions that have records and a deadline, with their `max.compaction.lag.ms`.
    fn with_deadline(&self) -> impl Iterator<Item = (&Partition, i64)> {
        self.group.log.partitions.iter().filter_map(|partition| {
            let lag_ms = self.rules(partition.key).filter(has_deadline)?.max_lag_ms;
            (partition.high_watermark().0 > 0).then_some((partition, lag_ms))
        })
    }

    /// Has the journal settled and removed, if it may have values that a round has dropped.
    pub(super) fn erase_journal(&mut self) {
        if self.allowed < Allowed::Compaction || self.catalog.level() < CLOSING_FROM {
            return;
        }
        let (group, manifest) = (self.group.log.id, &self.group.log.settled.manifest);
        let (mut shortest, mut compacted) = (None, 0);
        for (partition, lag_ms) in self.with_deadline() {
            compacted +=
                manifest.cleaned(partition.key).map(Cleaned::until).map_or(0, |it| it.0.into());
            if shortest.is_none_or(|(shortest, _)| lag_ms < shortest) {
                shortest = Some((lag_ms, (partition.key, partition.log_start())));
            }
        }
        if shortest.is_some() != self.plan.erasing.is_some() {
            self.outputs.push_back(Output::SetErasing { group, is_on: shortest.is_some() });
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
        });
        // A tombstone that came after the last decision has that long. Older values are gone.
        let waited_ms = erasing.decided.map(|at| self.now.time.since(at).as_millis() as i64);
        if compacted != erasing.compacted
            && waited_ms.is_none_or(|ms| ms >= lag_ms.max(PAUSE_MIN_MS))
        {
            erasing.until = erasing.reused_until.max(Position(append.next_multiple_of(segment)));
            (erasing.decided, erasing.compacted) = (Some(self.now.time), compacted);
        }
        let (until, applied) = (erasing.until, self.group.log.applied().end.0);
        self.plan.passes.erased =
            until.min(Position(applied.saturating_sub(1) / segment * segment));
        // No follower should have to make its next segment while the leader waits.
        self.group.log.journal.grow_for(segment);
        if applied <= until.0 && self.group.log.is_serving() {
            self.group.log.settled.plan_by(self.now.time + NEXT_LOOK);
            if append <= until.0 {
                self.close_segment(ControlItem::LogStart { partition, offset, request: None });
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
        let (manifest, mut files) = (&self.group.log.settled.manifest, BTreeSet::new());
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

    /// Whether a deadline waits for the rewrite of a file.
    pub(super) fn is_erasing_late(&self) -> bool {
        let manifest = &self.group.log.settled.manifest;
        let last_old = self.plan.erasing.as_ref().and_then(|it| it.last_old_file);
        let mut old = last_old.into_iter().flat_map(|last| manifest.files().range(..=last));
        old.any(|(_, file)| file.class == Class::SegmentWithCompacted)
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
