//! The requests of members of the classic protocol, whichever protocol their group uses.

use super::classic::{Answer, Caller, Context, Fault, Join, Joined, MemberRef, Sync, Synced};
use super::live::Coordinator;
use super::modern::{CallOutcome, ClassicJoin, ConsumerGroup, Env, embedded};
use super::record::as_millis;
use super::registry::LiveGroup;

/// From this version on, OffsetCommit can answer that a group doesn't exist. In older versions the
/// answer is a wrong generation.
const GROUP_NOT_FOUND_FROM: i16 = 9;

impl Coordinator {
    /// Handles JoinGroup: a member joins, for the first time or again.
    pub fn join(&mut self, context: Context<'_>, env: &Env<'_>, join: Join) {
        match self.mixed(&join.group) {
            Some(_) => self.join_mixed(context, env, &join),
            // Not a mixed group. A group of the new protocol without members also comes here, and
            // starts again as a classic one.
            None => self.classic().join(context, join),
        }
    }

    /// Handles SyncGroup: a member asks for its assignment.
    pub fn sync(&mut self, context: Context<'_>, env: &Env<'_>, sync: Sync) {
        let Some(group) = self.mixed(&sync.member.group) else {
            return self.classic().sync(context, sync);
        };
        let caller = sync.caller;
        let member = &sync.member;
        let instance = member.instance_id.as_deref();
        let CallOutcome { records, answer } =
            group.classic_sync(&member.member_id, instance, member.generation, env);
        let answer = answer.map_err(Fault::from).and_then(|assigned| {
            if sync.protocol_type.as_deref().is_some_and(|theirs| theirs != embedded::CONSUMER) {
                return Err(Fault::InconsistentProtocol);
            }
            let member = group.state().members().get(member.member_id.as_str());
            let classic = member.and_then(|member| member.profile.classic.as_ref());
            let protocol = classic.and_then(|classic| classic.protocols.first());
            let said = protocol.and_then(|(_, said)| embedded::subscription(said));
            let version = said.map_or(0, |said| said.version);
            Ok(Synced {
                protocol_type: embedded::CONSUMER.to_owned(),
                // The protocol that the member was told when it joined.
                protocol: sync.protocol.or(protocol.map(|p| p.0.clone())).unwrap_or_default(),
                assignment: embedded::to_assignment(version, &assigned, env.topics),
            })
        });
        self.carry(&member.group, records, caller, Answer::Sync(answer));
    }

    /// A member of a consumer group reports that it is alive. The answer needn't wait for any
    /// journal record, since the worst outcome is that the member joins again.
    ///
    /// # Errors
    /// The fault tells the member to join again, or to join as a new member.
    pub fn heartbeat(
        &mut self,
        context: Context<'_>,
        env: &Env<'_>,
        member: &MemberRef,
    ) -> Result<(), Fault> {
        let group = match self.groups.get_mut(&member.group) {
            Some(LiveGroup::Classic(group)) => return group.heartbeat(context.now.time, member),
            Some(LiveGroup::Modern(group)) => group,
            None => return Err(Fault::UnknownMember),
        };
        let instance = member.instance_id.as_deref();
        let outcome = group.classic_heartbeat(&member.member_id, instance, member.generation, env);
        self.groups.finish_event(&member.group);
        outcome.answer.map_err(Fault::from)
    }

    /// Members leave. Each is named by its id and instance id. A classic group answers at once, and
    /// a group of the new protocol once the departure is recorded.
    pub fn leave(
        &mut self,
        context: Context<'_>,
        env: &Env<'_>,
        caller: Caller,
        group: &str,
        leaving: &[(&str, Option<&str>)],
    ) {
        let Some(live) = self.mixed(group) else {
            let left = leaving.iter().map(|(member_id, instance_id)| {
                self.classic().leave(context, group, member_id, *instance_id)
            });
            let left = left.collect();
            return self.outbox.answer(caller, Answer::Left(left));
        };
        let CallOutcome { records, answer } = live.classic_leave(leaving, env);
        let left = answer.into_iter().map(|left| left.map(drop).map_err(Fault::from)).collect();
        self.carry(group, records, caller, Answer::Left(left));
    }

