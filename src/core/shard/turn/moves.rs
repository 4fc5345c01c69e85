//! The parts of moves that need the whole shard.

use kafka_protocol::messages::ListPartitionReassignmentsRequest;

use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::{Shard, State};
use hutong_protocol::model::time::Now;

impl Shard {
    /// Advances the moves of partitions. Returns whether work is left for the next turn.
    #[inline(never)]
    pub(super) fn poll_moves(&mut self, now: Now) -> bool {
        if self.state != State::Serving {
            self.moves.drop_messages();
            return false;
        }
        self.moves.is_used = true;
        if self.control.catalog.moves().len() > 0 {
            self.balancer.on_copy(now.time);
        }
        let has_more = self.moving(now).advance();
        let proposals = std::mem::take(&mut self.moves.proposals);
        let proposes = !proposals.is_empty();
        for command in proposals {
            let (groups, outputs) = (&mut self.groups, &mut self.outputs);
            self.control.propose(command, CommandWaiter::Nobody, &self.cluster, groups, outputs);
        }
        has_more || proposes
    }

    /// Answers a ListPartitionReassignments request.
    pub(super) fn list_moves(
        &mut self,
        now: Now,
        request_context: RequestContext,
        request: &ListPartitionReassignmentsRequest,
    ) {
        let moves = std::mem::take(&mut self.moves);
        self.admin(now)
            .list_reassignments(request_context, request, |it, log| moves.progress(it, log));
        self.moves = moves;
    }
}
