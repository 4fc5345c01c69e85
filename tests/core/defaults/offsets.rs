//! Tests of where consumer groups go on, and for how long.

use bytes::Bytes;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{OffsetCommitResponse, OffsetFetchRequest};

use hutong_core::shard::report::lag::OffsetsFrom;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::CONSUMER_GROUPS_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::admin::{On, raise_to, settings};
use hutong_testkit::requests::{
    self, committed, create_partitions, create_topic, delete_before, delete_groups, delete_offsets,
    join, produce, subscribe, sync,
};
use hutong_testkit::{Cluster, Node, decode, frame};

const RETENTION: &str = "offsets.retention.minutes";

/// A node with the topic `t`, which has two partitions and keeps its records.
fn node_at(level: FeatureLevel) -> Node {
    let mut node = Node::plain_at(level);
    node.call(5, &create_topic("t", 2, 1, &[("retention.ms", "-1")]));
    node
}

fn node() -> Node {
    node_at(FeatureLevel::NEWEST)
}

/// The node that coordinates a consumer group.
fn coordinator(cluster: &Cluster, group: &str) -> usize {
    leader_of(cluster, cluster.catalog().coordinator_of(group))
}

fn leader_of(cluster: &Cluster, group: RaftGroupId) -> usize {
    let mut all = cluster.shards();
    let found =
        all.find(|(_, shard)| shard.groups().get(group).is_some_and(|own| own.log.is_serving()));
    found.expect("it has a leader").0
}

fn commit(cluster: &mut Cluster, group: &str, partition: i32, offset: i64) {
    let mut request = requests::commit(group, &["t"], offset);
    request.topics[0].partitions[0].partition_index = partition;
    let answer = cluster.call(coordinator(cluster, group), 8, &request);
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
}

fn grow(cluster: &mut Cluster, count: i32) {
    let answer = cluster.call(0, 3, &create_partitions(&["t"], count));
    assert_eq!(answer.results[0].error_code, 0);
    cluster.run_ms(100);
}

fn of_partitions(version: i16, group: &str, count: i32) -> OffsetFetchRequest {
    let mut request = committed(version, group, Some(&["t"]));
    match &mut request.groups[..] {
        [group] => group.topics.as_mut().unwrap()[0].partition_indexes = (0..count).collect(),
        _ => request.topics.as_mut().unwrap()[0].partition_indexes = (0..count).collect(),
    }
    request
}

/// Where a consumer of the group is told to begin each partition. Old versions, and tools that ask
/// for all offsets, must be told the same.
#[track_caller]
fn starts(cluster: &mut Cluster, group: &str) -> Vec<i64> {
    let count = cluster.catalog().topic(b"t").unwrap().partitions.len() as i32;
    let at = coordinator(cluster, group);
    let new = cluster.call(at, 8, &of_partitions(8, group, count)).groups.remove(0);
    assert_eq!(new.error_code, 0);
    let told = Vec::from_iter(new.topics[0].partitions.iter().map(|it| it.committed_offset));
    let old = cluster.call(at, 1, &of_partitions(1, group, count));
    assert_eq!(told, Vec::from_iter(old.topics[0].partitions.iter().map(|it| it.committed_offset)));
    let mut listed = vec![-1; told.len()];
    for topic in cluster.call(at, 5, &committed(5, group, None)).topics {
        topic.partitions.iter().for_each(|it| {
            listed[it.partition_index as usize] = it.committed_offset;
        });
    }
    assert_eq!(told, listed);
    told
}

/// Writes three records to a partition, and deletes the first two.
fn lose_first_records(cluster: &mut Cluster, partition: i32) {
    let group = cluster.catalog().topic(b"t").unwrap().partitions[partition as usize].group;
    let (leader, mut request) = (leader_of(cluster, group), produce(&["t"], 10));
    request.topic_data[0].partition_data[0].index = partition;
    (0..3).for_each(|_| _ = cluster.call(leader, 9, &request));
    let answer = cluster.call(leader, 2, &delete_before("t", partition, 2));
    assert_eq!(answer.topics[0].partitions[0].low_watermark, 2);
}

