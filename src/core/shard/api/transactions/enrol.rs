//! *Enrols* a Raft group in a transaction: makes sure that the coordinator has recorded the group
//! as a participant before it accepts records or offsets.

use std::collections::BTreeMap;

use kafka_protocol::messages::TxnOffsetCommitRequest;

use super::Transacting;
use super::codes::{code_of, protocol_of};
use super::waiting::{Attempt, Refusals, Reply, WaitingCall};
use crate::shard::api::produce::checks::find_topic;
use crate::shard::log::Log;
use crate::transactions::{Enrolment, Fault, Part, Pass, Producer};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::produce::ProduceRequest;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::limits::{
    TRANSACTION_PARTS_MAX, TRANSACTION_WAIT_MS, TRANSACTIONAL_ID_BYTES_MAX,
};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::security::acl::ResourceKind;

/// The partitions or offsets that a request writes to, by Raft group.
type PartsByGroup = BTreeMap<RaftGroupId, Vec<Part>>;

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
        let Attempt { request_context, frame, .. } = attempt;
        let Ok(request) = ProduceRequest::decode(&request_context.header, frame) else {
            return true;
        };
        let rights = self.rights.of(request_context.into());
        let id = request.transactional_id_text();
        let Some(id) = id.as_deref().filter(|id| rights.has(ResourceKind::TransactionalId, id))
        else {
            return true;
        };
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
        producer.is_none_or(|producer| self.enrol(attempt, id, producer, &parts, wait_ms))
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
        let all = PartsByGroup::from([(group, parts.to_vec())]);
        if !self.enrol(attempt, id, producer, &all, TRANSACTION_WAIT_MS) {
            return None;
        }
        let enrolment =
            Enrolment { id, producer, protocol: protocol_of(&request_context.header), parts };
        let log = &mut self.groups.get_mut(group).expect("it coordinates the offsets").log;
        let admitted = admitted(log, &enrolment, resumed.unwrap_or_default());
        Some(
            admitted
                .map(|(number, _)| number)
                .map_err(|fault| code_of(fault, &request_context.header)),
        )
    }

    fn enrol(
        &mut self,
        Attempt { request_context, frame, resumed }: Attempt<'_>,
        id: &str,
        producer: Producer,
        parts: &PartsByGroup,
        wait_ms: u32,
    ) -> bool {
        if id.len() > TRANSACTIONAL_ID_BYTES_MAX || resumed.is_some() {
            return true;
        }
        let now = self.now;
        let coordinator = self.catalog.coordinator_of(id);
        let caller = self.state.waitlist.next_caller();
        let until = now.time.after_ms(wait_ms);
        let mut missing = Vec::new();
        for (group, parts) in parts {
            let enrolment =
                Enrolment { id, producer, protocol: protocol_of(&request_context.header), parts };
            let aborted_max = self.config.memory.aborted_transactions;
            let has_room = self.groups.get_mut(*group).is_some_and(|group| {
                !group.log.refuses_records(0)
                    && !group.log.has_too_many_aborted(aborted_max, now.time)
            });
            if let Some(leader) = self.leader(*group)
                && has_room
                && leader.admitted(&enrolment).is_none()
                && !leader.enrol(caller, until, coordinator, &enrolment, now)
            {
                missing.push(*group);
            }
        }
        if missing.is_empty() {
            return true;
        }
        let reply = Reply::Resume(frame.clone(), Vec::new());
        self.state.wait(WaitingCall { request_context, reply, missing, until }, self.connections);
        false
    }
}
