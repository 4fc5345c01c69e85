//! Copies blocks into new files, to free disk space or to make reads cheaper. A *kept segment* is a
//! segment of the journal that has become a dense file without a copy.
//!
//! In the order of their priority, these files are copied:
//!
//! 1. A *wasteful* file, which is mostly deleted records, is damaged, or has values to erase.
//! 2. Several *thin* files, which are small or have small blocks, into one.
//! 3. The small blocks of a kept segment. This *thins out* the segment, whose other blocks stay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::dense::block::bytes_of;
use crate::dense::manifest::File;
use crate::dense::{Block, Class};
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::job_slots::{JobSlots, Proposal};
use crate::shard::storage::settle::rewrites;
use crate::shard::storage::settle::tiering::leaves_disk_soon;
use hutong_protocol::limits::{DENSE_MERGE_FILES, KEPT_SMALL_BLOCKS_MAX, SMALL_BLOCK_BYTES};
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::time::Time;

/// Files with fewer live bytes are merged, because there would be too many of them.
const SMALL_FILE_BYTES: u64 = 16 << 20;
/// A file of this size isn't merged again.
const LARGE_FILE_BYTES: u64 = 2 << 30;
/// A file of which less than half is live is rewritten after this time. Often the rest expires
/// before.
const SPARSE_WAIT: Duration = Duration::from_secs(30);
/// On a full disk, a file is rewritten at once if that frees more than its size divided by this
/// number.
const FULL_DISK_PART: u64 = 32;
/// Small runs are always copied out of a kept segment if their size is at most that of its batches
/// divided by this number.
const CHEAP_COPY_PART: u64 = 8;
/// Copying the small blocks out of a kept segment may be hurried for the sake of
/// `max.compaction.lag.ms`. The next such copy then waits this many times as long as the hurried
/// one had run.
const HURRIED_PAUSE_TIMES: u32 = 20;
/// The longest pause in copying small blocks out of kept segments, after such a copy was hurried
/// for the sake of `max.compaction.lag.ms`.
const GIVING_WAY_MAX: Duration = Duration::from_secs(600);

/// Proposes the merges of one group.
#[derive(Debug, Default)]
pub(super) struct Merger {
    /// For each dense file of which less than half is live, since when that has been so.
    sparse_since: BTreeMap<DenseId, Time>,
    /// When the running job began, if it copies small blocks out of a kept segment.
    thinning_since: Option<Time>,
    next_thinning: Time,
}

impl Merger {
    /// Proposes the most pressing merge. The files `to_erase` have values that must leave the disk.
    /// `is_deadline_waiting` says that the job would be hurried for the sake of a deadline.
    pub fn propose(
        &mut self,
        context: &mut Context<'_>,
        job_slots: &JobSlots,
        to_erase: &BTreeSet<DenseId>,
        is_deadline_waiting: bool,
    ) -> Option<Proposal> {
        if let Some(file) = self.wasteful_file(context, job_slots, to_erase) {
            copy_file(context, file)
        } else if let Some(files) = thin_files(context, job_slots) {
            copy_blocks(context, &files, |_, _, _| true, false)
        } else {
            self.thin_out(context, job_slots, is_deadline_waiting)
        }
    }

    /// Proposes to rewrite a wasteful file, but no other merge. That frees space for a snapshot.
    pub fn propose_shrinking(
        &mut self,
        context: &mut Context<'_>,
        job_slots: &JobSlots,
        to_erase: &BTreeSet<DenseId>,
    ) -> Option<Proposal> {
        let file = self.wasteful_file(context, job_slots, to_erase)?;
        copy_file(context, file)
    }

    /// Notes that the running rewrite is hurried to meet `max.compaction.lag.ms`. If it copies
    /// small blocks out of a kept segment, the next such copy waits. Otherwise a short lag would
    /// get all these copies done at full speed.
    pub fn on_deadline(&mut self, now: Time) {
        if let Some(since) = self.thinning_since.take() {
            self.next_thinning = now + GIVING_WAY_MAX.min(HURRIED_PAUSE_TIMES * now.since(since));
        }
    }

