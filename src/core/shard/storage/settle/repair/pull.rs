//! Fetches settled records that this node lacks from the other members, by their offsets.
//!
//! The work is the same whether a block is damaged, a file is lost, a snapshot has left a gap, or a
//! damaged entry is in no other journal any more. A *repair session* asks one member for everything
//! that is missing, and ends with one new dense file.
//!
//! If the member's block is damaged too, it sends the batches that look intact. This node tries to
//! repair its own block with them (`damaged_blocks`), and can then send the member its missing
//! records in turn.

use std::time::Duration;

use crate::dense::cleaned::FinishedRound;
use crate::dense::jobs::copy::{BatchRange, StoreRanges};
use crate::dense::jobs::{NewFile, Task};
use crate::dense::{Block, Cleaned, JobSlot};
use crate::shard::boundary::output::LogLevel;
use crate::shard::peers::wire::settled::{SettledAnswer, WantedRange};
use crate::shard::storage::settle::context::{Allowed, Context};
use crate::shard::storage::settle::job_slots::{JobSlots, Proposal};
use crate::shard::storage::settle::journal_claims::{first_needed, release};
use crate::shard::storage::settle::pauses::{Backoff, PAUSE};
use crate::shard::storage::settle::repair::damaged_blocks::{self, Salvaged};
use crate::shard::storage::settle::repair::session::{RepairSession, Replacing};
use crate::shard::storage::settle::repair::{pending_deletions, refetch};
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, NodeId, PartitionKey};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

/// How long a member may take for an answer. Its disk may have little time to spare, so each
/// timeout doubles the next one, until an answer is quick again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const DOUBLINGS_MAX: u32 = 2;
/// The pause before another member is asked, or before a group that isn't ready is checked again.
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// One group's search for missing records.
#[derive(Debug, Default)]
pub(in crate::shard::storage::settle) struct Pull {
    /// No repair session begins before this time.
    not_before: Time,
    session: Option<RepairSession>,
    /// How often the timeout has been doubled.
    doublings: u32,
    /// Set while a job stores the batch ranges that a repair session has fetched.
    storing: Option<PullPurpose>,
    /// The pause before a snapshot's records are fetched again, after the disk had no room for
    /// them.
    backoff: Backoff,
    /// How many repair sessions have brought nothing. This count chooses the next member to ask,
    /// round-robin.
    vain_sessions: usize,
    /// Whether the last fruitless attempt to fetch missing records has completed a turn through all
    /// members of the Raft group.
    has_asked_all: bool,
    /// A damaged entry that no other journal could replace.
    lost_entry: Option<Position>,
    /// The journal position at which the segment with an unrepairable entry ends. That segment is
    /// to be settled and removed.
    pub damaged_until: Position,
    /// Set when a partition has stopped needing the journal up to an unrepairable entry. The
    /// scheduler clears the flag.
    pub has_bypassed_entry: bool,
    replacing: Replacing,
    /// The records that the leader is about to delete, according to the last repair session.
    being_deleted: Vec<WantedRange>,
    salvaged: Salvaged,
    /// Unreadable files whose records are all in other files. The scheduler removes them.
    pub replaced_files: Vec<DenseId>,
    /// Whether it was logged that records are missing.
    has_logged_loss: bool,
}

/// Why records from another node are written to a dense file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PullPurpose {
    /// This node lacks the records.
    #[default]
    Repair,
    /// The other node has compacted the records further, so they replace a larger file on this
    /// node.
    Refetch,
}

impl Pull {
    /// Whether a repair session is under way.
    pub fn is_asking(&self) -> bool {
        self.session.is_some()
    }

    /// Whether the running rewrite stores records that were fetched from another member.
    pub fn is_storing(&self) -> bool {
        self.storing.is_some()
    }

    /// Handles the outcome of the repair of a journal entry. After a failure, the entry's records
    /// are fetched by their offsets, since the other nodes may have settled and trimmed its
    /// segment.
    pub fn on_journal_repair(
        &mut self,
        context: &mut Context<'_>,
        at: Position,
        is_repaired: bool,
    ) {
        let log = &context.group.log;
        let segment = log.journal.locate(at).0;
        if is_repaired {
            if self.lost_entry.take_if(|lost| *lost == at).is_some() {
                self.damaged_until = Position(0);
            }
        } else if !context.is_only_member() && segment < log.journal.locate(log.applied().end).0 {
            self.lost_entry = self.lost_entry.max(Some(at));
            let segment_end = Position((segment.0 + 1) * context.config.segment_bytes);
            self.damaged_until = self.damaged_until.max(segment_end);
            context.group.log.settled.plan_now();
        }
    }

