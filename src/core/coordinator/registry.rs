//! The leader's working state of its consumer groups, which are called *live* groups. Each group id
//! has one entry, whichever protocol the group uses.
//!
//! # The leader works ahead of the store
//!
//! A record is applied some time after it was decided. Until then, the store has an old state of
//! the group, which may even have members that have left. So an entry is what the store will be
//! once all records so far are applied, and these rules keep it so:
//!
//! - Every look-up of a group tries the registry first. The store only counts if there is no entry.
//! - An entry without members stays until its last record is applied. Then it is forgotten, since
//!   the store has the group's whole state. If the record is applied already, the entry is
//!   forgotten at once.
//! - A deleted group also keeps an entry until its deletion is applied. That entry is a group that
//!   nobody has joined yet.
//! - A group without members changes to the protocol of the next member, and begins anew. The same
//!   happens in the store, where the first record of one protocol replaces the state of the other.
//!   A classic group may vanish without writing any record, if no client uses the member id that it
//!   was given. So the entry keeps the state that its first record would replace
//!   ([`ClassicGroup::past`]), and the next member of the new protocol continues with that state.
//!
//! # Timers
//!
//! Each group has one timer, which is no later than its earliest deadline. A heartbeat moves a
//! deadline to a later time, but leaves the timer as it is. An unnecessary check now and then is
//! cheaper than sorting at each heartbeat.

use std::collections::BTreeSet;
use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::classic::ClassicGroup;
use super::modern::ConsumerGroup;
use super::store::Store;
use hutong_protocol::limits::{CONSUMER_GROUPS_MAX, GIVEN_MEMBER_IDS_MAX};
use hutong_protocol::model::time::Time;

#[cfg(test)]
mod tests;

/// A group, in the form of the protocol that it uses.
#[derive(Debug)]
pub enum LiveGroup {
    Classic(ClassicGroup),
    Modern(ConsumerGroup),
}

impl LiveGroup {
    /// Whether the group has no members, and no client was given an id to join with.
    pub fn is_empty(&self) -> bool {
        match self {
            LiveGroup::Classic(group) => group.is_empty(),
            LiveGroup::Modern(group) => group.state().members().is_empty(),
        }
    }

    fn held_bytes(&self) -> usize {
        match self {
            LiveGroup::Classic(group) => group.held_bytes(),
            LiveGroup::Modern(group) => group.state().held_bytes(),
        }
    }
}

/// The live groups of one Raft group.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    groups: FxHashMap<Rc<str>, RegisteredGroup>,
    /// The ids of all groups, to go through them in order.
    ids: BTreeSet<Rc<str>>,
    timers: BTreeSet<(Time, Rc<str>)>,
    /// Groups without members, each with the batch of its last record. They can be forgotten once
    /// that batch is applied.
    emptied: BTreeSet<(u64, Rc<str>)>,
    /// The groups of the new protocol that were forgotten after their last members had left. The
    /// shard takes them out once the store shows that they were in use until then.
    pub(super) left: BTreeSet<Rc<str>>,
    /// The number of the last batch that was applied.
    applied_batch: u64,
    /// How much memory all groups took when they were last counted.
    held_bytes: usize,
}

#[derive(Debug)]
struct RegisteredGroup {
    group: LiveGroup,
    /// The batch with the last record about its members, or 0.
    last_batch: u64,
    timer: Option<Time>,
    /// How much memory the group took when it was last counted.
    counted_bytes: usize,
}

impl Registry {
    /// The group with this id.
    pub fn get(&self, id: &str) -> Option<&LiveGroup> {
        self.groups.get(id).map(|entry| &entry.group)
    }

    /// The coordinator's working state of a consumer group, to be changed. Unless the change was
    /// only a heartbeat of a classic group, [`Registry::finish_event`] must be called afterwards.
    pub fn get_mut(&mut self, id: &str) -> Option<&mut LiveGroup> {
        self.groups.get_mut(id).map(|entry| &mut entry.group)
    }

    /// The group with this id, if it uses the classic protocol.
    pub fn classic(&self, id: &str) -> Option<&ClassicGroup> {
        match self.get(id) {
            Some(LiveGroup::Classic(group)) => Some(group),
            _ => None,
        }
    }

    /// The group with this id, if it uses the new protocol.
    pub fn modern(&self, id: &str) -> Option<&ConsumerGroup> {
        match self.get(id) {
            Some(LiveGroup::Modern(group)) => Some(group),
            _ => None,
        }
    }

    /// The shared copy of a group's id.
    pub fn id(&self, id: &str) -> Option<Rc<str>> {
        self.groups.get_key_value(id).map(|(id, _)| Rc::clone(id))
    }

