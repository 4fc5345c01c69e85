//! Aborts an open transaction.

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{EndTxnRequest, WriteTxnMarkersRequest};

use super::ids::{self, ONGOING};
use super::partitions::{OpenTransaction, open_in};
use crate::cluster::{Cluster, topic};
use crate::connection::check;
use crate::group::coordinator::Subject;
use hutong_protocol::kafka::admin_fields::{BEGAN_TAG, began_field};
use hutong_protocol::kafka::error_code::ErrorCode;

/// The first version of EndTxn that raises the epoch. After an older one, the producer wouldn't
/// notice the abort, and could commit the rest of its transaction.
const FENCES_FROM: i16 = 5;

/// The transaction that was meant is no longer open.
#[derive(Debug, thiserror::Error)]
#[error("it has ended meanwhile; 'hutong transaction list' shows what is open now")]
pub struct Ended;

/// Aborts the transaction of a transactional id by sending EndTxn in its producer's name.
/// InitProducerId would abort it too, but would also create an id that doesn't exist.
///
/// `began` is the start time of the transaction that is meant, as [`ids::began`] tells it. Without
/// it, that one is meant which is open at the call. The producer's next one is never aborted.
pub fn by_id(cluster: &mut Cluster, id: &str, began: Option<i64>) -> Result<()> {
    let subject = Subject::Transaction(id);
    let found = ids::describe(cluster, id)?;
    ensure!(began.is_none() || began == ids::began(&found), Ended);
    let state = found.transaction_state.as_str();
    ensure!(state == ONGOING, "its state is {state}, and only an {ONGOING} one can be aborted");
    let broker = subject.coordinator(cluster)?;
    ensure!(
        cluster.broker(broker)?.version::<EndTxnRequest>()? >= FENCES_FROM,
        "broker {broker} is too old for that; a new producer with this id aborts it too"
    );
    let request = EndTxnRequest::default()
        .with_transactional_id(found.transactional_id)
        .with_producer_id(found.producer_id)
        .with_producer_epoch(found.producer_epoch)
        .with_unknown_tagged_field(BEGAN_TAG, began_field(found.transaction_start_time_ms))
        .with_committed(false);
    check_abort(subject.ask(cluster, &request, |answer| vec![answer.error_code])?.error_code)
}

/// Aborts the transaction that begins at an offset of a partition.
pub fn by_place(cluster: &mut Cluster, name: &str, partition: i32, start: i64) -> Result<()> {
    let open = open_in(cluster, name, &[partition])?;
    let found = open.iter().find(|open| open.producer.current_txn_start_offset == start);
    let Some(OpenTransaction { leader, producer, .. }) = found else {
        bail!(
            "no open transaction begins there; 'hutong transaction describe --topic {name}' shows \
             those that are open"
        );
    };
    let place = WritableTxnMarkerTopic::default()
        .with_name(topic(name))
        .with_partition_indexes(vec![partition]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(i16::try_from(producer.producer_epoch)?)
        .with_transaction_result(false)
        // The coordinator epoch is -1 until the producer has a marker in the partition.
        .with_coordinator_epoch(producer.coordinator_epoch.max(0))
        .with_unknown_tagged_field(BEGAN_TAG, began_field(start))
        .with_topics(vec![place]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let answer = cluster.broker(*leader)?.send(&request)?;
    let mut results =
        answer.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
    check_abort(results.next().context("the answer leaves it out")?.error_code)
}

fn check_abort(code: i16) -> Result<()> {
    match ErrorCode(code) {
        ErrorCode::PRODUCER_FENCED
        | ErrorCode::INVALID_PRODUCER_EPOCH
        | ErrorCode::INVALID_TXN_STATE => Err(Ended.into()),
        _ => check(code, None),
    }
}
