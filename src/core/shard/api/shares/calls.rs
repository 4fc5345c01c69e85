//! A ShareFetch or ShareAcknowledge request, from its checks to its response.

use std::rc::Rc;

use kafka_protocol::messages::GroupId;

use super::Sharing;
use super::gather::ShareReadPurpose;
use super::spot::NamedPartition;
use super::taken::Taken;
use crate::metadata::access::quota::QuotaKey;
use crate::queues::{Owner, QueueRefusal, Want};
use crate::replicated::Caller;
use crate::shard::api::fetch::{ReadResult, Response};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::api::api_index;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::share::{CodeAndMessage, FETCH_KEY, SharePartition, ShareResponse};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// How long a share request waits for the commit of its acknowledgements. It is less than the 30
/// seconds after which clients time out.
const COMMIT_MS_MAX: u32 = 20_000;

/// The event for which a share request waits.
#[derive(Debug)]
pub(super) enum Phase {
    /// The request has used up its work budget, and goes on in the shard's next turn.
    Running,
    /// The request waits for records, and is on the wait list of each of its queues.
    Parked,
    /// The request waits for a read from the disk.
    Reading(ShareReadPurpose),
    /// The request takes no more records, and waits until its changes are committed.
    Confirming,
}

/// A ShareFetch or ShareAcknowledge request that isn't answered yet.
#[derive(Debug)]
pub(super) struct Call {
    pub request_context: RequestContext,
    pub group: Rc<str>,
    pub owner: Owner,
    /// The request's partitions, sorted by topic and partition.
    pub parts: Vec<Part>,
    /// Until when the request waits for records.
    pub deadline: Time,
    pub records_left: usize,
    pub bytes_left: usize,
    pub has_records: bool,
    /// The index of the partition that the request reads first.
    pub first: usize,
    /// How many of its partitions the request has been through since it last woke.
    pub visited: usize,
    /// How many more records the request may take from its current partition, and of which kind.
    pub want: Option<Want>,
    /// How often the request has waited for the disk since it got its first record.
    pub disk_waits: u32,
    /// The Raft groups in which the request has acquired records of ordered queues. It waits for
    /// their commit, so that no other leader delivers an earlier record of the same key afterwards.
    pub ordered: Vec<RaftGroupId>,
    phase: Phase,
    /// The time under which the request is listed in `Shares::timers`.
    timer: Option<Time>,
    /// The Raft groups for whose commit the request waits.
    missing: Vec<RaftGroupId>,
    refusal: Option<QueueRefusal>,
}

/// One partition of a share request.
#[derive(Debug)]
pub(super) struct Part {
    pub named: NamedPartition,
    pub raft_group: Option<RaftGroupId>,
    /// The reason why the partition can't be read, if there is one.
    pub error: ErrorCode,
    /// Whether the partition belongs to the session of a ShareFetch, and so is read.
    pub is_read: bool,
    /// The result of the partition's acknowledgements, if it had any.
    pub acknowledged: Option<Result<(), QueueRefusal>>,
    pub taken: Taken,
}

impl Part {
    pub fn new(named: NamedPartition, raft_group: Option<RaftGroupId>, error: ErrorCode) -> Part {
        Part { named, raft_group, error, is_read: false, acknowledged: None, taken: Taken::new() }
    }
}

impl Call {
    pub fn is_fetch(&self) -> bool {
        self.request_context.header.api_key == FETCH_KEY
    }

    /// Fails the request's partitions in a Raft group. Their acknowledgements may or may not have
    /// taken effect.
    fn fail(&mut self, raft_group: RaftGroupId, code: ErrorCode) {
        self.ordered.retain(|group| *group != raft_group);
        let is_missing = self.missing.extract_if(.., |group| *group == raft_group).count() > 0;
        for part in self.parts.iter_mut().filter(|part| part.raft_group == Some(raft_group)) {
            // The partition's fetch always fails with NOT_LEADER_OR_FOLLOWER, because Java's
            // consumer gives up at most other errors.
            part.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            part.taken = Taken::new();
            if is_missing && part.acknowledged == Some(Ok(())) {
                part.acknowledged = Some(Err((code, "")));
            }
        }
    }

    /// Whether the request has neither records nor an error to return yet, and has time left to
    /// wait.
    fn may_wait(&self, now: Time) -> bool {
        let has_failed = self.parts.iter().any(|part| part.is_read && !part.error.is_none());
        let is_served = self.has_records || self.records_left == 0 || self.bytes_left == 0;
        !is_served && !has_failed && now < self.deadline
    }
}

