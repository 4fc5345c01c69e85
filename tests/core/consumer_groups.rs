//! Tests the answers to Kafka clients of any version about consumer groups, through a shard's
//! inputs and outputs.

use bytes::Bytes;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, HeaderVersion};

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::trash_fields::Restore;
use hutong_protocol::limits::{
    CONSUMER_GROUP_BYTES_MAX, CONSUMER_GROUP_MEMBERS_MAX, SMALL_FRAME_BYTES_MAX,
};
use hutong_protocol::model::ids::{ConnectionId, TopicId};
use hutong_testkit::admin::{On, set};
use hutong_testkit::node::PLAINTEXT;
use hutong_testkit::requests::{
    delete_groups, delete_offsets, delete_topics, describe_groups, find_coordinator, heartbeat,
    produce, subscribe, sync, text,
};
use hutong_testkit::{Node, decode, frame, requests, with_length};

fn commit(broker: &mut Node, name: &str, offset: i64, metadata: &str) -> i16 {
    let mut request = requests::commit("g", &[name], offset);
    request.topics[0].partitions[0].committed_metadata = Some(text(metadata));
    broker.call(8, &request).topics[0].partitions[0].error_code
}

/// The committed offset of partition 0, with its metadata and error code.
fn committed(broker: &mut Node, name: &str) -> (i64, String, i16) {
    let answer = broker.call(8, &requests::committed(8, "g", Some(&[name])));
    let partition = &answer.groups[0].topics[0].partitions[0];
    let metadata = partition.metadata.as_ref().map(ToString::to_string).unwrap_or_default();
    (partition.committed_offset, metadata, partition.error_code)
}

fn join(name: &str, member: &str) -> JoinGroupRequest {
    let subscription = b"\0\0\0\0\0\x01\0\x05there\xff\xff\xff\xff";
    let mut request = requests::join(name).with_member_id(text(member));
    request.protocols[0].metadata = Bytes::from_static(subscription);
    request.with_rebalance_timeout_ms(20_000)
}

/// A member's request for its assignment. The leader gives each member this one.
fn assign(joined: &JoinGroupResponse, assignment: &Bytes) -> SyncGroupRequest {
    let each = SyncGroupRequestAssignment::default().with_assignment(assignment.clone());
    let all = joined.members.iter().map(|it| each.clone().with_member_id(it.member_id.clone()));
    sync("g", &joined.member_id, joined.generation_id).with_assignments(all.collect())
}

/// Creates a group with one member, and returns the member's id.
fn group_of_one(broker: &mut Node) -> String {
    let at = broker.connect(PLAINTEXT);
    // The first rebalance of an empty group waits for more members.
    let call = broker.cluster.send_on(at, 2, &join("g", ""));
    let joined = broker.answer(&call, 5000);
    assert_eq!((joined.error_code, joined.generation_id), (0, 1));
    let member = joined.member_id.to_string();
    let synced = broker.ask(at, 2, &assign(&joined, &Bytes::from_static(b"all")));
    assert_eq!((synced.error_code, &synced.assignment[..]), (0, &b"all"[..]));
    member
}

#[test]
fn offsets_are_kept_and_told_with_their_metadata() {
    let mut broker = Node::plain().with_topic("there");
    assert_eq!(committed(&mut broker, "there"), (-1, String::new(), 0));
    assert_eq!(commit(&mut broker, "there", 7, "where I was"), 0);
    assert_eq!(committed(&mut broker, "there"), (7, "where I was".to_owned(), 0));
    assert_eq!(committed(&mut broker, "not-there"), (-1, String::new(), 0));
}

#[test]
fn offsets_of_what_is_not_there_and_too_much_metadata_are_refused() {
    let mut broker = Node::plain().with_topic("there");
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.code();
    assert_eq!(commit(&mut broker, "not-there", 7, ""), unknown);
    let too_large = ErrorCode::OFFSET_METADATA_TOO_LARGE.code();
    assert_eq!(commit(&mut broker, "there", 7, &"x".repeat(4097)), too_large);
    assert_eq!(commit(&mut broker, "there", 7, &"x".repeat(4096)), 0);
}

