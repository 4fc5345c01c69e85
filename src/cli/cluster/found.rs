//! The state of a cluster, and whether it is healthy.

use crate::output::plural;
use crate::progress::part_of;
use hutong_client::connection::Endpoint;
use hutong_client::quorum::{self, Group, Led, QuorumReplica};
use hutong_core::metadata::layout::{Layout, NodeState};
use hutong_protocol::kafka::bucket_fields::BucketHealth;
use hutong_protocol::kafka::node_health::NodeHealth;
use hutong_protocol::kafka::replica_lag::NodeLag;
use hutong_protocol::kafka::snapshot_progress::SnapshotProgress;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::release::{FeatureLevel, Release};

/// How many items of a list are named. The others are only counted.
const NAMED_MAX: usize = 8;

/// The state of a cluster at one moment.
#[derive(Debug, Default)]
pub struct ClusterState {
    pub cluster_id: String,
    /// The cluster's feature level, if any node has reported it.
    pub level: Option<FeatureLevel>,
    /// The cluster's nodes, in ascending order of their ids.
    pub nodes: Vec<NodeStatus>,
    /// The cluster's Raft groups, in ascending order and without gaps.
    pub groups: Vec<Group>,
    /// The planned placement of the groups' replicas on nodes, if any node has reported it.
    pub layout: Option<Layout>,
    /// Sentences on how the cluster could do better. Only `hutong cluster status` fills them in.
    pub advice: Vec<String>,
    /// The state of the bucket as each shard reports it, with the id of the shard's node.
    pub bucket: Vec<(i32, BucketHealth)>,
}

/// The state of one node of the cluster.
#[derive(Debug)]
pub struct NodeStatus {
    pub id: i32,
    /// The address of the node's shard 0.
    pub address: Endpoint,
    pub rack: Option<String>,
    /// The number of the node's shards. `None` if the cluster doesn't report it now.
    pub shards: Option<usize>,
    /// Why the node can't be asked, if it can't.
    pub problem: Option<String>,
    /// Whether the node is a full member, is drained, or is being removed. It is taken as a member
    /// if no node reports the layout.
    pub state: NodeState,
    /// The release that the node runs, if the node has reported it.
    pub program: Option<Release>,
    /// Whether the node refuses records because its disk is full, or because too many other nodes'
    /// disks are.
    pub disk_full: bool,
    pub health: NodeHealth,
}

impl NodeStatus {
    /// A phrase for each health problem that the node reports, with the remedy in brackets.
    pub fn health_problems(&self) -> Vec<String> {
        let NodeStatus { id, health, .. } = self;
        let unreached = list(&health.unreached);
        let all = [
            (health.disk_hangs, "has a disk that finishes no write or no read (check the disk)"),
            (health.is_out_of_date, "is out of date and serves no clients (see its log)"),
            (
                health.lacks_barrier_proof,
                "deletes no old records (check the nodes and their clocks)",
            ),
            (
                !unreached.is_empty(),
                &format!("has no link to node {unreached} (check the network)"),
            ),
        ];
        all.iter()
            .filter(|(holds, _)| *holds)
            .map(|(_, what)| format!("node {id} {what}"))
            .collect()
    }
}

/// A replica that lacks entries which its leader has.
struct LaggingReplica {
    lag: i64,
    node: i32,
    group: i32,
}

impl ClusterState {
    /// A message that the cluster's feature level can be raised, or which nodes prevent that.
    /// `None` if no node supports a higher level.
    pub fn next_level(&self) -> Option<String> {
        let programs = self.nodes.iter().filter_map(|node| Some((node.id, node.program.as_ref()?)));
        let newest = programs.clone().map(|(_, program)| program.level).max()?;
        let level = self.level.filter(|level| *level < newest)?;
        let behind = programs.filter(|(_, program)| program.level < newest);
        let behind: Vec<i32> = behind.map(|(id, _)| id).collect();
        let missing = self.missing_nodes();
        Some(match (behind.as_slice(), missing.is_empty()) {
            ([], true) => format!(
                "level {newest} is there for all nodes: 'hutong cluster upgrade' raises the \
                 cluster to it from level {level}, and then no node can go back to a release \
                 before {}",
                newest.release()
            ),
            ([], false) => format!("level {newest} waits: {missing}"),
            (behind, _) => format!(
                "level {newest} waits for release {} or a later one on {} {}",
                newest.release(),
                if behind.len() == 1 { "node" } else { "nodes" },
                list(behind)
            ),
        })
    }

