//! Decides which partitions are compacted, and how far, by the rules of Kafka's log cleaner.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::dense::block::bytes_of;
use crate::dense::jobs::rewrite::{Round, Source};
use crate::dense::{Block, Cleaned, Lane};
use crate::journal::page::Page;
use crate::metadata::topic_config::Compaction;
use crate::model::position::Offset;
use crate::partition::Partition;
use crate::shard::log::settled::Waits;
use crate::shard::settle::{Allowed, Settle, settings};

/// The dirty ratio of a partition that was never compacted.
const ALL_PPM: u128 = 1_000_000;

impl<P: Page> Settle<'_, P> {
    /// The partitions whose compaction is due: first the late ones, then the dirtiest. Also returns
    /// whether one is late, and notes what the others wait for.
    pub(super) fn due_rounds(&mut self) -> (Vec<Source>, bool) {
        let (mut rounds, mut waits, mut awaits_pass) = (Vec::new(), BTreeMap::new(), false);
        self.plan.dirty.retain(|key| self.group.partitions.slot(key).is_some());
        for partition in self.group.partitions.iter() {
            let rules = settings(self.catalog, partition.key).and_then(|it| it.compaction);
            let Some(rules) = rules else { continue };
            let shelf = &self.group.settled.shelf;
            let cleaned = shelf.cleaned(partition.key).map_or(Offset(0), Cleaned::until);
            let first = (partition, cleaned.max(partition.log_start()));
            let is_late = rules.max_lag_ms < i64::MAX
                && self.plan.dirty.of(first, shelf, self.now.wallclock) >= Some(rules.max_lag_ms);
            awaits_pass |= is_late && first.1 >= partition.journal_from();
            let reason = match self.round(partition, &rules, is_late) {
                Ok(round) => {
                    rounds.push(round);
                    Some(Waits::Turn)
                }
                Err(reason) => reason,
            };
            waits.extend(reason.map(|reason| (partition.key, reason)));
        }
        self.group.log.settled.waits = waits;
        if awaits_pass {
            self.hurry(Lane::Settle);
        }
        if self.allowed < Allowed::Compaction || !self.group.is_current() {
            return (Vec::new(), false);
        }
        rounds.sort_by_key(|(rank, _)| Reverse(*rank));
        let is_late = rounds.first().is_some_and(|((is_late, _), _)| *is_late);
        (rounds.into_iter().map(|(_, source)| source).collect(), is_late)
    }

    /// A partition's rank and its round, or why none is due. `is_late` says that its first dirty
    /// record is too old.
    fn round(
        &self,
        partition: &Partition,
        rules: &Compaction,
        is_late: bool,
    ) -> Result<((bool, u128), Source), Option<Waits>> {
        let (key, end, settled) = (partition.key, partition.high_watermark(), &self.group.settled);
        if !settled.missing(partition).is_empty() {
            return Err(Some(Waits::Repair));
        }
        let cleaned = settled.shelf.cleaned(key).map_or(Offset(0), Cleaned::until);
        let blocks = settled.shelf.blocks_from(key, partition.log_start());
        let (clean, all_dirty) = blocks.split_at(blocks.partition_point(|it| it.next <= cleaned));
        let age = |block: &Block| self.now.wallclock.0.saturating_sub(block.max_timestamp);
        let is_old = |block: &Block| rules.min_lag_ms == 0 || age(block) >= rules.min_lag_ms;
        let stable = partition.stable_offset();
        let last = Offset(stable.0 - 1);
        // The record before an open transaction must stay, and a round keeps no aborted one.
        let limit = if stable < end { last } else { end };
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
        if !self.plan.merges.has_room(bytes_of(blocks), self.now.time) {
            return Err(Some(Waits::Space));
        }
        let round = Some(Round {
            until,
            tombstones_before: tombstones_before.unwrap_or_default(),
            last,
            delete_retention_ms: rules.delete_retention_ms,
        });
        Ok(((is_late, dirty_ppm), Source { round, ..self.source(key, blocks.to_vec()) }))
    }
}
