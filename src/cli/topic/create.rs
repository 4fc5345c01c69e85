//! The `hutong topic create` command.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use clap::Args;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;

use crate::output::{plural, print};
use crate::settings::{Setting, warn_of_idle};
use hutong_client::cluster::Cluster;
use hutong_client::connection::code_of;
use hutong_client::settings::{Of, describe, value_of};
use hutong_client::topic::change::{NewTopic, create};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

const POLICY: &str = "cleanup.policy";

#[derive(Debug, Args)]
#[command(
    about = "Make a topic",
    long_about = "Make a topic.\n\n\
                  Examples:\n\n  \
                  hutong topic create orders --partitions 8 --replication-factor 3\n  \
                  hutong topic create orders --config retention.ms=1d\n  \
                  hutong topic create prices --config cleanup.policy=compact\n  \
                  hutong topic create orders --if-not-exists"
)]
pub struct CreateArgs {
    /// The topic's name
    name: String,
    /// How many partitions it has; the cluster's default if not given
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// On how many nodes each partition lies; the cluster's default if not given
    #[arg(short, long, value_name = "R", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting of the topic; may be given again for others
    #[arg(short, long, value_name = "KEY=VALUE")]
    config: Vec<Setting>,
    /// Succeed if there is a topic of that name, unless it lacks the cleanup.policy of --config
    #[arg(long)]
    if_not_exists: bool,
    /// Only ask the cluster whether it would do it
    #[arg(long)]
    validate_only: bool,
}

/// Creates the topic, and prints how many partitions and replicas it got.
pub fn run(cluster: &mut Cluster, args: &CreateArgs) -> Result<()> {
    let CreateArgs { ref name, partitions, replication_factor, validate_only, .. } = *args;
    let settings = args.config.iter().map(|setting| (&*setting.key, &*setting.value)).collect();
    match create(
        cluster,
        &NewTopic { name, partitions, replication_factor, settings, validate_only },
    ) {
        Ok(made) => {
            // A `topic_config_error_code` means that the user may not read the topic's settings, so
            // they can't be checked.
            if !validate_only && made.topic_config_error_code == 0 {
                warn_of_idle(cluster, Of::Topic(name), &args.config, |_| None);
            }
            print(&format!("{}\n", done(args, &made)))
        }
        Err(why)
            if args.if_not_exists && code_of(&why) == Some(ErrorCode::TOPIC_ALREADY_EXISTS) =>
        {
            if let Some(wanted) = args.config.iter().find(|setting| setting.key == POLICY) {
                check_policy(cluster, name, &wanted.value)?;
            }
            print(&format!("topic {name} is there already\n"))
        }
        Err(why) => Err(why.context(format!("can't create topic {name}"))),
    }
}

/// Fails unless an existing topic has this cleanup policy. Under another one, it would delete
/// records that the user expects it to keep.
fn check_policy(cluster: &mut Cluster, name: &str, wanted: &str) -> Result<()> {
    // The node that has refused the topic knows it, but another one may not know it yet.
    _ = cluster.turn_to_up_to_date();
    let unknown = || format!("topic {name} is there already, but its {POLICY} can't be read");
    let (_, told) =
        describe(cluster, &[Of::Topic(name)]).with_context(unknown)?.pop().with_context(unknown)?;
    let settings = told.with_context(unknown)?;
    let has = value_of(&settings, POLICY).with_context(unknown)?;
    let items = |policy: &str| {
        let items = policy.split(',').map(str::trim).filter(|item| !item.is_empty());
        BTreeSet::from_iter(items.map(str::to_owned))
    };
    ensure!(
        items(has) == items(wanted),
        "topic {name} is there already, but has {POLICY}={}: choose another name, or change it \
         with 'hutong topic alter {name} --config {POLICY}={}'",
        printable(has),
        wanted.replace(' ', "")
    );
    Ok(())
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