fn shown_retention(node: &mut Node) -> String {
    let all = node.call(4, &settings(On::Broker("0"))).results.remove(0).configs;
    all.into_iter().find(|it| it.name.as_str() == RETENTION).unwrap().value.unwrap().to_string()
}

#[test]
fn offsets_stay_for_years_and_the_shown_retention_can_be_set() {
    let mut node = node();
    commit(&mut node.cluster, "g", 0, 7);
    node.cluster.pass_days(1000);
    assert_eq!(starts(&mut node.cluster, "g"), [7, -1]);
    let shown = shown_retention(&mut node);
    assert_eq!(shown, i32::MAX.to_string());
    node.cluster.configure(None, RETENTION, &shown);
    node.cluster.pass_days(1000);
    assert_eq!(starts(&mut node.cluster, "g"), [7, -1]);
    node.cluster.purge_topic(0, "t");
    node.cluster.pass_days(1);
    let groups = node.cluster.shard(0).unwrap().groups();
    assert!(groups.iter().all(|group| group.log.stores.consumer_groups.is_empty()));
}

#[test]
fn offsets_expire_after_a_week_until_the_level_rises() {
    let mut node = node_at(FeatureLevel::FLOOR);
    assert_eq!(shown_retention(&mut node), "10080");
    commit(&mut node.cluster, "early", 0, 7);
    node.cluster.pass_days(5);
    commit(&mut node.cluster, "late", 0, 7);
    node.cluster.pass_days(3);
    assert_eq!(node.call(1, &raise_to(6)).error_code, 0);
    node.cluster.pass_days(100);
    assert_eq!(["early", "late"].map(|group| starts(&mut node.cluster, group)[0]), [-1, 7]);
}

#[test]
fn the_retention_time_of_a_commit_counts() {
    let mut node = node();
    node.call(2, &requests::commit("g", &["t"], 7).with_retention_time_ms(2 * 86_400_000));
    for (days, offset) in [(1, 7), (2, -1)] {
        node.cluster.pass_days(days);
        assert_eq!(starts(&mut node.cluster, "g")[0], offset);
    }
}

#[test]
fn the_longest_idle_groups_make_room_for_new_ones() {
    let mut node = node();
    let cluster = &mut node.cluster;
    for group in ["idle", "with-a-member", "used-again"] {
        commit(cluster, group, 0, 7);
    }
    cluster.configure(None, "group.consumer.session.timeout.ms", "2000000000");
    cluster.call(0, 1, &subscribe("with-a-member", "one", &["t"]));
    let connection = cluster.new_connection(0);
    for thousand in 0..=CONSUMER_GROUPS_MAX / 1000 {
        let request = |number| requests::commit(&format!("{thousand}-{number}"), &["t"], 1);
        let frames = Vec::from_iter((0..1000).flat_map(|it| frame(8, &request(it))));
        cluster.write(connection, &frames);
        cluster.run_ms(50);
        for _ in 0..1000 {
            let answer: OffsetCommitResponse = decode(8, cluster.take_answer(connection).unwrap());
            assert_eq!(answer.topics[0].partitions[0].error_code, 0);
        }
        commit(cluster, "used-again", 0, 7);
    }
    let groups = ["idle", "0-0", "with-a-member", "used-again", "50-0"];
    assert_eq!(groups.map(|group| starts(cluster, group)[0]), [-1, -1, 7, 7, 1]);
    assert_eq!(cluster.said(0, "the longest idle consumer groups are deleted"), 2);
}

#[test]
fn only_groups_that_are_idle_for_a_week_make_room_in_memory() {
    let mut node = Node::plain_with(|config| config.memory.consumer_groups = 8000).with_topic("t");
    let (cluster, groups) = (&mut node.cluster, ["e", "d", "c", "b", "a"]);
    let kept = |cluster: &mut Cluster| groups.map(|group| starts(cluster, group)[0] == 7);
    for group in groups {
        commit(cluster, group, 0, 7);
        cluster.pass_days(1);
    }
    assert_eq!(kept(cluster), [true; 5]);
    for (name, value) in [("hutong.retention.hold", "true"), (RETENTION, "1000000")] {
        cluster.configure(None, name, value);
        cluster.pass_days(30);
        assert_eq!(kept(cluster), [true; 5], "{name}");
        cluster.configure(None, RETENTION, "1000000");
        cluster.configure(None, "hutong.retention.hold", "false");
    }
    cluster.configure(None, RETENTION, &i32::MAX.to_string());
    cluster.pass_days(30);
    assert_eq!(kept(cluster), [false, false, true, true, true]);
    cluster.assert_said(0, "MiB: d, e. Each was idle for");
}

