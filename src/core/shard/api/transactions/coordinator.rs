//! The requests for a transaction's coordinator: InitProducerId, AddPartitionsToTxn,
//! AddOffsetsToTxn and EndTxn.

use std::collections::BTreeSet;

use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest,
    InitProducerIdRequest,
};

use super::Transacting;
use super::codes::protocol_of;
use super::waiting::{Attempt, Reply, WaitingCall};
use crate::metadata::PartitionPlacement;
use crate::shard::api::fetch::place;
use crate::shard::api::producer_ids::BLOCK_WAIT_MAX;
use crate::shard::boundary::request_ids::RequestContext;
use crate::transactions::{Caller, EndRequest, Enrolment, Part, Producer, Protocol};
use hutong_protocol::kafka::admin_fields::began_of;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::TRANSACTION_WAIT_MS;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::{Time, Wallclock};

/// The first version of EndTxn whose clients all retry it after a retriable error. Older clients
/// may not: after one refusal, a kafkajs producer can neither commit, abort nor begin.
const REPEATS_END_FROM: i16 = 2;
/// How long after a connection's last request its close may arrive. TCP retransmits a lost close
/// within this time.
const CLOSE_WAIT_MS: u32 = 500;

/// The partitions and offsets (*parts*) that a producer adds to its transaction, each with the Raft
/// group that stores it.
struct Added<'a> {
    id: &'a str,
    producer: Producer,
    parts: BTreeSet<(RaftGroupId, Part)>,
    /// A time up to which none of the partitions had ever moved to another Raft group, if one is
    /// known.
    unmoved_at: Option<Time>,
}

