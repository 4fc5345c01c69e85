//! Lists the deleted topics that a Hutong cluster keeps, brings them back, and purges them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeClusterRequest, DescribeLogDirsRequest,
};
use uuid::Uuid;

use super::offsets::offsets;
use crate::cluster::{Cluster, metadata_request};
use crate::connection::{check, code_of};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::trash_fields::{
    DeletedTopic, Deletion, RESTORES_PER_REQUEST_MAX, Replaced, Restore, Trash,
};
use hutong_protocol::limits::{TOPIC_NAME_BYTES_MAX, TRASH_DISK_PERCENT};
use hutong_protocol::model::ids::{BROKERS_PER_NODE, TopicId};
use hutong_protocol::security::acl::Operation;

/// How often a topic is asked for while other clients create or delete topics of its name.
const TRIES: u32 = 5;

/// The pause before another try, in which the brokers learn of those changes.
const PAUSE: Duration = Duration::from_millis(50);

/// A topic of the trash that shall come back.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    pub id: TopicId,
    /// The name that it shall have.
    pub name: &'a str,
}

/// What has become of a topic that shall come back.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has its name. `replaced` is the new name of the topic that had it.
    Back { replaced: Option<String> },
    /// It stays in the trash, because another topic has the name.
    NameTaken,
}

/// The trash, as far as the user may see it. Its sizes aren't complete before [`measure`].
pub fn trash(cluster: &mut Cluster) -> Result<Trash> {
    let answer = cluster.send_metadata(&Trash::ask(metadata_request(Some(&[]), false)))?;
    Ok(Trash::of(&answer).unwrap_or_default())
}

/// The topics in the trash, oldest deletion first. It fails if the cluster has no trash.
pub fn deleted(cluster: &mut Cluster) -> Result<Vec<DeletedTopic>> {
    let Trash { is_on, topics } = trash(cluster)?;
    ensure!(
        is_on,
        "this cluster keeps no deleted topics: Hutong does from feature level 6 on, to which \
         'hutong cluster upgrade' raises it"
    );
    Ok(topics)
}

/// Adds up what these brokers know of the records and the sizes of deleted topics. The sums of a
/// topic are complete if its `led` is the number of its partitions.
pub fn measure(
    cluster: &mut Cluster,
    brokers: impl IntoIterator<Item = i32>,
    topics: &mut [DeletedTopic],
) {
    let mut by_id = BTreeMap::from_iter(topics.iter_mut().map(|topic| (topic.id, topic)));
    by_id.values_mut().for_each(|topic| (topic.led, topic.records, topic.bytes) = (0, 0, 0));
    if by_id.is_empty() {
        return;
    }
    let request = Trash::ask(metadata_request(Some(&[]), false));
    for broker in brokers {
        let answer = cluster.broker(broker).ok().and_then(|it| it.metadata(&request).ok());
        for told in answer.as_ref().and_then(Trash::of).unwrap_or_default().topics {
            if let Some(topic) = by_id.get_mut(&told.id) {
                topic.led += told.led;
                topic.records += told.records;
                topic.bytes += told.bytes;
            }
        }
    }
}

/// The ids of all brokers.
pub fn brokers(cluster: &mut Cluster) -> Result<Vec<i32>> {
    Ok(cluster.metadata(Some(&[]))?.brokers.iter().map(|broker| *broker.node_id).collect())
}

