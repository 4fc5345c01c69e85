//! Decides which partitions are compacted, and how far, by the rules of Kafka's log cleaner.
//!
//! A *round* compacts a partition from its start up to some offset. Blocks that no round has
//! reached are *dirty*. `tombstones` decides which tombstones a round may drop.

pub(super) mod tombstones;

use std::cmp::Reverse;

use crate::dense::block::bytes_of;
use crate::dense::jobs::outcomes::Outcomes;
use crate::dense::jobs::rewrite::{OutputFiles, Round, Source};
use crate::dense::{Block, Class, Cleaned};
use crate::metadata::settings::topic_config::Compaction;
use crate::partition::Partition;
use crate::shard::log::read_barrier::BarrierProof;
use crate::shard::log::settled::Waits;
use crate::shard::storage::settle::ages::Ages;
use crate::shard::storage::settle::context::{Allowed, Context};
use crate::shard::storage::settle::job_slots::{JobSlots, Proposal};
use crate::shard::storage::settle::rewrites::{self, output_bytes};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Offset;

/// The dirty ratio of a partition that was never compacted, in parts per million.
const ALL_PPM: u128 = 1_000_000;
/// A job takes no more partitions once it has this many bytes.
const JOB_BYTES: u64 = 2 << 30;

/// Proposes the compaction of one group's partitions.
#[derive(Debug, Default)]
pub(super) struct Compactor {
    /// The age of each partition's first dirty record.
    dirty: Ages,
    pub tombstones: tombstones::Tombstones,
    /// Whether a round of compaction could reach a higher offset if the shard had a newer barrier
    /// proof.
    pub needs_proof: bool,
}

/// A partition whose compaction is due.
#[derive(Debug)]
pub(super) struct DueRound {
    pub key: PartitionKey,
    /// Whether the partition's `max.compaction.lag.ms` has passed.
    pub is_late: bool,
    dirty_ppm: u32,
    round: Round,
}

/// The state of compaction in some of a group's partitions.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The due rounds, the most pressing one first.
    pub due: Vec<DueRound>,
    /// The reason why each partition isn't compacted further.
    pub waits: Vec<(PartitionKey, Waits)>,
    /// Whether `max.compaction.lag.ms` has passed for records that are still in the journal, and so
    /// must be settled before they can be compacted.
    pub needs_settle_job: bool,
}

/// Sorts the rounds that are past their deadline to the front, and then those of the dirtiest
/// partitions.
pub(super) fn sort_by_priority(rounds: &mut [DueRound]) {
    rounds.sort_by_key(|due| Reverse((due.is_late, due.dirty_ppm)));
}

impl Compactor {
    /// Finds out which compacted partitions are due for a round of compaction, and why the others
    /// wait. `slots` are indexes into the Raft group's table of partitions.
    pub fn check(
        &mut self,
        context: &Context<'_>,
        job_slots: &JobSlots,
        slots: impl IntoIterator<Item = usize>,
    ) -> Findings {
        let mut findings = Findings::default();
        let log = &context.group.log;
        let manifest = &log.settled.manifest;
        self.dirty.prune(&log.partitions);
        for partition in slots.into_iter().flat_map(|slot| log.partitions.within(slot..slot + 1)) {
            let key = partition.key;
            let Some(rules) = context.compaction(key) else { continue };
            let mut is_late = false;
            if rules.has_deadline() {
                let cleaned = manifest.cleaned(key).map_or(Offset(0), Cleaned::until);
                let first_dirty = cleaned.max(partition.log_start());
                let age = self.dirty.of(partition, first_dirty, manifest, context.now.wallclock);
                is_late = age >= Some(rules.max_lag_ms);
                findings.needs_settle_job |= is_late && first_dirty >= partition.journal_from();
                findings.needs_settle_job |= log.owed_compaction(partition, context.catalog)
                    > Some(partition.journal_from());
            }
            let Some(proof) = context.proof else {
                findings.waits.push((key, Waits::Members));
                continue;
            };
            let settled_end = manifest.end(key).min(partition.high_watermark());
            self.needs_proof |= proof.end(log, partition) < settled_end;
            let reason = match self.round(context, job_slots, partition, &rules, is_late, proof) {
                Ok(round) => {
                    findings.due.push(round);
                    Some(Waits::Turn)
                }
                Err(reason) => reason,
            };
            findings.waits.extend(reason.map(|reason| (key, reason)));
        }
        if context.allowed < Allowed::Compaction || !context.group.is_current() {
            findings.due.clear();
        }
        sort_by_priority(&mut findings.due);
        findings
    }

