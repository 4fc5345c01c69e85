//! The `hutong-load e2e` command: produces and consumes at the same time. It measures the time from
//! when a record was due until a consumer had it.

mod journey;
mod stamp;

use clap::Args;
use hutong_client::login::LoginArgs;

use crate::args::{NewTopicArgs, ReportArgs, SendArgs, TargetArgs, UsageError, at_least_one};
use crate::consume::{FetchArgs, Reading};
use crate::leaders::Leaders;
use crate::offsets::End;
use crate::payload::Codec;
use crate::produce::{Sending, at_least_one_each};
use crate::report::{Description, Summary};
use crate::run::{RunEnvironment, Setup, run};
pub use journey::{Drain, Journey};
pub use stamp::{STAMP_BYTES, read_stamp, stamp};

/// The default number of requests per second.
const RATE: f64 = 1000.0;

#[derive(Args, Clone, Debug)]
#[command(
    about = "Send and read at once, and measure from when a record was due to its receipt",
    long_about = "Send and read at once, and measure from when a record was due to its receipt.\n\n\
                  With --rate in an open loop (1000 requests/s if nothing else is asked for), with \
                  --in-flight in a closed one. Consumers begin at the end of the topic, before the \
                  first record is sent."
)]
pub struct E2eArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub created: NewTopicArgs,

    #[command(flatten)]
    pub report: ReportArgs,

    #[command(flatten)]
    pub send: SendArgs,

    /// Connections that read, beside those that send; the partitions are shared out to them
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one)]
    pub consumers: usize,

    #[command(flatten)]
    pub fetch: FetchArgs,

    #[command(flatten)]
    pub login: LoginArgs,
}

/// Runs the workload and returns the results.
///
/// # Errors
/// A message, if it couldn't begin.
pub fn e2e(args: &E2eArgs) -> anyhow::Result<Summary> {
    check_record_bytes(args.send.record_bytes)?;
    let target = &args.target;
    let send = &args.send;
    let topic = target.place.bootstrap.topic(&target.topic, args.login.login()?);
    let mut place = RunEnvironment::prepare(&target.place, &args.report.output)?;
    let leaders = Leaders::prepare(topic, Some(args.created))?;
    let producers = at_least_one_each(target.connections, &leaders);
    let consumers = at_least_one_each(args.consumers, &leaders);
    let rate = send.rate.or_else(|| send.in_flight.is_none().then_some(RATE));
    let pace = SendArgs { rate, ..send.clone() }.pace();
    let journey = Journey::new(fastrand::u64(..), 1, None);
    let sending = Sending::new(send, &leaders, Codec::None)?;
    let reading = Reading::new(&args.fetch, &leaders, &leaders.offsets(End::End)?)?;
    let mut clients = Reading { journey: Some(journey.clone()), ..reading }.consumers(consumers);
    clients
        .extend(Sending { journey: Some(journey.clone()), ..sending }.producers(producers, pace));
    let mut settings = send.settings();
    settings["producers"] = producers.into();
    settings["consumers"] = consumers.into();
    settings["max_wait_ms"] = (args.fetch.max_wait.as_millis() as u64).into();
    settings["min_bytes"] = args.fetch.min_bytes.into();
    let plain = Description::new("e2e", &target.place, &leaders, clients.len());
    let description = Description { settings, says: send.says(), ..plain.paced(pace, "requests") };
    let mut summary = run(&mut place, Setup::new(&args.report, description), clients)?;
    summary.missing(journey.under_way());
    Ok(summary)
}

/// Checks that records have room for a stamp.
///
/// # Errors
/// A [`UsageError`], if they don't.
pub fn check_record_bytes(record_bytes: usize) -> Result<(), UsageError> {
    if record_bytes < STAMP_BYTES {
        return Err(UsageError(format!(
            "records of {record_bytes} bytes have no room for the time they were due: they need \
             {STAMP_BYTES} bytes at least"
        )));
    }
    Ok(())
}
