//! The parts of share groups that need the whole shard.

use kafka_protocol::messages::DeleteGroupsRequest;

use crate::shard::api::shares::{self, Sharing};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::{Shard, State};
use hutong_protocol::model::time::{Now, Time};

impl Shard {
    /// The handler for a request of a share group. If share groups weren't used on this shard yet,
    /// it first catches up with the groups that the shard leads.
    pub(super) fn shares(&mut self, now: Now) -> Sharing<'_> {
        let mut sharing = self.sharing(now);
        if !sharing.state.is_used {
            sharing.follow_leadership();
        }
        sharing
    }

    /// Advances the work on share groups. Returns whether work is left for the next turn.
    #[inline(never)]
    pub(super) fn poll_shares(&mut self, now: Now) -> bool {
        match self.state {
            State::Serving => {}
            State::Stopping => self.sharing(now).end_all_gathering(),
            State::Starting | State::Stopped => return false,
        }
        let has_more = self.state == State::Serving && self.sharing(now).advance();
        let proposals = std::mem::take(&mut self.shares.proposals);
        let proposes = !proposals.is_empty();
        for command in proposals {
            let (groups, outputs) = (&mut self.groups, &mut self.outputs);
            self.control.propose(command, CommandWaiter::Nobody, &self.cluster, groups, outputs);
        }
        self.append_queues(now) || has_more || proposes
    }

    /// Passes the records about queues to the journals. Returns whether there were any.
    pub(super) fn append_queues(&mut self, now: Now) -> bool {
        match self.state {
            State::Serving => shares::append(&mut self.groups, now.time),
            State::Stopping => shares::append(&mut self.groups, Time::NEVER),
            State::Starting | State::Stopped => false,
        }
    }

    /// Handles a DeleteGroups request, which may name both consumer groups and share groups.
    pub(super) fn delete_groups(
        &mut self,
        now: Now,
        request_context: RequestContext,
        request: &DeleteGroupsRequest,
    ) {
        for (command, waiter) in self.coordination(now).delete_groups(request_context, request) {
            self.admin(now).note_queue_starts(&command);
            self.control.propose(
                command,
                waiter,
                &self.cluster,
                &mut self.groups,
                &mut self.outputs,
            );
        }
    }
}
