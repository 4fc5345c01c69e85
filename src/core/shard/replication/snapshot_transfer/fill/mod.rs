//! The member's side of a snapshot transfer, which installs the snapshot. From the time when the
//! member waits for a snapshot until it has all of it, it runs no Raft. An *in-progress file*
//! replaces its checkpoint before its journal is discarded. `parts` checks and writes what arrives,
//! and `elections` answers candidates.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::journal::format::SEGMENT_HEADER_BYTES;
use crate::journal::page::Page;
use crate::metadata::Catalog;
use crate::replica::Outgoing;
use crate::replica::ballot::{Ballot, GivenUp};
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::output::LogLevel;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::checkpoint::Checkpoint;
use crate::shard::log::marker::{add_term, given_up, marker, term_of};
use crate::shard::peers::snapshot_wire::{Filled, Offer, Standing};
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
pub enum FillWork {
    Answer {
        to: ReplyTo,
        standing: Standing,
    },
    /// Refuse a Raft message.
    Refuse {
        to: ReplyTo,
    },
    Send(Box<Outgoing>),
    WriteVote {
        at: u64,
        page: Page,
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
    Filled,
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
pub struct Filling {
    stage: Stage,
    /// Whether the in-progress file is on disk, which says that the member has discarded its
    /// journal.
    marked: bool,
    /// The last discarded entry that anyone may rely on, or `None` if it isn't known. A snapshot
    /// that reaches it replaces all that was discarded.
    given_up: Option<GivenUp>,
    offered: Option<Offered>,
    checkpoint: Vec<u8>,
    /// The checkpoint, decoded once it is complete.
    decoded: Option<Checkpoint>,
    /// The last entry that has arrived. Its index is 0 if there is none yet.
    last: Chain,
    /// Parts that have arrived but find no room in the journal yet.
    waiting: VecDeque<Piece>,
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
enum Stage {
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
struct Piece {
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

impl Filling {
    /// The state of a member that waits for a snapshot after a restart. `leftovers` are the
    /// segments of its old journal. With an in-progress file on disk they can be removed at once.
    /// Without one they stay until a snapshot is offered.
    pub fn found(leftovers: &[SegmentId], marker: Option<&[u8]>) -> Filling {
        let given_up = marker
            .and_then(|marker| Some(GivenUp { index: given_up(marker)?, term: term_of(marker) }));
        let leftovers = leftovers.to_vec();
        Filling { leftovers, given_up, marked: marker.is_some(), ..Filling::default() }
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
    pub fn is_filling(&self) -> bool {
        self.filling.is_some()
    }

    /// Makes this member wait for a snapshot, because it has lost entries that it acknowledged. It
    /// takes no part in the group until a snapshot has brought them back, just like a member that
    /// has lost its whole journal. Its journal stays until a snapshot is offered.
    pub fn wants_snapshot(&mut self) {
        self.filling = Some(Box::default());
    }

    /// The end of the entries that this disk may have. The segments of a journal that waits to be
    /// discarded may hold the last intact copy of an entry. So other nodes can ask for their
    /// entries until a snapshot is offered.
    pub(crate) fn held_end(&self) -> Position {
        let waiting = self.filling.as_ref().filter(|filling| filling.stage == Stage::Waiting);
        match waiting.and_then(|filling| filling.leftovers.last()) {
            Some(last) => Position((last.0 + 1) * self.log.journal.segment_bytes()),
            None => self.log.journal.flush_position(),
        }
    }

    /// The checkpoint of the snapshot that is arriving, once it is complete.
    pub fn snapshot(&self) -> Option<&Checkpoint> {
        self.filling.as_ref()?.decoded.as_ref()
    }

    /// The node that has offered the snapshot which is arriving.
    pub(crate) fn snapshot_sender(&self) -> Option<NodeId> {
        Some(self.filling.as_ref()?.offered?.from)
    }

    /// The state of this member's replica, as it is reported to the leader.
    pub(crate) fn standing(&self) -> Standing {
        if self.following.is_withdrawn() {
            return Standing::Absent;
        }
        let Some(filling) = &self.filling else { return Standing::Reaches(self.reach()) };
        match (filling.stage, filling.offer()) {
            (Stage::Taking | Stage::Finishing, Some(offer)) => Standing::Filling(Filled {
                offer,
                checkpoint: filling.checkpoint.len() as u64,
                last: filling.last,
                flushed: self.log.journal.flush_position(),
            }),
            _ => Standing::Empty {
                term: self.log.replica.term(),
                given_up: filling.given_up.map(|entry| entry.index),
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
    ) -> Vec<FillWork> {
        let segment_bytes = self.log.journal.segment_bytes();
        let is_sound = offer.start.0 % segment_bytes == SEGMENT_HEADER_BYTES
            && offer.until.end.0 + SEGMENT_HEADER_BYTES >= offer.start.0
            && offer.checkpoint_bytes <= SNAPSHOT_CHECKPOINT_BYTES_MAX;
        let takes_it = match &self.filling {
            // An offer from an earlier term is refused, since its leader may lack entries that a
            // later leader had acknowledged here.
            Some(filling) => {
                filling.stage != Stage::Finishing
                    && offer.term >= self.log.replica.term()
                    && offer.until.index >= filling.published
            }
            None => self.may_be_filled() && helps(&offer.until, &self.reach()),
        };
        let mut work = Vec::new();
        if !is_sound || !takes_it {
            if !is_sound {
                let line = format!("node {from} offers a snapshot that can't be: {offer:?}");
                work.push(FillWork::Note(LogLevel::Warn, line));
            }
            work.push(FillWork::Answer { to: reply, standing: self.standing() });
            return work;
        }
        if self.filling.is_none() {
            let line = format!(
                "gives up its journal, which ends at position {}, for a snapshot of node {from}: \
                 a checkpoint of {} bytes and the journal from position {} to {}",
                self.log.journal.append_position(),
                offer.checkpoint_bytes,
                offer.start,
                offer.until.end
            );
            work.push(FillWork::Note(LogLevel::Info, line));
        }
        let filling = self.filling.get_or_insert_default();
        filling.drop_parts();
        if filling.stage != Stage::Marking {
            filling.stage = Stage::Resting;
        }
        // If this replica doesn't know the last entry of the journal that it has discarded, it
        // takes the offered snapshot's last entry for it. That is safe, since the leader chose the
        // snapshot either knowing that journal, or assuming the worst about it.
        filling.given_up.get_or_insert(GivenUp::until(&offer.until));
        filling.offered = Some(Offered { from, offer, reply: Some(reply) });
        filling.heard = now;
        filling.began = now;
        // A job that turns a segment into a dense file must end first, so it is hurried.
        self.log.settled.plan_now();
        work.extend(self.following.abandon().into_iter().map(|to| FillWork::Refuse { to }));
        work
    }

    fn may_be_filled(&self) -> bool {
        let following = &self.following;
        !self.log.replica.is_leader()
            && !following.is_closed()
            && !following.is_withdrawn()
            && !self.log.led()
    }

    fn filling_mut(&mut self) -> &mut Filling {
        self.filling.as_mut().expect("only asked of a group that is being filled")
    }

    /// Drops an unusable snapshot, and waits for a new offer.
    fn begin_anew(&mut self, why: &str) -> FillWork {
        let filling = self.filling_mut();
        let from = filling.offered.map(|offered| offered.from);
        filling.drop_parts();
        filling.stage = Stage::Waiting;
        let from = from.map_or("a node".into(), |from| format!("node {from}"));
        let line = format!("the snapshot of {from} can't be used, and is asked for again: {why}");
        FillWork::Note(LogLevel::Warn, line)
    }

    /// Advances the installation of a snapshot, once in each turn.
    pub fn fill(&mut self, now: Time) -> Vec<FillWork> {
        let mut work = Vec::new();
        match self.filling_mut().stage {
            Stage::Waiting | Stage::Marking | Stage::Finishing => {}
            Stage::Resting => self.rest(now, &mut work),
            Stage::Taking => self.take(now, &mut work),
        }
        self.vote(&mut work);
        self.watch_room(now, &mut work);
        let standing = self.standing();
        let answers = std::mem::take(&mut self.filling_mut().answers);
        work.extend(answers.into_iter().map(|to| FillWork::Answer { to, standing }));
        work
    }

    /// Whether parts of a snapshot wait for a segment for which the disk has no space.
    pub(crate) fn snapshot_lacks_segment(&self) -> bool {
        let waits = self.filling.as_ref().is_some_and(|filling| !filling.waiting.is_empty());
        waits && self.log.space_deadline().is_some()
    }

    /// Whether it was logged that the disk has no space for the snapshot.
    pub(crate) fn has_told_of_room(&self) -> bool {
        self.filling.as_ref().is_some_and(|filling| filling.is_told)
    }

    /// Notices that the snapshot is stuck on a full disk.
    fn watch_room(&mut self, now: Time, work: &mut Vec<FillWork>) {
        let lacks_room = self.snapshot_lacks_segment() || self.log.space.refused.is_some();
        let filling = self.filling_mut();
        filling.full_since = lacks_room.then_some(filling.full_since.unwrap_or(now));
        if filling.full_since.is_none_or(|since| now.since(since) < STUCK_AFTER) {
            return;
        }
        if !std::mem::replace(&mut filling.is_told, true) {
            let line = "the disk is too small for the group's records, so this node takes no part \
                        in the group until you delete topics or records, keep less of them, or \
                        give the disk more space";
            work.push(FillWork::Note(LogLevel::Error, line.into()));
        }
        if let Some(Checkpoint { applied, catalog: Some(catalog), .. }) = &filling.decoded
            && applied.index > filling.published
        {
            filling.published = applied.index;
            filling.given_up = filling.given_up.max(Some(GivenUp::until(applied)));
            work.push(FillWork::Catalog(Box::new(catalog.clone())));
        }
    }

    /// Waits until the group has no write under way, and then writes the in-progress file.
    fn rest(&mut self, now: Time, work: &mut Vec<FillWork>) {
        let is_closed = self.following.is_closed();
        let filling = self.filling_mut();
        let is_marked = filling.marked;
        let may_write = filling.may_write_checkpoint(now);
        if is_closed || !self.log.is_quiet() || !may_write {
            return;
        }
        if is_marked {
            return self.clear(now, work);
        }
        let filling = self.filling_mut();
        filling.stage = Stage::Marking;
        let given_up = filling.given_up;
        self.log.checkpoint.begin();
        let mut bytes = marker(self.log.id, given_up.map(|entry| entry.index));
        if let Some(term) = given_up.and_then(|entry| entry.term) {
            add_term(&mut bytes, term);
        }
        let position = self.log.checkpoint.position;
        work.push(FillWork::WriteCheckpoint { position, bytes: bytes.into() });
    }

    /// Removes the old journal. The in-progress file must be on disk, and no write may be under
    /// way.
    fn clear(&mut self, now: Time, work: &mut Vec<FillWork>) {
        let segment_bytes = self.log.journal.segment_bytes();
        let filling = self.filling_mut();
        let Some(offered) = &mut filling.offered else {
            filling.stage = Stage::Waiting;
            return;
        };
        let Offer { start, until, .. } = offered.offer;
        filling.answers.extend(offered.reply.take());
        filling.stage = Stage::Taking;
        filling.heard = now;
        filling.last.end = start;
        let leftovers = std::mem::take(&mut filling.leftovers);
        let first = SegmentId(start.0 / segment_bytes);
        self.log.journal.restart(first, until.crc, &leftovers);
        self.log.forget_all();
        self.log.settled.erasures.is_given_up = true;
        work.push(FillWork::Cleared);
    }

    /// Writes parts to the journal, and answers those that are on disk. Once everything is there,
    /// writes the checkpoint.
    fn take(&mut self, now: Time, work: &mut Vec<FillWork>) {
        if let Err(why) = self.write_waiting() {
            work.push(self.begin_anew(&why));
            return;
        }
        let flushed = self.log.journal.flush_position();
        let until = self.filling_mut().offer().map_or(Position(0), |offer| offer.until.end);
        let lacks_settled = self.log.settled.holds_up_snapshot();
        let filling = self.filling_mut();
        // The last part is only answered once the group is open. But if settled records must be
        // fetched first, which may take long, it is answered like the others.
        while let Some(UnansweredPart { end, reply }) = filling.unanswered.front().copied()
            && end <= flushed
            && (end < until || lacks_settled)
        {
            filling.answers.push(reply);
            filling.unanswered.pop_front();
        }
        let is_all = filling.decoded.is_some()
            && !lacks_settled
            && filling.has_journal()
            && filling.waiting.is_empty()
            && flushed >= until;
        let may_finish = is_all && filling.may_write_checkpoint(now) && !self.following.is_closed();
        // The vote file is written before the snapshot's checkpoint, since a start compares the
        // journal with it, and it still describes the old journal.
        if may_finish && self.log.note_flushed_first() {
            let filling = self.filling_mut();
            filling.stage = Stage::Finishing;
            let bytes = Bytes::copy_from_slice(&filling.checkpoint);
            self.log.checkpoint.begin();
            work.push(FillWork::WriteCheckpoint { position: until, bytes });
        }
    }

    /// Handles the result of writing the in-progress file, or the snapshot's checkpoint.
    pub(crate) fn on_fill_checkpoint(
        &mut self,
        result: Result<(), IoFailure>,
        now: Time,
    ) -> Vec<FillWork> {
        let mut work = Vec::new();
        let position = self.log.checkpoint.position;
        self.log.checkpoint.done(position, result.is_ok());
        if result == Err(IoFailure::NoSpace) {
            self.log.space.refused = Some(now);
        }
        let filling = self.filling_mut();
        match (filling.stage, result) {
            (Stage::Finishing, Ok(())) => work.push(FillWork::Filled),
            (Stage::Marking, Ok(())) => {
                filling.marked = true;
                filling.stage = Stage::Resting;
            }
            (stage @ (Stage::Marking | Stage::Finishing), Err(failure)) => {
                filling.stage = match stage {
                    Stage::Finishing => Stage::Taking,
                    _ => Stage::Resting,
                };
                if filling.retry.is_none() {
                    let line = format!(
                        "the checkpoint of a snapshot could not be written: {failure:?}. This \
                         node takes no part in the group until it can be"
                    );
                    work.push(FillWork::Note(LogLevel::Error, line));
                }
                filling.retry = Some(now + WRITE_RETRY);
            }
            // This checkpoint's write was begun before the member started to receive a snapshot.
            (Stage::Waiting | Stage::Resting | Stage::Taking, _) => {}
        }
        work
    }

    /// Returns what to tell the leader if this member has heard nothing for a while and has nothing
    /// to do.
    pub(crate) fn nudge(&mut self, now: Time) -> Option<Standing> {
        let at_rest = self.log.journal.is_at_rest();
        let filling = self.filling.as_mut()?;
        let lacks = !filling.has_journal() || self.log.settled.may_lack;
        let is_idle = match filling.stage {
            Stage::Waiting => true,
            Stage::Taking => filling.waiting.is_empty() && lacks && at_rest,
            Stage::Resting | Stage::Marking | Stage::Finishing => false,
        };
        let is_due = filling.heard == Time(0) || now.since(filling.heard) >= NUDGE_INTERVAL;
        if !is_idle || !is_due {
            return None;
        }
        filling.heard = now;
        Some(self.standing())
    }

    /// Abandons the snapshot, because the group leaves this node. Returns the requests that still
    /// wait for an answer.
    pub(crate) fn give_up_filling(&mut self) -> Vec<ReplyTo> {
        let Some(mut filling) = self.filling.take() else { return Vec::new() };
        filling.drop_parts();
        filling.answers
    }

    /// Ends the snapshot, and returns what is needed to open the group from it.
    pub(crate) fn take_filled(&mut self, now: Time) -> Option<WholeSnapshot> {
        let mut filling = self.filling.take()?;
        let took = now.since(filling.began);
        let offered = filling.offered?;
        let decoded = filling.decoded.take()?;
        filling.drop_parts();
        let until = offered.offer.until;
        let line = format!(
            "goes on from the snapshot of node {} as of entry {}, position {}, after {took:.1?}",
            offered.from, until.index, until.end
        );
        Some(WholeSnapshot { checkpoint: decoded, replies: filling.answers, line })
    }
}
