//! Tests links that stay down while clients reach all nodes.

use hutong_core::shard::boundary::access::TlsPeer;
use hutong_core::shard::input::Input;
use hutong_core::shard::peers::wire::admin_call::{AdminCall, Change};
use hutong_core::shard::report::readiness::Uncounted;
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_timed_batch};
use hutong_protocol::limits::JOURNAL_ENTRIES_IN_FLIGHT_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::Cluster;
use hutong_testkit::admin::quota;
use hutong_testkit::node::{HOST, SSL, add_listeners};
use hutong_testkit::requests::{create_topic, describe_quorum, metadata, produce_batch};

use crate::cluster::readiness::{assert_stays, is_ready, uncounted};

/// The node that leads each partition of a topic, as a node tells its clients.
pub fn leaders(cluster: &mut Cluster, asked: usize, topic: &str) -> Vec<Option<usize>> {
    let answer = cluster.call(asked, 12, &metadata(&[topic]));
    let brokers = answer.topics[0].partitions.iter().map(|partition| partition.leader_id.0);
    brokers.map(|broker| Some(usize::try_from(broker).ok()? / 1000)).collect()
}

/// Creates the topic `t` with a partition of one replica on each node. Returns that of `node`.
pub fn lone_partition_on(cluster: &mut Cluster, node: usize, settings: &[(&str, &str)]) -> i32 {
    let groups = Change::AddGroups { count: cluster.node_count() as u32, copies: 1 };
    cluster.change(0, groups).expect("they are added");
    cluster.run_ms(1000);
    let request = create_topic("t", cluster.node_count() as i32, 1, settings);
    assert_eq!(cluster.call(0, 7, &request).topics[0].error_code, 0);
    cluster.run_ms(2000);
    let found = leaders(cluster, 0, "t").iter().position(|leader| *leader == Some(node));
    found.expect("each node has one") as i32
}

/// Whether a node acknowledges a record for a partition of `t`. All records have the same key.
pub fn takes_record(cluster: &mut Cluster, node: usize, partition: i32) -> bool {
    let record = NewRecord { key: Some(b"key"), value: Some(&[0; 1000]), timestamp_delta_ms: 0 };
    let batch = build_timed_batch(&[record], cluster.clocks().wallclock.0, BatchProducer::NONE);
    let answer = cluster.send(node, 11, &produce_batch("t", partition, batch)).within(cluster, 200);
    answer.is_some_and(|answer| answer.responses[0].partition_responses[0].error_code == 0)
}

fn assert_serves_by_any_node(cluster: &mut Cluster) {
    for asked in 0..cluster.node_count() {
        let leaders = leaders(cluster, asked, "t");
        assert_eq!(leaders.len(), 3, "node {asked} knows the topic");
        for (partition, leader) in (0..).zip(leaders) {
            let takes = leader.is_some_and(|leader| takes_record(cluster, leader, partition));
            assert!(takes, "partition {partition} by node {asked}, at {leader:?}");
        }
    }
}

fn leads(cluster: &Cluster, node: usize, group: u32) -> bool {
    cluster.shard(node).unwrap().groups().get(RaftGroupId(group)).unwrap().log.is_serving()
}

#[test]
fn all_groups_go_to_the_node_that_reaches_all_others_and_return_with_the_link() {
    let mut cluster = Cluster::start_with(3, |_, config| config.groups = 3);
    cluster.cut_link(0, 1, true);
    cluster.run_ms(5000);
    assert_eq!(cluster.leader(), 2);
    cluster.create_topic_at(1, "t", 3);
    cluster.run_ms(100);
    assert_serves_by_any_node(&mut cluster);
    let terms = |cluster: &Cluster| {
        Vec::from_iter(cluster.snapshot(2).groups.iter().map(|group| group.term))
    };
    let before = terms(&cluster);
    assert_stays(&mut cluster, &[0, 1], false, 70_000);
    assert_eq!(terms(&cluster), before, "leaders don't go back and forth");
    assert_eq!(uncounted(&cluster, 0)[0], (0, Uncounted::Unlinked));
    assert!(is_ready(&cluster, 2));
    assert_eq!(cluster.said(0, "node 1 runs, but this node has no link to it"), 1);
    cluster.cut_link(0, 1, false);
    cluster.run_ms(5000);
    assert!((0..3).all(|node| leads(&cluster, node, node as u32) && is_ready(&cluster, node)));
}