#[test]
fn a_topic_made_again_under_its_name_has_no_offsets() {
    let mut broker = Node::plain().with_topic("there");
    assert_eq!(commit(&mut broker, "there", 7, ""), 0);
    assert_eq!(broker.call(5, &delete_topics(5, &["there"])).responses[0].error_code, 0);
    broker = broker.with_topic("there");
    assert_eq!(committed(&mut broker, "there"), (-1, String::new(), 0));
}

#[test]
fn a_group_that_lacks_partitions_of_a_restored_topic_is_asked_to_join_again() {
    // The assignment has partition 0 of the topic `there`.
    let assignment =
        Bytes::from_static(b"\0\0\0\0\0\x01\0\x05there\0\0\0\x01\0\0\0\0\xff\xff\xff\xff");
    for (partitions, told) in [(1, ErrorCode::NONE), (3, ErrorCode::REBALANCE_IN_PROGRESS)] {
        let mut broker = Node::plain();
        broker.cluster.create_topic("there", partitions);
        let id = TopicId(broker.cluster.topic_id("there").into_bytes());
        broker.cluster.delete_topic(0, "there");
        let at = broker.connect(PLAINTEXT);
        let call = broker.cluster.send_on(at, 2, &join("g", ""));
        let joined = broker.answer(&call, 5000);
        assert_eq!(broker.ask(at, 2, &assign(&joined, &assignment)).error_code, 0);
        let topics = vec![Restore { id, replaces: None }.named("there")];
        let restore = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(1000);
        assert_eq!(broker.call(7, &restore).topics[0].error_code, 0);
        let beat = heartbeat("g", &joined.member_id, joined.generation_id);
        assert_eq!(ErrorCode(broker.ask(at, 2, &beat).error_code), told);
    }
}

#[test]
fn a_group_with_members_guards_its_offsets_and_itself() {
    let mut broker = Node::plain().with_topic("there").with_topic("other");
    let member = group_of_one(&mut broker);
    assert_eq!(commit(&mut broker, "there", 7, ""), ErrorCode::UNKNOWN_MEMBER_ID.code());
    let at = broker.connect(PLAINTEXT);
    let delete = delete_groups(&["g", "x"]);
    let codes: Vec<i16> =
        broker.ask(at, 2, &delete).results.iter().map(|result| result.error_code).collect();
    let expected = [ErrorCode::NON_EMPTY_GROUP, ErrorCode::GROUP_ID_NOT_FOUND].map(ErrorCode::code);
    assert_eq!(codes, expected);
    let answer = broker.ask(at, 0, &delete_offsets("g", &["there", "other", "no"]));
    let codes: Vec<i16> =
        answer.topics.iter().map(|topic| topic.partitions[0].error_code).collect();
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    let expected =
        [ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC, ErrorCode::NONE, unknown].map(ErrorCode::code);
    assert_eq!((answer.error_code, codes), (0, expected.to_vec()));

    let leave = LeaveGroupRequest::default().with_group_id(text("g")).with_member_id(text(&member));
    assert_eq!(broker.ask(at, 1, &leave).error_code, 0);
    assert_eq!(commit(&mut broker, "there", 7, ""), 0);
    let delete = delete_groups(&["g"]);
    assert_eq!(broker.ask(at, 2, &delete).results[0].error_code, 0);
    assert_eq!(committed(&mut broker, "there"), (-1, String::new(), 0));
}

