//! Raft's messages as the shard carries them. The shard only knows the receiver of a message and
//! the entries whose bytes go with it.

use std::collections::BTreeMap;

use raft::INVALID_ID;
use raft::eraftpb::{Message, MessageType};

use crate::replica::guard::LostEntries;
use crate::replica::log_store::{Descriptor, raft_entry};
use crate::replica::wire::{self, WireError};
use crate::replica::{ASIDE_TICKS, Replica, TermAndIndex, node_of, raft_id};
use hutong_protocol::limits::RAFT_NUMBER_MAX;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};

/// A member that lacks at most this many entries counts as caught up.
const NEARLY_ALL: u64 = 64;

/// An entry that was read from the journal on disk, for a member that lacks it.
#[derive(Clone, Copy, Debug)]
pub struct ReadEntry {
    pub term: Term,
    pub index: LogIndex,
    pub place: Descriptor,
}

/// A message for another member.
#[derive(Clone, Debug)]
pub struct Outgoing {
    pub to: NodeId,
    /// Where in the journal the entries lie whose bytes are sent with this Raft message.
    pub places: Vec<Descriptor>,
    pub(super) message: Message,
}

impl Outgoing {
    /// Appends the encoded message. The bytes of its entries must follow.
    pub fn encode(&self, out: &mut Vec<u8>) {
        wire::encode(&self.message, &self.places, out);
    }

    /// Whether the message may wait for the next tick. A heartbeat response may, since a leader
    /// only checks its quorum once in ten ticks. The exception is one that a read index check waits
    /// for.
    pub(crate) fn may_wait(&self) -> bool {
        self.message.msg_type == MessageType::MsgHeartbeatResponse
            && self.message.context.is_empty()
    }

    /// The last entry that is sent with the message, if any.
    pub fn last_index(&self) -> Option<LogIndex> {
        self.message.entries.last().map(|entry| LogIndex(entry.index))
    }
}

/// A message from another member.
#[derive(Clone, Debug)]
pub struct Incoming {
    /// Where in the journal the entries lie whose bytes came with this Raft message.
    pub places: Vec<Descriptor>,
    pub(super) message: Message,
}

impl Incoming {
    /// Reads the message at the front of `bytes`. Advances `bytes` past it, to the entries that
    /// came with it.
    ///
    /// # Errors
    /// If there is no valid message.
    pub fn decode(from: NodeId, bytes: &mut &[u8]) -> Result<Incoming, WireError> {
        let (mut message, places) = wire::decode(bytes)?;
        message.from = raft_id(from);
        Ok(Incoming { places, message })
    }

    /// Whether the message has entries, for which the journal must have room. All other messages
    /// can be handled at any time.
    pub(crate) fn brings_entries(&self) -> bool {
        matches!(self.message.msg_type, MessageType::MsgAppend | MessageType::MsgSnapshot)
            && !self.message.entries.is_empty()
    }

    /// Whether the message names the entry that the sender expects at the end of the receiver's
    /// log. Such a message must be handled after the message that brings that entry.
    pub(crate) fn names_entry(&self) -> bool {
        self.message.msg_type == MessageType::MsgAppend
    }

    /// Whether the message tells its receiver to become a candidate at once.
    pub(crate) fn has_lead_taken(&self) -> bool {
        self.message.msg_type == MessageType::MsgTimeoutNow
    }

    /// The term and index of each entry that came with the message.
    pub fn entries(&self) -> impl Iterator<Item = (Term, LogIndex)> {
        self.message.entries.iter().map(|entry| (Term(entry.term), LogIndex(entry.index)))
    }

    /// The sender's term.
    pub fn term(&self) -> Term {
        Term(self.message.term)
    }
}

impl Replica {
    /// The next message for another member. A message waits until all its entries have a position
    /// in the journal, and the messages after it wait, too.
    pub(crate) fn poll_message(&mut self) -> Option<Outgoing> {
        loop {
            let message = self.outbox.front()?;
            let store = self.raw.store();
            let places: Vec<_> =
                message.entries.iter().map_while(|entry| store.place_of(entry.index)).collect();
            if places.len() < message.entries.len() && self.has_unplaced() {
                return None;
            }
            let mut message = self.outbox.pop_front().expect("it was just seen");
            self.tell_held_by_all(&mut message);
            // If some entries were truncated or compacted meanwhile, the message is dropped. Raft
            // will send a newer one.
            let stale = places.len() < message.entries.len();
            if !stale && let Some(to) = node_of(message.to) {
                return Some(Outgoing { to, places, message });
            }
        }
    }

    fn has_unplaced(&self) -> bool {
        self.persisting.iter().any(|persisting| persisting.unplaced.is_some())
    }

    /// Hands a message of another member to Raft. All work of the previous message must be done
    /// first, since the entries of this one come out as work.
    ///
    /// # Errors
    /// If the message shows that one of the two members lacks entries that it should have. Then
    /// Raft hasn't seen the message.
    pub fn step(&mut self, incoming: Incoming) -> Result<(), LostEntries> {
        let mut message = incoming.message;
        if !self.is_sound(&message) {
            return Ok(());
        }
        if let Some(trouble) = self.trouble_in(&message) {
            return Err(trouble);
        }
        let asks_for_vote = matches!(
            message.msg_type,
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
        );
        if asks_for_vote && !(self.hear_candidate(&message)? && self.may_vote_for(&message)) {
            return Ok(());
        }
        if message.msg_type == MessageType::MsgHeartbeat {
            self.hear_held_by_all(&message);
            self.doubt_commit(&mut message);
        }
        message.to = raft_id(self.node);
        // Hutong uses neither election priorities nor Raft's own snapshots.
        message.priority = 0;
        message.request_snapshot = 0;
        // An error means that the message has no effect now, for example because its sender is no
        // member.
        let _ = self.raw.step(message);
        self.after_call();
        Ok(())
    }

