//! Takes in the results of jobs. A report about many partitions takes several steps. Meanwhile its
//! job counts as running, and nothing is planned.

use std::mem::take;

use crate::dense::jobs::{Done, Stop};
use crate::dense::{Directory, Lane, Report};
use crate::shard::boundary::output::LogLevel;
use crate::shard::settle::{COMPLAINT_PAUSE, PAUSE, Settle};
use hutong_protocol::model::failure::IoFailure;

impl Settle<'_> {
    /// A job is over, or a piece of it.
    pub(crate) fn on_report(&mut self, report: Report) {
        if matches!(report.lane, Lane::Answer | Lane::Pack) {
            return self.finish(report);
        }
        // Other jobs change which records a pass must copy.
        if !matches!(report.outcome, Ok(Done::Compacted { .. } | Done::Merged | Done::Checked(_))) {
            self.plan.review = None;
        }
        self.plan.reports.push_back(report);
        self.take_in();
    }

    /// Takes in a step of the oldest report: first its files, and then what its pass has settled.
    pub(super) fn take_in(&mut self) {
        let Some(mut report) = self.plan.reports.pop_front() else { return };
        let items = self.config.step_items;
        if let Some(part) = report.files.iter_mut().find_map(|file| file.take_part(items)) {
            self.list_in_manifest(part);
        } else if let Ok(Done::Settled(pass)) = &mut report.outcome
            && pass.settlers.len() > items
        {
            for file in &mut report.files {
                let (blocks, cleaned) = (take(&mut file.blocks), take(&mut file.cleaned));
                self.list_in_manifest(Directory { blocks, cleaned, ..file.clone() });
            }
            let part = pass.settlers.split_off(pass.settlers.len() - items);
            self.release_all(&part, pass.reached);
        } else {
            return self.finish(report);
        }
        self.plan.reports.push_front(report);
    }

    fn finish(&mut self, report: Report) {
        if report.is_last() {
            self.plan.running.remove(&report.lane);
        }
        let Report { lane, files, outcome, .. } = report;
        let written: u64 = files.iter().map(|file| file.file_bytes).sum();
        let kept = files.iter().find(|file| file.class.is_kept()).map_or(0, |file| file.file_bytes);
        files.into_iter().for_each(|file| self.list_in_manifest(file));
        let settled = &mut self.group.log.settled;
        match lane {
            Lane::Settle => (settled.reading, settled.is_keeping) = (None, false),
            Lane::Rewrite => {
                self.plan.in_use.clear();
                self.plan.keeping.thinning_since = None;
            }
            Lane::Pack => self.plan.bucket.in_use.clear(),
            Lane::Answer => {}
        }
        if lane != Lane::Answer {
            settled.plan_now();
        }
        match outcome {
            Ok(Done::Settled(pass)) => {
                settled.metrics.settled_bytes += written;
                settled.metrics.kept_bytes += kept;
                self.on_pass(&pass);
            }
            Ok(Done::Unkept(failure)) => self.on_unkept(self.plan.passes.until(), failure),
            Ok(Done::Merged) => settled.metrics.merged_bytes += written,
            Ok(Done::Compacted { read_bytes, still_reads }) => {
                settled.metrics.compacted_bytes += read_bytes;
                self.plan.in_use = still_reads;
            }
            Ok(Done::Stored) if written == 0 => {
                self.on_stored(None);
                self.on_vain_visit();
            }
            Ok(Done::Stored) => {
                settled.metrics.pulled_bytes += written;
                self.note_early_blocks();
                self.on_stored(None);
            }
            Ok(Done::Checked(checked)) => self.on_checked(&checked),
            Ok(Done::Erased(erased)) => self.on_erased(erased),
            Ok(Done::Given(given)) => self.on_given(given),
            Ok(Done::Packed(directory, bytes)) => self.on_packed(directory, bytes),
            Err(stop) if lane == Lane::Pack => self.on_unpacked(stop),
            Err(Stop::Rotten(key, block)) => self.on_rotten(key, &block),
            Err(Stop::Io(failure)) => self.on_failure(lane, &failure),
        }
    }

    fn list_in_manifest(&mut self, file: Directory) {
        let keys = file.blocks.chunk_by(|a, b| a.0 == b.0).map(|blocks| blocks[0].0);
        let forgotten: Vec<_> = keys.map(|key| (key, self.forgotten(key))).collect();
        let settled = &mut self.group.log.settled;
        settled.manifest.add(file);
        // The job may have begun before a snapshot arrived.
        forgotten.into_iter().for_each(|(key, offsets)| settled.distrust(key, offsets));
    }

    fn on_failure(&mut self, lane: Lane, failure: &IoFailure) {
        let now = self.now.time;
        if lane == Lane::Settle {
            self.plan.passes.not_before = now + PAUSE;
        } else if lane == Lane::Rewrite && self.plan.pull.is_storing() {
            self.on_stored(Some(failure));
        } else {
            self.plan.merges.failed(failure, now);
            self.plan.pull.not_before = self.plan.pull.not_before.max(now + PAUSE);
        }
        if now >= self.plan.next_complaint {
            self.plan.next_complaint = now + COMPLAINT_PAUSE;
            let line = format!(
                "a dense file can't be made: {failure}. The records stay where they are, and it is \
                 tried again"
            );
            self.log(LogLevel::Warn, &line);
        }
    }
}
