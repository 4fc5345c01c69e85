//! Moves a group's settled records to the bucket. Only the leader uploads, and each member frees
//! its own disk.
//!
//! The leader's work:
//!
//! - `choice`: which records go into the next pack
//! - `uploads`: the uploads in flight, and the journal records that announce them
//! - `maintenance`: drops packs, and rewrites packs and indexes that have deleted records
//! - `rescue`: uploads the records of lost objects again
//!
//! Every member's work:
//!
//! - `freeing`: which packed records leave this disk
//! - `checks`: confirms that their packs are in the bucket
//! - `loading`: fills the lists of packed blocks from the indexes

mod checks;
mod choice;
mod freeing;
mod loading;
mod maintenance;
mod rescue;
mod uploads;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::dense::Directory;
use crate::dense::jobs::Stop;
use crate::packs::{Name, PackRecord};
use crate::replicated::Store;
use crate::shard::boundary::bucket::{BucketState, ObjectFailure};
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::LogLevel;
use crate::shard::log::packed::{LOST_FOR, Loss, Lost};
use crate::shard::storage::settle::context::{Allowed, Context};
use crate::shard::storage::settle::job_slots::{JobSlots, Proposal};
use crate::shard::storage::settle::pauses::WARNING_PAUSE;
use crate::shard::storage::settle::repair::damage::on_rotten;
use hutong_protocol::model::position::Term;

pub(super) use choice::TieringNotes;
pub(super) use freeing::leaves_disk_soon;

/// How many lost objects of a group the log names.
const NAMED_MAX: usize = 100;
/// The upload of lost records begins this long after an object was found lost, so that it covers
/// other losses, too.
const RESCUE_DELAY: Duration = Duration::from_millis(30);

/// Proposes the packs of one group, and frees its disk of packed records.
#[derive(Debug, Default)]
pub(crate) struct Tiering {
    /// The Raft term in which this node leads, as of the last check. The next four fields hold the
    /// leader's work on the bucket, which is abandoned when that term ends.
    term: Option<Term>,
    choice: choice::UploadWaits,
    uploads: uploads::Uploads,
    maintenance: maintenance::Maintenance,
    rescue: rescue::Rescue,
    freeing: freeing::Freeing,
    checks: checks::Checks,
    loading: loading::Loading,
    warnings: LogLimiter,
}

/// Whether this node has a bucket, or the group has records in one.
pub(super) fn has_bucket(context: &Context<'_>) -> bool {
    context.config.bucket != BucketState::None || !context.group.log.stores.packs.is_empty()
}

impl Tiering {
    /// Whether an old pack may be in memory, to be rewritten.
    pub fn is_repacking(&self) -> bool {
        self.maintenance.has_old_pack() || self.uploads.has_maintenance()
    }

    /// Whether this node leads the group. If the term has changed, the leader's work of the earlier
    /// term is abandoned.
    fn check_term(&mut self, context: &Context<'_>) -> bool {
        let log = &context.group.log;
        let leads = log.is_serving() && log.replica.is_leader() && context.group.is_current();
        let term = leads.then(|| log.replica.term());
        if self.term != term {
            self.term = term;
            self.choice = choice::UploadWaits::default();
            self.uploads.give_up_all();
            self.maintenance = maintenance::Maintenance::default();
            self.rescue = rescue::Rescue::default();
        }
        leads
    }

    /// Removes uploaded records from the disk, and notes which records are still to be uploaded.
    /// `slots` are the indexes to check in the Raft group's table of partitions.
    pub(super) fn check_partitions(
        &mut self,
        context: &mut Context<'_>,
        slots: Range<usize>,
        notes: &mut TieringNotes,
    ) {
        if !has_bucket(context) {
            return;
        }
        let log = &mut context.group.log;
        for partition in log.partitions.within(slots.clone()) {
            let key = partition.key;
            let start = partition.log_start();
            let Some(end) = log.stores.packs.ends.get(&key) else { continue };
            if let Some(list) = &mut log.settled.packed.list {
                list.trim(key, start);
            }
            if let Some(local) = &mut log.settled.packed.local {
                let oldest = log.settled.manifest.blocks_from(key, start).first();
                let first = oldest.map_or(partition.journal_from(), |block| block.first).max(start);
                local.trim(key, first);
                self.checks.list_lacks_block |=
                    oldest.is_some() && first < end.next && local.find(key, first).is_none();
            }
            notes.emptied.extend((end.next <= start).then_some(key));
        }
        self.freeing.free_blocks(context, &mut self.checks, slots.clone());
        if self.check_term(context) {
            self.choice.note_unpacked(context, &self.uploads, slots, notes);
        }
    }

