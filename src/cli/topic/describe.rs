//! The `hutong topic describe` command.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Args;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition as Partition, MetadataResponseTopic,
};
use serde_json::{Value, json};

use crate::client::{ProducingClient, producers_to_json, producers_to_text};
use crate::output::{human_bytes, or_dash, plural, print, print_each, table};
use crate::{complain, settings};
use hutong_client::clients::{Clients, Unlisted, clients};
use hutong_client::cluster::Cluster;
use hutong_client::connection::{error_name, server_error};
use hutong_client::group::list::{Filter, groups_of_all};
use hutong_client::group::standing::{Standing, standings};
use hutong_client::settings::{Described, is_set};
use hutong_client::topic::metadata::{more_replicas, name, replicas};
use hutong_client::topic::offsets::{Ends, Offsets, offsets};
use hutong_client::topic::settings::{settings, settings_without_defaults};
use hutong_client::topic::sizes::{Size, Sizes};
use hutong_protocol::model::text::printable;

/// How many topics' settings are in memory at a time. Those of one topic take about 10 KiB.
const TOPICS_AT_ONCE: usize = 1000;

#[derive(Debug, Args)]
#[command(
    about = "Show topics: their partitions, offsets, sizes, settings, producers and consumers",
    long_about = "Show topics: their partitions, leaders, replicas, offsets, sizes, the settings \
                  that aren't at their default, the clients that write to them, and the consumer \
                  groups and share groups that read them.\n\n\
                  EARLIEST is the first offset that can be read, LATEST the one after the last. \
                  SIZE is that of one replica, with its records in the bucket. It needs the right \
                  DESCRIBE on the cluster, and so do the producers. Their RATE is the average \
                  of the last 5 to 10 seconds, and 0 CONNECTIONS mean that they have gone.\n\n\
                  Examples:\n\n  \
                  hutong topic describe orders\n  \
                  hutong topic describe orders --all-settings\n  \
                  hutong topic describe --json | jq '.[] | {name, id}'"
)]
pub struct TopicDescribeArgs {
    /// The topics' names; all topics if none is given
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Also show the settings that are at their default
    #[arg(long)]
    all_settings: bool,
    /// Print JSON: an array with an object for each topic, with all its settings
    #[arg(long)]
    json: bool,
}

/// Shows the topics in the order of their names.
pub fn run(cluster: &mut Cluster, args: &TopicDescribeArgs) -> anyhow::Result<()> {
    let asked = Some(args.names.as_slice()).filter(|names| !names.is_empty());
    let mut topics = cluster.metadata(asked)?.topics;
    topics.sort_by(|left, right| left.name.cmp(&right.name));
    for topic in &mut topics {
        if topic.error_code != 0 && asked.is_some() {
            bail!("can't describe topic {}: {}", name(topic), server_error(topic.error_code, None));
        }
        topic.partitions.sort_by_key(|partition| partition.partition_index);
    }
    let offsets = offsets(cluster, &topics);
    let sizes = Sizes::ask(cluster, &topics, &offsets);
    let listed = groups_of_all(cluster, Filter::default());
    let listed = listed.inspect_err(|why| complain(&format!("consumers are left out: {why:#}")));
    let groups = standings(cluster, listed.unwrap_or_default(), |_| true);
    let mut consumers = BTreeMap::<_, Vec<_>>::new();
    for group in &groups {
        for topic in group.topics() {
            consumers.entry(topic).or_default().push(group);
        }
    }
    let only = if let [name] = args.names.as_slice() { Some(name.as_str()) } else { None };
    let found = clients(cluster, only, None);
    let told = TopicDetails { offsets, sizes, producers: Producers::of(&found), consumers };
    let has_defaults = args.json || args.all_settings;
    if topics.is_empty() && !args.json {
        return print("there are no topics\n");
    }
    let mut failure = None;
    let parts = topics.chunks(TOPICS_AT_ONCE).map_while(|some| {
        with_settings(cluster, some, has_defaults).map_err(|why| failure = Some(why)).ok()
    });
    print_each(
        parts.flatten().map(Ok),
        args.json,
        |(topic, settings)| to_json(topic, settings.as_deref(), &told),
        |(topic, settings)| to_text(topic, settings.as_deref(), &told),
    )?;
    if !has_defaults && failure.is_none() {
        print("\nSettings at their default are left out: --all-settings shows them.\n")?;
    }
    failure.map_or_else(|| super::list::report_missing(&told.sizes), Err)
}

