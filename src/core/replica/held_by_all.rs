//! Keeps a member whose data directory is an old copy from helping to elect a leader.
//!
//! A committed entry may be on only two of three disks. If one of these nodes is down, and the
//! other has gone back to an old copy, the third node could win an election without the entry. The
//! old copy looks just like a member that has been away, so only the others can tell.
//!
//! So the leader's heartbeats name the last committed entry that *all* members have had on their
//! disks. Each member stores that index in its vote file, and names it when it asks for votes. A
//! member whose log ends before it has lost entries. It gives no vote until all other voters have
//! asked for one, and then only for the longest log.

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};

use crate::replica::{LostEntries, Replica, TermAndIndex, node_of};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::LogIndex;

/// The end of each candidate's log, as told to a member since it knows that it has lost entries.
pub(super) type Candidates = BTreeMap<NodeId, TermAndIndex>;

impl Replica {
    /// The last committed entry that all members are known to have had on their disks, or 0.
    pub(crate) fn held_by_all(&self) -> LogIndex {
        self.held_by_all
    }

    /// On a leader, updates [`Replica::held_by_all`]. Called with every tick.
    pub(crate) fn count_holders(&mut self) {
        if !self.is_leader() {
            return;
        }
        let committed = self.committed_index();
        let voters = &self.members.voters;
        let active = || voters.iter().filter(|node| **node == self.node || self.hears(**node));
        // In a bare majority, each member has all committed entries. If one of them goes back to an
        // old copy, its vote does no harm, and the group can't do without it.
        let is_bare_majority = active().count() == voters.len() / 2 + 1;
        if is_bare_majority && active().all(|node| self.matched(*node) >= committed) {
            self.held_by_all = LogIndex(0);
            return;
        }
        let members = voters.iter().chain(&self.members.learners);
        let held = members.map(|node| self.matched(*node)).fold(committed, LogIndex::min);
        self.held_by_all = self.held_by_all.max(held);
    }

    /// Puts the index into a message that is about to leave. It takes fields that Raft doesn't use
    /// in these kinds of messages.
    pub(super) fn tell_held_by_all(&self, message: &mut Message) {
        match message.msg_type {
            MessageType::MsgHeartbeat => message.index = self.held_by_all.0,
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                message.reject_hint = self.held_by_all.0;
            }
            _ => {}
        }
    }

    /// Takes the index from a heartbeat, unless its sender no longer leads.
    pub(super) fn hear_held_by_all(&mut self, heartbeat: &Message) {
        if heartbeat.term >= self.term().0 {
            self.held_by_all = LogIndex(heartbeat.index);
            self.asked_as_old_copy = None;
        }
    }

    /// Whether this member may answer a request for a vote, as far as lost entries are concerned.
    ///
    /// # Errors
    /// If the request is the first to show that this member has lost entries.
    pub(super) fn may_trust_own_log(&mut self, request: &Message) -> Result<bool, LostEntries> {
        let Some(candidate) = node_of(request.from) else { return Ok(false) };
        let held = LogIndex(request.reject_hint);
        let last = self.last_index();
        let end = TermAndIndex { term: request.log_term, index: request.index };
        let Some(asked) = &mut self.asked_as_old_copy else {
            if held <= last {
                return Ok(true);
            }
            self.asked_as_old_copy = Some(Candidates::from([(candidate, end)]));
            return Err(LostEntries::NoVote { candidate, held, last });
        };
        asked.insert(candidate, end);
        let mut others = self.members.voters.iter().filter(|node| **node != self.node);
        Ok(others.all(|node| asked.get(node).is_some_and(|other| *other <= end)))
    }
}