    /// Does the work that needs no job, once all partitions are checked. Returns whether the leader
    /// may propose uploads now.
    pub(super) fn update(&mut self, context: &mut Context<'_>, notes: &TieringNotes) -> bool {
        self.freeing.checkpoint_new_packs(context);
        let has_no_bucket = context.config.bucket == BucketState::None;
        if has_no_bucket && context.group.log.needs_bucket(context.catalog) {
            self.warn(context, "the cluster has one, so start this node with its --bucket");
        }
        let leads = self.check_term(context);
        let log = &mut context.group.log;
        let now = context.now.time;
        let is_still_lost =
            |number: &u32, lost: &mut Lost| now < lost.until && log.stores.packs.is_live(*number);
        log.settled.packed.lost.retain(is_still_lost);
        self.checks.plan(context);
        self.load_list(context, leads);
        notes.update_metrics(context);
        if !leads || context.group.log.refuses_packs() {
            return false;
        }
        self.uploads.record_stored(context);
        if has_room_for_maintenance(context) {
            self.maintenance.drop_dead(context, &self.uploads, &notes.emptied);
        }
        context.allowed == Allowed::Compaction && context.has_come(self.uploads.not_before)
    }

    /// Proposes the next step towards a new upload of lost records. Unless it `may_fetch` records
    /// from other members, it hurries the job that is in the way.
    pub(super) fn propose_rescue(
        &mut self,
        context: &mut Context<'_>,
        job_slots: &JobSlots,
        may_fetch: bool,
    ) -> Option<Proposal> {
        if self.uploads.has_maintenance() || !self.uploads.may_begin(context, job_slots) {
            return None;
        }
        match self.rescue.next_step(context, may_fetch)? {
            rescue::RescueStep::Propose(proposal) => Some(proposal),
            rescue::RescueStep::Upload(blocks) => {
                self.maintenance.renew_indexes_of(context, &blocks);
                let is_urgent = self.freeing.is_disk_short(context);
                self.uploads.make_pack(context, blocks, uploads::PackOf::LostRecords, is_urgent)
            }
        }
    }

    /// Starts the next rewrite of a pack, or the upload of an index. Returns the proposal for its
    /// job, if it needs one.
    pub(super) fn propose_maintenance(
        &mut self,
        context: &mut Context<'_>,
        job_slots: &JobSlots,
    ) -> Option<Proposal> {
        if !has_room_for_maintenance(context)
            || self.uploads.has_maintenance()
            || !self.uploads.may_begin(context, job_slots)
        {
            return None;
        }
        let is_urgent = self.freeing.is_disk_short(context);
        self.maintenance.begin_next(context, &mut self.uploads, is_urgent)
    }

    /// Proposes a pack of new records, if one is full or has waited long enough.
    pub(super) fn propose_pack(
        &mut self,
        context: &mut Context<'_>,
        job_slots: &JobSlots,
        notes: &TieringNotes,
    ) -> Option<Proposal> {
        if !self.uploads.may_begin(context, job_slots) {
            return None;
        }
        let is_disk_short = self.freeing.is_disk_short(context);
        let blocks = choice::next_pack(context, &self.uploads, notes, is_disk_short)?;
        self.uploads.make_pack(context, blocks, uploads::PackOf::NewRecords, is_disk_short)
    }

    /// Uploads a pack that a job has made.
    pub(super) fn on_packed(&mut self, context: &mut Context<'_>, file: Directory, bytes: Bytes) {
        self.check_term(context);
        self.uploads.on_packed(context, file, bytes);
    }

    /// Handles a job that couldn't make its pack. It may have met a damaged block, on the disk or
    /// in the old pack that it was to rewrite.
    pub(super) fn on_pack_failed(&mut self, context: &mut Context<'_>, stop: Stop) {
        self.check_term(context);
        let old_pack = self.uploads.on_pack_failed(context);
        match (stop, old_pack) {
            (Stop::Rotten(key, block), _) => on_rotten(context, key, &block),
            (Stop::Io(_), Some(number)) => self.on_lost(context, number, Loss::Damaged),
            (Stop::Io(_), None) => {}
        }
    }

    /// Handles a report that the disk is 80 % full.
    pub(super) fn on_short_disk(&mut self, context: &mut Context<'_>) {
        self.freeing.on_short_disk(context);
    }

