//! Rights on topics: in requests that name several, by id, and while rights and topics change.

use kafka_protocol::messages::*;
use uuid::Uuid;

use crate::access::code::*;
use hutong_testkit::admin::On::{Cluster, Group, Topic};
use hutong_testkit::admin::*;
use hutong_testkit::node::Node;
use hutong_testkit::requests::*;
use hutong_testkit::{Errors, decode, errors, frame};

/// Asks as `ann`. Of the response's parts, exactly those for other topics than `orders` must fail.
macro_rules! only_orders {
    ($node:ident, $version:literal, $request:expr, $parts:ident) => {{
        let ann = $node.client("ann");
        let answer = $node.ask(ann, $version, &$request);
        let mut outcomes = Vec::new();
        for part in &answer.$parts {
            let mut alone = answer.clone();
            alone.$parts = vec![part.clone()];
            outcomes.push((format!("{part:?}").contains("orders"), errors(&alone)));
        }
        outcomes.sort();
        let denied = (false, vec![TOPIC_DENIED]);
        assert_eq!(outcomes, [denied.clone(), denied, (true, vec![])], "{answer:?}");
    }};
}

fn end_of(node: &mut Node, topic: &str) -> i64 {
    node.must(&list_offsets(&[topic])).topics[0].partitions[0].offset
}

#[test]
fn the_allowed_part_of_a_request_is_done_and_the_rest_is_not() {
    for topics in [&["hidden", "orders", "absent"], &["orders", "absent", "hidden"]] {
        let mut node = Node::guarded();
        node.grant(&[allow("ann", ALL, Topic("orders")), allow("ann", ALL, Group("g"))]);
        node.must(&commit("g", &["hidden"], 1));
        let hidden = |node: &mut Node| {
            let root = node.client("root");
            let topic = &["hidden"];
            let offset = node.ask(root, 7, &committed(7, "g", Some(topic)));
            (node.ask(root, 12, &fetch(topic)), node.must(&metadata(topic)), offset)
        };
        let before = hidden(&mut node);
        only_orders!(node, 11, produce(topics, 10), responses);
        assert_eq!(end_of(&mut node, "orders"), 2);
        only_orders!(node, 12, fetch(topics), responses);
        only_orders!(node, 8, list_offsets(topics), topics);
        only_orders!(node, 4, leader_epochs(topics), topics);
        only_orders!(node, 12, metadata(topics), topics);
        only_orders!(node, 0, describe_partitions(topics), topics);
        only_orders!(node, 9, commit("g", topics, 2), topics);
        only_orders!(node, 7, committed(7, "g", Some(topics)), topics);
        only_orders!(node, 0, delete_offsets("g", topics), topics);
        let described = topics.iter().flat_map(|it| settings(Topic(it)).resources).collect();
        only_orders!(node, 4, settings(Cluster).with_resources(described), results);
        let changes = topics.iter().flat_map(|it| set(Topic(it), "retention.ms", "-1").resources);
        let request = IncrementalAlterConfigsRequest::default().with_resources(changes.collect());
        only_orders!(node, 1, request, responses);
        only_orders!(node, 2, delete_records(topics), topics);
        only_orders!(node, 3, create_partitions(topics, 2), results);
        only_orders!(node, 6, delete_topics(6, topics), responses);
        assert_eq!(node.topics_of("root"), ["hidden"]);
        only_orders!(node, 7, create_topics(topics, 1), topics);
        assert_eq!(node.topics_of("root"), ["hidden", "orders"]);
        assert_eq!(hidden(&mut node), before);
    }
}

#[test]
fn lists_of_all_topics_leave_out_the_forbidden_ones_and_so_does_the_cursor() {
    let mut node = Node::guarded();
    node.must(&create_topics(&["basket"], 1));
    node.grant(&[allow("ann", READ, Topic("basket")), allow("ann", WRITE, Topic("orders"))]);
    assert_eq!(node.topics_of("ann"), ["basket", "orders"]);
    let ann = node.client("ann");
    assert_eq!(node.ask(ann, 0, &metadata(&[])).topics.len(), 2, "in version 0, none means all");
    assert_eq!(node.ask(ann, 0, &describe_partitions(&[])).topics.len(), 2);
    let page = node.ask(ann, 0, &describe_partitions(&[]).with_response_partition_limit(1));
    assert_eq!(page.next_cursor.unwrap().topic_name.as_str(), "orders");
}

