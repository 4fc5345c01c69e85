//! Plans the work of a group with too many partitions for one turn.
//!
//! A *planning pass* goes through the partitions in time slices, and notes the facts that the plan
//! needs. These notes may be outdated when the jobs begin, just as if the jobs had waited for a
//! thread. Only rounds of compaction are checked again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::dense::JobSlot;
use crate::shard::log::settled::Waits;
use crate::shard::peers::wire::settled::CleanedAsked;
use crate::shard::storage::settle::compaction::{DueRound, sort_by_priority, tombstones};
use crate::shard::storage::settle::context::{Allowed, Context};
use crate::shard::storage::settle::erasing::outdated_files;
use crate::shard::storage::settle::journal_claims::oldest_needed;
use crate::shard::storage::settle::keeping::{SettleNotes, Settlers};
use crate::shard::storage::settle::scheduler::Scheduler;
use crate::shard::storage::settle::tiering::TieringNotes;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Position;

/// The notes of a planning pass that is under way.
#[derive(Debug, Default)]
pub(super) struct PlanningPass {
    /// The index in the Raft group's table of partitions at which the next time slice begins.
    next_slot: usize,
    /// The facts gathered for planning the next settle job. `None` once that job is planned.
    for_settle_job: Option<SettleNotes>,
    for_tiering: TieringNotes,
    /// The partitions whose tombstones only wait for other members.
    questions: Vec<CleanedAsked>,
    /// The most pressing rounds of compaction.
    due: Vec<DueRound>,
    waits: BTreeMap<PartitionKey, Waits>,
    /// The files whose old values are due to be erased.
    outdated: BTreeSet<DenseId>,
}

impl PlanningPass {
    fn begin(context: &mut Context<'_>) -> PlanningPass {
        context.group.log.partitions.planned_oldest.get_or_insert(Position(0));
        let for_settle_job = SettleNotes {
            oldest: context.group.log.applied().end,
            limit: context.applied_on_disk(),
            tombstones_await_checkpoint: false,
            settlers: Some(Settlers::default()),
        };
        PlanningPass { for_settle_job: Some(for_settle_job), ..PlanningPass::default() }
    }
}

impl Scheduler {
    /// Does one time slice of work that was too much for one turn: of a job's report, or else of a
    /// planning pass.
    pub fn step(&mut self, context: &mut Context<'_>) {
        if !self.reports.is_empty() {
            return self.take_in_report(context);
        }
        if self.planning.is_none() && std::mem::take(&mut self.wants_planning) {
            self.planning = Some(PlanningPass::begin(context));
        }
        // The planning pass is dropped if a snapshot has replaced the partitions. That shows in
        // `planned_oldest`, which the new ones don't have.
        let is_valid = context.group.log.partitions.planned_oldest.is_some()
            && context.allowed >= Allowed::Settling
            && !(context.group.following.is_closed() || context.group.is_installing());
        let Some(mut planning) = self.planning.take().filter(|_| is_valid) else { return };
        let log = &mut context.group.log;
        log.follow_erasures(context.catalog, context.outputs);
        let slot_count = log.partitions.slot_count();
        if planning.next_slot < slot_count.max(log.settled.manifest.row_count()) {
            let next = planning.next_slot..planning.next_slot + context.config.slice_items;
            planning.next_slot = next.end;
            log.settled.trim_rows(next.clone(), &log.partitions);
            let slots = next.start.min(slot_count)..next.end.min(slot_count);
            self.take_notes(context, slots, &mut planning);
        } else if let Some(notes) = planning.for_settle_job.take() {
            self.plan_noted_settle_job(context, notes);
        } else {
            return self.end_planning(context, planning);
        }
        self.planning = Some(planning);
    }

    /// Gathers the facts for planning jobs from the partitions at the indexes `slots`, and adds
    /// them to `planning`.
    fn take_notes(
        &mut self,
        context: &mut Context<'_>,
        slots: Range<usize>,
        planning: &mut PlanningPass,
    ) {
        let log = &mut context.group.log;
        log.partitions.free_removed(slots.clone());
        log.settled.forget_aborted(&mut log.partitions, slots.clone());
        if let Some(notes) = &mut planning.for_settle_job {
            notes.oldest = notes.oldest.min(oldest_needed(context, slots.clone()));
            notes.tombstones_await_checkpoint |=
                tombstones::await_checkpoint(context, slots.clone());
            if !self.job_slots.is_running(JobSlot::Settle) {
                self.keeper.list(context, slots.clone(), notes.settlers.get_or_insert_default());
            }
        }
        self.tiering.check_partitions(context, slots.clone(), &mut planning.for_tiering);
        let keys = || context.group.log.partitions.within(slots.clone()).map(|each| each.key);
        planning.questions.extend(keys().filter_map(|key| tombstones::question(context, key)));
        planning.outdated.extend(outdated_files(context, keys()));
        let findings = self.check_compaction(context, slots);
        planning.waits.extend(findings.waits);
        planning.due.extend(findings.due);
        sort_by_priority(&mut planning.due);
        planning.due.truncate(2 * context.config.slice_items);
    }

    fn plan_noted_settle_job(&mut self, context: &mut Context<'_>, notes: SettleNotes) {
        let log = &mut context.group.log;
        log.settled.manifest.drop_empty_rows();
        log.partitions.planned_oldest = Some(notes.oldest);
        self.remove_dead_files(context);
        self.eraser.erase_journal(context, self.keeper.last_job_until());
        self.plan_settle_job(context, notes);
        if context.group.trim() > 0 {
            context.group.log.give_out(context.outputs);
        }
    }

    /// Plans the jobs on dense files, once `planning` has the facts of all partitions. Only the
    /// settle job is planned separately.
    fn end_planning(&mut self, context: &mut Context<'_>, planning: PlanningPass) {
        let log = &mut context.group.log;
        log.settled.waits = planning.waits;
        let due_slots = planning.due.iter().filter_map(|due| log.partitions.slot(due.key));
        let due_slots = Vec::from_iter(due_slots.map(|slot| slot.0 as usize));
        self.remove_dead_files(context);
        self.plan_tiering(context, &planning.for_tiering);
        self.compactor.tombstones.ask(context, planning.questions);
        let findings = self.check_compaction(context, due_slots);
        self.plan_rewrite(context, &findings.due, &planning.outdated);
    }
}
