//! Checks that all requests and operations finish after the faults have stopped.

use std::collections::BTreeMap;

use crate::base::SECOND;
use crate::kafka::Connection;
use crate::machine::{Host, replicas};
use hutong_protocol::model::release::FeatureLevel;

/// How long after the last fault everything must have finished.
pub const CALM: u64 = 40 * SECOND;
/// How long a request may take that waits for others, such as the members of a group.
const REQUEST: u64 = 20 * SECOND;
/// How long a clean stop, a start or an audit may take without faults.
pub const PATIENCE: u64 = 80 * SECOND;
/// How long the work on dense files may take without faults. The scrub rests between two files, and
/// tombstones need several rounds.
pub const DENSE_PATIENCE: u64 = 400 * SECOND;

/// Faults stopped long ago. Checks that no request waits for too long.
///
/// # Errors
/// A request without a response.
pub fn all_answered(connections: &BTreeMap<u64, Connection>, now: u64) -> Result<(), String> {
    for (id, connection) in connections {
        if connection.vandal {
            continue;
        }
        if let Some(asked) = connection.awaiting.front()
            && asked.sent_at + REQUEST < now
        {
            return Err(format!(
                "liveness: connection {id} to {:?} still waits for {asked:?} (paused: {})",
                connection.place, connection.paused
            ));
        }
    }
    Ok(())
}

/// Faults stopped long ago. Checks that the cluster serves its clients.
///
/// # Errors
/// If a node that `belongs` to the cluster doesn't serve clients, or if a group doesn't have
/// exactly one leader.
pub fn serving(hosts: &[Host], belongs: impl Fn(usize) -> bool) -> Result<(), String> {
    let mut nodes = (0..hosts.len()).filter(|node| belongs(*node));
    let all_serve = nodes.all(|node| hosts[node].is_ready());
    let mut led = BTreeMap::<u32, usize>::new();
    for (_, group) in replicas(hosts) {
        *led.entry(group.log.id.0).or_default() += usize::from(group.log.is_serving());
    }
    match led.iter().find(|(_, leaders)| **leaders != 1) {
        None if all_serve => Ok(()),
        None => {
            Err(format!("liveness: a node doesn't serve though nothing is wrong; {}", state(hosts)))
        }
        Some((group, leaders)) => Err(format!(
            "liveness: group {group} has {leaders} leaders though nothing is wrong; {}",
            state(hosts)
        )),
    }
}

/// The state of each group on each node, as text for people.
pub fn state(hosts: &[Host]) -> String {
    let mut lines = Vec::new();
    for running in hosts.iter().flat_map(Host::running) {
        let node = running.shard.config().node;
        let shard = running.shard.config().shard;
        lines.push(format!("node {node} shard {shard} ready {}", running.ready));
        for group in running.shard.groups().iter() {
            let replica = &group.log.replica;
            let committed = replica.committed().0;
            let progress = group.log.progress();
            lines.push(format!(
                "  group {}: leader {:?} term {} leads {} serves {} commit {committed} applied {} \
                 {progress:?}",
                group.log.id,
                replica.leader(),
                replica.term(),
                replica.is_leader(),
                group.log.is_serving(),
                group.log.applied().index
            ));
        }
    }
    lines.join("\n")
}

/// Something began at `since` and hasn't finished.
///
/// # Errors
/// If it has taken too long.
pub fn patience(what: &str, since: u64, now: u64) -> Result<(), String> {
    if now > since + PATIENCE {
        return Err(format!("liveness: {what} takes longer than {} s", PATIENCE / SECOND));
    }
    Ok(())
}

/// Checks that no start or stop takes too long. This is for a single node. In a cluster, both may
/// have to wait for other nodes, so they are only checked after the faults have stopped.
pub fn starts_and_stops(hosts: &[Host], now: u64) -> Result<(), String> {
    for host in hosts {
        let excuse = host.stalled_until.max(host.slow_until).max(host.failing_until);
        // On a full disk, a start can still write if the group already has a segment, unless it
        // must mark its directory for the floor.
        let needs_room = host.disk.lacks_segments() || host.disk.marked() < FeatureLevel::FLOOR;
        let room = if needs_room { host.full_until } else { 0 };
        let stops = host.stopping_since;
        let starts = host.starting_since;
        for (what, since, excuse) in
            [("a stop", stops, excuse.max(host.full_until)), ("a start", starts, excuse.max(room))]
        {
            if let Some(since) = since {
                patience(what, since.max(excuse), now)?;
            }
        }
    }
    Ok(())
}
