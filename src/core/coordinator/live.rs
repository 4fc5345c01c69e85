//! Coordinates the consumer groups of one Raft group, on the shard that leads it.
//!
//! Decisions become records, and these are handed out in numbered batches to be appended to the
//! journal. When a batch is applied, the requests that waited for it are answered. The coordinator
//! is made from the store when this shard becomes the leader, and dropped when it no longer leads.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use super::classic::{Answer, Caller, Classic, ClassicGroup, Context, Fault};
use super::modern::{ConsumerGroup, Env, ModernSettings};
use super::outbox::{Assigned, GroupFollowUp, GroupOutbox};
use super::record::{CommittedOffset, Record};
use super::registry::{LiveGroup, Registry};
use super::store::{Store, StoredMembers};
use crate::replicated::Batch;
use hutong_protocol::model::ids::{FirstKey, PartitionKey};
use hutong_protocol::model::time::Time;

/// The state that only the leader has.
#[derive(Debug, Default)]
pub struct Coordinator {
    pub(super) groups: Registry,
    pub(super) outbox: GroupOutbox,
    /// The latest member ids that classic clients were told to join with (`MemberIdRequired`), each
    /// with its consumer group, oldest first.
    given: VecDeque<(Rc<str>, String)>,
    /// Whether this leader has searched for consumer groups whose topics aren't recorded in the
    /// store yet.
    pub(crate) has_found_topics: bool,
    /// The batch with the last record that expires offsets, or 0.
    last_expiry: u64,
    /// Whether the stored groups took nearly all of their memory at the last decision.
    pub(crate) is_too_large: bool,
    /// Before this time, the leader doesn't look for idle groups to delete, since its last search
    /// found too few.
    pub(crate) evicts_from: Time,
    /// The partitions of this Raft group for which some coordinator has told a consumer offset 0,
    /// because it couldn't learn their log starts. This leader takes that offset for the log start.
    pub(crate) guessed_starts: BTreeSet<PartitionKey>,
}

impl Coordinator {
    /// Continues with the state that the last leader recorded. `settings_of` tells the settings of
    /// each group.
    pub fn recover(
        store: &Store,
        env: &Env<'_>,
        settings_of: impl Fn(&str) -> ModernSettings,
    ) -> Coordinator {
        let mut coordinator = Coordinator::default();
        for (id, stored) in store.groups().filter(|(_, stored)| stored.member_count() > 0) {
            let group = match &stored.members {
                StoredMembers::None => continue,
                StoredMembers::Classic(state) => {
                    LiveGroup::Classic(ClassicGroup::recovered(state, env.now))
                }
                StoredMembers::Modern(state) => {
                    let env = Env { settings: &settings_of(id), ..*env };
                    LiveGroup::Modern(ConsumerGroup::take_over(state.clone(), &env))
                }
            };
            coordinator.groups.put(id, group);
            coordinator.groups.finish_event(id);
        }
        coordinator
    }

    /// The leader's working state of a consumer group that has members. `None` means that the
    /// stored state applies. A classic group is also returned if it is just becoming empty, or if a
    /// client has only asked for a member id.
    pub fn group(&self, id: &str) -> Option<&LiveGroup> {
        let group = self.groups.get(id)?;
        (matches!(group, LiveGroup::Classic(_)) || !group.is_empty()).then_some(group)
    }

    /// Whether a group has members, or had some so recently that the store may not show it.
    pub(crate) fn is_in_use(&self, id: &str) -> bool {
        self.groups.get(id).is_some() || self.groups.left.contains(id)
    }

    /// Whether there are any [`Coordinator::emptied_groups`].
    pub(crate) fn has_emptied_groups(&self) -> bool {
        !self.groups.left.is_empty()
    }

    /// The groups of the new protocol whose last members have left. The caller removes them.
    pub(crate) fn emptied_groups(&mut self) -> &mut BTreeSet<Rc<str>> {
        &mut self.groups.left
    }

    /// The live groups of both protocols, sorted by id.
    pub(crate) fn live_groups(&self) -> impl Iterator<Item = (&str, &LiveGroup)> {
        self.groups.iter()
    }

    /// The live groups of the classic protocol, sorted by id.
    pub(crate) fn classic_groups(&self) -> impl Iterator<Item = (&str, &ClassicGroup)> {
        self.groups.iter().filter_map(|(id, group)| match group {
            LiveGroup::Classic(group) => Some((id, group)),
            LiveGroup::Modern(_) => None,
        })
    }

    /// Asks the members of a classic group to join again, so that they assign anew.
    pub(crate) fn reassign(&mut self, context: Context<'_>, id: &str) {
        self.classic().reassign(context, id);
    }

