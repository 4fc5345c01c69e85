//! Moves a group with its members from one protocol to the other. Nobody has to stop. Each member
//! keeps its partitions, and is told the new assignment in its own protocol.

use std::rc::Rc;

use bytes::Bytes;

use super::classic::{self, Answer, Caller, ClassicGroupState, Context};
use super::consumer::not_found;
use super::live::Coordinator;
use super::modern::record::{decode_batch, encode_batch};
use super::modern::{
    CallOutcome, ConsumerGroup, Env, ErrorKind, GroupError, Heartbeat, HeartbeatAnswer,
    ModernRecord, PartitionSet, SwitchedGroup, SwitchedMember, embedded, fits, too_large,
};
use super::outbox::GroupFollowUp;
use super::record::{ClassicState, as_millis, millis};
use super::registry::LiveGroup;
use hutong_protocol::limits::CONSUMER_GROUP_BYTES_MAX;

impl Coordinator {
    /// Converts a classic group to the new protocol, because a first member of that protocol joins.
    ///
    /// # Errors
    /// If the group can't be switched or the member can't join. Then nothing has changed.
    pub(super) fn upgrade(
        &mut self,
        context: Context<'_>,
        env: &Env<'_>,
        id: &str,
        request: &Heartbeat<'_>,
    ) -> Result<CallOutcome<HeartbeatAnswer>, GroupError> {
        let refused = || not_found(id, "is not a consumer group");
        let live = self.groups.classic(id).ok_or_else(refused)?;
        if !env.settings.upgrades || live.protocol_type != embedded::CONSUMER {
            return Err(refused());
        }
        // During a rebalance, the members still have the partitions of their last recorded
        // assignment.
        let stored = context.store.group(id).and_then(|stored| stored.classic());
        let stored = stored.filter(|_| live.state != ClassicGroupState::Stable);
        let classic = to_switch(live, stored, env).map_err(|why| not_found(id, why))?;
        let CallOutcome { mut records, answer: mut group } =
            ConsumerGroup::from_classic(&classic, env)?;
        let joined = group.heartbeat(request, env);
        let answer = joined.answer?;
        records.extend(joined.records);
        let outcome = CallOutcome { records, answer };
        if !fits(id, &outcome) {
            return Err(too_large());
        }
        if !can_be_read(&outcome.records) {
            let message = "A member of the group says more of itself than the consumer protocol \
                           keeps of one that speaks the classic one.";
            return Err(GroupError::new(ErrorKind::GroupMaxSizeReached, message));
        }
        self.classic().let_go(id);
        self.groups.put(id, LiveGroup::Modern(group));
        Ok(outcome)
    }

    /// If all remaining members are classic, turns the group back into a classic one. The answer
    /// waits until that is recorded.
    pub(super) fn downgrade(
        &mut self,
        context: Context<'_>,
        env: &Env<'_>,
        id: &str,
        answer: Option<(Caller, Answer)>,
    ) -> bool {
        if !env.settings.downgrades {
            return false;
        }
        let Some(group) = self.groups.modern(id).and_then(ConsumerGroup::to_classic) else {
            return false;
        };
        let group = from_switch(&group, context, env);
        let too_large = group.said_bytes() > CONSUMER_GROUP_BYTES_MAX
            || group.assignment_bytes() > CONSUMER_GROUP_BYTES_MAX;
        if too_large || group.members().len() > context.settings.members_max {
            return false;
        }
        let then = answer.map_or(GroupFollowUp::Nothing, |(caller, answer)| {
            GroupFollowUp::Answer(caller, answer)
        });
        self.classic().adopt(context, id, group, then);
        true
    }
}

/// Whether every replica can read these records. A member of a classic group may have more metadata
/// than a record of the new protocol can hold.
fn can_be_read(records: &[ModernRecord]) -> bool {
    let mut bytes = Vec::new();
    encode_batch(records, &mut bytes);
    decode_batch(&bytes).is_ok()
}

