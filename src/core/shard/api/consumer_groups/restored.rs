//! What consumer groups do when a topic comes back from the trash.
//!
//! Another topic may have had the name meanwhile. Consumers keep their positions by the name, so
//! they would go on at the other topic's offsets, and commit those over the restored ones. Two
//! rules prevent that. The members that may have such positions are fenced, so they fetch the
//! restored offsets. And a commit is refused if its leader epoch belongs to the other topic, which
//! also covers consumers that are no members.

use std::rc::Rc;

use super::new_partitions::assigned_among;
use super::offsets::Subscribed;
use super::{Coordination, group_of};
use crate::coordinator::classic::{ClassicGroup, ClassicGroupState};
use crate::coordinator::modern::ModernState;
use crate::coordinator::modern::embedded::{self, CONSUMER};
use crate::coordinator::{CommittedOffset, LiveGroup};
use crate::metadata::{Catalog, Topic};
use hutong_protocol::model::ids::{FirstKey, PartitionKey, RaftGroupId};

impl Coordination<'_> {
    /// Updates the groups that read a topic which was just restored. `key` is one of its
    /// partitions.
    pub(crate) fn follow_restore(&mut self, key: PartitionKey) {
        let catalog = self.catalog;
        let Some((topic, _)) = catalog.live_partition(key) else { return };
        if catalog.trash().comeback(&topic.id).is_some_and(|back| !back.foreign.is_empty()) {
            self.fence_readers(topic);
        }
        self.assign_restored(topic);
    }

    /// Fences the members that hold partitions under the topic's name.
    fn fence_readers(&mut self, topic: &Topic) {
        let mut found = Vec::new();
        for (group, coordinator) in self.groups.coordinators() {
            for (id, live) in coordinator.live_groups() {
                let members = match live {
                    LiveGroup::Classic(live) => classic_readers(live, &topic.name),
                    LiveGroup::Modern(live) => modern_readers(self.catalog, live.state(), topic),
                };
                if !members.is_empty() {
                    found.push((group.log.id, id.to_owned(), members));
                }
            }
        }
        for (raft_group, id, members) in found {
            self.with_env(raft_group, |coordinator, context, env| {
                coordinator.fence(context, env, &id, &members);
            });
        }
    }

    /// Rebalances the classic groups that subscribe to the topic, and haven't assigned all its
    /// partitions. Their leaders may have made the assignment while the topic was gone. Some
    /// clients would only notice the missing partitions minutes later.
    fn assign_restored(&mut self, topic: &Topic) {
        let count = topic.partitions.len();
        let mut lacking = Vec::new();
        for (group, coordinator) in self.groups.coordinators() {
            for (id, live) in coordinator.classic_groups() {
                if live.state == ClassicGroupState::Stable
                    && live.protocol_type == CONSUMER
                    && Subscribed::of(live).contains(&topic.name)
                    && let Some(stored) = group.log.stores.consumer_groups.group(id)
                    && assigned_among(stored, topic, (0..count as i32).collect()).len() < count
                {
                    lacking.push((group.log.id, id.to_owned()));
                }
            }
        }
        for (raft_group, id) in lacking {
            self.with(raft_group, |coordinator, context| coordinator.reassign(context, &id));
        }
    }

    /// Whether a group's commit in the partition `key` was made for another topic, which had the
    /// name while this one was in the trash.
    pub(super) fn is_for_other_topic(
        &self,
        raft_group: RaftGroupId,
        id: &str,
        key: FirstKey,
        commit: &CommittedOffset,
    ) -> bool {
        let trash = self.catalog.trash();
        if !trash.has_comebacks() {
            return false;
        }
        let topic = self.catalog.live_partition(self.catalog.present_key(key));
        let comeback = topic.and_then(|(topic, _)| trash.comeback(&topic.id));
        // A consumer that was sent to the log start keeps the other topic's epoch until it gets a
        // record. In an empty partition that may take long, so a commit that moves nothing passes.
        comeback.is_some_and(|back| back.foreign.contains(&commit.leader_epoch)) && {
            let stored = group_of(self.groups, raft_group).log.stores.consumer_groups.group(id);
            let restored = stored.and_then(|stored| stored.offsets.get(&key));
            commit.offset != restored.map_or(0, |restored| restored.offset)
        }
    }
}

/// The members of a classic group that hold partitions under this name. During a rebalance, a
/// cooperative consumer keeps the partitions that it has named as its own.
fn classic_readers(group: &ClassicGroup, name: &str) -> Vec<Rc<str>> {
    let has_name = |partitions: &[(&str, Vec<i32>)]| {
        partitions.iter().any(|(topic, numbers)| *topic == name && !numbers.is_empty())
    };
    let consumers = group.members().iter().filter(|_| group.protocol_type == CONSUMER);
    let readers = consumers.filter(|(_, member)| {
        let mut said = member.protocols.iter().filter_map(|(_, said)| embedded::subscription(said));
        embedded::assignment(&member.assignment).is_some_and(|given| has_name(&given.partitions))
            || (group.state != ClassicGroupState::Stable && said.any(|said| has_name(&said.owned)))
    });
    readers.map(|(id, _)| Rc::from(id.as_str())).collect()
}

/// The members of a group of the new protocol that may hold partitions of the topic that had the
/// name of `restored`. Assignments go by id, and the other topic's id no longer exists.
fn modern_readers(catalog: &Catalog, state: &ModernState, restored: &Topic) -> Vec<Rc<str>> {
    let holders = state.members().iter().filter(|(_, member)| {
        member.current.held().any(|held| catalog.topic_by_id(&held.topic).is_none())
    });
    let holders = Vec::from_iter(holders.map(|(id, _)| Rc::clone(id)));
    let may_read = !holders.is_empty() && state.readers().may_read(&restored.name);
    if may_read { holders } else { Vec::new() }
}
