//! The driver's part for the disk: carries out what shards ask for, and reports the results.

use crate::base::{Event, Lie, MS, SECOND, ShardAddress};
use crate::machine::{Replica, Work, replicas};
use crate::world::World;
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::input::Input;
use hutong_core::shard::log::in_progress::is_in_progress_file;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::{RaftGroupId, SegmentId, WriteFor, WriteId};
use hutong_protocol::model::position::Position;

impl World {
    /// A shard asks for a disk operation.
    ///
    /// # Errors
    /// If it must not ask for that.
    pub fn carry_to_disk(&mut self, place: ShardAddress, output: Output) -> Result<(), String> {
        let node = place.node;
        match output {
            Output::WriteJournal { group, write, segment, at, ref buffer } => {
                let told = || format!("  group {group} write {write} at {segment}:{at}");
                self.trace.event(self.now, &[2, write.number, at], told);
                let position = Position(segment.0 * self.plan.segment_bytes + at);
                match write.purpose {
                    WriteFor::Append => {
                        self.checks.consensus.wrote(node, group, position, buffer)?
                    }
                    WriteFor::Repair => {
                        self.checks.consensus.repairs(node, group, position, buffer)?;
                        self.hosts[node].repairing.insert((group, write), position);
                    }
                }
            }
            Output::ReadJournal { group, read, segment, at, bytes, .. } => {
                let told = || format!("  group {group} read {read} of {bytes} at {segment}:{at}");
                self.trace.event(self.now, &[13, read.number, at], told);
                self.report.counts.journal_reads += 1;
                self.read_begins(place);
            }
            Output::RemoveSegment { group, segment } => self.removes(node, group, segment),
            Output::WriteCheckpoint { group, position, ref bytes } => {
                self.saves(node, group, position, is_in_progress_file(bytes));
            }
            Output::CreateGroup { group, .. } => {
                let told = || format!("  group {group} comes to node {node}");
                self.trace.event(self.now, &[11, u64::from(group.0)], told);
                self.report.counts.groups_moved += 1;
            }
            Output::RemoveGroup { group, .. } => self.removes_group(node, group)?,
            Output::WriteVote { group, .. } => self.votes(node, group),
            Output::CreateSegment { .. }
            | Output::GrowSegment { .. }
            | Output::ShrinkSegment { .. }
            | Output::RememberNodes { .. }
            | Output::MarkDirectory { .. } => {}
            Output::RememberAges(notes) => {
                self.hosts[node].disk.ages = *notes;
                return Ok(());
            }
            other => return self.carry_to_dense(place, other),
        }
        let operation = self.hosts[node].disk.begin(output)?;
        if let Some(report) = self.hosts[node].disk.early_report(operation) {
            self.report_done(place, report);
        }
        let mean = if self.random.chance(50) { self.plan.write } else { self.plan.read };
        let at = self.disk_done_at(node, mean);
        self.events.push(at, Event::Disk { place, operation });
        Ok(())
    }

