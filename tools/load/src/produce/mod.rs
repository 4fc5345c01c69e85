//! The `hutong-load produce` command: sends records and measures how long their acknowledgements
//! take.

mod client;
pub mod requests;

use clap::Args;
use hutong_client::login::LoginArgs;

use crate::args::{NewTopicArgs, ReportArgs, SendArgs, TargetArgs};
use crate::leaders::Leaders;
use crate::payload::Codec;
use crate::report::{Description, Summary};
use crate::run::{RunEnvironment, Setup, run};
pub use client::{STALE_ROUTES, Sending};

#[derive(Args, Clone, Debug)]
#[command(
    about = "Send records and measure their acknowledgements",
    long_about = "Send records and measure their acknowledgements.\n\n\
                  With --rate in an open loop, with --in-flight in a closed one, and with neither \
                  as fast as it goes, which is a closed loop of 4096."
)]
pub struct ProduceArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub created: NewTopicArgs,

    #[command(flatten)]
    pub report: ReportArgs,

    #[command(flatten)]
    pub send: SendArgs,

    /// How batches are compressed, before the clock starts
    #[arg(long, value_enum, default_value_t = Codec::None)]
    pub compression: Codec,

    #[command(flatten)]
    pub login: LoginArgs,
}

/// Runs the workload and returns the results.
///
/// # Errors
/// A message, if it couldn't begin.
pub fn produce(args: &ProduceArgs) -> anyhow::Result<Summary> {
    let target = &args.target;
    let topic = target.place.bootstrap.topic(&target.topic, args.login.login()?);
    let mut place = RunEnvironment::prepare(&target.place, &args.report.output)?;
    let leaders = Leaders::prepare(topic, Some(args.created))?;
    let clients = at_least_one_each(target.connections, &leaders);
    let pace = args.send.pace();
    let producers = Sending::new(&args.send, &leaders, args.compression)?.producers(clients, pace);
    let mut settings = args.send.settings();
    settings["compression"] = format!("{:?}", args.compression).to_lowercase().into();
    let plain = Description::new("produce", &target.place, &leaders, clients);
    let description =
        Description { settings, says: args.send.says(), ..plain.paced(pace, "requests") };
    run(&mut place, Setup::new(&args.report, description), producers)
}

/// The number of connections, but at least one for each broker that leads partitions. Otherwise
/// some partitions would get no records.
pub fn at_least_one_each(wanted: usize, leaders: &Leaders) -> usize {
    let brokers = leaders.routes().brokers().len();
    if wanted < brokers {
        eprintln!("hutong-load: {brokers} connections, one for each broker that leads a partition");
    }
    wanted.max(brokers)
}
