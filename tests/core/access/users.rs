//! The APIs for users, and the first user of a cluster.

use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;

use crate::access::code::*;
use hutong_core::shard::boundary::access::FirstUser;
use hutong_protocol::security::scram::{Credential, Hash};
use hutong_protocol::security::secret::Secret;
use hutong_testkit::admin::On::Cluster;
use hutong_testkit::admin::*;
use hutong_testkit::errors;
use hutong_testkit::node::{HOST, Node, PLAINTEXT};
use hutong_testkit::requests::text;
use hutong_testkit::sasl::*;

fn first_user(name: &str, password: &str) -> Option<FirstUser> {
    let credential =
        |hash| Credential::from_password(hash, &Secret::new(password), vec![7; 16], 4096);
    Some(FirstUser {
        name: name.into(),
        credentials: [Hash::Sha256, Hash::Sha512].map(credential).into(),
    })
}

#[test]
fn the_first_user_is_a_super_user_and_is_only_made_while_there_is_none() {
    let mut node =
        Node::start_with(|config| config.access.first_user = first_user("boss", PASSWORD));
    assert_eq!(node.cluster.ready, 1);
    let boss = node.session(SHA_512, "boss", PASSWORD).unwrap();
    assert_eq!(node.ask(boss, 3, &all_acls()).error_code, SECURITY_DISABLED);
    assert_eq!(errors(&node.ask(boss, 1, &set(Cluster, AUTHORIZER, "true"))), FINE);
    assert_eq!(node.ask(boss, 3, &all_acls()).error_code, 0);
    for name in ["boss", "usurper"] {
        node.config.access.first_user = first_user(name, "another");
        node.restart();
        assert!(node.session(SHA_256, name, "another").is_none());
        assert!(node.session(SHA_256, "boss", PASSWORD).is_some());
    }
}

#[test]
fn a_new_user_with_the_name_of_a_deleted_super_user_is_an_ordinary_one() {
    let mut node = Node::guarded().with_ann();
    node.must(&set(Cluster, "super.users", "User:ann;User:bob"));
    assert!(node.may_write("ann", "orders"));
    node.must(&delete_user("ann", SHA_256));
    let mut node = node.with_ann();
    assert!(!node.may_write("ann", "orders") && node.may_write("bob", "orders"));
}

/// Apache Kafka refuses two credentials of a user in one request.
#[test]
fn a_user_has_a_credential_for_each_mechanism() {
    let mut node = Node::start();
    let mut both = put_user("ann", SHA_256, PASSWORD);
    both.upsertions.extend(put_user("ann", SHA_512, PASSWORD).upsertions);
    assert_eq!(node.must(&both).results.len(), 1);
    let described = |node: &mut Node| -> Vec<(i8, i32)> {
        let users = node.must(&all_users()).results.into_iter();
        users
            .flat_map(|user| user.credential_infos)
            .map(|it| (it.mechanism, it.iterations))
            .collect()
    };
    assert_eq!(described(&mut node), [(1, 4096), (2, 4096)]);
    node.must(&delete_user("ann", SHA_256));
    assert_eq!(described(&mut node), [(2, 4096)]);
    for (mechanism, works) in [(SHA_256, false), (SHA_512, true), (PLAIN, true)] {
        assert_eq!(node.session(mechanism, "ann", PASSWORD).is_some(), works, "{mechanism}");
    }
    for user in ["ann", "nobody"] {
        assert_eq!(errors(&node.ask_as("root", &delete_user(user, SHA_256))), [NOT_FOUND]);
    }
    for (names, code) in [(["ann", "nobody"], NOT_FOUND), (["ann", "ann"], DUPLICATE)] {
        let users = names.map(|name| UserName::default().with_name(text(name)));
        assert_eq!(
            errors(&node.ask_as("root", &all_users().with_users(Some(users.into())))),
            [code]
        );
    }
}

#[test]
fn an_invalid_credential_is_refused_and_that_of_another_user_is_stored() {
    let mut node = Node::start();
    let good = put_user("ann", SHA_256, PASSWORD).upsertions.remove(0);
    let named = |name: &str| good.clone().with_name(text(name));
    let unacceptable = [
        named(""),
        named("*"),
        named("ANONYMOUS"),
        named("two\nlines"),
        named(&"n".repeat(2000)),
        named("bob").with_iterations(4095),
        named("bob").with_iterations(16_385),
        named("bob").with_iterations(-1),
        named("bob").with_salt(Vec::new().into()),
        named("bob").with_salt(vec![1; 100_000].into()),
        named("bob").with_salted_password(Vec::new().into()),
    ];
    let others = [
        (vec![named("bob").with_mechanism(0)], UNSUPPORTED_MECHANISM),
        (vec![named("bob"), named("bob").with_mechanism(3)], UNSUPPORTED_MECHANISM),
        (vec![named("bob"), named("bob")], DUPLICATE),
    ];
    let cases = unacceptable.map(|bad| (vec![bad], UNACCEPTABLE_CREDENTIAL)).into_iter();
    for (number, (mut credentials, code)) in cases.chain(others).enumerate() {
        credentials.push(good.clone());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(credentials);
        assert_eq!(errors(&node.ask_as("root", &request)), [code], "case {number}");
        assert_eq!(node.must(&all_users()).results.len(), 1, "case {number}");
    }
    let both = delete_user("ann", SHA_256).with_upsertions(vec![good]);
    assert_eq!(errors(&node.ask_as("root", &both)), [DUPLICATE]);
}

/// Whoever hears a salted password can log in with it.
#[test]
fn a_credential_is_not_taken_in_plain_text_from_another_host() {
    for (host, insecure, stored) in
        [(HOST, false, 0), (HOST, true, 1), ("127.0.0.1", false, 1), ("::1", false, 1)]
    {
        let mut node = Node::start_with(|config| config.access.insecure = insecure);
        let client = node.open(0, PLAINTEXT, host, None);
        let answer = node.ask(client, 0, &put_user("ann", SHA_256, PASSWORD));
        assert_eq!(errors(&answer).len(), 1 - stored, "{host}");
        assert_eq!(node.must(&all_users()).results.len(), stored, "{host}");
    }
}
