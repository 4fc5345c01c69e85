//! The catalog's part in moving a partition to another Raft group. `crate::moves` has the steps.
//!
//! A move gives the partition's *copy* a fresh key in the target group. Clients can't see that key
//! until the move finishes. Then the old key counts as deleted, and after a cancellation the new
//! one does. So all code that cleans up after deleted topics also cleans up after moves.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{Catalog, Topic};
use super::epochs::Terms;
use super::error::CatalogError;
use super::layout::Layout;
use super::move_target::MoveTarget;
use super::placement::PartitionPlacement;
use hutong_protocol::limits::{MOVES_MAX, PARTITIONS_MAX};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, read_list};
use hutong_protocol::model::ids::{FirstKey, PartitionKey, RaftGroupId, TopicId};
use hutong_protocol::model::moves::{Cancellation, Stay};
use hutong_protocol::model::position::{LogIndex, Term};

/// A move that has begun, and is neither finished nor cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition's key in the source group.
    pub from: PartitionKey,
    /// The key of the copy.
    pub copy: PartitionKey,
    pub target: RaftGroupId,
    /// The number of the present attempt to fence the source and hand over, from 1. Only that
    /// attempt can finish the move.
    pub attempt: u32,
    /// Whether the partition is pinned once the move has finished.
    pub pins: bool,
}

/// The terms and the log index that a source group's leader sends with its command to finish a
/// move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The source group's term. The partition's next leader epoch must be above the epoch of this
    /// term.
    pub source_term: Term,
    /// The term in which the target group has adopted the copy.
    pub target_term: Term,
    /// The index of an entry in the target group's log, at or after its adoption of the copy.
    pub arrived: LogIndex,
}

/// A command about a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveChange {
    /// Begins a move, in place of the partition's unfinished one. If the partition is in the target
    /// group already, it only ends the unfinished move. `pins` says whether the partition is pinned
    /// once it is in the target group.
    Begin { id: TopicId, partition: i32, target: MoveTarget, pins: bool },
    /// Makes the copy the partition.
    Finish { copy: PartitionKey, attempt: u32, handover: Handover },
    /// Abandons an attempt, so that the source may lift its fence. The copy stays.
    Reopen { copy: PartitionKey, attempt: u32 },
    /// Deletes the copy.
    Cancel { copy: PartitionKey, why: Cancellation },
}

/// The key that a command has added, and the one that it has deleted.
type ChangedKeys = (Option<PartitionKey>, Option<PartitionKey>);

/// All that the catalog knows of moves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Moves {
    /// The unfinished moves by the keys of their copies, so the oldest is first.
    unfinished: BTreeMap<PartitionKey, Move>,
    /// The key of each moving partition's copy.
    copies: BTreeMap<PartitionKey, PartitionKey>,
    /// The present key of each partition that has moved.
    present_keys: BTreeMap<FirstKey, PartitionKey>,
    /// Why the last move of a partition was cancelled, for up to `MOVES_MAX` partitions.
    cancelled: BTreeMap<FirstKey, Cancellation>,
    /// The *pinned* partitions. They were placed by hand, so no plan moves them.
    pinned: BTreeSet<FirstKey>,
}

impl Catalog {
    /// The unfinished moves, oldest first.
    pub fn moves(&self) -> impl ExactSizeIterator<Item = &Move> {
        self.moves.unfinished.values()
    }

    /// The unfinished move of the partition with this key.
    pub fn move_from(&self, key: PartitionKey) -> Option<&Move> {
        self.move_to(*self.moves.copies.get(&key)?)
    }

    /// The unfinished move whose copy has this key.
    pub fn move_to(&self, copy: PartitionKey) -> Option<&Move> {
        self.moves.unfinished.get(&copy)
    }

    /// Why a partition's last move was cancelled, if it was.
    pub fn cancellation(&self, key: FirstKey) -> Option<Cancellation> {
        self.moves.cancelled.get(&key).copied()
    }

    /// The partitions whose last move was cancelled, each with the reason.
    pub(crate) fn cancellations(&self) -> impl Iterator<Item = (FirstKey, Cancellation)> {
        self.moves.cancelled.iter().map(|(key, why)| (*key, *why))
    }

