//! The member's side of a snapshot transfer, which installs the snapshot. From the time when the
//! member waits for a snapshot until it has all of it, it runs no Raft. An *in-progress file*
//! replaces its checkpoint before its journal is discarded. `parts` checks and writes what arrives,
//! and `elections` answers candidates.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::journal::buffer::Buffer;
use crate::journal::format::SEGMENT_HEADER_BYTES;
use crate::metadata::Catalog;
use crate::replica::Outgoing;
use crate::replica::ballot::{Ballot, Discarded};
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::LogLevel;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::checkpoint::Checkpoint;
use crate::shard::log::in_progress::{add_term, discarded, in_progress_file, term_of};
use crate::shard::peers::wire::snapshot::{InstallProgress, Offer, ReplicaStatus};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::snapshot_transfer::helps;
use hutong_protocol::limits::SNAPSHOT_CHECKPOINT_BYTES_MAX;
use hutong_protocol::model::ids::{NodeId, SegmentId};
use hutong_protocol::model::position::{Chain, LogIndex, Position};
use hutong_protocol::model::time::Time;

mod elections;
mod parts;

/// A member that has heard nothing for this long, and has nothing to do, reports to its leader.
const NUDGE_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait before writing a checkpoint again that could not be written.
const WRITE_RETRY: Duration = Duration::from_secs(1);

/// A snapshot that has lacked disk space for this long is stuck. By then, the files that the
/// snapshot has made obsolete have been removed.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// An action that a group asks of its shard while it receives a snapshot.
#[derive(Debug)]
pub enum InstallWork {
    Answer {
        to: ReplyTo,
        status: ReplicaStatus,
    },
    /// Refuse a Raft message.
    Refuse {
        to: ReplyTo,
    },
    Send(Box<Outgoing>),
    WriteVote {
        at: u64,
        buffer: Buffer,
    },
    WriteCheckpoint {
        position: Position,
        bytes: Bytes,
    },
    Note(LogLevel, String),
    /// The old journal was discarded.
    Cleared,
    /// The snapshot is stuck on a full disk. The shard may already use the snapshot's catalog, so
    /// that other groups learn what was deleted and free space.
    Catalog(Box<Catalog>),
    /// Everything is on disk. The shard can open the group.
    Installed,
}

/// A snapshot that is completely on disk.
pub(crate) struct WholeSnapshot {
    pub checkpoint: Checkpoint,
    /// The requests of the leader that still wait for an answer.
    pub replies: Vec<ReplyTo>,
    /// The log line that reports the snapshot.
    pub line: String,
}

/// The state of a member that waits for a snapshot, or installs one.
#[derive(Debug, Default)]
pub struct SnapshotInstall {
    stage: InstallStage,
    /// Whether the in-progress file is on disk, which says that the member has discarded its
    /// journal.
    marked: bool,
    /// The last discarded entry that anyone may rely on, or `None` if it isn't known. A snapshot
    /// that reaches it replaces all that was discarded.
    discarded: Option<Discarded>,
    offered: Option<Offered>,
    checkpoint: Vec<u8>,
    /// The checkpoint, decoded once it is complete.
    decoded: Option<Checkpoint>,
    /// The last entry that has arrived. Its index is 0 if there is none yet.
    last: Chain,
    /// Parts that have arrived but find no room in the journal yet.
    waiting: VecDeque<ReceivedEntries>,
    waiting_bytes: usize,
    /// Parts that are in the journal, and are answered once they are on disk.
    unanswered: VecDeque<UnansweredPart>,
    /// Parts that can be answered now.
    answers: Vec<ReplyTo>,
    /// Segments that existed when the node started.
    leftovers: Vec<SegmentId>,
    heard: Time,
    began: Time,
    /// No checkpoint is written before this time.
    retry: Option<Time>,
    /// Since when the snapshot has waited for disk space.
    full_since: Option<Time>,
    /// Whether it was logged that the disk has no space for the snapshot.
    is_told: bool,
    /// The shard already uses the catalog as of this entry, so the member can't accept an older
    /// snapshot.
    published: LogIndex,
    pub(crate) ballot: Ballot,
    /// An answer to a candidate, which is sent once the vote file is written.
    for_candidate: Option<Box<Outgoing>>,
}