#[test]
fn groups_are_described_and_listed_as_each_version_has_it() {
    let mut broker = Node::plain().with_topic("there");
    let member = group_of_one(&mut broker);
    let at = broker.connect(PLAINTEXT);
    let request = describe_groups(&["g", "x"]);
    let groups = broker.ask(at, 6, &request).groups;
    assert_eq!((groups[0].error_code, groups[0].group_state.as_str()), (0, "Stable"));
    assert_eq!(groups[0].protocol_data.as_str(), "range");
    assert_eq!(groups[0].members[0].member_id.as_str(), member);
    assert_eq!(groups[0].members[0].client_id.as_str(), "test");
    assert_eq!(groups[0].members[0].client_host.as_str(), "/192.0.2.7");
    assert_eq!(&groups[0].members[0].member_assignment[..], b"all");
    assert_eq!(groups[1].error_code, ErrorCode::GROUP_ID_NOT_FOUND.code());
    let groups = broker.ask(at, 5, &request).groups;
    assert_eq!((groups[1].error_code, groups[1].group_state.as_str()), (0, "Dead"));

    let listed = |broker: &mut Node, states: &[&str], types: &[&str]| {
        let texts = |texts: &[&str]| texts.iter().map(|t| text(t)).collect::<Vec<_>>();
        let request = ListGroupsRequest::default()
            .with_states_filter(texts(states))
            .with_types_filter(texts(types));
        let groups = broker.ask(at, 5, &request).groups;
        let told =
            groups.iter().map(|g| format!("{} {} {}", g.group_id.0, g.group_state, g.group_type));
        told.collect::<Vec<_>>()
    };
    assert_eq!(listed(&mut broker, &[], &[]), ["g Stable classic"]);
    assert_eq!(listed(&mut broker, &["stable"], &["Classic"]), ["g Stable classic"]);
    assert!(listed(&mut broker, &["empty"], &[]).is_empty());
    assert!(listed(&mut broker, &[], &["consumer"]).is_empty());
}

/// If the operations are missing, Java's admin client returns null to its callers.
#[test]
fn operations_are_told_to_those_who_ask_for_them() {
    let mut broker = Node::plain().with_topic("there");
    assert_eq!(commit(&mut broker, "there", 7, ""), 0);
    let at = broker.connect(PLAINTEXT);
    let bits = |codes: &[i32]| codes.iter().map(|code| 1 << code).sum::<i32>();
    let of_topic = bits(&[3, 4, 5, 6, 7, 8, 10, 11]);
    let of_group = bits(&[3, 6, 8, 10, 11]);
    let of_cluster = bits(&[5, 7, 8, 9, 10, 11, 12]);
    for asked in [true, false] {
        let told = |operations: i32| if asked { operations } else { i32::MIN };
        let request = describe_groups(&["g"]).with_include_authorized_operations(asked);
        let described = &broker.ask(at, 5, &request).groups[0];
        assert_eq!(described.authorized_operations, told(of_group));
        let request = ConsumerGroupDescribeRequest::default()
            .with_group_ids(vec![text("g")])
            .with_include_authorized_operations(asked);
        let described = &broker.ask(at, 0, &request).groups[0];
        assert_eq!(described.authorized_operations, told(of_group));
        let request =
            DescribeClusterRequest::default().with_include_cluster_authorized_operations(asked);
        let described = broker.ask(at, 0, &request);
        assert_eq!(described.cluster_authorized_operations, told(of_cluster));
        // The last version with the cluster's operations.
        let request = MetadataRequest::default()
            .with_topics(None)
            .with_include_cluster_authorized_operations(asked)
            .with_include_topic_authorized_operations(asked);
        let described = broker.ask(at, 10, &request);
        assert_eq!(described.cluster_authorized_operations, told(of_cluster));
        assert_eq!(described.topics[0].topic_authorized_operations, told(of_topic));
    }
    let described = broker.ask(at, 0, &DescribeTopicPartitionsRequest::default());
    assert_eq!(described.topics[0].topic_authorized_operations, of_topic);
}

