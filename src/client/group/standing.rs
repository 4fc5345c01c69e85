//! The state and the offsets of many groups. Each coordinator is asked about many groups at once,
//! so that a list of ten thousand takes few requests.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use anyhow::Result;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, DescribeGroupsRequest};

use super::consumer_group::{CONSUMER, of_classic, of_modern};
use super::coordinator::{commits_of, group_id};
use crate::cluster::{Cluster, Key, topic};
use crate::queue::describe::{
    Queues, SHARE, letters_of, queues_of, queues_request, sum, with_letters,
};
use crate::topic::offsets::{Ends, Offsets};
use hutong_protocol::kafka::job_fields::LetterTopics;

/// The most groups that one request asks about. So many keep a broker busy for less than a
/// millisecond.
pub(crate) const GROUPS_PER_REQUEST: usize = 200;

/// A group's state, and its position in each partition that it reads.
#[derive(Debug, Default)]
pub struct Standing {
    pub id: String,
    pub coordinator: i32,
    pub state: String,
    /// The group's type: classic, consumer or share.
    pub kind: String,
    pub protocol_type: String,
    /// The committed offset of each partition. A partition without a commit is listed as `None` if
    /// it is assigned to a member.
    pub places: BTreeMap<Key, Option<i64>>,
    /// The partitions that are assigned to the group's members.
    pub assigned: BTreeSet<Key>,
    /// The state of a share group in each partition. A share group has no committed offsets.
    pub queues: Queues,
    /// Where a share group's dead letters are, if the broker has told it.
    pub letters: Option<LetterTopics>,
}

/// The first offset of a partition that a group may have yet to read.
pub fn first_unread(ends: Ends, committed: Option<i64>) -> i64 {
    committed.unwrap_or(0).max(ends.earliest).min(ends.records_end)
}

/// The lag in a partition, as the metrics count it. Without a commit, all records count: a consumer
/// that is stuck at the first one can't be told from one that has begun at the end.
pub fn lag(ends: Ends, committed: Option<i64>) -> i64 {
    ends.records_end - first_unread(ends, committed)
}

/// Whether any consumer of a group in this state runs.
pub(crate) fn has_members(state: &str) -> bool {
    !["Empty", "Dead"].contains(&state)
}

impl Standing {
    /// Whether the group has any running consumer.
    pub fn has_members(&self) -> bool {
        has_members(&self.state)
    }

    /// The topics that the group reads.
    pub fn topics(&self) -> BTreeSet<&str> {
        self.places.keys().chain(self.queues.keys()).map(|(topic, _)| topic.as_str()).collect()
    }

    /// Returns each partition in which the group has lag, with its first unread offset and its end.
    pub fn unread<'a>(&'a self, ends: &'a Offsets) -> impl Iterator<Item = (&'a Key, i64, i64)> {
        self.places.iter().filter_map(|(key, committed)| {
            let ends = *ends.get(key)?.as_ref().ok()?;
            let first = first_unread(ends, *committed);
            (first < ends.records_end).then_some((key, first, ends.records_end))
        })
    }

    /// How many records of one topic, or of all, the group has yet to read. `None` if it reads no
    /// partition, or if an end offset is unknown, since a partial sum would look like
    /// progress.
    pub fn lag(&self, ends: &Offsets, topic: Option<&str>) -> Option<i64> {
        let queues = of_topic(&self.queues, topic).map(|(_, queue)| queue);
        let mut lags = of_topic(&self.places, topic)
            .map(|(key, committed)| Some(lag(*ends.get(key)?.as_ref().ok()?, *committed)));
        match lags.next() {
            Some(first) => lags.try_fold(first?, |sum, lag| Some(sum.saturating_add(lag?))),
            None => sum(queues).map(|state| state.lag),
        }
    }

    /// Whether the lag in one topic, or in all, may be less than [`Standing::lag`] says, because it
    /// counts records of a partition in which nothing is committed.
    pub fn is_lag_bound(&self, ends: &Offsets, topic: Option<&str>) -> bool {
        of_topic(&self.places, topic).any(|(key, committed)| {
            committed.is_none() && matches!(ends.get(key), Some(Ok(ends)) if lag(*ends, None) > 0)
        })
    }
}

