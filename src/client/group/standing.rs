//! How far groups have come. Each coordinator is asked about many groups at once, so that a list of
//! ten thousand takes few requests.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, DescribeGroupsRequest};

use super::consumer_group::{CONSUMER, of_classic, of_modern};
use super::coordinator::{commits_of, group_id};
use crate::cluster::{Cluster, Key};
use crate::queue::describe::{Queues, SHARE, queues_of, queues_request, sum};
use crate::topic::offsets::{Ends, Offsets};

/// So many groups keep a broker busy for less than a millisecond.
pub(crate) const GROUPS_PER_REQUEST: usize = 200;

/// A group, and its place in each partition that it reads.
#[derive(Debug, Default)]
pub struct Standing {
    pub id: String,
    pub coordinator: i32,
    pub state: String,
    /// The protocol that it uses: classic, consumer or share.
    pub kind: String,
    pub protocol_type: String,
    /// The committed offsets. A partition without one is here if a member has it.
    pub places: BTreeMap<Key, Option<i64>>,
    /// The partitions that its members have.
    pub assigned: BTreeSet<Key>,
    /// What a share group has instead.
    pub queues: Queues,
}

/// The first offset of a partition that a group may have yet to read.
pub fn first_unread(ends: Ends, committed: Option<i64>) -> i64 {
    committed.unwrap_or(0).max(ends.earliest).min(ends.records_end)
}

/// The lag in a partition, as the metrics count it. It needs a commit: without one, only the
/// consumer knows whether it has begun at the first record or at the end.
pub fn lag(ends: Ends, committed: i64) -> i64 {
    ends.records_end - first_unread(ends, Some(committed))
}

/// Whether any consumer of a group in this state runs.
pub(crate) fn has_members(state: &str) -> bool {
    !["Empty", "Dead"].contains(&state)
}

impl Standing {
    /// Whether any consumer of it runs.
    pub fn has_members(&self) -> bool {
        has_members(&self.state)
    }

    /// The topics that it reads.
    pub fn topics(&self) -> BTreeSet<&str> {
        self.places.keys().chain(self.queues.keys()).map(|(topic, _)| topic.as_str()).collect()
    }

    /// The offsets that count as lag, in the partitions that have any.
    pub fn unread<'a>(&'a self, ends: &'a Offsets) -> impl Iterator<Item = (&'a Key, i64, i64)> {
        self.places.iter().filter_map(|(key, committed)| {
            let ends = *ends.get(key)?.as_ref().ok()?;
            let first = first_unread(ends, Some((*committed)?));
            (first < ends.records_end).then_some((key, first, ends.records_end))
        })
    }

    /// How many records of one topic or of all it has yet to read. `None` without a commit, or
    /// if an end is unknown: part of a sum would look like progress.
    pub fn lag(&self, ends: &Offsets, topic: Option<&str>) -> Option<i64> {
        let counts = |key: &Key| topic.is_none_or(|topic| key.0.as_str() == topic);
        let queues = self.queues.iter().filter(|(key, _)| counts(key)).map(|(_, queue)| queue);
        let commits = self.places.iter().filter_map(|(key, it)| Some((key, (*it)?)));
        let mut lags = commits
            .filter(|(key, _)| counts(key))
            .map(|(key, committed)| Some(lag(*ends.get(key)?.as_ref().ok()?, committed)));
        match lags.next() {
            Some(first) => lags.try_fold(first?, |sum, lag| Some(sum.saturating_add(lag?))),
            None => sum(queues).map(|state| state.lag),
        }
    }
}

/// Asks about these groups, each with its coordinator, while `goes_on` is true for the number of
/// partitions so far. Returns all by their ids. A group that isn't told of has no partitions.
pub fn standings(
    cluster: &mut Cluster,
    listed: Vec<(i32, ListedGroup)>,
    mut goes_on: impl FnMut(usize) -> bool,
) -> Vec<Standing> {
    let once =
        BTreeMap::from_iter(listed.into_iter().map(|(at, it)| (it.group_id.clone(), (at, it))));
    let mut all = Vec::from_iter(once.into_values().map(|(coordinator, it)| Standing {
        id: it.group_id.to_string(),
        coordinator,
        state: it.group_state.to_string(),
        kind: it.group_type.to_string(),
        protocol_type: it.protocol_type.to_string(),
        ..Standing::default()
    }));
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for group in &mut all {
        alike.entry((group.coordinator, group.kind.clone())).or_default().push(group);
    }
    let (mut partitions, mut failed) = (0, None);
    for some in alike.values_mut().flat_map(|groups| groups.chunks_mut(GROUPS_PER_REQUEST)) {
        // A broker that has failed isn't waited for again.
        let broker = some[0].coordinator;
        if failed != Some(broker) && goes_on(partitions) && ask(cluster, broker, some).is_err() {
            failed = Some(broker);
        }
        partitions += some.iter().map(|it| it.places.len() + it.queues.len()).sum::<usize>();
    }
    all
}

/// Asks a broker about groups of one kind, which are in the order of their ids.
fn ask(cluster: &mut Cluster, broker: i32, groups: &mut [&mut Standing]) -> Result<()> {
    let ids = Vec::from_iter(groups.iter().map(|it| it.id.clone()));
    let place = |id: &str| ids.binary_search_by(|it| it.as_str().cmp(id)).ok();
    if groups[0].kind == SHARE {
        let request = queues_request(&Vec::from_iter(ids.iter().map(String::as_str)));
        for told in cluster.broker(broker)?.send(&request)?.groups {
            let found = place(&told.group_id).zip(queues_of(&told).ok());
            found.into_iter().for_each(|(at, queues)| groups[at].queues = queues);
        }
        return Ok(());
    }
    let running = groups.iter().filter(|it| it.has_members()).map(|it| group_id(&it.id)).collect();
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
    for (at, group) in described.into_iter().filter_map(|it| Some((place(&it.id)?, it))) {
        owned[at] = group.members.into_iter().flat_map(|member| member.partitions).collect();
    }
    for (id, commits) in commits_of(cluster, broker, &ids, false)? {
        let (Some(at), Ok(commits)) = (place(&id), commits) else { continue };
        let with = commits.offsets.into_iter().map(|(key, it)| (key, Some(it.offset)));
        groups[at].assigned = owned[at].iter().cloned().collect();
        groups[at].places = owned[at].drain(..).map(|key| (key, None)).chain(with).collect();
    }
    Ok(())
}
