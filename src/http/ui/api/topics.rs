//! Topics, their partitions and their settings.

use std::collections::BTreeSet;
use std::time::Instant;

use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use super::{Form, Result, Visitor, cut, fitting, lacks};
use crate::ui::limits::WEB_UI_ROWS_MAX;
use hutong_client::settings::{is_set, source, value, with_unit};
use hutong_client::topic::metadata::{name, replicas};
use hutong_client::topic::offsets::{Ends, Offsets, offsets};
use hutong_client::topic::settings::settings as topic_settings;
use hutong_client::topic::sizes::Sizes;
use hutong_protocol::kafka::mirror::source_of;
use hutong_protocol::model::ids::BROKERS_PER_NODE;
use hutong_protocol::security::acl::Operation;

/// The offsets and sizes that the leaders have reported for some partitions.
struct Measured {
    at: f64,
    offsets: Offsets,
    sizes: Option<Sizes>,
}

impl Measured {
    fn ask(visitor: &mut Visitor<'_>, topics: &[MetadataResponseTopic]) -> Measured {
        let offsets = offsets(&mut visitor.cluster, topics);
        let at = visitor.seconds(Instant::now());
        // The visitor's right to describe the cluster is checked before the sizes are requested. A
        // denied request would write a line to the audit log at each refresh, every second.
        let may = visitor.may_describe_cluster();
        let sizes = may.then(|| Sizes::ask(&mut visitor.cluster, topics, &offsets));
        Measured { at, offsets, sizes }
    }

    fn ends(&self, topic: &MetadataResponseTopic, partition: i32) -> Option<Ends> {
        self.offsets.get(&(topic.name.clone()?, partition))?.as_ref().ok().copied()
    }

    fn answer(&self, rows: Value, omitted: usize) -> Value {
        let of_sizes = self.sizes.as_ref().and_then(|sizes| sizes.failure.as_ref());
        let problem = self.offsets.values().find_map(|ends| ends.as_ref().err()).or(of_sizes);
        let mut answer = json!({ "at": self.at, "omitted": omitted, "problem": problem });
        // The rows are added to the JSON answer outside of `json!`, because the macro would copy
        // them.
        answer["rows"] = rows;
        answer
    }
}

/// The topics that fit the filter. A sum is null if one of its partitions is unknown.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let mut topics = visitor.topics(None)?;
    let fits = form.filter();
    topics.retain(|topic| fits(&name(topic)));
    topics.sort_by(|left, right| left.name.cmp(&right.name));
    let max = fitting(&topics).min(WEB_UI_ROWS_MAX);
    let omitted = cut(&mut topics, max);
    let measured = Measured::ask(visitor, &topics);
    let rows = topics.iter().map(|topic| {
        let all = || topic.partitions.iter();
        let sum = |of: fn(Ends) -> i64| -> Option<i64> {
            all().map(|partition| measured.ends(topic, partition.partition_index).map(of)).sum()
        };
        let size = measured.sizes.as_ref().and_then(|sizes| sizes.of_topic(topic));
        let behind = all().filter(|partition| {
            nodes(&partition.isr_nodes).len() < nodes(&partition.replica_nodes).len()
        });
        json!({
            "name": name(topic),
            "mirror": source_of(topic).is_some(),
            "partitions": topic.partitions.len(),
            "replicas": replicas(topic),
            "leaderless": all().filter(|partition| *partition.leader_id < 0).count(),
            "behind": behind.count(),
            "records": sum(|ends| ends.latest - ends.earliest),
            "latest": sum(|ends| ends.latest),
            "bytes": size.map(|size| size.bytes),
            "bucketBytes": size.map(|size| size.bucket_bytes),
        })
    });
    Ok(measured.answer(rows.collect(), omitted))
}

/// The nodes of these brokers, each once. A partition that moves between shards lists two brokers
/// of one node.
fn nodes(brokers: &[BrokerId]) -> Vec<i32> {
    let mut seen = BTreeSet::new();
    let nodes = brokers.iter().map(|broker| broker.0 / BROKERS_PER_NODE);
    nodes.filter(|node| seen.insert(*node)).collect()
}

/// The partitions of a topic whose numbers fit the filter.
pub fn partitions(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let mut topic = visitor.topic(form)?;
    let fits = form.filter();
    topic.partitions.retain(|partition| fits(&partition.partition_index.to_string()));
    let omitted = cut(&mut topic.partitions, WEB_UI_ROWS_MAX);
    let measured = Measured::ask(visitor, std::slice::from_ref(&topic));
    let rows = topic.partitions.iter().map(|partition| {
        let number = partition.partition_index;
        let leader = *partition.leader_id;
        let ends = measured.ends(&topic, number);
        let size = measured.sizes.as_ref().and_then(|sizes| sizes.of_partition(&topic, number));
        json!({
            "partition": number,
            "leader": (leader >= 0).then_some(leader / BROKERS_PER_NODE),
            "shard": leader % BROKERS_PER_NODE,
            "replicas": nodes(&partition.replica_nodes),
            "inSync": nodes(&partition.isr_nodes),
            "earliest": ends.map(|ends| ends.earliest),
            "latest": ends.map(|ends| ends.latest),
            "bytes": size.map(|size| size.bytes),
        })
    });
    Ok(measured.answer(rows.collect(), omitted))
}

/// The settings that are in effect for a topic, those that are set first.
pub fn settings(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    // The settings are requested before the topic's metadata, because a broker without a majority
    // closes the connection after a Metadata request.
    let told = topic_settings(&mut visitor.cluster, &[form.text("topic").to_owned()]);
    visitor.topic(form)?;
    let told = told?.into_values().next();
    let mut all =
        told.unwrap_or(Some(Vec::new())).ok_or_else(|| lacks(Operation::DescribeConfigs))?;
    all.sort_by_key(|setting| !is_set(setting));
    let rows = all.iter().map(|setting| {
        let name = setting.name.as_str();
        let unit = with_unit(setting);
        json!({ "name": name, "value": value(setting), "unit": unit, "source": source(setting) })
    });
    Ok(json!({ "rows": rows.collect::<Value>() }))
}
