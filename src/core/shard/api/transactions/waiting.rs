//! The transaction requests that wait for the leaders of Raft groups, and their responses.

use bytes::Bytes;
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, EndTxnResponse, InitProducerIdResponse,
    ProducerId,
};

use super::Transacting;
use super::abort::Aborting;
use super::codes::code_of;
use super::describe::Describing;
use crate::shard::api::waitlist::{self, Waitlist};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::view::ClusterView;
use crate::shard::log::Log;
use crate::shard::replication::groups::RaftGroups;
use crate::transactions::{Answer, Caller, Fault, Producer, TransactionLeader};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::TRANSACTION_REQUESTS_UNHELD_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::{Now, Time};

/// A shard's waiting requests and messages about transactions. The transactions themselves are in
/// the `Log` of each Raft group.
#[derive(Debug, Default)]
pub struct Transactions {
    /// Whether transactions have been used on this shard. Until then, a turn skips all their work.
    pub is_used: bool,
    /// No client may end a transaction before this time, because a backup is choosing its backup
    /// point.
    pub held_until: Time,
    /// Encoded messages for the leaders of Raft groups that belong to this shard. Such a leader may
    /// be on this node or on another one.
    pub(super) inbox: Vec<(RaftGroupId, Bytes, Hop)>,
    pub(crate) waitlist: Waitlist<Reply>,
    /// The requests that wait for a block of producer ids.
    pub(super) without_id: Vec<Caller>,
    /// Whether the connection that is being read has just had a Produce request parked.
    pub(crate) has_parked_records: bool,
    /// The requests whose wait is over, and that must now be handled again.
    pub resumable: Vec<Parked>,
}

/// Where messages come from. Those from another node aren't forwarded, so that no message travels
/// in a loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hop {
    ThisNode,
    OtherNode,
}

/// A request that had to wait, and is then handled again from its start.
#[derive(Debug)]
pub struct Parked {
    pub request_context: RequestContext,
    pub frame: Bytes,
    pub refusals: Vec<(RaftGroupId, Fault)>,
}

/// The Raft groups that couldn't join a request's transaction, each with the reason.
pub type Refusals = [(RaftGroupId, Fault)];

/// An attempt to handle a request. A request that had to wait gets a second attempt, and no third.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub request_context: RequestContext,
    pub frame: &'a Bytes,
    /// The Raft groups that have refused the request during its wait. `None` at the first attempt.
    pub resumed: Option<&'a Refusals>,
}

pub(super) type WaitingCall = waitlist::WaitingRequest<Reply>;

#[derive(Debug)]
pub(crate) enum Reply {
    Init,
    AddPartitions(AddPartitionsToTxnResponse),
    AddOffsets,
    End,
    /// An EndTxn that is handled again when its time is up, unless its connection is closed.
    Watch(Bytes),
    Abort(Aborting),
    Describe(Describing),
    Resume(Bytes, Vec<(RaftGroupId, Fault)>),
}

impl Transactions {
    /// The leader's transaction state of a Raft group, if this node leads the group. It is created
    /// or dropped here when the leadership has changed.
    pub(crate) fn leader<'a>(
        &mut self,
        log: &'a mut Log,
        cluster: &ClusterView,
        connections: &Connections,
        now: Now,
    ) -> Option<&'a mut TransactionLeader> {
        self.is_used = true;
        if log.lead_transactions(now, || connections.newest().filter(|_| cluster.has_others())) {
            self.waitlist.on_leader_gone(log.id);
        }
        log.leaders.transactions.leader.as_deref_mut()
    }

    /// Lets a request wait. Several producers may share a connection, so a small request doesn't
    /// block the connection's later requests, unless too many are waiting.
    pub(super) fn wait(&mut self, waiting: WaitingCall, connections: &mut Connections) -> Caller {
        let is_small = match &waiting.reply {
            Reply::Init | Reply::AddOffsets | Reply::End | Reply::Watch(_) => true,
            Reply::AddPartitions(response) => {
                matches!(&response.results_by_topic_v3_and_below[..], [topic]
                    if topic.results_by_partition.len() == 1)
            }
            Reply::Abort(_) | Reply::Describe(_) | Reply::Resume(..) => false,
        };
        if !is_small || self.waitlist.requests.len() >= TRANSACTION_REQUESTS_UNHELD_MAX {
            connections.hold(waiting.request_context.id);
        }
        self.waitlist.add(waiting)
    }

    /// The earliest time at which a waiting request times out, or a timer of a transaction is due.
    pub fn next_deadline(&self, groups: &RaftGroups, is_serving: bool) -> Option<Time> {
        let deciding = groups.iter().filter(|group| is_serving && !group.log.refuses_decisions());
        let leaders = deciding.filter_map(|group| group.log.leaders.transactions.leader.as_ref());
        leaders
            .filter_map(|leader| leader.next_deadline())
            .chain(self.waitlist.next_deadline())
            .min()
    }
}

