//! The queues of a Raft group that this shard leads, and the journal records about them.
//!
//! A journal record that a client waits for is appended at once. Others, such as those that note a
//! delivery, go with the next urgent one, or after `LAZY_MS`. So a fetch alone causes no flush.

use std::collections::{BTreeMap, BTreeSet};

use super::letters::Letters;
use super::live::{Env, Live, Owner};
use super::members::Members;
use super::record::{QueueId, QueueRecord};
use super::store::{Queue, QueueStore};
use crate::replicated::{Batch, Caller, FollowUp, Outbox};
use hutong_protocol::limits::{ENTRY_BYTES_TARGET, QueueBounds};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::Time;

/// How long a change of a queue may stay out of the journal if no client waits for it. A crash
/// loses the delivery counts of this time.
const LAZY_MS: u32 = 100;

/// How long a new leader reserves records for the consumers that held them under the previous
/// leader. If the lock duration is shorter, that applies instead.
const HOLD_MS: u32 = 5_000;

/// Once this many bytes of queue changes aren't applied yet, the leader delivers no more records
/// and writes no dead letters.
const UNAPPLIED_BYTES_MAX: usize = 8 * ENTRY_BYTES_TARGET;

/// The bytes that a batch of dead letters adds to a journal entry's directory.
const RUN_BYTES: usize = 40;

/// The state of all queues at a Raft group's leader. It lives for one term.
#[derive(Debug)]
pub struct QueueLeader {
    /// The members of the share groups that this Raft group coordinates.
    pub members: Members,
    pub bounds: QueueBounds,
    /// How many records of all queues wait for others with their keys.
    pub parked: u64,
    queues: BTreeMap<QueueId, Live>,
    /// The changes that wait for the journal. `Outbox::own` has the dead letters of the batches
    /// that weren't taken yet, by batch number.
    outbox: Outbox<(), (), BTreeMap<u64, Vec<Letters>>>,
    /// When the waiting changes must be appended to the journal.
    append_at: Time,
    /// When the locks of each queue are next searched for expired ones.
    expiries: BTreeSet<(Time, QueueId)>,
    /// The queues that have dead letters to write.
    dying: BTreeSet<QueueId>,
    /// The queues whose dead letters can't be written now.
    blocked: BTreeSet<QueueId>,
    /// The partitions that have recently moved here from other Raft groups, with their times of
    /// arrival.
    arrived: BTreeMap<PartitionKey, Time>,
}

impl QueueLeader {
    /// A leader that begins with the committed state of the queues.
    pub(crate) fn recover(
        store: &QueueStore,
        members: Members,
        bounds: QueueBounds,
    ) -> QueueLeader {
        QueueLeader {
            members,
            bounds,
            parked: 0,
            queues: BTreeMap::new(),
            outbox: Outbox::new(BTreeMap::new()),
            append_at: Time::NEVER,
            expiries: BTreeSet::new(),
            dying: store.iter().filter(|(_, queue)| queue.has_dying()).map(|(id, _)| id).collect(),
            blocked: BTreeSet::new(),
            arrived: BTreeMap::new(),
        }
    }

    /// Takes over the queues of a partition that has moved here. Locked records stay reserved for
    /// their consumers for `HOLD_MS`, as after a change of leader.
    pub(crate) fn on_arrived(&mut self, store: &QueueStore, partition: PartitionKey, now: Time) {
        self.arrived.retain(|_, at| now < at.after_ms(HOLD_MS));
        self.arrived.insert(partition, now);
        let ids = store.ids_of(partition);
        self.dying.extend(ids.filter(|id| store.get(*id).is_some_and(Queue::has_dying)));
    }

    /// The working state of a queue, if this leader has used the queue in this term.
    pub fn live(&self, id: QueueId) -> Option<&Live> {
        self.queues.get(&id)
    }

    /// Notes the offset before which retention would delete a partition's records, if it didn't
    /// wait for queues to finish them.
    pub(crate) fn note_expired(&mut self, partition: PartitionKey, until: i64) {
        let id = |subscription| QueueId { partition, subscription };
        for (_, live) in self.queues.range_mut(id(0)..=id(u64::MAX)) {
            live.expired_until = until;
        }
    }

