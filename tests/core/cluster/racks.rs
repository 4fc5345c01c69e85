//! Tests consumers that read from a follower in their rack, and Kafka's requests about leaders.

use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ElectLeadersRequest, FetchRequest, MetadataRequest, TopicName};

use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::text;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::Cluster;
use hutong_testkit::requests::fetch_from;

const RACKS: [&str; 3] = ["a", "b", "c"];

/// Node 0 leads the topic `t`, which has three records.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_topic_and(3, |node, config| config.rack = RACKS[node].into());
    cluster.fill(0, -1, 0..3);
    cluster.run_ms(100);
    cluster
}

/// The topic `t` is empty. The first records of the topic `old` are no longer in any cache.
fn cluster_with_old_records() -> Cluster {
    let mut cluster = Cluster::with_topic_and(3, |node, config| {
        (config.rack, config.journal_cache_bytes) = (RACKS[node].into(), 16 << 10);
    });
    cluster.create_topic("old", 1);
    (0..20).for_each(|_| _ = cluster.produce_value(0, "old", -1, &[0; 8000]));
    cluster
}

fn from(rack: &str, offset: i64) -> FetchRequest {
    fetch_from("t", &[(0, offset)]).with_rack_id(text(rack))
}

/// The error, the preferred replica, and whether there are records.
fn seen(part: &PartitionData) -> (ErrorCode, i32, bool) {
    let has_records = part.records.as_ref().is_some_and(|it| !it.is_empty());
    (ErrorCode(part.error_code), part.preferred_read_replica.0, has_records)
}

fn fetch(cluster: &mut Cluster, node: usize, request: &FetchRequest) -> (ErrorCode, i32, bool) {
    seen(&cluster.call_within(node, 12, request, 5).responses[0].partitions[0])
}

const SERVED: (ErrorCode, i32, bool) = (ErrorCode::NONE, -1, true);
const TO_LEADER: (ErrorCode, i32, bool) = (ErrorCode::NONE, 0, false);
const REFUSED: (ErrorCode, i32, bool) = (ErrorCode::NOT_LEADER_OR_FOLLOWER, -1, false);

#[test]
fn a_consumer_is_sent_to_its_rack_at_once_and_served_there() {
    let mut cluster = cluster();
    let brokers = cluster.call(1, 12, &MetadataRequest::default()).brokers;
    assert!(brokers.iter().map(|it| it.rack.as_deref()).eq(RACKS.map(Some)));
    for request in [from("b", 0), from("b", 3).with_max_wait_ms(500).with_session_epoch(0)] {
        assert_eq!(fetch(&mut cluster, 0, &request), (ErrorCode::NONE, 1000, false));
    }
    for (node, rack, told) in [
        (1, "b", SERVED),
        (0, "a", SERVED),
        (0, "z", SERVED),
        (1, "c", TO_LEADER),
        (1, "", REFUSED),
    ] {
        assert_eq!(fetch(&mut cluster, node, &from(rack, 0)), told, "node {node}, rack {rack}");
    }
}

#[test]
fn a_consumer_is_sent_to_its_rack_at_any_moment() {
    let mut cluster = cluster();
    for _ in 0..700 {
        assert_eq!(fetch(&mut cluster, 0, &from("c", 0)), (ErrorCode::NONE, 2000, false));
        cluster.run_ms(1);
    }
}

#[test]
fn a_follower_that_is_elected_during_a_fetch_calls_no_offset_out_of_range_that_it_has_by_then() {
    let mut cluster = cluster_with_old_records();
    cluster.run_ms(100);
    cluster.cut_off(1, true);
    cluster.fill(0, -1, 0..3);
    cluster.hang(1, |output| matches!(output, Output::ReadJournal { .. }));
    let mut request = from("b", 2);
    request.topics.extend(fetch_from("old", &[(0, 0)]).topics);
    let call = cluster.send(1, 12, &request);
    cluster.run_ms(5);
    cluster.cut_off(1, false);
    cluster.run_ms(500);
    cluster.hand_over(("t", 0), 1);
    cluster.hang(1, |_| false);
    let answer = call.answer(&mut cluster);
    assert_eq!(seen(&answer.responses[0].partitions[0]), (ErrorCode::NONE, -1, false));
}