    /// Begins to ask another member if this node lacks settled records. Stops waiting for a member
    /// whose answer is overdue.
    pub fn propose(&mut self, context: &mut Context<'_>, job_slots: &JobSlots) -> Option<Proposal> {
        if let Some(session) = self.session.take_if(|session| context.has_come(session.deadline)) {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            return self.end_session(context, session);
        }
        let settled = &context.group.log.settled;
        let has_loss = settled.may_lack || !settled.manifest.unreadable.is_empty();
        if self.is_asking() || !(has_loss || self.lost_entry.is_some()) {
            return None;
        }
        let has_others = !context.is_only_member();
        if job_slots.is_running(JobSlot::Rewrite) {
            // The repair needs the job slot for rewrites, so the job in that slot is hurried. If it
            // only ran in the disk's idle time, it could delay the repair for hours.
            return has_others.then_some(Proposal::Hurry(JobSlot::Rewrite));
        }
        if !context.has_come(self.not_before) {
            return None;
        }
        // Until the journal is applied, records that were deleted look like missing ones.
        let is_ready = context.group.is_current() && context.allowed >= Allowed::Settling;
        if !is_ready && context.group.snapshot().is_none() {
            if has_loss {
                context.group.log.settled.plan_by(context.now.time + RETRY_PAUSE);
            }
            return None;
        }
        let has_asked_all = std::mem::take(&mut self.has_asked_all);
        let mut wanted = self.find_missing(context);
        if !has_others || has_asked_all {
            // No other member has the records, so the intact batches of this node's damaged blocks
            // are salvaged. The others may lack just those batches.
            let damaged_blocks = self.salvaged.next_damaged_blocks(context, &wanted);
            if !damaged_blocks.is_empty() {
                return self.store(
                    context,
                    Vec::new(),
                    Vec::new(),
                    &damaged_blocks,
                    PullPurpose::Repair,
                );
            }
        }
        if !has_others {
            return None;
        }
        wanted.extend(self.bypass_lost_entry(context));
        self.begin_session(context, wanted, None)
    }

    /// Begins a repair session, which asks a member for these records.
    pub fn begin_session(
        &mut self,
        context: &mut Context<'_>,
        mut wanted: Vec<WantedRange>,
        refetches: Option<DenseId>,
    ) -> Option<Proposal> {
        if wanted.is_empty() {
            return None;
        }
        // The sender of a snapshot is asked, too, since the members that the snapshot names may all
        // have been replaced since.
        let mut members = Vec::from_iter(context.group.snapshot_sender());
        members.extend(context.other_members());
        let member = members[self.vain_sessions % members.len()];
        wanted.sort_by_cached_key(|(key, offsets)| (context.class_of(*key), *key, offsets.start));
        self.ask(context, RepairSession::new(member, wanted, refetches))
    }

    /// Lists the missing records. It logs when records first go missing, and when none are missing
    /// any more.
    fn find_missing(&mut self, context: &mut Context<'_>) -> Vec<WantedRange> {
        let mut wanted = Vec::new();
        for partition in context.partitions().iter() {
            if !context.catalog.was_deleted(partition.key) {
                let missing = context.group.log.settled.missing(partition);
                wanted.extend(missing.into_iter().map(|offsets| (partition.key, offsets)));
            }
        }
        let settled = &mut context.group.log.settled;
        let being_deleted = std::mem::take(&mut self.being_deleted);
        settled.on_search(wanted.len(), pending_deletions::cover(&being_deleted, &wanted));
        let had_logged_loss = std::mem::replace(&mut self.has_logged_loss, !wanted.is_empty());
        match wanted.first() {
            None => {
                let unreadable = std::mem::take(&mut settled.manifest.unreadable);
                self.replaced_files.extend(unreadable.into_keys());
                self.replacing.clear();
                if had_logged_loss {
                    context.log(LogLevel::Info, "no settled records are missing any more");
                }
            }
            Some(first) if !had_logged_loss => log_loss(context, first),
            Some(_) => {}
        }
        wanted
    }