    /// Builds the leader's working state of a queue from its committed state, at its first use in
    /// this term.
    pub(crate) fn load(&self, id: QueueId, stored: &Queue, env: &Env<'_>) -> Live {
        let since = self.arrived.get(&id.partition).copied().unwrap_or(self.members.since.time);
        let led_ms = env.now.time.since(since).as_millis() as i64;
        let hold_ms = i64::from(HOLD_MS.min(env.rules.lock_ms));
        let mut live = Live::of(stored, Some(env.now.wallclock.0 - led_ms + hold_ms));
        live.follow(env);
        live
    }

    /// The share sessions that hold locks. A session may appear several times.
    pub(crate) fn owners(&self) -> impl Iterator<Item = Owner> {
        self.expiries
            .iter()
            .flat_map(|(_, id)| self.queues[id].locks.iter().map(|(_, lock)| lock.owner))
    }

    /// The catalog version that last began or reset a queue (see [`QueueRecord::Begin`]). `None` if
    /// the queue hasn't begun.
    pub(crate) fn number(&self, store: &QueueStore, id: QueueId) -> Option<u64> {
        self.live(id).map(|live| live.number).or_else(|| Some(store.get(id)?.number))
    }

    /// Begins a queue at an offset, or resets it to that offset. Returns false if the Raft group
    /// has too many queues.
    pub(crate) fn begin(
        &mut self,
        store: &QueueStore,
        id: QueueId,
        number: u64,
        levels: u8,
        offset: i64,
    ) -> bool {
        let record = QueueRecord::Begin { id, number, levels, offset };
        self.replace(store, id, &Queue::new(number, levels, offset), |out| record.encode(out))
    }

    /// Replaces a queue by one that a mirror has sent. Returns false if the Raft group has no room
    /// for it.
    pub(crate) fn import(&mut self, store: &QueueStore, id: QueueId, queue: &Queue) -> bool {
        let all = store.places();
        let old = store.places_of(id);
        let new = queue.places();
        // The Raft group's limit on offset ranges and delayed ranges only has to hold without this
        // queue. So the last queue that is imported may exceed it, as a delivery may.
        let fits = |all, old, new| new <= old || all - old < self.bounds.places;
        fits(all.ranges, old.ranges, new.ranges)
            && fits(all.delayed_ranges, old.delayed_ranges, new.delayed_ranges)
            && self.replace(store, id, queue, |out| queue.encode(id, out))
    }

    fn replace(
        &mut self,
        store: &QueueStore,
        id: QueueId,
        queue: &Queue,
        record: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let count = store.iter().len().max(self.queues.len());
        if count >= self.bounds.queues && self.number(store, id).is_none() {
            return false;
        }
        self.forget(id);
        let batch = self.outbox.batch();
        record(&mut batch.records);
        let mut live = Live::of(queue, None);
        live.begun_in = batch.number;
        self.append_at = Time(0);
        self.queues.insert(id, live);
        if queue.has_dying() {
            self.dying.insert(id);
        }
        true
    }

    /// Deletes a queue whose subscription has ended.
    pub(crate) fn delete(&mut self, id: QueueId) {
        self.forget(id);
        QueueRecord::Drop(id).encode(&mut self.outbox.batch().records);
        self.append_at = Time(0);
    }

    fn forget(&mut self, id: QueueId) {
        if let Some(live) = self.queues.remove(&id) {
            self.parked -= live.parked();
            self.expiries.remove(&(live.next_expiry, id));
        }
        self.dying.remove(&id);
        self.blocked.remove(&id);
    }

    /// Whether the record that begins a queue isn't committed yet, and so may still be lost.
    pub(crate) fn is_beginning(&self, id: QueueId) -> bool {
        self.live(id).is_some_and(|live| !self.outbox.is_applied(live.begun_in))
    }

