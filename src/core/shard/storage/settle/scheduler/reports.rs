//! Processes the reports of jobs, and hands each to the kind of work that has proposed the job.
//!
//! A report about many partitions takes several time slices. Meanwhile its job counts as running,
//! and nothing is planned.

use std::mem::take;

use crate::dense::jobs::{Done, Stop};
use crate::dense::{Directory, JobSlot, Report};
use crate::shard::boundary::output::LogLevel;
use crate::shard::storage::settle::context::Context;
use crate::shard::storage::settle::pauses::{PAUSE, WARNING_PAUSE};
use crate::shard::storage::settle::repair::damage::on_rotten;
use crate::shard::storage::settle::scheduler::Scheduler;
use hutong_protocol::model::failure::IoFailure;

impl Scheduler {
    /// Handles the report that a job is over, or that a round of compaction has finished a file.
    pub fn on_report(&mut self, context: &mut Context<'_>, report: Report) {
        if matches!(report.job_slot, JobSlot::Answer | JobSlot::Pack) {
            return self.finish(context, report);
        }
        // Except for a compaction, a merge or a check, a job's outcome changes which records a
        // settle job must copy. So the facts gathered so far for planning the next jobs are
        // dropped.
        if !matches!(report.outcome, Ok(Done::Compacted { .. } | Done::Merged | Done::Checked(_))) {
            self.planning = None;
        }
        self.reports.push_back(report);
        self.take_in_report(context);
    }

    /// Processes one time slice of the oldest report: first its files, and then the partitions of a
    /// settle job.
    pub(super) fn take_in_report(&mut self, context: &mut Context<'_>) {
        let Some(mut report) = self.reports.pop_front() else { return };
        let items = context.config.slice_items;
        if let Some(part) = report.files.iter_mut().find_map(|file| file.take_part(items)) {
            list_in_manifest(context, part);
        } else if let Ok(Done::Settled(progress)) = &mut report.outcome
            && progress.settlers.len() > items
        {
            for file in &mut report.files {
                let blocks = take(&mut file.blocks);
                let cleaned = take(&mut file.cleaned);
                list_in_manifest(context, Directory { blocks, cleaned, ..file.clone() });
            }
            let part = progress.settlers.split_off(progress.settlers.len() - items);
            self.keeper.release(context, &part, progress.reached);
        } else {
            return self.finish(context, report);
        }
        self.reports.push_front(report);
    }

    /// Adds the files that are left in a job's report to the manifest, and handles its outcome.
    fn finish(&mut self, context: &mut Context<'_>, report: Report) {
        if report.is_last() {
            self.job_slots.on_finished(report.job_slot);
        }
        let Report { job_slot, files, outcome, .. } = report;
        let written_bytes: u64 = files.iter().map(|file| file.file_bytes).sum();
        let kept = files.iter().find(|file| file.class.is_kept());
        let kept_bytes = kept.map_or(0, |file| file.file_bytes);
        for file in files {
            list_in_manifest(context, file);
        }
        let settled = &mut context.group.log.settled;
        match job_slot {
            JobSlot::Settle => {
                settled.reading = None;
                settled.is_keeping = false;
            }
            JobSlot::Rewrite => self.merger.on_rewrite_report(),
            JobSlot::Pack | JobSlot::Answer => {}
        }
        if job_slot != JobSlot::Answer {
            settled.plan_now();
        }
        match outcome {
            Ok(Done::Settled(progress)) => {
                settled.metrics.settled_bytes += written_bytes;
                settled.metrics.kept_bytes += kept_bytes;
                if let Some(lost_entry) = self.keeper.on_settle_job(context, &progress) {
                    self.repairer.pull.on_journal_repair(context, lost_entry, false);
                }
            }
            Ok(Done::Unkept(failure)) => self.keeper.on_unkept(context, failure),
            Ok(Done::Merged) => settled.metrics.merged_bytes += written_bytes,
            Ok(Done::Compacted { read_bytes, still_reads }) => {
                settled.metrics.compacted_bytes += read_bytes;
                self.job_slots.on_output_file(still_reads);
            }
            Ok(Done::Stored) if written_bytes == 0 => {
                self.repairer.on_stored(context, None);
                self.repairer.pull.on_vain_session(context);
            }
            Ok(Done::Stored) => {
                settled.metrics.pulled_bytes += written_bytes;
                self.eraser.on_early_blocks();
                self.repairer.on_stored(context, None);
            }
            Ok(Done::Checked(checked)) => self.repairer.scrub.on_checked(context, &checked),
            Ok(Done::Erased(erased)) => self.eraser.on_erased(context, erased),
            Ok(Done::Given(given)) => {
                let proposal = self.repairer.giver.on_given(context, given);
                self.accept(context, proposal);
            }
            Ok(Done::Packed(directory, bytes)) => self.tiering.on_packed(context, directory, bytes),
            Err(stop) if job_slot == JobSlot::Pack => self.tiering.on_pack_failed(context, stop),
            Err(Stop::Rotten(key, block)) => on_rotten(context, key, &block),
            Err(Stop::Io(failure)) => self.on_failure(context, job_slot, &failure),
        }
    }

    /// Handles a job that couldn't write its file, and delays the next one of its kind.
    fn on_failure(&mut self, context: &mut Context<'_>, job_slot: JobSlot, failure: &IoFailure) {
        let now = context.now.time;
        if job_slot == JobSlot::Settle {
            if *failure == IoFailure::NoSpace && self.keeper.on_no_room() {
                return;
            }
            self.keeper.wait_until(now + PAUSE);
        } else if job_slot == JobSlot::Rewrite && self.repairer.pull.is_storing() {
            self.repairer.on_stored(context, Some(failure));
        } else {
            self.job_slots.on_rewrite_failed(failure, now);
            self.repairer.pull.on_other_failure(now);
        }
        if self.failure_warnings.allows(now, WARNING_PAUSE) {
            let line = format!(
                "a dense file can't be made: {failure}. The records stay where they are, and it is \
                 tried again"
            );
            context.log(LogLevel::Warn, &line);
        }
    }
}

/// Adds the blocks of a new file to the manifest.
fn list_in_manifest(context: &mut Context<'_>, file: Directory) {
    let mut keys = Vec::from_iter(file.blocks.iter().map(|(key, _)| *key));
    keys.dedup();
    context.group.log.settled.manifest.add(file);
    // The job may have begun before a snapshot arrived, which lists fewer aborted transactions. So
    // the new blocks are marked as stale if they may hold records of the unlisted ones.
    for key in keys {
        let forgotten = context.forgotten(key);
        context.group.log.settled.distrust(key, forgotten);
    }
}
