//! What is wrong with the cluster's nodes.

use std::collections::BTreeMap;

use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::TopicData;
use kafka_protocol::messages::describe_quorum_response::PartitionData;
use serde_json::{Value, json};

use super::{Form, Result, Visitor};
use hutong_client::cluster::topic;
use hutong_client::connection::Connection;
use hutong_node::metrics::pulses::Pulse;
use hutong_protocol::kafka::snapshot_progress::SnapshotProgress;
use hutong_protocol::model::ids::BROKERS_PER_NODE;

/// For DescribeQuorum, the partitions of this topic are the Raft groups.
const GROUPS_TOPIC: &str = "__cluster_metadata";

/// The nodes that are down, full or in trouble with the bucket, the journals without a leader, and
/// the replicas that are being filled.
/// All but the first need the right DESCRIBE on the cluster.
pub fn of_nodes(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let around = visitor.facts.surroundings()?;
    let down = Vec::from_iter(around.down.iter().map(|node| node.0 as i32));
    let nodes = 1 + around.others.len() + down.len();
    let pulses = visitor.pulses().unwrap_or_default();
    let with = |count: fn(&Pulse) -> u64| {
        let found =
            pulses.iter().filter(|(_, it)| it.as_ref().is_ok_and(|it| count(&it.pulse) > 0));
        found.map(|(node, _)| *node).collect::<Value>()
    };
    // A failure here must not hide that nodes are down.
    let asked = (visitor.may_describe_cluster() && nodes > 1).then(|| groups(visitor, &down));
    let groups = asked.and_then(Result::ok).unwrap_or_default();
    let mut filling = BTreeMap::<i32, [u64; 2]>::new();
    for led in groups.values() {
        let snapshots = led.current_voters.iter().filter(|it| SnapshotProgress::of(it).is_some());
        for replica in snapshots.chain(&led.observers) {
            let [bytes, all] = filling.entry(*replica.replica_id / BROKERS_PER_NODE).or_default();
            let progress =
                SnapshotProgress::of(replica).map_or((0, 0), |it| (it.bytes, it.bytes_max));
            (*bytes, *all) = (bytes.saturating_add(progress.0), all.saturating_add(progress.1));
        }
    }
    Ok(json!({
        "nodes": nodes,
        "down": down,
        "full": with(|it| it.groups_full),
        "bucket": with(|it| it.bucket_problems),
        "journals": groups.len(),
        "leaderless": groups.values().filter(|it| *it.leader_id < 0).count(),
        "filling": filling,
        "racks": pulses.values().flatten().find_map(|it| it.rack_warning.as_ref()),
    }))
}

/// Each Raft group, as its leader describes it. A leader that runs but can't be asked counts.
fn groups(visitor: &mut Visitor<'_>, down: &[i32]) -> Result<BTreeMap<i32, PartitionData>> {
    let all = vec![TopicData::default().with_topic_name(topic(GROUPS_TOPIC))];
    let request = DescribeQuorumRequest::default().with_topics(all);
    let ask = |broker: &mut Connection| -> anyhow::Result<BTreeMap<_, _>> {
        let told = broker.send(&request)?.topics.into_iter().flat_map(|it| it.partitions);
        Ok(told.map(|it| (it.partition_index, it)).collect())
    };
    let mut groups = ask(visitor.cluster.any())?;
    // This gets the addresses. A broker without a majority closes the connection after it.
    visitor.cluster.metadata(Some(&[]))?;
    let is_up = |broker: i32| broker >= 0 && !down.contains(&(broker / BROKERS_PER_NODE));
    let mut answers = BTreeMap::new();
    for (number, group) in groups.iter_mut().filter(|(_, it)| it.error_code != 0) {
        let leader = *group.leader_id;
        let ask = || visitor.cluster.broker(leader).and_then(ask).unwrap_or_default();
        if is_up(leader)
            && let Some(told) = answers.entry(leader).or_insert_with(ask).remove(number)
        {
            *group = told;
        }
        if !is_up(*group.leader_id) {
            group.leader_id.0 = -1;
        }
    }
    Ok(groups)
}