#[test]
fn an_id_does_not_give_away_the_name_of_its_topic() {
    let mut node = Node::guarded();
    let hidden = node.topic_id("hidden");
    let unknown = Uuid::from_u128(7);
    let delete = |id| {
        let topic = delete_topics_request::DeleteTopicState::default().with_topic_id(id);
        delete_topics(6, &[]).with_topics(vec![topic])
    };
    for (id, code) in [(hidden, TOPIC_DENIED), (unknown, UNKNOWN_TOPIC_ID)] {
        let topic = metadata_request::MetadataRequestTopic::default().with_name(None);
        let described =
            node.ask_as("ann", &metadata(&[]).with_topics(Some(vec![topic.with_topic_id(id)])));
        let all =
            (described, node.ask_as("ann", &fetch_by_id(id)), node.ask_as("ann", &delete(id)));
        assert_eq!([errors(&all.0), errors(&all.1), errors(&all.2)], [[code]; 3]);
        assert!(!format!("{all:?}").contains("hidden"), "{all:?}");
    }
    node.grant(&[allow("ann", DESCRIBE, Topic("hidden"))]);
    let refused = node.ask_as("ann", &delete(hidden)).responses.remove(0);
    assert_eq!((refused.error_code, refused.name), (TOPIC_DENIED, Some(text("hidden"))));
    node.grant(&[allow("ann", DELETE, Topic("hidden"))]);
    assert_eq!(errors(&node.ask_as("ann", &delete(hidden))), FINE);
    assert_eq!(node.topics_of("root"), ["orders"]);
}

#[test]
fn records_for_an_id_need_the_right_on_the_name_of_its_topic() {
    let mut node = Node::guarded();
    node.grant(&[allow("ann", WRITE, Topic("orders"))]);
    let ids = [node.topic_id("orders"), node.topic_id("hidden"), Uuid::from_u128(7)];
    let before = ["orders", "hidden"].map(|topic| end_of(&mut node, topic));
    let ann = node.client("ann");
    // The second time, the session remembers where it may write.
    for _ in 0..2 {
        let answer = node.ask(ann, 13, &with_ids(produce(&[""; 3], 10), &ids));
        let alone = |it| errors(&answer.clone().with_responses(vec![it]));
        let codes: Vec<_> =
            answer.responses.iter().map(|it| (it.topic_id, alone(it.clone()))).collect();
        let expected = [vec![], vec![TOPIC_DENIED], vec![UNKNOWN_TOPIC_ID]];
        assert_eq!(codes, ids.into_iter().zip(expected).collect::<Vec<_>>());
    }
    let after = ["orders", "hidden"].map(|topic| end_of(&mut node, topic));
    assert_eq!(after, [before[0] + 2, before[1]]);
    let foreign = with_ids(produce(&[""], 10), &ids[2..]).with_transactional_id(Some(text("x")));
    assert_eq!(errors(&node.ask(ann, 13, &foreign)), [TRANSACTION_DENIED]);
}

#[test]
fn an_allowed_name_does_not_open_a_forbidden_id() {
    let mut node = Node::guarded();
    node.grant(&[allow("ann", ALL, Topic("orders"))]);
    let mut describe = metadata(&["orders"]);
    let mut delete = delete_topics(6, &["orders"]);
    describe.topics.as_mut().unwrap()[0].topic_id = node.topic_id("hidden");
    delete.topics[0].topic_id = node.topic_id("hidden");
    let answers = (node.ask_as("ann", &describe), node.ask_as("ann", &delete));
    assert!(!format!("{answers:?}").contains("hidden"), "{answers:?}");
    assert_eq!(end_of(&mut node, "hidden"), 1);
}