    fn carry_to_dense(&mut self, place: ShardAddress, output: Output) -> Result<(), String> {
        match output {
            Output::RunJob(job) => self.run_job(place, job)?,
            Output::HurryJob { group, job_slot } => self.hurry_job(place.node, group, job_slot),
            Output::SetErasing { group, is_on } => {
                self.hosts[place.node].disk.set_erasing(group, is_on)
            }
            Output::RemoveDense { group, file } => self.remove_dense(place.node, (group, file)),
            Output::ReadDense { group, file, read, at, bytes } => {
                let found = self.hosts[place.node].disk.dense.files.get(&(group, file));
                if found.is_some_and(|found| at as usize + bytes > found.len()) {
                    return Err(format!(
                        "a read of {bytes} bytes at {at} leaves dense file {file}"
                    ));
                }
                self.read_begins(place);
                self.begin_work(place, Work::Read { name: (group, file), read, at, bytes });
            }
            Output::MeasureDisk => self.input(place, Input::DiskMeasured { space: None }),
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
        self.report.counts.checkpoints += 1;
        if awaits_snapshot {
            self.report.counts.snapshots += 1;
            if self.lost == Some((node, group)) {
                // The node removes no segments for the entries that it has lost.
                self.checks.consensus.lost(node, group);
            }
            self.checks.compaction.repaired.insert((node, group));
            self.strand(node, group);
        }
    }

    /// Sometimes kills the sender of a snapshot, and pauses so many others that the next election
    /// needs the receiver.
    fn strand(&mut self, receiver: usize, group: RaftGroupId) {
        // The vote needs a checkpoint that the crash may prevent. So the others must come back.
        let all_return = !self.hosts.iter().any(|host| host.is_gone || host.is_damaged());
        let has_term = self.hosts[receiver]
            .held(group)
            .is_some_and(|replica| replica.log.replica.term().0 > 0);
        let leads = |replica: &Replica| replica.log.id == group && replica.log.replica.is_leader();
        let Some((sender, led)) = replicas(&self.hosts).find(|(_, replica)| leads(replica)) else {
            return;
        };
        let voters = Vec::from_iter(led.log.replica.voters().iter().map(|voter| voter.0 as usize));
        let may_vote = has_term && voters.contains(&receiver);
        if !may_vote || !all_return || !self.is_loaded() || self.random.chance(40) {
            return;
        }
        let at = self.now + self.random.around(200 * MS);
        let host = &mut self.hosts[receiver];
        host.stalled_until = host.stalled_until.max(at);
        self.crash_at(at, sender);
        let others = voters.iter().filter(|voter| ![sender, receiver].contains(voter));
        others.take((voters.len() - 1) / 2).for_each(|other| self.pause(*other, 10 * SECOND));
    }

    fn votes(&mut self, node: usize, group: RaftGroupId) {
        let host = &self.hosts[node];
        if let Some(replica) = host.held(group).filter(|replica| replica.is_installing()) {
            let old = VoteFile::decode(&host.disk.group_files(group).vote).unwrap_or_default();
            let is_new = replica.log.vote_file().vote.term > old.vote.term;
            self.report.counts.votes_while_installing +=
                u64::from(is_new && host.disk.is_discarded(group));
        }
    }

    fn removes_group(&mut self, node: usize, group: RaftGroupId) -> Result<(), String> {
        self.trace.event(self.now, &[12, u64::from(group.0)], || {
            format!("  group {group} goes from node {node}")
        });
        if self.hosts[node].work.values().any(|work| work.is_job_of(group)) {
            return Err(format!("group {group} is removed while one of its jobs is under way"));
        }
        self.checks.let_go(node, group);
        let host = &mut self.hosts[node];
        host.rotten.retain(|(of, _)| *of != group);
        host.rotten_in_removed.retain(|(of, _)| *of != group);
        host.repairing.retain(|(of, _), _| *of != group);
        Ok(())
    }

    fn removes(&mut self, node: usize, group: RaftGroupId, segment: SegmentId) {
        self.trace.event(self.now, &[3, segment.0], || {
            format!("  group {group} removes segment {segment}")
        });
        self.report.counts.segments_removed += 1;
        self.bend_removal(node, group, segment);
        let first = segment.0 * self.plan.segment_bytes;
        let gone = first..first + self.plan.segment_bytes;
        let host = &mut self.hosts[node];
        host.unchecked.insert(group);
        let before = host.rotten.len();
        let removed = host.rotten.extract_if(.., |(of, at)| *of == group && gone.contains(&at.0));
        host.rotten_in_removed.extend(removed);
        if host.rotten.len() < before {
            // Requests that wait for the damaged data will soon be answered.
            host.repaired_at = self.now;
            if !self.is_cluster() {
                // A single node can't repair damaged journal entries, so their records are missing
                // from its dense files.
                self.checker().hurt(node, group);
            }
        }
        self.checks.consensus.removed(node, group, gone);
    }

    pub fn disk_done(&mut self, place: ShardAddress, operation: u64) {
        let host = &mut self.hosts[place.node];
        if self.now < host.stalled_until || host.disk.is_behind(operation) {
            host.put_off_until = host.put_off_until.max(host.stalled_until);
            let from = self.now.max(host.stalled_until);
            let at = from + self.random.between(1, MS);
            return self.events.push(at, Event::Disk { place, operation });
        }
        let fails =
            host.failing_until > self.now && self.lie == Lie::Honest && self.random.chance(30);
        let done = if fails {
            host.failed_at = Some(self.now);
            host.disk.fail(operation, &mut self.random)
        } else {
            host.disk.complete(operation, host.full_until > self.now)
        };
        if let Some(Input::JournalRead { result: Err(_), .. }) = done {
            // A bad sector fails a read, too, and may be repaired before the fetch is answered.
            host.failed_at = Some(self.now);
        }
        if let Some(done) = done {
            self.report_done(place, done);
        }
    }

    fn report_done(&mut self, place: ShardAddress, input: Input) {
        let ShardAddress { node, shard } = place;
        let percent = self.plan.vote_crash_percent;
        match input {
            _ if self.hosts[node].node.is_none() => return,
            Input::JournalRead { .. } => self.read_ends(place),
            Input::JournalWritten { group, write, result: Ok(()) } => {
                self.repaired(node, group, write)
            }
            // A crash just after the vote was promised is most likely to reveal a forgotten vote.
            Input::VoteWritten { .. } if percent > 0 && self.random.chance(percent) => {
                let at = self.now + self.random.around(2 * MS);
                self.crash_at(at, node);
            }
            _ => {}
        }
        let told = || format!("node {node}: {input:.90?}");
        self.trace.event(self.now, &[7, node as u64, u64::from(shard)], told);
        self.input(place, input);
    }

    /// A damaged entry was written again.
    fn repaired(&mut self, node: usize, group: RaftGroupId, write: WriteId) {
        let host = &mut self.hosts[node];
        if let Some(position) = host.repairing.remove(&(group, write)) {
            host.rotten.retain(|place| *place != (group, position));
            host.repaired_at = self.now;
            self.report.counts.repaired += 1;
        }
    }
}
