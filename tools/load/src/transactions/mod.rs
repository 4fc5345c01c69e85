//! The `hutong-load transactions` command: runs transactions in a closed loop, and measures them.

mod args;
mod worker;

use std::sync::Arc;
use std::sync::mpsc::channel;

use anyhow::bail;
use hutong_client::cluster;
use hutong_protocol::limits::FRAME_BYTES_MAX;

use crate::args::UsageError;
use crate::clock::Clock;
use crate::leaders::Leaders;
use crate::payload::{Codec, Pool, Shape, Source};
use crate::report::{Description, Run, Span, Summary, collect};
use crate::run::RunEnvironment;
use crate::topic::Topic;
use crate::transactional::{Settings, Version};
pub use args::TransactionsArgs;
use worker::{Shared, Worker};

/// Runs the workload and returns the results.
///
/// # Errors
/// A message, if it couldn't begin.
pub fn transactions(args: &TransactionsArgs) -> anyhow::Result<Summary> {
    let records = args.batch_records.saturating_mul(args.transaction_partitions);
    if records.saturating_mul(args.record_bytes.max(1)) > FRAME_BYTES_MAX {
        let why = "a transaction doesn't fit a request; lower --batch-records or --record-bytes";
        bail!(UsageError(why.into()));
    }
    let topic = args.place.bootstrap.topic(&args.topic, args.login.login()?);
    let mut place = RunEnvironment::prepare(&args.place, &args.report.output)?;
    let shared = Arc::new(share(args, topic, &place)?);
    let workers = (0..args.threads()).map(|number| Worker::prepare(number, &shared));
    let workers = workers.collect::<anyhow::Result<Vec<Worker>>>()?;
    let clock = Clock::start();
    let report = &args.report;
    let span = Span::new(0, report.warmup, report.duration, report.output.interval);
    let log = place.begin_log(report.warmup)?;
    let (reports, inbox) = channel();
    for (number, worker) in workers.into_iter().enumerate() {
        let reports = reports.clone();
        place.start(number, move || worker.run(clock, span, &reports))?;
    }
    drop(reports);
    let description = describe(&shared);
    Ok(collect(Run { description, span, workers: args.threads(), log, stop: place.stop, inbox }))
}

/// Finds or creates the topic, and makes what all workers need.
fn share(args: &TransactionsArgs, topic: Topic, place: &RunEnvironment) -> anyhow::Result<Shared> {
    let version = Version::agree(args.transaction_version, &topic)?;
    let leaders = Leaders::prepare(topic, Some(args.created))?;
    let shape = Shape {
        record_bytes: args.record_bytes,
        batch_records: args.batch_records,
        keys: 0,
        source: Source::Random,
        codec: Codec::None,
    };
    Ok(Shared {
        args: args.clone(),
        version,
        pool: Pool::new(&shape, leaders.partitions, 1)?,
        settings: Settings {
            topic: cluster::topic(&args.topic),
            transaction_timeout: args.transaction_timeout,
            request_timeout: args.request_timeout,
            patience: args.request_timeout,
            retry_backoff: args.retry_backoff,
        },
        leaders,
        stop: place.stop.clone(),
    })
}

fn describe(shared: &Shared) -> Description {
    let args = &shared.args;
    let version = shared.version as u8;
    let connections = args.connections() * shared.leaders.routes().brokers().len();
    let plural = |n: usize, one: &str| format!("{n} {one}{}", if n == 1 { "" } else { "s" });
    Description {
        threads: args.threads(),
        pace: format!("closed loop, {}", plural(args.producers as usize, "producer")),
        settings: serde_json::json!({
            "producers": args.producers,
            "transaction_version": version,
            "transaction_partitions": args.transaction_partitions,
            "batch_records": args.batch_records,
            "record_bytes": args.record_bytes,
            "abort_percent": args.abort_percent,
            "avoid_coordinator": args.avoid_coordinator,
        }),
        says: format!(
            ", version {version}, {} of {} bytes in {} a transaction",
            plural(args.batch_records * args.transaction_partitions, "record"),
            args.record_bytes,
            plural(args.transaction_partitions, "partition"),
        ),
        ..Description::new("transactions", &args.place, &shared.leaders, connections)
    }
}
