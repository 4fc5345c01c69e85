//! Switches a live group between the protocols.
//!
//! **To the new protocol.** This happens when a ConsumerGroupHeartbeat with epoch 0 arrives for a
//! classic group of type "consumer". The caller parses the subscriptions and assignments of the
//! members, calls [`ConsumerGroup::from_classic`], and then handles the heartbeat in the new group.
//! The records of both calls form one batch, which replaces the classic group. JoinGroup and
//! SyncGroup requests that wait in the classic group are answered with REBALANCE_IN_PROGRESS, and
//! its timers end. From then on, `mixed` serves the classic members.
//!
//! **To the classic protocol.** This is possible when a member of the new protocol has left or was
//! removed and [`ConsumerGroup::can_downgrade`] is true. The caller may call
//! [`ConsumerGroup::to_classic`], make a stable classic group from the result, and begin a
//! rebalance there. The record of the classic group replaces the whole state of the new protocol,
//! so the member's removal needs no record of its own.
//!
//! A batch must fit into a journal entry. If it doesn't, the caller refuses to switch.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::group::ConsumerGroup;
use super::heartbeat::cut;
use super::member::{ClassicMember, Current, MemberState, Profile, Subscription};
use super::partitions::{PartitionSet, TopicPartition};
use super::record::ModernRecord;
use super::request::{CallOutcome, Env, ErrorKind, GroupError};
use hutong_protocol::limits::CONSUMER_GROUP_MEMBERS_MAX;

/// A classic group of type "consumer" with its members' metadata and assignments parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchedGroup {
    /// The consumer group's generation.
    pub generation: i32,
    /// The protocol in use. `None` before the first rebalance.
    pub protocol: Option<String>,
    /// The consumer group's members.
    pub members: Vec<SwitchedMember>,
    /// Whether a member names partitions of an unknown topic, in its assignment or in what it
    /// claims to own. The topic was deleted, or this node's catalog is outdated.
    pub names_unknown: bool,
}

/// A member of a [`SwitchedGroup`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchedMember {
    /// The consumer's member id.
    pub member_id: Rc<str>,
    /// `group.instance.id`.
    pub instance_id: Option<Rc<str>>,
    /// The client's name for itself.
    pub client_id: Rc<str>,
    /// The address it connects from.
    pub client_host: Rc<str>,
    /// The rack in its subscription.
    pub rack_id: Option<Rc<str>>,
    /// The member's session timeout, in milliseconds.
    pub session_timeout_ms: i32,
    /// The member's rebalance timeout, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The assignors that a classic consumer supports, with their metadata. The first one is the
    /// preferred one.
    pub protocols: Vec<(String, Vec<u8>)>,
    /// The topics of its subscription for the protocol in use.
    pub topics: Vec<String>,
    /// The partitions of known topics that it was assigned.
    pub assigned: PartitionSet,
    /// The partitions of known topics that it claimed to own when it last joined.
    pub claimed: PartitionSet,
}

/// A hash that no set of topics has.
const UNKNOWN_TOPICS: u64 = 0;

