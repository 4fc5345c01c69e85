//! Answers ConsumerGroupHeartbeat requests, with which members join, stay and leave.
//!
//! Everything that can be refused is refused before anything changes. So an error never comes with
//! records.

use std::rc::Rc;
use std::time::Duration;

use super::group::{ConsumerGroup, Records};
use super::member::{
    Current, JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, MemberState, Profile, Subscription,
};
use super::partitions::PartitionSet;
use super::pattern::Pattern;
use super::record::ModernRecord;
use super::request::{CallOutcome, Env, ErrorKind, GroupError, Heartbeat, HeartbeatAnswer};
use hutong_protocol::limits::MEMBER_STRING_BYTES_MAX;

/// The time allowed for committing new target assignments. A member that waits for them is told to
/// send its next heartbeat this long after they are due to be computed.
const TARGETS_COMMIT: Duration = Duration::from_millis(5);

type Answer = Result<HeartbeatAnswer, GroupError>;

impl ConsumerGroup {
    /// Answers a heartbeat. If the group doesn't exist and the epoch isn't 0, the caller must
    /// answer GROUP_ID_NOT_FOUND instead.
    pub fn heartbeat(&mut self, request: &Heartbeat<'_>, env: &Env<'_>) -> CallOutcome<Answer> {
        let mut records = Vec::new();
        let answer = check_request(request, env).and_then(|()| match request.member_epoch {
            LEAVE_EPOCH | LEAVE_STATIC_EPOCH => self.leave(request, env, &mut records),
            _ => self.stay(request, env, &mut records),
        });
        assert!(answer.is_ok() || records.is_empty(), "an error changes nothing");
        CallOutcome { records, answer }
    }

    fn leave(&mut self, request: &Heartbeat<'_>, env: &Env<'_>, records: &mut Records) -> Answer {
        let id = self.identify(request.member_id, request.instance_id)?;
        if request.member_epoch == LEAVE_STATIC_EPOCH {
            // A static member keeps its partitions until it returns or its session expires.
            let current = self.state.members()[&id].current.clone();
            let current =
                Current { epoch: LEAVE_STATIC_EPOCH, pending: PartitionSet::EMPTY, ..current };
            self.emit(records, ModernRecord::Current { id: id.clone(), current });
        } else {
            self.remove_members(std::slice::from_ref(&id), env, records);
        }
        Ok(HeartbeatAnswer {
            member_id: id,
            member_epoch: request.member_epoch,
            heartbeat_interval: env.settings.heartbeat_interval,
            assignment: None,
        })
    }

    fn stay(&mut self, request: &Heartbeat<'_>, env: &Env<'_>, records: &mut Records) -> Answer {
        self.check_room(request.member_id, request.instance_id, env)?;
        let place = match request.instance_id {
            None => self.dynamic_place(request)?,
            Some(instance) => self.static_place(request, instance)?,
        };
        let id = self.shared_id(request.member_id);
        let old = match &place {
            Membership::Member => Some(&id),
            Membership::InsteadOf(old) => Some(old),
            Membership::New => None,
        };
        let old = old.and_then(|id| self.state.members().get(id)).map(|member| &member.profile);
        let profile = updated_profile(old, request);
        self.check_new_subscription(old, &profile)?;

        // All checks are done, so the group may be changed from here on.
        if let Membership::InsteadOf(old) = &place {
            self.replace(old, &id, records);
        }
        let epoch = self.state.epoch();
        self.update(&id, profile, matches!(place, Membership::New), env, records);
        let has_new_epoch = self.state.epoch() > epoch;
        let changed = self.reconcile(&id, request.owned.as_ref(), env, records);
        self.timers.session(&id, env.now + env.settings.session_timeout);
        self.timers.no_longer_classic(&id);
        let current = &self.state.members()[&id].current;
        Ok(HeartbeatAnswer {
            member_epoch: current.epoch,
            heartbeat_interval: self.next_heartbeat(has_new_epoch, env),
            assignment: (changed || is_full(request)).then(|| current.assigned.clone()),
            member_id: id,
        })
    }

    /// When the member should send its next heartbeat. If it has changed the group and the new
    /// targets aren't ready, it shouldn't wait longer for them than necessary.
    fn next_heartbeat(&self, has_changed_group: bool, env: &Env<'_>) -> Duration {
        let usual = env.settings.heartbeat_interval;
        let due = self.pace.due().filter(|_| has_changed_group);
        due.map_or(usual, |due| usual.min(due.since(env.now) + TARGETS_COMMIT))
    }

