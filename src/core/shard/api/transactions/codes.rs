//! Kafka's error codes for the faults of transactions. Old versions of a request get the old codes.

use kafka_protocol::messages::ApiKey;

use crate::transactions::{Protocol, TransactionRefusal};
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
pub fn code_of(fault: TransactionRefusal, header: &RequestHeader) -> ErrorCode {
    use ApiKey::{AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, InitProducerId};
    use ApiKey::{Produce, TxnOffsetCommit, WriteTxnMarkers};
    let api = ApiKey::try_from(header.api_key).expect("only requests that are offered come here");
    match (fault, api, header.api_version) {
        (TransactionRefusal::UnknownProducer, ..) => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        (TransactionRefusal::Fenced, InitProducerId, 4..)
        | (TransactionRefusal::Fenced, AddPartitionsToTxn | AddOffsetsToTxn | EndTxn, 2..) => {
            ErrorCode::PRODUCER_FENCED
        }
        (TransactionRefusal::Fenced, ..) => ErrorCode::INVALID_PRODUCER_EPOCH,
        (TransactionRefusal::NotAdded, Produce, 11..)
        | (TransactionRefusal::NotAdded, TxnOffsetCommit, 4..) => ErrorCode::TRANSACTION_ABORTABLE,
        (TransactionRefusal::NotAdded | TransactionRefusal::WrongState, ..) => {
            ErrorCode::INVALID_TXN_STATE
        }
        (TransactionRefusal::TooMany, ..) => ErrorCode::POLICY_VIOLATION,
        // For each kind of request, this is a code after which all clients retry it.
        (TransactionRefusal::Busy, Produce, _) => ErrorCode::NOT_ENOUGH_REPLICAS,
        (TransactionRefusal::Busy, EndTxn, _) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        (TransactionRefusal::Busy, WriteTxnMarkers, _) => ErrorCode::REQUEST_TIMED_OUT,
        (TransactionRefusal::Busy, TxnOffsetCommit, _) | (TransactionRefusal::Unproven, ..) => {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        }
        (TransactionRefusal::Busy, ..) => ErrorCode::CONCURRENT_TRANSACTIONS,
    }
}

/// The error message for a producer whose batch is refused.
pub(crate) fn sentence_of(fault: TransactionRefusal) -> &'static str {
    match fault {
        TransactionRefusal::UnknownProducer => {
            "the transactional id has expired, or has another producer id: start a new producer"
        }
        TransactionRefusal::Fenced => {
            "the transaction has timed out or ended, or a newer producer has this transactional \
             id: abort, or start a new producer"
        }
        TransactionRefusal::NotAdded | TransactionRefusal::WrongState => {
            "the partition belongs to no open transaction: add it before you write to it"
        }
        TransactionRefusal::TooMany => {
            "too many aborted transactions are kept here: shorten the retention of their topics"
        }
        TransactionRefusal::Busy | TransactionRefusal::Unproven => {
            "the coordinator of the transaction hasn't answered in time: send the batch again"
        }
    }
}