impl ConsumerGroup {
    /// Turns a classic group into one of the new protocol. All members keep their partitions, and
    /// the generation becomes the epoch. A member may not know yet that its last assignment takes
    /// partitions from it. So nobody else gets those until the member has joined again without
    /// them.
    ///
    /// # Errors
    /// If the group has too many members, or a member has partitions of an unknown topic. If the
    /// topic was deleted, the error lasts until the members' next rebalance.
    pub(crate) fn from_classic(
        classic: &SwitchedGroup,
        env: &Env<'_>,
    ) -> Result<CallOutcome<ConsumerGroup>, GroupError> {
        let max = env.settings.max_size.min(CONSUMER_GROUP_MEMBERS_MAX);
        if classic.members.len() > max {
            let count = classic.members.len();
            let message = format!(
                "The group has {count} members and can't be switched to the consumer protocol, \
                 which allows {max}."
            );
            return Err(GroupError::new(ErrorKind::GroupMaxSizeReached, message));
        }
        if classic.names_unknown {
            let message = "Members have partitions of topics that this broker doesn't know (yet).";
            return Err(GroupError::new(ErrorKind::LoadInProgress, message.to_owned()));
        }
        let mut group = ConsumerGroup::new();
        let mut records = Vec::new();
        let epoch = classic.generation.max(0);
        // A classic leader may have assigned a partition to two members. Here only the first keeps
        // it. The other is told so when it joins again.
        let mut given: BTreeSet<TopicPartition> = BTreeSet::new();
        let assigned = classic.members.iter().flat_map(|member| member.assigned.iter());
        let assigned_to_any: BTreeSet<TopicPartition> = assigned.copied().collect();
        for member in &classic.members {
            let id = &member.member_id;
            let subscription = Subscription::new(member.topics.iter().map(String::as_str), None);
            group.check_subscription(&subscription)?;
            let assigned = member.assigned.only(|partition| !given.contains(partition));
            given.extend(assigned.iter());
            let profile = profile(member, subscription);
            let is_kept = |claimed: &TopicPartition| {
                !assigned_to_any.contains(claimed) && !given.contains(claimed)
            };
            let pending = member.claimed.only(is_kept);
            given.extend(pending.iter());
            let target = assigned.clone();
            let state = match pending.is_empty() {
                true => MemberState::Stable,
                false => MemberState::UnrevokedPartitions,
            };
            let current = Current { epoch, previous_epoch: epoch, state, assigned, pending };
            group.emit(&mut records, ModernRecord::Member { id: id.clone(), profile });
            let target = ModernRecord::Target { id: id.clone(), partitions: target };
            group.emit(&mut records, target);
            group.emit(&mut records, ModernRecord::Current { id: id.clone(), current });
        }
        // The next heartbeat computes targets, as if the topics had changed. The classic leader may
        // have left some partitions for the next rebalance, to wait until their last owner had
        // released them.
        group.emit(&mut records, ModernRecord::Group { epoch, topics_hash: UNKNOWN_TOPICS });
        group.emit(&mut records, ModernRecord::AssignmentEpoch { epoch });
        let group = ConsumerGroup::take_over(group.state, env);
        Ok(CallOutcome { records, answer: group })
    }

    /// Whether there are members, all of them use the classic protocol again, and they have a
    /// protocol in common.
    pub(crate) fn can_downgrade(&self) -> bool {
        let members = self.state.members();
        !members.is_empty()
            && self.state.classic_members() == members.len()
            && self.protocol_of_all().is_some()
    }

    /// Turns the group into a classic one, if that is possible. The record of the classic group
    /// replaces this group's state.
    ///
    /// The generation is the highest epoch of any member. So members with that epoch are told to
    /// join again, and keep their partitions until then. Later epochs, which only members that have
    /// left knew, will be used again.
    pub(crate) fn to_classic(&self) -> Option<SwitchedGroup> {
        if !self.can_downgrade() {
            return None;
        }
        let members = self.state.members();
        Some(SwitchedGroup {
            generation: members.values().map(|member| member.current.epoch).max()?.max(0),
            protocol: self.protocol_of_all(),
            names_unknown: false,
            members: members
                .iter()
                .filter_map(|(id, member)| {
                    let classic = member.profile.classic.as_ref()?;
                    Some(classic_member(id, &member.profile, classic, &member.current))
                })
                .collect(),
        })
    }

    fn protocol_of_all(&self) -> Option<String> {
        self.common_protocol(self.state.members().values().find(|member| member.is_classic())?)
    }
}

fn profile(member: &SwitchedMember, subscription: Subscription) -> Profile {
    Profile {
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: Rc::from(cut(&member.client_id)),
        client_host: Rc::from(cut(&member.client_host)),
        subscription: Rc::new(subscription),
        server_assignor: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        classic: Some(ClassicMember {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
    }
}

fn classic_member(
    id: &Rc<str>,
    profile: &Profile,
    classic: &ClassicMember,
    current: &Current,
) -> SwitchedMember {
    SwitchedMember {
        member_id: id.clone(),
        instance_id: profile.instance_id.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        rack_id: profile.rack_id.clone(),
        session_timeout_ms: classic.session_timeout_ms,
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        protocols: classic.protocols.clone(),
        topics: profile.subscription.names.clone(),
        assigned: current.assigned.clone(),
        claimed: current.pending.clone(),
    }
}