    fn check_new_subscription(
        &self,
        old: Option<&Profile>,
        profile: &Profile,
    ) -> Result<(), GroupError> {
        let old = old.map(|old| &old.subscription);
        if old == Some(&profile.subscription) {
            return Ok(());
        }
        let regex = profile.subscription.regex.as_ref();
        if let Some(regex) = regex
            && old.and_then(|old| old.regex.as_ref()) != Some(regex)
        {
            Pattern::compile(regex).map_err(|why| {
                let message =
                    format!("SubscribedTopicRegex `{regex}` is not a valid expression: {why}.");
                GroupError::new(ErrorKind::InvalidRegularExpression, message)
            })?;
        }
        self.check_subscription(&profile.subscription)
    }

    fn dynamic_place(&self, request: &Heartbeat<'_>) -> Result<Membership, GroupError> {
        match self.state.members().get(request.member_id) {
            Some(member) => {
                check_epoch(&member.current, request)?;
                Ok(Membership::Member)
            }
            None if request.member_epoch == JOIN_EPOCH => Ok(Membership::New),
            None => Err(GroupError::unknown(request.member_id)),
        }
    }

    fn static_place(
        &self,
        request: &Heartbeat<'_>,
        instance: &str,
    ) -> Result<Membership, GroupError> {
        if request.member_epoch != JOIN_EPOCH {
            let id = self.identify(request.member_id, Some(instance))?;
            check_epoch(&self.state.members()[&id].current, request)?;
            return Ok(Membership::Member);
        }
        let Some(old) = self.state.member_of_instance(instance) else {
            let is_member = self.state.members().contains_key(request.member_id);
            return Ok(if is_member { Membership::Member } else { Membership::New });
        };
        let member = &self.state.members()[old];
        if **old == *request.member_id && member.current.epoch != LEAVE_STATIC_EPOCH {
            return Ok(Membership::Member);
        }
        if !member.is_classic() && member.current.epoch != LEAVE_STATIC_EPOCH {
            let message = format!(
                "Static member {} with instance id {instance} cannot join the group because the \
                 instance id is owned by {old} member.",
                request.member_id
            );
            return Err(GroupError::new(ErrorKind::UnreleasedInstanceId, message));
        }
        Ok(Membership::InsteadOf(old.clone()))
    }

    /// The shared id of the member that a request names. An instance id must belong to it.
    pub(super) fn identify(&self, id: &str, instance: Option<&str>) -> Result<Rc<str>, GroupError> {
        let Some(instance) = instance else {
            let found = self.state.members().get_key_value(id);
            return found.map(|(id, _)| id.clone()).ok_or_else(|| GroupError::unknown(id));
        };
        let owner = self.state.member_of_instance(instance).ok_or_else(|| {
            let message = format!("Instance id {instance} is unknown.");
            GroupError::new(ErrorKind::UnknownMemberId, message)
        })?;
        if **owner != *id {
            let message = format!(
                "Static member {id} with instance id {instance} was fenced by member {owner}."
            );
            return Err(GroupError::new(ErrorKind::FencedInstanceId, message));
        }
        Ok(owner.clone())
    }
}

/// The relation of a request to the existing members.
enum Membership {
    /// The request comes from a new member of the consumer group.
    New,
    /// The request comes from a known member of the consumer group.
    Member,
    /// The request comes from a consumer that replaces the static member with this member id.
    InsteadOf(Rc<str>),
}

fn check_request(request: &Heartbeat<'_>, env: &Env<'_>) -> Result<(), GroupError> {
    let strings = [
        ("MemberId", Some(request.member_id)),
        ("InstanceId", request.instance_id),
        ("RackId", request.rack_id),
    ];
    for (what, text) in strings {
        if text.is_some_and(str::is_empty) {
            return Err(GroupError::invalid(format!("{what} can't be empty.")));
        }
        if text.is_some_and(|text| text.len() > MEMBER_STRING_BYTES_MAX) {
            let message = format!("{what} can't be longer than {MEMBER_STRING_BYTES_MAX} bytes.");
            return Err(GroupError::invalid(message));
        }
    }
    if request.rebalance_timeout_ms.is_some_and(|millis| millis < 0) {
        return Err(GroupError::invalid("RebalanceTimeoutMs can't be negative."));
    }
    match request.member_epoch {
        JOIN_EPOCH => check_join(request)?,
        LEAVE_STATIC_EPOCH if request.instance_id.is_none() => {
            return Err(GroupError::invalid("InstanceId can't be null."));
        }
        LEAVE_STATIC_EPOCH | LEAVE_EPOCH | 1.. => {}
        _ => return Err(GroupError::invalid("MemberEpoch is invalid.")),
    }
    match request.server_assignor {
        Some(name) if !env.settings.assignors.iter().any(|offered| offered.name() == name) => {
            let names: Vec<_> =
                env.settings.assignors.iter().map(|offered| offered.name()).collect();
            let names = names.join(", ");
            let message =
                format!("ServerAssignor {name} is not supported. Supported assignors: {names}.");
            Err(GroupError::new(ErrorKind::UnsupportedAssignor, message))
        }
        _ => Ok(()),
    }
}

