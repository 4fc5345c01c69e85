//! The `hutong topic alter` command.

use anyhow::Context;
use clap::Args;
use kafka_protocol::messages::CreatePartitionsRequest;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;

use crate::cli::output::{plural, print};
use crate::cli::settings::{Setting, changes};
use hutong_client::cluster::{Cluster, topic};
use hutong_client::connection::check;
use hutong_client::settings::{Of, alter};

#[derive(Debug, Args)]
#[command(
    group = clap::ArgGroup::new("change").required(true).multiple(true),
    about = "Change a topic's settings, or give it more partitions",
    long_about = "Change a topic's settings, or give it more partitions.\n\n\
                  Settings that are not named stay as they are. Partitions can only become more, \
                  and records with a key may then go to another partition than before. With \
                  cleanup.policy=compact, records without a key will vanish.\n\n\
                  Examples:\n\n  \
                  hutong topic alter orders --config retention.ms=3600000\n  \
                  hutong topic alter orders --delete-config retention.ms\n  \
                  hutong topic alter orders --partitions 16"
)]
pub struct AlterArgs {
    /// The topic's name
    name: String,
    /// A setting to set; may be given again for others
    #[arg(long, value_name = "KEY=VALUE", group = "change")]
    config: Vec<Setting>,
    /// A setting to put back to its default; may be given again for others
    #[arg(long, value_name = "KEY", group = "change")]
    delete_config: Vec<String>,
    /// How many partitions the topic shall have
    #[arg(long, value_name = "N", group = "change",
          value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
}

/// Makes the requested changes, settings first. After a failure, the rest is not done.
pub fn run(cluster: &mut Cluster, args: &AlterArgs) -> anyhow::Result<()> {
    let settings = args.config.len() + args.delete_config.len();
    if settings > 0 {
        alter(cluster, Of::Topic(&args.name), changes(&args.config, &args.delete_config))
            .with_context(|| format!("can't change the settings of topic {}", args.name))?;
        print(&format!("topic {}: {} changed\n", args.name, plural(settings, "setting")))?;
        if args.config.iter().any(asks_for_compaction) {
            print(
                "compaction keeps the last record of each key: records without a key will vanish, \
                 and new ones are refused\n",
            )?;
        }
    }
    if let Some(count) = args.partitions {
        add_partitions(cluster, &args.name, count)?;
        print(&format!("topic {} has {} now\n", args.name, plural(count as usize, "partition")))?;
    }
    Ok(())
}

fn asks_for_compaction(setting: &Setting) -> bool {
    setting.key == "cleanup.policy" && setting.value.split(',').any(|it| it.trim() == "compact")
}

fn add_partitions(cluster: &mut Cluster, name: &str, count: i32) -> anyhow::Result<()> {
    // Without assignments, the cluster places the new partitions itself.
    let wanted = CreatePartitionsTopic::default()
        .with_name(topic(name))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(cluster.timeout_ms());
    let answer = cluster.ask_controller(&request, |answer| {
        answer.results.iter().map(|topic| topic.error_code).collect()
    })?;
    let result = answer.results.first().context("the answer names no topic")?;
    check(result.error_code, result.error_message.as_ref())
        .with_context(|| format!("can't give topic {name} {}", plural(count as usize, "partition")))
}