    /// The groups that have a leader, each with its state.
    pub fn leaders(&self) -> impl Iterator<Item = (i32, &Led)> {
        self.groups.iter().filter_map(|group| Some((group.group, group.led.as_ref()?)))
    }

    /// A few words for the progress line on how many replicas are still being copied, and how far
    /// their snapshots are.
    pub fn catching_up(&self) -> String {
        let installing =
            || quorum::replicas(&self.groups).filter(|replica| replica.is_installing());
        let SnapshotProgress { bytes, bytes_max: all } = quorum::snapshots_of(installing());
        match installing().count() {
            0 => "waiting for the nodes".to_owned(),
            count if all == 0 => format!("filling {}", plural(count, "replica")),
            count => format!("filling {}: {}", plural(count, "replica"), part_of(bytes, all)),
        }
    }

    /// Whether a new node is a member of all groups that the layout gives it. In a cluster with
    /// racks, a node is only given groups after it has reported its own rack.
    pub fn has_share(&self, node: NodeId) -> bool {
        self.layout.as_ref().filter(|layout| layout.has_racks()).is_none_or(|layout| {
            let is_due = |group: i32| layout.holders(RaftGroupId(group as u32)).contains(&node);
            let is_in =
                |led: &Led| led.replicas.iter().any(|replica| replica.node == node.0 as i32);
            layout.nodes.get(&node).is_some_and(|known| known.shards > 0)
                && self.leaders().all(|(group, led)| !is_due(group) || is_in(led))
        })
    }

    /// The groups without a leader.
    pub fn leaderless(&self) -> Vec<i32> {
        self.groups.iter().filter(|group| group.led.is_none()).map(|group| group.group).collect()
    }

    /// A node's replicas in the groups that have a leader.
    pub fn replicas_on(&self, node: i32) -> impl Iterator<Item = &QuorumReplica> {
        quorum::replicas(&self.groups).filter(move |replica| replica.node == node)
    }

    /// The lags of a node's replicas together. `None` if no leader tells one.
    pub fn lag_of(&self, node: i32) -> Option<NodeLag> {
        quorum::lag_of(&self.groups, node)
    }

    /// The groups that a node leads.
    pub fn led_by(&self, node: i32) -> impl Iterator<Item = i32> {
        self.leaders().filter(move |(_, led)| led.node == node).map(|(group, _)| group)
    }

