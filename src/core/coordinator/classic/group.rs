//! A classic group as its coordinator sees it: its members, what they wait for, and their
//! deadlines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::coordinator::classic::Caller;
use crate::coordinator::modern::ModernState;
use crate::coordinator::record::{ClassicMember, ClassicState, millis};
use hutong_protocol::model::time::Time;

/// The state of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
pub enum ClassicGroupState {
    /// The group has no members.
    #[default]
    Empty,
    /// Members are asked to join again. Those that don't join in time are removed.
    PreparingRebalance,
    /// All members have joined, and wait for the leader's assignment.
    CompletingRebalance,
    /// Every member has its assignment.
    Stable,
}

impl ClassicGroupState {
    /// The name that Kafka's tools use.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// A member of a group.
#[derive(Clone, Debug, Default)]
pub struct LiveMember {
    /// The id that the user gave it, if it is a static member.
    pub instance_id: Option<String>,
    /// The client's name for itself.
    pub client_id: String,
    /// The address it connects from.
    pub client_host: String,
    /// How long a consumer group's member may go without a heartbeat before it is removed.
    pub session_timeout: Duration,
    /// How long a consumer group's member has to join again in a rebalance.
    pub rebalance_timeout: Duration,
    /// The assignors that the member supports, each with its metadata. The preferred one is first.
    pub protocols: Vec<(String, Bytes)>,
    /// The assignment that the leader gave it in this generation.
    pub assignment: Bytes,
    /// The JoinGroup request that waits for the rebalance.
    pub joining: Option<Caller>,
    /// The SyncGroup request that waits for the assignment.
    pub syncing: Option<Caller>,
    /// Whether a consumer group's member has joined for the first time and doesn't know its id yet.
    pub is_new: bool,
    /// When a consumer group's member is removed if it stays silent. `None` while it waits for an
    /// answer.
    pub deadline: Option<Time>,
}

impl LiveMember {
    /// The metadata that a consumer group's member has sent for an assignor.
    pub fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let said = self.protocols.iter().find(|(name, _)| Some(name.as_str()) == protocol);
        said.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// See [`said_bytes`].
    fn said_bytes(&self, id: &str) -> usize {
        let instance = self.instance_id.as_deref().unwrap_or_default();
        said_bytes([id, instance, &self.client_id, &self.client_host], &self.protocols)
    }
}

/// How many bytes a member takes besides its strings. A record needs no more than this.
const MEMBER_BYTES: usize = 40;

/// The size of a member's metadata and names. It is an upper bound on the member's part of the
/// group's record, not counting the assignment.
pub(crate) fn said_bytes(names: [&str; 4], protocols: &[(String, Bytes)]) -> usize {
    let each = |(name, metadata): &(String, Bytes)| {
        size_of::<(String, Bytes)>() + name.len() + metadata.len()
    };
    let names: usize = names.iter().map(|name| name.len()).sum();
    MEMBER_BYTES + names + protocols.iter().map(each).sum::<usize>()
}

/// A group with its members.
#[derive(Clone, Debug, Default)]
pub struct ClassicGroup {
    pub state: ClassicGroupState,
    /// Counts rebalances.
    pub generation: i32,
    /// The kind of its members: `consumer`, `connect`, ... Empty if it never had any.
    pub protocol_type: String,
    /// The assignor chosen for this generation.
    pub protocol: Option<String>,
    /// The id of the member that computes the assignment.
    pub leader: Option<String>,
    members: BTreeMap<String, LiveMember>,
    /// The member id of each instance id.
    instances: BTreeMap<String, String>,
    /// Ids that were given to clients that must join with them, and when each is forgotten.
    pending: BTreeMap<String, Time>,
    /// Members of this generation that haven't asked for their assignment yet.
    pub unsynced: BTreeSet<String>,
    /// How many members know each assignor.
    support: BTreeMap<String, usize>,
    joining: usize,
    /// The size of all members' metadata and names.
    said_bytes: usize,
    assignment_bytes: usize,
    /// When the rebalance continues without the members that haven't joined.
    pub join_deadline: Option<Time>,
    /// How much longer the first rebalance of an empty group may be delayed to wait for more
    /// members.
    pub first_wait_left: Option<Duration>,
    /// Whether a member has joined since the first rebalance was last delayed.
    pub newcomers: bool,
    /// When members that haven't asked for their assignment are removed.
    pub sync_deadline: Option<Time>,
    /// Whether the leader's assignment is being written to the journal.
    pub storing: bool,
    /// When the group entered this state, in milliseconds since 1970.
    pub changed_at: i64,
    /// If this empty group used the new protocol before: that state, which the first classic record
    /// will replace. `None` if there is no such state, or once that record is written.
    pub past: Option<Box<ModernState>>,
}

impl ClassicGroup {
    /// A group without members, as recorded in the journal, or a new one.
    pub fn empty(stored: Option<&ClassicState>) -> ClassicGroup {
        ClassicGroup {
            generation: stored.map_or(0, |state| state.generation),
            protocol_type: stored.map(|state| state.protocol_type.clone()).unwrap_or_default(),
            changed_at: stored.map_or(0, |state| state.changed_at),
            ..ClassicGroup::default()
        }
    }

