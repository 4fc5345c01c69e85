//! Handles the Raft messages of a group's other members, and does this node's work as a follower.
//!
//! A leader's message carries entries byte for byte as they lie in its journal. They are checked
//! here, and then Raft decides about them. After that they go the same way as a leader's own
//! entries: cache, disk, commit, apply. The message is answered (`received`) once its entries are
//! in the cache. Raft's own answer follows once they are on disk.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::journal::buffer::Buffer;
use crate::journal::format::{Entry, EntryHead};
use crate::replica::{Descriptor, Incoming, LostEntries, Outgoing, RaftWork};
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::entry::{ControlItem, bytes_grown};
use crate::shard::log::replay::replay;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::entry_bytes::EntryBytes;
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::{LogIndex, Position, Term};
use hutong_protocol::model::time::Now;

/// An action that a group asks of its shard, on behalf of Raft.
#[derive(Debug)]
pub enum GroupWork {
    /// Write this buffer to the vote file, at byte offset `at`.
    WriteVote { at: u64, buffer: Buffer },
    /// A message for another member.
    Send(Outgoing),
    /// A member's message was processed.
    Received(ReceivedAnswer),
    /// An entry was truncated, and with it this control item, for which a request may wait.
    Lost(ControlItem),
    /// The journal was truncated.
    Truncated(Truncated),
    /// The journals of two nodes differ. The text says how.
    Differs(String),
    /// A message has shown that this member or its leader lacks entries that it should have.
    LostEntries(LostEntries),
}

/// A range of entries that was truncated, because the leader has other entries in their place.
#[derive(Clone, Copy, Debug)]
pub struct Truncated {
    pub at: Position,
    pub first: LogIndex,
    pub last: LogIndex,
}

/// The answer to a leader's message. It says what is in memory here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceivedAnswer {
    pub to: ReplyTo,
    pub term: Term,
    /// The last entry of the message, or 0 if its entries weren't accepted.
    pub index: LogIndex,
}

impl ReceivedAnswer {
    /// The answer that no entry was accepted. It names no term.
    pub fn nothing(to: ReplyTo) -> ReceivedAnswer {
        ReceivedAnswer { to, term: Term(0), index: LogIndex(0) }
    }
}

/// A leader's message that waits for its turn to be appended, with the bytes of its entries. A
/// message without entries was already answered, and only waits to keep its order.
#[derive(Debug)]
struct WaitingAppend {
    incoming: Incoming,
    payload: EntryBytes,
    reply: Option<ReplyTo>,
}

/// A member's queue of incoming Raft messages, and the work in progress on them.
#[derive(Debug, Default)]
pub struct Following {
    waiting: VecDeque<WaitingAppend>,
    waiting_bytes: usize,
    /// The entries of the message that Raft handled last, until they are appended.
    staged: VecDeque<Staged>,
    /// The answer to the message that Raft handled last. It is sent once its entries are appended.
    reply: Option<ReceivedAnswer>,
    /// A leader's message that transfers the leadership to this member. It is held until this
    /// turn's entries are applied.
    handover: Option<Box<Incoming>>,
    /// Raft's work that waits for room in the journal.
    blocked: Option<RaftWork>,
    /// The entries that were just truncated, until the shard is told.
    cut: Option<Truncated>,
    /// Whether this member refuses entries because the node is stopping.
    closed: bool,
    /// Set if a message has shown that this member or its leader lacks entries, until the shard has
    /// dealt with that.
    trouble: Option<LostEntries>,
    /// This member no longer takes part in its group, as it has entries that its leader lacks.
    withdrawn: bool,
    /// Messages from other nodes whose entries were damaged.
    pub damaged_messages: u64,
}

impl Following {
    /// Refuses all entries from now on, because the node is stopping.
    pub fn close(&mut self) {
        self.closed = true;
    }

    /// Drops everything that is under way. Returns the messages that still wait for an answer.
    pub fn abandon(&mut self) -> Vec<ReplyTo> {
        let replies = self.waiting.drain(..).filter_map(|waiting| waiting.reply);
        let replies = replies.chain(self.reply.take().map(|answer| answer.to)).collect();
        self.waiting_bytes = 0;
        self.staged.clear();
        self.handover = None;
        self.blocked = None;
        self.cut = None;
        replies
    }

    /// Whether a message without entries must wait for the messages that arrived before it. Raft
    /// rejects a message that names an entry it doesn't have yet. The leader would then resend
    /// everything after what is on this disk, although all those entries have arrived.
    fn overtakes(&self, incoming: &Incoming) -> bool {
        !self.waiting.is_empty() && incoming.names_entry()
    }

    /// Queues a message without entries after the last one that has some. It replaces an earlier
    /// such message there, as it says all that the earlier one did.
    fn wait_in_turn(&mut self, incoming: Incoming) {
        if self.waiting.back().is_some_and(|last| !last.incoming.brings_entries()) {
            self.waiting.pop_back();
        }
        let payload = EntryBytes::InFrame(Bytes::new());
        self.waiting.push_back(WaitingAppend { incoming, payload, reply: None });
    }

