//! Chooses the next rewrite of a group's files: a merge, a round of compaction, the scrub, or an
//! erasure.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::dense::block::bytes_of;
use crate::dense::jobs::key_map::KeyMap;
use crate::dense::jobs::outcomes::Outcomes;
use crate::dense::jobs::rewrite::{Rewrite, Source};
use crate::dense::jobs::{NewFile, Task};
use crate::dense::manifest::File;
use crate::dense::{Block, Class};
use crate::shard::settle::notes::Due;
use crate::shard::settle::{PAUSE, Settle, class_of, settings};
use hutong_protocol::limits::{DENSE_MERGE_FILES, SMALL_BLOCK_BYTES};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::time::Time;

/// Files with less than this are merged, because there would be too many.
const SMALL_FILE_BYTES: u64 = 16 << 20;
/// A file of this size isn't merged again.
const LARGE_FILE_BYTES: u64 = 2 << 30;
/// A file of which less than half counts is rewritten after this time. Often the rest expires
/// before.
const SPARSE_WAIT: Duration = Duration::from_secs(30);
/// On a full disk, a file is rewritten at once to free this part of it.
const FULL_DISK_PART: u64 = 32;
/// After a rewrite has found no room, only smaller ones are begun for this long.
const NO_ROOM_WAIT: Duration = Duration::from_secs(30);
/// Joined blocks span at most this part of the time and the size that their topic keeps.
const PERIODS: i64 = 8;

/// The state of a group's rewrites.
#[derive(Debug, Default)]
pub(crate) struct Merges {
    not_before: Time,
    sparse_since: BTreeMap<DenseId, Time>,
    /// The free space that the last rewrite has asked for.
    bytes: u64,
    /// A size for which the disk had no room, and until when that is believed.
    no_room: Option<(u64, Time)>,
    /// Counts the kinds of jobs, which take turns.
    turn: usize,
}

impl Merges {
    pub fn failed(&mut self, failure: &IoFailure, now: Time) {
        self.not_before = now + PAUSE;
        if *failure == IoFailure::NoSpace {
            self.no_room = Some((self.bytes, now + NO_ROOM_WAIT));
        }
    }

    /// Whether the disk may have room for a file of this size.
    pub fn has_room(&self, bytes: u64, now: Time) -> bool {
        self.no_room.is_none_or(|(failed, until)| bytes < failed / 2 || now >= until)
    }
}

/// Whether a rewrite would free more than this part of a file.
fn frees_over(part: u64, file: &File) -> bool {
    let bytes = if file.class.is_kept() { file.bytes } else { file.batch_bytes };
    part * bytes.saturating_sub(file.live_bytes) > bytes
}

