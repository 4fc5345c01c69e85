//! Tests the answers to clients after a leader or a topic is gone, and to unusual requests.

use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    DeleteTopicsRequest, InitProducerIdRequest, MetadataRequest, MetadataResponse, ProduceResponse,
};
use uuid::Uuid;

use crate::cluster::with_roles;
use hutong_core::shard::{Endpoint, Endpoints};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_testkit::requests::{
    delete_topics, describe_quorum, fetch, find_coordinator, metadata, produce_request, text,
};
use hutong_testkit::{Cluster, Outcome};

/// How many milliseconds an answer may take that only depends on the node itself.
const AT_ONCE: u64 = 5;
/// The longest time that a fetch may wait.
const LONG_MS: i32 = 600_000;

fn describe(cluster: &mut Cluster, node: usize, asked: MetadataRequestTopic) -> MetadataResponse {
    cluster.call_within(node, 12, &metadata(&[]).with_topics(Some(vec![asked])), AT_ONCE)
}

fn by_name(name: &str) -> MetadataRequestTopic {
    MetadataRequestTopic::default().with_name(Some(text(name)))
}

/// The error and the leader's node in the Metadata response for the topic's first partition.
fn told_leader(cluster: &mut Cluster, node: usize) -> (ErrorCode, i32) {
    let answer = describe(cluster, node, by_name("t"));
    let partition = &answer.topics[0].partitions[0];
    let leader = partition.leader_id.0;
    assert!(leader < 0 || answer.brokers.iter().any(|broker| broker.node_id.0 == leader));
    (ErrorCode(partition.error_code), if leader < 0 { leader } else { leader / 1000 })
}

const NOBODY: (ErrorCode, i32) = (ErrorCode::LEADER_NOT_AVAILABLE, -1);

#[test]
fn a_leader_without_the_clients_listener_is_told_apart_from_one_that_is_gone() {
    let mut cluster = Cluster::with_topic_and(3, |node, config| {
        let listener = if node == 0 { "OUTSIDE" } else { "INSIDE" };
        let endpoint = Endpoint { listener: listener.into(), host: node.to_string(), port: 9092 };
        config.endpoints = Endpoints::new(vec![endpoint]).expect("there is one");
    });
    let leader = cluster.leader();
    for node in 0..3 {
        let told = told_leader(&mut cluster, node);
        let reached = (node == 0) == (leader == 0);
        let expected = match reached {
            true => (ErrorCode::NONE, leader as i32),
            false => (ErrorCode::LISTENER_NOT_FOUND, -1),
        };
        assert_eq!(told, expected, "node {node}, led by {leader}");
    }
}

#[test]
fn a_leader_that_is_gone_is_no_leader() {
    let (mut cluster, leader, [other, _]) = with_roles(Cluster::with_topic(3));
    assert_eq!(told_leader(&mut cluster, other), (ErrorCode::NONE, leader as i32));
    cluster.kill(leader);
    cluster.run_ms(2);
    assert_eq!(told_leader(&mut cluster, other), NOBODY);
    cluster.run_ms(1500);
    let next = cluster.leader();
    assert_eq!(told_leader(&mut cluster, other), (ErrorCode::NONE, next as i32));
}

#[test]
fn a_leader_that_is_cut_off_sends_nobody_back_to_itself() {
    let mut cluster = Cluster::with_topic(3);
    let leader = cluster.leader();
    let waits = cluster.send_fetch(leader, "t", 0, LONG_MS);
    cluster.cut_off(leader, true);
    let refused = Outcome::Error(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::Nothing);
    cluster.run_ms(2000);
    assert_eq!(cluster.late_answers(), [Outcome::Error(ErrorCode::REQUEST_TIMED_OUT)]);
    assert_eq!(cluster.fetched(&waits, 0), Some(refused));
    assert_eq!(cluster.produce(leader, "t", -1), refused);
    assert_eq!(cluster.fetch(leader, "t", 0), refused);
    assert_eq!(told_leader(&mut cluster, leader), NOBODY);
    let asked = cluster.send(leader, 3, &find_coordinator(3, "readers"));
    let found = asked.within(&mut cluster, AT_ONCE);
    let code = found.expect("an answer").error_code;
    assert_eq!(ErrorCode(code), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert!(cluster.hung_up(asked.connection), "else some clients would go on asking here");
    // It learns who the leader is as soon as it is connected again.
    cluster.cut_off(leader, false);
    cluster.run_ms(3000);
    let next = cluster.leader();
    assert_eq!(told_leader(&mut cluster, leader), (ErrorCode::NONE, next as i32));
}

/// Producers don't retry after any other error.
#[test]
fn whoever_wants_a_producer_id_while_nobody_leads_is_to_ask_again() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let asks = InitProducerIdRequest::default().with_transactional_id(None);
    let ask = |it: &mut Cluster| ErrorCode(it.call_within(leader, 4, &asks, 1100).error_code);
    cluster.cut_off(leader, true);
    let again = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
    assert_eq!(ask(&mut cluster), again, "what it had decided alone is lost");
    assert_eq!(ask(&mut cluster), again, "it has nobody to ask");
    cluster.cut_off(leader, false);
    cluster.run_ms(3000);
    assert_eq!(ask(&mut cluster), ErrorCode::NONE);
}