/// The partitions of one topic, or of all. The others aren't visited, since a group may read
/// thousands of topics, and is asked about each.
fn of_topic<'a, T>(all: &'a BTreeMap<Key, T>, name: Option<&str>) -> btree_map::Range<'a, Key, T> {
    match name.map(topic) {
        Some(name) => all.range((name.clone(), i32::MIN)..=(name, i32::MAX)),
        None => all.range::<Key, _>(..),
    }
}

/// Requests the offsets of the `listed` groups from their coordinators. Before each request,
/// `goes_on` gets the number of partitions received so far, and returns whether to send it. Returns
/// all groups sorted by id. A group whose offsets weren't received has no partitions.
pub fn standings(
    cluster: &mut Cluster,
    listed: Vec<(i32, ListedGroup)>,
    mut goes_on: impl FnMut(usize) -> bool,
) -> Vec<Standing> {
    let once = BTreeMap::from_iter(
        listed.into_iter().map(|(at, group)| (group.group_id.clone(), (at, group))),
    );
    let mut all = Vec::from_iter(once.into_values().map(|(coordinator, group)| Standing {
        id: group.group_id.to_string(),
        coordinator,
        state: group.group_state.to_string(),
        kind: group.group_type.to_string(),
        protocol_type: group.protocol_type.to_string(),
        ..Standing::default()
    }));
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for group in &mut all {
        alike.entry((group.coordinator, group.kind.clone())).or_default().push(group);
    }
    let mut partitions = 0;
    let mut failed = None;
    for some in alike.values_mut().flat_map(|groups| groups.chunks_mut(GROUPS_PER_REQUEST)) {
        // A broker that has failed isn't waited for again.
        let broker = some[0].coordinator;
        if failed != Some(broker) && goes_on(partitions) && ask(cluster, broker, some).is_err() {
            failed = Some(broker);
        }
        partitions +=
            some.iter().map(|group| group.places.len() + group.queues.len()).sum::<usize>();
    }
    all
}

/// Asks a broker about groups of one kind, which are in the order of their ids.
fn ask(cluster: &mut Cluster, broker: i32, groups: &mut [&mut Standing]) -> Result<()> {
    let ids = Vec::from_iter(groups.iter().map(|group| group.id.clone()));
    let index_of = |id: &str| ids.binary_search_by(|known| known.as_str().cmp(id)).ok();
    if groups[0].kind == SHARE {
        let request = queues_request(&Vec::from_iter(ids.iter().map(String::as_str)));
        for told in cluster.broker(broker)?.send(&with_letters(request))?.groups {
            if let (Some(at), Ok(queues)) = (index_of(&told.group_id), queues_of(&told)) {
                groups[at].queues = queues;
                groups[at].letters = letters_of(&told);
            }
        }
        return Ok(());
    }
    let running = groups
        .iter()
        .filter(|group| group.has_members())
        .map(|group| group_id(&group.id))
        .collect();
    let described: Vec<_> = match (running, cluster.broker(broker)?) {
        (none, _) if Vec::is_empty(&none) => Vec::new(),
        (ids, broker) if groups[0].kind == CONSUMER => {
            let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids);
            broker.send(&request)?.groups.into_iter().map(of_modern).collect()
        }
        (ids, broker) => {
            let request = DescribeGroupsRequest::default().with_groups(ids);
            broker.send(&request)?.groups.into_iter().map(of_classic).collect()
        }
    };
    let mut owned = vec![Vec::new(); ids.len()];
    for (at, group) in described.into_iter().filter_map(|group| Some((index_of(&group.id)?, group)))
    {
        owned[at] = group.members.into_iter().flat_map(|member| member.partitions).collect();
    }
    for (id, commits) in commits_of(cluster, broker, &ids, false)? {
        let (Some(at), Ok(commits)) = (index_of(&id), commits) else { continue };
        let with = commits.offsets.into_iter().map(|(key, commit)| (key, Some(commit.offset)));
        groups[at].assigned = owned[at].iter().cloned().collect();
        groups[at].places = owned[at].drain(..).map(|key| (key, None)).chain(with).collect();
    }
    Ok(())
}