#[test]
fn a_group_without_members_begins_only_later_partitions_at_their_first_records() {
    let mut node = node();
    commit(&mut node.cluster, "g", 0, 7);
    grow(&mut node.cluster, 4);
    commit(&mut node.cluster, "later", 0, 7);
    lose_first_records(&mut node.cluster, 3);
    let check = |node: &mut Node| {
        assert_eq!(starts(&mut node.cluster, "g"), [7, -1, 0, 2]);
        assert_eq!(starts(&mut node.cluster, "later"), [7, -1, -1, -1]);
        assert_eq!(starts(&mut node.cluster, "never"), [-1; 4]);
    };
    check(&mut node);
    // The first start reads the journal, and the second one a checkpoint.
    node.restart();
    check(&mut node);
    node.stop();
    node.restart();
    node.cluster.pass_days(100);
    check(&mut node);
    let report = node.cluster.shard(0).unwrap().committed_offsets(&OffsetsFrom::START);
    let with_lag = report.consumer_groups[0].offsets.iter().map(|it| it.partition);
    assert_eq!(Vec::from_iter(with_lag), [0, 2, 3]);
    commit(&mut node.cluster, "g", 2, 5);
    assert_eq!(starts(&mut node.cluster, "g"), [7, -1, 5, 2]);
}

/// Joins a classic group as its only member, and takes these partitions of `t`.
fn take(node: &mut Node, partitions: &[i32]) {
    let call = node.cluster.send(0, 2, &join("classic").with_rebalance_timeout_ms(20_000));
    let joined = node.answer(&call, 5000);
    let mut bytes = b"\0\0\0\0\0\x01\0\x01t".to_vec();
    bytes.extend((partitions.len() as i32).to_be_bytes());
    bytes.extend(partitions.iter().chain(&[-1]).flat_map(|number| number.to_be_bytes()));
    let own = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(Bytes::from(bytes));
    let request = sync("classic", &joined.member_id, joined.generation_id);
    assert_eq!(node.call(2, &request.with_assignments(vec![own])).error_code, 0);
}

#[test]
fn members_that_have_not_committed_begin_a_new_partition_at_its_first_record() {
    let mut node = node();
    take(&mut node, &[0, 1]);
    assert_eq!(node.call(1, &subscribe("modern", "one", &["t"])).error_code, 0);
    grow(&mut node.cluster, 3);
    for group in ["classic", "modern"] {
        assert_eq!(starts(&mut node.cluster, group), [-1, -1, 0]);
    }
}

/// A classic leader assigns by the metadata of any node, which may be ahead of the coordinator's.
#[test]
fn an_assigned_partition_that_the_coordinator_has_not_heard_of_is_new() {
    let mut node = node();
    take(&mut node, &[0, 1, 2]);
    let told = node.call(5, &of_partitions(5, "classic", 4)).topics.remove(0).partitions;
    assert_eq!(Vec::from_iter(told.iter().map(|it| it.committed_offset)), [-1, -1, 0, -1]);
}

#[test]
fn groups_from_before_the_rise_begin_the_partitions_that_come_after_it() {
    let mut node = node_at(FeatureLevel::FLOOR);
    commit(&mut node.cluster, "g", 0, 7);
    take(&mut node, &[0, 1]);
    grow(&mut node.cluster, 3);
    assert_eq!(starts(&mut node.cluster, "g"), [7, -1, -1]);
    let groups = node.cluster.shard(0).unwrap().groups();
    let mut stored = groups.iter().flat_map(|group| group.log.stores.consumer_groups.groups());
    assert!(stored.all(|(_, group)| group.topics.is_empty()), "release 0.5.0 can't read them");
    drop(stored);
    assert_eq!(node.call(1, &raise_to(6)).error_code, 0);
    grow(&mut node.cluster, 4);
    assert_eq!(starts(&mut node.cluster, "g"), [7, -1, -1, 0]);
    assert_eq!(starts(&mut node.cluster, "classic"), [-1, -1, -1, 0]);
}

