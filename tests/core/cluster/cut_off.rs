//! Tests deletions and changes of rights while a node that has a partition's only replica is away.

use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{BrokerId, DeleteTopicsRequest, DeleteTopicsResponse};

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::silent_nodes::SilentNodes;
use hutong_protocol::model::ids::CATALOG_GROUP;
use hutong_testkit::requests::{create_topic, delete_topics, metadata};
use hutong_testkit::{Cluster, Outcome};

/// The node with the only replica of the topic `single`.
const HOLDER: usize = 2;
const TIMEOUT_MS: u64 = 8000;

fn create_on(cluster: &mut Cluster, name: &str, nodes: &[usize]) {
    let brokers = nodes.iter().map(|node| BrokerId(1000 * *node as i32)).collect();
    let mut request = create_topic(name, -1, -1, &[]);
    request.topics[0]
        .assignments
        .push(CreatableReplicaAssignment::default().with_broker_ids(brokers));
    assert_eq!(cluster.call_within(0, 7, &request, 1000).topics[0].error_code, 0);
    cluster.run_ms(4000);
}

/// Three nodes with the topic `t` on all of them, and the topic `single`.
fn with_single() -> Cluster {
    let mut cluster = Cluster::with_topic(3);
    create_on(&mut cluster, "single", &[HOLDER]);
    assert_eq!(cluster.produce(HOLDER, "single", -1), Outcome::At(0));
    cluster
}

fn deletion(topics: &[&str]) -> DeleteTopicsRequest {
    delete_topics(6, topics).with_timeout_ms(TIMEOUT_MS as i32)
}

fn delete(cluster: &mut Cluster, node: usize, topic: &str) -> DeletableTopicResult {
    cluster.call(node, 6, &deletion(&[topic])).responses.remove(0)
}

fn codes(response: &DeleteTopicsResponse) -> Vec<ErrorCode> {
    response.responses.iter().map(|topic| ErrorCode(topic.error_code)).collect()
}

#[track_caller]
fn assert_timed_out(answer: &DeletableTopicResult, words: &str) {
    assert_eq!(ErrorCode(answer.error_code), ErrorCode::REQUEST_TIMED_OUT);
    let message = answer.error_message.as_deref().unwrap_or_default();
    assert!(message.contains(words), "{message}");
}

fn has_topic(cluster: &Cluster, node: usize, name: &str) -> bool {
    cluster.shard(node).expect("it runs").catalog().topic(name.as_bytes()).is_some()
}

fn takes_record(cluster: &mut Cluster, node: usize, topic: &str) -> bool {
    matches!(cluster.produce(node, topic, -1), Outcome::At(_))
}

fn silent_nodes(cluster: &mut Cluster) -> Vec<u32> {
    let answer = cluster.call(0, 12, &SilentNodes::ask(metadata(&[]), u64::MAX));
    SilentNodes::of(&answer).expect("it knows the field").nodes.into_iter().collect()
}

#[test]
fn a_topic_stays_while_its_only_holder_is_cut_off_and_keeps_what_that_acknowledges() {
    let mut cluster = with_single();
    cluster.cut_off(HOLDER, true);
    cluster.run_ms(1000);
    for node in [0, 1] {
        assert_timed_out(&delete(&mut cluster, node, "single"), "isn't deleted, since node 2");
    }
    // Without a timeout, librdkafka would take REQUEST_TIMED_OUT for a success.
    let hurried = cluster.call(0, 6, &deletion(&["single"]).with_timeout_ms(0));
    assert_eq!(codes(&hurried), [ErrorCode::BROKER_NOT_AVAILABLE]);
    assert_eq!(cluster.produce(HOLDER, "single", -1), Outcome::At(1));
    cluster.cut_off(HOLDER, false);
    cluster.run_ms(4000);
    assert_eq!(cluster.fetch(HOLDER, "single", 0), Outcome::At(2));
}

#[test]
fn a_waiting_deletion_is_done_when_the_holder_is_back_and_holds_up_no_other_topic() {
    let mut cluster = with_single();
    cluster.cut_off(HOLDER, true);
    cluster.run_ms(2000);
    let call = cluster.send(0, 6, &deletion(&["single", "t"]));
    assert!(call.within(&mut cluster, 2000).is_none());
    assert!(has_topic(&cluster, 0, "single") && !has_topic(&cluster, 0, "t"));
    cluster.cut_off(HOLDER, false);
    assert_eq!(codes(&call.answer(&mut cluster)), [ErrorCode::NONE; 2]);
    assert!(!takes_record(&mut cluster, HOLDER, "single"));
}

