//! Serves members of the classic protocol in a group of the new one. Such groups exist while
//! consumers are restarted one by one with `group.protocol=consumer`, or back.
//!
//! For such a member, the epoch is its generation. Whenever it has something to release, or can get
//! partitions that have become free, its heartbeat is answered with REBALANCE_IN_PROGRESS. So it
//! joins again. A JoinGroup is answered at once, since no member has to wait for others. The answer
//! names no leader, so no client computes assignments, and each only asks for its own with
//! SyncGroup.

use std::rc::Rc;

use super::group::ConsumerGroup;
use super::heartbeat::cut;
use super::member::{ClassicMember, MemberState, ModernMember, Profile, Subscription};
use super::partitions::PartitionSet;
use super::request::{CallOutcome, Env, ErrorKind, GroupError};
use crate::coordinator::record::millis;
use hutong_protocol::limits::{
    CLASSIC_PROTOCOL_BYTES_MAX, CLASSIC_PROTOCOLS_MAX, MEMBER_STRING_BYTES_MAX,
};

/// The only protocol type whose metadata the coordinator understands.
use super::embedded::CONSUMER as PROTOCOL_TYPE;

/// A JoinGroup request. If the client must join twice, the caller has already answered
/// MEMBER_ID_REQUIRED.
#[derive(Clone, Debug, Default)]
pub struct ClassicJoin<'a> {
    /// The member's id. If the request has none, the caller has generated one.
    pub member_id: &'a str,
    /// Whether the request has no member id.
    pub has_no_id: bool,
    /// `group.instance.id`.
    pub instance_id: Option<&'a str>,
    /// The client's name for itself.
    pub client_id: &'a str,
    /// The address it connects from.
    pub client_host: &'a str,
    /// The member's session timeout, in milliseconds.
    pub session_timeout_ms: i32,
    /// The member's rebalance timeout, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// Must be "consumer".
    pub protocol_type: &'a str,
    /// The assignors that a classic consumer supports, with their metadata. The first one is the
    /// preferred one.
    pub protocols: Vec<(&'a str, &'a [u8])>,
    /// The topics in the first protocol's metadata (ConsumerProtocolSubscription).
    pub topics: Vec<&'a str>,
    /// The partitions of known topics that it claims to own. Empty for eager protocols.
    pub owned: PartitionSet,
    /// Whether the consumer also says that it owns partitions of unknown topics. These were
    /// deleted, or this node's catalog is outdated.
    pub names_unknown: bool,
    /// The rack in the first protocol's metadata.
    pub rack_id: Option<&'a str>,
}

/// The answer to a [`ClassicJoin`]. It has no leader and no members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicJoinAnswer {
    /// The member's id.
    pub member_id: Rc<str>,
    /// The member's epoch.
    pub generation: i32,
    /// The first of its protocols that all classic members offer.
    pub protocol: String,
}

impl ConsumerGroup {
    /// Answers a JoinGroup.
    pub(crate) fn classic_join(
        &mut self,
        request: &ClassicJoin<'_>,
        env: &Env<'_>,
    ) -> CallOutcome<Result<ClassicJoinAnswer, GroupError>> {
        let mut records = Vec::new();
        let answer = self.check_classic_join(request, env).map(|(old, profile)| {
            let id = self.shared_id(request.member_id);
            if let Some(old) = old.as_ref().filter(|old| **old != id) {
                self.replace(old, &id, &mut records);
            }
            let rebalance = env.now + millis(profile.rebalance_timeout_ms);
            let session = env.now + millis(request.session_timeout_ms);
            self.update(&id, profile, old.is_none(), env, &mut records);
            let owned = self.owned_by(&id, request, env);
            self.reconcile(&id, Some(&owned), env, &mut records);
            self.timers.session(&id, session);
            self.timers.rebalance(&id, None);
            self.timers.joined(&id, rebalance);
            let member = &self.state.members()[&id];
            let protocol = self.common_protocol(member).unwrap_or_default();
            ClassicJoinAnswer { generation: member.current.epoch, protocol, member_id: id }
        });
        CallOutcome { records, answer }
    }

