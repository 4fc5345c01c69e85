//! On shard 0: the catalog commands that wait to be sent to the node that leads group 0.

use std::collections::VecDeque;

use crate::metadata::Command;
use crate::shard::boundary::request_ids::CommandId;
use hutong_protocol::model::time::Time;

/// How many proposals of this node may wait for a leader of group 0. Further ones are refused.
const PROPOSALS_MAX: usize = 16_384;
/// How long a proposal waits for a leader of group 0. That is enough for a few elections. A node
/// that was cut off must not send old commands when it is back: their clients have given up, and
/// the commands would undo the changes that were made since.
const PROPOSAL_WAIT_MS: u32 = 3000;

/// A catalog command that must be forwarded to the node that leads group 0.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub number: u64,
    pub command: Command,
    pub request_id: CommandId,
    /// It is set at the first tick of Raft's clock that finds the proposal waiting.
    expires_at: Option<Time>,
}

/// The proposals that weren't sent yet, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ProposalQueue {
    waiting: VecDeque<Proposal>,
    next_number: u64,
}

impl ProposalQueue {
    /// Queues a command. Returns false if the queue is full.
    pub(super) fn push(&mut self, command: Command, request_id: CommandId) -> bool {
        let has_room = self.waiting.len() < PROPOSALS_MAX;
        if has_room {
            let number = self.next_number;
            self.next_number += 1;
            self.waiting.push_back(Proposal { number, command, request_id, expires_at: None });
        }
        has_room
    }

    /// The next command for the leader of group 0. If it can't be sent, it must be put back.
    pub(super) fn pop(&mut self) -> Option<Proposal> {
        self.waiting.pop_front()
    }

    /// Puts back a command that couldn't be sent.
    pub(super) fn put_back(&mut self, proposal: Proposal) {
        self.waiting.push_front(proposal);
    }

    /// Takes the oldest proposal if it has waited too long. Must be called with every tick.
    pub(super) fn pop_expired(&mut self, now: Time) -> Option<Proposal> {
        let new = self.waiting.iter_mut().rev().take_while(|it| it.expires_at.is_none());
        new.for_each(|proposal| proposal.expires_at = Some(now.after_ms(PROPOSAL_WAIT_MS)));
        let is_expired = self.waiting.front()?.expires_at <= Some(now);
        if is_expired { self.pop() } else { None }
    }
}