#[test]
fn who_waits_for_records_of_a_topic_hears_that_it_was_deleted() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 2);
    let leader = cluster.leader();
    let waits = cluster.send_fetch(leader, "t", 0, LONG_MS);
    cluster.run_ms(100);
    assert_eq!(cluster.fetched(&waits, 0), None);
    cluster.call_within(leader, 6, &delete_topics(6, &["t"]), 100);
    let gone = Outcome::Error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(cluster.fetched(&waits, 0), Some(gone));
}

/// Java's client sends an empty name together with the id.
#[test]
fn a_topic_is_found_by_its_id_whatever_name_stands_beside_it() {
    let mut cluster = Cluster::with_topic(1);
    let found = describe(&mut cluster, 0, by_name("t")).topics.remove(0);
    let names = [None, Some(text("")), Some(text("other"))];
    let by_id = |id, name: &Option<_>| {
        MetadataRequestTopic::default().with_topic_id(id).with_name(name.clone())
    };
    for name in &names {
        let told = describe(&mut cluster, 0, by_id(found.topic_id, name));
        assert_eq!(told.topics, std::slice::from_ref(&found), "by id, beside {name:?}");
    }
    // Even if a topic is named several times, the response lists it once.
    let asks = names.iter().map(|name| by_id(found.topic_id, name)).collect();
    let told =
        cluster.call_within(0, 12, &MetadataRequest::default().with_topics(Some(asks)), AT_ONCE);
    assert_eq!(told.topics, [found]);
    let id = Uuid::from_u128(7);
    let unknown = MetadataResponseTopic::default()
        .with_name(None)
        .with_topic_id(id)
        .with_error_code(ErrorCode::UNKNOWN_TOPIC_ID.code());
    assert_eq!(describe(&mut cluster, 0, by_id(id, &names[1])).topics, [unknown]);
}

/// Sends a record to each of these topics and partitions, in version 13.
fn produce_by_id(cluster: &mut Cluster, node: usize, to: &[(Uuid, i32)]) -> ProduceResponse {
    let mut request = produce_request(BatchProducer::NONE, b"x", "", -1);
    let topic = request.topic_data.remove(0);
    for (id, partition) in to {
        let mut topic = topic.clone().with_topic_id(*id);
        topic.partition_data[0].index = *partition;
        request.topic_data.push(topic);
    }
    let answer = cluster.call_within(node, 13, &request, 1000);
    assert!(answer.responses.iter().map(|it| it.topic_id).eq(to.iter().map(|(id, _)| *id)));
    answer
}

#[test]
fn records_for_the_id_of_a_deleted_topic_never_reach_a_new_one_of_that_name() {
    let cluster = &mut Cluster::start(1);
    let outcomes = |cluster: &mut Cluster, to: &[(Uuid, i32)]| -> Vec<_> {
        let topics = produce_by_id(cluster, 0, to).responses;
        let parts = topics.iter().flat_map(|topic| &topic.partition_responses);
        parts.map(|part| (ErrorCode(part.error_code), part.base_offset)).collect()
    };
    let at = |offset| (ErrorCode::NONE, offset);
    let unknown = (ErrorCode::UNKNOWN_TOPIC_ID, -1);
    cluster.create_topic("t", 1);
    let old = describe(cluster, 0, by_name("t")).topics[0].topic_id;
    assert_eq!(outcomes(cluster, &[(old, 0)]), [at(0)]);
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(1));
    assert_eq!(outcomes(cluster, &[(old, 0)]), [at(2)]);
    let topics = vec![DeleteTopicState::default().with_topic_id(old)];
    cluster.call_within(0, 6, &DeleteTopicsRequest::default().with_topics(topics), 1000);
    cluster.run_ms(100);
    assert_eq!(outcomes(cluster, &[(old, 0)]), [unknown]);
    cluster.create_topic("t", 1);
    let new = describe(cluster, 0, by_name("t")).topics[0].topic_id;
    assert_eq!(outcomes(cluster, &[(old, 0)]), [unknown]);
    assert_eq!(outcomes(cluster, &[(new, 0)]), [at(0)]);
    assert_eq!(
        outcomes(cluster, &[(old, 0), (new, 0), (Uuid::nil(), 0), (new, 1)]),
        [unknown, at(1), unknown, (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1)]
    );
}