/// A topic with its settings, those that are set first. `None` if the user may not see them.
type WithSettings<'a> = (&'a MetadataResponseTopic, Option<Vec<Described>>);

fn with_settings<'a>(
    cluster: &mut Cluster,
    topics: &'a [MetadataResponseTopic],
    has_defaults: bool,
) -> anyhow::Result<Vec<WithSettings<'a>>> {
    let ask = if has_defaults { settings } else { settings_without_defaults };
    let mut found = ask(cluster, &Vec::from_iter(topics.iter().map(name)))?;
    for all in found.values_mut().flatten() {
        all.sort_by_key(|setting| !is_set(setting));
    }
    let own = |topic| (topic, found.remove(&name(topic)).unwrap_or(Some(Vec::new())));
    Ok(topics.iter().map(own).collect())
}

/// The settings that somebody has set, which come first among those of a topic.
fn only_set(all: &[Described]) -> &[Described] {
    &all[..all.partition_point(is_set)]
}

/// The answers about the topics, besides their metadata and their settings.
struct TopicDetails<'a> {
    offsets: Offsets,
    sizes: Sizes,
    producers: Producers<'a>,
    consumers: BTreeMap<&'a str, Vec<&'a Standing>>,
}

/// The producers of the topics, as far as they are known.
struct Producers<'a> {
    /// `None` if no broker has listed its clients.
    by_topic: Option<BTreeMap<&'a str, Vec<ProducingClient<'a>>>>,
    is_denied: bool,
    /// Why some or all are missing.
    problem: Option<String>,
}

impl<'a> Producers<'a> {
    /// Sorts clients by the topics that they write to. It warns of missing ones, unless the cluster
    /// never lists any for this user.
    fn of(found: &'a anyhow::Result<Clients>) -> Producers<'a> {
        let found = match found {
            Ok(found) => found,
            Err(why) => {
                let unlisted = why.downcast_ref::<Unlisted>();
                if unlisted.is_none() {
                    complain(&format!("producers are left out: {why:#}"));
                }
                let is_denied = unlisted == Some(&Unlisted::Denied);
                return Producers { by_topic: None, is_denied, problem: Some(format!("{why:#}")) };
            }
        };
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for client in &found.all {
            for used in client.writes.iter().filter(|used| !used.is_deleted) {
                by_topic.entry(used.topic.as_str()).or_default().push((client, used));
            }
        }
        let uncounted = found.all.iter().find(|client| client.has_more_topics).map(|client| {
            format!("client {} uses more topics than are counted", client.identity.client_id)
        });
        let problem = found.problem().or(uncounted);
        if let Some(problem) = &problem {
            complain(&format!("producers may be missing: {problem}"));
        }
        Producers { by_topic: Some(by_topic), is_denied: false, problem }
    }

    fn of_topic(&self, topic: &MetadataResponseTopic) -> Option<&[ProducingClient<'a>]> {
        let own = self.by_topic.as_ref()?.get(name(topic).as_str());
        Some(own.map_or(&[][..], Vec::as_slice))
    }
}

impl TopicDetails<'_> {
    /// The groups that read a topic, each with its lag there.
    fn consumers(&self, topic: &MetadataResponseTopic) -> Vec<(&Standing, Option<i64>)> {
        let name = name(topic);
        let groups = self.consumers.get(name.as_str()).into_iter().flatten();
        groups.map(|group| (*group, group.lag(&self.offsets, Some(&name)))).collect()
    }
}

