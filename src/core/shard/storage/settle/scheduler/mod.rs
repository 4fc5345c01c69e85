//! Decides which work on a group's dense files goes first, and starts its jobs.
//!
//! | job slot | its jobs, by priority |
//! |---|---|
//! | settle | the settle jobs, which move records out of the journal |
//! | rewrite | fetched records, then the scrub, compaction, merges and erasures in turn |
//! | pack | lost records, then the maintenance of old packs, then new packs |
//! | answer | reading the blocks that another member has asked for |
//!
//! The six kinds of work don't know each other. If one needs a fact of another, the scheduler
//! passes it on.
//!
//! - `planning`: plans in time slices, for a group with too many partitions for one turn
//! - `reports`: processes the results of jobs

mod planning;
mod reports;

use std::collections::{BTreeSet, VecDeque};

use crate::dense::{JobSlot, Report};
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::wire::settled::{SettledAnswer, SettledQuestion};
use crate::shard::storage::settle::compaction::{Compactor, DueRound, Findings, tombstones};
use crate::shard::storage::settle::context::{Allowed, Context};
use crate::shard::storage::settle::erasing::{Eraser, outdated_files};
use crate::shard::storage::settle::job_slots::{JobSlots, Proposal};
use crate::shard::storage::settle::journal_claims::oldest_needed;
use crate::shard::storage::settle::keeping::{Keeper, MustGo, SettleNotes};
use crate::shard::storage::settle::merging::{Merger, has_too_many_small_blocks};
use crate::shard::storage::settle::pauses::PAUSE;
use crate::shard::storage::settle::repair::Repairer;
use crate::shard::storage::settle::tiering::{Tiering, TieringNotes, has_bucket};
use hutong_protocol::model::ids::{DenseId, NodeId};
use hutong_protocol::model::position::{Offset, Position};

/// The kinds of work that share the job slot for rewrites, round-robin.
const REWRITE_TURNS: [RewriteTurn; 4] =
    [RewriteTurn::Scrub, RewriteTurn::Compaction, RewriteTurn::Merge, RewriteTurn::Erasure];

#[derive(Clone, Copy)]
enum RewriteTurn {
    Scrub,
    Compaction,
    Merge,
    Erasure,
}

/// All work on one group's dense files.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    keeper: Keeper,
    merger: Merger,
    compactor: Compactor,
    eraser: Eraser,
    repairer: Repairer,
    /// The work of tiered storage. The shard hands the bucket's events to it directly, since they
    /// start no job.
    pub tiering: Tiering,
    job_slots: JobSlots,
    /// The index in [`REWRITE_TURNS`] of the work that was asked last.
    rewrite_turn: usize,
    /// Files without live blocks. They are removed once no job reads them.
    dead_files: Vec<DenseId>,
    /// The reports of jobs that aren't processed yet, oldest first.
    reports: VecDeque<Report>,
    planning: Option<planning::PlanningPass>,
    /// Whether another planning pass over the partitions is needed, after the one that may be under
    /// way.
    wants_planning: bool,
    failure_warnings: LogLimiter,
}

impl Scheduler {
    /// Whether no job is under way.
    pub fn is_quiet(&self) -> bool {
        self.job_slots.is_idle()
    }

    /// Whether the report of a job isn't fully processed yet.
    pub fn has_reports(&self) -> bool {
        !self.reports.is_empty()
    }

    /// Whether [`Scheduler::step`] has something to do.
    pub fn has_time_slices(&self) -> bool {
        self.wants_planning || self.planning.is_some() || !self.reports.is_empty()
    }

    /// Whether compaction could go further with a newer barrier proof.
    pub fn needs_proof(&self) -> bool {
        self.compactor.needs_proof
    }

    /// Notes that the shard has a new barrier proof. Returns whether compaction has waited for it.
    pub fn on_proof(&mut self) -> bool {
        std::mem::take(&mut self.compactor.needs_proof)
    }

