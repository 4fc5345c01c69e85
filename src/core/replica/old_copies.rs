//! Keeps a member whose data directory is an old copy from helping to elect a leader.
//!
//! A committed entry may be on only two of three disks. If one of these nodes is down, and the
//! other has gone back to an old copy, the third node could win an election without the entry. The
//! old copy looks just like a member that has been away, so only the others can tell.
//!
//! So the leader's heartbeats name the last committed entry that *all* members have had on their
//! disks. Each member stores that index in its vote file, and tells it to the others while it has
//! no leader. A member whose log ends before it has lost entries. So may the other members on its
//! node, whose groups were idle when the copy was made. They all wait until each other voter has
//! told them where its log ends. Then they help the longest log to win.

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};

use crate::replica::held_by_all::{HeldByAll, LogEnd};
use crate::replica::{LostEntries, Outgoing, Replica, node_of, raft_id};
use hutong_protocol::model::position::{LogIndex, Term};

impl Outgoing {
    /// Whether this is a request for a vote that names an entry which all members have had.
    pub(crate) fn names_held_entry(&self) -> bool {
        let requests = [MessageType::MsgRequestVote, MessageType::MsgRequestPreVote];
        requests.contains(&self.message.msg_type) && self.message.reject_hint > 0
    }

    /// Takes that entry out of the request, for a receiver that may have left the group before it.
    pub(crate) fn drop_held_entry(&mut self) {
        self.message.reject_hint = 0;
    }
}

impl Replica {
    /// The last committed entry that all members are known to have had on their disks, or 0.
    pub(crate) fn held_by_all(&self) -> LogIndex {
        self.held.index
    }

    /// On a leader, updates [`Replica::held_by_all`]. Called with every tick.
    pub(crate) fn count_holders(&mut self) {
        if !self.is_leader() {
            return;
        }
        self.held.other_ends = None;
        for &voter in &self.members.voters {
            let is_heard = voter == self.node || self.hears(voter);
            let ticks = self.held.unheard.entry(voter).or_default();
            *ticks = if is_heard { 0 } else { *ticks + 1 };
        }
        let committed = self.committed_index();
        let voters = &self.members.voters;
        let running = || voters.iter().filter(|node| !self.held.is_away(**node));
        // If a member of such a majority goes back to an old copy, its vote for another one does no
        // harm, and the group can't do without it.
        let is_bare_majority = running().count() == voters.len() / 2 + 1
            && running().all(|node| self.matched(*node) >= committed);
        let members = voters.iter().chain(&self.members.learners);
        let held = members.map(|node| self.matched(*node)).fold(committed, LogIndex::min);
        // A member that hears the index must also have the entry that says which members it is
        // about.
        let held = if held >= self.promotable_from { held } else { LogIndex(0) };
        self.held.is_bare_majority = is_bare_majority;
        self.held.index = if is_bare_majority { LogIndex(0) } else { self.held.index.max(held) };
    }

    /// Puts the index into a message that is about to leave. It takes fields that Raft doesn't use
    /// in these kinds of messages.
    pub(super) fn tell_held_by_all(&self, message: &mut Message) {
        match message.msg_type {
            MessageType::MsgHeartbeat => {
                message.index = self.held.index.0;
                // A member that is away may read this much later, and lack entries by then.
                let runs = node_of(message.to).is_some_and(|to| !self.held.is_away(to));
                message.reject = self.held.is_bare_majority && runs;
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                message.reject_hint = self.held.index.0;
            }
            _ => {}
        }
    }

    /// Takes the index from a heartbeat, unless its sender no longer leads.
    pub(super) fn hear_held_by_all(&mut self, heartbeat: &Message) {
        if heartbeat.term >= self.term().0 {
            let index = self.held.index.max(LogIndex(heartbeat.index));
            self.held = HeldByAll::new(if heartbeat.reject { LogIndex(0) } else { index });
        }
    }

    /// Without a leader, tells the other voters the index and the end of this log, as a request for
    /// a pre-vote that wants no answer. So an old copy learns of its state before it first votes.
    pub(super) fn tell_without_leader(&mut self) {
        let has_news = self.held.index.0 > 0 || self.held.other_ends.is_some();
        if self.leader().is_some() || !has_news {
            return;
        }
        let (Term(log_term), LogIndex(index)) = self.log_end();
        let notice = Message {
            msg_type: MessageType::MsgRequestPreVote,
            term: self.term().0,
            log_term,
            index,
            reject: true,
            ..Message::default()
        };
        let others = self.members.voters.iter().filter(|node| **node != self.node);
        self.outbox.extend(others.map(|node| Message { to: raft_id(*node), ..notice.clone() }));
    }

    /// Notes that this node's data directory is an old copy, so that this log may lack entries.
    pub(crate) fn doubt_own_log(&mut self) {
        if self.is_leader() || self.held.other_ends.is_some() {
            return;
        }
        self.held.other_ends = Some(BTreeMap::new());
        // A leader that still runs is heard again with its next heartbeat.
        self.step_down(self.term());
    }

    /// Whether this member may become a candidate, as far as old copies are concerned.
    pub(super) fn may_lead_with_own_log(&self) -> bool {
        self.may_win_with(self.log_end())
    }

    /// Takes the index and the end of a log from a request for a vote. Returns whether Raft may
    /// answer the request.
    ///
    /// # Errors
    /// If the request is the first to show that this member has lost entries.
    pub(super) fn hear_candidate(&mut self, request: &Message) -> Result<bool, LostEntries> {
        let Some(candidate) = node_of(request.from) else { return Ok(false) };
        let held = LogIndex(request.reject_hint);
        let last = self.last_index();
        if held > last && self.held.other_ends.is_none() {
            // A member with a leader is catching up, and one that was added again may lack all.
            if self.hears_leader() || !self.members.voters.contains(&self.node) {
                return Ok(false);
            }
            self.doubt_own_log();
            return Err(LostEntries::NoVote { candidate, held, last });
        }
        let end = (Term(request.log_term), LogIndex(request.index));
        if let Some(other_ends) = &mut self.held.other_ends {
            other_ends.insert(candidate, end);
        }
        Ok(!request.reject && self.may_win_with(end))
    }

    /// Whether this member may help a log with this end to win an election.
    fn may_win_with(&self, end: LogEnd) -> bool {
        let Some(other_ends) = &self.held.other_ends else { return true };
        let mut others = self.members.voters.iter().filter(|node| **node != self.node);
        others.all(|node| other_ends.get(node).is_some_and(|other| *other <= end))
    }

    fn log_end(&self) -> LogEnd {
        let log = &self.raw.raft.raft_log;
        (Term(log.last_term()), LogIndex(log.last_index()))
    }
}
