//! A connection after its login: it logs in again (KIP-368), its time ends, or its user changes.

use std::time::Duration;

use kafka_protocol::messages::{FetchResponse, SaslHandshakeResponse};

use crate::access::code::*;
use hutong_testkit::node::*;
use hutong_testkit::requests::*;
use hutong_testkit::sasl::*;
use hutong_testkit::{decode, errors, frame};

/// A node whose sessions last for a minute.
fn forgetful() -> Node {
    let listener = usize::from(SASL_SSL.0);
    let minute = Some(Duration::from_secs(60));
    Node::start_with(|config| config.access.listeners[listener].session_max = minute).with_ann()
}

#[test]
fn a_session_lasts_as_long_as_it_is_renewed() {
    for (mechanism, secret, lifetime) in [
        (SHA_256, PASSWORD, 60_000),
        (PLAIN, PASSWORD, 60_000),
        (OAUTH, "ann.3600", 60_000),
        (OAUTH, "ann.20", 20_000),
    ] {
        let mut node = forgetful();
        node.must(&create_topics(&["orders"], 1));
        let client = node.connect(SASL_SSL);
        let record = produce(&["orders"], 10);
        for _ in 0..3 {
            assert_eq!(node.log_in(client, mechanism, "ann", secret), Some(lifetime));
            node.pass(lifetime as u64 - 1);
            assert_eq!(errors(&node.ask(client, 9, &record)), FINE);
        }
        node.pass(2);
        assert_eq!(node.try_ask(client, 9, &record), None, "{mechanism}");
        assert_eq!(node.must(&list_offsets(&["orders"])).topics[0].partitions[0].offset, 3);
    }
}

#[test]
fn a_token_ends_its_session_without_any_setting() {
    let mut node = Node::start().with_ann();
    let by_token = node.session(OAUTH, "ann", "ann.20").unwrap();
    let by_password = node.session(SHA_256, "ann", PASSWORD).unwrap();
    node.pass(20_001);
    assert!(!node.serves(by_token) && node.serves(by_password));
}

/// Java only logs in again when it has something to send.
#[test]
fn an_idle_client_may_log_in_again_after_its_time() {
    let mut node = forgetful();
    let client = node.session(SHA_256, "ann", PASSWORD).unwrap();
    node.pass(200_000);
    assert!(node.log_in(client, SHA_256, "ann", PASSWORD).is_some() && node.serves(client));
}

#[test]
fn a_second_login_must_be_like_the_first_and_not_too_soon() {
    let mut node = forgetful();
    node.must(&put_user("root", SHA_256, PASSWORD));
    for (wait, mechanism, user, password) in [
        (2000, SHA_256, "root", PASSWORD),
        (2000, PLAIN, "ann", PASSWORD),
        (2000, SHA_256, "ann", "wrong"),
        (0, SHA_256, "ann", PASSWORD),
    ] {
        let client = node.session(SHA_256, "ann", PASSWORD).unwrap();
        node.pass(2000);
        node.log_in(client, SHA_256, "ann", PASSWORD).unwrap();
        node.pass(wait);
        assert_eq!(node.log_in(client, mechanism, user, password), None, "{mechanism} {user}");
        assert!(wait == 0 || !node.serves(client), "{mechanism} {user}");
    }
}

#[test]
fn half_a_login_does_not_prolong_a_session() {
    let mut node = forgetful();
    let client = node.session(SHA_256, "ann", PASSWORD).unwrap();
    node.pass(59_000);
    node.ask(client, 1, &handshake(SHA_256));
    node.pass(2000);
    assert!(!node.serves(client));
}

/// The long poll takes more than the ten seconds of a first login.
#[test]
fn a_second_login_waits_behind_a_long_poll() {
    let mut node = forgetful();
    node.must(&create_topics(&["orders"], 1));
    let client = node.session(PLAIN, "ann", PASSWORD).unwrap();
    node.pass(2000);
    let poll = fetch(&["orders"]).with_min_bytes(1).with_max_wait_ms(15_000);
    node.send(client, &[frame(12, &poll), frame(1, &handshake(PLAIN))].concat());
    node.pass(15_000);
    assert_eq!(errors(&decode::<FetchResponse>(12, node.receive(client).unwrap())), FINE);
    assert_eq!(decode::<SaslHandshakeResponse>(1, node.receive(client).unwrap()).error_code, 0);
    assert_eq!(node.ask(client, 1, &token(format!("\0ann\0{PASSWORD}"))).error_code, 0);
    assert!(node.serves(client));
}

#[test]
fn a_new_password_ends_the_old_one_and_leaves_connections_open() {
    for mechanism in [SHA_256, PLAIN] {
        let mut node = Node::start().with_ann();
        let client = node.session(mechanism, "ann", PASSWORD).unwrap();
        node.must(&put_user("ann", SHA_256, "another"));
        assert!(node.session(mechanism, "ann", PASSWORD).is_none());
        assert!(node.session(mechanism, "ann", "another").is_some());
        assert!(node.serves(client));
    }
}

/// Apache Kafka leaves these connections open.
#[test]
fn a_deleted_user_loses_its_connections_on_every_shard() {
    let mut node = Node::start_with(|config| config.shards = 2).with_ann();
    let here = node.session(PLAIN, "ann", PASSWORD).unwrap();
    let there = node.open(1, SASL_PLAINTEXT, HOST, None);
    node.log_in(there, SHA_256, "ann", PASSWORD).unwrap();
    let by_token = node.session(OAUTH, "bob", "bob.60").unwrap();
    let by_certificate = node.client("bob");
    node.must(&delete_user("ann", SHA_256));
    assert!(node.cluster.socket(here).closed && node.cluster.socket(there).closed);
    assert!(node.session(PLAIN, "ann", PASSWORD).is_none());
    assert!(node.serves(by_token) && node.serves(by_certificate), "the catalog never had them");
}

#[test]
fn a_login_fails_if_its_password_ends_while_it_is_under_way() {
    for change in [delete_user("ann", SHA_256), put_user("ann", SHA_256, "another")] {
        let mut node = Node::start().with_ann();
        let (scram, challenge) = node.challenged("ann");
        let plain = node.shaken(PLAIN);
        node.cluster.held_checks = Some(Vec::new());
        node.send(plain, &frame(2, &token(format!("\0ann\0{PASSWORD}"))));
        node.cluster.run_until_idle();
        node.must(&change);
        node.cluster.release_checks();
        node.send(scram, &frame(2, &token(challenge.prove(PASSWORD).0)));
        node.pass(1000);
        assert!(node.cluster.socket(scram).closed && node.cluster.socket(plain).closed);
        assert!(node.session(PLAIN, "ann", PASSWORD).is_none(), "the old check isn't remembered");
    }
}
