//! Kafka's error codes for the faults of transactions. Old versions of a request get the old codes.

use kafka_protocol::messages::ApiKey;

use crate::transactions::{Fault, Protocol};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::PRODUCE_KEY;

/// The version of Kafka's transaction protocol (KIP-890) that a Produce, TxnOffsetCommit or EndTxn
/// request follows.
pub fn protocol_of(header: &RequestHeader) -> Protocol {
    let second_from = if header.api_key == PRODUCE_KEY { 12 } else { 5 };
    if header.api_version >= second_from { Protocol::V2 } else { Protocol::V1 }
}

/// The code for a fault in the response to this request.
pub fn code_of(fault: Fault, header: &RequestHeader) -> ErrorCode {
    use ApiKey::{AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId};
    use ApiKey::{Produce, TxnOffsetCommit, WriteTxnMarkers};
    let api = ApiKey::try_from(header.api_key).expect("only requests that are offered come here");
    match (fault, api, header.api_version) {
        (Fault::UnknownProducer, ..) => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        (Fault::Fenced, InitProducerId, 4..)
        | (Fault::Fenced, AddPartitionsToTxn | AddOffsetsToTxn | EndTxn, 2..) => {
            ErrorCode::PRODUCER_FENCED
        }
        (Fault::Fenced, ..) => ErrorCode::INVALID_PRODUCER_EPOCH,
        (Fault::NotAdded, Produce, 11..) | (Fault::NotAdded, TxnOffsetCommit, 4..) => {
            ErrorCode::TRANSACTION_ABORTABLE
        }
        (Fault::NotAdded | Fault::WrongState, ..) => ErrorCode::INVALID_TXN_STATE,
        (Fault::TooMany, ..) => ErrorCode::POLICY_VIOLATION,
        // For each kind of request, this is a code after which all clients retry it.
        (Fault::Busy, Produce, _) => ErrorCode::NOT_ENOUGH_REPLICAS,
        (Fault::Busy, EndTxn, _) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        (Fault::Busy, WriteTxnMarkers, _) => ErrorCode::REQUEST_TIMED_OUT,
        (Fault::Busy, TxnOffsetCommit, _) | (Fault::Unproven, ..) => {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        }
        (Fault::Busy, ..) => ErrorCode::CONCURRENT_TRANSACTIONS,
    }
}

/// The error message for a producer whose batch is refused.
pub(crate) fn sentence_of(fault: Fault) -> &'static str {
    match fault {
        Fault::UnknownProducer => {
            "the transactional id has expired, or has another producer id: start a new producer"
        }
        Fault::Fenced => {
            "the transaction has timed out or ended, or a newer producer has this transactional \
             id: abort, or start a new producer"
        }
        Fault::NotAdded | Fault::WrongState => {
            "the partition belongs to no open transaction: add it before you write to it"
        }
        Fault::TooMany => {
            "too many aborted transactions are kept here: shorten the retention of their topics"
        }
        Fault::Busy | Fault::Unproven => {
            "the coordinator of the transaction hasn't answered in time: send the batch again"
        }
    }
}