#[test]
fn metadata_creates_a_topic_only_with_the_right_to_create() {
    for on in [Topic("sprout"), Cluster] {
        let mut node = Node::guarded();
        node.grant(&[allow("ann", WRITE, Topic("*"))]);
        assert_eq!(errors(&node.ask_as("ann", &metadata(&["sprout"]))), [TOPIC_DENIED]);
        assert_eq!(node.topics_of("root").len(), 2);
        node.grant(&[allow("ann", CREATE, on)]);
        node.ask_as("ann", &metadata(&["sprout"]));
        assert_eq!(node.topics_of("root").len(), 3);
    }
}

#[test]
fn the_settings_of_a_new_topic_are_only_told_with_the_right_to_see_them() {
    let mut node = Node::guarded();
    node.grant(&[allow("ann", CREATE, Cluster), allow("ann", DESCRIBE_CONFIGS, Topic("seen"))]);
    for (name, code) in [("seen", 0), ("unseen", TOPIC_DENIED)] {
        let topic = node.ask_as("ann", &create_topics(&[name], 1)).topics.remove(0);
        assert_eq!((topic.error_code, topic.topic_config_error_code), (0, code));
        assert_eq!(topic.configs.unwrap_or_default().is_empty(), code != 0);
    }
}

#[test]
fn rights_are_checked_before_values() {
    let mut node = Node::guarded();
    let mut broken = produce(&["hidden"], 10);
    broken.topic_data[0].partition_data[0].records = Some(vec![7; 80].into());
    let mut beyond = produce(&["hidden"], 10);
    beyond.topic_data[0].partition_data[0].index = 9;
    let answers: [&dyn Errors; 6] = [
        &node.ask_as("eve", &set(Topic("hidden"), "retention.ms", "soon")),
        &node.ask_as("eve", &replace(Topic("hidden"), "no.such.key", "1").with_validate_only(true)),
        &node.ask_as("eve", &create_topics(&["hidden"], -7).with_validate_only(true)),
        &node.ask_as("eve", &create_partitions(&["hidden"], 0)),
        &node.ask_as("eve", &broken),
        &node.ask_as("eve", &beyond),
    ];
    assert_eq!(answers.map(errors).concat(), [TOPIC_DENIED; 6]);
}

#[test]
fn authorized_operations_are_those_of_the_client() {
    let mut node = Node::guarded();
    let on = Topic("orders");
    node.grant(&[READ, WRITE, ALTER_CONFIGS].map(|operation| allow("ann", operation, on)));
    node.grant(&[deny("ann", WRITE, on), allow("ann", CREATE, Cluster)]);
    let ann = node.client("ann");
    let unasked = node.ask(ann, 10, &metadata(&["orders"]));
    assert_eq!(unasked.cluster_authorized_operations, i32::MIN);
    assert_eq!(unasked.topics[0].topic_authorized_operations, i32::MIN);
    let request = metadata(&["orders"])
        .with_include_topic_authorized_operations(true)
        .with_include_cluster_authorized_operations(true);
    let expected = bits(&[READ, DESCRIBE, ALTER_CONFIGS, DESCRIBE_CONFIGS]);
    assert_eq!(node.ask(ann, 10, &request).topics[0].topic_authorized_operations, expected);
    let described = node.ask(ann, 0, &describe_partitions(&["orders"]));
    assert_eq!(described.topics[0].topic_authorized_operations, expected);
    let cluster =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    // Nothing is told about the cluster until the client may describe it.
    for expected in [0, bits(&[CREATE, DESCRIBE])] {
        assert_eq!(node.ask(ann, 10, &request).cluster_authorized_operations, expected);
        assert_eq!(node.ask(ann, 1, &cluster).cluster_authorized_operations, expected);
        node.grant(&[allow("ann", DESCRIBE, Cluster)]);
    }
}

