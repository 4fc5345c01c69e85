//! Every version of every offered API must get an answer that can be encoded in that version.
//!
//! The codec refuses to encode a field that a version doesn't have. Such a field is easily
//! overlooked. Then only the clients with that version lose their connection.

use kafka_protocol::messages::*;
use kafka_protocol::protocol::Encodable;
use uuid::Uuid;

use hutong_protocol::kafka::api::APIS;
use hutong_protocol::kafka::share::Flags;
use hutong_testkit::admin::On::{Broker, Group, Topic};
use hutong_testkit::admin::{replace, set, settings, update_features};
use hutong_testkit::node::PLAINTEXT;
use hutong_testkit::requests::{
    api_versions, commit, committed, create_partitions, create_topics, delete_groups,
    delete_offsets, delete_records, delete_topics, describe_groups, describe_partitions,
    describe_quorum, fetch, fetch_by_id, find_coordinator, heartbeat, join, leader_epochs,
    list_offsets, metadata, subscribe, sync, text,
};
use hutong_testkit::shares::*;
use hutong_testkit::{Node, frame, with_length};

const BOTH: &[&str] = &["there", "not-there"];

/// A request in one version. It asks for something that exists and for something that doesn't.
fn body(key: i16, version: i16, id: Uuid) -> Vec<u8> {
    match key {
        1 if version >= 13 => frame(version, &fetch_by_id(id)),
        1 => frame(version, &fetch(&["there"])),
        2 => frame(version, &list_offsets(BOTH)),
        3 => frame(version, &metadata(BOTH)),
        10 => frame(version, &find_coordinator(version, "group")),
        8 | 9 if version >= 10 => offsets_by_id(key, version, id),
        8 | 9 | 11..=15 | 42 | 47 => group_body(key, version),
        17 => frame(version, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN"))),
        36 => frame(version, &SaslAuthenticateRequest::default()),
        48 => frame(version, &DescribeClientQuotasRequest::default()),
        49 => frame(version, &one_quota()),
        50 => frame(version, &DescribeUserScramCredentialsRequest::default()),
        51 => frame(
            version,
            &AlterUserScramCredentialsRequest::default().with_deletions(vec![Default::default()]),
        ),
        16 => frame(version, &ListGroupsRequest::default()),
        18 => frame(version, &api_versions(version)),
        19 => frame(version, &create_topics(&["there", "not valid!"], 1)),
        20 => {
            let mut request = delete_topics(version, &["not-there"]);
            let by_id = delete_topics_request::DeleteTopicState::default();
            request.topics.extend((version >= 6).then(|| by_id.with_topic_id(Uuid::from_u128(7))));
            frame(version, &request)
        }
        21 => frame(version, &delete_records(&["there"])),
        22 => frame(version, &InitProducerIdRequest::default()),
        23 => frame(version, &leader_epochs(BOTH)),
        29 => frame(version, &DescribeAclsRequest::default()),
        30 => {
            frame(version, &CreateAclsRequest::default().with_creations(vec![Default::default()]))
        }
        31 => frame(version, &DeleteAclsRequest::default().with_filters(vec![Default::default()])),
        32 => {
            let all = [Topic("there"), Topic("not-there"), Broker("0"), Group("x")];
            let resources = all.into_iter().flat_map(|on| settings(on).resources).collect();
            let request = DescribeConfigsRequest::default().with_resources(resources);
            frame(
                version,
                &request.with_include_synonyms(true).with_include_documentation(version >= 3),
            )
        }
        33 => frame(version, &replace(Topic("there"), "retention.ms", "-1")),
        34 => {
            let topic = alter_replica_log_dirs_request::AlterReplicaLogDirTopic::default();
            let topic = topic.with_name(text("there")).with_partitions(vec![0]);
            let directory = alter_replica_log_dirs_request::AlterReplicaLogDir::default();
            let directories = vec![directory.with_topics(vec![topic])];
            frame(version, &AlterReplicaLogDirsRequest::default().with_dirs(directories))
        }
        35 => frame(version, &DescribeLogDirsRequest::default().with_topics(None)),
        37 => frame(version, &create_partitions(&["there"], 1)),
        44 => frame(version, &set(Topic("there"), "retention.ms", "-1")),
        43 => frame(version, &ElectLeadersRequest::default().with_topic_partitions(None)),
        45 => frame(version, &AlterPartitionReassignmentsRequest::default()),
        46 => frame(version, &ListPartitionReassignmentsRequest::default().with_topics(None)),
        55 => {
            let mut request = describe_quorum(&[0, 1000]);
            request.topics.push(request.topics[0].clone().with_topic_name(text("not-there")));
            frame(version, &request)
        }
        57 => frame(version, &update_features(&[("hutong.level", 1), ("not-there", 1)])),
        60 => frame(
            version,
            &DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2),
        ),
        24..=28 | 61 | 65 | 66 => transaction_body(key, version),
        68 | 69 => consumer_body(key, version),
        74 => frame(version, &ListConfigResourcesRequest::default()),
        75 => frame(version, &describe_partitions(BOTH)),
        76..=79 | 90..=92 => share_body(key, version, id),
        _ => panic!("API {key} is offered and not tried here"),
    }
}

