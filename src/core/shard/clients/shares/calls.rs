//! A ShareFetch or ShareAcknowledge request, from its checks to its response.

use std::rc::Rc;

use kafka_protocol::messages::GroupId;

use super::Sharing;
use super::gather::Reading;
use super::spot::Named;
use super::taken::Taken;
use crate::metadata::access::quota::QuotaKey;
use crate::queues::{Owner, Refusal, Want};
use crate::replicated::Caller;
use crate::shard::boundary::request_ids::Ticket;
use crate::shard::clients::fetch::{Found, Response};
use hutong_protocol::kafka::api::api_index;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::{FETCH_KEY, SharePartition, ShareResponse, Told};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// How long a call waits for the commit of its acknowledgements. Clients give up after 30 s.
const COMMIT_MS_MAX: u32 = 20_000;

/// What a call waits for.
#[derive(Debug)]
pub(super) enum Phase {
    /// Its next turn at the CPU.
    Running,
    /// Records, in the lines of its partitions.
    Parked,
    /// The disk.
    Reading(Reading),
    /// The commits in `missing`. It gathers no more.
    Confirming,
}

#[derive(Debug)]
pub(super) struct Call {
    pub ticket: Ticket,
    pub group: Rc<str>,
    pub owner: Owner,
    /// Sorted by topic and partition.
    pub parts: Vec<Part>,
    /// Until when it waits for records.
    pub deadline: Time,
    pub records_left: usize,
    pub bytes_left: usize,
    pub has_records: bool,
    /// Whether its request has `FROM_START_TAG`.
    pub from_start: bool,
    /// The part with which it begins, and how many it has been through since it last woke.
    pub first: usize,
    pub visited: usize,
    /// What it still takes from the part that it is at.
    pub want: Option<Want>,
    /// How often it has waited for the disk since it has records.
    pub disk_waits: u32,
    /// The Raft groups in which it has records of ordered queues. It waits for their commit, so
    /// that no other leader delivers an earlier record of the same key afterwards.
    pub ordered: Vec<RaftGroupId>,
    phase: Phase,
    /// The time under which it is in the timers.
    timer: Option<Time>,
    /// The Raft groups whose commit it waits for.
    missing: Vec<RaftGroupId>,
    refusal: Option<Refusal>,
}

/// One partition of a call.
#[derive(Debug)]
pub(super) struct Part {
    pub named: Named,
    pub raft_group: Option<RaftGroupId>,
    /// Why it can't be read.
    pub error: ErrorCode,
    /// Whether it is in the session of a ShareFetch.
    pub is_read: bool,
    /// The result of its acknowledgements, if it had any.
    pub acknowledged: Option<Result<(), Refusal>>,
    pub taken: Taken,
}

impl Part {
    pub fn new(named: Named, raft_group: Option<RaftGroupId>, error: ErrorCode) -> Part {
        Part { named, raft_group, error, is_read: false, acknowledged: None, taken: Taken::new() }
    }
}

impl Call {
    pub fn is_fetch(&self) -> bool {
        self.ticket.header.api_key == FETCH_KEY
    }

    /// Gives up on a Raft group. What was acknowledged there may or may not count.
    fn fail(&mut self, raft_group: RaftGroupId, code: ErrorCode) {
        self.ordered.retain(|it| *it != raft_group);
        let is_missing = self.missing.extract_if(.., |it| *it == raft_group).count() > 0;
        for part in self.parts.iter_mut().filter(|part| part.raft_group == Some(raft_group)) {
            // Java's consumer ends at most other errors of a fetch.
            (part.error, part.taken) = (ErrorCode::NOT_LEADER_OR_FOLLOWER, Taken::new());
            if is_missing && part.acknowledged == Some(Ok(())) {
                part.acknowledged = Some(Err((code, "")));
            }
        }
    }

    /// Whether it has nothing to tell yet, and time left.
    fn may_wait(&self, now: Time) -> bool {
        let has_failed = self.parts.iter().any(|part| part.is_read && !part.error.is_none());
        let is_served = self.has_records || self.records_left == 0 || self.bytes_left == 0;
        !is_served && !has_failed && now < self.deadline
    }
}

