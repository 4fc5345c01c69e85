//! Shows the state of a cluster, as text for people and as JSON for scripts.

use std::time::Duration;

use serde_json::{Value, json};

use super::bucket;
use super::found::{ClusterState, NodeStatus, list};
use crate::output::{human_age, human_bytes, plural, table};
use hutong_client::quorum::{Group, Led, QuorumReplica};
use hutong_core::metadata::layout::NodeState;
use hutong_node::backup::restore::HOLD_LONGER;
use hutong_protocol::kafka::replica_lag::{NodeLag, ReplicaLag};
use hutong_protocol::model::text::printable;

/// Lists nodes and groups. The last line says that the cluster is healthy. If it isn't, the caller
/// shows that as an error.
pub fn text(found: &ClusterState) -> String {
    let mut text = format!(
        "cluster {}: {}, {}{}\n\n",
        found.cluster_id,
        plural(found.nodes.len(), "node"),
        plural(found.groups.len(), "Raft group"),
        found.level.map_or(String::new(), |level| format!(", level {level}"))
    );
    let has_racks = found.nodes.iter().any(|node| node.rack.is_some());
    let nodes = found.nodes.iter().map(|node| {
        let led: Vec<i32> = found.led_by(node.id).collect();
        let led = if led.is_empty() { "-".to_string() } else { list(&led) };
        let shards = node.shards.map_or("?".to_string(), |shards| shards.to_string());
        let cells = [
            node.id.to_string(),
            node.address.to_string(),
            shards,
            state(node),
            led,
            release(node),
        ];
        let rack = has_racks.then(|| node.rack.clone().unwrap_or("-".into()));
        Vec::from_iter(cells.into_iter().chain(rack))
    });
    let titles = ["NODE", "ADDRESS", "SHARDS", "STATE", "LEADS GROUPS", "RELEASE", "RACK"];
    text += &table(0, &titles[..titles.len() - usize::from(!has_racks)], nodes);
    text.push('\n');
    let groups = found.groups.iter().map(group_row);
    text += &table(0, &["RAFT GROUP", "LEADER", "EPOCH", "COMMITTED", "REPLICAS"], groups);
    let behind = found.nodes.iter().filter_map(|node| node_behind(found, node.id));
    let sentences = behind.chain(bucket::text(found)).chain(found.advice.iter().cloned());
    for sentence in sentences.chain(of_restore(found)).chain(found.next_level()) {
        text.push_str(&format!("\n{sentence}\n"));
    }
    if let Ok(verdict) = found.verdict() {
        text.push_str(&format!("\n{verdict}\n"));
    }
    text
}

/// How long every node still spares restored records. `None` if no node does.
fn spared(found: &ClusterState) -> Option<Duration> {
    let left = found.nodes.iter().map(|node| node.health.spared_ms).filter(|ms| *ms > 0);
    left.min().map(Duration::from_millis)
}

fn of_restore(found: &ClusterState) -> Option<String> {
    let left = human_age(spared(found)?);
    Some(format!("retention by age spares the restored records for another {left}: {HOLD_LONGER}"))
}

fn release(node: &NodeStatus) -> String {
    node.program.as_ref().map_or("?".to_string(), |program| printable(&program.name))
}

fn state(node: &NodeStatus) -> String {
    let purpose = match node.state {
        NodeState::Member => "",
        NodeState::Draining => "drained, ",
        NodeState::Leaving => "being removed, ",
    };
    let room = if node.disk_full { ", disk full" } else { "" };
    match &node.problem {
        None => format!("{purpose}up{room}"),
        Some(why) => format!("{purpose}not reachable: {}", printable(why)),
    }
}

fn group_row(group: &Group) -> Vec<String> {
    let number = group.group.to_string();
    let Some(led) = &group.led else {
        return vec![number, "none".into(), "-".into(), "-".into(), "-".into()];
    };
    let replicas = led
        .replicas
        .iter()
        .map(|replica| format!("node {} {}", replica.node, how_far(led, replica)));
    let replicas: Vec<String> = replicas.collect();
    let committed = led.committed.to_string();
    vec![number, led.leader.to_string(), led.epoch.to_string(), committed, replicas.join(", ")]
}

