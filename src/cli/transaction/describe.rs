//! The `hutong transaction describe` command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use kafka_protocol::messages::ListTransactionsRequest;
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use serde_json::{Value, json};

use crate::complain;
use crate::output::{human_age, or_dash, print, print_each, print_json, table};
use hutong_client::cluster::Cluster;
use hutong_client::group::coordinator::Subject;
use hutong_client::transaction::ids;
use hutong_client::transaction::partitions::{OpenTransaction, open_in};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Show transactions by their ids, or those that are open in a topic",
    long_about = "Show transactions by their ids, or those that are open in a topic.\n\n\
                  START OFFSET is the offset of the transaction's first record in a partition. \
                  Consumers of committed records wait there until the transaction ends.\n\n\
                  Examples:\n\n  \
                  hutong transaction describe billing-1\n  \
                  hutong transaction describe --topic orders --partition 3 --json"
)]
pub struct TransactionDescribeArgs {
    /// The transactional ids
    #[arg(value_name = "ID", required_unless_present = "topic",
          conflicts_with_all = ["topic", "partition"],
          value_parser = NonEmptyStringValueParser::new())]
    ids: Vec<String>,
    /// Show the transactions that are open in this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Look only at this partition of the topic
    #[arg(long, value_name = "NUMBER", requires = "topic")]
    partition: Option<i32>,
    /// Print JSON: an array with an object for each id, or for each row of a topic
    #[arg(long)]
    json: bool,
}

/// A transactional id and everything that is shown of it.
struct TransactionDescription {
    coordinator: i32,
    found: TransactionState,
    /// The start offset in each partition. There is none before the first record.
    starts: BTreeMap<(String, i32), Option<i64>>,
}

/// Shows a topic's transactions, or the ids in the order in which they were asked for. Fails at the
/// end if one of them couldn't be described.
pub fn run(cluster: &mut Cluster, args: &TransactionDescribeArgs) -> Result<()> {
    if let Some(topic) = &args.topic {
        return show_topic(cluster, topic, args);
    }
    let mut told =
        Vec::from_iter(args.ids.iter().map(|id| {
            tell(cluster, id).with_context(|| format!("can't describe transaction {id}"))
        }));
    add_starts(cluster, &mut Vec::from_iter(told.iter_mut().flatten()));
    print_each(told.into_iter(), args.json, to_json, to_text)
}

fn tell(cluster: &mut Cluster, id: &str) -> Result<TransactionDescription> {
    let found = ids::describe(cluster, id)?;
    let partitions = found.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|number| ((topic.topic.to_string(), *number), None))
    });
    let starts = partitions.collect();
    Ok(TransactionDescription {
        coordinator: Subject::Transaction(id).coordinator(cluster)?,
        found,
        starts,
    })
}

/// Finds the transactions' start offsets. Each partition is asked about once, since its leader
/// always lists all its producers.
fn add_starts(cluster: &mut Cluster, all: &mut [&mut TransactionDescription]) {
    let mut topics = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, number) in all.iter().flat_map(|told| told.starts.keys()) {
        topics.entry(name.clone()).or_default().insert(*number);
    }
    let mut starts = BTreeMap::new();
    for (name, numbers) in &topics {
        // A transaction is still shown if a partition has no leader, or the user may not read the
        // topic.
        match open_in(cluster, name, &Vec::from_iter(numbers.iter().copied())) {
            Ok(open) => starts.extend(open.into_iter().map(
                |OpenTransaction { partition, producer, .. }| {
                    (
                        (name.as_str(), partition, producer.producer_id),
                        producer.current_txn_start_offset,
                    )
                },
            )),
            Err(why) => {
                complain(&format!("the start offsets in topic {name} are left out: {why:#}"))
            }
        }
    }
    for told in all {
        for ((name, number), start) in &mut told.starts {
            *start = starts.get(&(name.as_str(), *number, told.found.producer_id)).copied();
        }
    }
}

fn to_text(
    TransactionDescription { coordinator, found, starts }: &TransactionDescription,
) -> String {
    let mut text = format!(
        "{}  {}{}  time-out {}  producer {}  epoch {}  coordinator {coordinator}\n",
        printable(&found.transactional_id),
        printable(&found.transaction_state),
        ids::open_for(found).map_or(String::new(), |age| format!("  open for {}", human_age(age))),
        human_age(Duration::from_millis(found.transaction_timeout_ms.max(0) as u64)),
        *found.producer_id,
        found.producer_epoch,
    );
    if !starts.is_empty() {
        let rows = starts.iter().map(|((topic, partition), start)| {
            [printable(topic), partition.to_string(), or_dash(*start)]
        });
        text += &table(2, &["TOPIC", "PARTITION", "START OFFSET"], rows);
    }
    text
}

fn to_json(
    TransactionDescription { coordinator, found, starts }: &TransactionDescription,
) -> Value {
    let partitions = starts.iter().map(|((topic, partition), start)| {
        json!({ "topic": topic, "partition": partition, "start_offset": start })
    });
    json!({
        "transactional_id": found.transactional_id.as_str(),
        "state": found.transaction_state.as_str(),
        "began_at_ms": ids::began(found),
        "open_ms": ids::open_for(found).map(|age| age.as_millis()),
        "timeout_ms": found.transaction_timeout_ms,
        "producer_id": *found.producer_id,
        "epoch": found.producer_epoch,
        "coordinator": coordinator,
        "partitions": partitions.collect::<Value>(),
    })
}

fn show_topic(cluster: &mut Cluster, topic: &str, args: &TransactionDescribeArgs) -> Result<()> {
    let open = open_in(cluster, topic, args.partition.as_slice())
        .with_context(|| format!("can't describe the transactions of topic {topic}"))?;
    // The transactions are shown without their ids if a coordinator is down, since that may be the
    // very reason why they stay open.
    let names = ids_of_producers(cluster, &open).unwrap_or_else(|error| {
        complain(&format!("the transactional ids are left out: {error:#}"));
        BTreeMap::new()
    });
    if args.json {
        let objects = open.iter().map(|OpenTransaction { partition, producer, .. }| {
            json!({
                "topic": topic,
                "partition": partition,
                "start_offset": producer.current_txn_start_offset,
                "transactional_id": names.get(&producer.producer_id.0),
                "producer_id": *producer.producer_id,
                "epoch": producer.producer_epoch,
            })
        });
        return print_json(&objects.collect());
    }
    if open.is_empty() {
        return print("no transaction is open there\n");
    }
    let rows = open.iter().map(|OpenTransaction { partition, producer, .. }| {
        [
            partition.to_string(),
            producer.current_txn_start_offset.to_string(),
            names.get(&producer.producer_id.0).map_or("-".to_owned(), |id| printable(id)),
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
        ]
    });
    print(&table(0, &["PARTITION", "START OFFSET", "TRANSACTIONAL ID", "PRODUCER", "EPOCH"], rows))
}

/// The transactional id of each producer id, as far as the user may know it.
fn ids_of_producers(
    cluster: &mut Cluster,
    open: &[OpenTransaction],
) -> Result<BTreeMap<i64, String>> {
    // An empty filter would list all ids.
    if open.is_empty() {
        return Ok(BTreeMap::new());
    }
    let producers: BTreeSet<_> =
        open.iter().map(|transaction| transaction.producer.producer_id).collect();
    let request =
        ListTransactionsRequest::default().with_producer_id_filters(Vec::from_iter(producers));
    Ok(ids::list(cluster, &request)?
        .into_iter()
        .map(|(id, listed)| (listed.producer_id, id))
        .collect())
}