impl Sharing<'_> {
    pub(super) fn begin_call(
        &mut self,
        ticket: Ticket,
        group: &Option<GroupId>,
    ) -> (Caller, Box<Call>) {
        self.connections.hold(ticket.id);
        self.state.next_caller += 1;
        let call = Call {
            ticket,
            group: Rc::from(group.as_ref().map_or("", |id| id)),
            owner: Owner(u64::MAX),
            parts: Vec::new(),
            deadline: self.now.time,
            records_left: 0,
            bytes_left: 0,
            has_records: false,
            from_start: false,
            first: 0,
            visited: 0,
            want: None,
            disk_waits: 0,
            ordered: Vec::new(),
            phase: Phase::Running,
            timer: None,
            missing: Vec::new(),
            refusal: None,
        };
        (Caller(self.state.next_caller), Box::new(call))
    }

    /// Refuses a whole call. If it `waits` for its deadline, its client doesn't come back at once.
    pub(super) fn refuse(
        &mut self,
        caller: Caller,
        mut call: Box<Call>,
        why: Refusal,
        waits: bool,
    ) {
        call.refusal = Some(why);
        self.put(caller, call, if waits { Phase::Parked } else { Phase::Confirming });
    }

    /// Lets a call's response wait until all records of a Raft group so far are committed.
    pub(super) fn confirm(&mut self, caller: Caller, call: &mut Call, raft_group: RaftGroupId) {
        if let Some(leader) = self.leader(raft_group) {
            leader.confirm(caller);
            call.missing.push(raft_group);
        }
    }

    /// Begins to gather for a call whose acknowledgements are carried out.
    pub(super) fn start(&mut self, caller: Caller, call: Box<Call>) {
        // Those that wait already come first, also for the locks that this call has just freed.
        self.serve_lines();
        self.go_on(caller, call);
    }

    /// Lets a call gather, as far as it can now.
    fn go_on(&mut self, caller: Caller, mut call: Box<Call>) {
        let phase = match self.gather(caller, &mut call) {
            Some(phase) => phase,
            None if call.may_wait(self.now.time) => Phase::Parked,
            None => Phase::Confirming,
        };
        self.put(caller, call, phase);
    }

    /// Lets a call wait, or answers it if there is nothing left to wait for.
    fn put(&mut self, caller: Caller, mut call: Box<Call>, phase: Phase) {
        if matches!(phase, Phase::Confirming) {
            while let Some(raft_group) = call.ordered.pop() {
                self.confirm(caller, &mut call, raft_group);
            }
        }
        call.timer = match phase {
            Phase::Confirming if call.missing.is_empty() => return self.respond(&mut call),
            Phase::Confirming => Some(self.now.time.after_ms(COMMIT_MS_MAX)),
            Phase::Parked => Some(call.deadline),
            Phase::Running | Phase::Reading(_) => None,
        };
        match phase {
            Phase::Running => self.state.runnable.push(caller),
            Phase::Parked => {
                (call.visited, call.want) = (0, None);
                for part in call.parts.iter().filter(|part| part.is_read) {
                    let line = self.state.lines.get_mut(part.named, &call.group);
                    line.map(|line| line.waiting.insert(caller));
                }
            }
            _ => {}
        }
        call.phase = phase;
        self.state.timers.extend(call.timer.map(|at| (at, caller)));
        self.state.calls.insert(caller, call);
    }

    /// Takes a call out of all that it waits in.
    fn take(&mut self, caller: Caller) -> Option<Box<Call>> {
        let mut call = self.state.calls.remove(&caller)?;
        call.timer.take().map(|at| self.state.timers.remove(&(at, caller)));
        for part in call.parts.iter().filter(|part| part.is_read) {
            match call.phase {
                Phase::Parked => {
                    let line = self.state.lines.get_mut(part.named, &call.group);
                    line.map(|line| line.waiting.remove(&caller));
                }
                // It may have been woken for a line that it hasn't reached, or won't empty.
                Phase::Running | Phase::Reading(_) => {
                    self.state.lines.stir(part.named, &call.group)
                }
                Phase::Confirming => break,
            }
        }
        Some(call)
    }

    fn phase(&self, caller: Caller) -> Option<&Phase> {
        self.state.calls.get(&caller).map(|call| &call.phase)
    }

    /// Lets a call go on that waits for records or for its turn.
    pub(super) fn run(&mut self, caller: Caller) {
        if matches!(self.phase(caller), Some(Phase::Running | Phase::Parked))
            && let Some(call) = self.take(caller)
        {
            self.go_on(caller, call);
        }
    }

    /// Lets a call go on whose read is done.
    pub(super) fn on_found(&mut self, caller: Caller, found: Result<Found, ErrorCode>) {
        let Some(Phase::Reading(reading)) = self.phase(caller) else { return };
        let (reading, mut call) = (reading.clone(), self.take(caller).expect("it was just seen"));
        call.disk_waits += u32::from(call.has_records);
        // Others may have been faster, so the call looks at this queue again in any case.
        self.take_found(&mut call, reading, found);
        self.go_on(caller, call);
    }

    /// Lets a call be answered with what it has.
    pub(super) fn end_gathering(&mut self, caller: Caller) {
        if !matches!(self.phase(caller), Some(Phase::Confirming))
            && let Some(call) = self.take(caller)
        {
            self.put(caller, call, Phase::Confirming);
        }
    }

    /// The same for all calls.
    pub(crate) fn end_all_gathering(&mut self) {
        self.callers().into_iter().for_each(|caller| self.end_gathering(caller));
    }

    pub(super) fn callers(&self) -> Vec<Caller> {
        self.state.calls.keys().copied().collect()
    }

    /// Serves the stirred lines, each from its front, as long as its queue has something to give.
    pub(super) fn serve_lines(&mut self) {
        for (named, group) in self.state.lines.take_stirred() {
            while let Some(line) = self.state.lines.get_mut(named, &group)
                && let Some(&caller) = line.waiting.first()
                && self.has_offer(named, &group)
            {
                self.run(caller);
                if !matches!(self.phase(caller), None | Some(Phase::Confirming)) {
                    break;
                }
            }
        }
    }

    /// Notes that a batch of a leader's records has been applied.
    pub(crate) fn applied(&mut self, raft_group: RaftGroupId, batch: u64) {
        for caller in self.leader(raft_group).map(|it| it.applied(batch)).into_iter().flatten() {
            let Some(call) = self.state.calls.get_mut(&caller) else { continue };
            if let Some(at) = call.missing.iter().position(|it| *it == raft_group) {
                call.missing.swap_remove(at);
            }
            if call.missing.is_empty()
                && matches!(call.phase, Phase::Confirming)
                && let Some(mut call) = self.take(caller)
            {
                self.respond(&mut call);
            }
        }
    }

    /// Sends the calls that have to do with a Raft group to its new leader.
    pub(super) fn on_leader_gone(&mut self, raft_group: RaftGroupId) {
        for caller in self.callers() {
            let parts = &self.state.calls[&caller].parts;
            if parts.iter().any(|part| part.raft_group == Some(raft_group)) {
                let mut call = self.take(caller).expect("it was just seen");
                call.fail(raft_group, ErrorCode::NOT_LEADER_OR_FOLLOWER);
                self.put(caller, call, Phase::Confirming);
            }
        }
    }

    /// Ends the waits whose time is up.
    pub(super) fn expire_calls(&mut self) {
        while let Some(&(_, caller)) = self.state.timers.first().filter(|it| it.0 <= self.now.time)
        {
            let mut call = self.take(caller).expect("its timer goes with it");
            if matches!(call.phase, Phase::Confirming) {
                call.missing
                    .clone()
                    .into_iter()
                    .for_each(|it| call.fail(it, ErrorCode::REQUEST_TIMED_OUT));
            }
            self.put(caller, call, Phase::Confirming);
        }
    }

    fn respond(&mut self, call: &mut Call) {
        let (ticket, connection) = (call.ticket, call.ticket.connection());
        // The records of a session that has ended are no longer its own.
        let is_open = self.state.sessions.get_mut(call.owner).is_some();
        for part in &mut call.parts {
            if is_open { part.taken.seal() } else { part.taken = Taken::new() }
        }
        let has_news = |it: &Part| !it.error.is_none() || it.taken.bytes() > 0;
        call.parts.retain(|part| part.acknowledged.is_some() || has_news(part));
        let (key, now) = (QuotaKey::FetchedBytes, self.now.time);
        let bytes = call.parts.iter().map(|part| part.taken.bytes()).sum();
        if self.quotas.spend(connection, key, bytes, now) {
            self.quotas.throttle(connection, key, now, self.connections);
        }
        let api = api_index(ticket.header.api_key).expect("what isn't offered isn't answered");
        let partitions: Vec<_> = call.parts.iter().map(|part| self.in_response(part)).collect();
        let listener = self.connections.listener(connection);
        let mut endpoints: Vec<_> =
            partitions.iter().filter_map(|it| self.cluster.hint(it.leader, listener)).collect();
        endpoints.sort_unstable_by_key(|endpoint| endpoint.node_id);
        endpoints.dedup();
        let error = told(call.refusal);
        let codes = partitions
            .iter()
            .map(|it| if it.acknowledged.0.is_none() { it.fetched.0 } else { it.acknowledged.0 });
        codes.chain([error.0]).for_each(|code| self.connections.traffic.error(api, code));
        let frame = ShareResponse {
            throttle_ms: self.connections.throttle_ms(connection),
            error,
            lock_ms: self.catalog.group_configs().of_share(&call.group).lock_ms as i32,
            partitions: &partitions,
            endpoints: &endpoints,
        }
        .encode(&ticket.header);
        let (mut response, mut at) = (Response::new(), 0);
        for splice in &frame.splices {
            response.bytes(&frame.bytes[std::mem::replace(&mut at, splice.at)..splice.at]);
            call.parts[splice.partition_index].taken.write(&mut response);
        }
        response.bytes(&frame.bytes[at..]);
        self.connections.answer_with(api, ticket.id, response.finish());
    }

    fn in_response<'p>(&self, part: &'p Part) -> SharePartition<'p> {
        let has_moved = part.error == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        let topic = has_moved.then(|| self.catalog.topic_by_id(&part.named.0)).flatten();
        let moved =
            topic.and_then(|topic| crate::shard::clients::fetch::place(topic, part.named.1));
        SharePartition {
            topic: part.named.0,
            partition: part.named.1,
            fetched: (part.error, None),
            acknowledged: told(part.acknowledged.and_then(Result::err)),
            leader: moved.and_then(|placement| self.cluster.other_leader_of(placement)),
            records_bytes: part.taken.bytes(),
            acquired: &part.taken.acquired,
        }
    }
}

fn told(refusal: Option<Refusal>) -> Told<'static> {
    refusal.map_or((ErrorCode::NONE, None), |(code, why)| {
        (code, Some(why).filter(|it| !it.is_empty()))
    })
}
