//! The driver's part for the disk: carries out what shards ask for, and reports the results.

use hutong_core::journal::page::MemoryPage;
use hutong_core::shard::input::Input;
use hutong_core::shard::log::marker::is_marker;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId, WriteFor};
use hutong_protocol::model::position::Position;
use hutong_protocol::model::release::FeatureLevel;

use crate::dense::work::Work;
use crate::disk::Done;
use crate::events::Event;
use crate::host::Place;
use crate::lie::Lie;
use crate::plan::MS;
use crate::world::World;

impl World {
    /// A shard asks for a disk operation.
    ///
    /// # Errors
    /// If it must not ask for that.
    pub(crate) fn carry_to_disk(
        &mut self,
        place: Place,
        output: Output<MemoryPage>,
    ) -> Result<(), String> {
        let node = place.node;
        let disk = &mut self.hosts[node].disk;
        let operation = match output {
            Output::WriteJournal { group, write, segment, at, page } => {
                let told = || format!("  group {group} write {write} at {segment}:{at}");
                self.trace.event(self.now, &[2, write.number, at], told);
                let position = Position(segment.0 * self.plan.segment_bytes + at);
                match write.purpose {
                    WriteFor::Append => {
                        self.checks.consensus.wrote(node, group, position, &page)?;
                    }
                    WriteFor::Repair => {
                        self.checks.consensus.repairs(node, group, position, &page)?;
                        self.hosts[node].repairing.insert((group, write), position);
                    }
                }
                self.hosts[node].disk.write_journal(group, write, segment, at, page)?
            }
            Output::ReadJournal { group, read, segment, at, bytes } => {
                let told = || format!("  group {group} read {read} of {bytes} at {segment}:{at}");
                self.trace.event(self.now, &[13, read.number, at], told);
                self.report.journal_reads += 1;
                let operation = disk.read_journal(group, read, segment, at, bytes);
                if let Some(running) = self.running(place) {
                    running.reads += 1;
                }
                operation?
            }
            Output::WriteVote { group, at, page } => disk.write_vote(group, at, page)?,
            Output::CreateSegment { group, segment, header } => {
                disk.create_segment(group, segment, 0..self.plan.segment_bytes, header)?
            }
            Output::GrowSegment { group, segment, bytes, header } => {
                disk.create_segment(group, segment, bytes, header)?
            }
            Output::RemoveSegment { group, segment } => {
                self.removes(node, group, segment);
                self.hosts[node].disk.remove_segment(group, segment)
            }
            Output::WriteCheckpoint { group, position, bytes } => {
                self.saves(node, group, position, is_marker(&bytes));
                self.hosts[node].disk.write_checkpoint(group, position, bytes)?
            }
            Output::CreateGroup { group, checkpoint } => {
                self.trace.event(self.now, &[11, u64::from(group.0)], || {
                    format!("  group {group} comes to node {node}")
                });
                self.report.groups_moved += 1;
                disk.create_group(group, checkpoint)?
            }
            Output::RemoveGroup { group, checkpoint } => {
                self.removes_group(node, group)?;
                self.hosts[node].disk.remove_group(group, checkpoint)?
            }
            Output::RememberNodes { nodes } => disk.remember(nodes),
            other => return self.carry_to_dense(place, other),
        };
        self.schedule_disk(node, operation);
        Ok(())
    }

    fn carry_to_dense(&mut self, place: Place, output: Output<MemoryPage>) -> Result<(), String> {
        match output {
            Output::RunJob(job) => self.run_job(place, job)?,
            Output::HurryJob { group, lane } => self.hurry_job(place.node, group, lane),
            // No simulated file outlives its removal.
            Output::SetErasing { .. } => {}
            Output::RemoveDense { group, file } => self.remove_dense(place.node, (group, file)),
            Output::ReadDense { group, file, read, at, bytes } => {
                let found = self.hosts[place.node].disk.dense.files.get(&(group, file));
                if found.is_some_and(|found| at as usize + bytes > found.len()) {
                    return Err(format!(
                        "a read of {bytes} bytes at {at} leaves dense file {file}"
                    ));
                }
                if let Some(running) = self.running(place) {
                    running.reads += 1;
                }
                self.begin_work(place, Work::Read { name: (group, file), read, at, bytes });
            }
            other => return Err(format!("{other:?}, which nobody asked for")),
        }
        Ok(())
    }

