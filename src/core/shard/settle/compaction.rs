//! Decides which partitions are compacted, and how far, by the rules of Kafka's log cleaner.

use std::cmp::Reverse;

use crate::dense::block::bytes_of;
use crate::dense::jobs::outcomes::Outcomes;
use crate::dense::jobs::rewrite::{Pieces, Round, Source};
use crate::dense::{Block, Class, Cleaned, Lane};
use crate::metadata::topic_config::Compaction;
use crate::partition::Partition;
use crate::shard::log::evidence::Evidence;
use crate::shard::log::settled::Waits;
use crate::shard::settle::notes::Due;
use crate::shard::settle::{Allowed, Settle, settings};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// The dirty ratio of a partition that was never compacted.
const ALL_PPM: u128 = 1_000_000;
/// A round takes no more partitions once it has this many bytes.
const ROUND_BYTES: u64 = 2 << 30;
/// A piece is this part of a segment, which is what a full disk keeps in reserve.
const PIECES_PER_SEGMENT: u64 = 4;

impl Settle<'_> {
    /// The partitions in these slots whose compaction is due: first the late ones, then the
    /// dirtiest. It notes what each waits for.
    pub(super) fn due_rounds(
        &mut self,
        slots: impl IntoIterator<Item = usize>,
        waits: &mut Vec<(PartitionKey, Waits)>,
    ) -> Vec<Due> {
        let (mut rounds, mut awaits_pass) = (Vec::new(), false);
        let partitions = &self.group.log.partitions;
        self.plan.dirty.prune(partitions);
        for partition in slots.into_iter().flat_map(|slot| partitions.within(slot..slot + 1)) {
            let rules = settings(self.catalog, partition.key).and_then(|it| it.compaction);
            let Some(rules) = rules else { continue };
            let manifest = &self.group.log.settled.manifest;
            let cleaned = || manifest.cleaned(partition.key).map_or(Offset(0), Cleaned::until);
            let first = || cleaned().max(partition.log_start());
            let is_late = rules.max_lag_ms < i64::MAX
                && self.plan.dirty.of(partition, first(), manifest, self.now.wallclock)
                    >= Some(rules.max_lag_ms);
            awaits_pass |= is_late && first() >= partition.journal_from();
            let Some(evidence) = self.evidence else {
                waits.push((partition.key, Waits::Members));
                continue;
            };
            let settled_end = manifest.end(partition.key).min(partition.high_watermark());
            self.plan.needs_evidence |= evidence.end(&self.group.log, partition) < settled_end;
            let reason = match self.round(partition, &rules, is_late, evidence) {
                Ok(round) => {
                    rounds.push(round);
                    Some(Waits::Turn)
                }
                Err(reason) => reason,
            };
            waits.extend(reason.map(|reason| (partition.key, reason)));
        }
        if awaits_pass {
            self.hurry(Lane::Settle);
        }
        if self.allowed < Allowed::Compaction || !self.group.is_current() {
            return Vec::new();
        }
        rounds.sort_by_key(|due| Reverse(due.rank));
        rounds
    }

    /// Says why no round is due, if that is clear without a look at the partition's blocks.
    fn may_be_due(&self, partition: &Partition) -> Result<(), Option<Waits>> {
        let settled = &self.group.log.settled;
        // A pack keeps its values, so their tombstones must stay.
        if partition.log_start() < settled.packed.end(partition.key) {
            return Err(Some(Waits::Bucket));
        }
        if !settled.may_lack && settled.manifest.is_clean(partition.key) {
            let has_unsettled = partition.journal_from() < partition.high_watermark();
            return Err(has_unsettled.then_some(Waits::Settling));
        }
        Ok(())
    }

    /// A partition's rank and its round, or why none is due. `is_late` says that its first dirty
    /// record is too old.
    fn round(
        &self,
        partition: &Partition,
        rules: &Compaction,
        is_late: bool,
        evidence: Evidence<'_>,
    ) -> Result<Due, Option<Waits>> {
        let (key, end, settled) =
            (partition.key, partition.high_watermark(), &self.group.log.settled);
        self.may_be_due(partition)?;
        let intact = self.around_losses(partition);
        if intact.is_none() && !settled.missing(partition).is_empty() {
            return Err(Some(Waits::Repair));
        }
        let cleaned = settled.manifest.cleaned(key).map_or(Offset(0), Cleaned::until);
        let blocks = settled.manifest.blocks_from(key, partition.log_start());
        let (blocks, cleaned) =
            intact.as_ref().map_or((blocks, cleaned), |(blocks, state)| (blocks, state.until()));
        let (clean, all_dirty) = blocks.split_at(blocks.partition_point(|it| it.next <= cleaned));
        let age = |block: &Block| self.now.wallclock.0.saturating_sub(block.max_timestamp);
        let old_until = evidence.ago(Some(rules.min_lag_ms));
        let is_old =
            |block: &Block| rules.min_lag_ms == 0 || Some(block.max_timestamp) <= old_until;
        let stable = partition.stable_offset();
        let last = Offset(stable.0 - 1);
        // The record before an open transaction must stay, and a round keeps no aborted one.
        let limit = if stable < end { last } else { end };
        let limit = limit.min(evidence.end(&self.group.log, partition));
        let dirty = all_dirty.iter().take_while(|block| block.next <= limit && is_old(block));
        let dirty = &all_dirty[..dirty.count()];
        let cleanable = dirty.last().map_or(cleaned, |block| block.next);
        let (dirty_bytes, clean_bytes) = (u128::from(bytes_of(dirty)), u128::from(bytes_of(clean)));
        let dirty_ppm = (dirty_bytes * ALL_PPM).div_ceil((dirty_bytes + clean_bytes).max(1));
        // Later records may have older timestamps.
        let is_late =
            is_late || dirty.iter().any(|block| block.bytes > 0 && age(block) > rules.max_lag_ms);
        // A round for the sake of tombstones goes no further than it must. Otherwise the members
        // would urge each other on forever.
        let until = match dirty_ppm > u128::from(rules.dirty_ratio_ppm) || is_late {
            true => cleanable,
            false => self.plan.tombstones.urged(key).clamp(cleaned, cleanable),
        };
        let tombstones_before = self.tombstones_before(partition, rules);
        let tombstones_before = tombstones_before.filter(|_| intact.is_none());
        let blocks = &blocks[..blocks.partition_point(|block| block.first < until)];
        if blocks.is_empty() || until > stable || (until == cleaned && tombstones_before.is_none())
        {
            let is_held = stable < end && all_dirty.get(dirty.len()).is_some_and(is_old);
            let reasons = [
                (is_held, Waits::Transaction),
                (self.ripe_here(partition, rules).is_some(), Waits::Members),
                (dirty_bytes > 0, Waits::Ratio),
                (dirty.len() < all_dirty.len(), Waits::Lag),
                (partition.journal_from() < end, Waits::Settling),
            ];
            return Err(reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason)));
        }
        if !self.plan.merges.has_room(self.room_for_round(blocks), self.now.time) {
            return Err(Some(Waits::Space));
        }
        let round = Round {
            until,
            tombstones_before: tombstones_before.unwrap_or_default(),
            last,
            delete_retention_ms: rules.delete_retention_ms,
            not_before: self.now.wallclock.max(evidence.wallclock().unwrap_or_default()),
        };
        Ok(Due { rank: (is_late, dirty_ppm as u32), key, round })
    }

    /// Begins one job for the first of these rounds.
    pub(super) fn compact(&mut self, due: &[Due]) -> bool {
        let mut rounds = Vec::from_iter(due.iter().map(|&Due { key, round, .. }| {
            let log = &self.group.log;
            let start = log.partitions.by_key(key).expect("its round was just planned").log_start();
            let blocks = log.settled.manifest.blocks_from(key, start);
            let blocks = blocks[..blocks.partition_point(|it| it.first < round.until)].to_vec();
            Source { round: Some(round), ..self.source(key, blocks) }
        }));
        let (mut bytes, mut room) = (0, 0);
        rounds.retain(|source| {
            let more = bytes + bytes_of(&source.blocks);
            let needs = self.room_for_round(&source.blocks).max(more.min(self.piece_room()));
            let fits = bytes < ROUND_BYTES && self.plan.merges.has_room(needs, self.now.time);
            (bytes, room) = if fits { (more, needs.max(room)) } else { (bytes, room) };
            fits
        });
        rounds.sort_unstable_by_key(|source| source.key);
        for source in &mut rounds {
            let found = self.group.log.partitions.by_key(source.key).zip(source.round);
            let (partition, round) = found.expect("its round was just planned");
            if let Some((mut blocks, cleaned)) = self.around_losses(partition) {
                blocks.retain(|block| block.first < round.until);
                (source.blocks, source.cleaned) = (blocks, Some(cleaned));
            }
            let aborted = partition.aborted_by_marker(partition.log_start(), round.until);
            source.outcomes = Outcomes::new(aborted.collect());
        }
        let Some(task) = self.rewrite_task(Class::Compacted, rounds, self.is_disk_full()) else {
            return false;
        };
        let more_pieces = (bytes / self.piece_bytes()) as u32;
        let last = self.group.log.settled.manifest.skip_files(more_pieces);
        let pieces = Pieces { bytes: self.piece_bytes(), last, room: self.piece_room() };
        self.begin_rewrite(task.in_pieces(pieces, room), room);
        true
    }

    /// The size of the files that compaction writes.
    pub(super) fn piece_bytes(&self) -> u64 {
        self.config.segment_bytes / PIECES_PER_SEGMENT
    }

    /// Pieces may free nothing for a while, as long as their old files have other blocks. So they
    /// leave half of a full disk's reserve, with which those files can be rewritten.
    fn piece_room(&self) -> u64 {
        self.piece_bytes() + if self.is_disk_full() { self.config.segment_bytes / 2 } else { 0 }
    }

    /// The free space that a round needs for these blocks. An old file only goes once all its
    /// blocks are replaced. On a full disk it is worth a try all the same, since most may be
    /// dropped.
    fn room_for_round(&self, blocks: &[Block]) -> u64 {
        let by_file = blocks.chunk_by(|a, b| a.file == b.file).map(bytes_of);
        let largest = by_file.max().filter(|_| !self.is_disk_full()).unwrap_or(0);
        largest.max(self.piece_room()).min(bytes_of(blocks))
    }
}