    /// Answers a SyncGroup with the partitions that the member may read from now on. It must have
    /// released all others.
    pub(crate) fn classic_sync(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
        env: &Env<'_>,
    ) -> CallOutcome<Result<PartitionSet, GroupError>> {
        let answer = self.classic_member(id, instance, generation).and_then(|id| {
            let member = &self.state.members()[&id];
            let is_behind = self.reachable_epoch() > member.current.epoch;
            if is_behind && member.current.state != MemberState::UnrevokedPartitions {
                return Err(self.asked_to_join(&id, env));
            }
            let session = env.now + super::group::session_timeout(member, env);
            let assigned = member.current.assigned.clone();
            self.timers.synced(&id);
            self.timers.session(&id, session);
            Ok(assigned)
        });
        CallOutcome { records: Vec::new(), answer }
    }

    /// Answers a Heartbeat.
    pub(crate) fn classic_heartbeat(
        &mut self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
        env: &Env<'_>,
    ) -> CallOutcome<Result<(), GroupError>> {
        let answer = self.classic_member(id, instance, generation).and_then(|id| {
            let member = &self.state.members()[&id];
            let session = env.now + super::group::session_timeout(member, env);
            let has_a_step = self.reachable_epoch() > member.current.epoch
                || match member.current.state {
                    MemberState::Stable => false,
                    MemberState::UnrevokedPartitions => true,
                    MemberState::UnreleasedPartitions => !self.waits(&id, member),
                };
            self.timers.session(&id, session);
            if has_a_step { Err(self.asked_to_join(&id, env)) } else { Ok(()) }
        });
        CallOutcome { records: Vec::new(), answer }
    }

    /// Answers a LeaveGroup with one result for each member that it names by id and instance id. If
    /// the id is empty, the instance id alone names the member. Administrators also use this to
    /// remove members of the new protocol.
    pub(crate) fn classic_leave(
        &mut self,
        leaving: &[(&str, Option<&str>)],
        env: &Env<'_>,
    ) -> CallOutcome<Vec<Result<Rc<str>, GroupError>>> {
        let mut gone: Vec<Rc<str>> = Vec::new();
        let mut answer = Vec::new();
        for (id, instance) in leaving {
            let found = match instance {
                Some(instance) if id.is_empty() => {
                    let owner = self.state.member_of_instance(instance);
                    owner.cloned().ok_or_else(|| GroupError::unknown(id))
                }
                _ => self.identify(id, *instance),
            };
            let found = found.and_then(|id| match gone.contains(&id) {
                false => Ok(id),
                true => Err(GroupError::unknown(&id)),
            });
            gone.extend(found.as_ref().ok().cloned());
            answer.push(found);
        }
        let mut records = Vec::new();
        self.remove_members(&gone, env, &mut records);
        CallOutcome { records, answer }
    }

    /// Checks a JoinGroup. Returns the member that it replaces, if any, and the member's profile.
    fn check_classic_join(
        &self,
        request: &ClassicJoin<'_>,
        env: &Env<'_>,
    ) -> Result<(Option<Rc<str>>, Profile), GroupError> {
        check_strings(request)?;
        self.check_room(request.member_id, request.instance_id, env)?;
        if request.protocol_type != PROTOCOL_TYPE
            || !request.protocols.iter().any(|(name, _)| self.all_offer(name))
        {
            let message = format!("Member {}'s protocols are not supported.", request.member_id);
            return Err(GroupError::new(ErrorKind::InconsistentGroupProtocol, message));
        }
        let old = match request.instance_id {
            None => self.identify(request.member_id, None).ok(),
            Some(instance) if request.has_no_id => self.state.member_of_instance(instance).cloned(),
            instance => Some(self.identify(request.member_id, instance)?),
        };
        let has_some = !request.owned.is_empty() || request.names_unknown;
        if old.is_none() && !request.has_no_id && has_some {
            // A new member can't own partitions. So this one was removed, and others may have its
            // partitions now. The error makes it treat them as lost.
            return Err(GroupError::unknown(request.member_id));
        }
        let known = old.as_ref().map(|id| &self.state.members()[id].profile);
        let regex = None;
        let subscription = Subscription::new(request.topics.iter().copied(), regex);
        self.check_subscription(&subscription)?;
        let protocols =
            request.protocols.iter().map(|(name, bytes)| ((*name).to_owned(), bytes.to_vec()));
        let profile = Profile {
            instance_id: request.instance_id.map(Rc::from),
            rack_id: request.rack_id.map(Rc::from),
            client_id: Rc::from(cut(request.client_id)),
            client_host: Rc::from(cut(request.client_host)),
            subscription: Rc::new(subscription),
            server_assignor: known.and_then(|known| known.server_assignor.clone()),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            classic: Some(ClassicMember {
                session_timeout_ms: request.session_timeout_ms,
                protocols: protocols.collect(),
            }),
        };
        Ok((old, profile))
    }