    /// Removes the files that are no longer needed, and starts the jobs that are due.
    pub fn plan(&mut self, context: &mut Context<'_>) {
        let log = &mut context.group.log;
        log.settled.due = None;
        log.settled.erasures.follow_moves(context.catalog, &log.stores.moves, &log.journal);
        end_backups_pin(context);
        if context.group.following.is_closed() || !self.reports.is_empty() {
            return;
        }
        let may_settle = context.allowed >= Allowed::Settling && !context.group.is_installing();
        let slots = context.slots();
        self.wants_planning = may_settle && slots.len() > context.config.slice_items;
        if !self.wants_planning {
            self.planning = None;
            context.group.log.partitions.planned_oldest = None;
            context.group.log.partitions.free_removed(slots.clone());
            forget_deleted_blocks(context);
        }
        self.remove_dead_files(context);
        self.plan_repair(context);
        if context.group.is_installing() {
            self.make_room_for_snapshot(context);
            return self.job_slots.hurry(context, JobSlot::Settle);
        }
        if !may_settle || self.wants_planning {
            return;
        }
        context.group.log.follow_erasures(context.catalog, context.outputs);
        let mut for_tiering = TieringNotes::default();
        self.tiering.check_partitions(context, slots.clone(), &mut for_tiering);
        self.plan_tiering(context, &for_tiering);
        self.eraser.erase_journal(context, self.keeper.last_job_until());
        let for_settle_job = SettleNotes {
            oldest: oldest_needed(context, slots.clone()),
            limit: context.applied_on_disk(),
            tombstones_await_checkpoint: tombstones::await_checkpoint(context, slots.clone()),
            settlers: None,
        };
        self.plan_settle_job(context, for_settle_job);
        let with_blocks = context.group.log.settled.manifest.partitions();
        let questions = with_blocks.filter_map(|(key, _)| tombstones::question(context, key));
        let questions = questions.collect();
        self.compactor.tombstones.ask(context, questions);
        let Findings { due, waits, .. } = self.check_compaction(context, slots);
        context.group.log.settled.waits = waits.into_iter().collect();
        let outdated = all_outdated_files(context);
        self.plan_rewrite(context, &due, &outdated);
    }

    /// Carries out a proposal.
    fn accept(&mut self, context: &mut Context<'_>, proposal: Option<Proposal>) {
        match proposal {
            None => {}
            Some(Proposal::Start(job)) => self.job_slots.start(context, *job),
            Some(Proposal::Hurry(job_slot)) => self.job_slots.hurry(context, job_slot),
            Some(Proposal::Fetch(wanted)) => {
                let proposal = self.repairer.pull.begin_session(context, wanted, None);
                self.accept(context, proposal);
            }
        }
    }

    /// Whether a rewrite could start. None does during a repair session with another member. The
    /// session needs the job slot to store its records, and a merge would hide the flaws that the
    /// session finds in old blocks.
    fn is_rewrite_slot_free(&self) -> bool {
        !self.job_slots.is_running(JobSlot::Rewrite) && !self.repairer.pull.is_asking()
    }

    fn plan_repair(&mut self, context: &mut Context<'_>) {
        let proposal = self.repairer.pull.propose(context, &self.job_slots);
        self.accept(context, proposal);
        if std::mem::take(&mut self.repairer.pull.has_bypassed_entry) {
            // The next settle job may start at once after an unrepairable journal entry was
            // skipped. The next entry may be lost, too, and a pause for each would add up to hours.
            self.keeper.wait_until(context.now.time);
        }
    }

    /// Frees space for a snapshot that doesn't fit on the disk. A group doesn't settle or compact
    /// while it installs a snapshot, but it rewrites wasteful files, and refetches compacted ones.
    fn make_room_for_snapshot(&mut self, context: &mut Context<'_>) {
        if context.group.snapshot().is_none() {
            return;
        }
        // A shard that doesn't serve yet has no regular checks, so it sets its own timer.
        context.group.log.settled.plan_by(context.now.time + PAUSE);
        if !self.is_rewrite_slot_free() || !context.is_disk_full() {
            return;
        }
        let mut proposal = None;
        if context.has_come(self.job_slots.rewrites_not_before) {
            let to_erase = self.eraser.files_to_rewrite(context, &all_outdated_files(context));
            proposal = self.merger.propose_shrinking(context, &self.job_slots, &to_erase);
        }
        let proposal = proposal.or_else(|| self.repairer.refetch(context));
        self.accept(context, proposal);
    }