/// The event for which a member that receives a snapshot waits next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum InstallStage {
    /// The member waits for the leader to offer a snapshot.
    #[default]
    Waiting,
    /// The member waits for the end of all reads and writes of its old journal.
    Resting,
    /// The member waits for the write of the in-progress file, which says that its journal is
    /// discarded.
    Marking,
    /// The member waits for the parts of the snapshot.
    Taking,
    /// The member waits for the write of the snapshot's checkpoint.
    Finishing,
}

#[derive(Clone, Copy, Debug)]
struct Offered {
    from: NodeId,
    offer: Offer,
    /// The leader's request that has offered the snapshot, until it is answered. The answer tells
    /// the leader that it can send the snapshot's parts.
    reply: Option<ReplyTo>,
}

/// Consecutive intact entries within one segment.
#[derive(Debug)]
struct ReceivedEntries {
    at: Position,
    bytes: Bytes,
    /// The last entry in this part of the snapshot.
    last: Chain,
    reply: ReplyTo,
}

/// A part of a snapshot that is answered once the journal is on disk up to `end`.
#[derive(Clone, Copy, Debug)]
struct UnansweredPart {
    end: Position,
    reply: ReplyTo,
}

impl SnapshotInstall {
    /// The state of a member that waits for a snapshot after a restart. `leftovers` are the
    /// segments of its old journal. With an in-progress file on disk they can be removed at once.
    /// Without one they stay until a snapshot is offered.
    pub fn found(leftovers: &[SegmentId], in_progress_file: Option<&[u8]>) -> SnapshotInstall {
        let discarded = in_progress_file.and_then(|in_progress_file| {
            Some(Discarded { index: discarded(in_progress_file)?, term: term_of(in_progress_file) })
        });
        SnapshotInstall {
            leftovers: leftovers.to_vec(),
            discarded,
            marked: in_progress_file.is_some(),
            ..SnapshotInstall::default()
        }
    }

    /// Drops all parts of the snapshot, and queues the answers to their requests.
    fn drop_parts(&mut self) {
        self.checkpoint = Vec::new();
        self.decoded = None;
        self.last = Chain::default();
        self.waiting_bytes = 0;
        self.answers.extend(self.waiting.drain(..).map(|piece| piece.reply));
        self.answers.extend(self.unanswered.drain(..).map(|part| part.reply));
        self.answers.extend(self.offered.take().and_then(|offered| offered.reply));
    }

    fn offer(&self) -> Option<Offer> {
        self.offered.map(|offered| offered.offer)
    }

    /// Whether the whole journal has arrived.
    fn has_journal(&self) -> bool {
        self.offer().is_some_and(|offer| {
            self.last == offer.until || (offer.until.end <= offer.start && self.has_checkpoint())
        })
    }

    fn has_checkpoint(&self) -> bool {
        self.offer().is_some_and(|offer| self.checkpoint.len() as u64 == offer.checkpoint_bytes)
    }

    fn may_write_checkpoint(&self, now: Time) -> bool {
        self.retry.is_none_or(|retry| retry <= now)
    }
}

impl RaftGroup {
    /// Whether this member waits for a snapshot or installs one. Meanwhile it runs no Raft.
    pub fn is_installing(&self) -> bool {
        self.install.is_some()
    }

    /// Makes this member wait for a snapshot, because it has lost entries that it acknowledged. It
    /// takes no part in the group until a snapshot has brought them back, just like a member that
    /// has lost its whole journal. Its journal stays until a snapshot is offered.
    pub fn wants_snapshot(&mut self) {
        self.install = Some(Box::default());
    }

    /// The end of the entries that this disk may have. The segments of a journal that waits to be
    /// discarded may hold the last intact copy of an entry. So other nodes can ask for their
    /// entries until a snapshot is offered.
    pub(crate) fn held_end(&self) -> Position {
        let waiting =
            self.install.as_ref().filter(|install| install.stage == InstallStage::Waiting);
        match waiting.and_then(|install| install.leftovers.last()) {
            Some(last) => Position((last.0 + 1) * self.log.journal.segment_bytes()),
            None => self.log.journal.flush_position(),
        }
    }

    /// The checkpoint of the snapshot that is arriving, once it is complete.
    pub fn snapshot(&self) -> Option<&Checkpoint> {
        self.install.as_ref()?.decoded.as_ref()
    }

    /// The node that has offered the snapshot which is arriving.
    pub(crate) fn snapshot_sender(&self) -> Option<NodeId> {
        Some(self.install.as_ref()?.offered?.from)
    }

