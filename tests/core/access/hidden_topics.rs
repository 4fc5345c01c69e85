//! No right on a group or on the cluster tells a client the name of a topic that it may not
//! describe. Kafka tells these names.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, Request};

use hutong_protocol::kafka::move_fields::Listing;
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::letters::{HIDDEN, SOURCES, TOPICS};
use hutong_testkit::admin::On::{Cluster, Group, Topic};
use hutong_testkit::admin::*;
use hutong_testkit::node::Node;
use hutong_testkit::requests::*;
use hutong_testkit::shares::{beat, share_acknowledge, share_fetch};

const BOTH: [&str; 2] = ["hidden", "orders"];

/// `ann` may look at the cluster, at all groups and at `orders`, but not at `hidden`.
fn start() -> Node {
    let mut node = Node::guarded();
    for operation in [DESCRIBE, DESCRIBE_CONFIGS] {
        node.grant(&[Cluster, Group("*"), Topic("orders")].map(|on| allow("ann", operation, on)));
    }
    node
}

/// Checks that the answers to `root` and `ann` differ in just the hidden topic.
#[track_caller]
fn assert_hidden<R: Request<Response: std::fmt::Debug>>(node: &mut Node, request: &R) {
    for (user, expected) in [("root", [true, true]), ("ann", [false, true])] {
        let told = format!("{:?}", node.ask_as(user, request));
        assert_eq!(BOTH.map(|topic| told.contains(topic)), expected, "{user}: {told}");
    }
}

fn with_version(message: &impl Encodable, version: i16) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(version);
    message.encode(&mut bytes, version).unwrap();
    bytes.freeze()
}

fn subscription(topics: &[&str], user_data: Option<&'static str>, version: i16) -> Bytes {
    let owned = consumer_protocol_subscription::TopicPartition::default().with_partitions(vec![0]);
    let mut message = ConsumerProtocolSubscription::default()
        .with_topics(each(topics, |name| name.0))
        .with_user_data(user_data.map(Bytes::from));
    if version >= 1 {
        message.owned_partitions = each(topics, |name| owned.clone().with_topic(name));
    }
    if version >= 3 {
        (message.generation_id, message.rack_id) = (7, Some(text("east")));
    }
    with_version(&message, version)
}

fn assignment(topics: &[&str], user_data: Option<&'static str>, version: i16) -> Bytes {
    let given = consumer_protocol_assignment::TopicPartition::default().with_partitions(vec![0]);
    let message = ConsumerProtocolAssignment::default()
        .with_assigned_partitions(each(topics, |name| given.clone().with_topic(name)))
        .with_user_data(user_data.map(Bytes::from));
    with_version(&message, version)
}

/// Gives a classic group one member with this subscription and this assignment.
fn form(node: &mut Node, group: &str, protocol_type: &str, [metadata, assigned]: [Bytes; 2]) {
    let root = node.client("root");
    let mut request = join(group);
    (request.protocol_type, request.protocols[0].metadata) = (text(protocol_type), metadata);
    (request.session_timeout_ms, request.rebalance_timeout_ms) = (600_000, 600_000);
    let joined = node.ask(root, 3, &request);
    assert_eq!(joined.error_code, 0);
    let own = sync_group_request::SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(assigned);
    let request = sync(group, &joined.member_id, joined.generation_id).with_assignments(vec![own]);
    assert_eq!(node.ask(root, 2, &request).error_code, 0);
}

fn member_as(node: &mut Node, user: &str, group: &str) -> [Bytes; 2] {
    let member = node.ask_as(user, &describe_groups(&[group])).groups.remove(0).members.remove(0);
    [member.member_metadata, member.member_assignment]
}

#[test]
fn the_members_of_a_classic_group_are_told_without_hidden_topics() {
    let node = &mut start();
    for version in 0..=3 {
        let bytes = |topics: &[&str], data| {
            [subscription(topics, data, version), assignment(topics, data, version)]
        };
        // The sticky assignors keep the names of topics in their own data.
        let group = format!("v{version}");
        let sent = bytes(&BOTH, Some("hidden"));
        form(node, &group, "consumer", sent.clone());
        assert_eq!(member_as(node, "root", &group), sent);
        assert_eq!(member_as(node, "ann", &group), bytes(&["orders"], None), "{version}");
    }
    let [mut told, _] = member_as(node, "ann", "v3").map(|bytes| bytes.slice(2..));
    assert_eq!(ConsumerProtocolSubscription::decode(&mut told, 3).unwrap().generation_id, 7);

    let unreadable = [const { Bytes::from_static(b"\0\0\0\0\0\x02\0\x06hidden") }; 2];
    form(node, "broken", "consumer", unreadable.clone());
    assert_eq!(member_as(node, "ann", "broken"), [Bytes::new(), Bytes::new()]);
    // Other protocols assign no topics, and the broker can't read them.
    form(node, "workers", "connect", unreadable.clone());
    assert_eq!(member_as(node, "ann", "workers"), unreadable);
}

#[test]
fn a_subscription_to_a_hidden_topic_without_partitions_is_left_out() {
    let node = &mut start();
    node.must(&subscribe("modern", "member", &["orders", "hidden-soon"]));
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("modern")]);
    assert_hidden(node, &request);
}

#[test]
fn lists_of_the_cluster_leave_hidden_topics_out_unless_the_client_may_alter_it() {
    let node = &mut start();
    let sizes = DescribeLogDirsRequest::default().with_topics(None);
    assert_hidden(node, &sizes);
    assert_hidden(node, &ListConfigResourcesRequest::default());
    node.grant(&[allow("ann", ALTER, Cluster)]);
    assert_eq!(node.ask_as("ann", &sizes).results[0].topics.len(), 2);
}

#[test]
fn the_list_of_moves_leaves_hidden_topics_out() {
    let node = &mut start();
    // The list of proposals has the topics for dead letters, since those must stay.
    for topic in BOTH {
        node.must(&set(Topic(topic), "errors.deadletterqueue.group.enable", "true"));
    }
    assert_hidden(node, &Listing::Proposed.request());
}

#[test]
fn the_settings_for_dead_letters_name_no_hidden_topic() {
    let node = &mut start();
    for topic in ["orders", "hidden"] {
        let root = node.client("root");
        let partition = (node.topic_id(topic), 0);
        node.pass(1100);
        node.ask(root, 1, &beat("workers", "member", 0, &[topic]));
        node.pass(100);
        node.ask(root, 1, &share_fetch("workers", "member", partition));
        let reject = share_acknowledge("workers", "member", partition, &[(0, 0, Verdict::Reject)]);
        node.ask(root, 1, &reject);
        node.pass(100);
    }
    let letters = Topic("dlq.workers");
    let group = Group("workers");
    node.must(&set(letters, SOURCES, "hidden"));
    node.grant(&[allow("ann", ALTER_CONFIGS, letters)]);
    let value = |node: &mut Node, user, on, name: &str| {
        let mut all = node.ask_as(user, &settings(on)).results.remove(0).configs.into_iter();
        all.find(|setting| *setting.name == *name).unwrap().value.unwrap().to_string()
    };
    assert_eq!(value(node, "root", group, TOPICS), "dlq.workers,dlq.workers.hidden");
    assert_eq!(value(node, "ann", group, TOPICS), "dlq.workers");
    let told = value(node, "ann", letters, SOURCES);
    assert_eq!(told, format!("orders,{HIDDEN}"));
    assert_eq!(node.ask_as("ann", &set(letters, SOURCES, &told)).responses[0].error_code, 0);
    assert_eq!(value(node, "root", letters, SOURCES), "orders,hidden");
}
