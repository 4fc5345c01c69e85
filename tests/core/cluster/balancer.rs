//! Tests when the cluster moves leaders by their load, and when it leaves them alone.

use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::{Cluster, Outcome};

const BALANCE: &str = "hutong.balance";
const BUSY: &str = "hutong.balance.busy.bytes.per.second";
const TOPICS: [&str; 3] = ["a", "b", "c"];
/// With this many bytes a second in each topic, their common leader is overloaded.
const MUCH: usize = 60_000;

fn formed(level: u16) -> Cluster {
    Cluster::start_with(3, |_, config| {
        config.groups = 4;
        (config.formed_level, config.marked_level) = (FeatureLevel(level), FeatureLevel(level));
    })
}

/// Creates three topics in different groups, which node 0 leads.
fn crowd(mut cluster: Cluster) -> Cluster {
    cluster.set(None, BUSY, "100000").expect("it is set");
    cluster.set(None, "hutong.balance.delay.ms", "60000").expect("it is set");
    cluster.run_ms(3000);
    for topic in TOPICS {
        cluster.create_topic_at(0, topic, 1);
        let group = group_of(&cluster, topic);
        cluster.change(0, Change::Transfer { group, to: NodeId(0) }).expect("it may lead");
    }
    cluster.run_ms(3000);
    assert_eq!(led_partitions(&cluster), [3, 0, 0]);
    cluster
}

fn group_of(cluster: &Cluster, topic: &str) -> RaftGroupId {
    cluster.catalog().topic(topic.as_bytes()).expect("it exists").partitions[0].group
}

/// The node that leads group 0.
fn controller(cluster: &Cluster) -> usize {
    (0..3).find(|node| cluster.snapshot(*node).groups[0].leads).expect("there is one")
}

fn led_partitions(cluster: &Cluster) -> [usize; 3] {
    [0, 1, 2].map(|node| {
        let groups = cluster.shard(node).map(|shard| shard.numbers().groups).unwrap_or_default();
        groups.iter().filter(|group| group.leads).map(|group| group.partitions).sum()
    })
}

/// Writes so many bytes to each topic in each second. A change of leader may drop a record.
fn load(cluster: &mut Cluster, seconds: u64, bytes: impl Fn(u64) -> [usize; 3]) {
    for second in 0..seconds {
        let until = cluster.now_ms() + 1000;
        for (topic, bytes) in TOPICS.into_iter().zip(bytes(second)).filter(|(_, bytes)| *bytes > 0)
        {
            let value = vec![7; bytes];
            if let Outcome::Elsewhere(leader) = cluster.produce_value(0, topic, -1, &value) {
                cluster.produce_value(leader, topic, -1, &value);
            }
        }
        cluster.run_coarsely_ms(until.saturating_sub(cluster.now_ms()));
    }
}

fn said(cluster: &Cluster, words: &str) -> usize {
    (0..3).map(|node| cluster.said(node, words)).sum()
}

fn moves(cluster: &Cluster) -> usize {
    said(cluster, "as a leader, and the average shard")
}

#[test]
fn leaders_leave_an_overloaded_shard_after_a_minute_and_stay_for_ten_more() {
    let cluster = &mut crowd(formed(5));
    load(cluster, 50, |_| [MUCH; 3]);
    assert_eq!(led_partitions(cluster), [3, 0, 0]);
    load(cluster, 30, |_| [MUCH; 3]);
    assert_eq!((led_partitions(cluster), moves(cluster)), ([1, 1, 1], 2));
    let decider = cluster.shard(controller(cluster)).unwrap();
    assert_eq!((decider.numbers().leader_moves, decider.stats().balancer_moves.len()), (2, 2));
    let why = "shard 0 of node 0 wrote 173.3 kB/s as a leader, and the average shard 57.8 kB/s";
    assert_eq!(decider.stats().balancer_moves[0].why, why);
    // Now each topic is busy enough by itself, and one has twice the traffic of the others.
    cluster.set(None, BUSY, "1").expect("it is set");
    load(cluster, 600, |second| [4, 2, 2].map(|share| share * (5000 + second as usize % 7 * 500)));
    assert_eq!(moves(cluster), 2);
}

#[test]
fn neither_bursts_nor_light_load_move_a_leader() {
    let cluster = &mut crowd(formed(5));
    // On average, these bursts are three times as much as a busy shard writes.
    load(cluster, 160, |second| [if second % 40 < 10 { 400_000 } else { 0 }; 3]);
    load(cluster, 100, |_| [MUCH / 4; 3]);
    assert_eq!((led_partitions(cluster), moves(cluster)), ([3, 0, 0], 0));
}

#[test]
fn nothing_moves_while_a_node_or_a_link_is_down_and_the_log_says_so_once() {
    let cluster = &mut crowd(formed(5));
    cluster.set(None, "hutong.balance.delay.ms", "12000").expect("it is set");
    cluster.kill(2);
    load(cluster, 40, |_| [MUCH; 3]);
    assert_eq!(said(cluster, "nothing is moved by load while node 2 can't be reached"), 1);
    cluster.cut_link(1, 2, true);
    cluster.restart(2);
    load(cluster, 40, |_| [MUCH; 3]);
    assert_eq!(moves(cluster), 0);
    cluster.cut_link(1, 2, false);
    load(cluster, 30, |_| [MUCH; 3]);
    assert_eq!(led_partitions(cluster), [1, 1, 1]);
}

#[test]
fn a_new_leader_of_group_0_and_a_wrong_clock_only_delay_the_move() {
    let cluster = &mut crowd(formed(5));
    load(cluster, 40, |_| [MUCH; 3]);
    let next = (controller(cluster) + 1) % 3;
    cluster.set_ahead(next, 30);
    let transfer = Change::Transfer { group: RaftGroupId(0), to: NodeId(next as u32) };
    cluster.change(0, transfer).expect("it may lead");
    load(cluster, 50, |_| [MUCH; 3]);
    assert_eq!(moves(cluster), 0);
    load(cluster, 20, |_| [MUCH; 3]);
    assert_eq!((led_partitions(cluster), moves(cluster)), ([1, 1, 1], 2));
}

#[test]
fn a_drained_node_gets_no_leader() {
    let cluster = &mut crowd(formed(5));
    cluster.change(0, Change::Drain { node: NodeId(2), drains: true }).expect("it is drained");
    for topic in TOPICS {
        let group = group_of(cluster, topic);
        cluster.change(0, Change::Transfer { group, to: NodeId(0) }).expect("it may lead");
    }
    load(cluster, 160, |_| [MUCH; 3]);
    assert_eq!((led_partitions(cluster), moves(cluster)), ([2, 1, 0], 1));
}

#[test]
fn an_upgraded_cluster_is_balanced_only_while_its_operator_wants_that() {
    let cluster = &mut crowd(formed(4));
    load(cluster, 90, |_| [MUCH; 3]);
    cluster.set(None, BALANCE, "leaders").expect("it is set");
    load(cluster, 40, |_| [MUCH; 3]);
    cluster.set(None, BALANCE, "off").expect("it is set");
    load(cluster, 90, |_| [MUCH; 3]);
    assert_eq!(moves(cluster), 0);
    cluster.set(None, BALANCE, "leaders").expect("it is set");
    load(cluster, 70, |_| [MUCH; 3]);
    assert_eq!(led_partitions(cluster), [1, 1, 1]);
}
