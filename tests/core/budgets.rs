//! Tests that the state which clients store stays within the smallest node's budget, and that
//! operators are warned before a limit.

use kafka_protocol::messages::{DescribeLogDirsRequest, ListGroupsRequest};

use hutong_core::shard::boundary::limit_use::FilledLimit;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::idle_groups;
use hutong_protocol::kafka::node_health::NodeHealth;
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::requests::{commit, committed, create_topics, delete_groups, subscribe};
use hutong_testkit::shares::{Worker, alter_start, beat};
use hutong_testkit::transactions::{Producer, Protocol};
use hutong_testkit::{Cluster, Node, Outcome};

/// The budget of a small node. Consumer groups get up to 9/32 of it, and producers an eighth.
const SMALL: usize = 256 << 10;
/// How many groups with one offset it admits: the last one fills the room.
const GROUPS_IN_SMALL: usize = 33;
const PRODUCERS_IN_SMALL: usize = 128;

/// Three nodes with the topic `t`. The last one is small, and doesn't lead.
fn with_a_small_follower() -> Cluster {
    let cluster = Cluster::with_topic_and(3, |node, config| {
        config.memory.state = if node == 2 { SMALL } else { 1 << 30 };
    });
    assert_ne!(cluster.leader(), 2);
    cluster
}

fn small_node() -> Cluster {
    Cluster::with_topic_and(1, |_, config| config.memory.state = SMALL)
}

fn try_commit(cluster: &mut Cluster, group: &str, offset: i64) -> ErrorCode {
    let answer = cluster.call(cluster.leader(), 8, &commit(group, &["t"], offset));
    ErrorCode(answer.topics[0].partitions[0].error_code)
}

/// Commits under new group ids until one is refused. Returns how many were taken.
fn fill_with_groups(cluster: &mut Cluster, prefix: &str) -> usize {
    let mut codes = (0..1000).map(|number| try_commit(cluster, &format!("{prefix}{number}"), 1));
    codes.position(|code| code == ErrorCode::POLICY_VIOLATION).expect("one is refused")
}

fn warnings(cluster: &mut Cluster, node: usize) -> Vec<String> {
    cluster.run_coarsely_ms(11_000);
    let answer = cluster.call(node, 4, &DescribeLogDirsRequest::default());
    NodeHealth::of(&answer.results[0]).unwrap_or_default().near_limits
}

#[test]
fn groups_are_refused_by_the_smallest_node_even_while_it_is_down_and_old_ones_go_on() {
    let cluster = &mut with_a_small_follower();
    cluster.kill(2);
    cluster.run_ms(5000);
    assert_eq!(fill_with_groups(cluster, "g"), GROUPS_IN_SMALL);
    assert_eq!(try_commit(cluster, "g0", 2), ErrorCode::NONE);
    let leader = cluster.leader();
    let joined = cluster.call(leader, 1, &subscribe("new", "member", &["t"]));
    assert_eq!(ErrorCode(joined.error_code), ErrorCode::POLICY_VIOLATION);
    assert!(joined.error_message.unwrap().contains("hutong group delete --idle"));
    assert_eq!(cluster.call(leader, 1, &subscribe("g1", "member", &["t"])).error_code, 0);

    cluster.call(leader, 2, &delete_groups(&["g2", "g3"]));
    assert_eq!(fill_with_groups(cluster, "h"), 2);
}

#[test]
fn existing_groups_stop_growing_before_the_node_is_full_and_commit_what_they_have() {
    let cluster = &mut small_node();
    cluster.create_topic("wide", 60);
    fill_with_groups(cluster, "g");
    // The codes for the partition that the group has an offset in, and for a further one.
    let widen = |cluster: &mut Cluster, number: usize| {
        let mut request = commit(&format!("g{number}"), &["t", "wide"], 2);
        let first = request.topics[1].partitions[0].clone();
        request.topics[1].partitions =
            (0..60).map(|index| first.clone().with_partition_index(index)).collect();
        let topics = cluster.call(0, 8, &request).topics;
        [0, 1].map(|topic| ErrorCode(topics[topic].partitions[0].error_code))
    };
    let codes = Vec::from_iter((0..GROUPS_IN_SMALL).map(|number| widen(cluster, number)));
    assert_eq!(codes[..16], [[ErrorCode::NONE; 2]; 16]);
    assert_eq!(codes[16..], [[ErrorCode::NONE, ErrorCode::POLICY_VIOLATION]; 17]);
    assert_eq!(widen(cluster, 0), [ErrorCode::NONE; 2]);
    let answer = cluster.call(0, 7, &committed(7, "g32", Some(&["t"])));
    assert_eq!(answer.topics[0].partitions[0].committed_offset, 2);
    let cure = "groups can't commit in further partitions";
    assert!(warnings(cluster, 0).iter().any(|warning| warning.contains(cure)));
    cluster.call(0, 2, &delete_groups(&["g0"]));
    assert_eq!(widen(cluster, 32), [ErrorCode::NONE; 2]);
}