    fn plan_tiering(&mut self, context: &mut Context<'_>, notes: &TieringNotes) {
        if !has_bucket(context) {
            return;
        }
        // Tiering may just have freed the last blocks of a file.
        self.remove_dead_files(context);
        if !self.tiering.update(context, notes) {
            return;
        }
        let may_fetch = self.is_rewrite_slot_free();
        let proposal = self.tiering.propose_rescue(context, &self.job_slots, may_fetch);
        self.accept(context, proposal);
        let proposal = self.tiering.propose_maintenance(context, &self.job_slots);
        self.accept(context, proposal);
        let proposal = self.tiering.propose_pack(context, &self.job_slots, notes);
        self.accept(context, proposal);
    }

    fn plan_settle_job(&mut self, context: &mut Context<'_>, notes: SettleNotes) {
        let must_go = MustGo {
            damaged_until: self.repairer.pull.damaged_until,
            erased_until: self.eraser.erased_until,
        };
        let proposal = self.keeper.propose(context, &self.job_slots, must_go, notes);
        if matches!(proposal, Some(Proposal::Start(_))) && self.keeper.was_last_job_early() {
            self.eraser.on_early_blocks();
        }
        self.accept(context, proposal);
    }

    /// Finds the partitions that are due for compaction, among those at the indexes `slots`. If
    /// `max.compaction.lag.ms` has passed for records that are still in the journal, the running
    /// settle job is hurried.
    fn check_compaction(
        &mut self,
        context: &mut Context<'_>,
        slots: impl IntoIterator<Item = usize>,
    ) -> Findings {
        let findings = self.compactor.check(context, &self.job_slots, slots);
        if findings.needs_settle_job {
            self.job_slots.hurry(context, JobSlot::Settle);
        }
        findings
    }

    /// Starts the next job in the job slot for rewrites, and hurries that slot's job if it can't
    /// wait for the disk's idle time. The `outdated` files have values that compaction has removed.
    fn plan_rewrite(
        &mut self,
        context: &mut Context<'_>,
        due: &[DueRound],
        outdated: &BTreeSet<DenseId>,
    ) {
        let is_deadline_waiting =
            due.first().is_some_and(|round| round.is_late) || self.eraser.is_late(context);
        if self.is_rewrite_slot_free() && context.has_come(self.job_slots.rewrites_not_before) {
            let proposal = (0..REWRITE_TURNS.len())
                .find_map(|_| self.take_rewrite_turn(context, due, outdated, is_deadline_waiting));
            self.accept(context, proposal);
        }
        if is_deadline_waiting {
            self.merger.on_deadline(context.now.time);
        }
        if is_deadline_waiting || context.is_disk_full() || has_too_many_small_blocks(context) {
            self.job_slots.hurry(context, JobSlot::Rewrite);
        }
    }

    /// Asks the kind of work whose turn it is for a proposal.
    fn take_rewrite_turn(
        &mut self,
        context: &mut Context<'_>,
        due: &[DueRound],
        outdated: &BTreeSet<DenseId>,
        is_deadline_waiting: bool,
    ) -> Option<Proposal> {
        self.rewrite_turn = (self.rewrite_turn + 1) % REWRITE_TURNS.len();
        match REWRITE_TURNS[self.rewrite_turn] {
            RewriteTurn::Scrub => self.repairer.scrub.propose(context),
            RewriteTurn::Compaction => self.compactor.propose(context, &self.job_slots, due),
            RewriteTurn::Merge => {
                let to_erase = self.eraser.files_to_rewrite(context, outdated);
                self.merger.propose(context, &self.job_slots, &to_erase, is_deadline_waiting)
            }
            RewriteTurn::Erasure => self.eraser.propose(context),
        }
    }

