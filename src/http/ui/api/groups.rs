//! Consumer groups and share groups, their members and their lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use serde_json::{Value, json};

use super::{Form, Result, Visitor, cut, fitting};
use crate::ui::limits::{
    WEB_UI_MEMBERS_MAX, WEB_UI_PARTITIONS_MAX, WEB_UI_ROWS_MAX, WEB_UI_WORK_TIME,
};
use hutong_client::cluster::Key;
use hutong_client::group::consumer_group::group;
use hutong_client::group::coordinator::committed;
use hutong_client::group::list::{Filter, groups_of_all};
use hutong_client::group::standing::{Standing, first_unread, lag, standings};
use hutong_client::queue::describe::{DescribedQueue, Queues, SHARE, queues, sum};
use hutong_client::queue::holding::subscriptions;
use hutong_client::queue::letters;
use hutong_client::topic::offsets::{Offsets, held_back, offsets};
use hutong_client::transaction::partitions::holders;
use hutong_protocol::kafka::job_fields::is_bookmark;
use hutong_protocol::kafka::share_offsets::QueueState;

/// How many topics the list of groups shows for each group.
const TOPICS_NAMED: usize = 3;

/// Some groups, and the topics that they read.
pub struct GroupsAndTopics {
    pub groups: Vec<Standing>,
    pub topics: Vec<MetadataResponseTopic>,
    pub ends: Offsets,
    /// How many groups were left out because the list is full.
    omitted: usize,
    /// Whether the offsets of all groups were read within the limits of time and size.
    is_whole: bool,
}

impl GroupsAndTopics {
    /// Requests the offsets of the groups for which `is_wanted` is true, and the end offsets of
    /// their topics.
    pub fn ask(
        visitor: &mut Visitor<'_>,
        is_wanted: impl Fn(&ListedGroup) -> bool,
    ) -> Result<GroupsAndTopics> {
        visitor.check_majority()?;
        let mut listed = groups_of_all(&mut visitor.cluster, Filter::default())?;
        listed.retain(|(_, group)| is_wanted(group));
        listed.sort_by(|(_, left), (_, right)| left.group_id.cmp(&right.group_id));
        let omitted = cut(&mut listed, WEB_UI_ROWS_MAX);
        let began = Instant::now();
        let mut is_whole = true;
        let groups = standings(&mut visitor.cluster, listed, |partitions| {
            is_whole &= partitions <= WEB_UI_PARTITIONS_MAX && began.elapsed() < WEB_UI_WORK_TIME;
            is_whole
        });
        let (topics, ends) =
            ends(visitor, names_of(groups.iter().flat_map(|group| group.places.keys())))?;
        Ok(GroupsAndTopics { groups, topics, ends, omitted, is_whole })
    }
}

/// Lists the groups that match the form's filter, and that read its `topic` if it names one. A
/// group's lag is null if there was no time to read its offsets.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let fits = form.filter();
    let only = Some(form.text("topic")).filter(|topic| !topic.is_empty());
    let survey = GroupsAndTopics::ask(visitor, |group| fits(&group.group_id))?;
    let (_, letter_ends) = ends(visitor, letters::topics_of(&survey.groups))?;
    let GroupsAndTopics { groups, ends, omitted, is_whole, .. } = survey;
    let rows = groups.iter().filter_map(|group| {
        let topics = group.topics();
        if only.is_some_and(|topic| !topics.contains(topic)) {
            return None;
        }
        let is_queue = group.kind == SHARE;
        let letters = letters::count(&mut visitor.cluster, group, &groups, &letter_ends);
        Some(json!({
            "name": group.id,
            "isQueue": is_queue,
            "isBookmark": is_queue && is_bookmark(&group.id),
            "letters": letters.map(|count| count.letters),
            "lettersAreBound": letters.map(|count| count.is_bound),
            "state": group.state,
            "topics": topics.iter().take(TOPICS_NAMED).collect::<Vec<_>>(),
            "moreTopics": topics.len().saturating_sub(TOPICS_NAMED),
            "lag": group.lag(&ends, only),
            "lagIsBound": group.is_lag_bound(&ends, only),
        }))
    });
    let problem = (!is_whole).then_some("there are too many offsets: use the filter");
    let mut answer = json!({ "omitted": omitted, "problem": problem });
    answer["rows"] = rows.collect();
    Ok(answer)
}

/// Lists the share groups that keep records of a topic beyond their retention, the worst first.
pub fn holding(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    visitor.check_majority()?;
    let began = Instant::now();
    let all = subscriptions(&mut visitor.cluster, |partitions| {
        partitions <= WEB_UI_PARTITIONS_MAX && began.elapsed() < WEB_UI_WORK_TIME
    })?;
    let holding = all.iter().filter(|queue| queue.state.held > 0).take(WEB_UI_ROWS_MAX);
    let rows = holding.map(
        |queue| json!({ "group": queue.group, "topic": queue.topic, "records": queue.state.held }),
    );
    Ok(rows.collect())
}

