//! Finds a group's coordinator and sends it requests.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};

use super::super::client::check;
use super::super::cluster::Cluster;
use super::super::output::printable;

/// The first version of FindCoordinator that names many groups. For OffsetFetch that is version 8.
const MANY_KEYS_FROM: i16 = 4;
const MANY_GROUPS_FROM: i16 = 8;

/// Kafka's error codes of a broker that isn't ready yet, or isn't the coordinator (any more).
pub const LOADING: i16 = 14;
const NOT_AVAILABLE: i16 = 15;
const NOT_COORDINATOR: i16 = 16;

/// How often such a broker is asked, and the first pause in between.
const TRIES: u32 = 6;
const PAUSE: Duration = Duration::from_millis(150);

/// The committed offsets of a group, by partition.
pub type Committed = BTreeMap<(TopicName, i32), i64>;

/// A group's id in the type that the protocol uses.
pub fn group_id(id: &str) -> GroupId {
    GroupId(StrBytes::from_string(id.to_owned()))
}

/// Calls `ask` again, after longer and longer pauses, as long as `is_early` holds for the answer.
/// Returns the last answer.
pub fn patiently<T>(
    mut ask: impl FnMut() -> anyhow::Result<T>,
    is_early: impl Fn(&T) -> bool,
) -> anyhow::Result<T> {
    for tried in 1..TRIES {
        let answer = ask()?;
        if !is_early(&answer) {
            return Ok(answer);
        }
        std::thread::sleep(PAUSE * tried);
    }
    ask()
}

/// Finds the broker that coordinates a group.
pub fn coordinator(cluster: &mut Cluster, id: &str) -> anyhow::Result<i32> {
    // This gets the brokers' addresses.
    cluster.metadata(Some(&[]))?;
    let is_early = |(_, code): &(i32, i16)| matches!(*code, LOADING | NOT_AVAILABLE);
    let (broker, code) = patiently(|| find(cluster, id), is_early)?;
    check(code, None)
        .with_context(|| format!("can't find the coordinator of group {}", printable(id)))?;
    Ok(broker)
}

fn find(cluster: &mut Cluster, id: &str) -> anyhow::Result<(i32, i16)> {
    let key = StrBytes::from_string(id.to_owned());
    let connection = cluster.any();
    if connection.version::<FindCoordinatorRequest>()? < MANY_KEYS_FROM {
        let answer = connection.send(&FindCoordinatorRequest::default().with_key(key))?;
        return Ok((*answer.node_id, answer.error_code));
    }
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![key]);
    let answer = connection.send(&request)?;
    let found = answer.coordinators.first().context("the answer names no coordinator")?;
    Ok((*found.node_id, found.error_code))
}

/// Sends a request to a group's coordinator, and sends it again while the coordinator moves.
/// `codes` takes the error codes out of the response.
pub fn ask<R: Request>(
    cluster: &mut Cluster,
    id: &str,
    request: &R,
    codes: impl Fn(&R::Response) -> Vec<i16>,
) -> anyhow::Result<R::Response> {
    let moves = |code: &i16| matches!(*code, LOADING | NOT_AVAILABLE | NOT_COORDINATOR);
    let ask = || {
        let broker = coordinator(cluster, id)?;
        Ok(cluster.broker(broker)?.send(request)?)
    };
    patiently(ask, |answer| codes(answer).iter().any(moves))
}

/// All committed offsets of a group.
pub fn committed(cluster: &mut Cluster, id: &str) -> anyhow::Result<Committed> {
    let broker = coordinator(cluster, id)?;
    let version = cluster.broker(broker)?.version::<OffsetFetchRequest>()?;
    let request = if version >= MANY_GROUPS_FROM {
        let group =
            OffsetFetchRequestGroup::default().with_group_id(group_id(id)).with_topics(None);
        OffsetFetchRequest::default().with_groups(vec![group]).with_topics(Some(Vec::new()))
    } else {
        OffsetFetchRequest::default().with_group_id(group_id(id)).with_topics(None)
    };
    let answer = ask(cluster, id, &request, |answer| vec![code_of(answer)])?;
    check(code_of(&answer), None)
        .with_context(|| format!("can't read the offsets of group {}", printable(id)))?;
    let mut offsets = Committed::new();
    for topic in answer.topics {
        for partition in topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            offsets.insert(key, partition.committed_offset);
        }
    }
    for topic in answer.groups.into_iter().flat_map(|group| group.topics) {
        for partition in topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            offsets.insert(key, partition.committed_offset);
        }
    }
    offsets.retain(|_, offset| *offset >= 0);
    Ok(offsets)
}

fn code_of(answer: &OffsetFetchResponse) -> i16 {
    answer.groups.first().map_or(answer.error_code, |group| group.error_code)
}