    /// A partition's next round. `is_late` says that its first dirty record is past the deadline.
    ///
    /// # Errors
    /// Why no round is due, or `None` if nothing is left to compact.
    fn round(
        &self,
        context: &Context<'_>,
        job_slots: &JobSlots,
        partition: &Partition,
        rules: &Compaction,
        is_late: bool,
        proof: BarrierProof<'_>,
    ) -> Result<DueRound, Option<Waits>> {
        let key = partition.key;
        let log = &context.group.log;
        let settled = &log.settled;
        let end = partition.high_watermark();
        let has_unsettled = partition.journal_from() < end;
        // Compaction doesn't reach the values in the bucket. So a partition with records there
        // isn't compacted, which keeps the tombstones of those values.
        if partition.log_start() < settled.packed.end(key) {
            return Err(Some(Waits::Bucket));
        }
        if !settled.may_lack && settled.manifest.is_clean(key) {
            return Err(has_unsettled.then_some(Waits::Settling));
        }
        let around_losses = AroundLosses::of(context, partition);
        let (blocks, cleaned) = match &around_losses {
            Some(intact) => (&intact.blocks[..], intact.cleaned.until()),
            None if !settled.missing(partition).is_empty() => return Err(Some(Waits::Repair)),
            None => (
                settled.manifest.blocks_from(key, partition.log_start()),
                settled.manifest.cleaned(key).map_or(Offset(0), Cleaned::until),
            ),
        };
        let (clean, dirty) = blocks.split_at(blocks.partition_point(|block| block.next <= cleaned));

        // With a deadline, clock jumps count towards the age, so that a long downtime doesn't delay
        // compaction.
        let old_until = match rules.has_deadline() {
            true => proof.ago_with_jumps(rules.min_lag_ms),
            false => proof.ago(Some(rules.min_lag_ms)),
        };
        let is_old_enough =
            |block: &Block| rules.min_lag_ms == 0 || Some(block.max_timestamp) <= old_until;
        let stable = partition.stable_offset();
        let last_stable = Offset(stable.0 - 1);
        // Compaction stops short of the last record before an open transaction. That record must
        // stay, and compaction would drop it if it was aborted.
        let limit = if stable < end { last_stable } else { end };
        let limit = limit.min(proof.end(log, partition));
        let is_cleanable = |block: &&Block| block.next <= limit && is_old_enough(block);
        let (cleanable, held) = dirty.split_at(dirty.iter().take_while(is_cleanable).count());
        let cleanable_end = cleanable.last().map_or(cleaned, |block| block.next);
        let dirty_bytes = u128::from(bytes_of(cleanable));
        let all_bytes = dirty_bytes + u128::from(bytes_of(clean));
        let dirty_ppm = (dirty_bytes * ALL_PPM).div_ceil(all_bytes.max(1));
        // All dirty blocks are checked against the deadline, since later records may have older
        // timestamps than the first dirty one.
        let age = |block: &Block| context.now.wallclock.0.saturating_sub(block.max_timestamp);
        let is_late = is_late
            || cleanable.iter().any(|block| block.bytes > 0 && age(block) > rules.max_lag_ms);

        let until = if dirty_ppm > u128::from(rules.dirty_ratio_ppm) || is_late {
            cleanable_end
        } else {
            // This compaction only runs so that another replica can drop its tombstones, so it goes
            // no further than that replica needs. Otherwise the replicas would make each other
            // compact forever.
            self.tombstones.needed_by_others(key).clamp(cleaned, cleanable_end)
        };
        // After a move, the records that the source had compacted must be compacted here, too. The
        // source has already found them old enough and stable. Their last block may also have
        // records that are neither, so this round may end within that block.
        let owed = log.owed_compaction(partition, context.catalog);
        let owed = owed.filter(|owed| blocks.last().is_some_and(|last| *owed <= last.next));
        let until = until.max(owed.unwrap_or_default());
        let is_late = is_late || owed.is_some();
        let tombstones_before = match around_losses {
            None => self.tombstones.droppable_before(context, partition, rules),
            Some(_) => None,
        };
        let blocks = &blocks[..blocks.partition_point(|block| block.first < until)];
        let changes_nothing = until == cleaned && tombstones_before.is_none();
        if blocks.is_empty() || until > stable || changes_nothing {
            let reasons = [
                (stable < end && held.first().is_some_and(is_old_enough), Waits::Transaction),
                (tombstones::ripe_here(context, partition, rules).is_some(), Waits::Members),
                (dirty_bytes > 0, Waits::Ratio),
                (!held.is_empty(), Waits::Lag),
                (has_unsettled, Waits::Settling),
            ];
            return Err(reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason)));
        }
        if !job_slots.may_have_room(room_for_round(context, blocks), context.now.time) {
            return Err(Some(Waits::Space));
        }
        let round = Round {
            until,
            tombstones_before: tombstones_before.unwrap_or_default(),
            last: last_stable,
            delete_retention_ms: rules.delete_retention_ms,
            not_before: context.now.wallclock.max(proof.wallclock().unwrap_or_default()),
        };
        Ok(DueRound { key, is_late, dirty_ppm: dirty_ppm as u32, round })
    }

    /// Proposes one job that compacts as many of the `due` partitions as fit into it.
    pub fn propose(
        &self,
        context: &mut Context<'_>,
        job_slots: &JobSlots,
        due: &[DueRound],
    ) -> Option<Proposal> {
        let log = &context.group.log;
        let mut sources = Vec::new();
        let mut bytes = 0;
        let mut needs_bytes = 0;
        for &DueRound { key, round, .. } in due {
            let partition = log.partitions.by_key(key).expect("its round was just planned");
            let blocks = log.settled.manifest.blocks_from(key, partition.log_start());
            let blocks = &blocks[..blocks.partition_point(|block| block.first < round.until)];
            let bytes_with_it = bytes + bytes_of(blocks);
            let room = room_for_round(context, blocks).max(bytes_with_it.min(output_room(context)));
            if bytes < JOB_BYTES && job_slots.may_have_room(room, context.now.time) {
                bytes = bytes_with_it;
                needs_bytes = room.max(needs_bytes);
                sources.push(source_of_round(context, partition, blocks, round));
            }
        }
        sources.sort_unstable_by_key(|source| source.key);
        let task = rewrites::task(context, Class::Compacted, sources, context.is_disk_full())?;
        let more_output_files = (bytes / output_bytes(context)) as u32;
        let last = context.group.log.settled.manifest.skip_files(more_output_files);
        let output_files =
            OutputFiles { bytes: output_bytes(context), last, room: output_room(context) };
        let task = task.in_output_files(output_files, needs_bytes);
        Some(rewrites::propose(context, task, needs_bytes))
    }
}