/// This is how Kafka behaves, and clients are tested against Kafka. Older versions don't have these
/// fields.
#[test]
fn who_asks_for_an_assignment_names_the_protocol() {
    let mut broker = Node::plain().with_topic("there");
    let member = group_of_one(&mut broker);
    let at = broker.connect(PLAINTEXT);
    let sync = sync("g", &member, 1);
    assert_eq!(broker.ask(at, 4, &sync).error_code, 0);
    let kind = Some(text("consumer"));
    let name = Some(text("range"));
    for (kind, name, expected) in [
        (None, None, ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (kind.clone(), None, ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (None, name.clone(), ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (kind, name, ErrorCode::NONE),
    ] {
        let sync = sync.clone().with_protocol_type(kind).with_protocol_name(name);
        assert_eq!(broker.ask(at, 5, &sync).error_code, expected.code(), "{sync:?}");
    }
}

#[test]
fn groups_without_a_name_and_with_a_very_long_one_are_refused() {
    let mut broker = Node::plain();
    let at = broker.connect(PLAINTEXT);
    let refused = ErrorCode::INVALID_GROUP_ID.code();
    let long = "g".repeat(1025);
    for name in ["", long.as_str()] {
        assert_eq!(broker.ask(at, 9, &join(name, "")).error_code, refused);
        let beat = heartbeat(name, "", 0);
        assert_eq!(broker.ask(at, 4, &beat).error_code, refused);
    }
}

/// Kafka's consumers once had no group id. As in Kafka, their committed offsets can still be read
/// and deleted.
#[test]
fn the_group_without_a_name_has_offsets_is_described_and_deleted() {
    let mut broker = Node::plain().with_topic("there");
    let at = broker.connect(PLAINTEXT);
    let commit = requests::commit("", &["there"], 7);
    assert_eq!(broker.ask(at, 8, &commit).topics[0].partitions[0].error_code, 0);
    let describe = describe_groups(&[""]);
    let described = &broker.ask(at, 6, &describe).groups[0];
    assert_eq!((described.error_code, described.group_state.as_str()), (0, "Empty"));
    let delete = delete_groups(&[""]);
    assert_eq!(broker.ask(at, 2, &delete).results[0].error_code, 0);
    let described = &broker.ask(at, 6, &describe).groups[0];
    assert_eq!(described.error_code, ErrorCode::GROUP_ID_NOT_FOUND.code());
}

/// OffsetCommit has a separate error for unknown groups since version 9.
#[test]
fn a_member_of_no_group_commits_nothing() {
    let mut broker = Node::plain().with_topic("there");
    let at = broker.connect(PLAINTEXT);
    let commit = requests::commit("g", &["there"], 0)
        .with_generation_id_or_member_epoch(3)
        .with_member_id(text("somebody"));
    for (version, expected) in
        [(8, ErrorCode::ILLEGAL_GENERATION), (9, ErrorCode::GROUP_ID_NOT_FOUND)]
    {
        let answer = broker.ask(at, version, &commit);
        assert_eq!(answer.topics[0].partitions[0].error_code, expected.code(), "{version}");
    }
}

#[test]
fn another_shards_group_is_refused_and_any_shard_says_where_it_is() {
    let mut broker = Node::plain_with(|config| config.shards = 2);
    let at = broker.connect(PLAINTEXT);
    let mut coordinators = std::collections::BTreeSet::new();
    for number in 0..8 {
        let id = format!("group-{number}");
        let find = find_coordinator(4, &id);
        let found = &broker.ask(at, 4, &find).coordinators[0];
        assert_eq!((found.error_code, found.port), (0, 9092 + *found.node_id));
        coordinators.insert(*found.node_id);
        let beat = heartbeat(&id, "", 0);
        let expected = match *found.node_id {
            0 => ErrorCode::UNKNOWN_MEMBER_ID,
            _ => ErrorCode::NOT_COORDINATOR,
        };
        assert_eq!(broker.ask(at, 4, &beat).error_code, expected.code());
    }
    assert_eq!(coordinators.len(), 2, "groups are spread over the shards");
}

#[test]
fn offsets_go_when_a_group_was_empty_for_long() {
    let mut broker = Node::plain().with_topic("there");
    broker.cluster.configure(None, "offsets.retention.minutes", "10080");
    assert_eq!(commit(&mut broker, "there", 7, ""), 0);
    let days = |broker: &mut Node, days: u64| {
        broker.cluster.skip_ms(days * 86_400_000);
        broker.cluster.run_until_idle();
    };
    days(&mut broker, 6);
    assert_eq!(committed(&mut broker, "there").0, 7);
    days(&mut broker, 2);
    assert_eq!(committed(&mut broker, "there").0, -1);
    let at = broker.connect(PLAINTEXT);
    assert!(broker.ask(at, 5, &ListGroupsRequest::default()).groups.is_empty());
}

/// A large group's state and the largest batch are written at the same moment. They must go into
/// separate entries.
#[test]
fn the_state_of_a_large_group_and_a_large_batch_are_not_one_entry() {
    const MEMBERS: usize = 12;
    let mut broker = Node::plain().with_topic("there");
    let alter = set(On::Topic("there"), "max.message.bytes", "16777216");
    let at = broker.connect(PLAINTEXT);
    assert_eq!(broker.ask(at, 1, &alter).responses[0].error_code, 0);

    let clients: Vec<ConnectionId> = (0..MEMBERS).map(|_| broker.connect(PLAINTEXT)).collect();
    let mut request = join("g", "");
    request.protocols[0].metadata = vec![7; 680_000].into();
    let joined = join_together(&mut broker, &clients, &frame(2, &request));
    let leader = joined.iter().position(|joined| joined.leader == joined.member_id);
    let leader = leader.expect("one of them leads");
    let sync = assign(&joined[leader], &vec![9; 80_000].into());
    let sync = broker.cluster.send_on(clients[leader], 2, &sync);
    let produce = broker.cluster.send_on(at, 11, &produce(&["there"], 15 << 20));
    assert_eq!(broker.answer(&sync, 5000).assignment.len(), 80_000);
    let partition = &broker.answer(&produce, 5000).responses[0].partition_responses[0];
    assert_eq!((partition.error_code, partition.base_offset), (0, 0));
}

/// Lets members join at the same time, each on its own connection. Returns their responses.
fn join_together(
    broker: &mut Node,
    clients: &[ConnectionId],
    frame: &[u8],
) -> Vec<JoinGroupResponse> {
    clients.iter().for_each(|at| broker.send(*at, frame));
    answers(broker, clients)
}

/// The next answer of each client, in version 2.
fn answers<M: Decodable + HeaderVersion>(broker: &mut Node, clients: &[ConnectionId]) -> Vec<M> {
    let answer = |at: &_| decode(2, broker.receive_within(*at, 20_000).expect("an answer"));
    clients.iter().map(answer).collect()
}

/// Every member asks for its assignment. The leader, which joined first, asks last and sends this
/// assignment for each of them. Returns all responses.
fn sync_together(
    broker: &mut Node,
    clients: &[ConnectionId],
    joined: &[JoinGroupResponse],
    assignment: &Bytes,
) -> Vec<SyncGroupResponse> {
    for (at, joined) in clients.iter().zip(joined).rev() {
        broker.cluster.send_on(*at, 2, &assign(joined, assignment));
    }
    answers(broker, clients)
}

/// The leader's SyncGroup is larger than the limit for requests other than Produce.
#[test]
fn as_many_classic_members_as_there_may_be_get_their_assignment() {
    let mut broker = Node::plain();
    let clients: Vec<ConnectionId> =
        (0..CONSUMER_GROUP_MEMBERS_MAX).map(|_| broker.connect(PLAINTEXT)).collect();
    let joined = join_together(&mut broker, &clients, &frame(2, &join("g", "")));
    assert!(joined.iter().all(|joined| joined.error_code == 0));
    let assignment = Bytes::from(vec![7; 70]);
    assert!(clients.len() * (joined[0].member_id.len() + assignment.len()) > SMALL_FRAME_BYTES_MAX);
    let synced = sync_together(&mut broker, &clients, &joined, &assignment);
    assert!(synced.iter().all(|synced| synced.assignment == assignment));
}

#[test]
fn an_assignment_that_is_too_large_is_refused_and_a_smaller_one_is_taken() {
    let mut broker = Node::plain();
    let clients = [broker.connect(PLAINTEXT), broker.connect(PLAINTEXT)];
    let mut request = join("g", "");
    let joined = join_together(&mut broker, &clients, &frame(2, &request));
    let too_large = vec![7; CONSUMER_GROUP_BYTES_MAX / 2 + 1].into();
    for synced in sync_together(&mut broker, &clients, &joined, &too_large) {
        assert_eq!(synced.error_code, ErrorCode::UNKNOWN_SERVER_ERROR.code());
    }
    for (at, joined) in clients.iter().zip(&joined) {
        request.member_id = joined.member_id.clone();
        broker.cluster.send_on(*at, 2, &request);
    }
    let again = answers(&mut broker, &clients);
    let largest = vec![7; CONSUMER_GROUP_BYTES_MAX / 2].into();
    for synced in sync_together(&mut broker, &clients, &again, &largest) {
        assert_eq!((synced.error_code, &synced.assignment), (0, &largest));
    }
}

/// A member's id begins with its client id, and the record also contains the client id itself.
#[test]
fn members_with_the_longest_client_ids_fit_into_a_record() {
    let mut broker = Node::plain();
    let clients: Vec<ConnectionId> = (0..350).map(|_| broker.connect(PLAINTEXT)).collect();
    let frame = frame(2, &join("g", ""));
    // The frame has its length, the API key, the version and the correlation id, followed by the
    // client id "test".
    let client_id = [&i16::MAX.to_be_bytes()[..], &[b'x'; i16::MAX as usize]].concat();
    let frame = with_length(&[&frame[4..12], &client_id[..], &frame[18..]].concat());
    let mut joined = join_together(&mut broker, &clients, &frame);
    joined.iter_mut().for_each(|joined| joined.members.clear());
    let synced = sync_together(&mut broker, &clients, &joined, &Bytes::new());
    assert!(synced.iter().all(|synced| synced.error_code == 0));
}

/// The member's data would be lost, because replicas refuse larger records.
#[test]
fn a_group_stays_classic_while_a_member_says_more_than_the_new_protocol_keeps() {
    let mut broker = Node::plain().with_topic("there");
    let clients = [broker.connect(PLAINTEXT)];
    let mut request = join("g", "");
    let data = vec![7; SMALL_FRAME_BYTES_MAX];
    let bytes = (data.len() as u32).to_be_bytes();
    let metadata = [&b"\0\0\0\0\0\x01\0\x05there"[..], &bytes, &data].concat();
    request.protocols[0].metadata = metadata.into();
    let joined = join_together(&mut broker, &clients, &frame(2, &request));
    // An empty assignment, as consumers encode it.
    let nothing = Bytes::from_static(&[0, 0, 0, 0, 0, 0, 255, 255, 255, 255]);
    assert_eq!(sync_together(&mut broker, &clients, &joined, &nothing)[0].error_code, 0);
    let at = broker.connect(PLAINTEXT);
    let refused = broker.ask(at, 1, &subscribe("g", "new", &["there"])).error_code;
    assert_eq!(refused, ErrorCode::GROUP_MAX_SIZE_REACHED.code());
    let beat = heartbeat("g", &joined[0].member_id, 1);
    assert_eq!(broker.ask(at, 4, &beat).error_code, 0);
}

/// Most of a heartbeat's cost is the turn, and there may be thousands of heartbeats per second.
#[test]
fn a_heartbeat_takes_one_turn() {
    let mut broker = Node::plain().with_topic("there");
    let beat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("g"))
        .with_member_id(text("one"));
    let at = broker.connect(PLAINTEXT);
    assert_eq!(broker.ask(at, 1, &subscribe("g", "one", &["there"])).member_epoch, 1);
    let cluster = &mut broker.cluster;
    let call = cluster.send_on(at, 1, &beat.with_member_epoch(1));
    cluster.turn(0);
    assert!(call.take(cluster).is_some());
    let deadline = cluster.shard(0).expect("it runs").next_deadline();
    assert!(deadline.is_some_and(|next| next > cluster.clocks().time));
}