    /// A message that each group has a leader and a majority, with the replicas that lag.
    ///
    /// # Errors
    /// Says which groups have no leader or no majority, or a leader that takes no records.
    pub fn verdict(&self) -> Result<String, String> {
        let missing = self.missing_nodes();
        let leaderless = self.leaderless();
        let alone = self.leaders().filter(|(_, led)| !led.has_majority());
        let alone: Vec<i32> = alone.map(|(group, _)| group).collect();
        let of = self.groups.len();
        let groups = plural(of, "Raft group");
        if !leaderless.is_empty() {
            let advice = match missing.is_empty() {
                true => "elections take a second, so look again".to_string(),
                false => {
                    format!("{missing}, and a Raft group needs more than half of its replicas")
                }
            };
            let count = leaderless.len();
            let list = list(&leaderless);
            return Err(format!("{count} of {groups} without a leader ({list}): {advice}"));
        }
        if !alone.is_empty() {
            let count = alone.len();
            let list = list(&alone);
            let why = if missing.is_empty() { "look again".to_string() } else { missing };
            return Err(format!("{count} of {groups} without a majority ({list}): {why}"));
        }
        let problems = Vec::from_iter(self.nodes.iter().flat_map(NodeStatus::health_problems));
        let unable = |node: &&NodeStatus| node.health.disk_hangs || node.health.is_out_of_date;
        let stuck = self.nodes.iter().filter(unable).flat_map(|node| self.led_by(node.id));
        let stuck = Vec::from_iter(stuck);
        if !stuck.is_empty() {
            let count = stuck.len();
            let list = list(&stuck);
            let why = problems.join("; ");
            return Err(format!("{count} of {groups} without a working leader ({list}): {why}"));
        }
        let problems = String::from_iter(problems.into_iter().map(|problem| problem + "; "));
        let who = if of == 1 {
            "the Raft group has".into()
        } else {
            format!("all {of} Raft groups have")
        };
        let missing = if missing.is_empty() { missing } else { format!("{missing}; ") };
        let full = self.full_disks();
        Ok(format!("{missing}{full}{problems}{who} a leader and a majority; {}", self.lag()))
    }

    /// Whether the cluster accepts records: every group has a leader and a majority, and no node
    /// has a full disk or another problem.
    pub fn is_healthy(&self) -> bool {
        self.verdict().is_ok()
            && !self.nodes.iter().any(|node| node.disk_full || !node.health.is_good())
    }

    /// Names the nodes with full disks, and what to do about it. The text begins a sentence, and is
    /// empty if there are none.
    fn full_disks(&self) -> String {
        let full = self.nodes.iter().filter(|node| node.disk_full);
        let ids: Vec<i32> = full.map(|node| node.id).collect();
        let whose = match ids.as_slice() {
            [] => return String::new(),
            [id] => format!("the disk of node {id} is full"),
            ids => format!("the disks of nodes {} are full", list(ids)),
        };
        format!(
            "{whose}, so records are refused until there is room (delete a topic, keep less of it, \
             or give the disk more space); "
        )
    }

    /// A phrase such as `node 2 is not reachable`. It is empty if all nodes answer.
    fn missing_nodes(&self) -> String {
        let missing = self.nodes.iter().filter(|node| node.problem.is_some());
        let ids: Vec<i32> = missing.map(|node| node.id).collect();
        match ids.as_slice() {
            [] => String::new(),
            [id] => format!("node {id} is not reachable"),
            ids => format!("nodes {} are not reachable", list(ids)),
        }
    }

    /// Says which replicas lag, as a part of a sentence.
    fn lag(&self) -> String {
        let mut known = Vec::new();
        let mut unknown = 0;
        for (group, led) in self.leaders() {
            for replica in &led.replicas {
                match led.lag(replica) {
                    // A replica that its leader hasn't heard from lately is never reported as
                    // caught up. In a rolling restart, operators stop the next node as soon as no
                    // replica lags.
                    Some(0) => unknown += usize::from(!replica.heard),
                    Some(lag) => known.push(LaggingReplica { lag, node: replica.node, group }),
                    None => unknown += 1,
                }
            }
        }
        let count = plural(known.len() + unknown, "replica");
        let verb = if known.len() + unknown == 1 { "lags" } else { "lag" };
        match known.iter().max_by_key(|replica| replica.lag) {
            Some(LaggingReplica { lag, node, group }) => {
                let by = if *lag == 1 { "1 entry".to_string() } else { format!("{lag} entries") };
                format!("{count} {verb}, the furthest by {by} (node {node} in Raft group {group})")
            }
            None if unknown > 0 => format!("{count} {verb} by an unknown amount"),
            None => "no replica lags".to_string(),
        }
    }
}