    fn saves(
        &mut self,
        node: usize,
        group: RaftGroupId,
        position: Position,
        awaits_snapshot: bool,
    ) {
        let told = || format!("  group {group} checkpoint at {position}");
        self.trace.event(self.now, &[4, position.0], told);
        self.report.checkpoints += 1;
        if awaits_snapshot {
            self.report.snapshots += 1;
            if self.losses.lost == Some((node, group)) {
                // The node removes no segments for the entries that it has lost.
                self.checks.consensus.lost(node, group);
            }
            self.checks.compaction.repaired.insert((node, group));
        }
    }

    fn removes_group(&mut self, node: usize, group: RaftGroupId) -> Result<(), String> {
        self.trace.event(self.now, &[12, u64::from(group.0)], || {
            format!("  group {group} goes from node {node}")
        });
        if self.hosts[node].work.values().any(|work| work.is_job_of(group)) {
            return Err(format!("group {group} is removed while one of its jobs is under way"));
        }
        self.let_go(node, group);
        Ok(())
    }

    fn removes(&mut self, node: usize, group: RaftGroupId, segment: SegmentId) {
        self.trace.event(self.now, &[3, segment.0], || {
            format!("  group {group} removes segment {segment}")
        });
        self.report.segments_removed += 1;
        self.bend_removal(node, group, segment);
        let first = segment.0 * self.plan.segment_bytes;
        let gone = first..first + self.plan.segment_bytes;
        let host = &mut self.hosts[node];
        host.unchecked.insert(group);
        let before = host.rotten.len();
        host.rotten.retain(|(of, position)| *of != group || !gone.contains(&position.0));
        if host.rotten.len() < before {
            // Requests that wait for the damaged data will soon be answered.
            host.repaired_at = self.now;
        }
        self.checks.consensus.removed(node, group, gone);
    }

    /// A shard asks to mark its data directory.
    pub(crate) fn mark_directory(&mut self, place: Place, level: FeatureLevel) {
        // The shard with the same number runs this group.
        let group = RaftGroupId(u32::from(place.shard));
        let operation = self.hosts[place.node].disk.begin_mark(group, level);
        self.schedule_disk(place.node, operation);
    }

    fn schedule_disk(&mut self, node: usize, operation: u64) {
        if let Some(done) = self.hosts[node].disk.early_report(operation) {
            self.report_done(node, done);
        }
        let slow = if self.hosts[node].slow_until > self.now { 20 } else { 1 };
        let mean = if self.random.chance(50) { self.plan.write } else { self.plan.read };
        let at = self.now + self.random.around(mean) * slow;
        self.events.push(at, Event::Disk { node, operation });
    }

    pub(crate) fn disk_done(&mut self, node: usize, operation: u64) {
        let host = &mut self.hosts[node];
        if self.now < host.stalled_until || host.disk.is_behind(operation) {
            let from = self.now.max(host.stalled_until);
            let at = from + self.random.between(1, MS);
            return self.events.push(at, Event::Disk { node, operation });
        }
        let fails =
            host.failing_until > self.now && self.lie == Lie::Honest && self.random.chance(30);
        let done = if fails {
            host.failed_at = Some(self.now);
            host.disk.fail(operation, &mut self.random)
        } else {
            host.disk.complete(operation, host.full_until > self.now)
        };
        if let Some(done) = done {
            self.report_done(node, done);
        }
    }

    fn report_done(&mut self, node: usize, done: Done) {
        let life = self.hosts[node].life;
        let Some(process) = &mut self.hosts[node].node else { return };
        let shard = process.shard_of(done.group);
        if matches!(done.input, Input::JournalRead { .. }) {
            process.shards[usize::from(shard)].reads -= 1;
            process.shards[usize::from(shard)].last_read_at = self.now;
        }
        if let Input::JournalWritten { group, write, result: Ok(()) } = &done.input {
            self.repaired(node, *group, *write);
        }
        if matches!(done.input, Input::VoteWritten { .. })
            && self.plan.vote_crash_percent > 0
            && self.random.chance(self.plan.vote_crash_percent)
        {
            // A crash just after the vote was promised is most likely to reveal a forgotten vote.
            let at = self.now + self.random.around(2 * MS);
            self.events.push(at, Event::CrashOf { node, life });
        }
        self.trace.event(self.now, &[7, node as u64, u64::from(shard)], || {
            format!("node {node}: {:.90?}", done.input)
        });
        self.input(Place { node, shard }, done.input);
    }
}