    /// Notes that a job in the job slot for rewrites has reported.
    pub fn on_rewrite_report(&mut self) {
        self.thinning_since = None;
    }

    /// The wasteful file with the fewest live bytes, if the disk may have room for its copy.
    fn wasteful_file(
        &mut self,
        context: &Context<'_>,
        job_slots: &JobSlots,
        to_erase: &BTreeSet<DenseId>,
    ) -> Option<DenseId> {
        let now = context.now.time;
        let is_disk_full = context.is_disk_full();
        let files = context.group.log.settled.manifest.files();
        self.sparse_since.retain(|id, _| files.contains_key(id));
        let wasteful = files.iter().filter(|(id, file)| {
            // If most of a kept segment had already expired in the journal, its other records have
            // a longer retention. Waiting for them to expire wouldn't pay.
            let was_sparse_at_first = file.class.is_kept() && 2 * file.batch_bytes < file.bytes;
            let stays_sparse = frees_over(2, file)
                && (now.since(*self.sparse_since.entry(**id).or_insert(now)) >= SPARSE_WAIT
                    || was_sparse_at_first);
            let helps_full_disk = is_disk_full && frees_over(FULL_DISK_PART, file);
            (stays_sparse || helps_full_disk || file.is_frail || to_erase.contains(id))
                && file.flaws.is_empty()
        });
        let (id, file) = wasteful.min_by_key(|(_, file)| file.live_bytes)?;
        job_slots.may_have_room(file.live_bytes, now).then_some(*id)
    }

    /// Proposes to copy the small or compacted blocks out of the oldest kept segment that has any.
    fn thin_out(
        &mut self,
        context: &mut Context<'_>,
        job_slots: &JobSlots,
        is_deadline_waiting: bool,
    ) -> Option<Proposal> {
        let now = context.now.time;
        let is_crowded = has_too_many_small_blocks(context);
        let giving_way = if is_deadline_waiting { GIVING_WAY_MAX } else { Duration::ZERO };
        if context.is_disk_full() || (now < self.next_thinning + giving_way && !is_crowded) {
            return None;
        }
        let (&id, file) = context.group.log.settled.manifest.files().iter().find(|(_, file)| {
            let run_bytes = match keeps_small_runs(context, file) {
                true => file.tiny_run_bytes,
                false => file.small_run_bytes,
            };
            let has_blocks_to_copy = run_bytes > 0
                || file.class == Class::SegmentWithCompacted
                || excess_blocks(file) > 0;
            has_blocks_to_copy
                && file.flaws.is_empty()
                && job_slots.may_have_room(file.live_bytes, now)
        })?;
        let has_compacted = file.class == Class::SegmentWithCompacted;
        let has_excess_blocks = excess_blocks(file) > 0;
        let has_costly_runs = match keeps_small_runs(context, file) {
            true => Block::has_tiny_runs,
            false => Block::has_small_runs,
        };
        let may_wait_for_packs =
            file.class == Class::Segment && context.bucket_owner().is_some() && !is_crowded;
        let is_worth_a_copy = |context: &Context<'_>, key, block: &Block| {
            let is_small = u64::from(block.bytes) < SMALL_BLOCK_BYTES;
            !(may_wait_for_packs && leaves_disk_soon(context, key))
                && (has_costly_runs(block) || has_compacted || (has_excess_blocks && is_small))
        };
        let proposal = copy_blocks(context, &[id], is_worth_a_copy, false)?;
        self.thinning_since = Some(now);
        self.next_thinning = now;
        Some(proposal)
    }
}

/// Whether the small blocks of kept segments take so much memory that copying them can't wait for
/// the disk's idle time.
pub(super) fn has_too_many_small_blocks(context: &Context<'_>) -> bool {
    let blocks: u64 = context.group.log.settled.manifest.files().values().map(excess_blocks).sum();
    blocks > KEPT_SMALL_BLOCKS_MAX / context.group_count as u64
}