#[test]
fn a_node_that_starts_without_a_link_serves_and_names_the_leaders_behind_that_link() {
    let mut cluster = Cluster::start(3);
    lone_partition_on(&mut cluster, 0, &[]);
    cluster.kill(1);
    cluster.cut_link(0, 1, true);
    cluster.restart(1);
    cluster.run_ms(10_000);
    assert_serves_by_any_node(&mut cluster);
}

#[test]
fn a_restart_is_not_taken_for_a_failed_link() {
    let mut cluster = Cluster::start_with(3, |_, config| config.groups = 3);
    cluster.kill(1);
    assert_stays(&mut cluster, &[0, 2], true, 8000);
    cluster.restart(1);
    assert_stays(&mut cluster, &[0, 2], true, 8000);
    assert!((0..3).all(|node| cluster.said(node, "no link") + cluster.said(node, "of date") == 0));
}

/// Node 4 only reaches node 3, and that only node 2. So node 4 has no link to the leader.
fn hang_node_4_by_a_thread(cluster: &mut Cluster, cut: bool) {
    for (one, other) in [(4, 0), (4, 1), (4, 2), (3, 0), (3, 1)] {
        cluster.cut_link(one, other, cut);
    }
    cluster.run_coarsely_ms(12_000);
}

#[test]
fn a_node_that_only_others_connect_to_the_leader_gets_changes_and_makes_them() {
    let mut cluster = Cluster::start(5);
    let partition = lone_partition_on(&mut cluster, 4, &[]);
    hang_node_4_by_a_thread(&mut cluster, true);
    for (restarts, name) in [(false, "first"), (true, "second")] {
        if restarts {
            cluster.kill(4);
            cluster.restart(4);
            cluster.run_coarsely_ms(12_000);
        }
        cluster.create_topic_at(4, name, 1);
        cluster.run_coarsely_ms(10_000);
        assert!((0..5).all(|node| leaders(&mut cluster, node, name).len() == 1));
        assert!(takes_record(&mut cluster, 4, partition) && !is_ready(&cluster, 4));
    }
    hang_node_4_by_a_thread(&mut cluster, false);
    assert!((0..5).all(|node| is_ready(&cluster, node)));
}

#[test]
fn nodes_in_a_row_elect_a_leader_though_none_has_links_to_a_majority() {
    let mut cluster = Cluster::start(7);
    for one in 0..7 {
        (one + 2..7).for_each(|other| cluster.cut_link(one, other, true));
    }
    cluster.run_ms(10_000);
    cluster.create_topic_at(6, "t", 3);
    cluster.run_ms(1000);
    assert_serves_by_any_node(&mut cluster);
}

#[test]
fn a_link_that_drops_only_large_packets_counts_as_failed_all_the_time() {
    for narrow in [[0, 1], [1, 0]] {
        let mut cluster = Cluster::start_with(3, |_, config| config.groups = 3);
        cluster.create_topic_at(0, "t", 3);
        cluster.run_ms(100);
        cluster.narrow_link = Some(narrow);
        // Each new connection passes its handshake, which is small.
        cluster.cut_link(0, 1, true);
        cluster.cut_link(0, 1, false);
        cluster.run_coarsely_ms(12_000);
        assert_stays(&mut cluster, &[0, 1], false, 30_000);
        assert_eq!(cluster.leader(), 2);
        assert_serves_by_any_node(&mut cluster);
    }
}

/// Node 4 takes no more entries of group 0, because too many wait for its disk.
fn clog_catalog_of_node_4(cluster: &mut Cluster) {
    cluster.stall_group(4, Some(RaftGroupId(0)));
    for number in 0..2 * JOURNAL_ENTRIES_IN_FLIGHT_MAX {
        cluster.create_topic_at(0, &format!("filler-{number}"), 1);
    }
}