impl Settle<'_> {
    /// Begins the next job of the lane. `rounds` are the partitions whose compaction is due.
    /// `is_late` says that a deadline waits for the lane.
    pub(super) fn rewrite(&mut self, rounds: &[Due], is_late: bool) {
        if !self.has_come(self.plan.merges.not_before) {
            return;
        }
        for _ in 0..4 {
            self.plan.merges.turn += 1;
            let has_begun = match self.plan.merges.turn % 4 {
                0 => self.scrub(),
                1 => self.compact(rounds),
                2 => self.merge(is_late),
                _ => self.erase_remains(),
            };
            if has_begun {
                return;
            }
        }
    }

    /// Begins to rewrite a file that has deleted records, if there is one.
    pub(super) fn shrink_file(&mut self) -> bool {
        self.has_come(self.plan.merges.not_before)
            && self.wasteful_file().is_some_and(|file| self.copy_file(file))
    }

    fn copy_file(&mut self, file: DenseId) -> bool {
        let frees_space =
            frees_over(FULL_DISK_PART, &self.group.log.settled.manifest.files()[&file]);
        self.copy_blocks(&[file], |_, _, _| true, frees_space)
    }

    fn merge(&mut self, is_late: bool) -> bool {
        if let Some(file) = self.wasteful_file() {
            self.copy_file(file)
        } else if let Some(files) = self.thin_files() {
            self.copy_blocks(&files, |_, _, _| true, false)
        } else {
            self.thin_out(is_late)
        }
    }

    /// Begins to copy the wanted blocks of these files into one. A kept segment has records of all
    /// classes, and takes a job for each.
    pub(super) fn copy_blocks(
        &mut self,
        chosen: &[DenseId],
        is_wanted: impl Fn(PartitionKey, &Block, &File) -> bool,
        frees_space: bool,
    ) -> bool {
        let manifest = &self.group.log.settled.manifest;
        let (first, mut sources) = (&manifest.files()[&chosen[0]], Vec::new());
        let mut class = Some(first.class).filter(|class| !class.is_kept());
        for (key, blocks) in manifest.partitions() {
            let blocks =
                blocks.iter().filter(|it| chosen.contains(&it.file) && is_wanted(key, it, first));
            let (blocks, own) = (Vec::from_iter(blocks.copied()), class_of(self.catalog, key));
            if !blocks.is_empty() && (own == *class.get_or_insert(own) || !first.class.is_kept()) {
                sources.push(self.source(key, blocks));
            }
        }
        let bytes = sources.iter().map(|source| bytes_of(&source.blocks)).sum();
        let task = class.and_then(|class| self.rewrite_task(class, sources, frees_space));
        task.map(|task| self.begin_rewrite(task, bytes)).is_some()
    }

    /// A file that is rewritten alone.
    fn wasteful_file(&mut self) -> Option<DenseId> {
        let (now, is_full) = (self.now.time, self.is_disk_full());
        let outdated = self.files_to_erase();
        let (files, merges) = (self.group.log.settled.manifest.files(), &mut self.plan.merges);
        merges.sparse_since.retain(|id, _| files.contains_key(id));
        let due = files.iter().filter(|(id, file)| {
            // Its neighbours had expired in the journal already.
            let was_sparse = file.class.is_kept() && 2 * file.batch_bytes < file.bytes;
            let is_due = frees_over(2, file)
                && (now.since(*merges.sparse_since.entry(**id).or_insert(now)) >= SPARSE_WAIT
                    || was_sparse);
            let helps = is_full && frees_over(FULL_DISK_PART, file);
            (is_due || helps || file.is_frail || outdated.contains(id)) && file.flaws.is_empty()
        });
        let (id, file) = due.min_by_key(|(_, file)| file.live_bytes)?;
        merges.has_room(file.live_bytes, now).then_some(*id)
    }

    /// The oldest files of one class and a similar size, if there are enough for a merge. So a
    /// byte is only copied again when its file grows several times over.
    fn thin_files(&self) -> Option<Vec<DenseId>> {
        let mut tiers: BTreeMap<_, Vec<DenseId>> = BTreeMap::new();
        for (id, file) in self.group.log.settled.manifest.files() {
            let (bytes, times) = (file.live_bytes, DENSE_MERGE_FILES as u64);
            // Larger files would need more room for their next round.
            let piece = if file.class == Class::Compacted { self.piece_bytes() } else { u64::MAX };
            let thin_below = SMALL_FILE_BYTES.min(piece).max(file.live_blocks * SMALL_BLOCK_BYTES);
            if bytes < thin_below.min(LARGE_FILE_BYTES)
                && !file.class.is_kept()
                && file.flaws.is_empty()
                && self.plan.merges.has_room(bytes * times, self.now.time)
            {
                let tier = (bytes / (64 << 10)).max(1).ilog(times);
                tiers.entry((tier, file.class)).or_default().push(*id);
            }
        }
        let enough = tiers.values().find_map(|files| files.get(..DENSE_MERGE_FILES));
        enough.filter(|_| !self.is_disk_full()).map(<[DenseId]>::to_vec)
    }

    /// These blocks of a partition as the source of a merge.
    pub(super) fn source(&self, key: PartitionKey, blocks: Vec<Block>) -> Source {
        let times = settings(self.catalog, key).into_iter().flat_map(|it| {
            // A dirty block is compacted once its newest record is old enough.
            let is_dirty = self.group.log.settled.manifest.cleaned(key).is_none_or(|cleaned| {
                blocks.first().is_some_and(|block| block.first >= cleaned.until())
            });
            let lag = it.compaction.map(|rules| rules.min_lag_ms).filter(|ms| *ms > 0 && is_dirty);
            [it.retention_ms, lag]
        });
        let period_ms = times.flatten().min().map_or(i64::MAX, |ms| ms / PERIODS);
        let cleaned = self.group.log.settled.manifest.cleaned(key).cloned();
        let kept = settings(self.catalog, key).and_then(|it| it.retention_bytes);
        let joined_bytes_max = kept.map_or(u64::MAX, |bytes| bytes / PERIODS as u64);
        let outcomes = Outcomes::default();
        Source { key, blocks, period_ms, joined_bytes_max, cleaned, round: None, outcomes }
    }

    /// The task that rewrites these sources, unless there are none.
    pub(super) fn rewrite_task(
        &mut self,
        class: Class,
        sources: Vec<Source>,
        frees_space: bool,
    ) -> Option<Rewrite> {
        sources.first()?;
        let output = NewFile { file: self.group.log.settled.manifest.next_file(), class };
        let keys = KeyMap::new(self.config.seed ^ self.now.time.0, self.config.compaction_keys);
        Some(Rewrite::new(output, sources, keys, frees_space))
    }

    /// Runs a task that needs this much free space.
    pub(super) fn begin_rewrite(&mut self, task: Rewrite, room: u64) {
        let blocks = task.sources.iter().flat_map(|source| &source.blocks);
        self.plan.in_use = blocks.map(|block| block.file).collect();
        self.plan.merges.bytes = room;
        self.run(Task::Rewrite(task), self.is_disk_full());
    }
}