    /// Whether this member no longer takes part in its group.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawn
    }

    /// Whether this member refuses entries because the node is stopping.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Whether work of Raft's waits for room in the journal.
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }
}

#[derive(Debug)]
struct Staged {
    index: LogIndex,
    term: Term,
    bytes: EntryBytes,
}

impl RaftGroup {
    /// Handles a Raft message from another member. One with entries is queued, and answered once
    /// they are appended. Returns the answer if it can be given at once.
    pub(crate) fn on_peer_message(
        &mut self,
        incoming: Incoming,
        payload: EntryBytes,
        reply: ReplyTo,
    ) -> Option<ReceivedAnswer> {
        let refused = ReceivedAnswer { to: reply, term: incoming.term(), index: LogIndex(0) };
        if self.is_installing() || self.following.withdrawn || self.following.trouble.is_some() {
            self.hear_while_installing(&incoming);
            return Some(refused);
        }
        if !incoming.brings_entries() {
            if self.following.overtakes(&incoming) {
                self.following.wait_in_turn(incoming);
            } else if incoming.has_lead_taken() {
                self.following.handover = Some(Box::new(incoming));
            } else {
                self.step(incoming);
            }
            return Some(refused);
        }
        let following = &mut self.following;
        // An empty queue always takes a message, since one entry may be larger than the queue's
        // limit.
        let is_full = following.waiting_bytes > 0
            && following.waiting_bytes + payload.bytes().len() > self.log.memory.peer_queue;
        if following.closed || is_full {
            return Some(refused);
        }
        following.waiting_bytes += payload.bytes().len();
        following.waiting.push_back(WaitingAppend { incoming, payload, reply: Some(reply) });
        None
    }

    fn step(&mut self, incoming: Incoming) {
        self.following.trouble = self.log.replica.step(incoming).err();
    }

    /// Starts an election if the leader has transferred its leadership to this member in this turn.
    /// Returns whether the leader's message was passed to Raft.
    ///
    /// The turn's entries must be applied first. A busy leader's message arrives together with a
    /// new commit index, and Raft doesn't send it again. If this member still may not become a
    /// candidate, the message is dropped, and the leader goes on after its timeout.
    pub(crate) fn accept_handover(&mut self) -> bool {
        let Some(message) = self.following.handover.take() else { return false };
        let accepts = !self.is_installing() && !self.following.withdrawn && self.may_campaign();
        if accepts {
            self.step(*message);
        }
        accepts
    }

    /// Takes no further part in the group until the node is started again, and keeps its journal.
    pub(crate) fn withdraw(&mut self) {
        self.following.withdrawn = true;
        self.log.replica.step_down(self.log.replica.term());
    }

    /// Carries out Raft's pending work, and returns the next action for the shard. Work for which
    /// the journal has no room waits, and so do the messages that are queued behind it.
    pub fn work(
        &mut self,
        now: Now,
        is_deleted: &impl Fn(PartitionKey) -> bool,
    ) -> Option<GroupWork> {
        loop {
            if let Some(cut) = self.following.cut.take() {
                return Some(GroupWork::Truncated(cut));
            }
            if let Some(lost) = self.log.lost.pop() {
                return Some(GroupWork::Lost(lost));
            }
            if let Some(trouble) = self.following.trouble.take() {
                return Some(GroupWork::LostEntries(trouble));
            }
            if let Some((at, buffer)) = self.log.poll_vote() {
                return Some(GroupWork::WriteVote { at, buffer });
            }
            if self.is_installing() || self.following.withdrawn {
                return None;
            }
            let next = self.following.blocked.take().or_else(|| self.log.replica.poll_work());
            if let Some(work) = next {
                match self.carry_out(work, now, is_deleted) {
                    Ok(()) if !self.following.is_blocked() => continue,
                    Ok(()) => {}
                    Err(differs) => return Some(GroupWork::Differs(differs)),
                }
            }
            if let Some(mut message) = self.log.replica.poll_message() {
                // After a restart, Raft may go by older members than the journal has.
                if message.names_held_entry()
                    && !self.log.newest_members().voters.contains(&message.to)
                {
                    message.drop_held_entry();
                }
                return Some(GroupWork::Send(message));
            }
            if self.following.blocked.is_some() {
                return None;
            }
            self.following.staged.clear();
            if let Some(ReceivedAnswer { to, term, index }) = self.following.reply.take() {
                // The message's entries are in the log now, unless Raft refused them.
                let taken = self.log.replica.has_entry(index, term);
                let index = if taken { index } else { LogIndex(0) };
                return Some(GroupWork::Received(ReceivedAnswer { to, term, index }));
            }
            if self.following.closed || !self.take_waiting() {
                return None;
            }
        }
    }

