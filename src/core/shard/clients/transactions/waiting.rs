//! The requests that wait for leaders of transactions, and their responses.

use bytes::Bytes;
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, EndTxnResponse, InitProducerIdResponse,
    ProducerId,
};

use super::Transacting;
use super::abort::Aborting;
use super::codes::code_of;
use super::describe::Describing;
use crate::shard::boundary::request_ids::Ticket;
use crate::shard::clients::connections::Connections;
use crate::shard::clients::waitlist::{self, Waitlist};
use crate::shard::cluster::Cluster;
use crate::shard::log::Log;
use crate::shard::replication::groups::RaftGroups;
use crate::transactions::{Answer, Caller, Fault, Leader, Producer};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::TRANSACTION_REQUESTS_UNHELD_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::{Now, Time};

/// A shard's waiting requests and messages about transactions. The leaders are in its logs.
#[derive(Debug, Default)]
pub struct Transactions {
    /// Whether the shard has had to do with transactions. Before that, a turn skips their phases.
    pub is_used: bool,
    /// Until then no client may end a transaction, because a backup makes its cut.
    pub held_until: Time,
    /// Encoded messages for groups that run on this shard, here or on another node.
    pub(super) inbox: Vec<(RaftGroupId, Bytes, Hop)>,
    pub(crate) waitlist: Waitlist<Reply>,
    /// The requests that wait for a block of producer ids.
    pub(super) without_id: Vec<Caller>,
    /// The parked requests that may go on.
    pub resumable: Vec<Parked>,
}

/// Where messages come from. Those of another node aren't passed on, so that none goes round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hop {
    ThisNode,
    OtherNode,
}

/// A request that is handled again from its start.
#[derive(Debug)]
pub struct Parked {
    pub ticket: Ticket,
    pub frame: Bytes,
    pub refusals: Vec<(RaftGroupId, Fault)>,
}

/// The groups that have refused to enrol a request, and why.
pub type Refusals = [(RaftGroupId, Fault)];

/// An attempt to handle a request. A request that had to wait gets a second attempt, and no third.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub ticket: Ticket,
    pub frame: &'a Bytes,
    /// The result of its wait. `None` at the first attempt.
    pub resumed: Option<&'a Refusals>,
}

