//! The requests of a transaction, and what a client gets that has only some of their rights.

use kafka_protocol::messages::*;

use crate::access::code::*;
use hutong_protocol::kafka::record_batch::{self, build_batch};
use hutong_testkit::admin::On::{Cluster, Group, Topic, Transaction};
use hutong_testkit::admin::*;
use hutong_testkit::node::Node;
use hutong_testkit::requests::*;
use hutong_testkit::transactions::{Producer, Protocol, TRANSACTIONAL, with_attributes};
use hutong_testkit::{START_MS, errors};

/// The transactional id that [`begin`] uses.
pub const REFUND: &str = "refund";
const BOTH: [&str; 2] = ["orders", "hidden"];
const NOT_ATTEMPTED: i16 = 55;

/// Opens a transaction with one record in each topic. It may take offsets of the group.
pub fn begin(node: &mut Node, topics: &[&'static str], group: &str) -> Producer {
    let given = node.must(&init(REFUND));
    let mut open = Producer::new(REFUND, Protocol::V1);
    open.go_on_as(given.producer_id.0, given.producer_epoch);
    node.must(&open.add_request(&Vec::from_iter(topics.iter().map(|topic| (*topic, 0)))));
    node.must(&open.add_offsets_request(group));
    for topic in topics {
        node.must(&produce_in(&open, topic, 0));
    }
    open
}

pub fn init(id: &str) -> InitProducerIdRequest {
    Producer::new(id, Protocol::V1).init_request().with_transaction_timeout_ms(600_000)
}

pub fn produce_in(open: &Producer, topic: &str, base_sequence: i32) -> ProduceRequest {
    let producer = record_batch::BatchProducer { id: open.id, epoch: open.epoch, base_sequence };
    let batch = with_attributes(build_batch(&[(None, b"xxxx")], START_MS, producer), TRANSACTIONAL);
    produce_batch(topic, 0, batch).with_transactional_id(Some(text(REFUND)))
}

pub fn describe_transaction() -> DescribeTransactionsRequest {
    DescribeTransactionsRequest::default().with_transactional_ids(vec![text(REFUND)])
}

fn topics_seen_by(node: &mut Node, user: &str) -> Vec<String> {
    let told = node.ask_as(user, &describe_transaction()).transaction_states.remove(0);
    told.topics.iter().map(|it| it.topic.to_string()).collect()
}

#[test]
fn lists_leave_out_the_ids_and_topics_that_a_user_may_not_describe() {
    let node = &mut Node::guarded();
    begin(node, &BOTH, "ledger");
    node.must(&init("secret"));
    node.grant(&[Transaction(REFUND), Topic("orders"), Cluster].map(|on| allow("ann", ALL, on)));
    for (user, count) in [("root", 2), ("ann", 1), ("eve", 0)] {
        let listed = node.ask_as(user, &ListTransactionsRequest::default());
        assert_eq!((listed.error_code, listed.transaction_states.len()), (0, count), "{user}");
    }
    assert_eq!(topics_seen_by(node, "root").len(), 2);
    assert_eq!(topics_seen_by(node, "ann"), ["orders"]);
}

#[test]
fn a_forbidden_topic_stops_all_partitions_but_only_its_own_offsets() {
    let node = &mut Node::guarded();
    let open = begin(node, &[], "ledger");
    let own = [Transaction(REFUND), Topic("orders"), Group("ledger")];
    node.grant(&own.map(|on| allow("ann", ALL, on)));
    let added = node.ask_as("ann", &open.add_request(&BOTH.map(|topic| (topic, 0))));
    assert_eq!(errors(&added), [NOT_ATTEMPTED, TOPIC_DENIED]);
    assert!(topics_seen_by(node, "root").is_empty());

    let [mut stage, other] = BOTH.map(|topic| open.offset_request("ledger", (topic, 0), 0));
    stage.topics.extend(other.topics);
    assert_eq!(errors(&node.ask_as("ann", &stage)), [TOPIC_DENIED]);
    node.must(&open.end_request(true));
    let stored = node.must(&committed(9, "ledger", None)).groups.remove(0).topics;
    assert_eq!(Vec::from_iter(stored.iter().map(|it| it.name.as_str())), ["orders"]);
}

#[test]
fn a_producer_id_gives_no_way_into_another_users_transaction() {
    let node = &mut Node::guarded();
    let open = begin(node, &["orders"], "ledger");
    node.must(&open.offset_request("ledger", ("orders", 0), 0));
    node.grant(&[Transaction("own"), Topic("*"), Group("*")].map(|on| allow("eve", ALL, on)));
    assert_eq!(errors(&node.ask_as("eve", &init("own"))), FINE);
    for id in [None, Some(text("own"))] {
        let request = produce_in(&open, "orders", 1).with_transactional_id(id);
        assert_ne!(errors(&node.ask_as("eve", &request)), FINE);
    }
    let stage = open.offset_request("ledger", ("orders", 0), 0).with_transactional_id(text("own"));
    assert_ne!(errors(&node.ask_as("eve", &stage)), FINE);
    let commit = open.end_request(true).with_transactional_id(text("own"));
    assert_ne!(errors(&node.ask_as("eve", &commit)), FINE);
    node.must(&produce_in(&open, "orders", 1));
    node.must(&open.end_request(true));
}
