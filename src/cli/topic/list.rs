//! The `hutong topic list` command.

use anyhow::bail;
use clap::Args;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::json;

use super::describe::storage_locations;
use crate::complain;
use crate::output::{human_bytes, or_dash, print, print_json, table};
use hutong_client::cluster::Cluster;
use hutong_client::topic::metadata::{more_replicas, name, replicas};
use hutong_client::topic::sizes::Sizes;
use hutong_protocol::kafka::mirror::source_of;

#[derive(Debug, Args)]
#[command(
    about = "List all topics, with their sizes",
    long_about = "List all topics. SIZE is that of one replica, with its records in the bucket. \
                  It needs the right DESCRIBE on the cluster.\n\n\
                  Examples:\n\n  \
                  hutong topic list\n  \
                  hutong topic list --deleted\n  \
                  hutong topic list --json | jq -r '.[].name'"
)]
pub struct TopicListArgs {
    /// List the topics in the trash, which 'hutong topic undelete' brings back
    #[arg(long)]
    deleted: bool,
    /// Print JSON: an array with an object for each topic
    #[arg(long)]
    json: bool,
}

/// Lists the topics by name.
pub fn run(cluster: &mut Cluster, args: &TopicListArgs) -> anyhow::Result<()> {
    if args.deleted {
        return super::trash::list(cluster, args.json);
    }
    let mut topics = cluster.metadata(None)?.topics;
    topics.sort_by(|left, right| left.name.cmp(&right.name));
    let sizes = Sizes::of_all(cluster, &topics);
    print_topics(&topics, &sizes, args.json)?;
    report_missing(&sizes)
}

/// Says why sizes are missing. A node that is down doesn't fail the command, since the topics of a
/// cluster must be listed during a restart, too.
pub(super) fn report_missing(sizes: &Sizes) -> anyhow::Result<()> {
    sizes.unreached.iter().for_each(|why| complain(why));
    sizes.failure.as_ref().map_or(Ok(()), |why| bail!("{why}"))
}

fn print_topics(topics: &[MetadataResponseTopic], sizes: &Sizes, json: bool) -> anyhow::Result<()> {
    if json {
        let items = topics.iter().map(|topic| {
            let size = sizes.of_topic(topic);
            json!({
                "name": name(topic),
                "id": topic.topic_id.to_string(),
                "internal": topic.is_internal,
                "mirror": source_of(topic).is_some(),
                "partitions": topic.partitions.len(),
                "replication_factor": replicas(topic),
                "bytes": size.map(|size| size.bytes),
                "disk_bytes": size.map(|size| size.disk_bytes),
                "bucket_bytes": size.map(|size| size.bucket_bytes),
            })
        });
        return print_json(&items.collect());
    }
    if topics.is_empty() {
        return print("there are no topics\n");
    }
    let rows = topics.iter().map(|topic| {
        let kind =
            if topic.is_internal { "internal" } else { source_of(topic).map_or("", |_| "mirror") };
        let count = topic.partitions.len().to_string();
        let size = sizes.of_topic(topic);
        let notes = (!kind.is_empty()).then(|| kind.to_owned()).into_iter();
        let notes = Vec::from_iter(notes.chain(size.and_then(storage_locations))).join(", ");
        let size = or_dash(size.map(|size| human_bytes(size.bytes)));
        let up_to = more_replicas(topic).map_or(String::new(), |most| format!("-{most}"));
        [name(topic), count, format!("{}{up_to}", replicas(topic)), size, notes]
    });
    print(&table(0, &["TOPIC", "PARTITIONS", "REPLICAS", "SIZE", ""], rows))
}