#[test]
fn an_open_connection_follows_each_change_of_rights() {
    let mut node = Node::guarded();
    let ann = node.client("ann");
    let expect = |node: &mut Node, codes: &[i16], after: &str| {
        // The second request may be decided from what the first has left behind.
        for _ in 0..2 {
            assert_eq!(errors(&node.ask(ann, 9, &produce(&["orders"], 10))), codes, "{after}");
            assert_eq!(errors(&node.ask(ann, 12, &fetch(&["orders"]))), codes, "{after}");
        }
    };
    expect(&mut node, &[TOPIC_DENIED], "the start");
    for user in ["ann", "*"] {
        node.grant(&[allow(user, ALL, Topic("orders"))]);
        expect(&mut node, &FINE, user);
        node.must(&delete_acl(&allow(user, ALL, Topic("orders"))));
        expect(&mut node, &[TOPIC_DENIED], user);
    }
    for (key, opens, closes) in [
        ("super.users", "User:CN=b,O=c;User:ann", "User:anna"),
        ("allow.everyone.if.no.acl.found", "true", "false"),
        (AUTHORIZER, "false", "true"),
    ] {
        node.must(&set(Cluster, key, opens));
        expect(&mut node, &FINE, key);
        node.must(&set(Cluster, key, closes));
        expect(&mut node, &[TOPIC_DENIED], key);
    }
}

#[test]
fn a_new_topic_does_not_inherit_the_rights_on_a_deleted_one() {
    let mut node = Node::guarded();
    node.grant(&[allow("ann", WRITE, Topic("orders"))]);
    let ann = node.client("ann");
    for _ in 0..2 {
        assert_eq!(errors(&node.ask(ann, 9, &produce(&["orders"], 10))), FINE);
        node.must(&delete_topics(6, &["orders"]));
        node.must(&create_topics(&["salary"], 1));
        assert_eq!(errors(&node.ask(ann, 9, &produce(&["salary"], 10))), [TOPIC_DENIED]);
        node.must(&delete_topics(6, &["salary"]));
        assert_eq!(errors(&node.ask(ann, 9, &produce(&["salary"], 10))), [TOPIC_DENIED]);
        node.must(&create_topics(&["orders"], 1));
    }
}

#[test]
fn requests_of_one_turn_do_not_share_their_rights() {
    let mut node = Node::guarded();
    node.grant(&[allow("ann", WRITE, Topic("orders")), allow("bob", WRITE, Topic("hidden"))]);
    let topics = ["orders", "orders", "hidden", "hidden", "orders"];
    let clients = [(node.client("ann"), "orders"), (node.client("bob"), "hidden")];
    for (client, _) in clients {
        node.send(client, &topics.map(|topic| frame(9, &produce(&[topic], 10))).concat());
    }
    for (client, own) in clients {
        for topic in topics {
            let response: ProduceResponse = decode(9, node.receive(client).unwrap());
            assert_eq!(errors(&response).is_empty(), topic == own);
        }
        node.cluster.hang_up(client);
    }
    assert!(!node.may_write("eve", "orders") && !node.may_write("eve", "hidden"));
    assert_eq!((end_of(&mut node, "orders"), end_of(&mut node, "hidden")), (4, 3));
}

#[test]
fn a_denied_request_without_acknowledgement_closes_the_connection() {
    let mut node = Node::guarded();
    let eve = node.client("eve");
    assert_eq!(node.try_ask(eve, 9, &produce(&["hidden"], 10).with_acks(0)), None);
    assert_eq!(end_of(&mut node, "hidden"), 1);
}

#[test]
fn a_long_poll_gets_no_records_of_a_forbidden_topic() {
    let mut node = Node::guarded();
    node.grant(&[allow("ann", READ, Topic("orders"))]);
    let ann = node.client("ann");
    let request = fetch(&["orders", "hidden"]).with_min_bytes(1000).with_max_wait_ms(500);
    node.send(ann, &frame(12, &request));
    node.pass(100);
    node.must(&produce(&["orders", "hidden"], 2000));
    let response: FetchResponse = decode(12, node.receive(ann).unwrap());
    assert_eq!(errors(&response), [TOPIC_DENIED]);
    for topic in response.responses {
        assert_eq!(format!("{topic:?}").contains("xxxx"), topic.topic.as_str() == "orders");
    }
}