/// Takes topics out of the trash, and returns the outcome for each. With `replace`, a topic that
/// has a wanted name gets another name in the same step.
pub fn undelete(
    cluster: &mut Cluster,
    all: &[Wanted<'_>],
    replace: bool,
) -> Result<Vec<Result<Outcome>>> {
    let mut outcomes = Vec::new();
    for some in all.chunks(RESTORES_PER_REQUEST_MAX) {
        let mut told = try_to_undelete(cluster, some, replace)?;
        for _ in 1..TRIES {
            let has_raced = |at: &usize| {
                let code = told[*at].as_ref().err().and_then(code_of);
                matches!(code, Some(ErrorCode::TOPIC_ALREADY_EXISTS | ErrorCode::UNKNOWN_TOPIC_ID))
            };
            let raced = Vec::from_iter((0..some.len()).filter(has_raced));
            if raced.is_empty() {
                break;
            }
            std::thread::sleep(PAUSE);
            let again = Vec::from_iter(raced.iter().map(|at| some[*at]));
            for (at, outcome) in raced.into_iter().zip(try_to_undelete(cluster, &again, replace)?) {
                told[at] = outcome;
            }
        }
        outcomes.extend(told);
    }
    Ok(outcomes)
}

fn try_to_undelete(
    cluster: &mut Cluster,
    all: &[Wanted<'_>],
    replace: bool,
) -> Result<Vec<Result<Outcome>>> {
    let owners = owners(cluster, all.iter().map(|wanted| wanted.name.to_owned()).collect())?;
    let mut request = CreateTopicsRequest::default().with_timeout_ms(cluster.timeout_ms());
    let mut outcomes = Vec::new();
    for &Wanted { id, name } in all {
        let replaces = match owners.get(name) {
            // An earlier try has succeeded, or somebody else's.
            Some(owner) if *owner == id => {
                outcomes.push(Ok(Outcome::Back { replaced: None }));
                continue;
            }
            Some(_) if !replace => {
                outcomes.push(Ok(Outcome::NameTaken));
                continue;
            }
            Some(&id) => Some(Replaced { id, new_name: Some(free_name(cluster, name)?) }),
            None => None,
        };
        let replaced = replaces.as_ref().and_then(|replaced| replaced.new_name.clone());
        outcomes.push(Ok(Outcome::Back { replaced }));
        request.topics.push(Restore { id, replaces }.named(name));
    }
    if request.topics.is_empty() {
        return Ok(outcomes);
    }
    let answer = cluster.ask_controller(&request, |answer| {
        answer.topics.iter().map(|topic| topic.error_code).collect()
    })?;
    for told in answer.topics.iter().filter(|told| told.error_code != 0) {
        let named = all.iter().zip(&mut outcomes).filter(|(it, _)| it.name == told.name.as_str());
        for (_, outcome) in named {
            if let Err(why) = check(told.error_code, told.error_message.as_ref()) {
                *outcome = Err(why);
            }
        }
    }
    Ok(outcomes)
}

/// The ids of those among these topics that exist. The controller is the first to know.
fn owners(cluster: &mut Cluster, names: Vec<String>) -> Result<BTreeMap<String, TopicId>> {
    let told = cluster.controller()?.metadata(&metadata_request(Some(&names), false))?.topics;
    let owner = |topic: MetadataResponseTopic| {
        let id = TopicId(*topic.topic_id.as_bytes());
        (id.0 != [0; 16]).then_some((topic.name?.to_string(), id))
    };
    Ok(told.into_iter().filter_map(owner).collect())
}

/// The first of `NAME.replaced`, `NAME.replaced.2` and so on that no topic has.
fn free_name(cluster: &mut Cluster, name: &str) -> Result<String> {
    for number in 1..=1000 {
        let end = if number == 1 { ".replaced".into() } else { format!(".replaced.{number}") };
        let free = format!("{name:.0$}{end}", TOPIC_NAME_BYTES_MAX - end.len());
        if owners(cluster, vec![free.clone()])?.is_empty() {
            return Ok(free);
        }
    }
    bail!("topic {name} was replaced too often: delete some of the topics {name}.replaced.N")
}

/// How many offsets an existing topic has. `None` unless all its leaders tell.
pub fn records_of(cluster: &mut Cluster, name: &str) -> Option<u64> {
    let topics = cluster.metadata(Some(&[name.to_owned()])).ok()?.topics;
    let found = offsets(cluster, &topics);
    let is_whole = found.len() == topics.first()?.partitions.len().max(1);
    let each = found.into_values().map(|ends| ends.ok().map(|it| it.records_end - it.earliest));
    each.sum::<Option<i64>>().filter(|_| is_whole).map(|sum| sum.max(0) as u64)
}

/// The topics among these that have had records, and have none left. Topics whose leaders don't
/// tell are left out.
pub fn emptied(cluster: &mut Cluster, names: &[&str]) -> Vec<String> {
    let names = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
    let Ok(told) = cluster.metadata(Some(&names)) else { return Vec::new() };
    let (mut had_records, mut may_have_records) = (BTreeSet::new(), BTreeSet::new());
    for ((topic, _), ends) in offsets(cluster, &told.topics) {
        match ends {
            Ok(ends) if ends.records_end > ends.earliest => may_have_records.insert(topic),
            Ok(ends) => ends.earliest > 0 && had_records.insert(topic),
            Err(_) => may_have_records.insert(topic),
        };
    }
    had_records.difference(&may_have_records).map(|topic| topic.to_string()).collect()
}

/// Deletes topics of the trash for good, and returns the outcome for each. The ids must be from a
/// listing of the trash, since a broker without a trash would delete existing topics.
pub fn purge(cluster: &mut Cluster, ids: &[TopicId]) -> Result<Vec<Result<()>>> {
    let mut outcomes = Vec::new();
    for some in ids.chunks(RESTORES_PER_REQUEST_MAX) {
        let topics = some.iter().map(|id| {
            DeleteTopicState::default().with_name(None).with_topic_id(Uuid::from_bytes(id.0))
        });
        let request = DeleteTopicsRequest::default().with_timeout_ms(cluster.timeout_ms());
        let request = Deletion::Purge.tag(request.with_topics(topics.collect()));
        let answer = cluster.ask_controller(&request, |answer| {
            answer.responses.iter().map(|topic| topic.error_code).collect()
        })?;
        outcomes.extend(some.iter().map(|id| {
            let told = answer.responses.iter().find(|told| *told.topic_id.as_bytes() == id.0);
            let told = told.context("the answer doesn't name it")?;
            check(told.error_code, told.error_message.as_ref())
        }));
    }
    Ok(outcomes)
}

/// A node whose disk is so full that it purges the trash early. `None` if the user may not ask.
pub fn crowded_node(cluster: &mut Cluster) -> Option<i32> {
    // The right is looked up first, since a denial would be a warning in the node's log.
    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let described = cluster.any().send(&request).ok()?;
    if described.cluster_authorized_operations & (1 << Operation::Describe.code()) == 0 {
        return None;
    }
    let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    let ids = described.brokers.iter().map(|broker| *broker.broker_id);
    let is_crowded = |id: &i32| {
        let answer = cluster.broker(*id).ok().and_then(|broker| broker.send(&request).ok());
        answer.iter().flat_map(|answer| &answer.results).any(|disk| {
            let used = i128::from(disk.total_bytes - disk.usable_bytes);
            disk.total_bytes > 0
                && used * 100 >= i128::from(disk.total_bytes) * i128::from(TRASH_DISK_PERCENT)
        })
    };
    let first_shard = ids.filter(|id| id % BROKERS_PER_NODE == 0).find(is_crowded)?;
    Some(first_shard / BROKERS_PER_NODE)
}

/// A topic's id as all commands show it.
pub fn shown_id(id: TopicId) -> String {
    Uuid::from_bytes(id.0).to_string()
}

/// Reads a topic's id, with or without its dashes.
pub fn parse_id(text: &str) -> Result<TopicId, String> {
    let wrong = |_| "that is no topic's id: 'hutong topic list --deleted' shows them".to_owned();
    Ok(TopicId(*Uuid::parse_str(text).map_err(wrong)?.as_bytes()))
}
