//! Tests that only a leader with a majority says that an offset lies beyond its log's end.

use kafka_protocol::messages::{FetchRequest, FetchResponse};

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::Cluster;
use hutong_testkit::requests::fetch_from;

/// Node 0 leads the topic `t`, which has three records.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_topic(3);
    cluster.fill(0, -1, 0..3);
    cluster.run_ms(100);
    cluster
}

/// Fetches without a wait, with a long one, and in a session.
fn fetches_from(offset: i64) -> [FetchRequest; 3] {
    let request = || fetch_from("t", &[(0, offset)]).with_max_wait_ms(0);
    [request(), request().with_max_wait_ms(30_000), request().with_session_epoch(0)]
}

fn code(response: &FetchResponse) -> ErrorCode {
    ErrorCode(response.responses[0].partitions[0].error_code)
}

#[test]
fn a_replaced_leader_calls_no_offset_of_its_successor_out_of_range() {
    for is_cut_off in [false, true] {
        let cluster = &mut cluster();
        // A check that has passed earlier proves nothing later.
        let early = cluster.call(0, 12, &fetch_from("t", &[(0, 5)]));
        assert_eq!(code(&early), ErrorCode::OFFSET_OUT_OF_RANGE);
        cluster.pause(0, true);
        cluster.cut_off(0, true);
        let successor = cluster.first_that([1, 2], Cluster::leads);
        cluster.fill(successor, -1, 3..6);
        cluster.cut_off(0, is_cut_off);
        let calls = fetches_from(5).map(|request| cluster.send(0, 12, &request));
        assert!(cluster.leads(0), "it hasn't heard of its successor");
        cluster.pause(0, false);
        for call in calls {
            let response = call.within(cluster, 3000).expect("the wait ends");
            assert_eq!(code(&response), ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
    }
}

#[test]
fn a_leader_with_a_majority_says_so_at_once_and_needs_no_disk() {
    let cluster = &mut cluster();
    cluster.kill(2);
    (0..2).for_each(|node| cluster.stall_disk(node, true));
    for request in fetches_from(4) {
        assert_eq!(code(&cluster.call_within(0, 12, &request, 5)), ErrorCode::OFFSET_OUT_OF_RANGE);
    }
}

#[test]
fn the_other_partitions_of_the_fetch_get_their_records() {
    let cluster = &mut cluster();
    cluster.create_topic("empty", 1);
    let mut request = fetch_from("empty", &[(0, 1)]);
    let usual = fetch_from("t", &[(0, 0)]);
    request.topics.extend(usual.topics.clone());
    let response = cluster.call(0, 12, &request);
    assert_eq!(code(&response), ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(response.responses[1], cluster.call(0, 12, &usual).responses[0]);
}

#[test]
fn a_fetch_waits_for_slow_followers_and_a_client_may_leave_meanwhile() {
    let cluster = &mut cluster();
    (1..3).for_each(|node| cluster.pause(node, true));
    let [request, ..] = fetches_from(4);
    let leaving = cluster.new_connection(0);
    cluster.send_on(leaving, 12, &request);
    cluster.run_ms(5);
    cluster.hang_up(leaving);
    let call = cluster.send(0, 12, &request);
    assert!(call.within(cluster, 100).is_none());
    cluster.pause(1, false);
    assert_eq!(code(&call.answer(cluster)), ErrorCode::OFFSET_OUT_OF_RANGE);
}