    /// All groups, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &LiveGroup)> {
        self.ids.iter().filter_map(|id| Some((&**id, self.get(id)?)))
    }

    /// Whether there are so many groups that no new one may be made, or they take `bytes_max`.
    pub fn is_full(&self, store: &Store, bytes_max: usize) -> bool {
        // Groups that only exist because a client asked for a member id don't count.
        let joined = self.groups.len().saturating_sub(GIVEN_MEMBER_IDS_MAX);
        store.len().max(joined) >= CONSUMER_GROUPS_MAX || store.bytes() >= bytes_max
    }

    /// How much memory all groups here take.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Adds a group, or replaces the one with this id. [`Registry::finish_event`] must be called
    /// afterwards. Returns the shared copy of the id.
    pub fn put(&mut self, id: &str, group: LiveGroup) -> Rc<str> {
        let id = self.id(id).unwrap_or_else(|| Rc::from(id));
        match self.groups.get_mut(&id) {
            Some(entry) => entry.group = group,
            None => {
                let entry = RegisteredGroup { group, last_batch: 0, timer: None, counted_bytes: 0 };
                self.groups.insert(Rc::clone(&id), entry);
                self.ids.insert(Rc::clone(&id));
            }
        }
        self.schedule(&id);
        id
    }

    /// Notes that a record in `batch` deletes this group, which has no members. An empty entry
    /// hides the stored group until the batch is applied.
    pub fn delete(&mut self, id: &str, batch: u64) {
        self.put(id, LiveGroup::Modern(ConsumerGroup::new()));
        self.recorded(id, batch);
        self.finish_event(id);
    }

    /// Notes that `batch` has the latest record about the group's members.
    pub fn recorded(&mut self, id: &str, batch: u64) {
        if let Some(entry) = self.groups.get_mut(id) {
            entry.last_batch = batch;
        }
    }

    /// Whether all records about the group's members are applied.
    pub(crate) fn is_applied(&self, id: &str) -> bool {
        self.groups.get(id).is_none_or(|entry| entry.last_batch <= self.applied_batch)
    }

    /// Notes that all batches up to this one are applied, and forgets the empty groups that waited.
    pub fn applied(&mut self, batch: u64) {
        self.applied_batch = batch;
        while self.emptied.first().is_some_and(|(last, _)| *last <= batch)
            && let Some((_, id)) = self.emptied.pop_first()
        {
            self.finish_event(&id);
        }
    }

    /// Must be called after each change of a group. Recounts the group's memory. If the group has
    /// no members, forgets it, or notes that it can be forgotten later.
    pub(crate) fn finish_event(&mut self, id: &str) {
        let Some(entry) = self.groups.get_mut(id) else { return };
        let bytes = entry.group.held_bytes();
        self.held_bytes -= std::mem::replace(&mut entry.counted_bytes, bytes);
        self.held_bytes += bytes;
        let is_empty = entry.group.is_empty();
        let last = entry.last_batch;
        // The classic protocol sets its timers itself, since finding a classic group's earliest
        // deadline means visiting each member.
        if let LiveGroup::Modern(group) = &entry.group {
            let next = group.next_deadline();
            if entry.timer.is_none_or(|timer| next < timer) {
                self.wake_at(id, next);
            }
        }
        if is_empty && last <= self.applied_batch {
            self.forget(id);
        } else if is_empty && let Some(id) = self.id(id) {
            self.emptied.insert((last, id));
        }
    }

    fn forget(&mut self, id: &str) {
        let Some((id, entry)) = self.groups.remove_entry(id) else { return };
        self.held_bytes -= entry.counted_bytes;
        self.ids.remove(&id);
        if matches!(entry.group, LiveGroup::Modern(_)) {
            self.left.insert(Rc::clone(&id));
        }
        if let Some(timer) = entry.timer {
            self.timers.remove(&(timer, id));
        }
    }

    /// Sets the group's timer to its earliest deadline, unless it is earlier already.
    pub fn schedule(&mut self, id: &str) {
        let next = match self.get(id) {
            Some(LiveGroup::Classic(group)) => group.next_deadline().unwrap_or(Time::NEVER),
            Some(LiveGroup::Modern(group)) => group.next_deadline(),
            None => return,
        };
        self.wake_at(id, next);
    }

    /// Sets the group's timer to this time, unless it is earlier already.
    pub fn wake_at(&mut self, id: &str, at: Time) {
        let Some(id) = self.id(id) else { return };
        let Some(entry) = self.groups.get_mut(&id) else { return };
        if at == Time::NEVER || entry.timer.is_some_and(|timer| timer <= at) {
            return;
        }
        if let Some(timer) = entry.timer.replace(at) {
            self.timers.remove(&(timer, Rc::clone(&id)));
        }
        self.timers.insert((at, id));
    }

    /// When to call [`Registry::next_due`]. It may be too early, but never too late.
    pub fn next_deadline(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// The next group whose timer has expired. It must be scheduled again.
    pub(crate) fn next_due(&mut self, now: Time) -> Option<Rc<str>> {
        if self.timers.first().is_none_or(|(at, _)| *at > now) {
            return None;
        }
        let (_, id) = self.timers.pop_first()?;
        if let Some(entry) = self.groups.get_mut(&id) {
            entry.timer = None;
        }
        Some(id)
    }
}
