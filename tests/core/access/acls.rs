//! The APIs for ACLs, the settings that turn them on, and which ACLs count for a client.

use crate::access::code::*;
use hutong_core::shard::boundary::access::TlsPeer;
use hutong_testkit::admin::On::{Cluster, Group, Topic};
use hutong_testkit::admin::*;
use hutong_testkit::node::{Node, PLAINTEXT, SSL};
use hutong_testkit::requests::*;
use hutong_testkit::{Errors, errors};

#[test]
fn while_acls_are_off_everybody_may_do_everything_but_turn_them_on() {
    let mut node = Node::start();
    let acl = allow("eve", ALL, Cluster);
    let answers: [&dyn Errors; 3] = [
        &node.ask_as("root", &all_acls()),
        &node.ask_as("root", &delete_acl(&acl)),
        &node.ask_as("root", &create_acls(&[acl])),
    ];
    assert_eq!(answers.map(errors).concat(), [SECURITY_DISABLED; 3]);
    assert_ne!(errors(&node.ask_as("eve", &set(Cluster, AUTHORIZER, "true"))), FINE);
    assert_ne!(errors(&node.ask_as("eve", &replace(Cluster, AUTHORIZER, "true"))), FINE);
    assert_eq!(errors(&node.ask_as("eve", &create_topics(&["orders"], 1))), FINE);
    assert!(node.may_write("eve", "orders"));
}

#[test]
fn the_right_to_alter_settings_does_not_reach_those_of_security() {
    let mut node = Node::guarded();
    node.grant(&[allow("eve", ALTER_CONFIGS, Cluster)]);
    for (key, value) in [
        (AUTHORIZER, "false"),
        ("super.users", "User:eve"),
        ("allow.everyone.if.no.acl.found", "true"),
    ] {
        assert_eq!(errors(&node.ask_as("eve", &set(Cluster, key, value))), [CLUSTER_DENIED]);
        assert_ne!(errors(&node.ask_as("eve", &replace(Cluster, key, value))), FINE);
        // Set, delete, append and subtract, for all brokers and for this one.
        for (operation, broker) in (0..4).flat_map(|it| [(it, ""), (it, "0")]) {
            let mut request = set(Cluster, key, value);
            request.resources[0].resource_name = text(broker);
            request.resources[0].configs[0].config_operation = operation;
            assert_ne!(errors(&node.ask_as("eve", &request)), FINE, "{request:?}");
        }
    }
    // This resets the settings that it doesn't name, which must not turn ACLs off.
    assert_eq!(errors(&node.ask_as("eve", &replace(Cluster, "group.max.size", "9"))), FINE);
    assert!(!node.may_write("eve", "orders"));
    node.grant(&[allow("eve", ALTER, Cluster)]);
    assert_eq!(errors(&node.ask_as("eve", &set(Cluster, AUTHORIZER, "false"))), FINE);
    assert!(node.may_write("eve", "orders"));
}

#[test]
fn bad_values_and_settings_that_name_files_or_code_are_refused() {
    let mut node = Node::guarded();
    let writes = node.cluster.journal_writes;
    for (key, value) in [
        (AUTHORIZER, "perhaps"),
        ("super.users", "eve"),
        ("hutong.node.super.users", "User:eve"),
        ("ssl.keystore.location", "keys.jks"),
        ("sasl.oauthbearer.jwks.endpoint.url", "file:keys.json"),
        ("sasl.jaas.config", "example.Module required;"),
    ] {
        assert_ne!(errors(&node.ask_as("root", &set(Cluster, key, value))), FINE, "{key}");
    }
    node.must(&set(Cluster, AUTHORIZER, "false").with_validate_only(true));
    assert_eq!(node.cluster.journal_writes, writes);
}

#[test]
fn an_invalid_acl_is_refused_and_its_neighbour_is_created() {
    let mut node = Node::guarded();
    let good = || allow("ann", READ, Topic("orders"));
    for bad in [
        good().with_resource_name(text("")),
        good().with_resource_name(text(&"n".repeat(30_000))),
        allow("ann", ALTER, Cluster).with_resource_name(text("another-cluster")),
        good().with_resource_type(ANY),
        good().with_resource_type(-3),
        good().with_resource_pattern_type(ANY),
        good().with_resource_pattern_type(MATCH),
        good().with_operation(ANY),
        good().with_operation(99),
        good().with_permission_type(ANY),
        good().with_principal(text("ann")),
        good().with_principal(text("")),
        good().with_host(text("192.0.2.0/99")),
        good().with_host(text("")),
        good().with_host(text(&"h".repeat(256))),
    ] {
        let results = node.ask_as("root", &create_acls(&[bad.clone(), good()])).results;
        assert_eq!(
            (results[0].error_code, results[1].error_code),
            (INVALID_REQUEST, 0),
            "{bad:.80?}"
        );
        assert!(results[0].error_message.as_ref().is_some_and(|why| !why.is_empty()));
        assert_eq!(node.count_acls(&all_acls()), 1);
    }
    // An unknown code in a filter must not count as "any".
    for bad in [good().with_operation(0), good().with_resource_type(99)] {
        assert_eq!(errors(&node.ask_as("root", &delete_acl(&bad))), [INVALID_REQUEST]);
    }
    assert_eq!(node.count_acls(&all_acls()), 1);
}