    /// Appends a record about the bucket to the journal, if this node leads.
    pub fn append(&mut self, context: &mut Context<'_>, record: &PackRecord) {
        if self.check_term(context) {
            uploads::append(context, record);
        }
    }

    /// Goes on filling the list of packed blocks, if it `is_needed` now or was a while ago.
    pub fn load_list(&mut self, context: &mut Context<'_>, is_needed: bool) {
        let local_lacks_block = std::mem::take(&mut self.checks.list_lacks_block);
        self.loading.go_on(context, is_needed, local_lacks_block);
    }

    /// Handles the result of an upload.
    pub fn on_put(
        &mut self,
        context: &mut Context<'_>,
        name: Name,
        result: Result<(), ObjectFailure>,
    ) {
        self.check_term(context);
        let is_awaited = self.uploads.on_put(context, name, result.is_ok());
        if is_awaited && let Err(ObjectFailure::Away(why)) = result {
            self.warn(context, &why);
        }
    }

    /// Handles the result of reading a whole object: an index, or a pack that is to be rewritten.
    pub fn on_object(
        &mut self,
        context: &mut Context<'_>,
        name: Name,
        result: Result<Bytes, ObjectFailure>,
    ) {
        if let Err(failure) = &result {
            self.on_failure(context, name.number, failure);
        }
        let object = result.ok();
        if self.loading.end_read(name.number) {
            let was_read = object.is_some();
            if !self.loading.on_index(context, name, object) && was_read {
                self.on_lost(context, name.number, Loss::Damaged);
            }
            self.load_list(context, false);
        } else {
            self.maintenance.on_old_pack(context, &mut self.uploads, name.number, object);
        }
    }

    /// Handles the result of checking that a pack is in the bucket, and sends the next checks.
    pub fn on_pack_checked(
        &mut self,
        context: &mut Context<'_>,
        number: u32,
        result: Result<(), ObjectFailure>,
    ) {
        if !self.checks.on_checked(context, number, &result) {
            return;
        }
        if let Err(failure) = &result {
            self.on_failure(context, number, failure);
        }
        self.checks.send(context);
    }

    /// Handles a change in the state of the node's bucket.
    pub fn on_bucket_state(&mut self, context: &mut Context<'_>) {
        if context.config.bucket == BucketState::Unproven {
            // The checks that packs exist are forgotten, since the bucket's address may lead to a
            // different bucket from now on.
            self.checks = checks::Checks::default();
        }
        context.group.log.settled.plan_now();
    }

    /// Handles a failed read of the object with this number.
    pub fn on_failure(&mut self, context: &mut Context<'_>, number: u32, failure: &ObjectFailure) {
        match failure {
            ObjectFailure::Missing => self.on_lost(context, number, Loss::Missing),
            ObjectFailure::Away(why) => self.warn(context, why),
        }
    }

    /// Notes that an object is missing or damaged, and plans to upload its records again.
    pub fn on_lost(&mut self, context: &mut Context<'_>, number: u32, loss: Loss) {
        let log = &mut context.group.log;
        let now = context.now.time;
        let Some(name) = log.stores.packs.name(log.id, number) else { return };
        let lost = &mut log.settled.packed.lost;
        self.checks.on_lost(number, lost.is_empty() && loss == Loss::Missing);
        if log.stores.packs.indexes.contains_key(&number) {
            self.maintenance.renew_index(number);
        }
        if lost.insert(number, Lost { loss, until: now + LOST_FOR }).is_some() {
            return;
        }
        let is_named = lost.len() <= NAMED_MAX;
        self.rescue = rescue::Rescue::default();
        log.settled.plan_by(now + RESCUE_DELAY);
        if is_named {
            let line = format!(
                "the object {name} is {} in the bucket. Its records stay on the disks that have \
                 them, and are uploaded again: check --bucket, and look for a lifecycle rule",
                loss.name()
            );
            context.log(LogLevel::Error, &line);
        }
    }

    fn warn(&mut self, context: &mut Context<'_>, why: &str) {
        if self.warnings.allows(context.now.time, WARNING_PAUSE) {
            context.log(LogLevel::Warn, &format!("the bucket can't be used now: {why}"));
        }
    }
}

/// Whether the journal has room for records about the maintenance of packs. On a full disk, its
/// reserve is kept for the records of new packs, which free space.
fn has_room_for_maintenance(context: &Context<'_>) -> bool {
    !context.group.log.refuses_decisions()
}
