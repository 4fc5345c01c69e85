//! The `hutong topic list` command.

use clap::Args;
use serde_json::json;

use crate::cli::output::{human_bytes, or_dash, print, print_json, table};
use hutong_client::cluster::Cluster;
use hutong_client::topic::metadata::{name, replicas};
use hutong_client::topic::sizes::Sizes;
use hutong_protocol::kafka::mirror::source_of;

#[derive(Debug, Args)]
#[command(
    about = "List all topics, with their sizes",
    long_about = "List all topics. SIZE is that of one replica, and needs the right DESCRIBE on \
                  the cluster.\n\n\
                  Examples:\n\n  \
                  hutong topic list\n  \
                  hutong topic list --json | jq -r '.[].name'"
)]
pub struct ListArgs {
    /// Print JSON: an array with an object for each topic
    #[arg(long)]
    json: bool,
}

/// Lists the topics by name.
pub fn run(cluster: &mut Cluster, args: &ListArgs) -> anyhow::Result<()> {
    let mut topics = cluster.metadata(None)?.topics;
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let sizes = Sizes::of_all(cluster, &topics);
    if args.json {
        let items = topics.iter().map(|topic| {
            json!({
                "name": name(topic),
                "id": topic.topic_id.to_string(),
                "internal": topic.is_internal,
                "mirror": source_of(topic).is_some(),
                "partitions": topic.partitions.len(),
                "replication_factor": replicas(topic),
                "bytes": sizes.of_topic(topic),
            })
        });
        return print_json(&items.collect());
    }
    if topics.is_empty() {
        return print("there are no topics\n");
    }
    let rows = topics.iter().map(|it| {
        let kind = if it.is_internal { "internal" } else { source_of(it).map_or("", |_| "mirror") };
        let (count, size) = (it.partitions.len(), or_dash(sizes.of_topic(it).map(human_bytes)));
        [name(it), count.to_string(), replicas(it).to_string(), size, kind.to_owned()]
    });
    print(&table(0, &["TOPIC", "PARTITIONS", "REPLICAS", "SIZE", ""], rows))
}