    /// The partitions that a member claims to own. If it names an unknown topic, that may be any
    /// topic whose name this node doesn't know. So the member keeps its partitions of all those
    /// topics until it no longer names an unknown one.
    fn owned_by(&self, id: &str, request: &ClassicJoin<'_>, env: &Env<'_>) -> PartitionSet {
        let held = self.state.members()[id].current.held();
        let unnamed = held.filter(|held| env.topics.name(&held.topic).is_none());
        let unnamed: PartitionSet = unnamed.filter(|_| request.names_unknown).copied().collect();
        request.owned.plus(&unnamed)
    }

    fn classic_member(
        &self,
        id: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<Rc<str>, GroupError> {
        let id = self.identify(id, instance)?;
        let member = &self.state.members()[&id];
        if !member.is_classic() {
            let message = format!("Member {id} does not use the classic protocol.");
            return Err(GroupError::new(ErrorKind::UnknownMemberId, message));
        }
        let epoch = member.current.epoch;
        if generation != epoch {
            let message = format!(
                "The request generation id {generation} is not equal to the member epoch {epoch} \
                 of member {id}."
            );
            return Err(GroupError::new(ErrorKind::IllegalGeneration, message));
        }
        Ok(id)
    }

    fn asked_to_join(&mut self, id: &Rc<str>, env: &Env<'_>) -> GroupError {
        let timeout = self.state.members()[id].profile.rebalance_timeout_ms;
        self.timers.join(id, env.now + millis(timeout));
        let message = format!("A new rebalance is triggered and member {id} should rejoin.");
        GroupError::new(ErrorKind::RebalanceInProgress, message)
    }

    /// Whether another member still holds a partition that this member lacks.
    fn waits(&self, id: &str, member: &ModernMember) -> bool {
        let mut lacking =
            self.state.target(id).iter().filter(|part| !member.current.assigned.contains(part));
        lacking.any(|partition| self.state.owner(partition).is_some())
    }

    /// The first of a member's protocols that all classic members offer.
    pub(super) fn common_protocol(&self, member: &ModernMember) -> Option<String> {
        let own = member.profile.classic.iter().flat_map(|classic| &classic.protocols);
        own.map(|(name, _)| name).find(|name| self.all_offer(name)).cloned()
    }

    fn all_offer(&self, protocol: &str) -> bool {
        let mut all =
            self.state.members().values().filter_map(|member| member.profile.classic.as_ref());
        all.all(|classic| classic.protocols.iter().any(|(name, _)| name == protocol))
    }
}

fn check_strings(request: &ClassicJoin<'_>) -> Result<(), GroupError> {
    let strings = [Some(request.member_id), request.instance_id, request.rack_id];
    let mut strings = strings.into_iter().flatten().chain(request.protocols.iter().map(|p| p.0));
    if let Some(long) = strings.find(|text| text.len() > MEMBER_STRING_BYTES_MAX) {
        let bytes = long.len();
        return Err(GroupError::invalid(format!(
            "A name in the request has {bytes} bytes and can't have more than \
             {MEMBER_STRING_BYTES_MAX}."
        )));
    }
    let bytes: usize = request.protocols.iter().map(|(_, metadata)| metadata.len()).sum();
    if request.protocols.len() > CLASSIC_PROTOCOLS_MAX || bytes > CLASSIC_PROTOCOL_BYTES_MAX {
        return Err(GroupError::invalid(format!(
            "A member can't offer more than {CLASSIC_PROTOCOLS_MAX} protocols, and \
             {CLASSIC_PROTOCOL_BYTES_MAX} bytes of metadata."
        )));
    }
    Ok(())
}
