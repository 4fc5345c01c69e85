//! Tests what `hutong cluster status` says about real nodes, also when some of them are down.

use std::time::{Duration, Instant};

use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{DescribeQuorumRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use serde_json::Value;

use crate::broker::Broker;
use crate::nodes::Nodes;
use crate::program::{Ran, ask};
use crate::raw::{RawClient, one_record};
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{PATIENCE, wait_for, wait_until};

/// The exit code and the JSON report.
fn report(bootstrap: &str) -> (i32, Value) {
    let ran = ask(bootstrap, "cluster status --json");
    (ran.code, serde_json::from_str(&ran.out).unwrap_or_else(|_| panic!("{ran:?}")))
}

fn verdict(report: &Value) -> &str {
    report["verdict"].as_str().unwrap()
}

fn groups(report: &Value) -> &[Value] {
    report["groups"].as_array().unwrap()
}

#[test]
fn a_node_that_dies_is_told_of_and_so_is_its_return() {
    let mut nodes = Nodes::start(3, &METRICS);
    let addresses: Vec<String> = nodes.all.iter().map(Broker::address).collect();
    let all = addresses.join(",");
    RawClient::connect(&addresses[0]).create_topic("t", 1, &[]);
    nodes.at_leader(PATIENCE, |client| client.produce("t", 0, one_record(100)).0 == 0);
    let well = "all 3 Raft groups have a leader and a majority; no replica lags";
    let healthy = at_rest(&nodes, &all, well);
    assert_eq!(healthy["healthy"], Value::Bool(true), "{healthy}");
    assert_eq!(healthy["cluster_id"], "test");
    for (at, node) in healthy["nodes"].as_array().unwrap().iter().enumerate() {
        assert_eq!(node["node"], at + 1);
        assert_eq!(node["address"], addresses[at]);
        assert_eq!((&node["up"], &node["shards"]), (&Value::Bool(true), &Value::from(1)));
    }
    for group in groups(&healthy) {
        assert_eq!(group["replicas"].as_array().unwrap().len(), 3, "{group}");
        assert_eq!(group["committed"], group["last"], "{group}");
        assert!(group["epoch"].as_i64().unwrap() > 0, "{group}");
    }

    let leader = groups(&healthy)[0]["leader_node"].as_u64().unwrap() as usize;
    nodes.all[leader - 1].kill();
    // The command tries the dead node first, then the others answer.
    let others = (0..3).filter(|at| at + 1 != leader).map(|at| addresses[at].clone());
    let others: Vec<String> = others.collect();
    let bootstrap = format!("{},{}", addresses[leader - 1], others.join(","));
    let gone = format!("node {leader} is not reachable; all 3 Raft groups have a leader");
    wait_until("the others lead", PATIENCE, || verdict(&report(&all).1).starts_with(&gone));
    nodes.at_leader(PATIENCE, |client| client.produce("t", 0, one_record(100)).0 == 0);
    let lags = |report: &Value| {
        let dead = |group: &Value| group["replicas"][leader - 1].clone();
        groups(report).iter().map(dead).all(|dead| dead["heard"] == false)
            && verdict(report).contains("lag")
    };
    wait_until("it lags and is silent", PATIENCE, || lags(&report(&bootstrap).1));
    let lacks = format!("node {leader} lacks ");
    // This holds only while there is no election, so it may take several tries.
    let said = wait_for("it says so", PATIENCE, || {
        let Ran { code, out, .. } = ask(&bootstrap, "cluster status");
        let last = out.lines().last().unwrap_or_default();
        (code == 0 && last.starts_with(&gone) && out.contains(&lacks)).then_some(out)
    });
    let line = said.lines().find(|line| line.contains(&addresses[leader - 1])).unwrap();
    assert!(line.contains("not reachable") && line.contains("refused"), "{said}");
    assert!(said.contains("(silent)"), "{said}");

    nodes.all[leader - 1].restart();
    wait_until("all is well again", PATIENCE, || verdict(&report(&all).1) == well);
    let (_, back) = report(&all);
    for (group, before) in groups(&back).iter().zip(groups(&healthy)) {
        let committed = |group: &Value| group["committed"].as_i64().unwrap();
        // The killed node's groups got new leaders, and a new leader begins with an entry of its
        // own. The other groups may have had nothing to append.
        let led = before["leader_node"] == leader;
        assert!(committed(group) >= committed(before) + i64::from(led), "{group} {before}");
    }
}

/// Waits for a report in which all is well, each node leads the group that it should lead, and the
/// nodes' metrics agree. On a busy machine there may be an election now and then, after which
/// leadership returns.
fn at_rest(nodes: &Nodes, bootstrap: &str, well: &str) -> Value {
    let by = Instant::now() + PATIENCE;
    loop {
        let (code, told) = report(bootstrap);
        let mut leaders = groups(&told).iter().zip(1..);
        let are_preferred = leaders.all(|(group, node)| group["leader_node"] == node);
        let differs = groups(&told).iter().flat_map(|group| differs_by_metrics(nodes, group));
        let differs: Vec<String> = differs.collect();
        if code == 0 && verdict(&told) == well && are_preferred && differs.is_empty() {
            return told;
        }
        assert!(Instant::now() < by, "{told}: {differs:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Where the nodes' metrics differ from what the cluster reports about a group.
fn differs_by_metrics(nodes: &Nodes, group: &Value) -> Vec<String> {
    let number = group["group"].to_string();
    let labels = [("group", number.as_str())];
    let leader = group["leader_node"].as_u64().unwrap_or_default() as usize;
    let mut differs = Vec::new();
    for (at, node) in nodes.all.iter().enumerate() {
        let told = Scrape::of(node);
        let leads = f64::from(at + 1 == leader);
        let mut expect = |what: &str, is_so: bool| {
            if !is_so {
                differs.push(format!("group {number} on node {}: {what}", at + 1));
            }
        };
        expect("leads", told.sum("hutong_group_leader", &labels) == leads);
        expect("connected", told.sum("hutong_peers_connected", &[]) == 2.0);
        expect("sent", told.sum("hutong_peer_sent_bytes_total", &[]) > 0.0);
        expect("received", told.sum("hutong_peer_received_bytes_total", &[]) > 0.0);
        expect("damaged", told.sum("hutong_group_damaged_messages_total", &[]) == 0.0);
        let won = told.sum("hutong_group_elections_won_total", &labels);
        let lost = told.sum("hutong_group_leaderships_lost_total", &labels);
        expect("elections", won - lost == leads);
        if at + 1 == leader {
            let term = told.sum("hutong_group_term", &labels);
            expect("term", group["epoch"].as_f64() == Some(term));
            let lags = told.labels("hutong_group_replica_lag_entries");
            expect("lag", lags.contains("node"));
        }
    }
    differs
}

#[test]
fn without_a_majority_it_names_the_groups_and_fails() {
    let mut nodes = Nodes::start(3, &[]);
    let last = nodes.all[2].address();
    nodes.all[0].kill();
    nodes.all[1].kill();
    let status = || ask(&last, "cluster status");
    wait_until("nobody leads", PATIENCE, || {
        status().err.contains("3 of 3 Raft groups without a leader")
    });
    let Ran { code, out: told, err: said } = status();
    assert_eq!(code, 1, "{told}{said}");
    assert_eq!(said.lines().count(), 1, "{said}");
    assert!(said.contains("(0, 1, 2): nodes 1, 2 are not reachable"), "{said}");
    assert!(told.contains("none") && told.contains("not reachable"), "{told}");
    let (code, report) = report(&last);
    assert_eq!((code, &report["healthy"]), (1, &Value::Bool(false)));
    nodes.all[0].spawn();
    nodes.all[1].spawn();
    let well = "all 3 Raft groups have a leader and a majority; no replica lags";
    wait_until("all is well again", PATIENCE, || {
        ask(&last, "cluster status --json").is_ok() && verdict(&self::report(&last).1) == well
    });
}

#[test]
fn a_lone_node_is_its_own_majority() {
    let broker = Broker::small(2, &[]);
    for shard in 0..2 {
        let (code, report) = report(&broker.shard_address(shard));
        let well = "all 2 Raft groups have a leader and a majority; no replica lags";
        assert_eq!((code, verdict(&report)), (0, well));
        assert_eq!(report["nodes"][0]["shards"], 2);
        let leaders: Vec<&Value> = groups(&report).iter().map(|group| &group["leader"]).collect();
        assert_eq!(leaders, [0, 1]);
    }
    // A tool may ask for a group's quorum as in a Kafka cluster. Every broker must give the same
    // answer.
    let told = [0, 1].map(|shard| {
        let topic = TopicData::default()
            .with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")))
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let answer = RawClient::connect(&broker.shard_address(shard)).call(2, &request);
        let group = &answer.topics[0].partitions[0];
        (group.error_code, group.leader_id.0, group.high_watermark, group.current_voters.len())
    });
    assert_eq!(told[0], told[1]);
    assert!(matches!(told[1], (0, 0, 1.., 1)), "{told:?}");
}
