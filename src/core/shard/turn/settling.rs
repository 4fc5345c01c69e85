//! The part of a shard's turn that deals with dense files.

use crate::journal::buffer::Buffer;
use crate::shard::boundary::input::IoFailure;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::log::erasures::Trust;
use crate::shard::peers::settled_wire::{SettledAnswer, SettledQuestion};
use crate::shard::replication::groups::GroupIndex;
use crate::shard::storage::settle::{Allowed, Context, Scheduler, on_rotten};
use crate::shard::{Shard, State};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::time::Now;

impl Shard {
    /// Plans the jobs on dense files, for each group whose planning is due.
    pub(crate) fn plan_settling(&mut self, now: Now) {
        for index in self.groups.indexes() {
            let group = self.groups.at(index);
            if group.log.settled.due.is_some_and(|due| due <= now.time) {
                let id = group.log.id;
                self.size_journal(index, now.time);
                self.settle(id, now, Scheduler::plan);
                // A checkpoint or the end of a snapshot may be due now.
                self.again = true;
            }
        }
    }

    /// Tells a group which of its partitions are compacted.
    #[inline(always)]
    pub(super) fn follow_erasures(&mut self, index: GroupIndex) {
        let group = self.groups.at_quietly(index);
        if self.state != State::Starting {
            group.log.settled.erasures.trust = Trust::Current;
        }
        group.log.follow_erasures(&self.control.catalog, &mut self.outputs);
    }

    /// Runs `work` with the scheduler of a group's jobs on dense files. Returns `None` if this node
    /// doesn't hold the group.
    pub(crate) fn settle<T>(
        &mut self,
        group: RaftGroupId,
        now: Now,
        work: impl FnOnce(&mut Scheduler, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let proof = self.read_barrier.proof(now).filter(|proof| proof.wallclock().is_some());
        let mut others = self.settling.iter().filter(|(id, _)| **id != group);
        let may_repack = !others.any(|(_, other)| other.tiering.is_repacking());
        let mut context = Context {
            now,
            allowed: self.allowed_on_files(proof.is_some()),
            proof,
            config: &self.config,
            group_count: self.groups.len(),
            may_repack,
            catalog: &self.control.catalog,
            group: self.groups.get_mut(group)?,
            peers: &mut self.peers,
            repairs: &mut self.repairs,
            outputs: &mut self.outputs,
        };
        let scheduler = self.settling.entry(group).or_default();
        let result = work(scheduler, &mut context);
        self.time_slices.want(scheduler.has_time_slices());
        if scheduler.needs_proof() {
            self.want_proof(now.time);
        }
        Some(result)
    }

    fn allowed_on_files(&self, has_proof: bool) -> Allowed {
        if self.state != State::Serving {
            Allowed::Installing
        } else if has_proof {
            Allowed::Compaction
        } else {
            Allowed::Settling
        }
    }

    /// Called when a journal has got another segment. If the journal has reached half of its size,
    /// retention is checked at once, so that settling doesn't copy expired records. That check also
    /// plans the settling.
    pub(crate) fn on_journal_grown(&mut self, group: RaftGroupId, now: Now) {
        let is_filling_up = self.settle(group, now, |scheduler, context| {
            scheduler.on_journal_grown(context);
            let journal = &context.group.log.journal;
            let bytes = journal.append_position().0.saturating_sub(journal.start().0);
            bytes > context.journal_size() / 2
        });
        if is_filling_up == Some(true) {
            self.maintenance.hurry(now.time);
        }
    }

    /// Handles a finished read of a dense file's block for consumers, and reports damaged blocks.
    pub(crate) fn on_dense_read(&mut self, read: u64, result: Result<Buffer, IoFailure>, now: Now) {
        let (fetches, mut context) = self.fetching();
        for rotten in fetches.on_block_read(now.time, read, result.ok(), &mut context) {
            self.settle(rotten.group, now, |_, context| {
                on_rotten(context, rotten.key, &rotten.block)
            });
        }
    }

    pub(crate) fn on_settled_question(
        &mut self,
        from: NodeId,
        group: RaftGroupId,
        question: SettledQuestion,
        reply: ReplyTo,
        now: Now,
    ) {
        let taken = self.settle(group, now, |scheduler, context| {
            scheduler.on_question(context, from, question, reply)
        });
        if taken.is_none() {
            self.peers.answer(reply, |out| SettledAnswer::Nothing.encode(out));
        }
    }
}