const UNREADABLE: &str = "is not a consumer group";
const CUSTOM_ASSIGNOR: &str = "is a classic group whose assignor adds data of its own to \
     assignments, which the consumer protocol would lose: give its members one of the client's \
     standard assignors first, or stop them all";

/// Converts a classic group to the form that the new protocol takes over. If that is impossible,
/// the error is the end of a message for the client that begins with "Group ID".
fn to_switch(
    group: &classic::ClassicGroup,
    stored: Option<&ClassicState>,
    env: &Env<'_>,
) -> Result<SwitchedGroup, &'static str> {
    let protocol = group.protocol.clone().or_else(|| group.elect_protocol());
    // A member that doesn't know its id yet will join again without it.
    let members = group.members().iter().filter(|(_, member)| !member.is_new);
    let mut names_unknown = false;
    let members = members.map(|(id, member)| {
        let metadata = member.metadata(protocol.as_deref());
        let said = embedded::subscription(&metadata).ok_or(UNREADABLE)?;
        let before = stored.map(|stored| stored.members.iter().find(|stored| stored.id == *id));
        let assignment = match before {
            None => &member.assignment[..],
            Some(stored) => stored.map_or(&[][..], |stored| &stored.assignment[..]),
        };
        let given = embedded::assignment(assignment).ok_or(UNREADABLE)?;
        if given.has_user_data {
            return Err(CUSTOM_ASSIGNOR);
        }
        let assigned = embedded::known(&given.partitions, env.topics);
        let claimed = embedded::known(&said.owned, env.topics);
        names_unknown |= assigned.lacks_some || claimed.lacks_some;
        Ok(SwitchedMember {
            member_id: Rc::from(id.as_str()),
            instance_id: member.instance_id.as_deref().map(Rc::from),
            client_id: Rc::from(member.client_id.as_str()),
            client_host: Rc::from(member.client_host.as_str()),
            rack_id: said.rack_id.map(Rc::from),
            session_timeout_ms: as_millis(member.session_timeout),
            rebalance_timeout_ms: as_millis(member.rebalance_timeout),
            protocols: member.protocols.iter().map(|(n, m)| (n.clone(), m.to_vec())).collect(),
            topics: said.topics.into_iter().map(str::to_owned).collect(),
            assigned: assigned.partitions,
            claimed: claimed.partitions,
        })
    });
    let members = members.collect::<Result<Vec<_>, _>>()?;
    Ok(SwitchedGroup { generation: group.generation, protocol, members, names_unknown })
}

/// A group of the new protocol in the form that the classic one takes over. It is stable, and each
/// member keeps its partitions.
fn from_switch(
    switched: &SwitchedGroup,
    context: Context<'_>,
    env: &Env<'_>,
) -> classic::ClassicGroup {
    let mut group = classic::ClassicGroup::empty(None);
    group.state = ClassicGroupState::Stable;
    group.generation = switched.generation;
    group.protocol_type = embedded::CONSUMER.to_owned();
    group.protocol = switched.protocol.clone();
    group.changed_at = context.now.wallclock.0;
    for member in &switched.members {
        let protocols = member.protocols.iter();
        let protocols: Vec<(String, Bytes)> =
            protocols.map(|(name, said)| (name.clone(), Bytes::copy_from_slice(said))).collect();
        let session_timeout = millis(member.session_timeout_ms);
        let own = classic::LiveMember {
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            session_timeout,
            rebalance_timeout: millis(member.rebalance_timeout_ms),
            assignment: assignment(&protocols, &member.assigned, env),
            protocols,
            deadline: Some(context.now.time + session_timeout),
            ..classic::LiveMember::default()
        };
        group.insert(member.member_id.to_string(), own);
    }
    group
}

fn assignment(protocols: &[(String, Bytes)], assigned: &PartitionSet, env: &Env<'_>) -> Bytes {
    let said = protocols.first().and_then(|(_, said)| embedded::subscription(said));
    embedded::to_assignment(said.map_or(0, |said| said.version), assigned, env.topics)
}