    /// Does one piece of Raft's work.
    fn carry_out(
        &mut self,
        work: RaftWork,
        now: Now,
        is_deleted: &impl Fn(PartitionKey) -> bool,
    ) -> Result<(), String> {
        match work {
            RaftWork::AppendEmpty { term, index } => {
                // A new leader reopens its last segment if that was closed, so that its first entry
                // finds room. The previous leader may have moved on to a segment for which this
                // disk has no room.
                self.log.journal.reopen_segment();
                if !self.log.append_empty(term, index, now) {
                    self.following.blocked = Some(work);
                }
            }
            RaftWork::Append { term, index, place } => {
                self.log.journal.expect(place.position, place.bytes as usize);
                if self.log.journal.make_room(place.bytes as usize).is_err() {
                    self.following.blocked = Some(work);
                } else {
                    self.append_staged(term, index, place, now, is_deleted)?;
                }
            }
            RaftWork::Truncate { from, to } => self.truncate(from, to),
            RaftWork::WriteVote(vote) => self.log.wants_vote(vote),
        }
        Ok(())
    }

    /// Hands the next waiting message to Raft. Returns whether there was one.
    fn take_waiting(&mut self) -> bool {
        let Some(waiting) = self.following.waiting.pop_front() else { return false };
        let WaitingAppend { incoming, payload, reply } = waiting;
        let Some(reply) = reply else {
            self.step(incoming);
            return true;
        };
        self.following.waiting_bytes -= payload.bytes().len();
        match stage(&incoming, &payload) {
            Some(staged) => {
                let (term, index) = incoming.entries().last().expect("it brings entries");
                self.following.reply = Some(ReceivedAnswer { to: reply, term, index });
                self.following.staged = staged;
                self.step(incoming);
            }
            None => {
                self.following.damaged_messages += 1;
                self.following.reply = Some(ReceivedAnswer::nothing(reply));
            }
        }
        true
    }

    fn append_staged(
        &mut self,
        term: Term,
        index: LogIndex,
        place: Descriptor,
        now: Now,
        is_deleted: &impl Fn(PartitionKey) -> bool,
    ) -> Result<(), String> {
        let staged = loop {
            let staged = self.following.staged.pop_front().expect("its bytes came with it");
            if (staged.index, staged.term) == (index, term) {
                break staged;
            }
        };
        let buffer = staged.bytes.into_buffer();
        let head = EntryHead::read(buffer.bytes(), place.position).expect("it was checked");
        let appended = self.log.journal.adopt(&head, buffer.clone())?;
        self.log.replayed_date = self.log.replayed_date.max(head.header.appended_at);
        let entry = Entry::of_buffer(buffer.bytes(), place.position);
        let entry = replay(&entry, &mut self.log.partitions, now.time, is_deleted);
        self.log.metrics.entry(0, place.bytes);
        self.log.took(entry, appended.end);
        Ok(())
    }

    /// Truncates the log from index `from` on. That entry begins at position `to`.
    fn truncate(&mut self, from: LogIndex, to: Position) {
        let last = self.log.last_entry().index;
        let (cut, last_crc) = self.log.cut_entries(from);
        for (key, bytes) in bytes_grown(&cut) {
            let end = self.log.end_of_appended(key);
            if let Some(partition) = self.log.partitions.by_key_mut(key) {
                partition.truncate(to, end.unwrap_or(partition.high_watermark()), bytes);
            }
        }
        self.log.lost.extend(cut.into_iter().flat_map(|entry| entry.control));
        self.log.journal.truncate(to, last_crc);
        self.following.cut = Some(Truncated { at: to, first: from, last });
        self.log.note_truncation(to);
        self.log.cut_progress(to);
    }

    /// Advances Raft's clock by one tick. The clock stands still for a follower that may not become
    /// a candidate now, while a snapshot is installed, and after this member has withdrawn.
    pub fn tick(&mut self) {
        self.disk_health.pace.sample(&self.log);
        if let Some(install) = &mut self.install {
            install.ballot.tick();
        }
        if self.is_installing() || self.following.withdrawn {
            return;
        }
        if self.log.replica.is_leader() || self.may_campaign() {
            self.log.replica.tick();
        }
    }

    /// Whether this member may become a candidate. It may once it has applied everything that it
    /// knows to be committed, and with that all changes of members. With an older list of members,
    /// what looks like a majority might not be one.
    fn may_campaign(&self) -> bool {
        self.log.applied().index >= self.log.replica.committed().0
    }

    /// Notes that another node can't be reached, and forgets its progress.
    pub fn unreachable(&mut self, node: NodeId) {
        self.log.replica.unreachable(node);
        self.catch_ups.forget(node);
        self.snapshots.forget_wish(node);
    }
}

/// The entries of a message with their bytes, or `None` if any of them is damaged.
fn stage(incoming: &Incoming, payload: &EntryBytes) -> Option<VecDeque<Staged>> {
    let mut staged = VecDeque::new();
    let mut at = 0;
    for ((term, index), place) in incoming.entries().zip(&incoming.places) {
        let end = at + place.bytes as usize;
        let bytes = payload.part(at..end)?;
        let entry = Entry::read(bytes.bytes(), place.position)?;
        let header = &entry.header;
        let fits = (header.index, header.term, entry.crc, entry.end())
            == (index, term, place.crc, place.end());
        if !fits {
            return None;
        }
        staged.push_back(Staged { index, term, bytes });
        at = end;
    }
    (at == payload.bytes().len()).then_some(staged)
}