/// Whether a kept segment's small runs stay in it. That is so if it has little padding, and they
/// are too many for a cheap copy. The limit for padding is looser than that for keeping a segment
/// (`keeping/choice`), since the records of compacted topics have left it by now.
fn keeps_small_runs(context: &Context<'_>, file: &File) -> bool {
    5 * file.batch_bytes >= 4 * context.config.segment_bytes
        && file.small_run_bytes > file.batch_bytes / CHEAP_COPY_PART
}

/// How many more blocks a kept segment has than it would have if none of them were small.
fn excess_blocks(file: &File) -> u64 {
    let excess = file.live_blocks.saturating_sub(file.live_bytes / SMALL_BLOCK_BYTES);
    if file.class.is_kept() { excess } else { 0 }
}

/// Whether a rewrite would free more than `1 / part` of a file.
fn frees_over(part: u64, file: &File) -> bool {
    let bytes = if file.class.is_kept() { file.bytes } else { file.batch_bytes };
    part * bytes.saturating_sub(file.live_bytes) > bytes
}

/// The oldest thin files of one class and a similar size, if there are enough for a merge. This is
/// size-tiered merging: a byte is only copied again when its file grows several times over.
fn thin_files(context: &Context<'_>, job_slots: &JobSlots) -> Option<Vec<DenseId>> {
    if context.is_disk_full() {
        return None;
    }
    let growth = DENSE_MERGE_FILES as u64;
    let mut by_size_and_class: BTreeMap<_, Vec<DenseId>> = BTreeMap::new();
    for (id, file) in context.group.log.settled.manifest.files() {
        let small_bytes = match file.class {
            // Files of compacted topics are only merged while they are smaller than those that
            // compaction writes. Larger files would need more disk space to be compacted again.
            Class::Compacted => SMALL_FILE_BYTES.min(rewrites::output_bytes(context)),
            _ => SMALL_FILE_BYTES,
        };
        let thin_below = small_bytes.max(file.live_blocks * SMALL_BLOCK_BYTES);
        if file.live_bytes < thin_below.min(LARGE_FILE_BYTES)
            && !file.class.is_kept()
            && file.flaws.is_empty()
            && job_slots.may_have_room(file.live_bytes * growth, context.now.time)
        {
            let magnitude = (file.live_bytes / (64 << 10)).max(1).ilog(growth);
            by_size_and_class.entry((magnitude, file.class)).or_default().push(*id);
        }
    }
    let enough = by_size_and_class.values().find_map(|files| files.get(..DENSE_MERGE_FILES));
    enough.map(<[DenseId]>::to_vec)
}

fn copy_file(context: &mut Context<'_>, id: DenseId) -> Option<Proposal> {
    let frees_space = frees_over(FULL_DISK_PART, &context.group.log.settled.manifest.files()[&id]);
    copy_blocks(context, &[id], |_, _, _| true, frees_space)
}

/// Proposes to copy the wanted blocks of these files into one. A kept segment has records of all
/// classes, and takes one job for each class.
fn copy_blocks(
    context: &mut Context<'_>,
    files: &[DenseId],
    is_wanted: impl Fn(&Context<'_>, PartitionKey, &Block) -> bool,
    frees_space: bool,
) -> Option<Proposal> {
    let manifest = &context.group.log.settled.manifest;
    let old_class = manifest.files()[&files[0]].class;
    let mut new_class = Some(old_class).filter(|class| !class.is_kept());
    let mut sources = Vec::new();
    for (key, blocks) in manifest.partitions() {
        let is_copied =
            |block: &Block| files.contains(&block.file) && is_wanted(context, key, block);
        let blocks = Vec::from_iter(blocks.iter().copied().filter(is_copied));
        if blocks.is_empty() {
            continue;
        }
        let class = context.class_of(key);
        if !old_class.is_kept() || class == *new_class.get_or_insert(class) {
            sources.push(rewrites::source(context, key, blocks));
        }
    }
    let bytes = sources.iter().map(|source| bytes_of(&source.blocks)).sum();
    let task = rewrites::task(context, new_class?, sources, frees_space)?;
    Some(rewrites::propose(context, task, bytes))
}