impl Transacting<'_> {
    /// Handles the answer of a Raft group's leader to a waiting request, and responds if no other
    /// answer is missing.
    pub(super) fn answered(&mut self, group: RaftGroupId, caller: Caller, answer: Answer) {
        let Some(waiting) = self.state.waitlist.answered(group, caller) else { return };
        let mut result = Err(code_of(Fault::Busy, &waiting.request_context.header));
        match (&mut waiting.reply, answer) {
            (Reply::Resume(_, refusals), Answer::Refused(fault)) => refusals.push((group, fault)),
            (Reply::Describe(describe), Answer::Partitions(producer, keys)) => {
                describe.add(producer, keys)
            }
            (Reply::Abort(abort), Answer::Done(producer)) => abort.done(group, producer.id),
            (_, Answer::Done(producer)) => result = Ok(producer),
            (_, Answer::Refused(fault)) => {
                result = Err(code_of(fault, &waiting.request_context.header))
            }
            (_, Answer::Partitions(..)) => {}
        }
        if waiting.missing.is_empty() {
            self.finish(caller, result);
        }
    }

    /// Answers the requests whose time is up or whose leader has gone, and resumes those that have
    /// waited for producer ids.
    pub(super) fn end_waits(&mut self) {
        for WaitingCall { request_context, reply, .. } in self.state.waitlist.take_orphans() {
            self.respond(request_context, reply, Err(ErrorCode::NOT_COORDINATOR));
        }
        if !self.state.without_id.is_empty() && self.producer_ids.has_one() {
            for caller in std::mem::take(&mut self.state.without_id) {
                self.finish(caller, Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
            }
        }
        let late = self.state.waitlist.take_late(self.now.time);
        if !late.is_empty() {
            let Transactions { waitlist, without_id, .. } = self.state;
            without_id.retain(|caller| waitlist.requests.contains_key(caller));
        }
        for WaitingCall { request_context, reply, .. } in late {
            let code = code_of(Fault::Busy, &request_context.header);
            self.respond(request_context, reply, Err(code));
        }
    }

    fn finish(&mut self, caller: Caller, result: Result<Producer, ErrorCode>) {
        if let Some(WaitingCall { request_context, reply, .. }) =
            self.state.waitlist.requests.remove(&caller)
        {
            self.respond(request_context, reply, result);
        }
    }

    /// Waits for the missing answers, or responds at once if there are none.
    pub(super) fn wait_or_respond(&mut self, waiting: WaitingCall) {
        if waiting.missing.is_empty() {
            let WaitingCall { request_context, reply, .. } = waiting;
            let code = code_of(Fault::Busy, &request_context.header);
            return self.respond(request_context, reply, Err(code));
        }
        self.state.wait(waiting, self.connections);
    }

    /// Sends the response to a request, or queues the request for its second attempt. `result`
    /// applies to all entries of the response that have no result of their own.
    pub(super) fn respond(
        &mut self,
        request_context: RequestContext,
        reply: Reply,
        result: Result<Producer, ErrorCode>,
    ) {
        let code = result.err().unwrap_or(ErrorCode::NONE).code();
        let Producer { id, epoch } = result.unwrap_or(Producer { id: -1, epoch: -1 });
        match reply {
            Reply::Init => {
                let response = InitProducerIdResponse::default().with_error_code(code);
                let response = response.with_producer_id(ProducerId(id)).with_producer_epoch(epoch);
                self.connections.respond(request_context, &response);
            }
            Reply::Watch(frame) if result != Err(ErrorCode::NOT_COORDINATOR) => {
                self.state.resumable.push(Parked { request_context, frame, refusals: Vec::new() });
            }
            Reply::End | Reply::Watch(_) => {
                let response = EndTxnResponse::default().with_error_code(code);
                let response = response.with_producer_id(ProducerId(id)).with_producer_epoch(epoch);
                self.connections.respond(request_context, &response);
            }
            Reply::AddOffsets => {
                let response = AddOffsetsToTxnResponse::default().with_error_code(code);
                self.connections.respond(request_context, &response);
            }
            Reply::AddPartitions(mut response) => {
                let topics = response.results_by_topic_v3_and_below.iter_mut();
                let partitions = topics.flat_map(|topic| &mut topic.results_by_partition);
                for partition in partitions.filter(|partition| partition.partition_error_code == 0)
                {
                    partition.partition_error_code = code;
                }
                self.connections.respond(request_context, &response);
            }
            Reply::Abort(abort) => self.connections.respond(request_context, &abort.response(code)),
            Reply::Describe(describe) => {
                let response = describe.response(self.catalog, self.rights, request_context);
                self.connections.respond(request_context, &response);
            }
            Reply::Resume(frame, refusals) => {
                self.state.resumable.push(Parked { request_context, frame, refusals });
            }
        }
    }
}