/// Joins items with commas, as in `0, 2, 5`. A long list is shortened.
pub fn list(numbers: &[impl ToString]) -> String {
    let shown: Vec<String> = numbers.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    let mut text = shown.join(", ");
    if numbers.len() > NAMED_MAX {
        text.push_str(&format!(" and {} more", numbers.len() - NAMED_MAX));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::kafka::replica_lag::ReplicaLag;

    fn group(group: i32, ends: [(Option<i64>, bool); 3]) -> Group {
        let replicas = (1..).zip(ends).map(|(node, (end, heard))| QuorumReplica {
            node,
            broker: node * 1000,
            votes: true,
            end,
            heard,
            snapshot: None,
            behind: None,
        });
        let replicas = replicas.collect();
        let led = Led { leader: 1000, node: 1, epoch: 3, committed: 9, last: 10, replicas };
        Group { group, led: Some(led) }
    }

    fn found(groups: Vec<Group>, problem: Option<&str>) -> ClusterState {
        let nodes = (1..4).map(|id| NodeStatus {
            id,
            address: Endpoint { host: "h".into(), port: 9092 },
            rack: None,
            shards: Some(1),
            problem: if id == 3 { problem.map(str::to_string) } else { None },
            state: NodeState::Member,
            program: Some(Release::this()),
            disk_full: false,
            health: NodeHealth::default(),
        });
        let level = Some(FeatureLevel::NEWEST);
        ClusterState {
            cluster_id: "c".into(),
            level,
            nodes: nodes.collect(),
            groups,
            ..ClusterState::default()
        }
    }

    const FINE: [(Option<i64>, bool); 3] = [(Some(10), true); 3];

    #[test]
    fn a_hung_disk_is_named_and_is_an_error_under_a_leader() {
        let mut all = found(vec![group(0, FINE)], None);
        all.nodes[1].health.disk_hangs = true;
        assert!(all.verdict().unwrap().starts_with("node 2 has a disk that finishes no write"));
        assert!(!all.is_healthy());
        all.nodes[0].health.disk_hangs = true;
        assert!(all.verdict().unwrap_err().contains("without a working leader (0): node 1 has"));
    }

    #[test]
    fn a_healthy_cluster_is_told_so() {
        let all = found(vec![group(0, FINE), group(1, FINE)], None);
        let said = "all 2 Raft groups have a leader and a majority; no replica lags";
        assert_eq!(all.verdict(), Ok(said.to_string()));
        assert_eq!(all.led_by(1).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(all.led_by(2).count(), 0);
    }

    #[test]
    fn a_node_that_is_gone_and_one_that_lags_are_named() {
        let lags = [(Some(10), true), (Some(9), true), (Some(4), false)];
        assert_eq!(
            found(vec![group(0, FINE), group(1, lags)], Some("gone")).verdict().unwrap(),
            "node 3 is not reachable; all 2 Raft groups have a leader and a majority; 2 replicas \
             lag, the furthest by 6 entries (node 3 in Raft group 1)"
        );
        let silent = [(Some(10), true), (Some(10), true), (None, false)];
        assert_eq!(
            found(vec![group(0, silent)], None).verdict().unwrap(),
            "the Raft group has a leader and a majority; 1 replica lags by an unknown amount"
        );
    }

    #[test]
    fn a_replica_that_gets_a_snapshot_shows_how_far_it_is_and_makes_no_majority() {
        let with_snapshot = |ends| {
            let mut group = group(0, ends);
            let progress = SnapshotProgress { bytes: 24 << 20, bytes_max: 96 << 20 };
            group.led.as_mut().unwrap().replicas[2].snapshot = Some(progress);
            found(vec![group], None)
        };
        let text = super::super::view::text(&with_snapshot(FINE));
        assert!(text.contains("node 3 gets a snapshot (24 MiB of at most 96 MiB)"), "{text}");
        assert!(text.contains("a majority; 1 replica lags"), "{text}");
        let json = super::super::view::json(&with_snapshot(FINE));
        assert_eq!(json["groups"][0]["replicas"][2]["snapshot"]["bytes"], 24 << 20);
        let one_silent = with_snapshot([(Some(10), true), (Some(10), false), (Some(3), true)]);
        assert!(one_silent.verdict().unwrap_err().contains("without a majority"));
    }

    #[test]
    fn a_full_disk_is_named_and_is_not_healthy() {
        let mut all = found(vec![group(0, FINE)], None);
        assert!(all.is_healthy());
        all.nodes[1].disk_full = true;
        let said = all.verdict().unwrap();
        assert!(said.starts_with("the disk of node 2 is full, so records are refused"), "{said}");
        assert!(
            said.ends_with("; the Raft group has a leader and a majority; no replica lags"),
            "{said}"
        );
        assert!(!all.is_healthy());
        all.nodes[2].disk_full = true;
        assert!(all.verdict().unwrap().starts_with("the disks of nodes 2, 3 are full"));
    }

    #[test]
    fn who_holds_the_level_up_is_named() {
        let mut all = found(vec![group(0, FINE)], None);
        assert_eq!(all.next_level(), None);
        all.level = Some(FeatureLevel::FIRST);
        let said = all.next_level().unwrap();
        assert!(said.starts_with("level 7 is there for all nodes: 'hutong cluster upgr"), "{said}");
        all.nodes[1].program = Some(Release { level: FeatureLevel::FLOOR, ..Release::this() });
        let said = "level 7 waits for release 0.7.0 or a later one on node 2";
        assert_eq!(all.next_level().unwrap(), said);
        all.nodes[1].program = None;
        all.nodes[1].problem = Some("gone".into());
        assert_eq!(all.next_level().unwrap(), "level 7 waits: node 2 is not reachable");
    }

    #[test]
    fn groups_without_a_leader_or_a_majority_are_named() {
        let groups = vec![Group { group: 0, led: None }, group(1, FINE)];
        let said = found(groups, Some("gone")).verdict().unwrap_err();
        assert!(
            said.starts_with("1 of 2 Raft groups without a leader (0): node 3 is not"),
            "{said}"
        );
        let alone = [(Some(10), true), (Some(10), false), (Some(10), false)];
        let said = found(vec![group(0, FINE), group(1, alone)], None).verdict().unwrap_err();
        assert!(said.starts_with("1 of 2 Raft groups without a majority (1)"), "{said}");
        assert_eq!(list(&(0..10).collect::<Vec<_>>()), "0, 1, 2, 3, 4, 5, 6, 7 and 2 more");
    }

    #[test]
    fn a_replica_that_is_behind_is_shown_with_its_bytes_and_its_time() {
        use crate::cluster::view;
        let with_rates = |rates: [Option<i64>; 2]| {
            let groups = (0..).zip(rates).map(|(number, catch_up_per_second)| {
                let mut group = group(number, [FINE[0], FINE[1], (Some(4), true)]);
                let behind = ReplicaLag { bytes: 300, catch_up_per_second };
                group.led.as_mut().unwrap().replicas[2].behind = Some(behind);
                group
            });
            found(groups.collect(), None)
        };
        let catching_up = with_rates([Some(100), Some(4)]);
        let text = view::text(&catching_up);
        let json = view::json(&catching_up);
        assert!(
            text.contains("node 2 has all, node 3 lacks 6 (300 B behind: 3 s left)\n"),
            "{text}"
        );
        assert!(text.contains("\nnode 3 is 600 B behind: 1 min 15 s left\n"), "{text}");
        assert_eq!(json["groups"][0]["replicas"][2]["seconds_left"], 3);
        assert_eq!(json["nodes"][2]["lag_bytes"], 600);
        assert!(json["nodes"][1]["lag_bytes"].is_null(), "its leader tells none");

        let losing = with_rates([Some(100), Some(-4)]);
        assert!(view::text(&losing).contains("\nnode 3 is 600 B behind: it loses ground\n"));
        assert_eq!(view::json(&losing)["nodes"][2]["loses_ground"], true);
        // Under load, a replica that keeps up lacks a little at any moment.
        assert!(!view::text(&with_rates([None, None])).contains("node 3 is"));
    }
}