impl Sharing<'_> {
    pub(super) fn begin_call(
        &mut self,
        request_context: RequestContext,
        group: &Option<GroupId>,
    ) -> (Caller, Box<Call>) {
        self.connections.hold(request_context.id);
        self.state.next_caller += 1;
        let call = Call {
            request_context,
            group: Rc::from(group.as_ref().map_or("", |id| id)),
            owner: Owner(u64::MAX),
            parts: Vec::new(),
            deadline: self.now.time,
            records_left: 0,
            bytes_left: 0,
            has_records: false,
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

    /// Refuses a whole request. With `waits`, the response is held until the request's deadline, so
    /// that the client doesn't come back at once.
    pub(super) fn refuse(
        &mut self,
        caller: Caller,
        mut call: Box<Call>,
        why: QueueRefusal,
        waits: bool,
    ) {
        call.refusal = Some(why);
        self.put(caller, call, if waits { Phase::Parked } else { Phase::Confirming });
    }

    /// Makes a request's response wait until all queue changes that a Raft group has made so far
    /// are committed.
    pub(super) fn confirm(&mut self, caller: Caller, call: &mut Call, raft_group: RaftGroupId) {
        if let Some(leader) = self.leader(raft_group) {
            leader.confirm(caller);
            call.missing.push(raft_group);
        }
    }

    /// Begins to collect records for a request whose acknowledgements are carried out.
    pub(super) fn start(&mut self, caller: Caller, call: Box<Call>) {
        // Requests that already wait are served first. They also get the locks that this request
        // has just freed.
        self.serve_lines();
        self.go_on(caller, call);
    }

    /// Lets a request collect as many records as it can now.
    fn go_on(&mut self, caller: Caller, mut call: Box<Call>) {
        let phase = match self.gather(caller, &mut call) {
            Some(phase) => phase,
            None if call.may_wait(self.now.time) => Phase::Parked,
            None => Phase::Confirming,
        };
        self.put(caller, call, phase);
    }

    /// Lets a request wait in this `phase`, or answers it if there is nothing left to wait for.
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
                call.visited = 0;
                call.want = None;
                for part in call.parts.iter().filter(|part| part.is_read) {
                    if let Some(line) = self.state.lines.get_mut(part.named, &call.group) {
                        line.waiting.insert(caller);
                    }
                }
            }
            _ => {}
        }
        call.phase = phase;
        self.state.timers.extend(call.timer.map(|at| (at, caller)));
        self.state.calls.insert(caller, call);
    }

    /// Removes a request from its timer and from the wait lists of its queues, and returns it.
    fn take(&mut self, caller: Caller) -> Option<Box<Call>> {
        let mut call = self.state.calls.remove(&caller)?;
        if let Some(at) = call.timer.take() {
            self.state.timers.remove(&(at, caller));
        }
        for part in call.parts.iter().filter(|part| part.is_read) {
            match call.phase {
                Phase::Parked => {
                    if let Some(line) = self.state.lines.get_mut(part.named, &call.group) {
                        line.waiting.remove(&caller);
                    }
                }
                // The request may have been woken for records that it hasn't reached or won't all
                // take, so the next request that waits at this queue is woken.
                Phase::Running | Phase::Reading(_) => {
                    self.state.lines.wake(part.named, &call.group)
                }
                Phase::Confirming => break,
            }
        }
        Some(call)
    }

    fn phase(&self, caller: Caller) -> Option<&Phase> {
        self.state.calls.get(&caller).map(|call| &call.phase)
    }

    /// Resumes a request that waits for records, or that has paused until the shard's next turn.
    pub(super) fn run(&mut self, caller: Caller) {
        if matches!(self.phase(caller), Some(Phase::Running | Phase::Parked))
            && let Some(call) = self.take(caller)
        {
            self.go_on(caller, call);
        }
    }

    /// Resumes a request whose read is done.
    pub(super) fn on_found(&mut self, caller: Caller, found: Result<ReadResult, ErrorCode>) {
        let Some(Phase::Reading(reading)) = self.phase(caller) else { return };
        let reading = reading.clone();
        let mut call = self.take(caller).expect("it was just seen");
        call.disk_waits += u32::from(call.has_records);
        // Other requests may have taken the records during the read. So this request checks the
        // same queue again, whatever the read has brought.
        if !self.has_moved_during_read(&call) {
            self.take_found(&mut call, reading, found);
        }
        self.go_on(caller, call);
    }

    /// Stops a request from collecting records, so that it is answered with those that it has.
    pub(super) fn end_gathering(&mut self, caller: Caller) {
        if !matches!(self.phase(caller), Some(Phase::Confirming))
            && let Some(call) = self.take(caller)
        {
            self.put(caller, call, Phase::Confirming);
        }
    }

    /// Stops all share requests from collecting records, so that they are answered.
    pub(crate) fn end_all_gathering(&mut self) {
        self.callers().into_iter().for_each(|caller| self.end_gathering(caller));
    }

    pub(super) fn callers(&self) -> Vec<Caller> {
        self.state.calls.keys().copied().collect()
    }

    /// Serves the requests that wait at the woken queues, oldest first, as long as each queue has
    /// records to give.
    pub(super) fn serve_lines(&mut self) {
        for (named, group) in self.state.lines.take_woken() {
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

    /// Notes that the numbered `batch` of a Raft group's queue changes has been applied, and
    /// answers the requests that waited only for it.
    pub(crate) fn applied(&mut self, raft_group: RaftGroupId, batch: u64) {
        let Some(leader) = self.leader(raft_group) else { return };
        for caller in leader.applied(batch) {
            let Some(call) = self.state.calls.get_mut(&caller) else { continue };
            if let Some(at) = call.missing.iter().position(|group| *group == raft_group) {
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

    /// Fails the share requests that involve a Raft group which this shard no longer leads, so that
    /// their clients go to the new leader.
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
        while let Some(&(_, caller)) =
            self.state.timers.first().filter(|(at, _)| *at <= self.now.time)
        {
            let mut call = self.take(caller).expect("its timer goes with it");
            if matches!(call.phase, Phase::Confirming) {
                for raft_group in call.missing.clone() {
                    call.fail(raft_group, ErrorCode::REQUEST_TIMED_OUT);
                }
            }
            self.put(caller, call, Phase::Confirming);
        }
    }

    fn respond(&mut self, call: &mut Call) {
        let request_context = call.request_context;
        let connection = call.request_context.connection();
        // A session that has ended has lost its locks, so its records are left out of the response.
        let is_open = self.state.sessions.get_mut(call.owner).is_some();
        for part in &mut call.parts {
            if is_open { part.taken.seal() } else { part.taken = Taken::new() }
        }
        self.count_reads(call);
        let has_changed = |part: &Part| !part.error.is_none() || part.taken.bytes() > 0;
        call.parts.retain(|part| part.acknowledged.is_some() || has_changed(part));
        let key = QuotaKey::FetchedBytes;
        let now = self.now.time;
        let bytes = call.parts.iter().map(|part| part.taken.bytes()).sum();
        if self.quotas.spend(connection, key, bytes, now) {
            self.quotas.throttle(connection, key, now, self.connections);
        }
        let api =
            api_index(request_context.header.api_key).expect("what isn't offered isn't answered");
        let partitions: Vec<_> = call.parts.iter().map(|part| self.in_response(part)).collect();
        let listener = self.connections.listener(connection);
        let mut endpoints: Vec<_> = partitions
            .iter()
            .filter_map(|partition| self.cluster.hint(partition.leader, listener))
            .collect();
        endpoints.sort_unstable_by_key(|endpoint| endpoint.node_id);
        endpoints.dedup();
        let error = told(call.refusal);
        let codes = partitions.iter().map(|partition| {
            let (acknowledged, _) = partition.acknowledged;
            let (fetched, _) = partition.fetched;
            if acknowledged.is_none() { fetched } else { acknowledged }
        });
        let (request_code, _) = error;
        for code in codes.chain([request_code]) {
            self.connections.traffic.error(api, code);
        }
        let frame = ShareResponse {
            throttle_ms: self.connections.throttle_ms(connection),
            error,
            lock_ms: self.catalog.group_configs().of_share(&call.group).lock_ms as i32,
            partitions: &partitions,
            endpoints: &endpoints,
        }
        .encode(&request_context.header);
        let mut response = Response::new();
        let mut at = 0;
        for splice in &frame.splices {
            response.bytes(&frame.bytes[std::mem::replace(&mut at, splice.at)..splice.at]);
            call.parts[splice.partition_index].taken.write(&mut response);
        }
        response.bytes(&frame.bytes[at..]);
        self.connections.answer_with(api, request_context.id, response.finish());
    }

    /// Counts what the client gets of each topic, for the list of clients.
    fn count_reads(&mut self, call: &Call) {
        let (_, mut context) = self.fetching();
        for of_topic in call.parts.chunk_by(|part, next| part.named.0 == next.named.0) {
            if of_topic.iter().any(|part| part.is_read && part.error.is_none()) {
                let (topic, _) = of_topic[0].named;
                let bytes = of_topic.iter().map(|part| part.taken.bytes()).sum();
                context.count_read(call.request_context.connection(), topic, bytes);
            }
        }
    }

    fn in_response<'p>(&self, part: &'p Part) -> SharePartition<'p> {
        let has_moved = part.error == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        let (topic_id, partition) = part.named;
        let topic = if has_moved { self.catalog.topic_by_id(&topic_id) } else { None };
        let moved = topic.and_then(|topic| crate::shard::api::fetch::place(topic, partition));
        SharePartition {
            topic: topic_id,
            partition,
            fetched: (part.error, None),
            acknowledged: told(part.acknowledged.and_then(Result::err)),
            leader: moved.and_then(|placement| self.cluster.other_leader_of(placement)),
            records_bytes: part.taken.bytes(),
            acquired: &part.taken.acquired,
        }
    }
}

fn told(refusal: Option<QueueRefusal>) -> CodeAndMessage<'static> {
    refusal.map_or((ErrorCode::NONE, None), |(code, why)| {
        (code, Some(why).filter(|why| !why.is_empty()))
    })
}
