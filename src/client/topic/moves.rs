//! Moves partitions to other Raft groups of a Hutong cluster, and asks how far the moves are.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, DescribeTopicPartitionsRequest,
    ListPartitionReassignmentsResponse,
};
use serde_json::{Value, json};

use crate::cluster::{Cluster, topic};
use crate::connection::many::TOPICS_PER_REQUEST;
use crate::connection::{Connection, check};
use hutong_protocol::kafka::move_fields::{ListedMove, Listing};
use hutong_protocol::kafka::partition_group::group_of;
use hutong_protocol::kafka::replica_fields::factor_while_reassigned;
use hutong_protocol::model::ids::{RaftGroupId, TopicId};

/// A topic's name and the number of one of its partitions.
pub type MovedPartition = (String, i32);

/// Where a partition is.
#[derive(Debug)]
pub struct PartitionPlace {
    /// The id of the partition's topic, which tells it from earlier topics of the same name.
    pub topic_id: TopicId,
    pub group: RaftGroupId,
    /// The ids of the brokers with a replica.
    pub replicas: Vec<i32>,
    /// Whether some of these brokers are still getting the partition, or will lose it.
    pub is_reassigned: bool,
}

/// Listed partitions with their states.
pub type Moves = BTreeMap<MovedPartition, ListedMove>;

/// Asks the controller to begin or cancel moves of a topic's partitions. Returns the outcome for
/// each, with its number.
pub fn alter(
    cluster: &mut Cluster,
    name: &str,
    partitions: Vec<ReassignablePartition>,
) -> Result<Vec<(i32, Result<()>)>> {
    let asked = ReassignableTopic::default().with_name(topic(name)).with_partitions(partitions);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(cluster.timeout_ms())
        .with_topics(vec![asked]);
    let answer = cluster.ask_controller(&request, |answer| {
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|told| told.error_code).collect()
    })?;
    check(answer.error_code, answer.error_message.as_ref())?;
    let told = answer.responses.iter().flat_map(|topic| &topic.partitions);
    Ok(told
        .map(|told| (told.partition_index, check(told.error_code, told.error_message.as_ref())))
        .collect())
}

/// Asks the controller for a list. It is empty if the cluster is no Hutong, or can't move
/// partitions.
pub fn list(cluster: &mut Cluster, listing: Listing) -> Result<Moves> {
    rows(cluster.ask_controller(&listing.request(), |answer| vec![answer.error_code])?)
}

/// Like `list`, but asks the broker that the client has connected to. That one answers while there
/// is no controller, too.
pub fn list_at_seed(cluster: &mut Cluster, listing: Listing) -> Result<Moves> {
    rows(cluster.any().send(&listing.request())?)
}

/// A move's source and target, the size of its partition, and the bytes that are left to copy.
pub fn numbers(listed: &ListedMove) -> [Option<u64>; 4] {
    let ListedMove::Moving { from, to, progress } = listed else { return [None; 4] };
    let [from, to] = [from, to].map(|group| Some(u64::from(group.0)));
    [from, to, progress.map(|told| told.bytes), progress.map(|told| told.bytes_left)]
}

/// A listed partition as a JSON object.
pub fn to_json(((topic, partition), listed): (&MovedPartition, &ListedMove)) -> Value {
    let (state, reason) = listed.in_words();
    let [from, to, bytes, bytes_left] = numbers(listed);
    json!({
        "topic": topic, "partition": partition, "state": state, "reason": reason,
        "from_group": from, "to_group": to, "bytes": bytes, "bytes_left": bytes_left,
    })
}