    /// The state of this member's replica, as it is reported to the leader.
    pub(crate) fn status(&self) -> ReplicaStatus {
        if self.following.is_withdrawn() {
            return ReplicaStatus::Absent;
        }
        let Some(install) = &self.install else { return ReplicaStatus::Reaches(self.reach()) };
        match (install.stage, install.offer()) {
            (InstallStage::Taking | InstallStage::Finishing, Some(offer)) => {
                ReplicaStatus::Installing(InstallProgress {
                    offer,
                    checkpoint: install.checkpoint.len() as u64,
                    last: install.last,
                    flushed: self.log.journal.flush_position(),
                })
            }
            _ => ReplicaStatus::Empty {
                term: self.log.replica.term(),
                discarded: install.discarded.map(|entry| entry.index),
            },
        }
    }

    /// Handles the leader's offer of a snapshot. Returns the actions that can be taken at once.
    pub(crate) fn on_offer(
        &mut self,
        from: NodeId,
        offer: Offer,
        reply: ReplyTo,
        now: Time,
    ) -> Vec<InstallWork> {
        let segment_bytes = self.log.journal.segment_bytes();
        let is_sound = offer.start.0 % segment_bytes == SEGMENT_HEADER_BYTES
            && offer.until.end.0 + SEGMENT_HEADER_BYTES >= offer.start.0
            && offer.checkpoint_bytes <= SNAPSHOT_CHECKPOINT_BYTES_MAX;
        let takes_it = match &self.install {
            // An offer from an earlier term is refused, since its leader may lack entries that a
            // later leader had acknowledged here.
            Some(install) => {
                install.stage != InstallStage::Finishing
                    && offer.term >= self.log.replica.term()
                    && offer.until.index >= install.published
            }
            None => self.may_install() && helps(&offer.until, &self.reach()),
        };
        let mut work = Vec::new();
        if !is_sound || !takes_it {
            if !is_sound {
                let line = format!("node {from} offers a snapshot that can't be: {offer:?}");
                work.push(InstallWork::Note(LogLevel::Warn, line));
            }
            work.push(InstallWork::Answer { to: reply, status: self.status() });
            return work;
        }
        if self.install.is_none() {
            let line = format!(
                "gives up its journal, which ends at position {}, for a snapshot of node {from}: \
                 a checkpoint of {} bytes and the journal from position {} to {}",
                self.log.journal.append_position(),
                offer.checkpoint_bytes,
                offer.start,
                offer.until.end
            );
            work.push(InstallWork::Note(LogLevel::Info, line));
        }
        let install = self.install.get_or_insert_default();
        install.drop_parts();
        if install.stage != InstallStage::Marking {
            install.stage = InstallStage::Resting;
        }
        // If this replica doesn't know the last entry of the journal that it has discarded, it
        // takes the offered snapshot's last entry for it. That is safe, since the leader chose the
        // snapshot either knowing that journal, or assuming the worst about it.
        install.discarded.get_or_insert(Discarded::until(&offer.until));
        install.offered = Some(Offered { from, offer, reply: Some(reply) });
        install.heard = now;
        install.began = now;
        // A job that turns a segment into a dense file must end first, so it is hurried.
        self.log.settled.plan_now();
        work.extend(self.following.abandon().into_iter().map(|to| InstallWork::Refuse { to }));
        work
    }

    fn may_install(&self) -> bool {
        let following = &self.following;
        !self.log.replica.is_leader()
            && !following.is_closed()
            && !following.is_withdrawn()
            && !self.log.led()
    }

    fn install_mut(&mut self) -> &mut SnapshotInstall {
        self.install.as_mut().expect("only asked of a group that is being filled")
    }

    /// Drops an unusable snapshot, and waits for a new offer.
    fn begin_anew(&mut self, why: &str) -> InstallWork {
        let install = self.install_mut();
        let from = install.offered.map(|offered| offered.from);
        install.drop_parts();
        install.stage = InstallStage::Waiting;
        let from = from.map_or("a node".into(), |from| format!("node {from}"));
        let line = format!("the snapshot of {from} can't be used, and is asked for again: {why}");
        InstallWork::Note(LogLevel::Warn, line)
    }

