//! The `hutong transaction abort` command.

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{EndTxnRequest, WriteTxnMarkersRequest};

use super::ids::{self, ONGOING};
use super::partitions::{Open, open_in};
use crate::cli::output::print;
use hutong_client::cluster::{Cluster, topic};
use hutong_client::connection::check;
use hutong_client::group::coordinator::Subject;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

/// The first version of EndTxn that raises the epoch. After an older one, the producer wouldn't
/// notice the abort, and could commit the rest of its transaction.
const FENCES_FROM: i16 = 5;

#[derive(Debug, Args)]
#[command(
    about = "Abort an open transaction",
    long_about = "Abort an open transaction, so that consumers needn't wait for its time-out. \
                  Its records and offsets never count, and its producer gets an error. This is \
                  for producers that are gone or stuck: one that works may commit first.\n\n\
                  Name the transaction by its id, or by the place where it begins in a \
                  partition. Hutong aborts the whole transaction either way. Given a place, \
                  Apache Kafka aborts only the part in that partition.\n\n\
                  Examples:\n\n  \
                  hutong transaction abort billing-1\n  \
                  hutong transaction abort --topic orders --partition 3 --start-offset 1200"
)]
pub struct AbortArgs {
    /// The transactional id
    #[arg(required_unless_present = "topic",
          conflicts_with_all = ["topic", "partition", "start_offset"],
          value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// A topic in which the transaction is open
    #[arg(long, value_name = "NAME", requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// The partition of that topic
    #[arg(long, value_name = "NUMBER", requires = "topic")]
    partition: Option<i32>,
    /// The transaction's first offset there, as 'hutong transaction describe --topic' shows it
    #[arg(long, value_name = "OFFSET", requires = "topic")]
    start_offset: Option<i64>,
}

/// Aborts the transaction. Fails if it isn't open.
pub fn run(cluster: &mut Cluster, args: &AbortArgs) -> Result<()> {
    let (name, outcome) = match (&args.id, &args.topic, args.partition.zip(args.start_offset)) {
        (Some(id), ..) => (format!("transaction {id}"), by_id(cluster, id)),
        (_, Some(topic), Some((partition, start))) => (
            format!("transaction at offset {start} of {topic}-{partition}"),
            by_place(cluster, topic, partition, start),
        ),
        _ => unreachable!("clap requires an id or a place"),
    };
    outcome.with_context(|| format!("can't abort {name}"))?;
    print(&format!("{} aborted\n", printable(&name)))
}

/// Ends the transaction in its producer's name. InitProducerId would abort it too, but would also
/// create an id that doesn't exist.
fn by_id(cluster: &mut Cluster, id: &str) -> Result<()> {
    let (subject, found) = (Subject::Transaction(id), ids::describe(cluster, id)?);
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
        .with_committed(false);
    check_abort(subject.ask(cluster, &request, |answer| vec![answer.error_code])?.error_code)
}

fn by_place(cluster: &mut Cluster, name: &str, partition: i32, start: i64) -> Result<()> {
    let open = open_in(cluster, name, &[partition])?;
    let found = open.iter().find(|it| it.producer.current_txn_start_offset == start);
    let Some(Open { leader, producer, .. }) = found else {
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
        // It is -1 until the producer has a marker in the partition.
        .with_coordinator_epoch(producer.coordinator_epoch.max(0))
        .with_topics(vec![place]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let answer = cluster.broker(*leader)?.send(&request)?;
    let mut results = answer.markers.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
    check_abort(results.next().context("the answer leaves it out")?.error_code)
}

fn check_abort(code: i16) -> Result<()> {
    match ErrorCode(code) {
        ErrorCode::PRODUCER_FENCED
        | ErrorCode::INVALID_PRODUCER_EPOCH
        | ErrorCode::INVALID_TXN_STATE => {
            bail!("it has ended meanwhile; 'hutong transaction list' shows what is open now")
        }
        _ => check(code, None),
    }
}
