//! Produce requests within transactions.

use bytes::Bytes;

use super::Produce;
use crate::metadata::PartitionPlacement;
use crate::shard::api::transactions::admitted;
use crate::shard::api::transactions::codes::{code_of, protocol_of, sentence_of};
use crate::shard::boundary::request_ids::RequestId;
use crate::shard::log::outcome::ProduceOutcome::{self, NoSpace, Refused};
use crate::shard::replication::groups::GroupIndex;
use crate::transactions::{Enrolment, Part, Pass, Producer};
use hutong_protocol::kafka::decode_error::DecodeError;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::ProduceRequest;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::model::time::Now;

/// The error for a transactional batch in a request without a transactional id, or for a plain
/// batch in a request with one.
pub(super) const MISMATCH: ProduceOutcome = Refused(
    ErrorCode::INVALID_REQUEST,
    "a request must name a transactional id if, and only if, its batches are transactional",
);

impl Produce<'_> {
    /// Handles a request that names a transactional id, once its Raft groups have joined the
    /// transaction or failed to.
    ///
    /// # Errors
    /// As for [`Produce::on_request`].
    pub(crate) fn on_enrolled(
        &mut self,
        now: Now,
        request_id: RequestId,
        header: RequestHeader,
        frame: &Bytes,
    ) -> Result<(), DecodeError> {
        let request = ProduceRequest::decode(&header, frame)?;
        match request.by_id {
            true => {
                self.take::<true, true>(now, request_id, header, &request, frame, 0..frame.len())
            }
            false => {
                self.take::<true, false>(now, request_id, header, &request, frame, 0..frame.len())
            }
        }
    }

    /// Checks that a batch belongs to a transaction that is open in its Raft group.
    pub(super) fn pass_for(
        &mut self,
        header: &RequestHeader,
        request: &ProduceRequest<'_>,
        batch: &BatchHeader,
        group: GroupIndex,
        placement: &PartitionPlacement,
    ) -> Result<Pass, ProduceOutcome> {
        let id = request.transactional_id_text();
        let id = id.as_deref().filter(|_| batch.is_transactional()).ok_or(MISMATCH)?;
        if request.acks == 0 {
            let why = "a producer must know of all its records before it commits: use acks=all";
            return Err(Refused(ErrorCode::INVALID_REQUIRED_ACKS, why));
        }
        let log = &mut self.groups.at_mut(group).log;
        let producer = Producer { id: batch.producer_id, epoch: batch.producer_epoch };
        let protocol = protocol_of(header);
        let parts = &[Part::Partition(placement.first_key)];
        let enrolment = Enrolment { id, producer, protocol, parts };
        match admitted(log, &enrolment, self.refusals) {
            Ok((_, pass)) => Ok(pass),
            Err(_) if log.refuses_records(0) => Err(NoSpace),
            Err(fault) => Err(Refused(code_of(fault, header), sentence_of(fault))),
        }
    }
}