    /// Advances the installation of a snapshot, once in each turn.
    pub fn advance_install(&mut self, now: Time) -> Vec<InstallWork> {
        let mut work = Vec::new();
        match self.install_mut().stage {
            InstallStage::Waiting | InstallStage::Marking | InstallStage::Finishing => {}
            InstallStage::Resting => self.rest(now, &mut work),
            InstallStage::Taking => self.take(now, &mut work),
        }
        self.vote(&mut work);
        self.watch_room(now, &mut work);
        let status = self.status();
        let answers = std::mem::take(&mut self.install_mut().answers);
        work.extend(answers.into_iter().map(|to| InstallWork::Answer { to, status }));
        work
    }

    /// Whether parts of a snapshot wait for a segment for which the disk has no space.
    pub(crate) fn snapshot_lacks_segment(&self) -> bool {
        let waits = self.install.as_ref().is_some_and(|install| !install.waiting.is_empty());
        waits && self.log.space_deadline().is_some()
    }

    /// Whether it was logged that the disk has no space for the snapshot.
    pub(crate) fn has_told_of_room(&self) -> bool {
        self.install.as_ref().is_some_and(|install| install.is_told)
    }

    /// Notices that the snapshot is stuck on a full disk.
    fn watch_room(&mut self, now: Time, work: &mut Vec<InstallWork>) {
        let lacks_room = self.snapshot_lacks_segment() || self.log.space.refused.is_some();
        let install = self.install_mut();
        install.full_since = lacks_room.then_some(install.full_since.unwrap_or(now));
        if install.full_since.is_none_or(|since| now.since(since) < STUCK_AFTER) {
            return;
        }
        if !std::mem::replace(&mut install.is_told, true) {
            let line = "the disk is too small for the group's records, so this node takes no part \
                        in the group until you delete topics or records, keep less of them, or \
                        give the disk more space";
            work.push(InstallWork::Note(LogLevel::Error, line.into()));
        }
        if let Some(Checkpoint { applied, catalog: Some(catalog), .. }) = &install.decoded
            && applied.index > install.published
        {
            install.published = applied.index;
            install.discarded = install.discarded.max(Some(Discarded::until(applied)));
            work.push(InstallWork::Catalog(Box::new(catalog.clone())));
        }
    }

    /// Waits until the group has no write under way, and then writes the in-progress file.
    fn rest(&mut self, now: Time, work: &mut Vec<InstallWork>) {
        let is_closed = self.following.is_closed();
        let install = self.install_mut();
        let is_marked = install.marked;
        let may_write = install.may_write_checkpoint(now);
        if is_closed || !self.log.is_quiet() || !may_write {
            return;
        }
        if is_marked {
            return self.clear(now, work);
        }
        let install = self.install_mut();
        install.stage = InstallStage::Marking;
        let discarded = install.discarded;
        self.log.checkpoint.begin();
        let mut bytes = in_progress_file(self.log.id, discarded.map(|entry| entry.index));
        if let Some(term) = discarded.and_then(|entry| entry.term) {
            add_term(&mut bytes, term);
        }
        let position = self.log.checkpoint.position;
        work.push(InstallWork::WriteCheckpoint { position, bytes: bytes.into() });
    }

    /// Removes the old journal. The in-progress file must be on disk, and no write may be under
    /// way.
    fn clear(&mut self, now: Time, work: &mut Vec<InstallWork>) {
        let segment_bytes = self.log.journal.segment_bytes();
        let install = self.install_mut();
        let Some(offered) = &mut install.offered else {
            install.stage = InstallStage::Waiting;
            return;
        };
        let Offer { start, until, .. } = offered.offer;
        install.answers.extend(offered.reply.take());
        install.stage = InstallStage::Taking;
        install.heard = now;
        install.last.end = start;
        let leftovers = std::mem::take(&mut install.leftovers);
        let first = SegmentId(start.0 / segment_bytes);
        self.log.journal.restart(first, until.crc, &leftovers);
        self.log.forget_all();
        self.log.settled.erasures.is_given_up = true;
        work.push(InstallWork::Cleared);
    }