/// Requests about a transaction that doesn't exist. `access` sends each version about one
/// that does.
fn transaction_body(key: i16, version: i16) -> Vec<u8> {
    use add_partitions_to_txn_request::AddPartitionsToTxnTopic;
    use describe_producers_request::TopicRequest;
    use txn_offset_commit_request::TxnOffsetCommitRequestTopic;
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let id = TransactionalId(text("no-id"));
    let group = GroupId(text("group"));
    let names = ["there", "not-there"].map(text::<TopicName>);
    match key {
        24 => {
            let part = AddPartitionsToTxnTopic::default().with_partitions(vec![0, 7]);
            let topics = names.map(|name| part.clone().with_name(name)).to_vec();
            let request = AddPartitionsToTxnRequest::default().with_v3_and_below_topics(topics);
            frame(version, &request.with_v3_and_below_transactional_id(id))
        }
        25 => frame(
            version,
            &AddOffsetsToTxnRequest::default().with_transactional_id(id).with_group_id(group),
        ),
        26 => frame(version, &EndTxnRequest::default().with_transactional_id(id)),
        27 => {
            let part = WritableTxnMarkerTopic::default().with_partition_indexes(vec![0, 7]);
            let topics = names.map(|name| part.clone().with_name(name)).to_vec();
            let abort = WritableTxnMarker::default().with_topics(topics);
            let markers = vec![abort.clone().with_transaction_result(true), abort];
            frame(version, &WriteTxnMarkersRequest::default().with_markers(markers))
        }
        28 => {
            let part =
                TxnOffsetCommitRequestTopic::default().with_partitions(vec![Default::default()]);
            let topics = names.map(|name| part.clone().with_name(name)).to_vec();
            let request = TxnOffsetCommitRequest::default().with_topics(topics);
            frame(version, &request.with_transactional_id(id).with_group_id(group))
        }
        61 => {
            let part = TopicRequest::default().with_partition_indexes(vec![0, 7]);
            let topics = names.map(|name| part.clone().with_name(name)).to_vec();
            frame(version, &DescribeProducersRequest::default().with_topics(topics))
        }
        65 => {
            frame(version, &DescribeTransactionsRequest::default().with_transactional_ids(vec![id]))
        }
        66 => frame(
            version,
            &ListTransactionsRequest::default().with_state_filters(vec![text("None")]),
        ),
        _ => panic!("API {key} is offered and not tried here"),
    }
}

/// Requests of a share group, which the first of them creates.
fn share_body(key: i16, version: i16, id: Uuid) -> Vec<u8> {
    let group = "shared";
    let flags = Flags::default();
    match key {
        76 => frame(version, &beat(group, "member", 0, BOTH)),
        77 => frame(version, &describe_share_group(group)),
        78 => share_frame(version, &share_fetch(group, "member", (id, 0)), flags),
        79 => share_frame(version, &share_acknowledge(group, "member", (id, 7), &[]), flags),
        90 => share_frame(version, &share_offsets(group, ("there", 0)), flags),
        91 => frame(version, &alter_start("idle", ("there", 0), 0)),
        _ => frame(version, &delete_share_offsets("idle", "there")),
    }
}

