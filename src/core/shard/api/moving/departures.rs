//! Chooses which moves run now, among those whose source this shard leads, and cleans up after
//! moves.

use std::collections::BTreeMap;

use super::departure::Departure;
use super::{Moves, Moving, is_led};
use crate::metadata::{Catalog, Move};
use crate::moves::{Fence, MoveRecord};
use crate::shard::boundary::output::LogLevel;
use crate::shard::log::Log;
use crate::shard::log::moves::sizes;
use hutong_protocol::kafka::move_fields::MoveProgress;
use hutong_protocol::limits::SLICE_ITEMS;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::moves::Obstacle;

/// How many partitions a group copies at a time. Each has one copied range in flight. A partition
/// takes space at both the source and the target until its move ends, so few are copied at once.
const COPIES_MAX: usize = 2;
/// How many moves a source group has in progress at most, including those that are blocked.
const DEPARTURES_MAX: usize = 32;

impl Moves {
    /// How far a move is. `log` is that of its source, which this shard leads.
    pub(crate) fn progress(&self, moving: &Move, log: &Log) -> Option<MoveProgress> {
        let partition = log.partitions.by_key(moving.from)?;
        let departure = self.departures.get(&moving.copy);
        let (bytes, bytes_left) = sizes(log, partition, departure.map(|departure| departure.end));
        let obstacle = departure.map_or(Some(Obstacle::Turn), |departure| departure.obstacle);
        Some(MoveProgress { bytes, bytes_left, obstacle })
    }
}

impl Moving<'_> {
    /// Lifts the fences whose move, or attempt at it, is over according to the catalog.
    pub(super) fn lift_fences(&mut self) {
        let logs = self.groups.iter_mut().map(|group| &mut group.log);
        for log in logs.filter(|log| log.has_closed(u64::MAX) && is_led(log)) {
            if log.has_unapplied_moves() {
                continue;
            }
            log.leaders.fencing = None;
            let fences = log.stores.moves.fences().iter();
            let lifted = fences.filter_map(|(key, fence)| lifted(self.catalog, *key, fence));
            let records = Vec::from_iter(lifted);
            if !records.is_empty() {
                log.record_moves(&records, None);
            }
        }
    }

    /// Drops the state that moves have stored for deleted partitions. If such a partition had a
    /// compaction deadline, has its records erased from the disk. Returns whether there is anything
    /// to clean up.
    pub(super) fn forget_deleted(&mut self) -> bool {
        let mut forgets = false;
        for log in self.groups.iter_mut().map(|group| &mut group.log).filter(|log| is_led(log)) {
            let keys = log.stores.moves.arrivals().keys().copied();
            let deleted = keys.filter(|key| self.catalog.was_deleted(*key));
            let deadlines = log.stores.moves.deadlines();
            let end = log.journal.append_position();
            let unerased = deadlines
                .iter()
                .filter(|(key, until)| until.is_none() && self.catalog.was_deleted(**key));
            let erased = unerased.map(|(key, _)| MoveRecord::Erase(*key, end));
            let records =
                Vec::from_iter(erased.chain(deleted.map(MoveRecord::Forgotten)).take(SLICE_ITEMS));
            forgets |= !records.is_empty();
            if !records.is_empty() && !log.has_unapplied_moves() && !log.refuses_records(0) {
                log.record_moves(&records, None);
            }
        }
        forgets
    }

    /// Drops the state of moves that are over, or whose source this shard no longer leads. Then
    /// begins further moves, up to the limits.
    pub(super) fn choose_departures(&mut self) {
        let mut counts: BTreeMap<RaftGroupId, (usize, usize)> = BTreeMap::new();
        for (copy, departure) in std::mem::take(&mut self.state.departures) {
            let is_leader = self.leads(&departure);
            if is_leader && self.catalog.move_to(copy).is_some() {
                let (all, copying) = counts.entry(departure.placement.group).or_default();
                *all += 1;
                *copying += usize::from(departure.is_copying());
                self.state.departures.insert(copy, departure);
            } else if is_leader {
                self.end_departure(copy, &departure);
            }
        }
        for moving in self.catalog.moves() {
            let Some(placement) = self.catalog.placement(moving.from) else { continue };
            let Some(log) = self.led(placement.group) else { continue };
            let (all, copying) = counts.entry(placement.group).or_default();
            let has_turn = *all < DEPARTURES_MAX && *copying < COPIES_MAX
                || log.stores.moves.fences().contains_key(&moving.from);
            if !has_turn || self.state.departures.contains_key(&moving.copy) {
                continue;
            }
            (*all, *copying) = (*all + 1, *copying + 1);
            let (topic, number) =
                self.catalog.stored_partition(moving.from).expect("it has a placement");
            let name = format!("partition {number} of topic {}", topic.name);
            let departure = Departure::new(name, placement, log.replica.term(), self.now.time);
            let name = &departure.name;
            let from = placement.group;
            let to = moving.target;
            self.log(
                LogLevel::Info,
                format!("{name} is moving from Raft group {from} to group {to}"),
            );
            self.state.departures.insert(moving.copy, departure);
        }
    }

    /// Whether this shard still leads a move's source group, in the term in which it began to send.
    pub(super) fn leads(&self, departure: &Departure) -> bool {
        self.led(departure.placement.group).is_some_and(|log| log.replica.term() == departure.term)
    }

    fn end_departure(&mut self, copy: PartitionKey, departure: &Departure) {
        let Departure { name, placement, .. } = departure;
        if let Some(arrived) = self.catalog.placement(copy) {
            let from = placement.group;
            let to = arrived.group;
            self.log(
                LogLevel::Info,
                format!("{name} has moved from Raft group {from} to group {to}"),
            );
        } else if let Some(why) = self.catalog.cancellation(placement.first_key) {
            self.log(LogLevel::Warn, format!("the move of {name} was cancelled, because {why}"));
        }
    }
}

/// The record that lifts a fence, if the catalog shows that the fence's attempt is over. An
/// outdated catalog never shows that too early, so the fence is safe with it.
fn lifted(catalog: &Catalog, key: PartitionKey, fence: &Fence) -> Option<MoveRecord> {
    if catalog.was_deleted(key) {
        return Some(MoveRecord::Unfenced { key, left_by: catalog.version });
    }
    let is_over = catalog.was_deleted(fence.copy)
        || catalog.move_to(fence.copy).is_some_and(|moving| moving.attempt > fence.attempt);
    is_over.then_some(MoveRecord::Unfenced { key, left_by: 0 })
}
