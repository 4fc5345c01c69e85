//! The requests of members of the new consumer protocol, and their removal when they are silent.

use std::rc::Rc;

use super::classic::{Answer, Caller, Context};
use super::live::Coordinator;
use super::modern::member::JOIN_EPOCH;
use super::modern::{
    CallOutcome, ConsumerGroup, Env, ErrorKind, GroupError, Heartbeat, HeartbeatAnswer,
    ModernRecord,
};
use super::outbox::GroupFollowUp;
use super::record::Record;
use super::registry::LiveGroup;
use hutong_protocol::model::time::Time;

impl Coordinator {
    /// Handles ConsumerGroupHeartbeat, by which a member of the new protocol joins, stays, or
    /// leaves. The answer waits until its records and all earlier records of the group are applied.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        context: Context<'_>,
        env: &Env<'_>,
        caller: Caller,
        group: &str,
        request: &Heartbeat<'_>,
    ) {
        let beaten = match self.check_heartbeat(context, group, request) {
            Ok(()) => self.beat(context, env, group, request),
            Err(error) => Err(error),
        };
        let CallOutcome { records, answer } = match beaten {
            Ok(outcome) => outcome,
            Err(error) => return self.outbox.answer(caller, Answer::Heartbeat(Err(error))),
        };
        let answer = Answer::Heartbeat(answer);
        let went = records.iter().any(|r| matches!(r, ModernRecord::MemberGone { .. }));
        if !(went && self.downgrade(context, env, group, Some((caller, answer.clone())))) {
            self.carry(group, records, caller, answer);
        }
    }

    /// Passes a heartbeat to its consumer group. A joining member may first create the group, or
    /// convert a classic one. The outer error means that no group of the new protocol took the
    /// request.
    fn beat(
        &mut self,
        context: Context<'_>,
        env: &Env<'_>,
        id: &str,
        request: &Heartbeat<'_>,
    ) -> Result<CallOutcome<Result<HeartbeatAnswer, GroupError>>, GroupError> {
        let joins = request.member_epoch == JOIN_EPOCH;
        let CallOutcome { records, answer } = match self.groups.get_mut(id) {
            Some(LiveGroup::Modern(group)) if joins || group.state().epoch() > 0 => {
                return Ok(group.ask(id, env, |group| group.heartbeat(request, env)));
            }
            Some(LiveGroup::Modern(_)) => return Err(not_found(id, "not found")),
            Some(LiveGroup::Classic(_)) if !joins => {
                return Err(not_found(id, "is not a consumer group"));
            }
            Some(LiveGroup::Classic(group)) if !group.members().is_empty() => {
                self.upgrade(context, env, id, request)?
            }
            Some(LiveGroup::Classic(_)) | None => self.begin(context, env, id, request)?,
        };
        Ok(CallOutcome { records, answer: Ok(answer) })
    }

    /// Handles the first member of a group that is new or empty, and isn't live with the new
    /// protocol.
    ///
    /// # Errors
    /// If the member can't join. Then nothing has changed.
    fn begin(
        &mut self,
        context: Context<'_>,
        env: &Env<'_>,
        id: &str,
        request: &Heartbeat<'_>,
    ) -> Result<CallOutcome<HeartbeatAnswer>, GroupError> {
        let stored = context.store.group(id);
        let past = match self.groups.classic(id) {
            Some(classic) => classic.past.as_deref(),
            None => stored.and_then(|stored| stored.modern()),
        };
        if past.is_none() && request.member_epoch != JOIN_EPOCH {
            return Err(not_found(id, "not found"));
        }
        if stored.is_none() && self.groups.is_full(context.store, context.settings.stored_bytes_max)
        {
            let message = format!(
                "The coordinator keeps {} groups, and has no room for more: delete unused ones \
                 with 'hutong group delete --idle 1d'.",
                context.store.len()
            );
            return Err(GroupError::new(ErrorKind::PolicyViolation, message));
        }
        let past = past.cloned().unwrap_or_default();
        let mut group = ConsumerGroup::take_over(past, env);
        let CallOutcome { records, answer } =
            group.ask(id, env, |group| group.heartbeat(request, env));
        let answer = answer?;
        self.groups.put(id, LiveGroup::Modern(group));
        Ok(CallOutcome { records, answer })
    }

    /// Appends the records of a request. The answer waits until they are applied or, if there are
    /// none, until the group's earlier ones are.
    pub(super) fn carry(
        &mut self,
        id: &str,
        records: Vec<ModernRecord>,
        caller: Caller,
        answer: Answer,
    ) {
        if !records.is_empty() {
            return self.append(id, records, GroupFollowUp::Answer(caller, answer));
        }
        if self.groups.is_applied(id) {
            self.outbox.answer(caller, answer);
        } else {
            self.outbox.answer_after_last(caller, answer);
        }
        self.groups.finish_event(id);
    }

    fn append(&mut self, id: &str, records: Vec<ModernRecord>, then: GroupFollowUp) {
        let record = Record::Modern { group: id.to_owned(), records };
        let number = self.outbox.propose(record, then);
        self.groups.recorded(id, number);
        self.groups.finish_event(id);
    }

    /// Runs the timers that are due in the consumer groups of both protocols.
    pub fn expire(&mut self, context: Context<'_>, env: &Env<'_>) {
        while let Some(id) = self.groups.next_due(env.now) {
            let Some(LiveGroup::Modern(group)) = self.groups.get_mut(&id) else {
                self.classic().expire(context, &id);
                continue;
            };
            let CallOutcome { records, answer: gone } = group.expire(env);
            if !gone.is_empty() && self.downgrade(context, env, &id, None) {
                continue;
            }
            if records.is_empty() {
                self.groups.finish_event(&id);
            } else {
                self.append(&id, records, GroupFollowUp::Nothing);
            }
        }
    }

    /// Removes members of a group of either protocol, as if their sessions had timed out. They lose
    /// their partitions, and can't commit until they have joined again.
    pub(crate) fn fence(
        &mut self,
        context: Context<'_>,
        env: &Env<'_>,
        id: &str,
        members: &[Rc<str>],
    ) {
        let Some(LiveGroup::Modern(group)) = self.groups.get_mut(id) else {
            for member in members {
                // The only error is that the member is gone already.
                let _ = self.classic().leave(context, id, member, None);
            }
            return;
        };
        let records = group.fence(members, env);
        if !records.is_empty() && !self.downgrade(context, env, id, None) {
            self.append(id, records, GroupFollowUp::Nothing);
        }
    }

    /// When `expire` must be called next. The time may be too early, but never too late.
    pub fn next_deadline(&self) -> Option<Time> {
        self.groups.next_deadline()
    }
}

pub(super) fn not_found(id: &str, what: &str) -> GroupError {
    GroupError::new(ErrorKind::GroupIdNotFound, format!("Group {id} {what}."))
}