#[test]
fn a_node_that_is_back_sends_no_command_whose_client_has_given_up() {
    let mut cluster = Cluster::with_topic(3);
    cluster.cut_off(HOLDER, true);
    cluster.run_ms(1000);
    let answer = cluster.call(HOLDER, 6, &deletion(&["t"]).with_timeout_ms(1000));
    assert_eq!(codes(&answer), [ErrorCode::REQUEST_TIMED_OUT]);
    cluster.run_ms(3000);
    // This client still waits, so its command is made however long the node was away.
    let waiting = cluster.send(HOLDER, 7, &create_topic("u", 1, -1, &[]).with_timeout_ms(60_000));
    cluster.run_ms(8000);
    cluster.cut_off(HOLDER, false);
    assert_eq!(waiting.answer(&mut cluster).topics[0].error_code, 0);
    cluster.run_ms(2000);
    assert!(has_topic(&cluster, 0, "t") && has_topic(&cluster, 0, "u"));
}

#[test]
fn a_node_that_is_back_sends_no_command_whose_client_has_hung_up() {
    let mut cluster = Cluster::with_topic(3);
    cluster.cut_off(HOLDER, true);
    cluster.run_ms(1000);
    let connection = cluster.new_connection(HOLDER);
    let _unanswered = cluster.send_on(connection, 6, &deletion(&["t"]).with_timeout_ms(60_000));
    cluster.run_ms(2000);
    cluster.hang_up(connection);
    cluster.run_ms(4000);
    cluster.cut_off(HOLDER, false);
    cluster.run_ms(6000);
    assert!(has_topic(&cluster, 0, "t"));
}