fn to_text(
    topic: &MetadataResponseTopic,
    all: Option<&[Described]>,
    told: &TopicDetails<'_>,
) -> String {
    let TopicDetails { offsets, sizes, .. } = told;
    let mut text = format!("{}  id {}", name(topic), topic.topic_id);
    let partitions = plural(topic.partitions.len(), "partition");
    let replicas = match more_replicas(topic) {
        Some(most) => format!("{} to {most} replicas", replicas(topic)),
        None => plural(replicas(topic), "replica"),
    };
    text.push_str(&format!("  {partitions} of {replicas}"));
    if let Some(size) = sizes.of_topic(topic) {
        text.push_str(&format!("  {}", human_bytes(size.bytes)));
        text.extend(storage_locations(size).map(|words| format!(" ({words})")));
    }
    if topic.is_internal {
        text.push_str("  internal");
    }
    if topic.error_code != 0 {
        text.push_str(&format!("  {}", error_name(topic.error_code)));
    }
    text.push('\n');
    let headings =
        ["PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR", "EARLIEST", "LATEST", "SIZE", ""];
    let rows = topic.partitions.iter().map(|partition| {
        let size = sizes.of_partition(topic, partition.partition_index);
        partition_row(partition, ends(topic, partition, offsets), size)
    });
    text += &table(2, &headings, rows);
    text.extend(told.producers.of_topic(topic).map(producers_to_text));
    if told.producers.is_denied {
        text.push_str("  its producers need the right DESCRIBE on the cluster\n");
    }
    let consumers = told.consumers(topic);
    let rows = consumers.iter().map(|(group, lag)| {
        [printable(&group.id), printable(&group.state), printable(&group.kind), or_dash(*lag)]
    });
    if !consumers.is_empty() {
        text += &table(2, &["CONSUMER GROUP", "STATE", "TYPE", "LAG"], rows);
    }
    match all {
        Some(all) => text + &settings::to_text(all),
        None => text + "  its settings need the right DESCRIBE_CONFIGS\n",
    }
}

/// Says how many bytes of records are in the bucket and how many on disk. `None` if tiered storage
/// has moved none to the bucket.
pub(super) fn storage_locations(size: Size) -> Option<String> {
    let bucket = human_bytes(size.bucket_bytes);
    let disk = human_bytes(size.disk_bytes);
    (size.bucket_bytes > 0).then(|| format!("{bucket} in the bucket, {disk} on disk"))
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
    size: Option<Size>,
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
        or_unknown(offsets.map(|ends| ends.earliest.to_string())),
        or_unknown(offsets.map(|ends| ends.latest.to_string())),
        or_unknown(size.map(|size| human_bytes(size.bytes))),
        printable(&error(partition, ends).or(size.and_then(storage_locations)).unwrap_or_default()),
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

fn to_json(
    topic: &MetadataResponseTopic,
    all: Option<&[Described]>,
    told: &TopicDetails<'_>,
) -> Value {
    let TopicDetails { offsets, sizes, .. } = told;
    let partitions = topic.partitions.iter().map(|partition| {
        let ends = ends(topic, partition, offsets);
        let known = ends.and_then(|ends| ends.as_ref().ok());
        let size = sizes.of_partition(topic, partition.partition_index);
        json!({
            "partition": partition.partition_index,
            "leader": *partition.leader_id,
            "leader_epoch": partition.leader_epoch,
            "replicas": numbers(&partition.replica_nodes),
            "isr": numbers(&partition.isr_nodes),
            "offline": numbers(&partition.offline_replicas),
            "earliest": known.map(|ends| ends.earliest),
            "latest": known.map(|ends| ends.latest),
            "bytes": size.map(|size| size.bytes),
            "disk_bytes": size.map(|size| size.disk_bytes),
            "bucket_bytes": size.map(|size| size.bucket_bytes),
            "error": error(partition, ends),
        })
    });
    let consumers = told
        .consumers(topic)
        .into_iter()
        .map(|(Standing { id, state, kind, .. }, lag)| {
json!({ "group": id, "state": state, "type": kind, "lag": lag }) });
    let size = sizes.of_topic(topic);
    let mut json = json!({
        "name": name(topic),
        "id": topic.topic_id.to_string(),
        "internal": topic.is_internal,
        "error": (topic.error_code != 0).then(|| error_name(topic.error_code)),
        "bytes": size.map(|size| size.bytes),
        "disk_bytes": size.map(|size| size.disk_bytes),
        "bucket_bytes": size.map(|size| size.bucket_bytes),
    });
    // `json!` would copy these.
    json["partitions"] = partitions.collect();
    json["configs"] = all.map(only_set).map(settings::to_json).into();
    json["configs_in_effect"] = all.map(settings::to_json).into();
    json["producers"] = told.producers.of_topic(topic).map(producers_to_json).into();
    json["producers_error"] = told.producers.problem.as_deref().into();
    json["consumers"] = consumers.collect();
    json
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}
