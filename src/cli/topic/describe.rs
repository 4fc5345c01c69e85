//! The `hutong topic describe` command.

use anyhow::bail;
use clap::Args;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition as Partition, MetadataResponseTopic,
};
use serde_json::{Value, json};

use super::server_error;
use crate::cli::output::{human_bytes, plural, print, print_each, table};
use crate::cli::settings;
use hutong_client::cluster::Cluster;
use hutong_client::connection::error_name;
use hutong_client::topic::metadata::{name, replicas};
use hutong_client::topic::offsets::{Ends, Offsets, offsets};
use hutong_client::topic::settings::{Settings, settings};
use hutong_client::topic::sizes::Sizes;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Show topics: their partitions, leaders, replicas, offsets, sizes and settings",
    long_about = "Show topics: their partitions, leaders, replicas, offsets, sizes, and the \
                  settings that are not the default.\n\n\
                  EARLIEST is the first offset that can be read, LATEST the one after the last. \
                  SIZE is that of one replica, and needs the right DESCRIBE on the cluster.\n\n\
                  Examples:\n\n  \
                  hutong topic describe orders\n  \
                  hutong topic describe --json | jq '.[] | {name, id}'"
)]
pub struct DescribeArgs {
    /// The topics' names; all topics if none is given
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Print JSON: an array with an object for each topic
    #[arg(long)]
    json: bool,
}

/// Shows the topics in the order of their names.
pub fn run(cluster: &mut Cluster, args: &DescribeArgs) -> anyhow::Result<()> {
    let asked = Some(args.names.as_slice()).filter(|names| !names.is_empty());
    let mut topics = cluster.metadata(asked)?.topics;
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    for topic in &mut topics {
        if topic.error_code != 0 && asked.is_some() {
            bail!("can't describe topic {}: {}", name(topic), server_error(topic.error_code, None));
        }
        topic.partitions.sort_by_key(|partition| partition.partition_index);
    }
    let offsets = offsets(cluster, &topics);
    let settings = settings(cluster, &topics)?;
    let sizes = Sizes::ask(cluster, &topics, &offsets);
    let told = Told { offsets, sizes, settings };
    if topics.is_empty() && !args.json {
        return print("there are no topics\n");
    }
    print_each(topics.iter().map(Ok), args.json, |it| to_json(it, &told), |it| to_text(it, &told))
}

/// The answers about the topics, besides their metadata.
struct Told {
    offsets: Offsets,
    sizes: Sizes,
    settings: Settings,
}

fn to_text(topic: &MetadataResponseTopic, Told { offsets, sizes, settings }: &Told) -> String {
    let mut text = format!("{}  id {}", name(topic), topic.topic_id);
    let partitions = plural(topic.partitions.len(), "partition");
    text.push_str(&format!("  {partitions} of {}", plural(replicas(topic), "replica")));
    if let Some(bytes) = sizes.of_topic(topic) {
        text.push_str(&format!("  {}", human_bytes(bytes)));
    }
    if topic.is_internal {
        text.push_str("  internal");
    }
    if topic.error_code != 0 {
        text.push_str(&format!("  {}", error_name(topic.error_code)));
    }
    text.push('\n');
    let set = settings.get(&name(topic)).map_or(Some(&[][..]), Option::as_deref);
    let headings =
        ["PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR", "EARLIEST", "LATEST", "SIZE", ""];
    let rows = topic.partitions.iter().map(|it| {
        partition_row(it, ends(topic, it, offsets), sizes.of_partition(topic, it.partition_index))
    });
    text += &table(2, &headings, rows);
    let Some(set) = set else { return text + "  its settings need the right DESCRIBE_CONFIGS\n" };
    text + &settings::to_text(set)
}

fn ends<'a>(
    topic: &MetadataResponseTopic,
    partition: &Partition,
    offsets: &'a Offsets,
) -> Option<&'a Result<Ends, String>> {
    offsets.get(&(topic.name.clone()?, partition.partition_index))
}

fn partition_row(
    partition: &Partition,
    ends: Option<&Result<Ends, String>>,
    bytes: Option<u64>,
) -> [String; 9] {
    let known = |number: i32| if number >= 0 { number.to_string() } else { "-".to_owned() };
    let offsets = ends.and_then(|ends| ends.as_ref().ok());
    let or_unknown = |text: Option<String>| text.unwrap_or("?".to_owned());
    [
        partition.partition_index.to_string(),
        known(*partition.leader_id),
        known(partition.leader_epoch),
        ids(&partition.replica_nodes),
        ids(&partition.isr_nodes),
        or_unknown(offsets.map(|it| it.earliest.to_string())),
        or_unknown(offsets.map(|it| it.latest.to_string())),
        or_unknown(bytes.map(human_bytes)),
        printable(&error(partition, ends).unwrap_or_default()),
    ]
}

fn error(partition: &Partition, ends: Option<&Result<Ends, String>>) -> Option<String> {
    match partition.error_code {
        0 => ends?.as_ref().err().cloned(),
        code => Some(error_name(code)),
    }
}

fn ids(brokers: &[BrokerId]) -> String {
    brokers.iter().map(|id| id.to_string()).collect::<Vec<_>>().join(",")
}

fn to_json(topic: &MetadataResponseTopic, Told { offsets, sizes, settings }: &Told) -> Value {
    let partitions = topic.partitions.iter().map(|partition| {
        let ends = ends(topic, partition, offsets);
        let known = ends.and_then(|ends| ends.as_ref().ok());
        json!({
            "partition": partition.partition_index,
            "leader": *partition.leader_id,
            "leader_epoch": partition.leader_epoch,
            "replicas": numbers(&partition.replica_nodes),
            "isr": numbers(&partition.isr_nodes),
            "offline": numbers(&partition.offline_replicas),
            "earliest": known.map(|ends| ends.earliest),
            "latest": known.map(|ends| ends.latest),
            "bytes": sizes.of_partition(topic, partition.partition_index),
            "error": error(partition, ends),
        })
    });
    let set = settings.get(&name(topic)).map_or(Some(&[][..]), Option::as_deref);
    json!({
        "name": name(topic),
        "id": topic.topic_id.to_string(),
        "internal": topic.is_internal,
        "error": (topic.error_code != 0).then(|| error_name(topic.error_code)),
        "bytes": sizes.of_topic(topic),
        "partitions": partitions.collect::<Vec<_>>(),
        "configs": set.map(settings::to_json),
    })
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}
