//! Tests nodes in racks: a cluster that grows and loses a rack, and a node that loses its disk.

use crate::broker::{Broker, Scratch, free_ports};
use crate::membership::{changed, newcomer};
use crate::nodes::Nodes;
use crate::program::ask;
use crate::progress::{PERSISTENT, finish_whole, start_load, wait_for_records};
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{LONG_PATIENCE, wait_until};

const RACKS: [&str; 3] = ["a", "b", "c"];
const RECORDS: u64 = 500;

fn in_racks() -> Nodes {
    let ports = [(); 3].map(|()| free_ports(1));
    let node =
        |at| Broker::member(at, &ports).with_flags(&["--rack", RACKS[at]]).with_flags(&METRICS);
    let mut nodes = Nodes { all: (0..3).map(node).collect() };
    nodes.all.iter_mut().for_each(Broker::spawn);
    wait_for_status(&nodes, "the loss of any one rack would stop nothing");
    nodes
}

fn wait_for_status(nodes: &Nodes, words: &str) {
    wait_until(words, LONG_PATIENCE, || {
        let status = ask(&nodes.bootstrap(), "cluster status");
        status.is_ok() && status.out.contains(words)
    });
}

#[test]
fn a_cluster_grows_to_six_under_load_and_goes_on_without_any_one_rack() {
    let mut nodes = in_racks();
    ask(&nodes.bootstrap(), "topic create t --partitions 6").ok();
    let running = start_load(&nodes.bootstrap(), &format!("--topic t --rate 500 {PERSISTENT}"));
    for (number, rack) in (4..).zip(RACKS) {
        let mut node = newcomer(&nodes).with_flags(&["--rack", rack]);
        node.spawn();
        changed(&nodes.bootstrap(), &["add", &format!("{number}@{}", node.address())]);
        nodes.all.push(node);
        if number == 4 {
            wait_for_status(
                &nodes,
                "the loss of rack a would stop 1 of the 7 Raft groups: Raft group 0",
            );
            let risks = Scrape::of(&nodes.all[0]);
            assert_eq!(
                RACKS.map(|it| risks.sum("hutong_rack_groups_at_risk", &[("rack", it)])),
                [1.0, 0.0, 0.0]
            );
        }
    }
    wait_for_status(&nodes, "the loss of any one rack would stop nothing");
    wait_until("each node leads one partition of three replicas", LONG_PATIENCE, || {
        let partitions = nodes.all[0].client().call(9, &all_topics()).topics.remove(0).partitions;
        let mut leaders = Vec::from_iter(partitions.iter().map(|it| it.leader_id.0 / 1000));
        leaders.sort_unstable();
        leaders == [1, 2, 3, 4, 5, 6] && partitions.iter().all(|it| it.replica_nodes.len() == 3)
    });
    for (rack, down) in RACKS.into_iter().enumerate() {
        [rack, rack + 3].into_iter().for_each(|node| nodes.all[node].kill());
        wait_for_status(&nodes, "all 7 Raft groups have a leader and a majority");
        let others = Vec::from_iter(RACKS.into_iter().filter(|it| *it != down)).join(", ");
        wait_for_status(&nodes, &format!("the cluster needs each of these racks: {others}\n"));
        wait_for_records(&running, RECORDS);
        [rack, rack + 3].into_iter().for_each(|node| nodes.all[node].spawn());
    }
    finish_whole(running);
}

fn all_topics() -> kafka_protocol::messages::MetadataRequest {
    kafka_protocol::messages::MetadataRequest::default().with_topics(None)
}

#[test]
fn a_node_that_has_lost_its_disk_comes_back_with_the_options_that_it_had() {
    let mut nodes = in_racks();
    let running =
        start_load(&nodes.bootstrap(), &format!("--partitions 6 --rate 500 {PERSISTENT}"));
    for (lost, new) in [(2, 4), (4, 5)] {
        wait_for_records(&running, RECORDS);
        let others = nodes.all[0].address();
        let node = &mut nodes.all[1];
        node.kill();
        node.lose_disk(Scratch::new());
        let add = format!("{new}@{}", node.address());
        let refusal = node.try_start().unwrap_err();
        let cure = format!("'hutong cluster remove {lost}' and 'hutong cluster add {add}'");
        assert!(refusal.contains(&cure), "{refusal}");
        changed(&others, &["remove", &lost.to_string()]);
        node.spawn();
        changed(&others, &["add", &add]);
        node.kill();
        node.restart();
        wait_for_status(&nodes, "the loss of any one rack would stop nothing");
    }
    nodes.all[0].kill();
    wait_for_records(&running, RECORDS);
    finish_whole(running);
}
