//! *Enrols* a Raft group in a transaction: makes sure that the coordinator has recorded the group
//! as a participant before it accepts records or offsets.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kafka_protocol::messages::TxnOffsetCommitRequest;

use super::Transacting;
use super::codes::{code_of, protocol_of};
use super::waiting::{Attempt, Refusals, Reply, WaitingCall};
use crate::shard::api::produce::checks::find_topic;
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::log::Log;
use crate::transactions::{Caller, Enrolment, Fault, Part, Pass, Producer, Protocol};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::{PRODUCE_KEY, ProduceRequest};
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::limits::{
    TRANSACTION_PARTS_MAX, TRANSACTION_WAIT_MS, TRANSACTIONAL_ID_BYTES_MAX,
};
use hutong_protocol::model::ids::{ConnectionId, RaftGroupId};
use hutong_protocol::model::time::Time;
use hutong_protocol::security::acl::ResourceKind;

/// How many requests behind a parked one are searched for transactions.
const REQUESTS_AHEAD_MAX: usize = 64;

/// The partitions or offsets that a request writes to, by Raft group.
type PartsByGroup = BTreeMap<RaftGroupId, Vec<Part>>;

/// A request's transaction, and the partitions or offsets that the request writes to.
struct WantedParts<'a> {
    id: Cow<'a, str>,
    producer: Producer,
    protocol: Protocol,
    parts: PartsByGroup,
    /// Until when the request waits for the coordinator.
    until: Time,
}

/// Checks that the producer's open transaction may write to these partitions or offsets of a Raft
/// group. Returns the transaction's number, and the `Pass` that ties a queued batch to it.
///
/// # Errors
/// Why the Raft group couldn't join the transaction for this request.
pub(crate) fn admitted(
    log: &mut Log,
    enrolment: &Enrolment<'_>,
    refusals: &Refusals,
) -> Result<(u64, Pass), Fault> {
    let leader = log.leaders.transactions.leader.as_mut();
    leader.and_then(|leader| leader.admitted(enrolment)).ok_or_else(|| {
        match refusals.iter().find(|(group, _)| *group == log.id) {
            Some((_, fault)) => *fault,
            None if enrolment.id.len() > TRANSACTIONAL_ID_BYTES_MAX => Fault::UnknownProducer,
            None if log.had_too_many_aborted() => Fault::TooMany,
            None => Fault::Busy,
        }
    })
}