#[test]
fn a_deleted_offset_does_not_come_back_as_the_first_record() {
    let mut node = node();
    let cluster = &mut node.cluster;
    let delete = |cluster: &mut Cluster, partition| {
        let mut request = delete_offsets("g", &["t"]);
        request.topics[0].partitions[0].partition_index = partition;
        assert_eq!(cluster.call(0, 0, &request).topics[0].partitions[0].error_code, 0);
    };
    commit(cluster, "g", 0, 7);
    grow(cluster, 5);
    commit(cluster, "g", 3, 1);
    delete(cluster, 3);
    delete(cluster, 4);
    assert_eq!(starts(cluster, "g"), [7, -1, 0, -1, -1]);
    // Without any offset in the topic, the group no longer reads it.
    cluster.create_topic("other", 1);
    cluster.call(0, 8, &requests::commit("g", &["other"], 1));
    delete(cluster, 0);
    grow(cluster, 6);
    let listed = cluster.call(0, 5, &committed(5, "g", None)).topics;
    assert_eq!(Vec::from_iter(listed.iter().map(|topic| topic.name.as_str())), ["other"]);
    commit(cluster, "g", 0, 7);
    grow(cluster, 7);
    assert_eq!(cluster.call(0, 2, &delete_groups(&["g"])).results[0].error_code, 0);
    assert_eq!(starts(cluster, "g"), [-1; 7]);
}

#[test]
fn an_expired_offset_does_not_come_back_as_the_first_record() {
    let mut node = node();
    let cluster = &mut node.cluster;
    cluster.configure(None, RETENTION, "10080");
    commit(cluster, "g", 0, 7);
    grow(cluster, 4);
    commit(cluster, "g", 2, 1);
    cluster.pass_days(5);
    commit(cluster, "g", 0, 8);
    cluster.pass_days(5);
    assert_eq!(starts(cluster, "g"), [8, -1, -1, 0]);
    cluster.pass_days(5);
    assert_eq!(starts(cluster, "g"), [-1; 4]);
}

#[test]
fn the_log_start_comes_from_another_shard() {
    let mut node = Node::plain_with(|config| config.shards = 2).with_topic("t");
    let cluster = &mut node.cluster;
    commit(cluster, "g", 0, 7);
    grow(cluster, 3);
    (1..3).for_each(|partition| lose_first_records(cluster, partition));
    assert_eq!(starts(cluster, "g"), [7, 2, 2]);
}

#[test]
fn the_log_start_comes_from_another_node_also_after_a_failover() {
    let mut cluster = Cluster::start_with(3, |_, config| config.groups = 3);
    cluster.create_topic_at(0, "t", 1);
    cluster.run_ms(100);
    commit(&mut cluster, "g", 0, 7);
    grow(&mut cluster, 4);
    (1..4).for_each(|partition| lose_first_records(&mut cluster, partition));
    assert_eq!(starts(&mut cluster, "g"), [7, 2, 2, 2]);
    cluster.kill(coordinator(&cluster, "g"));
    cluster.run_ms(5000);
    assert_eq!(starts(&mut cluster, "g"), [7, 2, 2, 2]);
}

#[test]
fn a_consumer_waits_for_the_leader_of_a_new_partition_and_a_tool_does_not() {
    let mut node = Node::plain_with(|config| config.shards = 2).with_topic("t");
    let cluster = &mut node.cluster;
    commit(cluster, "g", 0, 7);
    grow(cluster, 3);
    let at = coordinator(cluster, "g");
    cluster.pause(1 - at, true);
    let refused = cluster.call_within(at, 5, &of_partitions(5, "g", 3), 2000);
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
    let listed = cluster.call_within(at, 5, &committed(5, "g", None), 2000);
    assert_eq!((listed.error_code, listed.topics[0].partitions.len()), (0, 3));
    cluster.pause(1 - at, false);
    assert_eq!(starts(cluster, "g"), [7, 0, 0]);
}
