//! Tracks up to where a majority has the log in memory. Raft itself only counts entries on disk.
//!
//! Redpanda calls this the majority of dirty offsets. A report that entries are in memory must
//! never reach Raft as an append response, or Raft would commit them. Entries in the memory of a
//! majority survive the crash of any one node: votes wait until they are on disk, and a member that
//! has an entry in memory refuses its vote to candidates that lack it.

use raft::ProgressState;

use crate::replica::{Replica, raft_id};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{LogIndex, Position, Term};

impl Replica {
    /// Handles a member's report, made in `term`, that it has all entries up to `index` in memory.
    /// This frees its window of messages in flight, so more may be sent to it, however long its
    /// disk takes.
    pub(crate) fn on_received(&mut self, from: NodeId, term: Term, index: LogIndex) {
        if !self.is_leader() || term != self.term() {
            return;
        }
        let from = raft_id(from);
        let known = self.received.entry(from).or_default();
        *known = index.0.max(*known);
        let last = self.raw.raft.raft_log.last_index();
        let progress = self.raw.raft.mut_prs().get_mut(from);
        let Some(progress) = progress.filter(|progress| progress.state == ProgressState::Replicate)
        else {
            return;
        };
        let had_no_room = progress.ins.full();
        progress.ins.free_to(index.0);
        if had_no_room && !progress.ins.full() && progress.next_idx <= last {
            self.raw.raft.send_append(from);
        }
    }

    /// Notes that a member has answered this leader in `term`, though not with a Raft message. Raft
    /// then counts the member as active when it checks its quorum.
    pub fn hear(&mut self, from: NodeId, term: Term) {
        if self.is_leader()
            && term == self.term()
            && let Some(progress) = self.raw.raft.mut_prs().get_mut(raft_id(from))
        {
            progress.recent_active = true;
        }
    }

    /// The first position after the entries that a majority has in memory, as far as this leader
    /// knows. If it is the only voter, these are all that it has appended.
    pub fn received(&self) -> Option<Position> {
        let own = self.raw.store().last();
        if self.is_alone() {
            return Some(self.raw.store().end_of(LogIndex(own)));
        }
        let voters = &self.members.voters;
        let indexes = voters.iter().filter_map(|voter| match *voter == self.node {
            true => Some(own),
            false => self.received.get(&raft_id(*voter)).copied(),
        });
        let holders = |index: u64| indexes.clone().filter(|other| *other >= index).count();
        let index = indexes.clone().filter(|index| 2 * holders(*index) > voters.len()).max()?;
        Some(self.raw.store().end_of(LogIndex(index)))
    }
}
