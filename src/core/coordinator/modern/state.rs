//! The state of a group that all replicas have: its epochs, members and targets. It follows from
//! the records alone.

use std::collections::BTreeMap;
use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::member::{Current, ModernMember, Profile, Subscription};
use super::partitions::{PartitionSet, TopicPartition};
use super::record::ModernRecord;

/// The state of a group, by the names of Kafka's tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum GroupState {
    /// The consumer group has no members.
    Empty,
    /// The consumer group's members or topics have changed, and new target assignments must be
    /// computed.
    Assigning,
    /// Members are still moving towards their targets.
    Reconciling,
    /// All members have reached their targets.
    Stable,
    /// The group doesn't exist.
    Dead,
}

impl GroupState {
    /// The name in ListGroups and ConsumerGroupDescribe.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

static NOTHING: PartitionSet = PartitionSet::EMPTY;

/// The state of a group, as its records describe it. Equal records make equal states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModernState {
    epoch: i32,
    topics_hash: u64,
    assignment_epoch: i32,
    members: BTreeMap<Rc<str>, ModernMember>,
    targets: BTreeMap<Rc<str>, PartitionSet>,
    /// Member ids by instance id.
    instances: BTreeMap<Rc<str>, Rc<str>>,
    /// All different subscriptions, with the number of members that have each.
    subscriptions: BTreeMap<Rc<Subscription>, usize>,
    /// The consumer that holds each partition, even if it must still release it. The map is only
    /// used for lookups, and never iterated.
    owners: FxHashMap<TopicPartition, Rc<str>>,
    classic_members: usize,
    held_bytes: usize,
}

/// How much memory a held partition takes, in the member's list and in `owners`.
const HELD_PARTITION_BYTES: usize =
    size_of::<TopicPartition>() + size_of::<(TopicPartition, Rc<str>)>();

impl ModernState {
    /// The group's epoch, or 0 if nobody has joined yet.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The epoch of the targets.
    pub fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    /// The hash of the subscribed topics and the assignor, as of [`ModernState::epoch`].
    pub fn topics_hash(&self) -> u64 {
        self.topics_hash
    }

    /// All members by id.
    pub fn members(&self) -> &BTreeMap<Rc<str>, ModernMember> {
        &self.members
    }

    /// Whether there is a member with this id, or one with this instance id.
    pub(crate) fn knows(&self, id: &str, instance: Option<&str>) -> bool {
        self.members.contains_key(id)
            || instance.is_some_and(|instance| self.instances.contains_key(instance))
    }

    /// The member id of a static member.
    pub(crate) fn member_of_instance(&self, instance: &str) -> Option<&Rc<str>> {
        self.instances.get(instance)
    }

    /// A member's target.
    pub fn target(&self, member: &str) -> &PartitionSet {
        self.targets.get(member).unwrap_or(&NOTHING)
    }

    /// The member that holds a partition.
    pub fn owner(&self, partition: &TopicPartition) -> Option<&str> {
        self.owners.get(partition).map(|id| &**id)
    }

    /// All different subscriptions of the members.
    pub fn subscriptions(&self) -> impl Iterator<Item = &Rc<Subscription>> {
        self.subscriptions.keys()
    }

    /// The shared copy of a subscription, if a member has an equal one.
    pub fn subscription(&self, wanted: &Subscription) -> Option<&Rc<Subscription>> {
        self.subscriptions.get_key_value(wanted).map(|(found, _)| found)
    }

    /// How many members use the classic protocol.
    pub(crate) fn classic_members(&self) -> usize {
        self.classic_members
    }