    /// A group with members, as recorded in the journal. Each member gets a whole session timeout
    /// to report.
    pub fn recovered(stored: &ClassicState, now: Time) -> ClassicGroup {
        let mut group = ClassicGroup::empty(Some(stored));
        if stored.members.is_empty() {
            return group;
        }
        group.state = ClassicGroupState::Stable;
        group.protocol = stored.protocol.clone();
        group.leader = stored.leader.clone();
        let protocol = stored.protocol.clone().unwrap_or_default();
        for member in &stored.members {
            let session_timeout = millis(member.session_timeout_ms);
            let recovered = LiveMember {
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                session_timeout,
                rebalance_timeout: millis(member.rebalance_timeout_ms),
                protocols: vec![(protocol.clone(), member.subscription.clone())],
                assignment: member.assignment.clone(),
                deadline: Some(now + session_timeout),
                ..LiveMember::default()
            };
            group.insert(member.id.clone(), recovered);
        }
        if stored.leader.is_none() {
            group.state = ClassicGroupState::PreparingRebalance;
            group.join_deadline = Some(now + group.rebalance_timeout());
        }
        group
    }

    /// The state to record in the journal.
    pub(crate) fn to_stored(&self) -> ClassicState {
        let protocol = self.protocol.as_deref();
        let members = self.members.iter().map(|(id, member)| ClassicMember {
            id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout_ms: member.session_timeout.as_millis() as i32,
            rebalance_timeout_ms: member.rebalance_timeout.as_millis() as i32,
            subscription: member.metadata(protocol),
            assignment: member.assignment.clone(),
        });
        ClassicState {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            changed_at: self.changed_at,
            members: members.collect(),
        }
    }

    /// The members by id.
    pub fn members(&self) -> &BTreeMap<String, LiveMember> {
        &self.members
    }

    /// A member.
    pub fn member(&self, id: &str) -> Option<&LiveMember> {
        self.members.get(id)
    }

    /// A member, to be changed. Don't change its `joining`, `protocols` or `assignment` through
    /// this reference, since the group keeps totals of them.
    pub(crate) fn member_mut(&mut self, id: &str) -> Option<&mut LiveMember> {
        self.members.get_mut(id)
    }

    /// All members, to be changed. The limits of `member_mut` apply.
    pub(crate) fn members_mut(&mut self) -> impl Iterator<Item = (&String, &mut LiveMember)> {
        self.members.iter_mut()
    }

    /// The current member id of a static member.
    pub fn instance(&self, instance_id: &str) -> Option<&str> {
        self.instances.get(instance_id).map(String::as_str)
    }

    /// Ids that were given to clients that must join with them, and when each is forgotten.
    pub fn pending(&self) -> &BTreeMap<String, Time> {
        &self.pending
    }

    /// Remembers an id that was given to a client until the client joins with it.
    pub fn expect(&mut self, id: String, forget_at: Time) {
        self.pending.insert(id, forget_at);
    }

