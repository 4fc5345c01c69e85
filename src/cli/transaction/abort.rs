//! The `hutong transaction abort` command.

use anyhow::{Context, Result};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use crate::output::print;
use hutong_client::cluster::Cluster;
use hutong_client::transaction::abort::{by_id, by_place};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Abort an open transaction",
    long_about = "Abort an open transaction, so that consumers needn't wait for its time-out. \
                  Its records and offsets never count, and its producer gets an error. This is \
                  for producers that are gone or stuck: one that works may commit first.\n\n\
                  Name the transaction by its id, or by the place where it begins in a \
                  partition. Hutong aborts the whole transaction either way. Given a place, \
                  Apache Kafka aborts only the part in that partition.\n\n\
                  An id alone means the transaction that is open now. A place, or an id with \
                  --began-at-ms, means the one that you have seen: if it has ended, the command \
                  fails, and the producer's next transaction goes on.\n\n\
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
    /// Only abort the transaction that began at this time, which is began_at_ms in
    /// 'hutong transaction describe --json'
    #[arg(long, value_name = "MILLIS", requires = "id",
          conflicts_with_all = ["topic", "partition", "start_offset"])]
    began_at_ms: Option<i64>,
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
        (Some(id), ..) => (format!("transaction {id}"), by_id(cluster, id, args.began_at_ms)),
        (_, Some(topic), Some((partition, start))) => (
            format!("transaction at offset {start} of {topic}-{partition}"),
            by_place(cluster, topic, partition, start),
        ),
        _ => unreachable!("clap requires an id or a place"),
    };
    outcome.with_context(|| format!("can't abort {name}"))?;
    print(&format!("{} aborted\n", printable(&name)))
}
