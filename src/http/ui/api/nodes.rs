//! The nodes of the cluster, with their traffic and their latencies.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kafka_protocol::messages::DescribeLogDirsRequest;
use serde_json::{Map, Value, json};

use super::{Form, Result, Visitor, moves};
use hutong_client::cluster::Cluster;
use hutong_client::connection::Endpoint;
use hutong_node::disk::budget::DiskUser;
use hutong_node::metrics::node_stats::{BalancerMove, ByNode, NodeStats, STAGES};
use hutong_protocol::kafka::replica_fields::real_rack;
use hutong_protocol::model::ids::BROKERS_PER_NODE;
use hutong_protocol::security::acl::Operation;

/// How long the web UI waits for a leader to tell how far its moves are.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);

/// Lists all nodes of the cluster. Their disks and the moves are included if the query has
/// `disks`.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let node_stats = visitor.node_stats()?;
    let wants_disks = !form.text("disks").is_empty();
    if wants_disks {
        // The metadata is requested so that the client knows the address of each broker.
        visitor.cluster.metadata(Some(&[]))?;
    }
    let mut nodes: BTreeMap<i32, Vec<_>> = BTreeMap::new();
    for broker in &visitor.described.brokers {
        nodes.entry(*broker.broker_id / BROKERS_PER_NODE).or_default().push(broker);
    }
    let mut rows = Vec::new();
    for (node, shards) in nodes {
        let first = shards[0];
        let told = node_stats.get(&node.unsigned_abs());
        let stats = told.and_then(|told| told.as_ref().ok());
        let disk = if wants_disks && stats.is_some() {
            disk(&mut visitor.cluster, *first.broker_id)
        } else {
            None
        };
        let address = Endpoint { host: first.host.to_string(), port: first.port as u16 };
        rows.push(json!({
            "node": node,
            "address": address.to_string(),
            "rack": real_rack(first.rack.as_deref()),
            "up": !first.is_fenced,
            "shards": (!first.is_fenced).then_some(shards.len()),
            "disk": disk,
            "pulse": stats.map(|stats| numbers(stats, visitor.seconds(stats.at))),
            "problem": told.and_then(|told| told.as_ref().err()),
        }));
    }
    // A broker may know no address of a node that has been down since its own start.
    let around = visitor.facts.surroundings()?;
    for node in around.down {
        if rows.iter().all(|row| row["node"] != node.0) {
            rows.push(json!({ "node": node.0, "address": "", "up": false }));
        }
    }
    for row in &mut rows {
        for (role, nodes) in [("drained", &around.drained), ("leaving", &around.leaving)] {
            let has_role = nodes.iter().any(|node| row["node"] == node.0);
            row[role] = has_role.into();
        }
    }
    // The web UI must show the nodes also if the moves can't be told.
    let moving = (wants_disks && visitor.may_describe_cluster())
        .then(|| moves::rows(visitor, |_| true, PROGRESS_TIMEOUT).ok());
    let own = node_stats.get(&visitor.facts.node).and_then(|own| own.as_ref().ok());
    Ok(json!({
        "cluster": visitor.described.cluster_id.as_str(),
        "mayDescribe": visitor.may_describe_cluster(),
        "rows": rows,
        "ownDisk": (wants_disks && visitor.may_describe_cluster()).then(|| own_disk(visitor)),
        "ownCache": own.filter(|_| wants_disks).map(|own| own_cache(visitor, own)),
        "balancerMoves": wants_disks.then(|| balancer_moves(&node_stats)),
        "moves": moving.flatten(),
    }))
}

/// Lists the balancer's moves, the newest first. Each node remembers those that it has decided.
fn balancer_moves(node_stats: &ByNode) -> Value {
    let told = node_stats.values().flatten().flat_map(|told| &told.stats.balancer_moves);
    let mut moves = Vec::from_iter(told);
    moves.sort_by_key(|moved| Reverse(moved.at));
    let row = |moved: &BalancerMove| {
        let BalancerMove { at, what, way, why, .. } = moved;
        json!({ "at": at.0, "what": what, "way": way, "why": why })
    };
    moves.into_iter().map(row).collect()
}

/// Reports the traffic of each kind of work on this node's disk, and how many seconds the disk has
/// spent at each of its limits.
fn own_disk(visitor: &Visitor<'_>) -> Value {
    let disk = &visitor.facts.disk;
    let rows = DiskUser::ALL.map(|(user, name)| {
        let traffic = disk.traffic(user);
        json!({ "user": name, "bytes": traffic.bytes, "operations": traffic.operations })
    });
    let limited = BTreeMap::from(disk.limited().map(|(limit, time)| (limit, time.as_secs_f64())));
    let at = visitor.seconds(Instant::now());
    json!({ "node": visitor.facts.node, "at": at, "rows": rows, "limited": limited })
}

/// Reports the size of this node's journal cache, the shortest time that it covers on any shard,
/// and who has read from the disk. The readers name topics, so they need the right of the metrics.
fn own_cache(visitor: &Visitor<'_>, NodeStats { caches, at, .. }: &NodeStats) -> Value {
    let mut readers = BTreeMap::<(&str, &str), u64>::new();
    for reader in caches.iter().flat_map(|cache| &cache.disk_readers) {
        *readers.entry((&reader.client_id, &reader.topic)).or_default() += reader.bytes;
    }
    let rows = readers.into_iter().map(
        |((client, topic), bytes)| json!({ "client": client, "topic": topic, "bytes": bytes }),
    );
    json!({
        "node": visitor.facts.node,
        "at": visitor.seconds(*at),
        "bytes": caches.iter().map(|cache| cache.bytes).sum::<usize>(),
        "seconds": caches.iter().map(|cache| cache.covers.as_secs()).min(),
        "readers": visitor.may(Operation::Alter).then(|| Value::from_iter(rows)),
    })
}

fn disk(cluster: &mut Cluster, broker: i32) -> Option<Value> {
    let request = DescribeLogDirsRequest::default().with_topics(Some(Vec::new()));
    let disk = cluster.broker(broker).ok()?.send(&request).ok()?.results.pop()?;
    (disk.total_bytes > 0).then(|| json!({ "bytes": disk.total_bytes, "free": disk.usable_bytes }))
}

fn numbers(NodeStats { release, stats, .. }: &NodeStats, at: f64) -> Value {
    let stages = STAGES.into_iter().zip(&stats.stages);
    let stages: Map<_, _> = stages.map(|(name, counts)| (name.into(), json!(counts[..]))).collect();
    json!({
        "at": at,
        "release": release,
        "connections": stats.connections,
        "produced": stats.produced_bytes,
        "fetched": stats.fetched_bytes,
        "groups": stats.groups,
        "led": stats.groups_led,
        "full": stats.groups_full > 0,
        "stages": stages,
    })
}
