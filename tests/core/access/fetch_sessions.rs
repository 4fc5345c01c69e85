//! Fetch sessions under rights and quotas.

use kafka_protocol::messages::BrokerId;

use hutong_core::shard::boundary::access::TlsPeer;
use hutong_testkit::admin::On::Topic;
use hutong_testkit::admin::*;
use hutong_testkit::fetch_session::{changes, in_session};
use hutong_testkit::node::{Node, SSL};
use hutong_testkit::requests::*;

const DENIED: &str = "0: TOPIC_AUTHORIZATION_FAILED";

/// A node with ACLs, whose empty topic `t` Ann may read.
fn node() -> Node {
    let mut node = Node::guarded();
    node.must(&create_topics(&["t"], 1));
    node.grant(&[allow("ann", READ, Topic("t"))]);
    node
}

#[test]
fn each_request_of_a_session_needs_the_rights_for_all_its_partitions() {
    let mut node = node();
    let ann = node.client("ann");
    let far = "192.0.2.99";
    let from_far = node.open(0, SSL, far, Some(TlsPeer::User("ann".into())));
    node.grant(&[deny("ann", READ, Topic("t")).with_host(text(far))]);
    let id = node.ask(ann, 12, &in_session(0, 0, &[(0, 0)])).session_id;
    assert_eq!(changes(&node.ask(from_far, 12, &in_session(id, 1, &[]))), DENIED);
    assert_eq!(changes(&node.ask(ann, 12, &in_session(id, 2, &[]))), "0: 0..0");
    let as_follower = in_session(id, 3, &[]).with_replica_id(BrokerId(7));
    assert_eq!(changes(&node.ask(ann, 12, &as_follower)), DENIED);
    assert_eq!(changes(&node.ask(ann, 12, &in_session(id, 4, &[]))), "0: 0..0");

    node.must(&delete_acl(&allow("ann", READ, Topic("t"))));
    assert_eq!(changes(&node.ask(ann, 12, &in_session(id, 5, &[]))), DENIED);
    node.must(&produce(&["t"], 10));
    assert_eq!(changes(&node.ask(ann, 12, &in_session(id, 6, &[]))), DENIED);
    node.grant(&[allow("ann", READ, Topic("t"))]);
    assert_eq!(changes(&node.ask(ann, 12, &in_session(id, 7, &[]))), "0: 0..1 +1");
}

/// Kafka lets anybody use a session whose id they know.
#[test]
fn another_principal_can_neither_use_nor_close_a_session() {
    let mut node = node();
    let ann = node.client("ann");
    let root = node.client("root");
    let id = node.ask(ann, 12, &in_session(0, 0, &[(0, 0)])).session_id;
    for epoch in [1, 2] {
        let response = node.ask(root, 12, &in_session(id, epoch, &[]));
        assert_eq!(changes(&response), "FETCH_SESSION_ID_NOT_FOUND");
    }
    for epoch in [-1, 0] {
        assert_ne!(node.ask(root, 12, &in_session(id, epoch, &[(0, 0)])).session_id, id);
    }
    assert_eq!(node.ask(ann, 12, &in_session(id, 1, &[])).session_id, id);
}

#[test]
fn a_throttled_request_continues_its_session_and_opens_none() {
    let mut node = node();
    node.must(&quota("user=ann", "consumer_byte_rate", 50_000.0));
    node.must(&produce(&["t"], 200_000));
    let [first, second, third] = [(); 3].map(|()| node.client("ann"));
    let opened = node.ask(first, 12, &in_session(0, 0, &[(0, 0)]));
    assert!(opened.throttle_time_ms > 2000 && changes(&opened) == "0: 0..1 +1");
    node.must(&produce(&["t"], 10));
    let id = opened.session_id;
    for (client, request, session_id) in
        [(second, in_session(id, 1, &[(0, 1)]), id), (third, in_session(0, 0, &[(0, 0)]), 0)]
    {
        let response = node.ask(client, 12, &request);
        assert_eq!((changes(&response).as_str(), response.session_id), ("", session_id));
        assert!(response.throttle_time_ms > 2000);
    }
    assert_eq!(changes(&node.ask(second, 12, &in_session(id, 2, &[]))), "0: 0..2 +1");
}