#[test]
fn a_topic_with_three_replicas_waits_for_nobody() {
    let mut cluster = with_single();
    cluster.cut_off(HOLDER, true);
    cluster.run_ms(2000);
    assert_eq!(codes(&cluster.call_within(0, 6, &deletion(&["t"]), 20)), [ErrorCode::NONE]);
    let again = cluster.call_within(0, 6, &deletion(&["t"]), 20);
    assert_eq!(codes(&again), [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);
}

#[test]
fn a_deletion_that_the_holder_has_just_missed_is_not_done_however_often_it_is_repeated() {
    let mut cluster = with_single();
    // No connection closes, so the others take the node for a running one.
    cluster.pause(HOLDER, true);
    for node in [0, 0, 1] {
        assert_timed_out(&delete(&mut cluster, node, "single"), "node 2 hasn't confirmed");
    }
    let call = cluster.send(0, 6, &deletion(&["single"]));
    cluster.pause(HOLDER, false);
    assert_eq!(codes(&call.answer(&mut cluster)), [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);
    assert!(!has_topic(&cluster, HOLDER, "single"));
}

#[test]
fn a_holder_confirms_through_a_third_node() {
    let mut cluster = with_single();
    cluster.cut_link(0, HOLDER, true);
    cluster.run_ms(8000);
    assert_eq!(delete(&mut cluster, 0, "single").error_code, 0);
    assert!(!takes_record(&mut cluster, HOLDER, "single"));
}

#[test]
fn a_holder_that_is_out_of_date_takes_no_records_and_holds_up_no_deletion() {
    let mut cluster = with_single();
    cluster.stall_group(HOLDER, Some(CATALOG_GROUP));
    // The leader sends a node that it has lost no second entry before the first is on its disk.
    cluster.cut_off(HOLDER, true);
    cluster.create_topic_at(0, "first", 1);
    cluster.cut_off(HOLDER, false);
    cluster.run_ms(2000);
    assert_eq!(delete(&mut cluster, 0, "single").error_code, 0);
    assert!(cluster.snapshot(HOLDER).is_out_of_date);
}

#[test]
fn a_holder_that_has_stopped_in_order_counts_as_told_and_a_killed_one_does_not() {
    let mut cluster = with_single();
    cluster.kill(HOLDER);
    cluster.run_ms(1000);
    assert_timed_out(&delete(&mut cluster, 0, "single"), "isn't deleted");
    cluster.restart(HOLDER);
    cluster.run_ms(4000);

    cluster.stop(HOLDER);
    cluster.run_coarsely_ms(30_000);
    assert_eq!(codes(&cluster.call_within(0, 6, &deletion(&["single"]), 100)), [ErrorCode::NONE]);
}

#[test]
fn a_node_that_has_stopped_catches_up_before_it_serves() {
    let mut cluster = with_single();
    cluster.stop(HOLDER);
    cluster.create_topic_at(0, "first", 1);
    cluster.delete_topic(0, "single");
    // The node hears the leader of group 0 at once, but gets its entries late.
    cluster.restart(HOLDER);
    cluster.stall_group(HOLDER, Some(CATALOG_GROUP));
    for _ in 0..12 {
        cluster.run_ms(500);
        assert!(!takes_record(&mut cluster, HOLDER, "single"));
    }
    cluster.stall_group(HOLDER, None);
    cluster.run_ms(4000);
    assert!(!has_topic(&cluster, HOLDER, "single"));
    assert!(!cluster.late_answers().iter().any(|answer| matches!(answer, Outcome::At(_))));
}

#[test]
fn a_stop_in_order_no_longer_counts_once_the_holder_may_have_started_again() {
    for is_unnoticed in [false, true] {
        let mut cluster = with_single();
        cluster.stop(HOLDER);
        cluster.cut_off(0, is_unnoticed);
        cluster.restart(HOLDER);
        cluster.run_ms(7000);
        cluster.cut_off(HOLDER, true);
        cluster.cut_off(0, false);
        cluster.run_ms(4000);
        assert!(takes_record(&mut cluster, HOLDER, "single"));
        assert_timed_out(&delete(&mut cluster, 0, "single"), "isn't deleted");
    }
}

#[test]
fn two_replicas_hold_a_deletion_up_only_if_both_are_silent() {
    let mut cluster = Cluster::start(5);
    for name in ["first", "second"] {
        create_on(&mut cluster, name, &[3, 4]);
    }
    let cut_from_majority = |cluster: &mut Cluster, node| {
        (0..3).for_each(|other| cluster.cut_link(node, other, true));
    };
    cluster.cut_off(4, true);
    cluster.run_ms(4000);
    assert_eq!(delete(&mut cluster, 0, "first").error_code, 0);

    [3, 4].into_iter().for_each(|node| cut_from_majority(&mut cluster, node));
    cluster.cut_off(4, false);
    cluster.run_ms(4000);
    assert!([3, 4].into_iter().any(|node| takes_record(&mut cluster, node, "second")));
    assert_timed_out(&delete(&mut cluster, 0, "second"), "isn't deleted");
}

#[test]
fn three_replicas_hold_a_deletion_up_only_if_two_are_silent() {
    let mut cluster = Cluster::start(5);
    for name in ["first", "second"] {
        create_on(&mut cluster, name, &[4, 3, 2]);
    }
    cluster.cut_off(4, true);
    cluster.run_ms(4000);
    assert_eq!(codes(&cluster.call_within(0, 6, &deletion(&["first"]), 200)), [ErrorCode::NONE]);

    for (node, other) in [3, 4].into_iter().flat_map(|node| (0..3).map(move |it| (node, it))) {
        cluster.cut_link(node, other, true);
    }
    cluster.cut_off(4, false);
    cluster.run_ms(6000);
    assert!([3, 4].into_iter().any(|node| takes_record(&mut cluster, node, "second")));
    assert_timed_out(&delete(&mut cluster, 0, "second"), "isn't deleted");
}

#[test]
fn a_deletion_can_insist() {
    let mut cluster = with_single();
    cluster.cut_off(HOLDER, true);
    cluster.run_ms(2000);
    cluster.give_up_topic(0, "single");
    assert!(!has_topic(&cluster, 0, "single"));
}

#[test]
fn only_silent_nodes_with_an_only_replica_are_named() {
    let mut cluster = with_single();
    assert_eq!(silent_nodes(&mut cluster), [0; 0]);
    cluster.cut_off(1, true);
    cluster.run_ms(4000);
    assert_eq!(silent_nodes(&mut cluster), [0; 0]);
    cluster.cut_off(1, false);
    cluster.run_ms(4000);

    // The node lacks a change before anybody misses it.
    cluster.pause(HOLDER, true);
    cluster.create_topic_at(0, "change", 1);
    assert_eq!(silent_nodes(&mut cluster), [2]);
    cluster.pause(HOLDER, false);
    cluster.run_ms(1000);
    assert_eq!(silent_nodes(&mut cluster), [0; 0]);

    cluster.cut_off(HOLDER, true);
    cluster.run_ms(1000);
    assert_eq!(silent_nodes(&mut cluster), [2]);
}