#[test]
fn a_follower_names_the_leader_for_a_topic_s_id() {
    let cluster = &mut Cluster::with_topic(3);
    let leader = cluster.leader();
    let id = describe(cluster, leader, by_name("t")).topics[0].topic_id;
    cluster.run_ms(100);
    for to in [&[(id, 0)][..], &[(id, 0); 2]] {
        let answer = produce_by_id(cluster, (leader + 1) % 3, to);
        let part = &answer.responses[0].partition_responses[0];
        assert_eq!(ErrorCode(part.error_code), ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let named = (part.current_leader.leader_id.0, answer.node_endpoints[0].node_id.0);
        assert_eq!(named, (leader as i32 * 1000, leader as i32 * 1000));
    }
}

#[test]
fn a_fetch_that_ends_or_begins_a_session_is_answered_in_full() {
    let mut cluster = Cluster::with_topic(1);
    let fetch = |cluster: &mut Cluster, id, epoch| {
        let request = fetch(&["t"]).with_session_id(id).with_session_epoch(epoch);
        cluster.call_within(0, 12, &request, AT_ONCE)
    };
    for (id, epoch) in [(0, -1), (-1, -1), (12_345, -1), (12_345, 0)] {
        let answer = fetch(&mut cluster, id, epoch);
        let told = (answer.error_code, answer.session_id != 0, answer.responses.len());
        assert_eq!(told, (0, epoch == 0, 1), "session {id}, epoch {epoch}");
    }
    let code = ErrorCode(fetch(&mut cluster, 12_345, 1).error_code);
    assert_eq!(code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND, "there is none that could go on");
}

#[test]
fn any_broker_describes_the_group_that_is_asked_for() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let ask = |cluster: &mut Cluster, node, groups: &[i32]| {
        let mut answer = cluster.call_within(node, 2, &describe_quorum(groups), AT_ONCE);
        answer.topics.remove(0).partitions.remove(0)
    };
    let committed = ask(&mut cluster, leader, &[0]).high_watermark;
    assert!(committed > 0);
    for node in 0..3 {
        let told = ask(&mut cluster, node, &[0]);
        let leads = (told.error_code, told.leader_id.0 / 1000, told.high_watermark);
        assert_eq!(leads, (0, leader as i32, committed), "node {node}");
        assert_eq!(told.current_voters.len(), 3);
        let own = told.current_voters.iter().find(|it| it.replica_id.0 / 1000 == node as i32);
        assert_eq!(own.expect("it votes").log_end_offset, committed);
        // A request for all groups only gets complete answers from the groups' leaders.
        let all = ask(&mut cluster, node, &[]);
        assert_eq!((all.error_code == 0, all.leader_id), (node == leader, told.leader_id));
    }
}

/// How far each voter of group 0 is behind the leader, as Kafka's quorum tool computes it from the
/// answer of a node.
fn lags_told_by(cluster: &mut Cluster, node: usize) -> Vec<i64> {
    let told = cluster.call(node, 1, &describe_quorum(&[0])).topics.remove(0).partitions.remove(0);
    assert_eq!(told.error_code, 0);
    let leader = told.current_voters.iter().find(|voter| voter.replica_id == told.leader_id);
    let end = leader.expect("it votes").log_end_offset;
    told.current_voters.iter().map(|voter| end - voter.log_end_offset).collect()
}

#[test]
fn a_follower_tells_the_lags_that_the_leader_knows() {
    let cluster = &mut Cluster::with_topic(3);
    let leader = cluster.leader();
    let asked = (leader + 1) % 3;
    let slow = (leader + 2) % 3;
    cluster.run_ms(1000);
    assert_eq!(lags_told_by(cluster, asked), [0; 3]);
    cluster.stall_disk(slow, true);
    cluster.fill(leader, -1, 0..5);
    let lags = lags_told_by(cluster, asked);
    assert!(lags[slow] == 5 && lags == lags_told_by(cluster, leader), "{lags:?}");

    cluster.pause(leader, true);
    let call = cluster.send(asked, 1, &describe_quorum(&[0]));
    assert!(call.within(cluster, 10_000).is_some(), "a silent leader holds no client for good");
}
