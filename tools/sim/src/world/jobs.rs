//! The driver's part for dense files: runs jobs step by step, and reads and removes files.

use crate::base::{Lie, MS, ShardAddress, ShardEvent};
use crate::disk::dense::{Erased, JobDisk, Name};
use crate::disk::segment::BAD_SECTOR;
use crate::machine::Work;
use crate::world::World;
use hutong_core::dense::jobs::{Done, Task};
use hutong_core::dense::{DenseJob, JobSlot, Report};
use hutong_core::journal::buffer::Buffer;
use hutong_core::shard::input::{Input, IoFailure};
use hutong_protocol::limits::ENTRY_ALIGN_BYTES;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;

impl World {
    /// A shard has a job.
    ///
    /// # Errors
    /// If it must not have that job now.
    pub fn run_job(&mut self, place: ShardAddress, mut job: Box<DenseJob>) -> Result<(), String> {
        let host = &self.hosts[place.node];
        let group = job.group;
        let job_slot = job.job_slot();
        self.trace.event(self.now, &[70, u64::from(group.0), job_slot as u64], || {
            format!("  node {} group {group} job {:.900}", place.node, format!("{:?}", job.task))
        });
        let is_alike = |work: &Work| matches!(work, Work::Job(job) if job.job_slot() == job_slot);
        if host.work.values().any(|work| work.is_job_of(group) && is_alike(work)) {
            return Err(format!("group {group} has two jobs in the lane {job_slot:?}"));
        }
        if self.checks.consensus.level() < FeatureLevel::FLOOR {
            return Err(format!("group {group} has a job before the level has risen"));
        }
        match &job.task {
            // An erasure is short, so the ordinary crashes would seldom interrupt one.
            Task::Erase(_) if self.random.chance(5 * self.plan.settling.crash_percent) => {
                let at = self.now + self.random.around(self.plan.write);
                self.crash_at(at, place.node);
            }
            Task::Keep(task) => {
                let padded =
                    task.runs.iter().filter(|run| run.at.is_multiple_of(ENTRY_ALIGN_BYTES as u32));
                self.report.dense.padded += padded.count() as u64;
            }
            _ => {}
        }
        self.bend_job(place.node, &mut job);
        self.begin_work(place, Work::Job(job));
        Ok(())
    }

    /// A shard makes a job urgent.
    pub fn hurry_job(&mut self, node: usize, group: RaftGroupId, job_slot: JobSlot) {
        for work in self.hosts[node].work.values_mut() {
            if let Work::Job(job) = work {
                job.is_urgent |= job.group == group && job.job_slot() == job_slot;
            }
        }
    }

    /// Lets the disk do something after a while.
    pub fn begin_work(&mut self, place: ShardAddress, work: Work) {
        let mean = match &work {
            Work::Job(job) if self.is_loaded() && !job.is_urgent => self.plan.settling.step,
            Work::Job(_) | Work::Report(_) => self.plan.write,
            Work::Read { .. } => self.plan.read,
        };
        let host = &mut self.hosts[place.node];
        let number = host.work.last_key_value().map_or(0, |(last, _)| last + 1);
        host.work.insert(number, work);
        let at = self.disk_done_at(place.node, mean);
        self.schedule(at, place, ShardEvent::Work { number });
    }

    /// A shard removes a file. That happens at once, so that reads under way miss it.
    pub fn remove_dense(&mut self, node: usize, name: Name) {
        self.trace.event(self.now, &[71, u64::from(name.1.0)], || {
            format!("  node {node} group {} removes dense file {}", name.0, name.1)
        });
        self.report.dense.removed += 1;
        self.checker().count_freed(node, name);
        self.hosts[node].unchecked.insert(name.0);
        if self.lie != Lie::KeepsDeadFiles {
            self.hosts[node].disk.dense.remove(name);
        }
    }

    /// The disk has time for this work.
    ///
    /// # Errors
    /// If a job writes a wrong file.
    pub fn work(&mut self, place: ShardAddress, number: u64) -> Result<(), String> {
        let node = place.node;
        let host = &mut self.hosts[node];
        if self.now < host.stalled_until {
            let at = host.stalled_until + self.random.between(1, MS);
            self.schedule(at, place, ShardEvent::Work { number });
            return Ok(());
        }
        let always = if self.is_loaded() { self.plan.settling.fail_percent } else { 0 };
        let host = &mut self.hosts[node];
        let fails = self.random.chance(if host.failing_until > self.now { 50 } else { always });
        match host.work.remove(&number).expect("each work has one event") {
            Work::Job(mut job) => {
                let calls = if fails { self.random.below(6) } else { u64::MAX };
                match self.step_job(node, &mut job, calls)?.map(Box::new) {
                    Some(last) if last.is_last() => self.begin_work(place, Work::Report(last)),
                    output_file => {
                        self.begin_work(place, Work::Job(job));
                        self.report.dense.output_files += u64::from(output_file.is_some());
                        output_file
                            .into_iter()
                            .for_each(|output_file| self.report_job(place, output_file));
                    }
                }
            }
            Work::Report(report) => self.report_job(place, report),
            Work::Read { name, read, at, bytes } => {
                let mut result = Ok(());
                let buffer = Buffer::build(bytes, |to| result = host.disk.dense.read(name, at, to));
                if fails {
                    result = Err("input/output error".into());
                }
                // A bad sector between the runs of an intact block fails the read of all of them.
                if fails || result.as_ref().is_err_and(|why| why == BAD_SECTOR) {
                    self.checker().hurt(node, name.0);
                }
                self.trace.event(self.now, &[72, read, at], || {
                    format!("node {node} has read {bytes} at {at} of {name:?}: {result:?}")
                });
                self.report.dense.reads += 1;
                self.report.dense.kept_reads +=
                    u64::from(self.hosts[node].disk.dense.is_kept(name));
                self.read_ends(place);
                let result = result.map(|()| buffer).map_err(IoFailure::Failed);
                self.input(place, Input::DenseRead { read, result });
            }
        }
        Ok(())
    }