    /// Borrows the fields that the classic protocol changes.
    pub(super) fn classic(&mut self) -> Classic<'_> {
        Classic { groups: &mut self.groups, outbox: &mut self.outbox, given: &mut self.given }
    }

    /// Commits offsets. The caller is answered once they are recorded. `may_commit` must have
    /// allowed the commit.
    ///
    /// # Errors
    /// If the group is new and there are too many groups already.
    pub fn commit(
        &mut self,
        context: Context<'_>,
        caller: Caller,
        group: String,
        offsets: Vec<(FirstKey, CommittedOffset)>,
    ) -> Result<(), Fault> {
        self.check_count(context, &group)?;
        self.propose(Record::OffsetsCommitted { group, offsets }, caller);
        Ok(())
    }

    /// Commits an offset that a group already has, with a new time.
    pub(crate) fn repeat_commit(&mut self, group: &str, offset: (FirstKey, CommittedOffset)) {
        let record = Record::OffsetsCommitted { group: group.to_owned(), offsets: vec![offset] };
        self.outbox.propose(record, GroupFollowUp::Nothing);
    }

    /// Refuses a new group if there is no room for it.
    pub(super) fn check_count(&self, context: Context<'_>, group: &str) -> Result<(), Fault> {
        if self.groups.get(group).is_none()
            && context.store.group(group).is_none()
            && self.groups.is_full(context.store, context.settings.stored_bytes_max)
        {
            return Err(Fault::TooManyGroups);
        }
        Ok(())
    }

    /// Deletes offsets. The caller is answered once that is recorded.
    pub fn delete_offsets(&mut self, caller: Caller, group: String, keys: Vec<FirstKey>) {
        self.propose(Record::OffsetsDeleted { group, partitions: keys }, caller);
    }

    /// Deletes a group without members. The caller is answered once that is recorded.
    ///
    /// # Errors
    /// If the group has members or staged offsets, or doesn't exist.
    pub(crate) fn delete_group(
        &mut self,
        context: Context<'_>,
        caller: Caller,
        group: String,
    ) -> Result<(), Fault> {
        if context.store.group(&group).is_some_and(|stored| !stored.staged.is_empty()) {
            return Err(Fault::NotEmpty);
        }
        match self.groups.get(&group) {
            // Ids that were given to clients but never used don't count.
            Some(LiveGroup::Classic(live)) if live.members().is_empty() => {}
            Some(live) if !live.is_empty() => return Err(Fault::NotEmpty),
            None if context.store.group(&group).is_none() => {
                return Err(Fault::NoSuchGroup);
            }
            _ => {}
        }
        let number = self.propose(Record::GroupDeleted { group: group.clone() }, caller);
        self.groups.delete(&group, number);
        Ok(())
    }

    /// Records that offsets of a group have expired. If nothing else is left of the group, the
    /// record deletes the group, too. Returns false if the expiry has to wait for a later check.
    pub(crate) fn expire_offsets(&mut self, record: Record) -> bool {
        // Whether this record deletes a group without members is only known when it is applied. The
        // leader's working state of such a group can't match both results. So wait for a later
        // check, when the group's last record is applied and its working state is gone. If a member
        // joins before this record is applied, it continues with the stored state. That is right in
        // both cases, since the records of a first member describe the whole group.
        let is_settled = self.groups.get(record.group()).is_none_or(|live| !live.is_empty());
        if is_settled {
            self.last_expiry = self.outbox.propose(record, GroupFollowUp::Nothing);
        }
        is_settled
    }

    /// Whether a record that expires offsets isn't applied yet.
    pub(crate) fn is_expiring(&self) -> bool {
        !self.outbox.is_applied(self.last_expiry)
    }

    /// Records that a group has begun to read topics, if there are any.
    pub(crate) fn begin_topics(&mut self, group: &str, topics: Vec<(FirstKey, i32)>) {
        if !topics.is_empty() {
            let record = Record::TopicsBegun { group: group.to_owned(), topics };
            self.outbox.propose(record, GroupFollowUp::Nothing);
        }
    }

    /// Records that a group no longer reads topics or new partitions, if there are any.
    pub(crate) fn end_topics(&mut self, group: &str, topics: Vec<(FirstKey, Option<i32>)>) {
        if !topics.is_empty() {
            let record = Record::TopicsEnded { group: group.to_owned(), topics };
            self.outbox.propose(record, GroupFollowUp::Nothing);
        }
    }

    fn propose(&mut self, record: Record, caller: Caller) -> u64 {
        self.outbox.propose(record, GroupFollowUp::Answer(caller, Answer::Done))
    }

    /// The answers that were produced since the last call.
    pub(crate) fn take_answers(&mut self) -> Vec<(Caller, Answer)> {
        self.outbox.take_answers()
    }

    /// The next batch to append. `applied` must be called with its number once it is applied.
    pub(crate) fn take_batch(&mut self) -> Option<Batch> {
        self.outbox.take_batch()
    }

    /// Notes that `batch` and all earlier batches are applied, and releases the answers and
    /// assignments that waited for them.
    pub fn applied(&mut self, context: Context<'_>, batch: u64) {
        self.groups.applied(batch);
        while let Some(Assigned(group)) = self.outbox.next_step(batch) {
            self.classic().assigned(context, &group);
        }
    }

    /// The size of the records that were taken but aren't applied yet.
    pub(crate) fn unapplied_bytes(&self) -> usize {
        self.outbox.unapplied_bytes()
    }

    /// Whether all decisions so far are applied.
    pub fn is_drained(&self) -> bool {
        self.outbox.is_drained()
    }

    /// Answers the caller once all decisions so far are applied.
    pub(crate) fn answer_when_drained(&mut self, caller: Caller) {
        self.outbox.answer_after_last(caller, Answer::Done);
    }
}
