//! The facts that a replica reports about its group: how far each member is, and how often this
//! replica has won and lost the leadership.

use std::collections::BTreeSet;

use crate::replica::{Replica, SILENT_TICKS, node_of, raft_id};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::LogIndex;

/// A member of a group, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub node: NodeId,
    /// The last entry that is known to be on the member's disk. `None` if it hasn't reported since
    /// this node began to lead.
    pub matched: Option<LogIndex>,
    /// Whether the member counts for a majority. If not, it is a learner.
    pub votes: bool,
}

/// Counts the terms in which this replica led.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Leaderships {
    /// Elections won since the process began.
    pub won: u64,
    /// How many of the terms that this replica has led are over.
    pub lost: u64,
    /// The term in which this replica leads now, if it does.
    term: Option<u64>,
}

impl Leaderships {
    /// Notes the term in which this replica leads now, if any. Called whenever Raft may have
    /// changed that.
    pub(super) fn note(&mut self, term: Option<u64>) {
        if self.term != term {
            self.lost += u64::from(self.term.is_some());
            self.won += u64::from(term.is_some());
            self.term = term;
        }
    }
}

impl Replica {
    /// All members in ascending order, if this replica leads. Only the leader knows how far they
    /// are.
    pub fn members(&self) -> Vec<MemberStatus> {
        if !self.is_leader() {
            return Vec::new();
        }
        let tracker = self.raw.raft.prs();
        let voters: BTreeSet<u64> = tracker.conf().voters().ids().iter().collect();
        let members = tracker.iter().filter_map(|(id, progress)| {
            let matched = (progress.matched > 0).then_some(LogIndex(progress.matched));
            Some(MemberStatus { node: node_of(*id)?, matched, votes: voters.contains(id) })
        });
        let mut members: Vec<MemberStatus> = members.collect();
        members.sort_unstable_by_key(|member| member.node);
        members
    }

    /// Whether this replica leads, or has heard from the leader within the longest election
    /// timeout.
    pub fn hears_leader(&self) -> bool {
        let is_late = self.raw.raft.election_elapsed >= SILENT_TICKS;
        self.is_leader() || (self.leader().is_some() && !is_late)
    }

    /// Whether this replica leads and has heard from a member since Raft last checked its quorum.
    /// Raft checks once in each election timeout.
    pub fn hears(&self, member: NodeId) -> bool {
        let progress = self.raw.raft.prs().get(raft_id(member));
        member != self.node
            && self.is_leader()
            && progress.is_some_and(|progress| progress.recent_active)
    }

    /// How often this replica has won and lost the leadership.
    pub(crate) fn leaderships(&self) -> Leaderships {
        self.leaderships
    }
}