#[test]
fn a_mirror_must_be_allowed_to_write_and_to_alter_the_settings() {
    use hutong_protocol::kafka::mirror::{CopiedRange, MIRROR_ACKS};
    use hutong_protocol::model::MIRROR_SOURCE;
    let mut node = Node::guarded();
    node.must(&create_topic("copy", 1, 1, &[(MIRROR_SOURCE, "elsewhere")]));
    let mut request = produce(&["copy"], 1).with_acks(MIRROR_ACKS);
    let mut copied_range = CopiedRange::new(0, 0);
    copied_range.add_marker(4, 0);
    request.topic_data[0].partition_data[0].records = Some(copied_range.finish());
    for (user, right, end) in
        [("bob", ALTER_CONFIGS, 0), ("ann", WRITE, 0), ("ann", ALTER_CONFIGS, 5)]
    {
        node.grant(&[allow(user, right, Topic("copy"))]);
        let client = node.client(user);
        let is_denied = errors(&node.ask(client, 11, &request)) == [TOPIC_DENIED];
        assert_eq!((is_denied, end_of(&mut node, "copy")), (end == 0, end));
    }
}

#[test]
fn the_fields_of_a_mirror_need_their_rights() {
    use hutong_protocol::kafka::error_code::ErrorCode;
    use hutong_protocol::kafka::mirror_fields::{
        Import, MIRROR_TAG, Snapshots, StateSnapshot, WantedQueues,
    };
    use hutong_protocol::model::{MIRROR_SOURCE, ids::TopicId};
    use kafka_protocol::messages::{self as kafka, alter_share_group_offsets_request as alter};
    let mut node = Node::guarded();
    let made = node.must(&create_topic("copy", 1, 1, &[(MIRROR_SOURCE, "elsewhere")]));
    let partition = (TopicId(*made.topics[0].topic_id.as_bytes()), 0);
    let topic = alter::AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text("copy"));
    let start = kafka::AlterShareGroupOffsetsRequest::default().with_group_id(text("g"));
    node.must(&start.with_topics(vec![topic.with_partitions(vec![Default::default()])]));
    let field = |bytes: Vec<u8>| [(MIRROR_TAG, bytes.into())].into();
    let wanted = field(WantedQueues { group: "g".into(), partitions: vec![partition] }.encode());
    let read =
        kafka::DescribeShareGroupOffsetsRequest::default().with_unknown_tagged_fields(wanted);
    let imports = Import::encode_all(&[Import {
        partition,
        replaces: Some(0),
        state_snapshot: StateSnapshot::at(0),
    }]);
    let write = kafka::ShareAcknowledgeRequest::default().with_group_id(Some(text("g")));
    let write = write.with_unknown_tagged_fields(field(imports));
    let ann = node.client("ann");
    let group = ErrorCode::GROUP_AUTHORIZATION_FAILED;
    let topic = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    for (right, on, expected) in [
        (WRITE, Topic("other"), (Some(group), group)),
        (READ, Group("g"), (Some(topic), topic)),
        (READ, Topic("copy"), (None, topic)),
        (ALTER_CONFIGS, Topic("copy"), (None, ErrorCode::NONE)),
    ] {
        node.grant(&[allow("ann", right, on)]);
        let mut state_snapshots =
            Snapshots::decode(&node.ask(ann, 0, &read).unknown_tagged_fields[&MIRROR_TAG]).unwrap();
        let told = node.ask(ann, 1, &write);
        let code = told.responses.first().map_or(told.error_code, |it| it.partitions[0].error_code);
        assert_eq!((state_snapshots.0.remove(0).err(), ErrorCode(code)), expected);
    }
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.code();
    let read = kafka::DescribeAclsRequest::default().with_unknown_tagged_fields(field(vec![0; 8]));
    let write = kafka::CreateAclsRequest::default().with_unknown_tagged_fields(field(vec![0; 12]));
    assert_eq!(node.ask(ann, 3, &read).error_code, denied);
    assert_eq!(node.ask(ann, 3, &write).results[0].error_code, denied);
}