    /// Why the balancer's plans must not move a partition, or `None` if they may.
    pub(crate) fn stay_of(&self, topic: &Topic, placement: &PartitionPlacement) -> Option<Stay> {
        let is_pinned = match self.move_from(placement.key) {
            Some(moving) => moving.pins,
            None => self.moves.pinned.contains(&placement.first_key),
        };
        match topic.config.takes_letters {
            true => Some(Stay::Letters),
            false => is_pinned.then_some(Stay::Pinned),
        }
    }

    /// The groups that have a pinned partition, or are about to get one.
    pub fn pinned_groups(&self) -> BTreeSet<RaftGroupId> {
        let placed =
            self.moves.pinned.iter().filter_map(|key| self.placement(self.present_key(*key)));
        let staying = placed.filter(|placement| self.move_from(placement.key).is_none());
        let coming = self.moves().filter(|moving| moving.pins).map(|moving| moving.target);
        staying.map(|placement| placement.group).chain(coming).collect()
    }

    pub(super) fn pin(&mut self, key: FirstKey, pins: bool) {
        match pins {
            true => self.moves.pinned.insert(key),
            false => self.moves.pinned.remove(&key),
        };
    }

    /// The group in which a partition is once its unfinished move has finished.
    pub(crate) fn destination(&self, placement: &PartitionPlacement) -> RaftGroupId {
        self.move_from(placement.key).map_or(placement.group, |moving| moving.target)
    }

    /// Checks that the layout `next` abandons no group to which a partition is moving.
    ///
    /// # Errors
    /// A message that tells the operator what to do.
    pub(crate) fn check_targets_stay(&self, next: &Layout) -> Result<(), String> {
        let stranded = self.moves().find(|moving| next.is_given_up(moving.target));
        let Some(Move { from, target, .. }) = stranded else { return Ok(()) };
        let name = &self.stored_partition(*from).expect("a move has a partition").0.name;
        Err(format!(
            "topic {name} is moving to Raft group {target}, of whose nodes too few can be reached: \
             that is no majority. The topic still has its records, so run \
             'hutong topic move {name} --cancel', and try again"
        ))
    }

    /// The key that a partition has now.
    pub fn present_key(&self, key: FirstKey) -> PartitionKey {
        self.moves.present_keys.get(&key).copied().unwrap_or(PartitionKey(key.0))
    }

    /// Cancels all moves, and clears the log index at which each moved partition arrived. This
    /// bypasses the commands, which is only allowed on a node that starts a new cluster from
    /// existing data.
    pub fn abandon_moves(&mut self) {
        for copy in Vec::from_iter(self.moves.unfinished.keys().copied()) {
            self.cancel(copy, Cancellation::Restored);
        }
        for key in Vec::from_iter(self.moves.present_keys.values().copied()) {
            let placement = self.placement(key).expect("a present key has a partition");
            self.replace(key, PartitionPlacement { arrived: LogIndex(0), ..placement });
        }
    }

    pub(super) fn check_move(&self, change: &MoveChange) -> Result<(), CatalogError> {
        let is_current = match *change {
            MoveChange::Begin { ref id, partition, ref target, .. } => {
                let (topic, placement) = self.movable(id, partition)?;
                return self.resolve(topic, &placement, target).map(drop);
            }
            MoveChange::Finish { copy, attempt, .. } | MoveChange::Reopen { copy, attempt } => {
                self.move_to(copy).is_some_and(|moving| moving.attempt == attempt)
            }
            MoveChange::Cancel { copy, .. } => self.move_to(copy).is_some(),
        };
        if is_current { Ok(()) } else { Err(CatalogError::NoSuchMove) }
    }

    /// Carries out a command that `check_move` has accepted.
    pub(super) fn change_move(&mut self, change: &MoveChange) -> Result<ChangedKeys, CatalogError> {
        Ok(match *change {
            MoveChange::Begin { ref id, partition, ref target, pins } => {
                return self.begin_move(id, partition, target, pins);
            }
            MoveChange::Finish { copy, handover, .. } => (None, self.finish(copy, handover)),
            MoveChange::Reopen { copy, .. } => {
                let moving = self.moves.unfinished.get_mut(&copy).expect("it was checked");
                moving.attempt = moving.attempt.saturating_add(1);
                (None, None)
            }
            MoveChange::Cancel { copy, why } => (None, self.cancel(copy, why)),
        })
    }