    /// Writes parts to the journal, and answers those that are on disk. Once everything is there,
    /// writes the checkpoint.
    fn take(&mut self, now: Time, work: &mut Vec<InstallWork>) {
        if let Err(why) = self.write_waiting() {
            work.push(self.begin_anew(&why));
            return;
        }
        let flushed = self.log.journal.flush_position();
        let until = self.install_mut().offer().map_or(Position(0), |offer| offer.until.end);
        let lacks_settled = self.log.settled.holds_up_snapshot();
        let install = self.install_mut();
        // The last part is only answered once the group is open. But if settled records must be
        // fetched first, which may take long, it is answered like the others.
        while let Some(UnansweredPart { end, reply }) = install.unanswered.front().copied()
            && end <= flushed
            && (end < until || lacks_settled)
        {
            install.answers.push(reply);
            install.unanswered.pop_front();
        }
        let is_all = install.decoded.is_some()
            && !lacks_settled
            && install.has_journal()
            && install.waiting.is_empty()
            && flushed >= until;
        let may_finish = is_all && install.may_write_checkpoint(now) && !self.following.is_closed();
        // The vote file is written before the snapshot's checkpoint, since a start compares the
        // journal with it, and it still describes the old journal.
        if may_finish && self.log.note_flushed_first() {
            let install = self.install_mut();
            install.stage = InstallStage::Finishing;
            let bytes = Bytes::copy_from_slice(&install.checkpoint);
            self.log.checkpoint.begin();
            work.push(InstallWork::WriteCheckpoint { position: until, bytes });
        }
    }

    /// Handles the result of writing the in-progress file, or the snapshot's checkpoint.
    pub(crate) fn on_install_checkpoint(
        &mut self,
        result: Result<(), IoFailure>,
        now: Time,
    ) -> Vec<InstallWork> {
        let mut work = Vec::new();
        let position = self.log.checkpoint.position;
        self.log.checkpoint.done(position, result.is_ok());
        if result == Err(IoFailure::NoSpace) {
            self.log.space.refused = Some(now);
        }
        let install = self.install_mut();
        match (install.stage, result) {
            (InstallStage::Finishing, Ok(())) => work.push(InstallWork::Installed),
            (InstallStage::Marking, Ok(())) => {
                install.marked = true;
                install.stage = InstallStage::Resting;
            }
            (stage @ (InstallStage::Marking | InstallStage::Finishing), Err(failure)) => {
                install.stage = match stage {
                    InstallStage::Finishing => InstallStage::Taking,
                    _ => InstallStage::Resting,
                };
                if install.retry.is_none() {
                    let line = format!(
                        "the checkpoint of a snapshot could not be written: {failure:?}. This \
                         node takes no part in the group until it can be"
                    );
                    work.push(InstallWork::Note(LogLevel::Error, line));
                }
                install.retry = Some(now + WRITE_RETRY);
            }
            // This checkpoint's write was begun before the member started to receive a snapshot.
            (InstallStage::Waiting | InstallStage::Resting | InstallStage::Taking, _) => {}
        }
        work
    }

    /// Returns what to tell the leader if this member has heard nothing for a while and has nothing
    /// to do.
    pub(crate) fn nudge(&mut self, now: Time) -> Option<ReplicaStatus> {
        let at_rest = self.log.journal.is_at_rest();
        let install = self.install.as_mut()?;
        let lacks = !install.has_journal() || self.log.settled.may_lack;
        let is_idle = match install.stage {
            InstallStage::Waiting => true,
            InstallStage::Taking => install.waiting.is_empty() && lacks && at_rest,
            InstallStage::Resting | InstallStage::Marking | InstallStage::Finishing => false,
        };
        let is_due = install.heard == Time(0) || now.since(install.heard) >= NUDGE_INTERVAL;
        if !is_idle || !is_due {
            return None;
        }
        install.heard = now;
        Some(self.status())
    }

    /// Abandons the snapshot, because the group leaves this node. Returns the requests that still
    /// wait for an answer.
    pub(crate) fn abort_install(&mut self) -> Vec<ReplyTo> {
        let Some(mut install) = self.install.take() else { return Vec::new() };
        install.drop_parts();
        install.answers
    }

    /// Ends the snapshot, and returns what is needed to open the group from it.
    pub(crate) fn take_installed(&mut self, now: Time) -> Option<WholeSnapshot> {
        let mut install = self.install.take()?;
        let took = now.since(install.began);
        let offered = install.offered?;
        let decoded = install.decoded.take()?;
        install.drop_parts();
        let until = offered.offer.until;
        let line = format!(
            "goes on from the snapshot of node {} as of entry {}, position {}, after {took:.1?}",
            offered.from, until.index, until.end
        );
        Some(WholeSnapshot { checkpoint: decoded, replies: install.answers, line })
    }
}