    /// Lets `work` change a queue, and puts all its changes into one journal record. Dead letters
    /// that it makes go into the same entry. Returns `None` if the queue hasn't begun.
    pub(crate) fn with<T>(
        &mut self,
        store: &QueueStore,
        id: QueueId,
        env: &Env<'_>,
        work: impl FnOnce(&mut Live) -> (T, Option<Letters>),
    ) -> Option<T> {
        let live = match self.queues.get_mut(&id) {
            Some(live) => live,
            None => {
                let live = self.load(id, store.get(id)?, env);
                self.queues.entry(id).or_insert(live)
            }
        };
        let expiry = live.next_expiry;
        let parked = live.parked();
        live.follow(env);
        let (result, letters) = work(live);
        self.parked = self.parked + live.parked() - parked;
        if live.next_expiry != expiry {
            self.expiries.remove(&(expiry, id));
            if live.next_expiry != Time::NEVER {
                self.expiries.insert((live.next_expiry, id));
            }
        }
        let edits = live.take_edits();
        if edits.is_empty() {
            return Some(result);
        }
        if live.levels.iter().any(|level| level.dying.count() > 0) && !self.blocked.contains(&id) {
            self.dying.insert(id);
        }
        let batch = self.outbox.batch();
        QueueRecord::Change(id, edits).encode(&mut batch.records);
        let is_urgent = letters.is_some() || batch.records.len() >= ENTRY_BYTES_TARGET;
        if let Some(letters) = letters {
            batch.partition_bytes += RUN_BYTES + letters.batch.len();
            let number = batch.number;
            self.outbox.own.entry(number).or_default().push(letters);
        }
        let wait_ms = if is_urgent { 0 } else { LAZY_MS };
        self.append_at = self.append_at.min(env.now.time.after_ms(wait_ms));
        Some(result)
    }

    /// Answers a caller once all journal records that were made so far are applied.
    pub(crate) fn confirm(&mut self, caller: Caller) {
        self.outbox.then(FollowUp::Answer(caller, ()));
        self.append_at = Time(0);
    }

    /// Notes that a batch has been applied. Returns the callers that have waited for it.
    pub(crate) fn applied(&mut self, batch: u64) -> impl Iterator<Item = Caller> + use<> {
        self.outbox.next_step(batch);
        self.outbox.take_answers().into_iter().map(|(caller, ())| caller)
    }

    /// Whether so many changes aren't applied yet that the leader should take acknowledgements, but
    /// deliver nothing.
    pub(crate) fn is_far_ahead(&self) -> bool {
        self.outbox.unapplied_bytes() >= UNAPPLIED_BYTES_MAX
    }

    /// When the leader's waiting changes must be appended to the journal.
    pub(crate) fn append_at(&self) -> Time {
        self.append_at
    }

    /// The next batch of changes to append to the journal, with its dead letters.
    pub(crate) fn take_batch(&mut self) -> Option<(Batch, Vec<Letters>)> {
        self.append_at = Time::NEVER;
        let batch = self.outbox.take_batch()?;
        let letters = self.outbox.own.remove(&batch.number).unwrap_or_default();
        Some((batch, letters))
    }

    /// When a lock may end next, and in which queue.
    pub(crate) fn next_expiry(&self) -> Option<(Time, QueueId)> {
        self.expiries.first().copied()
    }

    /// Takes a queue that has dead letters to write. Queues take turns, so it is the first one
    /// after `last`.
    pub(crate) fn take_dying(&mut self, last: Option<QueueId>) -> Option<QueueId> {
        let later = last.and_then(|last| self.dying.range(last..).find(|id| **id != last));
        let id = *later.or(self.dying.first())?;
        self.dying.take(&id)
    }

    /// Whether some queue has dead letters to write.
    pub(crate) fn has_dying(&self) -> bool {
        !self.dying.is_empty()
    }

    /// Gives a queue another turn to write its dead letters, if it still has any.
    pub(crate) fn try_again(&mut self, id: QueueId) {
        if self.live(id).is_some_and(|live| live.next_dying().is_some()) {
            self.dying.insert(id);
        }
    }

    /// Postpones a queue's dead letters until [`QueueLeader::unblock`] is called.
    pub(crate) fn block(&mut self, id: QueueId) {
        self.dying.remove(&id);
        // A queue without waiting dead letters isn't blocked, because its next ones must not be
        // delayed.
        if self.live(id).is_none_or(|live| live.next_dying().is_some()) {
            self.blocked.insert(id);
        }
    }

    /// Lets all queues whose dead letters were postponed try again.
    pub(crate) fn unblock(&mut self) {
        self.dying.append(&mut self.blocked);
    }
}