impl Transacting<'_> {
    /// Makes the Raft groups of a Produce request participants of its transaction. Returns whether
    /// the request may go on now. Otherwise it waits for the coordinator, and is handled again
    /// later. Any errors in the request are left to its handler.
    pub(crate) fn enrol_records(&mut self, attempt: Attempt<'_>) -> bool {
        let Attempt { request_context, frame, resumed } = attempt;
        if resumed.is_some() {
            return true;
        }
        let Some(wanted) = self.wanted_by_records(request_context, frame) else { return true };
        let goes_on = self.enrol(attempt, &wanted);
        self.state.has_parked_records |= !goes_on;
        goes_on
    }

    /// Begins to enrol the Raft groups of the Produce requests that wait behind a parked one.
    ///
    /// A connection's batches are stored in order, so none may overtake. Without this, producers
    /// that share a connection would each wait for a write of their own at the coordinator.
    pub(crate) fn enrol_ahead(&mut self, connection: ConnectionId) {
        for (id, frame) in self.connections.waiting_requests(connection, REQUESTS_AHEAD_MAX) {
            if let Ok(header) = RequestHeader::decode(&frame)
                && header.api_key == PRODUCE_KEY
                && let Some(wanted) = self.wanted_by_records(RequestContext { id, header }, &frame)
            {
                let nobody = self.state.waitlist.take_caller();
                self.ask_coordinator(nobody, &wanted);
            }
        }
    }

    /// The transaction and the partitions of a Produce request, if it has transactional records
    /// that its sender may write.
    fn wanted_by_records<'a>(
        &self,
        request_context: RequestContext,
        frame: &'a [u8],
    ) -> Option<WantedParts<'a>> {
        let request = ProduceRequest::decode(&request_context.header, frame).ok()?;
        let rights = self.rights.of(request_context.into());
        let id = request.transactional_id_text();
        let id = id.filter(|id| rights.has(ResourceKind::TransactionalId, id))?;
        let mut producer = None;
        let mut parts = PartsByGroup::new();
        let mut last_topic = 0;
        let found = request.partitions().map_while(Result::ok).filter_map(|partition| {
            let topic = find_topic(self.catalog, request.by_id, &partition, &mut last_topic)?;
            let placement = topic.partitions.get(usize::try_from(partition.partition).ok()?)?;
            let batch = BatchHeader::read(&frame[partition.records?])?;
            let is_included =
                batch.is_transactional() && rights.has(ResourceKind::Topic, &topic.name);
            is_included.then_some((placement, batch))
        });
        for (placement, batch) in found.take(TRANSACTION_PARTS_MAX) {
            producer.get_or_insert(Producer { id: batch.producer_id, epoch: batch.producer_epoch });
            parts.entry(placement.group).or_default().push(Part::Partition(placement.first_key));
        }
        let wait_ms = u32::try_from(request.timeout_ms).unwrap_or(0).min(TRANSACTION_WAIT_MS);
        let protocol = protocol_of(&request_context.header);
        let until = self.now.time.after_ms(wait_ms);
        Some(WantedParts { id, producer: producer?, protocol, parts, until })
    }

    /// Makes the Raft group that stores the offsets of a TxnOffsetCommit request a participant of
    /// its transaction. Returns the number of the transaction, or `None` if the request must wait
    /// for the coordinator.
    pub(crate) fn enrol_offsets(
        &mut self,
        attempt @ Attempt { request_context, resumed, .. }: Attempt<'_>,
        request: &TxnOffsetCommitRequest,
        group: RaftGroupId,
    ) -> Option<Result<u64, ErrorCode>> {
        let producer = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
        let id = request.transactional_id.as_str();
        let parts = &[Part::Offsets(group)];
        let protocol = protocol_of(&request_context.header);
        let wanted = WantedParts {
            id: id.into(),
            producer,
            protocol,
            parts: PartsByGroup::from([(group, parts.to_vec())]),
            until: self.now.time.after_ms(TRANSACTION_WAIT_MS),
        };
        if resumed.is_none() && !self.enrol(attempt, &wanted) {
            return None;
        }
        let enrolment = Enrolment { id, producer, protocol, parts };
        let log = &mut self.groups.get_mut(group).expect("it coordinates the offsets").log;
        let admitted = admitted(log, &enrolment, resumed.unwrap_or_default());
        Some(
            admitted
                .map(|(number, _)| number)
                .map_err(|fault| code_of(fault, &request_context.header)),
        )
    }

    /// Returns whether the request may go on now. Otherwise it is parked.
    fn enrol(
        &mut self,
        Attempt { request_context, frame, .. }: Attempt<'_>,
        wanted: &WantedParts<'_>,
    ) -> bool {
        let missing = self.ask_coordinator(self.state.waitlist.next_caller(), wanted);
        if missing.is_empty() {
            return true;
        }
        let reply = Reply::Resume(frame.clone(), Vec::new());
        let until = wanted.until;
        self.state.wait(WaitingCall { request_context, reply, missing, until }, self.connections);
        false
    }

    /// Asks for each Raft group that is no participant yet. Returns those that answer `caller`.
    fn ask_coordinator(&mut self, caller: Caller, wanted: &WantedParts<'_>) -> Vec<RaftGroupId> {
        let WantedParts { ref id, producer, protocol, ref parts, until } = *wanted;
        let mut missing = Vec::new();
        if id.len() > TRANSACTIONAL_ID_BYTES_MAX {
            return missing;
        }
        let now = self.now;
        let coordinator = self.catalog.coordinator_of(id);
        for (group, parts) in parts {
            let enrolment = Enrolment { id, producer, protocol, parts };
            let has_room = self.groups.get_mut(*group).is_some_and(|group| {
                !group.log.refuses_records(0) && !group.log.has_too_many_aborted(now.time)
            });
            if let Some(leader) = self.leader(*group)
                && has_room
                && leader.admitted(&enrolment).is_none()
                && !leader.enrol(caller, until, coordinator, &enrolment, now)
            {
                missing.push(*group);
            }
        }
        missing
    }
}