/// KIP-848 requests. In each version, a member joins a new group.
fn consumer_body(key: i16, version: i16) -> Vec<u8> {
    if key == 69 {
        let names = ["group", "new-0", "no-group"].map(text);
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(names.to_vec());
        return frame(version, &request);
    }
    let mut request = subscribe(&format!("new-{version}"), "", &["there"]);
    if version >= 1 {
        request.member_id = text("member");
        request.subscribed_topic_regex = Some(text("t.*"));
    }
    frame(version, &request)
}

/// OffsetCommit and OffsetFetch in versions that the codec doesn't know yet. They name partition 0
/// of an existing topic and of an unknown one.
fn offsets_by_id(key: i16, version: i16, id: Uuid) -> Vec<u8> {
    let mut body: Vec<u8> = Vec::new();
    let ids = [id, Uuid::from_u128(7)];
    if key == 8 {
        body.extend(b"\x06group\xff\xff\xff\xff\x01\0\x03");
        for id in ids {
            body.extend(id.as_bytes());
            body.extend(b"\x02\0\0\0\0\0\0\0\0\0\0\0\x2a\xff\xff\xff\xff\x01\0\0");
        }
        body.extend(b"\0");
    } else {
        body.extend(b"\x03\x06group\0\xff\xff\xff\xff\x03");
        for id in ids {
            body.extend(id.as_bytes());
            body.extend(b"\x02\0\0\0\0\0");
        }
        body.extend(b"\0\x06group\0\xff\xff\xff\xff\0\0\0\0");
    }
    let header = RequestHeader::default()
        .with_request_api_key(key)
        .with_request_api_version(version)
        .with_client_id(Some(text("test")));
    let mut head = Vec::new();
    header.encode(&mut head, 2).expect("the header fits");
    with_length(&[head, body].concat())
}

/// Requests about consumer groups. They name a group with committed offsets and an unknown one.
fn group_body(key: i16, version: i16) -> Vec<u8> {
    match key {
        8 => frame(version, &commit("group", BOTH, 0)),
        9 => frame(version, &offset_fetch(version)),
        11 => {
            // Static members don't need to get an id first.
            let instance = (version >= 5).then(|| text("instance"));
            frame(version, &join(&format!("joined-{version}")).with_group_instance_id(instance))
        }
        12 => frame(version, &heartbeat("group", "", 0)),
        13 => {
            use leave_group_request::MemberIdentity;
            let request = LeaveGroupRequest::default().with_group_id(text("group"));
            let member = MemberIdentity::default().with_member_id(text("nobody"));
            if version >= 3 {
                frame(version, &request.with_members(vec![member]))
            } else {
                frame(version, &request.with_member_id(text("nobody")))
            }
        }
        14 => frame(version, &sync("group", "", 0)),
        15 => frame(version, &describe_groups(&["group", "no-group"])),
        42 => frame(version, &delete_groups(&["group", "no-group"])),
        47 => frame(version, &delete_offsets("group", BOTH)),
        _ => panic!("API {key} is offered and not tried here"),
    }
}

fn offset_fetch(version: i16) -> OffsetFetchRequest {
    let mut request = committed(version, "group", Some(&["there"]));
    if version < 8 {
        request.topics.as_mut().unwrap()[0].partition_indexes.push(7);
    } else {
        request.groups[0].topics.as_mut().unwrap()[0].partition_indexes.push(7);
        request.groups.extend(committed(version, "group", None).groups);
    }
    request
}

#[test]
fn every_version_of_every_api_is_answered() {
    ask_everything(Node::plain());
}

fn ask_everything(broker: Node) {
    let mut broker = broker.with_topic("there");
    let id = broker.cluster.topic_id("there");
    for api in APIS.iter().filter(|api| api.key != 0) {
        for version in api.accepted_min..=api.max {
            let frame = body(api.key, version, id);
            let connection = broker.connect(PLAINTEXT);
            broker.send(connection, &frame);
            // The first member of a group waits three seconds for others.
            let answer = broker.receive_within(connection, 6000);
            assert!(answer.is_some(), "{} version {version} got no answer", api.name);
        }
    }
}

fn one_quota() -> AlterClientQuotasRequest {
    AlterClientQuotasRequest::default().with_entries(vec![Default::default()])
}
