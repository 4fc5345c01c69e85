//! Consumer groups and share groups, their members and their lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use kafka_protocol::messages::TopicName;
use serde_json::{Value, json};

use super::{Form, Problem, Result, Visitor, cut, fitting};
use crate::page::limits::{PAGE_GROUPS_MAX, PAGE_PARTITIONS_MAX, PAGE_ROWS_MAX, PAGE_WORK_TIME};
use hutong_client::group::consumer_group::group;
use hutong_client::group::coordinator::{Committed, committed};
use hutong_client::group::list::{Filter, groups_of_all};
use hutong_client::queue::describe::{Queue, Queues, SHARE, queues, sum};
use hutong_client::topic::offsets::{Ends, Offsets, offsets};
use hutong_protocol::kafka::share_offsets::QueueState;

/// How many of its topics a group names in the list.
const TOPICS_NAMED: usize = 3;

type Partition = (TopicName, i32);

/// The groups that fit the filter. The lag is null for those that there was no time for.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    // Without a majority, brokers that are down are named too, and each would be waited for.
    let named = visitor.cluster.metadata(Some(&[]))?.brokers;
    let up = visitor.brokers_up();
    if named.iter().any(|broker| !up.contains(&broker.node_id)) {
        return Err(Problem::Unavailable("this node reaches no majority of its cluster".into()));
    }
    let (cluster, fits) = (&mut visitor.cluster, form.filter());
    let listed = groups_of_all(cluster, Filter::default())?.into_iter();
    let states: BTreeMap<_, _> = listed
        .map(|(_, it)| (it.group_id.0, (it.group_state, it.group_type.as_str() == SHARE)))
        .collect();
    let mut groups: Vec<_> = states.into_iter().filter(|(id, _)| fits(id)).collect();
    let omitted = cut(&mut groups, PAGE_GROUPS_MAX);
    let (began, mut count, mut all) = (Instant::now(), 0, Vec::new());
    let mut shared = BTreeMap::new();
    for (id, (_, is_share)) in &groups {
        let (offsets, own) = match is_share {
            true => (Committed::new(), queues(cluster, id).unwrap_or_default()),
            false => (committed(cluster, id).unwrap_or_default(), Queues::new()),
        };
        count += offsets.len() + own.len();
        all.push(offsets);
        shared.insert(id, own);
        if count > PAGE_PARTITIONS_MAX || began.elapsed() > PAGE_WORK_TIME {
            break;
        }
    }
    let problem =
        (all.len() < groups.len()).then_some("there are too many offsets: use the filter");
    all.resize_with(groups.len(), Committed::new);
    let ends = ends(visitor, all.iter().flat_map(Committed::keys))?;
    let rows = groups.iter().zip(&all).map(|((id, (state, _)), committed)| {
        let own = shared.get(id).into_iter().flatten();
        let lag = sum(own.clone().map(|(_, queue)| queue)).map(|state| state.lag);
        let partitions = committed.keys().chain(own.map(|(key, _)| key));
        let topics: BTreeSet<&str> = partitions.map(|(topic, _)| topic.as_str()).collect();
        json!({
            "name": id.as_str(),
            "state": state.as_str(),
            "topics": topics.iter().take(TOPICS_NAMED).collect::<Vec<_>>(),
            "moreTopics": topics.len().saturating_sub(TOPICS_NAMED),
            "lag": lag.or(total_lag(committed, &ends)),
        })
    });
    Ok(json!({ "rows": rows.collect::<Value>(), "omitted": omitted, "problem": problem }))
}