    /// Looks up a partition, and checks that the cluster's limits allow a new move for it.
    fn movable(
        &self,
        id: &TopicId,
        partition: i32,
    ) -> Result<(&Topic, PartitionPlacement), CatalogError> {
        let topic = self.topic_by_id(id).ok_or(CatalogError::UnknownTopic(*id))?;
        let placement = usize::try_from(partition).ok().and_then(|at| topic.partitions.get(at));
        let refusal = match placement {
            None => format!("Topic {} has no partition {partition}.", topic.name),
            Some(at) if self.moves().len() >= MOVES_MAX && self.move_from(at.key).is_none() => {
                format!("{MOVES_MAX} partitions are moving already: wait until some have arrived.")
            }
            Some(_) if self.next_key == u32::MAX => {
                "The cluster has used up its four billion partition keys.".to_owned()
            }
            Some(placement) => return Ok((topic, *placement)),
        };
        Err(CatalogError::InvalidMove(refusal))
    }

    fn begin_move(
        &mut self,
        id: &TopicId,
        partition: i32,
        asked: &MoveTarget,
        pins: bool,
    ) -> Result<ChangedKeys, CatalogError> {
        let (topic, placement) = self.movable(id, partition)?;
        let (target, layout) = self.resolve(topic, &placement, asked)?;
        if let Some(layout) = layout {
            self.set_layout(layout);
        }
        let mut added = None;
        let mut deleted = None;
        if self.destination(&placement) != target {
            deleted = self.move_from(placement.key).map(|replaced| replaced.copy);
            deleted.and_then(|copy| self.drop_copy(copy));
            if placement.group != target {
                let copy = PartitionKey(self.next_key);
                self.next_key += 1;
                self.insert_move(Move { from: placement.key, copy, target, attempt: 1, pins });
                added = Some(copy);
            }
        }
        let copy = self.moves.copies.get(&placement.key);
        match copy.and_then(|copy| self.moves.unfinished.get_mut(copy)) {
            Some(moving) => moving.pins = pins,
            None => self.pin(placement.first_key, pins),
        }
        let key = self.move_from(placement.key).map_or(placement.key, |moving| moving.copy);
        match asked.assignment() {
            Some(assignment) => _ = self.assignments.insert(key, assignment.clone()),
            None if !pins => _ = self.assignments.remove(&key),
            None => {}
        }
        self.moves.cancelled.remove(&placement.first_key);
        Ok((added, deleted))
    }

    /// Finishes a move: the copy becomes the partition. Returns the partition's old key.
    fn finish(&mut self, copy: PartitionKey, handover: Handover) -> Option<PartitionKey> {
        let Move { from, target, pins, .. } = self.end_move(copy)?;
        let old = self.placement(from)?;
        let mut terms: Terms = vec![0; self.groups() as usize];
        terms[old.group.0 as usize] = handover.source_term.0 as u32;
        terms[target.0 as usize] = handover.target_term.0 as u32;
        self.epoch_floor.pass(&[old], &terms);
        let epoch_base = self.epoch_floor.base_in(target);
        let arrived = handover.arrived;
        let new = PartitionPlacement { key: copy, group: target, epoch_base, arrived, ..old };
        self.replace(from, new);
        self.assignments.remove(&from);
        self.moves.present_keys.insert(old.first_key, copy);
        self.pin(old.first_key, pins);
        self.follow_replicas(copy);
        Some(from)
    }

    /// Cancels a move, and remembers why. Returns the key of the copy.
    fn cancel(&mut self, copy: PartitionKey, why: Cancellation) -> Option<PartitionKey> {
        let from = self.drop_copy(copy)?.from;
        let first_key = self.placement(from)?.first_key;
        if self.moves.cancelled.len() >= MOVES_MAX {
            self.moves.cancelled.pop_first();
        }
        self.moves.cancelled.insert(first_key, why);
        Some(copy)
    }

