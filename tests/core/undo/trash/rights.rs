//! With ACLs, the trash is no way around a right. The audit log says who has used it.

use hutong_protocol::kafka::trash_fields::{Deletion, Replaced, Trash};
use hutong_protocol::model::ids::TopicId;
use hutong_testkit::Node;
use hutong_testkit::admin::On::Topic;
use hutong_testkit::admin::{CREATE, DELETE, DESCRIBE, READ, WRITE, allow};
use hutong_testkit::requests::{create_topics, delete_topics, metadata};

use super::{id_of, purge_request, restore_request};

const DENIED: i16 = 29;

/// A node with ACLs whose topic `orders` is in the trash.
fn deleted() -> (Node, TopicId) {
    let mut node = Node::guarded();
    let id = id_of(&node.cluster, "orders");
    node.must(&delete_topics(6, &["orders"]));
    (node, id)
}

/// Checks that a restore needs each of these rights, and no other.
#[track_caller]
fn needs(name: &str, new_name: Option<&str>, has: &[(i8, &str)], rights: &[(i8, &str)]) {
    for lacking in 0..=rights.len() {
        let (mut node, id) = deleted();
        let replaced = new_name.map(|new_name| {
            node.must(&create_topics(&[name], 1));
            Replaced { id: id_of(&node.cluster, name), new_name: new_name.to_owned() }
        });
        let given = rights.iter().enumerate().filter(|(at, _)| *at != lacking).map(|(_, it)| it);
        for (operation, on) in given.chain(has) {
            node.grant(&[allow("ann", *operation, Topic(on))]);
        }
        let code = node.ask_as("ann", &restore_request(id, name, replaced)).topics[0].error_code;
        assert_eq!(code, if lacking < rights.len() { DENIED } else { 0 }, "without {lacking}");
    }
}

#[test]
fn a_restore_needs_the_rights_to_delete_and_to_create() {
    needs("orders", None, &[], &[(DELETE, "orders"), (CREATE, "orders")]);
}

#[test]
fn another_name_brings_nobody_the_right_to_read_or_to_write() {
    let rights = [(DELETE, "orders"), (READ, "orders"), (CREATE, "mine")];
    needs("mine", None, &[], &rights);
    needs("mine", None, &[(WRITE, "orders")], &[&rights[..], &[(WRITE, "mine")]].concat());
    let replacing = [(DELETE, "mine"), (READ, "mine"), (CREATE, "aside")];
    needs("mine", Some("aside"), &rights, &replacing);
    let own = [(DELETE, "orders"), (CREATE, "orders")];
    needs("orders", Some("aside"), &own, &[(READ, "orders"), (CREATE, "aside")]);
}

#[test]
fn a_client_only_lists_and_purges_the_topics_for_which_it_has_the_right() {
    let (mut node, id) = deleted();
    let listed = |node: &mut Node| {
        Trash::of(&node.ask_as("ann", &Trash::ask(metadata(&[])))).unwrap().topics.len()
    };
    let refused = node.ask_as("ann", &purge_request(id)).responses.remove(0);
    assert_eq!((listed(&mut node), refused.error_code), (0, DENIED));
    assert!(!format!("{refused:?}").contains("orders"), "{refused:?}");
    node.grant(&[allow("ann", DESCRIBE, Topic("orders"))]);
    assert_eq!(listed(&mut node), 1);
    assert_eq!(node.ask_as("ann", &purge_request(id)).responses[0].error_code, DENIED);
    node.grant(&[allow("ann", DELETE, Topic("orders"))]);
    assert_eq!(node.ask_as("ann", &purge_request(id)).responses[0].error_code, 0);
}

#[test]
fn the_audit_log_has_each_deletion_restore_and_purge() {
    let mut node = Node::guarded();
    let [orders, hidden] = ["orders", "hidden"].map(|name| id_of(&node.cluster, name));
    node.cluster.audit.clear();
    node.must(&delete_topics(6, &["orders"]));
    let replaced = Replaced { id: hidden, new_name: "aside".into() };
    let restored = node.must(&restore_request(orders, "hidden", Some(replaced))).topics[0].topic_id;
    let restored = TopicId(restored.into_bytes());
    node.must(&delete_topics(6, &["hidden"]));
    node.must(&purge_request(restored));
    node.must(&Deletion::Final.tag(delete_topics(6, &["aside"])));
    let changes = node.cluster.audit.iter().filter(|event| event.kind == "change");
    assert_eq!(
        Vec::from_iter(changes.map(|event| event.action.as_str())),
        [
            "delete topic orders",
            &format!(
                "undelete topic orders with id {orders} as hidden, rename topic hidden to aside"
            ),
            "delete topic hidden",
            &format!("purge topic hidden with id {restored}"),
            "delete and purge topic aside",
        ]
    );
}
