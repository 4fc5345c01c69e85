//! The problems of the cluster's nodes, for the web UI's warnings.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Form, Result, Visitor};
use hutong_client::connection::Connection;
use hutong_client::quorum::{self, Group, Quorums, node_of};
use hutong_client::topic::moves::{MovedPartition, PartitionPlace, places_at};
use hutong_node::metrics::node_stats::ShardStats;

/// How many of the topics that take no records are named.
const TOPICS_NAMED: usize = 5;

/// The state of the Raft groups.
#[derive(Default)]
struct Journals {
    groups: Vec<Group>,
    leaderless: BTreeSet<i32>,
    /// The places of the partitions that the visitor may see. They are only requested if a group
    /// has no leader.
    places: Option<BTreeMap<MovedPartition, PartitionPlace>>,
}

/// Reports the nodes that are down, have a full disk or have problems with tiered storage, the
/// limits that are near, the journals without a leader and their topics, and the replicas that are
/// being filled or are catching up. All but the nodes that are down need the right DESCRIBE on the
/// cluster.
pub fn of_nodes(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let around = visitor.facts.surroundings()?;
    let down = Vec::from_iter(around.down.iter().map(|node| node.0 as i32));
    let nodes = 1 + around.others.len() + down.len();
    let node_stats = visitor.node_stats().unwrap_or_default();
    let with = |count: fn(&ShardStats) -> u64| {
        let found = node_stats
            .iter()
            .filter(|(_, told)| told.as_ref().is_ok_and(|node| count(&node.stats) > 0));
        found.map(|(node, _)| *node).collect::<Value>()
    };
    let told = node_stats.values().flatten();
    let near_limits = BTreeSet::from_iter(told.flat_map(|node| &node.stats.near_limits));
    // An error of DescribeQuorum is ignored, so that the answer still shows which nodes are down.
    let Journals { groups, leaderless, places } = if visitor.may_describe_cluster() && nodes > 1 {
        journals(visitor, &down).unwrap_or_default()
    } else {
        Journals::default()
    };
    Ok(json!({
        "node": visitor.facts.node,
        "nodes": nodes,
        "down": down,
        "full": with(|stats| stats.groups_full),
        "bucket": with(|stats| stats.bucket_problems),
        "limits": near_limits,
        "journals": groups.len(),
        "leaderless": leaderless.len(),
        "stopped": places.map(|places| stopped(&places, &leaderless)),
        "filling": installing(&groups),
        "behind": behind(&groups),
        "racks": node_stats.values().flatten().find_map(|node| node.rack_warning.as_ref()),
    }))
}

/// The first topics with partitions in these groups, each with the number of those partitions.
fn stopped(places: &BTreeMap<MovedPartition, PartitionPlace>, groups: &BTreeSet<i32>) -> Value {
    let mut topics = BTreeMap::<&str, usize>::new();
    for ((topic, _), place) in places {
        if groups.contains(&(place.group.0 as i32)) {
            *topics.entry(topic).or_default() += 1;
        }
    }
    let named = Vec::from_iter(topics.iter().take(TOPICS_NAMED));
    json!({ "topics": named, "more": topics.len() - named.len() })
}

/// For each node with replicas that are being filled: the bytes of snapshots that it has, and the
/// bytes that it needs at most.
fn installing(groups: &[Group]) -> BTreeMap<i32, [u64; 2]> {
    let replicas = || quorum::replicas(groups).filter(|replica| replica.is_installing());
    let nodes = BTreeSet::from_iter(replicas().map(|replica| replica.node));
    let row = |node| {
        let progress = quorum::snapshots_of(replicas().filter(|replica| replica.node == node));
        (node, [progress.bytes, progress.bytes_max])
    };
    nodes.into_iter().map(row).collect()
}

/// Each node that is catching up, with the lag of all its replicas together.
fn behind(groups: &[Group]) -> Vec<Value> {
    let nodes = BTreeSet::from_iter(quorum::replicas(groups).map(|replica| replica.node));
    let row = |node| {
        let lag = quorum::lag_of(groups, node).filter(|lag| lag.is_catching_up)?;
        let seconds = lag.time_left.map(|left| left.as_secs());
        let loses = lag.loses_ground;
        Some(json!({ "node": node, "bytes": lag.bytes, "seconds": seconds, "loses": loses }))
    };
    nodes.into_iter().filter_map(row).collect()
}

/// Describes each Raft group by asking its leader, and finds the groups without one. A leader
/// whose node is up still counts as one if it doesn't answer.
fn journals(visitor: &mut Visitor<'_>, down: &[i32]) -> Result<Journals> {
    let ask = |broker: &mut Connection| anyhow::Ok(broker.send(&quorum::request())?);
    let mut known = Quorums::default();
    known.learn(ask(visitor.cluster.any())?);
    let is_up = |broker: &i32| !down.contains(&node_of(*broker));
    let is_missing = |leader: Option<i32>| !leader.as_ref().is_some_and(is_up);
    let has_gaps = known.unanswered().any(is_missing);
    let places = has_gaps.then(|| places_at(visitor.cluster.any(), &[]).ok()).flatten();
    // The metadata gives the brokers' addresses. It is requested last, because a broker without a
    // majority closes the connection after a Metadata request.
    visitor.cluster.metadata(Some(&[]))?;
    for leader in known.leaders_to_ask().into_iter().filter(is_up) {
        if let Ok(answer) = visitor.cluster.broker(leader).and_then(ask) {
            known.learn(answer);
        }
    }
    let groups = known.groups();
    let silent = groups.iter().filter(|group| group.led.is_none()).zip(known.unanswered());
    let leaderless = silent.filter(|(_, leader)| is_missing(*leader));
    let leaderless = leaderless.map(|(group, _)| group.group).collect();
    Ok(Journals { groups, leaderless, places })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_client::quorum::{Led, QuorumReplica};
    use hutong_protocol::kafka::replica_lag::ReplicaLag;

    #[test]
    fn only_nodes_that_are_catching_up_are_listed_as_behind() {
        let replica = |broker, votes, bytes, catch_up_per_second| QuorumReplica {
            node: node_of(broker),
            broker,
            votes,
            end: None,
            heard: true,
            snapshot: None,
            behind: Some(ReplicaLag { bytes, catch_up_per_second }),
        };
        let group = |group, replicas| {
            let led = Led { leader: 1000, node: 1, epoch: 1, committed: 0, last: 0, replicas };
            Group { group, led: Some(led) }
        };
        let groups = [
            group(0, vec![replica(2000, true, 4096, None), replica(3000, true, 900, Some(100))]),
            group(1, vec![replica(3001, false, 100, Some(50))]),
        ];
        assert_eq!(installing(&groups), BTreeMap::from([(3, [0, 0])]));
        let expected = json!({ "node": 3, "bytes": 1000, "seconds": 9, "loses": false });
        assert_eq!(behind(&groups), [expected]);
    }
}