    /// Adds an unfinished move. The copy counts as a partition of the target group, so that this
    /// group isn't removed as empty.
    fn insert_move(&mut self, moving: Move) {
        self.loads[moving.target.0 as usize] += 1;
        if let Some(source) = self.placement(moving.from)
            && let Some(counts) = self.group_counts_mut(moving.from)
        {
            counts.redirect(source.group, moving.target);
        }
        self.moves.copies.insert(moving.from, moving.copy);
        self.moves.unfinished.insert(moving.copy, moving);
    }

    fn end_move(&mut self, copy: PartitionKey) -> Option<Move> {
        let moving = self.moves.unfinished.remove(&copy)?;
        self.moves.copies.remove(&moving.from);
        self.loads[moving.target.0 as usize] -= 1;
        if let Some(source) = self.placement(moving.from)
            && let Some(counts) = self.group_counts_mut(moving.from)
        {
            counts.redirect(moving.target, source.group);
        }
        Some(moving)
    }

    /// Ends a move whose copy doesn't become the partition.
    fn drop_copy(&mut self, copy: PartitionKey) -> Option<Move> {
        self.assignments.remove(&copy);
        self.end_move(copy)
    }

    /// Ends the unfinished moves of a deleted topic's partitions. Returns the keys of their copies.
    pub(super) fn drop_copies(&mut self, keys: &[PartitionKey]) -> Vec<PartitionKey> {
        let copies =
            Vec::from_iter(keys.iter().filter_map(|key| self.moves.copies.get(key)).copied());
        copies.iter().for_each(|copy| _ = self.drop_copy(*copy));
        copies
    }

    /// Forgets the earlier moves of partitions that are gone for good.
    pub(super) fn forget_moves(&mut self, deleted: &[PartitionPlacement]) {
        for placement in deleted {
            self.moves.present_keys.remove(&placement.first_key);
            self.moves.cancelled.remove(&placement.first_key);
            self.moves.pinned.remove(&placement.first_key);
            self.assignments.remove(&placement.key);
        }
    }

    /// Whether the encoded catalog needs a section about moves.
    pub(super) fn knows_moves(&self) -> bool {
        self.moves != Moves::default()
    }

    /// Appends the section about moves. `snapshot` shows its format.
    pub(super) fn encode_moves(&self, out: &mut Vec<u8>) {
        put_list(out, &self.moves.present_keys, |out, (first_key, key)| {
            out.extend([first_key.0, key.0].map(u32::to_le_bytes).as_flattened());
            out.extend(self.placement(*key).map_or(0, |at| at.arrived.0).to_le_bytes());
        });
        put_list(out, self.moves.unfinished.values(), |out, moving| {
            let fields = [moving.from.0, moving.copy.0, moving.target.0, moving.attempt];
            out.extend(fields.map(u32::to_le_bytes).as_flattened());
            out.push(moving.pins.into());
        });
        put_list(out, &self.moves.cancelled, |out, (first_key, why)| {
            out.extend(first_key.0.to_le_bytes());
            out.push(*why as u8);
        });
        put_list(out, &self.moves.pinned, |out, first_key| out.extend(first_key.0.to_le_bytes()));
    }

