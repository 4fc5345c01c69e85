//! The state with which `old_copies` finds out whether a member has lost entries.

use std::collections::BTreeMap;

use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{LogIndex, Term};

/// For how many ticks a leader must not have heard a voter before it counts that voter as away.
/// Raft forgets whom it has heard once in each election timeout, so a few ticks prove nothing.
const AWAY_TICKS: usize = 10;

/// The term and the index of a log's last entry. They are ordered as Raft compares logs.
pub(super) type LogEnd = (Term, LogIndex);

/// A member's knowledge of the entries that all members have had.
#[derive(Debug, Default)]
pub(super) struct HeldByAll {
    /// The last committed entry that all members are known to have had on their disks, or 0.
    pub index: LogIndex,
    /// On a leader: for how many ticks each other voter hasn't been heard in this term.
    pub unheard: BTreeMap<NodeId, usize>,
    /// On a leader: whether only a bare majority runs, whose members have all committed entries.
    pub is_bare_majority: bool,
    /// Where the logs of the other voters end. `Some` while this node seems to be an old copy, and
    /// the group has had no leader since.
    pub other_ends: Option<BTreeMap<NodeId, LogEnd>>,
}

impl HeldByAll {
    pub(super) fn new(index: LogIndex) -> HeldByAll {
        HeldByAll { index, ..HeldByAll::default() }
    }

    /// Forgets what this member has seen as a leader, since a new term has begun.
    pub(super) fn forget_leadership(&mut self) {
        self.unheard.clear();
        self.is_bare_majority = false;
    }

    /// On a leader: whether a voter has been silent for long.
    pub(super) fn is_away(&self, voter: NodeId) -> bool {
        self.unheard.get(&voter).is_some_and(|ticks| *ticks >= AWAY_TICKS)
    }
}
