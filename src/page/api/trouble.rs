//! The problems of the cluster's nodes, for the web UI's warnings.

use std::collections::BTreeMap;

use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::TopicData;
use kafka_protocol::messages::describe_quorum_response::PartitionData;
use serde_json::{Value, json};

use super::{Form, Result, Visitor};
use hutong_client::cluster::topic;
use hutong_client::connection::Connection;
use hutong_node::metrics::pulses::Pulse;
use hutong_protocol::kafka::replica_lag::{NodeLag, ReplicaLag};
use hutong_protocol::kafka::snapshot_progress::SnapshotProgress;
use hutong_protocol::model::ids::BROKERS_PER_NODE;

/// For DescribeQuorum, the partitions of this topic are the Raft groups.
const GROUPS_TOPIC: &str = "__cluster_metadata";

/// Reports the nodes that are down, have a full disk or have problems with tiered storage, the
/// journals without a leader, and the replicas that are being filled or are catching up. All but
/// the nodes that are down need the right DESCRIBE on the cluster.
pub fn of_nodes(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let around = visitor.facts.surroundings()?;
    let down = Vec::from_iter(around.down.iter().map(|node| node.0 as i32));
    let nodes = 1 + around.others.len() + down.len();
    let pulses = visitor.pulses().unwrap_or_default();
    let with = |count: fn(&Pulse) -> u64| {
        let found = pulses
            .iter()
            .filter(|(_, told)| told.as_ref().is_ok_and(|node| count(&node.pulse) > 0));
        found.map(|(node, _)| *node).collect::<Value>()
    };
    // An error of DescribeQuorum is ignored, so that the answer still shows which nodes are down.
    let groups = if visitor.may_describe_cluster() && nodes > 1 {
        groups(visitor, &down).unwrap_or_default()
    } else {
        BTreeMap::new()
    };
    let mut filling = BTreeMap::<i32, [u64; 2]>::new();
    for led in groups.values() {
        let snapshots =
            led.current_voters.iter().filter(|voter| SnapshotProgress::of(voter).is_some());
        for replica in snapshots.chain(&led.observers) {
            let [bytes, all] = filling.entry(*replica.replica_id / BROKERS_PER_NODE).or_default();
            if let Some(progress) = SnapshotProgress::of(replica) {
                *bytes = bytes.saturating_add(progress.bytes);
                *all = all.saturating_add(progress.bytes_max);
            }
        }
    }
    Ok(json!({
        "nodes": nodes,
        "down": down,
        "full": with(|pulse| pulse.groups_full),
        "bucket": with(|pulse| pulse.bucket_problems),
        "journals": groups.len(),
        "leaderless": groups.values().filter(|group| *group.leader_id < 0).count(),
        "filling": filling,
        "behind": behind(&groups),
        "racks": pulses.values().flatten().find_map(|node| node.rack_warning.as_ref()),
    }))
}

/// Each node that is catching up, with the lag of all its replicas together.
fn behind(groups: &BTreeMap<i32, PartitionData>) -> Vec<Value> {
    let mut lags = BTreeMap::<i32, Vec<ReplicaLag>>::new();
    for replica in groups.values().flat_map(|led| led.current_voters.iter().chain(&led.observers)) {
        let node = *replica.replica_id / BROKERS_PER_NODE;
        lags.entry(node).or_default().extend(ReplicaLag::of(replica));
    }
    let nodes = lags.into_iter().map(|(node, lags)| (node, NodeLag::from_iter(lags)));
    let row = |(node, lag): (i32, NodeLag)| {
        let seconds = lag.time_left.map(|left| left.as_secs());
        json!({ "node": node, "bytes": lag.bytes, "seconds": seconds, "loses": lag.loses_ground })
    };
    nodes.filter(|(_, lag)| lag.is_catching_up).map(row).collect()
}

/// Describes each Raft group, by asking its leader where possible. A leader whose node is down is
/// replaced by -1, but one that is up and doesn't answer is kept.
fn groups(visitor: &mut Visitor<'_>, down: &[i32]) -> Result<BTreeMap<i32, PartitionData>> {
    let all = vec![TopicData::default().with_topic_name(topic(GROUPS_TOPIC))];
    let request = DescribeQuorumRequest::default().with_topics(all);
    let ask = |broker: &mut Connection| -> anyhow::Result<BTreeMap<_, _>> {
        let told = broker.send(&request)?.topics.into_iter().flat_map(|topic| topic.partitions);
        Ok(told.map(|group| (group.partition_index, group)).collect())
    };
    let mut groups = ask(visitor.cluster.any())?;
    // The metadata gives the brokers' addresses. It is requested second, because a broker without a
    // majority closes the connection after a Metadata request.
    visitor.cluster.metadata(Some(&[]))?;
    let is_up = |broker: i32| broker >= 0 && !down.contains(&(broker / BROKERS_PER_NODE));
    let mut answers = BTreeMap::new();
    for (number, group) in groups.iter_mut().filter(|(_, group)| group.error_code != 0) {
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

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_quorum_response::ReplicaState;

    use super::*;

    #[test]
    fn only_nodes_that_are_catching_up_are_listed_as_behind() {
        let replica = |broker: i32, bytes, gain_per_second| {
            let mut state = ReplicaState::default().with_replica_id(broker.into());
            ReplicaLag { bytes, gain_per_second }.add_to(&mut state);
            state
        };
        let voters = vec![replica(2000, 4096, None), replica(3000, 900, Some(100))];
        let groups = BTreeMap::from([
            (0, PartitionData::default().with_current_voters(voters)),
            (1, PartitionData::default().with_observers(vec![replica(3001, 100, Some(50))])),
        ]);
        let expected = json!({ "node": 3, "bytes": 1000, "seconds": 9, "loses": false });
        assert_eq!(behind(&groups), [expected]);
    }
}
