//! Lists the deleted topics that a Hutong cluster keeps, brings them back, and purges them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeClusterRequest, DescribeLogDirsRequest,
};
use uuid::Uuid;

use super::offsets::{Ends, offsets};
use super::readers::{TopicReaders, readers};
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

/// The errors after which a topic is asked for again. Another client has been faster, or an earlier
/// try has succeeded, or this one may have.
const IN_DOUBT: [ErrorCode; 4] = [
    ErrorCode::TOPIC_ALREADY_EXISTS,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::NOT_CONTROLLER,
    ErrorCode::REQUEST_TIMED_OUT,
];

/// A topic of the trash that shall come back.
#[derive(Clone, Copy, Debug)]
pub struct TopicToUndelete<'a> {
    pub id: TopicId,
    /// The name that it shall have.
    pub name: &'a str,
}

/// What happens if another topic has the wanted name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replace {
    /// The other topic keeps the name.
    Never,
    /// The other topic gets another name, unless it has readers. These would take their positions
    /// along into the topic that comes back, and could skip its records.
    IfUnread,
    /// The other topic gets another name.
    Always,
}

/// What has become of a topic that shall come back.
#[derive(Debug, PartialEq, Eq)]
pub enum UndeleteOutcome {
    /// It has its name. `replaced` is the new name of the topic that had it.
    Back { replaced: Option<String> },
    /// It stays in the trash, because another topic has the name.
    NameTaken,
    /// It stays in the trash, because the topic that has the name may have readers.
    NameInUse(TopicReaders),
}

/// A topic that shall come back, and what the tries have made of it so far.
struct Task<'a> {
    wanted: TopicToUndelete<'a>,
    /// What the requests for it have asked for. Any of them may have been carried out.
    sent: Vec<Restore>,
    /// `None` until a try has got its response.
    outcome: Option<Result<UndeleteOutcome>>,
}

impl Task<'_> {
    /// Whether another try may have another outcome.
    fn is_open(&self) -> bool {
        match &self.outcome {
            None => true,
            Some(Ok(_)) => false,
            Some(Err(why)) => code_of(why).is_some_and(|code| IN_DOUBT.contains(&code)),
        }
    }

    /// The topics that the requests have asked to rename.
    fn replaced(&self) -> impl Iterator<Item = &Replaced> {
        self.sent.iter().filter_map(|sent| sent.replaces.as_ref())
    }
}

/// The trash, as far as the user may see it. Its sizes aren't complete before [`measure`].
pub fn trash(cluster: &mut Cluster) -> Result<Trash> {
    let answer = cluster.send_metadata(&Trash::ask(metadata_request(Some(&[]), false)))?;
    Ok(Trash::of(&answer).unwrap_or_default())
}