    /// Does a step, in which this many calls to the disk succeed.
    fn step_job(
        &mut self,
        node: usize,
        job: &mut DenseJob,
        calls: u64,
    ) -> Result<Option<Report>, String> {
        let wallclock = self.clocks(node).wallclock;
        let host = &mut self.hosts[node];
        let disk = &mut host.disk;
        let is_full = host.full_until > self.now;
        if self.lie == Lie::KeepsNoReserve {
            disk.dense.reserve = 0;
        }
        let (finished, kept, discarded, erased) = Default::default();
        let mut disk =
            JobDisk { disk, is_full, calls, has_failed: false, finished, kept, discarded, erased };
        let report = job.step(&mut disk, wallclock);
        let JobDisk { has_failed, finished, kept, discarded, erased, .. } = disk;
        if let Some(Erased { file, is_torn, has_hit_block }) = erased {
            self.report.dense.torn += u64::from(is_torn);
            if has_hit_block {
                return Err(format!("dense: node {node} erases records that file {file} lists"));
            }
        }
        let segment = |at: &Position| SegmentId(at.0 / self.plan.segment_bytes);
        let is_rotten =
            host.rotten.iter().any(|(group, at)| *group == job.group && kept == Some(segment(at)));
        if has_failed && host.node.is_some() {
            self.trace.event(self.now, &[75, node as u64, u64::from(job.group.0)], || {
                let job_slot = job.job_slot();
                format!("node {node} group {}: the disk fails in a {job_slot:?} job", job.group)
            });
            self.checker().hurt(node, job.group);
        }
        for name in finished {
            self.report.dense.when_full += u64::from(is_full);
            self.checker().check_file(node, name, is_rotten)?;
            self.bend_file(node, name);
            if self.random.chance(self.plan.settling.crash_percent) {
                // Jobs are short, so other crashes would seldom hit one, or what follows it.
                let at = self.now + self.random.around(2 * self.plan.write);
                self.crash_at(at, node);
            }
        }
        if let Some(name) = discarded {
            self.hosts[node].disk.dense.remove(name);
        }
        Ok(report)
    }

    fn report_job(&mut self, place: ShardAddress, mut report: Box<Report>) {
        let node = place.node;
        let group = report.group;
        let files = report.files.len() as u64;
        self.trace.event(self.now, &[73, u64::from(group.0), files], || {
            let outcome = format!("{:?}", report.outcome);
            format!("node {node} group {group} job done: {:?} {outcome:.600}", report.files)
        });
        let counts = &mut self.report.dense;
        match report.outcome {
            Ok(Done::Settled(_)) if report.files.iter().any(|file| file.class.is_kept()) => {
                counts.kept += 1;
            }
            Ok(Done::Settled(_)) => counts.settled += files,
            Ok(Done::Merged) => counts.merged += files,
            Ok(Done::Compacted { .. }) => counts.compacted += files,
            Ok(Done::Stored) => counts.pulled += files,
            Ok(Done::Erased(ref files)) => {
                counts.erased +=
                    files.iter().filter(|(_, result)| *result == Ok(true)).count() as u64;
            }
            Ok(_) => {}
            Err(_) => counts.failed += 1,
        }
        let host = &mut self.hosts[node];
        if files > 0 || host.disk.dense.damaged.contains(&group) {
            host.unchecked.insert(group);
        }
        self.bend_report(&mut report);
        self.input(place, Input::JobDone(report));
    }

    /// A process has ended, perhaps in the middle of a job's step.
    ///
    /// # Errors
    /// If a job writes a wrong file.
    pub fn end_work(&mut self, node: usize) -> Result<(), String> {
        for work in std::mem::take(&mut self.hosts[node].work).into_values() {
            self.report.dense.interrupted += u64::from(!matches!(work, Work::Read { .. }));
            if let Work::Job(mut job) = work {
                let calls = self.random.below(10);
                self.step_job(node, &mut job, calls)?;
            }
        }
        let host = &mut self.hosts[node];
        if self.lie == Lie::ForgetsDenseFile {
            host.disk.dense.files.pop_last();
        }
        self.report.dense.returned += host.disk.dense.crash(&mut self.random);
        host.unchecked.extend(host.disk.groups_here());
        Ok(())
    }
}