/// A group's members, and its partitions whose topic and number fit the filter.
pub fn one(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let (cluster, id, fits) = (&mut visitor.cluster, form.text("group"), form.filter());
    let mut group = group(cluster, id)?;
    let members_omitted = cut(&mut group.members, PAGE_GROUPS_MAX);
    let members = group.members.iter().map(|it| {
        let partitions = it.partitions.len();
        json!({ "id": it.id, "client": it.client, "host": it.host, "partitions": partitions })
    });
    let members = json!({ "rows": members.collect::<Value>(), "omitted": members_omitted });
    if group.kind == SHARE {
        let mut answer = of_queues(queues(cluster, id)?, fits);
        (answer["state"], answer["members"]) = (group.state.into(), members);
        return Ok(answer);
    }
    let committed = committed(cluster, id)?;
    // A row names its member by its place, since a client chooses how long the id is.
    let owned = group.members.iter().enumerate();
    let owned = owned.flat_map(|(at, it)| it.partitions.iter().map(move |key| (key, Some(at))));
    let mut owners: BTreeMap<_, _> = committed.keys().map(|key| (key, None)).collect();
    owners.extend(owned.take(PAGE_PARTITIONS_MAX));
    let ends = ends(visitor, owners.keys().copied())?;
    let mut owners: Vec<_> = owners.into_iter().collect();
    owners.retain(|((topic, number), _)| fits(&format!("{} {number}", topic.as_str())));
    let omitted = cut(&mut owners, PAGE_ROWS_MAX);
    let rows = owners.into_iter().map(|(key, member)| {
        json!({
            "topic": key.0.as_str(),
            "partition": key.1,
            "committed": committed.get(key),
            "latest": known(&ends, key).map(|it| it.latest),
            "lag": committed.get(key).and_then(|offset| lag(&ends, key, *offset)),
            "member": member,
        })
    });
    Ok(json!({
        "state": group.state,
        "protocol": group.kind,
        "lag": total_lag(&committed, &ends),
        "members": members,
        "rows": rows.collect::<Value>(),
        "omitted": omitted,
    }))
}

/// The sum of a share group's queues, and those whose topic and number fit the filter.
fn of_queues(queues: Queues, fits: impl Fn(&str) -> bool) -> Value {
    let mut answer = counts(sum(queues.values()));
    let mut queues = Vec::from_iter(queues);
    queues.retain(|((topic, number), _)| fits(&format!("{} {number}", topic.as_str())));
    (answer["protocol"], answer["omitted"]) =
        (SHARE.into(), cut(&mut queues, PAGE_ROWS_MAX).into());
    let rows = queues.into_iter().map(|((topic, partition), Queue { start, state })| {
        let mut row = counts(state);
        (row["topic"], row["partition"]) = (topic.as_str().into(), partition.into());
        row["committed"] = start.into();
        row
    });
    answer["rows"] = rows.collect();
    answer
}

fn counts(state: Option<QueueState>) -> Value {
    let Some(QueueState { lag, ready, locked, waiting, dying, dead, age_ms, .. }) = state else {
        return json!({});
    };
    json!({
        "lag": lag, "ready": ready, "locked": locked, "waiting": waiting, "dying": dying,
        "dead": dead, "ageMs": age_ms,
    })
}

fn ends<'a>(visitor: &mut Visitor<'_>, of: impl Iterator<Item = &'a Partition>) -> Result<Offsets> {
    let names: BTreeSet<&str> = of.map(|(topic, _)| topic.as_str()).collect();
    let names: Vec<String> = names.into_iter().take(PAGE_ROWS_MAX).map(str::to_owned).collect();
    let topics = visitor.topics(Some(&names))?;
    Ok(offsets(&mut visitor.cluster, &topics[..fitting(&topics)]))
}

fn known<'a>(ends: &'a Offsets, partition: &Partition) -> Option<&'a Ends> {
    ends.get(partition)?.as_ref().ok()
}

/// Deleted records don't count, as in `hutong group describe`.
fn lag(ends: &Offsets, partition: &Partition, committed: i64) -> Option<i64> {
    known(ends, partition).map(|it| it.latest.saturating_sub(committed.max(it.earliest)).max(0))
}

/// `None` if nothing is committed, or if an end is unknown. Part of a sum would look like progress.
fn total_lag(committed: &Committed, ends: &Offsets) -> Option<i64> {
    let sum: Option<i64> = committed.iter().map(|(key, offset)| lag(ends, key, *offset)).sum();
    sum.filter(|_| !committed.is_empty())
}
