//! Plans the work of a group with too many partitions for one turn.
//!
//! A *planning pass* goes through the partitions in time slices, and notes the facts that the plan
//! needs. These notes may be outdated when the jobs begin, just as if the jobs had waited for a
//! thread. Only rounds of compaction are checked again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::dense::Lane;
use crate::shard::log::settled::Waits;
use crate::shard::peers::settled_wire::CleanedAsked;
use crate::shard::settle::compaction::{DueRound, sort_by_priority, tombstones};
use crate::shard::settle::context::{Allowed, Context};
use crate::shard::settle::erasing::outdated_files;
use crate::shard::settle::journal_claims::oldest_needed;
use crate::shard::settle::keeping::{PassNotes, Settlers};
use crate::shard::settle::scheduler::Scheduler;
use crate::shard::settle::tiering::TieringNotes;
use hutong_protocol::model::ids::{DenseId, PartitionKey};
use hutong_protocol::model::position::Position;

/// The notes of a planning pass that is under way.
#[derive(Debug, Default)]
pub(super) struct Review {
    /// The index in the Raft group's table of partitions at which the next time slice begins.
    next_slot: usize,
    /// The facts gathered for planning the next settle job. `None` once that job is planned.
    for_pass: Option<PassNotes>,
    for_tiering: TieringNotes,
    /// The partitions whose tombstones only wait for other members.
    questions: Vec<CleanedAsked>,
    /// The most pressing rounds of compaction.
    due: Vec<DueRound>,
    waits: BTreeMap<PartitionKey, Waits>,
    /// The files whose old values are due to be erased.
    outdated: BTreeSet<DenseId>,
}

impl Review {
    fn begin(context: &mut Context<'_>) -> Review {
        context.group.log.partitions.reviewed_oldest.get_or_insert(Position(0));
        let for_pass = PassNotes {
            oldest: context.group.log.applied().end,
            limit: context.applied_on_disk(),
            tombstones_await_checkpoint: false,
            settlers: Some(Settlers::default()),
        };
        Review { for_pass: Some(for_pass), ..Review::default() }
    }
}

impl Scheduler {
    /// Does one time slice of work that was too much for one turn: of a job's report, or else of a
    /// planning pass.
    pub fn step(&mut self, context: &mut Context<'_>) {
        if !self.reports.is_empty() {
            return self.take_in_report(context);
        }
        if self.review.is_none() && std::mem::take(&mut self.wants_review) {
            self.review = Some(Review::begin(context));
        }
        // The planning pass is dropped if a snapshot has replaced the partitions. That shows in
        // `reviewed_oldest`, which the new ones don't have.
        let is_valid = context.group.log.partitions.reviewed_oldest.is_some()
            && context.allowed >= Allowed::Settling
            && !(context.group.following.is_closed() || context.group.is_filling());
        let Some(mut review) = self.review.take().filter(|_| is_valid) else { return };
        let log = &mut context.group.log;
        log.follow_erasures(context.catalog, context.outputs);
        let slot_count = log.partitions.slot_count();
        if review.next_slot < slot_count.max(log.settled.manifest.row_count()) {
            let next = review.next_slot..review.next_slot + context.config.step_items;
            review.next_slot = next.end;
            log.settled.trim_rows(next.clone(), &log.partitions);
            let slots = next.start.min(slot_count)..next.end.min(slot_count);
            self.take_notes(context, slots, &mut review);
        } else if let Some(notes) = review.for_pass.take() {
            self.plan_reviewed_pass(context, notes);
        } else {
            return self.end_review(context, review);
        }
        self.review = Some(review);
    }

    /// Gathers the facts for planning jobs from the partitions at the indexes `slots`, and adds
    /// them to `review`.
    fn take_notes(&mut self, context: &mut Context<'_>, slots: Range<usize>, review: &mut Review) {
        let log = &mut context.group.log;
        log.partitions.free_removed(slots.clone());
        log.settled.forget_aborted(&mut log.partitions, slots.clone());
        if let Some(notes) = &mut review.for_pass {
            notes.oldest = notes.oldest.min(oldest_needed(context, slots.clone()));
            notes.tombstones_await_checkpoint |=
                tombstones::await_checkpoint(context, slots.clone());
            if !self.lanes.is_running(Lane::Settle) {
                self.keeper.list(context, slots.clone(), notes.settlers.get_or_insert_default());
            }
        }
        self.tiering.check_partitions(context, slots.clone(), &mut review.for_tiering);
        let keys = || context.group.log.partitions.within(slots.clone()).map(|each| each.key);
        review.questions.extend(keys().filter_map(|key| tombstones::question(context, key)));
        review.outdated.extend(outdated_files(context, keys()));
        let findings = self.check_compaction(context, slots);
        review.waits.extend(findings.waits);
        review.due.extend(findings.due);
        sort_by_priority(&mut review.due);
        review.due.truncate(2 * context.config.step_items);
    }

    fn plan_reviewed_pass(&mut self, context: &mut Context<'_>, notes: PassNotes) {
        let log = &mut context.group.log;
        log.settled.manifest.drop_empty_rows();
        log.partitions.reviewed_oldest = Some(notes.oldest);
        self.remove_dead_files(context);
        self.eraser.erase_journal(context, self.keeper.last_pass_until());
        self.plan_pass(context, notes);
        if context.group.trim() > 0 {
            context.group.log.give_out(context.outputs);
        }
    }

    /// Plans the jobs on dense files, once `review` has the facts of all partitions. Only the
    /// settle job is planned separately.
    fn end_review(&mut self, context: &mut Context<'_>, review: Review) {
        let log = &mut context.group.log;
        log.settled.waits = review.waits;
        let due_slots = review.due.iter().filter_map(|due| log.partitions.slot(due.key));
        let due_slots = Vec::from_iter(due_slots.map(|slot| slot.0 as usize));
        self.remove_dead_files(context);
        self.plan_tiering(context, &review.for_tiering);
        self.compactor.tombstones.ask(context, review.questions);
        let findings = self.check_compaction(context, due_slots);
        self.plan_rewrite(context, &findings.due, &review.outdated);
    }
}
