//! Moves a group's settled records to the bucket. Only the leader uploads, and each member frees
//! its own disk.
//!
//! - `choice`: which records go into the next pack
//! - `uploads`: the objects on their way, and their records for the journal
//! - `freeing`: which packed records leave this disk
//! - `checks`: the evidence for that
//! - `rescue`: uploads the records of lost objects again
//! - `loading`: fills the list of packed blocks from the indexes
//! - `chores`: drops packs, and writes them and their indexes anew

mod checks;
mod choice;
mod chores;
mod freeing;
mod loading;
mod rescue;
mod uploads;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::packs::{Name, Record};
use crate::replicated::{Batch, Store};
use crate::shard::boundary::bucket::{BucketRequest, BucketState, ObjectFailure};
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::log::entry::ControlItem;
use crate::shard::log::packed::Loss;
use crate::shard::log::states::{Decided, StateKind};
use crate::shard::settle::notes::ForBucket;
use crate::shard::settle::{Allowed, Backoff, COMPLAINT_PAUSE, PAUSE, Settle};
use hutong_protocol::model::ids::DenseId;
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::Time;

pub(super) use freeing::leaves_soon;

/// How long an object counts as lost, unless it is found lost again.
const LOST_FOR: Duration = Duration::from_secs(1800);

/// How many lost objects of a group the log names.
const NAMED_MAX: usize = 100;

/// The state of a group's work with the bucket.
#[derive(Debug, Default)]
pub(super) struct Work {
    /// The files that the running job reads.
    pub in_use: BTreeSet<DenseId>,
    lead: Lead,
    freeing: freeing::Freeing,
    checks: checks::Checks,
    loading: loading::Loading,
    /// Numbers aren't used again, so that the report of a job that was given up fits no upload.
    next_number: u32,
    next_complaint: Time,
}

impl Work {
    /// Whether an old pack may be in memory.
    pub fn is_repacking(&self) -> bool {
        self.lead.chores.has_old_pack() || self.lead.uploads.has_chore()
    }
}

/// The part that ends with a leader's term.
#[derive(Debug, Default)]
struct Lead {
    term: Option<Term>,
    waiting: choice::Waiting,
    uploads: uploads::Uploads,
    chores: chores::Chores,
    rescue: rescue::Rescue,
    not_before: Time,
    backoff: Backoff,
}

