//! The leader's side of a snapshot transfer.

use crate::journal::buffer::Buffer;
use crate::shard::boundary::output::{LogLevel, ResponseSlice};
use crate::shard::log::entry::ControlItem;
use crate::shard::peers::wire::Reach;
use crate::shard::peers::wire::snapshot::{InstallProgress, PartHead, PartOf, ReplicaStatus};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::catch_up::CatchUpWork;
use crate::shard::replication::checksum_chain::Judge;
use crate::shard::replication::feed::{Fed, Feed, IN_FLIGHT_MAX};
use crate::shard::replication::snapshot_transfer::transfers::{
    RETRY_TIMEOUT, Sending, SentPart, Snapshots, Stage, is_all, next_place,
};
use hutong_protocol::kafka::snapshot_progress::SnapshotProgress;
use hutong_protocol::limits::READ_CHUNK_BYTES;
use hutong_protocol::model::ids::{NodeId, ReadFor, ReadId};
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};
use hutong_protocol::model::time::Time;

impl RaftGroup {
    /// Counts a member's answer as a heartbeat while it installs a snapshot. Such a member sends no
    /// Raft messages, so Raft would take it for dead. A leader that needs this member for its
    /// quorum must go on leading until the snapshot is installed.
    pub(crate) fn on_answer(&mut self, from: NodeId, term: Term) {
        if self.snapshots.is_installing(from) {
            self.log.replica.hear(from, term);
        }
    }

    /// The progress of a member's snapshot, if it needs one.
    pub fn snapshot_progress(&self, node: NodeId) -> Option<SnapshotProgress> {
        let sending = self.snapshots.members.get(&node)?;
        let (start, end) = match sending.stage {
            Stage::Done => return None,
            Stage::Wanting(_) => (self.log.journal.start(), self.log.applied().end),
            _ => (sending.offer.start, sending.offer.until.end),
        };
        let journal = end.0.saturating_sub(start.0);
        let settled = self.log.settled.manifest.file_bytes().max(sending.settled_bytes);
        let bytes = sending.has.0.saturating_sub(start.0).min(journal) + sending.settled_bytes;
        Some(SnapshotProgress { bytes, bytes_max: journal + settled })
    }

    /// How many bytes a member lacks that needs a snapshot: the rest of the snapshot, and the
    /// entries after it. Also returns whether the member waits for this node's disk.
    pub(in crate::shard::replication) fn snapshot_lag(&self, node: NodeId) -> Option<(u64, bool)> {
        let SnapshotProgress { bytes, bytes_max } = self.snapshot_progress(node)?;
        let sending = self.snapshots.members.get(&node)?;
        let (end, is_reading) = match sending.stage {
            Stage::Wanting(_) => (self.log.applied().end, false),
            Stage::Fed(feed) => (sending.offer.until.end, feed.reading().is_some()),
            _ => (sending.offer.until.end, self.snapshots.reads_settled_for == Some(node)),
        };
        let behind = self.log.journal.append_position().0.saturating_sub(end.0);
        Some((bytes_max - bytes + behind, is_reading))
    }

    /// Continues all snapshot transfers.
    pub(crate) fn send_snapshots(&mut self, now: Time) -> Vec<CatchUpWork> {
        self.snapshots.watch_disk(self.log.space_deadline().is_some(), now);
        self.snapshots.prune(&self.log.journal, self.log.replica.group_members(), now);
        if self.snapshots.members.is_empty() {
            return Vec::new();
        }
        let mut work = Vec::from_iter(self.verify_entries(now));
        work.extend(self.snapshots.offer(now));
        // A checkpoint for a snapshot is also taken before the leader serves, since the leader may
        // have no majority without the member that needs it.
        let applied = self.log.applied();
        if self.snapshots.wants_checkpoint(&applied, now) {
            self.log.checkpoint.hurry(applied.end);
        }
        work.extend(self.send_checkpoints());
        work.extend(self.read_for_snapshots());
        work
    }