/// A group's members, and its partitions whose topic and number fit the filter.
pub fn one(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let cluster = &mut visitor.cluster;
    let id = form.text("group");
    let fits = form.filter();
    let mut group = group(cluster, id)?;
    let members_omitted = cut(&mut group.members, WEB_UI_MEMBERS_MAX);
    let members = group.members.iter().map(|member| {
        let partitions = member.partitions.len();
        json!({
            "id": member.id, "client": member.client, "host": member.host, "partitions": partitions
        })
    });
    let members = json!({ "rows": members.collect::<Value>(), "omitted": members_omitted });
    if group.kind == SHARE {
        let mut answer = of_queues(queues(cluster, id)?, fits);
        answer["state"] = group.state.into();
        answer["members"] = members;
        return Ok(answer);
    }
    let committed = committed(cluster, id)?;
    // A partition's row names the consumer that it is assigned to by an index into `members`, since
    // a client can make its member id very long.
    let owned = group.members.iter().enumerate();
    let owned =
        owned.flat_map(|(at, member)| member.partitions.iter().map(move |key| (key, Some(at))));
    let mut owners: BTreeMap<_, _> = committed.keys().map(|key| (key, None)).collect();
    owners.extend(owned.take(WEB_UI_PARTITIONS_MAX));
    let (topics, ends) = ends(visitor, names_of(owners.keys().copied()))?;
    let places = owners.keys().map(|key| ((*key).clone(), committed.get(key).copied())).collect();
    let standing = Standing { places, ..Standing::default() };
    let open = held_back(&mut visitor.cluster, &topics, &ends);
    let is_held = |key: &&Key| match (standing.places.get(*key), ends.get(*key)) {
        (Some(committed), Some(Ok(ends))) => first_unread(*ends, *committed) == open[*key],
        _ => false,
    };
    let held = BTreeSet::from_iter(open.keys().filter(is_held));
    let holders = holders(&mut visitor.cluster, held.iter().copied());
    let mut owners: Vec<_> = owners.into_iter().collect();
    owners.retain(|((topic, number), _)| fits(&format!("{} {number}", topic.as_str())));
    let omitted = cut(&mut owners, WEB_UI_ROWS_MAX);
    let rows = owners.into_iter().map(|(key @ (topic, partition), member)| {
        let ends = ends.get(key).and_then(|ends| ends.as_ref().ok());
        let committed = committed.get(key);
        json!({
            "topic": topic.as_str(),
            "partition": partition,
            "committed": committed,
            "latest": ends.map(|ends| ends.latest),
            "lag": ends.map(|ends| lag(*ends, committed.copied())),
            "lagIsBound": committed.is_none(),
            "held": held.contains(key).then(|| holders.get(key).map_or("", String::as_str)),
            "member": member,
        })
    });
    Ok(json!({
        "state": group.state,
        "protocol": group.kind,
        "lag": standing.lag(&ends, None),
        "lagIsBound": standing.is_lag_bound(&ends, None),
        "members": members,
        "rows": rows.collect::<Value>(),
        "omitted": omitted,
    }))
}

/// Builds the answer for a share group: the sums over all its queues, and a row for each queue
/// whose topic and partition match the filter.
fn of_queues(queues: Queues, fits: impl Fn(&str) -> bool) -> Value {
    let mut answer = counts(sum(queues.values()));
    let mut queues = Vec::from_iter(queues);
    queues.retain(|((topic, number), _)| fits(&format!("{} {number}", topic.as_str())));
    answer["protocol"] = SHARE.into();
    answer["omitted"] = cut(&mut queues, WEB_UI_ROWS_MAX).into();
    let rows =
        queues.into_iter().map(|((topic, partition), DescribedQueue { start, state, .. })| {
            let mut row = counts(state);
            row["topic"] = topic.as_str().into();
            row["partition"] = partition.into();
            row["committed"] = start.into();
            row
        });
    answer["rows"] = rows.collect();
    answer
}

fn counts(state: Option<QueueState>) -> Value {
    let Some(state) = state else { return json!({}) };
    let QueueState { lag, ready, locked, waiting, dying, dead, age_ms, .. } = state;
    json!({
        "lag": lag, "ready": ready, "locked": locked, "waiting": waiting, "dying": dying,
        "dead": dead, "ageMs": age_ms, "waitMs": state.wait_ms, "lost": state.lost,
        "stalled": state.stalled, "keyBacklog": state.key_backlog, "keyOffset": state.key_offset,
        "heldRecords": state.held,
    })
}

/// The names of the topics of these partitions.
fn names_of<'a>(partitions: impl Iterator<Item = &'a Key>) -> BTreeSet<&'a str> {
    partitions.map(|(topic, _)| topic.as_str()).collect()
}

/// The topics with these names, and the ends of their partitions.
fn ends(
    visitor: &mut Visitor<'_>,
    names: BTreeSet<&str>,
) -> Result<(Vec<MetadataResponseTopic>, Offsets)> {
    if names.is_empty() {
        return Ok(Default::default());
    }
    let names: Vec<String> = names.into_iter().take(WEB_UI_ROWS_MAX).map(str::to_owned).collect();
    let mut topics = visitor.topics(Some(&names))?;
    topics.truncate(fitting(&topics));
    let ends = offsets(&mut visitor.cluster, &topics);
    Ok((topics, ends))
}