#[test]
fn a_node_that_loses_its_replica_during_a_fetch_sends_the_consumer_to_the_leader() {
    for has_session in [false, true] {
        let mut cluster = cluster_with_old_records();
        cluster.fill(0, -1, 0..3);
        cluster.run_ms(100);
        let mut request = from("b", 2);
        if has_session {
            let id = cluster.call(1, 12, &request.clone().with_session_epoch(0)).session_id;
            assert_ne!(id, 0);
            request = request.with_session_id(id).with_session_epoch(1);
        }
        cluster.hang(1, |output| matches!(output, Output::ReadJournal { .. }));
        // The first partition has records in the cache, and the second waits for the disk.
        request.topics.extend(fetch_from("old", &[(0, 0)]).topics);
        let call = cluster.send(1, 12, &request);
        cluster.change(0, Change::Remove { node: NodeId(1) }).expect("it is accepted");
        cluster.run_ms(8000);
        assert_eq!(cluster.said(1, "was deleted here"), 1);
        cluster.hang(1, |_| false);
        let first = &call.answer(&mut cluster).responses[0];
        let told = (first.topic.as_str(), seen(&first.partitions[0]));
        assert_eq!(told, ("t", TO_LEADER), "with a session: {has_session}");
    }
}

#[test]
fn only_the_leader_says_that_an_offset_is_out_of_range() {
    let mut cluster = cluster();
    cluster.delete_records(0, "t", 1);
    cluster.run_ms(100);
    for offset in [0, 9] {
        assert_eq!(fetch(&mut cluster, 1, &from("b", offset)), TO_LEADER);
        assert_eq!(
            fetch(&mut cluster, 0, &from("b", offset)),
            (ErrorCode::OFFSET_OUT_OF_RANGE, -1, false)
        );
    }
}

#[test]
fn a_follower_with_consumers_hears_of_each_commit_at_once() {
    let mut cluster = cluster();
    fetch(&mut cluster, 0, &from("b", 0));
    for offset in 3..13 {
        let waiting = cluster.send(1, 12, &from("b", offset).with_max_wait_ms(5000));
        cluster.run_ms(7);
        cluster.fill(0, -1, offset..offset + 1);
        let answer = waiting.within(&mut cluster, 3).expect("it doesn't wait for a tick");
        assert_eq!(seen(&answer.responses[0].partitions[0]), SERVED);
    }
}

#[test]
fn a_follower_that_is_cut_off_gives_its_consumers_back_to_the_leader() {
    let mut cluster = cluster();
    let waiting = cluster.send(1, 12, &from("b", 3).with_max_wait_ms(30_000));
    cluster.cut_off(1, true);
    let answer = waiting.within(&mut cluster, 1000).expect("the long poll ends");
    assert_eq!(seen(&answer.responses[0].partitions[0]), TO_LEADER);
    cluster.run_ms(700);
    assert_eq!(fetch(&mut cluster, 1, &from("b", 0)), TO_LEADER);
    assert_eq!(fetch(&mut cluster, 0, &from("b", 0)), SERVED);
    cluster.cut_off(1, false);
    cluster.run_ms(4000);
    assert_eq!(fetch(&mut cluster, 1, &from("b", 0)), SERVED);
}

#[test]
fn a_follower_that_gives_its_group_away_sends_older_consumers_to_the_leader() {
    let mut cluster = cluster();
    let all = MetadataRequest::default().with_topics(None);
    let mut request = from("b", 0);
    request.topics[0].topic_id = cluster.call(0, 12, &all).topics[0].topic_id;
    request.topics[0].topic = TopicName::default();
    let ask = |cluster: &mut Cluster, version| {
        seen(&cluster.call_within(1, version, &request, 5).responses[0].partitions[0])
    };
    assert_eq!(ask(&mut cluster, 13), SERVED);
    cluster.change(0, Change::Remove { node: NodeId(1) }).expect("two are left");
    cluster.run_ms(3000);
    assert_eq!(cluster.groups_of(1), 0);
    assert_eq!([13, 14].map(|version| ask(&mut cluster, version)), [TO_LEADER, REFUSED]);
}

#[test]
fn an_election_waits_for_the_preferred_leader() {
    let mut cluster = cluster();
    let topic =
        TopicPartitions::default().with_topic(TopicName(text("t"))).with_partitions(vec![0, 1]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
    let elect = |cluster: &mut Cluster| {
        let results =
            cluster.call(1, 2, &request).replica_election_results.remove(0).partition_result;
        assert_eq!(ErrorCode(results[1].error_code), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        ErrorCode(results[0].error_code)
    };
    assert_eq!(elect(&mut cluster), ErrorCode::ELECTION_NOT_NEEDED);
    cluster.kill(0);
    cluster.run_ms(2000);
    assert_eq!(elect(&mut cluster), ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
    cluster.restart(0);
    let mut code = ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE;
    while code == ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE {
        assert!(cluster.now_ms() < 60_000);
        code = elect(&mut cluster);
    }
    assert_eq!((code, cluster.leader()), (ErrorCode::NONE, 0));
}
