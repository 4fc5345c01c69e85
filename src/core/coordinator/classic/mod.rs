//! Kafka's classic rebalance protocol (JoinGroup, SyncGroup, Heartbeat), in which the members
//! assign the partitions. It runs on the leader of their Raft group.
//!
//! Members join, one of them assigns, and all ask for their assignments. After that only heartbeats
//! arrive until a member joins or leaves. States and errors are exactly those of Kafka, since its
//! clients know them.
//!
//! The groups are in the coordinator's registry, and [`Classic`] borrows what this protocol
//! changes.
//!
//! - `group`: the state of one consumer group
//! - `join`, `rebalance`, `sync`: the steps from a new member to new assignments
//! - `restart`: whether a static member that returns must start a rebalance
//! - `heartbeat`: heartbeats, members that leave, and which members may commit offsets
//! - `timers`: the timeouts of sessions and rebalances

use std::collections::VecDeque;
use std::rc::Rc;

use super::outbox::{GroupFollowUp, GroupOutbox};
use super::record::{ClassicState, Record};
use super::registry::{LiveGroup, Registry};
use super::store::{Store, StoredGroup};
use hutong_protocol::model::time::Now;

pub mod group;
mod heartbeat;
mod join;
mod rebalance;
mod restart;
mod sync;
mod timers;
mod words;

#[cfg(test)]
mod tests;

pub use group::{ClassicGroup, ClassicGroupState, LiveMember};
pub use words::{
    Answer, Caller, Fault, GroupSettings, Join, Joined, JoinedMember, MemberRef, Sync, Synced,
};

/// The time, the settings and the stored state that the coordinator needs to handle an event.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub now: Now,
    pub settings: &'a GroupSettings,
    pub store: &'a Store,
    /// `Coordinator::held_bytes` before the event.
    pub held_bytes: usize,
}

/// The parts of a coordinator that the classic protocol changes: live groups, answers and records.
pub struct Classic<'a> {
    pub(super) groups: &'a mut Registry,
    pub(super) outbox: &'a mut GroupOutbox,
    /// The latest member ids that clients were told to join with (`MemberIdRequired`), each with
    /// its consumer group, oldest first.
    pub(super) given: &'a mut VecDeque<(Rc<str>, String)>,
}

impl Classic<'_> {
    /// Takes over a group of the new protocol and asks its members to join. They keep what they
    /// were assigned there. `then` is done once all that is recorded.
    pub(crate) fn adopt(
        &mut self,
        context: Context<'_>,
        id: &str,
        group: ClassicGroup,
        then: GroupFollowUp,
    ) {
        // Without a recorded leader, the next coordinator also asks the members to join. Partitions
        // of the departed members aren't assigned to anyone yet.
        let state = ClassicState { leader: None, ..group.to_stored() };
        let id = self.groups.put(id, LiveGroup::Classic(group));
        self.record(&id, state, then);
        self.prepare_rebalance(context, &id);
        self.groups.finish_event(&id);
    }

    /// Answers all waiting JoinGroup and SyncGroup requests with `RebalanceInProgress`, because the
    /// group is about to change to the new protocol.
    pub fn let_go(&mut self, id: &str) {
        let Some(LiveGroup::Classic(group)) = self.groups.get_mut(id) else { return };
        for (member_id, member) in group.members_mut() {
            let fault = Fault::RebalanceInProgress;
            if let Some(caller) = member.joining.take() {
                let refused = Joined::refused(fault, member_id.clone());
                self.outbox.answer(caller, Answer::Join(refused));
            }
            if let Some(caller) = member.syncing.take() {
                self.outbox.answer(caller, Answer::Sync(Err(fault)));
            }
        }
    }

    /// Looks up a live classic group, and the shared copy of its id.
    fn find(&self, id: &str) -> Result<(Rc<str>, &ClassicGroup), Fault> {
        let id = self.groups.id(id).ok_or(Fault::UnknownMember)?;
        let group = self.groups.classic(&id).ok_or(Fault::UnknownMember)?;
        Ok((id, group))
    }

    /// Returns the id of the classic group to join. If that group isn't live, makes it from its
    /// earlier state, or as a new group.
    fn find_or_make(&mut self, context: Context<'_>, id: &str) -> Result<Rc<str>, Fault> {
        let stored = context.store.group(id);
        let (classic, modern) = match self.groups.get(id) {
            Some(LiveGroup::Classic(_)) => return self.find(id).map(|(id, _)| id),
            Some(LiveGroup::Modern(group)) => (None, Some(group.state())),
            None => (stored.and_then(StoredGroup::classic), stored.and_then(StoredGroup::modern)),
        };
        if stored.is_none() && self.groups.is_full(context.store, context.settings.stored_bytes_max)
        {
            return Err(Fault::TooManyGroups);
        }
        let mut group = ClassicGroup::empty(classic);
        group.past = modern.cloned().map(Box::new);
        Ok(self.groups.put(id, LiveGroup::Classic(group)))
    }

    /// The live classic group with this id. Panics if there is none, so look it up first.
    fn at(&mut self, id: &str) -> &mut ClassicGroup {
        match self.groups.get_mut(id) {
            Some(LiveGroup::Classic(group)) => group,
            _ => panic!("{id} was just looked up"),
        }
    }

    /// Appends the state of a group.
    fn record(&mut self, id: &Rc<str>, state: ClassicState, then: GroupFollowUp) {
        self.at(id).past = None;
        let record = Record::Classic { group: id.to_string(), state };
        let number = self.outbox.propose(record, then);
        self.groups.recorded(id, number);
    }

    fn answer(&mut self, caller: Option<Caller>, answer: impl FnOnce() -> Answer) {
        if let Some(caller) = caller {
            self.outbox.answer(caller, answer());
        }
    }
}
