//! What the audit log and the node's log are told, and what they are never told.

use hutong_protocol::security::audit::AuditEvent;

use hutong_testkit::admin::On::{Cluster, Topic};
use hutong_testkit::admin::*;
use hutong_testkit::frame;
use hutong_testkit::node::{HOST, Node, SASL_SSL};
use hutong_testkit::requests::*;
use hutong_testkit::sasl::*;

/// Takes all events so far, and returns those of one kind.
fn events(node: &mut Node, kind: &str) -> Vec<AuditEvent> {
    node.cluster.audit.drain(..).filter(|event| event.kind == kind).collect()
}

#[test]
fn a_login_is_told_with_who_when_from_where_and_whether_it_worked() {
    let mut node = Node::start().with_ann();
    for password in [PASSWORD, "wrong"] {
        node.cluster.audit.clear();
        let at = node.cluster.clocks().wallclock;
        node.session(SHA_256, "ann", password);
        let [event] = &events(&mut node, "login")[..] else { panic!("not one event") };
        let texts = [&event.principal, &event.host, &event.listener, &event.action];
        assert_eq!(texts, ["User:ann", HOST, "SASL_SSL", SHA_256]);
        assert_eq!((event.at, event.failure.is_none()), (at, password == PASSWORD));
    }
}

/// A known password is accepted at once, so silence already tells that a guess was wrong.
#[test]
fn a_guess_is_told_even_if_its_client_does_not_wait_for_the_answer() {
    let mut node = Node::start().with_ann();
    node.session(PLAIN, "ann", PASSWORD).unwrap();
    let client = node.shaken(PLAIN);
    node.cluster.held_checks = Some(Vec::new());
    node.send(client, &frame(2, &token("\0ann\0guess")));
    node.cluster.run_until_idle();
    node.cluster.hang_up(client);
    node.cluster.release_checks();
    assert_eq!(events(&mut node, "login").iter().filter(|it| it.failure.is_some()).count(), 1);
}

#[test]
fn equal_denials_are_counted_instead_of_repeated() {
    let mut node = Node::guarded();
    node.topics_of("eve");
    assert_eq!(events(&mut node, "denial"), [], "what a list leaves out wasn't asked for");
    let eve = node.client("eve");
    for _ in 0..50 {
        node.ask(eve, 9, &produce(&["hidden"], 10));
    }
    let [first] = &events(&mut node, "denial")[..] else { panic!("not one event") };
    assert_eq!((first.principal.as_str(), first.count), ("User:eve", 1));
    assert!(first.action.contains("hidden") && first.failure.is_some(), "{first:?}");
    node.pass(11_000);
    let counts: Vec<u64> = events(&mut node, "denial").iter().map(|it| it.count).collect();
    assert_eq!(counts, [49]);
}

#[test]
fn each_refusal_is_told_and_counted_with_its_own_reason() {
    let mut node = Node::guarded();
    let reasons = |node: &mut Node, kind| -> Vec<(String, u64)> {
        let failures = events(node, kind).into_iter();
        failures.filter_map(|it| Some((it.failure?, it.count))).collect()
    };
    // The same principal fails at the same action, first for one reason and then for another.
    node.may_write("eve", "orders");
    node.grant(&[deny("eve", ALL, Topic("*"))]);
    (0..3).for_each(|_| _ = node.may_write("eve", "orders"));
    node.pass(11_000);
    let missing = "it lacks the right, because no ACL allows it";
    let denied = "it lacks the right, because the ACL 'DENY User:eve ALL on LITERAL TOPIC * from \
                  *' denies it";
    let told = [(missing, 1), (denied, 1), (denied, 2)];
    assert_eq!(reasons(&mut node, "denial"), told.map(|(why, count)| (why.to_owned(), count)));

    node.session("GSSAPI", "ann", PASSWORD);
    let early = node.connect(SASL_SSL);
    node.send(early, &frame(12, &metadata(&["orders"])));
    node.pass(11_000);
    let told = reasons(&mut node, "login");
    assert!(told.len() == 2 && told[0].0.contains("sasl.mechanism"), "{told:?}");
    assert!(told[1].0.contains("before it logged in"), "{told:?}");
}

#[test]
fn each_change_is_told_once_with_its_author() {
    let mut node = Node::start_with(|config| config.shards = 2);
    macro_rules! told {
        ($request:expr, $word:expr) => {
            node.must(&$request);
            let told = events(&mut node, "change");
            assert!(told.len() == 1 && told[0].action.contains($word), "{}: {told:?}", $word);
            assert_eq!((told[0].principal.as_str(), &told[0].failure), ("User:root", &None));
        };
    }
    told!(set(Cluster, AUTHORIZER, "true"), AUTHORIZER);
    told!(put_user("ann", SHA_256, PASSWORD), "ann");
    told!(delete_user("ann", SHA_256), "ann");
    told!(create_acls(&[allow("bob", READ, Topic("orders"))]), "User:bob");
    told!(delete_acl(&allow("bob", READ, Topic("orders"))), "User:bob");
    told!(quota("user=bob", "producer_byte_rate", 1e6), "producer_byte_rate");
    told!(create_topics(&["orders"], 1), "orders");
    told!(create_partitions(&["orders"], 2), "orders");
    told!(set(Topic("orders"), "retention.ms", "-1"), "orders");
    told!(delete_topics(6, &["orders"]), "orders");
    node.must(&create_topics(&["trial"], 1).with_validate_only(true));
    node.ask_as("root", &delete_topics(6, &["absent"]));
    assert!(events(&mut node, "change").iter().all(|event| event.failure.is_some()));
}

#[test]
fn logs_get_no_secret_and_no_control_character_of_a_client() {
    let mut node = Node::guarded().with_ann();
    let mistyped = format!("{PASSWORD}!");
    for mechanism in [SHA_256, PLAIN, OAUTH] {
        for (user, secret) in [("ann", PASSWORD), ("ann", &mistyped), ("a\n\x1b[2J", PASSWORD)] {
            node.session(mechanism, user, secret);
            node.pass(11_000);
        }
        let confused = node.shaken(mechanism);
        node.ask(confused, 2, &token(PASSWORD));
        node.pass(11_000);
    }
    node.session("a\n\x1b[2J", "ann", PASSWORD);
    node.pass(11_000);
    node.may_write("eve", "a\n\x1b[2J");
    let all = format!("{:?} {:?}", node.cluster.audit, node.cluster.log_of(0));
    assert!(all.contains("User:ann") && !all.contains(PASSWORD) && !all.contains(NONCE), "{all}");
    assert!(
        !node.cluster.log_of(0).concat().contains(char::is_control),
        "{:?}",
        node.cluster.log_of(0)
    );
}

#[test]
fn without_an_audit_log_there_are_no_events() {
    let mut node = Node::start_with(|config| config.access.audit = false).with_ann();
    node.enable_acls();
    node.session(SHA_256, "ann", "wrong");
    node.may_write("eve", "orders");
    node.pass(11_000);
    assert_eq!(node.cluster.audit, []);
}