    /// Removes the files without live blocks, unless a job or a backup still reads them.
    fn remove_dead_files(&mut self, context: &mut Context<'_>) {
        let log = &mut context.group.log;
        self.dead_files.append(&mut self.repairer.pull.replaced_files);
        self.dead_files.extend(log.settled.manifest.take_dead());
        if log.settled.pinned_until.is_some() || self.dead_files.is_empty() {
            return;
        }
        self.repairer.pull.on_room(context.now.time);
        let unread = self.dead_files.extract_if(.., |file| !self.job_slots.is_reading(*file));
        context.outputs.extend(unread.map(|file| Output::RemoveDense { group: log.id, file }));
    }

    /// Handles another replica's request for settled records, or its question whether tombstones
    /// may be dropped.
    pub fn on_question(
        &mut self,
        context: &mut Context<'_>,
        from: NodeId,
        question: SettledQuestion,
        reply: ReplyTo,
    ) {
        match question {
            SettledQuestion::Records(wanted) => {
                let proposal = self.repairer.giver.on_question(context, from, wanted, reply);
                self.accept(context, proposal);
            }
            SettledQuestion::Cleaned(asked) => {
                self.compactor.tombstones.answer(context, &asked, reply);
            }
        }
    }

    /// Passes another member's answer to the work that has sent the request with this number.
    pub fn on_answer(
        &mut self,
        context: &mut Context<'_>,
        from: NodeId,
        number: u64,
        answer: SettledAnswer,
    ) {
        match answer {
            SettledAnswer::Cleaned(ripe_before) => {
                self.compactor.tombstones.on_answer(context, from, ripe_before);
            }
            answer => {
                let proposal = self.repairer.pull.on_answer(context, from, number, answer);
                self.accept(context, proposal);
            }
        }
    }

    /// Passes on the outcome of the repair of a journal entry.
    pub fn on_journal_repair(
        &mut self,
        context: &mut Context<'_>,
        at: Position,
        is_repaired: bool,
    ) {
        self.repairer.pull.on_journal_repair(context, at, is_repaired);
        if is_repaired {
            self.keeper.on_repaired(context, at);
        }
    }

    /// Notes that the journal has got another segment, which shows that the disk has room.
    pub fn on_journal_grown(&mut self, context: &Context<'_>) {
        self.repairer.pull.on_room(context.now.time);
    }

    /// Handles a report that the disk is 80 % full: records must go to the bucket and leave the
    /// disk early.
    pub fn on_short_disk(&mut self, context: &mut Context<'_>) {
        self.tiering.on_short_disk(context);
        self.job_slots.hurry(context, JobSlot::Pack);
    }
}

fn all_outdated_files(context: &Context<'_>) -> BTreeSet<DenseId> {
    outdated_files(context, context.group.log.settled.manifest.with_outdated())
}

/// Ends a backup's pin on the journal and the dense files, once the pin has expired or the disk is
/// full.
fn end_backups_pin(context: &mut Context<'_>) {
    if let Some(until) = context.group.log.settled.pinned_until
        && (context.has_come(until) || context.is_disk_full())
    {
        context.group.log.settled.pinned_until = None;
    }
}

/// Removes the blocks of deleted records from the manifest.
fn forget_deleted_blocks(context: &mut Context<'_>) {
    if context.group.is_installing() {
        // The snapshot may be older than the deletion of a topic, so the catalog is asked.
        let start = |key| (!context.catalog.was_deleted(key)).then_some(Offset(i64::MIN));
        context.group.log.settled.manifest.trim(start);
    } else {
        let slots = context.slots();
        let log = &mut context.group.log;
        log.settled.trim(&log.partitions);
        log.settled.forget_aborted(&mut log.partitions, slots);
    }
}