    fn send_checkpoints(&mut self) -> Vec<CatchUpWork> {
        let mut work = Vec::new();
        let Snapshots { members, metrics, .. } = &mut self.snapshots;
        for (to, sending) in members {
            while let Stage::Checkpoint { at } = sending.stage
                && sending.in_flight.len() < IN_FLIGHT_MAX
            {
                let Some(checkpoint) = &sending.checkpoint else { break };
                let end = checkpoint.len().min(at as usize + READ_CHUNK_BYTES);
                let part = ResponseSlice::Bytes(checkpoint.slice(at as usize..end));
                metrics.sent_bytes += part.len() as u64;
                sending.sent_bytes += part.len() as u64;
                let of = PartOf::Checkpoint;
                let head = PartHead { snapshot: sending.offer.until.index, of, at };
                work.push(CatchUpWork::Part { to: *to, head, part });
                sending.in_flight.push_back(SentPart { of, end: end as u64 });
                sending.stage = match end == checkpoint.len() {
                    false => Stage::Checkpoint { at: end as u64 },
                    true if is_all(&sending.offer, &sending.sent) => Stage::Sent,
                    true => Stage::Fed(Feed::new(sending.offer.start)),
                };
            }
        }
        work
    }

    fn read_for_snapshots(&mut self) -> Vec<CatchUpWork> {
        let mut work = Vec::new();
        let Snapshots { members, next_read, .. } = &mut self.snapshots;
        for sending in members.values_mut() {
            let Stage::Fed(feed) = &mut sending.stage else { continue };
            if feed.reading().is_some() || sending.in_flight.len() >= IN_FLIGHT_MAX {
                continue;
            }
            *next_read += 1;
            let read = ReadId { purpose: ReadFor::Snapshot, number: *next_read };
            work.push(CatchUpWork::read(feed, &self.log.journal, read));
        }
        work
    }

    /// Handles a member's report of its replica status. The report answers an offer or a part of a
    /// snapshot, unless the member has sent it `unasked`.
    pub(crate) fn on_status(
        &mut self,
        from: NodeId,
        status: ReplicaStatus,
        unasked: bool,
        now: Time,
    ) -> Vec<CatchUpWork> {
        if !self.log.replica.is_leader() {
            return Vec::new();
        }
        self.lead_in_this_term();
        if let Some(note) = self.relieve(from, status, now) {
            return [note].into_iter().chain(self.catch_up(now)).collect();
        }
        match status {
            ReplicaStatus::Absent => Vec::new(),
            ReplicaStatus::Reaches(reach) => {
                if let Some(contradicted) = self.contradict(from, &reach) {
                    return vec![contradicted];
                }
                let mut work: Vec<_> =
                    self.on_snapshot_done(from, reach, now).into_iter().collect();
                self.ask_again(from);
                work.extend(self.on_reach(from, reach, now));
                work
            }
            ReplicaStatus::Empty { term, .. } if term > self.log.replica.term() => {
                // A later leader may have counted on entries that this member had. So Raft is told
                // of the later term.
                self.log.replica.hear_of_term(from, term);
                Vec::new()
            }
            ReplicaStatus::Empty { term, discarded } => {
                let offered = self.snapshots.members.get(&from).map(|sending| sending.stage);
                match offered {
                    // The member is still discarding its own journal.
                    Some(Stage::Offered(since)) if now.since(since) < RETRY_TIMEOUT => {
                        self.snapshots.heard(from, now);
                    }
                    Some(Stage::Damaged(_)) => {}
                    _ if term == Term(0) => self.want_confirmed(from, now),
                    _ => self.want_anew(from, discarded, now),
                }
                self.catch_up(now)
            }
            ReplicaStatus::Installing(_) if self.snapshots.relieves(from) => {
                self.snapshots.heard(from, now);
                self.catch_up(now)
            }
            ReplicaStatus::Installing(progress) => {
                self.on_install_progress(from, &progress, unasked, now);
                self.catch_up(now)
            }
        }
    }

    /// Prepares a new snapshot for a member that has no journal. The snapshot must cover every
    /// entry that the member had acknowledged and that others may rely on. Those end at `discarded`
    /// or, if that isn't known, no later than the last entry here.
    pub(super) fn want_anew(&mut self, from: NodeId, discarded: Option<LogIndex>, now: Time) {
        let own = self.reach().last;
        // A follower that names the last entry that it has discarded has no journal left that a
        // snapshot could destroy. So its journal's end is set to position 0.
        let last = discarded.map_or(own, |index| Chain { index, end: Position(0), ..own });
        let reach = Reach { last, applied: Chain::default() };
        let known = self.snapshots.members.get_mut(&from);
        if let Some(wanting) = known.filter(|sending| matches!(sending.stage, Stage::Wanting(_))) {
            wanting.heard = now;
            if discarded.is_some() {
                wanting.stage = Stage::Wanting(reach);
            }
            return;
        }
        let last = self.snapshots.members.remove(&from);
        self.snapshots.want(from, reach, now);
        // A member with a slow disk may get several offers before it can take one.
        if let Some(wanting) = self.snapshots.members.get_mut(&from) {
            wanting.is_told = last.is_some_and(|last| matches!(last.stage, Stage::Offered(_)));
        }
    }