#[test]
fn deleting_an_acl_leaves_those_that_differ_in_one_field() {
    let mut node = Node::guarded();
    let first = || allow("ann", READ, Topic("orders"));
    let acls = [
        first(),
        allow("*", READ, Topic("orders")),
        allow("ann", ALL, Topic("orders")),
        allow("ann", READ, Topic("*")),
        allow("ann", READ, Group("orders")),
        deny("ann", READ, Topic("orders")),
        first().with_host(text("192.0.2.7")),
        first().with_resource_pattern_type(PREFIXED),
    ];
    for acl in &acls {
        node.grant(&acls);
        assert_eq!(node.must(&delete_acl(acl)).filter_results[0].matching_acls.len(), 1);
        assert_eq!(node.must(&delete_acl(acl)).filter_results[0].matching_acls.len(), 0);
        assert_eq!(node.count_acls(&all_acls()), acls.len() - 1, "{acl:?}");
    }
    node.grant(&acls);
    for (pattern, name, count) in [
        (LITERAL, "orders", 5),
        (PREFIXED, "orders", 1),
        (ANY, "orders", 6),
        (MATCH, "orders", 7),
        (MATCH, "orders-2", 2),
    ] {
        let filter = all_acls().with_resource_type_filter(2).with_pattern_type_filter(pattern);
        assert_eq!(node.count_acls(&filter.with_resource_name_filter(Some(text(name)))), count);
    }
}

#[test]
fn one_filter_deletes_more_acls_than_one_request_creates() {
    let mut node = Node::guarded();
    let acls: Vec<_> = (0..2500).map(|n| allow("ann", READ, Topic(&format!("t{n}")))).collect();
    acls.chunks(1000).for_each(|acls| node.grant(acls));
    let mut request = delete_acl(&acls[0]);
    request.filters[0].resource_name_filter = None;
    assert_eq!(node.must(&request).filter_results[0].matching_acls.len(), 2500);
    assert_eq!(node.count_acls(&all_acls()), 0);
}

#[test]
fn a_longer_prefix_does_not_hide_a_shorter_one() {
    let mut node = Node::guarded();
    let acls = [
        allow("ann", WRITE, Topic("o")),
        allow("ann", READ, Topic("order")),
        deny("*", WRITE, Topic("h")),
        allow("ann", WRITE, Topic("hidden")),
    ];
    node.grant(&acls.map(|acl| acl.with_resource_pattern_type(PREFIXED)));
    assert!(node.may_write("ann", "orders") && !node.may_write("ann", "hidden"));
    assert!(node.may_write("root", "hidden"), "no ACL binds a super user");
}

#[test]
fn one_user_has_different_rights_from_different_hosts() {
    let mut node = Node::guarded();
    node.grant(&[
        allow("ann", WRITE, Topic("orders")).with_host(text("192.0.2.0/24")),
        deny("ann", WRITE, Topic("orders")).with_host(text("192.0.2.9")),
        // Java writes addresses in full.
        allow("ann", WRITE, Topic("orders")).with_host(text("2001:db8:0:0:0:0:0:1")),
    ]);
    for (host, may) in [
        ("192.0.2.1", true),
        ("192.0.2.9", false),
        ("198.51.100.1", false),
        ("2001:db8::1", true),
        ("::ffff:192.0.2.1", true),
        ("::ffff:192.0.2.9", false),
    ] {
        let ann = node.open(0, SSL, host, Some(TlsPeer::User("ann".into())));
        assert_eq!(errors(&node.ask(ann, 9, &produce(&["orders"], 10))).is_empty(), may, "{host}");
    }
}

#[test]
fn a_client_without_a_name_has_the_rights_of_anonymous() {
    let mut node = Node::guarded();
    node.grant(&[allow("ANONYMOUS", WRITE, Topic("orders"))]);
    for listener in [PLAINTEXT, SSL] {
        let client = node.connect(listener);
        assert_eq!(errors(&node.ask(client, 9, &produce(&["orders"], 10))), FINE);
        assert_eq!(errors(&node.ask(client, 9, &produce(&["hidden"], 10))), [TOPIC_DENIED]);
    }
    assert!(!node.may_write("eve", "orders"));
}

#[test]
fn the_first_acl_of_a_resource_ends_its_being_open_to_everyone() {
    let mut node = Node::guarded();
    node.must(&set(Cluster, "allow.everyone.if.no.acl.found", "true"));
    let acl = || allow("bob", READ, Topic("hid")).with_resource_pattern_type(PREFIXED);
    node.grant(&[acl()]);
    assert!(node.may_write("eve", "orders") && !node.may_write("eve", "hidden"));
    node.must(&delete_acl(&acl()));
    assert!(node.may_write("eve", "hidden"));
}