/// The input of a round over these blocks of a partition.
fn source_of_round(
    context: &Context<'_>,
    partition: &Partition,
    blocks: &[Block],
    round: Round,
) -> Source {
    let mut source = rewrites::source(context, partition.key, blocks.to_vec());
    source.round = Some(round);
    if let Some(AroundLosses { mut blocks, cleaned }) = AroundLosses::of(context, partition) {
        blocks.retain(|block| block.first < round.until);
        source.blocks = blocks;
        source.cleaned = Some(cleaned);
    }
    let aborted = partition.aborted_by_marker(partition.log_start(), round.until);
    source.outcomes = Outcomes::new(aborted.collect());
    source
}

/// A partition that is compacted although some of its records are lost. Its rounds must keep all
/// tombstones, since an operator may put the lost records back.
struct AroundLosses {
    /// The intact blocks.
    blocks: Vec<Block>,
    /// How far the intact blocks are compacted.
    cleaned: Cleaned,
}

impl AroundLosses {
    /// `None` if no record is missing, or if another member may have the missing ones.
    fn of(context: &Context<'_>, partition: &Partition) -> Option<AroundLosses> {
        let key = partition.key;
        let settled = &context.group.log.settled;
        if !settled.may_lack || !context.is_only_member() || settled.missing(partition).is_empty() {
            return None;
        }
        let manifest = &settled.manifest;
        let mut blocks = manifest.blocks_from(key, partition.log_start()).to_vec();
        blocks.retain(|block| manifest.flaw(block).is_none());
        // The manifest only counts a partition as compacted up to its first damaged block that
        // compaction hasn't gone through. So the offset is computed without the damaged blocks.
        let until = manifest.cleaned_without_flaws(key);
        let mut cleaned = manifest.cleaned(key).cloned().unwrap_or_default();
        cleaned.add_round(until, context.now.wallclock, i64::MAX);
        Some(AroundLosses { blocks, cleaned })
    }
}

/// The free disk space in bytes that compaction needs before it begins another output file. New
/// files may free nothing for a while, as long as the old files have other live blocks. So on a
/// full disk they leave half of the reserve, with which the old files can be rewritten.
fn output_room(context: &Context<'_>) -> u64 {
    let reserve = if context.is_disk_full() { context.config.segment_bytes / 2 } else { 0 };
    output_bytes(context) + reserve
}

/// The free disk space that a round needs for these blocks. An old file only goes once all its
/// blocks are replaced, so there should be room for the largest. On a full disk a round is worth a
/// try without that room, since it may drop most records.
fn room_for_round(context: &Context<'_>, blocks: &[Block]) -> u64 {
    let by_file = blocks.chunk_by(|block, next| block.file == next.file).map(bytes_of);
    let largest = by_file.max().filter(|_| !context.is_disk_full()).unwrap_or(0);
    largest.max(output_room(context)).min(bytes_of(blocks))
}