#[test]
fn a_node_over_its_lowered_budget_starts_says_so_and_drops_nothing() {
    let cluster = &mut Cluster::with_topic(1);
    let groups = Vec::from_iter((0..2 * GROUPS_IN_SMALL).map(|number| format!("g{number}")));
    groups.iter().for_each(|group| assert_eq!(try_commit(cluster, group, 7), ErrorCode::NONE));
    cluster.kill(0);
    cluster.reconfigure(0, |config| config.memory.state = SMALL);
    cluster.restart(0);
    cluster.run_coarsely_ms(11_000);
    cluster.assert_said(0, "consumer groups and their offsets take 201 % of their limit");
    assert_eq!(fill_with_groups(cluster, "new"), 0);
    for group in &groups {
        let answer = cluster.call(0, 7, &committed(7, group, Some(&["t"])));
        assert_eq!(answer.topics[0].partitions[0].committed_offset, 7);
    }
}

#[test]
fn a_limit_is_announced_when_it_is_near_and_when_it_is_full_and_then_ends() {
    let cluster = &mut small_node();
    let words = "in Raft group 0, consumer groups and their offsets take";
    (0..25).for_each(|number| _ = try_commit(cluster, &format!("g{number}"), 1));
    assert_eq!((warnings(cluster, 0).len(), cluster.said(0, words)), (0, 0));
    (25..28).for_each(|number| _ = try_commit(cluster, &format!("g{number}"), 1));
    for _ in 0..2 {
        let [warning] = &warnings(cluster, 0)[..] else { panic!("not one warning") };
        assert!(warning.starts_with(&format!("{words} 85 %")), "{warning}");
        assert!(warning.ends_with("More memory for the smallest node raises the limit"));
        assert_eq!(cluster.shard(0).unwrap().stats().near_limits, [warning.as_str()]);
        assert_eq!(cluster.said(0, words), 1);
    }
    fill_with_groups(cluster, "h");
    assert_eq!((warnings(cluster, 0).len(), cluster.said(0, words)), (1, 2));
    let most = Vec::from_iter((0..20).map(|number| format!("g{number}")));
    cluster.call(0, 2, &delete_groups(&Vec::from_iter(most.iter().map(String::as_str))));
    assert_eq!(warnings(cluster, 0).len(), 0);
}

#[test]
fn each_limit_of_the_core_is_reported() {
    let uses = small_node().shard(0).unwrap().limit_uses();
    let missing = FilledLimit::ALL.iter().filter(|it| uses.iter().all(|used| used.limit != **it));
    let of_registry = ["schema_memory", "schema_entries", "subject_versions"];
    assert_eq!(Vec::from_iter(missing.map(|limit| limit.name())), of_registry);
}

#[test]
fn groups_that_fill_the_budget_leave_room_for_transactional_ids_and_queues() {
    let cluster = &mut small_node();
    fill_with_groups(cluster, "g");
    let mut try_id = |number| {
        let producer = Producer::new(&format!("id{number}"), Protocol::V2);
        ErrorCode(cluster.call(0, 5, &producer.init_request()).error_code)
    };
    // The first request may have to wait for a block of producer ids.
    try_id(0);
    let codes = Vec::from_iter((0..7).map(&mut try_id));
    assert_eq!(codes[..5], [ErrorCode::NONE; 5]);
    assert_eq!(codes[5..], [ErrorCode::POLICY_VIOLATION; 2]);
    assert_eq!(try_id(0), ErrorCode::NONE);

    cluster.produce(0, "t", -1);
    let mut delivered = |number| {
        let mut worker = Worker::join(cluster, &format!("queue{number}"), ("t", 0));
        worker.poll(cluster, 1).offsets().len()
    };
    assert_eq!(Vec::from_iter((0..2).map(&mut delivered)), [1; 2]);
    cluster.ask_coordinator("queue2", &beat("queue2", "member", 0, &["t"]));
    cluster.run_coarsely_ms(21_000);
    let groups = cluster.shard(0).unwrap().groups();
    assert_eq!(groups.iter().map(|group| group.log.stores.queues.iter().len()).sum::<usize>(), 2);
    cluster.assert_said(0, "queues take 100 % of their limit of 2");
}