    /// Roughly how much memory the group takes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The state of the group for Kafka's tools.
    pub fn group_state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch > self.assignment_epoch {
            GroupState::Assigning
        } else if self.all_reconciled() {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    fn all_reconciled(&self) -> bool {
        let epoch = self.assignment_epoch;
        self.members.values().all(|member| member.current.is_reconciled_to(epoch))
    }

    /// Applies the change that a record describes. This never fails: a record about an unknown
    /// member either creates the member or changes nothing.
    pub fn apply(&mut self, record: &ModernRecord) {
        match record {
            ModernRecord::Group { epoch, topics_hash } => {
                (self.epoch, self.topics_hash) = (*epoch, *topics_hash);
            }
            ModernRecord::Member { id, profile } => self.set_profile(id, profile.clone()),
            ModernRecord::Target { id, partitions } => self.set_target(id, partitions),
            ModernRecord::AssignmentEpoch { epoch } => self.assignment_epoch = *epoch,
            ModernRecord::Current { id, current } => self.set_current(id, current.clone()),
            ModernRecord::MemberGone { id } => self.remove(id),
        }
    }

    /// Records that rebuild this state from nothing, for a checkpoint. There is one batch for each
    /// member, so that none is too large.
    pub fn snapshot(&self) -> Vec<Vec<ModernRecord>> {
        let mut batches = vec![vec![
            ModernRecord::Group { epoch: self.epoch, topics_hash: self.topics_hash },
            ModernRecord::AssignmentEpoch { epoch: self.assignment_epoch },
        ]];
        for (id, member) in &self.members {
            batches.push(vec![
                ModernRecord::Member { id: id.clone(), profile: member.profile.clone() },
                ModernRecord::Target { id: id.clone(), partitions: self.target(id).clone() },
                ModernRecord::Current { id: id.clone(), current: member.current.clone() },
            ]);
        }
        batches
    }

    fn set_profile(&mut self, id: &Rc<str>, mut profile: Profile) {
        if let Some(old) = self.members.get(id).map(|member| member.profile.clone()) {
            self.forget_profile(id, &old);
        }
        if let Some(same) = self.subscription(&profile.subscription) {
            profile.subscription = same.clone();
        }
        let members = self.subscriptions.entry(profile.subscription.clone()).or_default();
        *members += 1;
        if *members == 1 {
            self.held_bytes += profile.subscription.bytes();
        }
        self.held_bytes += profile.own_bytes(id);
        self.classic_members += usize::from(profile.classic.is_some());
        if let Some(instance) = &profile.instance_id {
            self.instances.insert(instance.clone(), id.clone());
        }
        match self.members.get_mut(id) {
            Some(member) => member.profile = profile,
            None => {
                let current = Current::default();
                self.members.insert(id.clone(), ModernMember { profile, current });
            }
        }
    }

    fn forget_profile(&mut self, id: &Rc<str>, profile: &Profile) {
        if let Some(count) = self.subscriptions.get_mut(&profile.subscription) {
            *count -= 1;
            if *count == 0 {
                self.subscriptions.remove(&profile.subscription);
                self.held_bytes -= profile.subscription.bytes();
            }
        }
        self.held_bytes -= profile.own_bytes(id);
        self.classic_members -= usize::from(profile.classic.is_some());
        if let Some(instance) = &profile.instance_id
            && self.instances.get(instance) == Some(id)
        {
            self.instances.remove(instance);
        }
    }

    fn set_target(&mut self, id: &Rc<str>, partitions: &PartitionSet) {
        let before = match partitions.is_empty() {
            true => self.targets.remove(id),
            false => self.targets.insert(id.clone(), partitions.clone()),
        };
        let partition_bytes = size_of::<TopicPartition>();
        self.held_bytes -= before.map_or(0, |before| before.len() * partition_bytes);
        self.held_bytes += partitions.len() * partition_bytes;
    }

    /// Sets a member's partitions and epoch. Does nothing if there is no such member.
    fn set_current(&mut self, id: &Rc<str>, current: Current) {
        let Some((id, member)) = self.members.get_key_value(id) else { return };
        let id = id.clone();
        self.held_bytes -= member.current.held().count() * HELD_PARTITION_BYTES;
        self.held_bytes += current.held().count() * HELD_PARTITION_BYTES;
        release(&mut self.owners, &id, &member.current);
        for partition in current.held() {
            self.owners.insert(*partition, id.clone());
        }
        if let Some(member) = self.members.get_mut(&id) {
            member.current = current;
        }
    }

    fn remove(&mut self, id: &Rc<str>) {
        if let Some(member) = self.members.remove(id) {
            self.held_bytes -= member.current.held().count() * HELD_PARTITION_BYTES;
            release(&mut self.owners, id, &member.current);
            self.forget_profile(id, &member.profile);
        }
        self.set_target(id, &NOTHING);
        if self.members.is_empty() {
            // A hash map never shrinks by itself, and its memory isn't counted any more.
            self.owners = FxHashMap::default();
        }
    }
}

/// Releases everything that a member held.
fn release(owners: &mut FxHashMap<TopicPartition, Rc<str>>, id: &Rc<str>, current: &Current) {
    for partition in current.held() {
        if owners.get(partition) == Some(id) {
            owners.remove(partition);
        }
    }
}