    /// Reads the section about moves. `rest` reads the catalog from the bytes that follow, where
    /// each partition has its first key.
    pub(super) fn decode_moves(
        bytes: &[u8],
        rest: impl FnOnce(&[u8]) -> Result<Catalog, DecodeError>,
    ) -> Result<Catalog, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let key = |reader: &mut Reader<'_>| reader.u32().map(PartitionKey);
        let moved: Vec<_> = read_list(reader, PARTITIONS_MAX, |reader| {
            Ok((FirstKey(reader.u32()?), key(reader)?, LogIndex(reader.u64()?)))
        })?;
        let unfinished: Vec<_> = read_list(reader, MOVES_MAX, |reader| {
            let from = key(reader)?;
            let copy = key(reader)?;
            let target = RaftGroupId(reader.u32()?);
            let attempt = reader.u32()?;
            Ok(Move { from, copy, target, attempt, pins: reader.boolean()? })
        })?;
        let cancelled: Vec<_> = read_list(reader, MOVES_MAX, |reader| {
            Ok((FirstKey(reader.u32()?), Cancellation::decode(reader)?))
        })?;
        let pinned: Vec<_> =
            read_list(reader, PARTITIONS_MAX, |reader| reader.u32().map(FirstKey))?;
        let is_sorted = pinned.is_sorted_by(|one, next| one < next)
            && moved.is_sorted_by(|one, next| one.0 < next.0)
            && unfinished.is_sorted_by(|one, next| one.copy < next.copy)
            && cancelled.is_sorted_by(|one, next| one.0 < next.0);
        let mut catalog = rest(reader.rest)?;
        catalog.moves.cancelled = cancelled.into_iter().collect();
        catalog.moves.pinned = pinned.into_iter().collect();
        let fits = is_sorted
            && moved.into_iter().all(|(first, key, at)| catalog.restore_moved(first, key, at))
            && unfinished.into_iter().all(|moving| catalog.restore_move(moving));
        match fits && catalog.knows_moves() && super::legacy::has_moves(catalog.level) {
            true => Ok(catalog),
            false => Err(DecodeError::Inconsistent("no commands lead to its moves".to_owned())),
        }
    }

    /// Gives a decoded partition its present key. Returns whether it can have that key.
    fn restore_moved(&mut self, first_key: FirstKey, key: PartitionKey, arrived: LogIndex) -> bool {
        let old = self.placement(PartitionKey(first_key.0)).filter(|old| !old.has_moved());
        let Some(old) = old.filter(|_| key.0 > first_key.0 && self.was_deleted(key)) else {
            return false;
        };
        self.replace(old.key, PartitionPlacement { key, arrived, ..old });
        self.moves.present_keys.insert(first_key, key);
        true
    }

    /// Adds a decoded move. Returns whether the catalog can have it.
    fn restore_move(&mut self, moving: Move) -> bool {
        let fits = self.placement(moving.from).is_some_and(|from| from.group != moving.target)
            && self.live_partition(moving.from).is_some()
            && self.move_from(moving.from).is_none()
            && self.was_deleted(moving.copy)
            && moving.target.0 < self.groups();
        if fits {
            self.insert_move(moving);
        }
        fits
    }
}

impl MoveChange {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut begin = |tag: u8, copy: &PartitionKey| {
            out.push(tag);
            out.extend(copy.0.to_le_bytes());
        };
        match self {
            MoveChange::Begin { id, partition, target, pins } => {
                out.push(1);
                out.extend(id.0);
                out.extend(partition.to_le_bytes());
                target.encode(out);
                out.push(u8::from(*pins));
            }
            MoveChange::Finish { copy, attempt, handover } => {
                begin(2, copy);
                out.extend(attempt.to_le_bytes());
                let Handover { source_term, target_term, arrived } = handover;
                let numbers = [source_term.0, target_term.0, arrived.0];
                out.extend(numbers.map(u64::to_le_bytes).as_flattened());
            }
            MoveChange::Reopen { copy, attempt } => {
                begin(3, copy);
                out.extend(attempt.to_le_bytes());
            }
            MoveChange::Cancel { copy, why } => {
                begin(4, copy);
                out.push(*why as u8);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<MoveChange, DecodeError> {
        Ok(match reader.u8()? {
            1 => MoveChange::Begin {
                id: reader.topic_id()?,
                partition: reader.i32()?,
                target: MoveTarget::decode(reader)?,
                pins: reader.boolean()?,
            },
            2 => MoveChange::Finish {
                copy: PartitionKey(reader.u32()?),
                attempt: reader.u32()?,
                handover: Handover {
                    source_term: Term(reader.u64()?),
                    target_term: Term(reader.u64()?),
                    arrived: LogIndex(reader.u64()?),
                },
            },
            3 => MoveChange::Reopen { copy: PartitionKey(reader.u32()?), attempt: reader.u32()? },
            4 => MoveChange::Cancel {
                copy: PartitionKey(reader.u32()?),
                why: Cancellation::decode(reader)?,
            },
            tag => return Err(DecodeError::UnknownTag { what: "change of a move", tag }),
        })
    }
}