    /// Prepares a snapshot for a member that has lost its vote file. The member may have helped to
    /// elect a later leader, and can't tell. So the snapshot must include an entry that is appended
    /// from now on. If that entry is committed without the member, no later leader exists.
    fn want_confirmed(&mut self, from: NodeId, now: Time) {
        let Chain { index: last, end, .. } = self.reach().last;
        let waits = |sending: &&Sending| matches!(sending.stage, Stage::Wanting(_));
        let known =
            self.snapshots.members.get(&from).filter(waits).and_then(|sending| sending.proof);
        let proof = known.unwrap_or(LogIndex(last.0 + 1));
        self.want_anew(from, Some(proof), now);
        if known.is_none()
            && let Some(wanting) = self.snapshots.members.get_mut(&from)
        {
            wanting.proof = Some(proof);
            wanting.holds_until = end;
        }
        if last < proof && self.log.is_serving() && !self.log.changes_members() {
            // Before it offers the snapshot, this node must commit a new entry to prove that it
            // still leads. The entry repeats the group's list of members, which nodes of every
            // release apply as no change.
            let members = self.log.replica.group_members().clone();
            self.log.control.push(ControlItem::Members(members));
        }
    }

    fn on_snapshot_done(&mut self, from: NodeId, reach: Reach, now: Time) -> Option<CatchUpWork> {
        let sending = self.snapshots.members.get_mut(&from)?;
        sending.heard = now;
        match sending.stage {
            Stage::Wanting(_) | Stage::Done => return None,
            _ if reach.applied.index < sending.offer.until.index => {
                // The member doesn't take this snapshot. The transfer is dropped, and the member's
                // next report decides what it gets.
                self.snapshots.members.remove(&from);
                return None;
            }
            _ => {}
        }
        let took = now.since(sending.began);
        sending.stage = Stage::Done;
        sending.has = sending.offer.until.end;
        sending.checkpoint = None;
        self.snapshots.metrics.sent += 1;
        let line = format!(
            "node {from} goes on from the snapshot as of entry {}: {} bytes in {took:.1?}",
            sending.offer.until.index, sending.sent_bytes
        );
        Some(CatchUpWork::Note(LogLevel::Info, line))
    }

    fn on_install_progress(
        &mut self,
        from: NodeId,
        progress: &InstallProgress,
        unasked: bool,
        now: Time,
    ) {
        let at = match progress.last.index {
            LogIndex(0) => progress.offer.start,
            _ => self.log.journal.entry_start(progress.last.end),
        };
        let known = self.snapshots.members.get_mut(&from).filter(|sending| {
            let same = sending.offer == progress.offer;
            same && !matches!(sending.stage, Stage::Wanting(_) | Stage::Done)
        });
        let Some(sending) = known else {
            return self.take_over(from, progress, at, now);
        };
        sending.heard = now;
        if at > sending.has {
            self.snapshots.stuck_since = None;
        }
        sending.has = at.max(progress.offer.start);
        let taken = |SentPart { of, end }: &SentPart| match of {
            PartOf::Checkpoint => *end <= progress.checkpoint,
            PartOf::Journal => *end <= progress.flushed.0,
        };
        sending.in_flight.retain(|part| !taken(part));
        match sending.stage {
            Stage::Offered(_) => {
                sending.go_on(progress, at);
                self.snapshots.on_taken(from);
            }
            Stage::Fed(feed) if feed.reading().is_some() => {}
            // The member only reports unasked when it has heard nothing for a while and is idle. So
            // the parts in flight were lost, and are sent again.
            Stage::Checkpoint { .. } | Stage::Fed(_) | Stage::Sent if unasked => {
                sending.go_on(progress, at);
            }
            _ => {}
        }
    }