pub(super) type Waiting = waitlist::Waiting<Reply>;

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
    /// A group's leader of transactions, if this node leads the group.
    pub(crate) fn leader<'a>(
        &mut self,
        log: &'a mut Log,
        cluster: &Cluster,
        connections: &Connections,
        now: Now,
    ) -> Option<&'a mut Leader> {
        self.is_used = true;
        if log.lead_transactions(now, || connections.newest().filter(|_| cluster.has_others())) {
            self.waitlist.on_leader_gone(log.id);
        }
        log.leaders.transactions.leader.as_deref_mut()
    }

    /// Lets a request wait. Producers may share a connection, so small requests don't hold it up.
    pub(super) fn wait(&mut self, waiting: Waiting, connections: &mut Connections) -> Caller {
        let is_small = match &waiting.reply {
            Reply::Init | Reply::AddOffsets | Reply::End | Reply::Watch(_) => true,
            Reply::AddPartitions(response) => {
                matches!(&response.results_by_topic_v3_and_below[..], [topic]
                    if topic.results_by_partition.len() == 1)
            }
            Reply::Abort(_) | Reply::Describe(_) | Reply::Resume(..) => false,
        };
        if !is_small || self.waitlist.requests.len() >= TRANSACTION_REQUESTS_UNHELD_MAX {
            connections.hold(waiting.ticket.id);
        }
        self.waitlist.add(waiting)
    }

    /// When a request's time is up, or a leader has something to do.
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
    /// Takes the answer of a group's leader, and responds if it was the last one.
    pub(super) fn answered(&mut self, group: RaftGroupId, caller: Caller, answer: Answer) {
        let Some(waiting) = self.state.waitlist.answered(group, caller) else { return };
        let mut result = Err(code_of(Fault::Busy, &waiting.ticket.header));
        match (&mut waiting.reply, answer) {
            (Reply::Resume(_, refusals), Answer::Refused(fault)) => refusals.push((group, fault)),
            (Reply::Describe(describe), Answer::Partitions(producer, keys)) => {
                describe.add(producer, keys)
            }
            (Reply::Abort(abort), Answer::Done(producer)) => abort.done(group, producer.id),
            (_, Answer::Done(producer)) => result = Ok(producer),
            (_, Answer::Refused(fault)) => result = Err(code_of(fault, &waiting.ticket.header)),
            (_, Answer::Partitions(..)) => {}
        }
        if waiting.missing.is_empty() {
            self.finish(caller, result);
        }
    }

    /// Answers the requests whose time is up or whose leader has gone, and resumes those that have
    /// waited for producer ids.
    pub(super) fn end_waits(&mut self) {
        for Waiting { ticket, reply, .. } in self.state.waitlist.take_orphans() {
            self.respond(ticket, reply, Err(ErrorCode::NOT_COORDINATOR));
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
        for Waiting { ticket, reply, .. } in late {
            self.respond(ticket, reply, Err(code_of(Fault::Busy, &ticket.header)));
        }
    }

    fn finish(&mut self, caller: Caller, result: Result<Producer, ErrorCode>) {
        if let Some(Waiting { ticket, reply, .. }) = self.state.waitlist.requests.remove(&caller) {
            self.respond(ticket, reply, result);
        }
    }

    /// Waits for the missing answers, or responds at once if there are none.
    pub(super) fn wait_or_respond(&mut self, waiting: Waiting) {
        if waiting.missing.is_empty() {
            let Waiting { ticket, reply, .. } = waiting;
            return self.respond(ticket, reply, Err(code_of(Fault::Busy, &ticket.header)));
        }
        self.state.wait(waiting, self.connections);
    }

    /// Sends a response. `result` is for all parts of it that have no result of their own.
    pub(super) fn respond(
        &mut self,
        ticket: Ticket,
        reply: Reply,
        result: Result<Producer, ErrorCode>,
    ) {
        let code = result.err().unwrap_or(ErrorCode::NONE).code();
        let Producer { id, epoch } = result.unwrap_or(Producer { id: -1, epoch: -1 });
        match reply {
            Reply::Init => {
                let response = InitProducerIdResponse::default().with_error_code(code);
                let response = response.with_producer_id(ProducerId(id)).with_producer_epoch(epoch);
                self.connections.respond(ticket, &response);
            }
            Reply::Watch(frame) if result != Err(ErrorCode::NOT_COORDINATOR) => {
                self.state.resumable.push(Parked { ticket, frame, refusals: Vec::new() });
            }
            Reply::End | Reply::Watch(_) => {
                let response = EndTxnResponse::default().with_error_code(code);
                let response = response.with_producer_id(ProducerId(id)).with_producer_epoch(epoch);
                self.connections.respond(ticket, &response);
            }
            Reply::AddOffsets => {
                let response = AddOffsetsToTxnResponse::default().with_error_code(code);
                self.connections.respond(ticket, &response);
            }
            Reply::AddPartitions(mut response) => {
                let topics = response.results_by_topic_v3_and_below.iter_mut();
                let partitions = topics.flat_map(|topic| &mut topic.results_by_partition);
                for partition in partitions.filter(|partition| partition.partition_error_code == 0)
                {
                    partition.partition_error_code = code;
                }
                self.connections.respond(ticket, &response);
            }
            Reply::Abort(abort) => self.connections.respond(ticket, &abort.response(code)),
            Reply::Describe(describe) => {
                let response = describe.response(self.catalog, self.rights, ticket);
                self.connections.respond(ticket, &response);
            }
            Reply::Resume(frame, refusals) => {
                self.state.resumable.push(Parked { ticket, frame, refusals });
            }
        }
    }
}
