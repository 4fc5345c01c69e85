//! Tests of where consumer groups go on, and for how long.

use bytes::Bytes;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest};

use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_core::shard::report::lag::OffsetsFrom;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::CONSUMER_GROUPS_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::admin::{On, settings};
use hutong_testkit::requests::{
    self, committed, create_partitions, create_topic, delete_before, delete_groups, delete_offsets,
    join, produce, subscribe, sync,
};
use hutong_testkit::transactions::{Isolation, fetch_request, values_in};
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
    let leader = leader_of(cluster, group);
    let mut request = produce(&["t"], 10);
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
fn the_retention_time_of_a_commit_counts() {
    let mut node = node();
    node.call(2, &requests::commit("g", &["t"], 7).with_retention_time_ms(2 * 86_400_000));
    for (days, offset) in [(1, 7), (2, -1)] {
        node.cluster.pass_days(days);
        assert_eq!(starts(&mut node.cluster, "g")[0], offset);
    }
}

/// Commits an offset for each of these new groups. Returns the error codes.
fn commit_once_each(cluster: &mut Cluster, groups: impl Iterator<Item = String>) -> Vec<i16> {
    let connection = cluster.new_connection(0);
    let mut codes = Vec::new();
    for some in Vec::from_iter(groups).chunks(1000) {
        let frames = some.iter().flat_map(|group| frame(8, &requests::commit(group, &["t"], 1)));
        cluster.write(connection, &Vec::from_iter(frames));
        cluster.run_ms(50);
        codes.extend(some.iter().map(|_| {
            let answer: OffsetCommitResponse = decode(8, cluster.take_answer(connection).unwrap());
            answer.topics[0].partitions[0].error_code
        }));
    }
    codes
}

#[test]
fn new_groups_are_refused_until_old_ones_have_been_idle_for_a_week() {
    let mut node = node();
    let cluster = &mut node.cluster;
    for group in ["paused", "with-a-member", "used-again"] {
        commit(cluster, group, 0, 7);
    }
    cluster.configure(None, "group.consumer.session.timeout.ms", "2000000000");
    cluster.call(0, 1, &subscribe("with-a-member", "one", &["t"]));
    let one_off = (0..CONSUMER_GROUPS_MAX).map(|number| format!("one-off-{number}"));
    assert!(commit_once_each(cluster, one_off).iter().all(|code| *code == 0));
    let newcomer = |cluster: &mut Cluster| {
        ErrorCode(commit_once_each(cluster, ["newcomer".to_owned()].into_iter())[0])
    };
    let groups = ["paused", "one-off-0", "with-a-member", "used-again", "one-off-50000"];
    cluster.pass_days(6);
    assert_eq!(newcomer(cluster), ErrorCode::POLICY_VIOLATION);
    cluster.assert_said(0, "consumer groups take 100 % of their limit of 100000");
    commit(cluster, "used-again", 0, 8);
    assert_eq!(groups.map(|group| starts(cluster, group)[0]), [7, 1, 7, 8, 1]);

    cluster.pass_days(2);
    assert_eq!(groups.map(|group| starts(cluster, group)[0]), [-1, -1, 7, 8, 1]);
    assert_eq!(newcomer(cluster), ErrorCode::NONE);
    cluster.assert_said(0, " paused. Each was idle for");
}

/// Some clients commit nothing while their topic is quiet.
#[test]
fn a_group_whose_last_member_has_just_left_is_not_idle() {
    let mut node = Node::plain_with(|config| config.memory.consumer_groups = 8000).with_topic("t");
    let cluster = &mut node.cluster;
    commit(cluster, "g", 0, 7);
    cluster.configure(None, "group.consumer.session.timeout.ms", "2000000000");
    cluster.call(0, 1, &subscribe("g", "one", &["t"]));
    cluster.pass_days(10);
    let leave = subscribe("g", "one", &["t"]).with_member_epoch(-1);
    assert_eq!(cluster.call(0, 1, &leave).error_code, 0);
    cluster.run_ms(100);
    cluster.restart_all();
    commit(cluster, "other", 0, 7);
    cluster.pass_days(6);
    assert_eq!(starts(cluster, "g"), [7]);
    commit(cluster, "other", 0, 7);
    cluster.pass_days(2);
    assert_eq!(starts(cluster, "g"), [-1]);
}

