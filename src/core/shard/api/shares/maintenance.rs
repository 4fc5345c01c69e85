//! The background maintenance of queues: it expires locks, and deletes queues that nobody needs any
//! more. A *sweep* compares all queues of a Raft group with the catalog, in time slices.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::Sharing;
use super::opened::Opened;
use super::spot::{Spot, Start};
use crate::queues::QueueId;
use crate::shard::boundary::log_limiter::LogLimiter;
use hutong_protocol::limits::SLICE_ITEMS;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, TopicId};
use hutong_protocol::model::time::Time;

/// How often all queues are compared with the catalog and their partitions.
const SWEEP_MS: u32 = 10_000;

/// How many new queues may be begun in one time slice of the periodic check of queues against the
/// catalog.
const BEGINNINGS_MAX: usize = 2_000;

/// The shortest time between two log lines about queues that are stuck.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// The point at which an unfinished check of a Raft group's queues against the catalog resumes.
#[derive(Clone, Copy, Debug)]
struct SweepCursor {
    /// The next queue to check. `None` once all are checked.
    queue: Option<QueueId>,
    /// The index of the Raft group's next partition in which queues may be begun.
    slot: usize,
}

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    pub next_sweep: Time,
    sweeps: BTreeMap<RaftGroupId, SweepCursor>,
    /// The catalog's version at the last check.
    version: u64,
    /// The Raft groups that wait for the disk, to read records for dead letters.
    pub reading: BTreeSet<RaftGroupId>,
    /// The queue whose dead letters were written last.
    pub last_written: Option<QueueId>,
    /// The new partitions for dead letters that were proposed since the last periodic check of the
    /// queues, by topic and Raft group.
    pub proposed: BTreeSet<(TopicId, RaftGroupId)>,
    warnings: LogLimiter,
}

