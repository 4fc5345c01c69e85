//! The `hutong-load mixed` command: runs a workload from a file.

mod cast;
mod workload;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;

use crate::args::{Acks, NewTopicArgs, OutputArgs, PlaceArgs, SendArgs};
use crate::consume::FetchArgs;
use crate::leaders::Leaders;
use crate::offsets::End;
use crate::pace::{Pace, Spacing};
use crate::payload::{Codec, Source};
use crate::produce::{Sending, at_least_one_each};
use crate::report::{Backlog, Description, Summary};
use crate::run::{RunEnvironment, Setup, run};
use cast::Cast;
use hutong_client::login::{Login, LoginArgs};
use workload::{KeyDistributor, Workload};

/// How many requests each producer has in flight while the backlog is built.
const BUILD_IN_FLIGHT: usize = 64;

#[derive(Args, Clone, Debug)]
#[command(
    about = "Run a workload from a file: producers, consumers, rates, a backlog to drain",
    long_about = "Run a workload from a file: topics, producers, consumers, rates, a backlog to \
                  drain, in the words of the OpenMessaging Benchmark."
)]
pub struct MixedArgs {
    /// The workload, a TOML file
    #[arg(value_name = "FILE")]
    pub workload: PathBuf,

    #[command(flatten)]
    pub place: PlaceArgs,

    #[command(flatten)]
    pub output: OutputArgs,

    /// What the names of the topics begin with; a number follows
    #[arg(long, value_name = "NAME", default_value = "mixed")]
    pub topic: String,

    /// Replicas of each partition when topics are made; -1 is the broker's default
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true)]
    pub replication: i16,

    /// all, or 0 to 5
    #[arg(long, default_value = "all", allow_negative_numbers = true)]
    pub acks: Acks,

    /// Equal seeds give equal payloads and schedules
    #[arg(long, default_value = "1")]
    pub seed: u64,

    #[command(flatten)]
    pub fetch: FetchArgs,

    #[command(flatten)]
    pub login: LoginArgs,
}

/// A topic of the workload.
struct Topic {
    leaders: Arc<Leaders>,
    producers: usize,
    /// How many consumers each subscription has.
    consumers: usize,
    /// The offset in each partition where consumers begin.
    begin: Vec<i64>,
}

/// Runs the workload and returns the results.
///
/// # Errors
/// A message, if it couldn't begin.
pub fn mixed(args: &MixedArgs) -> anyhow::Result<Summary> {
    let workload = Workload::read(&args.workload)?;
    let login = args.login.login()?;
    let mut place = RunEnvironment::prepare(&args.place, &args.output)?;
    let topics = (0..workload.topics).map(|number| Topic::prepare(args, &login, &workload, number));
    let topics = topics.collect::<anyhow::Result<Vec<Topic>>>()?;
    if workload.backlog_bytes() > 0 {
        let built = build(args, &workload, &topics, &mut place)?;
        if !built.failures.is_empty() {
            return Ok(built);
        }
    }
    measure(args, &workload, &topics, &mut place)
}

impl Topic {
    fn prepare(
        args: &MixedArgs,
        login: &Login,
        workload: &Workload,
        number: usize,
    ) -> anyhow::Result<Topic> {
        let topic = args.place.bootstrap.topic(&format!("{}-{number}", args.topic), login.clone());
        let partitions = Some(workload.partitions_per_topic);
        let new = NewTopicArgs { partitions, replication: args.replication };
        let leaders = Leaders::prepare(topic, Some(new))?;
        let producers = at_least_one_each(workload.producers_per_topic, &leaders);
        let consumers = at_least_one_each(workload.consumers_per_subscription, &leaders);
        let begin = leaders.offsets(End::End)?;
        Ok(Topic { leaders, producers, consumers, begin })
    }
}

fn send_args(args: &MixedArgs, workload: &Workload) -> SendArgs {
    let keyed = workload.key_distributor != KeyDistributor::NoKey;
    SendArgs {
        rate: workload.request_rate(),
        spacing: Spacing::Poisson,
        in_flight: Some(workload.in_flight),
        record_bytes: workload.message_size,
        batch_records: workload.batch_records,
        acks: args.acks,
        keys: if keyed { workload.keys } else { 0 },
        payload: workload.payload_file.clone().map_or(Source::Random, Source::File),
        request_timeout: Duration::from_secs(30),
        seed: args.seed,
    }
}

/// Builds the backlog.
fn build(
    args: &MixedArgs,
    workload: &Workload,
    topics: &[Topic],
    place: &mut RunEnvironment,
) -> anyhow::Result<Summary> {
    let pace = Pace::Closed { in_flight: BUILD_IN_FLIGHT };
    let bytes = workload.backlog_bytes() / topics.len() as i64;
    let mut clients = Vec::new();
    for topic in topics {
        let sending = Sending::new(&send_args(args, workload), &topic.leaders, Codec::None)?;
        let sending = Sending { quota: Some(bytes.into()), ..sending };
        clients.extend(sending.producers(topic.producers, pace));
    }
    let description = describe(args, workload, topics, clients.len());
    let setup = Setup { warmup: Duration::ZERO, duration: None, keeps_log: false, description };
    run(place, setup, clients)
}

fn measure(
    args: &MixedArgs,
    workload: &Workload,
    topics: &[Topic],
    place: &mut RunEnvironment,
) -> anyhow::Result<Summary> {
    let cast = Cast::new(args, workload, topics)?;
    let description = describe(args, workload, topics, cast.clients.len());
    // Building the backlog has already warmed up the brokers.
    let warmup = if cast.drain.is_some() { Duration::ZERO } else { workload.warmup() };
    let setup = Setup { warmup, duration: Some(workload.duration()), keeps_log: true, description };
    let mut summary = run(place, setup, cast.clients)?;
    if workload.subscriptions() > 0 {
        summary.missing(cast.journeys.iter().map(|journey| journey.under_way()).sum());
    }
    if let Some(drain) = &cast.drain {
        let drained_seconds = drain.over_at().map(|at| summary.seconds_since_begin(at));
        summary.drained(Backlog { records: cast.backlog, drained_seconds });
    }
    Ok(summary)
}

fn describe(
    args: &MixedArgs,
    workload: &Workload,
    topics: &[Topic],
    clients: usize,
) -> Description {
    let send = send_args(args, workload);
    let plain = Description::new("mixed", &args.place, &topics[0].leaders, clients);
    Description {
        topic: match topics {
            [topic] => topic.leaders.topic.name.clone(),
            topics => format!("{}-0 to {}", args.topic, topics.len() - 1),
        },
        partitions: topics.iter().map(|topic| topic.leaders.partitions).sum(),
        settings: serde_json::to_value(workload).unwrap_or_default(),
        says: send.says(),
        ..plain.paced(send.pace(), "requests")
    }
}