#[test]
fn topics_that_the_smallest_node_has_no_memory_for_are_refused_also_in_one_request() {
    let cluster = &mut with_a_small_follower();
    let on_all_nodes = |names| {
        let mut request = create_topics(names, 30);
        request.topics.iter_mut().for_each(|topic| topic.replication_factor = 3);
        request
    };
    let answer = cluster.call(0, 7, &on_all_nodes(&["a", "b", "c"]));
    let codes = Vec::from_iter(answer.topics.iter().map(|topic| ErrorCode(topic.error_code)));
    assert_eq!(codes, [ErrorCode::NONE, ErrorCode::NONE, ErrorCode::POLICY_VIOLATION]);
    assert!(answer.topics[2].error_message.as_ref().unwrap().contains("delete and purge"));
    assert!(warnings(cluster, 0)[0].starts_with("topics, partitions, share groups and ACLs take"));
    cluster.purge_topic(0, "a");
    assert_eq!(cluster.call(0, 7, &on_all_nodes(&["c"])).topics[0].error_code, 0);
}

#[test]
fn a_share_group_without_room_is_refused_by_each_request_that_makes_one() {
    let cluster = &mut small_node();
    let alter = |cluster: &mut Cluster, group: &str| {
        ErrorCode(cluster.ask_coordinator(group, &alter_start(group, ("t", 0), 0)).error_code)
    };
    let mut codes = (0..100).map(|number| alter(cluster, &format!("g{number}")));
    let made = codes.position(|code| code == ErrorCode::POLICY_VIOLATION).expect("one is refused");
    assert!((40..50).contains(&made), "{made}");
    let joined = cluster.ask_coordinator("new", &beat("new", "member", 0, &["t"]));
    assert_eq!(ErrorCode(joined.error_code), ErrorCode::POLICY_VIOLATION);
    assert!(cluster.catalog().share_groups().get(&format!("g{made}")).is_none());
    assert_eq!(alter(cluster, "g0"), ErrorCode::NONE);
}

#[test]
fn the_longest_idle_producers_go_on_all_members_and_none_is_refused() {
    let cluster = &mut with_a_small_follower();
    cluster.create_topic("quiet", 1);
    let send = |cluster: &mut Cluster, topic, id, base_sequence| {
        let producer = BatchProducer { id, epoch: 0, base_sequence };
        let outcome = cluster.produce_as(producer, b"x", cluster.leader(), topic, -1);
        assert!(matches!(outcome, Outcome::At(_)), "{outcome:?}");
        outcome
    };
    // The lowest id is the busiest, and is alone in its partition.
    let mut last = Outcome::Nothing;
    for round in 0..20 {
        last = send(cluster, "quiet", 1, round);
        (0..50).for_each(|number| _ = send(cluster, "t", 100 + i64::from(50 * round + number), 0));
    }
    let known = |cluster: &Cluster, node| -> usize {
        let groups = cluster.shard(node).unwrap().groups().iter();
        groups.flat_map(|group| group.log.partitions.iter()).map(|it| it.producers.len()).sum()
    };
    for restarts in [false, true] {
        if restarts {
            cluster.restart_all();
            cluster.run_ms(5000);
        }
        for count in (0..3).map(|node| known(cluster, node)) {
            assert!((PRODUCERS_IN_SMALL / 2..=PRODUCERS_IN_SMALL).contains(&count), "{count}");
        }
        assert_eq!(send(cluster, "quiet", 1, 19), last);
        assert_eq!(send(cluster, "t", 1099, 0), Outcome::At(999));
    }
}

#[test]
fn a_share_group_goes_with_its_last_topic_from_level_7_on() {
    for (level, stays) in [(FeatureLevel::FLOOR, true), (FeatureLevel::NEWEST, false)] {
        let mut node = Node::plain_at(level).with_topic("t").with_topic("u");
        let cluster = &mut node.cluster;
        cluster.ask_coordinator("g", &beat("g", "member", 0, &["t", "u"]));
        cluster.run_ms(100);
        let exists = |cluster: &Cluster| cluster.catalog().share_groups().get("g").is_some();
        cluster.purge_topic(0, "t");
        assert!(exists(cluster));
        cluster.purge_topic(0, "u");
        assert_eq!(exists(cluster), stays);
    }
}

#[test]
fn the_list_of_groups_tells_idle_times_if_it_is_asked() {
    let cluster = &mut Cluster::with_topic(1);
    for group in ["old", "running"] {
        try_commit(cluster, group, 1);
    }
    cluster.pass_days(3);
    try_commit(cluster, "recent", 1);
    cluster.call(0, 1, &subscribe("running", "member", &["t"]));
    let mut idle_days = |request: &ListGroupsRequest| {
        let groups = cluster.call(0, 5, request).groups;
        Vec::from_iter(groups.iter().map(|it| Some(idle_groups::of(it)?.as_secs() / 86_400)))
    };
    let mut request = ListGroupsRequest::default();
    assert_eq!(idle_days(&request), [None; 3]);
    idle_groups::ask(&mut request);
    assert_eq!(idle_days(&request), [Some(3), Some(0), None]);
}