    /// Frees the partitions from needing the journal up to an unrepairable entry. Returns the
    /// records that some of them must first get from another replica.
    fn bypass_lost_entry(&mut self, context: &mut Context<'_>) -> Vec<WantedRange> {
        let lost = self.lost_entry.take().filter(|_| !context.group.is_installing());
        let Some(lost) = lost else { return Vec::new() };
        let mut wanted = Vec::new();
        let mut releases = Vec::new();
        for partition in context.group.log.partitions.iter() {
            if first_needed(context, partition).is_some_and(|position| position <= lost) {
                self.lost_entry = Some(lost);
                let next = partition.index.index_entry_behind(lost, partition.log_end());
                let end = next.offset.min(partition.high_watermark());
                let missing = context.group.log.settled.unsettled(partition, end);
                wanted.extend(missing.into_iter().map(|offsets| (partition.key, offsets)));
                releases.extend((end == next.offset).then_some((partition.key, next)));
            }
        }
        for (key, next) in releases {
            self.has_bypassed_entry |= release(context, key, next, &[]);
        }
        wanted
    }

    /// Sends the next request of a repair session, or ends the session if the member can't be
    /// reached.
    fn ask(&mut self, context: &mut Context<'_>, mut session: RepairSession) -> Option<Proposal> {
        let deadline = context.now.time + ANSWER_TIMEOUT * (1 << self.doublings);
        if !session.ask(context, deadline) {
            return self.end_session(context, session);
        }
        self.session = Some(session);
        None
    }

    /// Handles a member's answer to the request with this number, and continues or ends the repair
    /// session.
    pub fn on_answer(
        &mut self,
        context: &mut Context<'_>,
        from: NodeId,
        number: u64,
        answer: SettledAnswer,
    ) -> Option<Proposal> {
        let mut session =
            self.session.take_if(|session| (session.member, session.number) == (from, number))?;
        if context.now.time.since(Time(number)) < ANSWER_TIMEOUT / 2 {
            self.doublings = 0;
        }
        match session.on_answer(context, &mut self.replacing, answer) {
            true => self.ask(context, session),
            false => self.end_session(context, session),
        }
    }

    fn end_session(
        &mut self,
        context: &mut Context<'_>,
        session: RepairSession,
    ) -> Option<Proposal> {
        let RepairSession {
            batch_ranges, salvaged_batches, wanted, being_deleted, refetches, ..
        } = session;
        self.being_deleted = being_deleted;
        let purpose = match refetches {
            None => PullPurpose::Repair,
            // Refetched records are only stored if they replace the whole old file. A partial
            // replacement would use the disk's reserve, and free nothing.
            Some(file) if wanted.is_empty() && refetch::pays(context, file, &batch_ranges) => {
                PullPurpose::Refetch
            }
            Some(_) => {
                context.group.log.settled.plan_now();
                return None;
            }
        };
        let damaged_blocks = damaged_blocks::of_salvaged(context, &salvaged_batches);
        self.store(context, batch_ranges, salvaged_batches, &damaged_blocks, purpose)
    }

    /// Proposes to write a dense file with the records from another node (`batch_ranges`), and with
    /// the batches that can be salvaged from this node's damaged blocks (`damaged_blocks`).
    fn store(
        &mut self,
        context: &mut Context<'_>,
        mut batch_ranges: Vec<BatchRange>,
        salvaged_batches: Vec<BatchRange>,
        damaged_blocks: &[(PartitionKey, Block)],
        purpose: PullPurpose,
    ) -> Option<Proposal> {
        let damaged_blocks = damaged_blocks::add_ranges(context, &mut batch_ranges, damaged_blocks);
        if batch_ranges.is_empty() || context.group.following.is_closed() {
            self.on_vain_session(context);
            return None;
        }
        let class = context.class_of(batch_ranges[0].key);
        let by_partition = batch_ranges.chunk_by(|batch_range, next| batch_range.key == next.key);
        let cleaned =
            by_partition.filter_map(|batch_ranges| cleaned_with(context, batch_ranges)).collect();
        let output = NewFile { file: context.group.log.settled.manifest.next_file(), class };
        let mut store = StoreRanges::new(output, batch_ranges, cleaned);
        store.frees_space = purpose == PullPurpose::Refetch;
        store.damaged_blocks = damaged_blocks;
        store.salvaged_batches = salvaged_batches;
        self.storing = Some(purpose);
        Some(Proposal::start(Task::Store(store), true))
    }