impl Sharing<'_> {
    /// Does the maintenance of queues that is due. Returns whether there is more for the next turn.
    pub(super) fn keep_up(&mut self) -> bool {
        let maintenance = &mut self.state.maintenance;
        let has_changed = std::mem::replace(&mut maintenance.version, self.catalog.version)
            != maintenance.version;
        let sweeps = maintenance.next_sweep <= self.now.time;
        if sweeps {
            maintenance.next_sweep = self.now.time.after_ms(SWEEP_MS);
            maintenance.proposed.clear();
            self.state.survey.on_sweep(self.now.time);
            // The cache of decoded batches is emptied, since compaction may have removed some of
            // their records.
            self.state.opened = Opened::default();
            self.state.subscribing.retain(|_, again| *again > self.now.time);
            self.state.sessions.retain_held(|id| Spot::of_stored_queue(self.catalog, id).is_some());
        }
        let mut has_more = false;
        for at in 0..self.state.led.len() {
            let raft_group = self.state.led[at];
            let now = self.now.time;
            let Some(leader) = self.leader(raft_group) else { continue };
            leader.members.expire(now);
            if sweeps || has_changed {
                leader.unblock();
            }
            if sweeps {
                let first = QueueId { partition: PartitionKey(0), subscription: 0 };
                let cursor = SweepCursor { queue: Some(first), slot: 0 };
                self.state.maintenance.sweeps.insert(raft_group, cursor);
            }
            if let Some(SweepCursor { queue, slot }) =
                self.state.maintenance.sweeps.remove(&raft_group)
            {
                has_more |= self.sweep(raft_group, queue, slot);
            }
            self.expire_locks(raft_group);
            has_more |= self.write_letters(raft_group);
        }
        if has_changed {
            // The catalog has changed, so run the waiting requests again: a subscription may have
            // begun, a pause may have ended, or a topic may be gone.
            self.callers().into_iter().for_each(|caller| self.run(caller));
        }
        has_more
    }

    /// Begins a queue at an offset. Returns false if its Raft group has too many queues.
    pub(super) fn begin(&mut self, spot: &Spot<'_>, offset: i64) -> bool {
        let log = &mut self.groups.get_mut(spot.place.group).expect("it has a start").log;
        let leader = log.leaders.queues.leader.as_mut().expect("it has a start");
        let levels = spot.topic.config.priorities;
        if leader.begin(&log.stores.queues, spot.id, spot.number(), levels, offset) {
            let first = log.partitions.by_key(spot.place.key).map(|own| own.log_start().0);
            let skipped = first.map_or(0, |first| offset - first);
            if spot.drops_skipped && spot.altered().is_none() && skipped > 0 {
                self.warn(
                    spot,
                    &format!(
                        "skips {skipped} records as its share.auto.offset.reset says, and \
                     hutong.retention.queues=follow deletes them: with earliest, a group gets all"
                    ),
                );
            }
            self.expect_letters(spot);
            return true;
        }
        self.warn(
            spot,
            &format!(
                "gets no records, because Raft group {} has no room for more queues: delete share \
             groups that aren't used",
                spot.place.group
            ),
        );
        false
    }

    fn expire_locks(&mut self, raft_group: RaftGroupId) {
        let now = self.now;
        while let Some(leader) = self.leader(raft_group)
            && let Some((_, id)) = leader.next_expiry().filter(|(at, _)| *at <= now.time)
        {
            match Spot::of_stored_queue(self.catalog, id) {
                Some(spot) => {
                    spot.unlock(self.groups, now, |live, env| live.expire(env));
                    self.state.lines.wake(spot.named(), spot.group);
                }
                // The catalog lacks the queue's subscription. The queue has had locks, so the
                // catalog once had it. So the subscription has ended or the partition has left, and
                // the queue is deleted.
                None => self.leader(raft_group).expect("it was just seen").delete(id),
            }
        }
    }

    /// Does one time slice of checking a Raft group's queues against the catalog: deletes the
    /// queues whose subscriptions have ended, and has the others sampled. Returns whether work
    /// remains.
    fn sweep(&mut self, raft_group: RaftGroupId, queue: Option<QueueId>, slot: usize) -> bool {
        let log = &self.groups.get(raft_group).expect("it has a leader").log;
        if log.refuses_records(0) {
            return false;
        }
        let ids = queue.into_iter().flat_map(|first| log.stores.queues.ids_from(first));
        let ids = Vec::from_iter(ids.take(SLICE_ITEMS + 1));
        let slots = log.partitions.slot_count();
        let next = SweepCursor {
            queue: ids.get(SLICE_ITEMS).copied(),
            slot: slots.min(slot + SLICE_ITEMS),
        };
        for id in ids.into_iter().take(SLICE_ITEMS) {
            let Some(spot) = Spot::of_stored_queue(self.catalog, id) else {
                // This node's catalog may be behind the journal, so a queue is only deleted if the
                // catalog is known to have had it.
                let is_known = self.catalog.was_deleted(id.partition)
                    || self.catalog.stored_partition(id.partition).is_some();
                if is_known && id.subscription <= self.catalog.version {
                    self.leader(raft_group).expect("it has a leader").delete(id);
                }
                continue;
            };
            if self.catalog.trash().get(&spot.topic.id).is_none() {
                self.expect_letters(&spot);
                self.state.survey.add(id);
            }
        }
        self.begin_unasked(raft_group, slot.min(slots)..next.slot);
        let has_more = next.queue.is_some() || next.slot != slots;
        if has_more {
            self.state.maintenance.sweeps.insert(raft_group, next);
        }
        has_more
    }

    /// Begins the queues whose start doesn't depend on the time of their first fetch, so that the
    /// metrics count their records before any consumer comes. This only fills half of the room,
    /// and leaves the rest to queues that consumers ask for.
    fn begin_unasked(&mut self, raft_group: RaftGroupId, slots: Range<usize>) {
        let catalog = self.catalog;
        let log = &self.groups.get(raft_group).expect("it has a leader").log;
        let partitions = log
            .partitions
            .within(slots)
            .filter_map(|partition| catalog.live_partition(partition.key));
        // No queue is begun in a mirrored topic, because the mirror would mistake it for the work
        // of consumers.
        let spots =
            partitions.filter(|(topic, _)| !topic.config.is_mirror).flat_map(|(topic, number)| {
                let readers = catalog.share_groups().readers(topic.id);
                readers.filter_map(move |(group, _)| Spot::find(catalog, group, (topic.id, number)))
            });
        let fixed = spots.filter(Spot::has_fixed_start);
        let starts = fixed.filter_map(|spot| match spot.start(log, self.now)? {
            Start::At(offset) => Some((spot, offset)),
            _ => None,
        });
        let room = (log.queue_bounds().queues / 2).saturating_sub(log.stores.queues.iter().len());
        for (spot, offset) in Vec::from_iter(starts.take(room.min(BEGINNINGS_MAX))) {
            self.begin(&spot, offset);
            self.state.survey.add(spot.id);
        }
    }

    /// Logs why a queue is stuck.
    pub(super) fn warn(&mut self, spot: &Spot<'_>, what: &str) {
        if self.state.maintenance.warnings.allows(self.now.time, WARNING_PAUSE) {
            self.outputs.push_back(spot.warning(what));
        }
    }
}