    /// Whether this replica may vote for the candidate that has sent `request`. After a restart it
    /// may not vote at first, and then only for a log as long as that of any candidate that asked
    /// meanwhile.
    fn may_vote_for(&mut self, request: &Message) -> bool {
        let last = TermAndIndex { term: request.log_term, index: request.index };
        if self.silent > 0 {
            self.longest_asked = self.longest_asked.max(last);
        }
        let may_vote = self.silent == 0 && !self.is_listening();
        may_vote && (self.aside == 0 || last >= self.longest_asked)
    }

    /// Another member reports that it knows this term. If the term is later than ours, this replica
    /// stops leading, and the next leader has a later term than that.
    pub(crate) fn hear_of_term(&mut self, from: NodeId, term: Term) {
        if self.members.has(from) && term > self.term() && term.0 <= RAFT_NUMBER_MAX {
            self.step_down(term);
        }
    }

    /// Another member reports that this entry is committed. After a crash, this replica may have
    /// the entry and not know that.
    pub(crate) fn hear_of_commit(&mut self, index: LogIndex, term: Term) {
        if self.has_entry(index, term) && self.raw.raft.raft_log.maybe_commit(index.0, term.0) {
            self.after_call();
        }
    }

    /// Stops leading. This replica becomes a candidate again only after all other members have had
    /// the time to do so.
    pub fn give_way(&mut self) {
        self.aside = ASIDE_TICKS;
        self.step_down(self.term());
    }

    /// Becomes a follower without a leader, in this term or a later one.
    pub(crate) fn step_down(&mut self, term: Term) {
        self.raw.raft.become_follower(term.0, INVALID_ID);
        self.after_call();
    }

    /// Whether the log has this entry in memory.
    pub(crate) fn has_entry(&self, index: LogIndex, term: Term) -> bool {
        self.raw.store().term_at(index) == Some(term)
    }

    /// Whether the log certainly has this entry, or had it before it was trimmed. Not everything is
    /// known about entries that are older than the process.
    pub(crate) fn has_had_entry(&self, index: LogIndex, term: Term) -> bool {
        self.raw.store().has_had(index, term)
    }

    /// The last entry in the log.
    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.raw.store().last())
    }

    /// The members that lack entries before `from`, if this replica leads. The value says whether
    /// Raft has heard from the member since its last check of the quorum. Raft checks once in each
    /// election timeout, so a healthy member may briefly seem silent.
    pub(crate) fn lagging(&self, from: LogIndex) -> BTreeMap<NodeId, bool> {
        if !self.is_leader() {
            return BTreeMap::new();
        }
        let progress = self.raw.raft.prs().iter();
        let lags = progress
            .filter(|(id, progress)| **id != raft_id(self.node) && progress.matched + 1 < from.0);
        lags.filter_map(|(id, progress)| Some((node_of(*id)?, progress.recent_active))).collect()
    }

    /// The last entry that a member is known to have, if this replica leads.
    pub(crate) fn matched(&self, member: NodeId) -> LogIndex {
        if !self.is_leader() {
            return LogIndex(0);
        }
        let progress = self.raw.raft.prs().get(raft_id(member));
        LogIndex(progress.map_or(0, |progress| progress.matched))
    }

    /// Where the last entry ends that a member is known to have, if this replica leads and Raft's
    /// log in memory reaches back to that entry.
    pub(crate) fn matched_end(&self, member: NodeId) -> Option<Position> {
        let matched = self.matched(member);
        let store = self.raw.store();
        (matched.0 > 0 && store.term_at(matched).is_some()).then(|| store.end_of(matched))
    }

    /// An append message for a member that has all entries up to `previous`, with `entries` that
    /// were read from the journal. It is what Raft would send if its log in memory reached back
    /// that far. `None` if this replica doesn't lead.
    pub(crate) fn append_message(
        &self,
        to: NodeId,
        previous: Chain,
        entries: &[ReadEntry],
    ) -> Option<Outgoing> {
        if !self.is_leader() {
            return None;
        }
        let mut message = Message {
            msg_type: MessageType::MsgAppend,
            to: raft_id(to),
            from: raft_id(self.node),
            term: self.raw.raft.term,
            index: previous.index.0,
            log_term: previous.term.0,
            commit: self.raw.raft.raft_log.committed,
            ..Message::default()
        };
        for ReadEntry { term, index, place } in entries {
            message.entries.push(raft_entry(index.0, *term, place));
        }
        let places = entries.iter().map(|entry| entry.place).collect();
        Some(Outgoing { to, places, message })
    }

    /// Tells Raft that another node can't be reached, so that messages to it may have been lost.
    pub fn unreachable(&mut self, node: NodeId) {
        self.raw.report_unreachable(raft_id(node));
        self.after_call();
    }

    /// Whether a member has nearly all entries, if this replica leads. This ignores whether the
    /// member was heard lately. Raft resets that flag once in each election timeout, and a caller
    /// that always asks right after the reset would never find such a member.
    pub fn has_all(&self, node: NodeId) -> bool {
        let last = self.raw.raft.raft_log.last_index();
        let progress = self.raw.raft.prs().get(raft_id(node));
        node != self.node
            && self.is_leader()
            // A member that hasn't answered yet may lack everything, even if that is little.
            && progress.is_some_and(|progress| {
                progress.matched > 0 && progress.matched + NEARLY_ALL >= last
            })
    }

    /// Whether a transfer of the leadership is under way.
    pub(crate) fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Transfers the leadership to another member, as soon as that member has all entries.
    pub fn transfer(&mut self, to: NodeId) {
        self.raw.transfer_leader(raft_id(to));
        self.after_call();
    }
}
