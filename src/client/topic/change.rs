//! Creates topics, alters them, deletes their first records, and deletes them.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
};
use uuid::Uuid;

use crate::cluster::{Cluster, text, topic};
use crate::connection::check;
use crate::records::leaders::Leaders;
use crate::settings::{self, Of};
use hutong_protocol::kafka::trash_fields::{Deletion, TopicFate};
use hutong_protocol::model::ids::TopicId;

/// The first version of DeleteTopics that names topics by name or by id. Older ones hold names
/// only.
const DELETE_WITH_IDS: i16 = 6;

/// A topic to create. The cluster chooses the numbers that are missing.
#[derive(Debug)]
pub struct NewTopic<'a> {
    pub name: &'a str,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    pub settings: Vec<(&'a str, &'a str)>,
    /// Only asks whether the cluster would create it.
    pub validate_only: bool,
}

/// Creates a topic, and returns what the cluster tells of it.
pub fn create(cluster: &mut Cluster, new: &NewTopic<'_>) -> Result<CreatableTopicResult> {
    let configs = new.settings.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    let wanted = CreatableTopic::default()
        .with_name(topic(new.name))
        .with_num_partitions(new.partitions.unwrap_or(-1))
        .with_replication_factor(new.replication_factor.unwrap_or(-1))
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(cluster.timeout_ms())
        .with_validate_only(new.validate_only);
    let mut answer = cluster.ask_controller(&request, |answer| {
        answer.topics.iter().map(|topic| topic.error_code).collect()
    })?;
    let made = answer.topics.pop().context("the answer names no topic")?;
    check(made.error_code, made.error_message.as_ref()).map(|()| made)
}

/// Changes a topic's settings and its number of partitions, if the cluster takes both.
pub fn alter(
    cluster: &mut Cluster,
    name: &str,
    changes: &[(&str, Option<&str>)],
    partitions: Option<i32>,
) -> Result<()> {
    let mut failure = format!("can't change the settings of topic {name}");
    // A new setting, such as a shorter retention, can delete records. So the settings are validated
    // before partitions are added, and only changed after that has succeeded.
    if let Some(count) = partitions {
        if !changes.is_empty() {
            settings::validate(cluster, Of::Topic(name), changes.to_vec()).context(failure)?;
        }
        let noun = if count == 1 { "partition" } else { "partitions" };
        add_partitions(cluster, name, count)
            .with_context(|| format!("can't give topic {name} {count} {noun}"))?;
        failure = format!("topic {name} has {count} {noun} now, but changing its settings failed");
    }
    if !changes.is_empty() {
        settings::alter(cluster, Of::Topic(name), changes.to_vec()).context(failure)?;
    }
    Ok(())
}

/// Lets a topic have so many partitions.
pub fn add_partitions(cluster: &mut Cluster, name: &str, count: i32) -> Result<()> {
    ask_for_partitions(cluster, name, count, false)
}

/// Asks the controller to give a topic `count` partitions. With `validate_only`, it only checks
/// whether it could.
pub fn ask_for_partitions(
    cluster: &mut Cluster,
    name: &str,
    count: i32,
    validate_only: bool,
) -> Result<()> {
    // Without assignments, the cluster places the new partitions itself.
    let wanted = CreatePartitionsTopic::default()
        .with_name(topic(name))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default()
        .with_validate_only(validate_only)
        .with_topics(vec![wanted])
        .with_timeout_ms(cluster.timeout_ms());
    let answer = cluster.ask_controller(&request, |answer| {
        answer.results.iter().map(|topic| topic.error_code).collect()
    })?;
    let result = answer.results.first().context("the answer names no topic")?;
    check(result.error_code, result.error_message.as_ref())
}

/// Deletes the records before these offsets, partition by partition. Each partition that is done
/// is removed from `left`, so that a caller can try the others again.
pub fn trim(cluster: &mut Cluster, name: &str, left: &mut BTreeMap<i32, i64>) -> Result<()> {
    let leaders = Leaders::ask(cluster, name, false)?;
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (&number, &start) in &*left {
        let partition = DeleteRecordsPartition::default().with_partition_index(number);
        by_leader.entry(leaders.of(number)?).or_default().push(partition.with_offset(start));
    }
    for (leader, partitions) in by_leader {
        let asked =
            DeleteRecordsTopic::default().with_name(topic(name)).with_partitions(partitions);
        let request = DeleteRecordsRequest::default().with_timeout_ms(cluster.timeout_ms());
        let answer = cluster.broker(leader)?.send(&request.with_topics(vec![asked]))?;
        let told = || answer.topics.iter().flat_map(|topic| &topic.partitions);
        for done in told().filter(|partition| partition.error_code == 0) {
            left.remove(&done.partition_index);
        }
        told().try_for_each(|partition| {
            check(partition.error_code, None)
                .with_context(|| format!("partition {}", partition.partition_index))
        })?;
    }
    Ok(())
}

/// A topic's name, and the outcome of its deletion. A broker without a trash tells no
/// [`TopicFate`].
pub type Deleted = (String, Result<Option<TopicFate>>);

/// An empty request whose deadline comes before the client's own, so that the broker can still say
/// which node it has waited for.
fn deletion_request(cluster: &Cluster) -> DeleteTopicsRequest {
    let timeout_ms = cluster.timeout_ms();
    DeleteTopicsRequest::default().with_timeout_ms(timeout_ms - timeout_ms / 5)
}

/// Deletes existing topics, and returns the outcome for each.
pub fn delete(cluster: &mut Cluster, names: &[String], kind: Deletion) -> Result<Vec<Deleted>> {
    let mut request = deletion_request(cluster);
    if cluster.controller()?.version::<DeleteTopicsRequest>()? >= DELETE_WITH_IDS {
        let named = |name: &String| DeleteTopicState::default().with_name(Some(topic(name)));
        request.topics = names.iter().map(named).collect();
    } else {
        request.topic_names = names.iter().map(|name| topic(name)).collect();
    }
    let answer = cluster.ask_controller(&kind.tag(request), |answer| {
        answer.responses.iter().map(|topic| topic.error_code).collect()
    })?;
    let outcomes = answer.responses.into_iter().map(|topic| {
        let outcome = check(topic.error_code, topic.error_message.as_ref());
        let outcome = outcome.map(|()| TopicFate::of(&topic));
        (topic.name.unwrap_or_default().to_string(), outcome)
    });
    Ok(outcomes.collect())
}

/// Deletes the topic with this id, and never a later one of the same name.
pub fn delete_by_id(cluster: &mut Cluster, id: TopicId) -> Result<()> {
    let wanted = DeleteTopicState::default().with_name(None).with_topic_id(Uuid::from_bytes(id.0));
    let request = deletion_request(cluster);
    let request = Deletion::Usual.tag(request.with_topics(vec![wanted]));
    let answer = cluster.ask_controller(&request, |answer| {
        answer.responses.iter().map(|topic| topic.error_code).collect()
    })?;
    let result = answer.responses.first().context("the answer names no topic")?;
    check(result.error_code, result.error_message.as_ref())
}