/// The state of a replica, which is shown after its name.
fn how_far(led: &Led, replica: &QuorumReplica) -> String {
    if replica.broker == led.leader {
        return "leads".to_string();
    }
    let lag = match (replica.snapshot, led.lag(replica)) {
        (Some(snapshot), _) => {
            let has = human_bytes(snapshot.bytes);
            let needs = human_bytes(snapshot.bytes_max);
            format!("gets a snapshot ({has} of at most {needs})")
        }
        (None, Some(0)) => "has all".to_string(),
        (None, Some(lag)) => format!("lacks {lag}"),
        (None, None) => "lacks ?".to_string(),
    };
    let silent = if replica.heard { "" } else { " (silent)" };
    let learner = if replica.votes { "" } else { " (learner)" };
    let bytes = replica.behind.filter(|behind| behind.bytes > 0 && led.lag(replica) != Some(0));
    let bytes = bytes.map(|behind| format!(" ({})", how_far_behind(NodeLag::from_iter([behind]))));
    format!("{lag}{silent}{learner}{}", bytes.unwrap_or_default())
}

/// A sentence on a node that is catching up, or is silent and lacks entries. Under load, the
/// replicas of any other node lack a little, too.
fn node_behind(found: &ClusterState, node: i32) -> Option<String> {
    let lag = found.lag_of(node).filter(|lag| lag.bytes > 0)?;
    (lag.is_catching_up || found.replicas_on(node).any(|replica| !replica.heard))
        .then(|| format!("node {node} is {}", how_far_behind(lag)))
}

/// A phrase such as `24 MiB behind: 5 s left`.
fn how_far_behind(lag: NodeLag) -> String {
    let outlook = match lag.time_left {
        Some(left) => format!(": {} left", human_age(left)),
        None if lag.loses_ground => ": it loses ground".to_string(),
        None if lag.is_catching_up => ": it doesn't gain".to_string(),
        None => String::new(),
    };
    format!("{} behind{outlook}", human_bytes(lag.bytes))
}

/// The state of a cluster as JSON.
pub fn json(found: &ClusterState) -> Value {
    let verdict = found.verdict();
    let nodes = found.nodes.iter().map(|node| {
        let lag = found.lag_of(node.id);
        json!({
            "node": node.id,
            "address": node.address.to_string(),
            "rack": node.rack,
            "shards": node.shards,
            "up": node.problem.is_none(),
            "problem": node.problem,
            "drained": node.state == NodeState::Draining,
            "disk_full": node.disk_full,
            "troubles": node.health_problems(),
            "release": node.program.as_ref().map(|program| printable(&program.name)),
            "level_known": node.program.as_ref().map(|program| program.level.0),
            "being_removed": node.state == NodeState::Leaving,
            "leads": found.led_by(node.id).collect::<Vec<_>>(),
            "lag_bytes": lag.map(|lag| lag.bytes),
            "seconds_left": lag.and_then(|lag| lag.time_left).map(|left| left.as_secs()),
            "loses_ground": lag.is_some_and(|lag| lag.loses_ground),
        })
    });
    json!({
        "cluster_id": found.cluster_id,
        "level": found.level.map(|level| level.0),
        "healthy": found.is_healthy(),
        "verdict": verdict.unwrap_or_else(|sentence| sentence),
        "advice": found.advice,
        "restored_spared_seconds": spared(found).map(|left| left.as_secs()),
        "bucket": bucket::json(found),
        "nodes": nodes.collect::<Vec<_>>(),
        "groups": found.groups.iter().map(group_json).collect::<Vec<_>>(),
    })
}

fn group_json(group: &Group) -> Value {
    let replica = |led: &Led, replica: &QuorumReplica| {
        let time_left = replica.behind.and_then(ReplicaLag::time_left);
        json!({
            "node": replica.node,
            "broker": replica.broker,
            "leads": replica.broker == led.leader,
            "votes": replica.votes,
            "end": replica.end,
            "lag": led.lag(replica),
            "lag_bytes": replica.behind.map(|lag| lag.bytes),
            "seconds_left": time_left.map(|left| left.as_secs()),
            "loses_ground": replica.behind.is_some_and(ReplicaLag::loses_ground),
            "heard": replica.heard,
            "snapshot": replica.snapshot.map(|snapshot| {
                json!({ "bytes": snapshot.bytes, "bytes_max": snapshot.bytes_max })
            }),
        })
    };
    let replicas =
        |led: &Led| Vec::from_iter(led.replicas.iter().map(|member| replica(led, member)));
    let led = group.led.as_ref();
    json!({
        "group": group.group,
        "leader": led.map(|led| led.leader),
        "leader_node": led.map(|led| led.node),
        "epoch": led.map(|led| led.epoch),
        "committed": led.map(|led| led.committed),
        "last": led.map(|led| led.last),
        "majority": led.is_some_and(Led::has_majority),
        "replicas": led.map(replicas).unwrap_or_default(),
    })
}