    /// Continues a member's snapshot that this node didn't begin to send, or has forgotten. If the
    /// member has the checkpoint, any leader can send the rest. Otherwise it gets a new snapshot.
    fn take_over(&mut self, from: NodeId, progress: &InstallProgress, at: Position, now: Time) {
        let offer = progress.offer;
        // A new snapshot must reach as far as the member's, and so waits for that entry's commit.
        // But this leader may have no majority to commit anything without the member.
        self.log.replica.hear_of_commit(offer.until.index, offer.until.term);
        let has_rest = self.log.is_serving()
            && progress.checkpoint == offer.checkpoint_bytes
            && at >= self.log.journal.start()
            && offer.until.end <= self.log.applied().end;
        if !has_rest {
            // The member accepted the offer, so it has discarded no entry after the snapshot's last
            // one that anybody relies on.
            return self.want_anew(from, Some(offer.until.index), now);
        }
        let mut sending = Sending::new(Stage::Sent, offer, None, now);
        sending.has = at;
        sending.go_on(progress, at);
        self.snapshots.members.insert(from, sending);
    }

    /// Handles a finished read for a snapshot. `buffer` is `None` if the disk failed.
    pub(crate) fn on_snapshot_read(
        &mut self,
        read: ReadId,
        buffer: Option<Buffer>,
        now: Time,
    ) -> Vec<CatchUpWork> {
        let mut members = self.snapshots.members.iter();
        let found = members.find(|(_, sending)| match sending.stage {
            Stage::Fed(feed) => feed.reading() == Some(read),
            _ => false,
        });
        let first = match found {
            Some((&node, _)) => self.snapshot_part(node, buffer, now),
            None if self.log.replica.is_leader() => {
                self.on_verification_read(read, buffer.as_ref(), now)
            }
            None => return Vec::new(),
        };
        first.into_iter().chain(self.send_snapshots(now)).collect()
    }

    fn snapshot_part(
        &mut self,
        node: NodeId,
        buffer: Option<Buffer>,
        now: Time,
    ) -> Option<CatchUpWork> {
        let sending = self.snapshots.members.get_mut(&node)?;
        let Stage::Fed(feed) = &mut sending.stage else { return None };
        let until = sending.offer.until;
        let sent = Some(sending.sent).filter(|sent| sent.index.0 > 0);
        let judge = Judge { log: &self.log, traced: &self.checksum_chain };
        match feed.on_read(&judge, buffer.as_ref(), sent, until.end) {
            Fed::Entries { last, bytes, .. } => {
                sending.in_flight.push_back(SentPart { of: PartOf::Journal, end: last.end.0 });
                sending.sent = last;
                if is_all(&sending.offer, &last) {
                    sending.stage = Stage::Sent;
                }
                sending.sent_bytes += bytes as u64;
                self.snapshots.metrics.sent_bytes += bytes as u64;
                let of = PartOf::Journal;
                let head = PartHead { snapshot: until.index, of, at: last.end.0 - bytes as u64 };
                let part = ResponseSlice::Buffer { buffer: buffer?, start: 0, end: bytes };
                Some(CatchUpWork::Part { to: node, head, part })
            }
            Fed::Again => None,
            Fed::Unproven(place) => {
                sending.stage = Stage::Damaged(now);
                Some(CatchUpWork::Unproven(place))
            }
            Fed::Missing { .. } | Fed::Differs => self.damaged(node, now),
        }
    }

    /// Handles a snapshot transfer for which no intact entry follows the last one that was sent.
    fn damaged(&mut self, node: NodeId, now: Time) -> Option<CatchUpWork> {
        let sending = self.snapshots.members.get_mut(&node)?;
        let at = next_place(&self.log.journal, sending);
        if at < self.log.journal.start()
            || sending.offer.until.end > self.log.journal.flush_position()
        {
            // Either the entry was trimmed meanwhile, or this node's own disk lags behind. The
            // transfer starts over.
            self.snapshots.members.remove(&node);
            return None;
        }
        sending.stage = Stage::Damaged(now);
        self.snapshots.kept = None;
        let sending = self.snapshots.members.get(&node)?;
        // The checksum before the first entry of the journal isn't known.
        let previous_crc = (sending.sent.index.0 > 0).then_some(sending.sent.crc);
        Some(CatchUpWork::Damaged { at, previous_crc })
    }

    /// Resumes the transfers that have met damaged entries, after a repair.
    pub(crate) fn snapshots_repaired(&mut self) {
        if let Some(verification) = &mut self.snapshots.verification {
            verification.not_before = Time(0);
        }
        for sending in self.snapshots.members.values_mut() {
            if matches!(sending.stage, Stage::Damaged(_)) {
                let at = next_place(&self.log.journal, sending);
                sending.stage = Stage::Fed(Feed::new(at));
            }
        }
    }
}