#[test]
fn only_groups_that_are_idle_for_a_week_make_room_in_memory() {
    let mut node =
        Node::plain_with(|config| config.memory.consumer_groups = 16_000).with_topic("t");
    let cluster = &mut node.cluster;
    let groups = ["e", "d", "c", "b", "a"];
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

/// Joins a classic group as its only member, and takes these partitions of `t`. Returns the
/// member's request to commit offset 7 in partition 0.
fn take(node: &mut Node, partitions: &[i32]) -> OffsetCommitRequest {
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
    requests::commit("classic", &["t"], 7)
        .with_member_id(joined.member_id)
        .with_generation_id_or_member_epoch(joined.generation_id)
}

#[test]
fn a_group_only_begins_a_new_partition_at_its_first_record_once_it_has_committed() {
    let mut node = node();
    let classic = take(&mut node, &[0, 1]);
    let joined = node.call(1, &subscribe("modern", "one", &["t"]));
    let modern = requests::commit("modern", &["t"], 7)
        .with_member_id(requests::text("one"))
        .with_generation_id_or_member_epoch(joined.member_epoch);
    grow(&mut node.cluster, 3);
    for (group, commit) in [("classic", classic), ("modern", modern)] {
        assert_eq!(starts(&mut node.cluster, group), [-1, -1, -1]);
        assert_eq!(node.call(9, &commit).topics[0].partitions[0].error_code, 0);
        assert_eq!(starts(&mut node.cluster, group), [7, -1, 0]);
    }
}

/// A classic leader assigns by the metadata of any node, which may be ahead of the coordinator's.
#[test]
fn an_assigned_partition_that_the_coordinator_has_not_heard_of_is_new() {
    let mut node = node();
    let commit = take(&mut node, &[0, 1, 2]);
    node.call(9, &commit);
    let told = node.call(5, &of_partitions(5, "classic", 4)).topics.remove(0).partitions;
    assert_eq!(Vec::from_iter(told.iter().map(|it| it.committed_offset)), [7, -1, 0, -1]);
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

/// Three nodes with a topic of one replica. Its group `g` has a member, and has committed in
/// partition 0. The returned partition was added since, and has lost its first two records. Its
/// node is returned, too, and doesn't coordinate the group.
fn with_new_partition_elsewhere() -> (Cluster, i32, usize) {
    let mut cluster = Cluster::start_with(3, |_, config| config.groups = 3);
    cluster.change(0, Change::AddGroups { count: 3, copies: 1 }).expect("they are added");
    cluster.run_ms(2000);
    let topic = create_topic("t", 1, 1, &[("retention.ms", "-1")]);
    assert_eq!(cluster.call(0, 7, &topic).topics[0].error_code, 0);
    cluster.run_ms(100);
    commit(&mut cluster, "g", 0, 7);
    let at = coordinator(&cluster, "g");
    cluster.call(at, 1, &subscribe("g", "one", &["t"]));
    grow(&mut cluster, 4);
    let partition = (1..4).find(|number| cluster.leader_of(("t", *number)) != at).unwrap();
    lose_first_records(&mut cluster, partition);
    let holder = cluster.leader_of(("t", partition));
    (cluster, partition, holder)
}

#[test]
fn a_new_partition_without_a_leader_stops_no_other_and_loses_no_record() {
    for coordinator_restarts in [false, true] {
        let (mut cluster, partition, holder) = with_new_partition_elsewhere();
        let cluster = &mut cluster;
        let refused = cluster.fetch_once(("t", partition), 0, Isolation::Uncommitted);
        assert_eq!(ErrorCode(refused.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
        cluster.kill(holder);
        cluster.run_ms(5000);
        assert_eq!(starts(cluster, "g"), [7, 0, 0, 0]);
        if coordinator_restarts {
            let at = coordinator(cluster, "g");
            cluster.kill(at);
            cluster.restart(at);
            cluster.run_ms(5000);
        }

        // The consumer asks as soon as the partition has a leader again.
        cluster.restart(holder);
        let request = fetch_request(("t", partition), 0, Isolation::Uncommitted);
        let answer = loop {
            let answer =
                cluster.call(holder, 12, &request).responses.remove(0).partitions.remove(0);
            if ErrorCode(answer.error_code) != ErrorCode::NOT_LEADER_OR_FOLLOWER {
                break answer;
            }
            cluster.run_ms(1);
        };
        let (values, next) = values_in(&answer, 0, Isolation::Uncommitted);
        assert_eq!((answer.error_code, values.len(), next), (0, 1, 3));
        let other = cluster.fetch_once(("t", partition), 1, Isolation::Uncommitted);
        assert_eq!(ErrorCode(other.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
    }
}