/// Adds the progress of moves, which only their partitions' leaders know. A leader that doesn't
/// answer is left out.
pub fn add_progress(cluster: &mut Cluster, moves: &mut Moves) -> Result<()> {
    let Some(names) = topics_of(moves.keys()) else { return Ok(()) };
    let mut leaders = BTreeSet::new();
    for told in cluster.metadata(Some(&names))?.topics {
        let name = super::metadata::name(&told);
        let moving = told.partitions.iter().filter(|partition| {
            let listed = moves.get(&(name.clone(), partition.partition_index));
            matches!(listed, Some(ListedMove::Moving { progress: None, .. }))
        });
        leaders.extend(moving.map(|partition| partition.leader_id.0));
    }
    for leader in leaders {
        let request = Listing::WithCancelled.request();
        let answer = cluster.broker(leader).and_then(|broker| rows(broker.send(&request)?));
        for (partition, told) in answer.unwrap_or_default() {
            if let ListedMove::Moving { progress: progress @ Some(_), .. } = told
                && let Some(ListedMove::Moving { progress: known, .. }) = moves.get_mut(&partition)
            {
                *known = progress;
            }
        }
    }
    Ok(())
}

/// Asks the controller for the places of all partitions of these partitions' topics. A topic
/// that doesn't exist is left out.
pub fn places<'a>(
    cluster: &mut Cluster,
    partitions: impl Iterator<Item = &'a MovedPartition>,
) -> Result<BTreeMap<MovedPartition, PartitionPlace>> {
    match topics_of(partitions) {
        Some(names) => places_at(cluster.controller()?, &names),
        None => Ok(BTreeMap::new()),
    }
}

/// Asks a broker for the places of all partitions of these topics, which must be sorted. No names
/// stand for all topics that the login may describe.
pub fn places_at(
    broker: &mut Connection,
    names: &[String],
) -> Result<BTreeMap<MovedPartition, PartitionPlace>> {
    if names.len() > TOPICS_PER_REQUEST {
        let mut places = BTreeMap::new();
        for some in names.chunks(TOPICS_PER_REQUEST) {
            places.extend(places_at(broker, some)?);
        }
        return Ok(places);
    }
    let mut places = BTreeMap::new();
    let mut cursor = None::<Cursor>;
    loop {
        let from = cursor.as_ref().map_or("", |cursor| cursor.topic_name.as_str());
        let left = names.iter().filter(|name| name.as_str() >= from);
        let topics = left.map(|name| TopicRequest::default().with_name(topic(name))).collect();
        let request = DescribeTopicPartitionsRequest::default().with_topics(topics);
        let answer = broker.send(&request.with_cursor(cursor))?;
        for told in &answer.topics {
            let name = told.name.as_ref().context("the answer names no topic")?;
            let known = told.partitions.iter().filter_map(|partition| {
                let is_reassigned =
                    factor_while_reassigned(&partition.unknown_tagged_fields).is_some();
                let place = PartitionPlace {
                    topic_id: TopicId(*told.topic_id.as_bytes()),
                    group: group_of(partition)?,
                    replicas: partition.replica_nodes.iter().map(|broker| broker.0).collect(),
                    is_reassigned,
                };
                Some(((name.to_string(), partition.partition_index), place))
            });
            places.extend(known);
        }
        let Some(next) = answer.next_cursor else { return Ok(places) };
        let next = Cursor::default()
            .with_topic_name(next.topic_name)
            .with_partition_index(next.partition_index);
        cursor = Some(next);
    }
}

/// The names of these partitions' topics, unless there are none.
fn topics_of<'a>(partitions: impl Iterator<Item = &'a MovedPartition>) -> Option<Vec<String>> {
    let names = BTreeSet::from_iter(partitions.map(|(name, _)| name));
    (!names.is_empty()).then(|| names.into_iter().cloned().collect())
}

fn rows(answer: ListPartitionReassignmentsResponse) -> Result<Moves> {
    check(answer.error_code, answer.error_message.as_ref())?;
    let rows = answer.topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter_map(|partition| {
            Some(((topic.name.to_string(), partition.partition_index), ListedMove::of(partition)?))
        })
    });
    Ok(rows.collect())
}
