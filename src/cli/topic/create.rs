//! The `hutong topic create` command.

use anyhow::{anyhow, bail};
use clap::Args;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;

use super::server_error;
use crate::cli::output::{plural, print};
use crate::cli::settings::Setting;
use hutong_client::cluster::{Cluster, text, topic};
use hutong_protocol::kafka::error_code::ErrorCode;

/// Lets the cluster choose a number.
const CLUSTER_DECIDES: i32 = -1;

#[derive(Debug, Args)]
#[command(long_about = "Make a topic.\n\n\
                  Examples:\n\n  \
                  hutong topic create orders --partitions 8 --replication-factor 3\n  \
                  hutong topic create orders --config retention.ms=86400000\n  \
                  hutong topic create prices --config cleanup.policy=compact\n  \
                  hutong topic create orders --if-not-exists")]
pub struct CreateArgs {
    /// The topic's name
    name: String,
    /// How many partitions it has; the cluster's default if not given
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// On how many nodes each partition lies; the cluster's default if not given
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting of the topic; may be given again for others
    #[arg(long, value_name = "KEY=VALUE")]
    config: Vec<Setting>,
    /// Succeed if there is a topic of that name, whatever it is like
    #[arg(long)]
    if_not_exists: bool,
    /// Only ask the cluster whether it would do it
    #[arg(long)]
    validate_only: bool,
}

/// Creates the topic, and prints how many partitions and replicas it got.
pub fn run(cluster: &mut Cluster, args: &CreateArgs) -> anyhow::Result<()> {
    let request = CreateTopicsRequest::default()
        .with_topics(vec![wanted(args)])
        .with_timeout_ms(cluster.timeout_ms())
        .with_validate_only(args.validate_only);
    let answer = cluster.ask_controller(&request, |answer| {
        answer.topics.iter().map(|topic| topic.error_code).collect()
    })?;
    let made = answer.topics.first().ok_or_else(|| anyhow!("the answer names no topic"))?;
    match ErrorCode(made.error_code) {
        ErrorCode::NONE => print(&format!("{}\n", done(args, made))),
        ErrorCode::TOPIC_ALREADY_EXISTS if args.if_not_exists => {
            print(&format!("topic {} is there already\n", args.name))
        }
        ErrorCode(code) => {
            let why = server_error(code, made.error_message.as_ref());
            bail!("can't create topic {}: {why}", args.name)
        }
    }
}

fn wanted(args: &CreateArgs) -> CreatableTopic {
    let config = |setting: &Setting| {
        CreatableTopicConfig::default()
            .with_name(text(&setting.key))
            .with_value(Some(text(&setting.value)))
    };
    CreatableTopic::default()
        .with_name(topic(&args.name))
        .with_num_partitions(args.partitions.unwrap_or(CLUSTER_DECIDES))
        .with_replication_factor(args.replication_factor.unwrap_or(CLUSTER_DECIDES as i16))
        .with_configs(args.config.iter().map(config).collect())
}

/// The line that reports success. In responses before version 5, brokers don't say how many
/// partitions and replicas the topic got.
fn done(args: &CreateArgs, made: &CreatableTopicResult) -> String {
    let verb = if args.validate_only { "would be created" } else { "created" };
    let mut text = format!("topic {} {verb}", args.name);
    if made.num_partitions > 0 {
        let partitions = plural(made.num_partitions as usize, "partition");
        text.push_str(&format!(" with {partitions}"));
        if made.replication_factor > 0 {
            let replicas = plural(made.replication_factor as usize, "replica");
            text.push_str(&format!(" of {replicas}"));
        }
    }
    text
}