impl Transacting<'_> {
    /// Handles an InitProducerId request that names a transactional id.
    pub fn init(
        &mut self,
        attempt @ Attempt { request_context, .. }: Attempt<'_>,
        id: &str,
        request: &InitProducerIdRequest,
    ) {
        let named = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
        let timeouts = 1..=self.catalog.broker_config().transactions.timeout_ms_max;
        let routed = self.route_recorded(id, None).and_then(|coordinator| {
            if (named.id == -1) != (named.epoch == -1) {
                return Err(ErrorCode::INVALID_REQUEST);
            }
            let is_allowed = timeouts.contains(&request.transaction_timeout_ms.into());
            is_allowed.then_some(coordinator).ok_or(ErrorCode::INVALID_TRANSACTION_TIMEOUT)
        });
        let coordinator = match routed {
            Ok(coordinator) => coordinator,
            Err(code) => return self.respond(request_context, Reply::Init, Err(code)),
        };
        let Some(caller) = self.wait_with_id(attempt, Reply::Init, coordinator, id) else {
            return;
        };
        let named = (named.id != -1).then_some(named);
        let timeout_ms = request.transaction_timeout_ms as u32;
        self.with(coordinator, |leader, context| {
            leader.init(caller, id, named, timeout_ms, context)
        });
    }

    /// Handles an EndTxn request.
    pub fn end(
        &mut self,
        attempt @ Attempt { request_context, .. }: Attempt<'_>,
        request: &EndTxnRequest,
    ) {
        let id = request.transactional_id.as_str();
        let protocol = protocol_of(&request_context.header);
        let producer = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
        let coordinator = match self.route_recorded(id, Some(producer)) {
            Ok(coordinator) => coordinator,
            Err(code) => return self.respond(request_context, Reply::End, Err(code)),
        };
        if self.now.time < self.state.held_until {
            let code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
            return self.respond(request_context, Reply::End, Err(code));
        }
        if protocol == Protocol::V1 && self.shuts_out(request_context, coordinator, id, producer) {
            return;
        }
        if request_context.version() < REPEATS_END_FROM
            && self.watches(attempt, coordinator, id, producer)
        {
            return;
        }
        let Some(caller) = self.wait_with_id(attempt, Reply::End, coordinator, id) else {
            return;
        };
        let connection = request_context.connection();
        let commit = request.committed;
        let began = began_of(&request.unknown_tagged_fields).map(Wallclock);
        let end = EndRequest { id, producer, connection, commit, protocol, began };
        self.with(coordinator, |leader, context| leader.end(caller, end, context));
    }

    /// Handles an AddPartitionsToTxn request. If one partition is refused, none is added.
    pub fn add_partitions(
        &mut self,
        request_context: RequestContext,
        request: &AddPartitionsToTxnRequest,
    ) {
        let id = request.v3_and_below_transactional_id.as_str();
        let routed = self.route_recorded(id, None);
        let mut coordinator = routed;
        let mut parts = BTreeSet::new();
        let mut unmoved_at = self.read_barrier.proof(self.now).map(|proof| proof.at());
        let topics = request.v3_and_below_topics.iter().map(|topic| {
            let allowed = routed.and_then(|_| self.rights.topic(&topic.name));
            let partitions = topic.partitions.iter().map(|number| {
                let found = allowed.and_then(|()| self.placement(&topic.name, *number));
                if let Ok(placement) = found {
                    parts.insert((placement.group, Part::Partition(placement.first_key)));
                    unmoved_at.take_if(|_| placement.has_moved());
                }
                coordinator =
                    found.map_or(Err(ErrorCode::OPERATION_NOT_ATTEMPTED), |_| coordinator);
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(*number)
                    .with_partition_error_code(found.err().unwrap_or(ErrorCode::NONE).code())
            });
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name.clone())
                .with_results_by_partition(partitions.collect())
        });
        let mut response = AddPartitionsToTxnResponse::default();
        response.results_by_topic_v3_and_below = topics.collect();
        let epoch = request.v3_and_below_producer_epoch;
        let producer = Producer { id: request.v3_and_below_producer_id.0, epoch };
        let added = Added { id, producer, parts, unmoved_at };
        self.add(request_context, Reply::AddPartitions(response), coordinator, added);
    }

    /// Handles an AddOffsetsToTxn request.
    pub fn add_offsets(
        &mut self,
        request_context: RequestContext,
        request: &AddOffsetsToTxnRequest,
    ) {
        let id = request.transactional_id.as_str();
        let producer = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
        let coordinator = self.route_recorded(id, None);
        let coordinator = coordinator
            .and_then(|coordinator| self.rights.group(&request.group_id).map(|()| coordinator));
        let group = self.catalog.coordinator_of(&request.group_id);
        let parts = BTreeSet::from([(group, Part::Offsets(group))]);
        let added = Added { id, producer, parts, unmoved_at: Some(self.now.time) };
        self.add(request_context, Reply::AddOffsets, coordinator, added);
    }

    fn add(
        &mut self,
        request_context: RequestContext,
        reply: Reply,
        coordinator: Result<RaftGroupId, ErrorCode>,
        Added { id, producer, parts, unmoved_at }: Added<'_>,
    ) {
        let coordinator = match coordinator {
            Ok(coordinator) if self.shuts_out(request_context, coordinator, id, producer) => return,
            Ok(coordinator) => coordinator,
            Err(code) => return self.respond(request_context, reply, Err(code)),
        };
        let (mut groups, parts): (Vec<RaftGroupId>, Vec<Part>) = parts.into_iter().unzip();
        groups.dedup();
        let caller = self.wait_for(coordinator, request_context, reply);
        let enrolment = Enrolment { id, producer, protocol: Protocol::V1, parts: &parts };
        self.with(coordinator, |leader, context| {
            let connection = request_context.connection();
            leader.add(caller, connection, &enrolment, groups, unmoved_at, context.now)
        });
    }

    /// The Raft group and the key of a partition.
    pub(super) fn placement(
        &self,
        topic: &str,
        number: i32,
    ) -> Result<PartitionPlacement, ErrorCode> {
        let topic = self.catalog.topic(topic.as_bytes());
        let found = topic.and_then(|topic| place(topic, number));
        found.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    /// Like `route`, for requests that must write to the journal. On a full disk they are refused
    /// like those of consumer groups. A producer that `ends` an open transaction may use a part of
    /// the reserved disk space, so that consumers can go on. Other EndTxn requests may not, since
    /// they could be repeated until the reserve is used up.
    fn route_recorded(
        &mut self,
        id: &str,
        ends: Option<Producer>,
    ) -> Result<RaftGroupId, ErrorCode> {
        let coordinator = self.route(id)?;
        let is_end = self
            .leader(coordinator)
            .zip(ends)
            .is_some_and(|(leader, ends)| leader.is_open(id, ends));
        let group = self.groups.get(coordinator).expect("it has a leader here");
        let is_full =
            if is_end { group.log.refuses_decisions() } else { group.log.refuses_records(0) };
        if is_full { Err(ErrorCode::NOT_COORDINATOR) } else { Ok(coordinator) }
    }

    /// Closes the connection of a stale request: one that comes over an older connection than the
    /// producer last used, and so may be meant for an earlier transaction. Returns whether the
    /// request was stale.
    fn shuts_out(
        &mut self,
        request_context: RequestContext,
        coordinator: RaftGroupId,
        id: &str,
        producer: Producer,
    ) -> bool {
        let connection = request_context.connection();
        let is_late =
            self.leader(coordinator).is_some_and(|leader| leader.is_late(id, producer, connection));
        if is_late {
            self.connections.close(connection);
        }
        is_late
    }

    /// Delays an EndTxn that may be stale, because its connection is older than this leader. A
    /// client closes a connection that it abandons, and the close arrives right after the request.
    /// So if the connection stays open during the delay, it is still in use. Returns whether the
    /// request waits.
    fn watches(
        &mut self,
        Attempt { request_context, frame, resumed }: Attempt<'_>,
        coordinator: RaftGroupId,
        id: &str,
        producer: Producer,
    ) -> bool {
        let connection = request_context.connection();
        let has_waited = resumed.is_some();
        let Some(leader) =
            self.leader(coordinator).filter(|leader| leader.doubts(id, producer, connection))
        else {
            return false;
        };
        if has_waited {
            leader.trust(id, connection);
            return false;
        }
        let reply = Reply::Watch(frame.clone());
        let until = self.now.time.after_ms(CLOSE_WAIT_MS);
        let waiting = WaitingCall { request_context, reply, missing: vec![coordinator], until };
        self.state.wait(waiting, self.connections);
        true
    }

    fn wait_for(
        &mut self,
        coordinator: RaftGroupId,
        request_context: RequestContext,
        reply: Reply,
    ) -> Caller {
        let missing = vec![coordinator];
        let until = self.now.time.after_ms(TRANSACTION_WAIT_MS);
        self.state.wait(WaitingCall { request_context, reply, missing, until }, self.connections)
    }

    /// Like `wait_for`, unless the request needs a new producer id and the shard has none left.
    /// Then the request waits for a new block of ids, and is refused if its second attempt finds
    /// none either.
    fn wait_with_id(
        &mut self,
        Attempt { request_context, frame, resumed }: Attempt<'_>,
        reply: Reply,
        coordinator: RaftGroupId,
        id: &str,
    ) -> Option<Caller> {
        let is_init = matches!(reply, Reply::Init);
        let needs_one =
            self.leader(coordinator).is_some_and(|leader| leader.needs_producer_id(id, is_init));
        if !needs_one || self.producer_ids.has_one() {
            return Some(self.wait_for(coordinator, request_context, reply));
        }
        self.producer_ids.want_block();
        if resumed.is_some() {
            self.respond(request_context, reply, Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
        } else {
            let reply = Reply::Resume(frame.clone(), Vec::new());
            let until = self.now.time + BLOCK_WAIT_MAX;
            let waiting = WaitingCall { request_context, reply, missing: Vec::new(), until };
            let caller = self.state.wait(waiting, self.connections);
            self.state.without_id.push(caller);
        }
        None
    }
}
