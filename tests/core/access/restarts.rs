//! Users, ACLs and quotas on disk: after a crash, and in a checkpoint.

use kafka_protocol::messages::DescribeClientQuotasRequest;

use crate::access::code::*;
use hutong_core::shard::boundary::access::TlsPeer;
use hutong_testkit::admin::On::{Cluster, Topic};
use hutong_testkit::admin::*;
use hutong_testkit::node::*;
use hutong_testkit::requests::*;
use hutong_testkit::sasl::*;
use hutong_testkit::{decode, errors, frame};

#[test]
fn everything_holds_on_every_shard_after_a_crash_and_after_a_checkpoint() {
    let mut node = Node::start_with(|config| config.shards = 2).with_ann();
    node.enable_acls();
    node.must(&create_topics(&["orders", "hidden"], 1));
    node.must(&set(Cluster, "super.users", "User:boss"));
    node.must(&put_user("gone", SHA_256, PASSWORD));
    node.must(&delete_user("gone", SHA_256));
    let prefixed = allow("ann", READ, Topic("ord")).with_resource_pattern_type(PREFIXED);
    node.grant(&[prefixed.with_host(text("192.0.2.0/24")), allow("ann", READ, Topic("hidden"))]);
    node.must(&delete_acl(&allow("ann", READ, Topic("hidden"))));
    node.must(&quota("user=ann,client-id", "controller_mutation_rate", 2.5));
    node.must(&quota("ip=2001:db8::1", "connection_creation_rate", 9.0));
    let described = |node: &mut Node, shard| {
        let boss = node.client_at(shard, "boss");
        let quotas = node.ask(boss, 1, &DescribeClientQuotasRequest::default());
        (
            quotas,
            node.ask(boss, 3, &all_acls()),
            node.ask(boss, 0, &all_users()),
            node.ask(boss, 4, &settings(Cluster)),
        )
    };
    let before = [0, 1].map(|shard| described(&mut node, shard));
    for (quotas, acls, users, settings) in &before {
        assert_eq!([errors(quotas), errors(acls), errors(users), errors(settings)], [FINE; 4]);
    }
    for is_clean in [false, true] {
        if is_clean {
            node.stop();
        }
        assert_eq!(node.cluster.disk(0).checkpoint.is_some(), is_clean);
        node.reopen();
        let early = [0, 1].map(|shard| node.client_at(shard, "eve"));
        early.iter().for_each(|eve| node.send(*eve, &frame(9, &produce(&["hidden"], 10))));
        for (shard, eve) in early.into_iter().enumerate() {
            let answer: kafka_protocol::messages::ProduceResponse =
                decode(9, node.receive(eve).unwrap());
            assert_eq!(errors(&answer), [TOPIC_DENIED], "a request that came before the catalog");
            assert_eq!(described(&mut node, shard), before[shard]);
            let ann = node.open(shard, SASL_PLAINTEXT, HOST, None);
            node.log_in(ann, SHA_256, "ann", PASSWORD).unwrap();
            assert_eq!(
                errors(&node.ask(ann, 12, &metadata(&["orders", "hidden"]))),
                [TOPIC_DENIED]
            );
        }
        assert!(node.session(SHA_256, "gone", PASSWORD).is_none());
    }
}

#[test]
fn a_checkpoint_has_the_salt_but_nothing_to_log_in_with() {
    let mut node = Node::start().with_ann();
    node.stop();
    let checkpoint = node.cluster.disk(0).checkpoint.as_ref().unwrap();
    let has = |bytes: &[u8]| checkpoint.windows(bytes.len()).any(|window| window == bytes);
    let sent = put_user("ann", SHA_256, PASSWORD).upsertions.remove(0);
    assert!(has(&sent.salt) && !has(&sent.salted_password));
}

#[test]
fn an_acl_with_a_host_name_is_stored_and_matches_no_client() {
    let mut node = Node::start();
    node.enable_acls();
    node.must(&create_topics(&["orders"], 1));
    let acls = [
        allow("ann", WRITE, Topic("orders")),
        deny("ann", WRITE, Topic("orders")).with_host(text("localhost")),
        allow("bob", WRITE, Topic("orders")).with_host(text("localhost")),
    ];
    node.grant(&acls);
    let named = all_acls().with_host_filter(Some(text("localhost")));
    for is_clean in [false, true] {
        if is_clean {
            node.stop();
        }
        node.reopen();
        assert_eq!(node.count_acls(&named), 2);
        for (user, may) in [("ann", true), ("bob", false)] {
            let client = node.open(0, SSL, "127.0.0.1", Some(TlsPeer::User(user.into())));
            assert_eq!(errors(&node.ask(client, 9, &produce(&["orders"], 10))).is_empty(), may);
        }
    }
    node.must(&delete_acl(&acls[1]));
    assert_eq!(node.count_acls(&named), 1);
}
