//! Repairs in a turn, and the fetches that wait for them.

use bytes::Bytes;

use crate::journal::page::Page;
use crate::shard::peers::repair_wire::JournalPlace;
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::time::Now;

impl<P: Page> Shard<P> {
    /// Looks for damaged entries, goes on with repairs, and wakes the fetches that wait for them.
    pub(crate) fn drive_repairs(&mut self, now: Now) {
        let serves = self.state == State::Serving;
        self.repair().scrub(serves, now);
        if !self.repairs.is_due(now.time) {
            return;
        }
        self.repair().go_on(now.time);
        for outcome in self.repairs.take_outcomes() {
            self.repair().on_outcome(&outcome);
            self.settle(outcome.group, now, |it| {
                it.on_journal_repair(outcome.at, outcome.repaired)
            });
            let (fetches, mut context) = self.fetching();
            fetches.on_repair(now.time, outcome.group, outcome.at, outcome.repaired, &mut context);
        }
        self.repairs.plan();
    }

    /// Where entries of a group are damaged that are committed, and that no other node that runs
    /// has.
    pub fn damaged_everywhere(&self, group: RaftGroupId) -> Vec<JournalPlace> {
        self.repairs.damaged_everywhere(&self.groups, group)
    }

    /// A node gives what it has behind such a place. It need not be the right entry.
    pub fn take_given(&mut self, from: NodeId, place: JournalPlace, entry: Bytes) {
        self.repair().take_given(from, place, entry);
    }
}