impl Settle<'_> {
    /// The cluster's owner, if this node may upload.
    pub(super) fn owner(&self) -> Option<u64> {
        if let BucketState::Ready { owner } = self.config.bucket { Some(owner) } else { None }
    }

    fn has_bucket(&self) -> bool {
        self.config.bucket != BucketState::None || !self.group.log.stores.packs.is_empty()
    }

    /// Whether this node leads the group. The work of an earlier term is given up.
    fn leads(&mut self) -> bool {
        let log = &self.group.log;
        let leads = log.is_serving() && log.replica.is_leader() && self.group.is_current();
        let term = leads.then(|| log.replica.term());
        if self.plan.bucket.lead.term != term {
            self.plan.bucket.lead = Lead { term, ..Lead::default() };
        }
        leads
    }

    /// Frees the disk of what these partitions have in the bucket, and notes what they lack there.
    pub(super) fn look_for_bucket(&mut self, slots: Range<usize>, notes: &mut ForBucket) {
        if !self.has_bucket() {
            return;
        }
        let log = &mut self.group.log;
        for partition in log.partitions.within(slots.clone()) {
            let (key, start) = (partition.key, partition.log_start());
            let Some(end) = log.stores.packs.ends.get(&key) else { continue };
            log.settled.packed.list.iter_mut().for_each(|list| list.trim(key, start));
            if let Some(local) = &mut log.settled.packed.local {
                let oldest = log.settled.manifest.blocks_from(key, start).first();
                let first = oldest.map_or(partition.journal_from(), |block| block.first).max(start);
                local.trim(key, first);
                self.plan.bucket.checks.lacks_block |=
                    oldest.is_some() && first < end.next && local.find(key, first).is_none();
            }
            notes.emptied.extend((end.next <= start).then_some(key));
        }
        self.free_blocks(slots.clone());
        if self.leads() {
            self.note_unpacked(slots, notes);
        }
    }

    /// Begins what is due, after a look at all partitions.
    pub(super) fn plan_bucket(&mut self, notes: ForBucket) {
        if !self.has_bucket() {
            return;
        }
        self.remove_dead_files();
        self.save_ends();
        if self.config.bucket == BucketState::None && self.group.log.needs_bucket(self.catalog) {
            self.complain_of_bucket("the cluster has one, so start this node with its --bucket");
        }
        let (leads, now) = (self.leads(), self.now.time);
        let log = &mut self.group.log;
        log.settled
            .packed
            .lost
            .retain(|it, (_, until)| now < *until && log.stores.packs.counts(*it));
        self.plan_checks();
        self.load_list(leads);
        self.count_unpacked(&notes);
        if !leads || self.group.log.refuses_packs() {
            return;
        }
        self.record_uploads();
        // Only new packs make room on a full disk.
        let has_room = !self.group.log.refuses_decisions();
        if has_room {
            self.drop_packs(&notes.emptied);
        }
        if self.allowed == Allowed::Compaction && self.has_come(self.plan.bucket.lead.not_before) {
            self.rescue();
            if has_room {
                self.begin_chore();
            }
            self.begin_pack(&notes);
        }
    }

    /// Appends a record, if this node leads.
    pub(crate) fn propose(&mut self, record: &Record) {
        if self.leads() {
            let mut batch = Batch::default();
            record.encode(&mut batch.records);
            self.group.log.control.push(ControlItem::State(Decided::new(StateKind::Packs, batch)));
        }
    }

    fn request(&mut self, request: BucketRequest) {
        self.outputs.push_back(Output::Bucket(Box::new(request)));
    }

    /// A whole object was read.
    pub(crate) fn on_object(&mut self, name: Name, result: Result<Bytes, ObjectFailure>) {
        match &result {
            Ok(_) => {}
            Err(ObjectFailure::Missing) => self.on_lost(name.number, Loss::Missing),
            Err(ObjectFailure::Away(why)) => self.complain_of_bucket(why),
        }
        match self.plan.bucket.loading.asked.remove(&name.number) {
            true => self.on_index(name, result.ok()),
            false => self.on_old_pack(name.number, result.ok()),
        }
    }

    /// An object is missing or damaged.
    pub(crate) fn on_lost(&mut self, number: u32, loss: Loss) {
        let log = &mut self.group.log;
        let Some(name) = log.stores.packs.name(log.id, number) else { return };
        let (work, lost) = (&mut self.plan.bucket, &mut log.settled.packed.lost);
        work.checks.on_lost(number, lost.is_empty() && loss == Loss::Missing);
        work.lead
            .chores
            .to_renew
            .extend(log.stores.packs.indexes.contains_key(&number).then_some(number));
        if lost.insert(number, (loss, self.now.time + LOST_FOR)).is_some() {
            return;
        }
        let is_named = lost.len() <= NAMED_MAX;
        work.lead.rescue = rescue::Rescue::default();
        log.settled.plan_by(self.now.time + PAUSE / 100);
        if is_named {
            let line = format!(
                "the object {name} is {} in the bucket. Its records stay on the disks that have \
                 them, and are uploaded again: check --bucket, and look for a lifecycle rule",
                loss.name()
            );
            self.log(LogLevel::Error, &line);
        }
    }

    /// A request has failed.
    pub(crate) fn complain_of_bucket(&mut self, why: &str) {
        if self.now.time >= self.plan.bucket.next_complaint {
            self.plan.bucket.next_complaint = self.now.time + COMPLAINT_PAUSE;
            self.log(LogLevel::Warn, &format!("the bucket can't be used now: {why}"));
        }
    }
}
