//! Tests when a cluster adds Raft groups by itself, and that every node knows the groups' loads.

use hutong_core::metadata::layout::growth::JournalRoom;
use hutong_core::shard::ShardConfig;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_testkit::Cluster;
use hutong_testkit::requests::create_topic;

use super::add;

const ADDED: &str = "Raft groups were added";

/// Three nodes with a group for each of them, beside group 0.
fn growing() -> Cluster {
    Cluster::start_with(3, |_, config| {
        (config.groups, config.room) = (4, JournalRoom::default());
    })
}

fn said(cluster: &Cluster, words: &str) -> usize {
    (0..cluster.node_count()).map(|node| cluster.said(node, words)).sum()
}

fn restart_with(cluster: &mut Cluster, node: usize, change: impl Fn(&mut ShardConfig)) {
    cluster.kill(node);
    cluster.reconfigure(node, change);
    cluster.restart(node);
    cluster.run_ms(6000);
}

fn add_fourth(cluster: &mut Cluster) {
    cluster.change(0, add(3)).expect("it is added");
    cluster.join(3);
    cluster.run_ms(8000);
}

#[test]
fn a_new_node_brings_its_group_once_however_often_it_comes_and_goes() {
    let mut cluster = growing();
    cluster.change(0, add(3)).expect("it is added");
    cluster.run_ms(4000);
    assert_eq!(
        (cluster.catalog().groups(), said(&cluster, "node 3 can't be reached: start")),
        (4, 1)
    );
    cluster.join(3);
    cluster.run_ms(8000);
    assert_eq!((cluster.catalog().groups(), said(&cluster, ADDED)), (5, 1));
    cluster.call_within(0, 7, &create_topic("t", 4, -1, &[]), 1000);
    cluster.run_ms(4000);
    let led = |node| -> usize {
        let groups = cluster.snapshot(node).groups;
        groups.iter().filter(|group| group.leads).map(|group| group.partitions).sum()
    };
    assert_eq!([0, 1, 2, 3].map(led), [1; 4]);
    for node in [3, 0, 3] {
        restart_with(&mut cluster, node, |_| {});
    }
    assert_eq!((cluster.catalog().groups(), said(&cluster, ADDED)), (5, 1));
}

#[test]
fn groups_wait_for_the_last_node_with_fixed_groups() {
    let mut cluster = growing();
    restart_with(&mut cluster, 1, |config| config.room = JournalRoom::FIXED);
    add_fourth(&mut cluster);
    assert_eq!(
        (cluster.catalog().groups(), said(&cluster, "node 1 was started with --groups")),
        (4, 1)
    );
    restart_with(&mut cluster, 1, |config| config.room = JournalRoom::default());
    assert_eq!(cluster.catalog().groups(), 5);
}

#[test]
fn a_setting_turns_it_off_and_on() {
    const AUTO: &str = "hutong.raft.groups.auto";
    let mut cluster = growing();
    cluster.set(None, AUTO, "false").expect("it is set");
    add_fourth(&mut cluster);
    assert_eq!(
        (cluster.catalog().groups(), said(&cluster, "'hutong cluster add-groups 1'")),
        (4, 1)
    );
    cluster.set(None, AUTO, "true").expect("it is set");
    cluster.run_ms(3000);
    assert_eq!(cluster.catalog().groups(), 5);
}

#[test]
fn every_node_knows_the_bytes_and_the_traffic_of_a_group_also_after_a_new_leader() {
    let group = RaftGroupId(0);
    let mut cluster = Cluster::with_topic(3);
    let loads = |cluster: &Cluster| {
        Vec::from_iter(cluster.shards().map(|(_, shard)| shard.loads().of(group)))
    };
    for _ in 0..20 {
        cluster.produce_value(cluster.leader(), "t", -1, &[7; 500_000]);
        cluster.run_ms(250);
    }
    let to = NodeId((cluster.leader() as u32 + 1) % 3);
    cluster.change(0, Change::Transfer { group, to }).expect("it may lead");
    cluster.run_ms(5000);
    // 10 MB were written within the 15 s that the nodes have run.
    for load in loads(&cluster) {
        assert_eq!((load.partitions, load.bytes / 1_000_000), (1, 10), "{load:?}");
        assert!((550_000..800_000).contains(&load.bytes_per_second), "{load:?}");
    }
}