    /// Adds a member. The first one becomes the leader.
    pub fn insert(&mut self, id: String, member: LiveMember) {
        self.count(&id, &member, true);
        if let Some(instance) = &member.instance_id {
            self.instances.insert(instance.clone(), id.clone());
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.pending.remove(&id);
        self.members.insert(id, member);
    }

    /// Removes a member. If it was the leader, the first of the others becomes the leader.
    pub fn remove(&mut self, id: &str) -> Option<LiveMember> {
        self.pending.remove(id);
        self.unsynced.remove(id);
        let member = self.members.remove(id)?;
        self.count(id, &member, false);
        if let Some(instance) = &member.instance_id
            && self.instance(instance) == Some(id)
        {
            self.instances.remove(instance);
        }
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Gives a member a new id. A static member gets one each time it returns.
    pub fn rename(&mut self, id: &str, new_id: String) {
        let led = self.leader.as_deref() == Some(id);
        let unsynced = self.unsynced.contains(id);
        let Some(member) = self.remove(id) else { return };
        self.insert(new_id.clone(), member);
        if unsynced {
            self.unsynced.insert(new_id.clone());
        }
        if led {
            self.leader = Some(new_id);
        }
    }

    fn count(&mut self, id: &str, member: &LiveMember, add: bool) {
        // If a member names a protocol twice, it counts twice here, but also when it is removed.
        for (name, _) in &member.protocols {
            let count = self.support.entry(name.clone()).or_default();
            *count = if add { *count + 1 } else { *count - 1 };
            if *count == 0 {
                self.support.remove(name);
            }
        }
        let joining = usize::from(member.joining.is_some());
        self.joining = if add { self.joining + joining } else { self.joining - joining };
        let said = member.said_bytes(id);
        let assigned = member.assignment.len();
        self.said_bytes = if add { self.said_bytes + said } else { self.said_bytes - said };
        self.assignment_bytes =
            if add { self.assignment_bytes + assigned } else { self.assignment_bytes - assigned };
    }

    /// Replaces the protocols and metadata of a member.
    pub(crate) fn set_protocols(&mut self, id: &str, protocols: Vec<(String, Bytes)>) {
        let Some(mut member) = self.members.remove(id) else { return };
        self.count(id, &member, false);
        member.protocols = protocols;
        self.count(id, &member, true);
        self.members.insert(id.to_owned(), member);
    }

    /// Replaces every member's assignment by what `assignment` returns for its id.
    pub fn assign(&mut self, mut assignment: impl FnMut(&str) -> Bytes) {
        self.assignment_bytes = 0;
        for (id, member) in &mut self.members {
            member.assignment = assignment(id);
            self.assignment_bytes += member.assignment.len();
        }
    }

    /// Sets or clears the JoinGroup request with which a member waits for the rebalance. Returns
    /// the one before.
    pub(crate) fn set_joining(&mut self, id: &str, caller: Option<Caller>) -> Option<Caller> {
        let member = self.members.get_mut(id)?;
        self.joining += usize::from(caller.is_some());
        let before = std::mem::replace(&mut member.joining, caller);
        self.joining -= usize::from(before.is_some());
        before
    }

    /// How many members wait for the rebalance.
    pub fn joining(&self) -> usize {
        self.joining
    }

    /// Whether all members have joined the rebalance, and no client still has to join with an id
    /// that it was given.
    pub fn all_joined(&self) -> bool {
        self.joining == self.members.len() && self.pending.is_empty()
    }

    /// The size of all members' metadata and names.
    pub(crate) fn said_bytes(&self) -> usize {
        self.said_bytes
    }

    /// The size of this member's metadata and names.
    pub(crate) fn said_bytes_of(&self, id: &str) -> usize {
        self.member(id).map_or(0, |member| member.said_bytes(id))
    }

    /// The size of all members' assignments.
    pub fn assignment_bytes(&self) -> usize {
        self.assignment_bytes
    }

    /// Roughly how much memory the group takes. Metadata and assignments are shared with the store,
    /// so they count once.
    pub(crate) fn held_bytes(&self) -> usize {
        let member_bytes = size_of::<LiveMember>() + size_of::<ClassicMember>();
        self.said_bytes + self.assignment_bytes + self.members.len() * member_bytes
    }

    /// Shares equal metadata and assignments with the store, to hold them only once.
    pub fn share(&mut self, stored: &ClassicState) {
        let share = |own: &mut Bytes, stored: &Bytes| {
            if own == stored {
                own.clone_from(stored);
            }
        };
        for stored in &stored.members {
            let Some(member) = self.members.get_mut(&stored.id) else { continue };
            share(&mut member.assignment, &stored.assignment);
            for (_, metadata) in &mut member.protocols {
                share(metadata, &stored.subscription);
            }
        }
    }

    /// How long the slowest member has to join again.
    pub(crate) fn rebalance_timeout(&self) -> Duration {
        self.members.values().map(|member| member.rebalance_timeout).max().unwrap_or_default()
    }

    /// Whether a member with these protocols can join the others.
    pub fn accepts(&self, protocol_type: &str, protocols: &[(String, Bytes)]) -> bool {
        if self.members.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let all = self.members.len();
        self.protocol_type == protocol_type
            && protocols.iter().any(|(name, _)| self.support.get(name) == Some(&all))
    }

    /// The favourite assignor of most members, among those that all members know. If several have
    /// equally many votes, the first by name wins.
    pub(crate) fn elect_protocol(&self) -> Option<String> {
        let all = self.members.len();
        let known = |name: &str| self.support.get(name) == Some(&all);
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let choice = member.protocols.iter().find(|(name, _)| known(name));
            if let Some((name, _)) = choice {
                *votes.entry(name).or_default() += 1;
            }
        }
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.to_owned())
    }

    /// Whether the group has no members, and no client still has to join with an id that it was
    /// given.
    pub fn is_empty(&self) -> bool {
        self.state == ClassicGroupState::Empty && self.pending.is_empty()
    }

    /// The earliest of all its deadlines.
    pub fn next_deadline(&self) -> Option<Time> {
        let members = self.members.values().filter_map(|member| member.deadline);
        let pending = self.pending.values().copied();
        let group = [self.join_deadline, self.sync_deadline];
        members.chain(pending).chain(group.into_iter().flatten()).min()
    }
}
