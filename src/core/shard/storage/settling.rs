//! Runs each group's scheduler of jobs on dense files, with the parts of the shard that it needs.

use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::boundary::state::State;
use crate::shard::peers::wire::settled::{SettledAnswer, SettledQuestion};
use crate::shard::replication::groups::GroupIndex;
use crate::shard::storage::settle::{Allowed, Context, Scheduler};
use crate::shard::storage::work::StorageWork;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::time::Now;

impl StorageWork<'_> {
    /// Plans the jobs on the dense files of a group whose planning is due.
    pub(crate) fn plan_settling(&mut self, index: GroupIndex, now: Now) {
        let id = self.groups.at(index).log.id;
        self.size_journal(index, now.time);
        self.settle(id, now, Scheduler::plan);
        // A checkpoint or the end of a snapshot may be due now.
        *self.again = true;
    }

    /// Runs `work` with the scheduler of a group's jobs on dense files. Returns `None` if this node
    /// doesn't hold the group.
    pub(crate) fn settle<T>(
        &mut self,
        group: RaftGroupId,
        now: Now,
        work: impl FnOnce(&mut Scheduler, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let proof =
            self.storage.read_barrier.proof(now).filter(|proof| proof.wallclock().is_some());
        let mut others = self.storage.settling.iter().filter(|(id, _)| **id != group);
        let may_repack = !others.any(|(_, other)| other.tiering.is_repacking());
        let mut context = Context {
            now,
            allowed: self.allowed_on_files(proof.is_some()),
            proof,
            config: self.config,
            group_count: self.groups.len(),
            may_repack,
            catalog: &self.cluster.control.catalog,
            group: self.groups.get_mut(group)?,
            peers: self.peers,
            repairs: &mut self.storage.repairs,
            outputs: self.outputs,
        };
        let scheduler = self.storage.settling.entry(group).or_default();
        let result = work(scheduler, &mut context);
        self.storage.time_slices.want(scheduler.has_time_slices());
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
            self.storage.maintenance.hurry(now.time);
        }
    }

    /// Handles another member's question about settled records.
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
