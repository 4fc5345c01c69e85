//! Fetches settled records that this node lacks from the other members, by their offsets.
//!
//! It is the same work whether a block has rotted, a file is lost, a snapshot has left a gap, or a
//! damaged entry is in no other journal any more. A *visit* asks one member for everything that is
//! missing, and ends with one new file.
//!
//! If the member's block is damaged too, it gives the batches that look intact. This node tries to
//! mend its own block with them (`dense/mend`), and then has the records for the member.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::dense::jobs::copy::{Parcel, Store};
use crate::dense::jobs::{NewFile, Task};
use crate::dense::manifest::Flaw;
use crate::dense::{Block, Cleaned, Lane};
use crate::shard::boundary::output::LogLevel;
use crate::shard::peers::settled_wire::{SettledAnswer, SettledQuestion, Wanted};
use crate::shard::settle::{Allowed, Backoff, PAUSE, Settle, class_of, named};
use hutong_protocol::limits::SETTLED_QUESTION_ITEMS_MAX;
use hutong_protocol::model::failure::IoFailure;
use hutong_protocol::model::ids::{DenseId, NodeId, PartitionKey};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

/// How long a member may take for an answer. Its disk may have little to spare, so this doubles
/// with each timeout, up to that many times, until an answer is quick again.
const PATIENCE: Duration = Duration::from_secs(10);
const DOUBLINGS_MAX: u32 = 2;
/// The pause before another member is asked, and before another look at a group that isn't ready.
const NEXT_TRY: Duration = Duration::from_millis(300);

/// The state of a group's search for missing records.
#[derive(Debug, Default)]
pub(crate) struct Pull {
    pub not_before: Time,
    visit: Option<Visit>,
    timeouts: u32,
    /// Set while a job stores the parcels of a visit: whether that was a refetch.
    storing: Option<bool>,
    /// The pause after parcels for a snapshot have found no room.
    backoff: Backoff,
    /// How many visits have brought nothing. It chooses the next member.
    in_vain: usize,
    /// Whether the last of them has ended a round over all members.
    has_asked_all: bool,
    /// A damaged entry that no other journal could replace.
    lost_entry: Option<Position>,
    /// Partitions that are fetched again up to these offsets, because they may be stale.
    replacing: BTreeMap<PartitionKey, Offset>,
    /// The damaged blocks of which a group's only member has saved what it could.
    pub salvaged: BTreeSet<(DenseId, u64)>,
    /// Whether the log says that records are missing.
    is_told: bool,
}

#[derive(Debug)]
struct Visit {
    member: NodeId,
    wanted: VecDeque<Wanted>,
    /// The number of the last question, and until when its answer is awaited.
    number: u64,
    deadline: Time,
    parcels: Vec<Parcel>,
    bytes: usize,
    /// Batches from the member's damaged blocks, and their size.
    spares: Vec<Parcel>,
    spare_bytes: usize,
    /// The file that the parcels should replace, if the visit is a refetch (`room`).
    refetches: Option<DenseId>,
}

impl Pull {
    pub(crate) fn is_asking(&self) -> bool {
        self.visit.is_some()
    }

    pub(crate) fn is_storing(&self) -> bool {
        self.storing.is_some()
    }
}