    /// Notes that a repair session has brought no records, so that the next one asks another
    /// member.
    pub fn on_vain_session(&mut self, context: &mut Context<'_>) {
        self.vain_sessions += 1;
        self.has_asked_all = self.vain_sessions.is_multiple_of(context.other_members().len() + 1);
        self.not_before = context.now.time + if self.has_asked_all { PAUSE } else { RETRY_PAUSE };
        // Other jobs can use the job slot for rewrites until the next member is asked for records.
        context.group.log.settled.plan_now();
    }

    /// Shortens the backoff before the next repair session, since the disk may have room again.
    pub fn on_room(&mut self, now: Time) {
        self.not_before = self.not_before.min(now + PAUSE);
    }

    /// Delays the next repair session, since another job has failed to write a file.
    pub fn on_other_failure(&mut self, now: Time) {
        self.not_before = self.not_before.max(now + PAUSE);
    }

    /// Handles the result of the job that stores the records of a repair session. Returns why they
    /// were fetched.
    pub(super) fn on_stored(
        &mut self,
        context: &mut Context<'_>,
        failure: Option<&IoFailure>,
    ) -> PullPurpose {
        let now = context.now.time;
        let purpose = self.storing.take().unwrap_or_default();
        match failure {
            _ if purpose == PullPurpose::Refetch => {}
            None => {
                self.backoff = Backoff::default();
                context.group.log.space.refused = None;
            }
            Some(IoFailure::NoSpace) if context.group.is_installing() => {
                context.group.log.space.refused = Some(now);
                self.not_before = now + self.backoff.lengthen();
            }
            Some(_) => {
                self.not_before = now + PAUSE;
                // The job has failed, so the batches that it salvaged from damaged blocks are in no
                // file. These blocks must be tried again.
                self.salvaged = Salvaged::default();
            }
        }
        purpose
    }
}

/// Logs the first missing records, and what is done about them.
fn log_loss(context: &mut Context<'_>, (key, offsets): &WantedRange) {
    let (level, then) = if context.group.is_installing() {
        (LogLevel::Info, "They are fetched as a part of the snapshot")
    } else if context.is_only_member() {
        let cure = "Their consumers get KAFKA_STORAGE_ERROR; restore a backup, or delete the \
                    records up to there";
        (LogLevel::Error, cure)
    } else {
        (LogLevel::Error, "The other nodes are asked for them")
    };
    let first = offsets.start;
    let last = offsets.end.0 - 1;
    let partition = context.describe(*key);
    let line = format!(
        "settled records are missing, first offsets {first} to {last} of {partition}. {then}"
    );
    context.log(level, &line);
}

/// The state of a partition's compaction once these fetched batch ranges are stored. `None` if it
/// was never compacted, here or on the member that sent them.
fn cleaned_with(
    context: &Context<'_>,
    batch_ranges: &[BatchRange],
) -> Option<(PartitionKey, Cleaned)> {
    let key = batch_ranges[0].key;
    let own = context.group.log.settled.manifest.cleaned(key);
    let mut cleaned = own.cloned().unwrap_or_default();
    for BatchRange { offsets, purged, dropped, .. } in batch_ranges {
        // `dropped` is raised no further than this node's blocks are known to be up to date. Later
        // blocks may have values whose tombstones the sender has dropped, and a restart must notice
        // that again.
        let known_until = cleaned.purged().max(offsets.end);
        cleaned.dropped = cleaned.dropped.max(known_until.min(*dropped));
        if offsets.start < cleaned.until() {
            let until = cleaned.until().min(*purged);
            cleaned.rounds = vec![FinishedRound { until, ended_at: context.now.wallclock }];
            // The member may have kept tombstones that this node had dropped, so the partition may
            // have tombstones at any offset again.
            cleaned.tombstone = Some(Offset(0));
        }
    }
    (own.is_some() || cleaned != Cleaned::default()).then_some((key, cleaned))
}
