//! Plants bugs in settling, compaction and pulls, by falsifying jobs, files and reports.

use crate::base::Lie;
use crate::disk::dense::Name;
use crate::world::World;
use hutong_core::dense::jobs::{Done, Task};
use hutong_core::dense::{Class, DenseJob, Directory, Report};
use hutong_core::journal::format::SegmentHeader;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// How many records `Lie::LeavesRunOut` skips.
const LEFT_OUT: i64 = 10;
/// The last byte of a batch's leader epoch.
const EPOCH_AT: usize = 15;
/// The first byte of a batch's number of records.
const COUNT_AT: usize = 57;

impl World {
    /// Falsifies a job before its first step.
    pub(super) fn bend_job(&self, node: usize, job: &mut DenseJob) {
        let stops = self.lie == Lie::StopsAtDamage && self.hosts[node].has_rotten(job.group);
        match (if stops { Lie::NeverSettles } else { self.lie }, &mut job.task) {
            (Lie::LeavesRunOut, Task::Settle(task)) => {
                task.settlers.iter_mut().for_each(|settler| settler.copy_from.0 += LEFT_OUT);
            }
            (Lie::NeverSettles, Task::Settle(task)) => task.settlers.clear(),
            (Lie::NeverSettles, Task::Keep(task)) => task.settlers.clear(),
            (Lie::KeepsWrongRun, Task::Keep(task)) => {
                let Some(last) = task.runs.last().cloned() else { return };
                for run in task.runs.iter_mut().filter(|run| run.key != last.key).take(1) {
                    run.at = last.at;
                    run.bytes = last.bytes;
                    run.mark = last.mark;
                }
            }
            (Lie::PullsTooLittle, Task::Store(task)) => {
                for batch_range in &mut task.batch_ranges {
                    let last = record_batch::batches(&batch_range.batches).last();
                    batch_range.batches.truncate(last.map_or(0, |(range, _)| range.start));
                }
            }
            (Lie::DropsLastRecord, Task::Rewrite(task)) => {
                for round in task.sources.iter_mut().filter_map(|source| source.round.as_mut()) {
                    round.last = Offset(i64::MAX);
                }
            }
            (Lie::DropsTombstonesAlone | Lie::ForgetsMembersThatAreDown, Task::Rewrite(task)) => {
                let counts =
                    |other: &usize| *other == node || self.lie != Lie::DropsTombstonesAlone;
                for source in &mut task.sources {
                    let Some(round) = &mut source.round else { continue };
                    let ripe = (0..self.hosts.len()).filter(counts).filter_map(|other| {
                        let manifest = &self.hosts[other].held(job.group)?.log.settled.manifest;
                        let then = self.clocks(other).wallclock.0 - round.delete_retention_ms;
                        let cleaned = manifest.cleaned(source.key);
                        Some(cleaned.map_or(Offset(0), |cleaned| cleaned.until_at(Wallclock(then))))
                    });
                    round.tombstones_before = ripe.min().unwrap_or_default();
                }
            }
            _ => {}
        }
    }

    /// Falsifies a file after it was checked.
    pub(super) fn bend_file(&mut self, node: usize, name: Name) {
        if !matches!(self.lie, Lie::SealsWithoutHead | Lie::KeepsEmptyBatch) {
            return;
        }
        let dense = &mut self.hosts[node].disk.dense;
        let Some(Directory { blocks, class, .. }) = dense.directory(name) else { return };
        let Some(file) = dense.files.get_mut(&name) else { return };
        for (key, block) in
            blocks.into_iter().filter(|(_, block)| block.bytes > 0 && !block.is_scattered())
        {
            let (batches, rest) = file[block.at as usize..].split_at_mut(block.bytes as usize);
            if self.lie == Lie::SealsWithoutHead {
                batches[EPOCH_AT] ^= 1;
            } else if class == Class::Compacted {
                let (first, head) = record_batch::batches(batches).next().expect("it has bytes");
                batches[COUNT_AT..][..4].fill(0);
                // This makes the batch's own checksum anew.
                record_batch::set_max_timestamp(&mut batches[first], head.max_timestamp);
            }
            let seal = block.seal(key, batches);
            rest[..seal.len()].copy_from_slice(&seal);
        }
    }

    /// Uses a removed segment again, although it was kept.
    pub fn bend_removal(&mut self, node: usize, group: RaftGroupId, segment: SegmentId) {
        if self.lie != Lie::ReusesKeptSegment {
            return;
        }
        for file in self.hosts[node].disk.dense.files.values_mut() {
            if SegmentHeader::decode(file)
                .is_ok_and(|header| (header.group, header.segment) == (group, segment))
            {
                file[..self.plan.segment_bytes as usize].fill(0);
            }
        }
    }

    /// Falsifies a report.
    pub(super) fn bend_report(&self, report: &mut Report) {
        if let (Lie::PacksTooLittle, Ok(Done::Packed(directory, _))) =
            (self.lie, &mut report.outcome)
            && directory.file.0 % 4 == 1
        {
            directory.blocks.remove(0);
        }
        if matches!(report.outcome, Ok(Done::Settled(_))) {
            for (_, block) in report.files.iter_mut().flat_map(|file| &mut file.blocks) {
                match self.lie {
                    // Otherwise the shard would notice the gap, and keep its journal.
                    Lie::LeavesRunOut => block.first.0 -= LEFT_OUT,
                    Lie::BackdatesBlocks => block.max_timestamp = 0,
                    _ => {}
                }
            }
        }
    }
}