fn check_join(request: &Heartbeat<'_>) -> Result<(), GroupError> {
    let message = if request.rebalance_timeout_ms.is_none() {
        "RebalanceTimeoutMs must be provided in first request."
    } else if request.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
        "TopicPartitions must be empty when (re-)joining."
    } else if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
        "SubscribedTopicNames or SubscribedTopicRegex must be set in first request."
    } else {
        return Ok(());
    };
    Err(GroupError::invalid(message))
}

/// Checks a member's epoch. It may be one behind, since the answer with the new epoch may have been
/// lost. A member may also join again at any time, and then states that it owns nothing.
fn check_epoch(current: &Current, request: &Heartbeat<'_>) -> Result<(), GroupError> {
    let found = request.member_epoch;
    let epoch = current.epoch;
    if found == epoch || found == JOIN_EPOCH {
        return Ok(());
    }
    let is_retry = found == current.previous_epoch
        && request.owned.as_ref().is_some_and(|owned| is_within(owned, current));
    if found < epoch && is_retry {
        return Ok(());
    }
    let than = if found > epoch { "greater" } else { "smaller" };
    let message = format!(
        "The consumer group member has a {than} member epoch ({found}) than the one known by the \
         group coordinator ({epoch}). The member must abandon all its partitions and rejoin."
    );
    Err(GroupError::new(ErrorKind::FencedMemberEpoch, message))
}

/// Whether these owned partitions are possible for a member that has missed the last answer. Such a
/// member still owns the partitions that this answer told it to release.
fn is_within(owned: &PartitionSet, current: &Current) -> bool {
    let may =
        |partition| current.assigned.contains(partition) || current.pending.contains(partition);
    match current.state {
        MemberState::UnrevokedPartitions => owned.iter().all(may),
        _ => owned.is_subset(&current.assigned),
    }
}

/// Whether the request is a full one. It states everything about the member, and asks for its whole
/// assignment.
fn is_full(request: &Heartbeat<'_>) -> bool {
    let subscribes =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    request.member_epoch == JOIN_EPOCH
        || (request.rebalance_timeout_ms.is_some() && subscribes && request.owned.is_some())
}

fn updated_profile(old: Option<&Profile>, request: &Heartbeat<'_>) -> Profile {
    let text = |new: Option<&str>, old: Option<&Rc<str>>| {
        new.map_or(old.cloned(), |new| {
            // Reuse the old string if it is equal, so that equal profiles share their strings.
            Some(old.filter(|old| ***old == *new).cloned().unwrap_or_else(|| Rc::from(new)))
        })
    };
    let cut = |text: &str, old: Option<&Rc<str>>| {
        let cut = cut(text);
        old.filter(|old| ***old == *cut).cloned().unwrap_or_else(|| Rc::from(cut))
    };
    // A request to join has all fields. So if it names no assignor, it asks for the default, even
    // if the static member that it replaces asked for another one.
    let voter = old.filter(|_| request.member_epoch != JOIN_EPOCH);
    Profile {
        instance_id: text(request.instance_id, old.and_then(|old| old.instance_id.as_ref())),
        rack_id: text(request.rack_id, old.and_then(|old| old.rack_id.as_ref())),
        client_id: cut(request.client_id, old.map(|old| &old.client_id)),
        client_host: cut(request.client_host, old.map(|old| &old.client_host)),
        subscription: updated_subscription(old.map(|old| &old.subscription), request),
        server_assignor: text(
            request.server_assignor,
            voter.and_then(|old| old.server_assignor.as_ref()),
        ),
        rebalance_timeout_ms: request
            .rebalance_timeout_ms
            .or(old.map(|old| old.rebalance_timeout_ms))
            .unwrap_or_default(),
        classic: None,
    }
}

fn updated_subscription(
    old: Option<&Rc<Subscription>>,
    request: &Heartbeat<'_>,
) -> Rc<Subscription> {
    if let Some(old) = old
        && request.subscribed_topic_names.is_none()
        && request.subscribed_topic_regex.is_none()
    {
        return old.clone();
    }
    let old_names = || old.into_iter().flat_map(|old| &old.names).map(String::as_str).collect();
    let names: Vec<&str> = request.subscribed_topic_names.clone().unwrap_or_else(old_names);
    let old_regex = old.and_then(|old| old.regex.as_deref());
    Rc::new(Subscription::new(names, request.subscribed_topic_regex.or(old_regex)))
}

/// Shortens a client id or host to the longest length that is stored.
pub(super) fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(MEMBER_STRING_BYTES_MAX)]
}
