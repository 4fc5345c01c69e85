//! Rights on consumer groups, and on the topics that groups could give away.

use kafka_protocol::messages::*;
use uuid::Uuid;

use crate::access::code::*;
use hutong_testkit::admin::On::{Cluster, Group, Topic};
use hutong_testkit::admin::*;
use hutong_testkit::errors;
use hutong_testkit::node::Node;
use hutong_testkit::requests::*;

/// The groups `ours` and `theirs` have offsets for both topics. `ann` may read `ours` and `orders`.
fn two_groups() -> Node {
    let mut node = Node::guarded();
    for group in ["ours", "theirs"] {
        node.must(&commit(group, &["orders", "hidden"], 1));
    }
    node.grant(&[allow("ann", READ, Group("ours")), allow("ann", READ, Topic("orders"))]);
    node
}

fn listed(node: &mut Node, user: &str) -> Vec<String> {
    let response = node.ask_as(user, &ListGroupsRequest::default());
    assert_eq!(response.error_code, 0);
    response.groups.iter().map(|group| group.group_id.to_string()).collect()
}

#[test]
fn the_list_of_groups_has_those_that_the_client_may_describe() {
    let mut node = two_groups();
    assert_eq!(listed(&mut node, "ann"), ["ours"]);
    assert_eq!(listed(&mut node, "bob").len(), 0);
    node.grant(&[allow("bob", DESCRIBE, Cluster)]);
    assert_eq!(listed(&mut node, "bob").len(), 2);
}

#[test]
fn each_group_of_a_request_is_decided_by_itself() {
    let mut node = two_groups();
    node.grant(&[allow("ann", DELETE, Group("ours"))]);
    let names = ["theirs", "ours"];
    let find = FindCoordinatorRequest::default().with_coordinator_keys(names.map(text).into());
    let describe = describe_groups(&names);
    let groups = names.iter().flat_map(|group| committed(9, group, None).groups).collect();
    let offsets = OffsetFetchRequest::default().with_groups(groups);
    let delete = delete_groups(&names);
    macro_rules! check {
        ($request:ident, $parts:ident) => {
            let mut answer = node.ask_as("ann", &$request);
            assert_eq!(
                (answer.$parts.len(), errors(&answer)),
                (2, vec![GROUP_DENIED]),
                "{answer:?}"
            );
            answer.$parts.truncate(1);
            assert_eq!(errors(&answer).is_empty(), format!("{:?}", answer.$parts).contains("ours"));
        };
    }
    check!(find, coordinators);
    check!(describe, groups);
    check!(offsets, groups);
    check!(delete, results);
    assert_eq!(listed(&mut node, "root"), ["theirs"]);
}

#[test]
fn all_offsets_of_a_group_are_those_of_allowed_topics() {
    let mut node = two_groups();
    let ann = node.client("ann");
    for version in 2..=9 {
        let answer = node.ask(ann, version, &committed(version, "ours", None));
        let printed = format!("{answer:?}");
        assert!(printed.contains("orders") && !printed.contains("hidden"), "{printed}");
        assert_eq!(errors(&answer), FINE);
    }
}

#[test]
fn authorized_operations_of_a_group_are_those_of_the_client() {
    let mut node = two_groups();
    let classic = DescribeGroupsRequest::default().with_groups(vec![text("ours")]);
    let told = node.ask_as("ann", &classic.with_include_authorized_operations(true));
    assert_eq!(told.groups[0].authorized_operations, bits(&[READ, DESCRIBE]));
    node.must(&subscribe("ours", "member", &["orders"]));
    let modern = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("ours")]);
    let told = node.ask_as("ann", &modern.with_include_authorized_operations(true));
    assert_eq!(told.groups[0].authorized_operations, bits(&[READ, DESCRIBE]));
}

/// A member of `ours` that subscribes to all topics by a regular expression.
struct Member {
    user: &'static str,
    next: ConsumerGroupHeartbeatRequest,
    topics: Vec<Uuid>,
}

impl Member {
    fn new(user: &'static str) -> Member {
        let next = subscribe("ours", user, &[]).with_subscribed_topic_regex(Some(text(".*")));
        Member { user, next, topics: Vec::new() }
    }

    /// Sends heartbeats for some seconds, and returns the topics that it has then.
    fn run(&mut self, node: &mut Node) -> &[Uuid] {
        for _ in 0..4 {
            let answer = node.ask_as(self.user, &self.next);
            assert_eq!(answer.error_code, 0, "{answer:?}");
            if let Some(assignment) = answer.assignment {
                self.topics = assignment.topic_partitions.iter().map(|it| it.topic_id).collect();
            }
            let first = consumer_group_heartbeat_request::TopicPartitions::default()
                .with_partitions(vec![0]);
            let owned = self.topics.iter().map(|id| first.clone().with_topic_id(*id)).collect();
            self.next = ConsumerGroupHeartbeatRequest::default()
                .with_group_id(text("ours"))
                .with_member_id(text(self.user))
                .with_member_epoch(answer.member_epoch)
                .with_topic_partitions(Some(owned));
            node.pass(5000);
        }
        &self.topics
    }
}

#[test]
fn a_regular_expression_matches_only_topics_that_the_member_may_describe() {
    let mut node = two_groups();
    let orders = node.topic_id("orders");
    let mut ann = Member::new("ann");
    assert_eq!(ann.run(&mut node), [orders]);
    node.must(&create_topics(&["salary"], 1));
    assert_eq!(ann.run(&mut node), [orders], "after a topic was created");
    node.restart();
    node.pass(5000);
    assert_eq!(ann.run(&mut node), [orders], "after a restart");
    let right = allow("ann", DESCRIBE, Topic("hidden"));
    node.grant(std::slice::from_ref(&right));
    assert_eq!(ann.run(&mut node).len(), 2);
    node.must(&delete_acl(&right));
    assert_eq!(ann.run(&mut node), [orders], "after the right was taken away");
}

#[test]
fn a_group_is_not_described_if_its_regular_expression_has_matched_a_forbidden_topic() {
    let mut node = two_groups();
    assert_eq!(Member::new("root").run(&mut node).len(), 2);
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("ours")]);
    let answer = node.ask_as("ann", &request);
    assert!(
        errors(&answer) == [TOPIC_DENIED] && !format!("{answer:?}").contains("hidden"),
        "{answer:?}"
    );
}