    /// Whether a request of this version may commit offsets for this member of a consumer group, or
    /// without a member.
    ///
    /// # Errors
    /// The reason why the member may not commit offsets.
    pub fn may_commit(
        &mut self,
        context: Context<'_>,
        member: &MemberRef,
        version: i16,
    ) -> Result<(), Fault> {
        match self.groups.get_mut(&member.group) {
            Some(LiveGroup::Classic(group)) => return group.may_commit(context.now.time, member),
            Some(LiveGroup::Modern(group)) if !group.state().members().is_empty() => {
                let id = &member.member_id;
                let epoch = member.generation;
                return Ok(group.state().check_commit(id, epoch, Some(version))?);
            }
            Some(LiveGroup::Modern(_)) | None => {}
        }
        // Anybody may commit offsets for a group without members.
        match context.store.group(&member.group) {
            _ if member.generation < 0 => Ok(()),
            Some(_) => Err(Fault::UnknownMember),
            None if version >= GROUP_NOT_FOUND_FROM => Err(Fault::NoSuchGroup),
            None => Err(Fault::IllegalGeneration),
        }
    }

    /// The consumer group, if it uses the new protocol and has members. A classic member then makes
    /// it a *mixed* group.
    fn mixed(&mut self, id: &str) -> Option<&mut ConsumerGroup> {
        match self.groups.get_mut(id) {
            Some(LiveGroup::Modern(group)) if !group.state().members().is_empty() => Some(group),
            _ => None,
        }
    }

    fn join_mixed(&mut self, context: Context<'_>, env: &Env<'_>, join: &Join) {
        let id = join.group.as_str();
        let caller = join.caller;
        let refused = |fault| Answer::Join(Joined::refused(fault, join.member_id.clone()));
        let bounds = context.settings.session_timeout_min..=context.settings.session_timeout_max;
        if !bounds.contains(&join.session_timeout) {
            return self.outbox.answer(caller, refused(Fault::InvalidSessionTimeout));
        }
        if join.member_id.is_empty() && join.instance_id.is_none() && join.takes_id_first {
            let refused = Joined::refused(Fault::MemberIdRequired, join.new_member_id.clone());
            return self.outbox.answer(caller, Answer::Join(refused));
        }
        if !self.has_room_for(context, join) {
            return self.outbox.answer(caller, refused(Fault::GroupFull));
        }
        let Some(group) = self.mixed(id) else { return };
        let outcome = group.ask(id, env, |group| ask_to_join(group, join, env));
        let answer = outcome.answer.map_or_else(|error| refused(error.into()), Answer::Join);
        // The last member of the new protocol may have returned as a classic one.
        let changed = !outcome.records.is_empty();
        if !(changed && self.downgrade(context, env, id, Some((caller, answer.clone())))) {
            self.carry(id, outcome.records, caller, answer);
        }
    }
}

fn ask_to_join(
    group: &mut ConsumerGroup,
    join: &Join,
    env: &Env<'_>,
) -> CallOutcome<Result<Joined, super::modern::GroupError>> {
    let has_no_id = join.member_id.is_empty();
    let member_id = if has_no_id { &join.new_member_id } else { &join.member_id };
    let said = join.protocols.first().and_then(|(_, said)| embedded::subscription(said));
    let Some(said) = said else {
        let message = "The member's metadata is not that of a consumer.".to_owned();
        let kind = super::modern::ErrorKind::InconsistentGroupProtocol;
        let error = super::modern::GroupError::new(kind, message);
        return CallOutcome { records: Vec::new(), answer: Err(error) };
    };
    let protocols = join.protocols.iter().map(|(name, said)| (name.as_str(), &said[..]));
    let owned = embedded::known(&said.owned, env.topics);
    let request = ClassicJoin {
        member_id,
        has_no_id,
        instance_id: join.instance_id.as_deref(),
        client_id: &join.client_id,
        client_host: &join.client_host,
        session_timeout_ms: as_millis(join.session_timeout),
        rebalance_timeout_ms: as_millis(join.rebalance_timeout),
        protocol_type: &join.protocol_type,
        protocols: protocols.collect(),
        owned: owned.partitions,
        names_unknown: owned.lacks_some,
        rack_id: said.rack_id,
        topics: said.topics,
    };
    let CallOutcome { records, answer } = group.classic_join(&request, env);
    let answer = answer.map(|joined| Joined {
        member_id: joined.member_id.to_string(),
        generation: joined.generation,
        protocol_type: embedded::CONSUMER.to_owned(),
        protocol: Some(joined.protocol),
        // There is no leader among the members, since the coordinator assigns.
        ..Joined::default()
    });
    CallOutcome { records, answer }
}
