//! The `hutong-load consume` command: reads records and measures how fast they come.

mod args;
mod client;
pub mod requests;

use std::time::Duration;

use crate::leaders::Leaders;
use crate::offsets::End;
use crate::produce::at_least_one_each;
use crate::report::{Description, Summary};
use crate::run::{RunEnvironment, Setup, run};
pub use args::{ConsumeArgs, FetchArgs};
pub use client::{Behind, Reading};

/// Runs the workload and returns the results.
///
/// # Errors
/// A message, if it couldn't begin.
pub fn consume(args: &ConsumeArgs) -> anyhow::Result<Summary> {
    let target = &args.target;
    let topic = target.place.bootstrap.topic(&target.topic, args.login.login()?);
    let mut place = RunEnvironment::prepare(&target.place, &args.report.output)?;
    let leaders = Leaders::prepare(topic, None)?;
    let clients = at_least_one_each(target.connections, &leaders);
    let until = args.until_end.then(|| leaders.offsets(End::End)).transpose()?;
    let reading = Reading::new(&args.fetch, &leaders, &leaders.offsets(args.from)?)?;
    let reading = Reading { until, check_crc: args.check_crc, ..reading };
    let mut setup = Setup::new(&args.report, describe(args, &leaders, clients));
    if args.until_end {
        (setup.warmup, setup.duration) = (Duration::ZERO, None);
    }
    run(&mut place, setup, reading.consumers(clients))
}

fn describe(args: &ConsumeArgs, leaders: &Leaders, clients: usize) -> Description {
    let from = if args.from == End::Start { "start" } else { "end" };
    let until = if args.until_end { " until what is there is read" } else { "" };
    Description {
        pace: format!("from the {from}{until}"),
        settings: serde_json::json!({
            "from": from,
            "until_end": args.until_end,
            "max_wait_ms": args.fetch.max_wait.as_millis() as u64,
            "min_bytes": args.fetch.min_bytes,
            "max_bytes": args.fetch.max_bytes,
            "partition_max_bytes": args.fetch.partition_max_bytes,
            "check_crc": args.check_crc,
        }),
        ..Description::new("consume", &args.target.place, leaders, clients)
    }
}
