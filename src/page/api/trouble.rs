//! What is wrong with the cluster, and which consumers may be standing still.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::TopicData;
use kafka_protocol::messages::describe_quorum_response::PartitionData;
use serde_json::{Value, json};

use super::groups::Survey;
use super::{Form, Result, Visitor};
use crate::page::limits::PAGE_LAGGING_MAX;
use hutong_client::cluster::topic;
use hutong_client::group::standing::Standing;
use hutong_client::topic::offsets::held_back;
use hutong_client::transaction::partitions::holders;
use hutong_protocol::kafka::snapshot_progress::SnapshotProgress;
use hutong_protocol::model::ids::BROKERS_PER_NODE;

/// For DescribeQuorum, the partitions of this topic are the Raft groups.
const GROUPS_TOPIC: &str = "__cluster_metadata";

/// The nodes that are down or full, the journals without a leader, and the replicas that are being
/// filled. All but the first need the right DESCRIBE on the cluster.
pub fn of_nodes(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let brokers = visitor.described.brokers.iter();
    let nodes =
        BTreeMap::from_iter(brokers.map(|it| (*it.broker_id / BROKERS_PER_NODE, it.is_fenced)));
    let down = Vec::from_iter(nodes.iter().filter(|(_, is_down)| **is_down).map(|(node, _)| node));
    let pulses = visitor.pulses().unwrap_or_default();
    let full = pulses.iter().filter(|(_, it)| it.as_ref().is_ok_and(|it| it.pulse.groups_full > 0));
    let groups = if visitor.may_describe_cluster() && nodes.len() > 1 {
        groups(visitor)?
    } else {
        [].into()
    };
    let mut filling = BTreeMap::<i32, [u64; 2]>::new();
    for led in groups.values().flatten() {
        let snapshots = led.current_voters.iter().filter(|it| SnapshotProgress::of(it).is_some());
        for replica in snapshots.chain(&led.observers) {
            let [bytes, all] = filling.entry(*replica.replica_id / BROKERS_PER_NODE).or_default();
            let progress =
                SnapshotProgress::of(replica).map_or((0, 0), |it| (it.bytes, it.bytes_max));
            (*bytes, *all) = (bytes.saturating_add(progress.0), all.saturating_add(progress.1));
        }
    }
    Ok(json!({
        "nodes": nodes.len(),
        "down": down,
        "full": full.map(|(node, _)| *node).collect::<Value>(),
        "journals": groups.len(),
        "leaderless": groups.values().filter(|led| led.is_none()).count(),
        "filling": filling,
        "racks": pulses.values().flatten().find_map(|it| it.rack_warning.as_ref()),
    }))
}

/// Each Raft group, as its leader describes it. The first broker says who the others are.
fn groups(visitor: &mut Visitor<'_>) -> Result<BTreeMap<i32, Option<PartitionData>>> {
    visitor.cluster.metadata(Some(&[]))?;
    let all = vec![TopicData::default().with_topic_name(topic(GROUPS_TOPIC))];
    let (request, up) = (DescribeQuorumRequest::default().with_topics(all), visitor.brokers_up());
    let mut answers = vec![visitor.cluster.any().send(&request)?];
    let elsewhere =
        answers[0].topics.iter().flat_map(|it| &it.partitions).filter(|it| it.error_code != 0);
    for leader in BTreeSet::from_iter(elsewhere.map(|it| *it.leader_id)).intersection(&up) {
        answers.extend(visitor.cluster.broker(*leader).ok().and_then(|it| it.send(&request).ok()));
    }
    let mut groups = BTreeMap::new();
    for told in answers.into_iter().flat_map(|it| it.topics).flat_map(|it| it.partitions) {
        let group: &mut Option<_> = groups.entry(told.partition_index).or_default();
        *group = group.take().or(Some(told).filter(|told| told.error_code == 0));
    }
    Ok(groups)
}

/// The consumer groups that run and have records to read. `at` changes whenever a group commits
/// more, so the browser sees which of them stand still. Those that have read up to an open
/// transaction have `held`, with its id if that is known.
pub fn lagging(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let Survey { groups, topics, ends, .. } =
        Survey::ask(visitor, |it| it.group_state.as_str() != "Empty")?;
    let is_behind = |group: &&Standing| group.unread(&ends).next().is_some();
    let behind = Vec::from_iter(groups.iter().filter(is_behind).take(PAGE_LAGGING_MAX));
    let open =
        if behind.is_empty() { [].into() } else { held_back(&mut visitor.cluster, &topics, &ends) };
    let held = |group: &Standing| {
        let mut unread = group.unread(&ends);
        unread.find(|(key, first, _)| open.get(key) == Some(first)).map(|(key, ..)| key.clone())
    };
    let places = BTreeSet::from_iter(behind.iter().filter_map(|group| held(group)));
    let holders = holders(&mut visitor.cluster, places.iter());
    let rows = behind.into_iter().map(|group| {
        let committed = group.places.values().flatten().fold(0i64, |sum, it| sum.wrapping_add(*it));
        json!({
            "name": group.id,
            "lag": group.lag(&ends, None),
            "at": committed.to_string(),
            "held": held(group).map(|key| holders.get(&key).map_or("", String::as_str)),
        })
    });
    Ok(rows.collect())
}