/// The topics in the trash, oldest deletion first. It fails if the cluster has no trash.
pub fn deleted(cluster: &mut Cluster) -> Result<Vec<DeletedTopic>> {
    let Trash { is_on, topics } = trash(cluster)?;
    ensure!(is_on, "this cluster keeps no deleted topics");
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

/// Takes topics out of the trash, and returns the outcome for each. As far as `replace` allows, a
/// topic that has a wanted name gets another name in the same step. After a lost response, the
/// cluster is asked what has happened.
pub fn undelete(
    cluster: &mut Cluster,
    all: &[TopicToUndelete<'_>],
    replace: Replace,
) -> Result<Vec<Result<UndeleteOutcome>>> {
    let mut tasks =
        Vec::from_iter(all.iter().map(|&wanted| Task { wanted, sent: Vec::new(), outcome: None }));
    for some in tasks.chunks_mut(RESTORES_PER_REQUEST_MAX) {
        let until = Instant::now() + 2 * Duration::from_millis(cluster.timeout_ms() as u64);
        let mut tries = 0;
        loop {
            let tried = try_to_undelete(cluster, some, replace);
            let is_late = Instant::now() >= until;
            match tried {
                Ok(()) => tries += 1,
                Err(why) if some.iter().all(|task| task.sent.is_empty()) => return Err(why),
                Err(why) if is_late => {
                    return Err(why.context(
                        "can't tell which topics are back: see 'hutong topic list --deleted'",
                    ));
                }
                // The controller may have died.
                Err(_) => _ = cluster.turn_to_up_to_date(),
            }
            if tries == TRIES || is_late || !some.iter().any(Task::is_open) {
                break;
            }
            std::thread::sleep(PAUSE);
        }
    }
    tasks.into_iter().map(|task| task.outcome.context("a response leaves a topic out")).collect()
}

/// Sends one request for the open tasks, and notes their outcomes.
fn try_to_undelete(cluster: &mut Cluster, tasks: &mut [Task<'_>], replace: Replace) -> Result<()> {
    let mut open = Vec::from_iter(tasks.iter_mut().filter(|task| task.is_open()));
    let names = open.iter().flat_map(|task| {
        task.replaced().map(|old| old.new_name.as_str()).chain([task.wanted.name])
    });
    let owners = owners(cluster, names.map(str::to_owned).collect())?;
    let taken = open.iter().map(|task| task.wanted).filter(|TopicToUndelete { id, name }| {
        let is_other = |owner: &TopicId| owner != id && *owner != id.renamed(name);
        replace == Replace::IfUnread && owners.get(*name).is_some_and(is_other)
    });
    let in_use = readers(cluster, &Vec::from_iter(taken.map(|wanted| wanted.name)));
    let mut request = CreateTopicsRequest::default().with_timeout_ms(cluster.timeout_ms());
    for task in &mut open {
        let TopicToUndelete { id, name } = task.wanted;
        task.outcome = None;
        let replaces = match owners.get(name) {
            // An earlier try has succeeded, or somebody else's.
            Some(owner) if *owner == id || *owner == id.renamed(name) => {
                let is_renamed = |Replaced { id, new_name }: &&Replaced| {
                    owners.get(new_name) == Some(&id.renamed(new_name))
                };
                let replaced = task.replaced().find(is_renamed).map(|old| old.new_name.clone());
                task.outcome = Some(Ok(UndeleteOutcome::Back { replaced }));
                continue;
            }
            Some(_) if replace == Replace::Never => {
                task.outcome = Some(Ok(UndeleteOutcome::NameTaken));
                continue;
            }
            Some(_) if in_use.contains_key(name) => {
                task.outcome = in_use.get(name).cloned().map(UndeleteOutcome::NameInUse).map(Ok);
                continue;
            }
            Some(&id) => Some(Replaced { id, new_name: free_name(cluster, name)? }),
            None => None,
        };
        let restore = Restore { id, replaces };
        request.topics.push(restore.named(name));
        task.sent.push(restore);
    }
    if request.topics.is_empty() {
        return Ok(());
    }
    let answer = cluster.ask_controller(&request, |answer| {
        answer.topics.iter().map(|topic| topic.error_code).collect()
    })?;
    for task in open.into_iter().filter(|task| task.outcome.is_none()) {
        let told = answer.topics.iter().find(|told| told.name.as_str() == task.wanted.name);
        let replaced = task.sent.last().and_then(|sent| sent.replaces.as_ref());
        let back = UndeleteOutcome::Back { replaced: replaced.map(|old| old.new_name.clone()) };
        task.outcome = told
            .map(|result| check(result.error_code, result.error_message.as_ref()).map(|()| back));
    }
    Ok(())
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
    ends_of(cluster, &[name]).pop().map(|(_, ends)| count(&ends))
}

/// The topics among these that have had records, and have none left. Topics whose leaders don't
/// tell are left out.
pub fn emptied(cluster: &mut Cluster, names: &[&str]) -> Vec<String> {
    let is_emptied = |ends: &[Ends]| count(ends) == 0 && ends.iter().any(|own| own.earliest > 0);
    let all = ends_of(cluster, names).into_iter();
    all.filter(|(_, ends)| is_emptied(ends)).map(|(name, _)| name).collect()
}

/// The ends of the partitions of those among these topics whose leaders all tell them.
fn ends_of(cluster: &mut Cluster, names: &[&str]) -> Vec<(String, Vec<Ends>)> {
    let names = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
    let Ok(told) = cluster.metadata(Some(&names)) else { return Vec::new() };
    let mut found = offsets(cluster, &told.topics);
    let whole =
        told.topics.iter().filter(|topic| !topic.partitions.is_empty()).filter_map(|topic| {
            let name = topic.name.as_ref()?;
            let keys =
                topic.partitions.iter().map(|partition| (name.clone(), partition.partition_index));
            let ends = keys.map(|key| found.remove(&key)?.ok()).collect::<Option<_>>()?;
            Some((name.to_string(), ends))
        });
    whole.collect()
}

fn count(partitions: &[Ends]) -> u64 {
    partitions.iter().map(|ends| (ends.records_end - ends.earliest).max(0) as u64).sum()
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

/// A node whose disk is so full that it may purge the trash early. `None` if the user may not ask.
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