impl Settle<'_> {
    /// The repair of a journal entry has succeeded or failed.
    pub(crate) fn on_journal_repair(&mut self, at: Position, is_repaired: bool) {
        let segment = |position| self.group.log.journal.locate(position).0;
        let has_others = !self.other_members().is_empty();
        let (lost, doomed) = (&mut self.plan.pull.lost_entry, &mut self.plan.passes.doomed);
        if is_repaired {
            if lost.take_if(|lost| *lost == at).is_some() {
                *doomed = Position(0);
            }
        } else if has_others && segment(at) < segment(self.group.log.applied().end) {
            // The other nodes may have settled and trimmed this segment.
            *lost = Some(lost.map_or(at, |lost| lost.max(at)));
            *doomed = Position((segment(at).0 + 1) * self.config.segment_bytes).max(*doomed);
            self.group.log.settled.plan_now();
        }
    }

    /// Begins a visit if records are missing.
    pub(super) fn pull(&mut self) {
        if let Some(deadline) = self.plan.pull.visit.as_ref().map(|visit| visit.deadline) {
            if self.has_come(deadline) {
                self.plan.pull.timeouts = DOUBLINGS_MAX.min(self.plan.pull.timeouts + 1);
                self.end_visit();
            }
            return;
        }
        let settled = &self.group.log.settled;
        let has_loss = settled.may_lack || !settled.manifest.unreadable.is_empty();
        if !(has_loss || self.plan.pull.lost_entry.is_some()) {
            return;
        }
        if self.is_running(Lane::Rewrite) {
            // In the disk's spare time, that job could put the repair off for hours.
            if !self.other_members().is_empty() {
                self.hurry(Lane::Rewrite);
            }
            return;
        }
        if !self.has_come(self.plan.pull.not_before) {
            return;
        }
        // Until the journal is applied, records that were deleted look like missing ones.
        let is_ready = self.group.is_current() && self.allowed >= Allowed::Settling;
        if !is_ready && self.group.snapshot().is_none() {
            if has_loss {
                self.group.log.settled.plan_by(self.now.time + NEXT_TRY);
            }
            return;
        }
        let has_others = !self.other_members().is_empty();
        let has_asked_all = std::mem::take(&mut self.plan.pull.has_asked_all);
        let mut wanted = self.find_missing(has_others);
        // The others may lack just those batches of a damaged block that are intact here.
        if (!has_others || has_asked_all)
            && let wrecks @ [_, ..] = &self.new_wrecks(&wanted)[..]
        {
            self.store(Vec::new(), Vec::new(), wrecks, false);
        } else if has_others {
            wanted.extend(self.bypass_lost_entry());
            self.visit(wanted, None);
        }
    }

    /// Begins to ask a member for these records.
    pub(super) fn visit(&mut self, mut wanted: Vec<Wanted>, refetches: Option<DenseId>) {
        let mut members = self.other_members();
        // The members in a snapshot may all have been replaced since.
        members.splice(..0, self.group.snapshot_sender());
        if !wanted.is_empty() {
            wanted.sort_by_cached_key(|(key, it)| (class_of(self.catalog, *key), *key, it.start));
            self.plan.pull.visit = Some(Visit {
                member: members[self.plan.pull.in_vain % members.len()],
                wanted: wanted.into(),
                number: 0,
                deadline: self.now.time,
                parcels: Vec::new(),
                bytes: 0,
                spares: Vec::new(),
                spare_bytes: 0,
                refetches,
            });
            self.ask();
        }
    }

    /// Lists what is missing, and tells the log when that begins and ends.
    fn find_missing(&mut self, has_others: bool) -> Vec<Wanted> {
        let partitions = self.partitions();
        let mut wanted = Vec::new();
        for partition in partitions.iter().filter(|it| !self.catalog.was_deleted(it.key)) {
            let missing = self.group.log.settled.missing(partition);
            wanted.extend(missing.into_iter().map(|offsets| (partition.key, offsets)));
        }
        let settled = &mut self.group.log.settled;
        (settled.may_lack, settled.metrics.missing) = (!wanted.is_empty(), wanted.len() as u64);
        let Some((key, offsets)) = wanted.first() else {
            self.plan.dead.extend(std::mem::take(&mut settled.manifest.unreadable).into_keys());
            self.plan.pull.replacing.clear();
            if std::mem::take(&mut self.plan.pull.is_told) {
                self.log(LogLevel::Info, "no settled records are missing any more");
            }
            return wanted;
        };
        if !std::mem::replace(&mut self.plan.pull.is_told, true) {
            let (level, then) = match (self.group.is_filling(), has_others) {
                (true, _) => (LogLevel::Info, "They are fetched as a part of the snapshot"),
                (false, true) => (LogLevel::Error, "The other nodes are asked for them"),
                (false, false) => (
                    LogLevel::Error,
                    "Their consumers get KAFKA_STORAGE_ERROR; restore a backup, or delete the \
                     records up to there",
                ),
            };
            let (first, last) = (offsets.start, offsets.end.0 - 1);
            let line = format!(
                "settled records are missing, first offsets {first} to {last} of {}. {then}",
                named(self.catalog, *key)
            );
            self.log(level, &line);
        }
        wanted
    }

    /// Lets the partitions go of the journal up to a lost entry. Returns what they lack for that.
    fn bypass_lost_entry(&mut self) -> Vec<Wanted> {
        let lost = self.plan.pull.lost_entry.take().filter(|_| !self.group.is_filling());
        let Some(lost) = lost else { return Vec::new() };
        let (mut wanted, mut places) = (Vec::new(), Vec::new());
        for partition in self.group.log.partitions.iter() {
            if self.position(partition).is_some_and(|position| position <= lost) {
                self.plan.pull.lost_entry = Some(lost);
                let next = partition.index.landmark_behind(lost, partition.log_end());
                let (key, end) = (partition.key, next.offset.min(partition.high_watermark()));
                let missing = self.group.log.settled.unsettled(partition, end);
                wanted.extend(missing.into_iter().map(|offsets| (key, offsets)));
                places.extend((end == next.offset).then_some((key, next)));
            }
        }
        for (key, next) in places {
            if self.release(key, next, &[]) {
                // The next entry may be lost, too. A pause for each would add up to hours.
                self.plan.passes.not_before = self.now.time;
            }
        }
        wanted
    }

    fn ask(&mut self) {
        let Some(visit) = &mut self.plan.pull.visit else { return };
        let wanted = visit.wanted.iter().take(SETTLED_QUESTION_ITEMS_MAX).cloned();
        let question = SettledQuestion::Records(wanted.collect());
        // The time tells it from the questions of earlier visits.
        visit.number = self.now.time.0.max(visit.number + 1);
        visit.deadline = self.now.time + PATIENCE * (1 << self.plan.pull.timeouts);
        self.group.log.settled.plan_by(visit.deadline);
        if !self.peers.ask_settled(visit.member, self.group.log.id, visit.number, question) {
            self.end_visit();
        }
    }

    pub(super) fn on_records(&mut self, from: NodeId, number: u64, answer: SettledAnswer) {
        let awaited = self.plan.pull.visit.take_if(|it| (it.member, it.number) == (from, number));
        let Some(mut visit) = awaited else { return };
        if self.now.time.since(Time(number)) < PATIENCE / 2 {
            self.plan.pull.timeouts = 0;
        }
        let mut goes_on = false;
        if let SettledAnswer::Records { parcels, done, next } = answer {
            goes_on = parcels.into_iter().all(|parcel| self.take_parcel(&mut visit, parcel));
            visit.wanted.drain(..visit.wanted.len().min(done as usize));
            if let Some((_, offsets)) = visit.wanted.front_mut() {
                offsets.start = offsets.start.max(next);
            }
        }
        goes_on &= visit.bytes < self.config.memory.settled_gather / self.group_count
            && !visit.wanted.is_empty();
        self.plan.pull.visit = Some(visit);
        if goes_on { self.ask() } else { self.end_visit() }
    }

    /// Keeps a parcel, unless it could bring a deleted or aborted value back. Returns false if it
    /// shows that more is missing than the visit asks for.
    fn take_parcel(&mut self, visit: &mut Visit, mut parcel: Parcel) -> bool {
        let forgotten = self.forgotten(parcel.key).end;
        let (key, settled) = (parcel.key, &mut self.group.log.settled);
        if parcel.has_spares() {
            // They have a limit of their own, so that useless ones keep no records from coming.
            let has_room = visit.spare_bytes < self.config.memory.settled_gather / self.group_count;
            if has_room && visit.refetches.is_none() {
                visit.spare_bytes += parcel.batches.len() + size_of::<Parcel>();
                visit.spares.push(parcel);
            }
            return true;
        }
        if parcel.is_packed() {
            settled.packed.hear_of(key, parcel.offsets.end);
            return true;
        }
        let own = settled.manifest.cleaned(key).cloned().unwrap_or_default();
        let replacing = self.plan.pull.replacing.get(&key).copied().unwrap_or_default();
        let dropped = own.dropped.max(replacing).max(forgotten);
        if parcel.offsets.start < dropped && parcel.purged < dropped {
            return true;
        }
        if parcel.offsets.start < forgotten {
            // The new file must say that it is compacted, even if the member still has the markers.
            parcel.dropped = parcel.dropped.max(forgotten);
        }
        if parcel.dropped > own.purged().max(replacing) {
            // The member has dropped tombstones of values that this node may still have.
            self.plan.pull.replacing.insert(key, parcel.dropped);
            let mut stale = settled.manifest.blocks_from(key, Offset(0)).to_vec();
            stale.retain(|block| block.first < parcel.dropped);
            for block in &stale {
                settled.may_lack |= settled.manifest.set_flaw(key, block, Flaw::Stale);
            }
            let mut gathered = visit.parcels.iter().rev().take_while(|it| it.key == key);
            if !stale.is_empty() || gathered.any(|it| it.purged < parcel.dropped) {
                visit.parcels.retain(|it| it.key != key);
                return false;
            }
        }
        visit.bytes += parcel.batches.len() + size_of::<Parcel>();
        visit.parcels.push(parcel);
        true
    }

    fn end_visit(&mut self) {
        let Some(visit) = self.plan.pull.visit.take() else { return };
        let Visit { parcels, spares, wanted, refetches, .. } = visit;
        // A part of a file would take the disk's reserve, and free nothing.
        if refetches.is_some_and(|file| !wanted.is_empty() || !self.refetch_pays(file, &parcels)) {
            return self.group.log.settled.plan_now();
        }
        let wrecks = self.wrecks_for(&spares);
        self.store(parcels, spares, &wrecks, refetches.is_some());
    }

    /// Begins to write a file with these parcels, and with what can be saved of damaged blocks.
    fn store(
        &mut self,
        mut parcels: Vec<Parcel>,
        spares: Vec<Parcel>,
        wrecks: &[(PartitionKey, Block)],
        frees_space: bool,
    ) {
        let wrecks = self.add_wrecks(&mut parcels, wrecks);
        let Some(first) = parcels.first().filter(|_| !self.group.following.is_closed()) else {
            return self.on_vain_visit();
        };
        let class = class_of(self.catalog, first.key);
        let by_partition = parcels.chunk_by(|a, b| a.key == b.key);
        let cleaned = by_partition.filter_map(|parcels| self.cleaned_with(parcels)).collect();
        let output = NewFile { file: self.group.log.settled.manifest.next_file(), class };
        let mut store = Store::new(output, parcels, cleaned);
        store.frees_space = frees_space;
        (store.wrecks, store.spares) = (wrecks, spares);
        self.plan.pull.storing = Some(store.frees_space);
        self.run(Task::Store(store), true);
    }

    /// A visit has brought no records, so the next one goes to another member.
    pub(super) fn on_vain_visit(&mut self) {
        let members = self.other_members().len();
        let pull = &mut self.plan.pull;
        pull.in_vain += 1;
        pull.has_asked_all = pull.in_vain.is_multiple_of(members + 1);
        pull.not_before = self.now.time + if pull.has_asked_all { PAUSE } else { NEXT_TRY };
        // Other rewrites can use the pause.
        self.group.log.settled.plan_now();
    }

    /// The disk may have room again, so a pull doesn't wait for its whole backoff.
    pub(crate) fn on_room(&mut self) {
        self.plan.pull.not_before = self.plan.pull.not_before.min(self.now.time + PAUSE);
    }

    /// The parcels of a visit are on disk, or have met this failure.
    pub(super) fn on_stored(&mut self, failure: Option<&IoFailure>) {
        let (now, pull) = (self.now.time, &mut self.plan.pull);
        match (pull.storing.take() == Some(true), failure) {
            (true, None) => self.plan.refetch.on_stored(),
            (true, Some(_)) => {}
            (false, None) => (pull.backoff, self.group.log.space.refused) = Default::default(),
            (false, Some(IoFailure::NoSpace)) if self.group.is_filling() => {
                self.group.log.space.refused = Some(now);
                pull.not_before = now + pull.backoff.lengthen();
            }
            (false, Some(_)) => (pull.not_before, pull.salvaged) = (now + PAUSE, BTreeSet::new()),
        }
    }

    /// The state of a partition's compaction once it has these parcels.
    fn cleaned_with(&self, parcels: &[Parcel]) -> Option<(PartitionKey, Cleaned)> {
        let key = parcels[0].key;
        let own = self.group.log.settled.manifest.cleaned(key);
        let mut cleaned = own.cloned().unwrap_or_default();
        for Parcel { offsets, purged, dropped, .. } in parcels {
            // Stale blocks behind this parcel must be noticed again after a restart.
            let sure = cleaned.purged().max(offsets.end);
            cleaned.dropped = cleaned.dropped.max(sure.min(*dropped));
            if offsets.start < cleaned.until() {
                cleaned.rounds = vec![(cleaned.until().min(*purged), self.now.wallclock)];
                // The member may have kept tombstones that were gone here.
                cleaned.tombstone = Some(Offset(0));
            }
        }
        (own.is_some() || cleaned != Cleaned::default()).then_some((key, cleaned))
    }
}