#[test]
fn a_node_that_misses_a_change_steps_back_until_it_has_caught_up() {
    let mut cluster = Cluster::start(5);
    let partition = lone_partition_on(&mut cluster, 4, &[]);
    cluster.cut_off(4, true);
    cluster.run_coarsely_ms(12_000);
    assert!(takes_record(&mut cluster, 4, partition), "silence is no reason to step back");
    cluster.cut_off(4, false);
    cluster.run_coarsely_ms(3000);
    let idle = cluster.new_connection(4);
    clog_catalog_of_node_4(&mut cluster);
    cluster.give_up_topic(2, "t");
    cluster.run_coarsely_ms(7000);
    assert!(cluster.hung_up(idle) && !takes_record(&mut cluster, 4, partition));
    assert!(cluster.send(4, 12, &metadata(&["t"])).within(&mut cluster, 100).is_none());
    assert_eq!(cluster.call(0, 12, &metadata(&[])).brokers.len(), 4);
    assert!(cluster.snapshot(4).is_out_of_date && !is_ready(&cluster, 4));
    assert_eq!(cluster.said(4, "this node is out of date"), 1);

    let tells_its_state = |cluster: &mut Cluster| {
        cluster.send(4, 0, &describe_quorum(&[])).within(cluster, 100).is_some()
    };
    assert!(tells_its_state(&mut cluster));
    let answer = cluster.call(2, 1, &quota("user=ann", "producer_byte_rate", 1e6));
    assert_eq!(answer.entries[0].error_code, 0);
    cluster.run_coarsely_ms(3000);
    assert!(!tells_its_state(&mut cluster), "the client's rights may be gone");

    cluster.stall_group(4, None);
    cluster.run_coarsely_ms(12_000);
    assert!(is_ready(&cluster, 4));
    assert_eq!(leaders(&mut cluster, 4, "t"), []);
}

#[test]
fn a_node_that_may_lack_a_users_rights_says_so_and_does_not_blame_the_user() {
    let mut cluster = Cluster::start_with(5, |_, config| add_listeners(config));
    let call_as_root = |cluster: &mut Cluster| {
        let connection = cluster.connect_from(HOST, 4, SSL);
        cluster.tell(4, Input::Secured { connection, peer: TlsPeer::User("root".into()) });
        cluster.admin_call_on(connection, &AdminCall::Ends { group: RaftGroupId(0), from: 0 })
    };
    assert_eq!(call_as_root(&mut cluster), Ok(()));
    // After a cut, the leader sends no second entry before the first one is on the node's disk.
    cluster.cut_off(4, true);
    cluster.run_coarsely_ms(12_000);
    cluster.cut_off(4, false);
    cluster.run_coarsely_ms(3000);
    clog_catalog_of_node_4(&mut cluster);
    let answer = cluster.call(2, 1, &quota("user=ann", "producer_byte_rate", 1e6));
    assert_eq!(answer.entries[0].error_code, 0);
    cluster.run_coarsely_ms(7000);
    assert!(cluster.snapshot(4).is_out_of_date, "{:#?}", cluster.log_of(4));
    let refusal = call_as_root(&mut cluster).expect_err("its rights may be gone");
    assert!(refusal.contains("this node is out of date"), "{refusal}");
    cluster.stall_group(4, None);
    cluster.run_coarsely_ms(12_000);
    assert_eq!(call_as_root(&mut cluster), Ok(()));
}

#[test]
fn a_node_that_was_slow_to_get_its_catalog_serves_at_once() {
    let mut cluster = Cluster::start(5);
    cluster.kill(4);
    hang_node_4_by_a_thread(&mut cluster, true);
    cluster.cut_link(2, 3, true);
    cluster.restart(4);
    cluster.run_coarsely_ms(8000);
    assert!(cluster.snapshot(4).is_out_of_date);
    let ready = cluster.ready;
    cluster.cut_link(4, cluster.leader(), false);
    cluster.run_until(|cluster| cluster.ready > ready);
    assert!(cluster.send(4, 12, &metadata(&[])).within(&mut cluster, 10).is_some());
}
